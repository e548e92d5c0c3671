// Starts a headless Chromium, and serves test pages with a strict Content-Security-Policy.
import { existsSync, readFileSync } from 'node:fs';
import { createServer, type RequestListener, type Server as HttpServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join, resolve } from 'node:path';
import { build, type BuildOptions } from 'esbuild';
import { chromium, type Browser, type Page } from 'playwright-core';
import { PATIENCE_MS } from '../../../tests/it/lib/random.js';

const root = resolve(import.meta.dirname, '../../..');

// Returns the path of Chromium. Prefers the headless shell, which starts much faster than the full browser.
function findChromium(): string {
  const names = ['chromium-headless-shell', 'chromium', 'chromium-browser', 'google-chrome'];
  const dirs = (process.env.PATH ?? '').split(':');
  const path = names.flatMap((name) => dirs.map((dir) => join(dir, name))).find((file) => existsSync(file));
  if (path === undefined) {
    throw new Error(`the browser tests need one of these programs on PATH: ${names.join(', ')}`);
  }
  return path;
}

/** Returns the options that start the program at `executablePath` without any background activity. */
export function launchOptions(executablePath = findChromium()) {
  const quiet = [
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-domain-reliability',
    '--disable-sync',
    '--no-first-run',
    '--no-pings',
    '--disable-gpu',
  ];
  const args = process.getuid?.() === 0 ? [...quiet, '--no-sandbox'] : quiet;
  return { executablePath, headless: true, args, timeout: PATIENCE_MS };
}

/** Starts a browser whose pages wait for up to PATIENCE_MS. */
export async function openBrowser(): Promise<Browser> {
  const browser = await chromium.launch(launchOptions());
  const newContext = browser.newContext.bind(browser); // newPage() calls it too
  browser.newContext = async (options) => {
    const context = await newContext(options);
    context.setDefaultTimeout(PATIENCE_MS);
    return context;
  };
  return browser;
}

/** Bundles TypeScript code into one script. Imports of the SDK resolve to its source files. */
export async function bundle(code: string, options: BuildOptions = {}): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents: code, loader: 'tsx', resolveDir: join(root, 'sdk/test') },
    bundle: true,
    write: false,
    format: 'esm',
    target: 'es2022',
    jsx: 'automatic',
    logLevel: 'error',
    ...options,
  });
  return outputFiles![0]!.text;
}

/** Bundles a project's page with the SDK's sources, and returns a handler that serves it. */
export async function buildPage(dir: string, { env = {}, packages = root } = {}): Promise<RequestListener> {
  const { outputFiles } = await build({
    entryPoints: ['main.tsx', 'style.css'].map((name) => join(dir, 'web/src', name)),
    bundle: true,
    tsconfig: join(root, 'tsconfig.json'),
    nodePaths: [join(packages, 'node_modules')],
    alias: { react: join(packages, 'node_modules/react') }, // the page and the SDK must use the same copy
    define: { 'import.meta.env': JSON.stringify(env) },
    jsx: 'automatic',
    loader: { '.woff2': 'empty', '.woff': 'empty', '.ttf': 'empty' }, // the fonts of formulas
    outdir: dir,
    write: false,
  });
  // A style sheet that the script imports is a separate output.
  const styles = outputFiles.filter(({ path }) => path.endsWith('.css')).map(({ text }) => text);
  const files: Record<string, string[]> = {
    '/src/main.tsx': ['text/javascript', outputFiles[0].text],
    '/src/style.css': ['text/css', styles.join('\n')],
  };
  return (request, response) => {
    const [type, text] = files[request.url!] ?? ['text/html', readFileSync(join(dir, 'web/index.html'), 'utf8')];
    response.writeHead(200, { 'content-type': type }).end(text);
  };
}

const types: Record<string, string> = { html: 'text/html', js: 'text/javascript', css: 'text/css' };

/** Serves `files` by path. Its policy allows only the site's own scripts and styles, and connections to `server`. */
export class Site {
  /** Uncaught exceptions and console errors of the opened pages, including Content-Security-Policy violations. */
  readonly errors: string[] = [];
  private constructor(private readonly http: HttpServer) {}

  static async start(files: Record<string, string>, server: string): Promise<Site> {
    const policy =
      `default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; ` +
      `connect-src 'self' ${server} ${server.replace('http', 'ws')}; base-uri 'none'; form-action 'none'; ` +
      `require-trusted-types-for 'script'`;
    const http = createServer((request, response) => {
      const path = new URL(request.url!, 'http://x').pathname;
      const name = path === '/' ? '/index.html' : path;
      const file = files[name.slice(1)];
      const type = `${types[name.split('.').at(-1)!]}; charset=utf-8`;
      let status = 200;
      if (file === undefined) {
        status = name === '/favicon.ico' ? 204 : 404;
      }
      response.writeHead(status, { 'content-type': type, 'content-security-policy': policy });
      response.end(file);
    });
    await new Promise<void>((done) => http.listen(0, '127.0.0.1', done));
    return new Site(http);
  }

  get url(): string {
    return `http://127.0.0.1:${(this.http.address() as AddressInfo).port}`;
  }

  async open(browser: Browser, query = ''): Promise<Page> {
    const page = await (await browser.newContext()).newPage();
    page.on('pageerror', (error) => this.errors.push(String(error)));
    page.on('console', (message) => void (message.type() === 'error' && this.errors.push(message.text())));
    await page.goto(`${this.url}/${query}`);
    return page;
  }

  stop(): void {
    this.http.closeAllConnections();
    this.http.close();
  }
}
