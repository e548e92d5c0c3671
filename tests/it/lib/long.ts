// Supports tests that share a file's fixtures with the tests of `make test`, but take too long to run there.
import { test, type TestContext, type TestOptions } from 'node:test';
import { long } from './random.js';

type Body = (t: TestContext) => unknown;

/** Declares a test that exists only in `make test-long`. */
export function longTest(name: string, ...rest: [Body] | [TestOptions, Body]): void {
  if (long) {
    const [options, body] = rest.length === 2 ? rest : [{}, rest[0]];
    test(name, options, async (t) => void (await body(t)));
  }
}
