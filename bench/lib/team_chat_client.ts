// Controls clients/kl_team_chat.c, which simulates the pages of a team.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { LoadRun } from '../../scripts/docs/benchmark_chat.js';
import { MAX_SURPLUS, MIN_CHANGES } from '../../sdk/client/src/follow.js';
import { P99_MS, pageQueries } from '../../tests/it/lib/chat_load.js';
import { build, makeTempDir } from '../../tests/it/lib/server.js';
import { progress, type Team, WAIT_MS } from './team_chat_setup.js';

const STATEMENTS = ['start_typing', 'send_message', 'mark_read', 'react', 'unreact', 'search', 'heartbeat'];
/** Older templates lack these. */
const OPTIONAL_STATEMENTS = ['follow_messages', 'follow_reactions', 'trim_sent'];
const VIEWERS = 2;
const WINDOW = 64; // messages in progress at saturation

/** Writes the client's input files, and returns its arguments. */
async function prepareArguments({ nodes, server, clients, variant, workload }: Team): Promise<string[]> {
  const { statements, marks, heartbeatMs } = variant;
  const rooms = await server.root().rows(`SELECT room, total FROM team.counters ORDER BY room LIMIT ${workload.rooms}`);
  const subscribe = ([id, params]: [string, unknown[]]) =>
    JSON.stringify({ type: 'subscribe', subscription: { id, sql: statements[id], params, options: { deltas: true } } });
  const files = {
    ports: nodes.map(({ port }) => port),
    tokens: clients.slice(0, workload.users).map(({ token }) => token),
    rooms: rooms.map((row) => row.join(' ')),
    statements: [...STATEMENTS, ...OPTIONAL_STATEMENTS].map((name) => JSON.stringify(statements[name] ?? null)),
    subscriptions: rooms.flatMap(([id]) => pageQueries(statements, String(id)).map(subscribe)),
  };
  const dir = makeTempDir();
  const args = [`--limit-ms=${P99_MS}`, `--heartbeat-ms=${heartbeatMs}`, `--mark-ms=${marks.intervalMs}`];
  args.push(`--min-changes=${MIN_CHANGES}`, `--max-surplus=${MAX_SURPLUS}`, `--trim-at=${variant.trimsSentAt}`);
  for (const [name, lines] of Object.entries(files)) {
    writeFileSync(join(dir, name), lines.join('\n'));
    args.push(`--${name}=${join(dir, name)}`);
  }
  if (marks.column === 'id') args.push('--mark-by-id');
  if (statements.inbox.startsWith('SELECT room, number,')) args.push('--check-inbox');
  if (marks.sendsFirst) args.push('--mark-first');
  if (!marks.repeatable) args.push('--mark-with-key');
  return args;
}

export type LoadClient = Awaited<ReturnType<typeof startClient>>;

/** Starts the client, and waits until its pages are open. */
export async function startClient(team: Team, ...flags: ('--send-only' | '--one-room')[]) {
  const args = [...(await prepareArguments(team)), ...flags];
  const child = spawn(join(build, 'bench/kl_team_chat'), args, { stdio: ['pipe', 'pipe', 'inherit'] });
  const exited = once(child, 'exit');
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const readLine = async (): Promise<string> => (await lines.next()).value ?? assert.fail('kl_team_chat has failed');
  const cpuMs = () => team.nodes.reduce((sum, node) => sum + node.cpuMs(), 0);
  await readLine();
  progress(`${team.variant.name}: the client is ready; server process ${team.nodes.map(({ pid }) => pid)}`);

  async function run(rate: number, seconds: number, maxLate = Number.MAX_SAFE_INTEGER): Promise<LoadRun> {
    const before = cpuMs();
    child.stdin.write(`run ${rate} ${rate > 0 ? 0 : WINDOW} ${Math.round(seconds * 1000)} ${maxLate}\n`);
    const fields = [...(await readLine()).matchAll(/(\w+)=(\S+)/g)].map(([, name, value]) => [name, Number(value)]);
    const { sent, elapsed_ms, client_ms, marks, retries, p99_us } = Object.fromEntries(fields);
    const result = {
      rate: rate || Math.round((sent * 1000) / elapsed_ms),
      seconds: elapsed_ms / 1000,
      p99_ms: p99_us / 1000,
      cpu_ms: (cpuMs() - before) / sent,
      client_ms: client_ms / sent,
    };
    progress(
      `${team.variant.name}: ${result.rate}/s${rate ? '' : ' (saturated)'} for ${result.seconds.toFixed(1)} s, ` +
        `p99 ${result.p99_ms.toFixed(1)} ms, ${retries} retries; per message: server ${result.cpu_ms.toFixed(3)} ms, ` +
        `client ${result.client_ms.toFixed(3)} ms, ${(marks / sent).toFixed(2)} marks`,
    );
    return result;
  }

  return {
    /** Sends `rate` messages per second. */
    drive: (rate: number, seconds: number) => run(rate, seconds),
    /** Works like drive(), but ends as soon as the p99 of the whole run can no longer be below P99_MS. */
    attempt: (rate: number, seconds: number) => run(rate, seconds, Math.ceil((rate * seconds * VIEWERS) / 100)),
    /** Sends a new message whenever an earlier one is complete. */
    saturate: (seconds: number) => run(0, seconds),
    /** Sends `rate` messages per second while `job` runs. */
    async during(rate: number, job: () => Promise<unknown>): Promise<LoadRun> {
      const [result] = await Promise.all([run(rate, WAIT_MS / 1000), job().then(() => child.stdin.write('stop\n'))]);
      return result;
    },
    async stop(): Promise<void> {
      child.stdin.end();
      assert.deepEqual(await exited, [0, null]);
    },
  };
}
