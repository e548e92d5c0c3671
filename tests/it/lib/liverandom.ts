// Generates random schemas, statements and subscriptions for the live query oracle test. Values come from small pools,
// so that filters match, groups form, keys are reused and some updates change nothing.
import type { KeyMode } from './copy.js';
import type { Random } from './random.js';

export interface Column {
  name: string;
  type: string;
}
export interface Table {
  name: string; // table name, qualified with its namespace
  kind: 'USER' | 'SHARED' | 'STREAM';
  columns: Column[]; // columns that statements write; the first is `id`
  key: string[]; // primary key columns; empty if the table has no primary key
  added: string[]; // columns added by ALTER TABLE, which queries read only through *
}
export interface View {
  name: string;
  over: Table[];
  columns: Column[];
}

// The kinds of live queries whose results the server materializes. The only other kind, `plain`, is tracked row by row.
export const materializedKinds = [
  'expression',
  'top',
  'search',
  'aggregate',
  'group',
  'distinct',
  'join',
  'subquery',
  'union',
  'view',
] as const;
export type Kind = 'plain' | (typeof materializedKinds)[number];

export interface Query {
  kind: Kind;
  sql: string;
  check: string; // SELECT that returns the same rows; for a plain query, it also returns _seq
  mode: KeyMode;
  over: Table[];
}

const pools: Record<string, string[]> = {
  INT: ['0', '1', '2', '3', '4', '5', '-1', '100'],
  SMALLINT: ['0', '1', '2', '3'],
  BIGINT: ['0', '1', '2', '9007199254740993', '-9007199254740993'],
  TEXT: ["'x1'", "'x2'", "'y1'", "'Y2'", "''", "'%'", "'it''s'", 'CURRENT_USER()', `'"\\ü\t\n'`],
  DOUBLE: ['0', '0.25', '-1.5', '2.75', '1e300'],
  BOOLEAN: ['TRUE', 'FALSE'],
  TIMESTAMP: ["'2026-01-01 12:00:00'", "'2026-01-02 00:00:00.000001'", "'2026-01-03 23:59:59'"],
  DATE: ["'2026-01-01'", "'2026-01-02'", "'1969-12-31'"],
  TIME: ["'00:00:00'", "'12:30:00.5'"],
  'DECIMAL(10, 2)': ['0', '1.50', '-2.25', '99999999.99'],
  UUID: ["'11111111-1111-4111-8111-111111111111'", "'22222222-2222-4222-8222-222222222222'"],
  INET: ["'10.0.0.1'", "'10.0.0.0/8'", "'::1'"],
  JSON: [`'{"a": 1}'`, `'{"a": 2, "b": [1, null, "x"]}'`, `'null'`],
  BYTES: ["X'00FF'", "X''"],
  'EMBEDDING(2)': ["'[1, 0]'", "'[0, 1]'", "'[0.5, 0.25]'", "'[-1, 0.125]'", "'[0, 0]'"],
};
const searches = ["'x1'", "'x2 or y1'", "'-x1'", "'x*'", "'it -x1'"]; // text search queries
const ordered = ['INT', 'SMALLINT', 'BIGINT', 'TEXT', 'BOOLEAN', 'TIMESTAMP', 'DATE', 'DECIMAL(10, 2)', 'INET']; // `ordered` lists the types that support GROUP BY and ORDER BY
const summed = ['INT', 'SMALLINT', 'DECIMAL(10, 2)'];
const ids = 24; // exclusive upper bound of the row IDs

export class Generator {
  readonly tables: Table[] = [];
  readonly views: View[] = [];
  private made = 0;
  constructor(
    readonly random: Random,
    readonly namespace: string,
  ) {}

  // ---- schemas ----

  schema(): string[] {
    const r = this.random;
    const each: Table['kind'][] = ['USER', 'USER', 'SHARED', 'SHARED', r.chance(0.5) ? 'USER' : 'SHARED', 'STREAM'];
    for (const [i, kind] of each.entries()) {
      const types = Object.keys(pools);
      const columns = [
        { name: 'id', type: 'BIGINT' },
        { name: 'a', type: 'INT' },
        { name: 'b', type: 'TEXT' },
      ];
      for (let c = r.int(5); c > 0; c--) {
        columns.push({ name: `c${c}`, type: r.pick(types) });
      }
      // Table 1 has no key, and one USER and one SHARED table have a single-column key. The other keys are random,
      // except that STREAM tables have none.
      let key: string[];
      if (kind === 'STREAM' || i === 1) {
        key = [];
      } else if (i === 0 || i === 2) {
        key = ['id'];
      } else {
        key = r.pick([['id'], ['id', 'part'], ['part', 'id'], []]);
      }
      if (key.length > 1) {
        columns.push({ name: 'part', type: r.pick(['SMALLINT', 'TEXT']) });
      }
      this.tables.push({ name: `${this.namespace}.t${i}`, kind, columns, key, added: [] });
    }
    return [...this.tables.map((t) => this.create(t)), ...this.makeViews()];
  }
  private create(t: Table): string {
    const parts = t.columns.map(
      (c) => `${c.name} ${c.type}${c.name === 'a' && this.random.chance(0.3) ? ' DEFAULT 3' : ''}`,
    );
    if (t.key.length > 0) {
      parts.push(`PRIMARY KEY (${t.key.join(', ')})`);
    }
    const more = t.kind === 'STREAM' ? `, TTL_SECONDS = 86400, MAX_BUFFER = ${this.random.pick([30, 10_000])}` : '';
    return `CREATE TABLE ${t.name} (${parts.join(', ')}) WITH (TYPE = '${t.kind}'${more})`;
  }
  private makeViews(): string[] {
    const [first, second] = [this.random.pick(this.tables), this.random.pick(this.tables)];
    this.views.push({ name: `${this.namespace}.v0`, over: [first], columns: first.columns.slice(0, 3) });
    this.views.push({
      name: `${this.namespace}.v1`,
      over: [second],
      columns: [
        { name: 'a', type: 'INT' },
        { name: 'n', type: 'BIGINT' },
      ],
    });
    return [
      `CREATE VIEW ${this.views[0].name} AS SELECT id, a, b FROM ${first.name} WHERE ${this.predicate(first)}`,
      `CREATE VIEW ${this.views[1].name} AS SELECT a, count(*) AS n FROM ${second.name} GROUP BY a`,
    ];
  }
  alter(t: Table): string {
    const r = this.random;
    const name = `x${this.made++}`;
    const old = t.added.length > 0 && r.chance(0.6) ? t.added.splice(r.int(t.added.length), 1)[0] : undefined;
    if (old !== undefined && r.chance(0.5)) {
      return `ALTER TABLE ${t.name} DROP COLUMN ${old}`;
    }
    t.added.push(name);
    return (
      `ALTER TABLE ${t.name} ` +
      (old ? `RENAME COLUMN ${old} TO ${name}` : `ADD COLUMN ${name} INT${r.pick(['', ' DEFAULT 7'])}`)
    );
  }

  // ---- values and conditions ----

  private value(c: Column, writes: boolean): string {
    const r = this.random;
    if (c.name === 'id') {
      return String(r.int(ids));
    }
    if (writes && c.name !== 'part' && r.chance(0.12)) {
      return 'NULL';
    }
    return r.pick(pools[c.type]);
  }
  private test(c: Column, name: string): string {
    const r = this.random;
    const v = () => this.value(c, false);
    const any = [`${name} IS NULL`, `${name} IS NOT NULL`];
    if (c.type === 'JSON') {
      return r.pick([...any, `${name} ->> 'a' = '1'`]);
    }
    if (c.type === 'EMBEDDING(2)') {
      return r.pick([...any, `${name} <=> ${v()} < 0.5`, `${name} <-> ${v()} > 1`]);
    }
    any.push(`${name} = ${v()}`, `${name} = ${v()}`, `${name} <> ${v()}`, `${name} IS NOT DISTINCT FROM ${v()}`);
    any.push(
      `${name} > ${v()}`,
      `${name} <= ${v()}`,
      `${name} IN (${v()}, ${v()})`,
      `${name} BETWEEN ${v()} AND ${v()}`,
      `${name} NOT IN (${v()}, NULL)`,
    );
    if (c.type === 'INT') {
      any.push(`${name} + 1 > ${v()}`, `coalesce(${name}, 9) = 9`, `${name} % 3 = 0`);
    }
    if (c.type === 'TEXT') {
      any.push(
        `${name} @@ ${r.pick(searches)}`,
        `${name} LIKE 'x%'`,
        `${name} ILIKE 'Y_'`,
        `lower(${name}) = 'y2'`,
        `length(${name}) < 3`,
      );
    }
    return r.pick(any);
  }
  predicate(t: { columns: Column[] }, alias = ''): string {
    const r = this.random;
    const one = () => {
      const c = r.chance(0.25) ? t.columns[0] : r.pick(t.columns);
      return this.test(c, alias + c.name);
    };
    const dice = r.next();
    if (dice < 0.6) {
      return one();
    }
    if (dice < 0.75) {
      return `${one()} AND ${one()}`;
    }
    return dice < 0.9 ? `(${one()} OR ${one()})` : `NOT (${one()})`;
  }
  private where(t: { columns: Column[] }, alias = ''): string {
    return this.random.chance(0.7) ? ` WHERE ${this.predicate(t, alias)}` : '';
  }

  // ---- statements ----

  private rowValues(t: Table): string {
    return `(${t.columns.map((c) => this.value(c, true)).join(', ')})`;
  }
  private insert(t: Table): string {
    const r = this.random;
    const rows = new Map<string, string>();
    for (let n = r.chance(0.8) ? 1 : r.range(2, 6); n > 0; n--) {
      const values = this.rowValues(t);
      rows.set(t.key.length > 0 ? values.slice(0, values.indexOf(',')) : String(n), values);
    }
    const into =
      `INSERT INTO ${t.name} AS t (${t.columns.map((c) => c.name).join(', ')}) VALUES ` +
      `${[...rows.values()].join(', ')}`;
    const dice = r.next();
    if (t.key.length === 0 || dice < 0.15) {
      return into; // A plain INSERT may hit a duplicate key, in which case the whole statement has no effect.
    }
    if (dice < 0.3) {
      return `${into} ON CONFLICT DO NOTHING`;
    }
    const set = t.columns
      .filter((c) => !t.key.includes(c.name) && r.chance(0.5))
      .map((c) => `${c.name} = EXCLUDED.${c.name}`);
    const what = set.length > 0 ? set.join(', ') : 'a = EXCLUDED.a';
    return `${into} ON CONFLICT (${t.key.join(', ')}) DO UPDATE SET ${what}${r.chance(0.2) ? ' WHERE t.a > 1' : ''}`;
  }
  private target(t: Table): string {
    if (this.random.chance(0.75)) {
      return `id = ${this.random.int(ids)}`;
    }
    return this.random.chance(0.1) ? 'TRUE' : `id < 12 AND ${this.predicate(t)}`;
  }
  private update(t: Table): string {
    const r = this.random;
    const free = t.columns.filter((c) => !t.key.includes(c.name) && (c.name !== 'id' || r.chance(0.1)));
    const chosen = free.filter(() => r.chance(0.4));
    const set = (chosen.length > 0 ? chosen : [free[0]]).map((c) => {
      if (r.chance(0.15)) {
        return `${c.name} = ${c.name}`;
      }
      if (c.type === 'INT' && r.chance(0.2)) {
        return `${c.name} = (${c.name} + 1) % 10`;
      }
      return `${c.name} = ${this.value(c, true)}`;
    });
    return `UPDATE ${t.name} SET ${set.join(', ')} WHERE ${this.target(t)}`;
  }
  // Returns a write whose rows are selected by a join or a subquery, or a TRUNCATE.
  private byQuery(t: Table): string {
    const r = this.random;
    const names = t.columns.map((c) => c.name).join(', ');
    return r.pick([
      () => `UPDATE ${t.name} AS x SET a = y.a FROM ${t.name} AS y WHERE y.id = x.id + 1 AND x.id = ${r.int(ids)}`,
      () => `DELETE FROM ${t.name} WHERE id IN (SELECT id FROM ${t.name} WHERE a = ${r.int(6)} AND id > 15)`,
      () => `DELETE FROM ${t.name} AS x USING ${t.name} AS y WHERE y.id = x.id + 1 AND y.a = ${r.int(6)}`,
      () =>
        `INSERT INTO ${t.name} (${names}) SELECT ${names.replace('id', 'id + 12')} FROM ${t.name} WHERE id < 12 ` +
        `AND a = ${r.int(6)}${t.key.length > 0 ? ' ON CONFLICT DO NOTHING' : ''}`,
      () => `TRUNCATE ${t.name}`,
    ])();
  }
  private statement(t: Table): string {
    const dice = this.random.next();
    if (t.kind === 'STREAM') {
      return dice < 0.65 ? this.insert(t) : `DELETE FROM ${t.name} WHERE ${this.target(t)}`;
    }
    if (dice < 0.45) {
      return this.insert(t);
    }
    if (dice < 0.8) {
      return this.update(t);
    }
    return dice < 0.99 ? `DELETE FROM ${t.name} WHERE ${this.target(t)}` : this.byQuery(t);
  }
  // Returns the statements of one request: `n` writes, some of which are wrapped in transactions.
  request(n: number): string[] {
    const r = this.random;
    const stored = this.tables.filter((t) => t.kind !== 'STREAM'); // STREAM tables cannot be written in a transaction.
    const all: string[] = [];
    while (n > 0) {
      const together = r.chance(0.12) ? Math.min(n, r.range(2, 5)) : 1;
      const some = Array.from({ length: together }, () => this.statement(r.pick(together > 1 ? stored : this.tables)));
      all.push(...(together > 1 ? ['BEGIN', ...some, r.pick(['COMMIT', 'COMMIT', 'ROLLBACK'])] : some));
      n -= together;
    }
    return all;
  }

  // Returns statements that send megabytes of changes to every subscriber of the table, which is more than the server
  // buffers for a slow reader.
  flood(t: Table): string[] {
    const wide = `UPDATE ${t.name} SET b = repeat('wide ', 4000) WHERE id < 12`;
    const again = `UPDATE ${t.name} SET a = (coalesce(a, 0) + 1) % 10 WHERE id < 12`;
    return [wide, ...Array.from({ length: 25 }, () => again), `UPDATE ${t.name} SET b = 'x1' WHERE length(b) > 100`];
  }

  // ---- subscriptions ----

  private plain(t: Table): Query {
    const r = this.random;
    const where = this.where(t);
    const list = t.columns.filter(() => r.chance(0.5)).map((c) => c.name);
    const whole = list.length === 0 || r.chance(0.4);
    const keyed = t.key.length > 0 && (whole || t.key.every((k) => list.includes(k)));
    const columns = whole ? '*' : list.join(', ');
    return {
      kind: 'plain',
      sql: `SELECT ${columns} FROM ${t.name}${where}`,
      check: `SELECT ${whole ? '*' : `${columns}, _seq`} FROM ${t.name}${where}`,
      mode: keyed ? 'pk' : '_seq',
      over: [t],
    };
  }
  private groupable(t: { columns: Column[] }): Column {
    return this.random.pick(t.columns.filter((c) => ordered.includes(c.type)));
  }
  private sums(t: Table): string {
    const r = this.random;
    const n = r.pick(t.columns.filter((c) => summed.includes(c.type))).name;
    const o = this.groupable(t);
    const extremes = o.type === 'BOOLEAN' ? [] : [`min(${o.name}) AS low`, `max(${o.name}) AS high`];
    return [
      'count(*) AS n',
      ...[`sum(${n}) AS total`, `count(${o.name}) AS some`, ...extremes].filter(() => r.chance(0.4)),
    ].join(', ');
  }
  private top(t: Table): string {
    const r = this.random;
    const all = r.chance(0.4);
    const columns = all
      ? '*'
      : [...new Set(['id', ...t.key, ...t.columns.filter(() => r.chance(0.4)).map((c) => c.name)])].join(', ');
    const by = `${this.groupable(t).name}${r.pick(['', ' DESC', ' NULLS FIRST'])}`;
    const rest = t.key.length > 0 ? t.key.join(', ') : '_seq';
    const limit = r.chance(0.9) ? ` LIMIT ${r.range(1, 12)}${r.chance(0.2) ? ` OFFSET ${r.range(1, 4)}` : ''}` : '';
    return `SELECT ${columns} FROM ${t.name}${this.where(t)} ORDER BY ${by}, ${rest}${limit}`;
  }
  private search(t: Table): string {
    const r = this.random;
    const words = `b @@ ${r.pick(searches)}`;
    const e = t.columns.find((c) => c.type === 'EMBEDDING(2)');
    const distance = e && `${e.name} <=> ${this.value(e, false)}`;
    const by = r.chance(0.3) || !distance ? undefined : r.pick([distance, `HYBRID(${words}, ${distance})`]);
    const order = [by ?? 'RANK() DESC', ...(t.key.length > 0 ? t.key : ['_seq'])].join(', ');
    return (
      `SELECT ${['id', 'b', ...t.key.filter((k) => k !== 'id')].join(', ')} FROM ${t.name}` +
      `${by ? this.where(t) : ` WHERE ${words}`} ORDER BY ${order} LIMIT ${r.range(1, 8)}`
    );
  }
  private join(t: Table, other: Table): string {
    const r = this.random;
    const on = r.chance(0.7) ? 'y.id = x.id' : 'y.a = x.a AND y.id < 5 AND x.id < 10';
    const where = r.chance(0.5) ? ` WHERE ${this.predicate(t, 'x.')}` : '';
    return (
      `SELECT x.id, x.b, y.a AS ya, y.b AS yb FROM ${t.name} x ${r.pick(['JOIN', 'LEFT JOIN'])} ${other.name}` +
      ` y ON ${on}${where}`
    );
  }
  private subquery(t: Table, other: Table): string {
    const inner = `SELECT 1 FROM ${other.name} y WHERE y.a = x.a AND ${this.predicate(other, 'y.')}`;
    return this.random.pick([
      () =>
        `SELECT x.id, x.a FROM ${t.name} x WHERE x.a IN (SELECT y.a FROM ${other.name} y WHERE ` +
        `${this.predicate(other, 'y.')})`,
      () => `SELECT x.id, x.a, x.b FROM ${t.name} x WHERE ${this.random.pick(['', 'NOT '])}EXISTS (${inner})`,
      () => `SELECT x.id, (SELECT count(*) FROM ${other.name} y WHERE y.id = x.id) AS n FROM ${t.name} x`,
      () => `WITH q AS (SELECT a, count(*) AS n FROM ${t.name} GROUP BY a) SELECT q.a, q.n FROM q WHERE q.n > 1`,
      () => `SELECT x.id, x.b, rank() OVER (PARTITION BY x.b ORDER BY x.a) AS place FROM ${t.name} x`,
      () =>
        `SELECT x.b, count(y.id) AS n, max(y.a) AS high FROM ${t.name} x LEFT JOIN ${other.name} y ON y.id = ` +
        'x.id GROUP BY x.b',
      () =>
        `SELECT DISTINCT v.n, x.a FROM ${this.views[1].name} v JOIN ${t.name} x ON x.a = v.a ` +
        'WHERE x.b <> CURRENT_USER()',
    ])();
  }
  private text(kind: Kind, t: Table, other: Table): string {
    const r = this.random;
    const group = this.groupable(t).name;
    switch (kind) {
      case 'expression':
        return (
          "SELECT id, a + 1 AS next, upper(b) AS loud, CASE WHEN a > 2 THEN 'much' ELSE 'little' END AS size " +
          `FROM ${t.name}${this.where(t)}`
        );
      case 'top':
        return this.top(t);
      case 'search':
        return this.search(t);
      case 'aggregate':
        return `SELECT ${this.sums(t)} FROM ${t.name}${this.where(t)}`;
      case 'group':
        return (
          `SELECT ${group}, ${this.sums(t)} FROM ${t.name}${this.where(t)} GROUP BY ${group}` +
          `${r.chance(0.3) ? ' HAVING count(*) > 1' : ''}`
        );
      case 'distinct':
        return `SELECT DISTINCT ${[...new Set([group, 'a'])].join(', ')} FROM ${t.name}${this.where(t)}`;
      case 'join':
        return this.join(t, other);
      case 'union':
        return (
          `SELECT id, a FROM ${t.name}${this.where(t)} ${r.pick(['UNION', 'UNION ALL', 'EXCEPT', 'INTERSECT'])}` +
          ` SELECT id, a FROM ${other.name}${this.where(other)}`
        );
      default:
        return this.subquery(t, other);
    }
  }
  query(kind: Kind): Query {
    const r = this.random;
    const t = r.pick(this.tables);
    if (kind === 'plain') {
      return this.plain(t);
    }
    let sql = this.text(kind, t, r.pick(this.tables));
    if (kind === 'view') {
      const view = r.pick(this.views);
      sql = `SELECT * FROM ${view.name}${this.where(view)}`;
    }
    const reads = (relation: { name: string }) => new RegExp(`${relation.name}\\b`).test(sql);
    const over = [...this.tables.filter(reads), ...this.views.filter(reads).flatMap((view) => view.over)];
    // A query with ORDER BY but no LIMIT is tracked row by row, so its messages include _seq.
    const plain = kind === 'top' && !/ LIMIT /.test(sql) && !sql.startsWith('SELECT *');
    return { kind, sql, check: plain ? sql.replace(' FROM ', ', _seq FROM ') : sql, mode: 'auto', over };
  }
}
