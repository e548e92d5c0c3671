// Tests that every function, operator and cast respects the budget of an event loop, the statement timeout and the
// memory limit, whatever its arguments. `make test-long` checks all forms of ../lib/costly.ts, and other runs
// check a sample. KL_IT_FORMS selects forms by a regular expression.
//
// The tests measure CPU time, which other load on the machine does not increase much.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { expression, fillersFor, readForms, samples, samplesFor, type Form, type Sample } from '../lib/costly.js';
import { Agent } from '../lib/mcp.js';
import { eventually, long, quick, seeded } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { bind, copyData, copyDone, execute, int16, int32, parse, PASSWORD, query, sync, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const TINY = 32;
const MEDIUM = 8000;
const LARGE = 4_000_000;
const MEMORY_BYTES = 64 << 20;
const SHARED_MS = 30; // time on event loops and writer threads
// Time after the timeout. It corresponds to half a second for a value that fills half of a statement's memory.
const LATE_MS = 62;

let server: Server;
let wire: Wire;
before(async () => {
  const config = { 'limits.user_memory_bytes': MEMORY_BYTES, 'execution.statement_timeout_ms': 0 };
  const limits = { 'logging.slow_statement_ms': 0, 'execution.max_parameter_size_bytes': 512 << 10 };
  server = await Server.start({ config: { ...config, ...limits } });
  await server.createUser('eve');
  const tables = samples.map((s) => `CREATE TABLE s_${s.name} (n INT PRIMARY KEY, v ${s.type}) WITH (TYPE = 'USER')`);
  await server.root().all(tables.join(';'));
  wire = await Wire.connect(server, { user: 'eve', password: PASSWORD });
  await wire.rows("SET timezone = 'Europe/London'");
});
after(() => {
  wire.close();
  return server.stop();
});

const stored = new Set<string>();
// Returns a subquery for a sample of about `bytes` bytes, which is stored on first use.
async function read(sample: Sample, bytes: number): Promise<string> {
  const sql = `(SELECT v FROM s_${sample.name} WHERE n = ${bytes})`;
  if (!stored.has(sql)) {
    // Computing a large sample can need more memory than Eve may use.
    const insert = `INSERT INTO s_${sample.name} VALUES (${bytes}, ${sample.sql.replace(/\bn\b/g, `${bytes}`)})`;
    await server.root().ok(`EXECUTE AS USER 'eve' (${insert})`);
    stored.add(sql);
  }
  return sql;
}
const named = (name: string) => samples.find((sample) => sample.name === name)!;

type Argument = Sample | string;
async function statement(form: Form, args: Argument[], bytes: number, rows: number): Promise<string> {
  const columns = ['1'];
  for (const sample of new Set(args.filter((arg) => typeof arg !== 'string'))) {
    columns.push(`${await read(sample, bytes)} AS v_${sample.name}`);
  }
  // An argument depends on the row, so that the form is evaluated for each one.
  const texts = args.map((arg) => (typeof arg === 'string' ? arg : `CASE WHEN g > 0 THEN v_${arg.name} END`));
  return form.sql
    .replaceAll('FROM input', `FROM (SELECT ${columns} OFFSET 0) t, generate_series(1, ${rows}) g`)
    .replace(/@(\d)/g, (_, i) => texts[i]);
}

// Sends messages, and returns the SQLSTATE of their error, or an empty string.
async function send(...messages: Buffer[]): Promise<string> {
  wire.send(...messages);
  const error = (await wire.until()).find((m) => m.letter === 'E');
  return error ? /\0C(\w{5})\0/.exec(error.body.toString())![1] : '';
}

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
    .filter((text) => text && !isSanitized)
    .join(', ');
  return excess && attempts > 1 ? measure(timeoutMs, action, attempts - 1) : { excess, state };
}

// Returns the limits that a call exceeds, if it is repeated on medium values or runs once on large ones.
async function check(form: Form, args: Argument[]): Promise<string> {
  const repeated = query(await statement(form, args, MEDIUM, 2000));
  let { excess } = await measure(SHARED_MS + 10, () => send(repeated));

  // Each timeout interrupts a later phase of the call.
  const once = query(await statement(form, args, LARGE, 1));
  for (let ms = 25, state = '57014'; !excess && state === '57014' && ms <= 225; ms *= 3) {
    ({ excess, state } = await measure(ms, () => send(once)));
  }
  return excess && `${form.sql} with ${args.map((arg) => (typeof arg === 'string' ? arg : arg.name))}: ${excess}`;
}

const product = (lists: Argument[][]): Argument[][] =>
  lists.reduce<Argument[][]>((all, list) => all.flatMap((args) => list.map((arg) => [...args, arg])), [[]]);

// Returns up to `most` of the argument lists for which the form succeeds on tiny values. If there is none, returns one
// whose types fit, because reaching an error can be slow too.
async function fitting(form: Form, lists: Argument[][], most: number): Promise<Argument[][]> {
  const succeeding: Argument[][] = [];
  let failing: Argument[][] = [];
  for (const args of lists.slice(0, 60)) {
    const state = await send(query(await statement(form, args, TINY, 1)));
    assert.notEqual(state, 'XX000', form.sql);
    if (state === '' && succeeding.push(args) === most) {
      break;
    }
    failing = failing.length > 0 || /^(42|0A)/.test(state) ? failing : [args];
  }
  return succeeding.length > 0 ? succeeding : failing;
}

// Returns calls with the sample at one position. The other arguments are small, or are samples too.
async function callsWith(form: Form, position: number, sample: Sample): Promise<Argument[][]> {
  const choose = (others: (letter: string) => Argument[]) =>
    product([...form.letters].map((letter, i) => (i === position ? [sample] : others(letter))));
  const similar = (letter: string) => {
    const large = [sample, named('key_path'), named('count')].filter((s) => samplesFor(letter).includes(s));
    return [...large, fillersFor(letter)[0]];
  };
  const calls = await fitting(form, choose(fillersFor), 2);
  return position === 0 && form.letters.length > 1 ? [...calls, ...(await fitting(form, choose(similar), 1))] : calls;
}

test('generated calls respect their limits', async () => {
  const selection = process.env.KL_IT_FORMS;
  const all = readForms()
    .filter((form) => new RegExp(selection ?? '').test(form.sql))
    .flatMap((form) => {
      const pairs = [...form.letters].flatMap((letter, i) => samplesFor(letter).map((sample) => [i, sample] as const));
      return pairs.length > 0
        ? pairs.map((pair) => ({ form, calls: () => callsWith(form, ...pair) }))
        : [{ form, calls: () => fitting(form, product([...form.letters].map(fillersFor)), 1) }];
    });
  const random = seeded('cost');
  const chosen = long || selection ? all : Array.from({ length: quick ? 20 : 60 }, () => random.pick(all));

  const failures: string[] = [];
  let checked = 0;
  for (const { form, calls } of chosen) {
    for (const args of await calls()) {
      const failure = await check(form, args);
      checked++;
      if (failure) {
        console.log(failure);
        failures.push(failure);
      }
    }
  }
  console.log(`${checked} calls`);
  assert.ok(checked > chosen.length / 10, 'too few generated calls are valid');
  assert.deepEqual(failures, []);
});

describe('known expensive work', { list: 'test-long' }, () => {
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
    test(sql, async () => assert.equal(await check(expression(sql), names.map(named)), ''));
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

describe('routines', { list: 'test-long' }, () => {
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
