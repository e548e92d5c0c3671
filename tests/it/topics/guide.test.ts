// Runs the recipes of docs/guides/topics.md, and checks the messages that they publish.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { awaitRuns } from '../lib/cron.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const guide = readFileSync(new URL('../../../docs/guides/topics.md', import.meta.url), 'utf8');
let server: Server, root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.all("CREATE NAMESPACE cafe; CREATE USER 'alice'");
});
after(() => server.stop());

/** Returns the first SQL example after a heading. */
const recipe = (heading: string) => /```sql\n([^]*?)```/.exec(guide.split(`\n## ${heading}\n`)[1])![1];

const payloads = async (topic: string) =>
  (await root.objects(`CONSUME FROM ${topic} FROM EARLIEST`)).map((m) => JSON.parse(m.payload as string));

test('a source publishes only the updates that satisfy its condition', async () => {
  await root.all(recipe('React to a condition on a row'));
  const messages = await payloads('cafe.low_stock');
  assert.deepEqual(
    messages.map((row) => [row.item, row._old.units, row.units]),
    [['milk', 10, 3]],
  );
});

test('a scheduled job finds the due reminders in an index, and publishes each once', async () => {
  await root.all(recipe('Send reminders'));
  const [[job, command]] = await root.rows('SELECT jobid, command FROM cron.job');
  assert.match(JSON.stringify(await root.rows(`EXPLAIN ${command}`)), /reminders_sent_due_idx/);

  await root.ok(`SELECT cron.alter_job(${job}, schedule => '1 seconds')`);
  await awaitRuns(root, Number(job), 'succeeded', 2);
  const messages = await payloads('cafe.due_reminders');
  assert.deepEqual(
    messages.map((row) => [row.recipient, row.note]),
    [['alice', 'Your tea is ready']],
  );
});
