// Measures elapsed time.

/** Runs `action`, and returns its duration. */
export async function durationMs(action: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await action();
  return performance.now() - start;
}
