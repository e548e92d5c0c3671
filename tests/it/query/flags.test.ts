// Tests that the pk, nn and uq flags of result columns do not depend on the executor.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.message('CREATE NAMESPACE fl');
  await root.message("CREATE TABLE fl.a (id BIGINT PRIMARY KEY, name TEXT NOT NULL, note TEXT) WITH (TYPE = 'SHARED')");
  await root.message("CREATE TABLE fl.b (x INT, y INT, z TEXT, PRIMARY KEY (x, y)) WITH (TYPE = 'SHARED')");
  await root.message('CREATE VIEW fl.v AS SELECT id, name FROM fl.a');
});
after(async () => {
  await server.stop();
});

const flags = async (sql: string) =>
  (await root.ok(sql)).schema!.map((c) => `${c.name}:${(c.flags ?? []).join('+')}`).join(' ');

test('columns of a single table have the same flags natively and in DuckDB', async () => {
  const all = 'id:pk+nn+uq name:nn note: _seq:nn _deleted:nn';
  assert.equal(await flags('SELECT * FROM fl.a'), all);
  assert.equal(await flags('SELECT * FROM fl.a WHERE id IN (SELECT x FROM fl.b)'), all);
  assert.equal(await flags('SELECT a.*, 1 AS one FROM fl.a a WHERE EXISTS (SELECT 1)'), `${all} one:`);
  assert.equal(
    await flags('SELECT name AS n, id, id + 1 AS more FROM fl.a WHERE EXISTS (SELECT 1)'),
    'n:nn id:pk+nn+uq more:',
  );
});

test('joins, groups, subqueries and views report only the flags that still apply', async () => {
  assert.equal(
    await flags('SELECT a.id, b.x, b.y, b.z, note FROM fl.a a JOIN fl.b b ON a.id = b.x'),
    'id:pk+nn+uq x:pk+nn y:pk+nn z: note:',
  );
  assert.equal(
    await flags('SELECT * FROM fl.b, fl.a'),
    'x:pk+nn y:pk+nn z: _seq:nn _deleted:nn id:pk+nn+uq name:nn note: _seq:nn _deleted:nn',
  );
  assert.equal(await flags('SELECT a.id, b.x FROM fl.a a LEFT JOIN fl.b b ON a.id = b.x'), 'id:nn x:');
  assert.equal(await flags('SELECT name, count(*) AS n FROM fl.a GROUP BY name'), 'name:nn n:nn');
  assert.equal(await flags('SELECT id FROM fl.a UNION ALL SELECT x FROM fl.b'), 'id:');
  assert.equal(await flags('SELECT q.id FROM (SELECT id FROM fl.a) q'), 'id:');
  assert.equal(await flags('WITH w AS (SELECT * FROM fl.a) SELECT * FROM w'), 'id: name: note:');
  assert.equal(await flags('SELECT * FROM fl.v'), 'id: name:');
});

test('an expression is described as not null only if no row can make it NULL', async () => {
  await root.all(`INSERT INTO fl.a VALUES (1, 'null', NULL); INSERT INTO fl.b VALUES (2, 2, NULL);
    CREATE FUNCTION fl.count(n BIGINT) RETURNS INT LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'`);
  async function isNotNull(describe: string) {
    const headers = { 'content-type': 'application/json', authorization: `Bearer ${server.rootToken()}` };
    const body = JSON.stringify({ describe });
    const { results, error } = await (
      await fetch(`${server.url}/v1/api/sql`, { method: 'POST', headers, body })
    ).json();
    assert.equal(error, undefined, describe);
    return results[1].schema[0].flags?.includes('nn') ?? false;
  }
  const proved = [
    "SELECT 'a'",
    "SELECT 'a'::text FROM fl.a WHERE id = $1",
    'SELECT true',
    'SELECT count(*)::int FROM fl.a',
    'SELECT count(*) OVER () FROM fl.a',
    'SELECT coalesce(max(id), 0) FROM fl.a',
    "SELECT coalesce(note, '') FROM fl.a",
    'SELECT coalesce(x > 1, false) FROM fl.a LEFT JOIN fl.b ON id = x',
    'SELECT EXISTS (SELECT FROM fl.b WHERE x = id) FROM fl.a',
    'SELECT NOT EXISTS (SELECT FROM fl.b WHERE z = note) FROM fl.a',
    'SELECT note IS NULL FROM fl.a',
  ];
  const returnNull = [
    'SELECT NULL::int',
    'SELECT x + 1 FROM fl.a LEFT JOIN fl.b ON id = x',
    'SELECT id::text FROM fl.a RIGHT JOIN fl.b ON id = x',
    'SELECT coalesce(note, name) FROM fl.a FULL JOIN fl.b ON id = x',
    'SELECT c.x + 1 FROM fl.a LEFT JOIN (fl.b JOIN fl.b c USING (y)) ON false',
    'SELECT y + 1 FROM (fl.b JOIN fl.b c USING (y)) RIGHT JOIN fl.a ON false',
    'SELECT n + 1 FROM fl.a LEFT JOIN (SELECT 1 AS n) q ON false',
    'SELECT n::int FROM fl.a LEFT JOIN LATERAL (SELECT count(*) AS n FROM fl.b) q ON false',
    'SELECT n + 1 FROM (SELECT x AS n FROM fl.a LEFT JOIN fl.b ON false) q',
    'SELECT b::text FROM fl.a LEFT JOIN fl.b ON false',
    'SELECT max(id)::int FROM fl.a WHERE false',
    'SELECT sum(1) FILTER (WHERE false) FROM fl.a',
    'SELECT lag(id) OVER () FROM fl.a',
    'SELECT (SELECT count(*) FROM fl.a HAVING false)',
    'SELECT (SELECT 1 WHERE false)',
    'SELECT 1 UNION ALL SELECT NULL',
    'SELECT n + 1 FROM (SELECT 1 AS n UNION SELECT NULL) q',
    'WITH RECURSIVE r(n) AS (SELECT 1 UNION SELECT NULL::int FROM r) SELECT n + 1 FROM r',
    'VALUES (1), (NULL)',
    'SELECT column1 + 1 FROM (VALUES (1), (NULL)) q',
    'SELECT id + 1 FROM fl.a GROUP BY ROLLUP (id)',
    "SELECT coalesce(note, '') FROM fl.a GROUP BY CUBE (coalesce(note, ''))",
    'SELECT 5 AS n FROM fl.a GROUP BY ROLLUP (n)',
    'SELECT TRY_CAST(name AS INT) FROM fl.a',
    "SELECT name::jsonb ->> 'a' FROM fl.a",
    'SELECT nullif(id, 1) FROM fl.a',
    'SELECT CASE WHEN id = 0 THEN 1 END FROM fl.a',
    'SELECT (id, note) = (id, name) FROM fl.a',
    'SELECT name IN (SELECT z FROM fl.b) FROM fl.a',
    'SELECT unnest(ARRAY[1, NULL]) + 1',
    'SELECT fl.count(id) FROM fl.a',
    'UPDATE fl.a SET note = NULL FROM fl.b LEFT JOIN fl.b c ON false WHERE id = 1 RETURNING c.x + 1',
  ];
  const parameters = [
    'SELECT $1::text',
    'SELECT coalesce($1, name) FROM fl.a GROUP BY ROLLUP (coalesce($1, name))',
    'SELECT $1::int + 1',
    'SELECT $1::int[]',
    'SELECT id = ANY($1) FROM fl.a',
  ];
  for (const sql of returnNull) {
    assert.ok(
      (await root.rows(sql)).some(([value]) => value === null),
      sql,
    );
  }
  const all = [...proved, ...returnNull, ...parameters];
  const outcomes = await Promise.all(all.map(isNotNull));
  assert.deepEqual(
    all.filter((_, i) => outcomes[i]),
    proved,
  );
  assert.match((await root.fail('SELECT name::jsonb::int FROM fl.a')).message, /cannot|invalid/);
});
