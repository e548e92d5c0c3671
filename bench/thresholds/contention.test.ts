// Checks that some contended statement finishes in every second.
import assert from 'node:assert/strict';
import { testMixes } from '../../tests/it/lib/contention.js';

testMixes((t) => {
  const finished: number[] = [];
  return {
    onStatementFinished: () => finished.push(performance.now()),
    onMixFinished() {
      const pause = Math.round(Math.max(...finished.slice(1).map((time, i) => time - finished[i])));
      t.diagnostic(`longest pause: ${pause} ms`);
      assert.ok(pause < 1000, `no statement finished for ${pause} ms`);
    },
  };
});
