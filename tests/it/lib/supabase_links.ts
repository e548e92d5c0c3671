// Settings and helpers for the tests of Supabase's email links.
import assert from 'node:assert/strict';
import { createServerClient } from '@supabase/ssr';
import type { Server } from './server.js';
import { publishableKey } from './supabase.js';
import { authConfig, lastLink } from './supabase_auth.js';

export const [api, site] = ['https://db.example.org', 'https://example.org/home'];
export const config = {
  ...authConfig,
  'supabase.self_deletion': true,
  'supabase.url': api,
  'supabase.redirect_urls': [site, 'myapp://login'],
};

/** Returns the header with which a request comes from a client address, if the server trusts the test as a proxy. */
export const from = (ip?: string): Record<string, string> => (ip ? { 'x-forwarded-for': ip } : {});

/** Returns the client of a web server, which uses PKCE and keeps its state in cookies. */
export function withCookies(server: Server, jar = new Map<string, string>(), ip?: string) {
  return createServerClient(server.url, publishableKey, {
    global: { headers: from(ip) },
    cookies: {
      getAll: () => [...jar].map(([name, value]) => ({ name, value })),
      setAll: (cookies) => cookies.forEach(({ name, value }) => jar.set(name, value)),
    },
  }).auth;
}

/** Requests the URL from the server, and returns the target of the redirect. */
export async function open(server: Server, url: URL, ip?: string): Promise<URL> {
  const reply = await fetch(server.url + url.pathname + url.search, { redirect: 'manual', headers: from(ip) });
  assert.equal(reply.status, 303, await reply.text());
  return new URL(reply.headers.get('location')!);
}
export const openMail = async (server: Server, email: string, ip?: string) =>
  await open(server, await lastLink(server, email), ip);
export const fragment = (url: URL) => Object.fromEntries(new URLSearchParams(url.hash.slice(1)));
export const codeOf = (url: URL) => url.searchParams.get('code') ?? assert.fail(url.href);
