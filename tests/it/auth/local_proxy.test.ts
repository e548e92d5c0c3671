// Tests requests from a reverse proxy on the server's machine that does not add the client's address.
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { Server } from '../lib/server.js';

const NGINX = 'HTTP/1.0\r\nHost: 127.0.0.1';
const DIRECT = 'HTTP/1.1\r\nHost: 127.0.0.1:8080';

test('the visitors of a recognized proxy are not local, and the proxy is reported', async (t) => {
  const config = {
    'auth.allow_local_setup': true,
    'auth.allow_anonymous': true,
    'rate_limit.max_signups_per_ip_per_hour': 1,
  };
  const server = await Server.start({ config });
  t.after(() => server.stop());
  async function status(head: string): Promise<number> {
    const socket = connect(server.port, '127.0.0.1');
    socket.write(`${head}\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}`);
    return Number((await text(socket)).split(' ')[1]);
  }
  const reports = () => server.root().rows("SELECT 1 FROM system.problems WHERE problem = 'proxy_hides_clients'");

  for (const host of ['localhost', '[::1]:80', '127.0.0.1:80', 'app.localhost:80']) {
    assert.equal(await status(`GET /metrics HTTP/1.1\r\nHost: ${host}`), 200, host);
  }
  assert.equal(await status(`GET /metrics ${NGINX}\r\nAuthorization: Bearer ${server.root().token}`), 200);
  assert.equal(await status(`GET /health ${NGINX}`), 200);
  assert.deepEqual(await reports(), []);

  const headers = ['Via: 1.1 proxy', 'X-Forwarded-Host: a', 'X-Forwarded-Proto: https'];
  for (const proxy of [NGINX, 'HTTP/1.1\r\nHost: db.example.com', ...headers.map((h) => `${DIRECT}\r\n${h}`)]) {
    assert.equal(await status(`GET /metrics ${proxy}`), 401, proxy);
    assert.equal(await status(`POST /v1/api/auth/setup ${proxy}`), 403, proxy);
  }
  assert.equal(await status(`POST /v1/api/auth/anonymous ${NGINX}`), 200);
  assert.equal(await status(`POST /v1/api/auth/anonymous ${NGINX}`), 429);
  assert.equal(await status(`POST /v1/api/auth/anonymous ${DIRECT}`), 200);
  assert.equal((await reports()).length, 1);
});
