-- kalam: allow-breaking
-- Exact unread counts, one rule for mentions, an indexed search, and more control over accounts and invitations.
-- Older pages keep working, because only triggers have called the dropped functions.
SET statement_timeout = '10min';

-- A page counts the numbers after its mark, except those of its user's own messages and of deleted ones.
-- `sent` has the numbers of a user's last 200 messages in a room.
CREATE TABLE team.sent (user_id TEXT, room BIGINT, numbers INT[] NOT NULL, PRIMARY KEY (user_id, room))
  WITH (OWNER_COLUMN = 'user_id');
CREATE POLICY see ON team.sent FOR SELECT USING (user_id = CURRENT_USER());
-- `remaining` has a room's total at its last deletion, and the numbers of the 200 newest messages that remained.
CREATE TABLE team.remaining (room BIGINT PRIMARY KEY, total BIGINT NOT NULL, numbers INT[] NOT NULL);
CREATE POLICY see ON team.remaining FOR SELECT
  USING (room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));

CREATE OR REPLACE FUNCTION team.number_message() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  PERFORM FROM team.messages WHERE id = NEW.id; -- The trigger also fires for a row that ON CONFLICT then skips.
  IF FOUND THEN RETURN NEW; END IF;
  INSERT INTO team.counters VALUES (NEW.room, 1)
    ON CONFLICT (room) DO UPDATE SET total = counters.total + 1 RETURNING total INTO NEW.number;
  RETURN NEW;
END $$;

-- This fires after refresh_latest, which has locked the room. For many deleted rows, only the first call has work.
CREATE FUNCTION team.store_remaining() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  PERFORM FROM team.remaining WHERE room = OLD.room AND total >= OLD.number AND OLD.number <> ALL (numbers);
  IF FOUND THEN RETURN NULL; END IF;
  INSERT INTO team.remaining
    SELECT room, total, ARRAY(SELECT number FROM team.messages WHERE room = OLD.room ORDER BY id DESC LIMIT 200)
    FROM team.counters WHERE room = OLD.room
    ON CONFLICT (room) DO UPDATE SET total = excluded.total, numbers = excluded.numbers;
  RETURN NULL;
END $$;
CREATE TRIGGER store_remaining AFTER DELETE ON team.messages FOR EACH ROW EXECUTE FUNCTION team.store_remaining();

INSERT INTO team.remaining
  SELECT room, total, ARRAY(SELECT number FROM team.messages WHERE room = c.room ORDER BY id DESC LIMIT 200)
  FROM team.counters c WHERE total <> (SELECT count(*) FROM team.messages WHERE room = c.room);
INSERT INTO team.sent SELECT sender, c.room, array_agg(number ORDER BY number DESC) FROM team.counters c,
  LATERAL (SELECT sender, number FROM team.messages WHERE room = c.room ORDER BY id DESC LIMIT 200) m GROUP BY 1, 2;

-- Returns the lowercase names that a text mentions. The rules are those of web/src/findMentions.ts, which explains them.
CREATE FUNCTION team.fold(s TEXT) RETURNS TEXT LANGUAGE sql IMMUTABLE
  AS $$ SELECT translate(lower(s), U&'\00a0’＠', ' ''@') $$;
CREATE FUNCTION team.find_mentions(room_id BIGINT, body TEXT) RETURNS TEXT[] LANGUAGE sql STABLE AS $fn$
  SELECT ARRAY(SELECT DISTINCT found[1] FROM team.fold(body) folded, regexp_matches(folded,
    '```(?:`{0,2}[^`])+```+|(?<![a-z0-9`])(?:``(?:`?[^`\n])+``+|`+[^`\n]+`+)' ||
    '|[a-z0-9:]/[!-~]*|\]\((?:https?|mailto):[^)\n]*|(?<![0-9a-z\u00c0-\u0dff\u1e00-\u1fff])@(' ||
    concat_ws('|', 'assistant', (
      SELECT string_agg(DISTINCT regexp_replace(team.fold(name), '[$(-+.?[-^{-}]', '\\\&', 'g'), '|')
      FROM team.members WHERE room = room_id AND strpos(folded, '@' || team.fold(name)) > 0)) ||
    ')(?![_-]?[0-9a-z\u00c0-\u0dff\u1e00-\u1fff]|[./][a-z])', 'g') found WHERE found[1] IS NOT NULL);
$fn$;

CREATE OR REPLACE FUNCTION team.store_mentions() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE names TEXT[] := team.find_mentions(NEW.room, NEW.body); author TEXT := NEW.sender;
  old_names TEXT[] := CASE WHEN TG_OP = 'UPDATE' AND array_remove(names, 'assistant') <> '{}'
    THEN team.find_mentions(OLD.room, OLD.body) ELSE '{}' END;
BEGIN
  IF author = 'backend' THEN
    author := (SELECT sender FROM team.messages WHERE id = NEW.reply_to);
  END IF;
  DELETE FROM team.mentions n WHERE room = OLD.room AND message = OLD.id
    AND (SELECT team.fold(name) FROM team.people WHERE id = n.user_id) <> ALL (names);
  INSERT INTO team.mentions SELECT room, NEW.id, user_id FROM team.members m
    WHERE room = NEW.room AND user_id <> NEW.sender AND team.fold(name) = ANY (names)
      AND team.fold(name) <> ALL (old_names)
      AND (SELECT count(*) FROM team.mentions WHERE user_id = m.user_id AND room = m.room) < 100
      AND NOT EXISTS (SELECT FROM team.blocks WHERE user_id = m.user_id AND person = author)
    ON CONFLICT DO NOTHING;
  RETURN NULL;
END $$;
DROP FUNCTION team.find_names;
CREATE OR REPLACE TRIGGER add_mentions AFTER INSERT ON team.messages
  FOR EACH ROW WHEN (NEW.body LIKE '%@%' OR NEW.body LIKE '%＠%') EXECUTE FUNCTION team.store_mentions();
CREATE OR REPLACE TRIGGER edit_mentions AFTER UPDATE OF body ON team.messages FOR EACH ROW
  WHEN (NEW.body || OLD.body LIKE '%@%' OR NEW.body || OLD.body LIKE '%＠%') EXECUTE FUNCTION team.store_mentions();
ALTER TOPIC team.questions DROP SOURCE team.messages;
ALTER TOPIC team.questions ADD SOURCE team.messages ON INSERT WHERE body ~* '[@＠]assistant' AND sender <> 'backend';
ALTER TOPIC team.questions SET (replace_on_restore = true, retention_seconds = DEFAULT);

-- A source that version 0.2 has created gets the same defaults as a new one.
ALTER TOPIC team.pushes DROP SOURCE team.devices;
ALTER TOPIC team.pushes ADD SOURCE team.devices ON UPDATE WHERE message IS NOT NULL;

-- Each entry has its room as a lexeme that no text can produce, so a search reads no message of another room. Because
-- of the condition, writes do not evaluate the expression.
CREATE INDEX ON team.messages
  USING gin ((('#' || room)::tsvector || to_tsvector('english', body || ' ' || coalesce(attachment ->> 'name', ''))))
  WHERE room IS NOT NULL;

-- Returns the 50 newest matches, optionally before a message. The last word can be a prefix. A scan of 1,000 messages
-- suffices for a small room or a common word, and the index serves the rest. A policy would disable the index, so this
-- function checks the membership itself. The index lacks stop words, emoji and versions, which need a full scan.
CREATE FUNCTION team.search(room_id BIGINT, words TEXT, before BIGINT)
RETURNS TABLE (id BIGINT, sender TEXT, sent_at TIMESTAMP, html TEXT) LANGUAGE plpgsql STABLE SECURITY DEFINER AS $$
DECLARE query TEXT := regexp_replace(trim(words), '(\w)$', '\1*'); ids BIGINT[]; oldest BIGINT;
  is_literal BOOLEAN := websearch_to_tsquery('english', words)::text = '' OR words ~ '^\d+(\.\d+)+$';
BEGIN
  IF NOT EXISTS (SELECT FROM team.members WHERE user_id = CURRENT_USER AND room = room_id) THEN RETURN; END IF;
  before := coalesce(before, 9223372036854775807);
  oldest := (SELECT m.id FROM team.messages m WHERE room = room_id AND m.id < before AND NOT is_literal
    ORDER BY 1 DESC OFFSET 999 LIMIT 1);
  ids := ARRAY(SELECT m.id FROM team.messages m WHERE room = room_id AND m.id < before AND m.id >= coalesce(oldest, 0)
    AND CASE WHEN is_literal THEN strpos(lower(body), nullif(lower(trim(words, ' "')), '')) > 0
      ELSE concat(body, ' ', attachment ->> 'name') @@ query END ORDER BY 1 DESC LIMIT 50);
  IF oldest IS NOT NULL AND cardinality(ids) < 50 THEN -- `+ 0` keeps other indexes from replacing the right one.
    ids := ids || ARRAY(SELECT m.id FROM team.messages m WHERE room IS NOT NULL AND m.id + 0 < oldest
      AND ('#' || room)::tsvector || to_tsvector('english', body || ' ' || coalesce(attachment ->> 'name', ''))
        @@ (('#' || room_id)::tsquery && websearch_to_tsquery('english', query))
      ORDER BY m.id + 0 DESC LIMIT 50 - cardinality(ids));
  END IF;
  RETURN QUERY SELECT m.id, m.sender, m.sent_at,
      HIGHLIGHT(CASE WHEN body = '' OR attachment ->> 'name' @@ query THEN attachment ->> 'name' ELSE body END, query)
    FROM team.messages m WHERE m.id = ANY (ids) ORDER BY 1 DESC;
END $$;

-- A removal replaces the invitation, and so does the departure of the last member.
CREATE OR REPLACE FUNCTION team.remove_member(room_id BIGINT, member TEXT) RETURNS VOID
LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE admin TEXT := team.find_admin(room_id);
BEGIN
  DELETE FROM team.members WHERE room = room_id AND user_id = member AND CURRENT_USER IN (member, admin)
    AND EXISTS (SELECT FROM team.rooms WHERE id = room_id AND invitation IS NOT NULL);
  IF FOUND AND (member <> CURRENT_USER OR NOT EXISTS (SELECT FROM team.members WHERE room = room_id)) THEN
    UPDATE team.rooms SET invitation = DEFAULT WHERE id = room_id;
  END IF;
END $$;
CREATE FUNCTION team.replace_invitation(room_id BIGINT) RETURNS VOID LANGUAGE sql SECURITY DEFINER AS $$
  UPDATE team.rooms SET invitation = DEFAULT
    WHERE id = room_id AND invitation IS NOT NULL AND team.find_admin(room_id) = CURRENT_USER;
$$;
CREATE FUNCTION team.set_name(new_name TEXT) RETURNS VOID LANGUAGE sql SECURITY DEFINER AS $$
  UPDATE team.people SET name = new_name WHERE id = CURRENT_USER;
$$;
ALTER TABLE team.rooms SET (USER_WRITES = '100 per day');
ALTER TABLE team.members SET (USER_WRITES = '3000 per day'); -- A change of name writes each membership.
ALTER TABLE team.people SET (USER_WRITES = '20 per day');

-- This replaces push_direct. Each update of `sent` reaches the user's pages, so a statement with many rows stores only
-- the 200 that a page counts. The deletion of an account changes no row, so each direct message checks its recipient.
CREATE FUNCTION team.finish_message() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE recipient TEXT;
BEGIN
  PERFORM FROM team.counters WHERE room = NEW.room AND total < NEW.number + 200;
  IF FOUND THEN
    INSERT INTO team.sent VALUES (NEW.sender, NEW.room, ARRAY[NEW.number])
      ON CONFLICT (user_id, room) DO UPDATE SET numbers = excluded.numbers || sent.numbers[:199];
  END IF;
  SELECT peer INTO recipient FROM team.members WHERE user_id = NEW.sender AND room = NEW.room;
  IF recipient IS NULL THEN RETURN NULL; END IF;
  IF NOT kalam_user_exists(recipient) THEN RAISE 'This account has been deleted.'; END IF;
  PERFORM FROM team.registrations WHERE user_id = recipient; -- This costs less than an update of no devices.
  IF FOUND THEN
    UPDATE team.devices SET message = NEW.id WHERE user_id = recipient AND message IS DISTINCT FROM NEW.id;
  END IF;
  RETURN NULL;
END $$;
CREATE OR REPLACE TRIGGER push_direct AFTER INSERT ON team.messages FOR EACH ROW EXECUTE FUNCTION team.finish_message();
DROP FUNCTION team.push_direct;
-- An erasure removes the other member of a direct conversation.
CREATE FUNCTION team.close() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.status := 'closed'; RETURN NEW; END $$;
CREATE TRIGGER close BEFORE UPDATE OF peer ON team.members FOR EACH ROW
  WHEN (NEW.peer IS NULL AND OLD.peer IS NOT NULL AND NEW.status = 'open') EXECUTE FUNCTION team.close();
-- Closes the caller's direct conversation, and returns true, if the other account is deleted or erased.
CREATE FUNCTION team.close_if_deleted(room_id BIGINT) RETURNS BOOLEAN LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  PERFORM FROM team.members JOIN team.rooms ON id = room
    WHERE user_id = CURRENT_USER AND room = room_id AND invitation IS NULL AND kalam_user_exists(peer) IS NOT TRUE;
  IF NOT FOUND THEN RETURN false; END IF;
  UPDATE team.members SET status = 'closed' WHERE room = room_id AND status = 'open';
  RETURN true;
END $$;

GRANT EXECUTE ON FUNCTION team.search, team.replace_invitation, team.set_name, team.close_if_deleted TO authenticated;
ALLOW CALL team.replace_invitation(room_id);
ALLOW CALL team.set_name(new_name);
