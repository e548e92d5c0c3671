// Tests the KalamDB-specific behavior of /v1/streams/. streams/durable_protocol.test.ts tests the protocol itself.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { checkData } from '../lib/cold.js';
import { CLOSE, JSON_TYPE, producer, Streams, type EventReader } from '../lib/durable.js';
import type { Client } from '../lib/http.js';
import { eventually, jitter, scaled, seeded } from '../lib/random.js';
import { Server, type StartOptions } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';
import { unzip } from '../lib/zip.js';

const TABLES = `CREATE NAMESPACE chat;
  CREATE USER TABLE chat.messages (id TEXT PRIMARY KEY, body TEXT CHECK (body <> 'rude'), parts JSON, sound BYTES,
    n INT);
  CREATE USER TABLE chat.replies (id BIGINT PRIMARY KEY, role TEXT NOT NULL, body TEXT);
  CREATE USER TABLE chat.pairs (a INT, b INT, body TEXT, PRIMARY KEY (a, b));
  CREATE SHARED TABLE chat.wall (id TEXT PRIMARY KEY, owner TEXT DEFAULT CURRENT_USER, body TEXT);
  CREATE POLICY own ON chat.wall FOR ALL USING (owner = CURRENT_USER);
  CREATE SHARED TABLE chat.rules (id TEXT PRIMARY KEY, body TEXT)`;

async function start(options: StartOptions = {}): Promise<Server> {
  const server = await Server.start(options);
  await server.root().all(TABLES);
  return server;
}

async function createUser(server: Server, name: string): Promise<[Streams, Client]> {
  const client = await server.createUser(name);
  return [new Streams(server, client.token), client];
}

async function agent(owner: Client, name: string, options = "SCOPE = 'read, write'"): Promise<Streams> {
  return new Streams(owner, (await owner.objects(`CREATE TOKEN '${name}' WITH (${options})`))[0].secret as string);
}

describe('streams of users and agents', () => {
  const READERS = 8;
  let server: Server;
  let ann: Streams, bob: Streams;
  let annSql: Client, bobSql: Client;
  const body = (id: string) => annSql.rows('SELECT body FROM chat.messages WHERE id = $1', [id]);
  before(async () => {
    server = await start({ config: { 'durable_streams.max_user_readers': READERS } });
    [ann, annSql] = await createUser(server, 'ann');
    [bob, bobSql] = await createUser(server, 'bob');
  });
  after(async () => {
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems found/);
  });

  test("no path, fork or role reaches another user's stream", async () => {
    await ann.create('diary', 'secret');
    for (const other of [bob, new Streams(server, server.rootToken()), await agent(bobSql, 'curious')]) {
      for (const path of ['diary', 'ann/diary', '..%2Fann%2Fdiary', 'diary?offset=-1&live=sse&user=ann']) {
        await other.expect(404, 'GET', path);
      }
      await other.expect(404, 'POST', 'diary', 'more');
      await other.expect(404, 'DELETE', 'diary');
      await other.expect(404, 'PUT', 'copy', undefined, { 'stream-forked-from': '/v1/streams/diary' });
    }
    await bob.create('diary', 'separate');
    assert.deepEqual([await ann.read('diary'), await bob.read('diary')], ['secret', 'separate']);
    assert.deepEqual(await bobSql.rows('SELECT path, content_type, size_bytes, closed FROM system.streams'), [
      ['diary', 'text/plain', '8', false],
    ]);
    await new Streams(server, 'nobody').expect(401, 'GET', 'diary');
  });

  test('a login cookie authorizes reads but not writes', async () => {
    await ann.create('cookie', 'crumbs');
    const withCookie = (method: string) =>
      fetch(`${server.url}/v1/streams/cookie`, { method, headers: { cookie: `kalamdb_auth=${ann.token}` } });
    assert.equal(await (await withCookie('GET')).text(), 'crumbs');
    for (const method of ['POST', 'PUT', 'DELETE']) {
      assert.equal((await withCookie(method)).status, 401);
    }
  });

  test('responses are sandboxed, bypass shared caches, and expose their headers to other origins', async () => {
    await ann.create('page', '<script>alert(1)</script>', { 'content-type': 'text/html' });
    const { headers } = await ann.expect(200, 'GET', 'page', undefined, { origin: 'https://app.example' });
    assert.match(headers.get('content-security-policy')!, /^sandbox;/);
    assert.equal(headers.get('content-disposition'), 'attachment');
    assert.equal(headers.get('cache-control'), 'private, no-cache');
    assert.match(headers.get('access-control-expose-headers')!, /Stream-Next-Offset/);
    const preflight = await ann.expect(204, 'OPTIONS', 'page', undefined, { origin: 'https://app.example' });
    assert.match(preflight.headers.get('access-control-allow-headers')!, /Producer-Epoch/);
  });

  test('invalid paths and offsets are rejected', async () => {
    for (const path of ['a%00b', 'a%0Ab', '%ff', '%2', 'x'.repeat(513)]) {
      assert.match((await ann.expect(400, 'PUT', path)).text, /1 to 512 bytes of UTF-8/);
    }
    for (const query of ['offset', 'live', 'offset&live=sse', 'offset=-1&live=true', 'offset=-1&offset']) {
      await ann.expect(400, 'GET', `any?${query}`);
    }
    await ann.create('a+b%20c', 'one');
    await ann.append('a%2Bb%20c', 'two');
    for (const offset of ['0000000000000001_0000000000000002', '0000000000000009_0000000000000099']) {
      assert.match((await ann.expect(400, 'GET', `a+b%20c?offset=${offset}`)).text, /invalid offset for this stream/);
    }
  });

  test('events contain whole characters, and long streams are paginated', { pausesMoves: true }, async () => {
    const globe = Buffer.from('a 🌍');
    await ann.create('bytes', globe.subarray(0, 4));
    const reader = await ann.follow('bytes');
    await ann.append('bytes', globe.subarray(4), CLOSE);
    await reader.ended;
    assert.deepEqual([reader.text, reader.closed], ['a 🌍', true]);

    const pieces = Array.from({ length: 5 }, (_, i) => String(i).repeat(600_000));
    await ann.create('long', pieces[0]);
    for (const piece of pieces.slice(1)) {
      await ann.append('long', piece);
    }
    assert.equal((await ann.expect(200, 'GET', 'long')).headers.get('stream-up-to-date'), null);
    await ann.append('long', undefined, CLOSE);
    const late = await ann.follow('long');
    await late.ended;
    assert.ok(late.text === pieces.join('') && (await ann.read('long')) === late.text);
  });

  test('a fork can start at a message within an append, up to a size limit', async () => {
    await ann.create('numbers', JSON.stringify(Array(60_000).fill(12345)), JSON_TYPE);
    const fork = (messages: number) => ({
      ...JSON_TYPE,
      'stream-forked-from': 'numbers',
      'stream-fork-offset': '-1',
      'stream-fork-sub-offset': String(messages),
    });
    await ann.create('most', undefined, fork(43_690));
    assert.deepEqual(JSON.parse(await ann.read('most')), Array(43_690).fill(12345));
    assert.match((await ann.expect(400, 'PUT', 'too-many', undefined, fork(43_691))).text, /first 262144 bytes/);
  });

  test('deleting a stream disconnects its readers, which see nothing of a new stream at the same path', async () => {
    await ann.create('twice', 'old');
    const reader = await ann.follow('twice');
    await ann.expect(204, 'DELETE', 'twice');
    await ann.create('twice', 'new');
    await ann.append('twice', 'er');
    await reader.ended;
    assert.deepEqual([reader.text, reader.closed], ['old', false]);
  });

  test('closing a stream writes its row once and notifies live queries', async () => {
    const live = await Socket.open(annSql);
    live.subscribe('m', "SELECT id, body FROM chat.messages WHERE id = 'm/1'");
    await live.find((m) => m.type === 'subscription_ack');
    const path = 'into/chat.messages/body/m/1';
    await ann.create(path, 'Hello');
    await ann.append(path, ', ');
    assert.deepEqual(await body('m/1'), []);
    await ann.expect(200, 'POST', path, 'world', { ...CLOSE, ...producer(0) });
    assert.deepEqual(await body('m/1'), [['Hello, world']]);
    await live.find((m) => JSON.stringify(m).includes('Hello, world'));
    await annSql.ok("UPDATE chat.messages SET body = 'edited' WHERE id = 'm/1'");
    await ann.append(path, 'world', { ...CLOSE, ...producer(0) });
    await ann.append(path, undefined, CLOSE);
    assert.deepEqual(await body('m/1'), [['edited']]);
    assert.equal(await ann.read(path), 'Hello, world');
    await live.close();
  });

  test('an existing row keeps its other columns, and JSON and BYTES columns can be targets', async () => {
    await annSql.ok("INSERT INTO chat.replies VALUES (7, 'assistant', ''), (8, 'assistant', 'same')");
    await ann.create('into/chat.replies/body/7', 'Yes.', CLOSE);
    await ann.create('into/chat.replies/body/8', 'same', CLOSE);
    assert.deepEqual(await annSql.rows('SELECT role, body FROM chat.replies ORDER BY id'), [
      ['assistant', 'Yes.'],
      ['assistant', 'same'],
    ]);
    await ann.create('into/chat.messages/parts/j', '[1, 2]', JSON_TYPE);
    await ann.append('into/chat.messages/parts/j', '{"a": 3}', { ...JSON_TYPE, ...CLOSE });
    await ann.create('into/chat.messages/sound/j', Buffer.from([0, 255]), { 'content-type': 'audio/pcm', ...CLOSE });
    assert.deepEqual(
      await annSql.rows(`SELECT parts -> 2 ->> 'a', encode(sound, 'hex') FROM chat.messages
      WHERE id = 'j'`),
      [['3', '00ff']],
    );
  });

  test('closing a stream updates an archived row', async () => {
    await annSql.ok("INSERT INTO chat.replies VALUES (9, 'assistant', 'old')");
    await server.root().ok('STORAGE FLUSH TABLE chat.replies');
    await eventually(async () =>
      assert.notEqual(
        await server.root().value("SELECT count(*) FROM system.jobs WHERE job_type = 'flush' AND status = 'completed'"),
        '0',
      ),
    );
    await ann.create('into/chat.replies/body/9', 'new', CLOSE);
    assert.equal(await annSql.value('SELECT body FROM chat.replies WHERE id = 9'), 'new');
  });

  test('an invalid target is rejected when the stream is created', async () => {
    for (const [path, status, message] of [
      ['chat.messages/body', 400, /into\/<namespace>.<table>\/<column>\/<primary key>/],
      ['chat.nothing/body/1', 400, /table chat.nothing does not exist/],
      ['chat.messages/title/1', 400, /has no column \\?"title/],
      ['chat.messages/n/1', 400, /TEXT, JSON or BYTES/],
      ['chat.messages/id/1', 400, /must not be the primary key/],
      ['chat.replies/body/seven', 400, /primary key of table chat.replies/],
      ['chat.pairs/body/1', 400, /single-column primary key/],
      ['system.users/email/ann', 400, /system.users/],
      ['chat.rules/body/1', 403, /cannot stream into this row/],
    ] as const) {
      assert.match((await ann.expect(status, 'PUT', `into/${path}`)).text, message);
      await ann.expect(404, 'GET', `into/${path}`);
    }
  });

  test('a row that cannot be written leaves the stream open, without the last append', async () => {
    const path = 'into/chat.messages/body/checked';
    await ann.create(path, 'ru');
    assert.match((await ann.expect(400, 'POST', path, 'de', CLOSE)).text, /remains open.*check/i);
    assert.match((await ann.expect(400, 'POST', path, Buffer.from([255]), CLOSE)).text, /UTF-8/);
    assert.deepEqual(await body('checked'), []);
    await ann.append(path, 'by', CLOSE);
    assert.deepEqual(await body('checked'), [['ruby']]);

    await bob.create('into/chat.wall/body/post', 'by bob', CLOSE);
    await ann.create('into/chat.wall/body/post', 'by ann');
    assert.match((await ann.expect(403, 'POST', 'into/chat.wall/body/post', undefined, CLOSE)).text, /42501.*policy/);
    assert.deepEqual(await server.root().rows('SELECT owner, body FROM chat.wall'), [['bob', 'by bob']]);
  });

  test('the row equals the content of the stream when appends and closes race', async () => {
    for (let round = 0; round < scaled(4); round++) {
      const path = `into/chat.messages/body/race${round}`;
      await ann.create(path);
      const sent = await Promise.all(
        [...'abcdefgh'].map(async (letter, i) => {
          const response = await ann.fetch('POST', path, letter, i % 4 === 1 ? CLOSE : {});
          await response.text();
          return response.ok ? letter : '';
        }),
      );
      const content = await ann.read(path);
      assert.equal([...content].sort().join(''), sent.join(''));
      assert.deepEqual(await body(`race${round}`), [[content]]);
    }
  });

  test('an agent writes within its scopes and budget, and cannot delete a stream that its user wrote to', async () => {
    const [reader, writer] = [await agent(annSql, 'reader', "SCOPE = 'read'"), await agent(annSql, 'writer')];
    await ann.create('notes', 'mine');
    assert.equal(await reader.read('notes'), 'mine');
    assert.match((await reader.expect(403, 'POST', 'notes', '!')).text, /INSUFFICIENT_SCOPE/);
    await reader.expect(403, 'PUT', 'other');
    assert.match((await writer.expect(403, 'PUT', 'into/chat.wall/body/leak')).text, /write:shared/);
    await ann.create('into/chat.wall/body/leak');
    await writer.expect(403, 'POST', 'into/chat.wall/body/leak', 'secret', CLOSE);
    // This append is rejected even though it does not close the stream, because its content would be written to a
    // SHARED table when Ann closes the stream.
    await writer.expect(403, 'POST', 'into/chat.wall/body/leak', 'secret');
    await (await agent(annSql, 'speaker', "SCOPE = 'read, write:shared'")).append('into/chat.wall/body/leak', 'hello');

    await writer.append('notes', '!');
    await writer.expect(403, 'DELETE', 'notes');
    await writer.create('draft', 'a');
    await writer.create('both', 'a');
    await ann.append('both', 'b');
    await writer.expect(403, 'DELETE', 'both');
    await writer.expect(204, 'DELETE', 'draft');

    const frugal = await agent(annSql, 'frugal', 'MAX_WRITES = 1');
    await frugal.create('into/chat.messages/body/first', 'one', CLOSE);
    assert.match((await frugal.expect(429, 'PUT', 'into/chat.messages/body/second', 'two', CLOSE)).text, /BUDGET/);
    const [change] = await annSql.objects("SELECT change_id FROM system.changes WHERE token_name = 'frugal'");
    assert.deepEqual(
      await annSql.rows(`SELECT tool, rows_written, change_id FROM system.calls
      WHERE token_name = 'frugal' AND error IS NULL`),
      [['stream', '1', change.change_id]],
    );
    await annSql.ok(`UNDO ${change.change_id}`);
    assert.deepEqual(await body('first'), []);
  });

  test('an event stream ends when its token or user is dropped', async () => {
    const [eve] = await createUser(server, 'eve');
    const helper = await agent(annSql, 'helper');
    await ann.create('watched', 'a');
    await eve.create('watched', 'a');
    const readers = [await helper.follow('watched'), await eve.follow('watched')];
    await annSql.ok("DROP TOKEN 'helper'");
    await ann.append('watched', 'b');
    await server.root().ok("DROP USER 'eve'");
    await Promise.all(readers.map((reader) => reader.ended));
    assert.deepEqual(
      readers.map((reader) => reader.text),
      ['a', 'a'],
    );
  });

  test('an export contains the streams of a user, and an erasure deletes them', async () => {
    const [kim, kimSql] = await createUser(server, 'kim');
    await kim.create('a/text', 'some words');
    await kim.create('b', '[1]', JSON_TYPE);
    await kim.append('b', '2', { ...JSON_TYPE, ...CLOSE });
    await kimSql.ok('EXPORT USER DATA');
    const url = await eventually(async () => {
      const [job] = await kimSql.objects('SHOW EXPORT');
      assert.equal(job.status, 'completed');
      return new URL(job.download_url as string, server.url);
    });
    const zip = await fetch(url, { headers: { authorization: `Bearer ${kim.token}` } });
    const files = unzip(Buffer.from(await zip.arrayBuffer()));
    assert.deepEqual(JSON.parse(String(files.get('manifest.json'))).streams, [
      { file: 'streams/1.txt', path: 'a/text', content_type: 'text/plain', closed: false },
      { file: 'streams/2.json', path: 'b', content_type: 'application/json', closed: true },
    ]);
    assert.deepEqual([files.get('streams/1.txt'), files.get('streams/2.json')].map(String), ['some words', '[1,2]']);

    await server.root().ok("DROP USER 'kim' IMMEDIATELY");
    const nextSql = await eventually(() => server.recreateUser('kim'));
    const next = new Streams(server, nextSql.token);
    await next.expect(404, 'GET', 'a/text');
    assert.deepEqual(await nextSql.rows('SELECT path FROM system.streams'), []);
  });

  test('clients that disconnect at any time leave no partial write and no leaked reader slot', async () => {
    const [zoe, sql] = await createUser(server, 'zoe');
    const random = seeded('hanging up');
    await zoe.create('long', 'line\n'.repeat(100_000));
    const send = (target: string, more = '\r\n') =>
      new Promise((closed) => {
        const socket = connect(server.port, '127.0.0.1')
          .on('error', () => undefined)
          .on('close', closed)
          .resume();
        const hangUp = () => (random.chance(0.5) ? socket.destroy() : socket.resetAndDestroy());
        socket.write(`${target} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer ${zoe.token}\r\n${more}`, () =>
          jitter(random, 7).then(hangUp),
        ); // disconnect at a random point during the request
      });
    for (let i = 0; i < scaled(30); i++) {
      const closing = 'content-type: text/plain\r\nstream-closed: true\r\ntransfer-encoding: chunked\r\n\r\n';
      await Promise.all([
        send(`PUT /v1/streams/into/chat.messages/body/${i}`, `${closing}2\r\nok\r\n${i % 5 ? '0\r\n\r\n' : ''}`),
        send(`GET /v1/streams/long?offset=${random.pick(['-1', 'now'])}&live=${random.pick(['sse', 'long-poll'])}`),
      ]);
    }
    await eventually(async () =>
      assert.deepEqual(
        await sql.rows('SELECT id, body FROM chat.messages ORDER BY 1'),
        await sql.rows("SELECT substr(path, 25), 'ok' FROM system.streams WHERE path <> 'long' ORDER BY 1"),
      ),
    );
    const readers: EventReader[] = [];
    while (readers.length < READERS) {
      readers.push(await eventually(() => zoe.follow('long', 'now')));
    }
    await Promise.all(readers.map((reader) => reader.cancel()));
  });

  test('a server that shuts down disconnects its readers without waiting for them', async () => {
    await ann.create('open', 'a');
    const reader = await ann.follow('open');
    await server.restart();
    await reader.ended;
    await ann.append('open', 'b', CLOSE);
    const again = await ann.follow('open', reader.offset);
    await again.ended;
    assert.equal(reader.text + again.text, 'ab');
  });
});

test('limits apply per user, and a stalled reader is disconnected', { list: 'test-long' }, async () => {
  const server = await start({
    config: {
      'durable_streams.max_user_streams': 3,
      'durable_streams.max_user_readers': 4,
      'durable_streams.max_stream_bytes': 24_000_000,
      'durable_streams.max_user_bytes': 25_000_000,
      'execution.max_parameter_size_bytes': 100,
      'performance.write_timeout': 2,
    },
  });
  const [[mallory], [ann]] = [await createUser(server, 'mallory'), await createUser(server, 'ann')];
  const large = 'x'.repeat(4_000_000);
  const assertRejected = async (status: number, limit: RegExp, ...request: Parameters<Streams['fetch']>) =>
    assert.match((await mallory.expect(status, ...request)).text, limit);
  await mallory.create('large');
  await assertRejected(413, /max_append_bytes/, 'POST', 'large', large + large);
  for (let i = 0; i < 6; i++) {
    await mallory.append('large', large);
  }
  await assertRejected(413, /max_stream_bytes/, 'POST', 'large', 'x');
  await assertRejected(413, /max_user_bytes/, 'PUT', 'more', large);
  await assertRejected(413, /max_parameter_size_bytes/, 'PUT', 'into/chat.messages/body/1', 'x'.repeat(101));
  await mallory.create('two');
  await mallory.create('three');
  await assertRejected(413, /max_user_streams/, 'PUT', 'four');

  const waiting = [await mallory.follow('two'), await mallory.follow('two'), await mallory.follow('two')];
  const stalled = connect(server.port, '127.0.0.1').on('error', () => undefined);
  stalled.write(
    'GET /v1/streams/large?offset=-1&live=sse HTTP/1.1\r\nhost: x\r\n' +
      `authorization: Bearer ${mallory.token}\r\n\r\n`,
  );
  await once(stalled, 'readable');
  await assertRejected(429, /max_user_readers/, 'GET', 'two?offset=now&live=long-poll');
  await ann.create('answer', large);
  const reader = await ann.follow('answer', 'now');
  await ann.append('answer', 'fine', CLOSE);
  await reader.ended;
  assert.equal(reader.text, 'fine');

  // Succeeds once the stalled reader no longer counts against max_user_readers.
  waiting.push(await eventually(() => mallory.follow('two')));
  await Promise.all(waiting.map((one) => one.cancel()));
  await eventually(() => mallory.follow('two'));
  await mallory.expect(204, 'DELETE', 'large');
  await mallory.create('four', large);
  stalled.destroy();
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found/);
});

test('streams expire a week after their last use or an hour after their row is written', {
  list: 'test-long',
  singleGroup: 'clock jump',
}, async () => {
  const clock = adjustableClock();
  const server = await start({ env: clock.env, config: { 'durable_streams.max_user_streams': 6 } });
  let [ann] = await createUser(server, 'ann');
  const move = async (hours: number) => {
    clock.set(hours);
    ann = new Streams(server, (await server.login('ann')).token);
  };
  await ann.create('into/chat.messages/body/1', 'done', CLOSE);
  await ann.create('read');
  await ann.create('idle');
  // Enough appends that the cleanup of the expired stream uses a range deletion.
  await Promise.all(Array.from({ length: 300 }, () => ann.append('idle', 'x')));
  await ann.create('source', 'inherited');
  await ann.create('fork', undefined, { 'stream-forked-from': 'source' });
  await ann.create('kept', undefined, { 'stream-forked-from': 'read', 'stream-ttl': String(30 * 86_400) });
  await ann.expect(204, 'DELETE', 'source');
  await ann.expect(410, 'HEAD', 'source');
  await ann.expect(413, 'PUT', 'seventh');
  const reader = await ann.follow('idle', 'now');

  await move(0.9);
  await ann.expect(200, 'HEAD', 'into/chat.messages/body/1');
  await move(100);
  await reader.ended; // the reader's token has expired
  await ann.expect(404, 'HEAD', 'into/chat.messages/body/1');
  await ann.read('read');
  // This write also waits for the earlier commit that recorded the read as activity on its stream.
  await ann.append('kept', 'x');
  await move(200);
  await ann.expect(200, 'HEAD', 'read');
  await ann.expect(404, 'HEAD', 'idle');
  await server.restart();
  await eventually(() => ann.expect(404, 'HEAD', 'source'));
  for (const path of ['a', 'b', 'c', 'd']) {
    await ann.create(path);
  }
  await ann.expect(413, 'PUT', 'seventh');
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found/);
});

test('after kill -9, acknowledged appends exist once, and a stream is closed exactly if its row exists', async () => {
  const server = await start();
  const [ann, sql] = await createUser(server, 'ann');
  const WORDS = 6;
  const whole = Array.from({ length: WORDS }, (_, i) => `word${i} `);
  const writers = Array.from({ length: 8 }, (_, id) => ({ id, step: 0 }));
  const pathOf = ({ id, step }: { id: number; step: number }) =>
    `into/chat.messages/body/${id}-${Math.floor(step / WORDS)}`;
  for (let round = 0; round < scaled(2); round++) {
    const goal = writers[0].step + 9 + round;
    let killed: Promise<void> | undefined;
    await Promise.all(
      writers.map(async (w) => {
        for (; ; w.step++) {
          const i = w.step % WORDS;
          killed ??= writers[0].step >= goal ? server.kill() : undefined;
          const request =
            i === 0
              ? ann.fetch('PUT', pathOf(w), whole[0])
              : ann.fetch('POST', pathOf(w), whole[i], { ...producer(i - 1), ...(i === WORDS - 1 ? CLOSE : {}) });
          const response = await request.catch(() => undefined);
          if (!response) {
            return;
          }
          assert.ok(response.ok, String(response.status));
        }
      }),
    );
    await killed;
    await server.start();
    for (const w of writers.filter(({ step }) => step % WORDS > 0)) {
      const acknowledged = w.step % WORDS;
      assert.ok([0, 1].map((more) => whole.slice(0, acknowledged + more).join('')).includes(await ann.read(pathOf(w))));
    }
    const closed = await sql.rows('SELECT substr(path, 25) FROM system.streams WHERE closed ORDER BY 1');
    assert.ok(closed.length > 0);
    assert.deepEqual(
      await sql.rows('SELECT id, body FROM chat.messages ORDER BY 1'),
      closed.map(([id]) => [id, whole.join('')]),
    );
  }
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found/);
});
