// Tests the statements that work in every group. Ann's shard is in group 1, and Bob's is in group 0.
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { type Sharded, startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';

describe('tasks across groups', { concurrency: false }, () => {
  let cluster: Sharded, zero: Server, one: Server, root: Client, ann: Client, bob: Client, shard: unknown;
  before(async () => {
    cluster = await startGroups([1, 1]);
    [[zero], [one]] = cluster.groups;
    root = zero.root();
    await root.ok('CREATE NAMESPACE a');
    ann = await one.createUser('ann', 'dba');
    bob = await zero.createUser('bob', 'dba');
    shard = await root.value("SELECT shard_id FROM system.users WHERE user_id = 'ann'");
    await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  });
  after(() => stopGroups(cluster));

  /** Creates a table in which only Ann has duplicates, NULL values and text that is not a number. */
  async function create(table: string) {
    await root.ok(`CREATE USER TABLE ${table} (id INT PRIMARY KEY, n INT, body TEXT)`);
    await ann.ok(`INSERT INTO ${table} VALUES (1, 1, '1'), (2, 1, 'secret'), (3, -3, NULL)`);
    await bob.ok(`INSERT INTO ${table} VALUES (1, 1, '1')`);
  }
  async function startJob(sql: string) {
    return /Job ID: ([\w-]+)/.exec((await root.ok(sql)).message ?? '')![1];
  }
  const untilJob = (id: string, expected: RegExp) =>
    eventually(async () => {
      assert.match(
        String(await root.rows('SELECT status, message FROM system.jobs WHERE job_id = $1', [id])),
        expected,
      );
    }, 30_000);
  const countFiles = () =>
    readdirSync(String(cluster.config['storage.local_url']), { recursive: true }).filter((name) =>
      String(name).endsWith('.parquet'),
    ).length;

  test('FLUSH, COMPACT and DROP TABLE reach every group', async () => {
    await create('a.cold');
    await untilJob(await startJob('STORAGE FLUSH TABLE a.cold'), /^completed.*\(3 rows, 1 files\) in group 1/);
    assert.equal(countFiles(), 2);
    await untilJob(await startJob('STORAGE FLUSH TABLE a.cold'), /^skipped/);
    await untilJob(await startJob('STORAGE COMPACT TABLE a.cold'), /^completed.*in group 1/);
    assert.equal(await ann.value('SELECT count(*) FROM a.cold'), '3');
    await root.ok('DROP TABLE a.cold');
    await eventually(() => assert.equal(countFiles(), 0), 30_000);
  });
});
