// Writes the generated files. The SDK's types, the OpenAPI description and the reference pages come from the .def
// files, and the benchmarks page and its charts come from bench/results/published.json. The counts on the differences
// page come from tests/regress/counts.txt.
//
//     tsx scripts/generate.ts            rewrites the files that are out of date
//     tsx scripts/generate.ts --check    lists those files, and exits with status 1 if there are any
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { differencesPage } from '../tests/regress/counts.js';
import { benchmarkFiles } from './docs/benchmarks.js';
import { referencePages } from './docs/reference.js';
import { messageFiles } from './messages.js';

const root = resolve(import.meta.dirname, '..');
const files = [...messageFiles(), ...referencePages(root), ...benchmarkFiles(root), differencesPage()];
for (const { path, text } of files) {
  if (existsSync(path) && readFileSync(path, 'utf8') === text) continue;
  if (process.argv.includes('--check')) {
    console.error(`${path} is out of date: run make generate`);
    process.exitCode = 1;
  } else {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
  }
}
