// Shows that a user's unlisted SQL is rejected at every entry point before it is parsed or bound.
//
// The entry points are derived from the API's definitions, so a new one fails this test until it has a probe. The
// probes send text that the parser or binder would reject with its own error, and that the plan cache would count.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { CLOSE, Streams } from '../lib/durable.js';
import { upload, uploadOk } from '../lib/files.js';
import { startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client, Row } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { scrape } from '../lib/metrics.js';
import { shardOf } from '../lib/moves.js';
import { SignIn } from '../lib/oauth.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { authOk, bearer, clientOf, lastToken } from '../lib/signup.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const CONFIG = { 'security.user_statements': 'listed' };
const UNLISTED = /not an allowed statement/;
const source = (path: string) => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');

/** Returns the endpoints and WebSocket messages that have a field for SQL or a fragment of it, with the field's path. */
function deriveEntryPoints(): string[] {
  const definitions = source('api/messages.def');
  const isSql = (name: string) => /(^|_)(sql|script|query|statement|where|filter|condition|expression)$/.test(name);
  const fieldsOf = (type: string): string[] => {
    const body = new RegExp(`^KL_STRUCT\\(${type},(.*?)^KL_END`, 'ms').exec(definitions)?.[1] ?? '';
    return [...body.matchAll(/^KL_(\w+)\((\w+),(?: \w+, (\w+))?/gm)].flatMap(([, kind, name, inner]) =>
      ['OBJECT', 'LIST'].includes(kind) ? fieldsOf(inner).map((field) => `${name}.${field}`) : [name].filter(isSql),
    );
  };
  const found = [...definitions.matchAll(/^KL_(?:ENDPOINT\(\w+, "(.*?)", |FROM_CLIENT\()(\w+)/gm)].flatMap(
    ([, path, type]) => fieldsOf(type).map((field) => `${path ?? type} ${field}`),
  );

  type Operation = { parameters?: { name: string }[]; requestBody?: { content: Row } };
  const paths: Record<string, Record<string, Operation>> = JSON.parse(source('api/openapi.json')).paths;
  for (const [path, operations] of Object.entries(paths)) {
    for (const { parameters = [], requestBody } of Object.values(operations)) {
      found.push(...parameters.filter(({ name }) => isSql(name)).map(({ name }) => `${path} ?${name}`));
      if (requestBody?.content['multipart/form-data']) found.push(`${path} multipart`);
    }
  }
  return found;
}

const post = async (user: Client, ...request: Parameters<Client['post']>) => await (await user.post(...request)).text();

async function subscribe(user: Client, fields: Row): Promise<string> {
  const socket = await Socket.open(user);
  socket.send({ type: 'subscribe', ...fields });
  const reply = await socket.find((m) => m.subscription_id !== undefined);
  await socket.close();
  return JSON.stringify(reply);
}

type Probe = (user: Client, sql: string) => Promise<string>;
const DESCRIBED: Record<string, Probe> = {
  '/v1/api/sql sql': (user, sql) => post(user, '/v1/api/sql', { sql }),
  '/v1/api/sql statements.sql': (user, sql) => post(user, '/v1/api/sql', { statements: [{ sql }] }),
  '/v1/api/sql multipart': async (user, sql) => JSON.stringify(await upload(user, sql, { a: 'text' })),
  '/v1/api/split script': (user, script) => post(user, '/v1/api/split', { script, classify: true }),
  '/v1/api/copy ?sql': (user, sql) => post(user, `/v1/api/copy?sql=${encodeURIComponent(sql)}`, '5\n'),
  'subscribe subscription.sql': (user, sql) => subscribe(user, { subscription: { id: 'a', sql } }),
  'subscribe subscriptions.sql': (user, sql) =>
    subscribe(user, { subscriptions: [{ id: 'a', sql, options: { keep_rows: true, from: '1' } }] }),
};
const OTHERS: Record<string, Probe> = {
  'older path': (user, sql) => post(user, '/api/v1/query', { sql, read_only: true, max_staleness_ms: -1 }),
  'forged continuation': (user, sql) =>
    post(
      user,
      '/v1/api/sql',
      { sql: `SELECT 1; ${sql}`, is_server_sql: true },
      { 'x-kalam-route': '0 0 1 0 0 0 default' },
    ),
  'all tables': (user) => subscribe(user, { userId: user.user }),
};
const TEXTS = [
  'SELECT FROM FROM',
  'SELECT * FROM missing',
  'SELECT * FROM system.cluster',
  "INSERT INTO missing VALUES (FILE('a'))",
  'ALTER TOPIC missing ADD SOURCE missing ON INSERT',
];

/** Creates the user ann, and the schema with its allowed statements. */
async function prepare(server: Server): Promise<Client> {
  await server.root().all(`CREATE NAMESPACE app;
    CREATE USER TABLE notes (id SERIAL PRIMARY KEY, title TEXT, body TEXT, scan FILE, page DOCUMENT, draft DOCUMENT);
    CREATE SHARED TABLE app.guesses (id SERIAL PRIMARY KEY, body TEXT);
    CREATE POLICY everyone ON app.guesses USING (true);
    CREATE FUNCTION guess(code int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
      IF code <> 7 THEN INSERT INTO app.guesses (body) VALUES ('wrong'); END IF;
      RAISE NOTICE 'verdict'; RETURN 'verdict'; END $$;
    ALLOW STATEMENT list AS 'SELECT id FROM notes';
    ALLOW STATEMENT load AS 'COPY notes (body) FROM STDIN';
    ALLOW STATEMENT attach AS $$INSERT INTO notes (scan) VALUES (FILE('a'))$$;
    ALLOW STATEMENT mixed AS $$INSERT INTO notes (body) VALUES ('a'); USE app; INSERT INTO guesses (body) VALUES ('a')$$;
    ALLOW STATEMENT guess AS 'SELECT guess($1) FROM notes';
    ALLOW STATEMENT guess_alone AS 'SELECT guess($1)';
    ALLOW STATEMENT divide WITH (TRANSACTION) AS 'SELECT 1; SELECT guess(1); SELECT 1 / $1::int';
    ALLOW INSERT (id, body), UPDATE (body, page) ON notes;
    ALLOW INSERT (id, body), UPDATE (body) ON app.guesses;
    ALLOW CALL guess (code);
    ALLOW STATEMENT drop_token AS $$DROP TOKEN 'own'$$;
    ALLOW STATEMENT token AS $$CREATE TOKEN 'own' WITH (SCOPE = 'read, write')$$`);
  return await server.createUser('ann');
}

async function checkRejections(user: Client, node: Server, nodes: Server[]): Promise<void> {
  const countLookups = () =>
    Promise.all(
      nodes.map(async (each) => {
        const metrics = await scrape(each.url, bearer(each.root().token));
        return metrics.get('plan_cache_hits_total') + metrics.get('plan_cache_misses_total');
      }),
    );
  const agent = await Agent.create(user, 'own');
  const before = await countLookups();
  for (const [name, probe] of Object.entries({ ...DESCRIBED, ...OTHERS })) {
    for (const sql of TEXTS) {
      assert.match(await probe(user, sql), UNLISTED, `${name}: ${sql}`);
    }
  }
  for (const tool of ['query', 'watch']) {
    await assert.rejects(agent.ok(tool, { sql: 'SELECT id FROM notes' }), /created by a backend/);
  }
  await assert.rejects(Wire.connect(node, { user: user.user, password: PASSWORD }), /42501/);
  await assert.rejects(Wire.connect(node, { user: 'token', password: user.token }), /42501/);
  assert.deepEqual(await countLookups(), before);

  await user.ok('SELECT id FROM notes');
  assert.notDeepEqual(await countLookups(), before);
  await user.ok("DROP TOKEN 'own'");
}

/** Checks that listed requests and the server's own statements work. `id` must be an unused key. */
async function checkPermitted(user: Client, id: number): Promise<void> {
  await uploadOk(user, "INSERT INTO notes (scan) VALUES (FILE('a'))", { a: 'text' });
  await user.all("INSERT INTO notes (body) VALUES ('a'); USE app; INSERT INTO guesses (body) VALUES ('a')");
  assert.match(await DESCRIBED['/v1/api/copy ?sql'](user, 'COPY notes (body) FROM STDIN'), /success/);
  assert.match(await DESCRIBED['subscribe subscription.sql'](user, 'SELECT id FROM notes'), /subscription_ack/);

  const streams = new Streams(user, user.token);
  for (const table of ['default.notes', 'app.guesses']) {
    await streams.create(`into/${table}/body/${id}`, 'a');
    await streams.append(`into/${table}/body/${id}`, 'b', CLOSE);
  }
  const unlisted = await streams.fetch('PUT', `into/default.notes/title/${id}`, 'a', CLOSE);
  assert.match(await unlisted.text(), UNLISTED);
  const document = `_documents/default.notes/page/${id}`;
  assert.ok((await streams.fetch('POST', document, 'text')).ok);
  assert.match(await streams.read(document), /text/);
  const withText = await streams.fetch('POST', `${document}?text_column=title&text_bytes=1`, 'text');
  assert.match(await withText.text(), UNLISTED);
  assert.match(await (await streams.fetch('POST', document.replace('page', 'draft'), 'text')).text(), UNLISTED);

  const divide = (by: number) =>
    post(user, '/v1/api/sql', {
      sql: 'SELECT 1; SELECT guess(1); SELECT 1 / $1::int',
      params: [by],
      transaction: true,
    });
  assert.match(await divide(1), /verdict/);
  assert.doesNotMatch(await divide(0), /verdict/);

  assert.equal(await user.value('SELECT guess(code => $1) r', [1]), 'verdict');

  // The right code writes nothing. If it succeeded where writes are impossible, wrong codes would not be counted.
  for (const sql of ['SELECT guess($1)', 'SELECT guess($1) FROM notes', 'SELECT * FROM guess(code => $1)']) {
    assert.match(await post(user, '/v1/api/sql', { sql, params: [7], read_only: true }), /"status":"error"/);
    assert.match(await subscribe(user, { subscription: { id: 'a', sql, params: [7], options: {} } }), /"type":"error"/);
  }
}

/** Checks that the URLs that name a table fail alike for missing tables and columns, and for inaccessible ones. */
async function checkHiddenSchema(root: Client, user: Client): Promise<void> {
  await root.all(`CREATE NAMESPACE vault;
    CREATE SHARED TABLE vault.closed (id INT PRIMARY KEY, body TEXT, page DOCUMENT, scan FILE);
    REVOKE ALL ON vault.closed FROM PUBLIC;
    CREATE SHARED TABLE vault.empty (id INT PRIMARY KEY, body TEXT, page DOCUMENT, scan FILE);
    CREATE USER TABLE vault.own (id UUID PRIMARY KEY, body INT);
    CREATE STREAM TABLE vault.events (id INT PRIMARY KEY, body TEXT) WITH (TTL_SECONDS = 60)`);
  const tables = ['vault.closed', 'vault.empty', 'vault.own', 'vault.events', 'system.users', 'vault.no', 'no.no'];
  const requests = [
    'PUT streams/into/$/body/1',
    'POST streams/into/$/body/1',
    'GET streams/into/$/body/1',
    'GET streams/into/$/body/1?writer=root',
    'DELETE streams/into/$/body/1',
    'GET streams/_documents/$/page/1',
    'PUT streams/_documents/$/page/1',
    'POST streams/_documents/$/page/1',
    'GET files/$/f0001/1-a.txt',
    'GET files/$/f0001/1-a.txt?user_id=root',
  ];
  for (const [method, path] of requests.map((request) => request.split(' '))) {
    const responses = new Set<string>();
    for (const table of tables) {
      const name = path.startsWith('files') ? table.replace('.', '/') : table;
      const reply = await fetch(`${user.url}/v1/${path.replace('$', name)}`, {
        method,
        headers: { authorization: `Bearer ${user.token}`, 'content-type': 'application/octet-stream' },
        body: method.startsWith('P') ? 'a' : undefined,
      });
      const text = (await reply.text()).replaceAll(name, '$').replace(/"(request_id|took)":[^,}]*/g, '');
      responses.add(`${reply.status} ${text}`);
    }
    assert.equal(responses.size, 1, [`${method} ${path}`, ...responses].join('\n'));
  }
}

async function checkBackendAgent(root: Client, node: Server, name: string): Promise<void> {
  const [{ secret }] = await root.objects(`CREATE TOKEN '${name}' FOR USER 'ann' WITH (SCOPE = 'read, write:shared')`);
  const agent = new Agent(() => node.url, secret as string);
  await agent.write("INSERT INTO app.guesses (body) VALUES ('agent')");
  await agent.ok('watch', { sql: 'SELECT body FROM notes', seconds: 0 });
}

test('every entry point in the definitions of the API has a probe', () => {
  assert.deepEqual(deriveEntryPoints().sort(), Object.keys(DESCRIBED).sort());
});

test('a single server matches or rejects each entry point', { singleGroup: 'server internals' }, async (t) => {
  const server = await Server.start({ config: { ...CONFIG, 'auth.allow_signup': true } });
  t.after(() => server.stop());
  const ann = await prepare(server);
  await checkRejections(ann, server, [server]);
  await checkPermitted(ann, 100);
  await checkHiddenSchema(server.root(), ann);

  await checkBackendAgent(server.root(), server, 'backend');
  const signIn = await SignIn.begin(server.url);
  await signIn.allow('ann');
  assert.match((await signIn.exchange()).error_description!, /created by a backend/);

  const [email, password] = ['bob@example.org', `${PASSWORD}2`];
  await server.root().ok('CREATE SHARED TABLE app.profiles (id UUID PRIMARY KEY REFERENCES auth.users)');
  await authOk(server, 'signup', { email });
  const first = await authOk(server, 'confirm', { token: await lastToken(server, email), password: PASSWORD });
  const change = { old_password: PASSWORD, new_password: password };
  const second = await authOk(server, 'password', change, bearer(first.access_token));
  await clientOf(server, second).fail('SELECT 1', 'PERMISSION_DENIED', UNLISTED);
  await authOk(server, 'delete', { password }, bearer(second.access_token));
});

test('followers and other Raft groups match or reject each entry point', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([2, 2], CONFIG);
  t.after(() => stopGroups(cluster));
  const nodes = cluster.groups.flat();
  const root = nodes[0].root();
  const ann = await prepare(nodes[0]);
  const shard = await shardOf(root, 'ann');
  await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  await eventually(async () => {
    const moved = `SELECT group_id = 1 AND state = 'active' FROM system.shards WHERE shard_id = ${shard}`;
    for (const node of nodes) assert.equal(await node.root().value(moved), true);
  });

  for (const [i, node] of nodes.entries()) {
    const user = through(node, ann);
    await checkRejections(user, node, nodes);
    await checkPermitted(user, 100 + i);
    await checkBackendAgent(root, node, `backend${i}`);

    await node.root().ok("ALLOW STATEMENT late AS 'SELECT 5'");
    await user.ok('SELECT 5');
    await root.ok('DROP ALLOWED STATEMENT late');
    await user.fail('SELECT 5', 'PERMISSION_DENIED', UNLISTED);
    for (const table of ['notes', 'app.guesses']) {
      await node.root().ok(`ALLOW DELETE ON ${table}`);
      await user.ok(`DELETE FROM ${table} WHERE id = $1`, [100 + i]);
      await root.ok(`DISALLOW DELETE ON ${table}`);
      await user.fail(`DELETE FROM ${table} WHERE id = $1`, 'PERMISSION_DENIED', UNLISTED);
    }
  }
  assert.equal(Number(await root.value('SELECT count(DISTINCT node_id) FROM system.unlisted_statements')), 4);
});
