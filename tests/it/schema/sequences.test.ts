// Tests CREATE, ALTER and DROP SEQUENCE, and that the position of a sequence survives crashes, backups and dumps.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import { testLikePostgres } from '../lib/converse.js';
import { Server, cleanEnv, cliBinary, makeTempDir } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
before(async () => {
  server = await Server.start();
  await server.createUser('admin', 'dba');
});
after(() => server.stop());

const next = (name: string) => `SELECT nextval('${name}')`;
const insert = (table: string) => `INSERT INTO ${table} DEFAULT VALUES RETURNING id`;
const listed = 'SELECT sequencename::text, start_value, increment_by, max_value FROM pg_sequences ORDER BY 1';
const quiet = 'SET client_min_messages = error';

testLikePostgres(() => server, {
  'options and functions': [
    quiet,
    'CREATE SEQUENCE s START 5 INCREMENT BY 2 CACHE 1 NO CYCLE',
    'CREATE SEQUENCE s',
    'CREATE SEQUENCE IF NOT EXISTS s',
    'CREATE SEQUENCE t',
    'CREATE TABLE s (id INT)',
    'CREATE SEQUENCE x AS text',
    'CREATE SEQUENCE small AS smallint',
    listed,
    next('s'),
    "SELECT nextval('public.s'::regclass), currval('s')",
    "SELECT setval('s', 20, false)",
    next('s'),
    'ALTER SEQUENCE s INCREMENT 100',
    next('s'),
    'ALTER SEQUENCE s RESTART',
    next('s'),
    'DROP TABLE s',
    'DROP SEQUENCE t',
    'DELETE FROM s WHERE true',
    'DROP SEQUENCE s, small',
    'DROP SEQUENCE s',
    'DROP SEQUENCE IF EXISTS s',
    listed,
  ],
  'defaults and views keep their sequence under another search path': [
    quiet,
    'CREATE SCHEMA shop',
    'CREATE SCHEMA stock',
    'CREATE SEQUENCE shop.numbers',
    'CREATE SEQUENCE stock.numbers START 100',
    'SET search_path = shop',
    "CREATE TABLE shop.invoices (id TEXT DEFAULT 'I-' || nextval('numbers'))",
    "CREATE TABLE stock.orders (id TEXT DEFAULT 'O-' || nextval('numbers'))",
    "CREATE TABLE shop.other (id BIGINT DEFAULT coalesce(currval('missing'), 1))",
    "CREATE VIEW shop.next_number AS SELECT nextval('numbers')",
    'SET search_path = stock',
    insert('shop.invoices'),
    insert('stock.orders'),
    'SELECT * FROM shop.next_number',
    'RESET search_path',
    'CREATE TEMP SEQUENCE numbers START 700',
    insert('shop.invoices'),
    'SELECT * FROM shop.next_number',
    'DROP SEQUENCE numbers',
    'DROP TABLE stock.orders',
    'DROP SCHEMA shop CASCADE',
    'DROP SCHEMA stock CASCADE',
  ],
  defaults: [
    quiet,
    "CREATE TABLE a (id INT DEFAULT nextval('s'))",
    'CREATE SEQUENCE s',
    "CREATE TABLE a (id INT PRIMARY KEY DEFAULT nextval('s'::regclass))",
    'CREATE TABLE b (id BIGINT)',
    "ALTER TABLE b ALTER COLUMN id SET DEFAULT nextval('s')",
    insert('a'),
    insert('b'),
    next('s'),
    insert('a'),
    "SELECT currval('s')",
    "ALTER TABLE t ADD COLUMN n INT DEFAULT nextval('s')",
    'SELECT n FROM t ORDER BY n',
    'ALTER SEQUENCE s RENAME TO r',
    insert('a'),
    "SELECT setval('r', 3000000000)",
    'INSERT INTO a DEFAULT VALUES',
    "SELECT column_default::text FROM information_schema.columns WHERE table_name = 'a'",
    'DROP SEQUENCE r',
    'DROP SEQUENCE r CASCADE',
    insert('b'),
    'DROP TABLE a, b',
  ],
  'OWNED BY': [
    quiet,
    'CREATE TABLE a (id INT, n INT)',
    'CREATE SEQUENCE s OWNED BY a.id',
    'CREATE SEQUENCE n OWNED BY public.a.n',
    "ALTER TABLE a ALTER id SET DEFAULT nextval('s')",
    insert('a'),
    'ALTER TABLE a RENAME TO b',
    "SELECT pg_get_serial_sequence('b', 'id')",
    'TRUNCATE b RESTART IDENTITY',
    insert('b'),
    'ALTER TABLE b DROP COLUMN n',
    listed,
    "CREATE TABLE c (id INT DEFAULT nextval('s'))",
    'DROP TABLE b',
    'DROP TABLE b CASCADE',
    insert('c'),
    listed,
    'DROP TABLE c',
  ],
  'an owned sequence in the default of another column': [
    quiet,
    'CREATE TABLE a (n INT); CREATE SEQUENCE s OWNED BY a.n; CREATE SEQUENCE r OWNED BY a.n',
    "ALTER TABLE a ADD id INT DEFAULT nextval('s'), ADD x INT DEFAULT nextval('s'), ADD y INT DEFAULT nextval('r')",
    'ALTER TABLE a DROP COLUMN n',
    insert('a'),
    'ALTER TABLE a DROP COLUMN n CASCADE',
    'INSERT INTO a DEFAULT VALUES RETURNING *',
    listed,
    'DROP TABLE a',
  ],
  transactions: [
    'BEGIN',
    'CREATE SEQUENCE s',
    next('s'),
    'ROLLBACK',
    listed,
    'BEGIN',
    'CREATE SEQUENCE s',
    "CREATE TABLE a (id INT DEFAULT nextval('s'))",
    'ALTER SEQUENCE s OWNED BY a.id',
    insert('a'),
    next('s'),
    'COMMIT',
    'BEGIN',
    insert('a'),
    'DROP TABLE a',
    'ROLLBACK',
    insert('a'),
    'DROP TABLE a',
    listed,
  ],
});

test('each user has a counter for USER tables, and all counters survive a crash, a restore and a dump', {
  singleGroup: 'wide transaction',
}, async () => {
  const [ann, bob] = await Promise.all([server.createUser('ann'), server.createUser('bob')]);
  await server.root().all(`CREATE NAMESPACE app; CREATE SEQUENCE app.own; CREATE SEQUENCE app.common START 100;
    CREATE USER TABLE app.notes (id INT DEFAULT nextval('app.own')); ALTER SEQUENCE app.own OWNED BY app.notes.id;
    CREATE SHARED TABLE app.posts (id INT DEFAULT nextval('app.common')); CREATE POLICY p ON app.posts USING (TRUE);
    BEGIN; CREATE SEQUENCE app.later; CREATE USER TABLE app.tags (id INT DEFAULT nextval('app.later'));
    ${insert('app.tags')}; SELECT setval('app.later', 7, false); COMMIT`);
  assert.deepEqual(
    [
      await ann.value(insert('app.notes')),
      await ann.value(next('app.own')),
      await bob.value(insert('app.notes')),
      await bob.value(insert('app.posts')),
    ],
    [1, '2', 1, 100],
  );
  for (const [type, name] of [
    ['USER', 'common'],
    ['SHARED', 'own'],
  ]) {
    const error = await server.root().fail(`CREATE ${type} TABLE app.x (id INT DEFAULT nextval('app.${name}'))`);
    assert.equal(error.sqlstate, '0A000');
  }
  assert.equal((await server.root().rows('SHOW TABLES IN app')).length, 3);

  const dir = makeTempDir();
  const kalam = (at: Server, ...args: string[]) =>
    execFileSync(cliBinary, ['-p', String(at.port), ...args], { cwd: dir, env: cleanEnv(at.dir) });
  const runJob = async (sql: string) => {
    const job = await awaitJob(server.root(), jobOf(await server.root().message(sql))!);
    assert.equal(job.status, 'completed', JSON.stringify(job));
  };
  const annsNext = (at: Server) => at.root().value(`EXECUTE AS USER 'ann' (${insert('app.notes')})`);
  const check = async (at: Server) =>
    assert.deepEqual(
      [await annsNext(at), await at.root().value(insert('app.posts')), await at.root().value(insert('app.tags'))],
      [3, 102, 7],
    );

  await server.root().fail("INSERT INTO app.posts VALUES (nextval('app.common')); SELECT 1 / (random() * 0)::int");
  await server.kill();
  await server.start();
  kalam(server, 'dump', '-o', 'all.sql');
  await runJob(`BACKUP DATABASE TO '${dir}/backup'`);
  await check(server);
  await runJob(`RESTORE DATABASE app FROM '${dir}/backup'`);
  await check(server);
  await server.root().ok('ALTER SEQUENCE app.own RESTART');
  await runJob(`RESTORE USER 'ann' FROM '${dir}/backup'`);
  assert.equal(await annsNext(server), 3);

  const other = await Server.start();
  kalam(other, '-f', 'all.sql');
  await check(other);
  assert.equal(await other.root().value("SELECT pg_get_serial_sequence('app.notes', 'id')"), 'app.own');
  await other.stop();
});

test('values in committed rows are not reissued if the request then fails and the server crashes', {
  singleGroup: 'wide transaction',
}, async () => {
  await server.root().all('CREATE NAMESPACE kept; CREATE USER TABLE kept.own (id INT); CREATE TABLE kept.t (id INT)');
  const writes = [
    'INSERT INTO kept.t SELECT # FROM generate_series(1, 2)',
    'INSERT INTO kept.own VALUES (#), (#)',
    'BEGIN; INSERT INTO kept.own VALUES (#); INSERT INTO kept.t SELECT #; COMMIT',
  ];
  for (const [i, write] of writes.entries()) {
    await server.root().ok(`CREATE SEQUENCE kept.s${i}`);
    await server.root().fail(`${write.replaceAll('#', `nextval('kept.s${i}')`)}; SELECT 1 / (random() * 0)::int`);
  }
  await server.kill();
  await server.start();
  assert.deepEqual(await Promise.all(writes.map((_, i) => server.root().value(next(`kept.s${i}`)))), ['3', '3', '3']);
});

test("a service can reset neither a counter that is in use, nor the sequence of a dba's table", async () => {
  const service = await server.createUser('worker', 'service');
  await server.root().all(`CREATE NAMESPACE bills; CREATE SEQUENCE bills.used; SELECT setval('bills.used', 500);
    CREATE TABLE bills.t (id INT) WITH (ACCESS_LEVEL = 'DBA'); CREATE SEQUENCE bills.owned OWNED BY bills.t.id`);
  await service.fail("CREATE USER TABLE bills.u (id INT DEFAULT nextval('bills.used'))", undefined, /is in use/);
  await service.fail("SELECT setval('bills.owned', 1)", 'PERMISSION_DENIED');
  await service.fail('ALTER SEQUENCE bills.owned RESTART', 'PERMISSION_DENIED');
});

test('a view that reads a sequence follows its new name', async (t) => {
  const own = await Server.start();
  t.after(() => own.stop());
  await own.root().all(`CREATE SEQUENCE s START 5; CREATE TABLE t (id SERIAL);
    CREATE VIEW v AS SELECT s.last_value + q.last_value AS n FROM s, t_id_seq q;
    ALTER SEQUENCE s RENAME TO s2; ALTER TABLE t RENAME TO t2`);
  assert.equal(await own.root().value('SELECT n FROM v'), '6');
});

test('a serial sequence keeps its name when its table or column is renamed', async (t) => {
  const own = await Server.start();
  t.after(() => own.stop());
  const db = own.root();
  await db.all(`CREATE SHARED TABLE t (id SERIAL, n SERIAL); INSERT INTO t DEFAULT VALUES; ALTER TABLE t RENAME n TO m;
    ALTER TABLE t RENAME TO o; CREATE SHARED TABLE t (id SERIAL, n SERIAL); INSERT INTO t DEFAULT VALUES`);
  const [[, definition]] = await db.rows('SHOW CREATE TABLE t');
  await db.all(`DROP TABLE t; ${definition}`);
  const next = ['t_id_seq', 't_n_seq', 't_id_seq1', 't_n_seq1'].map((name) => `nextval('${name}')`);
  assert.deepEqual(await db.rows(`SELECT ${next}`), [['2', '2', '1', '1']]);
  await db.ok('ALTER SEQUENCE t_id_seq RENAME TO o_id_seq');
});

test('a sequence keeps its position and currval() when the default of its serial column is dropped', async () => {
  const db = server.root();
  await db.ok('CREATE NAMESPACE owned_by');
  const state = (t: string) => db.rows(`SELECT last_value::int, is_called FROM owned_by.${t}_id_seq`);
  for (const [t, begin, end] of [
    ['alone', '', ''],
    ['together', 'BEGIN;', 'COMMIT;'],
  ]) {
    await db.ok(`CREATE SHARED TABLE owned_by.${t} (id SERIAL, n INT)`);
    const reply = await db.sql(`${begin} INSERT INTO owned_by.${t} (n) VALUES (1), (2);
      ALTER TABLE owned_by.${t} ALTER id DROP DEFAULT; ${end} SELECT currval('owned_by.${t}_id_seq')::int`);
    assert.deepEqual(reply.error ?? reply.results.at(-1)!.rows, [[2]]);
    assert.deepEqual(await state(t), [[2, true]]);
  }
  await db.all('CREATE SHARED TABLE owned_by.unused (id SERIAL); ALTER TABLE owned_by.unused ALTER id DROP DEFAULT');
  await server.restart();
  assert.deepEqual(
    [await state('alone'), await state('together'), await state('unused')],
    [[[2, true]], [[2, true]], [[1, false]]],
  );
  assert.equal(await db.value("SELECT nextval('owned_by.alone_id_seq')::int"), 3);
  await db.ok('DROP NAMESPACE owned_by CASCADE');
});

test('nextval() repeats no value while the default of its serial column is dropped', async () => {
  const db = server.root();
  await db.ok('CREATE NAMESPACE detach');
  for (let round = 0; round < 10; round++) {
    await db.ok(`CREATE SHARED TABLE detach.t${round} (id SERIAL)`);
    const values: unknown[] = [];
    let isAltered = false;
    const draw = async (count: number) => {
      for (let after = 0; after < 2; after += Number(isAltered)) {
        const reply = await db.sql(`${next(`detach.t${round}_id_seq`)} FROM generate_series(1, ${count})`);
        if (reply.error) assert.match(reply.error.message, /concurrent ALTER TABLE/);
        else values.push(...reply.results[0].rows!.flat());
      }
    };
    const alter = db.ok(`ALTER TABLE detach.t${round} ALTER id DROP DEFAULT`).finally(() => (isAltered = true));
    await Promise.all([draw(1), draw(300), draw(300), alter]);
    assert.equal(new Set(values).size, values.length);
  }
  await db.ok('DROP NAMESPACE detach CASCADE');
});
