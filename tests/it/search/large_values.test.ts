// Tests text and GIN indexes with rows whose words do not fit in a user's memory.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

const WORDS = 15_000; // more than twice as many as an indexing task may hold
let server: Server;
before(async () => {
  server = await Server.start();
  const small = (from: number) =>
    `INSERT INTO t SELECT g, '[0, ${WORDS}]', 'w0 w${WORDS}', 'small' FROM generate_series(${from}, ${from + 299}) g`;
  await server.root().all(`CREATE USER TABLE t (id INT PRIMARY KEY, tags JSONB, body TEXT, name TEXT); ${small(1)};
    CREATE INDEX ON t USING gin (tags); CREATE INDEX ON t USING gin (to_tsvector('english', body));
    CREATE INDEX ON t USING gin (name gin_trgm_ops); ${small(301)};
    INSERT INTO t SELECT 0, jsonb_agg(g), string_agg('w' || g, ' '), repeat('abcdefgh ', 150000) || 'needle'
      FROM generate_series(0, ${WORDS}) g;
    ${small(601)}`);
  server.configure({ 'limits.user_memory_bytes': 4 << 20 });
  await server.restart();
});
after(() => server.stop());

const count = async (where: string) => Number(await server.root().value(`SELECT count(*) FROM t WHERE ${where}`));
/** Waits until a search reads the given number of rows. */
const reads = (where: string, rows: number) =>
  eventually(async () => {
    const plan = String(await server.root().rows(`EXPLAIN ANALYZE SELECT id FROM t WHERE ${where}`));
    assert.equal(Number(/Rows read: (\d+)/.exec(plan)?.[1]), rows, plan);
  });

for (const [kind, has] of Object.entries({
  GIN: (n: number) => `tags @> '[${n}]'`,
  text: (n: number) => `to_tsvector('english', body) @@ to_tsquery('english', 'w${n}')`,
})) {
  test(`a ${kind} index writes the words of a large row in parts, and loses no posting`, async () => {
    await reads(has(WORDS + 1), 0);
    for (let n = 1; n < WORDS; n += 4999) assert.equal(await count(has(n)), 1);
    assert.deepEqual([await count(has(0)), await count(has(WORDS))], [901, 901]);
  });
}

test("a row whose terms exceed its owner's memory is a candidate of every search", async () => {
  await reads("name LIKE '%missing%'", 1);
  assert.deepEqual([await count("name LIKE '%needle%'"), await count("name LIKE '%small%'")], [1, 900]);
});
