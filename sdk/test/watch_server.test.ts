// Tests watches against a real server. The rows of a watch must equal the result of the same SELECT.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { core, createClient, type Client, type Snapshot, type Watch } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { eventually, scaled, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { createItems } from './lib/native.js';

let server: Server;
let client: Client;
let other: Client;
before(async () => {
  server = await Server.start();
  const connect = () => createClient({ url: server.url, auth: { type: 'jwt', token: server.rootToken() } });
  [client, other] = [connect(), connect()];
  await client.query('CREATE NAMESPACE w');
});
after(async () => {
  await Promise.all([client.disconnect(), other.disconnect()]);
  await server.stop();
});

interface Item {
  id: number;
  at: number;
  body: string;
}
const live = (watch: Watch<Item>) => eventually(() => assert.equal(watch.getSnapshot().status, 'live'));
const bodies = ({ rows }: Snapshot<Item>) => rows.map((row) => row.body).join();

test('the option `last` returns the last rows in the given order', async () => {
  await client.query('CREATE TABLE w.items (id INT PRIMARY KEY, at INT, body TEXT)');
  await client.query(`INSERT INTO w.items VALUES (1, 10, 'a'), (2, 30, 'c'), (3, 20, 'b'), (4, 40, 'd')`);
  const watch = client.watch<Item>('w.items', { where: { at: [10, 20, 25, 30, 40] }, orderBy: 'at', last: 3 });
  watch.subscribe(() => undefined);
  await live(watch);
  assert.equal(bodies(watch.getSnapshot()), 'b,c,d');
  await watch.insert({ id: 5, at: 25, body: 'new' });
  await eventually(() => assert.equal(bodies(watch.getSnapshot()), 'new,c,d'));
  await other.query('DELETE FROM w.items WHERE id = 4');
  await eventually(() => assert.equal(bodies(watch.getSnapshot()), 'b,new,c'));
});

test('a copy of a pending row keeps $pending, which is never sent', async (t) => {
  await client.query(`CREATE TABLE w.copies (id INT PRIMARY KEY, data JSONB);
    CREATE FUNCTION w.id_of(id INT, data JSONB) RETURNS INT LANGUAGE sql AS 'SELECT id'`);
  const watch = client.watch<{ id: number; data: unknown }>('SELECT id, data FROM w.copies');
  t.after(watch.subscribe(() => undefined));
  await watch.ready();
  const sent = watch.insert({ id: 1, data: null });
  const copy = { ...watch.getSnapshot().rows[0]!, _seq: undefined };
  assert.equal(copy.$pending, true);
  await sent;
  await eventually(() => assert.ok(!{ ...watch.getSnapshot().rows[0]! }.$pending));

  await watch.insert({ ...copy, id: 2, data: copy });
  await client.insert('w.copies', { ...copy, id: 3 });
  await client.update('w.copies', 3, { ...copy, id: undefined, data: { $pending: true } });
  const rows = await client.sql<{ data: object }>`SELECT data FROM w.copies ORDER BY id`;
  assert.deepEqual(
    rows.map((row) => Object.hasOwn(row.data ?? {}, '$pending')),
    [false, false, true],
  );
  assert.equal(await client.call('w.id_of', copy), 1);
});

test('optimistic rows get column defaults, and respect the filter, order and limit of a watch', async () => {
  await client.query(`CREATE TABLE w.tasks (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT NOT NULL,
    done BOOLEAN NOT NULL DEFAULT FALSE, owner TEXT NOT NULL DEFAULT CURRENT_USER(),
    at TIMESTAMP NOT NULL DEFAULT NOW())`);
  await client.query(
    "INSERT INTO w.tasks (id, body, at) VALUES (1, 'a', '2026-01-01'), (2, 'b', '2026-01-02'), " +
      "(3, 'c', '2026-01-03')",
  );
  interface Task {
    id: string;
    body: string;
    done: boolean;
    owner: string;
    at: Date;
  }
  const { token } = await server.createUser('ann', 'dba');
  const annas = createClient({ url: server.url, auth: { type: 'jwt', token } });
  const open = annas.watch<Task>('w.tasks', { where: { done: false }, orderBy: 'at', last: 3 });
  const done = annas.watch<Task>('w.tasks', { where: { done: true } });
  const first = annas.watch<Task>('SELECT * FROM w.tasks ORDER BY id LIMIT 2');
  const watches = [open, done, first];
  watches.forEach((watch) => watch.subscribe(() => undefined));
  await eventually(() => assert.ok(watches.every((watch) => watch.getSnapshot().status === 'live')));
  const shown = () =>
    watches.map((watch) =>
      watch
        .getSnapshot()
        .rows.map((row) => row.body)
        .join(),
    );

  const inserting = open.insert({ body: 'new' });
  assert.deepEqual(shown(), ['b,c,new', '', 'a,b']);
  const [, , row] = open.getSnapshot().rows;
  assert.deepEqual([row!.$pending, row!.done, row!.owner], [true, false, 'ann']);
  assert.ok(Math.abs(row!.at.getTime() - Date.now()) < 60_000);
  const id = (await inserting).id;

  const ticking = open.update('2', { done: true });
  assert.match(shown()[0]!, /^(a,)?c,new$/); // row `a` may already be among the last three rows, which the watch shows
  assert.ok(first.getSnapshot().rows[1]!.done, 'other watches of the table see it too');
  const unticking = open.update('2', { done: false });
  assert.equal(shown()[0], 'b,c,new');
  await Promise.all([ticking, unticking]);
  await open.remove(id);
  await eventually(() => assert.deepEqual(shown(), ['a,b,c', '', 'a,b']));
  await annas.disconnect();
});

test('a JSON value is written back as it was read', async () => {
  await client.query('CREATE TABLE w.settings (id INT PRIMARY KEY, v JSON)');
  const watch = client.watch<{ id: number; v: unknown }>('w.settings', { orderBy: 'id' });
  watch.subscribe(() => undefined);
  await watch.ready();
  const values = ['1.10', 'true', 'null', 'hello "you"\n', '{"a":1}', '', 1.5, 0, false, { a: ['1', { b: null }] }, []];
  for (const [id, v] of values.entries()) {
    const inserting = watch.insert({ id, v });
    assert.deepEqual(watch.getSnapshot().rows[id]!.v, v, 'the optimistic row has the same value');
    assert.deepEqual((await inserting).v, v);
    assert.deepEqual((await watch.update(id, { v: watch.getSnapshot().rows[id]!.v }))!.v, v);
  }
  const stored = await client.sql<{ v: unknown }>`SELECT v FROM w.settings ORDER BY id`;
  assert.deepEqual(
    stored.map(({ v }) => v),
    values,
  );
  assert.equal((await watch.update(0, { v: null }))!.v, null);

  // A cell contains JSON text. Writing the cell stores the JSON value, and does not encode the text as a string.
  await client.update('w.settings', 0, { v: '1.10' });
  const cell = (await client.queryOne('SELECT v FROM w.settings WHERE id = 0'))!.v;
  assert.equal((await watch.update(1, { v: cell }))!.v, '1.10');
  const cells = client.watch<{ v: unknown }>('w.settings', {}, { cells: true });
  await cells.update(2, { v: '1.10' });
  assert.deepEqual(await client.sql`SELECT v FROM w.settings WHERE id < 3`, Array(3).fill({ v: '1.10' }));
});

test('a column can have the name of a property of Object.prototype', async () => {
  await client.query(`CREATE TABLE w.cars (id INT PRIMARY KEY, body TEXT, "constructor" TEXT, n INT);
    INSERT INTO w.cars VALUES (1, 'a', 'Lotus', 0)`);
  const sql = 'SELECT id, body AS "__proto__", "constructor", n FROM w.cars ORDER BY id';
  const car = (id: number, body: string | null, constructor: string | null, n: number) => [
    ['id', id],
    ['__proto__', body],
    ['constructor', constructor],
    ['n', n],
  ];
  assert.deepEqual((await client.sql(sql)).map(Object.entries), [car(1, 'a', 'Lotus', 0)]);
  assert.equal(String(Object.entries((await client.queryOne(sql))!)[1]), '__proto__,a');

  const watch = client.watch<Record<string, unknown>>(sql);
  const shown = () => watch.getSnapshot().rows.map(({ _seq, $pending, ...row }) => Object.entries(row));
  watch.subscribe(() => undefined);
  await watch.ready();
  assert.deepEqual(shown(), [car(1, 'a', 'Lotus', 0)]);

  // Optimistic writes that do not mention the columns leave them unchanged.
  const writes = [watch.update(1, { n: 1 }), watch.insert({ id: 2, n: 2 })];
  assert.deepEqual(shown(), [car(1, 'a', 'Lotus', 1), car(2, null, null, 2)]);
  await Promise.all(writes);

  // The server sends only the appended part of a long string.
  const long = 'x'.repeat(2000);
  for (const body of [long, `${long}y`]) {
    await other.update('w.cars', 1, { body });
    await eventually(() => assert.deepEqual(shown(), [car(1, body, 'Lotus', 1), car(2, null, null, 2)]));
  }
});

test('a watch can insert into a STREAM table', async () => {
  await client.query("CREATE TABLE w.typing (who TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60)");
  const typing = client.watch<{ who: string }>('w.typing');
  typing.subscribe(() => undefined);
  assert.equal((await typing.insert({ who: 'ann' })).who, 'ann');
  await eventually(() =>
    assert.deepEqual(
      typing.getSnapshot().rows.map((row) => row.who),
      ['ann'],
    ),
  );
});

test('a watch can update and remove rows of a table without a primary key', async () => {
  await client.query('CREATE TABLE w.plain (id INT, at INT, body TEXT)');
  const watch = client.watch<Item>('SELECT * FROM w.plain ORDER BY at DESC');
  watch.subscribe(() => undefined);
  await live(watch);
  const row = await watch.insert({ id: 1, at: 1, body: 'one' });
  await watch.insert({ id: 1, at: 2, body: 'two' });
  assert.equal(bodies(watch.getSnapshot()), 'two,one');
  assert.equal((await watch.update(row, { body: 'uno' }))?.body, 'uno');
  assert.equal((await watch.update(row, { body: 'eins' }))?.body, 'eins');
  assert.equal(bodies(watch.getSnapshot()), 'two,eins');
  await watch.remove(row);
  await eventually(() => assert.equal(bodies(watch.getSnapshot()), 'two'));
});

test('a watch rejects writes if its rows do not contain the key of the table', async () => {
  await client.query('CREATE TABLE w.orders (id INT PRIMARY KEY, at INT, body TEXT)');
  await client.query("INSERT INTO w.orders VALUES (1, 2, 'a'), (2, 1, 'b')");
  const others = [
    'SELECT at AS id, count(*) AS n FROM w.orders GROUP BY at',
    'SELECT max(id) AS id FROM w.orders',
    'SELECT id AS at, body FROM w.orders',
  ];
  for (const sql of others) {
    const watch = client.watch<Item>(sql);
    // The watch rejects remove() even before its first rows have arrived.
    await assert.rejects(watch.remove('1'), { code: 'INVALID_INPUT' }, sql);
    watch.subscribe(() => undefined);
    await live(watch);
    await assert.rejects(watch.remove(watch.getSnapshot().rows[0]!), { code: 'INVALID_INPUT' }, sql);
  }
  for (const sql of ['SELECT body, o.id FROM w.orders AS o', 'SELECT "id" FROM w.orders']) {
    await client.watch<Item>(sql).update('1', { body: sql });
    assert.deepEqual(await client.sql('SELECT body FROM w.orders WHERE id = 1'), [{ body: sql }]);
  }
  assert.equal((await client.sql('SELECT id FROM w.orders')).length, 2);
});

test('after random writes by two clients, a watch equals a new SELECT', async () => {
  const random = seeded('watch a server');
  await client.query('CREATE TABLE w.random (id INT PRIMARY KEY, at INT, body TEXT)');
  const queries = [
    'SELECT * FROM w.random',
    'SELECT id, body FROM w.random WHERE at > 2 ORDER BY body, id',
    'SELECT * FROM w.random ORDER BY at DESC NULLS LAST, id LIMIT 5',
    'SELECT at, count(*) AS n FROM w.random GROUP BY at ORDER BY at',
  ];
  const watches = queries.map((sql) => client.watch<Item>(sql));
  watches.forEach((watch) => watch.subscribe(() => undefined));
  const writes: Promise<unknown>[] = [];
  for (let i = scaled(200); i > 0; i--) {
    const id = random.int(20);
    const body = random.pick(['a', 'B', 'ü', '\u{1f600}', '\uffee']);
    const values = { at: random.pick([null, 1, 2, 3, 4]) as number, body };
    const by = random.pick([watches[0]!, watches[1]!]);
    const write = random.pick([
      () => by.insert({ id, ...values }),
      () => by.update(String(id), values),
      () => by.remove(String(id)),
      () => other.query('UPDATE w.random SET at = $1 WHERE id = $2', [values.at, id]),
    ]);
    writes.push(write().catch((error: { code: string }) => assert.match(error.code, /SQL_EXECUTION_ERROR|NOT_FOUND/)));
    if (random.chance(0.2)) {
      await Promise.all(writes);
    }
  }
  await Promise.all(writes);
  for (const [i, sql] of queries.entries()) {
    const expected = await other.sql(sql);
    const text = (rows: readonly object[]) =>
      rows.map((row) => {
        const { _seq, _deleted, ...columns } = row as Record<string, unknown>;
        return JSON.stringify(columns);
      });
    await eventually(() => {
      const [now, then] = [text(watches[i]!.getSnapshot().rows), text(expected)];
      assert.deepEqual(sql.includes('ORDER') ? now : now.sort(), sql.includes('ORDER') ? then : then.sort(), sql);
    });
  }
});

test('a streamed answer arrives in events of constant size, for every kind of result', async () => {
  await client.query(`CREATE TABLE w.answers (id INT PRIMARY KEY, at INT, body TEXT);
    INSERT INTO w.answers VALUES (1, 1, 'a'), (2, 1, repeat('b', 500)), (3, 2, NULL)`);
  const queries = [
    'SELECT id, body FROM w.answers ORDER BY id',
    'SELECT body FROM w.answers ORDER BY id',
    'SELECT id, body FROM w.answers ORDER BY id LIMIT 5',
    'SELECT a.id, a.body, b.body AS other FROM w.answers a JOIN w.answers b ON b.id = 2 ORDER BY a.id',
  ];
  const ambiguous = 'SELECT at, body FROM w.answers ORDER BY body LIMIT 5'; // only the text distinguishes two rows
  const watches = [...queries, ambiguous].map((sql) => client.watch<Item>(sql));
  watches.forEach((watch) => watch.subscribe(() => undefined));
  const socket = await Socket.open(server.root());
  queries.forEach((sql, i) => socket.subscribe(`q${i}`, sql, { deltas: true }));
  socket.subscribe('partial', queries[0], { deltas: true, last_rows: 1 });
  await Promise.all([...watches.map(live), socket.sync()]);
  assert.equal((await socket.take(1, 'partial'))[0].code, 'UNSUPPORTED');

  const chunk = '"é\\\n😀'.repeat(10);
  for (const value of [...Array<string>(8).fill('body || $1'), "'a' || left($1, 1)", 'nullif($1, $1)']) {
    await other.query(`UPDATE w.answers SET body = ${value} WHERE id = 1`, [chunk]);
    await socket.sync();
    for (const [i, sql] of [...queries, ambiguous].entries()) {
      const expected = (await other.sql<Item>(sql, [])).map((row) => row.body).join();
      await eventually(() => assert.equal(bodies(watches[i].getSnapshot()), expected, sql));
    }
  }
  const sizes = socket.messages.filter(({ type }) => type === 'change').map((event) => JSON.stringify(event).length);
  assert.equal(sizes.length, 10 * queries.length);
  assert.ok(Math.max(...sizes) < 400, String(sizes));
  await socket.close();
});

test('a draft in a STREAM table arrives in events of constant size, also for watches that start meanwhile', async () => {
  await client.query(`CREATE TABLE w.drafts (id INT PRIMARY KEY, body TEXT)
    WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 60)`);
  const sql = 'SELECT id, body FROM w.drafts WHERE id = 1';
  const socket = await Socket.open(server.root());
  const write = (n: number) => other.query('INSERT INTO w.drafts VALUES (1, $1)', ['é'.repeat(20 * n)]);
  const sizes = async () => {
    await socket.sync();
    const events = socket.messages.splice(0).filter(({ type }) => type === 'change');
    return events.map((event) => (event.appended ? JSON.stringify(event).length < 400 : 'full'));
  };

  // A load may miss a version that is replaced while it reads, so no delta refers to such a version.
  await write(1);
  socket.subscribe('draft', sql, { deltas: true });
  await sizes();
  for (let n = 2; n <= 30; n++) {
    await write(n);
  }
  assert.deepEqual(await sizes(), ['full', ...Array<boolean>(28).fill(true)]);
  await socket.close();

  const watches: Watch<Item>[] = [];
  const statuses = new Set<string>();
  for (let n = 31; n <= 60; n++) {
    const watch = client.watch<Item>(`${sql} AND ${n} > 0`);
    watch.subscribe(() => statuses.add(watch.getSnapshot().status));
    watches.push(watch);
    await write(n);
  }
  const shown = () => new Set(watches.map((watch) => bodies(watch.getSnapshot())));
  await eventually(() => assert.deepEqual(shown(), new Set(['é'.repeat(1200)])));
  assert.ok(!statuses.has('reconnecting') && !statuses.has('error'), [...statuses].join());
});

test('a join shows pending rows with their defaults, and keeps their keys', async (t) => {
  const me = '11111111-1111-4111-8111-111111111111';
  await client.query(`CREATE TABLE w.likes (post INT, emoji TEXT); INSERT INTO w.likes VALUES (1, 'x'), (1, 'y');
    CREATE TABLE w.posts (id SERIAL PRIMARY KEY, room INT, body TEXT, reply_to INT,
      author UUID DEFAULT auth.uid(), owner TEXT DEFAULT (auth.uid())::text)`);
  const own = createClient({
    url: server.url,
    auth: { type: 'jwt', token: (await server.createUser(me, 'dba')).token },
  });
  t.after(() => own.disconnect());
  const open = (sql: string, room = 1) => own.watch(sql, [room], { table: 'w.posts' });
  const join = 'FROM w.posts p LEFT JOIN w.likes l ON post = p.id';
  const queries = [
    `SELECT p.*, emoji ${join} WHERE p.room = $1 ORDER BY p.id`,
    `SELECT p.*, count(emoji) ${join} WHERE room = $1 GROUP BY p.id ORDER BY p.id DESC LIMIT 5`,
    'SELECT r.id AS parent, p.* FROM w.posts AS p LEFT JOIN w.posts r ON r.id = p.reply_to WHERE p.room = $1',
    'SELECT *, (SELECT count(*) FROM w.likes WHERE post = id OR false) FROM w.posts WHERE room = $1',
  ];
  const watches = queries.map((sql) => open(sql));
  const otherRooms = queries.map((sql) => open(sql, 2));
  for (const watch of [...watches, ...otherRooms]) {
    watch.subscribe(() => undefined);
    await watch.ready();
  }
  const shown = (of = watches) => of.flatMap((watch) => watch.getSnapshot().rows);

  // The client cannot prove that the row belongs to the other joins.
  const sending = watches[0].insert({ room: 1, body: 'a' });
  assert.deepEqual(
    watches.map((watch) => shown([watch]).map((row) => [row.$pending, row.author, row.owner])),
    [[[true, me, me]], [], [], [[true, me, me]]],
  );
  assert.deepEqual(shown(otherRooms), []);
  const [{ $key }] = shown();
  await sending;
  await eventually(() =>
    assert.deepEqual(
      shown().map((row) => row.id),
      [1, 1, 1, 1, 1],
    ),
  );
  assert.equal(shown().filter((row) => row.$key === $key).length, queries.length);

  const updating = watches[1].update($key, { body: 'b' });
  assert.equal(watches[2].getSnapshot().rows[0].body, 'b');
  await updating;
  const removing = watches[2].remove($key);
  assert.deepEqual(shown(), []);
  assert.equal((await removing)!.body, 'b');
});

test('a pending row appears in its own watch, and in those that it certainly matches', async () => {
  await client.query(`CREATE TABLE w.replies (id SERIAL PRIMARY KEY, room INT, parent INT, body TEXT,
    pinned BOOLEAN DEFAULT false, shard INT DEFAULT (floor(random() * 2)))`);
  const select = (rest: string, ...params: unknown[]) => client.watch(`SELECT id, body FROM w.replies ${rest}`, params);
  const own = select('WHERE parent > 0');
  const certain = [
    select(''),
    select('r WHERE r.room = $1 AND parent = $2 ORDER BY id DESC LIMIT 5', 1, 7),
    client.watch('SELECT id AS key, room AS id, pinned FROM w.replies WHERE room = $1 AND pinned = $2', [1, false]),
    client.watch('w.replies', { where: { room: [1, 2], body: 'null' } }),
  ];
  const others = [
    select('WHERE parent IS NULL'),
    select('WHERE pinned'),
    select('WHERE room = 2'),
    select('WHERE room = $1', 2),
    select('WHERE room = $1 AND room = $2', 2, 1),
    select("WHERE room = $1 AND body LIKE 'x%'", 1),
    select('WHERE room = $1 AND (pinned OR parent = 8)', 1),
    select('ORDER BY id OFFSET 1 LIMIT 5'),
    select('WHERE body = $1', null),
    select('ORDER BY id LIMIT 0::int'),
    client.watch("SELECT id, unnest('{}'::int[]) FROM w.replies"),
    client.watch('w.replies', { where: { body: null } }),
    client.watch('w.replies', { where: { shard: null } }),
  ];
  const watches = [own, ...certain, ...others];
  await Promise.all(watches.map((watch) => (watch.subscribe(() => undefined), watch.ready())));
  const counts = () => watches.map((watch) => watch.getSnapshot().rows.length);
  const expected = watches.map((watch) => Number(!others.includes(watch)));

  const sending = own.insert({ room: 1, parent: 7, body: 'null' });
  assert.deepEqual(counts(), expected);
  assert.deepEqual(structuredClone(certain[2].getSnapshot().rows[0]), {
    key: null,
    id: 1,
    pinned: false,
    _seq: null,
    $pending: true,
  });
  const row = await sending;
  await client[core].live.sync();
  assert.deepEqual(counts(), expected);
  await assert.rejects(certain[2].update(row, { body: 'x' }), /requires the key columns/);
});

test('a pending row is placed by its value, and any form that the server accepts commits', async () => {
  const cases: [type: string, stored: string, predictable: unknown[], others: unknown[]][] = [
    ['TIME', "('08:00'), ('10:00')", ['09:00:00', '09:00:00.5', '07:15'], ['9:30']],
    ['NUMERIC', '(1), (2.5)', ['1.25', 2], [1e-7, 1e21, '+3']],
    ['DOUBLE', '(1.5), (3)', ['1.5', 2, Number.NaN, -Infinity], []],
    ['BOOLEAN', '(true)', [false], ['false', 't']],
    ['BIGINT', '(5), (10)', ['007', 11n, -3], []],
    ['TIMESTAMP', "('2026-01-02')", ['2026-01-01', new Date(), 'infinity'], ['epoch']],
    ['UUID', "('55555555-5555-4555-8555-555555555555')", [], ['11111111111141118111111111111111']],
  ];
  for (const [i, [type, stored, predictable, others]] of cases.entries()) {
    await client.query(
      `CREATE TABLE w.typed${i} (id SERIAL PRIMARY KEY, v ${type}); INSERT INTO w.typed${i} (v) VALUES ${stored}`,
    );
    const sql = `SELECT id, v FROM w.typed${i} ORDER BY v, id`;
    const watch = client.watch(sql);
    const keys = () => watch.getSnapshot().rows.map(({ $key }) => $key);
    watch.subscribe(() => undefined);
    await watch.ready();
    for (const v of [...predictable, ...others]) {
      const sending = watch.insert({ v });
      const pending = keys();
      await sending;
      await client[core].live.sync();
      assert.deepEqual(
        others.includes(v) ? pending.length : pending,
        others.includes(v) ? keys().length : keys(),
        `${v}`,
      );
      assert.deepEqual(
        watch.getSnapshot().rows.map(({ id }) => id),
        (await client.sql(sql)).map(({ id }) => id),
      );
    }
  }
});

test('the first write to a STREAM table is one request, and is not repeated if its response is lost', async (t) => {
  await client.query("CREATE TABLE w.signals (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60)");
  const send = fetch;
  let statuses: number[] = [];
  let isLost = false;
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    const response = await send(url, init);
    return init.body && statuses.push(response.status) === 1 && isLost
      ? Promise.reject(new TypeError('lost'))
      : response;
  });
  for (const n of [0, 1, 2, 3]) {
    const device = n % 2 === 1 && { queue: createQueue(), storage: await openAsyncStorage(createItems(new Map())) };
    const own = createClient({ url: server.url, auth: { type: 'jwt', token: server.rootToken() }, ...device });
    [statuses, isLost] = [[], n > 1];
    const sending = own.watch('w.signals').insert({ n });
    await (isLost ? assert.rejects(sending) : sending.then(() => assert.deepEqual(statuses, [200])));
  }
  assert.deepEqual(
    (await client.sql`SELECT n FROM w.signals ORDER BY n`).map(({ n }) => n),
    [0, 1, 2, 3],
  );
});

test("a device's first write to a STREAM table is never retained or sent late", async (t) => {
  await client.query("CREATE TABLE w.beats (n INT NOT NULL) WITH (TYPE = 'STREAM', TTL_SECONDS = 60)");
  const openDevice = async () => {
    const [queue, storage] = [createQueue(), await openAsyncStorage(createItems(new Map()))];
    return {
      queue,
      own: createClient({ url: server.url, auth: { type: 'jwt', token: server.rootToken() }, queue, storage }),
    };
  };
  for (const [row, sqlstate] of [
    [{ n: null }, '23502'],
    [{ unknown: 1 }, '42703'],
  ] as const) {
    const { queue, own } = await openDevice();
    await Promise.all([1, 2].map(() => assert.rejects(own.insert('w.beats', row), { sqlstate })));
    assert.deepEqual([queue.pending, queue.refused], [0, []]);
  }

  const send = fetch;
  const statuses: number[] = [];
  let isOffline = true;
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    if (!init.body) {
      return send(url, init); // a probe
    }
    if (isOffline) {
      isOffline = false;
      throw new TypeError('fetch failed');
    }
    const response = await send(url, init);
    statuses.push(response.status);
    return response;
  });
  const { queue, own } = await openDevice();
  await assert.rejects(own.insert('w.beats', { n: 1 }), { code: 'NETWORK' });
  assert.deepEqual([statuses, queue.pending, queue.refused], [[200], 0, []]);
  assert.deepEqual(await client.sql`SELECT n FROM w.beats`, []);
});

test('a watch reloads if a transaction replaces its table, and ends if the table is dropped', async () => {
  const create = (name: string, body: string, type = 'SHARED') =>
    `CREATE TABLE w.${name} (id INT PRIMARY KEY, at INT, body TEXT) WITH (TYPE = '${type}');
      INSERT INTO w.${name} VALUES (${body.length}, 1, '${body}')`;
  const rename = (from: string, to: string) => `ALTER TABLE w.${from} RENAME TO ${to}`;
  await other.query(`${create('notes', 'a')}; ${create('older', 'bb')}`);
  const watches = [client.watch<Item>('w.notes'), client.watch<Item>('w.notes', { orderBy: 'id', last: 50 })];
  const stops = watches.map((watch) => watch.subscribe(() => undefined));
  await Promise.all(watches.map(live));
  const show = (expected: string) =>
    eventually(() => watches.forEach((watch) => assert.equal(bodies(watch.getSnapshot()), expected)));

  for (const [expected, migration, stored = 'notes'] of [
    ['bb', `${rename('notes', 'swap')}; ${rename('older', 'notes')}; ${rename('swap', 'older')}`],
    ['ccc', `${create('next', 'ccc')}; DROP TABLE w.notes; ${rename('next', 'notes')}`],
    ['dddd', `DROP TABLE w.notes; ${create('notes', 'dddd', 'USER')}`],
    ['a', 'DROP TABLE w.notes; CREATE VIEW w.notes AS SELECT *, _seq FROM w.older', 'older'],
    ['eeeee', `DROP VIEW w.notes; ${create('notes', 'eeeee')}`],
  ]) {
    await other.query(`BEGIN; ${migration}; COMMIT`);
    await show(expected!);
    await other.query(`INSERT INTO w.${stored} VALUES (9, 1, 'later')`);
    await show(`${expected},later`);
  }
  await other.query('DROP TABLE w.notes');
  await eventually(() => watches.forEach((watch) => assert.equal(watch.getSnapshot().error?.code, 'NOT_FOUND')));
  stops.forEach((stop) => stop());
});
