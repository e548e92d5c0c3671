// Tests size limits. Large requests within the limits succeed. A request that is too large, too deeply nested or too
// slow fails with an error that names the limit, and does not affect other requests.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:http';
import { connect } from 'node:net';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { isSanitized, Server, underTsan } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { workOf } from '../lib/work.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({
    config: {
      'execution.query_memory_bytes': 67108864,
      'execution.max_parameters': 50,
      'execution.max_parameter_size_bytes': 4194304,
      'limits.memory_bytes': 1073741824,
    },
  });
  root = server.root();
  await root.message('CREATE NAMESPACE l');
  await root.message("CREATE TABLE l.t (id BIGINT PRIMARY KEY, v TEXT, n INT) WITH (TYPE='USER')");
});
after(async () => {
  await server.stop();
});
const alive = async (context: string) => {
  assert.ok(server.alive(), `the server exited: ${context}\n${server.log()}`);
  await root.ok('SELECT 1');
};

describe('size limits', { concurrency: false }, () => {
  test('100,000 rows can be inserted, read, updated and deleted', async () => {
    for (let i = 0; i < 20; i++) {
      await root.ok(
        'INSERT INTO l.t VALUES ' +
          Array.from({ length: 5000 }, (_, k) => `(${i * 5000 + k}, 'row ${k}', ${k % 100})`).join(','),
      );
    }
    const rows = await root.rows('SELECT id FROM l.t');
    assert.equal(rows.length, 100_000, 'the result is not truncated');
    assert.equal(new Set(rows.map((r) => r[0])).size, 100_000);
    assert.deepEqual(await root.rows('SELECT COUNT(*), SUM(n), MIN(id), MAX(id) FROM l.t'), [
      ['100000', '4950000', '0', '99999'],
    ]);
    assert.deepEqual((await root.rows('SELECT n, COUNT(*) FROM l.t GROUP BY n ORDER BY n')).length, 100);
    assert.deepEqual(
      await root.rows('SELECT id FROM l.t ORDER BY v DESC, id DESC LIMIT 2 OFFSET 1'),
      (await root.rows('SELECT id FROM l.t WHERE n = 99 ORDER BY v DESC, id DESC LIMIT 3')).slice(1),
    );
    assert.equal(await root.message('UPDATE l.t SET n = n + 1 WHERE id < 20000'), 'Updated 20000 row(s)');
    assert.equal(await root.message('DELETE FROM l.t WHERE id >= 50000'), 'Deleted 50000 row(s)');
    assert.equal(await root.value('SELECT COUNT(*) FROM l.t'), '50000');
  });
  test('one duplicate key rolls back a large INSERT', async () => {
    await root.fail(
      'INSERT INTO l.t VALUES ' +
        Array.from({ length: 5000 }, (_, k) => `(${k === 4999 ? 7 : 200_000 + k}, 'x', 1)`).join(','),
      'SQL_EXECUTION_ERROR',
      /[Pp]rimary key violation/,
    );
    assert.equal(await root.value('SELECT COUNT(*) FROM l.t WHERE id >= 200000'), '0');
  });
  test('a large text value is stored and returned unchanged', async () => {
    const text = 'ab\u00e9\u{1f600}'.repeat(80_000);
    await root.ok(`INSERT INTO l.t VALUES (-1, '${text}', 1)`);
    assert.equal(await root.value('SELECT v FROM l.t WHERE id = -1'), text);
    assert.equal(
      await root.value('SELECT length(v) FROM l.t WHERE id = -1'),
      (await root.ok('SELECT length(v) FROM l.t WHERE id = -1')).rows![0][0],
    );
    await root.ok('DELETE FROM l.t WHERE id = -1');
  });
  test('a request may contain 2,000 statements but not 10,001', async () => {
    const results = await root.all(Array.from({ length: 2000 }, (_, i) => `SELECT ${i}`).join(';'));
    assert.equal(results.length, 2000);
    assert.deepEqual(results[1999].rows, [[1999]]);
    await root.fail(';'.repeat(10) + Array.from({ length: 10_001 }, () => 'SELECT 1').join(';'));
    await alive('many statements');
  });
  test('very deep or long expressions cause no crash, internal error or hang', {
    list: 'test-long',
    timeout: 120_000,
  }, async () => {
    const deep: [string, string][] = [
      ['parentheses', `SELECT ${'('.repeat(50_000)}1${')'.repeat(50_000)}`],
      ['open parentheses', `SELECT ${'('.repeat(200_000)}`],
      ['sum', `SELECT ${Array(20_000).fill('1').join('+')}`],
      ['sum of columns', `SELECT ${Array(20_000).fill('n').join('+')} FROM l.t LIMIT 1`],
      ['NOT', `SELECT ${'NOT '.repeat(50_000)}TRUE`],
      ['minus', `SELECT ${'- '.repeat(50_000)}1`],
      ['AND', `SELECT id FROM l.t WHERE ${Array(20_000).fill('n = 1').join(' AND ')}`],
      ['OR', `SELECT id FROM l.t WHERE ${Array.from({ length: 20_000 }, (_, i) => `n = ${i}`).join(' OR ')} LIMIT 1`],
      ['concatenation', `SELECT ${Array(20_000).fill("'a'").join('||')}`],
      ['CASE', `SELECT ${'CASE WHEN TRUE THEN '.repeat(5000)}1${' END'.repeat(5000)}`],
      ['calls', `SELECT ${'abs('.repeat(20_000)}1${')'.repeat(20_000)}`],
      ['casts', `SELECT 1${'::INT'.repeat(20_000)}`],
      ['subqueries', `SELECT ${'(SELECT '.repeat(2000)}1${')'.repeat(2000)}`],
      ['derived tables', `${'SELECT * FROM ('.repeat(500)}SELECT 1${') q'.repeat(500)}`],
      [
        'joins',
        'SELECT COUNT(*) FROM l.t t0 ' +
          Array.from({ length: 300 }, (_, i) => `JOIN l.t t${i + 1} ON t${i + 1}.id = t0.id`).join(' ') +
          ' WHERE t0.id = 1',
      ],
      ['UNION', Array(3000).fill('SELECT 1').join(' UNION ALL ')],
      [
        'CTEs',
        'WITH ' +
          Array.from({ length: 500 }, (_, i) => `q${i} AS (SELECT ${i === 0 ? '1 AS a' : `a FROM q${i - 1}`})`).join(
            ', ',
          ) +
          ' SELECT * FROM q499',
      ],
      ['JSON', `SELECT '${'['.repeat(100_000)}${']'.repeat(100_000)}'::JSON`],
      ['arrays', `SELECT '${'{"a":'.repeat(50_000)}1${'}'.repeat(50_000)}'::JSON ->> 'a'`],
      ['LIKE', `SELECT '${'a'.repeat(30_000)}' LIKE '${'%a'.repeat(10_000)}b'`],
      ['regular expression', `SELECT '${'a'.repeat(5000)}' ~ '(a*)*b'`],
      ['comments', `SELECT ${'/*'.repeat(50_000)}${'*/'.repeat(50_000)} 1`],
      ['columns', `SELECT ${Array(5000).fill('1').join(', ')}`],
      ['identifier', `SELECT 1 AS "${'x'.repeat(100_000)}"`],
      [
        'create',
        'CREATE TABLE l.wide (id INT PRIMARY KEY, ' +
          Array.from({ length: 5000 }, (_, i) => `c${i} TEXT`).join(', ') +
          ") WITH (TYPE='USER')",
      ],
      [
        'default',
        `CREATE TABLE l.deep (id INT PRIMARY KEY, v INT DEFAULT ${'('.repeat(20_000)}1${')'.repeat(20_000)}` +
          ") WITH (TYPE='USER')",
      ],
      ['repeat', `SELECT repeat('x', 2000000000)`],
      ['lpad', `SELECT lpad('x', 2000000000)`],
      ['update', `UPDATE l.t SET n = ${'('.repeat(20_000)}1${')'.repeat(20_000)} WHERE id = 1`],
      ['delete', `DELETE FROM l.t WHERE ${'NOT '.repeat(20_000)} (id = -5)`],
      ['subscribe', `SUBSCRIBE TO l.t WHERE ${'('.repeat(20_000)}n = 1${')'.repeat(20_000)}`],
    ];
    const wrong: string[] = [];
    const deadlineMs = underTsan ? 30_000 : 8000;
    for (const [name, sql] of deep) {
      const started = Date.now();
      try {
        const r = await root.sql(sql);
        if (r.http >= 500) {
          wrong.push(`${name}: ${r.http} ${r.error!.code} ${r.error!.message.slice(0, 200)}`);
        }
      } catch (e) {
        wrong.push(`${name}: ${(e as Error).message.slice(0, 200)}`);
      }
      if (Date.now() - started > deadlineMs) {
        wrong.push(`${name}: ${Date.now() - started} ms, though the limit is 3000`);
      }
      if (!server.alive()) {
        wrong.push(`${name}: THE SERVER EXITED: ${server.log().slice(-500)}`);
        await server.start();
      }
      await root.ok('SELECT 1');
    }
    assert.deepEqual(wrong, []);
  });
  test('IN and NOT IN accept a list of 20,000 values', async () => {
    const list = Array.from({ length: 20_000 }, (_, i) => i * 2).join(',');
    assert.equal(await root.value(`SELECT COUNT(*) FROM l.t WHERE id IN (${list})`), '20000');
    assert.equal(await root.value(`SELECT COUNT(*) FROM l.t WHERE id NOT IN (${list})`), '30000');
  });
  test('a client disconnect cancels the running statement', async () => {
    const single = await Server.start({
      config: { 'execution.statement_timeout_ms': 0, 'execution.query_threads': 1 },
    });
    try {
      const r = single.root();
      await r.all("CREATE NAMESPACE l; CREATE TABLE l.t (id BIGINT PRIMARY KEY) WITH (TYPE='USER')");
      await r.ok(`INSERT INTO l.t VALUES ${Array.from({ length: 20_000 }, (_, k) => `(${k})`).join(',')}`);
      const leave = new AbortController();
      const gone = fetch(`${single.url}/v1/api/sql`, {
        method: 'POST',
        signal: leave.signal,
        headers: { 'content-type': 'application/json', authorization: `Bearer ${r.token}` },
        body: JSON.stringify({
          sql: "SELECT COUNT(*) FROM l.t a, l.t b, l.t c WHERE (a.id + b.id + c.id)::TEXT = 'x'",
        }),
      }).catch(() => undefined);
      const running = "SELECT count(*) FROM system.queries WHERE state = 'running' AND sql LIKE '%l.t c%'";
      await eventually(async () => assert.equal(await r.value(running), '1'));
      leave.abort();
      await gone;
      // This join can run only if the server's single query thread has been released.
      await r.ok('SELECT COUNT(*) FROM l.t a JOIN l.t b USING (id)');
    } finally {
      await single.stop();
    }
  });
  test('a query that needs too much memory does not crash the server', {
    list: 'test-long',
    timeout: 60_000,
  }, async () => {
    for (const sql of [
      "SELECT string_agg(repeat(v, 500), ',') FROM l.t",
      "SELECT length(string_agg(repeat('x', 10000), '')) FROM l.t",
      'SELECT COUNT(*) FROM (SELECT DISTINCT repeat(v, 200) || id AS x FROM l.t) q',
    ]) {
      const r = await root.sql(sql);
      assert.ok(r.http < 500 || r.error!.code === 'OVERLOADED', `${r.http} ${JSON.stringify(r.error)}: ${sql}`);
      await alive(sql);
    }
  });
  test('the x-decoded-content-length header does not override the length of the body', async () => {
    const long = { sql: `SELECT length('${'x'.repeat(100_000)}')` };
    assert.equal((await root.post('/v1/api/sql', long, { 'x-decoded-content-length': '5' })).status, 200);
  });
  test('the error for an exceeded limit names that limit', { list: 'test-long', timeout: 60_000 }, async () => {
    await root.message("CREATE TABLE l.s (id INT PRIMARY KEY, v TEXT) WITH (TYPE='SHARED')");
    const limits: [sql: string, code: string, message: RegExp, params?: unknown[]][] = [
      [
        'SELECT $1',
        'INVALID_PARAMETER',
        /^Parameter count exceeded: maximum 50 parameters allowed, got 51$/,
        Array(51).fill(1),
      ],
      [
        'SELECT length($1)',
        'INVALID_PARAMETER',
        /^Parameter size exceeded: parameter at index 0 is 4194305 bytes \(max 4194304 bytes\)$/,
        ['x'.repeat(4_194_305)],
      ],
      [`SELECT '${'x'.repeat(1_048_577)}'`, 'INVALID_SQL', /^SQL query too long: \d+ bytes \(maximum 1048576 bytes\)$/],
      [
        "INSERT INTO l.s VALUES (1, repeat('x', 17000000))",
        'SQL_EXECUTION_ERROR',
        /row is too large: 170000\d\d bytes, the limit is 16777216$/,
      ],
      [
        "INSERT INTO l.s SELECT 1, repeat('x', 17000000)",
        'SQL_EXECUTION_ERROR',
        /row is too large: 170000\d\d bytes, the limit is 16777216$/,
      ],
      [
        `BEGIN; ${Array.from(
          { length: 8 },
          (_, k) => `INSERT INTO l.s SELECT ${k * 100} + i, repeat('x', 1000000) FROM generate_series(1, 15) g(i)`,
        ).join(';')}; COMMIT`,
        'SQL_EXECUTION_ERROR',
        /transaction "[0-9a-f-]{36}" exceeded buffer limit of 104857600 bytes and was aborted$/,
      ],
      [
        "INSERT INTO l.s SELECT i, repeat('x', 1000000) FROM generate_series(1, 600) g(i)",
        'SQL_EXECUTION_ERROR',
        /request exceeds the per-user memory limit of 268435456 bytes \(limits\.user_memory_bytes\)/,
      ],
      [
        "SELECT repeat('x', 1000000) FROM generate_series(1, 100) g(i)",
        'SQL_EXECUTION_ERROR',
        /the result exceeds the limit of 67108864 bytes \(limits\.max_result_bytes\)/,
      ],
      [
        'SELECT i FROM generate_series(1, 20000000) g(i)',
        'SQL_EXECUTION_ERROR',
        /the result exceeds the limit of 67108864 bytes \(limits\.max_result_bytes\)/,
      ],
      [
        'SELECT v, repeat(v, 400) FROM l.t',
        'SQL_EXECUTION_ERROR',
        /the result exceeds the limit of 67108864 bytes \(limits\.max_result_bytes\)/,
      ],
    ];
    for (const [sql, code, message, params] of limits) {
      await root.fail(sql, code, message, params);
      await alive(sql.slice(0, 200));
    }
    assert.equal(await root.value('SELECT COUNT(*) FROM l.s'), '0', 'the failed statements inserted no rows');
    await root.message("INSERT INTO l.s SELECT 1, repeat('x', 16000000)");
    await root.fail('UPDATE l.s SET v = v || v WHERE id = 1', 'SQL_EXECUTION_ERROR', /row is too large/);
    assert.equal(await root.value('SELECT length(v) FROM l.s'), 16_000_000);
  });
  test('one VALUES list may contain 200,000 rows', { list: 'test-long', timeout: 60_000 }, async () => {
    await root.message("CREATE TABLE l.one (v INT) WITH (TYPE='USER')");
    assert.equal(
      await root.message(`INSERT INTO l.one VALUES ${Array(200_000).fill('(1)').join(',')}`),
      'Inserted 200000 row(s)',
    );
    assert.equal(await root.value('SELECT SUM(v) FROM l.one'), '200000');
  });
  test('long machine-generated statements succeed unless they are nested too deeply', async () => {
    await root.all(`CREATE TABLE l.j (id INT PRIMARY KEY, v TEXT) WITH (TYPE='SHARED');
      INSERT INTO l.j VALUES (1, 'x')`);
    const value = async (sql: string) => await root.value(sql);
    const many = (n: number, part: (i: number) => string) => Array.from({ length: n }, (_, i) => part(i)).join('');
    const joined = many(3000, () => ' || v');
    assert.equal(await value(`SELECT length(v${joined}) FROM l.j`), 3001);
    assert.equal(await value(`SELECT length(max(v${joined} || 1)) FROM l.j GROUP BY ROLLUP (id) LIMIT 1`), 3002);
    assert.equal(await value(`SELECT id${many(3000, () => ' + 1')} FROM l.j`), 3001);
    assert.equal(
      await value(`SELECT sum(a) FROM (SELECT 1 AS a${many(999, (i) => ` UNION ALL SELECT ${i}`)}) u`),
      '498502',
    );
    const joins = (n: number) => many(n, (i) => ` JOIN l.j t${i + 1} ON t${i + 1}.id = t${i}.id`);
    assert.equal(await value(`SELECT t63.v FROM l.j t0${joins(63)}`), 'x');
    await assert.rejects(value(`SELECT t64.v FROM l.j t0${joins(64)}`), /at most 64 tables/);
    const nullifs = `${many(60, () => 'nullif(')}v${many(60, (i) => `, '${i}')`)}`;
    assert.equal(await value(`SELECT max(${nullifs}) FROM l.j`), 'x');
    const calls = `${many(9000, () => 'lower(')}'x'${many(9000, () => ')')}`;
    await root.fail(`SELECT ${calls}`, 'INVALID_SQL', /nested too deeply/);
  });
  test('views can be nested up to 32 levels', async () => {
    let depth = 0;
    for (; depth < 100; depth++) {
      const reply = await root.sql(`CREATE VIEW l.v${depth} AS SELECT * FROM ${depth ? `l.v${depth - 1}` : 'l.t'}`);
      if (reply.error) {
        assert.match(reply.error.message, /views are nested too deeply \(at most 32 levels\)$/);
        break;
      }
    }
    assert.equal(depth, 32);
    assert.equal(await root.value('SELECT COUNT(*) FROM l.v31'), await root.value('SELECT COUNT(*) FROM l.t'));
    // Each of these views references the previous one twice, so the expanded query doubles at each level.
    for (let i = 0; i < 20; i++) {
      const reply = await root.sql(
        `CREATE VIEW l.d${i} AS SELECT a.id FROM ${i ? `l.d${i - 1} a JOIN l.d${i - 1} b` : 'l.t a JOIN l.t b'}` +
          ' ON a.id = b.id',
      );
      if (reply.error) {
        assert.ok(reply.http < 500, JSON.stringify(reply.error));
        break;
      }
    }
    await alive('views that double');
  });
  test('deleting the rows of a STREAM table is about as much work as inserting them', async () => {
    await root.ok(
      "CREATE TABLE l.signs (id BIGINT, text TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600, " +
        'MAX_BUFFER = 100000)',
    );
    const inserting = await workOf(server, async () => {
      for (let i = 0; i < 5; i++) {
        await root.ok(`INSERT INTO l.signs SELECT ${i * 20000} + i, 'typing' FROM generate_series(1, 20000) AS g(i)`);
      }
    });
    const deleting = await workOf(server, async () => {
      await root.ok('DELETE FROM l.signs WHERE id % 2 = 0');
      await root.ok('DELETE FROM l.signs WHERE id IN (SELECT id FROM l.signs WHERE id > 10)');
    });
    assert.ok(deleting.steps < 3 * inserting.steps, `${deleting.steps} steps, after ${inserting.steps} for its rows`);
    assert.equal(await root.value("SELECT string_agg(id::TEXT, ' ' ORDER BY id) FROM l.signs"), '1 3 5 7 9');
  });
  test('unauthenticated clients that use up all connections do not make writes fail', async () => {
    const wrapper = ['prlimit', '--nofile=256'];
    const few = await Server.start({ wrapper, config: { 'storage.write_buffer_bytes': 4194304 } });
    const ben = few.root();
    const agent = new Agent({ keepAlive: true, maxSockets: 1 }); // Reuses a single connection.
    const headers = { 'content-type': 'application/json', authorization: `Bearer ${ben.token}` };
    const insert = (sql: string) =>
      new Promise<number>((done, fail) =>
        request(`${few.url}/v1/api/sql`, { method: 'POST', agent, headers }, (reply) =>
          reply.resume().on('end', () => done(reply.statusCode!)),
        )
          .on('error', fail)
          .end(JSON.stringify({ sql })),
      );
    await ben.all("CREATE NAMESPACE l; CREATE TABLE l.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED')");
    assert.equal(await insert('INSERT INTO l.t VALUES (-1)'), 200);
    let rejected = 0;
    const idlers = Array.from({ length: 300 }, () =>
      connect(few.port, '127.0.0.1')
        .on('error', () => undefined)
        .on('close', () => rejected++),
    );
    await eventually(() => assert.ok(rejected > 100, `${rejected} of 300 connections were rejected`));
    for (let i = 0; i < 12; i++) {
      // These inserts force the store to open new files.
      assert.equal(
        await insert(
          'INSERT INTO l.t SELECT i, repeat(md5(i::TEXT), 30) FROM ' +
            `generate_series(${i * 1000}, ${i * 1000 + 999}) g(i)`,
        ),
        200,
      );
    }
    idlers.forEach((s) => s.destroy());
    agent.destroy();
    await eventually(() => ben.ok('SELECT 1'));
    await few.stop();
  });
  test('under memory pressure, large queries fail and writes succeed', { skip: isSanitized }, async () => {
    const scarce = await Server.start({ config: { 'execution.executor': 'duckdb' } });
    const ben = scarce.root();
    const limit = (bytes: string) => spawnSync('prlimit', ['--pid', String(scarce.pid), `--data=${bytes}`]);
    const costly = "SELECT length(string_agg(repeat(md5(i::TEXT), 1000), '')) FROM l.numbers";
    await ben.all("CREATE NAMESPACE l; CREATE TABLE l.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED')");
    await ben.ok('CREATE TABLE l.numbers (i INT PRIMARY KEY)');
    await ben.ok('INSERT INTO l.numbers SELECT generate_series(1, 1000)');
    // Loads DuckDB, so that the memory usage measured next includes it.
    await ben.ok('SELECT sum(i) FROM l.numbers');
    const used = Number(/VmData:\s+(\d+)/.exec(readFileSync(`/proc/${scarce.pid}/status`, 'utf8'))![1]) * 1024;
    assert.equal(limit(`${used + 56 * 2 ** 20}:`).status, 0); // the query needs about 64 MiB
    const { error, http } = await ben.sql(costly);
    assert.deepEqual([http, error?.sqlstate, error?.retryable], [503, '53200', true], JSON.stringify(error));
    for (let i = 0; i < 20; i++) {
      await ben.ok("INSERT INTO l.t VALUES ($1, repeat('x', 100000))", [i]);
    }
    assert.equal((await ben.rows('SELECT id FROM l.t WHERE id = 19')).length, 1);
    assert.equal(limit('unlimited').status, 0);
    assert.equal(await ben.value(costly), 32_000_000);
    await scarce.stop();
  });
  test("the memory of a user's query is bounded for every kind of allocation", {
    list: 'test-long',
    timeout: 120_000,
    skip: underTsan && 'writes gigabytes of memory',
  }, async () => {
    // The limits are small, so that queries reach them quickly. A timeout would prove nothing about memory.
    const small = await Server.start({
      config: { 'limits.user_memory_bytes': 16 << 20, 'execution.query_memory_bytes': 64 << 20 },
    });
    const ben = await small.createUser('ben');
    await small.root().all('CREATE NAMESPACE l; CREATE USER TABLE l.t (id BIGINT PRIMARY KEY, n INT)');
    await ben.ok('INSERT INTO l.t SELECT i, i % 100 FROM generate_series(1, 5000) g(i)');
    const peak = () => Number(/VmHWM:\s+(\d+) kB/.exec(readFileSync(`/proc/${small.pid}/status`, 'utf8'))![1]) / 1024;
    const before = peak();
    const assertBounded = (sql: string) => {
      assert.ok(
        peak() - before < (isSanitized ? 700 : 200),
        `peak memory rose from ${before} to ${peak()} MiB: ${sql}`,
      );
    };

    // These queries free each row's values, so they succeed although they compute far more than the limit.
    const rows = "generate_series(1, 300) g(i), (SELECT repeat('x', 1000000) AS a, repeat('x', 1000) AS b) q";
    const streaming: [sql: string, result: number][] = [
      ['SELECT COUNT(*) FROM (SELECT generate_series(1, 3000000)) q', 3_000_000],
      ['SELECT SUM(i) FROM generate_series(1, 3000000) g(i)', 4_500_001_500_000],
      [`SELECT MAX(octet_length(repeat(b || i, 1000))) FROM ${rows}`, 1_003_000],
      [`SELECT MAX(octet_length(lpad('x' || i, 1000000, b))) FROM ${rows}`, 1_000_000],
      [`SELECT MAX(octet_length(replace(b, 'x', b || i))) FROM ${rows}`, 1_003_000],
      [`SELECT MAX(octet_length(a || i)) FROM ${rows}`, 1_000_003],
      [`SELECT MAX(octet_length(concat(a, i, a))) FROM ${rows}`, 2_000_003],
      ['SELECT any_value(i ORDER BY i DESC) FROM generate_series(1, 500000) g(i)', 500_000],
    ];
    for (const [sql, result] of streaming) {
      assert.equal(Number(await ben.value(sql)), result, sql);
      assertBounded(sql);
    }

    const costly = [
      'SELECT array_agg(i) FROM generate_series(1, 50000000) g(i)',
      "SELECT COUNT(DISTINCT i || repeat('x', 50)) FROM generate_series(1, 20000000) g(i)",
      'SELECT i FROM generate_series(1, 20000000) g(i) ORDER BY md5(i::TEXT) LIMIT 1 OFFSET 19000000',
      "SELECT MAX(length(repeat('x' || i, 10000000))) FROM generate_series(1, 100000) g(i)",
      "SELECT MAX(length(lpad('x' || i, 20000000))) FROM generate_series(1, 100000) g(i)",
      `SELECT MAX(length(replace(a, 'x', 'abcdefghijklmnopq' || i))) FROM ${rows}`,
      "SELECT MAX(length(repeat('x', 60000000) || i)) FROM generate_series(1, 100000) g(i)",
      "SELECT length(string_agg(repeat('x', 100000), '')) FROM generate_series(1, 100000) g(i)",
      'SELECT COUNT(*) FROM l.t a JOIN l.t b ON a.n < b.n JOIN l.t c ON c.n > b.n GROUP BY a.id, b.id, c.id',
      "SELECT MAX(length(x)) FROM (SELECT string_agg(repeat('a', 10000), '') OVER (ORDER BY i) x FROM " +
        'generate_series(1, 3000) g(i)) q',
      "SELECT COUNT(x) FROM (SELECT array_agg(repeat('a', 10000)) OVER (ORDER BY i) x FROM " +
        'generate_series(1, 3000) g(i)) q',
      "SELECT COUNT(x) FROM (SELECT first_value(repeat('a', 1000000) || i) OVER (ORDER BY i DESC) x FROM " +
        'generate_series(1, 3000) g(i)) q',
      'SELECT array_agg(i / 7.0) OVER () FROM generate_series(1, 4000) g(i)',
    ];
    for (const sql of costly) {
      await ben.fail(sql, 'SQL_EXECUTION_ERROR', /needs more memory than|per-user memory limit|its memory limit/);
      assertBounded(sql);
      await ben.ok('SELECT 1');
    }
    await small.stop();
  });
});
