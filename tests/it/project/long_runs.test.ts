// Tests how the runner selects, records, orders and resumes long jobs, with shell commands in a temporary repository.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, mock, test } from 'node:test';
import { readHeader } from '../../runner/header.js';
import { countExitStatus, countSummaryLine } from '../../runner/jobs.js';
import { Report } from '../../runner/report.js';
import {
  currentCommit,
  inRotation,
  type LongJob,
  RESULTS,
  type Run,
  readResults,
  runRecorded,
  saveRun,
  unqualifiedJobs,
  withMeasuredSeconds,
} from '../../runner/results.js';
import { type Options, test as listedTest } from '../lib/test.js';

const scratch = mkdtempSync(join(tmpdir(), 'runs-'));
const started = join(scratch, 'started');
const IDENTITY = ['-c', 'user.name=t', '-c', 'user.email=t@example.com'];
const git = (...args: string[]) => execFileSync('git', [...IDENTITY, ...args]);
const results = () => Object.fromEntries(Object.entries(readResults()).map(([name, run]) => [name, run!.result]));

function job(name: string, command = 'true', options: Partial<LongJob> = {}): LongJob {
  const script = `echo ${name} >>${started}; ${command}`;
  return { name, command: ['sh', '-c', script], count: countExitStatus, seconds: 1, alone: true, ...options };
}

/** Runs the jobs in rotation, and returns the names of those that have started, in order. */
async function run(jobs: LongJob[], limitSeconds = Infinity): Promise<string[]> {
  writeFileSync(started, '');
  const settings = { logs: scratch, scratch, timeoutSeconds: 60 };
  await runRecorded(inRotation(withMeasuredSeconds(jobs)), limitSeconds, settings, new Report(jobs.length));
  return readFileSync(started, 'utf8').split('\n').filter(Boolean);
}

function commit(file: string, text = ''): void {
  writeFileSync(file, text);
  git('add', '.');
  git('commit', '--quiet', '--message', file);
}

function record(name: string, result: Run['result'], year: number, seconds = 1): void {
  saveRun(name, { result, commit: currentCommit(), date: `${year}-01-01T00:00:00Z`, seed: 7, seconds });
}

delete process.env.CI; // A skipped test would be a failure.
mock.method(console, 'log', () => {});
beforeEach(() => {
  process.chdir(mkdtempSync(join(scratch, 'repository-')));
  git('init', '--quiet');
  mkdirSync('build');
  commit('.gitignore', 'build');
});

test('a result is recorded as soon as its job ends, so that an interrupted qualification resumes', async () => {
  const jobs = [job('a'), job('b', `cp ${RESULTS} ${scratch}/interrupted`), job('c')];
  assert.deepEqual(await run(jobs), ['a', 'b', 'c']);
  writeFileSync(RESULTS, readFileSync(`${scratch}/interrupted`));

  assert.deepEqual(await run(unqualifiedJobs(jobs)), ['b', 'c']);
  assert.deepEqual(unqualifiedJobs(jobs), []);
});

test('failed jobs run first, then new ones, then those that passed least recently', async () => {
  record('recent', 'passed', 2022);
  record('old', 'passed', 2021);
  record('failed', 'failed', 2023);
  const jobs = ['recent', 'old', 'new', 'failed'].map((name) => job(name));
  assert.deepEqual(await run(jobs), ['failed', 'new', 'old', 'recent']);
});

test('runs with a time limit rotate through the list', async () => {
  const names = ['a', 'b', 'c'];
  const order = [];
  for (let i = 0; i < 6; i++) {
    const [next] = inRotation(names.map((name) => job(name))); // Only one job fits into each run.
    order.push(...(await run([next])));
  }
  assert.deepEqual(order, [...names, ...names]);
});

test('a pass replaces the estimated duration, and a failure only raises it', () => {
  record('passed', 'passed', 2021, 10);
  record('failed_early', 'failed', 2021, 10);
  record('failed_late', 'failed', 2021, 170);
  const jobs = ['passed', 'failed_early', 'failed_late', 'new'].map((name) => job(name, 'true', { seconds: 100 }));
  assert.deepEqual(
    withMeasuredSeconds(jobs).map(({ seconds }) => seconds),
    [10, 100, 170, 100],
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
  assert.deepEqual(unqualifiedJobs(jobs), jobs);
});

test('no job starts if it or its setup would probably overrun', async () => {
  record('measured', 'passed', 2021, 5000);
  const setup = { command: `touch ${scratch}/installed`, seconds: 5000 };
  const jobs = [job('estimated', 'true', { seconds: 5000 }), job('measured'), job('big', 'true', { setup }), job('a')];
  assert.deepEqual(await run(jobs, 1000), ['a']);
  assert.ok(!existsSync(`${scratch}/installed`));
});

test('a pass qualifies only the commit that it has tested', () => {
  const jobs = [job('a')];
  record('a', 'passed', 2021);
  assert.deepEqual(unqualifiedJobs(jobs), []);
  commit('README.md');
  assert.deepEqual(unqualifiedJobs(jobs), jobs);

  writeFileSync('uncommitted.c', '');
  record('a', 'passed', 2021);
  assert.deepEqual(unqualifiedJobs(jobs), jobs);
  rmSync('uncommitted.c');
  assert.deepEqual(unqualifiedJobs(jobs), jobs);
});

test('a header declares the lists of its file, and unknown declarations are rejected', () => {
  const read = (text: string) => {
    writeFileSync('file', text);
    return readHeader('file');
  };
  assert.ok(read("/* Options: { list: 'test-long' } */").isLong);
  assert.deepEqual(read('# Also in test: executors').alsoIn, { 'test: executors': [] });
  assert.deepEqual(read('// Also in qualify: scenarios A=1').alsoIn, { 'qualify: scenarios': ['A=1'] });
  assert.throws(() => read('// Also in test: tsan'), /must be followed by one of these/);
  for (const [key, value] of [
    ['tier', 'slow'],
    ['list', 'long'],
  ]) {
    assert.throws(() => read(`// Options: { ${key}: '${value}' }`), /accepts only the options/);
    assert.throws(() => listedTest('a', { [key]: value } as Options, () => {}), /declares its list/);
  }
});
