// Tests a cluster that still has the format of the previous release, and what CLUSTER UPGRADE enables in it.
import assert from 'node:assert/strict';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { runJob } from '../lib/group_recovery.js';
import { addGroup, appliedCommits, type Sharded, startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { preload } from '../lib/preload.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, makeTempDir, previousFormat, Server, serverBinary } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { NEEDS_UPGRADE, schemaChanges } from '../lib/upgrade.js';

const LOGOUTS = 10;

describe('a cluster of the previous format', { concurrency: false }, () => {
  const [blocker, backups] = [join(makeTempDir(), 'block'), makeStorageDir()];
  const statements = schemaChanges('public.news');
  /** The restores of data in the new format. */
  const restores = [`RESTORE TABLE public.notes FROM '${backups}/new'`, `RESTORE DATABASE FROM '${backups}/new'`];
  let cluster: Sharded, zero: Server, one: Server, root: Client;
  const assertCompletes = async (client: Client, sql: string) =>
    assert.equal((await runJob(client, sql)).status, 'completed', sql);

  before(async () => {
    cluster = await startGroups([1], {}, previousFormat);
    [zero] = cluster.groups[0];
    root = zero.root();
    await eventually(() =>
      root.ok("CREATE SHARED TABLE news (id SERIAL PRIMARY KEY, n INT) WITH (ACCESS_LEVEL = 'PUBLIC')"),
    );
    zero.binary = serverBinary;
    await zero.restart();
    [one] = await addGroup(cluster, 1, { env: { ...preload('slow_sync.c'), KL_BLOCK_SYNC: blocker } });
    root = zero.root();
    await zero.createUser('ann');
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
      return await appliedCommits(one);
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

  test('rejects schema changes and newer backups in every group', async () => {
    for (const sql of [...restores, ...statements]) {
      assert.match((await root.fail(sql, undefined, NEEDS_UPGRADE)).hint!, /run CLUSTER UPGRADE/);
    }
    await one.root().fail(statements[0], undefined, NEEDS_UPGRADE);
  });

  test('accepts writes, and changes of accounts, tokens and privileges', async () => {
    const bob = await zero.createUser('bob');
    await bob.ok("CREATE TOKEN 'helper'");
    await root.ok('INSERT INTO news (n) VALUES (0)');
    await root.ok('REVOKE SELECT ON news FROM PUBLIC, authenticated');
    await bob.fail('SELECT n FROM public.news', 'PERMISSION_DENIED');
    await root.ok('GRANT SELECT ON news TO authenticated');
    assert.deepEqual(await bob.rows('SELECT n FROM public.news'), [[0]]);
    await root.ok("DROP USER 'bob'");
  });

  test('writes backups in that format', async () => {
    assert.equal(JSON.parse(readFileSync(`${backups}/old/backup.json`, 'utf8')).format, 28);
    await assertCompletes(root, `VERIFY BACKUP FROM '${backups}/old'`);
  });

  test('commits logouts together with later rows', async () => {
    const commits = await commitsOfLogouts();
    assert.ok(commits <= LOGOUTS / 2, `${commits} commits`);
  });

  test('accepts the rejected statements after CLUSTER UPGRADE', async () => {
    assert.match(await root.message('CLUSTER UPGRADE'), /upgraded from format 28 to 29/);
    await assertCompletes(root, restores[0]);
    for (const sql of statements) {
      await root.all(sql);
    }
  });

  test('enforces the NAMESPACE of a token in both groups', async () => {
    await root.all('CREATE NAMESPACE near; CREATE USER TABLE near.u (id INT); CREATE USER TABLE public.far (id INT)');
    const token = await Agent.create(await one.login('ann'), 'near', "SCOPE = 'read, write', NAMESPACE = 'near'");
    for (const agent of [token.at(zero), token.at(one)]) {
      await agent.write('INSERT INTO u VALUES (1)');
      await assert.rejects(agent.write('INSERT INTO public.far VALUES (1)'), /only namespace near/);
    }
  });
});
