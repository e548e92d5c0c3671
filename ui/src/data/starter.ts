// The starter script that the console suggests on a server without tables.

/** Creates a USER table, inserts a row and subscribes to the table. */
export const STARTER_SQL = `CREATE NAMESPACE IF NOT EXISTS chat;
CREATE TABLE chat.messages (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  content TEXT NOT NULL,
  created_at TIMESTAMP DEFAULT NOW()
) WITH (TYPE = 'USER');

INSERT INTO chat.messages (content) VALUES ('Hello');

-- Start a live query. New rows are highlighted.
SUBSCRIBE TO chat.messages;
`;
