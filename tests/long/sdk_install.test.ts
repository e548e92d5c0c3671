// Installs both SDKs as the manual describes, from their archives and from a Git URL, into empty directories outside the
// checkout, and runs the README's example there. It needs access to npm and PyPI.
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { before, type TestContext } from 'node:test';
import { promisify } from 'node:util';
import { blocks } from '../../sdk/test/lib/documents.js';
import { eventually } from '../it/lib/random.js';
import { makeTempDir, Server } from '../it/lib/server.js';
import { test } from '../it/lib/test.js';

const root = resolve(import.meta.dirname, '../..');
const options = { timeout: 900_000 };
const [archives, repository] = [makeTempDir(), makeTempDir()];
const run = async (cwd: string, command: string) => (await promisify(execFile)('sh', ['-c', command], { cwd })).stdout;

before(async () => {
  await run(root, `node_modules/.bin/tsx sdk/build.ts ${archives} && node sdk/python/wheel.mjs ${archives}`);
  // A new repository also has the changes that are not committed.
  const git = `git --git-dir=${repository}/.git --work-tree=. -c user.name=Ada -c user.email=ada@example.org`;
  await run(root, `git init -q ${repository} && ${git} add -A && ${git} commit -qm checkout`);
});

async function startServer(t: TestContext) {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().all(blocks('README.md', 'sql'));
  const readBodies = async () =>
    (await server.root().rows("EXECUTE AS USER 'alice' (SELECT body FROM chat.messages)")).flat();
  return { url: server.url, readBodies };
}

for (const [source, specifier] of [
  ['its archive', `${archives}/client.tgz`],
  ['a Git URL', `--allow-git=root git+file://${repository}`],
]) {
  test(`the README's example runs with the client from ${source}`, options, async (t) => {
    const { url, readBodies } = await startServer(t);
    const cwd = makeTempDir();
    await run(cwd, `npm init -y && npm install --no-audit --no-fund ${specifier}`);
    assert.equal(
      await run(cwd, 'ls node_modules node_modules/*'),
      'node_modules:\n@kalamdb\n\nnode_modules/@kalamdb:\nclient\n',
    );
    assert.ok(Number.parseInt(await run(cwd, 'du -sm node_modules'), 10) <= 5);

    writeFileSync(join(cwd, 'hello.mjs'), blocks('README.md', 'ts').replace('http://127.0.0.1:8080', url));
    const program = spawn(process.execPath, ['hello.mjs'], { cwd, stdio: ['ignore', 'pipe', 'inherit'] });
    t.after(() => void program.kill());
    let output = '';
    program.stdout.on('data', (text) => (output += text));
    await eventually(async () => assert.deepEqual(await readBodies(), ['Hello']));
    await eventually(() => assert.match(output, /body: 'Hello'/));
    assert.equal(program.exitCode, null);
    program.kill();

    // The types resolve, and a page gets no module of Node.
    const use = "import { createClient } from '@kalamdb/client'; createClient({ url: '' }).watch('t');";
    ['use.mts', 'use.cts'].forEach((file) => writeFileSync(join(cwd, file), use));
    const bin = join(root, 'node_modules/.bin');
    await run(cwd, `${bin}/tsc --strict --noEmit --module nodenext use.mts use.cts`);
    assert.doesNotMatch(
      await run(cwd, `${bin}/esbuild --bundle use.mts use.cts --outdir=out --entry-names=[hash] && cat out/*`),
      /undici/,
    );
  });
}

const PYTHON = `
import sys
from kalamdb import Kalam

db = Kalam(sys.argv[1], user="alice", password="SecureKey123!")
db.execute("INSERT INTO chat.messages (body) VALUES ($1)", "Hello")
print(db.sql("SELECT body FROM chat.messages"))
`;

for (const [source, specifier] of [
  ['its wheel', `${archives}/kalamdb-*.whl`],
  ['a Git URL', `'git+file://${repository}#subdirectory=sdk/python'`],
]) {
  test(`the Python SDK runs when it is installed from ${source}`, options, async (t) => {
    const { url, readBodies } = await startServer(t);
    const cwd = makeTempDir();
    await run(cwd, `python3 -m venv env && env/bin/pip install ${specifier}`);
    writeFileSync(join(cwd, 'hello.py'), PYTHON);
    assert.equal(await run(cwd, `env/bin/python hello.py ${url}`), "[{'body': 'Hello'}]\n");
    assert.deepEqual(await readBodies(), ['Hello']);
  });
}
