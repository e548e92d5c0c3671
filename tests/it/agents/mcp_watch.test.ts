// Tests the `watch` tool, resources and subscriptions/listen of the /mcp endpoint, and the use of /mcp in a cluster.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import type { Client, Row } from '../lib/http.js';
import { Agent, type Structured } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { test } from '../lib/test.js';

const TABLES = `CREATE NAMESPACE app;
  CREATE TABLE app.tasks (id BIGINT PRIMARY KEY, title TEXT, done BOOLEAN DEFAULT FALSE) WITH (TYPE = 'USER')`;
let server: Server;
let root: Client;
let users = 0;

before(async () => {
  server = await Server.start();
  root = server.root();
  await root.all(TABLES);
});
after(async () => await server.stop());

async function newUser(at = server): Promise<[Client, Agent]> {
  const user = await at.createUser(`user${users++}`);
  return [user, await Agent.create(user, 'assistant', "NAMESPACE = 'app'")];
}
/** Waits until the user has exactly `n` live queries, and all of them have read their initial rows. */
async function waiting(user: Client, n: number, admin = root): Promise<void> {
  const statuses = () => admin.rows('SELECT status FROM system.live WHERE user_id = $1', [user.user]);
  await eventually(async () => assert.deepEqual(await statuses(), Array(n).fill(['active'])));
}
/** Starts a watch, executes `change` once the watch is waiting, and returns the result of the watch. */
async function during(user: Client, agent: Agent, args: Row, change: string): Promise<Structured> {
  const response = agent.ok('watch', args);
  await waiting(user, 1);
  await user.all(change);
  return await response;
}
const rowsOf = (response: Structured) => response.rows as unknown[][];

test('watch waits for a change to its result, and resumes from its cursor', async () => {
  const [user, agent] = await newUser();
  const [other] = await newUser();
  await user.ok("INSERT INTO app.tasks VALUES (1, 'old', FALSE)");
  const args = { sql: 'SELECT id, title FROM tasks WHERE done = $1', params: [false] };
  const first = await during(
    user,
    agent,
    args,
    `BEGIN;
    INSERT INTO app.tasks VALUES (2, 'new', FALSE), (3, 'done', TRUE); DELETE FROM app.tasks WHERE id = 1; COMMIT`,
  );
  assert.deepEqual(first.columns, ['_change', 'id', 'title']);
  assert.deepEqual(first.rows, [
    ['put', 2, 'new'],
    ['delete', 1, 'old'],
  ]);

  await other.ok("INSERT INTO app.tasks VALUES (9, 'foreign', FALSE)");
  const quiet = await agent.ok('watch', { ...args, since: first.cursor, seconds: 0 });
  assert.deepEqual([quiet.rows, quiet.reset], [[], undefined]);
  assert.match(quiet.note, new RegExp(`^No change. Continue with since "${quiet.cursor}"`));

  await user.ok('UPDATE app.tasks SET done = NOT done WHERE id IN (2, 3)');
  const missed = await agent.ok('watch', { ...args, since: quiet.cursor });
  assert.deepEqual(
    rowsOf(missed)
      .map((row) => row.slice(0, 2))
      .sort(),
    [
      ['delete', 2],
      ['put', 3],
    ],
  );
  assert.match(await agent.fails('watch', { ...args, since: 'yesterday' }), /since must be the cursor/);
  assert.match(await agent.fails('watch', { sql: 'SELECT titel FROM tasks' }), /Perhaps.*title/);
  await agent.fails('watch', { sql: `EXECUTE AS USER '${other.user}' (SELECT * FROM app.tasks)`, since: '0' });
});

test('watch formats values like the query tool', async () => {
  const [user, agent] = await newUser();
  await root.ok(`CREATE TABLE app.kinds (id BIGINT PRIMARY KEY, at TIMESTAMP, day DATE, n DECIMAL(5, 2), f REAL,
    d DOUBLE, j JSON, b BYTEA, u UUID, e EMBEDDING(2), long EMBEDDING(20), t TIME, none TEXT) WITH (TYPE = 'USER')`);
  await user.ok(`INSERT INTO app.kinds VALUES (9007199254740993, '2026-01-31 10:00:00.5', '2026-01-31', 1.5, 0.1, 2,
    '{"a": [1]}', '\\xdead', '00000000-0000-0000-0000-000000000001', '[0.5, 1]', '[${Array(20).fill(1)}]',
    '10:30', NULL)`);
  const sql = 'SELECT id, at, day, n, f, d, j, b, u, e, long, t, none FROM kinds';
  for (const end of ['', ' ORDER BY id LIMIT 5']) {
    assert.deepEqual((await agent.ok('watch', { sql: sql + end, since: '0' })).rows, [
      ['put', ...(await agent.rows(sql))[0]],
    ]);
  }
});

test('watch rejects rows and parameters that are large enough to block the event loop', async () => {
  const [user, agent] = await newUser();
  await user.ok("INSERT INTO app.tasks (id, title) VALUES (1, repeat('x', 1000000)), (2, repeat('x', 3000000))");
  const wide = (id: number) => ({ sql: `SELECT id, title AS a, title AS b FROM tasks WHERE id = ${id}`, since: '0' });
  assert.match(String(rowsOf(await agent.ok('watch', wide(1)))[0][3]), /^x+…\[\d+ more characters]$/);
  assert.match(await agent.fails('watch', wide(2)), /too large to watch/);
  const params = [`{${'1,'.repeat(20_000)}1}`];
  assert.match(
    await agent.fails('watch', { sql: 'SELECT nothing WHERE 1 = ANY($1)', params }),
    /exceed the limit of 32768 bytes/,
  );
});

test('a materialized result is sent again in full only if it has changed', async () => {
  const [user, agent] = await newUser();
  await user.ok("INSERT INTO app.tasks VALUES (1, 'a', FALSE)");
  const count = { sql: 'SELECT done, count(*) AS n FROM tasks GROUP BY done' };
  const first = await during(user, agent, count, "INSERT INTO app.tasks VALUES (2, 'b', FALSE)");
  assert.deepEqual([rowsOf(first).at(-1), first.reset], [['put', false, 2], undefined]);
  await user.ok("UPDATE app.tasks SET title = 'c' WHERE id = 2");
  const same = await agent.ok('watch', { ...count, since: first.cursor, seconds: 0 });
  assert.deepEqual([same.rows, same.reset], [[], undefined]);
  await user.ok('UPDATE app.tasks SET done = TRUE WHERE id = 2');
  const whole = await agent.ok('watch', { ...count, since: same.cursor });
  assert.deepEqual(
    [rowsOf(whole).sort(), whole.reset],
    [
      [
        ['put', false, 1],
        ['put', true, 1],
      ],
      true,
    ],
  );

  const titles = await during(
    user,
    agent,
    { sql: 'SELECT title FROM tasks -- without its key' },
    "UPDATE app.tasks SET title = 'z' WHERE id = 1",
  );
  assert.deepEqual(titles.rows, [
    ['delete', 'a'],
    ['put', 'z'],
  ]);
});

test('watch returns the new rows of a STREAM table, and all rows of an altered table', async () => {
  const [user, agent] = await newUser();
  await root.all(`CREATE TABLE app.typing (id INT PRIMARY KEY) WITH (TYPE = 'STREAM', TTL_SECONDS = 60);
    CREATE TABLE app.grows (id INT PRIMARY KEY) WITH (TYPE = 'USER')`);
  await user.all('INSERT INTO app.typing VALUES (1); INSERT INTO app.grows VALUES (1)');
  const watch = async (table: string, since?: string) =>
    await agent.ok('watch', { sql: `SELECT * FROM ${table}`, since, seconds: 0 });
  const [typing, grows] = [await watch('typing'), await watch('grows')];
  assert.equal((await agent.write('INSERT INTO typing VALUES (2)')).change_id, null);
  await root.ok('ALTER TABLE app.grows ADD COLUMN n INT DEFAULT 7');
  const next = await watch('typing', typing.cursor);
  assert.deepEqual([next.rows, (await watch('typing', next.cursor)).rows], [[['put', 2]], []]);
  const altered = await watch('grows', grows.cursor);
  assert.deepEqual([altered.rows, altered.reset], [[['put', 1, 7]], true]);
});

test('a copy built from paged watch results equals the table despite concurrent writes', async () => {
  const [user, agent] = await newUser();
  const sql = 'SELECT id, title FROM tasks WHERE NOT done';
  let { cursor } = await agent.ok('watch', { sql, seconds: 0 });
  await user.ok("INSERT INTO app.tasks SELECT i, 'first', FALSE FROM generate_series(1, 350) i");
  let writes = true;
  const writer = (async () => {
    for (let i = 1; i <= 40; i++) {
      await user.all(`UPDATE app.tasks SET title = 'round ${i}', done = (id + ${i}) % 3 = 0 WHERE id % 11 = ${i % 11};
        DELETE FROM app.tasks WHERE id = ${i * 7}; INSERT INTO app.tasks VALUES (${1000 + i}, 'late', FALSE)`);
    }
    writes = false;
  })();
  const copy = new Map<unknown, unknown>();
  for (let ended = false; !ended;) {
    const wasWriting = writes;
    const response = await agent.ok('watch', { sql, since: cursor, seconds: 0 });
    assert.equal(response.reset, undefined);
    rowsOf(response).forEach(([change, id, title]) => (change === 'put' ? copy.set(id, title) : copy.delete(id)));
    cursor = response.cursor;
    ended = !wasWriting && !response.more;
  }
  await writer;
  const rows = await user.rows(sql, undefined, 'app');
  assert.deepEqual(copy, new Map(rows.map(([id, title]) => [Number(id), title])));

  await user.ok("INSERT INTO app.tasks SELECT i, 'many', FALSE FROM generate_series(2001, 5000) i");
  const all = await agent.ok('watch', { sql, since: '0' });
  assert.deepEqual([rowsOf(all).length, all.more, all.reset], [100, true, true]);
  assert.deepEqual((await agent.ok('watch', { sql, since: all.cursor, seconds: 0 })).rows, []);
});

test(
  'a watch ends on timeout, disconnect or token revocation, and a user can have at most 16',
  STOPS_CLOCK,
  async () => {
    await using clock = await startWithStoppedClock();
    const admin = clock.server.root();
    await admin.all(TABLES);
    const [user, agent] = await newUser(clock.server);
    const args = { sql: 'SELECT * FROM tasks', seconds: 50 };
    const hangUp = new AbortController();
    const left = Array.from({ length: 15 }, () => agent.call('watch', args, hangUp.signal).catch(() => 'gone'));
    const revoked = agent.call('watch', args);
    await waiting(user, 16, admin);
    assert.match(await agent.fails('watch', args), /limit of 16 waiting requests/);
    const [other, otherAgent] = await newUser(clock.server);
    const brief = otherAgent.ok('watch', { ...args, seconds: 1 });
    await waiting(other, 1, admin);
    await clock.advance(1100);
    assert.deepEqual((await brief).rows, []);
    hangUp.abort();
    assert.deepEqual(new Set(await Promise.all(left)), new Set(['gone']));
    await clock.advance(1000); // a timer polls for disconnects
    await waiting(user, 1, admin);
    await user.all("DROP TOKEN 'assistant'; INSERT INTO app.tasks VALUES (1, 'secret', FALSE)");
    assert.equal((await revoked).http, 401);
    await waiting(user, 0, admin);
  },
);

test('a watch waits for the requested time', STOPS_CLOCK, async () => {
  await using clock = await startWithStoppedClock();
  const admin = clock.server.root();
  await admin.all(TABLES);
  const [user, agent] = await newUser(clock.server);
  const response = agent.ok('watch', { sql: 'SELECT * FROM tasks', seconds: 30 });
  await waiting(user, 1, admin);
  await clock.advance(29_990);
  await waiting(user, 1, admin);
  await clock.advance(20);
  assert.deepEqual((await response).rows, []);
});

/**
 * Returns a function that reads the next message of a server-sent event stream, or undefined at the end of the stream.
 */
function eventsOf(reply: Response): () => Promise<Row | undefined> {
  assert.equal(reply.headers.get('content-type'), 'text/event-stream');
  const reader = reply.body!.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  return async () => {
    while (!text.includes('\n\n')) {
      const { value, done } = await reader.read();
      if (done) {
        return undefined;
      }
      text += value;
    }
    const [event] = text.split('\n\n', 1);
    text = text.slice(event.length + 2);
    return JSON.parse(event.replace(/^data: /, ''));
  };
}

test('tables and views are resources that clients can read and subscribe to', async () => {
  const [user, agent] = await newUser();
  await root.ok('CREATE VIEW app.open AS SELECT count(*) AS n FROM app.tasks WHERE NOT done');
  const [tasks, open] = ['kalam://live/app.tasks', 'kalam://live/app.open'];
  const { resources } = await agent.result<{ resources: { uri: string }[] }>('resources/list');
  assert.deepEqual(
    resources.map((r) => r.uri).filter((uri) => /tasks|open|system/.test(uri)),
    [open, tasks],
  );
  const templates = await agent.result<{ resourceTemplates: { uriTemplate: string }[] }>('resources/templates/list');
  assert.deepEqual(
    templates.resourceTemplates.map((t) => t.uriTemplate),
    ['kalam://live/{table}{?since}'],
  );
  const read = async (uri: string): Promise<Structured> =>
    JSON.parse((await agent.result<{ contents: { text: string }[] }>('resources/read', { uri })).contents[0].text);
  const empty = await read(tasks);
  for (const uri of [`${tasks}_not`, 'file:///etc/passwd', `${tasks}?user=root`, 'kalam://live/system.users']) {
    assert.equal((await (await agent.request('resources/read', { uri })).json()).error.code, -32602, uri);
    const rejected = await agent.request('subscriptions/listen', {
      notifications: { resourceSubscriptions: [tasks, uri] },
    });
    assert.equal((await rejected.json()).error.code, -32602, uri);
  }

  const notifications = { resourceSubscriptions: [tasks, open] };
  const requested = { ...notifications, toolsListChanged: true };
  const next = eventsOf(await agent.listen(requested));
  const acknowledged = (await next())!;
  const { _meta } = acknowledged.params as Row;
  assert.deepEqual(acknowledged, {
    jsonrpc: '2.0',
    method: 'notifications/subscriptions/acknowledged',
    params: { _meta, notifications },
  });
  await user.ok("INSERT INTO app.tasks VALUES (1, 'a', TRUE), (2, 'b', TRUE)");
  assert.deepEqual((await next())!.params, { _meta, uri: tasks });
  assert.deepEqual((await read(`${tasks}?since=${empty.cursor}`)).rows, [
    ['put', 1, 'a', true],
    ['put', 2, 'b', true],
  ]);
  await user.ok('UPDATE app.tasks SET done = FALSE WHERE id = 1');
  assert.deepEqual(
    [(await next())!.params, (await next())!.params],
    [
      { _meta, uri: tasks },
      { _meta, uri: open },
    ],
  );
  assert.deepEqual((await read(open)).rows, [['put', 1]]);
  await user.ok("DROP TOKEN 'assistant'");
  assert.deepEqual([(await next())!.result, await next()], [{ resultType: 'complete', _meta }, undefined]);
  await waiting(user, 0);
});

test('a shutdown ends waiting requests, and their cursors remain valid after the restart', async () => {
  const [user, agent] = await newUser();
  const sql = 'SELECT id FROM tasks';
  const { cursor: since } = await agent.ok('watch', { sql, seconds: 0 });
  const watch = agent.call('watch', { sql, since, seconds: 50 });
  const notifications = { resourceSubscriptions: ['kalam://live/app.tasks'] };
  const next = eventsOf(await agent.listen(notifications));
  await next();
  await waiting(user, 2);
  await server.restart();
  assert.equal((await watch).http, 503);
  assert.ok((await next())!.result);
  await agent.write("INSERT INTO tasks VALUES (1, 'a', FALSE)");
  assert.deepEqual((await agent.ok('watch', { sql, since })).rows, [['put', 1]]);
});

test('every node of a cluster serves MCP requests', { list: 'test-long' }, async () => {
  const nodes = await startCluster();
  const leader = await findLeader(nodes);
  await leader.root().all(TABLES);
  const user = await leader.createUser('alice');
  const token = await Agent.create(user, 'assistant', "NAMESPACE = 'app'");
  const [one, two] = nodes.filter((node) => node !== leader).map((node) => token.at(node));
  const sql = 'SELECT id FROM tasks';
  await token.write("INSERT INTO tasks VALUES (0, 'a cursor is as old as the last write', FALSE)");
  let { cursor: since } = await token.ok('watch', { sql, seconds: 0 });
  for (let id = 1; id <= 6; id++) {
    const [writer, reader] = id % 2 ? [one, two] : [two, one];
    const watch = reader.ok('watch', { sql, since });
    const long = 'x'.repeat(id === 6 ? 100_000 : 1); // The last body is large enough to arrive in several chunks.
    assert.ok((await writer.write(`INSERT INTO tasks VALUES (${id}, '${long}', FALSE)`)).change_id);
    assert.deepEqual(await reader.rows('SELECT count(*) FROM tasks'), [[id + 1]]);
    assert.deepEqual((await watch).rows, [['put', id]]);
    since = (await watch).cursor;
  }
  assert.equal(await user.value("SELECT count(*) FROM system.calls WHERE tool = 'write'"), '7');
  await leader.kill();
  await eventually(async () => await one.write("INSERT INTO tasks VALUES (7, 'x', FALSE) ON CONFLICT DO NOTHING"));
  assert.deepEqual((await two.ok('watch', { sql, since })).rows, [['put', 7]]);
  await Promise.all(nodes.map((node) => node.stop()));
});
