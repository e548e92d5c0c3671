// Compares an aggregate over all users with PostgreSQL, which has the same rows in one table.
//
//   make bench NAME=all_users [ARGS='USERS ROWS_PER_USER']
import assert from 'node:assert/strict';
import { awaitJob, jobOf } from '../../tests/it/lib/cold.js';
import { Postgres } from '../../tests/it/lib/pg.js';
import { Server, releaseBinary } from '../../tests/it/lib/server.js';
import { compare } from '../lib/compare.js';

const [users = 10_000, rowsPerUser = 50] = process.argv.slice(2).map(Number);
const LOADERS = 32;
const QUERY = 'SELECT created_at::date, count(*), count(DISTINCT _user) FROM messages GROUP BY 1 ORDER BY 1';
const COLUMNS = 'id BIGINT, body TEXT, created_at TIMESTAMP';
const values = (user: number | string) =>
  `i, repeat(md5((${user} * 1000 + i)::text), 3), TIMESTAMP '2025-01-01' + (${user} + i / 5) % 30 * INTERVAL '1 day'`;

const [server, postgres] = await Promise.all([
  Server.start({ binary: releaseBinary }),
  Postgres.start(['shared_buffers=1GB', 'work_mem=64MB', 'max_parallel_workers_per_gather=2', 'statement_timeout=0']),
]);
const root = server.root(),
  peer = await postgres.connect();

await root.ok(`CREATE USER TABLE messages (${COLUMNS}, PRIMARY KEY (id))`);
await Promise.all(
  Array.from({ length: LOADERS }, async (_, first) => {
    for (let user = first; user < users; user += LOADERS) {
      await root.ok(`CREATE USER 'user-${user}'`);
      await root.ok(`EXECUTE AS USER 'user-${user}'
      (INSERT INTO messages SELECT ${values(user)} FROM generate_series(1, ${rowsPerUser}) AS g(i))`);
    }
  }),
);
await peer.ok(`CREATE TABLE messages (${COLUMNS}, _user TEXT COLLATE "C", PRIMARY KEY (_user, id));
  INSERT INTO messages SELECT ${values('u')}, 'user-' || u
  FROM generate_series(0, ${users - 1}) u, generate_series(1, ${rowsPerUser}) i`);
await peer.ok('VACUUM ANALYZE messages');

const ours = () => root.rows(`EXECUTE AS ALL USERS (${QUERY})`);
const theirs = async () => (await peer.ok(QUERY)).rows;
const counts = (rows: unknown[][]) => rows.map((row) => row.slice(1));
const timed = (query: () => Promise<unknown>) => async () => {
  const start = performance.now();
  await query();
  return (performance.now() - start) * 1000;
};
async function measure(tier: string): Promise<void> {
  assert.deepEqual(counts(await ours()), counts(await theirs()));
  await compare(`messages and users per day, ${users} users with ${rowsPerUser} ${tier} rows each`, {
    PostgreSQL: timed(theirs),
    'KalamDB (target: at most 3)': timed(ours),
  });
}

await measure('hot');
await awaitJob(root, jobOf(await root.message('STORAGE FLUSH TABLE default.messages'))!, 3_600_000);
await measure('archived');
peer.close();
await Promise.all([server.stop(), postgres.stop()]);
