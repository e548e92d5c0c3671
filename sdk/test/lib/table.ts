// A fake table with one live query, for tests that control the order of delivery. Events, write responses and sync
// acknowledgments are queued until `step` delivers one of them. Events stay in order, but responses can be delivered in
// any order.
import { KalamError } from '../../client/src/errors.js';
import type { LiveEvent, LiveSource } from '../../client/src/live.js';
import type { Column, Row, SqlRequest, SqlResponse, SubscriptionAck } from '../../client/src/messages.js';
import type { WatchSource } from '../../client/src/store.js';
import { ack, batch, column, insert, remove, update } from './events.js';

type Step = () => void;
type RejectRule = (kind: string, values: Row, keys: Row) => boolean;

export class Table implements WatchSource {
  readonly options = {};
  readonly rows: Row[] = [];
  readonly schema: Column[];
  /** Further fields of the acknowledgment. */
  readonly more: Partial<SubscriptionAck>;
  /** `open` is the current number of subscriptions, and `opened` is the total number that have been created. */
  open = 0;
  opened = 0;
  /** The sequence number from which the latest subscription resumes. */
  from: string | undefined;
  /** Returns true if a write should be rejected. */
  rejects: RejectRule = () => false;
  readonly tokens = { session: 0, me: 'root' };
  private events: Step[] = [];
  private syncs = new Set<Step>();
  private readonly responses: Step[] = [];
  private deliver: ((event: LiveEvent) => void) | undefined;
  private seq = 1_000_000_000;

  constructor(
    readonly hasKey = true,
    more: Partial<SubscriptionAck> = {},
  ) {
    this.schema = [
      hasKey ? column('id', 'BigInt', 'pk') : column('id', 'BigInt'),
      column('body', 'Text'),
      column('uid', 'Uuid'),
      column('n', 'Int'),
      column('m', 'Int'),
      column('_seq', 'BigInt', 'uq'),
    ];
    const columns = Object.fromEntries(this.schema.slice(0, -1).map(({ name }) => [name, name]));
    const source = { keys: hasKey ? ['id'] : [], columns, defaults: { id: { function: null } } };
    this.more = { tables: { 'default.t': source }, ...more };
  }

  readonly live: LiveSource = {
    subscribe: ({ from }, listener) => {
      this.from = from;
      let isOn = true;
      this.open++;
      this.opened++;
      this.deliver = (event) => void (isOn && listener(event));
      this.emit(ack(this.schema, this.more));
      this.emit(batch([...this.rows]));
      const stop = () => {
        this.open -= Number(isOn);
        isOn = false;
      };
      return { id: 's', schema: this.schema, lastSeq: String(this.seq), ready: Promise.resolve(), stop };
    },
    sync: () =>
      new Promise((done) => {
        this.events.push(done);
        this.syncs.add(done);
      }),
  };
  /** Queues an event for the current subscriber. */
  emit(event: LiveEvent): void {
    const { deliver } = this;
    this.events.push(() => deliver?.(event));
  }

  /** Replaces all queued events with the given ones. */
  replaceEvents(...events: LiveEvent[]): void {
    this.events = [];
    events.forEach((event) => this.emit(event));
  }

  /**
   * Simulates a reconnect, after which the subscriber receives all rows if `resync` is set, or else the missed events.
   */
  break(resync: boolean): void {
    const missed = this.events.filter((step) => !this.syncs.has(step));
    const syncs = this.events.filter((step) => this.syncs.has(step));
    this.events = [];
    this.emit({ type: 'reconnecting' });
    this.emit(ack(this.schema, { ...this.more, resync }));
    this.events.push(...(resync ? [] : missed));
    this.emit(batch(resync ? [...this.rows] : []));
    this.events.push(...syncs);
  }

  /**
   * Applies a write and queues its event. Tests call this method to simulate another client, and `run` calls it for the
   * writes of the watch under test.
   */
  commit(kind: string, values: Row, keys: Row): Row | undefined {
    const _seq = String(++this.seq);
    const at = this.rows.findIndex((row) => Object.entries(keys).every(([name, value]) => row[name] === value));
    if (kind === 'INSERT') {
      const row = { id: String(this.seq), body: null, uid: null, n: null, m: null, ...values, _seq };
      this.rows.push(row);
      this.emit(insert(row));
      return row;
    }
    if (at < 0) {
      return undefined;
    }
    const old = this.rows[at];
    const oldValues = { id: old.id, _seq, _prev_seq: old._seq };
    if (kind === 'DELETE') {
      this.rows.splice(at, 1);
      this.emit(remove(oldValues));
      return old;
    }
    const row = (this.rows[at] = { ...old, ...values, _seq });
    this.emit(update(row, oldValues));
    return row;
  }

  run({ sql, params }: SqlRequest): Promise<SqlResponse> {
    const names = (text = '') => [...text.matchAll(/"(\w+)"/g)].map(([, name]) => name);
    const [, kind, changed, condition] = /^(\w+) (?:INTO |FROM )?"t"(.*?)(?: WHERE (.*?))? RETURNING \*$/.exec(sql!)!;
    const pairs = [...names(changed), ...names(condition)].map((name, i) => [name, params![i]]);
    const count = names(changed).length;
    const write = [kind, Object.fromEntries(pairs.slice(0, count)), Object.fromEntries(pairs.slice(count))] as const;
    return new Promise((done, fail) => {
      this.responses.push(() => {
        const row = this.rejects(...write) ? null : this.commit(...write);
        const rows = row ? [this.schema.map(({ name }) => row[name])] : [];
        const results = [{ schema: this.schema, rows, row_count: rows.length, as_user: 'root' }];
        this.responses.push(() =>
          row === null
            ? fail(new KalamError('REFUSED', 'This write was refused'))
            : done({ status: 'success', results, took: 0 }),
        );
      });
    });
  }

  /** Delivers one queued event or response, selected by `pick`. Returns false if nothing is queued. */
  async step(pick: (below: number) => number = () => 0): Promise<boolean> {
    const flush = () => new Promise(setImmediate); // lets pending promise callbacks run
    await flush();
    const at = pick(this.responses.length + (this.events.length > 0 ? 1 : 0));
    const [step] = at < this.responses.length ? this.responses.splice(at, 1) : this.events.splice(0, 1);
    step?.();
    await flush();
    return step !== undefined;
  }
  async settle(): Promise<void> {
    while (await this.step()) {
      // Repeat until no events or responses are queued.
    }
  }
}
