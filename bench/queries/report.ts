// Prints the benchmark's report, and checks its targets.
import { withLiterals, type Statement } from '../../tests/it/lib/app/draw.js';
import { isCliff, type Work } from '../../tests/it/lib/app/sides.js';
import { recordCost } from '../lib/metrics.js';
import { geometricMean, type SendMode } from './timing.js';

export type Both<T> = [ours: T, theirs: T];
export interface Result {
  name: string; // schema number and statement number, such as "2.17"
  statement: Statement;
  manner: SendMode;
  archived: boolean;
  difference?: string;
  work?: Both<Work>;
  ms?: Both<number>;
  tenthMs?: Both<number>; // times of the same statement on a database with a tenth of the rows
}
/** The slowdown of readers under a concurrent writer: their median times as multiples of those without the writer. */
export interface WriterEffect {
  what: string;
  factors: Both<number>[];
}

const ratio = ({ ms }: Result) => ms![0] / ms![1];
const allowedMs = (x: Result) => (x.archived ? 4 : 2) * x.ms![1] + (x.manner === 'http' ? 0.1 : 0);
export const isOver = (x: Result) => x.ms !== undefined && x.ms[0] > allowedMs(x);
const hasCliff = (x: Result) => x.work !== undefined && isCliff(...x.work);
const growth = (x: Result, side: number) => x.ms![side] / x.tenthMs![side];
const grows = (x: Result) => x.tenthMs && x.ms && growth(x, 0) > 3 && growth(x, 1) < 1.5;
const rowsRatio = ({ work }: Result) => (work ? work[0].rows / (4 * work[1].rows + 1000) : 0);
function formatted(n: number): string {
  if (!Number.isFinite(n)) return '-';
  return n.toFixed(n < 10 ? 2 : 0);
}

function printTable(title: string, results: Result[], groupOf: (x: Result) => string): void {
  const line = (name: string, ...cells: unknown[]) =>
    console.log(name.padEnd(26) + cells.map((cell) => String(cell || '.').padStart(9)).join(''));
  line(`\n${title}`.padEnd(27), 'number', 'ms', 'PG ms', 'ratio', 'worst', 'too slow', 'rows', 'wrong');
  for (const name of [...new Set(results.map(groupOf))].sort()) {
    const group = results.filter((x) => groupOf(x) === name);
    const timed = group.filter((x) => x.ms);
    if (timed.length > 0) recordCost(`${title} ${name}: ms`, geometricMean(timed.map((x) => x.ms![0])));
    line(
      name,
      group.length,
      ...[0, 1].map((side) => formatted(geometricMean(timed.map((x) => x.ms![side])))),
      formatted(geometricMean(timed.map(ratio))),
      formatted(Math.max(...timed.map(ratio))),
      group.filter(isOver).length,
      group.filter(hasCliff).length,
      group.filter((x) => x.difference).length,
    );
  }
}

function printStatement(x: Result, plans: boolean): void {
  const facts = [
    x.difference,
    x.ms && `${formatted(ratio(x))} times: ${x.ms.map((ms) => ms.toFixed(3)).join(' ms, PG ')} ms`,
    x.work && `${x.work[0].rows} rows, PG ${x.work[1].rows}`,
  ];
  console.log(
    `\n${x.name} ${x.statement.kind}, ${x.manner}${x.archived ? ', archived' : ''}: ` +
      `${facts.filter(Boolean).join('; ')}\n  ${withLiterals(x.statement).replace(/ +/g, ' ')}`,
  );
  for (const [side, { plan }] of plans && x.work ? x.work.entries() : []) {
    plan.forEach((line) => console.log(`    ${side === 0 ? '  ' : 'PG'} | ${line.slice(0, 160)}`));
  }
}

/** Prints the report, and returns true if all targets are met. */
export function report(results: Result[], writers: WriterEffect[], worst: number): boolean {
  const timed = results.filter((x) => x.ms);
  const badness = (x: Result) => (x.ms ? x.ms[0] / allowedMs(x) : rowsRatio(x));
  const sorted = results.filter((x) => x.work).sort((a, b) => badness(b) - badness(a));
  const wrong = results.filter((x) => x.difference);
  sorted
    .slice(0, worst)
    .filter((x) => x.ms || hasCliff(x))
    .forEach((x) => printStatement(x, true));
  wrong.forEach((x) => printStatement(x, false));
  printTable('kind', results, (x) => x.statement.kind);
  printTable('sent', results, (x) => x.manner);
  printTable('schema', results, (x) => `${x.name.split('.')[0]}${x.archived ? ', archived' : ''}`);

  let met = true;
  const target = (ok: boolean, text: string) => {
    met &&= ok;
    console.log(`${ok ? 'met   ' : 'MISSED'} ${text}`);
  };
  const none = (what: string, found: Result[]) =>
    target(
      found.length === 0,
      `${what}: ${found.length} of ${results.length}  ${found
        .slice(0, 12)
        .map((x) => x.name)
        .join(' ')}`,
    );
  console.log();
  none('results that differ', wrong);
  none("examines more than 4 times PostgreSQL's rows plus 1,000", results.filter(hasCliff));
  if (timed.length > 0) {
    const mean = geometricMean(timed.map(ratio));
    none("more than 2 times PostgreSQL's time (archived 4; over HTTP 0.1 ms more)", results.filter(isOver));
    target(mean <= 0.8, `geometric mean of the ratios: ${mean.toFixed(2)} (at most 0.8)`);
  }
  for (const { what, factors } of writers) {
    const [ours, theirs] = [0, 1].map((side) => geometricMean(factors.map((f) => f[side])));
    const [most, theirMost] = [0, 1].map((side) => Math.max(...factors.map((f) => f[side])));
    target(
      ours < 1.25 || ours <= theirs,
      `a reader's median with ${what}: ${formatted(ours)} times, ` +
        `PostgreSQL's ${formatted(theirs)}; the worst ${formatted(most)} and ${formatted(theirMost)}`,
    );
  }
  const twice = timed.filter((x) => x.tenthMs);
  if (twice.length > 0) {
    const [ours, theirs] = [0, 1].map((side) => formatted(geometricMean(twice.map((x) => growth(x, side)))));
    console.log(
      `       ten times the rows take ${ours} times as long, in PostgreSQL ${theirs}; over 3 times where ` +
        `PostgreSQL stays below 1.5: ${
          twice
            .filter(grows)
            .map((x) => x.name)
            .join(' ') || 'none'
        }`,
    );
  }
  return met;
}
