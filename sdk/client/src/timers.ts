// Timers that only supervise other work, and must not outlive it.

/** Returns a timer or a channel, which then no longer keeps a Node.js process running. */
export function unref<T>(timer: T): T {
  (timer as { unref?(): void } | undefined)?.unref?.();
  return timer;
}
