// Measures costs that must not grow with the number of shards or sessions.
//
//   make bench NAME=overheads [ARGS='shards sessions']
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { build, makeTempDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { compare } from '../lib/compare.js';

const CLIENTS = 64;
const INSERTS = 500; // for each client in one round

async function run(program: string, options: Record<string, string | number>): Promise<void> {
  const args = Object.entries(options).flatMap(([name, value]) => [`--${name}`, `${value}`]);
  await promisify(execFile)(join(build, 'bench', program), args);
}

async function startWithShards(shards: number) {
  const server = await Server.start({
    binary: releaseBinary,
    config: { 'storage.user_shards': shards, 'execution.writers': 1 },
  });
  const dir = makeTempDir();
  const common = { port: server.port, tokens: join(dir, 'tokens') };
  writeFileSync(join(dir, 'root'), server.rootToken());
  await run('kl_bench_setup', { ...common, 'root-token': join(dir, 'root'), users: CLIENTS, rows: 1000 });

  async function insert(): Promise<number> {
    const before = server.threadCpuNs('writer');
    const load = { connections: CLIENTS, 'warmup-ms': 0, requests: INSERTS };
    await run('kl_load', { ...common, ...load, mode: 'insert', table: 'bench.messages', expect: 'Inserted 1 row' });
    return (server.threadCpuNs('writer') - before) / 1000 / (CLIENTS * INSERTS);
  }
  return { server, insert };
}

async function shards(): Promise<void> {
  const [few, many] = await Promise.all([8, 256].map(startWithShards));
  await compare("The writer's CPU time per INSERT (target: 1.03)", {
    '8 shards': few.insert,
    '256 shards': many.insert,
  });
  await Promise.all([few.server.stop(), many.server.stop()]);
}

const parts: Record<string, () => Promise<void>> = { shards };
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts)) {
  assert.ok(name in parts, `the parts are ${Object.keys(parts).join(', ')}`);
  await parts[name]();
}
