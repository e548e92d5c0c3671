// Tests broadcasts and presence through supabase-js, on one server and between the nodes of a cluster.
import assert from 'node:assert/strict';
import type { RealtimeChannelOptions, SupabaseClient } from '@supabase/supabase-js';
import { eventually } from '../lib/random.js';
import { becomes, disconnect, join, openSocket } from '../lib/realtime.js';
import type { Server } from '../lib/server.js';
import { connect, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { deployments } from '../lib/supabase_auth.js';
import { test } from '../lib/test.js';

async function enter(client: SupabaseClient, config: RealtimeChannelOptions['config'] = {}, name = 'room') {
  const received: unknown[] = [];
  const left: string[] = [];
  const channel = client
    .channel(name, { config })
    .on('broadcast', { event: 'typing' }, ({ payload }) => received.push(payload.n))
    .on('presence', { event: 'leave' }, ({ key }) => left.push(key));
  await join(channel);
  const timeout = config.broadcast?.ack ? undefined : 1; // without a response, the client's timer would delay the exit
  const send = (n: unknown) => channel.send({ type: 'broadcast', event: 'typing', payload: { n } }, { timeout });
  const online = () =>
    Object.entries(channel.presenceState<{ at: string }>())
      .flatMap(([key, all]) => all.map(({ at }) => `${key} ${at}`))
      .sort();
  return { channel, received, left, send, online };
}

/** Runs `body` with clients for two users and for the secret key. The second user connects to the last node. */
async function deploy(name: string, body: (clients: SupabaseClient[], nodes: Server[]) => Promise<void>) {
  const nodes = await deployments[name](supabaseConfig);
  const [first, last] = [nodes[0], nodes.at(-1)!];
  await eventually(() => first.root().ok('SELECT * FROM dba.realtime_presences'));
  const clients = [
    connect(first, publishableKey, (await first.createUser('ada')).token),
    connect(last, publishableKey, (await first.createUser('ben')).token),
    connect(first, secretKey),
  ];
  try {
    await body(clients, nodes);
  } finally {
    await disconnect(clients);
    await Promise.all(nodes.map((node) => node.stop()));
  }
}

for (const name of Object.keys(deployments)) {
  test(
    `broadcasts and presences reach the channels of their topic: ${name}`,
    name === 'one server' ? {} : { list: 'test-long' },
    () =>
      deploy(name, async (clients, [node]) => {
        const ada = await enter(clients[0], { broadcast: { ack: true }, presence: { key: 'ada' } });
        assert.equal(await ada.channel.track({ at: 'home' }), 'ok');
        assert.equal(await ada.send('too early'), 'ok');
        const ben = await enter(clients[1], { broadcast: { self: true } });
        const other = await enter(clients[1], {}, "other's");
        await becomes(ben.online, ['ada home']);

        const numbers = Array.from({ length: 50 }, (_, i) => i);
        await Promise.all(numbers.map(ada.send));
        await ben.send('é\0');
        await becomes(() => [ada.received, ben.received], [['é\0'], [...numbers, 'é\0']]);
        const http = clients[2].channel("other's");
        await http.httpSend('typing', { n: 1 });
        assert.equal(await http.send({ type: 'broadcast', event: 'typing', payload: { n: 2 } }), 'ok');
        await becomes(() => other.received, [1, 2]);

        const phone = await openSocket(node, `apikey=${secretKey}`);
        await phone.find('ref', phone.send('phx_join', { config: { presence: { key: 'eve' } } }));
        const state = await phone.find('event', 'presence_state');
        await ada.channel.untrack();
        assert.deepEqual(await phone.find('event', 'presence_diff'), { joins: {}, leaves: state });
        phone.send('presence', { event: 'track', payload: { at: 'phone' } });
        await becomes(ben.online, ['eve phone']);
        phone.ws.terminate();
        await becomes(ben.online, []);

        // supabase-js 2.109 loses the reference of a presence when its key joins again, so this checks the frames.
        await ada.channel.track({ at: 'home' });
        await becomes(ada.online, ['ada home']);
        const tablet = await openSocket(node, `apikey=${secretKey}`);
        tablet.send('phx_join', { config: { presence: { key: 'ada' } } });
        const before = await tablet.find('event', 'presence_state');
        await ada.channel.track({ at: 'work' });
        const { joins, leaves } = await tablet.find('event', 'presence_diff');
        assert.deepEqual([joins.ada.metas[0].at, leaves], ['work', before]);
        await tablet.find('ref', tablet.send('presence', { event: 'track', payload: { at: 'tablet' } }));
        await becomes((await enter(clients[2])).online, ['ada tablet', 'ada work']);
        tablet.ws.close();
        assert.deepEqual(other.left, []);

        for (const prefix of name === 'two groups' ? ['', '/g/0'] : ['']) {
          assert.equal(
            (await fetch(`${node.url}${prefix}/realtime/v1/write`, { method: 'POST', headers: { apikey: secretKey } }))
              .status,
            403,
          );
        }
      }),
  );
}

test('private, binary, oversized and unauthorized messages are rejected', () =>
  deploy('one server', async ([client, outsider], [server]) => {
    const ada = await enter(client, { broadcast: { ack: true, self: true } });
    const secret = outsider.channel('room', { config: { private: true } });
    await assert.rejects(secret.httpSend('typing', { n: 1 }), /permission denied/);
    assert.equal(await secret.send({ type: 'broadcast', event: 'typing', payload: { n: 1 } }), 'error');
    await assert.rejects(connect(server).channel('room').httpSend('typing', { n: 1 }), /anon/);
    await assert.rejects(ada.channel.httpSend('typing', new Uint8Array([49])), /JSON/);
    assert.equal(await ada.channel.send({ type: 'broadcast', event: 'typing', payload: new ArrayBuffer(1) }), 'error');
    assert.equal(await ada.channel.track({ at: 'x'.repeat(9000) }), 'error');
    assert.equal(await ada.send('x'.repeat(62_000)), 'error');
    assert.equal(await ada.send('x'.repeat(61_000)), 'ok');
    await becomes(() => ada.received, ['x'.repeat(61_000)]);
  }));

test('a presence expires only if its node fails', { list: 'qualify' }, () =>
  deploy('a follower', async (clients, nodes) => {
    const ada = await enter(clients[0], { presence: { key: 'ada' } });
    const ben = await enter(clients[1], { presence: { key: 'ben' } });
    await ben.channel.track({ at: 'leader' });
    await ada.channel.track({ at: 'follower' });
    await nodes.shift()!.kill();
    await eventually(() => assert.deepEqual([ben.left, ben.online()], [['ada'], ['ben leader']]));
  }),
);
