-- Web Push for direct messages and mentions. backend/push.ts sends the notifications.

-- The backend creates the only row when it first starts. Users can read only the public key.
CREATE TABLE team.push_keys (
  id INT PRIMARY KEY DEFAULT 1 CHECK (id = 1), public_key TEXT NOT NULL, private_key TEXT NOT NULL
);
CREATE FUNCTION team.find_push_key() RETURNS TEXT LANGUAGE sql SECURITY DEFINER AS $$
  SELECT public_key FROM team.push_keys;
$$;

-- The key includes the user, so a user who registers another's endpoint cannot replace or remove that registration.
-- `session_id` is the login that registered the device, and `message` is the last one to notify it of.
CREATE TABLE team.devices (
  user_id TEXT DEFAULT CURRENT_USER() REFERENCES team.people ON DELETE CASCADE,
  endpoint TEXT CHECK (octet_length(endpoint) <= 850), -- A key can have 1,024 bytes.
  p256dh TEXT NOT NULL CHECK (p256dh ~ '^[A-Za-z0-9_-]{87}$'),
  auth TEXT NOT NULL CHECK (auth ~ '^[A-Za-z0-9_-]{22}$'),
  session_id TEXT NOT NULL CHECK (length(session_id) <= 100),
  since BIGINT NOT NULL DEFAULT SNOWFLAKE_ID(),
  message BIGINT,
  PRIMARY KEY (user_id, endpoint)
) WITH (OWNER_COLUMN = 'user_id');

-- Registers a device, and keeps the user's ten newest. A page repeats the call whenever it connects.
CREATE FUNCTION team.add_device(url TEXT, public_key TEXT, secret TEXT, sid TEXT) RETURNS VOID
LANGUAGE sql SECURITY DEFINER AS $$
  SELECT FROM team.people WHERE id = CURRENT_USER FOR UPDATE; -- Concurrent calls could exceed the limit.
  INSERT INTO team.devices (endpoint, p256dh, auth, session_id) VALUES (url, public_key, secret, sid)
    ON CONFLICT (user_id, endpoint) DO UPDATE
    SET p256dh = public_key, auth = secret, session_id = sid, since = excluded.since, message = NULL
    WHERE (devices.p256dh, devices.auth, devices.session_id) <> (public_key, secret, sid);
  DELETE FROM team.devices WHERE user_id = CURRENT_USER AND since NOT IN (
    SELECT since FROM team.devices WHERE user_id = CURRENT_USER ORDER BY since DESC LIMIT 10);
$$;
GRANT EXECUTE ON FUNCTION team.find_push_key, team.add_device TO authenticated;

CREATE TABLE team.mutes (
  user_id TEXT DEFAULT CURRENT_USER(), room BIGINT,
  PRIMARY KEY (user_id, room),
  FOREIGN KEY (user_id, room) REFERENCES team.members ON DELETE CASCADE
) WITH (OWNER_COLUMN = 'user_id', USER_WRITES = '60 per minute');
CREATE POLICY own ON team.mutes USING (user_id = CURRENT_USER());

-- Each update of `message` adds a job to the topic, in the sender's transaction. A job is for one device, so a retry
-- does not repeat the notifications of the others, and a user without devices causes no job. The attempts
-- at a failing job end after about an hour.
CREATE TOPIC team.pushes WITH (visibility_timeout_seconds = 10, max_deliveries = 20, retention_seconds = 86400);
ALTER TOPIC team.pushes ADD SOURCE team.devices ON UPDATE WHERE message IS NOT NULL;

-- This runs for every message. A join or a subquery would move it off the writer thread, and double a message's cost.
CREATE FUNCTION team.push_direct() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE recipient TEXT;
BEGIN
  SELECT peer INTO recipient FROM team.members WHERE user_id = NEW.sender AND room = NEW.room;
  IF recipient IS NOT NULL THEN
    UPDATE team.devices SET message = NEW.id WHERE user_id = recipient AND message IS DISTINCT FROM NEW.id;
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER push_direct AFTER INSERT ON team.messages FOR EACH ROW EXECUTE FUNCTION team.push_direct();

CREATE FUNCTION team.push_mention() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  UPDATE team.devices SET message = NEW.message WHERE user_id = NEW.user_id AND message IS DISTINCT FROM NEW.message;
  RETURN NULL;
END $$;
CREATE TRIGGER push_mention AFTER INSERT ON team.mentions FOR EACH ROW EXECUTE FUNCTION team.push_mention();
