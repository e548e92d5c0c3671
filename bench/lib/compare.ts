// Compares the variants of a workload in alternation. KL_BENCH_ROUNDS (5) is the number of rounds.
import { recordCost } from './metrics.js';

const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 5);
export const median = (values: number[]) => values.toSorted((a, b) => a - b)[values.length >> 1]!;

/** Runs each variant, which returns microseconds, and prints its median and the ratio to the first variant. */
export async function compare(title: string, parts: Record<string, () => Promise<number>>): Promise<void> {
  const times = Object.values(parts).map((): number[] => []);
  for (let round = 0; round < rounds; round++) {
    for (const [i, [name, part]] of Object.entries(parts).entries()) {
      times[i]!.push(recordCost(`${title}: ${name}, µs`, await part()));
    }
  }
  console.log(title);
  Object.keys(parts).forEach((name, i) =>
    console.log(
      `  ${name.padEnd(56)} ` +
        `${median(times[i]!).toFixed(1).padStart(9)} us  ${(median(times[i]!) / median(times[0]!)).toFixed(2)}`,
    ),
  );
}
