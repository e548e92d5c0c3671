// Runs a test program (see program_context.ts) in its own Node process, or in a browser page.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Browser } from 'playwright-core';
import { PATIENCE_MS } from '../../../tests/it/lib/random.js';
import { makeTempDir, type Server } from '../../../tests/it/lib/server.js';
import { bundle, Site } from './browser.js';

/** Returns a script that imports `program`, a module path relative to sdk/test, and then runs the code `then`. */
const start = (program: string, then: string) => `import * as program from './${program}.js';
  import { runProgram } from './lib/program_context.js';
  ${then}`;

/** Runs the program in a new process, and asserts that it prints nothing except "done". */
export async function runOnNode(program: string, server: Server): Promise<void> {
  const code = start(
    program,
    `runProgram(program, process.argv[2]!, process.argv[3]!, ${PATIENCE_MS}).then(() => console.log("done"));`,
  );
  const file = join(makeTempDir(), 'program.mjs');
  writeFileSync(file, await bundle(code, { platform: 'node' }));
  const run = promisify(execFile)(process.execPath, [file, server.url, server.rootToken()]);
  assert.deepEqual(await run, { stdout: 'done\n', stderr: '' });
}

/** Runs the program in a page and asserts that it succeeds. Returns the errors that the page has logged. */
export async function runInPage(browser: Browser, program: string, server: Server): Promise<string[]> {
  const code = start(
    program,
    `const [url, token] = location.hash.slice(1).split(',') as [string, string];
    runProgram(program, url, token, ${PATIENCE_MS}).then(() => 'done', String).then((end) => (document.title = end));`,
  );
  const html = '<!doctype html><script type="module" src="page.js"></script>';
  const site = await Site.start({ 'index.html': html, 'page.js': await bundle(code) }, server.url);
  try {
    const page = await site.open(browser, `#${server.url},${server.rootToken()}`);
    await page.waitForFunction(() => document.title !== '');
    assert.equal(await page.title(), 'done');
    return site.errors;
  } finally {
    site.stop();
  }
}
