// The forms that send and edit a message. Each room's draft is stored on the device.
import { type KeyboardEvent, useEffect, useRef, useState } from 'react';
import { client, ignore } from './client';
import { Icon, IconButton } from './icons';
import type { MessageRow } from './queries';

interface Props {
  me: string;
  room: string;
  /** The names that can be mentioned. */
  names: string[];
  quoted?: MessageRow;
  onUnquote(): void;
  onSend(body: string, attachment: File | null): void;
}

export function discardDrafts(user: string) {
  for (const key of Object.keys(localStorage).filter((one) => one.startsWith(`draft ${user} `))) {
    localStorage.removeItem(key);
  }
}

/** Returns a key handler that calls `submit` for Enter. Shift+Enter, or Enter on a touch screen, starts a new line. */
const onEnter = (submit: () => void) => (event: KeyboardEvent) => {
  const isNewLine = event.shiftKey || matchMedia('(pointer: coarse)').matches;
  if (event.key === 'Enter' && !isNewLine && !event.nativeEvent.isComposing) {
    event.preventDefault();
    submit();
  }
};

export function Composer({ me, room, names, quoted, onUnquote, onSend }: Props) {
  const key = `draft ${me} ${room}`;
  const [text, setText] = useState(() => localStorage.getItem(key) ?? '');
  const [file, setFile] = useState<File | null>(null);
  const input = useRef<HTMLTextAreaElement>(null);
  const typedAt = useRef(0);
  const isEmpty = !text.trim() && !file;
  useEffect(() => quoted && input.current!.focus(), [quoted]);

  // Suggestions complete the name that the user is typing, until the caret moves away.
  const [caret, setCaret] = useState(0);
  const [steps, setSteps] = useState(0);
  const prefix = /(?:^|\s)@([^@\n]*)$/.exec(text.slice(0, caret))?.[1];
  const matches = (name: string) => prefix !== undefined && name.toLowerCase().startsWith(prefix.toLowerCase());
  const suggestions = [...new Set([...names, 'assistant'])].filter(matches).sort().slice(0, 5);
  const chosen = suggestions.at(steps % suggestions.length);
  function mention(name: string) {
    input.current!.setRangeText(`${name} `, caret - prefix!.length, caret, 'end');
    input.current!.focus();
    type(input.current!);
  }
  function onKeyDown(event: KeyboardEvent) {
    const actions: Record<string, () => void> = {
      ArrowDown: () => setSteps(steps + 1),
      ArrowUp: () => setSteps(steps - 1),
      Escape: () => setCaret(0),
      Tab: () => mention(chosen!),
      ...(chosen && chosen.length > prefix!.length && { Enter: () => mention(chosen) }),
    };
    if (chosen && actions[event.key] && !event.shiftKey && !event.nativeEvent.isComposing) {
      event.preventDefault();
      actions[event.key]();
    } else {
      onEnter(send)(event);
    }
  }
  function type({ value, selectionEnd }: HTMLTextAreaElement) {
    setCaret(selectionEnd);
    setSteps(0);
    setText(value);
    localStorage.setItem(key, value);
    if (Date.now() - typedAt.current > 2000) {
      typedAt.current = Date.now();
      client.insert('team.typing', { room }).catch(ignore); // Writes to a stream are never queued.
    }
  }
  function send() {
    if (!isEmpty) {
      onSend(text.trim(), file);
      setText('');
      localStorage.removeItem(key);
      setFile(null);
    }
  }

  return (
    <div className="composer">
      {quoted && <Chip text={`Reply to: ${quoted.body || quoted.attachment?.name}`} onRemove={onUnquote} />}
      {file && <Chip text={file.name} onRemove={() => setFile(null)} />}
      <div className="suggestions">
        {suggestions.map((name) => (
          <button key={name} aria-pressed={name === chosen} onClick={() => mention(name)}>
            @{name}
          </button>
        ))}
      </div>
      <label>
        <Icon icon="file" />
        <input type="file" aria-label="Attach a file" value="" onChange={(event) => setFile(event.target.files![0])} />
      </label>
      <textarea
        ref={input}
        aria-label="Message"
        placeholder="Message, or ask @assistant"
        rows={1}
        maxLength={8000}
        value={text}
        onChange={(event) => type(event.target)}
        onSelect={(event) => event.currentTarget.selectionEnd === caret || setCaret(0)}
        onKeyDown={onKeyDown}
      />
      <IconButton icon="send" title="Send" className="primary" disabled={isEmpty} onClick={send} />
    </div>
  );
}

export function Editor({ message, onDone }: { message: MessageRow; onDone(body: string): void }) {
  const [text, setText] = useState(message.body);
  const isEmpty = !text.trim() && !message.attachment;
  const submit = () => isEmpty || onDone(text.trim());
  const cancel = () => onDone(message.body);
  return (
    <div className="composer" onKeyDown={({ key }) => key === 'Escape' && cancel()}>
      <textarea
        aria-label="Edited message"
        autoFocus
        maxLength={8000}
        value={text}
        onFocus={({ target }) => target.setSelectionRange(text.length, text.length)}
        onChange={(event) => setText(event.target.value)}
        onKeyDown={onEnter(submit)}
      />
      <IconButton icon="close" title="Cancel" onClick={cancel} />
      <IconButton icon="send" title="Save" className="primary" disabled={isEmpty} onClick={submit} />
    </div>
  );
}

const Chip = ({ text, onRemove }: { text: string; onRemove(): void }) => (
  <div className="chip">
    <blockquote>{text}</blockquote>
    <IconButton icon="close" title="Remove" onClick={onRemove} />
  </div>
);
