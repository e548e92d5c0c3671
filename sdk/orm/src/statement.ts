// Rewrites names and parameters in SQL text without changing its literals and comments.

// Matches a string literal, a comment, a quoted name or a parameter. Matches do not overlap, so a quote inside a
// literal does not start a new token.
const TOKENS =
  /\b[eE]'(?:[^'\\]|\\[^]|'')*'|'(?:[^']|'')*'|--.*|\/\*[^]*?\*\/|\$([A-Za-z_]\w*)?\$[^]*?\$\1\$|"(?:[^"]|"")*"|\$\d+/g;

/**
 * Splits `"chat.messages"` into `"chat"."messages"`, because Drizzle quotes the name in `pgTable('chat.messages', …)`
 * as one identifier.
 */
export const splitNames = (sql: string) =>
  sql.replace(TOKENS, (token) => (token[0] === '"' ? token.replace(/^"([^".]+)\.([^".]+)"$/, '"$1"."$2"') : token));

/** Adds `by` to every parameter number, for a statement that follows others in the same request. */
export const shiftParams = (sql: string, by: number) =>
  sql.replace(TOKENS, (token) => (/^\$\d+$/.test(token) ? `$${Number(token.slice(1)) + by}` : token));
