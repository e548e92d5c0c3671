// Loads a generated schema into KalamDB and PostgreSQL over the PostgreSQL protocol, compares their results, and counts
// the rows that each server reads.
import { runQuery, type PgResult, type Pair } from '../pgpair.js';
import type { Random } from '../random.js';
import { WireError, copyData, copyDone, fieldsOf, query, type Wire } from '../wire.js';
import { asLiteral, asText, withLiterals, type Statement } from './draw.js';
import {
  columnOf,
  copyText,
  createIndexes,
  createTable,
  createViews,
  refTo,
  type Schema,
  type Table,
} from './schema.js';

const COPY_ROWS = 20_000;

export async function copy(wire: Wire, t: Table, text: string): Promise<void> {
  wire.send(query(`COPY ${t.name} FROM STDIN`), copyData(text), copyDone);
  const error = (await wire.until()).find((m) => m.letter === 'E');
  if (error) {
    throw new WireError(fieldsOf(error));
  }
}

/**
 * Creates and populates the tables in the connections' current namespace. `typeOf` returns USER or SHARED, and `more`
 * are connections to additional KalamDB servers.
 */
export async function load(
  { here, there }: Pair,
  schema: Schema,
  typeOf: (t: Table) => string,
  ...more: Wire[]
): Promise<void> {
  for (const t of schema.tables) {
    await there.rows(createTable(t));
    for (const sql of [`${createTable(t)} WITH (TYPE = '${typeOf(t)}')`, ...createIndexes(t)]) {
      await Promise.all([here, ...more].map((wire) => wire.rows(sql)));
    }
    for (let from = 0; from < t.rows; from += COPY_ROWS) {
      const text = copyText(t, from, Math.min(from + COPY_ROWS, t.rows));
      await Promise.all([here, there, ...more].map((wire) => copy(wire, t, text)));
    }
    for (const sql of [...createIndexes(t), `VACUUM ANALYZE ${t.name}`]) {
      await there.rows(sql);
    }
  }
  for (const sql of createViews(schema)) {
    await Promise.all([here, there, ...more].map((wire) => wire.rows(sql)));
  }
}

/**
 * Creates policies that restrict the role `reader` to the rows that are linked to one person, and to details that are
 * not soft-deleted. All tables must be SHARED.
 */
export async function addPolicies(
  { here, there }: Pair,
  schema: Schema,
  namespace: string,
  r: Random,
  ...more: Wire[]
): Promise<void> {
  const { people, parents, children, details, links } = schema;
  const me = asLiteral(links.key.find((c) => c.to === people)!.value(r.int(links.rows)));
  const mine = `SELECT m.${refTo(links, parents)} FROM ${links.name} m WHERE m.${refTo(links, people)} = ${me}`;
  const policies = new Map([
    [parents, r.pick([`id IN (${mine})`, `${refTo(parents, people)} = ${me} OR id IN (${mine})`])],
    [
      children,
      r.pick([
        `${refTo(children, parents)} IN (${mine})`,
        `EXISTS (${mine} AND m.${refTo(links, parents)} = ${children.name}.${refTo(children, parents)})`,
      ]),
    ],
    [details, `${columnOf(details, 'gone').name} IS NULL`],
  ]);
  await here.rows(`GRANT USAGE ON SCHEMA ${namespace} TO authenticated`);
  await there.rows(`GRANT USAGE ON SCHEMA ${namespace} TO reader;
    GRANT SELECT ON ALL TABLES IN SCHEMA ${namespace} TO reader`);
  for (const t of schema.tables) {
    const sql = `CREATE POLICY sees ON ${t.name} FOR SELECT USING (${policies.get(t) ?? 'TRUE'});
      ALTER TABLE ${t.name} ENABLE ROW LEVEL SECURITY`;
    await Promise.all([here, there, ...more].map((wire) => wire.rows(sql)));
  }
}

export const runStatement = (wire: Wire, s: Statement, literals: boolean) =>
  runQuery(wire, literals ? { sql: withLiterals(s), simple: true } : { sql: s.sql, values: s.values.map(asText) });

// Normalizes a value for comparison. Decimals differ in scale, and JSON differs in whitespace and key order; see
// docs/reference/differences.md.
function canonical(value: Buffer | null, oid: number): unknown {
  const sortKeys = (_: string, v: unknown) =>
    v === null || typeof v !== 'object' || Array.isArray(v)
      ? v
      : Object.fromEntries(Object.entries(v).sort(([a], [b]) => (a < b ? -1 : 1)));
  const text = value && value.toString();
  if (text === null) {
    return null;
  }
  if (oid === 114 || oid === 3802) {
    return JSON.parse(text, sortKeys);
  }
  return oid === 1700 || oid === 701 ? Number(text).toPrecision(13) : text;
}

function isSorted(sql: string): boolean {
  const outer = sql.replace(/\([^()]*\)/g, '');
  return outer === sql ? /order by/i.test(sql) : isSorted(outer);
}

/** Returns a description of the first difference between the results, or undefined if they match. */
export function difference(sql: string, ours: PgResult, theirs: PgResult): string | undefined {
  if (ours.error || theirs.error) {
    const brief = (a: PgResult) => (a.error ? `${a.error.C} ${a.error.M}` : `${a.rows.length} rows`);
    return ours.error?.C === theirs.error?.C ? undefined : `${brief(ours)}; PostgreSQL: ${brief(theirs)}`;
  }
  const [a, b] = [ours, theirs].map(({ columns = [], rows, tags }) => {
    const lines = rows.map((row) => JSON.stringify(row.map((v, i) => canonical(v, theirs.columns![i]?.oid))));
    return [tags.join(), columns.map((c) => c.name).join(), ...(isSorted(sql) ? lines : lines.sort())];
  });
  const at = a.findIndex((line, i) => line !== b[i]);
  if (at < 0) {
    return undefined;
  }
  const from = Math.max(0, [...a[at]].findIndex((letter, i) => letter !== b[at][i]) - 60);
  return (
    `${['tag', 'columns'][at] ?? `row ${at - 1}`}: ${a[at].slice(from, from + 200)}; ` +
    `PostgreSQL: ${b[at].slice(from, from + 200)}`
  );
}

export interface Work {
  rows: number; // number of rows that the server read
  plan: string[];
}

async function explain(wire: Wire, options: string, s: Statement, literals: boolean): Promise<string[]> {
  const { rows, error } = await runStatement(wire, { ...s, sql: `EXPLAIN (${options}) ${s.sql}` }, literals);
  return error ? [`${error.C} ${error.M}`] : rows.map(String);
}

async function ourWork(wire: Wire, s: Statement, literals: boolean): Promise<Work> {
  const plan = await explain(wire, 'ANALYZE', s, literals);
  return { plan, rows: Number(/^\s*Rows read: (\d+)/m.exec(plan.join('\n'))?.[1] ?? Infinity) };
}

/**
 * Counts the table rows and index entries that PostgreSQL reads. It uses the transaction's statistics counters, because
 * EXPLAIN reports rounded averages per loop.
 */
async function theirWork(wire: Wire, s: Statement, literals: boolean): Promise<Work> {
  const counted = async () =>
    Number(
      await wire.value(
        'SELECT sum(pg_stat_get_xact_tuples_returned(oid)) ' +
          'FROM pg_class WHERE relnamespace = current_schema()::regnamespace',
      ),
    );
  await wire.rows('BEGIN; SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL statement_timeout = 0');
  const before = await counted();
  const plan = await explain(wire, 'ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF', s, literals);
  const rows = (await counted()) - before;
  await wire.rows('COMMIT');
  return { plan, rows };
}

export const measureWork = ({ here, there }: Pair, s: Statement, literals: boolean) =>
  Promise.all([ourWork(here, s, literals), theirWork(there, s, literals)]);

/** Returns true if KalamDB read far more rows than PostgreSQL. */
export const isCliff = (ours: Work, theirs: Work) => ours.rows > 4 * theirs.rows + 1000;
