// Model test for standing queries. Random writes run under standing queries of every kind, while queries are added and
// dropped, rows are archived, the table is altered, time passes, and servers are killed. Replaying the topic's messages
// must give the result of the equivalent SELECT, and each message must be consistent with the earlier ones. KL_IT_SCALE
// multiplies the number of rounds.
//
// Options: { tier: 'slow', singleGroup: 'clock jump' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import type { Client } from '../lib/http.js';
import { eventually, type Random, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Listener, runJob, untilCurrent, untilJobsDone } from '../lib/standing.js';

const USERS = ['ann', 'bob', 'cy'];
const COLUMNS = '(id INT PRIMARY KEY, tag TEXT, n INT, price DECIMAL(10, 2), due TIMESTAMP)';

interface Query {
  name: string;
  sql: string;
  users: string[]; // users whose partitions the query reads; '' is the shared partition
  forClause: string;
}

function randomQuery(r: Random, name: string): Query {
  const condition = () =>
    r.pick([
      `n = ${r.int(6)}`,
      `n IN (${r.int(6)}, ${r.int(6)}, NULL)`,
      `n > ${r.int(5)}`,
      `price BETWEEN ${r.int(3)} AND ${r.int(9)}.5`,
      `tag = '${r.pick([...'abc'])}'`,
      "tag >= 'b'",
      'tag IS NULL',
      `id = ${r.int(12)}`,
      '(n < 2 OR price > 5)',
      'n = 1.5',
      'true',
      'due < now()',
      'due < now()',
      "now() BETWEEN due AND due + interval '2 hours'",
      "due > now() - interval '1 hour'",
    ]);
  const table = r.chance(0.25) ? 'm.shared' : 'm.own';
  const from = `FROM ${table} WHERE ${Array.from({ length: r.range(1, 2) }, condition).join(' AND ')}`;
  const sql = r.pick([
    `SELECT id, n ${from}`,
    `SELECT tag, price * 2 AS twice ${from}`,
    `SELECT id, due ${from}`,
    `SELECT tag, count(*), sum(price), avg(n) ${from} GROUP BY tag`,
    `SELECT count(n) ${from} HAVING count(*) > 1`,
    `SELECT n % 2 AS odd, tag, sum(n) FILTER (WHERE price > 2) ${from} GROUP BY 1, 2 HAVING count(*) < 3`,
  ]);
  const user = table === 'm.own' && r.chance(0.5) ? r.pick(USERS) : undefined;
  const allPartitions = table === 'm.shared' ? [''] : USERS;
  const users = user ? [user] : allPartitions;
  return { name, sql, users, forClause: user ? `FOR USER '${user}'` : '' };
}

function randomWrite(r: Random): string {
  const table = r.chance(0.25) ? 'm.shared' : 'm.own';
  const maybe = (value: string) => (r.chance(0.1) ? 'NULL' : value);
  const values = () => ({
    tag: maybe(`'${r.pick([...'abc'])}'`),
    n: maybe(`${r.int(6)}`),
    price: maybe(`${r.int(9)}.25`),
    due: maybe(`now() + interval '${r.range(-2, 4) * 60 + 30} minutes'`),
  });
  const set = () => r.pick(Object.entries(values())).join(' = ');
  const insert = () => `INSERT INTO ${table} (id, tag, n, price, due) VALUES (${r.int(12)},
    ${Object.values(values()).join(', ')}) ON CONFLICT (id) DO UPDATE SET ${set()}`;
  const where = () => r.pick([`id = ${r.int(12)}`, `id = ${r.int(12)}`, `n = ${r.int(6)}`]);
  const one = () =>
    r.pick([
      insert,
      insert,
      insert,
      () => `UPDATE ${table} SET ${set()} WHERE ${where()}`,
      () => `DELETE FROM ${table} WHERE ${where()}`,
    ])();
  const user = r.pick(USERS);
  const as = (sql: string) => (table === 'm.own' ? `EXECUTE AS USER '${user}' (${sql})` : sql);
  return r.chance(0.2) ? `BEGIN; ${as(one())}; ${as(one())}; ${r.pick(['COMMIT', 'ROLLBACK'])}` : as(one());
}

async function compare(root: Client, listener: Listener, queries: Query[]): Promise<void> {
  const sorted = (rows: Iterable<object>) => [...rows].map((row) => JSON.stringify(row)).sort();
  await untilCurrent(root);
  for (const q of queries) {
    for (const user of q.users) {
      const fresh = sorted(await root.objects(user ? `EXECUTE AS USER '${user}' (${q.sql})` : q.sql));
      const same = () => JSON.stringify(sorted(listener.resultOf(q.name, user).values())) === JSON.stringify(fresh);
      for (const end = Date.now() + 20_000; !same() && Date.now() < end; ) {
        await listener.poll(); // poll again, because the timers for time-driven changes may not have fired yet
      }
      assert.deepEqual(sorted(listener.resultOf(q.name, user).values()), fresh, `${q.name} of '${user}': ${q.sql}`);
    }
  }
}

// Runs the rounds. `disrupt` runs concurrently with the writes of each round, and returns the server to continue with.
async function runRounds(
  r: Random,
  first: Server,
  rounds: number,
  disrupt: (round: number, at: Server) => Promise<Server>,
): Promise<void> {
  let server = first;
  await server.root().all(`CREATE NAMESPACE m; CREATE TABLE m.own ${COLUMNS} WITH (TYPE = 'USER');
    CREATE TABLE m.shared ${COLUMNS} WITH (TYPE = 'SHARED'); CREATE INDEX ON m.own (n);
    CREATE TOPIC m.t WITH (retention_seconds = 0, user_queries = 50);
    ${USERS.map((u) => `CREATE USER '${u}' WITH PASSWORD 'Long-Enough-7!'`).join(';')}`);
  const listener = new Listener(server.root(), 'm.t');
  let queries: Query[] = [];
  for (let round = 0; round < rounds; round++) {
    const root = server.root();
    const fresh = Array.from({ length: round === 0 ? 12 : 4 }, (_, i) => randomQuery(r, `q${round}_${i}`));
    const dropped = queries.slice(0, queries.length > 16 ? 4 : 0);
    const changes = [
      ...fresh.map((q) => `ALTER TOPIC m.t ADD QUERY IF NOT EXISTS ${q.name} (${q.sql}) ${q.forClause}`),
      ...dropped.map((q) => `ALTER TOPIC m.t DROP QUERY IF EXISTS ${q.name} ${q.forClause}`),
    ];
    const others = [
      r.pick([
        'STORAGE FLUSH TABLE m.own',
        'STORAGE FLUSH TABLE m.shared',
        `ALTER TABLE m.own ADD COLUMN c${round} INT`,
        `ALTER TABLE m.shared ADD COLUMN c${round} INT`,
      ]),
    ];
    const lists = [changes, others, ...[0, 1, 2].map(() => Array.from({ length: 20 }, () => randomWrite(r)))];
    const breakAt = r.int(50);
    let sent = 0,
      written = 0,
      next: Promise<Server> | undefined;
    await Promise.all(
      lists.map(async (list) => {
        for (const sql of list) {
          next = sent++ === breakAt ? disrupt(round, server) : next;
          const reply = await root.sql(sql).catch(() => undefined); // the server may have been killed
          written += Number(reply?.status === 'success');
        }
      }),
    );
    // Each of the concurrent statement lists can have one statement in flight when the server is killed.
    assert.ok(
      written >= (breakAt - lists.length) / 2,
      `only ${written} of the ${breakAt} statements before the disruption succeeded`,
    );
    server = await next!;
    listener.client = server.root();
    await eventually(async () => await server.root().all(changes.join(';')), 30_000);
    queries = [...queries.slice(dropped.length), ...fresh];
    await listener.poll();
    await compare(server.root(), listener, queries);
    await untilJobsDone(server.root()); // A job fails if five crashes in a row interrupt it.
  }
}

test('messages match SELECT on a server with three writers, across crashes and clock changes', async () => {
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env, config: { 'execution.writers': 3 } });
  try {
    await runRounds(seeded('one'), server, scaled(6), async (round) => {
      if (round % 3 === 1) {
        await server.kill();
        await server.start();
      }
      clock.set(round + 1);
      return server;
    });
  } finally {
    await server.stop();
  }
});

test('messages match SELECT in a cluster of three nodes whose leader is killed', async () => {
  const nodes = await startCluster();
  try {
    await runRounds(seeded('three'), await findLeader(nodes), scaled(2), async (round, leader) => {
      if (round === 0) {
        return leader;
      }
      const name = `timer${round}`;
      await leader.root().all(`CREATE TABLE m.${name} ${COLUMNS} WITH (TYPE = 'USER');
        CREATE TOPIC m.${name} FROM QUERY (SELECT id FROM m.${name} WHERE due < now());
        INSERT INTO m.${name} (id, due) VALUES (1, now()), (2, now() + interval '500 milliseconds')`);
      await leader.kill();
      const next = await findLeader(nodes);
      await leader.start();
      await new Listener(next.root(), `m.${name}`).expect('insert 1', 'insert 2');
      return next;
    });
    const root = (await findLeader(nodes)).root();
    await root.all(`CREATE NAMESPACE b; CREATE TABLE b.t (id INT PRIMARY KEY) WITH (TYPE = 'USER')`);
    await root.ok('CREATE TOPIC b.alone WITH (user_queries = 1) FROM QUERY (SELECT id FROM b.t)');
    await root.all('BEGIN; CREATE TOPIC b.inside FROM QUERY (SELECT id FROM b.t); COMMIT');
    await root.ok('ALTER TOPIC b.alone ADD QUERY mine (SELECT id FROM b.t) FOR CURRENT_USER');
    for (const sql of ["BACKUP DATABASE b TO 'b'", 'DROP NAMESPACE b CASCADE', "RESTORE DATABASE b FROM 'b'"]) {
      await runJob(root, sql);
    }
    await untilCurrent(root);
    assert.equal((await root.rows("SELECT name FROM system.topic_queries WHERE topic LIKE 'b.%'")).length, 3);
    await assertSameData(nodes);
    const list = 'SELECT topic, name, user_id, state FROM system.topic_queries ORDER BY 1, 2';
    await eventually(async () => {
      const [a, ...rest] = await Promise.all(nodes.map((node) => node.root().rows(list)));
      assert.deepEqual(rest, [a, a]);
    });
  } finally {
    await Promise.all(nodes.map((node) => node.stop()));
  }
});
