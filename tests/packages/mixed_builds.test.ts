// Tests that two builds with different versions of RocksDB read each other's data, in both directions. The arguments
// are the paths of the two servers. `scripts/test-packages.sh mixed` runs this file with those of a release.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { assertSameData, makeLeader, startCluster, untilHealthy } from '../it/lib/cluster.js';
import { awaitJob, flush, jobOf } from '../it/lib/cold.js';
import { masterKey } from '../it/lib/encryption.js';
import { eventually } from '../it/lib/random.js';
import { type Config, makeStorageDir, Server } from '../it/lib/server.js';

const builds = process.argv.slice(2);
const rocksdbOf = (binary: string) =>
  /librocksdb\.so\.(\S+)/.exec(execFileSync('ldd', [binary], { encoding: 'utf8' }))![1];
assert.notEqual(rocksdbOf(builds[0]), rocksdbOf(builds[1]));

async function runJob(server: Server, sql: string): Promise<void> {
  const job = await awaitJob(server.root(), jobOf(await server.root().message(sql))!, 120_000);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

/** Returns the names of the store's files with this extension that hold more than a header. */
function storeFiles(server: Server, extension: string): string[] {
  const dir = join(server.dataDir, 'rocksdb');
  const size = (name: string) => statSync(join(dir, name), { throwIfNoEntry: false })?.size ?? 0;
  return readdirSync(dir).filter((name) => name.endsWith(extension) && size(name) > 8192);
}

/** Writes to a table, and remembers the rows that it must have. */
class Notes {
  private ids: number[] = [];
  private next = 1;

  static async create(server: Server): Promise<Notes> {
    await server.root().all(`
      CREATE TABLE notes (id INT PRIMARY KEY, room INT, body TEXT, padding TEXT) WITH (TYPE = 'SHARED');
      CREATE INDEX ON notes (room)`);
    const notes = new Notes();
    await notes.insert(server, 100);
    await flush(server.root(), 'default.notes');
    return notes;
  }

  async insert(server: Server, count: number, paddingBytes = 0): Promise<void> {
    const series = `generate_series(${this.next}, ${this.next + count - 1}) AS n`;
    const padding = randomBytes(paddingBytes / 2).toString('hex');
    await server.root().ok(`INSERT INTO notes SELECT n, n % 100, 'note ' || n, $1 FROM ${series}`, [padding]);
    for (let i = 0; i < count; i++) this.ids.push(this.next++);
  }

  /** Writes every kind of table file, and then changes that remain in the log. */
  async write(server: Server): Promise<void> {
    // Small commits fill the memtable, which RocksDB flushes.
    const before = storeFiles(server, '.sst');
    for (let i = 0; i < 8; i++) await this.insert(server, 64, 8192);
    await eventually(async () => assert.ok(storeFiles(server, '.sst').some((name) => !before.includes(name))));

    // A single server writes the table files of a large commit itself. Dropping a table deletes a range of keys.
    await this.insert(server, 21_000);
    await server.root().all(`CREATE TABLE dropped (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');
      INSERT INTO dropped VALUES (1); DROP TABLE dropped`);

    const room = this.ids[0] % 100;
    await server.root().ok(`DELETE FROM notes WHERE room = ${room}`);
    this.ids = this.ids.filter((id) => id % 100 !== room);
    await this.insert(server, 200);
  }

  /** Reads the rows by a scan, by the index, and by their keys, which uses the filters of the table files. */
  async verify(server: Server): Promise<void> {
    const expect = async (condition: string, ids: number[]) => {
      const sql = `SELECT count(*), sum(id) FROM notes WHERE ${condition} AND body = 'note ' || id`;
      const [row] = await server.root().rows(sql);
      assert.deepEqual(row.map(Number), [ids.length, ids.reduce((sum, id) => sum + id)], condition);
    };
    const inRoom = this.ids.filter((id) => id % 100 === 50);
    await expect('true', this.ids);
    await expect('room = 50', inRoom);
    for (const id of inRoom) await expect(`id = ${id}`, [id]);
  }
}

async function moveDirectory(from: string, to: string, config: Config): Promise<void> {
  const server = await Server.start({ binary: from, config });
  const notes = await Notes.create(server);
  for (const binary of [to, from]) {
    await notes.write(server);
    await server.kill();
    assert.notDeepEqual(storeFiles(server, '.log'), []);
    server.binary = binary;
    await server.start();
    await notes.verify(server);
  }

  // An erasure compacts table files, and writes a new MANIFEST.
  const ann = await server.createUser('ann');
  await server.root().ok("CREATE TABLE drafts (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  await ann.ok('INSERT INTO drafts VALUES (1)');
  await runJob(server, "DROP USER 'ann' IMMEDIATELY");
  server.binary = to;
  await server.restart();
  await notes.verify(server);
  await server.stop();
}

async function restoreBackup(from: string, to: string, config: Config): Promise<void> {
  const dir = makeStorageDir();
  const isEncrypted = 'encryption.master_key' in config;
  const source = await Server.start({ binary: from, config });
  const notes = await Notes.create(source);
  await notes.write(source);
  if (isEncrypted) await source.root().ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/keyring'`);
  await runJob(source, `BACKUP DATABASE TO '${dir}/backup'`);
  await source.stop();

  const target = await Server.start({ binary: to, config });
  await runJob(target, `RESTORE DATABASE FROM '${dir}/backup' ${isEncrypted ? `KEYRING '${dir}/keyring'` : ''}`);
  await notes.verify(target);
  await target.stop();
}

async function transferSnapshot(from: string, to: string, config: Config): Promise<void> {
  const nodes = await startCluster({
    config: { ...config, 'cluster.log_keep_bytes': 0, 'logging.level': 'info', 'storage.local_url': makeStorageDir() },
    each: (id) => ({ binary: id === 3 ? to : from }),
  });
  const [leader, follower, lagging] = nodes;
  await untilHealthy(nodes);
  await makeLeader(leader);
  const notes = await Notes.create(leader);
  await assertSameData(nodes);

  // Write until the other nodes have purged entries that the stopped one lacks.
  await lagging.kill();
  await notes.write(leader);
  const logIndex = async (node: Server, column: string) =>
    Number(await node.root().value(`SELECT ${column} FROM system.cluster_groups LIMIT 1`));
  const missed = await logIndex(leader, 'last_log_index');
  await eventually(async () => {
    await notes.insert(leader, 8, 8192);
    for (const node of [leader, follower]) assert.ok((await logIndex(node, 'purged')) > missed);
  });

  await lagging.start();
  await eventually(async () => assert.match(readFileSync(lagging.logFile, 'utf8'), /installed the snapshot/));
  await untilHealthy(nodes);
  await makeLeader(lagging);
  await notes.insert(lagging, 200);
  await notes.verify(lagging);

  // A node's own directory differs from a single server's, because it has atomic flushes and the Raft log.
  await follower.kill();
  follower.binary = to;
  await follower.start();
  await assertSameData(nodes);
  await Promise.all(nodes.map((node) => node.stop()));
}

const plain: Config = { 'storage.write_buffer_bytes': 4 << 20 };
const encrypted: Config = { ...plain, 'encryption.master_key': masterKey('a') };
for (const [from, to] of [builds, builds.toReversed()]) {
  for (const [name, config] of Object.entries({ plain, encrypted })) {
    describe(`${name} data, from RocksDB ${rocksdbOf(from)} to ${rocksdbOf(to)}`, { timeout: 600_000 }, () => {
      test('the directory of a killed server moves there and back', () => moveDirectory(from, to, config));
      test('a backup is restored', () => restoreBackup(from, to, config));
      test('a node of a mixed cluster installs a snapshot', () => transferSnapshot(from, to, config));
    });
  }
}
