// Tests that each DuckDB instance spills to its own directory, and that users can share an instance.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import { Server } from '../lib/server.js';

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

test('two queries that spill concurrently each read back their own rows', async () => {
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
