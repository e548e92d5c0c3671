// Reads archives and exports of extreme values with Arrow, whose Parquet reader is stricter than DuckDB's.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { globSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { awaitJob, flush } from '../it/lib/cold.js';
import { scaled, seeded } from '../it/lib/random.js';
import { Server, cleanEnv, cliBinary } from '../it/lib/server.js';
import { unzip } from '../it/lib/zip.js';
import { installed, missing, root } from './example.js';

/** A literal, and its text from pyarrow_read.py. If that is undefined, it depends on the kind of file. */
type Value = [literal: string, read?: string];

const same = (...literals: string[]): Value[] => literals.map((literal) => [literal, literal]);
const opaque = (...literals: string[]): Value[] => literals.map((literal) => [literal]);
const integers = (bits: bigint) => same(...[-(2n ** (bits - 1n)), 2n ** (bits - 1n) - 1n, 0n, -1n, 1n].map(String));
const decimals = (precision: number, scale: number) => {
  const largest = `${'9'.repeat(precision - scale)}.${'9'.repeat(scale)}`;
  return same(largest, `-${largest}`, `0.${'0'.repeat(scale)}`);
};
const floats = (largest: string): Value[] => [
  ...same('Infinity', '-Infinity', 'NaN', '1.5'),
  ...opaque(largest, `-${largest}`),
];
const timestamps: Value[] = [
  ['infinity', '9223372036854775807'],
  ['-infinity', '-9223372036854775807'],
  ['0001-01-01 00:00:00', '-62135596800000000'],
  ['9999-12-31 23:59:59.999999', '253402300799999999'],
];
const VALUES: Record<string, Value[]> = {
  BOOLEAN: same('true', 'false'),
  SMALLINT: integers(16n),
  INT: integers(32n),
  BIGINT: integers(64n),
  REAL: floats('3.4028235e38'),
  DOUBLE: floats('1.7976931348623157e308'),
  'DECIMAL(4,1)': decimals(4, 1),
  'DECIMAL(9,2)': decimals(9, 2),
  'DECIMAL(18,3)': decimals(18, 3),
  'DECIMAL(38,10)': decimals(38, 10),
  'DECIMAL(65,30)': opaque('99999999999999999999.999999999999999999', '-1e-18'),
  NUMERIC: opaque('9'.repeat(28), '-1e-10'),
  TEXT: same('', 'é😀', 'x'.repeat(300)),
  BYTES: [
    ['', ''],
    ['\\x00ff', '00ff'],
  ],
  UUID: same('0'.repeat(32), 'f'.repeat(32)),
  DATE: [
    ['infinity', '2147483647'],
    ['-infinity', '-2147483647'],
    ['0001-01-01', '-719162'],
    ['9999-12-31', '2932896'],
  ],
  TIME: [
    ['00:00:00', '0'],
    ['23:59:59.999999', '86399999999'],
  ],
  TIMESTAMP: timestamps,
  TIMESTAMPTZ: timestamps,
  INTERVAL: opaque('178000000 years', '-178000000 years', '1 microsecond'),
  JSON: same('{}', '[1e400]'),
  INET: opaque('0.0.0.0/0', 'ffff::ffff'),
  TSVECTOR: opaque('', 'a:16383A'),
  'EMBEDDING(2)': same('[1.5, -2.0]', '[0.0, 65536.0]'),
  VECTOR: opaque('[1]', '[3e38, -3e38]'),
  'INT[]': opaque('{}', '{-2147483648,2147483647,NULL}'),
};

const random = seeded('pyarrow');

// One column of 32-bit integers changes the encodings of the whole file.
const all = Object.keys(VALUES);
const tables = [all, all.filter((type) => type !== 'INT' && type !== 'DATE'), ['INT'], ['DATE']];

for (let round = 0; round < scaled(1); round++) {
  for (const [i, types] of tables.entries()) {
    test(`pyarrow reads table ${i} of round ${round}`, { skip: missing('pyarrow') }, async () => {
      await using server = await Server.start(); // an account can export its data once a day
      const admin = server.root();
      const name = 'extremes';
      const rows = Array.from({ length: random.pick([5, 130, 2_100]) }, () =>
        types.map((type) => (random.chance(0.1) ? null : random.pick(VALUES[type]))),
      );
      const literals = rows.map((row, id) => `(${id}, ${row.map((v) => (v ? `'${v[0]}'` : 'NULL'))})`);
      await admin.ok(`CREATE USER TABLE ${name} (id BIGINT PRIMARY KEY, ${types.map((type, k) => `c${k} ${type}`)})`);
      for (let from = 0; from < rows.length; from += 500) {
        await admin.ok(`INSERT INTO ${name} VALUES ${literals.slice(from, from + 500)}`);
      }

      const hot = await admin.rows(`SELECT * FROM ${name} ORDER BY id`);
      await flush(admin, `default.${name}`);
      assert.deepEqual(await admin.rows(`SELECT * FROM ${name} ORDER BY id`), hot);

      const archives = globSync(join(server.dataDir, `storage/**/${name}*/**/*.parquet`));
      assert.equal(archives.length, 1);
      const [ofCli, ofUser] = ['cli', 'user'].map((kind) => join(server.dir, `${name}-${kind}.parquet`));
      execFileSync(cliBinary, ['-p', String(server.port), 'export', name, ofCli], {
        cwd: server.dir,
        env: cleanEnv(server.dir),
      });
      await awaitJob(admin, /UE-\w+/.exec(await admin.message('EXPORT USER DATA'))![0]);
      const [{ download_url }] = await admin.objects('SHOW EXPORT');
      const reply = await fetch(String(download_url), { headers: { authorization: `Bearer ${server.rootToken()}` } });
      writeFileSync(ofUser, unzip(Buffer.from(await reply.arrayBuffer())).get(`default.${name}.parquet`)!);

      const files = [...archives, ofCli, ofUser];
      const script = join(root, 'tests/clients/pyarrow_read.py');
      const output = execFileSync(installed('pyarrow', 'bin/python'), [script, ...files], {
        encoding: 'utf8',
        maxBuffer: 1 << 28,
      });
      for (const [n, line] of output.trim().split('\n').entries()) {
        const columns: Record<string, (string | null)[]> = JSON.parse(line);
        assert.equal(columns.id.length, rows.length, files[n]);
        for (const [position, id] of columns.id.entries()) {
          for (const [k, value] of rows[Number(id)].entries()) {
            const read = columns[`c${k}`][position];
            assert.equal(read, value && (value[1] ?? read ?? 'not NULL'), `${types[k]} of row ${id} in ${files[n]}`);
          }
        }
      }
    });
  }
}
