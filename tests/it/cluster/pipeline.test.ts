// Tests a leader that executes commands on top of commits that are still in progress, and then loses some of them.
import assert from 'node:assert/strict';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import type { Client } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { scrape } from '../lib/metrics.js';
import { eventually, scaled, seeded, sleep, type Random } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';
import { Socket } from '../lib/ws.js';

const DELAY_MS = 25;
const QUERIES = ['SELECT * FROM p.names', 'SELECT * FROM p.typing', 'SELECT count(*) AS n FROM p.names'];

/** Clients whose writes depend on each other. Each increment of the counter has a unique tag. */
class Workload {
  readonly acknowledged = new Map<number, number>(); // counter values by tag
  readonly rejected = new Set<number>();
  private readonly existing = new Set<number>(); // names that were inserted, or were reported as duplicates
  private readonly clients: Promise<void>[];
  private tags = 0;
  private stops = false;

  static async start(leader: Server, random: Random): Promise<Workload> {
    await leader.root().all(`CREATE NAMESPACE p;
      CREATE TABLE p.counter (id INT PRIMARY KEY, n INT, tag INT); INSERT INTO p.counter VALUES (1, 0, 0);
      CREATE USER TABLE p.names (id INT PRIMARY KEY, name INT UNIQUE);
      CREATE STREAM TABLE p.typing (id INT PRIMARY KEY, tag INT) WITH (TTL_SECONDS = 600);
      CREATE TOPIC p.steps; ALTER TOPIC p.steps ADD SOURCE p.counter ON UPDATE WITH (payload = 'full')`);
    const socket = await Socket.open(leader.root(), { path: '/v1/ws' });
    socket.subscribe('counter', 'SELECT * FROM p.counter');
    await socket.sync();
    return new Workload(leader.root(), socket, random);
  }

  private constructor(
    private readonly client: Client,
    private readonly socket: Socket,
    random: Random,
  ) {
    this.clients = Array.from({ length: 24 }, async () => {
      while (!this.stops) {
        await sleep(random.int(2 * DELAY_MS));
        await this.write(++this.tags);
      }
    });
  }

  private async write(tag: number): Promise<void> {
    if (tag % 4 === 0) {
      await this.client.sql(`INSERT INTO p.typing VALUES (${tag % 7}, ${tag})`);
    } else if (tag % 4 === 1) {
      const { error } = await this.client.sql(`INSERT INTO p.names VALUES (${tag}, ${tag >> 4})`);
      if (!error || error.sqlstate === '23505') this.existing.add(tag >> 4);
    } else {
      const reply = await this.client.sql(`UPDATE p.counter SET n = n + 1, tag = ${tag} WHERE id = 1 RETURNING n`);
      if (!reply.error) this.acknowledged.set(tag, Number(reply.results![0].rows![0][0]));
      if (reply.error?.code === 'NOT_LEADER') this.rejected.add(tag);
    }
  }

  async advance(increments: number): Promise<void> {
    const goal = this.acknowledged.size + increments;
    await eventually(() => assert.ok(this.acknowledged.size >= goal), 60_000);
  }

  /** Stops the clients, and compares everything that they have seen with the history in the topic. */
  async verify(nodes: Server[]): Promise<void> {
    this.stops = true;
    await Promise.all(this.clients);
    const history: { n: number; tag: number }[] = [];
    for (let before = -1; before < history.length; ) {
      before = history.length;
      const messages = await this.client.objects(`CONSUME FROM p.steps FROM ${before} LIMIT 1000`);
      history.push(...messages.map(({ payload }) => JSON.parse(String(payload))));
    }
    assert.equal(history.length, await this.client.value('SELECT n FROM p.counter'));
    history.forEach(({ n, tag }, i) => assert.ok(n === i + 1 && !this.rejected.has(tag), `step ${i + 1}`));
    assert.equal(new Set(history.map(({ tag }) => tag)).size, history.length);
    this.acknowledged.forEach((n, tag) => assert.equal(history[n - 1].tag, tag));

    await this.socket.sync();
    const events = this.socket.messages.filter(({ type }) => type === 'change').flatMap(({ rows }) => rows!);
    assert.deepEqual(
      events.map((row) => (row as { tag: number }).tag),
      history.map(({ tag }) => tag),
    );

    const names = (await this.client.rows('SELECT name + 0 FROM p.names ORDER BY id')).flat().map(Number);
    assert.equal(new Set(names).size, names.length);
    this.existing.forEach((name) => assert.ok(names.includes(name), `name ${name}`));
    await assertSameData(nodes);
  }
}

test('a rejected proposal fails the commands that have read it, and subscriptions start exactly', async (t) => {
  const env = { KALAMDB_FAULT: [20, 45, 46, 70, 95, 120].map((n) => `cluster.propose:${n}`).join() };
  const nodes = await startCluster({ env }, undefined, new Links(DELAY_MS));
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const workload = await Workload.start(leader, seeded('pipeline'));
  const watchers: Watcher[] = [];
  for (let i = 0; i < scaled(8); i++) {
    await workload.advance(25);
    watchers.push(await Watcher.open(leader.root(), QUERIES));
    // These commits cannot overlap with others.
    await leader.root().sql(i % 2 ? `CREATE NAMESPACE n${i}` : `CREATE USER 'u${i}' WITH PASSWORD 'a long password'`);
  }
  await workload.verify(nodes);
  for (const watcher of watchers) await watcher.check('the workload');
  assert.match(leader.log(), /fault point cluster.propose/);
});

test('no client sees a commit that an isolated leader loses', { tier: 'slow' }, async (t) => {
  const links = new Links(DELAY_MS);
  const nodes = await startCluster({}, undefined, links);
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const workload = await Workload.start(leader, seeded('isolation'));
  await workload.advance(100);
  links.isolate(nodes.indexOf(leader) + 1);
  await findLeader(nodes.filter((node) => node !== leader));
  links.heal();
  await workload.advance(100);
  await workload.verify(nodes);
  assert.ok((await scrape(leader.url)).get('cluster_commit_unknown_total') > 1, 'the commits have overlapped');
});
