// Settings and assertions for the tests of /auth/v1.
import assert from 'node:assert/strict';
import type { AuthError } from '@supabase/supabase-js';
import { findLeader, startCluster } from './cluster.js';
import { startGroups } from './groups.js';
import { eventually } from './random.js';
import { type Config, Server } from './server.js';
import { mailsTo, type Session } from './signup.js';
import { publishableKey, supabaseConfig } from './supabase.js';

export const password = 'Long-Enough-7!';
export const newPassword = 'Another-One-8!';
export const authConfig: Config = {
  ...supabaseConfig,
  'auth.allow_signup': true,
  'auth.allow_anonymous': true,
  'supabase.user_sql': true,
};

/** Exchanges a refresh token at /auth/v1, and returns the new session with the HTTP status. */
export async function refreshInSupabase({ url }: Server, { refresh_token }: Pick<Session, 'refresh_token'>) {
  const request = { method: 'POST', headers: { apikey: publishableKey }, body: JSON.stringify({ refresh_token }) };
  const response = await fetch(`${url}/auth/v1/token?grant_type=refresh_token`, request);
  return { ...((await response.json()) as Session), status: response.status };
}

/** Each function returns the nodes of a new deployment. Clients use the first. */
export const deployments: Record<string, (config: Config) => Promise<Server[]>> = {
  'one server': async (config) => [await Server.start({ config })],
  'a follower': async (config) => {
    const nodes = await startCluster({ config });
    const leader = await findLeader(nodes);
    await eventually(() => leader.root().ok('SELECT id FROM auth.users'));
    return [...nodes.filter((node) => node !== leader), leader];
  },
  'two groups': async (config) => (await startGroups([1, 1], config)).groups.flat().reverse(),
};

/** Asserts that a call succeeds, and returns its data. */
export async function ok<R extends { data?: unknown; error: AuthError | null }>(
  pending: Promise<R>,
): Promise<(R & { error: null })['data']> {
  const { data, error } = await pending;
  assert.ifError(error);
  return data;
}

export async function fails(pending: Promise<{ error: AuthError | null }>, status: number, code?: string) {
  const { error } = await pending;
  assert.deepEqual([error?.status, error?.code], [status, code], error?.message);
}

export const lastLink = async (server: Server, email: string) => new URL((await mailsTo(server, email)).at(-1)!.link!);
