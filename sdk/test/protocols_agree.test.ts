// Sends random statements with parameters of all types over the PostgreSQL protocol, over HTTP with and without an
// idempotency key, and as subscriptions. Their values and types must agree with each other and with `kalam types`.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { createClient } from '@kalamdb/client';
import { runQuery, type PgResult } from '../../tests/it/lib/pgpair.js';
import { eventually, type Random, scaled, seeded } from '../../tests/it/lib/random.js';
import { cleanEnv, cliBinary, Server } from '../../tests/it/lib/server.js';
import { PASSWORD, Wire } from '../../tests/it/lib/wire.js';

interface Type {
  column: string;
  sql: string;
  values: unknown[];
  isNumber?: boolean;
  isOrdered?: boolean;
}
const number = (column: string, sql: string, ...values: unknown[]): Type => ({
  column,
  sql,
  values,
  isNumber: true,
  isOrdered: true,
});
const ordered = (column: string, sql: string, ...values: unknown[]): Type => ({ column, sql, values, isOrdered: true });
const other = (column: string, sql: string, ...values: unknown[]): Type => ({ column, sql, values });
const instants = [new Date('2026-01-02T03:04:05.678Z'), new Date('1999-12-31T23:00:00Z')];
const TYPES = [
  number('small', 'smallint', 0, -3, 7, '5'),
  number('whole', 'int', 0, 2, -40, '11'),
  number('big', 'bigint', 3, '9007199254', -1),
  number('price', 'numeric', 1.1, '0.10', 2, -0.25),
  number('single', 'real', 0.5, 1.1, 3),
  number('precise', 'double precision', 0.1, 1e-7, 4, '2.5'),
  ordered('flag', 'boolean', true, false),
  ordered('label', 'text', 'a', '', "it's", '7'),
  ordered('short', 'varchar(8)', 'b', '10'),
  ordered('code', 'uuid', '0195c0de-0000-7000-8000-000000000001', 'ffffffff-0000-4000-8000-000000000002'),
  ordered('day', 'date', '2026-02-28', '1970-01-01'),
  ordered('clock', 'time', '08:15:00', '23:59:59.5'),
  ordered('local', 'timestamp', ...instants),
  ordered('instant', 'timestamptz', ...instants, '2026-07-01 12:00+02'),
  ordered('span', 'interval', '1 day', '02:30:00'),
  ordered('raw', 'bytea', new Uint8Array([222, 173]), new Uint8Array([])),
  ordered('address', 'inet', '10.0.0.1', '::1'),
  other('doc', 'jsonb', { a: [1, 'x'] }, [1, 2], 5, true, {}),
  other('tags', 'text[]', ['a', "b'c"], []),
  other('counts', 'int[]', [1, 2], [], [3, null]),
  other('place', 'vector(2)', [0.5, 1], [-2, 0.25]),
];

/** Builds a statement, and collects its parameters with their SQL types. */
class Statement {
  sql = '';
  readonly params: unknown[] = [];
  readonly types: Type[] = [];
  constructor(private readonly random: Random) {}

  param(type: Type, value = this.random.chance(0.1) ? null : this.random.pick(type.values)): string {
    this.types.push(type);
    return `$${this.params.push(value)}`;
  }

  /** Returns an expression whose type does not depend on a parameter. */
  value(type: Type, depth = 2): string {
    if (depth === 0) {
      return type.column;
    }
    const inner = () => this.value(type, this.random.int(depth));
    const forms = [
      () => `coalesce(${inner()}, ${this.param(type)})`,
      () => `CASE WHEN ${this.condition(depth - 1)} THEN ${inner()} ELSE ${this.param(type)} END`,
      () => `${this.param(type)}::${type.sql}`,
    ];
    if (type.isOrdered) {
      forms.push(() => `${this.random.pick(['least', 'greatest', 'nullif'])}(${inner()}, ${this.param(type)})`);
    }
    if (type.isNumber) {
      forms.push(() => `(${inner()} ${this.random.pick(['+', '-'])} ${this.param(type)})`);
      forms.push(() => `(${this.param(type)} * ${type.column})`);
      forms.push(() => `(${inner()} + ${this.random.pick(['1', '-2'])})`);
    }
    return this.random.pick(forms)();
  }

  condition(depth: number): string {
    const type = this.random.pick(TYPES.filter(({ isOrdered }) => isOrdered));
    const left = this.value(type, depth);
    return this.random.pick([
      () => `${left} ${this.random.pick(['=', '<>', '<', '>='])} ${this.param(type)}`,
      () => `${left} IN (${this.param(type)}, ${this.param(type)})`,
      () => `${left} IS DISTINCT FROM ${this.param(type)}`,
      () => (type.column === 'raw' ? `${left} IS NULL` : `${left} = ANY(${this.param(listOf(type), type.values)})`),
      // One parameter is used twice, and only its second use determines its type.
      (param = this.param(type)) => `(${param} IS NULL OR ${left} = ${param})`,
    ])();
  }

  outputs(): string {
    const output = () => {
      if (this.random.chance(0.1)) {
        return this.random.pick(['1', '3000000000', '1.50', "'x'", 'id + 1']);
      }
      return this.random.chance(0.2) ? this.condition(1) : this.value(this.random.pick(TYPES));
    };
    return [0, 1, 2].map((i) => `${output()} AS c${i}`).join(', ');
  }
}
const listOf = (type: Type): Type => ({ ...type, sql: `${type.sql}[]` });

/** Returns a query, or a write that returns the same rows whenever it runs. */
function generate(random: Random): Statement {
  const s = new Statement(random);
  const type = random.pick(TYPES);
  s.sql = random.pick([
    () => `SELECT id, ${s.outputs()} FROM m WHERE id = 1 OR ${s.condition(1)} ORDER BY id`,
    () => `SELECT id, ${s.outputs()} FROM m ORDER BY id LIMIT ${s.param(TYPES[2]!, 2)}`,
    () => `INSERT INTO written (${type.column}) VALUES (${s.param(type)}), (${s.param(type)}) RETURNING ${s.outputs()}`,
    () =>
      `INSERT INTO written (id, ${type.column}) SELECT id, ${s.param(type)} FROM m WHERE id = 1 RETURNING ${type.column}`,
    () => `UPDATE changed SET ${type.column} = ${s.param(type)} WHERE id = 1 RETURNING ${type.column}`,
    () => `UPDATE changed c SET ${type.column} = ${s.param(type)} FROM m WHERE m.id = c.id RETURNING c.${type.column}`,
  ])();
  return s;
}

/** Returns the text that a PostgreSQL driver sends for a value. */
function toText(value: unknown, sql: string): string | null {
  if (value === null || typeof value === 'string') {
    return value;
  }
  if (value instanceof Date) {
    return value.toISOString();
  }
  if (value instanceof Uint8Array) {
    return `\\x${Buffer.from(value).toString('hex')}`;
  }
  if (sql.endsWith('[]')) {
    const items = (value as unknown[]).map((item) => toText(item, ''));
    return `{${items.map((item) => (item === null ? 'NULL' : JSON.stringify(item)))}}`;
  }
  return JSON.stringify(value);
}

const asIs = (text: string) => text;
const list = (parse: (text: string) => unknown) => (text: string) =>
  (text.slice(1, -1).match(/[^,]+/g) ?? []).map((item) => (item === 'NULL' ? null : parse(item)));
/** For each OID, the type in an HTTP result, the generated type, and a parser that returns the SDK's value. */
const OIDS: Record<number, [RegExp, string, (text: string) => unknown]> = {
  16: [/^Boolean$/, 'boolean', (text) => text === 't'],
  17: [/^Bytes$/, 'Uint8Array', (text) => new Uint8Array(Buffer.from(text.slice(2), 'hex'))],
  20: [/^BigInt$/, 'string', asIs],
  21: [/^SmallInt$/, 'number', Number],
  23: [/^Int$/, 'number', Number],
  25: [/^Text$/, 'string', asIs],
  700: [/^Float$/, 'number', Number],
  701: [/^Double$/, 'number', Number],
  869: [/^Inet$/, 'string', asIs],
  1007: [/Array.*Int/, 'Array<number | null>', list(Number)],
  1009: [/Array.*Text/, 'Array<string | null>', list(asIs)],
  1043: [/^Text$/, 'string', asIs],
  1082: [/^Date$/, 'string', asIs],
  1083: [/^Time$/, 'string', (text) => (text.includes('.') ? text.padEnd(15, '0') : text)],
  1114: [/^Timestamp$/, 'Date', (text) => new Date(`${text}Z`)],
  1184: [/^DateTime$/, 'Date', (text) => new Date(text)],
  1186: [/^Interval$/, 'string', asIs],
  1700: [/Decimal/, 'string', asIs],
  2950: [/^Uuid$/, 'string', asIs],
  3802: [/^Json$/, 'unknown', JSON.parse],
};
const VECTOR: (typeof OIDS)[number] = [/Embedding/, 'number[]', JSON.parse];

function toRows({ columns, rows }: PgResult): object[] {
  const cell = (text: Buffer | null, i: number) => text && (OIDS[columns![i]!.oid] ?? VECTOR)[2](text.toString());
  return rows.map((row) => Object.fromEntries(row.map((text, i) => [columns![i]!.name, cell(text, i)])));
}

/** Returns the generated types of each query's columns, without their nullability. */
function generatedTypes(server: Server, statements: Statement[]): Map<string, string[]> {
  const file = join(server.dir, 'queries.ts');
  writeFileSync(file, statements.map(({ sql }, i) => `export const Q${i} = ${JSON.stringify(sql)};\n`).join(''));
  const args = ['-p', String(server.port), 'types', '--queries', file];
  const run = spawnSync(cliBinary, args, { env: cleanEnv(server.dir), encoding: 'utf8', maxBuffer: 1 << 28 });
  assert.equal(run.status, 0, run.stderr);
  const queries = run.stdout.matchAll(/^ {2}(['"])(.*)\1: \{\n {4}params: .*\n {4}row: \{\n((?: {6}.*\n)*)/gm);
  const types = (row: string) => [...row.matchAll(/: (.*?)(?: \| null)?;$/gm)].map((match) => match[1]!);
  return new Map([...queries].map((match) => [match[2]!.replace(/\\(.)/g, '$1'), types(match[3]!)]));
}

test('a statement has the same values and types however it is sent', async (t) => {
  const random = seeded('protocols');
  const server = await Server.start();
  const columns = TYPES.map(({ column, sql }) => `${column} ${sql}`);
  await server.root().all(`CREATE USER TABLE m (id INT PRIMARY KEY, ${columns});
    CREATE USER TABLE changed (id INT PRIMARY KEY, ${columns}); CREATE USER TABLE written (id INT, ${columns})`);
  const ann = await server.createUser('ann');
  const client = createClient({ url: server.url, auth: { type: 'jwt', token: ann.token } });
  const wire = await Wire.connect(server, { user: 'ann', password: PASSWORD });
  t.after(async () => {
    wire.close();
    await client.disconnect();
    await server.stop();
  });
  for (const id of [1, 2]) {
    await client.insert('m', {
      id,
      ...Object.fromEntries(TYPES.map(({ column, values }) => [column, values[id - 1]])),
    });
  }
  await ann.all('INSERT INTO m (id) VALUES (3); INSERT INTO changed (id) VALUES (1)');

  const statements = Array.from({ length: scaled(100) }, () => generate(random));
  const generated = generatedTypes(server, statements);
  let failed = 0;
  const compare = async ({ sql, params, types }: Statement, i: number) => {
    const what = `${sql} with ${JSON.stringify(params)}`;
    const pg = await runQuery(wire, { sql, values: params.map((value, k) => toText(value, types[k]!.sql)) });
    const sendings = [{ repeatable: true }, { idempotencyKey: `key-${i}` }];
    if (pg.error) {
      failed++;
      for (const options of sendings) {
        await assert.rejects(client.sql(sql, params, options), { sqlstate: pg.error.C }, `${what}: ${pg.error.M}`);
      }
      return;
    }

    const expected = toRows(pg);
    const described = pg.columns!.map(({ oid }) => OIDS[oid] ?? VECTOR);
    assert.deepEqual(
      generated.get(sql),
      described.map(([, type]) => type),
      what,
    );
    for (const options of sendings) {
      assert.deepEqual(await client.sql(sql, params, options), expected, what);
    }
    (await client.query(sql, params)).results[0]!.schema!.forEach(({ data_type }, k) => {
      const name = typeof data_type === 'string' ? data_type : JSON.stringify(data_type);
      assert.match(name, described[k]![0], `${what}: column ${k}`);
    });
    if (sql.startsWith('SELECT')) {
      const watch = client.watch(sql, params);
      const stop = watch.subscribe(() => undefined);
      await eventually(() => assert.notEqual(watch.getSnapshot().status, 'loading'));
      const { rows, error } = watch.getSnapshot();
      assert.deepEqual([error, rows.map(({ _seq, ...row }: any) => row)], [undefined, expected], what);
      stop();
    }
  };
  const differences: string[] = [];
  for (const [i, statement] of statements.entries()) {
    await compare(statement, i).catch((error) =>
      differences.push(error.message.includes(statement.sql) ? error.message : `${statement.sql}: ${error}`),
    );
  }
  assert.equal(differences.length, 0, differences.slice(0, 20).join('\n\n'));
  assert.ok(failed < statements.length / 10, `${failed} statements failed in every protocol`);
});

test('a parameter keeps its whole value for each of its uses', async (t) => {
  const server = await Server.start();
  const root = server.root();
  const wire = await Wire.connect(server, { user: 'token', password: server.rootToken() });
  t.after(() => (wire.close(), server.stop()));
  await root.ok('CREATE TABLE w (id INT, day DATE, at TIMESTAMPTZ, label TEXT, single REAL, exact NUMERIC)');
  const cases: [string, string | number, string][] = [
    ['INSERT INTO w (day, at) VALUES ($1, $1) RETURNING at::text', '2026-07-01T15:30:00Z', '2026-07-01 15:30:00+00'],
    ['INSERT INTO w (id, label) VALUES ($1, $1) RETURNING label', '007', '007'],
    ['INSERT INTO w (single, exact) VALUES ($1, $1) RETURNING exact::text', 1234567.89, '1234567.89'],
    ['UPDATE w SET id = $1, label = $1 WHERE id = 7 RETURNING label', '008', '008'],
    ['SELECT label FROM w WHERE id + 1 = $1 OR label = $1', '008', '008'],
  ];
  for (const [sql, value, expected] of cases) {
    await wire.exec('BEGIN');
    const { rows, error } = await runQuery(wire, { sql, values: [String(value)] });
    await wire.exec('ROLLBACK');
    assert.deepEqual([error, String(rows[0]), await root.value(sql, [value])], [undefined, expected, expected], sql);
  }

  const response = await fetch(`${server.url}/v1/api/sql`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', authorization: `Bearer ${server.rootToken()}` },
    body: '{"sql":"SELECT $1::numeric, $2::numeric","params":[0.12345678901234567891,-12345678901234567890123]}',
  });
  assert.deepEqual((await response.json()).results[0].rows, [['0.12345678901234567891', '-12345678901234567890123']]);
});
