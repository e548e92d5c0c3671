// Defines the jobs that `make test` omits: the stages of `make test-long`, and the list of `make qualify`. A job's name
// begins with its stage, because several stages run the same file with different settings.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { countExitStatus, countSummaryLine, FEATURE_TESTS, type Job, usualSeconds } from './jobs.js';
import { CODE } from './record.js';
import type { LongJob, Setup } from './schedule.js';
import { shorten } from './short.js';

const CLIENTS: Setup = { command: 'scripts/setup-clients.sh', seconds: 600 };
const SCENARIOS: Setup = {
  command: 'scripts/setup.sh test regress && scripts/setup-clients.sh prometheus caddy',
  seconds: 30,
};
const PREVIOUS_BUILD: Setup = { command: 'scripts/build-previous.sh', seconds: 1200 };
const FUZZ_BUILD: Setup = { command: 'scripts/setup.sh fuzz && scripts/build.sh fuzz', seconds: 480 };
const TSAN_BUILD: Setup = { command: 'scripts/build.sh tsan test-server kalamdb-server kalam', seconds: 240 };
const OPTIMIZED_BUILD: Setup = { command: 'scripts/build.sh optimized', seconds: 900 };
// Builds the files of a release, unless the job fresh/debian12 has left those of the current code in this clone.
const RELEASE = `scripts/setup.sh test package containers &&
  { git diff --quiet "$(cat build/dist/.commit)" -- ${CODE.map((path) => `'${path}'`).join(' ')} || make release; }`;
const RELEASE_SECONDS = 2700;

// At the usual scale, a test checks no durations, so it can share the machine.
const UNTIMED = { alone: false, needsQuiet: false };

// The scenarios that take more than about two minutes, with their durations in seconds.
const SCENARIO_SECONDS: Record<string, number> = {
  chaos: 960,
  crash_points: 340,
  deploy: 960,
  generator: 610,
  isolation: 300,
  listed_attacks: 330,
  neighbors: 300,
  partial_failures: 750,
  releases: 520,
  slow_groups: 300,
  soak: 410,
  sqlsmith: 420,
};

// The jobs in which the threads of a server interact most. A server that opens its store twice, as one that joins
// a cluster with its data does, causes false reports, because RocksDB then reuses its threads.
const CONCURRENT = [
  'live/(basics|control|oracle|order|resume|sync|transitions)',
  'transactions/(concurrency|concurrent_calls|dml_concurrent|idempotency|open_transactions|row_locks|table_locks)',
  'policies/live',
  'schema/(alter_concurrent|index_build)',
  'search/search_concurrent',
  'archive/(basics|model)',
  'streams/durable_streams',
  'topics/push',
  'files/basics',
  'pgwire/listen',
  'history/erasure',
  'backup/user_data',
  'cluster/(handovers|multiplex|read_barrier)',
  'groups/(feed|routing)',
];

// Matches the source of a test that depends on the seed, the scale or the tier. A false match only keeps a job.
const VARIATION =
  /\b(seeded|scaled?|long|full|quick|pace|assertTiming)\b[^}]*\} from '[^']*random\.js'|\btier\b|\bslow_|KL_IT_S/;
const LONG_TIER = /[tT]ier\b.*'long'|^\s*\[.*'long'\],$/m;
// These files implement the variations, and nearly every test imports them.
const FRAMEWORK = ['tests/it/lib/random.ts', 'tests/it/lib/test.ts'];

/** Returns whether `pattern` matches a TypeScript or C file, or one that it imports or includes from the tests. */
function mentions(file: string, pattern: RegExp, seen = new Set(FRAMEWORK)): boolean {
  if (seen.has(file) || !existsSync(file)) {
    return false;
  }
  seen.add(file);
  const text = readFileSync(file, 'utf8');
  const imports = [...text.matchAll(/(?:from '|import\('|#include ")([^'"]+)/g)].map(([, path]) =>
    join(dirname(file), path.replace(/\.js$/, '.ts')),
  );
  return pattern.test(text) || imports.some((path) => mentions(path, pattern, seen));
}

/** Returns whether the long run of a job does anything that `make test` does not. */
function differsInLongRun(job: Job, short: Set<string>): boolean {
  if (!short.has(job.name) || job.name.startsWith('sql/')) {
    return true; // The SQL files have more variants, and archive their rows at random.
  }
  const source = job.source ?? job.name.replace(/^(unit\/\w+)\/(\w+)$/, 'tests/$1/test_$2.c');
  return mentions(source, VARIATION);
}

interface Options extends Partial<LongJob> {
  /** The job's environment variables, such as `KL_IT_NODES=3`. */
  env?: string;
  /** Multiplies the job's usual duration, which gives its estimate unless `seconds` is set. */
  slowdown?: number;
}

/** Returns the jobs whose names begin with `pattern` as jobs of `stage`. */
function repeat(stage: string, jobs: Job[], pattern: RegExp, { env, slowdown = 10, ...options }: Options): LongJob[] {
  const selected = jobs.filter(({ name }) => pattern.exec(name)?.index === 0);
  if (selected.length === 0) {
    throw new Error(`no job of the stage ${stage} matches ${pattern}`);
  }
  return selected.map((job) => ({
    ...job,
    seconds: slowdown * Math.max(1, usualSeconds(job)),
    ...options,
    name: `${stage}/${job.name}`,
    command: ['env', ...(env?.split(' ') ?? []), ...job.command],
  }));
}

/** Returns a job that runs a shell command. It passes if the exit status is 0. */
function script(name: string, command: string, seconds: number, options: Partial<LongJob> = {}): LongJob {
  return { name, command: ['sh', '-c', command], count: countExitStatus, seconds, ...options };
}

function fuzzJobs(stage: string, seconds: number, options: Partial<LongJob> = {}): LongJob[] {
  return readdirSync('tests/fuzz')
    .flatMap((file) => /^fuzz_(\w+)\.c$/.exec(file)?.[1] ?? [])
    .map((name) =>
      script(`${stage}/${name}`, `FUZZ=${name} FUZZ_SECONDS=${seconds} scripts/fuzz.sh`, seconds + 3, {
        setup: FUZZ_BUILD,
        ...options,
      }),
    );
}

const regressJob = () => script('regress', 'scripts/test-regress.sh', 120, { setup: SCENARIOS });

/** Returns `jobs` with the durations of those that are scenarios. */
const withScenarioSeconds = (jobs: LongJob[]): LongJob[] =>
  jobs.map((job) => ({ ...job, seconds: SCENARIO_SECONDS[job.name.split('/long/')[1]] ?? job.seconds }));

const shardingJobs = (all: Job[]) =>
  repeat('sharding', all, /(sharded|moving)\//, { env: 'KL_IT_SCALE=10', slowdown: 2 });

/** Returns the jobs that run under ThreadSanitizer. The server has two writers, as on eight cores. */
function tsanJobs(all: Job[]): LongJob[] {
  const env = 'KL_IT_CORES=8 KL_IT_QUICK=1 KALAMDB_BUILD=build/tsan';
  return CONCURRENT.flatMap((names) =>
    repeat('qualify/tsan', all, new RegExp(`it/${names}$`), { ...UNTIMED, env, setup: TSAN_BUILD, slowdown: 4 }),
  ).map((job) => ({ ...job, command: ['scripts/with-sanitizer-options.sh', ...job.command] }));
}

/** Returns the jobs that run on the server of a release, which is optimized with a profile. */
function optimizedJobs(all: Job[]): LongJob[] {
  const options = { ...UNTIMED, env: 'KALAMDB_BUILD=build/optimized', setup: OPTIMIZED_BUILD };
  return repeat('qualify/optimized', shorten(all), /(it|sql)\//, { ...options, slowdown: 1 });
}

/** Returns the jobs that need new machines. They test the exact files of a release, so any change invalidates them. */
function releaseJobs(setupSeconds: number): LongJob[] {
  const options = { alone: true, needsRoot: true, needsSameCode: true };
  const tested = { ...options, setup: { command: RELEASE, seconds: setupSeconds } };
  return [
    script('fresh/debian12', 'scripts/test-fresh-machine.sh release', RELEASE_SECONDS, options),
    script('packages/programs', 'scripts/test-packages.sh', 420, tested),
    script('packages/pages', 'scripts/test-pages.sh', 300, tested),
    script('fresh/debian13', 'scripts/test-fresh-machine.sh test', 1980, { ...options, count: countSummaryLine }),
  ];
}

/** Returns the jobs of `make test-long`. `all` is the result of findJobs() for the long run. */
export function longJobs(all: Job[]): LongJob[] {
  const short = new Set(shorten(all).map(({ name }) => name));
  const varying = all.filter((job) => differsInLongRun(job, short));
  const env = 'KL_IT_SCALE=10';
  const onCluster = { env: `${env} KL_IT_NODES=3`, setup: SCENARIOS, slowdown: 40 };
  const checkers = /(it\/transactions\/(races|list_append|schedules)|long\/(isolation|sqlsmith))$/;
  const fullSize = { env: 'KL_IT_SCALE=100', alone: true, slowdown: 100, isRepetition: true };
  const nested = { alone: true, count: countSummaryLine };
  return [
    ...withScenarioSeconds(
      repeat('scenarios', all, /long\/(?!mixed_load|upgrade)/, { env, setup: SCENARIOS, seconds: 120 }),
    ),
    ...repeat('scenarios', all, /long\/upgrade/, { setup: PREVIOUS_BUILD, seconds: 120 }),
    ...['server', 'cluster', 'groups'].flatMap((topology) =>
      repeat(`mixed/${topology}`, all, /long\/mixed_load/, { env: `KL_IT_TOPOLOGY=${topology}`, seconds: 330 }),
    ),
    regressJob(),
    script('simulator', 'build/release/tests/sim/sim --seconds 300', 320),
    ...repeat('suite', varying, /(sql|it|encrypted|sdk|ui|unit|sim)\//, { env, isRepetition: true }),
    ...shardingJobs(all),
    ...repeat('clients', all, /clients\//, { env, setup: CLIENTS, seconds: 240 }),
    ...repeat('models', all, /it\/(policies\/(postgres|canary)|history\/(model|undo))$/, onCluster),
    ...withScenarioSeconds(repeat('checkers', all, checkers, onCluster)),
    ...fuzzJobs('fuzz', 60, { isRepetition: true }),
    ...['asan', 'tsan'].map((name) =>
      script(`sanitize/${name}`, `SANITIZERS=${name} make test-sanitize`, 1800, nested),
    ),
    ...releaseJobs(RELEASE_SECONDS),
    script('compose', 'scripts/test-compose.sh', 600, { needsRoot: true }),
    script('arm64', 'scripts/test-arm64.sh', 1200, nested),
    script('chart', 'scripts/test-chart.sh', 300, { alone: true, needsRoot: true }),
    ...repeat('cluster', all, /it\/cluster\/|sdk\/cluster_/, fullSize),
  ];
}

/** Returns the jobs of `make qualify`, with the searches first. A job that the stages also have keeps its name. */
export function qualifyingJobs(all: Job[]): LongJob[] {
  const hasLongTier = ({ name, source }: Job) => /^(it|sdk|ui)\//.test(name) && mentions(source!, LONG_TIER);
  const scenario = (row: string, name: string, env: string, seconds: number) =>
    repeat(`qualify/${row}`, all, new RegExp(`long/${name}$`), { env, setup: SCENARIOS, seconds });
  const underAsan = { alone: true, setup: FUZZ_BUILD, count: countSummaryLine };
  return [
    ...scenario('search', 'generator', 'KL_IT_SCALE=3', 200),
    ...scenario('search', 'sqlsmith', 'KL_IT_SCALE=3', 160),
    regressJob(),

    script('qualify/asan/unit', 'SANITIZERS=fuzz scripts/test-sanitize.sh unit/', 180, underAsan),
    ...fuzzJobs('qualify/asan/fuzz', 10),

    ...shardingJobs(all),
    ...tsanJobs(all),
    ...repeat('qualify/cores', all, FEATURE_TESTS, { ...UNTIMED, env: 'KL_IT_CORES=16', slowdown: 1 }),
    ...optimizedJobs(all),

    ...scenario('faults', 'chaos', 'KL_IT_CHAOS_SECONDS=120', 180),
    ...scenario('faults', 'crash_points', 'KL_IT_POINTS=group.1$', 300),
    ...scenario('faults', 'partial_failures', 'KL_IT_FAULTS=leader$', 450),

    ...repeat('qualify/tier', all.filter(hasLongTier), /./, { env: 'KL_IT_LONG=1', slowdown: 2 }),
    ...scenario('tier', 'soak', 'KL_IT_NODES=3', 450),

    ...releaseJobs(60), // The first of them has just built the files.
  ];
}
