// Registry of the commands in the command palette (Ctrl+K). A component registers its commands while it is mounted.
import { signal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import type { IconName } from '../parts/Icon.js';

export interface Command {
  title: string;
  /** Secondary text in the palette, such as the type of the object that the command opens. */
  note?: string;
  icon?: IconName;
  keys?: string;
  run: () => void;
}

const sources = signal<(() => Command[])[]>([]);

export const allCommands = (): Command[] => sources.value.flatMap((source) => source());

export function useCommands(list: () => Command[]): void {
  const latest = useRef(list);
  latest.current = list;
  useEffect(() => {
    const source = () => latest.current();
    sources.value = [...sources.peek(), source];
    return () => {
      sources.value = sources.peek().filter((other) => other !== source);
    };
  }, []);
}
