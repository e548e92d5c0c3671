// The audit log page, which lists changes, logins and impersonation.
import { useState } from 'preact/hooks';
import { href, route } from '../app/route.js';
import { useSql } from '../data/load.js';
import { saveCsv } from '../data/save.js';
import { targetName, userName, useUserId } from '../data/users.js';
import { Page } from '../frame/Page.js';
import { Button, Choice } from '../parts/controls.js';
import { Empty, States } from '../parts/States.js';
import { Properties, Filter, Panel, Table } from '../parts/Table.js';
import { Ago, Timestamp } from '../parts/Time.js';
import { currentSpan, keepSpan, TimeRange } from '../parts/TimeRange.js';

interface Entry {
  audit_id: string;
  timestamp: Date;
  actor_user_id: string;
  action: string;
  target: string;
  details: string | null;
  ip_address: string | null;
  subject_user_id: string | null;
}

const ROWS_MAX = 500;
const kinds = { all: 'All', changes: 'Changes', logins: 'Logins', others: 'Impersonation' };
const where: Record<keyof typeof kinds, string> = {
  all: 'TRUE',
  changes: "action NOT LIKE 'LOG%' AND action NOT LIKE 'EXECUTE_AS%'",
  logins: "action LIKE 'LOG%'",
  others: "action LIKE 'EXECUTE_AS%'",
};

/** Converts an action such as `CREATE_TABLE` to `create table`. */
const words = (action: string) => action.toLowerCase().replaceAll('_', ' ');
const nameOf = (target: string) => target.replace(/^\w+:/, '');

const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

/** Returns the link to the page for the entry's target, if there is one. */
function linkOf({ action, target }: Entry): string | undefined {
  const name = nameOf(target);
  if (target.startsWith('user:')) {
    return href('users', name);
  }
  if (target.startsWith('storage:')) {
    return href('storage', 'place', name);
  }
  if (action.endsWith('_TOPIC')) {
    return href('topics', name);
  }
  return /_(TABLE|INDEX|VIEW)$/.test(action) ? href('data', name) : undefined;
}

function Detail({ entry }: { entry: Entry }) {
  const { action, target, actor_user_id: actor, subject_user_id: subject, ip_address: address } = entry;
  const link = linkOf(entry);
  const user = (name: string) => <a href={href('users', name)}>{userName(name)}</a>;
  return (
    <Panel title={capitalize(words(action))} back={keepSpan(href('audit'))}>
      <Properties
        of={{
          User: user(actor),
          Target: link ? <a href={link}>{targetName(target)}</a> : <code>{nameOf(target)}</code>,
          'Executed as': subject && action.startsWith('EXECUTE_AS') ? user(subject) : undefined,
          Details: entry.details,
          Time: <Timestamp at={entry.timestamp} />,
          'IP address': address && <code>{address}</code>,
        }}
      />
    </Panel>
  );
}

export default function Audit() {
  const [typed, setTyped] = useState('');
  const [kind, setKind] = useState<keyof typeof kinds>('all');
  const { from, to } = currentSpan();
  const { id: userId } = useUserId(typed.trim());
  // Spaces become _, which LIKE matches against both a space and the _ in action names.
  const text = typed.trim().replace(/\s+/g, '_');
  const entries = useSql<Entry>(
    `SELECT * FROM system.audit_log
     WHERE (actor_user_id = $4 OR subject_user_id = $4 OR
         actor_user_id || ' ' || action || ' ' || target || ' ' || coalesce(details, '') ILIKE $1)
       AND ${where[kind]} AND timestamp BETWEEN $2 AND $3
     ORDER BY timestamp DESC LIMIT ${ROWS_MAX}`,
    [`%${text}%`, from, to, userId],
    { live: true },
  );
  const [id] = route.value.rest;
  const open = entries.value?.find((entry) => entry.audit_id === id);
  const isFiltered = typed !== '' || kind !== 'all' || route.value.query.size > 0;
  return (
    <Page
      title="Audit log"
      follows
      tools={
        <>
          <Filter label="Filter by user, action or target" value={typed} set={setTyped} />
          <Choice label="Type" of={kinds} value={kind} set={setKind} />
          <TimeRange />
        </>
      }
      actions={
        <Button icon="out" disabled={!entries.value?.length} onClick={() => saveCsv('audit', entries.value!)}>
          CSV
        </Button>
      }
    >
      <States
        of={entries}
        empty={
          isFiltered ? (
            <p class="quiet">No matching entries</p>
          ) : (
            <Empty title="No entries yet">
              <p>Created, changed and dropped objects, logins and impersonation appear here.</p>
            </Empty>
          )
        }
      >
        {(all) => (
          <>
            <Table
              label="Audit log"
              rows={all}
              keyOf={(entry) => entry.audit_id}
              open={id}
              hrefOf={(entry) => keepSpan(href('audit', entry.audit_id))}
              columns={[
                { title: 'Time', show: ({ timestamp }) => <Ago at={timestamp} /> },
                { title: 'User', show: (entry) => userName(entry.actor_user_id) },
                { title: 'Action', show: ({ action }) => words(action) },
                {
                  title: 'Target',
                  wide: true,
                  show: ({ action, target, details, actor_user_id: actor }) => (
                    <span title={details ?? ''}>
                      {!(action === 'LOGIN' && nameOf(target) === actor) && <code>{targetName(target)}</code>}{' '}
                      <span class="quiet">{details}</span>
                    </span>
                  ),
                },
              ]}
            />
            {all.length === ROWS_MAX && <p class="quiet">Showing the latest {ROWS_MAX} entries</p>}
          </>
        )}
      </States>
      {open && <Detail entry={open} />}
    </Page>
  );
}
