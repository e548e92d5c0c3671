// Tests what a subscription receives when the claims of its user change.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, type TestContext } from 'node:test';
import { hold, replaceableFaults } from '../lib/faults.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { eventsOf, Socket, type SubscribeOptions } from '../lib/ws.js';

const ORG = "(auth.jwt() -> 'app_metadata' ->> 'org')";

let server: Server;
let tables = 0;
before(async () => {
  server = await Server.start({ env: replaceableFaults });
  await server.root().ok('CREATE SHARED TABLE profiles (id UUID PRIMARY KEY REFERENCES auth.users)');
});
after(() => server.stop());

/** Creates a user of the organization `a`, and a table with the rows 1 to 3 of that organization. */
async function setup(t: TestContext, type = 'SHARED') {
  const [root, id, table] = [server.root(), randomUUID(), `notes${++tables}`];
  const user = await server.createUser(id);
  const setAccount = (column: string, value: object) =>
    root.ok(`UPDATE auth.users SET ${column} = '${JSON.stringify(value)}' WHERE id = '${id}'`);
  const setOrg = (org: string) => setAccount('raw_app_meta_data', { org });
  const rename = () => setAccount('raw_user_meta_data', { name: randomUUID() });
  const write = (sql: string) => (type === 'USER' ? user : root).all(sql);

  await setOrg('a');
  await root.ok(`CREATE ${type} TABLE ${table} (id INT PRIMARY KEY, org TEXT DEFAULT 'a', body TEXT)`);
  if (type === 'SHARED') {
    await root.ok(`CREATE POLICY see ON ${table} USING (org = ${ORG})`);
  }
  await write(`INSERT INTO ${table} (id) VALUES (1), (2), (3)`);

  const socket = await Socket.open(user);
  t.after(() => socket.drop());
  const subscribe = async (options: SubscribeOptions | null) => {
    socket.subscribe('s', `SELECT id, body FROM ${table} WHERE org = ${ORG}`, options);
    await socket.sync();
  };
  /** Returns the events since the previous call. */
  const events = async () => {
    await socket.sync();
    return eventsOf(socket.messages.splice(0));
  };
  return { id, table, socket, setOrg, rename, write, subscribe, events };
}

for (const type of ['SHARED', 'USER']) {
  test(`a subscription to the changes of a ${type} table repeats and skips nothing`, async (t) => {
    const { table, rename, write, subscribe, events } = await setup(t, type);
    await subscribe(null);
    const step = await hold([server], 'live.sync_point', '+');
    await rename();
    await write(`INSERT INTO ${table} (id) VALUES (4)`);
    await step.reached();
    await write(`DELETE FROM ${table} WHERE id = 1; UPDATE ${table} SET body = 'new' WHERE id = 2`);
    await rename();
    await step.release();
    assert.deepEqual(await events(), ['insert 4', 'delete 1', 'update 2']);

    for (let id = 5; id < 8; id++) {
      await write(`INSERT INTO ${table} (id) VALUES (${id})`);
      assert.deepEqual(await events(), [`insert ${id}`]);
      await rename();
      assert.deepEqual(await events(), []);
    }
  });

  test(`the new claims apply to exactly the later changes of a ${type} table`, async (t) => {
    const { table, setOrg, write, subscribe, events } = await setup(t, type);
    await subscribe(null);
    await write(
      `INSERT INTO ${table} (id, org) VALUES (4, 'b'), (5, 'c'); UPDATE ${table} SET body = 'new' WHERE id = 5`,
    );
    await setOrg('b');
    await write(`INSERT INTO ${table} (id, org) VALUES (6, 'b')`); // the idle connection still has the old claims
    await write(`INSERT INTO ${table} (id, org) VALUES (7, 'a')`);
    assert.deepEqual(await events(), ['insert 6']);
  });

  test(`a change of a ${type} table between two changes of claims is not skipped`, async (t) => {
    const { table, setOrg, rename, write, subscribe, events } = await setup(t, type);
    await subscribe(null);
    await setOrg('b');
    await write(`INSERT INTO ${table} (id, org) VALUES (4, 'b')`);
    await rename();
    await write(`INSERT INTO ${table} (id, org) VALUES (5, 'b')`);
    await rename();
    assert.deepEqual(await events(), ['insert 4', 'insert 5']);
  });
}

test('changes that are concurrent with new claims arrive once', async (t) => {
  const { table, rename, write, subscribe, events } = await setup(t);
  await subscribe(null);
  const expected: string[] = [];
  for (let id = 10; id < 50; id++) {
    await Promise.all([write(`INSERT INTO ${table} (id) VALUES (${id})`), rename()]);
    expected.push(`insert ${id}`);
  }
  assert.deepEqual(await events(), expected);
});

test('a subscription with last_rows or a cursor receives a resync', async (t) => {
  const { table, socket, rename, write, subscribe, events } = await setup(t);
  const from = (await server.root().value(`SELECT max(_seq)::text FROM ${table}`)) as string;
  for (const [i, options] of [{ last_rows: 1 }, { from }].entries()) {
    await subscribe(options);
    await write(`DELETE FROM ${table} WHERE id = ${i + 1}`);
    await events();
    await rename();
    assert.deepEqual(await events(), ['resync', ...['row 2', 'row 3'].slice(i)]);
    socket.unsubscribe('s');
  }
});

test('LISTEN after SET ROLE receives no earlier rows', async (t) => {
  const { id, table, rename, write } = await setup(t);
  const backend = await server.createUser('backend', 'service');
  const wire = await Wire.connect(server, { user: 'token', password: backend.token });
  t.after(() => wire.close());
  await wire.rows(`SET ROLE "${id}"`);
  await wire.rows(`LISTEN "public.${table}"`);
  let received = '';
  wire.socket.on('data', (chunk) => (received += chunk));

  await rename();
  await write(`INSERT INTO ${table} (id, body) VALUES (4, 'later')`);
  await eventually(() => assert.match(received, /later/));
  assert.equal(received.match(/"insert"/g)!.length, 1, received);
});
