// A model of tables whose values are unique markers. It writes randomly while the time advances, compares queries with
// its own rows, and searches all files for the markers whose deadline has passed.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Clock } from './clock.js';
import { findLeader } from './cluster.js';
import { awaitJob, compact, flush, jobOf } from './cold.js';
import { armRunning } from './faults.js';
import { uploadOk } from './files.js';
import { through } from './groups.js';
import type { Client } from './http.js';
import type { Versions } from './object_versions.js';
import { eventually, type Random } from './random.js';
import { build, makeStorageDir, makeTempDir, type Server } from './server.js';
import { settle } from './settle.js';
import { newMarker, tracesOf } from './traces.js';

const DAY_MS = 86_400_000;
/** The time that a server gets to catch up after a stop. An external storage keeps replaced files for one of the days. */
const CATCH_UP_MS = 2 * DAY_MS;
/** An upload's name stays in the store until a regular scrub follows the deletion of the file from all nodes. */
const NAME_DELAY_MS = 5 * DAY_MS;
const USERS = ['ann', 'bob', 'cyd'];
const SMALL_IDS = 12;
/** A large commit writes these ids. The model has every thousandth of their rows, and counts the others. */
const LARGE = { first: 1000, last: 6999, sample: 1000 };
const CRASH_POINTS = [
  'purge.rewrite',
  'segment.commit',
  'compact.marks',
  'garbage.remove',
  'purge.scrub',
  'purge.finish',
];

/** The periods are in days. */
const TABLES = [
  { name: 'diary', type: 'USER', retention: 7, history: 3, purge: 7 },
  { name: 'notes', type: 'USER', retention: 1, history: 0, purge: 7 },
  { name: 'wiki', type: 'SHARED', retention: 2, history: 10, purge: 14 },
  { name: 'board', type: 'SHARED', retention: 7, history: 0, purge: 7 },
];
type Table = (typeof TABLES)[number];

interface Row {
  id: number;
  tag: string | null;
  label: string;
  body: string;
  /** The name and the content of the uploaded file. */
  scan: [string, string] | null;
}
interface Partition {
  table: Table;
  user: string;
  rows: Map<number, Row>;
  deleted: { row: Row; ms: number }[];
  past: { rows: Row[]; ms: number }[];
}

const SELECTED = `id, tag, label, body, scan::jsonb ->> 'name'`;
const SAMPLED = `(id < ${LARGE.first} OR id % ${LARGE.sample} = 0)`;
const markersOf = ({ tag, label, body, scan }: Row) => [...(tag ? [tag] : []), label, body, ...(scan ?? [])];
const sorted = (rows: unknown[][]) => rows.map((row) => JSON.stringify(row)).sort();
const asResult = (rows: Row[]) =>
  sorted(rows.map(({ id, tag, label, body, scan }) => [id, tag, label, body, scan && `${scan[0]}.txt`]));

export interface Deployment {
  clock: Clock;
  /** The nodes of each Raft group, or one server. They need the clock's environment and replaceable faults. */
  groups: Server[][];
  /** The directory of the storage `local`, if that is outside the data directories. */
  storageDir?: string;
  /** The bucket of the storage `cold`, which the tables then use. */
  bucket?: Versions;
  masterKey?: string;
}

export class ExpiryModel {
  readonly counts = { expired: 0, crashes: 0, largeCommits: 0 };
  private readonly partitions: Partition[] = TABLES.flatMap((table) =>
    (table.type === 'USER' ? USERS : ['root']).map((user) => ({ table, user, rows: new Map(), deleted: [], past: [] })),
  );
  /** The removed values, each with its deadline and a description. */
  private readonly removed = new Map<string, { deadlineMs: number; isName: boolean; origin: string }>();
  private readonly logins = new Map<string, Client>();
  private readonly nodes: Server[];
  private readonly backups = makeStorageDir();
  private readonly keyStore = makeTempDir();
  private leader!: Server;
  private offline?: Server;
  private caughtUpMs = 0;

  constructor(
    private readonly db: Deployment,
    private readonly random: Random,
  ) {
    this.nodes = db.groups.flat();
  }

  async createSchema(): Promise<void> {
    await this.findLeader();
    const root = this.client('root');
    for (const { name, type, retention, history, purge } of TABLES) {
      const options = [
        ...(retention === 7 ? [] : [`DELETED_RETENTION_HOURS = ${24 * retention}`]),
        ...(history === 0 ? [] : [`HISTORY = '${history} days'`]),
        ...(purge === 7 ? [] : [`PURGE_WITHIN = '${purge} days'`]),
        `STORAGE_ID = '${this.db.bucket ? 'cold' : 'local'}'`,
      ];
      await root.all(`CREATE ${type} TABLE ${name} (id INT PRIMARY KEY, tag TEXT UNIQUE, label TEXT, body TEXT, scan FILE)
        WITH (${options.join()}); CREATE INDEX ON ${name} (label); CREATE INDEX ON ${name} USING text (body)`);
    }
    for (const user of USERS) this.logins.set(user, await this.leader.createUser(user));
    if (this.db.masterKey) {
      await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${makeStorageDir()}'`);
      await this.backUp(); // All keys exist afterward.
      await this.leader.stop();
      cpSync(join(this.leader.dataDir, 'rocksdb'), this.keyStore, { recursive: true });
      await this.leader.start();
      await this.findLeader();
    }
  }

  private client(user: string): Client {
    return user === 'root' ? this.leader.root() : through(this.leader, this.logins.get(user)!);
  }

  /** Waits until the running nodes are idle, and chooses the one that receives the requests. */
  private async findLeader(): Promise<void> {
    await settle(this.nodes);
    this.leader = this.nodes.length > 1 ? await findLeader(this.db.groups[0]) : this.nodes[0];
  }

  // ---- writes ----

  /** Replaces or deletes a row of the model. */
  private apply(p: Partition, id: number, row?: Row): void {
    const [old, ms] = [p.rows.get(id), this.db.clock.now()];
    const { name, retention, history, purge } = p.table;
    for (const marker of old ? markersOf(old) : []) {
      if (!row || !markersOf(row).includes(marker)) {
        this.removed.set(marker, {
          deadlineMs: ms + (Math.max(retention, history) + purge) * DAY_MS,
          isName: marker === old!.scan?.[0],
          origin: `${row ? 'overwritten' : 'deleted'} at ${new Date(ms).toISOString()} in ${name} of ${p.user}: ${JSON.stringify(old)}`,
        });
      }
    }
    if (row) {
      p.rows.set(id, row);
    } else if (old) {
      p.rows.delete(id);
      p.deleted.push({ row: old, ms });
    }
  }

  private async writeRow(p: Partition): Promise<void> {
    const { random } = this;
    const [client, name, id] = [this.client(p.user), p.table.name, random.int(SMALL_IDS)];
    const old = p.rows.get(id);
    if (old && random.chance(0.4)) {
      const [column, value] = random.pick([['id', id] as const, ['tag', old.tag], ['label', old.label]]);
      await client.ok(`DELETE FROM ${name} WHERE ${column} = $1`, [value]);
      return this.apply(p, id);
    }

    const row = { ...old, id } as Row;
    const columns = (['tag', 'label', 'body'] as const).filter(() => !old || random.chance(0.5));
    for (const column of columns) row[column] = newMarker(random);
    const values = Object.fromEntries(columns.map((column, i) => [column, `$${i + 1}`]));
    const isUploaded = random.chance(0.3);
    if (isUploaded || !old || columns.length === 0) {
      row.scan = isUploaded ? [newMarker(random), newMarker(random)] : null;
      values.scan = isUploaded ? 'FILE("f")' : 'NULL';
    }
    const sql = old
      ? `UPDATE ${name} SET ${Object.entries(values).map((pair) => pair.join(' = '))} WHERE id = ${id}`
      : `INSERT INTO ${name} (id, ${Object.keys(values)}) VALUES (${id}, ${Object.values(values)})`;
    const params = columns.map((column) => row[column]);
    await (isUploaded
      ? uploadOk(client, sql, { f: new File([row.scan![1]], `${row.scan![0]}.txt`) }, params)
      : client.ok(sql, params));
    this.apply(p, id, row);
  }

  /** Inserts, overwrites or deletes so many rows that a single server commits them as table files. */
  async writeLarge(): Promise<void> {
    const [label, body] = [newMarker(this.random), newMarker(this.random)];
    const filled = this.partitions.find((p) => p.rows.has(LARGE.first));
    const p = filled ?? this.random.pick(this.partitions);
    const [client, name, deletes] = [this.client(p.user), p.table.name, filled && this.random.chance(0.5)];
    if (!filled) {
      const ids = `generate_series(${LARGE.first}, ${LARGE.last})`;
      await client.ok(`INSERT INTO ${name} (id, label, body) SELECT g, $1, $2 FROM ${ids} g`, [label, body]);
    } else if (deletes) {
      await client.ok(`DELETE FROM ${name} WHERE id >= ${LARGE.first}`);
    } else {
      await client.ok(`UPDATE ${name} SET label = $1, body = $2 WHERE id >= ${LARGE.first}`, [label, body]);
    }
    for (let id = LARGE.first; id <= LARGE.last; id += LARGE.sample) {
      this.apply(p, id, deletes ? undefined : { id, tag: null, label, body, scan: null });
    }
    this.counts.largeCommits++;
  }

  /** Writes rows, and sometimes archives or compacts a table. */
  async write(statements: number): Promise<void> {
    for (let i = 0; i < statements; i++) {
      const p = this.random.pick(this.partitions);
      await this.writeRow(p);
      if (this.random.chance(0.06)) {
        await (this.random.chance(0.9) ? flush : compact)(this.client('root'), `default.${p.table.name}`);
      }
    }
  }

  /** Moves a random user's shard to a random group. */
  async moveUser(): Promise<void> {
    const root = this.client('root');
    const sql = 'SELECT shard_id, group_id FROM system.users JOIN system.shards USING (shard_id) WHERE user_id = $1';
    const [[shard, group]] = await root.rows(sql, [this.random.pick(USERS)]);
    const target = (Number(group) + 1) % this.db.groups.length;
    await eventually(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${target}`));
    await eventually(async () => {
      const placement = `SELECT group_id, state FROM system.shards WHERE shard_id = ${shard}`;
      assert.deepEqual(await root.rows(placement), [[target, 'active']]);
    });
  }

  // ---- time and failures ----

  /** Advances the time by a day. If `mayCrash` is true, the nodes die at a random step of the background work. */
  async passDay(mayCrash: boolean): Promise<void> {
    const running = this.nodes.filter((node) => node.alive());
    await this.recordState();
    if (mayCrash) {
      await armRunning(running, [`${this.random.pick(CRASH_POINTS)}:1!`]);
    }

    // The additional minute keeps every comparison away from the end of a period.
    const advanced = this.db.clock.advance({ days: 1, minutes: 1 }, this.nodes);
    await (mayCrash ? advanced.catch((error) => assert.match(error.message, /a node has ended/)) : advanced);
    if (mayCrash) {
      await armRunning(running, []);
      const dead = running.filter((node) => !node.alive());
      this.counts.crashes += dead.length;
      await Promise.all(dead.map((node) => node.start()));
      await this.findLeader();
    }
  }

  private async recordState(): Promise<void> {
    await settle(this.nodes);
    const ms = this.db.clock.now() + 20_000; // A large commit has ids from the near future.
    for (const p of this.partitions) p.past = [...p.past.slice(-15), { rows: [...p.rows.values()], ms }];
  }

  /** Stops or kills the leader, and starts it again. */
  async restart(): Promise<void> {
    await (this.random.chance(0.5) ? this.leader.kill() : this.leader.stop());
    await this.leader.start();
    await this.findLeader();
  }

  /** Advances the time while all nodes are stopped. */
  async jump(days: number): Promise<void> {
    await this.recordState();
    await Promise.all(this.nodes.map((node) => (this.random.chance(0.5) ? node.kill() : node.stop())));
    await this.db.clock.advance({ days, minutes: 1 }, this.nodes);
    await Promise.all(this.nodes.map((node) => node.start()));
    this.offline = undefined;
    this.caughtUpMs = this.db.clock.now() + CATCH_UP_MS;
    await this.findLeader();
  }

  /** Kills a node of the cluster, or starts the one that was killed. */
  async toggleOffline(): Promise<void> {
    const node = this.offline ?? this.random.pick(this.nodes);
    await (this.offline ? node.start() : node.kill());
    this.offline = this.offline ? undefined : node;
    this.caughtUpMs = this.offline ? Infinity : this.db.clock.now() + CATCH_UP_MS;
    await this.findLeader();
  }

  // ---- checks ----

  /** Compares queries of some random partitions, or of all, with the model. */
  async checkQueries(count?: number): Promise<void> {
    const chosen = count ? Array.from({ length: count }, () => this.random.pick(this.partitions)) : this.partitions;
    for (const p of chosen) {
      const { name, retention, history } = p.table;
      const [client, now, live] = [this.client(p.user), this.db.clock.now(), [...p.rows.values()]];
      const select = (condition: string, end = '') =>
        `SELECT ${SELECTED} FROM ${name} WHERE ${SAMPLED} AND ${condition} ${end}`;
      const expect = async (rows: Row[], sql: string, params?: unknown[]) =>
        assert.deepEqual(sorted(await client.rows(sql, params)), asResult(rows), `${p.user}: ${sql} ${params ?? ''}`);

      await expect(live, select('TRUE'));
      const total = live.reduce((sum, { id }) => sum + (id < LARGE.first ? 1 : LARGE.sample), 0);
      assert.equal(await client.value(`SELECT count(*)::int FROM ${name}`), total);
      const retained = p.deleted.filter(({ ms }) => ms + retention * DAY_MS > now).map(({ row }) => row);
      await expect(retained, select('_deleted = TRUE'));

      const past = p.past.length > 0 ? this.random.pick(p.past) : undefined;
      if (past && history > 0) {
        const sql = select('TRUE', `AS OF TIMESTAMP '${new Date(past.ms).toISOString()}'`);
        if (past.ms + history * DAY_MS > now) {
          await expect(past.rows, sql);
        } else {
          assert.equal((await client.fail(sql)).sqlstate, '72000');
        }
      }

      for (const row of [live, past?.rows ?? []]
        .filter((rows) => rows.length > 0)
        .map((rows) => this.random.pick(rows))) {
        for (const [column, operator] of [
          ['tag', '='],
          ['label', '='],
          ['body', '@@'],
        ] as const) {
          const found = live.filter((other) => row[column] !== null && other[column] === row[column]);
          await expect(found, select(`${column} ${operator} $1`), [row[column]]);
        }
      }
    }
  }

  private async backUp(): Promise<string> {
    const [root, path] = [this.client('root'), join(this.backups, 'newest')];
    rmSync(path, { recursive: true, force: true });
    const job = await awaitJob(root, jobOf(await root.message(`BACKUP DATABASE TO '${path}'`))!);
    assert.equal(job.status, 'completed', JSON.stringify(job));
    return path;
  }

  /** Returns the markers that occur below a directory or in the bucket's versions, after any decryption. */
  private search(markers: string[], place: string | Versions): Record<string, string[]> {
    const scratch = makeTempDir();
    try {
      let dir = typeof place === 'string' ? place : scratch;
      for (const { key, id, content = '' } of typeof place === 'string' ? [] : place.below('')) {
        writeFileSync(join(dir, `${key.replaceAll('/', ' ')} ${id}`), content);
      }
      if (this.db.masterKey) {
        const plain = `${scratch}.plain`;
        const args = [this.db.masterKey, this.keyStore, dir, plain];
        execFileSync(join(build, 'tests/decrypt-files'), args, { stdio: 'pipe' });
        dir = plain;
      }
      return tracesOf(markers, dir);
    } finally {
      for (const dir of [scratch, `${scratch}.plain`]) rmSync(dir, { recursive: true, force: true });
    }
  }

  /** Returns the time by which a value must be gone, which an outage postpones. */
  private deadlineOf({ deadlineMs, isName }: { deadlineMs: number; isName: boolean }): number {
    return Math.max(deadlineMs, this.caughtUpMs + (isName ? NAME_DELAY_MS : 0));
  }

  /** Asserts that each copy of the database has all live values, and none whose deadline has passed. */
  async checkFiles(withBackup: boolean): Promise<void> {
    const now = this.db.clock.now();
    const overdue = [...this.removed].filter(([, value]) => this.deadlineOf(value) <= now);
    const live = this.partitions.flatMap((p) => [...p.rows.values()].flatMap(markersOf));
    const markers = [...live, ...overdue.map(([marker]) => marker)];
    const external = [this.db.storageDir ?? [], this.db.bucket ?? []].flat();
    const copies = this.db.groups[0]
      .map((_, i) => this.db.groups.map((group) => group[i]))
      .filter((nodes) => nodes.every((node) => node.alive()))
      .map((nodes) => [...nodes.map((node) => node.dataDir), ...external]);

    for (const places of withBackup ? [...copies, [await this.backUp()]] : copies) {
      // settle() waits neither for a follower's downloads, nor for RocksDB's own work.
      await eventually(() => {
        const traces: Record<string, string[]> = {};
        for (const place of places) {
          for (const [marker, files] of Object.entries(this.search(markers, place))) {
            (traces[marker] ??= []).push(`${typeof place === 'string' ? place : 'the bucket'}: ${files}`);
          }
        }
        const remaining = overdue
          .filter(([marker]) => traces[marker])
          .map(([marker, { origin }]) => `${marker} is in ${traces[marker]}, and was ${origin}`);
        assert.deepEqual(
          remaining.slice(0, 5),
          [],
          `${remaining.length} values remain at ${new Date(now).toISOString()}`,
        );
        assert.deepEqual(
          live.filter((marker) => !traces[marker]),
          [],
          `the search of ${places} misses live values`,
        );
      });
    }
    this.counts.expired = Math.max(this.counts.expired, overdue.length);
  }

  /** Returns true if a removed value has yet to reach its deadline. */
  awaitsDeadline(): boolean {
    return [...this.removed.values()].some((value) => this.deadlineOf(value) > this.db.clock.now());
  }
}
