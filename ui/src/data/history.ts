// Loads the metrics of the last hour from system.stats_history, which has one row every five seconds. Each poll fetches
// only the new rows.
import { useRef } from 'preact/hooks';
import { client } from '../app/server.js';
import { useLoad, type Loaded } from './load.js';

/** Metric values at one point in time, by name. A value is null if the metric had no observations. */
export interface Sample {
  at: number;
  [metric: string]: number | null;
}

const HOUR_MS = 3_600_000;

export function useHistory(metrics: readonly string[]): Loaded<Sample[]> {
  const known = useRef<Sample[]>([]);
  return useLoad(
    async (signal) => {
      const since = known.current.at(-1)?.at ?? 0;
      const rows = await client.sql<Record<string, unknown> & { sampled_at: Date }>(
        `SELECT sampled_at, ${metrics.join(', ')} FROM system.stats_history WHERE sampled_at > $1 ORDER BY sampled_at`,
        [new Date(since + 1)],
        { signal },
      );
      const number = (value: unknown) => (value === null ? null : Number(value)); // BIGINT arrives as a string
      const added = rows.map(({ sampled_at: at, ...values }) => ({
        ...Object.fromEntries(Object.entries(values).map(([name, value]) => [name, number(value)])),
        at: at.getTime(),
      }));
      const now = added.at(-1)?.at ?? since;
      return added.length === 0
        ? known.current
        : (known.current = [...known.current.filter(({ at }) => at > now - HOUR_MS), ...added]);
    },
    [metrics.join()],
    { live: true },
  );
}

export interface Point {
  at: number;
  value: number | null;
}

/** Returns the values of a metric as chart points. */
export const levels = (samples: readonly Sample[], metric: string): Point[] =>
  samples.map((sample) => ({ at: sample.at, value: sample[metric]! }));

/** Returns the per-second rate of a counter. A point is null if the counter decreased. */
export function rates(samples: readonly Sample[], metric: string): Point[] {
  return samples.slice(1).map((sample, i) => {
    const before = samples[i]!;
    const increase = sample[metric]! - before[metric]!;
    return { at: sample.at, value: increase < 0 ? null : (increase * 1000) / (sample.at - before.at) };
  });
}

const MINUTE_MS = 60_000;
/**
 * Minimum time span of a chart, so that the first samples after a server start are not stretched over its full width.
 */
const MIN_SPAN_MS = 2 * MINUTE_MS;
/** Returns the start of the time axis for a chart of these points. */
export const chartStart = (points: readonly Point[]): number =>
  Math.min(points[0]!.at, points.at(-1)!.at - MIN_SPAN_MS);

function lastMinute(points: readonly Point[]): number[] {
  const last = points.at(-1)?.at ?? 0;
  return points.flatMap(({ at, value }) => (value !== null && at > last - MINUTE_MS ? [value] : []));
}

/** Returns the mean over the last minute. */
export function recentMean(points: readonly Point[]): number {
  const values = lastMinute(points);
  return values.reduce((sum, value) => sum + value, 0) / (values.length || 1);
}

/** Returns the maximum over the last minute, or undefined if there are no values. */
export function recentMax(points: readonly Point[]): number | undefined {
  const values = lastMinute(points);
  return values.length ? Math.max(...values) : undefined;
}
