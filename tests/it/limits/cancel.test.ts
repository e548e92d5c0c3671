// Tests that a statement is canceled when its client disconnects or its timeout expires. It must stop promptly at any
// stage and have no effect.
//
// Every kind of long-running work is tested with both causes. Three checks show that it has stopped: the process no
// longer uses CPU, the single query thread and the writer thread serve other requests immediately, and none of the
// statement's writes are visible.
//
// Runs alone: it measures how quickly work stops.
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { after, before } from 'node:test';
import type { Client, Reply } from '../lib/http.js';
import { assertTiming, eventually, pace, scaled, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';

const rows = 60_000;
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({
    config: {
      'execution.query_threads': 1,
      'execution.writers': 1,
      'execution.statement_timeout_ms': 120_000,
      'execution.transaction_timeout_ms': 120_000,
    },
  });
  root = server.root();
  await root.message('CREATE NAMESPACE c');
  await root.message("CREATE TABLE c.t (id BIGINT PRIMARY KEY, v TEXT, n INT) WITH (TYPE='USER')");
  await root.message("CREATE TABLE c.big (id BIGINT PRIMARY KEY, v TEXT, n INT) WITH (TYPE='SHARED')");
  await root.message("CREATE TABLE c.into_me (id BIGINT PRIMARY KEY, n BIGINT) WITH (TYPE='USER')");
  await root.message(
    `INSERT INTO c.t SELECT i, 'row ' || i || repeat('ab', 300), 0 FROM generate_series(1, ${rows}) g(i)`,
  );
  for (let at = 0; at < 3; at++) {
    await root.message(
      `INSERT INTO c.big SELECT i, repeat(md5(i::TEXT), 6), 0 FROM generate_series(${at * rows + 1}, ` +
        `${(at + 1) * rows}) g(i)`,
    );
  }
  await root.message('INSERT INTO c.into_me VALUES (0, 0)');
  await root.message(
    "CREATE VIEW c.slow AS SELECT COUNT(*) AS n FROM c.t a, c.t b, c.t d WHERE (a.id + b.id + d.id)::TEXT = 'x'",
  );
});
after(async () => {
  await server.stop();
});

async function waitUntilIdle(label: string): Promise<void> {
  await eventually(async () => {
    const begin = server.cpuMs();
    await sleep(200); // the measurement interval
    assert.ok(server.cpuMs() - begin < 80, `${label}: still ${server.cpuMs() - begin} ms of CPU time in 200 ms`);
  });
}

const endless = "FROM c.t a, c.t b, c.t d WHERE (a.id + b.id + d.id)::TEXT = 'x'";
// A scan with this condition in the native executor must take many seconds, or the statement could commit while the
// test process is stalled.
const slowly = `v ~ '${'(b|ab)*(a|ba)*(ab|b)*'.repeat(3)}x$'`;
const workloads: [name: string, sql: string][] = [
  ['cross join', `SELECT COUNT(*) ${endless}`],
  ['cross join that delivers rows', "SELECT a.id FROM c.t a, c.t b WHERE a.v || b.v = 'x'"],
  [
    'recursive CTE',
    'WITH RECURSIVE q(n) AS (SELECT 1::BIGINT UNION ALL SELECT n + 1 FROM q WHERE n < 1000000000000) ' +
      'SELECT MAX(n) FROM q',
  ],
  ['generate_series', 'SELECT SUM(i % 7) FROM generate_series(1, 1000000000000) g(i)'],
  ['few rows of long strings', "SELECT MAX(length(replace(a.v, 'ab', md5(b.v)))) FROM c.t a, c.t b"],
  ['window', 'SELECT MAX(s) FROM (SELECT SUM(a.n) OVER (ORDER BY a.id, b.id) AS s FROM c.t a, c.t b) q'],
  ['sort', 'SELECT a.id FROM c.t a, c.t b ORDER BY a.v || b.v LIMIT 1'],
  [
    'correlated subquery',
    'SELECT COUNT(*) FROM c.t a WHERE (SELECT COUNT(*) FROM c.t b, c.t d ' +
      "WHERE (b.id + d.id + a.id)::TEXT = 'x') > 0",
  ],
  ['view', 'SELECT n FROM c.slow'],
  ['native scan', `SELECT id FROM c.t WHERE ${slowly} AND ${slowly} ORDER BY n LIMIT 3`],
  ['native aggregate', `SELECT COUNT(*), MAX(v) FROM c.t WHERE ${slowly}`],
  ['EXPLAIN ANALYZE', `EXPLAIN ANALYZE SELECT COUNT(*) ${endless}`],
  ['UPDATE', `UPDATE c.t SET n = 1 WHERE ${slowly} OR id > 0`],
  ['UPDATE with slow values', `UPDATE c.t SET n = CASE WHEN ${slowly} THEN 2 ELSE 3 END WHERE TRUE`],
  ['DELETE', `DELETE FROM c.t WHERE ${slowly} OR id > 0`],
  [
    'UPDATE .. FROM',
    `UPDATE c.t SET n = 4 FROM c.t a, c.t b WHERE (a.id + b.id + t.id)::TEXT = 'x' OR (a.id = 1 AND b.id = 1)`,
  ],
  [
    'DELETE .. USING',
    `DELETE FROM c.t USING c.t a, c.t b WHERE (a.id + b.id + t.id)::TEXT = 'x' OR (a.id = 1 AND b.id = 1)`,
  ],
  ['INSERT .. SELECT', `INSERT INTO c.into_me SELECT a.id, 1 ${endless} OR (b.id = 1 AND d.id = 1)`],
  ['CREATE TABLE AS', `CREATE TABLE c.copy AS SELECT a.id ${endless}`],
  [
    'data-modifying WITH',
    'WITH x AS (INSERT INTO c.into_me VALUES (12, 12) RETURNING id) ' +
      `SELECT COUNT(*) ${endless} OR a.id IN (SELECT id FROM x)`,
  ],
  ['followed by another statement', `SELECT COUNT(*) ${endless}; INSERT INTO c.into_me VALUES (7, 7)`],
  [
    'transaction',
    `BEGIN; INSERT INTO c.into_me VALUES (8, 8); UPDATE c.t SET n = 5 WHERE id < 100; SELECT COUNT(*) ${endless}` +
      '; COMMIT',
  ],
  [
    'transaction, INSERT .. SELECT',
    `BEGIN; INSERT INTO c.into_me VALUES (9, 9); INSERT INTO c.into_me SELECT a.id, 1 ${endless}; COMMIT`,
  ],
  [
    'transaction, UPDATE',
    `BEGIN; INSERT INTO c.into_me VALUES (10, 10); UPDATE c.t SET n = 6 WHERE ${slowly} OR id > 0; COMMIT`,
  ],
  [
    'transaction over both kinds of tables',
    'BEGIN; UPDATE c.big SET n = 7 WHERE id < 50; INSERT INTO c.into_me VALUES (11, 11); SELECT COUNT(*) ' +
      `${endless}; COMMIT`,
  ],
  ['read-only transaction', `BEGIN READ ONLY; SELECT COUNT(*) FROM c.t; SELECT COUNT(*) ${endless}; COMMIT`],
];

// Checks that the data is unchanged, no transaction is open, and other statements run without delay.
async function assertNoEffect(label: string): Promise<void> {
  const begin = Date.now();
  // This join runs in DuckDB.
  assert.equal(await root.value('SELECT COUNT(*) FROM c.t a JOIN c.into_me b ON a.id = b.id'), '0', label);
  assert.deepEqual(await root.rows('SELECT COUNT(*), SUM(n) FROM c.t'), [[String(rows), '0']], label);
  assert.deepEqual(await root.rows('SELECT id FROM c.into_me'), [['0']], label);
  assert.equal(await root.value('SELECT COUNT(*) FROM c.big WHERE n <> 0'), '0', label);
  assert.equal(await root.message('UPDATE c.into_me SET n = n + 1 WHERE id = 0'), 'Updated 1 row(s)', label);
  assert.deepEqual(await root.rows('SELECT transaction_id FROM system.transactions'), [], label);
  assert.ok(Date.now() - begin < 5000, `${label}: others waited ${Date.now() - begin} ms`);
  await root.fail('SELECT * FROM c.copy', ['TABLE_NOT_FOUND', 'SQL_EXECUTION_ERROR']);
}

function request(sql: string): string {
  const body = JSON.stringify({ sql });
  return (
    `POST /v1/api/sql HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nAuthorization: Bearer ` +
    `${root.token}\r\nContent-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`
  );
}
// Sends a statement and disconnects after `ms` milliseconds. Returns the number of response bytes received by then.
async function abandon(sql: string, ms: number, closeWith: 'end' | 'reset' = 'end'): Promise<number> {
  return await new Promise((done, fail) => {
    let bytes = 0;
    const socket = connect(server.port, '127.0.0.1', () => socket.write(request(sql)));
    socket.on('data', (chunk) => (bytes += chunk.length));
    socket.on('error', fail);
    setTimeout(() => {
      socket.off('error', fail).on('error', () => undefined);
      closeWith === 'end' ? socket.destroy() : socket.resetAndDestroy();
      done(bytes);
    }, ms);
  });
}

describe('KILL QUERY', { concurrency: false }, () => {
  const send = async (client: Client, id: string, sql: string) => {
    const reply = await client.post('/v1/api/sql', { sql }, { 'x-request-id': id });
    assert.equal(reply.headers.get('x-request-id'), id);
    return ((await reply.json()) as Reply).error;
  };
  const stateOf = async (id: string) =>
    String((await root.rows(`SELECT state FROM system.queries WHERE query_id = '${id}'`))[0]?.[0]);
  const list = (client: Client) =>
    client.objects("SELECT query_id, user_id, sql, state FROM system.queries WHERE query_id LIKE 'mine%' ORDER BY 1");
  test('cancels running and waiting queries, as their user or an admin', async () => {
    const ann = await server.createUser('ann');
    const ben = await server.createUser('ben');
    const forever = 'SELECT SUM(i % 7) FROM generate_series(1, 1000000000000) g(i)';
    const runs = send(ann, 'mine-1', `BEGIN; INSERT INTO c.into_me VALUES (8, 8); ${forever}; COMMIT`);
    await eventually(async () => assert.match(await stateOf('mine-1'), /running/));
    const waits = send(ann, 'mine-2', forever);
    await eventually(async () => assert.match(await stateOf('mine-2'), /waiting/));
    assert.deepEqual(await list(ben), []);
    assert.deepEqual(
      (await list(ann)).map((q) => [q.query_id, q.user_id, /VALUES \(\?, \?\)/.test(String(q.sql))]),
      [
        ['mine-1', 'ann', true],
        ['mine-2', 'ann', false],
      ],
    );
    await ben.fail("KILL QUERY 'mine-1'", 'SQL_EXECUTION_ERROR', /Query 'mine-1' not found/);
    assert.equal(await ann.message("KILL QUERY 'mine-1'"), 'Query killed: mine-1');
    assert.deepEqual(
      [(await runs)?.sqlstate, (await runs)?.message],
      ['57014', 'Statement 3 failed: canceling statement due to user request'],
    );
    assert.equal(await root.message("KILL QUERY 'mine-2'"), 'Query killed: mine-2');
    assert.equal((await waits)?.sqlstate, '57014');
    assert.deepEqual([await list(ann), await ann.rows('SELECT id FROM c.into_me')], [[], []]);
  });
});

describe('cancellation', { concurrency: false }, () => {
  // A disconnect and a timeout cancel a statement through the same checks, so only the long run tries both for each
  // workload.
  for (const [i, [name, sql]] of workloads.entries()) {
    const list = longIf(!['cross join', 'UPDATE', 'transaction'].includes(name));
    test(`client disconnect: ${name}`, { list: i % 2 === 0 ? list : 'qualify' }, async () => {
      const bytes = await abandon(sql, 350, name.length % 2 === 0 ? 'end' : 'reset');
      assert.equal(bytes, 0, 'the statement finished, so the workload is too small for this test');
      await waitUntilIdle(name);
      await assertNoEffect(name);
    });
    test(`statement timeout: ${name}`, { list: i % 2 === 0 ? 'qualify' : list }, async () => {
      const begin = Date.now();
      const reply = await root.sql(`SET statement_timeout = 300; ${sql}`);
      const took = Date.now() - begin;
      assert.equal(reply.status, 'error', `${name}: ${JSON.stringify(reply.results).slice(0, 300)}`);
      assert.equal(reply.http, 400, JSON.stringify(reply.error));
      assert.equal(reply.error!.code, 'SQL_EXECUTION_ERROR');
      assert.match(reply.error!.message, /canceling statement due to statement timeout$/);
      assertTiming(took < 3000, `${took} ms`);
      await waitUntilIdle(name);
      await assertNoEffect(name);
    });
  }

  test('a write transaction is aborted at the transaction timeout', async () => {
    const short = await Server.start({
      config: { 'execution.transaction_timeout_ms': 500, 'execution.query_threads': 1 },
    });
    try {
      const r = short.root();
      await r.all("CREATE NAMESPACE c; CREATE TABLE c.t (id BIGINT PRIMARY KEY, n INT) WITH (TYPE='USER')");
      const cross =
        'SELECT COUNT(*) FROM generate_series(1, 1000000) a(i), generate_series(1, 1000000) b(i) ' +
        "WHERE (a.i + b.i)::TEXT = 'x'";
      const begin = Date.now();
      await r.fail(`BEGIN; INSERT INTO c.t VALUES (1, 1); ${cross}; COMMIT`, 'SQL_EXECUTION_ERROR', /time/);
      assert.ok(Date.now() - begin < 5000);
      // The run times of many short statements add up and exceed the timeout.
      const one = (i: number) => `INSERT INTO c.t SELECT ${i} + x, 1 FROM generate_series(1, 30000) g(x) WHERE x = 1`;
      await r.fail(
        `BEGIN; ${Array.from({ length: 9000 }, (_, i) => one(i)).join(';')}; COMMIT`,
        'SQL_EXECUTION_ERROR',
        /time/,
      );
      assert.equal(await r.value('SELECT COUNT(*) FROM c.t'), '0');
    } finally {
      await short.stop();
    }
  });

  test('CREATE INDEX is canceled by a disconnect or a timeout', { list: 'qualify', timeout: 120_000 }, async () => {
    // The predicate makes the build take many seconds, so that it cannot complete while the client is leaving.
    const slowIndex = "INDEX of_big ON c.big (v, id, n) WHERE md5(repeat(v, 200)) <> ''";
    for (const unique of ['', 'UNIQUE ']) {
      assert.equal(await abandon(`CREATE ${unique}${slowIndex}`, 300), 0);
      await waitUntilIdle('CREATE INDEX');
      await eventually(async () =>
        assert.deepEqual(await root.rows("SELECT state FROM system.indexes WHERE index_name = 'of_big'"), []),
      );
      await root.ok("INSERT INTO c.big VALUES (-1, 'x', 0)");
      await root.ok('DELETE FROM c.big WHERE id = -1');
    }
    const begin = Date.now();
    await root.fail(
      `SET statement_timeout = 200; CREATE ${slowIndex}`,
      'SQL_EXECUTION_ERROR',
      /canceling statement due to statement timeout$/,
    );
    assertTiming(Date.now() - begin < 3000, `${Date.now() - begin} ms`);
    assert.deepEqual(await root.rows("SELECT index_name FROM system.indexes WHERE index_name = 'of_big'"), []);
    await root.ok('CREATE INDEX of_big ON c.big (v, id, n)');
    assert.equal(await root.value("SELECT COUNT(*) FROM c.big WHERE v = repeat(md5('77'), 6)"), '1');
    await root.ok('DROP INDEX c.of_big');
  });

  test('queued requests do not run after their clients disconnect', async () => {
    const holder = abandon(`SELECT COUNT(*) ${endless}`, 1200);
    await sleep(100); // gives the first request time to occupy the query thread, or at least to be queued
    const waiting = Array.from({ length: 30 }, (_, i) =>
      abandon(`SELECT COUNT(*) ${endless} OR a.id = -${i + 1}; INSERT INTO c.into_me VALUES (${100 + i}, 1)`, 500),
    );
    await Promise.all([holder, ...waiting]);
    await waitUntilIdle('30 queued requests');
    await assertNoEffect('30 queued requests');
  });

  test('other clients are served while many clients disconnect at once', {
    list: 'test-long',
    timeout: 120_000,
  }, async () => {
    let stop = false;
    let answered = 0;
    const others = Array.from({ length: 3 }, async (_, k) => {
      while (!stop) {
        await pace();
        assert.equal(
          await root.value(`SELECT v FROM c.t WHERE id = ${k + 1}`).then((v) => String(v).startsWith(`row ${k + 1}ab`)),
          true,
        );
        answered++;
      }
    });
    for (let round = 0; round < scaled(2) || (answered <= 50 && round < 20); round++) {
      await Promise.all(
        workloads.map(([, sql], i) => abandon(sql, 20 + ((i * 37 + round * 101) % 400), i % 2 === 0 ? 'end' : 'reset')),
      );
    }
    stop = true;
    await Promise.all(others);
    assert.ok(answered > 50, `${answered} responses in the meantime`);
    await waitUntilIdle('many disconnects');
    await eventually(async () => await assertNoEffect('many disconnects'));
  });
});
