// Compares rows in the same order as the server's ORDER BY.
import type { Cell, Column, OrderKey, Row } from './messages.js';
import { elementOf, isInfinite, toBigInt, toBytes } from './values/convert.js';

// The comparison functions below assume that their two arguments differ.

/** Compares strings by code point, which is the order of UTF-8. A prefix sorts before the longer string. */
function compareText(a: string, b: string): number {
  let i = 0;
  while (i < a.length && a[i] === b[i]) {
    i++;
  }
  return (a.codePointAt(i) ?? -1) - (b.codePointAt(i) ?? -1);
}

/**
 * Compares decimal strings of any length, such as `_seq` values. Both must have the same number of fractional digits.
 */
export function compareDigits(a: string, b: string): number {
  const sign = a[0] === '-' ? -1 : 1;
  if (sign !== (b[0] === '-' ? -1 : 1)) {
    return sign;
  }
  return sign * (a.length - b.length || (a < b ? -1 : 1));
}

/** Compares decimal strings whose numbers of fractional digits may differ. */
function compareDecimals(a: string, b: string): number {
  const [x, y] = [a, b].map((text) => {
    const [whole, fraction = ''] = text.split('.') as [string, string?];
    return BigInt(whole + fraction.padEnd(a.length + b.length, '0'));
  });
  return Number(x - y);
}

const toOrdered = (cell: Cell) => Number(isInfinite(cell) ? String(cell).replace('i', 'I') : cell);

/** Compares numerically, with NaN above every number. Timestamps that a number cannot hold exactly arrive as strings. */
function compareNumbers(a: Cell, b: Cell): number {
  if (a === 'NaN' || b === 'NaN') {
    return a === 'NaN' ? 1 : -1;
  }
  return toOrdered(a) - toOrdered(b) || Number((toBigInt(a) ?? 0n) - (toBigInt(b) ?? 0n));
}

/** A pending row can have its bytes in base64. */
function compareBytes(...cells: Cell[]): number {
  const [a, b] = cells.map((cell) => (Array.isArray(cell) ? cell : [...(toBytes(cell) ?? [])]) as number[]);
  const i = a.findIndex((byte, at) => byte !== b[at]);
  return i < 0 ? a.length - b.length : a[i] - (b[i] ?? -1);
}

/**
 * Returns a string that sorts like an INET value: by family with IPv4 first, then by network, mask length and address.
 */
function inetKey(text: string): string {
  const [address, mask] = text.split('/') as [string, string?];
  const isV6 = address.includes(':');
  const hex = address.replace(/(\d+)\.(\d+)\.(\d+)\.(\d+)$/, (_, ...bytes: string[]) =>
    [0, 2].map((i) => (Number(bytes[i]) * 256 + Number(bytes[i + 1])).toString(16)).join(':'),
  );
  const [head, tail = []] = hex.split('::').map((side) => (side ? side.split(':') : [])) as [string[], string[]?];
  const groups = [...head, ...Array<string>((isV6 ? 8 : 2) - head.length - tail.length).fill('0'), ...tail];
  const bits = groups.map((group) => parseInt(group, 16).toString(2).padStart(16, '0')).join('');
  const length = Number(mask ?? bits.length);
  return [isV6 ? 6 : 4, bits.slice(0, length).padEnd(bits.length, '0'), String(length).padStart(3, '0'), bits].join('');
}

function comparison(type: Column['data_type'] | undefined): (a: never, b: never) => number {
  const element = elementOf(type);
  if (element) {
    const compare = compareRows([{ column: 'item' } as OrderKey], [{ name: 'item', data_type: element } as Column]);
    return (a: Cell[], b: Cell[]) =>
      a.map((item, i) => (i < b.length ? compare({ item }, { item: b[i] }) : 0)).find(Boolean) ?? a.length - b.length;
  }
  if (type === 'Bytes') {
    return compareBytes;
  }
  if (type === 'Text' || type === 'Uuid') {
    return compareText;
  }
  if (type === 'Inet') {
    return (a: string, b: string) => (inetKey(a) < inetKey(b) ? -1 : 1);
  }
  if (typeof type === 'object') {
    return 'Decimal' in type ? compareDecimals : comparison({ Array: 'Float' });
  }
  return type === 'BigInt' ? compareDigits : compareNumbers;
}

/** A row that may have values which only the server can compute. */
export interface Sortable {
  row: Row;
  /**
   * Set for a row with an optimistic write. Its `unknown` columns are assumed to get greater values than in all stored
   * rows, and than in writes with a lower `rank`, as generated keys and timestamps do.
   */
  pending?: { unknown: ReadonlySet<string>; rank: number };
}

/** Returns a function that compares by the ORDER BY columns. It returns 0 for rows that are tied. */
export function compareSortable(
  order: readonly OrderKey[],
  schema: readonly Column[],
): (a: Sortable, b: Sortable) => number {
  const terms = order.map(({ column, desc, nulls_first }) => {
    const type = schema.find(({ name }) => name === column)?.data_type;
    const compareValues = comparison(type) as (a: Cell, b: Cell) => number;
    const [sign, nulls] = [desc ? -1 : 1, nulls_first ? -1 : 1];
    const rankOf = ({ pending }: Sortable) => (pending?.unknown.has(column) ? pending.rank : 0);
    return (a: Sortable, b: Sortable) => {
      const [x, y, xRank, yRank] = [a.row[column] ?? null, b.row[column] ?? null, rankOf(a), rankOf(b)];
      const [isXNull, isYNull] = [x === null && !xRank, y === null && !yRank];
      if (isXNull || isYNull) {
        return nulls * (Number(isXNull) - Number(isYNull));
      }
      if (xRank || yRank) {
        return sign * (xRank - yRank);
      }
      return x === y ? 0 : sign * compareValues(x, y);
    };
  });
  return (a, b) => {
    for (const compare of terms) {
      const found = compare(a, b);
      if (found !== 0) {
        return found;
      }
    }
    return 0;
  };
}

/** Returns a function like that of `compareSortable` for stored rows. */
export function compareRows(order: readonly OrderKey[], schema: readonly Column[]): (a: Row, b: Row) => number {
  const compare = compareSortable(order, schema);
  return (a, b) => compare({ row: a }, { row: b });
}
