// Tests background jobs through SQL: which job records survive restarts and crashes, and which roles may start and
// cancel jobs.
import assert from 'node:assert/strict';
import { mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.message('CREATE NAMESPACE j');
  await root.message("CREATE TABLE j.own (id BIGINT PRIMARY KEY) WITH (TYPE='USER')");
  await root.message("CREATE TABLE j.pool (id BIGINT PRIMARY KEY) WITH (TYPE='SHARED')");
  await root.message("CREATE TABLE j.now (id BIGINT) WITH (TYPE='STREAM', TTL_SECONDS=60)");
});
after(async () => {
  await server.stop();
});

const job = async (id: string) => (await root.objects(`SELECT * FROM system.jobs WHERE job_id = '${id}'`))[0];

async function dropTable(name: string): Promise<string> {
  await root.message(`CREATE TABLE ${name} (id BIGINT PRIMARY KEY) WITH (TYPE='SHARED')`);
  await root.message(`INSERT INTO ${name} VALUES (1), (2)`);
  return /Cleanup job: (CL-[0-9a-f]{12})$/.exec(await root.message(`DROP TABLE ${name}`))![1]!;
}

describe('background jobs', { concurrency: false }, () => {
  test('finished jobs are still listed after a restart and after a crash', async () => {
    const id = await dropTable('j.gone');
    await eventually(async () => assert.equal((await job(id))!.status, 'completed'));
    const before = await job(id);
    await server.restart();
    assert.deepEqual(await job(id), before);
    await server.kill();
    await server.start();
    assert.deepEqual(await job(id), before);
  });

  test('jobs that a crash interrupts complete after the restart', async () => {
    const ids: string[] = [];
    for (let i = 0; i < 10; i++) {
      ids.push(await dropTable(`j.gone${i}`));
    }
    await server.kill();
    await server.start();
    for (const id of ids) {
      await eventually(async () => assert.equal((await job(id))!.status, 'completed'));
    }
  });

  test('KILL JOB reports an error for a completed or unknown job', async () => {
    const id = await dropTable('j.gone');
    await eventually(async () => assert.equal((await job(id))!.status, 'completed'));
    await root.fail(`KILL JOB '${id}'`, 'SQL_EXECUTION_ERROR', /Cannot cancel job in status 'completed'/);
    await root.fail('KILL JOB FL-0123456789ab', 'SQL_EXECUTION_ERROR', /Job FL-0123456789ab not found/);
  });

  test('a job reports its progress and the time of its next retry', { list: 'test-long' }, async () => {
    const directory = join(server.dir, 'away');
    mkdirSync(directory);
    await root.all(`CREATE STORAGE away TYPE filesystem NAME 'away' PATH '${directory}';
      CREATE TABLE j.large (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED', STORAGE_ID='away')`);
    await root.ok("INSERT INTO j.large SELECT i, 'row ' || i FROM generate_series(1, 250000) AS g(i)");
    renameSync(directory, `${directory}-moved`);
    writeFileSync(directory, 'a file where the folder was');
    const id = /Job ID: (\S+)$/.exec(await root.message('STORAGE FLUSH TABLE j.large'))![1]!;
    await eventually(async () => assert.equal((await job(id))!.status, 'retrying'));
    const { next_try_at: next, updated_at: failed, progress } = (await job(id))!;
    assert.ok(String(next) > String(failed), `${next} is after ${failed}`);
    assert.equal(progress, null);
    rmSync(directory);
    renameSync(`${directory}-moved`, directory);
    const seen = new Set<unknown>();
    await eventually(async () => {
      const now = (await job(id))!;
      seen.add(now.progress);
      assert.deepEqual([now.status, now.next_try_at, now.progress], ['completed', null, null]);
    });
    assert.ok(
      [...seen].every((x) => x === null || (Number(x) >= 0 && Number(x) <= 100)),
      String([...seen]),
    );
  });

  test('STORAGE FLUSH, STORAGE COMPACT and KILL JOB require a privileged role', async () => {
    const ann = await server.createUser('ann');
    const bot = await server.createUser('bot', 'service');
    const flush = /STORAGE FLUSH TABLE requires Service, DBA, or System role/;
    await ann.fail('STORAGE FLUSH TABLE j.own', 'PERMISSION_DENIED', flush);
    await ann.fail('STORAGE COMPACT ALL IN j', 'PERMISSION_DENIED', /STORAGE COMPACT ALL requires/);
    await bot.fail("KILL JOB 'FL-0123456789ab'", 'PERMISSION_DENIED', /job management/);
    assert.match(
      await bot.message('STORAGE FLUSH TABLE j.own'),
      /^Storage flush skipped: no pending writes for table 'j.own'$/,
    );
    await bot.fail("EXECUTE AS USER 'ann' (STORAGE FLUSH TABLE j.own)", 'PERMISSION_DENIED', flush);
  });

  test('STORAGE FLUSH rejects invalid targets and transactions, and skips an unchanged namespace', async () => {
    await root.fail(
      'STORAGE FLUSH TABLE own',
      'INVALID_SQL',
      /Table name must be qualified \(namespace\.table\) for STORAGE FLUSH TABLE/,
    );
    await root.fail(
      'STORAGE FLUSH TABLE j.now',
      'SQL_EXECUTION_ERROR',
      /STORAGE FLUSH TABLE is not supported for STREAM tables/,
    );
    await root.fail('STORAGE FLUSH TABLE j.none', undefined, /Table not found: j\.none/);
    await root.fail(
      'BEGIN; STORAGE FLUSH TABLE j.own; COMMIT',
      undefined,
      /storage flush is not allowed in a transaction/,
    );
    assert.equal(
      await root.message('FLUSH ALL TABLES IN j'),
      "Storage flush skipped: no pending writes in namespace 'j'",
    );
  });
});
