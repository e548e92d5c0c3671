// Measures the overhead of triggers on an UPDATE by key, and that of a policy and quotas on an INSERT.
//
//   make bench NAME=triggers
//
// KL_BENCH_SECONDS (1) is the duration of each variant in a round.
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Server, build, releaseBinary } from '../../tests/it/lib/server.js';
import { compare } from '../lib/compare.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 1);
const USERS = 64;
const BY_KEY = 'WHERE id = {r:3:0:999}';
const update = (table: string) => `UPDATE ${table} SET n = n + 1 ${BY_KEY}`;

/** Starts a server on which each user has 1,000 rows in each table. */
async function start(): Promise<Server> {
  const server = await Server.start({ binary: releaseBinary }),
    tables = ['plain', 'touched', 'counted', 'totals'],
    tokens = [];
  for (const table of tables) {
    await server
      .root()
      .ok(
        `CREATE USER TABLE ${table} (id BIGINT PRIMARY KEY, n BIGINT, body TEXT, updated_at TIMESTAMP DEFAULT now())`,
      );
  }
  for (let i = 0; i < USERS; i++) {
    const user = await server.createUser(`u${i}`);
    for (const table of tables) {
      await user.ok(`INSERT INTO ${table} SELECT i, 0, repeat('x', 100), now() FROM generate_series(0, 999) AS g(i)`);
    }
    tokens.push(`${user.token}\n`);
  }
  writeFileSync(join(server.dir, 'tokens'), tokens.join(''));
  return server;
}

let firstId = 0;
/** Returns the time per statement in microseconds. */
async function load(server: Server, clients: number, sql: string): Promise<number> {
  const { stdout } = await promisify(execFile)(join(build, 'bench/kl_load'), [
    '--port',
    String(server.port),
    '--mode',
    'sql',
    '--tokens',
    join(server.dir, 'tokens'),
    '--connections',
    String(clients),
    '--warmup-ms',
    '200',
    '--duration-ms',
    String(seconds * 1000),
    '--first-id',
    String((firstId += 1e8)),
    '--stride',
    '1000000',
    '--sql',
    sql,
    '--expect',
    '"row_count":1',
  ]);
  return 1e6 / Number(/throughput=([\d.]+)/.exec(stdout)![1]);
}

const server = await start();
await server.root().all(`
  CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.updated_at = now(); RETURN NEW; END';
  CREATE TRIGGER touch BEFORE UPDATE ON touched FOR EACH ROW EXECUTE FUNCTION touch();
  CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN UPDATE totals SET n = n + 1 WHERE id = NEW.id; RETURN NULL; END';
  CREATE TRIGGER tally AFTER UPDATE ON counted FOR EACH ROW EXECUTE FUNCTION tally()`);
for (const clients of [1, USERS]) {
  await compare(`UPDATE of one row, ${clients} client(s): time per statement`, {
    'without triggers': () => load(server, clients, update('plain')),
    'BEFORE trigger that sets updated_at (target: 1.10)': () => load(server, clients, update('touched')),
    'AFTER trigger that updates another row': () => load(server, clients, update('counted')),
  });
}

const COLUMNS = '(id BIGINT PRIMARY KEY, role TEXT, body TEXT)';
await server.root().all(`CREATE USER TABLE unlimited ${COLUMNS};
  CREATE USER TABLE limited ${COLUMNS} WITH (USER_WRITES = '1000000000 per day', USER_BYTES = '1 TB');
  CREATE POLICY authors ON limited AS RESTRICTIVE FOR INSERT WITH CHECK (role = 'user' OR auth.actor() = 'backend')`);
for (const clients of [1, USERS]) {
  const insert = (table: string) => () =>
    load(server, clients, `INSERT INTO ${table} VALUES ({n:12}, 'user', '${'x'.repeat(100)}')`);
  await compare(`INSERT of one row, ${clients} client(s): time per statement`, {
    'without rules': insert('unlimited'),
    'with a policy and both quotas (target: 1.10)': insert('limited'),
  });
}
await server.stop();
