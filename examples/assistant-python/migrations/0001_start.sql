-- In a USER table, each user sees only their own rows, so no table needs an owner column.
CREATE NAMESPACE app;

CREATE USER TABLE app.conversations (
  id UUID PRIMARY KEY,
  title TEXT NOT NULL,
  updated_at TIMESTAMP NOT NULL DEFAULT now()
);

-- Each question costs a call to the model, so the table has a quota.
CREATE USER TABLE app.questions (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  conversation UUID NOT NULL REFERENCES app.conversations ON DELETE CASCADE,
  body TEXT NOT NULL CHECK (length(body) BETWEEN 1 AND 8000)
) WITH (USER_WRITES = '10 per minute, 100 per day');
CREATE INDEX ON app.questions (conversation);

-- Replies have their own table, so that they do not count toward the quota.
CREATE USER TABLE app.replies (
  question BIGINT PRIMARY KEY REFERENCES app.questions ON DELETE CASCADE,
  body TEXT NOT NULL,
  error TEXT
);

CREATE USER TABLE app.memories (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  body TEXT NOT NULL CHECK (length(body) BETWEEN 1 AND 1000)
) WITH (USER_BYTES = '1 MB');

-- A user can send any SQL. These rules reserve replies for the backend, and prevent changes to a question.
CREATE POLICY backend_inserts ON app.replies AS RESTRICTIVE FOR INSERT WITH CHECK (auth.actor() = 'backend');
CREATE POLICY backend_updates ON app.replies AS RESTRICTIVE FOR UPDATE USING (auth.actor() = 'backend');
CREATE POLICY backend_deletes ON app.replies AS RESTRICTIVE FOR DELETE USING (auth.actor() = 'backend');
REVOKE INSERT, UPDATE ON app.questions FROM authenticated;
GRANT INSERT (conversation, body) ON app.questions TO authenticated;

-- A function is one transaction, so a rejected question does not leave an empty conversation.
CREATE FUNCTION app.ask(chat UUID, question TEXT) RETURNS BIGINT LANGUAGE sql AS $$
  INSERT INTO app.conversations (id, title) VALUES (chat, left(question, 80))
    ON CONFLICT (id) DO UPDATE SET updated_at = now();
  INSERT INTO app.questions (conversation, body) VALUES (chat, question) RETURNING id;
$$;

-- The worker's queue. It delivers a question again 10 seconds after a worker crashes.
CREATE TOPIC app.unanswered WITH (fair = true, visibility_timeout_seconds = 10, max_deliveries = 10);
ALTER TOPIC app.unanswered ADD SOURCE app.questions ON INSERT;
