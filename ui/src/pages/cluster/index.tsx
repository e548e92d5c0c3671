// The Cluster page, which shows the nodes that run the database.
import { useSql } from '../../data/load.js';
import { Page } from '../../frame/Page.js';
import { States } from '../../parts/States.js';
import './cluster.css';
import { Members } from './Members.js';
import type { Group, Member } from './members.js';
import { SingleNode } from './SingleNode.js';

const GROUPS = `SELECT group_id, group_type, current_term, committed, last_applied FROM system.cluster_groups
  ORDER BY group_id`;

export default function Cluster() {
  const members = useSql<Member>('SELECT * FROM system.cluster', [], { live: true, everyMs: 1000 });
  const groups = useSql<Group>(GROUPS, [], { live: true }).value ?? [];
  return (
    <Page title="Cluster" follows>
      <States of={members}>
        {(all) => (
          <div class="cluster">
            {all.length === 1 ? <SingleNode node={all[0]!} groups={groups} /> : <Members of={all} groups={groups} />}
          </div>
        )}
      </States>
    </Page>
  );
}
