// Tests that kills and power failures lose no acknowledged write, and are never mistaken for a log that has lost its end.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { masterKey } from '../lib/encryption.js';
import { Agent } from '../lib/mcp.js';
import { VolatileDisk } from '../lib/power_failure.js';
import { eventually, long, seeded } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { newestLog } from '../lib/store_log.js';
import { test } from '../lib/test.js';

const ROUNDS = long ? 100 : 4; // Every second round ends in a power failure.
const STARTUP_SYNCS = 16;

for (const isEncrypted of [false, true]) {
  test(`kills and power failures cause no false alarm (${isEncrypted ? 'encrypted' : 'plain'})`, async (t) => {
    const random = seeded('power failures', isEncrypted ? 2 : 1);
    const disk = new VolatileDisk();
    const config = {
      'storage.write_buffer_bytes': 4 << 20, // Logs are replaced often.
      ...(isEncrypted && { 'encryption.master_key': masterKey('1') }),
    };
    const server = await Server.start({ config, env: disk.env, dir: makeTempDir() });
    t.after(() => server.kill());
    const root = server.root();
    await root.all(`CREATE SHARED TABLE counters (id INT PRIMARY KEY, n INT, padding TEXT);
      INSERT INTO counters VALUES (0, 0, ''), (1, 0, ''), (2, 0, '')`);
    const store = join(server.dataDir, 'rocksdb');
    const readInventory = () => readFileSync(join(store, 'INVENTORY'), 'hex');
    const durable = [0, 0, 0];
    const reverted: string[] = [];
    let [writes, isSync] = [0, true];

    /** Raises a counter until the connection fails. */
    async function write(id: number, maxBytes: number): Promise<void> {
      for (let n = durable[id] + 1; ; n++, writes++) {
        const sql = `UPDATE counters SET n = ${n}, padding = repeat('x', ${random.int(maxBytes)}) WHERE id = ${id}`;
        try {
          await root.ok(sql);
        } catch {
          return;
        }
        if (isSync) durable[id] = n;
      }
    }

    for (let round = 0; round < ROUNDS; round++) {
      const crash = async () => {
        await server.kill();
        if (round % 2 === 1) reverted.push(...disk.losePower(server.dataDir, random));
      };
      const target = writes + random.range(1, 60);
      const maxBytes = random.pick([500, 200_000, 200_000]);
      const writers = durable.map((_, id) => write(id, maxBytes));
      await eventually(() => assert.ok(writes >= target));
      if (isSync && random.chance(0.5)) {
        // The inventory is most likely to claim too much just after it has been written.
        const before = readInventory();
        await eventually(() => assert.notEqual(readInventory(), before));
      }
      await crash();
      await Promise.all(writers);

      if (random.chance(0.4)) {
        // Interrupt the recovery too.
        disk.env.KL_CRASH_AT_SYNC = String(random.range(1, STARTUP_SYNCS));
        await server.start().catch((error) => assert.match(String(error), /before it was ready \(SIGKILL\)/));
        await crash();
        disk.env.KL_CRASH_AT_SYNC = '0';
      }
      isSync = random.chance(0.6);
      server.configure({ 'storage.durability': isSync ? 'sync' : 'async' });
      await server.start();
      const rows = await root.rows('SELECT n, id FROM counters ORDER BY id');
      // A gap between the surviving commits would leave two versions of a row.
      assert.equal(rows.map(([, id]) => id).join(), '0,1,2', `round ${round}: ${JSON.stringify(rows)}`);
      for (const [id, n] of durable.entries()) {
        assert.ok(Number(rows[id][0]) >= n, `round ${round}: counter ${id} fell from ${n} to ${rows[id][0]}`);
      }
    }

    const [logs, inventories] = ['.log', 'INVENTORY'].map((end) => reverted.filter((f) => f.endsWith(end)).length);
    console.log(`${writes} writes; ${logs} logs and ${inventories} inventories lost unsynced bytes`);
    assert.ok(!long || (logs > 0 && inventories > 0));
  });
}

test("an agent's read needs one sync, and its call survives a power failure", async (t) => {
  const disk = new VolatileDisk();
  const server = await Server.start({ env: disk.env, dir: makeTempDir() });
  t.after(() => server.kill());
  const agent = await Agent.create(await server.createUser('ann'), 'reader', "SCOPE = 'read'");
  let calls = 0;
  // The server also syncs once a second, so the calls are repeated until they fall between two such syncs.
  await eventually(async () => {
    const before = disk.syncsOf(newestLog(server));
    for (let i = 0; i < 10; i++, calls++) {
      await agent.result('tools/call', { name: 'query', arguments: { sql: 'SELECT 1' } });
    }
    assert.ok(disk.syncsOf(newestLog(server)) - before <= 10);
  });

  await server.kill();
  disk.losePower(server.dataDir, seeded('calls', 1));
  await server.start();
  assert.equal(await (await server.login('ann')).value('SELECT count(*)::int FROM system.calls'), calls);
});
