// Sends two statements on two connections before reading either result. The results and the final rows must equal those
// of one of the two serial orders, which PostgreSQL supplies. PostgreSQL also runs each race, to validate the test.
// On a cluster, the statements go to a follower and to the leader, which then fails during further rounds.
//
// Options: { singleGroup: 'routing' }
// Also in test-long: checkers
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import { Deployment, isCluster } from '../lib/deployment.js';
import { Postgres } from '../lib/pg.js';
import { quick, scaled } from '../lib/random.js';
import { isInDoubt, isTransient, Wire } from '../lib/wire.js';

const ROUNDS = quick ? 8 : scaled(40);
const LARGE = 3000; // a scan of this many rows leaves the writer thread

/** Round k has room k of the table `t`, with the rows 2k and 2k + 1, and with those that it adds to `log`. */
interface Race {
  /** Returns the statement of side 0 or 1, whose own row is `id`. */
  sql: (room: number, id: number, side: number) => string;
  setup?: string;
  large?: boolean;
  archived?: boolean;
  /** True if READ COMMITTED allows other outcomes. */
  serializable?: boolean;
}

const trigger = (event: string, body: string) => `CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  ${body}; RETURN NEW; END $$; CREATE TRIGGER fire ${event} FOR EACH ROW EXECUTE FUNCTION fire()`;
const pin = (room: number, id: number) => `UPDATE t SET v = (id = ${id})::int WHERE room = ${room}`;
const append = (room: number, _id: number, side: number) => `INSERT INTO log VALUES (${room}, ${side}, 0)`;
const book = (room: number, _id: number, side: number) =>
  `INSERT INTO log SELECT ${room}, ${side}, 0 WHERE NOT EXISTS (SELECT FROM log WHERE room = ${room})`;
const NUMBER = 'SELECT count(*) INTO NEW.n FROM log WHERE room = NEW.room';
const numberAfter = (lock: string) => trigger('BEFORE INSERT ON log', `${lock}; ${NUMBER}`);

const races: Record<string, Race> = {
  'updates by key': { sql: (room, _, side) => `UPDATE t SET v = 2 * v + ${side} WHERE id = ${2 * room} RETURNING v` },
  'large scans': { sql: pin, large: true },
  'updates of archived rows': { sql: pin, archived: true },
  'updates with a subquery': { sql: (room, id) => `${pin(room, id)} AND id IN (SELECT id FROM t)` },
  'updates in WITH': { sql: (room, id) => `WITH u AS (${pin(room, id)} RETURNING v) SELECT count(*) FROM u` },
  upserts: {
    sql: (room, id) => `INSERT INTO t SELECT g, ${room}, (g = ${id})::int
      FROM generate_series(${2 * room}, ${2 * room + 1}) g ON CONFLICT (id) DO UPDATE SET v = excluded.v`,
  },
  merges: {
    sql: (room, id) => `MERGE INTO t USING (SELECT ${room} AS r) s ON room = r
      WHEN MATCHED THEN UPDATE SET v = (id = ${id})::int`,
  },
  'updates in a trigger': {
    sql: append,
    setup: trigger('BEFORE INSERT ON log', 'UPDATE t SET v = (id % 2 = NEW.side)::int WHERE room = NEW.room'),
  },
  'triggers that lock a row without changing it': {
    sql: append,
    setup: numberAfter('UPDATE t SET v = 0 WHERE id = 2 * NEW.room'),
  },
  'triggers of which one changes the locked row': {
    sql: append,
    setup: numberAfter('UPDATE t SET v = NEW.side WHERE id = 2 * NEW.room'),
  },
  'triggers that lock a row with an upsert': {
    sql: append,
    setup: numberAfter('INSERT INTO t VALUES (2 * NEW.room) ON CONFLICT (id) DO UPDATE SET v = 0'),
  },
  'triggers of an update that changes nothing': {
    sql: (room) => `UPDATE t SET v = 0 WHERE id = ${2 * room}`,
    setup: trigger('AFTER UPDATE ON t', 'INSERT INTO log SELECT NEW.room, 0, count(*) FROM log WHERE room = NEW.room'),
  },
  'triggers of a deletion and of an update that changes nothing': {
    sql: (room, _, side) => `${side === 0 ? 'UPDATE t SET v = 0' : 'DELETE FROM t'} WHERE id = ${2 * room}`,
    setup: trigger(
      'AFTER UPDATE OR DELETE ON t',
      `INSERT INTO log SELECT OLD.room, (TG_OP = 'DELETE')::int, count(*) FROM log WHERE room = OLD.room;
      PERFORM count(*) FROM generate_series(1, CASE TG_OP WHEN 'DELETE' THEN 30000 ELSE 1 END)`,
    ),
  },
  'conditional inserts': { sql: book, serializable: true },
  'conditional inserts that notify': {
    sql: (...args) => `${book(...args)} AND pg_notify('booked', '')::text IS DISTINCT FROM 'x'`,
    serializable: true,
  },
  'subqueries in VALUES': {
    sql: (room, _, side) =>
      `INSERT INTO log VALUES (${room}, ${side}, (SELECT count(*) FROM log WHERE room = ${room}))`,
    serializable: true,
  },
  'triggers that only read': { sql: append, setup: trigger('BEFORE INSERT ON log', NUMBER), serializable: true },
  "scans that move a row into each other's condition": {
    sql: (room, _, side) => `UPDATE t SET v = v + 1 WHERE room = ${room} AND (id + v) % 2 = ${side}`,
    large: true,
    serializable: true,
  },
};

/** Runs a statement, and returns its rows. */
type Send = (sql: string) => Promise<unknown[][]>;

let deployment: Deployment, postgres: Postgres;
let there: Wire[];

before(async () => {
  [deployment, postgres] = await Promise.all([Deployment.start(), Postgres.start(['deadlock_timeout=10'])]);
  there = await Promise.all([0, 1].map(() => Wire.connect(postgres.socket, { user: 'postgres' })));
});
after(async () => {
  there.forEach((wire) => wire.close());
  await Promise.all([deployment.stop(), postgres.stop()]);
});

/** Returns a sender for PostgreSQL, which leaves retries to its client. */
function retrying(wire: Wire): Send {
  const send: Send = (sql) =>
    wire.rows(sql).catch((error) => (/^40/.test(error.fields?.C) ? send(sql) : Promise.reject(error)));
  return send;
}

const roomQuery = (room: number) => `SELECT 't', id % 2, v FROM t WHERE id IN (${2 * room}, ${2 * room + 1})
  UNION ALL SELECT 'log', side, n FROM log WHERE room = ${room} ORDER BY 1, 2, 3`;

/** Runs one round, concurrently unless `first` names a side, and describes its outcome. */
async function play(race: Race, room: number, senders: Send[], first?: number): Promise<string> {
  const results: Promise<unknown[][]>[] = [];
  const leader = first ?? room % 2;
  for (const side of [leader, 1 - leader]) {
    results[side] = senders[side](race.sql(room, 2 * room + side, side));
    if (first !== undefined) {
      await results[side];
    }
  }
  const returned = await Promise.all(results);
  const rows = await senders[0](roomQuery(room));
  return [...returned, rows].map((list) => list.join(' ')).join(' | ');
}

/** Runs rounds from room `first` on while the leader fails. A statement with an unknown outcome may have committed. */
async function checkFailover(race: Race, first: number, here: Wire[]): Promise<void> {
  const rounds: string[][] = [];
  let failover: Promise<void> | undefined;
  for (let room = first; room < first + ROUNDS; room++) {
    const results = here.map((wire, side) =>
      wire.rows(race.sql(room, 2 * room + side, side)).then(String, (error) => {
        assert.ok(isTransient(error.fields.C), error);
        return isInDoubt(error.fields.C) ? 'unknown' : 'failed';
      }),
    );
    await Promise.race(results);
    failover ??= deployment.failOver();
    rounds.push(await Promise.all(results));
  }
  await failover;

  const allowed: string[][] = [];
  for (const order of [[], [0], [1], [0, 1], [1, 0]]) {
    const results = ['failed', 'failed'];
    await there[0].rows('BEGIN');
    for (const side of order) results[side] = `${await there[0].rows(race.sql(first, 2 * first + side, side))}`;
    allowed.push([...results, `${await there[0].rows(`${roomQuery(first)}; ROLLBACK`)}`]);
  }
  for (const [i, results] of rounds.entries()) {
    const outcome = [...results, `${await deployment.leader.root().rows(roomQuery(first + i))}`];
    const isAllowed = allowed.some((serial) => outcome.every((part, n) => part === 'unknown' || part === serial[n]));
    assert.ok(isAllowed, `failover: got ${outcome.join(' | ')}`);
  }
}

for (const [name, race] of Object.entries(races)) {
  test(`concurrent ${name} have a serial outcome`, async (t) => {
    const nodes = [deployment.follower, deployment.leader];
    const here = await Promise.all(nodes.map((node) => Wire.connect(node, { user: 'postgres' })));
    t.after(() => here.forEach((wire) => wire.close()));
    const schema = `DROP TABLE IF EXISTS t, log; DROP FUNCTION IF EXISTS fire;
      CREATE TABLE t (id INT PRIMARY KEY, room INT, v INT); CREATE TABLE log (room INT, side INT, n INT);
      INSERT INTO t SELECT g, g / 2, 0 FROM generate_series(0, ${(isCluster ? 12 : 10) * ROUNDS + 3 + (race.large ? LARGE : 0)}) g;
      ${race.setup ?? ''}`;
    await Promise.all([here[0].rows(schema), there[0].rows(schema)]);
    if (race.archived) {
      await flush(deployment.leader.root(), 'default.t');
    }

    const reference = there.map(retrying);
    const allowed = [await play(race, 0, reference, 0), await play(race, 1, reference, 1)];
    let room = 2;
    const check = async (label: string, senders: Send[]) => {
      for (let round = 0; round < ROUNDS; round++) {
        const outcome = await play(race, room++, senders);
        assert.ok(allowed.includes(outcome), `${label}: got ${outcome}, expected ${allowed.join(' or ')}`);
      }
    };

    const direct = here.map((wire) => (sql: string) => wire.rows(sql));
    for (const level of race.serializable ? ['serializable'] : ['read committed', 'serializable']) {
      await Promise.all([...here, ...there].map((wire) => wire.rows(`SET default_transaction_isolation = '${level}'`)));
      await check(`PostgreSQL at ${level}`, reference);
      await check(level, direct);
    }
    const http = nodes.map((node) => async (sql: string) => (await node.root().ok(sql)).rows ?? []);
    await check('HTTP', http);
    if (isCluster) await checkFailover(race, room, here);
  });
}

test('a long update with triggers finishes while others add rows and lock an old one', async (t) => {
  const connect = () => Wire.connect(deployment.leader, { user: 'postgres' });
  const [wire, other] = await Promise.all([connect(), connect()]);
  t.after(() => [wire, other].forEach((each) => each.close()));
  await wire.rows(`DROP TABLE IF EXISTS t, log; DROP FUNCTION IF EXISTS fire;
    CREATE TABLE t (id SERIAL PRIMARY KEY, v INT); CREATE TABLE log (id SERIAL PRIMARY KEY);
    INSERT INTO t (v) SELECT 0 FROM generate_series(1, ${LARGE});
    ${trigger('AFTER UPDATE ON t', 'PERFORM FROM log WHERE id = NEW.id')}`);
  let isDone = false;
  const traffic = (async () => {
    while (!isDone) {
      await other.rows(`BEGIN ISOLATION LEVEL READ COMMITTED; SELECT FROM t WHERE id = 1 FOR UPDATE;
        INSERT INTO t (v) VALUES (0); INSERT INTO log DEFAULT VALUES; COMMIT`);
    }
  })();
  try {
    await wire.rows('BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET v = v + 1 WHERE id > 1; COMMIT');
  } finally {
    isDone = true;
    await traffic;
  }
  assert.equal(await wire.value(`SELECT sum(v) FROM t WHERE id <= ${LARGE}`), String(LARGE - 1));
});
