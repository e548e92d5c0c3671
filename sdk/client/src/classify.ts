// Classifies a request by its SQL, for the offline queue.
import type { SqlRequest } from './messages.js';

/** Matches comments and string literals, which are ignored, and captures quoted names, which are preserved. */
const IGNORED =
  /("(?:[^"]|"")*")|--.*|\/\*[^]*?\*\/|\be'(?:[^'\\]|\\[^]|'')*'|'(?:[^']|'')*'|\$([a-z_]\w*|)\$[^]*?\$\2\$/gi;
const STATEMENTS = /(?:"[^"]*"|[^;])+/g;
/** Matches an INSERT, UPDATE, DELETE or MERGE, and captures its table. */
const WRITE = new RegExp(
  '^\\s*(?:with\\b[^]*?\\b)?(?:(?:insert|merge)\\s+into|delete\\s+from|update(?=[^]*\\sset\\b))\\s+' +
    '((?:"(?:[^"]|"")*"|[^\\s("])+)',
  'i',
);
const QUERY = /^[\s(]*(select|with|values|table)\b/i;
const READ = /^\s*(show|describe|desc|explain(?![^]*\banaly[sz]e\b))\b/i;

const statementsOf = ({ sql = '', statements = [{ sql }] }: SqlRequest): string[] =>
  statements
    .flatMap((one) => one.sql.replace(IGNORED, (_, name?: string) => name ?? ' ').match(STATEMENTS) ?? [])
    .filter((text) => text.trim());

/** Returns the target table of each write in a request. */
export const tablesOf = (request: SqlRequest): string[] =>
  statementsOf(request).flatMap((text) => WRITE.exec(text)?.[1] ?? []);

/**
 * Returns the kind of a request:
 *
 *     read    It cannot write.
 *     query   It has only queries. Only the server knows whether their functions write.
 *     write   It changes rows, and can be stored and sent with an idempotency key.
 *     other   It may reject a key, like BEGIN and DDL, or contain a password.
 */
export function kindOf(request: SqlRequest): 'read' | 'query' | 'write' | 'other' {
  const texts = statementsOf(request);
  if (texts.every((text) => READ.test(text))) {
    return 'read';
  }
  if (!texts.every((text) => WRITE.test(text) || QUERY.test(text))) {
    return 'other';
  }
  return texts.some((text) => WRITE.test(text)) ? 'write' : 'query';
}
