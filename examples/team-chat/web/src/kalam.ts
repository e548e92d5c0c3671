// Written by `kalam types`; do not edit.
import type { FileRef } from '@kalamdb/client';

export interface TeamBlocks {
  user_id: string;
  person: string;
}
export interface TeamBlocksNew {
  user_id?: string;
  person: string;
}

export interface TeamCounters {
  room: string;
  total: string;
}
export interface TeamCountersNew {
  room: string;
  total: string;
}

export interface TeamDevices {
  user_id: string;
  endpoint: string;
  p256dh: string;
  auth: string;
  session_id: string;
  since: string;
  message: string | null;
}
export interface TeamDevicesNew {
  user_id?: string;
  endpoint: string;
  p256dh: string;
  auth: string;
  session_id: string;
  since?: string;
  message?: string | null;
}

export interface TeamLatest {
  room: string;
  number: string;
  message: string | null;
  sender: string | null;
  preview: string | null;
}
export interface TeamLatestNew {
  room: string;
  number: string;
  message?: string | null;
  sender?: string | null;
  preview?: string | null;
}

export interface TeamMarks {
  room: string;
  seen: string;
}
export interface TeamMarksNew {
  room: string;
  seen: string;
}

export interface TeamMembers {
  user_id: string;
  room: string;
  name: string;
  since: string;
  start: string;
  peer: string | null;
  status: string;
}
export interface TeamMembersNew {
  user_id?: string;
  room: string;
  name: string;
  since?: string;
  start?: string;
  peer?: string | null;
  status?: string;
}

export interface TeamMentions {
  room: string;
  message: string;
  user_id: string;
}
export interface TeamMentionsNew {
  room: string;
  message: string;
  user_id: string;
}

export interface TeamMessages {
  id: string;
  room: string;
  sender: string;
  sent_at: Date;
  body: string;
  reply_to: string | null;
  attachment: FileRef | null;
  number: string;
  edited: boolean;
}
export interface TeamMessagesNew {
  id?: string;
  room: string;
  sender?: string;
  sent_at?: Date;
  body: string;
  reply_to?: string | null;
  attachment?: FileRef | Blob | null;
  number?: string;
  edited?: boolean;
}

export interface TeamMutes {
  user_id: string;
  room: string;
}
export interface TeamMutesNew {
  user_id?: string;
  room: string;
}

export interface TeamPeople {
  id: string;
  name: string;
}
export interface TeamPeopleNew {
  id?: string;
  name: string;
}

export interface TeamPresence {
  room: string;
  user_id: string;
}
export interface TeamPresenceNew {
  room: string;
  user_id?: string;
}

export interface TeamPushKeys {
  id: number;
  public_key: string;
  private_key: string;
}
export interface TeamPushKeysNew {
  id?: number;
  public_key: string;
  private_key: string;
}

export interface TeamReactions {
  room: string;
  message: string;
  emoji: string;
  sender: string;
}
export interface TeamReactionsNew {
  room: string;
  message: string;
  emoji: string;
  sender?: string;
}

export interface TeamRegistrations {
  user_id: string;
  total: number;
}
export interface TeamRegistrationsNew {
  user_id?: string;
  total?: number;
}

export interface TeamRemaining {
  room: string;
  total: string;
  numbers: Array<number | null>;
}
export interface TeamRemainingNew {
  room: string;
  total: string;
  numbers: Array<number | null>;
}

export interface TeamRooms {
  id: string;
  name: string | null;
  invitation: string | null;
}
export interface TeamRoomsNew {
  id?: string;
  name?: string | null;
  invitation?: string | null;
}

export interface TeamSent {
  user_id: string;
  room: string;
  numbers: Array<number | null>;
}
export interface TeamSentNew {
  user_id: string;
  room: string;
  numbers: Array<number | null>;
}

export interface TeamTyping {
  room: string;
  sender: string;
  typed_at: Date;
  draft: string | null;
}
export interface TeamTypingNew {
  room: string;
  sender?: string;
  typed_at?: Date;
  draft?: string | null;
}

export interface TeamSearchRow {
  id: string | null;
  sender: string | null;
  sent_at: Date | null;
  html: string | null;
}

/** The row type and the insert type of each table. */
export interface Schema {
  'team.blocks': { row: TeamBlocks; new: TeamBlocksNew; allowed: object };
  'team.counters': { row: TeamCounters; new: TeamCountersNew; allowed: object };
  'team.devices': { row: TeamDevices; new: TeamDevicesNew; allowed: object };
  'team.latest': { row: TeamLatest; new: TeamLatestNew; allowed: object };
  'team.marks': { row: TeamMarks; new: TeamMarksNew; allowed: object };
  'team.members': { row: TeamMembers; new: TeamMembersNew; allowed: object };
  'team.mentions': { row: TeamMentions; new: TeamMentionsNew; allowed: object };
  'team.messages': { row: TeamMessages; new: TeamMessagesNew; allowed: {
    DELETE: never;
    INSERT: 'room' | 'body' | 'reply_to' | 'attachment';
    UPDATE: 'body';
    RETURNING: 'DELETE' | 'INSERT' | 'UPDATE';
  } };
  'team.mutes': { row: TeamMutes; new: TeamMutesNew; allowed: object };
  'team.people': { row: TeamPeople; new: TeamPeopleNew; allowed: {
    INSERT: 'name';
  } };
  'team.presence': { row: TeamPresence; new: TeamPresenceNew; allowed: object };
  'team.push_keys': { row: TeamPushKeys; new: TeamPushKeysNew; allowed: object };
  'team.reactions': { row: TeamReactions; new: TeamReactionsNew; allowed: object };
  'team.registrations': { row: TeamRegistrations; new: TeamRegistrationsNew; allowed: object };
  'team.remaining': { row: TeamRemaining; new: TeamRemainingNew; allowed: object };
  'team.rooms': { row: TeamRooms; new: TeamRoomsNew; allowed: object };
  'team.sent': { row: TeamSent; new: TeamSentNew; allowed: object };
  'team.typing': { row: TeamTyping; new: TeamTypingNew; allowed: {
    INSERT: 'room';
  } };
  'team.add_device()': { row: { result: unknown | null }; new: { url: string | null; public_key: string | null; secret: string | null; sid: string | null; }; allowed: object };
  'team.block_person()': { row: { result: unknown | null }; new: { other: string | null; }; allowed: {
    CALL: 'other';
  } };
  'team.close_if_deleted()': { row: { result: boolean | null }; new: { room_id: string | null; }; allowed: object };
  'team.create_room()': { row: { result: string | null }; new: { title: string | null; }; allowed: {
    CALL: 'title';
  } };
  'team.find_admin()': { row: { result: string | null }; new: { room_id: string | null; }; allowed: object };
  'team.find_mentions()': { row: { result: Array<string | null> | null }; new: { room_id: string | null; body: string | null; }; allowed: object };
  'team.find_push_key()': { row: { result: string | null }; new: { }; allowed: object };
  'team.find_room()': { row: { result: string | null }; new: { code: string | null; }; allowed: object };
  'team.fold()': { row: { result: string | null }; new: { s: string | null; }; allowed: object };
  'team.has_blocked()': { row: { result: boolean | null }; new: { blocker: string | null; other: string | null; }; allowed: object };
  'team.join_room()': { row: { result: string | null }; new: { code: string | null; }; allowed: {
    CALL: 'code';
  } };
  'team.leave_direct()': { row: { result: unknown | null }; new: { room_id: string | null; }; allowed: {
    CALL: 'room_id';
  } };
  'team.open_direct()': { row: { result: string | null }; new: { person: string | null; }; allowed: {
    CALL: 'person';
  } };
  'team.remove_member()': { row: { result: unknown | null }; new: { room_id: string | null; member: string | null; }; allowed: {
    CALL: 'room_id' | 'member';
  } };
  'team.replace_invitation()': { row: { result: unknown | null }; new: { room_id: string | null; }; allowed: {
    CALL: 'room_id';
  } };
  'team.search()': { row: { rows: TeamSearchRow[] }; new: { room_id: string | null; words: string | null; before: string | null; }; allowed: object };
  'team.set_name()': { row: { result: unknown | null }; new: { new_name: string | null; }; allowed: {
    CALL: 'new_name';
  } };
  'team.shares_room()': { row: { result: boolean | null }; new: { other: string | null; }; allowed: object };
  'team.trim_sent()': { row: { result: unknown | null }; new: { room_id: string | null; seen: string | null; }; allowed: object };
}
/** The schema for a backend, whose statements need no ALLOW. */
export type BackendSchema = { [Name in keyof Schema]: Omit<Schema[Name], 'allowed'> };
declare global {
  interface KalamPage {
    schema: Schema;
    queries:
      | '\n  DELETE FROM team.mentions WHERE user_id = CURRENT_USER() AND room = $1 AND message <= $2'
      | '\n  DELETE FROM team.reactions WHERE room = $1 AND message = $2 AND emoji = $3 AND sender = CURRENT_USER()'
      | '\n  INSERT INTO team.marks VALUES ($1, $2)\n  ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen'
      | '\n  INSERT INTO team.presence (room) SELECT room FROM team.members WHERE user_id = CURRENT_USER() AND status = \'open\''
      | '\n  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages\n  WHERE room = $1 AND id <= $2 ORDER BY id DESC LIMIT $3'
      | '\n  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages\n  WHERE room = $1 AND id >= coalesce($2::bigint, -9223372036854775807) ORDER BY id DESC'
      | '\n  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages\n  WHERE room = $1 ORDER BY id DESC LIMIT $2'
      | '\n  SELECT m.sender, p.name, left(m.body, 200) AS body\n  FROM team.messages m LEFT JOIN team.members p ON p.user_id = m.sender AND p.room = m.room WHERE m.id = $1'
      | '\n  SELECT max(id) AS id FROM (SELECT id FROM team.messages WHERE room = $1 AND id >= $2 ORDER BY id LIMIT 25) later'
      | '\n  SELECT min(id) AS id FROM (SELECT id, number, sender FROM team.messages WHERE room = $1 ORDER BY id DESC LIMIT $3) m\n  WHERE number > $2 AND sender <> CURRENT_USER()'
      | '\n  SELECT r.id, coalesce(r.name, p.name, \'Former member\') AS name, r.invitation, me.peer, me.since, me.start, me.status\n  FROM team.members me JOIN team.rooms r ON r.id = me.room\n    LEFT JOIN team.members p ON p.user_id = me.peer AND p.room = me.room\n  WHERE me.user_id = CURRENT_USER() AND me.status <> \'left\''
      | '\n  SELECT room, message, emoji, sender FROM team.reactions\n  WHERE room = $1 AND message <= $2 AND message >= coalesce($3::bigint, -9223372036854775807)\n  ORDER BY message DESC, emoji DESC, sender DESC'
      | '\n  SELECT room, message, emoji, sender FROM team.reactions\n  WHERE room = $1 AND message <= $2 ORDER BY message DESC, emoji DESC, sender DESC LIMIT $3'
      | 'DELETE FROM team.blocks WHERE user_id = CURRENT_USER() AND person = $1'
      | 'DELETE FROM team.mutes WHERE user_id = CURRENT_USER() AND room = $1'
      | 'INSERT INTO team.mutes (room) VALUES ($1) ON CONFLICT DO NOTHING'
      | 'INSERT INTO team.reactions (room, message, emoji) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING'
      | 'SELECT FILE_URL(attachment, 86400) AS link FROM team.messages WHERE id = $1'
      | 'SELECT id, name FROM team.people WHERE id = CURRENT_USER()'
      | 'SELECT id, sender, sent_at, html FROM team.search($1, $2, $3)'
      | 'SELECT room, number, message, sender, preview FROM team.latest'
      | 'SELECT room, seen FROM team.marks'
      | 'SELECT room, sender, typed_at, draft FROM team.typing WHERE room = $1'
      | 'SELECT room, total, numbers FROM team.remaining'
      | 'SELECT room, user_id FROM team.presence WHERE room = $1'
      | 'SELECT team.add_device($1, $2, $3, $4)'
      | 'SELECT team.close_if_deleted($1) AS deleted'
      | 'SELECT team.find_admin($1) AS id'
      | 'SELECT team.find_push_key() AS key'
      | 'SELECT team.find_room($1) AS name'
      | 'SELECT team.trim_sent($1, $2)'
      | 'SELECT user_id, person FROM team.blocks WHERE user_id = CURRENT_USER()'
      | 'SELECT user_id, room FROM team.mutes WHERE user_id = CURRENT_USER()'
      | 'SELECT user_id, room, message FROM team.mentions WHERE user_id = CURRENT_USER()'
      | 'SELECT user_id, room, name, since FROM team.members WHERE room = $1 ORDER BY since'
      | 'SELECT user_id, room, numbers FROM team.sent WHERE user_id = CURRENT_USER()';
    transactions: never;
  }
}

/** The types of each query in the program, by its text. They are `never` if it is invalid. */
export interface Queries {
  '\n      DELETE FROM team.devices WHERE user_id = $1 AND endpoint = $2 AND session_id = $3': {
    params: [string | null, string | null, string | null];
    row: never;
  };
  '\n    SELECT CASE WHEN m.sender = CURRENT_USER() THEN \'assistant\' ELSE \'user\' END AS role,\n      concat(p.name || \': \', m.body) AS content\n    FROM team.messages m LEFT JOIN team.people p ON p.id = m.sender AND p.id <> CURRENT_USER()\n    WHERE m.room = $1 AND m.id <= $2 ORDER BY m.id DESC LIMIT 20': {
    params: [string | number | bigint | null, string | number | bigint | null];
    row: {
      role: string | null;
      content: string | null;
    };
  };
  '\n    SELECT d.p256dh, d.auth, d.session_id, m.room,\n      concat(CASE WHEN m.sender = CURRENT_USER() THEN \'Assistant\' ELSE coalesce(p.name, \'A former member\') END,\n        \' in \' || r.name) AS title,\n      left(coalesce(nullif(m.body, \'\'), m.attachment ->> \'name\'), 200) AS body\n    FROM team.messages m JOIN team.rooms r ON r.id = m.room\n      JOIN team.members me ON me.user_id = $1 AND me.room = m.room AND me.status = \'open\'\n      JOIN team.devices d ON d.user_id = me.user_id AND d.endpoint = $2\n      LEFT JOIN team.people p ON p.id = m.sender\n      LEFT JOIN team.messages question ON question.id = m.reply_to AND m.sender = CURRENT_USER()\n    WHERE m.id = $3\n      AND NOT EXISTS (SELECT FROM team.mutes WHERE user_id = me.user_id AND room = m.room)\n      AND NOT EXISTS (SELECT FROM team.blocks WHERE user_id = me.user_id AND person IN (m.sender, question.sender))': {
    params: [string | null, string | null, string | number | bigint | null];
    row: {
      p256dh: string;
      auth: string;
      session_id: string;
      room: string;
      title: string | null;
      body: string | null;
    };
  };
  '\n  DELETE FROM team.mentions WHERE user_id = CURRENT_USER() AND room = $1 AND message <= $2': {
    params: [string | number | bigint | null, string | number | bigint | null];
    row: never;
  };
  '\n  DELETE FROM team.reactions WHERE room = $1 AND message = $2 AND emoji = $3 AND sender = CURRENT_USER()': {
    params: [string | number | bigint | null, string | number | bigint | null, string | null];
    row: never;
  };
  '\n  INSERT INTO team.marks VALUES ($1, $2)\n  ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen': {
    params: [string | number | bigint | null, string | number | bigint | null];
    row: never;
  };
  '\n  INSERT INTO team.presence (room) SELECT room FROM team.members WHERE user_id = CURRENT_USER() AND status = \'open\'': {
    params: [];
    row: never;
  };
  '\n  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages\n  WHERE room = $1 AND id <= $2 ORDER BY id DESC LIMIT $3': {
    params: [string | number | bigint | null, string | number | bigint | null, string | number | bigint | null];
    row: {
      id: string;
      room: string;
      sender: string;
      sent_at: Date;
      body: string;
      edited: boolean;
      reply_to: string | null;
      attachment: FileRef | null;
      number: string;
    };
    table: 'team.messages';
  };
  '\n  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages\n  WHERE room = $1 AND id >= coalesce($2::bigint, -9223372036854775807) ORDER BY id DESC': {
    params: [string | number | bigint | null, string | number | bigint | null];
    row: {
      id: string;
      room: string;
      sender: string;
      sent_at: Date;
      body: string;
      edited: boolean;
      reply_to: string | null;
      attachment: FileRef | null;
      number: string;
    };
    table: 'team.messages';
  };
  '\n  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages\n  WHERE room = $1 ORDER BY id DESC LIMIT $2': {
    params: [string | number | bigint | null, string | number | bigint | null];
    row: {
      id: string;
      room: string;
      sender: string;
      sent_at: Date;
      body: string;
      edited: boolean;
      reply_to: string | null;
      attachment: FileRef | null;
      number: string;
    };
    table: 'team.messages';
  };
  '\n  SELECT m.sender, p.name, left(m.body, 200) AS body\n  FROM team.messages m LEFT JOIN team.members p ON p.user_id = m.sender AND p.room = m.room WHERE m.id = $1': {
    params: [string | number | bigint | null];
    row: {
      sender: string;
      name: string | null;
      body: string | null;
    };
  };
  '\n  SELECT max(id) AS id FROM (SELECT id FROM team.messages WHERE room = $1 AND id >= $2 ORDER BY id LIMIT 25) later': {
    params: [string | number | bigint | null, string | number | bigint | null];
    row: {
      id: string | null;
    };
    table: 'team.messages';
  };
  '\n  SELECT min(id) AS id FROM (SELECT id, number, sender FROM team.messages WHERE room = $1 ORDER BY id DESC LIMIT $3) m\n  WHERE number > $2 AND sender <> CURRENT_USER()': {
    params: [string | number | bigint | null, string | number | bigint | null, string | number | bigint | null];
    row: {
      id: string | null;
    };
    table: 'team.messages';
  };
  '\n  SELECT r.id, coalesce(r.name, p.name, \'Former member\') AS name, r.invitation, me.peer, me.since, me.start, me.status\n  FROM team.members me JOIN team.rooms r ON r.id = me.room\n    LEFT JOIN team.members p ON p.user_id = me.peer AND p.room = me.room\n  WHERE me.user_id = CURRENT_USER() AND me.status <> \'left\'': {
    params: [];
    row: {
      id: string;
      name: string;
      invitation: string | null;
      peer: string | null;
      since: string;
      start: string;
      status: string;
    };
  };
  '\n  SELECT room, message, emoji, sender FROM team.reactions\n  WHERE room = $1 AND message <= $2 AND message >= coalesce($3::bigint, -9223372036854775807)\n  ORDER BY message DESC, emoji DESC, sender DESC': {
    params: [string | number | bigint | null, string | number | bigint | null, string | number | bigint | null];
    row: {
      room: string;
      message: string;
      emoji: string;
      sender: string;
    };
    table: 'team.reactions';
  };
  '\n  SELECT room, message, emoji, sender FROM team.reactions\n  WHERE room = $1 AND message <= $2 ORDER BY message DESC, emoji DESC, sender DESC LIMIT $3': {
    params: [string | number | bigint | null, string | number | bigint | null, string | number | bigint | null];
    row: {
      room: string;
      message: string;
      emoji: string;
      sender: string;
    };
    table: 'team.reactions';
  };
  'DELETE FROM team.blocks WHERE user_id = CURRENT_USER() AND person = $1': {
    params: [string | null];
    row: never;
  };
  'DELETE FROM team.mutes WHERE user_id = CURRENT_USER() AND room = $1': {
    params: [string | number | bigint | null];
    row: never;
  };
  'INSERT INTO team.messages (room, reply_to, body)\n      SELECT room, id, left($1, 8000) FROM team.messages WHERE id = $2': {
    params: [string | null, string | number | bigint | null];
    row: never;
  };
  'INSERT INTO team.mutes (room) VALUES ($1) ON CONFLICT DO NOTHING': {
    params: [string | number | bigint | null];
    row: never;
  };
  'INSERT INTO team.push_keys VALUES (1, $1, $2) ON CONFLICT DO NOTHING': {
    params: [string | null, string | null];
    row: never;
  };
  'INSERT INTO team.reactions (room, message, emoji) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING': {
    params: [string | number | bigint | null, string | number | bigint | null, string | null];
    row: never;
  };
  'INSERT INTO team.typing (room, draft) VALUES ($1, $2)': {
    params: [string | number | bigint | null, string | null];
    row: never;
  };
  'SELECT \'assistant\' = ANY (team.find_mentions($1, $2)) AS asks': {
    params: [string | number | bigint | null, string | null];
    row: {
      asks: boolean | null;
    };
  };
  'SELECT FILE_URL(attachment, 86400) AS link FROM team.messages WHERE id = $1': {
    params: [string | number | bigint | null];
    row: {
      link: string | null;
    };
    table: 'team.messages';
  };
  'SELECT id, name FROM team.people WHERE id = CURRENT_USER()': {
    params: [];
    row: {
      id: string;
      name: string;
    };
    table: 'team.people';
  };
  'SELECT id, public_key, private_key FROM team.push_keys': {
    params: [];
    row: {
      id: number;
      public_key: string;
      private_key: string;
    };
    table: 'team.push_keys';
  };
  'SELECT id, sender, sent_at, html FROM team.search($1, $2, $3)': {
    params: [string | number | bigint | null, string | null, string | number | bigint | null];
    row: {
      id: string | null;
      sender: string | null;
      sent_at: Date | null;
      html: string | null;
    };
    table: 'team.search';
  };
  'SELECT message FROM team.devices WHERE user_id = $1 AND endpoint = $2': {
    params: [string | null, string | null];
    row: {
      message: string | null;
    };
    table: 'team.devices';
  };
  'SELECT room, number, message, sender, preview FROM team.latest': {
    params: [];
    row: {
      room: string;
      number: string;
      message: string | null;
      sender: string | null;
      preview: string | null;
    };
    table: 'team.latest';
  };
  'SELECT room, seen FROM team.marks': {
    params: [];
    row: {
      room: string;
      seen: string;
    };
    table: 'team.marks';
  };
  'SELECT room, sender, typed_at, draft FROM team.typing WHERE room = $1': {
    params: [string | number | bigint | null];
    row: {
      room: string;
      sender: string;
      typed_at: Date;
      draft: string | null;
    };
    table: 'team.typing';
  };
  'SELECT room, total, numbers FROM team.remaining': {
    params: [];
    row: {
      room: string;
      total: string;
      numbers: Array<number | null>;
    };
    table: 'team.remaining';
  };
  'SELECT room, user_id FROM team.presence WHERE room = $1': {
    params: [string | number | bigint | null];
    row: {
      room: string;
      user_id: string;
    };
    table: 'team.presence';
  };
  'SELECT session_id FROM system.sessions WHERE session_id = $1': {
    params: [string | null];
    row: {
      session_id: string;
    };
    table: 'system.sessions';
  };
  'SELECT team.add_device($1, $2, $3, $4)': {
    params: [string | null, string | null, string | null, string | null];
    row: {
      add_device: string | null;
    };
  };
  'SELECT team.close_if_deleted($1) AS deleted': {
    params: [string | number | bigint | null];
    row: {
      deleted: boolean | null;
    };
  };
  'SELECT team.find_admin($1) AS id': {
    params: [string | number | bigint | null];
    row: {
      id: string | null;
    };
  };
  'SELECT team.find_push_key() AS key': {
    params: [];
    row: {
      key: string | null;
    };
  };
  'SELECT team.find_room($1) AS name': {
    params: [string | null];
    row: {
      name: string | null;
    };
  };
  'SELECT team.trim_sent($1, $2)': {
    params: [string | number | bigint | null, string | number | bigint | null];
    row: {
      trim_sent: string | null;
    };
  };
  'SELECT user_id, person FROM team.blocks WHERE user_id = CURRENT_USER()': {
    params: [];
    row: {
      user_id: string;
      person: string;
    };
    table: 'team.blocks';
  };
  'SELECT user_id, room FROM team.mutes WHERE user_id = CURRENT_USER()': {
    params: [];
    row: {
      user_id: string;
      room: string;
    };
    table: 'team.mutes';
  };
  'SELECT user_id, room, message FROM team.mentions WHERE user_id = CURRENT_USER()': {
    params: [];
    row: {
      user_id: string;
      room: string;
      message: string;
    };
    table: 'team.mentions';
  };
  'SELECT user_id, room, name, since FROM team.members WHERE room = $1 ORDER BY since': {
    params: [string | number | bigint | null];
    row: {
      user_id: string;
      room: string;
      name: string;
      since: string;
    };
    table: 'team.members';
  };
  'SELECT user_id, room, numbers FROM team.sent WHERE user_id = CURRENT_USER()': {
    params: [];
    row: {
      user_id: string;
      room: string;
      numbers: Array<number | null>;
    };
    table: 'team.sent';
  };
}
declare global {
  interface KalamQueries extends Queries {}
}
export type PushText = Queries['\n    SELECT d.p256dh, d.auth, d.session_id, m.room,\n      concat(CASE WHEN m.sender = CURRENT_USER() THEN \'Assistant\' ELSE coalesce(p.name, \'A former member\') END,\n        \' in \' || r.name) AS title,\n      left(coalesce(nullif(m.body, \'\'), m.attachment ->> \'name\'), 200) AS body\n    FROM team.messages m JOIN team.rooms r ON r.id = m.room\n      JOIN team.members me ON me.user_id = $1 AND me.room = m.room AND me.status = \'open\'\n      JOIN team.devices d ON d.user_id = me.user_id AND d.endpoint = $2\n      LEFT JOIN team.people p ON p.id = m.sender\n      LEFT JOIN team.messages question ON question.id = m.reply_to AND m.sender = CURRENT_USER()\n    WHERE m.id = $3\n      AND NOT EXISTS (SELECT FROM team.mutes WHERE user_id = me.user_id AND room = m.room)\n      AND NOT EXISTS (SELECT FROM team.blocks WHERE user_id = me.user_id AND person IN (m.sender, question.sender))']['row'];
