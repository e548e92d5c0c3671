CREATE NAMESPACE desk;

-- USER tables: everybody has rows of their own. Nothing here is about agents, or about undo.
CREATE TABLE desk.notes (
  id SERIAL PRIMARY KEY,
  folder TEXT NOT NULL DEFAULT 'Inbox',
  title TEXT NOT NULL,
  body TEXT NOT NULL DEFAULT ''
) WITH (TYPE = 'USER');

-- An answer is NULL while it is a stream.
CREATE TABLE desk.chat (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), question TEXT NOT NULL, answer TEXT)
  WITH (TYPE = 'USER');

-- Take a password of your own where others reach the server.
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
