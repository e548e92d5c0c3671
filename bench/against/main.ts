// Runs a benchmark in turn with this build and another one, and prints the ratios. scripts/bench.sh starts it, and
// bench/README.md describes its use.
//
//   main.ts --against=BUILD [--rounds=N] [--check=PATTERN] -- COMMAND...
//
// The exit status is 1 if a checked metric has lost a tenth, and 2 if the builds cannot be compared.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { findBuild, linkBuild, runBenchmark } from './builds.js';
import { findLosses, formatTable, runRounds, type Side } from './rounds.js';

const ROUNDS = 5;
// If the ratios of single rounds scatter by 15%, the median of this many fails an unchanged build once in 400 checks.
const CHECK_ROUNDS = 25;

async function compare(links: string): Promise<number> {
  const { values: options, positionals: command } = parseArgs({
    allowPositionals: true,
    options: { against: { type: 'string' }, rounds: { type: 'string' }, check: { type: 'string' } },
  });
  assert.ok(options.against, 'ROUNDS and CHECK need AGAINST, which names a commit or a build directory');
  const check = options.check === undefined ? undefined : new RegExp(options.check);
  const rounds = Number(options.rounds ?? (check ? CHECK_ROUNDS : ROUNDS));
  assert.ok(Number.isInteger(rounds) && rounds > 0, `ROUNDS must be a positive integer, but is "${options.rounds}"`);

  const thisBuild = resolve(process.env.KALAMDB_BUILD ?? 'build/release');
  const builds = { this: thisBuild, other: findBuild(options.against, thisBuild) };
  for (const [side, measured] of Object.entries(builds)) linkBuild(join(links, side), thisBuild, measured);

  async function run(side: Side, round: number) {
    console.error(`\nRound ${round} of ${check ? 'at most ' : ''}${rounds}: ${builds[side]}`);
    const metrics = await runBenchmark(command, join(links, side), builds[side]);
    assert.ok(
      metrics || side === 'this' || round > 1,
      `the benchmark works with this build, but fails with ${options.against}, which probably lacks a feature that ` +
        'it needs. The error is printed above. If the benchmark has parts, ARGS can select the others.',
    );
    assert.ok(metrics, `the benchmark has failed in round ${round} with ${builds[side]}`);
    return metrics;
  }
  const all = await runRounds(run, { rounds, check });

  console.log(`\nMedians of ${all[0].this.length} round(s) against ${options.against}. Above 1, this build is better.`);
  console.log(formatTable(all));
  const losses = check ? findLosses(all, check) : [];
  for (const name of losses) console.log(`FAILED: this build has lost a tenth or more in "${name}"`);
  return losses.length > 0 ? 1 : 0;
}

const links = mkdtempSync(join(tmpdir(), 'kalamdb-against-'));
process.on('exit', () => rmSync(links, { recursive: true }));
process.on('SIGINT', () => process.exit(130));
process.on('SIGTERM', () => process.exit(143));
try {
  process.exitCode = await compare(links);
} catch (error) {
  console.error(`\n${(error as Error).message}`);
  process.exitCode = 2;
}
