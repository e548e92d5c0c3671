// Measures the CPU time that each interface adds to a read, beside its closest peer in the same run.
//
//   make bench NAME=interfaces [ARGS='typescript python embedded cli mcp']
//
// The two sides run in alternation, and their medians are compared. KL_BENCH_ROUNDS (5) is the number of rounds.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import type * as Sdk from '@kalamdb/client';
import { INTERFACES_OUTPUT, type InterfaceResults, interfacesTable } from '../../scripts/docs/benchmark_interfaces.js';
import { buildPackages } from '../../sdk/build.js';
import { python } from '../../sdk/test/lib/python.js';
import { Agent } from '../../tests/it/lib/mcp.js';
import { pgBin } from '../../tests/it/lib/pg.js';
import { build, cliBinary, makeTempDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { median } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';
import { startPeer } from '../lib/pgbench.js';

/** The CPU times of all rounds in microseconds, for KalamDB and for the peer. */
type Times = [ours: number[], peer: number[]];

const ROUNDS = Number(process.env.KL_BENCH_ROUNDS ?? 5);
const ROWS = 100_000;
const READS = 2000;
const COLUMNS = 'id, room, author, body, score, created_at';
const BY_KEY = `SELECT ${COLUMNS} FROM messages WHERE id = $1`;
const ALL = `SELECT ${COLUMNS} FROM messages`;
const TABLE = `CREATE TABLE messages (
  id BIGINT PRIMARY KEY, room INT, author TEXT, body TEXT, score DOUBLE PRECISION, created_at TIMESTAMPTZ)`;
const FILL = `INSERT INTO messages
  SELECT i, i % 500, 'u' || i % 100, md5(i::text) || repeat(' and so on', i % 5), i / 7.0::float8,
    TIMESTAMPTZ '2026-01-01 00:00:00+00' + i * INTERVAL '1.001001 seconds'
  FROM generate_series(1, ${ROWS}) AS g(i)`;

const [server, { peer, port: peerPort }] = await Promise.all([Server.start({ binary: releaseBinary }), startPeer()]);
const user = await server.createUser('postgres', 'dba');
for (const to of [server, peer.socket]) {
  const wire = await Wire.connect(to, { user: 'postgres' });
  await wire.rows(TABLE);
  await wire.rows(FILL);
  wire.close();
}

const data: InterfaceResults = { rounds: ROUNDS, results: [] };

function report(title: string, peerName: string, [ours, theirs]: Times): void {
  recordCost(`${title}: CPU time, µs`, median(ours));
  data.results.push({ title, kalamdb: Math.round(median(ours)), peerName, peer: Math.round(median(theirs)) });
}

/** Runs two measurements in alternation, after one round that warms the caches and the compiler. */
async function alternate(...sides: [ours: () => Promise<number>, peer: () => Promise<number>]): Promise<Times> {
  const times: Times = [[], []];
  for (let round = 0; round <= ROUNDS; round++) {
    for (const [i, side] of sides.entries()) {
      times[i]!.push(await side());
    }
  }
  return [times[0].slice(1), times[1].slice(1)];
}

function clientUs(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

/** Returns a measurement of the average time of `read` on a clock. Each call must return `rows` rows. */
const repeat =
  (clock: () => number, count: number, rows: number, read: (key: number) => Promise<unknown[]>) => async () => {
    const before = clock();
    for (let i = 0; i < count; i++) {
      assert.equal((await read(1 + ((i * 7919) % ROWS))).length, rows);
    }
    return (clock() - before) / count;
  };

async function typescript(): Promise<void> {
  // The built package is measured, because tsx adds a call to the creation of every function.
  const [built] = await buildPackages(join(makeTempDir(), 'sdk'), { types: false, dirs: ['client'] });
  const { Auth, createClient }: typeof Sdk = await import(join(built!.path, 'esm/index.js'));
  const pg = createRequire(resolve(import.meta.dirname, '../../build/deps/clients/node/index.js'))('pg');
  const ours = createClient({ url: server.url, auth: Auth.jwt(user.token) });
  const theirs = new pg.Client({ host: '127.0.0.1', port: peerPort, user: 'postgres' });
  await theirs.connect();
  const compare = (count: number, rows: number, sql: string) =>
    alternate(
      repeat(clientUs, count, rows, (key) => ours.sql(sql, rows === 1 ? [key] : [])),
      repeat(clientUs, count, rows, async (key) => (await theirs.query(sql, rows === 1 ? [key] : [])).rows),
    );
  await compare(READS, 1, BY_KEY); // V8 needs several thousand requests to optimize either client.
  report('TypeScript, a read by key', 'node-postgres', await compare(READS, 1, BY_KEY));
  report('TypeScript, 100,000 rows', 'node-postgres', await compare(2, ROWS, ALL));
  await Promise.all([ours.disconnect(), theirs.end()]);
}

/** Runs a part of interfaces.py, and returns its measurements by name. */
async function inPython(part: string): Promise<Record<string, Times>> {
  const library = join(build, 'lib/libkalamdb.so');
  const plan = { ROUNDS, ROWS, READS, BY_KEY, ALL, TABLE, FILL, peerPort, library, directory: makeTempDir() };
  const env = { KALAMDB_URL: server.url, KALAMDB_TOKEN: user.token };
  return JSON.parse(await python([join(import.meta.dirname, 'interfaces.py'), part, JSON.stringify(plan)], env));
}

/** Returns a measurement of the CPU time of a program, which must print a header line and all rows. */
const program = (command: string[], env: Record<string, string>) => async () => {
  const script = 'TIMEFORMAT="%3U %3S"; time "$@"';
  const options = { env: { HOME: makeTempDir(), ...env }, maxBuffer: 1 << 28 };
  const { stdout, stderr } = await promisify(execFile)('/bin/bash', ['-c', script, 'time', ...command], options);
  assert.equal(stdout.trimEnd().split('\n').length, ROWS + 1);
  const [inUser, inKernel] = stderr.trimEnd().split('\n').at(-1)!.split(' ').map(Number);
  return (inUser! + inKernel!) * 1e6;
};

const parts: Record<string, () => Promise<void>> = {
  typescript,
  async python() {
    const times = await inPython('sdk');
    report('Python, a read by key', 'psycopg', times.key!);
    report('Python with asyncio, a read by key', 'psycopg', times.async_key!);
    report('Python, 100,000 rows', 'psycopg', times.all!);
  },
  async embedded() {
    report('Embedded, a read by key', 'SQLite', (await inPython('embedded')).key!);
  },
  async cli() {
    const psql = [`${pgBin}/psql`, '-X', '-h', '127.0.0.1', '-p', `${peerPort}`, '-U', 'postgres'];
    const times = await alternate(
      program([cliBinary, '--csv', '-c', ALL], { KALAMDB_URL: server.url, KALAMDB_TOKEN: user.token }),
      program([...psql, '--csv', '-c', ALL], {}),
    );
    report('kalam, 100,000 rows as CSV', 'psql', times);
  },
  async mcp() {
    await server.root().ok('CREATE POLICY everyone ON messages FOR SELECT TO PUBLIC USING (true)');
    const reader = await server.createUser('ann');
    const agent = await Agent.create(reader);
    const serverUs = () => server.threadCpuNs() / 1000;
    const times = await alternate(
      repeat(serverUs, READS / 4, 1, (key) => agent.rows(BY_KEY, [key])),
      repeat(serverUs, READS / 4, 1, (key) => reader.rows(BY_KEY, [key])),
    );
    report('An MCP read, on the server', 'HTTP', times);
  },
};

try {
  for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts)) {
    assert.ok(parts[name], `unknown part "${name}": the parts are ${Object.keys(parts).join(', ')}`);
    await parts[name]();
  }
} finally {
  await Promise.all([server.stop(), peer.stop()]);
}
mkdirSync(dirname(INTERFACES_OUTPUT), { recursive: true });
writeFileSync(INTERFACES_OUTPUT, `${JSON.stringify(data, null, 2)}\n`);
console.log(interfacesTable(data));
