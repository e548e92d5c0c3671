-- A prompt can hold a pasted document, or only an image.
ALTER TABLE app.prompts DROP CONSTRAINT one_text;
ALTER TABLE app.prompts ADD CONSTRAINT one_text CHECK (jsonb_array_length(parts) = 1 AND length(parts::text) <= 650000
  AND coalesce(jsonb_typeof(parts -> 0 -> 'text') = 'string', false)
  AND length(parts -> 0 ->> 'text') <= 100000 AND (parts -> 0 ->> 'text' <> '' OR image IS NOT NULL));

-- The page loads all versions of a conversation in one live query, whose result can have 4 MiB.
CREATE FUNCTION app.limit_conversation() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF (SELECT sum(octet_length(p.parts::text) + coalesce(octet_length(r.parts::text), 0) + 1000)
      FROM app.prompts p LEFT JOIN app.replies r ON r.prompt = p.id
      WHERE p.conversation = NEW.conversation) + octet_length(NEW.parts::text) > 3000000 THEN
    RAISE EXCEPTION 'This conversation is full. Start a new one.';
  END IF;
  RETURN NEW;
END $$;
CREATE TRIGGER limit_conversation BEFORE INSERT ON app.prompts FOR EACH ROW EXECUTE FUNCTION app.limit_conversation();

-- A reply is 'stopped' by the user, and 'replaced' by a later prompt.
ALTER TABLE app.replies DROP CONSTRAINT replies_status_check;
ALTER TABLE app.replies ADD CONSTRAINT replies_status_check
  CHECK (status IN ('running', 'waiting', 'done', 'stopped', 'replaced', 'failed'));

-- The texts that the model has received for the prompt. They stay the same until the reply ends, because a provider can
-- reject reasoning whose input has changed.
ALTER TABLE app.replies ADD COLUMN context JSON;

-- The time at which a worker last reported that the model is still responding.
ALTER TABLE app.steps ADD COLUMN alive_at TIMESTAMP;

CREATE FUNCTION app.title_of(parts JSONB) RETURNS TEXT LANGUAGE sql IMMUTABLE AS $$
  SELECT coalesce(nullif(left(parts -> 0 ->> 'text', 80), ''), 'Image');
$$;

-- The title follows the edits of the first prompt, unless the user has replaced it with another text.
CREATE OR REPLACE FUNCTION app.touch_conversation() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO app.conversations (id, title) VALUES (NEW.conversation, app.title_of(NEW.parts))
    ON CONFLICT (id) DO UPDATE SET updated_at = now();
  IF EXISTS (SELECT FROM app.prompts WHERE id = NEW.edit_of AND parent IS NULL) THEN
    UPDATE app.conversations SET title = app.title_of(NEW.parts) WHERE id = NEW.conversation
      AND title IN (SELECT app.title_of(parts) FROM app.prompts WHERE conversation = NEW.conversation AND parent IS NULL);
  END IF;
  RETURN NEW;
END $$;

CREATE FUNCTION app.rename_conversation(conversation_id UUID, new_title TEXT) RETURNS VOID LANGUAGE plpgsql AS $$
BEGIN
  IF coalesce(length(trim(new_title)), 0) NOT BETWEEN 1 AND 200 THEN
    RAISE EXCEPTION 'A title must have 1 to 200 characters.';
  END IF;
  UPDATE app.conversations SET title = trim(new_title) WHERE id = conversation_id;
END $$;
ALLOW CALL app.rename_conversation(conversation_id, new_title);

-- Gives an edit the parent of the edited prompt, and by default its image. Any other prompt follows the parent that it
-- names, or else the newest prompt. Triggers fire in the order of their names, so the conversation is already locked.
CREATE OR REPLACE FUNCTION app.use_parent() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NEW.edit_of IS NOT NULL THEN
    SELECT parent, coalesce(NEW.image, image) INTO NEW.parent, NEW.image FROM app.prompts
      WHERE id = NEW.edit_of AND conversation = NEW.conversation;
    IF NOT FOUND THEN RAISE EXCEPTION 'the edited prompt no longer exists'; END IF;
  ELSIF NOT EXISTS (SELECT FROM app.prompts WHERE id = NEW.parent AND conversation = NEW.conversation) THEN
    NEW.parent := (SELECT id FROM app.prompts WHERE conversation = NEW.conversation ORDER BY position DESC LIMIT 1);
  END IF;
  RETURN NEW;
END $$;

-- Adds a copy of a prompt as its next version, which counts toward the quota. The old version keeps its reply.
CREATE OR REPLACE FUNCTION app.regenerate(prompt_id TEXT, new_id TEXT) RETURNS VOID LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM app.prompts WHERE parent = prompt_id) THEN
    RAISE EXCEPTION 'only the last reply of a branch can be regenerated' USING HINT = 'Edit the prompt instead.';
  END IF;
  INSERT INTO app.prompts (id, conversation, parts, edit_of)
    SELECT new_id, conversation, parts, id FROM app.prompts WHERE id = prompt_id;
END $$;

-- A new prompt or an edit ends the unfinished reply, which also cancels its request for approval.
CREATE OR REPLACE FUNCTION app.start_reply() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
DECLARE created BIGINT;
BEGIN
  UPDATE app.replies SET status = 'replaced', context = NULL
    WHERE conversation = NEW.conversation AND status IN ('running', 'waiting');
  INSERT INTO app.replies (prompt, conversation) VALUES (NEW.id, NEW.conversation) RETURNING id INTO created;
  INSERT INTO app.steps (reply, step) VALUES (created, 0);
  RETURN NEW;
END $$;

-- Stops a reply, even if no worker is running. No tool's transaction can commit afterward.
CREATE OR REPLACE FUNCTION app.stop(prompt_id TEXT) RETURNS VOID SECURITY DEFINER LANGUAGE sql AS $$
  UPDATE app.replies SET status = 'stopped', context = NULL WHERE prompt = prompt_id AND status IN ('running', 'waiting');
$$;

-- Fails a reply whose step is overdue, which the page checks while it waits. No worker receives a step that was
-- restored from a backup, for example. The interval must exceed the time for all deliveries of a step. No step is
-- overdue while the model is responding to this user, because it may be queued after that response.
CREATE OR REPLACE FUNCTION app.expire(prompt_id TEXT) RETURNS VOID SECURITY DEFINER LANGUAGE sql AS $$
  UPDATE app.replies r SET status = 'failed', error = 'The reply was interrupted.', context = NULL
  WHERE r.prompt = prompt_id AND r.status = 'running'
    AND NOT EXISTS (SELECT FROM app.steps s WHERE s.alive_at > now() - interval '10 minutes')
    AND NOT EXISTS (
      SELECT FROM app.steps s WHERE s.reply = r.id AND s.step = r.step AND s.queued_at > now() - interval '10 minutes');
$$;

-- The next three functions are for the backend. They must not be SECURITY DEFINER, or users could call them.

-- Stores the result of a step, and queues the next one. Raises an error, which rolls back a tool's writes, unless the
-- reply is running at that step. The status 'stopped' instead stores the result of a step that was stopped or replaced.
CREATE OR REPLACE FUNCTION app.advance(reply_id BIGINT, at_step INT, new_parts JSON, new_status TEXT, failure TEXT)
RETURNS VOID LANGUAGE plpgsql AS $$
BEGIN
  UPDATE app.replies SET parts = new_parts, step = step + 1, approved = NULL, error = failure,
      status = CASE new_status WHEN 'stopped' THEN status ELSE new_status END,
      context = CASE WHEN new_status IN ('running', 'waiting') THEN context END
    WHERE id = reply_id AND step = at_step
      AND CASE new_status WHEN 'stopped' THEN status IN ('stopped', 'replaced') ELSE status = 'running' END;
  IF NOT FOUND THEN RAISE EXCEPTION 'the step is no longer current' USING ERRCODE = 'KA001'; END IF;
  DELETE FROM app.steps WHERE reply = reply_id;
  IF new_status = 'running' THEN INSERT INTO app.steps (reply, step) VALUES (reply_id, at_step + 1); END IF;
END $$;

-- Works like `advance` for a call to the model. It also stores the texts that the model has received for the prompt,
-- and adds the difference between the call's tokens and its reservation to the day that `charge` has returned.
CREATE FUNCTION app.advance_model(reply_id BIGINT, at_step INT, new_parts JSON, new_status TEXT, failure TEXT,
  texts JSON, charged_day DATE, difference BIGINT) RETURNS VOID LANGUAGE plpgsql AS $$
BEGIN
  PERFORM app.advance(reply_id, at_step, new_parts, new_status, failure);
  UPDATE app.replies SET context = texts WHERE id = reply_id AND status = 'running' AND context IS NULL;
  UPDATE app.usage SET tokens = tokens + difference WHERE day = charged_day;
END $$;

-- Reports that the model is still responding, so that `expire` does not fail the reply.
CREATE FUNCTION app.keep_alive(reply_id BIGINT, at_step INT) RETURNS VOID LANGUAGE sql AS $$
  UPDATE app.steps SET alive_at = now()
    WHERE reply = reply_id AND step = at_step AND coalesce(alive_at, queued_at) < now() - interval '30 seconds';
$$;

-- Returns the words at the beginning of a question, without the punctuation that would be search operators. Thai,
-- Japanese and Chinese have no spaces, so each pair of their characters counts as a word.
CREATE FUNCTION app.words_of(question TEXT) RETURNS TEXT LANGUAGE sql IMMUTABLE AS $$
  SELECT concat_ws(' ',
    regexp_replace(left(question, 2000), '[\u0E00-\u0E7F\u3040-\u9FFF]|[^[:alnum:]]', ' ', 'g'),
    (SELECT string_agg(substr(run[1], i, 2), ' ')
     FROM regexp_matches(left(question, 2000), '[\u0E00-\u0E7F\u3040-\u9FFF]+', 'g') AS runs (run),
       generate_series(1, greatest(length(run[1]) - 1, 1)) AS i));
$$;

-- Returns the memories that share the most words with a question, and those that contain it literally. The latter
-- finds the beginning of a word, and a name such as Will, which a search by words ignores.
CREATE FUNCTION app.search_memories(question TEXT) RETURNS TABLE (id BIGINT, body TEXT) LANGUAGE sql STABLE AS $$
  SELECT m.id, m.body FROM app.memories m
  WHERE m.id IN (SELECT s.id FROM app.memories s
                 WHERE s.body @@ question_to_tsquery('english', (SELECT app.words_of(question)))
                 ORDER BY RANK() DESC, s.id DESC LIMIT 20)
     OR m.id IN (SELECT s.id FROM app.memories s
                 WHERE length(question) BETWEEN 1 AND 1000 AND strpos(lower(s.body), lower(question)) > 0
                 ORDER BY s.id DESC LIMIT 20)
  ORDER BY m.id DESC;
$$;

-- Returns the four passages that are closest in meaning, the four that share the most words with the question, and the
-- first four of the notes whose names it contains, in turns. Without an embedding, it does not search by meaning.
CREATE OR REPLACE FUNCTION app.search_notes(words TEXT, model_name TEXT, meaning VECTOR)
RETURNS TABLE (name TEXT, body TEXT) LANGUAGE sql STABLE AS $$
  SELECT n.name, p.body FROM app.passages p JOIN app.notes n ON n.id = p.note
  WHERE p.id IN (SELECT id FROM app.passages WHERE model = model_name ORDER BY embedding <=> meaning LIMIT 4)
     OR p.id IN (SELECT id FROM app.passages s
                 WHERE s.body @@ question_to_tsquery('english', (SELECT app.words_of(words)))
                 ORDER BY RANK() DESC, s.id LIMIT 4)
     OR p.id IN (SELECT id FROM app.passages
                 WHERE note IN (SELECT f.id FROM app.notes f WHERE strpos(lower(left(words, 2000)), lower(f.name)) > 0)
                 ORDER BY row_number() OVER (PARTITION BY note ORDER BY id), id LIMIT 4)
  ORDER BY p.id;
$$;

-- Topics that version 0.2 has created get the same defaults as new ones. A restore also resets the indexer's queue.
ALTER TOPIC app.failed SET (retention_seconds = DEFAULT);
ALTER TOPIC app.work SET (retention_seconds = DEFAULT);
ALTER TOPIC app.work DROP SOURCE app.steps;
ALTER TOPIC app.work ADD SOURCE app.steps ON INSERT;
ALTER TOPIC app.unindexed SET (retention_seconds = DEFAULT, replace_on_restore = true);
ALTER TOPIC app.unindexed DROP SOURCE app.notes;
ALTER TOPIC app.unindexed ADD SOURCE app.notes ON INSERT WITH (payload = 'key');
