-- The tables of @kalamdb/ai/copilotkit. They are USER tables, so each user has separate threads, even with equal ids.
CREATE NAMESPACE agui;

CREATE USER TABLE agui.threads (
  id TEXT PRIMARY KEY CHECK (length(id) BETWEEN 1 AND 200),
  -- The agent receives this id instead, so that no other user can reach what the agent itself stores for the thread.
  agent_thread TEXT NOT NULL DEFAULT gen_random_uuid()::text,
  title TEXT NOT NULL CHECK (length(title) <= 200),
  updated_at TIMESTAMP NOT NULL DEFAULT now()
);

CREATE USER TABLE agui.runs (
  id UUID PRIMARY KEY,
  position BIGINT NOT NULL DEFAULT SNOWFLAKE_ID(),
  thread TEXT NOT NULL REFERENCES agui.threads ON DELETE CASCADE,
  client_run TEXT NOT NULL CHECK (length(client_run) <= 200), -- the id that the page has chosen
  status TEXT NOT NULL DEFAULT 'running' CHECK (status IN ('running', 'ended', 'interrupted')),
  stopping BOOLEAN NOT NULL DEFAULT false,
  batches INT NOT NULL DEFAULT 0,
  bytes BIGINT NOT NULL DEFAULT 0, -- the size of its batches
  keys JSONB NOT NULL DEFAULT '[]', -- identifies the messages, calls and results in its events
  renewed_at TIMESTAMP NOT NULL DEFAULT now()
) WITH (USER_BYTES = '20 MB');
CREATE INDEX ON agui.runs (thread, position);
CREATE UNIQUE INDEX one_run_at_a_time ON agui.runs (thread) WHERE status = 'running';

-- A batch is an array of AG-UI events, as JSON.
CREATE USER TABLE agui.batches (
  run UUID REFERENCES agui.runs ON DELETE CASCADE,
  position INT,
  events TEXT NOT NULL,
  PRIMARY KEY (run, position)
) WITH (USER_BYTES = '200 MB');

-- A user can read, rename and delete threads. Only the backend writes anything else.
REVOKE INSERT, UPDATE ON agui.threads FROM authenticated;
GRANT UPDATE (title) ON agui.threads TO authenticated;
REVOKE INSERT, UPDATE, DELETE ON agui.runs, agui.batches FROM authenticated;

-- The functions must not be SECURITY DEFINER, or users could call them. Each can be repeated if its response is lost.

-- Stores a batch, and renews the run's lease. Without events, it only renews the lease. Returns true if the user has
-- requested a stop. Raises an error if the run was interrupted or deleted, so that its process can write nothing more.
-- It also rejects a batch that would leave a gap, because a restore has removed the earlier ones.
CREATE FUNCTION agui.append(run_id UUID, batch INT, new_events TEXT, new_keys JSONB, is_last BOOLEAN) RETURNS BOOLEAN
LANGUAGE plpgsql AS $$
DECLARE must_stop BOOLEAN;
BEGIN
  IF EXISTS (SELECT FROM agui.batches WHERE run = run_id AND position = batch) THEN RETURN false; END IF;
  UPDATE agui.runs SET renewed_at = now(), batches = batch + (new_events IS NOT NULL)::int, keys = keys || new_keys,
      bytes = bytes + coalesce(octet_length(new_events), 0), status = CASE WHEN is_last THEN 'ended' ELSE status END
    WHERE id = run_id AND status = 'running' AND batches = batch RETURNING stopping INTO must_stop;
  IF NOT FOUND THEN RAISE EXCEPTION 'run % has ended', run_id USING ERRCODE = 'KA001'; END IF;
  INSERT INTO agui.batches SELECT run_id, batch, new_events WHERE new_events IS NOT NULL;
  RETURN must_stop;
END $$;

-- Creates a run, and its thread if necessary. Returns the id of the thread for the agent.
CREATE FUNCTION agui.begin(run_id UUID, thread_id TEXT, client_run_id TEXT, new_title TEXT) RETURNS TEXT
LANGUAGE plpgsql AS $$
BEGIN
  -- The runtime buffers a whole thread for each page that loads it.
  IF (SELECT sum(bytes) FROM agui.runs WHERE thread = thread_id) > 20000000 THEN
    RAISE EXCEPTION 'the thread exceeds its limit of 20 MB' USING ERRCODE = 'KA002';
  END IF;
  INSERT INTO agui.threads (id, title) VALUES (thread_id, left(new_title, 80))
    ON CONFLICT (id) DO UPDATE SET updated_at = now();
  INSERT INTO agui.runs (id, thread, client_run) VALUES (run_id, thread_id, client_run_id) ON CONFLICT (id) DO NOTHING;
  RETURN (SELECT agent_thread FROM agui.threads WHERE id = thread_id);
END $$;
