// Tests scheduled jobs across changes of leader, and with two Raft groups.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { awaitRuns, CREATE_STARTS, deactivate, inTwoHours, problemsOf, schedule, SLOW_COMMAND } from '../lib/cron.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { test } from '../lib/test.js';

test('no run repeats after the leader fails', async (t) => {
  const clock = adjustableClock();
  const nodes = await startCluster({ env: clock.env });
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop())));
  let root = (await findLeader(nodes)).root();
  await root.all(CREATE_STARTS);
  const job = await schedule(root, 'daily', SLOW_COMMAND, inTwoHours());
  const assertOneStart = async () => assert.equal((await root.rows('SELECT 1 FROM starts')).length, 1);
  clock.set(3);
  await eventually(assertOneStart);

  // The leadership may have moved since the cluster started.
  const leader = await findLeader(nodes);
  const others = nodes.filter((node) => node !== leader);
  await leader.kill();
  root = (await findLeader(others)).root();
  assert.match(await awaitRuns(root, job, 'failed'), /interrupted/);
  await awaitRuns(root, await eventually(() => schedule(root, 'control', 'SELECT 1')), 'succeeded');
  await assertOneStart();
  for (const node of others) {
    await eventually(async () => assert.equal((await problemsOf(node.root(), 'daily')).length, 1));
  }
});

test('each run has at most one effect while the leadership moves', { list: 'qualify' }, async (t) => {
  const nodes = await startCluster({});
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const root = (await findLeader(nodes)).root();
  await root.all('CREATE EXTENSION pg_cron; CREATE SHARED TABLE effects (run BIGINT)');
  const command = "INSERT INTO effects SELECT max(runid) FROM cron.job_run_details WHERE pg_sleep(0.1)::TEXT = ''";
  const job = await schedule(root, 'tick', command);
  for (let round = 1; round <= 6; round++) {
    await makeLeader(nodes[round % 3]);
    await awaitRuns(root, job, 'succeeded', 2 * round);
  }
  await deactivate(root, job);

  const running = "SELECT 1 FROM cron.job_run_details WHERE status = 'running'";
  await eventually(async () => assert.deepEqual(await root.rows(running), []));
  assert.deepEqual(await root.rows('SELECT run FROM effects GROUP BY run HAVING count(*) > 1'), []);
  const seconds = "SELECT 1 FROM cron.job_run_details GROUP BY date_trunc('second', start_time) HAVING count(*) > 1";
  assert.deepEqual(await root.rows(seconds), []);
});

test('jobs reach the users of both groups', async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const [zero, root] = cluster.groups.map(([node]) => node.root());
  await root.all(`CREATE EXTENSION pg_cron; CREATE USER 'ann'; CREATE USER 'bob';
    CREATE USER TABLE notes (id INT); CREATE USER TABLE ticks (n INT)`);
  for (const [group, user] of ['ann', 'bob'].entries()) {
    const shard = await shardOf(zero, user);
    await eventually(() => zero.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`));
    await root.ok(`EXECUTE AS USER '${user}' (INSERT INTO notes VALUES (1), (2))`);
  }

  const all = await schedule(root, 'all', 'EXECUTE AS ALL USERS (DELETE FROM notes WHERE id = 1)');
  const remote = await schedule(root, 'remote', "EXECUTE AS USER 'bob' (INSERT INTO ticks VALUES (1))");
  const broken = await schedule(root, 'broken', "EXECUTE AS USER 'bob' (UPDATE notes SET id = id / 0 WHERE true)");
  assert.equal(await awaitRuns(root, all, 'succeeded'), 'DELETE 2');
  assert.equal(await awaitRuns(root, remote, 'succeeded'), 'INSERT 0 1');
  assert.match(await awaitRuns(root, broken, 'failed'), /division by zero/);
  assert.equal((await problemsOf(zero, 'broken')).length, 1);

  await deactivate(root, remote);
  await eventually(async () => {
    const runs = await root.rows(`SELECT status FROM cron.job_run_details WHERE jobid = ${remote}`);
    assert.deepEqual(runs, await root.rows("EXECUTE AS USER 'bob' (SELECT 'succeeded' FROM ticks)"));
  });
});
