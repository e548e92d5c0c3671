// Tests that comments and quotes do not change the meaning of a definition. The definitions are those of tests/sql,
// respelled by a generator, and as PostgreSQL's pg_dump prints them.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { promisify } from 'node:util';
import { parse } from '../../sql/format.js';
import { type PgClient, Postgres, pgBin } from '../lib/pg.js';
import { type Random, seeded } from '../lib/random.js';
import { Server, cleanEnv } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { PASSWORD } from '../lib/wire.js';

const DIRECTORY = new URL('../../sql/', import.meta.url);
const FILES = readdirSync(DIRECTORY).filter((name) => name.endsWith('.slt'));
const SAMPLE = ['constraints.slt', 'migrations.slt', 'sequences.slt'];
const DEFINITION = /^\s*(CREATE|ALTER|DROP|COMMENT|GRANT|REVOKE)\b/i;

// A string with its continuations is one token, because a block comment must not separate its parts.
const TOKEN = new RegExp(
  [
    /--[^\n]*|\/\*.*?\*\//,
    /\$(\w*)\$.*?\$\1\$|\$\d+/,
    /[eE]'(?:[^'\\]|\\.|''|'(?:\s|--[^\n]*\n)+')*'|(?:[xXbBnN]|[uU]&)?'(?:[^']|''|'(?:\s|--[^\n]*\n)+')*'/,
    /(?:[uU]&)?"(?:[^"]|"")*"|`[^`]*`/,
    /(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?/,
    /[\w\u0080-\uffff][\w$\u0080-\uffff]*/,
    /::|:=|[-+*/<>=~!@#%^&|?]+|\S/,
  ]
    .map((part) => part.source)
    .join('|'),
  'gs',
);
const COMMENTS = ['/**/', " /* it's ) , ; */ ", '/* a /* "nested */ b */', ` -- ( ' ; "\n`, '\t--\r\n'];

const CATALOG = [
  `SELECT table_schema, table_name, column_name, ordinal_position, udt_name, domain_name, is_nullable, column_default,
    character_maximum_length, numeric_precision, numeric_scale, datetime_precision, is_identity, generation_expression
    FROM information_schema.columns WHERE table_schema NOT IN ('system', 'pg_catalog', 'information_schema')`,
  'SELECT conrelid::regclass::text, conname, contype, pg_get_constraintdef(oid) FROM pg_constraint',
  'SELECT schemaname, tablename, indexname, indexdef FROM pg_indexes',
  'SELECT * FROM pg_policies',
  'SELECT schemaname, sequencename, data_type, start_value, min_value, max_value, increment_by FROM pg_sequences',
  'SELECT tgrelid::regclass::text, tgname, tgtype, tgenabled, tgnargs FROM pg_trigger WHERE NOT tgisinternal',
  'SELECT enumtypid::regtype::text, enumlabel, enumsortorder FROM pg_enum',
  `SELECT oid::regclass::text, relkind, relacl::text, reloptions::text, relrowsecurity, obj_description(oid, 'pg_class')
    FROM pg_class WHERE oid >= 16384`,
  `SELECT proname, provolatile, proisstrict, prosecdef, proconfig::text, pg_get_function_identity_arguments(oid),
    pg_get_function_result(oid) FROM pg_proc WHERE oid >= 16384`,
  "SELECT viewname, definition FROM pg_views WHERE schemaname NOT IN ('system', 'pg_catalog', 'information_schema')",
  "SELECT namespace_id, table_name, options FROM system.tables WHERE table_type NOT IN ('view', 'system')",
];

/** Returns the successful definitions of a file of tests/sql. */
function definitionsOf(file: string): string[] {
  const steps = parse(readFileSync(new URL(file, DIRECTORY), 'utf8'), ['kalamdb', 'postgresql']);
  return steps.flatMap((s) => (s.kind === 'statement' && s.expect === 'ok' && DEFINITION.test(s.sql) ? [s.sql] : []));
}

/** Inserts a comment between all tokens, and quotes the lowercase words that are not in `keywords`. */
function respell(sql: string, keywords: Set<string>, random: Random): string {
  const quote = (token: string) => (/^[a-z_][a-z0-9_]*$/.test(token) && !keywords.has(token) ? `"${token}"` : token);
  const tokens = sql.match(TOKEN)!.map((token) => (token.startsWith('--') ? `${token}\n` : quote(token)));
  return tokens.map((token) => random.pick(COMMENTS) + token).join('') + random.pick(COMMENTS);
}

/** Returns the rows of the catalog. Stored source text loses the comments, quotes and spaces that respell() adds. */
async function catalogOf(server: Server): Promise<string[]> {
  const plain = (value: unknown) => {
    const text = typeof value === 'string' ? value : JSON.stringify(value);
    return COMMENTS.reduce((rest, comment) => rest.replaceAll(comment.trim(), ''), text).replace(/["\s]/g, '');
  };
  const results = await server.root().all(CATALOG.join(';'));
  const rows = results.flatMap((result) => result.rows ?? []);
  return rows.map((row) => row.map(plain).join(' | ')).sort();
}

/** Replaces the server's own spellings with those of PostgreSQL. */
function forPostgres(sql: string): string {
  return sql
    .replace(/\bNAMESPACE\b/g, 'SCHEMA')
    .replace(/\b(USER|SHARED) TABLE\b/g, 'TABLE')
    .replace(/\bWITH \(TYPE ?= ?'(USER|SHARED)'[^()]*\)/g, '')
    .replace(/\bDOUBLE\b(?! PRECISION)/g, 'DOUBLE PRECISION')
    .replace(/\bDATETIME\b/g, 'TIMESTAMPTZ')
    .replace(/\bBYTES\b/g, 'BYTEA');
}

describe('the definitions of the SQL tests', { skip: Postgres.missing() }, () => {
  let postgres: Postgres, pg: PgClient, keywords: Set<string>;
  before(async () => {
    postgres = await Postgres.start();
    pg = await postgres.connect();
    keywords = new Set((await pg.ok('SELECT word FROM pg_get_keywords()')).rows.map(([word]) => word!));
    await pg.ok('CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE service_role');
  });
  after(() => postgres.stop());

  /** Runs a definition in both databases, unless one of them rejects it. */
  async function defineInBoth(server: Server, sql: string): Promise<void> {
    // KalamDB creates the missing namespace of a new table. A dump cannot create dba, which always exists.
    const schema = /^CREATE TABLE (?:IF NOT EXISTS )?(?!dba\.)(\w+)\./.exec(sql)?.[1];
    const { error } = await pg.query(`BEGIN; ${schema ? `CREATE SCHEMA IF NOT EXISTS ${schema};` : ''} ${sql}`);
    const isSupported = error === undefined && (await server.root().sql(sql)).status !== 'error';
    await pg.ok(isSupported ? 'COMMIT' : 'ROLLBACK');
  }

  /** Loads a dump of PostgreSQL into a new server, and returns the errors. */
  async function loadDump(): Promise<string[]> {
    const server = await Server.start();
    try {
      await server.createUser('admin', 'dba');
      const options = { cwd: server.dir, env: cleanEnv(server.dir, { PGPASSWORD: PASSWORD }) };
      const run = (program: string, ...args: string[]) => promisify(execFile)(join(pgBin, program), args, options);
      await run('pg_dump', '-h', postgres.dir, '-U', 'postgres', '-O', '--quote-all-identifiers', '-f', 'dump.sql');
      const { stderr } = await run(
        'psql',
        '-h',
        '127.0.0.1',
        '-p',
        `${server.port}`,
        '-U',
        'admin',
        '-Xbqf',
        'dump.sql',
      );
      return stderr.split(/^psql:\S+ (?!STATEMENT)/m).filter((message) => message.startsWith('ERROR'));
    } finally {
      await server.stop();
    }
  }

  for (const file of FILES) {
    const definitions = definitionsOf(file);
    const list = SAMPLE.includes(file) ? undefined : 'qualify';
    if (definitions.length === 0) continue;

    test(`${file}: comments and quotes do not change the catalog`, { list }, async (t) => {
      const [original, respelled] = await Promise.all([Server.start(), Server.start()]);
      t.after(() => Promise.all([original.stop(), respelled.stop()]));
      const random = seeded('spellings');
      const compare = async () => assert.deepEqual(await catalogOf(respelled), await catalogOf(original));
      const failures: string[] = [];
      for (const [i, sql] of definitions.entries()) {
        if (/^DROP/.test(sql) && !/^DROP/.test(definitions[i - 1] ?? 'DROP')) await compare();
        // A definition can fail here if it depends on rows or on another caller.
        if ((await original.root().sql(sql)).status === 'error') continue;
        const { error } = await respelled.root().sql(respell(sql, keywords, random));
        if (error) {
          failures.push(`${error.message}\n${sql}`);
          await respelled.root().sql(sql);
        }
      }
      assert.deepEqual(failures, []);
      await compare();
    });

    test(`${file}: the output of pg_dump --quote-all-identifiers loads`, { list }, async (t) => {
      const server = await Server.start();
      t.after(() => server.stop());
      const schemas = await pg.ok(
        "SELECT quote_ident(nspname) FROM pg_namespace WHERE nspname !~ '^(pg_|information_)'",
      );
      await pg.ok(`DROP SCHEMA ${schemas.rows.join(', ')} CASCADE; CREATE SCHEMA public`);

      // Objects are not dropped, so that the dump contains them.
      for (const sql of definitions.filter((text) => !/^(DROP|(CREATE|ALTER) (USER|ROLE) (?!TABLE))/.test(text))) {
        await defineInBoth(server, forPostgres(sql));
      }
      assert.deepEqual(await loadDump(), []);
    });
  }
});
