// Runs the catalog queries of psql and of graphical tools on the same schema in KalamDB and in PostgreSQL. Column
// names, column types and rows must be equal, except for OIDs, owners and objects that only one server has.
//
// The queries are in pg_catalog/*.sql. {name} is replaced by the OID of that object. Comment lines above a query
// declare the expected differences:
//
//     -- ignore: a b                    these columns are not compared
//     -- rows: some of PostgreSQL's     a list of built-in objects, of which KalamDB has a subset
//     -- rows: not compared             the rows describe the server itself
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { promisify } from 'node:util';
import { Postgres, pgBin } from '../lib/pg.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { PASSWORD, Wire, columnsOf, fieldsOf, query, rowOf } from '../lib/wire.js';

const read = (name: string) => readFileSync(new URL(`pg_catalog/${name}.sql`, import.meta.url), 'utf8');

// Rows that mention these names are not compared: schemas that only one server has, PostgreSQL's system columns, the
// columns of a sequence, built-in extensions and their type, and pseudo-types that no column uses.
const foreign = new RegExp(
  '^(system|dba|pg_toast|tableoid|[cx]m(in|ax)|ctid|last_value|log_cnt|is_called' +
    '|uuid-ossp|pgcrypto|pg_trgm|btree_gin|btree_gist|unaccent|moddatetime' +
    '|_?vector|_record|aclitem|(event_)?trigger)$|^(system|dba)\\.',
);
// Normalizes a column type: drivers treat name and varchar as text, and json as jsonb.
const normalize = (column: string) => column.replace(/:(19|1043)$/, ':25').replace(/:114$/, ':3802');

class Side {
  private readonly oids = new Map<string, string>(); // maps an object name to its OID
  private readonly names = new Map<string, string>(); // maps an OID to its {name} placeholder
  private constructor(
    private readonly wire: Wire,
    private readonly psqlTarget: string,
  ) {}

  static async open(wire: Wire, psqlTarget: string): Promise<Side> {
    const side = new Side(wire, psqlTarget);
    for (const statement of read('schema').split(/;\n/)) await wire.rows(statement);
    const objects = await wire.rows(`
      SELECT oid, nspname::text FROM pg_namespace UNION ALL SELECT oid, 'database' FROM pg_database WHERE oid = 5
      UNION ALL SELECT oid, relname FROM pg_class WHERE oid >= 16384
      UNION ALL SELECT oid, CASE typtype WHEN 'e' THEN '' ELSE 'type ' END || typname FROM pg_type WHERE oid >= 16384
      UNION ALL SELECT oid, 'constraint ' || conname FROM pg_constraint
      UNION ALL SELECT oid, 'default ' || adrelid::regclass || adnum FROM pg_attrdef
      UNION ALL SELECT oid, 'rule ' || ev_class::regclass FROM pg_rewrite
      UNION ALL SELECT oid, 'language ' || lanname FROM pg_language
      UNION ALL SELECT oid, 'label ' || enumlabel FROM pg_enum`);
    for (const [oid, name] of objects) {
      side.oids.set(name!, oid!);
      if (Number(oid) > 12000) side.names.set(oid!, `{${name}}`);
    }
    return side;
  }

  private plain(text: string): string {
    // In PostgreSQL, the public schema is owned by the role pg_database_owner (OID 6171).
    const named = text.replace(/\d{5,}/g, (n) => this.names.get(n) ?? n).replace(/\s+/g, ' ');
    if (named === 'pg_database_owner') {
      return 'postgres';
    }
    return named === '6171' ? '10' : named;
  }

  async run(sql: string, ignored: string[]): Promise<{ columns: string[]; rows: string[] }> {
    this.wire.send(query(sql.replace(/\{([a-z_]+)\}/g, (all, name) => this.oids.get(name) ?? all)));
    const messages = await this.wire.until();
    const error = messages.find((m) => m.letter === 'E');
    assert.equal(error && fieldsOf(error).M, undefined);
    const columns = columnsOf(messages.find((m) => m.letter === 'T')!).map(normalize);
    const names = columns.map((c) => c.replace(/:\d+$/, ''));
    const rows = messages
      .filter((m) => m.letter === 'D')
      .map((m) =>
        rowOf(m).map((v, i) => {
          const owner = /owner|grantor|user$/i.test(names[i]) && String(v) === 'dba';
          if (v === null || owner) return owner ? 'postgres' : 'NULL';
          return this.plain(columns[i].endsWith(':3802') ? JSON.stringify(JSON.parse(`${v}`)) : `${v}`);
        }),
      );
    const shown = (row: string[]) => row.flatMap((v, i) => (ignored.includes(names[i]) ? [] : `${names[i]}=${v}`));
    return {
      columns: columns.filter((_, i) => !ignored.includes(names[i])),
      rows: rows
        .filter((row) => !row.some((v) => foreign.test(v)))
        .map((row) => shown(row).join(' | '))
        .sort(),
    };
  }

  async psql(command: string): Promise<string> {
    const { stdout, stderr } = await promisify(execFile)(
      `${pgBin}/psql`,
      ['-X', '-A', '-d', this.psqlTarget, '-c', command],
      { env: { PGPASSWORD: PASSWORD } },
    ).catch((e) => e);
    const lines = (stdout + stderr).replace(/\|(dba|pg_database_owner)\b/g, '|postgres').replace(/\s+FROM/g, ' FROM');
    return lines.replace(/,\n +/g, ', ').replace(/^(system\||dba\||public\|vector\||\(\d+ rows?\)).*\n/gm, '');
  }
}

const commands = [
  '\\d',
  '\\dt',
  '\\dt *.*ock',
  '\\dt shop.*',
  '\\dv',
  '\\di',
  '\\di shop.*',
  '\\ds',
  '\\dn',
  '\\dT',
  '\\dT+',
  '\\d customers',
  '\\d orders',
  '\\d+ orders',
  '\\d shop."Stock"',
  '\\d shop.moves',
  '\\d large_orders',
  '\\d+ large_orders',
  '\\d orders_by_customer',
  '\\d orders_pkey',
  '\\d customers_id_seq',
  '\\d nothing',
  '\\dp',
  '\\df',
  '\\da',
  '\\dm',
  '\\dD',
  '\\dE',
  '\\des',
  '\\dew',
  '\\dy',
  '\\dRp',
  '\\dRs',
  '\\dX',
  '\\dP',
  '\\dd',
  '\\ddp',
  '\\do',
  '\\dO',
  '\\dc',
  '\\drds',
  '\\dl',
  '\\sv large_orders',
];
// These commands describe the server itself, so the test compares only the headings and checks for one expected line.
const serverCommands: [string, RegExp][] = [
  ['\\l', /^postgres\|postgres\|UTF8\|(libc\|)?C\|/m],
  ['\\l+', /\|\d+ bytes\|pg_default\|/],
  ['\\du', /^admin\|Superuser.*\{dba\}/m],
  ['\\dt+', /^public\|orders\|table\|.*\|What was bought$/m],
  ['\\dn+', /^shop\|/m],
  ['\\db', /^pg_default\|/m],
  ['\\dx', /^Name/m],
  ['\\dA', /^btree\|Index/m],
  ['\\dconfig search_path', /"\$user", public/],
  ['\\d pg_enum', /^enumsortorder\|real\|\|not null/m],
];

describe('catalog queries of tools give the same results as in PostgreSQL', { skip: Postgres.missing() }, () => {
  let server: Server, postgres: Postgres, ours: Side, theirs: Side;
  before(async () => {
    [server, postgres] = await Promise.all([Server.start(), Postgres.start()]);
    await server.createUser('admin', 'dba');
    const parameters = { database: 'postgres' };
    ours = await Side.open(
      await Wire.connect(server, { user: 'admin', parameters }),
      `host=127.0.0.1 port=${server.port} user=admin dbname=postgres`,
    );
    theirs = await Side.open(
      await Wire.connect(postgres.socket, { user: 'postgres', parameters }),
      `host=${postgres.dir} user=postgres`,
    );
  });
  after(() => Promise.all([server.stop(), postgres.stop()]));

  for (const command of commands) {
    test(`psql ${command}`, async () => {
      assert.equal(await ours.psql(command), await theirs.psql(command));
    });
  }
  test('psql describes a sequence and the table that owns it', async () => {
    const commands = [
      `CREATE SEQUENCE tens AS INT INCREMENT 10; CREATE TABLE tenth (id INT DEFAULT nextval('tens'));
      ALTER SEQUENCE tens OWNED BY tenth.id`,
      '\\d tens',
      '\\d tenth',
      'DROP TABLE tenth',
    ];
    for (const command of commands) assert.equal(await ours.psql(command), await theirs.psql(command));
  });
  test('psql describes a table that has a policy', async () => {
    const create = `CREATE TABLE guarded (id INT PRIMARY KEY); ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
      CREATE POLICY few ON guarded FOR SELECT USING (id < 3)`;
    await ours.psql(create);
    const output = await ours.psql('\\dp guarded');
    await ours.psql('\\d guarded');
    await ours.psql('DROP TABLE guarded');
    assert.match(output, /few \(r\):\n.*id < 3/);
  });
  for (const [command, line] of serverCommands) {
    test(`psql ${command}`, async () => {
      const [got, expected] = [await ours.psql(command), await theirs.psql(command)];
      assert.deepEqual(got.split('\n', 2), expected.split('\n', 2));
      assert.match(got, line);
    });
  }

  test('psql does not load DuckDB', () => {
    assert.ok(!readFileSync(`/proc/${server.pid}/maps`, 'utf8').includes('libduckdb'));
  });

  for (const program of ['dbeaver', 'pgadmin', 'metabase', 'grafana', 'superset', 'datagrip']) {
    for (const entry of read(program)
      .split(/^-- name: /m)
      .slice(1)) {
      const [name, sql] = [entry.slice(0, entry.indexOf('\n')), entry.slice(entry.indexOf('\n'))];
      // The contents of pg_attribute.attoptions depend on the minor version of PostgreSQL.
      const ignored = ['attoptions', ...(sql.match(/^-- ignore: (.*)/m)?.[1].split(' ') ?? [])];
      const rows = sql.match(/^-- rows: (.*)/m)?.[1];
      const singleGroup = name === 'dashboard/activity' ? 'rejected statement' : undefined;
      test(`${program}: ${name}`, { singleGroup }, async () => {
        const got = await ours.run(sql, ignored);
        if (!/^(show |set )/im.test(sql)) {
          assert.match((await ours.run(`EXPLAIN ${sql}`, [])).rows.join('\n'), /Native select/);
        }
        const expected = await theirs.run(sql, ignored);
        const extra = got.rows.filter((row) => !expected.rows.includes(row));
        assert.deepEqual(got.columns, expected.columns);
        if (rows === undefined) assert.deepEqual(got.rows, expected.rows);
        else if (rows !== 'not compared') assert.deepEqual(extra, []);
      });
    }
  }
});
