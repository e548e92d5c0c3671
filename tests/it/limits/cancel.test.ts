// Tests that a statement is canceled when its client disconnects or its timeout expires. It must stop promptly at any
// stage and have no effect.
//
// Every kind of long-running work is tested with both causes. Three checks show that it has stopped: the server becomes
// idle after few further steps, the single query thread and the writer thread serve other requests, and none of the
// statement's writes are visible. bench/thresholds/cancel.test.ts measures the time.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client, Reply } from '../lib/http.js';
import { eventually, jitter, pace, scaled, seeded } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { ask, settle } from '../lib/settle.js';
import {
  beginRequest,
  endless,
  endlessTransaction,
  queryState,
  rows,
  slowIndex,
  startWithLargeTables,
  startWithShortTransactions,
  workloads,
} from '../lib/slow_statements.js';
import { describe, longIf, test } from '../lib/test.js';
import { workOf } from '../lib/work.js';

const clock = adjustableClock();
const random = seeded('cancel');
let server: Server;
let root: Client;
before(async () => {
  server = await startWithLargeTables(clock.env);
  root = server.root();
});
after(async () => {
  await server.stop();
});

async function waitUntilIdle(label: string): Promise<void> {
  clock.jump({ seconds: 1 }); // A timer polls for disconnects.
  await ask(server, 'settle'); // It has then run.
  const { steps } = await workOf(server, () => settle(server));
  assert.ok(steps < 500e6, `${label}: ${steps} further steps`); // The manual promises half a second.
}

// Checks that the data is unchanged, no transaction is open, and other statements run.
async function assertNoEffect(label: string): Promise<void> {
  // This join runs in DuckDB.
  assert.equal(await root.value('SELECT COUNT(*) FROM c.t a JOIN c.into_me b ON a.id = b.id'), '0', label);
  assert.deepEqual(await root.rows('SELECT COUNT(*), SUM(n) FROM c.t'), [[String(rows), '0']], label);
  assert.deepEqual(await root.rows('SELECT id FROM c.into_me'), [['0']], label);
  assert.equal(await root.value('SELECT COUNT(*) FROM c.big WHERE n <> 0'), '0', label);
  assert.equal(await root.message('UPDATE c.into_me SET n = n + 1 WHERE id = 0'), 'Updated 1 row(s)', label);
  assert.deepEqual(await root.rows('SELECT transaction_id FROM system.transactions'), [], label);
  await root.fail('SELECT * FROM c.copy', ['TABLE_NOT_FOUND', 'SQL_EXECUTION_ERROR']);
}

const stateOf = (id: string) => queryState(server, id);
const begin = (sql: string) => beginRequest(server, sql);

// Disconnects at a random stage of a statement. Returns the number of response bytes received by then.
async function abandon(sql: string, closeWith: 'end' | 'reset' = 'end'): Promise<number> {
  const request = begin(sql);
  await request.reaches(/running|waiting/);
  await jitter(random, 400);
  return request.leave(closeWith);
}

describe('KILL QUERY', { concurrency: false }, () => {
  const send = async (client: Client, id: string, sql: string) => {
    const reply = await client.post('/v1/api/sql', { sql }, { 'x-request-id': id });
    assert.equal(reply.headers.get('x-request-id'), id);
    return ((await reply.json()) as Reply).error;
  };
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
      const bytes = await abandon(sql, name.length % 2 === 0 ? 'end' : 'reset');
      assert.equal(bytes, 0, 'the statement finished, so the workload is too small for this test');
      await waitUntilIdle(name);
      await assertNoEffect(name);
    });
    test(`statement timeout: ${name}`, { list: i % 2 === 0 ? 'qualify' : list }, async () => {
      const reply = await root.sql(`SET statement_timeout = 300; ${sql}`);
      assert.equal(reply.status, 'error', `${name}: ${JSON.stringify(reply.results).slice(0, 300)}`);
      assert.equal(reply.http, 400, JSON.stringify(reply.error));
      assert.equal(reply.error!.code, 'SQL_EXECUTION_ERROR');
      assert.match(reply.error!.message, /canceling statement due to statement timeout$/);
      await waitUntilIdle(name);
      await assertNoEffect(name);
    });
  }

  test('a write transaction is aborted at the transaction timeout', async () => {
    await using short = await startWithShortTransactions();
    const r = short.root();
    await r.fail(endlessTransaction, 'SQL_EXECUTION_ERROR', /time/);
    // The run times of many short statements add up and exceed the timeout.
    const one = (i: number) => `INSERT INTO c.t SELECT ${i} + x, 1 FROM generate_series(1, 30000) g(x) WHERE x = 1`;
    await r.fail(
      `BEGIN; ${Array.from({ length: 9000 }, (_, i) => one(i)).join(';')}; COMMIT`,
      'SQL_EXECUTION_ERROR',
      /time/,
    );
    assert.equal(await r.value('SELECT COUNT(*) FROM c.t'), '0');
  });

  test('CREATE INDEX is canceled by a disconnect or a timeout', { list: 'qualify', timeout: 120_000 }, async () => {
    for (const unique of ['', 'UNIQUE ']) {
      assert.equal(await abandon(`CREATE ${unique}${slowIndex}`), 0);
      await waitUntilIdle('CREATE INDEX');
      await eventually(async () =>
        assert.deepEqual(await root.rows("SELECT state FROM system.indexes WHERE index_name = 'of_big'"), []),
      );
      await root.ok("INSERT INTO c.big VALUES (-1, 'x', 0)");
      await root.ok('DELETE FROM c.big WHERE id = -1');
    }
    await root.fail(
      `SET statement_timeout = 200; CREATE ${slowIndex}`,
      'SQL_EXECUTION_ERROR',
      /canceling statement due to statement timeout$/,
    );
    assert.deepEqual(await root.rows("SELECT index_name FROM system.indexes WHERE index_name = 'of_big'"), []);
    await root.ok('CREATE INDEX of_big ON c.big (v, id, n)');
    assert.equal(await root.value("SELECT COUNT(*) FROM c.big WHERE v = repeat(md5('77'), 6)"), '1');
    await root.ok('DROP INDEX c.of_big');
  });

  test('queued requests do not run after their clients disconnect', async () => {
    const holder = begin(`SELECT COUNT(*) ${endless}`);
    await holder.reaches(/running/);
    const waiting = Array.from({ length: 30 }, (_, i) =>
      begin(`SELECT COUNT(*) ${endless} OR a.id = -${i + 1}; INSERT INTO c.into_me VALUES (${100 + i}, 1)`),
    );
    await Promise.all(waiting.map((request) => request.reaches(/waiting|running/)));
    [...waiting, holder].forEach((request) => request.leave());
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
        workloads.map(async ([, sql], i) => {
          const request = begin(sql);
          await jitter(random, 420);
          request.leave(i % 2 === 0 ? 'end' : 'reset');
        }),
      );
    }
    stop = true;
    await Promise.all(others);
    assert.ok(answered > 50, `${answered} responses in the meantime`);
    await waitUntilIdle('many disconnects');
    await eventually(async () => await assertNoEffect('many disconnects'));
  });
});
