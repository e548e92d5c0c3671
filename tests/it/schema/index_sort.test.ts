// Tests index builds that sort their entries and ingest them as files.
//
// Options: { singleGroup: 'timing' }
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { awaitJob, checkData, flush, jobOf } from '../lib/cold.js';
import { filesBelow, filesWith, masterKey } from '../lib/encryption.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { type Config, Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';

const ROWS = 12_000; // half of them are archived, and either half is enough for a sorted run
const CANARY = 'qzvxjcanary';
const random = seeded('index sort');
const insert = (from: number, to: number) =>
  `INSERT INTO t SELECT i, i, CASE WHEN i % 97 > 0 THEN '${CANARY}' || i * 7919 % 500 END
   FROM generate_series(${from}, ${to}) g(i)`;

async function start(t: TestContext, type: string, config: Config = {}) {
  const env = { KALAMDB_FAULT: '' };
  const server = await Server.start({ env, config });
  t.after(() => server.kill());
  const root = server.root();
  const staged = () => filesBelow(join(server.dataDir, 'rocksdb', 'bulk'));
  await root.all(`CREATE ${type} TABLE t (id INT PRIMARY KEY, u INT, k TEXT); ${insert(1, ROWS / 2)}`);
  await flush(root, 'public.t');
  await root.ok(insert(ROWS / 2 + 1, ROWS));

  const restart = async (faults = '') => {
    env.KALAMDB_FAULT = faults;
    if (server.alive()) await server.kill();
    await server.start();
  };

  // Changes random rows until `work` has settled. Returns the ids whose deletion was acknowledged.
  let next = 10 * ROWS;
  const duringWrites = async (work: Promise<unknown>) => {
    const deleted: number[] = [];
    let isDone = false;
    const write = async () => {
      while (!isDone) {
        const id = 1 + random.int(ROWS);
        const sql = random.pick([
          `DELETE FROM t WHERE id = ${id}`,
          `UPDATE t SET k = 'new' WHERE id = ${id}`,
          `UPDATE t SET u = ${next++} WHERE id = ${id}`,
          `BEGIN; DELETE FROM t WHERE id = ${id};
           INSERT INTO t VALUES (${-id}, ${id}, 'moved') ON CONFLICT (id) DO NOTHING; COMMIT`,
        ]);
        const reply = await root.sql(sql).catch(() => undefined); // the server may have crashed
        if (reply?.status === 'success' && sql.startsWith('DELETE')) deleted.push(id);
      }
    };
    await Promise.all([work.finally(() => (isDone = true)), ...Array.from({ length: 4 }, write)]);
    return deleted;
  };

  const assertMatches = async (column: string) => {
    const indexed = `SELECT ${column}, id FROM t ORDER BY ${column} LIMIT 1000000`;
    await eventually(async () => assert.match(String(await root.rows(`EXPLAIN ${indexed}`)), /index by_/));
    const [found, all] = [await root.rows(indexed), await root.rows(`SELECT ${column}, id FROM t`)];
    assert.deepEqual(found.map(String).sort(), all.map(String).sort());
  };

  // Unlike a query, the check also finds entries whose rows no longer exist.
  const assertIntact = async () => {
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems/i);
  };
  return { server, root, staged, restart, duringWrites, assertMatches, assertIntact };
}

describe('a sorted index build', { concurrency: true }, () => {
  for (const type of ['USER', 'SHARED']) {
    test(`matches a ${type} table that is being changed and flushed`, {
      list: longIf(type === 'SHARED'),
    }, async (t) => {
      const { root, staged, duringWrites, assertMatches, assertIntact } = await start(t, type);
      for (let round = 0; round < scaled(1); round++) {
        await root.all('DROP INDEX IF EXISTS by_k; DROP INDEX IF EXISTS by_u');
        await duringWrites(root.ok('CREATE UNIQUE INDEX by_u ON t (u)'));
        await duringWrites(Promise.all([root.ok('CREATE INDEX by_k ON t (k)'), flush(root, 'public.t')]));
        await assertMatches('u');
        await assertMatches('k');
      }
      await eventually(() => assert.deepEqual(staged(), []));
      await assertIntact();
    });
  }

  test('finds duplicates within and between runs, and reads older schema versions', async (t) => {
    const { root, staged, assertMatches } = await start(t, 'SHARED');
    for (const other of [ROWS - 1, 1]) {
      await root.ok(`UPDATE t SET u = ${other} WHERE id = ${ROWS}`);
      await root.fail('CREATE UNIQUE INDEX by_u ON t (u)', undefined, /could not create unique index/);
      await eventually(() => assert.deepEqual(staged(), []));
    }
    await root.all(`UPDATE t SET u = NULL WHERE id > ${ROWS - 3}; CREATE UNIQUE INDEX by_u ON t (u)`);
    await assertMatches('u');

    // The build decodes only the indexed columns of the segment, in which they now have other positions.
    await root.all('ALTER TABLE t DROP u; ALTER TABLE t ADD n INT DEFAULT 7; CREATE INDEX by_k ON t (k, n)');
    await assertMatches('k');
  });

  // The second run has the archived rows. Without "!", the ingestion fails, and the commit replays its operations.
  for (const fault of ['bulk.take:1!', 'bulk.take:1+', 'bulk.end:2!', 'walk.commit:2!']) {
    const list = fault === 'bulk.take:1!' ? 'test-long' : 'qualify';
    test(`survives the fault ${fault}`, { list }, async (t: TestContext) => {
      const { root, restart, duringWrites, assertMatches, assertIntact } = await start(t, 'SHARED');
      await restart(fault);
      const create = root.sql('CREATE UNIQUE INDEX by_u ON t (u)').catch(() => undefined);
      const deleted = await duringWrites(create);
      assert.equal((await create)?.status, fault.endsWith('!') ? undefined : 'success');
      await restart();
      await assertMatches('u');
      assert.deepEqual(await root.rows(`SELECT id FROM t WHERE id IN (${[0, ...deleted]})`), []);
      await assertIntact();
    });
  }

  test('encrypts its temporary files', { list: 'test-long' }, async (t) => {
    const config = { 'encryption.master_key': masterKey('a') };
    const { server, root, staged, restart, assertMatches } = await start(t, 'SHARED', config);
    await restart('walk.commit:1!');
    await assert.rejects(root.ok('CREATE INDEX by_k ON t (k)'));
    await server.wait();
    assert.equal(staged().length, 2);
    assert.deepEqual(filesWith(server.dataDir, CANARY), []);
    await restart();
    await assertMatches('k');
  });

  test('leaves nothing of a user who is erased meanwhile', { list: 'test-long' }, async (t) => {
    const { server, root, restart } = await start(t, 'USER');
    await root.ok('CREATE USER ann');
    await root.ok(`EXECUTE AS USER 'ann' (${insert(1, ROWS).replace(CANARY, 'erasedcanary')})`);
    await restart('walk.commit:1!'); // leaves the files of an unfinished run
    await assert.rejects(root.ok('CREATE INDEX by_k ON t (k)'));
    await server.wait();
    await restart();
    const [, message] = await Promise.all([
      root.ok('CREATE INDEX by_k_u ON t (k, u)'),
      root.message("DROP USER 'ann' IMMEDIATELY"),
    ]);
    await awaitJob(root, jobOf(message)!);
    await server.kill();
    assert.deepEqual(filesWith(server.dataDir, 'erasedcanary'), []);
  });

  test('needs several runs for one partition, and falls back during large transactions', {
    list: 'qualify',
  }, async (t) => {
    const { root, duringWrites, assertMatches, assertIntact } = await start(t, 'SHARED');
    await root.ok(insert(ROWS + 1, 8 * ROWS));
    await flush(root, 'public.t');
    await duringWrites(root.ok(`CREATE UNIQUE INDEX by_long ON t (rpad(u::text, 900, 'x'))`));
    await Promise.all([root.ok('CREATE INDEX by_k ON t (k)'), root.ok(`DELETE FROM t WHERE id % 4 = 0`)]);
    await assertMatches('k');
    await assertIntact();
  });
});
