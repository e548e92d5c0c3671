// Measures a cluster with many subscribed users, one of whose servers is killed. See README.md.
//
//   make bench NAME=connections [ARGS='[--connections N] [--per-process N]']
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { availableParallelism, loadavg } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { findLeader, makeLeader, startCluster, untilHealthy } from '../../tests/it/lib/cluster.js';
import { build, releaseBinary } from '../../tests/it/lib/server.js';
import { recordCost } from '../lib/metrics.js';

const { values } = parseArgs({
  options: { connections: { type: 'string', default: '100000' }, 'per-process': { type: 'string', default: '17000' } },
});
const [connections, perProcess] = [values.connections, values['per-process']].map(Number);
assert.ok(connections >= 10 && perProcess > 0, '--connections must be at least 10, and --per-process positive');
const processes = Math.ceil(connections / perProcess);
const IDLE_SECONDS = 10;

const progress = (text: string) => console.error(`${process.uptime().toFixed(0).padStart(4)} s  ${text}`);
function print(label: string, value: number, unit = ''): void {
  console.log(`${label.padEnd(72)} ${value.toLocaleString('en-US', { maximumSignificantDigits: 3 })} ${unit}`);
  if (unit) recordCost(`${label}, ${unit}`, value);
}
const sum = (numbers: number[]) => numbers.reduce((a, b) => a + b, 0);

// The remaining servers must be able to hold all connections after the kill.
const size = Math.max(3, processes + 1);
progress(`starting ${size} servers on ${availableParallelism()} cores, at a load average of ${loadavg()[0]}`);
const config = {
  // Anonymous users need no password hash. Like accounts that an administrator creates, they get no storage quota.
  'auth.allow_anonymous': true,
  'limits.anonymous_storage_bytes': 0,
  'limits.user_storage_bytes': 0,
  'performance.max_connections': 2 * perProcess,
};
const nodes = await startCluster({ binary: releaseBinary, config, size });
await untilHealthy(nodes);
const leader = await findLeader(nodes);
await leader.root().ok('CREATE USER TABLE messages (id INT PRIMARY KEY, owner INT, body TEXT)');

const clients = Array.from({ length: processes }, (_, i) => {
  const [first, end] = [i, i + 1].map((n) => Math.floor((n * connections) / processes));
  const options = { leader: leader.port, ports: nodes.map(({ port }) => port), first, users: end - first };
  const args = Object.entries(options).flatMap(([name, value]) => [`--${name}`, `${value}`]);
  const child = spawn(join(build, 'bench/kl_connections'), args, { stdio: ['pipe', 'pipe', 'inherit'] });
  process.on('exit', () => child.kill());
  return { child, lines: createInterface(child.stdout)[Symbol.asyncIterator]() };
});

/** Runs `work`, and returns its duration and the CPU time of each running server in microseconds. */
async function measure(work: () => Promise<unknown>) {
  const running = nodes.filter((node) => node.alive());
  const before = running.map((node) => node.threadCpuNs());
  const began = performance.now();
  await work();
  const cpuUs = running.map((node, i) => (node.threadCpuNs() - before[i]) / 1000);
  return { seconds: (performance.now() - began) / 1000, cpuUs: sum(cpuUs), leaderUs: cpuUs[running.indexOf(leader)] };
}

/** Runs a command of kl_connections.c in every client process, and adds up their results. */
async function command(text: string) {
  progress(text);
  const totals = { connected: 0, received: 0, retries: 0 };
  const run = async ({ child, lines }: (typeof clients)[number]) => {
    child.stdin.write(`${text}\n`);
    const { done, value } = await lines.next();
    assert.ok(!done, `a client failed during "${text}"`);
    for (const [name, count] of Object.entries<number>(JSON.parse(value))) totals[name as keyof typeof totals] += count;
  };
  return { ...(await measure(() => Promise.all(clients.map(run)))), ...totals };
}

/** Returns the sum of a field in kB over some files of /proc, in bytes. */
const procBytes = (field: string, files: string[]) =>
  1024 * sum(files.map((file) => Number(new RegExp(`${field}:\\s*(\\d+)`).exec(readFileSync(file, 'utf8'))![1])));
const statusFiles = nodes.map(({ pid }) => `/proc/${pid}/status`);
const memory = () => ({ servers: procBytes('RssAnon', statusFiles), kernel: procBytes('Slab', ['/proc/meminfo']) });

await command('signup');
await sleep(IDLE_SECONDS * 1000); // lets the servers finish their background work, and release freed memory
const before = memory();
const opened = await command('connect');
assert.equal(opened.connected, connections);
const idle = await measure(() => sleep(IDLE_SECONDS * 1000));
const after = memory();
await makeLeader(leader); // an overloaded machine may have caused an election
const sent = await command('send');

// The clients write through the leader, so a follower is killed.
const current = await findLeader(nodes);
const victim = nodes.findIndex((node) => node !== leader && node !== current);
await nodes[victim].kill();
const away = await command(`away ${victim}`);
const moved = connections - away.connected;
assert.ok(Math.abs(moved - connections / size) <= processes, `${moved} clients lost their connections`);
const resumed = await command('reconnect');
await command('send');
const end = await command('verify');
assert.equal(end.connected, connections);
assert.equal(end.received, 2 * connections + 2 * moved);

console.log(`${connections} users on ${size} servers received each of their ${end.received} messages exactly once.`);
print('Memory of the servers per connection', (after.servers - before.servers) / connections, 'bytes');
print('Kernel memory per socket', (after.kernel - before.kernel) / connections / 2, 'bytes');
print('CPU time to connect and subscribe', opened.cpuUs / connections, 'µs');
print('CPU usage of an idle server', idle.cpuUs / size / idle.seconds / 1e4, '% of a core');
print('CPU time per message on the leader', sent.leaderUs / connections, 'µs');
print('CPU time per message on each follower', (sent.cpuUs - sent.leaderUs) / (size - 1) / connections, 'µs');
print(`Time until the clients of 1 of ${size} servers have reconnected and caught up`, resumed.seconds, 's');
print('CPU time of all servers per reconnection, including one new message', resumed.cpuUs / moved, 'µs');
print('Writes that were retried', end.retries);
print('Load average at the end', loadavg()[0]);

for (const { child } of clients) child.stdin.end();
await Promise.all(nodes.map((node) => node.kill()));
