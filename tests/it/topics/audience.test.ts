// Tests which accounts receive the messages of a topic, and that DDL does not reveal retained ones to more accounts.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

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
