// Tests deletions of more bytes than a user may hold in memory. ../../long/large_deletes.test.ts measures the memory at full size.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';

const ROWS = 80;
const ROW_BYTES = 256 * 1024;
const KEPT = 3; // the number of rows that fit in the sixteenth of the memory limit that a transaction retains whole

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start({ config: { 'limits.user_memory_bytes': 16 << 20 } });
  root = server.root();
  ann = await server.createUser('ann');
  await root.all(`CREATE NAMESPACE app; CREATE USER TABLE app.threads (id INT PRIMARY KEY); CREATE TOPIC app.removed`);
  await ann.ok('INSERT INTO app.threads VALUES (1)');
});
after(() => server.stop());

async function create(table: string, { thread = 'INT', options = '', isArchived = false } = {}): Promise<void> {
  await root.ok(
    `CREATE USER TABLE ${table} (id INT PRIMARY KEY, thread ${thread}, title TEXT UNIQUE, body TEXT) ${options}`,
  );
  for (let first = 1; first <= ROWS; first += 10) {
    await ann.ok(`INSERT INTO ${table} SELECT g, 1, 't' || g, repeat(md5(g::TEXT), ${ROW_BYTES / 32})
      FROM generate_series(${first}, ${first + 9}) g`);
    if (isArchived && first + 9 === ROWS / 2) {
      await flush(root, table);
    }
  }
}
const count = async (table: string) => Number(await ann.value(`SELECT count(*) FROM ${table}`));
async function assertShortened(table: string): Promise<void> {
  assert.equal(await count(table), 0);
  const deleted = await ann.objects(`SELECT id, title FROM ${table} WHERE _deleted = TRUE ORDER BY _seq`);
  assert.equal(new Set(deleted.map((row) => row.title)).size, ROWS);
  const length = `SELECT length(body) FROM ${table} WHERE _deleted = TRUE AND id = $1`;
  for (const [i, { id }] of deleted.entries()) {
    if (i < KEPT) {
      assert.equal(await ann.value(length, [id]), ROW_BYTES);
    } else {
      await ann.fail(length, undefined, /"body" was not retained/, [id]);
    }
  }
}

test('live queries, indexes, RETURNING, quotas and topic conditions see the whole rows', async () => {
  await root.ok(`ALTER USER 'ann' SET STORAGE LIMIT '1 GB'`);
  await create('app.steps', { isArchived: true });
  await root.all(`CREATE INDEX ON app.steps (md5(body));
    ALTER TOPIC app.removed ADD SOURCE app.steps ON DELETE WHERE body IS NOT NULL AND id % 2 = 0 WITH (payload = 'key')`);
  const copies = ['', "WHERE body <> ''"].map(
    (where, i) => new Copy(ann, `c${i}`, `SELECT id FROM app.steps ${where}`),
  );
  for (const copy of copies) {
    await copy.connect();
    assert.equal(copy.rows.size, ROWS);
  }

  const returned = await ann.rows('DELETE FROM app.steps WHERE thread = 1 RETURNING octet_length(body)');
  assert.deepEqual(returned.flat().map(Number), Array(ROWS).fill(ROW_BYTES));
  await assertShortened('app.steps');
  for (const copy of copies) {
    await eventually(() => assert.equal(copy.rows.size, 0));
    assert.deepEqual([copy.anomalies, copy.resyncs, copy.changes], [[], 0, ROWS]);
    copy.disconnect();
  }
  assert.equal((await root.rows('CONSUME FROM app.removed FROM EARLIEST')).length, ROWS / 2);
  assert.ok(Number(await root.value(`SELECT max(used_bytes) FROM system.quotas WHERE user_id = 'ann'`)) < 1000);
  assert.deepEqual(await ann.rows(`SELECT id FROM app.steps WHERE md5(body) > ''`), []);
  await ann.ok(`INSERT INTO app.steps VALUES (1, 1, 't${ROWS}', '')`);
});

test('a cascade, USING and TRUNCATE can be rolled back and committed', async () => {
  await create('app.turns', { thread: 'INT REFERENCES app.threads ON DELETE CASCADE' });
  for (const sql of ['DELETE FROM app.turns USING app.threads t WHERE t.id = thread', 'TRUNCATE app.turns']) {
    const open = await OpenTransaction.begin(ann);
    await open.all(sql);
    assert.deepEqual(await open.rows('SELECT id FROM app.turns'), []);
    await open.all('ROLLBACK');
    assert.equal(await count('app.turns'), ROWS);
  }
  await ann.all('BEGIN; DELETE FROM app.threads WHERE id = 1; COMMIT');
  await assertShortened('app.turns');
});

test('a source that is added before the commit never receives a row without its values', async () => {
  const addSource = 'ALTER TOPIC app.removed ADD SOURCE app.notes ON DELETE';
  await create('app.notes');
  const migration = `BEGIN; EXECUTE AS USER 'ann' (DELETE FROM app.notes WHERE TRUE); ${addSource}; COMMIT`;
  await root.fail(migration, undefined, /after a large DELETE/);

  const open = await OpenTransaction.begin(ann);
  await open.all('DELETE FROM app.notes WHERE id IN (SELECT id FROM app.notes)');
  await root.ok(addSource);
  await open.fails('COMMIT', '40001');

  const error = await ann.fail('DELETE FROM app.notes WHERE TRUE');
  assert.match(error.hint ?? '', /fewer rows/);
  assert.equal(await count('app.notes'), ROWS);
});

test('history and triggers keep the values of all rows', { list: 'test-long' }, async () => {
  await create('app.diary', { options: "WITH (HISTORY = '1 day')" });
  assert.match((await ann.fail('DELETE FROM app.diary WHERE TRUE')).hint ?? '', /fewer rows/);
  await ann.ok('DELETE FROM app.diary WHERE id <= 10');
  assert.deepEqual(await ann.rows('SELECT id FROM app.diary WHERE _deleted = TRUE AND body IS NULL'), []);

  await create('app.files');
  await root.all(`CREATE FUNCTION app.keep_last() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      IF OLD.id = ${ROWS} AND octet_length(OLD.body) = ${ROW_BYTES} THEN RETURN NULL; END IF; RETURN OLD; END $$;
    CREATE TRIGGER keep_last BEFORE DELETE ON app.files FOR EACH ROW EXECUTE FUNCTION app.keep_last()`);
  await ann.ok(`DELETE FROM app.files WHERE title >= 't'`);
  assert.deepEqual(await ann.rows('SELECT id FROM app.files'), [[ROWS]]);
});
