// Tests the statements that work in every group. Ann's shard is in group 1, and Bob's is in group 0.
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { after, before } from 'node:test';
import { addGroup, type Sharded, startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';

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
    });
  const countFiles = () =>
    readdirSync(String(cluster.config['storage.local_url']), { recursive: true }).filter((name) =>
      String(name).endsWith('.parquet'),
    ).length;

  test('a write for all users runs once in each group, and reports where a group has failed', async () => {
    await create('a.filled');
    const update = (value: string) => `EXECUTE AS ALL USERS (UPDATE a.filled SET n = ${value} WHERE TRUE)`;
    const values = async () =>
      String(await root.rows('EXECUTE AS ALL USERS (SELECT n FROM a.filled ORDER BY _user, id)'));
    assert.match((await ann.ok(update('n + 10'))).message!, /Updated 4 row/);
    assert.equal(await values(), '11,11,7,11');
    await root.fail(update('body::int'), undefined, /for user "ann"/);
    assert.equal(await values(), '11,11,7,1');
    const jobs = "SELECT exception_trace FROM system.jobs WHERE job_type = 'all_users' AND status = 'failed'";
    assert.match(String(await root.value(jobs)), /unchanged: _user > '' in group 1$/);
    await root.ok('EXECUTE AS ALL USERS (INSERT INTO a.filled (id) SELECT 9)');
    assert.equal(Number(await ann.value('SELECT count(*) FROM a.filled WHERE id = 9')), 1);
  });

  test('a write for all users is not repeated after both groups have crashed', { list: 'qualify' }, async () => {
    await create('a.resumed');
    await one.kill();
    // Only an INSERT starts while a group is offline.
    const sql = `EXECUTE AS ALL USERS (INSERT INTO a.resumed (id, n)
      SELECT 10 + (random() * 1e9)::int, 2 WHERE current_user <> 'root')`;
    const sent = root.sql(sql).catch(() => undefined);
    await eventually(async () => assert.equal(await bob.value('SELECT max(n) FROM a.resumed'), 2));
    await zero.kill();
    await Promise.all([sent, zero.restart(), one.restart()]);
    const job = "SELECT status, message, exception_trace FROM system.jobs WHERE parameters::text LIKE '%a.resumed%'";
    await eventually(async () => assert.deepEqual(await root.rows(job), [['completed', 'Wrote 2 row(s)', null]]));
    assert.deepEqual(await root.rows('EXECUTE AS ALL USERS (SELECT n FROM a.resumed WHERE id >= 10)'), [[2], [2]]);
  });

  test('a table is not dropped after a query that may have missed a dropped user in another group', async () => {
    await create('a.checked');
    await root.all("CREATE USER 'departed' WITH PASSWORD 'Long-Enough-7!' ROLE user; DROP USER 'departed'");
    const sql = 'EXECUTE AS ALL USERS (SELECT count(*) FROM a.checked); DROP TABLE a.checked';
    await root.fail(sql, undefined, /dropped users/);
    await root.ok('DROP TABLE a.checked');
  });

  test("a backfill of one group's partition prevents a drop until it is repeated or dismissed", async () => {
    await create('a.partial');
    const fill = 'UPDATE a.partial SET n = id WHERE TRUE';
    for (const repair of ['ALTER TABLE a.partial DISMISS BACKFILL', `EXECUTE AS ALL USERS (${fill})`]) {
      await ann.ok(fill);
      await root.fail('DROP TABLE a.partial', undefined, /has not covered all users/);
      await ann.ok(repair);
      await root.all('BEGIN; DROP TABLE a.partial; ROLLBACK');
    }
    await root.ok('DROP TABLE a.partial');
  });

  test("CREATE TABLE AS copies a USER table only if no group has another user's rows", async () => {
    await create('a.original');
    const copy = 'CREATE USER TABLE a.duplicate AS SELECT id FROM a.original';
    await bob.fail(copy, undefined, /other users have rows/);
    await bob.ok('DELETE FROM a.original WHERE TRUE');
    await ann.ok(copy);
    assert.equal(Number(await ann.value('SELECT count(*) FROM a.duplicate')), 3);
  });

  test('FLUSH, COMPACT and DROP TABLE reach every group', async () => {
    await create('a.cold');
    await untilJob(await startJob('STORAGE FLUSH TABLE a.cold'), /^completed.*\(3 rows, 1 files\) in group 1/);
    assert.equal(countFiles(), 2);
    await untilJob(await startJob('STORAGE FLUSH TABLE a.cold'), /^skipped/);
    await untilJob(await startJob('STORAGE COMPACT TABLE a.cold'), /^completed.*in group 1/);
    assert.equal(await ann.value('SELECT count(*) FROM a.cold'), '3');
    await root.ok('DROP TABLE a.cold');
    await eventually(() => assert.equal(countFiles(), 0));
  });

  test('an index covers the rows of every group', async () => {
    await create('a.indexed');
    await root.fail('CREATE UNIQUE INDEX ON a.indexed (n)', undefined, /could not create unique index/);
    await one.root().ok('CREATE INDEX by_n ON a.indexed (n)');
    const query = 'SELECT id FROM a.indexed WHERE n = -3';
    assert.match(String(await ann.rows(`EXPLAIN ${query}`)), /by_n/);
    assert.deepEqual(await ann.rows(query), [[3]]);
    await root.ok('DROP INDEX a.by_n');
  });

  test('constraints are validated in every group, with and without a transaction', async () => {
    await create('a.checked');
    await root.all("CREATE USER TABLE a.parent (id INT PRIMARY KEY); CREATE TYPE a.digit AS ENUM ('1')");
    await Promise.all([ann, bob].map((user) => user.ok('INSERT INTO a.parent VALUES (1)')));
    const changes = [
      ['ADD CHECK (n > 0)', /is violated by some row/],
      ['ALTER body SET NOT NULL', /contains NULL values/],
      ['ALTER body TYPE VARCHAR(2)', /a value does not fit/],
      ['ALTER body TYPE a.digit USING body::a.digit', /a value does not fit/],
      ['ALTER body TYPE INT USING body::INT', /a value does not fit/],
      ['ADD FOREIGN KEY (n) REFERENCES a.parent', /violates foreign key/],
      ['ADD UNIQUE (n)', /could not create unique index/],
    ] as const;
    for (const [change, error] of changes) {
      await root.fail(`ALTER TABLE a.checked ${change}`, undefined, error);
      await root.fail(`BEGIN; ALTER TABLE a.checked ${change}; COMMIT`, undefined, error);
      await ann.ok('UPDATE a.checked SET n = n - 1 WHERE id = 3');
    }
    await ann.ok('DELETE FROM a.checked WHERE id > 1');
    await root.ok(`ALTER TABLE a.checked ${changes[0][0]}`);
    await root.ok(`ALTER TABLE a.checked ${changes.slice(4).map(([change]) => change)}`);
    await ann.fail('INSERT INTO a.checked VALUES (2, 1, 1)', undefined, /duplicate|unique/i);
    await ann.fail('DELETE FROM a.parent WHERE id = 1', undefined, /foreign key/);
    await bob.ok('DELETE FROM a.checked WHERE TRUE');
    await root.fail('ALTER TABLE a.checked ADD COLUMN required INT NOT NULL', undefined, /NOT NULL/);
  });

  test('a rename or a drop finds the rows that it would lose in another group', async () => {
    await root.ok('CREATE USER TABLE sealed.notes (id INT PRIMARY KEY, body ENCRYPTED)');
    await ann.ok("INSERT INTO sealed.notes VALUES (1, decode('01' || repeat('00', 108), 'hex'))");
    await root.fail('ALTER TABLE sealed.notes RENAME body TO content', undefined, /ENCRYPTED values/);
    await root.fail('BEGIN; ALTER TABLE sealed.notes RENAME TO other; COMMIT', undefined, /ENCRYPTED values/);
    await ann.ok('UPDATE sealed.notes SET body = NULL WHERE TRUE');
    await root.ok('ALTER TABLE sealed.notes RENAME body TO content');
    await root.fail('DROP NAMESPACE sealed', undefined, /other accounts have rows/);
    await root.ok('DROP NAMESPACE sealed CASCADE');
  });

  test("a type change keeps an added column's default while a row in another group has it", async () => {
    await create('a.late');
    await untilJob(await startJob('STORAGE FLUSH TABLE a.late'), /^completed/);
    await ann.ok('INSERT INTO a.late (id) VALUES (4)');
    await root.all("ALTER TABLE a.late ADD c TEXT DEFAULT 'none'; ALTER TABLE a.late ALTER c DROP DEFAULT");
    const fill = "UPDATE a.late SET c = '7' WHERE TRUE";
    const change = 'ALTER TABLE a.late ALTER c TYPE INT USING c::INT';
    await bob.ok(fill);
    await root.fail(change, undefined, /a value does not fit/);
    await ann.ok(`${fill} AND id < 4`); // leaves only the hot row
    await root.fail(change, undefined, /a value does not fit/);
    await root.fail(`BEGIN; ${change}; COMMIT`, undefined, /a value does not fit/);
    await ann.ok(fill);
    await root.ok(change);
    assert.equal(await ann.value('SELECT min(c) FROM a.late'), 7);
    await root.ok('ALTER TABLE a.late DISMISS BACKFILL');
    await root.ok('DROP TABLE a.late');
    await eventually(() => assert.equal(countFiles(), 0));
  });

  test('a transaction indexes the table that it creates', async () => {
    await ann.all(`BEGIN; CREATE USER TABLE a.fresh (id INT NOT NULL, n INT); ALTER TABLE a.fresh ADD PRIMARY KEY (id);
      CREATE UNIQUE INDEX ON a.fresh (n); COMMIT`);
    await ann.fail('INSERT INTO a.fresh VALUES (1, 1), (2, 1)', undefined, /duplicate|unique/i);
  });

  test("CREATE TABLE AS inserts its rows in the user's group, and TRUNCATE deletes them", async () => {
    await root.ok('CREATE SHARED TABLE a.source AS SELECT * FROM (VALUES (1, 1), (2, 1), (3, 3)) AS v(id, n)');
    assert.equal((await ann.ok('CREATE USER TABLE a.copy AS SELECT * FROM a.source WHERE n = 1')).row_count, 2);
    assert.deepEqual(await ann.rows('SELECT id FROM a.copy ORDER BY id'), [[1], [2]]);
    await ann.fail('CREATE USER TABLE IF NOT EXISTS a.copy AS SELECT 1 AS id', undefined, /IF NOT EXISTS/);
    await ann.fail('CREATE USER TABLE a.ranks AS SELECT 1 / (n - 1) AS r FROM a.source', undefined, /by zero/);
    await ann.ok('CREATE USER TABLE a.ranks AS SELECT rank() OVER (ORDER BY n) AS r FROM a.source');
    assert.equal(await ann.value('SELECT count(*) FROM a.ranks'), '3');
    await ann.ok('TRUNCATE a.copy');
    assert.deepEqual(await ann.rows('SELECT id FROM a.copy'), []);
  });

  test('a temporary table lasts as long as its connection to another group', { list: 'qualify' }, async () => {
    const [kept, closed] = await Promise.all([0, 1].map(() => Wire.connect(one, { user: 'ann', password: PASSWORD })));
    for (const wire of [kept, closed]) {
      await wire.rows('CREATE TEMPORARY TABLE scratch (id INT PRIMARY KEY)');
      await wire.rows('INSERT INTO scratch VALUES (1)');
    }
    await closed.close();
    const cleanups = "SELECT status FROM system.jobs WHERE parameters LIKE '%scratch%'";
    await eventually(async () => assert.deepEqual(await root.rows(cleanups), [['completed']]));
    assert.deepEqual(await kept.rows('SELECT id FROM scratch'), [['1']]);
  });

  test('a task waits for a busy or offline group, enforces its constraint, and survives restarts', {
    list: 'qualify',
  }, async () => {
    await create('a.late');
    const [two] = await addGroup(cluster, 1, { env: { KALAMDB_FAULT: 'task.run:1=' } });
    const altering = root.ok('ALTER TABLE a.late ADD CHECK (n < 10)');
    const flush = await startJob('STORAGE FLUSH TABLE a.late');
    const violation = 'INSERT INTO a.late (id, n) VALUES (9, 10)';
    await eventually(() =>
      ann.fail(`BEGIN; ${violation}; DELETE FROM a.late WHERE id = 9; COMMIT`, undefined, /is violated/),
    );
    await one.restart();
    await eventually(() => ann.fail(violation, undefined, /is violated/));
    await ann.fail(`BEGIN; SAVEPOINT s; ${violation}; COMMIT`, undefined, /is violated/);
    two.arm('');
    await two.kill();
    await two.start();
    await altering;
    await untilJob(flush, /^completed/);

    await two.kill();
    const [compact, killed] = [
      await startJob('STORAGE COMPACT TABLE a.late'),
      await startJob('STORAGE FLUSH TABLE a.late'),
    ];
    await one.root().ok(`KILL JOB '${killed}'`);
    await zero.restart();
    await two.start();
    await untilJob(compact, /^completed.*in group 2/);
    await untilJob(killed, /^cancelled/);
    await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 2`);
  });
});
