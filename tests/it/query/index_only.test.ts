// Tests the scans that return values from index entries, by comparing them with a table that has no index.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
let root: Client;
let amy: Client;
before(async () => {
  server = await Server.start({ config: { 'storage.resident_bytes': 0 } });
  root = server.root();
  amy = await server.createUser('amy');
});
after(() => server.stop());

const uuid = (digit: string) => digit.repeat(32);
const VALUES: Record<string, string[]> = {
  BOOLEAN: ['false', 'true'],
  SMALLINT: ['-32768', '-1', '32767'],
  INT: ['-2147483648', '0', '2147483647'],
  BIGINT: ['-9223372036854775807', '-1', '9223372036854775807'],
  DATE: ['1960-01-01', '2020-02-29'],
  TIMESTAMPTZ: ['1960-01-01 00:00Z', '2020-02-29 10:00:00.000001Z'],
  UUID: [uuid('0'), uuid('8'), uuid('f')],
  TEXT: ['', 'é', `${'x'.repeat(70)}a`, `${'x'.repeat(70)}b`],
  'VARCHAR(4)': ['a', 'ab  '],
  NUMERIC: ['1.0', '2.50'],
  FLOAT8: ['-0', '1.5'],
};

for (const [type, values] of Object.entries(VALUES)) {
  test(`entries with ${type} return the values of the visible rows`, async () => {
    const list = `(VALUES ${values.map((v) => `('${v}'::${type})`)}, (NULL))`;
    await root.all(`DROP TABLE IF EXISTS bare, indexed, keyed, wanted;
      CREATE TABLE wanted AS SELECT a FROM ${list} x(a);
      CREATE POLICY see ON wanted USING (TRUE);
      CREATE TABLE bare AS SELECT a, b FROM ${list} x(a), ${list} y(b);
      CREATE TABLE indexed AS SELECT * FROM bare; CREATE INDEX ON indexed (a, b);
      CREATE TABLE keyed (a ${type}, b ${type}, PRIMARY KEY (a, b));
      INSERT INTO keyed SELECT * FROM bare WHERE a IS NOT NULL AND b IS NOT NULL`);
    const rows = async (sql: string, table: string) => (await amy.rows(sql.replace('@', table))).map(String).sort();
    const join = `SELECT t.* FROM wanted w, LATERAL
      (SELECT a::text, b::text FROM @ WHERE a = w.a AND b >= '${values[0]}' LIMIT 99) t`;
    const nulls = `SELECT a::text, b::text FROM @ WHERE a IS NULL AND b >= '${values[0]}'`;

    for (const column of ['a', 'b']) {
      for (const table of ['bare', 'indexed', 'keyed']) {
        await root.all(`DROP POLICY IF EXISTS see ON ${table};
          CREATE POLICY see ON ${table} USING (${column} IS DISTINCT FROM '${values.at(-1)}')`);
      }
      const expected = await rows(join, 'bare');
      assert.equal(expected.length, values.length * (values.length - 1));
      assert.deepEqual(await rows(join, 'indexed'), expected);
      assert.deepEqual(await rows(join, 'keyed'), expected);
      assert.deepEqual(await rows(nulls, 'indexed'), await rows(nulls, 'bare'));
    }
  });
}

test('a count under a policy reads no rows', async () => {
  await root.all(`CREATE TABLE members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
    CREATE TABLE messages (id INT PRIMARY KEY, room INT); CREATE INDEX ON messages (room, id);
    CREATE POLICY see ON messages USING (room IN (SELECT room FROM members WHERE user_id = CURRENT_USER()));
    INSERT INTO members VALUES ('amy', 1);
    INSERT INTO messages SELECT i, i % 2 FROM generate_series(1, 2000) i`);
  const visited = async () =>
    Number(await root.value("SELECT metric_value FROM system.stats WHERE metric_name = 'store_keys_visited_total'"));
  const unread = async (room: number) =>
    Number(await amy.value(`SELECT count(*) FROM messages WHERE room = ${room} AND id > 1000`));

  const initial = await visited();
  assert.equal(await unread(1), 500);
  const keys = (await visited()) - initial;
  assert.ok(keys < 750, `visited ${keys} keys`);
  assert.equal(await unread(0), 0);
});
