// Compares a chat on KalamDB, PocketBase and Zero. bench/peers has the workload and each product's implementation.
//
//   make bench NAME=peers [ARGS='--users 200 --seconds 5 kalamdb zero']
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import {
  PEERS_OUTPUT,
  type PeerResults,
  type PeerRun,
  peerTables,
  VARIANTS,
} from '../../scripts/docs/benchmark_peers.js';
import { recordCost, recordRate } from '../lib/metrics.js';
import { INSTALLED, measureIsolated } from '../peers/processes.js';
import { ROOM_SIZE } from '../peers/workload.js';

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { users: { type: 'string', default: '20,200' }, seconds: { type: 'string', default: '5' } },
});
const names = Object.keys(VARIANTS);
const variants = positionals.length > 0 ? positionals : names;
const sizes = values.users.split(',').map(Number);
assert.ok(
  variants.every((name) => names.includes(name)),
  `the variants are ${names.join(', ')}`,
);
assert.ok(
  sizes.every((n) => n > 0 && n % ROOM_SIZE === 0),
  `--users must be a multiple of ${ROOM_SIZE}`,
);

function measure(variant: string, users: number): PeerRun {
  console.log(`${variant} with ${users} users`);
  return measureIsolated('bench/peers/measure.ts', variant, `${users}`, values.seconds);
}

const readInstalled = (path: string) => readFileSync(join(INSTALLED, path), 'utf8');
const results: PeerResults = {
  pocketbase: /pocketbase\/pocketbase v(\S+)/.exec(readInstalled('pocketbase/go.mod'))![1],
  zero: JSON.parse(readInstalled('zero/package.json')).dependencies['@rocicorp/zero'],
  seconds: Number(values.seconds),
  runs: sizes.flatMap((users) => variants.map((variant) => measure(variant, users))),
};
for (const { variant, users, open_ms, memory_mb, single, busy } of results.runs) {
  const name = `${variant}, ${users} users`;
  recordCost(`${name}: opening a room, ms`, open_ms);
  recordCost(`${name}: memory, MB`, memory_mb);
  recordCost(`${name}: CPU time of a single message, ms`, single.cpu_ms);
  recordRate(`${name}: messages per second`, busy.rate);
}
mkdirSync(dirname(PEERS_OUTPUT), { recursive: true });
writeFileSync(PEERS_OUTPUT, JSON.stringify(results));
console.log(`\n${peerTables(results).join('\n\n')}`);
