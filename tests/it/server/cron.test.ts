// Tests scheduled jobs on a single server. cluster/cron.test.ts tests clusters, and tests/sql the schedules.
import assert from 'node:assert/strict';
import { after, before, type TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, checkData, jobOf } from '../lib/cold.js';
import { copyByBackup, copyByDump } from '../lib/copies.js';
import { awaitRuns, CREATE_STARTS, deactivate, inTwoHours, problemsOf, schedule, SLOW_COMMAND } from '../lib/cron.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { createProject } from '../lib/project.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, Server, type StartOptions } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { PASSWORD, run, sync, Wire } from '../lib/wire.js';

const NEVER = '0 0 30 2 *';

async function ownServer(t: TestContext, options: StartOptions = {}): Promise<Server> {
  const server = await Server.start(options);
  t.after(() => server.stop());
  return server;
}

async function assertState(client: Client, sql: string, sqlstate: string, params?: unknown[]): Promise<void> {
  const error = await client.fail(sql, undefined, undefined, params);
  assert.equal(error.sqlstate, sqlstate, `${sql}: ${error.message}`);
}

const projectOf = (t: TestContext, server: Server) =>
  createProject(t, {}, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });

describe('jobs', { concurrency: true }, () => {
  let server: Server, root: Client, admin: Client, ann: Client, bob: Client;
  const jobNamed = (name: string) =>
    root.rows('SELECT username, active, next_run IS NOT NULL FROM cron.job WHERE jobname = $1', [name]);

  before(async () => {
    server = await Server.start();
    root = server.root();
    [admin, ann, bob] = await Promise.all([
      server.createUser('admin', 'dba'),
      server.createUser('ann'),
      server.createUser('bob'),
    ]);
    await root.all(`CREATE EXTENSION IF NOT EXISTS pg_cron WITH SCHEMA pg_catalog;
      GRANT USAGE ON SCHEMA cron TO postgres;
      GRANT ALL PRIVILEGES ON ALL TABLES IN SCHEMA cron TO postgres;
      CREATE USER TABLE messages (id INT PRIMARY KEY, sent TIMESTAMPTZ);
      CREATE USER TABLE notes (id INT);
      CREATE SHARED TABLE secrets (body TEXT PRIMARY KEY);
      INSERT INTO secrets VALUES ('diagnosis');
      CREATE SHARED TABLE log (name TEXT, at TIMESTAMPTZ DEFAULT clock_timestamp());
      CREATE FUNCTION wipe() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN DELETE FROM notes WHERE true; RETURN 1; END $$`);
  });
  after(() => server.stop());

  test('a job deletes the old rows of all users', async () => {
    for (const user of [ann, bob]) {
      await user.ok("INSERT INTO messages VALUES (1, now() - interval '91 days'), (2, now())");
    }
    const command = "EXECUTE AS ALL USERS (DELETE FROM messages WHERE sent < now() - interval '90 days')";
    const job = await schedule(admin, 'expire', command);
    assert.equal(await awaitRuns(root, job, 'succeeded'), 'DELETE 2');
    for (const user of [ann, bob]) {
      assert.deepEqual(await user.rows('SELECT id FROM messages'), [[2]]);
    }
    assert.equal(await admin.value("SELECT cron.unschedule('expire')"), true);
    assert.deepEqual(await root.rows(`SELECT 1 FROM cron.job_run_details WHERE jobid = ${job}`), []);
  });

  for (const command of [
    'DELETE FROM notes WHERE true',
    'SELECT count(*) FROM notes',
    'SELECT wipe()',
    'SELECT wipe() FROM generate_series(1, 2)',
    'DO $$ BEGIN TRUNCATE notes; END $$',
  ]) {
    test(`a command that skips other users fails: ${command}`, async () => {
      const job = await schedule(root, command, command);
      assert.match(await awaitRuns(root, job, 'failed'), /only your own rows of USER table.*EXECUTE AS/s);
      await deactivate(root, job);
    });
  }

  for (const [statement, expected] of [
    ['PERFORM v::INT', /invalid text representation.*22P02/],
    ["RAISE 'bad %', v", /P0001/],
    ["RAISE 'bad %', v USING ERRCODE = '42501', HINT = v", /42501/],
    ['INSERT INTO secrets VALUES (v)', /secrets_pkey/],
  ] as const) {
    test(`a stored error has no values: ${statement}`, async () => {
      const command = `DO $$ DECLARE v TEXT := (SELECT body FROM secrets); BEGIN ${statement}; END $$`;
      await root.fail(command, undefined, /diagnosis/);
      const job = await schedule(root, statement, command);
      const message = await awaitRuns(root, job, 'failed');
      await deactivate(root, job);
      assert.match(message, expected);
      assert.doesNotMatch(message + server.log() + (await root.rows('SELECT error FROM system.requests')), /diagnosis/);
    });
  }

  test('system.problems reports a failed run until the next one succeeds', async () => {
    const job = await schedule(root, 'broken', 'SELECT 1 / 0');
    assert.match(await awaitRuns(root, job, 'failed'), /^ERROR: .*division by zero/);
    assert.match(String(await problemsOf(root, 'broken')), /broken has failed: .*division by zero/);
    await root.ok(`SELECT cron.alter_job(${job}, command => $$EXECUTE AS USER 'ann' (SELECT wipe()) -- fixed$$)`);
    assert.equal(await awaitRuns(root, job, 'succeeded'), '1 row');
    assert.deepEqual(await problemsOf(root, 'broken'), []);
    await deactivate(root, job);
  });

  test('several statements form one transaction, and can set the timeout', async () => {
    const atomic = await schedule(root, 'atomic', "INSERT INTO log VALUES ('atomic'); SELECT 1 / 0;");
    const slow = await schedule(root, 'slow', "SET statement_timeout = '50ms'; SELECT 1; SELECT pg_sleep(1000)");
    const ddl = await schedule(root, 'ddl', 'CREATE TABLE scratch (n INT); DROP TABLE scratch');
    assert.match(await awaitRuns(root, atomic, 'failed'), /division by zero/);
    assert.deepEqual(await root.rows("SELECT 1 FROM log WHERE name = 'atomic'"), []);
    assert.match(await awaitRuns(root, slow, 'failed'), /time/);
    await awaitRuns(root, ddl, 'succeeded');
    await Promise.all([atomic, slow, ddl].map((job) => deactivate(root, job)));
  });

  test('a job does not overlap itself', async () => {
    await using own = await Server.start({ env: replaceableFaults });
    const root = own.root();
    await root.ok('CREATE EXTENSION pg_cron');
    const step = await hold(own.nodes, 'sql.sleep');
    const job = await schedule(root, 'overlap', 'SELECT pg_sleep(0.001)');
    await step.reached();
    await awaitRuns(root, await schedule(root, 'control', 'SELECT 1'), 'succeeded', 2); // the first job was due again
    await step.release();
    await awaitRuns(root, job, 'succeeded', 2);
    await deactivate(root, job);
    const overlaps = `SELECT 1 FROM cron.job_run_details a JOIN cron.job_run_details b USING (jobid)
      WHERE jobid = ${job} AND a.runid < b.runid AND b.start_time < coalesce(a.end_time, 'infinity')`;
    assert.deepEqual(await root.rows(overlaps), []);
  });

  test('a job has the current role of its creator, and ends with the account', async () => {
    const leaver = await server.createUser('leaver', 'dba');
    const job = await schedule(leaver, 'leaver', 'INSERT INTO log VALUES (current_user)');
    await awaitRuns(root, job, 'succeeded');
    assert.ok((await root.rows("SELECT 1 FROM log WHERE name = 'leaver'")).length > 0);
    await root.ok("ALTER USER 'leaver' SET ROLE 'user'");
    assert.match(await awaitRuns(root, job, 'failed'), /denied/);

    await root.all("DROP USER 'leaver'; RESTORE USER 'leaver'");
    assert.deepEqual(await jobNamed('leaver'), [['leaver', false, true]]);
    const erasure = jobOf(await root.message("DROP USER 'leaver' IMMEDIATELY"))!;
    assert.equal((await awaitJob(root, erasure)).status, 'completed');
    assert.deepEqual(await jobNamed('leaver'), []);
    assert.deepEqual(await root.rows("SELECT 1 FROM cron.job_run_details WHERE username = 'leaver'"), []);
  });

  test('only the creator changes a command, and scheduling a name again replaces the job', async () => {
    const job = await schedule(root, 'owned', 'SELECT 1', NEVER);
    await assertState(admin, `SELECT cron.alter_job(${job}, command => 'SELECT 2')`, '42501');
    await assertState(admin, `SELECT cron.alter_job(${job}, username => 'admin')`, '0A000');
    await deactivate(admin, job);
    assert.equal(await schedule(root, 'owned', 'SELECT 3', inTwoHours()), job);
    assert.deepEqual(await jobNamed('owned'), [['root', true, true]]);
    assert.notEqual(await schedule(admin, 'owned', 'SELECT 4', NEVER), job);
    assert.deepEqual(await jobNamed('owned'), [['admin', true, false]]);
  });

  test('invalid arguments change nothing', async () => {
    const schedules = ['', '@reboot', '* * * *', '* * * * * *', '60 * * * *', '* 24 * * *', '* * 0 * *', '* * * 13 *'];
    schedules.push('* * * * 8', '*/0 * * * *', '5-1 * * * *', '1, * * * *', '$ * * * *', '* * * * monday');
    schedules.push('0 seconds', '60 seconds', '1 minute', '99999999999 * * * *', '5/10 * * * *');
    for (const times of schedules) {
      await assertState(root, "SELECT cron.schedule('invalid', $1, 'SELECT 1')", '22023', [times]);
    }
    for (const command of ['NULL', "' '", "repeat('x', 65537)"]) {
      await assertState(root, `SELECT cron.schedule('invalid', '* * * * *', ${command})`, '22023');
    }
    await assertState(root, "SELECT cron.unschedule('invalid')", '42704');
    await assertState(root, 'SELECT cron.alter_job(0, active => true)', '42704');
    await assertState(root, 'CREATE EXTENSION pg_cron', '42710');
  });

  test('other roles and agents have no access, even after a grant', async () => {
    const service = await server.createUser('backend', 'service');
    await root.all(`GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA cron TO PUBLIC; GRANT ALL ON cron.job TO PUBLIC;
      CREATE FUNCTION lend() RETURNS BIGINT LANGUAGE sql SECURITY DEFINER
        AS $$ SELECT cron.schedule('* * * * *', 'SELECT 1') $$;
      GRANT EXECUTE ON FUNCTION lend TO PUBLIC`);
    const agent = await Agent.create(admin);
    const calls = ["SELECT cron.schedule('* * * * *', 'SELECT 1')", 'SELECT cron.unschedule(1)', 'SELECT lend()'];
    for (const sql of [...calls, 'SELECT * FROM cron.job', 'SELECT * FROM cron.job_run_details']) {
      await assertState(ann, sql, '42501');
      await assertState(service, sql, '42501');
      await assertState(root, `EXECUTE AS USER 'admin' (${sql})`, '42501');
      assert.match(await agent.fails('write', { statements: [{ sql }], reason: 'a test' }), /denied/i);
    }
    await assertState(service, 'DROP EXTENSION pg_cron', '42501');
  });

  test('an administrator cannot change the objects of the extension directly', async () => {
    const forge = "UPDATE cron.job SET username = 'root' WHERE true";
    await root.ok(`CREATE FUNCTION forge() RETURNS INT LANGUAGE plpgsql SECURITY DEFINER SET search_path = cron
      AS $$ BEGIN ${forge}; RETURN 1; END $$`);
    for (const sql of [
      forge,
      `USE cron; ${forge}`,
      `DO $$ BEGIN ${forge}; END $$`,
      `WITH x AS (${forge} RETURNING 1) SELECT * FROM x`,
      'SELECT forge()',
      'SELECT forge() FROM generate_series(1, 2)',
      "SELECT cron.schedule('* * * * *', forge()::TEXT)",
      "INSERT INTO cron.job (schedule, command, database, username, active) VALUES ('', '', '', 'root', true)",
      'MERGE INTO cron.job USING log ON false WHEN MATCHED THEN DELETE',
      'DELETE FROM cron.job WHERE true',
      'TRUNCATE cron.job',
      "UPDATE cron.job_run_details SET status = '' WHERE true",
      'ALTER TABLE cron.job ADD n INT',
      'ALTER TABLE cron.job RENAME TO other',
      'CREATE INDEX ON cron.job (active)',
      'DROP TABLE cron.job_run_details',
      'CREATE TABLE child (job BIGINT REFERENCES cron.job)',
      'CREATE FUNCTION cron.mine() RETURNS INT RETURN 1',
      'ALTER FUNCTION forge SET SCHEMA cron',
      'DROP FUNCTION cron.alter_job',
    ]) {
      await assertState(admin, sql, '42501');
    }
    await admin.ok("DELETE FROM cron.job_run_details WHERE end_time < now() - interval '7 days'");
  });

  test('a PostgreSQL connection schedules jobs in transactions', async (t) => {
    const wire = await Wire.connect(server, { user: 'admin', password: PASSWORD });
    t.after(() => wire.close());
    await wire.rows('BEGIN');
    await wire.rows("SELECT cron.schedule('wire', '1 seconds', 'SELECT 1')");
    await wire.rows('ROLLBACK');
    assert.deepEqual(await jobNamed('wire'), []);

    await wire.exec(run('SELECT cron.schedule($1, $2, $3)', 'wire', '1 seconds', 'SELECT 1'), sync);
    await awaitRuns(root, Number(await wire.value("SELECT jobid FROM cron.job WHERE jobname = 'wire'")), 'succeeded');
    assert.equal(await wire.value("SELECT cron.unschedule(jobid) FROM cron.job WHERE jobname = 'wire'"), 't');
    assert.equal(await wire.value("SELECT extversion FROM pg_extension WHERE extname = 'pg_cron'"), '1.6');
  });

  test('a test database stores jobs, but does not run them', { list: 'test-long' }, async (t) => {
    const main = await Wire.connect(server, { user: 'admin', password: PASSWORD });
    await main.rows('CREATE DATABASE test_jobs');
    const wire = await Wire.connect(server, {
      user: 'admin',
      password: PASSWORD,
      parameters: { database: 'test_jobs' },
    });
    t.after(() => [main, wire].forEach((connection) => connection.close()));
    assert.match(String(await wire.exec('CREATE EXTENSION pg_cron')), /CREATE EXTENSION/);
    await wire.rows("SELECT cron.schedule('1 seconds', 'SELECT 1')");
    const control = await schedule(root, 'control', 'SELECT 1');
    await awaitRuns(root, control, 'succeeded', 4);
    assert.equal(await wire.value('SELECT count(*) FROM cron.job_run_details'), '0');
  });

  test('a migration creates or rolls back its jobs, and DROP EXTENSION removes them', async (t) => {
    const own = await ownServer(t);
    const project = projectOf(t, own);
    const migration = "CREATE EXTENSION IF NOT EXISTS pg_cron; SELECT cron.schedule('m', '1 seconds', $$SELECT 1$$);\n";
    project.write('migrations/1_jobs.sql', `${migration}SELECT 1 / 0;`);
    assert.match(await project.run('kalam migrate', 1), /division by zero/);
    assert.deepEqual(await own.root().rows("SELECT 1 FROM system.namespaces WHERE name = 'cron'"), []);

    project.write('migrations/1_jobs.sql', migration);
    project.write('migrations/2_more.sql', `${migration.replace("'m'", "'lost'")}SELECT 1 / 0;`);
    assert.match(await project.run('kalam migrate', 1), /division by zero/);
    assert.deepEqual(await own.root().rows('SELECT jobname FROM cron.job'), [['m']]);
    await awaitRuns(own.root(), 1, 'succeeded');

    await own.root().ok('CREATE VIEW jobs AS SELECT jobname FROM cron.job');
    await assertState(own.root(), 'DROP EXTENSION pg_cron', '2BP01');
    await own.root().all(`DROP EXTENSION pg_cron CASCADE; CREATE EXTENSION pg_cron; DROP EXTENSION pg_cron;
      DROP EXTENSION IF EXISTS pg_cron; CREATE EXTENSION pg_cron`);
    assert.deepEqual(await own.root().rows('SELECT 1 FROM cron.job'), []);
    await awaitRuns(own.root(), await schedule(own.root(), 'again', 'SELECT 1'), 'succeeded');
  });

  test("an application's own cron.job is an ordinary table", async (t) => {
    const own = (await ownServer(t)).root();
    await own.all(`CREATE NAMESPACE cron; CREATE TABLE cron.job (n INT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'DBA');
      INSERT INTO cron.job VALUES (1); CREATE FUNCTION cron.mine() RETURNS INT RETURN 1`);
    await assertState(own, 'CREATE EXTENSION pg_cron', '42P06');
    await assertState(own, 'DROP EXTENSION pg_cron', '42704');
  });

  test('restored and dumped jobs are inactive', async (t) => {
    const [from, restored, loaded] = await Promise.all([ownServer(t), ownServer(t), ownServer(t)]);
    await from.root().ok('CREATE EXTENSION pg_cron');
    const job = await schedule(from.root(), 'copied', "SELECT 'it''s'");
    await Promise.all([copyByBackup(from, restored), copyByDump(from, loaded, [])]);
    for (const server of [restored, loaded]) {
      const copy = server.root();
      const jobs = await copy.rows('SELECT jobname, command, active, next_run IS NOT NULL FROM cron.job');
      assert.deepEqual(jobs, [['copied', "SELECT 'it''s'", false, server === restored]]);
      await assertState(copy, 'DELETE FROM cron.job WHERE true', '42501');
      await copy.all('DELETE FROM cron.job_run_details WHERE true; SELECT cron.alter_job(1, active => true)');
      await awaitRuns(copy, 1, 'succeeded');
    }

    const script = await projectOf(t, from).run('kalam dump --postgres');
    assert.match(
      script,
      /ON_ERROR_STOP off\n\nCREATE EXTENSION IF NOT EXISTS pg_cron;\n\nSELECT cron.alter_job\(.*false\);/,
    );
    assert.doesNotMatch(script, /FUNCTION|CREATE TABLE|CREATE SCHEMA/);

    const path = `${makeStorageDir()}/backup`;
    for (const sql of [`BACKUP DATABASE TO '${path}'`, `RESTORE TABLE cron.job FROM '${path}'`]) {
      assert.equal((await awaitJob(from.root(), jobOf(await from.root().message(sql))!)).status, 'completed');
    }
    assert.equal(await from.root().value(`SELECT active FROM cron.job WHERE jobid = ${job}`), false);
    await restored.stop();
    assert.match(checkData(restored.dataDir), /no problems found$/);
  });

  for (const [title, halt] of Object.entries({ 'kill -9': 'kill', 'a shutdown': 'stop' } as const)) {
    test(`a run that ${title} interrupts fails, and is not repeated`, async (t) => {
      const clock = adjustableClock();
      const own = await ownServer(t, { env: clock.env });
      await own.root().all(CREATE_STARTS);
      const job = await schedule(own.root(), 'daily', SLOW_COMMAND, inTwoHours());
      clock.set(3 * 24 + 3); // the job misses four times
      const assertOneStart = async () => assert.equal((await own.root().rows('SELECT 1 FROM starts')).length, 1);
      await eventually(assertOneStart);
      await own[halt]();

      clock.set(3 * 24 + 1.5); // before the latest time of the schedule
      await own.start();
      assert.match(await awaitRuns(own.root(), job, 'failed'), /interrupted/);
      assert.equal((await problemsOf(own.root(), 'daily')).length, 1);
      clock.set(3 * 24 + 3);
      await awaitRuns(own.root(), await schedule(own.root(), 'control', 'SELECT 1'), 'succeeded');
      await assertOneStart();
    });
  }
});

test('a job waits for its resumed write over all users', { list: 'qualify' }, async (t) => {
  const server = await ownServer(t);
  await server.root().all('CREATE EXTENSION pg_cron; CREATE USER TABLE counts (n INT); INSERT INTO counts VALUES (0)');
  const job = await schedule(
    server.root(),
    'count',
    "EXECUTE AS ALL USERS (UPDATE counts SET n = n + 1 WHERE pg_sleep(5)::TEXT = '')",
  );
  const writes = "SELECT status FROM system.jobs WHERE job_type = 'all_users' AND finished_at IS NULL";
  await eventually(async () => assert.deepEqual(await server.root().rows(writes), [['running']]));
  await server.kill();
  await server.start();

  await awaitRuns(server.root(), job, 'failed');
  await awaitRuns(server.root(), job, 'running');
  assert.equal(await server.root().value('SELECT n FROM counts'), 1);
});

test('there are at most 1,000 jobs, which can all be due at once', { list: 'qualify' }, async (t) => {
  const clock = adjustableClock();
  const root = (await ownServer(t, { env: clock.env })).root();
  await root.ok('CREATE EXTENSION pg_cron');
  await root.ok(`SELECT cron.schedule('${inTwoHours()}', 'SELECT 1') FROM generate_series(1, 1000)`);
  await assertState(root, "SELECT cron.schedule('* * * * *', 'SELECT 1')", '54000');
  clock.set(3);
  const runs = "SELECT count(*)::INT, count(DISTINCT jobid)::INT FROM cron.job_run_details WHERE status = 'succeeded'";
  await eventually(async () => assert.deepEqual(await root.rows(runs), [[1000, 1000]]));
});

test('a correction of the clock does not postpone a job', { list: 'qualify' }, async (t) => {
  const clock = adjustableClock();
  const server = await ownServer(t, { env: clock.env });
  clock.set(100);
  await server.root().ok('CREATE EXTENSION pg_cron');
  const job = await schedule(server.root(), 'tick', 'SELECT 1');
  await awaitRuns(server.root(), job, 'succeeded');
  clock.set(0);
  await server.root().ok('DELETE FROM cron.job_run_details WHERE true');
  await awaitRuns(server.root(), job, 'succeeded', 2);
});
