// The Cluster page, which shows the nodes that run the database.
import { useSql } from '../../data/load.js';
import { Page } from '../../frame/Page.js';
import { States } from '../../parts/States.js';
import './cluster.css';
import { Members } from './Members.js';
import type { Group, Member } from './members.js';
import { Sharded } from './Sharded.js';
import { SingleNode } from './SingleNode.js';

const GROUPS = `SELECT group_id, group_type, current_term, committed, last_applied FROM system.cluster_groups
  ORDER BY group_id`;

function Nodes({ members, groups }: { members: readonly Member[]; groups: readonly Group[] }) {
  if (members.some((member) => member.group_id > 0)) {
    return <Sharded members={members} />;
  }
  return members.length === 1 ? (
    <SingleNode node={members[0]!} groups={groups} />
  ) : (
    <Members of={members} groups={groups} />
  );
}

export default function Cluster() {
  const members = useSql<Member>('SELECT * FROM system.cluster', [], { live: true, everyMs: 1000 });
  const groups = useSql<Group>(GROUPS, [], { live: true }).value ?? [];
  return (
    <Page title="Cluster" follows>
      <States of={members}>
        {(all) => (
          <div class="cluster">
            <Nodes members={all} groups={groups} />
          </div>
        )}
      </States>
    </Page>
  );
}
