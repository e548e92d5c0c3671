-- One document that every user may edit. docs/guides/documents.md shows how to restrict a document to its members.
CREATE NAMESPACE IF NOT EXISTS pad;
CREATE TABLE IF NOT EXISTS pad.docs (id TEXT PRIMARY KEY, content DOCUMENT, plain TEXT);
CREATE TABLE IF NOT EXISTS pad.cursors (
  document TEXT, client BIGINT, user_id TEXT DEFAULT CURRENT_USER(), state BYTES,
  PRIMARY KEY (document, user_id, client)
) WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 10);

DROP POLICY IF EXISTS edit ON pad.docs;
CREATE POLICY edit ON pad.docs USING (id = 'notes');
DROP POLICY IF EXISTS share ON pad.cursors;
CREATE POLICY share ON pad.cursors USING (TRUE) WITH CHECK (user_id = CURRENT_USER());
INSERT INTO pad.docs (id) VALUES ('notes') ON CONFLICT DO NOTHING;

-- The page contains this password. Do not create these users if other people can reach the server.
CREATE USER IF NOT EXISTS 'maya' WITH PASSWORD 'Change-Me-7!';
CREATE USER IF NOT EXISTS 'noah' WITH PASSWORD 'Change-Me-7!';
