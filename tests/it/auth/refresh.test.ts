// Tests repeated refreshes: a lost response can be requested again, but a copied token revokes its session.
import assert from 'node:assert/strict';
import { adjustableClock } from '../lib/clock.js';
import { addGroup, startGroups, stopGroups } from '../lib/groups.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { authOk, clientOf, type Session } from '../lib/signup.js';
import { authConfig, refreshInSupabase } from '../lib/supabase_auth.js';
import { test } from '../lib/test.js';

const clock = adjustableClock();
const options = { env: clock.env, config: { 'auth.allow_anonymous': true } };
const ann = { user: 'ann', password: 'Long-Enough-7!' };
const CREATE_ANN = `CREATE USER ann WITH PASSWORD '${ann.password}'`;
let hours = 0;
const advance = (more = 0.02) => clock.set((hours += more));

async function refresh({ url }: Server, { refresh_token }: Session): Promise<Session & { status: number }> {
  const headers = { authorization: `Bearer ${refresh_token}` };
  const response = await fetch(`${url}/v1/api/auth/refresh`, { method: 'POST', headers });
  return { ...((await response.json()) as Session), status: response.status };
}

test('a refresh can be repeated until one of the new tokens has been used', {
  singleGroup: 'clock jump',
}, async (t) => {
  const server = await Server.start(options);
  t.after(() => server.stop());
  await server.root().ok(CREATE_ANN);
  for (const used of ['access', 'access before a restart', 'refresh', 'refresh before a crash']) {
    const first = await authOk(server, 'login', ann);
    await refresh(server, first);
    advance();
    await clientOf(server, first).ok('SELECT 1');
    advance(48); // the lost access token has expired
    const second = await refresh(server, first);
    assert.equal(second.status, 200);
    if (used.startsWith('access')) {
      await clientOf(server, second).ok('SELECT 1');
    } else {
      await refresh(server, second);
    }
    if (used.endsWith('crash')) {
      await server.kill();
      await server.start();
    } else if (used !== 'access') {
      await server.restart();
    }
    advance();
    assert.equal((await refresh(server, first)).status, 401);
    assert.equal((await clientOf(server, second).sql('SELECT 1')).http, 401);
  }
});

test("a guest's refresh token works until the next one is used", { singleGroup: 'clock jump' }, async (t) => {
  const server = await Server.start({ ...options, config: { ...authConfig, ...options.config } });
  t.after(() => server.stop());
  for (const renew of [refresh, refreshInSupabase]) {
    const stored = await authOk(server, 'anonymous', {});
    await clientOf(server, await renew(server, stored)).ok('SELECT 1');
    advance();
    await clientOf(server, await renew(server, stored)).ok('SELECT 1');
    await server.restart();
    advance(48);
    const second = await renew(server, stored);
    const third = await renew(server, second);
    assert.deepEqual([second.status, third.status], [200, 200]);

    advance();
    assert.notEqual((await renew(server, stored)).status, 200);
    assert.equal((await refresh(server, third)).status, 401);
  }
});

test('the use of an access token in another group counts', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([1], options.config, options);
  t.after(() => stopGroups(cluster));
  const other = (await addGroup(cluster, 1, { env: clock.env }))[0]!;
  await other.root().ok(CREATE_ANN);
  const first = await authOk(other, 'login', ann);
  await refresh(other, first);
  advance();
  await clientOf(other, await refresh(other, first)).ok('SELECT 1');
  await eventually(async () => {
    advance();
    assert.equal((await refresh(other, first)).status, 401);
  });
});

test('auth.session_days sets the lifetime of the unused sessions of the role user', {
  singleGroup: 'clock jump',
}, async (t) => {
  const server = await Server.start({ ...options, config: { ...options.config, 'auth.session_days': 20 } });
  t.after(() => server.stop());
  const password = 'Long-Enough-7!';
  await server.root().ok(`CREATE USER dora WITH PASSWORD '${password}' ROLE 'dba'`);
  const administrator = await authOk(server, 'login', { user: 'dora', password });
  const [used, unused] = [await authOk(server, 'anonymous', {}), await authOk(server, 'anonymous', {})];
  advance(8 * 24);
  assert.equal((await refresh(server, administrator)).status, 401);
  advance(11 * 24);
  const renewed = await refresh(server, used);
  advance(2 * 24);
  assert.deepEqual([(await refresh(server, renewed)).status, (await refresh(server, unused)).status], [200, 401]);
});

test("a guest's session does not expire, unless it ends or the guest signs up", {
  singleGroup: 'clock jump',
}, async (t) => {
  const config = { ...options.config, 'auth.allow_signup': true, 'auth.confirm_email': false };
  const server = await Server.start({ ...options, config });
  t.after(() => server.stop());
  const guest = () => authOk(server, 'anonymous', {});
  const [away, copied, gone, member] = [await guest(), await guest(), await guest(), await guest()];
  const as = ({ access_token }: Session) => ({ authorization: `Bearer ${access_token}` });
  await authOk(server, 'logout', {}, as(gone));
  await authOk(server, 'signup', { email: 'ann@example.org', password: 'Long-Enough-7!' }, as(member));
  await refresh(server, await refresh(server, copied));
  advance(400 * 24);
  await server.restart();

  const idle = "SELECT user_id FROM system.sessions WHERE last_seen_at < now() - INTERVAL '90 days'";
  assert.ok((await server.root().rows(idle)).flat().includes(away.user.id));
  const statuses = [];
  for (const session of [away, copied, gone, member]) {
    statuses.push((await refresh(server, session)).status);
  }
  assert.deepEqual(statuses, [200, 401, 401, 401]);
  assert.ok(!(await server.root().rows(idle)).flat().includes(away.user.id));
});

test("the revocation of a guest's session expires, but the session stays ended", {
  singleGroup: 'clock jump',
}, async (t) => {
  const server = await Server.start(options);
  t.after(() => server.stop());
  const guest = () => authOk(server, 'anonymous', {});
  const logout = (token: string) => authOk(server, 'logout', {}, { authorization: `Bearer ${token}` });
  const [away, gone, killed, copied] = [await guest(), await guest(), await guest(), await guest()];
  await logout(gone.access_token);
  const id = await server.root().value(`SELECT session_id FROM system.sessions WHERE user_id = '${killed.user.id}'`);
  await server.root().ok(`KILL SESSION '${id}'`);
  const newest = await refresh(server, await refresh(server, copied));
  advance();
  assert.equal((await refresh(server, copied)).status, 401);

  advance(8 * 24);
  await logout((await guest()).access_token); // purges the expired revocations
  await server.restart();
  const statuses = [];
  for (const session of [away, gone, killed, newest]) {
    statuses.push((await refresh(server, session)).status);
  }
  assert.deepEqual(statuses, [200, 401, 401, 401]);
});
