// Checks that the old and new official TypeScript MCP clients can sign in with OAuth given only the server's URL, and
// can connect through `kalam mcp`.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import '../it/lib/assert.js';
import { Agent } from '../it/lib/mcp.js';
import { REDIRECT_URI, allow } from '../it/lib/oauth.js';
import { Server, cliBinary } from '../it/lib/server.js';
import { installed, missing } from './example.js';

const load = createRequire(installed('mcp', 'package.json'));
const eras = [
  { name: 'new', modules: ['client', 'client/stdio'], options: { versionNegotiation: { mode: 'auto' } } },
  { name: 'old', modules: ['index', 'streamableHttp', 'stdio'].map((m) => `sdk/client/${m}.js`), options: {} },
];

/**
 * Returns an OAuthClientProvider that stores its state in memory, and records the authorization URL instead of opening
 * a browser.
 */
function newProvider() {
  const stored: Record<string, unknown> = {};
  const keep = (name: string) => (value: unknown) => void (stored[name] = value);
  return {
    stored,
    redirectUrl: REDIRECT_URI,
    clientMetadata: {
      client_name: 'Official',
      redirect_uris: [REDIRECT_URI],
      token_endpoint_auth_method: 'client_secret_post',
      grant_types: ['authorization_code', 'refresh_token'],
    },
    clientInformation: () => stored.client,
    saveClientInformation: keep('client'),
    tokens: () => stored.tokens,
    saveTokens: keep('tokens'),
    codeVerifier: () => stored.verifier,
    saveCodeVerifier: keep('verifier'),
    discoveryState: () => stored.discovery,
    saveDiscoveryState: keep('discovery'),
    redirectToAuthorization: keep('page'),
  };
}

for (const { name, modules, options } of eras) {
  test(`the ${name} MCP client works with OAuth and with kalam mcp`, { skip: missing('mcp') }, async (t) => {
    const sdk = Object.assign({}, ...modules.map((m) => load(`@modelcontextprotocol/${m}`)));
    const server = await Server.start();
    const clients: { close(): Promise<void> }[] = [];
    t.after(async () => {
      await Promise.all(clients.map((c) => c.close()));
      await server.stop();
    });
    await server.root().ok("CREATE TABLE notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    const alice = await server.createUser('alice');
    const authProvider = newProvider();
    const overHttp = () => new sdk.StreamableHTTPClientTransport(new URL(`${server.url}/mcp`), { authProvider });
    const connect = async (transport: unknown) => {
      const client = new sdk.Client({ name: 'test', version: '1' }, options);
      clients.push(client);
      await client.connect(transport);
      return client;
    };
    const signIn = async (boxes: string[]) => {
      const { searchParams } = await allow(authProvider.stored.page as URL, 'alice', boxes);
      await overHttp().finishAuth(name === 'new' ? searchParams : searchParams.get('code'));
      authProvider.stored.page = undefined;
      return await connect(overHttp());
    };
    const query = { name: 'query', arguments: { sql: 'SELECT id FROM notes' } };
    const statements = [{ sql: 'INSERT INTO notes VALUES (7)' }];
    const write = { name: 'write', arguments: { statements, reason: 'why' } };

    await assert.rejects(connect(overHttp()));
    const reader = await signIn([]);
    assert.deepEqual((await reader.callTool(query)).structuredContent.rows, []);
    await assert.rejects(reader.callTool(write), 'a 403 response must start a new authorization');
    const writer = await signIn(['write']);
    assert.equal((await writer.callTool(write)).structuredContent.rows, 1);
    assert.deepEqual(await alice.rows('SELECT scope FROM system.tokens ORDER BY created_at'), [
      ['read'],
      ['read, write'],
    ]);

    const env = { KALAMDB_TOKEN: (await Agent.create(alice)).secret, KALAMDB_URL: server.url };
    const piped = await connect(new sdk.StdioClientTransport({ command: cliBinary, args: ['mcp'], env }));
    assert.deepEqual((await piped.callTool(query)).structuredContent.rows, [[7]]);
    assert.equal(piped.getProtocolEra?.(), name === 'new' ? 'modern' : undefined);
  });
}
