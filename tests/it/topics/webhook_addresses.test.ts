// Tests the guard that keeps webhooks from private and link-local addresses. The file runs in a network namespace that
// has only a loopback interface, so that a defect in the guard cannot send a request to a real host.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { networkInterfaces } from 'node:os';
import { enterNamespaces, lacksNamespaces } from '../lib/network.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Receiver, untilConnector } from '../lib/webhooks.js';

const skip = lacksNamespaces();
if (!skip) {
  enterNamespaces();
  execFileSync('ip', ['link', 'set', 'lo', 'up']);
}

test('private and link-local addresses are rejected', { skip }, async (t) => {
  assert.deepEqual(Object.keys(networkInterfaces()), ['lo']);
  const [server, receiver] = [await Server.start(), await Receiver.start(t)];
  t.after(() => server.stop());
  const root = server.root();
  await root.all('CREATE NAMESPACE w; CREATE USER TABLE w.t (id INT PRIMARY KEY, n INT)');
  const create = (host: string, isPrivate = false) =>
    `CREATE CONNECTOR w.c FROM TABLE w.t TO WEBHOOK 'https://${host}/' WITH (private = ${isPrivate})`;
  for (const host of [
    '127.0.0.1',
    '2130706433',
    '0x7f.1',
    'localhost',
    '0.0.0.0',
    '10.0.0.1',
    '172.31.0.1',
    '[::]',
    '192.168.0.1',
    '100.127.0.1',
    '224.0.0.1',
    '[::1]',
    '[fd00::1]',
    '[ff02::1]',
    '[::ffff:10.0.0.1]',
    '[64:ff9b::7f00:1]',
    '[2002:c0a8:1::]',
  ]) {
    await root.fail(create(host), undefined, /private address/);
  }
  for (const host of ['169.254.169.254', '[fe80::1]', '[::ffff:a9fe:a9fe]', '[2002:a9fe:1::]', '[fd00:ec2::254]']) {
    await root.fail(create(host, true), undefined, /link-local address/);
  }
  for (const host of ['172.32.0.1', '100.128.0.1', '[2600::1]', '[64:ff9b::808:808]']) {
    await root.all(`${create(host)}; DROP CONNECTOR w.c`);
  }
  // libcurl resolves this name to the loopback address, which is detected only when a socket is opened.
  await root.all(`${create(`a.localhost:${new URL(receiver.url).port}`)}; INSERT INTO w.t VALUES (1, 0)`);
  await untilConnector(root, 'w.c', { state: 'retrying', last_error: /private address/ });
});
