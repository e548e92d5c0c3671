// Tests that `kalam dump` and `kalam export` read one snapshot of each Raft group, whatever users do meanwhile.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer, connect, type AddressInfo } from 'node:net';
import { join } from 'node:path';
import { Streams } from '../lib/durable.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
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

let nAdmins = 0;

// Runs `kalam dump -o` through a proxy, which calls `change` before each attempt reads the table d.a.
// `rewrite` can edit the responses, but must preserve their length.
async function dumpDuring(server: Server, change: (attempt: number) => unknown, rewrite = (text: string) => text) {
  let attempts = 0;
  const proxy = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ port: server.port, host: '127.0.0.1', noDelay: true });
    upstream.on('data', (chunk) => client.write(rewrite(chunk.toString('latin1')), 'latin1'));
    upstream.on('end', () => client.end());
    client.on('close', () => upstream.destroy());
    client.on('data', async (chunk) => {
      if (/SELECT \* FROM \W+d\W+a\W+ LIMIT 0/.test(String(chunk))) await change(++attempts);
      upstream.write(chunk);
    });
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');

  const path = join(server.dir, 'out.sql');
  const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const { token } = await server.createUser(`dba${++nAdmins}`, 'dba');
  const child = spawn(cliBinary, ['-u', url, '--token', token!, 'dump', '-o', path], { env: cleanEnv(server.dir) });
  const [errors, [status]] = await Promise.all([child.stderr.toArray(), once(child, 'close')]);
  proxy.close();
  return { status, attempts, errors: errors.join(''), script: () => readFileSync(path, 'utf8') };
}

test('a dump warns about stored email addresses that CREATE USER rejects', async (t) => {
  const server = await Server.start({ config });
  t.after(() => server.stop());
  await server.root().all("CREATE USER 'ann' EMAIL 'ann@example.org'; CREATE USER 'bob' EMAIL 'bob@example.org'");
  // Only version 0.2.0 can store such an address, so the proxy substitutes it.
  const withSpace = (text: string) => text.replaceAll('ann@example.org', 'ann@example.de ');
  const { status, errors } = await dumpDuring(server, () => {}, withSpace);
  assert.equal(status, 0, errors);
  assert.match(errors, /Warning: .*invalid email address of user 'ann'.*ALTER USER 'ann' SET EMAIL/);
  assert.doesNotMatch(errors, /bob/);
});

test('a dump has the documents and the users of its snapshot', async (t) => {
  const server = await Server.start({ config });
  t.after(() => server.stop());
  const [root, ann] = [server.root(), await server.createUser('ann')];
  const append = (path: string, text: string) => new Streams(ann, ann.token).append(`_documents/d.${path}`, text);
  const contents = { edited: 'long'.repeat(100_000), deleted: 'two', replaced: 'three' };
  const tables = ['pages', 'ruled'];
  await root.all('CREATE NAMESPACE d; CREATE TABLE d.a (id INT)');
  for (const table of tables) {
    await root.ok(`CREATE USER TABLE d.${table} (id TEXT PRIMARY KEY, c DOCUMENT, n SERIAL)`);
    for (const [id, text] of Object.entries(contents)) {
      await ann.ok(`INSERT INTO d.${table} (id) VALUES ('${id}')`);
      await append(`${table}/c/${id}`, text);
    }
  }
  await root.ok('CREATE POLICY p ON d.ruled AS RESTRICTIVE USING (true)');

  // Neither a row that refers to no content nor a key that has no path prevents the dump or its load.
  await ann.ok(`INSERT INTO d.pages VALUES ('it''s', '${2n ** 62n}')`);
  for (const key of ['..', 'a/./b', '', '\n', 'k'.repeat(500)]) {
    await ann.ok("INSERT INTO d.pages (id) VALUES ('new')");
    await append('pages/c/new', 'text');
    await ann.ok("UPDATE d.pages SET id = $1 WHERE id = 'new'", [key]);
  }

  const dump = await dumpDuring(server, async (attempt) => {
    for (const table of attempt === 1 ? tables : []) {
      await ann.all(`DELETE FROM d.${table} WHERE id <> 'edited'; INSERT INTO d.${table} (id) VALUES ('replaced')`);
      for (const id of ['edited', 'replaced']) await append(`${table}/c/${id}`, 'later');
    }
    await root.ok('DROP USER IF EXISTS ann');
  });
  assert.deepEqual([dump.status, dump.attempts], [0, 1], dump.errors);
  assert.equal(dump.errors.match(/omits document/g)!.length, 5);
  assert.equal(dump.script().match(/'ann' \(SELECT setval/g)!.length, 2);
  const expected = tables.flatMap((table) =>
    Object.entries(contents).map(([id, text]) => `d.${table}/c/${id}?user_id=ann ${btoa(text)}`),
  );
  assert.deepEqual(
    dump
      .script()
      .match(/(?<=^\\document ).*/gm)!
      .sort(),
    expected.sort(),
  );
});

test('a dump to a file starts again after a change, and replaces the file only if it succeeds', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [root, path] = [server.root(), join(server.dir, 'out.sql')];
  await root.all(`CREATE NAMESPACE d; CREATE TABLE d.a (id INT); CREATE TABLE d.b (id INT);
    CREATE USER TABLE d.c (id INT); CREATE USER ann`);
  writeFileSync(path, 'previous', { mode: 0o600 });

  const failed = await dumpDuring(server, (attempt) => root.ok(`ALTER TABLE d.c ADD c${attempt} INT`));
  assert.deepEqual([failed.status, failed.attempts, failed.script()], [1, 5, 'previous'], failed.errors);
  assert.ok(!readdirSync(server.dir).some((name) => name.startsWith('out.sql.')));

  const changes = ['CREATE INDEX ON d.c (id)', 'DROP TABLE d.b', 'DROP USER ann IMMEDIATELY'];
  const dump = await dumpDuring(server, (attempt) => root.ok(changes[attempt - 1] ?? 'SELECT 1'));
  assert.deepEqual([dump.status, dump.attempts], [0, 4], dump.errors);
  assert.match(dump.script(), /CREATE INDEX/);
  assert.equal(statSync(path).mode & 0o777, 0o600);
});

test('each group has one snapshot, and a shard that leaves it fails the dump', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([1, 1], config);
  t.after(() => stopGroups(cluster));
  const [[first], [second]] = cluster.groups;
  const root = first.root();
  const move = (user: string) =>
    eventually(async () => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, user)} TO GROUP 1`));
  await createAccounts(first);
  await move('ann');
  await move('bob');
  await assertTotals(first);
  assert.equal(await totalOf(second, ['dump'], async () => {}), 400);

  await root.ok('DROP TABLE b');
  let moved: Promise<unknown> | undefined;
  assert.match(String(await totalOf(first, ['dump'], () => (moved ??= move('cem')))), /restarted in group 1/);
});

test('the memory of a dump does not grow with the number of rows', { list: 'test-long' }, async (t) => {
  const server = await Server.start({ config: { 'limits.max_result_bytes': 2_000_000 } });
  t.after(() => server.stop());
  await server.root().ok('CREATE TABLE a (id SERIAL PRIMARY KEY, pad TEXT)');
  for (let i = 0; i < 10; i++) {
    await server.root().ok("INSERT INTO a (pad) SELECT repeat('x', 1000) FROM generate_series(1, 10000)");
  }

  const env = { ...cleanEnv(server.dir), ASAN_OPTIONS: 'quarantine_size_mb=1' };
  const child = spawn(cliBinary, ['-p', String(server.port), 'dump'], { env });
  const exit = once(child, 'close');
  const peaksKb: number[] = [];
  let bytes = 0;
  for await (const chunk of child.stdout) {
    bytes += chunk.length;
    if (bytes > [20e6, 95e6][peaksKb.length]) {
      peaksKb.push(Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${child.pid}/status`, 'utf8'))![1]));
    }
  }
  assert.equal((await exit)[0], 0);
  assert.ok(peaksKb[1] - peaksKb[0] < 10_000, String(peaksKb));
});

test("the server's memory for a dump does not grow with the number of users", { list: 'test-long' }, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE NAMESPACE c; ${[...'abcdefgh'].map((name) => `CREATE USER TABLE c.${name} (id INT);`).join('')}
    CREATE NAMESPACE d; CREATE TABLE d.a (id INT)`);
  async function chargedBytes() {
    let metrics = '';
    const dump = await dumpDuring(server, async () => (metrics = await (await fetch(`${server.url}/metrics`)).text()));
    assert.equal(dump.status, 0, dump.errors);
    return Number(/\{part="users"\} (\d+)/.exec(metrics)![1]);
  }

  const before = await chargedBytes();
  for (let i = 0; i < 300; i++) await root.ok(`CREATE USER u${i}`);
  const after = await chargedBytes();
  assert.ok(after - before < 100_000, `${before}, ${after}`);
});
