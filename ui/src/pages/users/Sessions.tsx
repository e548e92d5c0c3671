// Lists a user's sessions and lets an administrator end them.
import { useState } from 'preact/hooks';
import { quoteText } from '../../data/catalog.js';
import { useSql } from '../../data/load.js';
import { clientName } from '../../data/format.js';
import { Action } from '../../parts/Action.js';
import { Button } from '../../parts/controls.js';
import { States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';
import { Ago } from '../../parts/Time.js';

interface Session {
  session_id: string;
  client_addr: string | null;
  user_agent: string | null;
  last_seen_at: Date;
}

export function Sessions({ id }: { id: string }) {
  const found = useSql<Session>(
    `SELECT session_id, client_addr, user_agent, last_seen_at FROM system.sessions
    WHERE user_id = $1 ORDER BY last_seen_at DESC`,
    [id],
    { live: true },
  );
  const [ending, end] = useState<Session[]>();
  return (
    <section>
      <header class="with-acts">
        <h2>Sessions</h2>
        <span class="grow" />
        {(found.value?.length ?? 0) > 1 && <Button onClick={() => end(found.value)}>End all</Button>}
      </header>
      <States of={found} empty={<p class="quiet">No active sessions</p>}>
        {(all) => (
          <Table
            label="Sessions"
            rows={all}
            keyOf={(one) => one.session_id}
            columns={[
              {
                title: 'Client',
                wide: true,
                show: ({ user_agent: agent }) => (
                  <span title={agent ?? ''}>{agent ? clientName(agent) : 'unknown'}</span>
                ),
              },
              { title: 'Address', show: ({ client_addr: address }) => <code>{address}</code> },
              { title: 'Last seen', show: (one) => <Ago at={one.last_seen_at} /> },
              {
                title: '',
                show: (one) => (
                  <Button bare icon="close" onClick={() => end([one])}>
                    End session
                  </Button>
                ),
              },
            ]}
          />
        )}
      </States>
      {ending && (
        <Action
          title={ending.length === 1 ? 'End session' : `End ${ending.length} sessions`}
          danger
          sql={ending.map((one) => `KILL SESSION ${quoteText(one.session_id)} FOR USER ${quoteText(id)}`).join(';\n')}
          done={found.again}
          close={() => end(undefined)}
        >
          <p>{id} is logged out immediately, but can log in again.</p>
        </Action>
      )}
    </section>
  );
}
