// A temporary project directory in which tests run `kalam init`, `kalam dev` and `kalam migrate`.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { TestContext } from 'node:test';
import { eventually, PATIENCE_MS } from './random.js';
import { build, cleanEnv, makeTempDir } from './server.js';

/** Creates a directory with the files. Commands that are still running are stopped after the test. */
export function createProject(t: TestContext, files: Record<string, string> = {}, more: NodeJS.ProcessEnv = {}) {
  const dir = makeTempDir();
  const env = { ...cleanEnv(makeTempDir()), ...more, PATH: `${build}:${process.env.PATH}`, TMPDIR: makeTempDir() };
  const read = (path: string) => readFileSync(join(dir, path), 'utf8');
  function write(path: string, text: string | Buffer) {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text);
  }

  /** Starts a shell command. Its `output` combines standard output and standard error. */
  function start(command: string) {
    const child = spawn('bash', ['-c', command], { cwd: dir, env });
    const started = {
      output: '',
      exited: once(child, 'close').then(([code]) => code as number),
      stop(signal: NodeJS.Signals = 'SIGTERM') {
        child.kill(signal);
        return started.exited;
      },
      /** Waits until the output matches, and fails if the command exits first. */
      async prints(pattern: RegExp, patienceMs = PATIENCE_MS) {
        await eventually(
          () => assert.ok(child.exitCode !== null || pattern.test(started.output), started.output),
          patienceMs,
        );
        return pattern.exec(started.output) ?? assert.fail(started.output);
      },
    };
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (text) => {
        started.output += text;
      });
    }
    t.after(() => started.stop());
    return started;
  }

  /** Runs a shell command, asserts its exit status, and returns its output. */
  async function run(command: string, status = 0) {
    const started = start(command);
    assert.equal(await started.exited, status, started.output);
    return started.output;
  }

  for (const [path, text] of Object.entries(files)) {
    write(path, text);
  }
  return { dir, env, read, write, start, run };
}
