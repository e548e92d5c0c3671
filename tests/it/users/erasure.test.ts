// Tests DROP USER, the grace period, RESTORE USER and erasure. After an erasure, no file in the data directory contains
// any data that the user stored.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import { filesWith } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { startGcs } from '../lib/objectstores.js';
import { eventually, jitter, long, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { FaultyStore } from '../lib/faultystore.js';
import { describe, test } from '../lib/test.js';

const password = 'Long-Enough-7!';

// A marker to search for in files: random bytes, which are still found in compressed data because they are
// incompressible, and a random word for places that store text verbatim.
interface Canary {
  bytes: Buffer;
  word: string;
}
const canary = (): Canary => ({ bytes: randomBytes(96), word: `canary${randomBytes(12).toString('hex')}` });
const literal = (c: Canary) => `X'${c.bytes.toString('hex')}'`;

// Returns the files under `dir` that contain the canary (a random marker). Searches only for the middle of its bytes,
// because a file format may cut off either end.
const filesWithCanary = (dir: string, c: Canary) =>
  filesWith(dir, (content) => content.includes(c.bytes.subarray(16, 48)) || content.includes(c.word));

async function setUp(root: Client): Promise<void> {
  await root.all(`CREATE NAMESPACE e;
    CREATE TABLE e.notes (id TEXT PRIMARY KEY, word TEXT, raw BYTES, n INT) WITH (TYPE = 'USER');
    CREATE INDEX notes_word ON e.notes (word);
    CREATE TABLE e.words (id INT PRIMARY KEY, word TEXT) WITH (TYPE = 'USER');
    CREATE INDEX words_text ON e.words USING text (word);
    CREATE TABLE e.wall (id TEXT PRIMARY KEY, word TEXT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC')`);
}
// Writes rows that are archived, updated, deleted and hot, and a deleted row with a canary (a random marker) as its
// key. Returns the canary of each.
async function fill(root: Client, client: Client): Promise<Canary[]> {
  const [cold, changed, deleted, hot, key] = Array.from({ length: 5 }, canary);
  const insert = (c: Canary, id: string) =>
    client.ok(`INSERT INTO e.notes VALUES ('${id}', '${c.word}', ${literal(c)}, 0)`);
  await insert(cold, 'cold');
  await insert(changed, 'changed');
  await insert(deleted, 'deleted');
  await flush(root, 'e.notes');
  await client.ok("UPDATE e.notes SET word = 'x', raw = X'00' WHERE id = 'changed'");
  await client.ok("DELETE FROM e.notes WHERE id = 'deleted'");
  await insert(hot, 'hot');
  await insert(key, key.word);
  await client.ok(`DELETE FROM e.notes WHERE id = '${key.word}'`);
  return [cold, changed, deleted, hot, key];
}
// Inserts and searches enough rows with a random marker word that the word is written to the text index. Returns the
// marker.
async function fillWords(client: Client): Promise<Canary> {
  const indexed = canary();
  await client.ok(`INSERT INTO e.words SELECT i, '${indexed.word}' FROM generate_series(1, 1000) s(i)`);
  assert.equal((await client.rows(`SELECT id FROM e.words WHERE word @@ '${indexed.word}'`)).length, 1000);
  return indexed;
}
const receipts = (root: Client, user: string) =>
  root.objects(`SELECT * FROM system.erasures WHERE user_id = '${user}' ORDER BY requested_at`);
async function waitForErasure(root: Client, user: string): Promise<void> {
  await eventually(async () =>
    assert.ok(
      (await receipts(root, user)).at(-1)?.done_at,
      JSON.stringify([
        await receipts(root, user),
        await root.rows("SELECT * FROM system.jobs WHERE job_type = 'user_cleanup'"),
      ]),
    ),
  );
}
async function login(server: Server, user: string): Promise<number> {
  const reply = await fetch(`${server.url}/v1/api/auth/login`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ user, password }),
  });
  return reply.status;
}

describe('a dropped user', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  let ann: Client;
  let bob: Client;
  let canaries: Canary[];
  let bobs: Canary[];
  before(async () => {
    server = await Server.start();
    root = server.root();
    await setUp(root);
    ann = await server.createUser('ann');
    bob = await server.createUser('bob');
    canaries = [...(await fill(root, ann)), await fillWords(ann)];
    bobs = await fill(root, bob);
  });
  after(async () => {
    await server.stop();
  });

  test('is locked out immediately and can be restored with all data', async () => {
    assert.equal(await root.message("DROP USER 'ann'"), "User 'ann' dropped (soft delete)");
    assert.equal((await ann.sql('SELECT 1')).http, 401);
    assert.equal(await login(server, 'ann'), 401);
    await root.fail("EXECUTE AS USER 'ann' (SELECT * FROM e.notes)", undefined, /dropped/);
    await root.fail("CREATE USER 'ann' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'", undefined, /already exists/);
    assert.deepEqual(await receipts(root, 'ann'), []);
    assert.equal(await root.message("RESTORE USER 'ann'"), "User 'ann' restored");
    assert.equal((await ann.sql('SELECT 1')).http, 401); // old tokens remain invalid
    ann = await server.login('ann');
    assert.deepEqual(await ann.rows('SELECT id FROM e.notes ORDER BY id'), [['changed'], ['cold'], ['hot']]);
    await root.fail("RESTORE USER 'ann'", undefined, /has not been dropped/);
    await root.fail("RESTORE USER 'nobody'", undefined, /not found/);
    await ann.fail("RESTORE USER 'bob'", 'PERMISSION_DENIED');
  });

  test('is erased from every file of the data directory', async () => {
    await root.ok("ALTER USER 'ann' SET EMAIL 'canary-mail@example.org'");
    await ann.message('EXPORT USER DATA');
    await eventually(async () => assert.equal((await ann.objects('SHOW EXPORT'))[0].status, 'completed'));
    for (const c of canaries) {
      assert.notDeepEqual(filesWithCanary(server.dataDir, c), [], 'the canary is found before the erasure');
    }
    const message = await root.message("DROP USER 'ann' IMMEDIATELY");
    const id = /^User 'ann' dropped, all its data is being erased\. Job ID: (UC-[0-9a-f]{12})$/.exec(message)?.[1];
    assert.ok(id, message);
    await waitForErasure(root, 'ann');
    for (const c of canaries) {
      assert.deepEqual(filesWithCanary(server.dataDir, c), []);
    }
    assert.deepEqual(
      filesWith(server.dataDir, (f) => f.includes('canary-mail')),
      [],
    );
    assert.deepEqual(
      (readdirSync(server.dataDir, { recursive: true }) as string[]).filter((f) => f.split('/').includes('ann')),
      [],
    );
    const [receipt] = await receipts(root, 'ann');
    assert.equal(receipt.job_id, id);
    assert.equal(receipt.files, '3'); // two segments and one export
    assert.ok(Number(receipt.rows) >= 5 && Number(receipt.bytes) > 500, JSON.stringify(receipt));
    assert.match(String(receipt.sha256), /^[0-9a-f]{64}$/);
    assert.deepEqual(await root.rows("SELECT user_id FROM system.users WHERE user_id = 'ann'"), []);
  });

  test('is erased without affecting other users', async () => {
    assert.deepEqual(await bob.rows('SELECT id FROM e.notes ORDER BY id'), [['changed'], ['cold'], ['hot']]);
    assert.deepEqual(await bob.rows(`SELECT id FROM e.notes WHERE word = '${bobs[0].word}'`), [['cold']]);
    assert.notDeepEqual(filesWithCanary(server.dataDir, bobs[0]), []);
  });

  test('passes no data to a new user of the same name', async () => {
    const old = ann;
    ann = await server.recreateUser('ann');
    assert.equal((await old.sql('SELECT 1')).http, 401);
    assert.deepEqual(await ann.rows('SELECT * FROM e.notes'), []);
    for (const id of ['cold', 'changed', 'hot']) {
      assert.deepEqual(await ann.rows(`SELECT * FROM e.notes WHERE id = '${id}'`), []);
    }
    await ann.ok("INSERT INTO e.notes VALUES ('cold', 'again', X'00', 1)");
    await ann.ok('EXPORT USER DATA');
    await root.ok("DROP USER 'ann' IMMEDIATELY");
    await waitForErasure(root, 'ann');
    assert.equal((await receipts(root, 'ann')).length, 2);
  });

  test('leaves its rows in SHARED tables after the erasure', async () => {
    const sam = await server.createUser('sam', 'service');
    await sam.ok("INSERT INTO e.wall VALUES ('1', 'public post')");
    await root.ok("DROP USER 'sam'");
    await root.ok("DROP USER 'sam' IMMEDIATELY"); // skips the rest of the grace period
    await waitForErasure(root, 'sam');
    assert.deepEqual(await root.rows('SELECT word FROM e.wall'), [['public post']]);
    await root.fail("DROP USER 'sam' IMMEDIATELY", undefined, /not found/);
    assert.deepEqual(
      await root.rows(
        "SELECT ip_address, details FROM system.audit_log WHERE actor_user_id = 'sam' AND (ip_address IS NOT NULL " +
          'OR details IS NOT NULL)',
      ),
      [],
    );
  });
});

describe('erasure in a non-default storage', { singleGroup: 'server internals', concurrency: false }, () => {
  test('deletes segments, their cached copies and orphaned files', async () => {
    const server = await Server.start({ config: { 'storage.cold_cache_bytes': 0 } });
    try {
      const root = server.root();
      const base = join(server.dir, 'archive');
      await root.all(`CREATE NAMESPACE e;
        CREATE STORAGE far TYPE filesystem NAME 'Far' BASE_DIRECTORY '${base}' USER_TABLES_TEMPLATE
        '{namespace}/{tableName}/{userId}/';
        CREATE TABLE e.notes (id TEXT PRIMARY KEY, word TEXT, raw BYTES, n INT)
        WITH (TYPE = 'USER', STORAGE_ID = 'far')`);
      const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
      const canaries = [await fill(root, ann), await fill(root, bob)];
      for (const client of [ann, bob]) {
        assert.equal(await client.value("SELECT n FROM e.notes WHERE id = 'cold'"), 0);
      }
      const dirs = [base, join(server.dataDir, 'cache')];
      assert.ok(
        dirs.every((dir) => filesWithCanary(dir, canaries[0][0]).length > 0),
        'segment and cached copy exist',
      );
      writeFileSync(join(base, 'e/notes/ann/batch-77.parquet'), canaries[0][0].bytes);
      await root.ok("DROP USER 'ann' IMMEDIATELY");
      await waitForErasure(root, 'ann');
      for (const c of canaries[0]) {
        assert.deepEqual([filesWithCanary(base, c), filesWithCanary(server.dataDir, c)], [[], []]);
      }
      assert.deepEqual(readdirSync(join(base, 'e/notes')), ['bob']);
      assert.ok(
        dirs.every((dir) => filesWithCanary(dir, canaries[1][0]).length > 0),
        "the other user's files remain",
      );
    } finally {
      await server.stop();
    }
  });
});

describe('erasure with an unreachable storage', {
  singleGroup: 'exact output',
  list: 'test-long',
  concurrency: false,
}, () => {
  let server: Server;
  let root: Client;
  let store: Awaited<ReturnType<typeof startGcs>>;
  let proxy: FaultyStore;
  const config = {
    'jobs.max_retries': 100,
    'jobs.retry_backoff_ms': 50,
  };
  before(async () => {
    store = await startGcs();
    proxy = await FaultyStore.start(String(store.config.endpoint));
    server = await Server.start({
      config,
      env: { KALAMDB_STORAGE_CREDENTIALS_SECRET: 'a-secret-of-at-least-32-bytes-for-tests' },
    });
    root = server.root();
    await setUp(root);
    await createStorage();
  });
  after(async () => {
    await server.stop();
    await proxy.stop();
    await store.stop();
  });

  async function createStorage(): Promise<void> {
    await root.ok(
      `CREATE STORAGE far TYPE gcs BUCKET '${store.bucket}' CREDENTIALS '${JSON.stringify(store.credentials)}` +
        `' CONFIG '${JSON.stringify({ endpoint: proxy.endpoint })}'`,
    );
    await root.ok(
      "CREATE TABLE e.away (id TEXT PRIMARY KEY, word TEXT, raw BYTES) WITH (TYPE = 'USER', STORAGE_ID = 'far')",
    );
  }

  // Creates a user and erases it while the storage is unreachable. Asserts that all local data is deleted and that the
  // receipt lists the storage as outstanding.
  async function eraseDuringOutage(user: string): Promise<void> {
    const client = await server.createUser(user);
    const canaries = await fill(root, client);
    const remote = canary();
    await client.ok(`INSERT INTO e.away VALUES ('1', '${remote.word}', ${literal(remote)})`);
    await flush(root, 'e.away');
    assert.equal(await client.value('SELECT word FROM e.away'), remote.word); // caches a local copy of the segment
    await proxy.inject({ kind: 'refuse' });
    await root.ok(`DROP USER '${user}' IMMEDIATELY`);
    await eventually(async () => assert.equal((await receipts(root, user))[0].outstanding, 'far'));
    for (const c of [...canaries, remote]) {
      assert.deepEqual(filesWithCanary(server.dataDir, c), []);
    }
    const [receipt] = await receipts(root, user);
    assert.equal(receipt.done_at, null);
    assert.equal(store.gcs.objects.size, 2);
    await eventually(async () => {
      const [job] = await root.objects(
        `SELECT status, max_retries, exception_trace FROM system.jobs WHERE job_id = '${String(receipt.job_id)}'`,
      );
      assert.deepEqual([job.status, job.max_retries], ['retrying', 100]);
      assert.match(String(job.exception_trace), /storage "far"/);
    });
    await root.fail(`CREATE USER '${user}' WITH PASSWORD '${password}' ROLE 'user'`, undefined, /already exists/);
  }

  test('deletes local data immediately, and remote data when the storage recovers', async () => {
    await eraseDuringOutage('ann');
    await server.restart();
    assert.equal((await receipts(root, 'ann'))[0].outstanding, 'far');
    await proxy.heal();
    await waitForErasure(root, 'ann');
    assert.equal((await receipts(root, 'ann'))[0].outstanding, null);
    assert.equal(store.gcs.objects.size, 0);
  });

  test('lists a force-dropped storage as outstanding in the receipt', async () => {
    await eraseDuringOutage('bob');
    await root.ok('DROP TABLE e.away');
    const rejected = await root.sql('DROP STORAGE far');
    assert.match(
      rejected.error?.message ?? '',
      /Cannot drop storage 'far': files of dropped tables or users cannot be removed from it: storage "far"/,
    );
    assert.match(rejected.error?.hint ?? '', /FORCE/);
    await root.ok('DROP STORAGE far FORCE');
    await waitForErasure(root, 'bob');
    assert.equal((await receipts(root, 'bob'))[0].outstanding, 'far');
  });

  test('finishes if the storage is force-dropped while its files are being deleted', async () => {
    store.gcs.objects.clear();
    await proxy.heal();
    await createStorage();
    await eraseDuringOutage('cid');
    const [name, object] = [...store.gcs.objects].find(([key]) => key.endsWith('.parquet'))!;
    for (let i = 0; i < 1000; i++) {
      // enough objects that deleting them cannot finish before DROP STORAGE
      store.gcs.objects.set(name.replace(/\d+\.parquet$/, `${1000 + i}.parquet`), object);
    }
    await root.ok('DROP TABLE e.away');
    const seen = proxy.requests.length;
    await proxy.inject({ kind: 'delay', ms: 300 });
    await eventually(async () => assert.ok(proxy.requests.slice(seen).some((r) => r.startsWith('DELETE'))));
    await root.ok('DROP STORAGE far FORCE');
    await waitForErasure(root, 'cid');
    assert.equal((await receipts(root, 'cid'))[0].outstanding, 'far');
    assert.ok(store.gcs.objects.size > 0);
  });
});

describe('a server that is killed during an erasure', { concurrency: false }, () => {
  let server: Server;
  before(async () => {
    server = await Server.start({ config: { 'user_management.deletion_grace_period_days': 0 } });
  });
  after(async () => {
    await server.stop();
  });
  test('resumes the erasure after a restart and deletes everything', async () => {
    const root = server.root();
    await setUp(root);
    const random = seeded('kills');
    for (let round = 0; round < 8; round += long ? 1 : 3) {
      const user = `u${round}`;
      const canaries = await fill(root, await server.createUser(user));
      assert.match(await root.message(`DROP USER '${user}'`), /being erased/);
      await jitter(random, round * round * 12);
      await server.kill();
      await server.start();
      await root.sql(`CREATE USER '${user}' WITH PASSWORD '${password}' REUSE NAME ROLE 'user'`).then(async (reply) => {
        assert.ok(reply.error || (await receipts(root, user))[0].done_at, 'the name is free only after the erasure');
      });
      await waitForErasure(root, user);
      for (const c of canaries) {
        assert.deepEqual(filesWithCanary(server.dataDir, c), [], `round ${round}`);
      }
      assert.ok(Number((await receipts(root, user))[0].rows) >= 5);
    }
  });
});

describe('a burst of erasures', { list: 'test-long', concurrency: true, timeout: 120_000 }, () => {
  // The first fault would stop the server in a second pass.
  for (const fault of ['erasure.pass:2!', 'erasure.pass:1!', 'erasure.scrub:1!', 'erasure.finish:1!']) {
    const crashes = fault.endsWith(':1!');
    test(crashes ? `survives a crash at ${fault}` : 'shares one pass', async (t) => {
      const env = { KALAMDB_FAULT: fault },
        server = await Server.start({ env }),
        root = server.root();
      t.after(() => server.stop());
      await setUp(root);
      await root.all(`CREATE TOPIC e.log; ALTER TOPIC e.log ADD SOURCE e.notes ON INSERT WITH (payload = 'full');
        CREATE TABLE e.posts (author TEXT) WITH (TYPE = 'SHARED', OWNER_COLUMN = 'author');
        CREATE TABLE e.pins (author TEXT CHECK (author IS NOT NULL))
          WITH (TYPE = 'SHARED', OWNER_COLUMN = 'author', ON_ERASE = 'SET NULL');
        CREATE USER pinned; INSERT INTO e.posts VALUES ('stays'); INSERT INTO e.pins VALUES ('pinned')`);
      const users = Array.from({ length: 10 }, (_, i) => `u${i}`),
        c = canary();
      for (const user of users) {
        await root.all(`CREATE USER ${user}; INSERT INTO e.posts VALUES ('${user}')`);
        await root.ok(`EXECUTE AS USER '${user}' (INSERT INTO e.notes VALUES ('${c.word}', '', ${literal(c)}, 0))`);
      }
      await root.all(['pinned', ...users].map((user) => `DROP USER ${user} IMMEDIATELY`).join(';'));
      if (crashes) {
        assert.equal((await server.wait()).signal, 'SIGKILL');
        env.KALAMDB_FAULT = '';
        await server.start();
      }
      for (const user of users) await waitForErasure(root, user);
      assert.deepEqual(filesWithCanary(server.dataDir, c), []);
      assert.deepEqual(await root.rows('SELECT author FROM e.posts ORDER BY 1'), [['stays']]);
      await waitForErasure(root, 'pinned');
      assert.deepEqual(await root.rows('SELECT user_id FROM system.erasures WHERE kept IS NOT NULL'), [['pinned']]);
    });
  }
});
