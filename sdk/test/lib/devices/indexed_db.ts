// The part of IndexedDB that the SDK uses, with faults. The package fake-indexeddb cannot replace it, because its
// callbacks run on real time and belong to no tab, so a tab could not be suspended or killed during a transaction.
//
// Transactions on the same store run one at a time. A transaction changes a copy of its stores, and commits when it has
// no more requests. As in a browser, a tab that is suspended during a transaction blocks the other tabs.
import { Emitter, type Owner, type Scheduler } from './scheduler.js';

export const STORAGE_FAULTS = ['fails', 'hangs', 'late', 'full'] as const;

export interface StorageFault {
  kind: (typeof STORAGE_FAULTS)[number];
  /** The only tab that is affected. By default, all are. */
  tab?: Owner;
}

type Key = number | string | Key[];

interface Store {
  /** The records, by the JSON of their keys. */
  records: Map<string, unknown>;
  lastKey: number;
}

interface Database {
  version: number;
  stores: Map<string, Store>;
}

function compareKeys(a: Key, b: Key): number {
  const rank = (key: Key) => ['number', 'string', 'object'].indexOf(typeof key);
  if (Array.isArray(a) && Array.isArray(b)) {
    const parts = a.slice(0, b.length).map((part, i) => compareKeys(part, b[i]));
    return parts.find((order) => order !== 0) ?? a.length - b.length;
  }
  return rank(a) - rank(b) || Number(a > b) - Number(a < b);
}

const keysOf = ({ records }: Store) => [...records.keys()].map((key) => JSON.parse(key) as Key).sort(compareKeys);
const lostConnection = () => new DOMException('Connection to Indexed Database server lost', 'UnknownError');

class Request extends Emitter {
  result: unknown;
  error: DOMException | null = null;

  succeed(result: unknown): void {
    this.result = result;
    this.fire('success');
  }

  fail(error: DOMException): void {
    this.error = error;
    this.fire('error');
  }
}

class Transaction extends Emitter {
  state: 'waiting' | 'running' | 'committing' | 'finished' = 'waiting';
  error: DOMException | null = null;
  private readonly requests: { request: Request; run(): unknown }[] = [];
  private readonly copies = new Map<string, Store>();
  private needsSpace = false;

  constructor(
    private readonly disk: Disk,
    readonly tab: Owner,
    private readonly database: Database,
    readonly names: string[],
  ) {
    super();
  }

  objectStore(name: string): object {
    const request = (run: (store: Store) => unknown) => {
      if (this.state === 'committing' || this.state === 'finished') {
        throw new DOMException('The transaction has finished', 'TransactionInactiveError');
      }
      const created = new Request();
      this.requests.push({ request: created, run: () => run(this.copies.get(name)!) });
      return created;
    };
    const put = (value: unknown, key?: Key) => {
      const copy = structuredClone(value);
      this.needsSpace = true;
      return request((store) => {
        key ??= ++store.lastKey;
        store.records.set(JSON.stringify(key), copy);
        return key;
      });
    };
    const read = (store: Store, key: Key) => structuredClone(store.records.get(JSON.stringify(key)));
    return {
      put,
      add: put,
      get: (key: Key) => request((store) => read(store, key)),
      getAll: () => request((store) => keysOf(store).map((key) => read(store, key))),
      getAllKeys: () => request(keysOf),
      delete: (key: Key) => request((store) => void store.records.delete(JSON.stringify(key))),
    };
  }

  abort(): void {
    if (this.state === 'committing' || this.state === 'finished') {
      throw new DOMException('The transaction has finished', 'InvalidStateError');
    }
    this.rollBack(null);
  }

  start(): void {
    this.state = 'running';
    for (const name of this.names) {
      const { records, lastKey } = this.database.stores.get(name)!;
      this.copies.set(name, { records: new Map(records), lastKey });
    }
    this.disk.scheduler.after(1, () => this.step(), this.tab);
  }

  rollBack(error: DOMException | null): void {
    this.error = error;
    this.finish(() => {
      this.requests.forEach(({ request }) => request.fail(new DOMException('The request was aborted', 'AbortError')));
      this.fire('abort');
    });
  }

  private step(): void {
    if (this.state !== 'running') {
      return;
    }
    const next = this.requests.shift();
    if (next) {
      this.disk.scheduler.after(0, () => this.step(), this.tab);
      next.request.succeed(next.run());
    } else {
      this.state = 'committing'; // The browser completes the commit even if the tab stops.
      this.disk.scheduler.after(this.disk.delayMs(this.tab), () => this.commit());
    }
  }

  private commit(): void {
    const fault = this.disk.faultOf(this.tab);
    if (fault === 'fails') {
      this.rollBack(lostConnection());
    } else if (fault === 'full' && this.needsSpace) {
      this.rollBack(new DOMException('The quota has been exceeded', 'QuotaExceededError'));
    } else {
      this.copies.forEach((store, name) => this.database.stores.set(name, store));
      this.finish(() => this.fire('complete'));
    }
  }

  private finish(notify: () => void): void {
    this.state = 'finished';
    this.disk.scheduler.after(0, notify, this.tab);
    this.disk.startTransactions();
  }
}

/** The databases of one browser. */
export class Disk {
  fault?: StorageFault;
  private readonly databases = new Map<string, Database>();
  private transactions: Transaction[] = [];

  constructor(readonly scheduler: Scheduler) {}

  faultOf(tab: Owner): StorageFault['kind'] | undefined {
    return (this.fault?.tab ?? tab) === tab ? this.fault?.kind : undefined;
  }

  /** Returns the duration of an open or a commit. */
  delayMs(tab: Owner): number {
    const { random } = this.scheduler;
    const isLate = this.faultOf(tab) === 'late' && random.chance(0.5);
    return isLate ? random.range(500, 20_000) : random.range(1, 8);
  }

  /** True if a fault is active, or if a transaction belongs to a suspended tab. */
  get isImpaired(): boolean {
    return this.fault !== undefined || this.transactions.some(({ tab }) => tab.state === 'suspended');
  }

  /** Starts each waiting transaction that shares no store with an earlier one. */
  startTransactions(): void {
    this.transactions = this.transactions.filter(({ state }) => state !== 'finished');
    const used = new Set<string>();
    for (const transaction of this.transactions) {
      if (transaction.state === 'waiting' && !transaction.names.some((name) => used.has(name))) {
        transaction.start();
      }
      transaction.names.forEach((name) => used.add(name));
    }
  }

  /** Rolls back the transactions of a killed tab. */
  release(tab: Owner): void {
    this.transactions
      .filter((transaction) => transaction.tab === tab && transaction.state !== 'committing')
      .forEach((transaction) => transaction.rollBack(null));
  }

  /** Returns the global `indexedDB` of a tab. */
  factory(tab: Owner): object {
    const open = (name: string, version = 1) => {
      const request = new Request();
      const finish = () => {
        if (this.faultOf(tab) === 'fails' && this.scheduler.random.chance(0.7)) {
          return request.fail(lostConnection()); // Otherwise, the commit fails.
        }
        const database = this.databases.get(name) ?? { version: 0, stores: new Map() };
        this.databases.set(name, database);
        request.result = this.connect(tab, database);
        if (database.version < version) {
          request.fire('upgradeneeded', { oldVersion: database.version });
          database.version = version;
        }
        request.succeed(request.result);
      };
      if (!this.hangs(tab)) {
        this.scheduler.after(this.delayMs(tab), finish, tab);
      }
      return request;
    };
    return { open };
  }

  private hangs(tab: Owner): boolean {
    return this.faultOf(tab) === 'hangs';
  }

  private connect(tab: Owner, database: Database): object {
    return Object.assign(new Emitter(), {
      createObjectStore: (name: string) => void database.stores.set(name, { records: new Map(), lastKey: 0 }),
      close: () => undefined,
      transaction: (names: string | string[]) => {
        const transaction = new Transaction(this, tab, database, [names].flat());
        if (!this.hangs(tab)) {
          this.transactions.push(transaction);
          this.startTransactions();
        }
        return transaction;
      },
    });
  }
}
