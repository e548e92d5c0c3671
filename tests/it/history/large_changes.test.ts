// Tests changes whose rows fit in a user's memory once, but not twice. ../../long/large_history.test.ts has the default limits.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { checkData, flush } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { assertUndoable, digestOf, lastChange, loadHistoryTable } from '../lib/large_history.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';

const ROWS = 80;
const ROW_BYTES = 128 * 1024;

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start({ config: { 'limits.user_memory_bytes': 16 << 20 } });
  root = server.root();
  ann = await server.createUser('ann');
  await root.ok('CREATE NAMESPACE app');
  await loadHistoryTable(root, ann, 'app.docs', ROWS, ROW_BYTES);
});
after(async () => {
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems/);
});

test('a large update or deletion can be read AS OF and undone', async () => {
  const copy = new Copy(ann, 'ids', 'SELECT id, n FROM app.docs');
  await copy.connect();
  const countUnchanged = () => [...copy.rows.values()].filter((row) => row.n === row.id).length;
  for (const sql of ['UPDATE app.docs SET n = -n WHERE TRUE', 'DELETE FROM app.docs WHERE TRUE']) {
    await assertUndoable(ann, 'app.docs', async () => {
      await ann.ok(sql);
      await eventually(() => assert.equal(countUnchanged(), 0));
    });
    await eventually(() => assert.equal(countUnchanged(), ROWS));
  }
  assert.deepEqual(copy.anomalies, []);
  copy.disconnect();
  assert.equal(await ann.value('SELECT min(length(body)) FROM app.docs WHERE _deleted = TRUE'), ROW_BYTES);
});

test('live queries, topics and the history receive each of many short rows', async () => {
  // The first size is committed through the memtables, and the second through table files.
  for (const rows of [4500, 5500]) {
    const table = `app.short${rows}`;
    await root.all(`CREATE USER TABLE ${table} (id INT PRIMARY KEY, n INT, body TEXT) WITH (HISTORY = '1 day');
      CREATE TOPIC ${table}_edits; ALTER TOPIC ${table}_edits ADD SOURCE ${table} ON UPDATE WITH (payload = 'full')`);
    await ann.ok(`INSERT INTO ${table} SELECT g, g, repeat(md5(g::TEXT), 5) FROM generate_series(1, ${rows}) g`);
    const copy = new Copy(ann, 'short', `SELECT id, n FROM ${table} WHERE n > 0`);
    await copy.connect();

    await ann.ok(`UPDATE ${table} SET n = -n WHERE id > 1`);
    await eventually(() => assert.equal(copy.rows.size, 1));
    await ann.ok(`UNDO ${(await lastChange(ann)).id}`);
    await eventually(() => assert.equal(copy.rows.size, rows));
    await ann.ok(`DELETE FROM ${table} WHERE TRUE`);
    await eventually(() => assert.equal(copy.rows.size, 0));
    await ann.ok(`UNDO ${(await lastChange(ann)).id}`);
    await eventually(() => assert.equal(copy.rows.size, rows));
    // A subscription that catches up from storage may be sent an update or a deletion of a row that it does not have.
    assert.deepEqual(
      copy.anomalies.filter((anomaly) => !anomaly.includes('of an unknown row')),
      [],
    );
    copy.disconnect();

    const intact = `SELECT count(*)::INT FROM ${table} WHERE n = id AND body = repeat(md5(id::TEXT), 5)`;
    assert.equal(await ann.value(intact), rows);
    const tail = await root.rows(`CONSUME FROM ${table}_edits FROM ${rows - 2}`);
    assert.equal(tail.length, 1, 'the topic has one message for each updated row');
  }
});

test('the commit finds the old rows after they were archived, and after further changes to them', async () => {
  await assertUndoable(ann, 'app.docs', async () => {
    const open = await OpenTransaction.begin(ann);
    await open.all(`UPDATE app.docs SET n = 0 WHERE id <= 30; UPDATE app.docs SET n = 1 WHERE id = 30;
      UPDATE app.docs SET id = 100 WHERE id = 29; DELETE FROM app.docs WHERE id = 28`);
    await flush(root, 'app.docs');
    await open.all('COMMIT');
  });
});

test('a topic never receives an update without the old row that its payload needs', async () => {
  for (const payload of ['diff', 'both']) {
    const open = await OpenTransaction.begin(ann);
    await open.all('UPDATE app.docs SET n = 0 WHERE id <= 12');
    await root.all(
      `CREATE TOPIC app.edits; ALTER TOPIC app.edits ADD SOURCE app.docs ON UPDATE WITH (payload = '${payload}')`,
    );
    await open.fails('COMMIT', '40001');

    const expected = Object.fromEntries(await ann.rows('SELECT id, n FROM app.docs WHERE id <= 12'));
    await ann.ok('UPDATE app.docs SET n = -n WHERE id <= 12');
    const published: Record<number, number> = {};
    for (let offset = 0; offset < 12; offset++) {
      const [message] = await root.objects(`CONSUME FROM app.edits FROM ${offset} LIMIT 1`);
      const row = JSON.parse(message.payload as string);
      published[row.id] = row._old?.n ?? row._changes.n.old;
    }
    assert.deepEqual(published, expected);
    await root.ok('DROP TOPIC app.edits');
  }
});

test('the old rows of one commit are limited, even if the new rows are small', async () => {
  await ann.ok(`INSERT INTO app.docs SELECT id + ${ROWS}, n, body FROM app.docs WHERE id <= 30`);
  await ann.ok(`INSERT INTO app.docs SELECT id + ${ROWS}, n, body FROM app.docs WHERE id BETWEEN 31 AND 60`);
  const rows = await ann.rows(digestOf('app.docs'));
  const error = await ann.fail("UPDATE app.docs SET body = '' WHERE TRUE", undefined, /old rows .* exceed 16 MiB/);
  assert.match(error.hint ?? '', /fewer rows/);
  assert.deepEqual(await ann.rows(digestOf('app.docs')), rows);
});

test('a history that begins after a large deletion in the same transaction has the whole rows', async () => {
  await root.ok("ALTER TABLE app.docs SET (HISTORY = 'off')");
  const rows = await ann.rows(digestOf('app.docs'));
  await root.all(`BEGIN; EXECUTE AS USER 'ann' (DELETE FROM app.docs WHERE id <= ${ROWS + 60});
    ALTER TABLE app.docs SET (HISTORY = '1 day'); EXECUTE AS USER 'ann' (INSERT INTO app.docs VALUES (0, 0, '')); COMMIT`);
  await root.ok(`EXECUTE AS USER 'ann' (UNDO ${(await lastChange(ann)).id})`);
  assert.deepEqual(await ann.rows(digestOf('app.docs')), rows);
});
