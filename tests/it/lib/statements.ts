// Generates random statements from four sources. The first two are read from the repository, so additions there are
// covered automatically:
// - calls of every built-in function, with extreme arguments
// - the statements of tests/sql in their original order, each followed by mutated copies
// - the rules of grammar.ts
// - the deep and wide statements of growth.ts
import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parse } from '../../sql/format.js';
import { Grammar } from './grammar.js';
import { Growth, growthRows, growthSetUp } from './growth.js';
import type { Random } from './random.js';
import { readFunctions } from './signatures.js';

const root = resolve(import.meta.dirname, '../../..');

export interface Statement {
  sql: string;
  params?: unknown[];
  as: 'dba' | 'user';
  live?: boolean; // true to send the statement as a subscription over a WebSocket
}

// ---- values ----

const letters = (n: number) => 'abcdefghij'.repeat(Math.ceil(n / 10)).slice(0, n);
const longTexts = [letters(65), letters(159), letters(3000), 'ä'.repeat(1500), 'a '.repeat(1500), '['.repeat(3000)];
const texts = [
  '',
  ' ',
  "'",
  '\\',
  '%',
  '_%\\',
  '\u0001',
  'a',
  'NULL',
  'true',
  '{}',
  '{1,NULL,"x"}',
  '{{1},{2}}',
  '[]',
  '{"a":[1]}',
  '\ud83d\ude00',
  'e\u0301',
  '\u00df\u0130\ufb01',
  '\u202e\ufeff',
  '\u4e2d\u6587',
  '(((((',
  '[^]',
  '(a+)+$',
  '\\1',
  'a{999}',
  '\\x',
  '\\xff00',
  'Infinity',
  'NaN',
  '1e999',
  '-0',
  '0x10',
  '99999999999999999999999999999999999999999',
  '0001-01-01',
  '9999-12-31 23:59:59.999999',
  '10000-01-01',
  '-infinity',
  '4713-01-01 BC',
  '24:00:00',
  '25:61',
  '1 year -2 months 3 days',
  '178956970 years',
  '-2147483648 months',
  'UTC',
  'Europe/Berlin',
  '+15:59',
  'year',
  'epoch',
  'FM999,999.99PR',
  '9.9999',
  'S99D99',
  'YYYY-MM-DD HH24:MI:SS.US',
  'J Q WW',
  '%s %I %L %%',
  '%1$s',
  '%999999999s',
  "'a' & !'b' | ('c' <-> 'd':*)",
  "'" + letters(159) + "'",
  'english',
  'hex',
  'base64',
  'escape',
  'UTF8',
  'gi',
  '[1,2,3]',
  '[1e39]',
  '$.a',
  'a,b',
  '00000000-0000-0000-0000-000000000000',
  ...longTexts,
];
const quoted = (text: string) => `'${text.replaceAll("'", "''")}'`;

const integers = [
  '0',
  '1',
  '-1',
  '2',
  '7',
  '64',
  '512',
  '1000',
  '-32768',
  '32767',
  '65536',
  '2147483647',
  '(-2147483648)',
  '4294967296',
  '9223372036854775807',
  '(-9223372036854775807 - 1)',
];
const doubles = [
  "'NaN'",
  "'Infinity'",
  "'-Infinity'",
  '0',
  "'-0'",
  '0.5',
  '-1.5',
  '1e15',
  '1e100',
  '1.7976931348623157e308',
  '5e-324',
  '-1e308',
  '9007199254740993',
].map((v) => `${v}::DOUBLE PRECISION`);
const decimals = [
  '0.0',
  '-0.5',
  '1.005',
  '99999999999999999999999999999999999999',
  '-99999999999999999999999999999999999999',
  '0.00000000000000000000000000000000000001',
  '123456789.123456789',
];
const days = ["DATE '0001-01-01'", "DATE '9999-12-31'", "DATE '2024-02-29'", "DATE '1970-01-01'"];
const timestamps = [
  "TIMESTAMP '0001-01-01 00:00:00'",
  "TIMESTAMP '9999-12-31 23:59:59.999999'",
  "TIMESTAMP '1969-12-31 23:59:59.999999'",
  "TIMESTAMPTZ '2024-02-29 12:00+14'",
  'now()',
];
const intervals = [
  "'0'",
  "'1 day'",
  "'-1 month'",
  "'9999 years'",
  "'-178000000 years'",
  "'2147483647 days'",
  "'2562047788 hours'",
  "'1 year -13 months 40 days -25:00:00.000001'",
].map((v) => `INTERVAL ${v}`);

// Sample values for each type letter of signatures.ts.
const byLetter: Record<string, string[]> = {
  i: integers,
  I: integers.map((v) => `${v}::INT`),
  S: ['0::SMALLINT', '32767::SMALLINT', '(-32768)::SMALLINT'],
  d: doubles,
  f: ["'NaN'::REAL", "'-Infinity'::REAL", '3.4e38::REAL', '1e-45::REAL', '0::REAL'],
  D: decimals,
  N: [...integers, ...decimals],
  n: [...integers, ...decimals, ...doubles],
  b: ['TRUE', 'FALSE'],
  B: ["'\\x'::BYTEA", "'\\x00ff80'::BYTEA", "repeat('a', 3000)::BYTEA"],
  u: ["repeat('0', 32)::UUID", "repeat('f', 32)::UUID"],
  j: ["'null'::JSON", "'{}'::JSON", `'{"a":{"b":[1,null,"x"]}}'::JSON`, `'[1e400]'::JSON`, `'"x"'::JSON`],
  s: [...days, ...timestamps],
  m: intervals,
  c: ["TIME '00:00'", "TIME '23:59:59.999999'"],
  v: ["'[1,2,3]'", "'[0,0,0]'", "'[3e38,-3e38,1e-45]'", "'[]'"],
  V: ["to_tsvector('the cats of joe@example.com')", "to_tsvector('simple', repeat('a', 3000))", "to_tsvector('')"],
  Q: ["to_tsquery('cat:* & !dog')", "plainto_tsquery(repeat('a', 3000))", 'websearch_to_tsquery(\'"a b" or -c\')'],
};
const kinds = Object.keys(byLetter);
const arrays = ['ARRAY[1, 2, NULL]', "ARRAY['a', NULL]", 'ARRAY[[1], [2]]', "'{}'::INT[]", 'ARRAY[]::TEXT[]'];

/** Maps each type letter to the column of extremes.t that has this type. */
const columns: Record<string, string> = {
  i: 'big',
  I: 'int4',
  S: 'int2',
  d: 'dbl',
  f: 'flt',
  D: 'dec',
  n: 'dec',
  b: 'bool',
  B: 'bytes',
  j: 'json',
  s: 'ts',
  c: 'clock',
  v: 'vec',
  t: 'txt',
};
const extremes = [
  `CREATE NAMESPACE extremes`,
  `CREATE TABLE extremes.t (big BIGINT, int4 INT, int2 SMALLINT, dbl DOUBLE, flt REAL, dec DECIMAL(38, 10),
    bool BOOLEAN, bytes BYTES, json JSON, ts TIMESTAMP, clock TIME, vec EMBEDDING(3), txt TEXT) WITH (TYPE = 'USER')`,
];
const extremeRows = `INSERT INTO extremes.t VALUES
  (1, 2147483647, 32767, 'NaN', 'Infinity', -9999999999999999999999999999.9999999999, TRUE, '\\x00ff',
    '{"a":[1,null,{"b":"x"}]}', '9999-12-31 23:59:59.999999', '23:59:59.999999', '[1,2,3]', repeat('abc ', 750)),
  (-9223372036854775807, -2147483648, -32768, '-Infinity', 1e-45, 0.0000000001, FALSE, '\\x', '[]',
    '0001-01-01 00:00:00', '00:00:00', '[0,0,0]', ''),
  (0, 0, 0, 1.7976931348623157e308, 'NaN', 0, NULL, NULL, 'null', NULL, NULL, NULL, 'NaN'),
  (NULL, NULL, NULL, 5e-324, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)`;

interface Signature {
  name: string;
  args: string; // type letters of the parameters, or '?' for any number of arguments of any type
  over: boolean; // true for an aggregate or window function
}

/** Reads the functions, operators and aggregates from the tables in the source of the server. */
export function readSignatures(): Signature[] {
  const dir = join(root, 'src/sql');
  const aggregates = readFileSync(join(dir, 'bind/bind_aggregate.c'), 'utf8').matchAll(
    /"(\w+)", (?:\.kind = )?KL_(?:AGG|WINDOW)_/g,
  );
  const sets = readFileSync(join(dir, 'bind/list_functions.c'), 'utf8')
    .replace(/JSON_FUNCTIONS\("(\w+)"/g, 'FUNCTION("json$1" FUNCTION("jsonb$1"')
    .matchAll(/FUNCTION\("(\w+)"/g);
  const all = [
    ...readFunctions()
      .filter(({ name }) => !name.startsWith('pg_sleep')) // A large argument would only wait for the timeout.
      .map(({ name, args }) => ({ name, args, over: false })),
    ...[...aggregates].map(([, name]) => ({ name, args: '?', over: true })),
    ...[...sets].map(([, name]) => ({ name, args: '?', over: false })),
  ];
  if (all.length < 200) {
    throw new Error('too few functions found; the format of func.def may have changed');
  }
  return all;
}

function readFiles(): Statement[][] {
  const dir = join(root, 'tests/sql');
  return readdirSync(dir)
    .filter((name) => name.endsWith('.slt'))
    .map((name) => {
      let as: Statement['as'] = 'dba';
      const statements: Statement[] = [];
      for (const step of parse(readFileSync(join(dir, name), 'utf8'), ['kalamdb', 'postgresql'])) {
        if (step.kind === 'user') {
          as = step.name === 'root' || step.role === 'dba' ? 'dba' : 'user';
        } else if (step.kind !== 'restart') {
          statements.push({ sql: step.sql, as });
        }
      }
      return statements;
    });
}

const tokens = /'(?:[^']|'')*'|"(?:[^"]|"")*"|--[^\n]*|\s+|[A-Za-z_]\w*|\d+(?:\.\d+)?(?:e[+-]?\d+)?|::|[^\s\w]/g;

export class Statements {
  private readonly signatures = readSignatures();
  private readonly files = readFiles();
  private readonly grammar: Grammar;
  private readonly growth: Growth;
  /** Statements that an administrator runs on a new server. Each user that sends statements then runs `rows`. */
  readonly setUp: string[];
  readonly rows: string[];

  constructor(private readonly random: Random) {
    this.grammar = new Grammar(random);
    this.growth = new Growth(random, 200_000);
    this.setUp = [...extremes, ...this.grammar.setUp, ...growthSetUp];
    this.rows = [extremeRows, ...this.grammar.rows, ...growthRows];
  }

  private text(): string {
    return quoted(this.random.pick(texts));
  }

  // Returns an argument for a parameter with this type letter. Occasionally, the argument has a different type.
  private value(letter: string, stored: boolean, depth: number): string {
    const { random } = this;
    if (random.chance(0.06)) {
      return random.pick(['NULL', this.text(), random.pick(arrays)]);
    }
    if (depth > 0 && random.chance(0.15)) {
      return this.call(stored, depth - 1);
    }
    const kind = random.chance(0.05) ? random.pick(kinds) : letter;
    if (stored && kind in columns && random.chance(0.7)) {
      return columns[kind];
    }
    if (kind in byLetter) {
      return random.pick(byLetter[kind]);
    }
    return 'akyp'.includes(kind) && random.chance(0.5) ? random.pick(byLetter[random.pick(kinds)]) : this.text();
  }

  // Returns the type letters of a random argument list for the signature. Occasionally, it has an extra argument.
  private letters(args: string): string[] {
    const { random } = this;
    if (args === '?') {
      return Array.from({ length: random.int(4) }, () => random.pick(['t', 'a', ...kinds]));
    }
    const [needed, optional = ''] = args.split('|');
    const repeats = args.endsWith('*');
    const more = optional.replace('*', '');
    const list = [...needed, ...more.slice(0, random.int(more.length + 1))];
    const last = list.at(-1) ?? 't';
    const extra = repeats ? random.pick([0, 1, 2, 5, 62]) : Number(random.chance(0.02));
    return [...list, ...Array.from({ length: extra }, () => last)];
  }

  private call(stored: boolean, depth: number): string {
    const { name, args, over } = this.random.pick(this.signatures);
    const values = this.letters(args).map((letter) => this.value(letter, stored, depth));
    if (!/^\w/.test(name)) {
      return `(${values[0]} ${name.replace('*', '')} ${values[1]})`;
    }
    const windows = ['', ' OVER ()', ' OVER (ORDER BY big)', ' OVER (PARTITION BY int4 ROWS 1 PRECEDING)'];
    // The name is quoted because some function names are keywords.
    return `"${name}"(${values.join(', ')})${over && stored ? this.random.pick(windows) : ''}`;
  }

  // Returns a statement that contains a random function call.
  private calls(): Statement {
    const { random } = this;
    const stored = random.chance(0.6);
    const call = this.call(stored, 2);
    const sql = !stored
      ? random.pick([`SELECT ${call}`, `SELECT (${call})::TEXT`, `VALUES (${call})`])
      : random.pick([
          `SELECT ${call} FROM extremes.t`,
          `SELECT count(*) FROM extremes.t WHERE ${call} IS NOT NULL`,
          `SELECT ${call}, count(*) FROM extremes.t GROUP BY 1`,
          `SELECT big FROM extremes.t ORDER BY ${call} LIMIT 3`,
          `UPDATE extremes.t SET txt = (${call})::TEXT WHERE big = 1`,
          `INSERT INTO extremes.t (txt) SELECT ${call} FROM extremes.t LIMIT 2`,
          `SELECT max(x) FROM (SELECT ${call} AS x FROM extremes.t) AS q`,
        ]);
    return { sql, as: random.pick(['dba', 'user']) };
  }

  private name(): string {
    return this.random.pick([
      letters(65),
      letters(80),
      letters(255),
      letters(256),
      letters(3000),
      '"',
      '""',
      '" "',
      `"${'ä'.repeat(40)}"`,
      'a.b.c.d',
    ]);
  }

  // Returns a random replacement for a token.
  private replacement(token: string): string {
    const { random } = this;
    if (token.startsWith("'")) {
      return random.chance(0.8) ? this.text() : this.call(false, 1);
    }
    if (/^\d/.test(token)) {
      return random.pick([...integers, ...decimals, ...doubles, 'NULL', this.text()]);
    }
    return /^["A-Za-z_]/.test(token) ? this.name() : random.pick([',', '(', ')', '.', '=', ';', '*', '::', '-', '$1']);
  }

  // Returns a mutated copy of a statement, in which tokens are replaced, removed or repeated.
  private changed({ sql }: Statement): Statement {
    const { random } = this;
    const parts = sql.match(tokens) ?? [sql];
    const places = parts.flatMap((part, i) => (part.trim() === '' ? [] : [i]));
    for (let n = random.pick([1, 1, 1, 2, 3]); n > 0; n--) {
      const at = random.pick(places);
      const until = Math.min(parts.length, at + 1 + random.int(6));
      const what = random.int(10);
      if (what < 7) {
        parts[at] = this.replacement(parts[at]);
      } else if (what === 7) {
        parts.splice(at, until - at, ...Array.from({ length: until - at }, () => ''));
      } else {
        parts[at] = `${parts.slice(at, until).join('')} `.repeat(random.pick([2, 2, 70, 600])) + parts[at];
      }
    }
    const changed = parts.join('').slice(0, 200_000);
    return {
      sql: changed,
      as: random.pick(['dba', 'dba', 'user']),
      ...(random.chance(0.1) ? { params: [random.pick([random.pick(texts), 7, -0.5, null, true])] } : {}),
    };
  }

  /**
   * Yields a sequence of related statements: one from growth.ts, 50 from grammar.ts, or those of one SQL test file,
   * interleaved with mutations and function calls.
   */
  *episode(): Generator<Statement> {
    const { random } = this;
    if (random.chance(0.2)) {
      const live = random.chance(0.2);
      yield { sql: live ? this.growth.read() : this.growth.request(), as: random.pick(['dba', 'user']), live };
      return;
    }
    if (random.chance(0.5)) {
      for (let n = 50; n > 0; n--) {
        yield this.grammar.statement();
      }
      return;
    }
    for (const statement of random.pick(this.files)) {
      yield statement;
      for (let n = random.int(4); n > 0; n--) {
        yield random.chance(0.4) ? this.calls() : this.changed(statement);
      }
    }
  }
}
