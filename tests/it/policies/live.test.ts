// Tests live queries on tables with policies. While memberships change, the rows that a client builds from its messages
// must equal a SELECT by the same user, and no message may contain a row that the user cannot see.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Copy, canonical, type KeyMode } from '../lib/copy.js';
import { Client } from '../lib/http.js';
import { eventually, scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket, type Change, type SubscribeOptions } from '../lib/ws.js';

const names = ['alice', 'bob', 'carol'];
const config = { 'storage.durability': 'async', 'limits.memory_bytes': 1 << 30, 'limits.user_memory_bytes': 192 << 20 };
let server: Server;
let users: Client[];
let serial = 0; // makes values and subscription ids unique
before(async () => {
  server = await Server.start({ config });
  users = await Promise.all(names.map((name) => server.createUser(name)));
});
after(() => server.stop());

const mine = 'room IN (SELECT room FROM members WHERE user_id = CURRENT_USER())';
async function createTables(root: Client, policy = mine, indexed = true): Promise<void> {
  await root.all('DROP NAMESPACE IF EXISTS t CASCADE');
  await root.all(`CREATE NAMESPACE t;
    CREATE TABLE t.members (user_id TEXT, room INT, level INT DEFAULT 1, seen INT, PRIMARY KEY (user_id, room));
    CREATE TABLE t.rooms (id INT PRIMARY KEY, open BOOLEAN, team INT);
    CREATE TABLE t.messages (id INT PRIMARY KEY, room INT, sender TEXT, body TEXT);
    ${indexed ? 'CREATE INDEX by_room ON t.messages (room, id);' : ''}
    CREATE POLICY p ON t.messages FOR SELECT USING (${policy})`);
}

async function watch(user: Client, sql: string, options: SubscribeOptions | null = {}): Promise<Copy> {
  const copy = Object.assign(new Copy(user, 'w', sql, 'pk', options), { hasPolicy: true, keepHistory: true });
  await copy.connect();
  return copy;
}
/** Returns the events since the previous call, each as its change type and row id, for example "insert 1". */
async function newEvents(copy: Copy): Promise<string[]> {
  await copy.socket!.sync();
  return copy.history.splice(0).flatMap((m) => {
    const { change_type, rows, old_values } = m as Change;
    if (m.type === 'change') {
      return [`${change_type} ${(rows ?? old_values)![0].id}`];
    }
    return m.resync ? ['resync'] : [];
  });
}

test('gaining or losing a membership is delivered as ordinary inserts and deletes', async () => {
  const root = server.root();
  await createTables(root);
  await root.all(`INSERT INTO t.members (user_id, room) VALUES ('alice', 1);
    INSERT INTO t.messages (id, room) VALUES (1, 1), (2, 2), (3, 2), (4, 3)`);
  const all = await watch(users[0], 'SELECT * FROM t.messages');
  const one = await watch(users[0], 'SELECT * FROM t.messages WHERE room = 2');
  const last = await watch(users[0], 'SELECT * FROM t.messages', { last_rows: 1 });
  const later = await watch(users[0], 'SELECT * FROM t.messages', null);
  const copies = [all, one, last, later];
  const events = () => Promise.all(copies.map(newEvents));
  assert.deepEqual(
    copies.map((copy) => copy.rows.size),
    [1, 0, 1, 0],
  );

  await root.ok(`INSERT INTO t.members (user_id, room) VALUES ('alice', 2), ('bob', 3)`);
  assert.deepEqual(await events(), [['insert 2', 'insert 3'], ['insert 2', 'insert 3'], ['insert 3'], []]);
  await root.ok(`INSERT INTO t.messages (id, room) VALUES (5, 2), (6, 3)`);
  assert.deepEqual(
    await events(),
    copies.map(() => ['insert 5']),
  );

  // Changes to columns that no policy reads, or to other users' memberships, cause no events and no catch-up.
  const catchUps = () => root.value(`SELECT sum(run_us) FROM system.live`);
  const ran = await catchUps();
  await root.all(`UPDATE t.members SET seen = 5 WHERE TRUE; DELETE FROM t.members WHERE user_id = 'bob'`);
  assert.deepEqual(await events(), [[], [], [], []]);
  assert.equal(await catchUps(), ran);

  // Rows written in the commit that removes Alice's membership are hidden from her, even if they were written before
  // the removal.
  await root.all(`BEGIN; INSERT INTO t.messages VALUES (7, 2, 'bob', 'canary');
    UPDATE t.messages SET body = 'canary' WHERE id = 2; DELETE FROM t.members WHERE room = 2; COMMIT`);
  assert.deepEqual(
    await events(),
    copies.map(() => ['delete 2', 'delete 3', 'delete 5']),
  );
  for (const copy of copies) {
    assert.doesNotMatch(JSON.stringify(copy.socket!.messages), /canary/);
  }
  assert.deepEqual(all.anomalies, []);

  await root.ok('ALTER POLICY p ON t.messages USING (room = 3)');
  assert.deepEqual(await newEvents(all), ['resync']);
  assert.deepEqual(
    [...all.rows.values()].map((row) => row.id),
    [4, 6],
  );
  await root.ok('ALTER TABLE t.messages DISABLE ROW LEVEL SECURITY');
  assert.equal((await all.socket!.find((m) => m.type === 'error')).code, 'UNAUTHORIZED');
  copies.forEach((copy) => copy.disconnect());
});

test('a membership change sends no delete for a row that the filter has always excluded', async () => {
  const root = server.root();
  await createTables(root);
  await root.all(`INSERT INTO t.members (user_id, room) VALUES ('alice', 1), ('alice', 2);
    INSERT INTO t.messages (id, room, sender) VALUES (1, 1, 'a'), (2, 1, 'a'), (3, 1, 'a'),
      (4, 2, 'b'), (5, 2, 'b'), (6, 2, 'b')`);
  const copies = await Promise.all(
    ['room = 1', "sender = 'a'"].map((filter) => watch(users[0], `SELECT * FROM t.messages WHERE ${filter}`)),
  );
  const commit = async (sql: string) => {
    await root.all(`BEGIN; ${sql}; COMMIT`);
    return await Promise.all(copies.map(newEvents));
  };
  const join = (room: number) => `INSERT INTO t.members (user_id, room) VALUES ('alice', ${room})`;
  const edit = "UPDATE t.messages SET body = concat(body, 'x') WHERE id IN (1, 4)";

  assert.deepEqual(
    await commit(`${join(3)}; ${edit}; DELETE FROM t.messages WHERE id IN (2, 5)`),
    copies.map(() => ['update 1', 'delete 2']),
  );
  assert.deepEqual(await commit(`${join(4)}; UPDATE t.messages SET sender = 'b' WHERE id = 3`), [
    ['update 3'],
    ['delete 3'],
  ]);
  assert.deepEqual(await commit(`${edit}; DELETE FROM t.messages WHERE id = 6; DELETE FROM t.members WHERE TRUE`), [
    ['delete 1', 'delete 3'],
    ['delete 1'],
  ]);
  copies.forEach((copy) => copy.disconnect());
});

test('a row with an expensive policy check does not end a subscription, whether visible or hidden', async () => {
  const root = server.root();
  const crowded = '(SELECT count(*) FROM members m WHERE m.room = messages.room) > 1';
  for (const policy of [`${crowded} AND ${mine}`, "body::JSON ->> 'to' = CURRENT_USER()"]) {
    await createTables(root, policy);
    await root.ok(`INSERT INTO t.members (user_id, room) SELECT 'u' || i, 1 + i % 2 FROM generate_series(1, 8000) g(i)
      UNION ALL SELECT 'alice', 1`);
    const copy = await watch(users[0], 'SELECT id FROM t.messages');
    const body = (to: string) => `'{"x":"' || repeat('x', 900000) || '","to":"${to}"}'`;
    for (const [sql, events] of [
      [`INSERT INTO t.messages (id, room, body) VALUES (1, 2, ${body('bob')})`, []],
      [`INSERT INTO t.messages (id, room, body) VALUES (2, 1, ${body('alice')})`, ['insert 2']],
      ["UPDATE t.messages SET sender = 'carol' WHERE TRUE", ['update 2']],
      [`UPDATE t.messages SET room = 2, body = ${body('bob')} WHERE id = 2`, ['resync']],
    ] as const) {
      await root.ok(sql);
      assert.deepEqual([await newEvents(copy), copy.error], [events, undefined]);
    }
    assert.equal(copy.rows.size, 0);
    copy.disconnect();
  }
});

test("a resume sends only changes in the user's rooms, and removes rows that the user can no longer see", async () => {
  const root = server.root();
  await createTables(root);
  await root.all(`INSERT INTO t.members (user_id, room) VALUES ('alice', 1);
    INSERT INTO t.messages (id, room) VALUES (1, 1), (2, 1), (3, 2), (4, 2)`);
  const copy = await watch(users[0], 'SELECT * FROM t.messages');
  const away = async (sql: string) => {
    // This write advances the subscription's cursor past the earlier schema changes.
    await root.ok(`UPDATE t.messages SET body = '${++serial}' WHERE id = 1`);
    await newEvents(copy);
    copy.disconnect();
    await root.all(sql);
    await copy.connect();
    return await newEvents(copy);
  };
  assert.deepEqual(
    await away(`UPDATE t.messages SET body = 'x' WHERE id = 3; DELETE FROM t.messages WHERE id IN (2, 4);
    UPDATE t.members SET seen = 1 WHERE TRUE; INSERT INTO t.members (user_id, room) VALUES ('bob', 2)`),
    ['delete 2'],
  );
  assert.deepEqual(await away('UPDATE t.messages SET room = 2 WHERE id = 1'), ['resync']);
  assert.equal(copy.rows.size, 0);
  await root.ok('UPDATE t.messages SET room = 1 WHERE TRUE');
  assert.deepEqual(await away(`DELETE FROM t.members WHERE user_id = 'alice'`), ['resync']);
  assert.equal(copy.rows.size, 0);
  copy.disconnect();
});

test('resuming from a cursor before a deletion does not reveal the deleted row', async () => {
  const root = server.root();
  await createTables(root, 'TRUE');
  // Retries because a cursor from the same millisecond as a schema change reloads all rows.
  await eventually(async () => {
    const seq = await root.value("INSERT INTO t.messages (id, body) VALUES (1, 'canary') RETURNING _seq");
    await root.ok('DELETE FROM t.messages WHERE id = 1');
    const socket = await Socket.open(users[0]);
    socket.subscribe('w', 'SELECT * FROM t.messages', { from: String(seq) });
    await socket.sync();
    socket.drop();
    assert.doesNotMatch(JSON.stringify(socket.messages), /canary/);
    assert.ok(socket.messages.some((m) => m.change_type === 'delete'));
  });
});

test("the policy sets of one user's subscriptions share a memory limit", async () => {
  const root = server.root();
  await createTables(root);
  await root.ok('ALTER TABLE t.members ADD COLUMN note TEXT');
  await root.ok(`ALTER POLICY p ON t.messages
    USING (room IN (SELECT room FROM members WHERE user_id = CURRENT_USER() AND note > ''))`);
  for (let room = 0; room < 28; room++) {
    await root.ok(`INSERT INTO t.members (user_id, room, note) VALUES ('alice', ${room}, repeat('x', 1000000))`);
  }
  const [socket, other] = await Promise.all([Socket.open(users[0]), Socket.open(users[1])]);
  const subscribe = async (to: Socket, id: string) => {
    const from = to.messages.length;
    to.subscribe(id, 'SELECT * FROM t.messages');
    return JSON.stringify(await to.find((m) => m.subscription_id === id, from));
  };
  for (const id of ['a', 'b', 'c', 'd']) {
    assert.match(await subscribe(socket, id), /subscription_ack/);
  }
  assert.match(await subscribe(socket, 'e'), /exceed 75% of the per-user memory limit/);
  assert.match(await subscribe(other, 'e'), /subscription_ack/);
  socket.unsubscribe('a');
  assert.match(await subscribe(socket, 'f'), /subscription_ack/);
  await Promise.all([socket.close(), other.close()]);
});

test('a resume under a policy that reads claims reloads all rows, because the claims may have changed', async () => {
  const root = server.root();
  await createTables(root, "sender = current_setting('request.jwt.claims', true)::json ->> 'sub'");
  await root.ok("INSERT INTO t.messages (id, sender) VALUES (1, 'alice'), (2, 'bob')");
  const copy = await watch(users[0], 'SELECT * FROM t.messages');
  await root.ok("INSERT INTO t.messages (id, sender) VALUES (3, 'alice'), (4, 'bob')");
  assert.deepEqual(await newEvents(copy), ['insert 3']);
  copy.disconnect();
  await copy.connect();
  assert.deepEqual([await newEvents(copy), copy.rows.size], [['resync'], 2]);
  copy.disconnect();
});

// ---- randomized tests ----

const policies = [
  mine,
  `sender = CURRENT_USER() OR ${mine}`,
  'sender = current_user_id()',
  `EXISTS (SELECT FROM members m WHERE m.room = messages.room AND m.user_id = current_user_id()
    AND m.level > messages.id % 3)`,
  `room IN (SELECT id FROM rooms WHERE open) OR ${mine}`,
  `EXISTS (SELECT FROM members m JOIN rooms r ON r.team = m.room
    WHERE m.user_id = current_user_id() AND r.id = messages.room)`,
  `room > 0 AND room NOT IN (SELECT room FROM members WHERE user_id = CURRENT_USER() AND level = 2)`,
  `room IN (SELECT room FROM messages WHERE sender = CURRENT_USER())`,
];
const queries: [string, KeyMode][] = [
  ['SELECT * FROM t.messages', 'pk'],
  ['SELECT * FROM t.messages WHERE room = 1', 'pk'],
  ["SELECT * FROM t.messages WHERE room IN (2, 3) AND 1 / length(replace(body, 'canary', '')) >= 0", 'pk'],
  ['SELECT body, _seq FROM t.messages', '_seq'],
  ['SELECT id, body FROM t.messages ORDER BY id DESC LIMIT 3', 'auto'],
  ['SELECT room, count(*) AS n FROM t.messages GROUP BY room', 'row'],
];

/** Returns a random write. Rows in room 0 have ids from 9000 up, and every policy hides them from all users. */
function statement(r: Random): string {
  const [id, room, user] = [r.range(1, 25), r.range(1, 4), `'${r.pick(names)}'`];
  return r.pick([
    `INSERT INTO t.messages VALUES (${id}, ${room}, ${user}, 'b${r.int(99)}') ON CONFLICT DO NOTHING`,
    `INSERT INTO t.messages VALUES (${id}, ${room}, ${user}, 'b${r.int(99)}') ON CONFLICT DO NOTHING`,
    `UPDATE t.messages SET body = 'u${r.int(99)}' WHERE ${r.chance(0.7) ? `id = ${id}` : `room = ${room}`}`,
    `UPDATE t.messages SET ${r.chance(0.5) ? `room = ${room}` : `sender = ${user}`} WHERE id = ${id}`,
    `DELETE FROM t.messages WHERE id = ${id}`,
    `INSERT INTO t.messages VALUES (${9000 + r.int(3)}, 0, 'x', 'canary')
      ON CONFLICT (id) DO UPDATE SET sender = 'x${id}'`,
    `DELETE FROM t.messages WHERE id = ${9000 + r.int(3)}`,
    `INSERT INTO t.members (user_id, room) VALUES (${user}, ${room}) ON CONFLICT DO NOTHING`,
    `DELETE FROM t.members WHERE user_id = ${user} AND room = ${room}`,
    `UPDATE t.members SET ${r.chance(0.5) ? 'seen' : 'level'} = ${r.range(1, 3)} WHERE room = ${room}`,
    `INSERT INTO t.rooms VALUES (${room}, ${r.chance(0.3)}, ${r.range(1, 4)})
      ON CONFLICT (id) DO UPDATE SET open = excluded.open, team = excluded.team`,
  ]);
}

async function differences(copies: Copy[]): Promise<string[]> {
  await Promise.all([...new Set(copies.map((copy) => copy.socket!))].map((socket) => socket.sync()));
  const found = await Promise.all(
    copies.map(async (copy) => {
      const want = canonical(await copy.client.objects(copy.sql)).join(' ');
      const wrong = copy.error ?? (copy.snapshot().join(' ') === want ? undefined : `${copy.snapshot()}, not ${want}`);
      const leak = copy.socket!.messages.find((m) => m.type !== 'synced' && /canary|"id":900/.test(JSON.stringify(m)));
      return wrong || leak ? [`${copy.client.user}: ${copy.sql}: ${JSON.stringify(wrong ?? leak)}`] : [];
    }),
  );
  return found.flat();
}

async function runRandom(r: Random, root: Client, readers: Client[], policy: string, rounds: number): Promise<void> {
  await createTables(root, policy, r.chance(0.7));
  const sockets = await Promise.all(readers.map((user) => Socket.open(user)));
  // subscribers' rows and cursors, saved after random messages, from which the test resumes later
  const clones: Copy[] = [];
  const copies = readers.flatMap((user, u) =>
    queries.map(([sql, mode], i) => {
      const copy = Object.assign(new Copy(user, `q${i}`, sql, mode, { batch_size: 4 }), { hasPolicy: true });
      const take = copy.take.bind(copy);
      copy.take = (m) => {
        take(m);
        if (i < 4 && r.chance(0.05)) {
          clones.push(copy.clone(`b${++serial}`));
        }
      };
      copy.attach(sockets[u]);
      return copy;
    }),
  );
  for (let round = 0; round < rounds; round++) {
    const requests = Array.from({ length: r.range(1, 8) }, () =>
      r.chance(0.25) ? `BEGIN; ${statement(r)}; ${statement(r)}; ${statement(r)}; COMMIT` : statement(r),
    );
    await Promise.all(requests.map((sql) => root.all(sql)));
    if (r.chance(0.08)) {
      await root.ok(`STORAGE FLUSH TABLE t.${r.pick(['messages', 'members'])}`);
    }
    const resumed = clones.splice(0, 6);
    await Promise.all(resumed.map((copy) => copy.connect(sockets[readers.indexOf(copy.client)])));
    assert.deepEqual(await differences([...copies, ...resumed]), [], `${policy}\nafter ${requests.join('\n')}`);
    resumed.forEach((copy) => copy.socket!.unsubscribe(copy.id));
  }
  sockets.forEach((socket) => socket.drop());
}

test('subscribed rows match a SELECT under random writes, membership changes and disconnects', {
  list: 'test-long',
}, async () => {
  const r = seeded('policies');
  for (const policy of policies) {
    await runRandom(r, server.root(), users, policy, scaled(5));
  }
});

test('no event names a row that the client lacks while members join and leave', async () => {
  const [r, root] = [seeded('joining and leaving'), server.root()];
  await createTables(root);
  const copies = await Promise.all(users.flatMap((user) => queries.slice(0, 2).map(([sql]) => watch(user, sql))));
  await Promise.all(
    Array.from({ length: 4 }, async () => {
      for (let i = 0; i < scaled(150); i++) {
        const sql = statement(r);
        if (!sql.includes('SET room')) {
          // a catch-up cannot know the previous room of a message that has moved
          await root.ok(sql);
        }
      }
    }),
  );
  const wrong = await differences(copies);
  copies.forEach((copy) => copy.disconnect());
  assert.deepEqual([...wrong, ...copies.flatMap(({ sql, anomalies }) => anomalies.map((a) => `${sql}: ${a}`))], []);
});

test('subscribed rows match a SELECT on each node of a three-node cluster', { list: 'test-long' }, async () => {
  const nodes = await startCluster({});
  try {
    const leader = await findLeader(nodes);
    const readers = await Promise.all(
      nodes.map(async (node, i) => {
        const { token, user } = await leader.createUser(names[i]);
        return new Client(
          () => node.url,
          () => token,
          user,
        );
      }),
    );
    const r = seeded('policies in a cluster');
    for (const policy of [mine, r.pick(policies)]) {
      await runRandom(r, nodes[0].root(), readers, policy, scaled(5));
    }
  } finally {
    await Promise.all(nodes.map((node) => node.stop()));
  }
});
