// Tests the disk and memory usage of topics. CLEAR, DROP and retention must release disk space, and memory must stay
// flat while writers and consumers run. The memory test is slow, so only `make test-long` runs it.
//
// Options: { list: 'test-long', singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { lstatSync, readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually, scaled, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const seconds = scaled(6);
const MB = 1024 * 1024;
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({});
  root = server.root();
  await root.all(`CREATE NAMESPACE s;
    CREATE TABLE s.rows (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), v TEXT)
      WITH (TYPE = 'STREAM', TTL_SECONDS = 1)`);
});
after(async () => {
  await server.stop();
});

// Returns the size of RocksDB's table files. Its log files are excluded, because they remain until more data is
// written.
function diskMB(): number {
  const directory = join(server.dataDir, 'rocksdb');
  const tables = readdirSync(directory).filter((name) => name.endsWith('.sst'));
  const sizes = tables.map((name) => lstatSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0);
  return sizes.reduce((a, b) => a + b, 0) / MB;
}
const rssMB = () => Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) / 1024;
// Returns a random string that compresses poorly.
const noise = (length: number) =>
  Array.from({ length: Math.ceil(length / 10) }, () => Math.random().toString(36).slice(2, 12)).join('');
async function write(topic: string, mb: number): Promise<void> {
  for (let i = 0; i < mb * 2; i++) {
    await root.ok(`PUBLISH TO ${topic} VALUE $1`, [noise(500_000)]);
  }
}

test('CLEAR, retention and DROP release disk space', async () => {
  await root.all('CREATE TOPIC s.cleared; CREATE TOPIC s.limited; CREATE TOPIC s.dropped');
  for (const topic of ['s.cleared', 's.limited', 's.dropped']) {
    await write(topic, 16);
  }
  let full = 0;
  await eventually(() => {
    // memtables are flushed in the background
    const previous = full;
    full = diskMB();
    assert.ok(full > 25 && full === previous, `${full} MB, and the rest in memory`);
  });
  await root.ok('CLEAR TOPIC s.cleared');
  await eventually(() => assert.ok(diskMB() < full - 10, `${diskMB()} of ${full} MB after CLEAR`));
  await root.ok(`ALTER TOPIC s.limited SET (retention_bytes = ${2 * MB})`);
  // DROP TOPIC also triggers retention, which otherwise can take up to a minute to run.
  await root.ok('DROP TOPIC s.dropped');
  await eventually(() => assert.ok(diskMB() < 5, `${diskMB()} MB at the end`));
  const [{ messages }] = await root.objects("SELECT messages FROM system.topics WHERE topic_id = 's.limited'");
  assert.ok(Number(messages) > 0 && Number(messages) < 5, String(messages));
});

test(`memory stays flat under ${seconds} seconds of load`, {
  list: 'qualify',
  timeout: seconds * 2000 + 60_000,
}, async () => {
  await root.all(`CREATE TOPIC s.load PARTITIONS 4 WITH (retention_bytes = ${16 * MB});
    ALTER TOPIC s.load ADD SOURCE s.rows ON INSERT`);
  const text = noise(200_000);
  let [written, consumed, done] = [0, 0, false];
  const writer = async () => {
    while (!done) {
      const rows = Array.from({ length: 100 }, () => `('${text.slice(Math.random() * 190_000).slice(0, 3000)}')`);
      await root.ok(`INSERT INTO s.rows (v) VALUES ${rows.join()}`);
      written += 100;
    }
  };
  const consumer = async (group_id: string, consumer_id: string) => {
    while (!done) {
      const identity = { topic_id: 's.load', group_id, consumer_id };
      const reply = await root.post('/v1/api/topics/consume', { ...identity, limit: 500, timeout_seconds: 1 });
      const { messages } = (await reply.json()) as { messages: { partition_id: number; offset: number }[] };
      for (const partition_id of new Set(messages.map((m) => m.partition_id))) {
        const upto_offset = Math.max(...messages.filter((m) => m.partition_id === partition_id).map((m) => m.offset));
        await (await root.post('/v1/api/topics/ack', { ...identity, partition_id, upto_offset })).text();
      }
      consumed += messages.length;
    }
  };
  const work = [writer(), writer(), ...['a', 'b'].flatMap((group) => [consumer(group, '1'), consumer(group, '2')])];
  // Wait until buffers and caches have warmed up.
  await eventually(() => assert.ok(written > 15_000 && consumed > 0, `${written} rows`));
  const samples: number[] = [];
  for (let i = 0; i < 10; i++) {
    await sleep(seconds * 100); // sampling interval
    samples.push(Math.round(rssMB()));
    if (seconds >= 60) {
      console.log(
        `${Math.round(((i + 1) * seconds) / 10)} s: ${samples.at(-1)} MB of memory, ` +
          `${Math.round(diskMB())} MB on disk, ${written} messages written, ${consumed} taken`,
      );
    }
  }
  done = true;
  await Promise.all(work);
  const [first, last] = [Math.max(...samples.slice(0, 3)), Math.min(...samples.slice(-3))];
  assert.ok(last < first * 1.1 + 10, `memory grows: ${samples.join(', ')} MB`);
  assert.ok(consumed > written / 10, `${consumed} of ${written} messages taken`);
});
