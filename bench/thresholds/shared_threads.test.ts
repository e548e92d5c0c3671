// Checks the CPU time of work that runs on an event loop or a writer, and whose steps are only partly counted.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Server } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';

async function cpuNsOf(server: Server, threads: string, action: () => Promise<unknown>): Promise<number> {
  const before = server.threadCpuNs(threads);
  await action();
  return server.threadCpuNs(threads) - before;
}

test('a burst of requests with keep_rows does not copy the result for each one', async () => {
  await using server = await Server.start();
  await server.root().ok('CREATE TABLE t AS SELECT generate_series(1, 9000) AS id');
  const socket = await Socket.open(server.root());
  const sql = "SELECT id, repeat('x', 300) AS body FROM t ORDER BY id LIMIT $1";
  const burstNs = (keep_rows: boolean) =>
    cpuNsOf(server, 'loop', () => {
      for (let i = 0; i < 300; i++) {
        const options = { batch_size: 10_000, keep_rows };
        socket.send({ type: 'subscribe', subscription: { id: 'q', sql, params: [9000 + i], options } });
      }
      return socket.sync();
    });
  const [without, withOption] = [await burstNs(false), await burstNs(true)];
  assert.ok(withOption < 4 * without, `the event loops used ${withOption} ns, but ${without} ns without keep_rows`);
  await socket.close();
});

test('deleting the rows of a STREAM table is about as fast as inserting them', async () => {
  await using server = await Server.start();
  const root = server.root();
  await root.ok('CREATE STREAM TABLE signs (id BIGINT, text TEXT) WITH (TTL_SECONDS = 3600, MAX_BUFFER = 100000)');
  const inserting = await cpuNsOf(server, '', async () => {
    for (let i = 0; i < 5; i++) {
      await root.ok(`INSERT INTO signs SELECT ${i * 20000} + i, 'typing' FROM generate_series(1, 20000) AS g(i)`);
    }
  });
  const deleting = await cpuNsOf(server, '', async () => {
    await root.ok('DELETE FROM signs WHERE id % 2 = 0');
    await root.ok('DELETE FROM signs WHERE id IN (SELECT id FROM signs WHERE id > 10)');
  });
  assert.ok(deleting < 3 * inserting, `${deleting} ns, after ${inserting} ns for its rows`);
});
