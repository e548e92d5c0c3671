// Applies random migrations (../lib/migrations.ts) to KalamDB and to PostgreSQL. After each one, both must have the
// same objects, and each user must read the same rows from every table and view. KalamDB may reject a migration, but
// then nothing may change.
//
// The migrations are sent over the PostgreSQL protocol, with `kalam migrate` and with `kalam -f`. For USER tables,
// PostgreSQL has one copy of the schema per user, and each migration runs in all copies.
import assert from 'node:assert/strict';
import { after, before, type TestContext } from 'node:test';
import { flushAll } from '../lib/cold.js';
import { Migrations, readSchema, USERS, type Schema } from '../lib/migrations.js';
import { Postgres } from '../lib/pg.js';
import { runQuery, ServerPair, type Pair, type PgResult } from '../lib/pgpair.js';
import { createProject } from '../lib/project.js';
import { quick, Random, scaled, seeded } from '../lib/random.js';
import { fewDeletedKeys } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';
import { PASSWORD, type Wire } from '../lib/wire.js';

const STATEMENTS_PER_SCHEMA = quick ? 35 : 100;
const OBJECTS = `WITH n AS (SELECT oid FROM pg_namespace WHERE nspname = current_schema()),
    c AS (SELECT oid, relname, relkind FROM pg_class WHERE relnamespace IN (TABLE n))
  SELECT relkind::text AS kind, relname::text AS name FROM c WHERE relname !~ '_pkey|_seq'
  UNION ALL SELECT relname, polname FROM pg_policy JOIN c ON c.oid = polrelid
  UNION ALL SELECT relname, tgname FROM pg_trigger JOIN c ON c.oid = tgrelid WHERE NOT tgisinternal
  UNION ALL SELECT relname, conname FROM pg_constraint JOIN c ON c.oid = conrelid WHERE contype <> 'p'
  UNION ALL SELECT typname, enumlabel FROM pg_enum JOIN pg_type t ON t.oid = enumtypid WHERE typnamespace IN (TABLE n)
  UNION ALL SELECT 'function', proname FROM pg_proc WHERE pronamespace IN (TABLE n)`;

const run = (wire: Wire, sql: string) => runQuery(wire, { sql, simple: true });
const outcome = (r: PgResult) =>
  r.error ? ['error'] : [`${r.tags}`, `${r.columns?.map((c) => c.name)}`, ...r.rows.map((row) => row.join('|')).sort()];

// Runs a statement on both servers, and returns true if it succeeded.
async function assertSame(pair: Pair, sql: string): Promise<boolean> {
  const [here, there] = await pair.runQuery({ sql, simple: true });
  const only = (a: PgResult, b: PgResult) => a.error?.M ?? outcome(a).filter((line) => !outcome(b).includes(line));
  const name = sql === OBJECTS ? 'the list of objects' : sql;
  assert.deepEqual(
    outcome(here),
    outcome(there),
    `${name}\nKalamDB: ${only(here, there)}\nPostgreSQL: ${only(there, here)}`,
  );
  return !here.error;
}

// A failed statement may have consumed different numbers of values on the two servers.
async function resetSequences(pair: Pair, schema: Schema): Promise<void> {
  const sequences = schema.relations.flatMap(({ name, kind, columns }) =>
    kind === 'S'
      ? `'${name}'`
      : columns.filter((c) => c.isSerial).map((c) => `pg_get_serial_sequence('${name}', '${c.name}')`),
  );
  for (const [i, sequence] of sequences.entries()) {
    await pair.ok(`SELECT setval(${sequence}, ${i + 1})`);
  }
}

// Converts a migration to one for USER tables. Without `allUsers`, its updates would miss the rows of other users.
function forUserTables(sql: string, allUsers: boolean): string {
  return sql
    .replaceAll('CREATE TABLE', 'CREATE USER TABLE')
    .replace(/CREATE SEQUENCE [^;]+/g, '$& PER USER')
    .replace(/(?<=; )UPDATE [^;]+/g, allUsers ? 'EXECUTE AS ALL USERS ($&)' : '$&');
}

const CLIENTS = ['the PostgreSQL protocol', 'kalam migrate', 'kalam -f'] as const;
interface Variant {
  client: (typeof CLIENTS)[number];
  userTables: boolean;
  archives: boolean;
}

// One schema that evolves on both servers.
class Evolution {
  readonly log: string[] = [];
  readonly rejectedOnlyHere: string[] = [];
  applied = 0;
  private readonly readers: Pair[] = [];
  private owners!: Pair[]; // one connection for each copy of the schema in PostgreSQL
  private admin!: Pair;
  private project!: ReturnType<typeof createProject>;
  private schema!: Schema;

  constructor(
    private readonly servers: ServerPair,
    private readonly name: string,
    private readonly variant: Variant,
    private readonly random: Random,
  ) {}

  async start(t: TestContext): Promise<void> {
    const { servers, name } = this;
    const { userTables } = this.variant;
    this.project = createProject(t, {}, { KALAMDB_URL: servers.server.url, KALAMDB_PASSWORD: PASSWORD });
    this.admin = await servers.connect(name);
    await this.admin.ok(`GRANT USAGE ON SCHEMA ${name} TO PUBLIC`);
    this.readers.push(this.admin);
    for (const user of USERS) {
      const reader = await servers.connectAs(user, userTables ? 'postgres' : user);
      await reader.ok(`SET search_path = ${name}`);
      if (userTables) {
        await reader.there.rows(`CREATE SCHEMA ${name}_${user}; SET search_path = ${name}_${user}`);
      }
      this.readers.push(reader);
    }
    this.owners = userTables ? this.readers : [this.admin];
    this.schema = await readSchema(this.admin.there);

    t.after(async () => {
      await this.admin.here.rows(`DROP SCHEMA ${name} CASCADE; DROP TABLE IF EXISTS dba.migrations`);
      await this.admin.there.rows(`DROP SCHEMA IF EXISTS ${[name, ...USERS.map((user) => `${name}_${user}`)]} CASCADE`);
      this.readers.flatMap(({ here, there }) => [here, there]).forEach((wire) => wire.close());
    });
  }

  async evolve(): Promise<void> {
    const { random, log } = this;
    const { userTables, archives } = this.variant;
    const migrations = new Migrations(random, { bareTables: userTables });
    for (let i = 0; i < STATEMENTS_PER_SCHEMA; i++) {
      const parts = Array.from({ length: random.chance(0.15) ? 2 : 1 }, () => migrations.ddl(this.schema));
      const sql = random.chance(0.1) ? migrations.backfill(this.schema) : parts.join('; ');
      if (await this.migrate(sql)) {
        this.applied++;
        this.schema = await readSchema(this.admin.there);
      } else {
        log.push(`-- rejected: ${log.pop()}`);
        await Promise.all(this.owners.map((owner) => resetSequences(owner, this.schema)));
      }
      assert.ok(await assertSame(this.admin, OBJECTS));

      const { schema } = this;
      const tables = schema.relations.filter((r) => r.kind === 'r');
      const empty = tables.filter((r) => userTables && sql.includes(`CREATE TABLE ${r.name} `));
      for (const [n, owner] of this.owners.entries()) {
        for (const write of [...empty.map((r) => migrations.fill(schema, r)), migrations.write(schema)]) {
          log.push(n === 0 ? write : `EXECUTE AS USER '${USERS[n - 1]}' (${write})`);
          if (!(await assertSame(owner, write))) {
            await resetSequences(owner, schema);
          }
        }
      }
      for (const relation of schema.relations.filter((r) => r.kind !== 'S')) {
        await Promise.all(this.readers.map((reader) => assertSame(reader, `SELECT * FROM ${relation.name}`)));
      }

      if (archives && i % 5 === 0 && tables.length > 0) {
        const names = tables.map((r) => `${this.name}.${r.name}`);
        await flushAll(this.servers.server.root(), names);
      }
    }
  }

  // Applies a migration to both servers or to neither, and returns whether it did.
  private async migrate(original: string): Promise<boolean> {
    const sql = this.variant.userTables ? forUserTables(original, this.random.chance(0.7)) : original;
    this.log.push(sql);
    const results = await Promise.all(this.owners.map(({ there }) => run(there, `BEGIN; ${original}`)));
    const expected = results.find((r) => r.error)?.error?.M;
    let applied = false;
    try {
      const error = await this.send(sql);
      assert.ok(error || !expected, `only PostgreSQL rejects the statement: ${expected}`);
      if (error && !expected) {
        this.rejectedOnlyHere.push(error.replace(/"\S*"|'\S*'|\S+\.\S+|\b\w\d?\b/g, '_'));
      }
      applied = !error;
      return applied;
    } finally {
      await Promise.all(this.owners.map(({ there }) => there.rows(applied ? 'COMMIT' : 'ROLLBACK')));
    }
  }

  // Runs a migration as one transaction in KalamDB, and returns its error message, if any.
  private async send(sql: string): Promise<string | undefined> {
    if (this.variant.client === 'kalam migrate') {
      // The next migration overwrites a file that failed.
      this.project.write(`migrations/${this.applied + 1}_step.sql`, `SET search_path = ${this.name};\n${sql};`);
      return (await this.kalam('migrate')).error;
    }
    if (this.variant.client === 'kalam -f') {
      return (await this.script(sql.includes(';') ? `BEGIN; ${sql}; COMMIT` : sql)).error;
    }
    const { error } = await run(this.admin.here, sql);
    assert.notEqual(error?.C, 'XX000', error?.M);
    return error?.M;
  }

  private script(sql: string) {
    this.project.write('script.sql', `USE ${this.name};\n${sql};`);
    return this.kalam('--jsonl -f script.sql');
  }

  private async kalam(args: string): Promise<{ output: string; error?: string }> {
    const command = this.project.start(`kalam ${args} --user ada`);
    const status = await command.exited;
    const { output } = command;
    const error = /ERROR.*/.exec(output)?.[0];
    assert.equal(status, error ? 1 : 0, output);
    assert.doesNotMatch(output, /internal/i);
    return { output, error };
  }
}

describe('random migrations', { skip: Postgres.missing() }, () => {
  let servers: ServerPair;
  before(async () => {
    servers = await ServerPair.start(fewDeletedKeys);
    const { there } = await servers.connect('setup');
    for (const user of USERS) {
      await servers.server.createUser(user);
      await there.rows(`CREATE ROLE ${user} LOGIN IN ROLE pg_read_all_data`);
    }
  });
  after(() => servers.stop());

  const seeds = seeded('migrations');
  for (const [c, client] of CLIENTS.entries()) {
    const counts = { statements: 0, applied: 0, rejectedOnlyHere: 0 };
    const reasons: Record<string, number> = {};
    // The commands run half as many schemas, because each of their migrations starts a process.
    for (let n = 0; n < (c === 0 ? 4 : 2) * scaled(1); n++) {
      const userTables = n % 2 === 1;
      const archives = (n + c) % 4 >= 2;
      const random = new Random(seeds.int(2 ** 31));
      const title = `${client}: schema ${n} with ${archives ? 'archived' : 'hot'} ${userTables ? 'USER' : 'SHARED'} rows`;
      test(title, { list: longIf(userTables !== (client === 'kalam migrate')) }, async (t) => {
        const evolution = new Evolution(servers, `m${c}_${n}`, { client, userTables, archives }, random);
        await evolution.start(t);
        await evolution.evolve().catch((error) => {
          assert.fail(`${evolution.log.join(';\n')};\nDifference: ${error.message}`);
        });

        counts.statements += STATEMENTS_PER_SCHEMA;
        counts.applied += evolution.applied;
        for (const reason of evolution.rejectedOnlyHere) {
          counts.rejectedOnlyHere++;
          reasons[reason] = (reasons[reason] ?? 0) + 1;
        }
      });
    }

    test(`${client} applies most migrations that PostgreSQL accepts`, () => {
      console.log(client, counts, reasons);
      assert.ok(counts.applied > counts.statements / 3 && counts.rejectedOnlyHere < counts.applied / 4);
    });
  }
});
