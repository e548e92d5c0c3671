// Defines the benchmarks that feed the benchmarks page, and the conditions under which their results are published.
import { APPLICATIONS_FILE, APPLICATIONS_OUTPUT } from './benchmark_applications.js';
import { ASSISTANT_FILE, ASSISTANT_OUTPUT } from './benchmark_assistant.js';
import {
  CHAT_FILE,
  CHAT_OUTPUT,
  type ChatResults,
  chatSection,
  DELIVERY_FILE,
  DELIVERY_OUTPUT,
  type DeliveryResults,
  deliveryParagraphs,
  TEMPLATE_FILE,
  TEMPLATE_OUTPUT,
  type TemplateResults,
  templateSection,
} from './benchmark_chat.js';
import { COMMITS_FILE, COMMITS_OUTPUT } from './benchmark_commits.js';
import { DATA_FILE, importResults, RUNS, type RunOutput } from './benchmark_data.js';
import { GROUPS_FILE, GROUPS_OUTPUT } from './benchmark_groups.js';
import { INTERFACES_FILE, INTERFACES_OUTPUT } from './benchmark_interfaces.js';
import { PEERS_FILE, PEERS_OUTPUT } from './benchmark_peers.js';
import { SCALE_FILE, SCALE_OUTPUT } from './benchmark_users.js';
import { table } from './reference.js';

export const CONDITIONS_FILE = 'bench/results/published-conditions.json';

/** The command of each part, and the file that the command writes. */
export const PARTS = {
  delivery: { command: 'tsx bench/features/team_chat.ts steady sustained', output: DELIVERY_OUTPUT },
  template: {
    command: 'tsx bench/features/team_chat.ts --no-postgres new aged large sending',
    output: TEMPLATE_OUTPUT,
  },
  peers: { command: 'tsx bench/features/peers.ts', output: PEERS_OUTPUT },
  assistant: { command: 'tsx bench/features/assistant.ts', output: ASSISTANT_OUTPUT },
  chat: { command: 'tsx bench/features/chat.ts sustained', output: CHAT_OUTPUT },
  groups: { command: 'tsx bench/features/groups.ts', output: GROUPS_OUTPUT },
  applications: {
    command: 'tsx bench/features/applications.ts tpcb-like simple-update oltp_read_write chat-shared chat-user archive',
    output: APPLICATIONS_OUTPUT,
  },
  commits: { command: 'tsx bench/features/commits.ts', output: COMMITS_OUTPUT },
  interfaces: { command: 'tsx bench/features/interfaces.ts', output: INTERFACES_OUTPUT },
  sql: { command: 'bench/run.sh', output: RUNS.sql.file },
  live: { command: 'bench/run.sh --live', output: RUNS.live.file },
  million: { command: 'tsx bench/features/million.ts --messages 5 scale', output: SCALE_OUTPUT },
};
export type PartName = keyof typeof PARTS;
export const PART_NAMES = Object.keys(PARTS) as PartName[];

/** Percentages of the time of all cores: over the whole run, and in its worst interval. */
export interface Loss {
  mean: number;
  peak: number;
}

export interface Disturbance {
  stolen: Loss;
  others: Loss;
}

export interface Conditions extends Disturbance {
  when: string;
  commit: string;
  /** True if the server was built with OPTIMIZE=1. */
  optimized?: boolean;
}

export interface PartRun {
  conditions: Conditions;
  results: unknown;
}

export const INTERVAL_SECONDS = 10;
const LIMIT: Loss = { mean: 2, peak: 10 };
const MAX_AGE_HOURS = 24;

/** Returns the reason why a run cannot be published, or undefined if it can. */
export function problemOf(run: PartRun | undefined): string | undefined {
  if (!run) return 'has no results';
  const { when, stolen, others } = run.conditions;
  if (Date.now() - Date.parse(when) > MAX_AGE_HOURS * 3_600_000) return `is older than ${MAX_AGE_HOURS} hours`;
  for (const [cause, { mean, peak }] of Object.entries({ 'the hypervisor': stolen, 'other processes': others })) {
    if (mean <= LIMIT.mean && peak <= LIMIT.peak) continue;
    return (
      `was disturbed: ${cause} took ${mean}% of the CPU time (limit ${LIMIT.mean}%), and ${peak}% in the worst ` +
      `${INTERVAL_SECONDS} seconds (limit ${LIMIT.peak}%)`
    );
  }
  return undefined;
}

/**
 * Returns the content of the data files of the named parts, by path. Throws unless all of them can be published. The
 * other parts keep their files, and their conditions in `earlier`. `sql` and `live` share a file, so each needs both.
 */
export function publishedFiles(
  all: Partial<Record<PartName, PartRun>>,
  named = PART_NAMES,
  earlier: Record<string, Conditions> = {},
): Record<string, unknown> {
  const needsBoth = named.some((name) => name in RUNS);
  const names = PART_NAMES.filter((name) => named.includes(name) || (needsBoth && name in RUNS));
  const rejected = names.filter((name) => problemOf(all[name]));
  if (rejected.length > 0) throw new Error(rejected.map((name) => `part ${name} ${problemOf(all[name])}`).join('\n'));
  const runs: typeof all = Object.fromEntries(names.map((name) => [name, all[name]]));
  const { delivery, template, peers, chat, groups, applications, commits, interfaces, sql, live, million } = runs;

  // These throw if the page cannot show the results.
  if (delivery) deliveryParagraphs(delivery.results as DeliveryResults);
  if (template) templateSection(template.results as TemplateResults);
  if (chat) chatSection(chat.results as ChatResults);
  const files = {
    [DATA_FILE]: sql && importResults({ sql: sql.results as RunOutput, live: live!.results as RunOutput }),
    [DELIVERY_FILE]: delivery?.results,
    [TEMPLATE_FILE]: template?.results,
    [PEERS_FILE]: peers?.results,
    [ASSISTANT_FILE]: runs.assistant?.results,
    [CHAT_FILE]: chat?.results,
    [GROUPS_FILE]: groups?.results,
    [APPLICATIONS_FILE]: applications?.results,
    [COMMITS_FILE]: commits?.results,
    [INTERFACES_FILE]: interfaces?.results,
    [SCALE_FILE]: million?.results,
    [CONDITIONS_FILE]: { ...earlier, ...Object.fromEntries(names.map((name) => [name, runs[name]!.conditions])) },
  };
  return Object.fromEntries(Object.entries(files).filter(([, content]) => content));
}

/** Returns the paragraphs that report the conditions of each part. */
export const conditionsSection = (parts: Record<string, Conditions>) => [
  '## Builds and load on the machine',
  `A run is not published if the hypervisor or other processes take more than ${LIMIT.mean}% of the CPU time, or more ` +
    `than ${LIMIT.peak}% in an interval of ${INTERVAL_SECONDS} seconds. The worst interval is in parentheses.`,
  'The *default* build is that of `make run`. The *optimized* build is that of a release, and its ' +
    '[profile](../start/install.md#build-an-optimized-server) is not recorded from these benchmarks.',
  table(
    ['Benchmark', 'Date', 'Commit', 'Build', 'Stolen CPU time', 'Other processes'],
    Object.entries(parts).map(([name, { when, commit, optimized, stolen, others }]) => [
      `\`${name}\``,
      when.slice(0, 10),
      `\`${commit}\``,
      optimized ? 'optimized' : 'default',
      ...[stolen, others].map(({ mean, peak }) => `${mean}% (${peak}%)`),
    ]),
  ),
];
