// Tests the store of settings: its lifetime over HTTP, the SET clauses of functions, and who can see a value.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client, Reply } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { brief, query, Wire } from '../lib/wire.js';

const TIMEOUT = "SELECT current_setting('statement_timeout')";
const TENANT = "SELECT coalesce(current_setting('app.tenant', true), 'unset')";

let server: Server, root: Client, ann: Client, db: Wire;
before(async () => {
  server = await Server.start({ config: { 'execution.statement_timeout_ms': 60_000 } });
  root = server.root();
  ann = await server.createUser('ann');
  db = await Wire.connect(server, { user: 'token', password: server.rootToken() });
  await root.all(`CREATE SHARED TABLE single (a INT PRIMARY KEY); INSERT INTO single VALUES (1);
    CREATE POLICY everyone ON single USING (true);
    CREATE FUNCTION setting(n text) RETURNS text LANGUAGE sql STABLE AS 'SELECT current_setting(n)';
    CREATE FUNCTION put(v text, is_local bool) RETURNS text LANGUAGE sql
      AS $$ SELECT set_config('app.tenant', v, is_local) $$`);
});
after(() => {
  db.close();
  return server.stop();
});

/** Returns the first value of the last result of a request. */
const last = async (client: Client, sql: string) => (await client.all(sql)).at(-1)!.rows![0][0];

/** Begins a transaction over several requests. Returns a function that works like `last` in it. */
async function begin(client: Client) {
  const post = async (body: object) => {
    const response = await client.post('/v1/api/sql', { ...body, keep_transaction: true });
    const reply = (await response.json()) as Reply & { transaction_id?: string };
    assert.equal(reply.error, undefined);
    return reply;
  };
  const { transaction_id } = await post({ sql: 'BEGIN' });
  return async (sql: string) => (await post({ sql, transaction_id })).results.at(-1)!.rows?.[0][0];
}

test('over HTTP, the timeouts can be read and last for the request', async () => {
  assert.deepEqual([await root.value(TIMEOUT), await ann.value(TIMEOUT)], ['1min', '20s']);
  assert.equal(await last(root, `SET statement_timeout = 500000; ${TIMEOUT}`), '500s');
  assert.equal(await root.value(TIMEOUT), '1min');
  for (const reset of ['RESET statement_timeout', 'RESET ALL', 'SET statement_timeout = DEFAULT']) {
    assert.equal(await last(root, `SET statement_timeout = 500000; ${reset}; ${TIMEOUT}`), '1min', reset);
  }
  assert.equal(await last(root, "SET lock_timeout = '2s'; SELECT setting('lock_timeout')"), '2s');
  const listed = "SELECT setting FROM pg_settings WHERE name = 'statement_timeout'";
  assert.equal(await last(root, `SET statement_timeout = '700s'; ${listed}`), '700000');

  await root.ok(`CREATE FUNCTION hurried() RETURNS text LANGUAGE plpgsql
    AS $$ BEGIN SET LOCAL statement_timeout = '9s'; RETURN current_setting('statement_timeout'); END $$`);
  assert.equal(await ann.value('SELECT hurried()'), '9s');
  assert.equal(await last(ann, `SELECT hurried(); ${TIMEOUT}`), '20s');
});

test('the settings of a transaction last across its requests, and follow its savepoints', async () => {
  const [run, other] = [await begin(ann), await begin(ann)];
  await run("SELECT put('acme', true)");
  assert.deepEqual([await run(TENANT), await other(TENANT), await ann.value(TENANT)], ['acme', 'unset', 'unset']);
  await run("SAVEPOINT a; SELECT put('globex', true)");
  await run("SAVEPOINT b; SELECT put('initech', true)");
  assert.equal(await run(`RELEASE b; ${TENANT}`), 'initech');
  await run('ROLLBACK TO a');
  assert.equal(await run(TENANT), 'acme');
  assert.equal(await run(`COMMIT; ${TENANT}`), 'unset');

  /* More changes than the store can hold, so each must replace an earlier one. */
  for (let i = 0; i < 20; i++) await other(`SELECT put(repeat('${i % 10}', 8000), true) IS NULL`);
  await other('ROLLBACK');

  const admin = await begin(root);
  await admin("SET statement_timeout = '40s'");
  assert.deepEqual([await admin(TIMEOUT), await admin(`ROLLBACK; ${TIMEOUT}`)], ['40s', '1min']);
  const limited = await begin(root);
  await limited('SET statement_timeout = 20');
  await assert.rejects(limited('SELECT pg_sleep(1000)'), /57014/);
});

test('a function reads the values of the SET clauses of its callers', async () => {
  await db.rows(`SET work_mem = '2MB'; CREATE VIEW memory AS SELECT current_setting('work_mem') AS m FROM single;
    CREATE VIEW all_pg_settings AS SELECT name, setting, source FROM pg_settings;
    CREATE FUNCTION inner_setting(n text) RETURNS text LANGUAGE sql STABLE SET statement_timeout = 3000
      AS 'SELECT current_setting(n)'`);
  for (const body of [
    'RETURN current_setting(n)',
    'RETURN inner_setting(n)',
    'RETURN (SELECT current_setting(n) FROM single)',
    "RETURN (SELECT current_setting('WORK_MEM') FROM single)",
    'RETURN (SELECT (SELECT setting(n) FROM single) FROM single)',
    'RETURN (SELECT inner_setting(n) FROM single)',
    'RETURN (SELECT m FROM memory)',
    'RETURN (SELECT setting FROM pg_settings WHERE name = n)',
    'RETURN (SELECT setting FROM all_pg_settings WHERE name = n)',
    "EXECUTE 'SELECT setting($1)' INTO n USING n; RETURN n",
    'CREATE TABLE IF NOT EXISTS single (a int); RETURN (SELECT setting(n) FROM single)',
  ]) {
    await db.rows(`CREATE OR REPLACE FUNCTION outer_setting(n text) RETURNS text LANGUAGE plpgsql
      SET work_mem = '1GB' SET statement_timeout = 0 AS $$ BEGIN ${body}; END $$`);
    const call = "SELECT outer_setting('work_mem')";
    const calls = [call, `${call} FROM single`];
    for (const sql of /CREATE|pg_settings/.test(body) ? [call] : calls) {
      assert.deepEqual([await db.value(sql), await root.value(sql)], ['1GB', '1GB'], `${body}: ${sql}`);
    }
    assert.equal(await db.value("SELECT setting('work_mem') FROM single"), '2MB', body);
  }

  await db.rows(`CREATE FUNCTION nested() RETURNS TABLE (own text, callee text, path text) LANGUAGE sql STABLE
    SET statement_timeout = 60000 SET search_path = public, pg_temp
    AS $$ SELECT setting('statement_timeout'), inner_setting('statement_timeout'), setting('search_path') FROM single $$`);
  assert.deepEqual(await ann.rows('SELECT own, callee, path FROM nested()'), [['1min', '3s', 'public, pg_temp']]);

  await db.rows(`CREATE VIEW timeouts AS SELECT setting, source FROM all_pg_settings WHERE name = 'statement_timeout';
    CREATE FUNCTION listed() RETURNS TABLE (setting text, source text) LANGUAGE sql STABLE SET statement_timeout = '4s'
      AS 'SELECT * FROM timeouts'`);
  assert.deepEqual(await root.rows('SELECT * FROM listed()'), [['4000', 'session']]);
  assert.notEqual(await root.value('SELECT setting FROM timeouts'), '4000');
  await db.rows('RESET work_mem');
});

test('the end of a call restores only the parameters of its SET clauses', async () => {
  await db.rows(`CREATE FUNCTION tune(fails bool) RETURNS text LANGUAGE plpgsql SET work_mem = '1GB' AS $$
    DECLARE first text := current_setting('work_mem');
    BEGIN SET LOCAL work_mem = '8MB'; SET LOCAL app.tenant = 'acme'; IF fails THEN RAISE 'x'; END IF;
      RETURN first || ' ' || current_setting('work_mem'); END $$`);
  const state = "SELECT current_setting('work_mem') || ' ' || current_setting('app.tenant')";
  for (const call of ['SELECT tune(false)', 'SELECT tune(false) FROM single']) {
    for (const before of ['8MB', '16MB']) {
      const overHttp = await begin(ann);
      await db.rows('BEGIN');
      for (const run of [overHttp, async (sql: string) => (await db.rows(sql))[0]?.[0]]) {
        await run(`SELECT set_config('work_mem', '${before}', true)`);
        assert.deepEqual([await run(call), await run(state)], ['1GB 8MB', `${before} acme`], call);
        await run('ROLLBACK');
      }
    }
  }
  await db.rows(`DO $$ BEGIN BEGIN PERFORM tune(true); EXCEPTION WHEN raise_exception THEN END;
    IF current_setting('work_mem') <> '4MB' THEN RAISE 'the clause is still active'; END IF; END $$`);
});

test('an untrusted caller can set no more than planner settings over HTTP', async () => {
  const backend = await server.createUser('backend', 'service');
  for (const client of [ann, backend]) {
    for (const sql of ['SET statement_timeout = 0', 'RESET ALL', "SET TIME ZONE 'UTC'", "SET app.tenant = 'acme'"]) {
      assert.equal((await client.sql(sql)).error?.sqlstate, '42501', sql);
    }
    for (const name of ['app.tenant', 'statement_timeout', 'role', 'search_path', 'pg_trgm.similarity_threshold']) {
      assert.equal((await client.sql(`SELECT set_config('${name}', '0', true)`)).error?.sqlstate, '0A000', name);
    }
    await client.fail("SELECT set_config('work_mem', '1GB', false)", undefined, /requires a PostgreSQL/);
  }
});

test("a policy ignores the settings of an HTTP transaction, and its caller's SET clauses", async () => {
  const conditions = [
    "current_setting('app.tenant', true) = 'acme'",
    "current_setting('work_mem') = '1GB'",
    "setting('work_mem') = '1GB'",
    "looked_up('work_mem') = '1GB'",
  ];
  await root.all(`CREATE SHARED TABLE guarded (a INT); INSERT INTO guarded VALUES (1);
    CREATE FUNCTION looked_up(n text) RETURNS text LANGUAGE plpgsql STABLE AS $$ DECLARE v text; BEGIN
      FOR v IN SELECT current_setting(n) FROM single LOOP RETURN v; END LOOP; END $$;
    CREATE POLICY p ON guarded USING (${conditions.join(' OR ')});
    CREATE FUNCTION inlined() RETURNS int LANGUAGE sql STABLE SET work_mem = '1GB' AS 'SELECT count(*)::int FROM guarded';
    CREATE FUNCTION called() RETURNS int LANGUAGE plpgsql SET work_mem = '1GB'
      AS $$ BEGIN PERFORM 1; RETURN (SELECT count(*) FROM guarded); END $$`);
  const run = await begin(ann);
  await run("SELECT put('acme', false); SELECT set_config('work_mem', '1GB', true)");
  for (const count of ['count(*)::int FROM guarded', 'inlined() FROM single', 'called()', 'called() FROM single']) {
    assert.equal(await run(`SELECT ${count}`), 0, count);
  }
  await run('ROLLBACK');

  /* A function of the policy has its own clauses. */
  for (const value of ["setting('work_mem')", "(SELECT setting('work_mem') FROM single)", "looked_up('work_mem')"]) {
    await root.all(`CREATE OR REPLACE FUNCTION own() RETURNS text LANGUAGE sql STABLE SET work_mem = '1GB'
      AS $$ SELECT ${value} $$; ALTER POLICY p ON guarded USING (own() = '1GB')`);
    assert.equal(await ann.value('SELECT count(*)::int FROM guarded'), 1, value);
  }
});

test('subscriptions that can share a result see the settings of no session', async () => {
  await root.all(`CREATE SHARED TABLE events (id INT PRIMARY KEY); CREATE POLICY everyone ON events USING (true);
    INSERT INTO events VALUES (1)`);
  const value = "coalesce(current_setting('app.tenant', true), 'unset')";
  const sources = [`id, ${value} AS v FROM events`, `max(id) AS id, max(${value}) AS v FROM events`];
  const wires: Wire[] = [];
  const next = async (wire: Wire, id: number): Promise<string> => {
    const event = brief((await wire.until('D')).at(-1)!);
    return new RegExp(`"id":"?${id}\\b`).test(event) ? /"v":"(\w+)/.exec(event)![1] : next(wire, id);
  };
  for (const source of sources) {
    for (const tenant of ['acme', 'globex']) {
      const wire = await Wire.connect(server, { user: 'ann' });
      await wire.rows(`SET app.tenant = '${tenant}'`);
      wire.send(query(`SUBSCRIBE TO SELECT ${source}`));
      assert.equal(await next(wire, 1), 'unset', source);
      wires.push(wire);
    }
  }

  await ann.all("SELECT put('writer', false); INSERT INTO events VALUES (2)");
  for (const wire of wires) {
    assert.equal(await next(wire, 2), 'unset');
    wire.close();
  }
  assert.match(
    String(await db.exec("SUBSCRIBE TO SELECT id, current_setting('statement_timeout') FROM events")),
    /E 0A000/,
  );
});
