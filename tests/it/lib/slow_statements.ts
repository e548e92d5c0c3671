// Statements of every kind that run for many seconds, or forever, for tests that cancel them.
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { eventually } from './random.js';
import { Server } from './server.js';

export const rows = 60_000;

/** Starts a server with one query thread, one writer and no timeouts, and creates the statements' tables. */
export async function startWithLargeTables(env: Record<string, string> = {}): Promise<Server> {
  const server = await Server.start({
    env,
    config: {
      'execution.query_threads': 1,
      'execution.writers': 1,
      'execution.statement_timeout_ms': 0,
      'execution.transaction_timeout_ms': 0,
    },
  });
  const root = server.root();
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
  return server;
}

/** Starts a server with an empty table c.t, and then limits its transactions to half a second. */
export async function startWithShortTransactions(): Promise<Server> {
  const server = await Server.start({ config: { 'execution.query_threads': 1 } });
  await server.root().all("CREATE NAMESPACE c; CREATE TABLE c.t (id BIGINT PRIMARY KEY, n INT) WITH (TYPE='USER')");
  server.configure({ 'execution.transaction_timeout_ms': 500 });
  await server.restart();
  return server;
}

/** A transaction for the server of startWithShortTransactions(). */
export const endlessTransaction = `BEGIN; INSERT INTO c.t VALUES (1, 1);
  SELECT COUNT(*) FROM generate_series(1, 1000000) a(i), generate_series(1, 1000000) b(i) WHERE (a.i + b.i)::TEXT = 'x';
  COMMIT`;

/** Returns the state of a request in system.queries. */
export const queryState = async (server: Server, id: string) =>
  String((await server.root().rows(`SELECT state FROM system.queries WHERE query_id = '${id}'`))[0]?.[0]);

let requests = 0;

/** Sends a statement. The result's leave() disconnects, and returns the number of response bytes received. */
export function beginRequest(server: Server, sql: string) {
  const [id, body] = [`abandoned-${requests++}`, JSON.stringify({ sql })];
  const socket = connect(server.port, '127.0.0.1');
  socket
    .resume()
    .write(
      `POST /v1/api/sql HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nX-Request-Id: ${id}\r\n` +
        `Authorization: Bearer ${server.root().token}\r\nContent-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`,
    );
  return {
    reaches: (state: RegExp) => eventually(async () => assert.match(await queryState(server, id), state)),
    leave(closeWith: 'end' | 'reset' = 'end'): number {
      socket.on('error', () => undefined)[closeWith === 'end' ? 'destroy' : 'resetAndDestroy']();
      return socket.bytesRead;
    },
  };
}

export const endless = "FROM c.t a, c.t b, c.t d WHERE (a.id + b.id + d.id)::TEXT = 'x'";
// A scan with this condition in the native executor must take many seconds, or the statement could commit while the
// test process is stalled.
const slowly = `v ~ '${'(b|ab)*(a|ba)*(ab|b)*'.repeat(3)}x$'`;
export const workloads: [name: string, sql: string][] = [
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

/** The definition of an index whose predicate makes the build take many seconds. */
export const slowIndex = "INDEX of_big ON c.big (v, id, n) WHERE md5(repeat(v, 200)) <> ''";
