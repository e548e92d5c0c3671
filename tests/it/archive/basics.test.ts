// Tests that every statement reads, updates and deletes archived rows in the same manner as hot rows.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { checkData, compact, awaitJob, flush, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually, pace, scaled } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  ann = await server.createUser('ann', 'user');
  await root.all(
    'CREATE NAMESPACE c; CREATE TABLE c.m (id BIGINT PRIMARY KEY, room TEXT, body TEXT, n INT) ' +
      "WITH (TYPE = 'USER'); CREATE INDEX m_room ON c.m (room)",
  );
});
after(async () => {
  await server.stop();
});

const number = async (sql: string) => Number(await ann.value(sql));
const affected = async (sql: string) => (await ann.ok(sql)).row_count;
const plain = (rows: unknown[][]) =>
  rows.map((row) => row.map((v) => (typeof v === 'string' && /^\d+$/.test(v) ? Number(v) : v)));
const files = () =>
  (readdirSync(join(server.dataDir, 'storage'), { recursive: true }) as string[])
    .filter((f) => f.endsWith('.parquet'))
    .sort();
const directories = () => files().map((f) => f.replace(/\/batch-\d+\.parquet$/, ''));

describe('a table with hot and archived rows', { concurrency: false }, () => {
  let report: string | undefined;
  before(async () => {
    await ann.ok("INSERT INTO c.m SELECT i, 'r' || (i % 10), 'message ' || i, i FROM generate_series(1, 5000) AS g(i)");
    await root.ok("INSERT INTO c.m VALUES (1, 'r1', 'of root', 0)");
    report = await flush(root, 'c.m');
  });
  test('a flush moves the rows into one file per user', { singleGroup: 'exact output' }, async () => {
    assert.match(report!, /^Flushed c:m successfully \(5001 rows, 2 files\)$/);
    assert.deepEqual(directories(), ['user/ann/c/m', 'user/root/c/m']);
    const manifest = JSON.parse(readFileSync(join(server.dataDir, 'storage/user/ann/c/m/manifest.json'), 'utf8'));
    assert.equal(manifest.segments[0].row_count, 5000);
    assert.equal(await flush(root, 'c.m'), undefined);
  });
  test('queries read both hot and archived rows', async () => {
    await ann.ok("INSERT INTO c.m VALUES (6001, 'r1', 'new', 6001)");
    assert.equal(await number('SELECT count(*) FROM c.m'), 5001);
    assert.equal(await ann.value('SELECT body FROM c.m WHERE id = 4711'), 'message 4711');
    assert.equal(await number("SELECT count(*) FROM c.m WHERE room = 'r1'"), 501);
    assert.equal(await number("SELECT sum(n) FROM c.m WHERE room = 'r3'"), 1249000);
    assert.deepEqual(plain(await ann.rows('SELECT id FROM c.m ORDER BY _seq DESC LIMIT 3')), [[6001], [5000], [4999]]);
    assert.deepEqual(plain(await ann.rows('SELECT id FROM c.m ORDER BY id LIMIT 2')), [[1], [2]]);
    assert.deepEqual(plain(await ann.rows('SELECT room, count(*) FROM c.m GROUP BY room ORDER BY room LIMIT 2')), [
      ['r0', 500],
      ['r1', 501],
    ]);
    assert.deepEqual(await root.rows('SELECT body FROM c.m'), [['of root']]);
  });
  test('INSERT, UPDATE and DELETE see archived rows', async () => {
    await ann.fail("INSERT INTO c.m VALUES (7, 'x', 'again', 0)", undefined, /already exists/);
    assert.equal(await affected("UPDATE c.m SET body = 'changed' WHERE id = 7"), 1);
    assert.equal(await ann.value('SELECT body FROM c.m WHERE id = 7'), 'changed');
    assert.equal(await affected('DELETE FROM c.m WHERE id = 8'), 1);
    assert.equal(await number('SELECT count(*) FROM c.m'), 5000);
    assert.equal(await affected("UPDATE c.m SET n = -1 WHERE room = 'r5'"), 500);
    assert.equal(await number('SELECT count(*) FROM c.m WHERE n = -1'), 500);
    assert.equal(await affected('DELETE FROM c.m WHERE n > 4000 AND n < 5000'), 899);
    assert.equal(await number('SELECT count(*) FROM c.m'), 4101);
    await ann.ok("INSERT INTO c.m VALUES (8, 'r8', 'back', 8)");
    assert.equal(await number('SELECT count(*) FROM c.m'), 4102);
  });
  test('a transaction sees its own changes to archived rows', async () => {
    const results = await ann.all(
      "BEGIN; UPDATE c.m SET body = 'tx' WHERE id = 20; SELECT body FROM c.m WHERE id = 20; " +
        'DELETE FROM c.m WHERE id = 21; SELECT count(*) FROM c.m; COMMIT',
    );
    assert.deepEqual(results[2].rows, [['tx']]);
    assert.deepEqual(plain(results[4].rows!), [[4101]]);
  });
  test('changes survive another flush and a restart', async () => {
    await flush(root, 'c.m');
    assert.equal(await number('SELECT count(*) FROM c.m'), 4101);
    assert.equal(await ann.value('SELECT body FROM c.m WHERE id = 7'), 'changed');
    await server.restart();
    assert.equal(await number('SELECT count(*) FROM c.m'), 4101);
    assert.equal(await ann.value('SELECT body FROM c.m WHERE id = 20'), 'tx');
    assert.equal(await number('SELECT count(*) FROM c.m WHERE id = 8'), 1);
    assert.equal(await number('SELECT count(*) FROM c.m WHERE id = 21'), 0);
  });
});

describe('compaction', { concurrency: false }, () => {
  test('merges the files into one, without the deleted rows', async () => {
    await root.all("CREATE TABLE c.z (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED')");
    for (let i = 0; i < 5; i++) {
      await root.ok(
        `INSERT INTO c.z SELECT i, 'v' || i FROM generate_series(${i * 100 + 1}, ${i * 100 + 100}) AS g(i)`,
      );
      await flush(root, 'c.z');
    }
    const filesOfTable = () => files().filter((f) => f.includes('/z/'));
    assert.equal(filesOfTable().length, 5);
    await root.ok('DELETE FROM c.z WHERE id % 2 = 0');
    assert.match((await compact(root, 'c.z'))!, /5 files merged/);
    assert.equal(filesOfTable().length, 1);
    assert.equal(Number(await root.value('SELECT count(*) FROM c.z')), 250);
    assert.equal(await root.value('SELECT v FROM c.z WHERE id = 333'), 'v333');
  });
  test('leaves no file if all rows are deleted', async () => {
    await root.ok('DELETE FROM c.z WHERE id > 0');
    await compact(root, 'c.z');
    assert.deepEqual(
      files().filter((f) => f.includes('/z/')),
      [],
    );
    assert.equal(Number(await root.value('SELECT count(*) FROM c.z')), 0);
    await flush(root, 'c.z'); // archives the tombstones
    await root.ok("INSERT INTO c.z VALUES (1, 'new')");
    await server.restart();
    assert.deepEqual(await root.rows('SELECT v FROM c.z'), [['new']]);
  });
  test('DROP TABLE deletes the archived files', async () => {
    await root.message('DROP TABLE c.z');
    await eventually(() =>
      assert.deepEqual(
        files().filter((f) => f.includes('/z/')),
        [],
      ),
    );
  });
  test('a table that is recreated with the same name does not read the old files', async () => {
    for (const type of ['INT', 'TEXT', 'BOOLEAN', 'BIGINT', 'DATE', 'DOUBLE']) {
      await root.message(`CREATE TABLE c.again (id INT PRIMARY KEY, v ${type}) WITH (TYPE = 'SHARED')`);
      await root.ok('INSERT INTO c.again VALUES (1, NULL)');
      await flush(root, 'c.again');
      assert.deepEqual(await root.rows('SELECT id, v FROM c.again'), [[1, null]]);
      await root.message('DROP TABLE c.again');
      await eventually(() =>
        assert.deepEqual(
          files().filter((f) => f.includes('/again/')),
          [],
        ),
      );
    }
  });
});

test('a key range over many archived rows works if key order differs from write order', async () => {
  await root.message("CREATE TABLE c.mixed (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED')");
  for (let i = 0; i < 4; i++) {
    await root.ok(
      `INSERT INTO c.mixed SELECT (i * 7919) % 40000, 'v' || i FROM generate_series(${i * 10_000}, ` +
        `${i * 10_000 + 9999}) AS g(i)`,
    );
    await flush(root, 'c.mixed');
  }
  // The query must not exceed the default statement timeout.
  const [, { rows }] = await root.all(
    "SET statement_timeout = '30s'; SELECT count(v) FROM c.mixed WHERE id < 20000 AND v <> ''",
  );
  assert.deepEqual(rows, [['20000']]);
});

test('transactions are correct while the archived rows that they read are evicted from the cache', {
  list: 'test-long',
}, async () => {
  const caches = { 'storage.cold_cache_bytes': 50_000, 'storage.resident_bytes': 0 };
  // The transaction is slow on purpose, and takes over ten seconds under ThreadSanitizer.
  const small = await Server.start({ config: { ...caches, 'execution.transaction_timeout_ms': 120_000 } });
  try {
    const owner = small.root();
    await owner.message('CREATE NAMESPACE s');
    for (const table of ['s.a', 's.b', 's.c']) {
      await owner.message(`CREATE TABLE ${table} (id INT PRIMARY KEY, v INT, t TEXT) WITH (TYPE = 'SHARED')`);
      await owner.ok(`INSERT INTO ${table} SELECT i, 0, 'some text ' || i FROM generate_series(1, 500) AS g(i)`);
      await flush(owner, table);
    }
    let done = false;
    const readers = ['s.a', 's.b', 's.c'].map(async (table) => {
      while (!done) {
        await pace();
        assert.equal(Number(await owner.value(`SELECT count(t) FROM ${table}`)), 500);
      }
    });
    const write = async () => {
      for (let i = 1; i <= scaled(5); i++) {
        const results = await owner.all(
          `BEGIN; SELECT count(t) FROM s.a; UPDATE s.a SET v = v + 1 WHERE id = ${i}; SELECT count(DISTINCT x) ` +
            'FROM generate_series(1, 500000) AS g(x); COMMIT',
        );
        assert.deepEqual(
          results.slice(1, 4).map((r) => Number(r.rows?.[0][0] ?? r.row_count)),
          [500, 1, 500_000],
        );
      }
    };
    await Promise.all([...readers, write().finally(() => (done = true))]);
  } finally {
    await small.stop();
  }
});

test('a flush of many small partitions loses nothing if the server crashes during it', {
  list: 'test-long',
  singleGroup: 'server internals',
}, async () => {
  const users = Array.from({ length: 60 }, (_, i) => `many${i}`);
  await root.all(users.map((u) => `CREATE USER '${u}' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'`).join(';'));
  await root.ok("CREATE TABLE c.few (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')");
  const own = () => files().filter((f) => f.includes('/c/few/')).length;
  for (const [round, before] of [1, 50].entries()) {
    await root.all(
      users
        .map(
          (u) =>
            `EXECUTE AS USER '${u}' (INSERT INTO c.few SELECT ${round} * 10 + i, 'v' ` +
            'FROM generate_series(1, 5) AS g(i))',
        )
        .join(';'),
    );
    const existing = own();
    const job = jobOf(await root.message('STORAGE FLUSH TABLE c.few'))!;
    while (own() < existing + before) {
      await new Promise(setImmediate);
    }
    await server.kill();
    assert.match(checkData(server.dataDir), /: no problems found$/);
    await server.start();
    assert.equal((await awaitJob(root, job)).status, 'completed');
  }
  const counts = await root.all(
    users.map((u) => `EXECUTE AS USER '${u}' (SELECT count(v), max(id) FROM c.few)`).join(';'),
  );
  assert.deepEqual([...new Set(counts.map((c) => JSON.stringify(c.rows)))], ['[["10",15]]']);
  await root.ok('DROP TABLE c.few');
});

test('FLUSH_POLICY is applied to each partition separately', { singleGroup: 'timing' }, async () => {
  const eager = await Server.start({ config: { 'flush.check_interval_seconds': 1, 'flush.default_row_limit': 300 } });
  try {
    const owner = eager.root();
    const bob = await eager.createUser('bob', 'user');
    await owner.all(
      'CREATE NAMESPACE p; CREATE TABLE p.rows (id INT PRIMARY KEY) ' +
        "WITH (TYPE = 'USER', FLUSH_POLICY = 'rows:100'); CREATE TABLE p.age (id INT PRIMARY KEY) " +
        "WITH (TYPE = 'SHARED', FLUSH_POLICY = 'interval:1'); CREATE TABLE p.never (id INT PRIMARY KEY) " +
        "WITH (TYPE = 'SHARED', FLUSH_POLICY = 'rows:1000'); CREATE TABLE p.usual (id INT PRIMARY KEY) " +
        "WITH (TYPE = 'SHARED')",
    );
    await owner.ok('INSERT INTO p.usual SELECT i FROM generate_series(1, 300) AS g(i)');
    await owner.ok('INSERT INTO p.rows SELECT i FROM generate_series(1, 100) AS g(i)');
    await bob.ok('INSERT INTO p.rows SELECT i FROM generate_series(1, 99) AS g(i)');
    await owner.all('INSERT INTO p.age VALUES (1); INSERT INTO p.never SELECT i FROM generate_series(1, 500) AS g(i)');
    const scopes = async (client: Client) => (await client.rows('SHOW MANIFEST')).map((row) => row[0]);
    const flushed = (...tables: string[]) =>
      eventually(async () =>
        assert.deepEqual(
          await scopes(owner),
          tables.map((t) => `p:${t}`),
        ),
      );
    await flushed('age:shared', 'rows:root', 'usual:shared');
    await bob.ok('INSERT INTO p.rows VALUES (100)');
    await flushed('age:shared', 'rows:bob', 'rows:root', 'usual:shared');
    const policies = await owner.rows(
      "SELECT options ->> 'flush_policy' FROM system.tables WHERE table_name IN " +
        "('never', 'usual') ORDER BY table_name",
    );
    assert.deepEqual(
      policies.map(([p]) => JSON.parse(String(p))),
      [
        { type: 'row_limit', row_limit: 1000 },
        { type: 'row_limit', row_limit: 300 },
      ],
    );
    const [stats] = await owner.objects('SHOW STATS FOR TABLE p.rows');
    assert.deepEqual([stats!.flushed_segments, stats!.hot_rows, stats!.cold_rows], ['1', '0', stats!.logical_rows]);
    assert.ok(Number(stats!.cold_bytes) > 0);
  } finally {
    await eager.stop();
  }
});

test("deleted values that do not fit the column's new type count as dropped", {
  singleGroup: 'earlier test',
}, async () => {
  await root.all(
    "CREATE TABLE c.prices (id INT PRIMARY KEY, price TEXT NOT NULL) WITH (TYPE = 'SHARED'); " +
      "INSERT INTO c.prices VALUES (1, 'n/a'), (2, '5'), (3, '?'), (4, '3000000000')",
  );
  await root.ok('DELETE FROM c.prices WHERE id = 1');
  await flush(root, 'c.prices');
  await root.all(
    'DELETE FROM c.prices WHERE id > 2; ALTER TABLE c.prices ALTER COLUMN price TYPE INT USING price::INT',
  );
  const assertDropped = async () => {
    const ids = plain(await root.rows('SELECT id FROM c.prices WHERE _deleted = TRUE ORDER BY id'));
    assert.deepEqual(ids, [[1], [3], [4]]);
    for (const id of ids) {
      await root.fail('SELECT price FROM c.prices WHERE _deleted = TRUE AND id = $1', undefined, /not retained/, id);
    }
  };
  await assertDropped();
  await flush(root, 'c.prices');
  await assertDropped();
  await compact(root, 'c.prices');
  await assertDropped();
  assert.deepEqual(plain(await root.rows('SELECT id, price FROM c.prices')), [[2, 5]]);
});

test('--check reports missing, corrupt and orphaned files', { singleGroup: 'earlier test' }, async () => {
  const dir = server.dataDir;
  await server.kill();
  assert.match(checkData(dir), /^\d+ tables, \d+ partitions, \d+ rows, \d+ files: no problems found$/);
  const [first, second] = files();
  rmSync(join(dir, 'storage', first!));
  const bytes = readFileSync(join(dir, 'storage', second!));
  bytes[bytes.length >> 1]! ^= 1;
  writeFileSync(join(dir, 'storage', second!), bytes);
  writeFileSync(join(dir, 'storage/shared/c/stray.parquet'), 'x');
  const text = checkData(dir);
  assert.ok(
    text.includes(first!) && text.includes(second!) && text.includes('stray.parquet') && /problem\(s\)$/.test(text),
    text,
  );
  await server.start();
});
