// Tests a cluster that still has the format of version 0.1.0, and the features that CLUSTER UPGRADE enables in it.
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { hold, replaceableFaults } from '../lib/faults.js';
import { runJob } from '../lib/group_recovery.js';
import { addGroup, type Sharded, startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { preload } from '../lib/preload.js';
import { eventually, sleep } from '../lib/random.js';
import { baselineFormat, makeStorageDir, makeTempDir, Server, serverBinary } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { assertRepaired, createSuspectIndexes, indexStates, NEEDS_UPGRADE, newStatements } from '../lib/upgrade.js';

const LOGOUTS = 10;

describe('a cluster of the previous format', { concurrency: false }, () => {
  const [blocker, backups] = [join(makeTempDir(), 'block'), makeStorageDir()];
  const statements = ['SELECT switch()', ...newStatements(backups, 'public.news', 'keep')];
  /** The restores of data in the new format. */
  const restores = [`RESTORE TABLE public.notes FROM '${backups}/new'`, `RESTORE DATABASE FROM '${backups}/new'`];
  let cluster: Sharded, zero: Server, one: Server, root: Client;
  const assertCompletes = async (client: Client, sql: string) =>
    assert.equal((await runJob(client, sql)).status, 'completed', sql);

  before(async () => {
    cluster = await startGroups([1], {}, baselineFormat);
    [zero] = cluster.groups[0];
    zero.binary = serverBinary;
    await zero.restart();
    [one] = await addGroup(cluster, 1, {
      env: { ...preload('slow_sync.c'), ...replaceableFaults, KL_BLOCK_SYNC: blocker },
    });
    root = zero.root();
    await root.ok("CREATE SHARED TABLE news (id SERIAL PRIMARY KEY, n INT) WITH (ACCESS_LEVEL = 'PUBLIC')");
    await root.all(`CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
      CREATE TRIGGER keep BEFORE UPDATE ON news FOR EACH ROW EXECUTE FUNCTION keep();
      CREATE FUNCTION switch() RETURNS void LANGUAGE plpgsql AS $$ BEGIN SET LOCAL search_path = public; END $$`);
    await zero.createUser('ann');
    await createSuspectIndexes(zero, 1);
    await assertCompletes(root, `BACKUP DATABASE TO '${backups}/old'`);

    const single = await Server.start();
    await single.root().ok('CREATE SHARED TABLE notes (id INT PRIMARY KEY)');
    await assertCompletes(single.root(), `BACKUP DATABASE TO '${backups}/new'`);
    await single.stop();
  });
  after(async () => {
    rmSync(blocker, { force: true });
    await stopGroups(cluster);
  });

  /** Returns the number of commits in which group 1 catches up with logouts that are each followed by a row. */
  async function commitsOfLogouts(): Promise<number> {
    const countSessions = () => root.value("SELECT count(*) FROM system.sessions WHERE user_id = 'ann'");
    const position = async () => {
      await one.root().ok('SELECT count(*) FROM news');
      await sleep(250); // Raft publishes its position periodically
      return Number(await one.root().value('SELECT last_applied_log FROM system.cluster WHERE is_self'));
    };
    const [first, sessions, logouts] = [await position(), await countSessions(), [] as Promise<unknown>[]];
    writeFileSync(blocker, '');
    for (let i = 0; i < LOGOUTS; i++) {
      logouts.push((await zero.login('ann')).post('/v1/api/auth/logout', {})); // waits for group 1
      await eventually(async () => assert.equal(await countSessions(), sessions));
      await root.ok('INSERT INTO news (n) VALUES (1)');
    }
    rmSync(blocker);
    await Promise.all(logouts);
    return (await position()) - first;
  }

  test('rejects the features that need the new format', async () => {
    for (const sql of [...restores, ...statements]) {
      await root.fail(sql, undefined, NEEDS_UPGRADE);
    }
  });

  test('commits a logout before later rows, which an old follower would show to its token', async () => {
    const commits = await commitsOfLogouts();
    assert.ok(commits >= LOGOUTS, `${commits} commits`);
  });

  test('rebuilds partial and expression indexes in every group at CLUSTER UPGRADE', async () => {
    const build = await hold([one], 'index.fill');
    assert.match(await root.message('CLUSTER UPGRADE'), /upgraded from format 26 to 27.*being rebuilt/);
    await build.reached();
    assert.deepEqual(await indexStates(zero), ['lower,building', 'open,building', 'plain,ready', 'sole,ready']);
    const owner = await zero.login('owner');
    assert.deepEqual(await owner.rows('SELECT id FROM public.tasks WHERE n = 1 AND NOT done'), [[1]]);
    await build.release();
    await assertRepaired(zero);
  });

  test('has those features after CLUSTER UPGRADE', async () => {
    const commits = await commitsOfLogouts();
    assert.ok(commits <= LOGOUTS / 2, `${commits} commits`);
    await assertCompletes(root, restores[0]);
    await assertCompletes(root, `VERIFY BACKUP FROM '${backups}/old'`);
    for (const sql of statements.filter((text) => !/^(RESTORE|VERIFY)/.test(text))) {
      await root.ok(sql);
    }
  });

  test('rebuilds those indexes when it restores a backup of the previous format', async () => {
    await root.ok('DROP TABLE tasks');
    const build = await hold([one], 'index.fill');
    const restore = assertCompletes(root, `RESTORE TABLE public.tasks FROM '${backups}/old'`);
    await build.reached();
    await build.release();
    await restore;
    assert.doesNotMatch(String(await indexStates(zero)), /building/);
    await assertRepaired(zero);
  });
});
