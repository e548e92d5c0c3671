// Tests the TypeScript examples in the documentation. The `ts` blocks of a page are concatenated into one program,
// which is type-checked and then run after the page's SQL. A comment after `console.log(…);` is the expected output. A
// `tsx` block is run in a browser. Boolean settings and API keys in a `toml` block are applied to the server.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import type { Browser } from 'playwright-core';
import { type Config, cleanEnv, cliBinary, Server } from '../../tests/it/lib/server.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { blocks } from './lib/documents.js';

const run = promisify(execFile);
const root = resolve(import.meta.dirname, '../..');
const documents = [
  'README.md',
  'docs/reference/sdk.md',
  'docs/llms.txt',
  'docs/guides/auth-users.md',
  ...['room-accounts', 'private-copies', 'push-notifications'].map((name) => `docs/guides/${name}.md`),
  ...['memory', 'group-chat', 'pagination', 'accounts', 'from-supabase', 'documents', 'encrypted-columns'].map(
    (name) => `docs/guides/${name}.md`,
  ),
];
/** Working directory. It is inside the repository, so that imports can be resolved. */
const work = join(root, 'build/sdk-docs');

/** Replaces `console.log(x); // 1` with `expect(7, "1")(x);`, where 7 is the line number. */
const withChecks = (code: string) =>
  code
    .split('\n')
    .map((line, i) => {
      const [, printed] = /console\.log\(.*; \/\/ (.*)$/.exec(line) ?? [];
      return printed ? line.replace('console.log', `expect(${i + 1}, ${JSON.stringify(printed)})`) : line;
    })
    .join('\n');

// Defines `expect` and counts the checks that have run, so that expected output that is never printed fails the test.
const harness = `
let count = 0;
globalThis.expect = (line, text) => (value) => {
  const printed = typeof value === 'string' ? value : JSON.stringify(value);
  if (printed !== text) {
    console.error('line ' + line + ' prints ' + printed + ', not ' + text);
    process.exit(1);
  }
  count++;
};
process.on('exit', () => console.log('checked ' + count));
`;

function parseSettings(toml: string): Config {
  const config: Config = {};
  for (const [, section, lines] of toml.matchAll(/^\[(\w+)\]\n((?:\w.*\n?)*)/gm)) {
    for (const [, key, value] of lines.matchAll(/^(\w+) = (true|false|"sb_\w+")$/gm)) {
      config[`${section}.${key}`] = JSON.parse(value);
    }
  }
  return config;
}

let browser: Browser;
before(async () => {
  browser = await openBrowser();
  mkdirSync(work, { recursive: true });
});
after(async () => {
  rmSync(work, { recursive: true, force: true });
  await browser.close();
});

test('the documentation examples pass the type check', async () => {
  const server = await Server.start();
  await server.root().all(blocks('docs/reference/sdk.md', 'sql'));
  await run(cliBinary, ['-p', String(server.port), 'types', '-o', join(work, 'kalam.ts')], {
    env: cleanEnv(server.dir),
  }).finally(() => server.stop());
  const files = documents.flatMap((path) =>
    ['ts', 'tsx'].flatMap((kind) => {
      const file = `${path.replace(/\W/g, '_')}.${kind}`;
      writeFileSync(join(work, file), `${blocks(path, kind)}\nexport {};\n`);
      return file;
    }),
  );
  writeFileSync(join(work, 'package.json'), '{ "type": "module" }');
  writeFileSync(
    join(work, 'tsconfig.json'),
    JSON.stringify({ extends: '../../tsconfig.json', compilerOptions: { incremental: false }, files, include: [] }),
  );
  await run(join(root, 'node_modules/.bin/tsc'), ['-p', work]).catch((error: { stdout: string }) =>
    assert.fail(error.stdout),
  );
});

for (const path of documents) {
  test(`the examples in ${path} produce the documented output`, async () => {
    const server = await Server.start({ config: parseSettings(blocks(path, 'toml')) });
    let site: Site | undefined;
    try {
      await server.root().all(blocks(path, 'sql').replace(/^\\.*$/gm, ''));
      const here = (code: string) => code.replaceAll('http://127.0.0.1:8080', server.url);
      const code = withChecks(here(blocks(path, 'ts')));
      const file = join(work, 'program.mjs');
      writeFileSync(file, await bundle(`${code}\nprocess.exit(0);`, { platform: 'node', banner: { js: harness } }));
      const { stdout } = await run(process.execPath, [file], { timeout: 60_000 });
      assert.equal(Number(/^checked (\d+)$/m.exec(stdout)?.[1]), code.match(/expect\(\d+, "/g)?.length ?? 0, stdout);

      const page = here(blocks(path, 'tsx'));
      if (page) {
        const html = '<!doctype html><main></main><script type="module" src="page.js"></script>';
        const define = { 'process.env.NODE_ENV': '"production"' };
        site = await Site.start({ 'index.html': html, 'page.js': await bundle(page, { define }) }, server.url);
        const view = await site.open(browser);
        await view.click('button');
        await view.locator('li', { hasText: 'Hello from React' }).waitFor();
        assert.deepEqual(site.errors, []);
      }
    } finally {
      site?.stop();
      await server.stop();
    }
  });
}
