// Sends one email by SMTP, to smtps://user:password@host, or to a relay at smtp://host without TLS or a login.
import { randomUUID } from 'node:crypto';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { connect as connectSecurely } from 'node:tls';

export interface Email {
  from: string;
  to: string;
  subject: string;
  text: string;
}

/** The recipient is invalid or was rejected permanently, so a retry cannot succeed. */
export class Undeliverable extends Error {}

const base64 = (text: string) => Buffer.from(text).toString('base64');

const format = ({ from, to, subject, text }: Email) =>
  [
    `From: ${from}`,
    `To: ${to}`,
    `Subject: =?UTF-8?B?${base64(subject)}?=`,
    `Date: ${new Date().toUTCString().replace('GMT', '+0000')}`,
    `Message-ID: <${randomUUID()}@${from.split('@')[1]}>`,
    'MIME-Version: 1.0',
    'Content-Type: text/plain; charset=utf-8',
    'Content-Transfer-Encoding: base64',
    '',
    // Encoding the body as base64 ensures that no line is too long for SMTP or starts with a dot.
    ...base64(text.replaceAll('\n', '\r\n')).match(/.{1,76}/g)!,
  ].join('\r\n');

export async function send({ protocol, hostname: host, port, username, password }: URL, email: Email): Promise<void> {
  const isSecure = protocol === 'smtps:';
  if (username && !isSecure) {
    throw new Error('cannot send a password without TLS; use smtps://');
  }
  if (/[\s<>]/.test(email.to)) {
    throw new Undeliverable('the recipient is not a valid address');
  }
  const socket = isSecure
    ? connectSecurely({ host, servername: host, port: Number(port || 465) })
    : connect({ host, port: Number(port || 25) });
  socket.setTimeout(20_000, () => socket.destroy(new Error(`${host} is not responding`)));
  const lines = createInterface({ input: socket, crlfDelay: Infinity })[Symbol.asyncIterator]();

  /**
   * Sends a command and checks the reply code. In a multi-line reply, every line but the last has a dash after the
   * code.
   */
  async function exchange(command: string | null, expected: '2' | '3' = '2'): Promise<void> {
    if (command !== null) {
      socket.write(`${command}\r\n`);
    }
    let reply: string;
    do {
      reply = ((await lines.next()).value as string | undefined) ?? 'the connection was closed';
    } while (reply[3] === '-');
    if (reply[0] !== expected) {
      throw new (command?.startsWith('RCPT') && /^55[0-3]/.test(reply) ? Undeliverable : Error)(`${host}: ${reply}`);
    }
  }

  try {
    await exchange(null);
    await exchange(`EHLO ${email.from.split('@')[1]}`);
    if (username) {
      await exchange(`AUTH PLAIN ${base64(`\0${decodeURIComponent(username)}\0${decodeURIComponent(password)}`)}`);
    }
    await exchange(`MAIL FROM:<${email.from}>`);
    await exchange(`RCPT TO:<${email.to}>`);
    await exchange('DATA', '3');
    await exchange(`${format(email)}\r\n.`);
    await exchange('QUIT').catch(() => undefined); // the server has already accepted the email
  } finally {
    socket.destroy();
  }
}
