// A device with real tabs in Chromium, whose network, clock and storage can fail.
// Each device has a proxy of its own, which serves the page and the database at one origin, as a deployment does.
import { once } from 'node:events';
import { createServer, type IncomingMessage, type RequestListener, request as send } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import type { Duplex } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import type { Browser, BrowserContextOptions } from 'playwright-core';
import { PATIENCE_MS } from '../../../tests/it/lib/random.js';
import type { Server } from '../../../tests/it/lib/server.js';
import { bundle } from './browser.js';
import type { PageFaults } from './page_faults.js';

/** `drops responses` affects only writes that contain the word "Message". The page's own files always load. */
export type Network = 'works' | 'refuses requests' | 'drops requests' | 'drops responses' | 'responds with 401';

/** The SDK's data in a browser. Each record of IndexedDB is a pair of a key and a value. */
interface Stored {
  session: object;
  rows: unknown[][];
  writes: unknown[][];
}

const LOGIN_PAGE = '<html><body><h1>401 Authorization Required</h1></body></html>';
let pageFaults: Promise<string> | undefined;

async function startProxy(t: TestContext, server: Server, servePage: RequestListener) {
  const webSockets = new Set<Duplex>();
  const held = new Set<Duplex>();
  let network: Network = 'works';
  /** The requests that the current fault has affected, each as its path and its body. */
  const affected: string[] = [];

  /** Applies a fault that keeps a request from the server. Returns false if there is none. */
  function intercept({ socket }: IncomingMessage, text: string): boolean {
    if (network === 'refuses requests') {
      socket.destroy();
    } else if (network === 'drops requests') {
      held.add(socket);
    } else if (network === 'responds with 401') {
      socket.end(`HTTP/1.1 401 Unauthorized\r\ncontent-type: text/html\r\nconnection: close\r\n\r\n${LOGIN_PAGE}`);
    } else {
      return false;
    }
    affected.push(text);
    return true;
  }

  const http = createServer(async (request, response) => {
    const { url: path, method, headers } = request;
    if (!path!.startsWith('/v1/')) {
      return servePage(request, response);
    }
    const body = await buffer(request).catch(() => undefined);
    const text = `${path} ${body}`;
    if (!body || intercept(request, text)) {
      return;
    }
    const losesResponse = network === 'drops responses' && /Message \d/.test(text);
    const forwarded = send({ host: '127.0.0.1', port: server.port, path, method, headers, agent: false }, (reply) => {
      if (losesResponse) {
        affected.push(text);
        request.socket.destroy();
      } else {
        reply.pipe(response.writeHead(reply.statusCode!, reply.headers));
      }
    });
    forwarded.on('error', () => request.socket.destroy()).end(body);
    response.on('close', () => forwarded.destroy());
  });

  http.on('upgrade', (request: IncomingMessage, near: Duplex) => {
    near.on('error', () => {});
    if (!intercept(request, request.url!)) {
      const far = connect({ port: server.port, host: '127.0.0.1', noDelay: true });
      const headers = Object.entries(request.headers).map(([name, value]) => `${name}: ${value}\r\n`);
      far.write(`GET ${request.url} HTTP/1.1\r\n${headers.join('')}\r\n`);
      far.on('error', () => near.destroy());
      near.on('close', () => far.destroy());
      near.pipe(far).pipe(near);
      webSockets.add(near);
    }
  });
  await once(http.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    [...webSockets, ...held].forEach((socket) => socket.destroy());
    http.close().closeAllConnections();
  });

  /** Changes the network. Every fault also closes the WebSockets. A dropped request never gets a response. */
  function setNetwork(next: Network): void {
    network = next;
    affected.length = 0;
    if (next !== 'works' && next !== 'drops responses') {
      webSockets.forEach((socket) => socket.destroy());
    }
  }
  return { url: `http://127.0.0.1:${(http.address() as AddressInfo).port}`, affected, setNetwork };
}

/** Starts a device without tabs. */
export async function startDevice(
  t: TestContext,
  browser: Browser,
  server: Server,
  servePage: RequestListener,
  screen: BrowserContextOptions = {},
) {
  const proxy = await startProxy(t, server, (request, response) =>
    request.url === '/blank'
      ? response.writeHead(200, { 'content-type': 'text/html' }).end()
      : servePage(request, response),
  );
  const context = await browser.newContext({ viewport: { width: 1040, height: 650 }, ...screen });
  t.after(() => context.close());
  context.setDefaultTimeout(PATIENCE_MS);
  await context.addInitScript(await (pageFaults ??= bundle("import './lib/page_faults.js'", { format: 'iife' })));
  /** The uncaught exceptions of all tabs. */
  const errors: string[] = [];
  context.on('weberror', (event) => errors.push(String(event.error().stack)));

  async function openTab(path = '/') {
    const page = await context.newPage();
    await page.goto(proxy.url + path);
    return page;
  }
  const control = await openTab('/blank'); // has access to the storage while the other tabs are suspended or closed
  const name = `kalamdb ${proxy.url}`;

  return {
    ...proxy,
    context,
    errors,
    openTab,
    /** Replaces the faults, and waits until the tabs see them. */
    async setFaults(faults: PageFaults): Promise<void> {
      const text = JSON.stringify(faults);
      await control.evaluate((value) => localStorage.setItem('faults', value), text);
      for (const page of context.pages()) {
        await page.waitForFunction((value) => localStorage.getItem('faults') === value, text);
      }
    },
    /** Fills the empty storage, and creates the database as version 0.1.0 did. */
    restore: (contents: Stored) =>
      control.evaluate(`new Promise((done) => {
        const { session, rows, writes } = ${JSON.stringify(contents)};
        localStorage.setItem('${name}', JSON.stringify(session));
        const opening = indexedDB.open('${name}', 2);
        opening.onupgradeneeded = () => {
          const queue = opening.result.createObjectStore('writes', { autoIncrement: true });
          writes.forEach(([key, write]) => queue.put({ ...write, createdAt: new Date(write.createdAt) }, key));
          const cache = opening.result.createObjectStore('rows');
          rows.forEach(([key, value]) => cache.put(value, key));
        };
        opening.onsuccess = () => done(opening.result.close());
      })`),
    readSession: async () => JSON.parse((await control.evaluate((key) => localStorage.getItem(key), name)) ?? 'null'),
    /** Returns the values of a store of the SDK's database, as JSON. */
    readStore: (store: 'writes' | 'rows') =>
      control.evaluate<string>(`new Promise((done) => {
        openWithoutFaults('${name}').onsuccess = ({ target: { result: database } }) => {
          database.transaction('${store}').objectStore('${store}').getAll().onsuccess = ({ target }) =>
            done(JSON.stringify(target.result));
          database.close();
        };
      })`),
  };
}

export type Device = Awaited<ReturnType<typeof startDevice>>;
