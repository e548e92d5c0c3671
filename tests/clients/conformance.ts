// Runs the unmodified Durable Streams conformance suite from npm.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { promisify } from 'node:util';
import { makeTempDir } from '../it/lib/server.js';
import { installed } from './example.js';

export const SET = 'durable-streams';

// The suite sends no credentials, so this entry point wraps fetch() to add the Authorization header.
const entry = `
import { runConformanceTests } from '@durable-streams/server-conformance-tests';
const plain = globalThis.fetch;
globalThis.fetch = (url, init = {}) => {
  const headers = new Headers(init.headers);
  headers.set('authorization', 'Bearer ' + process.env.TOKEN);
  return plain(url, { ...init, headers });
};
runConformanceTests({ baseUrl: process.env.STREAMS });
`;

interface Report {
  testResults: { assertionResults: { fullName: string; status: string; failureMessages: string[] }[] }[];
}

/** Creates a temporary directory in which programs can import the Durable Streams packages. */
export function project(): string {
  const dir = makeTempDir();
  symlinkSync(installed(SET, 'node_modules'), join(dir, 'node_modules'));
  return dir;
}

/**
 * Runs the tests whose names match `pattern`, and asserts that none fails. Returns the names of the passed and the
 * skipped tests.
 */
export async function runConformance(t: TestContext, streams: string, token: string, pattern = '.') {
  const dir = project();
  writeFileSync(join(dir, 'conformance.test.mjs'), entry);
  const args = [
    installed(SET, 'node_modules/vitest/vitest.mjs'),
    'run',
    '--no-cache',
    '--maxConcurrency=16',
    '--testTimeout=60000',
    `--testNamePattern=${pattern}`,
    '--reporter=json',
    '--outputFile=report.json',
  ];
  const env = { PATH: process.env.PATH, TOKEN: token, STREAMS: streams };
  const ended = await promisify(execFile)(process.execPath, args, { cwd: dir, env }).then(() => '', String);
  const report = JSON.parse(readFileSync(join(dir, 'report.json'), 'utf8')) as Report;
  const results = report.testResults.flatMap((file) => file.assertionResults);
  const [passed, failed, skipped] = ['passed', 'failed', 'skipped'].map((status) =>
    results
      .filter((result) => result.status === status)
      .map((result) => [result.fullName, ...result.failureMessages].join(': ').slice(0, 500)),
  );
  t.diagnostic(`${passed.length} passed, ${failed.length} failed, ${skipped.length} skipped`);
  assert.deepEqual(failed, []);
  assert.equal(ended, '');
  return { passed, skipped };
}
