-- Written by `kalam allow` from the source code; do not edit. Run that command after a merge conflict too.
-- `kalam migrate` adds these entries after the migrations.

ALLOW STATEMENT IF NOT EXISTS "default".auto_add_device_b8c2ecaa1b2d AS
  $$SELECT team.add_device($1, $2, $3, $4)$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_blocks_24be4a993e5a AS
  $$SELECT user_id, person FROM team.blocks WHERE user_id = CURRENT_USER()$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_close_if_deleted_54e99996e03c AS
  $$SELECT team.close_if_deleted($1) AS deleted$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_context_e29c95804822 AS
  $$SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages
  WHERE room = $1 AND id <= $2 ORDER BY id DESC LIMIT $3$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_context_end_1d0b83beeff4 AS
  $$SELECT max(id) AS id FROM (SELECT id FROM team.messages WHERE room = $1 AND id >= $2 ORDER BY id LIMIT 25) later$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_dismiss_mentions_7dad22b2dde3 AS
  $$DELETE FROM team.mentions WHERE user_id = CURRENT_USER() AND room = $1 AND message <= $2$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_find_admin_1fcf62d03b30 AS
  $$SELECT team.find_admin($1) AS id$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_find_room_1aa6a2405020 AS
  $$SELECT team.find_room($1) AS name$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_first_unread_35d7842a9c8b AS
  $$SELECT min(id) AS id FROM (SELECT id, number, sender FROM team.messages WHERE room = $1 ORDER BY id DESC LIMIT $3) m
  WHERE number > $2 AND sender <> CURRENT_USER()$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_follow_messages_a07eccf9fd48 AS
  $$SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages
  WHERE room = $1 AND id >= coalesce($2::bigint, -9223372036854775807) ORDER BY id DESC$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_follow_reactions_27e54026f8a2 AS
  $$SELECT room, message, emoji, sender FROM team.reactions
  WHERE room = $1 AND message <= $2 AND message >= coalesce($3::bigint, -9223372036854775807)
  ORDER BY message DESC, emoji DESC, sender DESC$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_heartbeat_29b7f89f26af AS
  $$INSERT INTO team.presence (room) SELECT room FROM team.members WHERE user_id = CURRENT_USER() AND status = 'open'$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_inbox_b62ec1ac428b AS
  $$SELECT room, number, message, sender, preview FROM team.latest$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_link_596d83862499 AS
  $$SELECT FILE_URL(attachment, 86400) AS link FROM team.messages WHERE id = $1$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_mark_read_b5f6a811f0c9 AS
  $$INSERT INTO team.marks VALUES ($1, $2)
  ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_marks_e7475e1d7869 AS
  $$SELECT room, seen FROM team.marks$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_members_db137426aa23 AS
  $$SELECT user_id, room, name, since FROM team.members WHERE room = $1 ORDER BY since$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_mention_text_d53df6b60025 AS
  $$SELECT m.sender, p.name, left(m.body, 200) AS body
  FROM team.messages m LEFT JOIN team.members p ON p.user_id = m.sender AND p.room = m.room WHERE m.id = $1$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_mentions_4c0914552069 AS
  $$SELECT user_id, room, message FROM team.mentions WHERE user_id = CURRENT_USER()$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_messages_baed9dc7a5c7 AS
  $$SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages
  WHERE room = $1 ORDER BY id DESC LIMIT $2$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_mute_964e848abe25 AS
  $$INSERT INTO team.mutes (room) VALUES ($1) ON CONFLICT DO NOTHING$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_mutes_c5cb646e5df0 AS
  $$SELECT user_id, room FROM team.mutes WHERE user_id = CURRENT_USER()$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_presence_78d0755d6343 AS
  $$SELECT room, user_id FROM team.presence WHERE room = $1$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_profile_75acb8c3b959 AS
  $$SELECT id, name FROM team.people WHERE id = CURRENT_USER()$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_push_key_986e9658dc94 AS
  $$SELECT team.find_push_key() AS key$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_react_4c055e752083 AS
  $$INSERT INTO team.reactions (room, message, emoji) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_reactions_4124a8988e4e AS
  $$SELECT room, message, emoji, sender FROM team.reactions
  WHERE room = $1 AND message <= $2 ORDER BY message DESC, emoji DESC, sender DESC LIMIT $3$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_remaining_c9bda45076e2 AS
  $$SELECT room, total, numbers FROM team.remaining$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_rooms_c4ec311a3f42 AS
  $$SELECT r.id, coalesce(r.name, p.name, 'Former member') AS name, r.invitation, me.peer, me.since, me.start, me.status
  FROM team.members me JOIN team.rooms r ON r.id = me.room
    LEFT JOIN team.members p ON p.user_id = me.peer AND p.room = me.room
  WHERE me.user_id = CURRENT_USER() AND me.status <> 'left'$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_search_937020887495 AS
  $$SELECT id, sender, sent_at, html FROM team.search($1, $2, $3)$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_sent_2285a60966b6 AS
  $$SELECT user_id, room, numbers FROM team.sent WHERE user_id = CURRENT_USER()$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_trim_sent_61e8a4b05831 AS
  $$SELECT team.trim_sent($1, $2)$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_typing_7a175788d341 AS
  $$SELECT room, sender, typed_at, draft FROM team.typing WHERE room = $1$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_unblock_aba70b303a0f AS
  $$DELETE FROM team.blocks WHERE user_id = CURRENT_USER() AND person = $1$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_unmute_e29c207ae76c AS
  $$DELETE FROM team.mutes WHERE user_id = CURRENT_USER() AND room = $1$$;

ALLOW STATEMENT IF NOT EXISTS "default".auto_unreact_67ff66c76bd0 AS
  $$DELETE FROM team.reactions WHERE room = $1 AND message = $2 AND emoji = $3 AND sender = CURRENT_USER()$$;
