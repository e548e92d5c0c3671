// Without a message, assert.ok() looks up the failed expression in the source. It receives the positions of the
// compiled text, and the search then takes minutes. Import this for its effect.
import assert from 'node:assert/strict';

(assert as { ok: unknown }).ok = function ok(value: unknown, message: Error | string = 'the condition does not hold') {
  if (!value) {
    throw message instanceof Error ? message : new assert.AssertionError({ message, actual: value, stackStartFn: ok });
  }
};
