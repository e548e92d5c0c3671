// Tests what remains of an erased user outside the tables.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server, root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  const ann = await server.createUser('ann');
  for (const by of [root, ann, root, ann]) await by.fail('SELECT missing');
  const job = await awaitJob(root, jobOf(await root.message('DROP USER ann IMMEDIATELY'))!, 60_000);
  assert.equal(job.status, 'completed');
});
after(() => server.stop());

test('system.requests keeps only the requests of other users', { singleGroup: 'server internals' }, async () => {
  const users = await root.rows("SELECT user_id FROM system.requests WHERE user_id = 'ann' OR sql = 'SELECT missing'");
  assert.deepEqual(users.flat(), ['root', 'root']);
});

test('the name requires REUSE NAME', async () => {
  const backend = await server.createUser('backend', 'service');
  await root.ok('ALTER USER backend CREATEROLE');
  for (const by of [root, backend]) {
    for (const sql of ['CREATE USER ann', 'CREATE USER IF NOT EXISTS ann']) {
      const error = await by.fail(sql, undefined, /belonged to an erased user/);
      assert.equal(error.sqlstate, '42710');
      assert.match(error.hint!, /REUSE NAME/);
    }
  }
  const wire = await Wire.connect(server, { user: 'backend' });
  await wire.rows('SET kalam.create_users = on');
  await assert.rejects(wire.rows('SET ROLE ann'), /erased user/);
  wire.close();

  await backend.all('CREATE USER ann REUSE NAME; CREATE USER IF NOT EXISTS ann; CREATE USER unused REUSE NAME');
  await root.fail('CREATE USER ann REUSE NAME', undefined, /already exists/);
});
