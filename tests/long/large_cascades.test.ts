// Tests that the processor time for deleting a conversation grows linearly with its messages, replies and reactions.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { flushAll } from '../it/lib/cold.js';
import { Server } from '../it/lib/server.js';

const BATCH = 10_000;

/** Returns the server's processor time in milliseconds for deleting a conversation of n messages. */
async function deletionMs(n: number, replyAction: string, isArchived: boolean): Promise<number> {
  const server = await Server.start({ config: { 'execution.statement_timeout_ms': 120_000 } });
  try {
    const root = server.root();
    await root.all(`CREATE NAMESPACE app; CREATE TABLE app.chats (id INT PRIMARY KEY); INSERT INTO app.chats VALUES (1);
      CREATE TABLE app.messages (id INT PRIMARY KEY, chat INT REFERENCES app.chats ON DELETE CASCADE,
        parent INT REFERENCES app.messages ON DELETE ${replyAction}, body TEXT);
      CREATE TABLE app.reactions (message INT REFERENCES app.messages ON DELETE CASCADE, emoji TEXT,
        PRIMARY KEY (message, emoji));
      CREATE INDEX ON app.messages (chat); CREATE INDEX ON app.messages (parent)`);
    for (let first = 1; first <= n; first += BATCH) {
      const ids = `generate_series(${first}, ${first + BATCH - 1}) i`;
      await root.all(`INSERT INTO app.messages SELECT i, 1, nullif(i - 1, 0), md5(i::TEXT) FROM ${ids};
        INSERT INTO app.reactions SELECT i, 'like' FROM ${ids}`);
    }
    if (isArchived) {
      await flushAll(root, ['app.messages', 'app.reactions'], 120_000);
    }

    const before = server.cpuMs();
    await root.ok('DELETE FROM app.chats WHERE id = 1');
    const ms = server.cpuMs() - before;
    assert.deepEqual(await root.rows('SELECT id FROM app.messages UNION ALL SELECT message FROM app.reactions'), []);
    return ms;
  } finally {
    await server.stop();
  }
}

for (const tier of ['hot', 'archived']) {
  for (const action of ['CASCADE', 'SET NULL']) {
    test(`ten times the ${tier} messages cost at most 15 times as much, with ${action} for replies`, async (t) => {
      const measure = (n: number) => deletionMs(n, action, tier === 'archived');
      const small = ((await measure(10_000)) + (await measure(10_000)) + (await measure(10_000))) / 3;
      const large = await measure(100_000);
      const report = `${Math.round(small)} ms for 10,000 messages, and ${Math.round(large)} ms for 100,000`;
      t.diagnostic(report);
      assert.ok(large <= 15 * small, report);
    });
  }
}
