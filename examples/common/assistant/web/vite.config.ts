import react from '@vitejs/plugin-react';
import { defineConfig } from 'vite';
import { contentSecurityPolicy } from './policy.ts';

// With `xfwd`, the database does not mistake a visitor for a local client.
const database = { target: process.env.KALAMDB_URL ?? 'http://127.0.0.1:8080', ws: true, xfwd: true };

export default defineConfig({
  plugins: [react(), contentSecurityPolicy(database.target)],
  build: { assetsInlineLimit: 0 }, // The policy would block a small font that the build has turned into a data: URL.
  clearScreen: false,
  envPrefix: ['VITE_', 'KALAMDB_URL'], // The prefix KALAMDB_ would expose the backend's password to the page.
  server: {
    // deploy/Caddyfile forwards the same paths. The first match applies.
    proxy: {
      '/v1/': database,
      '/api/v1/files/': database,
      '/mcp': database,
      '/oauth/': database,
      '/.well-known/oauth-': database,
      '/api/': `http://127.0.0.1:${process.env.BACKEND_PORT ?? 8000}`,
    },
  },
});
