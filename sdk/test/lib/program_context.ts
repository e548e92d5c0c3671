/** The environment that is passed to a test program. */
export interface ProgramContext {
  url: string;
  /** An access token of the local root user. */
  token: string;
  show(something: unknown): void;
  /** Resolves when `match` returns true for any value that was passed to `show`. Rejects after 10 seconds. */
  until(match: (shown: unknown) => boolean): Promise<void>;
}

/** Runs a test program on Node or in a page. A timeout error lists the values that the program has shown so far. */
export async function runProgram(
  { run }: { run(context: ProgramContext): Promise<void> },
  url: string,
  token: string,
  patienceMs: number,
): Promise<void> {
  const shown: unknown[] = [];
  const waiting = new Set<() => void>();
  function until(match: (shown: unknown) => boolean): Promise<void> {
    return new Promise((done, fail) => {
      const timer = setTimeout(
        () => fail(new Error(`timed out on ${match}; shown: ${JSON.stringify(shown)}`)),
        patienceMs,
      );
      const check = () => {
        if (shown.some(match)) {
          clearTimeout(timer);
          waiting.delete(check);
          done();
        }
      };
      waiting.add(check);
      check();
    });
  }
  function show(something: unknown): void {
    shown.push(something);
    waiting.forEach((check) => check());
  }
  await run({ url, token, show, until });
}
