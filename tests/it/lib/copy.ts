// A client that maintains a local copy of a live query's rows from the subscription messages alone, as an application
// would. It records protocol anomalies: an insert of a row that it already has, an update or delete of an unknown row,
// and a _seq that does not increase.
//
// KeyMode selects how rows are identified:
//   pk    by the columns that the acknowledgment flags as "pk"
//   _seq  by version: old_values._prev_seq identifies the row that is replaced or removed. This is for
//         results that do not contain a complete primary key.
//   row   by all columns: old_values contains the whole old row, and equal rows are counted. This is for
//         GROUP BY, DISTINCT, aggregates and joins.
//   auto  pk if the acknowledgment flags key columns, otherwise row. This works for any query.
//
// A resumed copy treats rows as upserts, and tolerates the deletion of a row that it never had.
import assert from 'node:assert/strict';
import type { Client, Row } from './http.js';
import {
  Socket,
  type Ack,
  type Batch,
  type Change,
  type Message,
  type OpenOptions,
  type SubscribeOptions,
} from './ws.js';
import { eventually } from './random.js';

export type KeyMode = 'pk' | '_seq' | 'row' | 'auto';

const SEQ_EPOCH_MS = Date.UTC(2024, 0, 1);
/** Returns the time at which a _seq was assigned, in the format of Date.now(). */
const timeOf = (seq: unknown) => Number(BigInt(seq as string) >> 22n) + SEQ_EPOCH_MS;

export class Copy {
  readonly rows = new Map<string, Row>();
  readonly anomalies: string[] = [];
  readonly history: Message[] = [];
  keepHistory = false;
  params: unknown[] | undefined; // values of the query's parameters
  cursor: bigint | undefined;
  // Rows with a _seq up to this value were never sent, because the options requested only changes or only the newest
  // rows.
  floor = 0n;
  resumed = false;
  // True for a STREAM table. Such a table keeps changing while its snapshot is read, so the client may receive a delete
  // for a row that the snapshot did not contain, or an update that was written before the snapshot was complete.
  stream = false;
  hasPolicy = false; // true if a policy applies, so that rows can appear and disappear with an old _seq
  roundsCursor = false; // true to send cursors as JavaScript numbers, which rounds them by up to 32
  resyncs = 0;
  acks = 0;
  changes = 0;
  ready = false;
  error: Message | undefined;
  socket: Socket | undefined;
  // True from a subscribe request until its acknowledgment. Messages that arrive in between belong to the previous
  // subscription and are ignored, because the copy would otherwise contain rows above the cursor that it sent. An
  // acknowledgment does not identify its request, so do not subscribe again while this is true.
  awaitingAck = false;
  private fromScratch = true; // true if the subscription has no cursor and no row has arrived yet
  private from: bigint | undefined; // cursor that the subscribe request contained
  private loadedAt = 0; // time at which the last batch arrived
  private by: 'pk' | '_seq' | 'row' = 'pk';
  private keys: string[] = [];
  private names: string[] = []; // names of all columns except _deleted and hidden sort columns
  private readonly equals = new Map<string, number>(); // in row mode, the number of equal rows for each key

  constructor(
    readonly client: Client,
    readonly id: string,
    readonly sql: string,
    readonly mode: KeyMode = 'pk',
    readonly options: SubscribeOptions | null = {}, // subscription options, or null to receive only changes
    readonly open: OpenOptions = {},
  ) {}

  // Subscribes on `shared`, or on a new socket if none is passed, and waits for the initial rows.
  async connect(shared?: Socket): Promise<void> {
    this.attach(shared ?? (await Socket.open(this.client, this.open)));
    await this.untilReady();
  }
  attach(socket: Socket): void {
    socket.handlers.set(this.id, (m) => this.take(m));
    this.socket = socket;
    this.error = undefined;
    this.subscribe();
  }
  subscribe(): void {
    this.ready = false;
    this.awaitingAck = true;
    this.from = this.cursor;
    this.fromScratch = this.cursor === undefined;
    if (this.fromScratch) {
      this.forget();
    } else {
      this.resumed = true;
    }
    const options = this.fromScratch ? this.options : { ...this.options, from: this.cursor!.toString() };
    if (this.roundsCursor && options?.from !== undefined) {
      options.from = Number(options.from);
    }
    this.socket!.send({
      type: 'subscribe',
      subscription: { id: this.id, sql: this.sql, params: this.params, options },
    });
  }
  async untilReady(): Promise<void> {
    await eventually(() =>
      assert.ok(this.ready || this.error || this.socket!.closed, `${this.id} is not ready: ${this.sql}`),
    );
    if (!this.ready) {
      throw new Error(`${this.id}: ${JSON.stringify(this.error ?? this.socket!.closed)} for ${this.sql}`);
    }
  }
  disconnect(): void {
    this.socket?.drop();
    this.socket = undefined;
  }
  // Returns an unconnected copy with the same rows and cursor, which resumes from there when it connects.
  clone(id: string): Copy {
    const copy = new Copy(this.client, id, this.sql, this.mode, this.options, this.open);
    this.rows.forEach((row, key) => copy.rows.set(key, row));
    this.equals.forEach((n, key) => copy.equals.set(key, n));
    const { params, cursor, floor, stream, hasPolicy, roundsCursor, by, keys, names } = this;
    return Object.assign(copy, {
      params,
      cursor,
      floor,
      stream,
      hasPolicy,
      roundsCursor,
      by,
      keys,
      names,
      resumed: true,
    });
  }

  // ---- rows ----

  private forget(): void {
    this.rows.clear();
    this.equals.clear();
    this.floor = 0n;
  }
  private key(row: Row): string {
    const names = this.by === 'pk' ? this.keys : this.names;
    return this.by === '_seq' ? String(row._seq) : JSON.stringify(names.map((name) => row[name]));
  }
  private put(row: Row): void {
    let key = this.key(row);
    if (this.by === 'row') {
      const n = (this.equals.get(key) ?? 0) + 1;
      this.equals.set(key, n);
      key += `#${n}`;
    }
    this.rows.set(key, row);
  }
  // Removes the row that an entry of old_values identifies. Returns false if the copy has no such row.
  private remove(old: Row): boolean {
    if (this.by !== 'row') {
      return this.rows.delete(this.by === 'pk' ? this.key(old) : String(old._prev_seq));
    }
    // A query with ORDER BY but no LIMIT is tracked row by row, so its old_values contain _prev_seq.
    const row = old._prev_seq === undefined ? old : [...this.rows.values()].find((r) => r._seq === old._prev_seq);
    const key = row && this.key(row);
    const n = key === undefined ? 0 : (this.equals.get(key) ?? 0);
    if (n > 0) {
      this.equals.set(key!, n - 1);
    }
    return this.rows.delete(`${key}#${n}`);
  }

  // ---- messages ----

  private trackSeq(seq: unknown, what: string, mustRise: boolean): void {
    if (seq === undefined || seq === null) {
      return;
    }
    const n = BigInt(seq as string | number);
    // Only simple queries without a policy guarantee an increasing _seq. In others, an unchanged row can reenter the
    // result.
    const plain = (this.mode === 'pk' || this.mode === '_seq') && !this.hasPolicy;
    if (this.cursor !== undefined && mustRise && n <= this.cursor && !this.resumed && plain) {
      this.anomalies.push(`${what}: _seq ${n} after ${this.cursor}`);
    }
    if (
      this.from !== undefined &&
      n <= this.from &&
      plain &&
      !this.roundsCursor &&
      what !== 'ack' &&
      what !== 'batch_control'
    ) {
      this.anomalies.push(`${what}: _seq ${n} again, resumed from ${this.from}`);
    }
    if (this.cursor === undefined || n > this.cursor) {
      this.cursor = n;
    }
  }
  private recordAnomaly(text: string, m: Message): void {
    if (!this.resumed && this.floor === 0n) {
      this.anomalies.push(`${text}: ${JSON.stringify(m)}`);
    }
  }

  take(m: Message): void {
    if (this.keepHistory) {
      this.history.push(m);
    }
    switch (m.type) {
      case 'subscription_ack':
        return this.ack(m as Ack);
      case 'initial_data_batch':
        return this.awaitingAck ? undefined : this.batch(m as Batch);
      case 'change':
        return this.awaitingAck ? undefined : this.change(m as Change);
      case 'error':
        this.error = m;
        return;
      default:
        this.anomalies.push(`unknown message ${JSON.stringify(m)}`);
    }
  }

  // Applies the schema of an acknowledgment. New columns are NULL in existing rows. Returns true if columns were added.
  private applySchema(m: Ack): boolean {
    const names = m.schema.filter((c) => !c.hidden && !c.name.startsWith('_deleted')).map((c) => c.name);
    const added = this.names.length > 0 ? names.filter((name) => !this.names.includes(name)) : [];
    const gone = this.names.filter((name) => !names.includes(name));
    this.names = names;
    this.keys = m.schema.filter((c) => c.flags?.includes('pk')).map((c) => c.name);
    const detected = this.keys.length > 0 ? 'pk' : 'row';
    this.by = this.mode === 'auto' ? detected : this.mode;
    if (this.by === 'pk' && this.keys.length === 0) {
      this.anomalies.push(`no column of the ack has the flag pk: ${JSON.stringify(m.schema)}`);
    }
    if (added.length + gone.length > 0) {
      const rows = [...this.rows.values()];
      this.rows.clear();
      this.equals.clear();
      for (const row of rows) {
        gone.forEach((name) => delete row[name]);
        added.forEach((name) => (row[name] = null));
        this.put(row);
      }
    }
    return added.length > 0;
  }
  private ack(m: Ack): void {
    const first = this.awaitingAck && this.from === undefined;
    // The subscription starts over if this acknowledgment answers a subscribe request or announces a resync. Any other
    // acknowledgment only reports changed columns.
    const restarts = this.awaitingAck || m.resync === true;
    const rowsFollow = this.options !== null || this.from !== undefined;
    this.acks++;
    this.awaitingAck = false;
    if (m.resync) {
      this.resyncs++;
      this.cursor = this.from = undefined;
      this.forget();
    }
    const grown = this.applySchema(m);
    this.trackSeq(m.batch_control.last_seq_id, 'ack', false);
    if (this.options === null && (first || (grown && this.floor > 0n))) {
      // A changes-only subscription never receives the values of earlier rows, including those of a new column.
      this.forget();
      this.floor = this.cursor ?? 0n;
    }
    this.ready = restarts ? !rowsFollow : this.ready;
  }
  private batch(m: Batch): void {
    const newest = this.fromScratch && this.options?.last_rows !== undefined;
    const done = m.batch_control.status === 'ready' || !m.batch_control.has_more;
    if (newest && (m.rows.length > 0 || done)) {
      this.floor = m.rows.length > 0 ? BigInt(m.rows[0]._seq as string) - 1n : BigInt(m.batch_control.last_seq_id!);
      this.fromScratch = false;
    }
    for (const row of m.rows) {
      if (this.by !== 'row' && this.rows.has(this.key(row))) {
        this.recordAnomaly(`batch repeats ${this.key(row)}`, m);
      }
      this.put(row);
      this.trackSeq(row._seq, 'batch', false);
    }
    this.trackSeq(m.batch_control.last_seq_id, 'batch_control', false);
    this.ready ||= done;
    this.loadedAt = Date.now();
  }
  private change(m: Change): void {
    this.changes++;
    const olds = m.old_values ?? [];
    if (m.change_type === 'delete') {
      for (const old of olds) {
        if (!this.remove(old) && !this.stream) {
          this.recordAnomaly(`delete of an unknown row`, m);
        }
        this.trackSeq(old._seq, 'delete', true);
      }
      return;
    }
    for (const [i, row] of (m.rows ?? []).entries()) {
      if (m.change_type === 'insert') {
        if (this.by !== 'row' && this.rows.has(this.key(row))) {
          this.recordAnomaly(`insert of a known row ${this.key(row)}`, m);
        }
      } else if (!this.remove(olds[i] ?? row) && !(this.stream && row._seq && timeOf(row._seq) <= this.loadedAt)) {
        this.recordAnomaly(`update of an unknown row`, m);
      }
      this.put(row);
      this.trackSeq(row._seq, m.change_type, true);
    }
  }

  /** True if the rows have a _seq column. In a materialized result, `*` does not include it. */
  get hasSeq(): boolean {
    return this.names.includes('_seq');
  }
  /** Returns the selected columns of the rows as sorted JSON strings, for comparison with canonical(). */
  snapshot(): string[] {
    const names = [...this.names].sort((a, b) => (a < b ? -1 : 1));
    return [...this.rows.values()]
      .map((row) => JSON.stringify(Object.fromEntries(names.map((name) => [name, row[name]]))))
      .sort();
  }
}

/** Returns the rows of a SELECT as sorted JSON strings without _deleted, for comparison with Copy.snapshot(). */
export function canonical(rows: Row[]): string[] {
  return rows
    .map((row) => {
      const { _deleted, ...rest } = row;
      return JSON.stringify(Object.fromEntries(Object.entries(rest).sort(([a], [b]) => (a < b ? -1 : 1))));
    })
    .sort();
}
