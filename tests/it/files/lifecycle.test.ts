// Tests that files follow their rows through backup, export, erasure, DROP TABLE and crashes, and that they work in
// remote storages.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { checkData, checkServer, awaitJob, flush } from '../lib/cold.js';
import {
  download,
  filesBelow,
  filesWith,
  reference,
  uploadFails,
  storedName,
  upload,
  uploadOk,
  type Reference,
} from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { startS3, type ObjectStore } from '../lib/objectstores.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { FaultyStore } from '../lib/faultystore.js';
import { describe, test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

const insert = "INSERT INTO f.docs (id, scan) VALUES ($1, FILE('a'))";
const all = 'SELECT id, scan FROM f.docs WHERE scan IS NOT NULL ORDER BY id';

async function setUp(root: Client): Promise<void> {
  await root.all(`CREATE NAMESPACE f;
    CREATE TABLE f.docs (id BIGINT PRIMARY KEY, scan FILE, n INT DEFAULT 0) WITH (TYPE = 'USER')`);
}
const text = async (client: Client, ref: Reference, table = 'f.docs'): Promise<string> => {
  const reply = await download(client, client.url, table, { sub: ref.sub, at: storedName(ref) });
  return reply.status === 200 ? await reply.text() : `${reply.status}`;
};
const job = async (root: Client, sql: string): Promise<void> => {
  const id = /Job ID: (\S+)/.exec(await root.message(sql))![1]!;
  const row = await awaitJob(root, id);
  assert.equal(row.status, 'completed', JSON.stringify(row));
};

describe('files and their rows', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  let ann: Client;
  let bob: Client;
  const stored = (user = '') =>
    filesBelow(join(server.dataDir, 'storage/user', user)).filter((f) => !/batch|manif/.test(f));
  before(async () => {
    server = await Server.start();
    root = server.root();
    await setUp(root);
    ann = await server.createUser('ann');
    bob = await server.createUser('bob');
    for (const client of [ann, bob]) {
      for (let i = 0; i < 4; i++) {
        await uploadOk(client, insert, { a: new File([`${client.user} ${i % 3}`], `${i}.txt`) }, [i]);
      }
    }
  });
  after(async () => {
    await server.stop();
  });
  const texts = async (client: Client) =>
    await Promise.all((await client.rows(all)).map(([, ref]) => text(client, JSON.parse(ref as string))));
  const annsTexts = ['ann 0', 'ann 1', 'ann 2', 'ann 0'];

  test('archived rows keep their files until the rows are deleted', async () => {
    await flush(root, 'f.docs');
    assert.deepEqual(await texts(ann), annsTexts);
    const ref = await reference(ann, 'SELECT scan FROM f.docs WHERE id = 1');
    await ann.ok('UPDATE f.docs SET n = 1 WHERE id = 1');
    assert.equal(await text(ann, ref), 'ann 1');
    await ann.ok('DELETE FROM f.docs WHERE id = 1');
    assert.equal(await text(ann, ref), '404');
    await ann.ok('INSERT INTO f.docs VALUES (1, $1)', [JSON.stringify(ref)]);
    assert.equal(await text(ann, ref), 'ann 1');
  });

  test("an export contains the user's files", async () => {
    await ann.ok('EXPORT USER DATA');
    const url = await eventually(async () => {
      const [row] = await ann.objects('SHOW EXPORT');
      assert.equal(row?.status, 'completed', JSON.stringify(row));
      return String(row.download_url);
    });
    const reply = await fetch(url, { headers: { authorization: `Bearer ${ann.token}` } });
    const zip = unzip(Buffer.from(await reply.arrayBuffer()));
    for (const [, cell] of await ann.rows(all)) {
      const ref = JSON.parse(cell as string) as Reference;
      assert.equal(zip.get(`files/f.docs/${ref.id}-${ref.name}`)?.toString(), await text(ann, ref));
    }
    assert.equal([...zip.keys()].filter((name) => name.startsWith('files/')).length, 4);
  });

  test('a backup contains the files, and a restore recovers them', async () => {
    const before = await ann.rows(all);
    await job(root, "BACKUP DATABASE TO 'kept'");
    await ann.ok('DELETE FROM f.docs WHERE TRUE');
    await uploadOk(ann, insert, { a: 'later' }, [9]);
    await job(root, "RESTORE DATABASE FROM 'kept'");
    ann = await server.login('ann');
    bob = await server.login('bob');
    assert.deepEqual(await ann.rows(all), before);
    assert.deepEqual(await texts(ann), annsTexts);
    assert.deepEqual(
      await texts(bob),
      annsTexts.map((t) => t.replace('ann', 'bob')),
    );
    await eventually(() => assert.equal(stored().length, 6, stored().join()));
    await uploadOk(ann, insert, { a: 'ann 2' }, [10]); // content is still deduplicated after a restore
    assert.equal(stored('ann').length, 3);
    await ann.ok('DELETE FROM f.docs WHERE id = 10');
  });

  test("an erasure deletes the user's files, and the receipt counts them", {
    singleGroup: 'server internals',
  }, async () => {
    const [content, name] = [randomUUID(), randomUUID()];
    const filesWithSecret = () => filesWith(server.dataDir, (bytes) => bytes.includes(content) || bytes.includes(name));
    await uploadOk(bob, insert, { a: new File([content], name) }, [50]);
    assert.ok(filesWithSecret().length >= 2);
    await root.ok("DROP USER 'bob' IMMEDIATELY");
    await eventually(async () => {
      const [row] = await root.objects("SELECT * FROM system.erasures WHERE user_id = 'bob'");
      assert.ok(row?.done_at, JSON.stringify(row));
      assert.ok(Number(row.files) >= 4, JSON.stringify(row));
    });
    assert.deepEqual(stored('bob'), []);
    assert.deepEqual(filesWithSecret(), []);
    assert.deepEqual(await texts(ann), annsTexts);
  });

  test('DROP TABLE deletes the files of the table', async () => {
    await root.ok('CREATE TABLE f.more (id BIGINT PRIMARY KEY, scan FILE)');
    await uploadOk(root, "INSERT INTO f.more VALUES (1, FILE('a'))", { a: 'x' });
    const ref = await reference(root, 'SELECT scan FROM f.more');
    assert.equal(await text(root, ref, 'f.more'), 'x');
    await root.ok('DROP TABLE f.more');
    assert.equal(await text(root, ref, 'f.more'), '404');
    await root.ok('DROP TABLE f.docs');
    await eventually(() => assert.deepEqual(stored(), []));
  });

  test('a table that is recreated during uploads references no file of the dropped table', {
    list: 'test-long',
  }, async () => {
    const create = 'CREATE TABLE f.anew (id BIGINT PRIMARY KEY, scan FILE)';
    await root.ok(create);
    for (let i = 0; i < scaled(40); i++) {
      const uploads = Array.from({ length: 8 }, (_, id) =>
        upload(root, "INSERT INTO f.anew VALUES ($1, FILE('a'))", { a: `${id}` }, [id]),
      );
      await root.all(`DROP TABLE f.anew; ${create}`);
      await Promise.all(uploads);
      for (const [id, scan] of await root.rows('SELECT id, scan FROM f.anew')) {
        assert.equal(await text(root, JSON.parse(scan as string), 'f.anew'), id);
      }
    }
  });

  test('DROP COLUMN makes its files unavailable, and --check verifies the remaining files', async () => {
    await root.ok("CREATE TABLE f.kept (id BIGINT PRIMARY KEY, a FILE, b FILE) WITH (TYPE = 'USER')");
    await uploadOk(ann, "INSERT INTO f.kept VALUES (1, FILE('a'), FILE('b'))", { a: 'a stays', b: 'b goes' });
    const b = await reference(ann, 'SELECT b FROM f.kept');
    await assert.rejects(root.ok('ALTER TABLE f.kept ALTER COLUMN b TYPE TEXT'), /cannot change its type from FILE/);
    await root.ok('ALTER TABLE f.kept DROP COLUMN b');
    await server.restart();
    ann = await server.login('ann');
    await eventually(async () => assert.equal(await text(ann, b, 'f.kept'), '404'));
    assert.equal(await text(ann, await reference(ann, 'SELECT a FROM f.kept'), 'f.kept'), 'a stays');
    await server.stop();
    for (const node of server.nodes) assert.match(checkServer(node), /no problems found/);
    const [name] = stored('ann').filter((f) => f.includes('-a.'));
    writeFileSync(join(server.dataDir, 'storage/user/ann', name!), 'changed');
    assert.match(server.nodes.map(checkServer).join(), /does not match its recorded size or checksum/);
    await server.start();
  });
});

test("files count against their user's quota until they are removed", async () => {
  const server = await Server.start({ config: { 'files.user_bytes': 1000 } });
  const root = server.root();
  await setUp(root);
  await root.all(`CREATE TABLE f.short (id BIGINT PRIMARY KEY, scan FILE) WITH (TYPE = 'USER');
    CREATE TABLE f.everybodys (id BIGINT PRIMARY KEY, scan FILE) WITH (TYPE = 'SHARED')`);
  let ann = await server.createUser('ann');
  const bob = await server.createUser('bob');
  const short = "INSERT INTO f.short (id, scan) VALUES ($1, FILE('a'))";
  const full = (have: number, more: number) =>
    uploadFails(
      'FILE_QUOTA_EXCEEDED',
      new RegExp(`"ann" are limited to 1000 bytes .*: ${have} bytes are in use, and ${more} more`),
      ann,
      insert,
      { a: 'x'.repeat(more) },
      [99],
    );
  await uploadOk(ann, insert, { a: 'a'.repeat(300) }, [1]);
  // duplicate content is stored once, but counts toward the quota for each row
  await uploadOk(ann, insert, { a: 'a'.repeat(300) }, [2]);
  await uploadOk(ann, short, { a: 'b'.repeat(300) }, [1]);
  await full(900, 101);
  // A failed upload uses no quota.
  await uploadFails('SQL_EXECUTION_ERROR', /exists/, ann, insert, { a: 'c'.repeat(100) }, [1]);
  await uploadOk(bob, insert, { a: 'd'.repeat(1000) }, [1]);
  await uploadOk(root, "INSERT INTO f.everybodys VALUES (1, FILE('a'))", { a: 'e'.repeat(2000) });
  await server.restart();
  ann = await server.login('ann');
  await ann.ok('DELETE FROM f.docs WHERE id = 1');
  await full(900, 101);
  await root.ok('DROP TABLE f.short');
  await full(600, 401);
  await job(root, "BACKUP DATABASE TO 'kept'");
  await job(root, "RESTORE DATABASE FROM 'kept'");
  ann = await server.login('ann');
  await full(600, 401);
  await uploadOk(ann, insert, { a: 'f'.repeat(400) }, [3]);
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found/);
});

// Kills the server at random times during uploads.
test('a killed server leaves no file without a row, and no row without a file', {
  list: 'test-long',
  singleGroup: 'server internals',
}, async () => {
  const random = seeded('files');
  const server = await Server.start();
  const root = server.root();
  await setUp(root);
  let ann = await server.createUser('ann');
  let id = 0;
  for (let round = 0; round < scaled(2); round++) {
    const send = async () => {
      for (;;) {
        id++;
        await uploadOk(ann, insert, { a: new File([`${id}`.repeat(random.int(3000) + 1)], `${id}.txt`) }, [id]);
      }
    };
    const senders = Array.from({ length: 4 }, () => send().catch(() => undefined));
    const enough = id + 5 + random.int(60);
    await eventually(() => assert.ok(id >= enough));
    await server.kill();
    await Promise.all(senders);
    assert.match(checkData(server.dataDir), /no problems found/);
    await server.start();
    ann = await server.login('ann');
    const dir = join(server.dataDir, 'storage/user/ann/f/docs');
    const refs = (await ann.rows(all)).map(([n, ref]) => [n, JSON.parse(ref as string)] as [string, Reference]);
    for (const [n, ref] of refs) {
      assert.ok((await text(ann, ref)).startsWith(n), n);
    }
    await eventually(() =>
      assert.deepEqual(filesBelow(dir), refs.map(([, ref]) => `${ref.sub}/${storedName(ref)}`).sort()),
    );
  }
  await server.stop();
});

describe('files in a remote storage', { concurrency: false }, () => {
  let store: ObjectStore;
  let proxy: FaultyStore;
  let server: Server;
  let root: Client;
  const quote = (value: unknown) => `'${JSON.stringify(value).replaceAll("'", "''")}'`;
  before(async () => {
    store = await startS3();
    proxy = await FaultyStore.start(String(store.config.endpoint));
    server = await Server.start({
      env: { KALAMDB_STORAGE_CREDENTIALS_SECRET: 'a-secret-of-at-least-32-bytes-for-tests' },
    });
    root = server.root();
    await root.ok(
      `CREATE STORAGE away TYPE ${store.type} BUCKET '${store.bucket}' ` +
        `CREDENTIALS ${quote(store.credentials)} CONFIG ${quote({ ...store.config, endpoint: proxy.endpoint })}`,
    );
    await root.all(
      'CREATE NAMESPACE f; CREATE TABLE f.docs (id BIGINT PRIMARY KEY, scan FILE) ' +
        "WITH (TYPE = 'USER', STORAGE_ID = 'away')",
    );
  });
  after(async () => {
    await server.stop();
    await proxy.stop();
    await store.stop();
  });

  test('a file is uploaded, and is downloaded in full and by range', { singleGroup: 'server internals' }, async () => {
    const content = Buffer.alloc(2_000_000, 'abcdefg');
    await uploadOk(root, insert, { a: new File([content], 'large.bin') }, [1]);
    const ref = await reference(root, 'SELECT scan FROM f.docs');
    const at = { sub: ref.sub, at: ref.id };
    assert.deepEqual(await store.objects(''), [`user/root/f/docs/f0001/${storedName(ref)}`]);
    const whole = await download(root, server.url, 'f.docs', at);
    assert.ok(Buffer.from(await whole.arrayBuffer()).equals(content));
    const part = await download(root, server.url, 'f.docs', at, { headers: { range: 'bytes=1000000-1000009' } });
    assert.equal(part.status, 206);
    assert.equal(await part.text(), content.subarray(1_000_000, 1_000_010).toString());
    await uploadFails('SQL_EXECUTION_ERROR', /already exists/, root, insert, { a: 'y' }, [1]);
    await eventually(async () => assert.equal((await store.objects('')).length, 1));
  });

  test('an access error of the storage is logged but not revealed to users', {
    singleGroup: 'server internals',
  }, async () => {
    const ann = await server.createUser('ann');
    await proxy.inject({ kind: 'status', status: 403, code: 'AccessDenied' });
    await uploadFails('INTERNAL_ERROR', /^(?!.*(away|bucket|f0001))/, ann, insert, { a: 'x' }, [2]);
    await proxy.heal();
    assert.match(server.log(), /cannot write .* 403 AccessDenied/);
  });

  test('a download fails if its content is corrupted in transit', { singleGroup: 'earlier test' }, async () => {
    const ref = await reference(root, 'SELECT scan FROM f.docs');
    await proxy.inject({ kind: 'damage' });
    const reply = await download(root, server.url, 'f.docs', { sub: ref.sub, at: ref.id });
    await assert.rejects(reply.arrayBuffer());
    await proxy.heal();
    assert.match(server.log(), /is corrupt: checksum mismatch/);
  });

  test('an unreachable storage fails the statement, and the server keeps running', {
    singleGroup: 'earlier test',
    list: 'test-long',
  }, async () => {
    await proxy.inject({ kind: 'refuse' });
    await uploadFails('OVERLOADED', /is not responding/, root, insert, { a: 'x' }, [2]);
    assert.deepEqual(await root.rows('SELECT id FROM f.docs'), [['1']]);
    const ref = await reference(root, 'SELECT scan FROM f.docs');
    assert.equal((await download(root, server.url, 'f.docs', { sub: ref.sub, at: ref.id })).status, 503);
    assert.match(server.log(), /storage "away"/);
    assert.equal(readFileSync(server.logFile, 'utf8').includes(store.secret), false);
  });
});
