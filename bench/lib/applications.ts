// The workloads of features/applications.ts: transactions of several statements, over the PostgreSQL protocol.
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { flush } from '../../tests/it/lib/cold.js';
import { type Config, makeTempDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { PASSWORD, Wire } from '../../tests/it/lib/wire.js';
import { INDEX_WORKLOADS } from './create_index.js';
import { GIN_WORKLOADS } from './gin.js';
import { LARGE_RESULT_WORKLOADS } from './large_result.js';
import { type Load, pgbench, pgbenchTables, startPeer } from './pgbench.js';

const FLUSH_ROWS = 10_000; // the default of flush.default_row_limit, which test servers disable
const SCALE = 10;
const SYSBENCH_ROWS = 100_000;
const ROOMS = 1000;
const USERS = 100;

/** A server under test. */
export interface Target {
  isKalamDB: boolean;
  port: number;
  /** A connection of the administrator "postgres". */
  admin: Wire;
}

export interface Workload {
  title: string;
  /** The lowest acceptable throughput with many clients, relative to PostgreSQL's. */
  target?: number;
  /** The highest acceptable CPU time, relative to PostgreSQL's. */
  cpuTarget?: number;
  /** The numbers of clients, if they differ from the default. */
  clients?: number[];
  /** True if one transaction takes so long that the last one ends well after the requested time. */
  overruns?: boolean;
  /** True if KalamDB does not archive the large tables first. */
  staysHot?: boolean;
  /** Settings of KalamDB that differ from the defaults. */
  config?: Config;
  setUp(target: Target): Promise<unknown>;
  /** Returns the transactions per second. */
  run(target: Target, load: Load): Promise<number>;
  /** Returns a query whose two values are equal if the transactions were atomic and no update was lost. */
  invariant(target: Target): string;
}

async function runAll({ admin }: Target, statements: string[]): Promise<void> {
  for (const sql of statements) await admin.rows(sql);
}

function builtIn(name: string, balances: string): Workload {
  return {
    title: `pgbench ${name}`,
    target: 1,
    setUp: (target) => runAll(target, pgbenchTables(SCALE)),
    run: ({ port }, load) => pgbench(port, `--builtin=${name}`, load),
    invariant: () => `SELECT (${balances}), (SELECT sum(delta) FROM pgbench_history)`,
  };
}

async function sysbench({ port }: Target, ...args: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(
    'sysbench',
    [
      'oltp_read_write',
      '--db-driver=pgsql',
      '--pgsql-host=127.0.0.1',
      `--pgsql-port=${port}`,
      '--pgsql-user=postgres',
      `--pgsql-password=${PASSWORD}`,
      '--pgsql-db=postgres',
      `--table-size=${SYSBENCH_ROWS}`,
      // The default distribution causes deadlocks, each of which stalls PostgreSQL for a second.
      '--rand-type=uniform',
      ...args,
    ],
    { env: { PATH: process.env.PATH, PGSSLMODE: 'disable' } },
  );
  return stdout;
}

/** Returns the statements that create the login of the application's backend, to which policies apply. */
const backend = ({ isKalamDB }: Target) =>
  isKalamDB
    ? [`CREATE USER backend WITH PASSWORD '${PASSWORD}' ROLE service`]
    : [
        'CREATE USER backend',
        'GRANT ALL ON ALL TABLES IN SCHEMA public TO backend',
        'GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO backend',
      ];

const ROOM_COLUMNS = 'id INT PRIMARY KEY, name TEXT, messages BIGINT NOT NULL DEFAULT 0, last_message_at TIMESTAMPTZ';
const MESSAGE_COLUMNS = `id BIGSERIAL PRIMARY KEY, room INT NOT NULL REFERENCES rooms, author TEXT NOT NULL,
  body TEXT NOT NULL, created_at TIMESTAMPTZ NOT NULL DEFAULT now()`;
const INDEXES_AND_TRIGGER = [
  'CREATE INDEX messages_by_room ON messages (room, id)',
  'CREATE INDEX messages_by_author ON messages (author, created_at)',
  `CREATE FUNCTION count_message() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
     UPDATE rooms SET messages = messages + 1, last_message_at = NEW.created_at WHERE id = NEW.room;
     RETURN NULL;
   END $$`,
  'CREATE TRIGGER count_message AFTER INSERT ON messages FOR EACH ROW EXECUTE FUNCTION count_message()',
];
const MESSAGE_COUNTS = 'SELECT (SELECT sum(messages) FROM rooms), (SELECT count(*) FROM messages)';

/** Sends messages to random rooms. Each transaction stores the name of its user in the parameter `setting`. */
function sendMessages({ port }: Target, setting: string, load: Load): Promise<number> {
  const script = join(makeTempDir(), 'send.sql');
  writeFileSync(
    script,
    `\\set room random(0, ${ROOMS - 1})
\\set user :room % ${USERS}
BEGIN;
SELECT set_config('${setting}', 'u' || :user, true);
INSERT INTO messages (room, author, body) VALUES (:room, 'u' || :user, '${'x'.repeat(100)}') RETURNING id, created_at;
COMMIT;
`,
  );
  return pgbench(port, `--file=${script}`, load, 'backend');
}

const SHARED_ROOMS = [
  `CREATE TABLE rooms (${ROOM_COLUMNS})`,
  'CREATE TABLE members (user_id TEXT, room INT REFERENCES rooms, PRIMARY KEY (user_id, room))',
  `CREATE TABLE messages (${MESSAGE_COLUMNS})`,
  `INSERT INTO rooms (id, name) SELECT i, 'room ' || i FROM generate_series(0, ${ROOMS - 1}) AS g(i)`,
  `INSERT INTO members SELECT 'u' || (id + i) % ${USERS}, id FROM rooms, generate_series(0, 4) AS g(i)`,
  'ALTER TABLE messages ENABLE ROW LEVEL SECURITY',
  'ALTER TABLE messages FORCE ROW LEVEL SECURITY',
  `CREATE POLICY membership ON messages USING (EXISTS (
     SELECT FROM members m WHERE m.user_id = current_setting('app.user', true) AND m.room = messages.room))`,
];

const PRIVATE_ROOMS = [
  `CREATE USER TABLE rooms (${ROOM_COLUMNS})`,
  `CREATE USER TABLE messages (${MESSAGE_COLUMNS})`,
  ...Array.from({ length: USERS }, (_, user) => [
    `CREATE USER u${user} WITH PASSWORD '${PASSWORD}' ROLE user`,
    `EXECUTE AS USER 'u${user}' (INSERT INTO rooms (id, name)
       SELECT i, 'room ' || i FROM generate_series(${user}, ${ROOMS - 1}, ${USERS}) AS g(i))`,
  ]).flat(),
];

// PostgreSQL has no USER tables, so each row has an owner, and a policy hides it from other users.
const OWNER = "owner TEXT NOT NULL DEFAULT current_setting('app.user')";
const OWNED_ROOMS = [
  `CREATE TABLE rooms (${ROOM_COLUMNS}, ${OWNER})`,
  `CREATE TABLE messages (${MESSAGE_COLUMNS}, ${OWNER})`,
  `INSERT INTO rooms (id, name, owner)
     SELECT i, 'room ' || i, 'u' || i % ${USERS} FROM generate_series(0, ${ROOMS - 1}) AS g(i)`,
  ...['rooms', 'messages'].flatMap((table) => [
    `ALTER TABLE ${table} ENABLE ROW LEVEL SECURITY`,
    `CREATE POLICY own ON ${table} USING (owner = current_setting('app.user'))`,
  ]),
];

const unreadCounts = (user: string) => `SELECT m.room, count(*) AS n FROM members m
  JOIN messages x ON x.room = m.room AND x.id > m.seen WHERE m.user_id = ${user} GROUP BY m.room`;

/** Counts a user's unread messages: 20 of 100 in each of 50 rooms. */
function countUnread(title: string, cpuTarget: number, config: Config): Workload {
  const messages = [
    `ALTER TABLE members ADD COLUMN seen BIGINT NOT NULL DEFAULT ${ROOMS * 80}`,
    `INSERT INTO messages (room, author, body)
       SELECT i % ${ROOMS}, 'u' || i % ${USERS}, repeat('word ', 20) FROM generate_series(1, ${ROOMS * 100}) AS g(i)`,
    'CREATE INDEX messages_by_room ON messages (room, id)',
  ];
  return {
    title,
    cpuTarget,
    config,
    clients: [1],
    setUp: (target) => runAll(target, [...SHARED_ROOMS, ...messages, ...backend(target)]),
    run: ({ port }, load) => {
      const script = join(makeTempDir(), 'unread.sql');
      writeFileSync(
        script,
        `\\set user random(0, ${USERS - 1})
SELECT set_config('app.user', 'u' || :user, false);
${unreadCounts("current_setting('app.user')")};
`,
      );
      return pgbench(port, `--file=${script}`, load, 'backend');
    },
    invariant: () => `SELECT sum(n), 1000 FROM (${unreadCounts("'u0'")}) AS counts`,
  };
}

export const WORKLOADS: Record<string, Workload> = {
  'tpcb-like': builtIn('tpcb-like', 'SELECT sum(bbalance) FROM pgbench_branches'),
  'simple-update': builtIn('simple-update', 'SELECT sum(abalance) FROM pgbench_accounts'),
  oltp_read_write: {
    title: 'sysbench oltp_read_write',
    target: 1,
    setUp: (target) => sysbench(target, 'prepare'),
    run: async (target, { clients, seconds }) => {
      const report = await sysbench(target, `--threads=${clients}`, `--time=${seconds}`, 'run');
      return Number(/transactions: +\d+ +\(([\d.]+) per sec/.exec(report)![1]);
    },
    invariant: () => `SELECT count(*), ${SYSBENCH_ROWS} FROM sbtest1`,
  },
  'chat-shared': {
    title: 'Chat message, SHARED tables',
    target: 1,
    setUp: (target) => runAll(target, [...SHARED_ROOMS, ...INDEXES_AND_TRIGGER, ...backend(target)]),
    run: (target, load) => sendMessages(target, 'app.user', load),
    invariant: () => MESSAGE_COUNTS,
  },
  'chat-user': {
    title: 'Chat message, USER tables',
    target: 1.5,
    setUp: (target) =>
      runAll(target, [...(target.isKalamDB ? PRIVATE_ROOMS : OWNED_ROOMS), ...INDEXES_AND_TRIGGER, ...backend(target)]),
    run: (target, load) => sendMessages(target, target.isKalamDB ? 'role' : 'app.user', load),
    invariant: ({ isKalamDB }) => (isKalamDB ? `EXECUTE AS ALL USERS (${MESSAGE_COUNTS})` : MESSAGE_COUNTS),
  },
  unread: countUnread('Unread counts', 1, {}),
  'unread-uncached': countUnread('Unread counts, table larger than the cache', 2, {
    'storage.resident_bytes': 12 << 20,
  }),
  ...GIN_WORKLOADS,
  ...LARGE_RESULT_WORKLOADS,
  ...INDEX_WORKLOADS,
};

/** Starts KalamDB with the workload's tables. They are archived now, which would otherwise happen after a minute. */
export async function startKalamDB(workload: Pick<Workload, 'setUp' | 'config' | 'staysHot'>) {
  const config = { 'flush.default_row_limit': FLUSH_ROWS, 'flush.default_time_interval': 3600, ...workload.config };
  const server = await Server.start({ binary: releaseBinary, config });
  await server.createUser('postgres', 'dba');
  const target = {
    isKalamDB: true,
    port: server.port,
    admin: await Wire.connect(server, { user: 'postgres' }),
    server,
  };
  await workload.setUp(target);
  for (const [table] of await target.admin.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public'")) {
    const rows = Number(await target.admin.value(`SELECT count(*) FROM ${table}`));
    if (rows >= FLUSH_ROWS && !workload.staysHot) await flush(server.root(), `public.${table}`, 300_000);
  }
  return target;
}

/** Starts PostgreSQL with the workload's tables. */
export async function startPostgres(workload: Pick<Workload, 'setUp'>) {
  const { peer: server, port } = await startPeer();
  const target = { isKalamDB: false, port, admin: await Wire.connect(server.socket, { user: 'postgres' }), server };
  await workload.setUp(target);
  await runAll(target, ['VACUUM ANALYZE', 'CHECKPOINT']);
  return target;
}
