// Tests that SQL statements and transactions do not depend on the group that stores their data. Ann's shard is in
// group 1, and everything else is in group 0.
import assert from 'node:assert/strict';
import { after, before, type TestContext } from 'node:test';
import { type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client, Reply } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { brief, PASSWORD, Wire } from '../lib/wire.js';

const SCHEMA = `CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
  CREATE SHARED TABLE tags (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL = 'PUBLIC');
  CREATE POLICY everyone ON tags USING (true) WITH CHECK (true);
  CREATE SHARED TABLE writers (name TEXT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
  CREATE USER TABLE posts (id INT PRIMARY KEY);
  CREATE POLICY listed ON posts AS RESTRICTIVE FOR INSERT WITH CHECK (CURRENT_USER() IN (SELECT name FROM writers))`;

/** Begins a transaction over HTTP, and returns a function that sends a request in it. */
async function begin(client: Client, prefix = '') {
  const post = async (body: object, headers = {}) => {
    const response = await client.post(`${prefix}/v1/api/sql`, { ...body, keep_transaction: true }, headers);
    return (await response.json()) as Reply & { transaction_id?: string; error?: { group?: number } };
  };
  const { transaction_id } = await post({ sql: 'BEGIN' });
  const send = (sql: string, headers = {}) => post({ sql, transaction_id }, headers);
  const ok = async (sql: string, headers = {}) => {
    const reply = await send(sql, headers);
    assert.equal(reply.error, undefined, sql);
    return reply;
  };
  return { id: transaction_id, send, ok };
}

describe('placement is invisible', { concurrency: false }, () => {
  let cluster: Sharded, zero: Server, one: Server, root: Client, ann: Client;
  before(async () => {
    cluster = await startGroups([1, 1], { 'execution.row_lock_idle_ms': 120_000 });
    [[zero], [one]] = cluster.groups;
    root = zero.root();
    await root.all(SCHEMA);
    ann = await one.createUser('ann');
    await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
  });
  after(() => stopGroups(cluster));

  async function connect(t: TestContext, node: Server, user: string): Promise<Wire> {
    const wire = await Wire.connect(node, { user, password: user === 'root' ? node.rootToken() : PASSWORD });
    t.after(() => wire.close());
    return wire;
  }
  /** Runs each statement in its own Query message. */
  async function each(wire: Wire, ...statements: string[]): Promise<void> {
    for (const sql of statements) {
      await wire.rows(sql);
    }
  }
  const untilWaiting = (node: Server) =>
    eventually(async () => assert.notEqual(await node.root().value('SELECT count(*) FROM system.lock_waits'), '0'));

  test('savepoints, notifications and messages follow a transaction to its group', async (t) => {
    await root.all('CREATE NAMESPACE app; CREATE TOPIC app.events');
    const [wire, listener] = [await connect(t, one, 'root'), await connect(t, zero, 'root')];
    await listener.rows('LISTEN news');
    await each(
      wire,
      ...['BEGIN', "NOTIFY news, 'kept'", "PUBLISH TO app.events KEY 'k' VALUE '1'", 'SAVEPOINT a'],
      ...["NOTIFY news, 'undone'", "PUBLISH TO app.events VALUE '2'", 'SAVEPOINT b', 'INSERT INTO tags VALUES (1)'],
      ...['ROLLBACK TO a', 'INSERT INTO tags VALUES (2)', "NOTIFY news, 'last'", 'COMMIT'],
    );
    assert.deepEqual(await root.rows('DELETE FROM tags WHERE true RETURNING id'), [[2]]);
    for (const payload of ['kept', 'last']) {
      assert.deepEqual((await listener.until('A')).map(brief), [`A news ${payload}`]);
    }

    // A block that needs another group runs again there, without the effects of its first attempt.
    const block = "DO $$ BEGIN PERFORM pg_notify('app.events', '3'); INSERT INTO tags VALUES (3); END $$";
    await each(wire, 'BEGIN', 'DO $$ BEGIN NULL; END $$', block, 'COMMIT');
    await each(wire, 'BEGIN', "PUBLISH TO app.events VALUE '4'", 'COMMIT');
    const messages = await root.objects('CONSUME FROM app.events FROM EARLIEST');
    assert.deepEqual(
      messages.map(({ key, payload }) => [key, String(payload)]),
      [
        ['k', '1'],
        [null, '3'],
        [null, '4'],
      ],
    );
  });

  test('constraint modes and the start time follow a transaction', async (t) => {
    await root.ok('CREATE USER TABLE replies (id INT PRIMARY KEY, note INT REFERENCES notes DEFERRABLE)');
    const wire = await connect(t, zero, 'root');
    await each(
      wire,
      ...['BEGIN', 'SET CONSTRAINTS ALL DEFERRED', 'SET LOCAL ROLE ann', 'INSERT INTO replies VALUES (1, 1)'],
      ...['INSERT INTO notes VALUES (1)', 'COMMIT'],
    );
    assert.deepEqual(await ann.rows('SELECT note FROM replies'), [[1]]);

    const transaction = await begin(ann);
    const [before] = (await transaction.ok('SELECT now()')).results;
    const [after] = (await transaction.ok('UPDATE tags SET n = 0 WHERE id = 3 RETURNING now()')).results;
    assert.deepEqual(after.rows, before.rows);
    await transaction.ok('ROLLBACK');
  });

  test('an HTTP transaction keeps its id, and its statements run once', async () => {
    for (const [i, node] of [zero, one].entries()) {
      const transaction = await begin(through(node, ann));
      const block = `DO $$ BEGIN INSERT INTO tags VALUES (${10 + i}); END $$`;
      const reply = await transaction.ok(`SAVEPOINT a; SELECT count(*) FROM tags; RELEASE a; ${block}`);
      assert.deepEqual([reply.results.length, reply.transaction_id], [4, transaction.id]);
      await transaction.ok(`UPDATE tags SET n = 1 WHERE id = ${10 + i}`);
      for (let attempt = 0; attempt < 2; attempt++) {
        await transaction.ok('COMMIT', { 'idempotency-key': transaction.id });
      }
      assert.notEqual((await transaction.send('SELECT 1')).error, undefined);
    }
    assert.deepEqual(await root.rows('SELECT id FROM tags WHERE n = 1 ORDER BY id'), [[10], [11]]);
  });

  test('a repeated COMMIT finds its outcome after the shard has moved', async () => {
    await root.ok('CREATE USER TABLE orders (id INT PRIMARY KEY)');
    const [service, user] = [await zero.createUser('backend', 'service'), await zero.createUser('cy')];
    const shard = await shardOf(root, 'cy');
    for (const [client, sql, id] of [
      [service, "EXECUTE AS USER 'cy' (INSERT INTO orders VALUES (1))", 1],
      [user, 'INSERT INTO orders VALUES (2)', 2],
    ] as const) {
      const [committed, undone] = [await begin(client), await begin(client)];
      await committed.ok(sql);
      await committed.ok('COMMIT', { 'idempotency-key': committed.id });
      await undone.ok('ROLLBACK');
      await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${id % 2}`);
      await eventually(() => committed.ok('COMMIT', { 'idempotency-key': committed.id }));
      await eventually(async () => {
        assert.equal((await undone.send('COMMIT', { 'idempotency-key': undone.id })).error?.sqlstate, '25P01');
      });
    }
    assert.deepEqual(await user.rows('SELECT id FROM orders ORDER BY id'), [[1], [2]]);
  });

  test('reads of SHARED tables conflict in the new group as they would in one group', async () => {
    for (const [read, changed, conflicts] of [
      ['SELECT n FROM tags WHERE id = 10', 11, false],
      ['SELECT n FROM tags WHERE id = 10', 10, true],
      ['SELECT sum(n) FROM tags', 11, true],
    ] as const) {
      for (const isBeforeTransfer of [true, false]) {
        const transaction = await begin(ann);
        const change = () => root.ok(`UPDATE tags SET n = n + 1 WHERE id = ${changed}`);
        await transaction.ok(read);
        await (isBeforeTransfer ? change() : undefined);
        const written = await transaction.send('UPDATE tags SET n = 5 WHERE id = 3');
        await (isBeforeTransfer ? undefined : change());
        const { error } = written.error ? written : await transaction.send('COMMIT');
        assert.equal(error?.sqlstate, conflicts ? '40001' : undefined, `${read}, ${isBeforeTransfer}`);
        await transaction.send('ROLLBACK');
        await root.ok('UPDATE tags SET n = 0 WHERE id = 3');
      }
    }
  });

  test('COMMIT sees a right that was revoked in group 0', async () => {
    for (let id = 0; id < 5; id++) {
      await root.ok("INSERT INTO writers VALUES ('ann')");
      const transaction = await begin(ann);
      await transaction.ok(`INSERT INTO posts VALUES (${id})`);
      // The large commit makes group 1 lag.
      await root.all(`BEGIN; INSERT INTO writers SELECT '${id}-' || n FROM generate_series(1, 2000) n;
        DELETE FROM writers WHERE name = 'ann'; COMMIT`);
      assert.equal((await transaction.send('COMMIT')).error?.sqlstate, '40001');
    }
    assert.deepEqual(await ann.rows('SELECT id FROM posts'), []);
  });

  test('system.changes includes the latest change of a SHARED table', async () => {
    await root.all(`CREATE SHARED TABLE pages (id INT PRIMARY KEY) WITH (HISTORY = '1 day', ACCESS_LEVEL = 'PUBLIC');
      CREATE POLICY everyone ON pages USING (true) WITH CHECK (true)`);
    const count = async () => Number(await ann.value('SELECT count(*) FROM system.changes'));
    const earlier = await count();
    for (let n = 1; n <= 5; n++) {
      await through(zero, ann).ok(`INSERT INTO pages SELECT ${n}000 + generate_series(1, 500)`);
      assert.equal(await count(), earlier + n);
    }
  });

  test('DDL waits for the transactions of another group, and their writes wait for it', async (t) => {
    const [migration, writer] = [await connect(t, zero, 'root'), await connect(t, one, 'ann')];
    const changes = [
      'ALTER TABLE notes ADD a INT',
      'CREATE INDEX ON notes (a)',
      'ALTER TABLE notes ADD CHECK (id > 0)',
    ];
    for (const [i, sql] of changes.entries()) {
      await each(writer, 'BEGIN', `INSERT INTO notes VALUES (${10 + i})`);
      const changed = migration.rows(sql);
      await untilWaiting(one);
      await writer.rows('COMMIT');
      await changed;
    }

    await each(migration, 'BEGIN', 'ALTER TABLE notes ADD b INT DEFAULT 7');
    await writer.rows('BEGIN');
    const inserted = writer.rows('INSERT INTO notes VALUES (20) RETURNING id');
    await untilWaiting(one);
    await migration.rows('COMMIT');
    await inserted;
    assert.equal(await writer.value('SELECT b FROM notes WHERE id = 20'), '7');
    await writer.rows('COMMIT');
  });

  test('LOCK TABLE of an administrator covers every group', async (t) => {
    const [admin, writer] = [await connect(t, zero, 'root'), await connect(t, one, 'ann')];
    await each(writer, 'BEGIN', 'INSERT INTO notes VALUES (30)');
    for (const sql of ['LOCK TABLE notes NOWAIT', 'SET LOCAL lock_timeout = 20; LOCK TABLE notes']) {
      assert.ok((await admin.exec(`BEGIN; ${sql}`)).includes('E 55P03'), sql);
      await admin.rows('ROLLBACK');
    }
    await writer.rows('COMMIT');

    await each(admin, 'BEGIN', 'SAVEPOINT a', 'LOCK TABLE notes IN SHARE MODE', 'LOCK TABLE notes');
    const inserted = ann.ok('INSERT INTO notes VALUES (31)');
    await untilWaiting(one);
    await admin.rows('ROLLBACK TO a');
    await inserted;
    await admin.rows('COMMIT');
  });

  test('a deadlock with a migration is detected in another group', async (t) => {
    const [migration, writer] = [await connect(t, zero, 'root'), await connect(t, one, 'ann')];
    await root.all('CREATE USER TABLE x (id INT PRIMARY KEY); CREATE USER TABLE y (id INT PRIMARY KEY)');
    await each(migration, 'BEGIN', 'ALTER TABLE x ADD a INT');
    await each(writer, 'BEGIN', 'INSERT INTO y VALUES (1)');
    const altered = migration.rows('ALTER TABLE y ADD a INT; COMMIT');
    await untilWaiting(one);
    assert.ok((await writer.exec('INSERT INTO x VALUES (1)')).includes('E 40P01'));
    await altered;
  });

  test('a query over all users reads a large partition in pages', async () => {
    await root.ok('CREATE USER TABLE large (id INT PRIMARY KEY, body TEXT)');
    await ann.ok("INSERT INTO large SELECT n, repeat('x', 500000) FROM generate_series(1, 20) n");
    await root.all("ALTER TABLE large ADD tag TEXT DEFAULT 'old'");
    await ann.ok("INSERT INTO large VALUES (21, 'y', 'new')");
    const all = (sql: string) => root.rows(`EXECUTE AS ALL USERS (${sql})`);
    assert.deepEqual(await all('SELECT count(DISTINCT id), sum(length(body))::int FROM large'), [['21', 10_000_001]]);
    assert.deepEqual(await all('SELECT tag, count(*) FROM large GROUP BY 1 ORDER BY 1'), [
      ['new', '1'],
      ['old', '20'],
    ]);
    assert.deepEqual(await all('SELECT left(body, 1) FROM large LIMIT 1'), [['x']]);
  });

  test('a temporary table counts as SHARED, unless it is declared as a USER table', async (t) => {
    for (const [i, node] of [zero, one].entries()) {
      const wire = await connect(t, node, 'root');
      await each(
        wire,
        'CREATE TEMPORARY SEQUENCE numbers',
        "CREATE TEMPORARY TABLE staged (id INT PRIMARY KEY, n INT DEFAULT nextval('numbers'))",
        `INSERT INTO staged (id) VALUES (${100 + i})`,
        'INSERT INTO tags SELECT * FROM staged',
        'INSERT INTO notes (id) SELECT id FROM staged',
        'BEGIN',
        'CREATE TEMPORARY TABLE dropped ON COMMIT DROP AS SELECT id + 10 AS id FROM staged',
        'CREATE TEMPORARY TABLE emptied (id INT) ON COMMIT DELETE ROWS',
        'INSERT INTO emptied SELECT id FROM dropped',
        'INSERT INTO tags SELECT id FROM emptied',
        'COMMIT',
      );
      assert.deepEqual(await wire.rows('SELECT id FROM emptied'), []);
      await root.fail('SELECT id FROM staged');
    }
    assert.deepEqual((await root.rows('SELECT id FROM tags WHERE id >= 100 ORDER BY id')).flat(), [100, 101, 110, 111]);

    const wire = await connect(t, one, 'root');
    await each(wire, 'CREATE USER TABLE pg_temp.mine (id INT)', 'SET ROLE ann');
    assert.equal(await wire.value('INSERT INTO mine SELECT min(id) FROM notes RETURNING id'), '1');
  });

  test('a search in group 1 extends the text index of a SHARED table', async () => {
    await root.all(
      'CREATE SHARED TABLE texts (id INT PRIMARY KEY, body TEXT); CREATE INDEX ON texts USING text (body)',
    );
    await root.ok("INSERT INTO texts SELECT n, 'word' || n FROM generate_series(1, 600) n");
    const search = async () =>
      (await one.root().rows("EXPLAIN ANALYZE SELECT id FROM texts WHERE body @@ 'word77'")).flat().join('\n');
    assert.match(await search(), /^Rows read: 600$/m);
    await eventually(async () => assert.match(await search(), /^Rows read: 1$/m));
  });

  test('without group 0, its locks expire, and a write that a policy has allowed cannot commit', {
    list: 'qualify',
  }, async (t) => {
    await root.ok("INSERT INTO writers VALUES ('ann')");
    const [checked, plain] = [await begin(ann), await begin(ann)];
    await checked.ok('INSERT INTO posts VALUES (1)');
    await plain.ok('INSERT INTO notes VALUES (40)');
    await each(await connect(t, zero, 'root'), 'BEGIN', 'LOCK TABLE x');
    await zero.kill();

    await plain.ok('COMMIT');
    assert.equal((await checked.send('COMMIT')).error?.sqlstate, '40001');
    await ann.ok('INSERT INTO x VALUES (2)');
  });
});
