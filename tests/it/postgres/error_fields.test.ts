// Compares the fields of errors with PostgreSQL's, over both protocols, and tests the fields of result messages.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ServerPair, type Pair } from '../lib/pgpair.js';
import { Wire } from '../lib/wire.js';

let servers: ServerPair;
let pair: Pair;
before(async () => {
  servers = await ServerPair.start();
  pair = await servers.connect('e');
  await pair.ok(`CREATE TABLE parent (id INT PRIMARY KEY, name TEXT UNIQUE, n INT CHECK (n > 0), empty INT);
    CREATE TABLE child (id INT PRIMARY KEY, parent INT NOT NULL REFERENCES parent ON UPDATE SET NULL);
    CREATE TABLE public.plain (id INT PRIMARY KEY);
    INSERT INTO parent VALUES (1, 'column "x" of relation "y"', 5), (2, 'b', 5);
    INSERT INTO child VALUES (1, 1)`);
});
after(() => servers.stop());

// These errors also have PostgreSQL's message and detail.
const withDetail = [
  'INSERT INTO e.parent VALUES (1)',
  'INSERT INTO public.plain VALUES (1), (1)',
  `UPDATE e.parent SET name = 'column "x" of relation "y"' WHERE id = 2`,
  'INSERT INTO e.child VALUES (2, 9)',
  'DELETE FROM e.parent WHERE id = 1',
  'ALTER TABLE e.parent ADD FOREIGN KEY (n) REFERENCES e.child',
  'DO $$ BEGIN DELETE FROM e.parent WHERE id = 1; END $$',
  `DO $$ BEGIN RAISE unique_violation USING MESSAGE = 'table "x": Key (a)', DETAIL = 'More.'; END $$`,
];
const withNames = [
  'INSERT INTO e.child VALUES (2, NULL)',
  'UPDATE e.child SET parent = NULL WHERE id = 1',
  'UPDATE e.parent SET id = 7 WHERE id = 1',
  'UPDATE e.parent SET n = 0 WHERE id = 1',
  'ALTER TABLE e.parent ALTER empty SET NOT NULL',
  'ALTER TABLE e.parent ADD more INT NOT NULL',
  'ALTER TABLE e.parent ADD CONSTRAINT large CHECK (n > 9)',
  'CREATE UNIQUE INDEX once ON e.parent (n)',
];
for (const sql of [...withDetail, ...withNames]) {
  test(sql, async () => {
    const tags = [...(withDetail.includes(sql) ? 'CstcnDM' : 'Cstcn')];
    const [here, there] = (await pair.runQuery({ sql, simple: true })).map((result) => result.error!);
    assert.deepEqual(
      tags.map((tag) => here[tag]),
      tags.map((tag) => there[tag]),
    );

    const error = (await servers.server.root().sql(`SELECT 1; ${sql}`)).error!;
    assert.deepEqual(
      [error.statement, error.sqlstate, error.schema, error.table, error.column, error.constraint, error.detail],
      [2, here.C, here.s === 'public' ? 'default' : here.s, here.t, here.c, here.n, here.D],
    );
  });
}

test('an error omits the keys of a table whose policy hides rows', async () => {
  await servers.server.root().all(`CREATE TABLE e.hidden (id INT PRIMARY KEY, mine BOOLEAN)
      WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC');
    GRANT USAGE ON SCHEMA e TO PUBLIC;
    ALTER TABLE e.hidden ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON e.hidden USING (mine);
    INSERT INTO e.hidden VALUES (7770, true), (7771, false)`);
  const user = await servers.server.createUser('uma');
  const { error } = await user.sql('UPDATE e.hidden SET id = id + 1 WHERE mine');
  assert.equal(error?.constraint, 'hidden_pkey');
  assert.doesNotMatch(JSON.stringify(error), /777/);
});

test('a result has the namespace and the jobs of its own statement', async () => {
  const root = servers.server.root();
  const used = await root.all('BEGIN; USE e; DELETE FROM child WHERE id = 9; COMMIT');
  assert.deepEqual(
    used.map((result) => result.namespace_id),
    [undefined, 'e', undefined, undefined],
  );
  const [flush, next] = await root.all('STORAGE FLUSH ALL IN e; USE e');
  assert.deepEqual(flush.job_ids, flush.message!.match(/FL-\w+/g));
  assert.deepEqual([next.job_ids, next.namespace_id], [undefined, 'e']);
});

test('whether a notice is sent does not depend on its text', async (t) => {
  const wire = await Wire.connect(servers.server, { user: 'ada' });
  t.after(() => wire.close());
  const notices = async (sql: string) => (await wire.exec(sql)).filter((line) => line.startsWith('N')).length;
  assert.equal(await notices("DO $$ BEGIN RAISE NOTICE 'DO'; END $$"), 1);
  assert.equal(await notices('DROP TABLE IF EXISTS e.nothing'), 1);
  assert.equal(await notices('ALTER TABLE e.child ADD "it already exists" INT'), 0);
});
