// Parses slow statements. The server logs each one as a line of this form:
//   statement took 1200 ms: user alice, rows 3, request 7c1…, ok: SELECT …
import { openSql } from '../app/openSql.js';

export interface SlowLine {
  message: string;
}

/** One execution of a slow statement. */
export interface SlowRun {
  ms: number;
  user: string;
  rows: number;
  /** The outcome: `ok` or an error code. */
  end: string;
  sql: string;
}

const LINE = /^statement took (\d+) ms: user (.*?), rows (\d+), request [^,]*, ([^:]*): (.*)$/s;

export function parseSlowRun({ message }: SlowLine): SlowRun | undefined {
  const [, ms, user, rows, end, sql] = LINE.exec(message) ?? [];
  return sql === undefined ? undefined : { ms: Number(ms), user: user!, rows: Number(rows), end: end!, sql };
}

export const hasPlan = (sql: string) => /^\s*(select|with|values|insert|update|delete|merge)\b/i.test(sql);

/**
 * Opens a logged statement in the SQL editor, with EXPLAIN if it has a plan. The log replaces each literal with `?`, so
 * each `?` is converted to a parameter that the user can fill in.
 */
export function openPlan(sql: string): void {
  let params = Math.max(0, ...[...sql.matchAll(/\$(\d+)/g)].map(([, n]) => Number(n)));
  const text = sql.replace(/\?(?![|&]|\s*\?)/g, () => `$${++params}`); // skips the JSON operators ?, ?| and ?&
  const plan = hasPlan(text);
  void openSql(plan ? `EXPLAIN ${text}` : text, 'Slow query', plan && params === 0 ? [] : undefined);
}
