// The section of the Storage page that shows the state of encryption at rest on each server, and the keyring.
import { count, counted } from '../../data/format.js';
import { useSql } from '../../data/load.js';
import { States } from '../../parts/States.js';
import { Properties, Table } from '../../parts/Table.js';
import { Timestamp } from '../../parts/Time.js';

interface NodeState {
  node_id: string;
  state: 'off' | 'encrypting' | 'on';
  master_key: string | null;
  plain_files: string | null;
  keyring: string | null;
  /** Only the leader reports this and `last_error`. */
  pages_not_copied: string | null;
  last_error: string | null;
  rotated_at: Date | null;
}

function Keyring({ of: { keyring, last_error: error, pages_not_copied: pages } }: { of: NodeState }) {
  if (!keyring) {
    return (
      <span class="bad">
        Not set. Backups fail until you run <code>ALTER ENCRYPTION SET KEYRING</code>.
      </span>
    );
  }
  return (
    <>
      <code>{keyring}</code>
      {Number(pages) > 0 && <div class="quiet">{counted(Number(pages), 'key page')} not copied yet</div>}
      {error && <div class="bad">{error}</div>}
    </>
  );
}

function Nodes({ of: nodes }: { of: NodeState[] }) {
  const leader = nodes.find((node) => node.pages_not_copied !== null) ?? nodes[0]!;
  return (
    <>
      <Table
        label="Encryption"
        rows={nodes}
        keyOf={(node) => node.node_id}
        columns={[
          { title: 'Server', show: (node) => node.node_id },
          { title: 'State', show: (node) => node.state },
          { title: 'Master key', wide: true, show: (node) => <code>{node.master_key}</code> },
          { title: 'Plaintext files', number: true, show: ({ plain_files: n }) => n && count(Number(n)) },
        ]}
      />
      <Properties of={{ Keyring: <Keyring of={leader} />, 'Last rotation': <Timestamp at={leader.rotated_at} /> }} />
    </>
  );
}

export function Encryption() {
  const nodes = useSql<NodeState>('SELECT * FROM system.encryption ORDER BY node_id', [], { live: true });
  return (
    <section>
      <h2>Encryption at rest</h2>
      <States of={nodes}>
        {(all) =>
          all.some((node) => node.master_key) ? (
            <Nodes of={all} />
          ) : (
            <p class="quiet">
              Off. To enable it, set <code>encryption.master_key</code> and restart the server.
            </p>
          )
        }
      </States>
    </section>
  );
}
