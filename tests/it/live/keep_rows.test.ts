// Tests the subscription option keep_rows, which gives a re-run query new parameters without sending its rows again.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { workOf } from '../lib/work.js';
import { type Change, Socket } from '../lib/ws.js';

const PAGE = 'SELECT id FROM t ORDER BY id LIMIT $1';

const server = await Server.start();
after(() => server.stop());
const root = server.root();
const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
await root.all(`CREATE TABLE t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
  INSERT INTO t SELECT generate_series(1, 9000)`);

function subscribe(socket: Socket, limit: number, sql = PAGE, keep_rows = true): void {
  const options = { batch_size: 10_000, keep_rows };
  socket.send({ type: 'subscribe', subscription: { id: 'q', sql, params: [limit], options } });
}

/** Waits for all pending messages, and returns a summary of those since the previous call. */
async function received(socket: Socket): Promise<string[]> {
  await socket.sync();
  const messages = socket.messages.splice(0).filter((m) => m.subscription_id === 'q') as Change[];
  return messages.flatMap(
    (m) =>
      (m.rows ?? m.old_values)?.map(({ id }) => `${m.change_type ?? 'row'} ${id}`) ?? (m.resync ? 'resync' : m.type),
  );
}

test('new parameters send only the differences, and do not affect a user who shared the result', async () => {
  const sockets = await Promise.all([ann, bob, bob, bob, bob].map((user) => Socket.open(user)));
  for (const socket of sockets) {
    subscribe(socket, 2);
    assert.deepEqual(await received(socket), ['resync', 'row 1', 'row 2']);
  }
  subscribe(sockets[0], 3);
  assert.deepEqual(await received(sockets[0]), ['insert 3']);
  await root.ok('INSERT INTO t VALUES (0)');
  for (const socket of sockets) {
    assert.deepEqual((await received(socket)).sort(), [socket === sockets[0] ? 'delete 3' : 'delete 2', 'insert 0']);
    await socket.close();
  }
  await root.ok('DELETE FROM t WHERE id = 0');
});

test('another statement or user causes a resync', async () => {
  const socket = await Socket.open(root);
  const as = (user: string) => `EXECUTE AS USER '${user}' (${PAGE})`;
  for (const sql of [PAGE.replace('id', 'id, -id AS n'), PAGE, as('ann'), as('bob')]) {
    subscribe(socket, 1, sql);
    assert.deepEqual(await received(socket), ['resync', 'row 1']);
  }
  await socket.close();
});

test('the last pending replacement applies, unless the subscription ends first', async () => {
  const socket = await Socket.open(ann);
  subscribe(socket, 1);
  await received(socket);
  [2, 3, 4].forEach((limit) => subscribe(socket, limit));
  assert.deepEqual(await received(socket), ['insert 2', 'insert 3', 'insert 4']);
  [5, 6, 7].forEach((limit) => subscribe(socket, limit));
  socket.unsubscribe('q');
  await eventually(async () => assert.equal(await root.value('SELECT count(*)::int FROM system.live'), 0));
  await socket.close();
});

test('a burst of requests does not copy the result for each one', async () => {
  const sql = PAGE.replace('id', "id, repeat('x', 300) AS body");
  const socket = await Socket.open(ann);
  const burst = (keepsRows: boolean) =>
    workOf(server, () => {
      for (let i = 0; i < 300; i++) {
        subscribe(socket, 9000 + i, sql, keepsRows);
      }
      return received(socket);
    });
  const [without, withOption] = [await burst(false), await burst(true)];
  assert.ok(withOption.sharedSteps < 4 * without.sharedSteps, JSON.stringify([withOption, without]));
  assert.ok(withOption.peakBytes < 100 << 20, `${withOption.peakBytes} bytes, for results of 3 MB`);
  await socket.close();
});
