// Opens the data directories and restores the backups that each release has written. See tests/fixtures/README.md.
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { serveBuckets } from '../../fixtures/bucket.js';
import * as fixture from '../../fixtures/fixture.js';
import { adjustableClock } from '../lib/clock.js';
import { flushAll } from '../lib/cold.js';
import { runJob } from '../lib/group_recovery.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, makeStorageDir, Server, serverBinary } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';

/** The contents that no fixture has, with the reasons. */
const ABSENT: Record<string, string> = {
  'record DIGEST': 'it is never stored',
  'record TASK_STATE': 'it exists only within one statement, or during the recovery of a group',
  'due FILE_COLUMNS': 'it is due as soon as it is written',
  'storage gcs': 'it has the same record and files as s3',
  'storage azure': 'it has the same record and files as s3',
  'job backup': 'it would write to the absolute path in its record, outside the directories of the test',
  'job restore': 'it would read from the absolute path in its record, outside the directories of the test',
  'job verify_backup': 'it would read from the absolute path in its record, outside the directories of the test',
  'job backup_cleanup': 'it has no state except the name of its schedule',
  'job adoption': 'it has no state except the id of its origin',
  'job scrub': 'it has no state',
  'job expire': 'its state is in the due list and the record SCRUB',
};

const clock = adjustableClock();
const fixtures = readdirSync(fixture.FIXTURES, { recursive: true, encoding: 'utf8' })
  .filter((path) => path.endsWith('.tar.gz'))
  .sort()
  .map((path) => {
    const dir = makeStorageDir();
    execFileSync('tar', ['-xzf', join(fixture.FIXTURES, path), '-C', dir, '--no-same-owner']);
    return { path, dir, expected: JSON.parse(readFileSync(join(dir, 'expected.json'), 'utf8')) as fixture.Expected };
  });
const newest = Math.max(...fixtures.map(({ expected }) => expected.format));

async function assertProbes(server: Server, { passwords }: fixture.Expected, probes: fixture.Probe[]): Promise<void> {
  const clients = await fixture.logIn(server, passwords);
  for (const probe of probes) {
    await fixture.assertProbe(clients, probe);
  }
}

/** Runs --check for each node, which reads the node's server.toml if it has been started. */
function assertConsistent(dir: string, { groups, config }: fixture.Expected): void {
  const key = config['encryption.master_key'];
  for (let group = 0; group < Math.max(groups, 1); group++) {
    const cwd = fixture.nodeDir(dir, group);
    const env = cleanEnv(cwd, { ...clock.env, ...(key && { KALAMDB_MASTER_KEY: String(key) }) });
    const { stdout, stderr } = spawnSync(serverBinary, ['--check', '--data', 'data'], { cwd, env, encoding: 'utf8' });
    assert.match(stdout + stderr, /no problems/);
  }
}

/** Returns the names and modification times of the graph files of vector indexes. */
function graphFiles(dir: string): string[] {
  const graphs = join(fixture.nodeDir(dir, 0), 'data/vectors');
  return (existsSync(graphs) ? readdirSync(graphs) : []).map(
    (name) => `${name} ${statSync(join(graphs, name)).mtimeMs}`,
  );
}

const killAfter = (t: TestContext, nodes: Server[]) =>
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.kill())));

/** Returns the stored name of each type of job. A definition has either the name or a macro that expands to it. */
function jobTypes(): string[][] {
  const args = ['-rl', '--include=*.c', '^const struct kl__job_kind ', 'src'];
  const files = execFileSync('grep', args, { cwd: join(fixture.FIXTURES, '../..'), encoding: 'utf8' });
  return files
    .trim()
    .split('\n')
    .flatMap((file) =>
      fixture
        .scanSource(file, /^const struct kl__job_kind \w+ = \{\s*(?:\.name = )?("?)(\w+)/gm)
        .flatMap(([quote, name]) =>
          quote ? [[name]] : fixture.scanSource(file, new RegExp(`^#define ${name} "(\\w+)"`, 'gm')),
        ),
    );
}

test('the released fixtures are unchanged', () => {
  assert.ok(fixture.released().length > 0);
  for (const { path, sha256 } of fixture.released()) {
    const content = readFileSync(join(fixture.FIXTURES, path));
    assert.equal(createHash('sha256').update(content).digest('hex'), sha256, path);
  }
});

test('the fixtures have every kind of stored data', () => {
  const required = Object.entries({
    object: fixture.scanSource('src/system/pg_catalog/objects.def', /^[A-Z]+\((\w+)/gm),
    record: fixture.recordKinds(),
    due: fixture.dueKinds(),
    job: jobTypes(),
    section: fixture.scanSource('src/catalog/records/table.c', /^ +SECTION_(?!END)(\w+) = \d/gm),
    storage: fixture.scanSource('src/catalog/storage.c', /(?<=known\[\] = \{[^}]*)"(\w+)"/g),
    type: fixture.scanSource('api/types.def', /^KL_COLUMN_TYPE\((\w+)/gm),
    table: fixture.scanSource('src/catalog/catalog.h', /^ +KL_TABLE_(\w+) = \d/gm),
    index: fixture.scanSource('src/catalog/catalog.h', /^ +KL_INDEX_(?!BUILDING|READY)(\w+) = \d/gm),
  }).flatMap(([kind, matches]) => {
    assert.ok(matches.length >= 4, `too few kinds of ${kind} were found`);
    return matches.map(([name]) => `${kind} ${name}`);
  });
  const contents = new Set(fixtures.flatMap(({ expected }) => expected.contents));
  assert.deepEqual(required.filter((name) => !contents.has(name)).sort(), Object.keys(ABSENT).sort());
});

for (const { path, dir, expected } of fixtures.filter(({ expected }) => expected.backup)) {
  // A backup of several groups consists of ordinary backups, so `make test` omits it.
  const list = expected.groups > 0 ? 'qualify' : undefined;
  test(`the backup of ${path} is restored with its log`, { list }, async (t: TestContext) => {
    fixture.setTime(clock, expected.time);
    const server = await Server.start({ dir: makeStorageDir(), config: expected.config, env: clock.env });
    killAfter(t, [server]);
    assert.equal(Number(readFileSync(join(server.dataDir, 'format'), 'utf8')), newest, 'a new format needs fixtures');
    const keyring = expected.config['encryption.master_key'] ? `KEYRING '${dir}/keyring'` : '';
    const job = await runJob(server.root(), `RESTORE DATABASE FROM '${dir}/${expected.backup}' TO LATEST ${keyring}`);
    assert.equal(job.status, 'completed', JSON.stringify(job));
    assert.doesNotMatch(String(job.message), /decrypt/);
    const { database } = JSON.parse(readFileSync(join(dir, expected.backup!, 'backup.json'), 'utf8'));
    const origins = "SELECT subject FROM system.problems WHERE problem = 'inherited_locations'";
    assert.deepEqual(await server.root().rows(origins), [[database]]);
    await assertProbes(server, expected, [...expected.reads, ...expected.writes]);
    await server.stop();
  });

  test(`the data directory of ${path} is consistent, has its contents, and accepts writes`, async (t) => {
    fixture.setTime(clock, expected.time);
    // The store of a killed cluster node lags behind its files until the node has replayed its Raft log.
    if (expected.groups === 0) {
      assertConsistent(dir, expected);
    }
    const graphs = graphFiles(dir);
    assert.notDeepEqual(graphs, []);
    const nodes = await fixture.startNodes(dir, expected, { env: clock.env });
    killAfter(t, nodes);
    if (expected.groups > 0) {
      await eventually(() => nodes[0].root().ok('CLUSTER UPGRADE')); // some requests change the schema
    }
    await assertProbes(nodes[0], expected, [...expected.localReads, ...expected.reads, ...expected.writes]);

    // The new segments must fit with the old ones.
    await flushAll(nodes[0].root(), ['f.types', 'f.docs']);
    await Promise.all(nodes.map((node) => node.stop()));
    assertConsistent(dir, expected);

    // The server would have replaced a graph that it could not find or load.
    assert.deepEqual(graphFiles(dir), graphs);
  });
}

for (const { path, dir, expected } of fixtures.filter(({ expected }) => expected.bucketStorage)) {
  test(`the files of ${path} are read from their bucket with the stored credentials`, async (t) => {
    fixture.setTime(clock, expected.time);
    const nodes = await fixture.startNodes(dir, expected, { env: clock.env });
    killAfter(t, nodes);
    const config = await serveBuckets(join(dir, 'buckets'));
    await nodes[0].root().ok(`ALTER STORAGE ${expected.bucketStorage} SET CONFIG '${config}'`);
    await assertProbes(nodes[0], expected, expected.reads);
  });
}

for (const { path, dir, expected } of fixtures.filter(
  ({ expected }) => !expected.backup && expected.writes.length > 0,
)) {
  test(`the requests of ${path} have their recorded results`, async (t) => {
    fixture.setTime(clock, expected.time);
    const nodes = await fixture.startNodes(dir, expected, { env: clock.env });
    killAfter(t, nodes);
    await assertProbes(nodes[0], expected, expected.writes);
    await nodes[0].stop();
    assertConsistent(dir, expected);
  });
}

for (const { path, dir, expected } of fixtures.filter(({ expected }) => expected.awaited)) {
  const isVariation = /\/(compact|erase_user|export|flush|kafka|rotate_keys|shorten_history)\./.test(path);
  const list = expected.groups > 0 ? 'qualify' : longIf(isVariation);
  test(`the interrupted job of ${path} is resumed`, { list }, async (t: TestContext) => {
    fixture.setTime(clock, expected.time);
    const nodes = await fixture.startNodes(dir, expected, { env: clock.env });
    killAfter(t, nodes);
    await eventually(() => assertProbes(nodes[0], expected, expected.awaited!));
    await Promise.all(nodes.map((node) => node.stop()));
    assertConsistent(dir, expected);
  });
}
