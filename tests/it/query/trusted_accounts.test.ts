// Tests that only work which a trusted account has started reaches DuckDB.
//
// The server loads DuckDB on first use, so its memory map shows whether any query has reached it. The executor
// "duckdb" sends every eligible query there, however small it is.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { schedule } from '../lib/cron.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { authOk, clientOf } from '../lib/signup.js';
import { connect, dataOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { PASSWORD, query, run, sync, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const GROUPS = 'SELECT n, count(*) AS c FROM t GROUP BY n';
const COUNT = `SELECT count(*) FROM (${GROUPS}) g`;
const WINDOW = 'SELECT id, rank() OVER (ORDER BY n) AS r FROM t';
const SCHEMA = `CREATE EXTENSION pg_cron;
  CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT);
  CREATE POLICY everyone ON t USING (true);
  INSERT INTO t VALUES (1, 1), (2, 1), (3, 2);
  CREATE VIEW groups WITH (security_invoker) AS ${GROUPS};
  CREATE USER TABLE results (n INT, c BIGINT);
  CREATE FUNCTION invoker() RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO results ${GROUPS}; END $$;
  CREATE FUNCTION definer() RETURNS BIGINT LANGUAGE plpgsql SECURITY DEFINER AS $$
    DECLARE total BIGINT; BEGIN ${COUNT} INTO total; RETURN total; END $$;
  CREATE PROCEDURE summarize() LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN INSERT INTO results ${GROUPS}; END $$;
  CREATE FUNCTION on_row() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    DECLARE total BIGINT; BEGIN ${COUNT} INTO total; RETURN NEW; END $$;
  GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO PUBLIC;
  CREATE USER TABLE watched (id INT);
  CREATE TRIGGER summarize AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION on_row();
  CREATE FUNCTION has_groups() RETURNS BOOLEAN LANGUAGE sql STABLE SECURITY DEFINER AS $$ SELECT (${COUNT}) > 0 $$;
  CREATE SHARED TABLE guarded (id INT PRIMARY KEY);
  CREATE POLICY p ON guarded USING (has_groups());
  INSERT INTO guarded VALUES (1);
  CREATE USER bound WITH PASSWORD '${PASSWORD}' ROLE service FOR 'a%'`;

interface Callers {
  server: Server;
  root: Client;
  ann: Client;
  backend: Client;
}

async function start(t: TestContext, config = {}): Promise<Callers> {
  const server = await Server.start({
    config: {
      ...supabaseConfig,
      'supabase.public_access': true,
      'supabase.user_sql': true,
      'auth.allow_anonymous': true,
      'execution.executor': 'duckdb',
      'execution.accelerate_untrusted': false,
      ...config,
    },
  });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(SCHEMA);
  return { server, root, ann: await server.createUser('ann'), backend: await server.createUser('backend', 'service') };
}

const hasDuckDb = (server: Server) =>
  server.nodes.some(({ pid }) => readFileSync(`/proc/${pid}/maps`, 'utf8').includes('libduckdb'));

/** Runs the statements in one PostgreSQL session, and asserts that they succeed. */
async function overWire(server: Server, user: string, ...statements: (string | Buffer)[]): Promise<void> {
  const wire = await Wire.connect(server, { user, password: PASSWORD });
  for (const statement of statements) {
    const replies = await wire.exec(statement);
    assert.ok(!replies.some((reply) => reply.startsWith('E')), `${statement}: ${replies}`);
  }
  wire.close();
}

async function subscribe(client: Client): Promise<void> {
  const socket = await Socket.open(client);
  socket.subscribe('s', WINDOW);
  const reply = await socket.find((m) => m.type === 'subscription_ack' || m.type === 'error');
  assert.notEqual(reply.type, 'error', JSON.stringify(reply));
  await socket.close();
}

const asAnn = (sql: string) => `EXECUTE AS USER 'ann' (${sql})`;
const rest = (server: Server, key: string, token?: string) =>
  dataOf(connect(server, key, token).from('groups').select());

/** Waits for a run of a job, after a restart, because the administrator's call of cron.schedule() loads DuckDB. */
async function runJob({ server, root, ann }: Callers, sql: string): Promise<void> {
  await schedule(root, 'job', `${sql}; ${asAnn('INSERT INTO results VALUES (0, 0)')}`);
  await server.restart();
  const before = (await ann.rows('SELECT n FROM results')).length;
  await eventually(async () => assert.ok((await ann.rows('SELECT n FROM results')).length > before));
}

type Route = (callers: Callers) => Promise<unknown>;
const UNTRUSTED: Record<string, Route> = {
  'a query': ({ ann }) => ann.ok(GROUPS),
  'EXPLAIN ANALYZE as a user': ({ root }) => root.ok(asAnn(`EXPLAIN ANALYZE ${GROUPS}`)),
  'a view': ({ ann }) => ann.ok('SELECT * FROM groups'),
  'a write': ({ ann }) => ann.ok(`INSERT INTO results ${GROUPS}`),
  'a transaction': ({ ann }) => ann.all(`BEGIN; INSERT INTO results ${GROUPS}; ${GROUPS}; COMMIT`),
  'a function': ({ ann }) => ann.ok('SELECT invoker()'),
  'a SECURITY DEFINER function': ({ ann }) => ann.ok('SELECT definer()'),
  'a procedure': ({ ann }) => ann.ok('CALL summarize()'),
  'a trigger': ({ ann }) => ann.ok('INSERT INTO watched VALUES (1)'),
  'a trigger of COPY': async ({ ann }) =>
    assert.match(
      await (await ann.post('/v1/api/copy?sql=COPY%20watched%20(id)%20FROM%20STDIN', '1\n')).text(),
      /success/,
    ),
  'a policy': ({ ann }) => ann.ok('SELECT * FROM guarded'),
  'a live query': ({ ann }) => subscribe(ann),
  'a PostgreSQL session': ({ server }) => overWire(server, 'ann', GROUPS),
  'the extended protocol': ({ server }) => overWire(server, 'ann', Buffer.concat([run(GROUPS), sync])),
  'a prepared statement': ({ server }) => overWire(server, 'ann', `PREPARE p AS ${GROUPS}`, 'EXECUTE p'),
  'a cursor': ({ server }) => overWire(server, 'ann', 'BEGIN', `DECLARE c CURSOR FOR ${GROUPS}`, 'FETCH ALL c'),
  'COPY TO': ({ server }) => overWire(server, 'ann', query(`COPY (${GROUPS}) TO STDOUT`)),
  'an anonymous account': async ({ server }) => clientOf(server, await authOk(server, 'anonymous')).ok(GROUPS),
  'a trigger of a sign-up': async ({ server, root }) => {
    await root.ok('CREATE TRIGGER summarize AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION on_row()');
    await authOk(server, 'anonymous');
  },
  'REST without a login': ({ server }) => rest(server, publishableKey),
  'REST with a login': ({ server, ann }) => rest(server, publishableKey, ann.token),
  'a function over REST': ({ server }) => dataOf(connect(server).rpc('definer')),
  "a user's agent": async ({ ann }) => (await Agent.create(ann)).rows(GROUPS),
  "a backend's agent": async ({ backend }) => (await Agent.create(backend)).rows(GROUPS),
  "an agent's watch": async ({ backend }) =>
    (await Agent.create(backend, 'w')).ok('watch', { sql: WINDOW, seconds: 0 }),
  'a bound service account': ({ server }) => overWire(server, 'bound', GROUPS, 'SELECT definer()', asAnn(GROUPS)),
  'EXECUTE AS USER': ({ root }) => root.ok(asAnn(GROUPS)),
  'a function in EXECUTE AS USER': ({ backend }) => backend.ok(asAnn('SELECT definer()')),
  'a trigger in EXECUTE AS USER': ({ backend }) => backend.ok(asAnn('INSERT INTO watched VALUES (2)')),
  'SET ROLE': ({ server }) =>
    overWire(server, 'backend', `PREPARE p AS ${GROUPS}`, 'SET ROLE ann', GROUPS, 'EXECUTE p'),
  'a function after SET LOCAL ROLE': ({ server }) =>
    overWire(server, 'backend', 'BEGIN', 'SET LOCAL ROLE ann', 'SELECT definer()', 'COMMIT'),
  'a cursor that outlives SET ROLE': ({ server }) =>
    overWire(server, 'backend', 'BEGIN', 'SET ROLE ann', `DECLARE c CURSOR FOR ${GROUPS}`, 'RESET ROLE', 'FETCH ALL c'),
  'EXECUTE AS USER in a job': (callers) => runJob(callers, asAnn(GROUPS)),
};
const TRUSTED: Record<string, Route> = {
  'an administrator': ({ root }) => root.ok(GROUPS),
  "a backend's function": ({ backend }) => backend.ok('SELECT definer()'),
  "a backend's PostgreSQL session": ({ server }) => overWire(server, 'backend', GROUPS),
  "a backend's live query": ({ backend }) => subscribe(backend),
  'REST with the secret key': ({ server }) => rest(server, secretKey),
  'a job': (callers) => runJob(callers, GROUPS),
};

test('no route of an untrusted caller loads DuckDB', async (t) => {
  const callers = await start(t);
  for (const [name, route] of Object.entries(UNTRUSTED)) {
    await route(callers).catch((error) => assert.fail(`${name}: ${error}`));
    assert.ok(!hasDuckDb(callers.server), name);
  }
});

test("with the default settings, a backend's GROUP BY loads DuckDB, and a user's does not", async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().ok('CREATE USER TABLE t (id INT PRIMARY KEY, n INT)');
  for (const role of ['user', 'service'] as const) {
    const client = await server.createUser(`some_${role}`, role);
    await client.ok('INSERT INTO t SELECT i, i % 3 FROM generate_series(1, 12000) g(i)');
    assert.equal((await client.rows(GROUPS)).length, 3);
    assert.equal(hasDuckDb(server), role === 'service', role);
  }
});

test('the routes of trusted accounts load DuckDB', { list: 'test-long' }, async (t) => {
  for (const [name, route] of Object.entries(TRUSTED)) {
    await t.test(name, async (each) => {
      const callers = await start(each);
      assert.ok(!hasDuckDb(callers.server));
      await route(callers);
      assert.ok(hasDuckDb(callers.server));
    });
  }
});

// This also shows that the routes of the first test are able to reach DuckDB. Policies always run natively.
test('execution.accelerate_untrusted extends acceleration to all callers', { list: 'test-long' }, async (t) => {
  for (const [name, route] of Object.entries(UNTRUSTED).filter(([each]) => each !== 'a policy')) {
    await t.test(name, async (each) => {
      const callers = await start(each, { 'execution.accelerate_untrusted': true });
      await route(callers);
      assert.ok(hasDuckDb(callers.server));
    });
  }
});
