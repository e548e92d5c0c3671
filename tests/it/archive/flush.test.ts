// Tests the responses of STORAGE FLUSH and STORAGE COMPACT, and the jobs that they start. archive/basics.test.ts tests
// their effect on rows.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.message('CREATE NAMESPACE f');
  await root.message("CREATE TABLE f.own (id BIGINT PRIMARY KEY) WITH (TYPE='USER')");
  await root.message("CREATE TABLE f.pool (id BIGINT PRIMARY KEY) WITH (TYPE='SHARED')");
  await root.message('INSERT INTO f.own VALUES (1), (2)');
  await root.message('INSERT INTO f.pool VALUES (1), (2), (3)');
});
after(async () => {
  await server.stop();
});

let next = 3;
async function waitForJob(id: string): Promise<Record<string, unknown>> {
  let job: Record<string, unknown> = {};
  await eventually(async () => {
    [job = {}] = await root.objects(`SELECT * FROM system.jobs WHERE job_id = '${id}'`);
    assert.ok(job.finished_at, JSON.stringify(job));
  });
  return job;
}

describe('STORAGE FLUSH and COMPACT', { concurrency: false }, () => {
  for (const [statement, kind, pattern] of [
    ['STORAGE FLUSH TABLE f.own', 'flush', /^Storage flush started for table 'f\.own'\. Job ID: (FL-[0-9a-f]{12})$/],
    ['FLUSH TABLE f.own', 'flush', /^Storage flush started for table 'f\.own'\. Job ID: (FL-[0-9a-f]{12})$/],
    [
      'STORAGE COMPACT TABLE f.own',
      'compact',
      /^Storage compaction started for table 'f\.own'\. Job ID: (CO-[0-9a-f]{12})$/,
    ],
  ] as const) {
    test(statement, async () => {
      await root.message(`INSERT INTO f.own VALUES (${next++})`);
      const message = await root.message(statement);
      const job = await waitForJob(pattern.exec(message)![1]!);
      assert.equal(job.job_type, kind);
      assert.equal(job.idempotency_key, `${kind}-f-own`);
      assert.deepEqual(JSON.parse(job.parameters as string), { table_id: 'f.own', table_type: 'User' });
      assert.ok(['completed', 'skipped'].includes(job.status as string), JSON.stringify(job));
    });
  }

  test('STORAGE FLUSH ALL starts a job for every table of a namespace', async () => {
    await root.message(`INSERT INTO f.own VALUES (${next++})`);
    const message = await root.message('STORAGE FLUSH ALL IN NAMESPACE f');
    const ids = /^Storage flush started for 2 table\(s\) in namespace 'f'\. Job IDs: \[(.*)\]$/
      .exec(message)![1]!
      .split(', ');
    for (const id of ids) {
      await waitForJob(id);
    }
    assert.equal(new Set(ids).size, 2);
  });

  test('no row is lost', async () => {
    assert.equal((await root.rows('SELECT id FROM f.own')).length, next - 1);
    assert.equal((await root.rows('SELECT id FROM f.pool')).length, 3);
  });
});
