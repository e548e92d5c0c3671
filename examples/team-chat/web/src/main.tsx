// This file defines no component. Otherwise, Vite would run it again after an edit, and create a second root.
import { KalamProvider } from '@kalamdb/react';
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';
import { App } from './App';
import { client } from './client';

if (import.meta.env.DEV) {
  navigator.serviceWorker?.register('/src/sw.ts', { scope: '/', type: 'module' }); // See vite.config.ts.
}

createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <KalamProvider client={client}>
      <App />
    </KalamProvider>
  </StrictMode>,
);
