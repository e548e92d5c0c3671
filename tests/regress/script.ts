// Reads a psql script of PostgreSQL's regression suite, and splits it into statements. Of psql's commands, it
// interprets only those that end a statement or name a data file.
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

export const suite = join(import.meta.dirname, '../../build/deps/regress');

export interface Statement {
  line: number;
  sql: string;
  outline: string; // `sql` with spaces in place of strings, comments and the contents of parentheses
  input?: string; // the rows of COPY FROM STDIN
}

// Matches a comment, a psql command, a string of any kind, a quoted name, a word or one character.
const TOKEN =
  /--.*|\/\*[^]*?\*\/|\\;|\\.*|[eE]'(?:[^'\\]|\\[^]|'')*'|'[^']*'|"[^"]*"|(\$(?:[a-zA-Z_]\w*)?\$)[^]*?\1|\w[\w$]*|[^]/y;

/** Returns the statements of the file `name`. COPY from a data file becomes COPY FROM STDIN. */
export function readScript(name: string): Statement[] {
  const text = readFileSync(join(suite, 'sql', `${name}.sql`), 'utf8');
  const statements: Statement[] = [];
  let current: Statement | undefined;
  let dataFile = '';
  let [at, line, depth] = [0, 1, 0];
  const consume = (part: string) => {
    at += part.length;
    line += part.split('\n').length - 1;
    return part;
  };

  while (at < text.length) {
    TOKEN.lastIndex = at;
    const token = consume(TOKEN.exec(text)![0]);
    const ends = /^\\[;g]/.test(token) || (token === ';' && depth <= 0 && !inRoutineBody(current?.outline ?? ''));

    if (ends && current) {
      if (/^copy\b[^]*\bfrom\s+stdin/i.test(current.sql)) {
        // A COPY that is expected to fail may have no rows, and then another statement or a comment follows it.
        const rows = /^.*\n((?:(?!--|copy\b|.*;\n).*\n)*?)\\\.\n/i.exec(text.slice(at));
        current.input = rows?.[1];
        consume(rows?.[0] ?? '');
      } else if (/^copy\b.*\bfrom :'filename'/i.test(current.sql) && existsSync(dataFile)) {
        current.sql = current.sql.replace(":'filename'", 'STDIN');
        current.input = readFileSync(dataFile, 'utf8');
      }
      statements.push(current);
      [current, depth] = [undefined, 0];
    } else if (token.startsWith('\\')) {
      const path = /^\\set filename .*'(.*)'/.exec(token)?.[1];
      dataFile = path ? join(suite, path) : dataFile;
    } else if (current || !/^(\s|;|--|\/\*)/.test(token)) {
      current ??= { line, sql: '', outline: '' };
      depth += Number(token === '(');
      current.sql += token;
      current.outline += depth > 0 || !/^(\w+|.)$/.test(token) ? ' '.repeat(token.length) : token;
      depth -= Number(token === ')');
    }
  }
  return statements;
}

// Returns true between BEGIN ATOMIC and its END, where a semicolon does not end the statement.
function inRoutineBody(outline: string): boolean {
  return /\bbegin\s+atomic\b/i.test(outline) && !/(;|atomic)\s*end\s*$/i.test(outline);
}
