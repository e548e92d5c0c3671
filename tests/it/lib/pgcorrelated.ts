// Generates random statements with correlated subqueries of every form and in every clause, one or two levels deep, and
// correlated by ranges and <> as well as by =. The tables are small, with few distinct values and many NULLs, so that
// each condition is true, false and unknown for some rows.
import type { Random } from './random.js';
import type { Statement, Table } from './pgrandom.js';

type Kind = 'int' | 'text' | 'date';
interface Column {
  name: string; // qualified column reference, such as "q1.a"
  kind: Kind;
}
const kinds: Record<string, Kind> = { id: 'int', a: 'int', b: 'int', c: 'int', s: 'text', t: 'text', d: 'date' };
const columns = Object.keys(kinds);
const stored = { int: 'int4', text: 'text', date: 'date' } as const;
const types: Record<Kind, string> = { int: 'INT', text: 'TEXT', date: 'DATE' };
const values: Record<Kind, string[]> = {
  int: ['0', '1', '2', '3'],
  text: ["'x'", "'y'", "''"],
  date: ["'2024-02-29'", "'2026-01-01'", "'2026-01-02'"],
};
const literal = (kind: Kind, text: string) => `${text}::${types[kind]}`;
// Returns the ID columns in scope as an ORDER BY list that has no ties.
const ids = (scope: Column[]) =>
  scope
    .filter((c) => c.name.endsWith('.id'))
    .map((c) => c.name)
    .join(', ');
const comparisons = ['=', '=', '<>', '<', '<=', '>', '>='];

export class CorrelatedGenerator {
  readonly tables: Table[] = ['n0', 'n1'].map((name) => ({
    name,
    key: true,
    columns: columns.map((c) => ({ name: c, kind: stored[kinds[c]] })),
  }));
  private aliases = 0;
  private next = 100;
  constructor(private readonly r: Random) {}

  create(table: string): string {
    return (
      `CREATE TABLE ${table} (` +
      columns.map((c) => `${c} ${types[kinds[c]]}${c === 'id' ? ' PRIMARY KEY' : ''}`).join(', ') +
      ')'
    );
  }
  rows(table: string, first: number, count: number): string {
    const value = (c: string) => (this.r.chance(0.3) ? 'NULL' : this.r.pick(values[kinds[c]]));
    const row = (id: number) => `(${[String(id), ...columns.slice(1).map(value)].join(', ')})`;
    return `INSERT INTO ${table} VALUES ${Array.from({ length: count }, (_, i) => row(first + i)).join(', ')}`;
  }

  private alias(): string {
    return `q${++this.aliases}`;
  }
  private under(alias: string): Column[] {
    return columns.map((c) => ({ name: `${alias}.${c}`, kind: kinds[c] }));
  }
  private column(scope: Column[], kind: Kind): string {
    const own = scope.filter((c) => c.kind === kind);
    return own.length > 0 ? this.r.pick(own).name : literal(kind, this.r.pick(values[kind]));
  }
  private value(scope: Column[], kind: Kind): string {
    return this.r.chance(0.15) ? literal(kind, this.r.pick(values[kind])) : this.column(scope, kind);
  }

  // Returns a comparison between a column of `left` and a value of `right`. The two scopes may be the same.
  private pair(left: Column[], right: Column[]): string {
    const r = this.r;
    const kind = r.pick<Kind>(['int', 'int', 'int', 'text', 'date']);
    const [a, b] = [this.column(left, kind), this.value(right, kind)];
    return r.pick([
      ...Array.from({ length: 8 }, () => `${a} ${r.pick(comparisons)} ${b}`),
      `${a} IS DISTINCT FROM ${b}`,
      `${a} IS NOT DISTINCT FROM ${b}`,
      `((${a} = ${b}) OR (${a} IS NULL AND ${b} IS NULL))`,
      `${a} BETWEEN ${b} AND ${this.value(right, kind)}`,
      `(${a}, ${this.column(left, 'int')}) ${r.pick(comparisons)} (${b}, ${this.column(right, 'int')})`,
    ]);
  }
  private condition(scope: Column[], depth: number): string {
    const r = this.r;
    const choice = r.next();
    if (depth <= 0) {
      return this.pair(scope, scope);
    }
    if (choice < 0.5) {
      return this.tested(scope, depth);
    }
    const part = () => this.condition(scope, depth - 1);
    if (choice < 0.6) {
      return `(${part()} AND ${part()})`;
    }
    if (choice < 0.7) {
      return `(${part()} OR ${part()})`;
    }
    if (choice < 0.78) {
      return `NOT (${part()})`;
    }
    if (choice < 0.84) {
      return `${this.column(scope, 'int')} IS ${r.pick(['', 'NOT '])}NULL`;
    }
    return choice < 0.87 ? `CASE WHEN ${part()} THEN ${part()} ELSE ${part()} END` : this.pair(scope, scope);
  }
  // Returns a condition that contains a subquery.
  private tested(scope: Column[], depth: number): string {
    const r = this.r;
    const kind = r.pick<Kind>(['int', 'int', 'text', 'date']);
    const [x, y] = [this.column(scope, kind), this.column(scope, 'int')];
    const one = () => this.subquery(scope, depth, [kind]);
    return r.pick([
      () => `EXISTS (${this.subquery(scope, depth, [])})`,
      () => `NOT EXISTS (${this.subquery(scope, depth, [])})`,
      () => `EXISTS (${this.subquery(scope, depth, [])})`,
      () => `NOT EXISTS (${this.subquery(scope, depth, [])})`,
      () => `${x} IN (${one()})`,
      () => `${x} NOT IN (${one()})`,
      () => `(${x}, ${y}) IN (${this.subquery(scope, depth, [kind, 'int'])})`,
      () => `(${x}, ${y}) NOT IN (${this.subquery(scope, depth, [kind, 'int'])})`,
      () => `${x} ${r.pick(comparisons)} ANY (${one()})`,
      () => `${x} ${r.pick(comparisons)} ALL (${one()})`,
      () => `${x} <> ALL (${one()})`,
      () => `${x} ${r.pick(comparisons)} ${this.scalar(scope, depth, kind)}`,
    ])();
  }

  // Returns the FROM item of a subquery: a table, a join of two tables, or a derived table that refers to outer
  // columns.
  private source(outer: Column[], depth: number): { text: string; own: Column[] } {
    const r = this.r;
    const alias = this.alias();
    const own = this.under(alias);
    const table = `${r.pick(this.tables).name} AS ${alias}`;
    if (r.chance(0.15)) {
      const other = this.alias();
      const right = this.under(other);
      const kind = r.pick(['JOIN', 'LEFT JOIN']);
      return {
        text: `${table} ${kind} ${r.pick(this.tables).name} AS ${other} ON ${this.pair(own, right)}`,
        own: [...own, ...right],
      };
    }
    if (depth > 1 && r.chance(0.15)) {
      const inner = this.alias();
      const where = this.pair(this.under(inner), outer);
      return {
        text:
          `(SELECT ${columns.map((c) => `${inner}.${c}`).join(', ')} FROM ${r.pick(this.tables).name} AS ${inner}` +
          ` WHERE ${where}) AS ${alias}`,
        own,
      };
    }
    return { text: table, own };
  }
  private from(outer: Column[], depth: number): { text: string; own: Column[] } {
    const r = this.r;
    const { text, own } = this.source(outer, depth);
    const links = Array.from({ length: r.pick([0, 1, 1, 2, 2, 3]) }, () => this.pair(own, outer));
    const more = depth > 1 && r.chance(0.4) ? [this.condition([...own, ...outer], depth - 1)] : [];
    const where = [...links, ...more];
    return { text: `${text}${where.length > 0 ? ` WHERE ${where.join(' AND ')}` : ''}`, own };
  }
  // Returns a subquery whose columns have the types in `wanted`. Pass an empty list for EXISTS.
  private subquery(outer: Column[], depth: number, wanted: Kind[]): string {
    const r = this.r;
    const { text, own } = this.from(outer, depth);
    const list = wanted.map((k) => this.column(r.chance(0.1) ? outer : own, k));
    if (r.chance(0.08)) {
      return (
        `SELECT ${list.join(', ') || '1'} FROM ${text} GROUP BY ${list.join(', ') || this.column(own, 'int')}` +
        ` HAVING count(*) ${r.pick(comparisons)} ${r.int(3)}`
      );
    }
    if (r.chance(0.12)) {
      return (
        `SELECT ${list.join(', ') || '1'} FROM ${text} ORDER BY ${ids(own)} LIMIT ` +
        `${r.pick(['1', '2', this.column(outer, 'int')])}${r.chance(0.3) ? ' OFFSET 1' : ''}`
      );
    }
    return `SELECT ${r.chance(0.1) ? 'DISTINCT ' : ''}${list.join(', ') || r.pick(['1', own[0].name])} FROM ${text}`;
  }
  private scalar(outer: Column[], depth: number, kind: Kind): string {
    const r = this.r;
    const { text, own } = this.from(outer, depth);
    const x = this.column(own, kind);
    return r.pick([
      `(SELECT max(${x}) FROM ${text})`,
      `(SELECT min(${x}) FROM ${text})`,
      `(SELECT ${x} FROM ${text} ORDER BY ${ids(own)} LIMIT 1)`,
      ...(kind === 'int'
        ? [
            `(SELECT count(*)::INT FROM ${text})`,
            `(SELECT count(${x})::INT FROM ${text})`,
            `(SELECT sum(${x})::INT FROM ${text})`,
          ]
        : []),
    ]);
  }
  private output(scope: Column[], depth: number): string {
    const r = this.r;
    const kind = r.pick<Kind>(['int', 'text', 'date']);
    return r.pick([
      () => this.column(scope, kind),
      () => this.condition(scope, depth),
      () => this.tested(scope, depth),
      () => this.scalar(scope, depth, kind),
      () =>
        `CASE WHEN ${this.tested(scope, depth)} THEN ${this.column(scope, kind)} ELSE ` +
        `${this.scalar(scope, depth, kind)} END`,
    ])();
  }

  select(): Statement {
    const r = this.r;
    this.aliases = 0;
    const depth = r.pick([1, 1, 2]);
    const alias = this.alias();
    let scope = this.under(alias);
    let text = `${r.pick(this.tables).name} AS ${alias}`;
    if (r.chance(0.25)) {
      const other = this.alias();
      const right = this.under(other);
      const on = r.chance(0.4) ? this.tested([...scope, ...right], depth) : this.pair(scope, right);
      text += ` ${r.chance(0.7) ? 'JOIN' : 'LEFT JOIN'} ${r.pick(this.tables).name} AS ${other} ON ${on}`;
      scope = [...scope, ...right];
    } else if (r.chance(0.3)) {
      const other = this.alias();
      const inner = this.from(scope, depth);
      const limit = r.chance(0.5)
        ? ` ORDER BY ${ids(inner.own)} LIMIT ${r.pick(['1', '2', this.column(scope, 'int')])}`
        : '';
      const columns = inner.own.slice(0, 6).map((c, i) => ({ name: `${other}.l${i}`, kind: c.kind }));
      const lateral =
        `LATERAL (SELECT ${inner.own
          .slice(0, 6)
          .map((c, i) => `${c.name} AS l${i}`)
          .join(', ')} FROM ` + `${inner.text}${limit}) AS ${other}`;
      text += r.chance(0.5)
        ? ` CROSS JOIN ${lateral}`
        : ` LEFT JOIN ${lateral} ON ${r.chance(0.5) ? 'TRUE' : this.pair(scope, [...scope, ...columns])}`;
      scope = [...scope, ...columns];
    }
    const where = r.chance(0.75)
      ? ` WHERE ${r.chance(0.7) ? this.tested(scope, depth) : this.condition(scope, depth)}`
      : '';
    if (r.chance(0.12)) {
      const key = this.column(scope, 'int');
      const group: Column[] = [{ name: key, kind: 'int' }];
      const groupCondition = () =>
        r.chance(0.5) ? this.tested(group, 1) : `count(*) ${r.pick(comparisons)} ${this.scalar(group, 1, 'int')}`;
      const having = r.chance(0.6) ? ` HAVING ${groupCondition()}` : '';
      return {
        sql: `SELECT ${key} AS o0, count(*) AS o1 FROM ${text}${where} GROUP BY ${key}${having}`,
        sorted: false,
      };
    }
    const list = [scope[0].name, ...Array.from({ length: r.range(0, 2) }, () => this.output(scope, depth))];
    return { sql: `SELECT ${list.map((o, i) => `${o} AS o${i}`).join(', ')} FROM ${text}${where}`, sorted: false };
  }
  // Returns an INSERT, UPDATE or DELETE. Each DELETE removes only a few rows, which the INSERTs replenish.
  write(): Statement {
    const r = this.r;
    this.aliases = 0;
    const table = r.pick(this.tables).name;
    const scope = this.under('w');
    const where = () => (r.chance(0.8) ? this.tested(scope, r.pick([1, 1, 2])) : this.condition(scope, 2));
    const c = r.pick(columns.slice(1));
    const sql = r.pick([
      () => this.rows(table, (this.next += 10) - 10, r.range(1, 4)),
      () => `DELETE FROM ${table} AS w WHERE w.id % 4 = ${r.int(4)} AND ${where()}`,
      () => `UPDATE ${table} AS w SET ${c} = ${literal(kinds[c], r.pick(values[kinds[c]]))} WHERE ${where()}`,
      () => `UPDATE ${table} AS w SET ${c} = ${this.scalar(scope, 1, kinds[c])} WHERE ${where()}`,
    ])();
    return { sql, sorted: false, writes: table };
  }
}
