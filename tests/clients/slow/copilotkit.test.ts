// Adds the runner of the CopilotKit guide to the application in copilotkit/, and runs it in two processes on a cluster.
import assert from 'node:assert/strict';
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Auth, createClient } from '@kalamdb/client';
import { build } from 'esbuild';
import { buildPackages } from '../../../sdk/build.js';
import { openBrowser } from '../../../sdk/test/lib/browser.js';
import { blocks } from '../../../sdk/test/lib/documents.js';
import { findLeader, startCluster, untilHealthy } from '../../it/lib/cluster.js';
import { freePort } from '../../it/lib/ports.js';
import { assertTiming, eventually } from '../../it/lib/random.js';
import { makeTempDir, type Server } from '../../it/lib/server.js';
import { installed, missing, root } from '../example.js';

const GUIDE = 'docs/guides/copilotkit.md';
const until = <T>(check: () => T | Promise<T>) => eventually(check);
const counted = (command: string, n: number) =>
  `Re ${command}:${Array.from({ length: n }, (_, i) => `\n\n ${i + 1}`).join('')}`;

type Event = {
  type: string;
  toolCallId?: string;
  delta?: string;
  code?: string;
  message?: string;
  input?: { messages: object[] };
};

const dir = makeTempDir();
let nodes: Server[];

/** A process of the application. */
class Runtime {
  process!: ChildProcess;
  constructor(readonly port: number) {}

  async start(): Promise<void> {
    const env = {
      KALAMDB_URL: nodes.map(({ url }) => url).join(','),
      KALAMDB_PASSWORD: 'Long-Enough-7!',
      COPILOTKIT_TELEMETRY_DISABLED: 'true',
    };
    const options = ['--preserve-symlinks', 'main.mjs', String(this.port)];
    this.process = spawn(process.execPath, options, { cwd: dir, env, stdio: ['ignore', 'pipe', 2] });
    await once(this.process.stdout!, 'data');
  }

  post(user: string, path: string, body: object): Promise<Response> {
    const headers = { 'content-type': 'application/json', cookie: `user=${user}` };
    return fetch(`http://127.0.0.1:${this.port}/api/agent/default/${path}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
    });
  }

  /** Starts a run or, without messages, connects to a thread. `events` grows until `ended` resolves. */
  open(user: string, threadId: string, messages?: object[], runId: string = crypto.randomUUID(), more = {}) {
    const input = { threadId, runId, messages: messages ?? [], tools: [], context: [], state: {}, ...more };
    const events: Event[] = [];
    const read = async (response: Response) => {
      let rest = '';
      for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
        const lines = (rest + text).split('\n');
        rest = lines.pop()!;
        events.push(...lines.filter((line) => line.startsWith('data: ')).map((line) => JSON.parse(line.slice(6))));
      }
    };
    const request = this.post(user, messages ? 'run' : 'connect', { ...input, forwardedProps: { key: 'sk-secret' } });
    const ended = request.then(read).then(() => events);
    ended.catch(() => {}); // The process may be killed.
    const text = () => textOf(events);
    return { events, ended, text, reaches: (n: number) => until(() => assert.ok(text().includes(` ${n}`))) };
  }

  ask = (user: string, thread: string, content: string) =>
    this.open(user, thread, [{ id: crypto.randomUUID(), role: 'user', content }]);

  /** Returns the agent's counts of replies, which include the reply to this request. */
  replies = async () => JSON.parse(textOf(await this.ask('monitor', 'monitor', 'replies').ended));

  stop = async (user: string, thread: string, body = {}) =>
    (await (await this.post(user, `stop/${thread}`, body)).json()).stopped;
}

const textOf = (events: Event[]) =>
  events.map(({ type, delta }) => (type === 'TEXT_MESSAGE_CONTENT' ? delta : '')).join('');
const endingOf = (events: Event[]) => [events.at(-1)?.type, events.at(-1)?.message];
const promptsOf = (events: Event[]) =>
  events.flatMap(({ input }) => input?.messages ?? []).map((message) => Object(message).content);
const oneLine = (text: string) => text.replace(/\s+/g, ' ');
const FINISHED = ['RUN_FINISHED', undefined];
const INTERRUPTED = ['RUN_ERROR', 'The run was interrupted.'];
const admin = async () => (await findLeader(nodes)).root();

/** Builds the application with the packages as they are published, and the guide's code. */
async function createApplication(): Promise<void> {
  cpSync(join(import.meta.dirname, 'copilotkit'), dir, { recursive: true });
  writeFileSync(join(dir, 'runtime.ts'), blocks(GUIDE, 'ts'));
  mkdirSync(join(dir, 'node_modules'));
  for (const name of readdirSync(installed('copilotkit', 'node_modules'))) {
    symlinkSync(installed('copilotkit', 'node_modules', name), join(dir, 'node_modules', name));
  }
  await buildPackages(join(dir, 'node_modules/@kalamdb'));

  const common = { absWorkingDir: dir, bundle: true, format: 'esm', logLevel: 'error' } as const;
  for (const name of ['main', 'suggestions']) {
    const files = { entryPoints: [`${name}.ts`], outfile: `${name}.mjs` };
    await build({ ...common, ...files, platform: 'node', packages: 'external' });
  }
  const define = { 'process.env.NODE_ENV': '"production"' };
  const loader = { '.woff': 'empty', '.woff2': 'empty', '.ttf': 'empty' } as const;
  await build({ ...common, entryPoints: ['page.tsx'], outfile: 'page.js', jsx: 'automatic', loader, define });
}

describe('CopilotKit', { skip: missing('copilotkit') }, () => {
  let [one, two]: Runtime[] = [];
  before(async () => {
    [nodes] = await Promise.all([startCluster(), createApplication()]);
    await (await admin()).all(
      readFileSync(join(dir, 'node_modules/@kalamdb/ai/threads.sql'), 'utf8') + blocks(GUIDE, 'sql'),
    );
    [one, two] = [new Runtime(await freePort()), new Runtime(await freePort())];
    await Promise.all([one.start(), two.start()]);
  });
  after(async () => {
    one?.process.kill('SIGKILL');
    two?.process.kill('SIGKILL');
    await Promise.all(nodes.map((node) => node.kill()));
  });

  test("the guide's code has at most 20 lines, and it and the runner pass the type check", () => {
    assert.ok(blocks(GUIDE, 'ts').trim().split('\n').length <= 20);
    cpSync(join(root, 'sdk/ai/src'), join(dir, 'source'), { recursive: true });
    const compilerOptions = {
      strict: true,
      noEmit: true,
      skipLibCheck: true,
      module: 'preserve',
      target: 'es2023',
      types: ['node'],
    };
    writeFileSync(
      join(dir, 'tsconfig.json'),
      JSON.stringify({ compilerOptions, files: ['main.ts', 'suggestions.ts', 'source/copilotkit.ts'] }),
    );
    execFileSync(join(root, 'node_modules/.bin/tsc'), ['-p', dir], { stdio: ['ignore', 2, 2] });
  });

  async function openPages(t: TestContext, thread: string) {
    const browser = await openBrowser();
    t.after(() => browser.close());
    const context = await browser.newContext();
    context.setDefaultTimeout(60_000);
    await context.addCookies([{ name: 'user', value: 'ann', url: 'http://127.0.0.1' }]);
    return async ({ port }: Runtime) => {
      const page = await context.newPage();
      page.on('pageerror', console.error);
      await page.goto(`http://127.0.0.1:${port}/#${thread}`);
      const button = page.getByTestId('copilot-send-button');
      const text = async () => oneLine(await page.locator('main').innerText());
      const sees = (expected: string) => until(async () => assert.ok((await text()).includes(oneLine(expected))));
      async function send(message: string) {
        await until(async () => {
          await page.getByRole('textbox').fill(message);
          assert.equal(await button.locator('.lucide-square').count(), 0);
          await button.click({ timeout: 1000 });
        });
      }
      return { page, button, text, sees, send };
    };
  }

  test('in Chromium, a reply survives a reload, reaches a second tab, and stops from another process', async (t) => {
    const open = await openPages(t, 'browser');
    const first = await open(one);
    await first.send('locate');
    await first.sees('You are in Oslo.');
    await first.send('weather 2000');
    await first.sees(counted('weather', 3));
    await first.page.reload();
    await Promise.all([first.sees('You are in Oslo.'), first.sees(counted('weather', 3))]);
    const length = async ({ text }: typeof first) => /Re weather:[ \d]*/.exec(await text())![0].length;
    const before = await length(first);
    await until(async () => assert.ok((await length(first)) > before));

    const second = await open(two);
    await second.sees(counted('weather', 3));
    await second.button.click();
    const stored = await one.open('ann', 'browser').ended;
    assert.doesNotMatch(textOf(stored), / 2000/);
    const count = (type: string) => stored.filter((event) => event.type === type).length;
    assert.deepEqual([count('STEP_STARTED'), count('STEP_FINISHED')], [3, 3]);
    const stopped = /Re weather.*/s.exec(textOf(stored))![0];
    await Promise.all([first.sees(stopped), second.sees(stopped)]);
    await second.send('more 2');
    await second.sees(counted('more', 2));
    await first.page.reload();
    await first.sees(counted('more', 2));
    assert.equal(await first.page.getByText('You are in Oslo.').count(), 1);
  });

  test('after a kill of the runtime, the run ends with an error, and the thread continues in the page', async (t) => {
    const run = one.ask('ann', 'killed', 'weather 2000');
    await run.reaches(3);
    const follower = two.open('ann', 'killed');
    await follower.reaches(3);
    one.process.kill('SIGKILL');
    const start = performance.now();
    assert.deepEqual(endingOf(await follower.ended), INTERRUPTED);
    assertTiming(performance.now() - start < 10_000, 'the run has ended late');
    assert.ok(follower.text().startsWith(run.text()));
    await one.start();

    const { page, send, sees } = await (await openPages(t, 'killed'))(one);
    await sees(follower.text());
    await send('again 1');
    await sees(counted('again', 1));
    await page.reload();
    await Promise.all([sees(follower.text()), sees(counted('again', 1))]);
  });

  test('a process that wakes after its run was ended writes nothing, and a new run waits for that end', async () => {
    const run = one.ask('ann', 'paused', 'count 2000');
    await run.reaches(3);
    assert.equal((await two.ask('ann', 'paused', 'early').ended).at(-1)!.code, 'THREAD_ALREADY_RUNNING');
    one.process.kill('SIGSTOP');
    const next = await two.ask('ann', 'paused', 'next 1').ended.finally(() => one.process.kill('SIGCONT'));
    assert.deepEqual(endingOf(next), FINISHED);
    const stored = await two.open('ann', 'paused').ended;
    assert.deepEqual(endingOf(await run.ended), INTERRUPTED);
    assert.equal(textOf(stored), run.text() + counted('next', 1));
    assert.deepEqual(await one.open('ann', 'paused').ended, stored);
  });

  test('a failover loses no event, and does not end the run', async () => {
    const run = one.ask('ann', 'failover', 'count 150');
    const follower = await run.reaches(5).then(() => two.open('ann', 'failover'));
    await follower.reaches(10);
    const leader = await findLeader(nodes);
    await leader.kill();
    await Promise.all([run.ended, follower.ended]);
    await leader.start();
    await untilHealthy(nodes);
    assert.deepEqual([run.text(), endingOf(run.events)], [counted('count', 150), FINISHED]);
    assert.deepEqual([follower.events, await two.open('ann', 'failover').ended], [run.events, run.events]);
  });

  test('a stall of all servers for longer than the lease does not end a run', async () => {
    const run = one.ask('ann', 'stall', 'count 100');
    const follower = await run.reaches(1).then(() => two.open('ann', 'stall'));
    await follower.reaches(2);
    // The writer resumes last, so that a reader finds the lease expired.
    const signalServers = (signal: NodeJS.Signals) => nodes.forEach((node) => process.kill(node.pid, signal));
    one.process.kill('SIGSTOP');
    signalServers('SIGSTOP');
    await sleep(7000); // exceeds the lease and its grace period
    signalServers('SIGCONT');
    await untilHealthy(nodes).finally(() => one.process.kill('SIGCONT'));
    assert.deepEqual([endingOf(await follower.ended), follower.text()], [FINISHED, counted('count', 100)]);
  });

  test('a run that fails or is too large ends with an error, and the thread continues', async () => {
    const messages: object[] = []; // A page sends the whole conversation.
    async function send(content: string) {
      messages.push({ id: `\0${messages.length}`, role: 'user', content });
      return endingOf(await one.open('ann', 'errors', messages).ended);
    }
    const tooLarge = ['RUN_ERROR', 'The run exceeded its limit of 4000000 bytes.'];
    assert.deepEqual(await send('throw'), ['RUN_ERROR', 'The agent has failed.']);
    assert.deepEqual(await send('retry'), ['RUN_ERROR', 'The first attempt has failed.']);
    assert.deepEqual(await send('flood 2000'), tooLarge);
    await until(async () => assert.equal((await one.replies()).open, 1));
    assert.deepEqual(await send('x'.repeat(4_000_001)), tooLarge);
    assert.deepEqual(await send('\0 1'), FINISHED);
    const stored = promptsOf(await two.open('ann', 'errors').ended);
    assert.deepEqual(stored, ['throw', 'retry', 'flood 2000', 'This message was too large to store.', '\0 1']);

    await (await admin()).ok("EXECUTE AS USER 'app-ann' (UPDATE agui.runs SET bytes = 5e6 WHERE thread = 'errors')");
    assert.deepEqual(await send('more'), ['RUN_ERROR', 'This thread is full. Start a new one.']);
  });

  test("the result of a page's tool is stored after a placeholder, and only once", async () => {
    const { toolCallId } = (await one.ask('ann', 'tool', 'forward').ended).find((event) => event.toolCallId)!;
    for (const content of ['Oslo', 'Bergen']) {
      await one.open('ann', 'tool', [{ id: content, role: 'tool', toolCallId, content }]).ended;
    }
    assert.deepEqual(promptsOf(await two.open('ann', 'tool').ended), ['forward', 'Oslo']);
  });

  test('a call without a result has an unknown outcome, until its result or its approval arrives', async () => {
    const user = (content: string) => ({ id: crypto.randomUUID(), role: 'user', content });
    const send = (messages: object[], more = {}) => one.open('ann', 'open', messages, undefined, more).ended;
    async function locate(history: object[]) {
      const prompt = user('locate');
      const id = (await send([...history, prompt])).find((event) => event.toolCallId)!.toolCallId!;
      const toolCalls = [{ id, type: 'function', function: { name: 'locate', arguments: '{}' } }];
      history.push(prompt, { id: `caller-${id}`, role: 'assistant', toolCalls });
      return id;
    }
    const history: object[] = [];
    const first = await locate(history);
    history.push(user('snapshot'));
    const events = await send(history, { parentRunId: 'parent' });
    assert.deepEqual([textOf(events), endingOf(events)], ['outcome unknown', FINISHED]);
    assert.deepEqual([Object(events[0]).protocolVersion, Object(events[0]).parentRunId], ['1.0', 'parent']);

    const resume = [{ interruptId: await locate(history), status: 'resolved', payload: 'Bergen' }];
    assert.equal(textOf(await send(history, { resume })), 'You are in Bergen.');

    history.push({ id: 'late', role: 'tool', toolCallId: first, content: 'Oslo' }, user('snapshot'));
    assert.equal(textOf(await send(history)), 'Oslo,outcome unknown');
    const stored = await two.open('ann', 'open').ended;
    assert.ok(promptsOf(stored).includes('Oslo'));
    assert.doesNotMatch(JSON.stringify(stored.filter(({ delta }) => !delta)), /unknown/);
  });

  test('a stop can precede its run', async () => {
    const stopped = two.stop('ann', 'early', { runId: 'late' });
    await sleep(300); // lets the stop find no run
    const run = one.open('ann', 'early', [{ id: '1', role: 'user', content: 'count 2000' }], 'late');
    assert.deepEqual([await stopped, endingOf(await run.ended)], [true, FINISHED]);
  });

  test('the agent does not start if its prompt cannot be stored, and a write can be repeated', async () => {
    const db = await admin();
    await db.all("CREATE USER 'app-max'; ALTER USER 'app-max' SET STORAGE LIMIT '100 kB'");
    const { started } = await one.replies();
    assert.deepEqual(endingOf(await one.ask('max', 'full', `count 1 ${'x'.repeat(200_000)}`).ended), INTERRUPTED);
    assert.equal((await one.replies()).started, started + 1);

    const id = crypto.randomUUID();
    const value = (query: string) => db.value(`EXECUTE AS USER 'app-max' (SELECT ${query})`);
    const repeat = async (call: string) => assert.equal(await value(call), await value(call));
    await repeat(`agui.begin('${id}', 'twice', 'run', 'title')`);
    await assert.rejects(value(`agui.append('${id}', 1, '[]', '[]', false)`), /has ended/); // as after a restore
    await repeat(`agui.append('${id}', 0, '[]', '[]', true)`);
    assert.equal(await value(`count(*)::int FROM agui.batches WHERE run = '${id}'`), 1);
  });

  test("a user's concurrent requests are limited, and each is released at its end", async () => {
    for (const thread of ['first', 'second']) {
      const run = one.ask('greedy', thread, 'count 2000');
      await run.reaches(1);
      const followers = Array.from({ length: 32 }, () => one.open('greedy', thread));
      await until(() => assert.ok(followers.every(({ events }) => events.length > 0)));
      assert.equal(followers.filter(({ events }) => events[0].type === 'RUN_STARTED').length, 30);
      assert.deepEqual(endingOf(await one.ask('ann', 'modest', 'count 1').ended), FINISHED);
      assert.equal(await one.stop('greedy', thread), true);
      await Promise.all([run, ...followers].map(({ ended }) => ended));
    }
  });

  test('a runtime with the runner rejects the route suggest, in both modes and without a hook', () => {
    const env = { COPILOTKIT_TELEMETRY_DISABLED: 'true' };
    execFileSync(process.execPath, ['--preserve-symlinks', 'suggestions.mjs'], { cwd: dir, env });
  });

  test("another user can neither read nor stop a thread, nor reach the agent's memory of it", async () => {
    assert.equal(textOf(await one.ask('ann', 't-17', 'id').ended), 't-17');
    const input = { threadId: 't-17', runId: 'run', messages: [], tools: [], context: [], state: {} };
    assert.equal((await one.post('', 'suggest', input)).status, 403);

    const agentThread = textOf(await one.ask('ann', 'private', 'id').ended);
    const run = one.ask('ann', 'private', 'count 2000');
    await run.reaches(1);
    for (const situation of ['without an account', 'with an account']) {
      assert.deepEqual(
        [await two.open('bob', 'private').ended, await two.stop('bob', 'private')],
        [[], false],
        situation,
      );
      for (const thread of [agentThread, 'private']) {
        const own = textOf(await two.ask('bob', thread, 'id').ended);
        assert.match(own, /^[\da-f-]{36}$/);
        assert.notEqual(own, agentThread);
      }
      await (await admin()).ok("EXECUTE AS USER 'app-bob' (DELETE FROM agui.threads WHERE true)");
    }
    assert.ok(!(await two.post('', 'stop/private', {})).ok);
    assert.equal(await two.stop('ann', 'private', { runId: 'another' }), false);
    assert.equal(await two.stop('ann', 'private'), true);
    assert.deepEqual(endingOf(await run.ended), FINISHED);
    assert.equal(textOf(await two.ask('ann', 'private', 'id').ended), agentThread);
  });

  test('a user can list and delete threads, but cannot write their events, and an erasure removes them', async (t) => {
    const db = await admin();
    await db.ok("CREATE USER 'app-eve' WITH PASSWORD 'Long-Enough-7!'");
    const client = createClient({ url: nodes.map(({ url }) => url), auth: Auth.basic('app-eve', 'Long-Enough-7!') });
    t.after(() => client.disconnect());
    const threads = new Function('client', `${blocks(GUIDE, 'js')}; return threads`)(client) as ReturnType<
      typeof client.watch
    >;
    t.after(threads.subscribe(() => {}));

    const prompt = { id: '1', role: 'user', content: 'Qz7vXk2wJp9y' };
    const forged = [
      { id: '2', role: 'assistant', content: 'forged' },
      { id: '3', role: 'system', content: 'forged' },
      { id: '4', role: 'tool', toolCallId: 'unknown', content: 'forged' },
    ];
    await one.open('eve', 'mine', [...forged, prompt]).ended;
    await one.open('eve', 'mine', [...forged, { ...prompt, content: 'changed' }]).ended;
    const stored = await two.open('eve', 'mine').ended;
    assert.deepEqual(
      stored.flatMap(({ input }) => input?.messages ?? []),
      [prompt],
    );
    assert.doesNotMatch(JSON.stringify(stored), /forged|sk-secret/);
    await until(() =>
      assert.deepEqual(
        threads.getSnapshot().rows.map((row) => Object(row).title),
        [prompt.content],
      ),
    );

    for (const statement of [
      "INSERT INTO agui.batches SELECT id, 9, '[]' FROM agui.runs",
      "UPDATE agui.batches SET events = '[]' WHERE true",
      'DELETE FROM agui.batches WHERE true',
      "UPDATE agui.runs SET status = 'running' WHERE true",
      'DELETE FROM agui.runs WHERE true',
      "UPDATE agui.threads SET agent_thread = 'other' WHERE true",
      "SELECT agui.append(id, 9, '[]', '[]', true) FROM agui.runs",
      "SELECT agui.begin(gen_random_uuid(), 'mine', 'run', 'title')",
    ]) {
      await assert.rejects(client.query(statement), { sqlstate: '42501' }, statement);
    }

    const run = one.ask('eve', 'deleted', 'count 2000');
    await run.reaches(1);
    await client.query("DELETE FROM agui.threads WHERE id = 'deleted'");
    assert.deepEqual([endingOf(await run.ended), await two.open('eve', 'deleted').ended], [INTERRUPTED, []]);

    const search = () => spawnSync('grep', ['-rqF', prompt.content, ...nodes.map((node) => node.dir)]).status;
    assert.equal(search(), 0);
    await db.ok("DROP USER 'app-eve' IMMEDIATELY");
    await until(async () => assert.ok(await db.value('SELECT done_at FROM system.erasures')));
    assert.deepEqual(await two.open('eve', 'mine').ended, []);
    assert.equal((await two.ask('eve', 'mine', 'again').ended).at(-1)!.type, 'RUN_ERROR');
    await until(() => assert.equal(search(), 1));
  });
});
