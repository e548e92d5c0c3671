// The forms that send and edit a message.
import { type KeyboardEvent, type SyntheticEvent, useEffect, useRef, useState } from 'react';
import { client, ignore } from './client';
import { useDraft, useDraftFile } from './draft';
import { fold } from './findMentions';
import { Icon, IconButton } from './icons';
import type { MessageRow } from './queries';

const MAX_FILE_MB = 100; // The offline queue holds no more.

interface Props {
  me: string;
  room: string;
  /** The names that can be mentioned. */
  names: string[];
  /** True if the other members are notified while the user types. */
  reportsTyping: boolean;
  /** The author and the text of the message that the user replies to. */
  quoted?: string;
  onUnquote(): void;
  onSend(body: string, attachment: File | null): void;
}

/** Composes accents, and removes the space around a text, except for the indentation of its first line. */
const toBody = (text: string) => text.normalize().replace(/^\s*\n|(?<!\s)\s+$/g, '');

/** Returns a complaint if team.messages would reject a text as too long. With maxLength, a paste would be cut. */
function checkLength(text: string) {
  const { length } = [...toBody(text)];
  return length > 8000 && <p role="alert">The limit is 8,000 characters. Remove {length - 8000} of them.</p>;
}

const isTouch = () => matchMedia('(pointer: coarse)').matches;

/** Returns a key handler that calls `submit` for Enter. Shift+Enter, or Enter on a touch screen, starts a new line. */
const onEnter = (submit: () => void) => (event: KeyboardEvent) => {
  const isNewLine = event.shiftKey || isTouch();
  if (event.key === 'Enter' && !isNewLine && !event.nativeEvent.isComposing) {
    event.preventDefault();
    submit();
  }
};

export function Composer({ me, room, names, reportsTyping, quoted, onUnquote, onSend }: Props) {
  const [text = '', setText] = useDraft(me, room);
  const [fileName, file, setFile] = useDraftFile(me, room);
  const [refusal, setRefusal] = useState('');
  const input = useRef<HTMLTextAreaElement>(null);
  const typedAt = useRef(0);
  const tooLong = checkLength(text);
  const canSend = !tooLong && !!(fileName ? file : text.trim());
  useEffect(() => input.current!.setSelectionRange(text.length, text.length), []);
  // On a phone, the keyboard would cover the messages of a room that has just opened.
  useEffect(() => void ((quoted || !isTouch()) && input.current!.focus()), [quoted]);

  /** Attaches a file that the user has chosen, pasted or dropped. */
  function attach(event: SyntheticEvent, [chosen, another]: FileList) {
    if (chosen) {
      event.preventDefault();
      const isTooLarge = chosen.size > MAX_FILE_MB << 20;
      const notice = another || fileName ? `A message can have one file, so only ${chosen.name} is attached.` : '';
      setRefusal(isTooLarge ? `The file ${chosen.name} is larger than ${MAX_FILE_MB} MB.` : notice);
      if (!isTooLarge) {
        setFile(chosen);
      }
    }
  }

  // Suggestions complete the name that the user is typing, until the caret moves away.
  const [caret, setCaret] = useState(0);
  const [steps, setSteps] = useState(0);
  const prefix = /(?<![\p{sc=Latin}\d/])@([^@\n]*)$/u.exec(fold(text.slice(0, caret)))?.[1];
  const matches = (name: string) => prefix !== undefined && fold(name).startsWith(prefix);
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
      Escape: () => (chosen ? setCaret(0) : onUnquote()),
      Tab: () => mention(chosen!),
      ...(chosen && chosen.length > prefix!.length && { Enter: () => mention(chosen) }),
    };
    if ((chosen || event.key === 'Escape') && actions[event.key] && !event.shiftKey && !event.nativeEvent.isComposing) {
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
    if (reportsTyping && Date.now() - typedAt.current > 2000) {
      typedAt.current = Date.now();
      client.insert('team.typing', { room }).catch(ignore); // Writes to a stream are never queued.
    }
  }
  function send() {
    if (canSend) {
      onSend(toBody(text), file ?? null);
      setText('');
      setFile(null);
      setRefusal('');
    }
  }

  return (
    <div className="composer" onDrop={(event) => attach(event, event.dataTransfer.files)}>
      {tooLong}
      {refusal && <p role="alert">{refusal}</p>}
      {fileName && file === null && <p role="alert">This device has not kept the file. Attach it again.</p>}
      {quoted && <Chip text={`Reply to ${quoted}`} onRemove={onUnquote} />}
      {fileName && <Chip text={fileName} onRemove={() => setFile(null)} />}
      <div className="suggestions">
        {suggestions.map((name) => (
          <button key={name} aria-pressed={name === chosen} onClick={() => mention(name)}>
            @{name}
          </button>
        ))}
      </div>
      <label>
        <Icon icon="file" />
        <input
          type="file"
          aria-label="Attach a file"
          value=""
          onChange={(event) => attach(event, event.target.files!)}
        />
      </label>
      <textarea
        ref={input}
        aria-label="Message"
        placeholder="Message, or ask @assistant"
        rows={1}
        value={text}
        onChange={(event) => type(event.target)}
        onSelect={(event) => event.currentTarget.selectionEnd === caret || setCaret(0)}
        onKeyDown={onKeyDown}
        // A spreadsheet also copies a picture of its cells, but the user wants their text.
        onPaste={(event) => event.clipboardData.getData('text/plain') || attach(event, event.clipboardData.files)}
      />
      <IconButton icon="send" title="Send" className="primary" disabled={!canSend} onClick={send} />
    </div>
  );
}

type EditorProps = { message: MessageRow; text: string; onChange(text: string): void; onDone(body: string): void };

export function Editor({ message, text, onChange, onDone }: EditorProps) {
  const tooLong = checkLength(text);
  const canSave = !tooLong && !!(text.trim() || message.attachment);
  const submit = () => canSave && onDone(toBody(text));
  const cancel = () => onDone(message.body);
  return (
    <div className="composer" onKeyDown={({ key }) => key === 'Escape' && cancel()}>
      {tooLong}
      <textarea
        aria-label="Edited message"
        autoFocus
        value={text}
        onFocus={({ target }) => target.setSelectionRange(text.length, text.length)}
        onChange={(event) => onChange(event.target.value)}
        onKeyDown={onEnter(submit)}
      />
      <IconButton icon="close" title="Cancel" onClick={cancel} />
      <IconButton icon="send" title="Save" className="primary" disabled={!canSave} onClick={submit} />
    </div>
  );
}

const Chip = ({ text, onRemove }: { text: string; onRemove(): void }) => (
  <div className="chip">
    <blockquote>{text}</blockquote>
    <IconButton icon="close" title="Remove" onClick={onRemove} />
  </div>
);
