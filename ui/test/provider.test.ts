// Tests logging in through an identity provider, and the redirect back to the console.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { freePort } from '../../tests/it/lib/ports.js';
import { CLIENT_SECRET, lacksProvider, startProvider } from '../../tests/it/lib/providers.js';
import { assertAccessible, open, startServer } from './lib/ui.js';

test('a login through a provider returns to the original page', { skip: lacksProvider }, async () => {
  const port = await freePort();
  const issuer = await startProvider([`http://127.0.0.1:${port}/ui/`]);
  const server = await startServer({
    port,
    config: {
      'oauth.providers.keycloak.issuer': issuer,
      'oauth.providers.keycloak.client_id': 'console',
      'oauth.providers.keycloak.client_secret': CLIENT_SECRET,
    },
  });
  await server.createUser('admin', 'dba');
  await server.root().ok(`CREATE USER 'keycloak:ada' WITH OAUTH '{"issuer": "${issuer}"}' ROLE dba`);
  const { page, check } = await open(server, { expected: new RegExp(`^requested ${issuer}/(auth|interaction)`) });
  const logIn = async (name: string) => {
    await page.getByRole('button', { name: 'Continue with Keycloak' }).click();
    await page.getByLabel('Person').fill(name);
    await page.getByRole('button', { name: 'Continue' }).click();
  };

  await page.goto(`${server.url}/ui/?code=planted&state=guessed`);
  await page.getByText('the login was not started in this tab').waitFor();
  await logIn('');
  await page.getByText('the provider rejected the login: the user canceled').waitFor();
  await assertAccessible(page, 'login');
  await page.goto(`${server.url}/ui/#/settings`);
  await logIn('ada');
  await page.getByText('server.port', { exact: true }).waitFor();
  assert.equal(page.url(), `${server.url}/ui/#/settings`);
  await page.reload();
  await page.getByText('server.port', { exact: true }).waitFor();
  check();
});
