// Measures whether the server's memory levels off under a sustained chat workload.
//
//   make bench NAME=memory [ARGS=SECONDS]
//
// KL_BENCH_ROWS (0) is the number of rows that are loaded first, to reach a large table sooner.
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../tests/it/lib/http.js';
import { Server, releaseBinary } from '../../tests/it/lib/server.js';
import { recordCost, recordRate } from '../lib/metrics.js';

const seconds = Number(process.argv[2] ?? 300);
const USERS = 40;
const LOAD_ROWS = 2500; // in one statement
const initialRows = Math.ceil(Number(process.env.KL_BENCH_ROWS ?? 0) / USERS / LOAD_ROWS) * LOAD_ROWS; // for each user
const SAMPLES = 20;
const MB = 1_000_000;

// The caches and write buffers total 200 MB.
const server = await Server.start({
  binary: releaseBinary,
  config: {
    'storage.write_buffer_bytes': 32 * MB,
    'storage.rocksdb.block_cache_size': 32 * MB,
    'storage.row_cache_bytes': 16 * MB,
    'storage.resident_bytes': 80 * MB,
    'storage.cold_cache_bytes': 40 * MB,
    'flush.check_interval_seconds': 5,
  },
});
await server.root().all(`
  CREATE USER TABLE messages (id BIGINT PRIMARY KEY, room INT, body TEXT, sent_at TIMESTAMP DEFAULT now())
    WITH (FLUSH_POLICY = 'rows:2000,interval:20');
  CREATE INDEX ON messages (room, id)`);

const below = (n: number) => Math.floor(Math.random() * n);
const text = () => Array.from({ length: 20 }, () => below(1e7).toString(36)).join(' ');
let isRunning = true,
  requests = 0,
  rows = 0;

async function chat(user: Client): Promise<void> {
  for (let count = initialRows; isRunning; requests++) {
    const percent = below(100);
    if (percent < 60) {
      const values = Array.from({ length: 3 }, () => `(${count++}, ${below(20)}, '${text()}')`);
      await user.ok(`INSERT INTO messages (id, room, body) VALUES ${values}`);
      rows += values.length;
    } else if (percent < 70) {
      await user.ok('UPDATE messages SET body = $1 WHERE id = $2', [text(), below(count)]);
    } else if (percent < 75) {
      await user.ok('DELETE FROM messages WHERE id = $1', [below(count)]);
    } else if (percent < 98) {
      await user.ok('SELECT * FROM messages WHERE room = $1 ORDER BY id DESC LIMIT 20', [below(20)]);
    } else {
      await user.ok('SELECT room, count(*), max(sent_at) FROM messages GROUP BY room');
    }
  }
}

/** Prints the memory of each component, and returns the resident memory in MB. */
async function sample(elapsed: number): Promise<number> {
  const metrics = await (await fetch(`${server.url}/metrics`)).text();
  const resident = Number(/^\w*process_resident_memory_bytes (\d+)/m.exec(metrics)![1]) / MB;
  const parts = [...metrics.matchAll(/^kalamdb_memory_bytes\{part="(\w+)"\} (\d{7,})/gm)].map(
    ([, part, bytes]) => `${part} ${Math.round(Number(bytes) / MB)}`,
  );
  console.log(`${elapsed} s, ${requests} requests, ${rows} rows: ${Math.round(resident)} MB (${parts.join(', ')})`);
  return resident;
}

const users = await Promise.all(Array.from({ length: USERS }, (_, i) => server.createUser(`u${i}`)));
for (let first = 0; first < initialRows; first += LOAD_ROWS) {
  for (const user of users) {
    await user.ok(`INSERT INTO messages (id, room, body)
      SELECT i, i % 20, repeat(md5(i::text), 4) FROM generate_series(${first}, ${first + LOAD_ROWS - 1}) AS g(i)`);
    rows += LOAD_ROWS;
  }
}
const load = Promise.all(users.map(chat)),
  samples = [];
for (let i = 1; i <= SAMPLES; i++) {
  await sleep((seconds * 1000) / SAMPLES);
  samples.push(await sample((i * seconds) / SAMPLES));
}
isRunning = false;
await load;
await server.stop();

const peak = Math.max(...samples),
  growth = peak / Math.max(...samples.slice(0, SAMPLES / 2)) - 1;
recordCost('peak memory, MB', peak);
recordRate('requests per second', requests / seconds);
console.log(`peak: ${Math.round(peak)} MB (target: 400)`);
console.log(`growth of the peak in the second half: ${(growth * 100).toFixed(1)}% (target: 10)`);
