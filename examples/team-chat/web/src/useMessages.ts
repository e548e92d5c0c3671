// The live queries of a list of messages. They have no joins, which the server would evaluate for each new message.
import type { Snapshot } from '@kalamdb/client';
import { useLiveQuery } from '@kalamdb/react';
import { useEffect, useMemo } from 'react';
import { ignore } from './client';
import { CONTEXT, FOLLOW_MESSAGES, FOLLOW_REACTIONS, MAX_ID, MESSAGES, type MessageRow, PAGE } from './queries';
import { REACTIONS, REACTIONS_PAGE, type ReactionRow } from './queries';

const table = 'team.messages';

/** Returns a room's newest messages. */
export const useNewest = (room?: string) =>
  useLiveQuery(room ? MESSAGES : null, [room ?? null, PAGE], { table, follow: FOLLOW_MESSAGES });

/** Returns the messages up to the one with the id `end`, if that is set. */
export const useMessagesUpTo = (room: string, end?: string, limit = PAGE) =>
  useLiveQuery(end ? CONTEXT : null, [room, end ?? null, limit], { table });

/** Returns one message, or null if it has been deleted, or undefined while it loads. */
export function useMessage(room: string, id?: string | null) {
  const { rows, status } = useMessagesUpTo(room, id ?? undefined, 1);
  return rows.find((row) => row.id === id) ?? (status === 'live' ? null : undefined);
}

/** Returns the message that a reply quotes, or null if it has been deleted, or undefined if the list cannot tell. */
export function findOriginal({ rows, hasMore }: Snapshot<MessageRow>, { reply_to, sent_at }: MessageRow) {
  const oldest = rows.at(-1)?.id;
  if (reply_to && oldest) {
    const mayBePending = rows.some((row) => row.$pending && row.sent_at <= sent_at); // Such a row has no id yet.
    const isInRange = !hasMore || BigInt(reply_to) > BigInt(oldest);
    return rows.find(({ id }) => id === reply_to) ?? (isInRange && !mayBePending ? null : undefined);
  }
}

/** Loads the reactions to a list that ends with the message `end`, and returns them by the id of their message. */
export function useListReactions(room: string | undefined, messages: readonly MessageRow[], end = `${MAX_ID}`) {
  const params = [room ?? null, end, REACTIONS_PAGE] as const;
  const { rows, status, error, hasMore, loadMore } = useLiveQuery(room ? REACTIONS : null, params, {
    follow: FOLLOW_REACTIONS,
  });
  const [oldest, loaded] = [messages.at(-1)?.id, rows.at(-1)?.message];
  const isPartial = hasMore && !!oldest && BigInt(loaded ?? MAX_ID) >= BigInt(oldest);
  useEffect(() => void (isPartial && loadMore(rows.length).catch(ignore)), [isPartial, rows.length]);
  const byMessage = useMemo(
    () =>
      rows.reduce(
        (all, row) => all.set(row.message, [row, ...(all.get(row.message) ?? [])]),
        new Map<string, ReactionRow[]>(),
      ),
    [rows],
  );
  return { byMessage, status, error };
}
