// Tests the transactions that sharding rejects, and the implicit writes that it splits or relocates, on one server.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { CLOSE, Streams } from '../lib/durable.js';
import type { Client, Reply } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

const clock = adjustableClock();
let server: Server;
let root: Client;
let alice: Client;

const as = (user: string, sql: string) => `EXECUTE AS USER '${user}' (${sql})`;
const rejected: [string, RegExp][] = [
  [
    'BEGIN; DELETE FROM a.own WHERE TRUE; DELETE FROM a.common WHERE TRUE; COMMIT',
    /SHARED table a.common and access user table a.own/,
  ],
  ['BEGIN; SAVEPOINT s; DELETE FROM a.common WHERE TRUE; SELECT * FROM a.own; COMMIT', /a.common .* a.own/],
  [`BEGIN; SELECT * FROM a.own; ${as('alice', 'SELECT * FROM a.own')}; COMMIT`, /user "root" and user "alice"/],
  ['INSERT INTO a.common SELECT * FROM a.own', /a.common .* a.own/],
  ['WITH d AS (DELETE FROM a.own WHERE TRUE RETURNING *) INSERT INTO a.common SELECT * FROM d', /a.common .* a.own/],
  ['BEGIN; SELECT * FROM a.locked FOR UPDATE; DELETE FROM a.own WHERE TRUE; COMMIT', /a.locked .* a.own/],
  ['BEGIN; CREATE SHARED TABLE a.new (id INT PRIMARY KEY); DELETE FROM a.own WHERE TRUE; ROLLBACK', /run DDL/],
  ["UPDATE a.logged SET id = nextval('a.numbers') WHERE TRUE", /a.numbers .* a.logged/],
  ['INSERT INTO a.logged VALUES (0)', /in a trigger: .* a.common/],
  ['SELECT a.clear()', /in function \S*clear: .* a.common/],
  ['DO $$ BEGIN DELETE FROM a.own WHERE TRUE; DELETE FROM a.common WHERE TRUE; END $$', /a.common .* a.own/],
  ['BEGIN; EXECUTE AS ALL USERS (DELETE FROM a.own WHERE TRUE); COMMIT', /write the rows of all users/],
  ['BEGIN; EXECUTE AS ALL USERS (SELECT count(*) FROM a.own); COMMIT', /read over all users/],
  ["EXECUTE AS ALL USERS (INSERT INTO a.other (_user, id) VALUES ('alice', 1), ('bob', 1))", /"alice" and user "bob"/],
  ['CREATE SHARED TABLE IF NOT EXISTS a.copy AS SELECT * FROM a.own', /user table a.own/],
];

async function send(client: Client, body: object, key?: string): Promise<Reply & { transaction_id: string }> {
  return JSON.parse(await (await client.post('/v1/api/sql', body, key ? { 'idempotency-key': key } : {})).text());
}

before(async () => {
  server = await Server.start({ env: { ...clock.env, KALAMDB_FAULT: 'stream.close:1' } });
  root = server.root();
  alice = await server.createUser('alice', 'service');
  await server.createUser('bob');
  await root.all(`CREATE NAMESPACE a;
    CREATE USER TABLE a.own (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '1 day');
    CREATE SHARED TABLE a.common (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '1 day');
    CREATE SHARED TABLE a.locked (id INT PRIMARY KEY); INSERT INTO a.locked VALUES (1);
    CREATE USER TABLE a.logged (id BIGINT); INSERT INTO a.logged VALUES (0);
    CREATE USER TABLE a.other (id INT);
    CREATE SEQUENCE a.numbers;
    CREATE POLICY anyone ON a.common USING (TRUE);
    CREATE FUNCTION a.log() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN DELETE FROM a.common WHERE TRUE; RETURN NULL; END $$;
    CREATE TRIGGER log AFTER INSERT ON a.logged FOR EACH ROW EXECUTE FUNCTION a.log();
    CREATE FUNCTION a.clear() RETURNS int LANGUAGE plpgsql
      AS $$ BEGIN DELETE FROM a.own WHERE TRUE; DELETE FROM a.common WHERE TRUE; RETURN 1; END $$`);
});
after(() => server.stop());

test('without sharding, cross-shard transactions succeed and are counted', async () => {
  for (const [i, [sql]] of rejected.entries()) {
    await root.all(sql);
    const metrics = await fetch(`${server.url}/metrics`, { headers: { authorization: `Bearer ${root.token}` } });
    assert.equal(/^kalamdb_cross_shard_transactions_total (\d+)/m.exec(await metrics.text())?.[1], `${i + 1}`, sql);
  }
  await root.fail('CLUSTER ENABLE SHARDING', 'CROSS_SHARD', /cannot enable sharding: 15 transaction/);
  assert.match(await root.message('CLUSTER ENABLE SHARDING FORCE'), /Warning: 15 transaction/);
});

test('with sharding, they fail and write nothing', async () => {
  await root.all('INSERT INTO a.own VALUES (1); INSERT INTO a.common VALUES (2)');
  for (const [sql, message] of rejected) {
    assert.match(JSON.stringify(await root.fail(sql, 'CROSS_SHARD', message)), /0A000.*"hint"/);
  }
  assert.deepEqual(await root.rows('SELECT o.id, c.id FROM a.own o, a.common c'), [[1, 2]]);
});

test("a transaction may read SHARED tables with one user's tables, or write them with DDL", async () => {
  await root.all(`BEGIN; SELECT * FROM a.common; INSERT INTO a.own SELECT * FROM a.common; COMMIT;
    BEGIN; ALTER TABLE a.other ADD COLUMN n INT; INSERT INTO a.locked VALUES (nextval('a.numbers') + 9); COMMIT;
    CREATE USER TABLE a.mine AS SELECT * FROM a.own`);
  assert.equal((await root.ok('EXECUTE AS ALL USERS (UPDATE a.other SET n = 1 WHERE TRUE)')).row_count, 2);
});

test('a commit that is ingested as files passes the fence', async () => {
  assert.equal((await root.ok('INSERT INTO a.other (id) SELECT * FROM generate_series(1, 12000)')).row_count, 12000);
});

test('an Idempotency-Key applies per actor and user', async () => {
  const requests = [
    ['shared', 'INSERT INTO a.common VALUES (10)'],
    ['user', as('alice', 'INSERT INTO a.own VALUES (10)')],
    ['user', as('bob', 'INSERT INTO a.own VALUES (10)')],
  ];
  for (const [key, sql] of [...requests, ...requests]) {
    assert.equal((await send(root, { sql }, key)).error, undefined);
  }
  assert.equal(
    (await send(root, { sql: 'DELETE FROM a.own WHERE TRUE' }, 'shared')).error?.code,
    'IDEMPOTENCY_KEY_REUSED',
  );

  for (const write of [as('bob', 'INSERT INTO a.own VALUES (11)'), 'INSERT INTO a.common VALUES (11)']) {
    const { transaction_id } = await send(root, { sql: `BEGIN; ${write}`, keep_transaction: true });
    for (let i = 0; i < 2; i++) {
      assert.equal((await send(root, { sql: 'COMMIT', transaction_id }, transaction_id)).error, undefined);
    }
  }
});

test('the triggers of an UNDO stay in its scope', async () => {
  const logTo = (table: string) => `CREATE OR REPLACE FUNCTION a.log_undo() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN INSERT INTO ${table} VALUES (190); RETURN NULL; END $$`;
  await root.all(`CREATE USER TABLE a.undone (id INT) WITH (HISTORY = '1 day'); ${logTo('a.common')};
    CREATE TRIGGER log AFTER DELETE ON a.undone FOR EACH ROW EXECUTE FUNCTION a.log_undo()`);
  await alice.ok('INSERT INTO a.undone VALUES (1)');
  const undo = `UNDO ${await alice.value('SELECT max(change_id) FROM system.changes')}`;
  await alice.fail(undo, 'CROSS_SHARD');
  await root.all(`CREATE USER TABLE a.undo_log (id INT); ${logTo('a.undo_log')}`);
  await alice.ok(undo);
  assert.equal(await alice.value('SELECT id FROM a.undo_log'), 190);
  await root.ok('DROP TABLE a.undone, a.undo_log');
});

test('UNDO ALL commits once for each scope, and returns one result', async () => {
  const agent = await Agent.create(alice, 'assistant', "SCOPE = 'read, write, write:shared'");
  await agent.write('INSERT INTO a.own VALUES (20)');
  await agent.write('INSERT INTO a.common VALUES (20)');
  const changes = async () => Number(await alice.value('SELECT count(DISTINCT change_id) FROM system.changes'));
  const earlier = await changes();
  for (let i = 0; i < 2; i++) {
    const { results } = await send(alice, { sql: "UNDO ALL BY TOKEN 'assistant'" }, 'undo');
    assert.equal(results.length, 1);
    assert.match(JSON.stringify(results[0]), /a\.own.*removed.*a\.common.*removed/);
  }
  assert.equal(await changes(), earlier + 2);
});

test('a stream writes its SHARED row once, even if closing it has to be repeated', async () => {
  const write = async (method: string, body: string, closed: boolean) => {
    const headers = {
      authorization: `Bearer ${root.token}`,
      'content-type': 'text/plain',
      'stream-closed': `${closed}`,
    };
    return (await fetch(`${server.url}/v1/streams/into/a.common/body/30`, { method, headers, body })).status;
  };
  assert.equal(await write('PUT', 'one ', false), 201);
  assert.ok((await write('POST', 'two', true)) >= 500);
  assert.equal(await root.value('SELECT body FROM a.common WHERE id = 30'), 'one two');
  await root.ok("UPDATE a.common SET body = 'edited' WHERE id = 30");
  assert.equal(await write('POST', 'other', true), 409);
  assert.equal(await write('POST', 'two', true), 204);
  assert.equal(await write('POST', 'three', false), 409);
  assert.equal(await root.value('SELECT body FROM a.common WHERE id = 30'), 'edited');
});

test("a repeated request that creates a closed stream runs the SHARED row's triggers once", async (t) => {
  const own = await Server.start({ env: { KALAMDB_FAULT: 'stream.close:1' } });
  t.after(() => own.stop());
  await own.root().all(`CREATE NAMESPACE a; CREATE SHARED TABLE a.t (id INT PRIMARY KEY, body TEXT, n INT DEFAULT 0);
    CREATE FUNCTION a.count() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n = NEW.n + 1; RETURN NEW; END $$;
    CREATE TRIGGER count BEFORE INSERT OR UPDATE ON a.t FOR EACH ROW EXECUTE FUNCTION a.count()`);
  await own.root().ok('CLUSTER ENABLE SHARDING');
  const path = 'into/a.t/body/1';
  /** Creates the stream closed, and returns the class of the status and the row. */
  const put = async (body: string, query = '') => {
    const { status } = await new Streams(own, own.root().token!).fetch('PUT', path + query, body, CLOSE);
    return [status >= 500 ? 'failed' : status, ...(await own.root().rows('SELECT body, n FROM a.t')).flat()];
  };
  assert.deepEqual(await put('a'), ['failed', 'a', 1]);
  assert.deepEqual(await put('a'), [201, 'a', 1]);
  assert.deepEqual(await put('a'), [200, 'a', 1]);

  // After a success, the same request creates another stream, which writes the row again.
  await new Streams(own, own.root().token!).expect(204, 'DELETE', path);
  assert.deepEqual(await put('a'), [201, 'a', 2]);
  assert.deepEqual(await put('a', '?restart=true'), [201, 'a', 3]);

  // Each restart arms the fault again. A request with other content is not a repetition.
  await own.restart();
  assert.deepEqual(await put('b', '?restart=true'), ['failed', 'b', 4]);
  await own.restart();
  assert.deepEqual(await put('b', '?restart=true'), ['failed', 'b', 4]);
  assert.deepEqual(await put('c', '?restart=true'), [201, 'c', 5]);
  assert.deepEqual(await put('b', '?restart=true'), [201, 'b', 6]);
});

test('the stored response of a write to a SHARED table is erased with its user, and expires', async () => {
  const insert = async (client: Client) => (await send(client, { sql: 'INSERT INTO a.common VALUES (40)' }, 'k')).error;
  assert.equal(await insert(await server.createUser('carol')), undefined);
  await root.ok("DROP USER 'carol' IMMEDIATELY");
  await eventually(() => server.recreateUser('carol'));
  assert.match(JSON.stringify(await insert(await server.login('carol'))), /23505/);

  await root.ok('DELETE FROM a.common WHERE id = 40');
  assert.equal(await insert(root), undefined);
  await eventually(async () => {
    clock.set(30);
    await clock.advance({ seconds: 2 }, server);
    clock.set(0); // a record that has not been deleted is valid again
    assert.match(JSON.stringify((await insert(root)) ?? 'replayed'), /23505/);
  });
});
