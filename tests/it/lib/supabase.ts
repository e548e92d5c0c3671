// The settings that enable the API for Supabase's clients, and unmodified clients for it.
import assert from 'node:assert/strict';
import { createClient, type SupabaseClient } from '@supabase/supabase-js';
import { PATIENCE_MS } from './random.js';
import type { Config } from './server.js';

export const publishableKey = 'sb_publishable_for_tests';
export const secretKey = 'sb_secret_0123456789abcdef0123456789abcdef';

export const supabaseConfig: Config = {
  'supabase.enabled': true,
  'supabase.publishable_key': publishableKey,
  'supabase.secret_key': secretKey,
};

/** Returns a client without timers or storage. With `token`, it sends that token and has no `auth` member. */
export function connect(server: { url: string }, key = publishableKey, token?: string): SupabaseClient {
  return createClient(server.url, key, {
    auth: { persistSession: false, autoRefreshToken: false },
    realtime: { timeout: PATIENCE_MS },
    accessToken: token === undefined ? undefined : async () => token,
  });
}

/** Returns the data of a response that must have succeeded. */
export async function dataOf<T>(request: PromiseLike<{ data: T; error: unknown }>): Promise<NonNullable<T>> {
  const { data, error } = await request;
  assert.deepEqual(error, null);
  return data!;
}

/** Returns the status and the error code of a query's response. */
export async function failureOf(request: PromiseLike<{ status: number; error: { code: string } | null }>) {
  const { status, error } = await request;
  return [status, error?.code];
}
