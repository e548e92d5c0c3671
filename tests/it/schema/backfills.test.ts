// Tests that the source of a backfill cannot be dropped until the backfill has covered all users.
import assert from 'node:assert/strict';
import { after, before, type TestContext } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { runJob } from '../lib/group_recovery.js';
import { hasMovingShards, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server, root: Client, ann: Client, db: Wire;
before(async () => {
  server = await Server.start();
  root = server.root();
  ann = await server.createUser('ann');
  db = await Wire.connect(server, { user: 'token', password: server.rootToken() });
  await root.ok('CREATE USER TABLE copies (old TEXT)');
});
after(() => server.stop());

async function setUp() {
  await root.all('ALTER TABLE IF EXISTS t DISMISS BACKFILL; DROP TABLE IF EXISTS t');
  await root.ok('CREATE USER TABLE t (id INT PRIMARY KEY, old TEXT, fresh TEXT, unused TEXT)');
  await ann.ok("INSERT INTO t VALUES (1, 'text')");
  await root.ok("INSERT INTO t VALUES (1, '1')");
}

const fill = 'UPDATE t SET fresh = old WHERE true';
const keepFunction = `CREATE OR REPLACE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql
  AS $$ BEGIN INSERT INTO copies VALUES (OLD.old); RETURN NULL; END $$`;
const keepTrigger = 'CREATE TRIGGER keep AFTER UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION keep()';
const drop = 'ALTER TABLE t DROP COLUMN old';
const isBlocked = (sql = drop) => root.fail(sql, undefined, /has not covered all users/);

for (const sql of [
  fill,
  `BEGIN; ${fill}; COMMIT`,
  `DO $$ BEGIN ${fill}; END $$`,
  `SET kalam.users = 'own'; RESET kalam.users; ${fill}`,
  'UPDATE t SET fresh = old WHERE id = 1',
  'UPDATE t SET fresh = s.old FROM t s WHERE s.id = t.id',
  'MERGE INTO t USING (SELECT 1) s(k) ON id = k WHEN MATCHED THEN UPDATE SET fresh = old',
  'INSERT INTO copies SELECT old FROM t',
  'WITH m AS (DELETE FROM t RETURNING old) INSERT INTO copies SELECT * FROM m',
  'COPY t (old) TO STDOUT',
  'INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET fresh = t.old',
]) {
  test(`a drop fails after ${sql}`, async () => {
    await setUp();
    const reply = await db.exec(sql);
    assert.ok(
      reply.some((message) => message.startsWith('N')),
      String(reply),
    );
    for (const statement of [drop, `BEGIN; ${drop}; COMMIT`, 'DROP TABLE t']) await isBlocked(statement);
    await root.ok('ALTER TABLE t DROP COLUMN unused');
  });
}

test('statements that name their users or their row leave no record', async () => {
  await setUp();
  await db.rows(`EXECUTE AS USER 'ann' (${fill})`);
  await db.rows(`SET kalam.users = 'own'; ${fill}; RESET kalam.users`);
  await db.rows("UPDATE t SET old = old || '!' WHERE id = 1");
  await ann.ok(fill);
  await root.ok('DROP TABLE t');
});

test("a trigger's query leaves no record after an ordinary write of the caller's rows", async () => {
  await setUp();
  await db.rows(`CREATE FUNCTION count_rows() RETURNS trigger LANGUAGE plpgsql
      AS $$ DECLARE n int; BEGIN SELECT count(*) INTO n FROM t; INSERT INTO copies VALUES (n); RETURN NULL; END $$;
    CREATE TRIGGER count_rows AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION count_rows()`);
  await root.ok('INSERT INTO t VALUES (2)');
  await root.ok('DROP TABLE t');
});

for (const clause of ['', 'RETURNING id']) {
  test(`a failed backfill over all users prevents the drop until it succeeds ${clause}`, async () => {
    await setUp();
    await root.fail(`EXECUTE AS ALL USERS (UPDATE t SET fresh = old::int::text WHERE true ${clause})`);
    await isBlocked();
    await root.ok(`EXECUTE AS ALL USERS (${fill} ${hasMovingShards ? '' : clause})`); // sharding rejects RETURNING
    await root.ok(drop);
  });
}

const fillAll = `EXECUTE AS ALL USERS (${fill})`;
for (const statements of [
  [fillAll.replace('= old', '= old::int::text')],
  [fillAll, 'SELECT 1 / (id - 1) FROM t'],
  ['SAVEPOINT s', fillAll, 'ROLLBACK TO s'],
]) {
  test(`a drop fails after a transaction of ${statements}`, { singleGroup: 'wide transaction' }, async () => {
    for (const run of [
      (list: string[]) => root.sql(list.join('; ')),
      async (list: string[]) => {
        for (const sql of list) await db.exec(sql);
      },
    ]) {
      await setUp();
      await run(['BEGIN', ...statements, 'COMMIT']);
      await isBlocked();
      await root.all(`BEGIN; ${fillAll}; ${drop}; ROLLBACK`);
      await isBlocked();
      await run(['BEGIN', fillAll, 'COMMIT']);
      await root.ok(drop);
    }
  });
}

const loop = `$$ DECLARE r record; BEGIN
  FOR r IN SELECT id, old FROM t LOOP UPDATE t SET fresh = r.old WHERE id = r.id; END LOOP; END $$`;
for (const script of [
  [`DO ${loop}`],
  [`CREATE FUNCTION fill() RETURNS void LANGUAGE plpgsql AS ${loop}`, 'SELECT fill()'],
  [`DO $$ BEGIN IF EXISTS (SELECT FROM t WHERE fresh IS NULL) THEN ${fill}; END IF; END $$`],
  ['DO $$ BEGIN ALTER TABLE t ADD c TEXT; UPDATE t SET c = old; END $$'],
  [
    'CREATE FUNCTION olds() RETURNS SETOF text LANGUAGE plpgsql AS $$ BEGIN PERFORM 1; RETURN QUERY SELECT old FROM t; END $$',
    'INSERT INTO copies SELECT * FROM olds()',
  ],
  [
    'CREATE FUNCTION old_of(k int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN PERFORM 1; RETURN (SELECT old FROM t WHERE id = k); END $$',
    'UPDATE t SET fresh = old_of(id)',
  ],
  [
    'CREATE FUNCTION sync() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.fresh = NEW.old; RETURN NEW; END $$',
    'CREATE TRIGGER sync BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION sync()',
    'UPDATE t SET unused = unused',
    'DROP TRIGGER sync ON t',
  ],
  [
    `CREATE FUNCTION copy_all() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE r record; BEGIN
      FOR r IN SELECT * FROM t LOOP INSERT INTO copies VALUES (r.old); END LOOP; RETURN NULL; END $$`,
    'CREATE SHARED TABLE versions (n INT PRIMARY KEY)',
    'CREATE TRIGGER copy_all AFTER INSERT ON versions FOR EACH ROW EXECUTE FUNCTION copy_all()',
    'INSERT INTO versions VALUES (1) /* kalam: migration */',
  ],
  ...[
    'DELETE FROM t WHERE id > 0',
    'MERGE INTO t USING (SELECT 1) s ON true WHEN MATCHED THEN DELETE',
    'MERGE INTO t USING (SELECT 1) s ON true WHEN MATCHED THEN UPDATE SET unused = NULL',
    'INSERT INTO t SELECT id FROM t ON CONFLICT (id) DO UPDATE SET unused = NULL',
  ].map((write) => [keepFunction, keepTrigger, write, `DROP TRIGGER keep ON t /* ${write} */`]),
  [
    'CREATE FUNCTION old_in(r t) RETURNS text IMMUTABLE LANGUAGE sql AS $$ SELECT r.old $$',
    'CREATE FUNCTION helped() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.fresh = old_in(NEW); RETURN NEW; END $$',
    'CREATE TRIGGER helped BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION helped()',
    'UPDATE t SET unused = unused',
    'DROP TRIGGER helped ON t',
    'DROP FUNCTION helped, old_in',
  ],
  ...['UPDATE t SET fresh = whole(t)', 'INSERT INTO copies SELECT whole(t) FROM t'].flatMap((write) =>
    ['sql AS $$ SELECT r.old $$', 'plpgsql AS $$ BEGIN LOOP RETURN r.old; END LOOP; END $$'].map((body) => [
      `CREATE FUNCTION whole(r t) RETURNS text IMMUTABLE LANGUAGE ${body}`,
      write,
      `DROP FUNCTION whole /* ${write} ${body.split(' ')[0]} */`,
    ]),
  ),
  [
    'CREATE FUNCTION by_key(k int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN PERFORM 1; RETURN (SELECT old FROM t WHERE id = k); END $$',
    'INSERT INTO copies SELECT by_key(id) FROM t',
  ],
  [
    'CREATE FUNCTION first_old() RETURNS text LANGUAGE plpgsql AS $$ BEGIN PERFORM 1; RETURN (SELECT old FROM t WHERE id = 1); END $$',
    'ALTER TABLE t ALTER fresh SET DEFAULT first_old()',
    'UPDATE t SET fresh = DEFAULT',
  ],
  [
    'CREATE USER TABLE ids (id INT)',
    `CREATE FUNCTION look_up() RETURNS trigger LANGUAGE plpgsql
      AS $$ DECLARE s text; BEGIN SELECT old INTO s FROM t WHERE id = NEW.id; INSERT INTO copies VALUES (s); RETURN NULL; END $$`,
    'CREATE TRIGGER look_up AFTER INSERT ON ids FOR EACH ROW EXECUTE FUNCTION look_up()',
    'INSERT INTO ids SELECT id FROM t',
  ],
  [
    'CREATE FUNCTION save(s text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO copies VALUES (s); END $$',
    `CREATE FUNCTION save_all() RETURNS void LANGUAGE plpgsql
      AS $$ DECLARE r record; BEGIN FOR r IN SELECT old FROM t LOOP PERFORM save(r.old); END LOOP; END $$`,
    'SELECT save_all()',
  ],
  ['CREATE TEMP TABLE saved AS SELECT * FROM t'],
  ['SELECT * INTO rejected FROM t'],
  [fill, "EXECUTE AS ALL USERS (UPDATE t SET fresh = '' WHERE fresh IS NULL)"],
  [fill, fillAll.replace('true', 'fresh IS NULL')],
  [fill, fillAll.replace('= old', '= CASE WHEN id > 1 THEN old END')],
  [fill, fillAll.replace('= old', '= coalesce(fresh, old)')],
  ...['coalesce(unused, old)', "nullif(old, 'text')", 'greatest(unused, old)'].map((value) => [
    fill,
    fillAll.replace('= old', `= ${value}`),
  ]),
  [
    'CREATE FUNCTION pick(s text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$',
    fill,
    fillAll.replace('= old', '= pick(old)'),
  ],
  ...['old FROM t ON CONFLICT DO NOTHING', "nullif(old, 'text') FROM t", 'DISTINCT ON (unused) old FROM t'].map(
    (rest) => ['INSERT INTO copies SELECT old FROM t', `EXECUTE AS ALL USERS (INSERT INTO copies SELECT ${rest})`],
  ),
  [fill, fillAll.replace('true', 'id = 9')],
  [fill, fillAll.replace('true', 'id < 1')],
  [fill, fillAll.replace('true', 'unused IS NOT NULL')],
  [fill.replace('true', "old > 'a'"), fillAll.replace('true', "old > 'z'")],
  ['INSERT INTO copies SELECT old FROM t', 'EXECUTE AS ALL USERS (INSERT INTO copies SELECT old FROM t LIMIT 0)'],
  [fill, fillAll.replace('true', "_user = 'root'")],
  [
    "CREATE USER 'gone'",
    "EXECUTE AS USER 'gone' (INSERT INTO t VALUES (1, 'text'))",
    "DROP USER 'gone'",
    'CREATE SHARED TABLE merged (old TEXT)',
    'EXECUTE AS ALL USERS (INSERT INTO merged SELECT old FROM t)',
  ],
]) {
  test(`the source is protected after ${script.at(-1)}`, async () => {
    await setUp();
    await root.ok('DELETE FROM t WHERE id = 1');
    for (const sql of script) await db.exec(sql);
    for (const sql of [drop, 'DROP TABLE t', 'ALTER TABLE t ALTER old TYPE TEXT USING fresh']) await isBlocked(sql);
  });
}

test('the source is protected after a foreign key action has fired its trigger', async () => {
  await setUp();
  await root.ok('CREATE USER TABLE parents (id INT PRIMARY KEY)');
  for (const user of [ann, root]) await user.ok('INSERT INTO parents VALUES (1)');
  await db.rows('ALTER TABLE t ADD CONSTRAINT parent FOREIGN KEY (id) REFERENCES parents ON DELETE CASCADE');
  const script = [keepFunction, keepTrigger, 'DELETE FROM parents WHERE id > 0', 'DROP TRIGGER keep ON t'];
  for (const sql of script) await db.rows(sql);
  for (const sql of [drop, 'DROP TABLE t']) await isBlocked(sql);
  await root.all('ALTER TABLE t DROP CONSTRAINT parent; ALTER TABLE parents DISMISS BACKFILL; DROP TABLE parents');
});

test('a repetition releases the sources of a trigger only if it runs the same code', async () => {
  const helper = (value: string) =>
    `CREATE OR REPLACE FUNCTION text_of(r jsonb) RETURNS text IMMUTABLE LANGUAGE sql AS $$ SELECT ${value} $$`;
  const original = helper("r ->> 'old'");
  const touch = 'UPDATE t SET id = id WHERE true';
  await setUp();
  await db.rows(`${original}; CREATE FUNCTION convert() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN NEW.fresh = text_of(to_jsonb(NEW)); RETURN NEW; END $$;
    CREATE TRIGGER convert BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION convert()`);
  await root.ok(touch);

  for (const [change, restore] of [
    [helper('NULL'), original],
    ['ALTER TABLE t DISABLE TRIGGER convert', 'ALTER TABLE t ENABLE TRIGGER convert'],
  ]) {
    for (const sql of [change, `EXECUTE AS ALL USERS (${touch})`, restore]) await root.ok(sql);
    await isBlocked();
  }
  assert.match((await isBlocked()).hint ?? '', /EXECUTE AS ALL USERS.*DISMISS BACKFILL/);

  await root.ok("CREATE FUNCTION unrelated() RETURNS int LANGUAGE sql AS 'SELECT 1'");
  await root.ok(`EXECUTE AS ALL USERS (${touch})`);
  await root.all(`DROP TRIGGER convert ON t; ${drop}`);
  assert.equal(await ann.value('SELECT fresh FROM t'), 'text');
});

for (const [condition, change] of [
  ['EXISTS (SELECT FROM switches)', 'DELETE FROM switches WHERE true'],
  ["current_setting('app.copy', true) = 'on'", "SET app.copy = 'off'"],
]) {
  test(`a repetition releases nothing if its trigger tests ${condition}`, async () => {
    await setUp();
    await db.rows(`CREATE SHARED TABLE IF NOT EXISTS switches (id INT); INSERT INTO switches VALUES (1);
      CREATE OR REPLACE FUNCTION switched() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql
        AS $$ BEGIN IF ${condition} THEN NEW.fresh = NEW.old; END IF; RETURN NEW; END $$;
      CREATE TRIGGER switched BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION switched(); SET app.copy = 'on'`);
    const touch = 'UPDATE t SET id = id WHERE true';
    for (const sql of [touch, change, `EXECUTE AS ALL USERS (${touch})`, 'DROP TRIGGER switched ON t']) {
      await db.rows(sql);
    }
    assert.equal(await ann.value('SELECT fresh FROM t'), null);
    assert.match((await isBlocked()).hint ?? '', /read tables or settings.*DISMISS BACKFILL/);
    await root.all(`ALTER TABLE t DISMISS BACKFILL; ${drop}`);
  });
}

test('a trigger does not let a repetition release a column that it no longer copies', async () => {
  await setUp();
  await db.rows(`${keepFunction}; ${keepTrigger}`);
  await root.ok(fill);
  await root.all(`${fillAll.replace('= old', "= ''")}; DROP TRIGGER keep ON t`);
  await isBlocked();
});

test('a function of some columns protects only those', async () => {
  await setUp();
  await db.rows(
    'CREATE FUNCTION loud(s text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN LOOP RETURN upper(s); END LOOP; END $$',
  );
  const convert = fill.replace('= old', '= loud(old)');
  await root.ok(convert);
  await root.ok('ALTER TABLE t DROP unused');
  await isBlocked();
  await root.ok(`EXECUTE AS ALL USERS (${convert})`);
  await root.ok(drop);
});

test("a loop's helper may read the column that the loop assigns", async () => {
  await setUp();
  await db.rows(
    `CREATE FUNCTION archive(r jsonb) RETURNS void LANGUAGE sql AS $$ INSERT INTO copies VALUES (r ->> 'old') $$`,
  );
  await db.rows(`DO $$ DECLARE r record; BEGIN FOR r IN SELECT * FROM t LOOP
    PERFORM archive(to_jsonb(r)); UPDATE t SET old = NULL WHERE id = r.id; END LOOP; END $$`);
  await isBlocked('EXECUTE AS ALL USERS (UPDATE t SET old = fresh WHERE true)');
});

test('a repetition needs the same condition, or none', async () => {
  const above = (n: number) => fill.replace('true', `id > ${n}`);
  await setUp();
  await root.all(`${above(0)}; EXECUTE AS ALL USERS (${above(0).toLowerCase()})`);
  await root.ok(drop);

  await setUp();
  const statements = Array.from({ length: 50 }, (_, n) => above(n));
  await root.all(statements.join(';'));
  await root.ok(`EXECUTE AS ALL USERS (${above(49)})`);
  await isBlocked();
  await root.ok(fillAll);
  await root.ok(drop);
});

test('a write over all users cannot destroy the source', { singleGroup: 'wide transaction' }, async () => {
  const clear = 'EXECUTE AS ALL USERS (UPDATE t SET old = NULL WHERE true)';
  await setUp();
  await root.all(`${fill}; INSERT INTO copies SELECT fresh FROM t`);
  await isBlocked(clear);
  await isBlocked(`BEGIN; ${clear}; COMMIT`);
  await isBlocked(clear.replace('NULL WHERE true', 'unused WHERE true RETURNING id'));
  await isBlocked('EXECUTE AS ALL USERS (DELETE FROM t WHERE true)');

  for (const sql of ['BEGIN', fillAll, clear, 'COMMIT']) await db.rows(sql);
  assert.deepEqual(await ann.rows('SELECT old, fresh FROM t'), [[null, 'text']]);

  await setUp();
  await root.all(`${fill}; UPDATE t SET old = fresh WHERE true`);
  await isBlocked(clear.replace('NULL', 'fresh'));
});

test('a conditional backfill is released by its exact repetition', async () => {
  for (const [sql, suffix] of [
    ['UPDATE t SET fresh = old WHERE fresh IS NULL', ''],
    ['UPDATE t SET fresh = CASE WHEN id > 0 THEN old END', 'WHERE true'],
    ['UPDATE t SET fresh = coalesce(unused, old)', 'WHERE true'],
    ['INSERT INTO copies SELECT old FROM t ON CONFLICT DO NOTHING', ''],
  ] as const) {
    await setUp();
    await db.rows(sql);
    await root.ok(`EXECUTE AS ALL USERS (${sql} ${suffix})`);
    await root.ok(drop);
  }
});

test("a write over all users can overwrite a loop's target, but not its source", async () => {
  for (const body of [
    loop,
    loop.replace('id, old FROM t', '* FROM t WHERE fresh IS NULL'),
    loop.replace('id, old', '*').replace('r.old', 'r.old, old = NULL'),
  ]) {
    await setUp();
    await db.rows(`DO ${body}`);
    await isBlocked('EXECUTE AS ALL USERS (UPDATE t SET old = fresh WHERE true)');

    await setUp(); // the rejected write has a record too
    await db.rows(`DO ${body}`);
    await root.ok(fillAll);
    await root.ok(drop);
  }
});

const lookUp = 'SELECT t.old INTO v FROM t WHERE id =';
for (const [name, definitions, copy] of [
  [
    'a query that calls a writing function',
    "CREATE FUNCTION hidden(v text) RETURNS void LANGUAGE sql AS 'INSERT INTO copies VALUES (v)'",
    'SELECT hidden(old) FROM t',
  ],
  [
    "a function's lookups by key",
    `CREATE FUNCTION hidden(k int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE v text; BEGIN ${lookUp} k; RETURN v; END $$`,
    'UPDATE parent SET title = hidden(id) WHERE true',
  ],
  [
    "a trigger's lookups by key",
    `CREATE FUNCTION hidden() RETURNS trigger LANGUAGE plpgsql
       AS $$ DECLARE v text; BEGIN ${lookUp} NEW.id; NEW.title := v; RETURN NEW; END $$;
     CREATE TRIGGER fill BEFORE UPDATE ON parent FOR EACH ROW EXECUTE FUNCTION hidden()`,
    'UPDATE parent SET title = NULL WHERE true',
  ],
  [
    "a loop's writes by key that fire a trigger",
    `CREATE FUNCTION hidden() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.fresh := NEW.old; RETURN NEW; END $$;
     CREATE TRIGGER fill BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION hidden()`,
    'DO $$ BEGIN FOR k IN 1..10 LOOP UPDATE t SET unused = NULL WHERE id = k; END LOOP; END $$',
  ],
  [
    "a loop's lookups by key",
    'SELECT 1',
    `DO $$ DECLARE k int; v text; BEGIN FOR k IN SELECT id FROM parent LOOP
       ${lookUp} k; UPDATE parent SET title = v WHERE id = k; END LOOP; END $$`,
  ],
]) {
  test(`a drop fails after ${name}`, async (t) => {
    await setUpParent(t);
    await root.all(definitions);
    await root.ok(copy);
    await isBlocked();
  });
}

/** Also creates a table with one row for each row of t, which is dropped with the function hidden after the test. */
async function setUpParent(context: TestContext) {
  await setUp();
  await root.ok('CREATE USER TABLE parent (id INT PRIMARY KEY, title TEXT)');
  context.after(() =>
    root.all('ALTER TABLE parent DISMISS BACKFILL; DROP TABLE parent CASCADE; DROP FUNCTION IF EXISTS hidden CASCADE'),
  );
  for (const user of [ann, root]) await user.ok('INSERT INTO parent VALUES (1)');
}

const clear = (table: string, body: string) => `CREATE FUNCTION hidden() RETURNS trigger LANGUAGE plpgsql
  AS $$ BEGIN ${body}; RETURN NEW; END $$;
  CREATE TRIGGER clear BEFORE UPDATE ON ${table} FOR EACH ROW EXECUTE FUNCTION hidden()`;
for (const [name, script, write] of [
  [
    'a cascade',
    'ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES parent ON DELETE CASCADE; INSERT INTO copies SELECT old FROM t',
    'DELETE FROM parent WHERE true',
  ],
  ['a trigger', `${fill}; ${clear('t', 'NEW.old := NULL')}`, "UPDATE t SET unused = 'x' WHERE true"],
  [
    "another table's trigger",
    `${fill}; ${clear('parent', 'UPDATE t SET old = NULL')}`,
    "UPDATE parent SET title = 'x' WHERE true",
  ],
  [
    'the input of a generated column',
    'ALTER TABLE t ADD loud TEXT GENERATED ALWAYS AS (upper(old)) STORED; UPDATE t SET fresh = loud WHERE true',
    'UPDATE t SET old = NULL WHERE true',
  ],
]) {
  const singleGroup = script.includes('GENERATED') ? 'rejected statement' : undefined;
  test(`a write over all users cannot destroy the source through ${name}`, { singleGroup }, async (t) => {
    await setUpParent(t);
    await root.all(script);
    await isBlocked(`EXECUTE AS ALL USERS (${write})`);
    assert.equal(await ann.value('SELECT old FROM t'), 'text');
  });
}

test('a repetition whose rows a new trigger skips releases nothing', async (t) => {
  await setUpParent(t);
  await root.all(`${fill}; ${clear('t', 'RETURN NULL')}`);
  await root.ok(fillAll);
  await isBlocked();
});

test('a repetition releases nothing if its trigger reads another column under the same name', async (t) => {
  await setUpParent(t);
  const touch = 'UPDATE t SET id = id WHERE true';
  await root.all(`${clear('t', 'NEW.fresh := NEW.old')}; ${touch}`);
  await root.all('ALTER TABLE t RENAME old TO former; ALTER TABLE t RENAME unused TO old');
  await root.ok(`EXECUTE AS ALL USERS (${touch})`);
  await isBlocked('ALTER TABLE t DROP former');
});

test('a backup contains the records', async () => {
  await setUp();
  await root.ok(fill);
  await runJob(root, "BACKUP DATABASE TO 'incomplete'");
  await root.all('ALTER TABLE t DISMISS BACKFILL; DROP TABLE t');
  await runJob(root, "RESTORE TABLE t FROM 'incomplete'");
  await isBlocked();
  await root.ok(fillAll);
  await root.ok(drop);
});

test('a record survives a crash, a rename and other backfills', async () => {
  await setUp();
  await root.ok(fill);
  await server.kill();
  await server.restart();
  await ann.fail('ALTER TABLE t DISMISS BACKFILL');
  await root.ok('EXECUTE AS ALL USERS (UPDATE t SET unused = old WHERE true)');
  await root.ok('ALTER TABLE t RENAME old TO former');
  await isBlocked('ALTER TABLE t DROP former');

  await root.ok('EXECUTE AS ALL USERS (UPDATE t SET fresh = former WHERE former IS NOT NULL)');
  await root.ok('ALTER TABLE t DROP former');
  assert.equal(await ann.value('SELECT fresh FROM t'), 'text');
});
