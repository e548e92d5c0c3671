// Checks that moving rows between the hot store and archived files never affects results. Random statements of several
// users are compared with an in-memory model (lib/coldmodel.ts), while tables are flushed and compacted, indexes are
// created and dropped, subscribers resume, and the server is stopped or killed.
//
// A step is one statement. On a mismatch, the test prints the statements that touched the wrong rows and the jobs that
// ran in the meantime.
//
// Options: { singleGroup: 'wide transaction', list: 'test-long' }
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { alter, compareRows, Table, undo, Writer, type Difference, type Statement } from '../lib/coldmodel.js';
import { Copy, canonical } from '../lib/copy.js';
import type { Client, Reply } from '../lib/http.js';
import { Random, scaled, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

const steps = scaled(2000);
const stepsPerWorld = 6000;
const stepsPerRound = 500; // steps between two full comparisons with the model
const total = {
  steps: 0,
  rejected: 0,
  flushes: 0,
  compactions: 0,
  kills: 0,
  restarts: 0,
  resumes: 0,
  changes: 0,
  comparisons: 0,
};

interface Event {
  at: number;
  user: string;
  text: string;
  ids?: Set<string>; // IDs of the rows that the statement changed
}

class World {
  private server!: Server;
  private root!: Client;
  private clients: Client[] = [];
  private writers: Writer[] = [];
  private tables: Table[] = [];
  private copies: Copy[] = [];
  private readonly events: Event[] = [];
  private up: Promise<void> | undefined; // set while the server is down; resolves when it is up again
  private nextId = 0;
  private busy = false; // the background tasks run while this is true
  constructor(private readonly random: Random) {}

  // ---- setup and teardown ----

  async open(): Promise<void> {
    const r = this.random;
    const ids = r.pick([30, 300, 300, 5000]);
    const config = {
      'storage.durability': 'async',
      'storage.cold_cache_bytes': ids > 1000 || r.chance(0.5) ? 67_108_864 : 50_000,
      'storage.row_cache_bytes': r.pick([0, 67_108_864]),
      'rate_limit.max_subscriptions_per_user': 0,
    };
    this.server = await Server.start({ config });
    this.root = this.server.root();
    this.tables = [
      new Table('m.keyed', 'USER', true),
      new Table('m.plain', 'USER', false),
      new Table('m.shared', 'SHARED', true),
    ];
    await this.root.message('CREATE NAMESPACE m');
    for (const t of this.tables) {
      await this.create(t);
    }
    for (const [i, name] of ['amy', 'ben', 'cid'].entries()) {
      this.clients.push(await this.server.createUser(name, 'dba'));
      this.writers.push(
        new Writer(new Random(r.int(2 ** 31)), name, i === 0 ? this.tables : this.tables.slice(0, 2), ids),
      );
    }
    await this.follow();
  }
  async close(): Promise<void> {
    this.copies.forEach((copy) => copy.disconnect());
    await this.server.stop();
  }
  private async create(t: Table): Promise<void> {
    await this.runDdl(t.create());
    if (this.random.chance(0.7)) {
      await this.runDdl(`CREATE INDEX i${this.nextId++} ON ${t.name} (g)`);
    }
  }
  private async runDdl(sql: string): Promise<void> {
    this.events.push({ at: Date.now(), user: 'root', text: sql });
    await this.root.all(sql);
  }

  // ---- writers ----

  private async work(client: Client, writer: Writer, n: number): Promise<void> {
    while (n > 0) {
      const units: Statement[][] = [];
      for (let size = writer.random.pick([1, 1, 4, 12]); size > 0 && !units.at(-1)?.some((s) => s.fails); size--) {
        units.push(writer.next());
      }
      const list = units.flat();
      const at = Date.now();
      this.events.push(
        ...list.map(({ sql, effects }) => ({
          at,
          user: client.user,
          text: sql,
          ids: new Set(effects.flatMap((e) => [...e.removed, ...e.added]).map((row) => String(row.cells.id))),
        })),
      );
      n -= list.length;
      total.steps += list.length;
      let reply: Reply;
      try {
        reply = await client.sql(list.map((s) => s.sql).join(';\n'));
      } catch (e) {
        await this.reconcile(client, writer, units, e);
        continue;
      }
      await this.checkReply(client, list, reply);
    }
  }
  private async checkReply(client: Client, list: Statement[], reply: Reply): Promise<void> {
    const wrong = list.findIndex((s) => s.fails);
    if (reply.error) {
      const prefix = list.length > 1 ? `Statement ${wrong + 1} failed` : '';
      const right = wrong >= 0 && reply.http < 500 && reply.error.message.startsWith(prefix);
      total.rejected++;
      return right
        ? undefined
        : await this.fail(client, list.map((s) => s.sql).join(';\n'), {
            text:
              `${reply.http} ${JSON.stringify(reply.error)}` +
              `${wrong >= 0 ? `, expected a rejection of: ${list[wrong].sql}` : ''}`,
            ids: new Set(),
          });
    }
    if (wrong >= 0) {
      await this.fail(client, list[wrong].sql, {
        text: `must be rejected, but: ${JSON.stringify(reply.results[wrong]).slice(0, 500)}`,
        ids: new Set(),
      });
    }
    const summaries = reply.results.map(
      (result, i) => `${list[i]?.sql.slice(0, 100)} -> ${JSON.stringify(result).slice(0, 200)}`,
    );
    if (
      reply.results.length !== list.length ||
      list.some(({ sql }, i) => /^SELECT/.test(sql) && reply.results[i].rows === undefined)
    ) {
      await this.fail(client, list.map((s) => s.sql).join(';\n'), {
        text: `${reply.results.length} results for ${list.length} statements:\n${summaries.join('\n')}`,
        ids: new Set(),
      });
    }
    for (const [i, { sql, check }] of list.entries()) {
      const difference = check?.(reply.results[i]);
      if (difference) {
        await this.fail(client, sql, difference);
      }
    }
  }
  // Handles a request that was interrupted by a kill. Only a prefix of its transactions (`units`) was committed, so
  // this undoes them in the model, last first, until the model matches the server.
  private async reconcile(client: Client, writer: Writer, units: Statement[][], error: unknown): Promise<void> {
    if (this.up === undefined) {
      throw error;
    }
    await this.up;
    let difference = await this.compare(client, writer);
    while (difference && units.length > 0) {
      undo(units.pop()!);
      difference = (await this.compare(client, writer)) && difference;
    }
    if (difference) {
      await this.fail(client, 'after a kill', difference);
    }
  }
  private async compare(client: Client, writer: Writer): Promise<Difference | undefined> {
    for (const t of writer.tables) {
      const names = t.columns.map((c) => c.name);
      const found = await client.rows(`SELECT ${names.join(', ')} FROM ${t.name}`);
      const difference = compareRows(
        found,
        [...t.part(writer.user).rows].map((row) => names.map((name) => row.cells[name])),
        false,
      );
      if (difference) {
        return { ...difference, text: `${t.name}: ${difference.text}` };
      }
      total.comparisons++;
    }
    return undefined;
  }

  private async fail(client: Client, sql: string, difference: Difference): Promise<never> {
    const writer = this.writers[this.clients.indexOf(client)];
    const rows =
      difference.ids.size === 0 && writer ? await this.compare(client, writer).catch(() => undefined) : undefined;
    if (rows) {
      difference = { text: `${difference.text}\nafter the whole request: ${rows.text}`, ids: rows.ids };
    }
    const jobs = await this.root
      .rows(
        "SELECT job_type || ' ' || parameters || ' ' || status || ': ' || coalesce(message, ''), started_at, " +
          "finished_at FROM system.jobs WHERE job_type <> 'cleanup' AND started_at IS NOT NULL",
      )
      .catch(() => []);
    const events = this.events.filter(
      (e) =>
        e.user === 'root' ||
        (e.user === client.user &&
          (difference.ids.size === 0 || [...(e.ids ?? [])].some((id) => difference.ids.has(id)))),
    );
    events.push(
      ...jobs.map(([text, from, to]) => ({
        at: Number(from) / 1000,
        user: 'job',
        text: `${text} (${(Number(to) - Number(from)) / 1000} ms)`,
      })),
    );
    events.sort((a, b) => a.at - b.at);
    const tables = this.tables.map((t) => t.name).filter((name) => `${sql} ${difference.text}`.includes(name));
    const lines = events
      .filter((e) => e.user === client.user || tables.some((name) => e.text.includes(name)) || /INDEX|^\(/.test(e.text))
      .slice(-60)
      .map((e) => `${e.at} ${e.user}: ${e.text.length > 600 ? `${e.text.slice(0, 600)}…` : e.text}`);
    assert.fail(
      [
        `${client.user}: ${sql.slice(0, 3000)}`,
        difference.text,
        'preceding events:',
        ...lines,
        this.server.log().slice(-2000),
      ].join('\n'),
    );
  }

  // ---- background tasks ----

  // Runs a statement as root and returns its message. Tolerates errors that occur because the server is down or because
  // a table or job has changed concurrently.
  private async request(sql: string): Promise<string> {
    try {
      if (!sql.startsWith('STORAGE')) {
        this.events.push({ at: Date.now(), user: 'root', text: sql });
      }
      const reply = await this.root.sql(sql);
      if (!sql.startsWith('STORAGE')) {
        this.events.push({
          at: Date.now(),
          user: 'root',
          text: `done: ${sql}${reply.error ? ` ${reply.error.message}` : ''}`,
        });
      }
      assert.ok(
        !reply.error || /does not exist|already exists|not found|Cannot cancel|was dropped/i.test(reply.error.message),
        `${sql}: ${reply.http} ${JSON.stringify(reply.error)}`,
      );
      return reply.results[0]?.message ?? '';
    } catch (e) {
      if (this.up === undefined) {
        throw e;
      }
      await this.up;
      return '';
    }
  }
  private async archiveRandomly(random: Random): Promise<void> {
    let job = '';
    while (this.busy) {
      const { name } = random.pick(this.tables);
      const roll = random.next();
      let sql = `KILL JOB '${job}'`;
      if (roll < 0.7 || job === '') {
        sql = `STORAGE FLUSH TABLE ${name}`;
      } else if (roll < 0.96) {
        sql = `STORAGE COMPACT TABLE ${name}`;
      }
      const message = await this.request(sql);
      job = /started.*Job ID: (\S+)$/.exec(message)?.[1] ?? job;
      total.flushes += /^Storage flush started/.test(message) ? 1 : 0;
      total.compactions += /^Storage compaction started/.test(message) ? 1 : 0;
      await sleep(random.int(12));
    }
  }
  private async index(random: Random): Promise<void> {
    const names: string[] = [];
    while (this.busy) {
      const name = `i${this.nextId++}`;
      if (names.length > 0 && random.chance(0.6)) {
        await this.request(`DROP INDEX m.${names.pop()}`);
      } else {
        await this.request(
          `CREATE INDEX ${name} ON ${random.pick(this.tables).name} (${random.pick(['g', 'n', 'n, id', 's'])})`,
        );
        names.push(name);
      }
      await sleep(random.int(100));
    }
    for (const name of names) {
      await this.request(`DROP INDEX m.${name}`);
    }
  }
  private async reconnectRandomly(random: Random): Promise<void> {
    while (this.busy) {
      await sleep(random.int(60));
      await this.reconnect(random.pick(this.copies)).catch(async (e) => {
        if (this.up === undefined) {
          throw e;
        }
        await this.up;
      });
    }
  }
  private async reconnect(copy: Copy): Promise<void> {
    copy.disconnect();
    copy.attach(await Socket.open(copy.client, { keep: false }));
    total.resumes++;
  }
  private async follow(): Promise<void> {
    this.copies.forEach((copy) => copy.disconnect());
    this.copies = this.writers.flatMap((writer, i) =>
      writer.tables.flatMap((t) =>
        [`SELECT * FROM ${t.name}`, `SELECT * FROM ${t.name} WHERE g < 5`].map(
          (sql, k) => new Copy(this.clients[i], `${t.name}${k}`, sql, t.keyed ? 'pk' : '_seq', { batch_size: 100 }),
        ),
      ),
    );
    for (const copy of this.copies) {
      copy.resumed = true;
      await this.reconnect(copy);
    }
  }
  private async down(kill: boolean): Promise<void> {
    let started!: () => void;
    this.up = new Promise((done) => (started = done));
    this.events.push({ at: Date.now(), user: 'root', text: kill ? '(killed)' : '(restarted)' });
    await (kill ? this.server.kill() : this.server.stop());
    await this.server.start();
    this.up = undefined;
    started();
    total[kill ? 'kills' : 'restarts']++;
  }

  // ---- rounds ----

  async round(n: number): Promise<void> {
    const r = this.random;
    this.busy = true;
    const others = [this.archiveRandomly, this.archiveRandomly, this.index, this.reconnectRandomly].map((f) =>
      f.call(this, new Random(r.int(2 ** 31))),
    );
    const work = Promise.all(
      this.clients.map((client, i) => this.work(client, this.writers[i], Math.ceil(n / this.clients.length))),
    );
    const killed = r.chance(0.15) ? sleep(r.int(800)).then(() => this.down(true)) : undefined;
    try {
      await Promise.race([Promise.all([work, killed]), Promise.all(others).then(() => work)]);
      for (let changes = r.int(4); changes > 0; changes--) {
        await this.alter();
      }
      if (r.chance(0.2)) {
        await this.down(r.chance(0.5));
      }
    } finally {
      this.busy = false;
    }
    await Promise.all(others);
    await this.check();
  }
  private async alter(): Promise<void> {
    const t = this.random.pick(this.tables);
    const name = t.name;
    total.changes++;
    if (t.kind === 'USER') {
      await this.runDdl(`ALTER TABLE ${name} DISMISS BACKFILL`); // the writers' updates count, because they are dbas
    }
    if (this.random.chance(0.07)) {
      const other = new Table(name, t.kind, t.keyed);
      await this.runDdl(`DROP TABLE ${name}`);
      await this.create(other);
      this.tables.splice(this.tables.indexOf(t), 1, other);
      this.writers.forEach(
        (w) => w.tables.includes(t) && w.tables !== this.tables && w.tables.splice(w.tables.indexOf(t), 1, other),
      );
      return await this.follow();
    }
    const change = alter(this.random, t, this.nextId++);
    this.events.push({ at: Date.now(), user: 'root', text: change.sql });
    const reply = await this.root.sql(change.sql);
    if (change.fails === true ? !reply.error || reply.http >= 500 : reply.error) {
      await this.fail(this.root, change.sql, {
        text: change.fails ? 'must be rejected' : `${reply.http} ${JSON.stringify(reply.error)}`,
        ids: new Set(),
      });
    }
    if (!change.fails) {
      change.apply();
    }
    if (t.name !== name) {
      await this.follow();
    }
  }
  private async check(): Promise<void> {
    const failed = await this.root.rows("SELECT job_type, exception_trace FROM system.jobs WHERE status = 'failed'");
    assert.deepEqual(
      failed.filter(([, message]) => !/dropped concurrently/.test(String(message))),
      [],
    );
    for (const [i, client] of this.clients.entries()) {
      const difference = await this.compare(client, this.writers[i]);
      if (difference) {
        await this.fail(client, 'at the end of a round', difference);
      }
    }
    for (const copy of this.copies) {
      if (copy.socket?.closed !== undefined || copy.socket === undefined) {
        await this.reconnect(copy);
      }
      const wanted = canonical(await copy.client.objects(copy.sql));
      const end = Date.now() + 20_000;
      for (
        let rows = copy.snapshot();
        !copy.ready || rows.length !== wanted.length || rows.some((row, k) => row !== wanted[k]);
        rows = copy.snapshot()
      ) {
        if (copy.error || Date.now() > end) {
          const have = new Set(rows);
          const missing = wanted.filter((row) => !have.delete(row));
          const ids = [...missing, ...have].map((row) => /"id":"(\d+)"/.exec(row)![1]);
          await this.fail(copy.client, `subscription ${copy.sql}`, {
            text:
              `ready ${copy.ready}, ${JSON.stringify(copy.error)}; missing: ${missing.slice(0, 5).join('\n')}` +
              `\ntoo many: ${[...have].slice(0, 5).join('\n')}`,
            ids: new Set(ids),
          });
        }
        await sleep(2); // polling interval
      }
    }
    this.events.splice(0, this.events.length - 30_000);
  }
}

test(`results do not depend on whether rows are archived, over ${steps} steps`, { timeout: 3_600_000 }, async () => {
  const random = seeded('cold model');
  const start = performance.now();
  const more = () => total.steps < steps;
  while (more()) {
    const world = new World(random);
    const end = total.steps + stepsPerWorld;
    try {
      await world.open();
      while (more() && total.steps < end) {
        await world.round(stepsPerRound);
      }
    } finally {
      await world.close();
    }
  }
  console.log(`${JSON.stringify(total)} in ${((performance.now() - start) / 1000).toFixed(1)} s`);
  assert.ok(total.flushes > 0 && total.compactions > 0 && total.steps > 0, 'no flush, compaction or step ran');
});
