// Tests that every function, operator and cast leaves the event loop and respects the memory limit, whatever its
// arguments. bench/thresholds/cost.test.ts measures the same calls, which also reveals work that is not counted.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkGeneratedCalls, MEMORY_BYTES, server, wire } from '../lib/costly_calls.js';
import { workOf } from '../lib/work.js';

const SHARED_STEPS = 30e6;

test('generated calls respect their limits', () =>
  checkGeneratedCalls(async (timeoutMs, action) => {
    let state = '';
    await wire.rows(`SET statement_timeout = ${timeoutMs}`);
    const { sharedSteps, peakBytes } = await workOf(server, async () => (state = await action()));
    await wire.rows('RESET statement_timeout');
    assert.notEqual(state, 'XX000');
    const excess = [
      sharedSteps > SHARED_STEPS && `${sharedSteps} steps on loops and writers`,
      peakBytes > MEMORY_BYTES && `${peakBytes >> 20} MiB`,
    ];
    return { excess: excess.filter(Boolean).join(', '), state };
  }));
