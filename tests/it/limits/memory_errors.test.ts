// Tests that a query that runs out of its memory has the same SQLSTATE and hint in every interface.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { Server } from '../lib/server.js';
import { connect, publishableKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { fieldsOf, query, run, sync, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const EXPECTED = {
  sqlstate: '54000',
  hint: 'Process fewer rows or smaller values at a time, or raise limits.user_memory_bytes.',
};

// Each query exhausts another part of the executor, and would return one small row.
const WIDE = 'repeat(body, 20000) || id';
const QUERIES: Record<string, string> = {
  value: 'SELECT max(length(repeat(body, 100000000))) AS n FROM notes',
  aggregate: `SELECT length(string_agg(${WIDE}, '')) AS n FROM notes`,
  groups: `SELECT count(*) AS n FROM (SELECT ${WIDE} FROM notes GROUP BY 1) g`,
  window: `SELECT max(n) AS n FROM (SELECT rank() OVER (ORDER BY ${WIDE}) AS n FROM notes) w`,
  subquery: `WITH w AS MATERIALIZED (SELECT ${WIDE} AS v FROM notes) SELECT count(*) AS n FROM w a JOIN w b USING (v)`,
};

let server: Server, ana: Client, agent: Agent, wire: Wire, socket: Socket;
before(async () => {
  server = await Server.start({
    config: { ...supabaseConfig, 'supabase.user_sql': true, 'limits.user_memory_bytes': 8 << 20 },
  });
  await server.root().all(
    `CREATE TABLE notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
     ${Object.entries(QUERIES)
       .map(([name, sql]) => `CREATE VIEW v_${name} WITH (security_invoker = true) AS ${sql}`)
       .join(';')}`,
  );
  ana = await server.createUser('ana');
  await ana.ok("INSERT INTO notes SELECT i, 'ten bytes!' FROM generate_series(1, 100) i");
  agent = await Agent.create(ana);
  wire = await Wire.connect(server, { user: 'ana' });
  socket = await Socket.open(ana);
  socket.subscribe('small', 'SELECT count(*) FROM notes'); // holds a little of the user's memory
  await socket.find((m) => m.type === 'subscription_ack');
});
after(async () => {
  wire.close();
  await server.stop();
});

async function wireError(...messages: Buffer[]) {
  wire.send(...messages);
  const fields = fieldsOf((await wire.until()).find((m) => m.letter === 'E')!);
  return { sqlstate: fields.C, hint: fields.H };
}

for (const [name, sql] of Object.entries(QUERIES)) {
  test(`a query whose ${name} does not fit in memory fails alike in every interface`, async () => {
    const { error: http } = await ana.sql(sql);
    const { error: rest } = await connect(server, publishableKey, ana.token).from(`v_${name}`).select();
    socket.subscribe(name, sql);
    const live = await socket.find((m) => m.subscription_id === name && m.type !== 'subscription_ack');
    const errors = {
      http: { sqlstate: http?.sqlstate, hint: http?.hint },
      rest: { sqlstate: rest?.code, hint: rest?.hint },
      live: { sqlstate: live.sqlstate, hint: live.hint },
      simple: await wireError(query(sql)),
      extended: await wireError(run(sql), sync),
      copy: await wireError(query(`COPY (${sql}) TO STDOUT`)),
      subscribe: await wireError(query(`SUBSCRIBE TO ${sql}`)),
    };
    assert.deepEqual(errors, Object.fromEntries(Object.keys(errors).map((key) => [key, EXPECTED])));
    assert.deepEqual([http?.code, http?.retryable ?? false], ['SQL_EXECUTION_ERROR', false]);

    const { structured, text } = await agent.call('query', { sql });
    assert.equal(structured.error, http?.code);
    assert.ok(text.includes(EXPECTED.hint), text);
  });
}

test('a filter that fails on a changed row is not reported as a protocol violation', async () => {
  socket.subscribe('filter', "SELECT id FROM notes WHERE length(repeat('x', id)) < 0");
  await socket.find((m) => m.subscription_id === 'filter' && m.type === 'subscription_ack');
  await ana.ok("INSERT INTO notes VALUES (40000000, '')");
  const { sqlstate } = await socket.find((m) => m.subscription_id === 'filter' && m.type === 'error');
  assert.equal(sqlstate, '55000');
});
