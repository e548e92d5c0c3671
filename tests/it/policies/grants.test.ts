// Tests who holds a privilege after GRANT and REVOKE. rules.test.ts covers the paths that check table privileges.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { copyByDump } from '../lib/copies.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let root: Client, ann: Client;
let admin: Wire;
before(async () => {
  server = await Server.start({ config: { 'storage.durability': 'async' } });
  root = server.root();
  ann = await server.createUser('ann');
  await server.createUser('migrator', 'dba');
  admin = await Wire.connect(server, { user: 'migrator' });
});
after(() => {
  admin.close();
  return server.stop();
});

test('the grants to PUBLIC and to a role are independent, also after a dump', async (t) => {
  const objects = [
    ['SELECT ON g.t', 'SELECT * FROM g.t'],
    ['INSERT (id) ON g.t', 'INSERT INTO g.t VALUES (1)'],
    ['EXECUTE ON FUNCTION g.f', 'SELECT g.f()'],
  ];
  await root.all(
    'CREATE USER TABLE g.t (id INT); REVOKE ALL ON g.t FROM PUBLIC; CREATE FUNCTION g.f() RETURNS INT RETURN 1',
  );
  assert.match((await admin.exec('REVOKE ALL ON FUNCTION g.f FROM authenticated')).join(), /^N 00000/);
  await ann.ok('SELECT g.f()');
  await root.all(objects.map(([privilege]) => `GRANT ${privilege} TO PUBLIC, authenticated`).join(';'));
  const copy = await Server.start();
  t.after(() => copy.stop());
  await copyByDump(server, copy, ['ann']);

  for (const [each, first, second] of [
    [server, 'authenticated', 'PUBLIC'],
    [copy, 'PUBLIC', 'authenticated'],
  ] as const) {
    const user = await each.login('ann');
    for (const [privilege, use] of objects) {
      await each.root().ok(`REVOKE ${privilege} FROM ${first}`);
      await user.ok(use);
      await each.root().ok(`REVOKE ${privilege} FROM ${second}`);
      await user.fail(use, 'PERMISSION_DENIED');
    }
  }
});
