// Tests STREAM tables WITH (SCOPE = 'SHARED'), which have one ring buffer for all users, with access controlled by
// policies.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { flush } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client, ann: Client, bob: Client, eve: Client;

const MEMBER = 'room IN (SELECT room FROM s.members WHERE user_id = CURRENT_USER() AND active)';
const COLUMNS = '(id INT PRIMARY KEY, room INT DEFAULT 1, who TEXT DEFAULT CURRENT_USER(), v TEXT)';

async function create(table: string, options = 'TTL_SECONDS = 600'): Promise<void> {
  await root.all(`CREATE TABLE s.${table} ${COLUMNS} WITH (TYPE = 'STREAM', SCOPE = 'SHARED', ${options});
    CREATE POLICY sees ON s.${table} FOR SELECT USING (${MEMBER});
    CREATE POLICY says ON s.${table} FOR INSERT WITH CHECK (who = CURRENT_USER() AND ${MEMBER});
    CREATE POLICY stops ON s.${table} FOR DELETE USING (who = CURRENT_USER())`);
}
const ids = async (client: Client, table: string) =>
  (await client.rows(`SELECT id FROM s.${table} ORDER BY id`)).flat();
async function watch(client: Client, table: string) {
  const copy = new Copy(client, 'c', `SELECT * FROM s.${table}`);
  copy.stream = true;
  await copy.connect();
  return {
    shows: (expected: number[]) =>
      eventually(() => assert.deepEqual([...copy.rows.values()].map((r) => r.id).sort(), expected)),
    end: () => copy.disconnect(),
  };
}

describe('shared streams', () => {
  before(async () => {
    server = await Server.start({ config: { 'stream.max_memory_bytes': 64 << 20 } });
    root = server.root();
    [ann, bob, eve] = await Promise.all(['ann', 'bob', 'eve'].map((id) => server.createUser(id)));
    await root.all(`CREATE TABLE s.members (user_id TEXT, room INT, active BOOLEAN DEFAULT TRUE,
        PRIMARY KEY (user_id, room));
      INSERT INTO s.members (user_id, room) VALUES ('ann', 1), ('bob', 1), ('eve', 2)`);
  });
  after(() => server.stop());

  test('users cannot access a shared stream until it has a policy, and reports its scope', async () => {
    await root.ok(`CREATE TABLE s.closed ${COLUMNS} WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 600)`);
    const bot = await server.createUser('bot', 'service'),
      live = await watch(root, 'closed');
    await bot.ok('INSERT INTO s.closed (id) VALUES (1)');
    await live.shows([1]);
    live.end();
    assert.deepEqual(await ids(root, 'closed'), [1]);
    for (const sql of [
      'SELECT * FROM s.closed',
      'INSERT INTO s.closed (id) VALUES (2)',
      'SHOW STATS FOR TABLE s.closed',
    ]) {
      await ann.fail(sql, 'PERMISSION_DENIED');
    }
    await assert.rejects(watch(ann, 'closed'), /Cannot subscribe/);
    assert.equal((await root.objects('SHOW STATS FOR TABLE s.closed'))[0].logical_rows, '1');
    await root.fail(
      "CREATE TABLE s.no (a INT) WITH (TYPE = 'USER', SCOPE = 'SHARED')",
      undefined,
      /only supported for STREAM/,
    );
    await server.restart();
    assert.match(String((await root.rows('SHOW CREATE TABLE s.closed'))[0]), /TYPE = 'STREAM', SCOPE = 'SHARED'/);
    assert.match(
      String(await root.value("SELECT options FROM system.tables WHERE table_name = 'closed'")),
      /"scope":"SHARED"/,
    );
  });

  test("members see each other's rows, but cannot replace or delete them", async () => {
    await create('here');
    const live = await watch(bob, 'here');
    await ann.ok("INSERT INTO s.here (id, v) VALUES (1, 'first')");
    await ann.ok("INSERT INTO s.here (id, v) VALUES (1, 'second')");
    await eve.ok('INSERT INTO s.here (id, room) VALUES (2, 2)');
    await eve.fail('INSERT INTO s.here (id) VALUES (3)', 'PERMISSION_DENIED', /new row violates/);
    await bob.fail('INSERT INTO s.here (id) VALUES (4), (1)', 'PERMISSION_DENIED', /the existing row with this key/);
    await bob.ok('DELETE FROM s.here WHERE id = 1');
    assert.deepEqual(await bob.rows('SELECT id, who, v FROM s.here'), [[1, 'ann', 'second']]);
    assert.deepEqual(await eve.rows('SELECT who, count(*) FROM s.here GROUP BY who'), [['eve', '1']]);
    await live.shows([1]);
    await root.ok("INSERT INTO s.members (user_id, room) VALUES ('bob', 2)");
    await live.shows([1, 2]);
    await root.ok("DELETE FROM s.members WHERE user_id = 'bob' AND room = 2");
    await live.shows([1]);
    await ann.ok('DELETE FROM s.here WHERE id = 1');
    await live.shows([]);
    live.end();
  });

  test("a user who writes too much evicts only that user's oldest rows", async () => {
    await create('few', 'TTL_SECONDS = 600, MAX_BUFFER = 2');
    await ann.ok('INSERT INTO s.few (id) VALUES (1)');
    for (let id = 2; id < 8; id++) {
      await bob.ok('INSERT INTO s.few (id) VALUES ($1)', [id]);
    }
    assert.deepEqual(await ids(ann, 'few'), [1, 6, 7]);

    await create('flood');
    await ann.ok('INSERT INTO s.flood (id) VALUES (0)');
    for (const from of [1, 701]) {
      await bob.ok(`INSERT INTO s.flood (id) SELECT i FROM generate_series(${from}, ${from + 699}) AS g(i)`);
    }
    assert.deepEqual((await ids(ann, 'flood')).slice(0, 2), [0, 401]);
    for (const id of [2001, 2002, 2003]) {
      // each user may use 1/64 of the memory, which holds two of these rows
      await bob.ok('INSERT INTO s.flood (id, v) VALUES ($1, $2)', [id, 'x'.repeat(400_000)]);
    }
    assert.deepEqual(await ids(ann, 'flood'), [0, 2002, 2003]);
  });

  test('policies read archived memberships', async () => {
    await create('later');
    await flush(root, 's.members');
    await server.restart(); // clears the cached rows of s.members, which the policy reads
    await ann.ok('INSERT INTO s.later (id) VALUES (1)');
    await eve.fail('INSERT INTO s.later (id) VALUES (2)', 'PERMISSION_DENIED', /new row violates/);
    await bob.ok('INSERT INTO s.later (id) SELECT 3');
    await bob.ok('DELETE FROM s.later WHERE id > 0');
    assert.deepEqual([await ids(bob, 'later'), await ids(eve, 'later')], [[1], []]);
  });
});
