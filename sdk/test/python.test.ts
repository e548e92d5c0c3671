// Tests the Python SDK: runs its pytest suite and the examples of its pages. PYTEST_K selects tests of the suite,
// like pytest's option -k.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { Auth, createClient } from '@kalamdb/client';
import { startGroups, stopGroups } from '../../tests/it/lib/groups.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { blocks } from './lib/documents.js';
import { oldest, python, sources } from './lib/python.js';

const pages = ['docs/reference/python.md', 'docs/guides/python.md'];
const work = makeTempDir();
const buildWheel = () =>
  execFileSync(process.execPath, [join(sources, 'wheel.mjs'), makeTempDir()], { encoding: 'utf8' }).trim();

/** Writes the Python blocks of a page to a file, and returns its path. */
function extract(page: string): string {
  const file = join(work, `${page.replace(/\W/g, '_')}.py`);
  writeFileSync(file, blocks(page, 'python'));
  return file;
}

/** Creates the objects that the pytest suite expects, and returns its environment. */
async function prepare(server: Server) {
  await server.root().all("CREATE NAMESPACE app; CREATE TYPE app.mood AS ENUM ('sad', 'glad')");
  await server.createUser('backend', 'service');
  await server.createUser('carol', 'dba');
  await server.createUser('bob');
  return { KALAMDB_URL: server.url, ANN_TOKEN: (await server.createUser('ann')).token };
}

test('the pytest suite passes', async (t) => {
  const server = await Server.start({ config: { 'auth.allow_signup': true, 'auth.confirm_email': false } });
  const crasher = createServer(async (_, response) => {
    await server.kill();
    await server.start();
    response.end();
  }).listen(0, '127.0.0.1');
  t.after(() => crasher.close());
  t.after(() => server.stop());
  await once(crasher, 'listening');
  const env = { ...(await prepare(server)), CRASH_URL: `http://127.0.0.1:${(crasher.address() as AddressInfo).port}` };
  t.diagnostic(await python(['-m', 'pytest', '-k', process.env.PYTEST_K ?? ''], env));
});

test('the unit tests pass with the oldest supported Python', async (t) => {
  await using server = await Server.start();
  const files = ['connection', 'mappings', 'rows'].map((name) => `tests/test_${name}.py`);
  const output = await python(['-m', 'pytest', ...files], await prepare(server), oldest);
  const [, version] = /requires-python = ">=(.*)"/.exec(readFileSync(join(sources, 'pyproject.toml'), 'utf8'))!;
  assert.ok(output.includes(`Python ${version}.`), output);
  t.diagnostic(output);
});

test('the client works with a sharded cluster', { list: 'qualify' }, async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const [[zero]] = cluster.groups;
  const env = await prepare(zero);
  const shard = await zero.root().value("SELECT shard_id FROM system.users WHERE user_id = 'ann'");
  await zero.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  await python(['-m', 'pytest', 'tests/sharded.py'], env);
});

test('the TypeScript client passes the shared cases of live queries', async (t) => {
  const cases = JSON.parse(readFileSync(join(import.meta.dirname, 'lib/live_cases.json'), 'utf8'));
  const server = await Server.start();
  const client = createClient({ url: server.url, auth: Auth.jwt((await prepare(server)).ANN_TOKEN) });
  t.after(() => client.disconnect());
  t.after(() => server.stop());
  await server.root().all(cases.schema);
  const watches = (cases.queries as string[]).map((sql) => ({ sql, watch: client.watch(sql) }));
  for (const { watch } of watches) {
    watch.subscribe(() => {});
    await watch.ready();
  }
  const comparable = (rows: readonly object[]) =>
    rows.map((row) => Object.entries(row).filter(([name]) => !/^[$_]/.test(name)));
  for (const writes of cases.steps as string[][]) {
    await client.query(writes.join(';'));
    for (const { sql, watch } of watches) {
      const expected = comparable(await client.sql(sql));
      await eventually(() => assert.deepEqual(comparable(watch.getSnapshot().rows), expected));
    }
  }
});

test('the documented examples pass the type check', async () => {
  await python(['-m', 'mypy', ...pages.map(extract)]);
});

test('the wheel is reproducible', () => {
  assert.deepEqual(readFileSync(buildWheel()), readFileSync(buildWheel()));
});

test('the documented examples run with the installed wheel', async (t) => {
  const installed = join(work, 'site');
  await python([
    '-m',
    'pip',
    'install',
    '--no-index',
    '--no-deps',
    '--no-compile',
    '--target',
    installed,
    buildWheel(),
  ]);
  for (const page of pages) {
    const server = await Server.start();
    t.after(() => server.stop());
    await server.root().all(blocks(page, 'sql'));
    const expected = [...blocks(page, 'python').matchAll(/print\(.*\) {2}# (.*\n)/g)].map(([, line]) => line);
    assert.equal(await python([extract(page)], { KALAMDB_URL: server.url, PYTHONPATH: installed }), expected.join(''));
  }
});
