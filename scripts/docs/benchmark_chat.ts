// Generates the section of the benchmarks page that shows a group chat with live inboxes.
import { table } from './reference.js';

export const CHAT_OUTPUT = 'build/bench/chat.json';
export const CHAT_FILE = 'bench/results/published-chat.json';

/** The results of the part `sustained` of bench/features/chat.ts. */
export interface ChatResults {
  users: number;
  rooms_per_user: number;
  members: number;
  seconds: number;
  limit_ms: number;
  /** Ascending rates, of which only the last misses the limit. `p99_ms` is null if too few messages arrived in time. */
  steps: { rate: number; p99_ms: number | null; cpu_ms: number }[];
}

const SHOWN_STEPS = 6;
const format = (value: number) => value.toLocaleString('en-US', { maximumSignificantDigits: 3 });

/** Returns the paragraphs of the section. Throws if no rate was sustained. */
export function chatSection({ users, rooms_per_user, members, seconds, limit_ms, steps }: ChatResults): string[] {
  const best = steps.at(-2);
  if (!best) throw new Error(`the chat benchmark delivered no rate within ${limit_ms} ms`);
  return [
    '## Group chat with live inboxes',
    `With ${format(users)} users online, KalamDB delivers **${format(best.rate)} messages per second** with a p99 ` +
      `delivery time of ${format(best.p99_ms!)} ms. Each user is in ${rooms_per_user} rooms of ${members} members, and ` +
      'subscribes to an inbox with unread counts and to the newest 50 messages of one room. Policies check every access.',
    `The rate rises every ${seconds} seconds, until the p99 reaches ${limit_ms} ms. The delivery time lasts from the ` +
      "scheduled time of a message until a member's inbox reflects it. The table shows the last steps.",
    table(
      ['Messages per second', 'p99 delivery time', "Server's CPU time per message"],
      steps
        .slice(-SHOWN_STEPS)
        .map(({ rate, p99_ms, cpu_ms }) => [
          format(rate),
          p99_ms === null ? `over ${limit_ms} ms` : `${format(p99_ms)} ms`,
          `${format(cpu_ms)} ms`,
        ]),
    ),
    'There is no baseline, because PostgreSQL and Redis have no live queries. The workload has no read marks, typing ' +
      'indicators, reactions or archived rows. The `team-chat` template has all of them, and its ' +
      '[capacity](../guides/group-chat.md#capacity) is much lower.',
  ];
}
