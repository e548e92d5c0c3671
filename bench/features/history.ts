// Measures the write overhead of HISTORY, compared with a PostgreSQL trigger that records the same data, and the time
// of UNDO and AS OF. The variants run in alternation, and the results are medians over several rounds.
//
//   make bench NAME=history
//
// KL_BENCH_SECONDS (2) is the duration of each variant in a round, KL_BENCH_ROUNDS (5) the number of rounds, and
// KL_BENCH_ROWS (100000) the size of the large tables.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Agent } from '../../tests/it/lib/mcp.js';
import { Postgres, pgBin } from '../../tests/it/lib/pg.js';
import { Server, build, makeTempDir } from '../../tests/it/lib/server.js';
import { compare } from '../lib/compare.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 2);
const large = Number(process.env.KL_BENCH_ROWS ?? 100_000);
const [USERS, ROWS] = [64, 1000]; // ROWS is the number of rows per user
const TEXT = 'The quick brown fox jumps over the lazy dog while the database keeps every word it is given.';
const dir = makeTempDir();
const run = async (program: string, ...args: string[]) => (await promisify(execFile)(program, args)).stdout;

function file(name: string, lines: string[]): string {
  writeFileSync(join(dir, name), lines.join('\n') + '\n');
  return join(dir, name);
}

console.log(`load average before the run: ${loadavg()[0]!.toFixed(1)}`);
const [server, pg] = await Promise.all([Server.start(), Postgres.start(['fsync=on'])]);
const [root, peer] = [server.root(), await pg.connect()];

const fill = (t: string, n = ROWS) =>
  `INSERT INTO ${t} SELECT i, 0, '${TEXT}' FROM generate_series(0, ${n - 1}) AS g(i)`;
await root.all(`CREATE NAMESPACE t;
  CREATE TABLE t.plain (id BIGINT PRIMARY KEY, n BIGINT, body TEXT) WITH (TYPE = 'USER');
  CREATE TABLE t.kept (id BIGINT PRIMARY KEY, n BIGINT, body TEXT) WITH (TYPE = 'USER', HISTORY = '7 days')`);
await peer.ok(`CREATE SCHEMA t;
  CREATE TABLE t.plain (owner INT, id BIGINT, n BIGINT, body TEXT, PRIMARY KEY (owner, id));
  INSERT INTO t.plain SELECT i / ${ROWS}, i % ${ROWS}, 0, '${TEXT}' FROM generate_series(0, ${USERS * ROWS - 1}) AS i;
  CREATE TABLE t.kept (LIKE t.plain INCLUDING ALL);
  INSERT INTO t.kept SELECT * FROM t.plain;
  CREATE TABLE t.past (owner INT, seq BIGSERIAL, at TIMESTAMPTZ DEFAULT now(), before t.kept, after t.kept,
    PRIMARY KEY (owner, seq));
  CREATE FUNCTION t.keep() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN INSERT INTO t.past (owner, before, after) VALUES (NEW.owner, OLD, NEW); RETURN NULL; END';
  CREATE TRIGGER keep AFTER INSERT OR UPDATE ON t.kept FOR EACH ROW EXECUTE FUNCTION t.keep();
  CREATE SEQUENCE t.ids START ${ROWS} CACHE 1000`);
const people = [];
for (let i = 0; i < USERS; i++) {
  people.push(await server.createUser(`u${i}`));
  await people[i]!.all(`${fill('t.plain')}; ${fill('t.kept')}`);
}

// ---- UNDO ----

const person = await server.createUser('person');
const agent = await Agent.create(person, 'assistant', 'MAX_WRITES = NULL');
await person.ok(fill('t.plain'));

/** Runs a statement, checks its row count, and returns the microseconds until the last byte of the response. */
async function timed(sql: string, rows = ROWS, caller = person): Promise<number> {
  const begun = performance.now();
  const text = await (await caller.post('/v1/api/sql', { sql })).text();
  const us = (performance.now() - begun) * 1000;
  assert.equal(JSON.parse(text).results[0]?.row_count, rows, text.slice(0, 500));
  assert.ok(!text.includes('skipped'));
  return us;
}
await compare(`UNDO of ${ROWS} changed rows (target: at most 50,000 us)`, {
  'one commit': async () => timed(`UNDO ${(await agent.write('UPDATE t.plain SET n = n + 1 WHERE TRUE')).change_id}`),
  [`${ROWS} commits, ALL BY TOKEN`]: async () => {
    const since = await person.value('SELECT CAST(now() AS TEXT)');
    for (let id = 0; id < ROWS; id++) {
      await agent.write(`UPDATE t.plain SET n = n + 1 WHERE id = ${id}`);
    }
    return await timed(`UNDO ALL BY TOKEN 'assistant' SINCE TIMESTAMP '${since}'`);
  },
});

// ---- writes ----

const allTokens = file(
  'tokens',
  people.map((user) => user.token),
);
let firstId = 0;
async function load(clients: number, sql: string, tokens = allTokens): Promise<number> {
  const text = await run(
    join(build, 'bench', 'kl_load'),
    '--port',
    String(server.port),
    '--mode',
    'sql',
    '--tokens',
    tokens,
    '--connections',
    String(clients),
    '--duration-ms',
    String(seconds * 1000),
    '--first-id',
    String((firstId += 1e8)),
    '--stride',
    '1000000',
    '--sql',
    sql,
    '--expect',
    '"row_count":1',
  );
  return 1e6 / Number(/throughput=([\d.]+)/.exec(text)![1]);
}
async function pgbench(clients: number, sql: string): Promise<number> {
  const text = await run(
    `${pgBin}/pgbench`,
    '-n',
    '-M',
    'prepared',
    '-h',
    pg.dir,
    '-U',
    'postgres',
    '-c',
    String(clients),
    '-T',
    String(seconds),
    '-f',
    file('pg.sql', [`\\set id random(0, ${ROWS - 1})`, sql]),
    'postgres',
  );
  return 1e6 / Number(/tps = ([\d.]+)/.exec(text)![1]);
}

const writes = [
  [
    'UPDATE of one row (target: at most 1.3)',
    `UPDATE @ SET n = n + 1 WHERE id = {r:3:0:${ROWS - 1}}`,
    'UPDATE @ SET n = n + 1 WHERE owner = :client_id AND id = :id',
  ],
  [
    'INSERT of one row',
    `INSERT INTO @ VALUES ({n:12}, 0, '${TEXT}')`,
    `INSERT INTO @ VALUES (:client_id, nextval('t.ids'), 0, '${TEXT}')`,
  ],
] as const;
for (const [title, here, there] of writes) {
  for (const clients of [1, USERS]) {
    await compare(`${title}, ${clients} client(s): time per statement`, {
      'without HISTORY': () => load(clients, here.replace('@', 't.plain')),
      'with HISTORY': () => load(clients, here.replace('@', 't.kept')),
      'PostgreSQL, prepared': () => pgbench(clients, there.replace('@', 't.plain')),
      'PostgreSQL with a trigger that keeps both versions': () => pgbench(clients, there.replace('@', 't.kept')),
    });
  }
}

// ---- large tables ----

await root.all(`${fill('t.plain', large)}; ${fill('t.kept', large)}`);
const asOf = ` AS OF '${await root.value('SELECT CAST(now() AS TEXT)')}'`;
await root.ok('UPDATE t.kept SET n = 1 WHERE id < 1000');
const [byKey, one] = [`SELECT n FROM t.kept WHERE id = {r:7:0:${large - 1}}`, file('root', [root.token])];
await compare(`lookup by key among ${large} rows, 1,000 of which have changed`, {
  now: () => load(1, byKey, one),
  'AS OF': () => load(1, byKey + asOf, one),
});
await compare('sum over all rows', {
  now: () => timed('SELECT sum(n) FROM t.kept', 1, root),
  'AS OF': () => timed(`SELECT sum(n) FROM t.kept${asOf}`, 1, root),
});
await compare('UPDATE of all rows', {
  'without HISTORY': () => timed('UPDATE t.plain SET n = n + 1 WHERE TRUE', large, root),
  'with HISTORY': () => timed('UPDATE t.kept SET n = n + 1 WHERE TRUE', large, root),
});

await Promise.all([server.stop(), pg.stop()]);
