// Tests how restores interact with migrations, views, connectors and live queries.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';
import { Receiver } from '../lib/webhooks.js';

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start({ config: { 'live.reevaluate_min_interval_ms': 1 } });
  root = server.root();
  ann = await server.createUser('ann');
});
after(() => server.stop());

/** Runs a job, and returns its message or its error. */
async function run(sql: string, status = 'completed'): Promise<string> {
  const job = await awaitJob(root, jobOf(await root.message(sql))!);
  assert.equal(job.status, status, JSON.stringify(job));
  return String(status === 'failed' ? job.exception_trace : job.message);
}

test('live results are correct after each kind of restore', async () => {
  await root.all(`CREATE USER TABLE l.own (id INT PRIMARY KEY); CREATE TABLE l.common (id INT PRIMARY KEY);
    CREATE POLICY see ON l.common USING (id > 0)`);
  const tables = ['l.own', 'l.common'];
  const write = (sql: string) => ann.all(tables.map((table) => sql.replaceAll('@', table)).join(';'));
  await write('INSERT INTO @ SELECT generate_series(1, 50)');
  await run("BACKUP DATABASE TO 'live'");
  const queries = tables.flatMap((table) => [
    `SELECT id, _seq FROM ${table}`,
    `SELECT id FROM ${table} ORDER BY id DESC LIMIT 3`,
    `SELECT count(*) AS n FROM ${table}`,
  ]);
  const watcher = await Watcher.open(ann, queries);

  const kinds = ['TABLE l.common', "TABLE l.own FOR USER 'ann'", "USER 'ann'", "USER 'a%'", 'DATABASE l', 'DATABASE'];
  for (const [i, kind] of kinds.entries()) {
    await write(`DELETE FROM @ WHERE id > 45; INSERT INTO @ VALUES (${100 + i})`);
    await watcher.check(`the writes before ${kind}`);
    await run(`RESTORE ${kind} FROM 'live'`);
    await watcher.check(kind);
    await write('INSERT INTO @ VALUES (200)');
    await watcher.check(`an insert after ${kind}`);
    const maintained = "SELECT count(*) FROM system.live WHERE maintenance IN ('rows', 'aggregate')";
    assert.equal(await root.value(maintained), '4', kind);
  }
  await watcher.socket.close();
});

test('a restore in place changes no table if a column was rewritten', async () => {
  await root.all('CREATE USER TABLE m.a (id INT); CREATE USER TABLE m.orders (id INT PRIMARY KEY, price INT)');
  await ann.ok('INSERT INTO m.orders VALUES (1, 12)');
  await run("BACKUP DATABASE TO 'euros'");
  await root.ok('ALTER TABLE m.orders ALTER COLUMN price TYPE INT USING price * 100');
  await ann.ok('INSERT INTO m.a VALUES (1)');
  for (const kind of ["TABLE m.orders FOR USER 'ann'", "USER 'ann'", "USER 'a%'"]) {
    assert.match(await run(`RESTORE ${kind} FROM 'euros'`, 'failed'), /m\.orders was rewritten.*INTO/);
  }
  await run("RESTORE TABLE m.orders FROM 'euros' INTO m.euros");
  await run("BACKUP DATABASE m TO 'cents'");
  await run("RESTORE USER 'ann' FROM 'cents'");
  assert.deepEqual(await ann.rows('SELECT o.price, e.price FROM m.orders o, m.euros e, m.a'), [[1200, 12]]);
});

test('a restore in place skips a check that reads tables', async () => {
  await root.all(`CREATE TABLE k.sizes (n INT PRIMARY KEY); INSERT INTO k.sizes VALUES (1), (2);
    CREATE FUNCTION k.is_size(i INT) RETURNS BOOLEAN LANGUAGE sql STABLE SECURITY DEFINER AS $$
      SELECT EXISTS (SELECT FROM k.sizes WHERE n = i) $$;
    GRANT EXECUTE ON FUNCTION k.is_size TO authenticated;
    CREATE USER TABLE k.shirts (n INT CHECK (k.is_size(n)))`);
  await ann.ok('INSERT INTO k.shirts VALUES (1)');
  await run("BACKUP DATABASE k TO 'shirts'");
  await ann.ok('UPDATE k.shirts SET n = 2 WHERE TRUE');
  await run("RESTORE USER 'ann' FROM 'shirts'");
  assert.deepEqual(await ann.rows('SELECT n FROM k.shirts'), [[1]]);
  assert.equal((await ann.sql('INSERT INTO k.shirts VALUES (3)')).error?.sqlstate, '23514');
});

test('a restore in place rejects a backup with a migration that was rolled back', async () => {
  const migrations = {
    scaled: 'ALTER p TYPE INT USING p * 100',
    widened: 'ALTER p TYPE BIGINT USING p * 100',
    replaced: 'DROP p, ADD p INT DEFAULT 1200',
  };
  const tables = Object.keys(migrations);
  await root.all(
    tables.map((name) => `CREATE TABLE b.${name} (id INT, p INT); INSERT INTO b.${name} VALUES (1, 12)`).join(';'),
  );
  await run("BACKUP DATABASE b TO 'before'");
  for (const [name, migration] of Object.entries(migrations)) {
    await root.ok(`ALTER TABLE b.${name} ${migration}`);
  }
  await run("BACKUP DATABASE b TO 'after'");
  await run("RESTORE DATABASE b FROM 'before'");
  for (const name of tables) {
    assert.match(await run(`RESTORE TABLE b.${name} FROM 'after'`, 'failed'), /column "p".*INTO/);
    assert.equal(await root.value(`SELECT p FROM b.${name}`), 12);
  }
  await root.ok(`ALTER TABLE b.scaled ${migrations.scaled}`);
  await run("RESTORE TABLE b.scaled FROM 'after'");
});

test('a recreated table must not have conversions that the backup lacks', async () => {
  const create = 'CREATE TABLE r.t (p INT)';
  const scale = (factor: number) => `ALTER TABLE r.t ALTER p TYPE INT USING p * ${factor}`;
  await root.all(`${create}; INSERT INTO r.t VALUES (12); ${scale(100)}`);
  await run("BACKUP DATABASE r TO 'recreated'");
  for (const steps of [[], [create], [create, scale(100)]]) {
    await root.all(['DROP TABLE r.t', ...steps].join(';'));
    await run("RESTORE TABLE r.t FROM 'recreated'");
    assert.equal(await root.value('SELECT p FROM r.t'), 1200);
  }
  for (const factors of [[10], [100, 10], [100, 100]]) {
    await root.all(['DROP TABLE r.t', create, ...factors.map(scale)].join(';'));
    assert.match(await run("RESTORE TABLE r.t FROM 'recreated'", 'failed'), /r\.t was rewritten/);
  }
});

test('a restore in place computes the columns that were added', async () => {
  await root.all('CREATE USER TABLE n.t (p INT); CREATE DOMAIN n.positive AS INT DEFAULT 3 CHECK (VALUE > 0)');
  await ann.ok('INSERT INTO n.t VALUES (1), (2)');
  await run("BACKUP DATABASE n TO 'added'");
  await root.ok(`ALTER TABLE n.t ADD u UUID DEFAULT gen_random_uuid(), ADD s SERIAL,
    ADD g INT GENERATED ALWAYS AS (p * 2) STORED, ADD d n.positive, ADD e n.positive DEFAULT 4, ADD cents INT`);
  const restore = "RESTORE USER 'ann' FROM 'added'";
  await run(restore);
  const totals = await ann.rows('SELECT count(DISTINCT u), count(DISTINCT s), sum(g), sum(d), sum(e) FROM n.t');
  assert.deepEqual(totals, [['2', '2', '6', '6', '8']]);

  await root.ok('ALTER TABLE n.t ALTER cents TYPE INT USING p * 100');
  assert.match(await run(restore, 'failed'), /"cents" of table n\.t was rewritten/);
  await root.ok('ALTER TABLE n.t ALTER u DROP DEFAULT');
  assert.match(await run(restore, 'failed'), /"u" of table n\.t has lost the default/);
});

test('a restore fails if it would break a definition in another namespace', async () => {
  await root.all(`CREATE TABLE v.t (id INT); CREATE NAMESPACE w; CREATE VIEW w.ids AS SELECT id FROM v.t;
    CREATE FUNCTION v.f() RETURNS int RETURN (SELECT max(id) FROM v.t)`);
  await run("BACKUP DATABASE v TO 'views'");
  await root.all(`ALTER TABLE v.t ADD COLUMN n INT; CREATE VIEW v.own AS SELECT n FROM v.t;
    CREATE OR REPLACE FUNCTION v.f() RETURNS int RETURN (SELECT max(n) FROM v.t)`);
  for (const [object, body] of [
    ['view w.x', ' AS SELECT n FROM v.t'],
    ['function w.f', '() RETURNS int RETURN (SELECT max(n) FROM v.t)'],
  ]) {
    await root.ok(`CREATE ${object}${body}`);
    assert.match(await run("RESTORE DATABASE v FROM 'views'", 'failed'), new RegExp(`${object} depends on`));
    await root.ok(`DROP ${object}`);
  }
  await run("RESTORE DATABASE v FROM 'views'");
  await root.ok('SELECT id, v.f() FROM w.ids');
});

test('connectors receive a restore in place, and workers do not', async (t) => {
  const receiver = await Receiver.start(t);
  await root.ok('CREATE USER TABLE c.notes (id INT PRIMARY KEY)');
  await ann.ok('INSERT INTO c.notes VALUES (1)');
  await run("BACKUP DATABASE c TO 'notes'");
  await ann.ok('UPDATE c.notes SET id = 2 WHERE TRUE');
  await root.all(`CREATE CONNECTOR c.mirror FROM TABLE c.notes TO WEBHOOK '${receiver.url}' WITH (private = true);
    CREATE TOPIC c.jobs; ALTER TOPIC c.jobs ADD SOURCE c.notes ON INSERT;
    CREATE TOPIC c.copy; ALTER TOPIC c.copy ADD SOURCE c.notes ON INSERT WITH (causes = 'restore')`);

  assert.doesNotMatch(await run("RESTORE TABLE c.notes FOR USER 'ann' FROM 'notes'"), /connector/);
  const events = (await receiver.until(2)).map(({ type, data }) => `${type} ${data.cause}`);
  assert.deepEqual(events.sort(), ['c.notes.delete restore', 'c.notes.insert restore']);
  const causes = async (topic: string) =>
    (await root.objects(`CONSUME FROM ${topic} FROM EARLIEST`)).map((m) => m.cause);
  assert.deepEqual([await causes('c.jobs'), await causes('c.copy')], [[], ['restore']]);
  assert.match(await run("RESTORE DATABASE c FROM 'notes'"), /not sent to 1 connector\(s\), including c\.mirror/);
});
