// Tests that the results, plans and parameters of subscriptions count against the memory budget, and which accounts
// lose subscriptions when it is exhausted.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { after, afterEach, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const KIB = 1 << 10;
const BUDGET = 16 << 20; // an account has ordinary use up to 512 KiB, and a share of 4 MiB
const ATTACKERS = Array.from({ length: 6 }, (_, i) => `eve${i}`);
const CROWD = Array.from({ length: 36 }, (_, i) => `user${i}`);

let server: Server;
let root: Client, ann: Client;
let sockets: Socket[] = [];
let serial = 0;
before(async () => {
  server = await Server.start({ config: { 'limits.memory_bytes': BUDGET, 'server.workers': 2 } });
  root = server.root();
  ann = await server.createUser('ann');
  await root.all(
    [...ATTACKERS, ...CROWD].map((name) => `CREATE USER '${name}' WITH PASSWORD 'Secret-123456'`).join(';'),
  );
  await root.all(`CREATE TABLE notes (id INT PRIMARY KEY, size INT, body TEXT);
    CREATE POLICY everyone ON notes USING (TRUE);
    INSERT INTO notes VALUES (1, 10, 'a'), (2, 10, 'b')`);
});
after(() => server.stop());

const metric = async (name: string) => (await scrape(server.url)).get(name);
const charged = () => metric('users_memory_bytes');

afterEach(async () => {
  sockets.forEach((socket) => socket.drop());
  sockets = [];
  await eventually(async () => assert.equal(await charged(), 0));
  await root.ok('UPDATE notes SET size = 10 WHERE TRUE');
});

async function open(client: Client): Promise<Socket> {
  sockets.push(await Socket.open(client));
  return sockets.at(-1)!;
}

/** Returns a query that equals no other, and whose result has about `kib` KiB. */
const sized = (kib: number) => `SELECT repeat(max(body), ${kib * KIB}) AS text, ${++serial} AS n FROM notes`;
/** Returns a query whose result has the `size` of a note. */
const following = (id: number) => `SELECT id, repeat(body, size) AS text FROM notes WHERE id = ${id} LIMIT 1`;
const as = (user: string, sql: string) => `EXECUTE AS USER '${user}' (${sql})`;

/** Subscribes to the queries, with ids that start with `name`, and waits for their results or errors. */
async function subscribe(socket: Socket, name: string, queries: string[]): Promise<void> {
  queries.forEach((sql, i) => socket.subscribe(`${name}/${i}`, sql));
  await socket.sync();
}

/** Returns the ids of the subscriptions that have ended, each with the error after which the SDKs back off. */
function lost(socket: Socket): string[] {
  const errors = socket.messages.filter((m) => m.type === 'error');
  for (const error of errors) {
    assert.deepEqual([error.code, error.retryable], ['CLUSTER_UNAVAILABLE', true], JSON.stringify(error));
    assert.match(String(error.message), /memory/);
  }
  return errors.map((m) => String(m.subscription_id));
}

/** Lets each attacker request more than its share, in small results. Returns their sockets. */
async function attack(): Promise<Socket[]> {
  const attackers: Socket[] = [];
  for (const name of ATTACKERS) {
    attackers.push(await open(root));
    await subscribe(
      attackers.at(-1)!,
      name,
      Array.from({ length: 80 }, () => as(name, sized(40))),
    );
  }
  return attackers;
}

test('small results and parameters count for the user as whom they run', async () => {
  const socket = await open(root);
  for (const name of ['eve0', 'eve1']) {
    await subscribe(
      socket,
      name,
      Array.from({ length: 10 }, () => as(name, sized(20))),
    );
  }
  const results = await charged();
  assert.ok(results > 400 * KIB, `${results}`);
  assert.ok((await metric('users_memory_largest_bytes')) < 0.7 * results);

  const filter = (i: number) => `SELECT id FROM notes WHERE body = '${String(i).repeat(10 * KIB)}'`;
  await subscribe(socket, 'filter', [0, 1, 2, 3, 4, 5, 6, 7, 8, 9].map(filter));
  await eventually(async () => {
    const parameters = (await charged()) - results;
    assert.ok(parameters > 100 * KIB && parameters < 150 * KIB, `${parameters}`);
  });
});

test('distinct plans count, and end at the share of their user', async () => {
  const socket = await open(ann);
  const columns = (i: number) => Array.from({ length: 100 }, (_, k) => `id AS c${i}_${k}`).join();
  await subscribe(
    socket,
    'plan',
    Array.from({ length: 300 }, (_, i) => `SELECT id, ${columns(i)} FROM notes WHERE id = 0`),
  );
  assert.ok(lost(socket).length > 0);
});

test('a shared result counts once, also after its first subscriber has left', async () => {
  const [socket, sql] = [await open(root), sized(100)];
  await subscribe(socket, 'first', [as('eve0', sql)]);
  const alone = await charged();
  await subscribe(
    socket,
    'others',
    CROWD.map((name) => as(name, sql)),
  );
  socket.unsubscribe('first/0');
  await socket.sync();
  await eventually(async () => {
    const shared = await charged();
    assert.ok(shared >= alone && shared < alone + 50 * KIB, `${alone}, then ${shared}`);
  });
});

test('the accounts that use most lose subscriptions, and an ordinary account loses none', async () => {
  const honest = await open(ann);
  await subscribe(honest, 'before', [sized(60), following(1)]);
  const attackers = await attack();
  await subscribe(honest, 'after', [sized(60)]);
  assert.deepEqual(lost(honest), []);
  await eventually(async () => assert.ok((await charged()) < 0.65 * BUDGET));

  // The first attacker came when memory was plentiful, but keeps no more than the last.
  await Promise.all(attackers.map((socket) => socket.sync()));
  const kept = attackers.map((socket) => 80 - lost(socket).length);
  assert.ok(Math.min(...kept) > 10 && Math.max(...kept) < 1.5 * Math.min(...kept), String(kept));
});

test('the growth of a shared result costs a viewer only that subscription', async () => {
  const viewer = await open(ann);
  await subscribe(viewer, 'own', [sized(100), sized(1), following(1)]);
  await subscribe(viewer, 'shared', [following(2)]);
  await attack();
  const crowd = await open(root);
  await subscribe(
    crowd,
    'crowd',
    CROWD.slice(0, 24).map((name) => as(name, sized(150))),
  );

  await root.ok(`UPDATE notes SET size = CASE id WHEN 1 THEN 1000 ELSE ${1300 * KIB} END WHERE TRUE`);
  await eventually(() => assert.deepEqual(lost(viewer), ['shared/0']));
  await root.ok('UPDATE notes SET size = 2000 WHERE id = 1');
  await Promise.all([viewer.sync(), crowd.sync()]);
  assert.deepEqual([lost(viewer), lost(crowd)], [['shared/0'], []]);
});

test('a result that was large from its start does not cost a viewer the small ones that have grown', async () => {
  await root.ok(`UPDATE notes SET size = ${1300 * KIB} WHERE id = 2`);
  const viewer = await open(ann);
  await subscribe(viewer, 'own', [following(1)]);
  await subscribe(viewer, 'shared', [following(2)]);
  await root.ok('UPDATE notes SET size = 5000 WHERE id = 1');
  await viewer.sync();

  await attack();
  await subscribe(
    await open(root),
    'crowd',
    CROWD.slice(0, 24).map((name) => as(name, sized(150))),
  );
  await viewer.sync();
  assert.deepEqual(lost(viewer), ['shared/0']);
});

test('if only ordinary accounts remain, a new subscription is rejected until there is space', async () => {
  const socket = await open(root);
  for (const name of CROWD) {
    await subscribe(socket, name, [as(name, sized(400))]);
  }
  const rejected = lost(socket);
  assert.ok(rejected.length > 0 && rejected.length < 12, String(rejected));
  assert.deepEqual(
    rejected,
    CROWD.slice(-rejected.length).map((name) => `${name}/0`),
  );

  socket.unsubscribe('user0/0');
  await subscribe(socket, 'again', [as(CROWD.at(-1)!, sized(400))]);
  assert.deepEqual(lost(socket), rejected);
});
