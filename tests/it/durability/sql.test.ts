// Kills the server with SIGKILL during transactions on USER and SHARED tables, upserts, UPDATE ... FROM, INSERT ...
// SELECT, TRUNCATE, writes to unique columns, and index builds. Each writer owns a range of rows and tracks their
// expected values. An unacknowledged statement must be applied completely or not at all. After the restart, every index
// must be completed or removed, and must return the same rows as a scan.
//
// Options: { list: 'test-long' }
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually, scaled, seeded, sleep, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';

const random = seeded('durability of SQL');
const rounds = scaled(5);
const nWriters = 8;
const ids = 12; // number of row ids that each writer uses in each table
let server: Server;
let root: Client;
let aborted = false; // stops all writers after a failure

before(async () => {
  server = await Server.start({ config: { 'execution.writers': 3 } });
  root = server.root();
  await root.message('CREATE NAMESPACE z');
  for (const [table, type] of [
    ['own', 'USER'],
    ['pool', 'SHARED'],
  ]) {
    await root.message(
      `CREATE TABLE z.${table} (id BIGINT PRIMARY KEY, u BIGINT UNIQUE, n BIGINT NOT NULL, k TEXT) WITH ` +
        `(TYPE='${type}')`,
    );
  }
  await root.message("CREATE TABLE z.big (id BIGINT PRIMARY KEY, u BIGINT, k TEXT) WITH (TYPE='SHARED')");
  for (let from = 0; from < 8000; from += 1000) {
    await root.message(
      'INSERT INTO z.big VALUES ' +
        Array.from({ length: 1000 }, (_, i) => `(${from + i}, ${from + i}, 'k${i % 40}')`).join(', '),
    );
  }
});
after(async () => {
  aborted = true;
  await server.stop();
});

type Rows = Map<number, { u: number; n: number }>;
type State = { own: Rows; pool: Rows };
const copy = (s: State): State => ({
  own: new Map([...s.own].map(([id, r]) => [id, { ...r }])),
  pool: new Map([...s.pool].map(([id, r]) => [id, { ...r }])),
});
const text = (s: State) =>
  JSON.stringify([s.own, s.pool].map((t) => [...t].map(([id, r]) => [id, r.u, r.n]).sort((a, b) => a[0] - b[0])));

class Writer {
  state: State = { own: new Map(), pool: new Map() };
  unknown: State | undefined; // expected state if the last, unacknowledged request was committed
  last = '';
  acked = 0;
  private counter = 0;
  constructor(
    readonly w: number,
    readonly client: Client,
    readonly r: Random,
  ) {}
  get low(): number {
    return this.w * 1000;
  }
  private nextUnique(): number {
    return this.w * 1_000_000_000 + this.counter++;
  }
  private id(): number {
    return this.low + this.r.int(ids);
  }
  // Returns the text of a random statement and applies its effect to the expected state `s`.
  private statement(s: State): string {
    const name = this.r.pick(['own', 'pool'] as const);
    const t = s[name];
    const mine = `id >= ${this.low} AND id < ${this.low + 1000}`;
    const dice = this.r.int(8);
    if (dice < 3) {
      const some = [...new Set(Array.from({ length: this.r.range(1, 5) }, () => this.id()))].map((id) => ({
        id,
        u: this.nextUnique(),
        n: this.r.range(1, 9),
      }));
      for (const row of some) {
        const old = t.get(row.id);
        t.set(row.id, old ? { u: dice === 0 ? row.u : old.u, n: old.n + row.n } : { u: row.u, n: row.n });
      }
      return (
        `INSERT INTO z.${name} AS t (id, u, n, k) VALUES ` +
        some.map((x) => `(${x.id}, ${x.u}, ${x.n}, 'k')`).join(', ') +
        ' ' +
        `ON CONFLICT (id) DO UPDATE SET ${dice === 0 ? 'u = EXCLUDED.u, ' : ''}n = t.n + EXCLUDED.n`
      );
    }
    if (dice === 3) {
      for (const [id, row] of s.own) {
        row.n = (s.pool.get(id) ?? row).n;
      }
      return 'UPDATE z.own SET n = p.n FROM z.pool AS p WHERE p.id = own.id';
    }
    if (dice === 4) {
      for (const [id, row] of s.pool) {
        if (!s.own.has(id)) {
          s.own.set(id, { ...row });
        }
      }
      return (
        `INSERT INTO z.own (id, u, n, k) SELECT id, u, n, 'copied' FROM z.pool WHERE ${mine} ` +
        'ON CONFLICT (id) DO NOTHING'
      );
    }
    if (dice === 5) {
      const id = this.id();
      t.delete(id);
      return `DELETE FROM z.${name} WHERE id = ${id}`;
    }
    if (dice === 6 && this.r.chance(0.4)) {
      s.own.clear();
      return 'TRUNCATE z.own';
    }
    [...t.values()].forEach((row) => (row.n += 1));
    return `UPDATE z.${name} SET n = n + 1, k = 'k' || n WHERE ${mine}`;
  }
  // Runs one random statement or transaction. Returns false if its outcome is unknown. The request may fail as a whole
  // if a copied row duplicates a unique value, or because indexes are constantly created and dropped.
  async step(): Promise<boolean> {
    const next = copy(this.state);
    let sql = '';
    if (this.r.chance(0.5)) {
      sql = `BEGIN; ${Array.from({ length: this.r.range(1, 4) }, () => this.statement(next)).join('; ')}; COMMIT`;
      if (this.r.chance(0.15)) {
        sql = sql.replace(/COMMIT$/, 'ROLLBACK');
      }
    } else {
      sql = this.statement(next);
    }
    const after = sql.endsWith('ROLLBACK') ? this.state : next;
    this.last = sql;
    try {
      const reply = await this.client.sql(sql);
      if (reply.status === 'success') {
        this.state = after;
        this.acked++;
        return true;
      }
      if (reply.http < 500) {
        if (/violates unique constraint|keeps changing/.test(reply.error!.message)) {
          return true;
        }
        assert.fail(`${sql}: ${JSON.stringify(reply.error)}`);
      }
    } catch (e) {
      if (e instanceof assert.AssertionError) {
        throw e;
      }
    }
    this.unknown = after;
    return false;
  }
  async run(): Promise<void> {
    while (!aborted && (await this.step())) {
      // Each step runs in the loop condition, until the server is killed.
    }
  }
  check(found: State, round: number): void {
    const was = [this.state, this.unknown ?? this.state].map(text);
    assert.ok(
      was.includes(text(found)),
      `round ${round}, writer ${this.w}, last ${this.last}\nfound ${text(found)}\nnot   ${was.join('\nnor   ')}`,
    );
    this.state = found;
    this.unknown = undefined;
  }
}

async function readTable(client: Client, table: string): Promise<{ id: number; u: number; n: number }[]> {
  return (await client.rows(`SELECT id, u, n FROM z.${table}`)).map((r) => ({
    id: Number(r[0]),
    u: Number(r[1]),
    n: Number(r[2]),
  }));
}

// Asserts that a query that uses the index returns the same rows as an equivalent query that cannot use any index.
async function checkIndex(client: Client, table: string, column: string, index: string): Promise<void> {
  const low = column === 'k' ? "''" : '-5';
  const through = `SELECT id, ${column} FROM z.${table} WHERE ${column} > ${low} ORDER BY ${column} LIMIT 1000000`;
  assert.match(JSON.stringify(await root.rows(`EXPLAIN ${through}`)), new RegExp(`index ${index}`), through);
  const scanned = await client.rows(
    `SELECT id, ${column} FROM z.${table} WHERE ${column === 'k' ? "k || ''" : `${column} + 0`} > ${low}`,
  );
  assert.deepEqual(
    (await client.rows(through)).map(String).sort(),
    scanned.map(String).sort(),
    `${table}.${column} through ${index}`,
  );
}

test(`writes of every kind and index builds survive ${rounds} rounds of kill -9`, { timeout: 600_000 }, async () => {
  const users = await Promise.all(Array.from({ length: nWriters }, (_, w) => server.createUser(`z${w}`, 'service')));
  const writers = users.map((u, w) => new Writer(w, u, random));
  let created = 0;
  let resumed = 0;
  const builder = async (round: number) => {
    try {
      for (let i = 0; !aborted; i++) {
        const [table, column] = random.pick([
          ['own', 'n'],
          ['pool', 'n'],
          ['pool', 'k'],
          ['big', 'k'],
          ['big', 'u'],
        ]);
        const index = `x_${table}_${column}_${round}_${i}`;
        const reply = await root.sql(
          `CREATE ${column === 'u' ? 'UNIQUE ' : ''}INDEX ${index} ON z.${table} (${column})`,
        );
        if (reply.http >= 500) {
          return;
        }
        assert.equal(reply.status, 'success', JSON.stringify(reply.error));
        created++;
        if (random.chance(0.8)) {
          await root.sql(`DROP INDEX z.${index}`);
        }
      }
    } catch (e) {
      if (e instanceof assert.AssertionError) {
        throw e;
      }
    }
  };
  for (let round = 1; round <= rounds; round++) {
    const work = [...writers.map((w) => w.run()), builder(round)];
    await eventually(() => assert.ok(writers.reduce((n, w) => n + w.acked, 0) > round * 3));
    await sleep(random.range(150, 700));
    await server.kill();
    await Promise.all(work);
    await server.start();
    const states = await root.rows("SELECT state FROM system.indexes WHERE namespace_id = 'z'");
    resumed += states.filter((r) => r[0] === 'building').length;
    const pool = await readTable(root, 'pool');
    for (const w of writers) {
      const own = await readTable(w.client, 'own');
      for (const rows of [own, pool]) {
        assert.equal(new Set(rows.map((r) => r.u)).size, rows.length, 'unique values are not duplicated');
        assert.equal(new Set(rows.map((r) => r.id)).size, rows.length, 'primary keys are not duplicated');
      }
      const mine = (rows: typeof own): Rows =>
        new Map(rows.filter((r) => Math.floor(r.id / 1000) === w.w).map((r) => [r.id, { u: r.u, n: r.n }]));
      w.check({ own: mine(own), pool: mine(pool) }, round);
    }
    const indexes = await eventually(async () => {
      const rows = await root.rows(
        'SELECT table_name, columns, index_name, state FROM system.indexes ' +
          "WHERE namespace_id = 'z' AND NOT is_primary",
      );
      assert.ok(
        rows.every((r) => r[3] === 'ready'),
        JSON.stringify(rows),
      );
      return rows.map((r) => r.map(String));
    });
    const seen = new Set<string>();
    for (const [table, column, index] of indexes.filter((x) => x[2].startsWith('x_'))) {
      const newest = indexes.filter((x) => x[0] === table && x[1] === column && x[2].startsWith('x_'));
      if (newest.length > 1 || seen.has(table + column)) {
        // Skip the check if the column has several indexes, because the planner may choose any of them; all are
        // dropped below.
        continue;
      }
      seen.add(table + column);
      for (const client of table === 'own' ? users : [root]) {
        await checkIndex(client, table, column, index);
      }
    }
    for (const [table, , index] of indexes.filter((x) => x[2].startsWith('x_'))) {
      if (index.startsWith('x_big_u')) {
        await root.fail('INSERT INTO z.big VALUES (-1, 77, NULL)', undefined, /violates unique constraint/);
      }
      await root.message(`DROP INDEX z.${index}`);
      assert.ok(table);
    }
    for (const client of users) {
      const [first] = await readTable(client, 'own');
      if (first) {
        await client.fail(`INSERT INTO z.own VALUES (-1, ${first.u}, 0, '')`, undefined, /violates unique constraint/);
        assert.equal(await client.value(`SELECT id FROM z.own WHERE u = ${first.u}`), String(first.id));
      }
    }
  }
  const acked = writers.reduce((n, w) => n + w.acked, 0);
  console.log(
    `${acked} requests acknowledged, ${created} indexes created and ${resumed} builds resumed in ${rounds}` + ' rounds',
  );
  assert.ok(acked > rounds * 3, `only ${acked}`); // a low bound, for sanitizer builds on a busy machine
});
