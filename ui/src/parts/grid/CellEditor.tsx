// The inline editor of a grid cell, which grows with the number of lines. NULL and an empty string look the same in the
// editor, so each has its own button.
import type { Column } from '@kalamdb/client';
import { useLayoutEffect, useRef } from 'preact/hooks';

interface CellEditorProps {
  column: Column;
  text: string | null;
  /** The typed character that opened the editor, which replaces the cell's value. */
  typed?: string;
  /** Called with the current text on every input. */
  input: (text: string) => void;
  /** Called when editing ends. `text` is undefined if the value is unchanged. */
  end: (text: string | null | undefined, to?: 'below' | 'right') => void;
}

/**
 * Applies an edit to the original text, preserving the line endings of the unchanged parts. This is necessary because a
 * textarea normalizes all line endings to `\n`.
 */
function applyEdit(text: string | null, now: string): string | null {
  const chars = text?.match(/\r\n|[^]/g) ?? [];
  const old = chars.map((char) => (char[0] === '\r' ? '\n' : char)).join('');
  if (now === old) {
    return text;
  }
  const limit = Math.min(old.length, now.length);
  let [prefix, suffix] = [0, 0];
  while (prefix < limit && old[prefix] === now[prefix]) {
    prefix++;
  }
  while (suffix < limit - prefix && old.at(-1 - suffix) === now.at(-1 - suffix)) {
    suffix++;
  }
  return (
    chars.slice(0, prefix).join('') +
    now.slice(prefix, now.length - suffix) +
    chars.slice(chars.length - suffix).join('')
  );
}

export function CellEditor({ column, text, typed: first, input: onText, end }: CellEditorProps) {
  const input = useRef<HTMLTextAreaElement & HTMLSelectElement>(null);
  const left = useRef(false);
  const isNull = text === null;
  const typedBoolean = ({ t: 'true', f: 'false' } as Record<string, string>)[first?.toLowerCase() ?? ''];

  function leave(now: string | null | undefined, to?: 'below' | 'right'): void {
    if (!left.current) {
      left.current = true;
      end(now === text ? undefined : now, to);
    }
  }
  const typed = () => applyEdit(text, input.current!.value);

  useLayoutEffect(() => {
    // a layout effect, so that the input has the focus before the next key press
    input.current!.focus();
    if (first === undefined) {
      input.current!.select?.();
    } else {
      input.current!.setSelectionRange?.(first.length, first.length);
    }
  }, []);

  function press(event: KeyboardEvent): void {
    event.stopPropagation();
    if (event.key === 'Escape') {
      leave(undefined);
    } else if (event.key === 'Enter' && !event.shiftKey) {
      leave(typed(), 'below');
    } else if (event.key === 'Tab' && !event.shiftKey) {
      leave(typed(), 'right');
    } else if (event.key === 'Backspace' && (event.ctrlKey || event.metaKey) && event.shiftKey && canBeNull) {
      leave(null, 'below');
    } else {
      return;
    }
    event.preventDefault();
  }

  /** Props for a button that does not take the focus from the editor. */
  const keepFocus = { type: 'button', onMouseDown: (event: Event) => event.preventDefault() } as const;
  const canBeNull = !column.flags?.includes('nn');
  const common = {
    ref: input,
    'aria-label': column.name,
    onBlur: () => input.current && leave(typed()),
    onInput: () => onText(input.current!.value),
  };
  return (
    <div class="typing" onKeyDown={press} onDblClick={(event) => event.stopPropagation()}>
      {column.data_type === 'Boolean' ? (
        <select {...common} value={typedBoolean ?? text ?? ''}>
          {isNull && <option value="">NULL</option>}
          <option value="true">true</option>
          <option value="false">false</option>
        </select>
      ) : (
        <textarea {...common} rows={1} spellcheck={false} placeholder={isNull ? 'NULL' : undefined}>
          {first ?? text ?? ''}
        </textarea>
      )}
      {canBeNull && !isNull && (
        <button {...keepFocus} onClick={() => leave(null)}>
          NULL
        </button>
      )}
      {isNull && column.data_type === 'Text' && (
        <button {...keepFocus} onClick={() => leave('')}>
          Empty string
        </button>
      )}
    </div>
  );
}
