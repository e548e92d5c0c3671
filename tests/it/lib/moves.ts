// A cluster with few shards, and clients that verify that shard moves lose and repeat nothing.
import assert from 'node:assert/strict';
import { SECRET } from './cluster.js';
import { addGroup, type Sharded, through } from './groups.js';
import { type Client, isNetworkError, type Reply, type Row } from './http.js';
import { backOff, eventually, sleep } from './random.js';
import { type Config, makeStorageDir, Server } from './server.js';
import type { TransactionReply } from './transaction.js';
import { type Message, Socket } from './ws.js';

/** Returns an environment in which a server compares both copies of each shard that it receives. */
export const verifying = () => ({ KALAMDB_FAULT: 'move.verify:1+' });

/** Starts group 0 as a former single server with 8 shards, because a new cluster always has 256. */
export async function startEightShards(
  config: Config = {},
  env: Record<string, string> = verifying(),
): Promise<Sharded> {
  const single = await Server.start({ config: { 'storage.user_shards': 8 } });
  await single.stop();
  const cluster: Sharded = {
    groups: [],
    config: { 'auth.jwt_secret': SECRET, 'storage.local_url': makeStorageDir(), ...config },
  };
  const [first] = await addGroup(cluster, 1, { dataDir: single.dataDir, env });
  await eventually(() => first.root().ok('CLUSTER ENABLE SHARDING'));
  return cluster;
}

export const shardOf = async (root: Client, user: string) =>
  Number(await root.value('SELECT shard_id FROM system.users WHERE user_id = $1', [user]));

/** The rows that one writer inserts, with consecutive ids. */
export interface Series {
  /** The account that reads the rows. */
  client: Client;
  table: string;
  /** The ids from 1 to this one are acknowledged. */
  written: number;
  /** The number of rows that each subscriber has received. */
  received: number[];
}

/** The body of a response, which has the status 0 if none arrived. */
type Outcome = Partial<TransactionReply> & { http: number };

/** How the clients of a MoveLoad space their requests. */
interface Pacing {
  pause(): Promise<void>;
  /** Returns the signal at which a request is abandoned, so that its retry competes with it if it was only delayed. */
  deadline?(): AbortSignal;
}

/** Returns the pacing for the long lists, whose nodes can be frozen or cut off. */
export const slowClients = (pauseMs: number): Pacing => ({
  pause: () => sleep(pauseMs),
  deadline: () => AbortSignal.timeout(6000),
});

const OUTAGE_CODES: unknown[] = ['CLUSTER_UNAVAILABLE', 'NOT_LEADER', 'OVERLOADED'];

/** Returns the group in which a transaction began, which is byte 11 of its id. */
const groupOf = (transaction: string) => parseInt(transaction.slice(26, 28), 16);

/** A writer and a subscriber for each user, and one consumer. They use all running nodes in turn. */
export class MoveLoad {
  private readonly series: Series[] = [];
  /** `transferred` counts only the commits on a SHARED table, because their final group is known. */
  readonly counts = { rows: 0, retries: 0, subscriptions: 0, commits: 0, transferred: 0, restarted: 0 };
  private readonly consumed = new Map<string, string>();
  private readonly writers: Promise<unknown>[] = [];
  private readonly readers: Promise<unknown>[] = [];
  private readonly failures: unknown[] = [];
  private readonly record = (error: unknown) => this.failures.push(error);
  private stage: 'writing' | 'reading' | 'stopped' = 'writing';
  private turn = 0;

  /** Unless `hasOutages` is set, every request must succeed at its first attempt. Clients pause between requests. */
  constructor(
    private readonly cluster: Sharded,
    private readonly hasOutages: boolean,
    private readonly pacing: Pacing = { pause: backOff },
  ) {}

  async start(nUsers: number): Promise<void> {
    const [node] = this.cluster.groups[0];
    await node.root().all(`CREATE NAMESPACE w; CREATE USER TABLE w.items (n SERIAL PRIMARY KEY, id INT);
      CREATE TOPIC w.events WITH (visibility_timeout_seconds = 2);
      ALTER TOPIC w.events ADD SOURCE w.items ON INSERT WITH (payload = 'full')`);
    for (let i = 0; i < nUsers; i++) {
      this.add(await node.createUser(`user${i}`), 'w.items', (series) => this.insert(series));
    }
    this.readers.push(this.consume(await node.createUser('worker', 'dba')).catch(this.record));
    await this.progress();
  }

  /** Adds a writer of a SHARED table, and transactions of a service account on another one and on users' tables. */
  async startService(nUsers: number): Promise<void> {
    const [node] = this.cluster.groups[0];
    const service = await node.createUser('backend', 'service');
    for (const table of ['w.notices', 'w.ledger']) {
      await node.root().ok(`CREATE SHARED TABLE ${table} (n SERIAL PRIMARY KEY, id INT)`);
    }
    this.add(service, 'w.notices', (series) => this.insert(series), this.cluster.groups);
    this.add(service, 'w.ledger', (series) => this.transact(service, series), this.cluster.groups);
    for (let i = 0; i < nUsers; i++) {
      this.add(await node.createUser(`customer${i}`), 'w.items', (series) => this.transact(service, series));
    }
    await this.progress();
  }

  /** Waits until each subscriber has received a row that was written after the call. */
  async progress(): Promise<void> {
    const before = this.series.map(({ written }) => written + 2); // a transaction with two rows may be in progress
    const stalled = () => this.series.filter(({ received }, i) => Math.min(...received) <= before[i]);
    const describe = ({ client, ...rest }: Series) => JSON.stringify({ user: client.user, ...rest });
    await eventually(() => this.failures.length > 0 || assert.deepEqual(stalled().map(describe), []));
    assert.deepEqual(this.failures, []);
  }

  /** Stops the clients, and checks that the table, the subscribers and the consumer have each write exactly once. */
  async verify(): Promise<void> {
    await this.progress();
    this.stage = 'reading';
    await Promise.all(this.writers);
    for (const { client, table, written, received } of this.series) {
      const ids = Array.from({ length: written }, (_, i) => i + 1);
      const { results } = await this.send<Reply>(client, 'sql', { sql: `SELECT id FROM ${table} ORDER BY n` });
      assert.deepEqual(results[0].rows?.flat(), ids);
      const published = table === 'w.items' ? ids : [];
      await eventually(() => {
        assert.deepEqual(this.failures, []);
        assert.deepEqual(new Set(received), new Set([written]));
        const messages = [...this.consumed.values()].filter((m) => m.startsWith(`${client.user}:`));
        assert.deepEqual(messages.sort(), published.map((id) => `${client.user}:${id}`).sort());
      });
    }
    await this.stop();
  }

  async stop(): Promise<void> {
    this.stage = 'stopped';
    await Promise.all([...this.writers, ...this.readers]);
  }

  /**
   * Starts a writer, where `write` returns the number of rows that it has added. Also starts a subscriber for each
   * element of `groups`, which uses only those nodes. By default, one subscriber uses all nodes.
   */
  private add(client: Client, table: string, write: (series: Series) => Promise<number>, groups?: Server[][]): void {
    const series: Series = { client, table, written: 0, received: [] };
    this.series.push(series);
    this.writers.push(this.keepWriting(series, write).catch(this.record));
    for (const nodes of groups ?? [undefined]) {
      this.readers.push(this.subscribe(series, nodes).catch(this.record));
    }
  }

  private atNextNode(client: Client, nodes = this.cluster.groups.flat()): Client {
    const running = nodes.filter((node) => node.alive());
    return through(running[this.turn++ % running.length] ?? nodes[0], client);
  }

  private async attempt(client: Client, path: string, body: object, headers = {}): Promise<Outcome> {
    const signal = this.pacing.deadline?.();
    const response = await this.atNextNode(client)
      .post(path, body, headers, signal)
      .catch((error) => assert.ok(signal?.aborted || isNetworkError(error), error));
    return response ? { ...((await response.json()) as object), http: response.status } : { http: 0 };
  }

  /** Repeats a request until it succeeds, or fails with an error that an outage does not explain. */
  private async persist(client: Client, path: string, body: object, headers = {}): Promise<Outcome> {
    for (;;) {
      const outcome = await this.attempt(client, `/v1/api/${path}`, body, headers);
      if (!this.isOutage(outcome) || this.stage === 'stopped') {
        return outcome;
      }
      this.counts.retries++;
      await this.pacing.pause(); // waits for an election or a restart
    }
  }

  private isOutage({ http }: Outcome): boolean {
    return this.hasOutages && (http === 0 || http > 500);
  }

  private async send<T>(client: Client, path: string, body: object, headers = {}): Promise<T> {
    const outcome = await this.persist(client, path, body, headers);
    assert.equal(outcome.http, 200, `${client.user}, ${JSON.stringify(body)}: ${JSON.stringify(outcome)}`);
    return outcome as T;
  }

  private async keepWriting(series: Series, write: (series: Series) => Promise<number>): Promise<void> {
    while (this.stage === 'writing') {
      const nRows = await write(series);
      series.written += nRows;
      this.counts.rows += nRows;
      await this.pacing.pause(); // keeps the load light
    }
  }

  protected async insert({ client, table, written }: Series): Promise<number> {
    const headers = this.hasOutages ? { 'idempotency-key': `${written + 1}` } : {};
    await this.send(client, 'sql', { sql: `INSERT INTO ${table} (id) VALUES (${written + 1})` }, headers);
    return 1;
  }

  /** Inserts two rows in a transaction of four requests. Returns 0 if the transaction must be repeated. */
  private async transact(service: Client, { client, table, written }: Series): Promise<number> {
    const inserts = [1, 2]
      .map((i) => `INSERT INTO ${table} (id) VALUES (${written + i})`)
      .map((sql) => (client === service ? sql : `EXECUTE AS USER '${client.user}' (${sql})`));
    let transaction_id: string | undefined;
    const abandon = async (sql: string, outcome: Outcome) => {
      if (transaction_id !== undefined) {
        await this.attempt(service, '/v1/api/sql', { sql: 'ROLLBACK', transaction_id });
      }
      // A repeated COMMIT gets 25P01 if an earlier attempt has failed, and its response was lost.
      const state = outcome.error?.sqlstate;
      const isExpected = this.isOutage(outcome) || state === '40001' || (sql === 'COMMIT' && state === '25P01');
      assert.ok(isExpected, `${table} of ${client.user}, ${sql}: ${JSON.stringify(outcome)}`);
      this.counts.restarted++;
      return 0;
    };

    // The transaction begins in the group of an arbitrary node, so its first write often has to transfer it.
    for (const sql of ['BEGIN', ...inserts]) {
      const outcome = await this.attempt(service, '/v1/api/sql', { sql, transaction_id, keep_transaction: true });
      if (outcome.http !== 200) {
        return await abandon(sql, outcome);
      }
      transaction_id = outcome.transaction_id;
      await this.pacing.pause(); // lets faults happen between the requests
    }

    const headers = { 'idempotency-key': transaction_id };
    const outcome = await this.persist(service, 'sql', { sql: 'COMMIT', transaction_id }, headers);
    if (outcome.http !== 200) {
      return await abandon('COMMIT', outcome);
    }
    this.counts.commits++;
    this.counts.transferred += Number(client === service && groupOf(transaction_id!) !== 0);
    return inserts.length;
  }

  private async subscribe({ client, table, received }: Series, nodes?: Server[]): Promise<void> {
    const index = received.push(0) - 1;
    let from = '0';
    let socket: Socket | undefined;
    const receive = (m: Message) => {
      if (m.type === 'error' && this.hasOutages && OUTAGE_CODES.includes(m.code)) {
        socket?.drop();
      } else if (m.resync || (m.type === 'error' && m.code !== 'WRONG_GROUP')) {
        this.record(m);
      }
      for (const row of (m.rows ?? []) as Row[]) {
        if (row.id !== received[index] + 1) {
          this.record(`${table} of ${client.user}: subscriber ${index} received ${row.id} after ${received[index]}`);
        }
        received[index] = Number(row.id);
        from = String(row._seq);
      }
    };
    while (this.stage !== 'stopped') {
      if (!socket || socket.closed) {
        socket = await Socket.open(this.atNextNode(client, nodes), { keep: false }).catch(() => undefined);
        socket?.handlers.set('s', receive);
        socket?.subscribe('s', `SELECT * FROM ${table}`, { from });
        this.counts.subscriptions += socket ? 1 : 0;
      }
      await this.pacing.pause(); // lets the subscriber miss some writes before it resumes
    }
    await socket?.close();
  }

  private async consume(worker: Client): Promise<void> {
    const group = { topic_id: 'w.events', group_id: 'g' };
    const acknowledged = new Map<unknown, number>();
    while (this.stage !== 'stopped') {
      const request = { ...group, start: 'Earliest', timeout_seconds: 0, limit: 1000 };
      const { messages } = await this.send<{ messages: Row[] }>(worker, 'topics/consume', request);
      for (const m of messages) {
        const position = `${m.partition_id}:${m.offset}`;
        const content = `${m.user}:${JSON.parse(atob(m.payload as string)).id}`;
        assert.ok(
          Number(m.offset) > (acknowledged.get(m.partition_id) ?? -1),
          `${position} was delivered after its ACK`,
        );
        assert.equal(this.consumed.get(position) ?? content, content);
        this.consumed.set(position, content);
      }
      for (const partition_id of new Set(messages.map((m) => m.partition_id))) {
        const upto_offset = Math.max(
          ...messages.filter((m) => m.partition_id === partition_id).map((m) => Number(m.offset)),
        );
        const ack = await this.send<Row>(worker, 'topics/ack', { ...group, partition_id, upto_offset });
        acknowledged.set(partition_id, Number(ack.acknowledged_offset));
      }
      await this.pacing.pause(); // keeps the load light
    }
  }
}
