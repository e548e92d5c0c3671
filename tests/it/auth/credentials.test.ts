// Tests that every path validates email addresses and prepares passwords in the same way.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server;
before(async () => {
  server = await Server.start();
});
after(() => server.stop());

async function post(path: string, body: object) {
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`${server.url}/v1/api/auth/${path}`, {
    method: 'POST',
    headers,
    body: JSON.stringify(body),
  });
  await response.text();
  return response.status;
}

test('CREATE USER and ALTER USER reject an address that a sign-up rejects', async () => {
  const root = server.root();
  await root.ok("CREATE USER ann EMAIL 'ann@example.org'");
  for (const email of ['bo@example.org\r', 'bo@example.org ', ' bo@example.org', 'bo', 'a@b.org,c@d.org']) {
    for (const statement of ['CREATE USER bo', 'ALTER USER ann SET']) {
      const { error } = await root.sql(`${statement} EMAIL '${email}'`);
      assert.match(error!.message, /invalid email address/);
      assert.ok(error!.hint);
    }
  }
  await root.ok("ALTER USER ann SET EMAIL ''");
});

test('every Unicode spelling of a password logs in, over HTTP and the PostgreSQL protocol', async () => {
  const spellings = ['NFC', 'NFD'].map((form) => 'Grüne-Wiese-77'.normalize(form));
  for (const [i, stored] of spellings.entries()) {
    const user = `user${i}`;
    await server.root().ok(`CREATE USER ${user} PASSWORD '${stored}'`);
    for (const password of spellings) {
      assert.equal(await post('login', { user, password }), 200);
      const authorization = `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`;
      const body = '{"sql": "SELECT 1"}';
      const basic = await fetch(`${server.url}/v1/api/sql`, {
        method: 'POST',
        headers: { authorization, 'content-type': 'application/json' },
        body,
      });
      assert.equal(basic.status, 200, await basic.text());
    }
    (await Wire.connect(server, { user, password: spellings[0] })).close();
    assert.equal(await post('login', { user, password: 'Grune-Wiese-77' }), 401);
    await server.root().ok(`ALTER USER ${user} SET PASSWORD 'SecureKey123!' OLD PASSWORD '${spellings[1 - i]}'`);
  }
});

test('the password policy applies to the prepared password', async () => {
  await server.root().fail("CREATE USER cy PASSWORD 'ｐａｓｓｗｏｒｄ'", undefined, /too common/);
});
