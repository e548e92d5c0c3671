// Lists running jobs, long-running and waiting statements, and the jobs that failed in the last day.
import { href } from '../../app/route.js';
import { useSql } from '../../data/load.js';
import { summaryOf, slowRunning, slowWaiting, titleOf, type Job, type Running as Statement } from '../../data/jobs.js';
import { Progress } from '../../parts/Progress.js';
import { Running } from '../../parts/Running.js';
import { States } from '../../parts/States.js';
import { Ago } from '../../parts/Time.js';

const FAILED = `SELECT * FROM system.jobs WHERE status = 'failed' AND created_at > NOW() - INTERVAL '1 day'
  ORDER BY created_at DESC LIMIT 5`;

export function FailedJobs() {
  const jobs = useSql<Job>(FAILED, [], { live: true });
  return !jobs.value?.length ? null : (
    <section>
      <h2>Failed jobs</h2>
      <ul class="runs">
        {jobs.value.map((job) => (
          <li key={job.job_id}>
            <a href={href('jobs', job.job_id)} title={job.exception_trace ?? ''}>
              {titleOf(job)}: <span class="quiet">{job.exception_trace}</span>
            </a>
            <span class="quiet">
              <Ago at={job.finished_at ?? job.created_at} />
            </span>
          </li>
        ))}
      </ul>
    </section>
  );
}

function JobStatus({ job }: { job: Job }) {
  if (job.progress !== null) {
    return <Progress percent={job.progress} />;
  }
  return <span class={job.status === 'retrying' ? 'now' : 'quiet'}>{job.status}</span>;
}

export function RunningNow() {
  const jobs = useSql<Job>(
    "SELECT * FROM system.jobs WHERE status IN ('running', 'retrying', 'queued') ORDER BY created_at LIMIT 5",
    [],
    { live: true },
  );
  const statements = useSql<Statement>(slowRunning, [], { live: true });
  const none = jobs.value?.length === 0 && statements.value?.length === 0;

  return (
    <section>
      <h2>Running now</h2>
      {none ? (
        <p class="quiet">No jobs or long-running statements</p>
      ) : (
        <>
          <States of={jobs}>
            {(all) => (
              <ul class="runs">
                {all.map((job) => {
                  const summary = summaryOf(job);
                  return (
                    <li key={job.job_id}>
                      <a href={href('jobs', job.job_id)}>{summary || titleOf(job)}</a>
                      <JobStatus job={job} />
                    </li>
                  );
                })}
              </ul>
            )}
          </States>
          <Running of={statements} />
        </>
      )}
    </section>
  );
}

export function Waiting() {
  const statements = useSql<Statement>(slowWaiting, [], { live: true });
  return !statements.value?.length ? null : (
    <section>
      <h2>Waiting for a lock or a thread</h2>
      <Running of={statements} />
    </section>
  );
}
