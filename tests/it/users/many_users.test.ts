// Tests the statements that pass through all users, with enough of them for the shortcuts of such a pass.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { checkData } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { runJob } from '../lib/jobs.js';
import { storeWorkOf } from '../lib/population.js';
import { eventually, seeded } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const USERS = 3000;
const ROWS = 4;
const random = seeded('many users');
const ids = Array.from({ length: USERS }, (_, i) => `u${i}`);
const as = (user: string, sql: string) => `EXECUTE AS USER '${user}' (${sql})`;
const all = (sql: string) => `EXECUTE AS ALL USERS (${sql})`;

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ config: { 'execution.writers': 3, 'storage.durability': 'async' } });
  root = server.root();
  await root.all(`CREATE USER TABLE notes (id INT PRIMARY KEY, n INT); CREATE USER TABLE unused (id INT PRIMARY KEY);
    ${ids.map((id) => `CREATE USER '${id}'`).join(';')};
    ${all(`INSERT INTO notes SELECT g, g FROM generate_series(1, ${ROWS}) g`)}`);
  await root.all('DELETE FROM notes WHERE true');
  await server.restart(); // writes the rows to table files
});
after(async () => await server.stop());

const untilIdle = () =>
  eventually(async () =>
    assert.deepEqual(await root.rows(`SELECT 1 FROM system.jobs WHERE status <> 'completed'`), []),
  );
const keysOf = async (sql: string) => (await storeWorkOf(server, () => root.all(sql).then(untilIdle))).keys;

test('an empty USER table does not cost a pass through the users', async () => {
  for (const sql of [all('SELECT * FROM unused'), 'CREATE INDEX ON unused (id DESC)', 'DROP TABLE unused']) {
    const keys = await keysOf(sql);
    assert.ok(keys < (USERS * ROWS) / 2, `${sql}: ${keys} keys`);
  }
});

test('system.user_stats reads each row once', async () => {
  const query = `SELECT count(*)::int, sum(rows)::int FROM system.user_stats WHERE table_name = 'notes' AND rows > 0`;
  assert.deepEqual(await root.rows(query), [[USERS, USERS * ROWS]]);
  const keys = await keysOf(query);
  assert.ok(keys < USERS * (ROWS + 1), `${keys} keys`);
});

test('a table with a single row is not mistaken for an empty one', async () => {
  await root.ok('CREATE USER TABLE rare (id INT PRIMARY KEY, n INT)');
  for (const isInFile of [false, true]) {
    const user = random.pick(ids);
    await root.ok(as(user, `INSERT INTO rare VALUES (${Number(isInFile)}, -1)`));
    if (isInFile) await server.restart();
    assert.deepEqual(await root.rows(all('SELECT _user FROM rare')), [[user]]);
    await root.fail('ALTER TABLE rare ADD CHECK (n > 0)', undefined, /violate/);
    await root.ok(as(user, 'DELETE FROM rare WHERE true'));
  }
});

test('the tables of a backup share its passes', async () => {
  const dir = makeTempDir();
  const backUp = async (name: string) =>
    (await storeWorkOf(server, () => runJob(root, `BACKUP DATABASE TO '${join(dir, name)}'`))).keys;
  const few = await backUp('few');
  const names = Array.from({ length: 40 }, (_, i) => `extra${i}`);
  const inTable = (i: number, sql: string) => (i % 4 ? as(ids[i], sql) : sql);
  for (const [i, name] of names.entries()) {
    await root.all(`CREATE ${i % 4 ? 'USER' : 'SHARED'} TABLE ${name} (id INT PRIMARY KEY, n INT UNIQUE);
      ${inTable(i, `INSERT INTO ${name} VALUES (1, ${i})`)}`);
  }
  const many = await backUp('many');
  assert.ok(many < 3 * few, `${few} and ${many} keys`);

  await using copy = await Server.start();
  await runJob(copy.root(), `RESTORE DATABASE FROM '${join(dir, 'many')}'`);
  for (const [i, name] of names.entries()) {
    assert.deepEqual(await copy.root().rows(inTable(i, `SELECT id FROM ${name} WHERE n = ${i}`)), [[1]], name);
  }
  assert.equal(await copy.root().value(all('SELECT count(*)::int FROM notes')), USERS * ROWS);
});

test('an index of many small partitions takes few commits, and follows concurrent writes', async () => {
  assert.ok((await storeWorkOf(server, () => root.ok('CREATE INDEX first ON notes (n DESC)'))).commits < 20);

  let [isBuilt, next] = [false, 100];
  const write = async () => {
    while (!isBuilt) {
      await root.ok(as(random.pick(ids), `UPDATE notes SET n = ${next++} WHERE id = ${1 + random.int(ROWS)}`));
    }
  };
  const build = root.ok('CREATE UNIQUE INDEX second ON notes (n)').finally(() => (isBuilt = true));
  await Promise.all([build, write(), write(), write()]);
  await root.fail('CREATE UNIQUE INDEX third ON notes ((id / 2))', undefined, /same values/);

  await untilIdle();
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems/i);
  await server.start();
});

test('a scan of all users omits dropped users and higher roles, wherever they are', async () => {
  const [dropped, promoted] = [0, 1].map((rest) => ids.filter((_, i) => i % 50 === rest));
  await root.all(dropped.map((id) => `DROP USER '${id}'`).join(';'));
  await root.all(promoted.map((id) => `ALTER USER '${id}' SET ROLE dba`).join(';'));
  const service = await server.createUser('backend', 'service');
  await root.ok('ALTER USER backend ALL USERS READ');
  const seen = (await service.rows(all('SELECT DISTINCT _user FROM notes'))).flat();
  assert.deepEqual(new Set(seen), new Set(ids).difference(new Set([...dropped, ...promoted])));
});
