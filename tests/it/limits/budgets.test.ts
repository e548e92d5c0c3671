// Tests that every stage of a statement has a budget: binding, execution on an event loop or a writer thread, and
// output.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Hostile, startTarget } from '../lib/hostile.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { describe, test } from '../lib/test.js';
import { bind, execute, parse, PASSWORD, query, sync, Wire } from '../lib/wire.js';
import { assertInPool, workOf } from '../lib/work.js';
import { Socket, type Message } from '../lib/ws.js';

let server: Server;
let user: Client;
before(async () => {
  ({ server, user } = await startTarget({
    'execution.statement_timeout_ms': 0,
    'limits.user_memory_bytes': 48 << 20,
    'limits.max_result_bytes': 16 << 20,
    'logging.slow_statement_ms': 0,
  }));
});
after(() => server.stop());

const list = (n: number, item: (i: number) => string, separator = ', ') =>
  Array.from({ length: n }, (_, i) => item(i + 1)).join(separator);
const nested = (n: number, form: string, core: string): string =>
  n === 0 ? core : form.split('@').join(nested(n - 1, form, core));
const connect = () => Wire.connect(server, { user: 'hostile', password: PASSWORD });

describe('the expanded size of a query', () => {
  const tooLarge = /at most 32767 columns/;
  const source = `SELECT a FROM big.small GROUP BY ROLLUP (a)`;
  const stars = nested(30, 'SELECT *, * FROM (@) s', source);
  const rejected: Record<string, [sql: string, error: RegExp]> = {
    stars: [stars, tooLarge],
    'WITH inside WITH': [nested(40, 'WITH c AS (@) SELECT x.* FROM c x, c y', source), /at most 128 tables/],
    'rows inside rows': [nested(30, 'SELECT ROW(a, a) AS a FROM (@) s', source), /query is too large/],
    subqueries: [`SELECT ${list(400, () => '(SELECT 1)')} FROM big.keys`, /at most 256 scans and as many subqueries/],
  };
  for (const [name, [sql, error]] of Object.entries(rejected)) {
    test(`counts ${name}`, async () => {
      assert.equal((await user.fail(sql, 'SQL_EXECUTION_ERROR', error)).sqlstate, '54000');
    });
  }

  test('counts a long WITH', async () => {
    const sql = `WITH c0 AS (${source}), ${list(400, (i) => `c${i} AS (SELECT * FROM c${i - 1})`)} TABLE c400`;
    await user.fail(sql, undefined, /nested too deeply/);
  });

  const linear: Record<string, [sql: string, rows: number]> = {
    'a pushed condition': [`${nested(30, 'SELECT a / a AS a FROM (@) s', source)} WHERE a > 0`, 2],
    'nested aggregates': [nested(40, 'SELECT max(a) AS a FROM (@) s', source), 1],
    'nested windows': [nested(40, 'SELECT rank() OVER () AS a FROM (@) s', source), 3],
    'copied operands': [`SELECT ${nested(30, '(@ BETWEEN 0 AND a)::INT', 'a')} FROM (${source}) s`, 3],
  };
  for (const [name, [sql, rows]] of Object.entries(linear)) {
    test(`does not grow exponentially with ${name}`, async () => assert.equal((await user.rows(sql)).length, rows));
  }

  test('counts grouping sets', async () => {
    const sql = `SELECT 1 FROM big.t GROUP BY ${list(14, (i) => `ROLLUP (a + ${i})`)}`;
    assert.equal((await user.fail(sql, 'SQL_EXECUTION_ERROR', /at most 4096 grouping sets/)).sqlstate, '54000');
  });

  test('is checked wherever a query can appear', async () => {
    await user.fail(`INSERT INTO big.log SELECT 1 FROM (${stars}) s`, undefined, tooLarge);
    await server.root().fail(`EXPLAIN ${stars}`, undefined, tooLarge);
    await server.root().fail(`CREATE VIEW big.x AS SELECT 1 AS one FROM (${stars}) s`, undefined, tooLarge);
    const wire = await connect();
    await assert.rejects(wire.rows(`PREPARE p AS ${stars}`), tooLarge);
    await assert.rejects(wire.rows(`COPY (${stars}) TO STDOUT`), tooLarge);
    assert.match((await wire.exec(parse(stars), sync)).join(), /54000/);
    wire.close();
  });

  test('allows the same forms in moderation', async () => {
    assert.equal((await user.rows(nested(3, 'WITH c AS (@) SELECT x.* FROM c x NATURAL JOIN c', source))).length, 2);
    assert.equal((await user.rows(nested(5, 'SELECT *, * FROM (@) s', source)))[0].length, 32);
  });
});

describe('binding', () => {
  // Every statement's text is unique, so that its plan is never cached.
  let serial = 0;
  const costly = () => slowToBind().replace('LIMIT 0', 'ORDER BY nothing');
  const slowToBind = () =>
    `SELECT ${list(600, (i) => `a + ${i}`)}, ${serial++} AS n${serial} FROM big.small ` +
    `GROUP BY ${list(600, (i) => `a + ${601 - i}`)} LIMIT 0`;

  test('converts a large JSON parameter in the query pool', async () => {
    const wire = await connect();
    await wire.exec(parse('SELECT $1::jsonb IS NULL'), sync);
    const message = bind([`[${'1,'.repeat(1 << 21)}1]`]);
    await assertInPool(server, async () => assert.deepEqual(await wire.exec(message, sync), ['2', 'Z I']));
    wire.close();
  });

  test('moves to the query pool when it exceeds the budget of the event loop', async () => {
    await assertInPool(server, () => user.fail(costly(), undefined, /"nothing" does not exist/));
    const wire = await connect();
    await assertInPool(server, async () => assert.match((await wire.exec(parse(costly()), sync)).join(), /42703/));
    assert.deepEqual(
      await wire.exec(parse(`${slowToBind()} OFFSET $1`), bind(['0']), execute(), sync),
      await wire.exec(parse('SELECT 1 LIMIT 0'), bind(), execute(), sync),
    );
    wire.close();
  });

  test('moves to the query pool when the catalog has changed', async () => {
    const root = server.root();
    const change = () => `CREATE NAMESPACE n${serial++}`;
    const large = () => `SELECT ${serial++} IN (${list(8000, () => '0')}) AS n${serial}`;
    await assertInPool(server, async () =>
      assert.deepEqual((await root.all(`${change()}; ${large()}`))[1].rows, [[false]]),
    );
    await assertInPool(server, async () => {
      const results = await root.all(`${change()}; BEGIN; INSERT INTO big.log VALUES (1); ${large()}; COMMIT`);
      assert.deepEqual(results[3].rows, [[false]]);
    });
    assert.equal(await root.value('SELECT count(*) FROM big.log'), '1');
  });

  test('stops at the statement timeout', async () => {
    const wire = await connect();
    await wire.rows('SET statement_timeout = 200');
    const endless = nested(40, "(@)::TEXT LIKE ANY (ARRAY['a', 'b'])", 'a');
    await assert.rejects(wire.rows(`SELECT ${endless} FROM big.t`), /statement timeout|its memory limit|too large/);
    wire.close();
  });

  test('of a subscription is rejected if it would block the event loop', async () => {
    const socket = await Socket.open(user);
    const first = new Promise<Message>((done) => (socket.onMessage = done));
    const key = (i: number) => `a+1+1+1+1+1+${i}`;
    socket.subscribe('s', `SELECT ${list(900, key)} FROM big.small GROUP BY ${list(900, (i) => key(901 - i))}`);
    assert.match(JSON.stringify(await first), /statement is too complex/);
    socket.drop();
  });

  test('charges the plans of a request to the user', async () => {
    const sql = list(400, (i) => `SELECT ${list(8, () => '*')}, 1 AS c${i} FROM big.wide WHERE FALSE`, ';');
    await user.fail(sql, undefined, /user_memory_bytes/);
  });

  test('rejects an expression whose shared operands multiply', async () => {
    const sql = `UPDATE big.t SET c = ${nested(40, '(@ BETWEEN SYMMETRIC a AND 2)::INT', 'a')} WHERE TRUE`;
    await user.fail(sql, undefined, /too large|its memory limit/);
  });
});

describe('execution', () => {
  const update = 'UPDATE big.small SET a = a WHERE id = 1 RETURNING @';
  const statements = {
    'a wide SELECT': 'SELECT @ FROM big.small WHERE id = 1',
    'a wide UPDATE .. RETURNING': update,
    'a wide INSERT .. RETURNING':
      "INSERT INTO big.small VALUES (1, 1, '') ON CONFLICT (id) DO UPDATE SET a = 1 RETURNING @",
    'a wide RETURNING in a transaction': `BEGIN; ${update}; COMMIT`,
    'a wide RETURNING after a savepoint': `BEGIN; SAVEPOINT s; ${update}; COMMIT`,
  };
  for (const [name, form] of Object.entries(statements)) {
    test(`${name} runs in the pool`, async () => {
      const sql = (copies: number) =>
        form.replace(
          '@',
          list(copies, () => 'b'),
        );
      const row = (await user.all(sql(15))).find((result) => result.rows)!.rows![0];
      assert.deepEqual(
        row.map((b) => (b as string).length),
        Array(15).fill(100_000),
      );
      // Use a result that is too large to be sent, because sending it would be work for the event loop.
      await assertInPool(server, () => user.fail(sql(170), undefined, /max_result_bytes|user_memory_bytes/));
    });
  }

  test('a chain of operators over an outer column takes linear time', async () => {
    const sum = `abs(o.k) + ${list(50, () => '(SELECT 1)', ' + ')}`;
    assert.equal(await user.value(`SELECT (SELECT ${sum} FROM big.small LIMIT 1) FROM big.keys o WHERE k = 2`), 52);
  });

  test('a sort is charged to the user', async () => {
    for (const limit of ['', 'LIMIT 500']) {
      const sql = `SELECT id FROM big.t ORDER BY repeat('x', 200000) || id ${limit}`;
      await user.fail(sql, undefined, /user_memory_bytes/);
    }
  });

  test('function calls are charged for short arguments too', async () => {
    const calls = list(40, (i) => `length(to_char(a + ${i}, b))`);
    const insert = "INSERT INTO big.events VALUES (-2, repeat('z', 990))";
    await user.fail(`${insert} RETURNING ${calls}`, undefined, /write to a STREAM table is too expensive/);
  });

  test('ordinary embeddings fit the budget of a STREAM batch', async () => {
    const root = server.root();
    await root.ok('CREATE STREAM TABLE big.signals (v EMBEDDING(1536)) WITH (TTL_SECONDS = 60)');
    const embedding = Array.from({ length: 1536 }, (_, i) => Math.sin(i));
    await user.ok(`INSERT INTO big.signals VALUES ${list(100, () => '($1)')}`, [embedding]);
  });

  test('casts are charged for short values too', async () => {
    const casts = list(1500, () => 'b::JSON IS NULL', ' OR ');
    const insert = "INSERT INTO big.events VALUES (-3, '[' || repeat('1,', 450) || '1]')";
    await user.fail(`${insert} RETURNING ${casts}`, undefined, /write to a STREAM table is too expensive/);
  });

  test('a wide RETURNING of a STREAM table is rejected, and nothing is written', async () => {
    const insert = "INSERT INTO big.events VALUES (-1, repeat('x', 100000))";
    await user.fail(
      `${insert} RETURNING ${list(100, () => 'b')}`,
      undefined,
      /write to a STREAM table is too expensive/,
    );
    assert.deepEqual(await user.rows('SELECT a FROM big.events WHERE a = -1'), []);
    assert.equal((await user.rows(`${insert} RETURNING *`)).length, 1);
  });
});

describe('the output of a PostgreSQL session', () => {
  const nulls = (columns: number, rows: number) =>
    `COPY (SELECT ${list(columns, () => 'NULL')} FROM generate_series(1, ${rows})) ` +
    `TO STDOUT (NULL '${'n'.repeat(24_000)}')`;

  test('is produced only as the client reads it', async () => {
    const wire = await connect();
    const { peakBytes } = await workOf(server, async () => {
      wire.send(query(nulls(1, 6000))); // the result is 144 MB
      await wire.until('d');
      wire.socket.pause();
      await settle(server);
    });
    assert.ok(peakBytes < 8 << 20, `${peakBytes} bytes`);
    wire.socket.resume();
    assert.equal((await wire.until()).filter(({ letter }) => letter === 'd').length, 5999);
    wire.close();
  });

  test('fails cleanly if one line of COPY is too large', async () => {
    const wire = await connect();
    await assert.rejects(wire.rows(nulls(1000, 1)), /exceeds its memory limit/);
    assert.equal(await wire.value('SELECT 1'), '1');
    wire.close();
  });

  test('is complete when rows are sent in pieces', async () => {
    const wire = await connect();
    const value = 'a"\t'.repeat(100_000);
    const select = `SELECT repeat(E'a"\\t', 100000), NULL, i FROM generate_series(1, 2) g(i)`;
    assert.deepEqual(await wire.rows(select), [
      [value, null, '1'],
      [value, null, '2'],
    ]);
    const lines = async (options: string) => {
      wire.send(query(`COPY (${select}) TO STDOUT ${options}`));
      return (await wire.until()).filter((m) => m.letter === 'd').map((m) => m.body.toString());
    };
    assert.deepEqual(
      await lines(''),
      [1, 2].map((i) => `${value.replaceAll('\t', '\\t')}\t\\N\t${i}\n`),
    );
    assert.deepEqual(
      await lines('CSV'),
      [1, 2].map((i) => `"${value.replaceAll('"', '""')}",,${i}\n`),
    );
    const letters = (await wire.exec(parse(select), bind(), execute('', 1), execute(), sync)).map((m) => m[0]);
    assert.equal(letters.join(''), '12DsDCZ');
    wire.close();
  });
});

test('deep, wide and repeated statements get a result or a clean error', { list: 'test-long' }, async () => {
  server.configure({ 'execution.statement_timeout_ms': 200 });
  await server.restart();
  // Connecting is retried, because it runs a statement that creates a token, which can exceed the short timeout.
  const hostile = await eventually(() => Hostile.connect(server, user, seeded('budgets', 1), 60_000));
  for (let n = scaled(30); n > 0; n--) {
    const { protocol, sql } = hostile.next();
    await hostile.send(protocol, sql);
  }
  hostile.close();
  assert.ok(server.alive(), server.log());
});
