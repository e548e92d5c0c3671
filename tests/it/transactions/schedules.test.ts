// Runs schedules for the anomalies that Kleppmann's Hermitage lists, and random serializable schedules with savepoints
// and failing statements (see lib/schedules.ts). On a cluster, the leader fails during some of the random schedules.
//
// Options: { list: 'test-long', singleGroup: 'routing' }
// Also in test-long: checkers
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Deployment, isCluster } from '../lib/deployment.js';
import { Postgres } from '../lib/pg.js';
import { type Random, scaled, seeded } from '../lib/random.js';
import { areEqual, committedTransactions, format, Runner, type Schedule } from '../lib/schedules.js';

const LEVELS = ['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'];
const setup = [
  `CREATE TABLE t (id INT PRIMARY KEY, room INT, v INT CHECK (v >= 0)); CREATE INDEX ON t (room);
  CREATE TABLE refs (id INT PRIMARY KEY, target INT UNIQUE REFERENCES t);
  CREATE FUNCTION charge(k INT) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
    UPDATE t SET v = v - 10 WHERE id = k; RETURN true; EXCEPTION WHEN check_violation THEN RETURN false; END $$`,
  'INSERT INTO t VALUES (1, 1, 0), (2, 2, 0)',
];
const reset = `DELETE FROM refs; DELETE FROM t; ${setup[1]}`;

/** Each anomaly has the index of the first level at which PostgreSQL's result is serial, and steps such as "a:w1". */
const ANOMALIES: Record<string, [serialFrom: number, steps: string]> = {
  G0: [0, 'a:w1 b:w1 a:w2 a:commit b:w2 b:commit'],
  G1a: [0, 'a:w1 b:r1 a:rollback b:r1 b:commit'],
  G1b: [0, 'a:w1 b:r1 a:w1 a:commit b:commit'],
  G1c: [2, 'a:w1 b:w2 a:r2 b:r1 a:commit b:commit'],
  OTV: [1, 'a:w1 a:w2 b:w1 a:commit c:r1 b:w2 c:r2 b:commit c:r2 c:r1 c:commit'],
  PMP: [1, 'a:search3 b:insert3 b:commit a:search3 a:commit'],
  P4: [1, 'a:r1 b:r1 a:w1 b:w1 a:commit b:commit'],
  'G-single': [1, 'a:r1 b:w1 b:w2 b:commit a:r2 a:commit'],
  'G-single with a write': [1, 'a:r1 b:w1 b:w2 b:commit a:w2 a:commit'],
  'G2-item': [2, 'a:r1 a:r2 b:r1 b:r2 a:w1 b:w2 a:commit b:commit'],
  G2: [2, 'a:search3 b:search3 a:insert3 b:insert3 a:commit b:commit'],
  'G2 with a read-only transaction': [2, 'a:r1 a:r2 b:w2 b:commit c:r1 c:r2 c:commit a:w1 a:commit'],
};

function anomalySchedule(text: string, level: string): Schedule {
  const steps = text.split(' ').map((word, i) => {
    const [, name, action, key] = /(\w):(\D+)(\d?)/.exec(word)!;
    const statements: Record<string, string> = {
      r: `SELECT v FROM t WHERE id = ${key}`,
      w: `UPDATE t SET v = ${i + 1} WHERE id = ${key}`,
      search: `SELECT id FROM t WHERE room = ${key}`,
      insert: `INSERT INTO t VALUES (${i + 10}, ${key}, 0)`,
    };
    return { session: 'abc'.indexOf(name), sql: statements[action] ?? action.toUpperCase() };
  });
  return {
    setup,
    reset,
    steps: [...[0, 1, 2].map((session) => ({ session, sql: `BEGIN ISOLATION LEVEL ${level}` })), ...steps],
  };
}

/** Without `keyChecks`, omits the checks of unique and foreign keys, which ignore the snapshot in PostgreSQL. */
function randomStatement(random: Random, keyChecks: boolean): string {
  const [k, other] = [random.pick([1, 1, 2, 2, 3]), random.range(1, 3)];
  const where = `WHERE ${random.pick([`id = ${k}`, `id = ${k}`, `room = ${k}`, `room > ${k}`, `id + 0 = ${k}`])}`;
  const insert = `INSERT INTO t VALUES (${k}, ${other}, 1)`;
  const withKeyChecks = [
    `${insert} ${random.pick(['', 'ON CONFLICT DO NOTHING'])}`,
    `${insert} ON CONFLICT (id) DO UPDATE SET v = t.v + 10 RETURNING v`,
    `${insert} ON CONFLICT (id) DO UPDATE SET v = t.v - 1 ${random.pick(['', 'WHERE t.v > 0'])} RETURNING v`,
    `INSERT INTO refs VALUES (${other}, ${k}) ${random.pick(['', 'ON CONFLICT DO NOTHING'])}`,
    `DELETE FROM ${random.pick([`t ${where}`, `refs WHERE target = ${k}`])}`,
  ];
  return random.pick([
    `SELECT * FROM t ${where}`,
    `SELECT ${random.pick(['count(*)', 'max(room)', '100 / v'])} FROM t ${where}`,
    `SELECT id FROM t ORDER BY room ${random.pick(['ASC', 'DESC'])}, id LIMIT 1`,
    `SELECT charge(${k})`,
    `UPDATE t SET v = v + 10 ${where}`,
    `UPDATE t SET v = 2 * v + 11 ${where} RETURNING v`,
    `UPDATE t SET v = ${random.pick(['0', 'v - 10', `(SELECT sum(v) - 1 FROM t WHERE room = ${other})`])} ${where}`,
    `UPDATE t SET room = ${other} ${where}`,
    ...(keyChecks ? withKeyChecks : []),
  ]);
}

function randomSchedule(random: Random, level: string, keyChecks: boolean): Schedule {
  const statement = () => randomStatement(random, keyChecks);
  const part = () => (random.chance(0.45) ? ['SAVEPOINT s', statement(), 'ROLLBACK TO s'] : [statement()]);
  const transaction = () =>
    random.chance(0.35)
      ? [statement()]
      : ['BEGIN', ...Array.from({ length: random.range(2, 3) }, part).flat(), 'COMMIT'];
  const scripts = [0, 1, 2].map(() => [...transaction(), ...transaction()]);
  const steps = scripts.map((_, session) => ({ session, sql: `SET default_transaction_isolation = '${level}'` }));
  while (scripts.some((script) => script.length > 0)) {
    const session = random.int(scripts.length);
    steps.push(...scripts[session].splice(0, random.range(1, 3)).map((sql) => ({ session, sql })));
  }
  return { setup, reset, steps };
}

let deployment: Deployment, postgres: Postgres, here: Runner, there: Runner;

before(async () => {
  [deployment, postgres] = await Promise.all([Deployment.start(), Postgres.start(['deadlock_timeout=1'])]);
  [here, there] = [new Runner(deployment.nodes), new Runner([postgres.socket])];
});
after(() => Promise.all([deployment.stop(), postgres.stop()]));

for (const [name, [serialFrom, text]] of Object.entries(ANOMALIES)) {
  test(`${name} has PostgreSQL's result at READ COMMITTED, and a serial one above it`, async (t) => {
    const leader = new Runner([deployment.leader]);
    t.after(() => leader.close());
    for (const [i, level] of LEVELS.entries()) {
      const schedule = anomalySchedule(text, level);
      const expected = await there.run(schedule);
      assert.equal(await there.isSerial(schedule, expected), i >= serialFrom, `PostgreSQL:\n${format(expected)}`);
      // Equal results need an exact detection of waits, which only the leader provides.
      const runner = i === 0 ? leader : here;
      for (const hook of [undefined, () => runner.flush(deployment.leader)]) {
        const actual = await runner.run(schedule, hook);
        assert.ok(i === 0 ? areEqual(actual, expected) : await there.isSerial(schedule, actual), format(actual));
      }
    }
  });
}

test("random schedules distinguish PostgreSQL's isolation levels", async () => {
  const random = seeded('validation');
  const findAnomaly = async (level: string, attempts: number) => {
    for (let i = 0; i < attempts; i++) {
      const schedule = randomSchedule(random, level, false);
      const trace = await there.run(schedule);
      if (!(await there.isSerial(schedule, trace))) return format(trace);
    }
    return undefined;
  };
  assert.ok(await findAnomaly('read committed', 1000));
  assert.equal(await findAnomaly('serializable', 30), undefined);
});

test('random serializable schedules have a serial outcome', async (t) => {
  const random = seeded('schedules');
  const failures: string[] = [];
  const count = scaled(100);
  let commits = 0;
  for (let i = 0; i < count; i++) {
    const schedule = randomSchedule(random, 'serializable', true);
    const at = random.range(4, schedule.steps.length);
    let failover: Promise<void> | undefined;
    // Three of five schedules run on new tables, which have no archived rows.
    const trace = await here.run(i % 5 === 2 ? { ...schedule, reset: undefined } : schedule, async (unsent) => {
      if (unsent === at && i % 5 === 0) await here.flush(deployment.leader);
      if (unsent === at && i % 25 === 1 && isCluster) failover = deployment.failOver();
      if (unsent === 0) await failover;
    });
    commits += committedTransactions(trace).filter((steps) => steps.length > 1).length;
    assert.ok(!trace.outcomes.some(({ code = '' }) => /^(0A|42|XX)/.test(code)), format(trace));
    if (!(await there.isSerial(schedule, trace))) failures.push(`schedule ${i}:\n${format(trace)}`);
  }
  t.diagnostic(`${count} schedules, ${commits} committed transaction blocks, ${failures.length} anomalies`);
  failures.sort((a, b) => a.length - b.length);
  assert.ok(failures.length === 0, failures.slice(0, process.env.KL_IT_ALL ? undefined : 1).join('\n'));
  assert.ok(commits > count);
});
