// Tests the procedure "A lost machine" of docs/operating/backups.md.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, checkData, jobOf } from '../lib/cold.js';
import { copyByDump } from '../lib/copies.js';
import { filesWith, masterKey } from '../lib/encryption.js';
import type { Client, Row } from '../lib/http.js';
import { lostMachineStatements } from '../lib/lost_machine.js';
import { startS3 } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';
import { Receiver } from '../lib/webhooks.js';
import { Socket } from '../lib/ws.js';

async function start(t: TestContext, config: Record<string, string> = {}): Promise<Server> {
  const server = await Server.start({
    config: { 'auth.jwt_secret': 'the secret of all these servers'.repeat(2), ...config },
  });
  t.after(() => (server.alive() ? server.kill() : undefined));
  return server;
}

async function run(root: Client, sql: string, status = 'completed'): Promise<string> {
  const job = await awaitJob(root, jobOf(await root.message(sql))!);
  assert.equal(job.status, status, JSON.stringify(job));
  return JSON.stringify(job);
}

/** Creates a schedule with a log, and returns the path of its first backup. */
async function schedule(root: Client, dir: string): Promise<string> {
  await root.ok(`CREATE BACKUP SCHEDULE nightly TO '${dir}/backups' EVERY '30 days' WITH LOG`);
  return eventually(async () => {
    const path = await root.value('SELECT last_backup FROM system.backup_schedules');
    assert.ok(path);
    return String(path);
  });
}

test('TO LATEST replays the whole log, and a restore reports a log that is unused, absent or incomplete', async (t) => {
  const dir = makeTempDir();
  const [source, target] = (await Promise.all([start(t), start(t)])).map((server) => server.root());
  await source.ok('CREATE SHARED TABLE notes (id INT PRIMARY KEY)');
  const backup = await schedule(source, dir);
  for (const id of [1, 2, 3]) {
    await source.ok(`INSERT INTO notes VALUES (${id})`);
    await run(source, `BACKUP DATABASE TO '${dir}/${id}'`); // also writes a log file
  }
  const count = () => target.value('SELECT count(*)::INT FROM notes');

  for (const what of ['DATABASE', 'TABLE notes', "USER 'root'"]) {
    await target.fail(
      `RESTORE ${what} FROM '${backup}'`,
      undefined,
      /has a log of the changes up to 2.* needs a target/,
    );
  }
  await run(target, `RESTORE DATABASE FROM '${backup}' WITHOUT LOG`);
  assert.equal(await count(), 0);
  assert.match(await run(target, `RESTORE TABLE notes FROM '${backup}' TO LATEST`), /replayed the log up to 2/);
  assert.equal(await count(), 3);
  assert.match(await run(target, `RESTORE DATABASE FROM '${dir}/1' TO LATEST`), /no log continues the backup/);
  assert.equal(await count(), 1);
  assert.doesNotMatch(await run(target, `RESTORE DATABASE FROM '${dir}/2'`), /warning/);

  const log = join(backup, 'data/log');
  const [first, second] = readdirSync(log)
    .filter((name) => name.endsWith('.log'))
    .sort();
  for (const file of [second, first]) {
    rmSync(join(log, file));
    assert.match(await run(target, `RESTORE DATABASE FROM '${backup}' TO LATEST`, 'failed'), /log is missing after 2/);
  }
  assert.equal(await count(), 2);
});

test('a retry whose first attempt precedes a restore on another server is not applied again', async (t) => {
  const dir = makeTempDir();
  const clock = adjustableClock();
  const [server, original] = await Promise.all([Server.start({ env: clock.env }), Server.start({ env: clock.env })]);
  t.after(() => Promise.all([server.kill(), original.kill()]));
  const [source, target] = [original.root(), server.root()];
  async function insert(root: Client, key: string, age: number | string) {
    const body = { sql: 'INSERT INTO notes VALUES ($1)', params: [key] };
    const reply = await root.post(`/v1/api/sql?key_age_s=${age}`, body, { 'idempotency-key': key });
    return (await reply.json()).error?.sqlstate ?? reply.status;
  }
  await source.ok('CREATE SHARED TABLE notes (body TEXT)');
  assert.equal(await insert(source, 'lost', 0), 200);

  // An attempt that is older than its account was made in another database, whose dump may have been loaded.
  assert.equal(await insert(source, 'dumped', 600), '25006');
  assert.equal(await insert(source, 'lost', 600), 200);
  await clock.advanceTo(0.25, original);
  await run(source, `BACKUP DATABASE TO '${dir}/backup'`);

  // A restore in place retains the keys.
  await run(source, `RESTORE DATABASE FROM '${dir}/backup'`);
  assert.deepEqual([await insert(source, 'lost', 60), await insert(source, 'delayed', 60)], [200, 200]);
  assert.equal(await source.value('SELECT count(*)::INT FROM notes'), 2);

  // A second restore from the same database also counts.
  for (const round of [1, 2]) {
    await run(target, `RESTORE DATABASE FROM '${dir}/backup'`);
    await clock.advanceTo(round, server);
    assert.equal(await insert(target, 'lost', 5400), '25006');
    assert.equal(await insert(target, `new ${round}`, 1800), 200);
    assert.equal(await insert(target, `new ${round}`, 5400), 200); // the response is stored
    assert.deepEqual(await target.rows('SELECT body FROM notes ORDER BY body'), [['lost'], [`new ${round}`]]);
  }
  assert.equal(await insert(target, 'invalid', '-1'), '22023');
});

test('a retry whose first attempt precedes the load of a dump is not applied again', async (t) => {
  const clock = adjustableClock();
  const [source, target] = await Promise.all([start(t), Server.start({ env: clock.env })]);
  t.after(() => target.kill());
  await source.root().all("CREATE SHARED TABLE notes (body TEXT); INSERT INTO notes VALUES ('lost')");
  await clock.advanceTo(1, target); // its account root is older than the write
  await copyByDump(source, target, []);

  const retry = (age: number) =>
    target
      .root()
      .post(`/v1/api/sql?key_age_s=${age}`, { sql: "INSERT INTO notes VALUES ('x')" }, { 'idempotency-key': 'k' });
  assert.equal((await (await retry(600)).json()).error?.sqlstate, '25006');
  assert.equal((await retry(1)).status, 200);
});

test('a restore on another server applies the receipts beside the backup', async (t) => {
  const dir = makeTempDir();
  const [source, target] = (await Promise.all([start(t), start(t)])).map((server) => server.root());
  await source.all(`CREATE USER TABLE notes (id INT);
    CREATE TABLE posts (author TEXT PRIMARY KEY) WITH (OWNER_COLUMN = 'author')`);
  for (const user of ['leaver', 'stayer']) {
    await source.all(`CREATE USER ${user}; INSERT INTO posts VALUES ('${user}');
      EXECUTE AS USER '${user}' (INSERT INTO notes VALUES (1))`);
  }
  const restore = `RESTORE DATABASE FROM '${await schedule(source, dir)}' WITHOUT LOG`;
  const file = `${dir}/backups/nightly.erasures`;
  await source.ok('DROP USER leaver IMMEDIATELY');
  await eventually(() => assert.ok(readFileSync(file).includes('leaver')));
  await source.ok('DROP BACKUP SCHEDULE nightly');

  await run(target, restore);
  assert.deepEqual(await target.rows('SELECT user_id, done_at IS NOT NULL FROM system.erasures'), [['leaver', true]]);
  await target.fail('CREATE USER leaver', undefined, /erased user/);
  await target.ok('CREATE USER leaver REUSE NAME');
  assert.deepEqual(await target.rows('EXECUTE AS ALL USERS (SELECT _user FROM notes)'), [['stayer']]);
  assert.deepEqual(await target.rows('SELECT author FROM posts'), [['stayer']]);

  writeFileSync(file, readFileSync(file).subarray(0, -1));
  assert.match(await run(target, restore, 'failed'), /erasures file is corrupt/);
  await source.ok(`CREATE BACKUP SCHEDULE nightly TO '${dir}/backups' EVERY '1 day'`);
  const problem = "SELECT problem FROM system.problems WHERE subject = 'erasure receipts'";
  await eventually(async () => assert.deepEqual(await source.rows(problem), [['backup_failed']]));
});

test("a topic keeps a source that was created after the backup, in the backup's log", async (t) => {
  const dir = makeTempDir();
  const root = (await start(t)).root();
  await root.all('CREATE NAMESPACE n; CREATE TOPIC n.news');
  const backup = await schedule(root, dir);
  await root.all('CREATE SHARED TABLE n.late (id INT PRIMARY KEY); ALTER TOPIC n.news ADD SOURCE n.late ON INSERT');
  await run(root, `BACKUP DATABASE TO '${dir}/next'`); // also writes a log file

  const target = (await start(t)).root();
  await run(target, `RESTORE DATABASE FROM '${backup}' TO LATEST`);
  await target.ok('INSERT INTO n.late VALUES (1)');
  await eventually(async () => assert.equal((await target.rows('CONSUME FROM n.news FROM EARLIEST')).length, 1));
});

test('a second restore revokes the logins that the log drops, and reports what it skips', {
  list: 'test-long',
}, async (t) => {
  const dir = makeTempDir();
  const [source, target] = (await Promise.all([start(t), start(t)])).map((server) => server.root());
  await source.all(`CREATE NAMESPACE IF NOT EXISTS auth; CREATE TOPIC auth.mails; CREATE NAMESPACE n; CREATE TOPIC n.news;
    CREATE USER 'zed'; CREATE USER 'ann'`);
  for (const name of ['kept', 'dropped', 'replaced']) await source.ok(`CREATE TOKEN '${name}'`);
  const backup = await schedule(source, dir);
  await source.all("PUBLISH TO auth.mails VALUE 'secret-link'; PUBLISH TO n.news VALUE 'plain-news'");
  await source.all("DROP TOKEN 'dropped'; DROP TOKEN 'replaced'; CREATE TOKEN 'replaced'");
  await run(source, "DROP USER 'zed' IMMEDIATELY");
  await run(source, `BACKUP DATABASE TO '${dir}/unused'`); // also writes a log file
  assert.deepEqual(filesWith(dir, 'secret-link'), []);
  assert.notDeepEqual(filesWith(backup, 'plain-news'), []);
  await source.ok('DROP BACKUP SCHEDULE nightly');
  rmSync(`${dir}/backups/nightly.erasures`, { force: true }); // only the log reveals the erasure

  await run(target, `RESTORE DATABASE FROM '${backup}' WITHOUT LOG`);
  await target.ok("PUBLISH TO n.news VALUE 'own-news'");
  const job = await run(target, `RESTORE DATABASE FROM '${backup}' TO LATEST`);
  assert.match(job, /skipped the messages .* n\.news.*no tokens were added.*replayed the log/);
  assert.deepEqual(await target.rows('SELECT name FROM system.tokens'), [['kept']]);
  const active = 'SELECT user_id FROM system.users WHERE deleted_at IS NULL ORDER BY 1';
  assert.deepEqual(await target.rows(active), await source.rows(active));
});

test('a restore in place gives a running worker the messages that were waiting', { pausesMoves: true }, async (t) => {
  const dir = makeTempDir();
  const root = (await start(t)).root();
  await root.all(`CREATE NAMESPACE n; CREATE USER TABLE n.notes (id INT PRIMARY KEY);
    CREATE TOPIC n.jobs WITH (replace_on_restore = true); ALTER TOPIC n.jobs ADD SOURCE n.notes ON INSERT;
    INSERT INTO n.notes VALUES (1)`);
  const acknowledge = (m: Row) => root.ok(`ACK n.jobs GROUP 'w' PARTITION ${m.partition_id} OFFSET ${m.offset}`);
  await acknowledge((await root.objects("CONSUME FROM n.jobs GROUP 'w' FROM EARLIEST"))[0]);
  await root.ok('INSERT INTO n.notes VALUES (2)');
  await run(root, `BACKUP DATABASE TO '${dir}/backup'`);
  await root.ok('INSERT INTO n.notes VALUES (3)');
  for (const m of await root.objects("CONSUME FROM n.jobs GROUP 'w'")) await acknowledge(m);

  const socket = await Socket.open(root);
  t.after(() => socket.close());
  socket.send({ type: 'consume', consume: { id: 'w', topic_id: 'n.jobs', group_id: 'w' } });
  await socket.find((m) => m.type === 'consume_ack');
  assert.doesNotMatch(await run(root, `RESTORE DATABASE FROM '${dir}/backup'`), /skipped the messages/);
  const { messages } = await socket.find((m) => m.type === 'topic_messages');
  const ids = (messages as Row[]).map((m) => JSON.parse(Buffer.from(String(m.payload), 'base64').toString()).id);
  assert.deepEqual(ids, [2]);
  assert.match(
    JSON.stringify(await root.rows('SELECT definition FROM kalam_definitions()')),
    /replace_on_restore = true/,
  );
});

test('a recovery fills unused topics, keeps the sessions, and resumes the log at once', {
  singleGroup: 'topic order',
}, async (t) => {
  const dir = makeTempDir();
  const servers = await Promise.all([start(t), start(t), start(t, { 'auth.jwt_secret': 'x'.repeat(40) })]);
  const [source, target, other] = servers.map((server) => server.root());
  const migration = 'CREATE NAMESPACE n; CREATE TOPIC n.jobs';
  const consume = async (root: Client, n: number) =>
    (await root.objects(`CONSUME FROM n.jobs GROUP 'w' FROM EARLIEST LIMIT ${n}`)).map((m) => Number(m.offset));
  await source.all(
    `${migration}; CREATE USER 'ann' WITH PASSWORD 'a-Password-1'; PUBLISH TO n.jobs VALUE 'a'; PUBLISH TO n.jobs VALUE 'b'`,
  );
  assert.deepEqual(await consume(source, 1), [0]);
  await source.ok("ACK n.jobs GROUP 'w' UPTO OFFSET 0");
  const backup = await schedule(source, dir);
  await source.fail(`RESTORE DATABASE FROM '${backup}'`, undefined, /needs a target/); // its log is still in memory
  const login = await source.post('/v1/api/auth/login', { user: 'ann', password: 'a-Password-1' });
  const session = { authorization: `Bearer ${(await login.json()).access_token}` };
  const statusOn = async (root: Client) => (await root.post('/v1/api/sql', { sql: 'SELECT 1' }, session)).status;
  await servers[0].stop();

  const receiver = await Receiver.start(t);
  await target.all(migration);
  await target.ok(`CREATE CONNECTOR n.hook FROM TOPIC n.jobs TO WEBHOOK '${receiver.url}' WITH (private = true)`);
  assert.deepEqual(await consume(target, 1), []);
  assert.doesNotMatch(await run(target, `RESTORE DATABASE FROM '${backup}' TO LATEST`), /warning/);
  assert.deepEqual(await consume(target, 10), [1]);
  await target.all("PUBLISH TO n.jobs VALUE 'later-job'; ALTER CONNECTOR n.hook RESUME");
  assert.match((await receiver.until(1))[0].body, /later-job/);
  assert.match(await run(other, `RESTORE DATABASE FROM '${backup}' TO LATEST`), /warning: auth.jwt_secret differs/);
  assert.deepEqual([await statusOn(target), await statusOn(other)], [200, 401]);

  const problem = "SELECT subject FROM system.problems WHERE problem = 'backup_log_paused'";
  await other.ok('ALTER ORIGINAL IS RUNNING');
  assert.deepEqual(await other.rows(problem), []);
  await run(target, 'ALTER ORIGINAL IS GONE');
  assert.deepEqual(await target.rows(problem), [['nightly']]);
  await target.ok('ALTER BACKUP SCHEDULE nightly RESUME');
  const newest = 'SELECT last_backup FROM system.backup_schedules';
  await eventually(async () => assert.ok(![null, backup].includes((await target.value(newest)) as string)));
  assert.deepEqual(await target.rows(problem), []);
});

/** Answers the available questions that `accepts` selects, and returns the number of messages that it received. */
async function work(root: Client, accepts = (_id: number) => true): Promise<number> {
  const messages = await root.objects("CONSUME FROM app.asked GROUP 'worker' LIMIT 20");
  for (const m of messages) {
    const { id, body } = JSON.parse(String(m.payload));
    if (accepts(id)) {
      // The primary key rejects a second answer, so an acknowledged message must not be delivered again.
      await root.all(`BEGIN; INSERT INTO app.answers VALUES (${id}, '${body}');
        ACK app.asked GROUP 'worker' PARTITION ${m.partition_id} OFFSET ${m.offset}; COMMIT`);
    }
  }
  return messages.length;
}

for (const encrypted of [false, true]) {
  const list = longIf(encrypted);
  test(`the procedure recovers rows and pending messages (${encrypted ? 'encrypted' : 'plaintext'})`, {
    list,
  }, async (t) => {
    const dir = makeTempDir();
    const config = {
      'storage.credentials_secret': 'secret of this test'.repeat(2),
      'encryption.master_key': encrypted ? masterKey('a') : '',
    };
    const [lost, receiver] = await Promise.all([start(t, config), Receiver.start(t)]);
    let root = lost.root();
    if (encrypted) await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/keys'`);
    await root.all(`CREATE NAMESPACE app; CREATE USER TABLE app.questions (id INT PRIMARY KEY, body TEXT);
      CREATE SHARED TABLE app.answers (id INT PRIMARY KEY, body TEXT);
      CREATE TOPIC app.asked PARTITIONS 2; ALTER TOPIC app.asked ADD SOURCE app.questions ON INSERT;
      CREATE TOPIC app.news; PUBLISH TO app.news VALUE 'cleared'`);
    await root.ok(
      `CREATE CONNECTOR app.hook FROM TOPIC app.news TO WEBHOOK '${receiver.url}' WITH (private = true, start = 'latest')`,
    );
    await root.ok('ALTER CONNECTOR app.hook PAUSE');
    await work(root); // creates the group
    const [ann, bob, eve] = await Promise.all(['ann', 'bob', 'eve'].map((name) => lost.createUser(name)));
    const ask = (user: Client, id: number) =>
      user.ok(`INSERT INTO app.questions (id, body) VALUES (${id}, 'canary ${id}')`);

    // The worker holds the negative questions without answering them. Some are in the backup, and some only in its log.
    await ask(eve, -1);
    await ask(ann, -2);
    const backup = await schedule(root, dir);
    await root.ok('ALTER TABLE app.questions ADD COLUMN n INT');
    await ask(eve, -3);
    await ask(bob, -4);
    await root.all('CLEAR TOPIC app.news; CREATE TOPIC app.late');
    await root.all("PUBLISH TO app.news VALUE 'unsent'; PUBLISH TO app.late VALUE 'canary without a group'");
    if (encrypted) await run(root, `BACKUP DATABASE TO '${dir}/early'`); // logs her messages before her key is destroyed
    await run(root, "DROP USER 'eve' IMMEDIATELY");

    const committed = [-2, -4];
    let nextId = 1;
    let isKilled = false;
    async function untilKilled(step: () => Promise<unknown>): Promise<void> {
      try {
        while (!isKilled) await step();
      } catch (error) {
        if (!isKilled) throw error;
      }
    }
    async function write(user: Client): Promise<void> {
      const id = nextId++;
      await ask(user, id);
      committed.push(id);
    }
    const clients = [() => write(ann), () => write(bob), () => work(root, (id) => id > 0)].map(untilKilled);
    await eventually(async () => assert.ok(await root.value('SELECT count(*) > 5 FROM app.answers')));
    const logged = [...committed];
    await run(root, `BACKUP DATABASE TO '${dir}/unused'`); // also writes a log file
    isKilled = true;
    await Promise.all([lost.kill(), ...clients]);
    rmSync(lost.dataDir, { recursive: true });
    assert.equal(filesWith(dir, 'canary').length === 0, encrypted);

    const server = await start(t, config);
    root = server.root();
    const statements = lostMachineStatements(false);
    const restore = statements.restore.replace("STORAGE 'offsite' 'kalamdb'", `'${dir}/backups'`);
    assert.doesNotMatch(await run(root, encrypted ? `${restore} KEYRING '${dir}/keys'` : restore), /warning/);
    if (encrypted) await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/new-keys'`);
    await root.all(`${statements.adoption[0]}; ALTER CONNECTOR app.hook RESUME`);
    await ask(await server.login('ann'), nextId);

    const questions = await root.rows('EXECUTE AS ALL USERS (SELECT id, body FROM app.questions ORDER BY id)');
    const ids = new Set(questions.map(([id]) => id));
    assert.deepEqual(
      logged.filter((id) => !ids.has(id)),
      [],
    );
    assert.ok(!ids.has(-1) && !ids.has(-3));
    while ((await work(root)) > 0);
    assert.deepEqual(await root.rows('SELECT id, body FROM app.answers ORDER BY id'), questions);
    assert.match((await receiver.until(1))[0].body, /unsent/);
    const payloads = async (topic: string) =>
      (await root.objects(`CONSUME FROM ${topic} FROM EARLIEST`)).map((m) => `${m.offset} ${m.payload}`);
    assert.deepEqual(await payloads('app.news'), ['1 unsent']);
    assert.deepEqual(await payloads('app.late'), ['0 canary without a group']);

    if (!encrypted) {
      // The backup has a message that was erased later, which only the receipt on this server reveals.
      await run(root, "DROP USER 'ann' IMMEDIATELY");
      await root.ok('DROP TOPIC app.asked');
      await run(root, `RESTORE DATABASE app FROM '${backup}' TO LATEST`);
      const messages = await root.objects('CONSUME FROM app.asked FROM EARLIEST LIMIT 1000');
      assert.deepEqual([...new Set(messages.map((m) => m.user_id))], ['bob']);
      await server.stop();
      assert.match(checkData(server.dataDir), /no problems/i);
    }
  });
}

test('messages are restored from a bucket, and a storage with unreadable credentials is reported', {
  list: 'test-long',
}, async (t) => {
  const store = await startS3();
  t.after(() => store.stop());
  const servers = await Promise.all(['a', 'b'].map((c) => start(t, { 'storage.credentials_secret': c.repeat(32) })));
  const [source, target] = servers.map((server) => server.root());
  const bucket = `TYPE ${store.type} BUCKET '${store.bucket}'
    CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}'`;
  await source.all(`CREATE STORAGE offsite ${bucket}; CREATE NAMESPACE app; CREATE TOPIC app.news`);
  await source.ok("PUBLISH TO app.news VALUE 'pending'");
  await run(source, "BACKUP DATABASE TO STORAGE 'offsite' 'all'");

  await target.ok(`CREATE STORAGE found ${bucket}`);
  const job = await run(target, "RESTORE DATABASE FROM STORAGE 'found' 'all' TO LATEST");
  assert.match(job, /cannot decrypt the secrets of 1 .* offsite .*storage\.credentials_secret/);
  assert.equal((await target.objects('CONSUME FROM app.news FROM EARLIEST'))[0].payload, 'pending');

  await source.all("CREATE USER leaver; CREATE BACKUP SCHEDULE s TO STORAGE 'offsite' 'all2' EVERY '30 days' WITH LOG");
  const last = () => source.value('SELECT last_backup FROM system.backup_schedules');
  await eventually(async () => assert.ok(await last()));
  await run(source, 'DROP USER leaver IMMEDIATELY');
  const restore = `RESTORE USER 'leav%' FROM '${String(await last()).replace('offsite', 'found')}' WITHOUT LOG`;
  await eventually(async () => assert.match(await run(target, restore, 'failed'), /erased since/));
});

test('a log that falls behind is a problem until it has caught up', async (t) => {
  const [dir, clock] = [makeTempDir(), adjustableClock()];
  const server = await Server.start({ env: clock.env });
  t.after(() => server.stop());
  const root = server.root();
  await root.ok('CREATE SHARED TABLE notes (id INT)');
  const backup = await schedule(root, dir);
  await root.ok('INSERT INTO notes VALUES (1)');
  const late = () => root.rows("SELECT subject FROM system.problems WHERE problem = 'backup_log_late'");
  assert.deepEqual(await late(), []);

  // The next process continues an old log without waiting for another minute.
  await server.kill();
  renameSync(backup, `${dir}/away`);
  clock.set(0.1);
  await server.start();
  assert.deepEqual(await late(), [['nightly']]);
  renameSync(`${dir}/away`, backup);
  await eventually(async () => assert.deepEqual(await late(), []));
});
