// Crosses every kind of long-lived connection with every loss of access. Each cell has its own account.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Streams } from '../lib/durable.js';
import type { Client } from '../lib/http.js';
import { FakeProvider, tokenClient } from '../lib/providers.js';
import { eventually, sleep } from '../lib/random.js';
import { openSocket } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { authOk, clientOf } from '../lib/signup.js';
import { supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { PASSWORD, query, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const GRACE_MS = 5000;

/** An account, and the key of the row in `notes` that it can see at first. */
type Cell = { user: Client; id: string; key: number };
type Connection = { write(text: string): Promise<unknown>; received(): string };

let server: Server;
let provider: FakeProvider;
let backend: Streams;
let keys = 0;
const cleanups: (() => unknown)[] = [];
const root = (sql: string) => server.root().all(sql);
const updater = (key: number) => (text: string) => root(`UPDATE notes SET body = '${text}' WHERE id = ${key}`);

/** Repeats a long poll until it fails. */
function poll(user: Client, path: string): () => string {
  const stop = new AbortController();
  let text = '';
  async function run() {
    for (let offset: string | null = '-1'; offset !== null; ) {
      const response: Response = await fetch(`${server.url}/v1/streams/${path}&live=long-poll&offset=${offset}`, {
        headers: { authorization: `Bearer ${user.token}` },
        signal: stop.signal,
      });
      text += await response.text();
      offset = response.ok ? response.headers.get('stream-next-offset') : null;
    }
  }
  run().catch(() => undefined);
  cleanups.push(() => stop.abort());
  return () => text;
}

/** Joins a channel. With `other`, then joins a second channel of the same connection as that account. */
async function joinChannel({ user, key }: Cell, other?: Cell): Promise<Connection> {
  const socket = await openSocket(server);
  cleanups.push(() => socket.ws.terminate());
  const binding = { event: '*', schema: 'public', table: 'notes', filter: `id=eq.${key}` };
  const join = socket.send('phx_join', { access_token: user.token, config: { postgres_changes: [binding] } });
  assert.equal((await socket.find('ref', join)).status, 'ok');
  if (other !== undefined) {
    const second = socket.send('phx_join', { access_token: other.user.token }, 'other');
    assert.equal((await socket.find('ref', second)).status, 'ok');
  }
  return { write: updater(key), received: () => JSON.stringify(socket.messages) };
}

const connections: Record<string, (cell: Cell) => Promise<Connection>> = {
  async socket({ user, key }) {
    const socket = await Socket.open(user);
    cleanups.push(() => socket.drop());
    socket.subscribe('s', `SELECT id, body FROM notes WHERE id = ${key}`);
    await socket.sync();
    return { write: updater(key), received: () => JSON.stringify(socket.messages) };
  },
  channel: (cell) => joinChannel(cell),
  'channel beside that of another account': async (cell) => joinChannel(cell, await createCell(false)),
  async events({ user, id }) {
    const path = `own?user_id=${encodeURIComponent(id)}`;
    await backend.create(path);
    const reader = await new Streams(server, user.token).follow('own');
    cleanups.push(() => reader.cancel().catch(() => undefined));
    // The stream of a dropped account rejects the write.
    return { write: async (text) => (await backend.fetch('POST', path, text)).text(), received: () => reader.text };
  },
  async stream({ user, key }) {
    const path = `into/public.notes/body/${key}`;
    await backend.create(path);
    return { write: (text) => backend.append(path, text), received: poll(user, `${path}?writer=backend`) };
  },
  async document({ user, key }) {
    const path = `_documents/public.notes/content/${key}`;
    await backend.append(path, 'empty');
    return { write: (text) => backend.append(path, text), received: poll(user, `${path}?`) };
  },
  async session({ user, key }) {
    const wire = await Wire.connect(server, { user: 'token', password: user.token });
    cleanups.push(() => wire.close());
    let text = '';
    wire.socket.on('data', (chunk) => (text += chunk));
    wire.send(query(`SUBSCRIBE TO SELECT id, body FROM notes WHERE id = ${key}`));
    return { write: updater(key), received: () => text };
  },
};

const setOrg = (id: string, org: string) =>
  root(`UPDATE auth.users SET raw_app_meta_data = '{"org": "${org}"}' WHERE id = '${id}'`);

const losses: Record<string, (cell: Cell) => Promise<unknown>> = {
  // These two cells show that a connection survives a change that keeps the access.
  nothing: async () => undefined,
  'unrelated claims': ({ id }) =>
    root(`UPDATE auth.users SET raw_user_meta_data = '{"theme": "dark"}' WHERE id = '${id}'`),
  claims: ({ id }) => setOrg(id, 'none'),
  "claims of a provider's account": ({ id }) => setOrg(id, 'none'),
  membership: ({ id }) => root(`DELETE FROM members WHERE member = '${id}'`),
  logout: async ({ user }) => assert.equal((await user.post('/v1/api/auth/logout', '')).status, 200),
  password: ({ id }) => root(`ALTER USER '${id}' SET PASSWORD 'Another-Long-8!'`),
  suspension: ({ id }) => root(`ALTER USER '${id}' NOLOGIN`),
  deletion: ({ id }) => root(`DROP USER '${id}'`),
};

/** Server-sent events carry only the caller's own streams, which no policy protects. */
const keepsAccess = (kind: string, loss: string) =>
  /nothing|unrelated/.test(loss) || (kind === 'events' && /claims|membership/.test(loss));

async function createCell(hasProvider: boolean): Promise<Cell> {
  const key = ++keys;
  const signUp = async () => await authOk(server, 'signup', { email: `u${key}@example.org`, password: PASSWORD });
  const user = hasProvider
    ? tokenClient(server, provider.token(`u${key}`))
    : clientOf(server, (await signUp()).session!);
  const id = String(await user.value('SELECT current_user_id()'));
  await setOrg(id, 'acme');
  await root(`INSERT INTO notes (id, org) VALUES (${key}, 'acme')`);
  await root(`INSERT INTO members VALUES ('${id}', ${key})`);
  return { user, id, key };
}

before(async () => {
  provider = await FakeProvider.start('/');
  server = await Server.start({
    config: {
      ...supabaseConfig,
      ...provider.settings('one'),
      'oauth.providers.one.uuid_ids': true,
      'supabase.user_sql': true,
      'auth.allow_signup': true,
      'auth.confirm_email': false,
      'rate_limit.max_auth_requests_per_ip_per_sec': 0,
    },
  });
  await eventually(() => root('SELECT * FROM auth.users'));
  await root(`CREATE SHARED TABLE members (member TEXT PRIMARY KEY, note INT);
    CREATE POLICY own ON members FOR SELECT USING (member = current_user_id());
    CREATE SHARED TABLE notes (id INT PRIMARY KEY, org TEXT, body TEXT, content DOCUMENT);
    CREATE POLICY see ON notes FOR SELECT USING (org = auth.jwt() -> 'app_metadata' ->> 'org'
      AND id IN (SELECT note FROM members WHERE member = current_user_id()))`);
  backend = new Streams(server, (await server.createUser('backend', 'service')).token);
});

after(async () => {
  await Promise.all(cleanups.map((cleanup) => cleanup()));
  await server.stop();
});

test('no connection receives a row that is written five seconds after its user lost access', async () => {
  const cells = [];
  for (const [kind, open] of Object.entries(connections)) {
    for (const loss of Object.keys(losses)) {
      const cell = await createCell(/provider/.test(loss));
      cells.push({ ...cell, ...(await open(cell)), name: `${kind}: ${loss}`, loss, keeps: keepsAccess(kind, loss) });
    }
  }
  const all = cells;
  const withText = (text: string) => all.filter((cell) => cell.received().includes(text)).map((cell) => cell.name);
  const names = all.map((cell) => cell.name);
  await Promise.all(all.map((cell) => cell.write('first-row')));
  await eventually(async () => assert.deepEqual(withText('first-row'), names));

  await Promise.all(all.map((cell) => losses[cell.loss](cell)));
  await sleep(GRACE_MS);
  await Promise.all(all.map((cell) => cell.write('late-row')));

  const expected = all.filter((cell) => cell.keeps).map((cell) => cell.name);
  await eventually(async () => assert.deepEqual(withText('late-row'), expected));
  await sleep(300); // a forbidden row could arrive after the permitted ones
  assert.deepEqual(withText('late-row'), expected);
});
