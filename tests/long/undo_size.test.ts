// Checks that an agent's largest commits can be undone, even if together they exceed the size limit of a transaction.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Agent } from '../it/lib/mcp.js';
import { Server } from '../it/lib/server.js';

test('UNDO reverts the largest changes that an agent can make', async (t) => {
  const server = await Server.start({ config: { 'execution.transaction_timeout_ms': 0 } });
  t.after(() => server.stop());
  await server.root().ok("CREATE TABLE docs (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER')");
  const eve = await server.createUser('eve');
  const agent = await Agent.create(eve, 'tidy', "SCOPE = 'read, write', MAX_WRITES = NULL");
  for (const first of [1, 64]) {
    await eve.ok(`INSERT INTO docs SELECT i, repeat('x', 1 << 20) FROM generate_series(${first}, ${first + 62}) i`);
  }
  await agent.write('DELETE FROM docs WHERE id < 64');
  await agent.write('DELETE FROM docs WHERE id >= 64');
  await agent.write('INSERT INTO docs (id) SELECT i FROM generate_series(1001, 26000) i');
  assert.equal((await eve.rows("UNDO ALL BY TOKEN 'tidy'")).length, 25_126);
  assert.equal(await eve.value('SELECT count(*) FROM docs'), '126');
});
