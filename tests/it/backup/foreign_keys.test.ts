// Tests the foreign keys from a restored table or namespace to tables outside the restore.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { runJob } from '../lib/group_recovery.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

for (const [type, what] of [
  ['USER', 'TABLE app.messages'],
  ['SHARED', 'DATABASE app'],
]) {
  test(`RESTORE ${what} keeps the key of a ${type} table`, { singleGroup: 'exact output' }, async (t) => {
    const server = await Server.start();
    t.after(() => server.kill());
    const root = server.root();
    const backup = `'${makeStorageDir()}/backup'`;
    await root.all(`CREATE NAMESPACE app; CREATE ${type} TABLE chats (id INT PRIMARY KEY);
      CREATE ${type} TABLE app.messages (id INT PRIMARY KEY, chat INT REFERENCES default.chats ON DELETE CASCADE);
      INSERT INTO chats VALUES (1), (2); INSERT INTO app.messages VALUES (1, 1), (2, 2), (3, NULL)`);
    await runJob(root, `BACKUP DATABASE TO ${backup}`);
    const keys = () => root.rows("SELECT convalidated FROM pg_constraint WHERE contype = 'f'");
    async function restore(change = 'SELECT 1') {
      await root.all(`DROP TABLE app.messages; ${change}`);
      return String((await runJob(root, `RESTORE ${what} FROM ${backup}`)).message);
    }

    assert.doesNotMatch(await restore(), /warning/);
    await runJob(root, `RESTORE TABLE app.messages FROM ${backup} INTO default.copy`);
    assert.deepEqual(await keys(), [[true]]);
    await root.ok('DELETE FROM chats WHERE id = 1');
    assert.deepEqual(await root.rows('SELECT id FROM app.messages ORDER BY id'), [[2], [3]]);

    assert.match(await restore(), /warning: foreign key "messages_chat_fkey" of app.messages is NOT VALID: some rows/);
    assert.deepEqual(await keys(), [[false]]);
    await root.fail('INSERT INTO app.messages VALUES (4, 9)', undefined, /foreign key/);

    assert.match(await restore('DROP TABLE chats'), /warning: .* was omitted, because default.chats/);
    assert.deepEqual(await keys(), []);
  });
}
