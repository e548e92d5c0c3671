// Maintains the current rows of a live query from its events.
//
// The acknowledgement names the columns that identify a row (`key`) and those that sort it (`order`). The key is the
// primary key, the row's version, or else all of its values, in which case identical rows are interchangeable. Ties,
// and all rows of an unordered query, stay in order of arrival. While rows are being loaded, initially or after a
// reconnect, the previous rows remain visible.
//
// The rows of a join are identified by their values, but take their stable `key` from the primary key of one table. If
// the join repeats a row of that table, the repetitions get generated keys.
import type { LiveEvent } from './live.js';
import type {
  Cell,
  Change,
  Column,
  InitialDataBatch,
  OrderKey,
  Row,
  SourceTable,
  SubscriptionAck,
} from './messages.js';
import { compareSortable, type Sortable } from './order.js';
import { getColumn, setColumn } from './values/columns.js';

type Update = Extract<Change, { change_type: 'update' }>;

export interface Rows<T> {
  /**
   * Applies an event. Returns true if `list` is now a consistent result: a load has finished, or a change is fully
   * applied.
   */
  apply(event: LiveEvent): boolean;
  /** Converts a delta into the update that it stands for, before `apply`. Returns undefined if its row is unknown. */
  expand(delta: Update): Update | undefined;
  /** Returns the last complete result. The array and its objects stay the same until the rows change. */
  list(): readonly T[];
  /** False while rows are being loaded. */
  readonly complete: boolean;
  /** The rows that `list` returns, in the same order, each with its key and order of arrival. */
  readonly entries: readonly Entry<T>[];
  compare(a: Entry<T>, b: Entry<T>): number;
  readonly schema: readonly Column[];
  readonly order: readonly OrderKey[];
  /** True if each row of the result is another row of its only table. */
  readonly isUnique: boolean;
  /** Describes the table whose rows the result represents. */
  readonly table?: SourceTable;
  /** The columns that identify a row of the table. Empty if the result lacks them. */
  readonly keys: readonly string[];
  /** Returns true if the result column `name` is known to hold something else than the table's column of that name. */
  isMisnamed(name: string): boolean;
  /** Creates an entry for a version of a row, without adding it to the result. */
  create(row: Row, rank: number, key: string, isPending?: boolean): Entry<T>;
  /** Assigns a different stable `key` to the row with this primary key (`id`), now or when the row arrives. */
  rename(id: string, key: string): void;
  /** Retains the rows that are deleted until the next call, so that a row that returns has the same object and key. */
  retainDeleted(): void;
}

/** One version of a row. */
export interface Entry<T> extends Sortable {
  schema: readonly Column[];
  /** The row as the application sees it, converted by the `show` callback. */
  shown: T;
  /** The order of arrival, which breaks ties in ORDER BY. All versions of a row have the same rank. */
  rank: number;
  /** A key that all versions of the row share: its primary key, or a generated string. */
  key: string;
  /** The next entry with identical values, if rows are identified by their values. */
  dup?: Entry<T>;
}

type Index<T> = Map<string, Entry<T>>;

function put<T>(index: Index<T>, id: string, entry: Entry<T>): void {
  entry.dup = index.get(id);
  index.set(id, entry);
}

function take<T>(index: Index<T>, id: string): Entry<T> | undefined {
  const entry = index.get(id);
  if (entry?.dup) {
    index.set(id, entry.dup);
  } else {
    index.delete(id);
  }
  return entry;
}

/** Compares two cells, each of which is a JSON value. */
const isSame = (a: Cell, b: Cell) => a === b || (Array.isArray(a) && JSON.stringify(a) === JSON.stringify(b));

/** Returns the names of the columns that are flagged as the primary key. */
export const keysOf = (schema: readonly Column[]) =>
  schema.filter((column) => column.flags?.includes('pk')).map((column) => column.name);

/** Returns true if the query is incremental, so that `_seq` is the version of each row and a position to resume from. */
export const hasVersions = (schema: readonly Column[]) =>
  schema.some(({ name, flags = [] }) => name === '_seq' && flags.includes('uq') && !flags.includes('pk'));

/** Returns a string that differs for different values of these columns. */
const identify = (row: Row, names: readonly string[]) => JSON.stringify(names.map((name) => row[name]));

/** Returns the text by which applications can name a row whose primary key has the columns `keys`. */
export const idOf = (row: Row, keys: readonly string[]) =>
  keys.length === 1 ? String(row[keys[0]!]) : identify(row, keys);

/** Returns all entries of an index. */
function entriesOf<T>(index: Index<T>): Entry<T>[] {
  const entries: Entry<T>[] = [];
  for (const first of index.values()) {
    for (let entry: Entry<T> | undefined = first; entry; entry = entry.dup) {
      entries.push(entry);
    }
  }
  return entries;
}

/** Returns the index at which an entry is, or would be inserted, in a sorted array. */
export function findPosition<T>(entries: readonly Entry<T>[], entry: Entry<T>, compare: Rows<T>['compare']): number {
  let [from, to] = [0, entries.length];
  while (from < to) {
    const middle = (from + to) >> 1;
    [from, to] = compare(entries[middle], entry) < 0 ? [middle + 1, to] : [from, middle];
  }
  return from;
}

/** Builds a single, final batch of initial rows for an acknowledged subscription. */
export const batchOf = (
  { subscription_id, batch_control }: SubscriptionAck,
  rows: Row[] = [],
  seq?: string,
): InitialDataBatch => ({
  type: 'initial_data_batch',
  subscription_id,
  rows,
  batch_control: { ...batch_control, has_more: false, status: 'ready', last_seq_id: seq ?? null },
});

/**
 * Converts a row to the value that `list` returns. Called once for each version. `isPending` is true for an optimistic
 * row.
 */
export type Show<T> = (row: Row, schema: readonly Column[], key: string, isPending?: boolean) => T;

/** Creates an empty result. In a join, the first table that `isTable` accepts provides the keys and the defaults. */
export function createRows<T = Row>(show: Show<T> = (row) => row as T, isTable = (_name: string) => true): Rows<T> {
  let schema: readonly Column[] = [];
  /** the columns that the query selects, without the hidden ones */
  let selectedColumns: readonly Column[] = [];
  let tables: Record<string, SourceTable> = {};
  let table: SourceTable | undefined;
  /** The names of the columns that identify a row in events. */
  let keys: readonly string[] = [];
  /** False if `keys` are simply all columns, so that several rows can have the same ones. */
  let isUnique = true;
  /** True if `keys` is the row's `_seq`, which changes with each update. */
  let isKeyVersion = false;
  let tableKeys: readonly string[] = [];
  /** Unless `isUnique` is set, the `key` of each entry in `index`. */
  const usedKeys = new Set<string>();
  /** The columns that the query does not select, and that the server sends only for sorting. */
  let hidden: string[] = [];
  let order: readonly OrderKey[] = [];
  let compare = (a: Entry<T>, b: Entry<T>) => a.rank - b.rank;

  let index: Index<T> = new Map();
  /** during a full reload, the rows from before the reload; also the retained rows */
  let before: Index<T> = new Map();
  let retains = false;
  let nextRank = 0;
  const names = new Map<string, string>();
  let complete = false;
  /** the rows of the last complete result, in order; `list` holds their `shown` values */
  let entries: Entry<T>[] = [];
  let list: T[] = [];
  /** true if a caller holds `list`, which must then be copied before it is modified */
  let shared = false;

  /** Returns the id of a row in `before`. It omits positions, which differ after a reload. */
  const retainedId = (row: Row) => identify(row, isUnique ? keys : selectedColumns.map(({ name }) => name));

  function begin(ack: SubscriptionAck): void {
    if (JSON.stringify(ack.schema) !== JSON.stringify(schema)) {
      schema = ack.schema;
      selectedColumns = schema.filter((column) => !column.hidden);
      hidden = schema.filter((column) => column.hidden).map(({ name }) => name);
    }
    const hasPrimaryKey = keysOf(schema).length > 0;
    keys = ack.key;
    isKeyVersion = !hasPrimaryKey && hasVersions(schema);
    isUnique = hasPrimaryKey || isKeyVersion;
    tables = ack.tables ?? {};
    table = Object.entries(tables).find(([name]) => isUnique || isTable(name))?.[1];
    tableKeys = isUnique ? keys : (table?.keys ?? []);
    order = ack.order ?? [];
    const compareColumns = compareSortable(order, schema);
    compare = (a, b) => compareColumns(a, b) || a.rank - b.rank;
    if (ack.resync || !isUnique) {
      // `take` returns the entry that was put last, which must be the newest version of a row.
      entriesOf(index).forEach((entry) => put(before, retainedId(entry.row), entry));
      index = new Map();
      usedKeys.clear();
    }
    complete = false;
  }

  /**
   * Replaces `old` with `entry` in the sorted result. Without `old` it only inserts, and without `entry` it only
   * removes.
   */
  function replace(old?: Entry<T>, entry?: Entry<T>): void {
    if (!complete || old === entry) {
      return;
    }
    list = shared ? list.slice() : list;
    shared = false;
    if (old && entry && compare(old, entry) === 0) {
      const at = findPosition(entries, old, compare);
      entries[at] = entry;
      list[at] = entry.shown;
      return;
    }
    if (old) {
      const at = findPosition(entries, old, compare);
      entries.splice(at, 1);
      list.splice(at, 1);
    }
    if (entry) {
      const at = findPosition(entries, entry, compare);
      entries.splice(at, 0, entry);
      list.splice(at, 0, entry.shown);
    }
  }

  function create(row: Row, rank: number, key: string, isPending?: boolean): Entry<T> {
    const selected = hidden.length > 0 ? { ...row } : row;
    hidden.forEach((name) => delete selected[name]);
    return { row, schema, shown: show(selected, selectedColumns, key, isPending), rank, key };
  }

  /**
   * Returns the entry for a row's new values, or `old` itself if nothing has changed. Columns that the event omits,
   * such as `_deleted` in an update, retain their old values.
   */
  function renew(values: Row, old?: Entry<T>): Entry<T> {
    const row: Row = {};
    for (const { name } of schema) {
      const value = getColumn(values, name);
      setColumn(row, name, value === undefined ? getColumn(old?.row, name) : value);
    }
    const rank = old?.rank ?? nextRank++;
    const id = idOf(row, tableKeys);
    const choices = [names.get(id), old?.key, !isKeyVersion && tableKeys.length > 0 ? id : `#${rank}`];
    const key = choices.find((choice) => choice !== undefined && !usedKeys.has(choice)) ?? `#${nextRank++}`;
    if (!isUnique) {
      usedKeys.add(key);
    }
    const isUnchanged = ({ name }: Column) => isSame(old!.row[name], row[name]);
    if (old?.schema !== schema || old.key !== key || !selectedColumns.every(isUnchanged)) {
      return create(row, rank, key);
    }
    return schema.every(isUnchanged) ? old : { ...old, row }; // a row that only moves remains the same object
  }

  /** Removes an entry that has been taken from the index. */
  function remove(entry?: Entry<T>): void {
    if (entry) {
      replace(entry);
      usedKeys.delete(entry.key);
      if (retains) {
        put(before, retainedId(entry.row), entry);
      }
    }
  }

  function add(values: Row, old?: Entry<T>): void {
    if (old && !isUnique) {
      usedKeys.delete(old.key);
      if (idOf(old.row, tableKeys) !== idOf(values, tableKeys)) {
        remove(old); // without a key, the server may report two unrelated rows as one update
        old = undefined;
      }
    }
    const id = identify(values, keys);
    old ??= isUnique ? take(index, id) : undefined;
    const entry = renew(values, old ?? take(before, retainedId(values)));
    put(index, id, entry);
    replace(old, entry);
  }

  const previousId = (oldValues: Row) => identify(isKeyVersion ? { _seq: oldValues._prev_seq } : oldValues, keys);

  function change(event: Exclude<Change, { change_type: 'flush' }>): void {
    const old = 'old_values' in event ? event.old_values : [];
    const known = (values: Row) => take(index, previousId(values));
    if ('rows' in event) {
      event.rows.forEach((values, i) => add(values, old[i] && known(old[i])));
    } else {
      old.forEach((values) => remove(known(values)));
    }
  }

  function expand({ appended = {}, ...event }: Update): Update | undefined {
    const [[values], [identity]] = [event.rows, event.old_values];
    const matches = ({ row }: Entry<T>) => Object.keys(identity).every((name) => isSame(row[name], identity[name]));
    const found = isUnique ? index.get(previousId(identity)) : [...index.values()].find(matches);
    if (!found) {
      return undefined;
    }
    const changed = { ...values };
    for (const [name, text] of Object.entries(appended)) {
      setColumn(changed, name, `${found.row[name]}${text}`);
    }

    // Only a re-evaluated query sends complete old rows, and `_deleted` in an update.
    const isFilter = hasVersions(schema);
    const previous = Object.entries(found.row).filter(([name]) => !isFilter || Object.hasOwn(changed, name));
    const row = { ...found.row, ...changed };
    if (isFilter) {
      delete row._deleted;
    }
    return { ...event, rows: [row], old_values: [{ ...Object.fromEntries(previous), ...identity }] };
  }

  function finish(): void {
    complete = true;
    before = retains ? before : new Map();
    entries = entriesOf(index).sort(compare);
    if (list.length !== entries.length || entries.some((entry, i) => entry.shown !== list[i])) {
      list = entries.map((entry) => entry.shown);
      shared = false;
    }
  }

  return {
    apply(event) {
      if (event.type === 'subscription_ack') {
        begin(event);
      } else if (event.type === 'initial_data_batch') {
        event.rows.forEach((row) => add(row));
        if (!event.batch_control.has_more) {
          finish();
          return true;
        }
      } else if (event.type === 'change' && event.change_type !== 'flush') {
        change(event);
        return complete && !event.has_more;
      }
      return false;
    },
    list() {
      shared = true;
      return list;
    },
    create,
    expand,
    isMisnamed: (name) =>
      Object.values(tables).some((other) => name in other.columns && (other !== table || other.columns[name] !== name)),
    rename(id, key) {
      names.set(id, key);
      const found = [...index].find(([, { row }]) => idOf(row, tableKeys) === id);
      const entry = found && take(index, found[0]);
      if (entry) {
        add(entry.row, entry);
      }
    },
    retainDeleted() {
      retains = true;
      before.clear();
    },
    compare: (a, b) => compare(a, b),
    get complete() {
      return complete;
    },
    get entries() {
      return entries;
    },
    get schema() {
      return schema;
    },
    get order() {
      return order;
    },
    get isUnique() {
      return isUnique;
    },
    get table() {
      return table;
    },
    get keys() {
      return tableKeys;
    },
  };
}
