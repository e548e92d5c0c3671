// Defines the three lists: those of `make test`, `make test-long` and `make qualify`. The last two run a file in several
// configurations, so the names of their jobs begin with the configuration. A file is selected by its directory or by
// its own header.
import { readdirSync } from 'node:fs';
import type { Repetition } from './header.js';
import { countExitStatus, countSummaryLine, isFeatureTest, type Job, UNTIMED, usualSeconds } from './jobs.js';
import type { LongJob, Setup } from './results.js';

const CLIENTS: Setup = { command: 'scripts/setup-clients.sh', seconds: 600 };
const SCENARIOS: Setup = {
  command: 'scripts/setup.sh test regress && scripts/setup-clients.sh prometheus caddy',
  seconds: 30,
};
const PREVIOUS_BUILD: Setup = { command: 'scripts/build-previous.sh', seconds: 1200 };
const PREVIOUS_RELEASE: Setup = { command: 'scripts/build-previous.sh previous', seconds: 600 };
const FUZZ_BUILD: Setup = { command: 'scripts/setup.sh fuzz && scripts/build.sh fuzz', seconds: 480 };
const TSAN_BUILD: Setup = { command: 'scripts/build.sh tsan test-server kalamdb-server kalam', seconds: 240 };
const OPTIMIZED_BUILD: Setup = { command: 'scripts/build.sh optimized', seconds: 900 };
// Builds the files of a release, unless the job fresh/debian12 has left those of the current code in this clone.
const RELEASE = `scripts/setup.sh test package containers &&
  { git diff --quiet "$(cat build/dist/.commit)" -- . ':!*.md' || make release; }`;
const RELEASE_SECONDS = 2700;

// The scenarios that take more than about two minutes, with their durations in seconds.
const SCENARIO_SECONDS: Record<string, number> = {
  'long/chaos': 960,
  'long/crash_points': 340,
  'long/deploy': 960,
  'long/generator': 610,
  'long/isolation': 300,
  'long/listed_attacks': 330,
  'long/neighbors': 300,
  'long/partial_failures': 750,
  'long/releases': 520,
  'long/slow_groups': 300,
  'long/soak': 410,
  'long/sqlsmith': 420,
  'thresholds/cost': 600,
  'thresholds/unread': 600,
};

interface Options extends Partial<LongJob> {
  /** The job's environment variables, such as `KL_IT_NODES=3`. */
  env?: string;
  /** Multiplies the job's usual duration, which gives its estimate unless `seconds` is set. */
  slowdown?: number;
}

/** Returns the jobs whose names begin with one of the prefixes. */
const below = (jobs: Job[], ...prefixes: string[]) =>
  jobs.filter(({ name }) => prefixes.some((prefix) => name.startsWith(prefix)));

/** Returns the jobs whose headers declare `repetition`, with the variables that they declare for it. */
const declaring = (jobs: Job[], repetition: Repetition): Job[] =>
  jobs.flatMap((job) => {
    const variables = job.alsoIn?.[repetition];
    return variables === undefined ? [] : { ...job, command: ['env', ...variables, ...job.command] };
  });

/** Returns `jobs` in a configuration, with its name before theirs. */
function repeat(configuration: string, jobs: Job[], { env, slowdown = 10, ...options }: Options): LongJob[] {
  if (jobs.length === 0) {
    throw new Error(`the configuration ${configuration} has no job`);
  }
  return jobs.map((job) => ({
    ...job,
    ...options,
    seconds: SCENARIO_SECONDS[job.name] ?? options.seconds ?? slowdown * Math.max(1, usualSeconds(job)),
    name: `${configuration}/${job.name}`,
    command: ['env', ...(env?.split(' ') ?? []), ...job.command],
  }));
}

/** Returns a job that runs a shell command. It passes if the exit status is 0. */
function script(name: string, command: string, seconds: number, options: Partial<LongJob> = {}): LongJob {
  return { name, command: ['sh', '-c', command], count: countExitStatus, seconds, ...options };
}

function fuzzJobs(configuration: string, seconds: number): LongJob[] {
  return readdirSync('tests/fuzz')
    .flatMap((file) => /^fuzz_(\w+)\.c$/.exec(file)?.[1] ?? [])
    .map((name) =>
      script(`${configuration}/${name}`, `FUZZ=${name} FUZZ_SECONDS=${seconds} scripts/fuzz.sh`, seconds + 3, {
        setup: FUZZ_BUILD,
      }),
    );
}

const regressJob = () => script('regress', 'scripts/test-regress.sh', 120, { setup: SCENARIOS });

const shardingJobs = (all: Job[]) =>
  repeat('sharding', below(all, 'sharded/', 'moving/'), { env: 'KL_IT_SCALE=10', slowdown: 2 });

/** Returns the measurements of bench/thresholds, which need a quiet machine. */
const thresholdJobs = (all: Job[]) =>
  repeat('bench', below(all, 'thresholds/'), { env: 'KL_IT_LONG=1', setup: SCENARIOS, seconds: 60 });

/** Returns the jobs that fail if a benchmark's main result has lost a tenth against the previous release. */
function speedJobs(): LongJob[] {
  const options = { alone: true, needsQuiet: true, setup: PREVIOUS_RELEASE };
  const job = (name: string, metrics: string, benchmark: string, seconds: number, env = '') => {
    const command = `${env} scripts/bench.sh --against=previous --check='${metrics}' ${benchmark}`;
    return script(`qualify/speed/${name}`, command, seconds, options);
  };
  return [
    job('chat', 'saturated: messages per second', 'team_chat --users 2000 saturated', 1500),
    job('assistant', 'CPU time per exchange', 'assistant --seconds 20', 900),
    job('cluster', '(insert|select)64.leader throughput', 'cluster throughput', 360),
    job('transaction', 'client.*per second', 'applications tpcb-like', 720, 'KL_BENCH_SECONDS=2'),
  ];
}

/** Returns the jobs that need new machines. */
function releaseJobs(setupSeconds: number): LongJob[] {
  const options = { alone: true, needsRoot: true };
  const tested = { ...options, setup: { command: RELEASE, seconds: setupSeconds } };
  return [
    script('fresh/debian12', 'scripts/test-fresh-machine.sh release', RELEASE_SECONDS, options),
    script('packages/programs', 'scripts/test-packages.sh', 420, tested),
    script('packages/pages', 'scripts/test-pages.sh', 300, tested),
    script('fresh/debian13', 'scripts/test-fresh-machine.sh test', 1980, { ...options, count: countSummaryLine }),
  ];
}

/** Returns the jobs of `make test`, each with a variable that omits its tests of the other lists. */
export function testJobs(all: Job[]): Job[] {
  const variableFor = ({ name, alsoIn }: Job) => {
    if (name.startsWith('sql/') && !alsoIn?.['test: executors']) {
      return `KL_SQL_EXECUTORS=${process.env.KL_SQL_EXECUTORS ?? 'auto'}`;
    }
    return name.startsWith('unit/') ? 'CMOCKA_SKIP_FILTER=test_long_*' : 'KL_IT_QUICK=1';
  };
  return all
    .filter((job) => !job.isLong)
    .map((job) => ({ ...job, command: ['env', variableFor(job), ...job.command] }));
}

/** Returns the jobs of `make test-long`. `all` is the result of findJobs() for the long run. */
export function longJobs(all: Job[]): LongJob[] {
  const env = 'KL_IT_SCALE=10';
  const [upgrade, mixed] = [below(all, 'long/upgrade'), below(all, 'long/mixed_load')];
  const scenarios = below(all, 'long/').filter((job) => !upgrade.includes(job) && !mixed.includes(job));
  const cluster = [...below(all, 'it/cluster/'), ...declaring(all, 'test-long: cluster')];
  const onThreeNodes = { env: `${env} KL_IT_NODES=3`, setup: SCENARIOS, slowdown: 40 };
  const nested = { alone: true, count: countSummaryLine };
  return [
    ...repeat('scenarios', scenarios, { env, setup: SCENARIOS, seconds: 120 }),
    ...repeat('scenarios', upgrade, { setup: PREVIOUS_BUILD, seconds: 120 }),
    ...['server', 'cluster', 'groups'].flatMap((topology) =>
      repeat(`mixed/${topology}`, mixed, { env: `KL_IT_TOPOLOGY=${topology}`, seconds: 330 }),
    ),
    regressJob(),
    script('simulator', 'build/release/tests/sim/sim --seconds 300', 320),
    ...repeat('suite', below(all, 'sql/', 'it/', 'encrypted/', 'sdk/', 'ui/', 'unit/', 'sim/'), { env }),
    ...shardingJobs(all),
    ...thresholdJobs(all),
    ...repeat('clients', below(all, 'clients/'), { env, setup: CLIENTS, seconds: 240 }),
    ...repeat('models', declaring(all, 'test-long: models'), onThreeNodes),
    ...repeat('checkers', declaring(all, 'test-long: checkers'), onThreeNodes),
    ...fuzzJobs('fuzz', 60),
    ...['asan', 'tsan'].map((name) =>
      script(`sanitize/${name}`, `SANITIZERS=${name} make test-sanitize`, 1800, nested),
    ),
    ...releaseJobs(RELEASE_SECONDS),
    script('compose', 'scripts/test-compose.sh', 600, { needsRoot: true }),
    script('arm64', 'scripts/test-arm64.sh', 1200, nested),
    script('chart', 'scripts/test-chart.sh', 300, { alone: true, needsRoot: true }),
    ...repeat('cluster', cluster, { env: 'KL_IT_SCALE=100', alone: true, slowdown: 100 }),
  ];
}

/** Returns the jobs of `make qualify`. A job that `make test-long` also has keeps its name. */
export function qualifyingJobs(all: Job[]): LongJob[] {
  const underAsan = { alone: true, setup: FUZZ_BUILD, count: countSummaryLine };
  // The server has two writers, as on eight cores. It must not open its store twice, as when it joins a cluster with
  // its data, because RocksDB then reuses its threads, which causes false reports.
  const env = 'KL_IT_CORES=8 KL_IT_QUICK=1 KALAMDB_BUILD=build/tsan';
  const underTsan = { ...UNTIMED, env, setup: TSAN_BUILD, slowdown: 4 };
  const optimized = { ...UNTIMED, env: 'KALAMDB_BUILD=build/optimized', setup: OPTIMIZED_BUILD, slowdown: 1 };
  return [
    regressJob(),
    ...repeat('qualify/scenarios', declaring(all, 'qualify: scenarios'), { setup: SCENARIOS }),
    script('qualify/asan/unit', 'SANITIZERS=fuzz scripts/test-sanitize.sh unit/', 180, underAsan),
    ...fuzzJobs('qualify/asan/fuzz', 10),
    ...shardingJobs(all),
    ...thresholdJobs(all),
    ...speedJobs(),
    ...repeat('qualify/tsan', declaring(all, 'qualify: tsan'), underTsan).map((job) => ({
      ...job,
      command: ['scripts/with-sanitizer-options.sh', ...job.command],
    })),
    ...repeat('qualify/cores', all.filter(isFeatureTest), { ...UNTIMED, env: 'KL_IT_CORES=16', slowdown: 1 }),
    ...repeat('qualify/optimized', below(testJobs(all), 'it/', 'sql/'), optimized),
    ...repeat('qualify/suite', below(all, 'it/', 'sdk/', 'ui/'), { env: 'KL_IT_LONG=1', slowdown: 2 }),
    ...releaseJobs(60), // The first of them has just built the files.
  ];
}
