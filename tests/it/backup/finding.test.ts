// Tests SHOW BACKUPS, VERIFY BACKUP and FROM SCHEDULE, and follows the procedure "A lost machine" of
// docs/operating/backups.md with the template team-chat.
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { MESSAGES } from '../../../examples/team-chat/web/src/queries.js';
import { findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, verifyBackup } from '../lib/cold.js';
import { digestFiles, masterKey } from '../lib/encryption.js';
import { uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { lostMachineStatements } from '../lib/lost_machine.js';
import { type ObjectStore, startAzure, startGcs, startS3 } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';

const template = (file: string) =>
  readFileSync(new URL(`../../../examples/team-chat/${file}`, import.meta.url), 'utf8');
const definitionOf = (store: ObjectStore) => `TYPE ${store.type} BUCKET '${store.bucket}'
  CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}'`;

async function start(t: TestContext, config: Record<string, string> = {}): Promise<Server> {
  const server = await Server.start({ config });
  t.after(() => (server.alive() ? server.kill() : undefined));
  return server;
}

/** Runs a statement and its job, if it starts one. Returns the job's message, or the error of either. */
async function attempt(root: Client, sql: string): Promise<{ ok: boolean; text: string }> {
  const reply = await root.sql(sql);
  const id = reply.status === 'success' ? /Job ID: ([\w-]+)/.exec(JSON.stringify(reply))?.[1] : undefined;
  if (!id) return { ok: reply.status === 'success', text: JSON.stringify(reply) };
  const job = await awaitJob(root, id);
  return { ok: job.status === 'completed', text: JSON.stringify(job) };
}

async function run(root: Client, sql: string): Promise<string> {
  const { ok, text } = await attempt(root, sql);
  assert.ok(ok, `${sql}: ${text}`);
  return text;
}

async function reject(root: Client, sql: string, reason: RegExp): Promise<void> {
  const { ok, text } = await attempt(root, sql);
  assert.ok(!ok, `${sql}: ${text}`);
  assert.match(text, reason);
}

/** Waits until the only schedule has a backup after `previous`, and returns its path. */
const awaitBackup = (root: Client, previous = '') =>
  eventually(async () => {
    const path = String((await root.value('SELECT last_backup FROM system.backup_schedules')) ?? '');
    assert.ok(path > previous);
    return path;
  });

async function runSchedule(root: Client, previous: string): Promise<string> {
  await root.ok('ALTER BACKUP SCHEDULE nightly RUN');
  return awaitBackup(root, previous);
}

const statuses = async (root: Client, location: string) =>
  (await root.objects(`SHOW BACKUPS IN ${location}`)).map((row) => [row.path, row.status]);

for (const encrypted of [false, true]) {
  test(`the procedure restores the team chat from a bucket (${encrypted ? 'encrypted' : 'plaintext'})`, {
    list: longIf(encrypted),
  }, async (t) => {
    const store = await startGcs();
    t.after(() => store.stop());
    const { objects } = store.gcs;
    const config = {
      'storage.credentials_secret': 'secret of this test'.repeat(2),
      'encryption.master_key': encrypted ? masterKey('a') : '',
    };

    // The original makes two backups. The last message is only in the log of the newest one.
    const lost = await start(t, config);
    let root = lost.root();
    await root.ok(`CREATE STORAGE offsite ${definitionOf(store)}`);
    if (encrypted) await root.ok("ALTER ENCRYPTION SET KEYRING TO STORAGE 'offsite' 'keys'");
    for (const file of [
      'migrations/0001_start.sql',
      'migrations/0002_push.sql',
      'migrations/0003_unread_and_search.sql',
      'migrations/allowed.sql',
      'seed.sql',
    ]) {
      await root.all(template(file));
    }
    await root.ok("CREATE BACKUP SCHEDULE nightly TO STORAGE 'offsite' 'kalamdb' EVERY '30 days' WITH LOG");
    const older = await awaitBackup(root);
    await root.ok("INSERT INTO team.messages (room, sender, body) VALUES (1, 'bob', 'between the backups')");
    const newest = await runSchedule(root, older);
    const withFile = `INSERT INTO team.messages (room, sender, body, attachment) VALUES (1, 'bob', 'logged', FILE("a"))`;
    await uploadOk(root, withFile, { a: 'an attachment' });
    await run(root, `BACKUP DATABASE TO '${makeTempDir()}/unused'`); // also writes a log file

    async function readChat(server: Server) {
      const users = await Promise.all(['alice', 'bob'].map((name) => server.login(name, `${name}-in-development`)));
      return Promise.all(users.flatMap((user) => [1, 2].map((room) => user.objects(MESSAGES, [room, 50]))));
    }
    const chat = await readChat(lost);
    assert.deepEqual(
      chat.map((messages) => messages.length),
      [4, 1, 4, 1],
    );
    await lost.kill();
    rmSync(lost.dataDir, { recursive: true });
    const intact = new Map([...objects].map(([key, bytes]) => [key, Buffer.from(bytes)]));
    assert.equal(
      [...intact.values()].some((bytes) => bytes.includes('Lunch at noon?')),
      !encrypted,
    );

    const server = await start(t, config);
    root = server.root();
    const { register, list, verify, restore, takeOver } = lostMachineStatements(encrypted);
    await root.ok(register.replace(/TYPE .*/s, definitionOf(store)));
    assert.deepEqual(await statuses(root, "STORAGE 'offsite' ''"), [
      ['storage://offsite/kalamdb', 'directory'],
      ...(encrypted ? [['storage://offsite/keys', 'directory']] : []),
    ]);
    const rows = await root.objects(list);
    assert.deepEqual(
      rows.map((row) => [row.path, row.status, row.schedule, row.contents, row.encrypted, row.problem]),
      [older, newest].map((path) => [path, 'complete', 'nightly', 'database', encrypted, null]),
    );
    const prefix = `${newest.replace('storage://offsite/', '')}/`;
    const keysBelow = (start: string, pattern: RegExp) =>
      [...intact.keys()].filter((key) => key.startsWith(start) && pattern.test(key)).sort();
    const files = keysBelow(prefix, /data\/\d+$/);
    const manifest = `${prefix}backup.json`;
    assert.equal(
      Number(rows[1].bytes),
      files.reduce((sum, key) => sum + intact.get(key)!.length, 0),
    );
    assert.equal(Number(rows[1].taken_at), JSON.parse(String(intact.get(manifest))).taken_us);
    assert.ok(Number(rows[1].log_until) > Number(rows[1].taken_at));

    // Each kind of damage is reported, although the older backup is intact.
    const flip = (key: string) => {
      const bytes = Buffer.from(objects.get(key)!);
      bytes[bytes.length >> 1] ^= 1;
      objects.set(key, bytes);
    };
    const log = keysBelow(prefix, /\.log$/).at(-1)!;
    const afterGap = `${prefix}data/log/${['9'.repeat(15), '9'.repeat(16), '1'].map((n) => n.padStart(20, '0')).join('-')}.log`;
    const damages: [() => unknown, string, RegExp][] = [
      [() => objects.delete(manifest), 'corrupt', /newest backup.*backup\.json is missing.*older backup nightly-/],
      [() => flip(manifest), 'corrupt', /newest backup.*storage:\/\/offsite\/.*backup\.json has changed/],
      [
        () => objects.delete(manifest) && objects.set(`${manifest}.partial`, Buffer.from('{}')),
        'incomplete',
        /newest backup.*was interrupted/,
      ],
      [() => objects.delete(files[0]), 'complete', /corrupt: file data\/000001 is missing/],
      [() => flip(files[1]), 'complete', /corrupt: file data\/000002/],
      [() => flip(log), 'complete', /log.* is corrupt/],
      [() => flip(keysBelow(prefix, /log\/files\//)[0]), 'complete', /in its log does not match its checksum/],
      [() => objects.set(afterGap, intact.get(log)!), 'corrupt', /log is missing after/],
      [() => objects.set('kalamdb/nightly.erasures', Buffer.from('x')), 'complete', /erasures file is corrupt/],
    ];
    if (encrypted) {
      const losePages = () => keysBelow('keys/', /\.keys$/).forEach((key) => objects.delete(key));
      damages.push([losePages, 'complete', /key page \w+ is missing/]);
      await reject(root, verify.replace(/KEYRING.*/s, ''), /KEYRING must name/);
    }
    for (const [damage, status, reason] of damages) {
      damage();
      const damaged = new Map(objects);
      assert.deepEqual(await statuses(root, "STORAGE 'offsite' 'kalamdb'"), [
        [older, 'complete'],
        [newest, status],
      ]);
      await reject(root, verify, reason);
      await reject(root, restore, reason);
      await root.fail('SELECT FROM team.messages', undefined, /does not exist|not found/i);
      assert.deepEqual(objects, damaged);
      objects.clear();
      for (const [key, bytes] of intact) objects.set(key, Buffer.from(bytes));
    }

    assert.match(await run(root, verify), /can be restored; TO LATEST reaches 2/);
    assert.match(await run(root, restore), /replayed the log/);
    assert.deepEqual(await readChat(server), chat);
    await root.fail('ALTER BACKUP SCHEDULE nightly RESUME', undefined, /original/i);
    assert.deepEqual(objects, intact);

    // Once the copy continues the schedule, two databases have backups under its name.
    for (const sql of takeOver) await run(root, sql);
    const continued = await runSchedule(root, newest);
    await server.kill();
    const shared = new Map(objects);
    root = (await start(t, config)).root();
    await root.ok(register.replace(/TYPE .*/s, definitionOf(store)));
    const [first, , second] = (await root.objects(list)).map((row) => row.database_id);
    assert.notEqual(first, second);
    for (const sql of [verify, restore]) assert.ok((await run(root, sql)).includes(continued.split('/').at(-1)!));
    assert.equal(await root.value('SELECT count(*)::INT FROM team.messages'), 5);
    assert.deepEqual(objects, shared);
  });
}

test('backups in a directory are listed, verified and chosen, only by administrators', async (t) => {
  const dir = makeTempDir();
  const server = await start(t);
  const root = server.root();
  await root.all(
    'CREATE NAMESPACE n; CREATE SHARED TABLE n.notes (id INT PRIMARY KEY); INSERT INTO n.notes VALUES (1)',
  );
  await root.ok(`CREATE BACKUP SCHEDULE nightly TO '${dir}' EVERY '30 days'`);
  const backup = await awaitBackup(root);
  await root.ok('DROP BACKUP SCHEDULE nightly');
  await run(root, `BACKUP DATABASE n TO '${dir}/manual'`);

  // Neither another schedule with a longer name nor an older corrupt backup prevents the choice.
  const [broken, other] = [`${dir}/nightly-2001-01-01T00-00-00Z`, `${dir}/nightly-b-2999-01-01T00-00-00Z`];
  for (const path of [broken, other, `${dir}/photos`]) mkdirSync(path);
  const before = digestFiles(dir);
  assert.deepEqual(await statuses(root, `'${dir}/'`), [
    [`${dir}/manual`, 'complete'],
    [broken, 'corrupt'],
    [backup, 'complete'],
    [other, 'corrupt'],
    [`${dir}/photos`, 'directory'],
  ]);
  const [manual, ...rest] = await root.objects(`SHOW BACKUPS IN '${dir}/manual'`);
  assert.deepEqual([manual.contents, manual.schedule, manual.log_until, rest], ['namespace n', null, null, []]);
  const source = `FROM SCHEDULE nightly IN '${dir}'`;
  await root.ok('DELETE FROM n.notes WHERE TRUE');
  assert.match(await run(root, `VERIFY BACKUP ${source}`), /can be restored/);
  const reply = await root.sql(`RESTORE TABLE n.notes ${source} TO LATEST`);
  assert.match(JSON.stringify(reply), /1 older backup.s. cannot be read/);
  await eventually(async () => assert.deepEqual(await root.rows('SELECT id FROM n.notes'), [[1]]));
  assert.deepEqual(digestFiles(dir), before);

  await reject(root, `RESTORE DATABASE ${source}`, /requires TO LATEST/);
  await reject(root, `VERIFY BACKUP FROM SCHEDULE night IN '${dir}'`, /no backup of schedule/);
  await reject(root, `SHOW BACKUPS IN '${dir}/absent'`, /does not exist/);
  await reject(root, "SHOW BACKUPS IN '/etc'", /cannot be stored in or below/);
  await reject(root, `SHOW BACKUPS IN '${dir}/..'`, /cannot contain/);
  await reject(root, "SHOW BACKUPS IN ''", /cannot be empty/);
  await reject(root, `SHOW BACKUPS IN '/${'x'.repeat(2000)}'`, /exceeds the limit/);
  assert.match(verifyBackup('s3://bucket/monday').stderr, /VERIFY BACKUP/);
  for (const role of ['user', 'service']) {
    const client = await server.createUser(`a_${role}`, role);
    for (const sql of [`SHOW BACKUPS IN '${dir}'`, `VERIFY BACKUP ${source}`, `RESTORE DATABASE ${source} TO LATEST`]) {
      await reject(client, sql, /Admin privileges/);
    }
  }

  cpSync(backup, `${server.dir}/relative/${backup.split('/').at(-1)}`, { recursive: true });
  await run(root, "RESTORE DATABASE FROM SCHEDULE nightly IN 'relative' TO LATEST");
  assert.ok(await root.value("SELECT count(*) > 0 FROM system.audit_log WHERE action = 'VERIFY_BACKUP'"));

  symlinkSync(backup, `${dir}/nightly-2999-01-01T00-00-00Z`);
  await reject(root, `VERIFY BACKUP ${source}`, /newest backup.*symbolic link/);
});

test('a listing has a limit for directories, but not for the objects in them', { list: 'test-long' }, async (t) => {
  const [store, server] = await Promise.all([startGcs(), start(t, { 'storage.credentials_secret': 'x'.repeat(32) })]);
  t.after(() => store.stop());
  const root = server.root();
  await root.ok(`CREATE STORAGE offsite ${definitionOf(store)}`);
  await root.ok("CREATE BACKUP SCHEDULE nightly TO STORAGE 'offsite' 'many' EVERY '30 days'");
  await awaitBackup(root);
  for (let i = 0; i < 20_000; i++) store.gcs.objects.set(`many/other${i}/file`, Buffer.alloc(1));

  assert.deepEqual(await statuses(root, "STORAGE 'offsite' ''"), [['storage://offsite/many', 'directory']]);
  await reject(root, "SHOW BACKUPS IN STORAGE 'offsite' 'many'", /more than 20000 directories/);
  await run(root, "VERIFY BACKUP FROM SCHEDULE nightly IN STORAGE 'offsite' 'many'");
});

for (const startStore of [startS3, startAzure]) {
  test(`a cluster finds a backup in a bucket, but not in a directory (${startStore.name})`, {
    list: 'test-long',
  }, async (t) => {
    const store = await startStore();
    t.after(() => store.stop());
    const nodes = await startCluster({ config: { 'storage.credentials_secret': 'x'.repeat(32) } });
    t.after(() => Promise.all(nodes.map((node) => node.kill())));
    const leader = await findLeader(nodes);
    const root = nodes.find((node) => node !== leader)!.root();
    await root.all(`CREATE STORAGE offsite ${definitionOf(store)}; CREATE SHARED TABLE notes (id INT);
      INSERT INTO notes VALUES (1); CREATE BACKUP SCHEDULE nightly TO STORAGE 'offsite' 'a b/c' EVERY '30 days'`);
    const backup = await awaitBackup(root);

    assert.deepEqual(await statuses(root, "STORAGE 'offsite' 'a b/c'"), [[backup, 'complete']]);
    await run(root, "VERIFY BACKUP FROM SCHEDULE nightly IN STORAGE 'offsite' 'a b/c'");
    await root.ok('DELETE FROM notes WHERE TRUE');
    await run(root, "RESTORE DATABASE FROM SCHEDULE nightly IN STORAGE 'offsite' 'a b/c' TO LATEST");
    assert.deepEqual(await root.rows('SELECT id FROM notes'), [[1]]);
    await reject(root, "RESTORE DATABASE FROM SCHEDULE nightly IN 'backups' TO LATEST", /requires a bucket/);
  });
}

test('a verification and a restore report the uploaded files that the log lacks', async (t) => {
  const dir = makeTempDir();
  const original = await start(t);
  await original.root().ok('CREATE SHARED TABLE photos (id INT PRIMARY KEY, photo FILE)');
  await original.root().ok(`CREATE BACKUP SCHEDULE nightly TO '${dir}' EVERY '30 days' WITH LOG`);
  const backup = await awaitBackup(original.root());
  await uploadOk(original.root(), 'INSERT INTO photos VALUES (1, FILE("a"))', { a: 'a later photo' });
  await original.stop();

  const root = (await start(t)).root();
  assert.match(await run(root, `VERIFY BACKUP FROM '${backup}'`), /is complete and can be restored/);
  rmSync(`${backup}/data/log/files`, { recursive: true });
  assert.match(await run(root, `VERIFY BACKUP FROM '${backup}'`), /log lacks 1 uploaded file/);
  assert.match(await run(root, `RESTORE DATABASE FROM '${backup}' TO LATEST`), /log lacks 1 uploaded file/);
});

test('a server that stops right after its start completes the log', async (t) => {
  const original = await start(t);
  await original.root().ok('CREATE SHARED TABLE notes (id INT PRIMARY KEY)');
  await original.root().ok(`CREATE BACKUP SCHEDULE nightly TO '${makeTempDir()}' EVERY '30 days' WITH LOG`);
  const backup = await awaitBackup(original.root());
  await original.restart();
  await original.root().ok('INSERT INTO notes VALUES (1)');
  await original.stop();

  const root = (await start(t)).root();
  await run(root, `RESTORE DATABASE FROM '${backup}' TO LATEST`);
  assert.deepEqual(await root.rows('SELECT id FROM notes'), [[1]]);
});
