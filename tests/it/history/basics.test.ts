// Tests HISTORY, system.changes and AS OF. Every kind of write records one change, and AS OF its timestamp returns
// exactly the state after it. History is removed when it expires, when its table is dropped and when its user is
// erased.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { assertSameData, findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { checkData, compact, awaitJob, flush } from '../lib/cold.js';
import { download, filesBelow, reference, storedName, uploadOk, type Reference } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { describe, test } from '../lib/test.js';
import { OpenTransaction, post } from '../lib/transaction.js';
import { eventually, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { bind, describe as describeMessage, execute, parse, sync, Wire } from '../lib/wire.js';
import { unzip } from '../lib/zip.js';

const changeOf = (reply: object) => (reply as { change_id?: string }).change_id;
const LAST = 'FROM system.changes ORDER BY change_id DESC LIMIT 1';
const lastChangeTime = (client: Client) => client.value(`SELECT changed_at::TEXT ${LAST}`);
const lastCounts = async (client: Client) =>
  (await client.rows(`SELECT inserted::INT, updated::INT, deleted::INT ${LAST}`))[0];
const countChanges = (client: Client) => client.value('SELECT count(*)::INT FROM system.changes');
const countFiles = ({ dataDir }: Server) =>
  filesBelow(join(dataDir, 'storage')).filter((path) => /\/f\d/.test(path)).length;
const fetchFile = async (client: Client, table: string, ref: Reference) =>
  (await download(client, client.url, table, { sub: ref.sub, at: storedName(ref) })).status;

async function runJob(root: Client, sql: string, client = root): Promise<void> {
  const job = await awaitJob(root, /Job ID: ([\w-]+)/.exec(await client.message(sql))![1]!);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

async function assertTooOld(client: Client, sql: string, timestamp: unknown): Promise<void> {
  assert.equal((await client.fail(`${sql} AS OF $1`, undefined, /snapshot too old/, [timestamp])).sqlstate, '72000');
}

/**
 * Records the results of some queries after each change, for later comparison with the same queries AS OF that time.
 */
class Snapshots {
  private readonly recorded: { timestamp: unknown; results: unknown[][][] }[] = [];
  constructor(private readonly queries: string[]) {}
  async note(client: Client): Promise<void> {
    const results = await Promise.all(this.queries.map((sql) => client.rows(sql)));
    this.recorded.push({ timestamp: await lastChangeTime(client), results });
  }
  async compare(client: Client): Promise<void> {
    for (const [n, { timestamp, results }] of this.recorded.entries()) {
      for (const [i, sql] of this.queries.entries()) {
        assert.deepEqual(await client.rows(`${sql} AS OF $1`, [timestamp]), results[i], `snapshot ${n}: ${sql}`);
      }
    }
  }
}

describe('history', { concurrency: false }, () => {
  let server: Server;
  let root: Client, ann: Client, bob: Client;
  before(async () => {
    server = await Server.start({ config: { 'execution.random_ways': seeded('ways to the past').range(1, 1e9) } });
    root = server.root();
    [ann, bob] = await Promise.all([server.createUser('ann'), server.createUser('bob')]);
    await root.ok('CREATE NAMESPACE h');
  });
  after(async () => {
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems found/);
  });

  test('every kind of write records one change that AS OF can read', async () => {
    await root.all(`CREATE TABLE h.lists (id INT PRIMARY KEY) WITH (TYPE = 'USER');
      CREATE TABLE h.items (id INT PRIMARY KEY, list INT REFERENCES h.lists ON DELETE CASCADE, text TEXT)
        WITH (TYPE = 'USER', HISTORY = '1 day');
      CREATE TABLE h.bare (id INT PRIMARY KEY, n INT) WITH (TYPE = 'USER', HISTORY = '1 day')`);
    const past = new Snapshots([
      'SELECT id, text, _seq FROM h.items ORDER BY id',
      'SELECT n FROM h.bare WHERE id = 7',
      'SELECT count(*), sum(n), max(b._seq), count(text) FROM h.bare b LEFT JOIN h.items i ON i.id = b.id',
    ]);
    const assertChange = async (reply: object, counts: number[]) => {
      assert.deepEqual(await lastCounts(ann), counts, JSON.stringify(reply));
      assert.equal(changeOf(reply), await ann.value(`SELECT change_id::TEXT ${LAST}`));
      await past.note(ann);
    };
    const assertWrites = async (sql: string, counts: number[]) => await assertChange(await post(ann, { sql }), counts);
    const assertNoChange = async (sql: string) => {
      const n = await countChanges(ann);
      assert.equal(changeOf(await post(ann, { sql })), undefined, sql);
      assert.equal(await countChanges(ann), n, sql);
    };
    await assertNoChange('INSERT INTO h.lists VALUES (1), (2)');
    await assertWrites("INSERT INTO h.items VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'c')", [3, 0, 0]);
    await assertNoChange("INSERT INTO h.items VALUES (4, 1, 'd'), (1, 1, 'taken')");
    await assertNoChange("BEGIN; INSERT INTO h.items VALUES (4, 1, 'd'); DELETE FROM h.items WHERE id = 4; COMMIT");
    await assertWrites(
      `INSERT INTO h.items VALUES (1, 1, 'A'), (4, 2, 'd')
      ON CONFLICT (id) DO UPDATE SET text = excluded.text`,
      [1, 1, 0],
    );
    const twice = (id: number) => `UPDATE h.items SET text = text || '!' WHERE id = 2;
      INSERT INTO h.items VALUES (${id}, 1, 'new'); UPDATE h.items SET text = '?' || text WHERE id IN (2, ${id})`;
    await assertWrites(`BEGIN; ${twice(5)}; COMMIT`, [1, 1, 0]);
    await assertWrites(`BEGIN; ${twice(6)}; SELECT * FROM h.items JOIN h.bare USING (id); COMMIT`, [1, 1, 0]);
    const open = await OpenTransaction.begin(ann);
    await open.all(`${twice(7)}; SAVEPOINT s; DELETE FROM h.items WHERE TRUE`);
    await bob.ok('INSERT INTO h.bare VALUES (7, -1)');
    await assertWrites('INSERT INTO h.bare VALUES (7, 0)', [1, 0, 0]);
    await open.all("ROLLBACK TO s; UPDATE h.items SET text = 'x' WHERE id = 5; DELETE FROM h.items WHERE id = 5");
    await assertChange(await open.send('COMMIT'), [1, 1, 1]);
    await assertWrites('DELETE FROM h.lists WHERE id = 2', [0, 0, 2]);
    await assertWrites('INSERT INTO h.bare SELECT g, g FROM generate_series(8, 6000) g', [5993, 0, 0]);
    await assertWrites('UPDATE h.bare SET n = n + 1 WHERE TRUE', [0, 5994, 0]);
    await flush(root, 'h.bare');
    // without HISTORY, deleting an archived row needs only its key
    await assertWrites('DELETE FROM h.bare WHERE id = 7', [0, 0, 1]);
    await assertWrites('DELETE FROM h.bare WHERE id > 100', [0, 0, 5900]);
    const copied = await fetch(`${server.url}/v1/api/copy?sql=COPY+h.bare+FROM+STDIN+(FORMAT+csv,+ON_ERROR+ignore)`, {
      method: 'POST',
      headers: { authorization: `Bearer ${ann.token}` },
      body: '1,1\n8,8\n7,70\n',
    });
    assert.equal(copied.status, 200, await copied.text());
    assert.deepEqual(await lastCounts(ann), [2, 0, 0]);
    await past.note(ann);
    await assertWrites('TRUNCATE h.items', [0, 0, 4]);
    await past.compare(ann);
    await flush(root, 'h.bare');
    await compact(root, 'h.bare');
    await server.kill();
    await server.start();
    await past.compare(ann);
    assert.equal(await countChanges(bob), 1);
    const asAnn = await root.rows("EXECUTE AS USER 'ann' (SELECT n FROM h.bare WHERE id = 7 AS OF $1)", [
      await lastChangeTime(bob),
    ]);
    assert.deepEqual(asAnn, []);
  });

  test('a change records its reason and keeps its id when the request is retried', async () => {
    const body = { sql: 'INSERT INTO h.bare VALUES (20000, 1)', reason: 'to count' };
    const send = async () => (await (await ann.post('/v1/api/sql', body, { 'idempotency-key': 'k' })).json()) as object;
    const id = changeOf(await send());
    assert.equal(changeOf(await send()), id);
    assert.deepEqual(
      await ann.rows(`SELECT change_id::TEXT, actor, token_id, reason, tables, is_undo, undone_by ${LAST}`),
      [[id, 'ann', null, 'to count', 'h.bare', false, null]],
    );
    assert.match((await post(ann, { ...body, reason: 'x'.repeat(501) })).error!.message, /longer than 500 bytes/);
    await runJob(root, 'EXPORT USER DATA', ann);
    const url = String((await ann.objects('SHOW EXPORT'))[0]!.download_url);
    const zip = await fetch(new URL(url, server.url), { headers: { authorization: `Bearer ${ann.token}` } });
    const files = [...unzip(Buffer.from(await zip.arrayBuffer()))];
    assert.ok(files.some(([name, text]) => name.includes('changes') && text.includes('to count')));
  });

  test('current policies apply to AS OF, and a transaction is atomic across USER and SHARED tables', {
    singleGroup: 'wide transaction',
  }, async () => {
    await root.all(`CREATE TABLE h.members (who TEXT PRIMARY KEY);
      CREATE TABLE h.posts (id INT PRIMARY KEY, author TEXT, text TEXT, file FILE)
        WITH (HISTORY = '1 day', SHARE_HISTORY = true, OWNER_COLUMN = 'author');
      CREATE POLICY reads ON h.posts FOR SELECT
        USING (text <> 'draft' AND EXISTS (SELECT FROM h.members WHERE who = CURRENT_USER));
      CREATE POLICY own ON h.posts USING (author = CURRENT_USER);
      INSERT INTO h.members VALUES ('bob')`);
    await uploadOk(ann, "INSERT INTO h.posts VALUES (1, 'ann', 'draft', FILE('x')), (2, 'ann', 'hello', FILE('y'))", {
      x: 'secret',
      y: 'open',
    });
    const [secret, open] = await Promise.all(
      [1, 2].map((id) => reference(ann, `SELECT file FROM h.posts WHERE id = ${id}`)),
    );
    const first = await lastChangeTime(ann);
    await ann.all(`BEGIN; UPDATE h.posts SET text = 'out', file = NULL WHERE TRUE;
      UPDATE h.bare SET n = 2 WHERE id = 1; COMMIT`);
    assert.deepEqual(await ann.rows(`SELECT tables, updated::INT ${LAST}`), [['h.bare, h.posts', 3]]);
    const both = 'SELECT text, n FROM h.posts JOIN h.bare USING (id) AS OF $1';
    const justBefore = await ann.value(`SELECT (changed_at - INTERVAL '1 microsecond')::TEXT ${LAST}`);
    assert.deepEqual(await ann.rows(both, [justBefore]), [['draft', 1]]);
    assert.deepEqual(await ann.rows(both, [await lastChangeTime(ann)]), [['out', 2]]);

    assert.deepEqual(await bob.rows('SELECT text FROM h.posts AS OF $1', [first]), [['hello']]);
    assert.deepEqual([await fetchFile(bob, 'h.posts', secret!), await fetchFile(bob, 'h.posts', open!)], [404, 200]);
    await root.ok('DELETE FROM h.members WHERE TRUE');
    assert.deepEqual(await bob.rows('SELECT text FROM h.posts AS OF $1', [first]), []);
    assert.equal(await fetchFile(bob, 'h.posts', open!), 404);
    const shared = "SELECT count(*)::INT FROM system.changes WHERE tables LIKE '%posts'";
    assert.deepEqual([await ann.value(shared), await bob.value(shared), await root.value(shared)], [2, 0, 2]);
  });

  test('an erasure removes the row versions and the name of the user from SHARED history', {
    singleGroup: 'earlier test',
  }, async () => {
    const past = new Snapshots(["SELECT id, text FROM h.posts WHERE author = 'bob' AND id <> 4 ORDER BY id"]);
    await root.ok("INSERT INTO h.posts VALUES (3, NULL, 'hers later'), (4, 'bob', 'given'), (5, 'bob', 'his')");
    const first = await lastChangeTime(root);
    await past.note(root);
    await root.ok("UPDATE h.posts SET author = 'ann' WHERE id IN (3, 4)");
    await post(ann, { sql: 'DELETE FROM h.posts WHERE id = 2', reason: 'regret' });
    await past.note(root);
    await root.ok("DROP USER 'ann' IMMEDIATELY");
    await eventually(async () =>
      assert.equal(
        await root.value("SELECT count(*)::INT FROM system.changes WHERE actor = 'ann' OR reason IS NOT NULL"),
        0,
      ),
    );
    assert.deepEqual(await root.rows('SELECT id FROM h.posts ORDER BY id AS OF $1', [first]), [[5]]);
    await past.compare(root);
  });

  test('AS OF uses the current columns, and a schema change restarts the history only if it says so', async () => {
    await root.all(`CREATE TABLE h.t (id INT PRIMARY KEY, a INT, b TEXT) WITH (HISTORY = '36 hours');
      INSERT INTO h.t VALUES (1, 1, NULL)`);
    assert.match(String((await root.rows('SHOW CREATE TABLE h.t'))[0]!.at(-1)), /HISTORY = '36 hours'/);
    const first = await lastChangeTime(root);
    await root.all(`UPDATE h.t SET a = 2, b = '7' WHERE TRUE; ALTER TABLE h.t ADD COLUMN c INT NOT NULL DEFAULT 9;
      ALTER TABLE h.t ALTER COLUMN a TYPE BIGINT; ALTER TABLE h.t SET (HISTORY = '2 days')`);
    assert.deepEqual(await root.rows('SELECT a::TEXT, b, c FROM h.t AS OF $1', [first]), [['1', null, 9]]);
    for (const sql of [
      "ALTER COLUMN b TYPE INT USING length(b || 'x') DISCARD HISTORY",
      'ALTER COLUMN id TYPE TEXT DISCARD HISTORY',
      'ALTER d TYPE INT USING d::INT DISCARD HISTORY',
      "SET (HISTORY = 'off'); ALTER TABLE h.t SET (HISTORY = '1 day')",
    ]) {
      if (sql.includes('ALTER d')) {
        await root.all(`ALTER TABLE h.t ADD COLUMN d TEXT DEFAULT 'x'; ALTER TABLE h.t ALTER d DROP DEFAULT;
          UPDATE h.t SET d = '1' WHERE TRUE`);
      }
      await root.ok('UPDATE h.t SET a = a + 1 WHERE TRUE');
      const [timestamp, changes] = [await lastChangeTime(root), await countChanges(root)];
      if (sql.endsWith('DISCARD HISTORY')) {
        const error = await root.fail(`ALTER TABLE h.t ${sql.replace('DISCARD HISTORY', '')}`);
        assert.match(`${error.sqlstate} ${error.hint}`, /^55000 .*DISCARD HISTORY/);
      }
      await root.rows('SELECT * FROM h.t AS OF $1', [timestamp]);
      await root.all(`ALTER TABLE h.t ${sql}`);
      await assertTooOld(root, 'SELECT * FROM h.t', timestamp);
      assert.equal(await countChanges(root), changes, sql);
    }
    await root.ok('DROP TABLE h.t');
    assert.equal(await root.value("SELECT count(*)::INT FROM system.changes WHERE tables IN ('', 'h.t')"), 0);
  });

  test('AS OF reads rows that predate a constraint or a filled column', {
    singleGroup: 'rejected statement',
  }, async () => {
    await root.all("CREATE USER TABLE h.old (id INT, body TEXT) WITH (HISTORY = '1 day')");
    await bob.ok("INSERT INTO h.old VALUES (1, NULL), (1, 'a'), (2, 'b'), (NULL, 'c')");
    const first = await lastChangeTime(bob);
    await bob.ok('DELETE FROM h.old WHERE body IS NULL OR id IS NULL');
    await root.ok('ALTER TABLE h.old ALTER body SET NOT NULL, ADD PRIMARY KEY (id), ADD n SERIAL');
    for (const [query, expected] of [
      ['count(*)::INT, count(id)::INT, count(body)::INT, count(n)::INT FROM h.old', [[4, 3, 3, 0]]],
      ['id FROM h.old WHERE body IS NULL', [[1]]],
      ['body FROM h.old WHERE id IS NULL', [['c']]],
      ['body FROM h.old WHERE id = 1 ORDER BY body', [['a'], [null]]],
      ["coalesce(body, '-') FROM h.old ORDER BY 1", [['-'], ['a'], ['b'], ['c']]],
      ['count(*)::INT FROM h.old a JOIN h.old b ON a.id = b.id', [[5]]],
      ['count(*)::INT FROM h.old a LEFT JOIN h.old b ON a.id = b.id WHERE b.body IS NULL', [[3]]],
      ['count(*)::INT FROM (SELECT DISTINCT id FROM h.old) d', [[3]]],
    ] as const) {
      assert.deepEqual(await bob.rows(`SELECT ${query} AS OF $1`, [first]), expected, query);
    }
    assert.equal(await bob.value("SELECT count(n)::INT FROM h.old AS OF '0 seconds ago'"), 2);
    assert.equal(await bob.value('SELECT actor FROM system.changes ORDER BY change_id DESC LIMIT 1'), 'root');
  });

  test('a table rewrite that is rolled back to a savepoint leaves the history intact', async () => {
    await root.all("CREATE TABLE h.kept (id INT) WITH (HISTORY = '1 day'); INSERT INTO h.kept VALUES (1)");
    const first = await lastChangeTime(root);
    await root.all(`BEGIN; INSERT INTO h.kept VALUES (2); SAVEPOINT s;
      ALTER TABLE h.kept ALTER COLUMN id TYPE INT USING id + 10 DISCARD HISTORY; ROLLBACK TO s; INSERT INTO h.kept VALUES (3); COMMIT`);
    assert.deepEqual(await root.rows('SELECT id FROM h.kept AS OF $1', [first]), [[1]]);
    assert.deepEqual(await lastCounts(root), [2, 0, 0]);
  });

  test('a transaction that wrote before HISTORY was enabled fails at commit', { list: 'test-long' }, async () => {
    await root.ok("CREATE TABLE h.late (id INT) WITH (TYPE = 'USER')");
    const open = await OpenTransaction.begin(bob);
    await open.all('INSERT INTO h.late VALUES (1)');
    await root.ok("ALTER TABLE h.late SET (HISTORY = '1 day')");
    await open.fails('COMMIT', '40001');
  });

  test('AS OF accepts a parameter in a prepared statement over the PostgreSQL protocol', async () => {
    const wire = await Wire.connect(server, { user: 'bob' });
    const timestamp = String(await lastChangeTime(bob));
    await wire.exec('BEGIN; UPDATE h.bare SET n = 5 WHERE id = 7');
    for (const oids of [[], [0, 1184]]) {
      const lines = await wire.exec(
        parse('SELECT n FROM h.bare WHERE id = $1 AS OF $2', '', oids),
        describeMessage('S'),
        bind(['7', timestamp]),
        execute(),
        sync,
      );
      assert.deepEqual(
        lines.filter((line) => /^[DE]/.test(line)),
        ['D -1'],
      );
    }
    for (const time of ['1 year ago', '2001-01-01 America/Chicago', '2001-01-01 12:00 America/Santiago']) {
      assert.ok((await wire.exec(`SELECT n FROM h.bare AS OF '${time}';`)).includes('E 72000'), time);
      await wire.exec('ROLLBACK');
    }
    wire.close();
  });

  test('AS OF does not assume uniqueness before a unique index was created', async () => {
    await root.all(`CREATE TABLE h.u (id INT PRIMARY KEY, n INT) WITH (HISTORY = '1 day');
      INSERT INTO h.u VALUES (1, 1), (2, 1)`);
    const first = await lastChangeTime(root);
    await root.all('UPDATE h.u SET n = id WHERE TRUE; CREATE UNIQUE INDEX ON h.u (n)');
    for (const [sql, n] of [
      ['a WHERE EXISTS (SELECT FROM h.u b WHERE b.n = a.id)', 1],
      ['WHERE n = 1', 2],
      ['a LEFT JOIN h.u b ON b.n = a.id', 3],
    ]) {
      assert.equal(await root.value(`SELECT count(*)::INT FROM h.u ${sql} AS OF $1`, [first]), n, String(sql));
    }
  });

  test('text and vector searches with AS OF use the earlier values', async () => {
    await root.all(`CREATE TABLE h.s (id INT PRIMARY KEY, text TEXT, v EMBEDDING(2)) WITH (HISTORY = '1 day');
      CREATE INDEX ON h.s USING text (text); CREATE INDEX ON h.s USING hnsw (v vector_l2_ops);
      INSERT INTO h.s VALUES (1, 'red apples', '[0,1]'), (2, 'green pears', '[5,5]')`);
    const past = new Snapshots([
      "SELECT id FROM h.s WHERE text @@ 'apples'",
      "SELECT id FROM h.s ORDER BY v <-> '[0,0]' LIMIT 1",
    ]);
    await past.note(root);
    await root.ok("UPDATE h.s SET text = 'plums', v = '[9,9]' WHERE id = 1");
    await past.note(root);
    await past.compare(root);
  });

  test('a table restored with INTO keeps the option, and its history begins with the restore', async () => {
    const first = await lastChangeTime(bob);
    await runJob(root, "BACKUP DATABASE TO 'b'");
    await bob.ok('UPDATE h.bare SET n = -2 WHERE TRUE');
    const second = await lastChangeTime(bob);
    // an in-place restore is recorded as an ordinary change
    await runJob(root, "RESTORE TABLE h.bare FOR USER 'bob' FROM 'b'");
    assert.deepEqual(await bob.rows('SELECT n FROM h.bare AS OF $1', [second]), [[-2]]);
    await runJob(root, "RESTORE TABLE h.bare FROM 'b' INTO h.again");
    await assertTooOld(bob, 'SELECT * FROM h.again', first);
    // A large commit allocates ids up to two seconds ahead, so after a restart the history can start that much later.
    await eventually(() => bob.rows("SELECT n FROM h.again AS OF '0 seconds ago'"));
    const [, old] = await bob.all("DELETE FROM h.again WHERE TRUE; SELECT n FROM h.again AS OF '0 seconds ago'");
    assert.deepEqual(old!.rows, [[-1]]);
  });
});

test('history expires over time and stays correct when the clock jumps back', { singleGroup: 'timing' }, async () => {
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env });
  const root = server.root();
  const restartAt = async (hours: number) => {
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems found/);
    clock.set(hours);
    await server.start(); // startup sweeps expired history
  };
  await root.all(`CREATE NAMESPACE h; CREATE TABLE h.t (id INT PRIMARY KEY, n INT, file FILE)
    WITH (TYPE = 'USER', HISTORY = '10 hours', DELETED_RETENTION_HOURS = 1);
    CREATE TABLE h.plain (file FILE) WITH (TYPE = 'USER', DELETED_RETENTION_HOURS = 1);
    INSERT INTO h.t SELECT g, 0 FROM generate_series(2, 200) g`);
  await uploadOk(root, "INSERT INTO h.plain VALUES (FILE('x'))", { x: 'goes' });
  await uploadOk(root, "INSERT INTO h.t VALUES (1, 0, FILE('x'))", { x: 'stays' });
  const [first, ref] = [await lastChangeTime(root), await reference(root, 'SELECT file FROM h.t WHERE id = 1')];
  await root.all('DELETE FROM h.t WHERE id = 1; DELETE FROM h.plain WHERE TRUE');
  await restartAt(5);
  await eventually(() => assert.equal(countFiles(server), 1));
  assert.equal(await root.value('SELECT count(*)::INT FROM h.t AS OF $1', [first]), 200);
  assert.equal(await fetchFile(root, 'h.t', ref), 200);
  const past = new Snapshots(['SELECT count(*), sum(n) FROM h.t']);
  const change = async () => {
    await root.ok('UPDATE h.t SET n = n + 1 WHERE id < 5');
    await past.note(root);
  };
  await change();
  await restartAt(12);
  await eventually(() => assert.equal(countFiles(server), 0));
  assert.equal(await countChanges(root), 1);
  await change();
  // After the clock is set back, a query for deleted history must fail instead of reporting no changes.
  await restartAt(0);
  await assertTooOld(root, 'SELECT * FROM h.t', first);
  await change();
  await change();
  await past.compare(root);
  await restartAt(0);
  await server.stop();
});

test("an agent's changes are kept in every table, for a week", async () => {
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env });
  const root = server.root();
  await root.all(`CREATE NAMESPACE h; CREATE TABLE h.plain (id INT PRIMARY KEY) WITH (TYPE = 'USER');
    CREATE TABLE h.short (id INT) WITH (TYPE = 'USER', HISTORY = '1 hour'); INSERT INTO h.plain VALUES (1);
    CREATE TABLE h.sign (file FILE) WITH (TYPE = 'USER', DELETED_RETENTION_HOURS = 1)`);
  await flush(root, 'h.plain');
  const agent = await Agent.create(root);
  await root.ok('INSERT INTO h.short VALUES (1)');
  const first = await lastChangeTime(root);
  const { change_id } = await agent.write(
    ['DELETE FROM h.plain WHERE id = 1', 'INSERT INTO h.short VALUES (2)'],
    'why',
  );
  await root.all('INSERT INTO h.short VALUES (3); INSERT INTO h.plain VALUES (3)');
  // Advances the clock and waits for the history sweep. The removal of an unreferenced file shows that the sweep has
  // finished, because files are swept after history.
  const sweepAt = async (hours: number) => {
    await uploadOk(root, "INSERT INTO h.sign VALUES (FILE('x'))", { x: 'x' });
    await root.ok('DELETE FROM h.sign WHERE TRUE');
    await server.stop();
    clock.set(hours);
    await server.start();
    await eventually(() => assert.equal(countFiles(server), 0));
  };
  await sweepAt(6 * 24);
  assert.deepEqual(
    await root.rows('SELECT change_id::TEXT, token_id, token_name, reason, tables FROM system.changes'),
    [[change_id, agent.id, 'assistant', 'why', 'h.plain, h.short']],
  );
  assert.equal((await root.rows('SHOW CHANGE $1', [change_id])).length, 2);
  await sweepAt(8 * 24);
  await root.ok("ALTER TABLE h.short SET (HISTORY = '30 days')"); // a longer retention does not recover expired history
  assert.equal(await countChanges(root), 0);
  await assertTooOld(root, 'SELECT * FROM h.short', first);
  await server.stop();
});

test('every node of a cluster returns the same history, across leader changes', async () => {
  const nodes = await startCluster();
  const leader = await findLeader(nodes);
  const other = nodes.find((node) => node !== leader)!;
  await leader.root().all("CREATE NAMESPACE h; CREATE TABLE h.t (id INT PRIMARY KEY, n INT) WITH (HISTORY = '1 day')");
  const past = new Snapshots(['SELECT id, n FROM h.t ORDER BY id']);
  for (const sql of [
    'INSERT INTO h.t VALUES (1, 0), (2, 0)',
    'UPDATE h.t SET n = 1 WHERE TRUE',
    'DELETE FROM h.t WHERE id = 1',
  ]) {
    const reply = await post(other.root(), { sql });
    assert.equal(changeOf(reply), await other.root().value(`SELECT change_id::TEXT ${LAST}`));
    await past.note(other.root());
    await makeLeader(sql.startsWith('UPDATE') ? other : leader, other);
  }
  for (const node of nodes) {
    await past.compare(node.root());
  }
  await assertSameData(nodes);
  await Promise.all(nodes.map((node) => node.stop()));
});
