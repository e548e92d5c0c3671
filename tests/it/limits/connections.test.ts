// Tests that untrusted callers cannot take all of performance.max_connections, in any protocol.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import type { TestContext } from 'node:test';
import WebSocket from 'ws';
import { Streams } from '../lib/durable.js';
import { uploadOk } from '../lib/files.js';
import { type Client, postText } from '../lib/http.js';
import { FakeProvider } from '../lib/providers.js';
import { eventually, sleep } from '../lib/random.js';
import { openSocket } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { authOk, clientOf } from '../lib/signup.js';
import { connect as connectSupabase, dataOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const MAX = 64;
const options = { singleGroup: 'server internals' } as const;

/** `isOpen` becomes false if the server rejects or closes the connection. */
type Held = { isOpen: boolean; reason?: string };
type Open = (user: Client, address: string) => Promise<Held>;

async function deploy(t: TestContext, max = MAX) {
  const server = await Server.start({
    config: {
      ...supabaseConfig,
      'supabase.public_access': true,
      'supabase.user_sql': true,
      'auth.allow_anonymous': true,
      'performance.max_connections': max,
      'security.trusted_proxy_ranges': ['127.0.0.1'],
      'rate_limit.max_auth_requests_per_ip_per_sec': 0,
      'rate_limit.max_requests_per_ip_per_sec': 0,
    },
  });
  const closers: (() => void)[] = [];
  t.after(() => {
    closers.forEach((close) => close());
    return server.stop();
  });
  await eventually(() => server.root().ok('SELECT * FROM dba.realtime_presences'));

  /** Opens a WebSocket, sends `message`, and waits for the first response. */
  function webSocket(path: string, address: string, message?: object): Promise<Held> {
    const from = address.startsWith('127.') ? { localAddress: address } : { headers: { 'x-forwarded-for': address } };
    const ws = new WebSocket(server.url + path, from);
    const held = { isOpen: true };
    closers.push(() => ws.terminate());
    return new Promise((resolve) => {
      ws.on('open', () => (message ? ws.send(JSON.stringify(message)) : resolve(held)));
      ws.on('message', (data) => {
        resolve(String(data).includes('error') ? Object.assign(held, { isOpen: false, reason: String(data) }) : held);
      });
      ws.on('error', ({ message }) => Object.assign(held, { reason: message }));
      ws.on('close', () => resolve(Object.assign(held, { isOpen: false })));
    });
  }
  function tcp(localAddress: string, request = ''): Promise<Held> {
    const socket = connect({ port: server.port, host: '127.0.0.1', localAddress }).on('error', () => undefined);
    const held = { isOpen: true };
    closers.push(() => socket.destroy());
    return new Promise((resolve) => {
      socket.on('connect', () => (request ? socket.write(request) : resolve(held)));
      socket.on('data', (data) => String(data).startsWith('HTTP/1.1 200') && resolve(held));
      socket.on('close', () => resolve(Object.assign(held, { isOpen: false })));
    });
  }
  /** Sends a request through a local proxy, which then keeps the connection, as it does for a slow client. */
  function download(path: string, address: string): Promise<Held> {
    const socket = connect({ port: server.port, host: '127.0.0.1' }).on('error', () => undefined);
    const held = { isOpen: true };
    closers.push(() => socket.destroy());
    socket.write(`GET ${path} HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: ${address}\r\n\r\n`);
    return new Promise((resolve) => {
      socket.once('data', (data) => resolve(Object.assign(held, { isOpen: String(data).startsWith('HTTP/1.1 200') })));
      socket.on('close', () => resolve(Object.assign(held, { isOpen: false })));
    });
  }
  const join = (address: string, access_token?: string) =>
    webSocket(`/realtime/v1/websocket?apikey=${publishableKey}`, address, {
      topic: 'realtime:a',
      event: 'phx_join',
      ref: '1',
      payload: { access_token },
    });

  const kinds: Record<string, Open> = {
    'native sockets': ({ token }, address) => webSocket('/v1/ws', address, { type: 'authenticate', token }),
    channels: ({ token }, address) => join(address, token),
    'channels of visitors': (_, address) => join(address),
    'server-sent events': ({ token }, address) =>
      tcp(
        address,
        `GET /v1/streams/s?offset=-1&live=sse HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${token}\r\n\r\n`,
      ),
    async 'PostgreSQL sessions'({ token }) {
      const wire = await Wire.connect(server, { user: 'token', password: token }).catch(() => undefined);
      const held = { isOpen: wire !== undefined };
      wire?.socket.on('close', () => (held.isOpen = false));
      closers.push(() => wire?.close());
      return held;
    },
    'unauthenticated sockets': (_, address) => webSocket('/v1/ws', address),
    'silent connections': (_, address) => tcp(address),
    async 'unfinished bodies through a local proxy'(_, address) {
      const socket = connect({ port: server.port, host: '127.0.0.1' }).on('error', () => undefined);
      const held = { isOpen: true };
      closers.push(() => socket.destroy());
      socket.write(`POST /v1/api/sql HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: ${address}\r\n`);
      socket.write('Content-Length: 1000\r\nExpect: 100-continue\r\n\r\n');
      await new Promise((done) => socket.on('data', done).on('close', () => done((held.isOpen = false))));
      return held;
    },
  };
  const signUp = async () => clientOf(server, await authOk(server, 'anonymous'));
  async function closeAll() {
    closers.splice(0).forEach((close) => close());
    await eventually(async () => {
      const lines = (await (await fetch(`${server.url}/metrics`)).text()).matchAll(/^kalamdb_connections{.* (\d+)$/gm);
      assert.ok([...lines].reduce((sum, [, count]) => sum + Number(count), 0) < 8);
    });
  }
  return { server, kinds, signUp, download, open: kinds['native sockets'], closeAll };
}

const countOpen = (list: Held[]) => list.filter((held) => held.isOpen).length;

test('a nearly full server closes the connections of the largest holders', options, async (t) => {
  const { server, kinds, signUp, open, closeAll } = await deploy(t);
  const [honest, hostile]: Client[][] = [[], []];
  for (let i = 0; i < 6; i++) {
    honest.push(await signUp());
    hostile.push(await signUp());
    await new Streams(server, hostile[i].token).create('s');
  }

  for (const [name, attack] of Object.entries(kinds)) {
    const kept = [await open(honest[0], '127.0.0.2')];
    for (let i = 0; i < MAX / 4 + 2; i++) {
      kept.push(await open(server.root(), '127.0.0.1'));
    }
    for (const [n, user] of hostile.entries()) {
      const held: Held[] = [];
      for (let i = 0; i < MAX / 4 + 4; i++) {
        held.push(await attack(user, `127.0.1.${n + 1}`));
      }
      if (name !== 'unauthenticated sockets' && !name.startsWith('unfinished')) {
        await eventually(async () => assert.ok(countOpen(held) <= MAX / 4, name));
        assert.ok(countOpen(held) > 0, name);
      }
    }
    for (const user of honest.slice(1)) {
      kept.push(await open(user, '127.0.0.2'));
    }
    assert.equal(countOpen(kept), kept.length, `${name}: ${JSON.stringify(kept)}`);
    await closeAll();
  }
});

test(
  'a burst of connections does not evict a client of another address before it has logged in',
  options,
  async (t) => {
    const { kinds, signUp } = await deploy(t);
    const [user, open] = [await signUp(), kinds['unauthenticated sockets']];
    const honest = await open(user, '198.51.100.1');
    const burst: Held[] = [];
    for (let i = 0; i < 2 * MAX; i++) {
      burst.push(await open(user, `203.0.113.${1 + (i % 4)}`));
    }
    await eventually(async () => assert.ok(countOpen(burst) < MAX));
    assert.ok(honest.isOpen);
  },
);

test('the downloads of signed URLs have their own allowance', options, async (t) => {
  const { server, signUp, download, open, closeAll } = await deploy(t);
  const [root, owner, other] = [server.root(), await signUp(), await signUp()];
  await eventually(() => root.ok("INSERT INTO storage.buckets (id, name) VALUES ('b', 'b')"));
  await root.all('CREATE POLICY p ON storage.objects USING (true); CREATE USER TABLE papers (scan FILE)');
  await uploadOk(owner, 'INSERT INTO papers VALUES (FILE("f"))', { f: 'content' });
  const buckets = [connectSupabase(server, publishableKey, owner.token), connectSupabase(server, secretKey)].map(
    ({ storage }) => storage.from('b'),
  );
  await dataOf(buckets[0].upload('file', 'content'));
  const links = [String(await owner.value('SELECT FILE_URL(scan, 3600) FROM papers'))];
  for (const bucket of buckets) {
    links.push((await dataOf(bucket.createSignedUrl('file', 3600))).signedUrl.slice(server.url.length));
  }
  async function repeat(count: number, start: (i: number) => Promise<Held>) {
    const held: Held[] = [];
    while (held.length < count) {
      held.push(await start(held.length));
    }
    return held;
  }

  for (const link of links) {
    const popular = await repeat(MAX / 2, (i) => download(link, `203.0.113.${i}`));
    assert.equal(countOpen(popular), popular.length, link);
    await closeAll();

    // The downloads fill the server, although their creator is the largest holder.
    const creator = link === links[2] ? root : owner;
    const kept = await repeat(MAX / 4 - 4, () => open(creator, '127.0.0.1'));
    kept.push(...(await repeat(MAX / 2 - 2, () => open(root, '127.0.0.1'))));
    kept.push(await download(link, '203.0.113.1'));
    await repeat(MAX, (i) => download(link, `198.51.100.${i % 2}`));
    kept.push(await download(link, '203.0.113.2'), await open(creator, '127.0.0.1'), await open(root, '127.0.0.1'));
    assert.equal(countOpen(kept), kept.length, link);
    await closeAll();

    const logins = await repeat(MAX / 4 - 4, () => open(owner, '127.0.0.2'));
    await repeat(2 * MAX, (i) => download(link, `198.51.100.${i}`));
    logins.push(await open(other, '127.0.0.2'), await open(root, '127.0.0.1'));
    assert.equal(countOpen(logins), logins.length, link);
    await closeAll();
  }

  // Other requests without a login count as those of unidentified clients.
  await repeat(2 * MAX, () => download('/health', '198.51.100.1'));
  assert.equal(countOpen([await open(other, '127.0.0.2'), await open(root, '127.0.0.1')]), 2);
});

test('a server that is full of users keeps them, and admits an administrator', options, async (t) => {
  const { server, signUp, open } = await deploy(t);
  const users = [];
  for (let i = 0; i < MAX; i++) {
    users.push(await signUp());
  }
  const held = [];
  for (const user of users) {
    held.push(await open(user, '127.0.0.2'));
  }
  const admitted = countOpen(held);
  assert.ok(admitted >= MAX * 0.75 && admitted <= MAX * 0.875, `${admitted}`);
  assert.ok((await open(server.root(), '127.0.0.1')).isOpen);
  assert.equal(countOpen(held.slice(0, admitted)), admitted);
});

const defaultRates = {
  'rate_limit.max_auth_requests_per_ip_per_sec': 20,
  'rate_limit.max_requests_per_ip_per_sec': 200,
  'security.trusted_proxy_ranges': ['127.0.0.1'],
};

test(
  'only invalid tokens count toward the limit of an address, and each then costs a connection',
  options,
  async (t) => {
    const { server, signUp } = await deploy(t, 1000);
    const user = await signUp();
    server.configure(defaultRates);
    await server.restart();
    const headers = { 'x-forwarded-for': '203.0.113.7' };
    const guess = async (count: number) => {
      const socket = await openSocket(server, undefined, { headers });
      const closed = once(socket.ws, 'close');
      for (let i = 0; i < count; i++) {
        socket.send('phx_join', { access_token: `guess ${i}` });
      }
      assert.equal((await closed)[0], 1013);
      return socket.messages.length;
    };
    const first = await guess(200);
    assert.ok(first > 20 && first < 100, `${first}`);

    const channel = await openSocket(server, undefined, { headers });
    const sockets = await Promise.all(Array.from({ length: 60 }, () => Socket.open(user, { headers })));
    const refs = sockets.map((_, i) => channel.send('phx_join', { access_token: user.token }, `${i}`));
    for (const ref of refs) {
      assert.equal((await channel.find('ref', ref)).status, 'ok');
    }
    sockets.forEach((socket) => socket.drop());
    channel.ws.terminate();
  },
);

test('invalid tokens limit the lookups of their address, but not its password logins', options, async (t) => {
  const provider = await FakeProvider.start('/');
  const server = await Server.start({ config: { ...supabaseConfig, ...provider.settings('one'), ...defaultRates } });
  t.after(() => server.stop());
  const user = await server.createUser('ada');
  const headers = { 'x-forwarded-for': '203.0.113.7' };
  async function native(token: string): Promise<string> {
    const socket = await Socket.open(user, { header: false, headers });
    socket.send({ type: 'authenticate', token });
    return (await socket.waitClosed()).reason;
  }

  await Promise.all(Array.from({ length: 60 }, (_, i) => native(`guess ${i}`)));
  const body = JSON.stringify({ user: 'ada', password: 'a wrong password' });
  const login = () =>
    postText(`${server.url}/v1/api/auth/login`, { ...headers, 'content-type': 'application/json' }, body);
  const responses = await Promise.all(Array.from({ length: 4 }, login));
  assert.deepEqual(
    responses.map(({ status }) => status),
    [401, 401, 401, 401],
  );

  // A connection that is closed before the lookup gets no verdict on its token.
  const forged = `${provider.token('eve').slice(0, -8)}AAAAAAAA`;
  async function channel(access_token: string): Promise<string> {
    const socket = await openSocket(server, undefined, { headers });
    socket.send('phx_join', { access_token });
    const [, reason] = await Promise.race([once(socket.ws, 'close'), once(socket.ws, 'message')]);
    socket.ws.terminate();
    return String(reason);
  }
  for (const guess of [native, channel]) {
    await eventually(async () => {
      const reasons = await Promise.all(Array.from({ length: 30 }, () => guess(forged)));
      assert.ok(reasons.includes('too many invalid tokens from this address'), String(reasons));
    });
  }
  (await Socket.open(user, { headers })).drop();
});

test('2,000 users behind one address connect with the default rate limits', {
  ...options,
  list: 'test-long',
}, async (t) => {
  const { server, signUp, kinds } = await deploy(t, 2400);
  const users: Client[] = [];
  while (users.length < 2000) {
    users.push(...(await Promise.all(Array.from({ length: 20 }, signUp))));
  }
  server.configure(defaultRates);
  await server.restart();

  // Like the SDKs, a client retries a handshake that exceeds the address's rate of requests.
  const held: Held[] = [];
  const start = performance.now();
  let retries = 0;
  await Promise.all(
    Array.from({ length: 100 }, async (_, worker) => {
      for (let user = users.pop(); user !== undefined; user = users.pop()) {
        const open = () => kinds[worker % 2 ? 'channels' : 'native sockets'](user, '203.0.113.7');
        let connection = await open();
        for (; !connection.isOpen; connection = await open()) {
          assert.ok(++retries < 3000, 'the users are throttled to less than the rate of requests');
          await sleep(500); // the client's backoff
        }
        held.push(connection);
      }
    }),
  );
  t.diagnostic(`${Math.round(performance.now() - start)} ms, ${retries} retries`);
  assert.equal(countOpen(held), 2000);
});
