// Tests that each DuckDB instance spills to its own directory.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from './lib/server.js';

let server: Server;
before(async () => {
  server = await Server.start({
    config: { 'execution.executor': 'duckdb', 'execution.query_threads': 2, 'execution.query_memory_bytes': 96 << 20 },
  });
});
after(() => server.stop());

test('two queries that spill concurrently each read back their own rows', async () => {
  const n = 600_000;
  const sorted = (letter: string) => server.root().rows(`SELECT count(*), min(left(t, 1)), max(left(t, 1)), sum(i)
    FROM (SELECT i, repeat('${letter}', 100) || i AS t FROM generate_series(1, ${n}) g(i) ORDER BY -i OFFSET 1) x`);
  const rest = String(n * (n - 1) / 2);
  assert.deepEqual(await Promise.all(['a', 'b'].map(sorted)), ['a', 'b'].map((c) => [[String(n - 1), c, c, rest]]));
});
