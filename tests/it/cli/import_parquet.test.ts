// Tests that `kalam import` keeps the meaning of the values in Parquet files from other programs. The files in
// exports/parquet were written by pandas 3.1, Polars 2.2 or pyarrow 27 with their default options.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
before(async () => {
  server = await Server.start();
});
after(() => server.stop());

const sample = (program: string) => join(import.meta.dirname, 'exports/parquet', `${program}.parquet`);
const rowsOf = (table: string) => server.root().rows(`SELECT t::text FROM ${table} t ORDER BY id`);

/** Runs `kalam`, checks its exit code, and returns its standard error. */
function kalam(status: number, ...args: string[]): string {
  const options = { cwd: server.dir, env: cleanEnv(server.dir), encoding: 'utf8' } as const;
  const result = spawnSync(cliBinary, ['-p', String(server.port), ...args], options);
  assert.equal(result.status, status, result.stderr);
  return result.stderr;
}

for (const [program, unsupported, row] of [
  ['pandas', 'month', '(1,"2026-03-04 05:06:07.123456+00",01:30:00,a)'],
  ['polars', 'huge', '(1,05:06:07.123456,01:30:00,"[""a b"",""c""]")'],
  ['pyarrow', 'laps', '(1,01:30:00,-01:30:00)'],
] as const) {
  test(`a file from ${program} keeps its values, and an unsupported column creates no table`, async () => {
    const command = ['import', sample(program), program, '--create', 'shared', '--yes'];
    assert.match(kalam(1, ...command), new RegExp(`column "${unsupported}" has .* not supported[^]*--skip-column`));
    assert.equal((await server.root().sql(`SELECT 1 FROM ${program}`)).error?.sqlstate, '42P01');
    kalam(0, ...command, '--skip-column', unsupported);
    assert.deepEqual(await rowsOf(program), [[row]]);
  });
}

test('the type of the column decides how a value is converted', async () => {
  await server.root().all(`CREATE SHARED TABLE calls (id INT, length BIGINT, tags TEXT[]);
    CREATE SHARED TABLE texts (id INT, v TEXT); CREATE SHARED TABLE spans (id INT, v INTERVAL)`);
  kalam(0, 'import', sample('polars'), 'calls', '--skip-column', '*');
  assert.deepEqual(await rowsOf('calls'), [['(1,5400000000,"{""a b"",c}")']]);

  kalam(0, 'export', "SELECT * FROM (VALUES (1, 'Zoë'::bytea), (2, '\\xff')) t (id, v)", 'bytes.parquet');
  assert.match(kalam(1, 'import', 'bytes.parquet', 'texts'), /bytes\.parquet:2: v: the bytes are not valid UTF-8/);
  assert.deepEqual(await rowsOf('texts'), [['(1,Zoë)']]);

  kalam(0, 'export', 'SELECT 1 AS id, 5400 AS v', 'numbers.parquet');
  assert.match(kalam(1, 'import', 'numbers.parquet', 'spans'), /column "v" has numbers without a unit/);
  assert.deepEqual(await rowsOf('spans'), []);
  await server.root().ok('CREATE SHARED TABLE times (id INT, v TIMESTAMP)');
  assert.match(kalam(1, 'import', 'numbers.parquet', 'times', '--time-unit', 'v=ms'), /:1: v: .*within a year of 1970/);
});

test('a path is neither a pattern nor a source of values', async () => {
  await server.root().ok('CREATE SHARED TABLE notes (id INT, owner TEXT)');
  const dir = join(server.dir, "[a]'s*", 'owner=ann');
  mkdirSync(dir, { recursive: true });
  kalam(0, 'export', "SELECT 1 AS id, 'other' AS owner", join(dir, 'export1.parquet'));
  kalam(0, 'export', "SELECT 2 AS id, 'named' AS owner", join(dir, 'export[1].parquet'));
  kalam(0, 'import', join(dir, 'export[1].parquet'), 'notes');
  assert.deepEqual(await rowsOf('notes'), [['(2,named)']]);

  writeFileSync(join(server.dir, 'cut.parquet'), readFileSync(sample('pandas')).subarray(0, 500));
  assert.match(kalam(1, 'import', 'cut.parquet', 'notes'), /cut\.parquet/);
});

test('an index that pandas stores as a range stops the import, unless the table has no column for it', async () => {
  const file = sample('pandas_index'); // set_index('id') with the ids 10 to 12
  const problem = /the index "id" as a range[^]*reset_index\(\)/;
  await server.root().all('CREATE SHARED TABLE keyed (id SERIAL, v TEXT); CREATE SHARED TABLE unkeyed (v TEXT)');
  assert.match(kalam(1, 'import', file, 'indexed', '--create', 'shared', '--yes'), problem);
  assert.match(kalam(1, 'import', file, 'keyed'), problem);
  kalam(0, 'import', file, 'unkeyed');
  kalam(0, 'import', file, 'keyed (v)');
});

test('a UUID has 16 bytes in a BYTEA column', async () => {
  await server.root().all('CREATE SHARED TABLE uuids (id INT, v BYTEA)');
  kalam(0, 'export', "SELECT 1 AS id, '941bef1b-268a-412f-81b8-abecff3497e7'::uuid AS v", 'uuid.parquet');
  kalam(0, 'import', 'uuid.parquet', 'uuids');
  assert.equal(await server.root().value("SELECT encode(v, 'hex') FROM uuids"), '941bef1b268a412f81b8abecff3497e7');
});
