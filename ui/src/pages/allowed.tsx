// The Allowed statements page, which shows the list and the requests of users that match none of its entries. It changes
// nothing, because the list belongs in a project's migrations.
import { href, route } from '../app/route.js';
import { escapeBidi } from '../data/format.js';
import { useSql } from '../data/load.js';
import { userName } from '../data/users.js';
import { Page } from '../frame/Page.js';
import { CodeBlock } from '../parts/Action.js';
import { States } from '../parts/States.js';
import { Panel, Table } from '../parts/Table.js';
import { Ago } from '../parts/Time.js';

interface Entry {
  id: string;
  sql: string;
  definition: string;
  last_used_at: Date | null;
}
interface Operation {
  definition: string;
  problem: string | null;
}
interface Unlisted {
  id: string;
  sql: string;
  reason: string | null;
  remedy: string | null;
  user_id: string;
  calls: string;
  last_seen_at: Date;
}

const MODE = "SELECT value FROM system.settings WHERE name = 'security.user_statements'";
const ENTRIES = `SELECT namespace_id || '.' || name AS id, sql, definition, last_used_at
  FROM system.allowed_statements ORDER BY 1`;
const OPERATIONS = 'SELECT definition, problem FROM system.allowed_operations ORDER BY namespace_id, object_name, 1';
// A suggested ALLOW STATEMENT is not selected, because it contains literals.
const UNLISTED = `SELECT md5(sql) AS id, sql, max(reason) AS reason, min(user_id) AS user_id, sum(calls) AS calls,
  max(last_seen_at) AS last_seen_at, max(allow_sql) FILTER (WHERE allow_sql NOT LIKE 'ALLOW STATEMENT%') AS remedy
  FROM system.unlisted_statements GROUP BY sql ORDER BY 6 DESC`;

const EFFECTS: Record<string, string> = {
  any: 'users can run any statement',
  log: 'unlisted requests run, and are recorded',
  listed: 'users can run only the listed statements',
};

const statement = {
  title: 'Statement',
  wide: true,
  show: (one: { sql: string }) => <code>{escapeBidi(one.sql)}</code>,
};

export default function Allowed() {
  const mode = useSql<{ value: string }>(MODE).value?.[0]?.value;
  const entries = useSql<Entry>(ENTRIES, [], { live: true });
  const operations = useSql<Operation>(OPERATIONS, [], { live: true });
  const unlisted = useSql<Unlisted>(UNLISTED, [], { live: true });
  const [open] = route.value.rest;
  const entry = entries.value?.find(({ id }) => id === open);
  const request = unlisted.value?.find(({ id }) => id === open);
  const links = {
    open,
    keyOf: ({ id }: { id: string }) => id,
    hrefOf: ({ id }: { id: string }) => href('allowed', id),
  };
  const title = mode === 'listed' ? 'Rejected requests' : 'Unlisted requests';
  return (
    <Page title="Allowed statements" follows>
      <div class="sections">
        {mode && (
          <p class="quiet">
            <code>security.user_statements</code> is <code>{mode}</code>, so {EFFECTS[mode]}.
          </p>
        )}
        <section hidden={mode === 'any'}>
          <h2>{title}</h2>
          <States of={unlisted} empty={<p class="quiet">None since the server started</p>}>
            {(all) => (
              <Table
                {...links}
                label={title}
                rows={all}
                columns={[
                  statement,
                  { title: 'User', spare: true, show: (one) => userName(one.user_id) },
                  { title: 'Requests', number: true, show: (one) => one.calls },
                  { title: 'Last sent', show: (one) => <Ago at={one.last_seen_at} /> },
                ]}
              />
            )}
          </States>
        </section>
        <section>
          <h2>Operations</h2>
          <States of={operations} empty={<p class="quiet">No operations</p>}>
            {(all) => (
              <Table
                label="Operations"
                rows={all}
                keyOf={(one) => one.definition}
                columns={[
                  { ...statement, show: (one) => statement.show({ sql: one.definition }) },
                  { title: 'Problem', wide: true, show: (one) => one.problem },
                ]}
              />
            )}
          </States>
        </section>
        <section>
          <h2>Entries</h2>
          <States of={entries} empty={<p class="quiet">No entries</p>}>
            {(all) => (
              <Table
                {...links}
                label="Entries"
                rows={all}
                columns={[
                  { title: 'Name', show: (one) => one.id },
                  statement,
                  { title: 'Last used', spare: true, show: ({ last_used_at: at }) => at && <Ago at={at} /> },
                ]}
              />
            )}
          </States>
        </section>
      </div>
      {(entry || request) && (
        <Panel title={entry?.id ?? 'Request'} back={href('allowed')}>
          <CodeBlock text={entry?.definition ?? request!.sql} />
          {request?.reason && <p>It cannot be listed: {request.reason}</p>}
          {request?.remedy && (
            <>
              <p>If your application sends this request, add this statement to a migration:</p>
              <CodeBlock text={request.remedy} />
            </>
          )}
        </Panel>
      )}
    </Page>
  );
}
