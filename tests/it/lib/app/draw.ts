// The parts that statements over a made-up schema have in common: values that exist, conditions and orders. Conditions
// and orders are data, so that plain SQL and each ORM can say them in its own way.
import type { Random } from '../random.js';
import { columnOf, refsOf, type Column, type Relation, type Role, type Schema, type Table, type Value }
  from './schema.js';

export type Parameter = Value | null | Value[];
export interface Statement {
  kind: string;
  sql: string; // with $1, $2 ...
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

export const asText = (v: Parameter) =>
  (v === null ? null : Array.isArray(v) ? `{${v.map((e) => `"${e}"`).join(',')}}` : String(v));
export const asLiteral = (v: Parameter) =>
  (v === null ? 'NULL' : typeof v === 'number' || typeof v === 'boolean' ? String(v) : `'${asText(v)}'`);
export const withLiterals = (s: Statement) => s.sql.replace(/\$(\d+)/g, (_, n) => asLiteral(s.values[n - 1]));

/** Stands for a parameter in a statement's text, until `numbered` has seen it. */
export const param = (v: Parameter) => `«${JSON.stringify(v)}»`;
export function numbered(kind: string, text: string): Statement {
  const values: Parameter[] = [];
  const sql = text.replace(/\s*\n\s*/g, ' ').replace(/«(.*?)»/g, (_, v) => `$${values.push(JSON.parse(v))}`);
  return { kind, sql, values };
}

export const likePattern = ({ op, values }: Condition) => `${op === 'begins' ? '' : '%'}${values[0]}%`;

/** What is drawn does not depend on the number of rows, but for the values. */
export class Draw {
  constructor(readonly r: Random, readonly schema: Schema) {}

  /** More often the large one. */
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
  /** Some columns, the key among them. */
  columns(t: Table): Column[] {
    const share = this.r.pick([0.2, 0.5, 1]);
    return t.columns.filter((c) => this.r.chance(share) || t.key.includes(c));
  }
  row(t: Table): number {
    return this.r.int(t.rows);
  }
  /** That of a row, or of the next one in which it is not NULL. */
  valueAt(c: Column, row: number): Value {
    for (;; row++) {
      const value = c.value(row);
      if (value !== null) {
        return value;
      }
    }
  }
  /** As often as rows have it; a ref may also point at any row alike. */
  value(t: Table, c: Column): Value {
    return c.to && this.r.chance(0.5) ? this.value(c.to, c.to.key[0]) : this.valueAt(c, this.row(t));
  }
  values(t: Table, c: Column, n = this.r.pick([2, 5, 20, 50])): Value[] {
    return Array.from({ length: n }, () => this.value(t, c));
  }
  limit(): number {
    return this.r.pick([1, 5, 10, 20, 20, 25, 50, 100]);
  }

  /** A range that is narrow, wide or nearly everything. */
  range(t: Table, column: Column): Condition {
    const width = Math.ceil(t.rows * this.r.pick([0.001, 0.01, 0.1, 0.9]));
    const op = this.r.pick(['<', '>=', '>=', 'between'] as const);
    const from = this.r.int(t.rows - width);
    const rows = op === '<' ? [width] : op === '>=' ? [t.rows - width] : [from, from + width];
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
  /** What leaves few rows: those of one parent or of some, or single ones. */
  anchor(t: Table): Condition {
    const column = refsOf(t).length > 0 && this.r.chance(0.75) ? this.r.pick(refsOf(t)) :
      this.column(t, 'key', 'key', 'label');
    const many = this.r.chance(0.2);
    return { column, op: many ? 'in' : '=', values: this.values(t, column, many ? undefined : 1) };
  }
  /** What may leave any share of the rows. */
  filter(t: Table): Condition {
    const r = this.r;
    const column =
      this.column(t, 'category', 'category', 'category', 'time', 'time', 'gone', 'flag', 'amount', 'price');
    switch (column.role) {
      case 'category': {
        const op = r.pick(['=', '=', '=', '<>', 'in'] as const);
        const rare = r.chance(0.1) ? ['void'] : undefined;
        return { column, op, values: op === 'in' ? this.values(t, column, 3) : rare ?? [this.value(t, column)] };
      }
      case 'gone': return { column, op: r.pick(['null', 'null', 'not null'] as const), values: [] };
      case 'flag': return { column, op: '=', values: [r.chance(0.5)] };
      default: return r.chance(0.15) ? { column, op: '=', values: [this.value(t, column)] } : this.range(t, column);
    }
  }
  filters(t: Table, most = 2): Condition[] {
    return Array.from({ length: this.r.int(most + 1) }, () => this.filter(t));
  }
  /** Those of a list on a screen. */
  conditions(t: Table): Condition[] {
    return [...(this.r.chance(0.5) ? [this.anchor(t)] : []), ...this.filters(t)];
  }

  /** No two rows are equal in it, so that there is one right answer. It may begin like an index. */
  order(t: Table, columns?: Column[]): SortKey[] {
    const r = this.r;
    columns ??= r.chance(0.25) ? r.pick([t.key, ...t.indexes]).slice(r.int(2), r.range(2, 3)) :
      [this.column(t, 'time', 'time', 'time', 'time', 'key', 'key', 'amount', 'price', 'label', 'gone')];
    const all = [...new Set([...columns, ...t.key])];
    const [desc, mixed] = [r.chance(0.7), r.chance(0.15)];
    return all.slice(0, all.findIndex((c) => c.unique) + 1 || all.length)
      .map((column, i) => ({ column, desc: desc !== (mixed && i > 0) }));
  }
  newest(t: Table): SortKey[] {
    return this.order(t, [this.r.chance(0.7) ? columnOf(t, 'time') : t.key[0]]);
  }
}
