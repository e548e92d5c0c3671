// Tests the framing of HTTP messages on raw sockets, with and without TLS: request smuggling, limits, pipelining and
// the end of a connection.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { after, before } from 'node:test';
import { connect as connectTls } from 'node:tls';
import { createCertificate } from '../lib/certificate.js';
import { eventually, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { describe, test } from '../lib/test.js';

const { cert, key } = createCertificate();
const config = { 'server.tls_cert': cert, 'server.tls_key': key };
let server: Server;
before(async () => {
  server = await Server.start({ config });
});
after(() => server.stop());

const BODY = '{"sql":"SELECT 1"}';
const CHUNKS = `12\r\n${BODY}\r\n0\r\n\r\n`;
const CHUNKED = 'Transfer-Encoding: chunked';
const LAST = 'GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n';
const post = (headers: string, body: string, path = '/v1/api/sql') =>
  `POST ${path} HTTP/1.1\r\nHost: x\r\n` +
  `Authorization: Bearer ${server.root().token}\r\nContent-Type: application/json\r\n${headers}\r\n\r\n${body}`;
const sized = (body: string) => post(`Content-Length: ${body.length}`, body);
const statuses = (text: string) => [...text.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map((match) => Number(match[1]));

const BAD_HEADERS = [
  `Content-Length: 4\r\n${CHUNKED}`,
  `${CHUNKED}\r\nContent-Length: 4`,
  `${CHUNKED}\r\n${CHUNKED}`,
  `${CHUNKED}\r\nTransfer-Encoding: identity`,
  'Transfer-Encoding:\r\nContent-Length: 29',
  'Content-Length: 29\r\nContent-Length: 29',
  'Content-Length: 29\r\nContent-Length: 5',
  ...['', '+29', '-1', '0x1d', '29, 29', '2 9', '29.0', '18446744073709551645'].map((n) => `Content-Length: ${n}`),
  ...[
    '',
    'identity',
    'xchunked',
    'chunkedx',
    '"chunked"',
    'gzip, chunked',
    'chunked, gzip',
    'chunked, chunked',
    ', chunked',
    'chunked;a=b',
    '\vchunked',
    'chunked\0',
    '\r\n chunked',
  ].map((value) => `Transfer-Encoding: ${value}`),
  'Transfer-Encoding : chunked',
  'Transfer-Encoding\t: chunked',
  'Content-Length : 29',
  'Content-Length\r: 29',
  ` ${CHUNKED}`,
  `\t${CHUNKED}`,
  `A:\r\n ${CHUNKED}`,
  `A: b\n${CHUNKED}`,
  `A: b\r${CHUNKED}`,
  `A:\n${CHUNKED}`,
  `A: b\r\n\r${CHUNKED}`,
  `: b\r\n${CHUNKED}`,
  `No colon\r\n${CHUNKED}`,
  `Host: y\r\n${CHUNKED}`,
];
const BAD_CHUNKS = [
  ...[
    '',
    'zz',
    '-12',
    '+12',
    '0x12',
    ' 12',
    '12 ',
    '1_2',
    '11',
    '10000000000000012',
    '12;a\nb',
    '12;a="\n"',
    '12\r',
  ].map((size) => `${size}\r\n${BODY}\r\n0\r\n\r\n`),
  `12\n${BODY}\r\n0\r\n\r\n`,
  ...[
    '\n0\r\n\r\n',
    '0\r\n\r\n',
    'xx0\r\n\r\n',
    '\r\n0\n\r\n',
    '\r\n0\r\n\r\r',
    '\r\n0\r\n',
    '\r\n0\r\n\n',
    `\r\n0\r\nA: ${'a'.repeat(200_000)}\r\n\r\n`,
  ].map((end) => `12\r\n${BODY}${end}`),
  `12;${'a'.repeat(200_000)}\r\n${BODY}\r\n0\r\n\r\n`,
];
const BAD_REQUESTS = [
  ...[
    'GET /health',
    'GET /health HTTP/2.0',
    'GET /health HTTP/1.2',
    'GET /health RTSP/1.0',
    'GET /a b HTTP/1.1',
    'GET\t/health HTTP/1.1',
    'get /health HTTP/1.1',
    'CONNECT x:80 HTTP/1.1',
  ].map((line) => `${line}\r\nHost: x\r\n\r\n`),
  'GET /health HTTP/1.1\r\n\r\n',
  'GET /health HTTP/1.1\nHost: x\r\n\r\n',
  'GET /health HTTP/1.1\r\nHost: x\r\n\n',
  `GET /health HTTP/1.0\r\nConnection: keep-alive\r\n${CHUNKED}\r\n\r\n0\r\n\r\n`,
  'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n',
];

/** Returns everything that the server sends until it closes the connection. Fails if the connection is reset. */
async function readAll(socket: Socket): Promise<string> {
  return Buffer.concat(await socket.toArray()).toString('latin1');
}

for (const scheme of ['http', 'https']) {
  describe(scheme, () => {
    const open = ({ port } = server): Socket =>
      (scheme === 'http'
        ? connect(port, '127.0.0.1')
        : connectTls({ port, host: '127.0.0.1', servername: 'localhost', ca: readFileSync(cert) })
      ).setNoDelay();
    async function exchange(request: string, to = server): Promise<string> {
      const socket = open(to);
      socket.write(request, 'latin1');
      return await readAll(socket);
    }

    test('a malformed or ambiguous request gets 400, and nothing after it is executed', async () => {
      const requests = [
        ...BAD_REQUESTS,
        ...BAD_HEADERS.map((headers) => post(headers, CHUNKS)),
        ...BAD_CHUNKS.flatMap((body) => [post(CHUNKED, body), post(CHUNKED, body, '/v1/api/auth/logout')]),
      ];
      const accepted = [];
      for (const request of requests) {
        const response = await exchange(request + LAST);
        if (String(statuses(response)) !== '400' || !response.includes('\r\nConnection: close\r\n')) {
          accepted.push(request.slice(0, 300));
        }
      }
      assert.deepEqual(accepted, []);
    });

    test('a body that the endpoint does not read is never executed as a request', async () => {
      const get = `GET /nowhere HTTP/1.1\r\nHost: x\r\nContent-Length: ${LAST.length}\r\n`;
      for (const upgrade of ['', 'Connection: Upgrade\r\nUpgrade: h2c\r\n']) {
        assert.deepEqual(statuses(await exchange(`${get}${upgrade}\r\n${LAST}`.repeat(2) + LAST)), [404, 404, 200]);
      }
      assert.deepEqual(statuses(await exchange(sized(LAST.repeat(40_000)).replace('Bearer ', 'Bearer x'))), [401]);
    });

    test('trailers are not treated as headers', async () => {
      const response = await exchange(post(CHUNKED, '0\r\nX-Request-Id: late\r\n\r\n', '/v1/api/auth/status') + LAST);
      assert.deepEqual(statuses(response), [405, 200]);
      assert.doesNotMatch(response, /late/);
    });

    test('headers and short bodies have limits', async () => {
      const get = (headers: string) => exchange(LAST.replace('Host', `${headers}Host`));
      assert.deepEqual(statuses(await get('A: b\r\n'.repeat(98))), [200]);
      assert.match(await get('A: b\r\n'.repeat(99)), /^HTTP\/1.1 431 .*more than 100 headers/s);
      assert.deepEqual(statuses(await get(`A: ${'b'.repeat(65_000)}\r\n`)), [200]);
      assert.match(await get(`A: ${'b'.repeat(66_000)}\r\n`), /^HTTP\/1.1 431 .*65536 bytes/s);
      assert.match(
        await exchange(post(CHUNKED, `10001\r\n${' '.repeat(0x10001)}`, '/v1/api/auth/login')),
        /^HTTP\/1.1 413 .*"max_bytes":65536/s,
      );
    });

    test('a request may arrive one byte at a time', async () => {
      const socket = open();
      const chunks = `0A;x="1"\r\n${BODY.slice(0, 10)}\r\n8\r\n${BODY.slice(10)}\r\n0\r\nA: 1\r\nB: 2\r\n\r\n`;
      for (const byte of post(`Empty:\r\nX-REQUEST-ID: \tabc \r\n${CHUNKED}\r\nConnection: close`, chunks)) {
        await new Promise((sent) => socket.write(byte, sent));
        await settle(server); // lets the server read the byte on its own
      }
      assert.match(await readAll(socket), /^HTTP\/1.1 200 .*x-request-id: abc\r\n.*"rows":\[\[1\]\]/s);
    });

    test('pipelined requests with short and long bodies and responses are answered in order', async () => {
      const ids = Array.from({ length: 60 }, (_, i) => i);
      const width = (id: number) => (id % 5 === 0 ? 900_000 : 1);
      const socket = open();
      socket.write(
        ids
          .map((id) => sized(`{"sql":"SELECT ${id}, repeat('x', ${width(id)})"${' '.repeat((id % 3) * 50_000)}}`))
          .join('') + LAST,
      );
      await once(socket, 'readable');
      await settle(server); // lets the responses fill the socket
      const rows = [...(await readAll(socket)).matchAll(/"rows":\[\[(\d+),"(x*)"/g)];
      assert.deepEqual(
        rows.map((row) => [Number(row[1]), row[2].length]),
        ids.map((id) => [id, width(id)]),
      );
    });

    test('a client that has shut down its output still gets its responses', async () => {
      const socket = open().end(`${sized(BODY)}HEAD /health HTTP/1.1\r\nHost: x\r\n\r\n`);
      const response = await readAll(socket);
      assert.deepEqual(statuses(response), [200, 200]);
      assert.ok(response.endsWith('\r\n\r\n'), 'the response to HEAD has no body');
    });

    test('HTTP/1.0 keeps the connection only on request', async () => {
      const get = 'GET /health HTTP/1.0\r\n';
      assert.deepEqual(statuses(await exchange(`${get}Connection: keep-alive\r\n\r\n${get}\r\n${LAST}`)), [200, 200]);
    });

    test('a client that expects status 100 gets it, unless a long body would be rejected', async () => {
      const head = (length: number) => post(`Expect: 100-continue\r\nContent-Length: ${length}`, '');
      for (const body of [BODY, BODY.padEnd(100_000)]) {
        const socket = open();
        socket.write(head(body.length));
        await once(socket, 'readable');
        socket.write(body + LAST);
        assert.deepEqual(statuses(await readAll(socket)), [100, 200, 200]);
      }
      assert.deepEqual(statuses(await exchange(head(100_000).replace('Bearer ', 'Bearer x'))), [401]);
    });

    test('idle connections and incomplete requests time out', async (t) => {
      const strict = await Server.start({ config: { ...config, 'performance.keepalive_timeout': 1 } });
      t.after(() => strict.stop());
      const handshake = connect(strict.port, '127.0.0.1');
      handshake.write('\x16\x03\x01');
      const responses = await Promise.all([
        readAll(handshake),
        ...['', 'GET /health HT', post('Content-Length: 9', '{')].map((start) => exchange(start, strict)),
      ]);
      assert.deepEqual(responses, ['', '', '', '']);
    });
  });
}

test('a request that begins before the keep-alive period ends is served after it', { list: 'qualify' }, async (t) => {
  const strict = await Server.start({ config: { 'performance.keepalive_timeout': 3 } });
  t.after(() => strict.stop());
  const socket = connect(strict.port, '127.0.0.1');
  socket.write(LAST.replace('close', 'keep-alive'));
  await once(socket, 'readable');
  const responses = readAll(socket);

  // One connection's timeout shows that the period of the older one has also ended.
  const expired = readAll(connect(strict.port, '127.0.0.1'));
  await sleep(1500); // half of the period
  socket.write(LAST.slice(0, 5));
  await expired;
  socket.write(LAST.slice(5));
  assert.deepEqual(statuses(await responses), [200, 200]);
});

test('connections that are reset at any point of a request are released', async () => {
  const request = sized(`{"sql":"SELECT repeat('x', 900000)"}`.padEnd(100_000)).repeat(2);
  await Promise.all(
    [1, 50, 400, 70_000, request.length / 2, request.length].map(async (length) => {
      const socket = connect(server.port, '127.0.0.1');
      await new Promise((written) => socket.write(request.slice(0, length), written));
      socket.resetAndDestroy();
    }),
  );
  await eventually(async () => {
    const metrics = await (await fetch(`${server.url}/metrics`, { headers: { connection: 'close' } })).text();
    assert.match(metrics, /^kalamdb_connections\{protocol="http"\} 1$/m);
  });
});
