// A benchmark's interface to bench/against, which runs it in turn with two builds. A benchmark records each result of
// KalamDB under a name that is the same in every run. Outside of a comparison, recording has no effect.
import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { resolve } from 'node:path';

/** One line of the file that KL_BENCH_METRICS names, in JSON. */
export interface Metric {
  name: string;
  value: number;
  better: 'higher' | 'lower';
}

const { KL_BENCH_METRICS: file, KL_BENCH_SOURCE: source = resolve(import.meta.dirname, '../..') } = process.env;

/** True in a comparison of two builds, in which a benchmark may omit its baselines. */
export const isComparison = Boolean(file);

function record(metric: Metric): number {
  if (file) appendFileSync(file, `${JSON.stringify(metric)}\n`);
  return metric.value;
}

/** Records a result that is better if it is lower, such as a time or a size, and returns it. */
export const recordCost = (name: string, value: number) => record({ name, value, better: 'lower' });

/** Records a result that is better if it is higher, such as a throughput, and returns it. */
export const recordRate = (name: string, value: number) => record({ name, value, better: 'higher' });

/** Records the rates and costs among the `key=value` pairs that a load generator prints. Ignores counts. */
export function recordPairs(name: string, pairs: string): void {
  for (const [, key, value] of pairs.matchAll(/(\w+)=(\S+)/g)) {
    if (key === 'throughput') {
      recordRate(`${name} ${key}`, Number(value));
    } else if (/(^|_)(us|ms|s|kib|bytes|percent)(_|$)/.test(key)) {
      recordCost(`${name} ${key}`, Number(value));
    }
  }
}

/** Returns the path of a file, such as a template, in the source tree of the measured build. */
export function inMeasuredSource(path: string): string {
  assert.ok(source, `this benchmark needs the other build's ${path}, so that build must be in its source tree`);
  return resolve(source, path);
}
