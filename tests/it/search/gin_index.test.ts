// Checks that a GIN index never changes a query's result. Under random writes, transactions, flushes, restarts and
// crashes, each search is compared with a scan. Also tests builds, erasure and encryption. KL_IT_SEED repeats a run.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { compact, flush } from '../lib/cold.js';
import { masterKey } from '../lib/encryption.js';
import { filesWith } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually, type Random, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';
import { run, sync, Wire } from '../lib/wire.js';

let server: Server;
before(async () => {
  server = await Server.start();
});
after(async () => {
  await server.stop();
});

/** Returns the index that a search uses, and the number of rows that it reads. */
async function explain(client: Client, table: string, condition: string) {
  const plan = (await client.rows(`EXPLAIN ANALYZE SELECT id FROM ${table} WHERE ${condition}`)).join('\n');
  return { index: /Access: GIN index (\w+): /.exec(plan)?.[1], rows: Number(/Rows read: (\d+)/.exec(plan)?.[1]) };
}

// ---- the model ----

const KEYS = ['a', 'b', 'c', '', 'é'];
const NUMBERS = ['1', '1.0', '10e-1', '0', '-0.0', '2.5', '2.50', '1e40', `1${'0'.repeat(40)}`, `1${'0'.repeat(39)}1`];
const SCALARS = [...NUMBERS, 'null', 'true', 'false', '"a"', '"\\u0061"', '"b"', '"1"', '""', '"é"'];
const WORDS = ['cat', 'cats', 'rat', 'dog', 'é', 'x'.repeat(200), `${'x'.repeat(200)}y`];
const some = (r: Random, most: number, make: () => string) => Array.from({ length: r.int(most + 1) }, make);

function json(r: Random, depth: number): string {
  if (depth === 0 || r.chance(0.2)) return r.pick(SCALARS);
  return r.chance(0.3)
    ? `[${some(r, 2, () => json(r, depth - 1))}]`
    : `{${some(r, 2, () => `"${r.pick(KEYS)}": ${json(r, depth - 1)}`)}}`;
}
const array = (r: Random, elements: string[]) => `{${some(r, 3, () => r.pick([...elements, 'NULL']))}}`;
const tags = (r: Random) => array(r, ['a', 'b', 'c', '""', 'é']);
const integers = (r: Random) => array(r, ['0', '1', '-1', '256', '70000']);
const decimals = (r: Random) => array(r, ['1', '1.0', '0', '0.00', '2.5', '2.50', '25']);
const floats = (r: Random) => array(r, ['0', '-0', 'NaN', '1.5']);
const vector = (r: Random) => some(r, 4, () => r.pick(WORDS) + r.pick(['', `:${r.range(1, 4)}`, ':2A'])).join(' ');
function tsquery(r: Random, depth = 2): string {
  if (depth === 0 || r.chance(0.3)) return r.pick(['', '', '', '!']) + r.pick(WORDS) + r.pick(['', '', ':*', ':A']);
  return `(${tsquery(r, depth - 1)} ${r.pick(['&', '|', '<->'])} ${tsquery(r, depth - 1)})`;
}

const PIECES = ['cat', 'CAT', 'rat', 'at', 'a', 'k', '\u212a', 'é', 'É', '7', ' ', ' ', '-', '%', '_', '\\', '!'];
const phrase = (r: Random) => some(r, 4, () => r.pick(PIECES)).join('');
function pattern(r: Random, escape = '\\'): string {
  const literally = (piece: string) => (['%', '_', escape].includes(piece) ? escape + piece : piece);
  const middle = some(r, 3, () => (r.chance(0.2) ? r.pick(['%', '_']) : literally(r.pick(PIECES))));
  return r.pick(['', '%', '%']) + middle.join('') + r.pick(['', '%', '%']);
}

const document = (r: Random) => json(r, 3);
const VALUES = {
  doc: document,
  paths: document,
  raw: document,
  tags,
  integers,
  decimals,
  floats,
  words: vector,
  name: phrase,
  title: phrase,
};
const COLUMNS = `id INT PRIMARY KEY, doc JSONB, paths JSONB, raw JSON, tags TEXT[], integers INT[], decimals NUMERIC[],
  floats FLOAT8[], words TSVECTOR, name TEXT, title VARCHAR(20)`;
const INDEXES = [
  ...['doc', 'paths jsonb_path_ops', 'raw', "(paths -> 'a')", 'tags, integers, decimals, floats', 'words'].map(
    (key) => `gin (${key})`,
  ),
  'gin (name gin_trgm_ops, unaccent(title) gin_trgm_ops)',
  'gist (title gist_trgm_ops)',
];
const literal = (r: Random, make: (r: Random) => string) => (r.chance(0.05) ? 'NULL' : `'${make(r)}'`);

/** The conditions that an index serves. `$` stands for the operand. */
const CONDITIONS: [string, (r: Random) => string][] = [
  ...['doc', 'paths', 'raw', "paths -> 'a'"].map((v): [string, (r: Random) => string] => [
    `${v} @> $::jsonb`,
    (r) => json(r, 2),
  ]),
  ['$::jsonb <@ doc', (r) => json(r, 2)],
  ['doc ? $', (r) => r.pick(KEYS)],
  ['raw ? $', (r) => r.pick(KEYS)],
  ['doc ?| $::text[]', tags],
  ['doc ?& $::text[]', tags],
  ...['@>', '<@', '&&'].flatMap((op): [string, (r: Random) => string][] => [
    [`tags ${op} $::text[]`, tags],
    [`$::text[] ${op} tags`, tags],
    [`integers ${op} $::bigint[]`, integers],
    [`decimals ${op} $::numeric[]`, decimals],
    [`floats ${op} $::float8[]`, floats],
  ]),
  ['words @@ $::tsquery', tsquery],
  ['$::tsquery @@ words', tsquery],
  ...['name LIKE $', 'name ILIKE $', 'title ILIKE $', 'unaccent(title) ILIKE unaccent($)'].map(
    (sql): [string, (r: Random) => string] => [sql, pattern],
  ),
  ...['!', 'a', 'é'].map((e): [string, (r: Random) => string] => [`name LIKE $ ESCAPE '${e}'`, (r) => pattern(r, e)]),
  ...['name = $', '$ = title', 'name % $', '$ % title', '$ <% name', 'name %> $', '$ <<% name', 'title %>> $'].map(
    (sql): [string, (r: Random) => string] => [sql, phrase],
  ),
];

function search(r: Random): { condition: string; params: string[] } {
  const params: string[] = [];
  const one = ([sql, make] = r.pick(CONDITIONS)) =>
    sql.replace('$', () => (r.chance(0.5) ? `$${params.push(make(r))}` : `'${make(r)}'`));
  const first = r.pick(CONDITIONS);
  const more = r.pick([() => '', () => ` AND ${one()}`, () => ` OR ${one(first)}`, () => ` OR ${one()}`]);
  return { condition: `(${one(first)}${more()})`, params };
}

/** Compares a random search with the same search wrapped in IS TRUE, which prevents the use of an index. */
async function compare(r: Random, table: string, client: Client | OpenTransaction): Promise<number> {
  const { condition, params } = search(r);
  const order = r.pick(['', ' DESC LIMIT 5']);
  const select = async (where: string) =>
    (await client.all(`SELECT id FROM ${table} WHERE ${where} ORDER BY id${order}`, params))[0]!.rows!;
  const rows = await select(condition);
  assert.deepEqual(rows, await select(`${condition} IS TRUE`), `${table}: ${condition}${order} with ${params}`);
  return rows.length;
}

async function write(r: Random, table: string, client: Client | OpenTransaction): Promise<void> {
  if (r.chance(0.6)) {
    const ids = new Set(Array.from({ length: r.range(1, 400) }, () => r.int(1500)));
    const rows = [...ids].map((id) => `(${id}, ${Object.values(VALUES).map((make) => literal(r, make))})`);
    await client.all(`INSERT INTO ${table} VALUES ${rows} ON CONFLICT (id) DO UPDATE SET doc = EXCLUDED.doc`);
    return;
  }
  const [column, make] = r.pick(Object.entries(VALUES));
  const { condition, params } = search(r);
  const where = `WHERE id % 3 = ${r.int(3)} AND ${condition}`;
  const expected = (await client.all(`SELECT id FROM ${table} ${where} IS TRUE`, params))[0]!.rows!;
  const change = r.chance(0.5) ? `DELETE FROM ${table}` : `UPDATE ${table} SET ${column} = ${literal(r, make)}`;
  const changed = (await client.all(`${change} ${where} RETURNING id`, params))[0]!.rows!;
  assert.deepEqual(changed.flat().sort(), expected.flat().sort(), `${change} ${where} with ${params}`);
}

test('searches with an index return the same rows as a scan', { list: 'test-long' }, async () => {
  const r = seeded('GIN index');
  const [root, ann] = [server.root(), await server.createUser('ann')];
  await root.all(`CREATE USER TABLE own (${COLUMNS}); CREATE SHARED TABLE common (${COLUMNS});
    CREATE POLICY even ON common FOR SELECT USING (id % 2 = 0)`);
  const writers: [string, Client][] = [
    ['own', root],
    ['own', ann],
    ['common', root],
  ];
  for (const [table, client] of writers) {
    while (Number(await client.value(`SELECT count(*) FROM ${table}`)) < 300) await write(r, table, client);
  }
  for (const table of ['own', 'common']) {
    for (const index of INDEXES) await root.ok(`CREATE INDEX ON ${table} USING ${index}`);
  }
  for (const [sql, make] of CONDITIONS) {
    const plan = await root.rows(`EXPLAIN SELECT id FROM own WHERE ${sql.replace('$', `'${make(r)}'`)}`);
    assert.match(plan.join('\n'), /Access: GIN index/, sql);
  }

  let found = 0;
  for (let i = 0; i < scaled(30); i++) {
    const [table, client] = r.pick(writers);
    if (r.chance(0.3)) {
      const open = await OpenTransaction.begin(client, `BEGIN ${r.pick(['', 'ISOLATION LEVEL REPEATABLE READ'])}`);
      await write(r, table, open);
      for (let n = 0; n < 5; n++) await compare(r, table, open);
      await open.all(r.pick(['COMMIT', 'ROLLBACK']));
    } else {
      await write(r, table, client);
    }
    if (r.chance(0.2)) await r.pick([flush, flush, compact])(root, `default.${table}`);
    for (let n = 0; n < 16; n++) found += await compare(r, table, r.pick([client, ann]));
    if (i % 15 === 9) {
      await (r.chance(0.5) ? server.kill() : server.stop());
      await server.restart();
    }
  }
  assert.ok(found > 1000, `the searches found only ${found} rows`);
});

// ---- single cases ----

const ITEMS = `id INT PRIMARY KEY, doc JSONB, tags TEXT[], words TSVECTOR`;
const items = (table: string, n: number) => `INSERT INTO ${table}
  SELECT i, jsonb_build_object('kind', 'item', 'n', i, 'k' || i, true), ARRAY['item', 't' || i], ('item w' || i)::tsvector
  FROM generate_series(1, ${n}) g(i)`;

test('CREATE INDEX fills the index, and a search reads only its candidates', async () => {
  const [root, bob] = [server.root(), await server.createUser('bob', 'dba')];
  await root.all(`CREATE USER TABLE items (${ITEMS}); ${items('items', 2000)}`);
  await flush(root, 'default.items');
  await bob.ok(items('items', 300));
  await root.all(`CREATE INDEX by_doc ON items USING gin (doc); CREATE INDEX by_words ON items USING gist (words)`);
  await root.ok('CREATE INDEX by_tags ON items USING gin (tags)');
  assert.deepEqual(await explain(bob, 'items', `doc ? 'k7'`), { index: 'by_doc', rows: 1 });
  for (const [condition, index, rows] of [
    [`doc @> '{"kind": "item", "n": 7.0}'`, 'by_doc', 1],
    [`doc ?| ARRAY['k1', 'k2'] OR doc @> '{"n": 3}'`, 'by_doc', 3],
    [`doc ? 'k1' AND doc ? 'k2'`, 'by_doc', 0],
    [`doc @> NULL`, 'by_doc', 0],
    [`tags @> ARRAY['item', 't7']`, 'by_tags', 1],
    [`tags && '{t7,t8}' AND id + 1 > 0`, 'by_tags', 2],
    [`words @@ to_tsquery('simple', 'item & w199:*')`, 'by_words', 11],
    [`doc @> '{}'`, undefined, 2000],
    [`tags && '{t7,t8}' ORDER BY id DESC LIMIT 5`, 'by_tags', 4], // read for sorting, and again in order
    [`tags && '{item}' ORDER BY id DESC LIMIT 5`, undefined, 5],
    [`NOT doc ? 'k1'`, undefined, 2000],
    [`(doc ? 'k1') IS TRUE`, undefined, 2000],
    [`doc ? 'k1' OR id + 1 = 0`, undefined, 2000],
  ] as const) {
    assert.deepEqual(await explain(root, 'items', condition), { index, rows }, condition);
  }
  assert.equal(await root.value(`EXECUTE AS ALL USERS (SELECT count(*) FROM items WHERE doc ? 'k7')`), '2');
});

test('a trigram index reads only the rows that have enough trigrams', async () => {
  const root = server.root();
  await server.createUser('tuner', 'dba');
  await root.all(`CREATE SHARED TABLE names (id INT PRIMARY KEY, name TEXT);
    INSERT INTO names SELECT i, 'Item ' || md5(i::text) FROM generate_series(1, 1000) g(i);
    CREATE INDEX by_name ON names USING gin (name gin_trgm_ops)`);
  assert.ok((await root.rows("SELECT * FROM system.indexes WHERE index_name = 'by_name'"))[0]!.includes('gin'));
  const hash = `${await root.value(`SELECT md5('7')`)}`;
  for (const [condition, index, rows] of [
    [`name ILIKE '%${hash.slice(3, 12).toUpperCase()}%'`, 'by_name', 1],
    [`name LIKE '%#${hash.slice(3, 12)}%' ESCAPE '#'`, 'by_name', 1],
    [`name = 'Item ${hash}'`, 'by_name', 1],
    [`name % 'item ${hash.slice(0, 25)}'`, 'by_name', 1],
    [`'${hash.slice(0, 12)}x' <% name`, 'by_name', 1],
    [`name % '?'`, 'by_name', 0],
    [`name LIKE '%ab%'`, undefined, 1000],
    [`name NOT LIKE '%${hash}%'`, undefined, 1000],
    [`name LIKE '%${hash}%' ESCAPE left(name, 1)`, undefined, 1000],
    [`name > '${hash}'`, undefined, 1000],
  ] as const) {
    assert.deepEqual(await explain(root, 'names', condition), { index, rows }, condition);
  }
  await root.fail(`SELECT id FROM names WHERE name LIKE '%none%' ESCAPE 'ab'`, undefined, /invalid escape string/);

  // The same cached plan searches with each threshold.
  const wire = await Wire.connect(server, { user: 'tuner' });
  const counts = new Set<string>();
  for (const threshold of [0, 0.05, 0.13, 0.15, 0.3, 1]) {
    await wire.rows(`SET pg_trgm.similarity_threshold = ${threshold}`);
    const count = (where: string) => wire.rows(`SELECT count(*) FROM names WHERE ${where}`);
    for (const query of [`'item ${hash.slice(0, 16)}'`, "''"]) {
      const found = await count(`name % ${query}`);
      assert.deepEqual(found, await count(`similarity(name, ${query}) >= ${threshold}`), `${threshold}`);
      counts.add(`${found}`);
    }
  }
  assert.ok(counts.size >= 4);
  wire.close();
});

test('cached plans, parameters and joins use an expression index only for the same expression', async () => {
  const root = server.root();
  await server.createUser('dba', 'dba');
  await root.all(`CREATE SHARED TABLE nested (id INT PRIMARY KEY, doc JSONB);
    INSERT INTO nested SELECT i, jsonb_build_object('a', ARRAY[i], 'b', ARRAY[-i]) FROM generate_series(1, 500) g(i);
    CREATE INDEX by_a ON nested USING gin ((doc -> 'a'))`);
  for (const key of ['a', 'b', 'a']) {
    const condition = `doc -> '${key}' @> '${key === 'a' ? 5 : -5}'`;
    assert.deepEqual(await root.rows(`SELECT id FROM nested WHERE ${condition}`), [[5]]);
    assert.equal((await explain(root, 'nested', condition)).rows, key === 'a' ? 1 : 500);
  }
  const wire = await Wire.connect(server, { user: 'dba' });
  const plan = await wire.exec(run(`EXPLAIN ANALYZE SELECT id FROM nested WHERE doc -> 'a' @> $1`, '[9]'), sync);
  assert.match(plan.join('\n'), /GIN index by_a.*Rows read: 1\b/s);
  wire.close();
  const join = `SELECT y.id FROM nested x JOIN nested y ON y.doc -> 'a' @> to_jsonb(x.id + 1) WHERE x.id < 3 ORDER BY 1`;
  assert.deepEqual(await root.rows(join), [[2], [3]]);
});

test('a row for which the expression fails is rejected, or else is a candidate of every search', async () => {
  const root = server.root();
  await root.all(`CREATE SHARED TABLE texts (id INT PRIMARY KEY, body TEXT);
    INSERT INTO texts SELECT i, CASE i WHEN 7 THEN 'broken' ELSE '[' || i || ']' END FROM generate_series(1, 500) g(i);
    CREATE INDEX partial ON texts USING gin ((body::jsonb)) WHERE id > 0`);
  await root.fail(`SELECT id FROM texts WHERE body::jsonb @> '9'`, undefined, /json/i);
  await root.fail('CREATE INDEX ON texts USING gin ((body::jsonb))', undefined, /json/i);
  await root.all('DELETE FROM texts WHERE id = 7; CREATE INDEX ON texts USING gin ((body::jsonb))');
  assert.equal((await explain(root, 'texts', `body::jsonb @> '9'`)).rows, 1);
  await root.fail("INSERT INTO texts VALUES (7, 'broken')", undefined, /json/i);
  await root.fail("UPDATE texts SET body = 'broken' WHERE id = 8", undefined, /json/i);
  await root.all(`CREATE SHARED TABLE mixed (id INT PRIMARY KEY, body TEXT);
    CREATE INDEX ON mixed USING gin ((body::jsonb)) WHERE id > 0; INSERT INTO mixed VALUES (0, 'plain')`);
});

test('an index follows changes of its table', async () => {
  const root = server.root();
  await root.all(`CREATE SHARED TABLE changed (id INT PRIMARY KEY, a TEXT[]);
    INSERT INTO changed SELECT i, ARRAY['0' || i] FROM generate_series(1, 500) g(i);
    CREATE INDEX by_list ON changed USING gin (a)`);
  await root.ok('ALTER TABLE changed RENAME a TO list');
  await root.ok('ALTER TABLE changed ALTER list TYPE int[] USING list::int[]');
  assert.deepEqual(await explain(root, 'changed', 'list @> ARRAY[7]'), { index: 'by_list', rows: 1 });
  await root.fail('ALTER TABLE changed ALTER list TYPE text', undefined, /operator class "array_ops" does not accept/);
  await root.ok('REINDEX INDEX by_list');
  assert.deepEqual(await explain(root, 'changed', 'list @> ARRAY[7]'), { index: 'by_list', rows: 1 });
  await root.all(`TRUNCATE changed; INSERT INTO changed VALUES (1, '{7}')`);
  assert.deepEqual(await root.rows('SELECT id FROM changed WHERE list @> ARRAY[7]'), [[1]]);
});

test('a crash during the build loses nothing', async (t) => {
  const env = { KALAMDB_FAULT: 'index.postings:3!' };
  const crashing = await Server.start({ env });
  t.after(() => crashing.kill());
  const root = crashing.root();
  await root.all(`CREATE SHARED TABLE items (${ITEMS}); ${items('items', 2000)}`);
  await assert.rejects(root.ok('CREATE INDEX by_doc ON items USING gin (doc)'));
  await crashing.wait();
  env.KALAMDB_FAULT = '';
  await crashing.start();
  await eventually(async () => assert.equal((await explain(root, 'items', `doc ? 'k7'`)).index, 'by_doc'));
  const each = `doc ?| '{${Array.from({ length: 200 }, (_, i) => `k${10 * i + 1}`)}}'`;
  assert.deepEqual(await explain(root, 'items', each), { index: 'by_doc', rows: 200 });
  assert.equal(await root.value(`SELECT count(*) FROM items WHERE doc @> '{"kind": "item"}'`), '2000');
});

for (const encrypted of [false, true]) {
  test(encrypted ? 'the entries are encrypted' : 'an erasure removes the entries', async (t) => {
    const lexeme = 'qzvxjcanary';
    const entry = `\x01\x01${lexeme}\0`; // a part of the key of its posting list, which no row contains
    const own = await Server.start({ config: { 'encryption.master_key': encrypted ? masterKey('a') : '' } });
    t.after(() => own.kill());
    const containing = (text: string) =>
      own.nodes.flatMap((node) => filesWith(node.dataDir, (content) => content.includes(text)));
    const [root, ann] = [own.root(), await own.createUser('ann', 'dba')];
    await root.ok('CREATE USER TABLE notes (id INT PRIMARY KEY, words TSVECTOR)');
    await ann.ok(`INSERT INTO notes SELECT i, '${lexeme}' FROM generate_series(1, 300) g(i)`);
    await root.ok('CREATE INDEX by_words ON notes USING gin (words)');
    assert.deepEqual(await explain(ann, 'notes', `words @@ 'other'`), { index: 'by_words', rows: 0 });
    if (!encrypted) {
      assert.notDeepEqual(containing(entry), []);
      await root.ok("DROP USER 'ann' IMMEDIATELY");
      await eventually(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
    }
    assert.deepEqual(containing(lexeme), []);
  });
}
