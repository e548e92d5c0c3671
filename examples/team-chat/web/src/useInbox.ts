// The user's rooms with their previews and unread counts, and the read marks.
import { useLiveQuery } from '@kalamdb/react';
import { useEffect, useState } from 'react';
import { client, ignore } from './client';
import type { TeamLatest, TeamMarks } from './kalam';
import { combineInbox, INBOX, type InboxRow, MARK_READ, MARK_READ_MS, MARKS, ROOMS, type RoomRow } from './queries';

/** The last message that was read in each room, until its mark is sent. */
const unsent = new Map<string, string>();
let timer: ReturnType<typeof setTimeout> | undefined;

function sendMarks() {
  for (const [room, message] of unsent) {
    // A mark never moves backward, so it is harmless to repeat.
    client.sql(MARK_READ, [room, message], { repeatable: true }).catch(ignore);
  }
  unsent.clear();
}
function sendAndPause() {
  timer = unsent.size > 0 ? setTimeout(sendAndPause, MARK_READ_MS) : undefined;
  sendMarks();
}
document.addEventListener('visibilitychange', sendMarks); // This also fires when the page closes.

/** `open` is the id of the open room. A local mark clears a badge at once, and lasts until the server has stored it. */
export function useInbox(me: string, open: string) {
  const rooms = useLiveQuery<RoomRow>(ROOMS);
  const latest = useLiveQuery<TeamLatest>(INBOX);
  const marks = useLiveQuery<TeamMarks>(MARKS);
  const [local, setLocal] = useState<TeamMarks[]>([]);
  const isLoading = latest.status === 'loading' || marks.status === 'loading';
  const rows = combineInbox(me, isLoading ? [] : rooms.rows, latest.rows, [...marks.rows, ...local]);

  function markRead({ id, last }: InboxRow) {
    setLocal((all) => [...all.filter(({ room }) => room !== id), { room: id, seen: last!.number }]);
    unsent.set(id, last!.message ?? '0');
    if (!timer) {
      sendAndPause();
    }
  }
  useEffect(() => {
    const isStored = (one: TeamMarks) => marks.rows.some(({ room, seen }) => room === one.room && +seen >= +one.seen);
    setLocal((all) => all.filter((one) => !isStored(one)));
  }, [marks.rows]);
  useEffect(() => sendMarks, [open]);
  // A user's own message marks its room as read, even if the queue sends it after the room has closed.
  useEffect(() => rows.filter(({ last, unmarked }) => unmarked > 0 && last!.sender === me).forEach(markRead));

  return { rows, markRead, error: rooms.error ?? latest.error ?? marks.error };
}
