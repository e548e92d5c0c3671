// Defines the data file of the benchmarks page, and builds its content from the output of bench/run.sh.
import { COSTS, KALAMDB, type RunName, SECTIONS } from './benchmark_workloads.js';

export const DATA_FILE = 'bench/results/published.json';

export const RUNS = {
  sql: { file: 'build/bench/results.json', command: 'make bench-page ONLY=sql' },
  live: { file: 'build/bench/live.json', command: 'make bench-page ONLY=live' },
};

/** One run of bench/run.sh. */
export interface Run {
  when: string;
  version: string;
  commit: string;
  rounds: number;
  busy_percent_before: number;
  /** The medians of the rounds, by measurement (such as `insert64.kalamdb`) and by key (such as `throughput`). */
  measurements: Record<string, Record<string, number>>;
}

export interface Published {
  machine: { cpu: string; cores: number; memory_mib: number; filesystem: string };
  /** The version numbers of the baselines. */
  peers: { postgresql: string; redis: string };
  runs: Record<RunName, Run>;
}

/** The JSON that bench/suite/report.awk writes. */
export interface RunOutput extends Run, Omit<Published, 'runs'> {
  quick?: boolean;
}

/** The connection counts that the page states. bench/run.sh uses fewer if the limit on open files is too low. */
const CONNECTIONS = [
  ['fanout9000.kalamdb', 'subscribers', 9000],
  ['idle.kalamdb', 'connections', 18000],
] as const;

/** Returns a measured value. Throws if it is missing, or if it is not positive and therefore cannot be compared. */
export function valueOf(runs: Published['runs'], run: RunName, name: string, key: string): number {
  const value = runs[run].measurements[name]?.[key];
  const advice = `run ${RUNS[run].command}`;
  if (value === undefined) throw new Error(`measurement ${name} has no value for ${key}: ${advice}`);
  if (!(value > 0)) throw new Error(`measurement ${name} has the invalid value ${value} for ${key}: ${advice}`);
  return value;
}

/** Returns the location of each value that the page shows. */
export function shownValues(): { run: RunName; name: string; key: string }[] {
  const compared = Object.values(SECTIONS)
    .flat()
    .flatMap(({ run, part, metrics, baselines }) =>
      [KALAMDB, ...baselines].flatMap(({ id }) => metrics.map(({ key }) => ({ run, name: `${part}.${id}`, key }))),
    );
  return [...compared, ...COSTS.map(({ run, part, key }) => ({ run, name: `${part}.${KALAMDB.id}`, key }))];
}

/** Validates one run, and returns its description and the values that the page shows. */
function importRun(outputs: Record<RunName, RunOutput>, run: RunName): Run {
  const { when, version, commit, rounds, busy_percent_before, quick, machine } = outputs[run];
  const { file, command } = RUNS[run];
  const reject = (problem: string) => new Error(`${file} ${problem}: run ${command}`);
  if (quick === undefined) throw reject('is from an older version of the benchmark');
  if (quick) throw reject('is from a run with --quick');
  if (/^(tmpfs|ramfs)$/.test(machine.filesystem)) throw reject('is from a run that kept its data in memory');

  const measurements: Run['measurements'] = {};
  for (const { name, key } of shownValues().filter((value) => value.run === run)) {
    (measurements[name] ??= {})[key] = valueOf(outputs, run, name, key);
  }
  return { when, version: versionNumber(version, 'KalamDB'), commit, rounds, busy_percent_before, measurements };
}

function versionNumber(text: string, program: string): string {
  const version = /\d+(\.\d+)+/.exec(text)?.[0];
  if (!version) throw new Error(`the results do not include the version of ${program}`);
  return version;
}

const machineOf = ({ machine: { cpu, cores, memory_mib, filesystem } }: RunOutput) => ({
  cpu,
  cores,
  memory_mib,
  filesystem,
});

/** Returns the content of the data file. Throws if the runs do not match the page's description of them. */
export function importResults(outputs: Record<RunName, RunOutput>): Published {
  const runs = { sql: importRun(outputs, 'sql'), live: importRun(outputs, 'live') };
  const machine = machineOf(outputs.sql);
  if (JSON.stringify(machine) !== JSON.stringify(machineOf(outputs.live))) {
    throw new Error(`${RUNS.sql.file} and ${RUNS.live.file} are from different machines`);
  }
  for (const [name, key, expected] of CONNECTIONS) {
    const count = valueOf(outputs, 'live', name, key);
    if (count !== expected) {
      throw new Error(`measurement ${name} used ${count} ${key} instead of ${expected}: raise ulimit -Hn to 20000`);
    }
  }
  const { postgresql, redis } = outputs.sql.peers;
  const peers = { postgresql: versionNumber(postgresql, 'PostgreSQL'), redis: versionNumber(redis, 'Redis') };
  return { machine, peers, runs };
}
