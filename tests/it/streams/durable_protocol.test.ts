// Validation and idempotency of writes to /v1/streams/. The full conformance suite runs in tests/clients.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { CLOSE, JSON_TYPE, producer, Streams, type Fields } from '../lib/durable.js';
import { Server } from '../lib/server.js';

const EXPIRES = { 'stream-expires-at': '2999-01-31T12:00:00Z' };
const forkOf = (path: string) => ({ 'stream-forked-from': `/v1/streams/${path}` });

let server: Server;
let ann: Streams;
before(async () => {
  server = await Server.start();
  ann = new Streams(server, (await server.createUser('ann')).token);
});
after(() => server.stop());

test('a repeated PUT succeeds only if it describes the same stream', async () => {
  await ann.create('same', 'once');
  await ann.create('other');
  await ann.expect(200, 'PUT', 'same', 'once');
  const differences: [Fields, RegExp][] = [
    [JSON_TYPE, /a different Content-Type/],
    [{ 'stream-ttl': '60' }, /a different lifetime/],
    [CLOSE, /it is open/],
    [forkOf('other'), /a different source/],
  ];
  for (const [headers, message] of differences) {
    assert.match((await ann.expect(409, 'PUT', 'same', undefined, headers)).text, message);
  }
  assert.equal(await ann.read('same'), 'once');
});

test('HEAD reports the lifetime that the stream was created with', async () => {
  await ann.create('ttl', undefined, { 'stream-ttl': '60' });
  await ann.create('dated', undefined, EXPIRES);
  assert.equal((await ann.expect(200, 'HEAD', 'ttl')).headers.get('stream-ttl'), '60');
  const expires = (await ann.expect(200, 'HEAD', 'dated')).headers.get('stream-expires-at')!;
  assert.equal(Date.parse(expires), Date.parse(EXPIRES['stream-expires-at']));
});

test('an invalid PUT creates nothing', async () => {
  await ann.create('source', 'text');
  const invalid: [number, Fields, RegExp][] = [
    [400, { ...EXPIRES, 'stream-ttl': '60' }, /cannot specify both/],
    [400, { 'stream-expires-at': 'tomorrow' }, /must be a timestamp/],
    [400, { 'stream-fork-offset': '-1' }, /requires the header Stream-Forked-From/],
    [400, { ...forkOf('source'), 'stream-fork-offset': 'x' }, /must be an offset/],
    [409, { ...forkOf('source'), ...JSON_TYPE }, /Content-Type of its source/],
  ];
  for (const [status, headers, message] of invalid) {
    assert.match((await ann.expect(status, 'PUT', 'invalid', undefined, headers)).text, message);
  }
  await ann.expect(404, 'GET', 'invalid');
});

test('an invalid append changes nothing', async () => {
  await ann.create('json', '[1]', JSON_TYPE);
  const invalid: [number, string | undefined, Fields, RegExp][] = [
    [400, '{', JSON_TYPE, /not valid JSON/],
    [400, '[]', JSON_TYPE, /empty array/],
    [400, undefined, JSON_TYPE, /requires a body/],
    [400, '2', { ...JSON_TYPE, 'producer-id': 'p' }, /must be sent together/],
    [409, '2', {}, /Content-Type must match that of the stream, application\/json/],
  ];
  for (const [status, body, headers, message] of invalid) {
    assert.match((await ann.expect(status, 'POST', 'json', body, headers)).text, message);
  }
  assert.equal(await ann.read('json'), '[1]');
});

test('a producer cannot skip a sequence number or return to an earlier epoch', async () => {
  await ann.create('produced');
  await ann.expect(200, 'POST', 'produced', 'a', producer(0));
  const { headers } = await ann.expect(409, 'POST', 'produced', 'x', producer(2));
  assert.deepEqual([headers.get('producer-expected-seq'), headers.get('producer-received-seq')], ['1', '2']);
  await ann.expect(400, 'POST', 'produced', 'x', producer(1, 1));
  await ann.expect(200, 'POST', 'produced', 'b', producer(0, 1));
  assert.equal((await ann.expect(403, 'POST', 'produced', 'x', producer(1))).headers.get('producer-epoch'), '1');
  assert.equal(await ann.read('produced'), 'ab');
});

test('Stream-Seq must increase in byte order', async () => {
  await ann.create('ordered');
  await ann.append('ordered', 'a', { 'stream-seq': '2' });
  await ann.expect(409, 'POST', 'ordered', 'x', { 'stream-seq': '10' });
  await ann.append('ordered', 'b', { 'stream-seq': '3' });
  assert.equal(await ann.read('ordered'), 'ab');
});

test('an append may be compressed with gzip', async () => {
  await ann.create('packed');
  await ann.append('packed', gzipSync('text'), { 'content-encoding': 'gzip' });
  await ann.expect(400, 'POST', 'packed', 'not gzip', { 'content-encoding': 'gzip' });
  assert.equal(await ann.read('packed'), 'text');
});

test('server-sent events encode a binary stream in base64', async () => {
  const bytes = Buffer.from([0, 255, 10]);
  await ann.create('binary', bytes, { 'content-type': 'application/octet-stream', ...CLOSE });
  const follower = await ann.follow('binary');
  await follower.ended;
  assert.equal(follower.text, bytes.toString('base64'));
});
