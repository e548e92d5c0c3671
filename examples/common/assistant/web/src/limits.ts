// A few kilobytes of Markdown or TeX can freeze the page whenever it shows that reply. Such a text is shown as it is.

/** Matches a line that opens more than 32 quotes, lists or footnotes. */
const DEEP_LINE = /^(?:[ \t]*(?:>|[-+*][ \t]|\d+[.)][ \t]|\[\^[^\]\n]*\]:)){33}/m;
const INLINE_MARK = /[*~[]|(?<![a-z\d])_|_(?![a-z\d])/gi;
const MAX_MARKS_PER_BLOCK = 1500;
const MAX_TABLE_CELLS = 20_000;

const count = (text: string, pattern: RegExp) => text.match(pattern)?.length ?? 0;

/** Returns true if the parser would need quadratic time for a text, or the page would get too many elements. */
export function isCostlyMarkdown(text: string): boolean {
  let cells = 0;
  for (const block of text.replace(/\r\n?/g, '\n').split(/\n[ \t]*\n/)) {
    // The renderer pads each row of a table to the width of its header.
    const lines = block.split('\n');
    cells += lines.length * lines.reduce((widest, line) => Math.max(widest, count(line, /\|/g)), 0);
    if (cells > MAX_TABLE_CELLS || count(block, INLINE_MARK) > MAX_MARKS_PER_BLOCK || DEEP_LINE.test(block)) {
      return true;
    }
  }
  return false;
}

/** A macro can repeat its text a thousand times. */
const DEFINITION = /\\(?:[gex]?def|(?:future)?let|(?:new|renew|provide)command)(?![a-zA-Z])/;
/** KaTeX allocates each column that `alignat` declares. A name that is not literal could expand to that one. */
const UNBOUNDED_ENVIRONMENT = /\\begin(?!\s*\{(?:(?!align(?:ed)?at)[a-zA-Z]+\*?\}|align(?:ed)?at\*?\}\{\d\}))/;

/** Returns true if the size of a rendered formula is not proportional to its text. */
export const isCostlyTex = (text: string) => DEFINITION.test(text) || UNBOUNDED_ENVIRONMENT.test(text);
