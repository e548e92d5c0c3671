// Replaces assert.ok() with a version that has a default message. Without a message, Node searches the source file for
// the failed expression. It uses the positions of the compiled code, so the search can take minutes. Import this module
// for its side effect.
import assert from 'node:assert/strict';

(assert as { ok: unknown }).ok = function ok(value: unknown, message: Error | string = 'the condition does not hold') {
  if (!value) {
    throw message instanceof Error ? message : new assert.AssertionError({ message, actual: value, stackStartFn: ok });
  }
};
