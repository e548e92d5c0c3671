// Tests WebSocket connections: authentication methods, limits, timeouts and compression. The protocol itself is tested
// in live/rfc6455.test.ts.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { readMessages } from '../../../scripts/messages.js';
import { op, Raw } from '../lib/frames.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { describe, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
let user: Client;
before(async () => {
  server = await Server.start({
    config: {
      'security.max_ws_message_size': 4096,
    },
  });
  root = server.root();
  user = await server.createUser('uma');
  await root.all("CREATE NAMESPACE w; CREATE TABLE w.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE='USER')");
});
after(async () => {
  await server.stop();
});

const { text, binary, close, ping } = op;

const signedIn = () => Raw.signedIn(server.port, user.token);
async function assertCanSubscribe(raw: Raw): Promise<void> {
  const id = `s${Math.random()}`;
  raw.json({ type: 'subscribe', subscription: { id, sql: 'SELECT * FROM w.t', options: {} } });
  await raw.message((m) => m.type === 'initial_data_batch' && m.subscription_id === id);
}

describe('handshake', () => {
  test('the Origin header is checked against the allowed origins', async () => {
    const s = await Server.start({ config: { 'security.cors.allowed_origins': ['https://a.example'] } });
    try {
      await (await Socket.open(s.root(), { headers: { origin: 'https://a.example' } })).close();
      await (await Socket.open(s.root())).close();
      await (await Socket.open(s.root(), { headers: { origin: s.url } })).close();
      await assert.rejects(Socket.open(s.root(), { headers: { origin: 'http://127.0.0.1:1' } }), /403/);
      await assert.rejects(Socket.open(s.root(), { headers: { origin: 'https://b.example' } }), /403/);
    } finally {
      await s.stop();
    }
    const strict = await Server.start({
      config: { 'security.cors.allowed_origins': ['https://a.example'], 'security.strict_ws_origin_check': true },
    });
    try {
      await assert.rejects(Socket.open(strict.root()), /403/);
    } finally {
      await strict.stop();
    }
  });
});

describe('authentication', () => {
  test('an Authorization header gets auth_success without a message', { singleGroup: 'exact output' }, async () => {
    const raw = await Raw.open(server.port, { Authorization: `Bearer ${user.token}` });
    const m = await raw.message(() => true);
    assert.deepEqual(m, {
      type: 'auth_success',
      user: 'uma',
      role: 'user',
      protocol: { serialization: 'json', compression: 'none' },
    });
    assert.equal(raw.frames[0].op, text);
    raw.json({
      type: 'authenticate',
      method: 'jwt',
      token: user.token,
      protocol: { serialization: 'json', compression: 'gzip' },
    });
    await eventually(() =>
      assert.equal(raw.messages().filter((x) => x.type === 'auth_success').length, 2, 'confirmed again'),
    );
    raw.end();
  });
  test('an authenticate message works with and without protocol options', async () => {
    for (const protocol of [{ serialization: 'json', compression: 'gzip' }, undefined]) {
      const raw = await Raw.open(server.port);
      raw.json({ type: 'authenticate', method: 'jwt', token: user.token, protocol });
      assert.equal((await raw.message((m) => m.type === 'auth_success')).user, 'uma');
      await assertCanSubscribe(raw);
      raw.end();
    }
  });
  test('a token in the query string is accepted', async () => {
    const raw = await Raw.open(server.port, {}, `/v1/ws?token=${user.token}`);
    assert.equal((await raw.message((m) => m.type === 'auth_success')).user, 'uma');
    raw.end();
  });
  test('invalid tokens are rejected', async () => {
    const bad = await Raw.open(server.port);
    bad.json({
      type: 'authenticate',
      method: 'jwt',
      token: 'a.b.c',
      protocol: { serialization: 'json', compression: 'gzip' },
    });
    assert.match((await bad.message((m) => m.type === 'auth_error')).message as string, /Invalid credentials/);
    assert.match(await bad.closes([1008]), /Authentication failed/);
    const header = await Raw.open(server.port, { Authorization: 'Bearer a.b.c' });
    if (header.status === 101) {
      await header.message((m) => m.type === 'auth_error');
      await header.closes([1008]);
    } else {
      assert.equal(header.status, 401);
    }
    const query = await Raw.open(server.port, {}, '/v1/ws?token=rubbish');
    if (query.status === 101) {
      await query.closes([1008]);
    } else {
      assert.equal(query.status, 401);
    }
  });
  test('a connection that does not authenticate times out', STOPS_CLOCK, async () => {
    await using clock = await startWithStoppedClock({ config: { 'websocket.auth_timeout_secs': 10 } });
    const raw = await Raw.open(clock.server.port);
    raw.json({ type: 'ping' });
    await clock.advance(9900);
    await raw.ping(); // not before the timeout
    await clock.advance(3000);
    await raw.closes([1008]);
    assert.ok(raw.messages().some((m) => m.type === 'auth_error' && m.retryable === true));
  });
  test('every message that needs a user is rejected before authentication', async () => {
    const messages: Record<string, object> = {
      Subscribe: { type: 'subscribe', subscription: { id: 's', sql: 'SELECT * FROM w.t' } },
      Sync: { type: 'sync', id: 1 },
      Consume: { type: 'consume', consume: { id: 'c', topic_id: 'w.events', group_id: 'g' } },
      Ack: { type: 'ack', id: 'c', offset: 0 },
      Nack: { type: 'nack', id: 'c', offset: 0 },
      ReadStream: { type: 'read_stream', subscription_id: 'r', url: '/v1/streams/log', token: user.token },
    };
    const withoutUser = ['Authenticate', 'Unsubscribe', 'Ping'];
    assert.deepEqual([...Object.keys(messages), ...withoutUser].sort(), readMessages().fromClient.sort());
    for (const [name, message] of Object.entries(messages)) {
      const raw = await Raw.open(server.port);
      raw.json(message);
      assert.equal((await raw.message((m) => m.type === 'error')).code, 'AUTH_REQUIRED', name);
    }
  });
  test('a connection can authenticate after a rejected subscription', async () => {
    const raw = await Raw.open(server.port);
    raw.json({ type: 'subscribe', subscription: { id: 's', sql: 'SELECT * FROM w.t', options: {} } });
    assert.equal((await raw.message((m) => m.type === 'error')).code, 'AUTH_REQUIRED');
    raw.json({ type: 'unsubscribe', subscription_id: 's' });
    raw.json({
      type: 'authenticate',
      method: 'jwt',
      token: user.token,
      protocol: { serialization: 'json', compression: 'gzip' },
    });
    await raw.message((m) => m.type === 'auth_success');
    await assertCanSubscribe(raw);
    raw.end();
  });
});

describe('frames', () => {
  test('an oversized message gets an error or close code 1009, and is not processed', async () => {
    const big = await signedIn();
    big.json({
      type: 'subscribe',
      subscription: { id: 'big', sql: `SELECT * FROM w.t WHERE v = '${'x'.repeat(5000)}'`, options: {} },
    });
    const e = await big.message((m) => m.type === 'error');
    assert.equal(e.code, 'MESSAGE_TOO_LARGE');
    assert.equal(e.subscription_id, 'protocol');
    await assertCanSubscribe(big);
    big.end();
    const huge = await signedIn();
    huge.send(text, 'x', { length: 2 ** 40 });
    await eventually(() =>
      assert.ok(
        huge.ended ||
          huge.frames.some((f) => f.op === close || (f.op === text && f.payload.includes('MESSAGE_TOO_LARGE'))),
      ),
    );
    huge.end();
    const sum = await signedIn();
    sum.send(text, 'x'.repeat(3000), { fin: false });
    sum.send(0, 'x'.repeat(3000), { fin: true });
    assert.equal((await sum.message((m) => m.type === 'error')).code, 'MESSAGE_TOO_LARGE');
    sum.end();
  });
  test('a binary message on a JSON connection gets an error, and the connection stays open', async () => {
    const raw = await signedIn();
    raw.send(binary, Buffer.from([1, 2, 3]));
    const e = await raw.message((m) => m.type === 'error');
    assert.equal(e.code, 'UNSUPPORTED_DATA');
    assert.equal(e.subscription_id, 'protocol');
    await assertCanSubscribe(raw);
    raw.end();
  });
  test('malformed messages get an error or close the connection', async () => {
    for (const bad of ['{"type":', 'null', '[]', '7', '', '{"a":'.repeat(900)]) {
      const raw = await signedIn();
      raw.send(text, bad);
      await eventually(() =>
        assert.ok(
          raw.ended || raw.frames.some((f) => f.op === close) || raw.messages().some((m) => m.type === 'error'),
          `answered: ${bad}`,
        ),
      );
      if (bad === '{"type":') {
        await raw.closes([1011, 1007, 1008]);
      }
      raw.end();
    }
    const raw = await signedIn();
    raw.json({ type: 'wibble' });
    await eventually(() =>
      assert.ok(raw.frames.some((f) => f.op === close) || raw.messages().some((m) => m.type === 'error')),
    );
    raw.end();
    for (const subscription of [
      {},
      { id: 'x' },
      { sql: 'SELECT 1' },
      { id: 7, sql: 'SELECT * FROM w.t' },
      null,
      'x',
      { id: 'x', sql: 'SELECT * FROM w.t', options: 7 },
      { id: 'x', sql: 'SELECT * FROM w.t', options: { from: 'abc' } },
      { id: 'x', sql: 'SELECT * FROM w.t', options: { last_rows: -1 } },
    ]) {
      const r = await signedIn();
      r.json({ type: 'subscribe', subscription });
      await eventually(() =>
        assert.ok(
          r.frames.some((f) => f.op === close) || r.messages().some((m) => m.type === 'error'),
          `rejected: ${JSON.stringify(subscription)}`,
        ),
      );
      r.end();
    }
    await root.ok('SELECT 1');
  });
  test('a number that exceeds 64 bits is an error, and the connection stays open', async () => {
    const raw = await signedIn();
    const subscribe = (rest: string) =>
      raw.send(text, `{"type":"subscribe","subscription":{"id":"big","sql":"SELECT * FROM w.t",${rest}}}`);
    for (const [n, rest] of [
      '"options":{"from":18446744073709551616}',
      '"options":{"last_rows":1e400}',
      '"params":[1e400]',
    ].entries()) {
      subscribe(rest);
      await eventually(() =>
        assert.equal(
          raw.messages().filter((m) => m.type === 'error' && m.subscription_id === 'big').length,
          n + 1,
          rest,
        ),
      );
    }
    raw.send(text, '{"type":"ping","nonce":123456789012345678901234567890}');
    await assertCanSubscribe(raw);
    raw.end();
  });
  test(
    'a JSON ping gets no response but keeps the connection open, and a silent client is disconnected',
    STOPS_CLOCK,
    async () => {
      await using clock = await startWithStoppedClock({
        config: { 'websocket.client_timeout_secs': 4, 'websocket.heartbeat_interval_secs': 1 },
      });
      const owner = clock.server.root();
      await owner.all('CREATE NAMESPACE w; CREATE USER TABLE w.t (id INT PRIMARY KEY)');
      const raw = await Raw.signedIn(clock.server.port, owner.token);
      const quiet = await Raw.signedIn(clock.server.port, owner.token);
      const before = raw.messages().length;
      for (let i = 0; i < 6; i++) {
        raw.json({ type: 'ping' });
        await clock.advance(1000); // the six steps together exceed the client timeout
      }
      await raw.ping();
      await quiet.closes([1000]);
      assert.equal(raw.messages().length, before);
      assert.equal(raw.ended || raw.frames.some((f) => f.op === close), false);
      assert.ok(
        quiet.frames.some((f) => f.op === ping),
        'the server pings a silent client',
      );
      await assertCanSubscribe(raw);
      raw.end();
    },
  );
  test('abrupt disconnections leave no subscriptions behind', async () => {
    const raws = await Promise.all(Array.from({ length: 30 }, () => signedIn()));
    for (const r of raws) {
      r.json({ type: 'subscribe', subscription: { id: 'a', sql: 'SELECT * FROM w.t', options: {} } });
    }
    await Promise.all(raws.map((r) => r.message((m) => m.type === 'subscription_ack')));
    raws.forEach((r, i) => (i % 2 ? r.tcp.resetAndDestroy() : r.end()));
    await eventually(async () =>
      assert.equal(await root.value("SELECT COUNT(*) FROM system.live WHERE user_id = 'uma'"), '0'),
    );
    await user.ok("INSERT INTO w.t VALUES (1, 'x')");
    await user.ok('DELETE FROM w.t WHERE TRUE');
  });
});

describe('outgoing messages and limits', () => {
  test('messages of 512 bytes or more are compressed if the client requests gzip', async () => {
    await user.ok(`INSERT INTO w.t VALUES (7, '${'y'.repeat(2000)}')`);
    const zipped = await Socket.open(user);
    zipped.subscribe('s', 'SELECT * FROM w.t', {});
    await zipped.take(2, 's');
    assert.equal(zipped.raw.find((r) => r.text.includes('yyyy'))!.binary, true);
    assert.equal(zipped.raw.find((r) => r.text.includes('auth_success'))!.binary, false);
    await zipped.close();
    for (const path of ['/v1/ws', '/v1/ws?compress=false', '/v1/ws?compression=none']) {
      const plain = await Socket.open(user, { path });
      plain.subscribe('s', 'SELECT * FROM w.t', {});
      await plain.take(2, 's');
      assert.equal(plain.raw.find((r) => r.text.includes('yyyy'))!.binary, false, path);
      await plain.close();
    }
    for (const [path, requested, negotiated] of [
      ['/v1/ws', 'gzip', 'gzip'],
      ['/v1/ws', undefined, 'none'],
      ['/v1/ws?compress=true', 'none', 'none'],
      ['/v1/ws?compress=true', undefined, 'gzip'],
      ['/v1/ws?compress=false', 'gzip', 'none'],
    ]) {
      const negotiating = await Socket.open(user, { header: false, path });
      const protocol = { serialization: 'json', compression: requested };
      negotiating.send({ type: 'authenticate', method: 'jwt', token: user.token, protocol });
      assert.deepEqual((await negotiating.find((m) => m.type === 'auth_success')).protocol, {
        ...protocol,
        compression: negotiated,
      });
      negotiating.subscribe('s', 'SELECT * FROM w.t', {});
      await negotiating.take(2, 's');
      assert.equal(
        negotiating.raw.find((r) => r.text.includes('yyyy'))!.binary,
        negotiated === 'gzip',
        `${path} ${requested}`,
      );
      await negotiating.close();
    }
    await user.ok('DELETE FROM w.t WHERE TRUE');
  });
  test('the number of messages per second is limited', async () => {
    const s = await Server.start({ config: { 'rate_limit.max_messages_per_sec': 5 } });
    try {
      const socket = await Socket.open(s.root());
      for (let i = 0; i < 30; i++) {
        socket.send({ type: 'ping' });
      }
      const e = await socket.find((m) => m.type === 'error');
      assert.equal(e.code, 'RATE_LIMIT_EXCEEDED');
      assert.equal(e.subscription_id, 'rate_limit');
      await socket.close();
    } finally {
      await s.stop();
    }
  });
  test('shutdown closes connections with code 1001', async () => {
    const s = await Server.start();
    const socket = await Socket.open(s.root());
    const closed = socket.waitClosed();
    await s.stop();
    assert.equal((await closed).code, 1001);
  });
});
