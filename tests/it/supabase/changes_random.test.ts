// A visitor and two users write at random and watch the changes. PostgreSQL runs the same writes, and copies each row
// version to a table with the same policies, which therefore shows what each caller must receive.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { type PgClient, Postgres } from '../lib/pg.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { becomes, disconnect, watch } from '../lib/realtime.js';
import { laggingMatcher, Server } from '../lib/server.js';
import { connect, dataOf, publishableKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';

const random = seeded('changes');
const config = { ...supabaseConfig, 'supabase.public_access': true };
const USERS = ['', 'ada', 'ben'];

const POLICIES = [
  'room IN (SELECT id FROM members WHERE login = current_user_id())',
  'has_joined(room)',
  'is_member(room) OR author = current_user_id()',
  'author = current_user_id() OR room = 0',
  'EXISTS (SELECT FROM members m WHERE m.id = room AND m.login = current_user_id())',
  `EXISTS (SELECT FROM rooms r WHERE r.id = room AND
    (r.is_open OR EXISTS (SELECT FROM members m WHERE m.id = r.id AND m.login = current_user_id())))`,
  `NOT EXISTS (SELECT FROM members m WHERE m.id = room AND m.id > 0 AND m.login = current_user_id())`,
  `room = 0 OR (SELECT is_open FROM rooms r WHERE r.id = room) AND now() > '2020-01-01'`,
  `author = current_user_id() OR room = 0
    OR EXISTS (SELECT FROM members m WHERE m.id = 1 AND m.login = current_user_id())`,
];
/** The options of each binding, and its condition in SQL. */
const BINDINGS: [object, string][] = [
  [{}, 'true'],
  [{ filter: 'room=in.(0,1)' }, 'room IN (0, 1)'],
  [{ event: 'UPDATE', filter: 'n=gt.0' }, `op = 'UPDATE' AND n > 0`],
];

const protect = (table: string, policy: string) => `ALTER TABLE ${table} ENABLE ROW LEVEL SECURITY;
  CREATE POLICY users ON ${table} TO authenticated USING (${policy});
  CREATE POLICY visitors ON ${table} TO anon USING (room = 0)`;

// Every caller can read room 0.
const SCHEMA = `
  CREATE TABLE rooms (id int PRIMARY KEY, is_open boolean);
  CREATE TABLE members (id int, login text, PRIMARY KEY (id, login));
  CREATE POLICY p ON rooms USING (true);
  CREATE POLICY p ON members USING (true);
  INSERT INTO rooms VALUES (0, false), (1, false), (2, true);
  INSERT INTO members VALUES (0, 'ada'), (0, 'ben');
  CREATE FUNCTION is_member(r int) RETURNS boolean LANGUAGE sql STABLE SECURITY DEFINER AS
    'SELECT EXISTS (SELECT FROM members WHERE id = r AND login = current_user_id())';
  CREATE FUNCTION has_joined(r int) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER AS $$
    DECLARE m record;
    BEGIN
      FOR m IN SELECT id FROM members WHERE login = current_user_id()
      LOOP IF m.id = r THEN RETURN true; END IF; END LOOP;
      RETURN false;
    END $$`;

let postgres: Postgres;
let pg: PgClient;
before(async () => {
  postgres = await Postgres.start(['jit=off']);
  pg = await postgres.connect();
  await pg.ok(`CREATE ROLE anon; CREATE ROLE authenticated; CREATE SCHEMA auth; GRANT USAGE ON SCHEMA auth TO PUBLIC;
    CREATE FUNCTION pg_catalog.current_user_id() RETURNS text LANGUAGE sql
      AS $$SELECT nullif(current_setting('app.uid'), '')$$;
    CREATE FUNCTION auth.log() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$BEGIN
      -- KalamDB writes a version for such an update only in /rest/v1.
      IF NEW = OLD AND current_setting('role') = 'none' THEN RETURN NULL; END IF;
      INSERT INTO versions SELECT (coalesce(NEW, OLD)).*, TG_OP UNION ALL SELECT OLD.*, 'old' WHERE TG_OP = 'UPDATE';
      RETURN NULL;
    END $$`);
});
after(async () => {
  pg.close();
  await postgres.stop();
});

const runAs = (user: string, sql: string) =>
  pg.query(`SET LOCAL ROLE ${user ? 'authenticated' : 'anon'}; SET LOCAL app.uid = '${user}'; ${sql}`);

/** Returns the events that a binding must receive for the rows of `versions`, which belong to at most one message. */
async function expectedEvents(user: string, condition: string): Promise<unknown[]> {
  const { rows, error } = await runAs(
    user,
    `SELECT to_json(v) FROM versions v WHERE op = 'old' OR ${condition} ORDER BY op = 'old'`,
  );
  assert.ifError(error);
  const [first, old] = rows.map(([json]) => JSON.parse(json!)).map(({ op, ...row }) => ({ op, row }));
  if (first === undefined || first.op === 'old') {
    return [];
  }
  const { op, row } = first;
  return [[op, op === 'DELETE' ? {} : row, op === 'INSERT' ? {} : (old?.row ?? { id: row.id })]];
}

/** Writes at random under one policy, and compares the events of all bindings. */
async function comparePolicy(node: Server, tokens: string[], policy: string, rounds: number): Promise<void> {
  const root = node.root();
  const runBoth = (sql: string) => Promise.all([root.all(sql), pg.ok(sql)]);
  await runBoth(`DROP TABLE IF EXISTS messages;
    CREATE TABLE messages (id int PRIMARY KEY, room int, n int, author text); ${protect('messages', policy)}`);
  await pg.ok(`DROP TABLE IF EXISTS versions; CREATE TABLE versions (LIKE messages, op text); ${protect('versions', policy)};
    CREATE TRIGGER log AFTER INSERT OR UPDATE OR DELETE ON messages FOR EACH ROW EXECUTE FUNCTION auth.log();
    GRANT ALL ON ALL TABLES IN SCHEMA public TO anon, authenticated`);
  const clients = tokens.map((token) => connect(node, publishableKey, token));
  const watchers = await Promise.all(
    USERS.flatMap((user, i) =>
      BINDINGS.map(async ([options, condition]) => ({
        user,
        condition,
        expected: [] as unknown[],
        ...(await watch(clients[i], 'messages', options)),
      })),
    ),
  );

  async function record(): Promise<void> {
    await root.ok('SELECT count(*) FROM messages'); // prevents a replica from applying two transactions together
    for (const { user, condition, expected } of watchers) {
      expected.push(...(await expectedEvents(user, condition)));
    }
    await pg.ok('DELETE FROM versions');
  }

  /** Deletes a message in one transaction with `access`, whose effect the policies must not see. */
  async function deleteWith(access: string, id: number): Promise<void> {
    await pg.ok(`INSERT INTO versions SELECT *, 'DELETE' FROM messages WHERE id = ${id}`);
    await record();
    await runBoth(`BEGIN; ${access}; DELETE FROM messages WHERE id = ${id}; COMMIT`);
    await pg.ok('DELETE FROM versions');
  }

  for (let i = 0; i < rounds; i++) {
    const [id, room, n, caller] = [random.int(4), random.int(3), random.int(3), random.int(3)];
    const author = random.pick(['ada', 'ben']);
    const table = clients[caller].from('messages');
    const [sql, request] = random.pick([
      [
        `INSERT INTO messages VALUES (${id}, ${room}, ${n}, '${author}') ON CONFLICT (id) DO UPDATE SET room = ${room}, n = ${n}, author = '${author}'`,
        () => table.upsert({ id, room, n, author }),
      ],
      [`UPDATE messages SET n = ${n} WHERE id = ${id}`, () => table.update({ n }).eq('id', id)],
      [
        `UPDATE messages SET id = ${10 + i}, room = ${room} WHERE id = ${id}`,
        () => table.update({ id: 10 + i, room }).eq('id', id),
      ],
      [`DELETE FROM messages WHERE id = ${id} AND n > 0`, () => table.delete().eq('id', id).gt('n', 0)],
    ] as [string, () => PromiseLike<{ error: { code: string } | null }>][]);
    if (random.chance(0.4)) {
      assert.equal((await request()).error?.code, (await runAs(USERS[caller], sql)).error?.code, sql);
    } else {
      const access = random.pick([
        `INSERT INTO members VALUES (${room}, '${author}') ON CONFLICT DO NOTHING`,
        `DELETE FROM members WHERE id = ${room || 1} AND login = '${author}'`,
        `UPDATE rooms SET is_open = NOT is_open WHERE id = ${room}`,
      ]);
      await (sql.startsWith('DELETE')
        ? deleteWith(access, id)
        : runBoth(random.pick([`BEGIN; ${access}; ${sql}; COMMIT`, `${access}; ${sql}`, sql])));
    }
    await record();
  }

  for (const last of ['INSERT INTO messages VALUES (9, 0, 0)', 'UPDATE messages SET id = 8, n = 1 WHERE id = 9']) {
    await runBoth(last);
    await record();
  }
  try {
    for (const { user, condition, events, states, expected } of watchers) {
      const context = { policy, user, condition };
      await becomes(() => ({ context, states, events }), { context, states: [], events: expected });
    }
  } finally {
    await disconnect(clients);
  }
}

/** Checks that updates of keys differ from adjacent deletes and inserts, and that they reveal no hidden key. */
async function watchKeys(node: Server, token: string): Promise<void> {
  await node.root().all(`CREATE TABLE keyed (id int PRIMARY KEY, body text); CREATE POLICY p ON keyed USING (id > 0);
    CREATE TABLE child (id int PRIMARY KEY REFERENCES keyed ON UPDATE CASCADE); CREATE POLICY p ON child USING (true);
    INSERT INTO keyed VALUES (-1, ''), (1, repeat('x', 20000)), (2, ''); INSERT INTO child VALUES (1)`);
  const client = connect(node, publishableKey, token);
  try {
    await dataOf(client.from('child').select()); // waits until this node has applied the inserts
    const [keyed, child] = await Promise.all(
      ['keyed', 'child'].map((table) => watch(client, table, { select: ['id'] })),
    );
    await node.root().all(`BEGIN; UPDATE keyed SET id = 3 WHERE id = 1; UPDATE keyed SET id = 4 WHERE id = 3;
      DELETE FROM keyed WHERE id = 2; INSERT INTO keyed VALUES (5); UPDATE keyed SET id = -5 WHERE id = 5;
      INSERT INTO keyed VALUES (-1) ON CONFLICT (id) DO UPDATE SET id = 6; COMMIT`);
    const update = (from: number, to: number) => ['UPDATE', { id: to }, { id: from }];
    const moves = [update(1, 3), update(3, 4)];
    await becomes(() => keyed.events, [...moves, ['DELETE', {}, { id: 2 }], ['INSERT', { id: 5 }, {}], update(6, 6)]);
    await becomes(() => child.events, moves);
  } finally {
    await disconnect([client]);
  }
}

/** Checks that a member learns of a deletion that cascades to the memberships, and of no other room's. */
async function watchCascade(node: Server, token: string): Promise<void> {
  await node.root().all(`CREATE TABLE chats (id int PRIMARY KEY);
    CREATE TABLE seats (chat int PRIMARY KEY REFERENCES chats ON DELETE CASCADE, login text);
    CREATE POLICY p ON seats USING (login = current_user_id());
    CREATE POLICY p ON chats USING (id IN (SELECT chat FROM seats));
    INSERT INTO chats VALUES (1), (2); INSERT INTO seats VALUES (1, 'ben'), (2, 'ada')`);
  const client = connect(node, publishableKey, token);
  try {
    await dataOf(client.from('seats').select()); // waits until this node has applied the inserts
    const { events } = await watch(client, 'chats');
    await node.root().ok('DELETE FROM chats WHERE true');
    await becomes(() => events, [['DELETE', {}, { id: 2 }]]);
  } finally {
    await disconnect([client]);
  }
}

async function compare(node: Server, policies: string[], rounds: number): Promise<void> {
  await pg.ok(`DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC; ${SCHEMA}`);
  await node.root().all(SCHEMA);
  const tokens = [publishableKey, (await node.createUser('ada')).token, (await node.createUser('ben')).token];
  for (const policy of policies) {
    await comparePolicy(node, tokens, policy, rounds);
  }
  await watchKeys(node, tokens[1]);
  await watchCascade(node, tokens[1]);
}

/** Checks that each user receives only the changes of their own partition. `between` may interrupt the channels. */
async function watchPartitions(node: Server, between?: (states: string[]) => Promise<void>): Promise<void> {
  await node.root().all('DROP TABLE IF EXISTS notes; CREATE USER TABLE notes (id INT PRIMARY KEY)');
  const clients = await Promise.all(
    ['ada', 'ben'].map(async (user) => connect(node, publishableKey, (await node.login(user)).token)),
  );
  try {
    const watchers = await Promise.all(clients.map((client) => watch(client, 'notes')));
    await between?.(watchers[0].states);
    for (let id = 0; id < 4; id++) {
      await dataOf(clients[id % 2].from('notes').insert({ id }));
    }
    await becomes(() => watchers.map(({ ids }) => ids().join()), ['0,2', '1,3']);

    await dataOf(clients[0].from('notes').update({ id: 4 }).eq('id', 0));
    await dataOf(clients[0].from('notes').update({ id: 4 }).eq('id', 4));
    await dataOf(clients[0].from('notes').upsert({ id: 4 }));
    const updates = [0, 4, 4].map((id) => ['UPDATE', { id: 4 }, { id }]);
    await becomes(() => watchers[0].events.slice(2), updates);
  } finally {
    await disconnect(clients);
  }
}

test("each caller receives the changes that PostgreSQL's policies allow", async () => {
  const server = await Server.start({ config });
  await compare(server, POLICIES, scaled(20));
  await watchPartitions(server);
  await server.stop();
});

test('the matching stage may lag behind the writer', { list: 'test-long' }, async () => {
  const server = await Server.start({ config, env: laggingMatcher });
  await compare(server, POLICIES, 80);
  await server.stop();
});

test('a follower sends them', { list: 'test-long' }, async () => {
  const nodes = await startCluster({ config });
  const leader = await findLeader(nodes);
  const follower = nodes.find((node) => node !== leader)!;
  await compare(follower, POLICIES.slice(0, 2), 60);
  await watchPartitions(follower);
  await Promise.all(nodes.map((node) => node.stop()));
});

test('each of two groups sends them, also after a shard has moved', { list: 'test-long' }, async () => {
  const cluster = await startGroups([1, 1], config);
  const [[first], [second]] = cluster.groups;
  await compare(second, POLICIES.slice(0, 2), 60);
  const shard = await shardOf(first.root(), 'ada');
  await watchPartitions(first, async (states) => {
    await eventually(() => first.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`));
    await becomes(() => states.at(-1), 'SUBSCRIBED');
  });
  await watchPartitions(second);
  await stopGroups(cluster);
});
