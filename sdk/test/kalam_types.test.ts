// Tests `kalam types`. Its output must compile, describe the tables correctly, and change only when the tables change.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Auth, createClient, type Client, type Column } from '@kalamdb/client';
import { generateSchema } from '@kalamdb/orm';
import { eventually } from '../../tests/it/lib/random.js';
import { cleanEnv, cliBinary, Server } from '../../tests/it/lib/server.js';

const root = join(import.meta.dirname, '../..');
let server: Server;
let client: Client;
let dir: string; // temporary directory; it is inside the repository, so that imports of packages resolve
before(async () => {
  server = await Server.start();
  client = createClient({ url: server.url, authProvider: () => Auth.jwt(server.rootToken()) });
  mkdirSync(join(root, 'build'), { recursive: true });
  dir = mkdtempSync(join(root, 'build/types-'));
  await server.root().all(`CREATE NAMESPACE shop;
    CREATE TABLE shop.orders (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), item TEXT NOT NULL,
      n INT DEFAULT 1 NOT NULL, price DECIMAL(10, 2), paid BOOLEAN, at TIMESTAMP DEFAULT NOW(), day DATE, clock TIME,
      "when" DATETIME, raw BYTES, place EMBEDDING(3), receipt FILE, extra JSON, code UUID, ip INET,
      "odd name" TEXT DEFAULT 'it''s \`\${x}\`') WITH (TYPE = 'USER');
    COMMENT ON TABLE shop.orders IS 'What people order';
    COMMENT ON COLUMN shop.orders.item IS 'Its name */ and
      size';
    CREATE TABLE shop.events (id INT, what TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60);
    CREATE TABLE shop.people (id TEXT PRIMARY KEY, name TEXT NOT NULL) WITH (TYPE = 'SHARED');
    CREATE TABLE shop.people_new (id TEXT PRIMARY KEY) WITH (TYPE = 'SHARED');
    CREATE FUNCTION shop.buy(item TEXT, n INTEGER) RETURNS BIGINT LANGUAGE sql AS 'SELECT 1';
    CREATE FUNCTION shop.sizes(most INT DEFAULT 2) RETURNS TABLE (n INT, "a ""tag""" TEXT[]) LANGUAGE sql
      AS 'SELECT g, ARRAY[g::text] FROM generate_series(1, most) g';
    CREATE FUNCTION shop.recent() RETURNS SETOF shop.orders LANGUAGE sql AS 'SELECT * FROM shop.orders';
    CREATE VIEW shop.cheap AS SELECT id, item FROM shop.orders WHERE price < 5`);
});
after(async () => {
  await client.disconnect();
  await server.stop();
  rmSync(dir, { recursive: true, force: true });
});

const options = () => ({ env: cleanEnv(server.dir), cwd: dir, encoding: 'utf8' as const });
function types(...args: string[]): string {
  const run = spawnSync(cliBinary, ['-p', String(server.port), 'types', ...args], options());
  assert.equal(run.status, 0, run.stderr);
  return run.stdout;
}

// Type-checks the files, and asserts that exactly the lines that end with `// wrong` have errors.
function compile(files: Record<string, string>): void {
  for (const [name, text] of Object.entries(files)) {
    writeFileSync(join(dir, name), text);
  }
  writeFileSync(
    join(dir, 'tsconfig.json'),
    JSON.stringify({
      extends: join(root, 'tsconfig.json'),
      compilerOptions: { incremental: false, tsBuildInfoFile: null, noUnusedLocals: false },
      include: ['*.ts'],
    }),
  );
  const run = spawnSync(join(root, 'node_modules/.bin/tsc'), ['-p', dir], options());
  const found = [...run.stdout.matchAll(/^([^\s(]+)\((\d+),/gm)].map(([, file, line]) => `${file}:${line}`);
  const expected = Object.entries(files).flatMap(([name, text]) =>
    text.split('\n').flatMap((line, i) => (line.endsWith('// wrong') ? [`${name}:${i + 1}`] : [])),
  );
  assert.deepEqual([...new Set(found)].sort(), expected.sort(), run.stdout);
}

const program = `
import { createClient, type Client, type RowOf } from '@kalamdb/client';
import { useLiveQuery } from '@kalamdb/react';
import type { Dear, Moved, Queries, Renamed, Row, Schema, ShopOrders, ShopOrdersNew } from './kalam.js';
const client = createClient({ url: '', authProvider: async () => ({ type: 'jwt', token: '' }) });
const [price, most] = [5, 10];
const order = (await client.sql<ShopOrders>\`SELECT * FROM shop.orders WHERE price > \${price}\`)[0];
const id: string = order.id;
const cents: number = order.price; // wrong
const at: Date | null = order.at;
const when: Date | null = order.when;
const bytes: Uint8Array | null = order.raw;
const ip: string | null = order.ip;
const name: string | undefined = order.receipt?.name;
const least: ShopOrdersNew = { item: 'tea' };
const placed: ShopOrdersNew = { item: 'tea', place: Float32Array.of(1, 2, 3) };
const nothing: ShopOrdersNew = {}; // wrong
const view: Schema['shop.cheap']['row'] = { id: '1', item: null };
const person: Schema['shop.people']['new'] = { id: 'a', name: 'Ann' };
const fresh: Schema['shop.people_new']['row'] = { id: 'a' };

const cheap = await client.sql<Row>\`SELECT id, item, price * 2 AS twice FROM shop.orders
  WHERE price < \${price + [1, 2].map((n) => \`\${n}\`).length} ORDER BY price LIMIT \${most}\`;
const item: string = cheap[0].item;
const twice: number = cheap[0].twice; // wrong
const dear = await client.sql<Dear>\`SELECT count(*) AS n FROM shop.orders;\`;
const n: string = dear[0].n;
const people = client.watch('SELECT name, count(*) AS n FROM shop.people GROUP BY name');
const many: string | null | undefined = people.getSnapshot().rows[0]?.n;
const renamed = await client.sql<Renamed>\`UPDATE shop.people AS p SET name = \${'Eve'} WHERE id = 'a'
  RETURNING p.name, id\`;
const eve: string = renamed[0].name;
await client.sql\`DELETE FROM shop.people WHERE id = 'a'\`;
await client.sql\`SELECT 1 AS one\`;
const one: Queries['SELECT 1 AS one']['row'] = { one: 1 };
const moved = await client.sql<Moved>\`WITH x AS (SELECT 'bob' AS id) INSERT INTO shop.people_new SELECT id FROM x
  LIMIT 1 RETURNING id\`;
const bob: string = moved[0].id;
const eva: number = moved[0].id; // wrong
// client.sql\`SELECT nonsense\`

const typed = createClient<Schema>({ url: '', authProvider: async () => ({ type: 'jwt', token: '' }) });
const orders = typed.watch('shop.orders', { where: { item: 'tea' }, last: 10 });
const shown: Date | null = orders.getSnapshot().rows[0].at;
const total: number = orders.getSnapshot().rows[0].price; // wrong
await orders.insert({ item: 'tea' });
await orders.insert({ itme: 'tea' }); // wrong
await orders.insert({ n: 1 }); // wrong
await orders.update(orders.getSnapshot().rows[0], { n: 2 });
await orders.update('1', { n: 'two' }); // wrong
typed.watch('shop.ordres'); // wrong
typed.watch('shop.orders', { where: { itme: 'tea' } }); // wrong
await typed.watch('shop.cheap').insert({ id: '1', item: 'tea' }); // wrong
await typed.insert('shop.people', { id: 'a', name: 'Ann' });
await typed.insert('shop.people', { id: 'a' }); // wrong
await typed.insert('shop.poeple', { id: 'a', name: 'Ann' }); // wrong
await typed.update('shop.people', 'a', { name: 'Eve' });
await typed.update('shop.people', 'a', { nmae: 'Eve' }); // wrong
await typed.delete('shop.poeple', 'a'); // wrong
const bought: string | null = await typed.call('shop.buy', { item: 'tea', n: 1 });
await typed.call('shop.buy', { item: 'tea', n: 'one' }); // wrong
await typed.call('shop.buy', { item: 'tea' }); // wrong
await typed.call('shop.orders', {}); // wrong
const sizes: { n: number | null; 'a "tag"': (string | null)[] | null }[] = await typed.callRows('shop.sizes', {});
const recent: { price: string | null; at: Date | null }[] = await typed.callRows('shop.recent', {});
await typed.callRows('shop.sizes', { most: 'two' }); // wrong
(await typed.callRows('shop.sizes', { most: 1 }))[0]!.missing; // wrong
typed.watch('shop.buy()'); // wrong

// The text of a query selects the types of its parameters and rows.
const ORDERS = \`
  SELECT o.id, ARRAY[o.n] AS ns, p.name FROM shop.orders o LEFT JOIN shop.people p ON p.id = o.item
  WHERE o.n = $1 AND o.item = ANY($2) AND o.at > $3\`;
const RENAME = 'UPDATE shop.people SET name = $1 WHERE id = $2';
const [first] = await client.sql(ORDERS, [1, ['tea'], new Date()]);
const exact: { id: string; ns: (number | null)[] | null; name: string | null } = first;
const joined: string = first.name; // wrong
first.item; // wrong
const elements: number[] | null = first.ns; // wrong
const [proved] = await client.sql(
  "SELECT coalesce(paid, false) paid, count(*)::int n, EXISTS (SELECT) found, 'a' kind FROM shop.orders GROUP BY 1",
);
proved satisfies { paid: boolean; n: number; found: boolean; kind: string };
const [pair] = await client.sql('SELECT o.item, p.name FROM shop.orders o RIGHT JOIN shop.people p ON true');
const right: string = pair.name;
const left: string = pair.item; // wrong
const [full] = await client.sql('SELECT o.item, p.name FROM shop.orders o FULL JOIN shop.people p ON o.item = p.id');
const fullLeft: string = full.item; // wrong
const fullRight: string = full.name; // wrong
const [twins] = await client.sql('SELECT n AS x, item AS x FROM shop.orders');
const last: string = twins.x; // wrong
const live: RowOf<typeof ORDERS> = useLiveQuery(price ? ORDERS : null, [1, [], null]).rows[0];
const watched: string = typed.watch(ORDERS, [1, [], null]).getSnapshot().rows[0].id;
await client.sql(ORDERS, ['one', ['tea'], null]); // wrong
await client.sql(ORDERS, [1, 'tea', null]); // wrong
await client.sql(ORDERS); // wrong
useLiveQuery(ORDERS, [1]); // wrong
typed.watch(ORDERS, [true, [], null]); // wrong
await client.sql(RENAME, ['Eve', 'a'], { repeatable: true });
await client.sql(RENAME, ['Eve', 1]); // wrong
await client.sql('SELECT $1::int AS a; SELECT 2', ['any']);
await client.sql("INSERT INTO shop.people_new VALUES ('never')");

// A typed client still accepts any SQL, including computed strings.
const text: string = ['SELECT id', 'FROM shop.orders'].join(' ');
const ids = typed.watch<{ id: string }>(text);
const own: string = ids.getSnapshot().rows[0].id;
typed.watch(\`SELECT id FROM \${'shop.orders'} WHERE n = $1\`, [1]);
typed.watch(text ? 'SELECT 1 AS one' : null);
const untyped: Client = typed;
untyped.watch<ShopOrders>('shop.orders', { where: { n: 1 } });
`;

test('the generated interfaces and query types compile and reject misuse', async () => {
  mkdirSync(join(dir, 'src/node_modules'), { recursive: true });
  writeFileSync(join(dir, 'src/app.ts'), program);
  writeFileSync(join(dir, 'src/node_modules/other.ts'), 'client.sql`SELECT nonsense`');
  const text = types('--queries', 'src/**/*.ts');
  assert.match(text, /\/\*\* What people order \*\/\nexport interface ShopOrders {\n {2}id: string;/);
  assert.match(text, /\/\*\* Its name \* \/ and size \*\/\n {2}item: string;/);
  assert.doesNotMatch(text.slice(0, text.indexOf('interface Queries')), /_seq|_deleted|information_schema/);
  assert.equal(types('--queries', 'src/*.ts'), text, 'the output is deterministic');
  compile({ 'app.ts': program, 'kalam.ts': text });
  assert.deepEqual(await server.root().objects('SELECT id FROM shop.people_new'), [], 'no query was run');
});

test('describe returns types, and runs nothing', async () => {
  const describe = async (body: object, token = server.rootToken()) => {
    const headers = { 'content-type': 'application/json', authorization: `Bearer ${token}` };
    return (await fetch(`${server.url}/v1/api/sql`, { method: 'POST', headers, body: JSON.stringify(body) })).json();
  };
  const { results } = await describe({ describe: 'DELETE FROM shop.orders WHERE n = $1 RETURNING item' });
  assert.deepEqual(
    results.map(({ schema }: { schema: Column[] }) => schema.map(({ name, data_type }) => `${name} ${data_type}`)),
    [['$1 Int'], ['item Text']],
  );
  assert.equal((await describe({ describe: 'DROP TABLE shop.people_new' })).status, 'success');
  assert.deepEqual(await server.root().rows('SELECT id FROM shop.people_new'), []);
  for (const more of [{ sql: 'SELECT 1' }, { params: [1] }, { keep_transaction: true }, { describe: '' }]) {
    assert.equal((await describe({ describe: 'SELECT 1', ...more })).status, 'error');
  }
  const { token } = await server.createUser('ann');
  assert.equal((await describe({ describe: 'SELECT * FROM system.users' }, token)).error.code, 'PERMISSION_DENIED');
});

test('functions have the types of their arrays and enums', async (t) => {
  await server.root().all(`CREATE NAMESPACE poll; CREATE TYPE poll.state AS ENUM ('open', 'closed');
    CREATE TYPE "Size" AS ENUM ('big'); CREATE TYPE score AS ENUM ('high'); CREATE DOMAIN poll.score AS INT;
    CREATE TABLE poll.t (id INT PRIMARY KEY, states poll.state[])`);
  t.after(() => server.root().all('DROP NAMESPACE poll CASCADE; DROP TYPE "Size"; DROP TYPE score'));
  await server.root().all(`CREATE FUNCTION poll.a(options TEXT[], size "Size", other public.score DEFAULT 'high')
      RETURNS poll.state[] LANGUAGE sql AS 'SELECT states FROM poll.t';
    USE poll;
    CREATE FUNCTION poll.b(s state, n score, f FILE) RETURNS SETOF poll.t
      LANGUAGE sql AS 'SELECT id, states FROM poll.t'`);
  const text = types('--namespace', 'poll');
  for (const expected of [
    "{ result: Array<'open' | 'closed' | null> | null }",
    "{ options: Array<string | null> | null; size: 'big' | null; other?: 'high' | null; }",
    "{ s: 'open' | 'closed' | null; n: unknown | null; f: FileRef | null; }",
    "PollBRow {\n  id: number | null;\n  states: Array<'open' | 'closed' | null> | null;",
    'import type { FileRef }',
  ]) {
    assert.ok(text.includes(expected), `${expected} is not in ${text}`);
  }
});

test('generated columns are not writable', async (t) => {
  await server.root().all(`CREATE NAMESPACE calc;
    CREATE TABLE calc.t (n INT PRIMARY KEY, twin INT GENERATED ALWAYS AS (n) STORED)`);
  t.after(() => server.root().ok('DROP NAMESPACE calc CASCADE'));
  assert.deepEqual(types('--namespace', 'calc').match(/twin\??:/g), ['twin:']);
  const column = /twin: integer\('twin'\)\.generatedAlwaysAs\(sql`n`\)/;
  assert.match(await generateSchema(client, { namespaces: ['calc'] }), column);
});

test('--format json-schema describes every table', () => {
  const schema = JSON.parse(types('--format', 'json-schema')) as { $defs: Record<string, object> };
  assert.deepEqual(Object.keys(schema.$defs), [
    'shop.cheap',
    'shop.events',
    'shop.orders',
    'shop.people',
    'shop.people_new',
  ]);
  assert.deepEqual(schema.$defs['shop.people'], {
    type: 'object',
    properties: { id: { type: 'string' }, name: { type: 'string' } },
    required: ['id', 'name'],
    additionalProperties: false,
  });
  const orders = schema.$defs['shop.orders'] as { required: string[]; description: string };
  assert.deepEqual([orders.required, orders.description], [['item'], 'What people order']);
});

test('the output file is rewritten only when the tables have changed', async () => {
  const file = join(dir, 'watched.ts');
  types('-o', file);
  const before = statSync(file).mtimeMs;
  const watch = spawn(cliBinary, ['-p', String(server.port), 'types', '-o', file, '--watch'], options());
  await server.root().all('ALTER TABLE shop.people ADD COLUMN born DATE');
  await eventually(() => assert.match(readFileSync(file, 'utf8'), /born: string \| null;/));
  const after = statSync(file).mtimeMs;
  assert.ok(after > before);
  types('-o', file);
  assert.equal(statSync(file).mtimeMs, after);
  watch.kill('SIGINT');
  assert.equal(await new Promise((done) => watch.once('exit', done)), 130);
});

test('invalid queries and options are reported with an exit status and a message', () => {
  const fail = (...args: string[]) => {
    const run = spawnSync(cliBinary, ['-p', String(server.port), ...args], options());
    return `${run.status} ${run.stderr}`;
  };
  writeFileSync(join(dir, 'src/wrong.ts'), 'const x = 1;\nclient.sql`SELECT nonsense FROM shop.people`;\n');
  assert.match(
    fail('types', '--queries', 'src/wrong.ts'),
    /^1 .*src\/wrong\.ts:2: .*column "nonsense" does not exist/s,
  );
  assert.match(fail('types', '--format', 'java'), /^2 .*ts, python or json-schema/);
  assert.match(fail('types', '--format', 'drizzle'), /^2 .*run kalamdb-orm/);
  assert.match(fail('types', '--bigint', 'int'), /^2 .*string, bigint or number/);
  assert.match(fail('types', '--watch'), /^2 .*--watch requires --output/);
  assert.match(fail('--namespace', 'shop'), /^2 .*are options of kalam types/);
  assert.match(fail('types', '--namespace', 'nope'), /^1 .*namespace "nope" has no tables/);
  assert.match(fail('types', '-o', 'no/such/folder.ts'), /^1 .*No such file/s);
});

test('a function that returns rows can be called, and has a Python model', async () => {
  assert.deepEqual(await client.callRows('shop.sizes', { most: 1 }), [{ n: 1, 'a "tag"': ['1'] }]);
  assert.deepEqual(await client.callRows('shop.sizes', { most: 0 }), []);
  assert.match(types('--format', 'python'), /ShopSizesRow = TypedDict\([^)]*"n": int \| None,[^)]*list\[str \| None\]/);
});
