// Tests conformance to RFC 6455, section by section, with a raw TCP client: the frames that the server must accept,
// reject and send.
import assert from 'node:assert/strict';
import { after, before, describe } from 'node:test';
import type { Client } from '../lib/http.js';
import { closePayload, encode, op, Raw, upgradeRequest, type Headers } from '../lib/frames.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const { cont, text, binary, close, ping, pong } = op;
const limit = 100_000;
const subscribe = (id: string) => JSON.stringify({ type: 'subscribe', subscription: { id, sql: 'SELECT * FROM r.t' } });

let server: Server;
let user: Client;
before(async () => {
  server = await Server.start({ config: { 'security.max_ws_message_size': limit } });
  await server.root().all("CREATE NAMESPACE r; CREATE TABLE r.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE='USER')");
  user = await server.createUser('rita');
});
after(async () => {
  await server.stop();
});

const open = () => Raw.signedIn(server.port, user.token, '/v1/ws?compress=false');
const acknowledged = (raw: Raw, id: string) =>
  raw.message((m) => m.type === 'subscription_ack' && m.subscription_id === id);
// Sends each list of frames on its own connection, and asserts that the server closes the connection with `code`.
async function assertClosesWith(code: number, ...sent: Buffer[][]): Promise<void> {
  for (const frames of sent) {
    const raw = await open();
    frames.forEach((f) => raw.write(f));
    await raw.closes([code]);
  }
}

test('a frame that arrives in two parts is answered', async () => {
  const raw = await open();
  const frame = encode(ping, 'parts');
  raw.write(frame.subarray(0, 2));
  await settle(server);
  raw.write(frame.subarray(2));
  assert.equal((await raw.frame(pong)).payload.toString(), 'parts');
  raw.end();
});

describe('4: opening handshake', () => {
  test('accepts the example of section 1.3', async () => {
    const raw = await Raw.open(server.port, { 'Sec-WebSocket-Key': 'dGhlIHNhbXBsZSBub25jZQ==' });
    assert.equal(raw.status, 101);
    assert.equal(raw.header('sec-websocket-accept'), 's3pPLMBiTxaQ9kYGzzhZRbK+xOo=');
    assert.match(raw.header('upgrade') ?? '', /^websocket$/i);
    assert.match(raw.header('connection') ?? '', /^upgrade$/i);
    raw.end();
  });
  test('headers are case-insensitive and may contain lists', async () => {
    for (const headers of [
      { Upgrade: 'WebSocket' },
      { Connection: 'keep-alive, uPGRADE' },
      { Upgrade: 'foo/1, WEBSOCKET' },
      { Upgrade: undefined, upGRADE: 'websocket' },
    ]) {
      const raw = await Raw.open(server.port, headers as Headers);
      assert.equal(raw.status, 101, JSON.stringify(headers));
      raw.end();
    }
  });
  test('unknown extensions and subprotocols are not selected', async () => {
    const raw = await Raw.open(server.port, {
      'Sec-WebSocket-Extensions': 'permessage-deflate; client_max_window_bits',
      'Sec-WebSocket-Protocol': 'chat, superchat',
    });
    assert.equal(raw.status, 101);
    assert.equal(raw.header('sec-websocket-extensions'), undefined);
    assert.equal(raw.header('sec-websocket-protocol'), undefined);
    raw.end();
  });
  test('invalid handshakes are rejected', async () => {
    const key = 'dGhlIHNhbXBsZSBub25jZQ==';
    const wrong: Headers[] = [
      { Host: undefined },
      { Upgrade: undefined },
      { Upgrade: 'websockets' },
      { Connection: undefined },
      { Connection: 'keep-alive' },
      { 'Sec-WebSocket-Key': undefined },
      { 'Sec-WebSocket-Key': '' },
      { 'Sec-WebSocket-Key': 'c2hvcnQ=' },
      { 'Sec-WebSocket-Key': `${key.slice(0, -2)}AA==` },
      { 'Sec-WebSocket-Key': key.slice(0, -2) },
      { 'Sec-WebSocket-Key': [key, key] },
      { 'Sec-WebSocket-Version': undefined },
    ];
    for (const headers of wrong) {
      const raw = await Raw.open(server.port, headers);
      assert.ok(raw.status === 400 || raw.status === 426, `${JSON.stringify(headers)}: ${raw.status}`);
      raw.end();
    }
    for (const start of [
      'GET /v1/ws HTTP/1.0',
      'HEAD /v1/ws HTTP/1.1',
      'POST /v1/ws HTTP/1.1',
      'PUT /v1/ws HTTP/1.1',
    ]) {
      const raw = await Raw.request(server.port, upgradeRequest('/v1/ws', {}, start));
      assert.ok(raw.status >= 400 && raw.status < 500, `${start}: ${raw.status}`);
      raw.end();
    }
  });
  test('an unsupported version gets a response with the supported one', async () => {
    for (const version of ['8', '12', '14', '013', '13, 8']) {
      const raw = await Raw.open(server.port, { 'Sec-WebSocket-Version': version });
      assert.equal(raw.status, 426, version);
      assert.equal(raw.header('sec-websocket-version'), '13');
      assert.match(raw.header('upgrade') ?? '', /^websocket$/i, 'RFC 7231, 6.5.15');
      raw.end();
    }
  });
  test('accepts frames directly after the handshake, and one byte at a time', { pausesMoves: true }, async () => {
    const raw = await Raw.request(
      server.port,
      upgradeRequest('/v1/ws', { Authorization: `Bearer ${user.token}` }),
      Buffer.concat([encode(text, subscribe('early')), encode(ping, 'early')]),
    );
    await acknowledged(raw, 'early');
    assert.equal((await raw.frame(pong)).payload.toString(), 'early');
    raw.end();
    const slow = Raw.connect(server.port);
    const trickle = async (...bytes: Buffer[]) => {
      for (const b of Buffer.concat(bytes)) {
        slow.write(Buffer.from([b]));
        await new Promise(setImmediate);
      }
    };
    await trickle(
      Buffer.from(upgradeRequest('/v1/ws', { Authorization: `Bearer ${user.token}` })),
      encode(text, subscribe('slow')),
    );
    await acknowledged(slow, 'slow');
    await trickle(encode(ping, 'slow'), encode(close, closePayload(1000)));
    assert.equal((await slow.frame(pong)).payload.toString(), 'slow');
    assert.equal((await slow.closeFrame()).code, 1000);
  });
});

describe('5: framing', () => {
  test('5.1: unmasked client frames are rejected', async () => {
    await assertClosesWith(
      1002,
      [encode(text, subscribe('x'), { mask: false })],
      [encode(ping, '', { mask: false })],
      [encode(close, closePayload(1000), { mask: false })],
    );
  });
  test('5.2: frames with reserved bits are rejected', async () => {
    await assertClosesWith(
      1002,
      ...[1, 2, 4, 7].flatMap((rsv) => [[encode(text, '{}', { rsv })], [encode(ping, '', { rsv })]]),
    );
  });
  test('5.2: reserved opcodes are rejected', async () => {
    await assertClosesWith(1002, ...[3, 4, 5, 6, 7, 11, 12, 13, 14, 15].map((reserved) => [encode(reserved, 'x')]));
  });
  test('5.2: a length must use its shortest encoding', async () => {
    await assertClosesWith(
      1002,
      [encode(text, '{}', { lengthBytes: 2 })],
      [encode(text, '{}', { lengthBytes: 8 })],
      [encode(text, ' '.repeat(125), { lengthBytes: 2 })],
      [encode(text, ' '.repeat(65535), { lengthBytes: 8 })],
      [Buffer.from('81ff800000000000000000000000', 'hex')],
    );
  });
  test('5.2: lengths at the boundaries of each encoding work in both directions', async () => {
    const raw = await open();
    for (const length of [124, 125, 126, 127, 65534, 65535, 65536, 65537, limit]) {
      const message = subscribe(`l${length}`).padEnd(length);
      raw.send(text, message);
      await acknowledged(raw, `l${length}`);
    }
    // The length of the server's frame grows with the length of the row's value.
    const event = async (v: string) => {
      raw.frames.length = 0;
      await user.ok('INSERT INTO r.t VALUES (1, $1)', [v]);
      const frame = await eventually(() => {
        const found = raw.frames.find(
          (f) => f.payload.includes('"subscription_id":"l125"') && f.payload.includes('"insert"'),
        );
        assert.ok(found);
        return found;
      });
      await user.ok('DELETE FROM r.t WHERE id = 1');
      return frame.payload.length;
    };
    const empty = await event('');
    for (const length of [65535, 65536]) {
      assert.equal(await event('x'.repeat(length - empty)), length);
    }
    raw.end();
  });
  test('5.2: a message over the size limit gets an error or close code 1009, and is not processed', async () => {
    const raw = await open();
    raw.send(text, subscribe('big').padEnd(limit + 1));
    assert.equal((await raw.message((m) => m.type === 'error')).code, 'MESSAGE_TOO_LARGE');
    raw.send(text, subscribe('sum').padEnd(limit), { fin: false });
    raw.send(cont, ' ');
    await eventually(() => assert.equal(raw.messages().filter((m) => m.code === 'MESSAGE_TOO_LARGE').length, 2));
    raw.send(text, subscribe('after'));
    await acknowledged(raw, 'after');
    assert.ok(!raw.messages().some((m) => m.subscription_id === 'big' || m.subscription_id === 'sum'));
    raw.end();
    await assertClosesWith(1009, [encode(text, '', { length: 2 ** 40 })], [encode(binary, '', { length: 2 ** 62 })]);
  });
  test('5.4: fragments are reassembled, including empty ones', async () => {
    const raw = await open();
    const message = Buffer.from(subscribe('parts-\u00e4\u20ac\u{10ffff}'));
    raw.send(text, '', { fin: false });
    for (const b of message) {
      raw.send(cont, Buffer.from([b]), { fin: false });
      raw.send(cont, '', { fin: false });
    }
    raw.send(cont, '');
    await acknowledged(raw, 'parts-\u00e4\u20ac\u{10ffff}');
    raw.end();
  });
  test('5.4: stray continuation frames and nested messages are rejected', async () => {
    await assertClosesWith(
      1002,
      [encode(cont, 'x')],
      [encode(cont, 'x', { fin: false })],
      [encode(text, '{', { fin: false }), encode(text, '}')],
      [encode(binary, '{', { fin: false }), encode(binary, '}', { fin: false })],
      [encode(text, '{}'), encode(cont, '')],
    );
  });
  test('5.5: control frames must be short and unfragmented', async () => {
    await assertClosesWith(
      1002,
      ...[close, ping, pong].flatMap((control) => [
        [encode(control, closePayload(1000, 'x'.repeat(124)))],
        [encode(control, closePayload(1000), { fin: false })],
        [encode(control, closePayload(1000), { lengthBytes: 2 })],
      ]),
    );
  });
  test('5.5.2: a pong has the payload of its ping, also between fragments', async () => {
    const raw = await open();
    const payloads = [Buffer.alloc(0), Buffer.from([0]), Buffer.from([0xff, 0xfe, 0]), Buffer.from('x'.repeat(125))];
    const message = subscribe('between');
    raw.send(text, message.slice(0, 10), { fin: false });
    payloads.forEach((p) => raw.send(ping, p));
    raw.send(pong, 'unasked');
    raw.send(cont, message.slice(10));
    await acknowledged(raw, 'between');
    assert.deepEqual(
      raw.frames.filter((f) => f.op === pong).map((f) => f.payload),
      payloads,
    );
    raw.end();
  });
  test('many frames in one packet are all processed', async () => {
    const raw = await open();
    const marks = Array.from({ length: 300 }, (_, i) => `p${i}`);
    raw.write(Buffer.concat([...marks.map((m) => encode(ping, m)), encode(text, subscribe('last'))]));
    await acknowledged(raw, 'last');
    assert.deepEqual(
      raw.frames.filter((f) => f.op === pong).map((f) => f.payload.toString()),
      marks,
    );
    raw.end();
  });
});

test('a slow reader receives every frame intact, including pongs', async () => {
  const raw = await open();
  raw.send(text, subscribe('late'));
  await acknowledged(raw, 'late');
  raw.tcp.pause();
  const ids = Array.from({ length: 300 }, (_, i) => 1000 + i);
  for (const id of ids) {
    await user.ok('INSERT INTO r.t VALUES ($1, $2)', [id, `${id}`.repeat(8000)]);
    raw.send(ping, `${id}`);
  }
  raw.tcp.resume();
  const seen = new Set<unknown>();
  await eventually(() => {
    for (const m of raw.messages()) {
      for (const row of (m.rows as { id: number; v: string }[] | undefined) ?? []) {
        assert.equal(row.v, `${row.id}`.repeat(8000));
        seen.add(row.id);
      }
    }
    raw.frames.splice(0, raw.frames.length, ...raw.frames.filter((f) => f.op !== text));
    assert.equal(seen.size, ids.length);
  });
  await raw.ping();
  const pongs = raw.frames.filter((f) => f.op === pong).map((f) => Number(f.payload.toString()));
  assert.ok(pongs.includes(1000) && pongs.every((p, i) => i === 0 || !(p <= pongs[i - 1])), 'in order');
  raw.end();
  await user.ok('DELETE FROM r.t WHERE id >= 1000');
});

describe('7: closing', () => {
  test('a close frame is answered, and then the connection closes', async () => {
    for (const payload of [
      Buffer.alloc(0),
      closePayload(1000),
      closePayload(1000, 'bye \u20ac'),
      closePayload(1001, 'x'.repeat(123)),
    ]) {
      const raw = await open();
      raw.send(close, payload);
      assert.equal((await raw.closeFrame()).code, payload.length ? payload.readUInt16BE(0) : 1000);
      await eventually(() => assert.ok(raw.ended, 'the connection closes'));
    }
  });
  test('a close frame is accepted in the middle of a message', async () => {
    const raw = await open();
    raw.send(text, subscribe('half').slice(0, 20), { fin: false });
    raw.send(close, closePayload(1000));
    assert.equal((await raw.closeFrame()).code, 1000);
    await eventually(() => assert.ok(raw.ended, 'the connection closes'));
  });
  test('7.4: valid close codes are echoed', async () => {
    for (const code of [
      1000, 1001, 1002, 1003, 1007, 1008, 1009, 1010, 1011, 1012, 1013, 1014, 3000, 3999, 4000, 4999,
    ]) {
      const raw = await open();
      raw.send(close, closePayload(code));
      assert.equal((await raw.closeFrame()).code, code);
      await eventually(() => assert.ok(raw.ended, 'the connection closes'));
    }
  });
  test('7.4: invalid close codes are rejected', async () => {
    await assertClosesWith(
      1002,
      [encode(close, Buffer.from([3]))],
      ...[0, 1, 999, 1004, 1005, 1006, 1015, 1016, 1100, 2000, 2999, 5000, 65535].map((code) => [
        encode(close, closePayload(code)),
      ]),
    );
  });
  test('a close reason must be valid UTF-8', async () => {
    await assertClosesWith(
      1007,
      [encode(close, closePayload(1000, Buffer.from('ff', 'hex')))],
      [encode(close, closePayload(1000, Buffer.from('e282', 'hex')))],
    );
  });
  test('frames after a close frame are ignored', async () => {
    const raw = await open();
    raw.write(
      Buffer.concat([
        encode(close, closePayload(1000)),
        encode(text, subscribe('late')),
        encode(ping, 'late'),
        Buffer.from('rubbish'),
      ]),
    );
    assert.equal((await raw.closeFrame()).code, 1000);
    await eventually(() => assert.ok(raw.ended, 'the connection closes'));
    assert.ok(!raw.messages().some((m) => m.type === 'subscription_ack') && !raw.frames.some((f) => f.op === pong));
    const broken = await open();
    broken.write(Buffer.concat([encode(3, ''), encode(text, subscribe('late')), encode(text, 'x'.repeat(60_000))]));
    assert.equal((await broken.closeFrame()).code, 1002);
    await eventually(() => assert.ok(broken.ended));
    assert.ok(!broken.messages().some((m) => m.type === 'subscription_ack'));
  });
  test(
    'after sending a close frame, the server waits for the reply and ignores other frames',
    STOPS_CLOCK,
    async () => {
      await using clock = await startWithStoppedClock();
      const raw = await Raw.signedIn(clock.server.port, clock.server.root().token);
      raw.send(text, 'no JSON');
      assert.equal((await raw.closeFrame()).code, 1011);
      raw.send(text, subscribe('late'));
      raw.send(ping, 'late');
      await clock.advance(3000);
      await clock.server.root().ok('SELECT 1');
      assert.equal(raw.ended, false, 'the server waits');
      raw.send(close, closePayload(1011));
      await eventually(() => assert.ok(raw.ended, 'the connection closes'));
      assert.equal(raw.frames[raw.frames.length - 1].op, close);
    },
  );
  test("a client that does not reply to the server's close frame is disconnected", async () => {
    const raw = await open();
    raw.send(text, 'no JSON');
    await raw.frame(close);
    await eventually(() => assert.ok(raw.ended, 'the connection closes'));
  });
  test('a client that disconnects without a close frame loses its subscriptions', async () => {
    const raws = await Promise.all(Array.from({ length: 20 }, open));
    await Promise.all(raws.map((r) => (r.send(text, subscribe('gone')), acknowledged(r, 'gone'))));
    for (const [i, r] of raws.entries()) {
      if (i % 3 === 0) {
        r.tcp.resetAndDestroy();
      } else if (i % 3 === 1) {
        r.tcp.end();
      } else {
        r.end();
      }
    }
    await eventually(async () =>
      assert.equal(await server.root().value("SELECT COUNT(*) FROM system.live WHERE subscription_id = 'gone'"), '0'),
    );
    await eventually(() =>
      assert.ok(
        raws.every((r) => r.ended),
        'all connections close',
      ),
    );
  });
});

describe('8: text is UTF-8', () => {
  const overlong = ['c080', 'c1bf', 'e08080', 'e09fbf', 'f0808080', 'f08fbfbf'];
  const invalid = [
    '80',
    'bf',
    'c3',
    'ff',
    'fe',
    'f5808080',
    'f8888080',
    'eda080',
    'edbfbf',
    'f4908080',
    'e28228',
    'c328',
  ];
  test('invalid UTF-8 in an unfragmented message is rejected', async () => {
    await assertClosesWith(
      1007,
      ...[...overlong, ...invalid].map((hex) => [encode(text, Buffer.from(`7b22${hex}227d`, 'hex'))]),
      [encode(text, Buffer.from('e282', 'hex'))],
    );
  });
  test('UTF-8 is validated across fragments', async () => {
    await assertClosesWith(
      1007,
      [encode(text, Buffer.from('e2', 'hex'), { fin: false }), encode(cont, Buffer.from('8228', 'hex'))],
      [encode(text, Buffer.from('e282', 'hex'), { fin: false }), encode(cont, '')],
    );
    for (const character of ['\u00e4', '\u0800', '\ud7ff', '\ue000', '\u{10000}', '\u{10ffff}']) {
      const message = Buffer.from(subscribe(character));
      const at = message.indexOf(character);
      for (let cut = at + 1; cut < at + Buffer.byteLength(character); cut++) {
        const raw = await open();
        raw.send(text, message.subarray(0, cut), { fin: false });
        raw.send(ping, '');
        raw.send(cont, message.subarray(cut));
        await acknowledged(raw, character);
        raw.end();
      }
    }
  });
  test('invalid UTF-8 is rejected before the message is complete', async () => {
    for (const hex of ['c0', 'ff', 'eda0', 'e09f', 'f490', 'f08f', 'e28228']) {
      await assertClosesWith(
        1007,
        [encode(text, Buffer.from(hex, 'hex'), { fin: false })],
        [encode(text, Buffer.from(hex, 'hex'), { length: 50 })],
      );
    }
  });
  test('binary messages are not validated as UTF-8', async () => {
    const raw = await open();
    raw.send(binary, Buffer.from('ff', 'hex'));
    assert.equal((await raw.message((m) => m.type === 'error')).code, 'UNSUPPORTED_DATA');
    await raw.ping();
    raw.end();
  });
});

test('a standard client library can subscribe and close cleanly', async () => {
  const socket = await Socket.open(user);
  socket.subscribe('s', 'SELECT * FROM r.t', {});
  await socket.take(2, 's');
  await socket.close();
  assert.equal(socket.closed?.code, 1000);
});
