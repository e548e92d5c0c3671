// One user sends deep, wide and repeated statements (it/lib/growth.ts) over HTTP, the PostgreSQL protocol and MCP to a
// server that is limited to 1 GB. The server must survive, and another user's INSERT must stay below 50 ms at p99.
//
// It runs for KL_IT_SCALE minutes: KL_IT_SCALE=30 is the full test.
// Runs alone: it times statements.
// Also in qualify: scenarios KL_IT_SCALE=3
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { Hostile, startTarget } from '../it/lib/hostile.js';
import { scaled, seeded } from '../it/lib/random.js';
import { isSanitized } from '../it/lib/server.js';

const RUN_MS = scaled(60_000);
const CONNECTIONS = 3;
const MAX_SQL_BYTES = 900_000;
const STATEMENT_MS = 2000;
// A response that takes this long means that some stage of query processing ignores the statement timeout.
const LATE_MS = 60_000;

// The second user runs on its own thread, so that generating statements and reading results does not delay it. It posts
// the durations of its INSERTs at the end of the run.
const neighborScript = `
  const { parentPort, workerData: { url, token, end } } = require('node:worker_threads');
  (async () => {
    const durations = [];
    while (Date.now() < end) {
      const start = performance.now();
      const reply = await fetch(url + '/v1/api/sql', {
        method: 'POST',
        headers: { 'content-type': 'application/json', authorization: 'Bearer ' + token },
        body: JSON.stringify({ sql: 'INSERT INTO big.log VALUES (1)' }),
      });
      const text = await reply.text();
      if (!reply.ok) throw new Error('an INSERT of the second user failed: ' + text);
      durations.push(performance.now() - start);
      await new Promise((done) => setTimeout(done, 20)); // sets the rate of the INSERTs
    }
    parentPort.postMessage(durations);
  })();`;

test('no statement crashes the server or delays another user', { timeout: RUN_MS + 5 * LATE_MS }, async (t) => {
  const random = seeded('generator');
  const { server, user } = await startTarget({
    'execution.statement_timeout_ms': STATEMENT_MS,
    'logging.slow_statement_ms': 0,
  });
  const { url, token } = await server.createUser('neighbour');
  let end = Date.now() + RUN_MS;
  const worker = new Worker(neighborScript, { eval: true, workerData: { url, token, end } });
  const timed = once(worker, 'message');
  t.after(async () => {
    // After a failure, the other clients stop too.
    end = 0;
    await Promise.all([worker.terminate(), server.kill()]);
  });

  let [sent, succeeded] = [0, 0];
  const attack = async () => {
    const hostile = await Hostile.connect(server, user, random, MAX_SQL_BYTES);
    while (Date.now() < end) {
      const { protocol, sql } = hostile.next();
      const start = Date.now();
      const error = await hostile.send(protocol, sql);
      // As in PostgreSQL, each statement of a simple Query message has its own timeout.
      const lateMs = LATE_MS + (protocol === 'query' ? STATEMENT_MS * (sql.split(';').length - 1) : 0);
      assert.ok(Date.now() - start < lateMs, `${Date.now() - start} ms over ${protocol}: ${sql.slice(0, 2000)}`);
      sent++;
      succeeded += error === undefined ? 1 : 0;
    }
    hostile.close();
  };
  const [[durations]] = await Promise.all([timed, ...Array.from({ length: CONNECTIONS }, attack)]).catch((cause) => {
    throw new Error(`the server is ${server.alive() ? 'running' : 'down'}:\n${server.log()}`, { cause });
  });
  await server.stop();

  const sorted = (durations as number[]).sort((a, b) => a - b);
  const [median, p99, longest] = [0.5, 0.99, 1].map((share) => sorted[Math.ceil(share * sorted.length) - 1].toFixed(1));
  console.log(
    `${sent} statements, ${succeeded} without an error; ${sorted.length} INSERTs of the second user: ` +
      `median ${median} ms, p99 ${p99} ms, longest ${longest} ms`,
  );
  assert.ok(succeeded > sent / 10, 'too few statements reached execution');
  assert.ok(isSanitized || Number(p99) < 50, `p99 is ${p99} ms`);
});
