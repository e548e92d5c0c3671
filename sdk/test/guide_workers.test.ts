// Runs the workers of the guides about private copies and push notifications.
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { Auth, createClient } from '@kalamdb/client';
import { addGroup, stopGroups } from '../../tests/it/lib/groups.js';
import type { Client } from '../../tests/it/lib/http.js';
import { startEightShards } from '../../tests/it/lib/moves.js';
import { freePort, listen } from '../../tests/it/lib/ports.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { blocks } from './lib/documents.js';
import { startWorker } from './lib/guide_worker.js';

const COPIES = 'examples/scale-chat/README.md#give-each-member-a-private-copy';
const PUSH = 'docs/guides/push-notifications.md';

const untilAcknowledged = (root: Client) =>
  eventually(async () => assert.equal(await root.value('SELECT sum(lag + in_flight) FROM system.topic_groups'), '0'));

test('only members send and receive private copies and their attachments', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  const [ada, ben, eve] = await Promise.all(['ada', 'ben', 'eve', 'gone'].map((name) => server.createUser(name)));
  await root.all(
    `${blocks(COPIES, 'sql')} INSERT INTO mail.members VALUES (1, 'ada'), (1, 'ben'), (1, 'gone'); DROP USER 'gone'`,
  );
  const upload = "INSERT INTO mail.attachments (room, file) VALUES (1, FILE('f')) RETURNING id";
  const client = createClient({ url: server.url, auth: Auth.jwt(ada.token) });
  const { results } = await client.queryWithFiles(upload, { f: new File(['plan'], 'plan.txt') });
  await ada.ok("INSERT INTO mail.outbox (room, body, attachment) VALUES (1, 'Hello', $1)", results[0].rows![0]);
  await eve.ok("INSERT INTO mail.outbox (room, body) VALUES (1, 'Spam')");

  t.after(await startWorker(COPIES, server));
  await untilAcknowledged(root);
  assert.deepEqual(await ben.rows('SELECT sender, body FROM mail.messages'), [['ada', 'Hello']]);
  const link = await ben.value(
    'SELECT FILE_URL(file, 60) FROM mail.attachments WHERE id IN (SELECT attachment FROM mail.messages)',
  );
  assert.equal(await (await fetch(server.url + link)).text(), 'plan');
  assert.deepEqual(await eve.rows('SELECT room FROM mail.messages UNION SELECT room FROM mail.attachments'), []);
});

test('private copies arrive exactly once on two groups while the worker is killed', {
  list: 'test-long',
}, async (t) => {
  const cluster = await startEightShards();
  t.after(() => stopGroups(cluster));
  await addGroup(cluster);
  const [node] = cluster.groups[0];
  const root = node.root();
  for (const shard of [2, 3, 4, 5]) await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  const members = await Promise.all(Array.from({ length: 12 }, (_, i) => node.createUser(`u${i}`)));
  const groups =
    "SELECT count(DISTINCT group_id) FROM system.users JOIN system.shards USING (shard_id) WHERE user_id LIKE 'u%'";
  await eventually(async () => assert.equal(await root.value(groups), '2'));
  await root.all(`${blocks(COPIES, 'sql')} ALTER TOPIC mail.sent SET (visibility_timeout_seconds = 1);
    INSERT INTO mail.members SELECT 1, 'u' || i FROM generate_series(0, 11) i`);
  const counts = () =>
    Promise.all(members.map(async (m) => Number(await m.value('SELECT count(*) FROM mail.messages'))));

  // A kill counts if it has left a message with only some of its copies.
  const sent: string[] = [];
  for (let interruptions = 0, round = 0; interruptions < 3; round++) {
    assert.ok(round < 20, 'the kills must interrupt the worker');
    for (const member of members) {
      const bodies = Array.from({ length: 10 }, (_, i) => String(sent.length + i));
      await member.ok('INSERT INTO mail.outbox (room, body) SELECT 1, unnest($1::text[])', [bodies]);
      sent.push(...bodies);
    }
    const [before] = await counts();
    const kill = await startWorker(COPIES, node);
    await eventually(async () => assert.ok((await counts())[0] > before)).finally(kill);
    interruptions += Number(new Set(await counts()).size > 1);
  }

  t.after(await startWorker(COPIES, node));
  await untilAcknowledged(root);
  for (const member of members) {
    assert.deepEqual((await member.rows('SELECT body FROM mail.messages ORDER BY body::int')).flat(), sent);
  }
});

test("a push notification reaches only its user's devices, and is retried", async (t) => {
  const delivered: string[] = [];
  let requests = 0;
  const service = createServer(async (request, response) => {
    const { to, body } = (await json(request)) as { to: string; body: string };
    if (requests++ === 0) return response.writeHead(503).end();
    if (to === 'bad') return response.writeHead(400).end('{}');
    if (to !== 'old') delivered.push(`${to}: ${body}`);
    const data = to === 'old' ? { status: 'error', details: { error: 'DeviceNotRegistered' } } : { status: 'ok' };
    response.end(JSON.stringify({ data }));
  });
  const port = await listen(service.unref(), await freePort());
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().all(blocks(PUSH, 'sql'));
  const [ada, ben, gone] = await Promise.all(['ada', 'ben', 'gone'].map((name) => server.createUser(name)));
  await gone.ok("INSERT INTO app.messages (body) VALUES ('Bye')");
  await server.root().ok("DROP USER 'gone'");
  await ben.ok("INSERT INTO app.devices VALUES ('tablet')");
  await ada.all(
    "INSERT INTO app.devices VALUES ('bad'), ('old'), ('phone'); INSERT INTO app.messages (body) VALUES ('Hello')",
  );

  t.after(await startWorker(PUSH, server, (code) => code.replace('https://exp.host', `http://127.0.0.1:${port}`)));
  await untilAcknowledged(server.root());
  assert.deepEqual(delivered, ['phone: Hello']);
  assert.deepEqual(await ada.rows('SELECT token FROM app.devices'), [['bad'], ['phone']]);
});
