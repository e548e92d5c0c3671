// Hooks for the state of a client: its user, and the rejected writes of its offline queue.
import type { Client } from '@kalamdb/client';
import type { RefusedWrite, WriteQueue } from '@kalamdb/client/offline';
import { useSyncExternalStore } from 'react';
import { useKalamClient } from './context.js';

const NONE: readonly RefusedWrite[] = [];

/** Returns the logged-in user of a client without credentials. Returns null if there is none, and on the server. */
export function useUser(client?: Client): ReturnType<Client['currentUser']> {
  const { onUser, currentUser } = useKalamClient(client);
  return useSyncExternalStore(onUser, currentUser, () => null);
}

/** Returns the queued writes that the server has rejected, including those of pages that have since been closed. */
export function useRefusedWrites(queue: WriteQueue): readonly RefusedWrite[] {
  return useSyncExternalStore(
    queue.subscribe,
    () => queue.refused,
    () => NONE,
  );
}
