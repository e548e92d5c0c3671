// Tests the multiplexed connection on which a follower forwards HTTP requests and PostgreSQL statements. Each node has
// one event loop, and a TCP proxy in front of its api_addr that can delay responses and break connections.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer, type Server as Proxy, type Socket } from 'node:net';
import { after, before, test } from 'node:test';
import { findLeader, SECRET, startCluster, untilHealthy } from '../lib/cluster.js';
import { assertSeries, readIds, resultFiles } from '../lib/large_results.js';
import { listen } from '../lib/ports.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { ENDLESS, Wire, query } from '../lib/wire.js';

const proxies: Proxy[] = [];
const lines = new Set<{ near: Socket; far: Socket }>();
let accepted = 0;
let isRejecting = false;

async function startProxy(port: number): Promise<string> {
  const proxy = createServer({ noDelay: true }, (near) => {
    accepted++;
    if (isRejecting) {
      near.destroy();
      return;
    }
    const line = { near, far: connect({ port, host: '127.0.0.1', noDelay: true }) };
    lines.add(line);
    for (const [from, to] of [
      [near, line.far],
      [line.far, near],
    ]) {
      from.on('error', () => undefined).pipe(to);
      from.on('close', () => {
        lines.delete(line);
        to.destroy();
      });
    }
  });
  proxies.push(proxy);
  return `http://127.0.0.1:${await listen(proxy)}`;
}

const holdResponses = () => lines.forEach(({ near, far }) => far.unpipe(near));
const breakConnections = () => lines.forEach(({ near }) => near.destroy());

let nodes: Server[], leader: Server, follower: Server;
const connectMany = (n: number) =>
  Promise.all(Array.from({ length: n }, () => Wire.connect(follower, { user: 'admin' })));
const insert = (label: string) => `INSERT INTO notes VALUES ('${label}')`;
const count = (label: string) => leader.root().value(`SELECT count(*)::int FROM notes WHERE label = '${label}'`);
const untilLeaderHas = (n: number, rows: string) =>
  eventually(async () => assert.equal(await leader.root().value(`SELECT count(*)::int FROM ${rows}`), n));
const MAX_CONNECTIONS = 100;
const RUNNING = "system.queries WHERE user_id = 'admin'";

before(async () => {
  const config = {
    'server.workers': 1,
    'cluster.replication_timeout_ms': 30_000,
    'performance.max_connections': MAX_CONNECTIONS,
  };
  nodes = await startCluster({ config }, startProxy);
  await untilHealthy(nodes);
  leader = await findLeader(nodes);
  follower = nodes.find((n) => n !== leader)!;
  await leader.createUser('admin', 'dba');
  await leader.root().ok('CREATE TABLE default.notes (label TEXT)');
});
after(async () => {
  await Promise.all(nodes.map((n) => n.stop()));
  proxies.forEach((proxy) => proxy.close());
});

test('concurrent writes share one connection, and each client receives its own result', async () => {
  const wires = await connectMany(16);
  const before = accepted;
  const labels = wires.map((_, i) => `${i}`.repeat(1 + i * 1500)); // up to three frames
  await Promise.all(
    labels.flatMap((label, i) => [
      wires[i].value(`${insert(label)} RETURNING label`).then((value) => assert.equal(value, label)),
      follower
        .root()
        .value(`${insert(label)} RETURNING label`)
        .then((value) => assert.equal(value, label)),
    ]),
  );
  assert.equal(await wires[0].value('SELECT count(*) FROM notes'), '32');
  assert.ok(accepted - before <= 1, `${accepted - before} connections were opened`);
  wires.forEach((wire) => wire.close());
});

test('a client that disconnects cancels only its own request', async () => {
  const [leaves, stays] = await connectMany(2);
  await Promise.all([leaves, stays].map((wire, i) => wire.rows(`BEGIN; ${insert(i === 0 ? 'left' : 'stayed')}`)));
  leaves.send(query(ENDLESS));
  await untilLeaderHas(1, RUNNING);
  leaves.close();
  await untilLeaderHas(0, RUNNING);
  await untilLeaderHas(1, 'system.transactions');

  const { token } = await follower.login('admin');
  const http = new AbortController();
  const aborted = fetch(`${follower.url}/v1/api/sql`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', authorization: `Bearer ${token}` },
    body: JSON.stringify({ sql: `BEGIN; ${insert('left')}; ${ENDLESS}; COMMIT` }),
    signal: http.signal,
  });
  await untilLeaderHas(1, RUNNING);
  http.abort();
  await assert.rejects(aborted);
  await untilLeaderHas(0, RUNNING);

  await stays.rows('COMMIT');
  assert.deepEqual([await count('left'), await count('stayed')], [0, 1]);
  stays.close();
});

test('if the connection breaks, its writes have an unknown outcome and are not repeated', async () => {
  const [inTransaction, ...wires] = await connectMany(13);
  await inTransaction.rows(`BEGIN; ${insert('lost')}`);
  holdResponses();
  const statements = wires.map((wire) => wire.exec(insert('unknown')));
  const requests = wires.map(() => follower.root().post('/v1/api/sql', { sql: insert('unknown') }));
  await untilLeaderHas(24, "notes WHERE label = 'unknown'");
  const endless = inTransaction.exec(ENDLESS);
  await untilLeaderHas(1, RUNNING);
  breakConnections();

  for (const response of await Promise.all(statements)) {
    assert.deepEqual(response, ['E 40003', 'Z I']);
  }
  for (const response of await Promise.all(requests)) {
    assert.match(await response.text(), /FORWARD_FAILED/);
  }
  assert.deepEqual(await endless, ['E 40001', 'Z E']);
  await untilLeaderHas(0, RUNNING);

  // The sessions continue on a new connection.
  await inTransaction.rows('ROLLBACK');
  await Promise.all(wires.map((wire) => wire.rows(insert('later'))));
  assert.deepEqual([await count('unknown'), await count('lost'), await count('later')], [24, 0, 12]);
  await untilLeaderHas(0, 'system.transactions');
  [inTransaction, ...wires].forEach((wire) => wire.close());
});

test('a statement that could not be sent is retried', async () => {
  const [wire] = await connectMany(1);
  await wire.rows('BEGIN');
  await wire.rows(insert('retried'));
  isRejecting = true;
  breakConnections();
  // The follower has noticed the break once an idempotent request makes it connect again.
  const before = accepted;
  const keyed = follower.root().post('/v1/api/sql', { sql: insert('retried') }, { 'idempotency-key': 'retried' });
  await eventually(() => assert.ok(accepted > before));
  const committed = wire.rows('COMMIT');
  const rejected = accepted;
  await eventually(() => assert.ok(accepted > rejected + 1));
  isRejecting = false;
  await committed;
  assert.equal((await keyed).status, 200);
  assert.equal(await count('retried'), 2);
  wire.close();
});

test('a client that does not read a large result delays no other client, and holds nothing at the leader', async () => {
  const [slow, other] = await connectMany(2);
  await slow.rows('BEGIN ISOLATION LEVEL REPEATABLE READ'); // such a transaction runs on the leader
  slow.socket.pause();
  const result = readIds(slow, "SELECT i, repeat('x', 10000) FROM generate_series(1, 2500) g(i)");
  await eventually(async () => {
    await other.rows(insert('meanwhile'));
    assert.equal(resultFiles(follower).length, 1);
    assert.deepEqual(resultFiles(leader), []);
  });
  assert.equal(await follower.root().value(`${insert('y')} RETURNING repeat(label, 2000000)`), 'y'.repeat(2_000_000));

  slow.socket.resume();
  assertSeries((await result).ids, 2500);
  [slow, other].forEach((wire) => wire.close());
});

/** Requests a multiplexed connection from the leader, and returns the socket with the beginning of the response. */
async function upgrade(headers: string): Promise<[Socket, string]> {
  const socket = connect(leader.port, '127.0.0.1').on('error', () => undefined);
  const upgrades = 'Connection: upgrade\r\nUpgrade: kalamdb-streams-1';
  socket.write(`GET /v1/internal/streams HTTP/1.1\r\nHost: x\r\n${upgrades}\r\n${headers}\r\n`);
  return [socket, String(await once(socket, 'data'))];
}
const claim = () => `${Math.floor(Date.now() / 1000)} - 127.0.0.1`;

test('only a node can open a multiplexed connection', async () => {
  for (const headers of ['', `X-Kalam-Forwarded: ${claim()} -\r\n`]) {
    const [socket, response] = await upgrade(headers);
    assert.match(response, /^HTTP\/1.1 403 /);
    socket.destroy();
  }
});

test('a copy of a signed handshake cannot open a stream', async () => {
  const key = createHmac('sha256', SECRET).update('kalamdb requests between members\0').digest();
  const frame = (type: number, protocol: number, payload: string) =>
    Buffer.concat([Buffer.from([type, protocol, payload.length, 0, 1, 0, 0, 0, 0, 0, 0, 0]), Buffer.from(payload)]);
  const [request, wrongProof] = [
    frame(2, 1, 'GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n'),
    frame(7, 0, 'x'.repeat(32)),
  ];

  for (const frames of [[request], [wrongProof, request]]) {
    const claimed = claim();
    const signature = createHmac('sha256', key).update(`${claimed}\nGET /v1/internal/streams\n\n`).digest('hex');
    const [socket, response] = await upgrade(`X-Kalam-Forwarded: ${claimed} ${signature}\r\n`);
    assert.match(response, /^HTTP\/1.1 101 /);
    let received = '';
    socket.on('data', (data) => (received += data)).write(Buffer.concat(frames));
    await new Promise((resolve) => socket.on('close', resolve));
    assert.doesNotMatch(received, /HTTP/);
  }
});

test('a leader that accepts no more clients still runs forwarded statements', async (t) => {
  const [wire] = await connectMany(1);
  breakConnections();

  // Connections that have sent a request stay open, until the leader rejects one.
  const health = 'GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n';
  const clients: Socket[] = [];
  t.after(() => clients.forEach((client) => client.destroy()));
  function send(requests: string) {
    const client = connect(leader.port, '127.0.0.1').on('error', () => undefined);
    clients.push(client);
    client.write(requests);
    return client;
  }
  while (!String(await once(send(health), 'data')).startsWith('HTTP/1.1 503 ')) {
    assert.ok(clients.length <= 2 * MAX_CONNECTIONS);
  }

  // A client cannot take a node's place by sending another request after a failed upgrade.
  await eventually(async () => {
    const client = send(`GET /v1/internal/streams HTTP/1.1\r\nHost: x\r\n\r\n${health}`);
    let responses = '';
    await new Promise((resolve) =>
      client.on('close', resolve).on('data', (data) => (responses += data).includes(' 200 ') && resolve(undefined)),
    );
    assert.deepEqual(responses.match(/HTTP\/1.1 \d+/g), ['HTTP/1.1 403']);
  });

  // Silent sockets cannot occupy the reserved connections, because a new connection evicts the oldest one.
  const silent: Socket[] = [];
  for (let i = 0; i < 300; i++) {
    silent.push(send('').resume());
    await once(silent[i], 'connect');
  }
  const newest = send(health);
  assert.match(String(await Promise.race([once(newest, 'data'), once(newest, 'close')])), /^HTTP\/1.1 503 /);
  await eventually(async () => assert.ok(silent.slice(0, 40).some((socket) => socket.destroyed)));
  assert.ok(!silent.at(-1)!.destroyed);

  assert.equal(await wire.value(`${insert('full')} RETURNING label`), 'full');
  wire.close();
});
