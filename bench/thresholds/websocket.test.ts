// Checks the latency of WebSocket frames and of the updates of live queries.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { armRunning, replaceableFaults } from '../../tests/it/lib/faults.js';
import { encode, op, Raw } from '../../tests/it/lib/frames.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';

const INTERVAL_MS = 50; // the default of live.reevaluate_min_interval_ms

// The client's kernel holds back the second part of the frame until the first is acknowledged (Nagle's algorithm), and
// the server's kernel may delay that acknowledgment by 40 ms.
test('a frame that arrives in two parts is answered without delay', async () => {
  await using server = await Server.start();
  const raw = await Raw.signedIn(server.port, server.root().token);
  const took: number[] = [];
  raw.tcp.setNoDelay(false);
  for (let i = 0; i < 8; i++) {
    const frame = encode(op.ping, `part ${i}`);
    const answered = once(raw.tcp, 'data');
    const start = performance.now();
    raw.write(frame.subarray(0, 2));
    raw.write(frame.subarray(2));
    await answered;
    took.push(performance.now() - start);
  }
  assert.ok(Math.min(...took.slice(1)) < 30, took.map((ms) => ms.toFixed(1)).join(' '));
  raw.end();
});

test("cheap updates skip the interval, also during another account's backlog", async () => {
  const config = { 'server.workers': 16, 'execution.query_threads': 8 };
  await using server = await Server.start({ config, env: replaceableFaults });
  await server.root().ok('CREATE USER TABLE messages (id SERIAL PRIMARY KEY, body TEXT)');
  const [ann, hostile] = [await server.createUser('ann'), await server.createUser('hostile')];
  const [socket, backlog] = [await Socket.open(ann), await Socket.open(hostile)];
  socket.subscribe('list', 'SELECT id, body FROM messages ORDER BY id DESC LIMIT 5', {});
  for (let i = 1; i <= 40; i++) {
    backlog.subscribe(`q${i}`, `SELECT id, repeat(body, ${i}) FROM messages ORDER BY id DESC LIMIT 1`, {});
  }
  await Promise.all([socket.sync(), backlog.sync()]);

  async function assertEarly(padding: number): Promise<void> {
    const times = [performance.now()];
    for (let i = 0; i < 100; i++) {
      await ann.ok('INSERT INTO messages (body) VALUES ($1)', ['quick'.padEnd(padding)]);
      await socket.sync();
      times.push(performance.now());
    }
    const fastestMs = (count: number) => Math.min(...times.slice(count).map((time, i) => time - times[i]));
    assert.ok(fastestMs(3) < 2 * INTERVAL_MS, `three updates in a row took ${fastestMs(3)} ms`);
    assert.ok(fastestMs(10) < 2.5 * INTERVAL_MS, `ten updates in a row took ${fastestMs(10)} ms`);
  }
  await assertEarly(8000);

  // The hostile account's first four runs stay in the pool, so its other ones keep waiting.
  await armRunning([server], ['live.run:1=', 'live.run:4']);
  await hostile.ok("INSERT INTO messages (body) VALUES ('x')");
  await eventually(() => assert.match(server.log(), /fault point live\.run:4/));
  await armRunning([server], ['live.run:1000000=']);
  try {
    await assertEarly(0);
  } finally {
    await armRunning([server], []);
    socket.drop();
    backlog.drop();
  }
});
