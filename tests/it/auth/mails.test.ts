// Tests the server's sender of account emails, and examples/mails, against an SMTP server that rejects some attempts.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer as createTcpServer, type AddressInfo } from 'node:net';
import { join, resolve } from 'node:path';
import { test } from 'node:test';
import { createServer, TLSSocket } from 'node:tls';
import { createCertificate } from '../lib/certificate.js';
import { adjustableClock } from '../lib/clock.js';
import { eventually } from '../lib/random.js';
import { Server, cleanEnv } from '../lib/server.js';
import { authOk, bearer } from '../lib/signup.js';
import { connections, received, rejections, serveSmtp, UNKNOWN } from '../lib/smtp.js';

const root = resolve(import.meta.dirname, '../../..');
const password = 'Long-Enough-7!';

test('the links in emails confirm an address and reset a password', async (t) => {
  const server = await Server.start({ config: { 'auth.allow_signup': true } });
  t.after(() => server.stop());
  await server.createUser('mailer', 'service', password);
  const { key, cert } = createCertificate();
  const smtp = createServer({ key: readFileSync(key), cert: readFileSync(cert) }, serveSmtp).listen(0, 'localhost');
  t.after(() => void smtp.close());
  await once(smtp, 'listening');

  const email = 'ann@example.org';
  await authOk(server, 'signup', { email: 'nobody@nowhere.example', password });
  await authOk(server, 'signup', { email: 'nobody@no-mx.example', password });
  await authOk(server, 'signup', { email, password });
  const env = cleanEnv(server.dir, {
    KALAMDB_URL: server.url,
    KALAMDB_PASSWORD: password,
    NODE_EXTRA_CA_CERTS: cert,
    MAIL_FROM: 'app@example.org',
    SMTP_URL: `smtps://app:p%40ss@localhost:${(smtp.address() as AddressInfo).port}`,
    APP_URL: 'https://example.org/',
  });
  const worker = spawn(join(root, 'node_modules/.bin/tsx'), ['examples/mails/worker.ts'], {
    cwd: root,
    env,
    stdio: 'ignore',
    detached: true,
  });
  t.after(() => void process.kill(-worker.pid!, 'SIGKILL'));
  const tokenOf = (mail: number, kind: string) =>
    eventually(() => new RegExp(`^https://example.org/#${kind}=(\\w+)\r$`, 'm').exec(received[mail].text)![1]);

  await authOk(server, 'confirm', { token: await tokenOf(0, 'confirm'), password });
  assert.match(received[0].head, /^From: app@example.org\nTo: ann@example.org\nSubject: /);
  await authOk(server, 'recover', { email });
  await authOk(server, 'reset', { token: await tokenOf(1, 'reset'), password: 'Another-One-8!' });
  await authOk(server, 'signup', { email, password });
  await authOk(server, 'reset', { token: await tokenOf(2, 'reset'), password });
  assert.match(received[2].text, /have an account there/);
  assert.deepEqual(
    received.map(({ to }) => to),
    [email, email, email],
  );
  assert.equal(connections, 6); // three delivered emails, one busy response and two rejected recipients
});

test('the server sends emails only over verified STARTTLS, and reports a relay that keeps failing', async (t) => {
  const host = 'relay.localhost';
  const trusted = createCertificate(host);
  let certificate: typeof trusted | undefined;
  let plaintext = '';
  const relay = createTcpServer((socket) => {
    socket.on('error', () => undefined).write('220 ready\r\n');
    socket.on('data', (line) => {
      plaintext += line;
      if (String(line).startsWith('STARTTLS')) {
        socket.removeAllListeners('data').write('220 go ahead\r\n');
        const keys = { key: readFileSync(certificate!.key), cert: readFileSync(certificate!.cert) };
        serveSmtp(
          new TLSSocket(socket, { isServer: true, ...keys }).on('error', () => undefined),
          false,
        );
      } else {
        socket.write(`250-hello\r\n250 ${certificate ? 'STARTTLS' : 'AUTH PLAIN'}\r\n`);
      }
    });
  }).listen(0, '127.0.0.1');
  t.after(() => void relay.close());
  await once(relay, 'listening');
  const clock = adjustableClock();
  const server = await Server.start({
    env: { ...clock.env, KALAMDB_MAIL_PASSWORD: 'p@ss' },
    config: {
      'auth.allow_signup': true,
      'mail.smtp_url': `smtp://${host}:${(relay.address() as AddressInfo).port}`,
      'mail.user': 'app',
      'mail.from': 'app@example.org',
      'mail.app_url': 'https://example.org/',
      'mail.ca_file': trusted.cert,
    },
  });
  t.after(() => server.stop());
  received.length = 0;
  const problem = (cause: RegExp) =>
    eventually(async () =>
      assert.match(String(await server.root().rows('SELECT message FROM system.problems')), cause),
    );
  const tokenOf = (mail: number, kind: string) =>
    eventually(() => new RegExp(`^https://example.org/#${kind}=(\\w+)$`, 'm').exec(received[mail].text)![1]);

  await authOk(server, 'signup', { email: 'ann@example.org' });
  clock.set(0.25);
  await problem(/STARTTLS not supported/);
  certificate = createCertificate(host);
  await problem(/is not trusted/);
  certificate = trusted;
  const ann = bearer((await authOk(server, 'confirm', { token: await tokenOf(0, 'confirm'), password })).access_token);
  assert.match(received[0].head, /^From: app@example.org\nTo: ann@example.org\nSubject: .*\nDate: /);

  await server.root().ok(`PUBLISH TO auth.mails VALUE '{"type":"reset","email":"a@b.c\\r\\nBcc: d@e.f"}'`);
  await authOk(server, 'signup', { email: 'nobody@nowhere.example' });
  await authOk(server, 'email', { email: 'new@example.org', password }, ann);
  await authOk(server, 'email/confirm', { token: await tokenOf(1, 'change') }, ann);
  await authOk(server, 'delete', { password }, ann);
  await eventually(async () =>
    assert.equal(String(await server.root().value('SELECT sum(lag) FROM system.topic_groups')), '0'),
  );
  assert.deepEqual(
    received.map(({ to }) => to),
    ['ann@example.org', 'new@example.org'],
  );
  assert.doesNotMatch(plaintext, /AUTH|MAIL/);
});

test("the log has the relay's replies, and only an unknown recipient ends the retries", async (t) => {
  const relay = createTcpServer((socket) => serveSmtp(socket.on('error', () => undefined))).listen(0, '127.0.0.1');
  t.after(() => void relay.close());
  await once(relay, 'listening');
  const server = await Server.start({
    env: { KALAMDB_MAIL_PASSWORD: 'p@ss' },
    config: {
      'auth.allow_signup': true,
      'mail.smtp_url': `smtp://127.0.0.1:${(relay.address() as AddressInfo).port}`,
      'mail.user': 'app',
      'mail.from': 'app@example.org',
      'mail.app_url': 'https://example.org/',
    },
  });
  t.after(() => server.stop());
  received.length = 0;
  rejections.push('451 4.3.0 try later', '554-the domain of the sender\r\n554 is not\x1b verified');
  for (const domain of [...Object.keys(UNKNOWN), 'example.org']) {
    await authOk(server, 'signup', { email: `nobody@${domain}` });
  }
  await eventually(() => assert.equal(received.length, 1));

  const log = server.log();
  assert.match(log, /will retry.*451 4.3.0 try later/);
  assert.match(log, /will retry.*554-the domain of the sender 554 is not\? verified/);
  assert.match(log, /dropped.*550-5.1.1 <\(recipient\)>: no such user 550 5.1.1 check the spelling/);
  assert.equal(log.match(/dropped message/g)?.length, Object.keys(UNKNOWN).length);
  assert.doesNotMatch(log, /nobody@/i);
});
