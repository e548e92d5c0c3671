// Creates many users and counts the server's work, for tests that compare the cost at different numbers of users.
import type { Client } from './http.js';
import type { Config, Server } from './server.js';
import { authOk, clientOf, type Session } from './signup.js';

/** The settings that populate() needs. */
export const populationConfig: Config = { 'auth.allow_anonymous': true };

/** Creates anonymous users, and calls `each` for every one of them, many at a time. */
export async function populate(
  server: Server,
  count: number,
  each?: (client: Client, session: Session) => Promise<unknown>,
): Promise<Session[]> {
  const sessions: Session[] = [];
  let started = 0;
  await Promise.all(
    Array.from({ length: 32 }, async () => {
      while (started++ < count) {
        const session = await authOk(server, 'anonymous');
        sessions.push(session);
        await each?.(clientOf(server, session), session);
      }
    }),
  );
  return sessions;
}

export interface Work {
  keys: number;
  commits: number;
}

/** Returns the numbers of store keys visited and of commits since the server started. */
export async function workSoFar(server: Server): Promise<Work> {
  const [commits, keys] = (
    await server.root().rows(`SELECT metric_value FROM system.stats
    WHERE metric_name IN ('commits_total', 'store_keys_visited_total') ORDER BY metric_name`)
  ).map(Number);
  return { keys, commits };
}

/** Returns the work that the server does during `action`. Timers add a few dozen keys per second. */
export async function storeWorkOf(server: Server, action: () => Promise<unknown>): Promise<Work> {
  const before = await workSoFar(server);
  await action();
  const after = await workSoFar(server);
  return { keys: after.keys - before.keys, commits: after.commits - before.commits };
}
