// Tests requests in the forms that browsers and MCP clients send, and appends that a stream's target column would
// reject.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { CLOSE, JSON_TYPE, Streams, type Fields } from '../lib/durable.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';

let server: Server;
let ann: Client;
let agent: Agent;
let streams: Streams;
before(async () => {
  server = await Server.start();
  await server.root().all(`CREATE NAMESPACE app; CREATE TYPE app.mood AS ENUM ('happy', 'hasty');
    CREATE USER TABLE app.notes (id INT PRIMARY KEY, body TEXT, short VARCHAR(5), doc JSON, mood app.mood, raw BYTES)`);
  ann = await server.createUser('ann');
  agent = await Agent.create(ann);
  streams = new Streams(server, ann.token);
});
after(() => server.stop());

test('the default CORS settings allow request ids, trace context and Last-Event-ID', async () => {
  const headers = { origin: 'https://example.org' };
  const preflight = await fetch(`${server.url}/v1/api/sql`, { method: 'OPTIONS', headers });
  const allowed = preflight.headers.get('access-control-allow-headers')!.toLowerCase().split(/, ?/);
  for (const name of ['x-request-id', 'traceparent', 'tracestate', 'baggage', 'last-event-id']) {
    assert.ok(allowed.includes(name), name);
  }
});

describe('MCP', () => {
  test('every value in an input schema has exactly one type', async () => {
    const all = await Agent.create(server.root(), 'all', "SCOPE = 'read, write, define, topic'");
    const { tools } = await all.result<{ tools: object[] }>('tools/list');
    assert.equal(tools.length, 8);
    assert.doesNotMatch(JSON.stringify(tools), /"type":[^"]|"(anyOf|oneOf|allOf|\$ref)"/);
  });

  test('arguments may be encoded as strings, and integers as floats', async () => {
    const insert = (id: number) => `INSERT INTO app.notes (id, body) VALUES (${id}, '2026')`;
    const forms = [
      JSON.stringify([{ sql: insert(1) }]),
      { sql: insert(2) },
      JSON.stringify({ sql: insert(3) }),
      [{ sql: insert(4), params: '' }],
      [JSON.stringify({ sql: 'INSERT INTO app.notes (id) VALUES ($1)', params: '["5"]' })],
    ];
    for (const statements of forms) {
      assert.equal((await agent.ok('write', { statements, reason: 'a test' })).rows, 1);
    }
    const sql = 'SELECT id FROM app.notes WHERE id > $1 ORDER BY id LIMIT $2';
    assert.deepEqual((await agent.ok('query', JSON.stringify({ sql, params: '["3", "1"]' }) as never)).rows, [[4]]);
    assert.deepEqual((await agent.ok('query', { sql: 'SELECT 1', params: '' })).rows, [[1]]);
    for (const limit of ['2.0', '"2"', '"2.0"', '2e0']) {
      const reply = await agent.post(`{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"search",
        "arguments":{"table":"app.notes","text":2026,"vector":"null","limit":${limit}}}}`);
      assert.equal((await reply.json()).result.structuredContent.rows?.length, 2, limit);
    }
    assert.match(await agent.fails('search', { table: 'app.notes', text: 'a', limit: 2.5 }), /non-negative integer/);
    assert.match(await agent.fails('query', { sql, params: '[1,' }), /params must be an array/);
    assert.match(
      await agent.fails('write', { statements: '[{"sql": "BEGIN"}]', reason: 'a test' }),
      /BEGIN and COMMIT are not allowed/,
    );
  });

  test('the right tool is suggested by the missing scope, not by the text of the error', async () => {
    const sql = 'DELETE FROM app.notes WHERE id = 1';
    assert.match(await agent.fails('query', { sql }), /use the write tool/);
    const misleading = await Agent.create(await server.createUser('backend', 'service'), "the scope ''write''");
    const statements = [{ sql: "PUBLISH TO app.t VALUE 'x'" }];
    await server.root().ok('CREATE TOPIC app.t');
    assert.match(await misleading.fails('write', { statements, reason: 'a test' }), /requires the scope "topic"/);
  });

  test('/mcp/ is /mcp, also for a long body, and nothing is served below it', async () => {
    const post = (path: string, padding = 0) =>
      fetch(server.url + path, {
        method: 'POST',
        headers: { 'content-type': 'application/json', authorization: `Bearer ${agent.secret}` },
        body: `{"jsonrpc":"2.0","id":1,"method":"ping"}${' '.repeat(padding)}`,
      });
    assert.deepEqual([(await post('/mcp/')).status, (await post('/mcp/', 500_000)).status], [200, 200]);
    assert.equal((await post('/mcp/readonly')).status, 404);
    assert.equal((await fetch(`${server.url}/.well-known/oauth-protected-resource/mcp/`)).status, 200);
  });
});

describe('durable streams', () => {
  let lastId = 100;
  const pathTo = (column: string) => `into/app.notes/${column}/${++lastId}`;
  const stored = (column: string) => ann.value(`SELECT ${column} FROM app.notes WHERE id = ${lastId}`);

  test('events have ids, and Last-Event-ID takes precedence over the offset', async () => {
    const first = (await streams.create('answer', 'one')).headers.get('stream-next-offset')!;
    const last = (await streams.append('answer', 'two', CLOSE)).headers.get('stream-next-offset')!;
    const read = (status: number, offset: string, id: string) =>
      streams.expect(status, 'GET', `answer?offset=${offset}&live=sse`, undefined, { 'last-event-id': id });
    for (const offset of ['-1', 'now']) {
      const [data, control] = (await read(200, offset, first)).text.split('\n\n');
      assert.equal(data, `event: data\ndata:two\nid:${last}`);
      assert.match(control!, new RegExp(`^event: control\n.*\nid:${last}$`));
    }
    assert.doesNotMatch((await read(200, '-1', last)).text, /event: data/);
    await read(400, '-1', 'seven');
  });

  test('an append that the column would reject is rejected, and the stream can still be closed', async () => {
    const raw = (text: string) => Buffer.from(text, 'latin1');
    const cases: [column: string, start: string, wrong: string[], end: string, value: string, type?: Fields][] = [
      ['body', 'a', ['PK\0', '\xff', '\x80', '\xc0', '\xe0\x80', '\xed\xa0', '\xf5'], 'b', 'ab'],
      ['body', 'a\xf0\x9f', ['b', '\xf0', '\x98b'], '\x98\x80', 'a😀'],
      ['short', '\xc3\xa9\xc3', ['\xa9abcd', '\xa9abc x'], '\xa9abc  ', 'ééabc'],
      ['short', '1', ['23'], '2', '[1,2]', JSON_TYPE],
      ['mood', 'ha', ['t', 'ppy!'], 'sty', 'hasty'],
      ['doc', '{"a":[1', [' 2', '}', ']}}', ',]', '\xc3', 'x'], '0]}', '{"a":[10]}'],
      ['doc', '["\\u00', ['g', '"', 'e9\n'], 'e9"]', '["\\u00e9"]'],
      ['doc', 'tr', ['e', 'ue,'], 'ue', 'true'],
    ];
    for (const [column, start, wrong, end, value, type] of cases) {
      const path = pathTo(column);
      await streams.create(path, raw(start), type);
      for (const append of wrong) {
        assert.match((await streams.expect(400, 'POST', path, raw(append), type)).text, new RegExp(column), append);
      }
      await streams.append(path, raw(end), type);
      await streams.append(path, undefined, CLOSE);
      assert.equal(await stored(column), value);
    }
    await streams.expect(400, 'PUT', pathTo('body'), 'a\0');
    await streams.create(pathTo('raw'), raw('\0\xff'), CLOSE);
  });

  test('valid JSON is accepted wherever it is split, at any depth', async () => {
    const random = seeded('split JSON', 1);
    const documents = [
      ' { "é😀\\"[," : [ -0.50e+10 , 0, 100, null, {}, [[]], "\\u20ac\\\\" ], "b": {"c": false} } ',
      `${'[{"a":1,"b":'.repeat(40)}7${'}]'.repeat(40)}`,
    ];
    for (let round = 0; round < scaled(4); round++) {
      const document = Buffer.from(documents[round % 2]!);
      const path = pathTo('doc');
      await streams.create(path);
      for (let at = 0, end = 0; at < document.length; at = end) {
        end = at + (round === 0 ? 1 : random.range(1, document.length / 10));
        await streams.append(path, document.subarray(at, end));
      }
      await streams.append(path, undefined, CLOSE);
      assert.deepEqual(JSON.parse((await stored('doc')) as string), JSON.parse(String(document)));
    }
  });
});
