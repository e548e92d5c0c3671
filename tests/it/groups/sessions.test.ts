// Tests that a statement keeps its caller's rights and settings in another group. Ann is a service account without FOR.
// Her shard is in group 1, and everything else is in group 0.
import assert from 'node:assert/strict';
import { after, before, describe, test, type TestContext } from 'node:test';
import { type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { PASSWORD, Wire } from '../lib/wire.js';

const SCHEMA = `CREATE SHARED TABLE hidden (id INT PRIMARY KEY);
  CREATE POLICY no_rows ON hidden USING (false);
  INSERT INTO hidden VALUES (1), (2);
  CREATE SHARED TABLE posts (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '1 day');
  CREATE POLICY all_rows ON posts USING (true) WITH CHECK (true);
  INSERT INTO posts VALUES (1, 'first');
  CREATE SHARED TABLE deletions (note TEXT PRIMARY KEY);
  CREATE FUNCTION log_deletion() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
    INSERT INTO deletions VALUES (concat(current_setting('app.ticket', true), ' ', '2030-01-01 00:00Z'::timestamptz));
    RETURN NULL; END $$;
  CREATE TRIGGER log_deletion AFTER DELETE ON posts FOR EACH ROW EXECUTE FUNCTION log_deletion();
  CREATE SEQUENCE numbers START 41`;

describe('a session in another group', { concurrency: false }, () => {
  let cluster: Sharded, zero: Server, one: Server, root: Client, ann: Client;
  before(async () => {
    cluster = await startGroups([1, 1], { 'execution.row_lock_idle_ms': 120_000 });
    [[zero], [one]] = cluster.groups;
    root = zero.root();
    await root.all(SCHEMA);
    ann = await one.createUser('ann', 'service');
    await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
  });
  after(() => stopGroups(cluster));

  async function connect(t: TestContext, node: Server, user: string): Promise<Wire> {
    const wire = await Wire.connect(node, { user, password: user === 'root' ? node.rootToken() : PASSWORD });
    t.after(() => wire.close());
    return wire;
  }

  test('CREATE TABLE AS bypasses policies for a service account', async () => {
    await ann.ok('CREATE USER TABLE copied AS SELECT id FROM hidden');
    assert.deepEqual(await ann.rows('SELECT id FROM copied ORDER BY id'), [[1], [2]]);
  });

  test("a function's CREATE TABLE AS sees its SET clauses, or is rejected", async (t) => {
    const define = (target: string) =>
      root.ok(`CREATE OR REPLACE FUNCTION fill() RETURNS void LANGUAGE plpgsql SET work_mem = '1GB'
        AS $$ BEGIN CREATE ${target} AS SELECT current_setting('work_mem') AS memory; END $$`);
    for (const node of [zero, one]) {
      const wire = await connect(t, node, 'ann');
      await define("TABLE filled WITH (type = 'USER')");
      await assert.rejects(wire.rows('SELECT fill()'), /cannot both run DDL and access/);
      await define('TEMPORARY TABLE filled');
      await wire.rows('SELECT fill()');
      assert.equal(await wire.value('SELECT memory FROM filled'), '1GB');
    }
  });

  test('VALIDATE CONSTRAINT checks the rows of every group', async () => {
    await root.ok('CREATE USER TABLE replies (id INT PRIMARY KEY, parent INT)');
    await ann.ok('INSERT INTO replies VALUES (1, -1)');
    for (const [i, rule] of ['CHECK (parent > 0)', 'FOREIGN KEY (parent) REFERENCES replies'].entries()) {
      await root.ok(`ALTER TABLE replies ADD CONSTRAINT rule${i} ${rule} NOT VALID`);
      const validate = `ALTER TABLE replies VALIDATE CONSTRAINT rule${i}`;
      await assert.rejects(root.all(validate), /violate/);
      await assert.rejects(root.all(`BEGIN; ${validate}; COMMIT`), /violate/);
    }
    await ann.ok('DELETE FROM replies WHERE id = 1');
    await root.ok('ALTER TABLE replies VALIDATE CONSTRAINT rule0, VALIDATE CONSTRAINT rule1');
    assert.equal(await ann.value('SELECT count(*)::int FROM pg_constraint WHERE NOT convalidated'), 0);
  });

  test('CREATE TABLE AS records the reason of its request', async () => {
    const sql = "CREATE USER TABLE explained WITH (HISTORY = '1 day') AS SELECT 1 AS id";
    const response = await ann.post('/v1/api/sql', { sql, reason: 'monthly report' });
    assert.equal(response.status, 200, await response.text());
    assert.equal(
      await ann.value('SELECT reason FROM system.changes ORDER BY change_id DESC LIMIT 1'),
      'monthly report',
    );
  });

  test('CREATE TABLE AS sees the state of its connection', async (t) => {
    const wire = await connect(t, one, 'ann');
    const state = 'SELECT pg_backend_pid() AS pid, inet_client_addr()::text AS address, lastval() AS number';
    await wire.rows("SELECT nextval('numbers')");
    await wire.rows(`CREATE USER TABLE seen AS ${state}`);
    assert.deepEqual(await wire.rows('SELECT pid, address, number FROM seen'), await wire.rows(state));
  });

  test('SHOW MANIFEST bypasses policies for a service account', async () => {
    await root.ok('STORAGE FLUSH TABLE default.hidden');
    const tables = async (client: Client) => (await client.objects('SHOW MANIFEST')).map((row) => row.table_name);
    await eventually(async () => assert.deepEqual(await tables(root), ['hidden']));
    assert.deepEqual(await tables(ann), ['hidden']);
  });

  test("the triggers of UNDO ALL see the connection's settings", async (t) => {
    const agent = await Agent.create(ann, 'writer', "SCOPE = 'read, write, write:shared'");
    await agent.write("INSERT INTO posts VALUES (2, 'draft')");
    const wire = await connect(t, one, 'ann');
    await wire.rows("SET TIME ZONE 'Asia/Tokyo'; SET app.ticket = 'T-7'");
    await wire.rows("UNDO ALL BY TOKEN 'writer'");
    assert.deepEqual(await root.rows('SELECT note FROM deletions'), [['T-7 2030-01-01 09:00:00+09']]);
  });

  test('the settings of an HTTP request or transaction follow it', async () => {
    await root.all(`CREATE USER TABLE tickets (note TEXT); CREATE FUNCTION put(v TEXT, is_local BOOL) RETURNS TEXT
      LANGUAGE sql AS $$ SELECT set_config('app.ticket', v, is_local) $$`);
    const ticket = "current_setting('app.ticket')";
    const insert = `INSERT INTO tickets VALUES (${ticket})`;
    for (const node of [zero, one]) {
      const client = through(node, ann);
      await client.all(`SELECT put('request', false); DELETE FROM deletions WHERE note = ''; ${insert}`);

      const post = async (sql: string, transaction_id?: string) => {
        const response = await client.post('/g/0/v1/api/sql', { sql, transaction_id, keep_transaction: true });
        const reply = (await response.json()) as { error?: unknown; transaction_id?: string };
        assert.equal(reply.error, undefined, sql);
        return reply.transaction_id;
      };
      const id = await post('BEGIN');
      await post("SELECT put('kept', true); SAVEPOINT a", id);
      await post(`SELECT put('undone', true); ${insert}; ROLLBACK TO a`, id);
      await post(`${insert}; COMMIT`, id);
      assert.deepEqual((await ann.rows('DELETE FROM tickets WHERE true RETURNING note')).flat().sort(), [
        'kept',
        'request',
      ]);
    }

    await ann.all(`SELECT put('copied', false); CREATE USER TABLE ticket_copy AS SELECT ${ticket} AS note`);
    assert.equal(await ann.value('SELECT note FROM ticket_copy'), 'copied');
    await root.ok('CREATE USER TABLE marks (id INT PRIMARY KEY, note TEXT)');
    await ann.ok('INSERT INTO marks VALUES (1)');
    await root.all(`SELECT put('all', false); EXECUTE AS ALL USERS (UPDATE marks SET note = ${ticket} WHERE true)`);
    assert.equal(await ann.value('SELECT note FROM marks'), 'all');
  });

  test('lock_timeout applies to the later statements of an HTTP request', async (t) => {
    const holder = await connect(t, zero, 'root');
    await holder.rows('BEGIN; SELECT id FROM posts WHERE id = 1 FOR UPDATE');
    const { error } = await one.root().sql("SET lock_timeout = 20; UPDATE posts SET body = 'late' WHERE id = 1");
    assert.equal(error?.sqlstate, '55P03', error?.message);
  });

  test('lock_timeout applies to the shared changes of UNDO ALL', async (t) => {
    const agent = await Agent.create(ann, 'editor', "SCOPE = 'read, write, write:shared'");
    await agent.write("INSERT INTO posts VALUES (3, 'draft')");
    const holder = await connect(t, zero, 'root');
    await holder.rows('BEGIN; SELECT id FROM posts WHERE id = 3 FOR UPDATE');
    const { error } = await one.root().sql("SET lock_timeout = 20; EXECUTE AS USER 'ann' (UNDO ALL BY TOKEN 'editor')");
    assert.equal(error?.sqlstate, '55P03', error?.message);
  });
});
