// Tests api/messages.def: the files generated from it are up to date, and docs/wire.md has an example of each message
// that matches the server's actual response.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { generated, isStale, readMessages } from '../../scripts/messages.js';
import { assertAnswerDescribed, assertDescribed, isDescribed } from './lib/described.js';
import type { Client } from './lib/http.js';
import { FakeProvider } from './lib/providers.js';
import { eventually } from './lib/random.js';
import { Server } from './lib/server.js';
import { lastToken } from './lib/signup.js';
import { Socket } from './lib/ws.js';

const all = readMessages();
const read = (path: string) => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8');
const blocks = (path: string, kind: string) =>
  [...read(path).matchAll(new RegExp(`^\`\`\`${kind}\\n([\\s\\S]*?)\\n\`\`\``, 'gm'))].map((m) => m[1]!);

let server: Server;
let root: Client;
before(async () => {
  const google = await FakeProvider.start();
  // The nonce is the one in the documented example.
  const id_token = google.token('1089347', { nonce: 'E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM' });
  google.discovery = { authorization_endpoint: `${google.issuer}/page`, token_endpoint: `${google.issuer}/token` };
  google.intercept = (req, res) => req.url === '/token' && Boolean(res.end(JSON.stringify({ id_token })));
  server = await Server.start({
    config: {
      'auth.allow_signup': true, 'auth.allow_anonymous': true, ...google.settings('google', { client_id: 'app' }),
    },
  });
  root = server.root();
  const statements = (text: string) => text.split('\n').filter((line) => !line.startsWith('\\')).join('\n');
  for (const text of blocks('README.md', 'sql')) {
    await root.all(statements(text));
  }
});
after(async () => {
  await server.stop();
});

test('the SDK types and the reference are up to date with api/messages.def', () => {
  assert.deepEqual(generated().filter(isStale).map((file) => file.path), [], 'run scripts/messages.ts');
});

// assertAlike requires the same fields with values of the same types. For the fields listed here, the text must also be
// equal, up to an ellipsis in the example.
const words = ['type', 'change_type', 'status', 'code', 'sqlstate', 'error', 'message', 'hint', 'details', 'table'];
function assertAlike(example: unknown, real: unknown, at: string): void {
  if (example === null || real === null) {
    return;
  }
  assert.equal(typeof real, typeof example, at);
  assert.equal(Array.isArray(real), Array.isArray(example), at);
  if (Array.isArray(example) && Array.isArray(real)) {
    assert.equal(real.length > 0, example.length > 0, `${at}: ${JSON.stringify(real).slice(0, 200)}`);
    if (example.length > 0) {
      assertAlike(example[0], real[0], `${at}[0]`);
    }
  } else if (typeof example === 'object') {
    assert.deepEqual(Object.keys(real as object), Object.keys(example as object), at);
    Object.entries(example as object).forEach(([key, value]) =>
      assertAlike(value, (real as Record<string, unknown>)[key], `${at}.${key}`));
  } else if (typeof example === 'string' && words.includes(at.slice(at.lastIndexOf('.') + 1))) {
    const [beginning, more] = example.split('…') as [string, string?];
    assert.equal(more === undefined ? real : (real as string).slice(0, beginning.length), beginning, at);
  }
}

test('the documented HTTP examples match the responses of the server', async () => {
  const shown = new Set<string>();
  let tokens = { access_token: '', refresh_token: '' };
  for (const block of blocks('docs/wire.md', 'http')) {
    const [, method, path, body, status, answer] = /^(\S+) (\S+)\n([\s\S]*?)\n?(\d{3})\n([\s\S]*)$/.exec(block)!;
    const own = path!.startsWith('/v1/api/auth/') && !path!.endsWith('/code');
    const sessionToken = path!.endsWith('/refresh') ? tokens.refresh_token : tokens.access_token;
    const token = own ? sessionToken : root.token;
    const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) };
    const endpoint = path!.split('?')[0]!;
    const request = all.endpoints.find((e) => e.method === method && e.path === endpoint)?.request;
    if (request) {
      assertDescribed(JSON.parse(body!), request);
    }
    const sent = body!.startsWith('{"token":"…"')
      ? body!.replace('…', await lastToken(server, 'ada@example.org')) : body!;
    const reply = await fetch(server.url + path, { method, headers, ...(sent.trim() && { body: sent }) });
    const real = await reply.json() as typeof tokens;
    assert.equal(reply.status, Number(status), `${block}\n${JSON.stringify(real)}`);
    assertAnswerDescribed(method!, endpoint, reply.status, real);
    assertAlike(JSON.parse(answer!), real, `${method} ${path}`);
    tokens = real.access_token ? real : tokens;
    shown.add(`${method} ${endpoint}`);
  }
  assert.deepEqual(all.endpoints.map((e) => `${e.method} ${e.path}`).filter((e) => !shown.has(e)), [], 'no example');
});

test('the OpenAPI document lists every route with its authentication and response statuses', async () => {
  type Parameter = { name: string; in: string; required: boolean };
  type Operation = { security?: unknown[]; parameters?: Parameter[]; responses: Record<string, unknown> };
  const text = await (await fetch(`${server.url}/openapi.json`)).text();
  const all = JSON.parse(text) as { paths: Record<string, Record<string, Operation>> };
  for (const [, ref] of text.matchAll(/"\$ref": "#\/([^"]+)"/g)) {
    assert.ok(ref!.split('/').reduce((at, name) => at?.[name] as never, all as Record<string, unknown>), ref);
  }
  const described = Object.entries(all.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ method: method.toUpperCase(), path, operation })));
  for (const { method, path, operation } of described) {
    const query = operation.parameters?.filter((p) => p.in === 'query' && p.required).map((p) => `${p.name}=1`) ?? [];
    const reply = await fetch(`${server.url}${path.replace(/\{\w+\}/g, 'x')}?${query.join('&')}`, { method });
    const what = `${method} ${path}: ${reply.status} ${await reply.text()}`;
    // /metrics needs no login from the local machine.
    assert.equal(reply.status === 401, !operation.security && path !== '/metrics', what);
    assert.ok(reply.status in operation.responses, what);
  }
  const routes = [...read('src/net/routes.c').matchAll(/\{"([^"]+)", (\w+), (\w+),/g)]
    .map(([, path, method, run]) => ({ path: path!, method, run }))
    .filter(({ run }) => !/^kl_net__(oauth_|mcp)/.test(run!)); // OAuth and MCP have their own specifications.
  assert.ok(routes.length > 20);
  const isAnswered = (route: typeof routes[0]) => described.some(({ method, path }) => method === route.method &&
    (path === route.path || (/.\/$/.test(route.path) && path.startsWith(route.path))));
  const missing = routes.filter(({ run }) => !routes.some((route) => route.run === run && isAnswered(route)));
  assert.deepEqual([...new Set(missing.map(({ run }) => run))], ['kl_net__ui'], 'older paths may be missing');
});

test('the documented WebSocket examples match the messages of the server', async () => {
  const shown: unknown[] = [];
  for (const block of blocks('docs/wire.md', 'websocket')) {
    const socket = await Socket.open(root, { header: false, path: '/v1/ws' });
    let heard = 0;
    for (const [, who, text] of block.matchAll(/^(client|server|sql): +([\s\S]*?)(?=\n\w|$(?![\s\S]))/gm)) {
      if (who === 'sql') {
        await root.ok(text!);
        continue;
      }
      const example = JSON.parse(text!) as { type: string; token?: string };
      shown.push(example);
      if (who === 'client') {
        assertDescribed(example, 'ClientMessage');
        socket.send({ ...example, ...(example.token?.endsWith('…') && { token: root.token }) });
      } else {
        await eventually(() => assert.ok(socket.messages.length > heard, `a message like ${text}`));
        assertAlike(example, socket.messages[heard++], example.type);
      }
    }
    await socket.close();
    assert.equal(socket.messages.length, heard, JSON.stringify(socket.messages.slice(heard)));
  }
  const missing = [...all.fromClient, ...all.fromServer].filter((type) => !shown.some((m) => isDescribed(m, type)));
  assert.deepEqual(missing, ['Moving'], 'only the shutdown message may lack an example');
  const fields = all.types.flatMap((t) => (t.kind === 'struct' ? t.fields : []));
  const events = fields.filter((f) => f.name === 'change_type');
  const told = shown.map((m) => JSON.stringify((m as { change_type?: string }).change_type));
  assert.deepEqual(events.map((f) => f.type).filter((type) => !told.includes(type)), [], 'no example');
});
