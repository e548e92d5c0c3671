// The Scheduled jobs page, which lists the jobs of pg_cron and their runs, and creates, changes and deletes jobs.
import { href, route } from '../app/route.js';
import { quoteText } from '../data/catalog.js';
import { duration } from '../data/format.js';
import { useSql, useSqlIfExists } from '../data/load.js';
import { userName } from '../data/users.js';
import { Page } from '../frame/Page.js';
import { CodeBlock } from '../parts/Action.js';
import { Empty, States } from '../parts/States.js';
import { editStep, StepButtons, type Step, type StepField } from '../parts/StepForm.js';
import { Panel, Properties, Table } from '../parts/Table.js';
import { Ago, Timestamp } from '../parts/Time.js';

interface ScheduledJob {
  jobid: string;
  /** The job's name, or its ID if it has none. */
  name: string;
  schedule: string;
  command: string;
  username: string;
  active: boolean;
  next_run: Date | null;
  last_status: string | null;
}
interface Run {
  runid: string;
  status: string;
  return_message: string | null;
  start_time: Date;
  end_time: Date | null;
}

const JOBS = `SELECT jobid, coalesce(jobname, jobid::TEXT) AS name, schedule, command, username, active, next_run,
    (SELECT status FROM cron.job_run_details r WHERE r.jobid = j.jobid ORDER BY runid DESC LIMIT 1) AS last_status
  FROM cron.job j ORDER BY 2, 1`;
const RUNS = `SELECT runid, status, regexp_replace(return_message, '^ERROR: +', '') AS return_message,
    start_time, end_time
  FROM cron.job_run_details WHERE jobid = $1 ORDER BY runid DESC LIMIT 20`;

const fieldsOf = (job?: ScheduledJob): StepField[] => [
  {
    name: 'schedule',
    label: 'Schedule',
    value: job?.schedule ?? '0 3 * * *',
    hint: 'Minute, hour, day, month and weekday in UTC, or an interval such as 30 seconds.',
  },
  {
    name: 'command',
    label: 'Command',
    type: 'code',
    value: job?.command,
    hint: 'Use EXECUTE AS ALL USERS (…) for USER tables.',
  },
];

const newJob: Step = {
  title: 'Schedule job',
  fields: [{ name: 'name', label: 'Name', hint: 'An existing job with this name is replaced.' }, ...fieldsOf()],
  sql: ({ name, schedule, command }) =>
    'CREATE EXTENSION IF NOT EXISTS pg_cron;\n' +
    `SELECT cron.schedule(${quoteText(name!)}, ${quoteText(schedule!)}, ${quoteText(command!)})`,
};

function actionsFor(job: ScheduledJob): Record<string, Step> {
  const alter = (changes: string) => `SELECT cron.alter_job(${job.jobid}, ${changes})`;
  const toggle = job.active ? 'Pause' : 'Resume';
  return {
    [toggle]: { title: `${toggle} job`, sql: () => alter(`active => ${!job.active}`) },
    Edit: editStep('Edit job', fieldsOf(job), (changes) =>
      alter(changes.map(([name, value]) => `${name} => ${quoteText(value)}`).join(', ')),
    ),
    Delete: {
      title: 'Delete job',
      danger: true,
      about: 'The list of its runs is deleted too. A command that is running is not stopped.',
      sql: () => `SELECT cron.unschedule(${job.jobid})`,
    },
  };
}

const Status = ({ of: status }: { of: string | null }) => (
  <span class={status === 'failed' ? 'bad' : 'quiet'}>{status ?? 'none'}</span>
);

function Detail({ job }: { job: ScheduledJob }) {
  const runs = useSql<Run>(RUNS, [job.jobid], { live: true });
  const last = runs.value?.[0];
  return (
    <Panel title={job.name} back={href('schedules')}>
      {last?.status === 'failed' && <p class="bad">Last error: {last.return_message}</p>}
      <CodeBlock text={job.command} label="Command of the job" />
      <Properties
        of={{
          Schedule: <code>{job.schedule}</code>,
          'Next run': job.active ? <Timestamp at={job.next_run} /> : 'paused',
          'Runs as': <a href={href('users', job.username)}>{userName(job.username)}</a>,
        }}
      />
      <StepButtons of={actionsFor(job)} />
      <section>
        <h2>Latest runs</h2>
        <States of={runs} empty={<p class="quiet">No runs yet</p>}>
          {(all) => (
            <Table
              label="Runs"
              rows={all}
              keyOf={(run) => run.runid}
              columns={[
                { title: 'Started', show: (run) => <Ago at={run.start_time} /> },
                { title: 'Status', show: (run) => <Status of={run.status} /> },
                {
                  title: 'Result',
                  wide: true,
                  show: ({ return_message: text }) => <span title={text ?? ''}>{text}</span>,
                },
                {
                  title: 'Duration',
                  number: true,
                  show: (run) => run.end_time && duration(+run.end_time - +run.start_time),
                },
              ]}
            />
          )}
        </States>
      </section>
    </Panel>
  );
}

export default function Schedules() {
  const jobs = useSqlIfExists<ScheduledJob>('cron.job', JOBS);
  const [id] = route.value.rest;
  const open = jobs.value?.find((job) => job.jobid === id);
  return (
    <Page title="Scheduled jobs" follows actions={<StepButtons of={{ 'New job': newJob }} />}>
      <States
        of={jobs}
        empty={
          <Empty title="No scheduled jobs">
            <p>A scheduled job runs SQL at fixed times, for example to delete old rows.</p>
          </Empty>
        }
      >
        {(all) => (
          <Table
            label="Scheduled jobs"
            rows={all}
            keyOf={(job) => job.jobid}
            open={id}
            hrefOf={(job) => href('schedules', job.jobid)}
            columns={[
              { title: 'Job', show: (job) => job.name },
              { title: 'Schedule', spare: true, show: (job) => <code>{job.schedule}</code> },
              { title: 'Command', wide: true, spare: true, show: (job) => <code class="quiet">{job.command}</code> },
              { title: 'Last run', show: (job) => <Status of={job.last_status} /> },
              { title: 'Next run', show: (job) => (job.active ? <Timestamp at={job.next_run} /> : 'paused') },
            ]}
          />
        )}
      </States>
      {open && <Detail key={id} job={open} />}
    </Page>
  );
}
