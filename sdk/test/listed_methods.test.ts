// Runs the SDKs' methods in the mode `listed`. A new method or query option fails here until it has a probe, so that
// the server cannot lack a form that an SDK generates. The React hooks only call these methods.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { Auth, createClient, type Client, type Row, type TableQuery, type Watch } from '@kalamdb/client';
import { createAgents } from '@kalamdb/client/agents';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { createKeys } from '@kalamdb/e2e';
import { KalamProvider } from '@kalamdb/yjs';
import * as Y from 'yjs';
import { Agent } from '../../tests/it/lib/mcp.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { WITHOUT_SQL } from './lib/client_methods.js';
import { blocks } from './lib/documents.js';
import { createItems } from './lib/native.js';
import { python } from './lib/python.js';

const UNLISTED = { sqlstate: '42501', message: /not an allowed statement/ };
const QUERY = 'SELECT id FROM items';
const clients: Client[] = [];
let server: Server;

before(async () => {
  server = await Server.start({ config: { 'security.user_statements': 'listed' } });
  const setup = (page: string) => blocks(`docs/guides/${page}.md`, 'sql');
  await server.root().all(setup('documents').split(/(?<=ON app\.cursors;)/)[0]);
  await server.root().all(setup('encrypted-columns').replace(/CREATE USER '.*/, ''));
  await server.root().all(`
    CREATE USER TABLE items (id SERIAL PRIMARY KEY, n INT CHECK (n > 0), x DOUBLE,
      scan FILE, data BYTES, note TEXT, secret FILE);
    CREATE USER TABLE app."Pairs" (n INT, "Odd key" INT DEFAULT 1, note TEXT, PRIMARY KEY (n, "Odd key"));
    CREATE USER TABLE keyless (n INT, note TEXT);
    CREATE FUNCTION plus(a INT = 0, b INT = 1) RETURNS INT LANGUAGE sql AS 'SELECT a + b';
    ALLOW SELECT, INSERT (id, n, x, scan, data), UPDATE (x, scan, data, note), DELETE ON items RETURNING;
    ALLOW SELECT, INSERT (n), UPDATE (note), DELETE ON app."Pairs" RETURNING;
    ALLOW SELECT, INSERT (n), UPDATE (note), DELETE ON keyless RETURNING;
    ALLOW CALL plus (a, b);
    ALLOW STATEMENT ids AS '${QUERY}'; ALLOW STATEMENT batch WITH (TRANSACTION) AS 'SELECT 2'`);
});
after(async () => {
  await Promise.all(clients.map((one) => one.disconnect()));
  await server.stop();
});

function connect(options?: object, user = 'ada'): Client {
  clients.push(createClient({ url: server.url, auth: Auth.basic(user, 'Long-Enough-7!'), ...options }));
  return clients.at(-1)!;
}
const offline = async () => ({ queue: createQueue(), storage: await openAsyncStorage(createItems(new Map())) });
const ignore = () => undefined;
const file = new File(['a'], 'a.txt');
const VALUES = [{ x: 1 }, { x: NaN, scan: null }, { scan: file }, { data: file, scan: file, x: Infinity }];
const OPTIONS: { [Name in keyof TableQuery]-?: TableQuery[Name][] } = {
  where: [{ n: 1 }, { n: [1, 2], note: null, x: 1 }],
  orderBy: ['n', '"n" DESC, ID asc, _seq'],
  limit: [0, 1],
  last: [1],
};

async function opened<W extends Watch<Row>>(watch: W): Promise<W> {
  watch.subscribe(ignore);
  await eventually(() => assert.equal(watch.getSnapshot().status, 'live', watch.getSnapshot().error));
  return watch;
}

async function writeThrough(watch: Watch<Row>, row: Row, changes: Row): Promise<void> {
  await opened(watch);
  assert.ok(await watch.remove((await watch.update(await watch.insert(row), changes))!));
}

const PROBES: { [Name in keyof Client]?: (client: Client) => Promise<unknown> } = {
  insert: (c) => Promise.all([{}, ...VALUES].map((row) => c.insert('items', row, { reason: 'test' }))),
  update: (c) => Promise.all(VALUES.map((row) => c.update('default.items', 1, row))),
  delete: (c) => c.delete('items', 2, { idempotencyKey: crypto.randomUUID() }),
  call: (c) => Promise.all([{}, { b: 1 }, { a: 1, b: null }].map((args) => c.call('plus', args))),
  callRows: (c) => c.callRows('default.plus', { a: 1 }),
  async watch(c) {
    const queries = Object.entries(OPTIONS).reduce<TableQuery[]>(
      (all, [name, values]) =>
        all.flatMap((query) => [undefined, ...values].map((value) => ({ ...query, [name]: value }))),
      [{}],
    );
    await Promise.all(
      queries
        .filter(({ limit, last }) => limit === undefined || !last)
        .map(async (query) => {
          const watch = await opened(c.watch('items', query));
          if (query.last) await watch.loadMore();
        }),
    );
    for (const table of ['app."Pairs"', 'keyless']) await writeThrough(c.watch(table), { n: 1 }, { note: 'a' });
    for (const row of VALUES) await writeThrough(c.watch('items'), row, row);
    await writeThrough(c.watch(QUERY), {}, { note: 'a' });
  },
  preload: (c) => c.preload('items', { last: 2 }),
  query: (c) => c.query(QUERY),
  sql: (c) => c.sql(QUERY),
  queryAll: (c) => c.queryAll(QUERY),
  queryOne: (c) => c.queryOne(QUERY),
  queryWithFiles: (c) => c.queryWithFiles("INSERT INTO items (scan) VALUES (FILE('a'))", { a: file }),
  live: (c) => c.live(QUERY, ignore),
  liveEvents: (c) => c.liveEvents(QUERY, ignore),
  subscribe: (c) => c.subscribe('items', ignore),
  subscribeWithSql: (c) => c.subscribeWithSql(QUERY, ignore),
  async events(c) {
    const events = c.events(QUERY);
    await events.next();
    await events.return();
  },
  async transaction(c) {
    await c.transaction([{ sql: 'SELECT 2' }]);
    await c.transaction(['SELECT 2'], [[]]);
    await assert.rejects(
      c.transaction((tx) => tx.insert('items', {})),
      UNLISTED,
    );
  },
  executeAsUser: (c) => assert.rejects(c.executeAsUser(QUERY, 'ben'), UNLISTED),
};

test('every method that can send SQL has a probe', () => {
  assert.deepEqual(
    Object.keys(connect())
      .filter((name) => !(name in PROBES))
      .sort(),
    WITHOUT_SQL.split(/\s+/),
  );
});

test('the methods of the client work, with and without an offline queue', async (t) => {
  for (const client of [connect(), connect(await offline(), 'ben')]) {
    for (const [name, probe] of Object.entries(PROBES)) {
      await t.test(name, async () => void (await probe(client)));
    }
  }
  const unexpected = "SELECT sql FROM system.unlisted_statements WHERE sql !~ '^(BEGIN|EXECUTE AS)'";
  assert.deepEqual(await server.root().rows(unexpected), []);
});

test('unlisted uploads and the management of agents are reported as unlisted', async () => {
  const client = connect();
  await server.root().ok(`ALLOW STATEMENT no_file AS 'INSERT INTO "items" ("secret") VALUES ($1)'`);
  await assert.rejects(client.insert('items', { secret: file }), UNLISTED);
  await assert.rejects(client.insert('missing', { secret: file }), UNLISTED);
  await assert.rejects(createAgents(client).tokens(), UNLISTED);
  await assert.rejects(createAgents(client).createToken('helper'), UNLISTED);
});

test('the documented entries let a user manage only her own agents', async () => {
  await server.root().all(blocks('docs/reference/sdk-agents.md#allow-the-management-of-agents', 'sql'));
  const agents = createAgents(connect());
  const other = createAgents(connect({}, 'ben'));
  const own = await agents.createToken("it's mine", { scope: ['read', 'write'], expires: '1 day' });
  await assert.rejects(agents.createToken('other', { maxReads: null }), UNLISTED);
  await assert.rejects(new Agent(() => server.url, own.secret).ok('query', { sql: QUERY }), /created by a backend/);

  const backend = createAgents(connect({ auth: Auth.jwt(server.rootToken()) }), { user: 'ada' });
  const { secret, tokenId } = await backend.createToken('helper', { namespace: 'default' });
  const agent = new Agent(() => server.url, secret);
  await assert.rejects(agent.write("CREATE TOKEN 'child'"), /agent/);
  await agents.setBudget('helper', { maxReads: 50, maxWrites: 5 });
  assert.deepEqual(
    (await agents.tokens()).map(({ name, maxWrites }) => [name, maxWrites]),
    [
      ['helper', 5],
      ["it's mine", 10_000],
    ],
  );
  assert.deepEqual(await other.tokens(), []);
  await assert.rejects(other.dropToken(tokenId), /has no token/);

  const write = () => agent.write('INSERT INTO items (n) VALUES (1)');
  await write();
  await agents.keep((await agents.pending())[0]);
  await write();
  await write();
  assert.equal((await agents.pending())[0].changes, 2);
  const [{ changeId }] = await agents.changes({ token: 'helper' });
  assert.equal((await agents.changes({ byAgents: true, before: changeId })).length, 2);
  assert.equal((await agents.rowsOf(changeId)).length, 1);
  assert.equal((await agents.undo(changeId)).rows[0].outcome, 'removed');
  await agents.undoAll({ token: 'helper' });
  await agents.keep('helper');
  assert.deepEqual(await agents.pending(), []);
  await eventually(async () => assert.equal((await agents.calls({ limit: 2 })).length, 2));

  await agents.dropToken('helper');
  await agents.dropToken(own.secret);
  assert.deepEqual(await agents.tokens(), []);
  await assert.rejects(write());
});

test('an update that was merged into a rejected insert is accepted', async (t) => {
  const { queue, storage } = await offline();
  const client = connect({ queue, storage });
  await client.query(QUERY);
  const outage = t.mock.method(globalThis, 'fetch', () => Promise.reject(new TypeError('offline')));
  const writes = Promise.allSettled([
    client.insert('items', { id: -1, n: 0 }),
    client.update('items', -1, { note: 'a' }),
  ]);
  await eventually(() => assert.equal(queue.pending, 2));
  outage.mock.restore();
  await writes;
  await queue.retry(queue.refused[0], { n: 1 });
  await eventually(async () =>
    assert.equal((await client.sql<Row>('SELECT * FROM items WHERE id = $1', [-1]))[0].note, 'a'),
  );
});

test('the entries of the guide to documents suffice', async (t) => {
  const [ada, ben] = ['ada', 'ben'].map((user) => {
    const target = { table: 'app.docs', key: 'plan', column: 'content' };
    const options = { presence: 'app.cursors', text: { column: 'plain', value: () => 'copy' } };
    const provider = new KalamProvider(connect({}, user), target, new Y.Doc(), options);
    t.after(() => provider.destroy());
    return provider;
  });
  ada.doc.getText().insert(0, 'a');
  ada.awareness.setLocalStateField('name', 'Ada');
  await ada.synced();
  await eventually(() => assert.equal(ben.awareness.getStates().get(ada.doc.clientID)?.name, 'Ada'));
  assert.equal(await server.root().value('SELECT plain FROM app.docs'), 'copy');
});

test('the entries of the guide to encrypted columns suffice', async () => {
  const keys = createKeys({ 'talk.notes': { columns: ['body'] } }, { workFactor: 14 });
  const client = connect({ keys });
  await keys.setUp();
  await keys.addPassphrase('secret');
  await keys.unlock({ passphrase: 'secret' });
  await keys.unlock({ code: await keys.pair() });
  await writeThrough(client.watch('talk.notes'), { id: crypto.randomUUID(), body: 'a' }, { body: 'b' });
  await keys.reset();
  assert.equal(await keys.status(), 'unlocked');
});

test('the methods of the Python SDK work', async () => {
  await server.root().ok('ALLOW INSERT (note) ON items'); // a stream under into/ inserts its column
  await python([join(import.meta.dirname, 'listed_methods.py')], { KALAMDB_URL: server.url, KALAMDB_USER: 'ada' });
});
