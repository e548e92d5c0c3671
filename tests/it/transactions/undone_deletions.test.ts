// Tests that a key is still unique after its deletion was rolled back. A large INSERT in between has seen it as free.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
before(async () => {
  server = await Server.start();
});
after(() => server.stop());

const rows = Array.from({ length: 40 }, (_, i) => `(${i})`).join();
const DUPLICATE = 'INSERT INTO t VALUES (1000)';

for (const removal of ['DELETE FROM t WHERE id = 1000', 'UPDATE t SET id = -1 WHERE id = 1000']) {
  const work = `${removal}; INSERT INTO t VALUES ${rows}`;
  const requests = {
    'a failed transaction': [`BEGIN; ${work}; INSERT INTO t VALUES (1); COMMIT`, DUPLICATE],
    'a savepoint': [`BEGIN ISOLATION LEVEL REPEATABLE READ; SAVEPOINT s; ${work}; ROLLBACK TO s; ${DUPLICATE}; COMMIT`],
    'an exception handler': [`DO $$ BEGIN ${work}; RAISE 'undo'; EXCEPTION WHEN OTHERS THEN ${DUPLICATE}; END $$`],
  };
  for (const [name, texts] of Object.entries(requests)) {
    test(`${name} undoes ${removal}`, async () => {
      const root = server.root();
      await root.all(`DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY); ${DUPLICATE}`);
      for (const text of texts) assert.equal((await root.sql(text)).error?.sqlstate, '23505');
      assert.deepEqual(await root.rows('SELECT id FROM t'), [[1000]]);
    });
  }
}
