// Tests BEGIN .. COMMIT within one request. A transaction is atomic across USER and SHARED tables, writer threads and
// crashes, and sees its own writes. Concurrent transactions are serializable.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client, Reply } from '../lib/http.js';
import { eventually, jitter, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { type Change, Socket } from '../lib/ws.js';

const random = seeded('transactions');
let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start({ config: { 'execution.writers': 3 } });
  root = server.root();
  await root.message('CREATE NAMESPACE t');
  await root.message("CREATE TABLE t.own (id BIGINT PRIMARY KEY, v BIGINT NOT NULL) WITH (TYPE='USER')");
  await root.message("CREATE TABLE t.pool (id BIGINT PRIMARY KEY, v BIGINT NOT NULL) WITH (TYPE='SHARED')");
  await root.message("CREATE TABLE t.feed (id BIGINT PRIMARY KEY) WITH (TYPE='STREAM', TTL_SECONDS=3600)");
  ann = await server.createUser('ann', 'service');
});
after(async () => {
  await server.stop();
});

async function rejects(sql: string, pattern: RegExp, client = ann): Promise<void> {
  const reply = await client.sql(sql);
  assert.equal(reply.status, 'error', sql);
  assert.match(reply.error!.message, pattern);
  assert.equal(reply.results.length, 0);
}
const count = async (client: Client, table: string): Promise<number> =>
  Number(await client.value(`SELECT COUNT(*) FROM ${table}`));

test('commit, rollback and several blocks in one request', async () => {
  const results = await ann.all(
    'BEGIN; INSERT INTO t.own VALUES (1, 10); SELECT v FROM t.own WHERE id = 1; UPDATE t.own SET v = v + 1 ' +
      'WHERE id = 1; SELECT v FROM t.own; COMMIT;' +
      'START TRANSACTION; DELETE FROM t.own WHERE TRUE; SELECT COUNT(*) FROM t.own; ROLLBACK; SELECT v FROM t.own',
  );
  assert.equal(results.length, 11);
  assert.match(results[0]!.message!, /^Transaction started \([0-9a-f-]{36}\)$/);
  assert.equal(results[1]!.message, 'Inserted 1 row(s)');
  assert.deepEqual(results[2]!.rows, [['10']]);
  assert.equal(results[3]!.message, 'Updated 1 row(s)');
  assert.deepEqual(results[4]!.rows, [['11']]);
  assert.match(results[5]!.message!, /^Transaction committed/);
  assert.deepEqual(results[8]!.rows, [['0']]);
  assert.match(results[9]!.message!, /^Transaction rolled back/);
  assert.deepEqual(results[10]!.rows, [['11']]);
  assert.equal(results[0]!.message!.slice(-38), results[5]!.message!.slice(-38));
});

test('a failing statement rolls back the whole transaction', { singleGroup: 'wide transaction' }, async () => {
  await rejects(
    'BEGIN; INSERT INTO t.own VALUES (2, 0); INSERT INTO t.pool VALUES (2, 0); INSERT INTO t.own VALUES (2, 1); ' +
      'COMMIT',
    /^Statement 4 failed: Primary key violation/,
  );
  assert.equal(await count(ann, 't.own'), 1);
  assert.equal(await count(ann, 't.pool'), 0);
  await rejects(
    'BEGIN; INSERT INTO t.own VALUES (3, 0)',
    /^Request completed with an open explicit transaction; rolled back automatically$/,
  );
  await rejects('COMMIT', /COMMIT requires an active explicit SQL transaction/);
  await rejects('ROLLBACK', /ROLLBACK requires an active explicit SQL transaction/);
  await rejects('BEGIN; BEGIN; COMMIT', /there is already a transaction in progress/);
  await rejects("BEGIN; DROP USER 'ann'; COMMIT", /drop user is not allowed in a transaction/, root);
  await rejects(
    'BEGIN; INSERT INTO t.feed VALUES (1); COMMIT',
    /stream tables are not supported inside explicit transactions/,
  );
  await rejects('BEGIN; SELECT * FROM t.feed; COMMIT', /stream tables are not supported inside explicit transactions/);
  await rejects(
    'BEGIN READ ONLY; INSERT INTO t.own VALUES (4, 0); COMMIT',
    /cannot execute INSERT in a read-only transaction/,
  );
  assert.equal(await count(ann, 't.own'), 1);
});

test('a transaction that reads archived rows and fails immediately is not reported as committed', async () => {
  await root.all(`CREATE TABLE t.old (id BIGINT PRIMARY KEY, v BIGINT) WITH (TYPE = 'USER');
    EXECUTE AS USER 'ann' (INSERT INTO t.old SELECT n, 0 FROM generate_series(1, 100) g(n))`);
  await flush(root, 't.old');
  const fail = async (id: number) => {
    for (let i = 0; i < scaled(100); i++) {
      await rejects(
        `BEGIN; UPDATE t.old SET v = 1 WHERE id = ${id}; INSERT INTO t.old VALUES (50, 0); COMMIT`,
        /exists|unique/,
      );
    }
  };
  await Promise.all([1, 2].map(fail));
  assert.equal(await ann.value('SELECT sum(v) FROM t.old'), '0');
});

test('parameters are numbered across the request, or given per statement', {
  singleGroup: 'wide transaction',
}, async () => {
  await ann.all('BEGIN; INSERT INTO t.own VALUES ($1, $2); INSERT INTO t.pool VALUES ($1, $3); COMMIT', [70, 1, 2]);
  assert.deepEqual(await ann.rows('SELECT o.v, p.v FROM t.own o JOIN t.pool p USING (id) WHERE id = $1', [70]), [
    ['1', '2'],
  ]);
  const post = async (body: object) => (await (await ann.post('/v1/api/sql', body)).json()) as Reply;
  const insert = (id: number) => ({ sql: 'INSERT INTO t.own VALUES ($1, $2)', params: [id, 0] });
  const committed = await post({
    transaction: true,
    statements: [insert(71), { sql: 'SELECT v FROM t.own WHERE id = $1', params: [71] }],
  });
  assert.equal(committed.results.length, 2);
  assert.deepEqual(committed.results[1]!.rows, [['0']]);
  const rejected = await post({ transaction: true, statements: [insert(72), insert(71)] });
  assert.match(rejected.error!.message, /^Statement 2 failed: Primary key violation/);
  assert.deepEqual(await ann.rows('SELECT id FROM t.own WHERE id >= $1 ORDER BY id', [70]), [['70'], ['71']]);
  await ann.all('DELETE FROM t.own WHERE id >= 70; DELETE FROM t.pool WHERE id = 70');
});

test('a transaction writes USER and SHARED rows, and its joins see them', {
  singleGroup: 'wide transaction',
}, async () => {
  const results = await ann.all(
    'BEGIN; INSERT INTO t.pool VALUES (100, 1), (101, 2); INSERT INTO t.own SELECT id, v * 10 FROM t.pool ' +
      'WHERE id >= 100;' +
      'SELECT o.id, o.v + p.v AS s FROM t.own o JOIN t.pool p ON p.id = o.id ORDER BY 1;' +
      'UPDATE t.own SET v = p.v FROM t.pool p WHERE p.id = own.id; COMMIT; ' +
      'SELECT id, v FROM t.own WHERE id >= 100 ORDER BY id',
  );
  assert.deepEqual(results[3]!.rows, [
    ['100', '11'],
    ['101', '22'],
  ]);
  assert.deepEqual(results[6]!.rows, [
    ['100', '1'],
    ['101', '2'],
  ]);
});

test('concurrent transfers are atomic and preserve the total', { singleGroup: 'wide transaction' }, async () => {
  const clients = [ann, await server.createUser('ben', 'service'), await server.createUser('cleo', 'service')];
  await root.message('DELETE FROM t.pool WHERE TRUE');
  await root.message(`INSERT INTO t.pool VALUES ${Array.from({ length: 1500 }, (_, i) => `(${i}, 1000)`).join(', ')}`);
  let stop = false;
  const readers = clients.map(async (c) => {
    let reads = 0;
    for (; !stop; reads++) {
      assert.equal(await c.value('SELECT SUM(v) FROM t.pool'), '1500000');
      assert.equal(await c.value('SELECT COUNT(*) FROM t.pool a JOIN t.pool b ON a.id = b.id AND a.v = b.v'), '1500');
      const [, first, , second] = await c.all(
        'BEGIN READ ONLY; SELECT SUM(v) FROM t.pool; SELECT 1; SELECT SUM(v) FROM t.pool WHERE id >= 0; COMMIT',
      );
      assert.deepEqual(first!.rows, second!.rows);
    }
    return reads;
  });
  let done = 0;
  const movers = clients
    .flatMap((c) => [c, c])
    .map(async (c) => {
      for (let i = 0; i < scaled(60); i++) {
        const from = random.range(0, 1499);
        const to = random.range(0, 1499);
        const n = random.range(1, 50);
        const sql = `BEGIN; UPDATE t.pool SET v = v - ${n} WHERE id = ${from};
        INSERT INTO t.own VALUES (${1_000_000 + done++}, ${n});
        UPDATE t.pool SET v = v + ${n} WHERE id = ${to}; ${random.next() < 0.2 ? 'ROLLBACK' : 'COMMIT'}`;
        const reply = await c.sql(sql);
        assert.equal(reply.status, 'success', JSON.stringify(reply.error));
      }
    });
  await Promise.all(movers);
  stop = true;
  assert.ok((await Promise.all(readers)).every((n) => n > 0));
});

test('transactions with joins run optimistically, and conflicts are detected', async () => {
  await root.message('DELETE FROM t.pool WHERE TRUE');
  await root.message('INSERT INTO t.pool VALUES (1, 500), (2, 500), (3, 0)');
  const clients = [ann, await server.createUser('dora', 'service'), await server.createUser('eve', 'service')];
  // Each transaction transfers the difference between rows 1 and 2, which it computes with a join. A transaction that
  // read stale data would change the sum of the rows or their order.
  const settle = `BEGIN; UPDATE t.pool SET v = v + (SELECT a.v - b.v FROM t.pool a
    JOIN t.pool b ON a.id = 1 AND b.id = 2) WHERE id = 2;
    UPDATE t.pool SET v = 1000 - (SELECT v FROM t.pool WHERE id = 2) WHERE id = 1; SELECT SUM(a.v) FROM t.pool a
    JOIN t.pool b USING (id) WHERE id < 3; COMMIT`;
  const move = (n: number) =>
    `BEGIN; UPDATE t.pool SET v = v - ${n} WHERE id = 1; UPDATE t.pool SET v = v + ${n} WHERE id = 2; COMMIT`;
  let settled = 0;
  await Promise.all(
    clients.flatMap((c, k) =>
      [settle, move(k + 1)].map(async (sql) => {
        for (let i = 0; i < scaled(25); i++) {
          const reply = await c.sql(sql);
          if (reply.status === 'success') {
            settled += sql === settle ? 1 : 0;
            assert.ok(sql !== settle || reply.results[3]!.rows![0]![0] === '1000', JSON.stringify(reply.results));
          } else {
            assert.deepEqual([reply.error!.sqlstate, reply.error!.retryable], ['40001', true], reply.error!.message);
          }
        }
      }),
    ),
  );
  assert.ok(settled > 0);
  assert.deepEqual(await root.rows('SELECT SUM(v) FROM t.pool'), [['1000']]);
});

test('live queries receive long transactions in commit order', async () => {
  const socket = await Socket.open(root);
  socket.subscribe('pool', 'SELECT id FROM t.pool');
  await socket.take(1, 'pool');
  const short = Array.from({ length: 40 }, (_, i) => `INSERT INTO t.pool VALUES (${2000 + i}, 0)`);
  const long = Array.from(
    { length: 8 },
    (_, i) => `BEGIN; INSERT INTO t.pool VALUES (${3000 + i}, 0);
    INSERT INTO t.pool SELECT ${4000 + i}, COUNT(*) FROM generate_series(1, 100000) g(i)
      JOIN generate_series(1, 1) h(i) ON g.i > h.i; COMMIT`,
  );
  const one = async (list: string[]) => {
    for (const sql of list) {
      await root.all(sql);
    }
  };
  await Promise.all([one(short), one(long.slice(4)), one(long.slice(0, 4))]);
  const seqs = (await socket.take(57, 'pool'))
    .slice(1)
    .flatMap((m) => ((m as Change).rows ?? []).map((r) => BigInt(String(r._seq))));
  assert.equal(seqs.length, 56);
  assert.ok(seqs.every((seq, i) => i === 0 || seq > seqs[i - 1]!));
  await socket.close();
});

test('the rows that a transaction sees, including _seq, are the rows that it commits', async () => {
  await ann.message('DELETE FROM t.own WHERE TRUE');
  const results = await ann.all(`BEGIN; INSERT INTO t.own VALUES (1, 1), (2, 2) RETURNING id, _seq;
    UPDATE t.own SET v = 3 WHERE id = 1;
    DELETE FROM t.own WHERE id = 2; INSERT INTO t.own VALUES (2, 5); SELECT a.id, a.v, a._seq FROM t.own a
    JOIN t.own b USING (id) ORDER BY 1; COMMIT`);
  assert.equal(results[1]!.rows!.length, 2);
  assert.deepEqual(results[5]!.rows, await ann.rows('SELECT id, v, _seq FROM t.own ORDER BY 1'));
});

test('after kill -9, a transaction is in both tables or in neither', { singleGroup: 'wide transaction' }, async () => {
  await root.message('DELETE FROM t.pool WHERE TRUE');
  await ann.message('DELETE FROM t.own WHERE TRUE');
  let next = 1;
  const acked = new Set<number>();
  for (let round = 0; round < scaled(3); round++) {
    let alive = true;
    const writers = Array.from({ length: 8 }, async () => {
      while (alive) {
        const id = next++;
        try {
          // INSERT ... SELECT forces optimistic execution.
          const values = id % 2 ? `VALUES (${id}, 1)` : `SELECT ${id}, 1`;
          const reply = await ann.sql(
            `BEGIN; INSERT INTO t.own ${values}; INSERT INTO t.pool VALUES (${id}, 1); COMMIT`,
          );
          if (reply.status === 'success') {
            acked.add(id);
          }
        } catch {
          return;
        }
      }
    });
    await eventually(() => assert.ok(acked.size > 40 * (round + 1)));
    await jitter(random, 450);
    await server.kill();
    alive = false;
    await Promise.all(writers);
    await server.restart();
    const own = new Set((await ann.rows('SELECT id FROM t.own')).map((r) => Number(r[0])));
    const pool = new Set((await root.rows('SELECT id FROM t.pool')).map((r) => Number(r[0])));
    assert.deepEqual([...own].sort(), [...pool].sort());
    for (const id of acked) {
      assert.ok(own.has(id), `acknowledged transaction ${id} was lost`);
    }
  }
  assert.ok(acked.size > 100, `only ${acked.size}`);
});
