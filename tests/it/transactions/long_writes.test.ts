// Tests statements that write many rows, which use optimistic execution in the query pool: their visibility to other
// clients, concurrent writes and schema changes, and crashes.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { AdvisoryGate } from '../lib/advisory_gate.js';
import { adjustableClock } from '../lib/clock.js';
import { flush } from '../lib/cold.js';
import { Copy, canonical } from '../lib/copy.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import type { Client } from '../lib/http.js';
import { eventually, jitter, long, pace, scaled, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { test } from '../lib/test.js';
import { Socket, type Change } from '../lib/ws.js';

const random = seeded('long writes');
let server: Server;
before(async () => {
  server = await Server.start({ config: { 'execution.writers': 3 } });
  await server.root().message('CREATE NAMESPACE w');
});
after(async () => {
  await server.stop();
});

const rows = 12_000; // enough rows for the commit to ingest them as SST files
const fill = (table: string, from: number) =>
  `INSERT INTO w.${table} SELECT i, 0 FROM generate_series(${from}, ${from + rows - 1}) AS g(i)`;

test('concurrent writers and subscribers lose no change during a long write', { list: 'test-long' }, async () => {
  const root = server.root();
  await root.message("CREATE TABLE w.t (id BIGINT PRIMARY KEY, v INT) WITH (TYPE = 'USER')");
  const early = new Copy(root, 'early', 'SELECT * FROM w.t', 'pk');
  await early.connect();
  const large = [root.ok(fill('t', 1)), root.ok(fill('t', 1 + rows))];
  const short = [];
  const late: Copy[] = [];
  for (let i = 0; i < 20; i++) {
    short.push(root.ok(`INSERT INTO w.t VALUES (${-i - 1}, ${i})`));
    if (i % (long ? 7 : 20) === 0) {
      late.push(new Copy(root, `late${i}`, 'SELECT * FROM w.t', 'pk'));
      short.push(late.at(-1)!.connect());
    }
    await sleep(10); // spreads the short writes over the duration of the long ones
  }
  await Promise.all([...large, ...short]);
  await root.ok('UPDATE w.t SET v = id WHERE id > 0');
  const expected = canonical(await root.objects('SELECT * FROM w.t'));
  assert.equal(expected.length, 2 * rows + 20);
  for (const copy of [early, ...late]) {
    const isUpdated = () => [...copy.rows.values()].every(({ id, v }) => Number(id) < 0 || Number(id) === v);
    await eventually(() => assert.ok(isUpdated() && isDeepStrictEqual(copy.snapshot(), expected), 'the copy differs'));
    copy.disconnect();
  }
});

test('changes of long and short writes are delivered in _seq order', async () => {
  const root = server.root();
  await root.message("CREATE TABLE w.s (id BIGINT PRIMARY KEY, v INT) WITH (TYPE = 'USER')");
  const socket = await Socket.open(root, { keep: false });
  let last = 0n;
  let seen = 0;
  let ordered = true;
  const ready = new Promise<void>((done) => {
    socket.handlers.set('s', (m) => {
      if (m.type === 'subscription_ack') {
        return done();
      }
      for (const row of (m as Change).rows ?? []) {
        const seq = BigInt(row._seq as string);
        ordered &&= seq > last;
        last = seq;
        seen++;
      }
    });
  });
  socket.subscribe('s', 'SELECT id, _seq FROM w.s');
  await ready;
  // Few enough rows to fit in a client's queue, because a client that falls behind may receive rows twice.
  const few = 5000;
  const all = [root.ok(`INSERT INTO w.s SELECT i, 0 FROM generate_series(1, ${few}) AS g(i)`)];
  for (let i = 1; i <= 50; i++) {
    all.push(root.ok(`INSERT INTO w.s VALUES (${-i}, 0)`));
    await jitter(random, 10); // spreads the short writes over the duration of the long one
  }
  await Promise.all(all);
  await eventually(() => assert.equal(seen, few + 50));
  assert.ok(ordered);
  await socket.close();
});

test('a long write is atomic across a concurrent schema change and across a crash', async () => {
  const root = server.root();
  await root.message("CREATE TABLE w.c (id BIGINT PRIMARY KEY, v INT) WITH (TYPE = 'USER')");
  const filled = root.ok(fill('c', 1));
  await root.message('ALTER TABLE w.c ADD COLUMN more INT DEFAULT 7');
  await root.message('CREATE INDEX by_v ON w.c (v)');
  await filled;
  assert.deepEqual(await root.rows('SELECT COUNT(*), SUM(more) FROM w.c'), [[String(rows), String(7 * rows)]]);
  assert.equal(await root.value('SELECT COUNT(*) FROM w.c WHERE v = 0'), String(rows));
  const lost = root.sql('UPDATE w.c SET v = 1 WHERE id > 0').catch(() => undefined);
  await jitter(random, 120); // the kill usually interrupts the UPDATE
  await server.kill();
  await lost;
  await server.start();
  const changed = Number(await server.root().value('SELECT COUNT(*) FROM w.c WHERE v = 1'));
  assert.ok(changed === 0 || changed === rows, `${changed} of ${rows} rows`);
});

test('a large transaction becomes visible atomically to key lookups and scans', {
  list: 'test-long',
  singleGroup: 'wide transaction',
}, async () => {
  const root = server.root();
  // The tables w.x and w.y are handled by different writer threads.
  await root.all(`CREATE TABLE w.x (id INT PRIMARY KEY, v INT) WITH (TYPE = 'USER');
    CREATE TABLE w.y (id INT PRIMARY KEY, v INT) WITH (TYPE = 'SHARED')`);
  await root.all(`${fill('x', 1)}; ${fill('y', 1)}`);
  let done = false;
  const faults: string[] = [];
  const scans = async () => {
    while (!done) {
      await pace();
      const [row] = await root.rows('SELECT min(a.v), max(a.v), min(b.v), max(b.v) FROM w.x a JOIN w.y b USING (id)');
      if (new Set(row).size !== 1) {
        faults.push(`scan: ${row}`);
      }
    }
  };
  const keys = async () => {
    for (let last = 0, i = 1; !done; i = (i % rows) + 1) {
      await pace();
      for (const table of ['x', 'y']) {
        const v = Number(await root.value(`SELECT v FROM w.${table} WHERE id = ${i}`));
        if (v < last) {
          faults.push(`key ${i} of ${table}: ${v} after ${last}`);
        }
        last = v;
      }
    }
  };
  const readers = [scans(), scans(), keys(), keys()];
  for (let v = 1; v <= scaled(2); v++) {
    await root.all(`BEGIN; UPDATE w.x SET v = ${v} WHERE TRUE; UPDATE w.y SET v = ${v} WHERE TRUE; COMMIT`);
  }
  done = true;
  await Promise.all(readers);
  assert.deepEqual(faults, []);
});

// The CHECK of this column evaluates an expensive regular expression, so inserting 5,000 rows takes several seconds.
const slow = "TEXT CHECK (repeat(v, 1000) !~ '(a|b)*c')";
const fillSlowly = (table: string, n = 20_000) =>
  `INSERT INTO w.${table} SELECT g, 'ab' FROM generate_series(1, ${n}) AS a(g)`;

/** Waits until a write of fillSlowly() has a thread of the query pool, where such a statement starts. */
async function waitUntilRunning(root: Client, table: string): Promise<void> {
  const states = `SELECT state FROM system.queries WHERE sql LIKE '%INTO w.${table} %'`;
  await eventually(async () => assert.deepEqual(await root.rows(states), [['running']]));
}

test('a write to a STREAM table fails if its RETURNING expression takes too long', async () => {
  const root = server.root();
  await root.message("CREATE TABLE w.ev (t TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600)");
  const costly = "t ~ '(a|b)*c'";
  await root.fail(
    `INSERT INTO w.ev (t) VALUES (repeat('ab', 200000)) RETURNING ${costly}`,
    undefined,
    /write to a STREAM table is too expensive/,
  );
  await root.ok("INSERT INTO w.ev (t) VALUES (repeat('ab', 200000))");
  await root.fail(
    `DELETE FROM w.ev WHERE t <> '' RETURNING ${costly}`,
    undefined,
    /write to a STREAM table is too expensive/,
  );
  assert.equal(await root.value('SELECT COUNT(*) FROM w.ev'), '1');
  assert.equal((await root.ok(`DELETE FROM w.ev WHERE ${costly}`)).row_count, 0);
  assert.equal((await root.ok(`DELETE FROM w.ev WHERE NOT ${costly}`)).row_count, 1);
});

test('a slow filter of a DELETE from a STREAM table sees only the rows that the user may delete', async () => {
  const root = server.root(),
    [una, val] = [await server.createUser('una'), await server.createUser('val')];
  await root.all(`CREATE TABLE w.private (id INT, who TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600);
    CREATE TABLE w.common (id INT, who TEXT) WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 600,
      MAX_BUFFER = 10000);
    CREATE POLICY mine ON w.common USING (who = CURRENT_USER())`);
  const terms = Array.from({ length: 100 }, (_, i) => `id + 1 = ${2 * i + 2}`).join(' OR ');
  for (const table of ['w.private', 'w.common']) {
    // The DELETE's filter would divide by zero if it saw this other user's id 0.
    await val.ok(`INSERT INTO ${table} VALUES (0, 'val'), (1, 'val')`);
    await una.ok(`INSERT INTO ${table} SELECT g, 'una' FROM generate_series(1, 5000) AS a(g)`);
    const deleted = await una.rows(`DELETE FROM ${table} WHERE 1 / id >= 0 AND (${terms}) RETURNING id`);
    assert.deepEqual(
      deleted.flat(),
      Array.from({ length: 100 }, (_, i) => 2 * i + 1),
    );
    const count = `SELECT count(*) FROM ${table}`;
    assert.deepEqual([await una.value(count), await val.value(count)], ['4900', '2']);
  }
});

test('a write in progress for an erased user does not reach a new user with the same name', {
  list: 'test-long',
  singleGroup: 'timing',
}, async () => {
  const root = server.root();
  await root.all(
    ['own', 'given']
      .map((table) => `CREATE TABLE w.${table} (id BIGINT PRIMARY KEY, v ${slow}) WITH (TYPE = 'USER')`)
      .join('; '),
  );
  const old = await server.createUser('heir');
  const lost = [
    old.fail(fillSlowly('own')),
    root.fail(`EXECUTE AS USER 'heir' (${fillSlowly('given')})`, undefined, /was dropped/),
  ];
  await waitUntilRunning(root, 'own');
  await waitUntilRunning(root, 'given');
  await root.message('DROP USER heir IMMEDIATELY');
  await eventually(async () =>
    assert.ok((await root.objects("SELECT * FROM system.erasures WHERE user_id = 'heir'")).at(-1)?.done_at),
  );
  const heir = await server.recreateUser('heir');
  await heir.ok("INSERT INTO w.own VALUES (1, 'b')");
  await Promise.all(lost);
  assert.deepEqual(await heir.rows('SELECT id FROM w.own UNION ALL SELECT id FROM w.given'), [['1']]);
});

test('a long write completes although one of its rows is updated continuously', async () => {
  const root = server.root();
  await root.message("CREATE TABLE w.busy (id BIGINT PRIMARY KEY, v BIGINT, n BIGINT) WITH (TYPE = 'USER')");
  const rows = 3000;
  await root.ok(`INSERT INTO w.busy SELECT i, 0, 0 FROM generate_series(1, ${rows}) AS g(i)`);
  await flush(root, 'w.busy'); // Archived rows make the statement run in the query pool.
  let ended = false;
  let n = 0;
  const writer = (async () => {
    for (; !ended; n++) {
      await root.ok('UPDATE w.busy SET n = n + 1 WHERE id = 7');
    }
  })();
  try {
    await root.ok(`UPDATE w.busy SET v = g.i FROM generate_series(1, ${rows}) AS g(i) WHERE w.busy.id = g.i`);
    await root.ok("UPDATE w.busy SET v = v + 1 WHERE id <= 100 AND repeat('ab', 2000) || id !~ '(a|b)*c'");
  } finally {
    ended = true;
    await writer;
  }
  assert.deepEqual(await root.rows('SELECT SUM(v), SUM(n) FROM w.busy'), [
    [String((rows * (rows + 1)) / 2 + 100), String(n)],
  ]);
});

test("one user's long write does not block other users", async () => {
  const root = server.root();
  await root.all(`CREATE TABLE w.slow (id BIGINT PRIMARY KEY, v ${slow}) WITH (TYPE = 'USER');
    CREATE TABLE w.plain (id BIGINT PRIMARY KEY) WITH (TYPE = 'USER')`);
  // Creates enough users that every writer thread serves at least one of them.
  const others = await Promise.all(['a', 'b', 'c', 'd', 'e'].map((user) => server.createUser(user)));
  let ended = false;
  const long = root.sql(fillSlowly('slow', 100_000)).finally(() => (ended = true));
  await waitUntilRunning(root, 'slow');
  await Promise.all(
    others.map((user) => user.ok('INSERT INTO w.plain SELECT i FROM generate_series(1, 3000) AS g(i)')),
  );
  assert.ok(!ended);
  await root.ok(
    `KILL QUERY '${await root.value("SELECT query_id FROM system.queries WHERE sql LIKE 'INSERT INTO w.slow %'")}` +
      "'",
  );
  await long;
});

test('a transaction that spans several writer threads waits for a long write to one of its tables', {
  singleGroup: 'wide transaction',
}, async () => {
  const root = server.root();
  await root.all(`CREATE TABLE w.mine (id BIGINT PRIMARY KEY, v ${slow}) WITH (TYPE = 'USER')`);
  const long = root.ok(fillSlowly('mine', 2000));
  await waitUntilRunning(root, 'mine');
  const others = ['a', 'b', 'c', 'd', 'e'].map(
    (user) => `EXECUTE AS USER '${user}' (INSERT INTO w.mine VALUES (-1, 'b'))`,
  );
  await root.all(`BEGIN; INSERT INTO w.mine VALUES (-1, 'b'); ${others.join('; ')}; COMMIT`);
  await long;
  assert.equal(await root.value('SELECT COUNT(*) FROM w.mine'), '2001');
});

test('a statement that keeps conflicting blocks others no longer than the transaction timeout', {
  list: 'test-long',
}, async () => {
  const own = await Server.start({ config: { 'execution.transaction_timeout_ms': 50 } });
  const root = own.root();
  await root.message('CREATE NAMESPACE w');
  await root.message(`CREATE TABLE w.hot (id BIGINT PRIMARY KEY, n BIGINT, v ${slow}) WITH (TYPE = 'SHARED')`);
  await root.ok("INSERT INTO w.hot SELECT g, 0, 'ab' FROM generate_series(1, 1000) AS a(g)");
  let ended = false;
  let n = 0;
  const writer = (async () => {
    for (; !ended; n++) {
      await root.ok('UPDATE w.hot SET n = n + 1 WHERE id = 7');
    }
  })();
  try {
    const reply = await root.sql('UPDATE w.hot SET n = n + 1 WHERE id > 0');
    assert.deepEqual([reply.error?.sqlstate, reply.error?.retryable], ['40001', true], JSON.stringify(reply));
  } finally {
    ended = true;
    await writer;
  }
  assert.equal(await root.value('SELECT SUM(n) FROM w.hot'), String(n));
  await own.stop();
});

test('a user with read-only access to a table never blocks its writers', { list: 'test-long' }, async () => {
  const root = server.root();
  await root.all(`CREATE TABLE w.news (id BIGINT PRIMARY KEY, n BIGINT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
    CREATE TABLE w.notes (id BIGINT PRIMARY KEY) WITH (TYPE = 'USER'); INSERT INTO w.news VALUES (1, 0)`);
  const reader = await server.createUser('reader');
  let ended = false;
  const writer = (async () => {
    while (!ended) {
      await root.ok('UPDATE w.news SET n = n + 1 WHERE id = 1');
    }
  })();
  try {
    // The transaction of a user who may only read the table must fail with a conflict. It would never conflict if that
    // user could lock the table.
    await eventually(async () => {
      const reply = await reader.sql(`BEGIN; SELECT n FROM w.news WHERE n >= 0;
        SELECT count(*) FROM generate_series(1, 500000);
        INSERT INTO w.notes VALUES (1) ON CONFLICT DO NOTHING; COMMIT`);
      assert.equal(reply.error?.sqlstate, '40001');
    });
  } finally {
    ended = true;
    await writer;
  }
});

// A shard that moves after the clock has jumped makes the request start again, with a new timeout.
test('a function call does not exempt other statements from the transaction timeout', {
  singleGroup: 'server internals',
}, async () => {
  const clock = adjustableClock();
  const config = { 'execution.transaction_timeout_ms': 200_000, 'execution.statement_timeout_ms': 3_600_000 };
  await using own = await Server.start({ config, env: { ...clock.env, ...replaceableFaults } });
  await own.root().all(`CREATE USER TABLE notes (n INT); CREATE FUNCTION note(waits bool) RETURNS int
    LANGUAGE plpgsql AS $$ BEGIN INSERT INTO notes VALUES (1); IF waits THEN PERFORM ${AdvisoryGate.WAIT}; END IF;
    RETURN 1; END $$`);
  const ann = await own.createUser('ann');
  const sql = 'BEGIN; SELECT note(false); INSERT INTO notes SELECT 2 FROM pg_sleep(1000); COMMIT';
  const held = await hold([own], 'sql.sleep');
  const failed = ann.fail(sql, undefined, /200000/);
  await held.reached();
  clock.jump({ seconds: 201 });
  await held.release();
  await failed;
  await settle(own);

  using gate = await AdvisoryGate.close(own);
  const noted = ann.value('SELECT note(true)');
  await gate.reached();
  clock.jump({ seconds: 201 });
  await gate.open();
  assert.equal(await noted, 1);
});
