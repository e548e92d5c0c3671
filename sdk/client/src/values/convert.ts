// From what the server sends to JavaScript's own values; null for what does not fit. docs/sql.md says how each type is
// written. Where the type of the column is not known, the value itself has to tell.
import { parseJson } from '../json.js';
import type { DataType } from '../messages.js';

const DAY_MS = 86_400_000;
const isTimestamp = (type?: DataType) => type === 'Timestamp' || type === 'DateTime';
const valid = (date: Date) => isNaN(+date) ? null : date;

/** Numbers, also such as are written as text; `NaN` and infinities have no other way. */
export function toNumber(value: unknown): number | null {
  const n = typeof value === 'number' || (typeof value === 'string' && value.trim()) ? Number(value) : null;
  return n !== n && value !== 'NaN' ? null : n;
}

export function toBigInt(value: unknown): bigint | null {
  return Number.isInteger(value) || (typeof value === 'string' && /^[-+]?\d+$/.test(value))
    ? BigInt(value as string | number)
    : null;
}

/** Of microseconds, rounded down. As text they may have more digits than a number. */
function toMillis(value: unknown, n: number): number {
  const us = typeof value === 'string' && toBigInt(value);
  return us ? Number((us < 0 ? us - 999n : us) / 1000n) : Math.floor(n / 1000);
}

/** Of a timestamp in microseconds or milliseconds, of a DATE, or of ISO text. */
export function toDate(value: unknown, type?: DataType): Date | null {
  if (type === 'Date') {
    return toDay(value);
  }
  const n = toNumber(value);
  if (n !== null) {
    // 1e14 is the year 5138 in milliseconds, and 1973 in microseconds.
    return valid(new Date(isTimestamp(type) || Math.abs(n) >= 1e14 ? toMillis(value, n) : n));
  }
  const text = String(value);
  if (!/^\d{4}-\d\d-\d\d/.test(text)) {
    return null;
  }
  // A time without a zone is the server's, and that is UTC; JavaScript takes it for a local one.
  return valid(new Date(/^.{10}[T ][\d:.]+$/.test(text) ? `${text.replace(' ', 'T')}Z` : text));
}

/** Midnight in UTC, of days since 1970, a timestamp, or a text that begins with a date. */
export function toDay(value: unknown, type?: DataType): Date | null {
  const days = isTimestamp(type) ? (toDate(value, type)?.getTime() ?? NaN) / DAY_MS : toNumber(value);
  return days === null ? toDate(String(value).slice(0, 10)) : valid(new Date(Math.floor(days) * DAY_MS));
}

/** `10:11:12` or `10:11:12.000120`, from microseconds since midnight. */
export function toTime(value: unknown): string | null {
  if (typeof value === 'string') {
    return /^\d\d:\d\d(:\d\d(\.\d+)?)?$/.test(value) ? value : null;
  }
  if (typeof value !== 'number' || !(value >= 0 && value <= DAY_MS * 1000)) {
    return null;
  }
  const rest = value % 1e6;
  return [3600e6, 60e6, 1e6].map((unit) => String(Math.floor(value / unit) % 60).padStart(2, '0')).join(':') +
    (rest ? `.${String(rest).padStart(6, '0')}` : '');
}

/** An array of numbers, or base64. */
export function toBytes(value: unknown): Uint8Array | null {
  if (typeof value === 'string') {
    try {
      return Uint8Array.from(atob(value), (c) => c.charCodeAt(0));
    } catch {
      return null;
    }
  }
  return Array.isArray(value) && value.every((n) => n === (n & 255))
    ? Uint8Array.from(value as number[])
    : null;
}

/** What a text says as JSON, and what is no text as it is; undefined for other texts. */
export function parsed(value: unknown): unknown {
  if (typeof value !== 'string') {
    return value;
  }
  try {
    return parseJson(value);
  } catch {
    return undefined;
  }
}
