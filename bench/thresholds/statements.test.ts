// Checks the CPU time that generated statements use on the event loops; see tests/it/lib/generated_statements.ts.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkGeneratedStatements } from '../../tests/it/lib/generated_statements.js';
import { cpuNs, isSanitized } from '../../tests/it/lib/server.js';

const LOOP_MS = isSanitized ? 500 : 50; // for one statement

// A stall counts only if it recurs, because a busy host inflates CPU time.
test('no generated statement stalls an event loop', () =>
  checkGeneratedStatements(async (server, send) => {
    const loops = server.threads('loop');
    assert.ok(loops.length > 0);
    for (let attempt = 1; ; attempt++) {
      const start = cpuNs(loops);
      await send();
      const ms = (cpuNs(loops) - start) / 1e6;
      if (ms < LOOP_MS) {
        return;
      }
      assert.ok(attempt < 3, `the statement held an event loop for ${ms} ms`);
    }
  }));
