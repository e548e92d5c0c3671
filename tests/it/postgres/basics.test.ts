// Differential test against PostgreSQL 15. Random schemas, rows and statements run on PostgreSQL and on two servers:
// one that chooses access paths at random, and one that runs everything in DuckDB. Values, types, row counts and errors
// must match, except for the differences listed in docs/reference/differences.md.
//
// KL_IT_SEED repeats a run, and KL_IT_SCALE sets its length. KL_IT_ALL prints each difference immediately, with the
// statements that created the tables. The test is skipped if PostgreSQL is not installed.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { asSecond, type Client, type Reply } from '../lib/http.js';
import { Postgres, type PgClient, type PgReply } from '../lib/pg.js';
import { compare, type Verdict } from '../lib/pgcompare.js';
import { CorrelatedGenerator } from '../lib/pgcorrelated.js';
import { Generator, toSql, type Statement, type Table } from '../lib/pgrandom.js';
import { Random, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';

const missing = Postgres.missing();
const total = scaled(300);
const correlated = Number(process.env.KL_DIFF_CORRELATED ?? 1 / 3);
const perRound = 150;
const lanes = 3;
const executors = ['auto', 'duckdb'];

let servers: Server[] = [];
let postgres: Postgres;
before(async () => {
  if (missing === undefined) {
    [postgres, ...servers] = await Promise.all([
      Postgres.start(),
      ...executors.map((e) => Server.start({ config: { 'execution.executor': e, 'execution.random_ways': 1 } })),
    ]);
  }
});
after(async () => {
  await Promise.all([postgres?.stop(), ...servers.map((s) => s.stop())]);
});

const counts = { statements: 0, same: 0, error: 0, refused: 0, lazy: 0, unsupported: 0, different: 0, lost: 0 };
const reasons = new Map<string, number>();
// Differences, grouped by their description with names and numbers removed.
const differences = new Map<string, { count: number; example: string }>();

// An independent sequence of rounds with its own namespace and schema. Each round creates and populates new tables.
class Lane {
  private readonly clients: Client[];
  private tables: Table[] = [];
  private generator!: Generator;
  private subqueries!: CorrelatedGenerator;
  private next = 1000;
  private setup: string[] = []; // the statements that built this round's tables
  constructor(
    private readonly name: string,
    private readonly random: Random,
    private readonly pg: PgClient,
  ) {
    this.clients = servers.map((s) => asSecond(s.root()));
  }
  async open(): Promise<void> {
    await Promise.all(this.clients.map((c) => c.message(`CREATE NAMESPACE ${this.name}`)));
    await this.pg.ok(`CREATE SCHEMA ${this.name}; SET search_path = ${this.name}`);
  }
  private async everywhere(sql: string): Promise<void> {
    await Promise.all([...this.clients.map((c) => c.ok(toSql(sql), undefined, this.name)), this.pg.ok(toSql(sql))]);
  }
  // Runs one round and returns the number of statements that it ran. The round ends early if the three servers no
  // longer hold the same rows.
  async round(statements: number): Promise<number> {
    this.generator = new Generator(this.random, this.random.chance(0.3) ? 0.15 : 0);
    const tables = Array.from({ length: this.random.range(1, 3) }, (_, i) => this.generator.table(`t${i}`));
    this.subqueries = new CorrelatedGenerator(this.random);
    this.setup = [];
    for (const t of [...tables, ...this.subqueries.tables]) {
      const own = this.subqueries.tables.includes(t);
      const create = own ? this.subqueries.create(t.name) : this.generator.create(t);
      const kind = this.random.pick([" WITH (TYPE = 'USER')", " WITH (TYPE = 'SHARED')"]);
      this.setup.push(create);
      await Promise.all([...this.clients.map((c) => c.ok(create + kind, undefined, this.name)), this.pg.ok(create)]);
      const sortable = t.columns.filter((c) => !c.kind.startsWith('json'));
      for (let i = this.random.int(4); i > 0; i--) {
        const columns = new Set([1, 2, 3].slice(this.random.int(3)).map(() => this.random.pick(sortable).name));
        this.setup.push(`CREATE INDEX ${t.name}_${i} ON ${t.name} (${[...columns].join(', ')})`);
        await this.everywhere(this.setup.at(-1)!);
      }
      const rows = this.random.pick([0, 1, 5, 12, 25]);
      if (rows > 0) {
        const insert = own ? this.subqueries.rows(t.name, 1, rows) : this.generator.rows(t, 1, rows);
        this.setup.push(insert);
        await this.everywhere(insert);
      }
    }
    this.tables = tables;
    let done = 1;
    while ((await this.statement()) && done < statements) {
      done++;
    }
    for (const t of [...tables, ...this.subqueries.tables]) {
      await this.everywhere(`DROP TABLE ${t.name}`);
    }
    return done;
  }
  // Runs one random statement. Returns false if the round cannot continue.
  private async statement(): Promise<boolean> {
    if (this.random.chance(correlated)) {
      return this.random.chance(0.2)
        ? await this.write(this.subqueries.write())
        : await this.read(this.subqueries.select(), false);
    }
    const choice = this.random.next();
    if (choice < 0.08) {
      return await this.write(this.generator.write(this.tables, () => this.next++));
    }
    const single = choice < 0.35;
    const depth = choice < 0.55 ? 0 : 2;
    const s = single
      ? this.generator.single(this.random.pick(this.tables), this.random.range(1, 12))
      : this.generator.select(this.tables, depth);
    return await this.read(s, single);
  }
  private async read(s: Statement, single: boolean): Promise<boolean> {
    const sql = toSql(s.sql);
    const [theirs, ...mine] = await Promise.all([
      this.pg.query(sql),
      ...this.clients.map((c) => c.sql(sql, undefined, this.name)),
    ]);
    const planning =
      single && theirs.error !== undefined && (await this.pg.query(`EXPLAIN ${sql}`)).error !== undefined;
    const known =
      single && theirs.error === undefined && mine.some((r) => r.status === 'error') && (await this.isPlannedNull(sql));
    for (const [i, reply] of mine.entries()) {
      const verdict = compare(reply, theirs, { strict: single, sorted: s.sorted, sql, planning, known });
      this.count(s, executors[i], verdict);
    }
    return true;
  }
  private async isPlannedNull(sql: string): Promise<boolean> {
    const plan = await this.pg.ok(`EXPLAIN (VERBOSE) ${sql}`);
    return plan.rows.some(([line]) => /^ *Output: \(?NULL::/.test(line!));
  }
  private count(s: Statement, executor: string, verdict: Verdict): void {
    counts.statements += executor === executors[0] ? 1 : 0;
    counts[verdict.kind]++;
    if (verdict.kind === 'unsupported') {
      reasons.set(verdict.reason, (reasons.get(verdict.reason) ?? 0) + 1);
    } else if (verdict.kind === 'different') {
      const about = verdict.what
        .replace(/"[^"]*"|\d+/g, '*')
        .replace(/(result|row \*:) .*/, '$1')
        .slice(0, 120);
      const example = `${executor}: ${toSql(s.sql)}\n    ${verdict.what}`;
      const known = differences.get(about);
      differences.set(about, {
        count: (known?.count ?? 0) + 1,
        example: known !== undefined && known.example.length <= example.length ? known.example : example,
      });
      if (process.env.KL_IT_ALL) {
        console.log(
          `${counts.statements} ${example}\n    ${[...this.setup, ...(s.writes ? [] : [s.sql])].join(';\n    ')};`,
        );
      }
    }
  }
  // Runs a write on all servers and then compares the whole table. A statement that KalamDB does not support is not
  // sent to PostgreSQL. Returns false if the servers may now hold different rows.
  private async write(s: Statement): Promise<boolean> {
    const mine: Reply[] = await Promise.all(this.clients.map((c) => c.sql(toSql(s.sql), undefined, this.name)));
    const failed = mine.map((r) => (r.status === 'error' ? r.error!.message : undefined));
    const none: PgReply = { columns: [], rows: [], tag: '' };
    const refusal =
      failed[0] === undefined ? undefined : compare(mine[0], none, { strict: true, sorted: false, sql: s.sql });
    if (refusal?.kind === 'unsupported' && failed[1] !== undefined) {
      this.count(s, executors[0], refusal);
      return true;
    }
    this.setup.push(s.sql);
    const theirs = await this.pg.query(toSql(s.sql));
    const verdicts = mine.map((r) => compare(r, theirs, { strict: false, sorted: s.sorted, sql: s.sql }));
    verdicts.forEach((v, i) => this.count(s, executors[i], v));
    // The write failed on only one side, so the tables may differ. Either the error depends on an unspecified order of
    // evaluation, or it has already been counted as a difference.
    if (failed.some((f) => (f === undefined) !== (theirs.error === undefined))) {
      counts.lost++;
      if (process.env.KL_IT_ALL) {
        console.log(
          `lost: ${toSql(s.sql)}\n    ${executors.map((e, i) => `${e}: ${failed[i] ?? 'done'}`).join('; ')}` +
            `; postgresql: ${theirs.error?.message ?? 'done'}`,
        );
      }
      return false;
    }
    return await this.contents(s);
  }
  private async contents(s: Statement): Promise<boolean> {
    const table = [...this.tables, ...this.subqueries.tables].find((t) => t.name === s.writes)!;
    const sql = `SELECT ${table.columns.map((c) => c.name).join(', ')} FROM ${table.name}`;
    const [theirs, ...mine] = await Promise.all([
      this.pg.query(sql),
      ...this.clients.map((c) => c.sql(sql, undefined, this.name)),
    ]);
    const verdicts = mine.map((r) => compare(r, theirs, { strict: true, sorted: false, sql }));
    verdicts.forEach(
      (v, i) => v.kind === 'different' && this.count({ ...s, sql: `${s.sql}\n    ${sql}` }, executors[i], v),
    );
    return verdicts.every((v) => v.kind === 'same');
  }
}

test('random statements return the same results as in PostgreSQL', {
  skip: missing,
}, async () => {
  const random = seeded('postgres', 2026); // the seed is fixed; set KL_IT_SEED=random to generate other statements
  const all = Array.from({ length: lanes }, (_, i) => ({ name: `lane${i}`, random: new Random(random.int(2 ** 31)) }));
  await Promise.all(
    all.map(async ({ name, random: own }) => {
      const lane = new Lane(name, own, await postgres.connect());
      await lane.open();
      for (let left = Math.ceil(total / lanes); left > 0;) {
        left -= await lane.round(Math.min(left, perRound));
      }
    }),
  );
  console.log(
    Object.entries(counts)
      .map(([k, n]) => `${n} ${k}`)
      .join(', '),
  );
  console.log(
    [...reasons]
      .sort((a, b) => b[1] - a[1])
      .slice(0, 25)
      .map(([w, n]) => `${n} ${w}`)
      .join('\n'),
  );
  const found = [...differences.values()]
    .sort((a, b) => b.count - a.count)
    .map((d) => `${d.count} times: ${d.example}`);
  assert.ok(
    counts.same > counts.statements,
    `only ${counts.same} of ${2 * counts.statements} results match, too few for a meaningful test`,
  );
  assert.equal(counts.different, 0, `${counts.different} results differ, including:\n${found.slice(0, 25).join('\n')}`);
});
