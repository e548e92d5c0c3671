// Imports the results of `make bench` and `make bench NAME=live` into bench/results/published.json. `make bench-page`
// runs it.
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { DATA_FILE, importResults, RUNS, type RunOutput } from '../../scripts/docs/benchmark_data.js';

const root = resolve(import.meta.dirname, '../..');

function readOutput({ file, command }: { file: string; command: string }): RunOutput {
  if (!existsSync(join(root, file))) throw new Error(`${file} does not exist: run ${command}`);
  return JSON.parse(readFileSync(join(root, file), 'utf8')) as RunOutput;
}

try {
  const data = importResults({ sql: readOutput(RUNS.sql), live: readOutput(RUNS.live) });
  writeFileSync(join(root, DATA_FILE), `${JSON.stringify(data, null, 2)}\n`);
} catch (error) {
  console.error((error as Error).message);
  process.exitCode = 1;
}
