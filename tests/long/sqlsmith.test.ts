// Compares the results of sqlsmith's statements with PostgreSQL's, as multisets: on hot rows, on archived rows, and with
// DuckDB as the executor. Writes are rolled back. A statement may be rejected, but must not cause an internal error.
//
// PostgreSQL runs each statement on two copies of the tables, with opposite orders of the rows. That validates the
// comparison, and excludes the statements whose results depend on that order.
// Also in test-long: checkers
// Also in qualify: scenarios KL_IT_SCALE=3
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { after, before, test } from 'node:test';
import { flushAll } from '../it/lib/cold.js';
import { Deployment } from '../it/lib/deployment.js';
import { Postgres } from '../it/lib/pg.js';
import { runQuery } from '../it/lib/pgpair.js';
import { eventually, scaled, seeded } from '../it/lib/random.js';
import { Server } from '../it/lib/server.js';
import { Wire } from '../it/lib/wire.js';
import { normalRows, type Result } from '../regress/compare.js';

const STATEMENTS = scaled(1000);
const LENGTH_MAX = 6000;
const random = seeded('sqlsmith');

const VALUES: Record<string, string[]> = {
  bool: ['true', 'false'],
  int2: ['0', '2', '-3'],
  int4: ['0', '1', '2', '-1', '42'],
  int8: ['0', '1', '3', '-7', '5000000000'],
  float4: ['0', '1.5', '-2'],
  float8: ['1', '0.25', '-2.5'],
  numeric: ['0', '1', '2.5', '-10.25'],
  text: ['', 'a', 'Hello world', 'a%', 'é', 'day'],
  bytea: ['', 'a', '\\x00ff'],
  date: ['2024-02-29', '1999-12-31'],
  time: ['00:00', '13:45:01.5'],
  timestamp: ['2024-02-29', '2001-09-09 01:46:40.25'],
  timestamptz: ['2024-02-29 00:00+00', '2020-01-31 23:30-02'],
  interval: ['1 day', '-90 minutes', '1 month'],
  uuid: ['00000000-0000-0000-0000-000000000001', 'f0000000-0000-0000-0000-000000000000'],
  jsonb: ['1', '"a"', '[1, "a"]', '{"a": 1}'],
};
const TABLES: Record<string, string[]> = {
  rooms: ['text', 'bool', 'int4', 'date', 'uuid'],
  members: ['int4', 'int2', 'text', 'numeric', 'timestamp'],
  messages: ['int4', 'int8', 'text', 'float8', 'timestamptz', 'jsonb'],
};
/** Functions that depend on the server, the clock or the order of rows, or that would get a meaningless format. */
const OMITTED_FUNCTIONS = '^(pg_|has_|current_|to_(char|date|timestamp|number)$|age$)|_agg$';

const literal = (type: string) => `cast(${random.chance(0.15) ? 'null' : `'${random.pick(VALUES[type])}'`} as ${type})`;
const schema = Object.entries(TABLES).map(
  ([name, types]) => `CREATE TABLE ${name} (id int PRIMARY KEY, ${types.map((type) => `c_${type} ${type}`)});
    CREATE INDEX ON ${name} (c_${types[0]})`,
);
const inserts = Object.entries(TABLES).flatMap(([name, types]) =>
  [1, 2, 3, 4, 5, 42].map((id) => `INSERT INTO ${name} VALUES (${id}, ${types.map(literal)})`),
);

let postgres: Postgres;
const expected = new Map<string, Result>();

async function load(wire: Wire, rows = inserts): Promise<Wire> {
  for (const sql of [...schema, ...rows]) await wire.rows(sql);
  return wire;
}

async function createDatabase(database: string, rows = inserts): Promise<Wire> {
  await (await postgres.connect()).ok(`CREATE DATABASE ${database}`);
  return await load(await Wire.connect(postgres.socket, { user: 'postgres', parameters: { database } }), rows);
}

/** Hides the functions and operators that KalamDB lacks from sqlsmith, which would use one in almost every statement. */
async function restrictCatalog(catalog: Wire): Promise<void> {
  const types = `'{${Object.keys(VALUES)}}'::regtype[]::oid[]`;
  const candidates = await catalog.rows(`
    SELECT oid, format('pg_catalog.%s(%s)', proname,
      (SELECT string_agg('null::' || t::regtype, ',') FROM unnest(proargtypes) t))
    FROM pg_proc WHERE proargtypes::oid[] || prorettype <@ ${types} AND proname !~ '${OMITTED_FUNCTIONS}'
      AND (provolatile = 'i' OR provolatile = 's' AND pronargs > 0)
    UNION ALL SELECT oid, format('null::%s %s null::%s', oprleft::regtype, oprname, oprright::regtype)
    FROM pg_operator WHERE ARRAY[oprleft, oprright, oprresult] <@ ${types}`);
  const server = await Server.start();
  await server.createUser('postgres', 'dba');
  const wire = await Wire.connect(server, { user: 'postgres' });
  const supported = [];
  for (const [oid, expression] of candidates) {
    if ((await wire.exec(`SELECT ${expression}`)).includes('C SELECT 1')) supported.push(oid);
  }
  wire.close();
  await server.stop();

  // sqlsmith skips functions with this prefix, and operators without a result. Its own queries need the exceptions.
  await catalog.rows(`UPDATE pg_proc SET proname = 'ri_fkey_' || oid
      WHERE oid NOT IN (${supported}) AND proname NOT IN ('unnest', 'format', 'quote_ident', 'version');
    UPDATE pg_operator SET oprresult = 0 WHERE oid NOT IN (${supported})
      AND NOT (oprname IN ('=', '<>', '!~') AND oprleft::regtype::text IN ('oid', 'name', '"char"'))`);
}

/** Makes a statement deterministic, and replaces most of its typed NULLs with values. */
function rewrite(sql: string): string {
  return sql
    .replace(/\s+/g, ' ')
    .replace(/ tablesample \w+ \([\d.]+\)/g, '')
    .replace(/ limit 1 offset (\d+)/g, (_, offset) => ` order by id LIMIT 1 offset ${offset % 7}`)
    .replace(/ limit \d+/g, '')
    .replaceAll('pg_catalog.version()', 'cast(null as text)')
    .replace(/ as (name|"char"|"any")\)/g, ' as text)')
    .replaceAll(' as oid)', ' as int8)')
    .replace(/cast\(null as "?(\w+)"?\)/g, (all, type) => (VALUES[type] ? literal(type) : all))
    .trim();
}

async function query(wire: Wire, sql: string): Promise<Result> {
  const { rows, columns = [], tags, error } = await runQuery(wire, { sql, simple: true });
  return {
    rows: rows.map((row) => row.map((value) => value && value.toString())),
    types: columns.map(({ oid }) => oid),
    tag: tags[0],
    code: error?.C,
    message: error?.M,
  };
}

/** Runs a statement. For a write, appends the rows of its table to the command tag, and rolls it back. */
async function run(wire: Wire, sql: string): Promise<Result> {
  const table = /^(?:insert into|update|delete from|merge into) public\.(\w+)/i.exec(sql)?.[1];
  if (!table) return await query(wire, sql);

  // On a busy machine, the short statement timeout can also cancel BEGIN and ROLLBACK.
  const begin = await query(wire, 'BEGIN');
  const result = begin.code ? begin : await query(wire, sql);
  const contents = result.code ? result : await query(wire, `SELECT * FROM ${table}`);
  await eventually(() => wire.rows('ROLLBACK'));
  const rows = normalRows(contents, contents.types).sort();
  return contents.code ? contents : { ...result, tag: `${result.tag} leaves ${rows.join('; ')}` };
}

/** Describes the first difference between two results, or returns undefined if they are equal. */
function difference(actual: Result, reference: Result): string | undefined {
  const [ours, theirs] = [actual, reference].map((r) => [r.tag, ...normalRows(r, reference.types).sort()]);
  const at = ours.findIndex((line, i) => line !== theirs[i]);
  return at < 0 && ours.length === theirs.length ? undefined : `got      ${ours[at]}\nexpected ${theirs[at]}`;
}

before(async () => {
  if (spawnSync('sqlsmith', ['--version']).error) execFileSync('scripts/setup.sh', ['test', 'regress']);
  postgres = await Postgres.start();
  await restrictCatalog(await createDatabase('generator'));
  const target = `--target=host=${postgres.dir} user=postgres dbname=generator`;
  const args = [target, '--dry-run', '--exclude-catalog', `--seed=${random.seed}`, `--max-queries=${STATEMENTS}`];
  const output = execFileSync('sqlsmith', args, { encoding: 'utf8', stdio: 'pipe', maxBuffer: 2 ** 29 });
  const statements = output.split(';\n').map(rewrite);

  const copies = [await createDatabase('forward'), await createDatabase('backward', [...inserts].reverse())];
  for (const wire of copies) await wire.rows('SET statement_timeout = 200');
  let unstable = 0;
  for (const sql of statements.filter(({ length }) => length > 0 && length < LENGTH_MAX)) {
    const [first, second] = await Promise.all(copies.map((wire) => run(wire, sql)));
    if (first.code || second.code || first.rows.length > 2000) continue;
    difference(second, first) ? unstable++ : expected.set(sql, first);
  }
  console.log(`${expected.size} of ${STATEMENTS} statements are comparable, and ${unstable} depend on the row order`);
  assert.ok(expected.size > STATEMENTS / 3 && unstable < STATEMENTS / 50);
});
after(() => postgres.stop());

test('the comparison detects a missing row on PostgreSQL', async () => {
  const wire = await createDatabase('incomplete', inserts.slice(1));
  for (const [sql, reference] of expected) {
    const result = await run(wire, sql);
    if (!result.code && difference(result, reference)) return;
  }
  assert.fail('all results are equal');
});

for (const executor of ['auto', 'duckdb']) {
  test(`the executor "${executor}" returns PostgreSQL's rows`, async (t) => {
    const deployment = await Deployment.start({ config: { 'execution.executor': executor } });
    t.after(() => deployment.stop());
    const connect = () => Wire.connect(deployment.follower, { user: 'postgres' });
    (await load(await connect())).close();

    const failures = new Map<string, string>();
    for (const tier of ['hot', 'archived']) {
      const archived = tier === 'archived' && Object.keys(TABLES).map((name) => `default.${name}`);
      if (archived) await flushAll(deployment.leader.root(), archived);
      await deployment.failOver();
      const wire = await connect();
      await wire.rows('SET statement_timeout = 2000');
      const rejected: Record<string, number> = {};
      let compared = 0;
      for (const [sql, reference] of expected) {
        const result = await run(wire, sql);
        result.code ? (rejected[result.code] = (rejected[result.code] ?? 0) + 1) : compared++;
        const problem = result.code ? result.code.startsWith('XX') && result.message : difference(result, reference);
        if (problem && !failures.has(sql)) failures.set(sql, `${tier}: ${sql}\n${problem}`);
      }
      wire.close();
      t.diagnostic(`${tier}: ${compared} results compared, rejected: ${JSON.stringify(rejected)}`);
      assert.ok(compared > expected.size / 2);
    }
    const shortest = [...failures.values()].sort((a, b) => a.length - b.length);
    const shown = shortest.slice(0, process.env.KL_IT_ALL ? undefined : 5);
    assert.ok(failures.size === 0, `${failures.size} results differ:\n${shown.join('\n\n')}`);
  });
}
