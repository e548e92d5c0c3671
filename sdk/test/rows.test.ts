// Compares the result set that `createRows` maintains with a simple model. The model emits events for random writes as
// the real server does, including disconnects and resyncs.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LiveEvent } from '../client/src/live.js';
import type { Column, OrderKey, Row } from '../client/src/messages.js';
import { compareRows } from '../client/src/order.js';
import { createRows } from '../client/src/rows.js';
import { type Random, scaled, seeded } from '../../tests/it/lib/random.js';
import { ack, batch, column, insert, remove, update } from './lib/events.js';

/** The kinds of row identity. With `duplicates`, rows are identified by their values, and some rows are identical. */
const identities = ['pk', 'pair', '_seq', 'values', 'duplicates'] as const;
type Identity = (typeof identities)[number];

const keysOf: Record<Identity, string[]> = {
  pk: ['id'],
  pair: ['id', 'part'],
  _seq: ['_seq'],
  values: ['id', 'part', 'n'],
  duplicates: ['id', 'part', 'n'],
};

class Model {
  private readonly isKeyedByValues: boolean;
  private readonly schema: Column[];
  private readonly rows = createRows();
  /** The rows in the order of their last change, which is the order in which the server reads them. */
  private table: Row[] = [];
  /** The rows in the order in which the client is expected to list them. */
  private displayed: Row[] = [];
  /** The client's rows at the time of the last disconnect. */
  private known: Row[] = [];
  private seq = 0;
  private missed: LiveEvent[] | undefined = [];
  private last = this.rows.list();

  constructor(
    readonly random: Random,
    readonly identity: Identity,
    readonly order?: OrderKey[],
  ) {
    this.isKeyedByValues = identity === 'values' || identity === 'duplicates';
    const keys = identity.startsWith('p') ? keysOf[identity] : [];
    const flags = (name: string) => (keys.includes(name) ? ['pk' as const] : []);
    this.schema = [
      column('id', 'Int', ...flags('id')),
      column('part', 'Text', ...flags('part')),
      column('n', 'BigInt'),
    ];
    if (!this.isKeyedByValues) {
      this.schema.push(column('_seq', 'BigInt', 'uq'));
    }
    this.connect(false);
  }

  private sent(row: Row): Row {
    return Object.fromEntries(this.schema.map(({ name }) => [name, row[name]]));
  }
  /** Returns the `old_values` entry that the server sends for a replaced or deleted row version. */
  private oldValues(row: Row, seq: string): Row {
    const known = Object.fromEntries(keysOf[this.identity].map((key) => [key, row[key]]));
    return this.isKeyedByValues ? known : { ...known, _seq: seq, _prev_seq: row._seq };
  }
  private id(row: Row): string {
    return JSON.stringify(keysOf[this.identity].map((key) => row[key]));
  }

  write(): void {
    const { random: r, table, displayed } = this;
    const _seq = String(++this.seq);
    const old = r.chance(0.6) && table.length > 0 ? r.pick(table) : undefined;
    const row = { id: r.int(30), part: r.pick(['a', 'b']), n: r.pick(['-12', '-3', '0', '4', '11']), _seq };
    if (old === undefined) {
      const same = (other: Row) => other.id === row.id && (this.identity === 'pk' || other.part === row.part);
      if (this.identity === 'duplicates' || !table.some(same)) {
        table.push(row);
        displayed.push(row);
        this.emit(insert(this.sent(row)));
      }
      return;
    }
    table.splice(table.indexOf(old), 1);
    if (r.chance(0.4)) {
      displayed.splice(displayed.indexOf(old), 1);
      this.emit(remove(this.oldValues(old, _seq)));
    } else {
      const changed = { ...old, n: row.n, _seq };
      table.push(changed);
      displayed[displayed.indexOf(old)] = changed;
      this.emit(update(this.sent(changed), this.oldValues(old, String(old._seq))));
    }
  }
  private emit(event: LiveEvent): void {
    if (this.missed) {
      this.missed.push(event);
    } else {
      assert.equal(this.rows.apply(event), true);
    }
  }

  disconnect(): void {
    this.missed = [];
    this.known = [...this.displayed];
    assert.equal(this.rows.apply({ type: 'reconnecting' }), false);
  }
  /** Simulates a (re)connect. Checks that the previous rows stay visible until the last batch has arrived. */
  connect(resync = this.isKeyedByValues || this.random.chance(0.5)): void {
    const events: LiveEvent[] = [ack(this.schema, { resync, order: this.order })];
    if (resync) {
      const rows = this.table.map((row) => this.sent(row));
      while (rows.length > 0) {
        events.push(batch(rows.splice(0, this.random.range(1, 9)), true));
      }
      this.reorderAfterResync();
    } else {
      events.push(...this.missed!);
    }
    for (const event of events) {
      assert.equal(this.rows.apply(event), false);
      assert.equal(this.rows.list(), this.last);
      assert.equal(this.rows.complete, false);
    }
    assert.equal(this.rows.apply(batch([], false)), true);
    this.missed = undefined;
  }
  /** Computes the expected order after a resync: known rows keep their relative order, and new rows follow them. */
  private reorderAfterResync(): void {
    const rest = [...this.table];
    const known = this.known.flatMap((row) => {
      const at = rest.findIndex((other) => this.id(other) === this.id(row));
      return at < 0 ? [] : rest.splice(at, 1);
    });
    this.displayed = [...known, ...rest];
  }

  check(): void {
    const list = this.rows.list();
    const text = (rows: readonly Row[]) => rows.map((row) => JSON.stringify(row));
    const expected = this.displayed.map((row) => this.sent(row));
    if (this.identity === 'duplicates') {
      assert.deepEqual(text(list).sort(), text(expected).sort());
    } else {
      // sort() is stable, so equal rows keep their order.
      assert.deepEqual(text(list), text(this.order ? expected.sort(compareRows(this.order, this.schema)) : expected));
      const before = new Map(this.last.map((row) => [JSON.stringify(row), row]));
      for (const row of list) {
        assert.equal(before.get(JSON.stringify(row)) ?? row, row, 'an unchanged row must keep its object identity');
      }
    }
    assert.equal(this.rows.list(), list);
    this.last = list;
  }
}

const byNumber = [{ column: 'n', desc: true, nulls_first: true }];
for (const identity of identities) {
  for (const order of [undefined, byNumber]) {
    test(`rows identified by ${identity}, ${order ? 'sorted' : 'unsorted'}, match the server's rows`, () => {
      const random = seeded(`rows by ${identity}`);
      for (let run = scaled(8); run > 0; run--) {
        const model = new Model(random, identity, order);
        for (let step = 0; step < 200; step++) {
          model.write();
          model.check();
          if (random.chance(0.05)) {
            model.disconnect();
            for (let n = random.int(8); n > 0; n--) {
              model.write();
            }
            model.connect();
            model.check();
          }
        }
      }
    });
  }
}

test('hidden sort columns determine the order, but are removed from the rows', () => {
  const rows = createRows();
  const schema = [column('id', 'Int', 'pk'), { ...column('at', 'Timestamp'), hidden: true }];
  rows.apply(ack(schema, { order: [{ column: 'at', desc: true, nulls_first: true, hidden: true }] }));
  rows.apply(
    batch([
      { id: 1, at: 5 },
      { id: 2, at: 7 },
      { id: 3, at: null },
    ]),
  );
  rows.apply(update({ id: 1, at: 8 }, { id: 1 }));
  assert.deepEqual(rows.list(), [{ id: 3 }, { id: 1 }, { id: 2 }]);
});

test('IP addresses sort in the same order as on the server', () => {
  const rising = [
    '0.0.0.0/0',
    '9.9.9.9',
    '10.0.0.0/8',
    '10.255.0.0/8',
    '10.0.0.0/9',
    '10.0.0.0',
    '10.1.0.0/16',
    '10.1.0.7/16',
    '10.1.0.7',
    '100.0.0.1',
    '::/0',
    '::1',
    '::ffff:1.2.3.4',
    '2001:db8::/32',
    '2001:db8::5/32',
    '2001:db8::5/64',
    '2001:db8::5',
    'fe80::1',
  ];
  const by = compareRows([{ column: 'ip', desc: false, nulls_first: false }], [column('ip', 'Inet')]);
  const rows: Row[] = rising.map((ip) => ({ ip }));
  assert.deepEqual([...rows].reverse().sort(by), rows);
});

test('decimals of different scales are sorted by value', () => {
  const type = { Decimal: { precision: 38, scale: 10 } };
  const by = compareRows([{ column: 'n', desc: false, nulls_first: false }], [column('n', type)]);
  const rows: Row[] = ['-10', '-9.99', '-0.5', '0', '1.00000000000000000001', '2.0', '9.99', '10'].map((n) => ({ n }));
  assert.deepEqual([...rows].reverse().sort(by), rows);
  assert.equal(by({ n: '1.0' }, { n: '1' }), 0);
});
