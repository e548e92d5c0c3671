// Checks what the guides to sharing, quotas and history claim about their examples, as users who have logged in.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

function blocks(guide: string, kind: string): string[] {
  const page = readFileSync(new URL(`../../../docs/guides/${guide}.md`, import.meta.url), 'utf8');
  return [...page.matchAll(new RegExp(`^\`\`\`${kind}\\n([^]*?)^\`\`\``, 'gm'))].map((match) => match[1]!);
}

async function startWith(t: TestContext, guide: string, env = {}): Promise<Server> {
  const server = await Server.start({ env });
  t.after(() => server.stop());
  for (const sql of blocks(guide, 'sql')) await server.root().all(sql);
  return server;
}

const sqlstate = async (client: Client, sql: string) => (await client.sql(sql)).error?.sqlstate;

test('only a moderator deletes messages and members, and no user can become one', async (t) => {
  const server = await startWith(t, 'sharing');
  const root = server.root();
  assert.equal(Number(await root.value('SELECT count(*) FROM talk.messages')), 0);
  assert.deepEqual(await root.rows('SELECT user_id FROM talk.members ORDER BY 1'), [['alice'], ['grace']]);

  const [mia, max] = [await server.createUser('mia'), await server.createUser('max')];
  await root.ok("INSERT INTO talk.members VALUES ('mia', 2, 'moderator'), ('max', 2, 'member'), ('max', 1, 'member')");
  await max.ok("INSERT INTO talk.messages (room, body) VALUES (1, 'a'), (2, 'b')");
  await max.sql("UPDATE talk.members SET role = 'moderator' WHERE TRUE");
  await max.ok('DELETE FROM talk.messages WHERE TRUE');
  assert.equal(await sqlstate(max, "INSERT INTO talk.members VALUES ('max', 3, 'member')"), '42501');
  assert.equal(await sqlstate(max, "INSERT INTO talk.invitations VALUES ('a@example.org', 2)"), '42501');
  await mia.ok('DELETE FROM talk.messages WHERE TRUE');
  assert.deepEqual(await root.rows('SELECT body FROM talk.messages'), [['a']]);
  await mia.ok("DELETE FROM talk.members WHERE user_id = 'max'");
  assert.deepEqual(await max.rows('SELECT room::int, role FROM talk.members WHERE user_id = current_user'), [
    [1, 'member'],
  ]);
});

test('a user cannot exceed or reset the monthly quota', async (t) => {
  const server = await startWith(t, 'quotas');
  const max = await server.createUser('max');
  await server.root().ok("INSERT INTO app.plans VALUES ('max', 1)");
  const send = "INSERT INTO app.messages (body) VALUES ('a')";
  await max.ok(send);
  await max.ok('DELETE FROM app.messages WHERE TRUE');
  for (const sql of ['DELETE FROM app.usage WHERE TRUE', 'TRUNCATE app.usage', 'DELETE FROM app.plans WHERE TRUE']) {
    assert.equal(await sqlstate(max, sql), '42501', sql);
  }
  assert.equal(await sqlstate(max, send), 'P0001');
  assert.equal(await max.value('SELECT sent FROM app.usage'), 1);
  await server.root().ok("EXECUTE AS USER 'max' (UPDATE app.usage SET month = '2020-01-01' WHERE TRUE)");
  await max.ok(send);
});

test('a table with history returns to an earlier state', async (t) => {
  const clock = adjustableClock();
  const server = await startWith(t, 'history', clock.env);
  const alice = await server.createUser('alice');
  await alice.ok("INSERT INTO diary.notes VALUES (1, 'a'), (2, 'b')");
  await clock.advance({ seconds: 1 }, server); // separates the commits from the timestamp
  const time = await alice.value('SELECT now()::text');
  const restore = blocks('history', 'text')
    .find((text) => text.startsWith('BEGIN'))!
    .replace("'1 day ago'", `TIMESTAMP '${time}'`);
  const asAlice = restore.replace(/^((?:DELETE|INSERT).*);/gm, "EXECUTE AS USER 'alice' ($1);");
  for (const run of [() => alice.all(restore), () => server.root().all(asAlice)]) {
    await clock.advance({ seconds: 1 }, server); // separates the commits from the timestamp
    await alice.all(`UPDATE diary.notes SET title = 'x' WHERE id = 1; DELETE FROM diary.notes WHERE id = 2;
      INSERT INTO diary.notes VALUES (3, 'c')`);
    await run();
    assert.deepEqual(await alice.rows('SELECT id || title FROM diary.notes ORDER BY 1'), [['1a'], ['2b']]);
  }
});
