// Tests standing queries: their messages, conditions on time, permissions, and changes to their tables.
// topics/standing_model.test.ts covers random statements, crashes and clusters.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled } from '../lib/random.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';
import { Listener, runJob, untilCurrent } from '../lib/standing.js';
import { test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

const clock = adjustableClock();
let hours = 0;
const advanceHours = (more: number) => clock.advanceTo((hours += more), server);
let server: Server;
let root: Client, ann: Client, bob: Client;
before(async () => {
  server = await Server.start({ env: clock.env, config: { 'execution.writers': 2, 'auth.jwt_expiry_hours': 720 } });
  root = server.root();
  [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
});
after(async () => {
  await server.stop();
});

// Creates a namespace with a table of tasks and a topic `t` for the given query. Returns a listener on the topic.
async function setUp(ns: string, query: string, options = ''): Promise<Listener> {
  await root.all(`CREATE NAMESPACE ${ns}; CREATE TABLE ${ns}.tasks (id INT PRIMARY KEY, title TEXT, n INT,
    done BOOLEAN DEFAULT false, due TIMESTAMP) WITH (TYPE = 'USER')`);
  await root.ok(`CREATE TOPIC ${ns}.t ${options} ${query && `FROM QUERY (${query})`}`, undefined, ns);
  return new Listener(root, `${ns}.t`);
}

test('messages report rows that enter, change in and leave the result', { singleGroup: 'topic order' }, async () => {
  const listener = await setUp('a', 'SELECT id, upper(title) AS title FROM tasks WHERE n > 1');
  await ann.ok("INSERT INTO a.tasks (id, title, n) VALUES (1, 'tea', 2), (2, 'cake', 0)");
  await bob.ok("INSERT INTO a.tasks (id, title, n) VALUES (1, 'buns', 5)");
  await ann.all("UPDATE a.tasks SET title = 'TEA', n = 3 WHERE id = 1; UPDATE a.tasks SET title = 'milk' WHERE id = 1");
  await ann.ok("UPDATE a.tasks SET title = 'gone', n = 0 WHERE TRUE");
  await bob.ok('TRUNCATE a.tasks');
  assert.deepEqual((await listener.poll()).map(Object.values), [
    ['insert', 'ann', 't', '1', { id: 1, title: 'TEA' }],
    ['insert', 'bob', 't', '1', { id: 1, title: 'BUNS' }],
    ['update', 'ann', 't', '1', { id: 1, title: 'MILK' }],
    ['delete', 'ann', 't', '1', { id: 1, title: 'MILK' }],
    ['delete', 'bob', 't', '1', { id: 1, title: 'BUNS' }],
  ]);
});

test('every kind of write produces messages', async () => {
  const listener = await setUp('w', 'SELECT id FROM tasks WHERE n = 7');
  await root.all(`CREATE TABLE w.notes (id INT PRIMARY KEY, task INT REFERENCES w.tasks ON DELETE CASCADE)
    WITH (TYPE = 'USER', HISTORY = '1 day'); ALTER TOPIC w.t ADD QUERY notes (SELECT * FROM w.notes)`);
  // This insert is large enough for the commit to ingest it as SST files.
  await ann.ok('INSERT INTO w.tasks (id, n) SELECT i, i FROM generate_series(1, 12000) AS g(i)');
  await listener.expect('insert 7');
  await ann.all('BEGIN; INSERT INTO w.notes VALUES (100, 7); UPDATE w.tasks SET n = 7 WHERE id = 8; COMMIT');
  await listener.expect('insert 100', 'insert 8');
  await ann.ok('INSERT INTO w.tasks (id, n) VALUES (8, 0) ON CONFLICT (id) DO UPDATE SET n = 0');
  await ann.ok('DELETE FROM w.tasks WHERE id = 7');
  assert.deepEqual((await listener.brief()).sort(), ['delete 100', 'delete 7', 'delete 8']);
  const statement = encodeURIComponent('COPY w.tasks (id, n) FROM STDIN WITH (FORMAT csv)');
  const copied = await ann.post(`/v1/api/copy?sql=${statement}`, '7,7\n20000,1\n', { 'content-type': 'text/csv' });
  assert.equal(copied.status, 200, await copied.text());
  await listener.expect('insert 7');
  await ann.all(`BEGIN; UPDATE w.tasks SET n = 7 WHERE id = 9; UPDATE w.tasks SET n = 9 WHERE id = 9;
    DELETE FROM w.tasks WHERE id = 7; INSERT INTO w.tasks (id, n) VALUES (7, 7); COMMIT`);
  await listener.expect(); // the transaction has no net effect on the result
  const { change_id } = (await ann.sql('INSERT INTO w.notes VALUES (101, 7)')) as { change_id?: string };
  await ann.ok('UNDO $1', [change_id]);
  await listener.expect('insert 101', 'delete 101');
  await root.ok('DROP NAMESPACE w CASCADE');
});

test('existing rows, including archived ones, are published when a query is added', {
  singleGroup: 'wide transaction',
}, async () => {
  const listener = await setUp('b', '');
  await ann.ok('INSERT INTO b.tasks (id, n) VALUES (1, 1), (2, 0), (3, 1)');
  await runJob(root, 'STORAGE FLUSH TABLE b.tasks');
  await root.ok('ALTER TOPIC b.t ADD QUERY $1 (SELECT id FROM b.tasks WHERE n = $2)', ['ones', 1]);
  assert.deepEqual(await listener.brief(), ['insert 1', 'insert 3']);
  await ann.ok('DELETE FROM b.tasks WHERE id = 3');
  assert.deepEqual(await listener.brief(), ['delete 3']);
  await root.all(`BEGIN; CREATE TOPIC b.u FROM QUERY (SELECT id FROM b.tasks);
    INSERT INTO b.tasks (id) VALUES (9); COMMIT`);
  await untilCurrent(root);
  assert.deepEqual((await new Listener(root, 'b.u').brief()).sort(), ['insert 1', 'insert 2', 'insert 9']);
});

test('a row enters the result when it becomes due, without any write', async () => {
  const listener = await setUp('c', 'SELECT id, due FROM tasks WHERE due < now() AND NOT done');
  let late = Infinity;
  for (let id = 1; id <= 3 && late >= 2000; id++) {
    // a stalled test process delays one row, but a late server timer delays every row
    await ann.ok(`INSERT INTO c.tasks (id, due) VALUES (${id}, now() + interval '300 milliseconds')`);
    await listener.expect(`insert ${id}`);
    const reply = await root.post('/v1/api/topics/consume', {
      topic_id: 'c.t',
      group_id: `g${id}`,
      start: 'Earliest',
      limit: 10,
    });
    const m = ((await reply.json()) as { messages: { timestamp_ms: number; types: object }[] }).messages.at(-1)!;
    late = m.timestamp_ms - Math.floor(Number(listener.resultOf('t', 'ann').get(String(id))!.due) / 1000);
    assert.ok(late >= 0, `${-late} ms early`);
    assert.deepEqual(m.types, { due: 'Timestamp' });
  }
  assert.ok(late < 2000, `${late} ms late`);
});

test('timers handle archived rows, a restart, a backward clock jump, and a write before they fire', {
  singleGroup: 'topic order',
}, async () => {
  const listener = await setUp('d', "SELECT id FROM tasks WHERE now() > due + interval '1 hour' AND NOT done");
  await ann.ok(
    "INSERT INTO d.tasks (id, due) SELECT i, now() + i * interval '2 hours' FROM generate_series(0, 3) g(i)",
  );
  await runJob(root, 'STORAGE FLUSH TABLE d.tasks');
  await listener.expect();
  await advanceHours(2);
  await listener.expect('insert 0');
  await advanceHours(-2);
  await ann.ok("UPDATE d.tasks SET title = 'still overdue' WHERE id = 0");
  await server.kill();
  await advanceHours(4);
  await server.start();
  await listener.expect('insert 1');
  await advanceHours(2);
  await ann.ok('UPDATE d.tasks SET done = true WHERE id >= 2');
  await listener.expect('insert 2', 'delete 2');
});

test('each form of time condition works, including a window that is skipped entirely', async () => {
  const listener = await setUp('e', '');
  const conditions = [
    "now() BETWEEN due AND due + interval '1 minute'",
    "now() - due > interval '1 minute'",
    "due > now() - interval '1 minute'",
    'CAST(due AS DATE) < current_date',
    "due < date_trunc('hour', now())",
    'extract(epoch FROM now()) * 1000 > extract(epoch FROM due) * 1000',
    'NOT (due > current_timestamp) OR done',
  ];
  await ann.ok("INSERT INTO e.tasks (id, due) VALUES (1, now() + interval '1 hour')");
  for (const [i, condition] of conditions.entries()) {
    await root.ok(`ALTER TOPIC e.t ADD QUERY q${i} (SELECT id AS c${i} FROM e.tasks WHERE ${condition})`);
  }
  assert.deepEqual(
    (await listener.poll()).map((m) => m.query),
    ['q2'],
  );
  await advanceHours(26);
  const published: string[] = [];
  await eventually(async () => {
    published.push(...(await listener.poll()).map((m) => `${m.query} ${m.op}`));
    assert.deepEqual([...published].sort(), [
      'q0 delete',
      'q0 insert',
      'q1 insert',
      'q2 delete',
      'q3 insert',
      'q4 insert',
      'q5 insert',
      'q6 insert',
    ]);
  });
});

test('many rows can become due in the same microsecond', async () => {
  const n = scaled(3000);
  await setUp('m', 'SELECT id FROM tasks WHERE due < now()');
  await bob.ok(`INSERT INTO m.tasks (id, due) SELECT i, now() + interval '1 hour' FROM generate_series(1, ${n}) g(i)`);
  await advanceHours(2);
  const published = "SELECT messages FROM system.topics WHERE topic_id = 'm.t'";
  await eventually(async () => assert.equal(Number(await root.value(published)), n), 120_000);
});

test('a group is published once per transaction, and only when its aggregate is complete', {
  pausesMoves: true,
}, async () => {
  const listener = await setUp('g', '');
  await ann.ok("INSERT INTO g.tasks (id, title, n) SELECT i, 'tea', 1 FROM generate_series(1, 2000) AS s(i)");
  await root.all(`ALTER TOPIC g.t ADD QUERY few (SELECT title, sum(n) FROM g.tasks GROUP BY title HAVING sum(n) < 5);
    ALTER TOPIC g.t ADD QUERY late (SELECT count(*) FROM g.tasks WHERE due < now()) FOR USER 'ann'`);
  const news = async () => (await listener.poll()).map((m) => [m.op, m.key, m.row]);
  assert.deepEqual(await news(), [['insert', '', { count: '0' }]]);
  await ann.ok('DELETE FROM g.tasks WHERE id > 3');
  assert.deepEqual(await news(), [['insert', 'tea', { title: 'tea', sum: '3' }]]);
  await ann.ok("UPDATE g.tasks SET n = 2, due = now() + interval '1 hour' WHERE TRUE");
  assert.deepEqual(await news(), [['delete', 'tea', { title: 'tea', sum: '3' }]]);
  await advanceHours(2);
  await eventually(async () => {
    await listener.poll();
    assert.deepEqual(listener.resultOf('late', 'ann').get(''), { count: '3' });
  });
});

test('decimals are grouped by value, regardless of their scales', async () => {
  const listener = await setUp('scales', 'SELECT count(*) FROM tasks GROUP BY title::NUMERIC');
  await ann.ok(`INSERT INTO scales.tasks (id, title)
    VALUES (1, '1.5'), (2, '1.50'), (3, '15'), (4, '15e-12'), (5, '150e-13'), (6, '15e-13')`);
  await listener.poll();
  assert.deepEqual(Object.fromEntries(listener.resultOf('t', 'ann')), {
    '1.5000000000': { count: '2' },
    '15.0000000000': { count: '1' },
    '0.000000000015': { count: '2' },
    '0.0000000000015': { count: '1' },
  });
});

test('a sum does not drift when its terms need too many digits', async () => {
  const listener = await setUp('drift', 'SELECT sum(title::NUMERIC) = 1 AS exact FROM tasks');
  await ann.ok(
    "INSERT INTO drift.tasks (id, title) VALUES (1, '1'), (2, '0.123456789012345678901234567'), (3, '1e15')",
  );
  await ann.all('DELETE FROM drift.tasks WHERE id = 3; DELETE FROM drift.tasks WHERE id = 2');
  await listener.poll();
  assert.deepEqual([...listener.resultOf('t', 'ann').values()], [{ exact: true }]);
});

test('a row can always be subtracted from a sum', async () => {
  const listener = await setUp('s', `SELECT sum(n * ${'9'.repeat(38)}) FROM tasks`);
  await ann.ok('INSERT INTO s.tasks (id, n) VALUES (1, -1), (2, 1), (3, 1)');
  await ann.ok('DELETE FROM s.tasks WHERE TRUE');
  await listener.poll();
  assert.deepEqual([...listener.resultOf('t', 'ann').values()], [{ sum: null }]);
});

test('an error in an expression is published as _error, and the write succeeds', {
  singleGroup: 'server internals',
}, async () => {
  const listener = await setUp('f', 'SELECT id FROM tasks WHERE 10 / n > 1');
  await ann.ok('INSERT INTO f.tasks (id, n) VALUES (1, 0)');
  assert.deepEqual(
    (await listener.poll()).map((m) => [m.op, m.key, m.row]),
    [['insert', '1', { _error: 'division by zero' }]],
  );
  assert.match(String(await root.value("SELECT error FROM system.topic_queries WHERE topic = 'f.t'")), /_error/);
  await ann.ok('UPDATE f.tasks SET n = 1 WHERE TRUE');
  assert.deepEqual(
    (await listener.poll()).map((m) => [m.op, m.row]),
    [['update', { id: 1 }]],
  );
});

test('a query adapts to changes of its table, and misses nothing while it is broken', {
  singleGroup: 'rejected statement',
}, async () => {
  const listener = await setUp('h', 'SELECT id, title FROM tasks WHERE n > 0');
  const state = async () => await root.value("SELECT state FROM system.topic_queries WHERE topic = 'h.t'");
  await ann.ok('INSERT INTO h.tasks (id, n) VALUES (1, 1), (2, 1), (3, 1)');
  await root.ok('ALTER TABLE h.tasks ADD COLUMN more INT');
  await untilCurrent(root);
  await listener.expect('insert 1', 'insert 2', 'insert 3');
  await root.ok('ALTER TABLE h.tasks RENAME COLUMN n TO m');
  assert.equal(await state(), 'broken');
  assert.match(String(await root.value("SELECT string_agg(message, ' ') FROM system.problems")), /1 standing query no/);
  await ann.all('DELETE FROM h.tasks WHERE id = 1; INSERT INTO h.tasks (id, m) VALUES (4, 1)');
  await root.ok('ALTER TABLE h.tasks RENAME COLUMN m TO n');
  await listener.expect('insert 4', 'delete 1');
  await root.ok('ALTER TABLE h.tasks ALTER COLUMN n TYPE BIGINT USING CASE WHEN id = 2 THEN 0 ELSE n END');
  await listener.expect('delete 2');
  await untilCurrent(root);
  await root.ok('DROP TABLE h.tasks');
  await listener.expect('delete 3', 'delete 4');
  assert.equal(await state(), 'broken');
  await root.ok("CREATE TABLE h.tasks (id INT PRIMARY KEY, title TEXT, n INT) WITH (TYPE = 'USER')");
  await ann.ok("INSERT INTO h.tasks VALUES (5, 'new', 1)");
  await listener.expect('insert 5');
  await untilCurrent(root);
  await root.all('ALTER TABLE h.tasks RENAME TO old; DROP TABLE h.old');
  await listener.expect('delete 5');
});

test('users can add queries on their own rows if the topic allows it', async () => {
  const listener = await setUp('u', '');
  const add = (name: string, more = '') => `ALTER TOPIC u.t ADD QUERY ${name} (SELECT id FROM u.tasks) ${more}`;
  await ann.fail(add('one'), 'PERMISSION_DENIED', /does not allow users to add standing queries/);
  await root.ok('ALTER TOPIC u.t SET (user_queries = 2)');
  await ann.all(`${add('one')}; ${add('two', 'FOR CURRENT_USER')}`);
  await ann.fail(add('three'), undefined, /at most 2 queries per user/);
  await bob.fail(add('spy', "FOR USER 'ann'"), 'PERMISSION_DENIED');
  await bob.fail('ALTER TOPIC u.t DROP QUERY one', undefined, /does not exist/);
  await bob.fail("ALTER TOPIC u.t DROP QUERY one FOR USER 'ann'", 'PERMISSION_DENIED');
  await bob.fail('ALTER TOPIC u.t ADD QUERY s (SELECT user_id FROM system.users)', 'PERMISSION_DENIED');
  await bob.fail('CONSUME FROM u.t', 'PERMISSION_DENIED');
  assert.deepEqual(await bob.rows('SELECT name FROM system.topic_queries'), []);
  await ann.ok('ALTER TOPIC u.t DROP QUERY two');
  assert.deepEqual(await ann.rows("SELECT name FROM system.topic_queries WHERE topic = 'u.t'"), [['one']]);
  await (await server.createUser('worker', 'service')).ok(add('one', "FOR USER 'bob'"));
  await root.ok('INSERT INTO u.tasks (id) VALUES (1)');
  await ann.ok('INSERT INTO u.tasks (id) VALUES (2)');
  await bob.ok('INSERT INTO u.tasks (id) VALUES (3)');
  assert.deepEqual(
    (await listener.poll()).map((m) => [m.user, m.key]),
    [
      ['ann', '2'],
      ['bob', '3'],
    ],
  );
  await runJob(root, "EXECUTE AS USER 'bob' (EXPORT USER DATA)");
  const [{ download_url }] = (await bob.objects('SHOW EXPORT')) as [{ download_url: string }];
  const zip = await fetch(new URL(download_url, server.url), { headers: { authorization: `Bearer ${bob.token}` } });
  const exported = unzip(Buffer.from(await zip.arrayBuffer()))
    .get('system.topic_queries.jsonl')!
    .toString();
  assert.equal(JSON.parse(exported).query, 'SELECT id FROM u.tasks');
  await root.ok('ALTER TOPIC u.t SET (user_queries = 0)');
  await ann.ok('ALTER TOPIC u.t DROP QUERY one');
  await ann.fail(add('one'), 'PERMISSION_DENIED', /does not allow users to add standing queries/);
});

test('a bound service account cannot bypass policies by consuming a topic', async () => {
  await root.all(`CREATE NAMESPACE p; CREATE TABLE p.rooms (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');
    CREATE POLICY few ON p.rooms USING (id < 0); CREATE TOPIC p.t FROM QUERY (SELECT id FROM p.rooms);
    CREATE USER 'acme' WITH PASSWORD 'Long-Enough-7!' ROLE 'service' FOR 'acme-%'`);
  await (await server.login('acme')).fail("CONSUME FROM p.t GROUP 'acme'", 'PERMISSION_DENIED', /has policies/);
});

test("a user's expensive queries fall behind and catch up without blocking the writer", async () => {
  const listener = await setUp('k', '', 'WITH (user_queries = 1)');
  await ann.ok(`ALTER TOPIC k.t ADD QUERY slow
    (SELECT id FROM k.tasks WHERE length(md5(repeat(title, 20000))) = 32 AND id % 100 = 0)`);
  let fellBehind = false;
  for (let round = 0; round < 3 && !fellBehind; round++) {
    // retries, because the standing query can catch up while the test process is stalled
    await ann.ok(`INSERT INTO k.tasks (id, title)
      SELECT i + ${1500 * round}, 'x' || i % 10 FROM generate_series(1, 1500) AS g(i)`);
    fellBehind = (await listener.poll()).length < 15;
    await untilCurrent(root);
    await listener.poll();
    assert.equal(listener.resultOf('slow', 'ann').size, 15 * (round + 1));
  }
  assert.ok(fellBehind, 'some messages are published after the commit');
  await bob.all(`ALTER TOPIC k.t ADD QUERY large (SELECT repeat(title, 70000) FROM k.tasks);
    INSERT INTO k.tasks (id, title) VALUES (1, 'x')`);
  await untilCurrent(root);
  assert.match(String((await listener.poll())[0]!.row._error), /exceed the limit of 65536 bytes/);
});

test("the writer thread does not bind a user's queries when they are added, fail or fall behind", async () => {
  await setUp('bind', '', 'WITH (user_queries = 5)');
  const spent = () => [server.threadCpuNs('writer'), server.threadCpuNs()];
  const before = spent();
  for (let i = 0; i < 5; i++) {
    const costly = Array(200 - i)
      .fill("title = md5(repeat('a', 900000))")
      .join(' OR ');
    await ann.ok(`ALTER TOPIC bind.t ADD QUERY q${i} (SELECT id FROM bind.tasks WHERE 1 / n = 1 OR ${costly})`);
  }
  await ann.ok('INSERT INTO bind.tasks (id, n) VALUES (1, 0)');
  await untilCurrent(root);
  const [writers, all] = spent().map((ns, i) => ns - before[i]);
  assert.ok(writers < all / 8, `${writers} of ${all} ns`);
});

test('backups and dumps include standing queries', async () => {
  const listener = await setUp('r', 'SELECT id FROM tasks WHERE n = 1', 'WITH (user_queries = 5)');
  await ann.all(`INSERT INTO r.tasks (id, n) VALUES (1, 1), (2, 1);
    ALTER TOPIC r.t ADD QUERY 'it''s mine' (SELECT n FROM r.tasks WHERE id = 2)`);
  await untilCurrent(root);
  await runJob(root, "BACKUP DATABASE r TO 'backups/r'");
  await ann.all('DELETE FROM r.tasks WHERE id = 1; INSERT INTO r.tasks (id, n) VALUES (3, 1)');
  await listener.poll();
  await runJob(root, "RESTORE DATABASE r FROM 'backups/r'");
  await listener.expect('insert 1', 'delete 3');
  const list = "SELECT name, user_id, query, namespace_id FROM system.topic_queries WHERE topic = 'r.t' ORDER BY 1";
  const queries = await root.rows(list);
  const kalam = (args: string[], input?: string) =>
    execFileSync(cliBinary, ['--url', server.url, ...args], { env: cleanEnv(server.dir), input }).toString();
  const dump = kalam(['dump', 'r']);
  const restores = [
    { restore: () => runJob(root, "RESTORE DATABASE r FROM 'backups/r'"), restoredMessages: 3 },
    { restore: () => kalam(['-f', '-'], dump), restoredMessages: 0 },
  ];
  for (const { restore, restoredMessages } of restores) {
    await root.ok('DROP NAMESPACE r CASCADE');
    await restore();
    await untilCurrent(root);
    assert.deepEqual(await root.rows(list), queries);
    const published = await new Listener(root, 'r.t', restoredMessages).brief();
    assert.deepEqual(published.sort(), ['insert 1', 'insert 2', 'insert 2']);
  }
});

test("erasure removes a user's standing queries and their data", async () => {
  await setUp('x', 'SELECT title FROM tasks WHERE due < now() OR done', 'WITH (user_queries = 1)');
  const eve = await server.createUser('eve');
  await eve.all(`ALTER TOPIC x.t ADD QUERY mine (SELECT id FROM x.tasks WHERE title = 'Zq8Lw3-secret');
    INSERT INTO x.tasks (id, title, done, due) VALUES (1, 'Zq8Lw3-secret', true, now() + interval '1 hour')`);
  await runJob(root, "DROP USER 'eve' IMMEDIATELY");
  assert.deepEqual(await root.rows("SELECT name FROM system.topic_queries WHERE user_id = 'eve'"), []);
  await server.stop();
  const store = join(server.dataDir, 'rocksdb');
  const files = readdirSync(store, { withFileTypes: true }).filter((f) => f.isFile());
  assert.deepEqual(
    files.filter((f) => readFileSync(join(store, f.name)).includes('Zq8Lw3')),
    [],
  );
  execFileSync(server.binary, ['--check', '--data', server.dataDir], { env: cleanEnv(server.dir) });
  await server.start();
});
