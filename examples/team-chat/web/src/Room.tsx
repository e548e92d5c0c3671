// An open room: its messages, read mark and typing indicators.
import { useLiveQuery, WhenVisible } from '@kalamdb/react';
import { useMemo, useRef, useState } from 'react';
import { Composer } from './Composer';
import { Back } from './Inbox';
import { IconButton } from './icons';
import type { TeamMessages, TeamPeople, TeamTyping } from './kalam';
import { ASSISTANT, Draft, Message } from './Message';
import { Members, Search } from './Panels';
import { type InboxRow, MEMBERS, MESSAGES, type MemberRow, type MessageRow, TYPING } from './queries';
import { save, Unsaved } from './Unsaved';
import { Alert, useAction } from './ui';

interface Props {
  me: TeamPeople;
  room: InboxRow;
  onRead(): void;
  onSent(message: TeamMessages): void;
}

export function Room({ me, room, onRead, onSent }: Props) {
  const messages = useLiveQuery<MessageRow>(MESSAGES, [room.id], { table: 'team.messages' });
  const { rows: members, error: membersError } = useLiveQuery<MemberRow>(MEMBERS, [room.id]);
  const indicators = useLiveQuery<TeamTyping>(TYPING, [room.id]).rows;
  const [panel, setPanel] = useState<'Search' | 'Members'>();
  const [quoted, setQuoted] = useState<MessageRow>();
  const paging = useAction();
  const thread = useRef<HTMLDivElement>(null);

  const live = messages.status === 'live';
  const rows = messages.rows.toReversed();
  const names = useMemo(() => new Map(members.map(({ user_id, name }) => [user_id, name])), [members]);
  const unknown = names.size > 0 ? 'Former member' : '…'; // A loaded list contains at least the user.
  const nameOf = (id: string) => (id === ASSISTANT ? 'Assistant' : (names.get(id) ?? unknown));
  // A message ends its sender's typing indicator before that expires.
  const typing = indicators.filter(
    (one) => !rows.some((row) => row.sender === one.sender && row.sent_at >= one.typed_at),
  );
  const typists = typing.filter(({ sender }) => sender !== me.id && names.has(sender));
  const draft = typing.find(({ sender }) => sender === ASSISTANT)?.draft;

  function send(body: string, attachment: File | null) {
    const row = { room: room.id, body, reply_to: quoted?.id ?? null, attachment };
    // The response has all columns of the table, including the message's number.
    const insert = () => messages.insert(row).then((stored: unknown) => stored && onSent(stored as TeamMessages));
    save(insert, body || attachment?.name);
    setQuoted(undefined);
    thread.current!.scrollTop = 0;
  }
  const loadOlder = () => paging.run(messages.loadMore);

  return (
    <>
      <main>
        <header>
          <Back />
          <h2>{room.name}</h2>
          <IconButton icon="search" title="Search" onClick={() => setPanel('Search')} />
          <IconButton icon="people" title="Members" onClick={() => setPanel('Members')} />
        </header>
        <div className="thread" ref={thread}>
          <div role="log">
            <Alert error={paging.error} />
            {!!paging.error && <button onClick={loadOlder}>Try again</button>}
            {live && messages.hasMore && !paging.error && (
              <WhenVisible key={rows.length} className="older" run={loadOlder} />
            )}
            {live && !messages.hasMore && (
              <div className="empty">
                <h1>Welcome to {room.name}</h1>
                <button onClick={() => setPanel('Members')}>Invite your team</button>
              </div>
            )}
            {rows.map((row, i) => (
              <Message
                key={row.$key}
                me={me}
                message={row}
                author={nameOf(row.sender)}
                previous={rows[i - 1]}
                onReply={setQuoted}
              />
            ))}
            {draft && <Draft text={draft} />}
            {live && room.unread > 0 && <WhenVisible key={`read ${room.last!.number}`} run={onRead} />}
          </div>
        </div>
        <footer>
          <small className="typing">
            {live && typists.map(({ sender }) => `${nameOf(sender)} is typing…`).join(' ')}
          </small>
          {messages.status === 'reconnecting' && <p role="status">Reconnecting. Your messages will be sent later.</p>}
          <Alert error={messages.error ?? membersError} />
          <Unsaved />
          <Composer room={room.id} quoted={quoted} onUnquote={() => setQuoted(undefined)} onSend={send} />
        </footer>
      </main>
      {panel && (
        <aside>
          <header>
            <h2>{panel}</h2>
            <IconButton icon="close" title="Close" onClick={() => setPanel(undefined)} />
          </header>
          {panel === 'Search' ? (
            <Search room={room.id} nameOf={nameOf} />
          ) : (
            <Members me={me} room={room} members={members} />
          )}
        </aside>
      )}
    </>
  );
}
