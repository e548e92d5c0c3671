// An SMTP server that records the emails of a test.
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';

export const received: { to: string; head: string; text: string }[] = [];
export let connections = 0;

/**
 * Serves one SMTP connection, and accepts email after authentication. Rejects the first connection as busy, and rejects
 * all recipients at nowhere.example.
 */
export function serveSmtp(socket: Socket, greets = true): void {
  const reply = (text: string) => void socket.write(`${text}\r\n`);
  let [to, loggedIn, isChallenged] = ['', false, false];
  let data: string[] | undefined;
  if (greets) {
    reply(++connections === 1 ? '421 busy' : '220 ready');
  }
  createInterface({ input: socket })
    .on('error', () => undefined)
    .on('line', (line) => {
      if (data && line !== '.') {
        data.push(line);
      } else if (data) {
        const [head, ...paragraphs] = data.join('\n').split('\n\n');
        const body = paragraphs.join('\n\n');
        received.push({ to, head, text: head.includes('base64') ? Buffer.from(body, 'base64').toString() : body });
        data = undefined;
        reply('250 taken');
      } else if (line.startsWith('EHLO')) {
        reply('250-hello\r\n250 AUTH PLAIN');
      } else if (line === 'AUTH PLAIN') {
        isChallenged = true;
        reply('334 ');
      } else if (isChallenged || line.startsWith('AUTH')) {
        isChallenged = false;
        loggedIn = line.replace('AUTH PLAIN ', '') === Buffer.from('\0app\0p@ss').toString('base64');
        reply(loggedIn ? '235 welcome' : '535 wrong');
      } else if (line.startsWith('RCPT')) {
        to = /<(.*)>/.exec(line)![1];
        if (!loggedIn) {
          reply('530 log in first');
        } else {
          reply(to.endsWith('@nowhere.example') ? '550 5.1.1 no such user' : '250 ok');
        }
      } else {
        data = line === 'DATA' ? [] : undefined;
        if (data) {
          reply('354 go on');
        } else {
          reply(line === 'QUIT' ? '221 bye' : '250 ok');
        }
      }
    });
}
