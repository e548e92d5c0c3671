// A cluster with few shards, and clients that verify that shard moves lose and repeat nothing.
import assert from 'node:assert/strict';
import { SECRET } from './cluster.js';
import { addGroup, type Sharded, through } from './groups.js';
import { type Client, isNetworkError, type Reply, type Row } from './http.js';
import { eventually, sleep } from './random.js';
import { type Config, makeStorageDir, Server } from './server.js';
import { Socket } from './ws.js';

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
  await eventually(() => first.root().ok('CLUSTER ENABLE SHARDING'), 30_000);
  return cluster;
}

export const shardOf = async (root: Client, user: string) =>
  Number(await root.value('SELECT shard_id FROM system.users WHERE user_id = $1', [user]));

interface User {
  client: Client;
  /** The ids from 1 to this one are acknowledged. */
  written: number;
  received: unknown[];
}

/** A writer and a subscriber for each user, and one consumer. They use all running nodes in turn. */
export class MoveLoad {
  readonly users: User[] = [];
  /** The longest time that a write took, including its retries. */
  longestMs = 0;
  private readonly consumed = new Map<string, string>();
  private readonly writers: Promise<unknown>[] = [];
  private readonly readers: Promise<unknown>[] = [];
  private readonly failures: unknown[] = [];
  private stage: 'writing' | 'reading' | 'stopped' = 'writing';
  private turn = 0;

  /** Unless `hasOutages` is set, every request must succeed at its first attempt. */
  constructor(
    private readonly cluster: Sharded,
    private readonly hasOutages: boolean,
  ) {}

  async start(nUsers: number): Promise<void> {
    const [node] = this.cluster.groups[0];
    await node.root().all(`CREATE NAMESPACE w; CREATE USER TABLE w.items (n SERIAL PRIMARY KEY, id INT);
      CREATE TOPIC w.events WITH (visibility_timeout_seconds = 2);
      ALTER TOPIC w.events ADD SOURCE w.items ON INSERT WITH (payload = 'full')`);
    const record = (error: unknown) => this.failures.push(error);
    for (let i = 0; i < nUsers; i++) {
      const user = { client: await node.createUser(`user${i}`), written: 0, received: [] };
      this.users.push(user);
      this.writers.push(this.write(user).catch(record));
      this.readers.push(this.subscribe(user).catch(record));
    }
    this.readers.push(this.consume(await node.createUser('worker', 'dba')).catch(record));
    await this.progress();
  }

  /** Waits until each subscriber has received a row that was written after the call. */
  async progress(): Promise<void> {
    const before = this.users.map((user) => user.written + 1);
    const hasAdvanced = () => this.users.every((user, i) => user.received.length > before[i]);
    await eventually(() => assert.ok(this.failures.length > 0 || hasAdvanced()), 60_000);
    assert.deepEqual(this.failures, []);
  }

  /** Stops the clients, and checks that the table, the subscriber and the consumer have each write exactly once. */
  async verify(): Promise<void> {
    await this.progress();
    this.stage = 'reading';
    await Promise.all(this.writers);
    for (const { client, written, received } of this.users) {
      const ids = Array.from({ length: written }, (_, i) => i + 1);
      const { results } = await this.send<Reply>(client, 'sql', { sql: 'SELECT id FROM w.items ORDER BY n' });
      assert.deepEqual(results[0].rows?.flat(), ids);
      await eventually(() => {
        assert.deepEqual(this.failures, []);
        assert.deepEqual(received, ids);
        const messages = [...this.consumed.values()].filter((m) => m.startsWith(`${client.user}:`));
        assert.deepEqual(messages.sort(), ids.map((id) => `${client.user}:${id}`).sort());
      }, 60_000);
    }
    await this.stop();
  }

  async stop(): Promise<void> {
    this.stage = 'stopped';
    await Promise.all([...this.writers, ...this.readers]);
  }

  private atNextNode(client: Client): Client {
    const nodes = this.cluster.groups.flat().filter((node) => node.alive());
    return through(nodes[this.turn++ % nodes.length], client);
  }

  private async send<T>(client: Client, path: string, body: object, headers = {}): Promise<T> {
    for (;;) {
      const response = await this.atNextNode(client)
        .post(`/v1/api/${path}`, body, headers)
        .catch((error) => assert.ok(isNetworkError(error), error));
      if (response && response.status === 200) {
        return (await response.json()) as T;
      }
      const mayRetry = this.hasOutages && this.stage !== 'stopped' && (!response || response.status > 500);
      assert.ok(mayRetry, `${path}: ${response && (await response.text())}`);
      await sleep(50); // waits for an election or a restart
    }
  }

  private async write(user: User): Promise<void> {
    while (this.stage === 'writing') {
      const id = user.written + 1;
      const began = performance.now();
      const headers = this.hasOutages ? { 'idempotency-key': `${id}` } : {};
      await this.send(user.client, 'sql', { sql: `INSERT INTO w.items (id) VALUES (${id})` }, headers);
      this.longestMs = Math.max(this.longestMs, performance.now() - began);
      user.written = id;
      await sleep(10); // keeps the load light
    }
  }

  private async subscribe(user: User): Promise<void> {
    let from = '0';
    let socket: Socket | undefined;
    while (this.stage !== 'stopped') {
      if (!socket || socket.closed) {
        socket = await Socket.open(this.atNextNode(user.client), { keep: false }).catch(() => undefined);
        socket?.handlers.set('s', (m) => {
          if (m.resync || (m.type === 'error' && m.code !== 'WRONG_GROUP')) {
            this.failures.push(m);
          }
          for (const row of (m.rows ?? []) as Row[]) {
            user.received.push(row.id);
            from = String(row._seq);
          }
        });
        socket?.subscribe('s', 'SELECT * FROM w.items', { from });
      }
      await sleep(20); // lets the subscriber miss some writes before it resumes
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
      // An ACK up to the last offset would include the messages of a response that was lost in a crash.
      for (const partition_id of new Set(messages.map((m) => m.partition_id))) {
        let upto_offset = acknowledged.get(partition_id) ?? -1;
        while (this.consumed.has(`${partition_id}:${upto_offset + 1}`)) {
          upto_offset++;
        }
        if (upto_offset < 0) {
          continue;
        }
        const ack = await this.send<Row>(worker, 'topics/ack', { ...group, partition_id, upto_offset });
        acknowledged.set(partition_id, Number(ack.acknowledged_offset));
      }
      await sleep(30); // keeps the load light
    }
  }
}
