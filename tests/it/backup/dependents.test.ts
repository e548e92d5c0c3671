// Tests how restores interact with migrations, views, connectors and live queries.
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
