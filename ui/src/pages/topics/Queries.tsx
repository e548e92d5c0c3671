// Lists and edits the standing queries that publish to a topic.
import { useState } from 'preact/hooks';
import { quoteName, quotePath, quoteText } from '../../data/catalog.js';
import { useSql } from '../../data/load.js';
import { userName } from '../../data/users.js';
import { count, escapeBidi } from '../../data/format.js';
import { StepForm, type Step } from '../../parts/StepForm.js';
import { Button } from '../../parts/controls.js';
import { States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';

interface Query {
  name: string;
  /** The user whose rows the query covers, or null if it applies to all users. */
  user_id: string | null;
  query: string;
  state: string;
  error: string | null;
}

/** Maximum number of queries shown. There can be many, because each user can have their own. */
const SHOWN = 200;

export function Queries({ topic }: { topic: string }) {
  const found = useSql<Query>(
    `SELECT * FROM system.topic_queries WHERE topic = $1
    ORDER BY error IS NULL, user_id NULLS FIRST, name LIMIT ${SHOWN}`,
    [topic],
    { live: true },
  );
  const [step, setStep] = useState<Step>();
  const alter = `ALTER TOPIC ${quotePath(topic)}`;
  const forUser = (user?: string | null) => (user ? ` FOR USER ${quoteText(user)}` : '');
  const add: Step = {
    title: 'Add query',
    fields: [
      { name: 'name', label: 'Name' },
      { name: 'query', label: 'SELECT', hint: 'For example: SELECT id, title FROM app.tasks WHERE due < now()' },
      { name: 'user', label: 'User', optional: true, hint: 'Leave empty for all users' },
    ],
    sql: ({ name, query, user }) => `${alter} ADD QUERY ${quoteName(name!)} (${query})${forUser(user)}`,
  };
  const drop = ({ name, user_id: user }: Query): Step => ({
    title: 'Drop query',
    danger: true,
    about: 'Existing messages are kept.',
    sql: () => `${alter} DROP QUERY ${quoteText(name)}${forUser(user)}`,
  });
  return (
    <section>
      <h2>Standing queries</h2>
      <States
        of={found}
        empty={<p class="quiet">None. A standing query publishes a message when its result changes.</p>}
      >
        {(all) => (
          <>
            <Table
              label="Standing queries"
              rows={all}
              keyOf={({ name, user_id: user }) => JSON.stringify([name, user])}
              columns={[
                { title: 'Name', show: ({ name }) => escapeBidi(name) },
                {
                  title: 'User',
                  spare: true,
                  show: ({ user_id: id }) => (id === null ? <span class="quiet">all users</span> : userName(id)),
                },
                { title: 'Query', wide: true, show: ({ query }) => <code title={query}>{escapeBidi(query)}</code> },
                {
                  title: 'Status',
                  show: ({ state, error }) =>
                    error ? (
                      <span class="bad" title={error}>
                        {state}: {error}
                      </span>
                    ) : (
                      state
                    ),
                },
                {
                  title: '',
                  show: (one) => (
                    <Button bare icon="close" onClick={() => setStep(drop(one))}>
                      Drop query
                    </Button>
                  ),
                },
              ]}
            />
            {all.length === SHOWN && <p class="quiet">Showing the first {count(SHOWN)} of system.topic_queries.</p>}
          </>
        )}
      </States>
      <p>
        <Button icon="plus" onClick={() => setStep(add)}>
          Add query
        </Button>
      </p>
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </section>
  );
}
