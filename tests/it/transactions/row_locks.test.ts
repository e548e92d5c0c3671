// Tests row locks: which statements wait for each other, SKIP LOCKED, and contended workloads that must not fail.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach } from 'node:test';
import { flush } from '../lib/cold.js';
import { Agent } from '../lib/mcp.js';
import { eventually, scaled } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, hasMovingShards, test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let a: Wire, b: Wire, c: Wire;
const opened: Wire[] = [];
async function connect(user = 'admin', to = server): Promise<Wire> {
  const wire = await Wire.connect(to, { user });
  opened.push(wire);
  return wire;
}
const column = async (wire: Wire, sql: string) => (await wire.rows(sql)).map(([value]) => value).join();
const isLocked = async (sql: string) => (await c.exec(`${sql} NOWAIT`)).includes('E 55P03');

/** Returns once `n` statements are waiting. The pending results are wrapped, so that they are not awaited. */
async function waiting<T>(result: Promise<T>, n = 1): Promise<{ result: Promise<T> }> {
  // system.queries may omit a statement that waits in another group.
  const count = hasMovingShards
    ? 'SELECT count(DISTINCT waiting_id) FROM system.lock_waits WHERE waited_ms >= 5'
    : "SELECT count(*) FROM system.queries WHERE state = 'waiting' AND age_ms >= 5";
  await eventually(async () => assert.deepEqual(await server.root().rows(count), [[`${n}`]]));
  return { result };
}

before(async () => {
  server = await Server.start({ config: { 'postgres.max_connections_per_user': 0 } });
  await Promise.all([server.createUser('admin', 'dba'), server.createUser('alice'), server.createUser('bob')]);
  await server.root().all(`CREATE TABLE jobs (id INT PRIMARY KEY, state TEXT, code TEXT UNIQUE, n INT);
    CREATE INDEX ON jobs (state, id);
    CREATE TABLE steps (id SERIAL PRIMARY KEY, job INT REFERENCES jobs ON DELETE CASCADE);
    CREATE TABLE keyless (name TEXT, n INT);
    CREATE VIEW new_jobs AS SELECT id, n FROM jobs WHERE state = 'new'`);
});
beforeEach(async () => {
  [a, b, c] = await Promise.all([connect(), connect(), connect()]);
  await a.rows(`DELETE FROM jobs; DELETE FROM keyless; INSERT INTO keyless VALUES ('x', 0), ('y', 0);
    INSERT INTO jobs SELECT g, 'new', 'c' || g, 0 FROM generate_series(1, 5) g`);
});
afterEach(async () => {
  opened.splice(0).forEach((wire) => wire.close());
  await eventually(async () => assert.deepEqual(await server.root().rows('SELECT 1 FROM system.transactions'), []));
});
after(() => server.stop());

describe('a locking clause', () => {
  test('locks only the rows that the query returns, whatever the condition', async () => {
    await a.rows('INSERT INTO steps (job) VALUES (2)');
    for (const [sql, expected] of [
      ["SELECT 1 FROM jobs WHERE code = 'c2' FOR UPDATE", '2'],
      ['SELECT 1 FROM jobs WHERE id % 2 = 0 FOR UPDATE', '2,4'],
      ['SELECT 1 FROM jobs ORDER BY -id LIMIT 1 OFFSET 1 FOR UPDATE', '4,5'],
      ['SELECT 1 FROM jobs ORDER BY id LIMIT 1 OFFSET 1 FOR SHARE', '1,2'],
      ['SELECT 1 FROM jobs j JOIN steps s ON s.job = j.id FOR UPDATE', '2'],
      ['SELECT 1 FROM jobs j JOIN steps s ON s.job = j.id FOR UPDATE OF s', ''],
      ['SELECT 1 FROM jobs j LEFT JOIN steps s ON s.job = j.id ORDER BY j.id LIMIT 1 FOR UPDATE OF j', '1'],
      ['SELECT 1 FROM new_jobs WHERE id = 3 FOR UPDATE', '3'],
      ['SELECT count(*) FROM (SELECT id FROM jobs WHERE id > 3 FOR UPDATE) j', '4,5'],
      ['WITH j AS (SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED) SELECT id FROM j LIMIT 1', '1'],
      ['SELECT id FROM (SELECT id FROM jobs ORDER BY -id FOR UPDATE) j LIMIT 1 OFFSET 1', '4,5'],
      ['SELECT 1 WHERE EXISTS (SELECT FROM jobs WHERE id = 3 FOR UPDATE)', '3'],
      ['SELECT 1 FROM steps WHERE job IN (SELECT id FROM jobs) FOR UPDATE', ''],
      ['WITH j AS (SELECT id FROM jobs) SELECT 1 FROM j FOR UPDATE', ''],
    ]) {
      await a.rows(`BEGIN; ${sql}`);
      const free = (await b.rows('SELECT id FROM jobs FOR UPDATE SKIP LOCKED')).flat();
      assert.equal(['1', '2', '3', '4', '5'].filter((id) => !free.includes(id)).join(), expected, sql);
      await a.rows('COMMIT');
    }
  });

  test('conflicts with a foreign key that references a unique value', async () => {
    await a.rows('CREATE TABLE coded (code TEXT REFERENCES jobs (code))');
    await a.rows('BEGIN; SELECT 1 FROM jobs WHERE id = 1 FOR UPDATE');
    await b.rows('BEGIN');
    const { result } = await waiting(b.rows("INSERT INTO coded VALUES ('c1')"));
    await a.rows('COMMIT');
    await result;
    assert.equal(await column(a, 'BEGIN; SELECT id FROM jobs WHERE id < 3 FOR UPDATE SKIP LOCKED'), '2');
    assert.equal(await isLocked('SELECT 1 FROM jobs WHERE id = 1 FOR NO KEY UPDATE'), false);
    await a.rows('COMMIT');
    await b.rows('COMMIT; DROP TABLE coded');
  });

  test('fails if its transaction cannot hold more locks, except in a trigger', async () => {
    await a.rows('CREATE TABLE many AS SELECT generate_series(1, 100001) AS n');
    const lock = 'SELECT count(*) FROM (SELECT 1 FROM many FOR UPDATE SKIP LOCKED) m';
    await a.rows('BEGIN');
    assert.ok((await a.exec(lock)).includes('E 54000'));
    await a.rows(`ROLLBACK; CREATE TABLE loads (n int);
      CREATE FUNCTION lock_many() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM 1 FROM many FOR UPDATE; RETURN NULL; END';
      CREATE TRIGGER lock_many AFTER INSERT ON loads FOR EACH ROW EXECUTE FUNCTION lock_many()`);
    await a.rows('BEGIN');
    await a.rows('INSERT INTO loads VALUES (1)');
    await a.rows('COMMIT');
    await a.rows('DROP TABLE loads; DROP FUNCTION lock_many; DROP TABLE many');
  });

  test('does not make its transaction depend on other rows', async () => {
    await a.rows("BEGIN; SELECT 1 FROM jobs WHERE code = 'c1' FOR UPDATE");
    await b.rows("UPDATE jobs SET n = 1 WHERE id = 2; INSERT INTO jobs VALUES (6, 'new')");
    await a.rows('UPDATE jobs SET n = 2 WHERE id = 1; COMMIT');
  });

  test('with SKIP LOCKED omits rows before OFFSET and LIMIT count them', async () => {
    await a.rows('BEGIN; UPDATE jobs SET n = 1 WHERE id IN (1, 3)');
    for (const order of ['id', 'id + 0']) {
      const sql = `SELECT id FROM jobs WHERE state = 'new' ORDER BY ${order}`;
      assert.equal(await column(b, `${sql} LIMIT 2 FOR UPDATE SKIP LOCKED`), '2,4');
      assert.equal(await column(b, `${sql} LIMIT 1 OFFSET 2 FOR UPDATE SKIP LOCKED`), '5');
      assert.deepEqual(await server.root().rows(`${sql} LIMIT 1 FOR UPDATE SKIP LOCKED`), [[2]]);
    }
  });

  test('sees the committed row after a wait, or omits it if it no longer matches', async () => {
    await a.rows("BEGIN; UPDATE jobs SET state = 'done' WHERE id = 1; UPDATE jobs SET n = 7 WHERE id = 2");
    const { result } = await waiting(b.rows("SELECT id, n FROM jobs WHERE state = 'new' AND id < 3 FOR UPDATE"));
    await a.rows('COMMIT');
    assert.deepEqual(await result, [['2', '7']]);
  });

  test('locks archived rows, and rows without a primary key', async () => {
    await flush(server.root(), 'default.jobs');
    await a.rows('UPDATE keyless SET n = 1');
    await a.rows("BEGIN; SELECT 1 FROM jobs, keyless WHERE id = 2 AND name = 'x' FOR UPDATE");
    assert.equal(await column(b, 'SELECT name FROM keyless FOR UPDATE SKIP LOCKED'), 'y');
    const { result } = await waiting(b.exec('DELETE FROM jobs WHERE id = 2'));
    await a.rows('UPDATE jobs SET n = 1 WHERE id = 2; COMMIT');
    assert.deepEqual(await result, ['C DELETE 1', 'Z I']);
  });

  test('is rejected where PostgreSQL rejects it', async () => {
    for (const sql of [
      'SELECT count(*) FROM jobs',
      'SELECT DISTINCT n FROM jobs',
      'SELECT n FROM jobs GROUP BY n',
      'SELECT rank() OVER (ORDER BY n) FROM jobs',
      'SELECT n FROM jobs UNION SELECT 1',
    ]) {
      assert.deepEqual(await a.exec(`${sql} FOR UPDATE`), ['E 0A000', 'Z I'], sql);
    }
    assert.deepEqual(await a.exec('SELECT 1 FROM jobs j FOR SHARE OF jobs'), ['E 42P01', 'Z I']);
  });

  test('is rejected if the statement cannot lock rows', async () => {
    await a.rows("CREATE TABLE typing (id INT PRIMARY KEY) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600)");
    const native = 'SELECT id FROM jobs FOR UPDATE';
    for (const sql of [
      `CREATE TABLE copied AS ${native}`,
      `INSERT INTO typing ${native}`,
      'SELECT id FROM typing FOR SHARE',
      'SELECT 1 FROM system.tables FOR SHARE',
      'SELECT id FROM jobs WHERE _deleted = TRUE FOR UPDATE',
    ]) {
      await assert.rejects(a.rows(sql), /0A000.*FOR UPDATE/, sql);
    }
    assert.equal((await server.root().fail(`BEGIN READ ONLY; ${native}; COMMIT`)).sqlstate, '25006');
  });

  test('returns and locks only rows that the policies allow the caller to update', async () => {
    await a.rows(`CREATE TABLE rooms (id INT PRIMARY KEY, title TEXT); CREATE TABLE owners (room INT, name TEXT);
      INSERT INTO rooms VALUES (1, ''), (2, ''); INSERT INTO owners VALUES (1, 'alice');
      CREATE POLICY r ON rooms FOR SELECT USING (true);
      CREATE POLICY w ON rooms FOR UPDATE USING (id IN (SELECT room FROM owners WHERE name = current_user))`);
    const alice = await connect('alice');
    await alice.rows('BEGIN');
    for (const [sql, expected] of [
      ['SELECT id FROM rooms FOR UPDATE', '1'],
      ['SELECT id FROM rooms WHERE id = 2 FOR KEY SHARE', ''],
      ['SELECT id FROM rooms ORDER BY -id LIMIT 1 FOR SHARE', '1'],
      ['SELECT id FROM (SELECT * FROM rooms) r FOR UPDATE', '1'],
      ['SELECT x.id * 10 + y.id FROM rooms x, rooms y ORDER BY 1 FOR UPDATE OF y', '11,21'],
      ['SELECT x.id * 10 + y.id FROM (SELECT id FROM rooms FOR UPDATE) x, rooms y ORDER BY 1', '11,12'],
      ['SELECT (SELECT id FROM rooms WHERE id = r.id FOR UPDATE) FROM rooms r ORDER BY r.id', '1,'],
    ]) {
      assert.equal(await column(alice, sql), expected, sql);
    }
    assert.equal(await column(b, 'SELECT id FROM rooms FOR UPDATE SKIP LOCKED'), '2');
    await b.rows("UPDATE rooms SET title = 'changed' WHERE id = 2");
    assert.deepEqual(await alice.exec("UPDATE rooms SET title = 'mine' WHERE id = 1"), ['C UPDATE 1', 'Z T']);

    await alice.rows('COMMIT');
    await a.rows('DROP POLICY w ON rooms');
    assert.equal(await column(alice, 'SELECT id FROM rooms FOR UPDATE'), '');
  });

  test('requires the right to write to the table', async () => {
    await a.rows(`CREATE TABLE prices (id INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
      CREATE TABLE cart (id INT PRIMARY KEY) WITH (TYPE = 'USER'); INSERT INTO prices VALUES (1)`);
    const alice = await connect('alice'),
      join = 'SELECT id FROM cart JOIN prices USING (id) FOR UPDATE';
    assert.equal(await column(alice, `INSERT INTO cart VALUES (1); ${join} OF cart`), '1');
    await assert.rejects(alice.rows(join), /42501/);
    await assert.rejects(alice.rows('SELECT id FROM prices FOR SHARE SKIP LOCKED'), /42501/);

    await a.rows('CREATE POLICY p ON prices USING (true)');
    const agent = await Agent.create(await server.login('alice'), 'shopper');
    const sql = 'DELETE FROM cart WHERE id IN (SELECT id FROM prices FOR UPDATE)';
    await assert.rejects(agent.write(sql), /locking these rows requires the scope/);
  });

  for (const change of [
    "UPDATE jobs SET state = 'running' FROM x WHERE jobs.id = x.id RETURNING jobs.id",
    "UPDATE jobs SET state = 'running' WHERE id IN (SELECT id FROM x) RETURNING id",
    'INSERT INTO jobs (id, n) SELECT id + 100, id FROM x RETURNING n',
    'DELETE FROM jobs USING x WHERE jobs.id = x.id RETURNING jobs.id',
  ]) {
    test(`claims a row for the WITH query ${change}`, async () => {
      const claim = `BEGIN; WITH x AS (SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED),
        y AS (${change}) SELECT * FROM y`;
      assert.deepEqual([await column(a, claim), await column(b, claim)], ['1', '2']);
    });
  }

  test('applies to the writes of an agent', async () => {
    await a.rows("CREATE TABLE tasks (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    const alice = await connect('alice'),
      agent = await Agent.create(await server.login('alice'));
    await alice.rows('INSERT INTO tasks VALUES (1), (2)');
    await alice.rows('BEGIN; SELECT id FROM tasks WHERE id = 1 FOR UPDATE');
    const sql = 'DELETE FROM tasks WHERE id IN (SELECT id FROM tasks FOR UPDATE SKIP LOCKED)';
    await agent.write(sql);
    assert.equal(await column(alice, 'SELECT id FROM tasks'), '1');
  });

  test("does not affect another user's partition", async () => {
    await a.rows("CREATE TABLE notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    const [alice, bob] = await Promise.all([connect('alice'), connect('bob')]);
    await alice.rows('BEGIN; INSERT INTO notes VALUES (1)');
    assert.equal(await column(bob, 'INSERT INTO notes VALUES (1); SELECT id FROM notes FOR UPDATE NOWAIT'), '1');
  });
});

describe('a write', () => {
  const add = 'UPDATE jobs SET n = n + 1 WHERE id = 1';
  const writers: Record<string, () => Promise<unknown>> = {
    'outside a transaction': () => b.rows(add),
    'over HTTP': () => server.root().all(add),
    'with a subquery': () => b.rows('UPDATE jobs SET n = n + 1 WHERE id IN (SELECT min(id) FROM jobs)'),
    'in WITH': () => b.rows(`WITH u AS (${add} RETURNING id) SELECT id FROM u`),
    'in an upsert': () =>
      b.rows("INSERT INTO jobs (id, code) VALUES (9, 'c1') ON CONFLICT (code) " + 'DO UPDATE SET n = jobs.n + 1'),
    'in a transaction of one request': () => server.root().all(`BEGIN; ${add}; COMMIT`),
  };
  for (const [name, write] of Object.entries(writers)) {
    test(`${name} waits for a row lock`, async () => {
      await a.rows('BEGIN; SELECT n FROM jobs WHERE id = 1 FOR SHARE');
      const { result } = await waiting(write());
      await a.rows('UPDATE jobs SET n = 10 WHERE id = 1; COMMIT');
      await result;
      assert.equal(await a.value('SELECT n FROM jobs WHERE id = 1'), '11');
    });
  }

  test('in a serializable transaction waits at the commit', async () => {
    for (const end of ['ROLLBACK', 'COMMIT']) {
      const open = await OpenTransaction.begin(server.root(), `BEGIN; ${add}`);
      await a.rows(`BEGIN; ${add}`);
      const { result } = await waiting(open.send('COMMIT'));
      await a.rows(end);
      assert.equal((await result).error?.sqlstate, end === 'COMMIT' ? '40001' : undefined);
    }
    assert.equal(await a.value('SELECT n FROM jobs WHERE id = 1'), '2');
  });

  test('that changes nothing still locks its row', async () => {
    await a.rows('BEGIN; UPDATE jobs SET n = n WHERE id = 1');
    assert.ok(await isLocked('SELECT 1 FROM jobs WHERE id = 1 FOR SHARE'));
    assert.ok(!(await isLocked('SELECT 1 FROM jobs WHERE id = 1 FOR KEY SHARE')));
    await a.rows(`${add}; SELECT 1 FROM jobs WHERE id = 1 FOR UPDATE`);
    assert.ok(await isLocked('SELECT 1 FROM jobs WHERE id = 1 FOR KEY SHARE'));
  });

  test('waits for a unique value that another transaction is adding or removing', {
    singleGroup: 'routing',
  }, async () => {
    for (const [first, end, code, expected] of [
      ["INSERT INTO jobs (id, code) VALUES (6, 'new')", 'ROLLBACK', 'new', 'C INSERT 0 1'],
      ["INSERT INTO jobs (id, code) VALUES (6, 'new')", 'COMMIT', 'new', 'E 23505'],
      ["UPDATE jobs SET code = 'other' WHERE id = 1", 'COMMIT', 'c1', 'C INSERT 0 1'],
      ['DELETE FROM jobs WHERE id = 2', 'ROLLBACK', 'c2', 'E 23505'],
    ]) {
      await Promise.all([a.rows(`BEGIN; ${first}`), b.rows('BEGIN')]);
      const { result } = await waiting(b.exec(`INSERT INTO jobs (id, code) VALUES (7, '${code}')`));
      await a.rows(end);
      assert.equal((await result)[0], expected, first);
      await b.rows('ROLLBACK');
    }
  });

  test('of a child row blocks the deletion of its parent, but not an update', async () => {
    await a.rows('BEGIN; INSERT INTO steps (job) VALUES (1)');
    await b.rows(add);
    const { result } = await waiting(b.rows('DELETE FROM jobs WHERE id = 1'));
    await a.rows('COMMIT');
    await result;
    assert.equal(await a.value('SELECT count(*) FROM steps'), '0');
    await a.rows('BEGIN; DELETE FROM jobs WHERE id = 2');
    const orphan = await waiting(b.exec('INSERT INTO steps (job) VALUES (2)'));
    await a.rows('COMMIT');
    assert.deepEqual(await orphan.result, ['E 23503', 'Z I']);
  });

  test('outside a transaction is subject to lock_timeout and statement_timeout', async () => {
    await a.rows(`BEGIN; ${add}`);
    await b.rows('SET lock_timeout = 20');
    assert.deepEqual(await b.exec(add), ['E 55P03', 'Z I']);
    assert.equal((await server.root().fail(`SET statement_timeout = 20; ${add}`)).sqlstate, '57014');
    await a.rows('COMMIT');
    assert.ok(!(await isLocked('SELECT 1 FROM jobs FOR UPDATE')));
  });
});

test('waiting transactions receive a lock in the order of their arrival', { singleGroup: 'routing' }, async () => {
  await a.rows('BEGIN; SELECT 1 FROM jobs WHERE id = 1 FOR UPDATE');
  const results = [];
  for (let i = 1; i <= 4; i++) {
    const sql = `BEGIN; UPDATE jobs SET n = n * 10 + ${i} WHERE id = 1; COMMIT`;
    results.push((await waiting((await connect()).rows(sql), i)).result);
  }
  await Promise.all([a.rows('COMMIT'), ...results]);
  assert.equal(await a.value('SELECT n FROM jobs WHERE id = 1'), '1234');
});

test('ROLLBACK TO and an error release the locks taken since the savepoint', async () => {
  const free = () => column(b, 'SELECT id FROM jobs WHERE id <= 2 FOR UPDATE SKIP LOCKED');
  await a.rows('BEGIN; DELETE FROM jobs WHERE id = 1; SAVEPOINT s; SELECT 1 FROM jobs WHERE id = 2 FOR UPDATE');
  assert.equal(await free(), '');
  await a.rows('ROLLBACK TO s');
  assert.equal(await free(), '2');
  await assert.rejects(a.rows('UPDATE jobs SET n = 1 / n WHERE id = 2'), /22012/);
  assert.equal(await free(), '2');
  await b.rows('UPDATE jobs SET n = 1 WHERE id = 2');
  await a.rows('ROLLBACK TO s; COMMIT');
});

test('a rolled-back child row and a deadlock leave the transaction usable', { singleGroup: 'routing' }, async () => {
  await a.rows('BEGIN; UPDATE jobs SET n = 1 WHERE id = 2; SAVEPOINT s; INSERT INTO steps (job) VALUES (1)');
  await a.rows('ROLLBACK TO s');
  await b.rows('DELETE FROM jobs WHERE id = 1');
  await b.rows('BEGIN; UPDATE jobs SET n = 1 WHERE id = 3');
  const { result } = await waiting(b.rows('UPDATE jobs SET n = n + 1 WHERE id = 2; COMMIT'));
  await assert.rejects(a.rows('DELETE FROM jobs WHERE id = 3'), /40P01/);
  await Promise.all([a.rows('ROLLBACK TO s; COMMIT'), result]);
  assert.equal(await column(a, 'SELECT n FROM jobs WHERE id <= 3'), '2,1');
});

test('a transaction that has lost a lock fails', async () => {
  const own = await Server.start({ config: { 'execution.row_lock_idle_ms': 100 } });
  await own.createUser('admin', 'dba');
  const [idle, other] = await Promise.all([connect('admin', own), connect('admin', own)]);
  await idle.rows('CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t VALUES (1, 0), (2, 0)');
  await idle.rows('BEGIN; SELECT n FROM t WHERE n = 0 FOR UPDATE');
  await other.rows('UPDATE t SET n = n + 1 WHERE id = 1');
  await other.rows('UPDATE t SET n = n + 1 WHERE id = 1');
  assert.deepEqual(await idle.exec('UPDATE t SET n = 5 WHERE id = 2'), ['E 40001', 'Z E']);
  assert.deepEqual(await other.rows('SELECT n FROM t'), [['2'], ['0']]);
  await idle.rows('ROLLBACK; BEGIN; SELECT n FROM t FOR UPDATE');
  await other.rows('DELETE FROM t WHERE id = 1');
  assert.deepEqual(await idle.exec('COMMIT'), ['E 40001', 'Z I']);
  await idle.rows('BEGIN; UPDATE t SET n = 5');
  await other.rows('BEGIN; UPDATE t SET n = 6');
  const [late] = await Promise.all([idle.exec('COMMIT'), other.rows('COMMIT')]);
  assert.deepEqual([late, await other.value('SELECT n FROM t')], [['E 40001', 'Z I'], '6']);

  // The lock protects other rows, so its loss matters even if the locked row does not change.
  const lock = 'SELECT n FROM t WHERE id = 2 FOR UPDATE',
    insert = 'INSERT INTO t VALUES (3, 0)';
  for (const [first, last] of [
    [`BEGIN; ${lock}`, insert],
    [`BEGIN; ${lock}; ${insert}`, 'COMMIT'],
    [`BEGIN ISOLATION LEVEL SERIALIZABLE; ${lock}`, 'COMMIT'],
  ]) {
    await idle.rows(first);
    await other.rows(lock);
    await assert.rejects(idle.rows(last), /40001.*a lock of this transaction expired/, first);
    await idle.rows('ROLLBACK');
  }
  await idle.rows(`BEGIN; ${insert}; SAVEPOINT s; ${lock}`);
  await other.rows(lock);
  await idle.rows('ROLLBACK TO s; COMMIT');
  assert.equal(await column(other, 'SELECT id FROM t ORDER BY id'), '2,3');
  await own.stop();
});

describe('no deadlock arises', () => {
  test('if rows are locked in key order, and a lower key appears during a wait', async () => {
    const lock = 'BEGIN; SELECT id FROM jobs ORDER BY id FOR UPDATE';
    await a.rows(lock);
    const second = await waiting(b.rows(`${lock}; COMMIT`));
    await c.rows('INSERT INTO jobs VALUES (0)');
    const third = await waiting(c.rows(`${lock}; COMMIT`), 2);
    await Promise.all([a.rows('COMMIT'), second.result, third.result]);
  });

  test('from a deferred foreign key, which locks its parent at COMMIT', async () => {
    await a.rows('CREATE TABLE late (job INT REFERENCES jobs DEFERRABLE INITIALLY DEFERRED)');
    await a.rows('BEGIN; INSERT INTO late VALUES (1)');
    await b.rows('BEGIN; DELETE FROM jobs WHERE id = 1');
    const { result } = await waiting(a.exec('COMMIT'));
    await b.rows('COMMIT');
    assert.deepEqual(await result, ['E 23503', 'Z I']);
    await a.rows('DROP TABLE late');
  });
});

test('DO NOTHING waits for a pending deletion, and keeps no lock', async () => {
  for (const rows of ["VALUES (1, 'c1')", "VALUES (9, 'c1')", "SELECT 9, 'c1'"]) {
    await a.rows("BEGIN; DELETE FROM jobs WHERE code = 'c1'");
    const { result } = await waiting(b.exec(`INSERT INTO jobs (id, code) ${rows} ON CONFLICT DO NOTHING`));
    await a.rows('COMMIT');
    assert.deepEqual(await result, ['C INSERT 0 1', 'Z I']);
  }
  await a.rows('BEGIN; INSERT INTO jobs VALUES (2) ON CONFLICT DO NOTHING');
  await b.rows('SET lock_timeout = 1; DELETE FROM jobs WHERE id = 2');
});

describe('with 12 connections at READ COMMITTED, no transaction fails', { list: 'test-long' }, () => {
  const CLIENTS = 12,
    ROUNDS = scaled(25);
  async function concurrently(work: (wire: Wire, client: number, round: number) => Promise<unknown>): Promise<void> {
    await Promise.all(
      Array.from({ length: CLIENTS }, async (_, client) => {
        const wire = await connect();
        for (let round = 0; round < ROUNDS; round++) await work(wire, client, round);
      }),
    );
  }

  test('in a job queue, which hands out each job once', async () => {
    const next = "SELECT id FROM jobs WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    const finish = "UPDATE jobs SET state = 'done', n = n + 1";
    const claims = [
      async (wire: Wire) => wire.rows(`${finish} WHERE id = ${await wire.value(`BEGIN; ${next}`)}; COMMIT`),
      (wire: Wire) => wire.rows(`${finish} WHERE id = (${next})`),
      (wire: Wire) => wire.rows(`BEGIN; ${finish} WHERE id IN (${next}); COMMIT`),
      (wire: Wire) => wire.rows(`WITH j AS (${next}) ${finish} FROM j WHERE jobs.id = j.id`),
      async (wire: Wire) =>
        assert.equal(
          await wire.value(`WITH j AS (${next}),
        u AS (${finish} FROM j WHERE jobs.id = j.id RETURNING jobs.id) SELECT j.id = u.id FROM j, u`),
          't',
        ),
    ];
    await a.rows("INSERT INTO jobs SELECT g, 'new', NULL, 0 FROM generate_series(6, 99) g");
    await concurrently(async (wire, client, round) => {
      await wire.rows(`INSERT INTO jobs VALUES (${100 + round * CLIENTS + client}, 'new', NULL, 0)`);
      await claims[client % claims.length](wire);
    });
    assert.deepEqual(await a.rows('SELECT n, count(*) FROM jobs GROUP BY n ORDER BY n'), [
      ['0', '99'],
      ['1', `${CLIENTS * ROUNDS}`],
    ]);
  });

  test('while one statement updates all rows that they lock', { list: 'test-long' }, async () => {
    await a.rows("INSERT INTO jobs SELECT g, 'new', NULL, 0 FROM generate_series(6, 3000) g");
    await concurrently(async (wire, client, round) => {
      if (client === 0) return round < 3 && wire.rows('UPDATE jobs SET n = n + 1');
      await wire.rows(`BEGIN; UPDATE jobs SET n = n + 1 WHERE id = ${1 + ((client * 263 + round * 97) % 3000)}`);
      return wire.rows('COMMIT');
    });
    assert.equal(await a.value('SELECT sum(n) FROM jobs'), `${3 * 3000 + (CLIENTS - 1) * ROUNDS}`);
  });

  test('in upserts on a unique column', async () => {
    await a.rows('CREATE TABLE visitors (id SERIAL PRIMARY KEY, email TEXT UNIQUE, visits INT)');
    await concurrently(async (wire, client, round) => {
      const upsert = `INSERT INTO visitors (email, visits) VALUES ('${round}', 1)
        ON CONFLICT (email) DO UPDATE SET visits = visitors.visits + 1`;
      for (const sql of client % 3 ? ['BEGIN', upsert, 'COMMIT'] : [upsert]) await wire.rows(sql);
    });
    assert.deepEqual(await a.rows('SELECT visits, count(*) FROM visitors GROUP BY 1'), [[`${CLIENTS}`, `${ROUNDS}`]]);
  });

  test('when they upsert and delete one row by a unique column', async () => {
    await concurrently(async (wire, client, round) => {
      const upsert = `INSERT INTO jobs VALUES (${100 + round * CLIENTS + client}, 'new', 'c1', 0)
        ON CONFLICT (code) DO UPDATE SET n = jobs.n + 1`;
      await wire.rows(`BEGIN; ${client % 2 ? upsert : "DELETE FROM jobs WHERE code = 'c1'"}; COMMIT`);
    });
  });

  test('when one statement updates a locked row and then references it', async () => {
    const send =
      'WITH j AS (UPDATE jobs SET n = n + 1 WHERE id = 1 RETURNING id) INSERT INTO steps (job) SELECT id FROM j';
    await concurrently((wire, client) =>
      wire.rows(client % 2 ? send : 'BEGIN; SELECT 1 FROM jobs WHERE id = 1 FOR UPDATE; COMMIT'),
    );
    assert.equal(await a.value('SELECT n FROM jobs WHERE id = 1'), `${(CLIENTS / 2) * ROUNDS}`);
  });

  // A single transaction at a time makes the writer thread alternate between taking locks and omitting them.
  for (const [table, row] of [
    ['jobs', "code = 'c1'"],
    ['keyless', "name = 'x'"],
  ]) {
    for (const transactions of [1, CLIENTS / 2]) {
      test(`when ${transactions} of them read and then write a row of ${table} that the others update`, async () => {
        await concurrently(async (wire, client) => {
          if (client >= transactions) return wire.rows(`UPDATE ${table} SET n = n + 1 WHERE ${row}`);
          const n = await wire.value(`BEGIN; SELECT n FROM ${table} WHERE ${row} FOR UPDATE`);
          return wire.rows(`UPDATE ${table} SET n = ${n} + 1 WHERE ${row}; COMMIT`);
        });
        assert.equal(await a.value(`SELECT n FROM ${table} WHERE ${row}`), `${CLIENTS * ROUNDS}`);
      });
    }
  }
});
