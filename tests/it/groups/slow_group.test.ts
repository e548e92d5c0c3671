// Tests that a slow, silent or absent group delays only the work that needs it. Ann is in group 1, and Bob in group 0.
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { masterKey } from '../lib/encryption.js';
import {
  addGroup,
  appliedCommits,
  type Sharded,
  startGroups,
  stopGroups,
  through,
  untilActive,
} from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { shardOf } from '../lib/moves.js';
import { preload } from '../lib/preload.js';
import { eventually, sleep } from '../lib/random.js';
import { createSmallShard } from '../lib/rebalancing.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const PAUSE_MAX_MS = 8000;

/** Runs an action while a user writes to a table, and checks that no write waits long. */
async function whileWriting(user: Client, table: string, action: () => Promise<unknown>): Promise<void> {
  let [isDone, longestMs] = [false, 0];
  const write = async () => {
    while (!isDone) {
      const since = performance.now();
      await user.ok(`INSERT INTO ${table} (n) VALUES (1)`);
      longestMs = Math.max(longestMs, performance.now() - since);
      await sleep(50); // keeps the load light
    }
  };
  await Promise.all([write(), action().finally(() => (isDone = true))]);
  assert.ok(longestMs < PAUSE_MAX_MS, `a write took ${longestMs} ms`);
}

describe('a slow group', { concurrency: false }, () => {
  const blocker = join(makeTempDir(), 'block');
  let cluster: Sharded, zero: Server, one: Server, root: Client, ann: Client, bob: Client;
  before(async () => {
    const config = { 'cluster.move_bytes_per_sec': 1 << 20, 'execution.row_lock_idle_ms': 120_000 };
    cluster = await startGroups([1], config);
    [one] = await addGroup(cluster, 1, { env: { ...preload('slow_sync.c'), KL_BLOCK_SYNC: blocker } });
    [zero] = cluster.groups[0];
    root = zero.root();
    [ann, bob] = [await one.createUser('ann', 'dba'), await zero.createUser('bob', 'dba')];
    await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
    await root.ok("CREATE SHARED TABLE news (body TEXT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC')");
  });
  after(async () => {
    unblockDisk();
    await stopGroups(cluster);
  });

  const blockDisk = () => writeFileSync(blocker, '');
  const unblockDisk = () => rmSync(blocker, { force: true });
  /** Waits until group 1 has all global data. */
  const catchUp = () => eventually(() => one.root().ok('SELECT count(*) FROM news'));
  const problems = async (node: Server) =>
    (await node.root().rows("SELECT concat_ws(': ', problem, subject) FROM system.problems")).flat();
  const untilProblem = (node: Server, problem: string, exists = true) =>
    eventually(async () => assert.equal((await problems(node)).includes(problem), exists, problem));
  const untilWaiting = (node: Server) =>
    eventually(async () => assert.notEqual(await node.root().value('SELECT count(*) FROM system.lock_waits'), '0'));

  async function begin(t: TestContext, node: Server, user: string, sql: string): Promise<Wire> {
    const wire = await Wire.connect(node, { user, password: user === 'root' ? node.rootToken() : PASSWORD });
    t.after(() => wire.close());
    await wire.rows('BEGIN');
    await wire.rows(sql);
    return wire;
  }

  test('logins, logouts and messages share the commits of a group that is behind', async () => {
    const names = Array.from({ length: 20 }, (_, i) => `guest${i}`);
    await root.all(names.map((name) => `CREATE USER ${name} WITH PASSWORD '${PASSWORD}'`).join(';'));
    await catchUp();
    const before = await appliedCommits(one);
    const logouts = [];
    blockDisk();
    for (const name of names) {
      const guest = await zero.login(name, PASSWORD);
      logouts.push(guest.post('/v1/api/auth/logout', {})); // Its response waits for group 1.
      await eventually(async () => assert.equal((await guest.sql('SELECT 1')).http, 401));
      await root.ok('INSERT INTO news VALUES ($1)', [name]);
    }
    unblockDisk();
    await Promise.all(logouts);
    assert.equal(await one.root().value('SELECT count(*) FROM news'), '20');
    const commits = (await appliedCommits(one)) - before;
    assert.ok(commits <= 5, `${commits} commits`);
  });

  test('merged changes of accounts end sessions before later rows arrive', async () => {
    const [cat, dan, eve] = [await one.createUser('cat'), await one.createUser('dan'), await one.createUser('eve')];
    const sockets = [];
    for (const user of [cat, dan, eve]) {
      await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, user.user)} TO GROUP 1`);
      const socket = await Socket.open(user);
      socket.subscribe('s', "SELECT body FROM news WHERE body LIKE 'after %'");
      await socket.take(1, 's');
      await user.ok('SELECT 1'); // caches the token
      sockets.push(socket);
    }

    // These statements return only after group 1 has applied them, so each is awaited in group 0.
    const pending: Promise<unknown>[] = [];
    const untilTrue = (sql: string) => eventually(async () => assert.equal(await root.value(sql), true));
    blockDisk();
    await root.ok("INSERT INTO news VALUES ('occupies the feed')");
    for (const role of ['service', 'user']) {
      pending.push(root.ok(`ALTER USER cat SET ROLE '${role}'`));
      await untilTrue(`SELECT role = '${role}' FROM system.users WHERE user_id = 'cat'`);
    }
    await root.ok("INSERT INTO news VALUES ('after cat')");
    pending.push(through(zero, dan).post('/v1/api/auth/logout', {}));
    await untilTrue("SELECT count(*) = 0 FROM system.sessions WHERE user_id = 'dan'");
    await zero.login('eve');
    await root.ok("INSERT INTO news VALUES ('after cat and dan')");
    unblockDisk();
    await Promise.all(pending);

    await sockets[2].find((m) => m.type === 'change' && JSON.stringify(m).includes('and dan'));
    await sockets[2].close();
    for (const [i, user] of [cat, dan].entries()) {
      assert.equal((await user.sql('SELECT 1')).http, 401);
      assert.doesNotMatch(JSON.stringify(sockets[i].messages), new RegExp(`(after|and) ${user.user}`));
      sockets[i].drop();
    }
  });

  test('a small shard is moved in several pages', async () => {
    const fay = await createSmallShard(zero);
    const [shard, before] = [await shardOf(root, 'fay'), await appliedCommits(one)];
    await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
    // The last commit can follow the statement's response.
    await eventually(async () => {
      const commits = (await appliedCommits(one)) - before;
      assert.ok(commits >= 9, `${commits} commits for seven pages, and the start and the end of the move`);
    });
    assert.equal(await fay.value('SELECT count(*) FROM files'), '800');
  });

  test('a migration that waits for a transaction in one group lets the others write', async (t) => {
    await root.ok('CREATE USER TABLE waits (id SERIAL PRIMARY KEY, n INT)');
    const insert = 'INSERT INTO waits (n) VALUES (1)';
    const inOne = await begin(t, one, 'ann', insert);
    const migration = root.all('BEGIN; ALTER TABLE waits ADD a INT; COMMIT');
    await untilWaiting(one);
    const inZero = await begin(t, zero, 'bob', insert);

    await inOne.rows('COMMIT');
    await untilWaiting(zero);
    await ann.ok(insert);
    await inZero.rows('COMMIT');
    await migration;
    assert.deepEqual(await ann.rows('SELECT a FROM waits'), [[null], [null]]);
  });

  test('a long wait for a table lock is a problem', { list: 'test-long' }, async (t) => {
    await root.ok('CREATE USER TABLE held (id INT PRIMARY KEY)');
    const migration = await begin(t, zero, 'root', 'ALTER TABLE held ADD a INT');
    const inserted = ann.ok('INSERT INTO held VALUES (1)');
    await untilProblem(one, 'table_locked');
    assert.ok((await scrape(one.url)).get('table_lock_wait_seconds') >= 5);
    await migration.rows('COMMIT');
    await inserted;
    await untilProblem(one, 'table_locked', false);
  });

  const faults = [
    { name: 'slow', problem: 'feed_behind', start: blockDisk, end: unblockDisk },
    {
      name: 'silent',
      problem: 'server_away',
      start: () => process.kill(one.pid, 'SIGSTOP'),
      end: () => process.kill(one.pid, 'SIGCONT'),
    },
    { name: 'absent', problem: 'server_away', start: () => one.kill(), end: () => one.start() },
  ];
  for (const { name, problem, start, end } of faults) {
    test(`a migration rolls back if a group is ${name}, and other DDL succeeds`, { list: 'qualify' }, async (t) => {
      const table = `while_${name}`;
      await root.ok(`CREATE USER TABLE ${table} (id SERIAL PRIMARY KEY, n INT)`);
      const change = `ALTER TABLE ${table} ADD CONSTRAINT small CHECK (n < 10)`;
      const unavailable = /group 1 is unavailable/;
      const migration = await begin(t, zero, 'root', `${change}; CREATE UNIQUE INDEX ON ${table} (id, n)`);
      await start();
      try {
        await whileWriting(bob, table, async () => {
          await assert.rejects(migration.rows('COMMIT'), unavailable);
          await untilProblem(zero, `${problem}: group 1`);
          await Promise.all(
            [change, `BEGIN; ${change}; COMMIT`, `CREATE INDEX ON ${table} (n)`].map((sql) =>
              root.fail5xx(sql, unavailable),
            ),
          );
          await root.fail5xx(`BEGIN; ALTER TABLE ${table} ADD lost INT; ${change}; COMMIT`, unavailable);
          await root.all(`BEGIN; REVOKE DELETE ON ${table} FROM PUBLIC; ALTER TABLE ${table} ADD kept INT;
            ALTER TABLE ${table} ADD CHECK (n > 0) NOT VALID; COMMIT`);
        });
      } finally {
        await end();
      }

      await untilActive([zero], 1);
      await catchUp();
      await untilProblem(zero, `${problem}: group 1`, false);
      for (const user of [ann, bob]) {
        const insert = `INSERT INTO ${table} (id, n) VALUES (-1, 10) RETURNING *`;
        const [row] = await eventually(() => user.objects(insert));
        assert.deepEqual(Object.keys(row), ['id', 'n', 'kept', '_seq', '_deleted']);
        await user.fail(`INSERT INTO ${table} (n) VALUES (0)`, undefined, /check constraint/);
      }
      await bob.ok(`DELETE FROM ${table} WHERE n = 10`);
      await root.fail(change, undefined, /is violated by some row/);
    });
  }

  // The feed has the reservation of the index, the task, the commit and the end of the task.
  for (const fault of ['task.run:1!', ...[1, 2, 3, 4].flatMap((n) => [`groups.feed:${n}=`, `groups.feed:${n}!`])]) {
    test(`all groups end with one schema after the fault ${fault}`, { list: 'qualify' }, async () => {
      const table = `step_${Buffer.from(fault).toString('hex')}`;
      await root.ok(`CREATE USER TABLE ${table} (id SERIAL PRIMARY KEY, n INT)`);
      await ann.ok(`INSERT INTO ${table} (n) VALUES (1)`);
      const restartWith = async (faults: string) => {
        one.arm(faults);
        await one.kill();
        await one.start();
        await eventually(() => root.all('BEGIN; ALTER TABLE probe ALTER id SET NOT NULL; ROLLBACK'));
      };
      await root.ok('CREATE USER TABLE IF NOT EXISTS probe (id INT)');
      // The cleanup after an earlier failed migration runs a task too, and would reach the fault point first.
      const unfinished = 'SELECT job_type FROM system.jobs WHERE finished_at IS NULL';
      await eventually(async () => assert.deepEqual(await root.rows(unfinished), []));
      await sleep(1000); // the removal of that task follows, and is a feed entry
      await catchUp();
      await restartWith(fault);

      const { error } = await root.sql(`BEGIN; ALTER TABLE ${table} ADD CHECK (n < 10);
        CREATE UNIQUE INDEX ON ${table} (n); COMMIT`);
      assert.match(error?.message ?? 'committed', /^committed$|group 1 is unavailable/);
      assert.match(one.log(), /fault point/);
      const violations = [1, 10].map((n) => `INSERT INTO ${table} (n) VALUES (${n})`);
      if (one.alive()) {
        await ann.sql(violations.join(';')); // succeeds only if the migration has failed
      }
      await restartWith('');
      await catchUp();

      if (error === undefined) {
        assert.deepEqual(await ann.rows(`SELECT n FROM ${table}`), [[1]]);
      }
      await bob.ok(violations[0]);
      for (const user of [ann, bob]) {
        for (const sql of violations) {
          await eventually<unknown>(() => (error ? user.ok(sql) : user.fail(sql, undefined, /violates|duplicate/i)));
        }
      }
    });
  }

  test('a migration holds no lock while it waits for a group that has just failed', { list: 'qualify' }, async () => {
    await root.ok('CREATE USER TABLE early (id SERIAL PRIMARY KEY, n INT)');
    await one.kill();
    const migration = root.fail5xx('BEGIN; ALTER TABLE early ADD CHECK (n > 0); COMMIT', /group 1 is unavailable/);
    for (let i = 0; i < 20; i++) {
      await bob.all('SET lock_timeout = 1; INSERT INTO early (n) VALUES (1)');
      await sleep(100); // spreads the writes over the wait
    }
    await migration;

    // Once its transaction has a lock, a statement does not wait for the offline group at all.
    const since = performance.now();
    await root.fail5xx('ALTER TABLE early ADD rating INT CHECK (rating > 0)', /group 1 is unavailable/);
    assert.ok(performance.now() - since < 4000);
    await one.start();
    await untilActive([zero], 1);
  });

  test('LOCK TABLE fails rather than skip a group that is online but slow', { list: 'qualify' }, async () => {
    await root.ok('CREATE USER TABLE exclusive (id INT PRIMARY KEY)');
    blockDisk();
    const inserted = ann.sql('INSERT INTO exclusive VALUES (1)');
    try {
      await root.ok("INSERT INTO news VALUES ('not yet in group 1')");
      await untilProblem(one, 'feed_behind: group 1');
      await root.fail5xx('BEGIN; LOCK TABLE exclusive; COMMIT', /group 1 is unavailable/);
    } finally {
      unblockDisk();
      await inserted;
    }
  });

  test('a group that falls silent during migrations does not stop a third one', { list: 'qualify' }, async () => {
    const [two] = await addGroup(cluster);
    await root.all('CREATE USER TABLE x (id SERIAL PRIMARY KEY, n INT); CREATE USER TABLE y (id INT PRIMARY KEY)');
    await two.pause();
    try {
      await whileWriting(ann, 'x', async () => {
        const migration = 'BEGIN; ALTER TABLE x ADD a INT; ALTER TABLE y ADD a INT; ALTER TABLE x ADD CHECK (n > 0)';
        await root.fail5xx(`${migration}; COMMIT`, /group 2 is unavailable/);
        await root.all('BEGIN; ALTER TABLE x ADD a INT; ALTER TABLE y ADD a INT; COMMIT');
      });
    } finally {
      process.kill(two.pid, 'SIGCONT');
    }
  });
});

test('with encryption, new accounts share the commits of a group that is behind', async (t) => {
  const blocker = join(makeTempDir(), 'block');
  const cluster = await startGroups([1], { 'encryption.master_key': masterKey('a') });
  t.after(() => stopGroups(cluster));
  const [one] = await addGroup(cluster, 1, { env: { ...preload('slow_sync.c'), KL_BLOCK_SYNC: blocker } });
  const root = cluster.groups[0][0].root();
  const before = await appliedCommits(one);
  const pending = [];
  writeFileSync(blocker, '');
  for (let i = 0; i < 20; i++) {
    pending.push(root.ok(`CREATE USER guest${i} WITH PASSWORD '${PASSWORD}'`));
    const exists = `SELECT count(*) FROM system.users WHERE user_id = 'guest${i}'`;
    await eventually(async () => assert.equal(await root.value(exists), '1'));
  }
  rmSync(blocker);
  await Promise.all(pending);
  await one.login('guest19', PASSWORD);
  const commits = (await appliedCommits(one)) - before;
  assert.ok(commits <= 8, `${commits} commits`);
});
