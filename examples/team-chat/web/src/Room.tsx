// An open room: its messages, read mark and typing indicators.
import type { KalamError, Watched } from '@kalamdb/client';
import { useLiveQuery, WhenVisible } from '@kalamdb/react';
import { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from 'react';
import { Composer } from './Composer';
import { client, ignore } from './client';
import { useDraft } from './draft';
import { mentionPattern } from './findMentions';
import { Back } from './Inbox';
import { Icon, IconButton } from './icons';
import type { TeamPeople } from './kalam';
import { ASSISTANT, Draft, Message, toQuote } from './Message';
import { useQueued } from './offline';
import { Closed, Members, Search, usePanel } from './Panels';
import { Online } from './presence';
import { Mute, useCloseNotifications } from './push';
import { DISMISS_MENTIONS, findContext, findFirstUnread, type InboxRow, loadOlder } from './queries';
import { MAX_TYPING_MEMBERS, MEMBERS, type MessageRow, TYPING } from './queries';
import { save, Unsaved } from './Unsaved';
import { Alert, useAction } from './ui';
import { sendMarks, type useInbox } from './useInbox';
import { findOriginal, useListReactions, useMessage, useMessagesUpTo, useNewest } from './useMessages';

/** Up to this many unread messages load at once, so that the user can scroll from the first one to the newest. */
const MAX_CATCH_UP = 500;

/** `linked` is the id of the message whose notification the user has clicked. */
type Props = { me: TeamPeople; room: InboxRow; inbox: ReturnType<typeof useInbox>; linked?: string };

export function Room({ me, room, inbox, linked }: Props) {
  // For a search result or a distant page, the messages around it replace the newest ones.
  const [context, setContext] = useState<{ end: string }>();
  const newest = useNewest(room.id);
  const around = useMessagesUpTo(room.id, context?.end);
  const messages = context ? around : newest;
  const reactions = useListReactions(room.id, messages.rows, context?.end);
  const { rows: members, error: membersError } = useLiveQuery(MEMBERS, [room.id]);
  const indicators = useLiveQuery(TYPING, [room.id]).rows;
  const [panel, setPanel] = usePanel();
  const [target, setTarget] = useState<{ id: string }>(); // the message of the last link, result or quotation
  const [replyTo, setReplyTo] = useDraft(me.id, room.id, 'reply');
  const [selected, setSelected] = useState<string>();
  const [device, setDevice] = useState(''); // 'mouse', 'touch' or 'keyboard', whichever the list has seen last
  const [isScrolled, setScrolled] = useState(false);
  const [edited, setEdited] = useState<Watched<MessageRow>[]>([]);
  const paging = useAction();
  const opening = useAction();
  const thread = useRef<HTMLDivElement>(null);

  const live = messages.status === 'live';
  // A message that has left the list stays while its editor is open, so that the unsaved text is not lost.
  const retained = edited.filter(({ $key }) => !messages.rows.some((row) => row.$key === $key));
  const queued = useQueued(room.id);
  const isMissing = inbox.isOffline && messages.status === 'loading';
  const rows = isMissing ? queued : [...retained, ...messages.rows.toReversed()];
  const names = useMemo(() => new Map(members.map(({ user_id, name }) => [user_id, name])), [members]);
  const mentionable = useMemo(() => mentionPattern([...names.values(), 'assistant']), [names]);
  const unknown = names.size > 0 ? 'Former member' : '…'; // A loaded list contains at least the user.
  const special = { [ASSISTANT]: 'Assistant', [me.id]: me.name };
  const nameOf = useCallback((id: string) => special[id] ?? names.get(id) ?? unknown, [names, me]);
  // A message ends its sender's typing indicator before that expires.
  const typing = indicators.filter(
    (one) => !rows.some((row) => row.sender === one.sender && row.sent_at >= one.typed_at),
  );
  const typists = typing.filter(({ sender }) => sender !== me.id && names.has(sender));
  const draft = typing.find(({ sender }) => sender === ASSISTANT)?.draft;
  const mentions = inbox.mentionsIn(room);
  // A draft has only the id of the message that it replies to, so that it keeps no text that has been deleted.
  const original = useMessage(room.id, replyTo);
  const quoted = messages.rows.find(({ id }) => id === replyTo) ?? original;
  const noQuote = original === null ? 'a deleted message' : '…';
  // The list can be older than the inbox. Until it has the room's last message, nothing counts as read.
  const lastId = BigInt(room.last?.message ?? 0);
  const hasLast = !lastId || newest.rows.some(({ id }) => id && BigInt(id) >= lastId);
  const isLoaded = newest.status === 'live' && inbox.isLive && hasLast;
  const isBehind = inbox.isOffline && !isMissing && !context && !hasLast;
  const tabStop = rows.find(({ $key }) => $key === selected) ?? rows.at(-1);

  // Unread messages get a line, except for a single one that arrives in view. They are marked as read only after both
  // the line and the end of the list have been on the screen. A line's position is the read mark that it follows.
  const [line, setLine] = useState(Infinity);
  const [seenLine, setSeenLine] = useState<number>();
  const hasCaughtUp = useRef(false);
  useEffect(() => void (hasCaughtUp.current ||= isLoaded && room.unread === 0));
  if (isLoaded && line !== room.seen && room.unread > (hasCaughtUp.current && !isScrolled ? 1 : 0)) {
    setLine(room.seen);
  }
  // Offline, nothing is marked, so messages can arrive below a line that the user has left behind.
  useEffect(() => void (isScrolled || setSeenLine(undefined)), [inbox.isLive]);
  const hasLine = !messages.hasMore || +messages.rows.at(-1)!.number <= line;
  const firstUnread = hasLine && rows.find((row) => +row.number > line && row.sender !== me.id);
  const awaitsLine = room.unread > 0 && line === room.seen && line !== seenLine && (!hasLine || !!firstUnread);
  const goesToLine = awaitsLine && isLoaded && !isScrolled && !linked && !target;
  async function loadLine() {
    if (room.unmarked > MAX_CATCH_UP || !(await newest.loadMore(room.unmarked).then(() => true, ignore))) {
      const first = await findFirstUnread(client, room);
      await (first && findContext(client, room.id, first).then(showContext));
      setSeenLine(line);
    }
  }
  useLayoutEffect(() => {
    if (goesToLine && hasLine) {
      thread.current!.querySelector('.new')!.scrollIntoView();
    } else if (goesToLine) {
      opening.run(loadLine);
    }
  }, [goesToLine, firstUnread]);

  function markRead() {
    inbox.markRead(room);
    if (mentions.length > 0) {
      client.sql(DISMISS_MENTIONS, [room.id, `${lastId}`]).catch(ignore);
    }
    // The messages that were unread when the room opened are marked at once, and later ones after a delay.
    if (!hasCaughtUp.current) {
      sendMarks();
    }
  }
  function send(body: string, attachment: File | null) {
    const row = { room: room.id, body, reply_to: replyTo ?? null, attachment };
    const isCanceled = ({ code }: KalamError) => code === 'DISCARDED' && client.currentUser()?.id === me.id;
    const insert = () => newest.insert(row).catch((error) => isCanceled(error) || Promise.reject(error));
    save(insert, body || attachment?.name);
    setReplyTo(undefined);
    showNewest();
  }
  function showNewest() {
    setContext(undefined);
    setTarget(undefined);
    thread.current!.scrollTop = 0;
  }
  function showContext(next: { target: string; end: string }) {
    setContext(next);
    setTarget({ id: next.target });
  }
  function showResult(id: string) {
    if (matchMedia('(max-width: 1000px)').matches) {
      setPanel(undefined); // It covers the room.
    }
    jump(id);
  }
  const showOlder = () => paging.run(() => loadOlder(client, messages).then((next) => next && showContext(next)));
  const showLater = () => opening.run(() => findContext(client, room.id, context!.end).then(showContext));
  const jump = useCallback((id: string) => setTarget({ id }), []);
  // Loads the target if necessary. Its message then scrolls into view.
  useEffect(() => {
    const isTarget = ({ id }: MessageRow) => id === target?.id;
    if (target && !rows.some(isTarget) && messages.status !== 'loading') {
      const find = async () => (newest.rows.some(isTarget) ? undefined : findContext(client, room.id, target.id));
      opening.run(() => find().then(setContext));
    }
  }, [target]);

  useCloseNotifications(room.id);
  useEffect(() => {
    if (linked && isLoaded) {
      location.replace(`#room=${room.id}`); // Otherwise, each reconnection would return to the message.
      jump(linked);
    }
  }, [linked, isLoaded]);

  return (
    <>
      <main>
        <header>
          <Back />
          <h2>
            {room.name}
            {room.peer && <Online room={room.id} user={room.peer} />}
          </h2>
          <Mute room={room.id} />
          <IconButton icon="search" title="Search" onClick={() => setPanel('Search')} />
          <IconButton icon="people" title="Members" onClick={() => setPanel('Members')} />
        </header>
        <div
          className={`thread ${device}`}
          ref={thread}
          onPointerMove={({ pointerType }) => pointerType === 'mouse' && setDevice('mouse')}
          onPointerDown={({ pointerType }) => setDevice(pointerType === 'mouse' ? 'mouse' : 'touch')}
          onFocus={({ target }) => target.matches(':focus-visible') && setDevice('keyboard')}
          onScroll={({ currentTarget }) => setScrolled(currentTarget.scrollTop < -40)}
        >
          <div role="log">
            <Alert error={paging.error} />
            {!!paging.error && <button onClick={showOlder}>Try again</button>}
            {live && !goesToLine && messages.hasMore && !paging.error && (
              <WhenVisible key={messages.rows.length} className="older" run={showOlder} />
            )}
            {live && !messages.hasMore && (
              <div className="empty">
                <h1>{room.invitation ? `Welcome to ${room.name}` : `You and ${room.name}`}</h1>
                {room.invitation && <button onClick={() => setPanel('Members')}>Invite your team</button>}
              </div>
            )}
            {isMissing && <p className="empty muted">The messages of this room are not on this device yet.</p>}
            {rows.map((row, i) => (
              <Message
                key={row.$key}
                me={me}
                message={row}
                target={!row.$pending && row.id === target?.id ? target : undefined}
                isSelected={row.$key === selected}
                isTabStop={row === tabStop}
                isFirstUnread={row === firstUnread}
                onSeeLine={row === firstUnread && awaitsLine && isLoaded ? () => setSeenLine(line) : undefined}
                nameOf={nameOf}
                mentionable={mentionable}
                previous={rows[i - 1]}
                original={findOriginal(messages, row)}
                reactions={reactions.byMessage.get(row.id)}
                onSelect={setSelected}
                onReply={setReplyTo}
                onJump={jump}
                setEdited={setEdited}
                update={messages.update}
                remove={messages.remove}
              />
            ))}
            {isBehind && <p className="empty muted">Newer messages are not on this device yet.</p>}
            {!context && draft && <Draft text={draft} />}
            {isLoaded && !context && !awaitsLine && (
              <WhenVisible key={`read ${room.last?.number} ${mentions.map(({ message }) => message)}`} run={markRead} />
            )}
          </div>
        </div>
        <footer>
          {(context || isScrolled || (awaitsLine && target)) && (
            <div className="context">
              {context && BigInt(context.end) < lastId && <button onClick={showLater}>Show later messages</button>}
              <button aria-label={awaitsLine ? 'Go to the first unread' : 'Back to the newest'} onClick={showNewest}>
                <Icon icon="down" />
                {room.unread > 0 ? <b>{room.unread > 99 ? '99+' : room.unread} new</b> : 'Newest'}
              </button>
            </div>
          )}
          <small className="typing">
            {live && typists.map(({ sender }) => `${nameOf(sender)} is typing…`).join(' ')}
          </small>
          {inbox.isOffline && <p role="status">Reconnecting. Your messages will be sent later.</p>}
          <Alert error={messages.error ?? reactions.error ?? membersError ?? opening.error} />
          <Unsaved room={room.id} />
          {room.status === 'closed' ? (
            <Closed room={room} />
          ) : (
            <Composer
              me={me.id}
              names={members.filter(({ user_id }) => user_id !== me.id).map(({ name }) => name)}
              reportsTyping={members.length > 0 && members.length <= MAX_TYPING_MEMBERS}
              room={room.id}
              quoted={replyTo && (quoted ? `${nameOf(quoted.sender)}: ${toQuote(quoted)}` : noQuote)}
              onUnquote={() => setReplyTo(undefined)}
              onSend={send}
            />
          )}
        </footer>
      </main>
      {panel && (
        <aside key={panel} onKeyDown={({ key }) => key === 'Escape' && setPanel(undefined)}>
          <header>
            <h2>{panel}</h2>
            <IconButton icon="close" title="Close" autoFocus onClick={() => setPanel(undefined)} />
          </header>
          {panel === 'Search' ? (
            <Search room={room.id} nameOf={nameOf} onOpen={showResult} />
          ) : (
            <Members me={me} room={room} members={members} />
          )}
        </aside>
      )}
    </>
  );
}
