// The SQL of the page. The texts are fixed, and check no permissions, because the policies do that.
// `kalam dev` generates their parameter and row types in kalam.ts.
import type { Client, KalamError, PageSchema, RowOf } from '@kalamdb/client';

export const PROFILE = 'SELECT id, name FROM team.people WHERE id = CURRENT_USER()';

export type RoomRow = RowOf<typeof ROOMS>;
/** A direct conversation has no invitation, and is named after the other member. */
export const ROOMS = `
  SELECT r.id, coalesce(r.name, p.name, 'Former member') AS name, r.invitation, me.peer, me.since, me.start, me.status
  FROM team.members me JOIN team.rooms r ON r.id = me.room
    LEFT JOIN team.members p ON p.user_id = me.peer AND p.room = me.room
  WHERE me.user_id = CURRENT_USER() AND me.status <> 'left'`;
export const INBOX = 'SELECT room, number, message, sender, preview FROM team.latest';
export const MARKS = 'SELECT room, seen FROM team.marks';
export const SENT = 'SELECT user_id, room, numbers FROM team.sent WHERE user_id = CURRENT_USER()';
export const REMAINING = 'SELECT room, total, numbers FROM team.remaining';

/** Combines the results of the queries above. The room with the newest message comes first. */
export function combineInbox(
  rooms: readonly RoomRow[],
  latest: readonly RowOf<typeof INBOX>[],
  marks: readonly RowOf<typeof MARKS>[],
  sent: readonly RowOf<typeof SENT>[],
  remaining: readonly RowOf<typeof REMAINING>[],
) {
  const rows = rooms.map((room) => {
    const isHere = (one: { room: string }) => one.room === room.id;
    const [last, own, kept] = [latest.find(isHere), sent.find(isHere)?.numbers, remaining.find(isHere)];
    const seen = Math.max(+room.start, ...marks.filter(isHere).map((one) => +one.seen));
    const total = Number(last?.number ?? 0);
    // All messages since the last deletion exist. The newest 200 suffice for a count up to 100.
    const length = Math.min(200, total - Number(kept?.total ?? 0));
    const numbers = [...Array.from({ length }, (_, i) => total - i), ...(kept?.numbers ?? [])].slice(0, 200);
    const unread = numbers.filter((n) => n! > seen && n! <= total && !own?.includes(n)).length;
    return { ...room, name: room.name!, last, seen, unmarked: Math.max(0, total - seen), unread };
  });
  const position = (row: (typeof rows)[number]) => BigInt(row.last?.message ?? row.since);
  return rows.sort((a, b) => Number(position(b) - position(a)));
}
export type InboxRow = ReturnType<typeof combineInbox>[number];

/** Every viewer of a room reads each message, so a page waits this long, and then sends only its latest mark. */
export const MARK_READ_MS = 15_000;
/** Marks a room as read up to the message with the number $2. */
export const MARK_READ = `
  INSERT INTO team.marks VALUES ($1, $2)
  ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen`;

/** TRIM_SENT costs a write, so a page waits until it can remove this many numbers. */
export const TRIM_SENT_AT = 16;
/** Removes the numbers up to the mark $2 from team.sent. */
export const TRIM_SENT = 'SELECT team.trim_sent($1, $2)';

/** The limit of MESSAGES and CONTEXT. It is a parameter, so that `loadMore` can raise it. */
export const PAGE = 50;

export type MessageRow = RowOf<typeof MESSAGES>;
export const MESSAGES = `
  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages
  WHERE room = $1 ORDER BY id DESC LIMIT $2`;
/** In an active room, the SDK follows this plain filter instead, whose changes the server sends without a query. */
export const FOLLOW_MESSAGES = `
  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages
  WHERE room = $1 AND id >= coalesce($2::bigint, -9223372036854775807) ORDER BY id DESC`;

/** Works like MESSAGES, but ends with the message $2. CONTEXT_END chooses one that is half a page after a result. */
export const CONTEXT = `
  SELECT id, room, sender, sent_at, body, edited, reply_to, attachment, number FROM team.messages
  WHERE room = $1 AND id <= $2 ORDER BY id DESC LIMIT $3`;
export const CONTEXT_END = `
  SELECT max(id) AS id FROM (SELECT id FROM team.messages WHERE room = $1 AND id >= $2 ORDER BY id LIMIT 25) later`;

/** Returns the message `target`, and the one at which CONTEXT must end to show it. */
export async function findContext(client: Pick<Client<PageSchema>, 'sql'>, room: string, target: string) {
  const [{ id }] = await client.sql(CONTEXT_END, [room, target]);
  return { target, end: id ?? target };
}

export const FIRST_UNREAD = `
  SELECT min(id) AS id FROM (SELECT id, number, sender FROM team.messages WHERE room = $1 ORDER BY id DESC LIMIT $3) m
  WHERE number > $2 AND sender <> CURRENT_USER()`;

/** Returns the id of a room's first unread message, or null. The margin is for messages that arrive meanwhile. */
export async function findFirstUnread(client: Pick<Client<PageSchema>, 'sql'>, { id, seen, unmarked }: InboxRow) {
  return (await client.sql(FIRST_UNREAD, [id, seen, unmarked + PAGE]))[0].id;
}

/** Loads older messages. If the list has reached the size limit of a live query, returns a context to replace it. */
export async function loadOlder(
  client: Pick<Client<PageSchema>, 'sql'>,
  list: { rows: readonly MessageRow[]; loadMore(): Promise<void> },
) {
  const { room, id } = list.rows.at(-1)!;
  return list.loadMore().catch((error: KalamError) => {
    if (error.code !== 'SUBSCRIPTION_FAILED') {
      throw error;
    }
    return findContext(client, room, id);
  });
}

export const MENTIONS = 'SELECT user_id, room, message FROM team.mentions WHERE user_id = CURRENT_USER()';
export const MENTION_TEXT = `
  SELECT m.sender, p.name, left(m.body, 200) AS body
  FROM team.messages m LEFT JOIN team.members p ON p.user_id = m.sender AND p.room = m.room WHERE m.id = $1`;
export const DISMISS_MENTIONS = `
  DELETE FROM team.mentions WHERE user_id = CURRENT_USER() AND room = $1 AND message <= $2`;

export const PUSH_KEY = 'SELECT team.find_push_key() AS key';
export const ADD_DEVICE = 'SELECT team.add_device($1, $2, $3, $4)';
export const MUTES = 'SELECT user_id, room FROM team.mutes WHERE user_id = CURRENT_USER()';
export const MUTE = 'INSERT INTO team.mutes (room) VALUES ($1) ON CONFLICT DO NOTHING';
export const UNMUTE = 'DELETE FROM team.mutes WHERE user_id = CURRENT_USER() AND room = $1';

/** The rows of team.presence outlast one lost heartbeat. */
export const HEARTBEAT_MS = 30_000;
export const HEARTBEAT = `
  INSERT INTO team.presence (room) SELECT room FROM team.members WHERE user_id = CURRENT_USER() AND status = 'open'`;
export const PRESENCE = 'SELECT room, user_id FROM team.presence WHERE room = $1';

/** A link belongs to one user, so it is not a column of MESSAGES. It is valid for a day. */
export const LINK = 'SELECT FILE_URL(attachment, 86400) AS link FROM team.messages WHERE id = $1';

/** The limit of REACTIONS, and its parameter $2 for the newest messages. */
export const REACTIONS_PAGE = 200;
export const MAX_ID = 2n ** 63n - 1n;
export type ReactionRow = RowOf<typeof REACTIONS>;
export const REACTIONS = `
  SELECT room, message, emoji, sender FROM team.reactions
  WHERE room = $1 AND message <= $2 ORDER BY message DESC, emoji DESC, sender DESC LIMIT $3`;
export const FOLLOW_REACTIONS = `
  SELECT room, message, emoji, sender FROM team.reactions
  WHERE room = $1 AND message <= $2 AND message >= coalesce($3::bigint, -9223372036854775807)
  ORDER BY message DESC, emoji DESC, sender DESC`;
export const REACT = 'INSERT INTO team.reactions (room, message, emoji) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING';
export const UNREACT = `
  DELETE FROM team.reactions WHERE room = $1 AND message = $2 AND emoji = $3 AND sender = CURRENT_USER()`;

/** An indicator reaches every viewer twice, as it begins and expires, so the pages of a larger room send none. */
export const MAX_TYPING_MEMBERS = 100;
export const TYPING = 'SELECT room, sender, typed_at, draft FROM team.typing WHERE room = $1';

export type MemberRow = RowOf<typeof MEMBERS>;
export const MEMBERS = 'SELECT user_id, room, name, since FROM team.members WHERE room = $1 ORDER BY since';

export const BLOCKS = 'SELECT user_id, person FROM team.blocks WHERE user_id = CURRENT_USER()';
export const UNBLOCK = 'DELETE FROM team.blocks WHERE user_id = CURRENT_USER() AND person = $1';

export const FIND_ROOM = 'SELECT team.find_room($1) AS name';

/** These are not live queries, because the deletion of an account changes no row. */
export const FIND_ADMIN = 'SELECT team.find_admin($1) AS id';
export const CLOSE_IF_DELETED = 'SELECT team.close_if_deleted($1) AS deleted';

/** The most rows that team.search returns. */
export const SEARCH_PAGE = 50;
/** `html` is escaped by the server, and has the matches in <mark> tags. */
export const SEARCH = 'SELECT id, sender, sent_at, html FROM team.search($1, $2, $3)';
