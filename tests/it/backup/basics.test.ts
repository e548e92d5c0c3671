// Tests BACKUP DATABASE and RESTORE DATABASE. A restore either reproduces a consistent snapshot or changes nothing.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { checkData, awaitJob, flush } from '../lib/cold.js';
import { SmallDisk, withoutSmallDisks } from '../lib/disks.js';
import type { Client, Row } from '../lib/http.js';
import { eventually, pace, scaled, seeded, sleep } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Socket, type Ack } from '../lib/ws.js';

async function start(root: Client, sql: string): Promise<string> {
  const message = await root.message(sql);
  return /^Database (?:backup started to|restore started from) '.*'\. Job ID: ((?:BK|RS)-[0-9a-f]{12})$/.exec(
    message,
  )![1]!;
}
async function run(root: Client, sql: string): Promise<Row> {
  const job = await awaitJob(root, await start(root, sql));
  assert.equal(job.status, 'completed', JSON.stringify(job));
  return job;
}
async function expectJobFailure(root: Client, sql: string, pattern: RegExp): Promise<void> {
  const job = await awaitJob(root, await start(root, sql));
  assert.equal(job.status, 'failed', JSON.stringify(job));
  assert.match(String(job.exception_trace), pattern);
}

const tables = ['types', 'notes', 'grown', 'plain', 'log', 'live', 'shown'];
// Returns the rows and definitions of all tables and views in a namespace, as each client sees them.
async function snapshotOf(ns: string, clients: Client[]): Promise<unknown> {
  const [root] = clients as [Client];
  const rows: Record<string, unknown> = {};
  for (const table of tables) {
    for (const client of ['types', 'grown', 'log'].includes(table) ? [root] : clients) {
      rows[`${table} of ${client.user}`] = (await client.rows(`SELECT * FROM ${ns}.${table}`))
        .map((r) => JSON.stringify(r))
        .sort();
    }
    if (table === 'notes') {
      for (const client of clients) {
        rows[`deleted by ${client.user}`] = await client.rows(
          `SELECT id, body FROM ${ns}.notes WHERE _deleted = TRUE ORDER BY id`,
        );
      }
    }
    rows[`${table} definition`] =
      table === 'shown'
        ? await root.rows(`SELECT view_definition FROM information_schema.views WHERE table_name = 'shown'`)
        : await root.rows(`SHOW CREATE TABLE ${ns}.${table}`);
    rows[`${table} schema history`] = table === 'shown' ? [] : await root.rows(`DESCRIBE ${ns}.${table} HISTORY`);
  }
  return rows;
}

async function populate(ns: string, root: Client, users: Client[]): Promise<void> {
  await root.all(`CREATE NAMESPACE ${ns};
    CREATE TABLE ${ns}.types (id INT PRIMARY KEY, a BOOLEAN, b SMALLINT, c INT, d BIGINT, e REAL, f DOUBLE, g TEXT,
    h TIMESTAMP, i DATE, j DATETIME, k TIME, l UUID, m JSON,
      n BYTES, o DECIMAL(38,4), p EMBEDDING(3)) WITH (TYPE = 'SHARED');
    CREATE TABLE ${ns}.notes (id BIGINT, room TEXT, body TEXT, code INT UNIQUE, PRIMARY KEY (room, id), CHECK (id > 0))
    WITH (TYPE = 'USER');
    CREATE INDEX notes_body ON ${ns}.notes (body, id);
    CREATE TABLE ${ns}.grown (id INT PRIMARY KEY, gone TEXT, n INT)
    WITH (TYPE = 'SHARED', FLUSH_POLICY = 'rows:100000', ACCESS_LEVEL = 'public');
    CREATE TABLE ${ns}.plain (v TEXT DEFAULT 'x', n BIGINT DEFAULT SNOWFLAKE_ID()) WITH (TYPE = 'USER');
    CREATE TABLE ${ns}.log (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');
    CREATE TABLE ${ns}.live (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600);
    CREATE VIEW ${ns}.shown AS SELECT room, count(*) AS n FROM ${ns}.notes GROUP BY room;
    COMMENT ON TABLE ${ns}.notes IS 'of one''s own'`);
  await root.ok(`INSERT INTO ${ns}.types VALUES (1, TRUE, -32768, 2147483647, 9007199254740993, 1.5, 0.1, 'ä''中😀',
    '2026-01-02 03:04:05.123456', '1969-12-31', '2026-01-02T03:04:05',
    '23:59:59.999999', '3f0c9b5e-0000-4000-8000-0123456789ab', '{"a":[1,null]}', '\\x00ff',
    9999999999999999999999999999999999.9999, '[1,0.5,-2]')`);
  await root.ok(`INSERT INTO ${ns}.types (id) VALUES (2)`);
  await root.ok(`INSERT INTO ${ns}.grown SELECT i, 'g' || i, i FROM generate_series(1, 50) AS g(i)`);
  for (const [n, client] of users.entries()) {
    await client.ok(
      `INSERT INTO ${ns}.notes SELECT i, 'r' || (i % 7), 'of ${client.user} ' || i, i FROM generate_series(1, ` +
        `${3000 + n}) AS g(i)`,
    );
    await client.ok(`INSERT INTO ${ns}.plain (v) VALUES ('${client.user}'), (NULL)`);
  }
  await flush(root, `${ns}.notes`);
  await flush(root, `${ns}.grown`);
  await root.all(
    `ALTER TABLE ${ns}.grown ADD COLUMN late INT DEFAULT 7; ALTER TABLE ${ns}.grown DROP COLUMN gone; ` +
      `ALTER TABLE ${ns}.grown RENAME COLUMN n TO m`,
  );
  await root.ok(`INSERT INTO ${ns}.grown (id, m) VALUES (100, 1)`);
  for (const client of users) {
    // leaves updated and deleted rows in both hot and archived storage
    await client.ok(`UPDATE ${ns}.notes SET body = 'changed' WHERE id BETWEEN 10 AND 20`);
    await client.ok(`DELETE FROM ${ns}.notes WHERE id BETWEEN 100 AND 200`);
    await client.ok(`INSERT INTO ${ns}.notes VALUES (5001, 'r1', 'hot', 5001), (5002, 'r1', 'hot, then dead', 5002)`);
    await client.ok(`DELETE FROM ${ns}.notes WHERE id = 5002`);
  }
}

async function modifyHeavily(ns: string, root: Client, users: Client[]): Promise<void> {
  for (const client of users) {
    await client.ok(`DELETE FROM ${ns}.notes WHERE id > 3`);
    await client.ok(`INSERT INTO ${ns}.notes VALUES (9001, 'later', 'later', 9001)`);
  }
  await flush(root, `${ns}.notes`);
  await root.all(`DROP TABLE ${ns}.types; DROP VIEW ${ns}.shown; CREATE TABLE ${ns}.types (other TEXT)
    WITH (TYPE = 'USER'); CREATE TABLE ${ns}.newer (id INT) WITH (TYPE = 'SHARED');
    ALTER TABLE ${ns}.grown ADD COLUMN later INT; DROP INDEX ${ns}.notes_body`);
}

// Checks that the constraints and indexes exist and cover the restored rows.
async function assertConstraintsWork(ns: string, client: Client): Promise<void> {
  await client.fail(`INSERT INTO ${ns}.notes VALUES (30, 'r2', 'again', 90001)`, undefined, /already exists/);
  await client.fail(`INSERT INTO ${ns}.notes VALUES (90001, 'r2', 'again', 30)`, undefined, /notes_code_key/);
  await client.fail(`INSERT INTO ${ns}.notes VALUES (0, 'r2', 'again', 90001)`, undefined, /check/i);
  assert.equal(await client.value(`SELECT count(*) FROM ${ns}.notes WHERE body = 'changed'`), '11');
  assert.equal(
    await client.value(`SELECT body FROM ${ns}.notes WHERE room = 'r2' AND id = 30`),
    `of ${client.user} 30`,
  );
  await client.ok(`INSERT INTO ${ns}.notes VALUES (150, 'r3', 'free again', 150)`);
  await client.ok(`INSERT INTO ${ns}.plain (v) VALUES ('new')`);
  assert.ok(
    (await client.rows(`SELECT v FROM ${ns}.plain ORDER BY _seq DESC LIMIT 1`))[0]![0] === 'new',
    'new rows get a higher _seq than restored rows',
  );
}

// Waits for all jobs, stops the server, and verifies with --check that the data directory is consistent and has no
// leftovers from replaced tables or from interrupted or canceled jobs.
async function stopAndCheck(server: Server): Promise<void> {
  await eventually(async () =>
    assert.equal(
      await server.root().value("SELECT count(*) FROM system.jobs WHERE status IN ('queued', 'running')"),
      '0',
    ),
  );
  await server.stop();
  assert.match(checkData(server.dataDir), /: no problems found$/);
}

const archived = (server: Server) =>
  (readdirSync(join(server.dataDir, 'storage'), { recursive: true }) as string[]).filter((f) => f.endsWith('.parquet'))
    .length;
async function segments(root: Client): Promise<number> {
  return (await root.rows('SHOW MANIFEST')).reduce(
    (n, row) => n + (JSON.parse(String(row[9])) as { segments: unknown[] }).segments.length,
    0,
  );
}

describe('round trips', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  let users: Client[];
  let first: unknown;
  before(async () => {
    server = await Server.start();
    root = server.root();
    users = [await server.createUser('ann'), await server.createUser('bob')];
    await populate('app', root, users);
    first = await snapshotOf('app', [root, ...users]);
  });
  after(async () => {
    await stopAndCheck(server);
  });

  test('a namespace is restored on the running server that backed it up', async () => {
    await root.all(
      "CREATE NAMESPACE beside; CREATE TABLE beside.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); " +
        'INSERT INTO beside.t VALUES (1)',
    );
    const job = await run(root, "BACKUP DATABASE app TO 'backups/app'");
    assert.match(String(job.message), /^Backed up 7 table\(s\) and view\(s\): \d+ files, \d+ bytes in \/\S+$/);
    const list = JSON.parse(readFileSync(join(server.dir, 'backups/app/backup.json'), 'utf8')) as Row;
    assert.deepEqual([list.format, list.only, list.holds], [29, 'app', ['app']]);
    assert.equal(statSync(join(server.dir, 'backups/app/backup.json')).mode & 0o077, 0, 'only the owner can read it');
    await modifyHeavily('app', root, users);
    await root.ok('INSERT INTO beside.t VALUES (2)');
    await run(root, "RESTORE DATABASE app FROM 'backups/app'");
    assert.deepEqual(await snapshotOf('app', [root, ...users]), first);
    assert.equal(await root.value('SELECT count(*) FROM beside.t'), '2', 'other namespaces are unchanged');
    assert.equal(await root.value("SELECT count(*) FROM system.tables WHERE table_name = 'newer'"), '0');
    await eventually(async () => assert.equal(archived(server), await segments(root), 'replaced files are deleted'));
    await server.restart();
    assert.deepEqual(await snapshotOf('app', [root, ...users]), first);
    await assertConstraintsWork('app', users[0]!);
    await flush(root, 'app.notes');
    await assertConstraintsWork('app', users[1]!);
  });

  test('a namespace is restored on a new server with a different number of shards', { list: 'test-long' }, async () => {
    const newServer = await Server.start({ config: { 'storage.user_shards': 3 } });
    try {
      const other = newServer.root();
      const clients = [await newServer.createUser('ann'), await newServer.createUser('bob')];
      await run(other, `RESTORE DATABASE FROM '${join(server.dir, 'backups/app')}'`);
      assert.deepEqual(await snapshotOf('app', [other, ...clients]), first);
      await assertConstraintsWork('app', clients[0]!);
      await newServer.restart();
      await assertConstraintsWork('app', clients[1]!);
    } finally {
      await stopAndCheck(newServer);
    }
  });

  test('the whole database is restored with its users', async () => {
    await run(root, "RESTORE DATABASE app FROM 'backups/app'");
    await server.createUser('eve');
    const dba = await server.createUser('admin', 'dba');
    await run(root, "BACKUP DATABASE TO 'backups/all'");
    await modifyHeavily('app', root, users);
    await root.all(
      "DROP USER 'eve'; ALTER USER 'bob' SET PASSWORD 'Another-One-8!'; CREATE NAMESPACE since; " +
        "CREATE TABLE since.t (id INT) WITH (TYPE = 'SHARED')",
    );
    const late = await server.createUser('late');
    await run(dba, "RESTORE DATABASE FROM 'backups/all'");
    users[1] = await server.login('bob'); // bob's password was changed after the backup
    assert.deepEqual(await snapshotOf('app', [root, ...users]), first);
    assert.equal(await (await server.login('eve')).value('SELECT 1'), 1);
    assert.equal(await late.value('SELECT 1'), 1, 'users created after the backup remain');
    assert.equal(await dba.value('SELECT 1'), 1, 'a user with unchanged privileges stays logged in');
    await root.fail('SELECT * FROM since.t', undefined, /not found|does not exist/i);
    await assert.rejects(server.login('bob', 'Another-One-8!'));

    const newServer = await Server.start();
    try {
      await run(newServer.root(), `RESTORE DATABASE FROM '${join(server.dir, 'backups/all')}'`);
      const clients = [newServer.root(), await newServer.login('ann'), await newServer.login('bob')];
      assert.deepEqual(await snapshotOf('app', clients), first);
      await assertConstraintsWork('app', clients[1]!);
    } finally {
      await stopAndCheck(newServer);
    }
  });

  test('one namespace is restored from a full backup, and from a backup that has just started', {
    list: 'test-long',
  }, async () => {
    await root.message('DROP NAMESPACE app CASCADE');
    await root.fail("RESTORE DATABASE nowhere FROM 'backups/all'", undefined, /no namespace "nowhere"/);
    await run(root, "RESTORE DATABASE app FROM 'backups/all'");
    assert.deepEqual(await snapshotOf('app', [root, ...users]), first);
    // the backup's snapshot is taken before the DROP
    await root.all("BACKUP DATABASE app TO 'backups/next'; DROP NAMESPACE app CASCADE");
    await run(root, "RESTORE DATABASE app FROM 'backups/next'"); // the restore waits until the backup has been written
    assert.deepEqual(await snapshotOf('app', [root, ...users]), first);
  });

  test('a user who was erased after the backup is not restored', async () => {
    const erased = await server.createUser('gone');
    await erased.ok("INSERT INTO app.plain (v) VALUES ('forget me')");
    await run(root, "BACKUP DATABASE TO 'backups/gone'");
    const job = /Job ID: (\S+)$/.exec(await root.message("DROP USER 'gone' IMMEDIATELY"))![1]!;
    assert.equal((await awaitJob(root, job)).status, 'completed');
    await run(root, "RESTORE DATABASE FROM 'backups/gone'");
    await assert.rejects(server.login('gone'));
    const again = await server.recreateUser('gone');
    assert.deepEqual(await again.rows('SELECT v FROM app.plain'), []);
    assert.deepEqual(await snapshotOf('app', [root, ...users]), first);
  });

  test('a restore recreates the dropped storage of a table', { list: 'test-long' }, async () => {
    const directory = makeTempDir();
    await root.all(`CREATE STORAGE attic TYPE filesystem BASE_DIRECTORY '${directory}'; CREATE NAMESPACE up;
      CREATE TABLE up.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED', STORAGE_ID = 'attic');
      INSERT INTO up.t VALUES (1), (2)`);
    await flush(root, 'up.t');
    await run(root, "BACKUP DATABASE up TO 'backups/up'");
    await root.message('DROP NAMESPACE up CASCADE');
    const archivedFiles = () =>
      (readdirSync(directory, { recursive: true }) as string[]).filter((f) => f.endsWith('.parquet')).length;
    await eventually(() => assert.equal(archivedFiles(), 0));
    await root.message('DROP STORAGE attic');
    await run(root, "RESTORE DATABASE FROM 'backups/up'");
    assert.equal(await root.value('SELECT sum(id) FROM up.t'), '3');
    assert.equal(archivedFiles(), 1);
    assert.deepEqual(await snapshotOf('app', [root, ...users]), first, 'a backup of one namespace replaces no other');
  });

  test('a subscription that resumes after a restore is resynchronized', async () => {
    const ann = users[0]!;
    await run(root, "BACKUP DATABASE app TO 'backups/live'");
    await ann.ok('INSERT INTO app.plain (n) VALUES (1)');
    const newest = String((await ann.rows('SELECT _seq FROM app.plain ORDER BY _seq DESC LIMIT 1'))[0]![0]);
    await run(root, "RESTORE DATABASE app FROM 'backups/live'");
    const socket = await Socket.open(ann);
    socket.subscribe('s', 'SELECT v, n FROM app.plain', { from: newest });
    const [ack] = (await socket.take(1, 's')) as [Ack];
    assert.equal(ack.resync, true, JSON.stringify(ack));
    await socket.close();
  });
});

// Every transaction transfers an amount between a SHARED table and a USER table, whose rows can be hot or archived. The
// total must be the same in every backup.
test('a backup is a consistent snapshot despite concurrent writes', async () => {
  const server = await Server.start({ config: { 'execution.writers': 2 } });
  const random = seeded('backup');
  try {
    const root = server.root();
    const accounts = 40;
    await root.all(
      "CREATE NAMESPACE bank; CREATE TABLE bank.a (id INT PRIMARY KEY, n BIGINT) WITH (TYPE = 'SHARED'); " +
        "CREATE TABLE bank.b (id INT PRIMARY KEY, n BIGINT) WITH (TYPE = 'USER')",
    );
    await root.ok(`INSERT INTO bank.a SELECT i, 1000 FROM generate_series(1, ${accounts}) AS g(i)`);
    await root.ok(`INSERT INTO bank.b SELECT i, 1000 FROM generate_series(1, ${accounts}) AS g(i)`);
    let on = true;
    let moves = 0;
    const mover = async () => {
      while (on) {
        await pace();
        const [from, to] = random.chance(0.5) ? ['a', 'b'] : ['b', 'a'];
        const amount = random.range(1, 50);
        await root.all(
          `BEGIN; UPDATE bank.${from} SET n = n - ${amount} WHERE id = ${random.range(1, accounts)}; UPDATE ` +
            `bank.${to} SET n = n + ${amount} WHERE id = ${random.range(1, accounts)}; COMMIT`,
        );
        moves++;
      }
    };
    const movers = [mover(), mover(), mover()];
    const backupCount = scaled(4);
    for (let i = 0; i < backupCount; i++) {
      const before = moves;
      await eventually(() => assert.ok(moves > before + 5));
      if (i % 3 === 1) {
        await flush(root, 'bank.a');
      }
      await run(root, `BACKUP DATABASE bank TO 'm/${i}'`);
    }
    on = false;
    await Promise.all(movers);
    const sum = async () =>
      Number(await root.value('SELECT (SELECT sum(n) FROM bank.a) + (SELECT sum(n) FROM bank.b)'));
    assert.equal(await sum(), 2000 * accounts);
    const seen = new Set<string>();
    for (let i = 0; i < backupCount; i++) {
      await run(root, `RESTORE DATABASE FROM 'm/${i}'`);
      assert.equal(await sum(), 2000 * accounts, `backup ${i}`);
      seen.add(JSON.stringify(await root.rows('SELECT id, n FROM bank.a ORDER BY id')));
    }
    assert.ok(seen.size > 1);
  } finally {
    await stopAndCheck(server);
  }
});

describe('failures', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  before(async () => {
    server = await Server.start();
    root = server.root();
    await root.all(
      "CREATE NAMESPACE r; CREATE TABLE r.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED'); " +
        "INSERT INTO r.t SELECT i, 'v' || i FROM generate_series(1, 3000) AS g(i)",
    );
    await flush(root, 'r.t');
    await root.ok("INSERT INTO r.t VALUES (4000, 'hot')");
    await run(root, "BACKUP DATABASE TO 'good'");
    await root.ok("INSERT INTO r.t VALUES (4001, 'after the backup')");
  });
  after(async () => {
    await stopAndCheck(server);
  });
  const unchanged = async () => {
    assert.equal(await root.value('SELECT count(*) FROM r.t'), '3002');
    await eventually(async () => assert.equal(archived(server), await segments(root)));
  };

  test('invalid and forbidden paths are rejected', async () => {
    mkdirSync(join(server.dir, 'full'));
    writeFileSync(join(server.dir, 'full/file'), 'x');
    symlinkSync(server.dataDir, join(server.dir, 'link'));
    symlinkSync(makeTempDir(), join(server.dir, 'away'));
    for (const [path, pattern] of [
      ['../x', /"\.\."/],
      ['/tmp/../etc/x', /"\.\."/],
      ['', /empty/],
      ['~/x', /because it is not expanded/],
      ['a\tb', /control/],
      ['x'.repeat(1100), /1023 bytes/],
      ['/etc/backup', /in or below \/etc/],
      ['/root', /in or below \/root/],
      ['/var/log/backup', /in or below \/var\/log/],
      ['data/backup', /in or below .*\/data/],
      [join(server.dataDir, 'storage'), /in or below/],
      ['link/x', /symbolic link/],
      ['away/x', /symbolic link/],
      ['full', /not empty/],
      ['good', /not empty/],
      ['full/file', /Not a directory/],
    ] as [string, RegExp][]) {
      await root.fail(`BACKUP DATABASE TO '${path}'`, undefined, pattern);
    }
    for (const [path, pattern] of [
      ['none', /directory \S+ does not exist/],
      ['full', /no backup in/],
      ['../x', /"\.\."/],
      ['away', /symbolic link/],
    ] as [string, RegExp][]) {
      await root.fail(`RESTORE DATABASE FROM '${path}'`, undefined, pattern);
    }
    assert.ok(!existsSync('/etc/backup') && !existsSync('/var/log/backup'));
  });

  test('a service account can neither back up nor restore', async () => {
    const service = await server.createUser('service', 'service');
    await service.fail("BACKUP DATABASE TO 'x'", 'PERMISSION_DENIED', /backup operations/);
    await service.fail("RESTORE DATABASE FROM 'good'", 'PERMISSION_DENIED', /restore operations/);
  });

  test('a corrupt backup is rejected before anything changes', async () => {
    const files = readdirSync(join(server.dir, 'good/data')).sort();
    const bad = (name: string): string => {
      cpSync(join(server.dir, 'good'), join(server.dir, name), { recursive: true });
      return join(server.dir, name);
    };
    for (const [i, file] of files.entries()) {
      const flipped = join(bad(`flipped${i}`), 'data', file);
      const bytes = readFileSync(flipped);
      bytes[Math.floor(bytes.length / 2)]! ^= 1;
      writeFileSync(flipped, bytes);
      await expectJobFailure(
        root,
        `RESTORE DATABASE FROM 'flipped${i}'`,
        new RegExp(`corrupt: file data/${file} has (the wrong checksum|changed since it was written)`),
      );
      truncateSync(join(bad(`short${i}`), 'data', file), statSync(flipped).size - 1);
      await expectJobFailure(
        root,
        `RESTORE DATABASE FROM 'short${i}'`,
        new RegExp(`corrupt: file data/${file} has the wrong size`),
      );
      rmSync(join(bad(`missing${i}`), 'data', file));
      await expectJobFailure(
        root,
        `RESTORE DATABASE FROM 'missing${i}'`,
        new RegExp(`corrupt: file data/${file} is missing`),
      );
    }
    const list = join(bad('list'), 'backup.json');
    writeFileSync(list, readFileSync(list, 'utf8').replace('"bytes": ', '"bytes": 1'));
    await root.fail("RESTORE DATABASE FROM 'list'", undefined, /backup.json has changed since it was written/);
    rmSync(list);
    await root.fail("RESTORE DATABASE FROM 'list'", undefined, /no backup in/);
    await unchanged();
  });

  test('a backup fails if an archived file is corrupt', async () => {
    const file = (readdirSync(join(server.dataDir, 'storage'), { recursive: true }) as string[]).find((f) =>
      f.endsWith('.parquet'),
    )!;
    const path = join(server.dataDir, 'storage', file);
    const bytes = readFileSync(path);
    const other = Buffer.from(bytes);
    other[other.length >> 1]! ^= 1;
    writeFileSync(path, other);
    await expectJobFailure(root, "BACKUP DATABASE TO 'damaged'", /archived file .*\.parquet of table r\.t/);
    assert.deepEqual(readdirSync(join(server.dir, 'damaged')), []);
    writeFileSync(path, bytes);
    await run(root, "BACKUP DATABASE TO 'damaged'");
  });

  test('a backup to a full disk fails and leaves no files', { skip: withoutSmallDisks() }, async () => {
    const small = new SmallDisk(64 / 1024, join(server.dir, 'small'));
    try {
      await expectJobFailure(root, "BACKUP DATABASE TO 'small/b'", /No space left on device/);
      assert.deepEqual(readdirSync(join(small.path, 'b')), []);
      await unchanged();
    } finally {
      small.unmount();
    }
  });

  test('canceled backup and restore jobs leave nothing behind', async () => {
    for (let i = 0; i < 10; i++) {
      for (const sql of [`BACKUP DATABASE TO 'cancelled${i}'`, "RESTORE DATABASE r FROM 'good'"]) {
        const id = await start(root, sql);
        await root.sql(`KILL JOB '${id}'`);
        const job = await awaitJob(root, id);
        const isComplete = existsSync(join(server.dir, `cancelled${i}/backup.json`));
        if (job.status === 'completed') {
          assert.ok(isComplete || id.startsWith('RS'));
          await root.ok("INSERT INTO r.t VALUES (4001, 'after the backup') ON CONFLICT (id) DO NOTHING");
        } else {
          assert.equal(job.status, 'cancelled');
          await unchanged();
        }
      }
    }
    await eventually(async () => assert.equal(archived(server), await segments(root)));
  });
});

test('backups and restores resume after the server is killed', { list: 'test-long', timeout: 180_000 }, async () => {
  const server = await Server.start();
  const random = seeded('backup kill');
  try {
    const root = server.root();
    await root.all(
      "CREATE NAMESPACE k; CREATE TABLE k.t (id INT PRIMARY KEY, v TEXT, n INT) WITH (TYPE = 'SHARED'); " +
        'CREATE INDEX t_n ON k.t (n)',
    );
    await root.ok("INSERT INTO k.t SELECT i, repeat('v', 100), i % 10 FROM generate_series(1, 30000) AS g(i)");
    await flush(root, 'k.t');
    await root.ok("INSERT INTO k.t SELECT i, repeat('v', 100), i % 10 FROM generate_series(30001, 60000) AS g(i)");
    const state = async () => JSON.stringify(await root.rows('SELECT count(*), sum(id), count(DISTINCT v) FROM k.t'));
    const old = await state();
    const durationOf = async (sql: string) => {
      const from = performance.now();
      assert.equal((await awaitJob(root, await start(root, sql))).status, 'completed');
      return Math.ceil(performance.now() - from);
    };
    const [backupMs, restoreMs] = [
      await durationOf("BACKUP DATABASE TO 'whole'"),
      await durationOf("RESTORE DATABASE FROM 'whole'"),
    ];
    let interrupted = 0;
    for (let i = 0; i < scaled(2) || (interrupted === 0 && i < 10); i++) {
      const id = await start(root, `BACKUP DATABASE TO 'b${i}'`);
      // Kill the server without delay until at least one backup has been interrupted.
      await sleep(interrupted === 0 ? 0 : random.int(backupMs));
      await server.kill();
      interrupted += existsSync(join(server.dir, `b${i}/backup.json`)) ? 0 : 1;
      await server.start();
      assert.equal((await awaitJob(root, id)).status, 'completed');
      assert.deepEqual(readdirSync(join(server.dir, `b${i}`)).sort(), ['backup.json', 'data']);

      await root.ok('DELETE FROM k.t WHERE id > 45000 OR id < 20');
      const modified = await state();
      const restore = await start(root, `RESTORE DATABASE FROM 'b${i}'`);
      await sleep(random.int(restoreMs));
      await server.kill();
      await server.start();
      for (let on = true; on; await pace()) {
        const now = await state();
        assert.ok(now === modified || now === old, `${now}: neither ${modified} nor ${old}`);
        on = now !== old;
      }
      assert.equal((await awaitJob(root, restore)).status, 'completed');
      assert.equal(await root.value('SELECT count(*) FROM k.t WHERE n = 3'), '6000');
      await eventually(async () => assert.equal(archived(server), await segments(root), 'no file is left behind'));
    }
    assert.ok(interrupted > 0, 'no backup was interrupted');
  } finally {
    await stopAndCheck(server);
  }
});
