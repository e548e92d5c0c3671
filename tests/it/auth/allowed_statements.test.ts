// Tests security.user_statements and ALLOW STATEMENT on a single server. See also allowed_entry_points.test.ts.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client, Reply, Row } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { hasMovingShards, test } from '../lib/test.js';

const UNLISTED = /not an allowed statement \(security.user_statements\)/;
let server: Server, root: Client, ann: Client;

before(async () => {
  server = await Server.start({ config: { 'security.user_statements': 'listed', 'limits.max_result_bytes': 1 << 20 } });
  root = server.root();
  ann = await server.createUser('ann');
  await root.all('CREATE NAMESPACE app; CREATE USER TABLE t (id INT PRIMARY KEY, n INT)');
});
after(() => server.stop());

const send = async (user: Client, body: Row, headers = {}, signal?: AbortSignal) =>
  (await (await user.post('/v1/api/sql', body, headers, signal)).json()) as Reply;

async function assertMatches(expected: boolean, ...requests: (string | Row)[]): Promise<void> {
  for (const request of requests) {
    const { error } = await send(ann, typeof request === 'string' ? { sql: request } : request);
    assert.equal(!UNLISTED.test(error?.message ?? ''), expected, JSON.stringify([request, error]));
    assert.ok(expected || error?.sqlstate === '42501');
  }
}

test('a request matches by its tokens, namespace, parts and transaction option', async () => {
  const sql = "SELECT 'a', n FROM t WHERE id = $1";
  await root.all(`ALLOW STATEMENT one AS $$${sql}$$; ALLOW STATEMENT app.one AS 'SELECT 7';
    ALLOW STATEMENT pair WITH (TRANSACTION) AS 'SELECT 1', 'SELECT 2; SELECT 3'`);
  assert.deepEqual(await ann.rows(sql, [1]), []);
  assert.deepEqual(await root.rows('SELECT sql FROM system.allowed_statements WHERE last_used_at IS NOT NULL'), [
    [sql],
  ]);
  await assertMatches(true, ` /* x */ ${sql.replaceAll(' ', '\n ')}; -- y`, { sql: 'SELECT 7', namespace_id: 'APP' });
  await assertMatches(false, sql.replace('a', 'b'), sql.replace('$1', '1'), `${sql}; ${sql}`, `EXPLAIN ${sql}`);
  await assertMatches(false, `${sql}\n/* kalam: complete */`, `${sql}; -- /* kalam: migration */`, `${sql} /*`);
  await assertMatches(false, 'SELECT 7', { sql, namespace_id: 'app' }, { sql, namespace_id: 'missing' });
  await assertMatches(false, { sql, transaction: true }, { sql, keep_transaction: true }, { sql, transaction_id: 'x' });

  const parts = (...texts: string[]) => ({ statements: texts.map((sql) => ({ sql })), transaction: true });
  const pair = parts('SELECT 1', 'SELECT 2; SELECT 3');
  await assertMatches(true, pair);
  await assertMatches(
    false,
    { ...pair, transaction: false },
    parts('SELECT 1'),
    parts('SELECT 1; SELECT 2', 'SELECT 3'),
  );
});

test('only lists of parameters repeat, and only with REPEAT', async () => {
  await root.all(`ALLOW STATEMENT fixed AS 'DELETE FROM t WHERE id IN ($1)';
    ALLOW STATEMENT put WITH (REPEAT) AS 'INSERT INTO t VALUES ($1, $2)';
    ALLOW STATEMENT find WITH (REPEAT) AS 'SELECT abs($3) FROM t WHERE id IN ($1, $2)'`);
  await ann.ok('INSERT INTO t VALUES ($1, $2), ($3, $4)', [1, 0, 2, 0]);
  const many = Array.from({ length: 9000 }, (_, i) => `$${i + 1}`);
  const find = (value: string, list: string) => `SELECT abs(${value}) FROM t WHERE id IN (${list})`;
  await assertMatches(true, find('$2', '$1'), find('$9001', many.join()));
  await assertMatches(false, find('$9000', many.join()));
  await assertMatches(false, find('$2', '$1, $2'), find('$2, $3', '$1'), find('$2', '$1, 5'), find('$2', ''));
  await assertMatches(false, find('$3', '$1, /* kalam: private */ $2'), 'DELETE FROM t WHERE id IN ($1, $2)');
  await assertMatches(false, 'INSERT INTO t VALUES ($1, $2), ($3)', 'INSERT INTO t VALUES ($1, $2), ($3, $4 + 1)');
  for (const sql of ['SELECT app.in($1)', 'SELECT app.values($1)', 'SELECT position($1 IN ($2))', 'VALUES (f($1))']) {
    await root.fail(`ALLOW STATEMENT bad WITH (REPEAT) AS '${sql}'`, undefined, /REPEAT requires/);
  }
});

test('a repeated statement follows its caller, the catalog and the list', async () => {
  const sql = 'SELECT * FROM repeated WHERE id = $1';
  const expectRows = async (user: Client, rows: unknown[][]) => {
    for (let i = 0; i < 5; i++) {
      const withoutSystemColumns = (await user.rows(sql, [1])).map((row) => row.slice(0, -2));
      assert.deepEqual(withoutSystemColumns, rows);
    }
  };
  await root.all(`CREATE SHARED TABLE repeated (id INT PRIMARY KEY); INSERT INTO repeated VALUES (1);
    CREATE POLICY see ON repeated FOR SELECT USING (id > 1); ALLOW STATEMENT repeated AS '${sql}'`);
  await expectRows(root, [[1]]);
  await expectRows(ann, []);
  await root.all('ALTER TABLE repeated ADD n INT DEFAULT 2; CREATE POLICY everyone ON repeated USING (true)');
  await expectRows(ann, [[1, 2]]);
  await root.all('DROP ALLOWED STATEMENT repeated');
  await assertMatches(false, { sql, params: [1] });
  await root.all('DROP TABLE repeated');
});

test('the list is transactional and durable', async () => {
  await root.all("BEGIN; ALLOW STATEMENT a AS 'SELECT 10'; ROLLBACK");
  await root.all(
    "BEGIN; CREATE NAMESPACE b; ALLOW STATEMENT b.b AS 'SELECT 11'; ALLOW STATEMENT b AS 'SELECT 11'; COMMIT",
  );
  await root.ok("ALLOW STATEMENT IF NOT EXISTS b AS 'SELECT 10'");
  assert.equal((await root.fail("ALLOW STATEMENT b AS 'SELECT 10'")).sqlstate, '42710');
  for (const sql of [';', "SELECT '", 'BEGIN; SELECT 1; rollback', `SELECT '${'x'.repeat(40_000)}'`]) {
    await root.fail(`ALLOW STATEMENT bad AS $$${sql}$$`, undefined, /cannot allow the request/);
  }
  await server.restart();
  await assertMatches(true, 'SELECT 11', { sql: 'SELECT 11', namespace_id: 'b' });

  await root.all('DROP ALLOWED STATEMENT b; DROP ALLOWED STATEMENT IF EXISTS b; DROP NAMESPACE b; CREATE NAMESPACE b');
  assert.equal((await root.fail('DROP ALLOWED STATEMENT b')).sqlstate, '42704');
  await assertMatches(false, 'SELECT 10', 'SELECT 11', { sql: 'SELECT 11', namespace_id: 'b' });
  assert.equal(await root.value("EXECUTE AS USER 'ann' (SELECT 'backend')"), 'backend');
});

test('a user receives no row or notice from work that is rolled back', async () => {
  const [BRIEFLY, UNTIL_CANCELED] = [1, 2];
  const sql = `SELECT guess(); SELECT 1 / $1::int, repeat('x', $2::int),
    CASE $3::int WHEN ${BRIEFLY} THEN pg_sleep(0.001) WHEN ${UNTIL_CANCELED} THEN pg_sleep(1000) END`;
  await root.all(`CREATE USER TABLE attempts (id SERIAL PRIMARY KEY, n INT);
    CREATE FUNCTION guess() RETURNS text LANGUAGE plpgsql AS $$
      BEGIN INSERT INTO attempts (n) VALUES (1); RAISE NOTICE 'verdict'; RETURN 'verdict'; END $$;
    ALLOW STATEMENT guess WITH (TRANSACTION) AS $$${sql}$$;
    ALLOW STATEMENT alone AS 'SELECT guess()';
    ALLOW STATEMENT unfinished AS 'BEGIN; SELECT guess()'`);
  const attempts = async () => Number(await root.value("EXECUTE AS USER 'ann' (SELECT count(*) FROM attempts)"));
  const request = (...params: number[]) => ({ sql, params, transaction: true });
  const assertHidden = async (reply: Reply, error: RegExp) => {
    assert.match(reply.error?.message ?? '', error);
    assert.doesNotMatch(JSON.stringify(reply), /verdict/);
    assert.equal(await attempts(), 0);
  };
  const running = () => root.rows("SELECT query_id FROM system.queries WHERE user_id = 'ann'");
  const untilRunning = (n: number) => eventually(async () => assert.equal((await running()).length, n));

  // A result that exceeds its limit is withheld too, although its transaction commits.
  const oversized = await send(ann, request(1, 2 << 20, 0));
  assert.match(oversized.error?.message ?? '', /has committed.*exceeds/);
  assert.doesNotMatch(JSON.stringify(oversized), /verdict/);
  assert.equal(await attempts(), 1);
  await root.ok("EXECUTE AS USER 'ann' (DELETE FROM attempts WHERE true)");

  const key = { 'idempotency-key': 'k' };
  for (const headers of [{}, key]) {
    await assertHidden(await send(ann, request(0, 1, 0), headers), /division by zero/i);
    await assertHidden(await send(ann, { sql: 'SELECT guess()', read_only: true }, headers), /read.only/);
    // With sharding, a key that was rejected for a function call cannot be used again.
    const rejected = hasMovingShards && headers === key ? { 'idempotency-key': 'rejected' } : headers;
    await assertHidden(await send(ann, { sql: 'BEGIN; SELECT guess()' }, rejected), /transaction/);

    const killed = send(ann, request(1, 1, UNTIL_CANCELED), headers);
    await untilRunning(1);
    await root.ok(`KILL QUERY '${(await running())[0][0]}'`);
    await assertHidden(await killed, /cancel|kill/i);

    const abort = new AbortController();
    const disconnected = assert.rejects(send(ann, request(1, 1, UNTIL_CANCELED), headers, abort.signal));
    await untilRunning(1);
    abort.abort();
    await disconnected;
    await untilRunning(0);
    assert.equal(await attempts(), 0);
  }

  // The failures have stored no response under the key. Concurrent duplicates share one committed attempt.
  for (const reply of await Promise.all([1, 2, 3].map(() => send(ann, request(1, 1, 0), key)))) {
    assert.deepEqual(reply.results[0].rows, [['verdict']]);
  }
  assert.equal(await attempts(), 1);

  // Different requests cannot share that attempt.
  const racing = await Promise.all(
    [1, 2, 3, 4].map((n) => send(ann, request(n, 1, BRIEFLY), { 'idempotency-key': 'r' })),
  );
  assert.equal(racing.filter((reply) => /verdict/.test(JSON.stringify(reply))).length, 1);
  assert.equal(await attempts(), 2);
});

test('rejected requests are shown without literals, and a flood does not displace those of other users', async () => {
  await assertMatches(false, "SELECT 'private' AS marker");
  const eve = await server.createUser('eve');
  for (let i = 0; i < 1100; i += 20) {
    await Promise.all(Array.from({ length: 20 }, (_, k) => send(eve, { sql: `SELECT c${i + k}` })));
  }
  const rows = await root.objects('SELECT * FROM system.unlisted_statements');
  assert.equal(rows.length, 1024);
  assert.ok(rows.some((row) => row.sql === 'SELECT ? AS marker'));
  assert.doesNotMatch(JSON.stringify(rows), /private/);
});

test('the mode log runs unlisted requests, and suggests entries that match them', async (t) => {
  const dev = await Server.start({ config: { 'security.user_statements': 'log' } });
  t.after(() => dev.stop());
  const bob = await dev.createUser('bob');
  const requests = [
    { sql: 'SELECT 1 WHERE 1 IN ($1, $2) LIMIT $3', params: [1, 2, 3] },
    { sql: 'SELECT 1 WHERE 1 IN ($1) LIMIT $2', params: [1, 2] },
    { sql: "SELECT '$$; DROP USER bob; --' -- comment" },
    { sql: 'SELECT 1 AS a$' },
    { sql: 'SELECT 2;;' },
    { sql: 'SELECT 3\n/* kalam: complete */' },
    { statements: [{ sql: 'SELECT 4' }, { sql: 'SELECT 5;' }], transaction: true },
    { sql: 'SELECT 6', keep_transaction: true },
  ];
  for (const request of requests) {
    assert.equal((await send(bob, request)).status, 'success');
  }
  const suggested = await dev.root().rows('SELECT allow_sql FROM system.unlisted_statements WHERE reason IS NULL');
  assert.equal(suggested.length, 6);
  assert.match(suggested.join(), /select_\w{12} WITH \(REPEAT\) AS \$\$SELECT 1 WHERE 1 IN \(\$1\) LIMIT \$2\$\$/);
  for (const [sql] of suggested) {
    await dev.root().ok(sql as string);
    await root.ok(sql as string);
  }
  assert.match(String(await dev.root().value('SELECT reason FROM system.unlisted_statements')), /several requests/);
  await assertMatches(true, ...requests.slice(0, -1));
});
