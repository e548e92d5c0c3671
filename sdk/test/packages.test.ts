// Tests the packages as they are published. They are packed, installed into an empty project without a registry,
// and type-checked and run there.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { after, before } from 'node:test';
import { promisify } from 'node:util';
import { build } from 'esbuild';
import { PATIENCE_MS } from '../../tests/it/lib/random.js';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { buildPackages, type Package } from '../build.js';

const run = promisify(execFile);
const root = resolve(import.meta.dirname, '../..');

const program = (imports: string) => `${imports}
declare const process: { env: Record<string, string> };
async function main(): Promise<void> {
  const { URL: url, TOKEN: token } = process.env;
  const client = createClient({ url: url!, authProvider: async () => Auth.jwt(token!) });
  const seen = new Promise<string>((done) => {
    void client.live('SELECT id, body FROM sdk.notes', (rows) => rows.length > 1 && done(JSON.stringify(rows.length)))
      .then(() => client.query('INSERT INTO sdk.notes (body) VALUES ($1)', ['from here']));
  });
  await client.query('SELECT * FROM sdk.nowhere').catch((error: unknown) => {
    if (!(error instanceof KalamError) || error.sqlstate !== '42P01') throw error;
  });
  console.log('rows: ' + await seen);
  await client.disconnect();
}
void main();
`;

let server: Server;
let packages: Package[];
const project = makeTempDir();
const npm = async (...args: string[]) => (await run('npm', args, { cwd: project })).stdout.trim();

before(async () => {
  server = await Server.start();
  packages = await buildPackages(join(makeTempDir(), 'sdk'));
  await server.root().all(`CREATE NAMESPACE sdk;
    CREATE TABLE sdk.notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT);
    INSERT INTO sdk.notes (body) VALUES ('there before')`);
  writeFileSync(join(project, 'package.json'), '{"private": true}');
  const packed = await npm('pack', '--silent', ...packages.map((p) => p.path));
  const files = packed.split('\n').map((name) => `./${name}`);
  await npm('install', '--offline', '--legacy-peer-deps', '--ignore-scripts', '--no-audit', '--no-fund', ...files);
  // Link the peer dependencies, such as react, from the repository's pinned packages. Nothing else is installed.
  const peers = packages.flatMap((p) => Object.keys(p.peers)).flatMap((name) => [name, `@types/${name}`]);
  for (const name of new Set(peers)) {
    const [there, here] = [root, project].map((dir) => join(dir, 'node_modules', name));
    if (existsSync(there!) && !existsSync(here!)) {
      mkdirSync(dirname(here!), { recursive: true });
      symlinkSync(there!, here!);
    }
  }
});
after(() => server.stop());

// tests/clients/slow/copilotkit.test.ts checks the entry point whose peers the repository does not install.
const entries = () => packages.flatMap((p) => p.entries).filter((name) => name !== '@kalamdb/ai/copilotkit');

test('require returns the same module as import for each entry point', async () => {
  const code = `for (const name of ${JSON.stringify(entries())}) {
    const required = require(name);
    import(name).then((imported) => imported === required && Object.keys(required).length && console.log(name));
  }`;
  const { stdout, stderr } = await run(process.execPath, ['--input-type=commonjs', '-e', code], { cwd: project });
  assert.deepEqual([stdout.trim().split('\n').sort(), stderr], [entries().sort(), '']);
});

test('a package that is installed without client.tgz does not fetch the client from a registry', async () => {
  for (const name of ['kalam-link', '@kalamdb/consumer']) {
    const cwd = makeTempDir();
    writeFileSync(join(cwd, 'package.json'), '{"private": true}');
    const archive = readdirSync(project).find((file) => file.startsWith(name.replace('@', '').replace('/', '-')))!;
    const offline = ['--offline', '--cache', join(cwd, 'cache'), '--no-audit', '--no-fund'];
    await run('npm', ['install', ...offline, join(project, archive)], { cwd });
    assert.ok(existsSync(join(cwd, 'node_modules', name)));
    assert.ok(!existsSync(join(cwd, 'node_modules/@kalamdb/client')));
  }
});

test('kalam-link re-exports @kalamdb/client instead of copying it', async () => {
  const code = "if (require('kalam-link').KalamError !== require('@kalamdb/client').KalamError) throw 'a copy'";
  await run(process.execPath, ['--input-type=commonjs', '-e', code], { cwd: project });
});

test('the type declarations compile in a strict project', { list: 'test-long' }, async () => {
  writeFileSync(join(project, 'use.mts'), program("import { Auth, createClient, KalamError } from '@kalamdb/client';"));
  writeFileSync(join(project, 'use.cts'), program("import { Auth, createClient, KalamError } from 'kalam-link';"));
  const all = entries().map((name, i) => `import * as m${i} from '${name}'; void m${i};\n`);
  ['all.mts', 'all.cts'].forEach((file) => writeFileSync(join(project, file), all.join('')));
  const options = {
    strict: true,
    target: 'es2022',
    module: 'nodenext',
    lib: ['ES2023', 'DOM'],
    types: [],
    skipLibCheck: true,
  }; // Drizzle's declarations refer to packages that are not installed
  // The client's own declarations must also compile without skipLibCheck.
  for (const [files, skipLibCheck] of [
    [['use.mts', 'use.cts', 'all.mts', 'all.cts'], true],
    [['use.mts', 'use.cts'], false],
  ]) {
    const config = { compilerOptions: { ...options, skipLibCheck }, files };
    writeFileSync(join(project, 'tsconfig.json'), JSON.stringify(config));
    await run(join(root, 'node_modules/.bin/tsc'), [], { cwd: project }).catch((error: { stdout: string }) =>
      assert.fail(error.stdout),
    );
  }
});

test('an ES module that bundles the client connects', async () => {
  const code = `import { Auth, createClient } from '@kalamdb/client';
    const client = createClient({ url: '${server.url}', auth: Auth.jwt('${server.rootToken()}') });
    await client.connect();
    await client.disconnect();`;
  const outfile = join(makeTempDir(), 'bundle.mjs');
  await build({
    stdin: { contents: code, resolveDir: project },
    bundle: true,
    platform: 'node',
    format: 'esm',
    outfile,
  });
  assert.deepEqual(await run(process.execPath, [outfile], { timeout: PATIENCE_MS }), { stdout: '', stderr: '' });
});

for (const file of ['use.mjs', 'use.cjs']) {
  test(`${file} runs`, { list: 'test-long' }, async () => {
    const env = { URL: server.url, TOKEN: server.rootToken() };
    const { stdout, stderr } = await run(process.execPath, [file], { cwd: project, env, timeout: PATIENCE_MS });
    assert.match(stdout, /^rows: \d+\n$/);
    assert.equal(stderr, '');
  });
}
