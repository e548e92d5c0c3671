// Checks that requests through Node's dispatcher have the same outcomes as those through fetch().
import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type RequestListener, type Server } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { test, type TestContext } from 'node:test';
import { gzipSync } from 'node:zlib';
import { createCertificate } from '../../tests/it/lib/certificate.js';
import { fetchText, type TextRequest } from '../client/src/node_fetch.js';

const DISPATCHER = Symbol.for('undici.globalDispatcher.2');
const REQUEST = { method: 'POST', headers: { authorization: 'Bearer a', 'content-type': 'a/b' }, body: '"é😀"' };
new Headers(); // loads Node's fetch(), which creates the dispatcher

async function listen(t: TestContext, server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}
const serve = async (t: TestContext, listener: RequestListener) => `http://${await listen(t, createServer(listener))}`;

const echo: RequestListener = async (request, response) => {
  const { authorization, 'content-type': type, 'user-agent': agent } = request.headers;
  response.end(JSON.stringify([request.method, request.url, authorization, type, !!agent, await text(request)]));
};

/** Sends a request in both ways, and returns the outcome, which must be the same. */
async function compare(url: string, request: TextRequest = REQUEST) {
  const [ours, standard] = await Promise.all(
    [fetchText, fetch].map(async (send) => {
      try {
        const response = await send(url, request);
        const { ok, status, statusText, headers } = response;
        return { ok, status, statusText, id: headers.get('x-request-id'), text: await response.text() };
      } catch (error) {
        return { failure: (error as { cause?: { code?: string } }).cause?.code ?? 'other' };
      }
    }),
  );
  assert.deepEqual(ours, standard, url);
  return ours!;
}

test('a request uses the global dispatcher, and a replaced fetch() receives it instead', async (t) => {
  const url = await serve(t, echo);
  const { mock } = t.mock.method((globalThis as never)[DISPATCHER] as { dispatch(): void }, 'dispatch');
  assert.ok(!((await fetchText(url, REQUEST)) instanceof Response));
  assert.equal(mock.callCount(), 1);
  t.mock.method(globalThis, 'fetch', async () => new Response('replaced'));
  assert.equal(await (await fetchText(url, REQUEST)).text(), 'replaced');
});

test('responses are read in the same way', async (t) => {
  const long = 'é😀'.repeat(100_000);
  const listeners: RequestListener[] = [
    echo,
    (_, response) => response.writeHead(503, 'Later', { 'X-Request-ID': 'é' }).end(),
    (_, response) => response.writeHead(200, { 'X-Request-ID': ['a', 'b'] }).end(),
    (_, response) => response.writeHead(204).end(),
    (_, response) => response.writeHead(302).end('no location'),
    (_, response) => response.end(long),
    (_, response) => response.end('\ufeff{}'),
    (_, response) => response.writeHead(200, { 'Content-Encoding': 'gzip' }).end(gzipSync(long)),
    (_, response) => response.writeEarlyHints({ link: '</a>; rel=preload' }, () => response.end('after hints')),
  ];
  for (const listener of listeners) {
    assert.ok((await compare(`${await serve(t, listener)}/a b?c=d`)).status);
  }
});

test('redirects are followed, and credentials stay within their origin', async (t) => {
  const other = await serve(t, echo);
  const url = await serve(t, (request, response) => {
    const [, status, target] = request.url!.split('/');
    const location = { same: '/echo', other, loop: request.url, data: 'data:,a' }[target!];
    return location ? response.writeHead(Number(status), { location }).end('moved') : echo(request, response);
  });
  for (const status of [301, 302, 303, 307, 308]) {
    assert.match((await compare(`${url}/${status}/same`)).text!, /Bearer a/);
    assert.doesNotMatch((await compare(`${url}/${status}/other`)).text!, /Bearer a/);
  }
  assert.ok((await compare(`${url}/307/loop`)).failure);
  assert.ok((await compare(`${url}/307/data`)).failure);
});

test("the methods and bytes of a stream's writer are sent and redirected in the same way", async (t) => {
  const url = await serve(t, (request, response) => {
    const status = Number(request.url!.slice(1));
    return status ? response.writeHead(status, { location: '/echo' }).end() : echo(request, response);
  });
  const body = new TextEncoder().encode('not é😀 either').subarray(4, 10);
  assert.ok(!((await fetchText(url, { ...REQUEST, body })) instanceof Response));
  assert.match((await compare(url, { ...REQUEST, body })).text!, /"é😀"/);
  for (const request of [{ body }, { method: 'PUT', body: undefined }, { method: 'DELETE', body: undefined }]) {
    for (const path of ['echo', 301, 302, 303, 307, 308]) {
      assert.ok((await compare(`${url}/${path}`, { ...REQUEST, ...request })).ok);
    }
  }
});

test('failures have the same causes', async (t) => {
  const closed = createServer();
  const address = await listen(t, closed);
  closed.close();
  assert.equal((await compare(`http://${address}`)).failure, 'ECONNREFUSED');

  const { cert, key } = createCertificate();
  const untrusted = await listen(t, createTlsServer({ cert: readFileSync(cert), key: readFileSync(key) }, echo));
  assert.equal((await compare(`https://${untrusted}`)).failure, 'DEPTH_ZERO_SELF_SIGNED_CERT');

  const truncated = await serve(t, (_, response) => response.write('part', () => response.destroy()));
  assert.ok((await compare(truncated)).failure);
  await assert.rejects(fetchText(await serve(t, echo), { ...REQUEST, headers: { authorization: 'a\r\nb: c' } }));
});

test('an abort closes the connection, before or after the headers', async (t) => {
  for (const hasHeaders of [false, true]) {
    const controller = new AbortController();
    let closing: Promise<unknown> | undefined;
    const url = await serve(t, (_, response) => {
      closing = once(response, 'close');
      return hasHeaders ? response.write('part') : controller.abort();
    });
    await assert.rejects(async () => {
      const reading = (await fetchText(url, { ...REQUEST, signal: controller.signal })).text();
      controller.abort();
      await reading;
    });
    await closing;
    assert.deepEqual(getEventListeners(controller.signal, 'abort'), []);
    await assert.rejects(fetchText(url, { ...REQUEST, signal: controller.signal }));
  }
});
