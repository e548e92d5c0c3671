// Runs the SDK in simulated tabs with faults of the device, against a real server. sdk/README.md describes the
// simulator and its environment variables.
// Options: { singleGroup: 'clock jump' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { seeded } from '../../tests/it/lib/random.js';
import { test } from '../../tests/it/lib/test.js';
import { bundleSdk, type SdkLoader } from './lib/devices/browser.js';
import { FAULTS, SharedServer, simulate, type Fault } from './lib/devices/simulation.js';

const { KL_DEVICES_SDK, KL_DEVICES_FAULTS, KL_DEVICES_RUNS } = process.env;
const SAMPLE_RUNS = 10;
const LONG_RUNS = 300;

const faults = KL_DEVICES_FAULTS?.split(',').filter(Boolean) as Fault[] | undefined;
const firstSeed = seeded('devices').seed;
let backend: SharedServer;
let loadSdk: SdkLoader;

before(async () => {
  faults?.forEach((fault) => assert.ok(FAULTS.includes(fault), `unknown fault "${fault}", expected one of ${FAULTS}`));
  [backend, loadSdk] = await Promise.all([SharedServer.start(), bundleSdk(KL_DEVICES_SDK)]);
});
after(() => backend.server.stop());

/** Simulates consecutive seeds. Prints the trace of the first failure, and lists all of them. */
async function simulateSeeds(from: number, count: number): Promise<void> {
  const failures: string[] = [];
  for (let seed = from; seed < from + count; seed++) {
    const { violation, trace } = await simulate(backend, loadSdk, seed, faults);
    if (count === 1 || (violation && failures.length === 0)) {
      console.log(`trace of seed ${seed}:\n${trace.join('\n')}`);
    }
    if (violation) {
      failures.push(`KL_IT_SEED=${seed} KL_DEVICES_RUNS=1: ${violation.message}`);
    }
  }
  assert.ok(failures.length === 0, `${failures.length} of ${count} seeds failed:\n${failures.join('\n')}`);
}

test('the SDK survives the faults of a device', () => simulateSeeds(firstSeed, Number(KL_DEVICES_RUNS ?? SAMPLE_RUNS)));

test('the SDK survives the faults of many devices', { list: 'qualify', timeout: 1_800_000 }, () =>
  simulateSeeds(firstSeed + SAMPLE_RUNS, LONG_RUNS),
);
