// Compares topics with Redis Streams in the same run and with the same client (kl_topic_take): four consumers of one
// group receive and acknowledge 100 messages at a time. Then measures the latency of one row to a live query and to a
// push consumer. Finally, measures INSERT with 64 clients into a table with and without a topic source.
// It also compares a fair topic with an ordinary one.
//
//   make bench NAME=topics
//
// KL_BENCH_SECONDS (5) is the duration of each measurement.
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { join } from 'node:path';
import { Server, build, makeTempDir } from '../../tests/it/lib/server.js';
import { recordCost, recordRate } from '../lib/metrics.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 5);
const value = 'x'.repeat(120);
const dir = makeTempDir();
const [tokens, token] = [join(dir, 'tokens'), join(dir, 'token')];

// Runs a benchmark program, and returns the name=value results that it prints.
function run(program: string, ...args: string[]): Record<string, number> {
  const text = execFileSync(join(build, 'bench', program), args, { maxBuffer: 1 << 24 }).toString();
  return Object.fromEntries([...text.matchAll(/(\w+)=([\d.]+)/g)].map((m) => [m[1]!, Number(m[2])]));
}
const consumeRate = (mode: string, ...args: string[]) =>
  run('kl_topic_take', '--mode', mode, '--duration-ms', String(seconds * 1000), ...args).messages_per_s!;
const show = (label: string, rate: number, name = label) =>
  console.log(`${label.padEnd(44)} ${Math.round(recordRate(`${name}: per second`, rate))} per second`);

async function consume(server: Server): Promise<void> {
  const root = server.root();
  await root.all(`CREATE NAMESPACE t; CREATE TOPIC t.log;
    CREATE TABLE t.rows (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED');
    ALTER TOPIC t.log ADD SOURCE t.rows ON INSERT`);
  for (let i = 0; i < 20 * seconds; i++) {
    const series = `generate_series(${i * 10_000}, ${i * 10_000 + 9999})`;
    await root.ok(`INSERT INTO t.rows SELECT i, '${value}' FROM ${series} AS g(i)`);
  }
  const connection = ['--port', String(server.port), '--tokens', token];
  show('KalamDB over HTTP: consume, acknowledge', consumeRate('http', ...connection));
  show('KalamDB over a WebSocket, one batch ahead', consumeRate('ws', ...connection));
}

// Drains the same backlog of 20 users from an ordinary and a fair topic. Each user writes 1,000 consecutive messages, so
// a fair batch reads from 20 positions in the log.
async function compareFair(server: Server): Promise<void> {
  const root = server.root();
  await root.all(`CREATE USER TABLE t.own (id BIGINT PRIMARY KEY, v TEXT);
    CREATE TOPIC t.users; ALTER TOPIC t.users ADD SOURCE t.own ON INSERT`);
  const users = [];
  for (let i = 0; i < 20; i++) {
    users.push(await server.createUser(`writer${i}`));
  }
  for (let id = 0; id < 5000 * seconds; id += 1000) {
    for (const user of users) {
      await user.ok(`INSERT INTO t.own SELECT i, '${value}' FROM generate_series(${id}, ${id + 999}) AS g(i)`);
    }
  }

  const rounds = 3;
  const ordinary = { name: 'An ordinary topic', rate: 0, cpuUs: 0 };
  const fair = { name: 'A fair topic', rate: 0, cpuUs: 0 };
  const args = ['--port', String(server.port), '--tokens', token, '--topic', 't.users', '--duration-ms', '600000'];
  for (let round = 0; round < rounds; round++) {
    for (const mean of [ordinary, fair]) {
      await root.ok(`ALTER TOPIC t.users SET (fair = ${mean === fair})`);
      const cpuMs = server.cpuMs();
      const { messages, messages_per_s } = run('kl_topic_take', ...args);
      mean.rate += messages_per_s! / rounds;
      mean.cpuUs += ((server.cpuMs() - cpuMs) * 1000) / messages! / rounds;
      await root.ok("ALTER TOPIC t.users DROP GROUP 'http'");
    }
  }
  for (const { name, rate, cpuUs } of [ordinary, fair]) {
    show(`${name}, ${cpuUs.toFixed(2)} us of CPU each`, rate, name);
  }
  const ratios = [fair.rate / ordinary.rate, ordinary.cpuUs / fair.cpuUs].map((ratio) => ratio.toFixed(2));
  console.log(`fair to ordinary: ${ratios[0]} times the messages per second, ${ratios[1]} per CPU second`);
}

async function redis(): Promise<void> {
  const path = join(dir, 'redis.sock');
  const args = ['--port', '0', '--unixsocket', path, '--dir', dir, '--appendonly', 'yes', '--appendfsync', 'always'];
  const child = spawn('redis-server', [...args, '--save', ''], { stdio: 'ignore' });
  const cli = (...words: string[]) => spawnSync('redis-cli', ['-s', path, ...words]).stdout.toString();
  while (!cli('PING').includes('PONG')) {
    await new Promise((done) => setTimeout(done, 50));
  }
  const fill = "for i = 1, 20000 do redis.call('XADD', 's', '*', 'v', ARGV[1]) end";
  for (const [mode, label] of [
    ['redis', 'XREADGROUP, XACK'],
    ['redis2', 'one batch ahead'],
  ] as const) {
    cli('DEL', 's');
    cli('XGROUP', 'CREATE', 's', 'g', '0', 'MKSTREAM');
    for (let i = 0; i < 10 * seconds; i++) {
      cli('EVAL', fill, '0', value);
    }
    show(`Redis Streams: ${label}`, consumeRate(mode, '--socket', path));
  }
  child.kill('SIGKILL');
}

async function inserts(server: Server): Promise<void> {
  await server.root().ok('CREATE TOPIC bench.log');
  for (const [i, usage] of ['without', 'with', 'without', 'with'].entries()) {
    await server
      .root()
      .ok(`ALTER TOPIC bench.log ${usage === 'with' ? 'ADD' : 'DROP'} SOURCE bench.messages ON INSERT`)
      .catch(() => undefined); // the first DROP fails, because there is no source yet
    const { throughput } = run(
      'kl_load',
      '--port',
      String(server.port),
      '--mode',
      'insert',
      '--tokens',
      tokens,
      '--connections',
      '64',
      '--first-id',
      `${i + 1}0000000000000000`,
      '--duration-ms',
      String(seconds * 1000),
    );
    show(`INSERT at 64 clients ${usage} a source`, throughput!);
  }
}

console.log(`load average before the run: ${loadavg()[0]!.toFixed(1)}`);
const server = await Server.start();
const port = ['--port', String(server.port)];
writeFileSync(token, server.rootToken());
await consume(server);
await compareFair(server);
await redis();
run('kl_bench_setup', ...port, '--root-token', token, '--users', '64', '--tokens', tokens, '--rows', '0');
const push = run('kl_topic_push', ...port, '--tokens', token);
recordCost('from the commit of a row to its message: p50, µs', push.message_p50_us);
console.log(`from the commit of a row, p50: live event ${push.event_p50_us} us, message ${push.message_p50_us} us`);
await inserts(server);
await server.stop();
process.exit(0);
