-- In a USER table, each user sees only their own rows, so no table needs an owner column.
CREATE NAMESPACE app;

CREATE USER TABLE app.conversations (
  id UUID PRIMARY KEY,
  title TEXT NOT NULL,
  updated_at TIMESTAMP NOT NULL DEFAULT now()
);

-- A prompt is one text part of a UIMessage, and at most one image. It costs calls to the model, so it has a quota.
-- Prompts form a tree, in which an edit starts a branch. A reply receives the ancestors of its prompt.
CREATE USER TABLE app.prompts (
  id TEXT PRIMARY KEY CHECK (length(id) <= 64),
  position BIGINT NOT NULL DEFAULT SNOWFLAKE_ID(),
  conversation UUID NOT NULL REFERENCES app.conversations ON DELETE CASCADE,
  parts JSONB NOT NULL,
  image FILE,
  parent TEXT REFERENCES app.prompts,
  edit_of TEXT, -- the prompt of which this one is a new version
  CONSTRAINT one_text CHECK (jsonb_array_length(parts) = 1 AND length(parts::text) <= 50000
    AND coalesce(jsonb_typeof(parts -> 0 -> 'text') = 'string', false)
    AND length(parts -> 0 ->> 'text') BETWEEN 1 AND 8000),
  CONSTRAINT small_image CHECK ((image ->> 'size')::bigint <= 5000000
    AND image ->> 'mime' IN ('image/png', 'image/jpeg', 'image/gif', 'image/webp'))
) WITH (USER_WRITES = '10 per minute, 100 per day', USER_BYTES = '200 MB');
CREATE INDEX ON app.prompts (conversation);
CREATE INDEX ON app.prompts (parent);

-- A reply advances in steps, each of which calls either the model or one tool.
CREATE USER TABLE app.replies (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  prompt TEXT NOT NULL UNIQUE REFERENCES app.prompts ON DELETE CASCADE,
  conversation UUID NOT NULL REFERENCES app.conversations ON DELETE CASCADE,
  parts JSON NOT NULL DEFAULT '[]', -- JSONB would reject U+0000, and reorder the keys of a tool's input.
  status TEXT NOT NULL DEFAULT 'running' CHECK (status IN ('running', 'waiting', 'done', 'stopped', 'failed')),
  step INT NOT NULL DEFAULT 0,
  approved BOOLEAN, -- the user's decision on the call of this step
  error TEXT
);
CREATE INDEX ON app.replies (conversation);

-- An insert queues the step for a worker.
CREATE USER TABLE app.steps (
  reply BIGINT REFERENCES app.replies ON DELETE CASCADE,
  step INT,
  queued_at TIMESTAMP NOT NULL DEFAULT now(),
  PRIMARY KEY (reply, step)
);

CREATE USER TABLE app.usage (day DATE PRIMARY KEY, tokens BIGINT NOT NULL);

-- Give HISTORY to each table that a tool writes, so that the user can undo the call. The tables above have none, so an
-- undo preserves the conversation. Also give it USER_WRITES, because each model call reads the user's list of changes.
CREATE USER TABLE app.memories (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  body TEXT NOT NULL CHECK (length(body) BETWEEN 1 AND 1000)
) WITH (USER_WRITES = '200 per day', USER_BYTES = '1 MB', HISTORY = '7 days');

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

-- Users connect directly. These rules reserve replies, usage and passages for the backend, and prevent changes to a
-- prompt or a note.
REVOKE INSERT, UPDATE, DELETE ON app.replies, app.steps, app.usage FROM authenticated;
REVOKE INSERT, UPDATE ON app.prompts, app.notes, app.passages FROM authenticated;
GRANT INSERT (name, body) ON app.notes TO authenticated;
GRANT INSERT (id, conversation, parts, image, parent, edit_of) ON app.prompts TO authenticated;

-- An UNDO has the user's privileges, so it could not restore these rows after an agent has deleted them.
CREATE FUNCTION app.reject_agent() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF auth.jwt() ->> 'token_id' IS NOT NULL THEN
    RAISE EXCEPTION 'agents cannot delete %, because that could not be undone', TG_TABLE_NAME USING ERRCODE = '42501';
  END IF;
  RETURN OLD;
END $$;
CREATE TRIGGER reject_agent BEFORE DELETE ON app.conversations FOR EACH ROW EXECUTE FUNCTION app.reject_agent();
CREATE TRIGGER reject_agent BEFORE DELETE ON app.prompts FOR EACH ROW EXECUTE FUNCTION app.reject_agent();
CREATE TRIGGER reject_agent BEFORE DELETE ON app.notes FOR EACH ROW EXECUTE FUNCTION app.reject_agent();
CREATE TRIGGER reject_agent BEFORE DELETE ON app.passages FOR EACH ROW EXECUTE FUNCTION app.reject_agent();

CREATE FUNCTION app.touch_conversation() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO app.conversations (id, title) VALUES (NEW.conversation, left(NEW.parts -> 0 ->> 'text', 80))
    ON CONFLICT (id) DO UPDATE SET updated_at = now();
  RETURN NEW;
END $$;
CREATE TRIGGER touch_conversation BEFORE INSERT ON app.prompts FOR EACH ROW EXECUTE FUNCTION app.touch_conversation();

-- Gives an edit the parent of the edited prompt, and by default its image. Any other prompt follows the parent that it
-- names, or the copy for which that was regenerated, or else the newest prompt. Triggers fire in the order of their
-- names, so the conversation is already locked.
CREATE FUNCTION app.use_parent() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NEW.edit_of IS NOT NULL THEN
    SELECT parent, coalesce(NEW.image, image) INTO NEW.parent, NEW.image FROM app.prompts
      WHERE id = NEW.edit_of AND conversation = NEW.conversation;
    IF NOT FOUND THEN RAISE EXCEPTION 'the edited prompt no longer exists'; END IF;
  ELSIF NOT EXISTS (SELECT FROM app.prompts WHERE id = NEW.parent AND conversation = NEW.conversation) THEN
    NEW.parent := (SELECT id FROM app.prompts WHERE conversation = NEW.conversation
      ORDER BY (edit_of = NEW.parent) IS TRUE DESC, position DESC LIMIT 1);
  END IF;
  RETURN NEW;
END $$;
CREATE TRIGGER use_parent BEFORE INSERT ON app.prompts FOR EACH ROW EXECUTE FUNCTION app.use_parent();

-- A new prompt or an edit stops the unfinished reply, which also cancels its request for approval.
CREATE FUNCTION app.start_reply() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
DECLARE created BIGINT;
BEGIN
  UPDATE app.replies SET status = 'stopped' WHERE conversation = NEW.conversation AND status IN ('running', 'waiting');
  INSERT INTO app.replies (prompt, conversation) VALUES (NEW.id, NEW.conversation) RETURNING id INTO created;
  INSERT INTO app.steps VALUES (created, 0);
  RETURN NEW;
END $$;
CREATE TRIGGER start_reply AFTER INSERT ON app.prompts FOR EACH ROW EXECUTE FUNCTION app.start_reply();

-- Stops a reply, even if no worker is running. No tool's transaction can commit afterward.
CREATE FUNCTION app.stop(prompt_id TEXT) RETURNS VOID SECURITY DEFINER LANGUAGE sql AS $$
  UPDATE app.replies SET status = 'stopped' WHERE prompt = prompt_id AND status IN ('running', 'waiting');
$$;

-- Fails a reply whose step is overdue, which the page checks while it waits. No worker receives a step that was
-- restored from a backup, for example. The interval must exceed the time for all deliveries of a step.
CREATE FUNCTION app.expire(prompt_id TEXT) RETURNS VOID SECURITY DEFINER LANGUAGE sql AS $$
  UPDATE app.replies r SET status = 'failed', error = 'The reply was interrupted.'
  WHERE r.prompt = prompt_id AND r.status = 'running' AND NOT EXISTS (
    SELECT FROM app.steps s WHERE s.reply = r.id AND s.step = r.step AND s.queued_at > now() - interval '10 minutes');
$$;

-- Approves or denies a tool call. Returns false unless the reply waits at that step, so the first decision wins.
CREATE FUNCTION app.decide(reply_id BIGINT, at_step INT, allow BOOLEAN) RETURNS BOOLEAN
SECURITY DEFINER LANGUAGE plpgsql AS $$
BEGIN
  IF auth.jwt() ->> 'token_id' IS NOT NULL OR auth.actor() IS NOT NULL OR allow IS NULL THEN
    RAISE EXCEPTION 'only the user can approve or deny a tool call' USING ERRCODE = '42501';
  END IF;
  UPDATE app.replies SET status = 'running', approved = allow, step = step + 1
    WHERE id = reply_id AND step = at_step AND status = 'waiting';
  IF NOT FOUND THEN RETURN false; END IF;
  INSERT INTO app.steps VALUES (reply_id, at_step + 1);
  RETURN true;
END $$;
GRANT EXECUTE ON FUNCTION app.stop, app.expire, app.decide TO authenticated;

-- Replaces a prompt and its reply with a copy of the prompt, which counts toward the quota.
CREATE FUNCTION app.regenerate(prompt_id TEXT, new_id TEXT) RETURNS VOID LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM app.prompts WHERE parent = prompt_id) THEN
    RAISE EXCEPTION 'only the last reply of a branch can be regenerated' USING HINT = 'Edit the prompt instead.';
  END IF;
  INSERT INTO app.prompts (id, conversation, parts, edit_of)
    SELECT new_id, conversation, parts, id FROM app.prompts WHERE id = prompt_id;
  DELETE FROM app.prompts WHERE id = prompt_id;
END $$;

-- The next two functions are for the backend. They must not be SECURITY DEFINER, or users could call them.

-- Stores the result of a step, and queues the next one. Raises an error, which rolls back a tool's writes, unless the
-- reply is running at that step. The status 'stopped' instead stores the result of the step that Stop interrupted.
CREATE FUNCTION app.advance(reply_id BIGINT, at_step INT, new_parts JSON, new_status TEXT, failure TEXT) RETURNS VOID
LANGUAGE plpgsql AS $$
BEGIN
  UPDATE app.replies SET parts = new_parts, status = new_status, step = step + 1, approved = NULL, error = failure
    WHERE id = reply_id AND step = at_step
      AND status = CASE new_status WHEN 'stopped' THEN 'stopped' ELSE 'running' END;
  IF NOT FOUND THEN RAISE EXCEPTION 'the step is no longer current' USING ERRCODE = 'KA001'; END IF;
  DELETE FROM app.steps WHERE reply = reply_id;
  IF new_status = 'running' THEN INSERT INTO app.steps VALUES (reply_id, at_step + 1); END IF;
END $$;

-- Adds tokens to the day's usage, and returns that day. Returns NULL if they would exceed the budget.
CREATE FUNCTION app.charge(amount BIGINT, budget BIGINT) RETURNS DATE LANGUAGE plpgsql AS $$
DECLARE today DATE := (now() AT TIME ZONE 'UTC')::date;
BEGIN
  INSERT INTO app.usage VALUES (today, 0) ON CONFLICT DO NOTHING;
  UPDATE app.usage SET tokens = tokens + amount WHERE day = today AND tokens + amount <= budget;
  IF NOT FOUND THEN RETURN NULL; END IF;
  RETURN today;
END $$;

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
CREATE TOPIC app.work
  WITH (fair = true, visibility_timeout_seconds = 10, max_deliveries = 10, dead_letter = 'app.failed');
ALTER TOPIC app.work ADD SOURCE app.steps ON INSERT;
CREATE TOPIC app.unindexed
  WITH (fair = true, visibility_timeout_seconds = 10, max_deliveries = 10, dead_letter = 'app.failed');
ALTER TOPIC app.unindexed ADD SOURCE app.notes ON INSERT WITH (payload = 'key');

-- The writes and calls that the page can make with the SDK's methods. `kalam allow` lists its other SQL.
ALLOW INSERT (id, conversation, parts, image, parent, edit_of) ON app.prompts RETURNING;
ALLOW DELETE ON app.conversations RETURNING;
ALLOW INSERT (body), DELETE ON app.memories RETURNING;
ALLOW INSERT (name, body), DELETE ON app.notes;
ALLOW CALL app.stop(prompt_id);
ALLOW CALL app.decide(reply_id, at_step, allow);
ALLOW CALL app.regenerate(prompt_id, new_id);
