// Measures the CPU time that a benchmark loses to the hypervisor and to other processes, from /proc.
//
// The time of other processes is a lower bound. It omits kernel threads, which mostly work for the benchmark, and can
// miss processes that start and exit between two samples.
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Disturbance, Loss } from '../../scripts/docs/benchmark_parts.js';

const KERNEL_THREAD = 0x200000; // PF_KTHREAD

/** Cumulative clock ticks of all cores. */
export interface Sample {
  total: number;
  stolen: number;
  others: number;
}

/** Parses /proc/stat. The fields after `steal` are already included in the first two. */
export function parseTicks(stat: string): Omit<Sample, 'others'> {
  const ticks = stat.split(/\s+/).slice(1, 9).map(Number);
  return { total: ticks.reduce((sum, value) => sum + value), stolen: ticks[7] };
}

/** Returns an empty string if the process has exited or is not accessible. */
function readOrEmpty(read: () => string): string {
  try {
    return read();
  } catch {
    return '';
  }
}

// The top processes of the benchmark. They are kept between samples, because a daemon that has exited has no working
// directory, but reports all of its time until it is reaped.
const roots = new Set([process.pid]);

/** Takes a sample. The benchmark consists of this process, the daemons that run below `dataDir`, and their descendants. */
export function takeSample(dataDir: string): Sample {
  const processes = new Map<number, { parent: number; ticks: number; reaped: number }>();
  for (const pid of readdirSync('/proc').map(Number).filter(Boolean)) {
    const stat = readOrEmpty(() => readFileSync(`/proc/${pid}/stat`, 'utf8'));
    const fields = stat
      .replace(/^.*\) /s, '')
      .split(' ')
      .map(Number);
    if (!stat || fields[6] & KERNEL_THREAD) continue;
    processes.set(pid, { parent: fields[1], ticks: fields[11] + fields[12], reaped: fields[13] + fields[14] });
    if (readOrEmpty(() => readlinkSync(`/proc/${pid}/cwd`)).startsWith(`${dataDir}/`)) roots.add(pid);
  }
  for (const pid of roots) if (!processes.has(pid)) roots.delete(pid);
  const lineage = (pid = 0): number[] => (pid ? [pid, ...lineage(processes.get(pid)?.parent)] : []);

  // One of these processes reaps the benchmark's daemons, and then reports their time as that of its children.
  const reapers = [1, ...lineage(process.pid)];
  let others = 0;
  for (const [pid, { ticks, reaped }] of processes) {
    if (!lineage(pid).some((ancestor) => roots.has(ancestor))) others += ticks + (reapers.includes(pid) ? 0 : reaped);
  }
  return { ...parseTicks(readFileSync('/proc/stat', 'utf8')), others };
}

/** Returns the losses between two or more samples. They must be evenly spaced, but the last interval can be shorter. */
export function summarize(samples: Sample[]): Disturbance {
  const increases = (key: keyof Sample) => samples.slice(1).map((next, i) => Math.max(0, next[key] - samples[i][key]));
  const sum = (values: number[]) => values.reduce((a, b) => a + b);
  const percent = (part: number, whole: number) => Math.round((1000 * part) / whole) / 10;
  const totals = increases('total');
  const loss = (lost: number[]): Loss => ({
    mean: percent(sum(lost), sum(totals)),
    peak: percent(Math.max(...lost), totals[0]),
  });
  return { stolen: loss(increases('stolen')), others: loss(increases('others')) };
}
