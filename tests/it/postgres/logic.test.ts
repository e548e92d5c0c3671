// Checks that related queries return consistent results on both executors. It needs no reference server, but uses the
// same generator as the comparison with PostgreSQL.
//
// - TLP (ternary logic partitioning): a query's rows equal the combined rows of WHERE p, WHERE NOT p and WHERE p IS
//   NULL. This also holds for counts, sums, minimums, maximums and distinct values.
// - NoREC: the number of rows that pass WHERE p, which may use indexes and rewrites, equals the number of rows for
//   which p is true when it is computed as an expression.
//
// KL_IT_SEED repeats a run, and KL_IT_SCALE sets its length.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { asSecond, type Client } from '../lib/http.js';
import { Generator, toSql, type Kind, type Table } from '../lib/pgrandom.js';
import { scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';

const total = scaled(24);
const executors = ['auto', 'duckdb'];
let servers: Server[] = [];
before(async () => {
  servers = await Promise.all(executors.map((e) => Server.start({ config: { 'execution.executor': e } })));
});
after(async () => {
  await Promise.all(servers.map((s) => s.stop()));
});

// Runs a query and returns its rows as sorted JSON strings. Returns undefined if the query fails, because a predicate
// can raise an error that the unfiltered query does not.
async function rows(client: Client, sql: string): Promise<string[] | undefined> {
  const reply = await client.sql(toSql(sql), undefined, 'l');
  return reply.status === 'success' ? reply.results[0].rows!.map((r) => JSON.stringify(r)).sort() : undefined;
}
const exact: Kind[] = ['int2', 'int4', 'int8', 'num', 'text', 'bool', 'date', 'ts', 'time', 'uuid'];

type Check = { all: string; parts: string[]; merge: 'bag' | 'set' | 'sum' | 'min' | 'max' };
function checks(t: Table, p: string, columns: string, c: string, number: string): Check[] {
  const parts = (head: string) =>
    ['', 'NOT ', ''].map((not, i) => `${head} FROM ${t.name} WHERE ${i === 2 ? `(${p}) IS NULL` : `${not}(${p})`}`);
  const check = (head: string, merge: Check['merge']): Check => ({
    all: `${head} FROM ${t.name}`,
    parts: parts(head),
    merge,
  });
  return [
    check(`SELECT ${columns}`, 'bag'),
    check(`SELECT DISTINCT ${c}`, 'set'),
    check('SELECT COUNT(*)', 'sum'),
    check(`SELECT COUNT(${c})`, 'sum'),
    check(`SELECT SUM(${number})`, 'sum'),
    check(`SELECT MIN(${number})`, 'min'),
    check(`SELECT MAX(${number})`, 'max'),
    {
      all: `SELECT COUNT(*) FROM ${t.name} WHERE ${p}`,
      parts: [`SELECT SUM(CASE WHEN ${p} THEN 1 ELSE 0 END) FROM ${t.name}`],
      merge: 'sum',
    },
  ];
}
function merged(parts: string[][], merge: Check['merge']): string[] {
  const all = parts.flat().sort();
  if (merge === 'bag') {
    return all;
  }
  if (merge === 'set') {
    return [...new Set(all)];
  }
  const values = all
    .map((r) => (JSON.parse(r) as [string | number | null])[0])
    .filter((v) => v !== null)
    .map((v) => BigInt(v!));
  const of = {
    sum: () => values.reduce((a, b) => a + b, 0n),
    min: () => values.reduce((a, b) => (a < b ? a : b)),
    max: () => values.reduce((a, b) => (a > b ? a : b)),
  };
  return values.length === 0 ? [] : [String(of[merge]())];
}
function whole(result: string[], merge: Check['merge']): string[] {
  if (merge === 'bag' || merge === 'set') {
    return result;
  }
  const value = (JSON.parse(result[0]) as [string | number | null])[0];
  return value === null ? [] : [String(value)];
}

test('random predicates give consistent results (TLP and NoREC)', { timeout: 1_200_000 }, async () => {
  const random = seeded('logic');
  const clients = servers.map((s) => asSecond(s.root()));
  await Promise.all(clients.map((c) => c.message('CREATE NAMESPACE l')));
  const wrong: string[] = [];
  let done = 0;
  let skipped = 0;
  for (let round = 0; done + skipped < total; round++) {
    const generator = new Generator(random, 0);
    const t = generator.table(`t${round}`);
    const create = generator.create(t);
    for (const c of clients) {
      await c.ok(`${create} WITH (TYPE = '${round % 2 ? 'USER' : 'SHARED'}')`, undefined, 'l');
    }
    const fill = toSql(generator.rows(t, 1, random.pick([3, 20, 60])));
    for (const c of clients) {
      await c.ok(fill, undefined, 'l');
    }
    for (let i = 0; i < 15 && done + skipped < total; i++) {
      const p = generator.predicate(t);
      const columns = t.columns.map((c) => c.name).join(', ');
      const c = random.pick(t.columns.filter((x) => exact.includes(x.kind))).name;
      const number = random.pick(t.columns.filter((x) => ['int2', 'int4', 'int8'].includes(x.kind))).name;
      for (const check of checks(t, p, columns, c, number)) {
        await Promise.all(
          clients.map(async (client, k) => {
            const results = await Promise.all([check.all, ...check.parts].map((sql) => rows(client, sql)));
            if (results.some((a) => a === undefined)) {
              skipped += 1 / (2 * 8);
              return;
            }
            done += 1 / (2 * 8);
            const [all, ...parts] = results as string[][];
            const [want, have] = [whole(all, check.merge), merged(parts, check.merge)];
            // Over no rows, COUNT returns 0 but SUM returns NULL.
            const zero = (v: string[]) => (v.length === 1 && v[0] === '0' ? [] : v);
            if (JSON.stringify(zero(want)) !== JSON.stringify(zero(have))) {
              wrong.push(
                `${executors[k]}: ${toSql(check.all)}\n    ${check.parts.map(toSql).join('\n    ')}\n    ` +
                  `${want.slice(0, 3)} | ${have.slice(0, 3)}`,
              );
            }
          }),
        );
      }
    }
    await Promise.all(clients.map((c) => c.ok(`DROP TABLE t${round}`, undefined, 'l')));
  }
  console.log(
    `${Math.round(done)} predicates tested with eight checks on both executors, ${Math.round(skipped)} skipped for ` +
      `errors, ${wrong.length} contradictions`,
  );
  assert.ok(skipped < total * 0.3, `${skipped} of ${total} predicates raise errors, too many for a meaningful test`);
  assert.equal(
    wrong.length,
    0,
    `${wrong.length} contradictions, among them:\n` +
      wrong
        .sort((a, b) => a.length - b.length)
        .slice(0, 10)
        .join('\n'),
  );
});
