// Tests retries that reach a new server, whose backup contains their writes but not their idempotency keys.
import assert from 'node:assert/strict';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { awaitJob, jobOf } from '../../tests/it/lib/cold.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { createItems } from './lib/native.js';

async function runJob(server: Server, sql: string): Promise<void> {
  const job = await awaitJob(server.root(), jobOf(await server.root().message(sql))!);
  assert.equal(job.status, 'completed');
}

test('a write whose response was lost with the server is not applied again', async (t) => {
  const [lost, restored] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([lost.stop(), restored.stop()]));
  const password = 'Long-Enough-7!';
  await lost.root().all(`CREATE USER ann WITH PASSWORD '${password}';
    CREATE USER TABLE notes (body TEXT, photo FILE)`);
  const bodies = async (server: Server) =>
    (await server.root().rows("EXECUTE AS USER 'ann' (SELECT body FROM notes ORDER BY body)")).flat();

  let url = lost.url;
  let fail!: (error: Error) => void;
  const failure = new Promise<never>((_, reject) => (fail = reject));
  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', async (target: string, init?: RequestInit) => {
    const response = await fetch(String(target).replace('http://database.test', url), init);
    const isCommitted = url === lost.url && response.ok && new Headers(init?.headers).has('idempotency-key');
    return isCommitted ? failure : response;
  });

  async function connect(hasQueue: boolean) {
    const client = createClient({
      url: 'http://database.test',
      auth: Auth.basic('ann', password),
      repeatWrites: true,
      logLevel: LogLevel.None,
      ...(hasQueue && { queue: createQueue(), storage: await openAsyncStorage(createItems(new Map())) }),
    });
    t.after(() => client.disconnect());
    return client;
  }
  const [direct, queued, uploading] = [await connect(false), await connect(true), await connect(true)];
  const uncertain = [
    direct.insert('notes', { body: 'direct' }),
    direct.transaction((tx) => tx.insert('notes', { body: 'transaction' })),
    queued.insert('notes', { body: 'queued' }),
    uploading.insert('notes', { body: 'upload', photo: new Blob(['abc']) }),
  ].map((writing) => writing.catch(({ code }) => code));
  const unattempted = queued.insert('notes', { body: 'waiting' });
  const committed = ['direct', 'queued', 'transaction', 'upload'];
  await eventually(async () => assert.deepEqual(await bodies(lost), committed));

  const backup = `${makeTempDir()}/backup`;
  await runJob(lost, `BACKUP DATABASE TO '${backup}'`);
  await runJob(restored, `RESTORE DATABASE FROM '${backup}'`);
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 1000); // a key's age is sent once it reaches a second
  url = restored.url;
  fail(new TypeError('Network request failed'));

  assert.deepEqual(await Promise.all(uncertain), Array(4).fill('OUTCOME_UNKNOWN'));
  await unattempted;
  assert.deepEqual(await bodies(restored), [...committed, 'waiting']);
});
