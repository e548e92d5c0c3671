CREATE NAMESPACE IF NOT EXISTS agent;
CREATE TABLE IF NOT EXISTS agent.messages (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  conversation_id BIGINT NOT NULL,
  role_id TEXT NOT NULL,
  content TEXT NOT NULL,
  created_at TIMESTAMP DEFAULT NOW()
) WITH (TYPE = 'USER');

-- A sample user, and the worker's account. Change the passwords if other people can reach the server.
CREATE USER IF NOT EXISTS 'ada' WITH PASSWORD 'Change-Me-7!' ROLE 'user';
CREATE USER IF NOT EXISTS 'agent' WITH PASSWORD 'Change-Me-7!' ROLE 'service';

-- Each user message is published to agent.questions. After five failed deliveries, it moves to agent.unanswered.
CREATE TOPIC IF NOT EXISTS agent.unanswered;
CREATE TOPIC IF NOT EXISTS agent.questions PARTITIONS 4
  WITH (fair = true, max_deliveries = 5, dead_letter = 'agent.unanswered');
ALTER TOPIC agent.questions ADD SOURCE IF NOT EXISTS agent.messages ON INSERT WHERE role_id = 'user';
