// Compares a three-node cluster with a standalone server in the same run. All servers share this machine's cores and
// disk, and the cluster performs each write three times. Prints "MEASUREMENT name=value ..." lines for run.sh.
//
//   make bench NAME=cluster [ARGS=forwarding|lease|throughput]
//   cluster.ts SECONDS ROUNDS KILLS CUTS
//
// KILLS is the number of leader kills, and CUTS the number of network partitions. A count of 0 skips that part. The
// argument `forwarding` measures only the CPU time of forwarded writes, in KL_BENCH_ROUNDS (3) rounds.
// The argument `lease` measures only what read barriers cost, against a single server and cluster.lease_reads.
// The argument `throughput` measures only the leader's INSERT and SELECT with 64 clients.
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import { findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { Links } from '../../tests/it/lib/links.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server, build, makeTempDir, releaseBinary as binary } from '../../tests/it/lib/server.js';
import { recordPairs } from '../lib/metrics.js';
import { pgbench } from '../lib/pgbench.js';

const onlyForwarding = process.argv[2] === 'forwarding';
const onlyLease = process.argv[2] === 'lease';
const onlyThroughput = process.argv[2] === 'throughput';
const isOnePart = onlyForwarding || onlyLease || onlyThroughput;
const counts = isOnePart ? [1, process.env.KL_BENCH_ROUNDS ?? 3, 0, 0] : process.argv.slice(2);
const [seconds, rounds, kills, cuts] = counts.map(Number) as [number, number, number, number];
const CLIENTS = 20; // clients of the server that is cut off from the network, each with one live query
const INSERTS = 500; // for each of 64 clients, in one measurement of CPU time
const SELECTS = 2000;
const table = "CREATE TABLE default.w (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')";
const dir = makeTempDir();
const run = async (program: string, ...args: string[]) =>
  (await promisify(execFile)(join(build, 'bench', program), args)).stdout.trim();

function print(measurement: string, pairs: string): void {
  console.log(`${measurement} ${pairs}`);
  recordPairs(measurement, pairs);
}

/** Generates load for one server, using its own users and rows. */
class Target {
  private constructor(
    readonly name: string,
    private readonly tokens: string,
    public server: Server,
  ) {}

  static async create(name: string, server: Server): Promise<Target> {
    const root = join(dir, `${name}-root`);
    const target = new Target(name, join(dir, name), server);
    writeFileSync(root, server.rootToken());
    await run(
      'kl_bench_setup',
      '--port',
      `${server.port}`,
      '--root-token',
      root,
      '--users',
      '64',
      '--rows',
      '20000',
      '--tokens',
      target.tokens,
    );
    await target.load('select', 64); // warm the caches
    return target;
  }
  at(server: Server): Target {
    return new Target(this.name, this.tokens, server);
  }
  /** Runs for SECONDS after a warm-up, or until each client has sent `requests`. */
  async load(mode: 'insert' | 'select', clients: number, requests?: number): Promise<string> {
    const length =
      requests === undefined
        ? ['--warmup-ms', '500', '--duration-ms', `${seconds * 1000}`]
        : ['--warmup-ms', '0', '--requests', `${requests}`];
    const selected = clients === 1 ? '"row_count":1' : 'row_count';
    const modeArgs =
      mode === 'insert'
        ? ['--table', 'bench.messages', '--expect', 'Inserted 1 row']
        : ['--table', 'bench.lookup', '--rows', '20000', '--expect', selected];
    return await run(
      'kl_load',
      '--mode',
      mode,
      '--port',
      `${this.server.port}`,
      '--tokens',
      this.tokens,
      '--connections',
      `${clients}`,
      ...length,
      ...modeArgs,
    );
  }
}

function quantiles(ms: number[]): string {
  const sorted = ms.toSorted((a, b) => a - b);
  const at = (part: number) => sorted[Math.ceil(part * sorted.length) - 1]!.toFixed(0);
  return `times=${ms.length} p50_ms=${at(0.5)} p95_ms=${at(0.95)} max_ms=${at(1)}`;
}

/** Prints the CPU time of all three servers for each INSERT of 64 clients, sent to the leader and to a follower. */
async function compareForwarding(nodes: Server[], leader: Target, follower: Target): Promise<void> {
  const script = join(dir, 'insert.sql');
  writeFileSync(script, "\\set id random(1, 1000000000000000000)\nINSERT INTO notes VALUES (:id, 'a short note');\n");
  await leader.server.root().ok('CREATE TABLE default.notes (id BIGINT PRIMARY KEY, body TEXT)');
  await leader.server.createUser('postgres', 'dba');
  const postgres = (protocol: 'simple' | 'prepared') => (to: Target) =>
    pgbench(to.server.port, `-f${script}`, { clients: 64, seconds, transactions: INSERTS, protocol });
  const loads = {
    http: (to: Target) => to.load('insert', 64, INSERTS),
    simple: postgres('simple'),
    prepared: postgres('prepared'),
  };

  const cpuMs = () => nodes.reduce((sum, node) => sum + node.cpuMs(), 0);
  const median = (values: number[]) => values.toSorted((a, b) => a - b)[values.length >> 1]!;
  for (const [name, load] of Object.entries(loads)) {
    const cpuUs: number[][] = [[], []];
    for (let round = 0; round < rounds; round++) {
      for (const [i, target] of [leader, follower].entries()) {
        const before = cpuMs();
        await load(target);
        cpuUs[i]!.push(((cpuMs() - before) * 1000) / (64 * INSERTS));
      }
    }
    const [direct, forwarded] = cpuUs.map(median) as [number, number];
    print(
      `cluster-forwarding.${name}`,
      `leader_cpu_us=${direct.toFixed(1)} follower_cpu_us=${forwarded.toFixed(1)} ` +
        `ratio=${(forwarded / direct).toFixed(2)}`,
    );
  }
}

async function compare(nodes: Server[]): Promise<void> {
  const leader = await findLeader(nodes);
  const three = await Target.create('three', leader);
  const follower = three.at(nodes.find((n) => n !== leader)!);
  await compareForwarding(nodes, three, follower);
  if (onlyForwarding) {
    return;
  }

  const alone = await Server.start({ binary });
  const one = await Target.create('alone', alone);
  await follower.load('select', 64);
  const show = async (name: string, target: Target, mode: 'insert' | 'select', clients: number) =>
    print(`cluster-${mode}${clients}.${name}`, await target.load(mode, clients));
  for (let round = 0; round < rounds; round++) {
    for (const clients of [64, 1]) {
      await show('alone', one, 'insert', clients);
      await show('leader', three, 'insert', clients);
    }
    await show('alone', one, 'select', 1);
    await show('leader', three, 'select', 1);
    await show('follower', follower, 'select', 1);
  }
  await alone.stop();
}

/** Waits until all three nodes are active. */
const allActive = (nodes: Server[]) =>
  eventually(async () => {
    const [[active]] = (await (
      await findLeader(nodes)
    )
      .root()
      .rows("SELECT COUNT(*) FROM system.cluster WHERE status = 'active'")) as [[string]];
    if (active !== '3') {
      throw new Error(`${active} servers are active`);
    }
  });

let last = 0;
/** Inserts a new row, trying the servers in turn until one succeeds, and returns the row's id. */
async function write(nodes: Server[]): Promise<number> {
  for (let i = 0; ; i++) {
    const reply = await nodes[i % nodes.length]!.root()
      .sql(`INSERT INTO default.w VALUES (${++last})`)
      .catch(() => undefined);
    if (reply?.http === 200) {
      return last;
    }
  }
}

async function killLeaders(nodes: Server[]): Promise<void> {
  const took: number[] = [];
  while (took.length < kills) {
    await allActive(nodes);
    const leader = await findLeader(nodes);
    const from = performance.now();
    const killed = leader.kill();
    await write(nodes.filter((n) => n !== leader));
    took.push(performance.now() - from);
    await killed;
    await leader.start();
  }
  print('cluster-failover', quantiles(took));
}

async function cutOff(): Promise<void> {
  const links = new Links();
  const nodes = await startCluster({ binary }, undefined, links);
  const took: number[] = [];
  const leader = await findLeader(nodes);
  await leader.root().ok(table);
  const { token } = await leader.createUser('reader', 'dba');
  for (let i = 0; i < cuts; i++) {
    await allActive(nodes);
    const isolated = nodes[i % 3]!;
    const others = nodes.filter((n) => n !== isolated);
    const seen = Array.from({ length: CLIENTS }, () => 0);
    const clients = seen.map(() =>
      createClient({
        url: [isolated, ...others].map(({ url }) => url),
        auth: Auth.jwt(token),
        logLevel: LogLevel.None,
      }),
    );
    await Promise.all(
      clients.map(
        (client, c) =>
          new Promise<void>((ready) =>
            client
              .watch<{ id: number }>('SELECT id FROM default.w ORDER BY id DESC LIMIT 1')
              .subscribe(({ rows, status }) => {
                seen[c] = rows[0]?.id ?? 0;
                status === 'live' && ready();
              }),
          ),
      ),
    );
    links.isolate((i % 3) + 1);
    const from = performance.now();
    const newest = await write(others);
    await eventually(() => {
      if (seen.some((id) => id < newest)) {
        throw new Error(`${seen.filter((id) => id >= newest).length} of ${CLIENTS} clients see row ${newest}`);
      }
    });
    took.push(performance.now() - from);
    links.heal();
    await Promise.all(clients.map((client) => client.disconnect()));
  }
  print('cluster-cut-off', quantiles(took));
  await Promise.all(nodes.map((n) => n.stop()));
}

/**
 * Compares requests at a single server, at a leader that asks a quorum, and at one that relies on its lease. The CPU
 * time is that of all servers, for one request.
 */
async function compareLease(): Promise<void> {
  for (let round = 0; round < rounds; round++) {
    for (const name of ['alone', 'quorum', 'lease']) {
      const config = { 'cluster.lease_reads': name === 'lease' };
      const nodes = name === 'alone' ? [await Server.start({ binary })] : await startCluster({ binary, config });
      const target = await Target.create(name, name === 'alone' ? nodes[0]! : await findLeader(nodes));
      const cpuMs = () => nodes.reduce((sum, node) => sum + node.cpuMs(), 0);
      for (const mode of ['select', 'insert'] as const) {
        for (const clients of [1, 64]) {
          const requests = mode === 'select' ? SELECTS : INSERTS;
          const before = cpuMs();
          const line = await target.load(mode, clients, requests);
          const cpuUs = ((cpuMs() - before) * 1000) / (clients * requests);
          print(`cluster-${mode}${clients}.${name}`, `${line} cpu_us=${cpuUs.toFixed(1)}`);
        }
      }
      await Promise.all(nodes.map((n) => n.stop()));
    }
  }
}

async function measureThroughput(): Promise<void> {
  const nodes = await startCluster({ binary });
  const leader = await Target.create('leader', await findLeader(nodes));
  for (const mode of ['select', 'insert'] as const) {
    for (let round = 0; round < rounds; round++) print(`cluster-${mode}64.leader`, await leader.load(mode, 64));
  }
  await Promise.all(nodes.map((n) => n.stop()));
}

if (onlyLease) {
  await compareLease();
} else if (onlyThroughput) {
  await measureThroughput();
} else if (rounds + kills > 0) {
  const nodes = await startCluster({ binary });
  await (await findLeader(nodes)).root().ok(table);
  await (rounds > 0 && compare(nodes));
  await (kills > 0 && killLeaders(nodes));
  await Promise.all(nodes.map((n) => n.stop()));
}
await (cuts > 0 && cutOff());
process.exit(0);
