// Hooks for loading data: `useSql` for the rows of a statement, and `useLoad` for anything else. Pass the result to
// <States>, which renders the data or the loading, empty or error state.
import { signal } from '@preact/signals';
import type { KalamError } from '@kalamdb/client';
import { useEffect, useRef, useState } from 'preact/hooks';
import { client, refreshes } from '../app/server.js';

export interface Loaded<T> {
  /** The last successful result. It is retained during a reload and after an error. */
  value?: T;
  error?: KalamError;
  loading: boolean;
  /** Time at which `value` was loaded, in milliseconds since the epoch. */
  at: number;
  again: () => void;
}

/** State of the page's Live switch. While it is on, data loaded with the `live` option is polled. */
export const live = signal(true);
/** Incremented to reload all data on the page. */
export const reloads = signal(0);

const EVERY_MS = 2000;
const SLOW_EVERY_MS = 10_000;
/** A request that takes longer than this is polled only every SLOW_EVERY_MS. */
const SLOW_MS = 200;

export interface LoadOptions {
  /** Polls while the Live switch is on and the browser tab is visible. */
  live?: boolean;
  /** Polling interval in milliseconds; the default is two seconds. */
  everyMs?: number;
}

/** Calls `load` on mount and whenever `deps` change. An outdated request is aborted, and its response is ignored. */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  deps: unknown[],
  options: LoadOptions = {},
): Loaded<T> {
  const [state, setState] = useState<Omit<Loaded<T>, 'again'>>({ loading: true, at: 0 });
  const [count, setCount] = useState(0);
  const latest = useRef(load);
  latest.current = load;
  const polls = options.live === true && live.value;

  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;

    async function runLoad(): Promise<void> {
      const start = performance.now();
      setState((old) => ({ ...old, loading: true }));
      try {
        const value = await latest.current(stop.signal);
        if (!stop.signal.aborted) {
          setState({ value, loading: false, at: Date.now() });
        }
      } catch (error) {
        if (!stop.signal.aborted) {
          setState((old) => ({ ...old, loading: false, error: error as KalamError }));
        }
      }
      if (polls && !stop.signal.aborted) {
        timer = setTimeout(next, options.everyMs ?? (performance.now() - start > SLOW_MS ? SLOW_EVERY_MS : EVERY_MS));
      }
    }
    function next(): void {
      if (document.hidden) {
        document.addEventListener('visibilitychange', next, { once: true, signal: stop.signal });
      } else {
        void runLoad();
      }
    }

    void runLoad();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [...deps, polls, count, refreshes.value, reloads.value]);

  return { ...state, again: () => setCount((n) => n + 1) };
}

/** Loads the rows of a statement as plain objects. A TIMESTAMP becomes a Date, and a BIGINT becomes a string. */
export function useSql<T>(sql: string, params: readonly unknown[] = [], options?: LoadOptions): Loaded<T[]> {
  return useLoad((signal) => client.sql<T>(sql, params, { signal }), [sql, JSON.stringify(params)], options);
}

const TABLE_EXISTS = 'SELECT 1 FROM system.tables WHERE namespace_id = $1 AND table_name = $2';

/** Polls a statement that reads a table such as `cron.job`, which may not exist. If it does not, there are no rows. */
export function useSqlIfExists<T>(table: string, sql: string): Loaded<T[]> {
  return useLoad(
    async (signal) => {
      const found = await client.sql(TABLE_EXISTS, table.split('.'), { signal });
      return found.length > 0 ? client.sql<T>(sql, [], { signal }) : [];
    },
    [table, sql],
    { live: true },
  );
}
