// Checks that every function, operator and cast respects the budget of an event loop, the statement timeout and the
// memory limit, whatever its arguments. It measures CPU time and resident memory, and so finds work that is not counted.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { before, describe, test } from 'node:test';
import { expression } from '../../tests/it/lib/costly.js';
import {
  check,
  checkGeneratedCalls,
  LARGE,
  MEMORY_BYTES,
  named,
  read,
  send,
  server,
  wire,
} from '../../tests/it/lib/costly_calls.js';
import { Agent } from '../../tests/it/lib/mcp.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { bind, copyData, copyDone, execute, int16, int32, parse, query, sync } from '../../tests/it/lib/wire.js';
import { Socket } from '../../tests/it/lib/ws.js';

const SHARED_MS = 30; // time on event loops and writer threads
// Time after the timeout. It corresponds to half a second for a value that fills half of a statement's memory.
const LATE_MS = 62;

// Returns the limits that `action` exceeds, and its SQLSTATE. Only an excess that occurs three times counts, because
// background work also uses CPU time and memory.
async function measure(
  timeoutMs: number,
  action: () => Promise<string>,
  attempts = 3,
): Promise<{ excess: string; state: string }> {
  const usage = () => [
    (server.threadCpuNs('loop') + server.threadCpuNs('writer')) / 1e6,
    server.cpuMs(),
    Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) * 1024,
  ];
  await wire.rows(`SET statement_timeout = ${timeoutMs}`);
  writeFileSync(`/proc/${server.pid}/clear_refs`, '5'); // resets VmHWM, the peak of the resident memory
  const start = usage();
  const state = await action();
  const [shared, total, bytes] = usage().map((value, i) => Math.round(value - start[i]));
  await wire.rows('RESET statement_timeout');

  const excess = [
    shared > SHARED_MS && `${shared} ms on loops and writers`,
    timeoutMs > 0 && total > timeoutMs + LATE_MS && `${total} ms with a timeout of ${timeoutMs} ms`,
    bytes > 1.5 * MEMORY_BYTES && `${bytes >> 20} MiB`,
  ]
    .filter(Boolean)
    .join(', ');
  return excess && attempts > 1 ? measure(timeoutMs, action, attempts - 1) : { excess, state };
}

test('generated calls respect their limits', () => checkGeneratedCalls(measure));

describe('known expensive work', () => {
  const calls: [sql: string, ...samples: string[]][] = [
    ['greatest(@0, @0, @0, @0, @0, @0, @0, @0) IS NULL', 'empty_strings'],
    ['to_char(now(), @0)', 'time_format'],
    ['@0::text', 'doubles'],
    ['@0 LIKE @0', 'accents'],
    ['@0 @> @0', 'json_arrays'],
    ["highlight(@0, 'a')", 'accents'],
    ['websearch_to_tsquery(@0)', 'quotes'],
    ["'a' SIMILAR TO @0", 'words'],
  ];
  for (const [sql, ...names] of calls) {
    test(sql, async () => assert.equal(await check(measure, expression(sql), names.map(named)), ''));
  }

  async function assertWithinLimits(timeoutMs: number, state: RegExp, ...messages: Buffer[]): Promise<void> {
    const result = await measure(timeoutMs, () => send(...messages));
    assert.equal(result.excess, '');
    assert.match(result.state, state);
  }
  const succeeds = /^$/;
  const timesOut = /57014/;

  test('comparisons leave the writer thread', async () => {
    await read(named('empty_strings'), 300_000);
    const sql = `UPDATE s_empty_strings SET v = NULL WHERE n = 300000 AND (${'v < v OR '.repeat(80)}false)`;
    await assertWithinLimits(0, succeeds, query(sql));
  });

  test('a live query and RETURNING print a large array in the query pool', async () => {
    const socket = await Socket.open(await server.login('eve'));
    const messages: string[] = [];
    socket.onMessage = (message) => void messages.push(JSON.stringify(message));
    socket.subscribe('s', 'SELECT * FROM s_doubles WHERE n < 0');
    await eventually(() => assert.match(messages.join(), /subscription_ack/));
    const value = "string_to_array(repeat('1.234567890123e-310,', 20000) || '42', ',')::float8[]";
    await assertWithinLimits(
      0,
      succeeds,
      query(`INSERT INTO s_doubles VALUES (-1 - random() * 1e9, ${value}) RETURNING v`),
    );
    await eventually(() => assert.match(messages.join(), /e-310,42\]/));
    socket.drop();
  });

  test('printing a result stops at the timeout', async () => {
    const select = `SELECT ${await read(named('doubles'), LARGE)}`;
    await assertWithinLimits(50, timesOut, query(select));
    await assertWithinLimits(50, timesOut, query(`INSERT INTO s_doubles VALUES (1, NULL); ${select}; SELECT 1`));
  });

  test('return values and stored responses do not hold a shared thread', async () => {
    await server.root().ok(`CREATE FUNCTION echo(a float8[]) RETURNS float8[] LANGUAGE plpgsql
      AS 'BEGIN DELETE FROM s_count WHERE n = 0; RETURN a; END'`);
    const value = "string_to_array(repeat('1.234567890123e-310,', 20000) || '1', ',')::float8[]";
    await assertWithinLimits(0, succeeds, query(`SELECT echo(${value})`));

    const eve = await server.login('eve');
    const post = (sql: string, headers = {}) =>
      measure(0, async () => `${(await eve.post('/v1/api/sql', { sql }, headers)).status}`);
    assert.deepEqual(await post(`SELECT echo(${value})`), { excess: '', state: '200' });
    const insert = `INSERT INTO s_count VALUES (0) RETURNING ${value}`;
    assert.deepEqual(await post(insert, { 'Idempotency-Key': 'k' }), { excess: '', state: '200' });
  });

  test('an assignment in PL/pgSQL stops at the timeout', async () => {
    const sql = `DO $$DECLARE t text; BEGIN t := ${await read(named('doubles'), LARGE)}; END$$`;
    await assertWithinLimits(50, timesOut, query(sql));
  });

  // Printing a subnormal number is very slow.
  const subnormals = (n: number) =>
    Buffer.concat([...[1, 0, 701, n, 1].map(int32), Buffer.alloc(12 * n, '00000008000123456789abcd', 'hex')]);
  const call = (oid: number, value: Buffer | string) => [
    parse('SELECT cardinality($1)', '', [oid]),
    bind([value]),
    execute(),
    sync,
  ];

  test('array parameters are converted in the query pool', async () => {
    await assertWithinLimits(0, succeeds, ...call(1022, subnormals(20_000)));
    await assertWithinLimits(30, timesOut, ...call(1022, subnormals(200_000)));
    await assertWithinLimits(0, succeeds, ...call(3807, `{${`${'['.repeat(500)}${']'.repeat(500)},`.repeat(300)}1}`));
    assert.match((await wire.exec(...call(1022, subnormals(400_000)))).join(), /^1,E/);
  });

  test('COPY and binary cursors convert arrays in the query pool', async () => {
    const array = subnormals(20_000);
    const header = Buffer.from('PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0', 'latin1');
    const data = copyData(Buffer.concat([header, int16(2), int32(4), int32(0), int32(array.length), array]));
    const copy = query('DELETE FROM s_doubles WHERE n = 0; COPY s_doubles FROM STDIN BINARY');
    await assertWithinLimits(0, succeeds, copy, data, copyDone);
    assert.equal(await wire.value('SELECT cardinality(v) FROM s_doubles WHERE n = 0'), '20000');

    const select = `SELECT ${await read(named('empty_strings'), 1_000_000)}`;
    await assertWithinLimits(0, succeeds, query(`COPY (${select}) TO STDOUT BINARY`));
    await assertWithinLimits(0, succeeds, query(`BEGIN; DECLARE c BINARY CURSOR FOR ${select}; FETCH c; COMMIT`));
  });
});

describe('routines', () => {
  const bodies = {
    spin: 'LOOP END LOOP',
    stubborn: 'LOOP BEGIN PERFORM 1 / (a - a); EXCEPTION WHEN OTHERS THEN CONTINUE; END; END LOOP',
    branching: 'IF a < 12 THEN FOR i IN 1..9 LOOP PERFORM branching(a + 1); END LOOP; END IF',
    dynamic: "LOOP EXECUTE 'SELECT count(*) FROM spun WHERE id = $1' USING a; END LOOP",
  };
  const plpgsql = (header: string, body: string) =>
    `CREATE FUNCTION ${header} LANGUAGE plpgsql AS $$ DECLARE s text; BEGIN ${body}; END $$`;
  const schema = [
    'CREATE USER TABLE spun (id INT PRIMARY KEY, v INT)',
    ...Object.entries(bodies).map(([name, body]) => plpgsql(`${name}(a int) RETURNS int`, `${body}; RETURN 1`)),
    plpgsql('flood() RETURNS SETOF text', "LOOP RETURN NEXT repeat('x', 100000); END LOOP"),
    plpgsql('deep() RETURNS int', "EXECUTE 'SELECT deep() + 1'; RETURN 1"),
    plpgsql('hoard(a int) RETURNS int', "FOR i IN 1..3 LOOP s := repeat('x', a); END LOOP; RETURN hoard(a) + 1"),
    plpgsql('churn(a int) RETURNS int', "FOR i IN 1..2000 LOOP s := repeat('0123456789', a); END LOOP; RETURN 1"),
    plpgsql('forget(a int) RETURNS int', 'DELETE FROM spun WHERE id = a; RETURN 1'),
    plpgsql('poll() RETURNS int', 'FOR i IN 1..30000 LOOP PERFORM count(*) FROM spun WHERE id = 1; END LOOP; RETURN 1'),
    plpgsql('spin_row() RETURNS trigger', 'LOOP END LOOP'),
    'CREATE TRIGGER b BEFORE INSERT ON spun FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION spin_row()',
    'CREATE TRIGGER a AFTER INSERT ON spun FOR EACH ROW WHEN (NEW.id = 2) EXECUTE FUNCTION spin_row()',
    'CREATE USER TABLE checked (id INT PRIMARY KEY CHECK (spin(id) = 1), v INT DEFAULT spin(1))',
    'CREATE TABLE guarded (id INT PRIMARY KEY); INSERT INTO guarded VALUES (1)',
    'CREATE POLICY p ON guarded USING (spin(id) = 1)',
  ].join(';');
  const calls = Object.keys(bodies).flatMap((name) => [`SELECT ${name}(1)`, `INSERT INTO spun VALUES (0, ${name}(1))`]);
  before(() => server.root().all(schema));

  async function expect(timeoutMs: number, state: RegExp, sql: string) {
    const result = await measure(timeoutMs, () => send(query(sql)));
    assert.equal(result.excess, '', sql);
    assert.match(result.state, state, sql);
  }

  test('an endless loop stops at the timeout, and does not hold a shared thread', async () => {
    const rows = [
      'spun VALUES (1)',
      'spun VALUES (2)',
      'checked VALUES (1)',
      'checked VALUES (1, 1)',
      'guarded VALUES (2)',
    ];
    const blocks = Object.values(bodies).map((body) => `DO $$ DECLARE a int := 1; BEGIN ${body}; END $$`);
    for (const sql of [...calls, ...rows.map((row) => `INSERT INTO ${row}`), ...blocks, 'SELECT * FROM guarded']) {
      await expect(60, /57014/, sql);
    }
  });

  test('an endless loop fails where no timeout applies', async () => {
    assert.equal((await server.root().sql('ALTER TABLE guarded ADD CHECK (spin(id) = 1)')).error?.sqlstate, '23514');
    const socket = await Socket.open(await server.login('eve'));
    const messages: string[] = [];
    socket.onMessage = (message) => void messages.push(JSON.stringify(message));
    socket.subscribe('s', 'SELECT * FROM guarded', { last_rows: 1 });
    await eventually(() => assert.match(messages.join(), /CPU limit/));
    socket.drop();
  });

  test('iterations release their memory, and nested calls share one limit', async () => {
    await expect(0, /^$/, 'SELECT churn(10000)');
    await expect(
      0,
      /^$/,
      "DO $$ DECLARE s text; BEGIN FOR i IN 1..2000 LOOP s := repeat('0123456789', 9000 + i); END LOOP; END $$",
    );
    await expect(0, /54000|53200/, 'SELECT count(*) FROM flood()');
    await expect(0, /54000|53200/, 'SELECT hoard(4000000) + 1');
    assert.equal(await send(query('DO $$ BEGIN FOR i IN 1..2500 LOOP PERFORM forget(i); END LOOP; END $$')), '');
    await expect(0, /^$/, 'SELECT poll() + 1');
    await expect(0, /54001/, 'SELECT deep()');
  });

  test("the timeout also applies to an agent and to a tenant's service account", async (t) => {
    const other = await Server.start();
    t.after(() => other.stop());
    await other.root().all(schema);
    const agent = await Agent.create(await other.createUser('acme-eve'));
    await other.createUser('acme', 'service');
    await other.root().ok("ALTER USER acme FOR 'acme-%'");
    other.configure({ 'execution.statement_timeout_ms': 50 });
    await other.restart();
    const tenant = await other.login('acme');
    for (const sql of calls) {
      await assert.rejects(
        sql === 'SELECT spin(1)' || sql === 'SELECT stubborn(1)' ? agent.rows(sql) : agent.write(sql),
        /timeout/i,
        sql,
      );
      assert.equal((await tenant.sql(`EXECUTE AS USER 'acme-eve' (${sql})`)).error?.sqlstate, '57014', sql);
    }
  });
});
