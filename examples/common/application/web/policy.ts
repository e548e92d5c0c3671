// Applies the content security policy of deploy/Caddyfile in development, so that the browser blocks the same requests.
import { createHash, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import react from '@vitejs/plugin-react';
import type { Plugin } from 'vite';

/** Returns production's policy, with only the additions that development needs. */
function developmentPolicy(databaseUrl: string, nonce: string): string {
  const caddyfile = readFileSync(new URL('../deploy/Caddyfile', import.meta.url), 'utf8');
  const production = /^\s*header Content-Security-Policy "(.*)"/m.exec(caddyfile)?.[1];
  if (!production) {
    throw new Error('deploy/Caddyfile has no line with: header Content-Security-Policy "..."');
  }

  // In production, the database has the page's origin.
  const { origin } = new URL(databaseUrl);
  const policy = new Map<string, string[]>();
  for (const directive of production.replaceAll("'self'", `'self' ${origin} ws${origin.slice(4)}`).split(';')) {
    const [name, ...sources] = directive.trim().split(/\s+/);
    policy.set(name, sources);
  }

  /** Adds a source to the first of the directives, which inherits from the others if it is missing. */
  function allow(source: string, ...names: string[]) {
    const sources = names.map((name) => policy.get(name)).find(Boolean);
    // A hash or a nonce would disable 'unsafe-inline'.
    if (sources && (source === 'blob:' || !sources.includes("'unsafe-inline'"))) {
      policy.set(names[0], [...sources, source]);
    }
  }
  // Vite reconnects with a worker, starts React's hot reloading with an inline script, and inserts CSS as elements.
  // Its option html.cspNonce would also exempt the scripts and style sheets of index.html, which production blocks.
  const preamble = createHash('sha256').update(react.preambleCode.replace('__BASE__', '/')).digest('base64');
  allow('blob:', 'worker-src', 'child-src', 'script-src', 'default-src');
  allow(`'sha256-${preamble}'`, 'script-src', 'default-src');
  allow(`'nonce-${nonce}'`, 'style-src', 'default-src');
  return [...policy].map(([name, sources]) => [name, ...sources].join(' ')).join('; ');
}

export function contentSecurityPolicy(databaseUrl: string): Plugin {
  const nonce = randomUUID();
  return {
    name: 'content-security-policy',
    apply: 'serve',
    config: () => ({ server: { headers: { 'Content-Security-Policy': developmentPolicy(databaseUrl, nonce) } } }),
    transformIndexHtml: () => [{ tag: 'meta', attrs: { property: 'csp-nonce', nonce } }],
  };
}
