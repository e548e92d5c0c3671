// The Cluster page for a single server: its resource usage and its shards.
import { href } from '../../app/route.js';
import { useSql } from '../../data/load.js';
import { bytes, duration } from '../../data/format.js';
import { nameOf, type Group, type Member } from './members.js';

const MIB = 1024 * 1024;
const STATS_SQL = `SELECT metric_name, metric_value FROM system.stats
  WHERE metric_name IN ('disk_total_bytes', 'disk_free_bytes', 'cpu_logical_cores')`;
const kinds: Record<string, { title: string; holds: string }> = {
  meta: { title: 'Catalog', holds: 'tables, users, storages and permissions' },
  shared_data: { title: 'Shared tables', holds: 'rows shared between users' },
  user_data: { title: 'User tables', holds: 'private rows, in one shard per user' },
};

/** Shows the usage of a resource as a bar. */
function Meter({ title, share, value, note }: { title: string; share: number; value: string; note: string }) {
  return (
    <li>
      <span>{title}</span>
      <b>{value}</b>
      <div data-full={share > 0.9}>
        <i style={{ width: `${Math.min(100, share * 100)}%` }} />
      </div>
      <small>{note}</small>
    </li>
  );
}

function Machine({ node }: { node: Member }) {
  const stats = useSql<{ metric_name: string; metric_value: string }>(STATS_SQL, [], { live: true }).value ?? [];
  const stat = (name: string) => Number(stats.find((one) => one.metric_name === name)?.metric_value ?? 0);
  const [disk, free, cores] = [stat('disk_total_bytes'), stat('disk_free_bytes'), stat('cpu_logical_cores') || 1];
  const [memory, used] = [Number(node.memory_mb) * MIB, Number(node.memory_usage_mb) * MIB];
  const busy = (node.cpu_usage_percent ?? 0) / 100 / cores;
  return (
    <ul class="meters">
      <Meter
        title="CPU"
        share={busy}
        value={`${Math.round(busy * 100)} %`}
        note={`of ${cores === 1 ? 'one core' : `${cores} cores`}, used by KalamDB`}
      />
      <Meter title="Memory" share={used / memory} value={bytes(used)} note={`of ${bytes(memory)}, used by KalamDB`} />
      {disk > 0 && (
        <Meter
          title="Disk"
          share={1 - free / disk}
          value={bytes(disk - free)}
          note={`of ${bytes(disk)}, used by all files`}
        />
      )}
    </ul>
  );
}

function Shards({ of: groups }: { of: readonly Group[] }) {
  const idsOf = (kind: string) => groups.filter(({ group_type: type }) => type === kind).map(({ group_id: id }) => id);
  return (
    <table class="shards" aria-label="Shards">
      <thead>
        <tr>
          {Object.entries(kinds).map(([kind, { title, holds }]) => (
            <th key={kind} scope="colgroup" colSpan={idsOf(kind).length || 1}>
              {title}
              <small>{holds}</small>
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        <tr>
          {Object.keys(kinds)
            .flatMap(idsOf)
            .map((id) => (
              <td key={id}>
                <i title={id} />
              </td>
            ))}
        </tr>
      </tbody>
    </table>
  );
}

export function SingleNode({ node, groups }: { node: Member; groups: readonly Group[] }) {
  return (
    <>
      <section>
        <header class="node">
          <h2>{nameOf(node)}</h2>
          <p class="quiet">
            {node.status} · up {duration(Number(node.uptime_seconds) * 1000)} · {node.version} · {node.os} {node.arch} ·{' '}
            <code>{node.api_addr}</code>
          </p>
        </header>
        <Machine node={node} />
        <p>
          <a href={href('metrics')}>Metrics</a> · <a href={href('storage')}>Disk usage</a>
        </p>
      </section>
      {groups.length > 0 && (
        <section>
          <h2>Shards</h2>
          <p class="quiet">
            Each shard has one writer, which orders its changes. Writes to different shards run in parallel.
          </p>
          <Shards of={groups} />
        </section>
      )}
    </>
  );
}
