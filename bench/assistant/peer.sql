-- The peer's schema. Each operation is one prepared call, which sets the user for its transaction and so needs one
-- round trip. The functions have the caller's privileges, so row-level security applies to them.
CREATE ROLE gateway LOGIN;
CREATE ROLE worker LOGIN;

CREATE TABLE messages (
  id BIGINT GENERATED ALWAYS AS IDENTITY,
  conversation INT NOT NULL,
  user_id TEXT NOT NULL,
  role TEXT NOT NULL DEFAULT 'user',
  body TEXT NOT NULL,
  PRIMARY KEY (user_id, conversation, id)
);
ALTER TABLE messages ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON messages USING (user_id = (SELECT current_setting('app.user')));
GRANT SELECT, INSERT (user_id, conversation, body) ON messages TO gateway;
GRANT SELECT, INSERT ON messages TO worker;

-- No index covers the lease, so a claim is a heap-only update.
CREATE TABLE jobs (
  prompt BIGINT PRIMARY KEY,
  conversation INT NOT NULL,
  attempt INT NOT NULL DEFAULT 0,
  leased_until TIMESTAMPTZ NOT NULL DEFAULT '-infinity',
  user_id TEXT NOT NULL
) WITH (fillfactor = 70);
GRANT INSERT ON jobs TO gateway;
GRANT SELECT, UPDATE, DELETE ON jobs TO worker;

CREATE FUNCTION load_messages(me TEXT, chat INT, after_id BIGINT) RETURNS TABLE (id BIGINT, role TEXT, body TEXT)
LANGUAGE plpgsql AS $$
BEGIN
  me := set_config('app.user', me, true);
  RETURN QUERY SELECT m.id, m.role, m.body FROM messages m
    WHERE m.conversation = chat AND m.id > after_id ORDER BY m.id;
END $$;

CREATE FUNCTION send_prompt(me TEXT, chat INT, content TEXT) RETURNS BIGINT LANGUAGE plpgsql AS $$
DECLARE created BIGINT;
BEGIN
  me := set_config('app.user', me, true);
  INSERT INTO messages (user_id, conversation, body) VALUES (me, chat, content) RETURNING id INTO created;
  INSERT INTO jobs (prompt, conversation, user_id) VALUES (created, chat, me);
  NOTIFY jobs;
  RETURN created;
END $$;

-- Leases jobs. The commit need not wait for the disk, because a lost lease only delivers its job again.
CREATE FUNCTION claim_jobs(amount INT) RETURNS TABLE (prompt BIGINT, conversation INT, attempt INT, user_id TEXT)
LANGUAGE plpgsql AS $$
BEGIN
  SET LOCAL synchronous_commit = off;
  RETURN QUERY UPDATE jobs j SET leased_until = now() + interval '1 minute', attempt = j.attempt + 1
    WHERE j.prompt = ANY (ARRAY(
      SELECT w.prompt FROM jobs w WHERE w.leased_until < now() ORDER BY w.prompt LIMIT amount FOR UPDATE SKIP LOCKED))
    RETURNING j.prompt, j.conversation, j.attempt, j.user_id;
END $$;

CREATE FUNCTION newest_messages(me TEXT, chat INT, amount INT) RETURNS TABLE (role TEXT, body TEXT)
LANGUAGE plpgsql AS $$
BEGIN
  me := set_config('app.user', me, true);
  RETURN QUERY SELECT m.role, m.body FROM messages m WHERE m.conversation = chat ORDER BY m.id DESC LIMIT amount;
END $$;

-- Stores a reply exactly once: it fails if another worker has taken over the job.
CREATE FUNCTION store_reply(job BIGINT, own_attempt INT, content TEXT) RETURNS BIGINT LANGUAGE plpgsql AS $$
DECLARE me TEXT; chat INT; created BIGINT;
BEGIN
  DELETE FROM jobs WHERE prompt = job AND attempt = own_attempt RETURNING user_id, conversation INTO STRICT me, chat;
  me := set_config('app.user', me, true);
  INSERT INTO messages (user_id, conversation, role, body) VALUES (me, chat, 'assistant', content)
    RETURNING id INTO created;
  RETURN created;
END $$;
