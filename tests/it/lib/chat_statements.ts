// Generates whole statements for the schema in chat_schema.ts.
//
// The generator tracks types and the names in scope, so most statements pass the binder and reach an executor. Every
// expression can contain a query, and every query can appear in any clause of any statement or routine. A few choices
// are deliberately wrong. Add each new clause or kind of statement here.
import { chatTables } from './chat_schema.js';
import type { Random } from './random.js';

const TYPES = ['bigint', 'text', 'boolean', 'timestamp', 'jsonb', 'bigint[]', 'numeric', 'record'] as const;
type Type = (typeof TYPES)[number];
interface Column {
  name: string;
  type: Type;
}
interface Table {
  name: string;
  key?: string; // the primary key of a table that can be written
  columns: Column[];
}
/** The names that an expression can use, and the number of levels that it can still nest. */
interface Scope {
  columns: Column[]; // with qualified names
  aliases: string[];
  withItems: Table[];
  depth: number;
}
const EMPTY = { columns: [], aliases: [], withItems: [] };

function table(name: string, key: string | undefined, columns: Record<string, Type>): Table {
  return { name: `team.${name}`, key, columns: Object.entries(columns).map(([name, type]) => ({ name, type })) };
}
const messages = table('messages', 'id', {
  id: 'bigint',
  room: 'bigint',
  sender: 'text',
  sent_at: 'timestamp',
  body: 'text',
});
const marks = table('marks', 'room', { room: 'bigint', seen: 'bigint' });
const notes = table('notes', 'id', { id: 'bigint', room: 'bigint', body: 'text', data: 'jsonb', refs: 'bigint[]' });
const typing = table('typing', 'room, sender', { room: 'bigint', sender: 'text', draft: 'text' });
const inbox = table('inbox', undefined, { room: 'bigint', name: 'text', total: 'bigint' });
export const storedTables = [
  table('people', 'id', { id: 'text', name: 'text' }),
  table('rooms', 'id', { id: 'bigint', name: 'text', owner: 'text' }),
  table('members', 'user_id, room', { room: 'bigint', user_id: 'text' }),
  messages,
  marks,
  notes,
];

/** The chat's schema, followed by the kinds of objects that it lacks. */
export const chatSchema = `${chatTables}
  CREATE TABLE team.notes (id BIGINT PRIMARY KEY, room BIGINT, body TEXT, data JSONB, refs BIGINT[]);
  CREATE INDEX ON team.notes (room, id);
  CREATE POLICY edit ON team.notes USING (room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()));
  CREATE VIEW team.inbox WITH (security_invoker) AS SELECT r.id AS room, r.name,
    (SELECT count(*) FROM team.messages m WHERE m.room = r.id) AS total FROM team.rooms r;
  CREATE FUNCTION team.total(r BIGINT) RETURNS BIGINT STABLE LANGUAGE sql
    AS 'SELECT count(*) FROM team.messages WHERE room = r';
  CREATE FUNCTION team.history(r BIGINT) RETURNS SETOF team.messages STABLE LANGUAGE sql
    AS 'SELECT * FROM team.messages WHERE room = r';
  CREATE FUNCTION team.is_member(r BIGINT) RETURNS BOOLEAN STABLE SECURITY DEFINER LANGUAGE sql
    AS 'SELECT EXISTS (SELECT FROM team.members WHERE room = r AND user_id = current_user_id())';
  GRANT EXECUTE ON FUNCTION team.is_member TO authenticated;
  CREATE FUNCTION team.preview(r BIGINT) RETURNS TEXT STABLE LANGUAGE plpgsql AS $$
    DECLARE m record;
    BEGIN
      FOR m IN SELECT * FROM team.messages WHERE room = r ORDER BY id DESC LOOP RETURN m.body; END LOOP;
      RETURN NULL;
    END $$;
  CREATE FUNCTION team.mark(r BIGINT) RETURNS BIGINT LANGUAGE plpgsql AS $$
    BEGIN
      UPDATE team.marks SET seen = team.total(r) WHERE room = r;
      RETURN r;
    END $$;
  CREATE FUNCTION team.noted() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
      PERFORM FROM team.messages WHERE room = NEW.room;
      RETURN NEW;
    END $$;
  CREATE TRIGGER earlier BEFORE UPDATE OF data ON team.notes FOR EACH ROW EXECUTE FUNCTION team.noted();
  CREATE TRIGGER later AFTER UPDATE OF body ON team.notes FOR EACH ROW EXECUTE FUNCTION team.noted()`;

/** Appears only in rows that the user "ann" cannot see, whatever she writes. */
export const HIDDEN = 'classified';

/** Adds the rows that are missing. Ann is a member of rooms 1 to 3, and owns room 1. */
export const chatRows = `
  INSERT INTO team.people VALUES ('ann', 'Ann'), ('ben', 'Ben') ON CONFLICT DO NOTHING;
  INSERT INTO team.rooms VALUES (1, 'Lisbon', 'ann'), (2, 'Oslo', 'ben'), (3, 'Rome', 'ben'), (4, '${HIDDEN}', 'ben')
    ON CONFLICT DO NOTHING;
  INSERT INTO team.members VALUES (1, 'ann'), (2, 'ann'), (3, 'ann'), (2, 'ben'), (4, 'ben') ON CONFLICT DO NOTHING;
  INSERT INTO team.messages (id, room, sender, body)
    SELECT n, 1 + n % 4, 'ben', CASE n % 4 WHEN 3 THEN '${HIDDEN}' ELSE nullif('hello ' || n, 'hello 5') END
    FROM generate_series(1, 14) n ON CONFLICT DO NOTHING;
  INSERT INTO team.notes VALUES (1, 1, 'tram', '{"a": [1, 2]}', '{1,2}'), (2, 2, NULL, NULL, NULL),
    (3, 3, '', '[]', '{}'), (4, 4, '${HIDDEN}', '"${HIDDEN}"', '{4}') ON CONFLICT DO NOTHING;
  EXECUTE AS USER 'ann' (INSERT INTO team.marks VALUES (1, 0), (2, 5), (3, 9), (4, 0) ON CONFLICT DO NOTHING)`;

const LITERALS: Record<Type, string[]> = {
  bigint: ['0', '1', '1', '2', '2', '3', '4', '7', '20', '(-1)', '4294967296'],
  text: ["'ann'::text", "'hello 1'::text", "''::text", `'"é\\,{}()'::text`, "E'\\n\\x01'::text", 'current_user'],
  boolean: ['true', 'true', 'false'],
  timestamp: ['now()::timestamp', "timestamp '2024-02-29 12:00'"],
  jsonb: [`'{"a": [1, {"b": null}]}'::jsonb`, `'[1, "x"]'::jsonb`, "'null'::jsonb"],
  'bigint[]': ["'{1,2,NULL}'::bigint[]", "'{}'::bigint[]"],
  numeric: ['1.5', '0.001', '(-20.25)'],
  record: ["ROW(1, 'a')", 'ROW(NULL)', 'ROW()'],
};

// In a template, <type> is an expression and <?type,type> is a query with those columns. T is one random type for the
// whole template, R is the type of the result, and `any` is a new random type.
const GENERIC = [
  'CASE WHEN <boolean> THEN <R> ELSE <R> END',
  'CASE <bigint> WHEN 1 THEN <R> END',
  'coalesce(<R>, <R>)',
  'nullif(<R>, <R>)',
  'greatest(<R>, <R>)',
];
const OPERATORS: Record<Type, string[]> = {
  bigint: [
    '(<bigint> + <bigint>)',
    '(<bigint> % 3)',
    '(<bigint> / <bigint>)',
    'length(<text>)',
    'cardinality(<bigint[]>)',
    '(<bigint[]>)[1]',
    '(ROW(<bigint>, <any>)).f1',
    'team.total(<bigint>)',
    'team.mark(<bigint>)',
  ],
  text: [
    '(<text> || <text>)',
    '(<any>)::text',
    'lower(<text>)',
    'concat(<any>, <any>)',
    "format('%s %L', <any>, <any>)",
    "(<jsonb> ->> 'a')",
    'team.preview(<bigint>)',
    'pg_typeof(<any>)::text',
  ],
  boolean: [
    '(<T> = <T>)',
    '(<bigint> = <bigint>)',
    '(<bigint> <= <bigint>)',
    '(<T> IS DISTINCT FROM <T>)',
    '(<any> IS NULL)',
    '(<any> IS NOT NULL)',
    '(<boolean> AND <boolean>)',
    '(<boolean> OR <boolean>)',
    '(NOT <boolean>)',
    '(<T> IN (<T>, <T>))',
    '(<bigint> BETWEEN 1 AND <bigint>)',
    '(<bigint> = ANY ((<bigint[]>)::bigint[]))',
    "(<text> LIKE 'h%')",
    '(<jsonb> @> <jsonb>)',
    '((<bigint>, <T>) > (<bigint>, <T>))',
    'EXISTS (<?any>)',
    '(NOT EXISTS (<?>))',
    '(<T> IN (<?T>))',
    '(<bigint> NOT IN (<?bigint>))',
    '(<T> >= ALL (<?T>))',
    '((<bigint>, <T>) IN (<?bigint,T>))',
    '((<bigint>, <T>) = (<?bigint,T>))',
    'team.is_member(<bigint>)',
  ],
  timestamp: ["(<timestamp> + interval '1 day')", "date_trunc('hour', <timestamp>)"],
  jsonb: [
    'to_jsonb(<any>)',
    'to_jsonb(<record>)',
    "jsonb_build_object('a', <any>)",
    '(<jsonb> || <jsonb>)',
    '(<jsonb> -> 0)',
    'to_jsonb(ARRAY[<record>])',
    'to_jsonb(ARRAY(<?any>))',
  ],
  'bigint[]': ['ARRAY[<bigint>, <bigint>]::bigint[]', 'ARRAY(<?bigint>)::bigint[]', '(<bigint[]> || <bigint[]>)'],
  numeric: ['(<numeric> * <bigint>)', 'round(<numeric>, 1)'],
  record: ['ROW(<any>)', '(<any>, <any>)', 'ROW(ARRAY[<record>], <any>)'],
};
const AGGREGATES: Record<Type, string[]> = {
  bigint: ['count(*)', 'count(*)', 'count(DISTINCT <any>)', 'max(<bigint>)', 'count(*) FILTER (WHERE <boolean>)'],
  text: ['min(<text>)', "string_agg(<text>, ',' ORDER BY <any>)"],
  boolean: ['bool_or(<boolean>)'],
  timestamp: ['max(<timestamp>)'],
  jsonb: ['jsonb_agg(<any>)', 'jsonb_object_agg(<text>, <any>)'],
  'bigint[]': ['array_agg((<bigint>)::bigint)'],
  numeric: ['avg(<bigint>)', 'sum(<numeric>)'],
  record: ['(array_agg(<record>))[1]', '(count(*), min(<text>))'],
};
const WINDOWS = [
  'lag(<R>) OVER (ORDER BY <any>)',
  'first_value(<R>) OVER (PARTITION BY <any> ORDER BY <bigint> ROWS 1 PRECEDING)',
  'CASE WHEN row_number() OVER () < 3 THEN <R> END',
];
// Names that code could mistake for system columns, or could fail to escape.
const ODD_NAMES = ['_seq', '_deleted', 'U&"\\005fseq"', '"a""\\b"', '"?column?"', 'c0'];

export class ChatStatements {
  private names = 0;
  constructor(private readonly random: Random) {}

  /** Returns a statement of any kind. */
  statement(): string {
    const scope = this.begin();
    return this.oneOf(
      [5, () => this.result(scope)],
      [8, () => this.write(scope)],
      [2, () => this.writingWith(scope)],
      [3, () => `DO $$${this.block(scope)}$$`],
    );
  }

  /** Returns a SELECT. */
  select(): string {
    return this.result(this.begin());
  }

  private begin(): Scope {
    this.names = 0;
    return { ...EMPTY, depth: this.random.pick([1, 1, 1, 1, 2, 2, 2, 2, 3, 4]) };
  }

  private oneOf<T>(...choices: [weight: number, build: () => T][]): T {
    let left = this.random.next() * choices.reduce((sum, [weight]) => sum + weight, 0);
    return choices.find(([weight]) => (left -= weight) < 0)![1]();
  }
  private maybe(probability: number, build: () => string): string {
    return this.random.chance(probability) ? build() : '';
  }
  private several<T>(max: number, build: () => T): T[] {
    return Array.from({ length: this.random.range(1, max) }, build);
  }
  private type(): Type {
    return this.random.pick(this.random.chance(0.6) ? TYPES.slice(0, 2) : TYPES);
  }

  // ---- expressions ----

  private expand(template: string, scope: Scope, result: Type = 'text'): string {
    const bound: Record<string, Type> = { T: this.type(), R: result };
    const resolve = (name: string) => (name === 'any' ? this.type() : (bound[name] ?? name));
    return template.replace(/<(\?)?([\w[\],]*)>/g, (_, isQuery, names: string) =>
      isQuery ? this.query(names.split(',').filter(Boolean).map(resolve), scope) : this.expr(resolve(names), scope),
    );
  }

  private leaf(type: Type, scope: Scope): string {
    const names = type === 'record' ? scope.aliases : scope.columns.filter((c) => c.type === type).map((c) => c.name);
    return this.oneOf(
      [names.length > 0 ? 60 : 0, () => this.random.pick(names)],
      [25, () => this.random.pick(LITERALS[type])],
      [2, () => (type === 'record' ? 'NULL' : `NULL::${type}`)],
      [0.3, () => this.random.pick(['NULL', "'1'", 'DEFAULT', 'count(*)', 'generate_series(1, 2)', '_deleted'])],
      [0.3, () => this.leaf(this.type(), scope)],
      [scope.aliases.length > 0 ? 0.3 : 0, () => `${this.random.pick(scope.aliases)}.*`],
    );
  }

  private expr(type: Type, scope: Scope): string {
    const inner = deeper(scope);
    if (scope.depth <= 0) {
      return this.leaf(type, scope);
    }
    return this.oneOf(
      [type === 'boolean' ? 1 : 10, () => this.leaf(type, scope)],
      [type === 'boolean' ? 14 : 4, () => this.expand(this.random.pick(OPERATORS[type]), inner, type)],
      [1, () => this.expand(this.random.pick(GENERIC), inner, type)],
      [3, () => `(${this.query([type], inner, true)})`],
    );
  }

  // Returns a condition that often compares a column of `own`, so that the statement uses keys and indexes.
  private condition(own: Column[], scope: Scope): string {
    const comparable = own.filter((c) => c.type === 'bigint' || c.type === 'text');
    const others = { ...scope, columns: scope.columns.filter((c) => !own.includes(c)) };
    const comparison = () => {
      const { name, type } = this.random.pick(comparable);
      return `${name} ${this.random.pick(['=', '=', '=', '>', '<='])} ${this.expr(type, deeper(others))}`;
    };
    const part = () => (comparable.length > 0 && this.random.chance(0.6) ? comparison() : this.expr('boolean', scope));
    return this.several(2, part).join(this.random.chance(0.7) ? ' AND ' : ' OR ');
  }

  // ---- queries ----

  private derived(build: (types: Type[]) => string): Table {
    const types = this.several(3, () => this.type());
    return { name: build(types), columns: types.map((type, i) => ({ name: `c${i}`, type })) };
  }

  // Returns a FROM item. Only a LATERAL one can use the earlier items, which are in `left`.
  private item(outer: Scope, left: Scope): { sql: string; scope: Scope; own: Column[] } {
    const alias = `t${this.names++}`;
    const nests = Number(outer.depth > 0);
    const call = (template: string, type: Type) => ({
      name: this.expand(template, deeper(left)),
      columns: [{ name: 'c0', type }],
    });
    const source = this.oneOf<Table>(
      [16, () => this.random.pick([...storedTables, messages, messages])],
      [1, () => this.random.pick([inbox, inbox, typing])],
      [outer.withItems.length * 12, () => this.random.pick(outer.withItems)],
      [2 * nests, () => this.derived((types) => `(${this.query(types, deeper(outer))})`)],
      [2 * nests, () => this.derived((types) => `LATERAL (${this.query(types, deeper(left))})`)],
      [nests, () => call(this.random.pick(['unnest(<bigint[]>)', 'generate_series(1, <bigint> % 4)']), 'bigint')],
      [nests / 2, () => call('jsonb_array_elements(jsonb_build_array(<any>))', 'jsonb')],
      [nests, () => ({ ...messages, name: this.expand('team.history(<bigint>)', deeper(left)) })],
    );
    const list = source.columns[0].name === 'c0' ? `(${source.columns.map((c) => c.name)})` : '';
    return { sql: `${source.name} ${alias}${list}`, ...this.enter(source, alias, left) };
  }

  private enter(source: Table, alias: string, scope: Scope): { scope: Scope; own: Column[] } {
    const own = source.columns.map((c) => ({ ...c, name: `${alias}.${c.name}` }));
    if (storedTables.includes(source) && this.random.chance(0.1)) {
      own.push({ name: `${alias}._seq`, type: 'bigint' });
    }
    return { own, scope: { ...scope, columns: [...scope.columns, ...own], aliases: [...scope.aliases, alias] } };
  }

  // Returns the FROM and WHERE clauses of a query.
  private from(outer: Scope): { sql: string; scope: Scope; own: Column[] } {
    let { sql, scope, own } = this.item(outer, outer);
    for (let n = 0; n < 2 && this.random.chance(0.22); n++) {
      const right = this.item(outer, scope);
      const kind = this.random.pick(['', '', '', 'LEFT', 'LEFT', 'RIGHT', 'FULL']);
      scope = right.scope;
      own = [...own, ...right.own];
      sql += ` ${kind} JOIN ${right.sql} ON ${this.condition(right.own, deeper(scope))}`;
    }
    return { sql: `FROM ${sql} ${this.maybe(0.65, () => `WHERE ${this.condition(own, scope)}`)}`, scope, own };
  }

  private named(sql: string): string {
    return sql + this.maybe(0.04, () => ` AS ${this.random.pick(ODD_NAMES)}`);
  }

  private plain(types: Type[], outer: Scope): string {
    const { sql, scope, own } = this.from(outer);
    const output = (type: Type) =>
      this.random.chance(0.06) ? this.expand(this.random.pick(WINDOWS), deeper(scope), type) : this.expr(type, scope);
    const outputs = types.map((type) => this.named(output(type)));
    const key = this.random.pick(own).name;
    return this.oneOf(
      [10, () => `SELECT ${outputs} ${sql}`],
      [3, () => `SELECT ${outputs} ${sql} ORDER BY ${key} DESC`],
      [1, () => `SELECT ${outputs} ${sql} ORDER BY coalesce(${this.expr(this.type(), scope)}) NULLS FIRST`],
      [types.length, () => `SELECT DISTINCT ${this.maybe(0.4, () => `ON (${key})`)} ${outputs} ${sql}`],
      [0.4, () => `SELECT ${outputs} ${sql} FOR ${this.random.pick(['UPDATE', 'SHARE', 'UPDATE SKIP LOCKED'])}`],
    );
  }

  private grouped(types: Type[], outer: Scope): string {
    const { sql, scope, own } = this.from(outer);
    const keys = this.random.chance(0.4) ? this.several(2, () => this.random.pick(own)) : [];
    const groups = { ...outer, columns: [...outer.columns, ...keys] };
    // An aggregate of outer columns alone belongs to the outer query, where it is rarely valid.
    const input = this.random.chance(0.1) ? scope : { ...scope, columns: own, aliases: scope.aliases.slice(-1) };
    const output = (type: Type) =>
      this.random.chance(0.75)
        ? this.expand(this.random.pick(AGGREGATES[type]), deeper(input))
        : this.expr(type, groups);
    const list = `${this.random.pick(['', '', '', 'ROLLUP', 'CUBE'])} (${keys.map((c) => c.name)})`;
    const having = this.maybe(0.15, () => `HAVING ${output('boolean')}`);
    return `SELECT ${types.map(output)} ${sql} ${keys.length > 0 ? `GROUP BY ${list}` : ''} ${having}`;
  }

  // Returns a WITH clause whose item comes from `body`, followed by the statement that `rest` returns.
  private withItem(scope: Scope, body: (types: Type[], name: string) => string, rest: (s: Scope) => string): string {
    const name = `w${this.names++}`;
    const item = this.derived((types) => body(types, name));
    const recursive = item.name.includes(`FROM ${name} `) ? 'RECURSIVE' : '';
    const materialized = this.maybe(0.2, () => 'MATERIALIZED');
    const statement = rest({ ...scope, withItems: [...scope.withItems, { ...item, name }] });
    return `WITH ${recursive} ${name}(${item.columns.map((c) => c.name)})
      AS ${materialized} (${item.name}) ${statement}`;
  }

  private query(types: Type[], scope: Scope, isScalar = false): string {
    const inner = deeper(scope);
    const nests = Number(scope.depth > 0);
    const row = () => types.map((type) => this.expr(type, inner));
    const operator = this.random.pick(['UNION', 'UNION ALL', 'INTERSECT', 'EXCEPT ALL']);
    // The recursive term returns only rows that it has read, so UNION ends the recursion.
    const body = (columns: Type[], name: string) =>
      `(${this.query(columns, inner)})` +
      this.maybe(0.25, () => ` UNION SELECT * FROM ${name} WHERE ${this.expr('boolean', inner)}`);
    const sql = this.oneOf(
      [10, () => this.plain(types, scope)],
      [5, () => this.grouped(types, scope)],
      [1, () => `SELECT ${row().map((sql) => this.named(sql))}`],
      [Math.sign(types.length), () => `VALUES ${this.several(2, () => `(${row()})`)}`],
      [2 * nests, () => `(${this.query(types, inner)}) ${operator} (${this.query(types, inner)})`],
      [2 * nests, () => this.withItem(inner, body, (s) => this.plain(types, s))],
    );
    if (isScalar) {
      return sql + this.maybe(0.9, () => ' LIMIT 1');
    }
    const limit = this.random.pick([' LIMIT 3', ' LIMIT 2 OFFSET 1', ' LIMIT abs(<bigint>)']);
    return sql + this.maybe(0.2, () => this.expand(limit, inner));
  }

  // Returns a select list or a RETURNING list of any width.
  private outputs(scope: Scope): string {
    const output = () =>
      this.oneOf(
        [12, () => this.named(this.expr(this.type(), scope))],
        [4, () => `(${this.query([this.type()], deeper(scope), true)})`],
        [3, () => this.random.pick(['*', `${scope.aliases.at(-1)}.*`])],
        [1, () => this.expand(this.random.pick(['(<record>).*', 'ARRAY[<record>]', 'unnest(<bigint[]>)']), scope)],
      );
    return this.several(3, output).join();
  }

  // Returns a query whose columns can have any number and types.
  private result(outer: Scope): string {
    if (this.random.chance(0.5)) {
      return this.query(this.random.chance(0.06) ? [] : this.several(3, () => this.type()), outer);
    }
    const { sql, scope } = this.from(outer);
    return `SELECT ${this.outputs(scope)} ${sql}`;
  }

  // ---- writes ----

  // Returns a value that usually satisfies the column's constraints and policies.
  private value({ name, type }: Column, scope: Scope): string {
    const usual: Record<string, string> = {
      id: type === 'text' ? 'current_user' : `${this.random.range(1, 60)}`,
      room: `${this.random.range(1, 3)}`,
      sender: 'current_user',
      owner: 'current_user',
      sent_at: 'now()',
    };
    return name in usual && this.random.chance(0.8) ? usual[name] : this.expr(type, scope);
  }

  private assignments({ columns }: Table, scope: Scope): string {
    const last = this.random.range(1, columns.length - 1);
    const [a, b] = [columns[last], columns[this.random.int(last)]];
    return this.oneOf(
      [12, () => `SET ${a.name} = ${this.value(a, scope)}`],
      [1, () => `SET ${a.name} = DEFAULT, ${b.name} = ${this.value(b, scope)}`],
      [1, () => `SET (${a.name}, ${b.name}) = (${this.value(a, scope)}, ${this.value(b, scope)})`],
      [1, () => `SET (${a.name}, ${b.name}) = (${this.query([a.type, b.type], deeper(scope), true)})`],
    );
  }

  // Returns an INSERT, UPDATE, DELETE or MERGE. If `types` is set, the statement returns such columns.
  private write(outer: Scope, types?: Type[]): string {
    const target = this.random.pick([...storedTables, marks, marks, marks, notes, notes, notes, typing]);
    const alias = `t${this.names++}`;
    const { scope, own } = this.enter(target, alias, outer);
    const name = `${target.name} AS ${alias}`;
    const list = `(${target.columns.map((c) => c.name)})`;
    const row = (s: Scope) => target.columns.map((c) => this.value(c, s));
    const where = (s: Scope) => `WHERE ${this.random.chance(0.7) ? this.condition(own, s) : 'TRUE'}`;
    const returning = (s: Scope) =>
      types ? `RETURNING ${types.map((t) => this.expr(t, s))}` : this.maybe(0.6, () => `RETURNING ${this.outputs(s)}`);
    const joined = (keyword: string, probability: number) => {
      const item = this.random.chance(probability) && this.item(outer, outer);
      return item
        ? { sql: `${keyword} ${item.sql}`, scope: this.enter(target, alias, item.scope).scope, item: item.scope }
        : { sql: '', scope, item: outer };
    };

    const insert = () => {
      const source = this.random.chance(0.3) && this.from(deeper(outer));
      const rows = source
        ? `SELECT ${row(source.scope)} ${source.sql} LIMIT 2`
        : `VALUES ${this.several(2, () => `(${row(outer)})`)}`;
      const both = this.enter({ ...target }, 'excluded', scope).scope;
      const conflict = this.oneOf(
        [target === typing ? 20 : 1, () => ''],
        [2, () => 'ON CONFLICT DO NOTHING'],
        [3, () => `ON CONFLICT (${target.key}) DO UPDATE ${this.assignments(target, both)} ${where(both)}`],
      );
      return `INSERT INTO ${name} ${list} ${rows} ${conflict} ${returning(scope)}`;
    };
    const update = () => {
      const { sql, scope } = joined('FROM', 0.25);
      return `UPDATE ${name} ${this.assignments(target, scope)} ${sql} ${where(scope)} ${returning(scope)}`;
    };
    const remove = () => {
      const { sql, scope } = joined('USING', 0.25);
      return `DELETE FROM ${name} ${sql} WHERE ${this.condition(own, scope)} ${returning(scope)}`;
    };
    const merge = () => {
      const { sql, scope, item } = joined('USING', 1);
      const test = (s: Scope) => this.maybe(0.4, () => `AND ${this.expr('boolean', s)}`);
      const action = this.random.pick([`UPDATE ${this.assignments(target, scope)}`, 'DELETE', 'DO NOTHING']);
      const unmatched = this.maybe(
        0.5,
        () => `WHEN NOT MATCHED ${test(item)} THEN INSERT ${list} VALUES (${row(item)})`,
      );
      return `MERGE INTO ${name} ${sql} ON ${this.condition(own, scope)}
        WHEN MATCHED ${test(scope)} THEN ${action} ${unmatched}`;
    };
    return this.oneOf([target === typing ? 40 : 4, insert], [5, update], [1, remove], [types ? 0 : 1, merge]);
  }

  private writingWith(scope: Scope): string {
    return this.withItem(
      deeper(scope),
      (types) => (this.random.chance(0.7) ? this.write(deeper(scope), types) : this.query(types, deeper(scope))),
      (s) => (this.random.chance(0.5) ? this.write(s) : this.plain([this.type()], s)),
    );
  }

  // ---- PL/pgSQL ----

  private block(outer: Scope): string {
    const variable = { name: `v${this.names++}`, type: this.type() };
    const initial = this.expr(variable.type, deeper(outer));
    const scope = { ...outer, columns: [...outer.columns, variable] };
    const body = this.several(2, () => `${this.command(variable, scope)};`).join(' ');
    const handler = this.maybe(
      0.25,
      () => `EXCEPTION WHEN data_exception OR integrity_constraint_violation OR
      raise_exception OR insufficient_privilege THEN ${this.command(variable, deeper(scope))};`,
    );
    return `DECLARE r record; m team.marks; ${variable.name} ${variable.type} := ${initial};
      BEGIN ${body} ${handler} END`;
  }

  private command(variable: Column, scope: Scope): string {
    const { name, type } = variable;
    const inner = deeper(scope);
    const nests = Number(scope.depth > 0);
    const next = (s = inner) => this.command(variable, s);
    const odd = () => `(SELECT ${this.expr('text', inner)} AS ${this.random.pick(ODD_NAMES.slice(0, 3))})`;
    const dynamic = { ...inner, ...EMPTY, columns: [{ name: '$1', type }] };
    return this.oneOf(
      [2, () => `${name} := ${this.expr(type, scope)}`],
      [2, () => `${this.plain([type], inner)} INTO ${name}`],
      [1, () => `${this.plain(['bigint', 'bigint'], inner)} INTO m; RAISE NOTICE '% %', m, m.seen`],
      [3, () => `${this.write(inner, [type])} INTO ${this.random.pick([name, 'r'])}`],
      [1, () => `EXECUTE $q$${this.result(dynamic)}$q$ INTO r USING ${name}`],
      [1, () => this.expand("RAISE NOTICE '% %', <any>, <any>", scope)],
      [1, () => `RAISE ${this.random.pick(['NOTICE', 'EXCEPTION'])} USING MESSAGE = ${odd()}, DETAIL = ${odd()}`],
      [1, () => `PERFORM ${this.expr(this.type(), scope)}`],
      [nests, () => `IF (${this.expr('boolean', scope)}) THEN ${next()}; ELSE ${next()}; END IF`],
      [2 * nests, () => `FOR r IN ${this.result(inner)} LOOP ${next({ ...inner, aliases: ['r'] })}; END LOOP`],
      [nests, () => `FOR i IN 1..(${this.expr('bigint', inner)}) % 3 LOOP ${next()}; END LOOP`],
      [nests, () => this.block(inner)],
    );
  }
}

function deeper(scope: Scope): Scope {
  return { ...scope, depth: scope.depth - 1 };
}
