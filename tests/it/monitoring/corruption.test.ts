// Tests that corrupt or missing data is a critical problem of a single server until it is repaired.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { criticalProblems, largestTableFile, MESSAGES, toggleBit } from '../lib/corruption.js';
import { filesBelow, masterKey } from '../lib/encryption.js';
import { download, reference, storedName, uploadOk } from '../lib/files.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';

const COUNT = 'SELECT max(body) FROM chat.messages';
const untilClear = (server: Server) => eventually(async () => assert.deepEqual(await criticalProblems(server), []));

for (const isEncrypted of [false, true]) {
  const start = () => Server.start({ config: isEncrypted ? { 'encryption.master_key': masterKey('1') } : {} });

  describe(isEncrypted ? 'with encryption' : 'without encryption', { list: longIf(isEncrypted) }, () => {
    test('a corrupt store is a problem until a restart finds it intact', async (t) => {
      const server = await start();
      t.after(() => server.stop());
      await server.root().all(MESSAGES);
      // Opening a file reads its end, and an encrypted file cannot be opened if that part is corrupt.
      await server.root().ok('INSERT INTO chat.messages SELECT n, md5(n::text) FROM generate_series(9001, 50000) n');
      await server.restart();
      await server.stop();
      const file = largestTableFile(server);
      toggleBit(file);
      await server.start();
      await server.root().fail5xx(COUNT, /Corruption/);
      assert.deepEqual(await criticalProblems(server), ['store_corrupt']);
      assert.equal((await scrape(server.url)).get('problems{problem="store_corrupt",severity="critical"}'), 1);

      await server.restart();
      assert.deepEqual(await criticalProblems(server), ['store_corrupt']);
      toggleBit(file);
      await server.restart();
      await server.root().ok(COUNT);
      assert.deepEqual(await criticalProblems(server), []);
    });

    test('a missing segment is a problem until it is back', async (t) => {
      const server = await start();
      t.after(() => server.stop());
      await server.root().all(MESSAGES);
      await flush(server.root(), 'chat.messages');
      await server.restart();
      const file = filesBelow(server.dataDir).find((path) => path.endsWith('.parquet'))!;
      renameSync(file, join(server.dir, 'away'));
      await server.root().fail5xx(COUNT, /missing/);
      assert.deepEqual(await criticalProblems(server), ['file_corrupt']);

      await server.restart();
      assert.deepEqual(await criticalProblems(server), ['file_corrupt']);
      assert.equal(readFileSync(join(server.dataDir, 'corrupt-files')).includes('an archived file'), !isEncrypted);
      renameSync(join(server.dir, 'away'), file);
      await server.root().ok('STORAGE CHECK local EXTENDED');
      await untilClear(server);
      await eventually(async () => assert.ok(!existsSync(join(server.dataDir, 'corrupt-files'))));
    });

    test('a corrupt segment is a problem until its table is restored', { list: 'test-long' }, async (t) => {
      const server = await start();
      t.after(() => server.stop());
      const root = server.root();
      const finish = async (sql: string) =>
        assert.equal((await awaitJob(root, jobOf(await root.message(sql))!)).status, 'completed');
      await root.all(MESSAGES);
      await flush(root, 'chat.messages');
      if (isEncrypted) {
        await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${server.dir}/keyring'`);
      }
      await finish(`BACKUP DATABASE TO '${server.dir}/backup'`);
      const file = filesBelow(server.dataDir).find((path) => path.endsWith('.parquet'))!;
      const bytes = readFileSync(file);
      bytes[100] ^= 1;
      rmSync(file); // the backup may have a hard link
      writeFileSync(file, bytes);
      await root.ok('STORAGE CHECK local EXTENDED');
      assert.deepEqual(await criticalProblems(server), ['file_corrupt']);

      await root.ok('DROP TABLE chat.messages');
      await finish(`RESTORE TABLE chat.messages FROM '${server.dir}/backup'`);
      await untilClear(server);
      assert.equal(Number(await root.value('SELECT count(body) FROM chat.messages')), 9000);
    });

    test('a corrupt upload is a problem until it is intact', { list: 'test-long' }, async (t) => {
      const server = await start();
      t.after(() => server.stop());
      const root = server.root();
      await root.all('CREATE NAMESPACE chat; CREATE SHARED TABLE chat.photos (id INT PRIMARY KEY, photo FILE)');
      await uploadOk(root, 'INSERT INTO chat.photos VALUES (1, FILE("a"))', { a: randomBytes(5000) });
      const ref = await reference(root, 'SELECT photo FROM chat.photos');
      const file = filesBelow(join(server.dataDir, 'storage')).find((path) => path.includes(`/${ref.sub}/`))!;
      toggleBit(file);
      const reply = await download(root, server.url, 'chat.photos', { sub: ref.sub, at: storedName(ref) });
      assert.equal(reply.status, 500, await reply.text());
      assert.deepEqual(await criticalProblems(server), ['file_corrupt']);

      toggleBit(file);
      await untilClear(server);
    });

    test('an export reports a corrupt upload', { list: 'test-long' }, async (t) => {
      const server = await start();
      t.after(() => server.stop());
      await server.root().all('CREATE NAMESPACE chat; CREATE USER TABLE chat.photos (id INT PRIMARY KEY, photo FILE)');
      const ann = await server.createUser('ann');
      await uploadOk(ann, 'INSERT INTO chat.photos VALUES (1, FILE("a"))', { a: randomBytes(5000) });
      const ref = await reference(ann, 'SELECT photo FROM chat.photos');
      const file = filesBelow(join(server.dataDir, 'storage')).find((path) => path.includes(`/${ref.sub}/`))!;
      toggleBit(file);
      const job = await awaitJob(server.root(), /UE-\w+/.exec(await ann.message('EXPORT USER DATA'))![0]);
      assert.equal(job.status, 'failed');
      assert.deepEqual(await criticalProblems(server), ['file_corrupt']);

      toggleBit(file);
      await untilClear(server);
    });
  });
}

test('a row that cannot be decoded is a problem until its table is replaced', async (t) => {
  const server = await Server.start({ env: { KALAMDB_FAULT: 'scan.decode:1' } });
  t.after(() => server.stop());
  const root = server.root();
  await root.all('CREATE SHARED TABLE notes (id INT PRIMARY KEY, body TEXT); INSERT INTO notes VALUES (1, NULL)');
  assert.deepEqual(await criticalProblems(server), []);
  await root.fail5xx('SELECT body FROM notes ORDER BY id', /row \d+ of table "default.notes" is corrupt/);
  assert.deepEqual(await root.rows("SELECT problem, subject FROM system.problems WHERE severity = 'critical'"), [
    ['row_corrupt', 'default.notes'],
  ]);
  await root.ok('DROP TABLE notes');
  assert.deepEqual(await criticalProblems(server), []);
});
