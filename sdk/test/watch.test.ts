import assert from 'node:assert/strict';
import { longIf, test } from '../../tests/it/lib/test.js';
import { KalamError } from '../client/src/errors.js';
import type { OrderKey, Row } from '../client/src/messages.js';
import type { Snapshot } from '../client/src/store.js';
import { compareRows } from '../client/src/order.js';
import { createWatches } from '../client/src/watch.js';
import { type Random, scaled, seeded } from '../../tests/it/lib/random.js';
import { ack, batch, update } from './lib/events.js';
import { Table } from './lib/table.js';

interface Message {
  id: string | null;
  body: string;
  uid: string;
  n: number;
  m: number;
}

/** Checks every snapshot for duplicate rows, rows that disappear temporarily, and rows that revert to older values. */
class Viewer {
  /** The rows that the watch has inserted, by uid. Every snapshot must contain them. */
  readonly mine = new Map<string, { key?: string; n: number; m: number; isRolledBack?: boolean }>();
  snapshots = 0;
  /** The first failed assertion. It is stored because errors thrown by a listener do not reach the test. */
  failure: Error | undefined;
  see(snapshot: Snapshot<Message>): void {
    try {
      this.check(snapshot);
    } catch (error) {
      this.failure ??= error as Error;
    }
  }

  check({ rows }: Snapshot<Message>): void {
    this.snapshots++;
    for (const field of ['uid', '$key', 'id'] as const) {
      const values = rows.map((row) => row[field]).filter((value) => value !== null);
      assert.equal(new Set(values).size, values.length, `duplicate ${field} in ${JSON.stringify(rows)}`);
    }
    for (const [uid, previous] of this.mine) {
      const row = rows.find((other) => other.uid === uid);
      assert.ok(row, `${uid} has vanished`);
      assert.equal(row.$key, (previous.key ??= row.$key), 'the key has changed');
      const isReverted = (row.n < previous.n && !previous.isRolledBack) || (row.m ?? 0) < previous.m;
      assert.ok(!isReverted, `${uid} reverted from ${JSON.stringify(previous)}`);
      Object.assign(previous, { n: row.n, m: row.m ?? 0 });
    }
  }
}

interface Scenario {
  /** Whether the table has a primary key. If it has none, the scenario makes no concurrent updates. */
  hasKey?: boolean;
  rejections?: boolean;
  breaks?: boolean;
  order?: OrderKey[];
}

async function runScenario(random: Random, { hasKey = true, rejections, breaks, order }: Scenario): Promise<void> {
  const table = new Table(hasKey, { order });
  const watch = createWatches(table).watch<Message>('t');
  const viewer = new Viewer();
  const stop = watch.subscribe((snapshot) => viewer.see(snapshot));
  await table.settle();
  table.rejects = (_kind, values, keys) => {
    const isRejected = rejections === true && random.chance(0.2);
    for (const [uid, previous] of isRejected ? viewer.mine : []) {
      if (uid === values.uid) {
        viewer.mine.delete(uid); // the server rejects this insert, so its optimistic row will be rolled back
      } else if (table.rows.some((row) => row.uid === uid && row.id === keys.id)) {
        previous.isRolledBack = true;
      }
    }
    return isRejected;
  };
  let count = 0;
  const failed = (error: Error & { code?: string }) => {
    // A write may fail with NOT_FOUND if the insert of its row was rejected.
    const isExpected = error.code === 'REFUSED' || (rejections && error.code === 'NOT_FOUND');
    viewer.failure ??= isExpected ? undefined : error;
  };
  for (let i = 0; i < 60; i++) {
    act();
    if (breaks && random.chance(0.1)) {
      table.break(random.chance(0.5));
    }
    for (let n = random.int(5); n > 0; n--) {
      await table.step((below) => random.int(below));
      if (viewer.failure) {
        throw viewer.failure;
      }
    }
  }
  function act(): void {
    const shown = watch.getSnapshot().rows;
    const row = shown.length > 0 ? random.pick(shown) : undefined;
    const choice = random.int(10);
    const body = random.pick(['yes', 'no']);
    if (choice < 4 || !row) {
      const uid = `u${++count}`;
      if (choice < 2) {
        table.commit('INSERT', { body, uid, n: 0, m: 0 }, {});
      } else {
        watch.insert({ body, uid, n: 0, m: 0 }).catch(failed);
        viewer.mine.set(uid, { n: 0, m: 0 });
        viewer.check(watch.getSnapshot()); // the row must be visible immediately
      }
    } else if (choice < 7) {
      watch.update(row, { n: row.n + 1 }).catch(failed);
    } else if (choice < 9 && row.id) {
      hasKey && table.commit('UPDATE', { m: (row.m ?? 0) + 1 }, { id: row.id });
    } else if (choice === 9) {
      viewer.mine.delete(row.uid);
      watch.remove(row).catch(failed);
      assert.ok(!watch.getSnapshot().rows.some((other) => other.uid === row.uid), 'the row is still visible');
    }
  }
  await table.settle();
  const plain = (rows: readonly object[]) => rows.map((row) => JSON.stringify(row));
  const { rows, status } = watch.getSnapshot();
  assert.equal(status, 'live');
  assert.deepEqual(plain(rows).sort(), plain(table.rows).sort());
  if (order) {
    const sorted = [...(rows as readonly object[] as Row[])].sort(compareRows(order, table.schema));
    assert.deepEqual(plain(rows), plain(sorted));
  }
  assert.ok(watch.getSnapshot().rows.every((row) => !row.$pending));
  assert.ok(viewer.snapshots > 20);
  stop();
}

const scenarios: Record<string, Scenario> = {
  'with a primary key': {},
  'without one': { hasKey: false },
  'when some writes are refused': { rejections: true },
  'when the connection breaks': { breaks: true },
  'in an order': { breaks: true, rejections: true, order: [{ column: 'n', desc: true, nulls_first: true }] },
};
for (const [name, options] of Object.entries(scenarios)) {
  const list = longIf(options.hasKey === false || options.rejections === true);
  test(`optimistic rows never duplicate, flicker or revert: ${name}`, { list }, async () => {
    const random = seeded(name);
    for (let run = scaled(30); run > 0; run--) {
      await runScenario(random, options);
    }
  });
}

test('a row does not reappear or vanish when write responses arrive before the live events', async () => {
  const table = new Table();
  const watch = createWatches(table).watch<Message>('t');
  let shown: string[] = [];
  watch.subscribe(({ rows }) => shown.push(rows.map(({ body }) => body).join()));
  await table.settle();
  async function completeWrite<T>(write: Promise<T>): Promise<T> {
    await table.step(); // commit the write
    await table.step(); // deliver the response, while the events stay queued
    return write;
  }
  async function deliverEvents(): Promise<string[]> {
    shown = [
      watch
        .getSnapshot()
        .rows.map(({ body }) => body)
        .join(),
    ];
    await table.settle();
    return [...new Set(shown)];
  }

  await completeWrite(watch.remove(await completeWrite(watch.insert({ body: 'ours' }))));
  assert.deepEqual(await deliverEvents(), ['']);

  table.commit('INSERT', { id: '1', body: 'of another' }, {});
  await completeWrite(watch.remove('1'));
  assert.deepEqual(await deliverEvents(), ['']);

  table.commit('INSERT', { id: '2', body: 'first' }, {});
  await table.settle();
  await completeWrite(watch.remove('2'));
  await completeWrite(watch.insert({ id: '2', body: 'second' }));
  assert.deepEqual(await deliverEvents(), ['second']);
});

test('equal watches share one subscription, which stays open briefly after the last listener', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const table = new Table();
  const { watch } = createWatches(table);
  const one = watch('SELECT * FROM t WHERE n = $1', [1]);
  assert.equal(watch('SELECT * FROM t WHERE n = $1', [1]), one);
  assert.notEqual(watch('SELECT * FROM t WHERE n = $1', [2]), one);
  assert.equal(table.opened, 0, 'a watch without a listener must not subscribe');
  const statuses: string[] = [];
  const stop = one.subscribe(({ status }) => statuses.push(status));
  one.subscribe(() => undefined)();
  await table.settle();
  assert.deepEqual(statuses, ['loading', 'live']);
  stop();
  stop();
  t.mock.timers.tick(4999);
  const again = one.subscribe(() => undefined);
  t.mock.timers.tick(60_000);
  assert.deepEqual([table.open, table.opened], [1, 1], 'a quick remount must reuse the subscription');
  again();
  t.mock.timers.tick(5000);
  assert.equal(table.open, 0);

  table.commit('INSERT', { body: 'while unwatched' }, {});
  one.subscribe(({ status }) => statuses.push(status));
  await table.settle();
  assert.deepEqual(statuses.slice(2), ['reconnecting', 'live']);
  assert.equal(one.getSnapshot().rows.length, 1);
});

test('a watch with a null query does not subscribe', async () => {
  const table = new Table();
  const none = createWatches(table).watch(null);
  let received: unknown;
  none.subscribe((snapshot) => (received = snapshot));
  assert.equal(received, none.getSnapshot());
  assert.deepEqual(received, { status: 'idle', rows: [], hasMore: false });
  assert.equal(table.opened, 0);
  await assert.rejects(none.insert({}), { code: 'INVALID_INPUT' });
});

test('an error keeps the rows, and refetch() subscribes again', async () => {
  const table = new Table();
  table.commit('INSERT', { body: 'stays' }, {});
  const watch = createWatches(table).watch('t');
  const statuses: string[] = [];
  watch.subscribe(({ status, rows }) => statuses.push(`${status} ${rows.length}`));
  await table.settle();
  const error = new KalamError('UNAUTHORIZED', 'access was revoked');
  table.emit({ type: 'error', error });
  await table.settle();
  assert.deepEqual(watch.getSnapshot(), { status: 'error', error, rows: watch.getSnapshot().rows, hasMore: false });
  watch.refetch();
  await table.settle();
  assert.deepEqual(statuses, ['loading 0', 'live 1', 'error 1', 'reconnecting 1', 'live 1']);
});

test('refetch() without a listener does not subscribe, because nothing would unsubscribe', async () => {
  const table = new Table();
  createWatches(table).watch('t').refetch();
  assert.equal(table.opened, 0);
});

test('after a disconnect, neither new nor existing watches show rows of the previous session', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const table = new Table();
  table.commit('INSERT', { body: 'secret' }, {});
  const { watch } = createWatches(table);
  const [seen, unseen] = [watch<Message>('t'), watch<Message>('t', { where: { n: null } })];
  for (const one of [unseen, seen]) {
    const stop = one.subscribe(() => undefined);
    await table.settle();
    assert.equal(one.getSnapshot().rows.length, 1);
    if (one === unseen) {
      stop();
      t.mock.timers.tick(5000);
    }
  }
  table.tokens.session++;
  table.emit({ type: 'error', error: new KalamError('DISCONNECTED', 'the client was disconnected') });
  await table.settle();
  assert.deepEqual([seen.getSnapshot().rows, watch('t', { where: { n: null } }).getSnapshot().rows], [[], []]);
  const shown: string[] = [];
  unseen.subscribe(({ status, rows }) => shown.push(`${status} ${rows.length}`));
  assert.deepEqual(shown, ['loading 0']);
});

test('a preload that is interrupted by a reconnect returns every row once', async () => {
  const table = new Table();
  table.commit('INSERT', { body: 'one' }, {});
  const preloading = createWatches(table).preload('t');
  const schema = table.schema;
  const [row] = table.rows;
  table.replaceEvents(
    ack(schema),
    batch([row!], true),
    { type: 'reconnecting' },
    ack(schema),
    update({ ...row!, n: 1 }, row!),
    batch([]),
  );
  await table.settle();
  assert.deepEqual((await preloading).rows, [{ ...row, n: 1 }]);
});

test('preloaded rows are shown immediately, and the subscription resumes after them', async () => {
  const table = new Table();
  table.commit('INSERT', { body: 'from the server' }, {});
  const preloading = createWatches(table).preload('t');
  await table.settle();
  const initial = JSON.parse(JSON.stringify(await preloading)) as Awaited<typeof preloading>;
  assert.equal(table.open, 0, 'a preload leaves no subscription');

  const watch = createWatches(table).watch<Message>('t', [], { initial });
  assert.equal(watch.getSnapshot(), watch.getServerSnapshot());
  assert.deepEqual(
    watch.getSnapshot().rows.map((row) => row.body),
    ['from the server'],
  );
  const [row] = watch.getSnapshot().rows;
  watch.subscribe(() => undefined);
  await table.settle();
  assert.equal(table.from, initial.seq);
  assert.equal(watch.getSnapshot().rows[0], row, 'an unchanged row is the same object');
  assert.equal(watch.getServerSnapshot().rows[0], row);
});

test('writes work before the first rows have arrived, and without a listener', async () => {
  for (const isWatched of [true, false]) {
    const table = new Table();
    table.commit('INSERT', { body: 'same', uid: 'u1' }, {});
    const watch = createWatches(table).watch<Message>('t');
    const viewer = new Viewer();
    if (isWatched) {
      watch.subscribe((snapshot) => viewer.see(snapshot));
    }
    const written = watch.insert({ body: 'same', uid: 'u2' }).then((row) => watch.update(row, { n: 1 }));
    await table.settle();
    assert.equal((await written)?.n, 1);
    assert.equal(viewer.failure, undefined);
    watch.subscribe((snapshot) => viewer.see(snapshot));
    await table.settle();
    assert.deepEqual(
      watch.getSnapshot().rows.map((row) => [row.uid, row.n, row.$key === row.id]),
      [
        ['u1', null, true],
        ['u2', 1, true],
      ],
    );
  }
});

test('a watch rejects ambiguous write targets and invalid table names, filters and orders', async () => {
  const { watch } = createWatches(new Table());
  await assert.rejects(watch('SELECT a.id FROM a JOIN b USING (id)').insert({}), /need the `table` option/);
  await assert.rejects(watch('t').update({} as never, { n: 1 }), /requires a watched row/);
  assert.throws(() => watch('t', { where: { room: undefined } }), /where.room is undefined/);
  assert.throws(() => watch('t', { orderBy: 'random()' }), /must list columns/);
  assert.throws(() => watch('t;DROP'), /invalid table name/);
});
