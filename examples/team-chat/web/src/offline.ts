// Prepares the rooms for reading and writing without a network.
import type { Watched } from '@kalamdb/client';
import { useLiveQuery } from '@kalamdb/react';
import { useEffect, useState, useSyncExternalStore } from 'react';
import { queue } from './client';
import { type InboxRow, MEMBERS, type MessageRow } from './queries';
import { useListReactions, useNewest } from './useMessages';

const TURN_MS = 30_000;
const MAX_FOLLOWED_MEMBERS = 50;

/**
 * Lets the SDK cache unread rooms. Up to 20 load once, with their members. Following all of them would double the
 * deliveries of each message, so the small ones then take turns, and a page follows only one at a time.
 */
export function usePreload(rooms: InboxRow[], open?: InboxRow) {
  const [cached] = useState(new Map<string, number>()); // the number of each room's last cached message
  const [turn, setTurn] = useState({ id: '', isFirst: true, endsAt: 0 });
  const room = rooms.find(({ id }) => id === turn.id && cached.get(id) !== Infinity);
  const messages = useNewest(room?.id);
  const reactions = useListReactions(room?.id, messages.rows);
  const members = useLiveQuery(room && turn.isFirst ? MEMBERS : null, [turn.id]);
  useEffect(() => {
    if (
      room &&
      (messages.status !== 'live' || reactions.status !== 'live' || (turn.isFirst && members.status !== 'live'))
    ) {
      return;
    } else if (room) {
      cached.set(room.id, members.rows.length > MAX_FOLLOWED_MEMBERS ? Infinity : Number(room.last?.number));
    }
    const unread = rooms.filter((one) => one.unread > 0 && one !== open).slice(0, 20);
    const first = unread.find(({ id }) => !cached.has(id));
    const next = first ?? unread.findLast(({ id, last }) => cached.get(id)! < +last!.number);
    const start = () => next && setTurn({ id: next.id, isFirst: !!first, endsAt: Date.now() + TURN_MS });
    const timer = setTimeout(start, first ? 0 : turn.endsAt - Date.now());
    return () => clearTimeout(timer);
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
