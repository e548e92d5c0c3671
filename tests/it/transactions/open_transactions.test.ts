// Tests transactions that span several requests: their visibility rules, the events that end them, and that no update
// is lost.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { addManySavepoints, beginWithSavepoint, insertManyRows } from '../lib/savepoints.js';
import { test } from '../lib/test.js';
import { type TransactionReply, OpenTransaction, post } from '../lib/transaction.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';
import { type Change, Socket } from '../lib/ws.js';

const random = seeded('open transactions');
let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  // Locks expire at once, so that validation has to detect the conflicts.
  server = await Server.start({
    config: {
      'execution.row_lock_idle_ms': 1,
      'execution.writers': 2,
      'execution.transaction_idle_ms': 600_000,
      'execution.max_open_transactions': 40,
    },
  });
  root = server.root();
  await root.message('CREATE NAMESPACE t');
  await root.message("CREATE TABLE t.own (id BIGINT PRIMARY KEY, v BIGINT, u TEXT UNIQUE) WITH (TYPE='USER')");
  await root.message("CREATE TABLE t.pool (id BIGINT PRIMARY KEY, v BIGINT) WITH (TYPE='SHARED')");
  ann = await server.createUser('ann', 'service');
});
after(async () => {
  await server.stop();
});

test('a transaction spans requests, and is invisible to others until COMMIT', {
  singleGroup: 'wide transaction',
}, async () => {
  const socket = await Socket.open(ann);
  socket.subscribe('own', 'SELECT id, v FROM t.own');
  await socket.take(1, 'own');
  const open = await OpenTransaction.begin(ann);
  await open.all('INSERT INTO t.own (id, v) VALUES ($1, $2), (2, 2)', [1, 1]);
  await open.all('UPDATE t.own SET v = v + 10 WHERE id = 1; INSERT INTO t.pool VALUES (1, 1)');
  assert.deepEqual(await open.rows('SELECT id, v, _seq FROM t.own ORDER BY id'), [
    ['1', '11', null],
    ['2', '2', null],
  ]);
  assert.deepEqual(await open.rows('SELECT o.v, count(*) FROM t.own o JOIN t.pool p USING (id) GROUP BY 1'), [
    ['11', '1'],
  ]);
  assert.deepEqual(await ann.rows('SELECT id FROM t.own'), []);
  const [shown] = await root.objects("SELECT * FROM system.transactions WHERE transaction_id = '" + open.id + "'");
  assert.deepEqual([shown!.state, shown!.owner_id, String(shown!.write_count)], ['open_write', 'ann', '4']);
  const id = open.id;
  const [done] = await open.all('COMMIT');
  assert.equal(done!.message, `Transaction committed (${id})`);
  assert.equal(open.id, undefined);
  assert.deepEqual(await ann.rows('SELECT id, v FROM t.own ORDER BY id'), [
    ['1', '11'],
    ['2', '2'],
  ]);
  const result = new Map<unknown, unknown>();
  const changes = (await socket.take(4, 'own')).slice(1) as Change[];
  changes.forEach((c) => c.rows!.forEach((r) => result.set(r.id, r.v)));
  assert.deepEqual(
    [...result],
    [
      ['1', '11'],
      ['2', '2'],
    ],
  );
  await socket.close();
  await open.fails('COMMIT', '25P01');
  assert.equal((await post(ann, { sql: 'SELECT 1', transaction_id: id })).error!.sqlstate, '25P01');
});

test('a request without keep_transaction rolls the transaction back, as does ROLLBACK', async () => {
  const open = await OpenTransaction.begin(ann);
  await open.all('INSERT INTO t.own (id) VALUES (100)');
  const ended = await post(ann, { sql: 'SELECT 1', transaction_id: open.id });
  assert.match(ended.error!.message, /^Request completed with an open explicit transaction; rolled back/);
  assert.equal(ended.transaction_id, undefined);
  const other = await OpenTransaction.begin(ann, 'BEGIN; INSERT INTO t.own (id) VALUES (100)');
  await other.all('ROLLBACK');
  assert.deepEqual(await ann.rows('SELECT id FROM t.own WHERE id = 100'), []);
  const two = await post(ann, { sql: 'SELECT 1', keep_transaction: true, transaction: true });
  assert.equal(two.error!.sqlstate, '22023');
});

test('a transaction is usable only by its owner, and by one request at a time', async () => {
  const open = await OpenTransaction.begin(ann);
  const bob = await server.createUser('bob', 'service');
  const taken = await post(bob, { sql: 'ROLLBACK', keep_transaction: true, transaction_id: open.id });
  assert.equal(taken.error!.sqlstate, '25P01');
  const both = await Promise.all(
    [1, 2].map(
      async () =>
        await post(ann, {
          sql: 'SELECT count(*) FROM generate_series(1, 3000000)',
          keep_transaction: true,
          transaction_id: open.id,
        }),
    ),
  );
  for (const rejected of both.filter((a) => a.status === 'error')) {
    assert.deepEqual([rejected.http, rejected.error!.retryable], [503, true]);
  }
  assert.ok(both.some((a) => a.status === 'success'));
  await open.all('ROLLBACK');
});

test('an error rolls back only its statement, and then only ROLLBACK or ROLLBACK TO is accepted', async () => {
  const open = await OpenTransaction.begin(ann);
  await open.all("INSERT INTO t.own (id, u) VALUES (10, 'a'); SAVEPOINT one; INSERT INTO t.own (id) VALUES (11)");
  await open.fails('INSERT INTO t.own (id) VALUES (12), (10)', '23505');
  await open.fails('SELECT 1', '25P02');
  await open.fails('SAVEPOINT two', '25P02');
  await open.all('ROLLBACK TO one');
  assert.deepEqual(await open.rows('SELECT id FROM t.own WHERE id >= 10'), [['10']]);
  await open.all(
    "INSERT INTO t.own (id, u) VALUES (13, 'b'); SAVEPOINT two; DELETE FROM t.own WHERE id = 10; " +
      "INSERT INTO t.own (id, u) VALUES (14, 'a'); ROLLBACK TO SAVEPOINT two; RELEASE one; " +
      'INSERT INTO t.own (id) VALUES (15)',
  );
  await open.fails('ROLLBACK TO two', '3B001');
  await open.fails('COMMIT', '25P02');
  assert.equal(open.id, undefined);
  assert.deepEqual(await ann.rows('SELECT id FROM t.own WHERE id >= 10'), []);
  // Savepoints also work within a single request.
  await ann.all(
    "BEGIN; INSERT INTO t.own (id, u) VALUES (10, 'a'); SAVEPOINT s; DELETE FROM t.own WHERE id = 10; " +
      "INSERT INTO t.own (id, u) VALUES (11, 'a'); ROLLBACK TO s; INSERT INTO t.own (id) VALUES (12); COMMIT",
  );
  assert.deepEqual(await ann.rows('SELECT id, u FROM t.own WHERE id >= 10 ORDER BY 1'), [
    ['10', 'a'],
    ['12', null],
  ]);
  assert.equal((await ann.fail("INSERT INTO t.own (id, u) VALUES (13, 'a')")).sqlstate, '23505');
});

test('ROLLBACK TO undoes all later savepoints in one step', { singleGroup: 'wide transaction' }, async () => {
  const open = await beginWithSavepoint(ann);
  await insertManyRows(open);
  await addManySavepoints(open);
  await open.all('ROLLBACK TO first');
  assert.deepEqual(await open.rows('SELECT id, v FROM t.pool WHERE id >= 1000'), [['1000', '0']]);
  assert.deepEqual(await open.rows('SELECT id FROM t.own WHERE id = 1000'), []);
  await open.all('ROLLBACK');
});

test('a conflict with the read set is detected at the next statement or at COMMIT', async () => {
  await root.message('INSERT INTO t.pool VALUES (50, 0), (51, 0), (52, 0)');
  const [a, b] = [await OpenTransaction.begin(ann), await OpenTransaction.begin(ann)];
  const add = 'UPDATE t.pool SET v = v + 1 WHERE id = 50';
  await a.all(add);
  await b.all(add);
  await a.all('COMMIT');
  await b.fails('COMMIT', '40001');
  assert.equal(b.id, undefined);
  const c = await OpenTransaction.begin(ann);
  assert.deepEqual(await c.rows('SELECT v FROM t.pool WHERE id = 50'), [['1']]);
  // Changes a row that is not in the transaction's read set.
  await root.message('UPDATE t.pool SET v = 7 WHERE id = 51');
  await c.all('INSERT INTO t.pool VALUES (53, 0)');
  assert.deepEqual(await c.rows('SELECT v FROM t.pool WHERE id = 51'), [['7']]);
  await root.message(add);
  await c.fails('SELECT 1', '40001');
  await c.fails('SELECT 1', '25P02');
  await c.all('ROLLBACK');
  // USE, DESCRIBE and catalog queries are allowed within a transaction.
  const around = await OpenTransaction.begin(root, 'BEGIN; SET TRANSACTION ISOLATION LEVEL READ COMMITTED; USE t');
  await around.all(
    'USE t; INSERT INTO pool VALUES (70, 1); DESCRIBE pool; SELECT schema_name FROM ' +
      'information_schema.schemata; SELECT v FROM pool WHERE id = 70; ROLLBACK',
  );
  // A schema change to a table that the transaction uses is a conflict.
  const d = await OpenTransaction.begin(ann, 'BEGIN; INSERT INTO t.pool VALUES (60, 1)');
  await root.message('ALTER TABLE t.pool ADD COLUMN w BIGINT');
  await d.fails('SELECT 1', '40001');
  await d.all('ROLLBACK; SELECT 1');
  assert.deepEqual(await root.rows('SELECT id, v FROM t.pool WHERE id >= 50 ORDER BY 1'), [
    ['50', '2'],
    ['51', '7'],
    ['52', '0'],
  ]);
});

test('a transaction can replace rows that are archived while it is open', async () => {
  await root.all(`CREATE TABLE t.old (id BIGINT PRIMARY KEY, v BIGINT) WITH (TYPE = 'SHARED');
    INSERT INTO t.old SELECT n, 0 FROM generate_series(1, 50) g(n)`);
  const open = await OpenTransaction.begin(ann);
  await open.all('UPDATE t.old SET v = 1 WHERE id = 5; SAVEPOINT s; DELETE FROM t.old WHERE id = 6');
  await flush(root, 't.old');
  const count = async () => await open.rows('SELECT count(*), sum(v), count(DISTINCT id) FROM t.old');
  assert.deepEqual(await count(), [['49', '1', '49']]);
  await open.all('ROLLBACK TO s');
  assert.deepEqual(await count(), [['50', '1', '50']]);
  await open.all('UPDATE t.old SET v = v + 1 WHERE id IN (5, 7); COMMIT');
  assert.deepEqual(await root.rows('SELECT count(*), sum(v), count(DISTINCT id) FROM t.old'), [['50', '3', '50']]);
});

test('random transactions of several clients are serializable', async () => {
  const accounts = 6;
  await root.all(`CREATE TABLE t.sums (id BIGINT PRIMARY KEY, v BIGINT) WITH (TYPE = 'SHARED');
    INSERT INTO t.sums SELECT n, 0 FROM generate_series(1, ${accounts}) g(n)`);
  const model = new Map(Array.from({ length: accounts }, (_, i) => [i + 1, 0]));
  let committed = 0;
  let lost = 0;
  const client = async () => {
    for (let i = 0; i < scaled(25); i++) {
      const open = await OpenTransaction.begin(ann);
      const added = new Map<number, number>();
      const sum = async () => {
        const reply = await open.send('SELECT sum(v) FROM t.sums');
        error ??= reply.error;
        return Number(reply.results[0]?.rows?.[0]?.[0]);
      };
      let error: TransactionReply['error'];
      const first = random.chance(0.3) ? await sum() : undefined;
      for (let n = random.range(1, 3); n > 0 && !error; n--) {
        const id = random.range(1, accounts);
        const read = await open.send(`SAVEPOINT s; SELECT v FROM t.sums WHERE id = ${id}`);
        error = read.error;
        if (!error) {
          // The client computes the new value itself, so a lost update would change the final totals.
          const value = Number(read.results.at(-1)!.rows![0]![0]);
          const back = random.chance(0.2);
          const update = `UPDATE t.sums SET v = ${value + 1} WHERE id = ${id}`;
          error = (await open.send(back ? `${update}; ROLLBACK TO s` : update)).error;
          added.set(id, (added.get(id) ?? 0) + (back ? 0 : 1));
        }
      }
      if (first !== undefined && !error) {
        // A repeated read must differ only by the transaction's own changes.
        const [last, own] = [await sum(), [...added.values()].reduce((a, b) => a + b, 0)];
        assert.ok(error || last === first + own, `${first} + ${own} is ${last}`);
      }
      error ??= (await open.send(random.chance(0.1) ? (added.clear(), 'ROLLBACK') : 'COMMIT')).error;
      if (error) {
        assert.equal(error.sqlstate, '40001', error.message);
        lost++;
        await open.send('ROLLBACK');
        continue;
      }
      committed++;
      added.forEach((n, id) => model.set(id, model.get(id)! + n));
    }
  };
  let stop = false;
  const plain = (async () => {
    while (!stop) {
      const id = random.range(1, accounts);
      await root.message(`UPDATE t.sums SET v = v + 1 WHERE id = ${id}`);
      model.set(id, model.get(id)! + 1);
    }
  })();
  await Promise.all([client(), client(), client(), client(), flush(root, 't.sums')]);
  stop = true;
  await plain;
  assert.ok(committed > 0 && lost > 0, `${committed} committed, ${lost} conflicts`);
  assert.deepEqual(
    (await root.rows('SELECT id, v FROM t.sums ORDER BY id')).map((r) => r.map(Number)),
    [...model],
  );
});

test('a role change, an erasure or a crash rolls back the affected open transactions', {
  singleGroup: 'earlier test',
}, async () => {
  await root.message("CREATE TABLE t.notes (id BIGINT PRIMARY KEY) WITH (TYPE = 'USER')");
  const eve = await server.createUser('eve', 'service');
  const own = await OpenTransaction.begin(eve, 'BEGIN; INSERT INTO t.notes VALUES (1)');
  const acting = await OpenTransaction.begin(root, "BEGIN; EXECUTE AS USER 'eve' (INSERT INTO t.notes VALUES (2))");
  const unrelated = await OpenTransaction.begin(root, 'BEGIN; INSERT INTO t.notes VALUES (3)');
  const others = async () =>
    (await root.rows("SELECT owner_id FROM system.transactions WHERE origin = 'Session' ORDER BY 1")).flat();
  assert.deepEqual(await others(), ['eve', 'root', 'root']);
  await root.message("ALTER USER 'eve' SET ROLE user");
  assert.deepEqual(await others(), ['root', 'root']);
  assert.ok(own.id);
  await root.message("DROP USER 'eve' IMMEDIATELY");
  await eventually(async () =>
    assert.deepEqual(await root.rows('SELECT count(*) FROM system.erasures WHERE done_at IS NOT NULL'), [['1']]),
  );
  await acting.fails('COMMIT', '25P01');
  await unrelated.all('INSERT INTO t.notes VALUES (4)');
  await server.kill();
  await server.restart();
  await unrelated.fails('COMMIT', '25P01');
  assert.deepEqual(await root.rows('SELECT id FROM t.notes'), []);
});

test('a COMMIT with an idempotency key reports the outcome of its transaction, even after a restart', async () => {
  const root = server.root();
  const commit = async ({ id }: OpenTransaction, key = id!, sql = 'COMMIT') => {
    const reply = await root.post('/v1/api/sql', { sql, transaction_id: id }, { 'idempotency-key': key });
    const { results, error } = (await reply.json()) as TransactionReply;
    return error ? error.sqlstate : [results[0].message, reply.headers.get('idempotent-replayed') !== null];
  };
  await root.ok("CREATE TABLE t.once (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
  const [done, lost, other, mixed] = await Promise.all(
    [1, 2, 3, 4].map((id) => OpenTransaction.begin(root, `BEGIN; INSERT INTO t.once VALUES (${id})`)),
  );
  assert.deepEqual(await commit(done), [`Transaction committed (${done.id})`, false]);
  assert.deepEqual(await commit(done), [`Transaction committed (${done.id})`, true]);
  assert.equal(await commit(done, 'another key'), '25P01');
  assert.equal(typeof (await commit(other, done.id)), 'string', 'the key of another transaction');
  assert.equal(typeof (await commit(mixed, mixed.id, 'INSERT INTO t.once VALUES (5); COMMIT')), 'string');
  await server.kill();
  await server.start();
  assert.deepEqual(await commit(done), [`Transaction committed (${done.id})`, true]);
  assert.equal(await commit(lost), '40001');
  await lost.fails('SELECT 1', '40001');
  assert.deepEqual(await root.rows('SELECT id FROM t.once'), [[1]]);
});

test('open transactions are limited in number per user and in idle time', async () => {
  const zoe = await server.createUser('zoe', 'service');
  const many = await Promise.all(
    Array.from({ length: 41 }, async () => await post(zoe, { sql: 'BEGIN', keep_transaction: true })),
  );
  assert.deepEqual(
    many.filter((a) => a.error).map((a) => [a.http, a.error!.sqlstate]),
    [[429, '53400']],
  );
  const small = await Server.start({
    config: { 'execution.transaction_idle_ms': 200 },
  });
  try {
    const admin = small.root();
    await admin.all("CREATE NAMESPACE t; CREATE TABLE t.a (id BIGINT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    const first = await OpenTransaction.begin(admin, 'BEGIN; INSERT INTO t.a VALUES (1)');
    const id = first.id;
    await eventually(async () =>
      assert.deepEqual(await admin.rows("SELECT state FROM system.transactions WHERE origin = 'Session'"), []),
    );
    await first.fails('COMMIT', '25P03');
    assert.equal(first.id, undefined);
    first.id = id;
    await first.fails('SELECT 1', '25P03');
    assert.deepEqual(await admin.rows('SELECT id FROM t.a'), []);
  } finally {
    await small.stop();
  }
});

test('a timed-out transaction of a connection does not raise the limit of its user', async () => {
  const small = await Server.start({
    config: { 'execution.transaction_idle_ms': 200, 'execution.max_open_transactions': 1 },
  });
  try {
    const zoe = await small.createUser('zoe', 'dba');
    const countOpen = async () =>
      (await small.root().rows("SELECT 1 FROM system.transactions WHERE origin = 'Session'")).length;
    await zoe.all("CREATE TABLE a (id BIGINT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    const wire = await Wire.connect(small, { user: 'zoe' });
    await wire.rows('BEGIN; INSERT INTO a VALUES (1)');
    await eventually(async () => assert.equal(await countOpen(), 0));
    // Check the number of open transactions instead of expecting an error for the second BEGIN, because the first
    // transaction may time out before the second one starts.
    await Promise.all([1, 2].map(async () => await post(zoe, { sql: 'BEGIN', keep_transaction: true })));
    assert.ok((await countOpen()) <= 1);
    wire.close();
  } finally {
    await small.stop();
  }
});
