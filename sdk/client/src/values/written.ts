// Predicts the cell that the server will send for a written value, so that a pending row can be displayed and sorted.
import { encode } from '../http.js';
import type { Cell, DataType } from '../messages.js';
import { isStoredFile, isUpload, sizeOfFile } from '../uploads.js';
import { elementOf, isInfinite, toBigInt, toDate, toDay, toNumber, toTime } from './convert.js';
import { formatTemporal, temporalClassOf } from './temporal.js';

const DURATION = /^P(?:(\d+)Y)?(?:(\d+)M)?(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(\.\d{1,6})?S)?)?$/;

const ifMatches = (text: string, pattern: RegExp) => (pattern.test(text) ? text : undefined);

function toMicrosOfDay(value: unknown): number | undefined {
  const [hours, minutes, seconds = 0] = toTime(value)?.split(':').map(Number) ?? [];
  return hours === undefined ? undefined : Math.round(((hours * 60 + minutes) * 60 + seconds) * 1e6);
}

/** Converts a duration from `formatTemporal` to the server's format, such as `1 year 2 mons 3 days 04:05:06.7`. */
function toInterval(text: string): string | undefined {
  const isNegative = text.startsWith('-');
  const match = DURATION.exec(isNegative ? text.slice(1) : text);
  if (!match) {
    return undefined;
  }
  const [years, months, weeks, days, hours, minutes, seconds] = match.slice(1, 8).map((digits) => Number(digits ?? 0));
  const sign = isNegative ? '-' : '';
  const counts = { year: years + Math.floor(months / 12), mon: months % 12, day: weeks * 7 + days };
  const parts = Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([unit, count]) => `${sign}${count} ${unit}${count === 1 && !isNegative ? '' : 's'}`);

  const total = (hours * 60 + minutes) * 60 + seconds;
  const fraction = (match[8] ?? '').replace(/\.?0*$/, '');
  if (total > 0 || fraction) {
    const clock = [total / 3600, (total / 60) % 60, total % 60].map((n) => String(Math.floor(n)).padStart(2, '0'));
    parts.push(sign + clock.join(':') + fraction);
  }
  return parts.join(' ') || '00:00:00';
}

/** Returns the cell for a written value, or undefined if the value has a form that only the server can interpret. */
export function toCell(input: unknown, type?: DataType, jsonStrings?: boolean): Cell | undefined {
  const value = input instanceof Date ? input.toJSON() : temporalClassOf(input) ? formatTemporal(input) : input;
  const element = elementOf(type);
  if (value === null || value === undefined || type === 'Encrypted') {
    return value;
  }
  if (element) {
    const items = Array.isArray(value) ? value.map((item) => toCell(item ?? null, element)) : [undefined];
    return items.includes(undefined) ? undefined : items;
  }
  if (typeof type === 'object' && 'Decimal' in type) {
    return ifMatches(String(value), /^-?\d+(\.\d+)?$/);
  }

  switch (type) {
    case 'Timestamp':
    case 'DateTime': {
      const date = toDate(value, type);
      const micros = /:\d\d\.\d{3}(\d{1,3})/.exec(String(value))?.[1]?.padEnd(3, '0') ?? 0;
      return isInfinite(value) ? value : date ? Number(date) * 1000 + Number(micros) : undefined;
    }
    case 'Date': {
      const day = toDay(value);
      return isInfinite(value) ? value : day ? Number(day) / 86_400_000 : undefined;
    }
    case 'Time':
      return toMicrosOfDay(value);
    case 'Interval':
      return toInterval(String(value)) ?? value;
    case 'SmallInt':
    case 'Int':
    case 'Float':
    case 'Double': {
      const n = toNumber(typeof value === 'bigint' ? Number(value) : value) ?? toNumber(String(value));
      return n === null ? undefined : Number.isFinite(n) ? n : String(n);
    }
    case 'BigInt':
      return toBigInt(String(value))?.toString();
    case 'Boolean':
      return typeof value === 'boolean' ? value : undefined;
    case 'Json':
      try {
        return typeof value === 'string' && !jsonStrings ? value : encode(value);
      } catch {
        return undefined; // the write reports the error, which must not fail the watch
      }
    case 'Text':
      return String(value);
    case 'Uuid':
      return ifMatches(String(value).toLowerCase(), /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/);
    case 'File':
      return isUpload(value)
        ? encode({ id: '', sub: '', name: value.name ?? '', size: sizeOfFile(value), mime: value.type, sha256: '' })
        : value;
    default:
      if (type === 'Bytes' && isStoredFile(value)) {
        return value.$kalamFile;
      }
      // A write from the offline queue stores a binary value as an object with a `data` array.
      return ArrayBuffer.isView(value) ? Array.from(value as Uint8Array) : ((value as { data?: Cell }).data ?? value);
  }
}
