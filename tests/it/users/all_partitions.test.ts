// Tests the jobs that visit all partitions: they commit many partitions together, and resume after a crash.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { checkData } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const USERS = 200;
const names = Array.from({ length: USERS }, (_, i) => `u${i}`);

async function start(t: TestContext) {
  const env = { KALAMDB_FAULT: '' };
  // A commit has one shard, so users share commits only if there are more users than shards.
  const server = await Server.start({ env, config: { 'storage.user_shards': 8 } });
  t.after(() => server.stop());
  const root = server.root();
  await root.ok('CREATE USER TABLE m (id INT PRIMARY KEY, v INT)');
  for (const name of names) {
    await root.ok(`CREATE USER ${name}`);
    await root.ok(`EXECUTE AS USER '${name}' (INSERT INTO m VALUES (1, 1), (2, 2))`);
  }
  const restart = async (faults = '') => {
    env.KALAMDB_FAULT = faults;
    if (server.alive()) await server.kill();
    await server.start();
  };
  const crash = async (fault: string, sql: string) => {
    await restart(fault);
    await root.ok(sql).catch(() => undefined);
    assert.equal((await server.wait()).signal, 'SIGKILL');
  };
  const commits = async () =>
    Number(await root.value(`SELECT metric_value FROM system.stats WHERE metric_name = 'commits_total'`));
  const untilCleaned = (count: number) =>
    eventually(async () =>
      assert.equal(
        await root.value(`SELECT count(*)::int FROM system.jobs WHERE job_type = 'cleanup' AND status = 'completed'`),
        count,
      ),
    );
  return { server, root, restart, crash, commits, untilCleaned };
}

describe('jobs over all partitions', { concurrency: true }, () => {
  test('share commits between users, and have no default time limit', async (t) => {
    const { server, root, restart, commits, untilCleaned } = await start(t);
    const before = await commits();
    await root.all('CREATE INDEX ON m (v); DROP TABLE m');
    await untilCleaned(2);
    assert.ok((await commits()) - before < USERS / 3);

    await root.all('CREATE USER TABLE big (v INT); INSERT INTO big SELECT i FROM generate_series(1, 50000) g(i)');
    server.configure({ 'execution.statement_timeout_ms': 1 });
    await restart();
    await eventually(() => root.ok('CREATE INDEX ON big (v)')); // binding still has the time limit
    await eventually(() => root.ok('ALTER TABLE big ADD CHECK (v > 0)'));
    await assert.rejects(root.all('SET statement_timeout = 1; CREATE UNIQUE INDEX ON big (v)'));
  });

  test('IF NOT EXISTS does not report a unique index whose build will fail', { list: 'test-long' }, async (t) => {
    const { root } = await start(t);
    await root.all('INSERT INTO m SELECT i, i % 49999 FROM generate_series(1, 50000) g(i)');
    const create = () => assert.rejects(root.ok('CREATE UNIQUE INDEX IF NOT EXISTS q ON m (v)'), /unique/i);
    await Promise.all([create(), create()]);
  });

  for (const fault of ['walk.commit:5!', 'walk.finish:1!']) {
    test(`resume after a crash at ${fault}`, { list: 'test-long' }, async (t) => {
      const { root, restart, crash, untilCleaned } = await start(t);
      const query = 'SELECT id FROM m WHERE v = 2';
      const unsorted = 'index.sort:1+'; // as in a cluster, each commit then has one shard
      await crash(`${fault},${unsorted}`, 'CREATE INDEX by_v ON m (v)');
      await restart(`walk.commit:7!,${unsorted}`); // starting over would need a commit for each of the eight shards
      await eventually(async () => assert.match(String(await root.rows(`EXPLAIN ${query}`)), /by_v/));
      for (const name of names) assert.deepEqual(await root.rows(`EXECUTE AS USER '${name}' (${query})`), [[2]]);
      await crash(fault, 'DROP TABLE m');
      await restart();
      await untilCleaned(2);
    });
  }

  test('a sorted index build resumes in the middle of the shards', { list: 'test-long' }, async (t) => {
    const { server, root, restart, crash } = await start(t);
    await root.all(`CREATE USER TABLE wide (k TEXT); EXECUTE AS ALL USERS (
      INSERT INTO wide SELECT g || repeat('x', 2000) FROM generate_series(1, 100) g)`); // fills two runs
    await crash('walk.commit:2!', 'CREATE INDEX by_k ON wide (k)');
    await restart();
    await eventually(async () =>
      assert.match(String(await root.rows(`EXPLAIN SELECT k FROM wide ORDER BY k LIMIT 1`)), /by_k/),
    );
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems/i);
  });
});
