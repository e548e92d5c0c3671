// Tests that a server whose store has lost files fails to start, and changes nothing.
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { LOSSES, MESSAGES } from '../lib/corruption.js';
import { digestFiles, masterKey } from '../lib/encryption.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const losses: typeof LOSSES = {
  ...LOSSES,
  'write-ahead log': {
    inflict: (store) => rmSync(join(store, readdirSync(store).findLast((name) => name.endsWith('.log'))!)),
    error: /\d+\.log: the file is missing/,
  },
  'all files': {
    inflict: (store) => {
      rmSync(store, { recursive: true });
      mkdirSync(store);
    },
    error: /CURRENT is missing/,
  },
};

for (const isEncrypted of [false, true]) {
  test(`a store with lost files is rejected and unchanged (${isEncrypted ? 'encrypted' : 'plain'})`, async (t) => {
    const server = await Server.start({ config: isEncrypted ? { 'encryption.master_key': masterKey('1') } : {} });
    t.after(() => server.kill());
    await server.root().all(MESSAGES);
    await server.restart();
    await server.root().ok("INSERT INTO chat.messages VALUES (0, 'only in the log')");
    await server.kill();
    const [store, copy] = [join(server.dataDir, 'rocksdb'), join(server.dir, 'intact')];
    cpSync(store, copy, { recursive: true });
    rmSync(`${store}.reserve`, { force: true }); // it is large, and would be hashed repeatedly

    for (const [name, { inflict, error }] of Object.entries(losses)) {
      inflict(store);
      const before = digestFiles(server.dataDir);
      for (let attempt = 0; attempt < 2; attempt++) {
        rmSync(server.logFile, { force: true });
        await assert.rejects(server.start(), error, name);
      }
      assert.deepEqual(digestFiles(server.dataDir), before, name);
      rmSync(store, { recursive: true, force: true });
      cpSync(copy, store, { recursive: true });
    }
    await server.start();
    assert.equal(await server.root().value('SELECT count(body)::int FROM chat.messages'), 9001);
  });
}
