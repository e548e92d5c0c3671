// Tests that scans skip the deleted entries of an index (src/kv/gaps.c), and still find every live row.
import assert from 'node:assert/strict';
import { after, before, beforeEach } from 'node:test';
import { flush } from '../lib/cold.js';
import { seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

/** The filter and order of a poll through each index. */
const POLLS = [
  ['id > 0', 'id'],
  ["state = 'new' AND due >= 0", 'due, id'],
  ["upper(state) = 'NEW'", 'id'],
  ["upper(state) = 'RUNNING'", 'id DESC'],
];

let server: Server;
let db: Wire;
const connect = () => Wire.connect(server, { user: 'admin' });
const enqueue = (n: number, due = 0) => db.rows(`INSERT INTO jobs (due) SELECT ${due} FROM generate_series(1, ${n})`);
const visited = async () =>
  Number(await db.value("SELECT metric_value FROM system.stats WHERE metric_name = 'store_keys_visited_total'"));

/** Compares each poll with a query that cannot use an index. */
async function checkPolls(wire: Wire): Promise<void> {
  for (const [filter, order] of POLLS) {
    const from = (source: string) => wire.rows(`SELECT id FROM ${source} WHERE ${filter} ORDER BY ${order} LIMIT 20`);
    const unindexed = "(SELECT id + 0 AS id, state || '' AS state, due + 0 AS due FROM jobs) AS j";
    assert.deepEqual(await from('jobs'), await from(unindexed), filter);
  }
}

before(async () => {
  server = await Server.start({ config: { 'storage.resident_bytes': 0 } });
  await server.createUser('admin', 'dba');
  db = await connect();
});
beforeEach(async () => {
  await db.rows('DROP TABLE IF EXISTS jobs');
  await db.rows(`CREATE TABLE jobs (id BIGSERIAL PRIMARY KEY, state TEXT DEFAULT 'new', due INT);
    CREATE INDEX ON jobs (due, id) WHERE state = 'new';
    CREATE INDEX ON jobs (upper(state), id)`);
});
after(() => server.stop());

test('a poll does not visit finished jobs, and finds those of a large commit', async () => {
  await enqueue(6000);
  await db.rows("UPDATE jobs SET state = 'running'");
  await db.rows('DELETE FROM jobs');
  for (const [filter, order] of POLLS) {
    const oldest = `SELECT id FROM jobs WHERE ${filter} ORDER BY ${order} LIMIT 1 FOR UPDATE SKIP LOCKED`;
    for (const sql of [
      `DELETE FROM jobs WHERE id = (${oldest})`,
      `DELETE FROM jobs WHERE id IN (${oldest})`,
      `WITH next AS (${oldest}) UPDATE jobs SET state = 'done' FROM next WHERE jobs.id = next.id`,
    ]) {
      for (let i = 0; i < 3; i++) await db.rows(sql);
      const start = await visited();
      await db.rows(sql);
      const keys = (await visited()) - start;
      assert.ok(keys < 500, `${sql} has visited ${keys} keys`);
    }
  }
  await enqueue(6000);
  await checkPolls(db);
});

test('polls agree with scans in transactions, in old snapshots and after flushes', async () => {
  const random = seeded('job queue');
  const reader = await connect();
  for (let round = 0; round < 40; round++) {
    if (round % 8 === 0) await reader.rows('ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ');
    await db.rows('BEGIN');
    await enqueue(random.int(80), random.int(3));
    await db.rows(`UPDATE jobs SET state = 'new', due = ${random.int(3)} WHERE id % 9 = ${random.int(9)}`);
    await db.rows(`DELETE FROM jobs WHERE state = 'running' AND id % 30 <> ${random.int(30)}`);
    if (random.int(2)) await db.rows(`UPDATE jobs SET state = 'running' WHERE id % 30 <> ${random.int(30)}`);
    await checkPolls(db);
    await db.rows(random.int(5) ? 'COMMIT' : 'ROLLBACK');
    if (round % 15 === 14) await flush(server.root(), 'public.jobs');
    await checkPolls(db);
    await checkPolls(reader);
  }
  reader.close();
});

test('a cached queue skips its deleted jobs, except for an older snapshot', async (t) => {
  const cached = await Server.start();
  t.after(() => cached.stop());
  await cached.createUser('admin', 'dba');
  const [worker, reader] = [
    await Wire.connect(cached, { user: 'admin' }),
    await Wire.connect(cached, { user: 'admin' }),
  ];
  t.after(() => [worker, reader].forEach((wire) => wire.close()));
  await worker.rows(`CREATE TABLE jobs (id SERIAL PRIMARY KEY, due INT);
    INSERT INTO jobs (due) SELECT i FROM generate_series(1, 5000) i`);
  const ends = async (wire: Wire) => [
    await wire.value('SELECT sum(due) FROM jobs'),
    await wire.rows('SELECT due FROM jobs ORDER BY _seq LIMIT 1'),
    await wire.rows('SELECT due FROM jobs ORDER BY _seq DESC LIMIT 1'),
  ];
  for (let i = 0; i < 20; i++) await ends(worker); // loads the cache
  await reader.exec('BEGIN ISOLATION LEVEL REPEATABLE READ');
  const all = await ends(reader);

  await worker.rows('DELETE FROM jobs WHERE due <> 2500');
  assert.deepEqual(await ends(worker), ['2500', [['2500']], [['2500']]]);
  assert.deepEqual(await ends(reader), all);
});

test('a poll that finds no job keeps the effects of its function', async (t) => {
  const listener = await connect();
  t.after(() => listener.close());
  await listener.exec('LISTEN idle');
  await db.rows(`CREATE SEQUENCE polls; CREATE FUNCTION claim(effect TEXT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
    PERFORM FROM jobs LIMIT 1 FOR UPDATE SKIP LOCKED;
    IF effect = 'count' THEN PERFORM nextval('polls'); END IF;
    IF effect = 'notify' THEN PERFORM pg_notify('idle', 'yes'); END IF;
    IF effect = 'set' THEN PERFORM set_config('app.idle', 'yes', false); END IF;
    RETURN 0; END $$`);
  for (const effect of ['none', 'count', 'notify', 'set']) {
    assert.equal(await db.value(`SELECT claim('${effect}') + 1`), '1');
  }
  assert.equal(await db.value("SELECT current_setting('app.idle')"), 'yes');
  assert.match((await listener.until('A')).at(-1)!.body.toString(), /idle\0yes/);
  assert.equal(await listener.value("SELECT nextval('polls')"), '2');
});
