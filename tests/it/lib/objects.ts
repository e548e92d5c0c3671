// A sample of each kind of object in src/system/pg_catalog/objects.def. The samples are created in the order of this
// file, and may use earlier ones.
import assert from 'node:assert/strict';
import { Streams } from './durable.js';
import { download, reference, storedName, uploadOk } from './files.js';
import type { Client } from './http.js';
import { makeStorageDir, type Server } from './server.js';

export const USERS = ['ann', 'bob'];

/** Either SQL that root runs, or a function that is called for each user. */
export type Action = string | ((user: Client, server: Server) => Promise<unknown>);
interface Sample {
  create: Action[];
  /** Each action returns a result that is not empty, and changes nothing. */
  read: Action[];
}

const write = (sql: string) => (user: Client) => user.all(sql);
const read = (sql: string) => (user: Client) => user.rows(sql);
const rejects = (sql: string, message: RegExp) => async (user: Client) =>
  (await user.fail(sql, undefined, message)).message;

const document = (body?: string) => async (user: Client, server: Server) => {
  const response = await fetch(`${server.url}/v1/streams/_documents/o.pages/content/1`, {
    method: body ? 'POST' : 'GET',
    body: body && `${body} ${user.user}`,
    headers: { authorization: `Bearer ${user.token}` },
  });
  const text = await response.text();
  assert.ok(response.ok, text);
  return text;
};

export const SAMPLES: Record<string, Sample> = {
  user: {
    create: [
      `CREATE USER 'acme' ROLE 'service' EMAIL 'it@acme.example' FOR 'acme-%' CREATEROLE;
      CREATE USER 'report' ROLE 'service' ALL USERS READ NOLOGIN`,
    ],
    read: ['SELECT user_id, role, email, acts_for, create_role, all_users, suspended FROM system.users'],
  },
  namespace: {
    create: ["CREATE NAMESPACE o; ALTER NAMESPACE o SET OPTIONS (team = 'blue')"],
    read: ['SELECT name, options FROM system.namespaces'],
  },
  type: {
    create: ["CREATE TYPE o.mood AS ENUM ('low', 'high'); ALTER TYPE o.mood ADD VALUE 'fair' BEFORE 'high'"],
    read: ['SELECT * FROM system.enums', read("SELECT 'fair'::o.mood < 'high'")],
  },
  sequence: {
    create: ['CREATE SEQUENCE o.tickets START 10 INCREMENT 5 MAXVALUE 99; CREATE SEQUENCE o.own PER USER'],
    read: ['SELECT sequence_name, per_user, options FROM system.sequences'],
  },
  table: {
    create: [
      `CREATE TABLE o.notes (id SERIAL PRIMARY KEY, body VARCHAR(20) NOT NULL, mood o.mood, parent INT, v EMBEDDING(2),
        size INT GENERATED ALWAYS AS (length(body)) STORED) WITH (TYPE = 'USER', HISTORY = '1 day');
      CREATE SHARED TABLE o.board (id INT PRIMARY KEY, author TEXT);
      CREATE TABLE o.typing (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60)`,
    ],
    read: [
      "SELECT table_name, table_type, options FROM system.tables WHERE namespace_id = 'o' AND table_type <> 'view'",
      "SELECT table_name, column_name, data_type, nullable, primary_key FROM system.columns WHERE namespace_id = 'o'",
    ],
  },
  default: {
    create: ["ALTER TABLE o.board ADD ticket BIGINT DEFAULT nextval('o.tickets'), ALTER author SET DEFAULT lower('X')"],
    read: ["SELECT column_name, default_value FROM system.columns WHERE table_name = 'board'"],
  },
  generated: {
    create: [], // o.notes has the column, because a sharded cluster cannot add one
    read: [rejects('UPDATE o.notes SET size = 1 WHERE id = 1', /size/)],
  },
  check: {
    create: ["ALTER TABLE o.notes ADD CONSTRAINT filled CHECK (body <> '')"],
    read: [rejects("INSERT INTO o.notes (id, body) VALUES (9, '')", /filled/)],
  },
  index: {
    create: [
      `CREATE UNIQUE INDEX by_body ON o.notes (lower(body)) WHERE id > 0;
      CREATE INDEX words ON o.notes USING text (body); CREATE INDEX near ON o.notes USING hnsw (v vector_l2_ops)`,
    ],
    read: [
      "SELECT indexdef FROM pg_indexes WHERE schemaname = 'o'",
      rejects("INSERT INTO o.notes (id, body) VALUES (9, 'SECOND')", /by_body/),
      read("SELECT id FROM o.notes ORDER BY v <-> '[3,3]' LIMIT 1"),
    ],
  },
  comment: {
    create: ["COMMENT ON TABLE o.notes IS 'private'; COMMENT ON COLUMN o.notes.body IS 'plain text'"],
    // The fixtures record this result, so it must not change if a later version adds a system table.
    read: [
      `SELECT description FROM pg_description WHERE objoid NOT IN
        (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = 'system')`,
    ],
  },
  rows: {
    create: [
      "INSERT INTO o.board (id, author) VALUES (1, 'ann'), (2, 'bob')",
      write("INSERT INTO o.notes (body, mood, v) VALUES (CURRENT_USER, 'fair', '[1,2]'), ('second', NULL, '[3,4]')"),
    ],
    read: ['SELECT id, author, ticket FROM o.board', read('SELECT id, body, mood, v, size FROM o.notes')],
  },
  document: {
    create: [
      'CREATE USER TABLE o.pages (id INT PRIMARY KEY, content DOCUMENT)',
      'REVOKE DELETE ON o.pages FROM PUBLIC', // a dump reads tables with rules in a different way
      write('INSERT INTO o.pages (id) VALUES (1)'),
      document('written by'),
    ],
    read: [document()],
  },
  position: {
    create: USERS.map((user, i) => `EXECUTE AS USER '${user}' (SELECT setval('o.own', ${70 + i}))`),
    read: [
      "SELECT sequence_state('o.tickets')",
      read("SELECT sequence_state('o.own'), sequence_state(pg_get_serial_sequence('o.notes', 'id'))"),
    ],
  },
  sequence_owner: {
    create: ['ALTER SEQUENCE o.tickets OWNED BY o.board.ticket'],
    read: ['SELECT sequence_name, owner_table, owner_column FROM system.sequences WHERE owner_table IS NOT NULL'],
  },
  function: {
    create: [
      `CREATE FUNCTION o.twice(n INT) RETURNS INT IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n';
      CREATE FUNCTION o.twice(t TEXT) RETURNS TEXT RETURN t || t; REVOKE ALL ON FUNCTION o.twice(TEXT) FROM PUBLIC;
      CREATE PROCEDURE o.halve(INOUT n INT) LANGUAGE sql AS 'SELECT n / 2';
      CREATE FUNCTION o.private() RETURNS INT SECURITY DEFINER LANGUAGE sql AS 'SELECT 1'`,
    ],
    read: ['SELECT * FROM system.routines', read('SELECT o.twice(4)'), read('CALL o.halve(4)')],
  },
  view: {
    create: [
      'CREATE VIEW o.z WITH (security_invoker = true) AS SELECT o.twice(id) AS n, body FROM o.notes; CREATE VIEW o.a WITH (security_invoker = true) AS SELECT * FROM o.z',
      'REVOKE SELECT ON o.a FROM anon',
    ],
    read: [read('SELECT * FROM o.a')],
  },
  rules: {
    create: ["ALTER TABLE o.notes SET (USER_WRITES = '500 per day', USER_BYTES = '1 MB')"],
    read: [read("SELECT limit_bytes, limit_writes FROM system.quotas WHERE table_name = 'notes'")],
  },
  foreign_key: {
    create: ['ALTER TABLE o.notes ADD CONSTRAINT thread FOREIGN KEY (parent) REFERENCES o.notes ON DELETE CASCADE'],
    read: [
      "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f'",
      rejects('UPDATE o.notes SET parent = 9 WHERE id = 1', /thread/),
    ],
  },
  policy: {
    create: [
      `CREATE POLICY own ON o.board USING (author = CURRENT_USER);
      CREATE POLICY few ON o.notes AS RESTRICTIVE USING (id < 99)`,
    ],
    read: ['SELECT * FROM system.pg_policies', read('SELECT id FROM o.board')],
  },
  privilege: {
    create: [
      `REVOKE UPDATE ON o.board FROM PUBLIC; GRANT UPDATE (author) ON o.board TO authenticated;
      REVOKE EXECUTE ON FUNCTION o.private FROM PUBLIC`,
    ],
    read: [
      'SELECT * FROM system.privileges',
      rejects('UPDATE o.board SET ticket = 0 WHERE id = 1', /permission denied/),
      rejects('SELECT o.private()', /permission denied/),
    ],
  },
  trigger: {
    create: [
      `CREATE FUNCTION o.keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'keep %', OLD.body; END $$;
      CREATE TRIGGER keep BEFORE DELETE ON o.notes FOR EACH ROW EXECUTE FUNCTION o.keep()`,
    ],
    read: [rejects('DELETE FROM o.notes WHERE id = 1', /keep/)],
  },
  topic: {
    create: ['CREATE TOPIC o.work PARTITIONS 2; CREATE TOPIC o.failed'],
    read: ['SELECT topic_id, partitions FROM system.topics'],
  },
  topic_options: {
    create: [
      `ALTER TOPIC o.work SET (max_deliveries = 3, dead_letter = 'o.failed', fair = true);
      ALTER TOPIC o.work ADD SOURCE o.notes ON INSERT WHERE id > 5`,
    ],
    read: ['SELECT topic_id, max_deliveries, dead_letter, fair, routes FROM system.topics'],
  },
  connector: {
    create: ["CREATE CONNECTOR o.hook FROM TABLE o.board TO WEBHOOK 'https://a.example/' WITH (paused = true)"],
    read: ['SELECT name, source, target, state, options::JSONB FROM system.connectors'],
  },
  extension: {
    create: ['CREATE EXTENSION pg_cron'],
    read: ["SELECT extname FROM pg_extension WHERE extname = 'pg_cron'"],
  },
  scheduled_job: {
    create: ["SELECT cron.alter_job(cron.schedule('tidy', '0 3 * * *', $$SELECT 'x'$$), active => false)"],
    read: ['SELECT jobname, schedule, command, username, active FROM cron.job'],
  },
  retention: {
    create: ["CREATE SHARED TABLE o.aged (at DATE PRIMARY KEY) WITH (RETAIN = '90 days', RETAIN_BY = 'at')"],
    read: ['SHOW CREATE TABLE o.aged'],
  },
  storage_limit: {
    create: USERS.map((user, i) => `ALTER USER '${user}' SET STORAGE LIMIT '${i + 5} MB'`),
    read: [read('SELECT limit_bytes FROM system.quotas WHERE table_name IS NULL')],
  },
  allowed_statement: {
    create: [
      `ALLOW STATEMENT o.pages AS $$SELECT 'a;' FROM pages WHERE id = $1$$;
      ALLOW STATEMENT o.batch WITH (TRANSACTION, REPEAT) AS 'DELETE FROM pages WHERE id IN ($1)', 'SELECT $$b$$'`,
      `CREATE USER TABLE o.allowed (id INT PRIMARY KEY, "Title" TEXT, secret TEXT);
      CREATE VIEW o.allowed_ids AS SELECT id FROM o.allowed;
      CREATE FUNCTION o.allowed_call(n INT) RETURNS INT LANGUAGE sql AS 'SELECT 1';
      CREATE FUNCTION o.allowed_call(n TEXT) RETURNS INT LANGUAGE sql AS 'SELECT 2'`,
      `ALLOW INSERT (id, "Title"), DELETE ON o.allowed; ALLOW UPDATE ("Title") ON o.allowed RETURNING;
      ALLOW SELECT ON o.allowed_ids; ALLOW CALL o.allowed_call(text) (n)`,
    ],
    read: [
      'SELECT namespace_id, name, sql, definition FROM system.allowed_statements',
      'SELECT definition FROM system.allowed_operations',
    ],
  },
  messages: {
    create: [
      "PUBLISH TO o.failed VALUE '{}';".repeat(3),
      "CONSUME FROM o.failed GROUP 'g' FROM EARLIEST",
      "ACK o.failed GROUP 'g' OFFSET 1",
    ],
    read: ["SELECT messages, lag FROM system.topics WHERE topic_id = 'o.failed' AND messages > 0"],
  },
  files: {
    create: [
      'CREATE USER TABLE o.photos (id INT PRIMARY KEY, f FILE)',
      (user) => uploadOk(user, 'INSERT INTO o.photos VALUES (1, FILE("f"))', { f: `photo of ${user.user}` }),
    ],
    read: [
      async (user, server) => {
        const file = await reference(user, 'SELECT f FROM o.photos');
        return await (await download(user, server.url, 'o.photos', { sub: file.sub, at: storedName(file) })).text();
      },
    ],
  },
  history: {
    create: [write("UPDATE o.notes SET mood = 'high' WHERE id = 2")],
    read: [read('SELECT change_id, inserted, updated FROM system.changes')],
  },
  durable_stream: {
    create: [(user, server) => new Streams(server, user.token!).create('answer', `for ${user.user}`)],
    read: [async (user, server) => [await new Streams(server, user.token!).read('answer')]],
  },
  token: {
    create: [write("CREATE TOKEN 'reader' WITH (SCOPE = 'read', MAX_READS = 50)")],
    read: [read('SELECT token_id, name, scope, max_reads FROM system.tokens')],
  },
  storage: {
    create: [`CREATE STORAGE archive TYPE filesystem BASE_DIRECTORY '${makeStorageDir()}'`],
    read: ["SELECT storage_type, base_directory FROM system.storages WHERE storage_id = 'archive'"],
  },
  backup_schedule: {
    create: [
      `CREATE BACKUP SCHEDULE weekly TO '${makeStorageDir()}' EVERY '7 days' AT '03:00' KEEP 2;
      ALTER BACKUP SCHEDULE weekly PAUSE`,
    ],
    read: ['SELECT name, path, every, keep FROM system.backup_schedules'],
  },
};

/** Creates the users, and the samples of these kinds. */
export async function createSamplesOf(server: Server, kinds: string[]): Promise<void> {
  const users = await Promise.all(USERS.map((user) => server.createUser(user)));
  for (const action of kinds.flatMap((kind) => SAMPLES[kind].create)) {
    await (typeof action === 'string' ? server.root().all(action) : Promise.all(users.map((u) => action(u, server))));
  }
}

export type State = Record<string, string[]>;

/** Returns the results of the samples' `read` actions, by kind. */
export async function readSamples(server: Server, kinds: string[]): Promise<State> {
  const users = await Promise.all(USERS.map((user) => server.login(user)));
  const state: State = {};
  for (const kind of kinds) {
    state[kind] = [];
    for (const action of SAMPLES[kind].read) {
      for (const client of typeof action === 'string' ? [server.root()] : users) {
        const result = await (typeof action === 'string' ? client.rows(action) : action(client, server));
        const rows = [result].flat().filter(Boolean);
        assert.ok(rows.length > 0, `${client.user} does not see the sample of ${kind}`);
        state[kind].push(...rows.map((row) => `${client.user}: ${JSON.stringify(row)}`).sort());
      }
    }
  }
  return state;
}
