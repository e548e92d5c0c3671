// Tests that conditions on user ids and addresses return the same rows of system tables as full scans do.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client, ann: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.ok("CREATE TABLE notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  for (const [i, id] of ['an', 'ann', 'anna', 'a_n', 'Bob', 'zoë'].entries()) {
    await (await server.createUser(id)).ok('INSERT INTO notes VALUES (1)');
    await root.ok(`ALTER USER '${id}' SET EMAIL 'Kim${9 - i}@x.org'`);
  }
  ann = await server.login('ann');
});
after(async () => await server.stop());

/** Runs a query with the column in place of `#`, and compares it with a form that no access path can use. */
async function compare(client: Client, sql: string, column: string, params?: unknown[]): Promise<void> {
  assert.deepEqual(
    await client.rows(sql.replaceAll('#', column), params),
    await client.rows(sql.replaceAll('#', `(${column} || '')`), params),
    sql,
  );
}

test('conditions on user_id', async () => {
  const conditions = [
    "= 'ann'",
    "= ''",
    '= NULL',
    `= '${'a'.repeat(300)}'`,
    `> '${'a'.repeat(300)}'`,
    "> 'an'",
    ">= 'ann'",
    "< 'anna'",
    "<= ''",
    "BETWEEN 'an' AND 'ann'",
    "IN ('zoë', 'an', NULL, 'none', 'an')",
    "LIKE 'an%'",
    "LIKE 'a_n'",
    "LIKE 'a\\_%'",
    "LIKE '%n'",
    "ILIKE 'b%'",
    "NOT LIKE 'a%'",
    "LIKE 'an%' AND # > 'an'",
    "= 'an' OR # > 'b'",
    "NOT IN ('ann')",
  ];
  for (const [client, table] of [
    [root, 'users'],
    [root, 'sessions'],
    [root, 'user_stats'],
    [ann, 'sessions'],
    [ann, 'user_stats'],
  ] as const) {
    const select = `SELECT user_id FROM system.${table} WHERE #`;
    for (const condition of conditions) {
      await compare(client, `${select} ${condition} ORDER BY # LIMIT 5`, 'user_id');
    }
    await compare(client, `${select} = ANY($1) ORDER BY # DESC`, 'user_id', [['ann', 'Bob', 'ann']]);
  }
  assert.deepEqual(await ann.rows("SELECT 1 FROM system.sessions WHERE user_id = 'anna'"), []);
});

test('joins, subqueries and aggregates', async () => {
  for (const sql of [
    'SELECT user_id, (SELECT count(*) FROM system.sessions s WHERE # = u.user_id) FROM system.users u ORDER BY 1',
    'SELECT user_id, (SELECT min(#) FROM system.sessions s WHERE # > u.user_id) FROM system.users u ORDER BY 1',
    'SELECT email, session_id FROM system.users u LEFT JOIN system.sessions s ON # = u.user_id ORDER BY 1, 2',
    'SELECT session_id FROM system.sessions s ORDER BY #, opened_at DESC LIMIT 6',
    "SELECT #, rank() OVER (ORDER BY #) FROM system.users s WHERE # LIKE 'a%' ORDER BY 1",
  ]) {
    await compare(root, sql, 's.user_id');
  }
});

test('the number of users and conditions on email follow changes', async () => {
  for (const change of [
    'SELECT 1',
    "ALTER USER 'an' SET EMAIL 'new@x.org'",
    "DROP USER 'anna'",
    "ALTER USER 'Bob' SET EMAIL 'kim7@x.org'",
    "DROP USER 'zoë' IMMEDIATELY",
  ]) {
    await root.ok(change);
    await eventually(async () =>
      assert.deepEqual(await root.rows('SELECT 1 FROM system.erasures WHERE done_at IS NULL'), []),
    );
    for (const condition of [
      "= 'Kim7@x.org'",
      "IN ('kim7@x.org', 'Kim7@x.org')",
      "LIKE 'Kim%'",
      "ILIKE 'kIM7%'",
      "ILIKE '\u212aim%'",
      "LIKE '%'",
      "> 'L'",
      'IS NULL',
    ]) {
      await compare(root, `SELECT user_id FROM system.users WHERE # ${condition} ORDER BY user_id`, 'email');
    }
    assert.equal(
      await root.value("SELECT metric_value FROM system.stats WHERE metric_name = 'total_users'"),
      await root.value('SELECT count(*) FROM system.users WHERE deleted_at IS NULL'),
    );
  }
});
