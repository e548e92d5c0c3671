// Tests concurrent sessions of the PostgreSQL protocol: the session user, isolation, row locks, cancellation and server
// shutdown.
import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, test } from 'node:test';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { ENDLESS, Wire, brief, fieldsOf, query, run, sync } from '../lib/wire.js';

const add = (id: number, by = 1) => `UPDATE counters SET n = n + ${by} WHERE id = ${id}`;
const counters = 'SELECT n FROM counters ORDER BY id';

let server: Server;
let a: Wire, b: Wire;
const opened: Wire[] = [];
async function connect(user = 'admin'): Promise<Wire> {
  const wire = await Wire.connect(server, { user });
  opened.push(wire);
  return wire;
}
const untilTransactions = (n: number) =>
  eventually(async () => assert.equal((await server.root().rows('SELECT 1 FROM system.transactions')).length, n));

before(async () => {
  server = await Server.start();
  await Promise.all([server.createUser('admin', 'dba'), server.createUser('alice'), server.createUser('bob')]);
  await server.root().all(`CREATE TABLE counters (id INT PRIMARY KEY, n INT);
    CREATE TABLE notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER')`);
});
beforeEach(async () => {
  [a, b] = await Promise.all([connect(), connect()]);
  await a.rows('DELETE FROM counters WHERE true; INSERT INTO counters VALUES (1, 0), (2, 0)');
});
afterEach(async () => {
  opened.splice(0).forEach((wire) => wire.close());
  await (server.alive() && untilTransactions(0)); // A disconnected client must leave no open transaction.
});
after(() => server.stop());

test('a session runs as its user, and SET ROLE works like EXECUTE AS USER', async () => {
  const [alice, bob] = await Promise.all([connect('alice'), connect('bob')]);
  await alice.rows("INSERT INTO notes VALUES (1, 'hers')");
  assert.deepEqual(await bob.rows('SELECT body FROM notes'), []);
  assert.deepEqual(await bob.exec('SET ROLE alice'), ['E 42501', 'Z I']);
  assert.equal(await bob.value('SELECT current_user'), 'bob');
  await assert.rejects(bob.rows("SELECT set_config('role', 'alice', false)"), /42501/);
  assert.deepEqual(await bob.rows('SELECT current_user, count(*) FROM notes'), [['bob', '0']]);
  await assert.rejects(a.rows("SELECT set_config('role', 'nobody', false)"), /does not exist/);
  for (const role of ['alice', 'bob', 'none']) {
    await a.rows(`SELECT set_config('role', '${role}', false)`);
    assert.equal(await a.value('SELECT current_user'), role === 'none' ? 'admin' : role);
  }
  await assert.rejects(alice.rows(`SET request.jwt.claims = '{"sub": "bob"}'`), /55P02/);
  await assert.rejects(alice.rows('SET SESSION AUTHORIZATION bob'), /42501/);

  await a.rows("BEGIN; SET LOCAL ROLE alice; SAVEPOINT s; INSERT INTO notes VALUES (2, 'for her')");
  assert.deepEqual(await a.rows('SELECT current_user, count(*) FROM notes'), [['alice', '2']]);
  assert.deepEqual(await a.rows('COMMIT; SELECT current_user, count(*) FROM notes'), [['admin', '0']]);
  assert.deepEqual(await a.rows('SET ROLE alice; SELECT count(*) FROM notes; RESET ROLE; SELECT current_user'), [
    ['2'],
    ['admin'],
  ]);
});

test('search_path and USE resolve unqualified names', async () => {
  await a.rows(`CREATE SCHEMA shop; CREATE TABLE shop.counters (n TEXT PRIMARY KEY);
    INSERT INTO shop.counters VALUES ('shop')`);
  const first = 'SELECT n FROM counters LIMIT 1';
  assert.equal(await a.value(`SET search_path = nowhere, shop, public; ${first}`), 'shop');
  assert.equal(await a.value(`RESET search_path; ${first}`), '0');
  await a.rows('USE shop');
  assert.equal(await a.value(first), 'shop');
});

test('names are looked up along the whole search_path, and created in its first schema', async () => {
  await a.rows(`CREATE SCHEMA tenant; CREATE SCHEMA one; CREATE SCHEMA two; CREATE TYPE one.mood AS ENUM ('sad');
    CREATE TABLE one.tree (id INT PRIMARY KEY); INSERT INTO one.tree VALUES (1);
    CREATE TABLE two.tree (id INT PRIMARY KEY); INSERT INTO two.tree VALUES (2)`);
  const id = 'SELECT id FROM tree';
  assert.equal(await a.value(`SET search_path = tenant, two, one; ${id}`), '2');
  assert.equal(await a.value(`SET search_path = tenant, nowhere, one, two; ${id}`), '1');
  assert.deepEqual(await a.rows("SELECT current_schemas(false), 'one.tree'::regclass, 'two.tree'::regclass"), [
    ['{tenant,one,two}', 'tree', 'two.tree'],
  ]);
  await assert.rejects(a.rows(`CREATE VIEW v AS ${id}`), /tenant.tree/);
  await a.rows(`CREATE TABLE tree (id INT PRIMARY KEY, up INT REFERENCES tree, m mood);
    INSERT INTO tree VALUES (3, 3, 'sad'::mood); CREATE TYPE mood AS ENUM ('glad')`);
  assert.equal(await a.value(id), '3');
  await a.rows('RESET search_path');
});

test('common unsupported PostgreSQL statements fail with a hint that names the alternative', async () => {
  const hints: [string, RegExp][] = [
    ['CREATE ROLE carol', /CREATE USER/],
    ['CREATE TABLE t (price MONEY)', /NUMERIC/],
    ['CREATE EXTENSION postgis', /Omit this statement/],
  ];
  for (const [sql, hint] of hints) {
    a.send(query(sql));
    assert.match(fieldsOf((await a.until()).find((m) => m.letter === 'E')!).H, hint);
  }
});

test('READ COMMITTED sees each commit; REPEATABLE READ fails if its read set changes', async () => {
  await a.rows(`BEGIN; ${add(1)}; ${counters}`);
  assert.deepEqual(await b.rows(`${add(2)}; ${counters}`), [['0'], ['1']]);
  assert.deepEqual(await a.rows(`${counters}; COMMIT`), [['1'], ['1']]);
  await a.rows(`BEGIN ISOLATION LEVEL REPEATABLE READ; ${counters}`);
  await b.rows(add(2));
  assert.deepEqual(await a.exec(add(1)), ['E 40001', 'Z E']);
});

test('transactions that update the same row wait for each other', async () => {
  const clients = await Promise.all(Array.from({ length: 40 }, () => connect()));
  await Promise.all(
    clients.map(async (wire, i) => {
      for (let round = 0; round < 3; round++) {
        await wire.rows('BEGIN');
        const n = i % 2 ? await wire.value('SELECT n FROM counters WHERE id = 1 FOR UPDATE') : 'n';
        await wire.rows(`UPDATE counters SET n = ${n} + 1 WHERE id = 1`);
        await wire.rows('INSERT INTO counters VALUES (3, 1) ON CONFLICT (id) DO UPDATE SET n = counters.n + 1');
        await wire.rows('COMMIT');
      }
    }),
  );
  assert.deepEqual(await a.rows(counters), [['120'], ['0'], ['120']]);
});

test("a row lock wait ends with a deadlock, a timeout, a cancel request or the holder's commit", async () => {
  await a.rows(`BEGIN; ${add(1)}; INSERT INTO counters VALUES (3, 0)`);
  await b.rows(`BEGIN; ${add(2)}; SAVEPOINT s`);
  assert.deepEqual((await b.exec(`SET LOCAL lock_timeout = 30; ${add(1)}`)).slice(1), ['E 55P03', 'Z E']);
  await b.rows('ROLLBACK TO s');
  assert.deepEqual(await b.exec('SELECT n FROM counters WHERE id = 1 FOR UPDATE NOWAIT'), ['E 55P03', 'Z E']);
  await b.rows('ROLLBACK TO s');
  let response: string[] | undefined;
  void b.exec(add(1)).then((replies) => (response = replies));
  await eventually(async () => (await b.cancel(server), assert.deepEqual(response, ['E 57014', 'Z E'])));
  await b.rows('ROLLBACK TO s');
  // A victim keeps the locks that it took before a savepoint, so the survivor waits for its rollback.
  const update = (wire: Wire, id: number) => wire.exec(add(id)).finally(() => wire.rows('ROLLBACK'));
  const both = await Promise.all([update(a, 2), update(b, 1)]);
  assert.deepEqual(both.map((replies) => replies[0]).sort(), ['C UPDATE 1', 'E 40P01']);

  await a.rows('BEGIN; INSERT INTO counters VALUES (3, 0)');
  const second = b.exec('BEGIN; INSERT INTO counters VALUES (3, 1)');
  await untilTransactions(2);
  await a.rows('COMMIT');
  assert.deepEqual(await second, ['C BEGIN', 'E 23505', 'Z E']);
});

test('a cancel request needs the correct key, and affects only a running statement', async () => {
  await a.cancel(server);
  assert.equal(await a.value('SELECT 1'), '1');
  const response = a.exec(run(ENDLESS), sync);
  const running = async () => (await server.root().rows("SELECT 1 FROM system.queries WHERE user_id = 'admin'")).length;
  await eventually(async () => assert.equal(await running(), 1));
  await a.cancel(server, a.key ^ 1);
  assert.equal(await running(), 1);
  await eventually(async () => (await a.cancel(server), assert.equal(await running(), 0)));
  assert.deepEqual((await response).slice(-2), ['E 57014', 'Z I']);
  b.send(run(ENDLESS), sync);
  await eventually(async () => assert.equal(await running(), 1));
  b.close();
  await eventually(async () => assert.equal(await running(), 0));
});

test('a session can set its own statement and idle timeouts', async () => {
  assert.deepEqual(await a.exec(`SET statement_timeout = 50; ${ENDLESS}`), ['C SET', 'E 57014', 'Z I']);
  await a.rows(`SET idle_in_transaction_session_timeout = 50; BEGIN; ${add(1)}`);
  await b.rows('SET idle_session_timeout = 50');
  assert.deepEqual((await Promise.all([a.until(), b.until()])).flat().map(brief), ['E 25P03', 'E 57P05']);
});

test('non-transactional statements run individually, and are rejected after an explicit BEGIN', async () => {
  assert.deepEqual(await a.exec("CREATE USER 'c'; CREATE USER 'd'"), ['C CREATE ROLE', 'C CREATE ROLE', 'Z I']);
  await assert.rejects(a.rows("BEGIN; CREATE USER 'e'"), /not allowed in a transaction/);
});

test('a shutdown sends 57P01 to each session, and keeps committed data', async () => {
  await a.rows(add(1));
  await b.rows(`BEGIN; ${add(2)}`);
  await server.restart();
  assert.deepEqual((await Promise.all([a.until(), b.until()])).flat().map(brief), ['E 57P01', 'E 57P01']);
  assert.deepEqual(await (await connect()).rows(counters), [['1'], ['0']]);
});
