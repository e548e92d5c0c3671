// Generates random statements that are deep, wide or repetitive, so that a short SQL string requires a huge amount of
// work.
//
// A form is a template in which @ is replaced by a smaller expression or query, and [separator|item] by a list, with #
// as the item's number. Every expression is an integer computed from the column `a`, and every query has such a column,
// so any form can be nested in any other. A statement nests a few forms many times.
import type { Random } from './random.js';

const expressions = [
  '(@ + 1)',
  '(@ + @)',
  '(@ % 7 * a)',
  'abs(@)',
  '(- @)',
  '(@)::TEXT::INT',
  'coalesce(@, a)',
  'nullif(@, 1)',
  'greatest(@, a)',
  'CASE @ WHEN 1 THEN 2 WHEN a THEN 3 ELSE 4 END',
  'CASE WHEN @ > 0 THEN a END',
  '(@ BETWEEN 0 AND a)::INT',
  '(@ BETWEEN SYMMETRIC a AND 2)::INT',
  '(@ IN (a, 2, 3))::INT',
  '((@, a) IN ((1, 2), (a, 3)))::INT',
  '((@, a) < (a, 2))::INT',
  '(@ IS DISTINCT FROM a)::INT',
  '(@ > ANY (ARRAY[a, 2]))::INT',
  "((@)::TEXT LIKE ANY (ARRAY['1%', '2%']))::INT",
  '(ARRAY[@, a])[1]',
  'cardinality(array_append(ARRAY[a], @))',
  "length(concat(@, 'x'))",
  "(json_build_object('k', @) ->> 'k')::INT",
  'length(ROW(@, a)::TEXT)',
  'round(@ / 3.0)::INT',
  "extract(day FROM now() + @ * INTERVAL '1 day')::INT",
  "length(substring('abc' FROM @))",
  '(SELECT @)',
  '(SELECT max(@) FROM big.small)',
  '(EXISTS (SELECT @))::INT',
  '(SELECT min(k) FROM big.keys WHERE k = @)',
  '(a IN (SELECT @ FROM big.keys))::INT',
  '((a, 1) NOT IN (SELECT @, k FROM big.keys))::INT',
  '(SELECT x FROM (SELECT @ AS x) s LIMIT a)',
];
const wideExpressions = [
  '(@ + [ + |#])',
  'coalesce(@, [,|a + #])',
  '(@ IN ([,|#]))::INT',
  '(@ IN ([,|a + #]))::INT',
  'CASE @ [ |WHEN # THEN a] END',
  '(@ = 0 OR [ OR |a = #])::INT',
  '(@ > 0 AND [ AND |(a = # OR a > #)])::INT',
  'length(@ || [ || |a::TEXT])',
  '(@ + [ + |(SELECT #)])',
  '(@ + [ + |(SELECT max(k) FROM big.keys WHERE k < a + #)])',
  '((@, [,|a]) <= (a, [,|#]))::INT',
  '(@ = ANY (ARRAY[[,|#]]))::INT',
  "((@)::TEXT ~ '[||a#]')::INT",
];
const queries = [
  'SELECT * FROM (@) s',
  'SELECT *, * FROM (@) s',
  'SELECT a + a AS a FROM (@) s',
  'SELECT a FROM (@) s WHERE a > 0',
  'SELECT a + a AS a FROM (@) s WHERE a <> 5',
  'SELECT DISTINCT a FROM (@) s',
  'SELECT a FROM (@) s ORDER BY a LIMIT 9',
  'SELECT a, s AS r FROM (@) s',
  'SELECT a, ROW(s.*, s.*) AS r FROM (@) s',
  'SELECT a FROM (@) s GROUP BY ROLLUP (a)',
  'SELECT sum(a) OVER (ORDER BY a)::INT AS a FROM (@) s',
  'WITH c AS (@) SELECT * FROM c',
  'WITH c AS (@) SELECT x.* FROM c x, c y',
  'WITH c AS NOT MATERIALIZED (@) SELECT a FROM c UNION SELECT a FROM c',
  'WITH c AS (SELECT 1) SELECT * FROM (@) s',
  'SELECT a FROM (@) s UNION ALL SELECT 1',
  'SELECT 1 AS a EXCEPT (@)',
  'SELECT max(a) AS a FROM (@) s',
  'SELECT unnest(ARRAY[a]) AS a FROM (@) s',
  'SELECT DISTINCT ON (a) a FROM (@) s',
  'SELECT (SELECT min(k) FROM big.keys WHERE k >= a) AS a FROM (@) s',
  'SELECT s.* FROM (@) s LEFT JOIN big.keys ON a = k',
  'SELECT a FROM (@) s WHERE a NOT IN (SELECT 7)',
  'SELECT a FROM (@) s WHERE EXISTS (SELECT FROM big.keys WHERE k = a)',
  'WITH RECURSIVE r AS (SELECT a FROM (@) s UNION SELECT a FROM r) SELECT * FROM r',
  'SELECT x.a FROM (@) x JOIN (@) y USING (a)',
  'SELECT s.* FROM big.keys LEFT JOIN (@) s ON a = k',
  'SELECT s.* FROM big.keys FULL JOIN (@) s ON a = k',
  'SELECT a FROM big.small WHERE a IN (SELECT a FROM (@) s)',
  'SELECT s.* FROM big.keys o, LATERAL (SELECT * FROM (@) i WHERE a = o.k) s',
  'SELECT a FROM big.small o WHERE EXISTS (SELECT FROM (@) s WHERE s.a = o.a)',
  'SELECT (WITH c AS (SELECT a + o.k AS a FROM (@) s) SELECT max(x.a) FROM c x, c y) AS a FROM big.keys o',
];
const wideQueries = [
  'SELECT [,|*] FROM (@) s',
  'SELECT a, [,|a + # AS c#] FROM (@) s',
  'SELECT a, a AS c0, [,|c~ + c~ AS c#] FROM (@) s',
  'SELECT a, a AS c0, [,|ROW(c~, c~) AS c#] FROM (@) s',
  'SELECT a FROM (@) s GROUP BY a, [,|a + #]',
  'SELECT a, [,|a + #] FROM (@) s GROUP BY a, [,|a + #]',
  'SELECT a FROM (@) s GROUP BY a, CUBE ([,|a + #])',
  'SELECT a FROM (@) s GROUP BY a, [,|ROLLUP (a + #)]',
  'SELECT a FROM (@) s GROUP BY GROUPING SETS ([,|(a, a + #)])',
  'SELECT a FROM (@) s ORDER BY [,|a + #]',
  'SELECT a, [,|count(DISTINCT a + #)] FROM (@) s GROUP BY a',
  'SELECT a, [,|sum(a) OVER (ORDER BY a + #)] FROM (@) s',
  'SELECT a, [,|sum(a + #) OVER w] FROM (@) s WINDOW w AS (PARTITION BY [,|a + #])',
  'SELECT a FROM (@) s [ |UNION ALL SELECT #]',
  'SELECT a FROM (@) s [ |INTERSECT SELECT a FROM big.small]',
  'WITH c0 AS (@), [,|c# AS (SELECT * FROM c~)] SELECT * FROM c$',
  'WITH c0 AS (@), [,|c# AS (SELECT x.a FROM c~ x JOIN c~ y USING (a))] SELECT * FROM c$',
  'WITH c AS (@) SELECT x1.a FROM [,|c x#]',
  'SELECT s.a FROM (@) s [ |JOIN big.t t# ON t#.id = s.a]',
  'SELECT s.a FROM (@) s, [,|big.t t#] WHERE t1.a IN ([,|#])',
  'SELECT s.a FROM (@) s [ |NATURAL JOIN big.wide w#]',
  'SELECT s.a FROM (@) s [ |JOIN (VALUES (#)) v# (x) ON v#.x >= s.a]',
  'SELECT x0.a FROM (@) x0, [,|LATERAL (SELECT x~.a + 1 AS a) x#]',
  'SELECT a FROM (@) s, (VALUES [,|(#, #)]) v',
];
const sources = [
  'SELECT 1 AS a',
  'SELECT a FROM big.t',
  'SELECT * FROM big.small',
  'SELECT * FROM big.wide',
  'SELECT * FROM big.v4',
  'SELECT a FROM big.small GROUP BY CUBE (a)',
  'SELECT a FROM generate_series(1, 3000) g(a)',
];

// Templates of read statements. {query} and {expression} are replaced by nested queries and expressions.
const reads = [
  ...Array<string>(10).fill('{query}'),
  'SELECT count(*) FROM ({query}) q',
  'SELECT {expression} FROM big.t',
  'SELECT {expression} FROM big.t',
  'SELECT id FROM big.t WHERE {expression} = 7',
  'SELECT [,|b] FROM big.small',
  'SELECT [,|b] FROM big.small WHERE id = 1',
  'SELECT [,|*] FROM big.t',
  'SELECT id FROM big.t ORDER BY [,|a + #]',
  'SELECT id FROM big.t WHERE [ OR |(a = # AND c > #)]',
  'SELECT [,|sum(a + #)] FROM big.t',
];
const writes = [
  'INSERT INTO big.log (a) SELECT a FROM ({query}) q LIMIT 3',
  'UPDATE big.t SET c = {expression} WHERE TRUE',
  'DELETE FROM big.t WHERE {expression} = -7',
  'DELETE FROM big.log WHERE a IN (SELECT a FROM ({query}) q)',
  'UPDATE big.small SET a = a WHERE id = 1 RETURNING [,|b]',
  'UPDATE big.t SET c = c + 1 WHERE TRUE RETURNING [,|*]',
  "INSERT INTO big.events VALUES (1, repeat('x', 100000)) RETURNING [,|b]",
  'INSERT INTO big.log (a) VALUES [,|(# + length(now()::TEXT))]',
  'INSERT INTO big.keys VALUES (1) ON CONFLICT (k) DO UPDATE SET k = 1 + 0 * coalesce([,|excluded.k + #])',
  'WITH [,|w# AS (UPDATE big.small SET a = a WHERE id = 1 RETURNING b)] SELECT * FROM w1',
];
const requests = [
  '[;|SELECT count(*) FROM big.t WHERE a > #]',
  'EXPLAIN {query}',
  'BEGIN; [;|UPDATE big.small SET a = a WHERE id = 1 RETURNING b]; COMMIT',
  "BEGIN; [;|INSERT INTO big.log (a) VALUES (length(repeat('x', 400000 + #)))]; COMMIT",
  'BEGIN; {query}; COMMIT',
];
const sessionStatements = [
  'PREPARE p AS {query}',
  'COPY ({query}) TO STDOUT',
  'BEGIN; DECLARE c CURSOR FOR {query}; FETCH ALL c; COMMIT',
  "COPY (SELECT [,|NULL] FROM big.t) TO STDOUT (NULL '[|nnnnnnnn]')",
  'COPY (SELECT [,|b] FROM big.small) TO STDOUT CSV',
];

const series = (n: number, item: (i: number) => string) => Array.from({ length: n }, (_, i) => item(i + 1));

/** Statements that create the tables used by the generated statements. An administrator must run them. */
export const growthSetUp = [
  'CREATE NAMESPACE big',
  "CREATE TABLE big.t (id INT PRIMARY KEY, a INT, c INT) WITH (TYPE = 'USER')",
  'CREATE INDEX ON big.t (a, c)',
  "CREATE TABLE big.small (id INT PRIMARY KEY, a INT, b TEXT) WITH (TYPE = 'USER')",
  "CREATE TABLE big.keys (k INT PRIMARY KEY) WITH (TYPE = 'USER')",
  "CREATE TABLE big.log (a INT) WITH (TYPE = 'USER')",
  `CREATE TABLE big.wide (a INT PRIMARY KEY, ${series(300, (i) => `w${i} INT`)}) WITH (TYPE = 'USER')`,
  "CREATE TABLE big.events (a INT, b TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 1)",
  'CREATE VIEW big.v0 AS SELECT a FROM big.small',
  ...series(4, (i) => `CREATE VIEW big.v${i} AS SELECT a FROM big.v${i - 1} UNION SELECT a + 1 FROM big.v${i - 1}`),
];
/** Statements that insert the initial rows. Each user that sends generated statements must run them. */
export const growthRows = [
  `INSERT INTO big.t VALUES ${series(500, (i) => `(${i}, ${i % 50}, 0)`)}`,
  "INSERT INTO big.small VALUES (1, 1, repeat('b', 100000)), (2, 2, 'b')",
  'INSERT INTO big.keys VALUES (1), (2)',
  'INSERT INTO big.wide (a) VALUES (1)',
];

export class Growth {
  /** `maxBytes` is the approximate size limit of a generated statement. */
  constructor(
    private readonly random: Random,
    private readonly maxBytes: number,
  ) {}

  // Returns a random number up to `most`, with each order of magnitude equally likely.
  private count(most: number): number {
    return Math.ceil(Math.max(1, most) ** this.random.next());
  }

  // Expands each [separator|item] list in the template `form`. All lists have the same length n; ~ is the previous
  // item's number, and $ is n.
  private lists(form: string, bytes: number): string {
    const list = /\[([^[\]]*)\|([^\]|]*)\]/g;
    const each = [...form.matchAll(list)].reduce((sum, [all]) => sum + all.length + 4, 0);
    const n = each > 0 ? this.count(bytes / each) : 0;
    const items = (item: string) => series(n, (i) => item.replaceAll('#', `${i}`).replaceAll('~', `${i - 1}`));
    return form.replace(list, (_, separator: string, item: string) => items(item).join(separator)).replace('$', `${n}`);
  }

  // Nests `text` in one to three alternating templates, up to hundreds of levels deep.
  private nest(text: string, narrow: string[], wide: string[], bytes: number): string {
    const { random } = this;
    const forms = series(random.pick([1, 1, 2, 3]), () => random.pick(random.chance(0.3) ? wide : narrow));
    const depth = this.count(forms.some((form) => wide.includes(form)) ? 8 : 300);
    for (let level = 0; level < depth; level++) {
      const parts = this.lists(forms[level % forms.length], bytes / depth).split('@');
      if (text.length * (parts.length - 1) > bytes) {
        break;
      }
      text = parts.join(text);
    }
    return text;
  }

  private expression(bytes: number): string {
    return this.nest('a', expressions, wideExpressions, bytes);
  }

  private query(bytes: number): string {
    const { random } = this;
    const source = random.chance(0.2)
      ? `SELECT ${this.expression(bytes / 4)} AS a FROM big.small`
      : random.pick(sources);
    const query = this.nest(source, queries, wideQueries, bytes / 2);
    return random.chance(0.2) ? `SELECT * FROM (${query}) q WHERE ${this.expression(bytes / 4)} > 0` : query;
  }

  // Expands one of the templates in `forms`. Most statements are kept short, because the server parses and binds only
  // short ones on an event loop.
  private statement(forms: string[]): string {
    const bytes = this.random.chance(0.8) ? Math.min(30_000, this.maxBytes) : this.maxBytes;
    return this.lists(this.random.pick(forms), bytes)
      .replace('{query}', () => this.query(bytes))
      .replace('{expression}', () => this.expression(bytes));
  }

  read(): string {
    return this.statement(reads);
  }
  write(): string {
    return this.statement(writes);
  }
  /** Returns SQL for the HTTP endpoint or a simple Query message. It may contain several statements. */
  request(): string {
    return this.statement([...reads, ...writes, ...requests]);
  }
  /** Returns SQL that only the PostgreSQL protocol accepts. */
  sessionStatement(): string {
    return this.statement(sessionStatements);
  }
}
