// Tests that array columns keep their values over HTTP, and through archiving, restarts, backups, dumps and exports.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { generateSchema } from '@kalamdb/orm';
import { awaitJob, flush, jobOf } from './lib/cold.js';
import { Server, cleanEnv, cliBinary } from './lib/server.js';

const columns = {
  'VARCHAR(9)': ['a,b', '"\\\n', 'NULL', '', null],
  BIGINT: ['-9223372036854775808'],
  DOUBLE: [0.1, 'NaN'],
  NUMERIC: ['1.50', '0.000000000001'],
  DATETIME: [1_700_000_000_000_001],
  DATE: [-1],
  BYTES: [[], [0, 255], null],
  JSON: ['null', null, '[1,  2]', '"a"'],
  'app.mood': ['ok'],
  BOOLEAN: [],
};
const values = Object.values(columns);
const select = `SELECT ${values.map((_, i) => `c${i}`)} FROM app.t`;

let server: Server;
const kalam = (...args: string[]) =>
  execFileSync(cliBinary, ['-p', String(server.port), ...args], {
    cwd: server.dir,
    env: cleanEnv(server.dir),
    encoding: 'utf8',
    stdio: 'pipe',
  });
const assertUnchanged = async () => assert.deepEqual(await server.root().rows(select), [values]);
async function run(sql: string): Promise<void> {
  const job = jobOf((await server.root().ok(sql)).message ?? '');
  if (job) assert.equal((await awaitJob(server.root(), job)).status, 'completed');
}

before(async () => {
  server = await Server.start();
  await server.root().all(`CREATE NAMESPACE app; CREATE TYPE app.mood AS ENUM ('ok');
    CREATE SHARED TABLE app.t (id INT PRIMARY KEY, ${Object.keys(columns).map((type, i) => `c${i} ${type}[] DEFAULT '{}'`)})`);
  await server.root().ok(`INSERT INTO app.t VALUES (1, ${values.map((_, i) => `$${i + 1}`)})`, values);
});
after(() => server.stop());

test('results and parameters have the same JSON form', async () => {
  await assertUnchanged();
  assert.deepEqual((await server.root().ok(select)).schema![1].data_type, { Array: 'BigInt' });
});

test('archiving, a restart and a backup keep the values', async () => {
  await flush(server.root(), 'app.t');
  await server.kill();
  await server.start();
  await assertUnchanged();
  const path = join(server.dir, 'backup');
  await run(`BACKUP DATABASE TO '${path}'`);
  await run('DROP TABLE app.t');
  await run(`RESTORE TABLE app.t FROM '${path}'`);
  await assertUnchanged();
});

test('a dump recreates the types and values', async () => {
  const definition = await server.root().rows('SHOW CREATE TABLE app.t');
  kalam('dump', '-o', 'all.sql');
  await run('DROP NAMESPACE app CASCADE');
  kalam('-f', 'all.sql');
  await assertUnchanged();
  assert.deepEqual(await server.root().rows('SHOW CREATE TABLE app.t'), definition);
});

for (const file of ['t.csv', 't.jsonl', 't.parquet']) {
  test(`an export to ${file} can be imported`, async () => {
    kalam('export', 'app.t', file);
    await run('TRUNCATE app.t');
    kalam('import', file, 'app.t');
    await assertUnchanged();
  });
}

test('kalam types generates list types', async () => {
  assert.match(kalam('types'), /c4: Array<Date \| null> \| null;[^}]*c8: Array<'ok' \| null> \| null;/);
  assert.match(kalam('types', '--format', 'python'), /c7: list\[Any \| None\] \| None/);
  const client = createClient({ url: server.url, auth: Auth.jwt(server.root().token) });
  assert.match(await generateSchema(client), /c5: date\('c5'\)\.array\(\)\.default/);
  const { c9 } = JSON.parse(kalam('types', '--format', 'json-schema')).$defs['app.t'].properties;
  assert.deepEqual(c9.anyOf[0], { type: 'array', items: { anyOf: [{ type: 'boolean' }, { type: 'null' }] } });
});
