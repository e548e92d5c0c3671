// Generates the section of the benchmarks page that compares KalamDB with other live databases.
import { table } from './reference.js';

export const PEERS_OUTPUT = 'build/bench/peers.json';
export const PEERS_FILE = 'bench/results/published-peers.json';

/** The maximum number of single messages per second. */
export const SINGLE_RATE = 20;

export const VARIANTS = {
  kalamdb: 'KalamDB, live query',
  'kalamdb-filter': 'KalamDB, plain filter',
  pocketbase: 'PocketBase, access rule',
  'pocketbase-publisher': 'PocketBase, custom publisher',
  zero: 'Zero',
};
export type Variant = keyof typeof VARIANTS;

export interface Phase {
  messages: number;
  rate: number;
  /** The CPU time of all server processes per message. */
  cpu_ms: number;
  p50_ms: number;
}

export interface PeerRun {
  variant: Variant;
  users: number;
  open_ms: number;
  memory_mb: number;
  single: Phase;
  busy: Phase;
}

/** The results of bench/features/peers.ts, with the versions of the peers and the duration of a phase. */
export interface PeerResults {
  pocketbase: string;
  zero: string;
  seconds: number;
  runs: PeerRun[];
}

const METRICS: { label: string; unit: string; of: (run: PeerRun) => number; prefersHigher?: true }[] = [
  { label: 'CPU time of a single message', unit: ' ms', of: (run) => run.single.cpu_ms },
  { label: 'Delivery time of a single message', unit: ' ms', of: (run) => run.single.p50_ms },
  { label: 'CPU time of a message in busy rooms', unit: ' ms', of: (run) => run.busy.cpu_ms },
  { label: 'Delivery time in busy rooms', unit: ' ms', of: (run) => run.busy.p50_ms },
  { label: 'Messages per second in busy rooms', unit: '', of: (run) => run.busy.rate, prefersHigher: true },
  { label: 'CPU time of opening a page', unit: ' ms', of: (run) => run.open_ms },
  { label: 'Memory', unit: ' MB', of: (run) => run.memory_mb },
];

const PRELIMINARY =
  '**These results are preliminary.** Unlike the others on this page, they were measured on a busy machine, so the ' +
  'rates and the delivery times are unreliable.';

const format = (value: number) => value.toLocaleString('en-US', { maximumSignificantDigits: 2 });
const isOwn = ({ variant }: PeerRun) => variant.startsWith('kalamdb');

/** Returns a table for each number of users. */
export const peerTables = ({ runs }: PeerResults): string[] =>
  [...new Set(runs.map(({ users }) => users))].map((users) => {
    const columns = runs.filter((run) => run.users === users);
    return table(
      [`${users} users`, ...columns.map(({ variant }) => VARIANTS[variant])],
      METRICS.map(({ label, unit, of }) => [label, ...columns.map((run) => format(of(run)) + unit)]),
    );
  });

/** Returns a table row for each result of KalamDB that is worse than that of the best peer. */
const losses = (runs: PeerRun[]): string[][] =>
  runs.filter(isOwn).flatMap((own) =>
    METRICS.flatMap(({ label, of, prefersHigher }) => {
      const factor = (peer: PeerRun) => (prefersHigher ? of(peer) / of(own) : of(own) / of(peer));
      const [best] = runs.filter((run) => run.users === own.users && !isOwn(run)).sort((a, b) => factor(b) - factor(a));
      const row = [label, `${own.users}`, VARIANTS[own.variant], VARIANTS[best.variant], `${factor(best).toFixed(2)}×`];
      return factor(best) > 1 ? [row] : [];
    }),
  );

/** Returns the paragraphs of the section. `wasIdle` is true if the run has passed the check of the machine's load. */
export function peersSection(results: PeerResults, wasIdle: boolean): string[] {
  const lost = losses(results.runs);
  return [
    '## Other live databases',
    `The same chat runs on KalamDB, PocketBase ${results.pocketbase} and Zero ${results.zero}. Each user watches the ` +
      'newest 50 messages of a room with ten members, and only members may read or write. The benchmark checks the ' +
      'rows of every page, and that an outsider is rejected.',
    `Single messages are sent one at a time, at most ${SINGLE_RATE} per second. A busy room sends its next message as ` +
      'soon as the previous one is confirmed and on all ten pages. The delivery time is the median of that wait. ' +
      `Each phase runs once, for ${results.seconds} seconds.`,
    'CPU time and memory include all server processes of a product. The clients run in one Node.js process on the ' +
      'same cores, so they also limit the rates and the delivery times.',
    ...(wasIdle ? [] : [PRELIMINARY]),
    ...peerTables(results),
    [
      '- **KalamDB** syncs every commit. With a live query, the server maintains the list. With a ' +
        '[plain filter](../guides/scale-chat.md#follow-a-room-with-plain-filters), the page trims it.',
      '- **PocketBase** uses its default SQLite driver, and does not sync every commit. It sends events, from which ' +
        'the page maintains its list. It tests its access rule for every subscriber, which the custom publisher ' +
        'avoids with a hook in Go.',
      '- **Zero** includes PostgreSQL, which syncs every commit, and an API server. It does more than the others: it ' +
        "records each client's rows, so that queries also run on the device, and a client that reconnects receives " +
        'only the differences. Local queries and optimistic writes are not measured.',
    ].join('\n'),
    '### Where a live peer is better',
    lost.length > 0 ? table(['Measurement', 'Users', 'Variant', 'Best peer', 'Factor'], lost) : 'None of the results.',
  ];
}
