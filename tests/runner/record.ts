// The record of results, tests/results.txt, which has the latest run of each job that `make test` omits. It also decides
// whether a result still applies to the code in the working tree. All paths are relative to the current directory.
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';

export const RECORD = 'tests/results.txt';
const HEADER = [
  '# The latest run of each job that `make test` omits. `make test-long` and `make qualify` write this file.',
  '# result commit date seed seconds job',
];
const LINE = /^(passed|failed|skipped) +(\S+) +(\S+Z) +(\d+) +(\d+) +(\S+)$/;

/** The Git pathspec of all files that can change a result. */
export const CODE = ['.', ':!*.md', `:!${RECORD}`];
const PRODUCT = ['src', 'sdk', 'examples'];
const CRITICAL = /^src\/(raft|kv|commit|auth)\//;
const SMALL_CHANGE_LINES = 500;

export interface Run {
  result: 'passed' | 'failed' | 'skipped';
  /** The tested commit, with the suffix `-dirty` if the code had uncommitted changes. */
  commit: string;
  /** The time at which the job ended, in UTC, as in `2027-01-31T12:00:00Z`. */
  date: string;
  /** The value of KL_IT_SEED. */
  seed: number;
  seconds: number;
}

/** Returns the lines that a Git command prints, or undefined if it fails. */
function git(...args: string[]): string[] | undefined {
  const { status, stdout } = spawnSync('git', args, { encoding: 'utf8' });
  return status === 0 ? stdout.split('\n').filter(Boolean) : undefined;
}

/** Returns the latest run of each job. A merge keeps the lines of both branches, so a job may have several. */
export function readRecord(): Map<string, Run> {
  const runs = new Map<string, Run>();
  const lines = existsSync(RECORD) ? readFileSync(RECORD, 'utf8').split('\n') : [];
  for (const line of lines.filter((text) => text !== '' && !text.startsWith('#'))) {
    const [, result, commit, date, seed, seconds, name] = LINE.exec(line) ?? [];
    if (name === undefined) {
      throw new Error(`${RECORD} has an invalid line: ${line}`);
    }
    keepLatest(runs, name, { result: result as Run['result'], commit, date, seed: +seed, seconds: +seconds });
  }
  return runs;
}

// A skipped run shows nothing about the code, so it replaces neither a pass nor a failure.
function keepLatest(runs: Map<string, Run>, name: string, run: Run): void {
  const rank = ({ result, date }: Run) => `${Number(result !== 'skipped')} ${date}`;
  const other = runs.get(name);
  if (other === undefined || rank(run) >= rank(other)) {
    runs.set(name, run);
  }
}

/** Adds a run to the record. The file is replaced atomically, so that an interruption cannot corrupt it. */
export function recordRun(name: string, run: Run): void {
  const runs = readRecord();
  keepLatest(runs, name, run);
  const lines = [...runs.keys()].sort().map((job) => {
    const { result, commit, date, seed, seconds } = runs.get(job)!;
    return `${result.padEnd(7)} ${commit} ${date} ${String(seed).padStart(10)} ${String(seconds).padStart(5)} ${job}`;
  });
  writeFileSync(`${RECORD}.new`, `${[...HEADER, ...lines].join('\n')}\n`);
  renameSync(`${RECORD}.new`, RECORD);
}

/** Returns whether the code in the working tree differs from HEAD. */
export function isDirty(): boolean {
  return git('status', '--porcelain', '--', ...CODE)?.length !== 0;
}

/** Returns the value of `commit` for a run of the working tree. */
export function currentCommit(): string {
  return `${git('rev-parse', '--short=10', 'HEAD')?.[0]}${isDirty() ? '-dirty' : ''}`;
}

/** The difference between a commit and the working tree. */
export type Change = 'none' | 'small' | 'large';

function measureChange(commit: string): Change {
  const differences = (paths: string[]) =>
    git('diff', '--numstat', '--no-renames', `${commit}^{commit}`, '--', ...paths);
  const all = commit.endsWith('-dirty') ? undefined : differences(CODE);
  if (all === undefined) {
    return 'large'; // The tested code is unknown, as after a rebase of its commit.
  }
  if (all.length === 0 && !isDirty()) {
    return 'none';
  }
  let lines = 0;
  for (const [added, removed, path] of differences(PRODUCT)!.map((line) => line.split('\t'))) {
    lines += CRITICAL.test(path) ? Infinity : Number(added) + Number(removed) || 1; // Binary files have no count.
  }
  return lines <= SMALL_CHANGE_LINES ? 'small' : 'large';
}

/** Returns a function that compares a run's commit with the working tree, for passes only. It caches each comparison. */
export function changesSincePass(): (run: Run | undefined) => Change | undefined {
  const changes = new Map<string, Change>();
  return (run) => {
    if (run?.result !== 'passed') {
      return undefined;
    }
    changes.set(run.commit, changes.get(run.commit) ?? measureChange(run.commit));
    return changes.get(run.commit);
  };
}

/** Returns the time of the latest release before HEAD, in milliseconds since the epoch, or 0 if there is none. */
export function previousReleaseMs(): number {
  const [tag] = git('describe', '--tags', '--abbrev=0', '--match=v[0-9]*', 'HEAD^') ?? [];
  return tag === undefined ? 0 : 1000 * Number(git('for-each-ref', '--format=%(creatordate:unix)', `refs/tags/${tag}`));
}
