// Tests keys and index entries of the maximum size in every place that stores a copy of them.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { compact, flush } from '../lib/cold.js';
import { runJob } from '../lib/jobs.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { test } from '../lib/test.js';

for (const type of ['USER', 'SHARED']) {
  test(`a ${type} table finds long keys when they are hot, cached, archived and restored`, async () => {
    await using server = await Server.start();
    const root = server.root();
    const long = (n: number) => `${'k'.repeat(2804)}${n}`;
    await root.all(`CREATE ${type} TABLE l.t (id TEXT PRIMARY KEY, a TEXT, b TEXT UNIQUE, n INT)
        WITH (HISTORY = '1 day');
      CREATE INDEX ON l.t (a); CREATE ${type} TABLE l.child (parent TEXT REFERENCES l.t ON DELETE CASCADE)`);
    const insert = (n: number) => root.ok('INSERT INTO l.t VALUES ($1, $1, $1, $2)', [long(n), n]);
    async function assertFound(...numbers: number[]) {
      for (let round = 0; round < 3; round++) {
        for (const column of ['id', 'a', 'b']) {
          assert.deepEqual(await root.rows(`SELECT n FROM l.t WHERE ${column} = $1`, [long(numbers[0])]), [
            [numbers[0]],
          ]);
          const sorted = await root.rows(`SELECT n FROM l.t WHERE ${column} > $1 ORDER BY ${column}`, [long(0)]);
          assert.deepEqual(sorted.flat(), numbers);
        }
        await settle(server); // loads the partition cache
      }
    }

    for (const n of [1, 2, 3]) await insert(n);
    await assertFound(1, 2, 3);
    await flush(root, 'l.t');
    await assertFound(1, 2, 3);
    await insert(4);
    await root.ok('INSERT INTO l.child VALUES ($1)', [long(1)]);
    const { change_id } = (await root.sql('DELETE FROM l.t WHERE id = $1', [long(2)])) as { change_id?: string };
    await assertFound(1, 3, 4);
    await root.ok(`UNDO ${change_id}`);
    await root.all('BEGIN; SELECT FROM l.t FOR UPDATE; DELETE FROM l.t WHERE n = 1; COMMIT');
    await flush(root, 'l.t');
    await compact(root, 'l.t');
    const backup = join(server.dir, 'backup');
    await runJob(root, `BACKUP DATABASE TO '${backup}'`);
    await runJob(root, `RESTORE DATABASE FROM '${backup}'`);
    await server.restart();
    await assertFound(2, 3, 4);
    assert.deepEqual(await root.rows('SELECT * FROM l.child'), []);
  });
}
