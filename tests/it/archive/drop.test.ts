// Tests the cleanup of archived files after DROP TABLE. The cleanup must be correct if the table's name is reused, its
// storage is dropped, or the server crashes in the meantime.
//
// Options: { list: 'test-long', singleGroup: 'exact output' }
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { checkData, flush, objectsIn } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';

const users = Array.from({ length: 60 }, (_, i) => `u${i}`);

describe('a dropped table', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  let far: string;
  before(async () => {
    server = await Server.start();
    root = server.root();
    far = join(makeTempDir(), 'far');
    await root.ok('CREATE NAMESPACE d');
    await Promise.all(users.map((user) => root.ok(`CREATE USER '${user}' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'`)));
  });
  after(async () => {
    await server.stop();
  });

  // Creates a table with one archived file for each of many users, so that its cleanup takes a while.
  async function createWideTable(name: string, storage: string): Promise<void> {
    await root.ok(`CREATE TABLE ${name} (id INT PRIMARY KEY) WITH (TYPE = 'USER', STORAGE_ID = '${storage}')`);
    await Promise.all(users.map((user) => root.ok(`EXECUTE AS USER '${user}' (INSERT INTO ${name} VALUES (1))`)));
    assert.match((await flush(root, name))!, new RegExp(`${users.length} files`));
  }
  const idle = () =>
    eventually(async () =>
      assert.equal(await root.value('SELECT count(*) FROM system.jobs WHERE finished_at IS NULL'), '0'),
    );

  test('does not delete the manifest of a new table with the same name', async () => {
    const directory = join(server.dataDir, 'storage/shared/d/again');
    const createAndFlush = async (rows: number) => {
      await root.all(
        "CREATE TABLE d.again (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); INSERT INTO d.again SELECT i " +
          `FROM generate_series(1, ${rows}) AS g(i)`,
      );
      await flush(root, 'd.again');
    };
    // The scenario is repeated if the cleanup started before the flush had finished.
    for (let round = 0, queued = false; !queued; round++) {
      assert.ok(round < 5, 'the cleanup never started after the flush');
      await createWideTable('d.wide', 'local');
      await createAndFlush(3);
      await root.ok('DROP TABLE d.wide');
      const job = /Cleanup job: (\S+)$/.exec(await root.message('DROP TABLE d.again'))![1];
      await createAndFlush(5);
      queued = (await root.value(`SELECT status FROM system.jobs WHERE job_id = '${job}'`)) === 'queued';
      await idle();
      const files = readdirSync(directory).sort();
      assert.equal(files.length, 2, files.join());
      const manifest = JSON.parse(readFileSync(join(directory, 'manifest.json'), 'utf8')) as {
        segments: { path: string; row_count: number }[];
      };
      assert.deepEqual(
        manifest.segments.map((s) => [s.path, s.row_count]),
        [[files[0], 5]],
      );
      await root.ok('DROP TABLE d.again');
      await eventually(() => assert.deepEqual(objectsIn(directory), []));
    }
  });

  test('delays DROP STORAGE until its files are deleted', async () => {
    await root.ok(`CREATE STORAGE far TYPE filesystem BASE_DIRECTORY '${far}'`);
    await createWideTable('d.wide', 'far');
    assert.equal(objectsIn(far).length, 2 * users.length);
    await root.ok('DROP TABLE d.wide');
    assert.equal(await root.message('DROP STORAGE far'), "Storage 'far' dropped successfully");
    assert.deepEqual(objectsIn(far), []);
  });

  test('leaves no files that --check reports as orphaned after a crash', async () => {
    // The scenario is repeated if the cleanup had deleted half of the files before the kill.
    for (let round = 0, left = 0; left <= users.length; round++) {
      assert.ok(round < 5, `${left} files`);
      await idle();
      await createWideTable('d.wide', 'local');
      await root.ok('DROP TABLE d.wide');
      await server.kill();
      left = objectsIn(join(server.dataDir, 'storage')).length;
      assert.match(checkData(server.dataDir), /: no problems found$/);
      await server.start();
      await eventually(() => assert.deepEqual(objectsIn(join(server.dataDir, 'storage')), []));
    }
  });
});
