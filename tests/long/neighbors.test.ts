// One user sends the most expensive requests that the limits allow, while another user's short statements are timed
// (../it/lib/neighbors.ts). Each case takes a few seconds.
// Runs alone: it times statements.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { Neighbors } from '../it/lib/neighbors.js';
import { eventually, sleep } from '../it/lib/random.js';
import { Throttle } from '../it/lib/throttle.js';
import { postWithoutReading } from '../it/lib/unread.js';
import { Socket } from '../it/lib/ws.js';

let all: Neighbors;
before(async () => {
  all = await Neighbors.open();
  const root = all.server.root();
  await root.message(
    "CREATE TABLE n.texts (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), text TEXT) WITH (TYPE = 'USER')",
  );
  await root.message(
    "CREATE TABLE n.docs (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), doc JSON) WITH (TYPE = 'USER')",
  );
  await root.message("CREATE TABLE n.many (id BIGINT PRIMARY KEY, v INT, text TEXT) WITH (TYPE = 'USER')");
});
after(async () => {
  await all.close();
});

// Runs the statements in a loop until `late` returns true. A statement may fail, but its error must have a message.
async function repeat(late: () => boolean, statements: string[]): Promise<void> {
  for (let i = 0; !late(); i++) {
    const reply = await all.bad.sql(statements[i % statements.length]);
    assert.ok(reply.status === 'success' || reply.error!.message.length > 0);
  }
}

test('writes with expensive expressions do not delay another user', async () => {
  await all.during('costly expressions', (late) =>
    repeat(late, [
      "INSERT INTO n.texts (text) VALUES (regexp_replace(repeat('a', 800), '(a+?)$', 'x'))",
      "INSERT INTO n.texts (text) SELECT 'x' WHERE repeat('a', 100000) LIKE '%' || repeat('a_', 2500) || 'b%'",
      "INSERT INTO n.texts (text) VALUES (CASE WHEN repeat('a', 100000) LIKE '%' || repeat('a', " +
        "5000) || 'b%' THEN 'x' END)",
      "INSERT INTO n.texts (text) VALUES (btrim(repeat('a', 1000000), repeat('b', 10000) || 'a'))",
    ]),
  );
});

test('a live query with an expensive filter does not delay another user', async () => {
  const socket = await Socket.open(all.bad);
  socket.subscribe('a', "SELECT id FROM n.texts WHERE regexp_replace(text, '(a+?)$', 'x') = 'x'");
  socket.subscribe('b', "SELECT id FROM n.texts WHERE text LIKE '%' || repeat('a_', 2500) || 'b%'");
  await socket.take(2);
  await all.during('a costly filter', (late) =>
    repeat(late, [
      `INSERT INTO n.texts (text) VALUES ('${'a'.repeat(800)}')`,
      `INSERT INTO n.texts (text) VALUES ('${'a'.repeat(20000)}')`,
    ]),
  );
  await socket.find((m) => m.subscription_id === 'b' && /is too expensive to evaluate/.test(JSON.stringify(m)));
  await socket.close();
});

test('hundreds of live queries with filters just below the cost limit do not delay another user', async () => {
  const root = all.server.root();
  await root.message(
    "CREATE TABLE n.news (id INT PRIMARY KEY, text TEXT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC')",
  );
  const socket = await Socket.open(all.bad);
  for (let i = 0; i < 300; i++) {
    socket.subscribe(`s${i}`, `SELECT id FROM n.news WHERE md5(repeat(text, 20)) = '${i}' OR id = ${-1 - i}`);
    await socket.find((m) => m.subscription_id === `s${i}`);
  }
  await all.during('many filters', async (late) => {
    for (let id = 0; !late(); id++) {
      await root.ok(`INSERT INTO n.news VALUES (${id}, '${'a'.repeat(1000)}')`);
    }
    await root.ok("INSERT INTO n.news VALUES (-1, 'last')");
  });
  await socket.find((m) => m.subscription_id === 's0' && JSON.stringify(m).includes('"id":-1'));
  const metrics = await fetch(`${all.server.url}/metrics`);
  assert.match(await metrics.text(), /live_catch_ups_total [1-9]/, 'the writer thread evaluated all filters itself');
  await socket.close();
});

test('transactions with an expensive join do not delay another user', async () => {
  await all.bad.ok("INSERT INTO n.docs (id, doc) SELECT i, '{}' FROM generate_series(1, 20000) AS g(i)");
  await all.during('heavy transactions', (late) =>
    repeat(late, [
      "BEGIN; INSERT INTO n.texts (text) VALUES ('x'); SELECT COUNT(*) FROM n.docs a " +
        'JOIN n.docs b ON a.id + b.id > 0; COMMIT',
    ]),
  );
});

test('writes of tens of thousands of rows delay another user only while they commit', async () => {
  const root = all.server.root(); // Run as root, who may raise the statement timeout above 5 s.
  for (const [what, sql] of Object.entries({
    'INSERT of 100,000 rows': "INSERT INTO n.many SELECT i, 0, 'text' FROM generate_series(1, 100000) AS g(i)",
    'UPDATE of 30,000 rows': 'UPDATE n.many SET v = v + 1 WHERE id <= 30000',
    'DELETE of 30,000 rows': 'DELETE FROM n.many WHERE id <= 30000',
  })) {
    await all.during(what, async () => void (await root.all(`SET statement_timeout = 60000; ${sql}`)), 0, 0.75);
  }
  assert.deepEqual(
    await root.rows('SELECT COUNT(*), MIN(id), SUM(v) FROM n.many'),
    [[70000, 30001, 0]].map((r) => r.map(String)),
  );
});

test('plain and compressed request bodies of 9 MB do not delay another user', async () => {
  const body = Buffer.from(`{"sql":"SELECT 1${' '.repeat(9_000_000)}"}`);
  const packed = gzipSync(body);
  const headers = { authorization: `Bearer ${all.bad.token}`, 'content-type': 'application/json' };
  await all.during('long bodies', async (late) => {
    await Promise.all(
      Array.from({ length: 12 }, async (_, i) => {
        const gzip = i > 1; // Compress most bodies, because sending them uncompressed would overload the test process.
        const init = {
          method: 'POST',
          headers: { ...headers, ...(gzip ? { 'content-encoding': 'gzip' } : {}) },
          body: gzip ? packed : body,
        };
        while (!late()) {
          const reply = await fetch(`${all.server.url}/v1/api/sql`, init);
          assert.match(await reply.text(), /SQL query too long|memory/);
        }
      }),
    );
  });
});

test('reading and writing rows of 9 MB by key does not delay another user', async () => {
  for (let id = 1; id <= 8; id++) {
    await all.bad.ok(`INSERT INTO n.texts VALUES (${id}, repeat('${id}', 9000000))`);
  }
  const each = async (late: () => boolean, sql: (id: number) => string) =>
    void (await Promise.all(Array.from({ length: 8 }, (_, i) => repeat(late, [sql(i + 1)]))));
  await all.during('large rows read', (late) =>
    each(late, (id) => `SELECT length(text) FROM n.texts WHERE id = ${id}`),
  );
  await all.during(
    'large rows written',
    (late) => each(late, (id) => `UPDATE n.texts SET text = right(text, 8999999) || 'x' WHERE id = ${id}`),
    2000,
    0.2,
  );
  assert.deepEqual(
    await all.bad.rows('SELECT id, length(text) FROM n.texts WHERE id <= 8 ORDER BY id'),
    Array.from({ length: 8 }, (_, i) => [String(i + 1), 9000000]),
  );
  await all.bad.ok('DELETE FROM n.texts WHERE id <= 8');
});

test('more expensive SELECTs than threads do not delay another user', async () => {
  const heavy =
    'SELECT COUNT(*) FROM generate_series(1, 1000000) a(x), generate_series(1, 1000000) b(y) ' +
    'WHERE (x * y) % 1000003 = 7';
  await all.during('heavy SELECTs', async (late) => {
    const requests = Array.from({ length: 12 }, () => all.bad.fail(heavy, undefined, /timeout/));
    const root = all.server.root();
    const joins: number[] = [];
    while (!late()) {
      const start = performance.now();
      await root.ok('SELECT a.id % 7, COUNT(*) FROM n.short a JOIN n.short b USING (id) GROUP BY 1');
      joins.push(performance.now() - start);
      await sleep(10); // think time between queries
    }
    const middle = joins.sort((a, b) => a - b)[joins.length >> 1];
    assert.ok(middle < 1000, `another user's joins take ${middle} ms`);
    await Promise.all(requests); // All expensive SELECTs time out, because time in the queue counts toward the timeout.
  });
});

test('large responses that are never read do not delay another user', async () => {
  await all.during('unread responses', async () => {
    const requests = await Promise.all(
      Array.from({ length: 24 }, () =>
        postWithoutReading(all.bad, "SELECT repeat('x', 500000) FROM generate_series(1, 120)"),
      ),
    );
    requests.forEach((a) => a.socket.destroy());
    assert.ok(
      requests.some((a) => a.status === 200),
      "requests within the user's share of memory must succeed",
    );
  });
});

// A subscription's initial rows are read from a snapshot. If a slow reader kept that snapshot open, it would retain the
// erased data.
test('a subscription to 12 MB that is read at 16 KB/s does not block an erasure', async () => {
  const root = all.server.root();
  const victim = await all.server.createUser('victim');
  await victim.ok("INSERT INTO n.short VALUES (1, 'to be forgotten')");
  await all.bad.ok('INSERT INTO n.texts (text) SELECT repeat(md5(i::TEXT), 30) FROM generate_series(1, 12000) AS g(i)');
  const line = await Throttle.start(all.bad, 16_000);
  const socket = await Socket.open(line.client(all.bad), { path: '/v1/ws?compress=false' });
  socket.subscribe('slow', 'SELECT * FROM n.texts', {});
  await socket.take(1);
  await root.ok("DROP USER 'victim' IMMEDIATELY");
  await eventually(async () =>
    assert.ok((await root.objects("SELECT done_at FROM system.erasures WHERE user_id = 'victim'"))[0]?.done_at),
  );
  assert.equal(socket.closed, undefined);
  line.stop();
});
