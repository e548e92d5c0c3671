// This file defines no component. Otherwise, Vite would run it again after an edit, and create a second root.
import { KalamProvider } from '@kalamdb/react';
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';
import { App } from './App';
import { client } from './client';

// In development, the content security policy blocks the inline script with which VitePWA would register the worker.
if (import.meta.env.DEV) {
  navigator.serviceWorker?.register('/src/sw.ts', { scope: '/', type: 'module' });
}

createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <KalamProvider client={client}>
      <App />
    </KalamProvider>
  </StrictMode>,
);
