// Injects errors and crashes while jobs move rows. Afterward, every acknowledged row must exist exactly once, the data
// directory must be consistent, no file may be orphaned, and the job must complete.
//
// The seed selects a few fault points (see src/base/fault.h). With KL_IT_SCALE=10 or more, the test injects a fault at
// every hit of every point.
import assert from 'node:assert/strict';
import { cpSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { compact, flush, jobOf, objectsIn, checkData } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { backOff, eventually, scale, scaled, seeded } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';

// Fault points that both flushes and compactions reach.
const sharedPoints = [
  'store.commit',
  'store.committed',
  'cold.sync',
  'segment.announce',
  'segment.put',
  'blob.fs.write',
  'blob.fs.sync',
  'segment.commit',
  'segment.manifest',
];
// The statements that start each kind of job, and the fault points that the job reaches.
const workloads: { name: string; statements: string[]; points: string[] }[] = [
  {
    name: 'flush',
    statements: ['STORAGE FLUSH TABLE f.t', 'STORAGE FLUSH TABLE f.own'],
    points: [...sharedPoints, 'flush.begin', 'flush.copies'],
  },
  {
    name: 'compaction',
    statements: ['STORAGE COMPACT TABLE f.t', 'STORAGE COMPACT TABLE f.gone'],
    points: [...sharedPoints, 'segment.read', 'compact.marks', 'compact.empty', 'garbage.remove', 'garbage.forget'],
  },
  {
    name: 'backup',
    statements: ["BACKUP DATABASE f TO 'backups/new'"],
    points: ['store.commit', 'backup.write', 'backup.sync', 'backup.list'],
  },
  {
    name: 'restore',
    statements: ["RESTORE DATABASE copy FROM 'backups/copy'"],
    points: ['store.commit', 'store.committed', 'blob.fs.write', 'blob.fs.sync'],
  },
  {
    name: 'erasure',
    statements: ["DROP USER 'ann'"],
    points: ['store.commit', 'store.committed', 'garbage.remove', 'garbage.forget'],
  },
];
const maxHits = 100;

type Rows = Map<number, string | undefined>;
// The expected contents of the table. If a write was not acknowledged, either the old or the new value is valid.
class Model {
  readonly acknowledged: Rows = new Map();
  readonly uncertain: Rows = new Map();
  async write(root: Client, id: number, value: string | undefined, sql: string): Promise<void> {
    const reply = await root.sql(sql).catch(() => undefined);
    (reply?.status === 'success' ? this.acknowledged : this.uncertain).set(id, value);
  }
  check(rows: unknown[][]): void {
    const actual = new Map(rows.map(([id, v]) => [Number(id), String(v)]));
    assert.equal(actual.size, rows.length, 'a row is duplicated');
    for (const id of new Set([...actual.keys(), ...this.acknowledged.keys()])) {
      const allowed = [this.acknowledged.get(id), ...(this.uncertain.has(id) ? [this.uncertain.get(id)] : [])];
      assert.ok(allowed.includes(actual.get(id)), `row ${id} is ${actual.get(id)}, not ${allowed.join(' or ')}`);
    }
  }
}

// Waits until the job has finished or is waiting for a retry.
async function settled(root: Client, id: string): Promise<void> {
  for (;;) {
    // if the server has crashed, the query throws and ends the loop
    const [job] = await root.objects(`SELECT status, finished_at FROM system.jobs WHERE job_id = '${id}'`);
    if (!job || job.finished_at || job.status === 'retrying') {
      return;
    }
    await backOff();
  }
}

const storedFiles = (dir: string) =>
  objectsIn(join(dir, 'storage'))
    .filter((f) => f !== 'manifest.json')
    .sort();

describe('fault injection', { concurrency: 2 }, () => {
  const start = new Map<number, string>();
  const config = { 'flush.check_interval_seconds': 1, 'user_management.deletion_grace_period_days': 0 };
  let templateDir: string;
  before(async () => {
    const server = await Server.start({ config });
    const root = server.root();
    const ann = await server.createUser('ann');
    await root.all(`CREATE NAMESPACE f; CREATE NAMESPACE copy; CREATE TABLE copy.t (id INT PRIMARY KEY, v TEXT)
      WITH (TYPE = 'SHARED');
      CREATE TABLE f.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED'); CREATE INDEX t_v ON f.t (v);
      CREATE TABLE f.gone (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); CREATE TABLE f.own (id INT PRIMARY KEY)
      WITH (TYPE = 'USER')`);
    await root.all("INSERT INTO f.gone VALUES (1), (2); INSERT INTO copy.t VALUES (1, 'a'), (2, 'b')");
    await flush(root, 'copy.t');
    await root.all("BACKUP DATABASE copy TO 'backups/copy'; DROP NAMESPACE copy CASCADE");
    for (let i = 0; i < 4; i++) {
      await root.ok(`INSERT INTO f.t SELECT i, 'v' || i FROM generate_series(${i * 100}, ${i * 100 + 99}) AS g(i)`);
      await ann.ok(`INSERT INTO f.own VALUES (${i})`);
      if (i < 3) {
        await flush(root, 'f.t');
        await flush(root, 'f.own');
      }
    }
    await flush(root, 'f.gone');
    await root.all(
      "DELETE FROM f.gone WHERE id > 0; UPDATE f.t SET v = 'changed' WHERE id = 50; DELETE FROM f.t WHERE id = 51",
    );
    (await root.rows('SELECT id, v FROM f.t')).forEach(([id, v]) => start.set(Number(id), String(v)));
    await eventually(async () =>
      assert.equal(await root.value('SELECT count(*) FROM system.jobs WHERE finished_at IS NULL'), '0'),
    );
    await server.stop();
    templateDir = server.dir;
  });

  // Runs a workload with a fault, then checks recovery. Returns false if the fault point was not hit often enough to
  // fire.
  async function runWithFault(work: (typeof workloads)[number], fault: string): Promise<boolean> {
    const dir = makeTempDir();
    cpSync(templateDir, dir, { recursive: true });
    rmSync(join(dir, 'server.log'));
    const model = new Model();
    start.forEach((v, id) => model.acknowledged.set(id, v));
    const faulty = await Server.start({ dir, config, env: { KALAMDB_FAULT: fault } }).catch(() => undefined);
    if (faulty) {
      const root = faulty.root();
      const jobs = async () => {
        for (const statement of work.statements) {
          const id = jobOf((await root.sql(statement)).results[0]?.message ?? '');
          await (id && settled(root, id));
        }
      };
      const writes = async () => {
        for (const i of [1, 2, 3]) {
          await model.write(root, 1000 + i, 'new', `INSERT INTO f.t VALUES (${1000 + i}, 'new')`);
          await model.write(root, 100 * i, 'updated', `UPDATE f.t SET v = 'updated' WHERE id = ${100 * i}`);
          await model.write(root, 100 * i + 1, undefined, `DELETE FROM f.t WHERE id = ${100 * i + 1}`);
        }
      };
      await Promise.all([jobs().catch(() => undefined), writes()]);
      await faulty.kill();
    }
    const fired = readFileSync(join(dir, 'server.log'), 'utf8').includes('fault point ');
    if (fired) {
      await assertRecovers(work, dir, model);
    }
    rmSync(dir, { recursive: true });
    return fired;
  }

  async function assertRecovers(work: (typeof workloads)[number], dir: string, model: Model): Promise<void> {
    assert.match(checkData(join(dir, 'data')), /: no problems found$/);
    const server = await Server.start({ dir, config });
    const root = server.root();
    model.check(await root.rows('SELECT id, v FROM f.t'));
    const idle = () =>
      eventually(async () =>
        assert.deepEqual(
          await root.rows('SELECT job_type, status, message FROM system.jobs WHERE finished_at IS NULL'),
          [],
        ),
      );
    await idle();
    for (const statement of work.statements) {
      await root.sql(statement);
    }
    await idle();
    await flush(root, 'f.t');
    await compact(root, 'f.t');
    model.check(await root.rows('SELECT id, v FROM f.t'));
    await eventually(async () => {
      const named = JSON.stringify(await root.rows('SHOW MANIFEST')).match(/batch-[\w-]+\.parquet/g) ?? [];
      assert.deepEqual(storedFiles(join(dir, 'data')), [...new Set(named)].sort());
    });
    await server.stop();
  }

  const random = seeded('faults');
  const every = scale >= 10;
  const cases = workloads.flatMap((work) =>
    work.points.flatMap((point) => ['', '!'].map((mark) => ({ work, point, mark, order: random.next() }))),
  );
  const chosen = every ? cases : cases.sort((a, b) => a.order - b.order).slice(0, scaled(12));
  for (const [index, { work, point, mark }] of chosen.entries()) {
    const hits = every ? Array.from({ length: maxHits }, (_, i) => i + 1) : [random.range(1, 3)];
    const list = longIf(index >= 3);
    test(`${work.name} recovers from ${mark ? 'a crash' : 'an error'} at ${point}`, { list }, async () => {
      for (const hit of hits) {
        const fault = `${point}:${hit}${mark}`;
        if (!(await runWithFault(work, fault).catch((e: Error) => assert.fail(`${fault}: ${e.message}`)))) {
          break;
        }
      }
    });
  }

  test('a read error fails the query instead of returning wrong rows', { list: 'test-long' }, async () => {
    // The first query runs in the native executor, and the second in DuckDB.
    const queries = ['SELECT id, v FROM f.t', 'SELECT id, max(v) FROM f.t GROUP BY id'];
    const expected = new Model();
    start.forEach((v, id) => expected.acknowledged.set(id, v));
    for (let hit = 1, fired = true; fired; hit += every ? 1 : random.range(1, 4)) {
      const dir = makeTempDir();
      cpSync(templateDir, dir, { recursive: true });
      rmSync(join(dir, 'server.log'));
      const env = { KALAMDB_FAULT: `store.iterate:${hit}` };
      const server = await Server.start({ dir, env }).catch(() => undefined);
      for (const sql of server ? queries : []) {
        const { status, results } = await server!.root().sql(sql);
        if (status === 'success') {
          expected.check(results[0]!.rows!);
        }
      }
      await server?.kill();
      fired = readFileSync(join(dir, 'server.log'), 'utf8').includes('fault point ');
      rmSync(dir, { recursive: true });
    }
  });
  after(() => rmSync(templateDir, { recursive: true, force: true }));
});
