// Tests confirmation, recovery, a magic link and a provider's login in Chromium, with PKCE and with emails sent by SMTP.
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'node:tls';
import { bundle, openBrowser, Site } from '../../../sdk/test/lib/browser.js';
import { createCertificate } from '../lib/certificate.js';
import { freePort, listen } from '../lib/ports.js';
import { CLIENT_SECRET, startProvider } from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { received, serveSmtp } from '../lib/smtp.js';
import { connect, publishableKey } from '../lib/supabase.js';
import { authConfig, newPassword, ok, password } from '../lib/supabase_auth.js';
import { test } from '../lib/test.js';

test('a page confirms, recovers and logs in with a magic link and a provider', async (t) => {
  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const script = await bundle(`
    import { createBrowserClient } from '@supabase/ssr';
    window.auth = createBrowserClient('${url}', '${publishableKey}').auth;
    auth.onAuthStateChange((event, session) => document.body.append(event + ' ' + session?.user.email + '; '));`);
  const site = await Site.start({ 'index.html': '<script type=module src=app.js></script>', 'app.js': script }, url);
  t.after(() => site.stop());
  const { key, cert } = createCertificate();
  const smtp = createServer({ key: readFileSync(key), cert: readFileSync(cert) }, serveSmtp);
  t.after(() => void smtp.close());
  const server = await Server.start({
    port,
    env: { KALAMDB_MAIL_PASSWORD: 'p@ss' },
    config: {
      ...authConfig,
      'supabase.url': url,
      'supabase.numeric_codes': true,
      'supabase.redirect_urls': [site.url],
      'mail.smtp_url': `smtps://localhost:${await listen(smtp)}`,
      'mail.user': 'app',
      'mail.from': 'app@example.org',
      'mail.app_url': site.url,
      'mail.ca_file': cert,
      'oauth.providers.google.issuer': await startProvider([`${url}/auth/v1/callback`]),
      'oauth.providers.google.client_id': 'console',
      'oauth.providers.google.client_secret': CLIENT_SECRET,
      'oauth.providers.google.uuid_ids': true,
    },
  });
  t.after(() => server.stop());
  const browser = await openBrowser();
  t.after(() => browser.close());
  const page = await site.open(browser);
  const call = async (method: string, argument?: unknown) =>
    assert.ifError(await page.evaluate(`auth.${method}(${JSON.stringify(argument)}).then((r) => r.error?.message)`));
  const openMail = async (index: number) =>
    await page.goto(await eventually(() => /^http\S+/m.exec(received[index].text)![0]));

  const email = 'ann@example.org';
  await call('signUp', { email, password });
  await openMail(0);
  await page.getByText(`SIGNED_IN ${email}`).waitFor();
  await call('signOut');

  await call('resetPasswordForEmail', email);
  await openMail(1);
  await page.getByText(`PASSWORD_RECOVERY ${email}`).waitFor();
  await call('updateUser', { password: newPassword });
  await call('signInWithPassword', { email, password: newPassword });
  await call('signOut');

  await call('signInWithOtp', { email: 'cem@example.org' });
  await openMail(2);
  await page.getByText('SIGNED_IN cem@example.org').waitFor();
  await call('signOut');

  await call('signInWithOtp', { email: 'dan@example.org' });
  const token = await eventually(() => /^\d{8}$/m.exec(received[3].text)![0]);
  await call('verifyOtp', { type: 'email', email: 'dan@example.org', token });
  await page.getByText('SIGNED_IN dan@example.org').waitFor();
  await call('signOut');

  await page.evaluate(`void auth.signInWithOAuth({ provider: 'google' })`);
  await page.getByLabel('Person').fill('ben');
  await page.getByRole('button').click();
  await page.getByText('SIGNED_IN ben@example.org').waitFor();
  assert.deepEqual(site.errors, []);

  // A link without PKCE to an unproved account waits on its page, which another site can neither frame nor submit.
  const eve = { email: 'eve@example.org', password };
  await server.root().ok(`CREATE USER '${randomUUID()}' PASSWORD '${password}' EMAIL '${eve.email}' EMAIL UNPROVED`);
  await ok(connect(server).auth.signInWithOtp({ email: eve.email }));
  const link = await eventually(() => /^http\S+/m.exec(received[4].text)![0]);
  assert.deepEqual(
    received.map(({ text }) => text.includes("removes the account's password")),
    [false, false, false, false, true],
  );
  const visitor = await browser.newPage();
  const fields = [...new URL(link).searchParams, ['confirm', 'yes']];
  const trap = `<iframe src="${link}"></iframe><form method="post" action="${url}/auth/v1/confirm">
    ${fields.map(([name, value]) => `<input name="${name}" value="${value}">`).join('')}<button>Win</button></form>`;
  const otherSite = createHttpServer((_, reply) => reply.setHeader('content-type', 'text/html').end(trap));
  t.after(() => void otherSite.close());
  const blockedFrame = visitor.waitForEvent('requestfailed');
  await visitor.goto(`http://127.0.0.1:${await listen(otherSite)}`);
  assert.equal((await blockedFrame).failure()?.errorText, 'net::ERR_BLOCKED_BY_RESPONSE');
  await visitor.getByRole('button').click();
  await visitor.getByText('validation_failed').waitFor();
  await visitor.goto(link);
  await ok(connect(server).auth.signInWithPassword(eve));
  const redirect = visitor.waitForResponse(`${url}/auth/v1/confirm`);
  await visitor.getByRole('button', { name: 'Remove them and log in' }).click();
  assert.match((await redirect).headers().location, /#access_token=/);
  assert.equal((await connect(server).auth.signInWithPassword(eve)).error?.code, 'invalid_credentials');
});
