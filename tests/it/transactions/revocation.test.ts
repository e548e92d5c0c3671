// Revokes a user's access while a statement is held at a fault point, or between the requests of a transaction.
//
// Nothing that is written after the revocation may reach the user, whether in a row, an error or a notice. A
// transaction may commit only with the access that its statements had.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import type { Client, Reply } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, hasMovingShards, test } from '../lib/test.js';
import { query, Wire } from '../lib/wire.js';

const config = { 'execution.query_threads': 4, 'rate_limit.max_auth_requests_per_ip_per_sec': 0 };
const SCHEMA = `
  CREATE SHARED TABLE notes (id UUID PRIMARY KEY REFERENCES auth.users, body TEXT);
  CREATE POLICY allowed ON notes USING (id = auth.uid() AND auth.jwt() -> 'app_metadata' ->> 'banned' IS NULL);
  CREATE USER TABLE copies (id INT PRIMARY KEY, body TEXT);
  CREATE STREAM TABLE events (id INT PRIMARY KEY, body TEXT) WITH (TTL_SECONDS = 600);
  CREATE FUNCTION slow_note() RETURNS text LANGUAGE plpgsql AS $$
    BEGIN PERFORM pg_sleep(0.001); RETURN (SELECT body FROM notes); END $$;
  CREATE FUNCTION announce(body text) RETURNS text LANGUAGE plpgsql AS $$
    BEGIN RAISE NOTICE '%', body; RETURN body; END $$;
  GRANT EXECUTE ON FUNCTION slow_note TO authenticated;
  GRANT EXECUTE ON FUNCTION announce TO authenticated`;

let server: Server;
let root: Client;

async function createSchema(): Promise<void> {
  root = server.root();
  await root.all(SCHEMA);
  await eventually(() => root.ok('SELECT * FROM auth.users'));
}

/** Creates a user whose note is '1'. */
async function newUser(role?: string): Promise<Client> {
  const user = await server.createUser(randomUUID(), role);
  await root.ok(`INSERT INTO notes VALUES ('${user.user}', '1')`);
  return user;
}

const setAccount = ({ user }: Client, assignment: string) =>
  root.ok(`UPDATE auth.users SET ${assignment} WHERE id = '${user}'`);
const ban = (user: Client) => setAccount(user, `raw_app_meta_data = '{"banned": true}'`);
const rename = (user: Client) => setAccount(user, `raw_user_meta_data = '{"name": "Ada"}'`);
const noteOf = ({ user }: Client) => root.value(`SELECT body FROM notes WHERE id = '${user}'`);

// ---- a statement that is running ----

type Change = (user: Client) => Promise<unknown>;
const revocations: Record<string, Change> = {
  'new claims': ban,
  'a suspension': ({ user }) => root.ok(`ALTER USER '${user}' NOLOGIN`),
  'a logout': (user) => user.post('/v1/api/auth/logout', ''),
  'a new password': ({ user }) => root.ok(`ALTER USER '${user}' SET PASSWORD 'Another-Long-8!'`),
};

/** Each protocol returns everything that the client receives for a statement. */
type Send = (user: Client, sql: string) => Promise<string>;
const overHttp: Send = async (user, sql) => (await user.post('/v1/api/sql', { sql })).text();
const inSession =
  (node = () => server): Send =>
  async (user, sql) => {
    const wire = await Wire.connect(node(), { user: 'token', password: user.token });
    wire.send(query(sql));
    const messages = await wire.until().finally(() => wire.close());
    return messages.map(({ body }) => body.toString()).join('\n');
  };

/** The fault points before the first snapshot, and after it. A write that is held at the second one restarts. */
const [QUEUED, SLEEPING] = ['request.user_step', 'sql.sleep'];
const NOTE = '(SELECT body FROM notes WHERE pg_sleep(0.001)::text IS NOT NULL)';
const FAILING_WRITE = `INSERT INTO copies SELECT ${NOTE}::int`;
const WRITE_WITH_NOTICE = `INSERT INTO copies SELECT length(announce(${NOTE}))`;

type Statement = [name: string, point: string, sql: string];
const statements: Statement[] = [
  ['the error of a query', QUEUED, `SELECT ${NOTE}::int`],
  ['the notice of a query', QUEUED, `SELECT length(announce(${NOTE}))`],
  ['the error of a write', QUEUED, FAILING_WRITE],
  ['the notice of a write', QUEUED, WRITE_WITH_NOTICE],
  ['the row of a write to a stream', QUEUED, `INSERT INTO events SELECT 1, ${NOTE} RETURNING body`],
  ['the error of a write to a stream', QUEUED, `INSERT INTO events SELECT ${NOTE}::int`],
  ['the error of a transaction that only reads', QUEUED, `BEGIN; SELECT ${NOTE}::int; SELECT 1; COMMIT`],
  ['the error of a transaction that writes', QUEUED, `BEGIN; ${FAILING_WRITE}; SELECT 1; COMMIT`],
  ['the error of a transaction with a savepoint', QUEUED, `BEGIN; SAVEPOINT s; ${FAILING_WRITE}; COMMIT`],
  ['the notice of a DO block', QUEUED, `DO $$ BEGIN RAISE NOTICE '%', ${NOTE}; END $$`],
  ['the exception of a DO block', QUEUED, `DO $$ BEGIN RAISE EXCEPTION '%', ${NOTE}; END $$`],
  ['the fields of an exception', QUEUED, `DO $$ BEGIN RAISE 'x' USING DETAIL = ${NOTE}, HINT = ${NOTE}; END $$`],
];
/** A PostgreSQL session would run these without a restart, or without the pool. */
const httpStatements: Statement[] = [
  ['the row of a query that is bound in the pool', QUEUED, `SELECT body FROM notes /* ${'-'.repeat(40_000)} */`],
  ['the error of a write that restarts', SLEEPING, FAILING_WRITE],
  ['the error of a function that restarts', SLEEPING, 'BEGIN; SELECT slow_note()::int; COMMIT'],
];

/** Runs `change` and then writes a secret while the statement is held. Returns what the user receives. */
async function receivedAfter(change: Change, send: Send, [, point, sql]: Statement): Promise<string> {
  const user = await newUser();
  const held = await hold(server.nodes, point);
  const received = send(user, sql);
  try {
    await held.reached();
    await change(user);
    await root.ok(`UPDATE notes SET body = 'SECRET' WHERE id = '${user.user}'`);
    for (const node of hasMovingShards ? server.nodes : []) {
      await node.root().ok('SELECT FROM notes LIMIT 1'); // returns when the node's group has the secret
    }
  } finally {
    await held.release();
  }
  return received;
}

/** Crosses a statement with the revocations. Only the one at index `sample` is in `make test`. */
function testStatement(protocol: string, send: Send, statement: Statement, sample?: number): void {
  const name = `${statement[0]}, ${protocol}`;
  for (const [i, [revocation, revoke]] of Object.entries(revocations).entries()) {
    test(`${name}, ${revocation}`, { list: i === sample ? undefined : 'test-long', pausesMoves: true }, async () => {
      assert.doesNotMatch(await receivedAfter(revoke, send, statement), /SECRET/);
    });
  }

  // This also proves that the statement would reveal the secret.
  test(`${name}, a new display name`, { list: sample === 0 ? undefined : 'test-long', pausesMoves: true }, async () => {
    assert.match(await receivedAfter(rename, send, statement), /SECRET/);
  });
}

// ---- a transaction of several requests ----

const WRITE = "UPDATE notes SET body = '2' WHERE id = auth.uid()";

async function post(client: Client, sql: string, transaction_id?: string) {
  const response = await client.post('/v1/api/sql', { sql, transaction_id, keep_transaction: true });
  return (await response.json()) as Reply & { transaction_id: string };
}

/** Runs a statement in a new transaction, and returns the transaction's id. */
async function begin(client: Client, sql: string): Promise<string> {
  const { error, transaction_id } = await post(client, `BEGIN; ${sql}`);
  assert.ifError(error);
  return transaction_id;
}

const commit = async (client: Client, id: string) => (await post(client, 'COMMIT', id)).error?.sqlstate ?? 'committed';

function testCommits(): void {
  const options = { pausesMoves: true };
  test('COMMIT fails after new claims of the caller', options, async () => {
    const user = await newUser();
    const id = await begin(user, WRITE);
    await ban(user);
    assert.deepEqual([await commit(user, id), await noteOf(user)], ['40001', '1']);
  });

  test('COMMIT fails after new claims of a user whom a statement has acted as', options, async () => {
    const user = await newUser();
    const id = await begin(root, `EXECUTE AS USER '${user.user}' (${WRITE})`);
    await ban(user);
    assert.deepEqual([await commit(root, id), await noteOf(user)], ['40001', '1']);
  });

  test('COMMIT fails if only a later statement had claims that were revoked', options, async () => {
    const user = await newUser();
    await ban(user);
    const id = await begin(user, 'SELECT body FROM notes');
    await setAccount(user, `raw_app_meta_data = '{}'`);
    assert.ifError((await post(user, WRITE, id)).error);
    await ban(user);
    assert.deepEqual([await commit(user, id), await noteOf(user)], ['40001', '1']);
  });

  test('COMMIT fails for a new login with another role', options, async () => {
    const [admin, user] = [await newUser('dba'), await newUser()];
    const id = await begin(admin, `UPDATE notes SET body = '2' WHERE id = '${user.user}'`);
    await root.ok(`ALTER USER '${admin.user}' SET ROLE user`);
    // Group 0 ends the transaction at once.
    assert.match(await commit(await server.login(admin.user), id), /25P01|40001/);
    assert.equal(await noteOf(user), '1');
  });

  test('COMMIT succeeds after a new display name, with a new token', options, async () => {
    const [user, other] = [await newUser(), await newUser()];
    const [own, actingAs] = [await begin(user, WRITE), await begin(root, `EXECUTE AS USER '${other.user}' (${WRITE})`)];
    await rename(user);
    await rename(other);
    assert.deepEqual([await commit(await server.login(user.user), own), await noteOf(user)], ['committed', '2']);
    assert.deepEqual([await commit(root, actingAs), await noteOf(other)], ['committed', '2']);
  });

  test('a transaction that only reads continues with new claims', options, async () => {
    const user = await newUser();
    const id = await begin(user, 'SELECT body FROM notes');
    await ban(user);
    assert.deepEqual((await post(user, 'SELECT body FROM notes', id)).results[0].rows ?? [], []);
    assert.equal(await commit(user, id), 'committed');
  });
}

describe('a revocation', () => {
  before(async () => {
    server = await Server.start({ config, env: replaceableFaults });
    await createSchema();
  });
  after(() => server.stop());

  for (const [i, statement] of statements.entries()) {
    testStatement('HTTP', overHttp, statement, i % 4);
    testStatement('PostgreSQL', inSession(), statement, (i + 2) % 4);
  }
  for (const [i, statement] of httpStatements.entries()) {
    testStatement('HTTP', overHttp, statement, i);
  }
  test('the error does not reveal which statement of a transaction has failed', { pausesMoves: true }, async () => {
    const sql = `BEGIN; SELECT ${NOTE}::int; SELECT 1; COMMIT`;
    assert.match(await receivedAfter(ban, overHttp, ['', QUEUED, sql]), /Statement 4 failed/);
  });
  testCommits();
});

describe('a revocation in a cluster', { list: 'test-long' }, () => {
  let nodes: Server[];
  before(async () => {
    nodes = await startCluster({ config, env: replaceableFaults });
    server = await findLeader(nodes);
    await createSchema();
  });
  after(() => Promise.all(nodes.map((node) => node.stop())));

  const inFollower = inSession(() => nodes.find((node) => node !== server)!);
  const forwarded: Send = async (user, sql) => {
    await eventually(async () => assert.match(await inFollower(user, 'SELECT count(*) FROM notes'), /SELECT 1/));
    return inFollower(user, sql);
  };
  const write = `INSERT INTO copies SELECT 1, ${NOTE} RETURNING body`;
  testStatement('through a follower', forwarded, ['the row of a write', QUEUED, write]);
  testStatement('through a follower', forwarded, ['the notice of a write', QUEUED, WRITE_WITH_NOTICE]);
});
