// Preferences that are stored in the browser.
import { effect, signal, type Signal } from '@preact/signals';

const PREFIX = 'kalamdb.';

function read<T>(name: string, fallback: T, storage: Storage): T {
  try {
    return JSON.parse(storage.getItem(PREFIX + name)!) ?? fallback;
  } catch {
    return fallback;
  }
}

/**
 * Returns a signal whose value persists across reloads. It is shared by all tabs, unless `storage` is sessionStorage.
 */
export function stored<T>(name: string, fallback: T, storage = localStorage): Signal<T> {
  const value = signal(read(name, fallback, storage));
  addEventListener('storage', ({ key, storageArea: area }) => {
    if (key === PREFIX + name && area === storage) {
      value.value = read(name, fallback, storage);
    }
  });
  effect(() => {
    try {
      storage.setItem(PREFIX + name, JSON.stringify(value.value));
    } catch {
      // Storage is full or blocked, so the value lasts only until the next reload.
    }
  });
  return value;
}

/** Returns 128 random bits in hexadecimal. `crypto.randomUUID` is not used because it requires HTTPS. */
export const newId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');

export type Theme = 'system' | 'light' | 'dark';
export const theme = stored<Theme>('theme', 'system');
effect(() => {
  document.documentElement.dataset.theme = theme.value;
});

/** If true, times are shown in the browser's time zone instead of UTC. */
export const localTime = stored('localTime', false);
