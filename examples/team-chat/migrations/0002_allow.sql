-- The statements that users can run in production. `kalam allow` writes a migration for the new queries in web/src.

-- The SQL of web/src/queries.ts. The SDK makes the LIMIT of a live query a parameter.
ALLOW STATEMENT profile AS $$SELECT id, name FROM team.people WHERE id = CURRENT_USER()$$;
ALLOW STATEMENT rooms AS $$
  SELECT r.id, coalesce(r.name, p.name, 'Former member') AS name, r.invitation, me.peer, me.since, me.start, me.status
  FROM team.members me JOIN team.rooms r ON r.id = me.room
    LEFT JOIN team.members p ON p.user_id = me.peer AND p.room = me.room
  WHERE me.user_id = CURRENT_USER() AND me.status <> 'left'$$;
ALLOW STATEMENT inbox AS $$SELECT room, number, message, sender, preview FROM team.latest$$;
ALLOW STATEMENT marks AS $$SELECT room, seen FROM team.marks$$;
ALLOW STATEMENT mark_read AS $$
  INSERT INTO team.marks VALUES ($1, $2)
  ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen$$;
ALLOW STATEMENT messages AS $$
  SELECT m.id, m.room, m.sender, m.sent_at, m.body, m.edited, m.reply_to, m.attachment,
    left(coalesce(nullif(q.body, ''), q.attachment ->> 'name'), 120) AS quote,
    (SELECT json_agg(json_build_array(emoji, sender)) FROM team.reactions
      WHERE room = m.room AND message = m.id) AS reactions
  FROM team.messages m LEFT JOIN team.messages q ON q.id = m.reply_to AND q.room = m.room
  WHERE m.room = $1 ORDER BY m.id DESC LIMIT $2$$;
ALLOW STATEMENT context AS $$
  SELECT m.id, m.room, m.sender, m.sent_at, m.body, m.edited, m.reply_to, m.attachment,
    left(coalesce(nullif(q.body, ''), q.attachment ->> 'name'), 120) AS quote,
    (SELECT json_agg(json_build_array(emoji, sender)) FROM team.reactions
      WHERE room = m.room AND message = m.id) AS reactions
  FROM team.messages m LEFT JOIN team.messages q ON q.id = m.reply_to AND q.room = m.room
  WHERE m.room = $1 AND m.id <= $2 ORDER BY m.id DESC LIMIT $3$$;
ALLOW STATEMENT context_end AS $$
  SELECT max(id) AS id FROM (SELECT id FROM team.messages WHERE room = $1 AND id >= $2 ORDER BY id LIMIT 25) later$$;
ALLOW STATEMENT mentions AS $$SELECT user_id, room, message FROM team.mentions WHERE user_id = CURRENT_USER()$$;
ALLOW STATEMENT mention_text AS $$
  SELECT m.sender, p.name, left(m.body, 200) AS body
  FROM team.messages m LEFT JOIN team.members p ON p.user_id = m.sender AND p.room = m.room WHERE m.id = $1$$;
ALLOW STATEMENT dismiss_mentions AS $$
  DELETE FROM team.mentions WHERE user_id = CURRENT_USER() AND room = $1 AND message <= $2$$;
ALLOW STATEMENT presence AS $$SELECT room, user_id FROM team.presence WHERE room = $1$$;
ALLOW STATEMENT heartbeat AS $$
  INSERT INTO team.presence (room) SELECT room FROM team.members WHERE user_id = CURRENT_USER() AND status = 'open'$$;
ALLOW STATEMENT link AS $$SELECT FILE_URL(attachment, 86400) AS link FROM team.messages WHERE id = $1$$;
ALLOW STATEMENT react AS $$
  INSERT INTO team.reactions (room, message, emoji) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING$$;
ALLOW STATEMENT unreact AS $$
  DELETE FROM team.reactions WHERE room = $1 AND message = $2 AND emoji = $3 AND sender = CURRENT_USER()$$;
ALLOW STATEMENT typing AS $$SELECT room, sender, typed_at, draft FROM team.typing WHERE room = $1$$;
ALLOW STATEMENT members AS $$SELECT user_id, room, name, since FROM team.members WHERE room = $1 ORDER BY since$$;
ALLOW STATEMENT blocks AS $$SELECT user_id, person FROM team.blocks WHERE user_id = CURRENT_USER()$$;
ALLOW STATEMENT unblock AS $$DELETE FROM team.blocks WHERE user_id = CURRENT_USER() AND person = $1$$;
ALLOW STATEMENT find_room AS $$SELECT team.find_room($1) AS name$$;
ALLOW STATEMENT find_admin AS $$SELECT team.find_admin($1) AS id$$;
ALLOW STATEMENT search AS $$
  SELECT id, sender, sent_at, HIGHLIGHT(body) AS html FROM team.messages
  WHERE room = $1 AND body @@ $2 ORDER BY id DESC LIMIT 50$$;
