// Tests that reads of archived rows keep their files open and their segment records cached, and that neither outlives
// its segment.
import assert from 'node:assert/strict';
import { readdirSync, readlinkSync } from 'node:fs';
import { test } from 'node:test';
import { SMALL_CACHES } from '../lib/archived_reads.js';
import { compact, flush } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

const SEGMENT_ROWS = 1000;

/** Returns the Parquet files that the server has open. The name of a deleted one ends with "(deleted)". */
function openSegments(server: Server): string[] {
  const targets = readdirSync(`/proc/${server.pid}/fd`).map((fd) => {
    try {
      return readlinkSync(`/proc/${server.pid}/fd/${fd}`);
    } catch {
      return ''; // closed in the meantime
    }
  });
  return targets.filter((target) => target.includes('.parquet'));
}

test('a compaction and an erasure close the files that reads have opened', async (t) => {
  const server = await Server.start({ config: { ...SMALL_CACHES, 'storage.cold_cache_bytes': 0 } });
  t.after(() => server.kill());
  const root = server.root();
  await root.ok('CREATE USER TABLE t (id INT PRIMARY KEY, body TEXT)');
  const [amy, bob] = [await server.createUser('amy'), await server.createUser('bob')];
  for (const from of [0, SEGMENT_ROWS]) {
    for (const user of [amy, bob]) {
      await user.ok(`INSERT INTO t SELECT i, CURRENT_USER || ' wrote row ' || i
          FROM generate_series(${from}, ${from + SEGMENT_ROWS - 1}) g(i)`);
    }
    await flush(root, 'default.t');
  }
  const read = async (name: string, user: { value(sql: string): Promise<unknown> }, ids: number[]) => {
    for (const id of ids) {
      assert.equal(await user.value(`SELECT body FROM t WHERE id = ${id}`), `${name} wrote row ${id}`);
    }
  };
  await read('amy', amy, [1, 500, 1500]);
  await read('bob', bob, [1, 500, 1500]);
  if (!process.env.KL_IT_ENCRYPT) assert.notDeepEqual(openSegments(server), []);

  // An older snapshot still needs the row that the compaction removes, while a later read has cached the new record.
  const old = await Wire.connect(server, { user: 'amy' });
  await old.rows('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY');
  assert.equal(await old.value('SELECT body FROM "default".t WHERE id = 1'), 'amy wrote row 1');
  await amy.ok('DELETE FROM t WHERE id = 1500');
  const compacted = compact(root, 'default.t');
  const segments = "SELECT json_array_length(manifest_json -> 'segments') FROM system.manifest WHERE scope = 'amy'";
  await eventually(async () => assert.equal(await root.value(segments), 1));
  await read('amy', amy, [1, 1501]);
  assert.equal(await old.value('SELECT body FROM "default".t WHERE id = 1500'), 'amy wrote row 1500');
  await old.rows('COMMIT');
  old.close();
  await compacted;
  await read('amy', amy, [1, 500, 1999]);
  await read('bob', bob, [1, 500, 1500]);

  await root.ok("DROP USER 'amy' IMMEDIATELY");
  const pending = 'SELECT count(*)::int FROM system.erasures WHERE done_at IS NULL';
  await eventually(async () => assert.equal(await root.value(pending), 0));
  assert.deepEqual(
    openSegments(server).filter((file) => file.endsWith('(deleted)')),
    [],
  );
  await read('bob', bob, [2, 1502]);
});
