-- Web Push for direct messages and mentions. backend/push.ts sends the notifications.

-- The backend creates the only row when it first starts. Users can read only the public key.
CREATE TABLE team.push_keys (
  id INT PRIMARY KEY DEFAULT 1 CHECK (id = 1), public_key TEXT NOT NULL, private_key TEXT NOT NULL
);
CREATE FUNCTION team.find_push_key() RETURNS TEXT LANGUAGE sql SECURITY DEFINER AS $$
  SELECT public_key FROM team.push_keys;
$$;

-- Limits a user's registrations. A quota on `devices` would also charge the senders for their triggers' updates.
CREATE TABLE team.registrations (
  user_id TEXT PRIMARY KEY DEFAULT CURRENT_USER() REFERENCES team.people ON DELETE CASCADE, total INT NOT NULL DEFAULT 1
) WITH (OWNER_COLUMN = 'user_id', USER_WRITES = '100 per day');

-- The primary key includes the user, so a user who registers another's endpoint cannot replace that registration.
-- `session_id` is the login that registered the device, and `message` is the id of its newest message.
CREATE TABLE team.devices (
  user_id TEXT DEFAULT CURRENT_USER() REFERENCES team.registrations ON DELETE CASCADE,
  endpoint TEXT CHECK (octet_length(endpoint) <= 850), -- A primary key can have 1,024 bytes.
  p256dh TEXT NOT NULL CHECK (p256dh ~ '^[A-Za-z0-9_-]{87}$'),
  auth TEXT NOT NULL CHECK (auth ~ '^[A-Za-z0-9_-]{22}$'),
  session_id TEXT NOT NULL CHECK (length(session_id) <= 100),
  since BIGINT NOT NULL DEFAULT SNOWFLAKE_ID(),
  message BIGINT,
  PRIMARY KEY (user_id, endpoint)
) WITH (OWNER_COLUMN = 'user_id');

-- Registers a device, and keeps the user's ten newest. A page repeats the call whenever it connects.
CREATE FUNCTION team.add_device(url TEXT, public_key TEXT, secret TEXT, sid TEXT) RETURNS VOID
LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  IF auth.jwt() ->> 'token_id' IS NOT NULL THEN
    RAISE 'an agent cannot register a device'; -- The device would outlast the agent's token.
  ELSIF NOT EXISTS (SELECT FROM team.devices
      WHERE user_id = CURRENT_USER AND endpoint = url AND (p256dh, auth, session_id) = (public_key, secret, sid)) THEN
    -- This row's lock also keeps concurrent calls from exceeding ten devices.
    INSERT INTO team.registrations DEFAULT VALUES ON CONFLICT (user_id) DO UPDATE SET total = registrations.total + 1;
    INSERT INTO team.devices (endpoint, p256dh, auth, session_id) VALUES (url, public_key, secret, sid)
      ON CONFLICT (user_id, endpoint) DO UPDATE
      SET p256dh = public_key, auth = secret, session_id = sid, since = excluded.since, message = NULL;
    DELETE FROM team.devices WHERE user_id = CURRENT_USER AND since NOT IN (
      SELECT since FROM team.devices WHERE user_id = CURRENT_USER ORDER BY since DESC LIMIT 10);
  END IF;
END $$;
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
  IF recipient IS NULL THEN RETURN NULL; END IF;
  PERFORM FROM team.registrations WHERE user_id = recipient; -- This costs less than an update of no devices.
  IF FOUND THEN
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
