// Tests reads by key and index from the row copies of segments, with a cache that is much smaller than the table.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { countReads, SMALL_CACHES } from '../lib/archived_reads.js';
import { checkData, compact, flush } from '../lib/cold.js';
import { filesBelow, filesWith, flipBit, masterKey } from '../lib/encryption.js';
import { eventually, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';

const CANARY = 'qzvxjcanary';
const ROOMS = 40;

for (const encrypted of [false, true]) {
  test(`${encrypted ? 'encrypted' : 'plaintext'} row copies match a model, and are erased`, async (t) => {
    const random = seeded('row_copy');
    const config = { ...SMALL_CACHES, ...(encrypted && { 'encryption.master_key': masterKey('a') }) };
    const server = await Server.start({ config });
    t.after(() => server.kill());
    const segments = () => filesBelow(join(server.dataDir, 'storage')).filter((file) => file.endsWith('.parquet'));
    await server
      .root()
      .all('CREATE USER TABLE t (id INT PRIMARY KEY, room INT, body TEXT); CREATE INDEX ON t (room, id)');
    let user = await server.createUser('amy');
    const model = new Map<number, string>();
    let last = 0;

    const write = async () => {
      await user.ok(`INSERT INTO t SELECT i, i % ${ROOMS}, repeat('${CANARY}', i % 7) || i
          FROM generate_series(${last + 1}, ${last + 2500}) g(i)`);
      for (const end = last + 2500; last < end;) model.set(++last, CANARY.repeat(last % 7) + last);
      for (let i = 0; i < 20; i++) {
        const [updated, deleted] = [1 + random.int(last), 1 + random.int(last)];
        await user.all(`UPDATE t SET body = body || '!' WHERE id = ${updated}; DELETE FROM t WHERE id = ${deleted}`);
        if (model.has(updated)) model.set(updated, `${model.get(updated)}!`);
        model.delete(deleted);
      }
    };
    const compare = async () => {
      for (let i = 0; i < 15; i++) {
        const id = 1 + random.int(last);
        const room = [...model].filter(([other]) => other % ROOMS === id % ROOMS && other < id);
        assert.deepEqual(
          await user.rows(`SELECT id, body FROM t WHERE room = ${id % ROOMS} AND id < ${id} ORDER BY id DESC LIMIT 50`),
          room.reverse().slice(0, 50),
        );
        assert.deepEqual(
          await user.rows(`SELECT body FROM t WHERE id = ${id}`),
          model.has(id) ? [[model.get(id)]] : [],
        );
      }
    };

    for (let round = 0; round < 4; round++) {
      await write();
      await flush(server.root(), 'default.t');
      if (round === 2) await compact(server.root(), 'default.t');
      if (round % 2 === 0) {
        await server.kill();
        await server.start();
        user = await server.login('amy');
      }
      await compare();
    }

    // DuckDB, which is an ordinary Parquet reader, skips the copy.
    assert.deepEqual(await user.rows('SELECT count(DISTINCT body)::int FROM t'), [[model.size]]);
    await server.stop();
    if (encrypted) {
      assert.deepEqual(filesWith(server.dataDir, CANARY), []);
    } else if (!process.env.KL_IT_ENCRYPT) {
      assert.match(checkData(server.dataDir), /no problems/);

      // A read by key does not use the row groups, the first of which starts after the magic number.
      for (const file of segments()) {
        assert.match(readFileSync(file, 'latin1'), /^PAR1.*PAR1$/s);
        flipBit(file, 10);
      }
    }
    await server.start();
    user = await server.login('amy');
    const [first, body] = [...model].find(([, text]) => !text.endsWith('!'))!;
    assert.equal(await user.value(`SELECT body FROM t WHERE id = ${first}`), body);

    await server.root().ok("DROP USER 'amy' IMMEDIATELY");
    const pending = 'SELECT count(*)::int FROM system.erasures WHERE done_at IS NULL';
    await eventually(async () => assert.equal(await server.root().value(pending), 0));
    await server.stop();
    assert.deepEqual(segments(), []);
    assert.deepEqual(filesWith(server.dataDir, CANARY), []);
  });
}

test('a long walk along a key or index reads whole row groups', async (t) => {
  const server = await Server.start({ config: SMALL_CACHES });
  t.after(() => server.kill());
  const root = server.root();
  const [ROWS, SEGMENT_ROWS, SMALL_SEGMENTS] = [30_000, 10_000, 20];
  await root.all('CREATE TABLE t (id INT PRIMARY KEY, rank INT, body TEXT); CREATE INDEX ON t (rank)');
  for (let at = 0; at < ROWS; at += SEGMENT_ROWS) {
    await root.ok(`INSERT INTO t SELECT i, i * 7919 % ${ROWS}, repeat('${CANARY}', 12) || i
        FROM generate_series(${at + 1}, ${at + SEGMENT_ROWS}) g(i)`);
    await flush(root, 'default.t');
  }

  const run = (rest: string) =>
    countReads(server, () => root.rows(`SELECT id, substr(body, ${12 * CANARY.length + 1}) FROM t ${rest}`));
  const ids = Array.from({ length: ROWS }, (_, i) => i + 1);
  const byRank = ids.toSorted((a, b) => ((a * 7919) % ROWS) - ((b * 7919) % ROWS));
  const matching = ids.filter((id) => id % 5 < 3);
  const updated = new Set<number>();
  const rowsOf = (list: number[]) => list.map((id) => [id, updated.has(id) ? `${id}!` : `${id}`]);
  const compare = async (maxReads: number) => {
    assert.deepEqual((await run('ORDER BY rank LIMIT 2000')).result, rowsOf(byRank.slice(0, 2000))); // fills the cache
    for (const [rest, expected] of [
      ['LIMIT 9000 OFFSET 8000', matching.slice(8000, 17_000)],
      ['ORDER BY id DESC LIMIT 9000 OFFSET 8000', matching.toReversed().slice(8000, 17_000)],
    ] as const) {
      const { result, reads } = await run(`WHERE id % 5 < 3 ${rest}`);
      assert.deepEqual(result, rowsOf(expected));
      assert.ok(reads < maxReads, `${rest} needed ${reads} reads`);
    }
  };
  await compare(1500); // the row copies have over 4,000 blocks

  // The walks now alternate between more segments than a scan keeps, and the hot store.
  for (let i = 0; i <= SMALL_SEGMENTS; i++) {
    await root.ok(`UPDATE t SET body = body || '!' WHERE id IN (SELECT generate_series(${i + 1}, ${ROWS}, 1001))`);
    for (let id = i + 1; id <= ROWS; id += 1001) updated.add(id);
    if (i < SMALL_SEGMENTS) await flush(root, 'default.t');
  }
  await compare(Number.POSITIVE_INFINITY);
});
