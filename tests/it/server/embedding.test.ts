// Tests libkalamdb with the scenarios of tests/servers/embedding_host.c, and runs the commands of its guide.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, readdirSync, readlinkSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { PATIENCE_MS } from '../lib/random.js';
import { build, cleanEnv, isSanitized, makeTempDir } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';

const root = join(import.meta.dirname, '../../..');
const host = join(build, 'tests/embedding-host');
const library = join(build, 'lib/libkalamdb.so');

function run(program: string, args: string[], cwd = makeTempDir()): string {
  return execFileSync(program, args, {
    cwd,
    env: cleanEnv(cwd),
    encoding: 'utf8',
    stdio: 'pipe',
    timeout: PATIENCE_MS,
  });
}

for (const [scenario, title] of Object.entries({
  reopen: 'a process opens a database 20 times, and keeps its descriptors, signal handlers and limits',
  users: 'a call has the partition and the privileges of its user',
  errors: 'invalid arguments cause errors',
  fork: 'a forked child can exit, while the database is open and afterward',
  close: 'closing ends the calls of other threads, and keeps exactly the acknowledged writes',
})) {
  test(title, { list: longIf(scenario === 'reopen') }, () => assert.doesNotThrow(() => run(host, [scenario])));
}

test('the library exports only its interface', () => {
  const names = run('nm', ['--dynamic', '--defined-only', '--format=just-symbols', library]).trim().split('\n');
  assert.deepEqual(
    names,
    ['close', 'exec', 'free', 'open', 'serve', 'subscribe'].map((name) => `kalam_${name}`),
  );
});

function hasTcpSocket(pid: number): boolean {
  const sockets = readFileSync('/proc/net/tcp', 'utf8')
    .split('\n')
    .map((line) => line.trim().split(/\s+/)[9]);
  return readdirSync(`/proc/${pid}/fd`).some((fd) => {
    try {
      return sockets.includes(/^socket:\[(\d+)/.exec(readlinkSync(`/proc/${pid}/fd/${fd}`))?.[1] ?? 'none');
    } catch {
      return false; // the descriptor was closed meanwhile
    }
  });
}

test('a port opens only in kalam_serve, and its clients must log in', async (t) => {
  const cwd = makeTempDir();
  const child = spawn(host, ['serve'], { cwd, env: cleanEnv(cwd), stdio: ['pipe', 'pipe', 'inherit'] });
  t.after(() => child.kill());
  await once(child.stdout, 'data');
  assert.equal(hasTcpSocket(child.pid!), false);
  child.stdin.write('\n');
  const port = Number(String(await once(child.stdout, 'data')));
  assert.equal(hasTcpSocket(child.pid!), true);
  const select = (headers: object) =>
    fetch(`http://127.0.0.1:${port}/v1/api/sql`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', ...headers },
      body: JSON.stringify({ sql: 'SELECT body FROM notes' }),
    });
  assert.equal((await select({})).status, 401);
  assert.match(await (await select({ authorization: `Basic ${btoa('ann:Long-enough-1')}` })).text(), /\[\["mine"\]\]/);
  child.stdin.end();
  assert.deepEqual(await once(child, 'exit'), [0, null]);
});

const guide = readFileSync(join(root, 'docs/guides/in-process.md'), 'utf8');

// The guide's commands do not load a sanitizer's runtime.
if (!isSanitized) {
  test('the commands of the guide run the C and Python examples', () => {
    const cwd = makeTempDir();
    mkdirSync(join(cwd, 'build'));
    symlinkSync(build, join(cwd, 'build/release'));
    symlinkSync(join(root, 'examples'), join(cwd, 'examples'));
    const [c, python] = [...guide.matchAll(/^```sh\n(.*?)^```/gms)].map((m) => run('sh', ['-ec', m[1]!], cwd));
    assert.equal(JSON.parse(c!).rows[0].body, 'Hello');
    assert.match(python!, /'body': 'Hello'/);
  });
}
