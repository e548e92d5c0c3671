// main.ts SERVER: runs a mix of the server's features, from which an instrumented server records its profile.
//
// The statements are the same in every run, but their interleaving and the batches of commits vary. The program fails
// if a statement fails, or if a feature returns nothing. It must not share a schema or a statement with bench/, because
// the benchmarks would then overstate what other applications gain. It needs none of the packages of the tests.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { flushAll } from '../../tests/it/lib/cold.js';
import { type Client, closeConnections } from '../../tests/it/lib/http.js';
import { eventually, Random } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { bind, describe, execute, parse, run, sync, Wire } from '../../tests/it/lib/wire.js';

const USERS = 8;
const PROJECTS = 2;
const ROUNDS = 4;
const STEPS = 40; // for each user in each round
const PRODUCTS = 500; // as in schema.sql
const WAIT_MS = 120_000;
const WORDS = 'plan review draft invoice release design meeting budget customer report Größe "quoted" fix'.split(' ');

const sentence = (random: Random) => Array.from({ length: random.range(3, 16) }, () => random.pick(WORDS)).join(' ');

/** A user of the task tracker, with an HTTP client and live queries. */
class Member {
  private readonly random: Random;
  private readonly project: number;
  private readonly changed = new Set<string>(); // the live queries that have received an update
  private readonly errors: string[] = [];
  private socket!: WebSocket;
  private notes = 0;

  constructor(
    private readonly client: Client,
    index: number,
  ) {
    this.random = new Random(index + 1);
    this.project = index % PROJECTS;
  }

  /** The live queries by name. They cover plain filters, shared and private results, joins and aggregates. */
  private get queries(): Record<string, string> {
    const inProject = `FROM work.tasks WHERE project = ${this.project}`;
    return {
      notes: 'SELECT id, body FROM work.notes WHERE folder = 1',
      urgent: `SELECT id, title, done ${inProject} AND priority = 0`,
      newest: `SELECT id, author, title, done, created_at ${inProject} ORDER BY id DESC LIMIT 25`,
      totals: `SELECT priority, count(*) AS n ${inProject} GROUP BY priority`,
      activity: 'SELECT p.id, p.name, p.tasks, a.events FROM work.activity a JOIN work.projects p ON p.id = a.project',
    };
  }

  async subscribe(): Promise<void> {
    const { url, token } = this.client;
    const queries = Object.entries(this.queries);
    const loaded = new Set<string>();
    this.changed.clear();
    const compress = this.random.chance(0.5);
    this.socket = new WebSocket(`${url.replace('http', 'ws')}/v1/ws?compress=${compress}&token=${token}`);
    this.socket.binaryType = 'arraybuffer';
    this.socket.onmessage = ({ data }) => {
      const text = typeof data === 'string' ? data : gunzipSync(data).toString();
      const { type, subscription_id: id } = JSON.parse(text);
      if (type === 'error') this.errors.push(text);
      if (loaded.has(id) && type !== 'initial_data_batch') this.changed.add(id);
      if (type === 'initial_data_batch') loaded.add(id);
    };
    await once(this.socket, 'open', { signal: AbortSignal.timeout(WAIT_MS) });
    for (const [id, sql] of queries) {
      const options = { deltas: this.random.chance(0.75) };
      this.socket.send(JSON.stringify({ type: 'subscribe', subscription: { id, sql, options } }));
    }
    await this.waitForAll(loaded);
  }

  async unsubscribe(): Promise<void> {
    await this.waitForAll(this.changed);
    this.socket.close();
  }

  private async waitForAll(names: Set<string>): Promise<void> {
    const missing = () => Object.keys(this.queries).filter((name) => !names.has(name));
    await eventually(() => assert.ok(this.errors.length > 0 || missing().length === 0, `${missing()}`), WAIT_MS);
    assert.deepEqual(this.errors, []);
  }

  async editTasks(step: number): Promise<void> {
    const { client, project, random } = this;
    const id = await client.value(
      'INSERT INTO work.tasks (project, title, priority, details) VALUES ($1, $2, $3, $4) RETURNING id',
      [project, sentence(random), step % 4, JSON.stringify({ estimate: step, tags: [random.pick(WORDS)] })],
    );
    await client.ok("SELECT title, details->>'estimate' FROM work.tasks WHERE id = $1", [id]);
    if (step % 3 === 0) {
      await client.ok('UPDATE work.tasks SET done = true WHERE id = $1', [id]);
      await client.ok('UPDATE work.activity SET events = 0 WHERE project = $1', [project]);
    }
    if (step % 5 === 0) {
      await client.ok('SELECT * FROM work.tasks WHERE project = $1 AND id < $2 ORDER BY id DESC LIMIT 30', [
        project,
        id,
      ]);
      await client.ok('SELECT work.open_tasks($1)', [project]);
    }
    if (step % 10 === 9) {
      await client.ok('DELETE FROM work.tasks WHERE id = $1', [id]);
    }
  }

  /** Writes and reads private rows. After the first round, most of them are archived. */
  async editNotes(step: number): Promise<void> {
    const { client, random } = this;
    const note = () => [this.notes++, step % 4, sentence(random), random.next()];
    const insert = 'INSERT INTO work.notes (id, folder, body, score) VALUES ($1, $2, $3, $4)';
    await client.ok(insert, note());
    assert.equal((await client.rows('SELECT * FROM work.notes WHERE id = $1', [random.int(this.notes)])).length, 1);
    if (step % 4 === 0) {
      await client.ok(`${insert}, ($5, $6, $7, $8), ($9, $10, $11, $12)`, [...note(), ...note(), ...note()]);
      await client.ok('SELECT id, body FROM work.notes WHERE folder = $1 ORDER BY id DESC LIMIT 20', [random.int(4)]);
      await client.all(`BEGIN;
        UPDATE work.notes SET score = score + 1, edited_at = now() WHERE id = ${random.int(this.notes)};
        INSERT INTO work.pages (body) VALUES ('${sentence(random)}');
        COMMIT`);
    }
    if (step % 10 === 0) {
      await client.ok("SELECT folder, count(*), avg(score) FROM work.notes WHERE body LIKE '%plan%' GROUP BY folder");
      await client.ok("SELECT id FROM work.pages WHERE body @@ 'invoice' ORDER BY RANK() DESC LIMIT 10");
    }
  }
}

/** A backend of the shop, which uses the PostgreSQL protocol. */
class Backend {
  private readonly random: Random;

  constructor(
    private readonly wire: Wire,
    private readonly index: number,
  ) {
    this.random = new Random(100 + index);
  }

  private async exec(...messages: (Buffer | string)[]): Promise<void> {
    const replies = await this.wire.exec(...messages);
    assert.ok(replies.at(-1)?.startsWith('Z') && !replies.some((reply) => reply.startsWith('E')), `${replies}`);
  }

  private call(name: string, ...values: number[]): Promise<void> {
    return this.exec(bind(values.map(String), name), describe('P'), execute(), sync);
  }

  async prepare(): Promise<void> {
    const statements = {
      product: 'SELECT name, price, stock FROM work.products WHERE id = $1',
      reserve: 'UPDATE work.products SET stock = stock - $2 WHERE id = $1',
      order: 'INSERT INTO work.orders (customer, product, quantity) VALUES ($1, $2, $3) RETURNING id, reference',
      history: `SELECT o.id, o.placed_at, p.name, o.quantity * p.price FROM work.orders o
        JOIN work.products p ON p.id = o.product WHERE o.customer = $1 ORDER BY o.id DESC LIMIT 10`,
    };
    await this.exec(...Object.entries(statements).map(([name, sql]) => parse(sql, name)), sync);
  }

  async placeOrder(step: number): Promise<void> {
    // Each backend has its own products, so that no transaction conflicts with another.
    const product = this.index + USERS * this.random.int(Math.floor(PRODUCTS / USERS));
    const [customer, quantity] = [this.random.int(100), this.random.range(1, 5)];
    await this.call('product', this.random.int(PRODUCTS));
    await this.exec(`SELECT price FROM work.products WHERE id = ${product}`);
    await this.exec('BEGIN');
    if (step % 4 === 0) {
      await this.exec(run('SELECT stock FROM work.products WHERE id = $1 FOR UPDATE', `${product}`), sync);
      await this.exec(`UPDATE work.products SET stock = stock - ${quantity} WHERE id = ${product}`);
    } else {
      await this.call('product', product);
      await this.call('reserve', product, quantity);
    }
    await this.call('order', customer, product, quantity);
    await this.exec(step % 20 === 19 ? 'ROLLBACK' : 'COMMIT');
    await this.call('history', customer);
    if (step % 2 === 0) {
      await this.call('reserve', product, -1);
    }
    if (step % 20 === 0) {
      await this.exec(`SELECT product, sum(quantity) FROM work.orders WHERE customer < 10
        GROUP BY product ORDER BY 2 DESC LIMIT 5`);
    }
  }
}

/** Consumes and acknowledges the new tasks of one round. */
async function consumeTasks(root: Client): Promise<void> {
  const group = { topic_id: 'work.new_tasks', group_id: 'workers' };
  const post = async (action: string, body: object) => {
    const response = await root.post(`/v1/api/topics/${action}`, { ...group, ...body });
    assert.ok(response.ok, await response.text());
    return await response.json();
  };
  const deadline = Date.now() + 5 * WAIT_MS;
  for (let left = USERS * STEPS; left > 0;) {
    assert.ok(Date.now() < deadline, `the topic has not delivered ${left} messages`);
    const { messages } = await post('consume', { start: 'Earliest', limit: 10, timeout_seconds: 1 });
    if (messages.length > 0) {
      await post('ack', { partition_id: 0, upto_offset: messages.at(-1).offset });
    }
    left -= messages.length;
  }
}

async function repeat(action: (step: number) => Promise<void>): Promise<void> {
  for (let step = 0; step < STEPS; step++) await action(step);
}

const server = await Server.start({ binary: resolve(process.argv[2]) });
const root = server.root();
await root.all(readFileSync(`${import.meta.dirname}/schema.sql`, 'utf8'));
await root.ok(`INSERT INTO work.projects SELECT i, 'project ' || i FROM generate_series(0, ${PROJECTS - 1}) g(i)`);
await server.createUser('shop', 'dba');

const members: Member[] = [];
const backends: Backend[] = [];
const wires: Wire[] = [];
for (let i = 0; i < USERS; i++) {
  members.push(new Member(await server.createUser(`member${i}`), i));
  await root.ok('INSERT INTO work.staff VALUES ($1, $2)', [`member${i}`, i % PROJECTS]);
  wires.push(await Wire.connect(server, { user: 'shop' }));
  backends.push(new Backend(wires[i], i));
  await backends[i].prepare();
}

for (let round = 1; round <= ROUNDS; round++) {
  console.log(`Training round ${round} of ${ROUNDS}`);
  await Promise.all(members.map((member) => member.subscribe()));
  await Promise.all([
    ...members.map((member) => repeat((step) => member.editTasks(step))),
    ...members.map((member) => repeat((step) => member.editNotes(step))),
    ...backends.map((backend) => repeat((step) => backend.placeOrder(step))),
    consumeTasks(root),
  ]);
  await Promise.all(members.map((member) => member.unsubscribe()));
  // A single client takes other paths, because nothing runs concurrently with its statements.
  await repeat((step) => backends[0].placeOrder(step));
  await flushAll(root, ['work.notes'], WAIT_MS);
}

for (const wire of wires) wire.close();
closeConnections();
await server.stop(); // The server writes its profile when it exits.
