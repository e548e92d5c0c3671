// The requests page, which lists completed requests with their errors and durations. The server does not record the
// values in their statements.
import { useState } from 'preact/hooks';
import { href, route } from '../app/route.js';
import { isAdmin } from '../app/session.js';
import { useSql } from '../data/load.js';
import { saveCsv } from '../data/save.js';
import { hasPlan, openPlan } from '../data/slow.js';
import { userName, useUserId } from '../data/users.js';
import { count, duration } from '../data/format.js';
import { Page } from '../frame/Page.js';
import { CodeBlock } from '../parts/Action.js';
import { Button, Choice } from '../parts/controls.js';
import { Empty, States } from '../parts/States.js';
import { Properties, Filter, Panel, Table } from '../parts/Table.js';
import { Ago, Timestamp } from '../parts/Time.js';
import { currentSpan, spanQuery, keepSpan, TimeRange } from '../parts/TimeRange.js';

interface Request {
  request_id: string;
  ended_at: Date;
  user_id: string | null;
  path: string;
  sql: string | null;
  status: number;
  duration_ms: number;
  error_code: string | null;
  error: string | null;
  client_addr: string | null;
}

const ROWS_MAX = 500;
const kinds = { all: 'All', failed: 'Failed', slow: 'Slow' };
/** Filter conditions. Successful queries on system tables are hidden, because the console polls those constantly. */
const where: Record<keyof typeof kinds, string> = {
  all: "(status >= 400 OR sql NOT ILIKE '%FROM system.%')",
  failed: 'status >= 400',
  slow: "duration_ms >= 1000 AND sql NOT ILIKE '%FROM system.%'",
};

function Detail({ request }: { request: Request }) {
  const { sql, error, error_code: code, user_id: user, ended_at: at, duration_ms: ms } = request;
  const around = spanQuery({ from: new Date(+at - ms - 1000), to: new Date(+at + 1000) });
  return (
    <Panel title={error ? 'Failed request' : 'Request'} back={keepSpan(href('requests'))}>
      {error && <p class="bad">{error}</p>}
      {sql && (
        <>
          <CodeBlock text={sql} label="Statement" />
          <div class="buttons">
            <Button icon={hasPlan(sql) ? 'plan' : 'sql'} onClick={() => openPlan(sql)}>
              {hasPlan(sql) ? 'Explain' : 'Open in SQL'}
            </Button>
          </div>
          {sql.includes('?') && <p class="quiet">Values are shown as ?. Enter them in the SQL editor.</p>}
        </>
      )}
      <Properties
        of={{
          Status: <span class="num">{request.status}</span>,
          Code: code && <code>{code}</code>,
          Duration: <b>{duration(ms)}</b>,
          User: user && (isAdmin() ? <a href={href('users', user)}>{userName(user)}</a> : userName(user)),
          Client: request.client_addr && <code>{request.client_addr}</code>,
          Path: <code>{request.path}</code>,
          Time: <Timestamp at={at} />,
          Request: <code>{request.request_id}</code>,
          Log: isAdmin() && <a href={href('logs') + around}>View server log</a>,
        }}
      />
    </Panel>
  );
}

export default function Requests() {
  const [typed, setTyped] = useState('');
  const [kind, setKind] = useState<keyof typeof kinds>(route.value.query.has('failed') ? 'failed' : 'all');
  const { from, to } = currentSpan();
  const { id: userId } = useUserId(typed.trim());
  const requests = useSql<Request>(
    `SELECT * FROM system.requests
     WHERE ${where[kind]} AND ended_at BETWEEN $2 AND $3
       AND (user_id = $4 OR
         coalesce(user_id, '') || ' ' || path || ' ' || coalesce(sql, '') || ' ' || coalesce(error, '') ILIKE $1)
     ORDER BY ended_at DESC LIMIT ${ROWS_MAX}`,
    [`%${typed.trim().replace(/[\\%_]/g, '\\$&')}%`, from, to, userId],
    { live: true },
  );
  const [id] = route.value.rest;
  const open = requests.value?.find((request) => request.request_id === id);
  return (
    <Page
      title="Requests"
      follows
      tools={
        <>
          <Filter label="Filter by user or text" value={typed} set={setTyped} />
          <Choice label="Status" of={kinds} value={kind} set={setKind} />
          <TimeRange />
        </>
      }
      actions={
        <Button icon="out" disabled={!requests.value?.length} onClick={() => saveCsv('requests', requests.value!)}>
          CSV
        </Button>
      }
    >
      <States
        of={requests}
        empty={
          <Empty title={typed || kind !== 'all' ? 'No matching requests' : 'No requests yet'}>
            <p>Failed and slow requests are kept longest. The list is cleared when the server restarts.</p>
          </Empty>
        }
      >
        {(all) => (
          <>
            <Table
              label="Requests"
              rows={all}
              keyOf={(request) => request.request_id}
              open={id}
              hrefOf={(request) => keepSpan(href('requests', request.request_id))}
              columns={[
                { title: 'Time', show: (request) => <Ago at={request.ended_at} /> },
                {
                  title: 'User',
                  spare: true,
                  show: ({ user_id: user }) => (user === null ? <span class="quiet">none</span> : userName(user)),
                },
                {
                  title: 'Status',
                  show: ({ status }) => <span class={status < 400 ? 'quiet' : 'bad'}>{status}</span>,
                },
                { title: 'Duration', number: true, sort: (r) => r.duration_ms, show: (r) => duration(r.duration_ms) },
                {
                  title: 'Statement',
                  wide: true,
                  show: ({ sql, path, error }) => (
                    <span title={[error, sql ?? path].filter(Boolean).join('\n')}>
                      {error && <>{error} </>}
                      <code class={error ? 'quiet' : undefined}>{sql ?? path}</code>
                    </span>
                  ),
                },
              ]}
            />
            {all.length === ROWS_MAX && <p class="quiet">Showing the latest {count(ROWS_MAX)} requests</p>}
          </>
        )}
      </States>
      {open && <Detail request={open} />}
    </Page>
  );
}
