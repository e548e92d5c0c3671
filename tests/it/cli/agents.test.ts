// Tests `kalam token`, and `kalam mcp`, which bridges MCP between standard input and output and the server.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import '../lib/assert.js';
import type { Client, Row } from '../lib/http.js';
import { Agent, REVISION } from '../lib/mcp.js';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';

let server: Server;
let alice: Client;
before(async () => {
  server = await Server.start();
  await server.root().all("CREATE NAMESPACE app; CREATE TABLE app.notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  alice = await server.createUser('alice');
});
after(() => server.stop());

const kalam = (args: string[], input = '', env: Record<string, string> = {}) =>
  spawnSync(cliBinary, ['-p', String(server.port), ...args], {
    env: cleanEnv(server.dir, env),
    input,
    encoding: 'utf8',
    timeout: PATIENCE_MS,
  });

test('kalam token creates, lists and drops tokens', async () => {
  const created = kalam([
    'token',
    'create',
    "it's",
    '--for',
    'alice',
    '--scope',
    'read',
    '--expires',
    '2d',
    '--namespace',
    'app',
    '--max-reads',
    '7',
  ]);
  assert.match(created.stdout, /^kalam_\w+\n$/, created.stderr);
  const agent = new Agent(() => server.url, created.stdout.trim());
  assert.deepEqual(await agent.rows('SELECT * FROM notes'), []);
  const [listed] = JSON.parse(kalam(['token', 'list', '--for', 'alice', '--json']).stdout) as Row[];
  assert.deepEqual([listed!.name, listed!.scope, Number(listed!.max_reads)], ["it's", 'read', 7]);
  assert.equal(
    await alice.value("SELECT expires_at - created_at BETWEEN '47 hours' AND '49 hours' FROM system.tokens"),
    true,
  );
  assert.equal(kalam(['token', 'drop', "it's", '--for', 'alice']).status, 0);
  assert.equal((await agent.call('schema')).http, 401);
  assert.equal(kalam(['token', 'drop', "it's", '--for', 'alice']).status, 1);
  assert.match(kalam(['token', 'revoke', 'a']).stderr, /create, list or drop/);
  for (const wrong of ['token', 'token drop', 'token list x', 'token list --scope read', '--for a', 'mcp --user a']) {
    assert.equal(kalam(wrong.split(' ')).status, 2, wrong);
  }
});

test('the curl command that token create prints on a terminal works unchanged', () => {
  const shown = spawnSync('script', ['-qec', `${cliBinary} -p ${server.port} token create --for alice`, '/dev/null'], {
    env: cleanEnv(server.dir, { NO_COLOR: '1' }),
    encoding: 'utf8',
  }).stdout.replaceAll('\r', '');
  assert.match(shown, /^The token 'assistant' acts for alice, with the scope read, write, until 20[-\d]+ [:\d]+ UTC\./);
  const configurations = [...shown.matchAll(/^ {2}(\{"mcpServers.*\n.*)/gm)].map(([, text]) => JSON.parse(text!));
  assert.deepEqual(
    configurations.map((c) => c.mcpServers.kalam.url ?? c.mcpServers.kalam.command),
    [`http://localhost:${server.port}/mcp`, 'kalam'],
  );
  assert.match(spawnSync('sh', ['-c', shown.slice(shown.indexOf('curl '))], { encoding: 'utf8' }).stdout, /app\.notes/);
});

interface Message {
  id?: unknown;
  method?: string;
  result?: { protocolVersion?: string; resultType?: string; structuredContent: Row };
  error?: { code: number; message: string };
}

function startBridge(secret: string) {
  const child = spawn(cliBinary, ['mcp', '-p', String(server.port)], {
    env: cleanEnv(server.dir, { KALAMDB_TOKEN: secret }),
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  const received: Message[] = [];
  createInterface(child.stdout).on('line', (line) => received.push(JSON.parse(line)));
  const send = (message: Row) => child.stdin.write(`${JSON.stringify({ jsonrpc: '2.0', ...message })}\n`);
  const waitFor = (is: (m: Message) => boolean) =>
    eventually(() => received.find(is) ?? assert.fail(JSON.stringify(received.at(-1))));
  const request = (id: unknown, method: string, params: Row) => (
    send({ id, method, params }), waitFor((m) => m.id === id)
  );
  return { child, received, send, waitFor, request };
}
const _meta = { 'io.modelcontextprotocol/protocolVersion': REVISION, 'io.modelcontextprotocol/clientCapabilities': {} };

test('mcp: both protocol revisions, concurrent calls, cancellation and a server restart work', async (t) => {
  const agent = await Agent.create(alice, 'pipe', "NAMESPACE = 'app'");
  const { child, received, send, request } = startBridge(agent.secret);
  t.after(() => child.kill());
  const hello = { protocolVersion: '2025-06-18', capabilities: {}, clientInfo: { name: 'test', version: '1' } };
  assert.equal((await request(1, 'initialize', hello)).result!.protocolVersion, '2025-06-18');
  send({ method: 'notifications/initialized' });
  const sql = 'SELECT * FROM notes';
  const first = await request(2, 'tools/call', { name: 'watch', arguments: { sql, seconds: 0 } });
  const { cursor } = first.result!.structuredContent;
  const watch = { name: 'watch', arguments: { sql, since: cursor, seconds: 50 } };
  const waiting = (n: number) =>
    eventually(async () =>
      assert.equal(await alice.value("SELECT count(*) FROM system.calls WHERE error = 'Not finished'"), String(n)),
    );
  send({ id: 'gone', method: 'tools/call', params: watch });
  const stays = request('stays', 'tools/call', watch);
  await waiting(2);
  send({ method: 'notifications/cancelled', params: { requestId: 'gone' } });
  await waiting(1);
  const write = { name: 'write', arguments: { statements: [{ sql: 'INSERT INTO notes VALUES (41)' }], reason: 'why' } };
  assert.equal((await request(3, 'tools/call', { ...write, _meta })).result!.resultType, 'complete');
  assert.match(JSON.stringify((await stays).result!.structuredContent), /41/);
  assert.ok((await request(4, 'tools/call', { name: 'ü\r\nx: y', _meta })).error);
  await server.stop();
  assert.match((await request(5, 'tools/list', {})).error!.message, /cannot connect/);
  await server.start();
  assert.ok((await request(6, 'tools/list', {})).result);
  await alice.ok("DROP TOKEN 'pipe'");
  assert.match((await request(7, 'tools/list', {})).error!.message, /status 401: \w/);
  child.stdin.end();
  assert.deepEqual(await once(child, 'close'), [0, null]);
  assert.deepEqual(received.map((m) => m.id).sort(), [1, 2, 3, 4, 5, 6, 7, 'stays']);
});

test('mcp: subscription events are forwarded as they occur', async (t) => {
  const agent = await Agent.create(alice, 'listens', "NAMESPACE = 'app'");
  const { child, send, waitFor } = startBridge(agent.secret);
  t.after(() => child.kill());
  const notifications = { resourceSubscriptions: ['kalam://live/app.notes'] };
  send({ id: 1, method: 'subscriptions/listen', params: { notifications, _meta } });
  await waitFor((m) => m.method === 'notifications/subscriptions/acknowledged');
  await alice.ok('INSERT INTO app.notes VALUES (42)');
  await waitFor((m) => m.method === 'notifications/resources/updated');
});

test('mcp: an agent token is required, and invalid input lines get JSON-RPC errors', async () => {
  const without = kalam(['mcp']);
  assert.deepEqual([without.status, without.stdout], [1, '']);
  assert.match(without.stderr, /requires an agent token in KALAMDB_TOKEN/);
  const { secret } = await Agent.create(alice, 'lines');
  const input = `nonsense\n\n[]\n${'x'.repeat(65 << 20)}\n{"jsonrpc":"2.0","id":9,"method":"tools/list"}`;
  const responses = kalam(['mcp'], input, { KALAMDB_TOKEN: secret }).stdout.trim().split('\n');
  assert.deepEqual(
    responses.map((line) => JSON.parse(line) as Message).map((m) => m.error?.code ?? m.id),
    [-32700, -32600, -32600, 9],
  );
  assert.ok(!('id' in JSON.parse(responses[0])), 'MCP does not allow a null id');

  const ping = (id: number) => ({ jsonrpc: '2.0', id, method: 'ping' });
  const batches = [[ping(1), ping(2)], [{ jsonrpc: '2.0', method: 'notifications/initialized' }]];
  const { stdout } = kalam(['mcp'], batches.map((batch) => JSON.stringify(batch)).join('\n'), {
    KALAMDB_TOKEN: secret,
  });
  assert.deepEqual(
    JSON.parse(stdout),
    [1, 2].map((id) => ({ jsonrpc: '2.0', id, result: {} })),
  );
});
