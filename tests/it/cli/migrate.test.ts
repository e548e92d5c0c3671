// Tests `kalam migrate`.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { request } from 'node:http';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import type { TestContext } from 'node:test';
import { AdvisoryGate } from '../lib/advisory_gate.js';
import { createCertificate } from '../lib/certificate.js';
import { adjustableClock } from '../lib/clock.js';
import { runJob } from '../lib/group_recovery.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { createProject } from '../lib/project.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const STEPWISE = '-- kalam: no-transaction\n';
const COUNT = 'UPDATE app.counter SET n = n + 1 WHERE id = 1;\n';
const START = `CREATE NAMESPACE app;
CREATE USER TABLE app.notes (id INT PRIMARY KEY, body TEXT);
CREATE SHARED TABLE app.counter (id INT PRIMARY KEY, n INT);
INSERT INTO app.counter VALUES (1, 0) -- without a semicolon`;

async function setup(t: TestContext, existing?: Server) {
  const server = existing ?? (await Server.start());
  t.after(() => existing ?? server.stop());
  const root = server.root();
  const env = { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() };
  const count = () => root.value('SELECT n FROM app.counter');
  return { ...createProject(t, { 'migrations/1_start.sql': START }, env), server, root, count };
}

async function race(t: TestContext, server?: Server) {
  const p = await setup(t, server);
  for (let i = 2; i <= 11; i++) {
    p.write(
      `migrations/${200 + i}_add.sql`,
      `${i % 2 ? STEPWISE : ''}${COUNT}ALTER TABLE app.notes ADD c${i} INT;${COUNT}`,
    );
  }
  const outputs = await Promise.all([1, 2, 3].map(() => p.run('kalam migrate')));
  assert.equal(outputs.join('').match(/^migrate .*sql$/gm)!.length, 11);
  assert.equal(await p.count(), 20);
  assert.equal(await p.run('kalam migrate'), `server   ${p.server.url}\nmigrate  up to date\n`);
  return p;
}

test('concurrent runs apply each file once', async (t) => {
  await race(t);
});

test('concurrent runs apply each file once on a sharded cluster', { list: 'qualify' }, async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const p = await race(t, cluster.groups[1][0]);
  await p.root.ok("CREATE USER 'ann'");
  const shard = await p.root.value("SELECT shard_id FROM system.users WHERE user_id = 'ann'");
  await p.root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  await p.root.ok("EXECUTE AS USER 'ann' (INSERT INTO app.notes (id) VALUES (1))");
  const constrain = `${COUNT}ALTER TABLE app.notes ALTER body SET NOT NULL;`;
  p.write('migrations/212_required.sql', constrain);
  assert.match(await p.run('kalam migrate', 1), /rolled back/);
  const fill = "EXECUTE AS ALL USERS (UPDATE app.notes SET body = '' WHERE id = 1);";
  p.write('migrations/212_required.sql', `${STEPWISE}DELETE FROM app.notes WHERE true;`);
  assert.match(await p.run('kalam migrate', 1), /only your own rows/);
  p.write('migrations/212_required.sql', STEPWISE + fill + constrain);
  await p.run('kalam migrate');
  assert.equal(await p.count(), 21);
});

test('a restore of one namespace stops the runner until the later migrations are resolved', async (t) => {
  const p = await setup(t);
  const backup = `'${makeStorageDir()}/backup'`;
  const restore = async (ns: string) => String((await runJob(p.root, `RESTORE DATABASE ${ns} FROM ${backup}`)).message);
  await p.run('kalam migrate');
  await runJob(p.root, `BACKUP DATABASE TO ${backup}`);
  assert.match(await restore('app'), /^Restored [^;]*$/);

  p.write('migrations/2_count.sql', COUNT);
  await p.run('kalam migrate');
  assert.match(await restore('app'), /warning: dba.migrations still lists 1 later migration/);
  for (const command of ['migrate', 'migrate status']) {
    assert.match(await p.run(`! kalam ${command} 2>&1`), /a restore may have reverted 2_count/);
  }
  await p.root.ok('DELETE FROM dba.migrations WHERE version = 2');
  await p.run('kalam migrate');
  assert.equal(await p.count(), 1);
  for (const [outcome, count] of [
    ['retry', 1],
    ['done', 0],
  ]) {
    await restore('app');
    await p.run(`kalam migrate resolve ${outcome} && kalam migrate`);
    assert.equal(await p.count(), count);
  }
  assert.match(await restore(''), /^Restored [^;]*$/);
});

test('a file that has only comments or an empty block is recorded as applied', async (t) => {
  const p = await setup(t);
  p.write('migrations/2_comment.sql', '-- no longer needed');
  p.write('migrations/3_stepwise.sql', `${STEPWISE}/* ${COUNT} */`);
  p.write('migrations/4_block.sql', 'BEGIN; COMMIT;');
  await p.run('kalam migrate');
  assert.equal((await p.run('kalam migrate status')).match(/^applied /gm)!.length, 4);
  p.write('migrations/2_comment.sql', COUNT);
  assert.match(await p.run('kalam migrate', 1), /modified after it was applied/);
});

test('an applied file that has been emptied is reported as modified', async (t) => {
  const p = await setup(t);
  p.write('migrations/2_count.sql', COUNT);
  await p.run('kalam migrate');
  p.write('migrations/2_count.sql', '');
  for (const command of ['kalam migrate', 'kalam migrate status']) {
    const output = await p.run(`${command} 2>&1; echo "status $?"`);
    assert.match(output, /2_count.sql was modified after it was applied[^]*status 1/);
    assert.doesNotMatch(output, /still empty|newer/);
  }
});

test('a new file is named by the time, and is recorded only once it has a text or a successor', async (t) => {
  const p = await setup(t);
  const now = () => new Date().toISOString().replace(/\D/g, '').slice(0, 14);
  const before = now();
  const [, first] = /^migrations\/(\d{14})_a.sql\n$/.exec(await p.run('TZ=EST5 kalam migrate new a'))!;
  assert.ok(before <= first && first <= now(), first);
  p.write('migrations/allowed.sql', '-- no entries');
  assert.match(await p.run('kalam migrate'), /^skipped +\d+_a.sql is still empty\nmigrate +1_start.sql$/m);

  const second = (await p.run('kalam migrate new b')).trim();
  p.write(second, COUNT);
  assert.match(await p.run('kalam migrate'), /^migrate +\d+_a.sql\nmigrate +\d+_b.sql$/m);
  assert.equal(await p.count(), 1);
  p.write('migrations/29990101000000_ahead.sql', COUNT);
  assert.equal(await p.run('kalam migrate new c'), 'migrations/29990101000001_c.sql\n');
});

test('a file that precedes an applied one needs --out-of-order, and the previous release still runs', async (t) => {
  const p = await setup(t);
  p.write('migrations/5_ours.sql', COUNT);
  await p.run('kalam migrate');
  p.write('migrations/2_theirs.sql', COUNT);
  p.write('migrations/3_theirs.sql', `${STEPWISE}${COUNT}SELECT 1 / 0;`);
  p.write('migrations/6_next.sql', COUNT);
  const output = await p.run(`kalam migrate --url ${p.server.url} --token ${p.server.rootToken()}`, 1);
  assert.match(output, /2_theirs.sql precedes 5_ours.sql/);
  const command = /"(kalam .*)"/.exec(output)![1];
  assert.equal(command, `kalam migrate --out-of-order --url ${p.server.url}`);
  assert.match(await p.run('kalam migrate status', 1), /^applied +5_ours.sql\npending +2_theirs.sql$/m);
  assert.equal(await p.count(), 1);

  assert.match(await p.run(command, 1), /division by zero/);
  p.write('migrations/3_theirs.sql', STEPWISE + COUNT + COUNT);
  await p.run('mv migrations/6_next.sql .; kalam migrate');
  assert.equal(await p.count(), 4);
  assert.match(await p.run('mv migrations/*_theirs.sql .; kalam migrate'), /database is newer/);
  assert.match(await p.run('mv 6_next.sql migrations; kalam migrate', 1), /2_theirs.sql was applied, but/);
  await p.run('mv *_theirs.sql migrations; kalam migrate');
  assert.equal(await p.count(), 5);
  assert.match(await p.run('rm migrations/3_theirs.sql; kalam migrate', 1), /3_theirs.sql was applied, but/);
});

test('files with one number run once each, in the order of their names', async (t) => {
  const p = await setup(t);
  const append = (digit: number) => `UPDATE app.counter SET n = n * 10 + ${digit} WHERE id = 1;`;
  p.write('migrations/2_b.sql', append(1));
  p.write('migrations/2_c.sql', `${STEPWISE}${append(2)}SELECT 1 / 0;`);
  p.write('migrations/2_d.sql', `-- kalam: allow-breaking\n${append(4)}`);
  assert.match(await p.run('kalam migrate', 1), /division by zero/);
  assert.match(await p.run('kalam migrate status'), /^applied +2_b.sql\nstarted +2_c.sql .*\npending +2_d.sql$/m);
  p.write('migrations/2_c.sql', STEPWISE + append(2) + append(3));
  await Promise.all([1, 2, 3].map(() => p.run('kalam migrate')));
  assert.equal(await p.count(), 1234);
  assert.deepEqual((await p.run('kalam migrate status')).match(/^breaking +\S+/gm), ['breaking 2_d.sql']);

  p.write('migrations/2_a.sql', append(5));
  assert.match(await p.run('kalam migrate', 1), /2_a.sql precedes 2_d.sql, which is already applied/);
  await p.run('kalam migrate --out-of-order');
  p.write('migrations/2_e.sql', append(6));
  await p.run('kalam migrate');
  assert.equal(await p.count(), 123456);

  assert.match(await p.run('mv migrations/2_{e,f}.sql; kalam migrate', 1), /2_e.sql was applied, but/);
  assert.match(await p.run('mv migrations/2_f.sql 2_e.sql; kalam migrate'), /database is newer/);
  assert.match(await p.run('mv 2_e.sql migrations; mv migrations/2_c.sql .; kalam migrate', 1), /2_c.sql was applied/);
  assert.match(await p.run('mv 2_c.sql migrations/02_c.sql; kalam migrate'), /up to date/);
  assert.match(await p.run('cp migrations/{0,}2_c.sql; kalam migrate', 1), /differ only in leading zeros/);
  assert.equal(await p.count(), 123456);
});

test('baseline and --check tell files with one number apart', async (t) => {
  const p = await setup(t);
  await p.root.all(START);
  for (const name of ['1_then', '1_third']) p.write(`migrations/${name}.sql`, COUNT);
  assert.match(await p.run('kalam migrate baseline 1_then.sql'), /^marked +1_start.sql\nmarked +1_then.sql$/m);
  assert.match(await p.run('kalam migrate status'), /^applied +1_start.sql\napplied +1_then.sql\npending +1_third/m);
  await p.run('kalam migrate');
  assert.equal(await p.count(), 1);
  p.write('migrations/1_unwanted.sql', 'ALTER TABLE app.notes DROP body');
  assert.match(await p.run('kalam migrate --check', 1), /1_unwanted.sql can break older clients/);
});

test('nothing is applied if the pending files sort differently by name and by number', async (t) => {
  const p = await setup(t);
  p.write('migrations/20260517090000_chat.sql', COUNT);
  p.write('migrations/20260525_fix.sql', COUNT);
  assert.match(await p.run('kalam migrate', 1), /20260525_fix.sql precedes 20260517090000_chat.sql by number/);
  assert.equal(await p.root.value('SELECT count(*) FROM dba.migrations'), '0');
  await p.run('mv migrations/20260525{,000000}_fix.sql; kalam migrate');
  assert.match(await p.run('mv migrations/{,00}1_start.sql; kalam migrate'), /up to date/);
});

test('baseline marks files as applied without running them', async (t) => {
  const p = await setup(t);
  await p.root.all(START);
  for (const name of ['2_old', '3_new']) p.write(`migrations/${name}.sql`, COUNT);
  assert.match(await p.run('kalam migrate baseline 2_odd.sql', 1), /does not exist/);
  assert.match(await p.run('kalam migrate baseline migrations/2_old.sql'), /^marked +1_start.sql\nmarked +2_old.sql$/m);
  assert.match(await p.run('kalam migrate baseline 2_old.sql'), /already applied/);
  assert.equal(await p.count(), 0);
  await p.run('kalam migrate');
  assert.equal(await p.count(), 1);

  p.write('migrations/4_half.sql', `${STEPWISE}${COUNT}SELECT 1 / 0;`);
  await p.run('kalam migrate', 1);
  assert.match(await p.run('kalam migrate baseline 4_half.sql', 1), /partly applied/);
  p.write('migrations/2_old.sql', COUNT + COUNT);
  assert.match(await p.run('kalam migrate', 1), /2_old.sql was modified/);
});

test('a run prints the messages that have a notice, whatever the others contain', async (t) => {
  const p = await setup(t);
  p.write('migrations/2_more.sql', 'CREATE VIEW app."Notice: (skipped)" AS SELECT 1; DROP TABLE IF EXISTS app.gone;');
  const output = await p.run('kalam migrate');
  assert.match(output, /gone does not exist \(skipped\)/);
  assert.doesNotMatch(output, /Notice: /i);
});

test('status lists the files without applying them, and a run prints rows and variables', async (t) => {
  const p = await setup(t);
  p.write('migrations/2_greet.sql', `${COUNT}SELECT :'GREETING' AS greeting, $$ :'GREETING' $$ AS quoted;`);
  assert.match(await p.run('kalam migrate status'), /^pending +1_start.sql\npending +2_greet.sql$/m);
  assert.match(await p.run('kalam migrate', 1), /2_greet.sql:2[^]*GREETING is not set/);
  assert.match(await p.run('kalam migrate --dry-run'), /^applied +1_start.sql\npending +2_greet.sql$/m);
  assert.equal(await p.count(), 0);
  assert.match(await p.run(`GREETING="it's" kalam migrate`), /it's.*:'GREETING'/);
});

test('a file sets its own timeouts', async (t) => {
  const clock = adjustableClock();
  await using server = await Server.start({ config: { 'execution.transaction_timeout_ms': 200_000 }, env: clock.env });
  const p = createProject(t, {}, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  const fill = 'CREATE SHARED TABLE numbers (n INT PRIMARY KEY); INSERT INTO numbers VALUES (1);';
  p.write('migrations/1_slow.sql', `${fill} SELECT pg_sleep(1000);`);
  const failed = p.run('kalam migrate', 1);
  const sleeping = "SELECT count(*) FROM system.queries WHERE sql LIKE 'SELECT pg_sleep%'";
  await eventually(async () => assert.equal(await server.root().value(sleeping), '1'));
  clock.jump({ seconds: 201 });
  assert.match(await failed, /transaction_timeout_ms = 200000[^]*SET statement_timeout/);

  p.write('migrations/1_slow.sql', `${STEPWISE}SELECT 1; SET statement_timeout = 100; SELECT pg_sleep(1000);`);
  assert.match(await p.run('kalam migrate', 1), /statement timeout/);
  await server.root().ok('DELETE FROM dba.migrations WHERE true');

  using gate = await AdvisoryGate.close(server);
  const timeouts = "SET statement_timeout = '1h'; SET lock_timeout = '1h';";
  p.write('migrations/1_slow.sql', `${timeouts} ${fill} SELECT ${AdvisoryGate.WAIT};`);
  const succeeded = p.run('kalam migrate');
  await gate.reached();
  clock.jump({ seconds: 201 });
  await gate.open();
  await succeeded;
  assert.equal(await server.root().value('SELECT count(*) FROM numbers'), '1');
});

test('files have the meaning that they have in psql', async (t) => {
  const p = await setup(t);
  const files = [
    `CREATE TABLE open (id INT, CONSTRAINT ${'k'.repeat(70)} PRIMARY KEY (id)); CREATE POLICY anyone ON open USING (true);`,
    `DO $$ BEGIN IF EXISTS (SELECT FROM pg_policies WHERE schemaname = 'public') THEN DROP POLICY anyone ON open; END IF; END $$;`,
    `BEGIN; CREATE TYPE mood AS ENUM ('calm'); COMMIT;\nBEGIN; ${COUNT} SET LOCAL lock_timeout = '9s'; COMMIT;`,
    `\\restrict key\nSET statement_timeout = 0; SELECT pg_catalog.set_config('search_path', '', false);
    SET check_function_bodies = false; SET client_min_messages = warning; SET row_security = off;
    CREATE FUNCTION public.early() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM app.late';
    SET default_tablespace = ''; SET search_path = app, pg_catalog; CREATE SHARED TABLE late (n INT);\n\\unrestrict key\n`,
    `${COUNT}SET work_mem = '1GB'; UPDATE app.counter SET n = n + 1;`,
    `INSERT INTO open VALUES (1); NOTIFY api, 'reload';`,
    `${STEPWISE}SET search_path = app; EXECUTE AS USER 'ann' (INSERT INTO notes VALUES (1));
    EXECUTE AS ALL USERS (UPDATE notes SET body = '2026-07-01 12:00+02'::timestamp::time); NOTIFY api;`,
  ];
  files.forEach((text, i) => p.write(`migrations/${i + 2}_step.sql`, text));
  await p.root.ok("CREATE USER 'ann'");
  await p.run('kalam migrate');
  assert.deepEqual(await p.root.rows('SELECT policyname FROM pg_policies'), []);
  assert.equal(await p.root.value('SELECT early()'), '0');
  assert.equal(await p.root.value("EXECUTE AS USER 'ann' (SELECT body FROM app.notes)"), '12:00:00');

  for (const [text, error] of [
    [`BEGIN; ${COUNT}COMMIT;\nSELECT 1 / 0;`, /9_step.sql:3[^]*rolled back/],
    [`BEGIN; ${COUNT}ROLLBACK;`, /cannot begin or end/],
    [`BEGIN; SET LOCAL search_path = app; COMMIT; ${COUNT}`, /previous search_path/],
    [`BEGIN; SET LOCAL statement_timeout = '1h'; COMMIT; ${COUNT}`, /previous statement_timeout/],
    [`BEGIN; SET LOCAL TIME ZONE 'Asia/Tokyo'; COMMIT; ${COUNT}`, /previous timezone/],
    [`BEGIN; SELECT set_config('app.x', '1', true); COMMIT; ${COUNT}`, /previous app.x/],
    [Array.from({ length: 65 }, (_, i) => `SET LOCAL app.x${i} = 1;`).join(''), /at most 64 local settings/],
    ['BEGIN WORK; SELECT 1 / 0; COMMIT WORK', /by zero/],
    ['SELECT 1 a UNION SELECT 2 INTO united;', /INTO/],
    ["SELECT 'äöü€€€€€€€€€€';\nSELECT\nnope", /9_step.sql:3/],
    ["CREATE FUNCTION broken() RETURNS int LANGUAGE sql AS 'SELECT n FROM missing';", /missing/],
  ] as const) {
    p.write('migrations/9_step.sql', text);
    assert.match(await p.run('kalam migrate', 1), error);
  }
  assert.equal(await p.count(), 3);
});

// Starts a proxy that terminates TLS and understands only HTTP. Returns the environment of a client that uses it.
async function startProxy(t: TestContext, server: Server) {
  const { cert, key } = createCertificate();
  const proxy = createServer({ cert: readFileSync(cert), key: readFileSync(key) }, (from, to) => {
    const upstream = request(server.url + from.url, { method: from.method, headers: from.headers, agent: false });
    from
      .pipe(upstream)
      .on('response', (response) => response.pipe(to.writeHead(response.statusCode!, response.headers)));
  });
  proxy.on('upgrade', (from, client) => {
    assert.equal(from.headers.upgrade, 'websocket');
    const upstream = request(server.url + from.url, { headers: from.headers, agent: false }).end();
    upstream.on('upgrade', ({ headers }, socket) => {
      const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
      client.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join('')}\r\n`);
      client.on('error', () => socket.destroy());
      socket.on('error', () => client.destroy());
      client.pipe(socket).pipe(client);
    });
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.after(() => proxy.close());
  return `SSL_CERT_FILE=${cert} KALAMDB_URL=https://localhost:${(proxy.address() as AddressInfo).port}`;
}

test('each file has its own session, also through an HTTPS proxy', async (t) => {
  const server = await Server.start({ config: { 'security.strict_ws_origin_check': true } });
  t.after(() => server.stop());
  const p = await setup(t, server);
  const { token } = await server.createUser('deploy', 'dba');
  const ann = await server.createUser('ann');
  const note = (value: string) => `INSERT INTO app.seen (value) SELECT ${value};`;
  const files = [
    `SET TIME ZONE 'Asia/Tokyo'; SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET search_path = app, public;
    CREATE SHARED TABLE seen (id SERIAL PRIMARY KEY, value TEXT); SELECT set_config('app.x', 'custom', false);
    CREATE TEMP TABLE scratch AS SELECT current_setting('app.x') AS x; SELECT pg_advisory_lock(1);
    ${note("x || ' ' || '2026-01-01 00:00Z'::timestamptz FROM scratch")}
    PREPARE p AS ${note("current_setting('transaction_isolation')")} EXECUTE p;`,
    `CREATE TEMP TABLE scratch (n INT); ${note("current_setting('timezone') || current_setting('app.x', true) IS NULL")}
    ${note("current_setting('transaction_isolation')")} SELECT length('${'x'.repeat(200_000)}'), repeat('y', 200000);`,
    "SET ROLE 'ann'; SELECT current_user AS who;",
    `${STEPWISE}CREATE TEMP TABLE scratch AS SELECT 'kept' AS x; SET ROLE 'ann'; RESET ROLE; ${note('x FROM scratch')}
    SET ROLE 'ann'; SET default_transaction_read_only = on;`,
  ];
  files.forEach((text, i) => p.write(`migrations/${i + 2}_step.sql`, text));
  assert.match(await p.run(`${await startProxy(t, server)} kalam migrate --token ${token}`), /who[^]*ann/);
  assert.deepEqual((await p.root.rows('SELECT value FROM app.seen ORDER BY id')).flat(), [
    'custom 2026-01-01 09:00:00+09',
    'read committed',
    'true',
    'serializable',
    'kept',
  ]);
  assert.equal(await p.root.value("SELECT count(applied_at) FROM dba.migrations WHERE applied_by = 'deploy'"), '5');

  const open = (headers = {}) => fetch(`${server.url}/v1/ws/migration`, { headers });
  assert.equal((await open()).status, 401);
  for (const caller of [ann, await server.createUser('backend', 'service')]) {
    assert.equal((await open({ authorization: `Bearer ${caller.token}` })).status, 403);
  }
});

test('a conflicting file is repeated in a new session', async (t) => {
  const p = await setup(t);
  await p.run('kalam migrate');
  p.write(
    'migrations/2_conflict.sql',
    `CREATE TEMP TABLE old AS SELECT n FROM app.counter; PREPARE once AS SELECT 1;
    SELECT ${AdvisoryGate.WAIT}; UPDATE app.counter SET n = (SELECT n + 10 FROM old);`,
  );
  using gate = await AdvisoryGate.close(p.server);
  const run = p.start('kalam migrate');
  await gate.reached();
  await p.root.ok(COUNT);
  await gate.open();
  assert.equal(await run.exited, 0, run.output);
  assert.equal(await p.count(), 11);
});

test("a temporary table does not hide a copy that skips other users' rows", async (t) => {
  const p = await setup(t);
  await p.run('kalam migrate');
  await (await p.server.createUser('ann')).ok("INSERT INTO app.notes VALUES (1, 'Milk')");
  const create = 'SET TRANSACTION ISOLATION LEVEL READ COMMITTED; CREATE TEMP TABLE copy (id INT);';
  const copy = (users: string) => `${create} EXECUTE AS ${users} (INSERT INTO copy SELECT id FROM app.notes);`;
  const keep = 'CREATE SHARED TABLE app.ids AS SELECT id FROM copy;';
  for (const [text, error] of [
    [copy("USER 'root'") + keep, /only one user's rows/],
    [`${STEPWISE}BEGIN; ${copy("USER 'root'")} COMMIT; DROP TABLE app.notes;`, /only one user's rows/],
    [`${copy('ALL USERS')} ${keep} DROP TABLE app.notes;`, /cannot combine DROP with a copy/],
    [`${copy('ALL USERS')} RESET ALL; ALTER TABLE app.notes DROP body;`, /other users have rows/],
    ['SET kalam.migration = off; DELETE FROM app.notes WHERE true;', /cannot be changed/],
  ] as const) {
    p.write('migrations/2_copy.sql', text);
    assert.match(await p.run('kalam migrate', 1), error);
  }
  p.write('migrations/2_copy.sql', copy('ALL USERS') + keep);
  await p.run('kalam migrate');
  assert.equal(await p.root.value('SELECT id FROM app.ids'), 1);

  p.write('migrations/3_discard.sql', `${STEPWISE}DISCARD ALL; DELETE FROM app.notes WHERE true;`);
  assert.match(await p.run('kalam migrate', 1), /only your own rows/);
});

test('a no-transaction file continues with its settings, but not without its temporary tables', async (t) => {
  const p = await setup(t);
  const create = 'CREATE TEMP TABLE counter (n INT);';
  const completed = `${STEPWISE}SET search_path = app; ${create}
    BEGIN; SET app.x = 5; COMMIT; BEGIN; SET app.x = 6; ROLLBACK; BEGIN; SET LOCAL app.x = 7; COMMIT;`;
  const rest = "DROP TABLE counter; UPDATE counter SET n = current_setting('app.x')::int;";
  p.write('migrations/2_steps.sql', `${completed} SELECT 1 / 0; ${rest}`);
  assert.match(await p.run('kalam migrate', 1), /by zero/);
  p.write('migrations/2_steps.sql', completed + rest);
  assert.match(await p.run('kalam migrate', 1), /"counter" was dropped when the previous run ended/);
  p.write('migrations/2_steps.sql', completed + create + rest);
  await p.run('kalam migrate');
  assert.equal(await p.count(), 5);
});

test('a no-transaction file does not resume if its session may have had other state', async (t) => {
  const p = await setup(t);
  const routine = (name: string, body: string) =>
    `CREATE FUNCTION ${name}() RETURNS void LANGUAGE plpgsql AS $$ BEGIN ${body}; END $$;`;
  p.write(
    'migrations/2_items.sql',
    `CREATE SHARED TABLE items AS SELECT 1 AS id; ${routine('hide', 'CREATE TEMP TABLE items (id INT)')}`,
  );
  const [dropped, unknown, setting] = [/"items" was dropped/, /name is not known/, /setting that cannot be restored/];
  const remove = 'DELETE FROM items WHERE true;';
  for (const [completed, error, rest = remove] of [
    ['SELECT * INTO TEMP items FROM items;', dropped],
    ['CREATE TABLE pg_temp.items (id INT);', dropped],
    ['CREATE TEMP VIEW items AS SELECT 1;', dropped],
    ['CREATE TEMP SEQUENCE items;', dropped, "SELECT setval('items', 1);"],
    ['CREATE TEMP TABLE items (id INT);', dropped, `DO $$ BEGIN ${remove} END $$;`],
    ['CREATE TEMP TABLE other (id INT); ALTER TABLE other RENAME TO items;', unknown],
    ["DO $$ BEGIN EXECUTE 'CREATE TEMP TABLE ' || 'items (id INT)'; END $$;", unknown],
    ['SELECT hide();', unknown],
    ["SELECT set_config('app.last', max(id)::text, false) FROM items;", setting],
    ["SELECT set_config('app.last', '1', false) FROM items;", setting],
    ["SELECT 1, set_config('app.last', '1', false);", setting],
    ["DO $$ BEGIN PERFORM set_config('app.last', '1', false); END $$;", setting],
  ] as const) {
    p.write('migrations/3_steps.sql', `${STEPWISE}${completed} SELECT 1 / 0; ${rest}`);
    assert.match(await p.run('kalam migrate', 1), /by zero/, completed);
    p.write('migrations/3_steps.sql', `${STEPWISE}${completed} ${rest}`);
    assert.match(await p.run('kalam migrate', 1), error, completed);
    await p.root.ok('DELETE FROM dba.migrations WHERE version = 3');
  }

  const harmless = `${STEPWISE}SELECT set_config('app.n', '7', false); SELECT set_config('app.n', now()::text, true);
    ${routine('unused', 'CREATE TEMP TABLE items (id INT)')} CREATE TEMP TABLE other (id INT);`;
  p.write('migrations/3_steps.sql', `${harmless} SELECT 1 / 0;`);
  await p.run('kalam migrate', 1);
  p.write('migrations/3_steps.sql', `${harmless} UPDATE items SET id = current_setting('app.n')::int WHERE true;`);
  await p.run('kalam migrate');
  assert.equal(await p.root.value('SELECT id FROM items'), 7);
});

test('a table with ON COMMIT does not outlast its block', async (t) => {
  const p = await setup(t);
  const create = (action: string) => `CREATE TEMP TABLE counter (n INT) ON COMMIT ${action};`;
  const file = (block: string, rest: string) =>
    p.write('migrations/2_block.sql', `SET search_path = app; BEGIN; ${block} COMMIT; ${rest}`);
  for (const block of [create('DROP'), create('DELETE ROWS'), `DO $$ BEGIN ${create('DROP')} END $$;`]) {
    file(block, 'UPDATE counter SET n = 5;');
    assert.match(await p.run('kalam migrate', 1), /would outlast its block/);
  }
  file(`${create('DROP')} INSERT INTO counter VALUES (9);`, COUNT);
  await p.run('kalam migrate');
  assert.equal(await p.count(), 1);
});

test('a failing file changes nothing, and applied files cannot change', async (t) => {
  const p = await setup(t);
  await p.run('kalam migrate');
  const valid = `${COUNT}CREATE TABLE app.tags (id INT PRIMARY KEY);\n`;
  for (const [text, error] of [
    [`-- migrate:up\n${valid}-- migrate:down\nDROP TABLE app.tags;`, /0002_tags.sql:4[^]*down section/],
    [`-- +goose Up\r\n${valid} --  +goose Down\r\nDROP TABLE app.tags;`, /down section/],
    [`-- +migrate Up\n${valid}-- +migrate Down notransaction\nDROP TABLE app.tags;`, /down section/],
    [`${valid}INSERT INTO app.tags VALUES (1), (1);`, /0002_tags.sql:3[^]*rolled back/],
    [`${valid}\nSELEC 1;`, /0002_tags.sql:4/],
    [`${valid}CREATE USER 'ann';`, /no-transaction/],
    [`${valid}COMMIT; SELECT 1 / 0;`, /cannot begin or end/],
    [`${valid}/* open`, /unterminated/],
    [`${valid}DELETE FROM "app".Notes WHERE true;`, /only your own rows/],
    [`${STEPWISE}BEGIN; DELETE FROM app.notes WHERE true; COMMIT;`, /only your own rows/],
    [`${STEPWISE}BEGIN; ${valid}`, /does not end/],
    [`${STEPWISE}DO $$ BEGIN UPDATE app.notes SET body = '' WHERE true; END $$`, /only your own rows/],
    [`${STEPWISE}\\i other.sql`, /backslash commands/],
    [`${STEPWISE}COPY app.counter FROM STDIN;`, /cannot contain COPY FROM STDIN/],
    [`-- kalam: no-transactions\n${valid}`, /unknown directive/],
    [`--kalam :no-transaction\nBEGIN; ${valid}`, /does not end/],
  ] as const) {
    p.write('migrations/0002_tags.sql', text);
    assert.match(await p.run('kalam migrate', 1), error);
  }
  p.write('migrations/0002_tags.sql', valid);
  await p.run('kalam migrate');
  assert.equal(await p.count(), 1);

  p.write('migrations/1_start.sql', `-- A new comment\n${START}`.replaceAll('\n', '\r\n'));
  await p.run('kalam migrate');
  p.write('migrations/0002_tags.sql', valid + COUNT);
  assert.match(await p.run('kalam migrate', 1), /0002_tags.sql was modified/);
  assert.match(await p.run('mv migrations/{0002,0}_tags.sql; kalam migrate', 1), /0002_tags.sql was applied, but/);
  assert.match(await p.run('mv migrations/{0,1}_tags.sql; kalam migrate', 1), /0002_tags.sql was applied, but/);
  assert.match(await p.run('mv migrations/{1,3}_tags.sql; kalam migrate', 1), /file is missing/);
  assert.match(await p.run('rm migrations/3_tags.sql; kalam migrate'), /database is newer/);

  const { token } = await p.server.createUser('backend', 'service');
  assert.match(await p.run(`kalam migrate --token ${token}`, 1), /PERMISSION_DENIED/);
  p.write('migrations/4_prisma/migration.sql', COUNT);
  assert.match(await p.run('kalam migrate', 1), /is in a subdirectory/);
});

test("a statement that would skip other users' rows is rejected in any form", async (t) => {
  const p = await setup(t);
  await p.root.ok("CREATE USER 'ann'");
  p.write(
    'migrations/2_objects.sql',
    `CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE VIEW ids AS SELECT id FROM notes;
    CREATE FUNCTION clear() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN DELETE FROM notes WHERE true; RETURN 1; END $$;`,
  );
  for (const sql of [
    'CREATE USER TABLE app.m (id INT PRIMARY KEY); ' +
      'EXECUTE AS ALL USERS (INSERT INTO app.m SELECT id FROM notes); DELETE FROM app.m WHERE true',
    'ALTER TABLE notes RENAME TO old; TRUNCATE old',
    "UPDATE ONLY notes SET body = '' WHERE true",
    'INSERT INTO app.counter SELECT x.id, 0 FROM app.counter c, notes x',
    'DELETE FROM app.counter WHERE id NOT IN (SELECT id FROM ids)',
    'UPDATE app.counter SET n = (SELECT count(*) FROM notes) WHERE id = 1',
    'WITH d AS (DELETE FROM notes WHERE true RETURNING id) SELECT * FROM d',
    'CREATE SHARED TABLE app.copy AS SELECT id FROM notes',
    "DO $$ BEGIN UPDATE notes SET body = '' WHERE true; END $$",
    'DO $$ BEGIN IF NOT EXISTS (SELECT 1 FROM app.notes) THEN DROP TABLE app.notes; END IF; END $$',
    'SELECT clear()',
    'RESET ALL; DELETE FROM notes WHERE true',
    "SET kalam.users = 'own'; DELETE FROM notes WHERE true",
    "SET ROLE 'ann'; DELETE FROM notes WHERE true",
    'PREPARE d AS DELETE FROM notes WHERE true; EXECUTE d',
    'DECLARE c CURSOR FOR SELECT id FROM notes',
    'CREATE TEMP TABLE copy AS SELECT id FROM notes',
  ]) {
    p.write('migrations/3_fill.sql', COUNT + sql);
    const output = await p.run('kalam migrate', 1);
    assert.match(output, /only your own rows/, sql + output);
    assert.match(output, /3_fill.sql:2/, sql + output);
  }
  p.write(
    'migrations/3_fill.sql',
    `EXECUTE AS USER 'root' (INSERT INTO notes VALUES (1, ''));
    DROP TABLE app.notes; CREATE SHARED TABLE app.notes (id INT PRIMARY KEY); INSERT INTO app.notes VALUES (1);
    WITH d AS (DELETE FROM app.notes WHERE true RETURNING id) UPDATE app.counter SET n = n + 1 FROM d WHERE d.id = 1`,
  );
  await p.run('kalam migrate');
  assert.equal(await p.count(), 1);
});

test('a no-transaction file continues after a failure, and never repeats an interrupted statement itself', async (t) => {
  const p = await setup(t);
  const write = (rest: string) => p.write('migrations/2_steps.sql', `${STEPWISE}CREATE USER 'ann';${COUNT}${rest}`);
  const interrupt = () => p.root.ok('UPDATE dba.migrations SET running_since = now() WHERE version = 2');
  write('SELECT 1 / 0;');
  await p.run('kalam migrate', 1);
  assert.match(await p.run('kalam migrate resolve done', 1), /no statement/);
  assert.match(await p.run('sed -i s/ann/bob/ migrations/2*; kalam migrate', 1), /was modified/);

  write(`${COUNT}SELECT 1 / 0;${COUNT}`);
  await interrupt();
  const waiting = p.start('kalam migrate');
  await waiting.prints(/another run has started statement 3/);
  await waiting.stop();
  assert.equal(await p.count(), 1);
  assert.match(await p.run('kalam migrate resolve retry', 1), /division by zero/i);
  await interrupt();
  await p.run('kalam migrate resolve done');
  assert.equal(await p.count(), 3);
});

test("the guide's files migrate the rows of all users, and a dump keeps the history", async (t) => {
  const p = await setup(t);
  const ann = await p.server.createUser('ann');
  const guide = readFileSync(new URL('../../../docs/guides/migrations.md', import.meta.url), 'utf8');
  await p.run('rm migrations/*');
  for (const [text, path] of guide.matchAll(/^-- (migrations\/.*)[^`]*/gm)) {
    p.write(path, text);
    await p.run('kalam migrate');
    if (path.includes('0001')) {
      await ann.ok("INSERT INTO app.notes VALUES (1, 'Milk')");
    }
  }
  assert.equal(await ann.value('SELECT title FROM app.notes'), 'Milk');

  const copy = await setup(t);
  copy.write('dump.sql', await p.run('kalam dump 2>/dev/null'));
  assert.match(await copy.run(`kalam -f dump.sql && cd ${p.dir} && kalam migrate`), /up to date/);
});

test('--check reports breaking changes on a temporary server', async (t) => {
  const changes = `DROP TABLE app.counter; DROP FUNCTION app.f; ALTER TABLE app.notes RENAME a TO z;
    ALTER TABLE app.notes ALTER b TYPE BIGINT; ALTER TABLE app.notes ALTER body SET NOT NULL;
    ALTER TABLE app.notes ADD c INT NOT NULL;`;
  const p = createProject(t, {
    'migrations/1_start.sql': START,
    'migrations/2_safe.sql': `ALTER TABLE app.notes ADD a INT; ALTER TABLE app.notes ADD b INT NOT NULL DEFAULT 0;
      CREATE FUNCTION app.f() RETURNS INT LANGUAGE sql AS 'SELECT 1'`,
    'migrations/3_unsafe.sql': changes,
  });
  assert.deepEqual((await p.run('kalam migrate --check', 1)).match(/(?<=^breaking ).*/gm)?.sort(), [
    'app.counter was dropped or renamed',
    'app.f() was dropped or renamed',
    'column app.notes.a was dropped or renamed',
    'column app.notes.b has another type',
    'column app.notes.body became NOT NULL',
    'column app.notes.c is NOT NULL and has no default',
  ]);
  p.write('migrations/3_unsafe.sql', `-- kalam: allow-breaking\n${changes}`);
  p.write('migrations/4_new.sql', '');
  assert.equal((await p.run('kalam migrate --check')).match(/is still empty/g)?.length, 1);
  assert.deepEqual(readdirSync(p.env.TMPDIR), []);
  await p.run('kalam migrate --check --url db.example.com', 2);
});
