-- Makes a message cheaper to store. Older pages keep working.

-- Each message rewrites its sender's row of team.sent, so a page removes the numbers up to its user's stored mark.
-- A trigger on team.messages that read team.marks, a USER table, could not run on the writer thread.
CREATE FUNCTION team.trim_sent(room_id BIGINT, seen BIGINT) RETURNS VOID LANGUAGE sql SECURITY DEFINER AS $$
  UPDATE team.sent SET numbers = ARRAY(SELECT n FROM unnest(numbers) n WHERE n > seen ORDER BY n DESC)
    WHERE user_id = CURRENT_USER AND room = room_id AND seen >= ANY (numbers);
$$;
GRANT EXECUTE ON FUNCTION team.trim_sent TO authenticated;

-- This is the only trigger for a message that its sender inserts. A join or a subquery would move it off the writer
-- thread. It runs before the policies, the constraints and the quota, whose failure rolls its changes back.
CREATE OR REPLACE FUNCTION team.number_message() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE recipient TEXT; is_open BOOLEAN;
BEGIN
  PERFORM FROM team.messages WHERE id = NEW.id; -- The trigger also fires for a row that ON CONFLICT then skips.
  IF FOUND THEN RETURN NEW; END IF;
  INSERT INTO team.counters VALUES (NEW.room, 1)
    ON CONFLICT (room) DO UPDATE SET total = counters.total + 1 RETURNING total INTO NEW.number;

  IF NEW.sender = CURRENT_USER THEN
    INSERT INTO team.latest VALUES (NEW.room, NEW.number, NEW.id, NEW.sender,
        left(coalesce(nullif(NEW.body, ''), NEW.attachment ->> 'name'), 80))
      ON CONFLICT (room) DO UPDATE
      SET number = excluded.number, message = excluded.message, sender = excluded.sender, preview = excluded.preview
      WHERE latest.message IS NULL OR latest.message < excluded.message;
    IF NOT FOUND THEN -- A message with a higher id has committed first.
      UPDATE team.latest SET number = NEW.number WHERE room = NEW.room;
    END IF;
    INSERT INTO team.sent VALUES (NEW.sender, NEW.room, ARRAY[NEW.number])
      ON CONFLICT (user_id, room) DO UPDATE SET numbers = excluded.numbers || sent.numbers[:199];
  END IF;

  -- The deletion of an account changes no row, so each direct message checks its recipient.
  SELECT peer, status = 'open' INTO recipient, is_open FROM team.members WHERE user_id = NEW.sender AND room = NEW.room;
  IF recipient IS NULL THEN RETURN NEW; END IF;
  IF is_open AND NOT kalam_user_exists(recipient) THEN RAISE 'This account has been deleted.'; END IF;
  PERFORM FROM team.registrations WHERE user_id = recipient; -- This costs less than an update of no devices.
  IF FOUND THEN
    UPDATE team.devices SET message = NEW.id WHERE user_id = recipient AND message IS DISTINCT FROM NEW.id;
  END IF;
  RETURN NEW;
END $$;

-- An import inserts many messages of other senders in one statement. Every update of `latest` and `sent` reaches open
-- pages, so these triggers run after the last row, and store only the newest preview and the 200 numbers that count.
CREATE OR REPLACE FUNCTION team.finish_message() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  PERFORM FROM team.counters WHERE room = NEW.room AND total < NEW.number + 200;
  IF FOUND THEN
    INSERT INTO team.sent VALUES (NEW.sender, NEW.room, ARRAY[NEW.number])
      ON CONFLICT (user_id, room) DO UPDATE SET numbers = excluded.numbers || sent.numbers[:199];
  END IF;
  RETURN NULL;
END $$;
DROP TRIGGER push_direct ON team.messages;
CREATE TRIGGER import_sent AFTER INSERT ON team.messages
  FOR EACH ROW WHEN (NEW.sender <> CURRENT_USER) EXECUTE FUNCTION team.finish_message();
CREATE TRIGGER import_latest AFTER INSERT ON team.messages
  FOR EACH ROW WHEN (NEW.sender <> CURRENT_USER) EXECUTE FUNCTION team.refresh_latest();
CREATE OR REPLACE TRIGGER refresh_latest AFTER DELETE OR UPDATE OF sender, body, attachment ON team.messages
  FOR EACH ROW EXECUTE FUNCTION team.refresh_latest();
