// Compares an assistant on KalamDB with one on PostgreSQL, Redis and a WebSocket gateway. bench/assistant has the
// workload and both implementations.
//
//   make bench NAME=assistant [ARGS='--users 2000 --rate 10 --seconds 60' | ARGS=--quick]
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { parseArgs } from 'node:util';
import {
  ASSISTANT_OUTPUT,
  type AssistantOptions,
  type AssistantResults,
  type AssistantRun,
  assistantTables,
} from '../../scripts/docs/benchmark_assistant.js';
import { MAX_RATE, REPLY_MS } from '../assistant/workload.js';
import { measureIsolated } from '../peers/processes.js';
import { isComparison, recordCost } from '../lib/metrics.js';

const { values } = parseArgs({
  options: {
    users: { type: 'string' },
    rate: { type: 'string' },
    seconds: { type: 'string' },
    quick: { type: 'boolean' },
  },
});
const defaults = values.quick ? { users: 100, rate: 4, seconds: 6 } : { users: 2000, rate: 10, seconds: 60 };
const options: AssistantOptions = {
  users: Number(values.users ?? defaults.users),
  rate: Number(values.rate ?? defaults.rate),
  seconds: Number(values.seconds ?? defaults.seconds),
};
assert.ok(options.rate >= 1 && options.rate <= MAX_RATE, `--rate must be between 1 and ${MAX_RATE}`);
assert.ok(options.seconds >= 2, '--seconds must be at least 2');
// A user waits for each reply, which takes longer on a busy machine.
const minUsers = Math.ceil((4 * options.rate * REPLY_MS) / 1000);
assert.ok(
  Number.isInteger(options.users) && options.users >= minUsers,
  `--users must be an integer of at least ${minUsers} at this rate`,
);

function measure(side: 'kalamdb' | 'peer'): AssistantRun {
  const run = measureIsolated<AssistantRun>('bench/assistant/measure.ts', side, JSON.stringify(options));
  console.log(`${side}: measured ${run.exchanges} exchanges, resumed ${run.resumed} replies, and passed all checks`);
  return run;
}

const kalamdb = measure('kalamdb');
recordCost('CPU time per exchange, ms', kalamdb.cpu_ms.KalamDB);
if (isComparison) process.exit();

const results: AssistantResults = { ...options, kalamdb, peer: measure('peer') };
mkdirSync(dirname(ASSISTANT_OUTPUT), { recursive: true });
writeFileSync(ASSISTANT_OUTPUT, JSON.stringify(results));
console.log(`\n${assistantTables(results).join('\n\n')}`);
