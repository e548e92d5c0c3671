// Generates random migrations that are valid in PostgreSQL more often than not.
//
// All names come from short lists, so that a name soon belongs to another object than the one that a view, policy or
// default was written for. Every table keeps its primary key `k`, which makes the effect of each statement independent
// of the physical order of rows.
import type { Random } from './random.js';
import type { Wire } from './wire.js';

interface Column {
  name: string;
  type: string;
  isSerial?: boolean; // also true for an identity column
}
export interface Relation {
  name: string;
  kind: string; // pg_class.relkind
  columns: Column[]; // without `k`
  isOpen: boolean; // every user can read all rows
  parts: string[][]; // the kind and name of each policy, trigger and constraint
}
export interface Schema {
  relations: Relation[];
  enums: Record<string, string[]>;
  functions: string[];
}

/**
 * Reads the objects of the current schema from pg_catalog. Names are quoted where necessary. The sequences of serial
 * columns are omitted, because KalamDB renames them together with their table or column.
 */
export async function readSchema(wire: Wire): Promise<Schema> {
  const sql = `SELECT json_build_object(
    'relations', ARRAY(SELECT json_build_object('name', quote_ident(relname), 'kind', relkind,
      'columns', ARRAY(SELECT json_build_object('name', quote_ident(attname), 'type', atttypid::regtype,
        'isSerial', attidentity <> '' OR EXISTS (SELECT FROM pg_attrdef
          WHERE (adrelid, adnum) = (attrelid, attnum) AND pg_get_expr(adbin, adrelid) ~ '_seq'))
        FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attname <> 'k'
        ORDER BY attnum),
      'isOpen', EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid AND polname = 'open'),
      'parts', ARRAY(SELECT ARRAY['POLICY', polname::text] FROM pg_policy WHERE polrelid = c.oid AND polname ~ '^p'
        UNION SELECT ARRAY['TRIGGER', tgname::text] FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal
        UNION SELECT ARRAY['CONSTRAINT', conname::text] FROM pg_constraint WHERE conrelid = c.oid AND contype <> 'p'
        ORDER BY 1))
      FROM pg_class c WHERE relnamespace = n.oid AND relkind IN ('r', 'v', 'S') AND relname !~ '_seq' ORDER BY relname),
    'enums', (SELECT coalesce(json_object_agg(typname, ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid
      ORDER BY 1) ORDER BY typname), '{}') FROM pg_type t WHERE typnamespace = n.oid AND typtype = 'e'),
    'functions', ARRAY(SELECT proname FROM pg_proc WHERE pronamespace = n.oid ORDER BY 1))
    FROM pg_namespace n WHERE nspname = current_schema()`;
  return JSON.parse((await wire.value(sql))!);
}

export const USERS = ['ann', 'bob'];
const RELATIONS = ['r1', 'r2', 'r3', 'r4', 'r5', 'r6', 'r7', 'r8', 'r9', '"Ten"', 'ten'];
const COLUMNS = ['a', 'b', 'c', 'd', 'id', 'who', 'r1'];
const ENUMS = ['mood', 'context', 'state'];
const LABELS = ['ann', 'bob', 'low', 'high', '1'];
const FUNCTIONS = ['f1', 'f2'];
const TRIGGER_FUNCTIONS = ['t1', 't2'];

// Thrown if the schema has no object that the chosen kind of statement needs.
class NoSuchObject extends Error {}

export class Migrations {
  private schema!: Schema;
  private lastKey = 10;
  /**
   * With `userTables`, half of the tables are USER tables, which PostgreSQL does not accept. With `bareTables`, tables
   * are created without rows and never have policies, so that the caller can choose their type.
   */
  constructor(
    private readonly random: Random,
    private readonly options: { userTables?: boolean; bareTables?: boolean } = {},
  ) {}

  /** Returns one DDL statement, followed by any statements that must commit together with it. */
  ddl(schema: Schema): string {
    return this.choose(schema, [
      [schema.relations.filter((r) => r.kind === 'r').length < 3 ? 30 : 2, () => this.createTable()],
      [10, () => this.createView()],
      [25, () => this.alterTable()],
      [14, () => this.rename()],
      [16, () => this.createPart()],
      [12, () => this.createOther()],
      [12, () => this.drop()],
    ]);
  }

  /** Returns a write of one row, whose outcome depends on defaults, triggers and constraints. */
  write(schema: Schema): string {
    const write = () => {
      const table = this.relation('r');
      const { name, type } = this.pick(table.columns);
      return this.random.chance(0.5)
        ? `INSERT INTO ${table.name} (k, ${name}) VALUES (${++this.lastKey}, ${this.literal(type)})`
        : `UPDATE ${table.name} SET ${name} = ${this.literal(type)} WHERE k = ${this.random.range(1, 4)}`;
    };
    return this.choose(schema, [
      [50, write],
      [1, () => 'SELECT 1'],
    ]);
  }

  /** Returns the statements that replace a column with one that is computed from it. */
  backfill(schema: Schema): string {
    const backfill = () => {
      const { name, columns } = this.relation('r');
      const [old, added] = [this.pick(columns).name, this.newName(COLUMNS, columns)];
      return [
        `ALTER TABLE ${name} ADD COLUMN ${added} text`,
        `UPDATE ${name} SET ${added} = ${old}::text WHERE true`,
        `ALTER TABLE ${name} DROP COLUMN ${old}`,
      ].join('; ');
    };
    return this.choose(schema, [
      [50, backfill],
      [1, () => this.createTable()],
    ]);
  }

  /** Returns an INSERT of a table's first rows. */
  fill(schema: Schema, { name, columns }: Pick<Relation, 'name' | 'columns'>): string {
    this.schema = schema;
    const rows = [1, 2, 3, 4].map((k) => `(${[k, ...columns.map((c) => this.literal(c.type))]})`);
    return `INSERT INTO ${name} VALUES ${rows}`;
  }

  private choose(schema: Schema, weighted: [number, () => string][]): string {
    this.schema = schema;
    for (;;) {
      try {
        return this.oneOf(...weighted.flatMap(([weight, generate]) => Array(weight).fill(generate)));
      } catch (error) {
        if (!(error instanceof NoSuchObject)) throw error;
      }
    }
  }

  // ---- names and expressions ----

  private pick<T>(items: T[]): T {
    if (items.length === 0) throw new NoSuchObject();
    return this.random.pick(items);
  }
  private oneOf(...choices: (() => string)[]): string {
    return this.pick(choices)();
  }
  private maybe(text: string, chance = 0.4): string {
    return this.random.chance(chance) ? text : '';
  }
  private relation(kinds: string): Relation {
    return this.pick(this.schema.relations.filter((r) => kinds.includes(r.kind)));
  }
  private existing(functions: string[]): string {
    return this.pick(functions.filter((name) => this.schema.functions.includes(name)));
  }
  // Returns a name that is usually free.
  private newName(names: string[], used: { name: string }[] = this.schema.relations): string {
    return this.pick(names.filter((name) => this.random.chance(0.05) || !used.some((other) => other.name === name)));
  }
  private type(): string {
    return this.pick(['integer', 'integer', 'integer', 'bigint', 'text', 'text', ...Object.keys(this.schema.enums)]);
  }
  private literal(type: string): string {
    return /int/.test(type) ? `${this.random.range(1, 4)}` : `'${this.pick(this.schema.enums[type] ?? LABELS)}'`;
  }
  // Returns an integer expression over one of the columns.
  private number(columns: Column[], prefix = ''): string {
    const { name, type } = this.pick(columns);
    return /int/.test(type) ? prefix + name : `(${prefix}${name} = ${this.literal(type)})::int`;
  }
  private condition(columns: Column[], prefix = ''): string {
    const { name, type } = this.pick(columns);
    return `${prefix}${name} ${this.pick(['=', '<>', '<>', '>=', '<='])} ${this.literal(type)}`;
  }
  // Returns a subquery with unqualified names, which a new column of `inner` can capture.
  private exists(outer: Relation, inner: Relation): string {
    const [left, right] = [inner, outer].map((r) => this.pick(r.columns).name);
    return `EXISTS (SELECT 1 FROM ${inner.name} WHERE ${left}::text = ${right}::text)`;
  }

  // ---- statements ----

  private createTable(): string {
    const name = this.newName(RELATIONS);
    const columns = COLUMNS.filter(() => this.random.chance(0.45)).map((name) => ({ name, type: this.type() }));
    const insert = this.fill(this.schema, { name, columns });
    const definition = `${name} (${['k int PRIMARY KEY', ...columns.map((c) => `${c.name} ${c.type}`)].join(', ')})`;
    if (this.options.bareTables) {
      return `CREATE TABLE ${definition}`;
    }
    if (this.options.userTables && this.random.chance(0.5)) {
      return `CREATE USER TABLE ${definition}; ${insert}`;
    }

    const isOpen = this.random.chance(0.4);
    return [
      `CREATE TABLE ${definition}`,
      insert,
      `ALTER TABLE ${name} ENABLE ROW LEVEL SECURITY`,
      `CREATE POLICY ${isOpen ? 'open' : 'closed'} ON ${name} USING (${isOpen})`,
    ].join('; ');
  }

  private createView(): string {
    const [x, y] = [this.relation('rv'), this.relation('rv')];
    const column = (r = x) => this.pick(r.columns).name;
    const alias = this.pick(COLUMNS);
    // Only KalamDB compares an enum with text, which docs/reference/differences.md describes.
    const mixesEnumAndText = x.columns.some((a) =>
      y.columns.some(
        (b) =>
          a.name === b.name &&
          (a.type === 'text') !== (b.type === 'text') &&
          (a.type in this.schema.enums || b.type in this.schema.enums),
      ),
    );
    const query = this.oneOf(
      () => `SELECT * FROM ${x.name}`,
      () => `SELECT k, ${column()} FROM ${x.name} WHERE ${this.condition(x.columns)}`,
      () => `SELECT k, ${x.name}.${column()} AS ${alias} FROM ${x.name} ORDER BY ${column()}, k LIMIT 2`,
      () => `SELECT k, ${column()} FROM ${x.name} WHERE ${this.exists(x, y)}`,
      () => `SELECT * FROM ${x.name} x NATURAL LEFT JOIN ${mixesEnumAndText ? x.name : y.name} y`,
      () => `SELECT k, ${column()}, y.${column(y)} AS ${alias} FROM ${x.name} x JOIN ${y.name} y USING (k)`,
      () => `SELECT min(k) AS k, ${column()} AS ${alias} FROM ${x.name} GROUP BY ${this.pick([alias, '2'])}`,
      () => `WITH ${y.name} AS (SELECT * FROM ${x.name}) SELECT k, ${column()} FROM ${y.name}`,
      () => `SELECT k, ${alias} FROM ${x.name} x (k, ${alias})`,
      () => `SELECT k, ${column()}::text FROM ${x.name} UNION SELECT -k, ${column(y)}::text FROM ${y.name}`,
      () => `SELECT k, ${this.existing(FUNCTIONS)}(${this.number(x.columns)}) AS ${alias} FROM ${x.name}`,
    );
    const target = this.random.chance(0.2)
      ? `OR REPLACE VIEW ${this.relation('v').name}`
      : `VIEW ${this.newName(RELATIONS)}`;
    return `CREATE ${target} WITH (security_invoker = true) AS ${query}`;
  }

  private alterTable(): string {
    const table = this.relation('r');
    if (this.random.chance(0.06)) {
      const name = this.newName(COLUMNS, table.columns);
      const type = this.pick(['serial', 'int GENERATED BY DEFAULT AS IDENTITY']);
      return `ALTER TABLE ${table.name} ADD COLUMN ${name} ${type}; UPDATE ${table.name} SET ${name} = k WHERE true`;
    }
    const actions = Array.from({ length: this.pick([1, 1, 1, 2, 2, 3]) }, () => this.action(table));
    return `ALTER TABLE ${table.name} ${actions.join(', ')}`;
  }

  private action({ columns }: Relation): string {
    const type = this.type();
    const add = () => `ADD COLUMN ${this.maybe('IF NOT EXISTS ', 0.1)}${this.newName(COLUMNS, columns)}`;
    const old = this.pick(columns);
    const alter = `ALTER COLUMN ${old.name}`;
    return this.oneOf(
      () => `${add()} ${type}`,
      () => `${add()} ${type} DEFAULT ${this.literal(type)}${this.maybe(' NOT NULL')}`,
      () => `${add()} bigint GENERATED ALWAYS AS (${this.number(columns)} + 1) STORED`,
      () => `DROP COLUMN ${old.name}${this.maybe(' CASCADE')}`,
      () => `DROP COLUMN IF EXISTS ${this.pick([...COLUMNS, '"A"'])}${this.maybe(' CASCADE')}`,
      () => `${alter} TYPE ${type}${this.maybe(` USING ${old.name}::text::${type}`)}`,
      () => `${alter} TYPE ${this.pick(['int', 'bigint'])} USING (${this.number(columns)} * 3 + k) % 5`,
      () => `${alter} SET DEFAULT ${this.literal(old.type)}`,
      () => `${alter} SET DEFAULT nextval('${this.relation('S').name}')`,
      () => `${alter} ${this.pick(['DROP DEFAULT', 'SET NOT NULL', 'DROP NOT NULL'])}`,
    );
  }

  private rename(): string {
    const column = () => {
      const { name, columns } = this.relation('r');
      return `ALTER TABLE ${name} RENAME COLUMN ${this.pick(columns).name} TO ${this.newName(COLUMNS, columns)}`;
    };
    return this.oneOf(
      column,
      column,
      column,
      () => `ALTER TABLE ${this.relation('r').name} RENAME TO ${this.newName(RELATIONS)}`,
      () => `ALTER VIEW ${this.relation('v').name} RENAME TO ${this.newName(RELATIONS)}`,
      () => `ALTER SEQUENCE ${this.relation('S').name} RENAME TO ${this.newName(RELATIONS)}`,
      () => `ALTER TYPE ${this.pick(Object.keys(this.schema.enums))} RENAME TO ${this.pick(ENUMS)}`,
      () => {
        const type = this.pick(Object.keys(this.schema.enums));
        return `ALTER TYPE ${type} RENAME VALUE ${this.literal(type)} TO '${this.pick(LABELS)}'`;
      },
    );
  }

  // Creates a policy, trigger, constraint or index.
  private createPart(): string {
    const table = this.relation('r');
    const { name, columns } = table;
    const n = this.random.int(4);
    const column = this.pick(columns).name;
    const policy = (condition: string) => `CREATE POLICY p${n} ON ${name} USING (${condition})`;
    // The subquery reads an open table, because PostgreSQL accepts a cycle of policies that KalamDB rejects.
    const sources = this.schema.relations.filter((r) => r.isOpen && !table.isOpen);
    const policies = [
      () => policy(this.condition(columns)),
      () => policy(`${column}::text = current_user`),
      () => policy(this.exists(table, this.pick(sources))),
    ];
    return this.oneOf(
      ...(this.options.bareTables ? [] : policies),
      () =>
        `CREATE TRIGGER g${n} BEFORE INSERT OR UPDATE${this.maybe(` OF ${column}`)} ON ${name} FOR EACH ROW ` +
        `${this.maybe(`WHEN (${this.condition(columns, 'NEW.')}) `)}` +
        `EXECUTE FUNCTION ${this.existing(TRIGGER_FUNCTIONS)}()`,
      () => `ALTER TABLE ${name} ADD CONSTRAINT c${n} CHECK (k < 10 OR ${this.condition(columns)})`,
      () => `ALTER TABLE ${name} ADD CONSTRAINT c${n} FOREIGN KEY (${column}) REFERENCES ${this.relation('r').name}`,
      () => `CREATE UNIQUE INDEX i${n} ON ${name} (${column}) WHERE k > 3 AND ${this.condition(columns)}`,
    );
  }

  // Creates or changes an enum, a sequence or a function.
  private createOther(): string {
    const labels = LABELS.filter((label) => label === 'ann' || this.random.chance(0.5)).map((label) => `'${label}'`);
    const n = this.random.range(2, 4);
    return this.oneOf(
      () => `CREATE TYPE ${this.pick(ENUMS)} AS ENUM (${labels})`,
      () => {
        const type = this.pick(Object.keys(this.schema.enums));
        return `ALTER TYPE ${type} ADD VALUE '${this.pick(LABELS)}' BEFORE ${this.literal(type)}`;
      },
      () => `CREATE SEQUENCE ${this.newName(RELATIONS)} INCREMENT ${n}`,
      () => {
        const { name, columns } = this.relation('r');
        return `ALTER SEQUENCE ${this.relation('S').name} OWNED BY ${name}.${this.pick(columns.filter((c) => !c.isSerial)).name}`;
      },
      () => `CREATE OR REPLACE FUNCTION ${this.pick(FUNCTIONS)}(x bigint) RETURNS bigint
        LANGUAGE sql IMMUTABLE AS 'SELECT x * ${n}'`,
      () => `CREATE OR REPLACE FUNCTION ${this.pick(TRIGGER_FUNCTIONS)}() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN IF NEW.k > 10 AND TG_OP = ''INSERT'' THEN NEW.k := NEW.k + ${n}00000; END IF; RETURN NEW; END'`,
    );
  }

  private drop(): string {
    const cascade = this.maybe(' CASCADE');
    return this.oneOf(
      () => `DROP TABLE ${this.relation('r').name}${cascade}`,
      () => `DROP VIEW ${this.relation('v').name}${cascade}`,
      () => `DROP SEQUENCE ${this.relation('S').name}${cascade}`,
      () => `DROP ${this.pick(['TABLE', 'VIEW', 'SEQUENCE'])} IF EXISTS ${this.pick(RELATIONS)}${cascade}`,
      () => `DROP TYPE ${this.pick(ENUMS)}${cascade}`,
      () => `DROP FUNCTION ${this.pick(this.schema.functions)}${cascade}`,
      () => `DROP INDEX IF EXISTS i${this.random.int(4)}`,
      () => {
        const table = this.relation('r');
        const [kind, name] = this.pick(table.parts);
        return kind === 'CONSTRAINT'
          ? `ALTER TABLE ${table.name} DROP CONSTRAINT ${name}`
          : `DROP ${kind} ${name} ON ${table.name}`;
      },
    );
  }
}
