// Tests tokens as real identity providers issue them: email addresses in mixed case, Cognito's access tokens, and large
// key sets.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { FakeProvider, tokenClient, makeKey, now } from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

let provider: FakeProvider;
let server: Server;
before(async () => {
  provider = await FakeProvider.start();
  provider.keys = Array.from({ length: 100 }, () => makeKey('ES256'));
  server = await Server.start({ config: provider.settings('p') });
});
after(() => server.stop());

const as = (...token: Parameters<FakeProvider['token']>) => tokenClient(server, provider.token(...token));
const stored = (sub: string) => server.root().value('SELECT email FROM system.users WHERE user_id = $1', [`p:${sub}`]);

test('an email address is converted to lowercase in the claims and in the account', async () => {
  const grace = as('grace', { email: 'Grace.H@Example.org', team: 'Navy' });
  assert.deepEqual(await grace.rows("SELECT auth.email(), auth.jwt() ->> 'team'"), [['grace.h@example.org', 'Navy']]);
  assert.equal(await stored('grace'), 'grace.h@example.org');
});

test("an account's email address follows the newest token that has a verified one", async () => {
  const old = as('ada', { email: 'old@example.org', iat: now() - 300 });
  await old.ok('SELECT 1');
  await as('ada', { email: 'New@example.org' }).ok('SELECT 1');
  assert.equal(await stored('ada'), 'new@example.org');
  for (const client of [old, as('ada'), as('ada', { email: 'other@example.org', email_verified: false })]) {
    await client.ok('SELECT 1');
    assert.equal(await stored('ada'), 'new@example.org');
  }
  const socket = await Socket.open(as('ada', { email: 'socket@example.org' }));
  await eventually(async () => assert.equal(await stored('ada'), 'socket@example.org'));
  socket.drop();
});

test('an account that is created at its first login has the storage quota of a sign-up', async () => {
  assert.deepEqual(await as('dora').rows('SELECT limit_bytes FROM system.quotas'), [[String(1 << 30)]]);
});

test('client_id is used as the audience only if the token has no aud claim', async () => {
  const status = async (claims: object) =>
    (await as('ben', { aud: undefined, token_use: 'access', ...claims }).sql('SELECT 1')).http;
  assert.equal(await status({ client_id: 'app' }), 200);
  for (const claims of [{}, { client_id: 'other' }, { client_id: 'app', aud: 'other' }]) {
    assert.equal(await status(claims), 401, JSON.stringify(claims));
  }
});

test('the last of a hundred keys is accepted', async () => {
  assert.equal(await as('cem', {}, provider.keys.at(-1)).value('SELECT CURRENT_USER()'), 'p:cem');
});

test('an invalid email address is ignored', async () => {
  assert.equal(await as('eli', { email: 'eli@example.org\r' }).value('SELECT auth.email()'), null);
});

test('a change of the settings that derive ids gives no user a second account', async (t) => {
  const moved = await FakeProvider.start();
  const own = await Server.start({ config: provider.settings('p') });
  t.after(() => own.stop());
  const login = (sub: string, by = provider) => tokenClient(own, by.token(sub)).sql('SELECT current_user');
  async function configure(config: object) {
    own.configure({ 'oauth.providers.p.enabled': false, ...config });
    await own.restart();
  }
  const uuids = (by: FakeProvider) => ({ ...by.settings('q'), 'oauth.providers.q.uuid_ids': true });
  assert.equal((await login('ann')).http, 200);

  for (const [i, config] of [provider.settings('q'), uuids(provider)].entries()) {
    await configure(config);
    const { error } = await login('ann');
    assert.match(String(error?.message), /already has the account "p:ann"/);
    assert.match(String(error!.hint), /uuid_ids/);
    assert.equal((await login(`new${i}`)).http, 200);
  }

  const id = (await login('new1')).results[0]!.rows![0]![0];
  await configure(uuids(moved));
  assert.match(String((await login('new1', moved)).error?.message), new RegExp(`account "${id}"`));
  await own.root().ok(`ALTER USER '${id}' ADD IDENTITY 'new1' ISSUER '${moved.issuer}'`);
  assert.deepEqual((await login('new1', moved)).results[0]!.rows, [[id]]);
});
