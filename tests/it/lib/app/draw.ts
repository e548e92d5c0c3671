// Generates the common parts of statements on a random schema: existing values, conditions and sort orders. Conditions
// and orders are data structures, so that plain SQL and each ORM can express them in their own syntax.
import type { Random } from '../random.js';
import {
  columnOf,
  refsOf,
  type Column,
  type Relation,
  type Role,
  type Schema,
  type Table,
  type Value,
} from './schema.js';

export type Parameter = Value | null | Value[];
export interface Statement {
  kind: string;
  sql: string; // SQL with the parameters $1, $2 and so on
  values: Parameter[];
}
export interface Condition {
  column: Column;
  op: '=' | '<>' | '<' | '>=' | 'between' | 'in' | 'null' | 'not null' | 'begins' | 'contains' | 'contains any case';
  values: Value[];
}
export interface SortKey {
  column: Column;
  desc: boolean;
}

export function asText(v: Parameter): string | null {
  if (v === null) {
    return null;
  }
  return Array.isArray(v) ? `{${v.map((e) => `"${e}"`).join(',')}}` : String(v);
}
export function asLiteral(v: Parameter): string {
  if (v === null) {
    return 'NULL';
  }
  return typeof v === 'number' || typeof v === 'boolean' ? String(v) : `'${asText(v)}'`;
}
export const withLiterals = (s: Statement) => s.sql.replace(/\$(\d+)/g, (_, n) => asLiteral(s.values[n - 1]));

/** Returns a placeholder that embeds a parameter value in SQL text, until numbered() replaces it with $n. */
export const param = (v: Parameter) => `«${JSON.stringify(v)}»`;
export function numbered(kind: string, text: string): Statement {
  const values: Parameter[] = [];
  const sql = text.replace(/\s*\n\s*/g, ' ').replace(/«(.*?)»/g, (_, v) => `$${values.push(JSON.parse(v))}`);
  return { kind, sql, values };
}

export const likePattern = ({ op, values }: Condition) => `${op === 'begins' ? '' : '%'}${values[0]}%`;

/**
 * Picks random tables, columns, values and conditions from a schema. Apart from the values, the choices do not depend
 * on the number of rows.
 */
export class Draw {
  constructor(
    readonly r: Random,
    readonly schema: Schema,
  ) {}

  /** Returns a random table, most often the largest one. */
  table(): Table {
    const { children, parents, details, tables } = this.schema;
    return this.r.pick([children, children, children, children, parents, details, ...tables]);
  }
  relation(): Relation {
    const { relations, children, parents } = this.schema;
    const main = relations.find((x) => x.child === children && x.parent === parents)!;
    return this.r.chance(0.35) ? main : this.r.pick(relations);
  }
  column(t: Table, ...roles: Role[]): Column {
    const role = this.r.pick(roles);
    const some = t.columns.filter((c) => c.role === role);
    return this.r.pick(some.length > 0 ? some : t.key);
  }
  /** Returns a random subset of the columns that always includes the key. */
  columns(t: Table): Column[] {
    const share = this.r.pick([0.2, 0.5, 1]);
    return t.columns.filter((c) => this.r.chance(share) || t.key.includes(c));
  }
  row(t: Table): number {
    return this.r.int(t.rows);
  }
  /** Returns the column's value in `row`, or in the next row in which it is not NULL. */
  valueAt(c: Column, row: number): Value {
    for (; ; row++) {
      const value = c.value(row);
      if (value !== null) {
        return value;
      }
    }
  }
  /**
   * Returns a value with the frequency that it has in the table. For a reference column, half of the values are instead
   * drawn uniformly from the referenced table.
   */
  value(t: Table, c: Column): Value {
    return c.to && this.r.chance(0.5) ? this.value(c.to, c.to.key[0]) : this.valueAt(c, this.row(t));
  }
  values(t: Table, c: Column, n = this.r.pick([2, 5, 20, 50])): Value[] {
    return Array.from({ length: n }, () => this.value(t, c));
  }
  limit(): number {
    return this.r.pick([1, 5, 10, 20, 20, 25, 50, 100]);
  }

  /** Returns a range condition that matches between 0.1% and 90% of the rows. */
  range(t: Table, column: Column): Condition {
    const width = Math.ceil(t.rows * this.r.pick([0.001, 0.01, 0.1, 0.9]));
    const op = this.r.pick(['<', '>=', '>=', 'between'] as const);
    const from = this.r.int(t.rows - width);
    const rows = { '<': [width], '>=': [t.rows - width], between: [from, from + width] }[op];
    const values = rows.map((row) => this.valueAt(column, row));
    return { column, op, values: values[0] > values[1] ? values.toReversed() : values };
  }
  search(t: Table): Condition {
    const column = this.column(t, 'body', 'body', 'label');
    const op = this.r.pick(['begins', 'contains', 'contains any case'] as const);
    const words = String(this.value(t, column)).split(' ');
    const word = op === 'begins' ? words[0] : this.r.pick(words);
    return { column, op, values: [this.r.chance(0.15) ? 'nowhere' : word.slice(0, this.r.pick([4, 6, 20]))] };
  }
  /** Returns a selective condition, which matches the children of one or several parents, or individual rows. */
  anchor(t: Table): Condition {
    const column =
      refsOf(t).length > 0 && this.r.chance(0.75) ? this.r.pick(refsOf(t)) : this.column(t, 'key', 'key', 'label');
    const many = this.r.chance(0.2);
    return { column, op: many ? 'in' : '=', values: this.values(t, column, many ? undefined : 1) };
  }
  /** Returns a condition that may match any fraction of the rows. */
  filter(t: Table): Condition {
    const r = this.r;
    const column = this.column(
      t,
      'category',
      'category',
      'category',
      'time',
      'time',
      'gone',
      'flag',
      'amount',
      'price',
    );
    switch (column.role) {
      case 'category': {
        const op = r.pick(['=', '=', '=', '<>', 'in'] as const);
        const rare = r.chance(0.1) ? ['void'] : undefined;
        return { column, op, values: op === 'in' ? this.values(t, column, 3) : (rare ?? [this.value(t, column)]) };
      }
      case 'gone':
        return { column, op: r.pick(['null', 'null', 'not null'] as const), values: [] };
      case 'flag':
        return { column, op: '=', values: [r.chance(0.5)] };
      default:
        return r.chance(0.15) ? { column, op: '=', values: [this.value(t, column)] } : this.range(t, column);
    }
  }
  filters(t: Table, most = 2): Condition[] {
    return Array.from({ length: this.r.int(most + 1) }, () => this.filter(t));
  }
  /** Returns conditions that are typical for a list in a user interface. */
  conditions(t: Table): Condition[] {
    return [...(this.r.chance(0.5) ? [this.anchor(t)] : []), ...this.filters(t)];
  }

  /**
   * Returns a sort order without ties, so that a query has one correct result. It may start with the columns of an
   * index.
   */
  order(t: Table, columns?: Column[]): SortKey[] {
    const r = this.r;
    columns ??= r.chance(0.25)
      ? r.pick([t.key, ...t.indexes]).slice(r.int(2), r.range(2, 3))
      : [this.column(t, 'time', 'time', 'time', 'time', 'key', 'key', 'amount', 'price', 'label', 'gone')];
    const all = [...new Set([...columns, ...t.key])];
    const [desc, mixed] = [r.chance(0.7), r.chance(0.15)];
    return all
      .slice(0, all.findIndex((c) => c.unique) + 1 || all.length)
      .map((column, i) => ({ column, desc: desc !== (mixed && i > 0) }));
  }
  newest(t: Table): SortKey[] {
    return this.order(t, [this.r.chance(0.7) ? columnOf(t, 'time') : t.key[0]]);
  }
}
