// The SQL of the page. The texts are fixed, and check no permissions, because the policies do that.
import type { TeamMessages, TeamRooms } from './kalam';

export const PROFILE = 'SELECT id, name FROM team.people WHERE id = CURRENT_USER()';

/** `unread` stops at 100, so a long absence does not slow the query down. */
export type InboxRow = TeamRooms & { preview: string | null; unread: number };
export const INBOX = `
  SELECT r.id, r.name, r.invitation,
    (SELECT left(coalesce(nullif(body, ''), attachment ->> 'name'), 80) FROM team.messages
      WHERE room = me.room ORDER BY id DESC LIMIT 1) AS preview,
    coalesce((SELECT id FROM team.messages WHERE room = me.room ORDER BY id DESC LIMIT 1), me.since) AS latest,
    (SELECT count(*) FROM (SELECT 1 FROM team.messages
      WHERE room = me.room AND id > coalesce(k.seen, me.since) AND sender <> me.user_id LIMIT 100) u)::int AS unread
  FROM team.members me JOIN team.rooms r ON r.id = me.room LEFT JOIN team.marks k ON k.room = me.room
  WHERE me.user_id = CURRENT_USER() ORDER BY latest DESC`;

export const MARK_READ = `
  INSERT INTO team.marks VALUES ($1, $2)
  ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen`;

/** The additional columns are null while a message is pending. */
export interface MessageRow extends TeamMessages {
  author: string | null;
  quote: string | null;
  link: string | null;
  reactions: [emoji: string, sender: string][] | null;
}
export const MESSAGES = `
  SELECT m.id, m.room, m.sender, m.sent_at, m.body, m.reply_to, m.attachment, FILE_URL(m.attachment, 86400) AS link,
    p.name AS author, left(coalesce(nullif(q.body, ''), q.attachment ->> 'name'), 120) AS quote,
    (SELECT json_agg(json_build_array(emoji, sender)) FROM team.reactions
      WHERE room = m.room AND message = m.id) AS reactions
  FROM team.messages m
  LEFT JOIN team.people p ON p.id = m.sender
  LEFT JOIN team.messages q ON q.id = m.reply_to AND q.room = m.room
  WHERE m.room = $1 ORDER BY m.id DESC LIMIT 50`;

export const REACT = 'INSERT INTO team.reactions (room, message, emoji) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING';
export const UNREACT = `
  DELETE FROM team.reactions WHERE room = $1 AND message = $2 AND emoji = $3 AND sender = CURRENT_USER()`;

export const TYPING = 'SELECT room, sender, typed_at, draft FROM team.typing WHERE room = $1';

export const MEMBERS = `
  SELECT p.id, p.name, m.since FROM team.members m JOIN team.people p ON p.id = m.user_id
  WHERE m.room = $1 ORDER BY m.since`;

/** This is not a live query, because the deletion of an account changes no row. */
export const ADMIN = 'SELECT team.find_admin($1) AS id';

/** `html` is escaped by the server, and has the matches in <mark> tags. */
export type SearchRow = Pick<MessageRow, 'id' | 'sent_at' | 'author'> & { html: string };
export const SEARCH = `
  SELECT m.id, m.sent_at, p.name AS author, HIGHLIGHT(m.body) AS html
  FROM team.messages m LEFT JOIN team.people p ON p.id = m.sender
  WHERE m.room = $1 AND m.body @@ $2 ORDER BY m.id DESC LIMIT 50`;
