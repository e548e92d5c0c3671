// Shows a card for each node of a cluster, with its health, its resources and whether it can be stopped safely.
import { useState } from 'preact/hooks';
import { bytes, count, duration } from '../../data/format.js';
import { Action } from '../../parts/Action.js';
import { Button } from '../../parts/controls.js';
import { Icon } from '../../parts/Icon.js';
import { Progress } from '../../parts/Progress.js';
import { Properties } from '../../parts/Table.js';
import { Since } from '../../parts/Time.js';
import { isHealthy, roleLabel, lacksQuorum, replicationState, summary, type Group, type Member } from './members.js';

const MIB = 1024 * 1024;
const LOW_SHARE = 0.1;
const OFFSET_MS = 250; // the server warns about clock offsets of this size or more

/** Shows recovery advice for a node that is offline. */
function Offline({ member: { last_heard_at: lastSeen }, hasLeader }: { member: Member; hasLeader: boolean }) {
  return (
    <>
      <p class="bad">
        <Icon name="warning" />{' '}
        <strong>
          Not responding
          {lastSeen && (
            <>
              {' '}
              for <Since at={lastSeen} />
            </>
          )}
        </strong>
      </p>
      {hasLeader ? (
        <p class="quiet">
          The cluster continues without this server. Restart it, and it catches up automatically. If its disk is lost,
          start it with an empty data directory and the same <code>node_id</code>.
        </p>
      ) : (
        <p class="quiet">Restart this server with its existing data.</p>
      )}
    </>
  );
}

function Disk({ free, total }: { free: number; total: number }) {
  return (
    <span class={free < LOW_SHARE * total ? 'bad' : undefined}>
      {bytes(free * MIB)} free <span class="quiet">of {bytes(total * MIB)}</span>
    </span>
  );
}

function Stats({ member, hasLeader }: { member: Member; hasLeader: boolean }) {
  const offset = Number(member.clock_offset_ms);
  const percent = member.catchup_progress_pct;
  const replication = percent === null ? replicationState(member) : <Progress percent={percent} />;
  return (
    <Properties
      of={{
        Replication: hasLeader ? replication : 'unknown without a leader',
        Disk: member.disk_free_mb && <Disk free={Number(member.disk_free_mb)} total={Number(member.disk_total_mb)} />,
        Memory: member.memory_usage_mb && bytes(Number(member.memory_usage_mb) * MIB),
        CPU: member.cpu_usage_percent !== null && `${Math.round(member.cpu_usage_percent)} % of a core`,
        Clock:
          Math.abs(offset) < OFFSET_MS ? (
            'in sync'
          ) : (
            <span class="bad">
              {duration(Math.abs(offset))} {offset > 0 ? 'ahead' : 'behind'}
            </span>
          ),
        Uptime: duration(Number(member.uptime_seconds) * 1000),
        Version: member.version,
        Settings: member.settings_differ && <span class="bad">differ: {member.settings_differ}</span>,
        'Safe to stop': member.keep_running ? (
          <>
            no<div class="quiet">{member.keep_running}</div>
          </>
        ) : (
          'yes'
        ),
      }}
    />
  );
}

function MakeLeader({ id }: { id: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button onClick={() => setOpen(true)}>Make leader</Button>
      {isOpen && (
        <Action title="Make leader" sql={`CLUSTER TRANSFER LEADER ${id}`} close={() => setOpen(false)}>
          <p>Server {id} will handle all writes. Open transactions are aborted and must be retried.</p>
        </Action>
      )}
    </>
  );
}

function NodeCard({ member, hasLeader }: { member: Member; hasLeader: boolean }) {
  const { node_id: id, status, is_leader: isLeader, is_self: isSelf, api_addr: address } = member;
  const down = status === 'offline';
  return (
    <li aria-label={`Server ${id}`}>
      <header>
        <h3>Server {id}</h3>
        <span class={isLeader && !down ? 'role leads' : 'role'}>{roleLabel(member, hasLeader)}</span>
        {hasLeader && status === 'active' && !isLeader && <MakeLeader id={id} />}
      </header>
      <p class="quiet">
        {member.hostname && `${member.hostname} · `}
        {isSelf || down ? (
          <code>{address}</code>
        ) : (
          <a href={`${address}/ui/#/cluster`}>
            <code>{address}</code>
          </a>
        )}
        {isSelf && ' · this server'}
      </p>
      {down && <Offline member={member} hasLeader={hasLeader} />}
      {!down && member.uptime_seconds !== null && <Stats member={member} hasLeader={hasLeader} />}
    </li>
  );
}

/**
 * Shows the state of the Raft log. All shards share one log, so the first row of system.cluster_groups represents all
 * of them.
 */
function Log({ groups }: { groups: readonly Group[] }) {
  const [first] = groups;
  return (
    first && (
      <details class="log">
        <summary>{count(groups.length)} shards in one log</summary>
        <Properties
          of={{
            Term: first.current_term && count(Number(first.current_term)),
            'Committed entries': first.committed && count(Number(first.committed)),
            'Applied on this server': first.last_applied && count(Number(first.last_applied)),
          }}
        />
        <p class="quiet">
          A shard is a subset of the data. Every server currently stores all shards, and one log orders all changes.
        </p>
      </details>
    )
  );
}

export function Summary({ isWell, text }: { isWell: boolean; text: string }) {
  return (
    <div role="status">
      <h2 class="summary" data-well={isWell}>
        {text}
      </h2>
    </div>
  );
}

/** Shows the nodes of one Raft group. */
export function Cards({ of: members }: { of: readonly Member[] }) {
  const hasLeader = members.some((member) => member.is_leader);
  return (
    <ul class="members" aria-label="Servers">
      {[...members]
        .sort((a, b) => Number(a.node_id) - Number(b.node_id))
        .map((member) => (
          <NodeCard key={member.node_id} member={member} hasLeader={hasLeader} />
        ))}
    </ul>
  );
}

export function Members({ of: members, groups }: { of: readonly Member[]; groups: readonly Group[] }) {
  return (
    <>
      <Summary isWell={isHealthy(members)} text={summary(members)} />
      {lacksQuorum(members) && (
        <p class="advice">
          If they are permanently lost, stop all servers and run <code>kalamdb-server --cluster-recover</code> on the
          most up-to-date one; each server logs its position. Changes that only the lost servers had are lost.
        </p>
      )}
      <Cards of={members} />
      <Log groups={groups} />
    </>
  );
}
