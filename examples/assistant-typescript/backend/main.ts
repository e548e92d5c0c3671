// The backend: workers that write replies and index notes, and a route that searches memories.
import { createServer, type IncomingMessage } from 'node:http';
import { Auth, createClient, KalamError } from '@kalamdb/client';
import { runConsumer } from '@kalamdb/consumer';
import type { AppNotes, AppSteps } from '../web/src/kalam';
import { db, url } from './database';
import { runStep } from './protocol';
import { index, searchMemories } from './search';
import { tools } from './tools';

const { BACKEND_PORT = 8000 } = process.env;

/** Rethrows the error, unless the account was deleted after it wrote the message. */
function ignoreDeletedAccount(error: unknown): undefined {
  if (!(error instanceof KalamError && error.sqlstate === '42704')) {
    throw error;
  }
}

/** Serves GET /api/memories?q=WORDS with the caller's own token. Returns the status and the body. */
async function route(request: IncomingMessage): Promise<[number, unknown]> {
  const { pathname, searchParams } = new URL(request.url!, 'http://backend');
  const token = /^Bearer (.+)/i.exec(request.headers.authorization ?? '')?.[1];
  if (pathname !== '/api/memories') {
    return [404, { detail: 'Not found' }];
  }
  if (!token) {
    return [401, { detail: 'Not authenticated' }];
  }
  const caller = createClient({ url, auth: Auth.jwt(token) });
  const memories = await searchMemories(caller, searchParams.get('q') ?? '');
  return [200, memories.map(({ id, body }) => ({ id, body }))];
}

const http = createServer(async (request, response) => {
  const [status, body] = await route(request).catch((error): [number, unknown] => {
    if (error instanceof KalamError && error.status === 401 && error.code !== 'HTTP_ERROR') {
      return [401, { detail: 'Not authenticated' }];
    }
    console.error('a request failed:', error);
    return [500, { detail: 'The request failed' }];
  });
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
});
http.listen(Number(BACKEND_PORT), '127.0.0.1');

// After SIGTERM, steps in progress get 30 seconds to finish. If a worker cannot start, the process fails.
const shutdown = new AbortController();
process.once('SIGTERM', () => {
  shutdown.abort();
  setTimeout(() => process.exit(), 30_000);
});
const common = { client: db, name: 'backend', start: 'earliest', stopSignal: shutdown.signal } as const;
Promise.all([
  runConsumer<AppSteps>({
    ...common,
    topic: 'app.work',
    groupId: 'replies',
    concurrency: 20,
    retry: { maxAttempts: 1 },
    orderBy: ({ user, offset }) => `${user}/${offset % 2}`, // A user occupies at most two of the handlers.
    onChange: (job, change) => runStep(job, change, tools).catch(ignoreDeletedAccount),
  }),
  runConsumer<Pick<AppNotes, 'id'>>({
    ...common,
    topic: 'app.unindexed',
    groupId: 'passages',
    concurrency: 4,
    onChange: (job, change) => index(job, change).catch(ignoreDeletedAccount),
  }),
]).then(() => process.exit());
