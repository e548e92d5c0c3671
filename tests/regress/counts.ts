// Reads and writes counts.txt, which lists the files to run and their recorded counts, and publishes its totals.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

export const VERDICTS = ['equal', 'rejected', 'different', 'accepted'] as const;
export type Verdict = (typeof VERDICTS)[number];
export type Counts = Record<Verdict, number>;

const table = join(import.meta.dirname, 'counts.txt');

export const countsOf = (count: (verdict: Verdict, column: number) => number) =>
  Object.fromEntries(VERDICTS.map((verdict, column) => [verdict, count(verdict, column)])) as Counts;

export const total = (files: Map<string, Counts>) =>
  countsOf((verdict) => [...files.values()].reduce((sum, counts) => sum + counts[verdict], 0));

/** Formats a line of the table, or the heading if `counts` is omitted. */
export const formatLine = (name: string, counts?: Counts) =>
  name.padEnd(22) + VERDICTS.map((verdict) => `${counts?.[verdict] ?? verdict}`.padStart(10)).join('');

export function readCounts(): Map<string, Counts> {
  const lines = readFileSync(table, 'utf8').trim().split('\n').slice(1);
  const rows = lines.map((line) => line.split(/ +/));
  return new Map(rows.map(([name, ...cells]) => [name, countsOf((_, column) => Number(cells[column]))]));
}

/** Returns the lines of the file `name` for which differences.txt gives a reason. */
export function listedDifferences(name: string): Set<number> {
  const entries = readFileSync(join(import.meta.dirname, 'differences.txt'), 'utf8').matchAll(/^(\w+) +(\d+) +\S/gm);
  return new Set([...entries].filter(([, file]) => file === name).map(([, , line]) => Number(line)));
}

export function writeCounts(files: Map<string, Counts>): void {
  const lines = [...files].map(([name, counts]) => formatLine(name, counts)).sort();
  writeFileSync(table, [formatLine('file'), ...lines, ''].join('\n'));
}

/** Returns the differences page, with the recorded totals in its table. */
export function differencesPage(): { path: string; text: string } {
  const path = join(import.meta.dirname, '../../docs/reference/differences.md');
  const files = readCounts();
  const cells = [files.size, ...Object.values(total(files))].map((n) => n.toLocaleString('en-US'));
  const row = /(?<=\| Wrongly accepted \|\n.*\n).*/;
  const text = readFileSync(path, 'utf8');
  if (!row.test(text)) throw new Error(`${path} has no table for the counts of the regression suite`);
  return { path, text: text.replace(row, `| ${cells.join(' | ')} |`) };
}
