// Tests writes to STREAM tables, which cannot be rolled back, on a standalone server whose commits fail.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

const MEMBER = 'room IN (SELECT room FROM members WHERE who = CURRENT_USER())';

let server: Server;
let root: Client, eve: Client;

before(async () => {
  server = await Server.start({ env: { KALAMDB_FAULT: 'store.commit:80+' } });
  root = server.root();
  eve = await server.createUser('eve');
  await root.all(`CREATE TABLE members (who TEXT, room INT, PRIMARY KEY (who, room));
    INSERT INTO members VALUES ('eve', 0);
    CREATE STREAM TABLE typing (room INT) WITH (SCOPE = 'SHARED', TTL_SECONDS = 600);
    CREATE POLICY member ON typing USING (${MEMBER});
    CREATE STREAM TABLE events (n INT) WITH (TTL_SECONDS = 600);
    CREATE TOPIC default.log;
    ALTER TOPIC default.log ADD SOURCE events ON INSERT WHERE n > 0;
    ALTER TOPIC default.log ADD SOURCE events ON DELETE`);
  for (let i = 0; !(await root.sql(`INSERT INTO members VALUES ('ann', ${i})`)).error; i++) {
    assert.ok(i < 80);
  }
});
after(() => server.kill());

test('the policies of a STREAM write ignore the uncommitted rows of its batch', async () => {
  await root.ok('INSERT INTO typing VALUES (1)');
  const grant = `INSERT INTO members VALUES ${Array.from({ length: 100 }, (_, i) => `('eve', ${i + 1})`)}`;
  const race = () => [
    root.fail5xx(grant, /./),
    eve.fail('INSERT INTO typing VALUES (2)', 'PERMISSION_DENIED'),
    eve.ok('DELETE FROM typing WHERE room = 1'),
  ];
  for (let round = 0; round < 10; round++) {
    await Promise.all(Array.from({ length: 8 }, race).flat());
  }
  await eve.ok('INSERT INTO typing VALUES (0)');
  assert.deepEqual(await root.rows('SELECT room FROM typing ORDER BY room'), [[0], [1]]);
});

test('a STREAM write reports the loss of its topic messages', async () => {
  await root.ok('INSERT INTO events VALUES (0)');
  await root.ok('DELETE FROM events WHERE n = 9');
  for (const sql of [
    'INSERT INTO events VALUES (1)',
    'INSERT INTO events SELECT 2',
    'DELETE FROM events WHERE n = 0',
  ]) {
    assert.equal((await root.sql(sql)).error?.code, 'COMMIT_UNKNOWN', sql);
  }
  assert.deepEqual(await root.rows('SELECT n FROM events ORDER BY n'), [[1], [2]]);
});
