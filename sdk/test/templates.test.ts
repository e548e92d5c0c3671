// Tests the templates of `kalam init`. The long tests run the commands of [dev.run] in a new project, with the
// dependencies in tests/clients/pins. If SCREENSHOTS names a directory, the test saves pictures of the pages there.
// Also in test-long and qualify: features
import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { createAgents } from '@kalamdb/client/agents';
import { createConsumerClient } from '@kalamdb/consumer';
import type { Page } from 'playwright-core';
import { Agent } from '../../tests/it/lib/mcp.js';
import { freePort } from '../../tests/it/lib/ports.js';
import { eventually } from '../../tests/it/lib/random.js';
import { cleanEnv, cliBinary, makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { buildPackages } from '../build.js';
import { NO_ANSWER } from './lib/assistant_rules.js';
import { openBrowser } from './lib/browser.js';
import { buildRelease, startCaddy } from './lib/caddy.js';
import { PIXEL, startModel } from './lib/openai.js';
import { sources } from './lib/python.js';

const root = resolve(import.meta.dirname, '../..');
const template = join(makeTempDir(), 'app');
execFileSync(cliBinary, ['init', '--template', 'assistant-python', template]);
const read = (path: string) => readFileSync(resolve(template, path), 'utf8');
const password = 'Long-Enough-7!';
const LANGUAGES = ['python', 'typescript'];
const PATH = `${process.env.PATH}:${join(root, 'node_modules/.bin')}`;

const ASK = `INSERT INTO app.prompts (id, conversation, parts)
  VALUES (gen_random_uuid()::text, gen_random_uuid(), '[{"type":"text","text":"Why?"}]')`;

const PLAN = `Here is a relaxed plan, with **vegetarian** food on both days.

| Day | Morning | Afternoon | Dinner |
|---|---|---|---|
| Saturday | Alfama and the castle | Tram 28 to Estrela | Petiscos in Graça |
| Sunday | Jerónimos Monastery | A walk by the river | Goan curry in Mouraria |

### Before you go

- Book the monastery online to skip the line.
- Wear shoes with a good grip, because the hills are steep.`;

const CODE =
  'def area(r):  # $r$ is the radius in meters, and must not be negative\n    # ~~~ \\(r\\)\n    return 3.14159 * r ** 2';
const LESSON = String.raw`With the radius $r$ and \(\pi\):

\[
A = \pi r^2 = \int_0^r 2 \pi t \, dt
\]

~~~python
${CODE}
~~~

It costs $5 or $6. $$\href{https://b.example}{x}$$`;

async function startServer(t: TestContext, mode = 'any'): Promise<Server> {
  const config = { 'auth.allow_signup': true, 'auth.confirm_email': false, 'security.user_statements': mode };
  const server = await Server.start({ config });
  t.after(() => server.stop());
  await server.createUser('backend', 'service');
  const env = cleanEnv(server.dir, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  execFileSync(cliBinary, ['migrate'], { cwd: template, env });
  return server;
}

/** Creates a project, and provides the packages that [dev.setup] would download. Returns the directory. */
async function createProject(language: string): Promise<string> {
  const project = makeTempDir();
  execFileSync(join(root, 'scripts/setup-clients.sh'), ['assistant-web']);
  execFileSync(cliBinary, ['init', '--template', `assistant-${language}`, project]);
  symlinkSync(join(root, 'build/deps/clients/python-sdk'), join(project, '.venv'));
  symlinkSync(join(root, 'build/deps/clients/assistant-web/node_modules'), join(project, 'node_modules'));
  await buildPackages(join(project, 'web/node_modules/@kalamdb'));
  symlinkSync(join(root, 'node_modules/@types'), join(project, 'web/node_modules/@types'));
  symlinkSync(join(root, 'node_modules/esbuild'), join(project, 'web/node_modules/esbuild'));
  symlinkSync(join(project, 'web/node_modules'), join(project, 'backend/node_modules'));
  return project;
}

/** Starts a command of [dev.run]. Returns a function that kills it and its children with SIGKILL. */
function run(t: TestContext, project: string, name: string, env: Record<string, string>, args = '') {
  const command = new RegExp(`\\[dev.run\\][^]*?^${name} = "(.*)"`, 'm').exec(read(join(project, 'kalam.toml')))![1];
  const child = spawn(`${command} ${args}`, {
    cwd: project,
    env: cleanEnv(project, { PATH, ...env }),
    shell: true,
    detached: true,
    stdio: ['ignore', 2, 2],
  });
  async function kill() {
    if (child.exitCode === null && child.signalCode === null) {
      process.kill(-child.pid!, 'SIGKILL');
      await once(child, 'exit');
    }
  }
  t.after(kill);
  return kill;
}

async function screenshot(page: Page, name: string): Promise<void> {
  if (process.env.SCREENSHOTS) {
    for (const colorScheme of ['dark', 'light'] as const) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${colorScheme}.png`) });
    }
  }
}

test('the tests pin the versions that the template installs', () => {
  const pins = (dir: string) => JSON.parse(read(join(root, dir, 'package.json'))).dependencies;
  const { dependencies, devDependencies } = JSON.parse(read('web/package.json'));
  const backend = JSON.parse(read(join(root, 'examples/assistant-typescript/backend/package.json')));
  assert.deepEqual([dependencies.ai, dependencies.zod], [backend.dependencies.ai, backend.dependencies.zod]);
  assert.deepEqual(
    { ...dependencies, ...devDependencies, ...backend.dependencies },
    {
      ...pins('tests/clients/pins/assistant-web'),
      typescript: pins('scripts/sdk').typescript,
      '@kalamdb/ai': 'file:../vendor/ai.tgz',
      '@kalamdb/client': 'file:../vendor/client.tgz',
      '@kalamdb/consumer': 'file:../vendor/consumer.tgz',
      '@kalamdb/react': 'file:../vendor/react.tgz',
    },
  );
  const tools = JSON.parse(read(join(root, 'package.json')));
  const libraries = Object.entries({ ...dependencies, ...backend.dependencies }).filter(([name]) =>
    /^(@?ai|zod)/.test(name),
  );
  for (const [name, version] of [...libraries, ...Object.entries(backend.devDependencies)]) {
    assert.equal(version, pins('scripts/sdk')[name] ?? tools.devDependencies[name], name);
  }
  const pinned = read(join(root, 'tests/clients/pins/python-sdk/requirements.txt')).split('\n');
  assert.deepEqual(
    read('backend/requirements.txt')
      .match(/^\w.*/gm)!
      .filter((line) => !pinned.includes(line.replace(/\[.*]/, ''))),
    [],
  );
});

test('the generated types are current', async (t) => {
  const server = await startServer(t);
  for (const [format, path] of Object.entries({ ts: 'web/src/kalam.ts', python: 'backend/models.py' })) {
    const args = ['-p', String(server.port), 'types', '--format', format];
    assert.equal(read(path), String(execFileSync(cliBinary, args, { cwd: template, env: cleanEnv(server.dir) })));
  }
});

test('a user cannot break the page with a prompt, or fill the list of changes that the backend reads', async (t) => {
  const server = await startServer(t);
  const client = createClient({ url: server.url });
  await client.signUp({ email: 'eve@example.org', password });
  const prompt = { id: 'a', conversation: crypto.randomUUID(), parts: [{ text: { toString: 1 } }] };
  await assert.rejects(client.insert('app.prompts', prompt), { sqlstate: '23514' });

  // Undoing a deletion counts as a write too.
  await client.sql`INSERT INTO app.memories (body) SELECT 'a' FROM generate_series(1, 200)`;
  await client.sql`DELETE FROM app.memories WHERE id > 0`;
  const [{ id }] = await client.sql`SELECT max(change_id) AS id FROM system.changes`;
  await assert.rejects(client.sql`UNDO ${id}`, { code: 'QUOTA_EXCEEDED' });
});

test('a user cannot write as the assistant or exceed the quota', async (t) => {
  const server = await startServer(t);
  const client = createClient({ url: server.url });
  await client.signUp({ email: 'eve@example.org', password });
  await Promise.all(Array.from({ length: 10 }, () => client.query(ASK)));
  await assert.rejects(client.query(ASK), { code: 'QUOTA_EXCEEDED' });
  assert.equal((await client.sql`SELECT id FROM app.conversations`).length, 10);

  const [{ id: reply }] = await client.sql`SELECT id FROM app.replies`;
  const finish = `SELECT app.advance(${reply}, 0, '[]', 'done', NULL)`;
  for (const forgery of [
    finish,
    `SELECT app.advance_model(${reply}, 0, '[]', 'done', NULL, '[]', current_date, -1000)`,
    `SELECT app.keep_alive(${reply}, 0)`,
    'SELECT app.charge(-1000, 0)',
    'INSERT INTO app.replies (prompt, conversation) SELECT id, conversation FROM app.prompts',
    "UPDATE app.replies SET parts = '[]', approved = true WHERE true",
    'DELETE FROM app.replies WHERE true',
    `INSERT INTO app.steps VALUES (${reply}, 1)`,
    'DELETE FROM app.usage WHERE true',
    'UPDATE app.prompts SET parts = parts WHERE true',
    "INSERT INTO app.passages (note, body) VALUES (1, 'x')",
  ]) {
    await assert.rejects(client.query(forgery), { sqlstate: '42501' }, forgery);
  }

  const backend = createClient({ url: server.url, auth: Auth.basic('backend', password) });
  const asBackend = (sql: string) => backend.query(`EXECUTE AS USER '${client.currentUser()!.id}' (${sql})`);
  await assert.rejects(asBackend(`SELECT app.decide(${reply}, 0, true)`), /only the user/);
  const { secret } = await createAgents(client).createToken('agent', { scope: ['read', 'write'] });
  const agent = createClient({ url: server.url, auth: Auth.jwt(secret) });
  await assert.rejects(agent.query(`SELECT app.decide(${reply}, 0, true)`), { sqlstate: '42501' });
  await asBackend(finish);

  // Without any quota left, a user can stop a reply, but cannot regenerate it. Stopping does not change a finished one.
  for (const { id } of await client.sql`SELECT id FROM app.prompts`) {
    await client.call('app.stop', { prompt_id: id });
    await assert.rejects(client.call('app.regenerate', { prompt_id: id, new_id: 'new' }), { code: 'QUOTA_EXCEEDED' });
  }
  assert.equal((await client.sql`SELECT id FROM app.replies WHERE status = 'stopped'`).length, 9);
});

test('an agent can delete only the rows that an undo restores', async (t) => {
  const server = await startServer(t);
  const ann = await server.createUser('ann');
  await ann.all(`${ASK}; INSERT INTO app.notes (name, body) VALUES ('a', 'b');
    INSERT INTO app.memories (body) VALUES ('c')`);
  await server
    .root()
    .ok("EXECUTE AS USER 'ann' (INSERT INTO app.passages (note, body) SELECT id, body FROM app.notes)");
  const agent = await Agent.create(ann, 'agent');
  const tables = ['conversations', 'prompts', 'replies', 'notes', 'passages', 'memories'];
  const counts = () => Promise.all(tables.map((one) => ann.value(`SELECT count(*)::int FROM app.${one}`)));

  for (const table of tables.slice(0, -1)) {
    await assert.rejects(agent.write(`DELETE FROM app.${table} WHERE true`), /agents cannot|permission/, table);
    await assert.rejects(agent.write(`TRUNCATE app.${table} CASCADE`), table);
  }
  await assert.rejects(
    agent.write("UPDATE app.conversations SET updated_at = '2020-01-01' WHERE true"),
    /agents cannot/,
  );
  await agent.write('DELETE FROM app.memories WHERE true');
  await ann.ok("UNDO ALL BY TOKEN 'agent'");
  assert.deepEqual(await counts(), [1, 1, 1, 1, 1, 1]);
  await agent.write("SELECT app.regenerate(id, 'new') FROM app.prompts");
  assert.deepEqual(await counts(), [1, 2, 2, 1, 1, 1]);

  await ann.all('DELETE FROM app.conversations WHERE true; DELETE FROM app.notes WHERE true');
  assert.deepEqual(await counts(), [0, 0, 0, 0, 0, 1]);
});

test('the accounts of the seed can log in', async (t) => {
  const server = await startServer(t, 'listed');
  await server.root().all(read('seed.sql'));
  const counts = [];
  for (const [, secret, email] of read('seed.sql').matchAll(/PASSWORD '(.*)' EMAIL '(.*)'/g)) {
    const client = createClient({ url: server.url });
    await client.login({ email, password: secret });
    counts.push((await client.sql`SELECT * FROM app.memories ORDER BY id DESC`).length);
  }
  assert.deepEqual(counts, [2, 1]);
});

async function discardsMessages(t: TestContext, language: string) {
  const server = await startServer(t);
  const ann = await server.createUser('ann');
  await ann.ok(ASK);
  await ann.ok("INSERT INTO app.notes (name, body) VALUES ('a.txt', 'A note')");
  await server.root().ok("DROP USER 'ann'");
  const login = { KALAMDB_URL: server.url, KALAMDB_USER: 'backend', KALAMDB_PASSWORD: password };
  run(t, await createProject(language), 'backend', {
    ...login,
    BACKEND_PORT: String(await freePort()),
    PYTHONPATH: sources,
  });
  const drained = "SELECT count(*) FROM system.topic_groups WHERE topic_id LIKE 'app.%' AND lag = 0";
  await eventually(async () => assert.equal(Number(await server.root().value(drained)), 2));
  assert.deepEqual(await server.root().rows('CONSUME FROM app.failed FROM EARLIEST LIMIT 1'), []);
}

/** Checks the TypeScript code. `make check` checks the Python code. */
async function passesTypeCheck(language: string) {
  const project = await createProject(language);
  for (const dir of language === 'python' ? ['web'] : ['web', 'backend']) {
    execFileSync(join(root, 'node_modules/.bin/tsc'), ['-p', join(project, dir)], { stdio: ['ignore', 2, 2] });
  }
}

async function buildsWithoutSecrets(_t: TestContext, language: string) {
  const project = await createProject(language);
  const env = cleanEnv(project, { PATH, KALAMDB_PASSWORD: password });
  const build = (dir: string) => execFileSync('npm', ['run', 'build'], { cwd: dir, env, stdio: ['ignore', 2, 2] });
  build(join(project, 'web'));
  const contains = (text: string) => spawnSync('grep', ['-rqF', text, join(project, 'web/dist')]).status === 0;
  assert.deepEqual(['location.origin', '127.0.0.1', password].map(contains), [true, false, false]);
  const backend = join(project, 'backend');
  if (language === 'typescript') {
    build(backend);
    // The bundle loads its packages before it checks the environment.
    const started = spawnSync('sh', ['deploy/backend.sh', 'start'], { cwd: project, env, encoding: 'utf8' });
    assert.match(started.stderr, /^Error: set KALAMDB_URL/m);
  }
}

/** Checks that the page can show the preview of an image, but cannot use inline code or another origin. */
async function assertPolicy(page: Page, site: string) {
  await page.goto(site);
  await page.getByLabel('Email').waitFor();
  await page.evaluate(`(async () => {
    window.blocked = [];
    addEventListener('securitypolicyviolation', (event) => blocked.push(event.effectiveDirective));
    const svg = new Blob(['<svg xmlns="http://www.w3.org/2000/svg" width="1" height="1"/>'], { type: 'image/svg+xml' });
    await Object.assign(new Image(), { src: URL.createObjectURL(svg) }).decode();
    for (const tag of ['script', 'style']) {
      document.head.append(Object.assign(document.createElement(tag), { textContent: '/* inline */' }));
    }
    await fetch('https://example.org/').catch(() => {});
  })()`);
  const expected = ['connect-src', 'script-src-elem', 'style-src-elem'];
  await eventually(async () => assert.deepEqual(await page.evaluate('blocked.sort()'), expected));
  await page.close();
}

async function worksInChromium(t: TestContext, language: string) {
  const project = await createProject(language);
  const model = await startModel();
  t.after(model.stop);
  const browser = await openBrowser();
  t.after(() => browser.close());
  const server = await startServer(t, 'listed');
  await server.createUser('bob');
  const asBob = (sql: string) => server.root().ok(`EXECUTE AS USER 'bob' (${sql})`);
  await server.root().ok("ALTER TABLE app.prompts SET (USER_WRITES = '100 per day')");
  const env = {
    KALAMDB_URL: server.url,
    KALAMDB_USER: 'backend',
    KALAMDB_PASSWORD: password,
    BACKEND_PORT: String(await freePort()),
    PYTHONPATH: sources,
  };
  let killBackend = run(t, project, 'backend', env);
  async function restartBackend() {
    await killBackend();
    killBackend = run(t, project, 'backend', env);
  }
  async function configureModels(embedding: string) {
    const settings = { BASE_URL: model.url, API_KEY: 'sk-test', MODEL: 'small', EMBEDDING_MODEL: embedding };
    const lines = Object.entries(settings).map(([name, value]) => `OPENAI_${name}=${value}\n`);
    writeFileSync(join(project, '.env'), lines.join(''));
    await restartBackend();
  }
  const port = await freePort();
  const site = `http://127.0.0.1:${port}/`;
  // Both templates have the same page, so one tests it as in development, and the other as in production.
  if (language === 'python') {
    run(t, project, 'web', env, `-- --host 127.0.0.1 --port ${port} --strictPort`);
  } else {
    buildRelease(project);
    startCaddy(t, project, port, server, env.BACKEND_PORT);
  }
  await eventually(() => fetch(site));
  await assertPolicy(await browser.newPage(), site);

  const permissions = ['clipboard-read', 'clipboard-write'];
  const page = await (await browser.newContext({ viewport: { width: 1120, height: 660 }, permissions })).newPage();
  const errors: Error[] = [];
  page.on('pageerror', (error) => errors.push(error));
  await page.addInitScript(`addEventListener('securitypolicyviolation', (event) => {
    throw new Error('the content security policy blocked ' + event.blockedURI);
  })`);
  page.on('dialog', (dialog) => dialog.accept());
  const button = (name: string) => page.getByRole('button', { name, exact: true });
  const open = (name: string) => page.getByRole('link', { name }).click();
  const sees = (text: string) => page.getByText(text).waitFor();
  const shows = (selector: string, ...texts: string[]) =>
    eventually(async () => assert.deepEqual(await page.locator(selector).allTextContents(), texts));
  async function submit(name: string, fields: Record<string, string>) {
    for (const [label, value] of Object.entries(fields)) {
      await page
        .locator('form', { has: button(name) })
        .getByLabel(label, { exact: true })
        .fill(value);
    }
    await button(name).click();
  }
  async function ask(question: string) {
    await page.getByLabel('Message', { exact: true }).fill(question);
    await button('Send').click();
    return await model.next();
  }
  async function startChat(question: string) {
    await open('New chat');
    await sees('How can I help?');
    return await ask(question);
  }
  type Call = Awaited<ReturnType<typeof ask>>;
  /** Returns the quoted memories and passages, which precede the text of the last prompt. */
  const contextOf = (call: Call) => JSON.parse(call.texts('user').at(-1)!.split('\n')[1]);
  const historyOf = (call: Call) =>
    call.body.messages.slice(1).map(({ content }) => (Array.isArray(content) ? content.at(-1)!.text : content));
  const asAllUsers = (sql: string) => server.root().value(`EXECUTE AS ALL USERS (${sql})`);
  /** Waits until the only reply to the newest question is `text`, on the page and in the table. */
  async function stored(text: string) {
    await shows('article[aria-busy=false]', text);
    const newest = await asAllUsers('SELECT max(id) FROM app.replies');
    assert.equal(await asAllUsers(`SELECT parts -> 1 ->> 'text' FROM app.replies WHERE id = ${newest}`), text);
  }
  /** Runs a step that depends on the previous ones, so a failure ends the test. */
  async function step(name: string, body: () => Promise<void>) {
    console.log(name);
    await body().catch(async (cause) => {
      throw new Error(`failed: ${name}\n${errors.join('\n')}\n${await page.innerText('body')}`, { cause });
    });
  }

  await step('a new user gets a scripted reply, and approves and undoes its call', async () => {
    await page.goto(site);
    await button('Create an account').click();
    await screenshot(page, 'signup');
    await submit('Sign up', { Email: 'ada@example.org', Password: password });
    await sees('0 of 100 daily messages');
    await screenshot(page, 'empty');
    await button('Explain database indexes').click();
    await sees('This reply is scripted');
    await shows('.call header span', 'Done', 'Needs your approval');
    await screenshot(page, 'approval');
    await page.setViewportSize({ width: 375, height: 660 });
    await page.reload();
    await button('Approve').click({ trial: true });
    await screenshot(page, 'phone-approval');
    await button('Approve').click();
    await page.locator('article[aria-busy=false] code', { hasText: 'OPENAI_MODEL' }).waitFor();
    await screenshot(page, 'phone-undo');
    assert.equal(await button('Try again').count(), 0);
    await button('Undo').click();
    await button('Undone').waitFor();
    await page.setViewportSize({ width: 1120, height: 660 });
    await sees('1 of 100 daily messages');
    await screenshot(page, 'unconfigured');
  });

  await step("a search finds only the caller's memories", async () => {
    await asBob("INSERT INTO app.memories (body) VALUES ('Bob is a vegetarian')");
    await open('Memory');
    await submit('Remember', { 'New memory': 'A mistake' });
    await button('Remember').click({ trial: true });
    await button('Forget').click();
    await shows('.memory');
    await submit('Remember', { 'New memory': 'I am a vegetarian' });
    await button('Remember').click({ trial: true });
    await submit('Remember', { 'New memory': 'I live in Oslo' });
    await button('Remember').click({ trial: true });
    await screenshot(page, 'memory');
    const response = page.waitForResponse(/api\/memories/);
    await page.getByLabel('Search memories').fill('food for vegetarians');
    assert.equal((await (await response).json()).length, 1);
    await shows('.memory', 'I am a vegetarian');
    assert.equal((await fetch(`${site}api/memories?q=vegetarian`)).status, 401);
  });

  await step('a reply starts again after kill -9 of the worker', async () => {
    await configureModels('');
    (await startChat('Name my sourdough starter')).write('How about');
    await shows('article', 'How about');
    await restartBackend();
    const second = await model.next();
    second.write('Call it');
    await shows('article', 'Call it');
    second.end(' Doughlores.');
    await stored('Call it Doughlores.');
  });

  await step('a reply continues after a reload, and after kill -9 of the server', async () => {
    const call = await startChat('Count to four in French');
    call.write('Un,');
    await shows('article', 'Un,');
    await page.reload();
    await shows('article', 'Un,');
    call.write(' deux,');
    assert.deepEqual(await server.root().rows('SELECT sql FROM system.unlisted_statements'), []);
    await server.kill();
    call.write(' trois,');
    await sees('Reconnecting');
    await server.start();
    await shows('article', 'Un, deux, trois,');
    call.end(' quatre.');
    await stored('Un, deux, trois, quatre.');
  });

  await step('the prompt has the memories, and the reply is Markdown', async () => {
    const call = await startChat('Plan a weekend in Lisbon');
    assert.deepEqual([call.body.model, call.response.req.headers.authorization], ['small', 'Bearer sk-test']);
    assert.deepEqual(Object.values(contextOf(call).memories).sort(), ['I am a vegetarian', 'I live in Oslo']);
    call.end(PLAN);
    await shows('article[aria-busy=false] th', 'Day', 'Morning', 'Afternoon', 'Dinner');
    await screenshot(page, 'chat');
  });

  await step('model errors are visible, and their prompts stay in the history', async () => {
    const question = '東京 and Lisbon? '.repeat(300).trim(); // more words than a search accepts
    (await ask(question)).fail(401, 'Incorrect key sk-test');
    await shows('[role=alert]', 'The model provider rejected the API key (HTTP 401).');
    const broken = await ask('???');
    broken.write('Half a reply');
    await sees('Half a reply');
    broken.response.destroy();
    await sees('The connection to the model failed.');
    await screenshot(page, 'errors');
    await button('Try again').click();
    const call = await model.next();
    assert.deepEqual(historyOf(call), ['Plan a weekend in Lisbon', PLAN, question, NO_ANSWER, '???']);
    call.end('Done ![](/leak) <img src="/leak"> <script>x()</script> [a](javascript:x()) [b](https://b.example/?q=1)');
    await shows('article[aria-busy=false] a', 'https://b.example/?q=1');
    assert.equal(await page.locator('img, article script').count(), 0);
  });

  await step('deleting a conversation during a reply leaves no data', async () => {
    const call = await ask('And Porto?');
    const ada = await server.root().value("SELECT user_id FROM system.users WHERE email = 'ada@example.org'");
    const streams = async () =>
      Number(await server.root().value(`EXECUTE AS USER '${ada}' (SELECT count(*) FROM system.streams)`));
    await eventually(async () => assert.equal(await streams(), 1));
    await page.getByRole('link', { name: 'Lisbon' }).hover();
    await button('Delete Plan a weekend in Lisbon').click();
    await sees('How can I help?');
    await eventually(() => assert.ok(call.response.destroyed));
    await eventually(async () => assert.equal(await streams(), 0));
    assert.equal(Number(await asAllUsers('SELECT count(*) FROM app.replies')), 3);
  });

  await step('Stop cancels the call to the model and keeps the text, and Try again adds a version', async () => {
    const call = await startChat('Tell me a long story');
    call.write('Once upon a time');
    await shows('article', 'Once upon a time');
    await button('Stop').click();
    await eventually(() => assert.ok(call.response.destroyed));
    await eventually(() => stored('Once upon a time'));
    await page.reload();
    await sees('You stopped this reply.');
    await screenshot(page, 'stopped');
    await button('Try again').click();
    const again = await model.next();
    assert.equal(again.body.messages.length, 2);
    again.end('The end');
    await stored('The end');
  });

  await step('Stop works without a worker, and the stopped question stays in the history', async () => {
    await killBackend();
    await page.getByRole('textbox').fill('Is anybody there?');
    await button('Send').click();
    await button('Stop').click();
    await sees('You stopped this reply.');
    await restartBackend();
    const call = await ask('And now?');
    const history = historyOf(call);
    assert.deepEqual(history, ['Tell me a long story', 'The end', 'Is anybody there?', NO_ANSWER, 'And now?']);
    call.end('Yes');
    await shows('article[aria-busy=false]', 'The end', '', 'Yes');
  });

  await step('a prompt has an image, a reply that wrote can continue, and an undo reports skipped rows', async () => {
    await page.locator('input[type=file]').setInputFiles({ name: 'dot.png', mimeType: 'image/png', buffer: PIXEL });
    (await ask('Remember this dot')).callTools(['add_memory', { body: 'A dot' }]);
    await page.getByAltText('Attachment').evaluate((image: HTMLImageElement) => image.decode());
    await button('Approve').click();
    await model.next();
    await button('Stop').click();
    const ada = await server.root().value("SELECT user_id FROM system.users WHERE email = 'ada@example.org'");
    await server.root().ok(`EXECUTE AS USER '${ada}' (UPDATE app.memories SET body = 'A spot' WHERE body = 'A dot')`);
    await button('Undo').click();
    await sees('Not everything could be undone, because it has changed since.');
    await screenshot(page, 'continue');
    await button('Continue').click();
    (await model.next()).end('Remembered');
    await page.locator('article[aria-busy=false]', { hasText: 'Remembered' }).waitFor();
  });

  await step('an edit starts a branch, whose calls a second tab on a phone can undo', async () => {
    const first = await startChat('Remember my editor');
    first.think('I should store this.');
    first.callTools(['add_memory', { body: 'I use Vim\ufe00', tags: ['work'] }]);
    await shows('.call dt', 'body', 'tags[0]');
    await shows('.call dd', 'I use Vim\\u{fe00}', 'work');
    assert.equal(await page.getByText('I should store this.').isVisible(), false);
    await page.getByText('Reasoning').click();
    await sees('I should store this.');
    await screenshot(page, 'fields');
    await button('Approve').click();
    (await model.next()).end('Stored');
    await sees('Stored');

    await button('Edit').click();
    await sees('The effects of earlier tools remain, and may be repeated.');
    await page.getByLabel('Edited message').fill('Compute the area of a circle');
    await screenshot(page, 'edit');
    await button('Send edit').click();
    const edited = await model.next();
    assert.deepEqual(historyOf(edited), ['Compute the area of a circle']);
    edited.end('Soon');
    await shows('.versions span', '2 / 2');

    const phone = await page.context().newPage();
    await phone.setViewportSize({ width: 375, height: 660 });
    await phone.goto(page.url());
    await phone.getByRole('button', { name: 'Previous version' }).click();
    await phone.getByRole('button', { name: 'Undo' }).click();
    await phone.getByRole('button', { name: 'Undone' }).waitFor();
    assert.equal(Number(await asAllUsers("SELECT count(*) FROM app.memories WHERE body LIKE 'I use Vim%'")), 0);
    await Promise.all([phone.reload(), page.reload()]);
    await phone.getByText('Remember my editor').last().waitFor();
    await phone.getByText('1 / 2').waitFor();
    await shows('.question', 'Compute the area of a circle');
    await screenshot(phone, 'phone-branch');
    await phone.getByRole('button', { name: 'Edit' }).click();
    await screenshot(phone, 'phone-edit');
    await phone.close();
  });

  await step(
    'code is highlighted and can be copied, and formulas are rendered, with libraries that load on demand',
    async () => {
      const loaded = () =>
        page.evaluate(() =>
          performance.getEntriesByType('resource').some(({ name }) => /Highlighted|Formula|katex|lowlight/.test(name)),
        );
      assert.equal(await loaded(), false);
      (await ask('Show the code')).end(LESSON);
      await shows('.code .hljs-keyword', 'def', 'return');
      await shows(
        '.katex annotation',
        'r',
        '\\pi',
        'A = \\pi r^2 = \\int_0^r 2 \\pi t \\, dt',
        '\\href{https://b.example}{x}',
      );
      await sees('It costs $5 or $6.');
      assert.deepEqual([await loaded(), await page.locator('.formula a').count()], [true, 0]);
      await button('Copy code').click();
      await button('Copied').waitFor();
      assert.equal(await page.evaluate(() => navigator.clipboard.readText()), CODE);
      await screenshot(page, 'code');
      await page.setViewportSize({ width: 375, height: 660 });
      await screenshot(page, 'phone-code');
      await page.setViewportSize({ width: 1120, height: 660 });
    },
  );

  await step('a reply that would crash or freeze the page is shown as plain text', async () => {
    const [quotes, columns] = [`${'>'.repeat(4000)}x`, '\\begin{alignedat}{99999999}a\\end{alignedat}'];
    (await ask('Nest')).end(quotes);
    await shows('.plain', quotes);
    (await ask('Align')).end(`$$${columns}$$`);
    await sees(columns);
  });

  await step('a conversation can begin while the server is unreachable, and survives a reload', async () => {
    assert.deepEqual(await server.root().rows('SELECT sql FROM system.unlisted_statements'), []);
    await server.kill();
    await open('New chat');
    await shows('.question');
    await page.getByRole('textbox').fill('From the tunnel');
    await button('Send').click();
    await sees('Your message is saved');
    await page.reload();
    await sees('Your message is saved');
    await server.start();
    (await model.next()).end('Received');
    await stored('Received');
  });

  await step('notes are found by words, and with an embedding model also by meaning', async () => {
    async function upload(name: string, text: string) {
      await open('Notes');
      await page.getByLabel('Upload').setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.from(text) });
    }
    async function sources(question: string) {
      const call = await startChat(question);
      call.end('Noted');
      await stored('Noted');
      return contextOf(call).notes.map(({ name, body }: Record<string, string>) => `"${name}": ${body}`);
    }
    await asBob("INSERT INTO app.notes (name, body) VALUES ('bob.txt', 'My key is lost')");
    await upload('key.txt', 'The spare key is with Mrs Okafor.');
    await shows('.note small', 'Searched by words');
    assert.deepEqual(await sources('Who has my keys?'), ['"key.txt": The spare key is with Mrs Okafor.']);

    await configureModels('missing');
    await upload('plants.txt', 'Water the fern on Mondays.');
    await shows('.note small', 'Searched by words', 'Searched by words');

    await configureModels('tiny');
    const valve = `If a radiator stays cold, open the blue valve. ${'Wait. '.repeat(100).trim()}`;
    const invoices = `${'An invoice 🧾 is open. '.repeat(30).trim()}\n\n`.repeat(20);
    await upload('house.md', `${invoices}${valve}\n\n${invoices}`);
    await shows('.note small', 'Searched by meaning and by words', 'Searched by words', 'Searched by words');
    await screenshot(page, 'notes');
    const found = await sources('Why is the heating off?');
    assert.deepEqual([found.length, found.includes(`"house.md": ${valve}`)], [4, true]);

    await upload('book.txt', 'x'.repeat(100_001));
    await shows('[role=alert]', 'The file book.txt is larger than 100 kB.');
    await button('Delete house.md').click();
    await shows('.note small', 'Searched by words', 'Searched by words');
    assert.deepEqual(await sources('Why is the heating off?'), []);
    await open('New chat');
  });

  await step('a question that fails three times gets an error instead of another call to the model', async () => {
    await killBackend();
    await button('What do you know about me?').click();
    const worker = createConsumerClient({ url: server.url, auth: Auth.basic('backend', password) });
    await server.root().ok('ALTER TOPIC app.work SET (visibility_timeout_seconds = 1)');
    await eventually(async () => {
      const { messages } = await worker.consumeBatch({ topic: 'app.work', group_id: 'replies' });
      assert.ok(messages.some((message) => message.delivery_count >= 3));
    });
    await restartBackend();
    await shows('[role=alert]', 'The assistant could not reply.');
  });

  await step('on a phone, a message over the quota is rejected and kept', async () => {
    await server.root().ok("ALTER TABLE app.prompts SET (USER_WRITES = '9 per day')");
    await page.setViewportSize({ width: 375, height: 660 });
    await button('Menu').click();
    await screenshot(page, 'phone-menu');
    await open('Explain database indexes');
    await sees('OPENAI_MODEL');
    await page.getByRole('textbox').fill('One more');
    await page.keyboard.press('Enter');
    await shows('[role=alert]', 'You have reached your limit. Try again in 24 h.');
    await shows('.refused blockquote', 'One more');
    await screenshot(page, 'phone');
    await button('Discard').click();
    await page.setViewportSize({ width: 1120, height: 660 });
  });

  await step('a user changes the address and the password, and deletes the account', async () => {
    await open('ada@example.org');
    await screenshot(page, 'settings');
    await submit('Change email', { 'New email': 'lovelace@example.org', Password: password });
    await sees('Your address was changed.');
    await submit('Change password', { Password: password, 'New password': 'analytical engine' });
    await sees('Your password was changed');
    await button('Log out').click();
    const account = { Email: 'lovelace@example.org', Password: 'analytical engine' };
    await submit('Log in', account);
    await open(account.Email);
    await submit('Delete account', { Password: account.Password });
    await submit('Log in', account);
    await page.getByRole('alert').waitFor();
  });

  await step('the links in account emails work', async () => {
    assert.deepEqual(await server.root().rows('SELECT sql FROM system.unlisted_statements'), []);
    server.configure({ 'auth.confirm_email': true });
    await server.restart();
    const mailer = createConsumerClient({ url: server.url, auth: Auth.basic('backend', password) });
    async function followLink(type: string) {
      await sees('Check your inbox');
      const { messages } = await mailer.consumeBatch<{ type: string; token: string }>({
        topic: 'auth.mails',
        group_id: type,
        start: 'earliest',
      });
      await page.goto(`${site}#${type}=${messages.findLast(({ payload }) => payload.type === type)!.payload.token}`);
    }
    await button('Create an account').click();
    await submit('Sign up', { Email: 'grace@example.org', Password: password });
    await followLink('confirm');
    await submit('Continue', { 'New password': password });
    await sees('No conversations yet');
    await open('grace@example.org');
    await submit('Change email', { 'New email': 'hopper@example.org', Password: password });
    await followLink('change');
    await button('Confirm').click();
    await button('Log out').click();
    await button('Forgot your password?').click();
    await submit('Send link', { Email: 'hopper@example.org' });
    await followLink('reset');
    await submit('Continue', { 'New password': 'first compiler' });
    await open('hopper@example.org');
  });
  assert.deepEqual(errors, []);
}

for (const language of LANGUAGES) {
  test(`${language}: the workers discard the messages of a deleted account`, { list: 'qualify' }, (t) =>
    discardsMessages(t, language),
  );
  test(`${language}: the project passes the type check`, () => passesTypeCheck(language));
  test(`${language}: the build has no secrets`, { list: 'qualify' }, (t) => buildsWithoutSecrets(t, language));
  test(`${language}: the application works in Chromium`, { list: 'qualify' }, (t) => worksInChromium(t, language));
}
