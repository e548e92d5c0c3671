// Runs sqllogictest files over HTTP and ends with "N passed, N failed". README.md describes the format.
//
//   tsx tests/sql/run.ts FILE...       runs these files
//   tsx tests/sql/run.ts --groups FILE...   runs them once, through a Raft group that owns no user shard
//   tsx tests/sql/run.ts --self-test   runs the tests of the runner itself
//
// Each file runs as root on a new server, three times: with the executor that the server chooses, with every SELECT in
// DuckDB, and while rows are being archived (see tiers.ts). KL_SQL_EXECUTORS and KL_SQL_TIERS select other
// combinations. KL_SQL_FAILURES (20) limits the failures that are shown for each file.
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { startGroups } from '../it/lib/groups.js';
import type { Client, Reply } from '../it/lib/http.js';
import { Random, seeded } from '../it/lib/random.js';
import { fewDeletedKeys, Server } from '../it/lib/server.js';
import { parse, type Statement, type Step } from './format.js';
import { selfTests } from './selftest.js';
import { Archiver, tiers, type Tier } from './tiers.js';
import { compare } from './values.js';

// The server, or a mock of it, that executes the steps of a file.
export interface Target {
  sql(text: string): Promise<Reply>;
  become(user: string, role: string): Promise<void>;
  restart(): Promise<void>;
}
export interface Outcome {
  passed: number;
  failures: { line: number; text: string }[];
}

class ServerTarget implements Target {
  private client: Client;
  private currentUser = { name: 'root', role: 'system' };
  private readonly clients = new Map<string, Client>();
  private readonly createdUsers = new Set(['root']);
  constructor(
    private readonly server: Server,
    private readonly archiver: Archiver,
    private readonly otherGroups: Server[],
  ) {
    this.client = server.root();
  }
  async sql(text: string): Promise<Reply> {
    const reply = await this.client.sql(text);
    await this.archiver.after(text);
    return reply;
  }
  async become(name: string, role: string): Promise<void> {
    let client = name === 'root' ? this.server.root() : this.clients.get(name);
    if (client === undefined) {
      client = this.createdUsers.has(name) ? await this.server.login(name) : await this.server.createUser(name, role);
      this.clients.set(name, client);
      this.createdUsers.add(name);
    }
    this.client = client;
    this.currentUser = { name, role };
  }
  async restart(): Promise<void> {
    for (const server of [this.server, ...this.otherGroups]) {
      await server.restart();
    }
    this.clients.clear();
    await this.become(this.currentUser.name, this.currentUser.role);
  }
}

/** Checks the response to a statement record. Returns a description of the mismatch, or undefined if there is none. */
function checkStatement(record: Statement, reply: Reply): string | undefined {
  const error = reply.status === 'error' ? `${reply.error!.code}: ${reply.error!.message}` : undefined;
  if (record.expect === 'error') {
    if (error === undefined) {
      return `expected an error, but got: ${JSON.stringify(reply.results).slice(0, 300)}`;
    }
    if (reply.http >= 500) {
      return `${reply.http} ${error}`;
    }
    return record.error === undefined || record.error(error)
      ? undefined
      : `expected error: ${record.errorText}\nactual error: ${error}`;
  }
  if (error !== undefined) {
    return record.expect === 'maybe' && reply.http < 500 ? undefined : error;
  }
  if (record.expect === 'count') {
    const result = reply.results[reply.results.length - 1];
    return result.row_count === record.count
      ? undefined
      : `${result.row_count} rows, not ${record.count}: ${result.message ?? ''}`;
  }
  return undefined;
}

/**
 * Runs the steps on the target and returns the number of passed records and the failures. Continues after a failure.
 */
export async function runSteps(steps: Step[], target: Target): Promise<Outcome> {
  const outcome: Outcome = { passed: 0, failures: [] };
  const labels = new Map<string, { line: number; hash: string }>();
  for (const step of steps) {
    if (step.kind === 'user') {
      await target.become(step.name, step.role);
      continue;
    }
    if (step.kind === 'restart') {
      await target.restart();
      continue;
    }
    let problem: string | undefined;
    try {
      const reply = await target.sql(step.sql);
      if (step.kind === 'statement') {
        problem = checkStatement(step, reply);
      } else if (reply.status === 'error') {
        problem = `${reply.error!.code}: ${reply.error!.message}`;
      } else {
        const result =
          [...reply.results].reverse().find((r) => r.schema !== undefined) ?? reply.results[reply.results.length - 1];
        problem = compare(step, result, labels);
      }
    } catch (e) {
      problem = (e as Error).message;
    }
    if (problem === undefined) {
      outcome.passed++;
    } else {
      outcome.failures.push({ line: step.line, text: `${step.sql}\n${problem}` });
    }
  }
  return outcome;
}

interface Variant {
  executor: string;
  tier: Tier;
  hasGroups?: boolean;
}
const defaultVariants: Variant[] = [
  { executor: 'auto', tier: 'hot' },
  { executor: 'duckdb', tier: 'hot' },
  { executor: 'auto', tier: 'mixed' },
];
/** Returns the combinations of executor and tier that KL_SQL_EXECUTORS and KL_SQL_TIERS select, or the defaults. */
function selectedVariants(): Variant[] {
  const { KL_SQL_EXECUTORS: executors, KL_SQL_TIERS: tierNames } = process.env;
  if (executors === undefined && tierNames === undefined) {
    return defaultVariants;
  }
  return (executors ?? 'auto').split(',').flatMap((executor) =>
    (tierNames ?? 'hot').split(',').map((name) => {
      const tier = tiers.find((t) => t === name);
      if (tier === undefined) {
        throw new Error(`KL_SQL_TIERS: ${name} is not one of ${tiers.join(', ')}`);
      }
      return { executor, tier };
    }),
  );
}

/** Starts the servers of a run. The first one receives the statements. */
async function startServers(variant: Variant): Promise<Server[]> {
  const config = { 'execution.executor': variant.executor };
  const single = await Server.start({
    config: { ...config, ...(variant.hasGroups && { 'storage.user_shards': 8 }) },
    env: variant.tier === 'mixed' ? fewDeletedKeys : {},
  });
  if (!variant.hasGroups) {
    return [single];
  }
  await single.stop(); // a former single server can have 8 shards to move instead of 256
  const servers = (await startGroups([1, 1], config, { dataDir: single.dataDir })).groups.flat();
  const root = servers[0].root();
  for (const [shard] of await root.rows('SELECT shard_id FROM system.shards')) {
    await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  }
  return servers;
}

async function runFile(file: string, variant: Variant, random: Random): Promise<Outcome> {
  // The names for skipif and onlyif: the server, the SQL dialect that it follows, the executor and the tier.
  const names = ['kalamdb', 'postgresql', `kalamdb-${variant.executor}`, `kalamdb-${variant.tier}`];
  const steps = parse(readFileSync(file, 'utf8'), variant.hasGroups ? [...names, 'kalamdb-groups'] : names);
  const servers = await startServers(variant);
  const [server] = servers;
  try {
    const archiver = new Archiver(server.root(), variant.tier, random);
    const outcome = await runSteps(steps, new ServerTarget(server, archiver, servers.slice(1)));
    await Promise.all(servers.map((node) => node.stop()));
    return outcome;
  } catch (e) {
    await Promise.allSettled(servers.map((node) => node.kill()));
    throw e;
  }
}

const args = process.argv.slice(2);
const maxShownFailures = Number(process.env.KL_SQL_FAILURES ?? 20);
let passed = 0;
let failed = 0;

function report(name: string, outcome: Outcome): void {
  for (const failure of outcome.failures.slice(0, maxShownFailures)) {
    console.log(`FAIL ${name}:${failure.line}\n${failure.text}\n`);
  }
  console.log(`${name}: ${outcome.passed} passed, ${outcome.failures.length} failed`);
  passed += outcome.passed;
  failed += outcome.failures.length;
}

if (args[0] === '--self-test') {
  report('the runner', await selfTests());
} else {
  const { seed } = seeded('archived rows');
  const hasGroups = args[0] === '--groups';
  for (const variant of hasGroups ? [{ ...defaultVariants[0], hasGroups }] : selectedVariants()) {
    for (const file of args.slice(hasGroups ? 1 : 0)) {
      const outcome = await runFile(file, variant, new Random(seed)).catch((e: Error) => ({
        passed: 0,
        failures: [{ line: 0, text: e.message }],
      }));
      report(`${basename(file)} (${variant.executor}, ${variant.tier})`, outcome);
    }
  }
}
console.log(`${passed} passed, ${failed} failed`);
process.exitCode = failed === 0 && passed > 0 ? 0 : 1;
