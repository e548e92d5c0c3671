// Generates queries that apply every function, operator and cast to large or deeply nested values.
//
// The forms come from the server's own tables, so a new function, operator or type needs no change here. A form is a
// query in which @0, @1, ... stand for arguments. The caller learns which arguments fit by running it on tiny values.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { readSignatures } from './statements.js';

export interface Sample {
  name: string;
  type: string;
  letters: string; // the parameter letters of signatures.ts that accept it
  sql: string; // a value of about `n` bytes
}
export interface Form {
  sql: string;
  letters: string; // one for each argument
}

const fill = (item: string) => `repeat('${item}', n / ${Buffer.byteLength(item)})`;
// A list of distinct items, which are built from the number `i` and are not in order.
const distinct = (item: string, separator: string, bytes: number) =>
  `(SELECT string_agg(${item}, '${separator}') FROM (SELECT g::bigint * 7919 % 1000003 AS i
    FROM generate_series(1, n / ${bytes}) g) s)`;
const nest = (open: string, core: string, close: string, depth: number) =>
  `repeat('${open}', least(${depth}, n / 8)) || ${core} || repeat('${close}', least(${depth}, n / 8))`;
const ones = `'[' || ${fill('1,')} || '1]'`;
const family = (type: string, letters: string, values: Record<string, string>) =>
  Object.entries(values).map(([name, sql]) => ({ name, type, letters, sql: `(${sql})::${type}` }));
const array = (name: string, type: string, item: string, bytes: number) =>
  family(`${type}[]`, '[', { [name]: `'{' || repeat('${item},', n / ${bytes}) || '${item}}'` });

export const samples: Sample[] = [
  ...family('text', 'tk.', {
    letters: fill('a'),
    accents: fill('ä'),
    digits: fill('0'),
    spaces: fill(' '),
    quotes: fill('"\\'),
    words: distinct("'w' || i", ' ', 8),
    time_format: fill('TZ'),
    directives: fill('%1$s'),
    intervals: fill('0 s '),
    brackets: nest('(', "'a'", ')', 2_000_000),
    json_path: `'$' || ${fill('[*]')}`,
    key_path: "'{' || repeat('a,', 60) || 'a}'",
    array_text: `'{' || ${fill('1,')} || '1}'`,
    exponents: `'[' || ${fill('1e300,')} || '1]'`,
  }),
  ...family('bytea', 'By', { bytes: `convert_to(${fill('ä')}, 'UTF8')` }),
  ...family('json', 'jJ', {
    json_list: ones,
    json_keys: `'{' || ${distinct(`'"' || i || '":"a"'`, ',', 13)} || '}'`,
    json_arrays: nest('[', ones, ']', 4900),
    json_objects: nest('{"a":', ones, '}', 500),
  }),
  ...family('jsonb', 'jJ', { jsonb_strings: `'[' || ${distinct(`'"' || i || '"'`, ',', 10)} || ']'` }),
  ...array('empty_strings', 'text', '""', 1),
  ...array('nulls', 'float8', 'NULL', 1),
  ...array('doubles', 'float8', '1.2345678901234567e-300', 9),
  ...array('times', 'timestamptz', '2100-01-01', 9),
  ...family('int[]', '[', { integers: `'{' || ${distinct('i::text', ',', 5)} || '}'` }),
  ...family('tsvector', 'V', { lexemes: distinct("i || ':1'", ' ', 16) }),
  ...family('vector', 'v', { floats: "'[' || repeat('0.12345678,', least(n / 4, 8000)) || '1]'" }),
  ...family('int', 'iINnk', { count: 'n' }),
  ...family('float8', 'dn', { subnormal: "'1.234567890123e-310'" }),
];

// Small arguments for the other parameters, by the letters that accept them.
const fillers: Record<string, string[]> = {
  'tk.': ['a', '', '{a}', '$[*]', 'g', 'english', 'escape', 'UTF8', 'day', 'UTC'].map((text) => `'${text}'`),
  'iINndk.': ['1'],
  S: ['1::smallint'],
  D: ['1.5'],
  b: ['true'],
  By: ["'a'::bytea"],
  jJ: [`'{"a":1}'::jsonb`],
  '[': ["'{1}'", "ARRAY['a']"],
  s: ['now()'],
  m: ["interval '1 day'"],
  c: ["time '12:00'"],
  A: ["'::1'::inet"],
  u: ['gen_random_uuid()'],
  v: ["'[1]'"],
  V: ["'a:1'::tsvector"],
  Qq: ["'w:* <-> w:* | 1:* | a'::tsquery", "(repeat('1:* <-> ', 100) || '1')::tsquery"],
};
// A letter that is not listed, such as `a`, accepts everything.
const accepts = (letters: string, letter: string) =>
  letters.includes(letter) || !Object.keys(fillers).some((known) => known.includes(letter));
export const samplesFor = (letter: string) => samples.filter((sample) => accepts(sample.letters, letter));
export const fillersFor = (letter: string) =>
  Object.entries(fillers).flatMap(([letters, values]) => (accepts(letters, letter) ? values : []));

function scan(file: string, pattern: RegExp): string[][] {
  const matches = [...readFileSync(resolve(import.meta.dirname, '../../..', file), 'utf8').matchAll(pattern)];
  assert.ok(matches.length > 10, `the format of ${file} has changed`);
  return matches.map((match) => match.slice(1));
}

const query = (sql: string, letters = sql.includes('@1') ? 'aa' : 'a'): Form => ({ sql, letters });
export const expression = (sql: string, letters?: string) => query(`SELECT count(${sql}) FROM input`, letters);
const holes = (n: number) => Array.from({ length: n }, (_, i) => `@${i}`).join(', ');

// Calls each function with its required arguments and with all of them. A variadic one gets 60 more.
function calls(): Form[] {
  const catalog = scan('src/sql/expr/pg_functions.def', /^(?:CALL|MACRO)\((\w+), \d, (\d)/gm).map(([name, n]) => ({
    name,
    args: 'k'.repeat(Number(n)),
    over: false,
  }));
  return [...readSignatures(), ...catalog].flatMap(({ name, args, over }) => {
    if (!/^\w/.test(name)) {
      return [expression(`@0 ${name} @1`)];
    }
    if (args === '?') {
      const uses = over ? ['(@)', '(@ ORDER BY @0)', '(DISTINCT @)', '(@) OVER (ORDER BY g)'] : ['(@)'];
      const all = uses.flatMap((use) => [1, 2].map((n) => name + use.replace('@', holes(n))));
      return all.map((call) => query(`SELECT count(x) FROM (SELECT ${call} AS x FROM input) s`));
    }
    return [args.split('|')[0], args.replace('|', '')].map((signature) => {
      const letters = signature.replace('*', '');
      const more = signature.endsWith('*') ? `, @${letters.length - 1}`.repeat(59) : '';
      return expression(`"${name.replace('.', '"."')}"(${holes(letters.length)}${more})`, letters);
    });
  });
}

// Syntax that is in no table. It also reaches the internal functions, which SQL cannot name.
const syntax = [
  ...[
    'greatest(@0, @1, @0, @1)',
    'nullif(@0, @1)',
    '@0 IS DISTINCT FROM @1',
    '@0 BETWEEN @1 AND @1',
    '@0 IN (@1, NULL)',
    '@0 IN (SELECT @1)',
    '@0 = ANY (@1)',
    '@0 LIKE ALL (@1)',
    'CASE @0 WHEN @1 THEN 1 END',
    '(@0, g) < (@1, 0)',
    'ARRAY[@0, @0]',
    'ROW(@0, @0)::text',
    'ROW(ROW(@0)) < ROW(ROW(@0))',
    'to_json(ARRAY[ROW(@0)])',
    'json_populate_record((g, @0), @1)',
    '(@0)[@1]',
    '(@0)[1:@1]',
    'TRY_CAST(@0 AS int[])',
    '@0::varchar(1)[]',
  ].map((sql) => expression(sql)),
  ...[
    'SELECT g FROM input ORDER BY @0, g * 7 % 11 OFFSET 100000',
    'SELECT g FROM input ORDER BY @0, -g LIMIT 5',
    'SELECT count(*) FROM input GROUP BY @0',
    'SELECT DISTINCT ON (@0) g FROM input',
    'SELECT rank() OVER (PARTITION BY @0 ORDER BY @0, -g) FROM input OFFSET 100000',
    'SELECT mode() WITHIN GROUP (ORDER BY @0) IS NULL FROM input',
    'SELECT @0 FROM input EXCEPT SELECT @0 FROM input',
    'SELECT count(*) FROM (SELECT @0 AS k FROM input) a JOIN (SELECT @0 AS k FROM input) b USING (k)',
    'SELECT @0, 1 / (g - 8) FROM input',
  ].map((sql) => query(sql)),
];

export function readForms(): Form[] {
  const operators = scan('src/sql/expr/expr.c', /\{"(\S+)", KL_OP_/g).map(([name]) => expression(`@0 ${name} @1`));
  const casts = scan('api/pg_types.def', /^KL_PG_TYPE\(\w+, "(\w+)"/gm).flatMap(([type]) =>
    ['', '[]'].map((suffix) => expression(`@0::${type}${suffix}`)),
  );
  const all = [...calls(), ...operators, ...casts, ...syntax];
  return [...new Map(all.map((form) => [form.sql + form.letters, form])).values()];
}
