// Tests durable streams in a cluster: every node accepts every request, and a producer survives a leader failure.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import { CLOSE, producer, Streams } from '../lib/durable.js';
import { eventually } from '../lib/random.js';

test('a stream written on one follower can be read on the other, across a leader failure', async () => {
  const nodes = await startCluster();
  const leader = await findLeader(nodes);
  const followers = nodes.filter((node) => node !== leader);
  await leader.root().all('CREATE NAMESPACE chat; CREATE USER TABLE chat.messages (id INT PRIMARY KEY, body TEXT)');
  const ann = await leader.createUser('ann');
  const [{ secret }] = await ann.objects("CREATE TOKEN 'assistant'");
  const [writer, reader] = [new Streams(followers[0], secret as string), new Streams(followers[1], ann.token)];

  const created = await writer.create('large', 'x'.repeat(300_000));
  assert.equal(created.headers.get('content-type'), 'text/plain');
  assert.equal(created.headers.get('location'), `${followers[0].url}/v1/streams/large`);
  assert.equal((await reader.read('large')).length, 300_000);
  await writer.expect(204, 'DELETE', 'large');
  await reader.expect(404, 'HEAD', 'large');

  const end = async () => Number(await ann.value("SELECT expires_at FROM system.streams WHERE path = 'used'"));
  await writer.create('used', 'a', { 'stream-ttl': '8' });
  const first = await end();
  await eventually(async () => {
    // a read on a follower also extends the TTL
    await reader.read('used');
    assert.ok((await end()) > first);
  });

  await leader.root().ok('CREATE USER TABLE chat.docs (id INT PRIMARY KEY, content DOCUMENT)');
  await ann.ok('INSERT INTO chat.docs VALUES (1, NULL)');
  const [editor, document] = [new Streams(followers[0], ann.token), '_documents/chat.docs/content/1'];
  const offset = (await editor.fetch('POST', document, 'a')).headers.get('stream-next-offset');
  const update = reader.fetch('GET', `${document}?offset=${offset}&live=long-poll`);
  await editor.expect(204, 'PUT', `${document}?snapshot=${offset}`, 'A');
  await editor.expect(204, 'POST', document, 'b');
  assert.equal(await (await update).text(), '\0\0\0\x01b');

  const path = 'into/chat.messages/body/1';
  const words = Array.from({ length: 20 }, (_, i) => `word${i} `);
  await writer.create(path);
  let events = await reader.follow(path);
  for (const [i, word] of words.entries()) {
    const dying = i === 10 ? leader.kill() : undefined;
    await eventually(async () => {
      const response = await writer.fetch('POST', path, word, { ...producer(i), ...(i === 19 ? CLOSE : {}) });
      assert.ok(response.ok, await response.text());
    });
    assert.equal(await reader.read(path), words.slice(0, i + 1).join(''));
    if (i === 5) {
      await eventually(() => assert.equal(events.text, words.slice(0, 6).join('')));
    }
    await dying;
  }
  await events.ended;
  let text = events.text;
  if (!events.closed) {
    // the read ended early because its node had no leader for too long
    events = await reader.follow(path, events.offset);
    await events.ended;
    text += events.text;
  }
  assert.equal(text, words.join(''));

  await leader.start();
  await assertSameData(nodes);
  assert.equal(await ann.value('SELECT body FROM chat.messages'), text);
  assert.equal(await new Streams(leader, ann.token).read(path), text);
  await Promise.all(nodes.map((node) => node.stop()));
});
