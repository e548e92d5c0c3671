// Model-based test of files. After random writes, flushes and deletes, every row must have its files, and the storage
// must contain no file that has been unreferenced for longer than the retention period of deleted rows. The test
// advances the server's clock in steps.
//
// Options: { list: 'test-long', singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { checkData, compact, flush } from '../lib/cold.js';
import { download, filesBelow, uploadOk, type Reference } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled, seeded, type Random } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';

type Column = 'a' | 'b';
type Row = Record<Column, string | null>;
const contents = Array.from({ length: 8 }, (_, i) => `content ${i} `.repeat(i + 1));

class Model {
  readonly rows = new Map<number, Row>();
  private readonly seen = new Map<string, Reference>();
  private last = 0;
  constructor(
    private readonly root: Client,
    private readonly random: Random,
    readonly name: string,
    private readonly dir: string,
  ) {}

  /** Runs one random statement and applies its effect to the model's rows. */
  async step(): Promise<void> {
    const { root, random, rows, name } = this;
    const ids = [...rows.keys()];
    const content = random.pick(contents);
    const column: Column = random.pick(['a', 'b']);
    const id = ids.length ? random.pick(ids) : ++this.last;
    const row = rows.get(id);
    const send = (sql: string, files: Record<string, string>) => uploadOk(root, sql, files);
    if (!row || random.chance(0.2)) {
      const other = row ? ++this.last : id;
      await send(`INSERT INTO ${name} VALUES (${other}, FILE('x'), FILE('y'), 0)`, { x: content, y: contents[0]! });
      rows.set(other, { a: content, b: contents[0]! });
      return;
    }
    const steps: (() => Promise<unknown>)[] = [
      async () => {
        await root.ok(`INSERT INTO ${name} SELECT ${++this.last}, b, a, 1 FROM ${name} WHERE id = ${id}`);
        rows.set(this.last, { a: row.b, b: row.a });
      },
      () => root.ok(`UPDATE ${name} SET n = n + 1 WHERE id = ${id}`),
      async () => {
        await root.ok(`UPDATE ${name} SET a = b, b = a WHERE id = ${id}`);
        [row.a, row.b] = [row.b, row.a];
      },
      async () => {
        await send(`UPDATE ${name} SET ${column} = FILE('x') WHERE id % 3 = ${id % 3}`, { x: content });
        ids.filter((other) => other % 3 === id % 3).forEach((other) => (rows.get(other)![column] = content));
      },
      async () => {
        await root.ok(`UPDATE ${name} SET ${column} = NULL WHERE id = ${id}`);
        row[column] = null;
      },
      async () => {
        await root.ok(`DELETE FROM ${name} WHERE id = ${id}`);
        rows.delete(id);
      },
      async () => {
        await root.ok(`DELETE FROM ${name} WHERE id IN (SELECT id FROM ${name} WHERE id % 5 = ${id % 5})`);
        ids.filter((other) => other % 5 === id % 5).forEach((other) => rows.delete(other));
      },
      async () => {
        await send(
          `INSERT INTO ${name} VALUES (${id}, FILE('x'), NULL, 5)
          ON CONFLICT (id) DO UPDATE SET ${column} = EXCLUDED.a`,
          { x: content },
        );
        row[column] = content;
      },
      () => root.all(`BEGIN; UPDATE ${name} SET a = NULL WHERE id = ${id}; DELETE FROM ${name} WHERE TRUE; ROLLBACK`),
      () => flush(root, name),
      () => compact(root, name),
      async () => {
        if (random.chance(0.1)) {
          await root.ok(`TRUNCATE TABLE ${name}`);
          rows.clear();
        }
      },
    ];
    await random.pick(steps)();
  }

  private async text({ sub, id }: Reference): Promise<string> {
    const reply = await download(this.root, this.root.url, this.name, { sub, at: id });
    return reply.status === 200 ? await reply.text() : `${reply.status}`;
  }

  /** Asserts that every previously seen file whose id is not in `named` returns 404. */
  async checkGone(named = new Set<string>()): Promise<void> {
    for (const ref of [...this.seen.values()].filter(({ id }) => !named.has(id))) {
      assert.equal(await this.text(ref), '404');
    }
  }

  /** Asserts that the rows and their files match the model, and that unreferenced files are unavailable. */
  async compare(): Promise<void> {
    const named = new Set<string>();
    const got = new Map<number, Row>();
    for (const [id, ...cells] of await this.root.rows(`SELECT id, a, b FROM ${this.name}`)) {
      const refs = cells.map((cell) => (cell === null ? null : (JSON.parse(cell as string) as Reference)));
      refs.forEach((ref) => ref && this.seen.set(ref.id, ref) && named.add(ref.id));
      const [a, b] = await Promise.all(refs.map((ref) => ref && this.text(ref)));
      got.set(Number(id), { a: a!, b: b! });
    }
    const sorted = (rows: Map<number, Row>) => [...rows].sort(([x], [y]) => x - y);
    assert.deepEqual(sorted(got), sorted(this.rows));
    await this.checkGone(named);
  }

  /** Asserts that the storage has one file for each distinct content. */
  checkStorage(dataDir: string): void {
    const wanted = new Set([...this.rows.values()].flatMap(({ a, b }) => [a, b]).filter((content) => content !== null));
    const stored = filesBelow(join(dataDir, 'storage', this.dir)).filter((path) => /^f\d/.test(path));
    assert.equal(stored.length, wanted.size, `${this.name}: ${stored}`);
  }
}

const skip = isSanitized && 'moving the clock needs LD_PRELOAD';
test('rows and their files match a model over many simulated hours', { skip }, async () => {
  const random = seeded('files and a model');
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env });
  const root = server.root();
  await root.ok('CREATE NAMESPACE f');
  const models: Model[] = [];
  for (const [name, type, dir] of [
    ['f.own', 'USER', 'user/root/f/own'],
    ['f.all', 'SHARED', 'shared/f/all'],
  ]) {
    await root.ok(`CREATE TABLE ${name} (id BIGINT PRIMARY KEY, a FILE, b FILE, n INT)
      WITH (TYPE = '${type}', DELETED_RETENTION_HOURS = 1)`);
    models.push(new Model(root, random, name!, dir!));
  }
  for (let round = 1; round <= scaled(3); round++) {
    for (let i = 0; i < 50; i++) {
      await random.pick(models).step();
    }
    await Promise.all(models.map((model) => model.compare()));
    await (random.chance(0.3) ? server.kill() : server.stop());
    assert.match(checkData(server.dataDir), /no problems found/);
    clock.set(2 * round);
    await server.start(); // startup removes files whose retention has expired
    await eventually(() => models.forEach((model) => model.checkStorage(server.dataDir)));
    await Promise.all(models.map((model) => model.compare()));
  }
  // After the restart, the server's first scan for unreferenced files finds the files of the dropped columns. Those
  // files are removed after the retention period.
  const [own] = models;
  await root.all('ALTER TABLE f.own DROP COLUMN a; ALTER TABLE f.own DROP COLUMN b');
  await server.restart();
  await eventually(() => own!.checkGone());
  await server.stop();
  clock.set(100);
  await server.start();
  own!.rows.clear();
  await eventually(() => own!.checkStorage(server.dataDir));
  await server.stop();
});
