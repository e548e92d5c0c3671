// Runs files of PostgreSQL's regression suite on KalamDB and on PostgreSQL, and fails if the server crashes, a file's
// counts are worse than the recorded ones, or differences.txt is out of date. README.md describes the options.
import { parseArgs } from 'node:util';
import { Postgres } from '../it/lib/pg.js';
import { Pair } from '../it/lib/pgpair.js';
import { Server } from '../it/lib/server.js';
import { Wire } from '../it/lib/wire.js';
import { Comparison, normalRows, type Outcome } from './compare.js';
import { countsOf, formatLine, listedDifferences, readCounts, total, writeCounts, type Counts } from './counts.js';
import { readScript, type Statement } from './script.js';

const { values: options, positionals } = parseArgs({
  options: { show: { type: 'boolean' }, rejected: { type: 'boolean' }, record: { type: 'boolean' } },
  allowPositionals: true,
});

// The shared tables have columns of the type `name`, which is not a column type in KalamDB.
const setup = readScript('test_setup').map((s) => ({ ...s, sql: s.sql.replace(/\tname(?=,?\n)/g, ' text') }));

// Prints a statement, and for each server its error or the first rows that only it returned.
function show(name: string, statement: Statement, { verdict, here, there }: Outcome): void {
  console.log(`\n${name}.sql:${statement.line}: ${verdict}\n${statement.sql};`);
  const rows = [here, there].map((result) => (result ? normalRows(result, there?.types ?? []) : []));
  for (const [i, result] of [here, there].entries()) {
    if (!result) continue;
    const others = new Set(rows[1 - i]);
    const missing = rows[i].filter((row) => !others.has(row));
    const differing = missing.length > 0 ? missing : rows[i].filter((row, n) => row !== rows[1 - i][n]);
    console.log(`  ${['KalamDB', 'PostgreSQL'][i]}: ${result.code ? `${result.code} ${result.message}` : result.tag}`);
    for (const row of differing.slice(0, 3)) console.log(`    ${row.slice(0, 200)}`);
  }
}

// Creates those of the suite's shared tables that `statements` mention.
async function createTables(comparison: Comparison, pair: Pair, file: string, statements: Statement[]): Promise<void> {
  const words = new Set(statements.flatMap(({ sql }) => sql.toLowerCase().split(/\W+/)));
  if (words.has('onek2')) words.add('onek');
  if (words.has('tenk2')) words.add('tenk1');
  for (const statement of setup) {
    const table = /^(?:create table|create type|insert into|copy) (\w+)/.exec(statement.sql.toLowerCase())?.[1];
    if (table && words.has(table)) await comparison.run(statement);
  }

  // Many joins would time out without indexes, which the suite creates in a file of their own. The tests of window
  // functions get none, because their results depend on the order of the scan.
  if (file === 'window') return;
  for (const table of ['onek', 'tenk1', 'tenk2'].filter((name) => words.has(name))) {
    for (const key of ['unique1', 'unique2', 'hundred', 'thousand']) await pair.ok(`CREATE INDEX ON ${table} (${key})`);
    await pair.there.rows(`ANALYZE ${table}`);
  }
}

// Runs a file on a new server and in a new database. Throws if the server crashes, hangs or does not stop cleanly.
async function runFile(postgres: Postgres, name: string): Promise<{ counts: Counts; different: Set<number> }> {
  const statements = readScript(name);
  const server = await Server.start();
  await server.createUser('ada', 'dba');
  const pair = new Pair(
    await Wire.connect(server, { user: 'ada' }),
    await Wire.connect(postgres.socket, { user: 'ada', parameters: { database: 'kalam' } }),
  );

  try {
    const comparison = new Comparison(pair);
    const counts = countsOf(() => 0);
    const different = new Set<number>();
    await createTables(comparison, pair, name, statements);
    for (const statement of statements) {
      const outcome = await comparison.run(statement).catch((error) => {
        console.log(`\n${name}.sql:${statement.line}: crash\n${statement.sql};`);
        throw error;
      });
      if (!outcome) continue;
      counts[outcome.verdict]++;
      if (outcome.verdict === 'different') different.add(statement.line);
      if (outcome.verdict === 'rejected' ? options.rejected : options.show && outcome.verdict !== 'equal') {
        show(name, statement, outcome);
      }
    }
    return { counts, different };
  } finally {
    pair.here.close();
    pair.there.close();
    await server.stop();
  }
}

const isWorse = (now: Counts, before: Counts) =>
  now.equal < before.equal || now.different > before.different || now.accepted > before.accepted;

const recorded = readCounts();
const measured = new Map<string, Counts>();
const failed = new Set<string>();
const postgres = await Postgres.start();
const admin = await postgres.connect();
await admin.ok('CREATE USER ada SUPERUSER');

console.log(formatLine('file'));
for (const name of positionals.length > 0 ? positionals : recorded.keys()) {
  await admin.ok('CREATE DATABASE kalam');
  try {
    const [{ counts, different }, before] = [await runFile(postgres, name), recorded.get(name)];
    measured.set(name, counts);
    console.log(formatLine(name, counts));
    if (before && isWorse(counts, before)) {
      console.log(formatLine('  is worse than', before));
      if (!options.record) failed.add(name);
    }
    const listed = listedDifferences(name);
    for (const line of [...different, ...listed].filter((n) => different.has(n) !== listed.has(n))) {
      console.log(
        `  line ${line} ${listed.has(line) ? 'does not differ, but is' : 'differs, but is not'} in differences.txt`,
      );
      failed.add(name);
    }
  } catch (error) {
    console.log(`${name} failed: ${error}`);
    failed.add(name);
  }
  await admin.ok('DROP DATABASE kalam WITH (FORCE)');
}
await postgres.stop();

console.log(formatLine('total', total(measured)));
if (options.record) writeCounts(new Map([...recorded, ...measured]));
if (failed.size > 0) {
  console.log(
    `To list the statements of the failed files, run: scripts/test-regress.sh --show ${[...failed].join(' ')}`,
  );
  process.exitCode = 1;
}
