// A child process with many clients, each with a live query on app.news, whose rows are numbered from 1.
//
//   listeners.ts TOKEN CLIENTS URL...
//
// The process sends a report to its parent when all clients are ready, and after every message from the parent. The
// clients' initial connections are distributed round-robin over the URLs.
import { Auth, core, createClient, LogLevel } from '@kalamdb/client';

export interface Heard {
  /** The lowest number of rows that any client has received. */
  least: number;
  /** The first five errors and unexpected events. */
  complaints: unknown[];
}

const AT_ONCE = 30;
const [token, clients, ...urls] = process.argv.slice(2);
const complaints: unknown[] = [];
const complain = (what: unknown) => void complaints.push(what);
const heard = Array.from({ length: Number(clients) }, () => 0);
const tell = () => process.send!({ least: Math.min(...heard), complaints: complaints.slice(0, 5) } satisfies Heard);

function listen(i: number): Promise<void> {
  const url = [...urls.slice(i % urls.length), ...urls.slice(0, i % urls.length)];
  const client =
    createClient({ url, auth: Auth.jwt(token!), logLevel: LogLevel.None, onDisconnect: complain, onError: complain });
  return client[core].live.subscribe({ sql: 'SELECT n FROM app.news' }, (event) => {
    if ('rows' in event ? event.rows.some(({ n }) => n !== ++heard[i]!) : event.type !== 'subscription_ack') {
      complain(event);
    }
  }).ready;
}

for (let i = 0; i < heard.length; i += AT_ONCE) {
  await Promise.all(heard.slice(i, i + AT_ONCE).map((_, k) => listen(i + k)));
}
process.on('message', tell).on('disconnect', () => process.exit());
tell();
