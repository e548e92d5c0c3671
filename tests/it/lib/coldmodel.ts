// An in-memory model of tables. It generates random statements together with their expected results, which must not
// depend on whether the server's rows are hot or archived.
//
// A partition is a set of rows, and an update replaces a row instead of modifying it. A row's `tick` is the number of
// the statement that wrote it, so a row with a higher tick has a higher _seq.
import type { Result } from './http.js';
import type { Random } from './random.js';

export type Value = number | string | null;
type Cells = Record<string, Value>;
export interface Row {
  tick: number;
  cells: Cells;
}
type Type = 'INT' | 'BIGINT' | 'TEXT';
interface Column {
  name: string;
  type: Type;
  def: Value;
  notNull?: boolean;
}
interface Condition {
  sql: string;
  holds: (c: Cells) => boolean;
}
export class Part {
  rows = new Set<Row>();
  // a _seq that a query returned, and the tick at that time; rows written later have a higher _seq
  cursor: { seq: string; tick: number } | undefined;
}
interface Effect {
  part: Part;
  removed: Row[];
  added: Row[];
}
export interface Difference {
  text: string;
  ids: Set<string>; // IDs of the rows that differ; empty if they are unknown
}
export interface Statement {
  undone?: boolean; // true if the statement was rolled back, so the rows that it read may never have been committed
  sql: string;
  effects: Effect[];
  fails?: boolean; // true if the server must reject the statement
  check?: (result: Result) => Difference | undefined;
}

interface Changed extends Pick<Statement, 'effects' | 'fails'> {
  rows: Cells[];
}

export class Table {
  columns: Column[] = [
    { name: 'id', type: 'BIGINT', def: null },
    { name: 'g', type: 'INT', def: null },
    { name: 'u', type: 'INT', def: null },
    { name: 'n', type: 'INT', def: null },
    { name: 's', type: 'TEXT', def: null },
  ];
  unique: string | undefined; // name of the unique index on column u, if there is one
  readonly checks = new Map<string, Condition>();
  readonly parts = new Map<string, Part>();
  constructor(
    public name: string,
    readonly kind: 'USER' | 'SHARED',
    readonly keyed: boolean,
  ) {}
  part(user: string): Part {
    const key = this.kind === 'USER' ? user : '';
    const part = this.parts.get(key) ?? new Part();
    this.parts.set(key, part);
    return part;
  }
  create(): string {
    const columns = this.columns.map(
      (c) => `${c.name} ${c.type}${c.name === 'id' && this.keyed ? ' PRIMARY KEY' : ''}`,
    );
    return `CREATE TABLE ${this.name} (${columns.join(', ')}) WITH (TYPE = '${this.kind}')`;
  }
  allRows(): Row[] {
    return [...this.parts.values()].flatMap((p) => [...p.rows]);
  }
}

// ---- result comparison ----

const text = (v: unknown) => (v === null || v === undefined ? 'NULL' : String(v));
const line = (row: unknown[]) => row.map(text).join(' | ');

// Compares actual and expected rows, and returns undefined if they match. `ids` indicates that the first column is the
// row ID.
export function compareRows(
  found: unknown[][],
  expected: Value[][],
  ordered: boolean,
  ids = true,
): Difference | undefined {
  const [have, want] = [found.map(line), expected.map(line)];
  if (!ordered) {
    have.sort();
    want.sort();
  }
  if (have.length === want.length && have.every((l, i) => l === want[i])) {
    return undefined;
  }
  const missing = [...want];
  const extra = have.filter((l) => {
    const at = missing.indexOf(l);
    return at < 0 || !missing.splice(at, 1);
  });
  const some = (lines: string[]) => (lines.length > 8 ? [...lines.slice(0, 8), '…'] : lines).map((l) => `  ${l}`);
  const order = missing.length + extra.length === 0 ? ['in another order:', ...some(have), 'not:', ...some(want)] : [];
  const report = [
    `${have.length} rows instead of ${want.length}; ${missing.length} missing:`,
    ...some(missing),
    `${extra.length} unexpected or different:`,
    ...some(extra),
    ...order,
  ];
  return { text: report.join('\n'), ids: new Set(ids ? [...missing, ...extra].map((l) => l.split(' | ')[0]) : []) };
}
function compareCount(result: Result, expected: number): Difference | undefined {
  return result.row_count === expected
    ? undefined
    : { text: `${result.row_count} rows instead of ${expected}`, ids: new Set() };
}

// ---- statements of one user, who is the only writer of these partitions ----

const newestFirst = (a: Row, b: Row) => b.tick - a.tick;
const number = (v: Value) => (v === null ? Infinity : Number(v)); // NULLs sort last.

export class Writer {
  private tick = 0;
  private beginTick = Infinity; // value of `tick` at the start of the open transaction; Infinity outside a transaction
  constructor(
    readonly random: Random,
    readonly user: string,
    readonly tables: Table[],
    readonly ids: number, // exclusive upper bound of the random row IDs
  ) {}

  // ---- conditions and values ----

  private value(c: Column): Value {
    const r = this.random;
    if (r.chance(0.1)) {
      return null;
    }
    switch (c.name) {
      case 'id':
        return r.int(this.ids);
      case 'u':
        return r.int(this.ids * 4);
      case 'g':
        return r.int(10);
      case 'n': // Values grow over time, so segments have different ranges and queries can skip many of them.
        return ((this.tick >> 5) % 30) + r.int(8) - 4;
      default:
        return c.type === 'TEXT' ? r.pick([`v${r.int(6)}`, String(r.int(20)), '']) : r.int(40) - 4;
    }
  }
  private literal(v: Value): string {
    if (v === null) {
      return 'NULL';
    }
    return typeof v === 'string' ? `'${v}'` : String(v);
  }
  private one(t: Table, a: string): Condition {
    const r = this.random;
    const [from, many] = [r.int(this.ids), r.int(Math.ceil(this.ids / 8))];
    const compare = (column: string, op: '=' | '<' | '>=', v: number): Condition => ({
      sql: `${a}${column} ${op} ${v}`,
      holds: (c) => {
        const n = Number(c[column]);
        return c[column] !== null && { '=': n === v, '<': n < v, '>=': n >= v }[op];
      },
    });
    const extra = t.columns.length > 5 ? r.pick(t.columns.slice(5)) : t.columns[4];
    const listed = [from, r.int(this.ids), r.int(this.ids)];
    const v = this.value(extra) ?? (extra.type === 'TEXT' ? '' : 0);
    return r.pick<() => Condition>([
      () => compare('id', '=', from),
      () => compare('id', '=', from),
      () => ({ sql: `${a}id IN (${listed.join(', ')})`, holds: (c) => listed.includes(c.id as number) }),
      () => ({
        sql: `${a}id BETWEEN ${from} AND ${from + many}`,
        holds: (c) => (c.id as number) >= from && (c.id as number) <= from + many,
      }),
      () => compare('id', '>=', from),
      () => compare('g', '=', r.int(10)),
      () => compare('g', '=', r.int(10)),
      () => compare('u', '=', r.int(this.ids * 4)),
      () => ({
        sql: `${a}u > ${from} AND ${a}u <= ${from + 4 * many}`,
        holds: (c) => c.u !== null && (c.u as number) > from && (c.u as number) <= from + 4 * many,
      }),
      () => compare('n', r.pick(['<', '>=', '=']), r.int(30)),
      () => ({ sql: `${a}n IS NULL`, holds: (c) => c.n === null }),
      () => ({ sql: `${a}id % 7 = ${from % 7}`, holds: (c) => (c.id as number) % 7 === from % 7 }),
      () => ({ sql: `${a}${extra.name} = ${this.literal(v)}`, holds: (c) => c[extra.name] === v }),
    ])();
  }
  private condition(t: Table, a = ''): Condition {
    const one = this.one(t, a);
    if (this.random.chance(0.7)) {
      return one;
    }
    const two = this.one(t, a);
    return this.random.chance(0.6)
      ? { sql: `${one.sql} AND ${two.sql}`, holds: (c) => one.holds(c) && two.holds(c) }
      : { sql: `(${one.sql} OR ${two.sql})`, holds: (c) => one.holds(c) || two.holds(c) };
  }

  // ---- writes ----

  private static violates(t: Table, c: Cells): boolean {
    return (
      t.columns.some((col) => col.notNull && c[col.name] === null) ||
      (t.keyed && c.id === null) ||
      [...t.checks.values()].some((check) => !check.holds(c))
    );
  }
  // Returns a row that has the same value as `c` in the unique column, if any. Ignores the rows in `removed`, which the
  // statement is replacing.
  private static findDuplicate(t: Table, rows: Iterable<Row>, c: Cells, removed?: Set<Row>): Row | undefined {
    for (const row of t.unique !== undefined && c.u !== null ? rows : []) {
      if (row.cells.u === c.u && !removed?.has(row)) {
        return row;
      }
    }
    return undefined;
  }
  private done(part: Part, removed: Row[], added: Row[]): Effect[] {
    removed.forEach((row) => part.rows.delete(row));
    added.forEach((row) => part.rows.add(row));
    return [{ part, removed, added }];
  }
  private returning(_t: Table, rows: Cells[]): { sql: string; check: Statement['check'] } {
    if (this.random.chance(0.7)) {
      return { sql: '', check: (result) => compareCount(result, rows.length) };
    }
    return {
      sql: ' RETURNING id, n',
      check: (result) =>
        compareRows(
          result.rows!,
          rows.map((c) => [c.id, c.n]),
          false,
        ),
    };
  }

  private insert(t: Table): Statement {
    const r = this.random;
    const part = t.part(this.user);
    const columns = t.columns.filter((_c, i) => i < 5 || r.chance(0.6));
    const all = [...part.rows];
    const byId = new Map(all.map((row) => [row.cells.id, row]));
    const conflictKinds = ['nothing', 'update', ...(t.unique ? ['unique'] : [])];
    const conflict = t.keyed && r.chance(0.4) ? r.pick(conflictKinds) : undefined;
    const rows: Cells[] = [];
    for (let n = conflict === 'unique' || r.chance(0.6) ? 1 : r.range(2, 12); n > 0; n--) {
      const cells = Object.fromEntries(t.columns.map((c) => [c.name, columns.includes(c) ? this.value(c) : c.def]));
      cells.id ??= 0;
      const known = rows.some((other) => other.id === cells.id || (cells.u !== null && other.u === cells.u));
      if (!known && (conflict !== undefined || !t.keyed || !byId.has(cells.id) || r.chance(0.03))) {
        rows.push(cells);
      }
    }
    const fresh = (): Cells => ({
      ...Object.fromEntries(t.columns.map((c) => [c.name, c.def])),
      id: this.ids + this.tick,
    });
    const given = rows.length > 0 ? rows : [fresh()];
    const [removed, added]: Row[][] = [[], []];
    const out = new Set<Row>();
    const returned: Cells[] = [];
    let fails = false;
    for (const cells of given) {
      const key = t.keyed ? byId.get(cells.id) : undefined;
      const other = Writer.findDuplicate(t, all, cells, out) ?? Writer.findDuplicate(t, added, cells);
      fails ||= Writer.violates(t, cells);
      let old: Row | undefined;
      if (conflict === 'unique') {
        old = other;
      } else if (conflict === 'update') {
        old = key;
      }
      if (conflict === 'nothing' && (key ?? other)) {
        continue;
      }
      if (old === undefined) {
        fails ||= key !== undefined || other !== undefined;
        added.push({ tick: this.tick, cells });
        returned.push(cells);
        continue;
      }
      const changed = { ...old.cells, n: cells.n, s: cells.s };
      fails ||= Writer.violates(t, changed);
      if (changed.n !== old.cells.n || changed.s !== old.cells.s) {
        removed.push(old);
        out.add(old);
        added.push({ tick: this.tick, cells: changed });
      }
      returned.push(changed);
    }
    const back = this.returning(t, returned);
    const target = conflict === 'unique' ? 'u' : 'id';
    let clause = '';
    if (conflict === 'nothing') {
      clause = ' ON CONFLICT DO NOTHING';
    } else if (conflict !== undefined) {
      clause = ` ON CONFLICT (${target}) DO UPDATE SET n = EXCLUDED.n, s = EXCLUDED.s`;
    }
    const values = given.map((cells) => `(${columns.map((c) => this.literal(cells[c.name])).join(', ')})`);
    const sql =
      `INSERT INTO ${t.name} (${columns.map((c) => c.name).join(', ')}) VALUES ${values.join(', ')}${clause}` +
      `${back.sql}`;
    return fails ? { sql, fails, effects: [] } : { sql, effects: this.done(part, removed, added), check: back.check };
  }
  // Returns an INSERT ... SELECT that inserts many rows at once.
  private series(t: Table): Statement {
    const part = t.part(this.user);
    const from = this.random.int(this.ids);
    const to = Math.min(this.ids, from + this.random.int(this.ids / 2));
    const known = new Set(t.keyed ? [...part.rows].map((row) => row.cells.id) : []);
    const added: Row[] = [];
    let fails = false;
    for (let id = from; id < to; id++) {
      const cells: Cells = {
        ...Object.fromEntries(t.columns.map((c) => [c.name, c.def])),
        id,
        g: id % 10,
        n: id % 31,
        s: `v${id % 6}`,
      };
      fails ||= Writer.violates(t, cells);
      if (!known.has(id)) {
        added.push({ tick: this.tick, cells });
      }
    }
    const sql =
      `INSERT INTO ${t.name} (id, g, n, s) SELECT i, i % 10, i % 31, 'v' || (i % 6) FROM generate_series(${from}` +
      `, ${to - 1}) AS x(i)${t.keyed ? ' ON CONFLICT DO NOTHING' : ''}`;
    return fails
      ? { sql, fails, effects: [] }
      : { sql, effects: this.done(part, [], added), check: (result) => compareCount(result, added.length) };
  }

  private change(t: Table, chosen: Row[], make: (c: Cells) => Cells): Changed {
    const part = t.part(this.user);
    const rows = chosen.map((row) => make(row.cells));
    const moved = chosen
      .map((row, i) => ({ row, cells: rows[i] }))
      .filter(({ row, cells }) => t.columns.some((c) => row.cells[c.name] !== cells[c.name]));
    const out = new Set(chosen);
    if (
      moved.some(
        ({ cells }) => Writer.violates(t, cells) || Writer.findDuplicate(t, part.rows, cells, out) !== undefined,
      )
    ) {
      return { effects: [], fails: true, rows };
    }
    return {
      effects: this.done(
        part,
        moved.map((m) => m.row),
        moved.map((m) => ({ tick: this.tick, cells: m.cells })),
      ),
      rows,
    };
  }
  private update(t: Table): Statement {
    const r = this.random;
    const single = t.keyed && r.chance(0.5);
    const id = r.int(this.ids);
    const where: Condition = single ? { sql: `id = ${id}`, holds: (c) => c.id === id } : this.condition(t);
    const set = r.pick(t.columns.slice(single ? 1 : 3));
    const v = this.value(set);
    const adds = set.name === 'n' && r.chance(0.4);
    const chosen = [...t.part(this.user).rows].filter((row) => where.holds(row.cells));
    const incremented = (n: Value) => (n === null ? null : (Number(n) + 1) % 50);
    const { rows, ...rest } = this.change(t, chosen, (c) => ({
      ...c,
      [set.name]: adds ? incremented(c.n) : v,
    }));
    const back = this.returning(t, rows);
    return {
      sql:
        `UPDATE ${t.name} SET ${set.name} = ${adds ? '(n + 1) % 50' : this.literal(v)} WHERE ${where.sql}` +
        `${back.sql}`,
      ...rest,
      check: back.check,
    };
  }
  private remove(t: Table): Statement {
    const part = t.part(this.user);
    const id = this.random.int(this.ids);
    const where: Condition = this.random.chance(0.6)
      ? { sql: `id = ${id}`, holds: (c) => c.id === id }
      : this.condition(t);
    const removed = [...part.rows].filter((row) => where.holds(row.cells));
    const back = this.returning(
      t,
      removed.map((row) => row.cells),
    );
    return {
      sql: `DELETE FROM ${t.name} WHERE ${where.sql}${back.sql}`,
      effects: this.done(part, removed, []),
      check: back.check,
    };
  }
  // Returns a DELETE or UPDATE whose rows are selected by a query on the same or another table.
  private byQuery(t: Table): Statement {
    const r = this.random;
    const part = t.part(this.user);
    const from = r.pick(this.tables.filter((x) => x.keyed));
    const where = this.condition(from, 'y.');
    const found = new Map(
      [...from.part(this.user).rows].filter((row) => where.holds(row.cells)).map((row) => [row.cells.id, row.cells]),
    );
    const chosen = [...part.rows].filter((row) => found.has(row.cells.id));
    if (r.chance(0.4)) {
      const few = chosen.filter((row) => (row.cells.id as number) % 5 === 0);
      const sql = `DELETE FROM ${t.name} WHERE id % 5 = 0 AND id IN (SELECT y.id FROM ${from.name} AS y WHERE ${where.sql})`;
      return { sql, effects: this.done(part, few, []), check: (result) => compareCount(result, few.length) };
    }
    const { rows, ...rest } = this.change(t, chosen, (c) => ({ ...c, n: found.get(c.id)!.g }));
    return {
      sql: `UPDATE ${t.name} AS x SET n = y.g FROM ${from.name} AS y WHERE y.id = x.id AND ${where.sql}`,
      ...rest,
      check: (result) => compareCount(result, rows.length),
    };
  }
  private truncate(t: Table): Statement {
    const part = t.part(this.user);
    return { sql: `TRUNCATE TABLE ${t.name}`, effects: this.done(part, [...part.rows], []) };
  }

  // ---- reads ----

  private newest(t: Table): Statement {
    const part = t.part(this.user);
    const [down, limit] = [this.random.chance(0.7), this.random.range(1, 20)];
    const rows = [...part.rows].sort(newestFirst);
    const wanted = (down ? rows : rows.reverse()).slice(0, limit);
    const [tick, beginTick, all] = [this.tick, this.beginTick, new Set(part.rows)];
    const check = (result: Result): Difference | undefined => {
      const found = result.rows!;
      const left = new Set(all);
      let last: string | undefined;
      const right = found.every(([id, seq], i) => {
        const row = [...left].find((x) => text(x.cells.id) === text(id) && x.tick === wanted[i]?.tick);
        if (row === undefined || !left.delete(row)) {
          return false;
        }
        if (seq === null) {
          // A row written by an optimistic transaction never gets a _seq if that transaction is rolled back.
          return statement.undone === true && row.tick > beginTick;
        }
        const rises = last === undefined || BigInt(seq as string) > BigInt(last) !== down;
        last = seq as string;
        return rises;
      });
      if (right && found.length === wanted.length) {
        part.cursor =
          down && found.length > 0 && !statement.undone ? { seq: found[0][1] as string, tick } : part.cursor;
        return undefined;
      }
      return (
        compareRows(
          found.map(([id]) => [id]),
          wanted.map((row) => [row.cells.id]),
          true,
        ) ?? { text: `wrong versions: ${JSON.stringify(found)}`, ids: new Set(found.map(([id]) => text(id))) }
      );
    };
    const statement: Statement = {
      sql: `SELECT id, _seq FROM ${t.name} ORDER BY _seq${down ? ' DESC' : ''} LIMIT ${limit}`,
      effects: [],
      check,
    };
    return statement;
  }
  private since(t: Table): Statement {
    const part = t.part(this.user);
    const { seq, tick } = part.cursor ?? { seq: '0', tick: -1 };
    const rows = [...part.rows].filter((row) => row.tick > tick).map((row) => [row.cells.id, row.cells.n]);
    return {
      sql: `SELECT id, n FROM ${t.name} WHERE _seq > ${seq}`,
      effects: [],
      check: (result) => compareRows(result.rows!, rows, false),
    };
  }
  private ordered(t: Table): Statement {
    const r = this.random;
    const [where, down, limit, offset] = [this.condition(t), r.chance(0.4), r.range(1, 30), r.pick([0, 0, 3])];
    const [by, named] = [r.pick(['id', 'id', 'u', 'n']), r.chance(0.8)];
    const rows = [...t.part(this.user).rows].filter((row) => where.holds(row.cells) && row.cells[by] !== null);
    rows.sort((a, b) => (number(a.cells[by]) - number(b.cells[by])) * (down && named ? -1 : 1));
    const order = named || !t.keyed || by !== 'id' ? ` ORDER BY ${by}${down && named ? ' DESC' : ''}` : '';
    const sql =
      `SELECT ${by} FROM ${t.name} WHERE ${where.sql}${by === 'id' ? '' : ` AND ${by} IS NOT NULL`}${order}` +
      ` LIMIT ${limit} OFFSET ${offset}`;
    return {
      sql,
      effects: [],
      check: (result) =>
        compareRows(
          result.rows!,
          rows.slice(offset, offset + limit).map((row) => [row.cells[by]]),
          true,
          by === 'id',
        ),
    };
  }
  private plain(t: Table): Statement {
    const where = this.random.chance(0.97) ? this.condition(t) : { sql: 'TRUE', holds: () => true };
    const rows = [...t.part(this.user).rows]
      .filter((row) => where.holds(row.cells))
      .map((row) => t.columns.map((c) => row.cells[c.name]));
    return {
      sql: `SELECT ${t.columns.map((c) => c.name).join(', ')} FROM ${t.name} WHERE ${where.sql}`,
      effects: [],
      check: (result) => compareRows(result.rows!, rows, false),
    };
  }
  private static totals(rows: Cells[]): Value[] {
    const [ids, ns] = [rows.map((c) => c.id as number), rows.filter((c) => c.n !== null).map((c) => Number(c.n))];
    const extreme = (list: number[], f: 'min' | 'max') =>
      list.length > 0 ? list.reduce((a, b) => Math[f](a, b)) : null;
    return [
      rows.length,
      ns.length,
      ns.length > 0 ? ns.reduce((a, b) => a + b) : null,
      extreme(ids, 'min'),
      extreme(ns, 'max'),
    ];
  }
  private aggregate(t: Table): Statement {
    const all = this.random.chance(0.3);
    const where = this.condition(t);
    const rows = [...t.part(this.user).rows].map((row) => row.cells).filter((c) => all || where.holds(c));
    const groups = new Map<Value, Cells[]>();
    rows.forEach((c) => groups.set(c.g, [...(groups.get(c.g) ?? []), c]));
    const grouped = this.random.chance(0.5);
    const expected = grouped ? [...groups].map(([g, of]) => [g, ...Writer.totals(of)]) : [Writer.totals(rows)];
    const sql =
      `SELECT ${grouped ? 'g, ' : ''}count(*), count(n), sum(n), min(id), max(n) FROM ${t.name}` +
      `${all ? '' : ` WHERE ${where.sql}`}${grouped ? ' GROUP BY g' : ''}`;
    return { sql, effects: [], check: (result) => compareRows(result.rows!, expected, false, false) };
  }
  private join(t: Table): Statement {
    const other = this.random.pick(this.tables);
    const [x, y] = [this.condition(t, 'x.'), this.condition(other, 'y.')];
    const right = [...other.part(this.user).rows].filter((row) => y.holds(row.cells));
    const byId = new Map<Value, Cells[]>();
    right.forEach(({ cells }) => byId.set(cells.id, [...(byId.get(cells.id) ?? []), cells]));
    const left = [...t.part(this.user).rows].map((row) => row.cells).filter((c) => x.holds(c));
    const rows = left.flatMap((c) => (byId.get(c.id) ?? []).map((d) => [c.id, c.n, d.s]));
    return {
      sql:
        `SELECT x.id, x.n, y.s FROM ${t.name} AS x JOIN ${other.name} AS y ON x.id = y.id WHERE ${x.sql} AND ` +
        `${y.sql}`,
      effects: [],
      check: (result) => compareRows(result.rows!, rows, false),
    };
  }

  // ---- choosing the next statement ----

  private dml(): Statement {
    this.tick++;
    const t = this.random.pick(this.tables);
    const dice = this.random.next();
    if (dice < 0.4) {
      return this.insert(t);
    }
    if (dice < 0.7) {
      return this.update(t);
    }
    if (dice < 0.94) {
      return this.remove(t);
    }
    return dice < 0.98 ? this.byQuery(t) : this.series(t);
  }
  private read(): Statement {
    const t = this.random.pick(this.tables);
    return this.random
      .pick([
        this.newest,
        this.since,
        this.ordered,
        this.ordered,
        this.plain,
        this.plain,
        this.plain,
        this.aggregate,
        this.join,
      ])
      .call(this, t);
  }
  // Returns either a single autocommit statement or all statements of one transaction.
  next(): Statement[] {
    const r = this.random;
    if (r.chance(0.002)) {
      this.tick++;
      return [this.truncate(r.pick(this.tables))];
    }
    if (r.chance(0.88)) {
      return [r.chance(0.6) ? this.dml() : this.read()];
    }
    const list: Statement[] = [{ sql: 'BEGIN', effects: [] }];
    this.beginTick = this.tick;
    for (let n = r.range(1, 6); n > 0 && !list[list.length - 1].fails; n--) {
      list.push(r.chance(0.7) ? this.dml() : this.read());
    }
    const back = r.chance(0.2);
    if (back || list[list.length - 1].fails) {
      undo(list);
    }
    this.beginTick = Infinity;
    return [...list, { sql: back ? 'ROLLBACK' : 'COMMIT', effects: [] }];
  }
}

// Reverts the statements' effects on the model, in reverse order.
export function undo(list: Statement[]): void {
  for (const statement of [...list].reverse()) {
    statement.undone = true;
    for (const { part, removed, added } of statement.effects.splice(0)) {
      added.forEach((row) => part.rows.delete(row));
      removed.forEach((row) => part.rows.add(row));
    }
  }
}

// ---- schema changes, which run while there are no writes ----

export interface Change {
  sql: string;
  fails?: boolean;
  apply: () => void; // updates the model; call this only if the statement is expected to succeed
}

export function alter(r: Random, t: Table, made: number): Change {
  const rows = t.allRows();
  const extras = t.columns.slice(5);
  const free = ['x0', 'x1', 'x2'].filter((name) => !t.columns.some((c) => c.name === name));
  const each = (make: (c: Cells) => Cells) => rows.forEach((row) => (row.cells = make(row.cells)));
  const column = extras.length > 0 ? r.pick(extras) : undefined;
  const changes: (() => Change)[] = [];
  if (free.length > 0) {
    const name = r.pick(free);
    changes.push(() => {
      const type = r.pick<Type>(['INT', 'TEXT', 'BIGINT']);
      const constant = type === 'TEXT' ? 'd' : 7;
      const def = r.chance(0.5) ? null : constant;
      const given = def === null ? '' : ` DEFAULT ${def === 'd' ? "'d'" : def}`;
      return {
        sql: `ALTER TABLE ${t.name} ADD COLUMN ${name} ${type}${given}`,
        apply: () => {
          t.columns.push({ name, type, def });
          each((c) => ({ ...c, [name]: def }));
        },
      };
    });
  }
  if (column !== undefined) {
    const name = column.name;
    const nulls = rows.some((row) => row.cells[name] === null);
    const drop = () => ({
      sql: `ALTER TABLE ${t.name} DROP COLUMN ${name}`,
      apply: () => void t.columns.splice(t.columns.indexOf(column), 1),
    });
    const rename = () => {
      const to = free[0];
      const apply = () => {
        column.name = to;
        each(({ [name]: v, ...c }) => ({ ...c, [to]: v }));
      };
      return { sql: `ALTER TABLE ${t.name} RENAME COLUMN ${name} TO ${to}`, apply };
    };
    const modify = () => {
      const type = r.pick<Type>(['INT', 'BIGINT', 'TEXT']);
      const convert = (v: string | number) => (type === 'TEXT' ? String(v) : Number(v));
      const cast = (v: Value) => (v === null ? null : convert(v));
      const fits =
        type === 'TEXT' || rows.every((row) => row.cells[name] === null || /^-?\d+$/.test(String(row.cells[name])));
      const apply = () => {
        column.type = type;
        each((c) => ({ ...c, [name]: cast(c[name]) }));
      };
      return {
        sql: `ALTER TABLE ${t.name} ALTER COLUMN ${name} TYPE ${type} USING ${name}::${type}`,
        fails: !fits,
        apply,
      };
    };
    const strict = () => {
      const sql = `ALTER TABLE ${t.name} ALTER COLUMN ${name} ${column.notNull ? 'DROP' : 'SET'} NOT NULL`;
      return { sql, fails: !column.notNull && nulls, apply: () => void (column.notNull = !column.notNull) };
    };
    changes.push(
      drop,
      ...(free.length > 0 ? [rename] : []),
      strict,
      strict,
      ...(column.def === null ? [modify, modify] : []),
    );
  }
  changes.push(() => {
    const check: Condition = r.pick([
      { sql: 'n > -4', holds: (c) => c.n === null || Number(c.n) > -4 },
      { sql: 'n < 50', holds: (c) => c.n === null || Number(c.n) < 50 },
    ]);
    const [known] = t.checks.keys();
    const name = `c${made}`;
    return known !== undefined
      ? { sql: `ALTER TABLE ${t.name} DROP CONSTRAINT ${known}`, apply: () => void t.checks.delete(known) }
      : {
          sql: `ALTER TABLE ${t.name} ADD CONSTRAINT ${name} CHECK (${check.sql})`,
          fails: !rows.every((row) => check.holds(row.cells)),
          apply: () => void t.checks.set(name, check),
        };
  });
  changes.push(() => {
    const twice = [...t.parts.values()].some((p) => {
      const values = [...p.rows].map((row) => row.cells.u).filter((u) => u !== null);
      return new Set(values).size < values.length;
    });
    const name = `u${made}`;
    return t.unique !== undefined
      ? { sql: `DROP INDEX ${t.name.split('.')[0]}.${t.unique}`, apply: () => void (t.unique = undefined) }
      : { sql: `CREATE UNIQUE INDEX ${name} ON ${t.name} (u)`, fails: twice, apply: () => void (t.unique = name) };
  });
  changes.push(() => {
    const name = t.name.endsWith('x') ? t.name.slice(0, -1) : `${t.name}x`;
    return { sql: `ALTER TABLE ${t.name} RENAME TO ${name.split('.')[1]}`, apply: () => void (t.name = name) };
  });
  return r.pick(changes)();
}
