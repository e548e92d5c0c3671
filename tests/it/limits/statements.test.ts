// Tests generated statements over every protocol; see lib/generated_statements.ts. bench/thresholds/statements.test.ts
// measures the same statements, which also reveals work that is not counted.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkGeneratedStatements } from '../lib/generated_statements.js';
import { workOf } from '../lib/work.js';

const SHARED_STEPS = 50e6; // for one statement

test('no generated statement crashes or stalls the server, or returns invalid output', () =>
  checkGeneratedStatements(async (server, send) => {
    const { sharedSteps } = await workOf(server, send);
    assert.ok(sharedSteps < SHARED_STEPS, `the statement took ${sharedSteps} steps on event loops and writers`);
  }));
