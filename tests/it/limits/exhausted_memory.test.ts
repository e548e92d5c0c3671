// Tests the responses of a server whose memory budget is exhausted, and the memory that precedes a charge.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { armRunning, hold, replaceableFaults } from '../lib/faults.js';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { isRunnable, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { announce } from '../lib/unread.js';
import { Socket } from '../lib/ws.js';

const KIB = 1 << 10;
const MIB = 1 << 20;
const USER_BYTES = 8 * MIB;
const CROWD = Array.from({ length: 24 }, (_, i) => `user${i}`);

let server: Server;
let root: Client, eve: Client;
before(async () => {
  server = await Server.start({
    config: { 'limits.memory_bytes': 4 * USER_BYTES, 'server.workers': 1, 'execution.query_threads': 1 },
    env: replaceableFaults,
  });
  root = server.root();
  eve = await server.createUser('eve');
  await root.all(CROWD.map((name) => `CREATE USER '${name}' WITH PASSWORD 'Secret-123456'`).join(';'));
  await root.all(`CREATE TABLE notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER')`);
});
after(() => server.stop());

const charged = async () => (await scrape(server.url)).get('users_memory_bytes');

/** Runs `action` while an incomplete request holds all of Eve's memory. */
async function withoutMemory(action: () => Promise<void>): Promise<void> {
  const { socket } = announce(server.url, USER_BYTES, eve.token);
  try {
    await eventually(async () => assert.equal(await charged(), USER_BYTES));
    await action();
  } finally {
    socket.destroy();
    await eventually(async () => assert.equal(await charged(), 0));
  }
}

test('large results do not pile up while their event loop is busy', async () => {
  const socket = await Socket.open(root);
  const runs = await hold([server], 'live.run');
  for (const name of CROWD) {
    const sql = `SELECT repeat('x', ${600 * KIB} + count(*)::INT) FROM notes`;
    socket.subscribe(name, `EXECUTE AS USER '${name}' (${sql})`);
  }
  await runs.reached();
  await eventually(async () => assert.equal((await scrape(server.url)).get('live_subscriptions'), CROWD.length));
  assert.ok((await charged()) > CROWD.length * KIB, 'the state of a query counts before its first run');

  // Only the runs that occupy one of the 17 query threads may complete while the loop is held.
  await armRunning([server], ['rerun.delivery:1=', 'live.result:18']);
  await eventually(() => assert.match(server.log(), /fault point rerun\.delivery/));
  await eventually(() => assert.deepEqual(server.threads('query').filter(isRunnable), []));
  const log = server.log();
  await runs.release();
  assert.doesNotMatch(log, /fault point live\.result/);

  // Each postponed run takes place later.
  for (const name of CROWD) {
    await socket.find((m) => m.subscription_id === name);
  }
  socket.drop();
  await eventually(async () => assert.equal(await charged(), 0));
});

test('a run stops as soon as its result cannot be kept', async () => {
  const socket = await Socket.open(root);
  const subscribe = async (name: string, kib: number) => {
    const sql = `SELECT repeat('x', ${kib * KIB} + count(*)::INT) FROM notes`;
    socket.subscribe(name, `EXECUTE AS USER '${name}' (${sql})`);
    return await socket.find((m) => m.subscription_id === name);
  };
  for (const name of CROWD.slice(1)) {
    assert.equal((await subscribe(name, 800)).type, 'subscription_ack');
  }
  const rejected = await subscribe(CROWD[0], 2400);
  assert.deepEqual([rejected.code, rejected.retryable], ['CLUSTER_UNAVAILABLE', true]);
  assert.match(String(rejected.message), /live query result of more than/);
  socket.drop();
  await eventually(async () => assert.equal(await charged(), 0));
});

test('an error keeps its body if the request leaves no memory for it', async () => {
  await withoutMemory(async () => {
    const statuses = new Set<number>();
    for (let length = 62 * KIB; length < 66 * KIB; length += 64) {
      const { http, error } = await eve.sql('SELECT $1::INT', ['x'.repeat(length)]);
      assert.ok(http === 400 || (http === 503 && error?.retryable), `${length}: ${http} ${JSON.stringify(error)}`);
      statuses.add(http);
    }
    assert.ok(statuses.has(503));
  });
});

test('the parameters of a short body are charged', async () => {
  await withoutMemory(async () => {
    const { http, error } = await eve.sql('SELECT $1::INT', Array(20_000).fill(1));
    assert.deepEqual([http, error?.sqlstate, error?.retryable], [503, '53300', true]);
  });
});

test('the values that a write computes are charged', async () => {
  await eve.ok("INSERT INTO notes VALUES (1, 'x')");
  const sql = `UPDATE notes SET body = left(repeat(body, ${4 * MIB}), 1) WHERE id = 1`;
  await withoutMemory(async () => {
    for (const request of [sql, `DO $$ BEGIN ${sql}; END $$`, `BEGIN; ${sql}; SAVEPOINT s; COMMIT`]) {
      const { http, error } = await eve.sql(request);
      assert.deepEqual([http, error?.sqlstate, error?.retryable], [503, '53300', true], request);
    }
  });
  await eve.ok(sql);
});

test('COPY does not skip a valid row for which there is no memory', async () => {
  await root.ok(`CREATE USER TABLE checked (id INT PRIMARY KEY, body TEXT CHECK (repeat(body, ${4 * MIB}) <> ''))`);
  const sql = encodeURIComponent('COPY checked FROM STDIN WITH (FORMAT csv, ON_ERROR ignore)');
  const headers = { authorization: `Bearer ${eve.token}` };
  const copy = () => fetch(`${server.url}/v1/api/copy?sql=${sql}`, { method: 'POST', headers, body: '1,x\n' });
  await withoutMemory(async () => {
    const response = await copy();
    assert.equal(response.status, 503, await response.text());
  });
  assert.equal((await copy()).status, 200);
  assert.deepEqual(await eve.rows('SELECT body FROM checked'), [['x']]);
});
