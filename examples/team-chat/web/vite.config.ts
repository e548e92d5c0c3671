import react from '@vitejs/plugin-react';
import { defineConfig } from 'vite';
import { VitePWA } from 'vite-plugin-pwa';
import { contentSecurityPolicy } from './policy.ts';

// With `xfwd`, the database does not mistake a visitor for a local client.
const database = { target: process.env.KALAMDB_URL ?? 'http://127.0.0.1:8080', ws: true, xfwd: true };

// Builds src/sw.ts with the list of the built files, and adds it and the manifest to index.html.
const installable = VitePWA({
  strategies: 'injectManifest',
  srcDir: 'src',
  filename: 'sw.ts',
  injectRegister: 'script-defer',
  manifest: {
    name: 'Team Chat',
    theme_color: '#5548d9',
    icons: [
      { src: 'icon-192.png', sizes: '192x192', type: 'image/png' },
      { src: 'icon-512.png', sizes: '512x512', type: 'image/png' },
      { src: 'icon-512.png', sizes: '512x512', type: 'image/png', purpose: 'maskable' },
    ],
  },
});

export default defineConfig({
  plugins: [react(), contentSecurityPolicy(database.target), installable],
  build: { assetsInlineLimit: 0 }, // The policy would block a small font that the build has turned into a data: URL.
  clearScreen: false,
  envPrefix: ['VITE_', 'KALAMDB_URL'], // The prefix KALAMDB_ would expose the backend's password to the page.
  optimizeDeps: { entries: ['index.html', 'src/sw.ts'] },
  server: {
    headers: { 'Service-Worker-Allowed': '/' }, // lets src/sw.ts control the whole page in development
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
