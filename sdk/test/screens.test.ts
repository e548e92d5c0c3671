// Compares what watches show, in order, with a new SELECT, for random queries. Between the comparisons, there are writes,
// membership changes, migrations, lost connections and offline writes.
//
// KL_IT_SCALE=25 makes 100,000 comparisons through the TypeScript SDK and 5,000 through the Python SDK. KL_IT_ALL reports
// every query that differs, instead of the first.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { eventually, quick, type Random, scaled, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { Chaos } from './lib/chaos.js';
import { type Cells, openPython, openTypeScript, type Screens, type TypeScriptScreens } from './lib/screens/clients.js';
import { type Query, randomQuery } from './lib/screens/queries.js';
import { World } from './lib/screens/world.js';

const STEPS_PER_ROUND = 20;

/** Returns true unless `*` or an incremental query has added the column. */
const isSelected = ({ sql }: Query, name: string) => !['_seq', '_deleted'].includes(name) || sql.includes(`AS ${name}`);

/** Returns a row as text. A watch numbers repeated names, and may have an additional `_seq`. */
function describe(query: Query, shown: Cells, selected: Cells = shown): string {
  const names = selected.map(([name]) => name).filter((name) => isSelected(query, name));
  const isRepeated = new Set(names).size < names.length;
  const cells = shown.filter(([name]) => isSelected(query, name));
  return JSON.stringify(isRepeated ? cells.map(([, value]) => value) : cells);
}

class Run {
  comparisons = 0;
  /** The queries whose watches have differed, and are no longer compared. */
  readonly failed = new Set<string>();
  private readonly world: World;
  private queries: Query[] = [];

  constructor(
    private readonly random: Random,
    private readonly server: Server,
    private readonly network: Chaos,
    private readonly screens: Screens | TypeScriptScreens,
    private readonly countTies: (sql: string) => Promise<number[]>,
  ) {
    this.world = new World(random);
  }

  private async execute(...statements: string[]): Promise<void> {
    for (const sql of statements) {
      await this.server.root().all(sql);
    }
  }

  /** Asserts that a watch equals a SELECT, apart from the order within each group of ties. */
  private async compare(query: Query): Promise<void> {
    const { shown, selected } = await this.screens.read(query.sql);
    const [actual, expected] = [shown, selected].map((rows) => rows.map((row) => describe(query, row, selected[0])));
    let start = 0;
    for (const size of query.ties ? await this.countTies(query.ties) : []) {
      for (const rows of [actual, expected]) {
        rows.splice(start, size, ...rows.slice(start, start + size).sort());
      }
      start += size;
    }
    assert.deepEqual(actual, expected);
  }

  private async compareAll(event: string): Promise<void> {
    await this.screens.sync();
    for (const query of this.queries.filter(({ sql }) => !this.failed.has(sql))) {
      this.comparisons++;
      const { patienceMs } = this.screens;
      const comparing = patienceMs > 0 ? eventually(() => this.compare(query), patienceMs) : this.compare(query);
      await comparing.catch((error) => this.report(query, event, error));
    }
  }

  private report({ sql }: Query, event: string, error: Error): void {
    const text = `${sql}\nafter ${event}\n${error.message}`;
    assert.ok(process.env.KL_IT_ALL, text);
    console.log(`${text}\n`);
    this.failed.add(sql);
  }

  /** Returns the statements of one random event. */
  private event(): string[] {
    const { random, world } = this;
    const write = () => world.write();
    const kinds = [write, write, write, write, write, () => world.membership(), () => world.membership()];
    const statements = Array.from({ length: random.pick([1, 1, 2, 6]) }, () => random.pick(kinds)());
    return random.chance(0.1) ? [...statements, world.migration(), write()] : statements;
  }

  /** Writes through a watch while offline. Each pending row must be where it will be, and nowhere else. */
  private async writeOffline(screens: TypeScriptScreens, { sql }: Query): Promise<void> {
    const { random } = this;
    const watch = screens.watch(sql);
    const keysOf = (text: string) =>
      screens
        .watch(text)
        .getSnapshot()
        .rows.map(({ $key }) => $key);
    const countPending = () => watch.getSnapshot().rows.filter(({ $pending }) => $pending).length;
    this.network.stop();

    const values = () => ({ body: random.pick(['a', 'c', null]), ...(random.chance(0.5) && { pinned: true }) });
    const [edited, removed] = watch.getSnapshot().rows.filter(() => random.chance(0.3));
    const inserts = Array.from({ length: random.range(1, 3) }, () => watch.insert({ room: 1, ...values() }));
    const changes = [
      edited && watch.update(edited, { body: `edit ${this.comparisons}` }),
      removed && watch.remove(removed),
    ];
    const isDisplayed = eventually(() => {
      assert.equal(countPending(), inserts.length + (edited ? 1 : 0));
      assert.ok(!keysOf(sql).includes(removed?.$key));
      return new Map(this.queries.map((query) => [query.sql, keysOf(query.sql)]));
    });
    const pending = await isDisplayed.finally(() => this.network.open());

    const inserted = (await Promise.all(inserts)).map(({ $key }) => $key);
    await Promise.all(changes);
    await screens.sync();
    assert.equal(countPending(), 0);
    assert.deepEqual(keysOf(sql), pending.get(sql), `the pending rows have moved in ${sql}`);
    for (const [other, keys] of pending) {
      const phantoms = keys.filter((key) => inserted.includes(key) && !keysOf(other).includes(key));
      assert.ok(phantoms.length === 0 || /LIMIT/.test(other), `a pending row did not belong to ${other}`);
    }
  }

  /** Creates new tables and watches, and compares them after each of a number of events. */
  async round(nQueries: number, accepts: (query: Query) => Promise<boolean>): Promise<void> {
    const { random, screens } = this;
    await screens.open([]);
    await this.execute(...this.world.reset());
    const queries = new Map<string, Query>();
    while (queries.size < nQueries) {
      const query = randomQuery(random);
      if (await accepts(query)) {
        queries.set(query.sql, query);
      }
    }
    this.queries = [...queries.values()];
    await screens.open([...queries.keys()]);

    for (let step = 0; step < STEPS_PER_ROUND; step++) {
      const [statements, kind] = [step > 0 ? this.event() : [], step > 0 ? random.int(10) : -1];
      const writable = this.queries.filter(({ sql, isWritable }) => isWritable && !this.failed.has(sql));
      if (kind === 0 && 'watch' in screens && writable.length > 0) {
        const query = random.pick(writable);
        await this.writeOffline(screens, query).catch((error) => this.report(query, 'offline writes', error));
      }
      const isDisconnected = kind === 1 || kind === 2;
      if (isDisconnected) {
        this.network.stop();
      }
      await this.execute(...statements);
      if (isDisconnected) {
        await this.network.open();
      }
      await this.compareAll(`${isDisconnected ? 'a reconnection and ' : ''}${statements.join(';\n')}`);
    }
  }
}

interface Size {
  rounds: number;
  queries: number;
  /** False if the SDK's SELECT rejects a result with repeated column names. */
  repeatsNames: boolean;
}

async function generate(
  t: TestContext,
  random: Random,
  open: (url: string, token: string) => Screens | Promise<Screens>,
  { rounds, queries, repeatsNames }: Size,
): Promise<void> {
  const server = await Server.start({
    config: { 'live.reevaluate_min_interval_ms': 1, 'rate_limit.max_queries_per_sec': 0 },
  });
  const ann = await server.createUser('ann');
  const network = await Chaos.start(server.port, random);
  const screens = await open(network.url, ann.token!);
  t.after(async () => {
    await screens.close();
    network.stop();
    await server.stop();
  });

  async function countTies(sql: string): Promise<number[]> {
    const keys = (await ann.rows(sql)).map(String);
    return [...new Set(keys)].map((key) => keys.lastIndexOf(key) - keys.indexOf(key) + 1);
  }
  async function accepts({ sql }: Query): Promise<boolean> {
    const names = (await ann.ok(sql)).schema!.map(({ name }) => name);
    return repeatsNames || new Set(names).size === names.length;
  }
  const run = new Run(random, server, network, screens, countTies);
  for (let round = 0; round < rounds; round++) {
    await run.round(queries, accepts);
  }
  t.diagnostic(`${run.comparisons} comparisons`);
  assert.equal(run.failed.size, 0);
}

test('the watches of the TypeScript SDK equal a new SELECT', (t) =>
  generate(t, seeded('typescript'), openTypeScript, {
    rounds: quick ? 1 : scaled(5),
    queries: 40,
    repeatsNames: true,
  }));

test('the watches of the Python SDK equal a new SELECT', { list: 'test-long' }, (t) =>
  generate(t, seeded('python', 2), openPython, { rounds: scaled(0.5), queries: 20, repeatsNames: false }),
);
