// Loads accounts for the Users page. Every query reads a range or a list of keys, so its cost does not depend on the
// number of users.
import { client } from '../../app/server.js';
import { escapeLike } from '../../data/users.js';

interface Account {
  user_id: string;
  role: string;
  email: string | null;
  last_login_at: Date | null;
  created_at: Date;
  deleted_at: Date | null;
  suspended: boolean;
  storage_id: string | null;
}
export interface User extends Account {
  /** Number of active sessions (`sessions`) and of active live queries (`follows`). */
  sessions: string;
  follows: string;
}

export const PAGE_ROWS = 100;
const ACCOUNTS =
  'SELECT user_id, role, email, last_login_at, created_at, deleted_at, suspended, storage_id FROM system.users';
const LIMIT = `LIMIT ${PAGE_ROWS + 1}`;

async function withActivity(accounts: Account[], signal: AbortSignal): Promise<User[]> {
  const countIn = async (table: string) => {
    const rows = await client.sql<{ user_id: string; n: string }>(
      `SELECT user_id, count(*) AS n FROM system.${table} WHERE user_id = ANY($1) GROUP BY user_id`,
      [accounts.map((one) => one.user_id)],
      { signal },
    );
    return new Map(rows.map((row) => [row.user_id, row.n]));
  };
  if (accounts.length === 0) {
    return [];
  }
  const [sessions, live] = await Promise.all([countIn('sessions'), countIn('live')]);
  return accounts.map((one) => ({
    ...one,
    sessions: sessions.get(one.user_id) ?? '0',
    follows: live.get(one.user_id) ?? '0',
  }));
}

/** Returns a page of users, starting at the ID `from`, followed by the first user of the next page if there is one. */
export async function loadPage(from: string, signal: AbortSignal): Promise<User[]> {
  const sql = `${ACCOUNTS} WHERE user_id >= $1 ORDER BY user_id ${LIMIT}`;
  return await withActivity(await client.sql<Account>(sql, [from], { signal }), signal);
}

/** Returns up to PAGE_ROWS + 1 users whose email address or ID starts with `prefix`. */
export async function search(prefix: string, signal: AbortSignal): Promise<User[]> {
  const found = await Promise.all(
    ['email ILIKE $1', 'user_id LIKE $1 ORDER BY user_id'].map((condition) =>
      client.sql<Account>(`${ACCOUNTS} WHERE ${condition} ${LIMIT}`, [`${escapeLike(prefix)}%`], { signal }),
    ),
  );
  const exact = found.flat().filter((one) => one.user_id === prefix);
  const distinct = new Map([...exact, ...found.flat()].map((one) => [one.user_id, one]));
  return await withActivity([...distinct.values()].slice(0, PAGE_ROWS + 1), signal);
}

/** Returns one user, or undefined if the account does not exist. */
export async function loadUser(id: string, signal: AbortSignal): Promise<User | undefined> {
  const found = id === '' ? [] : await client.sql<Account>(`${ACCOUNTS} WHERE user_id = $1`, [id], { signal });
  return (await withActivity(found, signal))[0];
}
