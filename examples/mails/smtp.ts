// Sends one email by SMTP, to smtps://user:password@host, or to a relay at smtp://host without TLS or a login.
import { randomUUID } from 'node:crypto';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { connect as connectSecurely } from 'node:tls';

export interface Letter {
  from: string;
  to: string;
  subject: string;
  text: string;
}

/** The recipient is invalid or was rejected permanently, so a retry cannot succeed. */
export class Undeliverable extends Error {}

const base64 = (text: string) => Buffer.from(text).toString('base64');

const format = ({ from, to, subject, text }: Letter) => [
  `From: ${from}`, `To: ${to}`, `Subject: =?UTF-8?B?${base64(subject)}?=`,
  `Date: ${new Date().toUTCString().replace('GMT', '+0000')}`, `Message-ID: <${randomUUID()}@${from.split('@')[1]}>`,
  'MIME-Version: 1.0', 'Content-Type: text/plain; charset=utf-8', 'Content-Transfer-Encoding: base64', '',
  ...base64(text.replaceAll('\n', '\r\n')).match(/.{1,76}/g)!, // no line is too long or starts with a dot
].join('\r\n');

export async function send({ protocol, hostname: host, port, username, password }: URL, letter: Letter): Promise<void> {
  const isSecure = protocol === 'smtps:';
  if (username && !isSecure) {
    throw new Error('cannot send a password without TLS; use smtps://');
  }
  if (/[\s<>]/.test(letter.to)) {
    throw new Undeliverable('the recipient is not a valid address');
  }
  const socket = isSecure ? connectSecurely({ host, servername: host, port: Number(port || 465) })
    : connect({ host, port: Number(port || 25) });
  socket.setTimeout(20_000, () => socket.destroy(new Error(`${host} is not responding`)));
  const lines = createInterface({ input: socket, crlfDelay: Infinity })[Symbol.asyncIterator]();

  /**
   * Sends a command and checks the reply code. In a multi-line reply, every line but the last has a dash after the
   * code.
   */
  async function say(command: string | null, expected: '2' | '3' = '2'): Promise<void> {
    if (command !== null) {
      socket.write(`${command}\r\n`);
    }
    let answer: string;
    do {
      answer = ((await lines.next()).value as string | undefined) ?? 'the connection was closed';
    } while (answer[3] === '-');
    if (answer[0] !== expected) {
      throw new (command?.startsWith('RCPT') && /^55[0-3]/.test(answer) ? Undeliverable : Error)(`${host}: ${answer}`);
    }
  }

  try {
    await say(null);
    await say(`EHLO ${letter.from.split('@')[1]}`);
    if (username) {
      await say(`AUTH PLAIN ${base64(`\0${decodeURIComponent(username)}\0${decodeURIComponent(password)}`)}`);
    }
    await say(`MAIL FROM:<${letter.from}>`);
    await say(`RCPT TO:<${letter.to}>`);
    await say('DATA', '3');
    await say(`${format(letter)}\r\n.`);
    await say('QUIT').catch(() => undefined); // the server has already accepted the email
  } finally {
    socket.destroy();
  }
}
