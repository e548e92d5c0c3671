// Tests that every result reports a column under the name with which it was created.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.ok('CREATE NAMESPACE n');
});
after(async () => {
  await server.stop();
});

test('a column keeps the spelling of its name', async () => {
  await root.ok(`CREATE TABLE n.m (id INT PRIMARY KEY, "userName" TEXT, PlainName INT) WITH (TYPE='USER')`);
  const names = async (sql: string) =>
    Object.keys((await root.objects(sql))[0]).filter((name) => !name.startsWith('_'));
  const all = ['id', 'userName', 'plainname'];
  assert.deepEqual(await names(`INSERT INTO n.m VALUES (1, 'a', 2) RETURNING *`), all);
  for (const sql of [
    'SELECT * FROM n.m',
    'SELECT id, "userName", PlainName FROM n.m',
    'SELECT id, username, plainname FROM n.m',
    'SELECT DISTINCT id, "userName", PlainName FROM n.m',
    'SELECT DISTINCT id, username, plainname FROM n.m',
    'SELECT x.id, y."userName", x.plainname FROM n.m x JOIN n.m y USING (id)',
    'SELECT q.* FROM (SELECT id, username, plainname FROM n.m) q ORDER BY q."userName"',
    'SELECT id, username, plainname FROM n.m GROUP BY id, "userName", plainname',
    'WITH w AS (SELECT * FROM n.m) SELECT id, username, plainname FROM w',
    "SELECT id, username, plainname FROM n.m UNION ALL SELECT 1, 'b', 3",
    `UPDATE n.m SET username = username || 'b' WHERE id = 1 RETURNING id, username, plainname`,
  ]) {
    assert.deepEqual(await names(sql), all, sql);
  }
  for (const sql of ['SELECT * FROM n.m', 'SELECT id, username, plainname FROM n.m']) {
    const copy = new Copy(root, 'c', sql);
    await copy.connect();
    await root.ok('UPDATE n.m SET plainname = plainname + 1 WHERE id = 1');
    await eventually(async () =>
      assert.deepEqual(
        [...copy.rows.values()].map((r) => r.plainname),
        [await root.value('SELECT plainname FROM n.m')],
      ),
    );
    assert.deepEqual(
      Object.keys([...copy.rows.values()][0])
        .filter((name) => !name.startsWith('_'))
        .sort(),
      [...all].sort(),
      sql,
    );
    copy.disconnect();
  }
  assert.match(JSON.stringify(await root.rows('SHOW CREATE TABLE n.m')), /\\"userName\\" TEXT/);
});

test('CREATE TABLE reports ignored options and created namespaces, and CLUSTER LIST points to the CLI', async () => {
  assert.match(
    await root.message(`CREATE TABLE n.s (id INT) WITH (TYPE='STREAM', TTL_SECONDS=10, FLUSH_POLICY='rows:10')`),
    /created successfully. Notice: FLUSH_POLICY has no effect/,
  );
  assert.equal(
    await root.message('CREATE TABLE fresh.t (id INT)'),
    "shared table fresh.t created successfully. Notice: namespace 'fresh' was created, too",
  );
  await root.ok('CREATE TABLE n.a (id SMALLINT PRIMARY KEY AUTO_INCREMENT, v INT)');
  assert.ok(BigInt((await root.rows('INSERT INTO n.a (v) VALUES (1) RETURNING id'))[0][0] as string) > 2n ** 32n);
  await root.fail(
    'CLUSTER LIST',
    undefined,
    /CLUSTER LIST is a CLI-only command\. Use \\cluster list in kalam, or query system\.cluster/,
  );
});
