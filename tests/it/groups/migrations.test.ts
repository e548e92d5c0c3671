// Tests migrations and table locks whose tables have rows or writers in another group. Ann is in group 1.
import assert from 'node:assert/strict';
import { after, before, type TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { addGroup, appliedCommits, type Sharded, startGroups, stopGroups, untilActive } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { shardOf } from '../lib/moves.js';
import { eventually, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const UNAVAILABLE = /group 1 is unavailable/;

describe('migrations in two groups', { concurrency: false }, () => {
  const links = new Links();
  const clock = adjustableClock();
  let cluster: Sharded, zero: Server, one: Server, root: Client, ann: Client, bob: Client;
  before(async () => {
    cluster = await startGroups([1], { 'execution.row_lock_idle_ms': 120_000 }, { env: clock.env }, links);
    await addGroup(cluster, 1, { env: clock.env });
    [[zero], [one]] = cluster.groups;
    root = zero.root();
    [ann, bob] = [await one.createUser('ann', 'dba'), await zero.createUser('bob', 'dba')];
    await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
  });
  after(() => stopGroups(cluster));

  async function begin(t: TestContext, sql: string): Promise<Wire> {
    const wire = await Wire.connect(zero, { user: 'root', password: zero.rootToken() });
    t.after(() => wire.close());
    await wire.rows(`BEGIN; ${sql}`);
    return wire;
  }

  async function whileCutOff(action: () => Promise<void>): Promise<void> {
    links.separate([1], [5]);
    try {
      await action();
    } finally {
      links.heal();
    }
    await untilActive([zero], 1);
  }

  test("a transaction's partial and expression indexes contain the rows of every group", async () => {
    await root.ok('CREATE USER TABLE words (id INT PRIMARY KEY, n INT, word TEXT)');
    await ann.ok("INSERT INTO words SELECT i, i, 'W' || i FROM generate_series(1, 500) i");
    await root.all('BEGIN; CREATE INDEX ON words (lower(word)); COMMIT');
    assert.deepEqual(await ann.rows("SELECT id FROM words WHERE lower(word) = 'w7'"), [[7]]);
    await root.all('BEGIN; CREATE INDEX ON words (n) WHERE n > 3; COMMIT');
    assert.deepEqual(await ann.rows('SELECT id FROM words WHERE n = 7 AND n > 3'), [[7]]);
    await root.fail('BEGIN; CREATE INDEX ON words ((1 / (n - 7))); COMMIT', undefined, /cannot compute the entry/);
  });

  test('the number of dropped columns does not multiply the commits of another group', async () => {
    const columns = Array.from({ length: 20 }, (_, i) => `c${i}`);
    await root.ok(`CREATE USER TABLE wide (id INT PRIMARY KEY, ${columns.map((name) => `${name} INT`)})`);
    await clock.advance({ seconds: 2 }, cluster); // runs the background work of the earlier statements
    const before = await appliedCommits(one);
    await root.all(`BEGIN; ${columns.map((name) => `ALTER TABLE wide DROP ${name}`).join(';')}; COMMIT`);
    await clock.advance({ seconds: 2 }, cluster); // Each scan of the table for dropped values ends with a commit.
    const commits = (await appliedCommits(one)) - before;
    assert.ok(commits <= 10, `${commits} commits`);
  });

  test("a migration's later DROP still finds an incomplete backfill of another group", async () => {
    await root.ok('CREATE USER TABLE names (id INT PRIMARY KEY, unused INT, old TEXT, new TEXT)');
    await bob.ok("INSERT INTO names (id, old) VALUES (1, 'Bob')");
    await ann.ok('UPDATE names SET new = old WHERE true');
    await root.fail('BEGIN; ALTER TABLE names DROP unused; ALTER TABLE names DROP old; COMMIT', undefined, /backfill/);
    assert.equal(await bob.value('SELECT old FROM names'), 'Bob');
  });

  test('LOCK TABLE cannot commit once a cut-off group has released its lock', { list: 'qualify' }, async (t) => {
    const owners = new Map<string, Wire>();
    for (const table of ['l1', 'l2', 'l3', 'l4', 'l5', 'l6']) {
      await root.ok(`CREATE USER TABLE ${table} (id INT PRIMARY KEY)`);
      owners.set(table, await begin(t, `LOCK TABLE ${table}; INSERT INTO ${table} VALUES (1)`));
    }
    await whileCutOff(async () => {
      const commits = [...owners].map(async ([table, owner]) => {
        await ann.ok(`INSERT INTO ${table} VALUES (1)`);
        await assert.rejects(owner.rows('COMMIT'), /40001/);
      });
      await Promise.all(commits);
    });
  });

  test('DDL that needs a cut-off group waits without a lock, and rolls back', { list: 'qualify' }, async (t) => {
    await root.all(`CREATE NAMESPACE app; CREATE DOMAIN app.amount AS INT;
      CREATE USER TABLE app.items (id SERIAL PRIMARY KEY, n app.amount); CREATE INDEX known ON app.items (n);
      CREATE USER TABLE pending (id INT PRIMARY KEY, n INT)`);
    const pending = await eventually(() => begin(t, 'CREATE INDEX ON pending (n)'));
    await whileCutOff(async () => {
      const statements = ['ALTER DOMAIN app.amount ADD CHECK (VALUE > 0)', 'DROP NAMESPACE app CASCADE'];
      const migrations = statements.map((sql) => root.fail5xx(`BEGIN; ${sql}; COMMIT`, UNAVAILABLE));
      for (let i = 0; i < 20; i++) {
        await bob.all('SET lock_timeout = 1; INSERT INTO app.items (n) VALUES (1)');
        await sleep(100); // spreads the writes over the wait
      }
      await Promise.all(migrations);

      await assert.rejects(pending.rows('COMMIT'), UNAVAILABLE);
      const index = (name: string) => `CREATE INDEX IF NOT EXISTS ${name} ON app.items (n)`;
      await root.fail5xx(`BEGIN; ALTER TABLE app.items ADD a INT; ${index('fresh')}; COMMIT`, UNAVAILABLE);
      await root.all(`BEGIN; ALTER TABLE app.items ADD a INT; ${index('known')}; COMMIT`);
    });
  });
});

test("a transaction's partial index cannot miss a row that is written after its lock has expired", async (t) => {
  const server = await Server.start({ config: { 'execution.row_lock_idle_ms': 100 } });
  t.after(() => server.stop());
  const ann = await server.createUser('ann');
  await server.root().ok('CREATE USER TABLE words (id INT PRIMARY KEY, n INT)');
  const migration = await Wire.connect(server, { user: 'root', password: server.rootToken() });
  t.after(() => migration.close());
  await migration.rows('BEGIN; CREATE INDEX ON words (n) WHERE n > 3');
  await ann.ok('INSERT INTO words SELECT i, i FROM generate_series(1, 500) i');
  await assert.rejects(migration.rows('COMMIT'), /40001/);
});
