// Tests a leader that executes commands on top of commits that are still in progress, and then loses some of them.
import assert from 'node:assert/strict';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import type { Client, Reply, Row } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { scrape } from '../lib/metrics.js';
import { eventually, jitter, type Random, scaled, seeded, sleep } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';
import { Watcher } from '../lib/watcher.js';
import { brief, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const DELAY_MS = 25;
const QUERIES = [
  'SELECT * FROM p.names',
  'SELECT * FROM p.typing',
  'SELECT * FROM p.noted',
  'SELECT count(*) AS n FROM p.noted',
];
const SCHEMA = `CREATE NAMESPACE p;
  CREATE TABLE p.counter (id INT PRIMARY KEY, n INT, tag INT); INSERT INTO p.counter VALUES (1, 0, 0);
  CREATE TOPIC p.steps; ALTER TOPIC p.steps ADD SOURCE p.counter ON UPDATE WITH (payload = 'full');
  CREATE USER TABLE p.names (id INT PRIMARY KEY, name INT UNIQUE);
  CREATE TABLE p.balance (id INT PRIMARY KEY, n INT); INSERT INTO p.balance VALUES (1, 0);
  CREATE TABLE p.deposits (tag INT PRIMARY KEY);
  CREATE TABLE p.noted (tag INT PRIMARY KEY);
  CREATE TOPIC p.jobs; CREATE TABLE p.done (id SERIAL PRIMARY KEY, job BIGINT);
  CREATE TABLE p.rooms (id INT PRIMARY KEY); INSERT INTO p.rooms VALUES (0);
  CREATE STREAM TABLE p.typing (id INT PRIMARY KEY, room INT) WITH (SCOPE = 'SHARED', TTL_SECONDS = 600);
  CREATE POLICY member ON p.typing USING (room IN (SELECT id FROM p.rooms));
  CREATE STREAM TABLE p.pings (tag INT) WITH (TTL_SECONDS = 600);
  CREATE TOPIC p.pinged; ALTER TOPIC p.pinged ADD SOURCE p.pings ON INSERT`;

function assertDistinct(values: unknown[], what: string): void {
  assert.equal(new Set(values).size, values.length, `${what} has duplicates`);
}

function assertSubset(some: unknown[], all: unknown[], what: string): void {
  const missing = some.filter((value) => !all.includes(value));
  assert.deepEqual(missing, [], what);
}

/** Clients whose writes depend on each other. Each operation has a unique tag. */
class Workload {
  private readonly acknowledged = new Map<number, number>(); // counter values by tag
  private readonly succeeded: Record<string, number[]> = { deposits: [], noted: [], jobs: [], done: [], pings: [] };
  private readonly clients: Promise<void>[];
  private tags = 0;
  private stops = false;

  static async start(nodes: Server[], leader: Server, links: Links, random: Random): Promise<Workload> {
    const [user] = await Promise.all([
      leader.createUser('ann'),
      leader.createUser('admin', 'dba'),
      leader.root().all(SCHEMA),
    ]);
    const listener = await Wire.connect(leader, { user: 'admin' });
    await listener.rows('LISTEN notes');
    const socket = await Socket.open(leader.root(), { path: '/v1/ws' });
    socket.subscribe('counter', 'SELECT * FROM p.counter');
    socket.subscribe('typing', 'SELECT * FROM p.typing');
    await socket.sync();
    const untilDelivery = () => links.nextDelivery(nodes.indexOf(leader) + 1);
    return new Workload(leader.root(), user, socket, listener, untilDelivery, random);
  }

  private constructor(
    private readonly client: Client,
    private readonly user: Client,
    private readonly socket: Socket,
    private readonly listener: Wire,
    private readonly untilDelivery: () => Promise<void>,
    random: Random,
  ) {
    const mix = [
      [this.increment, 6],
      [this.insertAndDelete, 8],
      [this.deposit, 2],
      [this.notify, 2],
      [this.runJob, 3],
      [this.type, 3],
      [this.ping, 2],
    ] as const;
    this.clients = mix.flatMap(([operation, length]) =>
      Array.from({ length }, async () => {
        while (!this.stops) {
          await jitter(random, 2 * DELAY_MS);
          await operation.call(this, ++this.tags);
        }
      }),
    );
  }

  /**
   * Runs `second` once the leader's next message has reached a follower, which is halfway through the first round trip
   * of `first`. If both or neither begin with a read barrier, `second` reaches the writer during the other's commit.
   */
  private async overlap<T>(first: () => Promise<T>, second = first): Promise<void> {
    const pending = first();
    await Promise.race([pending, this.untilDelivery()]);
    await Promise.all([pending, second()]);
  }

  private async record(kind: string, tag: number, reply: Promise<Reply>): Promise<void> {
    if (!(await reply).error) this.succeeded[kind].push(tag);
  }

  private async increment(tag: number): Promise<void> {
    const reply = await this.client.sql(`UPDATE p.counter SET n = n + 1, tag = ${tag} WHERE id = 1 RETURNING n`);
    if (!reply.error) this.acknowledged.set(tag, Number(reply.results![0].rows![0][0]));
  }

  /** Checks each result at once, because the server's retry of a rejected write would soon make a false one true. */
  private async insertAndDelete(tag: number): Promise<void> {
    const write = async (sql: string, count: number) => {
      const { error } = await this.client.sql(sql);
      if (error && error.sqlstate !== '23505') return;
      const reply = await this.client.sql(`SELECT id FROM p.names WHERE name + 0 = ${tag}`);
      if (!reply.error) assert.equal(reply.results[0].rows!.length, count, sql);
    };
    await this.overlap(() => write(`INSERT INTO p.names VALUES (${++this.tags}, ${tag})`, 1));
    await this.overlap(() => write(`DELETE FROM p.names WHERE name = ${tag}`, 0));
  }

  private async deposit(tag: number): Promise<void> {
    const open = new OpenTransaction(this.client);
    const read = await open.send(
      'BEGIN ISOLATION LEVEL READ COMMITTED; SELECT n FROM p.balance WHERE id = 1 FOR UPDATE',
    );
    if (!read.error) {
      const n = Number(read.results.at(-1)!.rows![0][0]);
      const sql = `UPDATE p.balance SET n = ${n + 1} WHERE id = 1; INSERT INTO p.deposits VALUES (${tag}); COMMIT`;
      await this.record('deposits', tag, open.send(sql));
    }
    if (open.id) await open.send('ROLLBACK');
  }

  private async notify(tag: number): Promise<void> {
    const sql = `BEGIN; INSERT INTO p.noted VALUES (${tag}); SELECT pg_notify('notes', '${tag}'); COMMIT`;
    await this.record('noted', tag, this.client.sql(sql));
  }

  private async runJob(tag: number): Promise<void> {
    await this.record('jobs', tag, this.client.sql(`PUBLISH TO p.jobs VALUE '{"tag":${tag}}'`));
    const messages = await this.client.objects("CONSUME FROM p.jobs GROUP 'g' FROM EARLIEST LIMIT 1").catch(() => []);
    for (const { offset } of messages) {
      assert.ok(!this.succeeded.done.includes(Number(offset)), `offset ${offset} was delivered after its ACK`);
      const ack = `ACK p.jobs GROUP 'g' OFFSET ${offset}`;
      const sql = Number(offset) % 2 ? ack : `BEGIN; INSERT INTO p.done (job) VALUES (${offset}); ${ack}; COMMIT`;
      await this.overlap(() => this.record('done', Number(offset), this.client.sql(sql)));
    }
  }

  private async type(tag: number): Promise<void> {
    await this.user.sql(`INSERT INTO p.typing VALUES (${-tag}, 0)`);
    await this.overlap(
      () => this.client.sql(`BEGIN; INSERT INTO p.rooms VALUES (${tag}); COMMIT`),
      () => this.user.sql(`INSERT INTO p.typing VALUES (${tag}, ${tag})`),
    );
  }

  private async ping(tag: number): Promise<void> {
    await this.record('pings', tag, this.client.sql(`INSERT INTO p.pings VALUES (${tag})`));
  }

  private async column(sql: string): Promise<number[]> {
    return (await this.client.rows(sql)).flat().map(Number);
  }

  private async payloads(topic: string): Promise<Row[]> {
    const all: Row[] = [];
    for (let before = -1; before < all.length;) {
      before = all.length;
      const messages = await this.client.objects(`CONSUME FROM ${topic} FROM ${before} LIMIT 1000`);
      all.push(...messages.map(({ payload }) => JSON.parse(String(payload))));
    }
    return all;
  }

  private events(subscription: string, column: string): unknown[] {
    const changes = this.socket.messages.filter((m) => m.type === 'change' && m.subscription_id === subscription);
    return changes.flatMap(({ rows }) => (rows ?? []) as Row[]).map((row) => row[column]);
  }

  async advance(increments: number): Promise<void> {
    const goal = this.acknowledged.size + increments;
    await eventually(() => assert.ok(this.acknowledged.size >= goal));
  }

  /** Stops the clients, and compares everything that they have seen with the committed data. */
  async verify(nodes: Server[], { wasIsolated = false } = {}): Promise<void> {
    this.stops = true;
    await Promise.all(this.clients);
    await this.socket.sync();
    const { deposits, noted, jobs, done, pings } = this.succeeded;
    Object.entries(this.succeeded).forEach(([kind, tags]) => assert.ok(tags.length > 0, kind));

    const history = await this.payloads('p.steps');
    const steps = history.map(({ tag }) => tag);
    assert.equal(history.length, await this.client.value('SELECT n FROM p.counter'));
    history.forEach(({ n }, i) => assert.equal(n, i + 1));
    assertDistinct(steps, 'p.steps');
    this.acknowledged.forEach((n, tag) => assert.equal(steps[n - 1], tag));
    assert.deepEqual(this.events('counter', 'tag'), steps);

    const deposited = await this.column('SELECT tag FROM p.deposits');
    assertSubset(deposits, deposited, 'lost deposits');
    assert.equal(await this.client.value('SELECT n FROM p.balance'), deposited.length);

    await this.client.ok("SELECT pg_notify('notes', '0')");
    const notes: number[] = [];
    for (let tag; (tag = Number(brief((await this.listener.until('A')).at(-1)!).split(' ')[2]));) notes.push(tag);
    this.listener.close();
    assertDistinct(notes, 'the channel');
    assertSubset(notes, await this.column('SELECT tag FROM p.noted'), 'notifications of lost commits');
    if (!wasIsolated) assertSubset(noted, notes, 'lost notifications');

    const results = await this.column('SELECT job FROM p.done');
    assertDistinct(results, 'p.done');
    assertSubset(
      done.filter((offset) => offset % 2 === 0),
      results,
      'lost results',
    );

    for (const [topic, tags] of Object.entries({ 'p.jobs': jobs, 'p.pinged': pings })) {
      const published = (await this.payloads(topic)).map(({ tag }) => tag);
      assertDistinct(published, topic);
      assertSubset(tags, published, `lost messages of ${topic}`);
    }
    assertDistinct(await this.column('SELECT tag FROM p.pings'), 'p.pings');
    assert.ok(this.events('typing', 'room').includes(0));
    assertSubset(this.events('typing', 'room'), await this.column('SELECT id FROM p.rooms'), 'rows in lost rooms');
    await assertSameData(nodes);
  }
}

test('a rejected proposal fails the commands that have read it, and subscriptions start exactly', async (t) => {
  const env = { KALAMDB_FAULT: [50, 75, 76, 100, 125, 150, 175, 200].map((n) => `cluster.propose:${n}`).join() };
  const links = new Links(DELAY_MS);
  const nodes = await startCluster({ env }, undefined, links);
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const workload = await Workload.start(nodes, leader, links, seeded('pipeline'));
  const watchers: Watcher[] = [];
  const late = await Socket.open(leader.root());
  const rounds = Math.min(scaled(8), 150); // each adds five subscriptions, of which a user can have 1,000
  for (let i = 0; i < rounds; i++) {
    await workload.advance(15);
    late.subscribe(`s${i}`, 'SELECT * FROM p.typing', { last_rows: 50 });
    watchers.push(await Watcher.open(leader.root(), QUERIES));
    // These commits cannot overlap with others.
    await leader.root().sql(i % 2 ? `CREATE NAMESPACE n${i}` : `CREATE USER 'u${i}' WITH PASSWORD 'a long password'`);
  }
  await workload.verify(nodes);
  for (const watcher of watchers) await watcher.check('the workload');

  // A STREAM row of a pending batch is among a new subscription's initial rows, and must not arrive again.
  await late.sync();
  const received = late.messages.flatMap((m) =>
    ((m.rows ?? []) as Row[]).map(({ id }) => `${m.subscription_id} ${id}`),
  );
  assertDistinct(received, 'a subscription to p.typing');
  assert.match(leader.log(), /fault point cluster.propose/);
});

test('no client sees a commit that an isolated leader loses', { list: 'test-long' }, async (t) => {
  const links = new Links(DELAY_MS);
  const nodes = await startCluster({}, undefined, links);
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const workload = await Workload.start(nodes, leader, links, seeded('isolation'));
  await workload.advance(100);
  links.isolate(nodes.indexOf(leader) + 1);
  await findLeader(nodes.filter((node) => node !== leader));
  links.heal();
  await workload.advance(100);
  await workload.verify(nodes, { wasIsolated: true });
  assert.ok((await scrape(leader.url)).get('cluster_commit_unknown_total') > 1, 'the commits have overlapped');
});

test('PUBLISH, ACK and STREAM writes under a policy do not stall the pipeline', { list: 'test-long' }, async (t) => {
  const links = new Links(4 * DELAY_MS);
  // Without a lease, an isolated leader passes only single writes of stored rows to its writer.
  const nodes = await startCluster({ config: { 'cluster.lease_reads': true } }, undefined, links);
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const root = leader.root();
  const user = await leader.createUser('ann');
  const publish = "PUBLISH TO p.jobs VALUE '{}'";
  await root.all(`${SCHEMA}; ${publish}; CONSUME FROM p.jobs GROUP 'g' FROM EARLIEST LIMIT 1`);
  const socket = await Socket.open(root);
  socket.subscribe('typing', 'SELECT * FROM p.typing');
  await socket.sync();

  // Nothing can commit, so the last write arrives only if the writer waits for none of the earlier ones.
  links.isolate(nodes.indexOf(leader) + 1);
  const pending = [publish, "ACK p.jobs GROUP 'g' OFFSET 0", 'INSERT INTO p.rooms VALUES (1)'].map((s) => root.sql(s));
  await sleep(2 * DELAY_MS);
  const denied = user.sql('INSERT INTO p.typing VALUES (1, 1)');
  pending.push(user.sql('INSERT INTO p.typing VALUES (2, 0)'));
  await socket.find(({ type }) => type === 'change');
  assert.equal((await scrape(leader.url)).get('cluster_commit_unknown_total'), 0, 'the commits are still pending');
  await findLeader(nodes.filter((node) => node !== leader));
  links.heal();
  await Promise.all(pending);
  assert.equal((await denied).error?.code, 'PERMISSION_DENIED');
});
