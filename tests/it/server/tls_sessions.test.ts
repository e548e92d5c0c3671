// Tests the resumption of TLS sessions, and the memory of idle TLS connections.
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { once } from 'node:events';
import { dirname } from 'node:path';
import { after, before } from 'node:test';
import { connect, createSecureContext, type ConnectionOptions, type TLSSocket } from 'node:tls';
import WebSocket from 'ws';
import { createCertificate } from '../lib/certificate.js';
import { adjustableClock } from '../lib/clock.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { remoteAddress, startup, Wire } from '../lib/wire.js';

const { cert, key } = createCertificate();
const clock = adjustableClock();
let server: Server;
before(async () => {
  const config = {
    'server.tls_cert': cert,
    'server.tls_key': key,
    'rate_limit.enable_connection_protection': true,
    'rate_limit.max_requests_per_ip_per_sec': 1,
    'rate_limit.max_subscriptions_per_user': 10_000,
  };
  server = await Server.start({ config, env: clock.env });
});
after(() => server.stop());

/** Sends one request on a new connection. Returns whether it was resumed, and the ticket that it received. */
async function visit(session?: Buffer, options: ConnectionOptions & { localAddress?: string } = {}) {
  const socket = connect({ host: '127.0.0.1', port: server.port, rejectUnauthorized: false, session, ...options });
  let ticket: Buffer | undefined;
  socket.on('session', (received) => (ticket = received));
  const isPostgres = options.ALPNProtocols !== undefined;
  socket.write(isPostgres ? startup({ user: 'ann' }) : 'GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n');
  assert.match(String(await once(socket, 'data')), isPostgres ? /SCRAM-SHA-256-PLUS/ : /^HTTP\/1.1 200 /);
  const result = { isResumed: socket.isSessionReused(), ticket, name: socket.getPeerCertificate().subject?.CN };
  socket.destroy();
  return result;
}

test('a TLS 1.3 session can be resumed repeatedly, and a TLS 1.2 session cannot', async () => {
  let last = await visit();
  assert.ok(!last.isResumed && last.ticket);
  for (let i = 0; i < 5; i++) {
    last = await visit(last.ticket);
    assert.ok(last.isResumed && last.ticket);
  }
  const old = { maxVersion: 'TLSv1.2' } as const;
  assert.equal((await visit((await visit(undefined, old)).ticket, old)).isResumed, false);
});

test('PostgreSQL clients get no ticket', async () => {
  assert.equal((await visit(undefined, { ALPNProtocols: ['postgresql'] })).ticket, undefined);
  await server.createUser('ann');
  const wire = await Wire.connect(server, { user: 'ann', tls: true });
  assert.equal((wire.socket as TLSSocket).getTLSTicket(), undefined);
  wire.socket.destroy();
});

test('resumed handshakes are rate limited', { skip: !remoteAddress && 'no address but loopback' }, async () => {
  const { ticket } = await visit();
  await eventually(async () => {
    const visits = Array.from({ length: 10 }, () => visit(ticket, { localAddress: remoteAddress }));
    const results = await Promise.allSettled(visits);
    assert.ok(results.every((result) => result.status === 'rejected' || result.value.isResumed));
    assert.ok(results.some((result) => result.status === 'rejected'));
  });
});

test('a ticket survives one rotation of the key, and expires after 12 hours', async (t) => {
  t.after(() => clock.set(0));
  const lastHour = 23 - ((Date.now() / 3_600_000) % 12); // an hour before a rotation
  clock.set(lastHour);
  const { ticket } = await visit();
  clock.set(lastHour + 11);
  const renewed = await visit(ticket);
  assert.ok(renewed.isResumed);
  clock.set(lastHour + 12.5);
  assert.equal((await visit(ticket)).isResumed, false);
  clock.set(lastHour + 14);
  assert.ok((await visit(renewed.ticket)).isResumed);

  // The first key has been replaced, so its ticket is useless even at the time when it was issued.
  clock.set(lastHour);
  assert.equal((await visit(ticket)).isResumed, false);
});

test('a new certificate and a restart invalidate all tickets', async () => {
  const { ticket } = await visit();
  createCertificate('renewed', dirname(cert));
  await eventually(async () => assert.equal((await visit()).name, 'renewed'));
  const again = await visit(ticket);
  assert.deepEqual([again.isResumed, again.name], [false, 'renewed']);

  await server.restart();
  assert.equal((await visit(again.ticket)).isResumed, false);
});

test('the metrics show the expiry of the certificate, and a rejected renewal', async () => {
  const expiry = Date.parse(new X509Certificate(readFileSync(cert)).validTo) / 1000;
  const shows = (isRejected: number) =>
    eventually(async () => {
      const metrics = await scrape(server.url);
      assert.equal(metrics.get('tls_certificate_expiry_timestamp_seconds'), expiry);
      assert.equal(metrics.get('tls_certificate_rejected'), isRejected);
    });
  const valid = readFileSync(key);
  await shows(0);
  writeFileSync(key, 'truncated');
  await shows(1);
  writeFileSync(key, valid);
  await shows(0);
});

test('an idle subscribed connection retains no record buffers', { list: 'qualify' }, async (t) => {
  await server.root().ok('CREATE USER TABLE messages (id INT PRIMARY KEY)');
  const url = `wss://127.0.0.1:${server.port}/v1/ws?token=${server.rootToken()}`;
  const options = { rejectUnauthorized: false, secureContext: createSecureContext({ ecdhCurve: 'X25519' }) };
  const sockets: WebSocket[] = [];
  t.after(() => sockets.forEach((socket) => socket.terminate()));
  async function bytesWith(count: number): Promise<number> {
    while (sockets.length < count) {
      const socket = new WebSocket(url, options);
      sockets.push(socket);
      await once(socket, 'message');
      socket.send(JSON.stringify({ type: 'subscribe', subscription: { id: 's', sql: 'SELECT * FROM messages' } }));
      assert.match(String(await once(socket, 'message')), /subscription_ack/);
    }
    return (await scrape(server.url)).get('memory_bytes{part="unaccounted"}');
  }

  // A connection needs about 16 KB, and each of the two buffers would add as much.
  const first = await bytesWith(100);
  const each = ((await bytesWith(2100)) - first) / 2000;
  t.diagnostic(`${each.toFixed(0)} bytes per connection`);
  assert.ok(isSanitized || each < 24_000, `${each} bytes per connection`);
});
