// Injects failures and crashes while files are uploaded and removed. Afterward, every row must have its file and every
// file must have a row. A full disk must be reported as DISK_FULL.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { checkData } from '../lib/cold.js';
import { untilErased } from '../lib/erasure.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import {
  download,
  filesBelow,
  filesWith,
  uploadFails,
  storedName,
  upload,
  uploadOk,
  type Reference,
} from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { describe, longIf, test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';

const points = [
  'store.commit',
  'store.committed',
  'file.stage.write',
  'blob.fs.sync',
  'blob.fs.write',
  'garbage.remove',
  'garbage.forget',
];
const insert = "INSERT INTO f.docs VALUES ($1, FILE('a'))";

async function setUp(root: Client): Promise<void> {
  await root.all("CREATE NAMESPACE f; CREATE TABLE f.docs (id BIGINT PRIMARY KEY, scan FILE) WITH (TYPE = 'USER')");
}

/**
 * Inserts four rows with an uploaded file each, then a row that repeats the first key, and ignores errors. Returns the
 * ids of the acknowledged rows.
 */
async function uploadFiles(root: Client): Promise<Set<number>> {
  const acked = new Set<number>();
  for (let id = 1; id <= 4; id++) {
    const reply = await upload(root, insert, { a: new File([`${id} `.repeat(9000)], 'a.txt') }, [id]).catch(
      () => undefined,
    );
    if (reply?.status === 'success') {
      acked.add(id);
    }
  }
  await upload(root, insert, { a: '1 unless there is one' }, [1]).catch(() => undefined);
  return acked;
}

/** Asserts that the acknowledged rows exist, and that the stored files are exactly those that the rows reference. */
async function assertConsistent(server: Server, acked: Set<number>): Promise<void> {
  const root = server.root();
  const rows = (await root.rows('SELECT id, scan FROM f.docs ORDER BY id')).map(
    ([id, scan]) => [Number(id), JSON.parse(scan as string)] as [number, Reference],
  );
  assert.ok(
    [...acked].every((id) => rows.some(([n]) => n === id)),
    `${[...acked]} in ${rows.map(([id]) => id)}`,
  );
  for (const [id, ref] of rows) {
    const file = await download(root, server.url, 'f.docs', { sub: ref.sub, at: ref.id });
    assert.ok((await file.text()).startsWith(`${id} `));
  }
  // With a master key, paths contain neither the user's id nor the file's name.
  const encrypted = process.env.KL_IT_ENCRYPT,
    users = join(server.dataDir, 'storage/user');
  const names = rows.map(([, ref]) => `root/f/docs/${ref.sub}/${encrypted ? ref.id : storedName(ref)}`).sort();
  await eventually(() =>
    assert.deepEqual(
      filesBelow(users).map((f) => f.replace(/^\w{16}\.\.\d+/, 'root')),
      names,
    ),
  );
}

describe('files with fault injection', { concurrency: 2 }, () => {
  const random = seeded('files and faults');
  for (const point of points) {
    for (const suffix of ['', '!']) {
      const list = longIf(point !== 'store.commit' && point + suffix !== 'garbage.remove!');
      test(`rows and files stay consistent after a ${suffix ? 'crash' : 'failure'} at ${point}`, { list }, async () => {
        for (let round = 0; round < scaled(1); round++) {
          const server = await Server.start();
          await setUp(server.root());
          await server.stop();
          const fault = `${point}:${random.int(8) + 1}${suffix}`;
          const faulty = await Server.start({ dir: server.dir, env: { KALAMDB_FAULT: fault } }).catch(() => undefined);
          const acked = faulty ? await uploadFiles(faulty.root()) : new Set<number>();
          await faulty?.kill();
          assert.match(checkData(server.dataDir), /no problems found/, fault);
          await server.start();
          await assertConsistent(server, acked);
          await server.stop();
          rmSync(server.dir, { recursive: true });
        }
      });
    }
  }

  test('an upload fails with DISK_FULL, and the next one succeeds', { singleGroup: 'server internals' }, async () => {
    const server = await Server.start({ env: { KALAMDB_FAULT: 'file.stage.write:1' } });
    await setUp(server.root());
    await uploadFails('DISK_FULL', /No space left on device/, server.root(), insert, { a: 'x' }, [1]);
    await uploadOk(server.root(), insert, { a: '1 x' }, [1]);
    await assertConsistent(server, new Set([1]));
    await server.stop();
  });

  test('a slow deletion does not delay KILL TRANSACTION', { singleGroup: 'server internals' }, async () => {
    const server = await Server.start({ env: replaceableFaults });
    const root = server.root();
    await setUp(root);
    await uploadOk(root, insert, { a: '1 x' }, [1]);
    const deletion = await hold([server], 'garbage.remove');
    assert.equal((await upload(root, insert, { a: 'a duplicate key' }, [1])).status, 'error');
    await deletion.reached();

    const holder = await OpenTransaction.begin(root, 'BEGIN; SELECT * FROM f.docs FOR UPDATE');
    await root.ok(`KILL TRANSACTION '${holder.id}'`);
    await eventually(() => root.ok('SELECT * FROM f.docs FOR UPDATE NOWAIT'));

    await deletion.release();
    await assertConsistent(server, new Set([1]));
    await server.stop();
  });
});

test("an upload that reaches the storage late in its user's erasure leaves no file", {
  singleGroup: 'server internals',
}, async () => {
  await using server = await Server.start({ env: replaceableFaults });
  await setUp(server.root());
  const ann = await server.createUser('ann');
  const held = await hold([server], 'file.put');
  const failure = assert.rejects(uploadOk(ann, insert, { a: 'a secret' }, [1]));
  await held.reached();
  await server.root().ok('DROP USER ann IMMEDIATELY');
  await eventually(async () =>
    assert.match(String(await server.root().rows('SELECT message FROM system.jobs')), /Scrubbing/),
  );
  await held.release();
  await failure;
  await untilErased(server.root(), 'ann');
  await settle(server);
  const stored = () => filesWith(join(server.dataDir, 'storage'), (content) => content.includes('a secret'));
  await eventually(() => assert.deepEqual(stored(), []));
});
