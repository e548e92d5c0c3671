// Tests that a policy keeps referring to the objects that its names denoted when it was created.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { copyByDump } from '../lib/copies.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

/** Returns DDL for a table, a function and a type. Each admits only the row `id`. */
const objects = (schema: string, id: number) => `
  CREATE TABLE ${schema}.chats (id INT); INSERT INTO ${schema}.chats VALUES (${id});
  CREATE FUNCTION ${schema}.chosen() RETURNS INT RETURN ${id}; CREATE TYPE ${schema}.kind AS ENUM ('k${id}');`;
const condition = (id: number) =>
  `id IN (SELECT chats.id FROM"chats") AND CURRENT_USER() <> '' AND id = chosen()
    AND kind 'k${id}' = ANY ('{k${id}}'::kind[])`;

test("a policy uses the search path of its creation, and then its table's namespace", async (t) => {
  const [server, copy] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([server.stop(), copy.stop()]));
  await Promise.all([server.createUser('ann'), server.createUser('migrator', 'dba')]);
  const admin = await Wire.connect(server, { user: 'migrator' });
  t.after(() => admin.close());

  const tables = ['media.a', 'media.b', 'media.c', 'media.d'];
  await admin.rows(`CREATE NAMESPACE media; CREATE SCHEMA other; ${objects('media', 1)} ${objects('other', 2)}
    ${tables.map((name) => `CREATE TABLE ${name} (id INT); INSERT INTO ${name} VALUES (1), (2), (3);`).join('')}
    CREATE POLICY p ON media.a USING (${condition(1)})`);
  await admin.rows(`SET search_path = public, other; CREATE POLICY p ON media.b USING (${condition(2)});
    ${objects('public', 3)} CREATE POLICY p ON media.c USING (${condition(3)});
    ALTER POLICY p ON media.b WITH CHECK (${condition(3)});
    CREATE FUNCTION may(n INT) RETURNS BOOL STABLE LANGUAGE sql AS 'SELECT n IN (SELECT id FROM chats)';
    CREATE POLICY p ON media.d USING (may(id))`);
  await copyByDump(server, copy, ['ann']);

  for (const each of [server, copy]) {
    const ann = await each.login('ann');
    assert.equal(
      (await ann.rows(`SELECT concat(a.id, b.id, c.id, d.id) FROM ${tables}`, [], 'media')).join(' '),
      '1233',
    );
    await ann.ok('INSERT INTO media.b VALUES (3)');
    await ann.fail('INSERT INTO media.b VALUES (2)', 'PERMISSION_DENIED');
  }
});
