// Tests that the encoding of a result respects the budget of an event loop and the statement timeout, and that a result
// which the query pool encodes again arrives exactly once.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { brief, query, Wire } from '../lib/wire.js';
import { assertInPool } from '../lib/work.js';

/** Returns a small value whose text has about 4^depth bytes. */
const nested = (depth: number) => `${'ARRAY[ROW('.repeat(depth)}'"'${')]'.repeat(depth)}`;
/** Returns an array that takes long to print, although its text is short. */
const floats = (n: number) => `ARRAY(SELECT 0.5::float8 FROM generate_series(1, ${n}))`;

const clock = adjustableClock();
let server: Server, eve: Client, wire: Wire, agent: Agent;
before(async () => {
  server = await Server.start({ env: clock.env, config: { 'performance.write_timeout': 0 } });
  await server.root().ok('CREATE USER TABLE t (id INT PRIMARY KEY, n INT, v FLOAT8[])');
  eve = await server.createUser('eve');
  await eve.ok(`INSERT INTO t SELECT i, 0, ${floats(10_000)} FROM generate_series(1, 8) g(i)`);
  wire = await Wire.connect(server, { user: 'eve' });
  agent = await Agent.create(eve);
});
after(() => {
  wire.close();
  return server.stop();
});

test('a small value with a long text is not printed on an event loop', async () => {
  const write = (depth: number) => `UPDATE t SET n = n + 1 WHERE id = 1 RETURNING ${nested(depth)}`;
  for (const action of [
    () => wire.rows(`SELECT ${nested(12)}`),
    () => wire.rows(`SELECT ${nested(12)} FROM t a JOIN t b USING (id) WHERE id = 1`),
    () => wire.rows(write(12)),
    () => wire.rows(`BEGIN; ${write(12)}; COMMIT`),
    () => agent.rows(`SELECT ${nested(10)}`),
    () => agent.write(write(10)),
  ]) {
    await assertInPool(server, action);
  }
});

test('a result that exhausts the budget after some rows has each row once', async () => {
  const ids = (rows: unknown[][]) => rows.map((row) => Number(row[0])).sort();
  const all = [1, 2, 3, 4, 5, 6, 7, 8];
  const write = 'UPDATE t SET n = n + 1 WHERE TRUE RETURNING id, v';
  await eve.ok('UPDATE t SET n = 0 WHERE TRUE');
  for (const sql of ['SELECT id, v FROM t', 'SELECT id, a.v FROM t a JOIN t b USING (id)', write]) {
    assert.deepEqual(ids(await eve.rows(sql)), all);
    assert.deepEqual(ids(await wire.rows(sql)), all);
    for (const script of [`SELECT 10; ${sql}; SELECT 20`, `BEGIN; SELECT 10; ${sql}; SELECT 20; COMMIT`]) {
      const results = (await eve.all(script)).filter((result) => result.rows?.length);
      assert.deepEqual(
        results.map((result) => ids(result.rows!)),
        [[10], all, [20]],
      );
    }
  }
  assert.deepEqual(await eve.rows('SELECT DISTINCT n FROM t'), [[4]]);
  assert.deepEqual(ids(await agent.rows('SELECT id, v[1:200] FROM t')), all);
});

test('the timeout interrupts the encoding, and the error states if the write has committed', async () => {
  const columns = Array(1200).fill('v').join();
  await eve.ok(`INSERT INTO t VALUES (9, 0, ${floats(20_000)})`);
  await wire.rows('SET statement_timeout = 500');
  await assert.rejects(wire.rows(`SELECT ${columns} FROM t WHERE id = 9`), /57014/);

  await wire.rows("SET statement_timeout = '10min'");
  const rejected = assert.rejects(
    wire.rows(`UPDATE t SET n = 1 WHERE id = 9 RETURNING ${columns}`),
    /54000 .*has committed.*statement timeout/,
  );
  await eventually(async () => assert.equal(await eve.value('SELECT n FROM t WHERE id = 9'), 1));
  clock.jump({ minutes: 11 });
  await rejected;
});

/** Returns a COPY whose query is fast, and whose output has 100 kB for each row. */
const copyNulls = (rows: number, format: string) =>
  `COPY (SELECT NULL FROM generate_series(1, ${rows})) TO STDOUT (FORMAT ${format}, NULL '${'n'.repeat(100_000)}')`;

/** Reads a response without retaining it. Returns the number of COPY lines, and the error or command tag. */
async function readCopy(): Promise<[number, string]> {
  let [lines, outcome] = [0, ''];
  for (let m = await wire.next(); m!.letter !== 'Z'; m = await wire.next()) {
    lines += Number(m!.letter === 'd');
    outcome = 'EC'.includes(m!.letter) ? brief(m!) : outcome;
  }
  return [lines, outcome];
}

test('the timeout includes the formatting of COPY TO and FETCH', async () => {
  await wire.rows('SET statement_timeout = 100');
  for (const format of ['text', 'csv']) {
    wire.send(query(copyNulls(20_000, format)));
    assert.match((await readCopy())[1], /57014/);
  }

  await wire.rows('RESET statement_timeout');
  await wire.rows('BEGIN; DECLARE c BINARY CURSOR FOR SELECT v FROM t, generate_series(1, 50)');
  await assert.rejects(wire.rows('SET LOCAL statement_timeout = 50; FETCH ALL c'), /57014 .*statement timeout/);
  await wire.rows('ROLLBACK');
});

test('the timeout of COPY TO excludes the waits for the client', async () => {
  await wire.rows("SET statement_timeout = '10min'");
  wire.send(query(copyNulls(300, 'text')));
  await wire.until('H');
  wire.socket.pause();
  await clock.advance({ minutes: 11 }, server);
  wire.socket.resume();
  const [lines, outcome] = await readCopy();
  assert.equal(lines, 300);
  assert.match(outcome, /COPY 300/);
});
