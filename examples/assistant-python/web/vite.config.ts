import react from '@vitejs/plugin-react';
import { defineConfig } from 'vite';

export default defineConfig({
  plugins: [react()],
  clearScreen: false,
  envPrefix: ['VITE_', 'KALAMDB_URL'], // The prefix KALAMDB_ would expose the backend's password to the page.
  server: { proxy: { '/api': `http://127.0.0.1:${process.env.BACKEND_PORT ?? 8000}` } },
});
