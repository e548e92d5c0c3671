// Tests large values and requests in each SQL interface: what a login permits, and the errors above the limits.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { uploadFails, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { authOk, clientOf } from '../lib/signup.js';
import { publishableKey, supabaseConfig } from '../lib/supabase.js';
import { describe, test } from '../lib/test.js';
import { bind, copyData, copyDone, execute, fieldsOf, parse, query, run, sync, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const MIB = 1 << 20;
const config = {
  ...supabaseConfig,
  'supabase.public_access': true,
  'supabase.user_sql': true,
  'auth.allow_anonymous': true,
  'limits.memory_bytes': 1024 * MIB, // the default of a machine with 4 GiB
};
const TABLE = 'CREATE USER TABLE states (id INT PRIMARY KEY, body TEXT, image BYTEA)';
const text = (bytes: number) => 'x'.repeat(bytes);
const rest = (server: Server, token: string, rows: unknown) =>
  fetch(`${server.url}/rest/v1/states`, {
    method: 'POST',
    body: JSON.stringify(rows),
    headers: { apikey: publishableKey, authorization: `Bearer ${token}`, 'content-type': 'application/json' },
  });

/** Inserts `n` values of `bytes` bytes in one request through each interface. */
async function sendEverywhere(server: Server, user: Client, n: number, bytes: number): Promise<void> {
  const values = Array.from({ length: n }, () => text(bytes));
  const sql = `INSERT INTO states (id, body) VALUES ${values.map((_, i) => `(${i}, $${i + 1})`).join(', ')}`;
  const wire = await Wire.connect(server, { user: user.user });
  const agent = await Agent.create(user);
  const interfaces: Record<string, () => Promise<unknown>> = {
    http: () => user.ok(sql, values),
    postgres: async () =>
      assert.deepEqual(await wire.exec(run(sql, ...values), sync), ['1', '2', `C INSERT 0 ${n}`, 'Z I']),
    copy: async () => {
      const data = copyData(values.map((value, i) => `${i}\t${value}\n`).join(''));
      assert.ok((await wire.exec(query('COPY states (id, body) FROM STDIN'), data, copyDone)).includes(`C COPY ${n}`));
    },
    supabase: async () => {
      const response = await rest(
        server,
        user.token,
        values.map((body, id) => ({ id, body })),
      );
      assert.equal(response.status, 201, await response.text());
    },
    mcp: () => agent.ok('write', { statements: [{ sql, params: values }], reason: 'a test' }),
  };
  for (const [name, send] of Object.entries(interfaces)) {
    await send();
    assert.deepEqual(await user.rows('SELECT length(body) FROM states'), Array(n).fill([bytes]), name);
    for (let id = 0; id < n; id++) {
      await user.ok('DELETE FROM states WHERE id = $1', [id]);
    }
  }
  wire.close();
  const logged = JSON.parse(String(await user.value('SELECT arguments FROM system.calls')));
  assert.equal(logged.statements[0].sql, sql);
  assert.deepEqual(logged.statements[0].params, Array(n).fill(`${text(512)} ... ${text(512)} (${bytes} bytes)`));
}

describe('default limits', { concurrency: false }, () => {
  let server: Server;
  before(async () => {
    server = await Server.start({ config });
    await server.root().all(`${TABLE}; CREATE USER TABLE videos (content FILE)`);
  });
  after(() => server.stop());

  test('each interface accepts a string of 5 MiB', async () => {
    await sendEverywhere(server, await server.createUser('ann'), 1, 5 * MIB);
  });

  test('each interface accepts 64 MiB of full rows', { list: 'test-long', timeout: 600_000 }, async () => {
    const bob = await server.createUser('bob');
    await sendEverywhere(server, bob, 4, 16 * MIB - 200);
    await bob.ok('INSERT INTO states (id, image) VALUES (1, $1)', [`\\x${'ab'.repeat(16 * MIB - 200)}`]);
    assert.equal(await bob.value('SELECT length(image) FROM states'), 16 * MIB - 200);
    await uploadOk(bob, "INSERT INTO videos VALUES (FILE('a'))", { a: Buffer.alloc(250_000_000) });
  });

  test('an agent cannot hide a parameter from the call log', async () => {
    const cat = await server.createUser('cat');
    const agent = await Agent.create(cat);
    const padding = ' '.repeat(270_000);
    const logged = async (params: unknown, sql = 'SELECT length($1::text), $2::int') => {
      await agent.ok('query', { sql, params });
      return JSON.parse(String((await cat.rows('SELECT arguments FROM system.calls')).at(-1)![0])).params;
    };
    assert.equal((await logged([text(270_000), 7]))[1], 7);
    assert.deepEqual(await logged(`[${padding}"a", 7]`), ['a', 7]);
    assert.deepEqual(await logged(['a', `${padding}7 `]), ['a', '7 (270002 bytes)']);
    const many = Array.from({ length: 400 }, (_, i) => `${text(2000)}${i}`);
    const sql = `SELECT length(concat(${many.map((_, i) => `$${i + 1}::text`).join(' || ')}))`;
    assert.match((await logged(many, sql))[399], /x399 \(2003 bytes\)$/);
  });

  test('visitors and anonymous users have lower limits', async () => {
    const guest = clientOf(server, await authOk(server, 'anonymous'));
    for (const token of [publishableKey, guest.token]) {
      const response = await rest(server, token, { id: 1, body: text(10 * MIB) });
      assert.equal(response.status, 413);
      assert.match(await response.text(), /10485760 bytes for visitors and anonymous users/);
    }
    assert.equal((await rest(server, 'invalid', { id: 1, body: text(10 * MIB) })).status, 401);
    await guest.fail('SELECT length($1)', 'INVALID_PARAMETER', /max 4194304 bytes/, [text(4 * MIB + 1)]);
    const message = { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name: 'query', padding: text(MIB) } };
    const ofAgent = await fetch(`${server.url}/mcp`, {
      method: 'POST',
      body: JSON.stringify(message),
      headers: { authorization: `Bearer ${(await Agent.create(guest)).secret}`, 'content-type': 'application/json' },
    });
    assert.match(await ofAgent.text(), /exceeds the limit of 1048576 bytes/);
    const video = { a: Buffer.alloc(25 * MIB + 1) };
    await uploadFails('FILE_TOO_LARGE', /26214400 bytes/, guest, "INSERT INTO videos VALUES (FILE('a'))", video);
  });
});

describe('lowered limits', { concurrency: false }, () => {
  let server: Server;
  let ann: Client;
  before(async () => {
    const limits = { 'rate_limit.request_body_limit_bytes': 8 * MIB };
    server = await Server.start({ config: { ...config, ...limits, 'limits.user_memory_bytes': 4 * MIB } });
    await server.root().ok(TABLE);
    ann = await server.createUser('ann');
  });
  after(() => server.stop());

  test('a PostgreSQL session reports the limit and continues', async () => {
    const wire = await Wire.connect(server, { user: 'ann' });
    const errorOf = async (...messages: Buffer[]) => {
      wire.send(...messages);
      const errors = (await wire.until()).filter((m) => m.letter === 'E').map(fieldsOf);
      return errors.map((e) => `${e.C} ${e.M}`).join('\n');
    };
    const tooLarge = /^54000 .* 8388608 bytes \(rate_limit.request_body_limit_bytes\)$/;
    const insert = run('INSERT INTO states (id) VALUES (1)');
    assert.match(await errorOf(insert, run('SELECT $1', text(9 * MIB)), bind([text(9 * MIB)]), sync), tooLarge);
    assert.match(await errorOf(query(`SELECT '${text(9 * MIB)}'`)), tooLarge);
    assert.match(
      await errorOf(parse('SELECT $1'), bind([text(6 * MIB)]), execute(), sync),
      /^54000 .*user_memory_bytes/,
    );
    assert.equal(await wire.value('SELECT count(*) FROM states'), '0');

    await wire.exec('BEGIN');
    assert.match(await errorOf(query(text(9 * MIB))), tooLarge);
    assert.deepEqual(await wire.exec('COMMIT'), ['C ROLLBACK', 'Z I']);

    const rows = Array.from({ length: 900 }, (_, i) => `${i}\t${text(10_000)}\n`).join('');
    assert.match(
      await errorOf(query('COPY states (id, body) FROM STDIN'), copyData(`x\t\n${rows}`), copyDone),
      /^22P02/,
    );
    assert.equal(await wire.value('SELECT 1'), '1');
    wire.close();
    await eventually(() =>
      assert.match(server.log(), /rejected a message of \d+ bytes from user .*ann.*body_limit_bytes/),
    );
  });

  test('HTTP and WebSocket errors name the limit', async () => {
    const response = await ann.post('/v1/api/sql', { sql: 'SELECT $1', params: [text(9 * MIB)] });
    assert.equal(response.status, 413);
    assert.match(await response.text(), /8388608 bytes \(rate_limit.request_body_limit_bytes\)/);
    assert.match(await (await rest(server, ann.token, { body: text(9 * MIB) })).text(), /request_body_limit_bytes/);
    assert.match(await (await rest(server, ann.token, { body: text(6 * MIB) })).text(), /user_memory_bytes/);
    const socket = await Socket.open(ann);
    const limit = /1048576 bytes \(security.max_ws_message_size\)/;
    socket.subscribe('s', text(2 * MIB));
    assert.match(JSON.stringify(await socket.find((m) => m.type === 'error')), limit);
    socket.subscribe('s', text(17 * MIB));
    assert.match((await socket.waitClosed()).reason, limit);
    await eventually(() => assert.match(server.log(), /rejected a request from user[^]*rejected a WebSocket message/));
  });
});

test('a follower forwards requests of 64 MiB', { list: 'test-long', timeout: 600_000 }, async (t) => {
  const nodes = await startCluster({ config });
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const follower = nodes.find((node) => node !== leader)!;
  await leader.root().ok(TABLE);
  await sendEverywhere(follower, await follower.createUser('ann'), 4, 16 * MIB - 200);
});
