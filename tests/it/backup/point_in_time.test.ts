// Tests RESTORE ... TO TIMESTAMP: after random writes, restoring to a random timestamp must reproduce the state at that
// time.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before } from 'node:test';
import { keyringOf } from '../lib/auto_keyring.js';
import { checkData, compact, awaitJob, flush, jobOf, verifyBackup } from '../lib/cold.js';
import { masterKey } from '../lib/encryption.js';
import { download, storedName, uploadOk, type Reference } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { joinLogFiles, readKeyring } from '../lib/keyring.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

describe('a backup schedule WITH LOG', { concurrency: false }, () => {
  const random = seeded('backup_moment');
  const clients: Client[] = []; // root first, followed by the ordinary users
  let server: Server;
  let root: Client;
  before(async () => {
    server = await Server.start();
    root = server.root();
    await root.all(`CREATE NAMESPACE m;
      CREATE SHARED TABLE m.s (id INT PRIMARY KEY, word TEXT, n INT);
      CREATE TABLE m.u (id INT PRIMARY KEY, word TEXT UNIQUE, n INT) WITH (TYPE = 'USER');
      CREATE INDEX ON m.s (n); CREATE INDEX ON m.u (n)`);
    clients.push(root, await server.createUser('ann'), await server.createUser('bob'));
  });
  after(() => server.stop());

  const tables = async () =>
    (await root.rows("SELECT 'm.' || table_name FROM system.tables WHERE namespace_id = 'm' ORDER BY 1")).map(
      ([name]) => String(name),
    );
  async function state(): Promise<string> {
    const found: string[] = [];
    for (const table of await tables()) {
      for (const client of table === 'm.u' ? clients.slice(1) : [root]) {
        const rows = await client.objects(`SELECT * FROM ${table} ORDER BY id`);
        found.push(`${table} of ${client.user}`, ...rows.map((row) => JSON.stringify(row)));
        for (const row of rows.slice(0, 2)) {
          const same = await client.value(`SELECT count(*) FROM ${table} WHERE n = ${row.n} AND id = ${row.id}`);
          assert.equal(same, '1', `index of ${table}: ${JSON.stringify(row)}`);
        }
      }
    }
    return found.join('\n');
  }
  const now = async () => String(await root.value('SELECT CAST(NOW() AS TEXT)'));
  async function restore(target: string, timestamp: string, from: string): Promise<void> {
    const job = await awaitJob(
      root,
      jobOf(await root.message(`RESTORE ${target} FROM '${from}' TO TIMESTAMP '${timestamp}'`))!,
    );
    assert.equal(job.status, 'completed', JSON.stringify(job) + server.log());
  }
  // Extracts one user's rows from a text dump of all tables. Omits _seq, because restoring a single user writes the
  // rows as new versions.
  const rowsOfUser = (all: string, user: string) =>
    all
      .slice(all.indexOf(`m.u of ${user}`))
      .split('\nm.')[0]!
      .replace(/"_seq":"\d+"/g, '');
  const newest = () =>
    eventually(async () => {
      const [row] = await root.objects("SELECT * FROM system.backup_schedules WHERE name = 'logged'");
      assert.ok(row?.last_backup && row.status === 'active', JSON.stringify(row));
      return String(row.last_backup);
    });

  async function change(): Promise<void> {
    const id = random.int(60),
      n = random.int(10),
      word = `${random.int(1e9)}`;
    const [client, table] = random.chance(0.5) ? [root, 'm.s'] : [random.pick(clients.slice(1)), 'm.u'];
    const put =
      `INSERT INTO ${table} (id, word, n) VALUES (${id}, '${word}', ${n}) ` +
      `ON CONFLICT (id) DO UPDATE SET word = excluded.word, n = ${n}`;
    const other = `UPDATE ${table} SET n = n + 1 WHERE n = ${n}`;
    await client.all(
      random.pick([
        put,
        put,
        put,
        other,
        `DELETE FROM ${table} WHERE id = ${id}`,
        `BEGIN; ${put}; ${other}; COMMIT`,
        `DELETE FROM ${table} WHERE n = ${n}`,
      ]),
    );
  }
  const extra = new Set<string>();
  async function rareOperation(): Promise<void> {
    const name = `m.t${random.int(3)}`;
    await random.pick([
      () => flush(root, random.pick(['m.s', 'm.u'])),
      () => flush(root, random.pick(['m.s', 'm.u'])),
      () => compact(root, random.pick(['m.s', 'm.u'])),
      async () => {
        if (extra.delete(name)) {
          await root.message(`DROP TABLE ${name}`);
        } else {
          extra.add(name);
          await root.all(`CREATE SHARED TABLE ${name} (id INT PRIMARY KEY, n INT);
            INSERT INTO ${name} VALUES (1, 1), (2, 2)`);
        }
      },
      () => root.message(`ALTER TABLE m.s ADD COLUMN c${random.int(1e9)} INT DEFAULT ${random.int(9)}`),
      async () => {
        await server.kill();
        await server.start();
      },
    ])();
  }

  test('can restore the state at any timestamp', async () => {
    for (let i = 0; i < 30; i++) {
      await change();
    }
    await flush(root, 'm.s');
    await root.message("CREATE BACKUP SCHEDULE logged TO 'logged' EVERY '30 days' WITH LOG");
    const from = await newest();
    const snapshots: [string, string][] = [];
    for (let left = scaled(30); left > 0; left--) {
      for (let i = random.int(12); i > 0; i--) {
        await change();
      }
      if (random.chance(0.2)) {
        await rareOperation();
      }
      snapshots.splice(snapshots.length < 1000 ? snapshots.length : random.int(1000), 1, [await now(), await state()]);
    }
    for (let i = 0; i < scaled(3); i++) {
      const [timestamp, expected] = i === 0 ? snapshots.at(-1)! : random.pick(snapshots);
      await restore('DATABASE', timestamp, from);
      assert.equal(await state(), expected, `state of ${timestamp}`);
      const [earlier, then] = random.pick(snapshots);
      await restore("TABLE m.u FOR USER 'ann'", earlier, from);
      assert.equal(rowsOfUser(await state(), 'ann'), rowsOfUser(then, 'ann'), `rows of ann at ${earlier}`);
      await restore("USER 'bob'", earlier, from);
      assert.equal(rowsOfUser(await state(), 'bob'), rowsOfUser(then, 'bob'), `rows of bob at ${earlier}`);
    }
    await change();
    await server.stop();
    assert.match(verified(from), /^The log has \d+ commit\(s\) and ends at 20/m);
    assert.match(checkData(server.dataDir), /: no problems found$/);
    await server.start();
  });

  async function runNextBackup(): Promise<string> {
    const before = await newest();
    await root.message('ALTER BACKUP SCHEDULE logged RUN');
    return await eventually(async () => {
      const backupPath = await newest();
      assert.notEqual(backupPath, before);
      return backupPath;
    });
  }
  const verified = (backupPath: string): string => {
    const run = verifyBackup(join(server.dir, backupPath));
    return run.stdout + run.stderr;
  };

  test('has a complete log after a clean shutdown', async () => {
    const directory = dirname(await runNextBackup());
    await change();
    const changed = Date.now();
    await server.stop();
    const ends = readdirSync(join(server.dir, directory)).map((name) =>
      Date.parse(/^The log .* ends at (20\S+)/m.exec(verified(join(directory, name)))?.[1] ?? ''),
    );
    assert.ok(
      ends.some((end) => end >= changed),
      `${changed}: ${ends}`,
    );
    await server.start();
  });

  test('restores a commit that is larger than the read buffer', { list: 'test-long' }, async () => {
    const from = await runNextBackup();
    const sums = () => root.rows('SELECT count(*), sum(length(word)), min(word) = max(word) FROM m.large');
    await root.all(`CREATE SHARED TABLE m.large (id INT PRIMARY KEY, word TEXT);
      INSERT INTO m.large SELECT i, repeat('word', 200000) FROM generate_series(1, 25) t(i)`);
    const timestamp = await now(),
      before = await sums();
    await root.ok('DELETE FROM m.large WHERE id > 3');
    await restore('TABLE m.large', timestamp, from);
    assert.deepEqual(await sums(), before);
    await root.message('DROP TABLE m.large');
  });

  test('restores the files of FILE columns', async () => {
    const ann = clients[1]!;
    await root.message("CREATE TABLE m.f (id INT PRIMARY KEY, doc FILE) WITH (TYPE = 'USER')");
    const put = (id: number, text: string) =>
      uploadOk(ann, `INSERT INTO m.f VALUES (${id}, FILE("doc"))`, { doc: text });
    const texts = async () =>
      await Promise.all(
        (await ann.rows('SELECT doc FROM m.f ORDER BY id')).map(async ([doc]) => {
          const ref = JSON.parse(String(doc)) as Reference;
          return await (await download(ann, server.url, 'm.f', { ...ref, at: storedName(ref) })).text();
        }),
      );
    await put(1, 'in the backup');
    const from = await runNextBackup();
    await put(2, 'in the log');
    await root.all('CREATE TOPIC m.news; ALTER TOPIC m.news ADD SOURCE m.s ON INSERT');
    const timestamp = await now();
    const [restorable] = await root.rows(`SELECT restorable_from < last_success_at, restorable_until >= last_success_at
      FROM system.backup_schedules WHERE name = 'logged'`);
    assert.deepEqual(restorable, [true, true]);
    await ann.ok('DELETE FROM m.f WHERE TRUE');
    await put(3, 'later');
    await root.message('DROP TOPIC m.news');
    await restore("TABLE m.f FOR USER 'ann'", timestamp, from);
    assert.deepEqual(await texts(), ['in the backup', 'in the log']);
    const later = await now();
    await restore("TABLE m.f FOR USER 'ann'", later, from);
    repeatLogFile(join(server.dir, from, 'data/log'));
    await restore("TABLE m.f FOR USER 'ann'", later, from);
    assert.deepEqual(await texts(), ['in the backup', 'in the log']);
    await restore('DATABASE', timestamp, from);
    assert.deepEqual(await texts(), ['in the backup', 'in the log']);
    assert.match(JSON.stringify(await root.rows('SELECT * FROM system.topics')), /m\.news.*m\.s/);
  });
  // Duplicates commits in the backup's log. This happens when a log file was written but the server received an error,
  // so that the next file repeats its contents.
  function repeatLogFile(directory: string): void {
    const files = readdirSync(directory)
      .filter((name) => name.endsWith('.log'))
      .sort();
    assert.ok(files.length > 1 && readFileSync(join(directory, files[0]!)).length > 0, files.join());
    const last = join(directory, files.at(-1)!);
    const parts = files.map((name) => readFileSync(join(directory, name))),
      keyring = keyringOf('../..', directory);
    writeFileSync(last, keyring ? joinLogFiles(parts, readKeyring(keyring, masterKey('a'))) : Buffer.concat(parts));
    renameSync(last, join(directory, files[0]!.slice(0, 20) + files.at(-1)!.slice(20)));
    files.slice(1, -1).forEach((name) => rmSync(join(directory, name)));
  }

  test('writes the buffered commits before its log ends', { list: 'test-long' }, async () => {
    await root.ok('DROP TABLE IF EXISTS m.f');
    await flush(root, 'm.s');
    const from = await runNextBackup();
    await clients[1]!.ok("INSERT INTO m.u VALUES (102, 'buffered', 1)");
    const timestamp = await now(),
      expected = rowsOfUser(await state(), 'ann');
    // A restore of archived rows ends the log.
    await awaitJob(root, jobOf(await root.message(`RESTORE DATABASE FROM '${from}' WITHOUT LOG`))!);
    await eventually(async () => assert.notEqual(await newest(), from));
    await restore("USER 'ann'", timestamp, from);
    assert.equal(rowsOfUser(await state(), 'ann'), expected);
  });

  test('continues its log across an erasure', { list: 'test-long' }, async () => {
    const gone = await server.createUser('gone'),
      from = await runNextBackup(),
      snapshots: [string, string][] = [];
    await gone.ok("INSERT INTO m.u VALUES (1, 'erased', 1)");
    for (const id of [100, 101]) {
      await clients[1]!.ok(`INSERT INTO m.u VALUES (${id}, 'word ${id}', 1)`);
      snapshots.push([await now(), await state()]);
      if (id === 100) {
        const job = await awaitJob(root, jobOf(await root.message('DROP USER gone IMMEDIATELY'))!);
        assert.equal(job.status, 'completed', JSON.stringify(job));
      }
    }
    for (const [timestamp, expected] of snapshots) {
      await restore('DATABASE', timestamp, from);
      assert.equal(await state(), expected);
      assert.equal(await root.value("SELECT count(*) FROM system.users WHERE user_id = 'gone'"), '0');
    }
    assert.deepEqual(await (await server.recreateUser('gone')).rows('SELECT * FROM m.u'), []);
  });

  test('restores a namespace that only the log contains', async () => {
    const from = await runNextBackup();
    await root.all(
      'CREATE NAMESPACE late; CREATE SHARED TABLE late.t (id INT PRIMARY KEY); INSERT INTO late.t VALUES (1)',
    );
    const timestamp = await now();
    for (const [damage, target] of [
      ['DELETE FROM late.t WHERE id = 1', 'TABLE late.t'],
      ['DROP TABLE late.t', 'TABLE late.t'],
      ['DROP NAMESPACE late CASCADE', 'DATABASE late'],
    ]) {
      await root.all(damage);
      await restore(target, timestamp, from);
      assert.deepEqual(await root.rows('SELECT id FROM late.t'), [[1]], damage);
    }

    await root.fail(`RESTORE DATABASE late FROM '${from}'`, undefined, /has no namespace "late"/);
    await root.all('CREATE NAMESPACE later; CREATE SHARED TABLE later.t (id INT PRIMARY KEY)');
    await assert.rejects(restore('DATABASE later', timestamp, from), /has no namespace/);
    await assert.rejects(restore('TABLE later.t', timestamp, from), /has no table later\.t/);
    assert.deepEqual(await root.rows('SELECT id FROM later.t'), []);
    await root.all('DROP NAMESPACE late CASCADE; DROP NAMESPACE later CASCADE');
  });

  test('reports why a restore is not possible', async () => {
    const from = await newest();
    const failed = async (sql: string): Promise<string> => {
      const job = await awaitJob(root, jobOf(await root.message(sql))!);
      assert.equal(job.status, 'failed', JSON.stringify(job));
      return String(job.exception_trace);
    };
    await root.fail(`RESTORE DATABASE FROM '${from}' TO TIMESTAMP '2100-01-01'`, undefined, /must be in the past/);
    await root.fail(`RESTORE DATABASE FROM '${from}' TO TIMESTAMP 'noon'`, undefined, /invalid input syntax/);
    await clients[1]!.fail(`RESTORE USER 'ann' FROM '${from}'`, 'PERMISSION_DENIED');
    for (const what of ['DATABASE', "USER 'ann'"]) {
      const early = `RESTORE ${what} FROM '${from}' TO TIMESTAMP '2020-01-01'`;
      await root.fail(early, undefined, /is before the backup, which was taken at 20/);
    }
    await root.message("BACKUP DATABASE m TO 'plain'");
    const timestamp = await now();
    assert.match(await failed(`RESTORE DATABASE FROM 'plain' TO TIMESTAMP '${timestamp}'`), /has no log/);
    assert.match(await failed(`RESTORE USER 'missing' FROM '${from}' WITHOUT LOG`), /has no rows of user "missing"/);
  });
});
