// The form that sends a message.
import { type KeyboardEvent, useEffect, useRef, useState } from 'react';
import { client, ignore } from './client';
import { Icon, IconButton } from './icons';
import type { MessageRow } from './queries';

interface Props {
  room: string;
  quoted?: MessageRow;
  onUnquote(): void;
  onSend(body: string, attachment: File | null): void;
}

export function Composer({ room, quoted, onUnquote, onSend }: Props) {
  const [text, setText] = useState('');
  const [file, setFile] = useState<File | null>(null);
  const input = useRef<HTMLTextAreaElement>(null);
  const typedAt = useRef(0);
  const isEmpty = !text.trim() && !file;
  useEffect(() => quoted && input.current!.focus(), [quoted]);

  function type(value: string) {
    setText(value);
    if (Date.now() - typedAt.current > 2000) {
      typedAt.current = Date.now();
      client.insert('team.typing', { room }).catch(ignore); // Writes to a stream are never queued.
    }
  }
  function send() {
    if (!isEmpty) {
      onSend(text.trim(), file);
      setText('');
      setFile(null);
    }
  }
  function sendOnEnter(event: KeyboardEvent) {
    if (event.key === 'Enter' && !event.shiftKey && !event.nativeEvent.isComposing) {
      event.preventDefault();
      send();
    }
  }

  return (
    <div className="composer">
      {quoted && <Chip text={`Reply to: ${quoted.body || quoted.attachment?.name}`} onRemove={onUnquote} />}
      {file && <Chip text={file.name} onRemove={() => setFile(null)} />}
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
        onChange={(event) => type(event.target.value)}
        onKeyDown={sendOnEnter}
      />
      <IconButton icon="send" title="Send" className="primary" disabled={isEmpty} onClick={send} />
    </div>
  );
}

const Chip = ({ text, onRemove }: { text: string; onRemove(): void }) => (
  <div className="chip">
    <blockquote>{text}</blockquote>
    <IconButton icon="close" title="Remove" onClick={onRemove} />
  </div>
);
