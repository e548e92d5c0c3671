// Tests that queries of pg_catalog and the system tables work without the DuckDB library, and that their cost is
// proportional to the number of tables.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server, wire: Wire;
before(async () => {
  server = await Server.start({ env: { KALAMDB_DUCKDB_LIBRARY: '/nonexistent' } });
  await server.createUser('admin', 'dba');
  wire = await Wire.connect(server, { user: 'admin', parameters: { database: 'postgres' } });
  await wire.rows('CREATE TABLE notes (id bigint PRIMARY KEY, body varchar(20))');
});
after(() => server.stop());

const cases: [string, (string | null)[][]][] = [
  [
    `SELECT 'notes'::regclass, 'a' || 23::regtype, concat(1259::regclass), json_agg(25::regtype), NULL::regclass,
      current_schema, current_catalog, pg_encoding_to_char(6), age('7'::xid)`,
    [['notes', 'ainteger', 'pg_class', '["text"]', null, 'public', 'postgres', 'UTF8', '0']],
  ],
  [
    `SELECT DISTINCT atttypid::regtype, information_schema._pg_char_max_length(
      information_schema._pg_truetypid(a.*, t.*), information_schema._pg_truetypmod(a, t))
    FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid::regclass = 'notes' ORDER BY 1`,
    [
      ['bigint', null],
      ['character varying', '20'],
    ],
  ],
  [
    `SELECT c.tableoid::regclass, c.xmin::text = txid_current()::text, d.tableoid
    FROM pg_class c LEFT JOIN pg_attrdef d ON adrelid = c.oid WHERE relname = 'notes'`,
    [['pg_class', 't', null]],
  ],
  [
    `SELECT t, t::text, t::oid[], t[2], array_to_string(t, '/'), to_json(t), 'int'::regtype = ANY('{text,int4}')
    FROM (SELECT '{int,text,NULL}'::regtype[]) q(t)`,
    [
      [
        '{integer,text,NULL}',
        '{integer,text,NULL}',
        '{23,25,NULL}',
        'text',
        'integer/text',
        '["integer","text",null]',
        't',
      ],
    ],
  ],
  [
    `SELECT indkey, indkey[0], (k).x, (k).n, current_schemas(true), pg_blocking_pids(1)
    FROM (SELECT indkey, information_schema._pg_expandarray(indkey) k
      FROM pg_index WHERE indrelid = 'notes'::regclass) q`,
    [['1', '1', '1', '1', '{pg_catalog,public}', '{}']],
  ],
  [
    "SELECT * FROM pg_options_to_table('{a=b=c,d}')",
    [
      ['a', 'b=c'],
      ['d', null],
    ],
  ],
  ["SELECT catcode FROM pg_get_keywords() WHERE word = 'select'", [['R']]],
  [
    `SELECT name, count(u), count(t) FROM (VALUES ('admin'), ('notes')) v(name)
    LEFT JOIN system.users u ON user_id = name LEFT JOIN system.tables t ON table_name = name GROUP BY 1 ORDER BY 1`,
    [
      ['admin', '1', '0'],
      ['notes', '0', '1'],
    ],
  ],
];
test('relations, functions and casts', { singleGroup: 'rejected statement' }, async () => {
  for (const [sql, rows] of cases) assert.deepEqual(await wire.rows(sql), rows, sql);
});

test('catalog functions in writes, keys and views', async () => {
  await wire.rows("INSERT INTO notes VALUES ('pg_class'::regclass::oid, format_type(23, NULL))");
  await wire.rows('CREATE VIEW named AS SELECT id::regclass AS relation FROM notes');
  await wire.rows('BEGIN ISOLATION LEVEL SERIALIZABLE');
  await wire.rows("UPDATE notes SET body = body || ' ' || id::regclass");
  assert.equal(await wire.value("SELECT body FROM notes WHERE id = 'pg_class'::regclass"), 'integer pg_class');
  await wire.rows('COMMIT');
  assert.equal(await wire.value('SELECT relation FROM named'), 'pg_class');
});

// Each query has a join order in which every table is paired with every other one.
const joins = [
  `SELECT count(*) FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid
    JOIN pg_constraint k ON k.connamespace = n.oid JOIN pg_index i ON i.indrelid = c.oid AND i.indexrelid = k.conindid
    WHERE n.nspname = 'public' AND k.contype = 'p'`,
  `SELECT count(*) FROM information_schema.columns JOIN pg_attribute ON attname = column_name
    JOIN pg_class c ON c.oid = attrelid AND relname = table_name WHERE table_schema = 'public'`,
  `SELECT count(attname) FROM pg_class c LEFT JOIN (SELECT adrelid, attname FROM pg_attribute
    LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum) d ON adrelid = c.oid`,
  `SELECT (SELECT count(*) FROM pg_type t JOIN pg_attribute ON t.oid = atttypid
    WHERE attrelid = c.oid AND typname = 'int4') FROM pg_class c`,
];
test('the cost of joins and correlated subqueries grows linearly', async () => {
  const costs: number[][] = joins.map(() => []);
  for (let round = 0; round < 3; round++) {
    for (let i = 0; i < 30; i++) await wire.rows(`CREATE TABLE t${round}_${i} (id int PRIMARY KEY, n int DEFAULT 1)`);
    for (const [i, sql] of joins.entries()) {
      const plan = (await wire.rows(`EXPLAIN ANALYZE ${sql}`)).join('\n');
      costs[i].push([...plan.matchAll(/(\d+) (?:rows|loops|read)/g)].reduce((sum, [, n]) => sum + Number(n), 0));
    }
  }
  for (const [i, [first, second, third]] of costs.entries()) {
    assert.ok(second > first && third - second <= 1.05 * (second - first), `${costs[i]}: ${joins[i]}`);
  }
});
