// Tests that data in an unsupported format is rejected and left unchanged. cluster/upgrade.test.ts covers clusters.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { verifyBackup } from '../lib/cold.js';
import { PATIENCE_MS } from '../lib/random.js';
import { build, cleanEnv, Server, serverBinary } from '../lib/server.js';

/** Returns the name, size and change time of a directory and of everything below it. */
function listing(dir: string): string[] {
  return ['.', ...readdirSync(dir, { recursive: true, encoding: 'utf8' })].sort().map((name) => {
    const { size, ctimeNs } = statSync(join(dir, name), { bigint: true });
    return `${name} ${size} ${ctimeNs}`;
  });
}

/** Checks that both a start and --check fail with the message, and change no file. */
function assertRejected(server: Server, message: RegExp): void {
  const before = listing(server.dataDir);
  for (const args of [['--listen', '127.0.0.1:0'], ['--check']]) {
    const { status, stderr } = spawnSync(serverBinary, ['--data', server.dataDir, ...args], {
      cwd: server.dir,
      env: cleanEnv(server.dir, {}),
      encoding: 'utf8',
      timeout: PATIENCE_MS,
    });
    assert.equal(status, 1);
    assert.match(stderr, message);
    assert.deepEqual(listing(server.dataDir), before);
  }
}

test('a data directory in an unsupported format is rejected and left unchanged', async () => {
  const server = await Server.start();
  await server.root().all('CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)');
  await server.kill();
  const file = join(server.dataDir, 'format');
  const format = Number(readFileSync(file, 'utf8'));

  rmSync(file);
  assertRejected(server, /has format 11 or older, but the oldest .* is 26\nHINT: Run kalam dump/);
  writeFileSync(file, '25\n');
  assertRejected(server, /has format 25, but the oldest .* is 26\n/);
  writeFileSync(file, 'twelve');
  assertRejected(server, /format is corrupt/);

  // The next version reads the data, and records its own format.
  writeFileSync(file, `${format}\n`);
  server.binary = join(build, 'tests/kalamdb-server-next');
  await server.start();
  assert.deepEqual(await server.root().rows('SELECT id FROM t'), [[1]]);
  await server.stop();
  assertRejected(server, new RegExp(`has format ${format + 1}, but the newest .* is ${format}\n`));
});

test('a backup in an older format is rejected and left unchanged', async () => {
  const server = await Server.start();
  const dir = join(server.dir, 'old');
  mkdirSync(join(dir, 'data'), { recursive: true });
  writeFileSync(join(dir, 'backup.json'), '{\n"format": 3,\n"files": [],\n"xxh3": "41e638f58d7e5bf2"\n}\n');
  const before = listing(dir);

  const message = /the backup in \S+ has format 3, but the oldest format that this server supports is \d+/;
  await server.root().fail(`RESTORE DATABASE FROM '${dir}'`, undefined, message);
  assert.match(verifyBackup(dir, server.dir).stderr, message);
  assert.deepEqual(listing(dir), before);
  await server.stop();
});
