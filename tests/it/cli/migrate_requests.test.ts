// Tests that `kalam migrate` rejects a file that breaks a listed request.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { createProject } from '../lib/project.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const STEPWISE = '-- kalam: no-transaction\n';
const NEXT = 'migrations/2_next.sql';
const JOINED = 'SELECT m.id, body, title FROM app.messages m JOIN app.rooms r ON r.id = m.room';
const AMBIGUOUS = 'ALTER TABLE app.messages ADD title TEXT;';
const GENERATED = 'ALLOW STATEMENT IF NOT EXISTS "default".auto_';
const create = (args: string, result = 'INT') =>
  `CREATE FUNCTION app.add(${args}) RETURNS ${result} LANGUAGE sql AS 'SELECT 1';
   GRANT EXECUTE ON FUNCTION app.add TO authenticated;`;
const START = `CREATE NAMESPACE app;
CREATE USER TABLE app.rooms (id INT PRIMARY KEY, title TEXT);
CREATE USER TABLE app.messages (id INT PRIMARY KEY, room INT, body TEXT, serial INT);
CREATE USER TABLE app.tags (id INT PRIMARY KEY, name TEXT, weight INT, note TEXT DEFAULT '');
CREATE USER TABLE app.log (id INT PRIMARY KEY, photo FILE, rank INT);
${create('a INT, b INT DEFAULT 0')}
ALLOW CALL app.add(a, b);
CREATE FUNCTION app.find(a INT DEFAULT 0, b INT DEFAULT 0, c INT DEFAULT 0) RETURNS INT LANGUAGE sql AS 'SELECT 1';
GRANT EXECUTE ON FUNCTION app.find TO authenticated;
ALLOW CALL app.find(a, b, c);
ALLOW INSERT (id, name, note), UPDATE (weight) ON app.tags;
ALLOW STATEMENT app.ranked WITH (REPEAT) AS 'SELECT id FROM log WHERE rank IN ($1)';
ALLOW STATEMENT app.upload WITH (TRANSACTION) AS 'SELECT 1',
  $$WITH added AS (INSERT INTO log (id, photo) VALUES ($1, FILE('photo')) RETURNING id) SELECT id FROM added$$;
ALLOW STATEMENT app.everything AS 'SELECT * FROM rooms, log';
ALLOW STATEMENT app.twice AS 'SELECT 1 FROM messages WHERE id = $1 OR serial = $1';
CREATE USER TABLE app.devices (id UUID PRIMARY KEY, name TEXT) WITH (HISTORY = '1 day');
ALLOW STATEMENT app.device AS 'SUBSCRIBE TO devices WHERE id = $1';
ALLOW STATEMENT app.watched AS 'SUBSCRIBE TO SELECT id FROM messages WHERE room = $1';
ALLOW STATEMENT app.counted AS 'SUBSCRIBE TO SELECT count(*) FROM messages WHERE room = $2 OPTIONS (batch_size = $1)';
ALLOW STATEMENT app.past AS 'SELECT name FROM devices WHERE id = $1 AS OF $2';
CREATE SEQUENCE app.tickets;
CREATE USER TABLE app.visits (id SERIAL PRIMARY KEY, ticket BIGINT DEFAULT nextval('app.tickets'));
ALLOW INSERT () ON app.visits;
CREATE TYPE app.state AS ENUM ('new');
CREATE USER TABLE app.items (id INT PRIMARY KEY, code TEXT UNIQUE, kind TEXT, state app.state, extra INT, n INT, tag TEXT);
ALLOW INSERT (id, code, state), UPDATE (extra), DELETE ON app.items;
ALLOW STATEMENT app.of_kind AS 'SELECT id FROM items WHERE kind = $1';
ALLOW STATEMENT app.of_tags AS 'SELECT id FROM items WHERE tag = ANY($1)';
ALLOW STATEMENT app.sum AS 'SELECT $1 + $2 AS total, -$3, $4 * $5, n FROM items WHERE id = $6';
CREATE USER TABLE app.cards (id INT PRIMARY KEY, name TEXT, credits INT);
ALLOW INSERT (id, name, credits), UPDATE (name, credits) ON app.cards;
ALLOW STATEMENT app.invalid AS 'SELECT missing FROM rooms';`;

async function setup(t: TestContext, existing?: Server) {
  const server = existing ?? (await Server.start({ config: { 'security.user_statements': 'listed' } }));
  t.after(() => existing ?? server.stop());
  const root = server.root();
  const files = {
    'migrations/1_start.sql': START,
    'migrations/allowed.sql': `${GENERATED}list_0123456789ab AS '${JOINED}';`,
  };
  const p = createProject(t, files, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  await p.run('kalam migrate');
  const definitions = () => root.rows('SELECT definition FROM kalam_definitions() ORDER BY step');

  /** Asserts that a file fails for this reason and changes nothing. */
  async function rejects(sql: string, reason: RegExp, options = '') {
    const before = await definitions();
    p.write(NEXT, sql);
    const output = await p.run(`kalam migrate ${options}`, 1);
    assert.match(output.match(/^breaking .*/gm)?.join('\n') ?? output, reason);
    assert.match(output, /was rolled back/);
    assert.deepEqual(await definitions(), before);
    assert.equal(Number(await root.value('SELECT count(*) FROM dba.migrations')), 1);
    return output;
  }
  const breakingFiles = async () => (await p.run('kalam migrate status')).match(/(?<=^breaking )\S+/gm) ?? [];
  return { ...p, server, root, rejects, breakingFiles };
}

test('a file that breaks a listed request is rolled back', async (t) => {
  const p = await setup(t);
  const ann = await p.server.createUser('ann');
  assert.match(await p.rejects(AMBIGUOUS, /default.auto_list_0123456789ab: .*ambiguous/), /last use: none since/);
  await ann.ok(JOINED);
  const output = await p.rejects(`${AMBIGUOUS} SET ROLE ann;`, /ambiguous/);
  assert.match(output, /last use: 20\d\d-/);
  assert.match(output, /--prune[^]*allow-breaking/);
  assert.deepEqual(output.match(/^skipped .*/gm), [
    'skipped  app.invalid cannot be checked: column "missing" does not exist',
  ]);

  await p.root.all(`REVOKE ALL ON app.cards FROM PUBLIC;
    GRANT SELECT, INSERT (id, name), UPDATE (name) ON app.cards TO authenticated`);
  const replace = `DROP FUNCTION app.add;`;
  const cases: [string, RegExp][] = [
    ['REVOKE SELECT ON app.messages FROM authenticated', /auto_list.*: .*SELECT privilege/],
    ['ALTER TABLE app.messages ALTER body TYPE INT USING 1', /column "body" has changed from TEXT to INT/],
    ['ALTER TABLE app.log ADD title TEXT', /app.everything: the result has another column named "title"/],
    ['ALTER TABLE app.log DROP rank', /app.everything: the result has lost the column "rank"/],
    ['ALTER TABLE app.log ALTER rank TYPE TEXT', /app.ranked: parameter \$1 has changed from INT\w* to TEXT/],
    ['ALTER TABLE app.messages ALTER serial TYPE UUID USING NULL', /app.twice/],
    [
      'ALTER TABLE app.messages ALTER room TYPE BIGINT',
      /^(?=[^]*watched: parameter \$1 )(?=[^]*counted: parameter \$2 )/,
    ],
    ['ALTER TABLE app.devices DROP name', /app.device: .*lost[^]*app.past: .*"name"/],
    ['ALTER TABLE app.log ADD size INT NOT NULL', /app.upload: it inserts no value for app.log.size/],
    ['REVOKE ALL ON SEQUENCE app.visits_id_seq FROM authenticated', /ON app.visits: .*sequence visits_id_seq/],
    ['REVOKE ALL ON SEQUENCE app.tickets FROM authenticated', /ON app.visits: .*sequence tickets/],
    ['ALTER TABLE app.items RENAME code TO slug', /ALLOW DELETE ON app.items: .*"code"/],
    [
      `REVOKE ALL ON app.items FROM PUBLIC;
       GRANT SELECT, UPDATE, DELETE, INSERT (id, code) ON app.items TO authenticated`,
      /^breaking ALLOW INSERT.* ON app.items: .*$/,
    ],
    ['REVOKE UPDATE (name) ON app.cards FROM authenticated', /ALLOW UPDATE.* ON app.cards/],
    ['REVOKE INSERT (name) ON app.cards FROM authenticated', /ALLOW INSERT.* ON app.cards/],
    ['ALTER TABLE app.items ALTER kind TYPE app.state USING NULL', /app.of_kind: parameter \$1 .* from TEXT to ENUM/],
    ['ALTER TABLE app.items ALTER tag TYPE app.state USING NULL', /app.of_tags: parameter \$1 .* to ENUM\[]/],
    ['ALTER TABLE app.cards ALTER name TYPE app.state USING NULL', /ON app.cards: parameter .* from TEXT to ENUM/],
    ['ALTER TABLE app.items DROP n', /app.sum: .*"n"/],
    ['ALTER TABLE app.items ALTER n TYPE TEXT', /app.sum: result column "n" has changed/],
    ['DROP ALLOWED STATEMENT app.upload', /app.upload: the entry was dropped/],
    [
      "DROP ALLOWED STATEMENT app.ranked; ALLOW STATEMENT app.ranked AS 'SELECT id FROM log WHERE rank IN ($1)'",
      /app.ranked: the entry/,
    ],
    ['ALTER TABLE app.tags RENAME TO labels', /ALLOW INSERT \(id, name, note\) ON app.tags: .*app.tags/],
    ['ALTER TABLE app.tags RENAME weight TO mass', /ALLOW UPDATE \(weight\) ON app.tags: .*weight/],
    ['ALTER TABLE app.tags RENAME id TO code', /ALLOW UPDATE \(weight\) ON app.tags: .*"id"/],
    ['ALTER TABLE app.tags ALTER name SET NOT NULL', /ALLOW INSERT.*: it inserts no value for app.tags.name/],
    ['DISALLOW INSERT (note) ON app.tags', /ALLOW INSERT.*: request is not an allowed statement/],
    [`${replace} ${create('a INT, c INT, b INT DEFAULT 0')} ALLOW CALL app.add(a, b, c)`, /ALLOW CALL app.add/],
    [`${replace} ${create('a INT, b INT')} ALLOW CALL app.add(a, b)`, /ALLOW CALL app.add/],
    [`${replace} ${create('a INT, b INT DEFAULT 0', 'BIGINT')} ALLOW CALL app.add(a, b)`, /to BIGINT/],
    ["CREATE FUNCTION app.find(b INT) RETURNS INT LANGUAGE sql AS 'SELECT 2'", /ALLOW CALL app.find/],
    ["CREATE FUNCTION app.find(a INT, c INT) RETURNS INT LANGUAGE sql AS 'SELECT 2'", /ALLOW CALL app.find/],
  ];
  for (const [sql, reason] of cases) {
    await p.rejects(sql, reason);
  }

  p.write(
    NEXT,
    `${replace} ${create('a INT, b INT DEFAULT 0, c INT DEFAULT 0')} ALLOW CALL app.add(a, b, c);
     ALTER TABLE app.log ADD size INT NOT NULL DEFAULT 0; ALTER TABLE app.tags ADD color TEXT;
     ALLOW INSERT (color), UPDATE (color) ON app.tags RETURNING;
     ALTER TABLE app.items ALTER state TYPE TEXT;
     DROP ALLOWED STATEMENT app.invalid; DROP ALLOWED STATEMENT app.everything;
     ALLOW STATEMENT app.renamed AS 'SELECT  *  FROM rooms, log';
     ${AMBIGUOUS} ALTER TABLE app.messages RENAME title TO subject;`,
  );
  assert.doesNotMatch(await p.run('kalam migrate'), /breaking|warning/);
  await ann.ok(JOINED);
});

test('allow-breaking and pruning turn errors into warnings', async (t) => {
  const p = await setup(t);
  const isBreaking = (name: string) => new RegExp(`^warning [^]*^breaking ${name} was applied`, 'm');
  await p.rejects(AMBIGUOUS, /auto_list/, '--will-prune');
  await p.rejects(`/* /* off: */\n-- kalam: allow-breaking\n*/ ${AMBIGUOUS}`, /auto_list/);
  p.write('migrations/allowed.sql', `${GENERATED}one_ba9876543210 AS 'SELECT body FROM app.messages';`);
  await p.rejects(AMBIGUOUS, /auto_list/, '--allow-breaking 1_start.sql');
  await p.rejects('ALTER TABLE app.log DROP rank', /app.ranked/, '--prune');
  assert.match(await p.run('kalam migrate --allow-breaking 9_other.sql', 1), /"9_other.sql" does not exist/);

  const count = async () =>
    Number(await p.root.value("SELECT count(*) FROM system.allowed_statements WHERE name ~ 'list'"));
  p.write(NEXT, AMBIGUOUS);
  assert.match(await p.run('kalam migrate --will-prune'), isBreaking('2_next.sql'));
  assert.equal(await count(), 1);
  await p.run('kalam migrate --prune');
  assert.equal(await count(), 0);

  p.write('migrations/3_option.sql', 'ALTER TABLE app.log DROP rank');
  assert.match(await p.run('kalam migrate --allow-breaking migrations/3_option.sql'), isBreaking('3_option.sql'));
  p.write('migrations/4_directive.sql', '-- not /* nested\n/**/-- kalam: allow-breaking\nDROP TABLE app.tags');
  assert.match(await p.run('kalam migrate'), isBreaking('4_directive.sql'));
  assert.deepEqual(await p.breakingFiles(), ['2_next.sql', '3_option.sql', '4_directive.sql']);
});

test('a file that breaks a function or trigger of a listed request is rolled back', async (t) => {
  const p = await setup(t);
  const plpgsql = (name: string, result: string, body: string) =>
    `CREATE OR REPLACE FUNCTION app.${name} RETURNS ${result} LANGUAGE plpgsql AS $$ ${body} $$;`;
  await p.root.all(`CREATE USER TABLE app.counts (n INT, kind TEXT);
    CREATE USER TABLE app.parts (item INT REFERENCES app.items ON DELETE CASCADE, size INT);
    CREATE USER TABLE app.scores (n INT);
    ${plpgsql('tally(step INT)', 'INT', 'BEGIN UPDATE app.counts SET n = n + step; RETURN 1; END')}
    ${plpgsql(
      'add(a INT, b INT DEFAULT 0)',
      'INT',
      `BEGIN
         IF a < 0 THEN DELETE FROM app.absent; END IF;
         INSERT INTO app.log (id) VALUES (app.tally(a));
         RETURN a;
       END`,
    )}
    CREATE OR REPLACE FUNCTION app.find(a INT DEFAULT 0, b INT DEFAULT 0, c INT DEFAULT 0) RETURNS INT
      LANGUAGE sql AS 'SELECT max(n) FROM app.scores WHERE n < c';
    ${plpgsql('count_kind()', 'trigger', "BEGIN DELETE FROM app.counts WHERE kind = 'tag'; RETURN NULL; END")}
    CREATE TRIGGER counted AFTER INSERT ON app.tags FOR EACH ROW EXECUTE FUNCTION app.count_kind();
    ${plpgsql('guard()', 'trigger', 'BEGIN IF OLD.size > 0 THEN RETURN OLD; END IF; RETURN NULL; END')}
    CREATE TRIGGER guarded BEFORE DELETE ON app.parts FOR EACH ROW EXECUTE FUNCTION app.guard()`);

  const cases: [string, RegExp][] = [
    ['ALTER TABLE app.counts ADD step INT', /CALL app.add.*: in function app.tally: .*"step" is ambiguous/],
    ['ALTER TABLE app.scores ADD c INT', /CALL app.find.*: in function app.find: a column hides the variable c/],
    ['ALTER TABLE app.counts RENAME kind TO type', /INSERT.* ON app.tags: in trigger counted on app.tags: .*"kind"/],
    ['ALTER TABLE app.parts DROP size', /DELETE ON app.items: in trigger guarded on app.parts: .*"size"/],
    [plpgsql('tally(step INT)', 'INT', 'BEGIN DELETE FROM app.gone; RETURN 1; END'), /in function app.tally: .*gone/],
  ];
  for (const [sql, reason] of cases) {
    await p.rejects(sql, reason);
  }

  // The statement that has never worked does not count.
  p.write(NEXT, 'ALTER TABLE app.counts ADD note TEXT');
  await p.run('kalam migrate');
});

test('a ledger of version 0.1.0 learns which files are breaking, even if they change their role', async (t) => {
  const p = await setup(t);
  await p.root.all("ALTER TABLE dba.migrations DROP breaking_at; CREATE USER 'ann'");
  assert.deepEqual(await p.breakingFiles(), []);
  p.write('migrations/allowed.sql', `${GENERATED}one_ba9876543210 AS 'SELECT 1';`);
  p.write(NEXT, `${AMBIGUOUS} SET ROLE ann;`);
  await p.run('kalam migrate --will-prune');

  // The run that completes a file no longer sees the entries that its first step has broken.
  await p.root.ok(`${GENERATED}old_111111111111 AS 'SELECT body FROM app.messages'`);
  p.write('migrations/3_steps.sql', `${STEPWISE}ALTER TABLE app.messages DROP body; SELECT missing;`);
  await p.run('kalam migrate --will-prune', 1);
  p.write('migrations/3_steps.sql', `${STEPWISE}ALTER TABLE app.messages DROP body; SELECT 1;`);
  p.write('migrations/4_declared.sql', `${STEPWISE}-- kalam: allow-breaking\nSELECT 1;`);
  p.write('migrations/5_safe.sql', `${STEPWISE}ALTER TABLE app.tags ADD color TEXT;`);
  await p.run('kalam migrate --will-prune');
  assert.deepEqual(await p.breakingFiles(), ['2_next.sql', '3_steps.sql', '4_declared.sql']);
});

test('an entry that exceeds a limit of the binder does not block migrations', async (t) => {
  const p = await setup(t);
  const cube = `CUBE (${Array(12).fill('id')}), CUBE (title)`;
  await p.root.ok(`ALLOW STATEMENT app.huge AS 'SELECT count(*) FROM rooms GROUP BY ${cube}'`);
  p.write(NEXT, 'DROP ALLOWED STATEMENT app.huge');
  assert.match(await p.run('kalam migrate'), /^skipped +app.huge cannot be checked: .*grouping sets/m);
});

async function checkSteps(t: TestContext, server?: Server) {
  const p = await setup(t, server);
  await p.rejects(AMBIGUOUS, /ambiguous/);
  await p.rejects(STEPWISE + AMBIGUOUS, /ambiguous/);
  await p.rejects(`${STEPWISE}BEGIN; CREATE TABLE app.more (id INT PRIMARY KEY); ${AMBIGUOUS} COMMIT;`, /ambiguous/);

  const safe = `${STEPWISE}ALTER TABLE app.tags ADD a INT; CREATE USER 'bob'; ALTER USER 'bob' SET ROLE service;
    BEGIN; ${AMBIGUOUS} ROLLBACK; BEGIN; DROP FUNCTION app.add; ${create('a INT, b INT DEFAULT 1')}
    ALLOW CALL app.add(a, b); COMMIT;`;
  const steps = () => p.root.value('SELECT steps FROM dba.migrations WHERE version = 2 AND running_since IS NULL');
  p.write(NEXT, `${safe} ${AMBIGUOUS} ALTER TABLE app.tags ADD b INT;`);
  const rolledBack = await p.run('kalam migrate', 1);
  assert.match(rolledBack, /Statement 6 of 2_next.sql was rolled back/);
  assert.doesNotMatch(rolledBack, /was applied/);
  assert.equal(await steps(), 5);
  assert.deepEqual(await p.breakingFiles(), []);

  p.write(NEXT, `${safe} DO $$ BEGIN ${AMBIGUOUS} END $$; ALTER TABLE app.tags ADD b INT;`);
  const output = await p.run('kalam migrate', 1);
  assert.match(output, /ambiguous[^]*Statement 6 .* stays applied/);
  assert.match(output, /^breaking 2_next.sql was applied in part/m);
  assert.equal(await steps(), 6);
  assert.deepEqual(await p.breakingFiles(), ['2_next.sql']);
  return p;
}

test('a file without a transaction stops at the first break', async (t) => {
  await checkSteps(t);
});

test('a statement without a transaction counts as breaking until it is checked', async (t) => {
  const p = await setup(t);
  const harmless = `${STEPWISE}DO $$ BEGIN PERFORM 1; END $$;`;
  p.write(NEXT, `${harmless} DO $$ BEGIN PERFORM 1 / 0; END $$;`);
  await p.run('kalam migrate', 1);
  assert.deepEqual(await p.breakingFiles(), []);

  p.write(NEXT, `${harmless} DO $$ BEGIN PERFORM pg_sleep(1000); ${AMBIGUOUS} END $$;`);
  const interrupted = p.start('kalam migrate');
  await eventually(async () => assert.deepEqual(await p.breakingFiles(), ['2_next.sql']));
  await interrupted.stop();
  await p.run('kalam migrate resolve done');
  assert.deepEqual(await p.breakingFiles(), ['2_next.sql']);
});

test('requests are checked through a follower', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  await checkSteps(
    t,
    nodes.find((node) => node !== leader),
  );
});

test('requests are checked through another group', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const p = await checkSteps(t, cluster.groups[1][0]);

  await p.root.ok("CREATE USER 'ann'");
  const shard = await p.root.value("SELECT shard_id FROM system.users WHERE user_id = 'ann'");
  await p.root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  const insert = "EXECUTE AS USER 'ann' (INSERT INTO app.rooms (id) VALUES (1))";
  p.write('migrations/3_rows.sql', `${STEPWISE}BEGIN; ${insert}; COMMIT;`);
  await p.run('kalam migrate');
  assert.equal(await p.root.value("EXECUTE AS USER 'ann' (SELECT id FROM app.rooms)"), 1);
});

test('only administrators can bind the list, which runs nothing', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE NAMESPACE app; CREATE USER TABLE app.t (id SERIAL PRIMARY KEY, n INT NOT NULL);
    ALLOW STATEMENT app.put AS 'INSERT INTO t DEFAULT VALUES RETURNING id'; ALLOW STATEMENT app.bad AS 'CREATE NAMESPACE b'`);
  const descriptions = await root.rows('SELECT description FROM kalam_allowed_requests() ORDER BY name');
  const [bad, put] = descriptions.map(([text]) => JSON.parse(text as string));
  assert.deepEqual(Object.keys(bad), ['error']);
  assert.deepEqual(put, { parameters: [], columns: [[1, 'id', 'INT']], omitted: ['app.t.n'], routines: [] });

  for (const role of ['user', 'service']) {
    const client = await server.createUser(`a_${role}`, role);
    await client.fail('SELECT * FROM kalam_allowed_requests()', 'PERMISSION_DENIED');
    await client.fail("SELECT kalam_describe_operation('SELECT 1')", 'PERMISSION_DENIED');
  }
  await root.fail("EXECUTE AS USER 'a_user' (SELECT * FROM kalam_allowed_requests())", 'PERMISSION_DENIED');
});

test('--check binds the entries of the files, and notices replaced tables and columns', async (t) => {
  const p = createProject(t, {
    'migrations/1_start.sql': `${START} CREATE VIEW app.v AS SELECT 1 AS one;
      CREATE TABLE app.other (id INT PRIMARY KEY); CREATE TABLE app.kept (id INT PRIMARY KEY, a INT, b INT);
      CREATE TYPE app.mood AS ENUM ('sad'); CREATE TABLE app.days (id INT PRIMARY KEY, mood app.mood, word TEXT);`,
    'migrations/2_safe.sql': `DROP VIEW app.v; CREATE VIEW app.v AS SELECT 2 AS zero, 1 AS one; TRUNCATE app.other;
      ALTER TABLE app.kept ALTER a TYPE INT USING a + 1; ALTER TYPE app.mood ADD VALUE 'glad' BEFORE 'sad';`,
    'migrations/3_unsafe.sql': `DROP TABLE app.other; CREATE TABLE app.other (id INT PRIMARY KEY);
      ALTER TABLE app.kept DROP b; ALTER TABLE app.kept ADD b INT; ALTER TABLE app.log ADD title TEXT;
      ALTER TYPE app.mood RENAME VALUE 'sad' TO 'blue'; ALTER TABLE app.days ALTER word TYPE app.mood USING NULL;`,
  });
  assert.deepEqual((await p.run('kalam migrate --check', 1)).match(/(?<=^breaking ).*/gm)?.sort(), [
    'app.everything: the result has another column named "title"',
    'app.other was replaced by another object',
    'column app.days.mood has lost a label of its enum',
    'column app.days.word has another type',
    'column app.kept.b was replaced by another column',
  ]);
  await p.run('kalam migrate --check --allow-breaking 3_unsafe.sql');

  // A development database has no older clients.
  p.write('kalam.toml', '');
  await p.run('kalam dev --test </dev/null');
});

test('cached descriptions follow the tables that a request reaches', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE USER TABLE audit (id INT PRIMARY KEY, note TEXT);
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN INSERT INTO audit (id, note) VALUES (1, ''); RETURN NEW; END $$;
    CREATE USER TABLE a (id INT PRIMARY KEY); ALLOW INSERT (id), DELETE ON a;
    CREATE TRIGGER recorded AFTER INSERT ON a FOR EACH ROW EXECUTE FUNCTION record();
    CREATE VIEW v WITH (security_invoker) AS SELECT id FROM audit;
    ALLOW STATEMENT viewed AS 'SELECT * FROM v'; ALLOW STATEMENT later AS 'SELECT * FROM b'`);
  const describe = () => root.rows('SELECT id, description FROM kalam_allowed_requests() ORDER BY id, description');

  let previous = await describe();
  for (const change of [
    'ALTER TABLE audit RENAME note TO remark',
    'ALTER TABLE audit RENAME remark TO note',
    'CREATE USER TABLE b (id INT PRIMARY KEY, a INT REFERENCES a ON DELETE CASCADE)',
    'ALTER TABLE b ADD n INT',
    'REVOKE ALL ON audit FROM PUBLIC, authenticated',
    'DROP TABLE b',
  ]) {
    await root.ok(change);
    const cached = await describe();
    assert.notDeepEqual(cached, previous, change);

    await root.ok('CREATE NAMESPACE other'); // empties the cache
    assert.deepEqual(await describe(), cached, change);
    await root.ok('DROP NAMESPACE other');
    previous = await describe();
  }
});
