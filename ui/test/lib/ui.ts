// A browser that looks at the Admin UI of a real server, and takes nothing: an error in the console, a request to
// anywhere else, one that fails, or a breach of the page's policy is a failure of the test.
//
// The files are those in the server's binary, or with KALAMDB_UI=build/ui/files those of a folder: `scripts/ui.sh
// build/ui` writes them in three seconds.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { after, afterEach } from 'node:test';
import { fileURLToPath } from 'node:url';
import type { Browser, BrowserContextOptions, Page } from 'playwright-core';
import { openBrowser } from '../../../sdk/test/lib/browser.js';
import { startCluster } from '../../../tests/it/lib/cluster.js';
import { inTestFile, Server, type StartOptions } from '../../../tests/it/lib/server.js';

const root = resolve(fileURLToPath(import.meta.url), '../../../..');
export const PASSWORD = 'Long-Enough-7!';

let browser: Promise<Browser> | undefined;
const servers: Server[] = [];

const withFiles = ({ config, ...options }: StartOptions): StartOptions => {
  const files = process.env.KALAMDB_UI && { 'server.ui_path': resolve(root, process.env.KALAMDB_UI) };
  return { ...options, config: { ...config, ...files } };
};

export async function startServer(options: StartOptions = {}): Promise<Server> {
  servers.push(await Server.start(withFiles(options)));
  return servers.at(-1)!;
}

export async function startServers(options: StartOptions = {}): Promise<Server[]> {
  const all = await startCluster(withFiles(options));
  servers.push(...all);
  return all;
}

/** Tests need not call it. */
export async function stopAll(): Promise<void> {
  await (await browser)?.close();
  await Promise.all(servers.map((server) => server.stop()));
}
if (inTestFile) {
  // An open page keeps polling its server, which would slow down the remaining tests.
  afterEach(async () => void await Promise.all((await browser)?.contexts().map((context) => context.close()) ?? []));
  after(stopAll);
}

export interface Look extends BrowserContextOptions {
  /** Messages of the console that the test means to cause. */
  expected?: RegExp;
  /** Such as `sql`; else the first page. */
  address?: string;
}

export interface Ui {
  page: Page;
  /** Fails when something went wrong since the page was opened. */
  check(): void;
}

/** A browser of its own, without a session. */
export async function open(server: Server, { expected, address = '', ...look }: Look = {}): Promise<Ui> {
  browser ??= openBrowser();
  const context = await (await browser).newContext({ viewport: { width: 1440, height: 860 }, ...look });
  const page = await context.newPage();
  const faults: string[] = [];
  const blame = (fault: string) => expected?.test(fault) || faults.push(fault);
  page.on('console', (message) => message.type() === 'error' && blame(message.text()));
  page.on('pageerror', (error) => blame(String(error.stack)));
  page.on('request', (request) => request.url().startsWith(server.url) || /^(data|blob):/.test(request.url()) ||
    blame(`asks ${request.url()}`));
  await page.goto(`${server.url}/ui/#/${address}`);
  return { page, check: () => assert.deepEqual(faults, []) };
}

const users = new WeakMap<Server, Set<string>>();

export interface Who extends Look {
  user?: string;
  role?: string;
}

/** Logged in, at an address such as `sql`. The user is created when there is none. */
export async function enter(server: Server, address = '', who: Who = {}): Promise<Ui> {
  const { user = 'alice', role = 'dba', ...look } = who;
  const known = users.get(server) ?? new Set();
  users.set(server, known);
  if (!known.has(user)) {
    await server.createUser(user, role, PASSWORD);
    known.add(user);
  }
  const ui = await open(server, look);
  const { page } = ui;
  await page.goto(`${server.url}/ui/#/${address}`);
  await page.getByLabel('Name').fill(user);
  await page.getByLabel('Password').fill(PASSWORD);
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('button', { name: 'Log in' }).waitFor({ state: 'detached' });
  return ui;
}

interface Violation {
  id: string;
  help: string;
  nodes: { html: string; failureSummary?: string }[];
}

/** WCAG 2.2, A and AA. */
export async function assertAccessible(page: Page, what = ''): Promise<void> {
  const axe = readFileSync(resolve(root, 'ui/node_modules/axe-core/axe.min.js'), 'utf8');
  await page.evaluate(axe); // by the debugger: the page's policy forbids a script of ours
  const violations = await page.evaluate(async () => {
    const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];
    const { axe: runner } = globalThis as unknown as {
      axe: { run(options: object): Promise<{ violations: Violation[] }> };
    };
    return (await runner.run({ runOnly: { type: 'tag', values: tags } })).violations;
  });
  const told = violations.flatMap(({ id, help, nodes }) =>
    nodes.slice(0, 4).map((node) => `${what} ${id}: ${help}: ${node.html.slice(0, 160)} ${node.failureSummary}`));
  assert.deepEqual(told, []);
}
