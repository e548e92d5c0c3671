// The SQL of the page. The texts are fixed, and check no permissions, because the policies do that.
import type { TeamLatest, TeamMarks, TeamMembers, TeamMessages, TeamRooms } from './kalam.js';

export const PROFILE = 'SELECT id, name FROM team.people WHERE id = CURRENT_USER()';

export type RoomRow = TeamRooms & Pick<TeamMembers, 'since' | 'start'>;
export const ROOMS = `
  SELECT r.id, r.name, r.invitation, me.since, me.start FROM team.members me JOIN team.rooms r ON r.id = me.room
  WHERE me.user_id = CURRENT_USER()`;
export const INBOX = 'SELECT room, number, message, sender, preview FROM team.latest';
export const MARKS = 'SELECT room, seen FROM team.marks';

/** Combines the results of ROOMS, INBOX and MARKS. The room with the newest message comes first. */
export function combineInbox(
  me: string,
  rooms: readonly RoomRow[],
  latest: readonly TeamLatest[],
  marks: readonly TeamMarks[],
) {
  const rows = rooms.map((room) => {
    const last = latest.find((one) => one.room === room.id);
    const seen = Math.max(+room.start, ...marks.filter((one) => one.room === room.id).map((one) => +one.seen));
    const unmarked = Math.max(0, Number(last?.number ?? 0) - seen);
    return { ...room, last, seen, unmarked, unread: last?.sender === me ? 0 : unmarked };
  });
  const position = (row: (typeof rows)[number]) => BigInt(row.last?.message ?? row.since);
  return rows.sort((a, b) => Number(position(b) - position(a)));
}
export type InboxRow = ReturnType<typeof combineInbox>[number];

/** Every viewer of a room marks each message as read, so a page sends its marks at most once in this time. */
export const MARK_READ_MS = 3000;
/** Marks a room as read up to the message $2. If that is its newest, the deleted messages after it are included. */
export const MARK_READ = `
  INSERT INTO team.marks
  SELECT room, CASE WHEN message > $2
    THEN coalesce((SELECT number FROM team.messages WHERE room = $1 AND id <= $2 ORDER BY id DESC LIMIT 1), 0)
    ELSE number END
  FROM team.latest WHERE room = $1
  ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen`;

/** The additional columns are null while a message is pending. */
export interface MessageRow extends Omit<TeamMessages, 'number'> {
  quote: string | null;
  reactions: [emoji: string, sender: string][] | null;
}
/** Nothing here depends on the user, so the server computes one result for all viewers of a room. */
export const MESSAGES = `
  SELECT m.id, m.room, m.sender, m.sent_at, m.body, m.reply_to, m.attachment,
    left(coalesce(nullif(q.body, ''), q.attachment ->> 'name'), 120) AS quote,
    (SELECT json_agg(json_build_array(emoji, sender)) FROM team.reactions
      WHERE room = m.room AND message = m.id) AS reactions
  FROM team.messages m LEFT JOIN team.messages q ON q.id = m.reply_to AND q.room = m.room
  WHERE m.room = $1 ORDER BY m.id DESC LIMIT 50`;

/** A link belongs to one user, so it is not a column of MESSAGES. It is valid for a day. */
export const LINK = 'SELECT FILE_URL(attachment, 86400) AS link FROM team.messages WHERE id = $1';

export const REACT = 'INSERT INTO team.reactions (room, message, emoji) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING';
export const UNREACT = `
  DELETE FROM team.reactions WHERE room = $1 AND message = $2 AND emoji = $3 AND sender = CURRENT_USER()`;

export const TYPING = 'SELECT room, sender, typed_at, draft FROM team.typing WHERE room = $1';

export type MemberRow = Omit<TeamMembers, 'start'>;
export const MEMBERS = 'SELECT user_id, room, name, since FROM team.members WHERE room = $1 ORDER BY since';

/** This is not a live query, because the deletion of an account changes no row. */
export const ADMIN = 'SELECT team.find_admin($1) AS id';

/** `html` is escaped by the server, and has the matches in <mark> tags. */
export type SearchRow = Pick<MessageRow, 'id' | 'sender' | 'sent_at'> & { html: string };
export const SEARCH = `
  SELECT id, sender, sent_at, HIGHLIGHT(body) AS html FROM team.messages
  WHERE room = $1 AND body @@ $2 ORDER BY id DESC LIMIT 50`;
