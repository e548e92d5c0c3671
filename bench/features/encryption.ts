// Measures the server's CPU time for INSERT and for SELECT by key, with and without a master key.
//
//   make bench NAME=encryption
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { masterKey } from '../../tests/it/lib/encryption.js';
import { build, type Config, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { compare } from '../lib/compare.js';

const USERS = 16;
const SECONDS = 1;

/** Starts a server on which each user has 10,000 rows in table files. */
async function start(config: Config = {}): Promise<Server> {
  const server = await Server.start({ binary: releaseBinary, config }),
    tokens = [];
  await server.root().ok('CREATE USER TABLE t (id BIGINT PRIMARY KEY, body TEXT)');
  for (let i = 0; i < USERS; i++) {
    const user = await server.createUser(`u${i}`);
    await user.ok('INSERT INTO t SELECT i, repeat(md5(i::text), 3) FROM generate_series(0, 9999) AS g(i)');
    tokens.push(`${user.token}\n`);
  }
  writeFileSync(join(server.dir, 'tokens'), tokens.join(''));
  await server.restart();
  return server;
}

let firstId = 0;
/** Returns the server's CPU time per statement in microseconds. */
async function load(server: Server, sql: string): Promise<number> {
  const before = server.threadCpuNs();
  const options =
    `--port ${server.port} --mode sql --connections ${USERS} --warmup-ms 0 ` +
    `--duration-ms ${SECONDS * 1000} --first-id ${(firstId += 1e8)} --stride 1000000 --expect "row_count":1`;
  const { stdout } = await promisify(execFile)(join(build, 'bench/kl_load'), [
    ...options.split(' '),
    '--tokens',
    join(server.dir, 'tokens'),
    '--sql',
    sql,
  ]);
  return (server.threadCpuNs() - before) / 1000 / (SECONDS * Number(/throughput=([\d.]+)/.exec(stdout)![1]));
}

const servers = Object.entries({
  'without a key': await start(),
  'with a key (target: 1.10)': await start({ 'encryption.master_key': masterKey('a') }),
});
for (const sql of ['SELECT * FROM t WHERE id = {r:4:0:9999}', `INSERT INTO t VALUES ({n:12}, '${'x'.repeat(100)}')`]) {
  await compare(
    `${sql.split(' ')[0]}: CPU time per statement`,
    Object.fromEntries(servers.map(([name, server]) => [name, () => load(server, sql)])),
  );
}
await Promise.all(servers.map(([, server]) => server.stop()));
