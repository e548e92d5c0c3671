// Tests how external events affect subscriptions: tables that are altered or dropped, users who lose their permissions,
// and administrators who inspect or kill subscriptions.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Copy, canonical } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { describe, test } from '../lib/test.js';
import { Socket, type Batch, type Change, type Message } from '../lib/ws.js';

let server: Server;
let root: Client;
let alice: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.message('CREATE NAMESPACE o');
  alice = await server.createUser('alice', 'service');
});
after(async () => {
  await server.stop();
});

async function equal(copy: Copy): Promise<void> {
  await eventually(async () => {
    assert.equal(copy.error, undefined);
    assert.deepEqual(copy.snapshot(), canonical(await copy.client.objects(copy.sql)));
  });
}

describe('subscribed rows match a SELECT after ALTER TABLE', { concurrency: false }, () => {
  const changes: { name: string; sql: string[] }[] = [
    { name: 'a new column', sql: ['ADD COLUMN c INT'] },
    { name: 'a new column with a default', sql: ['ADD COLUMN c INT DEFAULT 7'] },
    { name: 'a dropped column', sql: ['DROP COLUMN b'] },
    { name: 'a column that is dropped and added again', sql: ['DROP COLUMN b', 'ADD COLUMN b TEXT'] },
    { name: 'a renamed column', sql: ['RENAME COLUMN b TO z'] },
    { name: 'a changed column type', sql: ['MODIFY COLUMN a BIGINT'] },
    { name: 'a new default and CHECK', sql: ['ALTER COLUMN b SET DEFAULT 4', 'ADD CONSTRAINT few CHECK (a < 100)'] },
  ];
  for (const [type, key, offline] of [
    ['USER', 'PRIMARY KEY', false],
    ['SHARED', '', true],
  ] as const) {
    for (const { name, sql } of changes) {
      test(`${name}, ${offline ? 'while disconnected' : 'while connected'}`, async (t) => {
        await root.all('DROP TABLE IF EXISTS o.t');
        await root.message(`CREATE TABLE o.t (id INT ${key}, a INT, b TEXT) WITH (TYPE = '${type}')`);
        await alice.ok("INSERT INTO o.t VALUES (1, 1, 'x'), (2, 2, 'y'), (3, NULL, NULL)");
        const copies = ['SELECT * FROM o.t', 'SELECT * FROM o.t WHERE id > 1'].map(
          (query, i) => new Copy(alice, `s${i}`, query, key ? 'pk' : '_seq'),
        );
        t.after(() => copies.forEach((copy) => copy.disconnect()));
        for (const copy of copies) {
          await copy.connect();
          if (offline) {
            copy.disconnect();
          }
        }
        for (const change of sql) {
          await root.message(`ALTER TABLE o.t ${change}`);
        }
        for (const copy of offline ? copies : []) {
          await copy.connect();
        }
        await alice.ok('INSERT INTO o.t (id, a) VALUES (4, 4)');
        await alice.ok('UPDATE o.t SET a = 5 WHERE id = 1');
        for (const copy of copies) {
          await equal(copy);
        }
      });
    }
  }

  test('a table that is dropped and recreated while disconnected', async () => {
    await root.all("DROP TABLE IF EXISTS o.t; CREATE TABLE o.t (id INT PRIMARY KEY, a INT) WITH (TYPE = 'USER')");
    await alice.ok('INSERT INTO o.t VALUES (1, 1), (2, 2)');
    const copy = new Copy(alice, 's', 'SELECT * FROM o.t');
    await copy.connect();
    copy.disconnect();
    await root.all("DROP TABLE o.t; CREATE TABLE o.t (id INT PRIMARY KEY, a INT) WITH (TYPE = 'USER')");
    await alice.ok('INSERT INTO o.t VALUES (2, 3), (4, 4)');
    await copy.connect();
    await equal(copy);
    copy.disconnect();
  });

  for (const when of ['already exist', 'are created']) {
    test(`100 subscriptions that ${when} all survive 30 concurrent schema changes`, {
      list: 'test-long',
    }, async (t) => {
      await root.all(
        "DROP TABLE IF EXISTS o.t; CREATE TABLE o.t (id INT PRIMARY KEY, a INT, b TEXT) WITH (TYPE = 'SHARED')",
      );
      await alice.ok(`INSERT INTO o.t SELECT i, i % 10, 'x' FROM generate_series(0, 59) AS g(i)`);
      const sockets = await Promise.all([0, 1, 2, 3].map(() => Socket.open(alice, { keep: false })));
      t.after(() => sockets.forEach((socket) => socket.drop()));
      const copies = Array.from(
        { length: 100 },
        (_, i) =>
          new Copy(alice, `s${i}`, `SELECT * FROM o.t WHERE a = ${i % 10}`, 'pk', i % 2 ? {} : { batch_size: 1 }),
      );
      if (when === 'already exist') {
        await Promise.all(copies.map((copy, i) => copy.connect(sockets[i % 4])));
      }
      for (let i = 0; i < 30; i++) {
        await root.message(i % 2 ? `ALTER TABLE o.t DROP COLUMN c${i - 1}` : `ALTER TABLE o.t ADD COLUMN c${i} INT`);
        await alice.ok(`UPDATE o.t SET a = (a + 1) % 10 WHERE id = ${i}`);
        copies.slice(i * 4, i * 4 + 4).forEach((copy, k) => copy.socket ?? copy.attach(sockets[k]));
      }
      for (const copy of copies) {
        await equal(copy);
      }
    });
  }
});

test('statements succeed while their table is being altered', { list: 'test-long' }, async () => {
  await root.all(
    "DROP TABLE IF EXISTS o.t; CREATE TABLE o.t (id INT PRIMARY KEY, a INT, b TEXT) WITH (TYPE = 'SHARED')",
  );
  await root.ok("INSERT INTO o.t SELECT i, i, 'x' FROM generate_series(0, 49) AS g(i)");
  const copy = new Copy(root, 'sum', 'SELECT b, sum(a) AS a FROM o.t GROUP BY b', 'auto');
  await copy.connect();
  const errors = new Set<string>();
  let on = true;
  const repeat = async (sql: (n: number) => string) => {
    for (let n = 0; on; n++) {
      const reply = await root.sql(sql(n));
      errors.add(reply.error?.message.replace(/\d+/g, '#') ?? '');
    }
  };
  const work = [
    repeat((n) => `UPDATE o.t SET a = a + 1 WHERE id = ${n % 50}`),
    repeat(() => copy.sql),
    repeat(() => 'SELECT x.id FROM o.t x JOIN o.t y ON y.id = x.id'),
  ];
  for (let i = 0; i < 150; i++) {
    await root.message(i % 2 ? 'ALTER TABLE o.t DROP COLUMN c' : 'ALTER TABLE o.t ADD COLUMN c INT');
  }
  on = false;
  await Promise.all(work);
  assert.deepEqual([...errors], ['']);
  await equal(copy);
  copy.disconnect();
});

test('subscriptions follow a view that is replaced', async () => {
  await root.all(
    "CREATE TABLE o.v (id INT PRIMARY KEY, a INT) WITH (TYPE = 'USER'); CREATE VIEW o.some AS SELECT id FROM o.v " +
      'WHERE a > 1',
  );
  await alice.ok('INSERT INTO o.v VALUES (1, 1), (2, 2)');
  const copies = ['SELECT * FROM o.some', 'SELECT count(*) AS n FROM o.some'].map(
    (sql, i) => new Copy(alice, `s${i}`, sql, 'auto'),
  );
  for (const copy of copies) {
    await copy.connect();
  }
  for (const change of [
    'CREATE OR REPLACE VIEW o.some AS SELECT id FROM o.v WHERE a < 2',
    'CREATE OR REPLACE VIEW o.some AS SELECT id, a FROM o.v',
  ]) {
    await root.message(change);
    for (const copy of copies) {
      await equal(copy);
    }
  }
  copies.forEach((copy) => copy.disconnect());
});

test('two users with identical queries each receive only their own rows', async () => {
  await root.all(
    "CREATE TABLE o.mine (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER'); CREATE TABLE o.ours (id INT " +
      "PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED')",
  );
  const bob = await server.createUser('bob', 'service');
  const queries = [
    'SELECT * FROM o.mine',
    'SELECT count(*) AS n, max(v) AS v FROM o.mine',
    'SELECT * FROM o.ours WHERE v = CURRENT_USER()',
    'SELECT count(*) AS n FROM o.ours WHERE v = CURRENT_USER()',
    'SELECT m.v, o.id FROM o.ours o JOIN o.mine m ON m.id = o.id',
  ];
  const people = [alice, bob].map((client) => ({
    client,
    copies: queries.map((sql, i) => new Copy(client, `q${i}`, sql, 'auto')),
  }));
  for (const { client, copies } of people) {
    const socket = await Socket.open(client, { keep: false });
    for (const copy of copies) {
      await copy.connect(socket);
    }
  }
  await alice.ok("INSERT INTO o.mine VALUES (1, 'of alice'), (2, 'of alice')");
  await bob.ok("INSERT INTO o.mine VALUES (1, 'of bob')");
  await alice.ok("INSERT INTO o.ours VALUES (1, 'alice'), (2, 'bob'), (3, 'alice')");
  for (const { client, copies } of people) {
    for (const copy of copies) {
      await equal(copy);
      const foreign = client === alice ? 'bob' : 'alice';
      assert.ok(
        copy.rows.size > 0 && !JSON.stringify([...copy.rows.values()]).includes(foreign),
        `${client.user}: ${copy.sql}`,
      );
    }
    copies[0].socket!.drop();
  }
});

test(
  'a materialized result is reevaluated once per live.reevaluate_min_interval_ms after a burst',
  STOPS_CLOCK,
  async () => {
    await using clock = await startWithStoppedClock({ config: { 'live.reevaluate_min_interval_ms': 400 } });
    const owner = clock.server.root();
    await owner.all("CREATE NAMESPACE x; CREATE TABLE x.t (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    const copy = new Copy(owner, 'n', 'SELECT count(*) AS n FROM x.t', 'auto');
    await copy.connect();
    for (let i = 0; i < 200; i++) {
      await owner.ok(`INSERT INTO x.t VALUES (${i})`);
      if (i === 100) {
        await clock.advance(390);
      }
    }
    await clock.advance(20);
    await equal(copy);
    assert.ok(copy.changes <= 2, `${copy.changes} changes`);
    copy.disconnect();
  },
);

test('a new subscriber of a shared result does not wait for live.reevaluate_min_interval_ms', async (t) => {
  const throttled = await Server.start({ config: { 'live.reevaluate_min_interval_ms': 60_000 } });
  t.after(() => throttled.stop());
  const owner = throttled.root();
  await owner.ok('CREATE TABLE t (id INT PRIMARY KEY)');
  for (let i = 0; i < 3; i++) {
    await owner.ok(`INSERT INTO t VALUES (${i})`);
    const copy = new Copy(owner, 'n', 'SELECT count(*)::INT AS n FROM t', 'auto');
    t.after(() => copy.disconnect());
    await copy.connect();
    assert.deepEqual([...copy.rows.values()], [{ n: i + 1 }]);
  }
});

describe('a subscription that the server ends receives the reason', { concurrency: false }, () => {
  let socket: Socket;
  let eve: Client;
  before(async () => {
    await root.all("CREATE TABLE o.stays (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    eve = await server.createUser('eve', 'service');
    socket = await Socket.open(eve);
    socket.subscribe('stays', 'SELECT * FROM o.stays', {});
    await socket.take(2, 'stays');
  });
  after(async () => {
    await socket.close();
  });
  const subscribed = async (id: string, sql: string) => {
    socket.subscribe(id, sql, {});
    await socket.find((m) => m.subscription_id === id && m.type === 'initial_data_batch');
  };
  const ended = async (id: string, code: string, reason: RegExp) => {
    const m = await socket.find((x) => x.subscription_id === id && x.type === 'error');
    assert.equal(m.code, code, JSON.stringify(m));
    assert.match(m.message as string, reason);
    assert.equal(await root.value(`SELECT count(*) FROM system.live WHERE subscription_id = '${id}'`), '0');
    // The connection and its other subscriptions keep working.
    const from = socket.messages.length;
    await eve.ok('INSERT INTO o.stays VALUES (1) ON CONFLICT DO NOTHING');
    await eve.ok('DELETE FROM o.stays WHERE id = 1');
    await socket.find((x) => x.subscription_id === 'stays' && x.type === 'change', from);
  };

  test('the table is dropped', async () => {
    await root.message("CREATE TABLE o.gone (id INT PRIMARY KEY, a INT) WITH (TYPE = 'SHARED')");
    await subscribed('table', 'SELECT * FROM o.gone');
    await subscribed('filter', 'SELECT id FROM o.gone WHERE a = 3');
    await root.message('DROP TABLE o.gone');
    await ended('table', 'NOT_FOUND', /o\.gone/);
    await ended('filter', 'NOT_FOUND', /o\.gone/);
  });
  test('the namespace is dropped', async () => {
    await root.all("CREATE NAMESPACE p; CREATE TABLE p.t (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    await subscribed('namespace', 'SELECT * FROM p.t');
    await root.message('DROP NAMESPACE p CASCADE');
    await ended('namespace', 'NOT_FOUND', /p\.t/);
  });
  test('a column that the query uses is dropped', async () => {
    await root.message("CREATE TABLE o.col (id INT PRIMARY KEY, a INT, b INT) WITH (TYPE = 'USER')");
    await subscribed('column', 'SELECT id, a FROM o.col');
    await subscribed('condition', 'SELECT id FROM o.col WHERE a > 1');
    await root.message('ALTER TABLE o.col DROP COLUMN a');
    await ended('column', 'SCHEMA_CHANGED', /\ba\b/);
    await ended('condition', 'SCHEMA_CHANGED', /\ba\b/);
  });
  test('the subscriber loses access to a SHARED table', async () => {
    await root.message("CREATE TABLE o.closed (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    await subscribed('closed', 'SELECT * FROM o.closed');
    await root.message('ALTER TABLE o.closed SET ACCESS LEVEL DBA');
    await ended('closed', 'UNAUTHORIZED', /./);
  });
  test('a joined table or a column used by a view is dropped', async () => {
    await root.all(
      "CREATE TABLE o.base (id INT PRIMARY KEY, a INT) WITH (TYPE = 'USER'); CREATE TABLE o.side (id INT " +
        "PRIMARY KEY) WITH (TYPE = 'SHARED')",
    );
    await root.all(
      'CREATE VIEW o.near AS SELECT id, a FROM o.base; CREATE VIEW o.far AS SELECT count(*) AS n FROM o.near',
    );
    await subscribed('view', 'SELECT * FROM o.far');
    await subscribed('join', 'SELECT b.id FROM o.base b JOIN o.side s ON s.id = b.id');
    await root.message('DROP TABLE o.side');
    await ended('join', 'NOT_FOUND', /o\.side/);
    await root.message('ALTER TABLE o.base DROP COLUMN a CASCADE');
    await ended('view', 'NOT_FOUND', /o\.far/);
  });
  test('KILL LIVE QUERY ends one subscription, and the client can subscribe again', async () => {
    await subscribed('killed', 'SELECT * FROM o.stays WHERE id = 2');
    const id = await root.value("SELECT live_id FROM system.live WHERE subscription_id = 'killed'");
    await eve.fail(`KILL LIVE QUERY '${id}'`, 'PERMISSION_DENIED');
    await root.message(`KILL LIVE QUERY '${id}'`);
    await ended('killed', 'SUBSCRIPTION_FAILED', /administrator/);
    const from = socket.messages.length;
    socket.subscribe('killed', 'SELECT * FROM o.stays WHERE id = 2', {});
    await socket.find((m) => m.subscription_id === 'killed' && m.type === 'subscription_ack', from);
    socket.unsubscribe('killed');
  });
  for (const [event, sql] of [
    ['loses its role', "ALTER USER 'NAME' SET ROLE 'user'"],
    ['is dropped', "DROP USER 'NAME'"],
  ] as const) {
    describe(`a user who ${event}`, { concurrency: false }, () => {
      const name = `u${event.length}`;
      let conn: Socket;
      before(async () => {
        await root.all(
          'CREATE TABLE IF NOT EXISTS o.staff (id INT PRIMARY KEY) ' +
            "WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PRIVATE')",
        );
        conn = await Socket.open(await server.createUser(name, 'service'));
      });
      after(async () => {
        await conn.close();
      });
      test('receives AUTH_REQUIRED', async () => {
        conn.subscribe('a', 'SELECT * FROM o.staff', {});
        await conn.take(2, 'a');
        // Changing the email address must not end the subscription.
        await root.message(`ALTER USER '${name}' SET EMAIL '${name}@example.org'`);
        await root.ok(`INSERT INTO o.staff VALUES (${event.length})`);
        await conn.find((x) => x.type === 'change' && x.subscription_id === 'a');
        await root.message(sql.replace('NAME', name));
        const m = await conn.find((x) => x.type === 'error');
        assert.equal(m.code, 'AUTH_REQUIRED', JSON.stringify(m));
        assert.match(m.message as string, /log in again/);
      });
      test('cannot subscribe again on the same connection', async () => {
        const from = conn.messages.length;
        conn.subscribe('b', 'SELECT * FROM o.staff', {});
        const reply = await Promise.race([
          conn.find((x) => x.subscription_id === 'b', from).catch(() => conn.waitClosed()),
          conn.waitClosed(),
        ]);
        assert.ok(!('type' in reply) || (reply as Message).type === 'error', `still served: ${JSON.stringify(reply)}`);
      });
    });
  }
});

describe('system.live', { concurrency: false }, () => {
  const row = async (id: string) =>
    (await root.objects(`SELECT * FROM system.live WHERE subscription_id = '${id}'`))[0];

  test('has a row for each subscription with its query, options and change count', async () => {
    await root.message("CREATE TABLE o.seen (id INT PRIMARY KEY, a INT) WITH (TYPE = 'USER')");
    const socket = await Socket.open(alice);
    socket.subscribe('one', 'SELECT * FROM o.seen WHERE a = 1', { batch_size: 5 });
    socket.subscribe('two', 'SELECT id FROM o.seen');
    await socket.take(2, 'one');
    await socket.take(1, 'two');
    const before = await row('one');
    assert.deepEqual(
      [before.user_id, before.namespace_id, before.table_name, before.query, before.status, before.changes],
      ['alice', 'o', 'seen', 'SELECT * FROM o.seen WHERE a = 1', 'active', '0'],
    );
    assert.equal(JSON.parse(before.options as string).batch_size, 5);
    assert.equal((await row('two')).options, null);
    assert.equal((await row('two')).connection_id, before.connection_id);
    socket.subscribe('sum', 'SELECT sum(a) FROM o.seen', {});
    await socket.take(2, 'sum');
    assert.deepEqual([before.kind, (await row('sum')).kind], ['rows', 'result']);
    assert.deepEqual([before.rows, (await row('sum')).rows], ['0', '1']);
    assert.ok(Number((await row('sum')).run_us) > 0);
    assert.deepEqual(
      await root.rows(`SELECT s.user_id, s.client_addr FROM system.live l
      JOIN system.sessions s USING (session_id) WHERE subscription_id = 'one'`),
      [['alice', '127.0.0.1']],
    );
    await alice.ok('INSERT INTO o.seen VALUES (1, 1), (2, 1), (3, 2)');
    await alice.ok('UPDATE o.seen SET a = 2 WHERE id = 1');
    await alice.ok('DELETE FROM o.seen WHERE id = 3');
    await socket.take(5, 'one');
    await socket.take(6, 'two');
    await eventually(async () =>
      assert.deepEqual([(await row('one')).changes, (await row('two')).changes], ['3', '5']),
    );
    const later = await eventually(async () => {
      // The time has a resolution of 10 ms, so every attempt must change a row.
      await alice.ok('UPDATE o.seen SET a = 3 - a WHERE id = 2');
      const now = await row('one');
      assert.ok(Number(now.last_update) > Number(before.last_update), 'last_update advances');
      return now;
    });
    assert.equal(later.created_at, before.created_at);
    socket.unsubscribe('one');
    await eventually(async () => assert.equal(await row('one'), undefined));
    assert.ok(await row('two'));
    socket.drop();
    await eventually(async () => assert.equal(await row('two'), undefined));
  });

  test('active_subscriptions in system.stats tracks the number of subscriptions', async () => {
    const metric = async () => {
      const sql = "SELECT metric_value FROM system.stats WHERE metric_name = 'active_subscriptions'";
      const values = await Promise.all(server.nodes.map((node) => node.root().value(sql)));
      return values.map(Number).reduce((a, b) => a + b);
    };
    const start = await metric();
    const socket = await Socket.open(alice);
    for (let i = 0; i < 20; i++) {
      socket.subscribe(`n${i % 10}`, 'SELECT * FROM o.stays');
    }
    await eventually(async () => assert.equal(await metric(), start + 10));
    await socket.close();
    await eventually(async () => assert.equal(await metric(), start));
  });
});

describe('EXECUTE AS USER', { concurrency: false }, () => {
  const conversation = "EXECUTE AS USER 'ann' (SELECT id, body FROM o.talk WHERE room = 1)";
  let ann: Client;
  let conn: Socket;
  let nextId = 0;
  before(async () => {
    await root.message("CREATE TABLE o.talk (id INT PRIMARY KEY, room INT, body TEXT) WITH (TYPE = 'USER')");
    ann = await server.createUser('ann');
    await ann.ok("INSERT INTO o.talk VALUES (1, 1, 'hello'), (2, 2, 'elsewhere')");
    conn = await Socket.open(await server.createUser('helper', 'service'));
  });
  after(async () => {
    await conn.close();
  });
  const first = async (socket: Socket, id: string, sql: string, params: unknown[] = []): Promise<Message> => {
    const from = socket.messages.length;
    socket.send({ type: 'subscribe', subscription: { id, sql, params, options: {} } });
    return await socket.find((m) => m.subscription_id === id, from);
  };
  const follows = async (id: string) => {
    const body = `new ${++nextId}`;
    await ann.ok('INSERT INTO o.talk VALUES ($1, 1, $2)', [nextId + 100, body]);
    await conn.find((m) => m.type === 'change' && m.subscription_id === id && (m as Change).rows![0].body === body);
  };

  test('a subscription receives the rows and changes of the target user', { singleGroup: 'routing' }, async () => {
    assert.equal((await first(conn, 'a', conversation)).type, 'subscription_ack');
    const batch = (await conn.find((m) => m.type === 'initial_data_batch' && m.subscription_id === 'a')) as Batch;
    assert.deepEqual(
      batch.rows.map((row) => row.body),
      ['hello'],
    );
    await follows('a');
    assert.equal(
      (
        await first(
          conn,
          'whole',
          'EXECUTE AS USER $1 (SELECT count(*) AS n, CURRENT_USER() AS me FROM o.talk WHERE room = $2)',
          ['ann', 2],
        )
      ).type,
      'subscription_ack',
    );
    const whole = (await conn.find((m) => m.type === 'initial_data_batch' && m.subscription_id === 'whole')) as Batch;
    assert.deepEqual([String(whole.rows[0].n), whole.rows[0].me], ['1', 'ann']);
  });
  test('the subscription appears in system.live and in the audit log', { singleGroup: 'routing' }, async () => {
    const [row] = await root.objects("SELECT user_id, query FROM system.live WHERE subscription_id = 'a'");
    assert.deepEqual(row, { user_id: 'helper', query: conversation });
    await eventually(async () => {
      const entries = await root.objects(
        'SELECT details, ip_address FROM system.audit_log ' +
          "WHERE actor_user_id = 'helper' AND action = 'EXECUTE_AS_USER' AND target = 'user:ann'",
      );
      assert.deepEqual(entries, [{ details: 'subscribe', ip_address: '127.0.0.1' }]);
    });
  });
  test('the subscription survives ALTER TABLE and a password change', { singleGroup: 'routing' }, async () => {
    await root.message('ALTER TABLE o.talk ADD COLUMN seen BOOLEAN');
    await root.message("ALTER USER 'ann' SET PASSWORD 'Another-Long-8!'");
    await root.ok("EXECUTE AS USER 'ann' (INSERT INTO o.talk (id, room, body) VALUES (50, 1, 'still here'))");
    await conn.find(
      (m) => m.type === 'change' && m.subscription_id === 'a' && (m as Change).rows![0].body === 'still here',
    );
  });
  test('a caller without permission and an unknown target user are rejected', async () => {
    const plain = await Socket.open(await server.createUser('plain'));
    for (const target of ['ann', 'nobody']) {
      const refused = await first(plain, target, `EXECUTE AS USER '${target}' (SELECT * FROM o.talk)`);
      assert.deepEqual([refused.type, refused.code], ['error', 'UNAUTHORIZED'], JSON.stringify(refused));
    }
    assert.equal(
      (await first(plain, 'self', "EXECUTE AS USER 'plain' (SELECT * FROM o.talk)")).type,
      'subscription_ack',
    );
    await plain.close();
    assert.equal((await first(conn, 'root', "EXECUTE AS USER 'root' (SELECT * FROM o.talk)")).code, 'UNAUTHORIZED');
    const unknown = await first(conn, 'nobody', "EXECUTE AS USER 'nobody' (SELECT * FROM o.talk)");
    assert.deepEqual([unknown.code, unknown.message], ['NOT_FOUND', 'EXECUTE AS USER: user "nobody" does not exist']);
    // Under EXECUTE AS USER, a SHARED table is read with the permissions of the impersonated user.
    await root.message("CREATE TABLE o.inner (id INT PRIMARY KEY) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PRIVATE')");
    assert.equal((await first(conn, 'inner', "EXECUTE AS USER 'ann' (SELECT * FROM o.inner)")).code, 'UNAUTHORIZED');
  });
  test('the subscription ends when the caller may no longer act as the target user', {
    singleGroup: 'routing',
  }, async () => {
    const ended = async (socket: Socket, id: string, cause: string, code = 'UNAUTHORIZED') => {
      const from = socket.messages.length;
      await root.message(cause);
      const m = await socket.find((x) => x.type === 'error' && x.subscription_id === id, from);
      assert.equal(m.code, code, JSON.stringify(m));
    };
    await ended(conn, 'a', "ALTER USER 'ann' SET ROLE 'dba'");
    await root.message("ALTER USER 'ann' SET ROLE 'user'");
    assert.equal((await first(conn, 'b', conversation)).type, 'subscription_ack');
    const admin = await Socket.open(root);
    assert.equal((await first(admin, 'admin', conversation)).type, 'subscription_ack');
    await ended(conn, 'b', "ALTER USER 'helper' SET ROLE 'user'", 'AUTH_REQUIRED');
    await ended(admin, 'admin', "DROP USER 'ann'");
    assert.equal((await first(admin, 'again', conversation)).code, 'NOT_FOUND');
    await admin.close();
  });
});

describe('limits', { concurrency: false }, () => {
  let small: Server;
  let owner: Client;
  before(async () => {
    small = await Server.start({
      config: { 'websocket.max_subscriptions_per_connection': 3, 'rate_limit.max_subscriptions_per_user': 4 },
    });
    owner = small.root();
    await owner.all("CREATE NAMESPACE x; CREATE TABLE x.t (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  });
  after(async () => {
    await small.stop();
  });
  const add = async (
    socket: Socket,
    id: string,
    sql = 'SELECT * FROM x.t',
    options: object | undefined = undefined,
  ) => {
    const from = socket.messages.length;
    socket.subscribe(id, sql, options);
    const m = await socket.find((x) => x.subscription_id === id, from);
    return m.type === 'error' ? m.code : m.type;
  };
  const waitForNone = () =>
    eventually(async () => assert.equal(await owner.value('SELECT count(*) FROM system.live'), '0'));

  test('rejected, replaced and disconnected subscriptions do not count against the limits', async () => {
    for (let round = 0; round < 5; round++) {
      const [a, b] = [await Socket.open(owner), await Socket.open(owner)];
      for (let i = 0; i < 6; i++) {
        assert.equal(await add(a, `bad${i}`, 'SELECT * FROM x.none'), 'NOT_FOUND');
        assert.equal(await add(a, `odd${i}`, undefined, { last_rows: 3, batch_size: 2 }), 'UNSUPPORTED');
        assert.equal(await add(a, 'same'), 'subscription_ack');
      }
      assert.equal(await add(a, '2'), 'subscription_ack');
      assert.equal(await add(a, '3'), 'subscription_ack');
      assert.equal(await add(a, '4'), 'SUBSCRIPTION_LIMIT_EXCEEDED');
      assert.equal(await add(b, '4'), 'subscription_ack');
      assert.equal(await add(b, '5'), 'SUBSCRIPTION_LIMIT_EXCEEDED');
      assert.equal(await owner.value('SELECT count(*) FROM system.live'), '4', 'existing subscriptions remain');
      a.drop();
      b.drop();
      await waitForNone();
    }
  });

  test('a user at the subscription limit can still replace subscriptions', async () => {
    const [a, b] = [await Socket.open(owner), await Socket.open(owner)];
    for (const [socket, id] of [
      [a, '1'],
      [a, '2'],
      [b, '1'],
      [b, '2'],
    ] as const) {
      assert.equal(await add(socket, id), 'subscription_ack');
    }
    const replies = [await add(a, '1', 'SELECT id FROM x.t'), await add(a, '1'), await add(b, '2')];
    a.drop();
    b.drop();
    await waitForNone();
    assert.deepEqual(replies, ['subscription_ack', 'subscription_ack', 'subscription_ack']);
  });
});
