// Runs a live query and tracks its current rows. It records when each cell changed, so that changes can be highlighted.
import type { Cell, Column, KalamError, LiveEvent, LiveQuery, Row } from '@kalamdb/client';
import { core } from '@kalamdb/client';
import { createRows } from '@kalamdb/client/rows';
import { client } from '../app/server.js';

export interface LiveRow {
  key: string;
  values: Row;
  /** Time of the last change, by column name. Columns that have not changed since the subscription began are absent. */
  written: Readonly<Record<string, number>>;
}

const isSame = (a: Cell, b: Cell) => a === b || (typeof a === 'object' && JSON.stringify(a) === JSON.stringify(b));

/** Returns the change times of a row after `values` replace `old`. Columns that differ get the current time. */
export function changeTimes(columns: readonly Column[], values: Row, old?: LiveRow): LiveRow['written'] {
  const modified = columns.filter(({ name }) => !old || !isSame(old.values[name], values[name]));
  return { ...old?.written, ...Object.fromEntries(modified.map(({ name }) => [name, Date.now()])) };
}

export interface LiveState {
  columns: readonly Column[];
  rows: readonly LiveRow[];
  /** Number of change events received so far; `at` is the time of the latest one. */
  changes: number;
  at: number;
  state: 'loading' | 'live' | 'away';
  error?: KalamError;
}

export interface LiveHandle {
  stop(): void;
}

/** Subscribes to a live query. Calls `onUpdate` at most once per animation frame, and `event` for every message. */
export function follow(
  query: LiveQuery,
  onUpdate: (now: LiveState) => void,
  event?: (event: LiveEvent) => void,
): LiveHandle {
  const last = new Map<string, LiveRow>();
  const now: LiveState = { columns: [], rows: [], changes: 0, at: 0, state: 'loading' };
  let frame = 0;

  const rows = createRows<LiveRow>((values, schema, key) => {
    const old = last.get(key);
    const written = now.state === 'live' ? changeTimes(schema, values, old) : (old?.written ?? {});
    const row = { key, values, written };
    last.set(key, row);
    return row;
  });

  function notify(): void {
    frame ||= requestAnimationFrame(() => {
      frame = 0;
      onUpdate({ ...now });
    });
  }

  const subscription = client[core].live.subscribe(query, (message) => {
    event?.(message);
    const changed = rows.apply(message);
    if (message.type === 'subscription_ack') {
      now.columns = message.schema.filter((column) => !column.hidden);
    } else if (message.type === 'reconnecting') {
      now.state = 'away';
    } else if (message.type === 'error') {
      now.error = message.error;
    } else if (message.type === 'change' && message.change_type !== 'flush') {
      now.changes++;
      now.at = Date.now();
    }
    if (changed) {
      now.rows = rows.list();
      now.state = 'live';
      if (last.size > 2 * now.rows.length + 1000) {
        // forgets the change times of rows that left the result
        const present = new Set(now.rows.map(({ key }) => key));
        last.forEach((_, key) => present.has(key) || last.delete(key));
      }
    }
    notify();
  });
  subscription.ready.catch(() => undefined); // the error also arrives as an event

  return {
    stop() {
      subscription.stop();
      cancelAnimationFrame(frame);
    },
  };
}
