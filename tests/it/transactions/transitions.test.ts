// Holds the wait for a row lock or a table lock at each of its asynchronous steps, and crosses it with each action, for
// each kind of statement that can wait. Each cell has its own table and users.
//
// The table has one row of the waiter. The holder of a row lock adds 10 to it, and the waiter adds 1 with an upsert,
// which would also insert the row into an erased partition.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { untilErased } from '../lib/erasure.js';
import { armRunning, hold, pointsOf, replaceableFaults } from '../lib/faults.js';
import { addGroup, groupOf, stopGroups } from '../lib/groups.js';
import type { Client, Reply } from '../lib/http.js';
import { shardOf, startEightShards } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, hasMovingShards, test } from '../lib/test.js';
import { Wire, WireError } from '../lib/wire.js';

const config = {
  'server.workers': 4,
  'execution.query_threads': 4, // one of them is held
  'execution.writers': 4,
  'execution.row_lock_idle_ms': 600_000,
};

/** The outcome of a statement is one of these, or the SQLSTATE of its error. */
const [SUCCESS, CLOSED] = ['success', 'closed'];

let nodes: Server[];
let root: Client;
let cells = 0;

/** Returns the rows of a system table that has only those of one group. */
const rowsOfAllNodes = async (sql: string) => (await Promise.all(nodes.map((node) => node.root().rows(sql)))).flat();
const connect = (user: Client) => Wire.connect(nodes[0], { user: 'token', password: user.token });

/** The table, the users and the connections of one test. */
class Cell {
  readonly table = `t${++cells}`;
  readonly aborted = new AbortController();
  waiter!: Client;
  holder!: Client;
  holding!: Wire;
  /** The amount that the holder has added, or will add if it commits. */
  holderAdds = 0;
  private hasHolderEnded = false;
  /** The outcome of the waiter's transaction. */
  outcome!: Promise<string>;

  constructor(
    readonly lock: 'row' | 'table',
    readonly statement: Statement,
  ) {}

  asWaiter = (sql: string) => `EXECUTE AS USER '${this.waiter.user}' (${sql})`;
  upsert = (source = 'VALUES (1, 1)') =>
    `INSERT INTO ${this.table} (id, n) ${source} ON CONFLICT (id) DO UPDATE SET n = ${this.table}.n + 1`;

  async open(): Promise<void> {
    const { table } = this;
    this.waiter = await nodes[0].createUser(randomUUID());
    this.holder = await nodes[0].createUser(`${table}_holder`, 'dba');
    await root.all(`CREATE USER TABLE ${table} (id INT PRIMARY KEY, unused TEXT, n INT);
      CREATE POLICY allowed ON ${table} AS RESTRICTIVE USING (auth.jwt() -> 'app_metadata' ->> 'banned' IS NULL)`);
    await this.waiter.ok(`INSERT INTO ${table} VALUES (1, 'text', 0)`);

    this.holding = await connect(this.holder);
    this.holderAdds = this.lock === 'row' ? 10 : 0;
    await this.holding.rows('BEGIN');
    await this.holding.rows(this.lock === 'row' ? this.asWaiter(`UPDATE ${table} SET n = n + 10`) : `LOCK ${table}`);
  }

  start(): void {
    this.outcome = this.statement.run(this);
  }

  async untilWaiting(isWaiting = true): Promise<void> {
    const sql = `SELECT 1 FROM system.lock_waits WHERE waiting_user = '${this.waiter.user}'`;
    await eventually(async () => assert.equal((await rowsOfAllNodes(sql)).length > 0, isWaiting));
  }

  /** Ends the holder's transaction, unless that has been done. */
  async commitHolder(): Promise<void> {
    if (!this.hasHolderEnded) {
      this.hasHolderEnded = true;
      await this.holding.rows('COMMIT');
    }
  }

  /** Records that an action has ended the holder's transaction. */
  loseHolder(): void {
    this.hasHolderEnded = true;
    this.holderAdds = 0;
  }

  /** Sends a request of the waiter over HTTP. */
  async post(body: object): Promise<{ outcome: string; id?: string }> {
    try {
      const response = await this.waiter.post('/v1/api/sql', body, {}, this.aborted.signal);
      const { error, transaction_id } = (await response.json()) as Reply & { transaction_id?: string };
      if (error && transaction_id !== undefined) {
        await this.waiter.post('/v1/api/sql', { sql: 'ROLLBACK', transaction_id });
      }
      return { outcome: error?.sqlstate ?? SUCCESS, id: transaction_id };
    } catch (error) {
      assert.ok(this.aborted.signal.aborted, error as Error);
      return { outcome: CLOSED };
    }
  }

  /** Checks that no statement or lock remains. A failed transaction does, if its login can no longer end it. */
  async checkNothingRemains(): Promise<void> {
    const users = `('${this.waiter.user}', '${this.holder.user}')`;
    const remains = `SELECT 'wait' FROM system.lock_waits
      UNION ALL SELECT state FROM system.transactions WHERE state <> 'failed'
      UNION ALL SELECT sql FROM system.queries WHERE user_id IN ${users}`;
    await eventually(async () => assert.deepEqual(await rowsOfAllNodes(remains), []));

    const lock = () => root.all(`BEGIN; LOCK ${this.table} NOWAIT; COMMIT`);
    await (hasMovingShards ? (await import('../lib/moving.js')).afterRelease(lock) : lock());
  }

  close(): void {
    this.aborted.abort();
    this.holding?.close();
  }
}

// ---- the statements ----

interface Statement {
  run(cell: Cell): Promise<string>;
  /** True if the attempt after the wait runs in the query pool. */
  usesPool?: boolean;
  /** True if the server runs it again with new claims, so that it may wait again before a policy rejects it. */
  restarts?: boolean;
  /** True if only COMMIT waits for a row lock, and conflicts if the holder has changed the row. */
  waitsAtCommit?: boolean;
  /** True if only the idle timeout ends its transaction after the client has gone. */
  outlivesConnection?: boolean;
}

const overHttp = (sqlOf: (cell: Cell) => string) => async (cell: Cell) =>
  (await cell.post({ sql: sqlOf(cell) })).outcome;

/** Runs the statement in a READ COMMITTED transaction of a PostgreSQL session. */
const inSession = (sqlOf: (cell: Cell) => string) => async (cell: Cell) => {
  const wire = await connect(cell.waiter);
  cell.aborted.signal.addEventListener('abort', () => wire.close());
  try {
    for (const sql of ['BEGIN', sqlOf(cell), 'COMMIT']) {
      await wire.rows(sql);
    }
    return SUCCESS;
  } catch (error) {
    assert.ok(error instanceof WireError, error as Error);
    return cell.aborted.signal.aborted ? CLOSED : error.fields.C;
  } finally {
    wire.close();
  }
};

const QUERY = 'SELECT i, 1 FROM generate_series(1, 1) i';

const statements: Record<string, Statement> = {
  'a write': { run: overHttp((cell) => cell.upsert()) },
  'a write with a query': { run: overHttp((cell) => cell.upsert(QUERY)), usesPool: true },
  'a short transaction': { run: overHttp((cell) => `BEGIN; ${cell.upsert()}; COMMIT`) },
  'a DO block': { run: overHttp((cell) => `DO $$ BEGIN ${cell.upsert()}; END $$`), usesPool: true, restarts: true },
  'LOCK TABLE': { run: overHttp((cell) => `BEGIN; LOCK ${cell.table}; ${cell.upsert()}; COMMIT`), usesPool: true },
  'a serializable transaction': {
    waitsAtCommit: true,
    outlivesConnection: true,
    async run(cell) {
      const { outcome, id } = await cell.post({ sql: `BEGIN; ${cell.upsert()}`, keep_transaction: true });
      return outcome === SUCCESS ? (await cell.post({ sql: 'COMMIT', transaction_id: id })).outcome : outcome;
    },
  },
  'a write in a session': { run: inSession((cell) => cell.upsert()) },
  'a WITH query in a session': {
    run: inSession((cell) => `WITH w AS (${cell.upsert()} RETURNING n) SELECT n FROM w`),
    usesPool: true,
  },
};

// ---- the steps ----

interface Step {
  point?: string;
  /** Starts the waiter, and returns once it is held. */
  reach(cell: Cell): Promise<unknown>;
  isLocked?: boolean; // the holder still has its lock
  needsPool?: boolean;
}

async function holdBeforeQueue(cell: Cell): Promise<void> {
  const held = await hold(nodes, 'lock.enqueue', '+');
  cell.start();
  await held.reached();
}

async function startWaiting(cell: Cell): Promise<void> {
  cell.start();
  await cell.untilWaiting();
}

const steps: Record<string, Step> = {
  'before the queue': { point: 'lock.enqueue', reach: holdBeforeQueue, isLocked: true },
  'before the queue of a released lock': {
    point: 'lock.enqueue',
    reach: (cell) => holdBeforeQueue(cell).then(() => cell.commitHolder()),
  },
  'in the queue': { reach: startWaiting, isLocked: true },
  'after the grant': {
    point: 'lock.check',
    async reach(cell) {
      await startWaiting(cell);
      await (await hold(nodes, 'lock.check', '+')).reached();
      await cell.commitHolder();
    },
  },
  'before the retry in the pool': {
    point: 'lock.retry',
    needsPool: true,
    async reach(cell) {
      await startWaiting(cell);
      const held = await hold(nodes, 'lock.retry');
      await cell.commitHolder();
      await held.reached();
    },
  },
};

// ---- the actions ----

interface Action {
  /** Returns once the action has taken effect. */
  run(cell: Cell): Promise<unknown>;
  /** The possible outcomes of the waiter's transaction. If success is not among them, the action ends the wait. */
  outcomes: string[];
  /** Runs after `run`, and may have to wait for the waiter or the holder. */
  finish?(cell: Cell): Promise<unknown>;
  /** Returns a query that has a row once `finish` is waiting, also if it does not wait for a lock. */
  waiting?(cell: Cell, step: Step): string | undefined;
  /** Lets the waiter's account write again. */
  undo?(cell: Cell): Promise<unknown>;
  needsHolder?: boolean;
  erasesWaiter?: boolean;
  /** True if a holder that has acted as the waiter can no longer commit. */
  revokesWaiter?: boolean;
}

const nothing = async () => undefined;
const ddl = (change: string): Action => ({
  run: nothing,
  finish: ({ table }) => root.ok(`ALTER TABLE ${table} ${change}`),
  // The fault point also postpones this statement, before it appears in system.lock_waits.
  waiting: ({ table }, { point, isLocked }) =>
    point === 'lock.enqueue' && isLocked
      ? `SELECT 1 FROM system.queries WHERE sql LIKE 'ALTER TABLE ${table} %'`
      : undefined,
  outcomes: [SUCCESS],
});
const setClaims = ({ waiter }: Cell, json: string) =>
  root.ok(`UPDATE auth.users SET raw_app_meta_data = '${json}' WHERE id = '${waiter.user}'`);
const kill = async (kind: string, idQuery: string) =>
  root.ok(`KILL ${kind} '${await root.value(`SELECT ${idQuery}`)}'`);
const endHolder = (end: (cell: Cell) => unknown): Action => ({
  run: async (cell) => {
    await end(cell);
    cell.loseHolder();
  },
  outcomes: [SUCCESS],
  needsHolder: true,
});
/** Returns a query that has a row once an erasure has deleted the user's rows, and waits for the store's scrub. */
const scrubbing = ({ user }: Client) => `SELECT 1 FROM system.jobs JOIN system.erasures USING (job_id)
  WHERE erasures.user_id = '${user}' AND message LIKE 'Waiting for %'`;
/** The errors of a request, and of a PostgreSQL session, whose login has ended. */
const LOGIN_ENDED = ['28P01', '28000'];

const actions: Record<string, Action> = {
  'new claims': {
    run: (cell) => setClaims(cell, '{"banned": true}'),
    undo: (cell) => setClaims(cell, '{}'),
    outcomes: ['40001', '42501', '28000'],
    revokesWaiter: true,
  },
  'ADD COLUMN': ddl('ADD COLUMN more INT DEFAULT 7'),
  'DROP COLUMN': ddl('DROP COLUMN unused'),
  'an erasure of the waiter': {
    run: ({ waiter }) => root.ok(`DROP USER '${waiter.user}' IMMEDIATELY`),
    finish: ({ waiter }) => untilErased(root, waiter.user),
    waiting: ({ waiter }) => scrubbing(waiter),
    outcomes: [...LOGIN_ENDED, '57014'],
    undo: ({ waiter }) => nodes[0].recreateUser(waiter.user),
    erasesWaiter: true,
  },
  'an erasure of the holder': {
    ...endHolder(({ holder }) => root.ok(`DROP USER '${holder.user}' IMMEDIATELY`)),
    finish: ({ holder }) => untilErased(root, holder.user),
    waiting: ({ holder }) => scrubbing(holder),
  },
  'KILL QUERY': {
    run: ({ waiter }) => kill('QUERY', `query_id FROM system.queries WHERE user_id = '${waiter.user}'`),
    outcomes: ['57014'],
  },
  'KILL SESSION': {
    run: ({ waiter }) => kill('SESSION', `session_id FROM system.sessions WHERE user_id = '${waiter.user}'`),
    outcomes: LOGIN_ENDED,
  },
  'KILL TRANSACTION': endHolder(({ holder }) =>
    kill('TRANSACTION', `transaction_id FROM system.transactions WHERE owner_id = '${holder.user}'`),
  ),
  "the end of the waiter's connection": { run: async (cell) => cell.aborted.abort(), outcomes: [CLOSED] },
  "the end of the holder's connection": endHolder((cell) => cell.holding.close()),
};

const moveShard: Action = {
  run: nothing,
  async finish({ waiter }) {
    const [shard, group] = [await shardOf(root, waiter.user), await groupOf(root, waiter.user)];
    await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${1 - group}`);
  },
  waiting: () => "SELECT 1 FROM system.shards WHERE state <> 'active'",
  outcomes: [SUCCESS, '40001'],
};

// ---- the cells ----

/** Waits until the last part of an action has ended, or is waiting. */
async function untilEndedOrWaiting(cell: Cell, finished: Promise<unknown>, waiting?: string): Promise<void> {
  let hasEnded = false;
  void Promise.allSettled([finished]).then(() => (hasEnded = true));
  const waitsForLock = `SELECT 1 FROM system.lock_waits WHERE waiting_user IS DISTINCT FROM '${cell.waiter.user}'`;
  const hasRows = async (sql?: string) => sql !== undefined && (await rowsOfAllNodes(sql)).length > 0;
  await eventually(async () => assert.ok(hasEnded || (await hasRows(waitsForLock)) || (await hasRows(waiting))));
}

async function cross(cell: Cell, step: Step, action: Action): Promise<void> {
  await cell.open();
  await step.reach(cell);

  await action.run(cell);
  const finished = action.finish?.(cell);
  if (finished) {
    await untilEndedOrWaiting(cell, finished, action.waiting?.(cell, step));
  }
  await armRunning(nodes, []);
  const mayWaitAgain = cell.statement.restarts && action.outcomes.includes('42501');
  if (step.isLocked && !action.outcomes.includes(SUCCESS) && !mayWaitAgain) {
    await cell.outcome;
    await cell.untilWaiting(false);
  }
  await cell.commitHolder().catch((error) => {
    assert.ok(action.erasesWaiter || action.revokesWaiter || action === moveShard, error);
    assert.equal(error.fields.C, '40001', error);
    cell.loseHolder();
  });
  const outcome = await cell.outcome;
  await finished;
  const mustConflict = cell.statement.waitsAtCommit && cell.holderAdds > 0;
  const outcomes = action.outcomes.map((expected) => (expected === SUCCESS && mustConflict ? '40001' : expected));
  assert.ok(outcomes.includes(outcome), `the waiter's outcome is ${outcome}`);
  await cell.checkNothingRemains();

  // A later writer finds the changes of exactly those transactions that have committed.
  await action.undo?.(cell);
  const later = await nodes[0].login(cell.waiter.user);
  const [[n]] = await later.rows(`${cell.upsert()} RETURNING n - 1`);
  if (action.erasesWaiter) {
    assert.deepEqual([n, await later.value(`SELECT count(*)::int FROM ${cell.table}`)], [0, 1]);
  } else if (outcome === CLOSED && step.point !== undefined) {
    assert.ok([0, 1].includes(Number(n) - cell.holderAdds), `n is ${n}`); // the server may not have noticed in time
  } else {
    assert.equal(n, cell.holderAdds + Number(outcome === SUCCESS));
  }
}

/** The cells that `make test` runs. */
const SAMPLE = [
  'a write, row lock, before the queue, new claims',
  'a write with a query, row lock, before the retry in the pool, new claims',
  'a WITH query in a session, table lock, before the retry in the pool, KILL SESSION',
  'a DO block, row lock, before the retry in the pool, KILL QUERY',
  'a short transaction, table lock, before the queue of a released lock, DROP COLUMN',
  'a write, row lock, after the grant, an erasure of the waiter',
  "LOCK TABLE, table lock, in the queue, the end of the holder's connection",
];

function isPossible(statement: Statement, step: Step, action: Action): boolean {
  if ((step.needsPool && !statement.usesPool) || (action.needsHolder && !step.isLocked)) {
    return false;
  }
  return !(statement.outlivesConnection && action.outcomes.includes(CLOSED));
}

/** Declares the cells of an action. Besides SAMPLE, `make test-long` has one cell for each step. */
function testCells(actionName: string, action: Action, offset: number): void {
  for (const [s, [stepName, step]] of Object.entries(steps).entries()) {
    const variants = Object.entries(statements)
      .filter(([, statement]) => isPossible(statement, step, action))
      .flatMap((statement) => (['row', 'table'] as const).map((lock) => [lock, ...statement] as const));
    for (const [v, [lock, statementName, statement]] of variants.entries()) {
      const name = `${statementName}, ${lock} lock, ${stepName}, ${actionName}`;
      const list = v === (3 * offset + 2 * s) % variants.length ? 'test-long' : 'qualify';
      const options = { pausesMoves: true };
      test(name, { ...options, list: SAMPLE.includes(name) ? undefined : list }, async (t) => {
        const cell = new Cell(lock, statement);
        t.after(() => armRunning(nodes, []).finally(() => cell.close()));
        await cross(cell, step, action);
      });
    }
  }
}

test('the table has every fault point of a lock wait', () => {
  const held = new Set(Object.values(steps).flatMap(({ point }) => point ?? []));
  assert.deepEqual([...held].sort(), pointsOf('lock'));
});

// ---- transactions of several statements ----

/** Transactions that run in the query pool. The statement that is passed to `wrap` uses the user's row. */
const transactions: Record<string, (wrap: (sql: string) => string, cell: Cell) => string> = {
  'a transaction that commits': (wrap, cell) => `BEGIN; ${wrap(cell.upsert(QUERY))}; SELECT 1; COMMIT`,
  'a transaction that rolls back': (wrap, cell) => `BEGIN; ${wrap(`${cell.upsert(QUERY)} RETURNING n`)}; ROLLBACK`,
  'a transaction that only reads': (wrap, { table }) => `BEGIN; ${wrap(`SELECT n FROM ${table}`)}; SELECT 1; COMMIT`,
};

/** Runs `body` with a cell whose holder has no lock, and asserts that the waiter's row is unchanged afterward. */
function testTransaction(name: string, body: (cell: Cell) => Promise<void>): void {
  test(name, { pausesMoves: true }, async (t) => {
    const cell = new Cell('table', statements['a write']);
    t.after(() => armRunning(nodes, []).finally(() => cell.close()));
    await cell.open();
    await cell.commitHolder();
    await body(cell);
    await setClaims(cell, '{}');
    assert.equal(await root.value(cell.asWaiter(`SELECT n FROM ${cell.table}`)), 0);
  });
}

/** Bans the waiter while the transaction is held at a point, and returns the transaction's SQLSTATE. */
async function banDuring(cell: Cell, point: string, send: () => Promise<Reply>): Promise<string | undefined> {
  const held = await hold(nodes, point);
  const reply = send();
  await held.reached();
  await setClaims(cell, '{"banned": true}');
  await held.release();
  return (await reply).error?.sqlstate;
}

/** Declares the cells in which new claims concern another statement of a transaction than its last one. */
function testTransactions(): void {
  for (const [name, sqlOf] of Object.entries(transactions)) {
    testTransaction(`${name}, before its snapshot, new claims of its caller`, async (cell) => {
      const sql = sqlOf((statement) => statement, cell);
      assert.equal(await banDuring(cell, 'txn.snapshot', () => cell.waiter.sql(sql)), '40001');
    });
    testTransaction(`${name}, before its snapshot, new claims of the user whom it acts as`, async (cell) => {
      assert.equal(await banDuring(cell, 'txn.snapshot', () => cell.holder.sql(sqlOf(cell.asWaiter, cell))), '40001');
    });
  }

  testTransaction('a commit, in the queue of a lock, new claims of the user whom it acts as', async (cell) => {
    await cell.holding.rows('BEGIN');
    await cell.holding.rows(cell.asWaiter(`UPDATE ${cell.table} SET n = n + 10`));
    const reply = root.sql(`BEGIN; ${cell.asWaiter(cell.upsert(QUERY))}; COMMIT`);
    await eventually(async () => assert.equal((await root.rows('SELECT 1 FROM system.lock_waits')).length, 1));
    await setClaims(cell, '{"banned": true}');
    assert.equal((await reply).error?.sqlstate, '40001');
    await cell.holding.rows('ROLLBACK');
  });

  testTransaction('a transaction has the claims that an earlier statement of its request has set', async (cell) => {
    const ban = `UPDATE auth.users SET raw_app_meta_data = '{"banned": true}' WHERE id = '${cell.waiter.user}'`;
    const reply = await root.sql(`${ban}; BEGIN; ${cell.asWaiter(cell.upsert())}; COMMIT`);
    assert.equal(reply.error?.sqlstate, '42501');
  });
}

describe('a lock wait', () => {
  before(async () => {
    const server = await Server.start({ config, env: replaceableFaults });
    [nodes, root] = [server.nodes, server.root()];
    await root.ok('CREATE SHARED TABLE profiles (id UUID REFERENCES auth.users)'); // creates auth.users
    await eventually(() => root.ok('SELECT * FROM auth.users'));
  });
  after(() => nodes[0].stop());

  for (const [a, [name, action]] of Object.entries(actions).entries()) {
    testCells(name, action, a);
  }
  testTransactions();
});

describe('a lock wait on two groups', { list: 'test-long', singleGroup: 'server internals' }, () => {
  before(async () => {
    const cluster = await startEightShards(config, replaceableFaults);
    await addGroup(cluster, 1, { env: replaceableFaults });
    nodes = cluster.groups.flat();
    root = nodes[0].root();
  });
  after(() => stopGroups({ groups: [nodes], config }));

  testCells('a shard move', moveShard, 0);
});
