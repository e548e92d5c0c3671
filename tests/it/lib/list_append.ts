// Generates and checks list-append histories, with the method of "Elle" (Kingsbury and Alvaro, 2020).
//
// Transactions append unique numbers to a few lists, and read them. The final value of a list is the order of its
// writers, from which the dependencies between the transactions follow. A serializable history has no cycle of them.
import assert from 'node:assert/strict';
import { isNetworkError } from './http.js';
import { backOff, type Random } from './random.js';
import { type Address, isInDoubt, isTransient, Wire, WireError } from './wire.js';

const ACTIVE_LISTS = 4;
const APPENDS_PER_LIST = 24;

/** An append, or else a read. A read has no result if the client did not receive one. */
interface Operation {
  key: number;
  append?: number;
  read?: number[];
}

/** A logical clock, which orders the starts and the ends of all transactions. */
let ticks = 0;

export interface Transaction {
  operations: Operation[];
  outcome: 'committed' | 'aborted' | 'unknown';
  start: number;
  end: number;
  sql?: string[];
}

type Dependency = 'ww' | 'wr' | 'rw' | 'time';
interface Edge {
  from: Transaction;
  to: Transaction;
  kind: Dependency;
}
type Graph = Map<Transaction, Edge[]>;

/** Returns the shortest cycle that begins with `first`, and continues with edges of the given kinds. */
function cycleThrough(graph: Graph, first: Edge, kinds: Dependency[]): Edge[] | undefined {
  const reachedBy = new Map([[first.to, first]]);
  for (const [transaction, last] of reachedBy) {
    if (transaction === first.from) {
      const cycle = [last];
      while (cycle[0] !== first) cycle.unshift(reachedBy.get(cycle[0].from)!);
      return cycle;
    }
    for (const edge of graph.get(transaction)!) {
      if (kinds.includes(edge.kind) && !reachedBy.has(edge.to)) reachedBy.set(edge.to, edge);
    }
  }
  return undefined;
}

/** Returns a cycle of one edge of the kinds `first` and others of the kinds `rest`. Takes linear time without cycles. */
function findCycle(graph: Graph, first: Dependency[], rest: Dependency[]): Edge[] | undefined {
  const edgesOf = (t: Transaction) => graph.get(t)!.filter(({ kind }) => first.includes(kind) || rest.includes(kind));
  const edges = [...graph.keys()].flatMap(edgesOf);
  const incoming = new Map<Transaction, number>();
  edges.forEach(({ to }) => incoming.set(to, (incoming.get(to) ?? 0) + 1));
  const sorted = [...graph.keys()].filter((t) => !incoming.has(t));
  for (const transaction of sorted) {
    for (const { to } of edgesOf(transaction)) {
      incoming.set(to, incoming.get(to)! - 1);
      if (incoming.get(to) === 0) sorted.push(to);
    }
  }
  for (const edge of edges.filter(({ from, kind }) => incoming.get(from) && first.includes(kind))) {
    const cycle = cycleThrough(graph, edge, rest);
    if (cycle) return cycle;
  }
  return undefined;
}

/** Links each transaction to those that began after its end, omitting the edges that follow from others. */
function addRealTime(graph: Graph): void {
  const events = [...graph.keys()].flatMap((t) => [
    { t, at: t.start, isEnd: false },
    ...(t.outcome === 'committed' ? [{ t, at: t.end, isEnd: true }] : []),
  ]);
  let latest: Transaction[] = [];
  for (const { t, isEnd } of events.sort((a, b) => a.at - b.at)) {
    if (isEnd) {
      latest = [...latest.filter(({ end }) => end >= t.start), t];
    } else {
      latest.forEach((from) => graph.get(from)!.push({ from, to: t, kind: 'time' }));
    }
  }
}

/** Returns an example of each anomaly, by its name. Of the cycles, it reports only the most severe kind. */
export function findAnomalies(history: Transaction[], lists: Map<number, number[]>): Record<string, unknown> {
  const found: Record<string, unknown> = {};
  const writers = new Map(history.flatMap((t) => t.operations.flatMap(({ append }) => (append ? [[append, t]] : []))));
  const isStored = ({ key, append }: Operation) => lists.get(key)?.includes(append!);
  const committed = history.filter((t) => t.outcome === 'committed' || t.operations.some(isStored));
  const graph: Graph = new Map(committed.map((t) => [t, []]));
  const link = (from: Transaction | undefined, kind: Dependency, to: Transaction | undefined) => {
    if (from && to && from !== to && graph.has(to)) graph.get(from)?.push({ from, to, kind });
  };

  for (const [key, list] of lists) {
    const isOwn = (n: number) => writers.get(n)?.operations.some((o) => o.append === n && o.key === key);
    if (new Set(list).size < list.length || !list.every(isOwn)) found['duplicate or unknown element'] ??= list;
    list.forEach((n, i) => link(writers.get(list[i - 1]), 'ww', writers.get(n)));
  }
  for (const t of committed) {
    if (t.outcome === 'aborted') found['aborted write'] ??= t;
    for (const [i, { key, append, read }] of t.operations.entries()) {
      const list = lists.get(key) ?? [];
      if (append && !list.includes(append)) found['lost write'] ??= t;
      if (!read) continue;
      const own = t.operations.slice(0, i).flatMap((o) => (o.key === key && o.append ? [o.append] : []));
      if (`${own}` !== `${read.filter((n) => writers.get(n) === t)}`) found['wrong own writes'] ??= t;
      if (read.some((n, at) => n !== list[at])) found['read of an uncommitted state'] ??= { ...t, list };
      link(writers.get(read.at(-1)!), 'wr', t);
      link(t, 'rw', writers.get(list[read.length]));
    }
  }
  addRealTime(graph);

  const cycles: [name: string, first: Dependency[], rest: Dependency[]][] = [
    ['G0', ['ww'], ['ww']],
    ['G1c', ['wr'], ['ww', 'wr']],
    ['G-single', ['rw'], ['ww', 'wr']],
    ['G2', ['rw'], ['ww', 'wr', 'rw']],
    ['real time', ['time'], ['ww', 'wr', 'rw', 'time']],
  ];
  for (const [name, first, rest] of cycles) {
    const cycle = findCycle(graph, first, rest);
    if (cycle) return { ...found, [name]: cycle.map(({ from, kind }) => `${JSON.stringify(from)} -${kind}->`) };
  }
  return found;
}

const numbersOf = (items: string | null) => items?.trim().split(' ').map(Number) ?? [];

/** Runs random transactions on the table `lists` over the PostgreSQL protocol, and records their history. */
export class ListAppend {
  static readonly SCHEMA = `CREATE TABLE lists (id INT PRIMARY KEY, indexed INT, plain INT, items TEXT);
    CREATE INDEX ON lists (indexed);
    CREATE TABLE list_requests (source INT, target INT, element INT, locks BOOLEAN, seen TEXT);
    CREATE OR REPLACE FUNCTION read_and_append() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      IF NEW.locks THEN PERFORM FROM lists WHERE id = NEW.source FOR UPDATE; END IF;
      SELECT items INTO NEW.seen FROM lists WHERE id = NEW.source;
      INSERT INTO lists VALUES (NEW.target, NEW.target, NEW.target, ' ' || NEW.element)
        ON CONFLICT (id) DO UPDATE SET items = lists.items || excluded.items;
      RETURN NEW;
    END $$;
    CREATE TRIGGER read_and_append BEFORE INSERT ON list_requests FOR EACH ROW EXECUTE FUNCTION read_and_append()`;
  readonly history: Transaction[] = [];
  private readonly wires = new Set<Wire>();
  private appends = 0;

  constructor(
    private readonly random: Random,
    private readonly user: string,
    private readonly level = 'serializable',
  ) {}

  private toSql({ key, append }: Operation): string {
    if (append) {
      return `INSERT INTO lists VALUES (${key}, ${key}, ${key}, ' ${append}')
        ON CONFLICT (id) DO UPDATE SET items = lists.items || excluded.items`;
    }
    const column = this.random.pick(['id', 'id', 'indexed', 'indexed', 'plain']);
    const condition = this.random.pick([`= ${key}`, `IN (-1, ${key})`, `> ${key - 1} AND ${column} <= ${key}`]);
    return `SELECT (SELECT items FROM lists WHERE ${column} ${condition})`;
  }

  /** Returns the operations of a new transaction and its requests. Each read returns one row. */
  private generate(): { operations: Operation[]; sql: string[] } {
    const { random } = this;
    const operation = (isAppend: boolean): Operation => ({
      key: Math.floor(this.appends / APPENDS_PER_LIST) + random.int(ACTIVE_LISTS),
      ...(isAppend && { append: ++this.appends }),
    });
    if (random.chance(0.4)) {
      const operations = [operation(false), operation(true)];
      const [read, write] = operations.map((o) => this.toSql(o));
      const [source, target] = operations;
      const inTrigger = `INSERT INTO list_requests
        VALUES (${source.key}, ${target.key}, ${target.append}, ${random.chance(0.3)}) RETURNING seen`;
      const forms = [`WITH w AS (${write}) ${read}`, `${write} RETURNING (${read})`, inTrigger];
      return { operations, sql: [random.pick(forms)] };
    }
    const operations = Array.from({ length: random.range(1, 4) }, () => operation(random.chance(0.4)));
    const statements = operations.map((o) => this.toSql(o));
    return { operations, sql: random.chance(0.3) ? [statements.join('; ')] : ['BEGIN', ...statements, 'COMMIT'] };
  }

  private async transact(wire: Wire): Promise<void> {
    const { operations, sql } = this.generate();
    const t: Transaction = { operations, sql, outcome: 'committed', start: ++ticks, end: Infinity };
    this.history.push(t);
    const reads = operations.filter(({ append }) => !append);
    for (const [i, request] of sql.entries()) {
      try {
        (await wire.rows(request)).forEach(([items]) => (reads.shift()!.read = numbersOf(items)));
      } catch (error) {
        if (!(error instanceof WireError) || !isTransient(error.fields.C)) throw error;
        t.outcome = i === sql.length - 1 && isInDoubt(error.fields.C) ? 'unknown' : 'aborted';
        await wire.rows('ROLLBACK');
        return;
      }
    }
    t.end = ++ticks;
    assert.deepEqual(reads, [], `a read returned no row: ${sql}`);
  }

  /** Returns a function that runs one transaction on its own connection, which it reopens after a failure. */
  client(address: Address): () => Promise<void> {
    let wire: Wire | undefined;
    return async () => {
      try {
        if (!wire) {
          wire = await Wire.connect(address, { user: this.user });
          this.wires.add(wire);
          await wire.rows(`SET default_transaction_isolation = '${this.level}'`);
        }
        await this.transact(wire);
      } catch (error) {
        wire?.close();
        wire = undefined;
        if (!(error instanceof WireError ? isTransient(error.fields.C) : isNetworkError(error as Error))) throw error;
        await backOff();
      }
    };
  }

  count(outcome: Transaction['outcome']): number {
    return this.history.filter((t) => t.outcome === outcome).length;
  }

  /** Closes the clients' connections, reads the final lists from `address`, and returns the anomalies. */
  async finish(address: Address): Promise<Record<string, unknown>> {
    this.wires.forEach((wire) => wire.close());
    return await this.anomalies(address);
  }

  /** Returns the anomalies so far. No transaction may be in progress. */
  async anomalies(address: Address): Promise<Record<string, unknown>> {
    const wire = await Wire.connect(address, { user: this.user });
    const rows = await wire.rows('SELECT id, items FROM lists').finally(() => wire.close());
    assert.ok(this.count('committed') > 0, 'no transaction committed');
    return findAnomalies(this.history, new Map(rows.map(([id, items]) => [Number(id), numbersOf(items)])));
  }
}
