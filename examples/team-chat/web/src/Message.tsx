// One message, with its quotation, attachment and reactions.
import { memo } from 'react';
import { client, url } from './client';
import { Avatar, Icon, IconButton, Logo } from './icons';
import type { TeamPeople } from './kalam';
import { type MessageRow, REACT, UNREACT } from './queries';
import { save } from './Unsaved';

export const ASSISTANT = 'backend';
const EMOJIS = ['👍', '🎉', '😂', '👀']; // A check constraint of team.reactions has the same list.
const day = new Intl.DateTimeFormat([], { dateStyle: 'full' }).format;
const time = new Intl.DateTimeFormat([], { timeStyle: 'short' }).format;

interface Props {
  me: TeamPeople;
  message: MessageRow & { $pending?: boolean };
  previous?: MessageRow;
  onReply(message: MessageRow): void;
}

/** Unchanged rows keep their identity, so `memo` renders only the messages that have changed. */
export const Message = memo(({ me, message, previous, onReply }: Props) => {
  const { id, room, sender, sent_at, $pending } = message;
  const name = sender === me.id ? me.name : (message.author ?? 'Former member');
  const reactions = EMOJIS.map((emoji) => {
    const all = message.reactions?.filter(([one]) => one === emoji) ?? [];
    const mine = all.some(([, user]) => user === me.id);
    const toggle = () => save(() => client.sql(mine ? UNREACT : REACT, [room, id, emoji]));
    return { emoji, count: all.length, mine, toggle };
  });
  const used = reactions.filter(({ count }) => count > 0);

  return (
    <>
      {(!previous || day(previous.sent_at) !== day(sent_at)) && <small className="day">{day(sent_at)}</small>}
      <article aria-busy={$pending} tabIndex={0}>
        {sender === ASSISTANT ? <Logo /> : <Avatar id={sender} name={name} />}
        <div>
          <b>{name}</b> <small>{$pending ? 'Sending…' : time(sent_at)}</small>
          {message.reply_to && <blockquote>{message.quote ?? ($pending ? '…' : 'Deleted message')}</blockquote>}
          <p>{message.body}</p>
          <Attachment {...message} />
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
        </div>
      </article>
    </>
  );
});

function Attachment({ attachment, link }: MessageRow) {
  if (!attachment) {
    return null;
  }
  const href = link ? url + link : undefined;
  const isPhoto = href && /^image\/(png|jpeg|gif|webp)/.test(attachment.mime);
  return (
    <a className="attachment" href={href} target="_blank" rel="noreferrer">
      {isPhoto ? <img src={href} alt={attachment.name} loading="lazy" /> : <Icon icon="file" />}
      {!isPhoto && attachment.name}
    </a>
  );
}

export const Draft = ({ text }: { text: string }) => (
  <article aria-busy>
    <Logo />
    <div>
      <b>Assistant</b> <small>Writing…</small>
      <p>{text}</p>
    </div>
  </article>
);
