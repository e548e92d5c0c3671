// Tests which errors of a subscription make a watch subscribe again, and which end it.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Auth, createClient, type Client } from '@kalamdb/client';
import { hold, replaceableFaults } from '../../tests/it/lib/faults.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';

let server: Server;
let client: Client;

before(async () => {
  server = await Server.start({ env: replaceableFaults });
  await server.root().all('CREATE SHARED TABLE notes (id INT PRIMARY KEY); INSERT INTO notes VALUES (1)');
  client = createClient({ url: server.url, auth: Auth.jwt(server.rootToken()), onError() {} });
});
after(async () => {
  await client.disconnect();
  await server.stop();
});

/** Starts a watch, and returns the statuses that it reports, with the number of rows. */
function watchStatuses(sql: string): string[] {
  const seen: string[] = [];
  client.watch(sql).subscribe(({ status, rows }) => void seen.push(`${status} ${rows.length}`));
  return seen;
}

test('a watch subscribes again after the server could not read its rows', async () => {
  const failure = await hold([server], 'live.load', '+');
  const seen = watchStatuses('SELECT id FROM notes');
  await failure.reached();
  await failure.release();
  await eventually(() => assert.equal(seen.at(-1), 'live 1'));
  assert.doesNotMatch(seen.join(), /error/);
});

test('a watch ends if its query fails on a row', async () => {
  const seen = watchStatuses('SELECT id FROM notes WHERE 1 / (id - 1) > 0');
  await eventually(() => assert.equal(seen.at(-1), 'error 0'));
});
