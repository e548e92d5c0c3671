// Computes the difference between two strings at word granularity.

export interface Difference {
  /** The common prefix (`head`) and the common suffix (`tail`). */
  head: string;
  tail: string;
  /** The text between the prefix and the suffix in the old string (`removed`) and in the new string (`added`). */
  removed: string;
  added: string;
}

const wordsOf = (text: string): string[] => text.match(/[\p{L}\p{M}\p{N}]+|[^]/gu) ?? [];

export function difference(before: string, after: string): Difference {
  const [old, now] = [wordsOf(before), wordsOf(after)];
  const limit = Math.min(old.length, now.length);
  let [head, tail] = [0, 0];
  while (head < limit && old[head] === now[head]) {
    head++;
  }
  while (head + tail < limit && old.at(-1 - tail) === now.at(-1 - tail)) {
    tail++;
  }
  return {
    head: old.slice(0, head).join(''),
    removed: old.slice(head, old.length - tail).join(''),
    added: now.slice(head, now.length - tail).join(''),
    tail: old.slice(old.length - tail).join(''),
  };
}
