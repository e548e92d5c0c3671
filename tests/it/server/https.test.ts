// Tests that real clients reach HTTPS, WSS and the PostgreSQL protocol over TLS on one port.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect as connectTcp } from 'node:net';
import { Duplex } from 'node:stream';
import { after, before } from 'node:test';
import { connect, type ConnectionOptions, type TLSSocket } from 'node:tls';
import { promisify } from 'node:util';
import { openBrowser } from '../../../sdk/test/lib/browser.js';
import { createCertificate } from '../lib/certificate.js';
import type { Client } from '../lib/http.js';
import { cleanEnv, cliBinary, makeTempDir, Server } from '../lib/server.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { test } from '../lib/test.js';
import { PASSWORD, remoteAddress, startup, Wire } from '../lib/wire.js';

const { cert, key } = createCertificate();
const remote = { skip: remoteAddress ? false : 'this machine has no address but loopback' };
const config = {
  'server.tls_cert': cert,
  'server.tls_key': key,
  'server.require_tls': true,
  'rate_limit.enable_connection_protection': true,
  'rate_limit.max_requests_per_ip_per_sec': 10,
};
let server: Server, ann: Client, url: string;
before(async () => {
  // The machine's OpenSSL configuration could hide an unsafe default.
  server = await Server.start({ config, env: { OPENSSL_CONF: '/dev/null' } });
  url = `https://localhost:${server.port}`;
  await server.root().all("CREATE NAMESPACE n; CREATE TABLE n.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')");
  ann = await server.createUser('ann');
});
after(() => server.stop());

async function run(program: string, ...args: string[]): Promise<string> {
  const env = cleanEnv(makeTempDir(), { SSL_CERT_FILE: cert, KALAMDB_PASSWORD: PASSWORD, PGPASSWORD: PASSWORD });
  return (await promisify(execFile)(program, args, { env })).stdout;
}
const curl = (...args: string[]) => run('curl', '-4', '--silent', '--show-error', '-i', '--cacert', cert, ...args);

async function handshake(options: ConnectionOptions, localAddress?: string, { port } = server): Promise<TLSSocket> {
  const socket = connect({
    socket: connectTcp({ host: '127.0.0.1', port, localAddress }),
    servername: 'localhost',
    ca: readFileSync(cert),
    ...options,
  });
  await once(socket, 'secureConnect');
  return socket;
}

test('curl logs in over TLS 1.2 and 1.3, and gets secure cookies and https URLs', async () => {
  for (const version of ['1.2', '1.3']) {
    const login = JSON.stringify({ user: 'ann', password: PASSWORD });
    assert.match(
      await curl('--tls-max', version, '--json', login, `${url}/v1/api/auth/login`),
      /^set-cookie: kalamdb_auth=.*; Secure\r$/m,
    );
  }
  assert.ok((await curl(`${url}/.well-known/oauth-authorization-server`)).includes(`"issuer":"${url}"`));
});

test('psql and kalam verify the same certificate', async () => {
  const target = `host=localhost port=${server.port} user=ann dbname=kalam sslmode=verify-full sslrootcert=${cert}`;
  assert.equal(await run('psql', '-XAt', target, '-c', 'SELECT current_user'), 'ann\n');
  assert.match(await run(cliBinary, '-u', url, '--user', 'ann', '-c', 'SELECT 6 * 7'), /42/);
});

test('Chromium loads the console, and receives a large live event over WSS', {
  list: 'test-long',
}, async (t) => {
  const browser = await openBrowser();
  t.after(() => browser.close());
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  const response = await page.goto(`${url}/ui/`);
  assert.equal((await response!.securityDetails())!.protocol, 'TLS 1.3');
  await page.locator('input[type=password]').first().waitFor();
  const event = await page.evaluate(`new Promise((resolve, reject) => {
    const socket = new WebSocket('wss://' + location.host + '/v1/ws?token=${ann.token}');
    socket.onerror = socket.onclose = reject;
    socket.onmessage = ({ data }) => {
      const { type } = JSON.parse(data);
      if (type === 'auth_success') {
        socket.send(JSON.stringify({ type: 'subscribe',
          subscription: { id: 's', sql: 'SELECT * FROM n.t', options: {} } }));
      } else if (type === 'initial_data_batch') {
        fetch('/v1/api/sql', { method: 'POST',
          headers: { authorization: 'Bearer ${ann.token}', 'content-type': 'application/json' },
          body: JSON.stringify({ sql: 'INSERT INTO n.t VALUES (1, $1)', params: ['abc'.repeat(150000)] }) })
          .then(async (reply) => reply.ok || reject(await reply.text()), reject);
      } else if (type === 'change') {
        resolve(data);
      } else if (type !== 'subscription_ack') {
        reject(data);
      }
    };
  })`);
  assert.ok(String(event).includes(`"${'abc'.repeat(150_000)}"`));
});

test('ALPN selects HTTP/1.1 or the PostgreSQL protocol, and rejects other protocols', async () => {
  const http = await handshake({ ALPNProtocols: ['h2', 'http/1.1'] });
  assert.equal(http.alpnProtocol, 'http/1.1');
  http.destroy();
  const direct = await handshake({ ALPNProtocols: ['postgresql'] });
  direct.write(startup({ user: 'ann' }));
  assert.match(String(await once(direct, 'data')), /^R.*SCRAM-SHA-256-PLUS/s);
  direct.destroy();
  await assert.rejects(handshake({ ALPNProtocols: ['imap'] }), /no application protocol/);
});

test('a key exchange that would stall the event loop is rejected', async () => {
  await assert.rejects(handshake({ minVersion: 'TLSv1.3', ecdhCurve: 'ffdhe8192' }), /handshake failure/);
});

test('a request is canceled if its client ends TLS but keeps the socket open', async () => {
  await server.root().ok('CREATE TOPIC n.jobs');
  const tcp = connectTcp(server.port, '127.0.0.1');
  const withoutFin = new Duplex({ read() {}, write: (bytes, _, done) => void tcp.write(bytes, done) });
  tcp.on('data', (bytes) => withoutFin.push(bytes));
  const socket = connect({ socket: withoutFin, servername: 'localhost', ca: readFileSync(cert) });
  const body = JSON.stringify({ topic_id: 'n.jobs', group_id: 'g', timeout_seconds: 20 });
  socket.end(
    `POST /v1/api/topics/consume HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${server.root().token}\r\n` +
      `Content-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
  );
  assert.match(String(await once(socket, 'data')), /^HTTP\/1.1 200 .*\r\nContent-Length: 0\r\n/s);
  tcp.destroy();
});

test('server.require_tls rejects unencrypted clients on other machines, except for health checks', remote, async () => {
  const get = (address: string, ...more: string[]) => curl('--interface', remoteAddress!, address, ...more);
  assert.match(await get(`${server.url}/`, '-H', 'X-Forwarded-Proto: https'), /^HTTP\/1.1 403 .*requires TLS/s);
  assert.match(await get(`${server.url}/health/live`), /^HTTP\/1.1 200 /);
  assert.match(await get(`${url}/`), /^HTTP\/1.1 200 /);
  await assert.rejects(Wire.connect(server, { user: 'ann', from: remoteAddress }), /28000 this server requires TLS/);
});

test('handshakes from one address are rate limited', { ...remote, ...STOPS_CLOCK }, async () => {
  await using clock = await startWithStoppedClock({ config });
  const results = await Promise.allSettled(
    Array.from({ length: 80 }, async () => (await handshake({}, remoteAddress, clock.server)).destroy()),
  );
  const accepted = results.filter((result) => result.status === 'fulfilled').length;
  assert.ok(accepted > 0 && accepted <= 20, `${accepted} were accepted`);
});
