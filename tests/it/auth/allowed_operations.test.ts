// Tests ALLOW, DISALLOW and security.unlisted_wait_ms. See also allowed_mutations.test.ts.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const UNLISTED = /not an allowed statement/;
const config = { 'security.user_statements': 'listed' };
let server: Server, root: Client, ann: Client;

before(async () => {
  server = await Server.start({ config });
  root = server.root();
  ann = await server.createUser('ann');
  await root.ok('CREATE NAMESPACE app');
});
after(() => server.stop());

let nextValue = 0;
async function accepts(...texts: string[]): Promise<void> {
  for (const sql of texts)
    await ann.ok(
      sql,
      sql.match(/\$\d/g)?.map(() => ++nextValue),
    );
}
async function rejects(...texts: string[]): Promise<void> {
  for (const sql of texts) await ann.fail(sql, 'PERMISSION_DENIED', UNLISTED);
}
const entriesOf = async (name: string, column = 'definition') =>
  (
    await root.rows(`SELECT ${column} FROM system.allowed_operations WHERE object_name = $1 ORDER BY operation`, [name])
  ).flat();

test('entries accumulate, and open only what they name', async () => {
  await root.all(`CREATE USER TABLE app.t (id SERIAL PRIMARY KEY, a INT, b INT, c INT);
    ALLOW INSERT (a) ON app.t RETURNING; ALLOW UPDATE (b) ON app.t`);
  const update = 'UPDATE app.t SET b = $1 WHERE id = $2';
  await accepts(update, 'INSERT INTO app.t DEFAULT VALUES RETURNING *', 'INSERT INTO app.t (a) VALUES (DEFAULT)');
  await accepts('SELECT a, b FROM app.t LIMIT 0');
  await rejects(
    `${update} RETURNING *`,
    `${update}; ${update}`,
    `${update} /* kalam: complete */`,
    'SELECT * FROM app.t',
  );
  await rejects('UPDATE app.t SET a = $1 WHERE id = $2', 'INSERT INTO app.t (c) VALUES ($1)');
  await rejects('SELECT c FROM app.t LIMIT 0', 'SELECT a FROM app.t LIMIT 1', 'DELETE FROM app.t WHERE id = $1');
  assert.match(await (await ann.post('/v1/api/sql', { sql: update, transaction: true })).text(), UNLISTED);

  await root.all(
    'ALLOW INSERT (c), DELETE ON app.t; BEGIN; ALLOW SELECT ON app.t; ROLLBACK; GRANT ALL ON app.t TO PUBLIC',
  );
  assert.deepEqual(await entriesOf('t', 'columns'), [[], ['a', 'c'], ['b']]);
  await root.all('BEGIN; DISALLOW INSERT (a) ON app.t RETURNING; DISALLOW UPDATE, DELETE ON app.t; COMMIT');
  assert.deepEqual(await entriesOf('t'), ['ALLOW INSERT (c) ON app.t']);
  await root.ok('DISALLOW INSERT (c) ON app.t');
  await rejects(update, 'INSERT INTO app.t DEFAULT VALUES');

  // A name that was not allowed removes nothing.
  await root.all('ALLOW INSERT (), UPDATE (b) ON app.t; DISALLOW INSERT (a) ON app.t');
  assert.equal((await entriesOf('t')).length, 2);
  await rejects('INSERT INTO app.t (b) VALUES ($1)');
  await root.ok('DISALLOW INSERT, UPDATE ON app.t');

  for (const rest of [
    'INSERT ON app.t',
    'UPDATE () ON app.t',
    'UPDATE (x) ON app.t',
    'SELECT (a) ON app.t',
    'SELECT ON system.users',
    'CALL',
    'CALL ()',
  ]) {
    await root.fail(`ALLOW ${rest}`);
  }
});

test('only a whole key without hidden columns identifies a row', async () => {
  await root.all(`CREATE USER TABLE app.k (a INT, b INT, code INT UNIQUE, "user" INT UNIQUE, p INT, PRIMARY KEY (a, b));
    CREATE UNIQUE INDEX ON app.k (p) WHERE p > 0; ALLOW DELETE ON app.k`);
  const where = (...conditions: string[]) => conditions.map((text) => `DELETE FROM app.k WHERE ${text}`);
  await accepts(...where('b = $1 AND a = $2', '_seq = $1'));
  await rejects(
    ...where('a = $1', 'a = $1 AND a = $2', 'code = $1', 'a = $1 AND b = $2 AND p = $3', '_seq = $1::DOUBLE'),
  );
  assert.match(String(await entriesOf('k', 'problem')), /no single-column key/);
  await root.ok('ALLOW SELECT ON app.k');
  await accepts(...where('code = $1', '"user" = $1'));
  await rejects(...where('user = $1', 'p = $1', 'code = $1::DOUBLE'));
});

test('no spelling of a parameter equals several keys', async () => {
  const big = '4611686018427387904';
  await root.all(`CREATE USER TABLE app.near (id BIGINT PRIMARY KEY, d DECIMAL(30, 2) UNIQUE, s TEXT UNIQUE, n INT);
    ALLOW SELECT, UPDATE (n) ON app.near;
    EXECUTE AS USER 'ann' (INSERT INTO app.near
      SELECT ${big} + i, ${big} + i, repeat('0', i::int) || '${big}' FROM generate_series(0, 200) i)`);
  const [{ _seq }] = await ann.objects('SELECT *, _seq FROM app.near WHERE id = $1', [String(BigInt(big) + 99n)]);
  for (const [column, key] of Object.entries({ id: big, d: big, s: big, _seq })) {
    for (const value of [key, `${key}.0`, `${key}.5`, `${key}e0`, `"${key}e0"`, `[${key}]`]) {
      const body = `{"sql":"UPDATE app.near SET n = $1 WHERE ${column} = $2","params":[${++nextValue},${value}]}`;
      const reply = await ann.post('/v1/api/sql', body, { 'content-type': 'application/json' });
      assert.doesNotMatch(await reply.text(), UNLISTED);
      const changed = await ann.rows('SELECT * FROM app.near WHERE n = $1', [nextValue]);
      assert.ok(changed.length <= 1, body);
    }
  }
});

test('an insert cannot set a column that only UPDATE allows', async () => {
  await root.all(`CREATE USER TABLE app.posts (id SERIAL PRIMARY KEY, body TEXT, approved INT, photo FILE, secret INT);
    ALLOW INSERT (body), UPDATE (approved, photo) ON app.posts`);
  const errorOf = async (columns: string) => {
    const sql = `INSERT INTO app.posts (${columns}) VALUES ($1, $2)`;
    return (await ann.fail(sql, 'PERMISSION_DENIED', UNLISTED, ['a', 1])) as { column?: string; hint?: string };
  };
  const { column, hint } = await errorOf('body, approved');
  assert.equal(column, 'approved');
  assert.match(hint!, /ALLOW INSERT/);
  assert.equal((await errorOf('secret, approved')).column, undefined);
  await rejects(
    'INSERT INTO app.posts (approved) VALUES (DEFAULT)',
    'INSERT INTO app.posts (body, approved) VALUES ($1, $2), ($3, $4)',
    'INSERT INTO app.posts (body) VALUES ($1) ON CONFLICT (id) DO UPDATE SET approved = $2',
  );

  const form = new FormData();
  form.set('sql', "INSERT INTO app.posts (photo) VALUES (FILE('a'))");
  form.set('file:a', new Blob(['a']), 'a.txt');
  const headers = { authorization: `Bearer ${ann.token}` };
  assert.match(
    await (await fetch(`${server.url}/v1/api/sql`, { method: 'POST', headers, body: form })).text(),
    UNLISTED,
  );
  assert.deepEqual(await root.rows("EXECUTE AS USER 'ann' (SELECT id FROM app.posts)"), []);
});

test('entries follow their table or view', async () => {
  await root.all(`CREATE USER TABLE app.old (id INT PRIMARY KEY, a INT, b INT);
    ALLOW INSERT (a, b) ON app.old; ALLOW UPDATE (b) ON app.old RETURNING;
    ALTER TABLE app.old RENAME a TO c; ALTER TABLE app.old DROP b; ALTER TABLE app.old ADD b INT;
    ALTER TABLE app.old RENAME TO renamed; ALLOW UPDATE (c) ON app.renamed;
    CREATE VIEW app.v AS SELECT id FROM app.renamed; ALLOW SELECT ON app.v;
    CREATE OR REPLACE VIEW app.v AS SELECT id, c FROM app.renamed;
    CREATE USER TABLE app.copied (LIKE app.renamed INCLUDING ALL)`);
  assert.deepEqual(await entriesOf('renamed'), ['ALLOW INSERT (c) ON app.renamed', 'ALLOW UPDATE (c) ON app.renamed']);
  assert.deepEqual(await entriesOf('copied'), []);
  await accepts('SELECT * FROM app.v WHERE c = $1 ORDER BY id DESC LIMIT $2');
  assert.match(String(await entriesOf('v', 'problem')), /_seq/);
  await root.fail('ALLOW DELETE ON app.v');
  await root.all('DROP TABLE app.renamed CASCADE; CREATE USER TABLE app.renamed (id INT PRIMARY KEY, c INT)');
  assert.deepEqual(await entriesOf('renamed'), []);
});

test('entries follow their function, and do not open its overloads', async () => {
  const create = (head: string) => `CREATE OR REPLACE FUNCTION app.${head} RETURNS INT LANGUAGE sql AS 'SELECT 1'`;
  await root.all(`${create('e(a INT, b INT = 0)')}; ALLOW CALL app.e (a); ${create('e(a INT, b INT = 1)')};
    ALTER FUNCTION app.e RENAME TO f; ${create('f(other BOOLEAN)')}`);
  const call = 'SELECT app.f(a => $1) r';
  await accepts(call, 'SELECT * FROM app.f(a => $1)');
  await rejects('SELECT app.f(a => $1, b => $2)', 'SELECT app.f(other => $1)', 'SELECT app.f($1)');
  await root.fail(create('f(b INT, a INT = 0)'), undefined, /cannot rename argument "a"/);
  await root.ok(create('f(a TEXT)'));
  await rejects(call);
  await root.fail('ALLOW CALL app.f (a)', undefined, /not unique/);
  await root.all('DROP FUNCTION app.f(TEXT); ALLOW CALL app.f(INT, INT) (b)');
  await accepts('SELECT app.f(a => $1, b => $2)');
  await root.ok('DISALLOW CALL app.f(INT, INT) (a)');
  assert.match(String(await entriesOf('f', 'problem')), /argument "a"/);
  await root.ok('DISALLOW CALL app.f(INT, INT) ()');
  assert.deepEqual(await entriesOf('f'), []);
});

test('a missing privilege is reported as a problem', async () => {
  await root.all(`CREATE NAMESPACE own; CREATE TYPE own.mood AS ENUM ('a'); CREATE DOMAIN own.sure AS INT NOT NULL;
    CREATE SHARED TABLE own.p (id INT PRIMARY KEY, a TEXT NOT NULL, f FILE, d DOCUMENT, m own.mood, s own.sure, v VECTOR(2));
    CREATE POLICY everyone ON own.p USING (true);
    CREATE FUNCTION own.p() RETURNS INT SECURITY DEFINER LANGUAGE sql AS 'SELECT 1';
    ALLOW SELECT, INSERT (id, a, s), UPDATE (a, f, d, m, s, v), DELETE ON own.p; ALLOW CALL own.p ()`);
  const missingAfter = async (sql: string) => {
    await root.all(sql);
    return (await entriesOf('p', 'problem')).map((text) => /(\w+) privilege/.exec(String(text))?.[1] ?? text).join();
  };
  assert.equal(await missingAfter('SELECT 1'), 'EXECUTE,,,,');
  assert.equal(
    await missingAfter('GRANT EXECUTE ON FUNCTION own.p TO PUBLIC; REVOKE SELECT ON own.p FROM PUBLIC'),
    ',SELECT,,SELECT,SELECT',
  );
  assert.equal(
    await missingAfter('REVOKE ALL ON own.p FROM PUBLIC; GRANT SELECT, INSERT (id) ON own.p TO PUBLIC'),
    ',DELETE,INSERT,,UPDATE',
  );
  assert.equal(await missingAfter('REVOKE USAGE ON SCHEMA own FROM PUBLIC'), 'USAGE,USAGE,USAGE,USAGE,USAGE');
});

test('a rejection reveals nothing, and administrators see the entry to add', async () => {
  await root.all(`CREATE USER TABLE app.s (id SERIAL PRIMARY KEY, a INT);
    CREATE FUNCTION app.s(a INT) RETURNS INT LANGUAGE sql AS 'SELECT 1'`);
  const texts = ['INSERT INTO "app"."s" ("a") VALUES ($1) RETURNING *', 'SELECT "app"."s"("a" => $1) r'];
  const errors = new Set<string>();
  for (const sql of texts.flatMap((text) =>
    ['"app"', '"s"', '"a"', '"no"'].map((name) => text.replace(name, '"no"')),
  )) {
    errors.add(JSON.stringify({ ...(await ann.sql(sql)).error, request_id: null }));
  }
  assert.equal(errors.size, 1);

  const suggested = 'SELECT DISTINCT allow_sql FROM system.unlisted_statements WHERE allow_sql IS NOT NULL ORDER BY 1';
  const lines = (await root.rows(suggested)).flat();
  assert.deepEqual(lines, ['ALLOW CALL app.s (a)', 'ALLOW INSERT (a) ON app.s RETURNING']);
  await root.all(lines.join(';'));
  await accepts(...texts);
  assert.deepEqual(await root.rows('SELECT sql FROM system.unlisted_statements WHERE sql = ANY($1)', [texts]), []);
});

test('unlisted requests and subscriptions can wait for their entry', { list: 'test-long' }, async (t) => {
  const waiting = await Server.start({ config: { ...config, 'security.unlisted_wait_ms': 5000 } });
  t.after(() => waiting.stop());
  const [admin, user] = [waiting.root(), await waiting.createUser('ann')];
  await admin.ok('CREATE USER TABLE t (id INT PRIMARY KEY)');
  const sql = 'SELECT id FROM t';
  const [socket, other] = [await Socket.open(user), await Socket.open(user)];
  socket.send({ type: 'subscribe', subscription: { id: 'a', sql } });
  other.send({ type: 'subscribe', subscription: { id: 'a', sql: 'SELECT 2' } });
  const replies = Promise.all([user.ok(sql), user.fail('SELECT 2', 'PERMISSION_DENIED', UNLISTED)]);
  await eventually(async () =>
    assert.equal((await admin.rows("SELECT 1 FROM system.queries WHERE user_id = 'ann'")).length, 2),
  );

  await admin.ok(`ALLOW STATEMENT late AS '${sql}'`);
  assert.equal((await socket.find((m) => m.subscription_id === 'a')).type, 'subscription_ack');
  await replies;
  assert.match(JSON.stringify(await other.find((m) => m.subscription_id === 'a')), UNLISTED);
  await Promise.all([socket.close(), other.close()]);
});

test('the error of a constraint has no stored value', async () => {
  await root.all(`CREATE USER TABLE app.choices (answer TEXT, choice TEXT, PRIMARY KEY (answer, choice));
    CREATE USER TABLE app.quiz (id INT PRIMARY KEY, answer TEXT, choice TEXT, UNIQUE (answer, choice),
      FOREIGN KEY (answer, choice) REFERENCES app.choices);
    CREATE USER TABLE app.hints (answer TEXT, choice TEXT,
      FOREIGN KEY (answer, choice) REFERENCES app.quiz (answer, choice) DEFERRABLE INITIALLY DEFERRED);
    ALLOW UPDATE (choice), DELETE ON app.quiz`);
  const asAnn = (sql: string, params?: unknown[]) => root.sql(`EXECUTE AS USER 'ann' (${sql})`, params);
  await asAnn("INSERT INTO app.choices VALUES ('secret', 'a')");
  await asAnn("INSERT INTO app.quiz VALUES (1, 'secret', 'a'), (2, 'secret', NULL)");
  await asAnn("INSERT INTO app.hints VALUES ('secret', 'a')");

  const update = 'UPDATE app.quiz SET choice = $1 WHERE id = $2';
  const violations: [string, unknown[], string][] = [
    [update, ['a', 2], '23505'],
    [update, ['b', 2], '23503'],
    ['DELETE FROM app.quiz WHERE id = $1', [1], '23503'],
  ];
  for (const [sql, params, sqlstate] of violations) {
    const { error } = await ann.sql(sql, params);
    assert.equal(error?.sqlstate, sqlstate, JSON.stringify(error));
    assert.doesNotMatch(JSON.stringify(error), /secret/);
    assert.match((await asAnn(sql, params)).error!.detail!, /secret/, 'an administrator still gets the key');
  }
});

test('an expression of a table that fails does not print a stored value', {
  singleGroup: 'rejected statement',
}, async () => {
  const definitions = [
    'ALTER TABLE % ADD CHECK ((answer || choice)::INT > 0)',
    'ALTER TABLE % ADD COLUMN n INT GENERATED ALWAYS AS ((answer || choice)::INT) STORED',
    'CREATE INDEX ON % (((answer || choice)::INT))',
  ];
  for (const [i, definition] of definitions.entries()) {
    const table = `app.riddles${i}`;
    await root.all(`CREATE USER TABLE ${table} (id INT PRIMARY KEY, answer TEXT, choice TEXT);
      ${definition.replace('%', table)}; ALLOW UPDATE (choice) ON ${table}`);
    await root.ok(`EXECUTE AS USER 'ann' (INSERT INTO ${table} (id, answer) VALUES (1, 'secret'))`);

    const update = `UPDATE ${table} SET choice = $1 WHERE id = $2`;
    const { error } = await ann.sql(update, ['a', 1]);
    assert.equal(error?.sqlstate, '22P02', JSON.stringify(error));
    assert.doesNotMatch(JSON.stringify(error), /secret/);
    const forRoot = await root.sql(`EXECUTE AS USER 'ann' (${update})`, ['a', 1]);
    assert.match(forRoot.error!.message, /secret/, 'an administrator still gets the value');
  }
});
