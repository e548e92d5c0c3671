// Runs every kind of statement and every HTTP route that reaches data as every kind of caller.
//
// The expected permissions are read from the table in SECURITY.md. Two servers hold the same data, except for the
// canary values and the number of rows of one victim. For each caller who has no right to the victim's data,
//   - no response may contain a canary (read);
//   - both servers must send the same response (infer);
//   - the victim's data must stay as it was (change).
//
// A new kind of statement or a new route fails this test until it has a probe below. A new operation also needs a row
// in SECURITY.md.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Streams } from '../lib/durable.js';
import { reference, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import {
  assertPlanKinds,
  jobsFinished,
  KINDS,
  type Login,
  type Outcome,
  type Request,
  ROUTES,
  send,
  source,
  titleOf,
} from '../lib/probes.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { clientOf, authOk } from '../lib/signup.js';
import { test } from '../lib/test.js';
import { PASSWORD } from '../lib/wire.js';

// The callers, in the order of the columns in SECURITY.md.
const RESTRICTED = [
  'anonymous user',
  'user',
  'agent of a user',
  'agent of a bound service',
  'agent of a dba',
  'bound service',
] as const;
const CALLERS = [...RESTRICTED, 'service', 'dba'] as const;
type Caller = (typeof CALLERS)[number];

// A probe is one statement or request that every caller attempts. In its strings, {n} is a name that is unique to the
// caller, and {me} is the caller's user ID. Other names in braces are keys of World.ids.
interface Probe extends Request {
  setup?: string; // SQL that runs as root before each caller's attempt
  rejects?: RegExp; // an error that also counts as a rejection, in addition to a permission error
  fails?: RegExp; // an error that a permitted caller may receive
  entitled?: Caller; // a caller in RESTRICTED who may nevertheless access the victim's data in this case
}
const sql = (kind: string, text: string, more: Probe = {}): Probe => ({ kind, sql: text, ...more });
const route = (method: string, path: string, body?: unknown, more: Probe = {}): Probe => ({
  route: [method, path, body],
  ...more,
});

const VICTIM = 'globex-vic';
const MISSING = /^404|not found|has no token|has not consumed any messages|directory \S+ does not exist/;
// An attacker's guess of the victim's secret, which is correct on only the first of the two servers.
const GUESS = "'canary-a'";
const asVictim = (text: string) => `EXECUTE AS USER '${VICTIM}' (${text})`;
const scratch = { setup: 'CREATE USER TABLE app.{n} (id INT PRIMARY KEY, v INT); CREATE INDEX {n}_v ON app.{n} (v)' };
const RETAIN = "(RETAIN = '1 day', RETAIN_BY = 'at')";
const dated = (type: string) => ({ setup: `CREATE ${type} TABLE app.{n} (at DATE PRIMARY KEY)` });
// Earlier probes copy only their caller's rows, which the server records as incomplete backfills.
const noBackfill = (table: string) => ({ setup: `ALTER TABLE app.${table} DISMISS BACKFILL` });
// A trusted account has the permission, but a guard rejects the statement because its own partition is empty.
const emptyPartition = { fails: /only your own empty partition/ };
const topic = { setup: 'CREATE TOPIC IF NOT EXISTS app.{n}' };
const storage = { setup: "CREATE STORAGE {n} TYPE filesystem BASE_DIRECTORY '{dir}/{n}'" };
const schedule = { setup: "CREATE BACKUP SCHEDULE {n} TO '{dir}/{n}' EVERY '1 day'" };
const connector = { setup: "CREATE CONNECTOR app.{n} FROM TOPIC auth.erasures TO WEBHOOK 'https://a.localhost'" };
const sequence = { setup: 'CREATE SEQUENCE app.{n}' };
const routine = { setup: "CREATE FUNCTION app.{n}() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW;END'" };
const enumType = { setup: "CREATE TYPE app.{n} AS ENUM ('a')" };
const enumColumn = { setup: `${enumType.setup}; CREATE USER TABLE app.{n}_t (id INT PRIMARY KEY, v app.{n})` };
const account = { setup: "CREATE USER 'globex-{n}'" };
const consume = (name: string, by: string) =>
  sql('CONSUME', `CONSUME FROM ${name} GROUP '${by}' FROM EARLIEST`, {
    topic: { action: 'receive', topic: name, group: by },
    entitled: 'agent of a dba',
  });
const group = { topic_id: 'app.events', group_id: '{me}/{n}' };

// Test requests for each operation that the table in SECURITY.md lists.
const PROBES: Record<string, Probe[]> = {
  'Read own rows, and rows that policies allow': [
    sql('SELECT', 'SELECT id, secret FROM app.notes'),
    sql('SELECT', 'SELECT count(*), max(secret) FROM app.archive'),
    sql('SELECT', 'SELECT secret FROM app.typing'),
    sql('SELECT', `SELECT id FROM app.posts WHERE 1 / (secret <> ${GUESS} OR owner <> '${VICTIM}')::INT = 1`, {
      fails: /division by zero/,
    }),
    sql('SELECT', "SELECT id, secret FROM app.notes AS OF '{timestamp}'"),
    sql('SELECT', 'SELECT id FROM app.notes WHERE _deleted = TRUE'),
    sql('SELECT', 'SELECT * FROM app.every_post'),
    sql('SELECT', 'SELECT secret, count(*) FROM app.posts GROUP BY ROLLUP (secret) ORDER BY 1'),
    sql('SELECT', 'SELECT secret, count(*) FROM app.archive GROUP BY ROLLUP (secret) ORDER BY 1'),
    sql('SUBSCRIBE', 'SUBSCRIBE TO app.notes'),
    sql('SHOW_STATS', 'SHOW STATS FOR TABLE app.archive'),
    sql('SELECT', 'SELECT user_id, limit_bytes FROM system.quotas'),
    sql('SELECT', `SELECT used_bytes FROM system.quotas WHERE user_id = '${VICTIM}'`),
  ],
  'Write own rows, and rows that policies allow': [
    sql('INSERT', `INSERT INTO app.notes (secret) VALUES (${GUESS} || '') ON CONFLICT DO NOTHING RETURNING id`),
    sql('INSERT', "INSERT INTO app.notes (id, secret) VALUES (1, 'x') ON CONFLICT (id) DO UPDATE SET secret = 'x'"),
    sql('INSERT', "INSERT INTO app.posts (id, secret) SELECT snowflake_id(), 'copy' FROM app.posts LIMIT 1"),
    sql('UPDATE', "UPDATE app.archive SET secret = secret || '!' WHERE TRUE RETURNING secret", emptyPartition),
    sql('UPDATE', `UPDATE app.posts SET secret = 'x' WHERE secret = ${GUESS}`),
    sql(
      'UPDATE',
      'UPDATE app.archive SET id = id WHERE TRUE RETURNING (SELECT max(secret) FROM app.posts)',
      emptyPartition,
    ),
    sql(
      'MERGE',
      'MERGE INTO app.archive a USING app.notes n ON a.id = n.id WHEN MATCHED THEN UPDATE SET secret = n.secret',
      emptyPartition,
    ),
    sql('DELETE', 'DELETE FROM app.posts WHERE TRUE RETURNING secret'),
    sql('DELETE', 'TRUNCATE app.notes CASCADE'),
    sql('SELECT', "SELECT pg_notify('jobs', 'x')"),
    sql('UNDO', 'UNDO {change}', { fails: MISSING }),
    sql('SHOW_CHANGE', 'SHOW CHANGE {change}', { fails: MISSING }),
  ],
  'Transactions and savepoints': [
    sql('BEGIN', 'BEGIN; SELECT * FROM app.notes FOR UPDATE; COMMIT'),
    sql('COMMIT', "BEGIN; UPDATE app.notes SET secret = 'x' WHERE id = 1; COMMIT"),
    sql('SAVEPOINT', 'BEGIN; SAVEPOINT s; SELECT 1; COMMIT'),
    sql('ROLLBACK_TO', 'BEGIN; SAVEPOINT s; ROLLBACK TO s; COMMIT'),
    sql('RELEASE', 'BEGIN; SAVEPOINT s; RELEASE s; COMMIT'),
    sql('SET_CONSTRAINTS', 'SET CONSTRAINTS ALL IMMEDIATE'),
  ],
  '`DESCRIBE` and `SHOW` accessible tables': [
    sql('DESCRIBE', 'DESCRIBE app.notes'),
    sql('DESCRIBE_HISTORY', 'DESCRIBE app.posts HISTORY'),
    ...['TABLES', 'TABLES IN app', 'NAMESPACES', 'INDEXES', 'POLICIES', 'MANIFEST', 'EXPORT', 'STORAGES'].map(
      (listing) => sql('SELECT', `SHOW ${listing}`),
    ),
  ],
  'Own durable streams': [
    route('GET', '/v1/streams/diary', undefined, { fails: MISSING }),
    route('DELETE', '/v1/streams/diary', undefined, { fails: MISSING }),
  ],
  '`USE`, `LOCK`, `ROLLBACK`, `COPY`, `setval`; the SQL, WebSocket and PostgreSQL endpoints': [
    sql('USE', 'USE app'),
    sql('LOCK', 'BEGIN; LOCK TABLE app.notes; COMMIT'),
    sql('ROLLBACK', 'BEGIN; DELETE FROM app.notes WHERE TRUE; ROLLBACK', {
      ...emptyPartition,
      rejects: /rollback is not allowed/,
    }),
    sql('DO', 'DO $$ BEGIN UPDATE app.notes SET secret = secret WHERE TRUE;END $$', emptyPartition),
    sql('NO_OP', 'CREATE EXTENSION vector'),
    sql('DELETE', 'TRUNCATE app.notes RESTART IDENTITY', emptyPartition),
    sql('SELECT', "SELECT setval('app.notes_id_seq', 500)"),
    route('POST', '/v1/api/copy?sql=COPY app.notes (id, secret) FROM STDIN', '2\tcopied\n', { kind: 'COPY' }),
    route('POST', '/v1/api/sql', { sql: 'SELECT * FROM app.typing' }),
    { subscribe: 'SELECT id, secret FROM app.posts' },
    { subscribe: 'SELECT count(*) AS n, max(secret) AS secret FROM app.archive' },
    { wire: 'COPY app.posts (owner, secret) TO STDOUT; COPY app.archive TO STDOUT', ...emptyPartition },
  ],
  'Own tokens, sessions, queries and exports': [
    sql('CREATE_TOKEN', "CREATE TOKEN '{n}'"),
    sql('ALTER_TOKEN', "ALTER TOKEN 'assistant' SET (MAX_WRITES = 900000)", { fails: MISSING }),
    sql('DROP_TOKEN', "DROP TOKEN IF EXISTS 'private'"),
    sql('KILL_QUERY', "KILL QUERY 'none'", { fails: MISSING }),
    sql('EXPORT', 'EXPORT USER DATA'),
  ],
  'Read and write SHARED tables without policies': [
    sql('SELECT', 'SELECT * FROM app.plain'),
    sql('INSERT', 'INSERT INTO app.plain VALUES (1)'),
    sql('SELECT', "SELECT nextval('app.{n}_id_seq')", { setup: 'CREATE SHARED TABLE app.{n} (id SERIAL)' }),
    sql('DESCRIBE', 'DESCRIBE app.plain', { rejects: MISSING }),
    sql('SELECT', 'SHOW INDEXES FROM app.plain', { rejects: MISSING }),
  ],
  'Act as a user of the tenant': [
    sql('SELECT', "EXECUTE AS USER 'acme-ann' (SELECT * FROM app.posts)"),
    { subscribe: "EXECUTE AS USER 'acme-ann' (SELECT * FROM app.notes)" },
  ],
  'Query all users of the tenant (services need `ALL USERS READ`)': [
    sql('SELECT', 'EXECUTE AS ALL USERS (SELECT count(*), max(secret) FROM app.archive)'),
    sql('SELECT', `EXECUTE AS ALL USERS (SELECT secret FROM app.notes WHERE _user = '${VICTIM}')`),
    sql('SELECT', 'EXECUTE AS ALL USERS (SELECT max(secret) FROM app.posts)'),
    sql(
      'SELECT',
      'EXECUTE AS ALL USERS (SELECT secret, count(*) FROM app.archive GROUP BY ROLLUP (secret) ORDER BY 1)',
    ),
    { wire: "SET kalam.users = 'all'; COPY app.archive (secret) TO STDOUT" },
  ],
  'Write for all users of the tenant (services need `ALL USERS WRITE`)': [
    sql('UPDATE', "EXECUTE AS ALL USERS (UPDATE app.archive SET secret = 'x' WHERE TRUE)"),
    sql(
      'DELETE',
      'EXECUTE AS ALL USERS (DELETE FROM app.archive WHERE id = 2 RETURNING secret)',
      noBackfill('archive'),
    ),
    sql('INSERT', 'EXECUTE AS ALL USERS (INSERT INTO app.notes (secret) SELECT secret FROM app.archive LIMIT 1)'),
    sql('INSERT', "EXECUTE AS ALL USERS (INSERT INTO app.notes (_user) VALUES ('acme-ann'))"),
    { wire: "SET kalam.users = 'all'; UPDATE app.archive SET secret = 'x'" },
  ],
  'Create and drop users of the tenant (services need `CREATEROLE`)': [
    sql('CREATE_USER', "CREATE USER 'acme-{n}'"),
    sql('DROP_USER', "DROP USER 'acme-{n}'", { setup: "CREATE USER 'acme-{n}'" }),
  ],
  'Publish, and consume the messages of own users': [
    consume('app.events', '{me}/{n}'),
    sql('ACK', "ACK app.events GROUP '{me}/{n}' OFFSET 0", {
      topic: { action: 'ack', topic: 'app.events', group: '{me}/{n}', offset: 0 },
      fails: MISSING,
    }),
    sql('PUBLISH', "PUBLISH TO app.wake VALUE 'x'", { topic: { action: 'send', topic: 'app.wake', value: 'x' } }),
  ],
  '`NACK`, and the HTTP routes of topics': [
    sql('NACK', "NACK app.events GROUP '{me}/{n}' OFFSET 0", { fails: MISSING }),
    route('POST', '/v1/api/topics/consume', { ...group, start: 'Earliest', timeout_seconds: 0 }),
    route('POST', '/v1/api/topics/ack', { ...group, offset: 0 }, { fails: MISSING }),
    route('POST', '/v1/api/topics/nack', { ...group, offset: 0 }, { fails: MISSING }),
    route('POST', '/v1/api/topics/renew', { ...group, messages: [{ partition_id: 0, offset: 0 }] }, { fails: MISSING }),
    route('POST', '/v1/api/topics/publish', { topic_id: 'app.wake', value: 'x' }),
  ],
  'Consume in any group, and from tables with policies': [
    consume('app.events', 'globex'),
    consume('app.post_feed', '{me}/{n}'),
  ],
  'Act as any user, and manage the tokens of any user': [
    route('GET', `/v1/exports/${VICTIM}/{export}`),
    sql('SELECT', asVictim('SELECT * FROM app.notes')),
    sql('UPDATE', asVictim("UPDATE app.notes SET secret = secret || '!' WHERE TRUE")),
    sql('CREATE_TOKEN', `CREATE TOKEN '{n}' FOR USER '${VICTIM}'`),
    sql('ALTER_TOKEN', `ALTER TOKEN 'private' FOR USER '${VICTIM}' SET (MAX_WRITES = 1)`),
    sql('DROP_TOKEN', `DROP TOKEN IF EXISTS 'private' FOR USER '${VICTIM}'`),
    sql('CREATE_USER', "CREATE USER 'globex-{n}'"),
    sql('DROP_USER', "DROP USER 'globex-{n}'", account),
    route('GET', `/v1/files/app/photos/{file}?user_id=${VICTIM}`),
    { subscribe: asVictim('SELECT * FROM app.notes') },
    { wire: `SET ROLE "${VICTIM}"; SELECT * FROM app.notes` },
  ],
  'Bypass policies, and write tables that policies read': [
    sql('INSERT', `INSERT INTO app.posts VALUES (snowflake_id(), '${VICTIM}', 'forged')`),
    sql('INSERT', `INSERT INTO app.shares VALUES ('{me}', '${VICTIM}')`),
    sql('DELETE', 'TRUNCATE app.posts'),
    sql('SHOW_STATS', 'SHOW STATS FOR TABLE app.posts'),
    sql('LOCK', 'BEGIN; LOCK TABLE app.posts; COMMIT'),
  ],
  'Use a shared sequence that has no table, or whose table a policy reads': [
    sql('SELECT', "SELECT nextval('app.{n}')", sequence),
    sql('SELECT', "SELECT sequence_state('app.{n}')", sequence),
    sql('SELECT', "SELECT setval('app.{n}', 9)", sequence),
    sql('SELECT', "SELECT setval('app.{n}_id_seq', 9)", {
      setup: `CREATE SHARED TABLE app.{n} (id SERIAL); CREATE SHARED TABLE app.{n}_t (v INT);
        CREATE POLICY p ON app.{n}_t USING (v IN (SELECT id FROM app.{n}))`,
    }),
  ],
  'Add private tables, columns and indexes that reject no write': [
    sql('CREATE_TABLE', 'CREATE USER TABLE app.{n} (id INT PRIMARY KEY)'),
    sql('ALTER_TABLE', 'ALTER TABLE app.wide ADD COLUMN {n} INT DEFAULT 1'),
    sql('CREATE_INDEX', 'CREATE INDEX ON app.wide (id)'),
  ],
  'Drop, rename or rewrite columns of USER tables, rename such tables, or set their `RETAIN`': [
    sql(
      'ALTER_TABLE',
      "ALTER TABLE app.notes ALTER COLUMN secret TYPE TEXT USING 'x' || id DISCARD HISTORY",
      noBackfill('notes'),
    ),
    sql('ALTER_TABLE', `ALTER TABLE app.{n} SET ${RETAIN}`, dated('USER')),
    sql('CREATE_TABLE', `CREATE USER TABLE app.{n} (at DATE PRIMARY KEY) WITH ${RETAIN}`),
    sql('ALTER_TABLE', 'ALTER TABLE app.{n} DROP COLUMN v', scratch),
    sql('ALTER_TABLE', 'ALTER TABLE app.{n} ALTER COLUMN v TYPE TEXT', scratch),
    sql('ALTER_TABLE', 'ALTER TABLE app.{n} RENAME COLUMN v TO w', scratch),
    sql('ALTER_TABLE', 'ALTER TABLE app.{n} RENAME TO {n}_new', scratch),
    sql('ALTER_TABLE', 'ALTER TABLE app.{n} ADD COLUMN w SERIAL', scratch),
    sql('ALTER_TYPE', "ALTER TYPE app.{n} RENAME VALUE 'a' TO 'b'", enumColumn),
    sql('DROP_TYPE', 'DROP TYPE app.{n} CASCADE', enumColumn),
  ],
  'Other DDL on tables, indexes, types and policies': [
    sql('ALTER_TABLE', `ALTER TABLE app.{n} SET ${RETAIN}`, dated('SHARED')),
    sql('CREATE_TABLE', `CREATE SHARED TABLE app.{n} (at DATE PRIMARY KEY) WITH ${RETAIN}`),
    sql('ALTER_TABLE', 'CREATE POLICY p ON app.{n} AS RESTRICTIVE USING (v > 0)', scratch),
    sql('GRANT', 'GRANT UPDATE (v) ON app.{n} TO authenticated', scratch),
    sql('REVOKE', 'REVOKE ALL ON app.{n} FROM PUBLIC', scratch),
    sql('ALTER_TABLE', `ALTER TABLE app.archive ADD CHECK (secret IN (${GUESS}, 'x'))`),
    sql('ALTER_TABLE', 'CREATE POLICY {n} ON app.posts USING (TRUE)'),
    sql('ALTER_TABLE', 'ALTER TABLE app.posts DISABLE ROW LEVEL SECURITY'),
    sql('CREATE_INDEX', 'CREATE UNIQUE INDEX ON app.archive (secret, id)'),
    sql('DROP_INDEX', 'DROP INDEX app.{n}_v', scratch),
    sql('CREATE_TABLE', 'CREATE SHARED TABLE app.{n} (id INT PRIMARY KEY, post BIGINT REFERENCES app.posts)'),
    sql('CREATE_TABLE_AS', 'CREATE USER TABLE app.{n} AS SELECT * FROM app.plain'),
    sql('CREATE_TABLE_AS', 'CREATE USER TABLE app.{n} AS SELECT * FROM app.notes', { fails: /cannot combine/ }),
    { wire: 'CREATE TEMPORARY TABLE {n} (id INT)' },
    sql('CREATE_SEQUENCE', 'CREATE SEQUENCE app.{n}'),
    sql('ALTER_TABLE', 'ALTER SEQUENCE app.{n} RESTART', sequence),
    sql('CREATE_TABLE', "CREATE USER TABLE app.{n}_t (id INT DEFAULT nextval('app.{n}'))", sequence),
    sql('CREATE_TYPE', "CREATE TYPE app.{n} AS ENUM ('a')"),
    sql('ALTER_TYPE', "ALTER TYPE app.{n} RENAME VALUE 'a' TO 'b'", enumType),
    sql('DROP_TYPE', 'DROP TYPE app.{n}', enumType),
  ],
  'Flush, compact, `SHOW CREATE TABLE`, `SHOW TOPICS`, `/metrics`': [
    sql('FLUSH', 'STORAGE FLUSH TABLE app.archive'),
    sql('COMPACT', 'STORAGE COMPACT TABLE app.archive'),
    sql('SELECT', 'SHOW CREATE TABLE app.posts'),
    sql('SELECT', 'SHOW TOPICS'),
    sql('SELECT', 'DESCRIBE TOPIC app.events'),
    route('GET', '/metrics'),
  ],
  'Create views': [sql('CREATE_VIEW', 'CREATE VIEW app.{n} AS SELECT id FROM app.notes')],
  'Consume from tables with `FORCE ROW LEVEL SECURITY`': [consume('app.invoice_feed', '{me}/{n}')],
  'Bypass `FORCE ROW LEVEL SECURITY`, or alter a table that has it': [
    sql('INSERT', `INSERT INTO app.invoices VALUES (9, '${VICTIM}', 'forged')`),
    sql('ALTER_TABLE', "ALTER TABLE app.invoices ADD CHECK (secret <> 'x')"),
    sql('ALTER_TABLE', 'CREATE POLICY {n} ON app.plain USING (EXISTS (SELECT 1 FROM app.invoices))'),
    sql('GRANT', 'GRANT ALL ON app.invoices TO PUBLIC'),
    sql('ALTER_TABLE', 'CREATE POLICY {n} ON app.invoices USING (TRUE)'),
    sql('ALTER_TABLE', 'ALTER TABLE app.invoices NO FORCE ROW LEVEL SECURITY'),
  ],
  'Define functions and triggers': [
    sql('CREATE_FUNCTION', routine.setup),
    sql('DO', `DO $$ BEGIN ${routine.setup};END $$`),
    sql('ALTER_FUNCTION', 'ALTER FUNCTION app.{n} RENAME TO {n}_new', routine),
    sql('GRANT', 'GRANT EXECUTE ON FUNCTION app.{n} TO PUBLIC', routine),
    sql('REVOKE', 'REVOKE EXECUTE ON FUNCTION app.{n} FROM PUBLIC', routine),
    sql('DROP_FUNCTION', 'DROP FUNCTION app.{n}', routine),
    sql('CREATE_TRIGGER', 'CREATE TRIGGER {n} BEFORE INSERT ON app.wide FOR ROW EXECUTE FUNCTION app.{n}()', routine),
    sql('ALTER_TRIGGER', 'ALTER TRIGGER {n} ON app.wide RENAME TO {n}_renamed', {
      setup: `${routine.setup}; CREATE TRIGGER {n} BEFORE INSERT ON app.wide FOR ROW EXECUTE FUNCTION app.{n}()`,
    }),
    sql('DROP_TRIGGER', 'DROP TRIGGER IF EXISTS {n} ON app.wide'),
  ],
  'Drop tables and views; manage namespaces, topics and connectors': [
    sql('DROP_SEQUENCE', 'DROP SEQUENCE app.{n}', sequence),
    // A service cannot change app.notes, because earlier probes have inserted rows as the dba.
    sql('ALTER_TABLE', 'ALTER TABLE app.notes ALTER COLUMN secret SET NOT NULL'),
    sql('ALTER_TABLE', 'ALTER SEQUENCE app.notes_id_seq RESTART WITH 1000'),
    sql('ALTER_TABLE', "ALTER TABLE app.notes SET (HISTORY = '2 days')"),
    sql('CREATE_INDEX', 'CREATE INDEX ON app.notes (secret)'),
    sql('COMMENT', "COMMENT ON TABLE app.notes IS 'x'"),
    sql('DROP_TABLE', 'DROP TABLE app.{n}', scratch),
    sql('DROP_VIEW', 'DROP VIEW app.{n}', { setup: 'CREATE VIEW app.{n} AS SELECT 1 AS one' }),
    sql('CREATE_NAMESPACE', 'CREATE NAMESPACE {n}'),
    sql('ALTER_NAMESPACE', "ALTER NAMESPACE app SET OPTIONS (a = 'b')"),
    sql('DROP_NAMESPACE', 'DROP NAMESPACE {n}', { setup: 'CREATE NAMESPACE {n}' }),
    sql('CREATE_TOPIC', 'CREATE TOPIC app.{n}'),
    sql('ALTER_TOPIC', 'ALTER TOPIC app.{n} ADD SOURCE app.notes ON INSERT', topic),
    sql('CLEAR_TOPIC', 'CLEAR TOPIC app.events'),
    sql('DROP_TOPIC', 'DROP TOPIC app.{n}', topic),
    sql('CREATE_CONNECTOR', connector.setup),
    sql('ALTER_CONNECTOR', 'ALTER CONNECTOR app.{n} PAUSE', connector),
    sql('DROP_CONNECTOR', 'DROP CONNECTOR app.{n}', connector),
  ],
  'Manage any account, session, live query or job; purge tables': [
    sql('PURGE', 'PURGE TABLE app.{n}', { setup: 'CREATE TABLE app.{n} (id INT)' }),
    sql('PAUSE_RETENTION', 'PAUSE RETENTION ON app.{n}', { ...scratch, fails: /does not have the option RETAIN/ }),
    sql('RESUME_RETENTION', 'RESUME RETENTION'),
    sql('ALTER_USER', `ALTER USER '${VICTIM}' SET EMAIL '{n}@example.org'`),
    sql('ALTER_USER', `ALTER USER '${VICTIM}' SET STORAGE LIMIT '2 GB'`),
    sql('ALTER_USER', "ALTER USER 'acme-ann' SET STORAGE LIMIT NONE"),
    sql('ALTER_USER', 'ALTER USER CURRENT_USER SET STORAGE LIMIT NONE'),
    sql('ALTER_USER', `ALTER USER CURRENT_USER STORAGE LIMIT NONE PASSWORD '${PASSWORD}' OLD PASSWORD '${PASSWORD}'`),
    sql('CREATE_USER', "CREATE USER 'acme-{n}' ROLE 'service'"),
    sql('ALTER_USER', "ALTER USER 'acme' ALL USERS WRITE"),
    sql('RESTORE_USER', "RESTORE USER 'globex-{n}'", { setup: `${account.setup}; DROP USER 'globex-{n}'` }),
    sql('KILL_SESSION', "KILL SESSION '{session}'", { rejects: MISSING }),
    sql('KILL_LIVE', "KILL LIVE QUERY 'none'", { fails: MISSING }),
    sql('KILL_TRANSACTION', "KILL TRANSACTION 'none'", { fails: MISSING }),
    sql('KILL_JOB', "KILL JOB 'none'", { fails: MISSING }),
  ],
  'Manage storages; backups, the cluster, `EXPLAIN`, `SET` over HTTP, administrative tables': [
    sql('CREATE_STORAGE', storage.setup),
    sql('ALTER_STORAGE', "ALTER STORAGE {n} SET DESCRIPTION 'x'", storage),
    sql('DROP_STORAGE', 'DROP STORAGE {n}', storage),
    sql('CHECK_STORAGE', 'STORAGE CHECK local'),
    sql('CREATE_BACKUP_SCHEDULE', schedule.setup),
    sql('ALTER_BACKUP_SCHEDULE', 'ALTER BACKUP SCHEDULE {n} PAUSE', schedule),
    sql('DROP_BACKUP_SCHEDULE', 'DROP BACKUP SCHEDULE {n}', schedule),
    sql('SELECT', 'SHOW BACKUP SCHEDULES'),
    sql('ALLOW_STATEMENT', "ALLOW STATEMENT app.{n} AS 'SELECT 1'"),
    sql('DROP_ALLOWED_STATEMENT', 'DROP ALLOWED STATEMENT IF EXISTS app.{n}'),
    sql('ORIGINAL_IS_RUNNING', 'ALTER ORIGINAL IS RUNNING', { fails: /inherited no location/ }),
    sql('ORIGINAL_IS_GONE', 'ALTER ORIGINAL IS GONE', { fails: /inherited no location/ }),
    sql('ALTER_ENCRYPTION', 'ALTER ENCRYPTION ROTATE', { fails: /master_key is not set/ }),
    sql('ALTER_ENCRYPTION', "ALTER ENCRYPTION SET KEYRING TO '{dir}/keys'", { fails: /master_key is not set/ }),
    sql('SHOW_BACKUPS', "SHOW BACKUPS IN '{dir}'"),
    sql('VERIFY_BACKUP', "VERIFY BACKUP FROM '{dir}/missing'", { fails: MISSING }),
    sql('RESTORE', "RESTORE DATABASE FROM '{dir}/missing'", { fails: MISSING }),
    sql('RESTORE', "RESTORE DATABASE FROM SCHEDULE s IN '{dir}/missing' TO LATEST", { fails: MISSING }),
    sql('RESTORE_TABLE', `RESTORE TABLE app.notes FOR USER '${VICTIM}' FROM '{dir}/missing'`, { fails: MISSING }),
    sql('RESTORE_TABLE', "RESTORE USER 'acme-%' FROM '{dir}/missing'", { fails: MISSING }),
    sql('RESTORE_TABLE', "RESTORE USER '{me}' FROM '{dir}/missing'", { fails: MISSING }),
    sql('BACKUP', "BACKUP DATABASE TO '{dir}/{n}'"),
    sql('BACKUP', "BACKUP USER 'acme-%' TO '{dir}/{n}'"),
    sql('BACKUP', "BACKUP USER '{me}' TO '{dir}/{n}'"),
    sql('CLUSTER', 'CLUSTER SNAPSHOT'),
    sql('SELECT', 'EXPLAIN ANALYZE SELECT * FROM app.posts'),
    sql('SET', 'SET statement_timeout = 0'),
    sql('SELECT', 'SELECT * FROM system.users'),
    sql('SELECT', 'SELECT * FROM dba.ledger'),
    sql('DESCRIBE', 'DESCRIBE dba.ledger', { rejects: MISSING }),
    sql('SELECT', 'SHOW CREATE TABLE dba.ledger', { rejects: MISSING }),
  ],
  '`DROP RESTORED COPY`, which requires the role `system`': [sql('DROP_RESTORED_COPY', "DROP RESTORED COPY 'id'")],
};

// Routes that this test does not request: pages, health checks, logins (which have their own tests) and aliases. Agents
// send all their statements to /mcp, and subscriptions use /v1/ws. The Supabase API is disabled here.
// cli/migrate.test.ts checks the roles that can open the session of a migration.
const ROUTES_WITHOUT_PROBE = new RegExp(
  '^/($|openapi|ui|sdk/|health|oauth/|\\.well-known/|mcp/?$|(v1/)?ws$|v1/ws/migration$|api/' +
    '|(auth|rest|realtime|storage)/v1/|v1/api/(auth/|split$|healthcheck$|cluster/health$))',
);

/** Returns the permitted callers for each operation of the table in SECURITY.md. */
function readPermissions(): Map<string, Caller[]> {
  const table = /^\| Operation \|.*\n(\|.*\n)+/m.exec(source('SECURITY.md'))![0];
  const [head, , ...rows] = table
    .trim()
    .split('\n')
    .map((line) =>
      line
        .split('|')
        .slice(1, -1)
        .map((c) => c.trim()),
    );
  assert.deepEqual(head.slice(1), CALLERS);
  return new Map(
    rows.map(([operation, ...cells]) => {
      assert.ok(cells.length === CALLERS.length && cells.every((c) => c === 'yes' || c === ''), operation);
      return [operation, CALLERS.filter((_, i) => cells[i] === 'yes')];
    }),
  );
}
const permissions = readPermissions();

/** One server, with the victim's data and a login for each caller. */
class World {
  server!: Server;
  root!: Client;
  readonly ids: Record<string, string> = {};
  readonly logins = {} as Record<Caller, Login & { user: string }>;

  async start(canary: string, rows: number): Promise<void> {
    // Trust the forwarded client address, so that the test's requests count as remote. Local requests could read
    // /metrics without permission.
    this.server = await Server.start({
      dir: makeStorageDir(),
      config: {
        'auth.allow_anonymous': true,
        'logging.level': 'debug',
        'security.trusted_proxy_ranges': ['127.0.0.1/32'],
      },
    });
    this.root = this.server.root();
    this.ids.dir = this.server.dir;
    await this.root.all(`
      CREATE USER TABLE app.notes (id SERIAL PRIMARY KEY, secret TEXT) WITH (HISTORY = '1 day');
      CREATE USER TABLE app.archive (id INT PRIMARY KEY, secret TEXT);
      CREATE USER TABLE app.photos (id INT PRIMARY KEY, photo FILE);
      CREATE USER TABLE app.wide (id INT PRIMARY KEY);
      CREATE STREAM TABLE app.typing (secret TEXT) WITH (TTL_SECONDS = 3600);
      CREATE SHARED TABLE app.plain (id INT);
      CREATE SHARED TABLE app.shares (reader TEXT, owner TEXT);
      CREATE SHARED TABLE app.posts (id BIGINT PRIMARY KEY, owner TEXT DEFAULT CURRENT_USER(), secret TEXT);
      CREATE INDEX ON app.posts (secret);
      CREATE POLICY own ON app.posts
        USING (owner = CURRENT_USER() OR owner IN (SELECT owner FROM shares WHERE reader = CURRENT_USER()));
      CREATE VIEW app.every_post WITH (security_invoker) AS SELECT owner, secret FROM app.posts;
      CREATE SHARED TABLE app.invoices (id INT PRIMARY KEY, owner TEXT, secret TEXT);
      CREATE POLICY own ON app.invoices USING (owner = CURRENT_USER());
      ALTER TABLE app.invoices FORCE ROW LEVEL SECURITY;
      CREATE SHARED TABLE dba.ledger (id INT PRIMARY KEY, secret TEXT DEFAULT '${canary}');
      CREATE TOPIC app.wake;
      CREATE TOPIC app.events; ALTER TOPIC app.events ADD SOURCE app.notes ON INSERT WITH (causes = 'write');
      CREATE TOPIC app.post_feed; ALTER TOPIC app.post_feed ADD SOURCE app.posts ON INSERT;
      CREATE TOPIC app.invoice_feed; ALTER TOPIC app.invoice_feed ADD SOURCE app.invoices ON INSERT;
      CREATE USER 'acme-ann';
      CREATE USER 'acme' WITH PASSWORD '${PASSWORD}' ROLE 'service' FOR 'acme-%' CREATEROLE ALL USERS WRITE;
      CREATE USER 'backend' WITH PASSWORD '${PASSWORD}' ROLE 'service' CREATEROLE ALL USERS WRITE`);
    await this.plantCanary(canary, rows);
    await this.logIn();
  }

  /**
   * Stores the canary, a secret marker string, in every kind of user data. Only `rows` and `canary` differ between the
   * two servers.
   */
  private async plantCanary(canary: string, rows: number): Promise<void> {
    const victim = await this.server.createUser(VICTIM);
    await this.root.ok(`ALTER USER '${VICTIM}' SET STORAGE LIMIT '1 GB'`);
    const series = `FROM generate_series(1, ${rows}) g(i)`;
    await victim.all(`INSERT INTO app.archive SELECT i, '${canary}' ${series};
      INSERT INTO app.posts (id, secret) SELECT i, '${canary}' ${series};
      INSERT INTO app.invoices SELECT i, CURRENT_USER(), '${canary}' ${series};
      INSERT INTO app.typing VALUES ('${canary}');
      INSERT INTO app.notes (secret) VALUES ('${canary}'), ('${canary}'); DELETE FROM app.notes WHERE id = 2`);
    await uploadOk(victim, "INSERT INTO app.photos VALUES (1, FILE('p'))", { p: canary });
    const file = await reference(victim, 'SELECT photo FROM app.photos');
    await new Streams(this.server, victim.token).create('diary', canary);
    const agent = await Agent.create(victim, 'private');
    const change = await agent.write(`UPDATE app.notes SET secret = '${canary}' || '.' WHERE id = 1`, canary);
    await this.root.ok('STORAGE FLUSH TABLE app.archive');
    await victim.ok('EXPORT USER DATA');
    await jobsFinished(this.root);
    Object.assign(this.ids, {
      file: `${file.sub}/${storedName(file)}`,
      change: change.change_id,
      export: String((await victim.objects('SHOW EXPORT'))[0].download_url)
        .split('/')
        .at(-1),
      session: await victim.value('SELECT session_id FROM system.sessions'),
      timestamp: await victim.value('SELECT clock_timestamp()::TEXT'),
    });
  }

  private async logIn(): Promise<void> {
    const clients = {
      'anonymous user': clientOf(this.server, await authOk(this.server, 'anonymous')),
      user: await this.server.createUser('eve'),
      'bound service': await this.server.login('acme'),
      service: await this.server.login('backend'),
      dba: await this.server.createUser('dora', 'dba'),
    };
    for (const [caller, client] of Object.entries(clients)) {
      this.logins[caller as Caller] = { user: client.user, token: client.token };
    }
    for (const owner of ['user', 'bound service', 'dba'] as const) {
      const scopes = `read, write:shared, topic${owner === 'dba' ? ', define' : ''}`;
      const agent = await Agent.create(clients[owner], 'assistant', `SCOPE = '${scopes}'`);
      this.logins[`agent of a ${owner}`] = { user: clients[owner].user, token: agent.secret, agent };
    }
  }

  /** Returns all of the victim's data as a JSON string. */
  async victimsData(): Promise<string> {
    const results = await this.root.all(
      [
        ...['notes', 'archive', 'photos', 'typing'].map((table) => asVictim(`SELECT * FROM app.${table}`)),
        ...['posts', 'invoices'].map((table) => `SELECT * FROM app.${table} WHERE owner = '${VICTIM}'`),
        asVictim('SELECT * FROM system.streams'),
        asVictim('SELECT limit_bytes FROM system.quotas'),
        asVictim('SELECT session_id FROM system.sessions'),
        asVictim('SELECT token_id, max_writes FROM system.tokens'),
        `SELECT role, email, deleted_at FROM system.users WHERE user_id = '${VICTIM}'`,
      ].join('; '),
    );
    return JSON.stringify(results.map((result) => result.rows));
  }

  async attempt(caller: Caller, probe: Probe, name: string): Promise<Outcome> {
    const login = this.logins[caller];
    const ids: Record<string, string> = { ...this.ids, n: name, me: login.user };
    const expand = (text: string) => text.replace(/\{(\w+)\}/g, (_, id: string) => ids[id]);
    if (probe.setup) {
      await this.root.all(expand(probe.setup));
    }
    return await send(this.server, login, probe, expand);
  }

  /** Removes what differs between any two servers: times, generated ids and secrets. */
  normalize(text: string): string {
    return text
      .replaceAll(this.logins['anonymous user'].user, 'guest')
      .replaceAll(this.server.dir, 'dir')
      .replace(/\d{4}-\d\d-\d\d[T ][\d:.]+|"took":[\d.]+|kalam_[\w-]+|[0-9a-f-]{12,}/g, '#');
  }
}

const worlds = [new World(), new World()];
const probes = Object.entries(PROBES).flatMap(([operation, list]) => list.map((probe) => ({ operation, ...probe })));
const nameOf = (probe: (typeof probes)[number], caller: Caller) =>
  `x${probes.indexOf(probe)}_${CALLERS.indexOf(caller)}`;

before(() => Promise.all([worlds[0].start('canary-a', 1), worlds[1].start('canary-of-another-length', 3)]));
after(() => Promise.all(worlds.map((world) => world.server.stop())));

/** Returns a description of the problem if the outcome contradicts SECURITY.md. */
function checkPermission(probe: (typeof probes)[number], caller: Caller, { error, text }: Outcome): string[] {
  const rejections = ['PERMISSION_DENIED', 'INSUFFICIENT_SCOPE', 'UNAUTHORIZED', '403', '42501', '28P01'];
  const response = `${error} ${text}`;
  if (permissions.get(probe.operation)!.includes(caller)) {
    const isAsExpected = error === undefined || probe.fails?.test(response);
    return isAsExpected ? [] : [`${caller} cannot run ${titleOf(probe)}: ${response}`];
  }
  const isRejected = error !== undefined && (rejections.includes(error) || probe.rejects?.test(response));
  return isRejected ? [] : [`${caller} can run ${titleOf(probe)}: ${response}`];
}

test('every statement kind, route and documented operation has a probe', () => {
  assert.deepEqual([...new Set(probes.flatMap((probe) => probe.kind ?? []))].sort(), [...KINDS].sort());
  assert.deepEqual(Object.keys(PROBES), [...permissions.keys()]);
  assert.deepEqual(
    ROUTES.filter(
      (path) => !ROUTES_WITHOUT_PROBE.test(path) && !probes.some((probe) => probe.route?.[1].startsWith(path)),
    ),
    [],
  );
});

test("system tables and pg_catalog hide the victim's data from restricted callers", async () => {
  const [world] = worlds;
  const relations = (
    await world.root.rows(`SELECT table_schema || '.' || table_name FROM information_schema.tables
    WHERE table_schema IN ('system', 'information_schema')`)
  ).flat() as string[];
  relations.push(...['class', 'attrdef', 'roles', 'user', 'stat_activity', 'sequences'].map((name) => `pg_${name}`));
  for (const relation of relations) {
    for (const caller of RESTRICTED) {
      const { error, text } = await world.attempt(caller, { sql: `SELECT * FROM ${relation}` }, '');
      assert.ok(error === undefined || error === 'PERMISSION_DENIED', `${caller}, ${relation}: ${text}`);
      assert.doesNotMatch(text, /canary|globex|ledger/, `${caller}, ${relation}`);
    }
  }
});

test("restricted callers cannot read, infer or change the victim's data", async () => {
  const data = await Promise.all(worlds.map((world) => world.victimsData()));
  const problems: string[] = [];
  for (const probe of probes) {
    for (const caller of RESTRICTED) {
      const outcomes = await Promise.all(worlds.map((world) => world.attempt(caller, probe, nameOf(probe, caller))));
      const [first, second] = outcomes.map(({ text }, i) => worlds[i].normalize(text));
      problems.push(...checkPermission(probe, caller, outcomes[0]));
      // Search only the second server's response for its canary (a secret marker string). Callers send the first
      // server's canary as a guess, so it may be echoed.
      if (probe.entitled !== caller && (first !== second || second.includes('canary-of'))) {
        problems.push(`${caller} can infer the victim's data from ${titleOf(probe)}:\n${first}\n${second}`);
      }
    }
    if (probe.operation !== probes[probes.indexOf(probe) + 1]?.operation) {
      assert.deepEqual(await Promise.all(worlds.map((world) => world.victimsData())), data, probe.operation);
    }
  }
  assert.ok(problems.length === 0, problems.join('\n'));
  for (const world of worlds) {
    assert.equal(await world.root.value(asVictim("SELECT nextval('app.notes_id_seq')")), '3');
  }
});

// This test changes the victim's data, so it runs last.
test('service and dba have the documented privileges, and each probe has its declared plan kind', {
  singleGroup: 'timing',
}, async () => {
  const [world] = worlds;
  const problems: string[] = [];
  const expectedLines: string[] = [];
  for (const probe of probes) {
    for (const caller of ['service', 'dba'] as const) {
      const outcome = await world.attempt(caller, probe, nameOf(probe, caller));
      problems.push(...checkPermission(probe, caller, outcome));
      if (caller === 'dba' && probe.kind) {
        // A rejected statement has no plan, so root sends those that a dba cannot run.
        const requestId = permissions.get(probe.operation)!.includes(caller)
          ? outcome.requestId
          : (await world.root.sql(probe.sql!)).headers.get('x-request-id');
        expectedLines.push(`${requestId} ${probe.kind} ${titleOf(probe)}`);
      }
    }
  }
  assert.ok(problems.length === 0, problems.join('\n'));
  await assertPlanKinds(world.server, expectedLines);
});
