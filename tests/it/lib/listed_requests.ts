// Generates requests from a server's own lists of allowed statements and operations. Nothing here knows an application.
//
// A parameter is either extreme for its type, or comes from a row that the account can see. A request needs the latter
// to get past policies and foreign keys.
import assert from 'node:assert/strict';
import type { Client, Reply, Result } from './http.js';
import type { Random } from './random.js';
import { cpuNs, type Server } from './server.js';

/** `name` is the column or argument with which the SQL pairs the parameter, if any. */
interface Parameter {
  name?: string;
  type: string;
  /** Set by `findCostliestTexts`. */
  costliest?: { text: string; ms: number };
}
export interface Entry {
  name: string;
  namespace: string;
  isTransaction: boolean;
  /** True if the entry may be a subscription. It can still write, through a function. */
  isQuery: boolean;
  statements: { sql: string; parameters: Parameter[] }[];
}
export interface SampleRow {
  table: string;
  cells: { name: string; type: string; value: unknown }[];
}
interface Operation {
  namespace_id: string;
  object_name: string;
  operation: 'INSERT' | 'UPDATE' | 'DELETE' | 'SELECT' | 'CALL';
  columns: string[] | null;
  returns_rows: boolean;
}

const quote = (name: string) => `"${name}"`;
const typeName = (type: unknown) => (typeof type === 'string' ? type : Object.keys(type as object)[0]);

/** Returns the statement that the SDK generates for an operation. `key` lists the columns of the primary key. */
function sqlOf({ namespace_id, object_name, operation, columns, returns_rows }: Operation, key: string[]): string {
  const object = `${quote(namespace_id)}.${quote(object_name)}`;
  const names = columns ?? [];
  const returning = returns_rows ? ' RETURNING *' : '';
  let n = 0;
  const pair = (list: string[], operator: string) => list.map((name) => `${quote(name)} ${operator} $${++n}`);
  switch (operation) {
    case 'INSERT':
      return names.length === 0
        ? `INSERT INTO ${object} DEFAULT VALUES${returning}`
        : `INSERT INTO ${object} (${names.map(quote)}) VALUES (${names.map(() => `$${++n}`)})${returning}`;
    case 'UPDATE':
      return `UPDATE ${object} SET ${pair(names, '=')} WHERE ${pair(key, '=').join(' AND ')}${returning}`;
    case 'DELETE':
      return `DELETE FROM ${object} WHERE ${pair(key, '=').join(' AND ')}${returning}`;
    case 'SELECT':
      return `SELECT * FROM ${object} ORDER BY ${key.map(quote)} LIMIT $1`;
    case 'CALL':
      return `SELECT ${object}(${pair(names, '=>')}) r`;
  }
}

/** Returns the name that the SQL compares with parameter `n`, or to which it assigns it. */
function nameOf(sql: string, n: number): string | undefined {
  const [, columns, values] = /\(([^()]*)\)\s*VALUES\s*\(([^()]*)\)/i.exec(sql) ?? [];
  const position = values?.split(',').findIndex((value) => value.trim() === `$${n}`) ?? -1;
  if (position >= 0) {
    return columns.split(',')[position].replace(/\W/g, '');
  }
  return new RegExp(`(\\w+)"?\\s*(?:=>|[<>=@]+)\\s*\\$${n}\\b`).exec(sql)?.[1];
}

async function describe(root: Client, namespace: string, sql: string): Promise<Entry['statements'][number]> {
  const response = await root.post('/v1/api/sql', { describe: sql, namespace_id: namespace });
  const schema = ((await response.json()) as { results?: Result[] }).results?.[0]?.schema;
  // The server cannot describe every statement, such as UNDO. Its parameters then get values of any type.
  const length = Math.max(0, ...[...sql.matchAll(/\$(\d+)/g)].map(([, n]) => Number(n)));
  const parameters = Array.from({ length }, (_, i) => ({
    name: nameOf(sql, i + 1),
    type: typeName(schema?.[i]?.data_type ?? 'Unknown'),
  }));
  return { sql, parameters };
}

/** Returns the SQL strings of an ALLOW STATEMENT. */
function stringsOf(definition: string): string[] {
  const strings = definition.matchAll(/(\$\w*\$)(.*?)\1|'((?:[^']|'')*)'/gs);
  return [...strings].map(([, , dollarQuoted, quoted]) => dollarQuoted ?? quoted.replaceAll("''", "'"));
}

/** Reads all entries of system.allowed_statements and system.allowed_operations, with the types of their parameters. */
export async function readEntries(root: Client): Promise<Entry[]> {
  const entries: Entry[] = [];
  for (const row of await root.objects('SELECT * FROM system.allowed_statements ORDER BY namespace_id, name')) {
    const namespace = String(row.namespace_id);
    const strings = stringsOf(String(row.definition));
    assert.ok(strings.length > 0, String(row.definition));
    entries.push({
      name: String(row.name),
      namespace,
      isTransaction: row.transaction === true,
      isQuery: strings.length === 1 && namespace === 'default' && /^\s*(SELECT|WITH)\b/i.test(strings[0]),
      statements: await Promise.all(strings.map((sql) => describe(root, namespace, sql))),
    });
  }
  const operations = await root.objects('SELECT * FROM system.allowed_operations ORDER BY definition');
  for (const operation of operations as unknown as Operation[]) {
    const key = await root.rows(
      `SELECT column_name FROM system.columns WHERE namespace_id = $1 AND table_name = $2 AND primary_key
       ORDER BY primary_key_pos`,
      [operation.namespace_id, operation.object_name],
    );
    const sql = sqlOf(operation, key.length > 0 ? key.flat().map(String) : ['_seq']);
    entries.push({
      name: `${operation.operation} ${operation.object_name}`,
      namespace: 'default',
      isTransaction: false,
      isQuery: operation.operation === 'SELECT',
      statements: [await describe(root, 'default', sql)],
    });
  }
  return entries;
}

/**
 * Returns some rows of each table in a namespace that the account can read, both its own and those of others. The
 * server must still accept unlisted statements. The account's own id is omitted, or it would soon leave its rooms.
 */
export async function sampleRows(root: Client, account: Client, namespace: string): Promise<SampleRow[]> {
  const tables = await root.rows(
    `SELECT table_name, string_agg('"' || column_name || '"::text', ', ') FROM system.columns
     WHERE namespace_id = $1 AND column_name NOT IN ('_seq', '_deleted') GROUP BY table_name ORDER BY table_name`,
    [namespace],
  );
  const samples: SampleRow[] = [];
  for (const [table, columns] of tables as string[][]) {
    const all = `SELECT * FROM ${quote(namespace)}.${quote(table)}`;
    const { results } = await account.sql(`${all} WHERE CURRENT_USER() IN (${columns}) LIMIT 10; ${all} LIMIT 3`);
    for (const { schema = [], rows = [] } of results ?? []) {
      for (const row of rows) {
        const cells = schema.map(({ name, data_type }, i) => ({ name, type: typeName(data_type), value: row[i] }));
        samples.push({ table, cells: cells.filter(({ name, value }) => name[0] !== '_' && value !== account.user) });
      }
    }
  }
  return samples;
}

const INTEGERS = [0, 1, -1, 2 ** 31 - 1, 2 ** 31, '9223372036854775807', '-9223372036854775808'];
const LENGTHS = [0, 1, 30_000, 60_000, 500_000];
/** Each function returns the next piece of a text. They are costly for parsers, searches, patterns or encoders. */
const PIECES: ((i: number) => string)[] = [
  ...['a', 'a ', '@', '@a ', '@assistant ', '"', '\\', '\n', '\x01', '%_', '(', 'é', '😀', '<&>'].map((s) => () => s),
  (i) => `w${i.toString(36)} `,
  (i) => `w${i.toString(36)} or `,
  (i) => `-w${i.toString(36)} `,
  (i) => `${i.toString(36)}* `,
  (i) => `"a w${i.toString(36)}" `,
  (i) => `@${i.toString(36)}`.padEnd(41, ' .'),
];
const texts = new Map<string, string>();

function textOf(piece: number, length: number): string {
  const key = `${piece} ${length}`;
  if (!texts.has(key)) {
    const characters: string[] = [];
    for (let i = 0; characters.length < length; i++) {
      characters.push(...PIECES[piece](i));
    }
    texts.set(key, characters.slice(0, length).join(''));
  }
  return texts.get(key)!;
}

/** Generates the parameters of one account. Those of all statements of an entry form one list. */
export class Generator {
  /** For each entry, the parameters that have recently caused the largest response. */
  private readonly best = new Map<Entry, { values: unknown[]; bytes: number }>();

  /** `bounds` are the numbers in the application's constraints. A text of such a length is the largest valid one. */
  constructor(
    private readonly random: Random,
    private readonly rows: SampleRow[],
    readonly bounds: number[],
  ) {}

  /** Returns new parameters, or changes one of those that have succeeded. */
  generate(entry: Entry): unknown[] {
    const { random } = this;
    const parameters = entry.statements.flatMap((statement) => statement.parameters);
    const sql = entry.statements.map((statement) => statement.sql).join(' ');
    const target = /(?:FROM|INTO|UPDATE)\s+"?\w+"?\."?(\w+)"?(?![^()]*\))/i.exec(sql)?.[1];
    const row = random.pick(this.rows.filter(({ table }) => table === target));
    const best = this.best.get(entry);
    if (best !== undefined && random.chance(0.7)) {
      const changed = random.int(parameters.length);
      return parameters.map((p, i) => (i === changed ? this.generateValue(p, row, 0.2) : best.values[i]));
    }
    return parameters.map((p) => this.generateValue(p, row, 0.75));
  }

  /** Records that a request has read or written rows, and that its response had this size. */
  recordSuccess(entry: Entry, values: unknown[], bytes: number): void {
    if (bytes >= (this.best.get(entry)?.bytes ?? 0) || this.random.chance(0.1)) {
      this.best.set(entry, { values, bytes });
    }
  }

  /** Returns one of `entries`, and prefers those with large responses. */
  pickLarge(entries: Entry[]): Entry {
    const bytesOf = (entry: Entry) => this.best.get(entry)?.bytes ?? 0;
    return entries.map(() => this.random.pick(entries)).reduce((a, b) => (bytesOf(b) > bytesOf(a) ? b : a));
  }

  private generateValue(parameter: Parameter, row: SampleRow | undefined, realChance: number): unknown {
    const real = this.findRealValue(parameter, row);
    if (real !== undefined && this.random.chance(realChance)) {
      return real;
    }
    if (parameter.costliest !== undefined && this.random.chance(0.6)) {
      return parameter.costliest.text;
    }
    return this.generateExtreme(parameter.type, real);
  }

  /** Prefers `row`, so that the parameters fit together, then a column with the same name, and then the same type. */
  private findRealValue({ name, type }: Parameter, row?: SampleRow): unknown {
    const hasName = (cell: { name: string }) => cell.name === name || `${cell.name}_id` === name;
    const cells = this.rows.flatMap((other) => other.cells).filter((cell) => cell.type === type);
    const cell = row?.cells.find(hasName) ?? this.random.pick(cells.filter(hasName)) ?? this.random.pick(cells);
    return cell?.value;
  }

  private generateText(): string {
    const { random } = this;
    if (random.chance(0.2)) {
      return `w${random.int(1e9).toString(36)}`;
    }
    return textOf(random.int(PIECES.length), random.pick(random.chance(0.8) ? this.bounds : LENGTHS));
  }

  /** Replaces some strings of a JSON value, which keeps the structure that a constraint may require. */
  private inflate(value: unknown): unknown {
    const replace = (_: string, item: unknown) =>
      typeof item === 'string' && this.random.chance(0.5) ? this.generateText() : item;
    return JSON.parse(JSON.stringify(value), replace);
  }

  private generateExtreme(type: string, real: unknown): unknown {
    const { random } = this;
    if (random.chance(0.03)) {
      return null;
    }
    switch (type) {
      case 'Text':
        return this.generateText();
      case 'SmallInt':
      case 'Int':
      case 'BigInt':
        // Each distinct LIMIT is another live query.
        return random.chance(0.3) ? random.pick(INTEGERS) : random.int(1e6);
      case 'Boolean':
        return random.chance(0.5);
      case 'Uuid':
        return `00000000-0000-4000-8000-${String(random.int(1e12)).padStart(12, '0')}`;
      case 'Json':
      case 'Jsonb':
        if (real !== undefined && random.chance(0.7)) {
          return this.inflate(real);
        }
        return random.pick([`${'['.repeat(4000)}${']'.repeat(4000)}`, `[${'1e308,'.repeat(50_000)}0]`]);
      case 'Array':
        return Array.from({ length: random.pick(this.bounds) }, (_, i) => i);
      case 'Embedding':
        return Array(random.pick([1, 1536, 16_000])).fill(3e38);
      default:
        return random.pick([this.generateText(), random.pick(INTEGERS), 1e308, 'infinity', '9999-12-31', null]);
    }
  }
}

function bind({ statements }: Entry, values: unknown[]): { sql: string; params: unknown[] }[] {
  const rest = [...values];
  return statements.map(({ sql, parameters }) => ({ sql, params: rest.splice(0, parameters.length) }));
}

/** Returns the body of a request to /v1/api/sql. */
export function bodyOf(entry: Entry, values: unknown[]): object {
  const statements = bind(entry, values);
  const request = statements.length === 1 ? statements[0] : { statements };
  return { ...request, namespace_id: entry.namespace, transaction: entry.isTransaction };
}

/**
 * Finds the text on which the server uses the most CPU time, for each text parameter of an entry, because random texts
 * are mostly cheap. The server must still accept unlisted statements. Each trial is rolled back, so it uses no quota.
 */
export async function findCostliestTexts(server: Server, account: Client, entry: Entry, generator: Generator) {
  const parameters = entry.statements.flatMap((statement) => statement.parameters);
  const lengths = [100, 1000, ...generator.bounds.filter((length) => length > 1000 && length <= 10_000)];
  const attempt = async (values: unknown[]) => {
    const statements = [{ sql: 'BEGIN' }, ...bind(entry, values), { sql: 'ROLLBACK' }];
    const threads = server.threads('');
    const startNs = cpuNs(threads);
    const response = await account.post('/v1/api/sql', { statements, namespace_id: entry.namespace });
    const { results } = (await response.json()) as Reply;
    return { ms: (cpuNs(threads) - startNs) / 1e6, hasRows: response.ok && results.some((r) => r.row_count > 0) };
  };
  for (const [i, parameter] of [...parameters.entries()].filter(([, { type }]) => type === 'Text')) {
    // The other parameters must get past the policies.
    let valid = generator.generate(entry);
    for (let tries = 0; tries < 30 && !(await attempt(valid)).hasRows; tries++) {
      valid = generator.generate(entry);
    }
    let costliest = { text: '', ms: 0 };
    for (const text of lengths.flatMap((length) => PIECES.map((_, piece) => textOf(piece, length)))) {
      const values = valid.map((value, j) => (j === i ? text : value));
      // A new record must be repeated, because one trial can be slow by chance.
      let ms = Infinity;
      for (let trials = 0; trials < 3 && ms > costliest.ms; trials++) {
        ms = Math.min(ms, (await attempt(values)).ms);
      }
      if (ms > costliest.ms) {
        costliest = { text, ms };
      }
    }
    parameter.costliest = costliest;
  }
}

/** Prints parameters, of which it shortens the long ones. */
export function abbreviate(values: unknown[]): string {
  const all = values.map((value) => JSON.stringify(value));
  return all.map((text) => (text.length > 50 ? `${text.slice(0, 30)}… (${text.length} long)` : text)).join(', ');
}
