// Checks that a text index never changes a query's result. With random strings, writes, searches, flushes, compactions,
// restarts and crashes, each result is compared with that of a scan. Also checks that rows are indexed automatically,
// and separately for each user. KL_IT_SEED repeats a run.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { compact, flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
before(async () => {
  server = await Server.start({ config: { 'logging.level': 'info' } });
  await server.root().all(`CREATE NAMESPACE x;
    CREATE TABLE x.t (id INT PRIMARY KEY, title TEXT, body TEXT) WITH (TYPE = 'USER');
    CREATE INDEX t_words ON x.t USING text (title, body) WITH (language = 'english')`);
});
after(async () => {
  await server.stop();
});

const words = [
  'invoice',
  'Invoices',
  'draft',
  'the',
  'receipt',
  'sent',
  'universities',
  'café',
  '30',
  'rare',
  'x2',
  'settings',
  'running',
  'runtime',
  'résumé',
  'resume',
];
const text = (r: Random) =>
  r.chance(0.1) ? 'NULL' : `'${Array.from({ length: r.int(8) }, () => r.pick(words)).join(' ')}'`;
const searches = [
  'invoice',
  'rare',
  'invoice draft',
  'rare or x2',
  '"sent invoices"',
  'invoice -draft',
  '-invoice',
  'the',
  'univers*',
  'universi* 30',
  'r* -rare',
  'café',
  'nothing',
  '',
  'sett*',
  'runn*',
  'running*',
  'run*',
  'cafe',
  'caf*',
  'resume',
  'résumé',
  'résum*',
  'invoices*',
];

// Runs a search through the text index, and returns the number of rows read according to EXPLAIN ANALYZE.
async function rowsRead(table: string, search: string): Promise<number> {
  const sql = `EXPLAIN ANALYZE SELECT id FROM ${table} WHERE body @@ '${search}'`;
  const plan = (await server.root().rows(sql)).join('\n');
  assert.match(plan, /Access: text index \w+: /);
  return Number(/Rows read: (\d+)/.exec(plan)?.[1]);
}
async function change(r: Random, client: Client): Promise<void> {
  const id = () => r.int(3000);
  const dice = r.next();
  if (dice < 0.5) {
    const rows = Array.from({ length: r.range(1, 400) }, () => `(${id()}, ${text(r)}, ${text(r)})`);
    await client
      .ok(`INSERT INTO x.t VALUES ${rows.join(', ')} ON CONFLICT (id) DO UPDATE SET body = EXCLUDED.body`)
      .catch((e: Error) => assert.match(e.message, /a second time/));
  } else if (dice < 0.7) {
    await client.ok(`UPDATE x.t SET body = ${text(r)} WHERE id < ${id()} AND id % 7 = ${r.int(7)}`);
  } else if (dice < 0.85) {
    await client.ok(`DELETE FROM x.t WHERE id > ${id()} AND id % 5 = ${r.int(5)}`);
  } else if (dice < 0.93) {
    await flush(server.root(), 'x.t');
  } else {
    await compact(server.root(), 'x.t');
  }
}
// Compares a random search with the same search wrapped in IS TRUE, which prevents the use of the index.
async function compare(r: Random, client: Client): Promise<void> {
  const column = r.pick(['title', 'body']);
  const words = `'${r.pick(searches)}'`;
  const search = r.chance(0.2) ? `websearch_to_tsquery('english', ${words})` : words;
  const more = r.pick(['', ` AND id < ${r.int(3000)}`, ` AND ${column} @@ 'invoice'`]);
  const order = r.pick(['', ' ORDER BY id DESC LIMIT 5', ' ORDER BY RANK() DESC, id LIMIT 20']);
  const select = (condition: string, rank: string) =>
    client.rows(`SELECT id FROM x.t WHERE ${condition}${more}${order.replace('RANK()', rank)}`);
  const rank = `RANK(${column}, ${search})`;
  assert.deepEqual(
    await select(`${column} @@ ${search}`, rank),
    await select(`(${column} @@ ${search}) IS TRUE`, rank),
    `${column} @@ ${search}${more}${order}`,
  );
}

test('searches with the index return the same rows as a scan', async () => {
  const r = seeded('text index');
  const users = [await server.createUser('ann'), await server.createUser('bob')];
  for (let i = 0; i < scaled(40); i++) {
    const client = r.pick(users);
    await change(r, client);
    for (let n = 0; n < 6; n++) {
      await compare(r, client);
    }
    if (i % 40 === 39) {
      await (r.chance(0.5) ? server.kill() : server.stop());
      await server.restart();
    }
  }
  await eventually(async () => assert.ok((await rowsRead('x.t', 'nothing')) <= 256));
});

test('searched rows are indexed automatically, separately for each user', async () => {
  const root = server.root();
  const [ann, eve] = [await server.createUser('anne'), await server.createUser('eve')];
  await root.all(`CREATE TABLE x.u (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE INDEX ON x.u USING text (body)`);
  for (const client of [root, ann]) {
    await client.ok(`INSERT INTO x.u SELECT i, CASE WHEN i % 500 = 0 THEN 'a rare one' ELSE 'an invoice' END
      FROM generate_series(1, 2000) s(i)`);
  }
  await eventually(async () => assert.equal(await rowsRead('x.u', 'rare'), 4));
  await root.ok(`INSERT INTO x.u VALUES (5000, 'a rare row that no index knows yet')`);
  await root.ok('DELETE FROM x.u WHERE id = 500');
  assert.equal(await rowsRead('x.u', 'rare'), 4);
  const found = (client: Client) => client.rows(`SELECT id FROM x.u WHERE body @@ 'rare'`);
  assert.deepEqual(await found(root), [[1000], [1500], [2000], [5000]]);
  assert.deepEqual(await found(ann), [[500], [1000], [1500], [2000]]);
  assert.deepEqual(await found(eve), []);
});

test('a word that is truncated in the index is found in full and by prefix', async () => {
  const root = server.root();
  const long = 'a'.repeat(159);
  await root.all(`CREATE TABLE x.long (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE INDEX ON x.long USING text (body) WITH (language = 'simple');
    INSERT INTO x.long SELECT i, CASE i WHEN 7 THEN 'an ${long}' ELSE 'an apple' END
      FROM generate_series(1, 1000) s(i)`);
  await eventually(async () => assert.equal(await rowsRead('x.long', 'nothing'), 0));
  const search = `SELECT id FROM x.long WHERE to_tsvector('simple', body) @@ $1`;
  assert.deepEqual(await root.rows(search, [long]), [[7]]);
  assert.deepEqual(await root.rows(search, [`${long.slice(0, 100)}:*`]), [[7]]);
  assert.deepEqual(await root.rows(search, ['b'.repeat(3000)]), []);
});

test('rows that were archived before the index was created are indexed', async () => {
  const root = server.root();
  await root.all(`CREATE TABLE x.archived (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    INSERT INTO x.archived SELECT i, CASE WHEN i % 500 = 0 THEN 'a rare one' ELSE 'an invoice' END
      FROM generate_series(1, 2000) s(i)`);
  await flush(root, 'x.archived');
  await root.ok('CREATE INDEX ON x.archived USING text (body)');
  await eventually(async () => assert.equal(await rowsRead('x.archived', 'rare'), 4));
  assert.deepEqual(await root.rows(`SELECT id FROM x.archived WHERE body @@ 'rare'`), [[500], [1000], [1500], [2000]]);
});

test('an index is rebuilt when most of its rows have been deleted', {
  pausesMoves: true,
  list: 'test-long',
}, async () => {
  const root = server.root();
  await root.all(`CREATE TABLE x.old (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE INDEX ON x.old USING text (body);
    INSERT INTO x.old SELECT i, 'word' FROM generate_series(1, 6000) s(i)`);
  for (let round = 0; round < 6; round++) {
    await root.ok(`UPDATE x.old SET body = 'word round${round}' WHERE id > 0`);
    assert.equal((await root.rows(`SELECT count(*) FROM x.old WHERE body @@ 'round${round}'`))[0]![0], '6000');
    await eventually(async () => assert.equal(await rowsRead('x.old', 'nothing'), 0));
    assert.equal((await root.rows(`SELECT id FROM x.old WHERE body @@ 'word'`)).length, 6000);
  }
  assert.match(
    server.nodes.map((node) => node.log()).join(),
    /rebuilding text index \w+ of table "x\.old" because most of its rows were deleted/,
  );
});

test('archived rows are found until they are deleted or updated', async () => {
  const root = server.root();
  await root.all(`CREATE TABLE x.kept (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE INDEX ON x.kept USING text (body);
    INSERT INTO x.kept SELECT i, 'an apple' FROM generate_series(1, 1000) s(i)`);
  const apples = () => root.value(`SELECT count(*) FROM x.kept WHERE body @@ 'apple'`);
  await eventually(async () => assert.equal(await rowsRead('x.kept', 'nothing'), 0));
  await flush(root, 'x.kept');
  assert.equal(await apples(), '1000');
  await root.ok('DELETE FROM x.kept WHERE id <= 10');
  await root.ok(`UPDATE x.kept SET body = 'a pear' WHERE id = 11`);
  assert.equal(await apples(), '989');
});

test('deleted rows do not hide the archived rows after them', async () => {
  const root = server.root();
  await root.all(`CREATE TABLE x.gap (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE INDEX ON x.gap USING text (body);
    INSERT INTO x.gap SELECT i, 'an apple' FROM generate_series(1, 1000) s(i)`);
  await eventually(async () => assert.equal(await rowsRead('x.gap', 'nothing'), 0));
  await root.ok('DELETE FROM x.gap WHERE id <= 10');
  await flush(root, 'x.gap');
  assert.equal(await root.value(`SELECT count(*) FROM x.gap WHERE body @@ 'apple'`), '990');
});

test('the index is used for a concatenation of indexed columns', async () => {
  const access = async (text: string) => {
    const sql = `EXPLAIN SELECT id FROM x.t WHERE to_tsvector('english', ${text}) @@ to_tsquery('rare')`;
    return /Access: ([^:"]*)/.exec(JSON.stringify(await server.root().rows(sql)))![1];
  };
  for (const text of ['body', `coalesce(title, '') || ' ' || coalesce(body, '')`, `concat_ws(' ', title, body)`]) {
    assert.equal(await access(text), 'text index t_words', text);
  }
  for (const text of ['title || body', `title || ' rare ' || body`, `title || '.' || body`, 'lower(body)']) {
    assert.equal(await access(text), 'rows by _seq', text);
  }
});

test('a prefix that matches many words needs memory per row, not per word', {
  list: 'test-long',
  singleGroup: 'exact output',
}, async () => {
  const small = await Server.start({ config: { 'limits.user_memory_bytes': 4 << 20 } });
  try {
    const root = small.root();
    await root.all(`CREATE NAMESPACE x;
      CREATE TABLE x.t (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
      CREATE INDEX ON x.t USING text (body)`);
    const body = Array.from({ length: 1500 }, (_, i) => `a${i}`).join(' ');
    for (let i = 0; i < 600; i += 100) {
      await root.ok(`INSERT INTO x.t SELECT ${i} + n, $1 FROM generate_series(1, 100) s(n)`, [body]);
    }
    const count = () => root.value(`SELECT count(*) FROM x.t WHERE body @@ 'a*'`);
    await eventually(async () =>
      assert.match(
        JSON.stringify(await root.rows(`EXPLAIN ANALYZE SELECT id FROM x.t WHERE body @@ 'none'`)),
        /Rows read: 0/,
      ),
    );
    assert.equal(await count(), '600');
  } finally {
    await small.stop();
  }
});

test('searches still work after the index is dropped', async () => {
  const root = server.root();
  const before = await root.rows(`SELECT id FROM x.t WHERE body @@ 'rare' ORDER BY id`);
  assert.match(
    JSON.stringify(await root.rows('SHOW CREATE TABLE x.t')),
    /USING text \(title, body\) WITH \(language = 'english'\)/,
  );
  await root.message('DROP INDEX x.t_words');
  assert.deepEqual(await root.rows(`SELECT id FROM x.t WHERE body @@ 'rare' ORDER BY id`), before);
});

test('invalid text indexes are rejected', async () => {
  const root = server.root();
  await root.fail('CREATE UNIQUE INDEX u ON x.t USING text (body)', undefined, /UNIQUE text index/);
  await root.fail('CREATE INDEX u ON x.t USING text (id)', undefined, /requires a TEXT column/);
  await root.fail(`CREATE INDEX u ON x.t USING text (body) WITH (language = 'klingon')`, undefined, /klingon/);
  await root.fail('CREATE INDEX u ON x.t USING text (body) WITH (stemmer = 1)', undefined, /language/);
});

test('system.indexes shows administrators how far a text index is behind', {
  singleGroup: 'exact output',
}, async () => {
  const root = server.root();
  const [cy, di] = [await server.createUser('cy'), await server.createUser('di')];
  const stateFor = async (client: Client) =>
    (await client.objects('SHOW INDEXES FROM x.lag')).find((row) => row.method === 'text')!.state;
  const insert = (client: Client, from: number, to: number) =>
    client.ok(`INSERT INTO x.lag SELECT i, 'word' FROM generate_series(${from}, ${to}) g(i)`);
  await root.all('CREATE USER TABLE x.lag (id INT PRIMARY KEY, body TEXT); CREATE INDEX ON x.lag USING text (body)');
  await insert(cy, 1, 255);
  assert.equal(await stateFor(root), 'ready');

  await insert(cy, 256, 600);
  await flush(root, 'x.lag');
  await insert(cy, 601, 700);
  await insert(di, 1, 300);
  assert.equal(await stateFor(root), '1000 rows behind');
  assert.equal(await stateFor(di), 'ready', "the state must not reveal another user's rows");

  await eventually(async () => {
    await cy.rows(`SELECT id FROM x.lag WHERE body @@ 'other'`);
    assert.equal(await stateFor(root), '300 rows behind');
  });
});
