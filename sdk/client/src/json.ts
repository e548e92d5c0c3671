// JSON without loss. A JavaScript number has 53 bits, so longer integers and numbers with more digits than it can hold
// become strings, as they do in BIGINT and DECIMAL columns.

/** Matches the start of a number that may not survive parsing. Most texts have none, and are parsed directly. */
const WIDE = /(^|[[,:\s])-?(9\d{15}|[\d.]{17}|[\d.]+e.?\d{3})/i;

/** Returns the significant digits of a number in any notation, or undefined for zero. Takes linear time. */
const digitsOf = (text: string) => text.replace(/\.|e.*/gi, '').match(/[1-9](.*[1-9])?/)?.[0];

/**
 * Parses like JSON.parse, but returns a string for each number that would lose digits. An integer outside the range of
 * Number.isSafeInteger also becomes a string, because a number could not distinguish it from adjacent integers.
 */
export const parseJson = (text: string): any =>
  JSON.parse(
    WIDE.test(text)
      ? text.replace(/"[^"\\]*(\\.[^"\\]*)*"|-?\d[-+\d.e]*/gi, (token) =>
          token[0] === '"' ||
          (digitsOf(String(+token)) === digitsOf(token) && (/[.e]/i.test(token) || Number.isSafeInteger(+token)))
            ? token
            : `"${token}"`,
        )
      : text,
  );
