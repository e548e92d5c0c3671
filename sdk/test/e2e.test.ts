// Tests end-to-end encrypted columns in Node, in two browser profiles, and against independent implementations.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { Auth, createClient, type Client, type KalamError, type Row, type Watch } from '@kalamdb/client';
import { createQueue, openAsyncStorage, type WriteQueue } from '@kalamdb/client/offline';
import { createKeys, type Keys } from '@kalamdb/e2e';
import type { Page } from 'playwright-core';
import { eventually, PATIENCE_MS } from '../../tests/it/lib/random.js';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { blocks } from './lib/documents.js';
import { createItems } from './lib/native.js';

const schema = readFileSync(join(import.meta.dirname, '../e2e/schema.sql'), 'utf8');
const tables = {
  'talk.notes': { columns: ['body', 'tag'] },
  'talk.counted': { columns: ['Body'] },
  'talk.days': { columns: ['body'], primaryKey: ['Day'] },
};
const clients: Client[] = [];
let server: Server;
before(async () => {
  server = await Server.start();
  await server.root().all(`${schema} CREATE NAMESPACE talk;
    CREATE TABLE talk.counted (id BIGINT PRIMARY KEY DEFAULT 1, n INT, body ENCRYPTED) WITH (TYPE = 'USER');
    CREATE TABLE talk.days (day TIMESTAMP PRIMARY KEY, body ENCRYPTED) WITH (TYPE = 'USER');
    CREATE TABLE talk.notes (id UUID PRIMARY KEY, n INT CHECK (n > 0), body ENCRYPTED, tag ENCRYPTED, title TEXT)
      WITH (TYPE = 'USER')`);
});
after(async () => {
  await Promise.all(clients.map((one) => one.disconnect()));
  await server.stop();
});

/** Creates a client with its own keys. Without a user, it logs in through the account methods. */
function device(user?: { token?: string }, options?: object) {
  const keys = createKeys(tables, { workFactor: 14 });
  const client = createClient({ url: server.url, keys, auth: user && Auth.jwt(user.token!), ...options });
  clients.push(client);
  return { keys, client };
}

/** Watches the notes. `shows` waits for these bodies, with the error code in place of an unreadable one. */
function watchNotes(client: Client) {
  const notes = client.watch('talk.notes', { orderBy: 'n' });
  notes.subscribe(() => undefined);
  const shows = (...bodies: unknown[]) =>
    eventually(async () => {
      const { status, rows } = notes.getSnapshot();
      assert.deepEqual([status, ...rows.map((row) => row.body ?? row.$error?.code)], ['live', ...bodies]);
    });
  return { notes, shows };
}

test('the guide has the schema of the package, and unsupported options are rejected', () => {
  assert.ok(blocks('docs/guides/encrypted-columns.md', 'sql').includes(schema));
  const keys = createKeys({ t: { columns: ['body'], room: () => 'r' } as never });
  assert.throws(() => createClient({ url: server.url, keys }), /accepts only/);
});

test('a live query survives a wrong passphrase and modified, moved and forged cells', async () => {
  const ann = await server.createUser('ann');
  const [first, second] = [device(ann), device(ann)];
  await first.keys.setUp();
  await first.keys.addPassphrase('caf\u00e9');
  for (const n of [1, 2, 3, 4]) {
    await first.client.insert('Talk.Notes', { n, body: `b${n}`, tag: 't' });
  }
  const { notes, shows } = watchNotes(second.client);
  await shows('LOCKED', 'LOCKED', 'LOCKED', 'LOCKED');
  assert.equal(notes.getSnapshot().rows[0]!.$locked, true);
  await assert.rejects(notes.insert({ n: 9, body: 'x' }), { code: 'LOCKED' });
  await assert.rejects(second.keys.unlock({ passphrase: 'tea' }), { code: 'WRONG_SECRET' });
  await second.keys.unlock({ passphrase: 'cafe\u0301' });
  await shows('b1', 'b2', 'b3', 'b4');

  const { client } = first;
  const [{ cell }] = await client.sql<{ cell: Uint8Array }>`SELECT body::bytes AS cell FROM talk.notes WHERE n = 1`;
  await client.sql`UPDATE talk.notes SET body = ${cell} WHERE n = 2`;
  cell[40]! ^= 1;
  await client.sql`UPDATE talk.notes SET body = ${cell} WHERE n = 1`;
  await client.sql`UPDATE talk.notes SET body = tag WHERE n = 3`;
  await notes.update(notes.getSnapshot().rows[3]!, { body: 'later' });
  await shows('INVALID_CELL', 'INVALID_CELL', 'INVALID_CELL', 'later');

  const errors = async (sql: string) => (await client.sql<{ $error?: KalamError }>(sql)).map((r) => r.$error).join();
  assert.match(
    await errors('SELECT id, body FROM talk.notes WHERE n IN (SELECT n FROM talk.notes) ORDER BY n, id'),
    /was modified.*a different row.*the column talk.notes.tag,$/,
  );
  assert.match(await errors("SELECT 'forged' AS body FROM talk.notes"), /unknown format/);
  assert.deepEqual(
    (await client.sql`SELECT a.id, b.body FROM talk.notes a, talk.notes b WHERE a.n = 1 AND b.n = 4`).map(
      (row) => row.body,
    ),
    ['later'],
  );
  await assert.rejects(client.sql`UPDATE talk.notes SET body = ${'plain'} WHERE n = 4`, { sqlstate: '22P02' });
});

test('JSON values, transactions and the order of events are preserved', async () => {
  const { keys, client } = device(await server.createUser('bob'));
  await keys.setUp();
  const id = crypto.randomUUID().toUpperCase();
  await client.transaction(async (tx) => {
    void tx.insert('talk.notes', { id, n: 1, body: 'first' });
    assert.deepEqual(await tx.sql`SELECT body AS b, tag FROM talk.notes`, [{ b: 'first', tag: null }]);
  });
  const seen: unknown[] = [];
  await client.live('SELECT id, body FROM talk.notes', (rows) => seen.push(rows[0]!.body!.toJson()));
  const values = ['é'.repeat(50_000), '', 0, false, [{ a: 1 }], [{ a: 2 }], { data: 1 }, null];
  for (const body of values) {
    await client.update('talk.notes', id, { body });
  }
  await eventually(async () => assert.deepEqual(seen, ['first', ...values]));
  await assert.rejects(client.update('talk.notes', id, { id: crypto.randomUUID() }), /cannot change the primary key/);
  await assert.rejects(client.update('talk.notes', id, { body: NaN }), { code: 'INVALID_INPUT' });
  await assert.rejects(keys.seal('talk.notes.body', {}, 'x'), /key column "id"/);
});

test('setup succeeds once, pairing codes expire, and a reset invalidates the old key', async () => {
  const cy = await server.createUser('cy');
  const [first, second] = [device(cy).keys, device(cy).keys];
  const { recoveryCode } = await first.setUp();
  await assert.rejects(second.setUp(), { code: 'KEY_EXISTS' });
  await assert.rejects(second.unlock({ passphrase: 'x' }), { code: 'NOT_FOUND' });
  const code = await first.pair();
  await second.unlock({ code: code.toUpperCase().replaceAll('-', ' ') });
  await assert.rejects(second.unlock({ code }), { code: 'WRONG_SECRET' });
  const late = await second.pair();
  await cy.ok("UPDATE e2e.slots SET created_at = NOW() - INTERVAL '11 minutes' WHERE true");
  await assert.rejects(first.unlock({ code: late }), { code: 'WRONG_SECRET' });

  await first.reset();
  assert.equal(await second.status(), 'locked');
  await assert.rejects(second.seal('talk.notes.body', { id: 1 }, 'x'), { code: 'LOCKED' });
  await assert.rejects(second.addPassphrase('outdated'), { code: 'LOCKED' });
  await assert.rejects(second.unlock({ code: recoveryCode }), { code: 'WRONG_SECRET' });
});

const bodies = async (client: Client, table = 'talk.notes') =>
  (await client.sql(`SELECT * FROM ${table}`)).map((row) => row.$error ?? row.body);

test('a write with a replaced key is rejected, and a queued one can be retried with the new key', async () => {
  const user = await server.createUser('rhea');
  const queue = createQueue();
  const [phone, laptop] = [device(user), device(user)];
  const tablet = device(user, { queue, storage: await openAsyncStorage(createItems(new Map())) });
  await tablet.keys.unlock({ code: (await laptop.keys.setUp()).recoveryCode });
  const { recoveryCode: code } = await phone.keys.reset();
  const id = crypto.randomUUID();
  for (const { client } of [laptop, tablet]) {
    await assert.rejects(client.insert('talk.notes', { id, body: 'late' }), { code: 'LOCKED' });
    const transaction = client.transaction((tx) => tx.insert('talk.notes', { id, body: 'late' }));
    await assert.rejects(transaction, { code: 'LOCKED' });
  }
  const cell = await laptop.keys.seal('talk.notes.body', { id }, 'sealed');
  await laptop.keys.unlock({ code });
  await assert.rejects(laptop.client.query('INSERT INTO talk.notes (id, body) VALUES ($1, $2)', [id, cell]), {
    code: 'LOCKED',
  });
  assert.equal(await laptop.keys.open(cell), 'sealed');
  assert.deepEqual(await bodies(phone.client), []);

  await tablet.keys.unlock({ code });
  await queue.retry(queue.refused[0]);
  await eventually(async () => assert.deepEqual(await bodies(phone.client), ['late']));
});

test('a write that a logout has kept is rejected if its key was replaced meanwhile', async (t) => {
  const user = await server.createUser('rita');
  const queue = createQueue();
  const storage = await openAsyncStorage(createItems(new Map()));
  const { client, keys } = device(undefined, { queue, storage, auth: Auth.basic('rita', 'Long-Enough-7!') });
  await keys.setUp();
  const { fetch } = globalThis;
  const offline = t.mock.method(globalThis, 'fetch', (url: string, init?: RequestInit) =>
    url.includes('auth/logout') ? fetch(url, init) : Promise.reject(new TypeError('offline')),
  );
  const writing = client.insert('talk.notes', { id: crypto.randomUUID(), body: 'kept' });
  await eventually(() => assert.equal(queue.pending, 1));
  await client.logout();
  offline.mock.restore();

  const phone = device(user);
  await phone.keys.reset();
  await Promise.all([
    assert.rejects(writing, (error: KalamError) => [error.code, error.detail].includes('LOCKED')),
    client.connect(),
  ]);
  assert.deepEqual(await bodies(phone.client), []);
});

test('a replaced key after an attempt leaves the outcome unknown, and a retry uses the new key', async (t) => {
  const user = await server.createUser('rosa');
  const queue = createQueue();
  const { client, keys } = device(user, { queue, storage: await openAsyncStorage(createItems(new Map())) });
  await keys.setUp();
  const { fetch } = globalThis;
  let isUnlocked = false;
  let reset: Promise<{ recoveryCode: string }> | undefined;
  t.mock.method(globalThis, 'fetch', async (url: string, init?: RequestInit) => {
    if (!isUnlocked && /INSERT INTO \S*notes/.test(String(init?.body))) {
      await (reset ??= device(user).keys.reset());
      throw new TypeError('the connection was lost');
    }
    return fetch(url, init);
  });
  await assert.rejects(client.insert('talk.notes', { id: crypto.randomUUID(), body: 'late' }), {
    code: 'OUTCOME_UNKNOWN',
    detail: 'LOCKED',
  });

  await keys.unlock({ code: (await reset!).recoveryCode });
  isUnlocked = true;
  await queue.retry(queue.refused[0]);
  await eventually(async () => assert.deepEqual(await bodies(client), ['late']));
});

test('the retry of a rejected insert includes the changes that were queued after it', async (t) => {
  const user = await server.createUser('saul');
  const queue = createQueue();
  const { client, keys } = device(user, { queue, storage: await openAsyncStorage(createItems(new Map())) });
  await keys.setUp();
  const { recoveryCode: code } = await device(user).keys.reset();

  const offline = t.mock.method(globalThis, 'fetch', () => Promise.reject(new TypeError('offline')));
  const [edited, deleted] = [crypto.randomUUID(), crypto.randomUUID()];
  const writes = Promise.allSettled([
    ...[edited, deleted].map((id) => client.insert('talk.notes', { id, body: 'old', n: 0 })),
    client.update('talk.notes', edited, { body: 'new', n: 1 }),
    client.update('talk.notes', edited, { n: 2 }),
    client.delete('talk.notes', deleted),
    client.insert('talk.notes', { id: deleted, n: 3 }),
    client.update('talk.notes', deleted, { n: 4 }),
  ]);
  await eventually(() => assert.equal(queue.pending, 7));
  offline.mock.restore();
  await writes;

  await keys.unlock({ code });
  assert.equal(queue.refused.length, 1);
  await queue.retry(queue.refused[0]);
  await eventually(() => assert.equal(queue.pending, 0));
  const rows = await client.sql('SELECT * FROM talk.notes ORDER BY n');
  assert.deepEqual(
    rows.map(({ n, body }) => `${n} ${body}`),
    ['2 new', '4 null'],
  );
});

test('a reset between the verification of the key and the commit is reported', async (t) => {
  const user = await server.createUser('ravi');
  const queue = createQueue();
  const [phone, laptop] = [device(user), device(user)];
  const tablet = device(user, { queue, storage: await openAsyncStorage(createItems(new Map())) });
  let code = (await phone.keys.setUp()).recoveryCode;
  let resetBefore: RegExp | undefined;
  const send = fetch;
  t.mock.method(globalThis, 'fetch', async (url: string, init?: RequestInit) => {
    if (resetBefore?.test(String(init?.body))) {
      resetBefore = undefined;
      code = (await phone.keys.reset()).recoveryCode;
    }
    return send(url, init);
  });

  const note = () => ({ id: crypto.randomUUID(), body: 'late' });
  for (const { client, keys } of [laptop, tablet]) {
    await keys.unlock({ code });
    resetBefore = /INSERT/;
    await assert.rejects(client.insert('talk.notes', note()), { code: 'KEY_REPLACED' });
  }
  assert.equal(queue.refused.length, 1);

  await laptop.keys.unlock({ code });
  resetBefore = /COMMIT/;
  const commit = laptop.client.transaction((tx) => tx.insert('talk.notes', note()));
  await assert.rejects(commit, { code: 'KEY_REPLACED' });
});

test('values survive a write from a locked device, and the loss of the slots', async () => {
  const gus = await server.createUser('gus');
  const [first, second] = [device(gus), device(gus)];
  const id = crypto.randomUUID();
  await first.keys.setUp();
  await first.client.insert('talk.notes', { id, body: 'kept' });
  const row = (await second.client.queryOne('SELECT id, n, body FROM talk.notes'))!;
  await second.client.update('talk.notes', id, { ...row, n: 2 });
  await assert.rejects(second.keys.seal('talk.notes.body', { id }, row.body), { code: 'INVALID_INPUT' });
  assert.deepEqual(await bodies(first.client), ['kept']);

  await assert.rejects(first.keys.setUp(), { code: 'KEY_EXISTS' });
  await gus.ok('DELETE FROM e2e.slots WHERE true');
  await second.keys.unlock({ code: (await first.keys.setUp()).recoveryCode });
  assert.deepEqual(await bodies(second.client), ['kept']);
});

test('setup and reset survive lost responses', { list: 'test-long' }, async (t) => {
  const hal = await server.createUser('hal');
  const send = fetch;
  let losses = Infinity;
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    const response = await send(url, init);
    return String(init.body).includes('INSERT INTO e2e') && losses-- > 0
      ? Promise.reject(new TypeError('lost'))
      : response;
  });
  const { keys } = device(hal);
  await assert.rejects(keys.setUp(), { code: 'NETWORK' });
  for (const create of [keys.setUp, keys.reset]) {
    losses = 1;
    await device(hal).keys.unlock({ code: (await create()).recoveryCode });
    assert.equal(await keys.status(), 'unlocked');
  }
});

test('names and keys are matched as the server matches them', async () => {
  const { keys, client } = device(await server.createUser('ida'));
  await keys.setUp();
  await client.insert('talk.counted', { n: 1 });
  await client.insert('"TALK"."Counted"', { ID: '007', BODY: 'a' });
  assert.deepEqual(await bodies(client, 'talk.counted ORDER BY id'), [null, 'a']);
  for (const day of ['2026-01-01T02:00:00+02:00', '2026-01-02 10:00:00', '2026-01-03']) {
    await client.insert('talk.days', { day, body: 'b' });
  }
  assert.deepEqual(await bodies(client, 'talk.days'), ['b', 'b', 'b']);
  await client.sql`INSERT INTO talk.days SELECT day + INTERVAL '1 year', body FROM talk.days`;
  assert.match(String(await bodies(client, 'talk.days ORDER BY day DESC LIMIT 1')), /different row/);
});

test('a value is serialized by the call, and encrypted once', async () => {
  const { keys, client } = device(await server.createUser('jo'));
  await keys.setUp();
  const id = crypto.randomUUID();
  const body = [5n, new Date(0), new Uint8Array([1])];
  const inserting = client.insert('talk.notes', { id, body });
  body.length = 0;
  await inserting;
  assert.deepEqual(await bodies(client), [['5', '1970-01-01T00:00:00.000Z', [1]]]);
  const sealed = keys.seal('talk.notes.body', { id }, 'once');
  await client.update('talk.notes', id, { body: sealed });
  assert.deepEqual(await bodies(client), ['once']);
  await assert.rejects(client.update('talk.notes', id, { tag: await sealed }), { code: 'INVALID_CELL' });
});

test('a different login and a logout delete the key', async () => {
  const password = 'Long-Enough-7!';
  await server.root().all(['dee', 'eve'].map((name) => `CREATE USER '${name}' WITH PASSWORD '${password}'`).join(';'));
  const { keys, client } = device();
  await client.login({ user: 'dee', password });
  const { recoveryCode: code } = await keys.setUp();
  await client.login({ user: 'eve', password });
  await assert.rejects(client.insert('talk.notes', { body: 'x' }), { code: 'LOCKED' });
  await client.login({ user: 'dee', password });
  assert.equal(await keys.status(), 'locked');
  await keys.unlock({ code });
  await Promise.all([assert.rejects(keys.unlock({ code })), client.logout()]);
  await client.login({ user: 'dee', password });
  assert.equal(await keys.status(), 'locked');
});

// The globals of the page.
declare const client: Client;
declare const keys: Keys;
declare const queue: WriteQueue;
declare const notes: Watch<Row>;
/** Returns all records in IndexedDB as JSON. */
declare function stored(): Promise<string>;

const PAGE = `
  import { Auth, createClient } from '@kalamdb/client';
  import { settled } from '@kalamdb/client/indexed_db';
  import { createQueue } from '@kalamdb/client/offline';
  import { createKeys } from '@kalamdb/e2e';
  const [url, token] = location.hash.slice(1).split(',');
  const script = trustedTypes.createPolicy('worker', { createScriptURL: (path) => path }).createScriptURL('worker.js');
  const keys = createKeys(${JSON.stringify(tables)},
    { workFactor: 14, worker: () => new Worker(script, { type: 'module' }) });
  const queue = createQueue();
  const authProvider = () => (localStorage.offline ? Promise.reject(new Error('network')) : Auth.jwt(token));
  const client = createClient({ url, authProvider, authProviderMaxAttempts: 1, keys, queue });
  const notes = client.watch('talk.notes', { orderBy: 'n' });
  notes.subscribe(({ rows }) => (document.title = rows.map((row) => row.body ?? row.$error.code).join()));
  async function stored() {
    const records = [];
    for (const { name } of await indexedDB.databases()) {
      const database = await settled(indexedDB.open(name));
      for (const store of database.objectStoreNames) {
        records.push(await settled(database.transaction(store).objectStore(store).getAll()));
      }
    }
    return JSON.stringify(records);
  }
  Object.assign(window, { client, keys, queue, notes, stored });`;

test('two browser profiles share notes, including one written offline, and no plaintext is stored', {
  list: 'test-long',
}, async (t) => {
  const fay = await server.createUser('fay');
  const browser = await openBrowser();
  t.after(() => browser.close());
  const site = await Site.start(
    {
      'index.html': '<!doctype html><title></title><script type="module" src="page.js"></script>',
      'page.js': await bundle(PAGE, { external: ['age-encryption'] }), // only the worker may need age
      'worker.js': await bundle("import { serveKeys } from '@kalamdb/e2e/worker'; serveKeys();"),
    },
    server.url,
  );
  t.after(() => site.stop());
  const shows = (page: Page, title: string) => eventually(async () => assert.equal(await page.title(), title));
  const laptop = await site.open(browser, `#${server.url},${fay.token}`);
  const phone = await site.open(browser, `#${server.url},${fay.token}`);
  const tab = await phone.context().newPage();
  await tab.goto(phone.url());

  await laptop.evaluate(async () => {
    await keys.setUp();
    await keys.addPassphrase('canary passphrase');
    await notes.insert({ n: 1, body: 'canary 1', title: 'public title' });
  });
  await shows(phone, 'LOCKED');
  assert.equal(await phone.evaluate(() => notes.insert({ body: 'canary' }).catch((error) => error.code)), 'LOCKED');
  await phone.evaluate(() => keys.unlock({ passphrase: 'canary passphrase' }));
  await shows(phone, 'canary 1');
  await shows(tab, 'canary 1');
  await tab.close();
  await eventually(async () => assert.match(await phone.evaluate(() => stored()), /resync.*encrypted/)); // the cache
  assert.deepEqual(site.errors, []);

  // The key, the cached row and the queued writes survive a reload without credentials.
  await phone.context().setOffline(true);
  assert.equal(await phone.evaluate(() => keys.status()), 'unlocked');
  await phone.evaluate(() => void notes.insert({ n: 2, body: 'canary draft' }));
  await shows(phone, 'canary 1,canary draft');
  await phone.evaluate(() => void notes.update(notes.getSnapshot().rows[1]!, { body: 'canary 2' }));
  await shows(phone, 'canary 1,canary 2');
  await phone.evaluate(() => (localStorage.offline = 'yes'));
  await phone.goto('about:blank');
  await phone.context().setOffline(false);
  await phone.goto(laptop.url());
  await shows(phone, 'canary 1,canary 2');
  const records = await phone.evaluate(() => stored());
  assert.match(records, /INSERT INTO.*deviceKey|deviceKey.*INSERT INTO/);
  assert.doesNotMatch(records, /canary/);
  assert.equal(await laptop.title(), 'canary 1');
  await phone.evaluate(() => localStorage.clear());
  await shows(laptop, 'canary 1,canary 2');

  assert.equal(
    await laptop.evaluate(async () => {
      await notes.insert({ n: -1, body: 'canary 3' }).catch(() => undefined);
      const [write] = queue.refused;
      await queue.retry(write!, { id: crypto.randomUUID(), n: 3, tag: 'canary tag' });
      return keys.open(write!.row!.values.body);
    }),
    'canary 3',
  );
  await shows(phone, 'canary 1,canary 2,canary 3');

  const files = readdirSync(server.dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => readFileSync(join(entry.parentPath, entry.name)));
  assert.ok(files.some((file) => file.includes('public title')));
  assert.ok(!files.some((file) => file.includes('canary')));

  const [{ id, cell, data }] = await device(fay).client.sql<{ id: string; cell: Uint8Array; data: Uint8Array }>`
    SELECT id, body::bytes AS cell, data FROM talk.notes, e2e.slots WHERE n = 2 AND kind = 'passphrase'`;
  const slot = join(makeTempDir(), 'slot.age');
  writeFileSync(slot, data);
  const plaintext = execFileSync(
    '/usr/bin/python3', // Debian's Python, which has python3-cryptography
    [join(import.meta.dirname, 'e2e_decrypt.py'), slot, 'canary passphrase', Buffer.from(cell).toString('hex')],
    { encoding: 'utf8', timeout: PATIENCE_MS },
  );
  assert.deepEqual(JSON.parse(plaintext), ['talk.notes.body', { id }, 'canary 2']);

  await phone.evaluate(() => client.logout());
  assert.doesNotMatch(await phone.evaluate(() => stored()), /deviceKey|x01/);
});

test('a logout before the login with an email address deletes the stored key', { list: 'test-long' }, async (t) => {
  await server.root().ok("CREATE USER gil WITH PASSWORD 'Long-Enough-7!' EMAIL 'gil@example.org'");
  const browser = await openBrowser();
  t.after(() => browser.close());
  const script = PAGE.replace('Auth.jwt(token)', "Auth.basic('gil@example.org', 'Long-Enough-7!')").replace(
    /notes\.subscribe.*/,
    '', // a live query would log in
  );
  const site = await Site.start(
    {
      'index.html': '<!doctype html><title></title><script type="module" src="page.js"></script>',
      'page.js': await bundle(script, { external: ['age-encryption'] }),
      'worker.js': await bundle("import { serveKeys } from '@kalamdb/e2e/worker'; serveKeys();"),
    },
    server.url,
  );
  t.after(() => site.stop());
  const page = await site.open(browser, `#${server.url}`);
  await page.evaluate(async () => void (await keys.setUp()));
  await page.reload();
  assert.match(await page.evaluate(() => stored()), /deviceKey/);
  await page.evaluate(() => client.logout().catch(() => undefined));
  assert.doesNotMatch(await page.evaluate(() => stored()), /deviceKey/);
});
