// Tests the Connectors page, and its link from the Overview page.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MockKafka } from '../../tests/it/lib/kafka.js';
import { Receiver, untilConnector, verify } from '../../tests/it/lib/webhooks.js';
import { assertAccessible, logIn, startServer, submit } from './lib/ui.js';

test('a webhook is created, reported when it stops, resumed, changed and dropped', async (t) => {
  const [server, receiver] = [await startServer(), await Receiver.start(t)];
  await server.root().all('CREATE NAMESPACE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY)');
  const { page, check } = await logIn(server, 'connectors');
  const press = (name: string) => page.getByRole('button', { name, exact: true }).click();

  await press('New webhook');
  for (const [label, value] of Object.entries({ Name: 'shop.hook', Source: 'shop.orders', URL: receiver.url })) {
    await page.getByLabel(label, { exact: true }).fill(value);
  }
  await page.getByText('Allow HTTP').click();
  await press('Create webhook');
  const secret = await page.getByText(/^whsec_/).textContent();
  await press('Done');

  receiver.respond = () => 410;
  await server.root().ok('INSERT INTO shop.orders VALUES (1)');
  await untilConnector(server.root(), 'shop.hook', { state: 'paused' });
  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: 'Overview' }).last().click();
  await page.getByRole('link', { name: 'Open connector' }).click();
  await page.getByText(/Last error: .*410/).waitFor();
  await assertAccessible(page);

  receiver.respond = () => 200;
  await press('Resume');
  await press('Resume connector');
  verify(secret, (await receiver.until(1))[0]!);

  // An edit changes only its own options.
  await submit(page, 'Edit', { 'Retry delays in seconds': '3600' });
  const options = await server.root().value('SELECT options::TEXT FROM system.connectors');
  assert.deepEqual(JSON.parse(String(options)), { private: 'true', retry_seconds: '3600' });

  await press('New secret');
  const replacement = await page.getByLabel('Secret', { exact: true }).inputValue();
  await press('Replace secret');
  await page.getByRole('dialog').waitFor({ state: 'detached' });

  // Without "Retry now", the second attempt would start in an hour.
  receiver.respond = () => 500;
  await server.root().ok('INSERT INTO shop.orders VALUES (2)');
  await untilConnector(server.root(), 'shop.hook', { state: 'retrying' });
  receiver.respond = () => 200;
  await page.keyboard.press('r');
  await submit(page, 'Retry now');
  verify(replacement, (await receiver.until(2))[1]!);

  await press('Drop');
  await press('Drop connector');
  await page.getByText('No connectors').waitFor();
  check();
});

test('a Kafka connector shows the message at which it failed, which can be skipped', async (t) => {
  const [server, kafka] = [await startServer(), await MockKafka.start()];
  t.after(() => kafka.stop());
  await kafka.call('topic_create', 't', 1, 1);
  await kafka.produce('t', [{ id: 1 }, { id: 'two' }]);
  await server.root().all(`CREATE SHARED TABLE default.t (id INT);
    CREATE CONNECTOR default.c FROM KAFKA '${kafka.address}' TO TABLE default.t WITH (topic = 't')`);
  await untilConnector(server.root(), 'default.c', { state: 'failed' });

  const { page, check } = await logIn(server, 'connectors/default.c');
  await page.getByText(/Last error: .*offset 1 of partition 0/).waitFor();
  await page.getByRole('button', { name: 'Skip', exact: true }).click();
  await page.getByRole('button', { name: 'Skip message' }).click();
  await untilConnector(server.root(), 'default.c', { state: 'running', done: 1, lag: 0 });
  check();
});
