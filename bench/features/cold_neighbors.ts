// Measures one user's latency while another one's short statements miss all caches.
//
//     make bench NAME=cold_neighbors
//
// TMPDIR must be on a disk.
import { execFileSync } from 'node:child_process';
import { Random, sleep } from '../../tests/it/lib/random.js';
import { releaseBinary, Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { recordCost } from '../lib/metrics.js';

const ROWS = 200_000;
const TAGS = 2000;
const ROUNDS = 5;
const ROUND_MS = 4000;

async function prepare(): Promise<Server> {
  const server = await Server.start({
    binary: releaseBinary,
    config: {
      'server.workers': 1,
      'execution.writers': 1,
      'storage.durability': 'async',
      'storage.resident_bytes': 0,
      'storage.write_buffer_bytes': 8 << 20,
      'storage.rocksdb.block_cache_size': 8 << 20,
    },
  });
  await server.root().all(`CREATE USER TABLE big (id INT PRIMARY KEY, tag INT, body TEXT); CREATE INDEX ON big (tag);
    CREATE USER TABLE small (id INT PRIMARY KEY, n INT)`);
  for (const name of ['ada', 'eve']) {
    await (await server.createUser(name)).ok('INSERT INTO small VALUES (1, 0)');
  }
  const eve = await server.login('eve');
  for (let id = 0; id < ROWS; id += 10_000) {
    await eve.ok(`INSERT INTO big SELECT i, i % ${TAGS}, (SELECT string_agg(md5(i || ' ' || j), '')
      FROM generate_series(1, 20) j) FROM generate_series(${id}, ${id + 9999}) i`);
  }
  await server.restart();
  return server;
}

/** Removes the store's files from the kernel's cache. */
function evict({ dataDir }: Server): void {
  execFileSync('sh', [
    '-c',
    'for f in "$0"/rocksdb/*.sst; do dd if="$f" iflag=nocache count=0 status=none; done',
    dataDir,
  ]);
}

/** Returns the latencies of Ada's reads and writes during one round. */
async function runRound(server: Server, random: Random): Promise<number[]> {
  const [ada, eve, wire] = [
    await server.login('ada'),
    await server.login('eve'),
    await Wire.connect(server, { user: 'eve' }),
  ];
  const scattered = () => `SELECT max(body) FROM big WHERE tag = ${random.int(TAGS)}`;
  const transaction = () => `BEGIN; UPDATE small SET n = n + 1 WHERE id = 1; ${scattered()}; COMMIT`;
  evict(server);
  const end = performance.now() + ROUND_MS;
  const repeat = async (send: () => Promise<unknown>) => {
    while (performance.now() < end) await send();
  };
  const latencies: number[] = [];
  await Promise.all([
    repeat(() =>
      eve.ok(`SELECT max(body) FROM (SELECT body FROM big WHERE id > ${random.int(ROWS)} ORDER BY id LIMIT 400) s`),
    ),
    repeat(() => eve.sql(transaction())),
    repeat(() => wire.exec(`BEGIN; ${scattered()}; COMMIT`)),
    repeat(async () => {
      const start = performance.now();
      await ada.ok(
        latencies.length % 2 ? 'SELECT n FROM small WHERE id = 1' : 'UPDATE small SET n = n + 1 WHERE id = 1',
      );
      latencies.push(performance.now() - start);
      await sleep(2);
    }),
  ]);
  wire.close();
  return latencies;
}

const server = await prepare();
const random = new Random(1);
const latencies: number[] = [];
for (let round = 0; round < ROUNDS; round++) latencies.push(...(await runRound(server, random)));
latencies.sort((a, b) => a - b);
const [p50, p99] = [50, 99].map((p) =>
  recordCost(`p${p} latency, ms`, latencies[Math.floor((latencies.length * p) / 100)]),
);
console.log(`p50 ${p50.toFixed(2)} ms, p99 ${p99.toFixed(2)} ms, ${latencies.length} statements`);
await server.stop();
