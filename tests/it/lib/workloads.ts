// Workloads that run on all nodes of a cluster while nodes fail, and afterwards verify that the responses they received
// were consistent.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { Auth, core, createClient, LogLevel, type ClientOptions, type KalamError } from '@kalamdb/client';
import { Client, isNetworkError, type Reply } from './http.js';
import { isLinearizable, type Call } from './linearizable.js';
import { ListAppend } from './list_append.js';
import { backOff, eventually, pace, type Random } from './random.js';
import type { Server } from './server.js';
import { Wire } from './wire.js';

export interface Workload {
  /** The workload's operations. Each function is called in a loop, concurrently with the others. */
  steps: (() => Promise<void>)[];
  /**
   * Checks the results and returns a summary line. Called after all steps have stopped and the cluster has recovered.
   */
  verify(): Promise<string>;
}

export interface WorkloadContext {
  nodes: Server[];
  /** The access token of the user `witness`, which has the dba role and the default password. */
  token: string;
  random: Random;
}

/**
 * Runs the workloads concurrently with `disrupt` until it returns or a step fails, and then verifies them. `disrupt`
 * can call `isOver` to detect such a failure.
 */
export async function runWorkloads(
  workloads: Workload[],
  disrupt: (isOver: () => boolean) => Promise<void>,
): Promise<void> {
  let isOver = false;
  const work = workloads
    .flatMap(({ steps }) => steps)
    .map(async (step) => {
      while (!isOver) {
        await pace();
        await step();
      }
    });
  const ends = [disrupt(() => isOver), ...work].map((one) => one.finally(() => (isOver = true)));
  await Promise.allSettled(ends);
  await Promise.all(ends);
  for (const workload of workloads) {
    console.log(await workload.verify());
  }
}

const clientsOf = ({ nodes, token }: WorkloadContext) =>
  nodes.map(
    (node) =>
      new Client(
        () => node.url,
        () => token,
        'witness',
      ),
  );

type Sdk = ReturnType<typeof createClient>;
const connected: Sdk[] = [];
after(() => Promise.all(connected.map((sdk) => sdk.disconnect())));

/** Creates an SDK client that has the URLs of all nodes, and connects to the node at index `first`. */
export function connect(
  { nodes, token }: Omit<WorkloadContext, 'random'>,
  first: number,
  more?: Partial<ClientOptions>,
): Sdk {
  const url = [...nodes.slice(first), ...nodes.slice(0, first)].map((node) => node.url);
  connected.push(createClient({ url, auth: Auth.jwt(token), logLevel: LogLevel.None, ...more }));
  return connected.at(-1)!;
}

/** Error codes that guarantee that the write has not taken effect and never will. */
const REJECTED = ['CLUSTER_UNAVAILABLE', 'NOT_LEADER', 'DISK_FULL'];
const IN_DOUBT = ['COMMIT_UNKNOWN', 'FORWARD_FAILED'];

/** Returns the response if the statement has succeeded, or has failed with the SQLSTATE `expected`. */
async function send(client: Client, sql: string, expected?: string): Promise<Reply | 'refused' | 'unknown'> {
  const reply = await client.sql(sql).catch((error: NodeJS.ErrnoException) => {
    assert.ok(isNetworkError(error), error);
    return error.code === 'ECONNREFUSED' ? 'refused' : 'unknown';
  });
  if (typeof reply !== 'string' && (reply.http === 200 || (expected && reply.error?.sqlstate === expected))) {
    return reply;
  }
  await backOff();
  if (typeof reply === 'string') {
    return reply;
  }
  const { code, retryable } = reply.error!;
  assert.ok(
    retryable || [...REJECTED, ...IN_DOUBT].includes(code),
    `${JSON.stringify(reply.error)}\nstatement: ${sql}`,
  );
  return IN_DOUBT.includes(code) ? 'unknown' : 'refused';
}

const CALLS_OF_A_REGISTER = 60;

type Effect = Pick<Call, 'found' | 'missed' | 'wrote'>;

interface RegisterOperation {
  sql: string;
  /** The SQLSTATE of an error that depends on the register's value. */
  sqlstate?: string;
  /** What the operation may have done if there is no response. Absent if it never changes the register. */
  unanswered?: Effect;
  answered(reply: Reply): Effect;
}

/** Returns the possible operations on a register. `wrote` is a new value, and `expected` an earlier one or 0. */
function registerOperations(id: number, wrote: number, expected: number): RegisterOperation[] {
  const [table, key] = ['default.registers', `WHERE id = ${id}`];
  const read = (sql: string): RegisterOperation => ({
    sql,
    answered: ({ results }) => ({ found: (results[0].rows![0]?.[0] ?? 0) as number }),
  });
  const swap = (sql: string, found: number, to: number, sqlstate?: string): RegisterOperation => ({
    sql,
    sqlstate,
    unanswered: { found, wrote: to },
    answered: ({ error, results }) => (error || results[0].row_count === 0 ? { missed: found } : { found, wrote: to }),
  });
  const insert = `INSERT INTO ${table} VALUES (${id}, ${wrote})`;
  const unconditional = [
    read(`SELECT value FROM ${table} ${key}`),
    read(`SELECT value FROM ${table} ${key}`),
    read(`UPDATE ${table} SET value = value ${key} RETURNING value`),
    {
      sql: `${insert} ON CONFLICT (id) DO UPDATE SET value = ${wrote}`,
      unanswered: { wrote },
      answered: () => ({ wrote }),
    },
    swap(insert, 0, wrote, '23505'),
  ];
  if (expected === 0) {
    return unconditional;
  }
  return [
    ...unconditional,
    swap(`UPDATE ${table} SET value = ${wrote} ${key} AND value = ${expected}`, expected, wrote),
    swap(`DELETE FROM ${table} ${key} AND value = ${expected}`, expected, 0),
    {
      sql: `UPDATE ${table} SET value = value + 0 / (value - ${expected}) ${key}`,
      sqlstate: '22012',
      answered: ({ error }) => (error ? { found: expected } : { missed: expected }),
    },
  ];
}

/**
 * Returns a workload of reads, writes and compare-and-set operations on single rows through all nodes, which must be
 * linearizable. That includes the writes that change no row or fail. A missing row has the value 0.
 */
export async function registers(context: WorkloadContext): Promise<Workload> {
  const clients = clientsOf(context);
  await clients[0].ok("CREATE TABLE default.registers (id INT PRIMARY KEY, value INT) WITH (TYPE = 'SHARED')");
  const histories: Call[][] = [];
  let [begun, values, seen] = [0, 0, 0];
  let ticks = 0; // a logical clock, which orders the starts and the ends of the calls

  async function step(client: Client): Promise<void> {
    const id = Math.floor(begun++ / CALLS_OF_A_REGISTER);
    const history = (histories[id] ??= []);
    const operation = context.random.pick(registerOperations(id, ++values, seen));
    const start = ++ticks;
    const reply = await send(client, operation.sql, operation.sqlstate);
    const call = { start, end: reply === 'unknown' ? Infinity : ++ticks, at: client.url };
    if (typeof reply !== 'string') {
      const effect = operation.answered(reply);
      seen = effect.wrote ?? effect.found ?? seen;
      history.push({ ...call, ...effect });
    } else if (reply === 'unknown' && operation.unanswered) {
      history.push({ ...call, ...operation.unanswered });
    }
  }

  return {
    steps: [...clients, ...clients].map((client) => () => step(client)),
    async verify() {
      for (const client of clients) {
        const last = new Map((await client.rows('SELECT id, value FROM default.registers')) as [number, number][]);
        const now = ++ticks;
        histories.forEach((calls, id) => calls.push({ start: now, end: now, found: last.get(id) ?? 0 }));
      }
      histories.forEach((calls, id) =>
        assert.ok(
          isLinearizable(calls, 0),
          `register ${id} is not linearizable:\n${calls.map((call) => JSON.stringify(call)).join('\n')}`,
        ),
      );
      const calls = histories.flat();
      return `${calls.length} calls to registers, ${calls.filter(({ end }) => end === Infinity).length} unanswered`;
    },
  };
}

/**
 * Returns a workload that inserts rows through all nodes and follows them with SDK live queries. One live query starts
 * on each node, and the SDK fails over to other nodes as needed.
 */
export async function ledger(context: WorkloadContext): Promise<Workload> {
  const clients = clientsOf(context);
  await clients[0].ok("CREATE TABLE default.ledger (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  const outcomes = new Map<number, 'written' | 'refused' | 'unknown'>();
  let last = 0;
  const listeners = await Promise.all(
    clients.map(async (_, first) => {
      const listener = { sdk: connect(context, first), ids: [] as number[], problems: [] as unknown[] };
      await listener.sdk[core].live.subscribe({ sql: 'SELECT id FROM default.ledger' }, (event) => {
        listener.ids.push(...('rows' in event ? event.rows.map(({ id }) => id as number) : []));
        if (event.type === 'error' || (event.type === 'subscription_ack' && event.resync)) {
          listener.problems.push(event);
        }
      }).ready;
      return listener;
    }),
  );

  async function write(client: Client): Promise<void> {
    const id = ++last;
    const reply = await send(client, `INSERT INTO default.ledger VALUES (${id})`);
    outcomes.set(id, typeof reply === 'string' ? reply : 'written');
  }
  /** Retries an insert with an idempotency key until it succeeds. Applying it twice would violate the primary key. */
  async function writeIdempotent(sdk: Sdk): Promise<void> {
    const id = ++last;
    while (!outcomes.has(id)) {
      await sdk.insert('default.ledger', { id }, { idempotencyKey: `row ${id}` }).then(
        () => outcomes.set(id, 'written'),
        (error: KalamError) => (error.retryable ? backOff() : Promise.reject(error)),
      );
    }
  }

  return {
    steps: [
      ...clients.map((client) => () => write(client)),
      ...listeners.map(
        ({ sdk }) =>
          () =>
            writeIdempotent(sdk),
      ),
    ],
    async verify() {
      const ids: number[] = [];
      for (let page: unknown[][] | undefined; page?.length !== 0;) {
        // Read in pages, because the size of a result is limited.
        page = await clients[0].rows(`SELECT id FROM default.ledger ORDER BY _seq LIMIT 50000 OFFSET ${ids.length}`);
        ids.push(...(page.flat() as number[]));
      }
      const there = new Set(ids);
      const wrong = [...outcomes].filter(([id, how]) => how !== 'unknown' && there.has(id) !== (how === 'written'));
      assert.deepEqual(wrong, [], 'acknowledged rows must exist, and rejected rows must not');
      for (const { ids: received, problems } of listeners) {
        await eventually(() => assert.ok(received.length >= ids.length, `${received.length} of ${ids.length}`));
        const at = received.findIndex((id, i) => id !== ids[i]);
        assert.equal(at, -1, `live query: ${received.slice(at, at + 5)}; expected ${ids.slice(at, at + 5)}`);
        assert.deepEqual(problems, []);
      }
      return `${ids.length} rows, each received once and in order by ${listeners.length} live queries`;
    },
  };
}

/**
 * Returns a workload of multi-request transactions that move money from a user's account to a shared account. The total
 * must stay constant.
 */
export async function transfers(context: WorkloadContext): Promise<Workload> {
  const clients = clientsOf(context);
  await clients[0].all(
    ['USER', 'SHARED']
      .map(
        (type) => `
    CREATE TABLE default.${type}_money (id INT PRIMARY KEY, amount INT) WITH (TYPE = '${type}');
    INSERT INTO default.${type}_money VALUES (0, 0), (1, 0), (2, 0)`,
      )
      .join(';'),
  );
  const sdks = clients.map((_, first) => connect(context, first));
  let [done, doubtful] = [0, 0];

  const transfer = (id: number) =>
    sdks[id]
      .transaction(async (tx) => {
        await tx.sql`UPDATE default.user_money SET amount = amount - 1 WHERE id = ${id}`;
        await tx.sql`UPDATE default.shared_money SET amount = amount + 1 WHERE id = ${id}`;
      })
      .then(
        () => void done++,
        async (error: KalamError) => {
          // A retryable error can surface here, because the SDK limits its retries.
          assert.ok(error.retryable || IN_DOUBT.includes(error.code), error);
          doubtful++;
          await backOff();
        },
      );
  async function audit(client: Client): Promise<void> {
    const reply = await send(
      client,
      'SELECT SUM(amount) FROM ' +
        '(SELECT amount FROM default.user_money UNION ALL SELECT amount FROM default.shared_money) AS accounts',
    );
    assert.equal(typeof reply === 'string' ? '0' : reply.results[0].rows![0][0], '0', `the sum at ${client.url}`);
  }

  return {
    steps: clients.flatMap((client, id) => [() => transfer(id), () => audit(client)]),
    async verify() {
      const moved = Number(await clients[0].value('SELECT SUM(amount) FROM default.shared_money'));
      assert.ok(done <= moved && moved <= done + doubtful, `${moved} moved; ${done} commits and ${doubtful} in doubt`);
      return `${moved} transactions, ${doubtful} abandoned`;
    },
  };
}

/** Returns a workload of transactions that contend for a few lists, and must be strictly serializable. */
export async function listAppends({ nodes, random }: WorkloadContext): Promise<Workload> {
  const wire = await Wire.connect(nodes[0], { user: 'witness' });
  await wire.rows(ListAppend.SCHEMA).finally(() => wire.close());
  const lists = new ListAppend(random, 'witness');
  return {
    steps: [...nodes, ...nodes].map((node) => lists.client(node)),
    async verify() {
      assert.deepEqual(await lists.finish(nodes[0]), {});
      const [committed, unknown] = [lists.count('committed'), lists.count('unknown')];
      return `${lists.history.length} transactions on lists, ${committed} committed and ${unknown} in doubt`;
    },
  };
}
