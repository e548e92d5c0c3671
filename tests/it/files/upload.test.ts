// Tests large, slow, interrupted and malformed uploads over a raw socket.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { connect, type Socket } from 'node:net';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { download, filesBelow, reference, uploadFails, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const GB = 1 << 30;
const LARGE = Math.min(scaled(256 << 20), GB); // many times the memory that the upload may use
let server: Server;
let alice: Client;

before(async () => {
  server = await Server.start({ config: { 'files.max_size_bytes': 2 * GB } });
  await server.root().message('CREATE NAMESPACE f');
  await server.root().message("CREATE TABLE f.docs (id BIGINT PRIMARY KEY, scan FILE) WITH (TYPE='USER')");
  alice = await server.createUser('alice');
});
after(async () => {
  await server.stop();
});

const open = (url = server.url): Promise<Socket> =>
  new Promise((done, fail) => {
    const socket = connect(Number(new URL(url).port), '127.0.0.1', () => done(socket)).once('error', fail);
  });
const write = (socket: Socket, bytes: string | Buffer): Promise<void> =>
  new Promise((done, fail) => socket.write(bytes, (error) => (error ? fail(error) : done())));

/** Returns the status and body of the next response as soon as it is complete. */
const readReply = (socket: Socket): Promise<{ status: number; json: { error?: { code: string; message: string } } }> =>
  new Promise((done, fail) => {
    let text = '';
    socket.on('error', fail).on('end', () => fail(new Error(`incomplete response: ${text}`)));
    socket.setEncoding('latin1').on('data', (more: string) => {
      text = (text + more).replace('HTTP/1.1 100 Continue\r\n\r\n', '');
      const [head, body] = text.split(/\r\n\r\n([^]*)/);
      if (body !== undefined && body.length >= Number(/content-length: (\d+)/i.exec(head)?.[1])) {
        done({ status: Number(head.slice(9, 12)), json: JSON.parse(body) });
      }
    });
  });

const head = (framing: string, token = alice.token) =>
  `POST /v1/api/sql HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${token}\r\n` +
  `Content-Type: multipart/form-data; boundary=XX\r\n${framing}\r\n\r\n`;
const start = (id: number) =>
  '--XX\r\nContent-Disposition: form-data; name="sql"\r\n\r\n' +
  `INSERT INTO f.docs VALUES (${id}, FILE('a'))\r\n` +
  '--XX\r\nContent-Disposition: form-data; name="file:a"; filename="big.bin"\r\n\r\n';
const end = '\r\n--XX--\r\n';

const peak = () => Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) * 1024;

describe('uploads', { concurrency: false }, () => {
  test('uploading and downloading a large file uses less than 64 MB of memory', {
    list: 'test-long',
    singleGroup: 'server internals',
  }, async () => {
    const piece = Buffer.alloc(1 << 20, 'All work and no play makes Jack a dull boy. ');
    const digest = createHash('sha256');
    writeFileSync(`/proc/${server.pid}/clear_refs`, '5');
    const before = peak();
    const socket = await open();
    const reply = readReply(socket);
    await write(socket, head(`Content-Length: ${start(1).length + LARGE + end.length}`) + start(1));
    for (let sent = 0; sent < LARGE; sent += piece.length) {
      piece.writeUInt32LE(sent, 0);
      digest.update(piece);
      await write(socket, Buffer.from(piece));
    }
    await write(socket, end);
    assert.equal((await reply).status, 200, JSON.stringify((await reply).json));
    socket.destroy();
    const ref = await reference(alice, 'SELECT scan FROM f.docs WHERE id = 1');
    assert.equal(ref.size, LARGE);
    assert.equal(ref.sha256, digest.digest('hex'));
    const back = createHash('sha256');
    const file = await download(alice, server.url, 'f.docs', { sub: ref.sub, at: storedName(ref) });
    const reader = file.body!.getReader();
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      back.update(next.value);
    }
    assert.equal(back.digest('hex'), ref.sha256);
    assert.ok(isSanitized || peak() - before < 64 << 20, `${(peak() - before) >> 20} MB more`);
  });

  test('an upload can use chunks of any size and Expect: 100-continue', async () => {
    const socket = await open();
    const reply = readReply(socket);
    await write(socket, head('Transfer-Encoding: chunked\r\nExpect: 100-continue'));
    const body = start(2) + 'x'.repeat(100_000) + end;
    for (let at = 0, n = 1; at < body.length; at += n, n = ((n * 3) % 7001) + 1) {
      const bytes = body.slice(at, at + n);
      await write(socket, `${bytes.length.toString(16)};note=1\r\n${bytes}\r\n`);
    }
    await write(socket, '0\r\nTrailer: x\r\n\r\n');
    assert.equal((await reply).status, 200, JSON.stringify((await reply).json));
    assert.equal((await reference(alice, 'SELECT scan FROM f.docs WHERE id = 2')).size, 100_000);
    // The connection can be reused for another request.
    socket.removeAllListeners('data');
    const next = readReply(socket);
    const sql = '{"sql":"SELECT 1"}';
    await write(
      socket,
      `POST /v1/api/sql HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${alice.token}\r\n` +
        `Content-Type: application/json\r\nContent-Length: ${sql.length}\r\n\r\n${sql}`,
    );
    assert.equal((await next).status, 200);
    socket.destroy();
  });

  test("files count against the user's quota while they are being uploaded", async () => {
    const small = await Server.start({ config: { 'files.user_bytes': 3_000_000, 'files.max_size_bytes': 2_000_000 } });
    await small.root().message('CREATE NAMESPACE f');
    await small.root().message("CREATE TABLE f.docs (id BIGINT PRIMARY KEY, scan FILE) WITH (TYPE='USER')");
    const ann = await small.createUser('ann');
    const insert = "INSERT INTO f.docs VALUES (1, FILE('a'))";
    const file = { a: 'x'.repeat(1_500_000) };
    const endless = await open(small.url);
    await write(endless, head(`Content-Length: ${4 * GB}`, ann.token) + start(1) + 'x'.repeat(1_900_000));
    await eventually(() => {
      const [staged] = filesBelow(join(small.dataDir, 'tmp'));
      assert.ok(statSync(join(small.dataDir, 'tmp', staged)).size > 1_500_000);
    });
    await uploadFails('FILE_QUOTA_EXCEEDED', /exceed the per-user file quota/, ann, insert, file);
    endless.destroy();
    await eventually(() => uploadOk(ann, insert, file));
    await small.stop();
  });

  const allFiles = () => [...filesBelow(join(server.dataDir, 'storage')), ...filesBelow(join(server.dataDir, 'tmp'))];
  const large = `Content-Length: ${4 * GB}`;
  async function assertRawRejected(bytes: string, status: number, code: string): Promise<void> {
    const socket = await open();
    const reply = readReply(socket);
    await write(socket, bytes);
    const { status: got, json } = await reply;
    assert.deepEqual([got, json.error?.code], [status, code], JSON.stringify(json));
    socket.destroy();
  }

  test('a rejected upload gets an error response and leaves no files', async () => {
    const before = allFiles();
    const piece = 'x'.repeat(300_000); // exceeds 256 KiB, the interval at which the server parses an incoming body
    const cases: [string, string, number, string][] = [
      [head(large, 'forged'), start(3), 401, 'INVALID_CREDENTIALS'],
      [head(large), '--XX\r\n\r\n' + piece, 400, 'INVALID_INPUT'],
      [head('Transfer-Encoding: chunked'), 'zz\r\n', 400, 'INVALID_INPUT'],
    ];
    for (const [first, second, status, code] of cases) {
      await assertRawRejected(first + second, status, code);
    }
    const aborted = await open();
    await write(aborted, head(large) + start(4) + piece);
    await eventually(() => assert.equal(allFiles().length, before.length + 1));
    aborted.destroy();
    await eventually(() => assert.deepEqual(allFiles(), before));
    assert.deepEqual(await alice.rows('SELECT id FROM f.docs WHERE id > 2'), []);
  });

  // This test is last, because its short timeout would also close the other tests' connections during a pause.
  test('an upload that stalls times out, and leaves nothing', { list: 'test-long' }, async () => {
    server.configure({ 'performance.keepalive_timeout': 2 });
    await server.restart();
    const before = allFiles();
    await assertRawRejected(head(large) + start(3), 400, 'SQL_EXECUTION_ERROR');
    await eventually(() => assert.deepEqual(allFiles(), before));
    assert.deepEqual(await alice.rows('SELECT id FROM f.docs WHERE id > 2'), []);
  });
});
