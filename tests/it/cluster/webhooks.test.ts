// Tests that only the leader sends webhooks, and that a new leader continues where the previous one stopped.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { Receiver, soon, untilConnector, verify } from '../lib/webhooks.js';

test('deliveries continue in order after the leader steps down, and after it is killed', async (t) => {
  const receiver = await Receiver.start(t);
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop())));
  const first = await findLeader(nodes);
  const [second, third] = nodes.filter((node) => node !== first);
  const root = third!.root();
  await soon(() => root.ok('CREATE SHARED TABLE IF NOT EXISTS default.t (id INT PRIMARY KEY, n INT)'));
  const [created] = await root.objects(
    `CREATE CONNECTOR default.hook FROM TABLE default.t TO WEBHOOK '${receiver.url}' WITH (private = true)`,
  );

  let limit = 30;
  receiver.respond = () => (receiver.accepted.length < limit ? 200 : 503);
  await root.ok(`INSERT INTO default.t VALUES ${Array.from({ length: 10 }, (_, id) => `(${id}, 0)`)}`);
  await root.all('UPDATE default.t SET n = n + 1 WHERE id >= 0;'.repeat(9));
  await untilConnector(root, 'default.hook', { state: 'retrying', last_error: /503/ });
  await makeLeader(second!);
  limit = 60;
  await receiver.until(60);
  await second!.kill();
  limit = Infinity;

  await untilConnector(root, 'default.hook', { state: 'running', done: 100, lag: 0 });
  receiver.assertOrdered(10, 9);
  receiver.requests.forEach((request) => verify(created!.secret, request));
  assert.ok(receiver.accepted.length < 150, 'acknowledged messages are not sent again');
});
