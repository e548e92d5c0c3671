// The Jobs page. It lists background jobs: running jobs first, then waiting ones, then finished ones.
import { useState } from 'preact/hooks';
import { useCommands } from '../../app/commands.js';
import { href, route } from '../../app/route.js';
import { useSql } from '../../data/load.js';
import { day, duration } from '../../data/format.js';
import { copiesRunning, summaryOf, isActive, titleOf, type Job, type Running as Statement } from '../../data/jobs.js';
import { Page } from '../../frame/Page.js';
import { Button, Choice } from '../../parts/controls.js';
import { Menu } from '../../parts/Dialog.js';
import { NewJob, tasks, type Task } from '../../parts/NewJob.js';
import { Progress } from '../../parts/Progress.js';
import { Running } from '../../parts/Running.js';
import { Empty, States } from '../../parts/States.js';
import { Filter, Table } from '../../parts/Table.js';
import { Ago, Until, useNow } from '../../parts/Time.js';
import { Detail } from './Detail.js';

const JOBS_MAX = 1000; // the server retains at most this many finished jobs

type Shown = 'all' | 'active' | 'failed';
const filters: Record<Shown, (job: Job) => boolean> = {
  all: () => true,
  active: isActive,
  failed: ({ status }) => status === 'failed',
};

const ranks = ['running', 'retrying', 'queued'];
const rankOf = ({ status }: Job) => (ranks.includes(status) ? ranks.indexOf(status) : ranks.length);

function Duration({ job: { started_at: from, finished_at: to } }: { job: Job }) {
  const now = useNow();
  if (!from) {
    return <>{'–'}</>;
  }
  return <>{duration((to ? +to : Math.max(now, +from)) - +from)}</>;
}

function State({ job }: { job: Job }) {
  if (job.progress !== null) {
    return <Progress percent={job.progress} />;
  }
  if (job.status === 'failed') {
    return <span class="bad">failed</span>;
  }
  if (job.status === 'retrying') {
    return (
      <span class="now">
        attempt {job.retry_count + 1} of {job.max_retries + 1}
        {job.next_try_at && (
          <>
            {' '}
            in <Until at={job.next_try_at} />
          </>
        )}
      </span>
    );
  }
  return <span class={isActive(job) ? undefined : 'quiet'}>{job.status}</span>;
}

/** Returns the kind of job that a URL such as `#/jobs?new=backup` names, so that its form can be opened. */
const tasksIn = (name: string | null): Task | undefined =>
  name !== null && name in tasks ? (name as Task) : undefined;

export default function Jobs() {
  const jobs = useSql<Job>(`SELECT * FROM system.jobs ORDER BY created_at DESC LIMIT ${JOBS_MAX}`, [], { live: true });
  const copies = useSql<Statement>(copiesRunning, [], { live: true });
  const [typed, setTyped] = useState('');
  const [shown, setShown] = useState<Shown>(() => (route.value.query.has('failed') ? 'failed' : 'all'));
  const [task, setTask] = useState(() => tasksIn(route.value.query.get('new')));
  const [id] = route.value.rest;
  const open = jobs.value?.find((job) => job.job_id === id);
  const words = typed.toLowerCase();
  const matches = (job: Job) =>
    filters[shown](job) &&
    `${titleOf(job)} ${job.job_id} ${job.message} ${job.exception_trace}`.toLowerCase().includes(words);
  const items = (Object.keys(tasks) as Task[]).map((one) => ({
    title: `${tasks[one].title}…`,
    danger: one === 'restore',
    run: () => setTask(one),
  }));
  useCommands(() => items.map((item) => ({ ...item, note: 'new job', icon: 'jobs' as const })));

  return (
    <Page
      title="Jobs"
      follows
      actions={<Menu title="New job" icon="plus" items={items} />}
      tools={
        jobs.value &&
        jobs.value.length > 0 && (
          <>
            <Filter label="Filter jobs" value={typed} set={setTyped} />
            <Choice
              label="Status"
              value={shown}
              set={setShown}
              of={{ all: 'All', active: 'Active', failed: 'Failed' }}
            />
          </>
        )
      }
    >
      {copies.value && copies.value.length > 0 && <Running of={copies} />}
      <States
        of={jobs}
        empty={
          <Empty title="No jobs yet">
            <p>Jobs archive rows, create backups and clean up in the background.</p>
            <Button main icon="backups" onClick={() => setTask('backup')}>
              Create a backup
            </Button>
          </Empty>
        }
      >
        {(all) => {
          const rows = all.filter(matches).sort((a, b) => rankOf(a) - rankOf(b));
          return rows.length === 0 ? (
            <p class="quiet">No matching jobs</p>
          ) : (
            <Table
              label="Jobs"
              rows={rows}
              keyOf={(job) => job.job_id}
              open={id}
              hrefOf={(job) => href('jobs', job.job_id)}
              group={(job) => (isActive(job) ? 'Active' : day(job.created_at))}
              columns={[
                { title: 'Job', show: titleOf, sort: titleOf },
                { title: 'Status', show: (job) => <State job={job} />, sort: rankOf },
                {
                  title: 'Details',
                  wide: true,
                  spare: true,
                  show: (job) =>
                    job.exception_trace && job.status !== 'completed' ? (
                      <span title={job.exception_trace}>{job.exception_trace}</span>
                    ) : (
                      <span class="quiet" title={job.message ?? ''}>
                        {summaryOf(job)}
                      </span>
                    ),
                },
                { title: 'Duration', number: true, spare: true, show: (job) => <Duration job={job} /> },
                { title: 'Created', show: (job) => <Ago at={job.created_at} />, sort: (job) => +job.created_at },
              ]}
            />
          );
        }}
      </States>
      {open && <Detail job={open} again={jobs.again} />}
      {task && <NewJob task={task} done={jobs.again} close={() => setTask(undefined)} />}
    </Page>
  );
}
