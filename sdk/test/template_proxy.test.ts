// Compares the paths that the templates forward in development and in production.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { FileRef } from '@kalamdb/client';

const read = (path: string) => readFileSync(join(import.meta.dirname, '../../examples', path), 'utf8');

test("the team chat's configuration of Vite adds only its service worker", () => {
  const own = read('team-chat/web/vite.config.ts');
  const common = own.replace(/^\/\/ Builds src\/sw[^]*?^}\);\n\n|^.*(-pwa|src\/sw\.ts).*\n|, installable/gm, '');
  assert.equal(common, read('common/assistant/web/vite.config.ts'));
});

test('Vite and Caddy forward the same paths, including downloads and MCP', () => {
  const proxy: Record<string, string | { target: string }> = runInNewContext(
    read('common/assistant/web/vite.config.ts').replace(/^import .*|^export default/gm, ''),
    { defineConfig: (config: object) => config, react() {}, contentSecurityPolicy() {}, process: { env: {} } },
  ).server.proxy;
  const vite = Object.entries(proxy).map(([path, to]) => [path, new URL(typeof to === 'string' ? to : to.target).port]);
  const handlers = read('common/application/deploy/Caddyfile').matchAll(/handle (\S+) \{\s*reverse_proxy \S+:(\d+)/g);
  assert.deepEqual(
    [...handlers].map(([, pattern, port]) => [pattern, port]),
    vite.map(([path, port]) => [`${path}*`, port]),
  );

  const portOf = (path: string) => vite.find(([prefix]) => path.startsWith(prefix))?.[1];
  for (const [prefix, port] of vite) {
    assert.equal(portOf(prefix), port, 'Vite takes the first match, and Caddy the longest');
  }
  const download = FileRef.prototype.getDownloadUrl.call({ id: '1', sub: 'f0001' }, '', 'app', 'photos');
  for (const path of [download, '/v1/ws', '/mcp', '/oauth/token', '/.well-known/oauth-protected-resource/mcp']) {
    assert.equal(portOf(path), '8080', path);
  }
  assert.deepEqual(['/api/search', '/ui/', '/metrics'].map(portOf), ['8000', undefined, undefined]);
});
