// Tests what continues after the loss of a machine: scheduled jobs, the sessions of guests, and FROM SCHEDULE.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { cpSync, readFileSync, renameSync } from 'node:fs';
import { basename } from 'node:path';
import type { TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { awaitRuns, deactivate, schedule } from '../lib/cron.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { authOk, bearer, callAuth, clientOf, type Session } from '../lib/signup.js';
import { authConfig, refreshInSupabase } from '../lib/supabase_auth.js';
import { test } from '../lib/test.js';

async function start(t: TestContext, options: Parameters<typeof Server.start>[0] = {}): Promise<Server> {
  const server = await Server.start(options);
  t.after(() => (server.alive() ? server.kill() : undefined));
  return server;
}

/** Runs a statement and its job, and returns the messages of both. */
async function run(root: Client, sql: string): Promise<string> {
  const message = await root.message(sql);
  const job = await awaitJob(root, jobOf(message)!);
  assert.equal(job.status, 'completed', JSON.stringify(job));
  return `${message} ${JSON.stringify(job)}`;
}

/** Runs a statement that makes the only schedule create a backup, and returns its path. */
async function backUp(root: Client, sql: string): Promise<string> {
  const last = async () => (await root.rows('SELECT last_backup FROM system.backup_schedules'))[0]?.[0];
  const previous = await last();
  await root.ok(sql);
  return eventually(async () => {
    const path = await last();
    assert.ok(path && path !== previous);
    return String(path);
  });
}
const createSchedule = (dir: string) => `CREATE BACKUP SCHEDULE nightly TO '${dir}' EVERY '30 days' WITH LOG`;

// ---- scheduled jobs ----

const stoppedJobs = async (root: Client) =>
  (await root.rows("SELECT subject FROM system.problems WHERE problem = 'cron_stopped' ORDER BY 1")).flat();
const activeJobs = async (root: Client) =>
  (await root.rows('SELECT jobname FROM cron.job WHERE active ORDER BY 1')).flat();

test('an adoption resumes the jobs that a restore has stopped, except after TO TIMESTAMP', async (t) => {
  const dir = makeTempDir();
  const [lost, ...targets] = await Promise.all([start(t), start(t), start(t), start(t)]);
  const [recovered, rewound, plain] = targets.map((server) => server.root());
  const source = lost.root();
  await source.ok('CREATE EXTENSION pg_cron');
  const job = await schedule(source, 'reminders', 'SELECT 1');
  await deactivate(source, await schedule(source, 'paused', 'SELECT 1'));
  await schedule(source, 'dismissed', 'SELECT 1', '@yearly');
  for (const name of ['early', 'late']) {
    await schedule(await lost.createUser(name, 'dba'), `of ${name}`, 'SELECT 1', '@yearly');
  }
  await source.ok('DROP USER early');
  assert.deepEqual(await stoppedJobs(source), ['of early']);
  await run(source, `BACKUP DATABASE TO '${dir}/plain'`);
  const backup = await backUp(source, createSchedule(dir));
  const time = await source.value('SELECT now()::TEXT');
  await source.ok('CREATE NAMESPACE later');
  await lost.stop();

  const all = ['dismissed', 'of early', 'of late', 'reminders'];
  assert.match(await run(recovered, `RESTORE DATABASE FROM '${backup}' TO LATEST`), /scheduled jobs are stopped/);
  assert.deepEqual([await activeJobs(recovered), await stoppedJobs(recovered)], [[], all]);
  await recovered.all(`DELETE FROM cron.job_run_details WHERE true; DROP USER late;
    SELECT cron.alter_job(jobid, active => false) FROM cron.job WHERE jobname = 'dismissed'`);
  await run(recovered, 'ALTER ORIGINAL IS GONE');
  assert.deepEqual([await activeJobs(recovered), await stoppedJobs(recovered)], [['reminders'], all.slice(1, 3)]);
  await awaitRuns(recovered, job, 'succeeded');

  await run(rewound, `RESTORE DATABASE FROM '${backup}' TO TIMESTAMP '${time}'`);
  await run(rewound, 'ALTER ORIGINAL IS GONE');
  assert.deepEqual([await activeJobs(rewound), await stoppedJobs(rewound)], [[], all]);
  await rewound.ok(`SELECT cron.alter_job(${job}, active => true)`);
  assert.deepEqual(await stoppedJobs(rewound), all.slice(0, 3));

  // This backup's database has no location that could be inherited.
  await run(plain, `RESTORE DATABASE FROM '${dir}/plain'`);
  await plain.ok('ALTER ORIGINAL IS RUNNING');
  assert.deepEqual(await activeJobs(plain), []);
  const { database } = JSON.parse(readFileSync(`${dir}/plain/backup.json`, 'utf8'));
  await run(plain, `ALTER ORIGINAL '${database}' IS GONE`);
  assert.deepEqual(await activeJobs(plain), ['dismissed', 'of late', 'reminders']);
});

// ---- guests ----

const guestConfig = { ...authConfig, 'auth.confirm_email': false };
const refresh = (server: Server, { refresh_token }: Pick<Session, 'refresh_token'>) =>
  callAuth(server, 'refresh', {}, bearer(refresh_token));
const statusOf = async (...call: Parameters<typeof refresh>) => (await refresh(...call)).http;

/** Changes the claims of a refresh token, and signs it with `key`. */
function forge({ refresh_token }: Session, changes: object, key: string) {
  const [header, claims] = refresh_token.split('.');
  const changed = JSON.stringify({ ...JSON.parse(Buffer.from(claims, 'base64url').toString()), ...changes });
  const text = `${header}.${Buffer.from(changed).toString('base64url')}`;
  return { refresh_token: `${text}.${createHmac('sha256', key).update(text).digest('base64url')}` };
}

for (const days of [0, 30]) {
  test(`guests keep their sessions without the secret, unless they were revoked (auth.session_days = ${days})`, {
    singleGroup: 'server internals',
  }, async (t) => {
    const dir = makeTempDir();
    const options = { config: { ...guestConfig, 'auth.session_days': days } };
    const [lost, second, third] = await Promise.all([start(t, options), start(t, options), start(t, options)]);
    const guest = () => authOk(lost, 'anonymous', {});
    const logout = (server: Server, token: string) => authOk(server, 'logout', {}, bearer(token));
    const signUp = (email: string, headers = {}) =>
      authOk(lost, 'signup', { email, password: 'Long-Enough-7!' }, headers);
    await lost.root().ok('CREATE USER TABLE notes (body TEXT)');
    const [writer, away, supabase, leaving, endedBefore, endedAfter] = await Promise.all(
      Array.from({ length: 6 }, guest),
    );
    const member = (await signUp('ann@example.org')).session!;
    await clientOf(lost, writer).ok("INSERT INTO notes VALUES ('my novel')");
    await logout(lost, endedBefore.access_token);
    const backup = await backUp(lost.root(), createSchedule(dir));
    const renewed = await refresh(lost, await refresh(lost, writer));
    const newcomer = await guest();
    await logout(lost, endedAfter.access_token);
    await lost.stop();

    // The second restore finds the accounts, and must add the revocation in the log.
    assert.equal(await statusOf(second, renewed), 401);
    assert.match(await run(second.root(), `RESTORE DATABASE FROM '${backup}' WITHOUT LOG`), /except those of guests/);
    assert.equal(await statusOf(second, renewed), 200);
    await run(second.root(), `RESTORE DATABASE FROM '${backup}' TO LATEST`);
    await logout(second, leaving.refresh_token);
    for (const session of [endedBefore, endedAfter, leaving, member]) {
      assert.deepEqual(
        [await statusOf(second, session), (await refreshInSupabase(second, session)).status],
        [401, 400],
      );
    }
    assert.deepEqual(
      [await statusOf(second, newcomer), (await refreshInSupabase(second, supabase)).status],
      [200, 200],
    );
    assert.equal((await clientOf(second, renewed).sql('SELECT 1')).http, 401);
    assert.equal((await clientOf(second, { ...away, access_token: away.refresh_token }).sql('SELECT 1')).http, 401);

    // Neither the backup nor another token suffices to create a token.
    const { guest_key } = JSON.parse(readFileSync(`${backup}/backup.json`, 'utf8'));
    for (const changes of [{ epoch: 1 }, { sub: away.user.id }, { sub: away.user.id, proof: undefined }]) {
      assert.equal(await statusOf(second, forge(endedAfter, changes, guest_key)), 401);
    }

    // The lost server's key is removed once the guest has presented a token of the new one.
    const keyOf = ({ user }: Session) =>
      second.root().value('SELECT auth_data IS NOT NULL FROM system.users WHERE user_id = $1', [user.id]);
    const returned = await refresh(second, renewed);
    assert.equal(await keyOf(writer), true);
    const current = await refresh(second, returned);
    assert.deepEqual([await keyOf(writer), await statusOf(second, renewed)], [false, 401]);

    // After another recovery, the tokens of both lost servers work.
    await run(second.root(), `BACKUP DATABASE TO '${dir}/second'`);
    await run(third.root(), `RESTORE DATABASE FROM '${dir}/second'`);
    assert.deepEqual(await clientOf(third, await refresh(third, current)).rows('SELECT body FROM notes'), [
      ['my novel'],
    ]);
    assert.deepEqual([await statusOf(third, away), await statusOf(third, leaving)], [200, 401]);
  });
}

test("a guest's session moves with its tenant, but an own backup does not revive a replaced secret", {
  singleGroup: 'server internals',
}, async (t) => {
  const dir = makeTempDir();
  const [source, target] = await Promise.all([start(t, { config: guestConfig }), start(t, { config: guestConfig })]);
  const guest = await authOk(source, 'anonymous', {});
  await run(source.root(), `BACKUP USER '${guest.user.id}' TO '${dir}/tenant'`);
  await run(source.root(), `BACKUP DATABASE TO '${dir}/all'`);
  await run(target.root(), `RESTORE DATABASE FROM '${dir}/tenant'`);
  assert.equal(await statusOf(target, guest), 200);

  source.configure({ 'auth.jwt_secret': 'a secret that has not leaked'.repeat(2) });
  await source.restart();
  await run(source.root(), `RESTORE DATABASE FROM '${dir}/all'`);
  assert.equal(await statusOf(source, guest), 401);
});

// ---- FROM SCHEDULE ----

test('FROM SCHEDULE follows repeated recoveries, and rejects backups that are not one lineage', {
  singleGroup: 'rejected statement',
}, async (t) => {
  const dir = makeTempDir();
  const clock = adjustableClock();
  let hours = 0;
  const next = () => {
    clock.set(++hours); // the name of a backup has only seconds
    return start(t, { env: clock.env });
  };
  const source = (path = dir) => `FROM SCHEDULE nightly IN '${path}'`;
  const notes = async (root: Client) => (await root.rows('SELECT id FROM notes ORDER BY id')).flat();

  // Each server recovers its predecessor, and adds a row that only its log has.
  const backups: string[] = [];
  const fork = makeTempDir();
  for (const id of [1, 2, 3]) {
    const server = await next();
    const root = server.root();
    if (id === 1) {
      await root.ok('CREATE SHARED TABLE notes (id INT PRIMARY KEY)');
    } else {
      await run(root, `RESTORE DATABASE ${source()} TO LATEST`);
      await run(root, 'ALTER ORIGINAL IS GONE');
    }
    backups.push(await backUp(root, id === 1 ? createSchedule(dir) : 'ALTER BACKUP SCHEDULE nightly RESUME'));
    await root.ok(`INSERT INTO notes VALUES (${id})`);
    assert.ok((await run(root, `VERIFY BACKUP ${source()}`)).includes(basename(backups.at(-1)!)));
    await run(root, `RESTORE TABLE notes ${source()} TO LATEST`);
    assert.deepEqual(await notes(root), [1, 2, 3].slice(0, id));
    await server.stop();
    if (id === 2) cpSync(dir, fork, { recursive: true });
  }
  const root = (await next()).root();
  await run(root, `RESTORE DATABASE ${source()} TO LATEST`);
  assert.deepEqual(await notes(root), [1, 2, 3]);

  // A wrong clock has made the first server's backup look like the newest one.
  const ambiguous = new RegExp(`2 databases.* .newest: nightly-2999.*, \\w{16} .newest: ${basename(backups[1])}`);
  const [first, future] = [`${fork}/${basename(backups[0])}`, `${fork}/nightly-2999-01-01T00-00-00Z`];
  renameSync(first, future);
  await root.fail(`VERIFY BACKUP ${source(fork)}`, undefined, ambiguous);
  renameSync(future, first);

  // A new server has backed up its empty database under the same name.
  const empty = (await next()).root();
  await backUp(empty, createSchedule(fork));
  for (const client of [empty, root]) {
    await client.fail(`RESTORE DATABASE ${source(fork)} TO LATEST`, undefined, /3 databases have backups/);
  }
});

test('FROM SCHEDULE does not prefer a copy to an original that has continued', {
  singleGroup: 'rejected statement',
}, async (t) => {
  const dir = makeTempDir();
  const clock = adjustableClock();
  const options = { env: clock.env };
  const [original, copy, third] = await Promise.all([start(t, options), start(t, options), start(t, options)]);
  await original.root().ok('CREATE SHARED TABLE notes (id INT PRIMARY KEY)');
  const backup = await backUp(original.root(), createSchedule(dir));
  await run(copy.root(), `RESTORE DATABASE FROM '${backup}' TO LATEST`);
  await run(copy.root(), 'ALTER ORIGINAL IS GONE');
  clock.set(1);
  const own = await backUp(copy.root(), 'ALTER BACKUP SCHEDULE nightly RESUME');
  await original.root().ok('INSERT INTO notes VALUES (1)');
  await original.stop();

  const verify = `VERIFY BACKUP FROM SCHEDULE nightly IN '${dir}'`;
  await third.root().fail(verify, undefined, /2 databases have backups/);
  assert.ok((await run(copy.root(), verify)).includes(basename(own)));
});
