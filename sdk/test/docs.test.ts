// Tests the TypeScript examples in the documentation. The `ts` blocks of a page are concatenated into one program,
// which is type-checked and then run after the page's SQL. A comment after `console.log(…);` is the expected output. A
// `tsx` block is run in a browser. Boolean settings and API keys in a `toml` block are applied to the server.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import type { Browser } from 'playwright-core';
import { eventually, PATIENCE_MS } from '../../tests/it/lib/random.js';
import { type Config, cleanEnv, cliBinary, Server } from '../../tests/it/lib/server.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { blocks } from './lib/documents.js';

const run = promisify(execFile);
const root = resolve(import.meta.dirname, '../..');
const documents = [
  'README.md',
  'docs/reference/sdk.md',
  'docs/llms.txt',
  'examples/scale-chat/README.md#follow-a-room-with-plain-filters',
  'examples/scale-chat/README.md#store-each-room-in-its-own-account',
  'examples/scale-chat/README.md#give-each-member-a-private-copy',
  'docs/guides/push-notifications.md',
  ...['search', 'group-chat', 'accounts', 'from-supabase', 'private-channels', 'documents', 'encrypted-columns'].map(
    (name) => `docs/guides/${name}.md`,
  ),
];
const RECIPES = 'docs/guides/chat-recipes.md';
const teamChat = readFileSync(join(root, 'examples/team-chat/migrations/0001_start.sql'), 'utf8');
/** Defines the names that the recipes assume. It becomes one line, so that the recipes keep their line numbers. */
const recipeSetup = `import { Auth, createClient } from '@kalamdb/client';
  const url = 'http://127.0.0.1:8080';
  const [ada, ben, eve] = await Promise.all(['Ada', 'Ben', 'Eve'].map(async (name) => {
    const client = createClient({ url, auth: Auth.basic(name.toLowerCase(), 'Long-Enough-7!') });
    await client.insert('team.people', { name });
    return client;
  }));
  const room = await ada.call('team.create_room', { title: 'Lisbon' });
  await ben.call('team.join_room', (await ada.sql('SELECT invitation AS code FROM team.rooms'))[0]);
  const original = new OffscreenCanvas(1600, 1200);
  original.getContext('2d');
  const photo = new File([await original.convertToBlob()], 'photo.png');`.replaceAll('\n', '');
// The recipe for threads edits the files of a project, so chat.test.ts follows it.
const codeOf = (path: string, kind: string) =>
  path === RECIPES ? (kind === 'ts' ? recipeSetup : '') + blocks(path, kind, 'add-threads') : blocks(path, kind);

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
  const files = [...documents, RECIPES].flatMap((path) =>
    ['ts', 'tsx'].flatMap((kind) => {
      const file = `${path.replace(/\W/g, '_')}.${kind}`;
      writeFileSync(join(work, file), `${codeOf(path, kind)}\nexport {};\n`);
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
      // The group chat shows only excerpts of its migration, which chat.test.ts compares.
      const sql = path === 'docs/guides/group-chat.md' ? teamChat : blocks(path, 'sql');
      await server.root().all(sql.replace(/^\\.*$/gm, ''));
      const here = (code: string) => code.replaceAll('http://127.0.0.1:8080', server.url);
      const code = withChecks(here(blocks(path, 'ts')));
      const file = join(work, 'program.mjs');
      writeFileSync(file, await bundle(`${code}\nprocess.exit(0);`, { platform: 'node', banner: { js: harness } }));
      const { stdout } = await run(process.execPath, [file], { timeout: PATIENCE_MS });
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

test('the chat recipes produce the documented output in a browser', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().all(teamChat + codeOf(RECIPES, 'sql'));
  const [ada, ben, eve] = await Promise.all(['ada', 'ben', 'eve'].map((name) => server.createUser(name)));
  const code = withChecks(codeOf(RECIPES, 'ts').replace('http://127.0.0.1:8080', server.url));
  const program = `const printed = [];
    const expect = (line) => (value) => printed.push(JSON.stringify(value));
    ${code}
    document.body.textContent = printed.join(' ');`;
  const html = '<!doctype html><body><script type="module" src="page.js"></script>';
  const site = await Site.start({ 'index.html': html, 'page.js': await bundle(program) }, server.url);
  t.after(() => site.stop());
  const view = await site.open(browser);
  await eventually(async () => assert.ok(site.errors.length > 0 || (await view.innerText('body'))));
  assert.deepEqual(site.errors, []);
  assert.equal(await view.innerText('body'), code.match(/(?<=expect\(\d+, .*; \/\/ ).*/g)!.join(' '));

  const [[link]] = await ben.rows('SELECT FILE_URL(thumbnail, 60) FROM team.messages WHERE thumbnail IS NOT NULL');
  assert.equal((await fetch(server.url + link)).headers.get('content-type'), 'image/jpeg');
  assert.deepEqual(await eve.rows('SELECT thumbnail FROM team.messages'), []);

  // An outsider cannot add a receipt, a member cannot forge one, and a receipt never moves backward.
  const [[room, message]] = await ada.rows('SELECT room, message FROM team.receipts');
  const seen = /const SEEN = `([^`]*)`/.exec(code)![1];
  assert.equal((await eve.sql(seen, [room, message])).error?.sqlstate, '23503');
  assert.equal((await ben.sql("INSERT INTO team.receipts VALUES ($1, 'ada', 1)", [room])).error?.sqlstate, '42501');
  await ben.ok(seen, [room, 1]);
  assert.deepEqual(await ada.rows('SELECT message FROM team.receipts'), [[message]]);
  await ben.ok("SELECT team.remove_member($1, 'ben')", [room]);
  assert.deepEqual(await ada.rows('SELECT message FROM team.receipts'), []);
});
