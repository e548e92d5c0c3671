// Compares two builds in alternating rounds.
//
// A machine's speed drifts, so only the two runs of one round are comparable. Each round therefore gives one ratio for
// each metric, and the result is the median of these ratios, which a few disturbed rounds do not change.
import assert from 'node:assert/strict';
import type { Metric } from '../lib/metrics.js';

/** A checked metric fails if its median ratio is at most this. */
export const LOSS_LIMIT = 0.9;
/** The highest probability of a sign test's result, for a ratio at the limit, that ends a check early. */
const SIGNIFICANCE = 0.02;

export type Side = 'this' | 'other';

/** A metric's value in each round. It is NaN if the run did not record the metric. */
export interface Series extends Record<Side, number[]> {
  name: string;
  better: Metric['better'];
}

export interface Plan {
  /** The number of rounds. A check ends earlier if its result is certain. */
  rounds: number;
  /** Selects the metrics that must not have fallen to LOSS_LIMIT. */
  check?: RegExp;
}

/** Returns the median, which is the mean of the middle values if their number is even, or NaN if there is none. */
function median(values: number[]): number {
  const sorted = values.filter((value) => !Number.isNaN(value)).sort((a, b) => a - b);
  return (sorted[(sorted.length - 1) >> 1] + sorted[sorted.length >> 1]) / 2;
}

/** Returns the ratios of the rounds that have both values. A ratio above 1 means that this build is better. */
function ratiosOf(series: Series): number[] {
  return series.this.flatMap((ours, round) => {
    const theirs = series.other[round];
    if (!(ours >= 0 && theirs >= 0)) return [];
    if (ours === theirs) return 1; // Both can be 0.
    return series.better === 'higher' ? ours / theirs : theirs / ours;
  });
}

/** Returns true if so many ratios are on one side of the limit that a sign test rules out chance. */
function isCertain(ratios: number[]): boolean {
  const losses = ratios.filter((ratio) => ratio <= LOSS_LIMIT).length;
  let probability = 0;
  for (let k = 0, term = 0.5 ** ratios.length; k <= Math.min(losses, ratios.length - losses); k++) {
    probability += term;
    term *= (ratios.length - k) / (k + 1);
  }
  return probability <= SIGNIFICANCE;
}

/** Returns the checked metrics. Throws if there is none or if one lacks a ratio, because a check must not pass then. */
function checkedSeries(all: Series[], check: RegExp): Series[] {
  const checked = all.filter(({ name }) => check.test(name));
  assert.ok(checked.length > 0, `no metric matches ${check}; the metrics are: ${all.map((s) => s.name).join('; ')}`);
  for (const series of checked) {
    assert.ok(ratiosOf(series).length === series.this.length, `a run has no value for "${series.name}"`);
  }
  return checked;
}

/** Calls `run` for both builds in each round, in an order that alternates. This build is the first of all. */
export async function runRounds(
  run: (side: Side, round: number) => Promise<Metric[]>,
  { rounds, check }: Plan,
): Promise<Series[]> {
  const runs: Record<Side, Metric[][]> = { this: [], other: [] };
  let all: Series[] = [];
  for (let round = 1; round <= rounds; round++) {
    for (const side of round % 2 ? (['this', 'other'] as const) : (['other', 'this'] as const)) {
      runs[side].push(await run(side, round));
      assert.ok(runs.this[0].length > 0, 'the benchmark records no metric with these arguments');
    }

    // A run that records a name several times contributes the median.
    const valuesOf = (side: Side, name: string) =>
      runs[side].map((metrics) => median(metrics.filter((m) => m.name === name).map((m) => m.value ?? NaN)));
    const directions = new Map([...runs.this, ...runs.other].flat().map(({ name, better }) => [name, better]));
    all = [...directions].map(([name, better]) => ({
      name,
      better,
      this: valuesOf('this', name),
      other: valuesOf('other', name),
    }));
    if (check && checkedSeries(all, check).map(ratiosOf).every(isCertain)) break;
  }
  return all;
}

/** Returns the names of the checked metrics whose median ratio has fallen to LOSS_LIMIT. */
export const findLosses = (all: Series[], check: RegExp): string[] =>
  checkedSeries(all, check)
    .filter((series) => median(ratiosOf(series)) <= LOSS_LIMIT)
    .map(({ name }) => name);

/** Returns a table with each metric's median ratio, the range of its ratios, and the median value of each build. */
export function formatTable(all: Series[]): string {
  const row = (cells: string[], name: string) => `${cells.map((cell) => cell.padStart(9)).join(' ')}  ${name}`;
  const format = (value: number) =>
    Number.isNaN(value) ? '-' : value.toLocaleString('en-US', { maximumSignificantDigits: 4 });
  const rows = all.map((series) => {
    const ratios = ratiosOf(series);
    const summary = [median(ratios), Math.min(...ratios), Math.max(...ratios)];
    const values = [series.this, series.other].map(median).map(format);
    return row([...summary.map((ratio) => (ratios.length > 0 ? ratio.toFixed(2) : '-')), ...values], series.name);
  });
  return [row(['Ratio', 'Lowest', 'Highest', 'This', 'Other'], 'Metric'), ...rows].join('\n');
}
