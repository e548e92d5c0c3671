// Tests that concurrent function calls and DO blocks neither fail nor lose updates, however they reach the server.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, beforeEach, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { scaled } from '../lib/random.js';
import { Server } from '../lib/server.js';

const CLIENTS = 8;
const ROUNDS = scaled(10);
const TOTAL = CLIENTS * ROUNDS;
let server: Server;
let root: Client, alice: Client, agent: Agent;

before(async () => {
  server = await Server.start({ config: { 'execution.max_open_transactions': CLIENTS } });
  root = server.root();
  alice = await server.createUser('alice');
  agent = await Agent.create(alice, 'assistant', "SCOPE = 'read, write, write:shared', MAX_WRITES = 900000");
  await root.all(`CREATE TABLE posts (id INT PRIMARY KEY, likes INT); CREATE POLICY everyone ON posts USING (true);
    CREATE FUNCTION increment(post INT) RETURNS INT LANGUAGE sql AS $$
      UPDATE posts SET likes = likes + 1 WHERE id = 1 RETURNING likes $$;
    CREATE FUNCTION read_then_write(post INT) RETURNS INT LANGUAGE plpgsql AS $$ DECLARE n INT; BEGIN
      SELECT likes + 1 INTO n FROM posts WHERE id = 1; UPDATE posts SET likes = n WHERE id = 1; RETURN n;
      EXCEPTION WHEN OTHERS THEN RETURN 0; END $$;
    CREATE FUNCTION opposite_order(post INT) RETURNS INT LANGUAGE sql AS $$
      UPDATE posts SET likes = likes + 1 WHERE id = 1 + post % 2;
      UPDATE posts SET likes = likes + 1 WHERE id = 2 - post % 2 RETURNING likes $$;
    CREATE FUNCTION scan_then_write(post INT) RETURNS INT LANGUAGE sql AS $$
      UPDATE posts SET likes = (SELECT max(likes) + 1 FROM posts) WHERE id = post RETURNING likes $$`);
});
beforeEach(() => root.all(`TRUNCATE posts; INSERT INTO posts SELECT g, 0 FROM generate_series(1, ${CLIENTS}) g`));
after(() => server.stop());

const likes = async () => Number(await root.value('SELECT max(likes) FROM posts'));

/** Sends requests from all clients at once, checks that each took effect exactly once, and returns their results. */
async function compete(send: (client: number) => Promise<unknown>): Promise<unknown[]> {
  const results: unknown[] = [];
  await Promise.all(
    Array.from({ length: CLIENTS }, async (_, i) => {
      for (let round = 0; round < ROUNDS; round++) {
        results.push(await send(i + 1));
      }
    }),
  );
  assert.equal(await likes(), TOTAL);
  return results;
}

for (const name of ['increment', 'read_then_write', 'opposite_order', 'scan_then_write']) {
  test(`${name} returns the value of the attempt that commits`, async () => {
    const values = await compete((i) => alice.value(`SELECT ${name}(${i})`));
    assert.equal(new Set(values).size, TOTAL);
  });

  test(`${name} in a DO block`, async () => {
    await compete((i) => (i === 1 ? root : alice).ok(`DO $$ BEGIN PERFORM ${name}(${i}); END $$`));
  });

  test(`${name} with an Idempotency-Key, by an agent, and in EXECUTE AS USER`, async () => {
    await compete(async (i) => {
      const sql = `SELECT ${name}(${i})`;
      if (i === 1) {
        await root.ok(`EXECUTE AS USER 'alice' (${sql})`);
      } else if (i <= 3) {
        await agent.write(sql);
      } else {
        const response = await alice.post('/v1/api/sql', { sql }, { 'Idempotency-Key': randomUUID() });
        assert.equal(response.status, 200, await response.text());
      }
    });
  });
}

test('a call competes with plain writes', async () => {
  await compete((i) =>
    alice.ok(i <= 2 ? 'SELECT read_then_write(1)' : 'UPDATE posts SET likes = likes + 1 WHERE id = 1'),
  );
});

test('a call waits for its row in a transaction of one request', async () => {
  await compete(() => alice.all('BEGIN; SELECT increment(1); COMMIT'));
});

test('calls do not count as open transactions', async () => {
  await Promise.all(Array.from({ length: 4 * CLIENTS }, () => alice.ok('SELECT increment(1)')));
  assert.equal(await likes(), 4 * CLIENTS);
});
