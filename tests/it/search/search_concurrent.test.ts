// Tests text and vector search under concurrent activity. Several writers each work on their own rows and words, while
// the test flushes and compacts tables, recreates indexes, changes columns and kills the server. A writer must
// immediately find its rows by word and by vector, and must never find rows that were deleted or rolled back.
// KL_IT_SEED repeats the random choices, but not their interleaving.
//
// Options: { list: 'test-long' }
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { compact, flush } from '../lib/cold.js';
import { isNetworkError, type Client } from '../lib/http.js';
import { Random, scaled, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';

const r = seeded('searches at once');
const dim = 16;
interface Row {
  word: string;
  v: number[];
}
const vector = (of: Random) => Array.from({ length: dim }, () => Number((of.next() - 0.5).toFixed(4)));

let server: Server;
let restarting: Promise<void> | undefined; // set during a restart; resolves when the server is up again
before(async () => {
  server = await Server.start();
  await server.root().all(`CREATE NAMESPACE c;
    CREATE TABLE c.shared (id BIGINT PRIMARY KEY, body TEXT, e EMBEDDING(${dim})) WITH (TYPE = 'SHARED');
    CREATE TABLE c.own (id BIGINT PRIMARY KEY, body TEXT, e EMBEDDING(${dim})) WITH (TYPE = 'USER')`);
});
after(() => server.stop());

const causedByRestart = (e: unknown) => restarting !== undefined || isNetworkError(e) || /40001/.test(String(e));

// A client that writes to a table and checks the search results. Its ids, words and vectors are its own.
class Writer {
  private readonly random = new Random(r.int(2 ** 31));
  private readonly rows = new Map<number, Row>();
  private next: number;
  checks = 0;
  private misses = 0; // a vector index is approximate and may occasionally miss a row
  constructor(
    private readonly client: Client,
    private readonly table: string,
    private readonly number: number,
  ) {
    this.next = number * 1_000_000;
  }
  private word(): string {
    return `w${this.number}x${this.random.int(12)}`;
  }
  private insert(count: number, into: Map<number, Row>): string {
    const values = Array.from({ length: count }, () => {
      const row = { word: this.word(), v: vector(this.random) };
      into.set(this.next, row);
      return `(${this.next++}, 'an everyday ${row.word}', '[${row.v}]')`;
    });
    return `INSERT INTO ${this.table} (id, body, e) VALUES ${values}`;
  }

  // Returns a random write, the ids that it touches, and all rows that the writer has afterward.
  private change(): { sql: string; touched: number[]; rows: Map<number, Row> } {
    const dice = this.random.next();
    const rows = new Map(this.rows);
    if (dice < 0.5 || rows.size < 50) {
      const sql = this.insert(this.random.range(1, this.random.chance(0.2) ? 300 : 5), rows);
      return { sql, touched: [...rows.keys()].filter((id) => !this.rows.has(id)), rows };
    }
    const all = [...rows.keys()];
    const touched = [...new Set(Array.from({ length: this.random.range(1, 4) }, () => this.random.pick(all)))];
    if (dice < 0.7) {
      touched.forEach((id) => rows.delete(id));
      return { sql: `DELETE FROM ${this.table} WHERE id IN (${touched})`, touched, rows };
    }
    const updates = touched.map((id) => {
      const row = { word: this.word(), v: vector(this.random) };
      rows.set(id, row);
      return `UPDATE ${this.table} SET body = 'an everyday ${row.word}', e = '[${row.v}]' WHERE id = ${id}`;
    });
    return dice < 0.9
      ? { sql: `BEGIN; ${updates.join('; ')}; COMMIT`, touched, rows }
      : { sql: `BEGIN; ${updates.join('; ')}; ${this.insert(3, new Map())}; ROLLBACK`, touched, rows: this.rows };
  }
  async step(): Promise<void> {
    await restarting;
    const { sql, touched, rows } = this.change();
    let done = true;
    try {
      await this.client.all(sql);
    } catch (e) {
      assert.ok(causedByRestart(e), e as Error);
      done = await this.wasApplied(touched, rows);
    }
    for (const id of done ? touched : []) {
      rows.has(id) ? this.rows.set(id, rows.get(id)!) : this.rows.delete(id);
    }
    await this.check(this.random.pick(touched));
  }
  // Returns true if a request that got no response was applied. Asserts that it was applied completely or not at all.
  private async wasApplied(touched: number[], rows: Map<number, Row>): Promise<boolean> {
    const found = await this.query(`SELECT id, body FROM ${this.table} WHERE id IN (${touched}) ORDER BY id`);
    const texts = (of: Map<number, Row>) =>
      touched
        .filter((id) => of.has(id))
        .sort((a, b) => a - b)
        .map((id) => [String(id), `an everyday ${of.get(id)!.word}`]);
    const there = JSON.stringify(found.map(([id, body]) => [String(id), body]));
    const [before, after] = [JSON.stringify(texts(this.rows)), JSON.stringify(texts(rows))];
    assert.ok(there === before || there === after, `${there} is neither ${before} nor ${after}`);
    return there === after;
  }
  // Runs a query, and retries it if it fails because of a restart.
  private async query(sql: string, params?: unknown[]): Promise<unknown[][]> {
    for (;;) {
      await restarting;
      try {
        return await this.client.rows(sql, params);
      } catch (e) {
        assert.ok(causedByRestart(e), e as Error);
      }
    }
  }

  private async nearest(row: Row, order: string): Promise<number> {
    const [first] = await this.query(`SELECT id FROM ${this.table} ORDER BY ${order} LIMIT 1`, [row.v]);
    return Number(first![0]);
  }
  private async find(word: string): Promise<void> {
    const found = await this.query(`SELECT id FROM ${this.table} WHERE body @@ $1 ORDER BY id`, [word]);
    const wanted = [...this.rows]
      .filter(([, row]) => row.word === word)
      .map(([id]) => id)
      .sort((a, b) => a - b);
    assert.deepEqual(
      found.map(([id]) => Number(id)),
      wanted,
      `rows that contain ${word}`,
    );
  }
  private async check(id: number): Promise<void> {
    const row = this.rows.get(id);
    this.checks++;
    if (row && (await this.nearest(row, 'e <=> $1')) !== id) {
      this.misses++;
      assert.equal(await this.nearest(row, '0 + (e <=> $1)'), id, 'a row is the nearest to itself');
    }
    await this.find(row?.word ?? this.word());
  }
  async checkAll(): Promise<void> {
    for (let i = 0; i < 12; i++) {
      await this.find(`w${this.number}x${i}`);
    }
    assert.ok(this.misses <= 1 + this.checks / 100, `${this.misses} misses in ${this.checks} searches`);
  }
}

async function restart(): Promise<void> {
  let back!: () => void;
  restarting = new Promise((done) => (back = done));
  await (r.chance(0.7) ? server.kill() : server.stop());
  await server.start();
  restarting = undefined;
  back();
}
async function disturb(name: string): Promise<void> {
  const root = server.root(),
    table = `c.${name}`;
  await r.pick([
    () => flush(root, table),
    () => flush(root, table),
    () => compact(root, table),
    () => root.all(`DROP INDEX ${table}_words; CREATE INDEX ${name}_words ON ${table} USING text (body)`),
    () => root.all(`DROP INDEX ${table}_near; CREATE INDEX ${name}_near ON ${table} USING hnsw (e)`),
    () => root.all(`ALTER TABLE ${table} ADD COLUMN more TEXT DEFAULT 'x'; ALTER TABLE ${table} DROP COLUMN more`),
    restart,
  ])();
}

test('writes are searchable immediately, despite concurrent maintenance and restarts', async () => {
  const root = server.root();
  const users = [await server.createUser('ann'), await server.createUser('bob')];
  const writers = [root, root, root, ...users].map(
    (client, i) => new Writer(client, client === root ? 'c.shared' : 'c.own', i + 1),
  );
  for (const client of [root, ...users]) {
    // enough rows for the vector index to be used
    const rows = Array.from({ length: 4500 }, (_, i) => `(${i}, 'an everyday thing', '[${vector(r)}]')`);
    await client.ok(`INSERT INTO ${client === root ? 'c.shared' : 'c.own'} VALUES ${rows}`);
  }
  for (const name of ['shared', 'own']) {
    await root.all(`CREATE INDEX ${name}_words ON c.${name} USING text (body);
      CREATE INDEX ${name}_near ON c.${name} USING hnsw (e)`);
  }
  const enough = () => writers.reduce((sum, writer) => sum + writer.checks, 0) >= scaled(200);
  let failed = false;
  const repeat = async (step: () => Promise<unknown>) => {
    while (!enough() && !failed) {
      await step().catch((e) => {
        failed = true;
        throw e;
      });
    }
  };
  await Promise.all([
    ...writers.map((writer) => repeat(() => writer.step())),
    repeat(() => disturb(r.pick(['shared', 'own'])).then(() => sleep(r.int(500)))),
  ]);
  for (const writer of writers) {
    await writer.checkAll();
  }
  console.log(`${writers.reduce((sum, writer) => sum + writer.checks, 0)} changes checked`);
});
