// Measures the CPU time of the writes in a group chat, and of a message in a room's account.
// Each room has eight members, and each member has a subscription to its messages.
//
//   make bench NAME=chat [ARGS='writes queries effects sustained']
//
// lib/chat_queries.ts has the parts `queries`, `effects` and `sustained`.
// The first run of `writes` uses one server. In the second, all users are in group 1 of two groups with one node each.
import assert from 'node:assert/strict';
import { blocks } from '../../sdk/test/lib/documents.js';
import { chatWithAssistant } from '../../tests/it/lib/chat_schema.js';
import { addGroup, stopGroups } from '../../tests/it/lib/groups.js';
import type { Client } from '../../tests/it/lib/http.js';
import { startEightShards } from '../../tests/it/lib/moves.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { startWorker } from '../../sdk/test/lib/guide_worker.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { measureQueries, measureSideEffects, measureSustained } from '../lib/chat_queries.js';
import { recordCost } from '../lib/metrics.js';

const ROOMS = 8;
const MEMBERS = 8;
const ACCOUNTS = 'examples/scale-chat/README.md#store-each-room-in-its-own-account';
const COPIES = 'examples/scale-chat/README.md#give-each-member-a-private-copy';
const writes = 3200;
const rounds = Math.ceil(writes / (ROOMS * MEMBERS));
const body = 'x'.repeat(100);

interface Member {
  name: string;
  room: number;
  client: Client;
}

/** Runs the workloads against the last node, and prints the CPU time of each node and of its writer threads. */
async function run(title: string, nodes: Server[]): Promise<void> {
  const node = nodes.at(-1)!;
  const root = node.root();
  await root.all(chatWithAssistant + blocks(ACCOUNTS, 'sql'));
  const backend = await node.login('backend', 'Change-Me-7!');

  let delivered = 0;
  const sockets: Socket[] = [];
  async function subscribe(client: Client, sql: string): Promise<void> {
    const socket = await Socket.open(client, { path: '/v1/ws' });
    socket.subscribe('s', sql);
    await socket.find(({ type }) => type === 'subscription_ack');
    socket.onMessage = ({ type, rows }) => void (delivered += type === 'change' ? (rows as unknown[]).length : 0);
    sockets.push(socket);
  }

  const members: Member[] = [];
  for (let room = 0; room < ROOMS; room++) {
    await backend.ok(`CREATE USER 'room-${room}'`);
    for (let i = 0; i < MEMBERS; i++) {
      const name = `u${room}-${i}`;
      const client = await node.createUser(name);
      await root.ok('INSERT INTO team.members VALUES ($1, $2)', [room, name]);
      await backend.ok(`EXECUTE AS USER 'room-${room}' (INSERT INTO rooms.members VALUES ($1))`, [name]);
      await subscribe(client, `SELECT * FROM team.messages WHERE room = ${room}`);
      members.push({ name, room, client });
    }
    await subscribe(backend, `EXECUTE AS USER 'room-${room}' (SELECT * FROM rooms.messages)`);
  }

  /** Has all members write concurrently, and waits until each write has reached `receivers` subscriptions. */
  async function measure(label: string, receivers: number, write: (m: Member, i: number) => Promise<unknown>) {
    const used = () => nodes.flatMap((n) => [n.cpuMs() * 1000, n.threadCpuNs('writer') / 1000]);
    const [before, count] = [used(), rounds * members.length];
    delivered = 0;
    await Promise.all(
      members.map(async (member) => {
        for (let i = 1; i <= rounds; i++) await write(member, i);
      }),
    );
    await eventually(() => assert.equal(delivered, count * receivers));
    const costs = used().map((after, i) => (after - before[i]) / count);
    for (const i of nodes.keys()) recordCost(`${title}, ${label}: CPU time of node ${i + 1}, µs`, costs[2 * i]);
    const us = costs.map((cost) => cost.toFixed(0).padStart(5));
    console.log(`  ${label.padEnd(32)}${nodes.map((_, i) => `${us[2 * i]} (${us[2 * i + 1].trim()})`).join('  ')}`);
  }

  console.log(`${title}: microseconds of CPU time per write on each node (of which in writer threads)`);
  await measure('message in a SHARED table', MEMBERS, ({ client, room }) =>
    client.ok('INSERT INTO team.messages (room, body) VALUES ($1, $2)', [room, body]),
  );
  await measure('read mark', 0, ({ client, room }, i) =>
    client.ok(
      `INSERT INTO team.marks VALUES ($1, $2)
       ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen`,
      [room, i],
    ),
  );
  await measure("message in a room's account", 1, ({ name, room }) =>
    backend.ok(
      `EXECUTE AS USER 'room-${room}'
       (INSERT INTO rooms.messages (sender, body) SELECT person, $2 FROM rooms.members WHERE person = $1)`,
      [name, body],
    ),
  );

  await root.all(`${blocks(COPIES, 'sql')} INSERT INTO mail.members SELECT room, user_id FROM team.members`);
  for (const { client, room } of members) await subscribe(client, `SELECT * FROM mail.messages WHERE room = ${room}`);
  const kill = await startWorker(COPIES, node);
  await measure('message with private copies', MEMBERS, ({ client, room }) =>
    client.ok('INSERT INTO mail.outbox (room, body) VALUES ($1, $2)', [room, body]),
  ).finally(kill);
  await Promise.all(sockets.map((socket) => socket.close()));
}

async function measureWrites(): Promise<void> {
  const server = await Server.start();
  await run('one server', [server]);
  await server.stop();

  const cluster = await startEightShards();
  await addGroup(cluster);
  const [zero] = cluster.groups[0];
  await zero.root().ok('CLUSTER DRAIN GROUP 0');
  await eventually(async () =>
    assert.equal(await zero.root().value('SELECT count(*) FROM system.shards WHERE group_id = 0'), '0'),
  );
  await run('two groups', cluster.groups.flat());
  await stopGroups(cluster);
}

const parts: Record<string, () => Promise<void>> = {
  writes: measureWrites,
  queries: measureQueries,
  effects: measureSideEffects,
  sustained: measureSustained,
};
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts)) {
  assert.ok(name in parts, `the parts are ${Object.keys(parts).join(', ')}`);
  await parts[name]();
}
