// Tests kalamdb-server --verify-backup, which lists the contents of a backup and checks that it can be restored.
// Also in test: encrypted
import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { awaitJob, flush, verifyBackup } from '../lib/cold.js';
import { Server } from '../lib/server.js';

function verify(path: string, cwd = '/'): { code: number | null; out: string[]; err: string } {
  const { status, stdout, stderr } = verifyBackup(path, cwd);
  return { code: status, out: stdout.trimEnd().split('\n'), err: stderr };
}

test('--verify-backup lists the contents of a backup and detects corrupt or missing files', async () => {
  const server = await Server.start();
  const root = server.root();
  const ann = await server.createUser('ann');
  await root.all(`CREATE NAMESPACE v;
    CREATE TABLE v.notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE INDEX notes_body ON v.notes (body);
    CREATE TABLE v.items (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');
    CREATE TABLE v.empty (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');
    CREATE TABLE v.live (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600);
    CREATE VIEW v.shown AS SELECT count(*) AS n FROM v.items;
    INSERT INTO v.items SELECT i FROM generate_series(1, 3000) AS g(i)`);
  await ann.ok("INSERT INTO v.notes SELECT i, 'n' || i FROM generate_series(1, 2500) AS g(i)");
  await flush(root, 'v.notes');
  await ann.ok('DELETE FROM v.notes WHERE id <= 10');
  await ann.ok("INSERT INTO v.notes VALUES (1, 'again')");
  const backup = async (sql: string) =>
    assert.equal((await awaitJob(root, /Job ID: (\S+)$/.exec(await root.message(sql))![1]!)).status, 'completed');
  await backup("BACKUP DATABASE TO 'all'");
  await backup("BACKUP DATABASE v TO 'v'");
  await server.stop();

  const full = verify('all', server.dir);
  assert.equal(full.code, 0, full.err);
  assert.equal(full.err, '', 'no progress is printed without a terminal');
  assert.match(full.out[0]!, /^Backup of the whole database as of 20\d\d-\S+, made by KalamDB \d/);
  assert.deepEqual(
    full.out.filter((line) => line.startsWith('  v.')),
    [
      '  v.empty: 0 row(s)',
      '  v.items: 3000 row(s)',
      '  v.live: a STREAM table, empty',
      '  v.notes: 2491 row(s) of 1 user(s)',
      '  v.shown: a view',
    ],
  );
  assert.match(full.out.at(-2)!, / 2 user\(s\), 0 backup schedule\(s\)$/);
  assert.match(full.out.at(-1)!, /^\d+ file\(s\), \d+ bytes: the backup is complete and can be restored$/);
  const one = verify(join(server.dir, 'v'));
  assert.deepEqual([one.code, /namespace v as of/.test(one.out[0]!)], [0, true], one.out.join());

  const files = readdirSync(join(server.dir, 'v/data'));
  assert.ok(files.length > 3);
  for (const file of files) {
    const path = join(server.dir, 'bad/data', file);
    cpSync(join(server.dir, 'v'), join(server.dir, 'bad'), { recursive: true });
    const bytes = readFileSync(path);
    bytes[bytes.length >> 1]! ^= 1;
    writeFileSync(path, bytes);
    const { code, err } = verify(join(server.dir, 'bad'));
    assert.equal(code, 1);
    assert.match(err, new RegExp(`corrupt: file data/${file} has the wrong checksum`));
    rmSync(path);
    assert.match(verify(join(server.dir, 'bad')).err, new RegExp(`corrupt: file data/${file} is missing`));
  }
  for (const [path, pattern] of [
    ['/nowhere', /no readable backup in/],
    [server.dir, /no backup in/],
  ] as const) {
    const { code, err } = verify(path);
    assert.equal(code, 1);
    assert.match(err, pattern);
  }
});
