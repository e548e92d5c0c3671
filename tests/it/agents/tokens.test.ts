// Tests agent tokens: who may create them, which endpoints accept them, what revokes them, and what each scope allows.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request } from 'node:http';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, startCluster } from '../lib/cluster.js';
import { filesWith } from '../lib/files.js';
import { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server, makeTempDir } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const clock = adjustableClock();
let server: Server, root: Client, ann: Client, bob: Client, dora: Client, acme: Client;
before(async () => {
  server = await Server.start({ env: clock.env, config: { 'auth.allow_signup': true } });
  root = server.root();
  [ann, bob, dora] = await Promise.all(
    [
      ['ann', 'user'],
      ['bob', 'user'],
      ['dora', 'dba'],
    ].map(([name, role]) => server.createUser(name, role)),
  );
  await root.all(`CREATE USER 'acme' WITH PASSWORD 'Long-Enough-7!' ROLE 'service' FOR 'a%';
    CREATE NAMESPACE app;
    CREATE TABLE app.notes (id SERIAL PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE TABLE app.closed (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'SHARED');
    CREATE TABLE app.board (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'SHARED');
    CREATE POLICY everybody ON app.board USING (TRUE);
    CREATE TOPIC app.events; ALTER TOPIC app.events ADD SOURCE app.notes ON INSERT`);
  acme = await server.login('acme');
});
after(async () => await server.stop());

const status = async (agent: Agent) => (await agent.call('query', { sql: 'SELECT 1' })).http;
const writeError = (agent: Agent, sql: string) => agent.fails('write', { statements: [{ sql }], reason: 'a test' });
const names = async (client: Client, where = 'TRUE') =>
  (await client.rows(`SELECT name FROM system.tokens WHERE ${where} ORDER BY created_at`)).flat();

test('a token acts as its user in its namespace, and is listed only for that user and administrators', async () => {
  const [token] = await ann.objects('CREATE TOKEN $1 WITH (NAMESPACE = app, MAX_READS = $2)', ['first', 77]);
  assert.deepEqual([token.user_id, token.name, token.scope], ['ann', 'first', 'read, write']);
  assert.match(token.secret as string, /^kalam_[0-9a-f]{80}$/);
  const listed = async () => (await ann.objects("SELECT * FROM system.tokens WHERE name = 'first'"))[0];
  const { created_at, expires_at, ...rest } = await listed();
  assert.deepEqual(rest, {
    token_id: token.token_id,
    user_id: 'ann',
    name: 'first',
    scope: 'read, write',
    namespace_id: 'app',
    is_restricted: true,
    max_reads: '77',
    max_writes: '10000',
    created_by: 'ann',
    used_at: null,
    kept_at: null,
  });
  assert.equal(Math.round(((expires_at as number) - (created_at as number)) / 86400e6), 90);
  assert.deepEqual([await names(bob), await names(acme), await names(dora)], [[], [], ['first']]);

  const agent = new Agent(() => server.url, token.secret as string);
  assert.deepEqual(await agent.rows("SELECT CURRENT_USER, auth.jwt() ->> 'token_id', count(*) FROM notes"), [
    ['ann', token.token_id, 0],
  ]);
  await ann.all("ALTER TOKEN 'first' SET (MAX_READS = NULL, MAX_WRITES = 5); ALTER TOKEN first KEEP CHANGES");
  const now = await listed();
  assert.deepEqual([now.max_reads, now.max_writes], [null, '5']);
  assert.ok((now.used_at as number) >= (created_at as number) && (now.kept_at as number) > (created_at as number));
  await ann.all("ALTER TOKEN first KEEP CHANGES UNTIL '1 hour ago'");
  assert.equal((await listed()).kept_at, now.kept_at, 'kept_at never moves backward');
  await ann.all("ALTER TOKEN first KEEP CHANGES UNTIL TIMESTAMP '2999-01-01'");
  assert.ok(((await listed()).kept_at as number) < (now.kept_at as number) + 3600e6, 'kept_at is never in the future');

  await server.restart();
  assert.equal(await status(agent), 200);
  const wrong = `${agent.secret.slice(0, -1)}${agent.secret.endsWith('0') ? 1 : 0}`;
  for (const secret of [wrong, agent.secret.slice(0, -1), 'kalam_', ann.token]) {
    assert.equal(await status(new Agent(() => server.url, secret)), 401);
  }
  assert.equal(await ann.message('DROP TOKEN $1', [agent.secret]), "Token 'first' dropped");
  assert.equal(await status(agent), 401);
  assert.deepEqual(
    filesWith(server.dir, (bytes) => bytes.includes(agent.secret.slice(22))),
    [],
  );
  const audited = await root.rows('SELECT action FROM system.audit_log WHERE target = $1', [`token:${token.token_id}`]);
  assert.deepEqual(audited.flat(), ['CREATE_TOKEN', ...Array<string>(4).fill('ALTER_TOKEN'), 'DROP_TOKEN']);
});

test('invalid token statements fail with specific errors', async () => {
  await ann.ok("CREATE TOKEN 'twice'");
  for (const [sql, message] of [
    ["CREATE TOKEN 'twice'", /already exists/],
    ["CREATE TOKEN ''", /1 to 64 bytes/],
    ["CREATE TOKEN '0123456789abcdef'", /mistaken for a token ID/],
    ["CREATE TOKEN 'a' WITH (SCOPE = 'read-only')", /unknown scope "read-only"/],
    ["CREATE TOKEN 'a' WITH (SCOPE = 'write')", /must include "read"/],
    ["CREATE TOKEN 'a' WITH (SCOPE = 'read, define')", /cannot have more privileges than its user/],
    ["CREATE TOKEN 'a' WITH (SCOPE = 'read', SCOPE = 'read, write')", /specified twice/],
    ["CREATE TOKEN 'a' WITH (READ_ONLY = TRUE)", /unknown token option; expected SCOPE/],
    ["CREATE TOKEN 'a' WITH (MAX_WRITES = 0)", /from 1 to/],
    ["CREATE TOKEN 'a' WITH (EXPIRES = '-1 day')", /EXPIRES must be a duration/],
    ["CREATE TOKEN 'a' WITH (EXPIRES = '30')", /EXPIRES must be a duration/],
    ["CREATE TOKEN 'a' WITH (EXPIRES = 'never')", /must expire within 366 days/],
    ["CREATE TOKEN 'a' WITH (NAMESPACE = 'nowhere')", /does not exist/],
    ["ALTER TOKEN 'twice' SET (SCOPE = 'read, write:shared')", /create a new token/],
    ["DROP TOKEN 'a'", /has no token "a"/],
    ["BEGIN; CREATE TOKEN 'a'; COMMIT", /not allowed in a transaction/],
  ] as const) {
    await ann.fail(sql, undefined, message);
  }
  assert.match(await ann.message("DROP TOKEN IF EXISTS 'a'"), /skipped/);
  // CREATE TOKEN is rejected with an idempotency key, because the stored response would contain the token's secret.
  assert.equal((await ann.post('/v1/api/sql', { sql: "CREATE TOKEN 'a'" }, { 'idempotency-key': 'k' })).status, 400);
  assert.deepEqual(await names(ann), ['twice']);
});

test('errors for common syntax mistakes show the correct statement', async () => {
  await root.ok("CREATE TOKEN 'guess' FOR USER 'bob'");
  for (const [sql, help] of [
    ['SHOW TOKENS', /FROM system\.tokens/],
    ['show changes', /FROM system\.changes/],
    ["DROP TOKEN 'guess'", /add FOR USER/],
    ["CREATE TOKEN 'a' FOR USER 'nobody'", /^User 'nobody' not found/],
    ["ALTER TABLE app.notes SET HISTORY = '7 days'", /SET \(HISTORY = /],
    ['CREATE TOPIC app.due AS SELECT id FROM app.notes', /CREATE TOPIC app\.due \[PARTITIONS/],
  ] as const) {
    const { message, hint } = await root.fail(sql);
    assert.match(`${message} ${hint}`, help);
  }
  await root.ok("DROP TOKEN 'guess' FOR USER 'bob'");
});

test("managing another user's tokens requires the right to act as that user", async () => {
  const [{ token_id }] = await acme.objects("CREATE TOKEN 'given' FOR USER 'ann' WITH (EXPIRES = 'never')");
  assert.deepEqual(await ann.rows("SELECT created_by, expires_at FROM system.tokens WHERE name = 'given'"), [
    ['acme', null],
  ]);
  for (const [client, target] of [
    [bob, 'ann'],
    [bob, 'nobody'],
    [acme, 'bob'],
    [acme, 'dora'],
    [dora, 'root'],
  ] as const) {
    for (const sql of [
      "CREATE TOKEN 'x' FOR USER $1",
      "DROP TOKEN 'given' FOR USER $1",
      "ALTER TOKEN 'given' FOR USER $1 KEEP CHANGES",
    ]) {
      await client.fail(sql, 'PERMISSION_DENIED', undefined, [target]);
    }
  }
  await bob.fail(`DROP TOKEN '${token_id}'`, undefined, /has no token/);
  assert.equal(await dora.message(`DROP TOKEN '${token_id}'`), "Token 'given' dropped");
});

test('all other endpoints reject an agent token and name the endpoints that accept it', async () => {
  const wire = await Wire.connect(server, { user: 'dora' });
  const secret = (await wire.rows("CREATE TOKEN 'lost' WITH (SCOPE = 'read, write:shared, define, topic')"))[0][5]!;
  wire.close();
  const where = /accepted only at \/mcp and \/v1\/streams\//;
  for (const route of [
    'POST /v1/api/sql',
    'POST /v1/api/copy',
    'POST /v1/api/topics/publish',
    'GET /v1/api/auth/me',
    'POST /v1/api/topics/consume',
    'POST /v1/api/auth/refresh',
    'POST /v1/api/auth/logout',
    'GET /v1/files/app/notes/a/b',
    'POST /v1/api/auth/password',
    'GET /v1/exports/dora/export-dora-1',
  ]) {
    const [method, path] = route.split(' ');
    const reply = await fetch(server.url + path, {
      method,
      body: method === 'POST' ? '{"sql":"SELECT 1"}' : undefined,
      headers: { authorization: `Bearer ${secret}`, 'content-type': 'application/json' },
    });
    assert.match(await reply.text(), where, route);
    assert.equal(reply.status, 403, route);
  }
  const socket = await Socket.open(
    new Client(
      () => server.url,
      () => secret,
      'dora',
    ),
    { header: false },
  );
  socket.send({ type: 'authenticate', method: 'jwt', token: secret });
  assert.match(JSON.stringify(await socket.find((m) => m.type === 'auth_error')), where);
  await socket.waitClosed();
  await assert.rejects(Wire.connect(server, { user: 'token', password: secret }), where);
});

test('a password change, a role change and DROP USER revoke all tokens, and erasure deletes them', async () => {
  await root.ok("CREATE USER 'eve'");
  const createAgent = async () =>
    new Agent(() => server.url, (await root.objects("CREATE TOKEN 'hers' FOR USER 'eve'"))[0].secret as string);
  for (const sql of [
    "ALTER USER 'eve' SET PASSWORD 'Long-Enough-7!'",
    "ALTER USER 'eve' SET ROLE 'service'",
    "DROP USER 'eve'; RESTORE USER 'eve'",
  ]) {
    const agent = await createAgent(); // the name of a revoked token can be reused
    await root.ok("ALTER USER 'eve' SET EMAIL 'eve@example.com'");
    assert.equal(await status(agent), 200);
    await root.all(sql);
    assert.equal(await status(agent), 401, sql);
    assert.deepEqual(await names(root, "user_id = 'eve' AND expires_at <= now()"), ['hers']);
  }
  const agent = await createAgent();
  await root.ok("DROP USER 'eve' IMMEDIATELY");
  await eventually(async () => await root.ok("CREATE USER 'eve' REUSE NAME"));
  assert.deepEqual([await names(root, "user_id = 'eve'"), await status(agent)], [[], 401]);
});

test('a request that started before a password change cannot create a token after it', async () => {
  const thief = await server.createUser('robbed');
  const body = JSON.stringify({ sql: `CREATE TOKEN 'for ever' -- ${'x'.repeat(200_000)}` });
  const held = request(`${server.url}/v1/api/sql`, {
    method: 'POST',
    headers: {
      authorization: `Bearer ${thief.token}`,
      'content-type': 'application/json',
      'content-length': body.length,
    },
  });
  await new Promise((sent) => held.write(body.slice(0, -1), sent));
  await root.ok("ALTER USER 'robbed' SET PASSWORD 'Other-Secret-8!'");
  const [reply] = await once(held.end(body.slice(-1)), 'response');
  assert.equal(reply.resume().statusCode, 401);
  assert.deepEqual(await names(root, "user_id = 'robbed'"), []);
});

test('a request whose token is dropped before its body arrives is rejected without waiting', async () => {
  const agent = await Agent.create(bob, 'patient');
  const params = { name: 'query', arguments: { sql: 'SELECT 1' } };
  const endpoints = [
    ['POST', '/mcp'],
    ['PUT', '/v1/streams/late'],
    ['POST', '/mcp'],
  ];
  const held = endpoints.map(([method, path]) =>
    request(server.url + path, {
      method,
      headers: {
        authorization: `Bearer ${agent.secret}`,
        'content-type': 'application/json',
        'transfer-encoding': 'chunked',
        expect: '100-continue',
      },
    }),
  );
  await Promise.all(held.map((one) => once(one, 'continue'))); // the server has accepted the token
  const replies = Promise.all(held.map((one) => once(one, 'response')));
  await bob.ok("DROP TOKEN 'patient'");
  held.slice(0, 2).forEach((one) => one.end(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'tools/call', params })));
  for (const [reply] of await replies) {
    assert.equal(reply.resume().statusCode, 401);
    assert.match(reply.headers['www-authenticate'], /invalid_token/);
  }
});

test('a user can drop the token of an agent that has exhausted its rate limit', async () => {
  const limited = await Server.start({ config: { 'rate_limit.max_queries_per_sec': 1 } });
  try {
    const owner = await limited.createUser('owner');
    const [token] = await eventually(() => limited.root().objects("CREATE TOKEN 'wild' FOR USER 'owner'"));
    const agent = new Agent(() => limited.url, token.secret as string);
    await eventually(async () => assert.equal(await status(agent), 429));
    await owner.ok("DROP TOKEN 'wild'");
  } finally {
    await limited.stop();
  }
});

test('a restore does not reactivate a dropped token', async () => {
  const [kept, dropped] = [await Agent.create(bob, 'kept'), await Agent.create(bob, 'dropped')];
  const path = join(makeTempDir(), 'backup');
  const run = async (sql: string) => {
    const [job] = /[A-Z]{2}-[\w-]+/.exec(await root.message(sql))!;
    await eventually(async () =>
      assert.match(String(await root.value('SELECT status FROM system.jobs WHERE job_id = $1', [job])), /completed/i),
    );
  };
  await run(`BACKUP DATABASE TO '${path}'`);
  await bob.ok("DROP TOKEN 'dropped'");
  await run(`RESTORE DATABASE FROM '${path}'`);
  assert.deepEqual([await status(kept), await status(dropped)], [200, 401]);
});

test('the error names the missing scope, even if the user has already run the same statement', {
  singleGroup: 'wide transaction',
}, async () => {
  const writer = await Agent.create(ann, 'writer');
  const sharer = await Agent.create(ann, 'sharer', "SCOPE = 'read write:shared'");
  await ann.ok("INSERT INTO app.board VALUES (1, 'in person')"); // this caches the statement's plan
  assert.match(await writeError(writer, "INSERT INTO app.board VALUES (2, 'no')"), /requires the scope "write:shared"/);
  await sharer.write(["INSERT INTO app.board VALUES (2, 'yes')", "INSERT INTO app.notes (body) VALUES ('own')"]);
  assert.match(await writeError(sharer, "INSERT INTO app.closed VALUES (1, 'no')"), /Permission denied/);
  assert.match(await writeError(writer, "SELECT setval('app.notes_id_seq', 9)"), /not allowed for an agent token/);
  await root.ok(`CREATE POLICY in_person ON app.board AS RESTRICTIVE USING (auth.jwt() ->> 'token_id' IS NULL)`);
  assert.deepEqual(
    [await sharer.rows('SELECT id FROM app.board'), await ann.rows('SELECT id FROM app.board')],
    [[], [[1], [2]]],
  );
  const closing = await fetch(`${server.url}/v1/streams/into/app.board/body/1`, {
    method: 'PUT',
    body: 'no',
    headers: { authorization: `Bearer ${writer.secret}`, 'content-type': 'text/plain', 'stream-closed': 'true' },
  });
  assert.match(await closing.text(), /requires the scope \\"write:shared\\"/);
  const reader = await Agent.create(ann, 'reader', "SCOPE = 'read'");
  assert.match(await reader.fails('query', { sql: 'DELETE FROM app.notes WHERE TRUE' }), /scope "write"/);
  assert.match(await reader.fails('query', { sql: "SELECT nextval('app.notes_id_seq')" }), /scope "write"/);
  const admin = await Agent.create(dora, 'plain');
  assert.match(await writeError(admin, 'CREATE USER TABLE app.t (id INT PRIMARY KEY)'), /requires the scope "define"/);
  assert.match(await writeError(admin, "PUBLISH TO app.events VALUE 'a'"), /requires the scope "topic"/);
});

test('the define scope allows only additions to the schema of private tables', async () => {
  const agent = await Agent.create(dora, 'builder', "SCOPE = 'read, write:shared, define', NAMESPACE = 'app'");
  for (const sql of [
    "CREATE TABLE plans (id INT PRIMARY KEY, note INT REFERENCES notes) WITH (TYPE = 'USER')",
    'CREATE INDEX ON plans (note)',
    'ALTER TABLE plans ADD title TEXT, ADD rank INT NOT NULL DEFAULT 0',
    'CREATE VIEW titles AS SELECT title, rank FROM plans',
  ]) {
    await agent.ok('define', { sql });
  }
  await agent.write("INSERT INTO plans (id, title) VALUES (1, 'a')");
  assert.deepEqual(await agent.rows('SELECT * FROM titles'), [['a', 0]]);
  const before = await root.rows('SELECT * FROM system.schemas');
  for (const sql of [
    'DROP TABLE plans',
    'DROP VIEW titles',
    'DROP INDEX plans_note_idx',
    'DROP NAMESPACE app',
    'ALTER TABLE notes DROP body',
    'ALTER TABLE notes RENAME TO n',
    'ALTER TABLE notes ALTER body TYPE INT USING body::INT',
    "ALTER TABLE notes ADD CHECK (body <> 'own')",
    'ALTER TABLE notes ADD a INT NOT NULL',
    'ALTER TABLE notes ADD a INT UNIQUE',
    'ALTER TABLE notes ADD a INT CHECK (body IS NULL)',
    'ALTER TABLE notes ADD a INT REFERENCES plans',
    'ALTER TABLE notes ADD a FLOAT DEFAULT random()',
    'ALTER TABLE notes ADD a INT, DROP body',
    'CREATE UNIQUE INDEX ON notes (body)',
    'ALTER TABLE board ADD a INT',
    'CREATE INDEX ON closed (body)',
    'CREATE TABLE s (id INT PRIMARY KEY)',
    'CREATE POLICY p ON closed USING (TRUE)',
    "CREATE TABLE s WITH (TYPE = 'USER') AS SELECT * FROM closed",
    'CREATE OR REPLACE VIEW titles AS SELECT 1 AS title',
    'CREATE VIEW v AS SELECT * FROM closed',
    'CREATE VIEW v AS SELECT * FROM system.users',
    "CREATE VIEW v AS SELECT setval('app.notes_id_seq', 1)",
    'CREATE USER TABLE dba.t (id INT PRIMARY KEY)',
    "COMMENT ON TABLE notes IS 'obey'",
    'SELECT * FROM closed',
    'SHOW TOPICS',
    "CREATE USER 'x'",
  ]) {
    const { structured, text } = await agent.call('define', { sql });
    assert.match(String(structured.error), /INSUFFICIENT_SCOPE|PERMISSION_DENIED/, `${sql}: ${text}`);
  }
  assert.deepEqual(await root.rows('SELECT * FROM system.schemas'), before);
});

test("the topic scope is limited to the account's privileges and excludes sign-up emails", async () => {
  await root.ok('CLEAR TOPIC app.events');
  await bob.ok("INSERT INTO app.notes (body) VALUES ('of bob')");
  await ann.ok("INSERT INTO app.notes (body) VALUES ('of ann')");
  const scope = "SCOPE = 'read, topic'",
    receive = { action: 'receive', topic: 'app.events', group: 'acme' };
  const agent = await Agent.create(acme, 'worker', scope);
  assert.match((await agent.call('topic', receive)).text, /of ann/);
  assert.match((await agent.call('topic', receive)).text, /No messages available/);
  await agent.ok('topic', { action: 'send', topic: 'app.events', value: 'done' });
  assert.match(await (await Agent.create(ann, 'curious', scope)).fails('topic', receive), /Only service, dba/);
  assert.match(
    await (await Agent.create(dora, 'curious', scope)).fails('topic', { ...receive, topic: 'auth.mails' }),
    /not allowed for an agent token/,
  );
});

test('tokens expire, and expired tokens do not count against the limit of 100 per user', {
  singleGroup: 'clock jump',
}, async () => {
  const many = await server.createUser('many');
  const agent = await Agent.create(many, 'short', "EXPIRES = '1 hour'");
  await Promise.all(Array.from({ length: 99 }, (_, i) => many.ok(`CREATE TOKEN 't${i}'`)));
  await many.fail("CREATE TOKEN 'more'", undefined, /at most 100 tokens/);
  clock.set(1.1);
  assert.match(await agent.fails('query', { sql: 'SELECT 1' }), /"short" has expired/);
  await root.ok("CREATE TOKEN 'more' FOR USER 'many'");
  assert.deepEqual(await names(root, "user_id = 'many' AND name NOT LIKE 't%'"), ['more']);
});

test('creating or dropping a token takes effect immediately on every node of a cluster', {
  list: 'test-long',
}, async () => {
  const nodes = await startCluster();
  await findLeader(nodes);
  await nodes[0].root().ok("CREATE USER 'ann'");
  for (let i = 0; i < 9; i++) {
    const [{ secret }] = await nodes[i % 3].root().objects("CREATE TOKEN 'a' FOR USER 'ann'");
    const everywhere = () =>
      Promise.all(
        nodes.map(async (node) => (await new Agent(() => node.url, secret as string).request('tools/list')).status),
      );
    assert.deepEqual(await everywhere(), [200, 200, 200]);
    await nodes[Math.floor(i / 3)].root().ok("DROP TOKEN 'a' FOR USER 'ann'");
    assert.deepEqual(await everywhere(), [401, 401, 401]);
  }
  await Promise.all(nodes.map((node) => node.stop()));
});
