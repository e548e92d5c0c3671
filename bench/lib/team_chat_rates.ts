// The parts of features/team_chat.ts that use the client in C: sending, delivery, and delivery during jobs.
import assert from 'node:assert/strict';
import { availableParallelism } from 'node:os';
import type { LoadRun } from '../../scripts/docs/benchmark_chat.js';
import { P99_MS } from '../../tests/it/lib/chat_load.js';
import { awaitJob, flush, jobOf } from '../../tests/it/lib/cold.js';
import { untilErased } from '../../tests/it/lib/erasure.js';
import { makeStorageDir } from '../../tests/it/lib/server.js';
import { recordCost } from './metrics.js';
import { type LoadClient, startClient } from './team_chat_client.js';
import { smallCache, Team, type Variant, WAIT_MS } from './team_chat_setup.js';
import { type Costs, range, Workload } from './team_chat_workload.js';

export const DELIVERY_PARTS = ['steady', 'saturated', 'sustained'] as const;
export const JOBS = ['backup', 'flush', 'erasure', 'both', 'purge'];
const USERS = 200; // number of users in `sending` and `maintenance`
const STEADY_RATE = 100;
const MIN_RATE = 20;
const BUSY_SHARE = 0.8; // utilization of all cores before a job starts
const REWRITE_SECONDS = 60; // before an erasure can rewrite a table's archived files again

export interface LoadOptions {
  isQuick: boolean;
  /** These replace a part's own rate and duration. */
  rate?: number;
  seconds?: number;
}

const secondsOf = ({ isQuick, seconds }: LoadOptions, usual: number) => seconds ?? (isQuick ? 2 : usual);

async function startAged(variant: Variant, workload: Workload, history: number, servers = 1): Promise<Team> {
  const team = new Team(await variant.start(smallCache(history), servers), variant, workload);
  await team.populate(Math.ceil(history / workload.rooms));
  await team.archive();
  return team;
}

/** Returns the cost of a message at saturation, without pages, typing indicators and read marks. */
export async function measureSending(variant: Variant, options: LoadOptions): Promise<Costs> {
  const team = new Team(await variant.start(), variant, new Workload(USERS, []));
  await team.populate(1);
  async function measure(client: LoadClient) {
    await client.saturate(1); // warms up
    const { cpu_ms } = await client.saturate(secondsOf(options, 5));
    await client.stop();
    return cpu_ms;
  }
  const sending = await measure(await startClient(team, '--send-only'));
  const sendingOneRoom = await measure(await startClient(team, '--send-only', '--one-room'));
  await team.stop();
  return { sending, sendingOneRoom };
}

/**
 * Returns the run with the highest rate that is delivered in time, to within `factor`. `firstRate` should be slightly
 * too high, because a failing attempt ends early, whereas each passing one takes its full time.
 */
export async function findSustained(firstRate: number, factor: number, attempt: (rate: number) => Promise<LoadRun>) {
  let run = await attempt(firstRate);
  while (run.p99_ms < P99_MS) {
    const next = await attempt(Math.ceil(run.rate * factor));
    if (next.p99_ms >= P99_MS) return run;
    run = next;
  }
  while (run.p99_ms >= P99_MS) {
    assert.ok(run.rate > MIN_RATE, `even ${run.rate} messages per second are not delivered within ${P99_MS} ms`);
    run = await attempt(Math.floor(run.rate / factor));
  }
  return run;
}

/** Measures the workload's DELIVERY_PARTS, with `history` archived messages. `sustained` includes `saturated`, and a run
 * at half of its rate. */
export async function measureDelivery(variant: Variant, workload: Workload, history: number, options: LoadOptions) {
  const { parts } = workload;
  const team = await startAged(variant, workload, history);
  const client = await startClient(team);
  const runs: Partial<Record<(typeof DELIVERY_PARTS)[number] | 'half', LoadRun>> = {};
  await client.saturate(options.isQuick ? 1 : 4); // warms up
  if (parts.includes('saturated') || parts.includes('sustained')) {
    runs.saturated = await client.saturate(secondsOf(options, 8));
  }
  if (parts.includes('sustained')) {
    const attempt = (rate: number) => client.attempt(rate, secondsOf(options, 30));
    // A fixed rate can exceed the saturated one, because the server combines more work if more messages wait.
    const firstRate = Math.round(runs.saturated!.rate * 1.25);
    runs.sustained = await findSustained(firstRate, options.isQuick ? 1.5 : 1.08, attempt);
    runs.half = runs.sustained && (await client.drive(Math.round(runs.sustained.rate / 2), secondsOf(options, 10)));
  }
  if (parts.includes('steady')) {
    const rate = options.rate ?? STEADY_RATE;
    // The delayed marks of the earlier load must not count.
    await client.drive(rate, options.isQuick ? 1 : 1 + variant.marks.intervalMs / 1000);
    runs.steady = await client.drive(rate, secondsOf(options, 10));
  }
  await client.stop();
  await team.stop();
  return runs;
}

const busyShare = ({ rate, cpu_ms, client_ms }: LoadRun) =>
  (rate * (cpu_ms + client_ms)) / 1000 / availableParallelism();

/** Returns the rate at which the servers and the client use about BUSY_SHARE of the machine. */
async function findBusyRate(client: LoadClient, seconds: number): Promise<number> {
  let [low, high] = [0, (await client.saturate(seconds)).rate];
  for (let i = 0; i < 5; i++) {
    const run = await client.drive(Math.ceil((low + high) / 2), seconds);
    [low, high] = busyShare(run) < BUSY_SHARE && run.p99_ms < P99_MS ? [run.rate, high] : [low, run.rate];
  }
  assert.ok(low > 0, 'the machine is too busy at every rate; set one with --rate');
  return low;
}

/** Prints the p99 delivery time without a job and during each of `jobs`. Returns the rate of messages. */
export async function measureMaintenance(variant: Variant, servers: number, jobs: string[], options: LoadOptions) {
  const [history, rounds] = options.isQuick ? [20_000, 1] : [500_000, 3];
  const team = await startAged(variant, new Workload(USERS, []), history, servers);
  const schedule = range(rounds).flatMap(() => jobs);
  const erases = (job: string) => job === 'erasure' || job === 'both';
  const guests: string[] = [];
  while (guests.length < schedule.filter(erases).length) guests.push(await team.addGuest());
  await team.archive();
  const client = await startClient(team);
  const rate = options.rate ?? (await findBusyRate(client, options.isQuick ? 1 : 3));
  await client.drive(rate, 2); // warms up

  const root = team.server.root();
  const actions: Record<string, () => Promise<unknown>> = {
    backup: async () => {
      const message = await root.message(`BACKUP DATABASE TO '${makeStorageDir()}/backup'`);
      const job = await awaitJob(root, /BK-\w+/.exec(message)![0], WAIT_MS);
      assert.equal(job.status, 'completed', JSON.stringify(job));
    },
    flush: () => flush(root, 'team.marks', WAIT_MS),
    erasure: async () => {
      const guest = guests.pop()!;
      await root.ok(`DROP USER '${guest}' IMMEDIATELY`);
      await untilErased(root, guest, WAIT_MS);
    },
    both: () => Promise.all([actions.flush(), actions.erasure()]),
    purge: async () => {
      const job = await awaitJob(root, jobOf(await root.message('PURGE TABLE team.messages'))!, WAIT_MS);
      assert.equal(job.status, 'completed', JSON.stringify(job));
    },
  };
  const results = new Map(['none', ...jobs].map((name) => [name, [] as LoadRun[]]));
  let erasedAt = -Infinity;
  for (const [turn, job] of schedule.entries()) {
    if (job === 'purge') await root.ok(`UPDATE team.messages SET body = 'Edited' WHERE number % 1000 = ${turn + 1}`);
    // In this interval, every page also stores a read mark, so that a flush has rows in each partition.
    const untilRewrite = erases(job) ? erasedAt + REWRITE_SECONDS - process.uptime() : 0;
    results.get('none')!.push(await client.drive(rate, Math.max(secondsOf(options, 20), untilRewrite)));
    results.get(job)!.push(await client.during(rate, actions[job]));
    if (erases(job)) erasedAt = process.uptime();
  }
  await client.stop();
  await team.stop();

  const median = (runs: LoadRun[]) => runs.toSorted((a, b) => a.p99_ms - b.p99_ms)[runs.length >> 1];
  const none = median(results.get('none')!);
  console.log(
    `${variant.name}: ${servers} server(s), ${history} archived messages, ${rate} messages per second, ` +
      `${(100 * busyShare(none)).toFixed(0)}% busy; median p99 delivery time, and each round`,
  );
  for (const [name, runs] of results) {
    const each = runs.map(({ p99_ms, seconds }) => `${p99_ms.toFixed(1)} ms in ${seconds.toFixed(1)} s`).join(', ');
    const { p99_ms } = median(runs);
    recordCost(`${variant.name} template, ${servers} server(s), job ${name}: p99 delivery time, ms`, p99_ms);
    console.log(
      `${name.padEnd(8)}${p99_ms.toFixed(1).padStart(8)} ms (${(p99_ms / none.p99_ms).toFixed(2)})   ${each}`,
    );
  }
  return rate;
}
