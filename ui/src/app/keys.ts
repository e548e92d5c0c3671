// Keyboard shortcuts. Each component registers its shortcuts with a label, and the help dialog (`?`) lists them.
import { signal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';

export interface Key {
  /** The key, combination or two-key sequence: `r`, `?`, `Ctrl+K`, `Alt+ArrowUp`, `g s`. On a Mac, ⌘ counts as Ctrl. */
  keys: string;
  /** Short description for the help dialog. */
  label: string;
  /** The handler. Omit it if the focused element handles the key; the shortcut is then only listed in the help. */
  run?: () => void;
  /** If true, the shortcut also works while an input field has the focus. */
  always?: boolean;
}
export interface KeyGroup {
  title: string;
  keys: Key[];
}

/** The shortcuts that are currently registered. If two use the same key, the one registered last takes precedence. */
export const keyGroups = signal<KeyGroup[]>([]);

const SECOND_KEY_MS = 1200;
let first = { key: '', at: 0 };

const isMac = /Mac|iPhone|iPad/.test(navigator.platform);

/**
 * Returns the key of an event. Alt plus a letter counts as that letter, so that shortcuts also work in editable cells.
 */
export function letterOf({ altKey, ctrlKey, metaKey, code, key }: KeyboardEvent): string {
  const [, plain] = /^Key(\w)$/.exec(code) ?? [];
  return altKey && !ctrlKey && !metaKey && isMac && plain ? plain.toLowerCase() : key; // on a Mac, ⌥ changes event.key
}

function nameOf(event: KeyboardEvent): string {
  if (letterOf(event).length === 1 && !event.ctrlKey && !event.metaKey) {
    return letterOf(event);
  }
  const held = [event.ctrlKey || event.metaKey ? 'Ctrl' : '', event.altKey ? 'Alt' : ''];
  const shift = event.shiftKey && (event.key.length > 1 || event.ctrlKey || event.metaKey) ? 'Shift' : '';
  const key = event.key.length === 1 && (held[0] || held[1]) ? event.key.toUpperCase() : event.key;
  return [...held, shift, key].filter(Boolean).join('+');
}

function isTyping(event: KeyboardEvent): boolean {
  const target = event.composedPath()[0];
  return (
    target instanceof HTMLElement && (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName))
  );
}

/** Returns true if a modal dialog is open, which disables the shortcuts of the page. */
const isModalOpen = () => document.querySelector('dialog:modal') !== null;

addEventListener('keydown', (event) => {
  const name = nameOf(event);
  if (event.defaultPrevented || isModalOpen()) {
    return;
  }
  const typing = isTyping(event);
  const two = event.timeStamp - first.at < SECOND_KEY_MS ? `${first.key} ${name}` : '';
  const all = keyGroups.value.flatMap((group) => group.keys).filter((key) => key.run && (key.always || !typing));
  const found = all.findLast(({ keys }) => keys === two) ?? all.findLast(({ keys }) => keys === name);
  first = { key: found || typing ? '' : name, at: event.timeStamp };
  if (found) {
    event.preventDefault();
    found.run!();
  }
});

/** Registers a group of shortcuts while the component is mounted. */
export function useKeys(title: string, keys: Key[]): void {
  const latest = useRef(keys);
  latest.current = keys;
  useEffect(() => {
    const group: KeyGroup = {
      title,
      get keys() {
        return latest.current;
      },
    };
    keyGroups.value = [...keyGroups.peek(), group];
    return () => {
      keyGroups.value = keyGroups.peek().filter((other) => other !== group);
    };
  }, [title]);
}

/** Returns the labels of a shortcut for the current platform, one per key press. */
export function keyLabels(keys: string): string[] {
  const symbols: Record<string, string> = {
    Ctrl: isMac ? '⌘' : 'Ctrl',
    Alt: isMac ? '⌥' : 'Alt',
    Shift: isMac ? '⇧' : 'Shift',
    Enter: '↵',
    Escape: 'Esc',
    ArrowUp: '↑',
    ArrowDown: '↓',
    ArrowLeft: '←',
    ArrowRight: '→',
    ' ': 'Space',
  };
  return keys.split(' ').map((key) =>
    key
      .split('+')
      .map((part) => symbols[part] ?? part)
      .join(isMac ? '' : ' '),
  );
}
