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
  error TEXT,
  stopped BOOLEAN NOT NULL DEFAULT false
);

CREATE USER TABLE app.memories (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  body TEXT NOT NULL CHECK (length(body) BETWEEN 1 AND 1000)
) WITH (USER_BYTES = '1 MB');

-- Each note costs calls to the embedding model, so this table has a quota too.
CREATE USER TABLE app.notes (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  name TEXT NOT NULL CHECK (length(name) BETWEEN 1 AND 255),
  body TEXT NOT NULL CHECK (length(body) BETWEEN 1 AND 100000)
) WITH (USER_WRITES = '50 per day', USER_BYTES = '2 MB');

-- The backend splits each note into passages. A vector is comparable only with others from the same model.
CREATE USER TABLE app.passages (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  note BIGINT NOT NULL REFERENCES app.notes ON DELETE CASCADE,
  body TEXT NOT NULL,
  model TEXT,
  embedding VECTOR
);
CREATE INDEX ON app.passages (note);

-- Users connect directly. These rules reserve the text of replies and passages for the backend, and prevent changes
-- to a question or a note.
CREATE POLICY backend_inserts ON app.replies AS RESTRICTIVE FOR INSERT
  WITH CHECK (auth.actor() = 'backend' OR (stopped AND body = '' AND error IS NULL));
CREATE POLICY backend_updates ON app.replies AS RESTRICTIVE FOR UPDATE USING (auth.actor() = 'backend');
CREATE POLICY backend_deletes ON app.replies AS RESTRICTIVE FOR DELETE USING (auth.actor() = 'backend');
REVOKE INSERT, UPDATE ON app.questions FROM authenticated;
REVOKE INSERT, UPDATE ON app.notes FROM authenticated;
REVOKE INSERT, UPDATE ON app.passages FROM authenticated;
GRANT INSERT (name, body) ON app.notes TO authenticated;
GRANT INSERT (conversation, body) ON app.questions TO authenticated;

-- A function is one transaction, so a rejected question does not leave an empty conversation.
CREATE FUNCTION app.ask(chat UUID, question TEXT) RETURNS BIGINT LANGUAGE sql AS $$
  INSERT INTO app.conversations (id, title) VALUES (chat, left(question, 80))
    ON CONFLICT (id) DO UPDATE SET updated_at = now();
  INSERT INTO app.questions (conversation, body) VALUES (chat, question) RETURNING id;
$$;

-- Stores an empty reply, so stopping works even if no worker is running. A worker adds the text that it has so far.
CREATE FUNCTION app.stop(question_id BIGINT) RETURNS VOID LANGUAGE sql AS $$
  INSERT INTO app.replies (question, body, stopped) SELECT id, '', true FROM app.questions WHERE id = question_id
    ON CONFLICT (question) DO NOTHING;
$$;

-- Replaces a question and its reply with a new question, which counts toward the quota.
CREATE FUNCTION app.retry(question_id BIGINT) RETURNS VOID LANGUAGE sql AS $$
  SELECT app.ask(conversation, body) FROM app.questions WHERE id = question_id;
  DELETE FROM app.questions WHERE id = question_id;
$$;

-- Returns the four passages that are closest in meaning, and the four that share the most words with the question.
-- Without an embedding, it searches only by words.
CREATE FUNCTION app.search_notes(words TEXT, model_name TEXT, meaning VECTOR) RETURNS TABLE (name TEXT, body TEXT)
LANGUAGE sql STABLE AS $$
  SELECT n.name, p.body FROM app.passages p JOIN app.notes n ON n.id = p.note
  WHERE p.id IN (SELECT id FROM app.passages WHERE model = model_name ORDER BY embedding <=> meaning LIMIT 4)
     OR p.id IN (SELECT id FROM app.passages s WHERE s.body @@ question_to_tsquery('english', words)
                 ORDER BY RANK() DESC LIMIT 4)
  ORDER BY p.id;
$$;

-- The workers' queues. They deliver a message again 10 seconds after a worker crashes, and move it to app.failed after
-- 10 deliveries.
CREATE TOPIC app.failed;
CREATE TOPIC app.unanswered
  WITH (fair = true, visibility_timeout_seconds = 10, max_deliveries = 10, dead_letter = 'app.failed');
ALTER TOPIC app.unanswered ADD SOURCE app.questions ON INSERT;
CREATE TOPIC app.unindexed
  WITH (fair = true, visibility_timeout_seconds = 10, max_deliveries = 10, dead_letter = 'app.failed');
ALTER TOPIC app.unindexed ADD SOURCE app.notes ON INSERT WITH (payload = 'key');
