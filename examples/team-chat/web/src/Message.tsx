// One message, with its quotation, attachment and reactions.
import type { KalamError, Watched } from '@kalamdb/client';
import { type LiveQueryResult, WhenVisible } from '@kalamdb/react';
import { type KeyboardEvent, memo, useEffect, useRef, useState } from 'react';
import { Editor } from './Composer';
import { client, queue, url } from './client';
import { useDraft } from './draft';
import { Avatar, Icon, IconButton, Logo } from './icons';
import type { TeamPeople } from './kalam';
import { Markdown } from './Markdown';
import { LINK, type MessageRow, type ReactionRow } from './queries';
import { useReactions } from './reactions';
import { save } from './Unsaved';
import { useMessage } from './useMessages';

export const ASSISTANT = 'backend';
const GROUP_MS = 5 * 60_000; // A sender's next message within this time repeats neither the name nor the avatar.
const NOT_EDITED = new Error('This message has been deleted, or can no longer be edited.');
const day = new Intl.DateTimeFormat([], { dateStyle: 'full' }).format;
const time = new Intl.DateTimeFormat([], { timeStyle: 'short' }).format;

/** Moves the focus to the previous or the next message, because the whole list is one stop for the Tab key. */
function onArrow(event: KeyboardEvent<HTMLElement>) {
  const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
  if (step && event.target === event.currentTarget) {
    const all = [...document.querySelectorAll('article')];
    all[all.indexOf(event.currentTarget) + step]?.focus();
    event.preventDefault();
  }
}

/** A name can look like "Assistant", so the real one has a badge, which depends only on the sender's id. */
export const Author = ({ id, name }: { id: string; name: string }) => (
  <b className={id === ASSISTANT ? 'assistant' : undefined}>
    {id === ASSISTANT && (
      <span role="img" title="Verified assistant">
        <Icon icon="check" />
      </span>
    )}
    {name}
  </b>
);

interface Props extends Pick<LiveQueryResult<MessageRow, 'team.messages'>, 'update' | 'remove'> {
  me: TeamPeople;
  message: Watched<MessageRow>;
  /** Set if the user has jumped to this message. Each new object scrolls to it again. */
  target?: object;
  /** True for the message that the user has last tapped or focused. */
  isSelected: boolean;
  isTabStop: boolean;
  isFirstUnread: boolean;
  /** Called when the line above the first unread message is on the screen. */
  onSeeLine?(): void;
  nameOf(id: string): string;
  mentionable: RegExp;
  previous?: MessageRow;
  /** The message that a reply quotes, if the list has it, or null if it has been deleted. */
  original?: MessageRow | null;
  reactions?: ReactionRow[];
  onSelect(key?: string): void;
  onReply(id: string): void;
  onJump(id: string): void;
  /** Changes the list of messages whose editors are open. */
  setEdited(change: (edited: Watched<MessageRow>[]) => Watched<MessageRow>[]): void;
}

export const toQuote = ({ body, attachment }: MessageRow) =>
  [...(body || attachment?.name || '')].slice(0, 120).join('');

/** Unchanged rows keep their identity, so `memo` renders only the messages that have changed. */
export const Message = memo((props: Props) => {
  const { me, message, target, isSelected, isTabStop, isFirstUnread, onSeeLine, nameOf, previous } = props;
  const { mentionable, onSelect, onReply, setEdited, update, remove } = props;
  const { id, sender, sent_at, reply_to, $key, $pending } = message;
  const name = nameOf(sender);
  const startsDay = !previous || day(previous.sent_at) !== day(sent_at);
  // The first message keeps its name when older ones load, so that the list does not move.
  const [wasFirst, setWasFirst] = useState(!previous);
  if (!previous && !wasFirst) {
    setWasFirst(true);
  }
  const continues =
    !wasFirst && !startsDay && !isFirstUnread && previous.sender === sender && +sent_at - +previous.sent_at < GROUP_MS;
  const reactions = useReactions(message, me.id, props.reactions);
  const used = reactions.filter(({ users }) => users.length > 0);
  const namesOf = (users: string[]) => users.map(nameOf).join(', ');
  const waiting = $pending && queue.waiting.find(({ key, row }) => key === $key && row?.kind === 'insert');

  const [edit, setEdit] = useDraft(me.id, message.room, `edit ${id}`);
  const isEditing = edit !== undefined;
  useEffect(() => {
    if (isEditing) {
      setEdited((edited) => [...edited, message]);
      return () => setEdited((edited) => edited.filter((one) => one !== message));
    }
  }, [isEditing]);

  const article = useRef<HTMLElement>(null);
  useEffect(() => void (target && article.current!.scrollIntoView({ block: 'center' })), [target]);
  // The links of the other messages are no stops for the Tab key either, and Markdown creates them outside React.
  useEffect(() => {
    for (const control of article.current!.querySelectorAll<HTMLElement>('a, button')) {
      control.tabIndex = isTabStop || isEditing ? 0 : -1;
    }
  });
  function finishEdit(body: string) {
    setEdit(undefined);
    if (body !== message.body) {
      save(async () => (await update(message, { body })) ?? Promise.reject(NOT_EDITED), body);
    }
  }
  const confirmDelete = () => confirm('Delete this message for everyone?') && save(() => remove(message));

  return (
    <>
      {startsDay && <small className="day">{day(sent_at)}</small>}
      {onSeeLine && <WhenVisible run={onSeeLine} />}
      {isFirstUnread && <small className="day new">New messages</small>}
      <article
        ref={article}
        className={`${continues ? 'continued' : ''} ${isSelected ? 'selected' : ''}`}
        aria-current={!!target}
        aria-busy={$pending}
        tabIndex={isTabStop ? 0 : -1}
        // Only the end of a tap may open the toolbar, which would otherwise appear under the finger and receive it.
        onClick={({ target, detail }) =>
          detail > 0 && onSelect(isSelected || (target as Element).closest('a, button') ? undefined : $key)
        }
        onFocus={({ target }) => target.matches(':focus-visible') && onSelect($key)}
        onKeyDown={onArrow}
      >
        {sender === ASSISTANT ? <Logo /> : <Avatar id={sender} name={name} />}
        <div>
          <Author id={sender} name={name} /> <small>{$pending ? 'Sending…' : <time>{time(sent_at)}</time>}</small>
          {message.edited && <small> (edited)</small>}
          {reply_to && <Quote {...props} />}
          {isEditing ? (
            <Editor message={message} text={edit} onChange={setEdit} onDone={finishEdit} />
          ) : (
            <Markdown text={message.body} mentionable={mentionable} me={me.name} />
          )}
          {message.attachment && <Attachment key={id} {...message} />}
          {used.length > 0 && (
            <div className="reactions">
              {used.map(({ emoji, users, mine, toggle }) => (
                <button key={emoji} className="reaction" title={namesOf(users)} aria-pressed={mine} onClick={toggle}>
                  {emoji} {users.length}
                </button>
              ))}
              <small>{used.map(({ emoji, users }) => `${emoji} ${namesOf(users)}`).join(' · ')}</small>
            </div>
          )}
          {waiting && (
            <button className="cancel" onClick={() => save(() => queue.discard(waiting))}>
              Cancel sending
            </button>
          )}
        </div>
        <div role="toolbar">
          {reactions.map(({ emoji, toggle }) => (
            <button key={emoji} onClick={toggle}>
              {emoji}
            </button>
          ))}
          <IconButton icon="reply" title="Reply" onClick={() => onReply(id)} />
          {sender === me.id && <IconButton icon="edit" title="Edit" onClick={() => setEdit(message.body)} />}
          {sender === me.id && <IconButton icon="trash" title="Delete" onClick={confirmDelete} />}
        </div>
      </article>
    </>
  );
});

/** Shows the message that a reply quotes. If the list lacks it, it is loaded when the reply is on the screen. */
function Quote({ message: { room, reply_to }, original, isTabStop, nameOf, onJump }: Props) {
  const [isWanted, setWanted] = useState(false);
  const loaded = useMessage(room, isWanted && original === undefined ? reply_to : null);
  const quoted = original === undefined ? loaded : original;
  if (!quoted) {
    return (
      <WhenVisible run={() => setWanted(true)}>
        <blockquote>{quoted === null ? 'Deleted message' : '…'}</blockquote>
      </WhenVisible>
    );
  }
  return (
    <button
      className="quote"
      title="Go to this message"
      tabIndex={isTabStop ? 0 : -1}
      onClick={() => onJump(quoted.id)}
    >
      <Author id={quoted.sender} name={nameOf(quoted.sender)} />
      <blockquote>{toQuote(quoted)}</blockquote>
    </button>
  );
}

/** Requests a link when the attachment is shown, pointed at or focused, unless its link is less than 12 hours old. */
function Attachment({ id, attachment, $pending }: Props['message']) {
  const [{ href, at }, setLink] = useState<{ href?: string; at: number }>({ at: 0 });
  const [attempt, setAttempt] = useState(0); // Without a network, the request is repeated while the link is visible.
  function request() {
    if (!$pending && Date.now() - at > 12 * 3600_000) {
      client
        .sql(LINK, [id])
        .then(([{ link }]) => setLink({ href: url + link, at: Date.now() }))
        .catch((error: KalamError) => error.code === 'NETWORK' && setTimeout(setAttempt, 5000, attempt + 1));
    }
  }
  const isPhoto = !$pending && /^image\/(png|jpeg|gif|webp)/.test(attachment!.mime);
  return (
    <WhenVisible key={`${$pending} ${attempt}`} run={request}>
      <a className="attachment" href={href} target="_blank" rel="noreferrer" onPointerEnter={request} onFocus={request}>
        {isPhoto ? <img src={href} alt={attachment!.name} /> : <Icon icon="file" />}
        {!isPhoto && attachment!.name}
      </a>
    </WhenVisible>
  );
}

export const Draft = ({ text }: { text: string }) => (
  <article aria-busy>
    <Logo />
    <div>
      <Author id={ASSISTANT} name="Assistant" /> <small>Writing…</small>
      <Markdown text={text} />
    </div>
  </article>
);
