// A prompt of the user, and the form that edits it.
import type { Message } from '@kalamdb/ai';
import { Pencil } from 'lucide-react';
import { type KeyboardEvent, type ReactNode, useState } from 'react';
import { changeDraft, discardDraft, useDraft } from './drafts';
import { Alert } from './ui';
import { checkLength, MAX_PROMPT_LENGTH } from './validate';

interface Props {
  /** The name of the edit's draft. */
  name: string;
  message: Message;
  edit(text: string): void;
  /** The controls next to the button Edit. */
  children: ReactNode;
}

const scrollIntoView = (element: HTMLElement | null) => void element?.scrollIntoView({ block: 'nearest' });

export function Prompt({ name, message, edit, children }: Props) {
  const text = message.parts.find((part) => part.type === 'text')?.text ?? '';
  const image = message.parts.find((part) => part.type === 'file');
  const { text: draft, isUnsaved } = useDraft(name);
  // Until the user opens or closes the form, it is open if an edit was left unsent.
  const [isEditing = draft !== '', setEditing] = useState<boolean>();

  function change(edited: string) {
    setEditing(true);
    changeDraft(name, () => ({ text: edited }));
  }

  function close() {
    setEditing(false);
    discardDraft(name);
  }

  /** Keeps a changed text, because the key is easily pressed by accident. */
  function closeOnEscape({ key, nativeEvent }: KeyboardEvent) {
    if (key === 'Escape' && !nativeEvent.isComposing) {
      return draft === text ? close() : setEditing(false);
    }
  }

  if (isEditing) {
    const error = checkLength(draft.trim(), MAX_PROMPT_LENGTH);
    return (
      <form
        className="edit"
        ref={scrollIntoView}
        onKeyDown={closeOnEscape}
        onSubmit={(event) => {
          event.preventDefault();
          edit(draft.trim());
          close();
        }}
      >
        <textarea
          aria-label="Edited message"
          autoFocus
          value={draft}
          onChange={(event) => change(event.target.value)}
        />
        <Alert error={error} />
        {isUnsaved && <p role="status">This device cannot store the draft, so a reload would lose it.</p>}
        <p className="muted">An edit starts a new branch. The effects of earlier tools remain, and may be repeated.</p>
        <div className="actions">
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button className="primary" disabled={error !== undefined || (draft.trim() === '' && !image)}>
            Send edit
          </button>
        </div>
      </form>
    );
  }

  return (
    <>
      <p className="question" aria-busy={!message.metadata?.status}>
        {image && <img src={image.url} alt="Attachment" />}
        {text}
      </p>
      <div className="controls">
        {children}
        <button className="icon" aria-label="Edit" onClick={() => change(draft || text)}>
          <Pencil />
        </button>
      </div>
    </>
  );
}
