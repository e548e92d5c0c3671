// The error catalog. For every code in api/errors.def, it either triggers the error over HTTP and checks its status,
// message and position, or states why this test cannot trigger it. A code that is added to errors.def must be added
// here.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { Agent, request } from 'node:http';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { eventually } from '../lib/random.js';
import { postText, type Client, type Reply } from '../lib/http.js';
import { Agent as McpAgent } from '../lib/mcp.js';
import { Server, type StartOptions } from '../lib/server.js';

const root = join(import.meta.dirname, '../../..');
interface Code {
  wire: string;
  http: number;
  retryable: boolean;
  sqlstate: string;
}
const codes = new Map<string, Code>();
for (const m of readFileSync(join(root, 'api/errors.def'), 'utf8').matchAll(
  /^KL_ERROR\((\w+), "(\w+)", (\d+), ([01]), "(\w{5})"\)/gm,
)) {
  codes.set(m[1], { wire: m[2], http: Number(m[3]), retryable: m[4] === '1', sqlstate: m[5] });
}

// A failing statement and its expected error. `at` is the part of the statement, or the offset, that the error's
// `position` must point to. If `at` is absent, the error must have no position.
interface ErrorCase {
  sql: string;
  message: RegExp;
  at?: string | number;
  hint?: RegExp;
  params?: unknown[];
  as?: 'user';
}
type Trigger = ErrorCase[] | ((t: Tools) => Promise<void>) | { never: string };
interface Tools {
  server: Server;
  root: Client;
  user: Client;
  isolated(options: StartOptions, run: (s: Server) => Promise<void>): Promise<void>;
  check(name: string, reply: Reply, errorCase: ErrorCase): void;
}

function position(errorCase: ErrorCase): number | undefined {
  if (typeof errorCase.at !== 'string') {
    return errorCase.at;
  }
  const index = errorCase.sql.indexOf(errorCase.at);
  assert.ok(index >= 0, `${errorCase.at} is not in ${errorCase.sql}`);
  return Buffer.byteLength(errorCase.sql.slice(0, index)) + 1;
}

function check(name: string, reply: Reply, errorCase: ErrorCase): void {
  const code = codes.get(name)!;
  const where = `${name}: ${reply.http} ${JSON.stringify(reply.error)}\n${errorCase.sql.slice(0, 300)}`;
  assert.equal(reply.http, code.http, where);
  assert.equal(reply.status, 'error', where);
  assert.deepEqual(reply.results, [], where);
  assert.equal(typeof reply.took, 'number', where);
  const error = reply.error!;
  assert.equal(error.code, code.wire, where);
  assert.match(error.message, errorCase.message, where);
  assert.match(error.sqlstate, /^[0-9A-Z]{5}$/, where);
  assert.equal(error.position, position(errorCase), where);
  assert.equal((error as { retryable?: boolean }).retryable ?? false, code.retryable, where);
  if (errorCase.hint !== undefined) {
    assert.match(error.hint ?? '', errorCase.hint, where);
  }
  const known = new Set([
    'code',
    'sqlstate',
    'message',
    'position',
    'hint',
    'statement',
    'detail',
    'schema',
    'table',
    'column',
    'constraint',
    'retryable',
    'details',
  ]);
  assert.deepEqual(
    Object.keys(error).filter((k) => !known.has(k)),
    [],
    where,
  );
  if (code.http === 503 || code.http === 429) {
    assert.match(reply.headers.get('retry-after') ?? '', /^\d+$/, where);
  }
}

const secret = 'a-secret-of-the-error-tests-0123456789';
async function sqlWith(server: Server, headers: Record<string, string>, body = '{"sql":"SELECT 1"}'): Promise<Reply> {
  const reply = await fetch(`${server.url}/v1/api/sql`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body,
  });
  return { http: reply.status, headers: reply.headers, ...((await reply.json()) as Omit<Reply, 'http' | 'headers'>) };
}
const basic = (id: string, password: string) => ({
  authorization: `Basic ${Buffer.from(`${id}:${password}`).toString('base64')}`,
});
const request1 = { sql: 'SELECT 1' };

const catalog: Record<string, Trigger> = {
  OK: { never: 'not an error' },
  INVALID_INPUT: [
    { sql: "EXECUTE AS USER 'u' SELECT 1", message: /^EXECUTE AS USER must wrap SQL in parentheses$/, at: 'SELECT' },
    { sql: "EXECUTE AS USER '' (SELECT 1)", message: /^EXECUTE AS USER username cannot be empty$/, at: "''" },
  ],
  async CONTENT_ENCODING({ server, user }) {
    const reply = await sqlWith(server, { authorization: `Bearer ${user.token}`, 'content-encoding': 'br' });
    check('CONTENT_ENCODING', reply, { ...request1, message: /^Content-Encoding must be gzip or none$/ });
    assert.equal(reply.headers.get('accept-encoding'), 'gzip');
  },
  async KEY_REUSED({ server, root }) {
    const headers = { authorization: `Bearer ${root.token}`, 'idempotency-key': 'one' };
    await sqlWith(server, headers, '{"sql":"INSERT INTO e.t (id, n) VALUES (7001, 1)"}');
    const reply = await sqlWith(server, headers, '{"sql":"INSERT INTO e.t (id, n) VALUES (7002, 1)"}');
    check('KEY_REUSED', reply, {
      ...request1,
      message: /^this Idempotency-Key was already used for a different request$/,
    });
    await root.ok('DELETE FROM e.t WHERE id = 7001');
  },
  EMPTY_SQL: [
    { sql: '', message: /^SQL statement is required$/ },
    { sql: ' \n ', message: /^SQL statement is required$/ },
    { sql: '-- nothing\n;;', message: /./ },
  ],
  INVALID_SQL: [
    {
      sql: 'SELECT id FROM e.t UNION SELECT n, n FROM e.t',
      message: /each UNION query must have the same number of columns$/,
      at: 'n, n',
    },
    { sql: 'SELECT (SELECT id, n FROM e.t)', message: /subquery must return only one column$/, at: '(SELECT' },
    {
      sql: 'SELECT 1 FROM e.t WHERE id IN (SELECT id, n FROM e.t)',
      message: /subquery has too many columns$/,
      at: 'IN',
    },
    {
      sql: 'SELECT 1 FROM e.t WHERE (id, n) IN (SELECT id FROM e.t)',
      message: /subquery has too few columns$/,
      at: 'IN',
    },
    {
      sql: 'INSERT INTO e.t (id, n) VALUES (1, 2, 3)',
      message: /INSERT has more expressions than target columns$/,
      at: '3)',
    },
    { sql: 'INSERT INTO e.t (id, n) SELECT 7', message: /INSERT has more target columns than expressions$/, at: 'n)' },
    { sql: 'SELEC 1', message: /^syntax error at or near "SELEC"$/, at: 'SELEC' },
    { sql: 'SELECT 1 +', message: /^syntax error at end of input$/, at: 11 },
    { sql: 'SELECT 1;\nSELECT FROM WHERE', message: /^syntax error/, at: 'WHERE' },
    { sql: "SELECT 'ä';SELEC 1", message: /^syntax error at or near "SELEC"$/, at: 13 },
    { sql: 'UPDATE e.t SET n = 1', message: /^UPDATE requires a WHERE clause/ },
    { sql: 'DELETE FROM e.t', message: /^DELETE requires a WHERE clause/, hint: /WHERE TRUE/ },
    { sql: 'SELECT n FROM e.t WHERE id = ?', message: /^syntax error at end of input$/, at: 31, hint: /\$1, \$2/ },
    { sql: 'INSERT INTO e.t (id) VALUES (?)', message: /^syntax error at or near "\)"$/, at: 31, hint: /\$1, \$2/ },
    { sql: 'CREATE TABLE e.x (id INT, ID TEXT)', message: /Duplicate column name 'id'/, at: 'ID TEXT' },
    { sql: 'CREATE TABLE e.x (id WIBBLE)', message: /Unsupported data type: WIBBLE/, at: 'WIBBLE' },
    { sql: 'CREATE TABLE e.x (id INT) WITH (WIBBLE = 1)', message: /Unknown table option 'WIBBLE'/, at: 'WIBBLE' },
    {
      sql: "CREATE USER x WITH PASSWORD 'Long-Enough-7!' ROLE 'wibble'",
      message: /^unknown role "wibble"/,
      at: "'wibble'",
    },
    { sql: 'SELECT max(max(n)) FROM e.t', message: /cannot be nested/, at: 'max(n)' },
  ],
  BATCH_PARSE: [
    { sql: "SELECT 1; SELECT 'open", message: /^Unterminated quoted string in SQL batch$/, at: "'open" },
    { sql: 'SELECT "open', message: /^Unterminated quoted string in SQL batch$/, at: '"open' },
    { sql: 'SELECT 1 /* open', message: /^Unterminated block comment in SQL batch$/, at: '/*' },
  ],
  INVALID_PARAMETER: [
    { sql: 'SELECT id, $1 FROM e.t', message: /\$1/, at: '$1' },
    { sql: 'SELECT $1 || $3', params: ['a', 'b'], message: /\$3/, at: '$3' },
    {
      sql: 'SELECT $1',
      params: ['a', 'b'],
      message: /^2 parameters are given, but the statement has placeholders for 1$/,
    },
    { sql: 'SELECT n FROM e.t WHERE id = ?', params: [1], message: /^1 parameter is given, but/, hint: /not as \?/ },
    { sql: 'KILL JOB $1', params: [1], message: /^parameter \$1 must be a string here$/, at: '$1' },
    {
      sql: 'SELECT 1',
      params: Array(65536).fill(1),
      message: /^Parameter count exceeded: maximum 65535 parameters allowed, got 65536$/,
    },
    {
      sql: 'SELECT $1',
      params: ['x'.repeat(4194305)],
      message: /^Parameter size exceeded: parameter at index 0 is 4194305 bytes \(max 4194304 bytes\)$/,
    },
  ],
  EXEC: [
    { sql: 'SELECT 1 FROM e.t a, e.t b WHERE n = 1', message: /column reference "n" is ambiguous$/, at: 'n = 1' },
    { sql: 'SELECT 1 / 0', message: /^division by zero$/ },
    { sql: 'SELECT 1; SELECT n / 0 FROM e.t', message: /^Statement 2 failed: division by zero$/ },
    { sql: 'DROP NAMESPACE system', message: /"system" is reserved/ },
    { sql: 'SELECT 1; COMMIT', message: /^Statement 2 failed: COMMIT requires an active explicit SQL transaction$/ },
    {
      sql: 'BEGIN; DELETE FROM e.t WHERE TRUE',
      message: /^Request completed with an open explicit transaction; rolled back automatically$/,
      hint: /one request/,
    },
    {
      sql: 'BEGIN; DELETE FROM e.t WHERE TRUE; SELECT 1 / 0; COMMIT',
      message: /^Statement 3 failed: division by zero$/,
    },
  ],
  NOT_FOUND: [
    { sql: 'SELECT nope FROM e.t a, e.t b', message: /column "nope" does not exist$/, at: 'nope' },
    { sql: 'SELECT count(*) FROM e.t GROUP BY nope', message: /column "nope" does not exist$/, at: 'nope' },
    { sql: 'SELECT id FROM e.t UNION SELECT nope FROM e.t', message: /column "nope" does not exist$/, at: 'nope' },
    {
      sql: 'WITH c AS (SELECT id FROM e.t) SELECT c.nope FROM c',
      message: /column c\.nope does not exist$/,
      at: 'c.nope',
    },
    {
      sql: 'UPDATE e.t SET n = q.nope FROM (SELECT id AS k FROM e.t) q WHERE q.k = id',
      message: /column q\.nope does not exist$/,
      at: 'q.nope',
    },
    { sql: 'SELECT nope FROM e.t', message: /column "nope" does not exist$/, at: 'nope' },
    { sql: 'SELECT 1; SELECT id FROM e.nope', message: /Table not found: e\.nope$/, at: 'e.nope' },
    {
      sql: 'SELECT 1 FROM system.tabels',
      message: /Table not found: system\.tabels$/,
      at: 'system',
      hint: /meant system\.tables\.$/,
    },
    { sql: 'SELECT id FROM nope.t', message: /Table not found: nope\.t$/, at: 'nope.t' },
    { sql: 'SELECT nope(1)', message: /function nope\(.*does not exist/, at: 'nope' },
    { sql: 'SELECT x.id FROM e.t', message: /missing FROM-clause entry for table "x"$/, at: 'x.id' },
    { sql: 'UPDATE e.t SET nope = 1 WHERE id = 1', message: /column "nope" does not exist$/, at: 'nope' },
    { sql: 'INSERT INTO e.t (id, nope) VALUES (1, 1)', message: /Column 'nope' does not exist$/, at: 'nope' },
    { sql: 'USE nope', message: /^Namespace 'nope' does not exist$/, at: 'nope' },
    { sql: 'DROP NAMESPACE nope', message: /Not found: Namespace 'nope' not found$/ },
    { sql: 'DROP TABLE e.nope', message: /Not found: Table 'nope' not found in namespace 'e'$/, at: 'e.nope' },
    { sql: 'ALTER TABLE e.t DROP COLUMN nope', message: /Column 'nope' does not exist$/, at: 'nope' },
    { sql: 'CREATE INDEX i ON e.t (nope)', message: /column "nope" does not exist$/, at: 'nope' },
    { sql: 'CREATE INDEX i ON e.nope (a)', message: /Table not found: e\.nope$/, at: 'e.nope' },
    { sql: 'DROP INDEX e.nope', message: /index "e\.nope" does not exist$/, at: 'e.nope' },
    { sql: 'DROP VIEW e.nope', message: /View 'e\.nope' does not exist$/, at: 'e.nope' },
    { sql: 'CREATE VIEW e.v AS SELECT nope FROM e.t', message: /column "nope" does not exist$/, at: 'nope' },
    { sql: 'EXPLAIN SELECT nope FROM e.t', message: /column "nope" does not exist$/, at: 'nope' },
    {
      sql: 'INSERT INTO e.t (id, n) VALUES (1, 1) ON CONFLICT (nope) DO NOTHING',
      message: /column "nope" does not exist$/,
      at: '(nope',
    },
    {
      sql: 'INSERT INTO e.t (id, n) VALUES (2, 1) RETURNING nope',
      message: /column "nope" does not exist$/,
      at: 'nope',
    },
    { sql: 'DROP USER nope', message: /User 'nope' not found$/ },
  ],
  EXISTS: [
    { sql: 'CREATE NAMESPACE e', message: /Already exists: Namespace 'e' already exists$/ },
    { sql: 'CREATE TABLE e.t (id INT PRIMARY KEY)', message: /Table e\.t already exists$/ },
    { sql: 'ALTER TABLE e.t ADD COLUMN v TEXT', message: /Column 'v' already exists$/ },
    { sql: "CREATE USER root WITH PASSWORD 'Long-Enough-7!' ROLE 'user'", message: /User 'root' already exists$/ },
  ],
  CONSTRAINT: [
    {
      sql: 'INSERT INTO e.t (id, n) VALUES (1, 2)',
      message: /^Primary key violation: duplicate .* unique constraint "t_pkey": Key \(id\)=\(1\) already exists$/,
    },
    {
      sql: 'SELECT 1; INSERT INTO e.t (id, n) VALUES (2, 2), (3, NULL)',
      message: /^Statement 2 failed: NOT NULL constraint violation: column 'n' cannot be NULL \(row 2\)$/,
    },
    { sql: 'INSERT INTO e.t (id) VALUES (2)', message: /NOT NULL constraint violation: column 'n'/ },
    { sql: 'UPDATE e.t SET n = NULL WHERE id = 1', message: /NOT NULL constraint violation: column 'n'/ },
    {
      sql: 'INSERT INTO e.u VALUES (2, 5, 1)',
      message: /^duplicate key value violates unique constraint "u_k_key": Key \(k\)=\(5\) already exists$/,
    },
    {
      sql: 'UPDATE e.u SET n = 0 WHERE id = 1',
      message: /^new row for relation "u" violates check constraint "positive"$/,
    },
    { sql: 'INSERT INTO e.u VALUES (3, 6, -1)', message: /violates check constraint "positive"/ },
    { sql: 'CREATE UNIQUE INDEX once ON e.twice (v)', message: /could not create unique index "once"/ },
    {
      sql: 'ALTER TABLE e.t ALTER COLUMN m SET NOT NULL',
      message: /column "m" of relation "t" contains NULL values and cannot be NOT NULL$/,
    },
    {
      sql: 'ALTER TABLE e.t ADD CONSTRAINT c CHECK (n > 5)',
      message: /check constraint "c" of table e\.t is violated by some row$/,
    },
    {
      sql: 'ALTER TABLE e.t ALTER COLUMN v TYPE INT USING v::INT',
      message: /column "v" of table "e\.t" cannot be converted to INT: the value 'x' does not fit/,
    },
  ],
  TYPE: [
    {
      sql: "SELECT id FROM e.t WHERE n @@ 'x'",
      message: /^operator does not exist: integer @@ unknown$/,
      at: '@@',
      hint: /body @@ 'words'/,
    },
    {
      sql: 'SELECT starts_with(n) FROM e.t',
      at: 'starts_with',
      message: /^function starts_with\(integer\) does not exist$/,
      hint: /^The function is called as starts_with\(text, text\)\.$/,
    },
    {
      sql: "SELECT id FROM e.t ORDER BY HYBRID('x' @@ 'x')",
      message: /^HYBRID\(\) requires a text search and a distance/,
      at: 'HYBRID',
    },
    { sql: "SELECT 'x'::INT", message: /invalid input syntax for type integer: "x"$/, at: "'x'" },
    { sql: "SELECT 'x'::JSON", message: /invalid input syntax for type json: "x"$/, at: "'x'", hint: /double quotes/ },
    { sql: "SELECT ~ '::1'::INET", message: /^operator does not exist: ~ inet$/, at: '~' },
    { sql: "SELECT 'a' + 1", message: /invalid input syntax for type integer: "a"$/, at: "'a'" },
    { sql: "SELECT 1 + 'a'", message: /invalid input syntax for type integer: "a"$/, at: "'a'" },
    {
      sql: 'SELECT id FROM e.t WHERE 1 + id',
      message: /argument of WHERE must be type boolean, not type integer$/,
      at: '1 + id',
    },
    {
      sql: 'SELECT a.id FROM e.t a, e.t b WHERE a.n',
      message: /argument of WHERE must be type boolean, not type integer$/,
      at: 'a.n',
    },
    {
      sql: 'SELECT id FROM e.t WHERE v + 1 > 2',
      message: /operator does not exist: text \+ integer$/,
      at: '+',
      hint: /explicit type casts/,
    },
    {
      sql: 'SELECT 1 + true',
      message: /operator does not exist: integer \+ boolean$/,
      at: '+',
      hint: /explicit type casts/,
    },
    { sql: 'SELECT 9223372036854775807 + 1', message: /bigint out of range$/ },
    { sql: 'INSERT INTO e.t (id, n) VALUES (2147483648, 1)', message: /integer out of range$/ },
    { sql: "INSERT INTO e.t (id, n) VALUES (2, 'x')", message: /invalid input syntax for type integer: "x"$/ },
    { sql: "INSERT INTO e.t (id, n, m) VALUES (2, 1, '12345.6')", message: /out of range/ },
  ],
  UNSUPPORTED: [
    { sql: 'REINDEX SCHEMA e', message: /^REINDEX is not available in this version$/ },
    { sql: "COPY e.t TO '/tmp/x'", message: /^COPY can only write TO STDOUT/, at: 'TO', hint: /kalam export/ },
    {
      sql: 'SET wibble = 5',
      message: /^SET wibble is not available in this version$/,
      at: 'wibble',
      hint: /statement_timeout/,
    },
    { sql: 'GRANT SELECT ON e.t TO u', message: /^GRANT or REVOKE for an account or a custom role is not avail/ },
    { sql: "UPDATE e.s SET v = 'x' WHERE id = 1", message: /^UPDATE not supported for STREAM tables$/ },
  ],
  TOO_LARGE: [
    { sql: "SELECT repeat('x', 2000000000)", message: /its memory limit|too large/ },
    {
      sql: "SELECT repeat('x', 60000000) || repeat('y', 60000000)",
      message: /its memory limit|too large|max_result_bytes/,
    },
  ],
  COSTLY: [
    {
      sql: "CREATE TABLE e.costly (v TEXT DEFAULT btrim(repeat('a', 20000), repeat('b', 2000) || 'a'))",
      message: /expression is too expensive to evaluate while other requests are waiting$/,
      hint: /simpler pattern/,
    },
  ],
  async TIMEOUT({ isolated }) {
    await isolated({ config: { 'execution.statement_timeout_ms': 1000 } }, async (s) => {
      // The query reads no table, because the timeout would also apply to the statements that fill it.
      const sql =
        'SELECT count(*) FROM generate_series(1, 1000000) a(i), generate_series(1, 1000000) b(i) ' +
        "WHERE (a.i + b.i)::TEXT = 'x'";
      check('TIMEOUT', await s.root().sql(sql), { sql, message: /time/i });
    });
  },
  CANCELLED: { never: 'the client that canceled has disconnected and cannot receive the error' },

  async MISSING_AUTHORIZATION({ server }) {
    check('MISSING_AUTHORIZATION', await sqlWith(server, {}), { ...request1, message: /^Authentication required$/ });
  },
  async INVALID_CREDENTIALS({ server }) {
    for (const headers of [
      { authorization: 'Bearer x.y.z' },
      { authorization: 'Wibble x' },
      basic('uma', 'wrong'),
      basic('nobody', 'x'),
    ]) {
      check('INVALID_CREDENTIALS', await sqlWith(server, headers), {
        ...request1,
        message: /^Invalid credentials$|^Invalid username or password$/,
      });
    }
  },
  async TOKEN_EXPIRED({ server }) {
    const part = (x: unknown) => Buffer.from(JSON.stringify(x)).toString('base64url');
    const now = Math.floor(Date.now() / 1000);
    const claims = {
      sub: 'uma',
      iss: 'kalamdb',
      exp: now - 3600,
      iat: now - 7200,
      email: null,
      role: 'user',
      token_type: 'access',
    };
    const text = `${part({ alg: 'HS256', typ: 'JWT' })}.${part(claims)}`;
    const token = `${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`;
    check('TOKEN_EXPIRED', await sqlWith(server, { authorization: `Bearer ${token}` }), { ...request1, message: /./ });
  },
  async SETUP_REQUIRED({ server }) {
    check('SETUP_REQUIRED', await sqlWith(server, basic('root', '')), { ...request1, message: /setup/i });
  },
  // REMOTE_ACCESS_DENIED occurs only on login. The authentication endpoints have their own error format.
  async REMOTE_ACCESS_DENIED({ server }) {
    const reply = await fetch(`${server.url}/v1/api/auth/login`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', 'x-forwarded-for': '203.0.113.9' },
      body: JSON.stringify({ user: 'root', password: 'anything' }),
    });
    assert.equal(reply.status, codes.get('REMOTE_ACCESS_DENIED')!.http);
    assert.deepEqual(await reply.json(), { error: 'forbidden', message: 'remote access denied: root has no password' });
  },
  PERMISSION_DENIED: [
    {
      sql: 'CREATE NAMESPACE mine',
      as: 'user',
      message: /^Admin privileges \(DBA or System role\) required for namespace operations$/,
    },
    { sql: 'SELECT 1; DROP TABLE e.t', as: 'user', message: /privileges/ },
    { sql: 'SELECT * FROM system.users', as: 'user', message: /cannot access table 'system\.users'/ },
    {
      sql: "EXECUTE AS USER 'root' (SELECT 1)",
      as: 'user',
      message: /EXECUTE AS USER is not authorized: actor 'uma' with role user cannot target 'root'/i,
    },
  ],
  // Only agents get the error codes SCOPE and BUDGET, as errors of a tool call.
  async SCOPE({ user }) {
    const agent = await McpAgent.create(user, 'scoped');
    const { structured, text } = await agent.call('query', { sql: 'DELETE FROM e.t WHERE id = 1' });
    assert.equal(structured.error, codes.get('SCOPE')!.wire, text);
  },
  async BUDGET({ user }) {
    const agent = await McpAgent.create(user, 'thrifty', 'MAX_READS = 1');
    const { structured, text } = await agent.call('query', { sql: 'SELECT * FROM generate_series(1, 2)' });
    assert.equal(structured.error, codes.get('BUDGET')!.wire, text);
  },
  async QUOTA({ server, root }) {
    const limited = await server.createUser('limited');
    await root.ok('ALTER USER limited SET STORAGE LIMIT 1');
    const sql = 'INSERT INTO e.t (id, n) VALUES (1, 1)';
    check('QUOTA', await limited.sql(sql), {
      sql,
      message: /^storage quota of user "limited" exceeded: the limit is 1 bytes/,
      hint: /system\.quotas/,
    });
  },
  async RATE_LIMIT({ isolated }) {
    await isolated({ config: { 'rate_limit.max_backend_queries_per_sec': 2 } }, async (s) => {
      const r = s.root();
      const rejected = (await Promise.all(Array.from({ length: 20 }, () => r.sql('SELECT 1')))).filter(
        (x) => x.status === 'error',
      );
      assert.ok(rejected.length > 0);
      check('RATE_LIMIT', rejected[0], { ...request1, message: /^Too many queries per second\. Please slow down\.$/ });
    });
  },

  async OVERLOADED({ isolated }) {
    await isolated({ config: { 'stream.max_memory_bytes': 1048576 } }, async (s) => {
      const uma = await s.createUser('uma');
      await s.root().all("CREATE NAMESPACE e; CREATE TABLE e.s (v TEXT) WITH (TYPE='STREAM', TTL_SECONDS=600)");
      const sql = `INSERT INTO e.s VALUES ('${'x'.repeat(700_000)}')`;
      await s.root().ok(sql);
      check('OVERLOADED', await uma.sql(sql), {
        sql,
        message: /^stream tables have reached their memory limit of 1048576 bytes/,
      });
    });
  },
  async SHUTTING_DOWN({ isolated }) {
    await isolated({}, async (s) => {
      await s.root().all('CREATE NAMESPACE e; CREATE TABLE e.t (id INT PRIMARY KEY)');
      await s.root().ok(`INSERT INTO e.t VALUES ${Array.from({ length: 20_000 }, (_, i) => `(${i})`).join(',')}`);
      const agent = new Agent({ keepAlive: true, maxSockets: 1 });
      const token = s.root().token;
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
      const send = () =>
        new Promise<Reply>((done, fail) => {
          const r = request(`${s.url}/v1/api/sql`, { method: 'POST', agent, headers }, (res) => {
            let text = '';
            const got = new Headers(res.headers as Record<string, string>);
            res
              .on('data', (d) => (text += d))
              .on('end', () => done({ http: res.statusCode!, headers: got, ...JSON.parse(text) }));
          });
          r.on('error', fail);
          r.end('{"sql":"SELECT 1"}');
        });
      assert.equal((await send()).http, 200);
      const sql = "SELECT count(*) FROM e.t a, e.t b, e.t c WHERE (a.id + b.id + c.id)::TEXT = 'x'";
      const controller = new AbortController();
      const slow = postText(`${s.url}/v1/api/sql`, headers, JSON.stringify({ sql }), controller.signal).catch(
        () => undefined,
      );
      // The LIKE pattern is split in two, so that this query does not find its own text in system.queries.
      const running = "SELECT count(*) FROM system.queries WHERE sql LIKE '%e.t ' || 'c%'";
      await eventually(async () => assert.equal(await s.root().value(running), '1'));
      const stopping = s.stop();
      // Send requests on an open connection while the shutdown waits for the slow statement.
      let reply = await send();
      while (reply.http === 200) {
        reply = await send();
      }
      agent.destroy();
      controller.abort();
      check('SHUTTING_DOWN', reply, { ...request1, message: /^the server is shutting down$/i });
      await slow;
      await stopping;
    });
  },
  NOT_LEADER: { never: 'a single server has no followers' },
  WRONG_GROUP: { never: 'needs a second Raft group; tested in groups/feed.test.ts' },
  CROSS_SHARD: { never: 'needs sharding; tested in groups/cross_shard.test.ts' },
  CLUSTER_UNAVAILABLE: { never: 'a single server needs no quorum' },
  COMMIT_UNKNOWN: { never: 'a single server always knows the outcome of a commit' },
  FORWARD_FAILED: { never: 'a single server forwards no requests' },
  NOMEM: { never: 'the machine would have to be out of memory; requests are limited before that (TOO_LARGE)' },
  MEMORY_LOW: { never: 'needs a process with little memory left; tested in limits/basics.test.ts' },
  // Limits the file size to one byte, so that RocksDB's next write fails.
  async IO({ isolated }) {
    await isolated({ wrapper: ['sh', '-c', 'trap \'\' XFSZ; exec "$@"', 'sh'] }, async (s) => {
      await s.root().all('CREATE NAMESPACE e; CREATE TABLE e.t (id INT PRIMARY KEY)');
      const uma = await s.createUser('uma');
      assert.equal(spawnSync('prlimit', ['--pid', String(s.pid), '--fsize=1:1']).status, 0);
      const sql = 'INSERT INTO e.t VALUES (1)';
      check('IO', await s.root().sql(sql), { sql, message: /^/ });
      check('IO', await s.root().sql(sql), { sql, message: /^/ }); // writes keep failing until a restart
      await uma.ok('SELECT 1');
      await s.kill();
    });
  },
  // Corrupts a data file while the server is stopped. Users other than administrators see only a request id.
  async CORRUPT({ isolated }) {
    await isolated({}, async (s) => {
      await s
        .root()
        .all(
          'CREATE NAMESPACE e; CREATE TABLE e.t (id INT PRIMARY KEY, v TEXT) ' +
            "WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC')",
        );
      // Log in before the corruption, because a login writes and a corrupt store may reject writes.
      const uma = await s.createUser('uma');
      for (let i = 0; i < 40; i++) {
        const noise = Array.from({ length: 2000 }, () => Math.random().toString(36).slice(2)).join('');
        await s.root().ok(`INSERT INTO e.t VALUES (${i}, '${noise}')`);
      }
      await s.restart(); // flushes the write-ahead log to a data file
      await s.stop();
      const files = (readdirSync(s.dataDir, { recursive: true }) as string[])
        .filter((f) => f.endsWith('.sst'))
        .map((f) => join(s.dataDir, f));
      const largest = files.sort((a, b) => statSync(b).size - statSync(a).size)[0];
      const bytes = readFileSync(largest);
      for (let i = Math.floor(bytes.length / 3); i < Math.floor((bytes.length * 2) / 3); i += 512) {
        bytes[i] ^= 0xff;
      }
      writeFileSync(largest, bytes);
      await s.start();
      const sql = 'SELECT count(v) FROM e.t';
      check('CORRUPT', await s.root().sql(sql), { sql, message: /^/ });
      const reply = await uma.sql(sql);
      check('CORRUPT', reply, { sql, message: /^internal server error \(request id [^ ]+\)$/ });
      assert.equal(reply.error!.details, undefined);
      await s.root().ok('SELECT 1');
      await s.kill();
    });
  },
  INTERNAL: { never: 'reports a bug in the server, and all known bugs are fixed' },
  ...Object.fromEntries(
    [
      'FILE_TOO_LARGE',
      'TOO_MANY_FILES',
      'MISSING_FILE',
      'EXTRA_FILE',
      'INVALID_MIME_TYPE',
      'FILE_NOT_FOUND',
      'FILE_QUOTA',
      'DISK_FULL',
    ].map((name) => [
      name,
      { never: 'needs a file or a small disk; tested in files*.test.ts and durability/full_disk.test.ts' },
    ]),
  ),
  CONFLICT: {
    never: 'needs a concurrent write to rows that a transaction reads; tested in transactions/basics.test.ts',
  },
  STALE_PLAN: { never: 'internal: makes the server plan the statement again' },
  NEEDS_POOL: { never: 'internal: makes the server run the statement in the query pool' },
  ARCHIVED: { never: 'internal: makes the server fetch the archived rows' },
  AGAIN: { never: 'used only inside the server' },
  UNCHANGED: { never: 'used only inside the server' },
  DECLINED: { never: 'used only inside the server' },
  END: { never: 'used only inside the server' },
  LOCKED: { never: 'used only inside the server' },
  LOCK_PENDING: { never: 'used only inside the server' },
  ROW_FILTERED: { never: 'used only inside the server' },
  STREAM_REJECTED: { never: 'used only inside the server' },
};

let server: Server;
let tools: Tools;
before(async () => {
  server = await Server.start({ config: { 'auth.jwt_secret': secret, 'execution.max_parameter_size_bytes': 4194304 } });
  const r = server.root();
  await r.all(`CREATE NAMESPACE e;
    CREATE TABLE e.t (id INT PRIMARY KEY, v TEXT, n INT NOT NULL, m DECIMAL(5,2)) WITH (TYPE='USER');
    CREATE TABLE e.s (id INT, v TEXT) WITH (TYPE='STREAM', TTL_SECONDS=60);
    CREATE TABLE e.u (id INT PRIMARY KEY, k INT UNIQUE, n INT, CONSTRAINT positive CHECK (n > 0))
    WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC');
    INSERT INTO e.u VALUES (1, 5, 1);
    CREATE TABLE e.twice (v INT) WITH (TYPE='USER');
    INSERT INTO e.twice VALUES (1), (1);
    INSERT INTO e.t (id, v, n) VALUES (1, 'x', 1)`);
  const isolated = async (options: StartOptions, run: (s: Server) => Promise<void>) => {
    const s = await Server.start(options);
    try {
      await run(s);
      await s.stop();
    } finally {
      await s.kill().catch(() => undefined);
    }
  };
  tools = { server, root: r, user: await server.createUser('uma'), isolated, check };
});
after(async () => {
  await server.stop();
});

// Errors that drivers distinguish by SQLSTATE.
const states: Record<string, string> = {
  'INSERT INTO e.t (id, n) VALUES (1, 1)': '23505',
  'INSERT INTO e.t (id) VALUES (77)': '23502',
  'SELECT id FROM e.nothing': '42P01',
  'SELECT nothing FROM e.t': '42703',
  'SELEC 1': '42601',
  'SELECT 1 / (id - id) FROM e.t': '22012',
  'SELECT SUM(1 / (a.id - a.id)) FROM e.t a JOIN e.t b ON a.id = b.id': '22012',
  "SELECT 'x'::INT": '22P02',
  'ALTER TABLE e.t ALTER COLUMN v TYPE INT USING v::INT': '22P02',
  'SELECT 3000000000::INT': '22003',
  'SELECT nothing(1)': '42883',
  'CREATE NAMESPACE e': '42P06',
  COMMIT: '25P01',
};

describe('the error catalog', { concurrency: false }, () => {
  test('has a SQLSTATE for each cause', async () => {
    await tools.root.sql('INSERT INTO e.t (id, n) VALUES (1, 1)');
    for (const [sql, state] of Object.entries(states)) {
      const { error } = await tools.root.sql(sql);
      assert.equal(error?.sqlstate, state, `${sql}: ${JSON.stringify(error)}`);
    }
  });
  test('covers every code in api/errors.def', () => {
    assert.ok(codes.size >= 33, 'too few codes were parsed from api/errors.def');
    assert.equal(codes.size, (readFileSync(join(root, 'api/errors.def'), 'utf8').match(/^KL_ERROR\(/gm) ?? []).length);
    assert.deepEqual(Object.keys(catalog).sort(), [...codes.keys()].sort());
  });
  for (const [name, trigger] of Object.entries(catalog)) {
    if (Array.isArray(trigger)) {
      test(`${name} (${trigger.length})`, async () => {
        for (const errorCase of trigger) {
          const client = errorCase.as === 'user' ? tools.user : tools.root;
          const reply = await client.sql(errorCase.sql, errorCase.params);
          check(name, reply, errorCase);
          // Ordinary users do not get error details.
          if (errorCase.as === 'user') {
            assert.equal(reply.error!.details, undefined);
          }
        }
        assert.deepEqual(await tools.root.rows('SELECT id, v, n FROM e.t'), [[1, 'x', 1]], 'nothing was changed');
      });
    } else if (typeof trigger === 'function') {
      test(name, () => trigger(tools));
    }
  }
  test('reports a malformed request body without a position', async () => {
    for (const body of ['{"sql": "SELECT 1"', '', '[]', '{"sql": 7}', '{"params": []}']) {
      const reply = await sqlWith(server, { authorization: `Bearer ${server.root().token}` }, body);
      check('INVALID_INPUT', reply, { sql: body, message: /^Invalid JSON payload:/ });
    }
  });
  test('uses the aliases and types of the statement in errors of joins', async () => {
    const where = async (condition: string) =>
      (await tools.root.sql(`SELECT 1 FROM e.t a JOIN (SELECT gen_random_uuid() AS u) b ON ${condition}`)).error!;
    assert.match((await where('a.idd = 1')).hint!, /the column "a\.id"/);
    assert.match((await where('t.id = 1')).hint!, /the table alias "a"/);
    assert.match((await where("b.u = 'abc'")).message, /^Invalid UUID literal: "abc"/);
  });
  test('reports positions as byte offsets in the whole request', async () => {
    const sql = "/* é */ SELECT 'ü', 1;\n  -- ö\n  SELECT nope FROM e.t";
    check('NOT_FOUND', await tools.root.sql(sql), { sql, message: /nope/, at: 'nope' });
  });
});
