// Measures the cost of row-level security. The data is 1,000,000 messages in 10,000 rooms, and 100,000 memberships of
// 2,000 users in 50 rooms each. The baselines are the same rows without policies, and PostgreSQL with the same
// policies. The results are medians over several rounds.
//
//   make bench NAME=policies
//
// KL_BENCH_SECONDS (2) is the duration of each variant in a round, and KL_BENCH_ROUNDS (5) the number of rounds.
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Postgres, pgBin } from '../../tests/it/lib/pg.js';
import { Server, build, makeTempDir } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { compare } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 2);
const WATCHERS = 300;
const dir = makeTempDir();
const run = async (program: string, ...args: string[]) => (await promisify(execFile)(program, args)).stdout;
const show = (label: string, value: string) => console.log(`${label.padEnd(66)} ${value}`);

function file(name: string, lines: string[]): string {
  writeFileSync(join(dir, name), lines.join('\n') + '\n');
  return join(dir, name);
}

console.log(`load average before the run: ${loadavg()[0]!.toFixed(1)}`);
const [server, pg] = await Promise.all([Server.start(), Postgres.start()]);
const [root, peer] = [server.root(), await pg.connect()];

async function measure(program: string, ...args: string[]): Promise<Record<string, number>> {
  const text = await run(join(build, 'bench', program), '--port', String(server.port), ...args);
  return Object.fromEntries([...text.matchAll(/(\w+)=([-\d.]+)/g)].map((m) => [m[1]!, Number(m[2])]));
}
const load = (token: string, sql: string, expect: string) =>
  measure(
    'kl_load',
    '--mode',
    'sql',
    '--tokens',
    token,
    '--connections',
    '1',
    '--duration-ms',
    String(seconds * 1000),
    '--sql',
    sql,
    '--expect',
    expect,
  );

/** Runs the statement on PostgreSQL with pgbench, and returns its mean latency in microseconds. */
async function pgbench(sql: string): Promise<number> {
  const text = await run(
    `${pgBin}/pgbench`,
    '-n',
    '-M',
    'prepared',
    '-h',
    pg.dir,
    '-U',
    'u0',
    '-T',
    String(seconds),
    '-f',
    file('pg.sql', ['\\set room random(0, 49)', sql]),
    'postgres',
  );
  return 1e6 / Number(/tps = ([\d.]+)/.exec(text)![1]);
}

// ---- test data: user u0 is a member of rooms 0 to 49 ----

const mine = 'room IN (SELECT room FROM t.members WHERE user_id = CURRENT_USER)';
const tables = ['plain', 'messages'];
const definitions = [
  'CREATE SCHEMA t',
  'CREATE TABLE t.members (user_id TEXT, room BIGINT, PRIMARY KEY (user_id, room))',
  "INSERT INTO t.members SELECT 'u' || (i / 50), i % 10000 FROM generate_series(0, 99999) AS g(i)",
  ...tables.flatMap((t) => [
    `CREATE TABLE t.${t} (id BIGINT PRIMARY KEY, room BIGINT NOT NULL, sender TEXT, body TEXT)`,
    `CREATE INDEX ${t}_by_room ON t.${t} (room, id)`,
    ...Array.from(
      { length: 10 },
      (_, part) => `INSERT INTO t.${t} SELECT i, i % 10000, 'u' || (i % 2000),
      repeat('some words ', 8) || i FROM generate_series(${part * 100_000}, ${part * 100_000 + 99_999}) AS g(i)`,
    ),
  ]),
  `CREATE POLICY members_read ON t.messages FOR SELECT USING (${mine})`,
  'ALTER TABLE t.messages ENABLE ROW LEVEL SECURITY',
];
for (const sql of definitions) {
  await Promise.all([root.ok(sql), peer.ok(sql)]);
}
await root.ok('ALTER TABLE t.plain SET ACCESS LEVEL PUBLIC');
await peer.ok('CREATE ROLE u0 LOGIN; GRANT USAGE ON SCHEMA t TO u0; GRANT SELECT ON ALL TABLES IN SCHEMA t TO u0');
await peer.ok('VACUUM ANALYZE');
const people = [];
for (let i = 0; i < WATCHERS; i++) {
  people.push(await server.createUser(`u${i}`));
}
const [one, all] = [
  file('one', [people[0]!.token]),
  file(
    'all',
    people.map((user) => user.token),
  ),
];

// ---- reads ----

const mean = async (sql: string) => 1e6 / (await load(one, sql, '"row_count":50')).throughput!;
const newest = (table: string, room: string) =>
  `SELECT id, room, sender, body FROM t.${table} WHERE room = ${room} ORDER BY id DESC LIMIT 50`;
await compare('newest 50 messages of a room, 1 client (target: at most 1.2, and less than PostgreSQL)', {
  'without a policy': () => mean(newest('plain', '{r:2:0:49}')),
  'with the policy': () => mean(newest('messages', '{r:2:0:49}')),
  'PostgreSQL with the policy, prepared': () => pgbench(newest('messages', ':room')),
  'PostgreSQL without a policy': () => pgbench(newest('plain', ':room')),
});
const ofAll = 'SELECT id, room, sender, body FROM t.messages ORDER BY id DESC LIMIT 50';
await compare('newest 50 messages of all 50 rooms, without a room filter in the statement', {
  'with the policy': () => mean(ofAll),
  'PostgreSQL with the policy, prepared': () => pgbench(ofAll),
});

// ---- fan-out to the subscribers of a room ----

await root.all(`CREATE TABLE t.open (id BIGINT PRIMARY KEY, body TEXT, room BIGINT DEFAULT 20000)
    WITH (ACCESS_LEVEL = 'PUBLIC');
  CREATE TABLE t.room (id BIGINT PRIMARY KEY, body TEXT, room BIGINT DEFAULT 20000);
  CREATE POLICY members ON t.room USING (${mine});
  INSERT INTO t.members SELECT 'u' || i, 20000 FROM generate_series(0, ${WATCHERS - 1}) AS g(i)`);
async function fanOut(table: string, publisher: string): Promise<number> {
  return (
    await measure(
      'kl_fanout',
      '--server',
      'kalamdb',
      '--table',
      table,
      '--tokens',
      all,
      '--publisher-token',
      publisher,
      '--subscribers',
      String(WATCHERS),
      '--one-by-one',
      '300',
    )
  ).p50_us!;
}
await compare(`time from an INSERT until all ${WATCHERS} members have received it, p50 (target: at most 1.1)`, {
  'without policies': () => fanOut('t.open', file('root', [server.rootToken()])),
  'with policies': () => fanOut('t.room', one),
});

// ---- removing a member ----

await root.all(`INSERT INTO t.messages SELECT i, 20000, 'u0', 'some words'
    FROM generate_series(2000000, 2099999) AS g(i);
  CREATE TABLE t.notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT) WITH (TYPE = 'USER')`);
const socket = await Socket.open(people[1]!);
let deleted = 0,
  last = 0;
socket.subscribe('s', 'SELECT * FROM t.messages WHERE room = 20000', null);
await socket.find((m) => m.type === 'subscription_ack');
socket.handlers.set('s', () => ([deleted, last] = [deleted + 1, performance.now()]));
const otherUserInserts = () => load(one, "INSERT INTO t.notes (body) VALUES ('x')", 'Inserted 1 row');
const quiet = await otherUserInserts();
const from = performance.now();
const remove = "DELETE FROM t.members WHERE user_id = 'u1' AND room = 20000";
const [during] = await Promise.all([otherUserInserts(), root.ok(remove)]);
socket.send({ type: 'sync', id: 1 });
await socket.find((m) => m.type === 'synced');
recordCost('removing a member: time until the deletions have arrived, ms', last - from);
recordCost("removing a member: p99 of another user's INSERTs, µs", during.p99_us);
console.log('removing a member who subscribes to a room of 100,000 messages');
show(`  until ${deleted} deletions have arrived`, `${(last - from).toFixed(0).padStart(6)} ms`);
for (const [when, times] of Object.entries({ before: quiet, meanwhile: during })) {
  show(
    `  another user's INSERTs ${when}: p99, maximum`,
    `${times.p99_us!.toFixed(0).padStart(6)} us  ${times.max_us!.toFixed(0)} us`,
  );
}

socket.drop();
await Promise.all([server.stop(), pg.stop()]);
