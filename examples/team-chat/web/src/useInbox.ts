// The user's rooms with their previews and unread counts, and the read marks.
import { useLiveQuery, useRefusedWrites } from '@kalamdb/react';
import { useEffect, useState } from 'react';
import { client, ignore, queue } from './client';
import type { TeamMarks } from './kalam';
import { useMentions } from './mentions';
import { useHeartbeat } from './presence';
import { useNotifications } from './push';
import { CLOSE_IF_DELETED, combineInbox, INBOX, type InboxRow, MARK_READ, MARK_READ_MS, MARKS } from './queries';
import { MUTES, REMAINING, ROOMS, SENT, TRIM_SENT, TRIM_SENT_AT } from './queries';

type Mark = Pick<TeamMarks, 'room' | 'seen'>;

// A delayed mark is stored on the device until the server has it, because a closing page may be unable to send it.
const keyOf = (room: string) => `inbox ${client.currentUser()?.id} mark ${room}`;
const findUnsent = (): Mark[] =>
  Object.entries(localStorage)
    .filter(([key]) => key.startsWith(keyOf('')))
    .map(([key, seen]) => ({ room: key.slice(keyOf('').length), seen }));
const sending = new Map<string, string>();
let timer: ReturnType<typeof setTimeout> | undefined;

/** Sends the delayed marks. A mark never moves backward, so it is harmless to repeat. */
export function sendMarks() {
  clearTimeout(timer);
  timer = undefined;
  async function send({ room, seen }: Mark) {
    const key = keyOf(room);
    if (sending.get(key) !== seen) {
      sending.set(key, seen);
      await client.sql(MARK_READ, [room, seen], { repeatable: true }).finally(() => sending.delete(key));
      if (localStorage[key] === seen) {
        localStorage.removeItem(key);
      }
    }
  }
  return Promise.allSettled(findUnsent().map(send));
}
document.addEventListener('visibilitychange', sendMarks); // This also fires when a visible page closes.

/** `open` is the id of the open room. A local mark clears a badge at once, and lasts until the server has stored it. */
export function useInbox(me: string, open: string) {
  const rooms = useLiveQuery(ROOMS);
  const latest = useLiveQuery(INBOX);
  const marks = useLiveQuery(MARKS);
  const sent = useLiveQuery(SENT);
  const remaining = useLiveQuery(REMAINING);
  const queries = [rooms, latest, marks, sent, remaining];
  const muted = useLiveQuery(MUTES).rows.map(({ room }) => room);
  const mentions = useMentions(open, muted);
  const [local, setLocal] = useState(findUnsent);
  const loaded = queries.some(({ status }) => status === 'loading') ? [] : rooms.rows;
  const rows = combineInbox(loaded, latest.rows, [...marks.rows, ...local], sent.rows, remaining.rows);
  const mentionsIn = ({ id }: InboxRow) => mentions.rows.filter(({ room }) => room === id);
  const isLive = queries.every(({ status }) => status === 'live');
  const notifications = useNotifications(me, isLive);
  useHeartbeat(isLive, rooms.rows.length);

  // <Unsaved> names the room of a failed write, even after the user's removal from it.
  useEffect(() => rooms.rows.forEach(({ id, name }) => (localStorage[`inbox ${me} name ${id}`] = name)), [rooms.rows]);
  const direct = rows.find(({ id, invitation, status }) => isLive && id === open && !invitation && status === 'open');
  const refusals = useRefusedWrites(queue).length;
  useEffect(() => void (direct && client.sql(CLOSE_IF_DELETED, [open]).catch(ignore)), [direct?.id, refusals]);

  function markRead({ id: room, last, unmarked }: InboxRow) {
    if (unmarked > 0) {
      setLocal((all) => [...all, { room, seen: last!.number }]);
      localStorage[keyOf(room)] = Math.max(+last!.number, localStorage[keyOf(room)] ?? 0);
      timer ??= setTimeout(sendMarks, MARK_READ_MS);
    }
  }
  useEffect(() => {
    const isStored = (one: Mark) => marks.rows.some(({ room, seen }) => room === one.room && +seen >= +one.seen);
    setLocal((all) => all.filter((one) => !isStored(one)));
  }, [marks.rows]);
  useEffect(() => void sendMarks(), [open]);
  // team.sent has only 200 messages, so the mark follows the user's own ones, even if another page has sent them.
  useEffect(() => rows.filter(({ last, unread }) => isLive && unread === 0 && last?.sender === me).forEach(markRead));
  // A local mark does not suffice, because the user's other devices would count the removed messages as unread.
  useEffect(() => {
    for (const { room, seen } of isLive ? marks.rows : []) {
      const read = sent.rows.find((one) => one.room === room)?.numbers.filter((n) => n! <= +seen) ?? [];
      if (read.length >= TRIM_SENT_AT) {
        client.sql(TRIM_SENT, [room, seen]).catch(ignore);
      }
    }
  }, [marks.rows, isLive]);

  const error = queries.find((one) => one.error)?.error ?? mentions.error;
  const isOffline = rooms.status === 'reconnecting';
  const lost = isLive && !rows.some(({ id }) => id === open) && localStorage[`inbox ${me} name ${open}`];
  return { rows, muted, notifications, markRead, mentionsIn, error, isLive, isOffline, lost };
}

/** Deletes the marks and the names of rooms that the device has stored for a user. */
export function discardInbox(user: string) {
  Object.keys(localStorage).forEach((key) => key.startsWith(`inbox ${user} `) && localStorage.removeItem(key));
}
