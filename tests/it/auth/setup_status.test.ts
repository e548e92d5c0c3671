// GET /v1/api/auth/status reads a flag that must be updated whenever an administrator's account changes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Server } from '../lib/server.js';

const isForbidden = async ({ url }: Server) =>
  ((await (await fetch(`${url}/v1/api/auth/status`)).json()) as { setup_forbidden?: boolean }).setup_forbidden;

test('needs_setup follows the accounts of administrators, also across a restart', async (t) => {
  const server = await Server.start({ config: { 'auth.root_password': '' } });
  t.after(() => server.stop());
  const needsSetup = async () =>
    ((await (await fetch(`${server.url}/v1/api/auth/status`)).json()) as { needs_setup: boolean }).needs_setup;
  const steps: [string, boolean][] = [
    ["CREATE USER ann WITH PASSWORD 'Long-Enough-7!'", true],
    ['ALTER USER ann SET ROLE dba', false],
    ['DROP USER ann', true],
    ['RESTORE USER ann', false],
    ['ALTER USER ann SET ROLE service', true],
    ['CREATE USER ben ROLE dba', true],
    ["ALTER USER ben SET PASSWORD 'Long-Enough-7!'", false],
  ];
  for (const [sql, expected] of steps) {
    await server.root().ok(sql);
    assert.equal(await needsSetup(), expected, sql);
  }
  await server.restart();
  assert.equal(await needsSetup(), false);
});

test('by default, a local client needs the local token to set the password of root', async (t) => {
  const server = await Server.start({ config: { 'auth.root_password': '' } });
  t.after(() => server.stop());
  const body = { user: 'eve', password: 'Long-Enough-7!', root_password: 'Long-Enough-7!' };
  const response = await fetch(`${server.url}/v1/api/auth/setup`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  });
  assert.equal(response.status, 403);
  assert.match(await response.text(), /one-time code is disabled; run kalam/);
  assert.equal(await isForbidden(server), true);
  await assert.rejects(server.login('root', 'Long-Enough-7!'), /401/);

  assert.equal((await server.root().post('/v1/api/auth/setup', body)).status, 200);
  await server.login('root', 'Long-Enough-7!');
});

for (const [sql, credential] of [
  ["CREATE USER ann WITH PASSWORD 'Long-Enough-7!'", 'token'],
  ['CREATE TABLE notes (body TEXT)', 'code'],
]) {
  test(`after ${sql.split(' ', 2).join(' ')}, setup needs credentials, such as root's ${credential}`, async (t) => {
    const server = await Server.start({ config: { 'auth.root_password': '', 'auth.allow_local_setup': true } });
    t.after(() => server.stop());
    const post = (path: string, token?: string) =>
      fetch(`${server.url}/v1/api/auth/${path}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) },
        body: JSON.stringify({ user: 'boss', password: 'Long-Enough-7!', root_password: 'Long-Enough-7!' }),
      });
    const root = server.root();
    assert.equal(await isForbidden(server), undefined);
    await root.ok(sql);
    assert.equal(await isForbidden(server), true);
    const { code } = (await (await post('code', root.token)).json()) as { code: string };

    for (const wrong of [undefined, '0'.repeat(code.length)]) {
      const response = await post('setup', wrong);
      assert.equal(response.status, 403);
      assert.match(await response.text(), /requires root's token or a one-time code/);
    }
    await assert.rejects(server.login('root', 'Long-Enough-7!'), /401/);

    assert.equal((await post('setup', credential === 'code' ? code : root.token)).status, 200);
    await server.login('boss', 'Long-Enough-7!');
    assert.equal(await isForbidden(server), undefined);
  });
}
