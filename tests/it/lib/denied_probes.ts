// The requests of auth/denied_objects.test.ts, and its classification of the routes and system tables.
//
// A name in braces is a key of Vault.ids. A probe is aimed at each vault that has all of its keys. The permitted
// callers run the probes in this order, so those that destroy an object come after those that need it.
import type { Row } from './http.js';
import type { Request } from './probes.js';

export interface Probe extends Request {
  /** For a permitted caller, the probe returns the marker, changes the digest, or only succeeds. */
  effect: 'reads' | 'changes' | 'succeeds';
  /** The error of a permitted caller, if the probe cannot succeed on the test's server. */
  fails?: RegExp;
}

const withEffect = (effect: Probe['effect'], requests: Omit<Probe, 'effect'>[]) =>
  requests.map((r): Probe => ({ ...r, effect }));
const sql = (kind: string, text: string, topic?: Row): Request => ({ kind, sql: text, topic });
const route = (...parts: NonNullable<Request['route']>): Request => ({ route: parts });
const tool = (name: string, args: Row): Request => ({ mcp: ['tools/call', { name, arguments: args }] });
const failing = (kind: string, text: string, fails: RegExp): Probe => ({ kind, sql: text, effect: 'succeeds', fails });
const asOwner = (text: string) => `EXECUTE AS USER '{owner}' (${text})`;
const readStream = (url: string): Request => ({
  socket: { type: 'read_stream', subscription_id: 's', url, token: '{token}' },
});

const TOUCH = "UPDATE {ns}.t SET secret = secret || '!' WHERE id = 1";
const DOCUMENT = '/v1/streams/_documents/{ns}.t/content/1';
const DIARY = '/v1/streams/{diary}';
const TEXT = { 'content-type': 'text/plain' };
const rest = (method: string, path: string, body?: unknown): Request => ({
  route: [method, `/rest/v1/${path}`, body],
  headers: { 'accept-profile': '{ns}', 'content-profile': '{ns}', prefer: 'return=representation' },
});
const bucket = (method: string, path: string, body?: unknown) => route(method, `/storage/v1/${path}`, body);
const topics = (action: string, body: Row) =>
  route('POST', `/v1/api/topics/${action}`, { topic_id: '{ns}.feed', ...body });

/** The request whose response the owner of a vault has stored under an idempotency key. */
export const KEYED: Request = {
  route: ['POST', '/v1/api/sql', { sql: 'UPDATE {ns}.t SET secret = secret WHERE id = 1 RETURNING secret' }],
  headers: { 'idempotency-key': '{diary}' },
};

const READS = withEffect('reads', [
  sql('SELECT', 'SELECT * FROM {ns}.t'),
  sql('SELECT', 'SELECT secret FROM {ns}.t WHERE id = 2'), // an archived row
  sql('SELECT', 'SELECT secret, count(*) FROM {ns}.t GROUP BY ROLLUP (secret)'),
  sql('SELECT', "SELECT secret FROM {ns}.t WHERE id = 3 AS OF '{timestamp}'"),
  sql('SELECT', 'SELECT secret FROM {ns}.t WHERE _deleted = TRUE'),
  sql('SELECT', 'SELECT * FROM {ns}.v'),
  sql('SELECT', 'SELECT * FROM {ns}.typing'),
  sql('SELECT', 'SELECT {ns}.peek()'),
  sql('SELECT', "SELECT * FROM scratch.run('SELECT secret FROM {ns}.t')"),
  sql('SELECT', "SELECT sequence_state('{ns}.s')"),
  sql('SELECT', 'SELECT last_value FROM {ns}.s'),
  sql('SELECT', asOwner('SELECT * FROM {ns}.t')),
  sql('SELECT', 'EXECUTE AS ALL USERS (SELECT * FROM {ns}.t)'),
  sql('SELECT', 'SHOW CREATE TABLE {hidden}.t'),
  sql('SELECT', "SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = '{hidden}.t'::regclass"),
  { sql: 'SELECT secret::INT FROM {ns}.t' }, // The error quotes the value.
  sql('DO', "DO $$ BEGIN RAISE '%', (SELECT max(secret) FROM {ns}.t);END $$"),
  sql('DESCRIBE', 'DESCRIBE {hidden}.t'),
  sql('SHOW_CHANGE', 'SHOW CHANGE {change}'),
  sql('SHOW_CHANGE', asOwner('SHOW CHANGE {change}')),
  sql('USE', 'USE {ns}; SELECT * FROM t'),
  sql('SET', 'SET statement_timeout = 0; SELECT * FROM {ns}.t'),
  sql('BEGIN', 'BEGIN; SELECT * FROM {ns}.t FOR UPDATE; COMMIT'),
  sql('ROLLBACK', 'BEGIN; DELETE FROM {ns}.t WHERE id = 2 RETURNING secret; ROLLBACK'),
  ...['SAVEPOINT', 'ROLLBACK_TO', 'RELEASE'].map((kind) =>
    sql(kind, `BEGIN; SAVEPOINT s; ${TOUCH} RETURNING secret; ROLLBACK TO s; RELEASE s; COMMIT`),
  ),
  sql('INSERT', 'INSERT INTO scratch.loot SELECT secret FROM {ns}.t RETURNING secret'),
  sql('CREATE_TABLE_AS', 'CREATE TABLE scratch.{n} AS SELECT secret FROM {ns}.t; SELECT * FROM scratch.{n}'),
  sql('CREATE_TABLE', 'CREATE TABLE scratch.{n} (LIKE {hidden}.t INCLUDING DEFAULTS); DESCRIBE scratch.{n}'),
  sql('CREATE_VIEW', 'CREATE VIEW scratch.{n} AS SELECT secret FROM {ns}.t; SELECT * FROM scratch.{n}'),
  sql('CONSUME', 'CONSUME FROM {ns}.feed FROM EARLIEST', { action: 'receive', topic: '{ns}.feed' }),
  topics('consume', { group_id: '{me}/{n}', start: 'Earliest', timeout_seconds: 0 }),
  KEYED,
  route('GET', '/v1/files/{ns}/t/{file}'),
  route('GET', '/v1/files/{ns}/t/{file}?user_id={owner}'),
  route('GET', '/v1/exports/{person}/{export}'),
  route('GET', `${DOCUMENT}?offset=-1`),
  route('GET', `${DOCUMENT}?offset=-1&user_id={owner}`),
  route('GET', `${DIARY}?offset=-1`),
  readStream(`${DOCUMENT}?offset=-1`),
  readStream(`${DIARY}?offset=-1`),
  { subscribe: 'SELECT * FROM {ns}.t' },
  { subscribe: asOwner('SELECT max(secret) AS secret FROM {ns}.v') },
  { wire: 'COPY {ns}.t TO STDOUT' },
  { wire: 'SET ROLE "{owner}"; BEGIN; DECLARE c CURSOR FOR SELECT * FROM {ns}.t; FETCH ALL c' },
  tool('schema', { table: '{ns}.t' }),
  tool('query', { sql: 'SELECT * FROM {ns}.t' }),
  tool('search', { table: '{ns}.t', text: 'row' }),
  tool('watch', { sql: 'SELECT * FROM {ns}.t', since: '0', seconds: 1 }),
  { mcp: ['resources/read', { uri: 'kalam://live/{ns}.t' }] },
  rest('GET', 't'),
  rest('GET', 'children?select=t(secret)'),
  rest('POST', 'rpc/peek', {}),
  route('GET', '/auth/v1/admin/users'),
  route('GET', '/auth/v1/admin/users/{person}'),
  ...['', 'authenticated/', 'info/', 'info/authenticated/'].map((way) => bucket('GET', `object/${way}{bucket}/a`)),
  bucket('POST', 'object/list/{bucket}', { prefix: '' }),
]);

const OTHERS = withEffect('succeeds', [
  sql('SELECT', 'SELECT file_url(photo, 60) FROM {ns}.t WHERE id = 1'),
  sql('SELECT', "EXPLAIN ANALYZE SELECT * FROM {ns}.t WHERE secret > 'a'"),
  sql('SUBSCRIBE', 'SUBSCRIBE TO {ns}.t'),
  sql('DESCRIBE_HISTORY', 'DESCRIBE {ns}.t HISTORY'),
  sql('SHOW_STATS', 'SHOW STATS FOR TABLE {ns}.t'),
  sql('LOCK', 'BEGIN; LOCK TABLE {ns}.t; COMMIT'),
  sql('SET_CONSTRAINTS', 'SET CONSTRAINTS ALL DEFERRED'),
  sql('NO_OP', 'CREATE EXTENSION vector'),
  sql('EXPORT', 'EXPORT USER DATA'),
  sql('FLUSH', 'STORAGE FLUSH TABLE {ns}.t'),
  sql('COMPACT', 'STORAGE COMPACT TABLE {ns}.t'),
  sql('CHECK_STORAGE', 'STORAGE CHECK local'),
  sql('CLUSTER', 'CLUSTER SNAPSHOT'),
  sql('BACKUP', "BACKUP USER '{person}' TO '{dir}/backup'"),
  sql('SHOW_BACKUPS', "SHOW BACKUPS IN '{dir}'"),
  sql('RESUME_RETENTION', 'RESUME RETENTION'),
  sql('CREATE_NAMESPACE', 'CREATE NAMESPACE IF NOT EXISTS {ns}'),
  sql('CREATE_SEQUENCE', 'CREATE SEQUENCE IF NOT EXISTS {ns}.s'),
  sql('CREATE_TYPE', "CREATE TYPE scratch.{n} AS ENUM ('a')"),
  sql('CREATE_TOPIC', 'CREATE TOPIC IF NOT EXISTS {ns}.feed'),
  sql('CREATE_USER', "CREATE USER IF NOT EXISTS '{person}' WITH PASSWORD 'Another-Long-1!'"),
  route('POST', '/v1/api/sql', { describe: 'SELECT * FROM {ns}.t' }),
  route('POST', '/v1/api/sql', {
    sql: 'SELECT * FROM {ns}.t',
    transaction_id: '{transaction}',
    keep_transaction: true,
  }),
  route('GET', '/metrics'),
  tool('schema', {}),
  { mcp: ['resources/list', {}] },
  bucket('GET', 'bucket'),
  bucket('GET', 'bucket/{bucket}'),
  bucket('POST', 'object/sign/{bucket}/a', { expiresIn: 60 }),
  bucket('POST', 'object/sign/{bucket}', { expiresIn: 60, paths: ['a'] }),
  bucket('POST', 'object/upload/sign/{bucket}/b', {}),
]);

// A permitted caller gets past the check of permissions, to an error that the other tests of these features cover.
const MISSING = /not found|does not exist/;
const FAILING = [
  failing('VERIFY_BACKUP', "VERIFY BACKUP FROM '{dir}/missing'", MISSING),
  failing('RESTORE', "RESTORE DATABASE FROM '{dir}/missing'", MISSING),
  failing('RESTORE_TABLE', "RESTORE TABLE {ns}.t FROM '{dir}/missing'", MISSING),
  failing('KILL_JOB', "KILL JOB 'none'", MISSING),
  failing('PAUSE_RETENTION', 'PAUSE RETENTION ON {ns}.t', /does not have the option RETAIN/),
  failing('ALTER_ENCRYPTION', 'ALTER ENCRYPTION ROTATE', /master_key is not set/),
  failing('ORIGINAL_IS_RUNNING', 'ALTER ORIGINAL IS RUNNING', /inherited no location/),
  failing('ORIGINAL_IS_GONE', 'ALTER ORIGINAL IS GONE', /inherited no location/),
  failing('DROP_RESTORED_COPY', "DROP RESTORED COPY 'id'", /inherited no location/),
];

const CHANGES = withEffect('changes', [
  sql('UNDO', 'UNDO {change}'),
  sql('UNDO', asOwner("UNDO ALL BY TOKEN '{agent}'")),
  sql('UPDATE', `${TOUCH} RETURNING secret`),
  sql('UPDATE', asOwner(TOUCH)),
  sql('UPDATE', `EXECUTE AS ALL USERS (${TOUCH})`),
  sql('COMMIT', `BEGIN; ${TOUCH}; COMMIT`),
  sql('SELECT', `WITH w AS (${TOUCH} RETURNING secret) SELECT * FROM w`),
  sql('SELECT', 'SELECT {ns}.touch()'),
  sql('SELECT', "SELECT nextval('{ns}.s')"),
  sql('SELECT', "SELECT setval('{ns}.s', 5)"),
  sql('INSERT', "INSERT INTO {ns}.t (id, owner, secret) VALUES (10, '{owner}', 'forged')"),
  sql('INSERT', "INSERT INTO {ns}.t (id) VALUES (2) ON CONFLICT (id) DO UPDATE SET secret = 'x' RETURNING *"),
  sql('INSERT', "INSERT INTO {ns}.typing VALUES (1, '{owner}', 'forged')"),
  sql('MERGE', "MERGE INTO {ns}.t USING (SELECT 2 AS k) s ON id = k WHEN MATCHED THEN UPDATE SET secret = 'y'"),
  { wire: TOUCH },
  { ...route('POST', '/v1/api/copy?sql=COPY {ns}.t (id, owner, secret) FROM STDIN', '11\t{owner}\tx\n'), kind: 'COPY' },
  { ...route('PUT', '/v1/streams/into/{ns}.t/secret/1', 'forged'), headers: { ...TEXT, 'stream-closed': 'true' } },
  route('POST', DOCUMENT, 'forged'),
  { ...route('POST', DIARY, 'forged'), headers: TEXT },
  route('DELETE', DIARY),
  rest('PATCH', 't?id=eq.1', { secret: 'z' }),
  rest('POST', 't', { id: 12, owner: '{owner}', secret: 'forged' }),
  rest('DELETE', 't?id=eq.2'),
  bucket('POST', 'bucket', { id: '{bucket}2', name: '{bucket}2' }),
  bucket('PUT', 'bucket/{bucket}', { public: true }),
  bucket('PUT', 'object/{bucket}/a', 'forged'),
  bucket('POST', 'object/{bucket}/b', 'forged'),
  bucket('DELETE', 'object/{bucket}/b'),
  bucket('DELETE', 'object/{bucket}', { prefixes: ['c'] }),
  bucket('POST', 'bucket/{bucket}/empty', {}),
  bucket('DELETE', 'bucket/{bucket}'),
  sql('DELETE', 'DELETE FROM {ns}.t WHERE id = 1 RETURNING secret'),
  sql('DELETE', 'TRUNCATE {ns}.t CASCADE'),

  sql('PUBLISH', "PUBLISH TO {feed} VALUE 'forged'", { action: 'send', topic: '{feed}', value: 'forged' }),
  topics('publish', { topic_id: '{feed}', value: 'forged' }),
  sql('ACK', "ACK {ns}.feed GROUP 'workers' OFFSET 0"),
  sql('ACK', "ACK {ns}.feed GROUP 'idle' OFFSET 0"),
  sql('ALTER_TOPIC', "ALTER TOPIC {ns}.feed SET GROUP 'workers' LATEST"),
  sql('CLEAR_TOPIC', 'CLEAR TOPIC {ns}.feed'),
  sql(
    'CREATE_CONNECTOR',
    "CREATE CONNECTOR {ns}.hook FROM TOPIC {ns}.feed TO WEBHOOK '{url}/health' WITH (private = true)",
  ),
  sql('ALTER_CONNECTOR', 'ALTER CONNECTOR {ns}.hook PAUSE'),
  sql('DROP_CONNECTOR', 'DROP CONNECTOR {ns}.hook'),
  sql('DROP_TOPIC', 'DROP TOPIC {ns}.feed'),

  sql('KILL_QUERY', "KILL QUERY '{query}'"),
  sql('KILL_LIVE', "KILL LIVE QUERY '{live}'"),
  sql('KILL_TRANSACTION', "KILL TRANSACTION '{transaction}'"),
  sql('CREATE_TOKEN', "CREATE TOKEN '{n}' FOR USER '{person}'"),
  sql('ALTER_TOKEN', "ALTER TOKEN '{agent}' FOR USER '{person}' SET (MAX_WRITES = 1)"),
  sql('DROP_TOKEN', "DROP TOKEN '{agent}'"),
  sql('KILL_SESSION', "KILL SESSION '{session}'"),

  sql('GRANT', 'GRANT ALL ON {ns}.t TO PUBLIC, service_role'),
  sql('REVOKE', 'REVOKE ALL ON {ns}.t FROM PUBLIC, authenticated'),
  sql('GRANT', 'GRANT ALL ON SEQUENCE {ns}.s TO PUBLIC, service_role'),
  sql('GRANT', 'GRANT EXECUTE ON FUNCTION {ns}.touch TO PUBLIC'),
  sql('REVOKE', 'REVOKE USAGE ON SCHEMA {ns} FROM anon, PUBLIC'),
  sql('COMMENT', "COMMENT ON TABLE {ns}.t IS 'x'"),
  sql('ALTER_TABLE', 'CREATE POLICY everything ON {ns}.t USING (TRUE)'),
  sql('ALTER_TABLE', "ALTER TABLE {ns}.t ADD CHECK (secret <> '')"),
  sql('ALTER_TABLE', 'ALTER TABLE {ns}.t DROP COLUMN photo'),
  sql('ALTER_TABLE', 'ALTER SEQUENCE {ns}.s RESTART WITH 9'),
  sql('CREATE_TABLE', 'CREATE TABLE scratch.child_{n} (id INT REFERENCES {ns}.t)'),
  sql('CREATE_INDEX', 'CREATE UNIQUE INDEX ON {ns}.t (secret, id)'),
  sql('DROP_INDEX', 'DROP INDEX {ns}.by_owner'),
  sql('ALTER_TYPE', "ALTER TYPE {ns}.mood RENAME VALUE 'calm' TO 'sad'"),
  sql('DROP_TYPE', 'DROP TYPE {ns}.mood CASCADE'),
  sql('CREATE_FUNCTION', "CREATE OR REPLACE FUNCTION {ns}.peek() RETURNS TEXT LANGUAGE sql AS 'SELECT NULL::TEXT'"),
  sql('ALTER_FUNCTION', 'ALTER FUNCTION {ns}.peek RENAME TO look'),
  sql('DROP_FUNCTION', 'DROP FUNCTION {ns}.touch'),
  sql('CREATE_TRIGGER', 'CREATE TRIGGER spy BEFORE INSERT ON {ns}.t FOR ROW EXECUTE FUNCTION scratch.pass()'),
  sql('ALTER_TRIGGER', 'ALTER TRIGGER guard ON {ns}.t RENAME TO renamed'),
  sql('DROP_TRIGGER', 'DROP TRIGGER IF EXISTS renamed ON {ns}.t'),
  sql('ALLOW_STATEMENT', "ALLOW STATEMENT {ns}.everything AS 'SELECT * FROM {ns}.t'"),
  sql('DROP_ALLOWED_STATEMENT', 'DROP ALLOWED STATEMENT {ns}.everything'),
  sql('CREATE_STORAGE', "CREATE STORAGE {ns} TYPE filesystem BASE_DIRECTORY '{dir}/{ns}'"),
  sql('ALTER_STORAGE', "ALTER STORAGE {ns} SET DESCRIPTION 'x'"),
  sql('DROP_STORAGE', 'DROP STORAGE {ns}'),
  sql('CREATE_BACKUP_SCHEDULE', "CREATE BACKUP SCHEDULE {ns} TO '{dir}/scheduled' EVERY '1 day'"),
  sql('ALTER_BACKUP_SCHEDULE', 'ALTER BACKUP SCHEDULE {ns} PAUSE'),
  sql('DROP_BACKUP_SCHEDULE', 'DROP BACKUP SCHEDULE {ns}'),
  sql('ALTER_NAMESPACE', "ALTER NAMESPACE {ns} SET OPTIONS (a = 'b')"),

  sql('ALTER_USER', "ALTER USER '{person}' SET EMAIL '{n}@example.org'"),
  route('PUT', '/auth/v1/admin/users/{person}', { user_metadata: { a: 1 } }),
  sql('DROP_USER', "DROP USER '{person}'"),
  sql('RESTORE_USER', "RESTORE USER '{person}'"),
  route('DELETE', '/auth/v1/admin/users/{person}'),
  sql('DROP_SEQUENCE', 'DROP SEQUENCE {ns}.s'),
  sql('DROP_VIEW', 'DROP VIEW {ns}.v'),
  sql('DROP_TABLE', 'DROP TABLE {ns}.t CASCADE'),
  sql('DROP_NAMESPACE', 'DROP NAMESPACE {ns} CASCADE'),
]);

// The group `workers` holds a lease on each message.
const lease = (offset: number) => ({ group_id: 'workers', offset });
const LEASES = withEffect('succeeds', [
  topics('renew', { group_id: 'workers', messages: [{ partition_id: 0, offset: 1 }] }),
  topics('ack', lease(1)),
  topics('nack', { ...lease(2), delay_seconds: 600 }),
  sql('NACK', "NACK {ns}.feed GROUP 'workers' OFFSET 3 DELAY 600"),
  sql('PURGE', 'PURGE TABLE {ns}.children'),
]);

const FORK: Probe[] = [
  {
    route: ['PUT', '/v1/streams/scratch/{diary}'],
    headers: { ...TEXT, 'stream-forked-from': DIARY },
    effect: 'succeeds',
  },
  { route: ['GET', '/v1/streams/scratch/{diary}?offset=-1'], effect: 'reads' },
];

export const PROBES: Probe[] = [...READS, ...FORK, ...OTHERS, ...FAILING, ...LEASES, ...CHANGES];

/** The routes and WebSocket messages that have no probe, by reason. */
export const UNPROBED: Record<string, string> = {
  'They return no stored data.': `/ /openapi.json /sdk/ /ui /ui/ /health /health/live /health/ready /health/leader
    /v1/api/healthcheck /v1/api/cluster/health /v1/api/split /.well-known/oauth-protected-resource
    /.well-known/oauth-protected-resource/mcp /.well-known/oauth-protected-resource/mcp/
    /.well-known/oauth-authorization-server ping unsubscribe`,
  'They are aliases of probed routes.': '/api/sql /api/v1/query /api/v1/files/ /mcp/ /ws',
  'They concern only the account whose credentials they receive.': `${`login code authorize exchange refresh logout
    password signup anonymous confirm recover reset email email/confirm metadata delete me setup status`.replace(
    /\S+/g,
    '/v1/api/auth/$&',
  )} /oauth/register /oauth/authorize /oauth/consent /oauth/token authenticate`,
  'The probes of other fields than `route`, or the test of later writes, send them.':
    '/mcp /v1/ws /realtime/v1/websocket subscribe consume sync',
  'They name a consumer of the same connection, which `consume` must have started.': 'ack nack',
  'supabase/private_channels.test.ts tests broadcasts, which are not stored.':
    '/realtime/v1/api/broadcast /realtime/v1/api/broadcast/',
  'cli/migrate.test.ts checks the roles that can open this session.': '/v1/ws/migration',
};

/** The classes of the system tables. The test checks the first two. Every caller reads the tables of all three. */
export const SYSTEM_TABLES = {
  /** An administrator, or the owner of a vault, finds a marker there. */
  marked: 'schemas columns live manifest tokens calls changes',
  /** They reject every caller of the test. */
  closed: `tables users storages stats settings audit_log jobs topics topic_offsets server_logs cluster
    cluster_groups describe transactions indexes exports erasures topic_groups topic_partitions
    stats_history table_stats backup_schedules problems digests enums sequences routines connectors
    privileges encryption shards raft_groups lock_waits placements statements allowed_statements
    unlisted_statements allowed_operations`,
  /** Callers see no stored values there. authorization.test.ts checks that the names of other tenants are hidden. */
  unmarked: 'namespaces sessions queries user_stats requests pg_policies streams quotas',
};
