// Tests that each DuckDB instance spills to its own directory, and that users can share an instance.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
before(async () => {
  server = await Server.start({
    config: {
      'execution.executor': 'duckdb',
      'execution.query_threads': 2,
      'execution.query_memory_bytes': 96 << 20,
      'storage.resident_bytes': 0,
    },
  });
});
after(() => server.stop());

test('two queries that spill concurrently each read back their own rows', { list: 'test-long' }, async () => {
  const n = 600_000;
  await server.root().ok('CREATE TABLE numbers (n INT PRIMARY KEY)');
  await server.root().ok('INSERT INTO numbers SELECT generate_series(0, 999)');
  const series = `(SELECT a.n * 1000 + b.n + 1 AS i FROM numbers a, numbers b WHERE a.n < ${n / 1000}) g`;
  const sorted = (letter: string) =>
    server.root().rows(`SELECT count(*), min(left(t, 1)), max(left(t, 1)), sum(i)
    FROM (SELECT i, repeat('${letter}', 100) || i AS t FROM ${series} ORDER BY -i OFFSET 1) x`);
  const rest = String((n * (n - 1)) / 2);
  assert.deepEqual(
    await Promise.all(['a', 'b'].map(sorted)),
    ['a', 'b'].map((c) => [[String(n - 1), c, c, rest]]),
  );
});

// The statements name more than 1,024 row groups, so the instance is also recreated to empty its cache of footers.
test('users who share an instance each read their own archived files', async () => {
  await server.root().ok('CREATE USER TABLE archived (id INT PRIMARY KEY, owner TEXT)');
  const users = [await server.createUser('ann'), await server.createUser('bob')];
  for (const user of users) {
    await user.ok('INSERT INTO archived SELECT i, current_user FROM generate_series(1, 41000) g(i)');
  }
  await flush(server.root(), 'default.archived');
  for (let i = 0; i < 30; i++) {
    for (const user of users) {
      const rows = await user.rows(`SELECT owner, count(*) AS n${i} FROM archived GROUP BY owner`);
      assert.deepEqual(rows, [[user.user, '41000']]);
    }
  }
});

test("a sort or grouping that exceeds the user's memory spills, or names the setting", async (t) => {
  const small = await Server.start({ config: { 'limits.user_memory_bytes': 16 << 20 } });
  t.after(() => small.stop());
  const root = small.root();
  await root.ok('CREATE TABLE t (id INT PRIMARY KEY)');
  await root.ok('INSERT INTO t SELECT generate_series(1, 20000)');
  const key = "repeat('x', 1000) || id";
  for (const sql of [
    `SELECT id FROM t WHERE id > 0 ORDER BY ${key} OFFSET 19999`,
    `SELECT max(id) FROM t WHERE id > 0 GROUP BY ${key} HAVING max(id) = 9999`,
  ]) {
    assert.deepEqual(await root.rows(sql), [[9999]]);
  }
  const { error } = await root.sql(`SELECT id FROM t ORDER BY ${key}, random() OFFSET 19999`);
  assert.match(JSON.stringify(error), /limits.user_memory_bytes/);
});
