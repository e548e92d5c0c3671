// Builds databases with random migrations (../lib/migrations.ts), and copies each with a dump and with a backup. The
// copies must return the same results as the original, also for further writes and migrations.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { flushAll } from '../lib/cold.js';
import { copyByBackup, copyByDump } from '../lib/copies.js';
import { Migrations, readSchema, type Schema } from '../lib/migrations.js';
import { runQuery } from '../lib/pgpair.js';
import { long, quick, Random, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

const DATABASES = long ? 50 : 2;
const MIGRATIONS = quick ? 50 : 100;
const MIGRATIONS_AFTER_COPY = 15;
const ACCOUNTS = ['ada', 'ann', 'bob', 'cy']; // the first one is the administrator

// Views are compared by their columns and rows, because a dump expands `*` in their text.
const CATALOG = [
  "SELECT table_name, table_type, options FROM system.tables WHERE namespace_id = 'm' AND table_type <> 'view'",
  "SELECT relname, relkind, relrowsecurity FROM pg_class WHERE relnamespace = 'm'::regnamespace",
  `SELECT table_name, column_name, udt_name, is_nullable, column_default, is_identity, generation_expression
    FROM information_schema.columns WHERE table_schema = 'm'`,
  `SELECT conrelid::regclass, conname, pg_get_constraintdef(oid)
    FROM pg_constraint WHERE connamespace = 'm'::regnamespace`,
  "SELECT indexdef FROM pg_indexes WHERE schemaname = 'm'",
  ...['pg_policies', 'routines', 'enums', 'sequences', 'privileges'].map((table) => `SELECT * FROM system.${table}`),
];

// Returns the columns and the sorted rows of a statement, or its SQLSTATE.
async function run(wire: Wire, sql: string): Promise<{ error?: string; lines: string[] }> {
  const { error, tags, columns, rows } = await runQuery(wire, { sql, simple: true });
  assert.notEqual(error?.C, 'XX000', `${sql}: ${error?.M}`);
  const lines = rows.map((row) => JSON.stringify(row.map((cell) => cell?.toString()))).sort();
  return { error: error?.C, lines: [`${tags}`, `${columns?.map((c) => c.name)}`, ...lines] };
}

// A set of servers that receive the same statements. The first one has the original database.
class Databases {
  private readonly all: { name: string; wires: Wire[] }[] = [];
  private readonly migrations: Migrations;
  schema: Schema = { relations: [], enums: {}, functions: [] };
  readonly log: string[] = [];

  constructor(random: Random) {
    this.migrations = new Migrations(random, { userTables: true });
  }

  async add(name: string, server: Server): Promise<void> {
    const parameters = { search_path: 'm' };
    const wires = await Promise.all(ACCOUNTS.map((user) => Wire.connect(server, { user, parameters })));
    this.all.push({ name, wires });
  }

  close(): void {
    this.all.splice(0).forEach(({ wires }) => wires.forEach((wire) => wire.close()));
  }

  // Runs a statement on all servers as one account, and returns true if it succeeded.
  private async same(sql: string, account = 0): Promise<boolean> {
    const results = await Promise.all(this.all.map(({ wires }) => run(wires[account], sql)));
    for (const [i, result] of results.entries()) {
      const only = (a: typeof result, b: typeof result) => a.error ?? a.lines.filter((line) => !b.lines.includes(line));
      const sides = `original: ${only(results[0], result)}\n${this.all[i].name}: ${only(result, results[0])}`;
      assert.deepEqual(result, results[0], `${ACCOUNTS[account]}: ${sql}\n${sides}`);
    }
    return !results[0].error;
  }

  // Applies one migration, and then one write of each account.
  async evolve(): Promise<void> {
    const ddl = this.migrations.ddl(this.schema);
    if (await this.same(ddl)) {
      this.log.push(ddl);
      this.schema = await readSchema(this.all[0].wires[0]);
    }
    for (const account of ACCOUNTS.keys()) {
      await this.same(this.migrations.write(this.schema), account);
    }
  }

  async compare(): Promise<void> {
    for (const sql of CATALOG) {
      assert.ok(await this.same(sql), sql);
    }
    for (const { name, kind } of this.schema.relations) {
      for (const account of ACCOUNTS.keys()) {
        await this.same(kind === 'S' ? `SELECT nextval('${name}')` : `SELECT * FROM ${name}`, account);
      }
    }
  }

  // Compares the rows of all users, including those that policies hide, and returns their number.
  async compareUserRows(): Promise<number> {
    const [admin] = this.all[0].wires;
    const tables = await admin.rows(
      "SELECT quote_ident(table_name) FROM system.tables WHERE namespace_id = 'm' AND lower(table_type) = 'user'",
    );
    let count = 0;
    for (const [table] of tables) {
      assert.ok(await this.same(`EXECUTE AS ALL USERS (SELECT _user, * FROM ${table})`));
      count += Number(await admin.value(`EXECUTE AS ALL USERS (SELECT count(*) FROM ${table} WHERE _user <> 'ada')`));
    }
    return count;
  }
}

const totals = { migrations: 0, relations: 0, userRows: 0 };

async function buildAndCopy(t: TestContext, databases: Databases, archives: boolean): Promise<void> {
  const servers = await Promise.all([Server.start(), Server.start(), Server.start()]);
  t.after(() => databases.close());
  t.after(() => Promise.all(servers.map((server) => server.stop())));
  const [original, loaded, restored] = servers;
  await Promise.all(ACCOUNTS.map((user, i) => original.createUser(user, i === 0 ? 'dba' : 'user')));
  await original.root().ok('CREATE NAMESPACE m');
  await databases.add('original', original);

  for (let i = 1; i <= MIGRATIONS; i++) {
    await databases.evolve();
    const tables = databases.schema.relations.filter((r) => r.kind === 'r').map((r) => `m.${r.name}`);
    if (archives && i % 40 === 0 && tables.length > 0) {
      await flushAll(original.root(), tables);
    }
  }

  // The gaps that failed statements leave in sequences exist only in memory, so a backup does not have them.
  databases.close();
  await original.restart();
  await databases.add('original', original);

  await copyByDump(original, loaded, ACCOUNTS);
  await copyByBackup(original, restored);
  await databases.add('dump', loaded);
  await databases.add('backup', restored);
  totals.migrations += databases.log.length;
  totals.relations += databases.schema.relations.length;
  totals.userRows += await databases.compareUserRows();
  await databases.compare();

  // Further statements reveal the defaults, positions, constraints and dependencies that a copy has lost.
  databases.log.push('-- copied');
  for (let i = 0; i < MIGRATIONS_AFTER_COPY; i++) {
    await databases.evolve();
  }
  await databases.compareUserRows();
  await databases.compare();
}

const seeds = seeded('random databases');
for (let n = 0; n < DATABASES; n++) {
  const archives = n % 2 === 1;
  const databases = new Databases(new Random(seeds.int(2 ** 31)));
  test(`database ${n} with ${archives ? 'archived' : 'hot'} rows`, (t) =>
    buildAndCopy(t, databases, archives).catch((error) => {
      assert.fail(`${databases.log.join(';\n')};\nDifference: ${error.message}`);
    }));
}

test('the databases have objects and rows of ordinary users', () => {
  console.log(totals);
  assert.ok(totals.migrations > (DATABASES * MIGRATIONS) / 3 && totals.userRows > DATABASES);
});
