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

/** Opens a link that must show the confirmation page, and returns the fields that its button submits. */
export async function openPage(server: Server, url: URL): Promise<URLSearchParams> {
  const reply = await fetch(server.url + url.pathname + url.search, { redirect: 'manual' });
  const html = await reply.text();
  assert.equal(reply.status, 200, html);
  assert.match(reply.headers.get('content-security-policy')!, /frame-ancestors 'none'/);
  assert.equal(reply.headers.get('cache-control'), 'no-store');
  const unescapeHtml = (text: string) => text.replace(/&#(\d+);/g, (_, code) => String.fromCharCode(Number(code)));
  const fields = [...html.matchAll(/<(?:input type="hidden"|button) name="(\w+)" value="([^"]*)"/g)];
  return new URLSearchParams(fields.map(([, name, value]): [string, string] => [name, unescapeHtml(value)]));
}

export const submit = (server: Server, body: URLSearchParams, headers: Record<string, string> = {}) =>
  fetch(`${server.url}/auth/v1/confirm`, { method: 'POST', body, headers, redirect: 'manual' });

/** Opens a link, presses the button of its confirmation page, and returns the target of the redirect. */
export async function confirm(server: Server, url: URL): Promise<URL> {
  const reply = await submit(server, await openPage(server, url));
  assert.equal(reply.status, 303, await reply.text());
  return new URL(reply.headers.get('location')!);
}
export const confirmMail = async (server: Server, email: string) =>
  await confirm(server, await lastLink(server, email));

export const fragment = (url: URL) => Object.fromEntries(new URLSearchParams(url.hash.slice(1)));
export const codeOf = (url: URL) => url.searchParams.get('code') ?? assert.fail(url.href);
