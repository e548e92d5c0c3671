// Measures latencies, as numbers of round trips, in a cluster of three nodes whose links are delayed. The connections
// of the clients are not delayed.
import { chatWithAssistant } from '../../tests/it/lib/chat_schema.js';
import { findLeader, startCluster, untilHealthy } from '../../tests/it/lib/cluster.js';
import { delayed } from '../../tests/it/lib/links.js';
import { sleep } from '../../tests/it/lib/random.js';
import { releaseBinary, type Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { median } from './compare.js';
import { recordCost } from './metrics.js';

const DELAY_MS = 15;
const ROUND_TRIP_MS = 2 * DELAY_MS;
const WRITERS = 32;
const BROWSERS = 16;
const ROOMS = 200;

type Action = () => Promise<unknown>;
const randomRoom = () => Math.floor(Math.random() * ROOMS);
const insert = (wire: Wire) =>
  wire.rows(`INSERT INTO team.messages (room, body) VALUES (${randomRoom()}, '${'x'.repeat(100)}')`);

/** Returns an action that subscribes to a room, waits for its messages and unsubscribes. */
async function browser(node: Server, user: string): Promise<Action> {
  const socket = await Socket.open(await node.login(user), { path: '/v1/ws' });
  let count = 0;
  return async () => {
    const [id, from] = [`s${count++}`, socket.messages.length];
    socket.subscribe(id, `SELECT * FROM team.messages WHERE room = ${randomRoom()}`, { last_rows: 5 });
    await socket.find((m) => m.subscription_id === id && m.type === 'initial_data_batch', from);
    socket.unsubscribe(id);
  };
}

/** Repeats all actions concurrently, and prints the median latency for each label. */
async function measure(seconds: number, actions: Record<string, Action[]>): Promise<void> {
  const end = performance.now() + seconds * 1000;
  async function repeat(action: Action): Promise<number[]> {
    const times = [];
    while (performance.now() < end) {
      // Without a pause, the clients would arrive together after each commit, and could exhaust the CPU.
      await sleep(Math.random() * 4 * ROUND_TRIP_MS);
      const start = performance.now();
      await action();
      times.push(performance.now() - start);
    }
    return times;
  }
  const times = await Promise.all(Object.values(actions).map((all) => Promise.all(all.map(repeat))));
  for (const [i, label] of Object.keys(actions).entries()) {
    const roundTrips = recordCost(`${label}: round trips`, median(times[i].flat()) / ROUND_TRIP_MS);
    console.log(`  ${label.padEnd(68)}${roundTrips.toFixed(2)}`);
  }
}

export async function measureRoundTrips(seconds: number): Promise<void> {
  const address = async (port: number) => `127.0.0.1:${await delayed(port, DELAY_MS)}`;
  const nodes = await startCluster({ binary: releaseBinary }, async (port) => `http://${await address(port)}`, {
    address: (_from, _to, port) => address(port),
  });
  await untilHealthy(nodes);
  const leader = await findLeader(nodes);
  const follower = nodes.find((node) => node !== leader)!;
  const users = Array.from({ length: BROWSERS }, (_, i) => `u${i}`);
  await Promise.all([leader.createUser('postgres', 'dba'), ...users.map((user) => leader.createUser(user))]);
  await leader.root().all(`${chatWithAssistant}
    INSERT INTO team.members SELECT r, 'u' || u
      FROM generate_series(0, ${ROOMS - 1}) AS a(r), generate_series(0, ${BROWSERS - 1}) AS b(u)`);

  const wires = await Promise.all(Array.from({ length: WRITERS }, () => Wire.connect(leader, { user: 'postgres' })));
  const writers = wires.map((wire) => () => insert(wire));
  const browsers = await Promise.all(users.map((user) => browser(leader, user)));
  const remote = await Wire.connect(follower, { user: 'postgres' });
  async function transaction(): Promise<void> {
    await remote.rows('BEGIN');
    await remote.rows("SELECT set_config('app.user', 'u0', true)");
    await insert(remote);
    await remote.rows('COMMIT');
  }

  console.log(`Median latency in round trips of ${ROUND_TRIP_MS} ms`);
  await measure(seconds, { 'INSERT, 1 client': writers.slice(0, 1) });
  await measure(seconds, { [`INSERT, ${WRITERS} clients (target: 1.3)`]: writers });
  await measure(seconds, {
    [`INSERT, ${WRITERS} clients, while ${BROWSERS} users open rooms (target: 1.5)`]: writers,
    'Opening a room meanwhile (target: 1.5)': browsers,
  });
  await measure(seconds, { 'BEGIN, set_config, INSERT and COMMIT at a follower (target: 3.5)': [transaction] });
  for (const wire of [...wires, remote]) wire.close();
  await Promise.all(nodes.map((node) => node.stop()));
}
