// Tests that no large write ends a server with little memory. It succeeds, or fails with a hint and changes nothing.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { assertSameData, findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { type Failure, filled, numbers, start, USERS, type Write, writes } from '../lib/large_writes.js';
import { eventually } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let nTables = 0;
let nNotes = 0;

/** Runs a write on `n` tables at once, while another user inserts rows. Returns the failures. */
async function check(server: Server, write: Write, n: number, rows: number): Promise<Failure[]> {
  const root = server.root();
  const targets = Array.from({ length: n }, () => ({ server, root, table: `t${nTables++}`, rows }));
  const state = (t: string) => root.rows(write.state?.(t) ?? `SELECT count(*), sum(room) FROM ${t}`);
  const before: unknown[] = [];
  for (const target of targets) {
    await (write.create ?? filled)(target);
    before.push(await state(target.table));
  }

  const neighbor = await server.login(USERS[0]);
  let isRunning = true;
  const [failures] = await Promise.all([
    Promise.all(targets.map((target) => write.run(target))).finally(() => (isRunning = false)),
    (async () => {
      while (isRunning) await neighbor.ok('INSERT INTO notes VALUES ($1)', [nNotes++]);
    })(),
  ]);

  for (const [i, failure] of failures.entries()) {
    if (failure) {
      assert.match(failure.message, /memory|limit/);
      assert.ok(failure.hint, failure.message);
      assert.deepEqual(await state(targets[i].table), before[i]);
    } else {
      assert.notDeepEqual(await state(targets[i].table), before[i]);
    }
  }
  return failures;
}

test('a write beyond the budget fails with a hint, and releases its memory', { skip: isSanitized }, async (t) => {
  const server = await start(256);
  t.after(() => server.stop());
  for (const name of ['UPDATE', 'COPY']) {
    const [failure] = await check(server, writes[name], 1, name === 'COPY' ? 80_000 : 60_000);
    assert.match(String(failure?.message), /memory available for uncommitted changes, which is \d+ MiB/);
  }
  await check(server, writes['INSERT ... SELECT'], 4, 40_000);
  assert.deepEqual(await check(server, writes.UPDATE, 1, 10_000), [undefined]);
});

test('a large transaction commits with a savepoint that it has not released', async () => {
  await using server = await Server.start();
  const root = server.root();
  await filled({ server, root, table: 't', rows: 6000 });
  for (const end of ['SAVEPOINT s', 'SAVEPOINT s; DELETE FROM t WHERE id > 1; ROLLBACK TO s']) {
    await root.all(`BEGIN; UPDATE t SET room = room + 100 WHERE TRUE; ${end}; COMMIT`);
  }
  assert.equal(await root.value('SELECT count(*)::INT FROM t WHERE room = id % 100 + 200'), 6000);
});

test('an INSERT that frees its input keeps the values for RETURNING, triggers and errors', async () => {
  await using server = await Server.start();
  const root = server.root();
  await root.all(`CREATE TABLE t (id INT PRIMARY KEY, body TEXT); CREATE TABLE seen (id INT PRIMARY KEY, body TEXT);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN INSERT INTO seen VALUES (NEW.id, NEW.body); RETURN NULL; END $$;
    CREATE TRIGGER note AFTER INSERT ON t FOR EACH ROW WHEN (NEW.id % 100 = 1) EXECUTE FUNCTION note()`);
  const insert = (id: string) => `INSERT INTO t SELECT ${id}, repeat(md5(g::TEXT), 20) FROM generate_series(1, 7000) g`;
  await root.fail(insert('g % 6999'), undefined, /duplicate key/);
  const returned = await root.rows(`${insert('g')} RETURNING body`);
  assert.deepEqual(returned, await root.rows('SELECT body FROM t ORDER BY id'));
  assert.equal(await root.value('SELECT count(*)::INT FROM seen WHERE body = repeat(md5(id::TEXT), 20)'), 70);
});

for (const size of [1, 3]) {
  test(
    `a commit that borrows its rows stores their final versions on ${size} node(s)`,
    size > 1 ? { list: 'test-long' } : {},
    async (t) => {
      const nodes = size > 1 ? await startCluster() : [await Server.start()];
      t.after(() => Promise.all(nodes.map((node) => node.stop())));
      const server = size > 1 ? await findLeader(nodes) : nodes[0];
      const root = server.root();
      await root.all(`CREATE TABLE t (id INT PRIMARY KEY, n INT, body TEXT) WITH (HISTORY = '1 day');
      CREATE USER TABLE own (id INT PRIMARY KEY)`);
      const insert = (from: number, to: number) =>
        `INSERT INTO t SELECT g, 0, repeat(md5(g::TEXT), 10) FROM generate_series(${from}, ${to}) g`;
      await root.ok(insert(1, 500));

      // The header of a row grows in the commit if it replaces one from much earlier in the transaction.
      let isRunning = true;
      await Promise.all([
        root
          .all(`BEGIN; ${insert(501, 4700)}; INSERT INTO own VALUES (0); SAVEPOINT s; DELETE FROM t WHERE id < 9;
          ROLLBACK TO s; UPDATE t SET n = 1 WHERE id % 20 = 0; DELETE FROM t WHERE id % 100 = 1; COMMIT`)
          .finally(() => (isRunning = false)),
        (async () => {
          for (let id = 1; isRunning; id++) await root.ok('INSERT INTO own VALUES ($1)', [id]);
        })(),
      ]);
      if (size > 1) {
        await assertSameData(nodes);
      } else {
        await server.kill();
        await server.start();
      }
      for (const node of nodes) {
        const counts = `SELECT count(*)::INT, sum(n)::INT,
        count(*) FILTER (WHERE body = repeat(md5(id::TEXT), 10))::INT FROM t`;
        assert.deepEqual(await node.root().rows(counts), [[4653, 235, 4653]]);
      }
      await root.ok('UPDATE t SET n = 2 WHERE id IN (20, 520, 4700)');
    },
  );
}

const long = { list: 'test-long', skip: isSanitized } as const;

test('the nodes of a cluster complete a commit in pieces after a crash', { list: 'test-long' }, async () => {
  await using nodes = await startCluster({
    config: { 'storage.write_buffer_bytes': 4 << 20 },
    env: { KALAMDB_FAULT: 'bulk.piece:15!' },
    each: (id) => (id === 3 ? { env: {} } : {}),
  });
  await makeLeader(nodes[0]);
  await nodes[0].root().ok('CREATE TABLE t (id INT PRIMARY KEY, body TEXT)');
  await assert.rejects(
    nodes[0].root().sql('INSERT INTO t SELECT g, repeat(md5(g::TEXT), 50) FROM generate_series(1, 12000) g'),
  );
  for (const node of nodes.slice(0, 2)) {
    await node.kill();
    node.arm('');
    await node.start();
  }
  await eventually(async () => assert.equal(await nodes[2].root().value('SELECT count(*)::INT FROM t'), 12_000));
  await assertSameData(nodes);
  await (await findLeader(nodes)).root().ok('UPDATE t SET body = upper(body) WHERE TRUE');
  await nodes[2].kill();
  await nodes[2].start();
  await assertSameData(nodes);
});

test('the budget of a server of 512 MB holds an UPDATE of 80,000 rows', long, async () => {
  await using server = await start(512);
  assert.deepEqual(await check(server, writes.UPDATE, 1, 80_000), [undefined]);
});

test('the rows that a topic source excludes need no memory for messages', long, async () => {
  await using server = await start(512);
  const root = server.root();
  await filled({ server, root, table: 't', rows: 30_000 }, "WITH (HISTORY = '1 day')");
  await root.all(`CREATE TOPIC default.events;
    ALTER TOPIC default.events ADD SOURCE t ON UPDATE WHERE id = 30000 WITH (payload = 'both');
    UPDATE t SET room = room + 7 WHERE TRUE`);
  const messages = await root.objects('CONSUME FROM default.events FROM EARLIEST');
  assert.equal(messages.length, 1);
});

test('an index of many short rows in a transaction fails with a hint', long, async () => {
  await using server = await start(256);
  const root = server.root();
  await root.ok('CREATE TABLE t (id INT, n INT)');
  for (let at = 0; at < 1_500_000; at += 50_000) {
    await root.ok(`INSERT INTO t SELECT g, g FROM generate_series(${at + 1}, ${at + 50_000}) g`);
  }
  for (const ddl of ['CREATE UNIQUE INDEX ON t (n)', 'ALTER TABLE t ADD PRIMARY KEY (id)']) {
    assert.ok((await root.fail(`BEGIN; ${ddl}; COMMIT`, undefined, /memory/)).hint);
  }
  assert.equal(await root.value('SELECT count(*)::INT FROM t'), 1_500_000);
});

test('a restore in place omits a history that exceeds the budget', long, async () => {
  await using server = await start(512);
  const root = server.root();
  const run = async (sql: string) => await awaitJob(root, jobOf(await root.message(sql))!);
  const create = "CREATE USER TABLE t (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '1 day')";
  await root.all(`${create}; EXECUTE AS USER 'u0' (INSERT INTO t VALUES (1, ''))`);
  for (const i of numbers(0, 60)) {
    await root.ok(`EXECUTE AS USER 'u0' (UPDATE t SET body = repeat(md5('${i}'), 30000) WHERE id = 1)`);
  }
  await run("BACKUP USER 'u0' TO 'backups/history'");
  await root.all(`DROP TABLE t; ${create}`);

  const job = await run("RESTORE USER 'u0' FROM 'backups/history'");
  assert.match(String(job.message), /omitted 61 row change/, JSON.stringify(job));
  assert.equal(await root.value("EXECUTE AS USER 'u0' (SELECT left(body, 32) = md5('60') FROM t)"), true);
});

test('a migration fails before it updates a table that is too large', { list: 'test-long' }, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all('CREATE TABLE t (id INT PRIMARY KEY, body TEXT, n BIGINT); CREATE SEQUENCE calls');
  await root.ok("INSERT INTO t SELECT g, repeat('x', 1000000) FROM generate_series(1, 110) g");
  const migrate = (set: string) => `BEGIN; UPDATE t SET ${set} WHERE TRUE; COMMIT /* kalam: migration */`;

  const { hint } = await root.fail(migrate("n = nextval('calls')"), undefined, /exceeded buffer limit/);
  assert.match(String(hint), /no-transaction/);
  assert.equal(await root.value("SELECT nextval('calls')::INT"), 1);
  await root.all(migrate("body = 'short'"));
});

for (const mib of [256, 512]) {
  for (const [name, write] of Object.entries(writes)) {
    test(`${name} on a server of ${mib} MB`, { list: 'qualify', skip: isSanitized }, async (t) => {
      const server = await start(mib);
      t.after(() => server.stop());
      const scale = mib / 256;
      for (const [n, rows] of [
        [1, 16_000 * scale],
        [1, 160_000 * scale],
        [4, 16_000 * scale],
      ]) {
        const failures = await check(server, write, n, rows);
        t.diagnostic(`${n} x ${rows} rows: ${failures.map((failure) => failure?.message ?? 'ok').join(' | ')}`);
      }
    });
  }
}
