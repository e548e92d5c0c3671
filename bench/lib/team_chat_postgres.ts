// The baseline of features/team_chat.ts: a conventional chat on PostgreSQL, with row-level security and prepared
// statements. It computes the inbox, joins the names, and does not throttle read marks. Its schema therefore differs
// from the template's, so the ratios only track progress, and must not be published as a comparison.
//
// After a write, each affected page reads only its changed row. Notifying the pages is assumed to cost nothing.
import assert from 'node:assert/strict';
import { Postgres } from '../../tests/it/lib/pg.js';
import { BODY, bodyOf, type Costs, HISTORY, range, UNREAD, type Workload } from './team_chat_workload.js';

const ME = "(SELECT current_setting('chat.me'))";
const MINE = 'IN (SELECT my_rooms())';
const SCHEMA = `
  CREATE TABLE people (id TEXT PRIMARY KEY, name TEXT NOT NULL);
  CREATE TABLE rooms (id BIGINT PRIMARY KEY, name TEXT NOT NULL, invitation TEXT NOT NULL UNIQUE);
  CREATE TABLE members (
    user_id TEXT REFERENCES people, room BIGINT REFERENCES rooms, since BIGINT NOT NULL, PRIMARY KEY (user_id, room));
  CREATE INDEX ON members (room, since);
  CREATE TABLE messages (
    id BIGSERIAL PRIMARY KEY, room BIGINT NOT NULL REFERENCES rooms, sender TEXT NOT NULL,
    sent_at TIMESTAMP NOT NULL DEFAULT now(), body TEXT NOT NULL CHECK (length(body) <= 8000), reply_to BIGINT,
    attachment JSONB, UNIQUE (room, id));
  CREATE TABLE reactions (
    room BIGINT, message BIGINT, emoji TEXT, sender TEXT, PRIMARY KEY (room, message, emoji, sender));
  CREATE TABLE marks (user_id TEXT, room BIGINT, seen BIGINT NOT NULL, PRIMARY KEY (user_id, room));
  CREATE UNLOGGED TABLE typing (
    room BIGINT, sender TEXT, typed_at TIMESTAMP NOT NULL DEFAULT now(), PRIMARY KEY (room, sender));

  CREATE FUNCTION my_rooms() RETURNS SETOF BIGINT LANGUAGE plpgsql STABLE SECURITY DEFINER ROWS 5 AS $$
    BEGIN RETURN QUERY SELECT room FROM members WHERE user_id = ${ME}; END $$;
  CREATE FUNCTION join_room(code TEXT) RETURNS VOID LANGUAGE sql SECURITY DEFINER AS $$
    INSERT INTO members SELECT ${ME}, id, nextval('messages_id_seq') FROM rooms WHERE invitation = code $$;
  CREATE POLICY own ON people USING (id = ${ME} OR EXISTS (SELECT FROM members WHERE user_id = people.id));
  CREATE POLICY own ON rooms USING (id ${MINE});
  CREATE POLICY own ON marks USING (user_id = ${ME});
  ${['members', 'messages', 'reactions', 'typing'].map((name) => `CREATE POLICY own ON ${name} USING (room ${MINE});`).join('')}
  ${['people', 'rooms', 'marks', 'members', 'messages', 'reactions', 'typing'].map((name) => `ALTER TABLE ${name} ENABLE ROW LEVEL SECURITY;`).join('')}
  CREATE ROLE page;
  GRANT ALL ON ALL TABLES IN SCHEMA public TO page;
  GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO page`;

const INBOX = `
  SELECT r.id, r.name, r.invitation,
    (SELECT left(coalesce(nullif(body, ''), attachment ->> 'name'), 80) FROM messages
      WHERE room = me.room ORDER BY id DESC LIMIT 1),
    coalesce((SELECT id FROM messages WHERE room = me.room ORDER BY id DESC LIMIT 1), me.since) AS latest,
    (SELECT count(*) FROM (SELECT 1 FROM messages
      WHERE room = me.room AND id > coalesce(k.seen, me.since) AND sender <> me.user_id LIMIT 100) u)
  FROM members me JOIN rooms r ON r.id = me.room LEFT JOIN marks k ON k.room = me.room WHERE me.user_id = ${ME}`;
const MESSAGES = `
  SELECT m.*, p.name, left(coalesce(nullif(q.body, ''), q.attachment ->> 'name'), 120),
    (SELECT json_agg(json_build_array(emoji, sender)) FROM reactions WHERE room = m.room AND message = m.id)
  FROM messages m LEFT JOIN people p ON p.id = m.sender LEFT JOIN messages q ON q.id = m.reply_to AND q.room = m.room
  WHERE m.room = $1`;
const MEMBERS = 'SELECT p.id, p.name, m.since FROM members m JOIN people p ON p.id = m.user_id WHERE m.room = $1';
const STATEMENTS = {
  profile: `SELECT id, name FROM people WHERE id = ${ME}`,
  inbox: `${INBOX} ORDER BY latest DESC`,
  inbox_row: `${INBOX} AND me.room = $1`,
  messages: `${MESSAGES} ORDER BY m.id DESC LIMIT 50`,
  message_row: `${MESSAGES} AND m.id = $2`,
  members: `${MEMBERS} ORDER BY m.since`,
  member_row: `${MEMBERS} AND m.user_id = $2`,
  typing: "SELECT * FROM typing WHERE room = $1 AND typed_at > now() - interval '3 seconds'",
  start_typing: `INSERT INTO typing VALUES ($1, ${ME}) ON CONFLICT (room, sender) DO UPDATE SET typed_at = now()`,
  send_message: `INSERT INTO messages (room, sender, body) VALUES ($1, ${ME}, $2) RETURNING *`,
  mark_read: `INSERT INTO marks VALUES (${ME}, $1, $2)
    ON CONFLICT (user_id, room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen`,
  join_room: 'SELECT join_room($1)',
};

/** Measures the operations. PostgreSQL has no archive and is not restarted, so its caches are always warm. */
export async function measurePostgres(workload: Workload): Promise<Costs> {
  const { users, rooms, large, parts } = workload;
  const pg = await Postgres.start(['fsync=on', 'statement_timeout=0', 'shared_buffers=512MB', 'random_page_cost=1.1']);
  const db = await pg.connect();
  await db.ok(`${SCHEMA};
    INSERT INTO people SELECT 'u' || u, 'u' || u FROM generate_series(0, ${users - 1}) u;
    INSERT INTO rooms SELECT r, 'Room', r FROM generate_series(0, ${rooms}) r;
    INSERT INTO messages (room, sender, body)
      SELECT r, 'u' || r, ${BODY} FROM generate_series(1, ${HISTORY}) i, generate_series(0, ${rooms}) r ORDER BY i;
    CREATE VIEW joined AS SELECT 'u' || u AS user_id, (u + i - 1) % ${rooms} AS room, unread
      FROM generate_series(0, ${users - 1}) u, unnest(ARRAY[${UNREAD}]) WITH ORDINALITY t(unread, i);
    INSERT INTO members SELECT user_id, room, 0 FROM joined;
    INSERT INTO marks SELECT user_id, room, id FROM joined j,
      LATERAL (SELECT id FROM messages WHERE room = j.room ORDER BY id DESC OFFSET j.unread LIMIT 1) m`);
  await db.ok('VACUUM ANALYZE');
  await db.ok('SET ROLE page');
  for (const [name, sql] of Object.entries(STATEMENTS)) await db.ok(`PREPARE ${name} AS ${sql}`);

  async function run(user: number, name: keyof typeof STATEMENTS, ...params: unknown[]) {
    const list = params.length > 0 ? `(${params.map((value) => `'${value}'`)})` : '';
    const { rows } = await db.ok(`SET chat.me = 'u${user}'; EXECUTE ${name}${list}`);
    assert.ok(!name.endsWith('_row') || rows.length === 1, `${name} returned ${rows.length} rows`);
    return rows;
  }
  async function measure(count: number, work: (i: number) => Promise<unknown>) {
    const before = pg.cpuMs();
    for (const i of range(count)) await work(i);
    return (pg.cpuMs() - before) / count;
  }
  async function openRoom(user: number, room: number) {
    for (const name of ['messages', 'members', 'typing'] as const) await run(user, name, room);
  }
  async function send(sender: number, room: number, people: Record<'members' | 'viewers' | 'readers', number[]>) {
    await run(sender, 'start_typing', room);
    for (const user of people.viewers) await run(user, 'typing', room);
    const [[id]] = await run(sender, 'send_message', room, bodyOf(sender));
    for (const user of people.viewers) await run(user, 'message_row', room, id);
    for (const user of people.members) await run(user, 'inbox_row', room);
    for (const user of people.readers) {
      await run(user, 'mark_read', room, id);
      await run(user, 'inbox_row', room);
    }
  }

  const costs: Costs = {};
  costs.reopen = costs.reopenAged = await measure(users, async (user) => {
    await run(user, 'profile');
    await run(user, 'inbox');
    await openRoom(user, user % rooms);
  });
  costs.message = costs.aged = await measure(users, (n) => {
    const { sender, room, reader } = workload.message(n);
    const people = { members: workload.membersOf(room), viewers: workload.viewersOf(room), readers: [reader] };
    return send(sender, room, people);
  });
  if (parts.includes('large')) {
    const [members, viewers] = [range(large.members), range(large.viewers)];
    for (const user of members) await run(user, 'join_room', rooms);
    await db.ok('RESET ROLE; ANALYZE members; SET ROLE page');
    costs.largeOpen = await measure(large.viewers, (user) => openRoom(user, rooms));
    costs.largeMessage = await measure(large.messages, (n) => send(n, rooms, { members, viewers, readers: viewers }));
    costs.largeJoin = await measure(large.joins, async (n) => {
      await run(large.members + n, 'join_room', rooms);
      await run(large.members + n, 'inbox_row', rooms);
      for (const user of viewers) await run(user, 'member_row', rooms, `u${large.members + n}`);
    });
  }
  await pg.stop();
  return costs;
}
