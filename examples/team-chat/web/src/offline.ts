// Prepares the rooms for reading and writing without a network.
import type { Watched } from '@kalamdb/client';
import { useEffect, useRef, useSyncExternalStore } from 'react';
import { client, queue } from './client';
import { type InboxRow, MEMBERS, MESSAGES, type MessageRow, PAGE } from './queries';

const MAX_ROOMS = 20;

/** Listens until the rows have arrived. The SDK caches them, and ends the subscription a few seconds later. */
function load(watch: { subscribe(listener: (snapshot: { status: string }) => void): () => void }) {
  // The first call of the listener precedes the return of `subscribe`.
  const stop = watch.subscribe(({ status }) => ['live', 'error'].includes(status) && queueMicrotask(() => stop()));
}

/** Loads the newest messages of each unread room once, and the names of its members. */
export function usePreload(rooms: InboxRow[], isLive: boolean) {
  const loaded = useRef(new Set<string>());
  useEffect(() => {
    for (const { id, unread } of rooms) {
      if (isLive && unread > 0 && !loaded.current.has(id) && loaded.current.size < MAX_ROOMS) {
        loaded.current.add(id);
        load(client.watch(MESSAGES, [id, PAGE], { table: 'team.messages' }));
        load(client.watch(MEMBERS, [id]));
      }
    }
  });
}

/** Returns the user's queued messages to a room. A live query shows them itself, but only after it has loaded. */
export function useQueued(room: string) {
  return useSyncExternalStore(queue.subscribe, () => queue.waiting)
    .filter(({ row }) => row?.kind === 'insert' && row.table === 'team.messages' && row.values.room === room)
    .map(({ key, user, createdAt, row, files }) => {
      const [attachment] = Object.values(files ?? {});
      const message = { ...row!.values, id: key, sender: user, sent_at: createdAt, attachment };
      return { ...message, $key: key, $pending: true } as unknown as Watched<MessageRow>;
    });
}
