// Tests Temporal values as parameters and column values, against a real server.
/// <reference lib="esnext.temporal" />
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, test, type TestContext } from 'node:test';
import { Auth, type ClientOptions, createClient, sql } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { kalamDialect } from '@kalamdb/kysely';
import { drizzle } from '@kalamdb/orm';
import { sql as drizzleSql } from 'drizzle-orm';
import { pgTable, timestamp } from 'drizzle-orm/pg-core';
import { Kysely } from 'kysely';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { createItems } from './lib/native.js';

const server = await Server.start();
after(() => server.stop());
const ann = await server.createUser('ann');
await server.root().ok(`CREATE USER TABLE events (id INT PRIMARY KEY, at TIMESTAMPTZ, local TIMESTAMP, day DATE,
  clock TIME, span INTERVAL, spans INTERVAL[], times TIMESTAMPTZ[], doc JSON)`);

/** The columns as `kalam types` declares them. */
interface Event {
  id: number;
  at?: Date | null;
  local?: Date | null;
  day?: string | null;
  clock?: string | null;
  span?: string | null;
  spans?: Array<string | null> | null;
  times?: Array<Date | null> | null;
  doc?: unknown;
}
type Schema = { events: { row: Event; new: Event } };

const FIND = 'SELECT id FROM events WHERE at = $1 AND span = ANY($2)';
declare global {
  interface KalamQueries {
    [FIND]: { params: [Date | string | null, ReadonlyArray<string | null> | null]; row: { id: number } };
  }
}

const { Duration, Instant, PlainDate, PlainDateTime, PlainTime, ZonedDateTime } = Temporal;
const instant = Instant.from('2026-07-01T10:00:00.1234Z');
const paris = ZonedDateTime.from('2026-07-01T12:00:00.1234+02:00[Europe/Paris]');
const span = Duration.from('-P1DT2H');

async function connect(t: TestContext, more?: Partial<ClientOptions>) {
  const client = createClient<Schema>({ url: server.url, authProvider: () => Auth.jwt(ann.token!), ...more });
  t.after(() => client.disconnect());
  await ann.ok('DELETE FROM events WHERE TRUE');
  return client;
}

const intervals = {
  PT0S: '00:00:00',
  P1Y14M1W1DT100H: '2 years 2 mons 8 days 100:00:00',
  'P1Y1M1DT90M61.5S': '1 year 1 mon 1 day 01:31:01.5',
  '-P1Y2M3W4DT5H6M7.000008999S': '-1 years -2 mons -25 days -05:06:07.000008',
  '-P1D': '-1 days',
  '-PT0.000001S': '-00:00:00.000001',
  '-PT0.000000999S': '00:00:00',
  'PT10.000000001S': '00:00:10',
};

test('Temporal can read a negative duration that was stored as text or JSON', async (t) => {
  const client = await connect(t);
  const [row] = await client.sql<object>`SELECT ${span}::TEXT AS text, ${{ span }}::JSONB ->> 'span' AS json`;
  assert.deepEqual(row, { text: String(span), json: String(span) });
});

test('each class has the meaning of its SQL type', async (t) => {
  const client = await connect(t);
  const cases: [unknown, string, string][] = [
    [instant, 'TIMESTAMPTZ', '2026-07-01 10:00:00.1234+00'],
    [Instant.from('1969-12-31T23:59:59.999999999Z'), 'TIMESTAMPTZ', '1969-12-31 23:59:59.999999+00'],
    [paris, 'TIMESTAMPTZ', '2026-07-01 10:00:00.1234+00'],
    [paris.withCalendar('japanese'), 'TIMESTAMP', '2026-07-01 10:00:00.1234'],
    [PlainDateTime.from('2026-07-01T12:00:00.000001[u-ca=hebrew]'), 'TIMESTAMP', '2026-07-01 12:00:00.000001'],
    [PlainDate.from('0001-01-01'), 'DATE', '0001-01-01'],
    [PlainDate.from('2026-07-01').withCalendar('hebrew'), 'DATE', '2026-07-01'],
    [PlainTime.from('23:59:59.999999999'), 'TIME', '23:59:59.999999'],
    [Duration.from({ milliseconds: -1500, microseconds: -1 }), 'INTERVAL', '-00:00:01.500001'],
    [[span, null], 'INTERVAL[]', '{"-1 days -02:00:00",NULL}'],
    ...Object.entries(intervals).map(([iso, text]): [unknown, string, string] => [
      Duration.from(iso),
      'INTERVAL',
      text,
    ]),
  ];
  for (const [value, type, text] of cases) {
    assert.deepEqual(await client.sql(`SELECT $1::${type}::TEXT AS text`, [value]), [{ text }]);
  }
  await assert.rejects(client.query('SELECT $1::DATE', [PlainDate.from('-000001-01-01')]), { sqlstate: /^22/ });
});

test('a class without an SQL type is rejected, and does not end a watch', async (t) => {
  const client = await connect(t);
  const watch = client.watch('events');
  t.after(watch.subscribe(() => {}));
  await watch.ready();
  for (const day of [Temporal.PlainYearMonth.from('2026-07'), Temporal.PlainMonthDay.from('07-01')]) {
    const error = { code: 'INVALID_INPUT', message: `${day[Symbol.toStringTag]} has no SQL type; use toPlainDate()` };
    await assert.rejects(client.sql`SELECT ${[day]}`, error);
    // @ts-expect-error The types reject it too.
    await assert.rejects(watch.insert({ id: 1, day }), error);
  }
  // @ts-expect-error A duration is not a timestamp.
  await assert.rejects(client.insert('events', { id: 1, at: span }), { code: 'SQL_EXECUTION_ERROR' });
  assert.deepEqual([watch.getSnapshot().status, watch.getSnapshot().rows], ['live', []]);
});

test('transactions, live queries and query builders accept them', async (t) => {
  const client = await connect(t);
  const watches = [client.watch(FIND, [paris, [span]]), client.watch('events', { where: { at: instant } })];
  for (const watch of watches) {
    t.after(watch.subscribe(() => {}));
    await watch.ready();
  }
  await client.transaction([sql`INSERT INTO events (id, at, span) VALUES (1, ${paris}, ${span})`]);
  await client.transaction((tx) => tx.insert('events', { id: 2, at: instant, span }));
  await client.insert('events', { id: 3, at: instant.add({ microseconds: 1 }), span });
  await client.update('events', 3, { doc: { paris } });
  for (const watch of watches) {
    await eventually(() =>
      assert.deepEqual(
        watch
          .getSnapshot()
          .rows.map(({ id }) => id)
          .sort(),
        [1, 2],
      ),
    );
  }
  assert.deepEqual(await client.sql`SELECT doc FROM events WHERE id = 3`, [{ doc: { paris: String(instant) } }]);

  const events = pgTable('events', { at: timestamp({ withTimezone: true }) });
  const found = drizzle(client).select().from(events).where(drizzleSql`${events.at} = ${paris}`);
  assert.equal((await found).length, 2);
  const kysely = new Kysely<{ events: { at: Temporal.Instant } }>({ dialect: kalamDialect(client) });
  assert.equal((await kysely.selectFrom('events').select('at').where('at', '=', instant).execute()).length, 2);
});

const row = {
  id: 1,
  at: paris,
  local: PlainDateTime.from('2026-07-01T12:00:00.000001999'),
  day: PlainDate.from('2026-07-01').withCalendar('hebrew'),
  clock: PlainTime.from('12:00:00.00012'),
  span,
  spans: Object.keys(intervals).map((iso) => Duration.from(iso)),
  times: [instant, null, new Date(0)],
  doc: { paris, span },
};
/** Returns the columns of a row as JSON, in which a date has its microseconds. */
const columnsOf = (shown: object) => JSON.stringify(Object.keys(row).map((name) => shown[name as never]));

test('an optimistic row equals the committed one', async (t) => {
  const client = await connect(t);
  const watch = client.watch('events');
  const pending: object[] = [];
  t.after(watch.subscribe(({ rows }) => pending.push(...rows.filter(({ $pending }) => $pending))));
  await watch.ready();
  await watch.insert(row);
  const [stored] = await client.sql`SELECT * FROM events`;
  assert.equal(columnsOf(pending[0]), columnsOf(stored));
});

test('a queued write survives a reload', async (t) => {
  const disk = new Map<string, string>();
  const queue = createQueue();
  const first = await connect(t, { queue, storage: await openAsyncStorage(createItems(disk)) });
  const cached = first.watch('events');
  const stop = cached.subscribe(() => {});
  await cached.ready();
  stop();
  await eventually(() => assert.match([...disk.values()].join(), /subscription_ack/));

  const network = t.mock.method(globalThis, 'fetch', () => Promise.reject(new TypeError('Network request failed')));
  first.insert('events', row).catch(() => undefined);
  await eventually(() => assert.equal(queue.pending, 1));
  const storage = await openAsyncStorage(createItems(new Map(disk)));
  await queue.discard(queue.waiting[0]);

  const reloaded = createQueue();
  const second = createClient({ url: server.url, auth: Auth.jwt(ann.token!), queue: reloaded, storage });
  t.after(() => second.disconnect());
  const watch = second.watch('events');
  t.after(watch.subscribe(() => {}));
  await eventually(() => assert.ok(watch.getSnapshot().rows[0]?.$pending));
  const pending = columnsOf(watch.getSnapshot().rows[0]);
  network.mock.restore();
  await second.connect();
  await eventually(() => assert.equal(reloaded.pending, 0));
  assert.deepEqual((await second.sql`SELECT * FROM events`).map(columnsOf), [pending]);
});

test("the client accepts a polyfill's value where Temporal is missing", () => {
  const code = `delete globalThis.Temporal;
    const { Auth, createClient } = await import('@kalamdb/client');
    const client = createClient({ url: '${server.url}', auth: Auth.jwt('${ann.token}') });
    const day = { [Symbol.toStringTag]: 'Temporal.PlainDate', toString: () => '2026-07-01[u-ca=hebrew]' };
    console.log((await client.sql('SELECT $1::DATE AS day', [day]))[0].day);
    await client.disconnect();`;
  const args = ['--import', 'tsx', '--input-type=module', '-e', code];
  assert.equal(execFileSync(process.execPath, args, { encoding: 'utf8' }), '2026-07-01\n');
});
