// Loads the rows of a table page by page as the user scrolls, and keeps them current with a live query that delivers
// only changes.
//
// Pages and changes can arrive in any order, so the version of a row with the higher `_seq` wins, even if it is a
// deletion. A changed row that sorts after the last loaded page is dropped, because a later page will include it. If a
// page is being loaded, the row is buffered instead, because that page may have been read before the change.
import type { Column, KalamError, LiveEvent, QueryResult, Row } from '@kalamdb/client';
import { core } from '@kalamdb/client';
import { compareRows } from '@kalamdb/client/order';
import { client } from '../../app/server.js';
import { changeTimes, type LiveRow } from '../../data/follow.js';
import { allSql, canBeNull, hasVersions, keysOf, orderOf, pageSql, type Cursor, type View } from './select.js';

export type DataRow = LiveRow;

export interface RowsState {
  columns: readonly Column[];
  rows: readonly DataRow[];
  /** True if all rows have been loaded. */
  ended: boolean;
  /** True if there are more rows, but the table does not support paging. */
  cut: boolean;
  loading: boolean;
  error?: KalamError;
  /** Total number of matching rows, once they have been counted. */
  total?: number;
  /** Time of the last change, in milliseconds since the epoch. */
  at: number;
}

export interface OpenRows {
  more: () => void;
  /** Retries loading after an error. */
  again: () => void;
  /** Returns the latest version of a loaded row. */
  get: (key: string) => DataRow | undefined;
  has: (row: Row) => boolean;
  /** Merges in rows that this client has just written. */
  take: (rows: readonly Row[]) => void;
  /** Removes rows that this client has just deleted. */
  drop: (rows: readonly Row[]) => void;
  stop: () => void;
}

/** Bounds of the page size. Within them, each page has as many rows as are already loaded. */
const PAGE_MIN = 200;
const PAGE_MAX = 5000;
/** Maximum number of cells per page, so that a page of a wide table is still quick to parse. */
const PAGE_CELLS = 100_000;
/** Number of rows from live changes that are retained beyond the rows that were loaded by scrolling. */
const AHEAD_MAX = 1000;
/** Maximum number of rows for views and system tables, which cannot be paged. */
const ROWS_MAX = 1000;
/**
 * Time to wait for the subscription's acknowledgment. After that, the rows are loaded without it, and are reloaded when
 * it arrives.
 */
const ACK_MS = 1500;
const COUNT_EVERY_MS = 5000;
/** Number of deletions to remember while a page is loading, because the page may have been read before them. */
const DELETED_MAX = 1000;
/**
 * Number of deletions to remember while no page is loading, because the response to a write may arrive after a later
 * deletion.
 */
const DELETED_MIN = 100;

const versionOf = (row: Row) => BigInt(String(row._seq ?? 0));

export const toRows = ({ schema, rows }: QueryResult): Row[] =>
  rows!.map((cells) => Object.fromEntries(schema!.map(({ name }, i) => [name, cells[i]])) as Row);

export interface OpenOptions {
  follow: boolean;
  onUpdate: (now: RowsState) => void;
  /** Called if all rows must be reloaded, because the columns changed or the subscription lost track of the changes. */
  reload: () => void;
}

export function openRows(view: View, { follow, onUpdate, reload }: OpenOptions): OpenRows {
  const { table } = view;
  const keys = keysOf(table);
  /** False if the table has no primary key, in which case each version of a row counts as a separate row. */
  const hasKey = keys[0] !== '_seq';
  const stopped = new AbortController();
  const keyOf = (row: Row) => JSON.stringify(keys.map((name) => row[name]));

  const rows: DataRow[] = [];
  const known = new Map<string, DataRow>();
  const deleted = new Map<string, bigint>();
  const now: RowsState = { columns: [], rows, ended: false, cut: false, loading: false, at: 0 };
  let compare: (a: Row, b: Row) => number = () => 0;
  let cursor: Cursor = { nulls: false };
  /** Changed rows that sort after the last page and arrived while the next page was loading. */
  let buffered: Row[] = [];
  let frame = 0;
  let counting: ReturnType<typeof setTimeout> | undefined;
  /** Number of rows that were requested through paging. */
  let requested = 0;

  function notify(): void {
    frame ||= requestAnimationFrame(() => {
      frame = 0;
      onUpdate({ ...now, rows: rows.slice() }); // a copy keeps row indexes stable until the next update
    });
  }

  function positionOf(row: Row): number {
    let [from, to] = [0, rows.length];
    while (from < to) {
      const middle = (from + to) >> 1;
      [from, to] = compare(rows[middle]!.values, row) < 0 ? [middle + 1, to] : [from, middle];
    }
    return from;
  }

  function unlink(row: DataRow): void {
    known.delete(row.key);
    rows.splice(positionOf(row.values), 1);
  }

  /** Drops excess rows that live changes added beyond the scrolled range. Paging loads them again when needed. */
  function trim(): void {
    if (hasVersions(table) && !now.loading && rows.length > requested + 2 * AHEAD_MAX) {
      rows.splice(requested + AHEAD_MAX).forEach(({ key }) => known.delete(key));
      const last = rows.at(-1)!.values;
      cursor = { nulls: canBeNull(view) && last[view.by!] === null, last };
      now.ended = false;
    }
  }

  /**
   * Inserts or updates a row, unless a newer version is known. If `isLive` is true, its changed cells are highlighted.
   */
  function put(values: Row, isLive: boolean): void {
    const key = keyOf(values);
    const old = known.get(key);
    const version = versionOf(values);
    if (version <= (deleted.get(key) ?? -1n) || (old && version <= versionOf(old.values))) {
      return;
    }
    if (isLive) {
      now.at = Date.now();
    }
    const row = { key, values, written: isLive ? changeTimes(now.columns, values, old) : (old?.written ?? {}) };
    if (old && compare(old.values, values) === 0) {
      rows[positionOf(values)] = row;
      known.set(key, row);
      return;
    }
    if (old) {
      unlink(old);
    }
    if (!now.ended && (!cursor.last || compare(values, cursor.last) > 0)) {
      if (now.loading) {
        buffered.push(values);
      }
    } else {
      rows.splice(positionOf(values), 0, row);
      known.set(key, row);
    }
  }

  function remove(values: Row): void {
    const key = keyOf(values);
    const old = known.get(key);
    deleted.set(key, versionOf(values));
    while (deleted.size > (now.loading ? DELETED_MAX : DELETED_MIN)) {
      deleted.delete(deleted.keys().next().value!);
    }
    if (old && versionOf(old.values) <= versionOf(values)) {
      unlink(old);
    }
    now.at = Date.now();
  }

  async function read(sql: string): Promise<Row[]> {
    const {
      results: [result],
    } = await client.query(sql, [], { signal: stopped.signal });
    if (now.columns.length === 0) {
      now.columns = result!.schema!;
      compare = compareRows(orderOf(view), now.columns);
    }
    return toRows(result!);
  }

  async function readPage(): Promise<void> {
    const maxRows = Math.min(PAGE_MAX, Math.ceil(PAGE_CELLS / table.columns.length));
    const limit = Math.min(Math.max(rows.length, PAGE_MIN), maxRows);
    let page = await read(pageSql(view, cursor, limit));
    let isLast = page.length < limit;
    let { nulls } = cursor;
    if (isLast && !nulls && canBeNull(view)) {
      nulls = true;
      const more = await read(pageSql(view, { nulls }, limit));
      isLast = more.length < limit;
      page = [...page, ...more];
    }
    cursor = { nulls, last: page.at(-1) ?? cursor.last };
    now.ended = isLast;
    requested = Math.max(requested, rows.length + page.length);
    page.forEach((row) => put(row, false));
    buffered.forEach((row) => put(row, true));
  }

  /** Loads only the first rows of a view or system table, which has no row versions to page by. */
  async function readFirst(): Promise<void> {
    const found = await read(pageSql(view, cursor, ROWS_MAX + 1));
    found.slice(0, ROWS_MAX).forEach((values, i) => rows.push({ key: String(i), values, written: {} }));
    now.ended = true;
    now.cut = found.length > ROWS_MAX;
  }

  async function more(): Promise<void> {
    if (now.loading || now.ended) {
      return;
    }
    now.loading = true;
    buffered = [];
    notify();
    try {
      await (hasVersions(table) ? readPage() : readFirst());
      now.error = undefined;
    } catch (error) {
      now.error = error as KalamError;
    }
    now.loading = false;
    if (!stopped.signal.aborted) {
      notify();
      count();
      refill();
    }
  }

  /** Loads the next page if all loaded rows have been deleted, because more rows may follow them. */
  function refill(): void {
    if (rows.length === 0 && !now.error) {
      void more();
    }
  }

  /** Schedules a count of the matching rows in `wait` milliseconds, unless one is already scheduled. */
  function count(wait = 0): void {
    if (now.ended || now.error) {
      return;
    }
    counting ??= setTimeout(async () => {
      counting = undefined; // allows later changes to schedule another count
      try {
        now.total = Number((await read(allSql(view, 'count(*) AS n')))[0]!.n);
        notify();
      } catch {
        // Ignore the failed count, because loading the rows reports the same error.
      }
    }, wait);
  }

  function onEvent(event: LiveEvent): void {
    if (event.type === 'subscription_ack') {
      const columns = JSON.stringify(event.schema);
      if (event.resync || (acknowledged && acknowledged !== columns)) {
        reload();
      }
      acknowledged = columns;
      // This batch has the changes that were missed while the connection was down.
    } else if (event.type === 'initial_data_batch') {
      if (hasKey) {
        event.rows.forEach((row) => put(row, true));
      } else if (event.rows.length > 0) {
        reload(); // without a primary key, it is unknown which rows these changes replace
      }
    } else if (event.type === 'change' && event.change_type !== 'flush') {
      if ('rows' in event) {
        if (event.change_type === 'update' && !hasKey) {
          event.old_values.forEach(({ _prev_seq: seq }) => remove({ _seq: seq! }));
        }
        event.rows.forEach((row) => put(row, true));
      } else {
        event.old_values.forEach(remove);
      }
      trim();
      if (event.change_type !== 'update') {
        count(COUNT_EVERY_MS);
        refill();
      }
    }
    notify();
  }

  let acknowledged: string | undefined;
  const subscription =
    follow && hasVersions(table) ? client[core].live.subscribe({ sql: allSql(view), lastRows: 0 }, onEvent) : undefined;
  const late = new Promise((done) => setTimeout(done, ACK_MS, 'late'));
  void Promise.race([subscription?.ready, late])
    .catch(() => undefined)
    .then((outcome) => {
      if (outcome === 'late') {
        subscription!.ready.then(
          () => stopped.signal.aborted || reload(),
          () => undefined,
        );
      }
      return more();
    });

  return {
    more: () => void (now.error || more()),
    again: () => void more(),
    get: (key) => known.get(key),
    has: (row) => known.has(keyOf(row)),
    take: (found) => {
      found.forEach((row) => put(row, true));
      notify();
    },
    drop: (found) => {
      found.forEach(remove);
      notify();
    },
    stop() {
      stopped.abort();
      subscription?.stop();
      cancelAnimationFrame(frame);
      clearTimeout(counting);
    },
  };
}
