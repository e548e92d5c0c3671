// Generates the sections of the benchmarks page that show the template team-chat, and a simpler chat.
import { table } from './reference.js';

export const TEMPLATE_OUTPUT = 'build/bench/template.json';
export const TEMPLATE_FILE = 'bench/results/published-template.json';
export const CHAT_OUTPUT = 'build/bench/chat.json';
export const CHAT_FILE = 'bench/results/published-chat.json';

/** A search for the highest rate of messages that are delivered in time. */
interface Search {
  users: number;
  seconds: number;
  limit_ms: number;
  /** Ascending rates, of which only the last misses the limit. `p99_ms` is null if too few messages arrived in time. */
  steps: { rate: number; p99_ms: number | null; cpu_ms: number }[];
}

/** The results of bench/features/team_chat.ts. */
export interface TemplateResults extends Search {
  history: number;
  /** The server's CPU time for each operation, while `pages` pages are open. */
  cpu_ms: Record<string, number>;
  pages: number;
  large: { members: number; viewers: number };
}

/** The results of the part `sustained` of bench/features/chat.ts. */
export interface ChatResults extends Search {
  rooms_per_user: number;
  members: number;
}

const SHOWN_STEPS = 4;
const format = (value: number) => value.toLocaleString('en-US', { maximumSignificantDigits: 3 });

/** Returns a sentence with the highest rate. Throws if no rate was sustained. */
function describeBest({ users, limit_ms, steps }: Search): string {
  const best = steps.at(-2);
  if (!best) throw new Error(`the chat benchmark delivered no rate within ${limit_ms} ms`);
  return (
    `With ${format(users)} users online, KalamDB delivers **${format(best.rate)} messages per second** with a p99 ` +
    `delivery time of ${format(best.p99_ms!)} ms.`
  );
}

const stepsTable = ({ limit_ms, steps }: Search) =>
  table(
    ['Messages per second', 'p99 delivery time', "Server's CPU time per message"],
    steps
      .slice(-SHOWN_STEPS)
      .map(({ rate, p99_ms, cpu_ms }) => [
        format(rate),
        p99_ms === null ? `over ${limit_ms} ms` : `${format(p99_ms)} ms`,
        `${format(cpu_ms)} ms`,
      ]),
  );

/** Returns the paragraphs of the template's section. Throws if no rate was sustained. */
export function templateSection(results: TemplateResults): string[] {
  const { history, seconds, limit_ms, pages, large, cpu_ms } = results;
  return [
    '## The team chat template',
    `${describeBest(results)} This is the schema and the SQL of the [template](../guides/group-chat.md), with its ` +
      'policies, quotas, typing indicators, read marks, reactions and presence. A room has ten members, and ' +
      `${format(history)} messages are archived.`,
    `The rate rises every ${seconds} seconds, until the p99 reaches ${limit_ms} ms twice. The delivery time starts at ` +
      "the scheduled time of a message. The clients share the server's cores. There is no baseline, because " +
      'PostgreSQL and Redis have no live queries.',
    stepsTable(results),
    `The following costs are measured with ${format(pages)} open pages. Aged data is archived, and the cache holds a ` +
      `third of it. The large room has ${format(large.members)} members and ${format(large.viewers)} viewers.`,
    table(
      ['Operation', "Server's CPU time"],
      Object.entries(cpu_ms).map(([operation, ms]) => [operation, `${format(ms)} ms`]),
    ),
  ];
}

/** Returns the paragraphs of the simpler chat's section. Throws if no rate was sustained. */
export const chatSection = (results: ChatResults) => [
  '## Group chat with live inboxes',
  'This simpler chat has no read marks, typing indicators, reactions or archived rows. ' +
    `${describeBest(results)} Each user is in ${results.rooms_per_user} rooms of ${results.members} members, and ` +
    'subscribes to an inbox with unread counts and to the newest 50 messages of one room. Policies check every ' +
    "access. A message counts as delivered when a member's inbox reflects it.",
  stepsTable(results),
];
