// Tests that `kalam dump` and `kalam export` read one snapshot of each Raft group, whatever users do meanwhile.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { copyByDump } from '../lib/copies.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
import { Listener } from '../lib/standing.js';
import { test } from '../lib/test.js';

const USERS = ['ann', 'bob', 'cem'];
const config = { 'limits.max_result_bytes': 200_000 };
const as = (user: string, sql: string) => (user === '' ? sql : `EXECUTE AS USER '${user}' (${sql})`);
const tablesOf = (user: string) => (user === '' ? ['a', 'z'] : ['b', 'y']);

// Each user and the SHARED tables have a total of 100, in rows that fill several pages.
async function createAccounts(server: Server): Promise<void> {
  const root = server.root();
  await root.all(`${USERS.map((user) => `CREATE USER ${user};`).join('')}
    CREATE TABLE a (id INT PRIMARY KEY, amount INT, pad TEXT); CREATE USER TABLE b (id INT, amount INT, pad TEXT);
    CREATE USER TABLE y (id INT PRIMARY KEY, amount INT, pad TEXT); CREATE TABLE z (id INT, amount INT, pad TEXT);
    CREATE POLICY visible ON y AS RESTRICTIVE USING (true)`);
  for (const user of ['', ...USERS]) {
    for (const table of tablesOf(user)) {
      await root.ok(as(user, `INSERT INTO ${table} SELECT g, 1, repeat('x', 16000) FROM generate_series(1, 50) g`));
    }
  }
}

// Runs a command, and calls `change` after each 400 kB of output. A full pipe blocks the command in the meantime.
async function totalOf(server: Server, args: string[], change: () => Promise<unknown>): Promise<number | string> {
  const child = spawn(cliBinary, ['-p', String(server.port), ...args], { env: cleanEnv(server.dir) });
  const [errors, exit] = [child.stderr.toArray(), once(child, 'close')];
  let output = '';
  let next = 20_000;
  for await (const chunk of child.stdout) {
    output += chunk;
    if (output.length > next) {
      next += 400_000;
      await change();
    }
  }
  const amounts = [...output.matchAll(/^\(?\d+[,\t] ?(-?\d+)[,\t]/gm)];
  return (await exit)[0] === 0 ? amounts.reduce((sum, m) => sum + Number(m[1]), 0) : (await errors).join('');
}

async function assertTotals(server: Server): Promise<void> {
  const root = server.root();
  const transfer = (user: string, [from, to] = tablesOf(user)) =>
    root.all(`BEGIN; ${as(user, `UPDATE ${from} SET amount = amount - 1 WHERE id = 1`)};
      ${as(user, `UPDATE ${to} SET amount = amount + 1 WHERE id = 50`)}; COMMIT`);
  for (const user of ['', 'ann']) {
    const [table] = tablesOf(user);
    const args = ['export', table, '-', '--format', 'csv', ...(user === '' ? [] : ['--as', user])];
    assert.equal(await totalOf(server, args, () => transfer(user, [table, table])), 50);
  }
  for (const args of [['dump'], ['dump', '--postgres']]) {
    assert.equal(await totalOf(server, args, () => Promise.all(['', ...USERS].map((user) => transfer(user)))), 400);
  }
  assert.deepEqual(await root.rows("SELECT state FROM system.transactions WHERE origin = 'Session'"), []);
}

test('dumps and exports have the right total during transfers', async (t) => {
  const server = await Server.start({ config });
  t.after(() => server.stop());
  await createAccounts(server);
  await assertTotals(server);
  assert.match(await (await fetch(`${server.url}/metrics`)).text(), /cross_shard_transactions_total 0/);
});

test('each group has one snapshot, and a shard that leaves it fails the dump', { tier: 'slow' }, async (t) => {
  const cluster = await startGroups([1, 1], config);
  t.after(() => stopGroups(cluster));
  const [[first], [second]] = cluster.groups;
  const root = first.root();
  const move = (user: string) =>
    eventually(async () => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, user)} TO GROUP 1`), 60_000);
  await createAccounts(first);
  await move('ann');
  await move('bob');
  await assertTotals(first);
  assert.equal(await totalOf(second, ['dump'], async () => {}), 400);

  await root.ok('DROP TABLE b');
  let moved: Promise<unknown> | undefined;
  assert.match(String(await totalOf(first, ['dump'], () => (moved ??= move('cem')))), /restarted in group 1/);
});

test('the memory of a dump does not grow with the number of rows', { tier: 'slow' }, async (t) => {
  const server = await Server.start({ config: { 'limits.max_result_bytes': 2_000_000 } });
  t.after(() => server.stop());
  await server.root().ok('CREATE TABLE a (id SERIAL PRIMARY KEY, pad TEXT)');
  for (let i = 0; i < 10; i++) {
    await server.root().ok("INSERT INTO a (pad) SELECT repeat('x', 1000) FROM generate_series(1, 10000)");
  }

  const env = { ...cleanEnv(server.dir), ASAN_OPTIONS: 'quarantine_size_mb=1' };
  const child = spawn(cliBinary, ['-p', String(server.port), 'dump'], { env });
  const peaksKb: number[] = [];
  let bytes = 0;
  for await (const chunk of child.stdout) {
    bytes += chunk.length;
    if (bytes > [20e6, 95e6][peaksKb.length]) {
      peaksKb.push(Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${child.pid}/status`, 'utf8'))![1]));
    }
  }
  assert.ok(peaksKb[1] - peaksKb[0] < 10_000, String(peaksKb));
});

test('a standing query follows its types, and a dump omits it while it is broken', async (t) => {
  const [one, two] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([one.stop(), two.stop()]));
  const [root, eve] = [one.root(), await one.createUser('eve')];
  await root.all(`CREATE DOMAIN score AS INT; CREATE TYPE mood AS ENUM ('low');
    CREATE USER TABLE tasks (id INT PRIMARY KEY); CREATE TOPIC public.wake WITH (user_queries = 5)`);
  await eve.all(`ALTER TOPIC public.wake ADD QUERY a (SELECT id::score FROM tasks);
    ALTER TOPIC public.wake ADD QUERY b (SELECT id, 'low'::mood AS m FROM tasks)`);
  await root.all("DROP DOMAIN score; ALTER TYPE mood RENAME VALUE 'low' TO 'sad'");
  assert.deepEqual(await root.rows('SELECT state FROM system.topic_queries'), [['broken'], ['broken']]);
  assert.match(await copyByDump(one, two, []), /broken standing queries \(2\)/);

  await eve.ok('INSERT INTO tasks VALUES (1)');
  await root.ok('CREATE DOMAIN score AS INT');
  await new Listener(root, 'public.wake').expect('insert 1');
});
