// The detail panel of a live query or user, with the list of subscriptions.
import { useState } from 'preact/hooks';
import { openSql } from '../../app/openSql.js';
import { href } from '../../app/route.js';
import { quoteText } from '../../data/catalog.js';
import { userName } from '../../data/users.js';
import { bytes, count, counted, clientName } from '../../data/format.js';
import { Action, CodeBlock } from '../../parts/Action.js';
import { Button } from '../../parts/controls.js';
import { Panel, Table } from '../../parts/Table.js';
import { Ago } from '../../parts/Time.js';
import type { By, Group, Subscription } from './groups.js';

/** Explains how the server keeps a subscription up to date. */
function describeMaintenance({ maintenance, fallback_reason, shared, runs, complete_runs }: Subscription): string {
  const counts = `${complete_runs} of ${runs} runs read the whole result.`;
  const method = {
    loading: 'The first result is being computed.',
    filter: 'Each row change is evaluated individually.',
    rows: `The result is updated from the changed rows. ${counts}`,
    join: `Only the affected rows of the join are evaluated again. ${counts}`,
    aggregate: `The aggregates are adjusted by each change. ${counts}`,
    complete: `The whole query runs again after each change, because it ${fallback_reason}.`,
  }[maintenance ?? 'loading'];
  return shared ? `${method} Subscribers share this work.` : method;
}

const SHOWN = 100;
const KILLED_MAX = 500; // maximum number of KILL statements per request

const states: Record<string, string> = { active: 'active', loading: 'loading', catching_up: 'catching up' };

/**
 * Shows the client and address of a subscription's session. A client that authenticated with a password or the local
 * root token has no session.
 */
const Client = ({ of: { user_agent: agent, client_addr: address } }: { of: Subscription }) => (
  <span class="quiet" title={`${agent ?? ''} ${address ?? ''}`}>
    {agent ? clientName(agent) : address}
  </span>
);

export function Detail({ group, by, again }: { group: Group; by: By; again: () => void }) {
  const [killing, kill] = useState<Subscription[]>();
  const { members, title } = group;
  const [first] = members as [Subscription];
  const options = Object.entries(first.options ?? {}).filter(([, value]) => value !== null);
  return (
    <Panel title={by === 'user' ? userName(title) : 'Live query'} back={href('live', by)}>
      {by !== 'user' && (
        <>
          <CodeBlock text={first.query} />
          <p class="quiet">{describeMaintenance(first)}</p>
          {options.length > 0 && (
            <p class="quiet">{options.map(([name, value]) => `${name} = ${JSON.stringify(value)}`).join(', ')}</p>
          )}
        </>
      )}
      <div class="buttons">
        {by !== 'user' && (
          <>
            <Button icon="plan" onClick={() => void openSql(`EXPLAIN ${first.query}`, 'Plan')}>
              Plan
            </Button>
            <Button icon="sql" onClick={() => void openSql(first.query, 'Live')}>
              Open in SQL
            </Button>
          </>
        )}
        <Button danger onClick={() => kill(members.slice(0, KILLED_MAX))}>
          {members.length === 1 ? 'Kill' : `Kill ${members.length > KILLED_MAX ? `the first ${KILLED_MAX}` : 'all'}`}
        </Button>
      </div>
      <Table
        label="Subscribers"
        rows={members.slice(0, SHOWN)}
        keyOf={({ live_id: id }) => id}
        columns={[
          by === 'user'
            ? { title: 'Query', wide: true, show: ({ query }) => <code title={query}>{query}</code> }
            : { title: 'User', show: ({ user_id: user }) => <a href={href('users', user)}>{userName(user)}</a> },
          ...(by === 'user' ? [] : [{ title: 'Client', wide: true, show: (one: Subscription) => <Client of={one} /> }]),
          { title: 'Started', show: ({ created_at: at }) => <Ago at={at} /> },
          { title: 'Changes', number: true, show: ({ changes }) => count(Number(changes)) },
          ...(members.some((one) => one.queued_bytes !== '0')
            ? [{ title: 'Queued', number: true, show: (one: Subscription) => bytes(Number(one.queued_bytes)) }]
            : []),
          ...(members.some(({ status }) => status !== 'active')
            ? [{ title: 'Status', show: ({ status }: Subscription) => states[status] ?? status }]
            : []),
          {
            title: '',
            show: (one) => (
              <Button bare icon="close" onClick={() => kill([one])}>
                Kill
              </Button>
            ),
          },
        ]}
      />
      {members.length > SHOWN && (
        <p class="quiet">
          Showing the first {SHOWN} of {count(members.length)}
        </p>
      )}
      {killing && (
        <Action
          title={killing.length === 1 ? 'Kill live query' : `Kill ${killing.length} live queries`}
          danger
          sql={killing.map(({ live_id: id }) => `KILL LIVE QUERY ${quoteText(id)}`).join(';\n')}
          done={again}
          close={() => kill(undefined)}
        >
          <p>
            {killing.length === 1 ? userName(killing[0]!.user_id) : counted(killing.length, 'subscription')} will
            receive an error. The client can subscribe again.
          </p>
        </Action>
      )}
    </Panel>
  );
}
