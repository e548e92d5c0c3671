// Runs random interleavings of three READ COMMITTED transactions here and on PostgreSQL, step by step, and compares
// which statements wait, their results and errors, and the final rows.
//
// A statement is not sent while another one waits for the same row or table, because they would race after that wait.
// A transaction does not insert a key that it has deleted, because only a statement that runs again finds that row.
//
// Options: { singleGroup: 'routing' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import { Postgres } from '../lib/pg.js';
import { eventually, quick, type Random, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

const STEPS = 24;
const KEYS = [1, 2, 3];
const ROW_MODES = ['KEY SHARE', 'SHARE', 'NO KEY UPDATE', 'UPDATE'];
const TABLE_MODES = [
  'ROW SHARE',
  'ROW EXCLUSIVE',
  'SHARE UPDATE EXCLUSIVE',
  'SHARE',
  'SHARE ROW EXCLUSIVE',
  'EXCLUSIVE',
];
const SCHEMA = `CREATE TABLE rooms (id INT PRIMARY KEY, n INT);
  CREATE TABLE messages (id INT PRIMARY KEY, room INT REFERENCES rooms)`;
const RESET = `DELETE FROM messages; DELETE FROM rooms;
  INSERT INTO rooms VALUES (1, 0), (2, 0); INSERT INTO messages VALUES (1, 1)`;

interface Statement {
  sql: string;
  /** The keys for which the statement may wait. Message k belongs to room k, and 0 is the advisory lock. */
  keys: number[];
}

/** A connection, and the outcome of its latest statement once that has completed. */
class Connection {
  outcome: string[] | undefined = [];
  constructor(
    readonly wire: Wire,
    readonly pid: string,
  ) {}

  static async open(...args: Parameters<typeof Wire.connect>): Promise<Connection> {
    const wire = await Wire.connect(...args);
    return new Connection(wire, (await wire.value('SELECT pg_backend_pid()'))!);
  }

  async send(sql: string): Promise<void> {
    this.outcome = undefined;
    this.outcome = (await this.wire.exec(sql)).filter((message) => /^[CDEZ]/.test(message));
  }

  async rollBack(): Promise<void> {
    await eventually(() => assert.ok(this.outcome));
    await this.send('ROLLBACK');
  }
}

/** One client, with a connection to each server. */
interface Client {
  here: Connection;
  there: Connection;
  /** The statements of its transaction so far. */
  sent: Statement[];
}

function randomStatement(random: Random, { sent, there }: Client): Statement {
  const hasSavepoint = sent.some(({ sql }) => sql === 'SAVEPOINT s');
  const control = (...choices: string[]) => ({ sql: random.pick(choices), keys: [] });
  if (sent.length === 0) return control('BEGIN');
  if (there.outcome!.includes('Z E')) return control(hasSavepoint ? 'ROLLBACK TO s' : 'ROLLBACK');
  if (random.chance(0.2))
    return control('COMMIT', 'COMMIT', 'ROLLBACK', hasSavepoint ? 'ROLLBACK TO s' : 'SAVEPOINT s');
  if (random.chance(0.1)) return { sql: `SELECT pg_advisory_xact_lock${random.pick(['', '_shared'])}(1)`, keys: [0] };
  if (random.chance(0.12)) {
    const mode = `${random.pick(TABLE_MODES)} MODE${random.pick(['', '', ' NOWAIT'])}`;
    return { sql: `LOCK ${random.pick(['rooms', 'messages'])} IN ${mode}`, keys: KEYS };
  }

  const k = random.pick(KEYS);
  const hasDeleted = sent.some(({ sql, keys }) => sql.startsWith('DELETE') && keys[0] === k);
  const inserts = [
    `INSERT INTO rooms VALUES (${k}, 0)`,
    `INSERT INTO rooms VALUES (${k}, 0) ON CONFLICT DO NOTHING`,
    `INSERT INTO rooms VALUES (${k}, 0) ON CONFLICT (id) DO UPDATE SET n = rooms.n + 10 RETURNING n`,
    `INSERT INTO messages VALUES (${k}, ${k}) ON CONFLICT DO NOTHING`,
  ];
  const sql = random.pick([
    `SELECT n FROM rooms WHERE id = ${k}`,
    `SELECT id FROM rooms WHERE id = ${k} FOR ${random.pick(ROW_MODES)}`,
    `SELECT id FROM rooms WHERE id = ${k} FOR ${random.pick(ROW_MODES)} ${random.pick(['NOWAIT', 'SKIP LOCKED'])}`,
    `UPDATE rooms SET n = n + 1 WHERE id = ${k} RETURNING n`,
    `UPDATE rooms SET n = 2 * n + 1 WHERE id = ${k} RETURNING n`,
    `DELETE FROM rooms WHERE id = ${k}`,
    `DELETE FROM messages WHERE id = ${k}`,
    ...(hasDeleted ? [] : inserts),
  ]);
  return { sql, keys: [k] };
}

let server: Server, postgres: Postgres;
let observer: Client, clients: Client[];
const waiters = () => clients.filter(({ there }) => !there.outcome);

/** Throws unless each pending statement on PostgreSQL waits, directly or indirectly, only for idle connections. */
async function assertPostgresSettled(): Promise<void> {
  const blockers = new Map<string, string[]>();
  for (const { there } of waiters()) {
    const pids = await observer.there.wire.rows(`SELECT unnest(pg_blocking_pids(${there.pid}))`);
    blockers.set(there.pid, pids.flat() as string[]);
  }
  const isStuck = (pid: string, depth: number): boolean => {
    const next = blockers.get(pid);
    return !next || (depth < clients.length && next.length > 0 && next.every((other) => isStuck(other, depth + 1)));
  };
  assert.ok([...blockers.keys()].every((pid) => isStuck(pid, 0)));
}

/** Throws unless the same statements have completed here, with the same outcomes, and the others are waiting. */
async function assertSameState(): Promise<void> {
  const isAdvisory = ({ sent }: Client) => sent.at(-1)!.keys[0] === 0;
  // A statement that briefly waits for a thread has the same state, so one observation is not enough.
  for (let i = 0; i < 3 && waiters().length > 0; i++) {
    const waiting = await observer.here.wire.value(
      "SELECT count(*) FROM system.queries WHERE state = 'waiting' AND age_ms >= 5",
    );
    assert.equal(Number(waiting), waiters().filter((client) => !isAdvisory(client)).length, 'number of waiters');
  }
  for (const { here } of waiters().filter(isAdvisory)) {
    assert.equal(
      await observer.here.wire.value(`SELECT state FROM pg_stat_activity WHERE pid = ${here.pid}`),
      'active',
    );
  }
  assert.deepEqual(
    clients.map(({ here }) => here.outcome),
    clients.map(({ there }) => there.outcome),
  );
}

/**
 * Runs a statement on both servers. Returns false if a deadlock has another victim or timing on PostgreSQL, which ends
 * the comparison. On a busy machine, an earlier waiter's only check can run so late that it finds the cycle first.
 */
async function step(client: Client, statement: Statement): Promise<boolean> {
  const earlier = waiters();
  client.sent = /^(COMMIT|ROLLBACK)$/.test(statement.sql) ? [] : [...client.sent, statement];
  void client.there.send(statement.sql);
  await eventually(assertPostgresSettled);
  if (earlier.some(({ there }) => there.outcome?.includes('E 40P01'))) return false;

  void client.here.send(statement.sql);
  const isEarlyDeadlock = () => !client.there.outcome && client.here.outcome?.includes('E 40P01');
  await eventually(async () => isEarlyDeadlock() || assertSameState());
  if (!isEarlyDeadlock()) return true;

  // PostgreSQL waits for the holders of a shared row lock one by one, so it must find the cycle after the idle one.
  const cycle = waiters();
  await Promise.all(clients.filter(({ there }) => there.outcome).map(({ there }) => there.rollBack()));
  await eventually(() => assert.ok(cycle.some(({ there }) => there.outcome?.includes('E 40P01'))));
  return false;
}

async function runScenario(random: Random, log: string[], counts: { waits: number; deadlocks: number }): Promise<void> {
  await Promise.all([observer.here.wire.rows(RESET), observer.there.wire.rows(RESET)]);
  const flushAt = random.int(8 * STEPS);
  for (let i = 0; i < STEPS || clients.some(({ sent }) => sent.length > 0); i++) {
    if (i === flushAt) {
      log.push('flush');
      await flush(server.root(), 'default.rooms');
    }
    const client = random.pick(clients.filter(({ there }) => there.outcome));
    const statement = i < STEPS ? randomStatement(random, client) : { sql: 'COMMIT', keys: [] };
    if (waiters().some(({ sent }) => sent.at(-1)!.keys.some((key) => statement.keys.includes(key)))) continue;

    log.push(`${clients.indexOf(client)}: ${statement.sql}`);
    if (!(await step(client, statement))) {
      await Promise.all(clients.flatMap(({ here, there }) => [here.rollBack(), there.rollBack()]));
      clients.forEach((each) => (each.sent = []));
      return;
    }
    counts.waits += Number(!client.there.outcome);
    counts.deadlocks += Number(client.there.outcome?.includes('E 40P01') ?? false);
  }
  const all = 'SELECT * FROM rooms ORDER BY id; SELECT * FROM messages ORDER BY id';
  assert.deepEqual(await observer.here.wire.rows(all), await observer.there.wire.rows(all));
}

before(async () => {
  [server, postgres] = await Promise.all([
    Server.start({ config: { 'execution.row_lock_idle_ms': 600_000 } }),
    Postgres.start(['deadlock_timeout=1', 'statement_timeout=0']),
  ]);
  await server.createUser('admin', 'dba');
  const connect = async () => ({
    here: await Connection.open(server, { user: 'admin' }),
    there: await Connection.open(postgres.socket, { user: 'postgres' }),
    sent: [],
  });
  [observer, ...clients] = await Promise.all([connect(), connect(), connect(), connect()]);
  await Promise.all([observer.here.wire.rows(SCHEMA), observer.there.wire.rows(SCHEMA)]);
});
after(async () => {
  for (const { here, there } of [observer, ...clients]) {
    here.wire.close();
    there.wire.close();
  }
  await Promise.all([server.stop(), postgres.stop()]);
});

test('three transactions wait, fail and commit as in PostgreSQL', async (t) => {
  const random = seeded('interleavings');
  const counts = { waits: 0, deadlocks: 0 };
  for (let i = 0; i < scaled(quick ? 12 : 30) || counts.deadlocks === 0; i++) {
    const log: string[] = [];
    await runScenario(random, log, counts).catch((error) => assert.fail(`${log.join('\n')}\n${error.message}`));
  }
  t.diagnostic(JSON.stringify(counts));
  assert.ok(counts.waits > 0);
});
