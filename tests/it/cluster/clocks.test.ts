// Tests a node whose clock is wrong. It must report the problem, must not become the leader, and must not expose its
// own time to clients.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { Inserts } from '../lib/inserts.js';
import { eventually, full } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket, type Ack, type Batch, type Change, type Message } from '../lib/ws.js';

const [second, day] = [1 / 3600, 24]; // one second and one day, in hours
const kills = full ? 50 : 2;
const clock = adjustableClock(); // the clock of node 1, which creates the cluster
let nodes: Server[];
let ann: Client;
let inserts: Inserts | undefined;
const soon = <T>(probe: () => Promise<T> | T) => eventually(probe);
const annAt = (node: Server) =>
  new Client(
    () => node.url,
    () => ann.token,
    'ann',
  );
const msOf = (id: unknown) => Number(BigInt(id as string) >> 22n) + Date.UTC(2024, 0, 1);
const nodeOf = (id: unknown) => Number((BigInt(id as string) >> 12n) & 1023n);
const problems = (node: Server) =>
  node.root().rows("SELECT subject, message FROM system.problems WHERE problem = 'clock_wrong'");
const expectClockProblem = (message: RegExp) =>
  soon(async () => {
    for (const node of nodes) {
      assert.match((await problems(node)).map((row) => row.join(': ')).join(), message);
    }
  });

async function assertNoRowIsAhead(): Promise<void> {
  const last = await soon(() => nodes[1].root().value('SELECT max(_seq) FROM default.t'));
  assert.ok(msOf(last) <= Date.now() + 500, `${msOf(last) - Date.now()} ms ahead`);
}

before(async () => {
  clock.set(day);
  nodes = await startCluster({ each: (id) => (id === 1 ? { env: clock.env } : {}) });
  const leader = await findLeader(nodes);
  await soon(() =>
    leader.root().ok("CREATE TABLE IF NOT EXISTS default.t (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED')"),
  );
  ann = await leader.createUser('ann', 'dba');
});
after(async () => {
  await inserts?.stop();
  await Promise.all(nodes.map((n) => n.stop()));
});

test('a founding node whose clock is a day ahead reports it and uses the cluster time', async () => {
  await expectClockProblem(
    /^1: The clock of server 1 differs from the majority by 86400\.\d s, so it uses the majority's time/,
  );
  assert.match(nodes[0].log(), /the system clock is 86\d{3}\.\d s ahead of the quorum's time/);
  await soon(() => annAt(nodes[0]).ok("INSERT INTO default.t VALUES (0, 'passed on') ON CONFLICT DO NOTHING"));
  const [[id, now]] = await soon(() =>
    annAt(nodes[0]).rows('SELECT SNOWFLAKE_ID(), extract(epoch FROM now())::BIGINT'),
  );
  assert.ok(Math.abs(msOf(id) - Date.now()) < 60_000 && Math.abs(Number(now) * 1000 - Date.now()) < 60_000);
  await assertNoRowIsAhead();
});

/** Subscribes on `node` from the cursor `from`, adds the received row IDs to `seen`, and returns the next cursor. */
async function follow(node: Server, from: string | undefined, seen: Set<number>): Promise<string> {
  const socket = await Socket.open(annAt(node));
  try {
    const take = (m: unknown) => (m as Batch | Change).rows?.forEach((row) => seen.add(Number(row.id)));
    const isLast = (m: Message) => m.type === 'initial_data_batch' && !(m as Batch).batch_control.has_more;
    socket.subscribe('s', 'SELECT id FROM default.t', from === undefined ? {} : { from });
    const last = (await socket.find((m) => (take(m), isLast(m)))) as Ack;
    assert.notEqual(((await socket.find((m) => m.type === 'subscription_ack')) as Ack).resync, true);
    return last.batch_control.last_seq_id!;
  } finally {
    socket.drop();
  }
}

for (const [name, hours, list] of [
  ['ten seconds', 10 * second, 'test-long'],
  ['a day', day, 'qualify'],
] as const) {
  test(`a node that is ${name} ahead never leads, and no cursor skips a row across failovers`, { list }, async () => {
    const seen = new Set<number>();
    clock.set(hours);
    await expectClockProblem(
      new RegExp(`^1: The clock of server 1 differs from the majority by ${Math.round(hours * 3600)}\\.`),
    );
    inserts = new Inserts(nodes, 'default.t');
    let cursor = await soon(() => follow(nodes[0], undefined, seen));
    for (let i = 0; i < kills; i++) {
      const leader = await soon(() => findLeader(nodes.slice(1)));
      await leader.kill();
      await inserts.awaitMore(3);
      cursor = await soon(() => follow(nodes[0], cursor, seen));
      await leader.start();
      await (i % 2 === 1 ? nodes[0].restart() : undefined);
      await inserts.awaitMore(3);
      cursor = await soon(() => follow(nodes[i % 3], cursor, seen));
    }
    await inserts.check();
    await soon(async () => {
      cursor = await follow(nodes[1], cursor, seen);
      assert.deepEqual(
        [...inserts!.acked].filter((id) => !seen.has(id)),
        [],
      );
    });
    const writers = new Set((await soon(() => nodes[1].root().rows('SELECT _seq FROM default.t'))).flat().map(nodeOf));
    assert.deepEqual([...writers].sort(), [2, 3]);
    await assertNoRowIsAhead();
  });
}

test('a node can lead once its clock is corrected, and steps down if its clock jumps', {
  list: 'test-long',
}, async () => {
  clock.set(0);
  await expectClockProblem(/^$/);
  await makeLeader(nodes[0]);
  inserts = new Inserts(nodes, 'default.t');
  for (const hours of [day, -day]) {
    await inserts.awaitMore();
    clock.set(hours);
    await soon(async () => assert.notEqual(await findLeader(nodes), nodes[0]));
    await inserts.awaitMore();
    clock.set(0);
    await expectClockProblem(/^$/);
    await makeLeader(nodes[0]);
  }
  await inserts.check();
  await assertNoRowIsAhead();
});

test('a clock offset of one second causes only a warning', async () => {
  clock.set(-second);
  await expectClockProblem(/^1: The clock of server 1 differs from the majority by [01]\.\d s$/);
  await soon(() => assert.match(nodes[0].log(), /is [01]\.\d s behind the quorum's time: synchronize it with NTP/));
  await makeLeader(nodes[0]);
});
