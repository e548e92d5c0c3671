// The server log page, which shows the latest log entries.
import { useState } from 'preact/hooks';
import { href, route } from '../app/route.js';
import { useSql } from '../data/load.js';
import { saveCsv } from '../data/save.js';
import { openPlan, parseSlowRun } from '../data/slow.js';
import { userName } from '../data/users.js';
import { count, duration, formatTime } from '../data/format.js';
import { Page } from '../frame/Page.js';
import { CodeBlock } from '../parts/Action.js';
import { Button, Choice } from '../parts/controls.js';
import { Empty, States } from '../parts/States.js';
import { Properties, Filter, Panel, Table } from '../parts/Table.js';
import { Timestamp } from '../parts/Time.js';
import { currentSpan, keepSpan, TimeRange } from '../parts/TimeRange.js';

interface Line {
  timestamp: string;
  level: string;
  target: string | null;
  message: string;
}

const ROWS_MAX = 1000;
const levels = { all: 'All', warnings: 'Warnings', errors: 'Errors', slow: 'Slow statements' };
const where: Record<keyof typeof levels, string> = {
  all: 'TRUE',
  warnings: "level IN ('WARN', 'ERROR')",
  errors: "level = 'ERROR'",
  slow: "target = 'slow'",
};
const colors: Record<string, string> = { ERROR: 'bad', WARN: 'now' };

/** Shows a complete log entry. For a slow statement, also offers to open its plan. */
function Detail({ line }: { line: Line }) {
  const { timestamp, level, target, message } = line;
  const slow = parseSlowRun(line);
  return (
    <Panel title={slow ? 'Slow statement' : 'Log entry'} back={keepSpan(href('logs'))}>
      <CodeBlock text={slow?.sql ?? message} label="Message" />
      {slow && (
        <>
          <div class="buttons">
            <Button icon="plan" onClick={() => openPlan(slow.sql)}>
              Explain
            </Button>
          </div>
          <p class="quiet">Values are logged as ?. You can enter them in the SQL editor.</p>
        </>
      )}
      <Properties
        of={{
          ...(slow && {
            Duration: <b>{duration(slow.ms)}</b>,
            User: slow.user ? <a href={href('users', slow.user)}>{userName(slow.user)}</a> : undefined,
            Rows: count(slow.rows),
            Result: slow.end,
          }),
          Time: <Timestamp at={new Date(timestamp)} />,
          Level: level.toLowerCase(),
          Component: target,
        }}
      />
    </Panel>
  );
}

function Message({ line }: { line: Line }) {
  const slow = parseSlowRun(line);
  return slow ? (
    <>
      <b class="num">{duration(slow.ms)}</b> <code title={slow.sql}>{slow.sql}</code>
    </>
  ) : (
    <code title={line.message}>{line.message}</code>
  );
}

/** Shows a time such as `10:42:05`, preceded by the date unless it is today. */
function Time({ timestamp }: { timestamp: string }) {
  const { text, other } = formatTime(new Date(timestamp));
  const today = formatTime(new Date()).text.slice(0, 10);
  return (
    <time class="num" dateTime={timestamp} title={`${text} · ${other}`}>
      {text.startsWith(today) ? text.slice(11) : text.slice(5)}
    </time>
  );
}

export default function Logs() {
  const [typed, setTyped] = useState('');
  const [shown, setShown] = useState<keyof typeof levels>('all');
  const { from, to } = currentSpan();
  const lines = useSql<Line>(
    `SELECT timestamp, level, target, message FROM system.server_logs
     WHERE ${where[shown]} AND coalesce(target, '') || ' ' || message ILIKE $1 AND timestamp BETWEEN $2 AND $3
     ORDER BY timestamp DESC LIMIT ${ROWS_MAX}`,
    [`%${typed.trim().replace(/[\\%_]/g, '\\$&')}%`, from.toISOString(), to.toISOString()],
    { live: true },
  );
  const open = lines.value?.find(({ timestamp }) => timestamp === route.value.rest[0]);
  return (
    <Page
      title="Server log"
      follows
      tools={
        <>
          <Filter label="Filter log" value={typed} set={setTyped} />
          <Choice label="Level" of={levels} value={shown} set={setShown} />
          <TimeRange />
        </>
      }
      actions={
        <Button icon="out" disabled={!lines.value?.length} onClick={() => saveCsv('log', lines.value!)}>
          CSV
        </Button>
      }
    >
      <States
        of={lines}
        empty={
          <Empty title="No log entries">
            <p>
              {typed || shown !== 'all' || route.value.query.size
                ? 'No entries match the filter.'
                : 'The log is empty.'}
            </p>
          </Empty>
        }
      >
        {(all) => (
          <>
            <Table
              label="Server log"
              rows={all.map((line, i) => ({ ...line, i: all.length - i }))}
              keyOf={({ i }) => String(i)}
              open={open && String(all.length - all.indexOf(open))}
              hrefOf={({ timestamp }) => keepSpan(href('logs', timestamp))}
              columns={[
                { title: 'Time', show: ({ timestamp }) => <Time timestamp={timestamp} /> },
                {
                  title: 'Level',
                  show: ({ level }) => <span class={colors[level] ?? 'quiet'}>{level.toLowerCase()}</span>,
                },
                { title: 'Component', spare: true, show: ({ target }) => <span class="quiet">{target}</span> },
                { title: 'Message', wide: true, show: (line) => <Message line={line} /> },
              ]}
            />
            {all.length === ROWS_MAX && <p class="quiet">Showing the latest {count(ROWS_MAX)} entries</p>}
          </>
        )}
      </States>
      {open && <Detail line={open} />}
    </Page>
  );
}
