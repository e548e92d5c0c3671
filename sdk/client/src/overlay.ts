// Writes laid over the rows of a live query, until it tells of them.
//
// An insert whose key the server chooses is told of by the live query before its answer or after it. Until the answer
// names the row, rows that came since and may be that one are not shown: nothing is there twice, and no row of somebody
// else is taken for it.
//
// A written row belongs to the query as any other does: it has to meet its condition, and is sorted and cut with the
// rest. Columns that the answer has yet to bring have their defaults.
import { encode } from './http.js';
import type { Cell, Column, DataType, Row } from './messages.js';
import { compareDigits } from './order.js';
import { idOf, place, type Entry, type Rows } from './rows.js';
import { toDate, toDay } from './values/convert.js';
import type { RowWrite } from './writes.js';

interface Layer<T> {
  readonly write: RowWrite;
  /** Of the row that is written. */
  readonly key: string;
  /** By its primary key, once that is known: rows that are being loaded have yet to get `key`. */
  id?: string;
  /** Cells as the server sends them: those that were given, later the whole row that it has answered. */
  row: Row;
  isAnswered: boolean;
  /** Where an inserted row is shown: behind all others. */
  rank: number;
  /** Rows from this rank on may be the inserted one. */
  since: number;
  /** What was made last, and what of. */
  entry?: Entry<T>;
  from?: Entry<T>;
}

/** Which rows a query has, as far as that can be told here. */
export interface Condition {
  where?: Readonly<Record<string, unknown>>;
  limit?: number;
  /** The limit is that of the last rows. */
  reverse?: boolean;
}

export interface Overlay<T> {
  /** The rows with all writes: the same array, and the same objects in it, until something changes. */
  list(): readonly T[];
  /** Of a row that is shown. */
  find(key: string): Entry<T> | undefined;
  /** The `$key` of a row, by its primary key. */
  keyOf(id: string): string;
  /** `asOf`: when the rows were known to be complete; a write from before may be among them. */
  begin(write: RowWrite, asOf?: number): void;
  /** The row as it was written; null: nothing was. True when the live query has yet to tell of it. */
  answer(write: RowWrite, row?: Row | null): boolean;
  end(write: RowWrite): void;
  /** Ends the writes that the live query has told of. */
  settle(): void;
}

/** As the server would send a value that is given to it. */
function toCell(given: unknown, type?: DataType, jsonStrings?: boolean): Cell {
  const value = given instanceof Date ? given.toJSON() : given;
  if (value === null) {
    return value;
  }
  switch (typeof type === 'object' ? 'BigInt' : type) {
    case 'Timestamp':
    case 'DateTime':
      return Number(toDate(value)) * 1000;
    case 'Date':
      return Number(toDay(value)) / 86_400_000;
    case 'Json':
      return typeof value === 'string' && !jsonStrings ? value : encode(value);
    case 'BigInt':
    case 'Text':
      return String(value);
    case 'Uuid':
      return String(value).toLowerCase();
    default: // a queued write has its bytes in `data`
      return ArrayBuffer.isView(value) ? Array.from(value as Uint8Array) : (value as { data?: Cell }).data ?? value;
  }
}

/** Ranks of inserted rows begin here, above those of all others. */
const WRITTEN = 2 ** 52;

/** Types whose values have one form only. */
const exact = new Set<unknown>(['Text', 'BigInt', 'Int', 'SmallInt', 'Boolean', 'Uuid']);

/** `user`: who writes. */
export function createOverlay<T>(
  rows: Rows<T>, { where = {}, limit = Infinity, reverse }: Condition, user: () => string | undefined): Overlay<T> {
  const layers = new Map<string, Layer<T>>();
  /** Keys of rows that are known to be ours. */
  const ours = new Set<string>();
  let last: readonly T[] = [];
  let lastRank = WRITTEN;

  const typeOf = (name: string) => rows.schema.find((column) => column.name === name)?.data_type;
  const toCells = (values: object, jsonStrings?: boolean) => Object.fromEntries(
    Object.entries(values).map(([name, value]) => [name, toCell(value, typeOf(name), jsonStrings)]));

  const isSame = (a: Cell, b: Cell) => String(a) === String(b);

  function mayBe(entry: Entry<T>, { row, since }: Layer<T>): boolean {
    const isNew = entry.rank >= since && entry.rank < WRITTEN && !ours.has(entry.key);
    return isNew && rows.schema.every(({ name, data_type }) =>
      !(name in row) || !exact.has(data_type) || isSame(row[name], entry.row[name]));
  }

  /** A row is left out for what is known, and not for what the server has yet to say. */
  const meets = ({ row }: Entry<T>) => rows.schema.every(({ name, data_type, flags }) => {
    const isKnown = name in where && exact.has(data_type) && !(row[name] === null && flags?.includes('nn'));
    return !isKnown || [where[name]].flat().some((value) => isSame(toCell(value, data_type), row[name]));
  });

  function defaultOf({ name, data_type }: Column, { at }: RowWrite): Cell {
    const value = rows.defaults?.[name] ?? null;
    const { function: call } = Object(value) as { function?: string };
    return !call ? value : call === 'NOW()' ? toCell(new Date(at), data_type) : (user() ?? null);
  }

  function make(layer: Layer<T>, old?: Entry<T>): Entry<T> {
    if (!layer.entry || layer.from !== old || layer.entry.schema !== rows.schema) {
      const row: Row = {};
      for (const column of rows.schema) {
        const { [column.name]: given = old ? old.row[column.name] : defaultOf(column, layer.write) } = layer.row;
        row[column.name] = given;
      }
      layer.entry = rows.make(row, (old ?? layer).rank, layer.key, !layer.isAnswered);
      layer.from = old;
    }
    return layer.entry;
  }

  const isOf = ({ key, id }: Layer<T>) => (entry: Entry<T>) =>
    entry.key === key || (id !== undefined && idOf(entry.row, rows.keys) === id);

  function lay(entries: Entry<T>[], layer: Layer<T>): Entry<T>[] {
    const { kind } = layer.write;
    const at = entries.findIndex(isOf(layer));
    const [old] = at < 0 ? [] : entries.splice(at, 1);
    if (kind === 'remove' || (kind === 'update' && !old)) {
      return entries;
    }
    const others = layer.since < Infinity ? entries.filter((entry) => !mayBe(entry, layer)) : entries;
    const entry = make(layer, old);
    others.splice(place(others, entry, rows.compare), 0, entry);
    return others;
  }

  const entries = () => [...layers.values()].reduce(lay, [...rows.entries]);

  /**
   * A remove lasts until `end`: a row that the live query lacks may be one whose insert is still on the way. So do
   * later writes with its primary key, which it would hide.
   */
  function settle(): void {
    const removed = new Set<string | undefined>();
    for (const [id, layer] of layers) {
      const { write: { kind }, key, isAnswered, row } = layer;
      const there = rows.entries.find(isOf(layer));
      const isTold = kind === 'insert' ? there?.key === key // while rows are loaded again, old ones keep their old key
        : there && row._seq && compareDigits(String(there.row._seq), String(row._seq)) > 0; // that one, or a later one
      if (kind === 'remove') {
        removed.add(layer.id ?? key);
      } else if (isAnswered && isTold && !removed.has(layer.id)) {
        layers.delete(id);
      }
    }
  }

  function list(): readonly T[] {
    if (!layers.size || !rows.keys.length) {
      return rows.list();
    }
    const laid = entries();
    const written = new Set([...layers.values()].map(({ entry }) => entry));
    const list = laid.filter((entry) => !written.has(entry) || meets(entry)).map((entry) => entry.shown)
      .splice(reverse ? -limit : 0, limit);
    return list.length === last.length && list.every((row, i) => row === last[i]) ? last : list;
  }

  return {
    list: () => (last = list()),
    find: (key) => entries().find((entry) => entry.key === key),
    keyOf: (id) => entries().find((entry) => idOf(entry.row, rows.keys) === id)?.key ?? id,

    begin(write, asOf = 0) {
      const { id: key, kind, values, keys, json_strings, after, at } = write;
      if (layers.has(key) || !rows.keys.length) {
        return; // there is nothing to lay it over
      }
      const row = toCells(values, json_strings);
      const known = kind === 'insert' ? row : toCells(keys);
      const id = rows.keys.every((name) => known[name] != null) ? idOf(known, rows.keys) : undefined;
      const there = entries().find((entry) => entry.key === after || idOf(entry.row, rows.keys) === id);
      layers.set(key, {
        write, row, id, isAnswered: false, rank: ++lastRank,
        key: there?.key ?? after ?? id ?? key,
        since: kind !== 'insert' || id !== undefined ? Infinity
          : at < asOf ? 0
          : rows.entries.reduce((most, entry) => Math.max(most, entry.rank + 1), 0),
      });
    },
    answer({ id }, row) {
      const layer = layers.get(id);
      if (!layer || row === null) {
        layers.delete(id);
        return false;
      }
      layer.isAnswered = true;
      layer.entry = undefined;
      layer.row = row ?? layer.row;
      if (row && layer.since < Infinity) {
        layer.since = Infinity;
        layer.id = idOf(row, rows.keys);
        ours.add(layer.key);
        rows.rename(layer.id, layer.key);
      }
      settle();
      return layers.has(id);
    },
    end: ({ id }) => layers.delete(id),
    settle,
  };
}
