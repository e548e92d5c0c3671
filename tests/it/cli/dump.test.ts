// Tests `kalam dump`, which writes SQL that recreates the database on another server.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { copyByDump } from '../lib/copies.js';
import { uploadOk } from '../lib/files.js';
import { PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

function run(server: Server, ...args: string[]) {
  const r = spawnSync(cliBinary, ['-p', String(server.port), ...args], {
    cwd: server.dir,
    env: cleanEnv(server.dir),
    encoding: 'utf8',
    timeout: PATIENCE_MS,
  });
  assert.equal(r.status, 0, `kalam ${args.join(' ')}: ${r.stderr}`);
  return r;
}

const kalam = (server: Server, ...args: string[]) => run(server, ...args).stdout;

test('FILE values are imported without their files', async (t) => {
  const [one, two] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([one.stop(), two.stop()]));
  await one.root().ok('CREATE TABLE photos (f FILE)');
  await uploadOk(one.root(), "INSERT INTO photos VALUES (FILE('cat'))", { cat: 'content' });
  const [dump, csv] = [join(one.dir, 'dump.sql'), join(one.dir, 'photos.csv')];
  assert.throws(() => kalam(one, 'dump'), /omit the stored files.*--without-files/s);
  writeFileSync(dump, kalam(one, 'dump', '--without-files'));
  kalam(two, '-f', dump);
  kalam(two, 'dump'); // its references have no files
  kalam(one, 'export', 'photos', csv, '--without-files');
  kalam(two, 'import', csv, 'photos');
  assert.deepEqual(await two.root().rows("SELECT f ->> 'name' FROM photos"), [['cat'], ['cat']]);
});

test('a dump loads into an empty server, which then produces the same dump', async () => {
  const [one, two] = [await Server.start(), await Server.start()];
  const root = one.root();
  await root.all(`CREATE NAMESPACE d; CREATE NAMESPACE odd;
    CREATE TABLE d.all_types (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), small SMALLINT, price DECIMAL(38, 10),
      ratio DOUBLE, ok BOOLEAN, body TEXT, day DATE, at TIMESTAMP, seen DATETIME, clock TIME, meta JSON, raw BYTES,
      vec EMBEDDING(3), key UUID, ip INET);
    INSERT INTO d.all_types VALUES (-9223372036854775808, -32768, -1234567890123456789012345678.0123456789, -1e-300,
      FALSE, 'it''s\n; "two" \\ lines -- x', '0001-01-01', '2026-01-31 23:59:59.999999', '2026-01-31T23:59:59+02:00',
      '00:00:00.000001', '{"a": 1.10}', '\\x00ff0a', '[0.1,-2,3.5]', '5f0c2f4e-8d1b-4a53-9d0e-0c6f5c1a2b3c',
      '2001:db8::5/64');
    INSERT INTO d.all_types (id, ratio, body) VALUES (9007199254740993, 'NaN', ''), (3, 'Infinity', NULL);
    CREATE TABLE d.own (n INT CHECK (n > 0), word TEXT UNIQUE) WITH (TYPE = 'USER');
    CREATE TYPE d.size AS ENUM ('s', 'it''s'); CREATE TABLE d.first (id INT PRIMARY KEY, size d.size, next INT);
    CREATE TABLE d.second (id INT PRIMARY KEY); INSERT INTO d.second VALUES (1); INSERT INTO d.first VALUES (1, 's', 1);
    ALTER TABLE d.first ADD FOREIGN KEY (next) REFERENCES d.second ON DELETE CASCADE;
    CREATE FUNCTION d.stop() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
    CREATE TRIGGER stop BEFORE INSERT OR UPDATE OF id ON d.second FOR ROW WHEN (NEW.id > 0) EXECUTE FUNCTION d.stop();
    CREATE TRIGGER idle BEFORE DELETE ON d.first FOR ROW EXECUTE FUNCTION d.stop();
    ALTER TABLE d.first DISABLE TRIGGER ALL, ADD _id INT CONSTRAINT "first:id" UNIQUE;
    CREATE INDEX own_n ON d.own (n); COMMENT ON TABLE d.own IS 'it''s';
    CREATE TABLE odd."order" ("group" INT); INSERT INTO odd."order" VALUES (1);
    CREATE TABLE d.live (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600);
    CREATE VIEW d.z AS SELECT n FROM d.own; CREATE VIEW d.a AS SELECT max(n) AS most FROM d.z;
    CREATE TOPIC d.work PARTITIONS 2 WITH (max_deliveries = 3); CREATE TOPIC d.zz_lost;
    ALTER TOPIC d.work SET (dead_letter = 'd.zz_lost');
    ALTER TOPIC d.work ADD SOURCE d.own ON INSERT WHERE word <> 'it''s' WITH (payload = 'key', causes = 'undo')`);
  const uma = await one.createUser('uma');
  await uma.all('INSERT INTO d.own SELECT n, $1 || n FROM generate_series(1, 1234) n', ["uma's "]);
  await root.all("INSERT INTO d.own VALUES (7, 'mine'); ALTER USER uma SET STORAGE LIMIT '1 kB'");
  await root.ok("ALTER TABLE d.own SET (USER_WRITES = '500 per day, 20 per minute', USER_BYTES = '2048')");

  kalam(one, 'dump', '-o', 'all.sql');
  const text = readFileSync(join(one.dir, 'all.sql'), 'utf8');
  assert.match(text, /causes = 'undo'/);
  assert.match(text, /DISABLE TRIGGER ALL.*DISABLE TRIGGER "?idle/s);
  kalam(two, '-f', join(one.dir, 'all.sql'));
  assert.equal(
    kalam(two, 'dump').replaceAll(' /* had a password */', ''),
    text.replaceAll(' /* had a password */', ''),
  );

  await two.root().all("ALTER USER 'uma' SET PASSWORD 'Long-Enough-7!'");
  const again = await two.login('uma');
  assert.deepEqual(await again.rows('SELECT count(*), sum(n), min(word) FROM d.own'), [['1234', '761995', "uma's 1"]]);
  assert.deepEqual((await again.rows('SELECT coalesce(limit_bytes, limit_writes) FROM system.quotas')).flat(), [
    '1024',
    '2048',
    '20',
    '500',
  ]);
  assert.deepEqual(await two.root().rows('SELECT * FROM d.a'), [[7]]);
  assert.equal(await two.root().value("SELECT messages FROM system.topics WHERE topic_id = 'd.work'"), '0');
  assert.equal((await two.root().sql('INSERT INTO d.second VALUES (2)')).error?.message, 'fired');

  const part = kalam(one, 'dump', 'd', '-o', '-');
  assert.ok(part.includes('d.own') && !part.includes('odd'));
  await Promise.all([one.stop(), two.stop()]);
});

test('dumps and exports never round a NUMERIC column', async () => {
  const server = await Server.start();
  const values = ['0.000000000025', `0.${'9'.repeat(38)}`, '1.50'];
  await server.root().all(`CREATE NAMESPACE d; CREATE TABLE d.t (n NUMERIC PRIMARY KEY);
    INSERT INTO d.t VALUES ${values.map((value) => `('${value}')`).join(', ')}`);
  kalam(server, 'dump', '-o', 'all.sql');
  await server.root().ok('DROP NAMESPACE d CASCADE');
  kalam(server, '-f', 'all.sql');
  kalam(server, 'export', 'd.t', 't.csv');
  assert.deepEqual(readFileSync(join(server.dir, 't.csv'), 'utf8').trim().split(/\s+/).sort(), [...values, 'n']);
  assert.throws(() => kalam(server, 'export', 'd.t', 't.parquet'), /"n" has more than 10 fractional digits/);
  await server.stop();
});

test('an export warns about a JSON null, which would not load', async () => {
  const server = await Server.start();
  await server.root().all("CREATE TABLE t (j JSONB); INSERT INTO t VALUES ('null')");
  assert.match(run(server, 'export', 't', 't.json').stderr, /null will be loaded as NULL/);
  await server.stop();
});

test('an export fails if it would omit the content of documents or files', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().all(`CREATE TABLE t (id INT PRIMARY KEY, d DOCUMENT, f FILE);
    INSERT INTO t VALUES (1, '${2n ** 62n}'), (2, NULL)`);
  await uploadOk(server.root(), "INSERT INTO t (id, f) VALUES (3, FILE('f'))", { f: 'text' });
  assert.equal(run(server, 'export', 't', 't.parquet', '--without-files').stderr, '');
  assert.throws(() => run(server, 'export', 'SELECT d FROM t', 't.json'), /documents of column "d".*--without-files/s);
  assert.throws(
    () => run(server, 'export', 'SELECT f FROM t', 't.csv'),
    /stored files of column "f".*--without-files/s,
  );
  assert.equal(run(server, 'export', 't WHERE id = 2', 't.csv').stderr, '');
});

test("an administrator's commands fail if they would omit or delete the rows of other users", async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [root, ann] = [server.root(), await server.createUser('ann')];
  await root.all(`CREATE USER TABLE app.notes (id INT PRIMARY KEY); CREATE USER TABLE app.notes2 (id INT);
    CREATE VIEW app.ids AS SELECT id FROM app.notes; INSERT INTO app.notes VALUES (1); INSERT INTO app.notes2 VALUES (3);
    CREATE USER dora WITH PASSWORD 'Long-Enough-7!' ROLE 'dba'`);
  await ann.ok('INSERT INTO app.notes VALUES (1), (2)');
  const exported = (...args: string[]) => kalam(server, 'export', ...args, '-', '--format', 'csv').replace(/\n/g, ' ');
  for (const source of ['app.notes', 'app.ids', 'app.notes WHERE id = 1', 'SELECT (SELECT max(id) FROM app.notes)']) {
    assert.throws(() => exported(source), /other users have in USER table app.notes\n.*--all-users.*--as/, source);
  }
  assert.throws(() => exported('app.notes'), /HINT: Add --all-users/);
  assert.throws(() => exported('app.ids'), /HINT: --all-users requires a query that reads the tables directly/);
  assert.throws(() => exported('app.ids', '--all-users'), /HINT: Query the table directly/);
  assert.throws(() => exported('SELECT a.id FROM app.notes a, app.notes2 b', '--all-users'), /HINT: .*_user/);
  assert.equal(exported('app.notes2'), 'id 3 ');
  assert.equal(exported('app.notes', '--as', 'root'), 'id 1 ');
  assert.equal(exported('app.notes', '--all-users'), 'id,_user 1,ann 2,ann 1,root ');
  assert.equal(exported('app.notes2', '--all-users'), 'id,_user 3,root ');
  assert.equal(exported('SELECT count(*) AS n FROM app.notes', '--all-users'), 'n 3 ');
  assert.throws(() => kalam(server, '-c', '\\copy app.notes TO stdout'), /ALL_USERS/);
  assert.equal(kalam(server, '-c', "\\copy app.notes TO stdout USER 'ann'"), '1\n2\n');

  await ann.ok('INSERT INTO app.notes2 SELECT generate_series(1, 21000)'); // more than one page
  assert.match(kalam(server, 'export', 'app.notes2', 'all.csv', '--all-users'), /^Exported 21001 rows/);
  await root.ok('DROP TABLE app.notes2');

  const dump = ['--user', 'dora', '--password', 'Long-Enough-7!', 'dump'];
  assert.throws(() => kalam(server, ...dump), /omit the rows of "root".*--without-system-rows/s);
  assert.match(kalam(server, ...dump, '--without-system-rows'), /EXECUTE AS USER 'ann'/);

  for (const sql of ['DROP NAMESPACE app', 'BEGIN; DROP NAMESPACE IF EXISTS APP; COMMIT']) {
    assert.equal((await root.fail(sql, undefined, /other accounts have rows/)).sqlstate, '2BP01');
  }
  await ann.ok('DELETE FROM app.notes WHERE TRUE');
  await root.ok('DROP NAMESPACE app');
});

test('an export of a table or a query has all its rows', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().all('CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 7)');
  assert.equal(kalam(server, '-c', 'COPY t TO STDOUT').replace(/\s/g, ''), '1234567');
  const exported = (source: string) => kalam(server, 'export', source, '-', '--format', 'csv').replace(/\s/g, '');
  assert.equal(exported('t'), 'id1234567');
  assert.equal(exported('SELECT id FROM t WHERE id < 4 ORDER BY id;'), 'id123');
});

test('a concurrent change fails a dump instead of omitting or duplicating rows', { list: 'test-long' }, async (t) => {
  const server = await Server.start({ config: { 'limits.max_result_bytes': 500_000 } });
  t.after(() => server.stop());
  await server.root().all(`CREATE TABLE a (id INT, body TEXT); CREATE TYPE mood AS ENUM ('low');
    INSERT INTO a SELECT g, repeat('x', 10000) FROM generate_series(1, 300) g; CREATE USER TABLE z (m mood)`);

  // Runs the statement while a full pipe blocks the dump inside the first table.
  async function dumpDuring(sql: string) {
    const child = spawn(cliBinary, ['-p', String(server.port), 'dump'], { env: cleanEnv(server.dir) });
    const [errors, exit] = [child.stderr.toArray(), once(child, 'close')];
    let script = '';
    let hasRun = false;
    for await (const chunk of child.stdout) {
      script += chunk;
      if (!hasRun && script.includes('xxx')) {
        hasRun = true;
        await server.root().all(sql);
      }
    }
    return (await exit)[0] === 0 ? `${script.match(/^\(\d+, /gm)!.length} rows` : (await errors).join('');
  }
  assert.equal(await dumpDuring("UPDATE a SET body = 'y' WHERE id = 1; CREATE USER 'late'"), '300 rows');
  assert.equal(await dumpDuring("UPDATE a SET body = 'y' WHERE id = 300"), '300 rows');
  for (const sql of [
    'CREATE POLICY p ON z AS RESTRICTIVE USING (false)',
    "ALTER TYPE mood RENAME VALUE 'low' TO 'sad'",
    'ALTER TABLE z RENAME TO y; CREATE USER TABLE z (m mood)',
  ]) {
    assert.match(await dumpDuring(sql), /"z" has changed during the dump/, sql);
  }
});

test("a function of a table's row follows the table, also if a default calls a function", async (t) => {
  const [one, two] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([one.stop(), two.stop()]));
  await one.root().all(`CREATE FUNCTION seven() RETURNS INT LANGUAGE sql AS 'SELECT 7';
    CREATE TABLE items (id INT PRIMARY KEY, n INT DEFAULT seven()); INSERT INTO items VALUES (1);
    CREATE FUNCTION n_of(r items) RETURNS INT LANGUAGE sql AS 'SELECT r.n';
    CREATE FUNCTION first_item() RETURNS items LANGUAGE sql AS 'SELECT * FROM items'`);
  await copyByDump(one, two, []);
  assert.equal(await two.root().value('SELECT n_of(items) FROM items'), 7);
});

// Copies rows that have the given [type, expression] pairs, in a SHARED table and in USER tables.
async function assertCopiesRow(t: TestContext, values: string[][], config = {}): Promise<void> {
  const [one, two] = await Promise.all([Server.start({ config }), Server.start()]);
  t.after(() => Promise.all([one.stop(), two.stop()]));
  const columns = values.map(([type], i) => `c${i} ${type}`);
  await one.root().all(`CREATE USER 'eve'; CREATE TYPE mood AS ENUM ('reasonably good');
    CREATE TABLE team (id INT, ${columns});
    CREATE USER TABLE own (id TEXT PRIMARY KEY, ${columns}, present BOOLEAN GENERATED ALWAYS AS (c0 IS NOT NULL) STORED);
    CREATE POLICY visible ON own AS RESTRICTIVE USING (true)`);
  const on = (table: string, sql: string) => (table === 'own' ? `EXECUTE AS USER 'eve' (${sql})` : sql);
  for (const table of ['team', 'own']) {
    const large = `(id, ${values.map((_, i) => `c${i}`)}) SELECT '2', ${values.map(([, value]) => value)}`;
    for (const rest of ["(id) VALUES ('1')", large, "(id) VALUES ('3')"]) {
      await one.root().ok(on(table, `INSERT INTO ${table} ${rest}`));
    }
  }

  await copyByDump(one, two, []);
  const digests = (table: string) => `SELECT id, ${values.map((_, i) => `md5(c${i}::TEXT)`)} FROM ${table} ORDER BY id`;
  for (const sql of [digests('team'), on('own', digests('own')), 'SELECT count(*) FROM system.tables']) {
    assert.deepEqual(await two.root().rows(sql), await one.root().rows(sql));
  }
}

test('a dump has rows that exceed the limits of a response and of a statement', { list: 'test-long' }, (t) =>
  assertCopiesRow(
    t,
    [
      ['TEXT CHECK (length(c0) = 900000)', "repeat('€''\\', 300000)"],
      ['BYTES', "decode(repeat('00ff', 70000), 'hex')"],
      ['JSONB', "to_jsonb(repeat('x', 300000))"],
      ['JSON', "('[1.10,' || repeat(' ', 300000) || '2]')::JSON"],
      ['mood[]', "string_to_array(repeat('reasonably good,', 20000) || 'reasonably good', ',')::mood[]"],
      ['TEXT', "''"],
      ['TEXT', 'NULL'],
      ['EMBEDDING(2)', "'[1,2]'"],
      ['TIMESTAMPTZ', "'2026-01-31 10:00+02'"],
      ['DECIMAL(5, 2)', '-1.5'],
      ['mood', "'reasonably good'"],
      ['INET', "'10.0.0.1'"],
    ],
    { 'limits.max_result_bytes': 500_000 },
  ),
);

for (const [name, values] of Object.entries({
  'control characters': [['TEXT', 'repeat(chr(1), 16000000)']],
  bytes: [['BYTES', "decode(repeat('ff', 16000000), 'hex')"]],
  'many columns': Array(1000).fill(['TEXT', 'repeat(chr(39), 2000)']),
})) {
  test(`a dump has a very large row of ${name}`, { list: 'qualify' }, (t) => assertCopiesRow(t, values));
}

test('a dump has the content of documents, including those that rules hide', async () => {
  const server = await Server.start();
  const [ada, backend] = await Promise.all([server.createUser('ada'), server.createUser('backend', 'service')]);
  const key = "it's ü/?;";
  const send = (user: typeof ada, table: string, method: string, query: string, body?: string) =>
    fetch(`${server.url}/v1/streams/_documents/d.${table}/content/${encodeURIComponent(key)}?${query}`, {
      method,
      body,
      headers: { authorization: `Bearer ${user.token}` },
    });
  async function read(table: string, offset = '-1'): Promise<string> {
    const page = await send(ada, table, 'GET', `offset=${offset}`);
    assert.equal(page.status, 200);
    const text = Buffer.from(await page.arrayBuffer()).toString('latin1');
    const next = page.headers.get('stream-next-offset')!;
    return page.headers.has('stream-up-to-date') ? text : text + (await read(table, next));
  }

  const columns = '(content DOCUMENT, id TEXT PRIMARY KEY, padding TEXT)';
  await server.root().all(`CREATE NAMESPACE d; CREATE USER TABLE d.own ${columns};
    CREATE USER TABLE d.hidden ${columns}; CREATE TABLE d.team ${columns}; CREATE POLICY open ON d.team USING (true)`);
  for (const table of ['own', 'team', 'hidden']) {
    await ada.ok(`INSERT INTO d.${table} (id) VALUES ($1), ('empty')`, [key]);
    const offset = (await send(ada, table, 'POST', '', 'old')).headers.get('stream-next-offset');
    assert.equal((await send(ada, table, 'PUT', `snapshot=${offset}`, '\0snapshot\n')).status, 204);
  }
  await ada.ok("UPDATE d.own SET padding = repeat('x', 600000) WHERE id = $1", [key]);
  for (const letter of 'abc') await send(ada, 'own', 'POST', '', letter.repeat(700_000));
  const hidden = await read('hidden');
  await server.root().ok('CREATE POLICY nothing ON d.hidden AS RESTRICTIVE USING (false)');
  const expected = (await read('own')) + (await read('team'));
  assert.ok(expected.length > 2_100_000);
  assert.equal((await send(backend, 'own', 'GET', 'user_id=ada')).status, 400);
  const call = "SELECT kalam_document_bytes('d', 'hidden', 1, 0, 1)";
  for (const user of [ada, backend]) {
    await assert.rejects(user.ok(call), /only in an administrator's dump/);
    await assert.rejects(user.all(`BEGIN READ ONLY; ${call}; COMMIT\n/* kalam: complete */`), /administrator's dump/);
  }

  assert.doesNotMatch(run(server, 'dump', '-o', 'all.sql').stderr, /omits document/);
  await server.root().ok('DROP NAMESPACE d CASCADE');
  kalam(server, '-f', 'all.sql');
  assert.ok((await read('own')) + (await read('team')) === expected);
  assert.equal((await send(ada, 'hidden', 'GET', '')).status, 404);
  await server.root().ok('ALTER POLICY nothing ON d.hidden USING (true)');
  assert.equal(await read('hidden'), hidden);
  await server.stop();
});

test('the dump of one namespace names the other namespaces that it needs', async () => {
  const server = await Server.start();
  await server.root().all(`${[...'abcdefn'].map((name) => `CREATE NAMESPACE ${name};`).join('')}
    CREATE TABLE a.t (id INT); CREATE VIEW n.v AS SELECT id FROM a.t JOIN a.t u USING (id), pg_class;
    CREATE TYPE b.mood AS ENUM ('low'); CREATE VIEW n.w AS SELECT 'low'::b.mood::TEXT AS mood;
    CREATE FUNCTION c.f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TABLE n.t (id INT); CREATE TRIGGER g BEFORE INSERT ON n.t FOR ROW EXECUTE FUNCTION c.f();
    CREATE TOPIC d.lost; CREATE TOPIC n.work WITH (max_deliveries = 3, dead_letter = 'd.lost');
    CREATE TABLE e.t (id INT); ALTER TOPIC n.work ADD SOURCE e.t ON INSERT;
    CREATE TOPIC f.out; CREATE CONNECTOR n.c FROM TOPIC f.out TO WEBHOOK 'https://a.example/' WITH (paused = true)`);
  const needed = (...args: string[]) => run(server, 'dump', ...args).stderr.match(/(?<=load namespace )\w+/g) ?? [];
  assert.deepEqual(needed('n').sort(), [...'abcdef']);
  assert.deepEqual([...needed('e'), ...needed()], []);
  await server.stop();
});

describe('a loaded dump', () => {
  let one: Server, two: Server, script: string, omitted: string;
  const same = async (sql: string, count: number) => {
    const expected = await one.root().rows(sql);
    assert.equal(expected.length, count, sql);
    assert.deepEqual(await two.root().rows(sql), expected, sql);
  };

  before(async () => {
    [one, two] = await Promise.all([Server.start(), Server.start()]);
    const root = one.root();
    const eve = await one.createUser('eve');
    await root.all(`CREATE NAMESPACE n; ALTER NAMESPACE n SET OPTIONS (team = 'it''s', size = 2);
      CREATE USER 'left'; DROP USER 'left'; CREATE USER 'vip'; ALTER USER vip SET STORAGE LIMIT NONE;
      CREATE TABLE n.t (id SERIAL PRIMARY KEY, f FILE); INSERT INTO n.t (f) VALUES (NULL), (NULL);
      DELETE FROM n.t WHERE id = 2;
      CREATE TABLE n.loose (a SERIAL); ALTER TABLE n.loose ALTER a DROP NOT NULL; INSERT INTO n.loose VALUES (NULL);
      ALTER SEQUENCE n.loose_a_seq START 7 INCREMENT 3 RESTART;
      CREATE VIEW n.v1 AS SELECT id FROM n.t; USE n; CREATE VIEW v2 AS SELECT id FROM t;
      CREATE OR REPLACE VIEW v1 AS SELECT id FROM v2;
      CREATE FUNCTION top() RETURNS int STABLE LANGUAGE sql AS 'SELECT max(id) FROM n.v1';
      CREATE VIEW b AS SELECT top() AS id;
      CREATE FUNCTION again() RETURNS int STABLE LANGUAGE sql AS 'SELECT max(id) FROM n.b';
      CREATE VIEW a AS SELECT again() AS id;
      CREATE USER TABLE emptied (id INT GENERATED ALWAYS AS IDENTITY (START WITH 5 INCREMENT BY 5));
      CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT); CREATE USER TABLE keyless (body TEXT);
      CREATE USER TABLE hidden (id INT PRIMARY KEY);
      CREATE TOPIC n.alerts WITH (retention_seconds = 0)`);
    await eve.all(`INSERT INTO n.emptied DEFAULT VALUES; DELETE FROM n.emptied WHERE true;
      INSERT INTO n.keyless VALUES ('a'), ('a'); INSERT INTO n.hidden VALUES (1), (2);
      INSERT INTO n.notes VALUES (1, repeat('x', 2000))`);
    await eve.ok('INSERT INTO n.notes VALUES (2, $1)', ['a\rb\\']);
    await root.all(`CREATE TABLE dba.mine (id INT); INSERT INTO dba.mine VALUES (1);
      CREATE TABLE n.signed (author TEXT CHECK (author = current_user)); CREATE POLICY open ON n.signed USING (true);
      CREATE USER TABLE n.full (id SERIAL); INSERT INTO n.full VALUES (0);
      CREATE TABLE n.long (id INT PRIMARY KEY, d DOCUMENT, p TEXT); INSERT INTO n.long VALUES (1, '${2n ** 62n}', NULL);
      UPDATE n.long SET p = repeat('x', 600000) WHERE id = 1`);
    await eve.all("INSERT INTO n.signed VALUES ('eve'); INSERT INTO n.full VALUES (DEFAULT), (DEFAULT), (DEFAULT)");
    await root.ok('ALTER SEQUENCE n.full_id_seq MAXVALUE 2');
    await root.all(`ALTER USER eve SET STORAGE LIMIT '1 kB';
      CREATE POLICY some_rows ON n.hidden AS RESTRICTIVE USING (id = 1); REVOKE ALL ON n.keyless FROM authenticated;
      CREATE CONNECTOR n.z FROM TABLE n.t TO WEBHOOK 'https://a.example/hush?token=hush'
        WITH (paused = true, concurrency = 2, headers = '{"X-Key": "hush"}', dead_letter = 'n.alerts');
      ALTER TOPIC n.z DROP SOURCE n.t ON DELETE;
      CREATE CONNECTOR n.a FROM TOPIC n.z TO KAFKA '127.0.0.1:1' WITH (paused = true, topic = 'out');
      CREATE CONNECTOR n.b FROM KAFKA '127.0.0.1:1' TO TOPIC n.alerts WITH (paused = true, topic = 'in');
      CREATE TOPIC n.idle; CREATE CONNECTOR n.c FROM TOPIC n.idle TO WEBHOOK 'https://a.example/'`);
    assert.match((await eve.fail('SELECT * FROM kalam_definitions()')).message, /requires the role dba/);

    omitted = run(one, 'dump', '-o', 'all.sql').stderr;
    script = readFileSync(join(one.dir, 'all.sql'), 'utf8');
    kalam(two, '-f', join(one.dir, 'all.sql'));
  });
  after(() => Promise.all([one.stop(), two.stop()]));

  test('has views that read newer views by unqualified names', () => same('SELECT * FROM n.v1', 1));

  test('has views that read views through functions', () => same('SELECT * FROM n.a', 1));

  test('has the tables in the namespace dba', () => same('SELECT id FROM dba.mine', 1));

  test('has the document id of a long row', () => same('SELECT id FROM n.long WHERE d IS NOT NULL', 1));

  test('has a check that depends on the session, and the rows that have passed it', async () => {
    await same('SELECT author FROM n.signed', 1);
    await same('SHOW CREATE TABLE n.signed', 1);
    assert.match((await two.root().fail("INSERT INTO n.signed VALUES ('eve')")).message, /check constraint/);
  });

  test('has an exhausted sequence for a position beyond the maximum', async () => {
    assert.match((await two.root().fail("EXECUTE AS USER 'eve' (SELECT nextval('n.full_id_seq'))")).message, /maximum/);
  });

  test('has the options of namespaces and topics', async () => {
    await same("SELECT options FROM system.namespaces WHERE name = 'n'", 1);
    await same('SELECT topic_id, partitions, retention_seconds, routes FROM system.topics ORDER BY 1', 3);
  });

  test('does not reuse the ids of deleted rows', async () => {
    await same("SELECT nextval(pg_get_serial_sequence('n.t', 'id'))", 1);
    await same("EXECUTE AS USER 'eve' (SELECT nextval(pg_get_serial_sequence('n.emptied', 'id')))", 1);
  });

  test('has serial columns that were altered', async () => {
    await same('INSERT INTO n.loose VALUES (DEFAULT), (DEFAULT), (NULL) RETURNING a', 3);
    await same("SELECT attidentity FROM pg_attribute WHERE attrelid = 'n.loose'::regclass", 1);
  });

  test('has all rows, including those that rules hide from their user', async () => {
    for (const column of ['id FROM n.hidden', 'body FROM n.keyless', 'body FROM n.notes']) {
      await same(`EXECUTE AS ALL USERS (SELECT _user, ${column} ORDER BY 2)`, 2);
    }
  });

  test('has the storage limits of users', async () => {
    await same('SELECT user_id, limit_bytes FROM system.quotas', 1);
    assert.match(script, /'vip' SET STORAGE LIMIT NONE/);
  });

  test('has paused connectors without their secrets', async () => {
    const target = "SELECT target FROM system.connectors WHERE name = 'z'";
    assert.match(String(await two.root().value(target)), /https:\/\/a\.example\/$/);
    await one.root().ok("ALTER CONNECTOR n.z SET (url = 'https://a.example/')");
    await same('SELECT name, source, target, options::JSONB FROM system.connectors ORDER BY 1', 4);
    assert.deepEqual(await two.root().rows('SELECT DISTINCT state FROM system.connectors'), [['paused']]);
    assert.doesNotMatch(script, /hush|whsec_/);
  });

  test('comes with a list of omissions and warnings', () => {
    assert.match(omitted, /URL path.*Load it as root/s);
    assert.match(omitted, /passwords.*dropped users.*files of column n\.t\.f.*topic n\.alerts.*URL query.* n\.z/s);
    assert.match(omitted, /connector n\.b, which will start at the earliest message/);
  });
});
