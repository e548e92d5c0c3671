// Timers that only supervise other work, and the measurement of elapsed time.

/** Returns a timer or a channel, which then no longer keeps a Node.js process running. */
export function unref<T>(timer: T): T {
  (timer as { unref?(): void } | undefined)?.unref?.();
  return timer;
}

/**
 * Returns a function that returns the milliseconds since this call, or more if the wall clock has moved. It uses both
 * clocks, because the wall clock can be set back, and the monotonic one may stop while the device sleeps.
 */
export function stopwatch(): () => number {
  const wall = Date.now();
  const monotonic = performance.now();
  return () => Math.max(Math.abs(Date.now() - wall), performance.now() - monotonic);
}
