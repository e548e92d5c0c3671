// Tests encrypted backups and their logs, RESTORE ... KEYRING, and the options --keyring and --unseal.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, checkData, flush, jobOf } from '../lib/cold.js';
import { Streams } from '../lib/durable.js';
import { digestFiles, filesBelow, filesWith, flipBit, masterKey } from '../lib/encryption.js';
import { download, reference, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { decrypt, keyIdOf, objectsOf, readKeyring } from '../lib/keyring.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server, serverBinary } from '../lib/server.js';
import { test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

delete process.env.KL_IT_ENCRYPT; // these tests set the keyring themselves
const MASTER = masterKey('a'),
  dir = makeTempDir(),
  keys = join(dir, 'keys');
// All except ANN are erased. CID owns no SHARED rows, and EVE appears only in the log.
const [ANN, BOB, CID, EVE] = ['canary-ann', 'canary-bob', 'canary-cid', 'canary-eve'];
const KINDS = ['archived', 'hot', 'old', 'upload', 'stream', 'token'];
const secret = (user: string, kind: string, round: number) => `${user}-${kind}-${round}`;
const secretsOf = (user: string) => [1, 2].flatMap((round) => KINDS.map((kind) => secret(user, kind, round)));
let source: Server, backup: string, time: string, beforeErasure: Buffer;

async function run(server: Server, sql: string, status = 'completed'): Promise<string> {
  const job = await awaitJob(server.root(), jobOf(await server.root().message(sql))!);
  assert.equal(job.status, status, JSON.stringify(job));
  return `${String(job.message)} ${String(job.exception_trace)}`;
}

async function start(t: TestContext, master = MASTER, previous = ''): Promise<Server> {
  const config = { 'encryption.master_key': master, 'encryption.previous_master_key': previous };
  const server = await Server.start({ config });
  t.after(() => server.kill());
  return server;
}

const newestBackup = (root: Client) =>
  eventually(async () => {
    const path = await root.value('SELECT last_backup FROM system.backup_schedules');
    assert.ok(path);
    return String(path);
  });

function tool(...args: string[]) {
  const result = spawnSync(serverBinary, args, { cwd: dir, env: { ...process.env, KALAMDB_MASTER_KEY: MASTER } });
  return { bytes: result.stdout, text: `${result.status} ${result.stdout}${result.stderr}` };
}

function copyOf(path: string): string {
  const copy = join(makeTempDir(), 'copy');
  cpSync(path, copy, { recursive: true });
  return copy;
}

/** Returns everything in the backup and its log that any key of the keyring decrypts. */
function recover(keyring: string, master = MASTER): Buffer {
  const all = readKeyring(keyring, master),
    tried = new Set<string>();
  const objects = filesBelow(join(backup, 'data')).flatMap((file) => objectsOf(readFileSync(file)));
  return Buffer.concat(
    objects.flatMap((object) => {
      const id = keyIdOf(object),
        key = all.get(id);
      if (key) return [decrypt(key, object)];
      if (!tried.has(id)) all.forEach((other) => assert.throws(() => decrypt(other, object)));
      tried.add(id);
      return [];
    }),
  );
}

async function write(user: Client, round: number): Promise<void> {
  const text = (kind: string) => secret(user.user, kind, round),
    id = 10 * round;
  await user.ok('INSERT INTO notes (id, v) VALUES ($1, $2)', [id, text('archived')]);
  await flush(source.root(), 'default.notes');
  await uploadOk(
    user,
    'INSERT INTO notes VALUES ($1, $2, FILE("f"))',
    { f: new File([text('upload')], 'canary.txt') },
    [id + 1, text('old')],
  );
  await user.ok('UPDATE notes SET v = $2 WHERE id = $1', [id + 1, text('hot')]);
  await new Streams(source, user.token!).create(`s${round}`, text('stream'));
  await user.ok(`CREATE TOKEN '${text('token')}'`);
  await user.ok('INSERT INTO posts (owner) VALUES ($1)', [user.user === CID ? null : user.user]);
}

before(async () => {
  source = await Server.start({ config: { 'encryption.master_key': MASTER } });
  const root = source.root();
  await root.fail("BACKUP DATABASE TO 'early'", undefined, /has no keyring/);
  await root.all(`ALTER ENCRYPTION SET KEYRING TO '${keys}';
    CREATE TABLE notes (id INT PRIMARY KEY, v TEXT UNIQUE, f FILE) WITH (TYPE = 'USER', HISTORY = '1 day');
    CREATE TABLE posts (id SERIAL PRIMARY KEY, owner TEXT)
      WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'public', HISTORY = '1 day', OWNER_COLUMN = 'owner', ON_ERASE = 'DELETE');
    CREATE POLICY anyone ON posts USING (true);
    CREATE USER TABLE big (v TEXT); CREATE NAMESPACE app;
    CREATE TOPIC app.changes; ALTER TOPIC app.changes ADD SOURCE notes ON INSERT`);
  const users = await Promise.all([ANN, BOB, CID].map((name) => source.createUser(name)));
  const big = "INSERT INTO big SELECT repeat('x', 300000) FROM generate_series(1, 5)"; // rows that span blocks
  for (const user of users) await write(user, 1);
  for (const user of users.slice(0, 2)) await user.ok(big);
  await flush(root, 'default.posts');
  await root.ok(`CREATE BACKUP SCHEDULE s TO '${dir}/backups' EVERY '30 days' WITH LOG`);
  backup = await newestBackup(root);

  for (const user of [...users, await source.createUser(EVE)]) await write(user, 2);
  for (const user of users.slice(0, 2)) await user.ok(big);
  time = String(await root.value('SELECT now()::text'));
  await run(source, `BACKUP USER 'canary-%' TO '${dir}/tenant'`); // also writes a log file
  await root.ok('ALTER BACKUP SCHEDULE s PAUSE');
  beforeErasure = recover(keys);
  await Promise.all([BOB, CID, EVE].map((user) => run(source, `DROP USER '${user}' IMMEDIATELY`)));
});
after(() => source.stop());

test('no file or path of a backup or its log contains a name or value', () => {
  assert.deepEqual(filesWith(dir, 'canary'), []);
  assert.deepEqual(
    filesWith(
      dir,
      createHash('sha256')
        .update(secret(ANN, 'upload', 2))
        .digest('hex'),
    ),
    [],
  );
});

test('the remaining keys recover nothing private of erased users, and everything of the others', () => {
  const all = [ANN, BOB, CID, EVE].flatMap(secretsOf),
    now = recover(keys);
  assert.deepEqual(
    [ANN, BOB, CID].flatMap(secretsOf).filter((text) => !beforeErasure.includes(text)),
    [],
  );
  assert.deepEqual(
    all.filter((text) => now.includes(text)),
    secretsOf(ANN),
  );
  assert.ok(!now.includes(CID));
});

test('a new server with a new master key restores everything except the erased users', async (t) => {
  const server = await start(t, masterKey('b'), MASTER),
    root = server.root(),
    untouched = digestFiles(keys);
  for (const [round, to] of [
    [1, 'WITHOUT LOG'],
    [2, `TO TIMESTAMP '${time}'`],
  ] as const) {
    assert.match(
      await run(server, `RESTORE DATABASE FROM '${backup}' ${to} KEYRING '${keys}'`),
      new RegExp(`skipped ${round + 1} erased`),
    );
    const ann = await server.login(ANN),
      ref = await reference(ann, `SELECT f FROM notes WHERE id = ${round}1`);
    assert.deepEqual(
      (await ann.rows('SELECT v FROM notes ORDER BY id')).flat(),
      secretsOf(ANN)
        .filter((text) => /archived|hot/.test(text))
        .slice(0, 2 * round),
    );
    assert.equal(await ann.value('SELECT sum(length(v))::int FROM big'), 1_500_000 * round);
    const file = await download(ann, server.url, 'default.notes', { sub: ref.sub, at: ref.id });
    assert.equal(await file.text(), secret(ANN, 'upload', round));
    assert.deepEqual(await root.rows('SELECT DISTINCT owner FROM posts ORDER BY 1'), [[ANN], [null]]);
    assert.deepEqual(await root.rows("SELECT user_id FROM system.users WHERE user_id LIKE 'canary%'"), [[ANN]]);
    for (const user of [BOB, CID, EVE].slice(0, round + 1)) {
      await root.fail(`CREATE USER '${user}'`, undefined, /belonged to an erased user/);
    }
    const changes = JSON.stringify(await root.rows("SELECT * FROM system.changes WHERE tables LIKE '%posts%'"));
    assert.deepEqual(
      [ANN, BOB, CID, EVE].filter((user) => changes.includes(user)),
      [ANN],
    );
  }

  // An erasure on this server also destroys its copy of the user's original key.
  const own = join(server.dir, 'keys');
  const hasSecret = (bytes: Buffer) => KINDS.some((kind) => bytes.includes(`${ANN}-${kind}`));
  await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${own}'`);
  assert.ok(hasSecret(recover(own, masterKey('b'))));
  await run(server, `DROP USER '${ANN}' IMMEDIATELY`);
  assert.ok(!hasSecret(recover(own, masterKey('b'))));
  assert.deepEqual(digestFiles(keys), untouched);
  await server.stop();
  assert.deepEqual(filesWith(server.dataDir, 'canary'), []);
  assert.match(checkData(server.dataDir, { KALAMDB_MASTER_KEY: masterKey('b') }), /no problems found$/);
});

test('a table or a tenant is restored only with the right keyring', async (t) => {
  const server = await start(t),
    root = server.root(),
    own = join(server.dir, 'keys');
  const restore = `RESTORE TABLE posts FROM '${backup}' WITHOUT LOG`,
    missing = /key page \w{16} is missing.*KEYRING/;
  await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${own}'`);
  await root.fail(restore, undefined, missing);
  await root.fail(`${restore} KEYRING ''`, undefined, /must not be empty/);
  assert.match(await run(server, `${restore} KEYRING '${own}'`, 'failed'), missing);
  assert.match(await run(server, `${restore} KEYRING 'none'`, 'failed'), /does not exist/);
  await run(server, `${restore} KEYRING '${keys}' INTO found`);
  assert.deepEqual(await root.rows('SELECT owner FROM found ORDER BY 1'), [[ANN], [null]]);
  await run(server, "BACKUP DATABASE TO 'a'"); // waits for the keyring
  const original = readKeyring(keys, MASTER);
  const shared = [...readKeyring(own, MASTER).keys()].filter((id) => original.has(id));
  assert.equal(shared.length, 1, 'only the database key is copied');
  await run(server, `RESTORE USER 'canary-%' FROM '${dir}/tenant' KEYRING '${keys}'`);
  assert.equal(await (await server.login(ANN)).value('SELECT count(v)::int FROM notes'), 4);

  await server.restart(); // the next account gets a new page
  await root.ok("CREATE USER 'late'");
  await run(server, "BACKUP DATABASE TO 'b'");
  const other = await start(t),
    pages = filesBelow(own).filter((file) => file.endsWith('.keys'));
  assert.equal(pages.length, 3);
  for (const page of pages) {
    const partial = copyOf(own);
    rmSync(page.replace(own, partial));
    assert.match(await run(other, `RESTORE DATABASE FROM '${server.dir}/b' KEYRING '${partial}'`, 'failed'), missing);
  }
  assert.equal(await other.root().value('SELECT pages_not_copied::int FROM system.encryption'), 1);
});

test("a cluster's log separates an erased account from a new one with the same name", {
  list: 'test-long',
}, async (t) => {
  const [nodes, server] = await Promise.all([startCluster({ config: { 'encryption.master_key': MASTER } }), start(t)]);
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const leader = await findLeader(nodes),
    root = leader.root(),
    base = makeTempDir(),
    times = [];
  await root.all(`ALTER ENCRYPTION SET KEYRING TO '${base}/keys'; CREATE USER TABLE own (v TEXT);
    CREATE TABLE posts (v TEXT, owner TEXT) WITH (TYPE = 'SHARED', OWNER_COLUMN = 'owner', ON_ERASE = 'SET NULL');
    CREATE BACKUP SCHEDULE s TO '${base}/b' EVERY '30 days' WITH LOG`);
  const from = await newestBackup(root);
  for (const account of ['old', 'new']) {
    await root.all(`CREATE USER '${ANN}' REUSE NAME; EXECUTE AS USER '${ANN}' (INSERT INTO own VALUES ('${account}'));
      INSERT INTO posts VALUES ('${account}', '${ANN}')`);
    times.push(String(await root.value('SELECT now()::text')));
    if (account === 'old') await run(leader, `DROP USER '${ANN}' IMMEDIATELY`);
  }
  await root.ok('DROP TABLE posts');
  await run(leader, `BACKUP DATABASE TO '${base}/last'`); // also writes a log file

  for (const [i, posts] of [
    [['old', null]],
    [
      ['new', ANN],
      ['old', null],
    ],
  ].entries()) {
    await run(server, `RESTORE DATABASE FROM '${from}' TO TIMESTAMP '${times[i]}' KEYRING '${base}/keys'`);
    assert.deepEqual(await server.root().rows('SELECT v, owner FROM posts ORDER BY v'), posts);
  }
  assert.deepEqual(await server.root().rows(`EXECUTE AS USER '${ANN}' (SELECT v FROM own)`), [['new']]);
  assert.deepEqual(filesWith(base, 'canary'), []);
});

test('a modified, relabeled or dropped block is an error', { list: 'test-long' }, async () => {
  assert.match(tool('--verify-backup', backup).text, /^0 [^]*the checksums match/);
  assert.match(tool('--verify-backup', backup, '--keyring', keys).text, /^0 [^]*The log has[^]*3 erased user/);
  const changes = [
    (file: string) => flipBit(file, 70),
    (file: string) => flipBit(file, 11),
    (file: string) => {
      const bytes = readFileSync(file);
      writeFileSync(file, bytes.subarray(4 + bytes.readUInt32LE(0)));
    },
  ];
  for (const name of ['data/000001', '.log']) {
    for (const change of changes) {
      const copy = copyOf(backup);
      change(filesBelow(copy).find((file) => file.endsWith(name))!);
      assert.match(tool('--verify-backup', copy, '--keyring', keys).text, /^1 [^]*is corrupt/);
      assert.match(await run(source, `RESTORE DATABASE FROM '${copy}' TO TIMESTAMP '${time}'`, 'failed'), /is corrupt/);
    }
  }
  const copy = copyOf(backup),
    log = filesBelow(copy).find((file) => file.endsWith('.log'))!;
  renameSync(log, log.replace(/-0000(\d{16}\.log)$/, '-0001$1'));
  assert.match(tool('--verify-backup', copy, '--keyring', keys).text, /^1 [^]*is corrupt/);
});

test('a modified upload in the log is an error', async () => {
  const copy = copyOf(backup);
  filesBelow(join(copy, 'data/log/files')).forEach((file) => flipBit(file, 60));
  assert.match(tool('--verify-backup', copy, '--keyring', keys).text, /^1 [^]*is corrupt/);
  assert.match(await run(source, `RESTORE DATABASE FROM '${copy}' TO TIMESTAMP '${time}'`, 'failed'), /is corrupt/);
});

test('--unseal decrypts uploads, Parquet files and exports, except those of erased users', async () => {
  const unseal = (file: string) => tool('--unseal', file, '--keyring', keys);
  const uploads = filesBelow(join(backup, 'data/log/files'))
    .map((file) => unseal(file).text)
    .sort();
  assert.equal(uploads.shift(), `0 ${secret(ANN, 'upload', 2)}`);
  assert.ok(uploads.length === 3 && uploads.every((text) => /^1 .*destroyed by an erasure/.test(text)));
  const message = await (await source.login(ANN)).message('EXPORT USER DATA');
  await awaitJob(source.root(), /Job ID: ([\w-]+)/.exec(message)![1]!);
  const find = (suffix: string) => filesBelow(source.dataDir).find((file) => file.endsWith(suffix))!;
  assert.match(unseal(find('.parquet')).text, /^0 PAR1[^]*PAR1$/);
  assert.ok(unzip(unseal(find('.zip')).bytes).size > 0);
  assert.match(unseal(join(backup, 'backup.json')).text, /^1 .*is not an encrypted/);
  assert.match(tool('--unseal', 'x').text, /^2 .*requires --keyring/);
});

test('a plaintext backup is restored with a warning, and its log ends when encryption is enabled', {
  list: 'test-long',
}, async (t) => {
  const server = await start(t, ''),
    root = server.root();
  await root.fail(`RESTORE DATABASE FROM '${backup}' KEYRING '${keys}'`, undefined, /master_key is not set/);
  await root.all("CREATE SHARED TABLE t (v TEXT); CREATE BACKUP SCHEDULE s TO 'b' EVERY '30 days' WITH LOG");
  const restore = `RESTORE DATABASE FROM '${await newestBackup(root)}' WITHOUT LOG`;
  server.configure({ 'encryption.master_key': MASTER });
  await server.restart();
  await root.ok("INSERT INTO t VALUES ('canary')");
  await root.fail(`${restore} KEYRING '${keys}'`, undefined, /not encrypted/);
  assert.match(await run(server, restore), /warning: the backup is not encrypted/);
  await server.stop();
  assert.deepEqual(filesWith(join(server.dir, 'b'), 'canary'), []);
});

test('a backup fails while a table has a plaintext file', async (t) => {
  const server = await start(t, ''),
    root = server.root();
  await root.all("CREATE SHARED TABLE t (v TEXT); INSERT INTO t VALUES ('canary')");
  await flush(root, 'default.t');
  await server.stop();
  rmSync(filesBelow(server.dataDir).find((file) => file.endsWith('.parquet'))!); // prevents its conversion
  server.configure({ 'encryption.master_key': MASTER });
  await server.start();
  await root.ok("ALTER ENCRYPTION SET KEYRING TO 'keys'");
  assert.match(await run(server, "BACKUP DATABASE TO 'b'", 'failed'), /until all of its files are encrypted/);
});
