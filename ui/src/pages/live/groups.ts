// Groups subscriptions by query or by user.
import { useRef } from 'preact/hooks';

export interface Subscription {
  live_id: string;
  connection_id: string;
  user_id: string;
  query: string;
  options: Record<string, unknown> | null;
  status: string;
  /** How changes are processed, or null before the first result. */
  maintenance: 'filter' | 'rows' | 'join' | 'aggregate' | 'complete' | null;
  fallback_reason: string | null;
  shared: boolean;
  runs: string;
  complete_runs: string;
  client_addr: string | null;
  user_agent: string | null;
  changes: string;
  created_at: Date;
  last_update: Date;
  /** Number of rows sent as the initial result. */
  rows: string;
  /** Time spent in the server's query threads, in microseconds. */
  run_us: string;
  /** Number of bytes that the connection has not read yet, summed over all its subscriptions. */
  queued_bytes: string;
  /** Changes per second since the previous poll. */
  pace: number;
}

export type By = 'query' | 'user' | 'each';

export interface Group {
  /** Short identifier of the group, used in its URL. */
  key: string;
  title: string;
  members: Subscription[];
  pace: number;
  changes: number;
  rows: number;
  /** Total time spent in the server's query threads, in milliseconds. */
  ran: number;
  queued: number;
  last: Date;
}

/** Returns a short hash of a string. */
function hashOf(text: string): string {
  let hash = 5381n;
  for (let i = 0; i < text.length; i++) {
    hash = BigInt.asUintN(64, (hash * 33n) ^ BigInt(text.charCodeAt(i)));
  }
  return hash.toString(36);
}

const keys: Record<By, (one: Subscription) => string> = {
  query: (one) => one.query,
  user: (one) => one.user_id,
  each: (one) => one.live_id,
};

/** Groups the subscriptions, and sorts the groups by their rate of changes, highest first. */
export function group(all: readonly Subscription[], by: By): Group[] {
  const sum = (members: readonly Subscription[], of: (one: Subscription) => unknown) =>
    members.reduce((n, one) => n + Number(of(one)), 0);
  const perConnection = (members: readonly Subscription[]) => [
    ...new Map(members.map((one) => [one.connection_id, one])).values(),
  ];
  const found = new Map<string, Subscription[]>();
  for (const one of all) {
    const key = keys[by](one);
    const members = found.get(key);
    if (members) {
      members.push(one);
    } else {
      found.set(key, [one]);
    }
  }
  return [...found]
    .map(([key, members]) => ({
      key: by === 'query' ? hashOf(key) : key,
      title: by === 'user' ? key : members[0]!.query,
      members,
      pace: sum(members, ({ pace }) => pace),
      changes: sum(members, ({ changes }) => changes),
      rows: sum(members, ({ rows }) => rows),
      ran: sum(members, (one) => one.run_us) / 1000,
      queued: sum(perConnection(members), (one) => one.queued_bytes),
      last: members.reduce((last, { last_update: at }) => (at > last ? at : last), members[0]!.last_update),
    }))
    .sort((a, b) => b.pace - a.pace || b.members.length - a.members.length || (a.title < b.title ? -1 : 1));
}

/** Returns a function that adds to each subscription its rate of changes since the previous call. */
export function useChangeRate(): (rows: Omit<Subscription, 'pace'>[]) => Subscription[] {
  const before = useRef({ at: 0, changes: new Map<string, number>() });
  return (rows) => {
    const { at, changes } = before.current;
    const now = performance.now();
    before.current = { at: now, changes: new Map(rows.map((row) => [row.live_id, Number(row.changes)])) };
    return rows.map((row) => {
      const known = changes.get(row.live_id);
      return { ...row, pace: known === undefined ? 0 : ((Number(row.changes) - known) * 1000) / (now - at) };
    });
  };
}

/** Freezes the order of rows while the pointer is over the list, so that rows do not move under it. */
export function useStableOrder<T extends { key: string }>(): {
  order: (rows: T[]) => T[];
  hold: { onPointerEnter: () => void; onPointerLeave: () => void };
} {
  const held = useRef(false);
  const ranks = useRef(new Map<string, number>());
  return {
    order(rows) {
      const rank = ({ key }: T) => ranks.current.get(key) ?? Infinity;
      const ordered = held.current
        ? [...rows].sort((a, b) => (rank(a) < rank(b) ? -1 : Number(rank(a) > rank(b))))
        : rows;
      ranks.current = new Map(ordered.map(({ key }, i) => [key, i]));
      return ordered;
    },
    hold: { onPointerEnter: () => (held.current = true), onPointerLeave: () => (held.current = false) },
  };
}
