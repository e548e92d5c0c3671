// Tests that each protocol works through a node of a group that does not have the data. Ann's shard is in group 1, and
// all other shards are in group 0.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before } from 'node:test';
import { findLeader } from '../lib/cluster.js';
import { CLOSE, Streams } from '../lib/durable.js';
import { download, reference, sha256, uploadOk } from '../lib/files.js';
import { type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client, Reply } from '../lib/http.js';
import { assertSeries, readIds } from '../lib/large_results.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { brief, PASSWORD, query, run, sync, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const SCHEMA = `CREATE NAMESPACE a;
  CREATE USER TABLE a.u (id INT PRIMARY KEY, body TEXT, f FILE, doc DOCUMENT);
  CREATE SHARED TABLE a.s (id INT PRIMARY KEY, body TEXT, f FILE, doc DOCUMENT) WITH (ACCESS_LEVEL = 'PUBLIC')`;

async function send(client: Client, body: object, prefix = '', headers = {}) {
  const response = await client.post(`${prefix}/v1/api/sql`, body, headers);
  return (await response.json()) as Reply & { transaction_id?: string; error?: { group?: number } };
}

describe('routing between groups', { concurrency: false }, () => {
  let cluster: Sharded, zero: Server, leader: Server, follower: Server;
  /** Both users connect to the group that does not store their data. */
  let ann: Client, bob: Client;
  before(async () => {
    cluster = await startGroups([1, 3], { 'auth.allow_anonymous': true });
    [zero] = cluster.groups[0];
    leader = await findLeader(cluster.groups[1]);
    follower = cluster.groups[1].find((node) => node !== leader)!;
    await follower.root().all(SCHEMA);
    ann = through(zero, await follower.createUser('ann', 'service'));
    bob = await follower.createUser('bob', 'service');
    const shard = await zero.root().value("SELECT shard_id FROM system.users WHERE user_id = 'ann'");
    await leader.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  });
  after(() => stopGroups(cluster));

  test('statements run at their home, and responses name the groups', async () => {
    for (const user of [ann, bob]) {
      await user.ok('INSERT INTO a.u (id, body) VALUES (1, CURRENT_USER()), (2, $1)', ['"'.repeat(100_000)]);
    }
    for (const node of [zero, leader, follower]) {
      assert.equal(await through(node, ann).value('SELECT body FROM a.u WHERE id = 1'), 'ann');
      assert.equal(await node.root().value("EXECUTE AS USER 'bob' (SELECT body FROM a.u WHERE id = 1)"), 'bob');
    }
    for (const prefix of ['', '/g/0', '/g/1', '/g/9']) {
      const { status, headers } = await ann.post(`${prefix}/v1/api/sql`, { sql: 'SELECT id FROM a.u' });
      assert.deepEqual([status, headers.get('x-kalam-group'), headers.get('x-kalam-node-group')], [200, '1', '0']);
    }
    assert.equal((await ann.post('/g/0/v1/api/auth/logout', {})).status, 404);
    const forged = await send(ann, { sql: 'SELECT id FROM a.u; SELECT 2' }, '', {
      'x-kalam-route': '1 0 1 0 0 0 a',
    });
    assert.equal(forged.results.length, 2);
  });

  test('a large PostgreSQL result arrives from another group', async () => {
    await zero.root().ok('CREATE USER TABLE a.wide (id INT PRIMARY KEY)');
    await ann.ok('INSERT INTO a.wide SELECT generate_series(1, 500)');
    const sql = "SELECT id, repeat('x', 10000) FROM a.wide ORDER BY id";
    const proxied = await Wire.connect(zero, { user: 'ann' });
    const relayed = await Wire.connect(zero, { user: 'root', password: zero.rootToken() });
    assertSeries((await readIds(proxied, sql)).ids, 500);
    assertSeries((await readIds(relayed, `EXECUTE AS USER 'ann' (${sql})`)).ids, 500);
    proxied.close();
    relayed.close();
  });

  test('a batch continues in each home without repeating a statement', async () => {
    for (const [i, node] of [zero, leader, follower].entries()) {
      const results = await through(node, ann).all(
        `SELECT '}"{'; USE a; INSERT INTO s (id) VALUES ($1); BEGIN; INSERT INTO u (id) VALUES ($1); COMMIT;
         DO $$ BEGIN UPDATE s SET body = 'seen' WHERE TRUE; END $$; SELECT s.body FROM u JOIN s USING (id) WHERE id = $1`,
        [10 + i],
      );
      assert.deepEqual([results.length, results[0].rows, results[7].rows], [8, [['}"{']], [['seen']]]);
    }
    const restarted = `INSERT INTO a.s (id) VALUES (18); USE a; BEGIN; SELECT id FROM s WHERE id = 18; USE system;
      DO $$ BEGIN INSERT INTO a.u (id) VALUES (18); END $$; COMMIT`;
    assert.deepEqual(
      (await ann.all(restarted)).flatMap((result) => result.rows ?? []),
      [[18]],
    );
    await ann.fail(
      'INSERT INTO a.s (id) VALUES (19); INSERT INTO a.u (id) VALUES (1)',
      undefined,
      /^Statement 2 failed/,
    );
  });

  test('a sequence advances in its own group, and SET ROLE selects the group of that user', async () => {
    await zero.root().ok('CREATE SEQUENCE a.n');
    const sql = "SELECT nextval('a.n'); EXECUTE AS USER 'ann' (SELECT id FROM a.u WHERE id = 1); SELECT nextval('a.n')";
    assert.deepEqual(
      (await leader.root().all(sql)).flatMap((result) => result.rows),
      [['1'], [1], ['2']],
    );
    const wire = await Wire.connect(follower, { user: 'root', password: follower.rootToken() });
    await wire.rows('SET ROLE ann');
    assert.equal(await wire.value('SELECT body FROM a.u WHERE id = 1'), 'ann');
  });

  test('an idempotency key applies through every node', async () => {
    for (const node of [zero, leader, follower]) {
      const sql = 'INSERT INTO a.u (id) VALUES (20)';
      assert.equal((await send(through(node, ann), { sql }, '', { 'idempotency-key': 'k' })).error, undefined);
    }
  });

  test('a transaction moves to the group of its data', async () => {
    const attempt = async (table: string, id: number, prefix: string) => {
      const { transaction_id } = await send(ann, { sql: 'BEGIN', keep_transaction: true }, prefix);
      const sql = `INSERT INTO ${table} (id) VALUES (${id})`;
      const { error } = await send(through(follower, ann), { sql, transaction_id, keep_transaction: true });
      assert.equal(error, undefined);
      assert.equal((await send(ann, { sql: 'COMMIT', transaction_id })).error, undefined);
    };
    for (const table of ['a.u', 'a.s']) {
      await attempt(table, 30, '/g/0');
      await attempt(table, 31, '/g/1');
    }
    assert.equal(await ann.value('SELECT count(*) FROM a.u JOIN a.s USING (id) WHERE id IN (30, 31)'), '2');
  });

  test('sign-up and Basic authentication work outside group 0', async () => {
    const headers = { 'content-type': 'application/json' };
    const created = await fetch(`${leader.url}/v1/api/auth/anonymous`, { method: 'POST', headers, body: '{}' });
    const { access_token } = await created.json();
    for (const authorization of [`Bearer ${access_token}`, `Basic ${btoa(`ann:${PASSWORD}`)}`]) {
      assert.equal((await send(bob, { sql: 'SELECT id FROM a.u' }, '', { authorization })).error, undefined);
    }
  });

  test('long bodies of COPY, uploads and downloads reach their home', async () => {
    const content = randomBytes(3 << 20);
    const body = Array.from({ length: 200 }, (_, i) => `${1000 + i}\t${'x'.repeat(1000)}\n`).join('');
    for (const [user, table] of [
      [ann, 'a.u'],
      [bob, 'a.u'],
      [through(leader, ann), 'a.s'],
    ] as const) {
      const copied = await fetch(`${user.url}/v1/api/copy?sql=COPY ${table} (id, body) FROM STDIN`, {
        method: 'POST',
        headers: { authorization: `Bearer ${user.token}` },
        body,
      });
      assert.match(await copied.text(), /"row_count":200/);
      await uploadOk(user, `INSERT INTO ${table} (id, f) VALUES (40, FILE("f"))`, { f: content });
      await uploadOk(user, `INSERT INTO ${table} (id, f) VALUES (41, FILE("f"))`, { f: 'short' });
      const { sub, id } = await reference(user, `SELECT f FROM ${table} WHERE id = 40`);
      const head = await download(user, user.url, table, { sub, at: id }, { method: 'HEAD' });
      assert.equal(head.headers.get('content-length'), `${content.length}`);
      const file = await download(user, user.url, table, { sub, at: id });
      assert.equal(sha256(Buffer.from(await file.arrayBuffer())), sha256(content));
    }
  });

  test('durable streams and documents', async () => {
    for (const user of [ann, bob]) {
      const streams = new Streams(user, user.token);
      await streams.create('log', 'a');
      await (await streams.follow('log')).cancel();
      const reader = await streams.follow('log');
      await streams.append('log', 'b');
      await eventually(() => assert.equal(reader.text, 'ab'));
      await streams.append('log', 'c'.repeat(100_000), CLOSE);
      await reader.ended;
      assert.deepEqual([reader.text.length, reader.closed], [100_002, true]);
      for (const path of ['_documents/a.u/doc/1', '_documents/a.s/doc/10']) {
        await streams.append(path, user.url, { 'content-type': 'application/octet-stream' });
        assert.ok((await streams.read(path)).includes(user.url));
      }
    }
  });

  test('a WebSocket is served by the group of its user or of its prefix', async () => {
    for (const [group, user] of [bob, ann].entries()) {
      const socket = await Socket.open(user, { header: false });
      socket.send({ type: 'authenticate', method: 'jwt', token: user.token });
      socket.subscribe('u', 'SELECT id, body FROM a.u WHERE id = 50');
      assert.equal((await socket.find((m) => m.type === 'auth_success')).group, group);
      await socket.take(1, 'u');
      const body = randomBytes(200_000).toString('hex');
      await user.ok('INSERT INTO a.u (id, body) VALUES (50, $1)', [body]);
      await socket.find((m) => m.type === 'change' && JSON.stringify(m).includes(body));
      socket.send({ type: 'authenticate', method: 'jwt', token: 'wrong' });
      await eventually(() => assert.deepEqual(socket.closed, { code: 1008, reason: 'Authentication failed' }));
    }
    for (const [path, expected] of [
      ['/v1/ws', 'WRONG_GROUP'],
      ['/g/1/v1/ws', 'subscription_ack'],
    ]) {
      const socket = await Socket.open(zero.root(), { path });
      socket.subscribe('u', "EXECUTE AS USER 'ann' (SELECT id FROM a.u)");
      const [first] = await socket.take(1, 'u');
      assert.equal(first.code ?? first.type, expected);
      assert.equal(first.group, expected === 'WRONG_GROUP' ? 1 : undefined);
      await socket.close();
    }
  });

  test('PostgreSQL statements, transactions and advisory locks', async () => {
    for (const [i, node] of [zero, leader, follower].entries()) {
      const wire = await Wire.connect(node, { user: 'ann', password: PASSWORD });
      assert.ok((await wire.exec(run('SELECT body FROM a.u WHERE id = $1', '1'), sync)).includes('D ann'));
      for (const table of ['a.u', 'a.s']) {
        await wire.rows(`BEGIN; SELECT 1; INSERT INTO ${table} (id) VALUES (${60 + i})`);
        assert.equal(await wire.value(`SELECT count(*) FROM ${table} WHERE id = ${60 + i}`), '1');
        await wire.rows('COMMIT');
      }
      const remove = `BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM a.s; DELETE FROM a.s WHERE id = ${60 + i}`;
      assert.ok((await wire.exec(`${remove}; COMMIT`)).includes('C DELETE 1'));
      assert.equal(await wire.value('SELECT pg_try_advisory_lock(1)'), i === 0 ? 't' : 'f');
    }
  });

  test('a function takes its advisory lock in group 0', async (t) => {
    const holder = await Wire.connect(zero, { user: 'root', password: zero.rootToken() });
    t.after(() => holder.close());
    await holder.rows(`CREATE FUNCTION a.try_lock(k INT) RETURNS BOOLEAN LANGUAGE plpgsql AS
      $$ BEGIN RETURN pg_try_advisory_xact_lock(k); END $$`);
    for (const [key, node] of [zero, leader, follower].entries()) {
      const wire = await Wire.connect(node, { user: 'ann', password: PASSWORD });
      t.after(() => wire.close());
      await holder.rows('SELECT pg_advisory_lock(9)');
      assert.equal(await wire.value('SELECT a.try_lock(9)'), 'f');
      assert.equal(await wire.value(`BEGIN; SELECT a.try_lock(1${key})`), 't');
      assert.equal(await holder.value(`SELECT pg_try_advisory_xact_lock(1${key})`), 'f');
      assert.equal(await ann.value(`SELECT NOT a.try_lock(1${key})`), true);
      await wire.rows('COMMIT');
      await assert.rejects(wire.rows('SELECT a.try_lock(8) FROM a.u'), /cannot both take an advisory lock/);
    }
  });

  test("a PostgreSQL connection subscribes in its user's group, and can be canceled", async () => {
    for (const [node, user, login] of [
      [zero, ann, { user: 'ann', password: PASSWORD }],
      [follower, bob, { user: 'token', password: bob.token }],
    ] as const) {
      const wire = await Wire.connect(node, { ...login, parameters: { application_name: 'proxied' } });
      assert.equal(await wire.value('SHOW application_name'), 'proxied');
      assert.equal((await wire.rows("SELECT repeat('x', 40000) FROM a.u WHERE id >= 1000")).length, 200);
      wire.send(query('SUBSCRIBE TO a.u WHERE id = 65'));
      await wire.until('D');
      await user.ok('INSERT INTO a.u (id) VALUES (65)');
      assert.match(brief((await wire.next())!), /^D insert/);
      await wire.cancel(node);
      assert.ok((await wire.until()).map(brief).includes('E 57014'));
    }
    assert.equal((await fetch(`${zero.url}/g/1/v1/internal/postgres`)).status, 403);
  });

  test('MCP calls run in the group of their user, where UNDO finds their changes', async () => {
    for (const user of [ann, bob]) {
      const agent = await Agent.create(user);
      const { change_id } = await agent.write('INSERT INTO a.u (id) VALUES (70)');
      assert.deepEqual(await agent.rows('SELECT id FROM a.u WHERE id = 70'), [[70]]);
      assert.equal(await user.value('SELECT count(*) FROM system.calls'), '2');
      await user.ok(`UNDO ${change_id}`);
      assert.deepEqual(await user.rows('SELECT id FROM a.u WHERE id = 70'), []);
    }
  });

  test("an agent's write to a SHARED table runs in group 0, within the token's budget", async () => {
    await zero.root().ok('CREATE POLICY everyone ON a.s USING (true) WITH CHECK (true)');
    const agent = await Agent.create(ann, 'sharer', "SCOPE = 'read, write, write:shared', MAX_WRITES = 2");
    await agent.write('INSERT INTO a.u (id) VALUES (71)');
    await agent.at(follower).write('INSERT INTO a.s (id) VALUES (71)');
    await assert.rejects(agent.write('INSERT INTO a.s (id) VALUES (72)'), /0 are left/);
    assert.deepEqual(await ann.rows('SELECT id FROM a.s WHERE id IN (71, 72)'), [[71]]);
    assert.equal(await ann.value('SELECT count(*) FROM system.calls'), '5', 'a redirected call is logged once');
  });

  test('a query over all users reads each partition once', async () => {
    // Two large partitions in one shard need two pages.
    await zero
      .root()
      .all(
        Array.from({ length: 60 }, (_, i) => `CREATE USER 'p${i}' WITH PASSWORD '${PASSWORD}' ROLE 'user'`).join(';'),
      );
    const [pair] = await zero
      .root()
      .rows(`SELECT a.user_id, b.user_id FROM system.users a JOIN system.users b USING (shard_id)
      WHERE a.user_id < b.user_id AND a.user_id LIKE 'p%' AND b.user_id LIKE 'p%'`);
    await zero.root().ok('CREATE USER TABLE a.large (id INT PRIMARY KEY, body TEXT)');
    const users = ['ann', ...pair];
    for (const user of users) {
      for (const id of [1, 2, 3]) {
        await zero.root().ok(`EXECUTE AS USER '${user}' (INSERT INTO a.large VALUES (${id}, repeat('x', 800000)))`);
      }
    }
    for (const node of [zero, follower]) {
      const count = (filter: string) =>
        node
          .root()
          .rows(`EXECUTE AS ALL USERS (SELECT _user, count(body) FROM a.large ${filter} GROUP BY 1 ORDER BY 1)`);
      assert.deepEqual(
        await count(''),
        users.map((user) => [user, '3']),
      );
      assert.deepEqual(await count(`WHERE _user IN ('', 'ann', '${pair[1]}') AND id > 1`), [
        ['ann', '2'],
        [pair[1], '2'],
      ]);
    }
  });

  test('system tables cover all groups', async () => {
    await zero.root().all('CREATE TOPIC a.t; ALTER TOPIC a.t ADD SOURCE a.u ON INSERT');
    await ann.ok('INSERT INTO a.u (id) VALUES (80)');
    await bob.ok('INSERT INTO a.u (id) VALUES (80)');
    await zero.root().all("ALTER USER 'ann' SET STORAGE LIMIT '1GB'; ALTER USER 'bob' SET STORAGE LIMIT '1GB'");
    await uploadOk(ann, 'INSERT INTO a.s (id, f) VALUES (80, FILE("f"))', { f: 'within the limit' });
    const socket = await Socket.open(ann);
    socket.subscribe('listed', 'SELECT id FROM a.u');
    await socket.take(1, 'listed');
    for (const root of [zero.root(), follower.root()]) {
      for (const [sql, expected] of [
        ["user_id FROM system.user_stats WHERE table_name = 'u' ORDER BY 1", ['ann', 'bob']],
        ["user_id FROM system.quotas WHERE user_id IN ('ann', 'bob') ORDER BY 1", ['ann', 'bob']],
        ["partitions FROM system.table_stats WHERE table_name IN ('s', 'u') ORDER BY table_name", ['1', '2']],
        ["messages FROM system.topics WHERE name = 'a.t'", ['2']],
        ["messages FROM system.topic_partitions WHERE topic_id = 'a.t' ORDER BY 1", ['0', '1', '1']],
        ["count(*) FROM system.audit_log WHERE action = 'CREATE_TOPIC'", ['1']],
        ["user_id FROM system.live WHERE subscription_id = 'listed'", ['ann']],
      ] as const) {
        assert.deepEqual((await root.rows(`SELECT ${sql}`)).flat(), expected, sql);
      }
    }
    assert.deepEqual(await ann.rows('SELECT DISTINCT user_id FROM system.user_stats'), [['ann']]);
    await ann.ok('EXPORT USER DATA');
    await eventually(async () => {
      const { pathname } = new URL((await ann.objects('SHOW EXPORT'))[0].download_url as string, ann.url);
      const zip = await fetch(ann.url + pathname, { headers: { authorization: `Bearer ${ann.token}` } });
      assert.match(await zip.text(), /^PK/);
    });
    for (const table of ['jobs', 'exports']) {
      assert.notEqual(await zero.root().value(`SELECT count(*) FROM system.${table}`), '0');
    }
    await socket.close();
  });

  test("a token's NAMESPACE applies to forwarded reads and writes", async () => {
    await zero.root().all(`CREATE NAMESPACE near; CREATE NAMESPACE far; CREATE TOPIC far.events;
      CREATE USER TABLE near.u (id INT); CREATE USER TABLE far.u (id INT);
      CREATE SHARED TABLE near.s (id INT); CREATE POLICY everyone ON near.s USING (true);
      CREATE SHARED TABLE far.s (id INT); CREATE POLICY everyone ON far.s USING (true);
      CREATE FUNCTION near.copy(n INT) RETURNS int LANGUAGE plpgsql
        AS $$ BEGIN EXECUTE 'INSERT INTO ' || 'far.u VALUES (1)'; RETURN n; END $$`);
    const denied = /only namespace near/;
    for (const user of [ann, bob]) {
      const token = await Agent.create(user, 'near', "SCOPE = 'read, write, write:shared, topic', NAMESPACE = 'near'");
      for (const agent of [zero, leader, follower].map((node) => token.at(node))) {
        for (const table of ['u', 's']) {
          await agent.write(`INSERT INTO ${table} VALUES (1)`);
          await assert.rejects(agent.write(`INSERT INTO far.${table} VALUES (1)`), denied);
          await assert.rejects(agent.rows(`SELECT id FROM far.${table}`), denied);
          await assert.rejects(
            agent.write([`INSERT INTO ${table} VALUES (2)`, `DELETE FROM far.u WHERE id = 1`]),
            denied,
          );
        }
        await assert.rejects(agent.write('INSERT INTO u VALUES (near.copy(2))'), denied);
        assert.match(await agent.fails('topic', { action: 'receive', topic: 'far.events' }), denied);
      }
      assert.deepEqual(await user.rows('SELECT id FROM near.u'), [[1], [1], [1]]);
      assert.deepEqual(await user.rows('SELECT id FROM far.u UNION ALL SELECT id FROM far.s'), []);
    }
  });

  test('notifications reach the listeners of every group', async () => {
    const wires = await Promise.all(
      [zero, follower].map((node) => Wire.connect(node, { user: 'ann', password: PASSWORD })),
    );
    await Promise.all(wires.map((wire) => wire.rows('LISTEN news')));
    for (const prefix of ['/g/0', '/g/1']) {
      await send(ann, { sql: `SELECT pg_notify('news', '${prefix}')` }, prefix);
      for (const wire of wires) {
        assert.deepEqual((await wire.until('A')).map(brief), [`A news ${prefix}`]);
      }
    }
  });

  test('requests of every protocol take effect once while their shard moves', { list: 'test-long' }, async () => {
    await zero.root().ok('CREATE USER TABLE a.counts (id INT PRIMARY KEY, n INT)');
    await ann.ok('INSERT INTO a.counts VALUES (0, 0), (1, 0), (2, 0), (3, 0)');
    const add = (id: number) => `UPDATE a.counts SET n = n + 1 WHERE id = ${id}`;
    const wire = await Wire.connect(zero, { user: 'ann', password: PASSWORD });
    const agent = await Agent.create(ann, 'counter', "SCOPE = 'read, write', MAX_WRITES = 1000000");
    const streams = new Streams(follower, ann.token);
    await streams.create('counted');
    const requests = [
      (n: number) => through(follower, ann).all(`INSERT INTO a.s (id) VALUES (${5000 + n}); BEGIN; ${add(0)}; COMMIT`),
      async () => {
        // A DO block is an open transaction, which a move may abort.
        for (let reply; (reply = await send(ann, { sql: `DO $$ BEGIN ${add(1)}; END $$` })).error;) {
          assert.equal(reply.error.sqlstate, '40001');
        }
      },
      () => wire.rows(add(2)),
      () => agent.write(add(3)),
      () => streams.append('counted', 'x'),
      (n: number) =>
        uploadOk(ann, `INSERT INTO a.u (id, f) VALUES (${5000 + n}, FILE("f"))`, { f: randomBytes(70_000) }),
      async () => assert.equal(await zero.root().value('EXECUTE AS ALL USERS (SELECT count(*) FROM a.counts)'), '4'),
    ];
    let isMoving = true;
    const move = async () => {
      const shard = await zero.root().value("SELECT shard_id FROM system.users WHERE user_id = 'ann'");
      for (const group of [0, 1, 0, 1]) {
        await zero.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`);
      }
    };
    const repeat = async (request: (n: number) => Promise<unknown>) => {
      let n = 0;
      while (isMoving) {
        await request(n++);
      }
      return n;
    };
    const [, ...sent] = await Promise.all([
      move().finally(() => {
        isMoving = false;
      }),
      ...requests.map(repeat),
    ]);
    const counts = (await ann.rows('SELECT n FROM a.counts ORDER BY id')).flat();
    assert.deepEqual([...counts, (await streams.read('counted')).length], sent.slice(0, 5));
  });

  test('statements that need every group are rejected', async () => {
    await leader.root().ok('ALTER TABLE a.u DISMISS BACKFILL'); // an earlier test has passed its rows to a function
    const sql = 'ALTER TABLE a.u ALTER body TYPE INT USING length(body)';
    await leader.root().fail(sql, undefined, /sharded database does not support/);
  });

  test("requests find a group's new leader, and a batch that stops is not retryable", {
    list: 'test-long',
  }, async () => {
    await leader.kill();
    await findLeader(cluster.groups[1]);
    assert.equal(await ann.value('SELECT body FROM a.u WHERE id = 1'), 'ann');
    await Promise.all(cluster.groups[1].filter((node) => node.alive()).map((node) => node.kill()));
    const { error } = await send(ann, { sql: 'INSERT INTO a.s (id) VALUES (90); SELECT id FROM a.u' });
    assert.match(`${error?.code} ${error?.message}`, /COMMIT_UNKNOWN .* after statement 1 .* group 1 is unavailable/);
    assert.equal(await (await Wire.connect(zero, { user: 'ann', password: PASSWORD })).value('SELECT 1'), '1');
    assert.match((await zero.root().ok('SELECT * FROM system.queries')).notice!, /omits the rows of group 1/);
  });
});
