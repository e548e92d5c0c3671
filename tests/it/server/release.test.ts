// Smoke test of the release binary. All other tests use the build with fault injection, which links the same code.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { flush } from '../lib/cold.js';
import { releaseBinary, Server } from '../lib/server.js';

test('the released server keeps rows across a crash, and ignores KALAMDB_FAULT', async () => {
  const server = await Server.start({ binary: releaseBinary, env: { KALAMDB_FAULT: 'store.commit:1!' } });
  const root = server.root();
  await root.all("CREATE NAMESPACE r; CREATE TABLE r.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
  await root.ok('INSERT INTO r.t VALUES (1)');
  await flush(root, 'r.t');
  await root.ok('INSERT INTO r.t VALUES (2)');
  await server.kill();
  await server.start();
  assert.deepEqual(await root.rows('SELECT id FROM r.t ORDER BY id'), [[1], [2]]);
  assert.equal((await fetch(`${server.url}/ui/`)).status, 200);
  await server.stop();
});

test('the test server applies KALAMDB_FAULT', async () => {
  await assert.rejects(Server.start({ env: { KALAMDB_FAULT: 'store.commit:1!' } }), /fault point store\.commit:1/);
});
