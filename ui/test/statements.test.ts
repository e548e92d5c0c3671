// Tests how the SQL page splits and analyzes a script, which determines what it runs, counts and underlines.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { functions } from '../src/data/functions.js';
import { offsetOfByte } from '../src/pages/sql/position.js';
import * as sql from '../src/pages/sql/statements.js';

const texts = (script: string) => sql.split(script).map((statement) => statement.sql);
const only = (script: string) => sql.split(script)[0]!;

test('a semicolon ends a statement, except in a string, a quoted name or a comment', () => {
  assert.deepEqual(
    texts(`SELECT ';' ; -- one; more
    SELECT "a;b", 'it''s;', E'\\';' /* ; */; ; SELECT $$;$$, $x$ $$; $x$`),
    ["SELECT ';'", `SELECT "a;b", 'it''s;', E'\\';'`, 'SELECT $$;$$, $x$ $$; $x$'],
  );
  assert.deepEqual(texts(' -- nothing\n;;'), []);
  assert.deepEqual(texts("SELECT 'open; SELECT 2"), ["SELECT 'open; SELECT 2"]);
});

test('comments end where they do on the server, so commented-out SQL never runs', () => {
  assert.deepEqual(texts('/* old: /* why */ DELETE FROM t; */ SELECT 1 /* /* */'), ['SELECT 1']);
  assert.deepEqual(texts('/*/ DELETE FROM t; /**/ */ SELECT 1; /* open; DELETE FROM t'), ['SELECT 1']);
  assert.deepEqual(texts('SELECT $ça$; DELETE FROM t; $ça$, $1; $9'), ['SELECT $ça$; DELETE FROM t; $ça$, $1', '$9']);
});

test('the statement at the cursor is the last one that starts at or before it', () => {
  const script = 'SELECT 1;\n\nSELECT 2;\n';
  const at = (position: number) => sql.statementAt(sql.split(script), position)!.sql;
  assert.deepEqual([0, 9, 10, 11, script.length].map(at), ['SELECT 1', 'SELECT 1', 'SELECT 1', 'SELECT 2', 'SELECT 2']);
});

test('the kind of a statement is its first keyword, or the first one after a WITH clause', () => {
  assert.equal(sql.verb(only('with a as (delete from t returning *) select * from a')), 'SELECT');
  assert.equal(sql.verb(only('WITH a AS (SELECT 1) INSERT INTO t SELECT * FROM a')), 'INSERT');
  assert.ok(sql.isLimited(only('SELECT 1 LIMIT 2')));
  assert.ok(!sql.isLimited(only('SELECT * FROM (SELECT 1 LIMIT 2) a')));
  assert.equal(only("SELECT $2, '$9', $1").params, 2);
});

test('the statements of a transaction form one group', () => {
  const groups = (script: string) => sql.group(sql.split(script)).map((together) => together.length);
  assert.deepEqual(groups('SELECT 1; BEGIN; UPDATE t SET a = 1 WHERE b; ROLLBACK; SELECT 2'), [1, 3, 1]);
  assert.deepEqual(groups('COMMIT; SELECT 1'), [1, 1]);
  assert.ok(sql.isRolledBack(sql.split('BEGIN; DELETE FROM t WHERE TRUE; ROLLBACK')));
});

test('a count query is built for a destructive statement, unless the count would be unreliable', () => {
  const counting = (text: string) => sql.countSql(only(text));
  assert.equal(counting('DELETE FROM a.b x WHERE x.c = 1 RETURNING *'), 'SELECT count(*) FROM  a.b x WHERE x.c = 1 ');
  assert.equal(
    counting("UPDATE t SET a = (SELECT 1 FROM u WHERE v), b = 'SET' WHERE c IN (1)"),
    'SELECT count(*) FROM  t  WHERE c IN (1)',
  );
  assert.equal(counting('TRUNCATE TABLE a.b'), 'SELECT count(*) FROM a.b');
  assert.equal(counting('DROP TABLE b'), 'SELECT count(*) FROM b');
  const sumRows =
    'SELECT coalesce(sum(rows), 0), bool_or(is_estimate) FROM system.table_stats ' + 'WHERE lower(namespace_id) =';
  assert.equal(counting('DROP TABLE IF EXISTS A."B\'s"'), `${sumRows} 'a' AND lower(table_name) = 'b''s'`);
  assert.equal(counting('DROP NAMESPACE IF EXISTS a CASCADE'), `${sumRows} 'a'`);
  assert.equal(counting('DROP SCHEMA "A b"'), `${sumRows} 'a b'`);
  for (const unclear of [
    'UPDATE t SET a = u.a FROM u WHERE u.b = t.b',
    'DELETE FROM t USING u WHERE u.b = t.b',
    "DROP USER 'a'",
    'WITH a AS (SELECT 1) DELETE FROM t WHERE b IN (SELECT * FROM a)',
  ]) {
    assert.equal(counting(unclear), undefined, unclear);
  }
});

test('the OPTIONS clause is removed from a live query', () => {
  assert.deepEqual(sql.takeOptions('SELECT * FROM t OPTIONS (last_rows = 20)'), {
    sql: 'SELECT * FROM t',
    lastRows: 20,
  });
  assert.deepEqual(sql.takeOptions('SELECT options FROM t'), { sql: 'SELECT options FROM t' });
});

test('the byte offset in a server error is converted to a position in the text', () => {
  const text = "SELECT 'é€🙂', nme";
  const byte = Buffer.from(text).indexOf('nme') + 1;
  assert.equal(text.slice(offsetOfByte(text, byte)), 'nme');
  assert.equal(offsetOfByte(text, 1), 0);
});

test('every function that autocomplete suggests is documented', () => {
  const docs = ['functions', 'expressions'].map((page) => readFileSync(`docs/reference/${page}.md`, 'utf8')).join('');
  assert.deepEqual(
    functions.filter((name) => !new RegExp(`\\b${name}\\b`).test(docs)),
    [],
  );
});

test('the added LIMIT is placed before AS OF', () => {
  const rest = (script: string) => script.slice(sql.limitOffset(only(script)));
  assert.equal(rest("SELECT a AS of FROM t as of '1 hour ago'"), "as of '1 hour ago'");
  assert.equal(rest('SELECT * FROM t AS OF $1'), 'AS OF $1');
  assert.equal(rest("SELECT 'AS OF $1' AS of FROM t"), '');
});
