// Injects failures and crashes while files are uploaded and removed. Afterward, every row must have its file and every
// file must have a row. A full disk must be reported as DISK_FULL.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { check } from './lib/cold.js';
import { download, filesBelow, refused, storedName, upload, uploaded, type Reference } from './lib/files.js';
import type { Client } from './lib/http.js';
import { eventually, scaled, seeded } from './lib/random.js';
import { Server } from './lib/server.js';

const points = [
  'store.commit', 'store.committed', 'file.stage.write', 'blob.fs.sync', 'blob.fs.write', 'garbage.remove',
  'garbage.forget'
];
const insert = "INSERT INTO f.docs VALUES ($1, FILE('a'))";

async function setUp(root: Client): Promise<void> {
  await root.all("CREATE NAMESPACE f; CREATE TABLE f.docs (id BIGINT PRIMARY KEY, scan FILE) WITH (TYPE = 'USER')");
}

/** Uploads four files and one duplicate row, ignoring errors. Returns the ids of the acknowledged rows. */
async function come(root: Client): Promise<Set<number>> {
  const sure = new Set<number>();
  for (let id = 1; id <= 4; id++) {
    const reply = await upload(root, insert, { a: new File([`${id} `.repeat(9000)], 'a.txt') }, [id])
      .catch(() => undefined);
    if (reply?.status === 'success') {
      sure.add(id);
    }
  }
  await upload(root, insert, { a: '1 unless there is one' }, [1]).catch(() => undefined);
  return sure;
}

/** Asserts that the acknowledged rows exist, and that the stored files are exactly those that the rows reference. */
async function fits(server: Server, sure: Set<number>): Promise<void> {
  const root = server.root();
  const rows = (await root.rows('SELECT id, scan FROM f.docs ORDER BY id'))
    .map(([id, scan]) => [Number(id), JSON.parse(scan as string)] as [number, Reference]);
  assert.ok([...sure].every((id) => rows.some(([there]) => there === id)), `${[...sure]} in ${rows.map(([id]) => id)}`);
  for (const [id, ref] of rows) {
    const file = await download(root, server.url, 'f.docs', { sub: ref.sub, at: ref.id });
    assert.ok((await file.text()).startsWith(`${id} `));
  }
  const names = rows.map(([, ref]) => `${ref.sub}/${storedName(ref)}`).sort();
  await eventually(() => assert.deepEqual(filesBelow(join(server.dataDir, 'storage/user/root/f/docs')), names));
}

describe('files with fault injection', { concurrency: 2 }, () => {
  const random = seeded('files and faults');
  for (const point of points) {
    for (const how of ['', '!']) {
      test(`rows and files stay consistent after a ${how ? 'crash' : 'failure'} at ${point}`, async () => {
        for (let round = 0; round < scaled(1); round++) {
          const server = await Server.start();
          await setUp(server.root());
          await server.stop();
          const fault = `${point}:${random.int(8) + 1}${how}`;
          const hurt = await Server.start(
            { dir: server.dir, env: { KALAMDB_FAULT: fault } }).catch(() => undefined);
          const sure = hurt ? await come(hurt.root()) : new Set<number>();
          await hurt?.kill();
          assert.match(check(server.dataDir), /all is well/, fault);
          await server.start();
          await fits(server, sure);
          await server.stop();
          rmSync(server.dir, { recursive: true });
        }
      });
    }
  }

  test('an upload fails with DISK_FULL, and the next one succeeds', async () => {
    const server = await Server.start({ env: { KALAMDB_FAULT: 'file.stage.write:1' } });
    await setUp(server.root());
    await refused('DISK_FULL', /No space left on device/, server.root(), insert, { a: 'x' }, [1]);
    await uploaded(server.root(), insert, { a: '1 x' }, [1]);
    await fits(server, new Set([1]));
    await server.stop();
  });
});
