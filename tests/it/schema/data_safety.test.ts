// Statements that must not lose or change data silently: migrations of USER tables, the time of a transaction,
// read-only transactions, time zone offsets, inferred types, and live queries.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { cleanEnv, cliBinary, makeTempDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Wire, copyData, copyDone, run, sync } from '../lib/wire.js';
import { Socket, type Change } from '../lib/ws.js';

let server: Server, root: Client, alice: Client, wire: Wire;
before(async () => {
  // Locks expire at once, so that validation has to detect the conflicts.
  server = await Server.start({ config: { 'execution.row_lock_idle_ms': 1, 'storage.durability': 'async' } });
  root = server.root();
  alice = await server.createUser('alice');
  await server.createUser('admin', 'dba');
  wire = await Wire.connect(server, { user: 'admin' });
});
after(() => server.stop());

/** Runs the statements in one transaction over the PostgreSQL protocol, rolls it back, and returns its error. */
async function errorOf(...statements: string[]): Promise<string | undefined> {
  const messages = await wire.exec(['BEGIN', ...statements].join('; '));
  await wire.rows('ROLLBACK');
  return messages.find((m) => m.startsWith('E '))?.slice(2);
}

describe('migrations of a USER table', { singleGroup: 'wide transaction' }, () => {
  const add = 'ALTER TABLE t ADD COLUMN b INT';
  const drop = 'ALTER TABLE t DROP COLUMN a';
  before(async () => {
    await root.all(`CREATE TABLE t (id INT PRIMARY KEY, a INT) WITH (TYPE = 'USER');
      CREATE TABLE other (id INT PRIMARY KEY, a INT) WITH (TYPE = 'USER')`);
    await alice.ok('INSERT INTO t VALUES (1, 10)');
  });
  /** Gives both administrators a row during a test. Without one, their writes would fail earlier. */
  async function addOwnRows(t: TestContext) {
    const asBoth = (sql: string) => Promise.all([root.ok(sql), wire.rows(sql)]);
    await asBoth('INSERT INTO t (id) VALUES (7)');
    t.after(() => asBoth('DELETE FROM t WHERE id = 7'));
  }

  test('are rejected if they skip the rows of other users', async (t) => {
    await addOwnRows(t);
    for (const statements of [
      [add, 'UPDATE t SET b = a WHERE TRUE', drop],
      ['UPDATE t SET a = 1 WHERE TRUE', add],
      ['DELETE FROM t WHERE a IS NULL', drop],
      [add, 'INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET b = 1'],
      ['INSERT INTO other SELECT * FROM t', 'DROP TABLE t'],
      ['UPDATE other SET a = t.a FROM t WHERE t.id = other.id', drop],
      ['WITH m AS (DELETE FROM t WHERE TRUE RETURNING id, a) INSERT INTO other SELECT * FROM m', 'DROP TABLE t'],
      ['CREATE TABLE n (id INT, a INT)', 'INSERT INTO n SELECT * FROM t'],
      ['CREATE TABLE n AS SELECT * FROM t'],
    ]) {
      const { sqlstate, hint } = await root.fail(`BEGIN; ${statements.join('; ')}; COMMIT`);
      assert.equal(sqlstate, '0A000', statements.join('; '));
      assert.match(hint!, /ALTER COLUMN .* USING/);
      assert.equal(await errorOf(...statements), '0A000', statements.join('; '));
    }
    const { hint } = await root.fail('CREATE TABLE n AS SELECT * FROM t', undefined, /other users have rows/);
    assert.match(hint!, /INSERT \.\.\. SELECT/);
    assert.deepEqual(await alice.rows('SELECT id, a FROM t'), [[1, 10]]);
  });

  test('do not drop data after a query that has missed the rows of other users', async () => {
    for (const sql of [
      'DO $$ BEGIN IF NOT EXISTS (SELECT 1 FROM t) THEN DROP TABLE t; END IF; END $$',
      `DO $$ BEGIN IF (SELECT count(a) FROM t) = 0 THEN ${drop}; END IF; END $$`,
      'DO $$ DECLARE n INT; BEGIN SELECT a INTO STRICT n FROM t; EXCEPTION WHEN OTHERS THEN DROP TABLE t; END $$',
      `${add}; SELECT a FROM t WHERE id = 1; ${drop}`,
      'SELECT * FROM other JOIN t USING (id); DROP SCHEMA public CASCADE',
    ]) {
      await root.fail(`BEGIN; ${sql}; COMMIT`, undefined, /after a query of USER table/);
      assert.equal(await errorOf(sql), '0A000', sql);
    }
    await root.ok('ALTER TABLE t DISMISS BACKFILL');
    assert.equal(await errorOf('SELECT * FROM t', add), undefined);
    assert.equal(await errorOf(drop, 'SELECT * FROM t'), undefined);
    assert.equal(await errorOf('SELECT * FROM other', 'DROP TABLE other'), undefined);
    assert.equal(await errorOf('EXECUTE AS ALL USERS (SELECT count(*) FROM t)', drop), undefined);
    assert.deepEqual(await alice.rows('SELECT id, a FROM t'), [[1, 10]]);
  });

  test('notice every kind of query before every kind of drop', async () => {
    await wire.rows(`CREATE SCHEMA kinds; CREATE TYPE kinds.mood AS ENUM ('good')`);
    await wire.rows(`CREATE USER TABLE g (id INT PRIMARY KEY, a INT, m kinds.mood); CREATE USER TABLE probe (n INT);
      CREATE FUNCTION peek() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM 1 FROM g; RETURN NULL; END';
      CREATE FUNCTION total() RETURNS BIGINT LANGUAGE plpgsql AS 'BEGIN PERFORM 1; RETURN (SELECT count(*) FROM g); END';
      CREATE TRIGGER peek AFTER INSERT ON probe FOR EACH ROW EXECUTE FUNCTION peek()`);
    const bob = await server.createUser('bob');
    await bob.ok("INSERT INTO g VALUES (1, 10, 'good')");
    const rejects = async (sql: string) => {
      await root.fail(sql, undefined, /after a query of USER table/);
      assert.ok((await wire.exec(sql)).includes('E 0A000'), sql);
      assert.equal(await errorOf(sql), '0A000', sql);
    };

    for (const query of [
      'SELECT a FROM g WHERE id = 1',
      'SELECT count(*) FROM g WHERE EXISTS (SELECT 1 FROM information_schema.tables)',
      "DO $$ BEGIN IF EXISTS (SELECT 1 FROM g) THEN RAISE 'not empty'; END IF; END $$",
      'INSERT INTO probe VALUES (1)',
      "EXECUTE AS USER 'alice' (SELECT total())",
    ]) {
      await rejects(`${query}; DROP TABLE g`);
    }
    for (const change of [
      'ALTER TABLE g DROP a',
      'ALTER TABLE g ALTER a TYPE TEXT USING NULL',
      'DROP TYPE kinds.mood CASCADE',
      'DROP SCHEMA kinds CASCADE',
    ]) {
      await rejects(`SELECT count(*) FROM g; ${change}`);
    }
    assert.equal(await errorOf('INSERT INTO probe SELECT a FROM g', 'DROP TYPE kinds.mood CASCADE'), '0A000');
    await root.ok("DROP USER 'bob'");
    await rejects('EXECUTE AS ALL USERS (SELECT count(*) FROM g); DROP TABLE g');

    // A query neither restricts what its transaction can read, nor affects the next transaction.
    assert.equal(await errorOf('SELECT * FROM g', 'SELECT 1 FROM g, pg_class'), undefined);
    await root.ok('ALTER TABLE g DISMISS BACKFILL');
    await wire.rows('SELECT * FROM g');
    await wire.rows('DROP TABLE g');
  });

  test('do not drop data in a later transaction of the same request', async () => {
    await root.ok("CREATE TABLE u (id INT PRIMARY KEY, a INT, c INT) WITH (TYPE = 'USER')");
    await alice.ok('INSERT INTO u VALUES (1, 10, 20)');
    await root.ok('INSERT INTO u VALUES (7, 70, 70)');
    for (const sql of [
      'ALTER TABLE u ADD COLUMN b INT; UPDATE u SET b = a WHERE TRUE; ALTER TABLE u DROP COLUMN a',
      'UPDATE u SET b = a WHERE TRUE; ALTER TABLE u DROP COLUMN a, DROP COLUMN c',
      'UPDATE u SET b = a WHERE TRUE; BEGIN; ALTER TABLE u DROP COLUMN a; COMMIT',
      'BEGIN; UPDATE u SET b = a WHERE TRUE; COMMIT; ALTER TABLE u DROP COLUMN a',
      'UPDATE u SET b = a WHERE TRUE; ALTER TABLE u ALTER COLUMN a TYPE INT USING b',
      'INSERT INTO other SELECT id, a FROM u; DROP TABLE u',
    ]) {
      assert.equal((await root.sql(sql)).error?.sqlstate, '0A000', sql);
    }
    assert.deepEqual(await alice.rows('SELECT a, c FROM u'), [[10, 20]]);
    const update = 'UPDATE u SET b = 1 WHERE TRUE';
    await root.all(`EXPLAIN ${update}; BEGIN; ${update}; ROLLBACK; ALTER TABLE u DROP COLUMN c`);
    await root.ok('ALTER TABLE u DISMISS BACKFILL');
    await root.all('TRUNCATE other; ALTER TABLE u DROP COLUMN a; DELETE FROM u WHERE id = 1; DROP TABLE u');
  });

  test("are allowed if they do not skip other users' rows", async (t) => {
    await addOwnRows(t);
    for (const statements of [
      ['ALTER TABLE other ADD COLUMN b INT', 'UPDATE other SET b = a'],
      [add, 'INSERT INTO t VALUES (5, 5, 5)'],
      ['SAVEPOINT s', 'UPDATE t SET a = 1', 'ROLLBACK TO s', add],
      ['CREATE TABLE n AS SELECT * FROM t WITH NO DATA'],
      ['CREATE TEMPORARY TABLE n AS SELECT * FROM t'],
    ]) {
      assert.equal(await errorOf(...statements), undefined, statements.join('; '));
    }
    await root.ok('ALTER TABLE t DISMISS BACKFILL');
    await root.all(`BEGIN; ${add}; ALTER TABLE t ALTER COLUMN b TYPE INT USING a + 1; ${drop}; COMMIT`);
    assert.deepEqual(await alice.rows('SELECT id, b FROM t'), [[1, 11]]);
  });

  test('fail if another user writes a first row before the commit', async () => {
    for (const migration of [
      'ALTER TABLE other ADD COLUMN b INT; UPDATE other SET b = a',
      'INSERT INTO t SELECT * FROM other; DROP TABLE other',
    ]) {
      await wire.rows(`BEGIN; ${migration}`);
      await alice.ok('INSERT INTO other VALUES (1, 1)');
      await assert.rejects(wire.rows('COMMIT'), /40001/);
      await alice.ok('DELETE FROM other WHERE TRUE');
    }
  });

  test("an administrator's UPDATE or DELETE that matches nothing returns a notice", async (t) => {
    await addOwnRows(t);
    assert.match(await root.message('UPDATE t SET b = 1 WHERE id = 1'), /^Updated 0 row\(s\)\. Notice: .* USER table/);
    assert.match(
      (await root.all('BEGIN; DELETE FROM t WHERE id = 1; COMMIT'))[1].message!,
      /Notice: .* user's rows, or .* ALL USERS for all rows$/,
    );
    assert.match(JSON.stringify(await root.ok('UPDATE t SET b = 1 WHERE TRUE')), /only your own rows/);
    assert.deepEqual(await wire.exec('DELETE FROM t WHERE b = 0'), ['N 00000', 'C DELETE 0', 'Z I']);
    assert.equal(await root.message('DELETE FROM other WHERE TRUE'), 'Deleted 0 row(s)');
    assert.equal(await alice.message('DELETE FROM t WHERE id = 9'), 'Deleted 0 row(s)');
  });
});

test('now() is the start time of the transaction', { singleGroup: 'earlier test' }, async () => {
  await root.ok('CREATE TABLE times (id INT PRIMARY KEY, at TIMESTAMPTZ DEFAULT now())');
  const writes = `INSERT INTO times (id) VALUES (1); INSERT INTO times VALUES (2, current_timestamp);
    INSERT INTO times VALUES (3, transaction_timestamp())`;
  const inDuckDB = 'INSERT INTO times SELECT 4, (array_agg(now()))[1] FROM times';
  const distinctTimes = async () => {
    const n = await root.value('SELECT count(DISTINCT at) FROM times');
    await root.ok('DELETE FROM times WHERE TRUE');
    return Number(n);
  };
  for (const body of [writes, `${writes}; ${inDuckDB}`, `SAVEPOINT s; ${writes}`]) {
    await root.all(`BEGIN; ${body}; COMMIT`);
    assert.equal(await distinctTimes(), 1, body);
  }
  await root.all(writes);
  assert.equal(await distinctTimes(), 3);

  await wire.rows('BEGIN');
  const started = await wire.value('SELECT now()');
  await wire.rows(`${writes}; ${inDuckDB}`);
  assert.deepEqual(await wire.rows('SELECT DISTINCT at FROM times'), [[started]]);
  assert.equal(await wire.value('SELECT statement_timestamp() > now()'), 't');
  assert.equal(await wire.value('SELECT (array_agg(statement_timestamp()))[1] > now() FROM times'), 't');
  await wire.rows('COMMIT AND CHAIN');
  assert.notEqual(await wire.value('SELECT now()'), started);
  await wire.rows('COMMIT');
  assert.equal(await wire.value('SELECT statement_timestamp() = now()'), 't');
});

test('a read-only transaction stays read-only after its first query', { singleGroup: 'earlier test' }, async () => {
  for (const statement of [
    'SET TRANSACTION READ WRITE',
    'BEGIN READ WRITE',
    'SET transaction_read_only = false',
    'RESET transaction_read_only',
    "SELECT set_config('transaction_read_only', 'off', true)",
  ]) {
    assert.equal(await errorOf('SET TRANSACTION READ ONLY', 'SELECT 1', statement), '25001', statement);
  }
  assert.equal(await errorOf('SET TRANSACTION READ ONLY', 'SAVEPOINT s', 'SET TRANSACTION READ WRITE'), '25001');
  assert.equal(
    await errorOf('SET TRANSACTION READ ONLY', 'SET TRANSACTION READ WRITE', 'DELETE FROM times'),
    undefined,
  );
  assert.equal(await errorOf('SELECT 1', 'SET TRANSACTION READ WRITE'), undefined);
  await wire.rows('SET default_transaction_read_only = on');
  assert.equal(await errorOf('SELECT 1', 'SET default_transaction_read_only = off', 'DELETE FROM times'), '25006');
  assert.equal(await errorOf('SELECT 1', 'RESET ALL', 'DELETE FROM times'), '25006');
  await wire.rows('RESET default_transaction_read_only');
  assert.equal(await errorOf('DELETE FROM times'), undefined);
});

test('the offset in a TIMESTAMP string is ignored, except in a JSON parameter', async () => {
  const local = '2026-07-01T12:00:00.000+02:00';
  await wire.rows(`CREATE TABLE visits (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '${local}', t TEXT DEFAULT '${local}');
    INSERT INTO visits (id) VALUES (1); INSERT INTO visits VALUES (2, '${local}'), (3, NULL);
    UPDATE visits SET at = '${local}' WHERE id = 3`);
  await wire.exec(run('INSERT INTO visits VALUES (4, $1)', local), sync);
  await wire.exec('COPY visits FROM STDIN', copyData(`5\t${local}\t${local}\n`), copyDone);
  assert.deepEqual(await wire.rows('SELECT at, count(*) FROM visits GROUP BY at'), [['2026-07-01 12:00:00', '5']]);
  for (const condition of [
    `at = '${local}'`,
    `at = TIMESTAMP '${local}'`,
    `at BETWEEN '${local}' AND '${local}'`,
    'at = t::TIMESTAMP',
    `at = ANY ('{${local}}')`,
    `at IN (SELECT * FROM unnest('{${local}}'::TIMESTAMP[]) u)`,
    `at = ANY (ARRAY['${local}']::TIMESTAMP[])`,
    `at - INTERVAL '2 hours' = '${local}'::TIMESTAMPTZ`,
    `at - INTERVAL '2 hours' = '${local}' AT TIME ZONE 'UTC'`,
  ]) {
    for (const count of ['count(*)', 'cardinality(array_agg(id))']) {
      // array_agg makes the query run in DuckDB
      assert.equal(await wire.value(`SELECT ${count} FROM visits WHERE ${condition}`), '5', `${count}, ${condition}`);
    }
  }
  assert.equal(await root.value(`SELECT TIMESTAMP '${local}'::TEXT`), '2026-07-01 12:00:00');
  assert.equal(await root.value('SELECT $1::TIMESTAMP::TEXT', [local]), '2026-07-01 10:00:00');
});

test('jsonb - $1 removes the keys of an array parameter', async () => {
  const json = `'{"a":1,"b":2,"c":3}'::JSONB`;
  assert.equal(await root.value(`SELECT ${json} - $1`, [['a', 'b']]), '{"c": 3}');
  assert.ok((await wire.exec(run(`SELECT (${json} - $1::TEXT[]) = '{"c":3}'`, '{a,b}'), sync)).includes('D t'));
});

describe('inferred types keep every digit', () => {
  const long = '12345678901234567.891';
  const dir = makeTempDir();
  const write = (name: string, text: string) => writeFileSync(join(dir, name), text);

  test('in kalam import --create, also after its sample', async () => {
    const rows = Array.from({ length: 9 }, (_, i) => `${i},0.5,${'x'.repeat(1 << 20)}\n`);
    write('prices.csv', `id,price,padding\n${rows.join('')}9,${long},x\n`);
    const { status, stderr } = spawnSync(
      cliBinary,
      ['-p', String(server.port), 'import', join(dir, 'prices.csv'), 'prices', '--create', 'shared', '--yes'],
      { cwd: server.dir, env: cleanEnv(server.dir), encoding: 'utf8' },
    );
    assert.match(stderr, /prices.csv:11: the type of column "price" would round the value/);
    assert.equal(status, 1);
    assert.equal(await root.value('SELECT count(*) FROM prices'), '9');
  });
});

describe('live queries', () => {
  let syncs = 0;
  /**
   * Waits until the client-side copy of a live query's result is up to date, and returns its new events in the form
   * "insert 1".
   */
  async function events(copy: Copy): Promise<string[]> {
    const id = ++syncs;
    copy.socket!.send({ type: 'sync', id });
    await copy.socket!.find((m) => m.type === 'synced' && m.id === id);
    return copy.history.splice(0).flatMap((m) => {
      const { change_type, rows, old_values } = m as Change;
      if (m.type === 'change') {
        return [`${change_type} ${(rows ?? old_values)![0].id}`];
      }
      return m.resync ? ['resync'] : [];
    });
  }

  test('a user who joins a room gets its changed rows as inserts', async () => {
    await root.all(`CREATE TABLE members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
      CREATE TABLE posts (id INT PRIMARY KEY, room INT, body TEXT);
      CREATE POLICY p ON posts FOR SELECT USING (room IN (SELECT room FROM members WHERE user_id = CURRENT_USER()));
      INSERT INTO members VALUES ('alice', 1);
      INSERT INTO posts VALUES (1, 1, ''), (2, 2, ''), (3, 2, ''), (4, 3, '')`);
    const copy = Object.assign(new Copy(alice, 'w', 'SELECT * FROM posts'), { hasPolicy: true, keepHistory: true });
    await copy.connect();
    await events(copy);
    await root.all(`BEGIN; INSERT INTO members VALUES ('alice', 2); UPDATE posts SET body = 'new' WHERE id = 1;
      UPDATE posts SET body = 'new' WHERE id = 2; DELETE FROM posts WHERE id = 3; COMMIT`);
    assert.deepEqual(await events(copy), ['update 1', 'insert 2']);
    await root.all("BEGIN; INSERT INTO members VALUES ('alice', 3); UPDATE posts SET room = 1 WHERE id = 4; COMMIT");
    assert.deepEqual(await events(copy), ['resync']);
    assert.equal(copy.rows.size, 3);
    await copy.socket!.close();
  });

  test('a renamed enum label is sent to subscribers', async () => {
    await root.all("CREATE TYPE shade AS ENUM ('dim'); CREATE USER TABLE lamps (id INT PRIMARY KEY, s shade)");
    await alice.ok("INSERT INTO lamps VALUES (1, 'dim')");
    const socket = await Socket.open(alice);
    socket.subscribe('w', 'SELECT * FROM lamps', { last_rows: 1 });
    await socket.find((m) => m.type === 'initial_data_batch');
    await root.ok("ALTER TYPE shade RENAME VALUE 'dim' TO 'dark'");
    await socket.find((m) => (m as Change).rows?.[0]?.s === 'dark');
    await socket.close();
  });

  test('last_rows works with a condition on NOW()', async () => {
    await root.ok("CREATE TABLE messages (id INT PRIMARY KEY, timestamp TIMESTAMP DEFAULT NOW()) WITH (TYPE = 'USER')");
    await alice.all(`INSERT INTO messages (id) VALUES (4), (3), (2), (1);
      INSERT INTO messages VALUES (9, '2020-01-01')`);
    const socket = await Socket.open(alice);
    socket.subscribe('w', "SELECT * FROM messages WHERE timestamp > NOW() - INTERVAL '5 minutes'", { last_rows: 2 });
    const { rows } = (await socket.find((m) => m.type === 'initial_data_batch')) as Change;
    assert.deepEqual(
      rows!.map((row) => [row.id, Object.keys(row).length]),
      [
        [1, 2],
        [2, 2],
      ],
    );
    const change = (type: string) => socket.find((m) => m.change_type === type) as Promise<Change>;
    await alice.ok('INSERT INTO messages (id) VALUES (5)');
    assert.equal((await change('insert')).rows![0].id, 5);
    await alice.ok("UPDATE messages SET timestamp = NOW() - INTERVAL '299.9 seconds' WHERE id = 5");
    assert.equal((await change('delete')).old_values![0].id, 5);
    await socket.close();
  });
});

test('a transaction fails if a value is too long for its new index', { singleGroup: 'wide transaction' }, async () => {
  await root.ok('CREATE USER TABLE pages (body TEXT)');
  const [index, insert] = ['CREATE INDEX by_body ON pages (body)', "INSERT INTO pages VALUES (repeat('x', 9000))"];
  await root.fail(`BEGIN; ${index}; ${insert}; COMMIT`, undefined, /by_body/);
  await root.fail(`BEGIN; ${insert}; ${index}; COMMIT`, undefined, /by_body/);
  await alice.ok(insert);
  await root.fail(`BEGIN; INSERT INTO pages VALUES ('a'); ${index}; COMMIT`, undefined, /by_body/);
  assert.deepEqual(await root.rows('SELECT body FROM pages'), []);
});
