// Tests channels that join with the publishable key, and send their user's token only after the response.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { FakeProvider } from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { becomes, openSocket } from '../lib/realtime.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { publishableKey, supabaseConfig } from '../lib/supabase.js';
import { deployments } from '../lib/supabase_auth.js';
import { test } from '../lib/test.js';

type Socket = Awaited<ReturnType<typeof openSocket>>;
const eventsOf = (socket: Socket, event: string) => socket.messages.filter((m) => m.event === event);

for (const name of Object.keys(deployments)) {
  test(
    `channels start when their tokens arrive: ${name}`,
    name === 'one server' ? STOPS_CLOCK : { list: 'test-long' },
    async () => {
      // A channel waits only two seconds for its token, so the clock is stopped where that is possible.
      const config = { ...supabaseConfig, 'supabase.user_sql': true };
      const clock = name === 'one server' ? await startWithStoppedClock({ config }) : undefined;
      const nodes = clock ? [clock.server] : await deployments[name](config);
      try {
        await nodes[0].root().ok('CREATE USER TABLE notes (id INT PRIMARY KEY)');
        await eventually(() => nodes[0].root().ok('SELECT * FROM dba.realtime_presences'));

        // With two groups, some of these users belong to each, so their connections move with a waiting channel.
        for (let i = 0; i < (name === 'two groups' ? 8 : 1); i++) {
          const user = await nodes[0].createUser(`user${i}`);
          const socket = await openSocket(nodes[0]);
          const reply = await socket.subscribe(publishableKey, 'notes', 'first');
          assert.deepEqual(reply.response.postgres_changes, [{ id: 1, event: '*', schema: 'public', table: 'notes' }]);
          await socket.subscribe(undefined, 'notes', 'second');
          const tracked = socket.send('presence', { event: 'track', payload: { at: 'home' } }, 'second');
          await user.ok('INSERT INTO notes VALUES (1)');

          socket.send('access_token', { access_token: user.token }, 'first');
          socket.send('access_token', { access_token: user.token }, 'second');
          await becomes(() => eventsOf(socket, 'system').map((m) => m.payload.status), ['ok', 'ok']);
          assert.equal((await socket.find('ref', tracked)).status, 'ok');
          await user.ok('INSERT INTO notes VALUES (2)');
          await becomes(socket.ids, [2, 2]);
          assert.equal(eventsOf(socket, 'phx_reply').length, 3);
          assert.deepEqual(eventsOf(socket, 'phx_error'), []);
          socket.ws.terminate();
        }
      } finally {
        clock?.resume();
        await Promise.all(nodes.map((node) => node.stop()));
      }
    },
  );
}

test("an early presence waits for the token's identity provider", STOPS_CLOCK, async () => {
  const provider = await FakeProvider.start();
  const settings = { ...provider.settings('one'), 'oauth.providers.one.uuid_ids': true };
  await using clock = await startWithStoppedClock({ config: { ...supabaseConfig, ...settings } });
  const socket = await openSocket(clock.server);
  socket.send('phx_join', {});
  const tracked = socket.send('presence', { event: 'track', payload: { at: 'home' } });
  socket.send('access_token', { access_token: provider.token('ada') });
  assert.equal((await socket.find('ref', tracked)).status, 'ok');
  socket.ws.terminate();
});

test('a channel without a valid token learns, sends and receives nothing', STOPS_CLOCK, async () => {
  await using clock = await startWithStoppedClock({ config: { ...supabaseConfig, 'websocket.auth_timeout_secs': 4 } });
  const { server } = clock;
  await server.root().all(`CREATE TABLE posts (id INT PRIMARY KEY); CREATE POLICY everyone ON posts USING (true)`);
  const { token } = await server.createUser('ada');
  const [member, visitor] = [await openSocket(server), await openSocket(server)];
  await member.subscribe(token, 'posts');
  const closed = once(visitor.ws, 'close');

  assert.equal((await visitor.subscribe(undefined, 'posts')).status, 'ok');
  assert.equal((await visitor.subscribe(undefined, 'missing', 'other')).status, 'ok');
  visitor.send('broadcast', { event: 'hello', payload: {} });
  visitor.send('access_token', { access_token: publishableKey });
  const large = visitor.send('broadcast', { event: 'hello', payload: 'x'.repeat(16200) });
  assert.match((await visitor.find('ref', large)).response.reason, /role anon/);
  member.send('broadcast', { event: 'hello', payload: {} });
  await server.root().ok('INSERT INTO posts VALUES (1)');

  visitor.send('access_token', { access_token: 'forged' }, 'other');
  await becomes(() => eventsOf(visitor, 'phx_error').map((m) => m.topic), ['realtime:other']);
  await becomes(() => member.ids(), [1]);
  await clock.advance(2010); // the time for which a channel waits for a token
  await becomes(() => eventsOf(visitor, 'phx_error').map((m) => m.topic), ['realtime:other', 'realtime:room']);
  await clock.advance(5000);
  await closed;
  assert.deepEqual(new Set(visitor.messages.map((m) => m.event)), new Set(['phx_reply', 'phx_error']));
  assert.deepEqual([member.ids(), eventsOf(member, 'broadcast')], [[1], []]);
  member.ws.terminate();
});
