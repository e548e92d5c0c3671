// What a script consists of: where each statement begins and ends, and what kind it is. No parser: strings, comments
// and parentheses are enough to know.

interface Word {
  /** In capitals. */
  text: string;
  /** Its place in the statement. */
  at: number;
}

export interface Statement {
  /** Places in the script; without the `;`. */
  from: number;
  to: number;
  sql: string;
  /** Those outside of parentheses, strings and comments. */
  words: Word[];
  /** The highest of `$1`, `$2` and so on. */
  params: number;
}

const token = new RegExp([
  /--[^\n\r]*/, // comments
  /\/\*/, // only where one begins
  /[eE]'(?:[^'\\]|\\[^]|'')*(?:'|$)/, // strings
  /'(?:[^']|'')*(?:'|$)/,
  /"(?:[^"]|"")*(?:"|$)/,
  /(\$(?:[^\x00-@[-^`{-\x7f][^\x00-/:-@[-^`{-\x7f]*)?\$)[^]*?(?:\1|$)/u, // group 1: the ends of a $text$
  /\$(\d+)/, // group 2
  /([\p{L}_][\p{L}\p{N}_$]*)/u, // group 3: a word
  /[^]/,
].map(({ source }) => source).join('|'), 'gu');

/** Comments may hold others: what follows the end of an inner one is not to be run. */
function endOfComment(script: string, from: number): number {
  const marks = /\/\*|\*\//g;
  marks.lastIndex = from;
  let depth = 0;
  for (let mark; (mark = marks.exec(script));) {
    depth += mark[0] === '/*' ? 1 : -1;
    if (depth === 0) {
      return marks.lastIndex;
    }
  }
  return script.length;
}

/** Without comments and white space. */
function* tokensOf(script: string): Generator<RegExpExecArray> {
  const tokens = new RegExp(token);
  for (let found; (found = tokens.exec(script));) {
    if (found[0] === '/*') {
      tokens.lastIndex = endOfComment(script, found.index);
    } else if (found[0].trim() && !found[0].startsWith('--')) {
      yield found;
    }
  }
}

export function split(script: string): Statement[] {
  const found: Statement[] = [];
  let depth = 0;
  let now: Statement | undefined;

  function end(): void {
    if (now) {
      now.sql = script.slice(now.from, now.to);
      found.push(now);
    }
    now = undefined;
    depth = 0;
  }

  for (const match of tokensOf(script)) {
    const [text, , param, word] = match;
    if (text === ';') {
      end();
    } else {
      now ??= { from: match.index, to: 0, sql: '', words: [], params: 0 };
      now.to = match.index + text.length;
      now.params = Math.max(now.params, Number(param ?? 0));
      depth += Number(text === '(') - Number(text === ')');
      if (word && depth === 0) {
        now.words.push({ text: word.toUpperCase(), at: match.index - now.from });
      }
    }
  }
  end();
  return found;
}

/** The one at this place, or the last before it. */
export function statementAt(statements: Statement[], place: number): Statement | undefined {
  return statements.findLast(({ from }) => from <= place) ?? statements[0];
}

const main = /^(SELECT|VALUES|TABLE|INSERT|UPDATE|DELETE|MERGE)$/;

/** What it does: its first word, and of a WITH that of what follows. */
export function verb({ words }: Statement): string {
  const [first] = words;
  return (first?.text === 'WITH' ? words.find(({ text }) => main.test(text)) : first)?.text ?? '';
}

const has = ({ words }: Statement, pattern: RegExp) => words.some(({ text }) => pattern.test(text));

export const isQuery = (statement: Statement) => /^(SELECT|VALUES|TABLE)$/.test(verb(statement));

export const isSubscription = (statement: Statement) => verb(statement) === 'SUBSCRIBE';

/** Whether it changes rows, and has none to show. */
export const isWrite = (statement: Statement) =>
  /^(INSERT|UPDATE|DELETE|MERGE|TRUNCATE)$/.test(verb(statement)) && !has(statement, /^RETURNING$/);

/** Whether it says how many rows it wants. */
export const isLimited = (statement: Statement) => has(statement, /^(LIMIT|FETCH|OPTIONS)$/);

/** The place in a query for a LIMIT: before its AS OF, else its end. */
export const placeOfLimit = ({ sql, words }: Statement) =>
  words.findLast(({ text, at }) => text === 'AS' && /^AS\s+OF\s*('|\$|TIMESTAMP\b)/i.test(sql.slice(at)))?.at ??
    sql.length;

export const changesCatalog = (statement: Statement) => /^(CREATE|ALTER|DROP)$/.test(verb(statement));

export const changesRows = (statement: Statement) => /^(UPDATE|DELETE)$/.test(verb(statement));

/** Whether it changes or removes rows or things that were there. */
export const isDestructive = (statement: Statement) =>
  changesRows(statement) || /^(DROP|TRUNCATE)$/.test(verb(statement)) ||
  (verb(statement) === 'ALTER' && has(statement, /^DROP$/));

const isBegin = ({ words: [first, second] }: Statement) =>
  first?.text === 'BEGIN' || (first?.text === 'START' && second?.text === 'TRANSACTION');
const isEnd = ({ words: [first, second] }: Statement) =>
  /^(COMMIT|END|ROLLBACK|ABORT)$/.test(first?.text ?? '') && second?.text !== 'TO';

/** Statements that have to go together: from BEGIN to its COMMIT or ROLLBACK. */
export function group(statements: Statement[]): Statement[][] {
  const groups: Statement[][] = [];
  let open = false;
  for (const statement of statements) {
    if (open) {
      groups.at(-1)!.push(statement);
    } else {
      groups.push([statement]);
    }
    open = isBegin(statement) || (open && !isEnd(statement));
  }
  return groups;
}

/** Whether nothing of it will stay. */
export const isTried = (together: Statement[]) => /^(ROLLBACK|ABORT)$/.test(together.at(-1)!.words[0]?.text ?? '');

/** A name in lower case, as a text of SQL: tables are found in any spelling. */
const literal = (name: string) =>
  `'${(name.startsWith('"') ? name.slice(1, -1).replaceAll('""', '"') : name).toLowerCase().replaceAll("'", "''")}'`;

/** About how many rows of everybody a DROP takes along. */
function countingDropped(sql: string): string | undefined {
  const name = '("(?:[^"]|"")+"|[^\\s,;."]+)';
  const exists = '(?:IF\\s+EXISTS\\s+)?';
  const [, space] = new RegExp(`^DROP\\s+(?:NAMESPACE|SCHEMA)\\s+${exists}${name}`, 'i').exec(sql) ?? [];
  const [, of, table] = new RegExp(`^DROP\\s+TABLE\\s+${exists}${name}\\.${name}`, 'i').exec(sql) ?? [];
  const rows = 'SELECT coalesce(sum(rows), 0) FROM system.table_stats WHERE lower(namespace_id) =';
  return space ? `${rows} ${literal(space)}`
    : of ? `${rows} ${literal(of)} AND lower(table_name) = ${literal(table!)}` : undefined;
}

/** A SELECT of how many rows an UPDATE, DELETE, TRUNCATE or DROP will touch; none where it is not clear. */
export function counting(statement: Statement): string | undefined {
  const { sql, words } = statement;
  const kind = verb(statement);
  const find = (text: string) => words.find((word) => word.text === text);
  const after = (text: string) => (find(text) ? find(text)!.at + text.length : undefined);
  const end = find('RETURNING')?.at ?? sql.length;
  const where = find('WHERE') ? ` ${sql.slice(find('WHERE')!.at, end)}` : '';
  if (words[0]?.text === 'WITH') {
    return undefined;
  }
  if (kind === 'DELETE' && !find('USING') && find('FROM')) {
    return `SELECT count(*) FROM ${sql.slice(after('FROM'), end)}`;
  }
  if (kind === 'UPDATE' && !find('FROM') && find('SET')) {
    return `SELECT count(*) FROM ${sql.slice(after('UPDATE'), find('SET')!.at)}${where}`;
  }
  const table = /^(?:TRUNCATE(?:\s+TABLE)?|DROP\s+TABLE(?:\s+IF\s+EXISTS)?)\s+([^\s,;]+)\s*$/i.exec(sql)?.[1];
  return countingDropped(sql) ?? (table && `SELECT count(*) FROM ${table}`);
}

/** `OPTIONS (last_rows = 20)` at the end of a live query is not for the SELECT. */
export function takeOptions(sql: string): { sql: string; lastRows?: number } {
  const found = /\s+OPTIONS\s*\(\s*last_rows\s*=\s*(\d+)\s*\)\s*$/i.exec(sql);
  return found ? { sql: sql.slice(0, found.index), lastRows: Number(found[1]) } : { sql };
}
