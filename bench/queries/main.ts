// Compares KalamDB with PostgreSQL on randomly generated statements. A seed determines the schemas, rows and
// statements. bench/README.md describes what is timed.
import { writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { parseArgs } from 'node:util';
import { missing } from '../../tests/clients/example.js';
import { Draw, asLiteral, type Statement } from '../../tests/it/lib/app/draw.js';
import { sqlKinds } from '../../tests/it/lib/app/grammar.js';
import { drizzleKinds, kyselyKinds, prismaKinds, type Kinds } from '../../tests/it/lib/app/orms.js';
import { createIndexes, createTable, drawSchema, type Schema } from '../../tests/it/lib/app/schema.js';
import { runStatement, difference, load, addPolicies, measureWork } from '../../tests/it/lib/app/sides.js';
import { flush } from '../../tests/it/lib/cold.js';
import { Postgres } from '../../tests/it/lib/pg.js';
import { Pair } from '../../tests/it/lib/pgpair.js';
import { freePort } from '../../tests/it/lib/ports.js';
import { Random } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { isComparison } from '../lib/metrics.js';
import { isOver, report, type Both, type Result, type WriterEffect } from './report.js';
import { HttpTimer, WireTimer, sendModes, medians, type SendMode, type Run } from './timing.js';

const usage = `make bench NAME=queries ARGS='...'
  --seed N          repeat an earlier run (default: a random seed, or 1 in a comparison of two builds)
  --statements N    number of statements (default 300)
  --rows N          use one hot schema whose largest table has N rows, instead of four with 1,000 to 1,000,000
  --archived        with --rows, archive the rows
  --policies        make all tables SHARED, and read them as a user whose policies hide some rows
  --kinds PATTERN   run only the kinds of statements whose names match, such as 'join|drizzle'
  --only 2.17,3     run only these statements and schemas of the seed, and print their tables
  --sent MODE       send all statements in one mode: ${sendModes.join(', ')}
  --rows-only       compare results and the number of rows examined, without timing
  --quick           skip concurrent writers, the growth test and Prisma
  --worst N         number of statements to print with their plans (default 20)
  --json FILE       also write all measurements and plans to this file
  --check           exit with status 1 if a target is missed, not only if results differ`;
const [text, flag] = [{ type: 'string' }, { type: 'boolean' }] as const;
const { values: options } = parseArgs({
  options: {
    seed: text,
    statements: text,
    rows: text,
    archived: flag,
    kinds: text,
    only: text,
    sent: text,
    'rows-only': flag,
    quick: flag,
    worst: text,
    json: text,
    check: flag,
    policies: flag,
    help: flag,
  },
});
if (options.help || (options.sent && !sendModes.includes(options.sent as SendMode))) {
  console.log(usage);
  process.exit(options.help ? 0 : 2);
}

const TURNS_MS = 100; // time budget for alternating runs of one statement on both servers
const MAX_ROWS = 5000; // statements with larger results are skipped
const seed = Number(options.seed ?? (isComparison ? 1 : Math.floor(Math.random() * 2 ** 31)));
const only = options.only?.split(',');
const timed = !options['rows-only'];

interface Setting {
  number: number;
  seed: number;
  rows: number;
  archived: boolean;
  statements: number;
}

function drawSettings(): Setting[] {
  const r = new Random(seed);
  const upToTenTimes = (rows: number) => Math.round(rows * 10 ** r.next());
  const all: [rows: number, archived: boolean][] = options.rows
    ? [[Number(options.rows), !!options.archived]]
    : [
        [upToTenTimes(10_000), false],
        [upToTenTimes(1000), r.chance(0.25)],
        [upToTenTimes(10_000), true],
        [upToTenTimes(100_000), r.chance(0.4)],
      ];
  const statements = Math.ceil(Number(options.statements ?? 300) / all.length);
  return all.map(([rows, archived], i) => ({ number: i + 1, seed: r.int(2 ** 31), rows, archived, statements }));
}

console.log(`--seed ${seed}; load average before the run: ${loadavg()[0].toFixed(1)}`);
const peerPort = await freePort();
const [server, peer] = await Promise.all([
  Server.start(),
  Postgres.start([
    'listen_addresses=127.0.0.1',
    `port=${peerPort}`,
    'fsync=on',
    'shared_buffers=1GB',
    'work_mem=64MB',
    'max_wal_size=4GB',
    'random_page_cost=1.1',
    'max_parallel_workers_per_gather=2',
    'autovacuum=off',
    'statement_timeout=0',
  ]),
]);
const owner = await server.createUser('postgres', 'dba');
const client = options.policies ? await server.createUser('reader') : owner;
await (await peer.connect()).ok('CREATE ROLE reader');

/** A schema that is loaded into both servers, and the connections to it. */
class Database {
  private readonly wires: Wire[] = [];
  private timers!: Both<WireTimer>;
  private http!: HttpTimer;
  private pair!: Pair;
  private constructor(
    private readonly setting: Setting,
    readonly schema: Schema,
    readonly namespace: string,
  ) {}

  static async load(setting: Setting): Promise<Database> {
    const db = new Database(setting, drawSchema(setting.seed, setting.rows), `app_${setting.number}_${setting.rows}`);
    const { tables } = db.schema;
    const r = new Random(setting.seed + 1);
    const userShare = options.policies ? 0 : r.pick([0, 0.5, 1]);
    const types = new Map(tables.map((t) => [t, r.chance(userShare) ? 'USER' : 'SHARED']));
    console.log(
      `schema ${setting.number}, ${setting.archived ? 'archived' : 'hot'}: ` +
        tables.map((t) => `${t.rows} ${t.name} (${types.get(t)})`).join(', '),
    );
    if (only) {
      console.log(
        tables
          .flatMap((t) => [createTable(t), ...createIndexes(t)])
          .map((sql) => `  ${sql};`)
          .join('\n'),
      );
    }
    db.pair = await db.connect();
    await db.pair.ok(`CREATE SCHEMA ${db.namespace}`);
    await load(db.pair, db.schema, (t) => types.get(t)!);
    for (const t of setting.archived ? tables : []) {
      await flush(server.root(), `${db.namespace}.${t.name}`, 600_000);
    }
    await db.pair.there.rows('CHECKPOINT');
    await db.pair.there.rows("SET statement_timeout = '1s'");
    await db.pair.here.rows("SET statement_timeout = '10s'");
    const { here, there } = await db.connect();
    if (options.policies) {
      await addPolicies(db.pair, db.schema, db.namespace, r);
      await Promise.all([db.pair, new Pair(here, there)].map((pair) => pair.ok('SET ROLE reader')));
    }
    db.timers = [new WireTimer(here), new WireTimer(there)];
    return db;
  }

  private async connect(): Promise<Pair> {
    const [here, there] = await Promise.all(
      [server, { port: peerPort }].map((to) => Wire.connect(to, { user: 'postgres' })),
    );
    this.wires.push(here, there);
    const pair = new Pair(here, there);
    await pair.ok(`SET search_path = ${this.namespace}`);
    return pair;
  }

  async drop(): Promise<void> {
    this.http?.socket.destroy();
    await this.pair.ok('RESET ROLE');
    await this.pair.ok('SET statement_timeout = 0');
    await this.pair.ok(`DROP SCHEMA ${this.namespace} CASCADE`);
    this.wires.forEach((wire) => wire.close());
  }

  /** Generates the statements and compares their results, which also warms the caches of both servers. */
  async statements(): Promise<Result[]> {
    const wanted = (kinds: Kinds) => Object.keys(kinds).filter((kind) => new RegExp(options.kinds ?? '').test(kind));
    const prisma =
      options.quick || missing('prisma')
        ? undefined
        : await prismaKinds(this.schema, this.namespace, {
            host: '127.0.0.1',
            port: peerPort,
            user: 'postgres',
            statement_timeout: 1000,
          });
    const orms = { ...drizzleKinds(this.schema), ...kyselyKinds(), ...prisma?.kinds };
    const kinds: Kinds = { ...sqlKinds, ...orms };
    const families = [wanted(sqlKinds), wanted(sqlKinds), wanted(orms)].filter((family) => family.length > 0);
    if (families.length === 0) {
      throw new Error(`no kind matches ${options.kinds}; there are: ${Object.keys(kinds).join('; ')}`);
    }
    const seeds = new Random(this.setting.seed + 2);
    const results: Result[] = [];
    let skipped = 0;
    for (let i = 0; i < 2 * this.setting.statements && results.length < this.setting.statements; i++) {
      const [r, name] = [new Random(seeds.int(2 ** 31)), `${this.setting.number}.${i}`];
      if (!only || only.includes(name) || only.includes(`${this.setting.number}`)) {
        const manner = r.pick(sendModes);
        const statement = await kinds[r.pick(families[i % families.length])](new Draw(r, this.schema));
        const result = await this.compare(name, statement, (options.sent as SendMode) ?? manner);
        results.push(...(result ? [result] : []));
        skipped += result ? 0 : 1;
      }
    }
    await prisma?.close();
    if (skipped > 0) {
      console.log(`  ${skipped} replaced, because PostgreSQL takes over a second or returns over ${MAX_ROWS} rows`);
    }
    return results;
  }

  private async compare(name: string, statement: Statement, manner: SendMode): Promise<Result | undefined> {
    const theirs = await runStatement(this.pair.there, statement, manner === 'literals');
    if (theirs.error?.C === '57014' || theirs.rows.length > MAX_ROWS) {
      return undefined;
    }
    const ours = await runStatement(this.pair.here, statement, manner === 'literals');
    let found = theirs.error ? `PostgreSQL rejects it: ${theirs.error.M}` : difference(statement.sql, ours, theirs);
    if (manner === 'http' && !found) {
      const { error, results } = await client.sql(statement.sql, statement.values, this.namespace);
      if (error) {
        found = `over HTTP: ${error.message}`;
      } else {
        found = results[0].row_count === theirs.rows.length ? undefined : `over HTTP: ${results[0].row_count} rows`;
      }
    }
    return { name, statement, manner, archived: this.setting.archived, difference: found };
  }

  async countRows(x: Result): Promise<void> {
    x.work = await measureWork(this.pair, x.statement, x.manner === 'literals');
  }

  private async prepare({ statement, manner }: Result): Promise<Both<Run>> {
    const [ours, theirs] = await Promise.all(this.timers.map((timer) => timer.prepare(statement, manner)));
    if (manner !== 'http') {
      return [ours, theirs];
    }
    this.http?.socket.destroy(); // reconnect, because the server closes idle connections
    this.http = await HttpTimer.connect(server.port, client.token, this.namespace);
    return [this.http.prepare(statement), theirs];
  }

  async time(x: Result, budgetMs = TURNS_MS): Promise<Both<number>> {
    return (await medians(await this.prepare(x), budgetMs)) as Both<number>;
  }

  /**
   * Measures how much each reader slows down while another connection inserts rows continuously into the same server.
   * This modifies the tables.
   */
  async measureWithWriters(readers: Result[]): Promise<WriterEffect[]> {
    const { children } = this.schema;
    const writers = await this.connect();
    await writers.ok('CREATE TABLE elsewhere (id BIGINT PRIMARY KEY, body TEXT)');
    const inserts: Record<string, (row: number) => string> = {
      'a writer of another table': (row) => `INSERT INTO elsewhere VALUES (${row}, 'some words')`,
      'a writer of the largest table': (row) =>
        `INSERT INTO ${children.name} VALUES (${children.columns.map((c) => asLiteral(c.value(row)))})`,
    };
    const next = [children.rows, children.rows];
    const effects = Object.keys(inserts).map((what): WriterEffect => ({ what, factors: [] }));
    for (const { what, factors } of effects) {
      for (const x of readers) {
        const factor: Both<number> = [0, 0];
        for (const [side, run] of (await this.prepare(x)).entries()) {
          const [alone] = await medians([run], TURNS_MS / 2, Infinity);
          let reading = true;
          const writing = (async () => {
            while (reading) {
              await [writers.here, writers.there][side].rows(inserts[what](next[side]++));
            }
          })();
          factor[side] = (await medians([run], TURNS_MS / 2, Infinity))[0] / alone;
          reading = false;
          await writing;
        }
        factors.push(factor);
      }
    }
    return effects;
  }
}

const results: Result[] = [];
let writers: WriterEffect[] = [];
if (missing('prisma') && !options.quick) {
  console.log(`without Prisma's statements: ${missing('prisma')}`);
}
for (const setting of drawSettings().filter((s) => !only || only.some((name) => parseInt(name, 10) === s.number))) {
  const db = await Database.load(setting);
  const all = await db.statements();
  const right = all.filter((x) => !x.difference);
  results.push(...all);
  for (const x of right) {
    x.ms = timed ? await db.time(x) : undefined;
    await db.countRows(x);
  }
  for (const x of right.filter(isOver)) {
    x.ms = await db.time(x, 2 * TURNS_MS);
  }
  const thorough = timed && !options.quick && !only && setting.number === 1;
  if (thorough) {
    const readers = right.filter((x) => x.statement.sql.includes(db.schema.children.name));
    writers = await db.measureWithWriters(readers.slice(0, 20));
  }
  await db.drop();
  if (thorough) {
    const tenth = await Database.load({ ...setting, rows: Math.round(setting.rows / 10) });
    for (const small of (await tenth.statements()).filter((x) => !x.difference)) {
      const large = right.find((x) => x.name === small.name);
      if (large) {
        large.tenthMs = await tenth.time(small, TURNS_MS / 2);
      }
    }
    await tenth.drop();
  }
}
await Promise.all([server.stop(), peer.stop()]);

const met = report(results, writers, Number(options.worst ?? 20));
console.log(`--seed ${seed}; ${(performance.now() / 1000).toFixed(0)} s`);
if (options.json) {
  writeFileSync(options.json, JSON.stringify(results));
}
process.exitCode = results.some((x) => x.difference) || (options.check && !met) ? 1 : 0;
