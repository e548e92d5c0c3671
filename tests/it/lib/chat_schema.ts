// A minimal group chat for benchmarks and generated statements. Changing it invalidates the published measurements.

export const chatTables = `
CREATE NAMESPACE team;
CREATE TABLE team.people (id TEXT PRIMARY KEY DEFAULT CURRENT_USER(), name TEXT NOT NULL UNIQUE)
  WITH (OWNER_COLUMN = 'id');
CREATE POLICY see ON team.people FOR SELECT USING (TRUE);
CREATE POLICY introduce ON team.people FOR INSERT WITH CHECK (id = CURRENT_USER());
CREATE TABLE team.rooms (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  name TEXT NOT NULL,
  owner TEXT NOT NULL DEFAULT CURRENT_USER()
);
CREATE TABLE team.members (room BIGINT, user_id TEXT, PRIMARY KEY (user_id, room)) WITH (OWNER_COLUMN = 'user_id');

CREATE POLICY see ON team.rooms FOR SELECT
  USING (owner = CURRENT_USER() OR id IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));
CREATE POLICY make ON team.rooms FOR INSERT WITH CHECK (owner = CURRENT_USER());
CREATE POLICY see ON team.members FOR SELECT
  USING (room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));
CREATE POLICY manage ON team.members USING (room IN (SELECT id FROM team.rooms WHERE owner = CURRENT_USER()));
CREATE TABLE team.messages (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  room BIGINT NOT NULL,
  sender TEXT NOT NULL DEFAULT CURRENT_USER(),
  sent_at TIMESTAMP NOT NULL DEFAULT NOW(),
  body TEXT,
  photo FILE
) WITH (OWNER_COLUMN = 'sender');
CREATE INDEX messages_by_room ON team.messages (room);
CREATE POLICY see ON team.messages FOR SELECT
  USING (room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));
CREATE POLICY say ON team.messages FOR INSERT WITH CHECK (sender = CURRENT_USER() AND sent_at = NOW()
  AND room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));
CREATE USER TABLE team.marks (room BIGINT PRIMARY KEY, seen BIGINT NOT NULL);
CREATE TABLE team.typing (room BIGINT, sender TEXT DEFAULT CURRENT_USER(), draft TEXT, PRIMARY KEY (room, sender))
  WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 3);
CREATE POLICY see ON team.typing FOR SELECT
  USING (room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));
CREATE POLICY say ON team.typing FOR INSERT
  WITH CHECK (sender = CURRENT_USER() AND room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));
`;

/** The tables, and an assistant's account and topic. */
export const chatWithAssistant = `${chatTables}
CREATE USER 'assistant' WITH PASSWORD 'Change-Me-7!' ROLE 'service';
INSERT INTO team.people VALUES ('assistant', 'Assistant');
CREATE TOPIC team.questions;
ALTER TOPIC team.questions ADD SOURCE team.messages ON INSERT WHERE body LIKE '@assistant %' AND sender <> 'assistant';
`;
