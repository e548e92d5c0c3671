// Writes the files that are generated from the .def files: the SDK's types, the OpenAPI description and the reference
// pages.
//
//     tsx scripts/generate.ts            rewrites the files that are out of date
//     tsx scripts/generate.ts --check    lists those files, and exits with status 1 if there are any
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { referencePages } from './docs/reference.js';
import { messageFiles } from './messages.js';

const files = [...messageFiles(), ...referencePages(resolve(import.meta.dirname, '..'))];
for (const { path, text } of files) {
  if (existsSync(path) && readFileSync(path, 'utf8') === text) continue;
  if (process.argv.includes('--check')) {
    console.error(`${path} is out of date: run make generate`);
    process.exitCode = 1;
  } else {
    writeFileSync(path, text);
  }
}
