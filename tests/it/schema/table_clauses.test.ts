// Tests LIKE, the clauses of keys, ALTER FUNCTION, default privileges, quoted table names and temporary objects.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { awaitJob, flush } from '../lib/cold.js';
import { copyByDump } from '../lib/copies.js';
import { filesBelow } from '../lib/files.js';
import { Postgres } from '../lib/pg.js';
import { Server } from '../lib/server.js';
import { Wire, brief, fieldsOf, query } from '../lib/wire.js';
import { unzip } from '../lib/zip.js';

let server: Server;
before(async () => {
  server = await Server.start();
});
after(() => server.stop());

const connect = (to = server) => Wire.connect(to, { user: 'token', password: to.rootToken() });

async function outcome(wire: Wire, sql: string) {
  wire.send(query(sql));
  const messages = (await wire.until()).filter((m) => 'DCEZ'.includes(m.letter));
  return { text: messages.map(brief).join('|'), error: messages.filter((m) => m.letter === 'E').map(fieldsOf)[0]?.M };
}

const LISTINGS = [
  `SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint
   WHERE connamespace = 'public'::regnamespace AND contype <> 'c' ORDER BY conname COLLATE "C"`,
  `SELECT relname, indnullsnotdistinct, indnatts, CASE WHEN indpred IS NULL THEN pg_get_indexdef(indexrelid) END
   FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE relnamespace = 'public'::regnamespace ORDER BY 1`,
  `SELECT relname FROM pg_class WHERE relkind = 'S' AND relnamespace = 'public'::regnamespace ORDER BY 1`,
  `SELECT pronamespace::regnamespace, provolatile, prosecdef FROM pg_proc WHERE proname = 'twice'`,
  `INSERT INTO "ü/it's 1.0" VALUES (1) RETURNING n`,
  'SELECT * FROM "a view?" LIMIT 1',
];

test('statements and catalogs match PostgreSQL, also in a dump', { skip: Postgres.missing() }, async (t) => {
  const [postgres, copy] = await Promise.all([Postgres.start(), Server.start()]);
  t.after(() => Promise.all([postgres.stop(), copy.stop()]));
  const theirs = await Wire.connect(postgres.socket, { user: 'postgres' });
  const differences: string[] = [];
  const compare = async (sql: string, ...ours: Wire[]) => {
    const expected = await outcome(theirs, sql);
    for (const wire of ours) {
      const actual = await outcome(wire, sql);
      if (actual.text !== expected.text) {
        differences.push(`${sql}\n  ${actual.text} (${actual.error})\n  expected ${expected.text}`);
      }
    }
  };

  const wire = await connect();
  const script = readFileSync(new URL('table_clauses.sql', import.meta.url), 'utf8');
  for (const sql of script.trim().split(/\n(?! )/)) {
    await compare(sql, wire);
  }
  assert.ok(differences.length === 0, differences.join('\n'));

  await copyByDump(server, copy, []);
  await server.restart();
  const wires = [await connect(), await connect(copy)];
  for (const sql of LISTINGS) {
    await compare(sql, ...wires);
  }
  assert.ok(differences.length === 0, differences.join('\n'));
});

test('default privileges apply to later objects, and a dump restores them after the others', async (t) => {
  const copy = await Server.start();
  t.after(() => copy.stop());
  await server.createUser('ann');
  await server.root().all(`CREATE NAMESPACE rights; CREATE USER TABLE rights.early (n INT);
    ALTER DEFAULT PRIVILEGES FOR ROLE postgres IN SCHEMA rights REVOKE INSERT, DELETE ON TABLES FROM authenticated;
    ALTER DEFAULT PRIVILEGES FOR ROLE supabase_admin IN SCHEMA rights GRANT ALL ON TABLES TO authenticated;
    ALTER DEFAULT PRIVILEGES IN SCHEMA rights GRANT ALL ON SEQUENCES TO postgres, anon;
    ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
    CREATE FUNCTION rights.closed() RETURNS INT RETURN 1; CREATE TYPE rights.kind AS ENUM ('a');
    ALTER DEFAULT PRIVILEGES IN SCHEMA rights GRANT EXECUTE ON FUNCTIONS TO authenticated;
    CREATE USER TABLE rights.late (n INT, v extensions.vector(3));
    CREATE INDEX ON rights.late USING hnsw (v extensions.vector_cosine_ops);
    CREATE SHARED TABLE rights.hooks (n INT); INSERT INTO rights.hooks VALUES (1);
    CREATE POLICY hook ON rights.hooks TO supabase_auth_admin USING (true);
    GRANT ALL ON rights.hooks TO supabase_auth_admin, authenticator; REVOKE ALL ON SCHEMA rights FROM dashboard_user`);
  await server.root().all('BEGIN; ALTER DEFAULT PRIVILEGES IN SCHEMA rights GRANT ALL ON TABLES TO PUBLIC; ROLLBACK');
  await server.root().fail('ALTER DEFAULT PRIVILEGES REVOKE USAGE ON SEQUENCES FROM anon', undefined, /sequence/);
  await copyByDump(server, copy, ['ann']);
  await server.restart();

  for (const each of [server, copy]) {
    await each.root().all(`CREATE USER TABLE rights.last (LIKE rights.late INCLUDING ALL);
      CREATE FUNCTION rights.opened(v extensions.vector) RETURNS INT RETURN 2; CREATE FUNCTION elsewhere() RETURNS INT RETURN 3`);
    const ann = await each.login('ann');
    await ann.ok('INSERT INTO rights.early VALUES (1)');
    await ann.ok("SELECT rights.opened('[1,2,3]'::extensions.vector) FROM rights.last");
    assert.deepEqual(await ann.rows('SELECT n FROM rights.hooks'), []);
    for (const sql of [
      'INSERT INTO rights.late (n) VALUES (1)',
      'DELETE FROM rights.last WHERE true',
      'SELECT rights.closed()',
      'SELECT elsewhere()',
      'ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC',
    ]) {
      assert.equal((await ann.sql(sql)).error?.sqlstate, '42501', sql);
    }
  }
});

test('default privileges of a namespace cannot revoke global ones', async () => {
  const ben = await server.createUser('ben');
  await server.root().all(`CREATE NAMESPACE added;
    ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO authenticated;
    ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO authenticated;
    ALTER DEFAULT PRIVILEGES IN SCHEMA added REVOKE ALL ON TABLES FROM authenticated;
    ALTER DEFAULT PRIVILEGES IN SCHEMA added REVOKE ALL ON FUNCTIONS FROM authenticated;
    CREATE USER TABLE added.notes (n INT); CREATE FUNCTION added.one() RETURNS INT RETURN 1`);
  await ben.ok('SELECT added.one() FROM added.notes');
  assert.equal((await ben.sql('INSERT INTO added.notes VALUES (1)')).error?.sqlstate, '42501');
});

test('a temporary view or sequence is private to its connection', async () => {
  const [own, other] = [await connect(), await connect()];
  await outcome(own, 'CREATE TEMP SEQUENCE mine; CREATE TEMP VIEW secret AS SELECT 41 AS n');
  const { text } = await outcome(own, "SELECT relnamespace::regnamespace FROM pg_class WHERE relname = 'secret'");
  for (const schema of ['pg_temp', /pg_temp_\d+/.exec(text)![0]]) {
    for (const sql of [`SELECT n FROM ${schema}.secret`, `SELECT nextval('${schema}.mine')`]) {
      assert.equal((await outcome(own, sql)).error, undefined);
      assert.match((await outcome(other, sql)).text, /42P01/);
    }
  }
});

test('any table name stays inside its directory, and archived NULLs stay unique', async () => {
  const root = server.root();
  const bea = await server.createUser('bea');
  const names = { '..': '%2E%2E', '../x': '%2E%2E%2Fx', '%2E%2E': '%252E%252E', "é *'@": '%C3%A9%20%2A%27%40' };
  await root.ok('CREATE NAMESPACE odd');
  for (const [i, name] of Object.keys(names).entries()) {
    await root.ok(`CREATE USER TABLE odd."${name}" (id INT PRIMARY KEY, n INT UNIQUE NULLS NOT DISTINCT)`);
    await bea.ok(`INSERT INTO odd."${name}" VALUES (${i}, NULL)`);
    await flush(root, `odd."${name}"`);
    assert.equal((await bea.sql(`INSERT INTO odd."${name}" VALUES (9, NULL)`)).error?.sqlstate, '23505');
    assert.deepEqual(await bea.rows(`SELECT id FROM odd."${name}" WHERE n IS NULL`), [[i]]);
  }
  await root.fail('CREATE TABLE odd."a\\b" (n INT)', undefined, /backslash/);

  await awaitJob(root, /UE-\w+/.exec(await bea.message('EXPORT USER DATA'))![0]);
  const [{ download_url }] = (await bea.objects('SHOW EXPORT')) as [{ download_url: string }];
  const zip = await fetch(new URL(download_url, server.url), { headers: { authorization: `Bearer ${bea.token}` } });
  const entries = unzip(Buffer.from(await zip.arrayBuffer()));
  const files = filesBelow(server.dir).filter((path) => path.endsWith('.parquet'));
  for (const escaped of Object.values(names)) {
    assert.ok(entries.has(`odd.${escaped}.jsonl`), escaped);
    assert.equal(files.filter((path) => path.includes(`/odd/${escaped}/`)).length, 1, escaped);
  }
});
