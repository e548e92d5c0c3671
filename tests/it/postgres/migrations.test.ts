// Applies random migrations (../lib/migrations.ts) to KalamDB and to PostgreSQL. After each one, both must have the
// same objects, and each user must read the same rows from every table and view. KalamDB may reject a migration, but
// then nothing may change.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { flushAll } from '../lib/cold.js';
import { Migrations, readSchema, USERS, type Schema } from '../lib/migrations.js';
import { Postgres } from '../lib/pg.js';
import { runQuery, ServerPair, type Pair, type PgResult } from '../lib/pgpair.js';
import { quick, Random, scaled, seeded } from '../lib/random.js';
import { fewDeletedKeys } from '../lib/server.js';
import type { Wire } from '../lib/wire.js';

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

describe('random migrations', { skip: Postgres.missing() }, () => {
  let servers: ServerPair;
  let admin: Pair;
  const readers: Pair[] = [];
  const counts = { statements: 0, applied: 0, rejectedOnlyHere: 0 };
  const reasons: Record<string, number> = {};

  before(async () => {
    servers = await ServerPair.start(fewDeletedKeys);
    admin = await servers.connect('setup');
    readers.push(admin);
    for (const user of USERS) {
      await servers.server.createUser(user);
      await admin.there.rows(`CREATE ROLE ${user} LOGIN IN ROLE pg_read_all_data`);
      readers.push(await servers.connectAs(user, user));
    }
  });
  after(() => servers.stop());

  // Applies a migration to both servers or to neither, and returns whether it did.
  async function migrate(sql: string): Promise<boolean> {
    const [here, there] = await Promise.all([run(admin.here, sql), run(admin.there, `BEGIN; ${sql}`)]);
    await admin.there.rows(here.error ? 'ROLLBACK' : 'COMMIT');
    assert.ok(here.error || !there.error, `only PostgreSQL rejects the statement: ${there.error?.M}`);
    assert.notEqual(here.error?.C, 'XX000', here.error?.M);

    counts.statements++;
    counts.applied += Number(!here.error);
    if (here.error && !there.error) {
      const reason = `${here.error.C} ${here.error.M.replace(/"\S*"|'\S*'|\S+\.\S+|\b\w\d?\b/g, '_')}`;
      reasons[reason] = (reasons[reason] ?? 0) + 1;
      counts.rejectedOnlyHere++;
    }
    return !here.error;
  }

  async function evolve(name: string, random: Random, archives: boolean, log: string[]): Promise<void> {
    const migrations = new Migrations(random);
    let schema = await readSchema(admin.there);
    for (let i = 0; i < STATEMENTS_PER_SCHEMA; i++) {
      const parts = Array.from({ length: random.chance(0.15) ? 2 : 1 }, () => migrations.ddl(schema));
      log.push(parts.join('; '));
      if (await migrate(log.at(-1)!)) {
        schema = await readSchema(admin.there);
      } else {
        log.push(`-- rejected: ${log.pop()}`);
        await resetSequences(admin, schema);
      }
      assert.ok(await assertSame(admin, OBJECTS));

      log.push(migrations.write(schema));
      if (!(await assertSame(admin, log.at(-1)!))) {
        await resetSequences(admin, schema);
      }
      for (const relation of schema.relations.filter((r) => r.kind !== 'S')) {
        for (const reader of readers) {
          await assertSame(reader, `SELECT * FROM ${relation.name}`);
        }
      }

      const tables = schema.relations.filter((r) => r.kind === 'r').map((r) => `${name}.${r.name}`);
      if (archives && i % 5 === 0 && tables.length > 0) {
        await flushAll(servers.server.root(), tables);
      }
    }
  }

  const seeds = seeded('migrations');
  for (let n = 0; n < 2 * scaled(1); n++) {
    const archives = n % 2 === 1;
    const random = new Random(seeds.int(2 ** 31));
    test(`schema ${n} with ${archives ? 'archived' : 'hot'} rows`, async (t) => {
      const name = `m${n}`;
      const log: string[] = [];
      await admin.ok(`CREATE SCHEMA ${name}; GRANT USAGE ON SCHEMA ${name} TO PUBLIC`);
      t.after(() => admin.ok(`DROP SCHEMA ${name} CASCADE`));
      await Promise.all(readers.map((reader) => reader.ok(`SET search_path = ${name}`)));
      await evolve(name, random, archives, log).catch((error) => {
        assert.fail(`${log.join(';\n')};\nDifference: ${error.message}`);
      });
    });
  }

  test('most migrations that PostgreSQL accepts are applied', () => {
    console.log(counts, reasons);
    assert.ok(counts.applied > counts.statements / 3 && counts.rejectedOnlyHere < counts.applied / 4);
  });
});
