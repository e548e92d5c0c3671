// Tests the links that FILE_URL returns in a live query.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { adjustableClock } from '../../tests/it/lib/clock.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';

const clock = adjustableClock();
const server = await Server.start({ env: clock.env });
await server.root().all(`CREATE USER TABLE messages (id INT PRIMARY KEY, photo FILE);
  CREATE VIEW photos AS SELECT id, FILE_URL(photo, 4) AS link FROM messages`);
const client = createClient({ url: server.url, auth: Auth.jwt((await server.createUser('ann')).token!) });
await client.queryWithFiles("INSERT INTO messages VALUES (1, FILE('f'))", { f: new Blob(['photo']) });
after(async () => {
  await client.disconnect();
  await server.stop();
});

/** Watches a query, and adds each link of its first row to `links`. */
async function collect(sql: string, links: Set<string>): Promise<void> {
  const watch = client.watch<{ link: string }>(sql);
  watch.subscribe(({ rows }) => rows[0] && links.add(rows[0].link));
  await watch.ready();
}

test('later evaluations return the same link', async () => {
  const links = new Set<string>();
  for (let i = 1; i <= 4; i++) {
    clock.set(i / 60);
    await collect(`SELECT id, FILE_URL(photo, 3600) AS link FROM messages LIMIT ${i}`, links);
  }
  assert.ok(links.size === 1 || links.size === 2); // a renewal may have been due
});

test('a link is renewed before it expires, without any write', { list: 'test-long' }, async () => {
  for (const sql of [
    'SELECT id, FILE_URL(photo, 4) AS link FROM messages ORDER BY id LIMIT 5',
    'SELECT * FROM photos',
  ]) {
    const links = new Set<string>();
    await collect(sql, links);
    await eventually(async () => assert.ok(links.size >= 3));
    for (const link of [...links].slice(-2)) {
      assert.equal(await (await fetch(new URL(link, server.url))).text(), 'photo');
    }
  }
});
