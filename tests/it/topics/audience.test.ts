// Tests which accounts receive the messages of a topic, and that DDL does not reveal retained ones to more accounts.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { runJob } from '../lib/jobs.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Receiver } from '../lib/webhooks.js';

let server: Server;
let root: Client, free: Client, acme: Client;
before(async () => {
  server = await Server.start({});
  root = server.root();
  free = await server.createUser('free', 'service');
  await server.createUser('acme', 'service');
  await root.all("CREATE NAMESPACE app; ALTER USER 'acme' FOR 'acme-%'");
  acme = await server.login('acme');
});
after(() => server.stop());

/** Creates a table and a topic with one message, which is also a dead letter in `name_dead`. The policy comes last. */
async function create(name: string, payload = 'full'): Promise<void> {
  const consume = `CONSUME FROM ${name} GROUP 'g' PARTITION 0`;
  await root.all(`CREATE SHARED TABLE ${name} (id TEXT PRIMARY KEY); CREATE TOPIC ${name}_dead;
    CREATE TOPIC ${name} WITH (max_deliveries = 1, dead_letter = '${name}_dead');
    ALTER TOPIC ${name} ADD SOURCE ${name} ON INSERT WITH (payload = '${payload}')`);
  await root.ok(`INSERT INTO ${name} VALUES ('secret')`);
  await root.all(`${consume}; NACK ${name} GROUP 'g' OFFSET 0; ${consume}`);
  await root.ok(`CREATE POLICY closed ON ${name} USING (FALSE)`);
}
let groups = 0;
// A bound account needs a group with its own name.
const consumeAll = (topic: string) => `CONSUME FROM ${topic} GROUP 'acme/${groups++}'`;
const read = async (as: Client, topic: string) => (await as.objects(consumeAll(topic))).map((m) => m.key);
const assertDenied = (as: Client, topic: string) => as.fail(consumeAll(topic), 'PERMISSION_DENIED', /former source/);

test('after DROP SOURCE, a bound account receives only the other messages', async () => {
  await create('app.a');
  await root.ok('ALTER TOPIC app.a DROP SOURCE app.a');
  await root.all("PUBLISH TO app.a KEY 'open' VALUE 'v'");
  assert.deepEqual([await read(acme, 'app.a'), await read(free, 'app.a')], [['open'], ['secret', 'open']]);
  await assertDenied(acme, 'app.a_dead');
  await root.ok('ALTER TABLE app.a FORCE ROW LEVEL SECURITY');
  await assertDenied(free, 'app.a');
});

test("a tenant's published messages and their dead letters reach only its own groups and trusted accounts", async () => {
  await server.createUser('globex', 'service');
  await root.all(`ALTER USER 'globex' FOR 'globex-%'; CREATE TOPIC app.jobs_dead;
    CREATE TOPIC app.jobs WITH (max_deliveries = 1, dead_letter = 'app.jobs_dead')`);
  const globex = await server.login('globex');
  await acme.all(`PUBLISH TO app.jobs VALUE 'statement'; BEGIN; PUBLISH TO app.jobs VALUE 'transaction'; COMMIT;
    SELECT pg_notify('app.jobs', 'function')`);
  await free.ok("PUBLISH TO app.jobs VALUE 'everyone'");
  const payloads = async (as: Client, group: string, topic = 'app.jobs') =>
    (await as.objects(`CONSUME FROM ${topic} GROUP '${group}'`)).map((m) => m.payload);
  const all = ['statement', 'transaction', 'function', 'everyone'];
  assert.deepEqual(await payloads(globex, 'globex'), ['everyone']);
  assert.deepEqual(await payloads(acme, 'acme/jobs'), all);
  const received = await free.objects("CONSUME FROM app.jobs GROUP 'trusted'");
  assert.deepEqual(
    received.map((m) => [m.payload, m.user_id, m.actor, m.cause]),
    all.map((payload) => [payload, null, payload === 'everyone' ? null : 'acme', null]),
  );

  await free.all("NACK app.jobs GROUP 'trusted' OFFSET 0; CONSUME FROM app.jobs GROUP 'trusted'");
  assert.deepEqual(await payloads(globex, 'globex', 'app.jobs_dead'), []);
  assert.equal((await payloads(acme, 'acme', 'app.jobs_dead')).length, 1);
});

test('keys and dead letters stay closed without their source, link or topic', async () => {
  await create('app.b', 'key');
  await root.all("ALTER TOPIC app.b SET (dead_letter = ''); ALTER TOPIC app.b DROP SOURCE app.b");
  await create('app.c');
  await root.ok('DROP TOPIC app.c');
  for (const topic of ['app.b', 'app.b_dead', 'app.c_dead']) {
    await assertDenied(acme, topic);
    assert.deepEqual(await read(free, topic), ['secret']);
  }
});

test('the forced policies of a dropped table still apply after a restart', async () => {
  await create('app.d');
  await root.ok('ALTER TABLE app.d FORCE ROW LEVEL SECURITY');
  await root.ok('DROP TABLE app.d');
  await server.restart();
  for (const topic of ['app.d', 'app.d_dead']) {
    await assertDenied(acme, topic);
    await assertDenied(free, topic);
    assert.deepEqual(await read(root, topic), ['secret']);
  }
});

for (const [ns, payload, privilege] of [
  ['no_select', 'full', 'SELECT ON no_select.diary'],
  ['no_usage', 'key', 'USAGE ON SCHEMA no_usage'],
]) {
  test(`REVOKE ${privilege} closes the messages of a USER table, also after DROP TABLE`, async () => {
    const topic = `app.${ns}`;
    await root.all(`CREATE NAMESPACE ${ns}; CREATE USER TABLE ${ns}.diary (id TEXT PRIMARY KEY); CREATE TOPIC ${topic};
      ALTER TOPIC ${topic} ADD SOURCE ${ns}.diary ON INSERT WITH (payload = '${payload}')`);
    await (await server.createUser(`acme-${ns}`)).ok(`INSERT INTO ${ns}.diary VALUES ('secret')`);
    assert.deepEqual([await read(acme, topic), await read(free, topic)], [['secret'], ['secret']]);
    await root.ok(`REVOKE ${privilege} FROM service_role`);
    for (const account of [acme, free]) {
      await account.fail(consumeAll(topic), 'PERMISSION_DENIED', /privilege is required/);
    }
    await root.ok(`DROP TABLE ${ns}.diary`);
    await assertDenied(acme, topic);
    await assertDenied(free, topic);
    assert.deepEqual(await read(root, topic), ['secret']);
  });
}

for (const [name, payload, removal] of [
  ['table', 'full', 'DROP TABLE by_table.t'],
  ['namespace', 'key', 'DROP NAMESPACE by_namespace CASCADE'],
  ['source', 'key', 'ALTER TOPIC app.by_source DROP SOURCE by_source.t'],
  ['name', 'full', 'DROP TABLE by_name.t; CREATE SHARED TABLE by_name.t (id TEXT PRIMARY KEY)'],
]) {
  test(`an unforced policy on a custom setting still closes the messages after ${removal}`, async () => {
    const [ns, topic] = [`by_${name}`, `app.by_${name}`];
    const consume = `CONSUME FROM ${topic} GROUP 'g'`;
    const addSource = `ALTER TOPIC ${topic} ADD SOURCE ${ns}.t ON INSERT WITH (payload = '${payload}')`;
    await root.all(`CREATE NAMESPACE ${ns}; CREATE SHARED TABLE ${ns}.t (id TEXT PRIMARY KEY);
      CREATE TOPIC ${topic}_dead; CREATE TOPIC ${topic} WITH (max_deliveries = 1, dead_letter = '${topic}_dead');
      ${addSource}; INSERT INTO ${ns}.t VALUES ('secret'); ${consume}; NACK ${topic} GROUP 'g' OFFSET 0; ${consume}`);
    await root.ok(`CREATE FUNCTION ${ns}.tenant() RETURNS TEXT LANGUAGE sql STABLE
      AS $$ SELECT current_setting('app.tenant', true) $$`);
    await root.ok(`CREATE POLICY tenants ON ${ns}.t USING (id = ${ns}.tenant())`);
    await free.fail(consumeAll(topic), 'PERMISSION_DENIED', /custom setting/);

    await root.all(removal);
    if (name === 'name') {
      await root.ok(addSource);
    }
    for (const closed of [topic, `${topic}_dead`]) {
      await assertDenied(free, closed);
      assert.deepEqual(await read(root, closed), ['secret']);
    }
  });
}

test('a restriction that a table gains after DROP SOURCE outlasts the table', async () => {
  await create('app.e');
  await root.all('ALTER TOPIC app.e DROP SOURCE app.e; ALTER TABLE app.e FORCE ROW LEVEL SECURITY');
  await root.all('BEGIN; DROP TABLE app.e; COMMIT');
  await assertDenied(free, 'app.e');
});

test('the messages of a dropped table with ordinary policies stay open to a trusted account', async () => {
  await create('app.f');
  await root.ok('DROP TABLE app.f');
  assert.deepEqual([await read(free, 'app.f'), await read(free, 'app.f_dead')], [['secret'], ['secret']]);
});

test("the dead letters of an incoming connector keep its dropped table's restriction", async (t) => {
  const unused = new URL((await Receiver.start(t)).url).host; // a paused connector does not connect
  await root.all(`CREATE SHARED TABLE app.g (id TEXT PRIMARY KEY); CREATE TOPIC app.g_dead;
    CREATE POLICY closed ON app.g USING (FALSE); ALTER TABLE app.g FORCE ROW LEVEL SECURITY`);
  await root.ok(`CREATE CONNECTOR app.g_in FROM KAFKA '${unused}' TO TABLE app.g
    WITH (topic = 't', paused = true, dead_letter = 'app.g_dead')`);
  await root.ok(`PUBLISH TO app.g_dead VALUE '{"connector":"app.g_in"}'`);
  await root.ok('DROP TABLE app.g');
  await assertDenied(free, 'app.g_dead');
});

test('a topic that is restored without its table is closed, unlike one that is restored with it', async () => {
  const backup = `${makeTempDir()}/backup`;
  const run = async (sql: string) =>
    assert.equal((await awaitJob(root, jobOf(await root.message(sql))!)).status, 'completed');
  await root.all('CREATE NAMESPACE queues; CREATE NAMESPACE data');
  for (const [topic, table, payload] of [
    ['rows', 'data.rows', 'full'],
    ['keys', 'data.keys', 'key'],
    ['whole', 'queues.whole', 'full'],
  ]) {
    await root.all(`CREATE SHARED TABLE ${table} (id TEXT PRIMARY KEY); CREATE TOPIC queues.${topic};
      ALTER TOPIC queues.${topic} ADD SOURCE ${table} ON INSERT WITH (payload = '${payload}')`);
    await root.ok(`INSERT INTO ${table} VALUES ('secret')`);
  }
  await root.ok('REVOKE USAGE ON SCHEMA data FROM service_role');
  await run(`BACKUP DATABASE queues TO '${backup}'`);
  await root.all('DROP NAMESPACE queues CASCADE; DROP NAMESPACE data CASCADE');
  await run(`RESTORE DATABASE queues FROM '${backup}'`);
  await assertDenied(free, 'queues.rows');
  await assertDenied(free, 'queues.keys');
  assert.deepEqual(await read(free, 'queues.whole'), ['secret']);
});

test('a restriction that a restored table gains after DROP SOURCE outlasts the table', async () => {
  const backup = `${makeTempDir()}/backup`;
  await root.ok('CREATE NAMESPACE again');
  await create('again.t');
  await runJob(root, `BACKUP DATABASE again TO '${backup}'`);
  await root.ok('DROP NAMESPACE again CASCADE');
  await runJob(root, `RESTORE DATABASE again FROM '${backup}'`);
  await root.all('ALTER TOPIC again.t DROP SOURCE again.t; ALTER TABLE again.t FORCE ROW LEVEL SECURITY');
  await root.ok('DROP TABLE again.t');
  await assertDenied(free, 'again.t');
});
