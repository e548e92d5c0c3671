// Generates random schemas and statements for comparing access rules with PostgreSQL. Both servers get the same SQL.
//
// No result depends on the order in which rows are scanned. Scalar subqueries select by key, and a statement that could
// fail with two different errors has only one row or a defined row order.
import type { Random } from './random.js';

export const users = ['ann', 'bob', 'cy'];
const columns = 'id, room, who, n, stamp';

export interface Table {
  name: string;
  key: string[];
  unique: boolean; // true if the table has a UNIQUE (id, n) constraint
}
export interface Statement {
  sql: string;
  writes?: string; // name of the table that the statement modifies
  ordered?: boolean; // true if the order of the result rows is defined
  // The upsert without its WHERE clause. KalamDB checks the old row's policies before it evaluates that clause.
  withoutWhere?: string;
}

export class PolicyGenerator {
  readonly tables: Table[];
  private aliases = 0;
  private stamps = 0;
  private readonly ids: number;
  private readonly paths = new Map<string, string>(); // qualified names of the tables, views and functions
  private readonly functions: string[] = []; // names of the functions
  private readonly definitions: string[] = []; // statements that create them
  // The context of the condition that is being generated.
  private readable: Table[];
  private inPolicy = false;
  private inDefiner = false;

  /** Most objects are in the first of the two schemas. */
  constructor(
    private readonly random: Random,
    private readonly schemas: [string, string],
  ) {
    this.ids = random.pick([8, 20, 70]);
    this.tables = this.readable = this.some(3, 5, (i) => ({
      name: this.place(`t${i}`),
      key: random.pick([['id'], ['id'], ['who', 'room'], ['room', 'id']]),
      unique: random.chance(0.2),
    }));
  }

  private place(name: string): string {
    this.paths.set(name, `${this.schemas[Number(this.random.chance(0.2))]}.${name}`);
    return name;
  }
  /** Qualifies the names of objects. Those of the first schema stay unqualified unless `all` is set. */
  qualify(sql: string, all = true): string {
    return sql.replace(/(?<!\.|AS )\b[tvf]\d+\b(?!\.)/g, (name) => {
      const path = this.paths.get(name)!;
      return all || path.startsWith(`${this.schemas[1]}.`) ? path : name;
    });
  }

  private one<T>(...makers: (() => T)[]): T {
    return this.random.pick(makers)();
  }
  private some<T>(from: number, to: number, make: (i: number) => T): T[] {
    return Array.from({ length: this.random.range(from, to) }, (_, i) => make(i));
  }
  private maybe(chance: number, make: () => string): string {
    return this.random.chance(chance) ? make() : '';
  }

  // ---- tables ----

  create({ name, key, unique }: Table): string[] {
    const indexes = ['room', 'who', 'who, room', 'room, id', 'n'].filter(() => this.random.chance(0.25));
    return [
      `CREATE TABLE ${name} (id INT, room INT, who TEXT DEFAULT CURRENT_USER, n ${this.random.pick(['INT', 'BIGINT'])},
        stamp INT, PRIMARY KEY (${key})${unique ? ', UNIQUE (id, n)' : ''})`,
      ...indexes.map((list) => `CREATE INDEX ON ${name} (${list})`),
      `CREATE VIEW ${this.place(name.replace('t', 'v'))} WITH (security_invoker = true) AS
        SELECT ${columns} FROM ${name} WHERE ${this.plain(name)}`,
    ];
  }
  private value(column: string): string {
    if (column === 'who') {
      return `'${this.random.pick([...users, 'dee'])}'`;
    }
    return String(this.random.int(column === 'id' ? this.ids : 6));
  }
  private stored(t: Table, column: string): string {
    return !t.key.includes(column) && this.random.chance(0.1) ? 'NULL' : this.value(column);
  }
  private row(t: Table, own = false): string {
    const who = own && this.random.chance(0.5) ? this.random.pick(['DEFAULT', 'CURRENT_USER']) : this.stored(t, 'who');
    return `(${this.stored(t, 'id')}, ${this.stored(t, 'room')}, ${who}, ${this.stored(t, 'n')}, ${++this.stamps})`;
  }
  fill(t: Table): string {
    return `INSERT INTO ${t.name} VALUES ${this.some(2, this.ids, () => this.row(t))} ON CONFLICT DO NOTHING`;
  }

  // ---- conditions; `scope` lists the visible table aliases, innermost last ----

  private me(): string {
    // In a SECURITY DEFINER function, PostgreSQL's CURRENT_USER is the owner.
    return this.random.pick([
      this.inDefiner ? 'current_user_id()' : 'CURRENT_USER',
      'current_user_id()',
      '(SELECT current_user_id())',
    ]);
  }
  private number(rel: string): string {
    return `${rel}.${this.random.pick(['room', 'room', 'n', 'id'])}`;
  }
  private comparison(): string {
    return this.random.pick(['=', '<>', '<', '<=', '>', '>=']);
  }
  private plain(rel: string): string {
    const column = this.random.pick(['room', 'n', 'id']);
    const [at, value] = [`${rel}.${column}`, () => this.value(column)];
    return this.one(
      () => `${rel}.who = ${this.me()}`,
      () => `${rel}.who = ${this.me()}`,
      () => `${rel}.who ${this.random.pick(['<>', 'IS DISTINCT FROM', '>='])} ${this.me()}`,
      () => `${at} ${this.comparison()} ${value()}`,
      () => `${at} ${this.comparison()} ${value()}`,
      () => `${at} ${this.maybe(0.3, () => 'NOT ')}IN (${this.some(1, 4, value)}${this.maybe(0.1, () => ', NULL')})`,
      () => `${at} BETWEEN ${this.random.int(3)} AND ${value()}`,
      () => `${at} IS ${this.maybe(0.7, () => 'NOT ')}NULL`,
      () => `${at} % 2 = ${this.random.int(2)}`,
      () => `${at} ${this.comparison()} ${this.number(rel)}`,
    );
  }
  private link(inner: string, outer: string): string {
    const column = this.random.pick(['room', 'room', 'who', 'id']);
    return this.one(
      () => `${inner}.${column} = ${outer}.${column}`,
      () => `${outer}.${column} = ${inner}.${column}`,
      () => `${this.number(inner)} = ${this.number(outer)}`,
      () => `${this.number(inner)} ${this.comparison()} ${this.number(outer)}`,
    );
  }
  // Returns the FROM and WHERE clauses of a subquery, and the alias of one of its tables. `linked` is the probability
  // that the subquery is correlated.
  private source(scope: string[], depth: number, linked: number, joins = true): [string, string] {
    const names = this.some(1, joins && this.random.chance(0.3) ? 3 : 1, () => `s${this.aliases++}`);
    const where: string[] = [];
    const commas = this.random.chance(0.3);
    const from = names.map((name, i) => {
      const table = `${this.random.pick(this.readable).name} ${name}`;
      const on = i > 0 ? this.link(name, this.random.pick(names.slice(0, i))) : '';
      where.push(...(commas && on ? [on] : []));
      if (i === 0) {
        return table;
      }
      return commas ? `, ${table}` : ` JOIN ${table} ON ${on}`;
    });
    const any = () => this.random.pick(names);
    where.push(
      this.maybe(linked, () => this.link(any(), this.random.pick(scope))),
      this.maybe(0.6, () => `${any()}.who = ${this.me()}`),
      this.maybe(0.4, () => this.condition([...scope, any()], depth - 1)),
    );
    const conditions = where.filter(Boolean).join(' AND ');
    return [`FROM ${from.join('')}${conditions && ` WHERE ${conditions}`}`, any()];
  }
  // Defines a function that tests a row, and returns a call for the row of `rel`.
  private call(rel: string): string {
    const { readable, inDefiner } = this;
    // A change to any function of the same name would make concurrent transactions under the policy fail.
    const name = this.place(`f${this.random.seed}${this.aliases++}`);
    const isDefiner = readable.length === 0 || this.random.chance(0.4);
    this.inDefiner ||= isDefiner;
    this.readable = isDefiner ? this.tables : readable;
    const test = this.qualify(this.subquery([name], 1));
    const body = this.one(
      () => `sql AS $$SELECT ${test}$$`,
      () => `sql AS $$SELECT ${test}$$`,
      () => `plpgsql AS $$BEGIN RETURN ${test}; END$$`,
      () => `plpgsql AS $$BEGIN IF (${test}) THEN RETURN TRUE; END IF; RETURN FALSE; END$$`,
      () => `sql AS $$SELECT ${test} UNION ALL SELECT NULL WHERE FALSE$$`,
    );
    Object.assign(this, { readable, inDefiner });

    this.functions.push(name);
    this.definitions.push(
      `CREATE FUNCTION ${name}(id INT, room INT, who TEXT, n BIGINT) RETURNS BOOLEAN STABLE
        SECURITY ${isDefiner ? 'DEFINER' : 'INVOKER'} LANGUAGE ${body}`,
      `GRANT EXECUTE ON FUNCTION ${name} TO authenticated`,
    );
    return `${name}(${rel}.id, ${rel}.room, ${rel}.who, ${rel}.n)`;
  }
  private subquery(scope: string[], depth: number): string {
    const rel = scope.at(-1)!;
    if (this.inPolicy && this.random.chance(0.12)) {
      return this.call(rel);
    }
    if (this.readable.length === 0) {
      return this.plain(rel);
    }
    const column = this.random.pick(['room', 'room', 'room', 'who', 'id', 'n']);
    const list = () => {
      const [source, inner] = this.source(scope, depth, 0.2);
      return `SELECT ${inner}.${column} ${source}`;
    };
    const byKey = () => {
      const [t, inner] = [this.random.pick(this.readable), `s${this.aliases++}`];
      const key = t.key.map((k) => `${inner}.${k} = ${k === 'who' ? this.me() : this.number(rel)}`);
      return `(SELECT ${inner}.n FROM ${t.name} ${inner} WHERE ${key.join(' AND ')})`;
    };
    const left = column === 'who' && this.random.chance(0.5) ? this.me() : `${rel}.${column}`;
    return this.one(
      () => `${left} IN (${list()})`,
      () => `${left} IN (${list()})`,
      () => `${left} NOT IN (${list()})`,
      () => `${left} ${this.comparison()} ${this.random.pick(['ANY', 'ALL'])} (${list()})`,
      () => `${left} ${this.random.pick(['= ANY', '<> ALL'])} (ARRAY(${list()}))`,
      () => `EXISTS (SELECT 1 ${this.source(scope, depth, 0.9)[0]})`,
      () => `EXISTS (SELECT 1 ${this.source(scope, depth, 0.9)[0]})`,
      () => `NOT EXISTS (SELECT ${this.source(scope, depth, 0.9)[0]})`,
      () => `(SELECT count(*) ${this.source(scope, depth, 0.7, false)[0]}) ${this.comparison()} ${this.random.int(4)}`,
      () => `${byKey()} ${this.comparison()} ${this.random.chance(0.5) ? this.value('n') : this.number(rel)}`,
    );
  }
  private condition(scope: string[], depth: number): string {
    const part = () => this.condition(scope, depth - 1);
    const plain = () => this.plain(this.random.chance(0.85) ? scope.at(-1)! : this.random.pick(scope));
    const subquery = () => this.subquery(scope, depth);
    return depth <= 0
      ? plain()
      : this.one(
          plain,
          plain,
          subquery,
          subquery,
          subquery,
          subquery,
          () => `(${part()} AND ${part()})`,
          () => `(${part()} OR ${part()})`,
          () => `(${part()} OR ${subquery()})`,
          () =>
            this.one(
              () => `NOT (${subquery()})`,
              () => `(${subquery()}) IS ${this.random.pick(['NOT TRUE', 'NULL'])}`,
              () => `coalesce(${part()}, TRUE)`,
              () => `CASE WHEN ${part()} THEN ${part()} ELSE ${part()} END`,
            ),
        );
  }

  // ---- policies ----

  // A policy reads only earlier tables, except in SECURITY DEFINER functions, because PostgreSQL rejects recursion.
  private policies({ name }: Table, position: number): string[] {
    this.readable = this.tables.slice(0, position);
    const commands = [
      ...this.random.pick([['ALL'], ['ALL', 'SELECT'], ['SELECT', 'INSERT', 'UPDATE', 'DELETE']]),
      ...this.some(0, 3, () => this.random.pick(['ALL', 'SELECT', 'INSERT', 'UPDATE', 'DELETE'])),
    ];
    const condition = () => (this.random.chance(0.12) ? 'TRUE' : this.condition([name], this.random.pick([1, 1, 2])));
    return [
      `ALTER TABLE ${name} ENABLE ROW LEVEL SECURITY`,
      ...commands.map((command, i) => {
        const using = command !== 'INSERT' && (/SELECT|DELETE/.test(command) || this.random.chance(0.95));
        const check = !using || (/ALL|UPDATE/.test(command) && this.random.chance(0.4));
        return (
          `CREATE POLICY p${i} ON ${name}${this.maybe(i > 0 ? 0.2 : 0, () => ' AS RESTRICTIVE')} FOR ${command}` +
          this.maybe(0.3, () => ` TO ${this.random.pick(['PUBLIC', 'authenticated', 'anon, authenticated', 'anon'])}`) +
          (using ? ` USING (${condition()})` : '') +
          (check ? ` WITH CHECK (${condition()})` : '')
        );
      }),
    ];
  }

  private grant(): string {
    const table = this.random.pick(this.tables).name;
    const role = this.random.pick(['authenticated', 'PUBLIC, authenticated', 'anon']);
    const grantee = this.random.pick([role, 'PUBLIC']);
    const privilege = this.random.pick(['SELECT', 'INSERT', 'UPDATE', 'DELETE', 'ALL']);
    return this.one(
      // Without the grant, KalamDB would also remove the initial privilege, which Supabase gives to the role.
      () => `GRANT ${privilege} ON ${table} TO authenticated; REVOKE ${privilege} ON ${table} FROM PUBLIC`,
      () => `REVOKE ${privilege} ON ${table} FROM ${role}`,
      () => `GRANT ${privilege} ON ${table} TO ${role}`,
      () => `REVOKE USAGE ON SCHEMA ${this.schemas[1]} FROM ${grantee}`,
      () => `GRANT USAGE ON SCHEMA ${this.schemas[1]} TO ${grantee}`,
      () => `REVOKE UPDATE ON ${table} FROM ${role}; GRANT UPDATE (stamp, n) ON ${table} TO ${role}`,
      () =>
        this.maybe(
          this.functions.length,
          // Without PUBLIC, only KalamDB would remove the initial privilege from the role.
          () => `REVOKE EXECUTE ON FUNCTION ${this.random.pick(this.functions)} FROM ${grantee}, PUBLIC`,
        ),
    );
  }

  /** Returns the DDL of the access rules. `setup` must run first, and `rules` are in a random order. */
  rules(): { setup: string[]; rules: string[] } {
    this.inPolicy = true;
    const policies = this.tables.flatMap((t, i) => this.policies(t, i));
    Object.assign(this, { inPolicy: false, readable: this.tables });

    const rules: string[] = [];
    for (const sql of [...policies, ...this.some(0, this.random.pick([0, 4]), () => this.grant()).filter(Boolean)]) {
      rules.splice(this.random.int(rules.length + 1), 0, sql);
    }
    return { setup: this.definitions, rules };
  }

  // ---- statements ----

  private byKey(t: Table): string {
    return t.key.map((k) => `${t.name}.${k} = ${this.value(k)}`).join(' AND ');
  }
  // Returns a condition that reads a column of the table. Simple conditions avoid (SELECT current_user_id()), because
  // that subquery alone would send the statement to DuckDB.
  private where(t: Table): string {
    const plain = () => this.plain(t.name).replaceAll('(SELECT current_user_id())', 'current_user_id()');
    return this.one(
      plain,
      plain,
      () => this.byKey(t),
      () => `${t.name}.room = ${this.value('room')}`,
      () => `${plain()} ${this.random.pick(['AND', 'OR'])} ${plain()}`,
      () => `${t.name}.stamp > 0 AND ${this.subquery([t.name], 1)}`,
    );
  }
  private select(t: Table): Statement {
    const { name } = t;
    const other = this.random.pick(this.tables).name;
    const where = this.maybe(0.6, () => ` WHERE ${this.where(t)}`);
    const down = this.maybe(0.5, () => ' DESC');
    const order = [...new Set([...this.random.pick([[], [], ['room', 'id'], ['n'], ['who']]), ...t.key])];
    return this.one<Statement>(
      () => ({ sql: `SELECT ${columns} FROM ${name}${where}` }),
      () => ({ sql: `SELECT ${columns} FROM ${name.replace('t', 'v')} AS ${name}${where}` }),
      () => {
        const call = this.maybe(
          this.functions.length,
          () => `, ${this.random.pick(this.functions)}(id, room, who, n)::int`,
        );
        return { sql: `SELECT stamp${call} FROM ${name}${where}` };
      },
      () => ({ sql: `SELECT ${this.random.pick(['1', 'stamp', t.key.join()])} FROM ${name}${where}` }),
      () => ({
        sql:
          `SELECT ${columns} FROM ${name}${where} ORDER BY ${order.map((c) => c + down)} ` +
          `LIMIT ${this.random.range(1, 6)}${this.maybe(0.3, () => ' OFFSET 2')}`,
        ordered: true,
      }),
      () => ({ sql: `SELECT ${this.random.pick(['count(*)', 'max(id)', 'min(room), sum(n)'])} FROM ${name}${where}` }),
      () => ({ sql: `SELECT room, count(*), max(stamp) FROM ${name}${where} GROUP BY room` }),
      () => ({
        sql:
          `SELECT ${name}.stamp, o.stamp FROM ${name} ${this.random.pick(['', 'LEFT', 'FULL'])} JOIN ${other} o ` +
          `ON o.room = ${this.number(name)}${where}`,
      }),
      () => ({ sql: `WITH w AS (SELECT stamp FROM ${name}${where}) SELECT * FROM w UNION SELECT n FROM ${other}` }),
    );
  }
  private returning({ name }: Table): string {
    return this.maybe(0.35, () => ` RETURNING ${this.random.pick([`${name}.stamp, ${name}.who, ${name}.n`, '1'])}`);
  }
  private insert(t: Table): Statement {
    const { name } = t;
    const values = (most: number) => `INSERT INTO ${name} VALUES ${this.some(1, most, () => this.row(t, true))}`;
    const column = this.random.pick(['n', 'room', 'who'].filter((c) => !t.key.includes(c)));
    const update =
      ` ON CONFLICT (${t.key}) DO UPDATE SET stamp = ${++this.stamps}, ${column} = ` +
      this.random.pick([`excluded.${column}`, this.value(column), `${name}.${column}`]);
    const returning = this.returning(t);
    const nothing = () => ` ON CONFLICT ${this.maybe(0.5, () => `(${t.key}) `)}DO NOTHING`;
    return this.one<Statement>(
      () => ({ sql: values(1) + returning }),
      () => ({ sql: values(3) + returning }),
      () => ({ sql: values(3) + nothing() + returning }),
      () => ({ sql: values(1) + update + returning }),
      () => {
        const upsert = values(1) + update;
        return { sql: `${upsert} WHERE ${this.plain(name).replace(/\(SELECT (.*)\)/, '$1')}`, withoutWhere: upsert };
      },
      () => {
        const from = this.random.pick(this.tables);
        return {
          sql:
            `INSERT INTO ${name} SELECT coalesce(id, 0) + ${this.random.pick([0, 100, 200])}, coalesce(room, 0), ` +
            `CURRENT_USER, n, stamp FROM ${from.name} WHERE ${this.where(from)} ORDER BY ${from.key.map(
              (k) => `${from.name}.${k}`,
            )} LIMIT 3${this.maybe(0.5, nothing)}${returning}`,
        };
      },
    );
  }
  // Returns the WHERE clause of an UPDATE or DELETE, sometimes preceded by a FROM or USING clause, as `word` specifies.
  private target(t: Table, word: string): string {
    return this.one(
      () => ` WHERE ${this.where(t)}`,
      () => ` WHERE ${this.where(t)}`,
      () => ` WHERE ${this.where(t)}`,
      () => ` ${word} ${this.random.pick(this.tables).name} o WHERE ${this.link('o', t.name)} AND ${this.plain('o')}`,
      () => ' WHERE TRUE',
    );
  }
  private update(t: Table): Statement {
    const column = this.random.pick(['n', 'room', 'who', 'id'].filter((c) => !t.key.includes(c)));
    const isUnique = t.unique && /^(id|n)$/.test(column);
    const value = this.one(
      () => this.stored(t, column),
      () => (column === 'who' ? 'CURRENT_USER' : `(${t.name}.${column} + 1) % 6`),
    );
    const target = isUnique ? ` WHERE ${this.byKey(t)}` : this.target(t, 'FROM');
    return this.random.chance(0.15)
      ? { sql: `UPDATE ${t.name} SET ${column} = ${value}${target}` }
      : { sql: `UPDATE ${t.name} SET ${column} = ${value}, stamp = ${++this.stamps}${target}${this.returning(t)}` };
  }
  /** Returns a query that is maintained incrementally, or one that is evaluated again. */
  liveQuery(): string {
    const { name } = this.random.pick(this.tables);
    return this.one(
      () => `SELECT ${columns} FROM ${name}`,
      () => `SELECT ${columns} FROM ${name} WHERE room = ${this.value('room')}`,
      () => `SELECT room, count(*) AS total FROM ${name} GROUP BY room`,
    );
  }
  statement(): Statement {
    const t = this.random.pick(this.tables);
    const remove = () => ({ sql: `DELETE FROM ${t.name}${this.target(t, 'USING')}${this.returning(t)}` });
    const [insert, update] = [() => this.insert(t), () => this.update(t)];
    return this.random.chance(0.4)
      ? this.select(t)
      : { ...this.one<Statement>(insert, insert, insert, update, update, update, remove), writes: t.name };
  }
}
