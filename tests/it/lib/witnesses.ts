// Clients that work at all servers of a cluster while these fail, and say afterwards whether they were told the truth.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { Auth, core, createClient, LogLevel, type ClientOptions, type KalamError } from '@kalamdb/client';
import { Client, isNetworkError, type Reply } from './http.js';
import { isLinearizable, type Call } from './linearizable.js';
import { eventually, pace, sleep, type Random } from './random.js';
import type { Server } from './server.js';

export interface Witness {
  /** Each is called again and again, beside the others. */
  steps: (() => Promise<void>)[];
  /** When the cluster is whole again and no step runs. Gives a line for the report. */
  testify(): Promise<string>;
}

export interface Scene {
  nodes: Server[];
  /** Of a dba. */
  token: string;
  random: Random;
}

/** The witnesses work until `trouble` ends, or one of them fails, which `isOver` tells. Then they testify. */
export async function working(witnesses: Witness[], trouble: (isOver: () => boolean) => Promise<void>): Promise<void> {
  let isOver = false;
  const work = witnesses.flatMap(({ steps }) => steps).map(async (step) => {
    while (!isOver) {
      await pace();
      await step();
    }
  });
  const ends = [trouble(() => isOver), ...work].map((one) => one.finally(() => (isOver = true)));
  await Promise.allSettled(ends);
  await Promise.all(ends);
  for (const witness of witnesses) {
    console.log(await witness.testify());
  }
}

const clientsOf = ({ nodes, token }: Scene) => nodes.map((node) => new Client(() => node.url, () => token, 'witness'));

type Sdk = ReturnType<typeof createClient>;
const connected: Sdk[] = [];
after(() => Promise.all(connected.map((sdk) => sdk.disconnect())));

/** A client of the SDK that knows all servers, and begins at one. */
export function connect({ nodes, token }: Omit<Scene, 'random'>, first: number, more?: Partial<ClientOptions>): Sdk {
  const url = [...nodes.slice(first), ...nodes.slice(0, first)].map((node) => node.url);
  connected.push(createClient({ url, auth: Auth.jwt(token), logLevel: LogLevel.None, ...more }));
  return connected.at(-1)!;
}

/** Errors after which the write has not happened, and will not. */
const REFUSALS = ['CLUSTER_UNAVAILABLE', 'NOT_LEADER', 'DISK_FULL'];
const DOUBTS = ['COMMIT_UNKNOWN', 'FORWARD_FAILED'];

async function send(client: Client, sql: string): Promise<Reply | 'refused' | 'unknown'> {
  const reply = await client.sql(sql).catch((error: NodeJS.ErrnoException) => {
    assert.ok(isNetworkError(error), error);
    return error.code === 'ECONNREFUSED' ? 'refused' : 'unknown';
  });
  if (typeof reply !== 'string' && reply.http === 200) {
    return reply;
  }
  await sleep(20); // a server that is down is not asked in a tight loop
  if (typeof reply === 'string') {
    return reply;
  }
  const { code, retryable } = reply.error!;
  assert.ok(retryable || [...REFUSALS, ...DOUBTS].includes(code), `${JSON.stringify(reply.error)}\nstatement: ${sql}`);
  return DOUBTS.includes(code) ? 'unknown' : 'refused';
}

const CALLS_OF_A_REGISTER = 60;

/** Reads, writes and conditional writes of one row at all servers. A missing row has the value 0. */
export async function registers(scene: Scene): Promise<Witness> {
  const clients = clientsOf(scene);
  await clients[0].ok("CREATE TABLE default.registers (id INT PRIMARY KEY, value INT) WITH (TYPE = 'SHARED')");
  const histories: Call[][] = [];
  let [begun, values, seen] = [0, 0, 0];

  async function step(client: Client): Promise<void> {
    const id = Math.floor(begun++ / CALLS_OF_A_REGISTER);
    const history = (histories[id] ??= []);
    const [wrote, expected] = [++values, seen];
    const kind = scene.random.pick(expected ? ['read', 'read', 'write', 'swap'] : ['read', 'write']);
    const sql = kind === 'read' ? `SELECT value FROM default.registers WHERE id = ${id}`
      : kind === 'swap' ? `UPDATE default.registers SET value = ${wrote} WHERE id = ${id} AND value = ${expected}`
      : `INSERT INTO default.registers VALUES (${id}, ${wrote}) ON CONFLICT (id) DO UPDATE SET value = ${wrote}`;
    const start = performance.now();
    const reply = await send(client, sql);
    const call = { start, end: reply === 'unknown' ? Infinity : performance.now(), at: client.url };
    const result = typeof reply === 'string' ? undefined : reply.results[0];
    if (reply === 'refused' || (kind === 'read' && !result)) {
      return;
    }
    if (kind === 'read') {
      seen = (result!.rows![0]?.[0] ?? 0) as number;
      history.push({ ...call, found: seen });
    } else if (kind === 'swap') {
      history.push(result?.row_count === 0 ? { ...call, missed: expected } : { ...call, found: expected, wrote });
    } else {
      history.push({ ...call, wrote });
    }
  }

  return {
    steps: [...clients, ...clients].map((client) => () => step(client)),
    async testify() {
      for (const client of clients) {
        const last = new Map(await client.rows('SELECT id, value FROM default.registers') as [number, number][]);
        const now = performance.now();
        histories.forEach((calls, id) => calls.push({ start: now, end: now, found: last.get(id) ?? 0 }));
      }
      histories.forEach((calls, id) => assert.ok(isLinearizable(calls, 0),
        `register ${id} has no order:\n${calls.map((call) => JSON.stringify(call)).join('\n')}`));
      const calls = histories.flat();
      return `${calls.length} calls to registers, ${calls.filter(({ end }) => end === Infinity).length} unanswered`;
    },
  };
}

/** New rows at all servers, and live queries that begin at each: of the SDK, which goes on wherever it can. */
export async function ledger(scene: Scene): Promise<Witness> {
  const clients = clientsOf(scene);
  await clients[0].ok("CREATE TABLE default.ledger (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  const outcomes = new Map<number, 'written' | 'refused' | 'unknown'>();
  let last = 0;
  const listeners = await Promise.all(clients.map(async (_, first) => {
    const listener = { sdk: connect(scene, first), ids: [] as number[], complaints: [] as unknown[] };
    await listener.sdk[core].live.subscribe({ sql: 'SELECT id FROM default.ledger' }, (event) => {
      listener.ids.push(...('rows' in event ? event.rows.map(({ id }) => id as number) : []));
      if (event.type === 'error' || (event.type === 'subscription_ack' && event.resync)) {
        listener.complaints.push(event);
      }
    }).ready;
    return listener;
  }));

  async function write(client: Client): Promise<void> {
    const id = ++last;
    const reply = await send(client, `INSERT INTO default.ledger VALUES (${id})`);
    outcomes.set(id, typeof reply === 'string' ? reply : 'written');
  }
  /** Sent until it is answered: done twice, it would fail for its key. */
  async function writeOnce(sdk: Sdk): Promise<void> {
    const id = ++last;
    while (!outcomes.has(id)) {
      await sdk.insert('default.ledger', { id }, { idempotencyKey: `row ${id}` }).then(
        () => outcomes.set(id, 'written'),
        (error: KalamError) => (error.retryable ? sleep(20) : Promise.reject(error))); // a client's pause
    }
  }

  return {
    steps: [...clients.map((client) => () => write(client)), ...listeners.map(({ sdk }) => () => writeOnce(sdk))],
    async testify() {
      const ids: number[] = [];
      for (let page: unknown[][] | undefined; page?.length !== 0;) { // an answer has a limit
        page = await clients[0].rows(`SELECT id FROM default.ledger ORDER BY _seq LIMIT 50000 OFFSET ${ids.length}`);
        ids.push(...page.flat() as number[]);
      }
      const there = new Set(ids);
      const wrong = [...outcomes].filter(([id, how]) => how !== 'unknown' && there.has(id) !== (how === 'written'));
      assert.deepEqual(wrong, [], 'a row is there if it was acknowledged, and not if it was refused');
      for (const { ids: heard, complaints } of listeners) {
        await eventually(() => assert.ok(heard.length >= ids.length, `${heard.length} of ${ids.length}`), 30_000);
        const at = heard.findIndex((id, i) => id !== ids[i]);
        assert.equal(at, -1, `a live query has ${heard.slice(at, at + 5)} for ${ids.slice(at, at + 5)}`);
        assert.deepEqual(complaints, []);
      }
      return `${ids.length} rows, each heard once and in order by ${listeners.length} live queries`;
    },
  };
}

/** Transactions over several requests move money between a user's account and a shared one. The sum stays. */
export async function transfers(scene: Scene): Promise<Witness> {
  const clients = clientsOf(scene);
  await clients[0].all(['USER', 'SHARED'].map((type) => `
    CREATE TABLE default.${type}_money (id INT PRIMARY KEY, amount INT) WITH (TYPE = '${type}');
    INSERT INTO default.${type}_money VALUES (0, 0), (1, 0), (2, 0)`).join(';'));
  const sdks = clients.map((_, first) => connect(scene, first));
  let [done, doubtful] = [0, 0];

  const transfer = (id: number) => sdks[id].transaction(async (tx) => {
    await tx.sql`UPDATE default.user_money SET amount = amount - 1 WHERE id = ${id}`;
    await tx.sql`UPDATE default.shared_money SET amount = amount + 1 WHERE id = ${id}`;
  }).then(() => void done++, async (error: KalamError) => {
    assert.ok(error.retryable || DOUBTS.includes(error.code), error); // the SDK does not try for ever
    doubtful++;
    await sleep(20); // as after any other failure
  });
  async function audit(client: Client): Promise<void> {
    const reply = await send(client, 'SELECT SUM(amount) FROM ' +
      '(SELECT amount FROM default.user_money UNION ALL SELECT amount FROM default.shared_money) AS accounts');
    assert.equal(typeof reply === 'string' ? '0' : reply.results[0].rows![0][0], '0', `the sum at ${client.url}`);
  }

  return {
    steps: clients.flatMap((client, id) => [() => transfer(id), () => audit(client)]),
    async testify() {
      const moved = Number(await clients[0].value('SELECT SUM(amount) FROM default.shared_money'));
      assert.ok(done <= moved && moved <= done + doubtful, `${moved} moved, by ${done} and maybe ${doubtful} more`);
      return `${moved} transactions, ${doubtful} given up`;
    },
  };
}
