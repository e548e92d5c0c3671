// Types for the rows of system.cluster, and helpers that describe the state of the nodes.
import { count, counted } from '../../data/format.js';

export interface Member {
  node_id: string;
  group_id: number;
  role: 'leader' | 'follower' | 'learner';
  status: 'active' | 'catching_up' | 'joining' | 'offline';
  api_addr: string;
  is_self: boolean;
  is_leader: boolean;
  /** The following fields hold the values that each node last reported, and are null for a node that is offline. */
  hostname: string | null;
  version: string | null;
  memory_mb: string | null;
  memory_usage_mb: string | null;
  cpu_usage_percent: number | null;
  uptime_seconds: string | null;
  os: string | null;
  arch: string | null;
  replication_lag: string | null;
  catchup_progress_pct: number | null;
  last_heard_at: Date | null;
  disk_free_mb: string | null;
  disk_total_mb: string | null;
  clock_offset_ms: string | null;
  files_missing: string | null;
  settings_differ: string | null;
  /** The reason why the node must not be stopped now, or null if it is safe to stop. */
  keep_running: string | null;
}
export interface Group {
  group_id: string;
  group_type: string;
  current_term: string | null;
  committed: string | null;
  last_applied: string | null;
}

export const nameOf = ({ hostname, node_id: id }: Member): string => hostname ?? `Server ${id}`;

/** Returns true if the nodes of one Raft group are all active and have a leader. */
export const isHealthy = (members: readonly Member[]): boolean =>
  members.every(({ status }) => status === 'active') && members.some((member) => member.is_leader);

export function lacksQuorum(members: readonly Member[]): boolean {
  const voters = members.filter(({ role }) => role !== 'learner');
  return voters.length > 0 && voters.filter(({ status }) => status === 'offline').length * 2 >= voters.length;
}

/** Returns a one-word label for a node's role. `hasLeader` is true if the cluster currently has a leader. */
export function roleLabel({ status, role }: Member, hasLeader: boolean): string {
  if (status === 'offline') {
    return 'offline';
  }
  if (role === 'leader') {
    return 'leader';
  }
  if (!hasLeader) {
    return 'waiting';
  }
  return role === 'learner' ? 'joining' : 'follower';
}

/** Returns a one-sentence summary of the cluster's health. */
export function summary(members: readonly Member[]): string {
  const down = members.filter(({ status }) => status === 'offline').map(({ node_id: id }) => id);
  const leader = members.find((one) => one.is_leader);
  if (down.length > 0) {
    const text = `${down.length > 1 ? `Servers ${down.join(' and ')} are` : `Server ${down[0]} is`} not responding`;
    return lacksQuorum(members) ? `${text}: reads and writes are unavailable` : text;
  }
  if (!leader) {
    return 'A leader is being elected';
  }
  if (members.some(({ status }) => status !== 'active')) {
    return 'A server is catching up';
  }
  return `All ${members.length} servers are healthy`;
}

/** Returns a short description of a node's replication state. */
export function replicationState({ status, replication_lag: lag, files_missing: files }: Member): string {
  const behind = Number(lag ?? 0);
  if (status === 'joining') {
    return 'joining, not yet a voter';
  }
  if (Number(files) > 0) {
    return `${counted(Number(files), 'file')} missing`;
  }
  return behind > 100 ? `${count(behind)} entries behind` : 'up to date';
}
