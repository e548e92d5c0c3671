// Tests that no reader takes a value that a large deletion has dropped for NULL.
import assert from 'node:assert/strict';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, checkData, compact, flush, jobOf } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { previousFormat, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import type { Change } from '../lib/ws.js';

const config = { 'limits.user_memory_bytes': 16 << 20 };
const ROWS = 8;
const KEPT = 3; // the number of rows that fit in the sixteenth of the memory limit that a transaction retains whole
const BODY_BYTES = 256 * 1024;
const ids = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, i) => [from + i]);

// Only the last row has a long note, and `_dropped` is also the name of a column that its segment gets.
async function load(server: Server): Promise<Client> {
  await server.root().all(`CREATE NAMESPACE app;
    CREATE USER TABLE app.docs (id INT PRIMARY KEY, title TEXT, note TEXT, _dropped TEXT, body TEXT NOT NULL)`);
  const ann = await server.createUser('ann');
  await ann.ok(`INSERT INTO app.docs SELECT g, 't' || g, CASE WHEN g = ${ROWS} THEN repeat('n', 300) END, 'own',
    repeat(md5(g::TEXT), ${BODY_BYTES / 32}) FROM generate_series(1, ${ROWS}) g`);
  return ann;
}

const deleted = (list: string, rest = '') => `SELECT ${list} FROM app.docs WHERE _deleted = TRUE ${rest}`;
async function assertDropped(user: Client, column: string, sql: string): Promise<void> {
  const error = await user.fail(sql, undefined, new RegExp(`"${column}" was not retained for a deleted row`));
  assert.deepEqual([error.sqlstate, /Omit the column/.test(error.hint ?? '')], ['55000', true], sql);
}

async function assertReads(ann: Client): Promise<void> {
  for (const sql of [
    deleted('*'),
    deleted('id', 'AND body IS NULL'),
    deleted('id', 'AND NOT (body IS NOT NULL AND id > 0)'),
    deleted('id', "AND (id = 1 OR body = '')"),
    deleted('id', 'ORDER BY length(body) DESC NULLS LAST LIMIT 1'),
    deleted('id', 'ORDER BY body NULLS LAST LIMIT 1'),
    deleted("coalesce(body, '')", 'ORDER BY id DESC LIMIT 1'),
    deleted('length(body), random()', 'ORDER BY id'),
    deleted('length(body) + random()'),
    deleted('count(body)'),
    deleted('count(*)', 'GROUP BY body IS NULL'),
    deleted('DISTINCT length(body)'),
    deleted('lag(length(body)) OVER (ORDER BY id)'),
  ]) {
    await assertDropped(ann, 'body', sql);
  }
  await assertDropped(ann, 'note', deleted('note', `AND id = ${ROWS}`));

  const whole = ids(1, KEPT).map(() => [BODY_BYTES]);
  for (const [sql, rows] of [
    [deleted('id', "AND title LIKE 't%' AND _dropped = 'own' ORDER BY id"), ids(1, ROWS)],
    [deleted('id', `AND note IS NULL AND id < ${ROWS} ORDER BY id`), ids(1, ROWS - 1)],
    [deleted('id', `AND (body = '' OR id > ${KEPT}) ORDER BY id`), ids(KEPT + 1, ROWS)],
    [deleted('length(body)', `AND body <> '' AND id <= ${KEPT}`), whole],
    [deleted('length(body)', `ORDER BY -id LIMIT ${KEPT} OFFSET ${ROWS - KEPT}`), whole],
    [deleted('note, title', `AND id = ${ROWS - 1}`), [[null, `t${ROWS - 1}`]]],
    [deleted('count(title)::INT'), [[ROWS]]],
  ] as const) {
    assert.deepEqual(await ann.rows(sql), rows, sql);
  }
}

test('a query fails if it needs a dropped value, in every tier and after a restore', async () => {
  await using server = await Server.start({ config });
  const [root, ann] = [server.root(), await load(server)];
  await ann.ok('DELETE FROM app.docs WHERE TRUE');
  await assertReads(ann);
  await flush(root, 'app.docs');
  await assertReads(ann);

  // DuckDB reads segments with and without the list of dropped values together.
  await ann.ok("INSERT INTO app.docs VALUES (100, 'live', NULL, 'own', 'short')");
  await flush(root, 'app.docs');
  const grouped = "EXECUTE AS USER 'ann' (SELECT _dropped, max(body) FROM app.docs GROUP BY 1)";
  assert.deepEqual(await root.rows(grouped), [['own', 'short']]);

  await root.ok('ALTER TABLE app.docs ALTER COLUMN body DROP NOT NULL');
  await compact(root, 'app.docs');
  await assertReads(ann);
  for (const sql of ["BACKUP DATABASE TO 'backups/all'", "RESTORE DATABASE FROM 'backups/all'"]) {
    assert.equal((await awaitJob(root, jobOf(await root.message(sql))!)).status, 'completed');
  }
  await assertReads(await server.login('ann'));
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems/);
});

test('a follower knows which values were dropped', { list: 'test-long' }, async () => {
  await using nodes = await startCluster({ config });
  const leader = await findLeader(nodes);
  await (await load(leader)).ok('DELETE FROM app.docs WHERE TRUE');
  await assertSameData(nodes);
  await assertReads(await nodes.find((node) => node !== leader)!.login('ann'));
});

test('a deletion that a live query reads from storage has all selected values, or only the key', async () => {
  await using server = await Server.start({ config });
  const ann = await load(server);
  const copies = ['id, body', 'id, title'].map((list, i) => new Copy(ann, `c${i}`, `SELECT ${list} FROM app.docs`));
  for (const copy of copies) {
    copy.keepHistory = true;
    await copy.connect();
  }
  const resumed = copies[0].clone('resumed');
  resumed.keepHistory = true;
  await ann.ok('DELETE FROM app.docs WHERE TRUE');
  await resumed.connect();

  for (const copy of [...copies, resumed]) {
    await eventually(() => assert.equal(copy.rows.size, 0));
    const rows = copy.history.flatMap((message) => (message as Change).old_values ?? []);
    const values = rows.map((row) => typeof (copy === copies[1] ? row.title : row.body));
    const kept = copy === copies[1] ? ROWS : KEPT;
    assert.deepEqual(values, [...Array(kept).fill('string'), ...Array(ROWS - kept).fill('undefined')]);
    assert.deepEqual(copy.anomalies, []);
    copy.disconnect();
  }
});

test('format 28 has dropped a NULL in a column that was NOT NULL at the deletion', async () => {
  await using old = await Server.start({ ...previousFormat, config });
  const user = await load(old);
  await user.ok('DELETE FROM app.docs WHERE TRUE');
  await old.root().all(`ALTER TABLE app.docs ADD COLUMN tag TEXT; ALTER TABLE app.docs ALTER COLUMN tag SET NOT NULL;
    ALTER TABLE app.docs ALTER COLUMN note SET NOT NULL; ALTER TABLE app.docs ALTER COLUMN body DROP NOT NULL`);
  const check = async (ann: Client) => {
    await assertDropped(ann, 'body', deleted('body'));
    assert.deepEqual(await ann.rows(deleted('DISTINCT note, tag', `AND id < ${ROWS}`)), [[null, null]]);
  };
  await check(user);
  await flush(old.root(), 'app.docs');
  await check(user);
  await old.stop();

  await using server = await Server.start({ dir: old.dir, config });
  await check(await server.login('ann'));
});

test('a NULL stays readable after the migration that deletes it and forbids NULL', async () => {
  await using server = await Server.start();
  const root = server.root();
  await root.all(`CREATE NAMESPACE app; CREATE SHARED TABLE app.docs (id INT PRIMARY KEY, body TEXT, size TEXT);
    INSERT INTO app.docs VALUES (1, NULL, 'large')`);
  await root.all(`BEGIN; DELETE FROM app.docs WHERE body IS NULL; ALTER TABLE app.docs ALTER COLUMN body SET NOT NULL;
    COMMIT; ALTER TABLE app.docs ALTER COLUMN size TYPE INT USING size::INT`);
  for (const step of [async () => {}, () => flush(root, 'app.docs')]) {
    await step();
    assert.deepEqual(await root.rows(deleted('id, body')), [[1, null]]);
    await assertDropped(root, 'size', deleted('size')); // the value does not fit the new type
  }
});
