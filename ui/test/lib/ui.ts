// Opens the console of a real server in a browser. A test fails on any error in the browser console, any request to
// another origin, any failed request, and any violation of the page's Content-Security-Policy.
//
// By default, the server uses the files that are embedded in its binary. Set KALAMDB_UI=build/ui/files to use the files
// in that directory instead, which `scripts/ui.sh build/ui` builds in about three seconds.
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

/** Adds the setting that makes a server use the files in KALAMDB_UI. */
export const withFiles = ({ config, ...options }: StartOptions): StartOptions => {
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

/** Closes the browser and stops all servers. In test files, this happens automatically. */
export async function stopAll(): Promise<void> {
  await (await browser)?.close();
  await Promise.all(servers.map((server) => server.stop()));
}
if (inTestFile) {
  // Close all pages after each test, because an open page keeps polling its server and would slow down the remaining
  // tests.
  afterEach(async () => void (await Promise.all((await browser)?.contexts().map((context) => context.close()) ?? [])));
  after(stopAll);
}

export interface OpenOptions extends BrowserContextOptions {
  /** Matches the browser console errors that the test is expected to cause. */
  expected?: RegExp;
  /** The page to open, such as `sql`. The default is the home page. */
  address?: string;
}

export interface Ui {
  page: Page;
  /** Fails if an unexpected error has occurred since the page was opened. `allowed` matches further expected ones. */
  check(allowed?: RegExp): void;
}

/** Opens the console in a new browser context, which has no session. */
export async function open(server: Server, { expected, address = '', ...extra }: OpenOptions = {}): Promise<Ui> {
  browser ??= openBrowser();
  const context = await (await browser).newContext({ viewport: { width: 1440, height: 860 }, ...extra });
  const page = await context.newPage();
  const errors: string[] = [];
  const record = (text: string) => expected?.test(text) || errors.push(text);
  page.on('console', (message) => message.type() === 'error' && record(message.text()));
  page.on('pageerror', (error) => record(String(error.stack)));
  page.on(
    'request',
    (request) =>
      request.url().startsWith(server.url) ||
      /^(data|blob):/.test(request.url()) ||
      record(`requested ${request.url()}`),
  );
  await page.goto(`${server.url}/ui/#/${address}`);
  const unexpected = (allowed?: RegExp) => errors.filter((text) => !allowed?.test(text));
  return { page, check: (allowed) => assert.deepEqual(unexpected(allowed), []) };
}

const users = new WeakMap<Server, Set<string>>();

export interface LoginOptions extends OpenOptions {
  user?: string;
  role?: string;
}

/** Opens the console at an address such as `sql`, and logs in. Creates the user on first use. */
export async function logIn(server: Server, address = '', options: LoginOptions = {}): Promise<Ui> {
  const { user = 'alice', role = 'dba', ...extra } = options;
  const known = users.get(server) ?? new Set();
  users.set(server, known);
  if (!known.has(user)) {
    await server.createUser(user, role, PASSWORD);
    known.add(user);
  }
  const ui = await open(server, extra);
  const { page } = ui;
  await page.goto(`${server.url}/ui/#/${address}`);
  await page.getByLabel('Username').fill(user);
  await page.getByLabel('Password').fill(PASSWORD);
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('button', { name: 'Log in' }).waitFor({ state: 'detached' });
  return ui;
}

/** Opens a dialog with the button `opener`, fills the fields with the given labels, and submits it. */
export async function submit(page: Page, opener: string, fields: Record<string, string> = {}): Promise<void> {
  await page.getByRole('button', { name: opener, exact: true }).click();
  const dialog = page.getByRole('dialog');
  for (const [label, value] of Object.entries(fields)) {
    await dialog.getByLabel(label, { exact: true }).fill(value);
  }
  await dialog.locator('[type=submit]').click();
  await dialog.waitFor({ state: 'detached' });
}

interface Violation {
  id: string;
  help: string;
  nodes: { html: string; failureSummary?: string }[];
}

/** Asserts that the page has no violations of WCAG 2.2, levels A and AA. */
export async function assertAccessible(page: Page, label = ''): Promise<void> {
  const axe = readFileSync(resolve(root, 'ui/node_modules/axe-core/axe.min.js'), 'utf8');
  await page.evaluate(axe); // runs through the debugger, because the Content Security Policy forbids injected scripts
  const violations = await page.evaluate(async () => {
    const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];
    const { axe: runner } = globalThis as unknown as {
      axe: { run(options: object): Promise<{ violations: Violation[] }> };
    };
    return (await runner.run({ runOnly: { type: 'tag', values: tags } })).violations;
  });
  const messages = violations.flatMap(({ id, help, nodes }) =>
    nodes.slice(0, 4).map((node) => `${label} ${id}: ${help}: ${node.html.slice(0, 160)} ${node.failureSummary}`),
  );
  assert.deepEqual(messages, []);
}
