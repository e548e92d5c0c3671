// Components that show relative and absolute times. Relative times have the full timestamp in a tooltip.
import { signal } from '@preact/signals';
import { duration, formatTime } from '../data/format.js';

const SECOND_MS = 1000;

/** One clock for the whole page, so that all relative times update together. */
const clock = signal(Date.now());
setInterval(() => (clock.value = Date.now()), SECOND_MS);

/** Returns the current time, and renders the calling component again every second. */
export const useNow = (): number => clock.value;

export function Ago({ at }: { at: Date | null }) {
  const now = useNow();
  if (!at) {
    return <span class="quiet">never</span>;
  }
  const { text, other } = formatTime(at);
  const passed = now - at.getTime();
  return (
    <time dateTime={at.toISOString()} title={`${text} · ${other}`}>
      {passed < SECOND_MS ? 'now' : `${duration(Math.floor(passed / SECOND_MS) * SECOND_MS)} ago`}
    </time>
  );
}

/** Shows the time that has elapsed since `at`, such as `3 min`. */
export function Since({ at }: { at: Date }) {
  const { text, other } = formatTime(at);
  const passed = Math.max(0, useNow() - at.getTime());
  return (
    <time dateTime={at.toISOString()} title={`since ${text} · ${other}`}>
      {duration(Math.max(1, Math.floor(passed / SECOND_MS)) * SECOND_MS)}
    </time>
  );
}

/** Shows the time that remains until `at`, such as `12 s`. */
export function Until({ at }: { at: Date }) {
  const seconds = Math.max(0, Math.ceil((at.getTime() - useNow()) / SECOND_MS));
  return (
    <time class="num" dateTime={at.toISOString()}>
      {seconds ? duration(seconds * SECOND_MS) : 'a moment'}
    </time>
  );
}

export function Timestamp({ at }: { at: Date | null }) {
  if (!at) {
    return <span class="quiet">never</span>;
  }
  const { text, other } = formatTime(at);
  return (
    <time class="num" dateTime={at.toISOString()} title={other}>
      {text}
    </time>
  );
}
