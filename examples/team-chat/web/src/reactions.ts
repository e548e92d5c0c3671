// The reactions to a message, including the user's changes that the live query has not reported yet.
import { useEffect, useState, useSyncExternalStore } from 'react';
import { client, queue } from './client';
import { type MessageRow, REACT, type ReactionRow, UNREACT } from './queries';
import { save } from './Unsaved';

const EMOJIS = ['👍', '🎉', '😂', '👀']; // A check constraint of team.reactions has the same list.

/** Returns the queued changes to a message's reactions as JSON, so that equal results cause no render. */
function findQueued(message: string) {
  const changes = queue.waiting
    .map(({ request }) => request)
    .filter(({ sql, params }) => (sql === REACT || sql === UNREACT) && params![1] === message);
  return JSON.stringify(Object.fromEntries(changes.map(({ sql, params }) => [params![2], sql === REACT])));
}

export function useReactions({ room, id }: MessageRow, me: string, reactions: ReactionRow[] = []) {
  const queued = JSON.parse(useSyncExternalStore(queue.subscribe, () => findQueued(id)));
  // A change can leave the queue before the live query reports it.
  const [chosen, setChosen] = useState<Record<string, boolean>>();
  useEffect(() => setChosen(undefined), [JSON.stringify(reactions.map(({ emoji, sender }) => emoji + sender))]);

  return EMOJIS.map((emoji) => {
    const stored = reactions.filter((one) => one.emoji === emoji).map(({ sender }) => sender);
    const mine: boolean = chosen?.[emoji] ?? queued[emoji] ?? stored.includes(me);
    async function write() {
      setChosen((all) => ({ ...all, [emoji]: !mine }));
      await client.sql(mine ? UNREACT : REACT, [room, id, emoji]).catch((error) => {
        setChosen(undefined);
        throw error;
      });
    }
    const users = [...(mine ? [me] : []), ...stored.filter((user) => user !== me)];
    return { emoji, users, mine, toggle: () => save(write) };
  });
}
