// Checks that service accounts that are bound with FOR, and statements under EXECUTE AS USER, cannot bypass policies.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Copy } from '../lib/copy.js';
import { download, reference, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client, acme: Client, unbound: Client;

const MEMBER = 'room IN (SELECT room FROM b.members WHERE user_id = CURRENT_USER())';
const ALL = 'SELECT id FROM b.posts ORDER BY id';
const seen = async (client: Client, sql = ALL) => (await client.rows(sql)).flat();

describe('service accounts and policies', () => {
  before(async () => {
    server = await Server.start();
    root = server.root();
    unbound = await server.createUser('free', 'service');
    await server.createUser('acme', 'service');
    await root.all(`ALTER USER 'acme' FOR 'acme-%';
      CREATE TABLE b.members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
      INSERT INTO b.members VALUES ('acme', 1);
      CREATE TABLE b.posts (id INT PRIMARY KEY, room INT, body TEXT, photo FILE);
      INSERT INTO b.posts VALUES (1, 1, 'open', NULL), (2, 2, 'canary', NULL);
      CREATE INDEX by_room ON b.posts (room);
      CREATE POLICY members ON b.posts TO authenticated USING (${MEMBER});
      CREATE TABLE b.disabled (id INT) WITH (ACCESS_LEVEL = 'PUBLIC');
      ALTER TABLE b.disabled DISABLE ROW LEVEL SECURITY;
      CREATE TABLE b.plain (id INT);
      CREATE TOPIC b.dead; CREATE TOPIC b.other; CREATE TOPIC b.feed WITH (max_deliveries = 1, dead_letter = 'b.dead');
      ALTER TOPIC b.feed ADD SOURCE b.posts ON INSERT`);
    acme = await server.login('acme');
  });
  after(() => server.stop());

  test('bound and unbound accounts get different plans for the same statement', async () => {
    for (let i = 0; i < 8; i++) {
      // repeat, so that the requests reach every event loop
      assert.deepEqual([await seen(unbound), await seen(acme)], [[1, 2], [1]]);
    }
    const role = "SELECT auth.role(), auth.jwt() ->> 'role'";
    assert.deepEqual(
      [await seen(unbound, role), await seen(acme, role)],
      [
        ['service_role', 'service_role'],
        ['authenticated', 'authenticated'],
      ],
    );
    assert.deepEqual(await seen(root, `EXECUTE AS USER 'free' (${ALL})`), []);
    assert.deepEqual(await seen(unbound, `EXECUTE AS USER 'free' (${ALL})`), []);
    await acme.fail('INSERT INTO b.posts (id, room) VALUES (3, 2)', 'PERMISSION_DENIED', /violates/);
  });

  test('policies also apply with password authentication', async () => {
    for (const [user, rows] of [
      ['free', [[1], [2]]],
      ['acme', [[1]]],
    ] as const) {
      const reply = await acme.post(
        '/v1/api/sql',
        { sql: ALL },
        { authorization: `Basic ${btoa(`${user}:Long-Enough-7!`)}` },
      );
      assert.deepEqual(((await reply.json()) as { results: { rows: unknown }[] }).results[0].rows, rows);
    }
  });

  test('policies apply to live queries and downloads', async () => {
    const queries = ['SELECT id FROM b.posts', 'SELECT id, count(*) FROM b.posts GROUP BY id'];
    const copies = [unbound, acme].flatMap((client) => queries.map((sql) => new Copy(client, 'c', sql, 'auto')));
    await Promise.all(copies.map((c) => c.connect()));
    await uploadOk(unbound, "INSERT INTO b.posts VALUES (4, 2, NULL, FILE('p')), (5, 1, NULL, NULL)", { p: 'canary' });
    await eventually(() =>
      assert.deepEqual(
        copies.map((c) =>
          [...c.rows.values()]
            .map((r) => r.id)
            .sort()
            .join(),
        ),
        ['1,2,4,5', '1,2,4,5', '1,5', '1,5'],
      ),
    );
    copies.forEach((c) => c.disconnect());
    const ref = await reference(unbound, 'SELECT photo FROM b.posts WHERE id = 4');
    for (const [client, status] of [
      [unbound, 200],
      [acme, 404],
    ] as const) {
      const link = await client.value('SELECT FILE_URL($1::FILE, 60)', [JSON.stringify(ref)]);
      assert.equal(
        (await download(client, server.url, 'b.posts', { sub: ref.sub, at: storedName(ref) })).status,
        status,
      );
      assert.equal((await fetch(new URL(String(link), server.url))).status, status);
    }
  });

  test('a bound account cannot run statements that would bypass policies', async () => {
    for (const sql of [
      'ALTER TABLE b.posts MODIFY COLUMN body INT',
      "ALTER TABLE b.posts ADD CHECK (body <> 'canary')",
      'ALTER TABLE b.posts DISABLE ROW LEVEL SECURITY',
      "ALTER TABLE b.posts SET (OWNER_COLUMN = 'body')",
      'CREATE UNIQUE INDEX ON b.posts (room)',
      'DROP INDEX b.by_room',
      'CREATE POLICY mine ON b.posts USING (TRUE)',
      'TRUNCATE b.posts',
      'SHOW STATS FOR TABLE b.posts',
      'SELECT * FROM system.manifest',
      "INSERT INTO b.members VALUES ('acme', 2)",
      'DELETE FROM b.members WHERE TRUE',
      'TRUNCATE b.members',
      'ALTER TABLE b.members ADD COLUMN more INT',
      'SELECT * FROM b.plain',
      'INSERT INTO b.plain VALUES (1)',
      'SELECT * FROM b.disabled',
      'INSERT INTO b.disabled VALUES (1)',
      'CONSUME FROM b.feed FROM EARLIEST',
      "CONSUME FROM b.dead GROUP 'acme'",
      'ALTER TABLE b.plain ADD COLUMN more INT',
    ]) {
      await acme.fail(sql, 'PERMISSION_DENIED');
    }
    await acme.ok(`CONSUME FROM b.other GROUP 'acme'`);
    assert.equal((await unbound.rows('CONSUME FROM b.feed FROM EARLIEST')).length, 2);
  });

  test("a policy lets a bound account write memberships, and FOR '%' unbinds the account", async () => {
    await root.ok("CREATE POLICY tenants ON b.members FOR INSERT WITH CHECK (user_id LIKE CURRENT_USER() || '-%')");
    await acme.ok("INSERT INTO b.members VALUES ('acme-ann', 1)");
    await root.ok("ALTER USER 'acme' FOR '%'");
    assert.deepEqual(await seen(await server.login('acme')), [1, 2, 4, 5]);
  });
});
