CREATE NAMESPACE desk;

-- In USER tables, each user has private rows. The schema needs nothing special for agents or undo.
CREATE TABLE desk.notes (
  id SERIAL PRIMARY KEY,
  folder TEXT NOT NULL DEFAULT 'Inbox',
  title TEXT NOT NULL,
  body TEXT NOT NULL DEFAULT ''
) WITH (TYPE = 'USER');

-- The column `answer` is NULL while the reply is still being streamed.
CREATE TABLE desk.chat (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), question TEXT NOT NULL, answer TEXT)
  WITH (TYPE = 'USER');

-- Change the password if other people can reach the server.
CREATE USER 'nora' WITH PASSWORD 'Change-Me-7!' ROLE 'user';
EXECUTE AS USER 'nora' (INSERT INTO desk.notes (title, body) VALUES
  ('milk eggs', 'and coffee!!'),
  ('LISBON FLIGHT', 'TP 1351, May 14, 09:40'),
  ('asdf', ''),
  ('q3 plan', 'draft by friday, ask ben about budget'),
  ('also buy', 'olive oil, lemons'),
  ('hotel??', 'the one in Alfama, 3 nights'),
  ('dentist', 'tue 3pm'),
  ('q3 plan (copy)', 'draft by friday, ask ben about budget'),
  ('standup notes', 'release moves to monday'));
