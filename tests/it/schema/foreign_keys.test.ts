// Tests foreign keys against PostgreSQL, under concurrency, and with the other features that add or remove rows. The
// behavior of each kind of key is tested in tests/sql/foreign_keys.slt.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { erase } from '../lib/erasure.js';
import { assertSameData, startCluster } from '../lib/cluster.js';
import { awaitJob, flushAll, jobOf } from '../lib/cold.js';
import { groupOf } from '../lib/groups.js';
import type { Client, Reply } from '../lib/http.js';
import { test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';
import { Postgres } from '../lib/pg.js';
import { eventually, scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire, copyData, copyDone } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
before(async () => {
  // Locks expire at once, so that validation has to detect the conflicts.
  server = await Server.start({ config: { 'execution.row_lock_idle_ms': 1 } });
  root = server.root();
});
after(() => server.stop());

const count = async (from: string, client = root) => Number(await client.value(`SELECT count(*) FROM ${from}`));
const job = async (sql: string) => await awaitJob(root, jobOf(await root.message(sql))!);
const state = async (sql: string, client = root) => (await client.sql(sql)).error?.sqlstate;

// ---- comparison with PostgreSQL ----

function randomSchema(r: Random, ns: string): string {
  const action = () => r.pick(['NO ACTION', 'RESTRICT', 'CASCADE', 'CASCADE', 'SET NULL', 'SET DEFAULT']);
  const key = (parent: string) =>
    `DEFAULT 1 REFERENCES ${ns}.${parent} (${r.pick(['id', 'u'])}) ON DELETE ${action()} ` +
    `ON UPDATE ${action()} ${r.pick(['', '', 'DEFERRABLE', 'DEFERRABLE INITIALLY DEFERRED'])}`;
  return [
    `CREATE SCHEMA ${ns}`,
    `CREATE TABLE ${ns}.a (id INT PRIMARY KEY, u INT UNIQUE, r INT)`,
    `CREATE TABLE ${ns}.b (id INT PRIMARY KEY, u INT UNIQUE, r BIGINT ${key('a')})`,
    `CREATE TABLE ${ns}.c (id INT PRIMARY KEY, u INT UNIQUE, r SMALLINT ${key('b')})`,
    `CREATE TABLE ${ns}.s (id INT PRIMARY KEY, u INT UNIQUE, r INT ${key('s')})`,
    ...['b', 'c', 's'].filter(() => r.chance(0.5)).map((t) => `CREATE INDEX ON ${ns}.${t} (r)`),
  ].join('; ');
}

function randomWrite(r: Random, ns: string): string {
  const table = `${ns}.${r.pick(['a', 'a', 'b', 'b', 'c', 's', 's'])}`;
  const n = () => r.range(1, 6);
  const maybe = () => (r.chance(0.2) ? 'NULL' : n());
  const row = () => `(${n()}, ${maybe()}, ${maybe()})`;
  return r.pick([
    `INSERT INTO ${table} VALUES ${row()}`,
    `INSERT INTO ${table} VALUES ${row()}, ${row()} ON CONFLICT DO NOTHING`,
    `INSERT INTO ${table} VALUES ${row()} ON CONFLICT (id) DO UPDATE SET r = excluded.r`,
    `INSERT INTO ${table} VALUES ${row()} ON CONFLICT (id) DO UPDATE SET u = excluded.u`,
    `UPDATE ${table} SET u = ${maybe()} WHERE id = ${n()}`,
    `UPDATE ${table} SET r = ${maybe()} WHERE id >= ${n()}`,
    `DELETE FROM ${table} WHERE id ${r.pick(['=', '=', '>'])} ${n()}`,
  ]);
}

test('random writes give the same errors and rows as in PostgreSQL', {
  list: 'test-long',
  skip: Postgres.missing(),
}, async () => {
  const r = seeded('foreign keys', 1);
  const postgres = await Postgres.start();
  const pg = await postgres.connect();
  let violations = 0;
  for (let round = 0; round < scaled(3); round++) {
    const ns = `random${round}`;
    const history = [randomSchema(r, ns)];
    await Promise.all([root.all(history[0]), pg.ok(history[0])]);
    for (let i = 0; i < 80; i++) {
      const inside = () => r.pick(['SET CONSTRAINTS ALL DEFERRED', 'SET CONSTRAINTS ALL IMMEDIATE', 'SAVEPOINT s']);
      const some = () => Array.from({ length: r.range(2, 4) }, () => (r.chance(0.2) ? inside() : randomWrite(r, ns)));
      const sql = r.chance(0.7) ? randomWrite(r, ns) : `BEGIN; ${some().join('; ')}; COMMIT`;
      history.push(sql);
      const [ours, theirs] = await Promise.all([state(sql), pg.query(sql)]);
      await pg.query('ROLLBACK');
      assert.equal(ours, theirs.error?.code, history.join(';\n'));
      violations += Number(ours === '23503');
      for (const table of ours === undefined ? ['a', 'b', 'c', 's'] : []) {
        const all = `SELECT id::text, u::text, r::text FROM ${ns}.${table} ORDER BY 1`;
        assert.deepEqual(await root.rows(all), (await pg.ok(all)).rows, history.join(';\n'));
      }
      if (i === 40 && round % 3 === 0) {
        await flushAll(
          root,
          ['a', 'b', 'c', 's'].map((t) => `${ns}.${t}`),
        );
      }
    }
  }
  assert.ok(violations > 30, `${violations} violations`);
  await postgres.stop();
});

// ---- concurrency ----

test('if a child insert races with the removal of its parent, the second commit fails', async () => {
  await root.all(`CREATE TABLE two.p (id INT PRIMARY KEY, u INT UNIQUE, n INT);
    CREATE TABLE two.c (id INT PRIMARY KEY, p INT REFERENCES two.p ON DELETE CASCADE, u INT REFERENCES two.p (u))`);
  const pairs = [
    ['INSERT INTO two.c VALUES (1, 1, NULL)', 'DELETE FROM two.p WHERE id = 1'],
    ['INSERT INTO two.c VALUES (1, NULL, 1)', 'DELETE FROM two.p WHERE id = 1'],
    ['INSERT INTO two.c VALUES (1, NULL, 1)', 'UPDATE two.p SET u = 2 WHERE id = 1'],
  ];
  const reset = () =>
    root.all('DELETE FROM two.c WHERE TRUE; DELETE FROM two.p WHERE TRUE; INSERT INTO two.p VALUES (1, 1, 0)');
  for (const [first, second] of pairs.flatMap(([a, b]) => [
    [a, b],
    [b, a],
  ])) {
    await reset();
    const open = await OpenTransaction.begin(root, `BEGIN; ${first}`);
    await root.all(second);
    await open.fails('COMMIT', '40001');
  }
  await reset();
  const open = await OpenTransaction.begin(root, 'BEGIN; INSERT INTO two.c VALUES (1, 1, 1)');
  await root.all('UPDATE two.p SET n = 1 WHERE id = 1; INSERT INTO two.p VALUES (2, 2, 0)');
  await root.all('DELETE FROM two.p WHERE id = 2');
  await open.all('COMMIT');
});

test('a foreign key added in a transaction is validated against concurrent writes', { pausesMoves: true }, async () => {
  await root.all(`CREATE USER TABLE late.p (id INT PRIMARY KEY); CREATE USER TABLE late.c (id INT PRIMARY KEY, p INT);
    INSERT INTO late.p VALUES (1); INSERT INTO late.c VALUES (1, 1)`);
  const isInOtherGroup = (await groupOf(root, 'root')) > 0; // it checks its rows only at COMMIT
  const add = 'BEGIN; ALTER TABLE late.c ADD FOREIGN KEY (p) REFERENCES late.p';
  for (const [write, undo] of [
    ['INSERT INTO late.c VALUES (2, 2)', 'DELETE FROM late.c WHERE id = 2'],
    ['DELETE FROM late.p WHERE id = 1', 'INSERT INTO late.p VALUES (1)'],
  ]) {
    const open = await OpenTransaction.begin(root, add);
    await root.all(write);
    await open.fails('COMMIT', isInOtherGroup ? '23503' : '40001');
    await root.all(undo);
  }
  const remover = await OpenTransaction.begin(root, 'BEGIN; DELETE FROM late.p WHERE id = 1');
  const open = await OpenTransaction.begin(root, add);
  await root.all('INSERT INTO late.c VALUES (2, 1)');
  await open.all('COMMIT');
  await remover.fails('COMMIT', '40001');
});

test('concurrent writes of every kind leave no orphaned rows', async () => {
  await root.all(`CREATE TABLE race.p (id INT PRIMARY KEY, u INT UNIQUE);
    CREATE TABLE race.c (id INT PRIMARY KEY, p INT REFERENCES race.p ON DELETE CASCADE);
    CREATE TABLE race.d (id INT PRIMARY KEY, u INT REFERENCES race.p (u) ON DELETE SET NULL
      DEFERRABLE INITIALLY DEFERRED);
    CREATE INDEX ON race.c (p)`);
  const r = seeded('orphans');
  const write = () => {
    const [n, m] = [r.range(1, 4), r.range(1, 30)];
    return r.pick([
      `INSERT INTO race.p VALUES (${n}, ${n}) ON CONFLICT DO NOTHING`,
      `INSERT INTO race.p VALUES (${n}, ${n}) ON CONFLICT DO NOTHING`,
      `DELETE FROM race.p WHERE id = ${n}`,
      `DELETE FROM race.p WHERE id IN (SELECT ${n})`,
      `UPDATE race.p SET u = ${r.range(1, 6)} WHERE id = ${n}`,
      `INSERT INTO race.c VALUES (${m}, ${n}) ON CONFLICT (id) DO UPDATE SET p = ${n}`,
      `INSERT INTO race.c SELECT ${m}, ${n}`,
      `INSERT INTO race.d VALUES (${m}, ${n}) ON CONFLICT (id) DO UPDATE SET u = ${n}`,
    ]);
  };
  const assertExpectedState = (reply: Reply) =>
    assert.match(reply.error?.sqlstate ?? '', /^(|23503|23505|40001)$/, reply.error?.message);
  await Promise.all(
    Array.from({ length: 6 }, async (_, client) => {
      for (let i = 0; i < scaled(60); i++) {
        if (client < 3) {
          assertExpectedState(await root.sql(write()));
        } else {
          const open = await OpenTransaction.begin(root);
          const response = await open.send(`${write()}; ${write()}`);
          assertExpectedState(response);
          if (open.id !== undefined) {
            assertExpectedState(await open.send(response.error ? 'ROLLBACK' : 'COMMIT'));
          }
        }
        const [, p, c, d] = await root.all(
          'BEGIN; SELECT id, u FROM race.p; SELECT p FROM race.c; SELECT u FROM race.d; COMMIT',
        );
        assert.deepEqual(
          c.rows!.filter(([id]) => !p.rows!.some((row) => row[0] === id)),
          [],
        );
        assert.deepEqual(
          d.rows!.filter(([u]) => u !== null && !p.rows!.some((row) => row[1] === u)),
          [],
        );
      }
    }),
  );
});

// ---- interaction with other features ----

test('a cascade over many archived rows notifies live queries and topics', async () => {
  await root.all(`CREATE TABLE big.p (id INT PRIMARY KEY); INSERT INTO big.p VALUES (1), (2);
    CREATE TABLE big.c (id INT PRIMARY KEY, p INT REFERENCES big.p ON DELETE CASCADE);
    INSERT INTO big.c SELECT g, 1 + (g > 5000)::int FROM generate_series(1, 5001) g;
    CREATE TOPIC big.gone; ALTER TOPIC big.gone ADD SOURCE big.c ON DELETE WHERE id = 7`);
  await flushAll(root, ['big.p', 'big.c']);
  const socket = await Socket.open(root);
  socket.subscribe('c', 'SELECT id FROM big.c WHERE id = 7');
  await socket.take(1, 'c');
  assert.equal((await root.ok('DELETE FROM big.p WHERE id = 1')).row_count, 1);
  await socket.find((m) => m.change_type === 'delete');
  assert.equal(await count('big.c'), 1);
  assert.equal((await root.rows('CONSUME FROM big.gone FROM EARLIEST')).length, 1);
  await socket.close();
});

test('COPY reports the line that violates a foreign key', async () => {
  await root.all(`CREATE TABLE cp.p (id INT PRIMARY KEY); INSERT INTO cp.p VALUES (1);
    CREATE TABLE cp.c (id INT PRIMARY KEY, p INT REFERENCES cp.p, up INT REFERENCES cp.c)`);
  const copy = async (text: string) => {
    const address = `/v1/api/copy?sql=${encodeURIComponent('COPY cp.c FROM STDIN (FORMAT csv)')}`;
    return (await (await root.post(address, text, { 'content-type': 'text/plain' })).json()) as Reply;
  };
  assert.equal((await copy('1,1,2\n2,1,\n')).status, 'success');
  assert.match((await copy('3,1,\n4,9,\n')).error!.message, /line 2: .*"c_p_fkey"/);
});

test('RESTRICT protects a row that a deeper cascade would delete', async () => {
  await root.all(`CREATE TABLE deep.people (id INT PRIMARY KEY);
    CREATE TABLE deep.rooms (id INT PRIMARY KEY, owner INT REFERENCES deep.people ON DELETE CASCADE);
    CREATE TABLE deep.posts (room INT REFERENCES deep.rooms ON DELETE CASCADE,
      author INT REFERENCES deep.people ON DELETE RESTRICT);
    INSERT INTO deep.people VALUES (1); INSERT INTO deep.rooms VALUES (1, 1); INSERT INTO deep.posts VALUES (1, 1)`);
  await root.fail('DELETE FROM deep.people WHERE id = 1', undefined, /posts_author_fkey/);
  await root.all('UPDATE deep.posts SET author = NULL WHERE room = 1; DELETE FROM deep.people WHERE id = 1');
  assert.deepEqual(await root.rows('SELECT * FROM deep.posts'), []);
});

test('an erasure keeps a row whose deletion a key or its action prevents', async () => {
  await server.createUser('leaver');
  const nulling = 'post INT REFERENCES er.posts ON DELETE SET NULL';
  await root.all(`CREATE TABLE er.posts (id INT PRIMARY KEY, owner TEXT) WITH (OWNER_COLUMN = 'owner');
    CREATE TABLE er.likes (post INT NOT NULL REFERENCES er.posts ON DELETE RESTRICT);
    CREATE TABLE er.quotes (post INT REFERENCES er.posts);
    CREATE TABLE er.replies (id INT, ${nulling}, CHECK (post IS NOT NULL OR id = 1));
    CREATE TABLE er.pins (board INT, ${nulling}, UNIQUE NULLS NOT DISTINCT (board, post));
    INSERT INTO er.posts SELECT i, 'leaver' FROM generate_series(1, 5) i;
    INSERT INTO er.likes VALUES (1); INSERT INTO er.quotes VALUES (2); INSERT INTO er.replies VALUES (1, 5), (2, 3);
    INSERT INTO er.pins VALUES (1, NULL), (1, 4), (2, 5)`);
  assert.equal((await erase(root, 'leaver')).kept[0].rows, 4);
  assert.deepEqual((await root.rows('SELECT id FROM er.posts ORDER BY 1')).flat(), [1, 2, 3, 4]);
  assert.deepEqual(await root.rows('SELECT l.post, q.post FROM er.likes l, er.quotes q'), [[1, 2]]);
  assert.equal(JSON.stringify(await root.rows('SELECT id, post FROM er.replies ORDER BY 1')), '[[1,null],[2,3]]');
  assert.equal(
    JSON.stringify(await root.rows('SELECT board, post FROM er.pins ORDER BY 1, 2')),
    '[[1,4],[1,null],[2,null]]',
  );
});

test('a restore recovers foreign keys, runs no referential actions and creates no orphans', async () => {
  const ann = await server.createUser('ann');
  await root.all(`CREATE USER TABLE bk.p (id INT PRIMARY KEY);
    CREATE USER TABLE bk.c (id INT PRIMARY KEY, p INT REFERENCES bk.p ON DELETE CASCADE)`);
  await ann.all('INSERT INTO bk.p VALUES (1); INSERT INTO bk.c VALUES (1, 1)');
  await job("BACKUP DATABASE bk TO 'b/keys'");
  assert.equal((await job("RESTORE TABLE bk.p FOR USER 'ann' FROM 'b/keys'")).status, 'completed');
  assert.equal(await count('bk.c', ann), 1);
  await ann.all('INSERT INTO bk.p VALUES (2); INSERT INTO bk.c VALUES (2, 2); DELETE FROM bk.p WHERE id = 1');
  for (const table of ['p', 'c']) {
    assert.match(JSON.stringify(await job(`RESTORE TABLE bk.${table} FOR USER 'ann' FROM 'b/keys'`)), /c_p_fkey/);
  }
  assert.equal((await job("RESTORE USER 'ann' FROM 'b/keys'")).status, 'completed');
  assert.deepEqual(await ann.rows('SELECT id, p FROM bk.c'), [[1, 1]]);

  await root.all('CREATE USER TABLE other.c (p INT REFERENCES bk.p)');
  assert.match(JSON.stringify(await job("RESTORE DATABASE bk FROM 'b/keys'")), /of table other.c references bk.p/);
  await root.all('DROP NAMESPACE bk CASCADE; INSERT INTO other.c VALUES (5)');
  assert.equal((await job("RESTORE DATABASE bk FROM 'b/keys'")).status, 'completed');
  assert.equal(await state('INSERT INTO bk.c VALUES (5, 5)', ann), '23503');
  await ann.all('DELETE FROM bk.p WHERE id = 1');
  assert.equal(await count('bk.c', ann), 0);
});

test('foreign keys and their actions are replicated to every node of a cluster', { list: 'test-long' }, async () => {
  const nodes = await startCluster();
  const [a, b, c] = nodes.map((n) => n.root());
  await eventually(() => a.all('CREATE TABLE IF NOT EXISTS p (id INT PRIMARY KEY)'));
  await b.all('CREATE TABLE c (p INT REFERENCES p ON DELETE CASCADE)');
  await b.all('INSERT INTO p VALUES (1); INSERT INTO c VALUES (1)');
  await a.all('ALTER TABLE p RENAME TO parents');
  for (const node of [a, b, c]) {
    const shown = JSON.stringify(await node.rows('SHOW CREATE TABLE c'));
    assert.match(shown, /REFERENCES \S*parents \(id\) ON DELETE CASCADE/);
    assert.equal(await state('INSERT INTO c VALUES (2)', node), '23503');
  }
  await c.all('DELETE FROM parents WHERE id = 1');
  assert.equal(await count('c', a), 0);
  await assertSameData(nodes);
  await Promise.all(nodes.map((n) => n.stop()));
});

test('foreign keys hold over the PostgreSQL protocol, in READ COMMITTED and for COPY in a transaction', async () => {
  const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
  const [a, b] = [await connect(), await connect()];
  const exchange = async (wire: Wire, ...messages: (string | Buffer)[]) => (await wire.exec(...messages)).join('|');
  await root.all(`CREATE NAMESPACE wire; CREATE SHARED TABLE wire.p (id INT PRIMARY KEY);
    CREATE SHARED TABLE wire.c (id INT PRIMARY KEY, p INT REFERENCES wire.p DEFERRABLE);
    INSERT INTO wire.p VALUES (1), (2)`);
  const [child, parent] = ['INSERT INTO wire.c VALUES (#, #)', 'DELETE FROM wire.p WHERE id = #'];
  for (const [id, first, second] of [
    ['1', child, parent],
    ['2', parent, child],
  ] as const) {
    await a.rows(`BEGIN; ${first.replaceAll('#', id)}`);
    await b.rows(second.replaceAll('#', id));
    await a.exec('SELECT count(*) FROM wire.p');
    assert.doesNotMatch(await exchange(a, 'COMMIT'), /COMMIT/);
  }
  assert.equal(await count('wire.c WHERE p NOT IN (SELECT id FROM wire.p)'), 0);

  const copy = (row: string) => exchange(a, 'COPY wire.c FROM STDIN', copyData(row), copyDone);
  assert.match(await copy('7\t7\n'), /23503/);
  await a.rows('BEGIN; SET CONSTRAINTS ALL DEFERRED');
  assert.match(await copy('7\t7\n'), /COPY 1/);
  assert.match(await exchange(a, 'COMMIT'), /23503/);
  await a.rows('BEGIN; SET CONSTRAINTS ALL DEFERRED');
  await copy('7\t7\n');
  assert.match(await exchange(a, 'INSERT INTO wire.p VALUES (7); COMMIT'), /COMMIT/);
  assert.equal(await count('wire.c WHERE p = 7'), 1);
  a.close();
  b.close();
});

test('a cascade through a chain of replies takes linear time', async () => {
  await root.all(`CREATE TABLE chats (id INT PRIMARY KEY);
    CREATE TABLE replies (id INT PRIMARY KEY, chat INT REFERENCES chats ON DELETE CASCADE,
      parent INT REFERENCES replies ON DELETE CASCADE);
    CREATE INDEX ON replies (chat); CREATE INDEX ON replies (parent); INSERT INTO chats VALUES (1)`);
  await root.ok('INSERT INTO replies SELECT i, 1, nullif(i - 1, 0) FROM generate_series(1, 20000) i');

  // In quadratic time, this needs 200 million steps and exceeds the statement timeout.
  await root.all("SET statement_timeout = '30s'; DELETE FROM chats WHERE id = 1");
  assert.equal(await count('replies'), 0);
});
