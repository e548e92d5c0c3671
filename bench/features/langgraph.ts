// Runs one LangGraph thread on KalamSaver and on LangGraph's PostgresSaver, each with and without a DeltaChannel.
//
//   make bench NAME=langgraph [ARGS='turns...']
//
// KL_BENCH_ROUNDS (3) is the number of rounds. Each run has a new server and a new client process.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, statSync } from 'node:fs';
import { loadavg } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { python, spawnPython } from '../../sdk/test/lib/python.js';
import { Server, releaseBinary } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { median } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';
import { startPeer } from '../lib/pgbench.js';

type Channel = 'plain' | 'delta';
type Times = { client: number; server: number; wall: number }; // in seconds
type Result = Times & { values: number; disk: number }; // in bytes

const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 3);
const lengths = process.argv.length > 2 ? process.argv.slice(2).map(Number) : [50, 500];
const migration = await python(['-m', 'kalamdb.langgraph']);
const sum = (numbers: number[]) => numbers.reduce((total, n) => total + n, 0);

/** Runs the turns. The client then checks that a new checkpointer reads the whole conversation. */
async function converse(args: string[], server: { cpuMs(): number }): Promise<Times> {
  const client = spawnPython([join(import.meta.dirname, 'langgraph_client.py'), ...args]);
  const exited = once(client, 'exit');
  const lines = createInterface(client.stdout)[Symbol.asyncIterator]();
  assert.equal((await lines.next()).value, '"ready"');
  const before = server.cpuMs();
  client.stdin.write('\n');
  const times = { ...JSON.parse((await lines.next()).value!), server: (server.cpuMs() - before) / 1000 };
  client.stdin.end('\n');
  assert.deepEqual(await exited, [0, null]);
  return times;
}

/** Returns the uncompressed size of all values in a schema. A value that is not binary counts as its text. */
async function valueBytes(db: Wire, schema: string): Promise<number> {
  const sizes = [];
  for (const [table, column, type] of await db.rows(
    `SELECT table_name, column_name, data_type FROM information_schema.columns WHERE table_schema = '${schema}'`,
  )) {
    const value = type === 'bytea' ? `"${column}"` : `"${column}"::text`;
    sizes.push(Number((await db.rows(`SELECT sum(octet_length(${value})) FROM ${schema}.${table}`))[0]![0]));
  }
  return sum(sizes);
}

/** Returns the size of the data files, after a restart has moved the write-ahead log into them. */
async function fileBytes(server: Server): Promise<number> {
  await server.restart();
  await server.stop(); // A compaction would replace files while they are measured.
  const files = readdirSync(server.dataDir, { recursive: true, encoding: 'utf8' });
  const bytes = sum(
    files.filter((file) => /\.(sst|blob|parquet)$/.test(file)).map((file) => statSync(join(server.dataDir, file)).size),
  );
  await server.start();
  return bytes;
}

async function onKalam(channel: Channel, turns: number): Promise<Result> {
  const server = await Server.start({ binary: releaseBinary });
  await server.root().all(migration);
  await server.createUser('backend', 'service');
  await server.createUser('ann');
  const empty = await fileBytes(server);
  const times = await converse(['KalamSaver', channel, `${turns}`, server.url], server);
  const disk = (await fileBytes(server)) - empty;
  await server.createUser('carol', 'dba');
  const db = await Wire.connect(server, { user: 'carol' });
  await db.rows("SET kalam.as_user = 'ann'");
  const values = await valueBytes(db, 'langgraph');
  await server.stop();
  return { ...times, values, disk };
}

async function onPostgres(channel: Channel, turns: number): Promise<Result> {
  const { peer, port } = await startPeer();
  const times = await converse(['PostgresSaver', channel, `${turns}`, `postgresql://postgres@127.0.0.1:${port}`], peer);
  const db = await Wire.connect(peer.socket, { user: 'postgres' });
  const values = await valueBytes(db, 'public');
  const disk = Number((await db.rows('SELECT sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables'))[0]![0]);
  await peer.stop();
  return { ...times, values, disk };
}

const variants: [string, typeof onKalam, Channel][] = [
  ['PostgresSaver', onPostgres, 'plain'],
  ['KalamSaver', onKalam, 'plain'],
  ['PostgresSaver, DeltaChannel', onPostgres, 'delta'],
  ['KalamSaver, DeltaChannel', onKalam, 'delta'],
];
const columns: Record<string, (result: Result) => number> = {
  'values MB': (result) => result.values / 1e6,
  'disk MB': (result) => result.disk / 1e6,
  'client s': (result) => result.client,
  'server s': (result) => result.server,
  'CPU s': (result) => result.client + result.server,
  'wall s': (result) => result.wall,
};
const printRow = (name: string, cells: string[]) =>
  console.log(name.padEnd(32) + cells.map((cell) => cell.padStart(11)).join(''));

for (const turns of lengths) {
  const results = variants.map((): Result[] => []);
  const loads = [];
  for (let round = 0; round < rounds; round++) {
    const order = [...variants.entries()];
    for (const [i, [name, run, channel]] of round % 2 ? order.toReversed() : order) {
      results[i]!.push(await run(channel, turns));
      console.error(`${turns} turns, round ${round + 1}, ${name}: ${JSON.stringify(results[i]!.at(-1))}`);
      loads.push(loadavg()[0]!);
    }
  }
  const medians = results.map((runs) => Object.values(columns).map((column) => median(runs.map(column))));
  printRow(`\n${turns} turns`.padEnd(33), Object.keys(columns));
  for (const [i, [name]] of variants.entries()) {
    for (const [k, column] of Object.keys(columns).entries())
      recordCost(`${turns} turns, ${name}: ${column}`, medians[i][k]);
    printRow(
      name,
      medians[i]!.map((value) => value.toFixed(2)),
    );
  }
  printRow(
    'KalamSaver / PostgresSaver',
    medians[1]!.map((value, i) => (value / medians[0]![i]!).toFixed(3)),
  );
  if (turns === 500) {
    printRow('Target', ['0.050', '0.050', '', '', '0.500']);
  }
  console.log(
    `Medians of ${rounds} rounds. Load average: ${Math.min(...loads).toFixed(1)} to ${Math.max(...loads).toFixed(1)}`,
  );
}
