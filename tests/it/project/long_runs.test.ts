// Tests how the runner records, orders and resumes long jobs, with small shell commands in a temporary repository.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { appendFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { beforeEach, mock, test } from 'node:test';
import { countExitStatus, countSummaryLine } from '../../runner/jobs.js';
import { currentCommit, RECORD, readRecord, recordRun, type Run } from '../../runner/record.js';
import { Report } from '../../runner/report.js';
import {
  dueJobs,
  type LongJob,
  owedJobs,
  runRecorded,
  unqualifiedJobs,
  withMeasuredSeconds,
} from '../../runner/schedule.js';

const scratch = mkdtempSync(join(tmpdir(), 'runs-'));
const started = join(scratch, 'started');
const IDENTITY = ['-c', 'user.name=t', '-c', 'user.email=t@example.com'];
const git = (...args: string[]) => execFileSync('git', [...IDENTITY, ...args]);
const namesOf = (jobs: LongJob[]) => jobs.map(({ name }) => name);
const results = () => Object.fromEntries([...readRecord()].map(([name, run]) => [name, run.result]));

function job(name: string, command = 'true', options: Partial<LongJob> = {}): LongJob {
  const script = `echo ${name} >>${started}; ${command}`;
  return { name, command: ['sh', '-c', script], count: countExitStatus, seconds: 1, alone: true, ...options };
}

/** Runs the jobs that are due, and returns the names of those that have started, in order. */
async function run(jobs: LongJob[], limitSeconds = Infinity): Promise<string[]> {
  writeFileSync(started, '');
  const settings = { logs: scratch, scratch, timeoutSeconds: 60 };
  const due = dueJobs(withMeasuredSeconds(jobs, readRecord()), readRecord());
  await runRecorded(due, limitSeconds, settings, new Report(jobs.length));
  return readFileSync(started, 'utf8').split('\n').filter(Boolean);
}

function commit(file: string, lines = 1): void {
  mkdirSync(dirname(file), { recursive: true });
  appendFileSync(file, '\n'.repeat(lines));
  git('add', '.');
  git('commit', '--quiet', '--message', file);
}

function record(name: string, result: Run['result'], year: number, seconds = 1): void {
  recordRun(name, { result, commit: currentCommit(), date: `${year}-01-01T00:00:00Z`, seed: 7, seconds });
}

delete process.env.CI; // A skipped test would be a failure.
mock.method(console, 'log', () => {});
beforeEach(() => {
  process.chdir(mkdtempSync(join(scratch, 'repository-')));
  git('init', '--quiet');
  commit(RECORD);
});

test('a result is recorded as soon as its job ends, and a new clone repeats no job that has passed', async () => {
  const jobs = [job('a'), job('b', `cp ${RECORD} ${scratch}/interrupted`), job('c')];
  assert.deepEqual(await run(jobs), ['a', 'b', 'c']);
  writeFileSync(RECORD, readFileSync(`${scratch}/interrupted`));
  commit('README.md');
  git('clone', '--quiet', '.', `${scratch}/clone`);
  process.chdir(`${scratch}/clone`);

  assert.deepEqual(namesOf(unqualifiedJobs(jobs, readRecord())), ['b', 'c']);
  assert.deepEqual(await run(jobs), ['b', 'c']);
  assert.deepEqual(unqualifiedJobs(jobs, readRecord()), []);
});

test('failed jobs run first, then new ones, then those that passed least recently', async () => {
  record('recent', 'passed', 2022);
  record('old', 'passed', 2021);
  record('failed', 'failed', 2023);
  commit('src/sql/a.c');
  const jobs = ['recent', 'old', 'new', 'failed'].map((name) => job(name));
  assert.deepEqual(await run(jobs), ['failed', 'new', 'old', 'recent']);
});

test('owed jobs run before repetitions, and a pass settles a job until the next release', async () => {
  record('before_release', 'passed', 2001);
  record('after_release', 'passed', 2021);
  record('failed_repetition', 'failed', 2021);
  const in2020 = { ...process.env, GIT_COMMITTER_DATE: '2020-01-01T00:00:00Z' };
  execFileSync('git', [...IDENTITY, 'tag', '--message', 'release', 'v1.0.0'], { env: in2020 });
  commit('src/sql/a.c');
  const jobs = ['repetition', 'after_release', 'before_release', 'new', 'failed_repetition'].map((name) =>
    job(name, 'true', { isRepetition: name.endsWith('repetition') }),
  );
  assert.deepEqual(namesOf(owedJobs(jobs, readRecord())), ['before_release', 'new', 'failed_repetition']);
  assert.deepEqual(await run(jobs), ['failed_repetition', 'new', 'before_release', 'repetition', 'after_release']);
  assert.deepEqual(owedJobs(jobs, readRecord()), []);
});

test('an unknown duration comes from the measurements of similar jobs', () => {
  record('stage/kind/a', 'passed', 2021, 10);
  record('stage/kind/more/b', 'passed', 2021, 30);
  record('stage/kind/failed', 'failed', 2021, 70);
  const names = ['stage/kind/a', 'stage/kind/more/b', 'stage/kind/new', 'stage/kind/failed', 'stage/other/new'];
  const jobs = names.map((name) => job(name, 'true', { seconds: 100 }));
  assert.deepEqual(
    withMeasuredSeconds(jobs, readRecord()).map(({ seconds }) => seconds),
    [10, 30, 20, 70, 100],
  );
});

test('a failed job keeps its result and its seed until it passes', async () => {
  record('a', 'failed', 2021);
  await run([job('a', 'printf "1 skipped\\n3 passed, 0 failed\\n"', { count: countSummaryLine })]);
  assert.deepEqual(results(), { a: 'failed' });
  await run([job('a', 'true', { setup: { command: 'false', seconds: 1 } })]);
  assert.deepEqual(results(), { a: 'failed' });
  await run([job('a', '[ $KL_IT_SEED = 7 ]')]);
  assert.deepEqual(results(), { a: 'passed' });
});

test('a job with a skipped test has not passed', async () => {
  const jobs = [job('a', 'printf "1 skipped\\n3 passed, 0 failed\\n"', { count: countSummaryLine }), job('b', 'false')];
  await run(jobs);
  assert.deepEqual(results(), { a: 'skipped', b: 'failed' });
  assert.deepEqual(unqualifiedJobs(jobs, readRecord()), jobs);
});

test('no job starts if it or its setup would probably overrun', async () => {
  record('measured', 'passed', 2021, 5000);
  commit('src/sql/a.c');
  const setup = { command: `touch ${scratch}/installed`, seconds: 5000 };
  const jobs = [job('estimated', 'true', { seconds: 5000 }), job('measured'), job('big', 'true', { setup }), job('a')];
  assert.deepEqual(await run(jobs, 1000), ['a']);
  assert.ok(!existsSync(`${scratch}/installed`));
});

test('a pass qualifies small changes outside the critical directories, unless it needs the same code', () => {
  const jobs = [job('search'), job('package', 'true', { needsSameCode: true })];
  const after = (change: () => void) => {
    jobs.forEach(({ name }) => record(name, 'passed', 2021));
    change();
    return namesOf(unqualifiedJobs(jobs, readRecord()));
  };
  const changes: [file: string, lines: number, unqualified: string[]][] = [
    ['docs/guide.md', 900, []],
    ['tests/a.ts', 900, ['package']],
    ['src/sql/a.c', 500, ['package']],
    ['sdk/a.ts', 501, ['search', 'package']],
    ['examples/a.ts', 501, ['search', 'package']],
    ['src/auth/a.c', 1, ['search', 'package']],
  ];
  for (const [file, lines, unqualified] of changes) {
    assert.deepEqual(
      after(() => commit(file, lines)),
      unqualified,
      file,
    );
  }

  // The code of an uncommitted change is unknown afterward.
  writeFileSync('new.c', '');
  assert.deepEqual(
    after(() => rmSync('new.c')),
    ['search', 'package'],
  );
});

test('the latest run counts after a merge of two records', () => {
  const line = (result: string, year: number) => `${result} 0123456789 ${year}-01-01T00:00:00Z 1 1 a\n`;
  writeFileSync(RECORD, line('passed', 2021) + line('failed', 2022) + line('passed', 2020) + line('skipped', 2023));
  assert.deepEqual(results(), { a: 'failed' });
});
