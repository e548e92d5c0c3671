// A child process with many clients, each with a live query on app.news, whose rows are numbered from 1.
//
//   listeners.ts TOKEN CLIENTS URL...
//
// The process sends a report to its parent when all clients are ready, and after every message from the parent. The
// clients' initial connections are distributed round-robin over the URLs.
import { Auth, core, createClient, LogLevel } from '@kalamdb/client';

export interface Report {
  /** The lowest number of rows that any client has received. */
  minReceived: number;
  /** The first five errors and unexpected events. */
  errors: unknown[];
}

const BATCH_SIZE = 30;
const [token, clients, ...urls] = process.argv.slice(2);
const errors: unknown[] = [];
const addError = (error: unknown) => void errors.push(error);
const counts = Array.from({ length: Number(clients) }, () => 0);
const report = () => process.send!({ minReceived: Math.min(...counts), errors: errors.slice(0, 5) } satisfies Report);

function listen(i: number): Promise<void> {
  const url = [...urls.slice(i % urls.length), ...urls.slice(0, i % urls.length)];
  const client = createClient({
    url,
    auth: Auth.jwt(token!),
    logLevel: LogLevel.None,
    onDisconnect: addError,
    onError: addError,
  });
  return client[core].live.subscribe({ sql: 'SELECT n FROM app.news' }, (event) => {
    if ('rows' in event ? event.rows.some(({ n }) => n !== ++counts[i]!) : event.type !== 'subscription_ack') {
      addError(event);
    }
  }).ready;
}

for (let i = 0; i < counts.length; i += BATCH_SIZE) {
  await Promise.all(counts.slice(i, i + BATCH_SIZE).map((_, k) => listen(i + k)));
}
process.on('message', report).on('disconnect', () => process.exit());
report();
