// Tests how users change their email address and delete their account.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from '../lib/server.js';
import { authFails, authOk, bearer, callAuth, clientOf, lastToken, mailsTo } from '../lib/signup.js';

const password = 'Long-Enough-7!';
let server: Server;
before(async () => {
  server = await Server.start({ config: { 'auth.allow_signup': true, 'auth.allow_anonymous': true } });
});
after(() => server.stop());

async function signUp(email: string) {
  await authOk(server, 'signup', { email });
  const session = await authOk(server, 'confirm', { token: await lastToken(server, email), password });
  return { id: session.user.id, sql: clientOf(server, session), headers: bearer(session.access_token) };
}

test('an address changes when the same user confirms it, and earlier tokens become invalid', async () => {
  const [ann, bob] = [await signUp('ann@example.org'), await signUp('bob@example.org')];
  const request = (email: string, given?: string) => callAuth(server, 'email', { email, password: given }, ann.headers);
  const confirm = async (email: string, by = ann) =>
    callAuth(server, 'email/confirm', { token: await lastToken(server, email) }, by.headers);
  await authOk(server, 'recover', { email: 'ann@example.org' });
  await authFails(request('new@example.org'), 403, 'wrong_password');
  await authFails(request('', password), 400, 'invalid_email');
  assert.deepEqual(await request('bob@example.org', password), await request('New@example.org', password));
  assert.equal((await mailsTo(server, 'bob@example.org')).length, 1);
  await request('other@example.org', password);

  await authFails(confirm('new@example.org', bob), 400, 'invalid_token');
  assert.equal((await confirm('new@example.org')).http, 200);
  assert.equal(await ann.sql.value("SELECT auth.jwt() ->> 'email'"), 'new@example.org');
  await authFails(confirm('new@example.org'), 400, 'invalid_token');
  await authFails(confirm('other@example.org'), 400, 'invalid_token');
  const token = await lastToken(server, 'ann@example.org');
  await authFails(callAuth(server, 'reset', { token, password }), 400, 'invalid_token');
  await authFails(callAuth(server, 'login', { email: 'ann@example.org', password }), 401, 'unauthorized');
  await authOk(server, 'login', { email: 'new@example.org', password });
});

test('only the user can delete the account, and an administrator can restore it', async () => {
  const eve = await signUp('eve@example.org');
  const [{ secret }] = await eve.sql.objects("CREATE TOKEN 'helper' WITH (SCOPE = 'read, write')");
  for (const token of [secret as string, (await server.createUser('backend', 'service', password)).token]) {
    assert.equal((await callAuth(server, 'delete', { password }, bearer(token))).http, 403);
  }
  await authFails(callAuth(server, 'delete', { password: 'wrong' }, eve.headers), 403, 'wrong_password');
  await authOk(server, 'delete', { password }, eve.headers);
  assert.equal((await callAuth(server, 'delete', { password }, eve.headers)).http, 401);
  await server.root().ok(`RESTORE USER '${eve.id}'`);
  await authOk(server, 'login', { email: 'eve@example.org', password });
});

test('an anonymous user can delete the account without a password, but cannot set an address', async () => {
  const headers = bearer((await authOk(server, 'anonymous')).access_token);
  await authFails(callAuth(server, 'email', { email: 'guest@example.org' }, headers), 403, 'forbidden');
  await authOk(server, 'delete', {}, headers);
});
