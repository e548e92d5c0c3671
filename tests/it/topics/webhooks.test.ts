// Tests connectors to webhooks. tests/sql/connectors.slt has the statements' errors, and cluster/webhooks.test.ts has
// failover.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { Webhook } from 'standardwebhooks';
import { awaitJob } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { makeSecret, Receiver, soon, untilConnector, verify } from '../lib/webhooks.js';

let server: Server;
let root: Client;
before(async () => {
  // Nothing listens at this proxy, so every test also checks that the environment is ignored.
  server = await Server.start({
    env: { http_proxy: 'http://127.0.0.1:1' },
    config: { 'user_management.deletion_grace_period_days': 0 },
  });
  root = server.root();
});
after(() => server.stop());

/** Creates the namespace w with the table w.t, the topic w.dead and the connector w.hook, for one test. */
async function setUp(t: TestContext, options = '', columns = 'n INT') {
  const receiver = await Receiver.start(t);
  await root.all(`CREATE NAMESPACE w; CREATE USER TABLE w.t (id INT PRIMARY KEY, ${columns}); CREATE TOPIC w.dead`);
  t.after(() => root.ok('DROP NAMESPACE w CASCADE'));
  const [created] = await root.objects(`CREATE CONNECTOR w.hook FROM TABLE w.t TO WEBHOOK '${receiver.url}/in?k=1'
    WITH (private = true${options && ', '}${options})`);
  return { receiver, secret: created!.secret };
}
const untilHook = (expected: Parameters<typeof untilConnector>[2]) => untilConnector(root, 'w.hook', expected);
const problems = async () => {
  const sql = "SELECT problem FROM system.problems WHERE subject = 'w.hook'";
  const [first, second = []] = await Promise.all(
    server.nodes.map(async (node) => (await node.root().rows(sql)).flat()),
  );
  return [...first, ...second.filter((problem) => !first.includes(problem))];
};
const payloads = async (topic: string) =>
  (await root.objects(`CONSUME FROM ${topic} FROM EARLIEST`)).map((message) =>
    JSON.parse(Buffer.from(message.payload as number[]).toString()),
  );

test('the thread and libcurl are absent until the first connector', async (t) => {
  const resources = () => [
    server.threads('connector').length > 0,
    readFileSync(`/proc/${server.pid}/maps`, 'utf8').includes('libcurl'),
  ];
  await root.all('CREATE TOPIC default.unrelated; SELECT * FROM system.connectors; SELECT * FROM system.problems');
  assert.deepEqual(resources(), [false, false]);
  await setUp(t);
  await soon(() => assert.deepEqual(resources(), [true, true]));
});

test('a connector delivers the rows of UNDO, with their actor and cause', async (t) => {
  const { receiver } = await setUp(t);
  const user = await server.createUser('undoer');
  await root.all("ALTER TABLE w.t SET (HISTORY = '1 day'); EXECUTE AS USER 'undoer' (INSERT INTO w.t VALUES (1, 1))");
  await user.ok(`UNDO ${await user.value('SELECT max(change_id) FROM system.changes')}`);
  await receiver.until(2);
  const data = { user: 'undoer', row: { id: 1, n: 1 } };
  assert.deepEqual(
    receiver.requests.map((request) => JSON.parse(request.body).data),
    [
      { ...data, actor: 'root' },
      { ...data, cause: 'undo' },
    ],
  );
});

test('requests are signed, and their values are encoded for other systems', async (t) => {
  await root.ok("CREATE TYPE default.mood AS ENUM ('calm')");
  const { receiver, secret } = await setUp(
    t,
    `headers = '{"Authorization": "Bearer hidden"}'`,
    `n BIGINT,
    d DECIMAL(6, 2), ts TIMESTAMP, tz TIMESTAMPTZ, day DATE, j JSON, b BYTES, e EMBEDDING(2), m default.mood,
    days DATE[], js JSON[]`,
  );
  await root.all(`INSERT INTO w.t VALUES (1, 5, 1.5, '2026-01-31 10:00:00.5', '1969-12-31 23:00:00+01', '2026-01-31',
    '{"a": [1]}', X'00ff', '[1,2]', 'calm', '{2026-01-31,NULL}', '{[1]}');
    UPDATE w.t SET n = NULL WHERE id = 1; DELETE FROM w.t WHERE id = 1`);

  const old = {
    id: 1,
    n: '5',
    d: '1.50',
    ts: '2026-01-31T10:00:00.500000Z',
    tz: '1969-12-31T22:00:00.000000Z',
    day: '2026-01-31',
    j: { a: [1] },
    b: 'AP8=',
    e: [1, 2],
    m: 'calm',
    days: ['2026-01-31', null],
    js: [[1]],
  };
  const row = { ...old, n: null };
  const requests = await receiver.until(3);
  assert.deepEqual(
    requests.map(({ type, data }) => [type, data]),
    [
      ['w.t.insert', { user: 'root', row: old }],
      ['w.t.update', { user: 'root', row, old }],
      ['w.t.delete', { user: 'root', row }],
    ],
  );
  for (const request of requests) {
    verify(secret, request);
    assert.throws(() => verify(makeSecret('x'), request));
    assert.deepEqual([request.url, request.headers.authorization], ['/in?k=1', 'Bearer hidden']);
  }
  assert.deepEqual(
    (await payloads('w.hook')).map((p) => [p.n, p._old?.n]),
    [
      ['5', undefined],
      [null, '5'],
      [null, undefined],
    ],
  );
  await untilHook({ state: 'running', done: 3, lag: 0, source: 'w.t', target: `${receiver.url}/in` });
});

test('with a failing receiver and a killed server, every change arrives in order for its row', async (t) => {
  const { receiver, secret } = await setUp(t, `retry_seconds = '${Array(32).fill(0)}'`);
  receiver.respond = () => {
    if (receiver.accepted.length >= 100) {
      return undefined;
    }
    return receiver.requests.length % 4 === 0 ? 500 : 200;
  };
  for (const client of [root, await server.createUser('ann')]) {
    await client.ok(`INSERT INTO w.t VALUES ${Array.from({ length: 15 }, (_, id) => `(${id}, 0)`)}`);
    await client.all('UPDATE w.t SET n = n + 1 WHERE id >= 0;'.repeat(9));
  }
  await receiver.until(100);
  await server.kill();
  receiver.respond = () => (receiver.requests.length % 5 === 0 ? 500 : 200);
  await server.start();
  await untilHook({ state: 'running', done: 300, lag: 0 });
  receiver.assertOrdered(30, 9);
  receiver.requests.forEach((request) => verify(secret, request));
});

test('a failing message delays only its row, and can be skipped and replayed', async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '3600'");
  receiver.respond = ({ data }) => (data.row.n === 0 ? 400 : 200);
  await root.all('INSERT INTO w.t VALUES (1, 0); UPDATE w.t SET n = 1 WHERE id = 1; INSERT INTO w.t VALUES (2, 2)');
  await untilHook({ state: 'retrying', done: 1, lag: 2, last_error: /400/ });
  assert.equal(receiver.requests.length, 2);
  const partition = receiver.requests[0]!.headers['webhook-id']!.split('_')[2];
  await root.ok(`ALTER TOPIC w.hook SET GROUP 'connector/w.hook' SKIP OFFSET 0 PARTITION ${partition}`);
  await untilHook({ state: 'running', done: 2, lag: 0 });
  receiver.respond = () => 200;
  await root.ok("ALTER TOPIC w.hook SET GROUP 'connector/w.hook' EARLIEST");
  await receiver.until(5);
});

test('after the last attempt, the connector holds a message unless it has a dead-letter topic', {
  pausesMoves: true,
}, async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '0'");
  receiver.responseBody = '€'.repeat(5000);
  receiver.respond = (_, response) => response.setHeader('location', '/elsewhere') && 307;
  await root.ok('INSERT INTO w.t VALUES (1, 0)');
  await untilHook({ state: 'running', held: 1, lag: 1, last_error: /307.*RESUME/ });
  assert.deepEqual(
    receiver.requests.map((request) => request.url),
    ['/in?k=1', '/in?k=1'],
  );
  assert.deepEqual(await problems(), ['connector_held']);

  await root.all("ALTER CONNECTOR w.hook SET (dead_letter = 'w.dead'); ALTER CONNECTOR w.hook RESUME");
  await untilHook({ state: 'running', lag: 0, given_up: 1 });
  const [dead] = await payloads('w.dead');
  assert.deepEqual(
    [dead.status, dead.deliveries, dead.response, dead.payload.type],
    [307, 2, '€'.repeat(1365), 'w.t.insert'],
  );

  receiver.respond = () => undefined;
  await root.all("ALTER CONNECTOR w.hook SET (timeout_seconds = 1, retry_seconds = ''); INSERT INTO w.t VALUES (2, 0)");
  await untilHook({ given_up: 2, last_error: /timed out/ });
  receiver.respond = () => 410;
  await root.all('ALTER CONNECTOR w.hook SET (timeout_seconds = 60); INSERT INTO w.t VALUES (3, 0)');
  await untilHook({ state: 'paused', lag: 1, last_error: /410/ });
});

test('dead letters do not bypass the policies of the source table', async (t) => {
  await setUp(t);
  const worker = await server.createUser('worker', 'service');
  await root.all(`CREATE SHARED TABLE w.guarded (id INT PRIMARY KEY); CREATE POLICY p ON w.guarded USING (false);
    ALTER TABLE w.guarded FORCE ROW LEVEL SECURITY`);
  await worker.ok('CONSUME FROM w.dead');
  await root.ok(
    "CREATE CONNECTOR w.g FROM TABLE w.guarded TO WEBHOOK 'https://a.invalid' WITH (dead_letter = 'w.dead')",
  );
  await worker.fail('CONSUME FROM w.dead', undefined, /has policies/);
});

test('an unavailable receiver uses no attempts, and Retry-After is honored', async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = ''");
  receiver.respond = (_, response) => {
    if (receiver.requests.length === 1) {
      return void response.destroy();
    }
    response.setHeader('retry-after', '1');
    return receiver.requests.length === 2 ? 429 : 200;
  };
  await root.ok('INSERT INTO w.t VALUES (1, 0)');
  await untilHook({ state: 'running', done: 1 });
  assert.ok(receiver.requests[2]!.at - receiver.requests[1]!.at >= 990);
});

test('messages that crash the receiver do not block the others', async (t) => {
  const { receiver } = await setUp(t);
  receiver.respond = ({ data }) => (data.row.n === 0 ? 502 : 200);
  await root.ok('INSERT INTO w.t VALUES (1, 0), (2, 0)');
  await untilHook({ state: 'retrying' });
  await root.ok('INSERT INTO w.t SELECT i, 1 FROM generate_series(3, 102) AS g(i)');
  await untilHook({ done: 100, lag: 2 });
});

test('an oversized message delays only its row, however many changes follow', async (t) => {
  const { receiver } = await setUp(t, '', 'body TEXT');
  await root.ok('INSERT INTO w.t VALUES (1, repeat(chr(1), 4300000))');
  for (let i = 0; i < 22; i++) {
    await root.all('UPDATE w.t SET body = random()::TEXT WHERE id = 1;'.repeat(50));
  }
  await root.ok("INSERT INTO w.t VALUES (2, '')");
  await untilHook({ state: 'running', held: 1, done: 1, lag: 1101 });
  assert.equal(receiver.requests.length, 1);
  await root.all("CLEAR TOPIC w.hook; UPDATE w.t SET body = '' WHERE id = 1");
  await untilHook({ held: 0, done: 2, lag: 0, lost: 1101 });
});

test('a message that is retried delays only its row, however many changes follow', async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '3600'");
  receiver.respond = ({ data }) => (data.row.id !== 0 ? 500 : 200);
  await root.ok('INSERT INTO w.t SELECT i, 0 FROM generate_series(1, 30) AS g(i)');
  await root.all('UPDATE w.t SET n = n + 1 WHERE id > 0;'.repeat(40));
  await root.ok('INSERT INTO w.t VALUES (0, 0)');
  await untilHook({ done: 1, lag: 1230 });
});

for (const [outcome, retries] of Object.entries({ held: '', retried: '3600' })) {
  test(`a SHARED row without a primary key that is ${outcome} delays only its own changes`, async (t) => {
    const { receiver } = await setUp(t, `retry_seconds = '${retries}'`);
    receiver.respond = ({ data }) => (data.row.id === 1 ? 500 : 200);
    await root.all(`CREATE SHARED TABLE w.log (id INT, n INT);
      ${['INSERT', 'UPDATE', 'DELETE'].map((op) => `ALTER TOPIC w.hook ADD SOURCE w.log ON ${op};`).join('')}
      INSERT INTO w.log VALUES (1, 0), (2, 0); UPDATE w.log SET n = 1 WHERE true;
      BEGIN; UPDATE w.log SET n = 2 WHERE true; UPDATE w.log SET n = 3 WHERE true; COMMIT;
      DELETE FROM w.log WHERE true`);
    await soon(() =>
      assert.ok(receiver.requests.some(({ type, data }) => type === 'w.log.delete' && data.row.id === 2)),
    );
    const values = (id: number) =>
      receiver.requests.filter(({ data }) => data.row.id === id).map(({ data }) => data.row.n);
    await soon(() => assert.deepEqual(values(1), [0]));
    assert.deepEqual(values(2), values(2).sort());
  });
}

test('shared messages that hang leave a slot for users, however many partitions they have', async (t) => {
  await setUp(t);
  const receiver = await Receiver.start(t);
  const open: { end(): void }[] = [];
  receiver.respond = ({ data }, response) => (data.user ? 200 : void open.push(response));
  await root.all(`CREATE TOPIC w.mixed PARTITIONS 4; ALTER TOPIC w.mixed ADD SOURCE w.t ON INSERT;
    CREATE CONNECTOR w.c FROM TOPIC w.mixed TO WEBHOOK '${receiver.url}'
      WITH (private = true, concurrency = 3, timeout_seconds = 60);
    ${"PUBLISH TO w.mixed VALUE '1';".repeat(12)}`);
  await soon(() => assert.ok(open.length >= 2));
  await root.ok('INSERT INTO w.t VALUES (1, 0)');
  await untilConnector(root, 'w.c', { done: 1 });
  assert.equal(open.length, 2);

  receiver.respond = () => 200;
  open.forEach((response) => response.end());
  await untilConnector(root, 'w.c', { done: 13, lag: 0 });
});

test('retries of shared messages that hang leave slots for the other keys', async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '0', timeout_seconds = 60");
  receiver.respond = ({ data }) => {
    const isFirst = receiver.requests.filter((request) => request.data.key === data.key).length === 1;
    return data.key === 'good' ? 200 : isFirst ? 500 : undefined;
  };
  await root.all(Array.from({ length: 10 }, (_, key) => `PUBLISH TO w.hook KEY '${key}' VALUE '1';`).join(''));
  await soon(() => assert.ok(receiver.requests.length >= 14));
  await root.all("PUBLISH TO w.hook KEY 'good' VALUE '1';".repeat(3));
  await untilHook({ done: 3 });
  assert.equal(receiver.requests.length, 17);
});

test('a backlog of SHARED rows that hang delays later rows by one timeout', { list: 'test-long' }, async (t) => {
  const { receiver } = await setUp(t, "timeout_seconds = 1, retry_seconds = '1,1,1,1'");
  receiver.respond = ({ data }) => (Number(data.row.id) > 1000 ? 200 : undefined);
  await root.all(`CREATE SHARED TABLE w.s (id INT PRIMARY KEY, n INT);
    ALTER TOPIC w.hook ADD SOURCE w.s ON INSERT; ALTER TOPIC w.hook ADD SOURCE w.s ON UPDATE;
    INSERT INTO w.s SELECT i, 0 FROM generate_series(1, 1020) AS g(i)`);
  await receiver.until(20);
  assert.ok(receiver.requests.length < 100);

  await root.ok('UPDATE w.s SET n = 1 WHERE true');
  receiver.respond = () => 200;
  await untilHook({ done: 2040, lag: 0 });
  receiver.assertOrdered(1020, 1);
});

test('a filter does not reorder the changes of a SHARED row without a primary key', async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '1'");
  receiver.respond = () => (receiver.requests.length === 1 ? 500 : 200);
  await root.all(`CREATE SHARED TABLE w.log (n INT); ALTER TOPIC w.hook ADD SOURCE w.log ON UPDATE WHERE n <> 2;
    INSERT INTO w.log VALUES (0); ${'UPDATE w.log SET n = n + 1 WHERE true;'.repeat(3)}`);
  await untilHook({ done: 2 });
  assert.equal(receiver.requests.map(({ data }) => data.row.n).join(), '1,1,3');
});

test("a user's large requests that hang leave capacity for other users", async (t) => {
  const { receiver } = await setUp(t, 'timeout_seconds = 60', 'body TEXT');
  receiver.respond = ({ data }) => (data.user === 'root' ? undefined : 200);
  for (let id = 0; id < 4; id++) {
    await root.ok(`INSERT INTO w.t VALUES (${id}, repeat(chr(1), 750000))`);
  }
  await soon(() => assert.equal(receiver.requests.length, 2));
  await (await server.createUser('dee')).ok("INSERT INTO w.t VALUES (1, '')");
  await untilHook({ done: 1, lag: 4 });
});

test('an erasure affects held messages only if it removes one', { list: 'test-long' }, async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = ''");
  receiver.respond = ({ data }) => (data.row ? 500 : 200);
  await root.ok(
    `CREATE CONNECTOR w.erased FROM TOPIC auth.erasures TO WEBHOOK '${receiver.url}' WITH (private = true)`,
  );
  await (await server.createUser('eli')).ok('INSERT INTO w.t VALUES (1, 0)');
  await untilHook({ held: 1 });
  await server.createUser('fay');
  await root.ok("DROP USER 'fay'");
  await untilConnector(root, 'w.erased', { done: 1 });
  await untilHook({ held: 1 });
  assert.equal(receiver.requests.length, 2);

  await root.ok("DROP USER 'eli'");
  await untilHook({ held: 0, lag: 0 });
  await untilConnector(root, 'w.erased', { done: 2 });
});

test('renaming a key column does not let a change overtake a held one', async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '', concurrency = 1");
  receiver.respond = ({ type }) => (type === 'w.pairs.insert' ? 500 : 200);
  await root.all(`CREATE USER TABLE w.pairs (a INT, b INT, PRIMARY KEY (a, b));
    ALTER TOPIC w.hook ADD SOURCE w.pairs ON INSERT; ALTER TOPIC w.hook ADD SOURCE w.pairs ON DELETE;
    INSERT INTO w.pairs VALUES (1, 1); ALTER TABLE w.pairs RENAME COLUMN b TO c;
    DELETE FROM w.pairs WHERE a = 1; INSERT INTO w.t VALUES (1, 0)`);
  await soon(() => assert.equal(receiver.requests[1]?.type, 'w.t.insert'));
});

test('a gateway error counts as an attempt while other messages succeed', async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '', dead_letter = 'w.dead'");
  receiver.respond = ({ data }) => (data.row.n === 0 ? 504 : 200);
  await root.ok('INSERT INTO w.t VALUES (1, 0)');
  await soon(() => assert.ok(receiver.requests.length >= 2));
  await root.ok('INSERT INTO w.t VALUES (2, 1)');
  await untilHook({ state: 'running', done: 1, given_up: 1 });
});

test('gateway errors for five keys make the whole connector back off', async (t) => {
  const { receiver } = await setUp(t, 'concurrency = 1');
  receiver.respond = () => (receiver.requests.length <= 5 ? 503 : 200);
  await root.all([1, 2, 3, 4, 5, 6].map((key) => `PUBLISH TO w.hook KEY '${key}' VALUE '1';`).join(''));
  await untilHook({ done: 6 });
  const times = receiver.requests.map((request) => request.at);
  assert.ok(times[5]! - times[0]! >= 240);
});

test('gateway errors for many keys do not hide a later message', { list: 'test-long' }, async (t) => {
  const { receiver } = await setUp(t);
  receiver.respond = ({ data }) => (data.key === 'good' ? 200 : 502);
  const keys = [...Array(200).keys(), 'good'];
  await root.all(`BEGIN; ${keys.map((key) => `PUBLISH TO w.hook KEY '${key}' VALUE '1';`).join('')} COMMIT`);
  await untilHook({ done: 1, lag: 200 });
});

test('a failing message does not stop 100,000 later ones', { list: 'qualify' }, async (t) => {
  const { receiver } = await setUp(t, "retry_seconds = '3600'");
  receiver.respond = ({ data }) => (data.row.n === 0 ? 500 : 200);
  await root.ok('INSERT INTO w.t VALUES (0, 0)');
  for (let done = 10_000; done <= 100_000; done += 10_000) {
    await root.ok(`INSERT INTO w.t SELECT i, 1 FROM generate_series(${done - 9999}, ${done}) AS g(i)`);
    await untilHook({ done, lag: 1 });
  }
});

test('70,000 failing SHARED rows do not stop a later one, and none of them is lost', { list: 'qualify' }, async (t) => {
  const { receiver } = await setUp(t, `retry_seconds = '${Array(10).fill(30)}'`);
  receiver.respond = ({ data }) => (data.row.n === 0 ? 500 : 200);
  await root.all(`CREATE SHARED TABLE w.s (id INT PRIMARY KEY, n INT);
    ALTER TOPIC w.hook ADD SOURCE w.s ON INSERT; ALTER TOPIC w.hook ADD SOURCE w.s ON UPDATE`);
  for (let last = 10_000; last <= 70_000; last += 10_000) {
    await root.ok(`INSERT INTO w.s SELECT i, 0 FROM generate_series(${last - 9999}, ${last}) AS g(i)`);
    await soon(() => assert.ok(receiver.requests.some(({ data }) => data.row.id === last)));
  }
  await root.all('UPDATE w.s SET n = 1 WHERE id = 69000; INSERT INTO w.s VALUES (0, 1)');
  await untilHook({ done: 1, lag: 70_001, held: 70_001 - 49_152 });

  receiver.respond = () => 200;
  await untilHook({ held: 0 });
  await untilHook({ lag: 0 });
  assert.equal(new Set(receiver.accepted.map(({ body }) => body)).size, 70_002);
});

test('dead letters cannot form a cycle', async (t) => {
  await setUp(t, "dead_letter = 'w.dead'");
  await root.fail(
    "CREATE CONNECTOR w.c FROM TOPIC w.dead TO WEBHOOK 'https://a.invalid' WITH (dead_letter = 'w.hook')",
    undefined,
    /would return to topic w.dead/,
  );
});

test('a receiver that hangs gets `concurrency` requests of several users, and does not delay shutdown', async (t) => {
  const { receiver } = await setUp(t, 'concurrency = 2, timeout_seconds = 60');
  receiver.respond = () => undefined;
  await root.ok('INSERT INTO w.t VALUES (1, 0), (2, 0), (3, 0)');
  await soon(() => assert.equal(receiver.requests.length, 1));
  await (await server.createUser('cy')).ok('INSERT INTO w.t VALUES (1, 0)');
  await soon(() => assert.equal(receiver.requests[1]?.data.user, 'cy'));
  await server.stop();
  assert.equal(receiver.requests.length, 2);
  receiver.respond = () => 200;
  await server.start();
  await receiver.until(4);
});

test('messages that are deleted before delivery count as lost once', async (t) => {
  const { receiver } = await setUp(t);
  await root.all('ALTER CONNECTOR w.hook PAUSE; INSERT INTO w.t VALUES (1, 0), (2, 0); CLEAR TOPIC w.hook');
  await untilHook({ state: 'paused', lost: 2, lag: 0 });
  await root.all('ALTER CONNECTOR w.hook RESUME; INSERT INTO w.t VALUES (3, 0)');
  await untilHook({ done: 1 });
  await server.restart();
  await untilHook({ lost: 2 });
  assert.equal(receiver.requests.length, 1);
  assert.deepEqual(await problems(), ['connector_lost']);
  let metrics = '';
  for (const node of server.nodes) {
    const headers = { authorization: `Bearer ${node.rootToken()}` };
    metrics += await (await fetch(`${node.url}/metrics`, { headers })).text();
  }
  assert.match(metrics, /^kalamdb_connector_lost_total\{connector="w.hook"\} 2$/m);
});

test('published messages and erasures are forwarded, but not the rows of an erased user', async (t) => {
  const { receiver } = await setUp(t);
  await root.all(`ALTER CONNECTOR w.hook PAUSE; PUBLISH TO w.dead VALUE 'earlier';
    CREATE CONNECTOR w.news FROM TOPIC w.dead TO WEBHOOK '${receiver.url}' WITH (private = true, start = 'latest');
    CREATE CONNECTOR w.erased FROM TOPIC auth.erasures TO WEBHOOK '${receiver.url}' WITH (private = true);
    PUBLISH TO w.dead KEY 'k' VALUE 'later'`);
  await receiver.until(1);
  await (await server.createUser('bob')).ok('INSERT INTO w.t VALUES (1, 0)');
  await root.ok("CREATE USER 'acme' WITH PASSWORD 'Long-Enough-7!' ROLE 'service' FOR 'acme-%'");
  await (await server.login('acme')).fail("PUBLISH TO auth.erasures VALUE 'forged'", undefined, /permission denied/);
  await root.ok("DROP USER 'bob'");
  await receiver.until(2);
  await root.ok('ALTER CONNECTOR w.hook RESUME');
  await untilHook({ lag: 0, done: 0 });
  assert.deepEqual(
    receiver.requests.map(({ type, data }) => [type, data.key, data.value]),
    [
      ['w.dead.publish', 'k', 'later'],
      ['auth.erasures.publish', 'bob', { user: 'bob' }],
    ],
  );
});

test('secrets are rotated and hidden, and a connector that is restored elsewhere is paused', async (t) => {
  const { receiver, secret } = await setUp(t, `headers = '{"x-key": "hush-hush"}'`);
  const next = makeSecret('n');
  await root.all(`ALTER CONNECTOR w.hook SET (secret = '${next}'); INSERT INTO w.t VALUES (1, 0)`);
  const [first] = await receiver.until(1);
  [secret, next].forEach((key) => verify(key, first!));

  const runJob = async (client: Client, sql: string) =>
    assert.equal((await awaitJob(client, /Job ID: (\S+)$/.exec(await client.message(sql))![1]!)).status, 'completed');
  const backup = join(makeTempDir(), 'backup');
  await untilConnector(root, 'w.hook', { lag: 0 }); // an unacknowledged message would be restored
  await runJob(root, `BACKUP DATABASE w TO '${backup}'`);
  const visible = JSON.stringify([
    await root.sql(`ALTER CONNECTOR w.hook SET (secret = '${next}', concurrency = 0)`),
    await root.sql(`ALTER CONNECTOR w.hook SET (secret = ${next})`),
    await root.all('SELECT * FROM system.connectors; SELECT * FROM system.audit_log; SELECT * FROM system.requests'),
  ]);
  assert.match(visible, /"ALTER_CONNECTOR","connector:w.hook"/);
  await server.stop();
  const files = [backup, server.dataDir]
    .flatMap((dir) => readdirSync(dir, { recursive: true, withFileTypes: true }))
    .filter((file) => file.isFile())
    .map((file) => readFileSync(join(file.parentPath, file.name)));
  await server.start();
  for (const hidden of [String(secret), next.slice(0, 30), 'hush-hush']) {
    assert.ok(![visible, server.log(), ...files].some((content) => content.includes(hidden)), hidden);
  }

  const other = await Server.start({ config: { 'connectors.proxy': receiver.url } });
  t.after(() => other.stop());
  const admin = other.root();
  await runJob(admin, `RESTORE DATABASE w FROM '${backup}'`);
  assert.match(
    String(await admin.value("SELECT message FROM system.jobs WHERE job_type = 'restore'")),
    /cannot decrypt the secrets of 1 .* w\.hook .*storage\.credentials_secret/,
  );
  await admin.ok('INSERT INTO w.t VALUES (2, 0)');
  await untilConnector(admin, 'w.hook', { state: 'paused', lag: 1 });
  await admin.ok('ALTER CONNECTOR w.hook RESUME');
  await untilConnector(admin, 'w.hook', { state: 'failed', last_error: /cannot decrypt/ });
  await admin.all(`ALTER CONNECTOR w.hook SET (secret = '${next}', headers = '{}', url = 'http://proxied.invalid/');
    ALTER CONNECTOR w.hook RESUME`);
  const [, second] = await receiver.until(2);
  verify(next, second!);
  assert.equal(second!.url, 'http://proxied.invalid/');
  assert.notEqual(second!.headers['webhook-id'], first!.headers['webhook-id']);

  other.configure({ 'connectors.allow_private': false, 'storage.credentials_secret': 'introduced later'.repeat(2) });
  await other.restart();
  await untilConnector(admin, 'w.hook', { state: 'failed', last_error: /allow_private/ });
});

test('the guide shows the real request, and its handler accepts it', async (t) => {
  const receiver = await Receiver.start(t);
  const guide = readFileSync(new URL('../../../docs/guides/webhooks.md', import.meta.url), 'utf8');
  const [create, write, body, handler] = [...guide.matchAll(/^```\w+\n(.*?)^```/gms)].map((match) => match[1]!);
  const results = await root.all(create!.replace(/'https:.*'/, `'${receiver.url}' WITH (private = true)`));
  await root.all(write!);
  const [, request] = await receiver.until(2);
  assert.deepEqual({ ...JSON.parse(request!.body), timestamp: '' }, { ...JSON.parse(body!), timestamp: '' });
  const handle = new Function('Webhook', handler!.replace(/^import.*/, '').replace('export', 'return'))(Webhook);
  assert.equal(handle(results.at(-1)!.rows![0]![1], request!.body, request!.headers), 'Order 1 is paid');
});
