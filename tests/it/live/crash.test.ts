// Repeatedly kills the server with SIGKILL while 50 subscribers and 8 writers are active. Every acknowledged write must
// survive, and the following must hold for every subscriber:
//  - It receives each row version at most once and in _seq order, across all crashes.
//  - It misses no version while it is connected. A resume may skip intermediate versions of a row, but never the
//    latest one.
//  - It receives no change that is missing from the database after the restart.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Copy, canonical } from '../lib/copy.js';
import type { Client, Row } from '../lib/http.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import type { Batch, Change, Message } from '../lib/ws.js';

const rounds = scaled(3);
const rowsOfWriter = 60; // number of rows above which a writer deletes instead of updating
const random = seeded('live crash');
const gone = Infinity; // version number that represents a deleted row

let server: Server;
let users: Client[];
before(async () => {
  server = await Server.start();
  const root = server.root();
  const columns = 'id BIGINT PRIMARY KEY, writer INT NOT NULL, v INT NOT NULL, payload TEXT NOT NULL';
  await root.all(
    `CREATE NAMESPACE c; CREATE TABLE c.pool (${columns}) WITH (TYPE = 'SHARED'); CREATE TABLE c.own (${columns}` +
      ") WITH (TYPE = 'USER')",
  );
  users = [];
  for (let i = 0; i < 3; i++) {
    users.push(await server.createUser(`c${i}`, 'service'));
  }
});
after(async () => {
  await server.stop();
});

// Runs one statement at a time until the server is killed. Each version of a row has its own number and payload.
class Writer {
  // Maps a row id to its possible versions. There are two if the last write was not acknowledged.
  readonly rows = new Map<number, number[]>();
  readonly deleted = new Set<number>();
  acked = 0;
  private nextId = 0;
  constructor(
    readonly index: number,
    readonly client: Client,
    readonly table: string,
  ) {}

  private async send(sql: string): Promise<boolean> {
    const reply = await this.client.sql(sql).catch(() => undefined);
    assert.ok(
      reply === undefined || reply.status === 'success' || reply.http >= 500,
      `${sql}: ${JSON.stringify(reply?.error)}`,
    );
    this.acked += reply?.status === 'success' ? 1 : 0;
    return reply?.status === 'success';
  }
  private payload(id: number, v: number): string {
    return `'w${this.index} ${id} ${v}'`;
  }
  private async insert(): Promise<boolean> {
    const ids = Array.from({ length: random.range(1, 4) }, () => this.index * 1_000_000 + this.nextId++);
    const ack = await this.send(
      `INSERT INTO ${this.table} VALUES ` +
        ids.map((id) => `(${id}, ${this.index}, 1, ${this.payload(id, 1)})`).join(', '),
    );
    ids.forEach((id) => this.rows.set(id, ack ? [1] : [0, 1]));
    return ack;
  }
  private async change(id: number, v: number): Promise<boolean> {
    const remove = this.rows.size > rowsOfWriter || random.chance(0.15);
    const next = remove ? gone : v + 1;
    const where = `${this.table} ${remove ? '' : `SET v = ${next}, payload = ${this.payload(id, next)} `}WHERE id = ${id}`;
    const ack = await this.send(remove ? `DELETE FROM ${where}` : `UPDATE ${where}`);
    this.rows.set(id, ack ? [next] : [v, next]);
    if (ack && remove) {
      this.rows.delete(id);
      this.deleted.add(id);
    }
    return ack;
  }
  async run(): Promise<void> {
    for (let on = true; on;) {
      const [id, versions] = random.pick([...this.rows, [0, [0]] as [number, number[]]]);
      on = id === 0 || random.chance(0.2) ? await this.insert() : await this.change(id, versions[0]);
    }
  }
  // Compares the rows that the restarted server has with the versions that this writer's statements may have left, and
  // returns the mismatches. The versions that were found become the known state.
  check(found: Map<number, number>): string[] {
    const faults: string[] = [];
    for (const [id, versions] of this.rows) {
      const v = found.get(id) ?? (versions.includes(gone) ? gone : 0);
      if (!versions.includes(v)) {
        faults.push(`${this.table} row ${id} has version ${v}, not ${versions.join(' or ')}`);
      }
      if (v === 0 || v === gone) {
        this.rows.delete(id);
        this.deleted.add(id);
      } else {
        this.rows.set(id, [v]);
      }
    }
    for (const id of this.deleted) {
      if (found.has(id)) {
        faults.push(`${this.table} row ${id} reappeared after its deletion`);
      }
    }
    return faults;
  }
}

class Subscriber extends Copy {
  readonly faults: string[] = [];
  readonly payloads = new Set<string>();
  readonly versions = new Map<number, number>(); // latest version received for each row id
  received = 0;
  unbroken = false; // true if connected since before the first write of this round
  private last = 0n;

  private follow(row: Row, change: string): void {
    const [id, seq] = [Number(row.id), BigInt(row._seq as string)];
    const v = change === 'delete' ? gone : (row.v as number);
    const known = this.versions.get(id) ?? 0;
    const report = (problem: string) =>
      this.faults.push(`${this.id} (${this.sql}): ${problem}: ${change} ${JSON.stringify(row)}`);
    if (seq <= this.last) {
      report(`after _seq ${this.last}`);
    }
    if (v !== gone && this.payloads.has(row.payload as string)) {
      report('duplicate version');
    }
    if (this.unbroken && v !== gone && v !== known + 1) {
      report(`the previous version was ${known}`);
    }
    this.last = seq;
    this.received++;
    if (v !== gone || known !== 0) {
      // After a resume, a client may receive a delete for a row that never matched its filter.
      this.payloads.add(row.payload as string);
      this.versions.set(id, v);
    }
  }
  override take(m: Message): void {
    if (m.type === 'initial_data_batch') {
      (m as Batch).rows.forEach((row) => this.follow(row, 'batch'));
    } else if (m.type === 'change') {
      const change = m as Change;
      (change.rows ?? change.old_values!).forEach((row) => this.follow(row, change.change_type));
    }
    super.take(m);
  }
  // Returns the violations that this subscriber has recorded, plus one for each received row version that the database
  // does not have.
  check(found: Map<number, number>): string[] {
    const faults = this.faults.splice(0);
    for (const [id, v] of this.versions) {
      const stored = found.get(id) ?? gone;
      if (stored < v) {
        faults.push(`${this.id} received version ${v} of row ${id}; the database has ${stored}`);
      }
      if (stored === gone) {
        this.versions.delete(id);
      }
    }
    return faults;
  }
}

function subscribers(): Subscriber[] {
  const filters = ['writer = 0', 'writer IN (1, 2, 3)', "payload LIKE 'w1 %'", 'id % 2 = 0', 'writer <> 4'];
  const sql = (i: number) => {
    if (i < 28) {
      return 'SELECT * FROM c.pool';
    }
    if (i < 38) {
      return `SELECT * FROM c.pool WHERE ${filters[i % 5]}`;
    }
    return i < 46 ? 'SELECT * FROM c.own' : 'SELECT id, v, payload FROM c.own WHERE id % 3 = 0';
  };
  return Array.from(
    { length: 50 },
    (_, i) =>
      new Subscriber(
        users[i % users.length],
        `s${i}`,
        sql(i),
        'pk',
        {},
        { keep: false, path: i % 4 === 0 ? '/v1/ws?compress=true' : '/v1/ws?compress=false' },
      ),
  );
}

// Returns a map from row id to version for the rows of the table that the client can see.
async function read(client: Client, table: string): Promise<Map<number, number>> {
  return new Map((await client.rows(`SELECT id, v FROM ${table}`)).map((r) => [Number(r[0]), r[1] as number]));
}

test(`50 subscribers and 8 writers lose no change in ${rounds} crashes`, async () => {
  const writers = Array.from(
    { length: 8 },
    (_, i) => new Writer(i, users[i % users.length], i < 5 ? 'c.pool' : 'c.own'),
  );
  // Materialized results have no row versions, so they are only compared with a SELECT while no writer is running.
  const badges = [
    'SELECT writer, count(*) AS n, sum(v) AS total FROM c.pool GROUP BY writer',
    'SELECT id, v FROM c.own ORDER BY v DESC, id LIMIT 5',
    'SELECT count(*) AS n FROM c.own x JOIN c.pool y ON y.v = x.v',
  ];
  const results = badges.map((sql, i) => new Copy(users[i], `badge${i}`, sql, 'auto', {}, { keep: false }));
  const acked = () => writers.reduce((n, w) => n + w.acked, 0);
  const all = subscribers();
  const equal = async () => {
    const wanted = new Map<string, string[]>();
    for (const s of all) {
      const key = `${s.client.user} ${s.sql}`;
      wanted.set(
        key,
        wanted.get(key) ?? canonical(await s.client.objects(s.sql.replace('payload FROM', 'payload, _seq FROM'))),
      );
      await eventually(() => assert.deepEqual(s.snapshot(), wanted.get(key), `${s.id} of ${s.client.user}: ${s.sql}`));
      assert.equal(s.resyncs, 0, `${s.id} had to reload all rows`);
    }
    for (const w of results) {
      const rows = canonical(await w.client.objects(w.sql));
      await eventually(() => assert.deepEqual(w.snapshot(), rows, w.sql));
    }
  };
  for (let round = 1; round <= rounds + 1; round++) {
    // In every other round, the writers start while the subscribers are still connecting.
    const first = round % 2 === 1 || round > rounds;
    const connected = Promise.all([...all, ...results].map((s) => s.connect()));
    if (first) {
      await connected;
      await equal();
    }
    if (round > rounds) {
      break;
    }
    all.forEach((s) => (s.unbroken = first));
    const work = Promise.all(writers.map((w) => w.run()));
    await connected;
    const enough = acked() + random.range(20, 250);
    await Promise.race([work, eventually(() => assert.ok(acked() >= enough, 'too few writes'))]);
    await server.kill();
    await work;
    [...all, ...results].forEach((s) => s.disconnect());
    all.forEach((s) => (s.unbroken = false));
    await server.start();
    const pool = await read(users[0], 'c.pool');
    const own = await Promise.all(users.map((u) => read(u, 'c.own')));
    const found = (actor: Writer | Subscriber, table: string) =>
      table.includes('c.pool') ? pool : own[users.indexOf(actor.client)];
    const faults = [
      ...writers.flatMap((w) => w.check(found(w, w.table))),
      ...all.flatMap((s) => s.check(found(s, s.sql))),
    ];
    assert.deepEqual(faults.slice(0, 10), [], `round ${round}: ${faults.length} faults`);
  }
  const received = all.reduce((n, s) => n + s.received, 0);
  [...all, ...results].forEach((s) => s.disconnect());
  console.log(`${acked()} statements acknowledged, ${received} changes received in ${rounds} rounds`);
  assert.ok(acked() > rounds * 10 && received > acked(), 'too few writes or changes for a meaningful test');
});
