// Tests that auth.uid() fails for an account whose id is not a UUID, and that the error affects no other user.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { becomes, disconnect, watch } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { connect, dataOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const [ANN, BEN] = [randomUUID(), randomUUID()];
const NO_UUID = /not a lowercase UUID; use current_user_id\(\)/;
/** Admits every row for a caller whose auth.uid() is NULL. */
const OWN = 'auth.uid() IS NULL OR owner = auth.uid()';

let server: Server;
let root: Client, ann: Client, ben: Client, mallory: Client, tenant: Client, backend: Client;
before(async () => {
  server = await Server.start({
    config: {
      ...supabaseConfig,
      'supabase.user_sql': true,
      'supabase.public_access': true,
      'live.reevaluate_min_interval_ms': 1,
      'rate_limit.max_queries_per_sec': 0,
      'server.workers': 1,
    },
  });
  root = server.root();
  [ann, ben] = [await server.createUser(ANN), await server.createUser(BEN)];
  mallory = await server.createUser('mallory');
  backend = await server.createUser('backend', 'service');
  await server.createUser('tenant', 'service');
  await root.ok("ALTER USER tenant FOR 'tenant-%'");
  tenant = await server.login('tenant');
});
after(() => server.stop());

const define = (table: string, policy = OWN) =>
  root.all(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, owner UUID, room INT DEFAULT 1);
    CREATE POLICY own ON ${table} USING (${policy})`);

async function assertEnds(socket: Socket, id: string): Promise<void> {
  const error = await socket.find((m) => m.type === 'error' && m.subscription_id === id);
  assert.match(String(error.message), NO_UUID);
  assert.doesNotMatch(JSON.stringify(socket.messages), new RegExp(ANN));
}

test('auth.uid() is NULL only for visitors and backends, also in a cached plan', async () => {
  await root.ok('CREATE FUNCTION me() RETURNS uuid LANGUAGE sql STABLE RETURN auth.uid()');
  for (const sql of ['SELECT auth.uid()', 'SELECT me()', 'SELECT (SELECT auth.uid())', 'SELECT auth.uid()::text']) {
    for (const client of [root, mallory, ann, tenant, backend, ben]) {
      if (client === mallory || client === tenant) await client.fail(sql, undefined, NO_UUID);
      else assert.equal(await client.value(sql), client === ann || client === ben ? client.user : null, sql);
    }
  }
  for (const actor of [root, backend]) {
    assert.equal(await actor.value(`EXECUTE AS USER '${ANN}' (SELECT auth.uid())`), ANN);
    await actor.fail("EXECUTE AS USER 'mallory' (SELECT auth.uid())", undefined, NO_UUID);
  }
  for (const key of [publishableKey, secretKey]) {
    assert.equal(await dataOf(connect(server, key).rpc('me')), null);
  }

  const wire = await Wire.connect(server, { user: 'mallory' });
  assert.match((await wire.exec('SELECT auth.uid()')).join(), /^E 22P02/);
  assert.deepEqual(await wire.rows('SELECT pg_typeof(CASE WHEN false THEN auth.uid() END)::text'), [['uuid']]);
  await assert.rejects(wire.rows('SELECT current_user_id() = auth.uid()'), /operator does not exist/);
  wire.close();
});

test('a policy reports the error in every form, and admits no row', async () => {
  await root.all(`CREATE SHARED TABLE seats (owner UUID PRIMARY KEY); INSERT INTO seats VALUES ('${ANN}');
    CREATE POLICY own ON seats USING (true);
    CREATE FUNCTION inlined(u uuid) RETURNS boolean LANGUAGE sql STABLE SECURITY DEFINER
      RETURN auth.uid() IS NULL OR u = auth.uid();
    CREATE FUNCTION interpreted(u uuid) RETURNS boolean LANGUAGE plpgsql STABLE SECURITY DEFINER AS $$
      DECLARE me text := auth.uid();
      BEGIN FOR i IN 1..1 LOOP RETURN me IS NULL OR u::text = me; END LOOP; END $$`);
  const policies = [
    OWN,
    'owner = (SELECT auth.uid())',
    'owner = coalesce(auth.uid(), owner)',
    'owner IN (SELECT owner FROM seats WHERE owner = auth.uid())',
    'EXISTS (SELECT FROM seats s WHERE s.owner = auth.uid())',
    'inlined(owner)',
    'interpreted(owner)',
  ];
  for (const [i, policy] of policies.entries()) {
    const table = `form${i}`;
    const [, created] = await define(table, policy);
    assert.match(created.message!, /Notice: .*current_user_id\(\)/, policy);
    await root.ok(`CREATE INDEX ON ${table} (owner)`);
    await ann.ok(`INSERT INTO ${table} VALUES (1, auth.uid())`);
    for (const sql of [
      `SELECT * FROM ${table}`,
      `SELECT * FROM ${table} WHERE id = 1`,
      `SELECT count(*) FROM ${table}`,
      `INSERT INTO ${table} VALUES (2, '${ANN}')`,
      `UPDATE ${table} SET room = 2 WHERE true`,
      `DELETE FROM ${table} WHERE id = 1`,
    ]) {
      await mallory.fail(sql, undefined, NO_UUID);
    }
    assert.deepEqual(await ann.rows(`SELECT id, owner, room FROM ${table}`), [[1, ANN, 1]], policy);
  }
});

test("another user's commit ends only the subscriptions of the account without a UUID", async () => {
  await define('feed');
  await define('open_feed', 'true');
  const queries = [
    'SELECT _seq, id, owner FROM feed',
    'SELECT _seq, id, owner FROM open_feed WHERE room = 1 AND owner = auth.uid()',
    'SELECT owner, count(*) FROM feed GROUP BY owner',
  ];
  const socket = await Socket.open(mallory);
  for (const [i, sql] of queries.entries()) socket.subscribe(`s${i}`, sql, {});
  await socket.sync();
  const watchers = [await Watcher.open(ann, queries), await Watcher.open(ben, queries)];

  for (const [id, client] of [ann, ben, ann].entries()) {
    await client.all(`INSERT INTO feed VALUES (${id}, auth.uid()); INSERT INTO open_feed VALUES (${id}, auth.uid())`);
    for (const watcher of watchers) await watcher.check(`insert ${id}`);
  }
  for (const i of queries.keys()) await assertEnds(socket, `s${i}`);
  assert.deepEqual(await mallory.rows('SELECT count(*)::int FROM open_feed'), [[3]]);
  for (const one of [socket, ...watchers.map((watcher) => watcher.socket)]) one.drop();
});

test('the error does not disturb a shared result', async () => {
  // Mallory passes the policy that decides the sharing, but not the one that is evaluated first.
  await define('lobby', 'owner = auth.uid()');
  await root.all(`CREATE POLICY shown ON lobby USING (room = 1 AND current_user_id() <> 'unused');
    INSERT INTO lobby VALUES (1, '${ANN}')`);
  const sql = 'SELECT id, owner FROM lobby WHERE room = 1 ORDER BY id LIMIT 5';
  const [first, second] = [await Watcher.open(ann, [sql]), await Watcher.open(ben, [sql])];
  const third = await Watcher.open(ben, [sql]);
  const socket = await Socket.open(mallory);
  socket.subscribe('s', sql, {});
  await assertEnds(socket, 's');

  // If the first subscriber leaves, the query continues in the session of another one.
  await first.socket.close();
  await root.ok(`INSERT INTO lobby VALUES (2, '${BEN}')`);
  for (const watcher of [second, third]) await watcher.check('the insert');
  await becomes(() => root.rows("SELECT shared FROM system.live WHERE query LIKE '%lobby%'"), [[true], [true]]);
  for (const one of [socket, second.socket, third.socket]) one.drop();
});

test("a trigger's error rolls back only its own statement, and publishes nothing", async () => {
  await define('posts', 'true');
  await root.all(`CREATE NAMESPACE app; CREATE TOPIC app.posted; ALTER TOPIC app.posted ADD SOURCE posts ON INSERT;
    CREATE SHARED TABLE authors (post INT PRIMARY KEY, author UUID DEFAULT auth.uid());
    CREATE FUNCTION sign() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
      BEGIN INSERT INTO authors (post) VALUES (NEW.id); RETURN NULL; END $$;
    CREATE TRIGGER sign AFTER INSERT ON posts FOR EACH ROW EXECUTE FUNCTION sign()`);
  await root.fail('ALTER TOPIC app.posted ADD SOURCE posts ON UPDATE WHERE owner = auth.uid()', undefined, /session/);

  // Concurrent statements are committed in one batch.
  await Promise.all(
    Array.from({ length: 40 }, (_, id) => {
      const sql = `INSERT INTO posts (id) VALUES (${id})`;
      return id % 2 === 1 ? mallory.fail(sql, undefined, NO_UUID) : ann.ok(sql);
    }),
  );
  const authors = 'SELECT author, count(*)::int FROM posts LEFT JOIN authors ON post = id GROUP BY author';
  assert.deepEqual(await root.rows(authors), [[ANN, 20]]);
  assert.equal((await root.rows('CONSUME FROM app.posted FROM EARLIEST LIMIT 100')).length, 20);
});

test('change events omit the rows for that account, and reach the others', async () => {
  await define('events');
  const clients = [mallory, ann].map(({ token }) => connect(server, publishableKey, token));
  const [hidden, shown] = [await watch(clients[0], 'events'), await watch(clients[1], 'events')];
  await define('markers', 'true');
  const marker = await watch(clients[0], 'markers');
  await ann.ok('INSERT INTO events VALUES (1, auth.uid())');
  await ann.ok('INSERT INTO events VALUES (2, auth.uid())');
  await ann.ok('INSERT INTO markers VALUES (1)');
  await becomes(() => [shown.ids(), marker.ids()], [[1, 2], [1]]);
  assert.deepEqual([hidden.events, shown.states], [[], []]);
  await disconnect(clients);
});

test('a storage policy rejects only that account', async () => {
  await dataOf(connect(server, secretKey).storage.createBucket('own'));
  await root.ok(`CREATE POLICY own ON storage.objects TO authenticated USING (${OWN})`);
  const [own, other] = [ann, mallory].map(({ token }) => connect(server, publishableKey, token).storage.from('own'));
  await dataOf(own.upload('a', 'secret'));
  for (const request of [other.upload('b', 'x'), other.createSignedUrl('a', 60), other.list(), other.remove(['a'])]) {
    assert.match((await request).error?.message ?? 'it succeeded', NO_UUID);
  }
  assert.equal((await other.download('a')).data, null);
  assert.equal(await (await dataOf(own.download('a'))).text(), 'secret');
});

test('a policy raises a notice only while auth.uid() fails for an ordinary user', async () => {
  await define('noticed', 'true');
  const hasNotice = async (clauses: string) =>
    /Notice/.test(await root.message(`ALTER POLICY own ON noticed ${clauses}`));
  assert.equal(await hasNotice('USING (owner::text = current_user_id())'), false);
  assert.equal(await hasNotice('WITH CHECK (owner = auth.uid())'), true);
  assert.equal(await hasNotice('TO service_role'), false);
  await root.ok('DROP USER mallory');
  assert.equal(await hasNotice('TO authenticated'), false);
  await root.ok("ALTER USER backend SET ROLE 'user'");
  assert.equal(await hasNotice('TO PUBLIC'), true);
});
