// Generates random SELECTs with joins, derived tables, WITH, views and subqueries, on small tables with NULLs and
// duplicate values. No query can fail, and an ORDER BY before a LIMIT has no ties, so each has exactly one correct
// result.
import type { Random } from './random.js';

export function joinTables(r: Random): string[] {
  const value = () => (r.chance(0.15) ? 'NULL' : r.int(8));
  const rows = (n: number, key: (i: number) => string) =>
    Array.from({ length: n }, (_, i) => `(${key(i)}, ${value()}, ${value()})`).join(', ');
  return [
    'CREATE NAMESPACE j',
    "CREATE TABLE j.a (id INT PRIMARY KEY, k INT, v INT) WITH (TYPE='USER')",
    "CREATE TABLE j.b (id BIGINT PRIMARY KEY, k INT, v INT) WITH (TYPE='SHARED')",
    "CREATE TABLE j.c (id INT, k INT, n INT, v INT, PRIMARY KEY (id, k)) WITH (TYPE='USER')",
    "CREATE TABLE j.e (id INT PRIMARY KEY, k INT, v INT) WITH (TYPE='USER')",
    'CREATE INDEX a_k ON j.a (k)',
    'CREATE INDEX b_kv ON j.b (k, v)',
    'CREATE VIEW j.small AS SELECT id, k, v + 1 AS v FROM j.b WHERE v < 6',
    'CREATE VIEW j.counts AS SELECT k AS id, COUNT(*) AS k, MAX(v) AS v FROM j.a GROUP BY k',
    `INSERT INTO j.a VALUES ${rows(9, String)}`,
    `INSERT INTO j.b VALUES ${rows(14, String)}`,
    `INSERT INTO j.c VALUES ${rows(12, (i) => `${i % 5}, ${i % 3}`)}`,
  ];
}

const relations = [
  'j.a',
  'j.a',
  'j.a',
  'j.b',
  'j.b',
  'j.b',
  'j.c',
  'j.c',
  'j.e',
  'j.small',
  'j.counts',
  '(SELECT * FROM (VALUES (1, 2, NULL), (2, 2, 5), (7, NULL, 1)) list(id, k, v))',
];

// Generates the queries. Every relation has the columns id, k and v. The string array parameters, such as `own` and
// `outer`, list the aliases that are in scope.
export class JoinGenerator {
  private aliases = 0;
  private withs: string[] = [];
  constructor(private readonly r: Random) {}

  private column(names: string[]): string {
    return `${this.r.pick(names)}.${this.r.pick(['id', 'k', 'v'])}`;
  }
  private value(own: string[], outer: string[], depth: number): string {
    const r = this.r;
    const column = () => this.column(outer.length > 0 && r.chance(0.1) ? outer : own);
    if (depth > 0 && r.chance(0.2)) {
      return this.scalar(own, depth - 1);
    }
    return r.chance(0.8) ? column() : r.pick([`COALESCE(${column()}, 3)`, `(${column()} + ${column()})`, '(1 + 1)']);
  }
  private scalar(outer: string[], depth: number): string {
    const { text, own } = this.source(outer, depth);
    const column = this.column(own);
    return this.r.chance(0.5)
      ? `(SELECT ${this.r.pick(['COUNT', 'MIN', 'MAX'])}(${column}) ${text})`
      : `(SELECT ${column} ${text} ORDER BY 1${this.r.pick(['', ' DESC'])} LIMIT 1)`;
  }
  private condition(own: string[], outer: string[], depth: number): string {
    const r = this.r;
    const column = this.column(own);
    if (depth > 0 && r.chance(0.4)) {
      const inner = this.source(r.chance(0.5) ? own : [], depth - 1);
      const list = `(SELECT ${this.column(inner.own)} ${inner.text}${r.chance(0.15) ? ' ORDER BY 1 LIMIT 3' : ''})`;
      return r.pick([
        `EXISTS ${list}`,
        `EXISTS (SELECT * ${inner.text})`,
        `NOT EXISTS ${list}`,
        `${column} IN ${list}`,
        `${column} IN ${list}`,
        `${column} NOT IN ${list}`,
        `${column} < ANY ${list}`,
        `${column} >= ALL ${list}`,
      ]);
    }
    return r.pick([
      () => `${column} = ${r.int(8)}`,
      () => `${column} ${r.pick(['<', '>=', '<>'])} ${r.int(8)}`,
      () => `${column} ${r.pick(['=', '<=', '<>'])} ${this.value(own, outer, depth)}`,
      () => `${column} IS ${r.pick(['', 'NOT '])}NULL`,
      () => `${column} IN (${Array.from({ length: r.pick([2, 9]) }, () => r.int(12)).join(', ')})`,
      () => `(${this.condition(own, outer, depth)} OR ${this.condition(own, outer, 0)})`,
      () => `COALESCE(${column}, 0) < 4`,
    ])();
  }
  private relation(lateral: string[], depth: number): { text: string; own: string[] } {
    const r = this.r;
    const alias = `t${this.aliases++}`;
    const isLateral = lateral.length > 0 && r.chance(0.5);
    const source =
      depth > 0 && r.chance(0.3)
        ? `${isLateral ? 'LATERAL ' : ''}(${this.query(isLateral ? lateral : [], depth - 1)})`
        : (this.withs.pop() ?? r.pick(relations));
    return { text: `${source} ${alias}`, own: [alias] };
  }
  private joins(n: number, depth: number): { text: string; own: string[] } {
    const r = this.r;
    let { text, own } = this.relation([], depth);
    for (let i = 1; i < n; i++) {
      const kind = r.pick(['JOIN', 'JOIN', 'LEFT JOIN', 'LEFT JOIN', 'RIGHT JOIN']);
      const nested = i + 1 < n && r.chance(0.3);
      const lateral = kind === 'RIGHT JOIN' ? [] : own;
      const next = nested ? this.joins(2, 0) : this.relation(lateral, depth);
      const all = [...own, ...next.own];
      let on = 'TRUE';
      if (!next.text.startsWith('LATERAL')) {
        on = `${this.column(own)} ${r.chance(0.9) ? '=' : '<'} ${this.column(next.own)}`;
        on += r.chance(0.3) ? ` AND ${this.condition(all, [], 0)}` : '';
      }
      text += ` ${kind} ${nested ? `(${next.text})` : next.text} ON ${on}`;
      own = all;
    }
    return { text, own };
  }
  // Returns the FROM and WHERE clauses of a query over `n` relations, and the aliases that they define.
  private source(outer: string[], depth: number, n = this.r.pick([1, 1, 2])): { text: string; own: string[] } {
    const { text, own } = this.joins(n, depth);
    const conditions = Array.from({ length: this.r.int(3) }, () => this.condition(own, outer, depth));
    if (outer.length > 0 && this.r.chance(0.85)) {
      conditions.push(`${this.column(own)} = ${this.column(outer)}`);
    }
    return { text: `FROM ${text}${conditions.length > 0 ? ` WHERE ${conditions.join(' AND ')}` : ''}`, own };
  }
  private order(limit: number): string {
    const r = this.r;
    const first = r.range(1, 3);
    const keys = [0, 1, 2].map((i) => `${((first + i) % 3) + 1}${r.pick(['', '', ' DESC'])}`);
    const offset = r.chance(0.3) ? ` OFFSET ${r.int(3)}` : '';
    return ` ORDER BY ${keys.join(', ')}${r.chance(limit) ? ` LIMIT ${r.range(1, 6)}${offset}` : ''}`;
  }
  private query(outer: string[], depth: number, n?: number): string {
    const r = this.r;
    const { text, own } = this.source(outer, depth, n);
    const [x, y] = [this.column(own), this.column(own)];
    const values = () => ['id', 'k', 'v'].map((name) => `${this.value(own, outer, depth)} AS ${name}`).join(', ');
    const select = r.pick([
      () => `${values()} ${text} ${r.pick(['INTERSECT', 'EXCEPT'])} ${r.pick(['', 'ALL '])}
        SELECT ${r.pick(['id', 'k'])}, k, v FROM ${r.pick(relations)} u`,
      () => `${x} AS id, 1 AS k, 2 AS v ${text} ${r.pick(['INTERSECT', 'EXCEPT'])} ${r.pick(['', 'ALL '])}
        SELECT k, 1, 2 FROM (${this.query(outer, 0)}) u`,
      () => `${values()} ${text} UNION ${r.pick(['', 'ALL '])}SELECT * FROM (${this.query(outer, 0)}) u`,
      () => `${values()} ${text}`,
      () => `${values()} ${text}`,
      () => `${values()} ${text}`,
      () => `DISTINCT ${x} AS id, ${y} AS k, 1 AS v ${text}`,
      () => `${x} AS id, COUNT(*) AS k, MAX(${y}) AS v ${text} GROUP BY ${x}`,
      () => `MIN(${x}) AS id, COUNT(${x}) AS k, MAX(${y}) AS v ${text}`,
    ])();
    if (n !== undefined) {
      return `SELECT ${select}${this.order(0.4)}`;
    }
    return `SELECT ${select}${r.chance(0.3) ? this.order(0.7) : ''}`;
  }
  statement(): string {
    this.aliases = 0;
    this.withs = [];
    const step = () => `SELECT t.id, t.k, w.v + 1 FROM ${this.r.pick(['j.b', 'j.small'])} t, w
      WHERE ${this.r.pick(['t.id = w.k', 't.k = w.id'])} AND w.v < 3`;
    const recursive = () => `WITH RECURSIVE w AS (SELECT id, k, 0 AS v FROM j.b WHERE v <= ${this.r.int(4)}
      UNION ${this.r.pick(['', 'ALL'])} ${step()}) `;
    let head = '';
    if (!this.r.chance(0.8)) {
      head = this.r.chance(0.6) ? `WITH w AS (${this.query([], 0)}) ` : recursive();
    }
    this.withs = head === '' ? [] : this.r.pick([['w'], ['w', 'w', 'w']]);
    return head + this.query([], this.r.pick([1, 1, 2]), this.r.range(1, 3));
  }
}
