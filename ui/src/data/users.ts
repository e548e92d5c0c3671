// Translates between user IDs and email addresses. Only dba and system can read system.users, so for other roles only
// the user's own address is translated.
import { signal } from '@preact/signals';
import { isGenerated, nameOfAccount, type Account } from '../app/account.js';
import { client } from '../app/server.js';
import { isAdmin, session } from '../app/session.js';
import { useLoad, useSql } from './load.js';

/** Cache lifetime of an email address. */
const CACHE_MS = 60_000;

function ownAccount(): Account | undefined {
  const { value } = session;
  return value.state === 'in' ? { user_id: value.user.id, email: value.user.email } : undefined;
}

const names = signal<ReadonlyMap<string, string>>(new Map());
const requestedAt = new Map<string, number>();
const wanted: string[] = [];

/** Looks up all IDs requested during one render with a single query. On failure, the IDs are shown until a retry. */
async function loadNames(): Promise<void> {
  const found = await client
    .sql<Account>('SELECT user_id, email FROM system.users WHERE user_id = ANY($1)', [wanted.splice(0)])
    .catch(() => []);
  names.value = new Map([...names.peek(), ...found.map((one) => [one.user_id, nameOfAccount(one)] as const)]);
}

/**
 * Returns the display name for a user ID. The calling component is rendered again when the email address has loaded.
 */
export function userName(id: string): string {
  const own = ownAccount();
  if (id === own?.user_id) {
    return nameOfAccount(own);
  }
  if (!isGenerated(id) || !isAdmin()) {
    return id;
  }
  if (Date.now() - (requestedAt.get(id) ?? 0) > CACHE_MS) {
    requestedAt.set(id, Date.now());
    if (wanted.push(id) === 1) {
      setTimeout(loadNames);
    }
  }
  return names.value.get(id) ?? id;
}

/** Returns the name for the target of an audit entry, such as `user:alice` or `storage:cold`. */
export function targetName(target: string): string {
  const name = target.replace(/^\w+:/, '');
  return target.startsWith('user:') ? userName(name) : name;
}

/** Returns the first 1,000 accounts for the dba and system roles, and the user's own account for other roles. */
export const useUsers = (): Account[] =>
  useSql<Account>(
    isAdmin()
      ? 'SELECT user_id, email FROM system.users WHERE deleted_at IS NULL ORDER BY user_id LIMIT 1000'
      : 'SELECT current_user() AS user_id',
  ).value ?? [];

/** Escapes the wildcards of a LIKE pattern. */
export const escapeLike = (text: string) => text.replace(/[\\%_]/g, '\\$&');

const BY_NAME = `SELECT user_id FROM system.users WHERE user_id = $1
  UNION SELECT user_id FROM system.users WHERE email ILIKE $2`;

/** Resolves a user ID or email address to an ID. An ID takes precedence, and an unknown name is returned unchanged. */
async function findUserId(name: string, signal: AbortSignal): Promise<string> {
  const found = isAdmin()
    ? await client.sql<Account>(BY_NAME, [name, escapeLike(name)], { signal })
    : [ownAccount()!].filter((own) => own.email?.toLowerCase() === name.toLowerCase());
  if (found.length === 0 || found.some((one) => one.user_id === name)) {
    return name;
  }
  if (found.length > 1) {
    throw new Error(`${found.length} accounts have this email address; enter the user ID instead`);
  }
  return found[0]!.user_id;
}

/** Resolves a typed user ID or email address. `id` is empty during the lookup and after an error. */
export function useUserId(typed: string): { id: string; error?: string } {
  const isAddress = typed.includes('@');
  const { value, error } = useLoad(
    async (signal) => ({ typed, id: isAddress ? await findUserId(typed, signal) : typed }),
    [isAddress && typed],
  );
  if (!isAddress) {
    return { id: typed };
  }
  return value?.typed === typed ? { id: value.id } : { id: '', error: error?.message };
}
