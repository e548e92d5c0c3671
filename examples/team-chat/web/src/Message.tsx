// One message, with its quotation, attachment and reactions.
import type { KalamError, Watched } from '@kalamdb/client';
import { type LiveQueryResult, WhenVisible } from '@kalamdb/react';
import { memo, useState } from 'react';
import { Editor } from './Composer';
import { client, url } from './client';
import { Avatar, Icon, IconButton, Logo } from './icons';
import type { TeamPeople } from './kalam';
import { Markdown } from './Markdown';
import { LINK, type MessageRow, REACT, UNREACT } from './queries';
import { save } from './Unsaved';

export const ASSISTANT = 'backend';
const EMOJIS = ['👍', '🎉', '😂', '👀']; // A check constraint of team.reactions has the same list.
const GROUP_MS = 5 * 60_000; // A sender's next message within this time repeats neither the name nor the avatar.
const day = new Intl.DateTimeFormat([], { dateStyle: 'full' }).format;
const time = new Intl.DateTimeFormat([], { timeStyle: 'short' }).format;

const center = (element: HTMLElement | null) => element?.scrollIntoView({ block: 'center' });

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
  /** True for the search result that the user has opened. */
  isTarget: boolean;
  isEditing: boolean;
  author: string;
  mentionable: RegExp;
  previous?: MessageRow;
  onReply(message: MessageRow): void;
  /** Changes the list of messages whose editors are open. */
  setEdited(change: (edited: Watched<MessageRow>[]) => Watched<MessageRow>[]): void;
}

/** Unchanged rows keep their identity, so `memo` renders only the messages that have changed. */
export const Message = memo((props: Props) => {
  const { me, message, isTarget, isEditing, author, mentionable, previous, onReply, setEdited, update, remove } = props;
  const { id, room, sender, sent_at, $pending } = message;
  const name = sender === me.id ? me.name : author;
  const startsDay = !previous || day(previous.sent_at) !== day(sent_at);
  // The first message keeps its name when older ones load, so that the list does not move.
  const [wasFirst, setWasFirst] = useState(!previous);
  if (!previous && !wasFirst) {
    setWasFirst(true);
  }
  const continues = !wasFirst && !startsDay && previous.sender === sender && +sent_at - +previous.sent_at < GROUP_MS;
  const reactions = EMOJIS.map((emoji) => {
    const all = (message.reactions as [emoji: string, sender: string][] | null)?.filter(([one]) => one === emoji) ?? [];
    const mine = all.some(([, user]) => user === me.id);
    const toggle = () => save(() => client.sql(mine ? UNREACT : REACT, [room, id, emoji]));
    return { emoji, count: all.length, mine, toggle };
  });
  const used = reactions.filter(({ count }) => count > 0);
  const setEditing = (isOpen: boolean) =>
    setEdited((edited) => edited.filter(({ $key }) => $key !== message.$key).concat(isOpen ? [message] : []));
  function edit(body: string) {
    setEditing(false);
    if (body !== message.body) {
      save(() => update(message, { body }), body);
    }
  }
  function confirmDelete() {
    if (confirm('Delete this message for everyone?')) {
      setEditing(false);
      save(() => remove(message));
    }
  }

  return (
    <>
      {startsDay && <small className="day">{day(sent_at)}</small>}
      <article
        ref={isTarget ? center : undefined}
        className={continues ? 'continued' : undefined}
        aria-current={isTarget}
        aria-busy={$pending}
        tabIndex={0}
      >
        {sender === ASSISTANT ? <Logo /> : <Avatar id={sender} name={name} />}
        <div>
          <Author id={sender} name={name} /> <small>{$pending ? 'Sending…' : <time>{time(sent_at)}</time>}</small>
          {message.edited && <small> (edited)</small>}
          {message.reply_to && <blockquote>{message.quote ?? ($pending ? '…' : 'Deleted message')}</blockquote>}
          {isEditing ? (
            <Editor message={message} onDone={edit} />
          ) : (
            <Markdown text={message.body} mentionable={mentionable} me={me.name} />
          )}
          {message.attachment && <Attachment key={id} {...message} />}
          {used.map(({ emoji, count, mine, toggle }) => (
            <button key={emoji} className="reaction" aria-pressed={mine} onClick={toggle}>
              {emoji} {count}
            </button>
          ))}
        </div>
        <div role="toolbar">
          {reactions.map(({ emoji, toggle }) => (
            <button key={emoji} onClick={toggle}>
              {emoji}
            </button>
          ))}
          <IconButton icon="reply" title="Reply" onClick={() => onReply(message)} />
          {sender === me.id && <IconButton icon="edit" title="Edit" onClick={() => setEditing(true)} />}
          {sender === me.id && <IconButton icon="trash" title="Delete" onClick={confirmDelete} />}
        </div>
      </article>
    </>
  );
});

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
      <a
        className="attachment"
        href={href}
        target="_blank"
        rel="noreferrer"
        tabIndex={0}
        onPointerEnter={request}
        onFocus={request}
      >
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
