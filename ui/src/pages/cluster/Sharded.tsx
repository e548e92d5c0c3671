// The Cluster page for several Raft groups: each group's share of the shards, the current moves, and the servers.
// It can start and stop moves.
import type { RequestOptions } from '@kalamdb/client';
import { client } from '../../app/server.js';
import { bytes, count, counted } from '../../data/format.js';
import { useLoad, useSql } from '../../data/load.js';
import { named } from '../../parts/controls.js';
import { Progress } from '../../parts/Progress.js';
import { States } from '../../parts/States.js';
import { StepButtons, type Step } from '../../parts/StepForm.js';
import { Table } from '../../parts/Table.js';
import { Cards, Summary } from './Members.js';
import { isHealthy, type Member, summary } from './members.js';

interface RaftGroup {
  group_id: number;
  status: string;
  shards: number;
  hot_bytes: string | null;
  feed_lag: string | null;
}
interface Move {
  shard_id: number;
  group_id: number;
  target_group_id: number;
  state: string;
}

const POLL = { live: true, everyMs: 1000 };
const MOVES = 'SELECT shard_id, group_id, target_group_id, state FROM system.shards WHERE target_group_id IS NOT NULL';

/** Returns the actions that start moves, and one that stops them if a shard is moving. */
function moveActions(groups: readonly RaftGroup[], isMoving: boolean): Record<string, Step> {
  const withStatus = (status: string) => groups.filter((one) => one.status === status).map((one) => `${one.group_id}`);
  const [active, draining] = [withStatus('active'), withStatus('draining')];
  const group = (ids: string[]) => ({ name: 'group', label: 'Group', options: named(ids), value: ids.at(-1) });
  const shards = groups.reduce((sum, one) => sum + one.shards, 0);

  const actions: Record<string, Step> = {
    Rebalance: {
      title: 'Rebalance shards',
      about: 'Shards move in the background until all active groups have the same number.',
      sql: () => 'CLUSTER REBALANCE SHARDS',
    },
    Move: {
      title: 'Move shard',
      about: 'This dialog stays open until the shard has moved.',
      fields: [{ name: 'shard', label: 'Shard', type: 'number', hint: `From 0 to ${shards - 1}` }, group(active)],
      sql: ({ shard, group: id }) => `CLUSTER MOVE SHARD ${shard} TO GROUP ${id}`,
    },
  };
  if (active.length > 1) {
    actions.Drain = {
      title: 'Drain group',
      about: 'All of its shards move to the other groups in the background, and it receives no new ones.',
      fields: [group(active)],
      sql: ({ group: id }) => `CLUSTER DRAIN GROUP ${id}`,
    };
  }
  if (draining.length > 0) {
    actions.Resume = {
      title: 'Resume group',
      about: 'The group stops draining, and can receive shards again.',
      fields: [group(draining)],
      sql: ({ group: id }) => `CLUSTER RESUME GROUP ${id}`,
    };
  }
  if (isMoving) {
    actions.Stop = {
      title: 'Stop moves',
      about: 'The current moves are aborted, and no further ones start.',
      sql: () => 'CLUSTER STOP REBALANCE',
    };
  }
  return actions;
}

function Shares({ groups }: { groups: readonly RaftGroup[] }) {
  const total = groups.reduce((sum, { shards }) => sum + shards, 0);
  return (
    <Table
      label="Groups"
      rows={groups}
      keyOf={(group) => `${group.group_id}`}
      columns={[
        { title: 'Group', show: (group) => group.group_id },
        { title: 'Status', show: ({ status }) => <span class={status === 'offline' ? 'bad' : ''}>{status}</span> },
        { title: 'Shards', number: true, show: ({ shards }) => count(shards) },
        {
          title: 'Share',
          wide: true,
          show: ({ shards }) => <Progress label="Share" percent={Math.round((100 * shards) / total)} />,
        },
        { title: 'Hot data', number: true, spare: true, show: ({ hot_bytes: size }) => size && bytes(Number(size)) },
        {
          title: 'Behind group 0',
          number: true,
          spare: true,
          show: ({ feed_lag: lag }) => lag && counted(Number(lag), 'commit'),
        },
      ]}
    />
  );
}

/** Reads system.cluster at a node, because only the nodes of a group know its statistics. */
function readMembersAt(node: string, signal: AbortSignal): Promise<Member[]> {
  const send: typeof fetch = (url, init) =>
    fetch(url, { ...init, headers: { ...init!.headers, 'x-kalam-node': node } });
  return client.sql<Member>('SELECT * FROM system.cluster', [], { signal, fetch: send } as RequestOptions);
}

function GroupCards({ of: members }: { of: readonly Member[] }) {
  const isOwn = members.some((member) => member.is_self);
  const node = isOwn ? undefined : members.find(({ status }) => status === 'active')?.node_id;
  const { value, error } = useLoad(async (signal) => (node ? readMembersAt(node, signal) : []), [node], { live: true });
  const withStats = (member: Member): Member => {
    const found = !error && member.status !== 'offline' && value?.find((one) => one.node_id === member.node_id);
    return found ? { ...found, is_self: false } : member;
  };
  return <Cards of={members.map(withStats)} />;
}

export function Sharded({ members }: { members: readonly Member[] }) {
  const groups = useSql<RaftGroup>('SELECT * FROM system.raft_groups ORDER BY group_id', [], POLL);
  const moves = useSql<Move>(MOVES, [], POLL).value;
  const ids = [...new Set(members.map((member) => member.group_id))].sort((a, b) => a - b);
  const membersOf = (id: number) => members.filter((member) => member.group_id === id);
  const problems = ids
    .filter((id) => !isHealthy(membersOf(id)))
    .map((id) => `${summary(membersOf(id))} in group ${id}`);
  return (
    <>
      <Summary isWell={problems.length === 0} text={problems.join('. ') || summary(members)} />
      <section>
        <States of={groups}>{(all) => <Shares groups={all} />}</States>
      </section>
      <section>
        <header class="with-acts">
          <h2>Shard moves</h2>
          <span class="grow" />
          {groups.value && <StepButtons of={moveActions(groups.value, Boolean(moves?.length))} />}
        </header>
        {moves?.length === 0 && <p class="quiet">No shard is moving.</p>}
        {moves?.map((move) => (
          <p key={move.shard_id}>
            Shard {move.shard_id} from group {move.group_id} to group {move.target_group_id}: {move.state}
          </p>
        ))}
      </section>
      {ids.map((id) => (
        <section key={id}>
          <h2>Group {id}</h2>
          <GroupCards of={membersOf(id)} />
        </section>
      ))}
    </>
  );
}
