// Measures how the work of a node depends on the number of Raft groups, and the delays of shard moves. See README.md.
//
//   make bench NAME=groups [ARGS='[--users N] [--rows N] [--rate N] [--seconds N]']
import assert from 'node:assert/strict';
import { randomBytes, randomInt } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { GROUPS_OUTPUT, type GroupResults, groupsSection, groupsTargets } from '../../scripts/docs/benchmark_groups.js';
import { addGroup, startGroups, stopGroups, through, untilActive } from '../../tests/it/lib/groups.js';
import { postText } from '../../tests/it/lib/http.js';
import { scrape } from '../../tests/it/lib/metrics.js';
import { releaseBinary, type Server } from '../../tests/it/lib/server.js';
import { recordCost } from '../lib/metrics.js';

const option = (value: number) => ({ type: 'string', default: `${value}` }) as const;
const { values } = parseArgs({
  options: { users: option(100), rows: option(1000), rate: option(500), seconds: option(6) },
});
const [users, rows, rate, seconds] = [values.users, values.rows, values.rate, values.seconds].map(Number);
assert.ok(users >= 10 && rows > 0 && rate > 0 && seconds > 0, 'options must be positive, and --users at least 10');

interface User {
  token: string;
  shard: number;
  /** The node that receives the user's requests. */
  node: Server;
}

/** Starts a balanced cluster with one node per group, and gives each group the same number of users and rows. */
async function start(count: number) {
  const cluster = await startGroups([1], {}, { binary: releaseBinary });
  while (cluster.groups.length < count) await addGroup(cluster, 1, { binary: releaseBinary });
  const nodes = cluster.groups.flat();
  const root = nodes[0].root();
  await root.ok('CREATE USER TABLE messages (id BIGSERIAL PRIMARY KEY, body TEXT, sent_at TIMESTAMP DEFAULT now())');
  await root.ok('CLUSTER REBALANCE SHARDS');
  const deadline = Date.now() + 300_000;
  while (
    await root.value(`SELECT count(*) > ${256 / count} FROM system.shards WHERE group_id = 0 OR state <> 'active'`)
  ) {
    assert.ok(Date.now() < deadline, 'rebalancing did not finish within 5 minutes');
    await sleep(200);
  }

  const members = nodes.map((): User[] => []);
  for (let i = 0; members.some(({ length }) => length < users); i++) {
    const client = await nodes[0].createUser(`u${i}`);
    const [placement] = await root.rows(
      `SELECT shard_id, group_id FROM system.users JOIN system.shards USING (shard_id) WHERE user_id = 'u${i}'`,
    );
    const [shard, group] = placement.map(Number);
    if (members[group].length === users) continue;
    members[group].push({ token: client.token, shard, node: nodes[group] });
    await through(nodes[group], client).ok(
      `INSERT INTO messages (body) SELECT repeat(md5(random()::text), 4) FROM generate_series(1, ${rows})`,
    );
  }
  return { cluster, nodes, members };
}

/** Inserts a message or reads the newest ones, and returns the latency in milliseconds. Throws if the request fails. */
async function request({ node, token }: User, isWrite: boolean): Promise<number> {
  const body = isWrite
    ? { sql: 'INSERT INTO messages (body) VALUES ($1)', params: [randomBytes(64).toString('hex')] }
    : { sql: 'SELECT * FROM messages ORDER BY id DESC LIMIT 20' };
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  const began = performance.now();
  const response = await postText(`${node.url}/v1/api/sql`, headers, JSON.stringify(body));
  assert.equal(response.status, 200, await response.text());
  return performance.now() - began;
}

/** Sends `rate` requests per second for each list of users, regardless of the responses. Returns the p99 in ms. */
async function load(members: User[][], duration = seconds): Promise<number> {
  const requests: Promise<number>[] = [];
  const began = performance.now();
  for (let i = 0; i < rate * duration; i++) {
    const waitMs = began + (i * 1000) / rate - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    requests.push(...members.map((list) => request(list[randomInt(list.length)], i % 2 === 0)));
  }
  return (await Promise.all(requests)).sort((a, b) => a - b)[Math.floor(requests.length * 0.99)];
}

/** Returns the CPU time of the busiest node during `work`, in milliseconds and as a percentage of a core. */
async function busiest(nodes: Server[], work: () => Promise<unknown>) {
  const before = nodes.map((node) => node.cpuMs());
  const began = performance.now();
  await work();
  const ms = Math.max(...nodes.map((node, i) => node.cpuMs() - before[i]));
  return { ms, percent: (100 * ms) / (performance.now() - began) };
}

/** Moves a fifth of group 1's users to group 2 and back, one shard at a time, while both groups are under load. */
async function measureMoves(nodes: Server[], members: User[][]): Promise<GroupResults['moves']> {
  const movers = new Map(members[1].slice(0, users / 5).map((user) => [user.shard, user]));
  const others = [members[1].filter(({ shard }) => !movers.has(shard)), members[2]];
  const queue = [...movers.values()];
  let count = 0;

  // A user of the current shard writes continuously, so that a request waits for almost the whole of each freeze.
  async function phase(withMoves: boolean) {
    let isLoading = true;
    let longestMs = 0;
    const p99 = load(others).finally(() => (isLoading = false));
    while (isLoading) {
      const user = queue[count % queue.length];
      const target = user.node === nodes[1] ? 2 : 1;
      let isDone = false;
      const work = withMoves ? nodes[0].root().ok(`CLUSTER MOVE SHARD ${user.shard} TO GROUP ${target}`) : p99;
      const done = work.finally(() => (isDone = true));
      while (!isDone) {
        longestMs = Math.max(longestMs, await request(user, true));
        await sleep(5);
      }
      await done;
      if (withMoves) {
        user.node = nodes[target];
        longestMs = Math.max(longestMs, await request(user, true));
        count++;
      }
    }
    return { p99Ms: await p99, longestMs };
  }
  const before = await phase(false);
  const during = await phase(true);
  return { count, longest_ms: during.longestMs, p99_before_ms: before.p99Ms, p99_during_ms: during.p99Ms };
}

const stages: GroupResults['stages'] = [];
const progress = (text: string) => console.error(`${process.uptime().toFixed(0).padStart(4)} s  ${text}`);

/** Adds the results for this number of groups to `stages`, and returns the running cluster. */
async function measureStage(groups: number) {
  progress(`starting ${groups} group(s)`);
  const running = await start(groups);
  const { nodes, members } = running;
  progress('measuring requests');
  await load(members, seconds / 4); // warms up the caches and the client
  const { ms } = await busiest(nodes, () => load(members));
  for (const [group, node] of nodes.entries()) {
    await node.restart(); // flushes the write buffers, which the size would not include
    await untilActive([node], group);
  }
  const sizes = await Promise.all(nodes.map(async ({ url }) => (await scrape(url)).get('store_disk_bytes')));
  stages.push({ groups, cpu_us: (ms * 1000) / (rate * seconds), store_mb: Math.max(...sizes) / 1e6 });
  return running;
}

for (const groups of [1, 2]) await stopGroups((await measureStage(groups)).cluster);
const { cluster, nodes, members } = await measureStage(4);
progress('measuring an idle group');
await load(members, seconds / 2); // warms up the restarted nodes
const idle = {
  others_busy_percent: (await busiest([nodes[0]], () => load(members.slice(1)))).percent,
  alone_percent: (await busiest([nodes[0]], () => sleep(seconds * 1000))).percent,
};
progress('measuring moves');
const moves = await measureMoves(nodes, members);
await stopGroups(cluster);

for (const { groups, cpu_us, store_mb } of stages) {
  recordCost(`${groups} group(s): CPU time per request, µs`, cpu_us);
  recordCost(`${groups} group(s): largest store, MB`, store_mb);
}
recordCost('longest write during a move, ms', moves.longest_ms);
recordCost('p99 latency of other users during moves, ms', moves.p99_during_ms);

const date = new Date().toISOString().slice(0, 10);
const results: GroupResults = { date, cores: availableParallelism(), users, rows, rate, stages, idle, moves };
mkdirSync(dirname(GROUPS_OUTPUT), { recursive: true });
writeFileSync(GROUPS_OUTPUT, `${JSON.stringify(results, null, 2)}\n`);
console.log([...groupsSection(results), groupsTargets(results)].join('\n\n'));
