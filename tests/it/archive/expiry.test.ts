// Tests that deleted, overwritten and dropped values leave the query results and then the files, without a statement.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { adjustableClock } from '../lib/clock.js';
import { checkData, compact, flush } from '../lib/cold.js';
import { filesBelow, uploadOk } from '../lib/files.js';
import { seeded } from '../lib/random.js';
import { Server, type StartOptions } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { test } from '../lib/test.js';
import { newMarker, tracesOf } from '../lib/traces.js';
import { workOf } from '../lib/work.js';

const random = seeded('expiry');
const markers = (n: number) => Array.from({ length: n }, () => newMarker(random));

async function start(schema: string, options: StartOptions = {}) {
  const clock = adjustableClock();
  const server = await Server.start({ ...options, env: { ...clock.env, ...options.env } });
  const root = server.root();
  await root.all(schema);
  const pass = async (days: number) => {
    for (let day = 0; day < days; day++) await clock.advance({ days: 1 }, server);
  };
  const remaining = (values: string[]) => Object.keys(tracesOf(values, server.dataDir)).sort();
  const segments = () => filesBelow(server.dataDir).filter((path) => path.endsWith('.parquet'));
  const scrubs = async () =>
    Number(
      await root.value("SELECT count(*) FROM system.jobs WHERE job_type = 'expire' AND message LIKE '%scrubbed%'"),
    );
  return { server, root, clock, pass, remaining, segments, scrubs, [Symbol.asyncDispose]: () => server.stop() };
}

test('every copy of a removed value is gone a week after its retention', async () => {
  await using db = await start(`
    CREATE USER TABLE own (id INT PRIMARY KEY, tag TEXT UNIQUE, body TEXT, scan FILE) WITH (HISTORY = '3 days');
    CREATE TABLE common (id INT PRIMARY KEY, tag TEXT UNIQUE, body TEXT, scan FILE)`);
  const [removed, kept] = [[] as string[], [] as string[]];
  for (const table of ['own', 'common']) {
    await db.root.ok(`INSERT INTO ${table} (id, body) SELECT g, 'filler' FROM generate_series(100, 500) g`);
    const values = markers(14);
    for (const id of [0, 1, 2, 3, 4, 5]) {
      await db.root.ok(`INSERT INTO ${table} (id, tag, body) VALUES ($1, $2, $3)`, [id, values[id], values[id + 6]]);
      if (id === 2) await flush(db.root, `default.${table}`);
    }
    await uploadOk(db.root, `INSERT INTO ${table} (id, scan) VALUES (6, FILE("f"))`, {
      f: new File([values[12]!], `${values[13]}.txt`),
    });
    await db.root.ok(`CREATE INDEX ON ${table} USING text (body)`);
    await db.root.ok(`DELETE FROM ${table} WHERE id IN (0, 3, 6)`);
    await db.root.ok(`UPDATE ${table} SET tag = NULL, body = 'new' WHERE id IN (1, 4)`);
    values.forEach((value, i) => (i < 12 && i % 3 === 2 ? kept : removed).push(value));
  }
  assert.deepEqual(db.remaining(removed), removed.toSorted());

  await db.pass(6);
  assert.equal(await db.root.value('SELECT count(*) FROM own WHERE _deleted = TRUE'), '3');
  await db.server.kill();
  await db.server.start();
  await db.pass(8);
  assert.deepEqual(tracesOf(removed, db.server.dataDir), {});
  assert.deepEqual(db.remaining(kept), kept.toSorted());
  assert.equal(await db.root.value(`SELECT id FROM common WHERE body @@ '${kept.at(-1)}'`), 5);
  await db.server.stop();
  assert.match(checkData(db.server.dataDir), /no problems/);
});

test('an expired deletion is invisible at once, and STORAGE COMPACT removes its only file', async () => {
  await using db = await start(`CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    INSERT INTO notes VALUES (1, 'archived'), (2, 'hot'); DELETE FROM notes WHERE id = 1`);
  await flush(db.root, 'default.notes');
  await db.root.ok('DELETE FROM notes WHERE id = 2');
  const deleted = async () => (await db.root.rows('SELECT body FROM notes WHERE _deleted = TRUE ORDER BY id')).flat();
  db.clock.set(167);
  assert.deepEqual(await deleted(), ['archived', 'hot']);
  db.clock.set(168.01);
  await db.server.renewLogins(db.clock.now());
  assert.deepEqual(await deleted(), []);
  await compact(db.root, 'default.notes');
  assert.deepEqual(db.segments(), []);
});

test('a deletion by key keeps its values while its segment is rewritten for an older one', async () => {
  await using db = await start(`CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT)
    WITH (DELETED_RETENTION_HOURS = 480, FLUSH_POLICY = 'rows:100000');
    INSERT INTO notes SELECT g, 'note ' || g FROM generate_series(1, 10) g`);
  await flush(db.root, 'default.notes');
  const original = db.segments();
  await db.root.ok('DELETE FROM notes WHERE id = 1');
  await db.pass(15);
  assert.deepEqual(db.segments(), original);
  await db.root.ok('DELETE FROM notes WHERE id = 2');
  await db.pass(12);
  assert.notDeepEqual(db.segments(), original);
  assert.deepEqual(await db.root.rows('SELECT id, body FROM notes WHERE _deleted = TRUE'), [[2, 'note 2']]);
  assert.equal(await db.root.value('SELECT count(*) FROM notes'), '8');
});

test('a segment that changes daily is rewritten at most every five days, and a half dead one before it is due', async () => {
  await using db = await start(`
    CREATE TABLE busy (id INT PRIMARY KEY, n INT) WITH (DELETED_RETENTION_HOURS = 1, FLUSH_POLICY = 'rows:100000');
    CREATE TABLE halved (id INT PRIMARY KEY, n INT) WITH (DELETED_RETENTION_HOURS = 8760, FLUSH_POLICY = 'rows:100000');
    INSERT INTO busy SELECT g, 0 FROM generate_series(0, 99) g; INSERT INTO halved SELECT id, n FROM busy`);
  await flush(db.root, 'default.busy');
  await flush(db.root, 'default.halved');
  await db.root.ok('UPDATE halved SET n = 1 WHERE id < 50');
  const seen = new Set(db.segments());
  for (let day = 0; day < 15; day++) {
    await db.root.ok('UPDATE busy SET n = 1 WHERE id = $1', [day]);
    await db.pass(1);
    for (const path of db.segments()) seen.add(path);
  }
  const files = (table: string) => [...seen].filter((path) => path.includes(table)).length;
  assert.deepEqual([files('busy'), files('halved')], [1 + 3, 1 + 1]);
});

test('the values of dropped columns, tables and indexes, and of cleared topics, go away', async () => {
  const [cold, hot, table, message, kept] = markers(5) as [string, string, string, string, string];
  await using db = await start(`CREATE USER TABLE notes (id INT PRIMARY KEY, secret TEXT UNIQUE, body TEXT);
    CREATE TABLE old (body TEXT PRIMARY KEY); CREATE TOPIC default.news; INSERT INTO notes VALUES (1, '${cold}', 'a')`);
  await flush(db.root, 'default.notes');
  await db.root.all(`INSERT INTO notes VALUES (2, '${hot}', '${kept}'); INSERT INTO old VALUES ('${table}');
    PUBLISH TO default.news VALUE '"${message}"'`);
  await db.server.restart();
  assert.equal(db.remaining([cold, hot, table, message]).length, 4);
  for (const sql of ['ALTER TABLE notes DROP COLUMN secret', 'DROP TABLE old', 'CLEAR TOPIC default.news'])
    await db.root.ok(sql);
  await db.pass(8);
  assert.deepEqual(Object.keys(tracesOf([cold, hot, table, message, kept], db.server.dataDir)), [kept]);
  assert.deepEqual(await db.root.rows('SELECT id, body FROM notes ORDER BY id'), [
    [1, 'a'],
    [2, kept],
  ]);
});

test('a restored table loses the values of a column that was dropped before the backup', async () => {
  const [dropped, kept] = markers(2) as [string, string];
  await using db = await start(`CREATE USER TABLE notes (id INT PRIMARY KEY, secret TEXT, body TEXT);
    INSERT INTO notes VALUES (1, '${dropped}', '${kept}'); ALTER TABLE notes DROP COLUMN secret`);
  for (const sql of [`BACKUP DATABASE TO 'backups/all'`, `RESTORE TABLE notes FROM 'backups/all' INTO restored`]) {
    await db.root.ok(sql);
    await settle(db.server);
  }
  await db.root.ok('DROP TABLE notes');
  rmSync(join(db.server.dir, 'backups'), { recursive: true });
  await db.pass(8);
  assert.deepEqual(db.remaining([dropped, kept]), [kept]);
});

test('partitions without segments cost no check after a restore, and no scan after a large update', async () => {
  const [users, rows] = [200, 12_000];
  await using db = await start(
    `${Array.from({ length: users }, (_, i) => `CREATE USER 'u${i}'`).join(';')};
    CREATE USER TABLE notes (id INT PRIMARY KEY);
    EXECUTE AS ALL USERS (INSERT INTO notes SELECT 1 WHERE CURRENT_USER LIKE 'u%');
    CREATE TABLE large (id INT PRIMARY KEY, n INT); INSERT INTO large SELECT g, 0 FROM generate_series(1, ${rows}) g`,
    { config: { 'flush.check_interval_seconds': 0 } },
  );
  const keysOfNextDay = async (sql: string) => {
    await db.root.ok(sql);
    await db.clock.advance({ minutes: 5 }, db.server);
    return (await workOf(db.server, () => db.clock.advance({ hours: 25 }, db.server))).keys;
  };
  const idle = await keysOfNextDay(`BACKUP DATABASE TO 'backups/all'`);
  const restored = await keysOfNextDay(`RESTORE TABLE notes FROM 'backups/all' INTO restored`);
  const updated = await keysOfNextDay('UPDATE large SET n = 1 WHERE TRUE');
  assert.equal(await db.root.value('EXECUTE AS ALL USERS (SELECT count(*)::int FROM restored)'), users);
  assert.ok(restored < idle + users, `${restored} keys after the restore, and ${idle} before it`);
  assert.ok(updated < idle + rows / 2, `${updated} keys after the update, and ${idle} before it`);
});

test('nothing is rewritten while nothing expires, and PURGE_WITHIN shortens the delay', async () => {
  const [value] = markers(1) as [string];
  await using db = await start(`CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT)
    WITH (DELETED_RETENTION_HOURS = 24, PURGE_WITHIN = '30 days'); INSERT INTO notes VALUES (1, '${value}'), (2, 'b')`);
  await flush(db.root, 'default.notes');
  const original = db.segments();
  await db.pass(6);
  assert.deepEqual([db.segments(), await db.scrubs()], [original, 0]);

  await db.root.ok("UPDATE notes SET body = 'new' WHERE id = 1");
  await db.root.ok("ALTER TABLE notes SET (PURGE_WITHIN = '1 day')");
  assert.match(String(await db.root.rows('SHOW CREATE TABLE notes')), /PURGE_WITHIN = '1 day'/);
  for (let hours = 0; hours < 48; hours += 3) await db.clock.advance({ hours: 3 }, db.server);
  assert.deepEqual(db.remaining([value]), []);
  for (const invalid of ["'12 hours'", "'36 hours'", "'1 month'", "'366 days'", '7']) {
    await db.root.fail(`ALTER TABLE notes SET (PURGE_WITHIN = ${invalid})`, undefined, /whole number of days/);
  }
});

test('system.problems reports a rewrite that keeps failing, until it succeeds', async () => {
  await using db = await start(
    "CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT); INSERT INTO notes VALUES (1, 'a'), (2, 'b'), (3, 'c')",
    { env: { KALAMDB_FAULT: 'purge.rewrite:1+' } },
  );
  await flush(db.root, 'default.notes');
  await db.root.ok("UPDATE notes SET body = 'new' WHERE id = 1");
  const problems = () => db.root.rows("SELECT subject, message FROM system.problems WHERE problem = 'purge_overdue'");
  await db.pass(7);
  assert.deepEqual(await problems(), []);
  await db.pass(7);
  assert.match(String(await problems()), /^archive,Expired values remain in the archive: table default.notes: /);
  db.server.arm('');
  await db.server.restart();
  const original = db.segments();
  await db.pass(1);
  assert.notDeepEqual(db.segments(), original);
  assert.deepEqual(await problems(), []);
});

for (const point of ['purge.rewrite', 'segment.commit:2', 'compact.marks', 'purge.scrub', 'purge.finish']) {
  test(`a crash at ${point} loses neither a row nor the work`, { list: 'test-long' }, async () => {
    const [value] = markers(1) as [string];
    await using db = await start(
      `CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT); INSERT INTO notes VALUES (1, '${value}'), (2, 'b'), (3, 'c')`,
      { env: { KALAMDB_FAULT: point.includes(':') ? `${point}!` : `${point}:1!` } },
    );
    await flush(db.root, 'default.notes');
    await db.root.ok("UPDATE notes SET body = 'a' WHERE id = 1");
    await assert.rejects(db.pass(14), /a node has ended/);
    assert.equal((await db.server.wait()).signal, 'SIGKILL');
    db.server.arm('');
    await db.server.start();
    await db.pass(2);
    assert.deepEqual(db.remaining([value]), []);
    assert.deepEqual((await db.root.rows('SELECT body FROM notes ORDER BY id')).flat(), ['a', 'b', 'c']);
  });
}
