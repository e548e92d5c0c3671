// A project whose TypeScript files are checked against the SDK's sources.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import { createProject } from '../../../tests/it/lib/project.js';

const root = resolve(import.meta.dirname, '../../..');

export function createTypedProject(t: TestContext, files: Record<string, string>, env: Record<string, string> = {}) {
  const tsconfig = {
    extends: join(root, 'tsconfig.json'),
    compilerOptions: {
      module: 'preserve',
      moduleResolution: 'bundler',
      incremental: false,
      noUnusedLocals: false,
      typeRoots: [join(root, 'node_modules/@types')],
    },
    include: ['*.ts'],
  };
  const p = createProject(t, { 'tsconfig.json': JSON.stringify(tsconfig), ...files }, env);

  /** Returns the compiler's errors, each with its continuation lines. */
  function compile(): string[] {
    const run = spawnSync(join(root, 'node_modules/.bin/tsc'), ['-p', '.'], { cwd: p.dir, encoding: 'utf8' });
    const errors = run.stdout
      .replaceAll('\\"', '"')
      .split(/^(?=\S+\(\d+,\d+\): )/m)
      .filter(Boolean);
    assert.equal(run.status === 0, errors.length === 0, run.stderr);
    return errors;
  }
  return { ...p, compile };
}

/** Asserts that exactly the lines of page.ts that end in a comment have an error, which contains the comment's text. */
export function assertErrors(page: string, errors: string[]): void {
  const expected = page.split('\n').flatMap((line, i) => {
    const text = line.split('; // ')[1];
    return text ? [{ at: `page.ts(${i + 1},`, text }] : [];
  });
  const startOf = (error: string) => error.slice(0, error.indexOf(',') + 1);
  assert.deepEqual(
    errors.map(startOf),
    expected.map(({ at }) => at),
    errors.join(''),
  );
  expected.forEach(({ text }, i) => assert.ok(errors[i].includes(text), `${text} in ${errors[i]}`));
}
