// Tests that the `order` field of a subscription ack lets a client sort the rows exactly as the server does.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client, Row } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { Socket, type Ack, type Batch } from '../lib/ws.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.all(`CREATE NAMESPACE o;
    CREATE TABLE o.t (id INT PRIMARY KEY, name TEXT, score INT, kind TEXT) WITH (TYPE = 'SHARED');
    CREATE TABLE o.u (id INT PRIMARY KEY, score INT) WITH (TYPE = 'SHARED');
    INSERT INTO o.t VALUES (1, 'c', 5, 'x'), (2, 'a', NULL, 'y'), (3, 'B', 9, 'x'), (4, NULL, 7, 'x'), (5, 'b', 1, 'y');
    CREATE TYPE o.level AS ENUM ('low', 'mid', 'high');
    CREATE TABLE o.k (id INT PRIMARY KEY, e o.level, j JSONB, b BPCHAR, n INT) WITH (TYPE = 'SHARED');
    INSERT INTO o.k VALUES (1, 'high', '{"s": 100}', 'a ', 10), (2, 'low', '{"s": 9}', 'a', 9),
      (3, 'mid', '{"s": "x"}', '', -1), (4, NULL, NULL, NULL, NULL);
    CREATE TABLE o.w (wait INTERVAL PRIMARY KEY) WITH (TYPE = 'SHARED');
    INSERT INTO o.w VALUES ('10 days'), ('9 days'), ('1 mon'), ('-1 hour');
    INSERT INTO o.u VALUES (1, 3), (3, 1), (4, 2)`);
});
after(async () => {
  await server.stop();
});

type Order = NonNullable<Ack['order']>;

/** Converts bytes and decimal strings to values that `<` can compare. */
function comparable(cell: unknown) {
  if (Array.isArray(cell)) {
    return Buffer.from(cell).toString('hex');
  }
  return typeof cell === 'string' && /^-?\d+$/.test(cell) ? BigInt(cell) : (cell as number | null);
}

function sort(rows: Row[], order: Order): Row[] {
  const compare = (a: Row, b: Row) => {
    for (const { column, desc, nulls_first } of order) {
      const [x, y] = [comparable(a[column]), comparable(b[column])];
      if (x !== y) {
        if (x === null || y === null) {
          return (x === null) === nulls_first ? -1 : 1;
        }
        return x < y !== desc ? -1 : 1;
      }
    }
    return 0;
  };
  return [...rows].sort(compare);
}

// Each case is a query and the sort columns that its ack must report. `-x` means descending, and `(x)` a hidden column.
const cases: [string, string][] = [
  // Queries that are maintained incrementally, row by row.
  ['SELECT id, name FROM o.t ORDER BY name', 'name'],
  ['SELECT id, name FROM o.t ORDER BY name DESC', '-name'],
  ['SELECT id, name AS n FROM o.t ORDER BY n NULLS FIRST, id', 'n, id'],
  ['SELECT id, name AS n FROM o.t ORDER BY name', 'n'],
  ['SELECT id FROM o.t ORDER BY o.t.score DESC', '-(score)'],
  ['SELECT name FROM o.t ORDER BY kind, score DESC NULLS LAST', '(kind), -(score)'],
  ['SELECT id, score FROM o.t ORDER BY 2', 'score'],
  ['SELECT name, * FROM o.t ORDER BY 4 DESC', '-score'],
  ['SELECT * FROM o.t WHERE id > 1 ORDER BY _seq DESC', '-_seq'],
  // Queries that are reevaluated after a change.
  ['SELECT id, name FROM o.t ORDER BY score DESC LIMIT 3', '-(_order_1)'],
  ['SELECT * FROM o.t ORDER BY score LIMIT 4', 'score'],
  ['SELECT * FROM o.t ORDER BY _seq DESC LIMIT 4', '-(_order_1)'],
  ['SELECT kind, count(*) AS n FROM o.t GROUP BY kind ORDER BY count(*) DESC', '-n'],
  ['SELECT kind, count(*) AS n FROM o.t GROUP BY 1 ORDER BY 2, n', 'n, n'],
  ['SELECT id, upper(name) AS name FROM o.t ORDER BY name, id LIMIT 9', 'name, id'],
  ['SELECT t.id, u.id AS other FROM o.t t JOIN o.u u ON t.id = u.id ORDER BY u.score', '(_order_1)'],
  ['SELECT t.* FROM o.t t JOIN o.u u USING (id) ORDER BY u.score DESC', '-(_order_1)'],
  ['SELECT t.id, u.score AS s FROM o.t t JOIN o.u u ON t.id = u.id ORDER BY u.score DESC, t.id', '-s, id'],
  ['SELECT t.* FROM o.t t ORDER BY score LIMIT 3', 'score'],
  ['SELECT u.* FROM o.t t JOIN o.u u ON t.id = u.id ORDER BY kind, t.id', '(_order_1), (_order_2)'],
  ['SELECT DISTINCT name FROM o.t ORDER BY name DESC', '-name'],
  ['SELECT id FROM o.t UNION SELECT score FROM o.u ORDER BY id DESC', '-id'],
  ['SELECT id, name FROM o.t ORDER BY lower(name) || id LIMIT 9', '(_order_1)'],
  ['SELECT id, name FROM o.t ORDER BY lower(name), id', '(_order_1), id'],
  ['SELECT DISTINCT ON (kind) id FROM o.t ORDER BY kind, score', '(_order_1), (_order_2)'],
  ['SELECT DISTINCT name FROM o.t t ORDER BY t.name', 'name'],
  ['SELECT id AS _order_1 FROM o.t ORDER BY score LIMIT 3', '(_order_1_2)'],
  ['SELECT * FROM (SELECT id, score FROM o.t ORDER BY score DESC) s', '-score'],
  ['SELECT id FROM (SELECT id, kind, score AS _order_1 FROM o.t) t ORDER BY kind, _order_1', '(_order_1), (_order_2)'],
  ['SELECT id FROM o.t ORDER BY row_number() OVER (ORDER BY score)', '(_position)'],
  ['SELECT id, row_number() OVER (ORDER BY score) FROM o.t', '(_position)'],
  // Queries whose rows have positions.
  ['SELECT * FROM o.k ORDER BY e', '(_position)'],
  ['SELECT * FROM o.t ORDER BY name COLLATE "und-x-icu"', '(_position)'],
  [`SELECT id FROM o.t WHERE name > 'a' COLLATE "sv-x-icu" ORDER BY name COLLATE "sv-x-icu" LIMIT 2`, '(_position)'],
  ['SELECT id FROM o.k ORDER BY j DESC', '-(_position)'],
  ['SELECT b, j FROM o.k ORDER BY 1, id, j', '(_position)'],
  ["SELECT id FROM o.k ORDER BY j->'s' LIMIT 3", '(_position)'],
  ['SELECT id FROM o.k ORDER BY ROW(e, id) LIMIT 3', '(_position)'],
  ["SELECT id, n * INTERVAL '1 day' AS wait FROM o.k ORDER BY wait", '(_position)'],
  ['SELECT * FROM o.w ORDER BY wait', '(_position)'],
  ['SELECT DISTINCT e FROM o.k ORDER BY e', '(_position)'],
  ['SELECT e FROM o.k UNION SELECT e FROM o.k ORDER BY e DESC', '-(_position)'],
  ['SELECT u.* FROM o.t t JOIN o.u u ON t.id = u.id ORDER BY score', 'score'],
  ['SELECT * FROM (SELECT id FROM o.t ORDER BY score DESC LIMIT 4) s', '(_position)'],
  ['SELECT s.id FROM (SELECT id FROM o.t ORDER BY score LIMIT 4) s LEFT JOIN o.u USING (id)', '(_position)'],
  ['SELECT id FROM o.u, (SELECT) s ORDER BY s.*, s.*, score', '(_position)'],
  ['SELECT id, n FROM o.k ORDER BY n > 0 DESC, e, id', '-(_order_1), (_position)'],
  ['SELECT score FROM o.u ORDER BY u.* DESC', '-(_position)'],
  [
    `WITH v AS MATERIALIZED (SELECT id FROM o.u ORDER BY score), w AS MATERIALIZED (SELECT * FROM v) SELECT * FROM w`,
    '(_position)',
  ],
  // Queries that have no order.
  ['SELECT u.id, l.name FROM o.u, LATERAL (SELECT name FROM o.t WHERE id > u.id ORDER BY id LIMIT 1) l', ''],
  ['SELECT kind, count(*) FROM o.t GROUP BY kind', ''],
  ['SELECT id, upper(name) FROM o.t', ''],
  ['SELECT id FROM o.t', ''],
];

test('sorting by the order in the ack gives the row order of the query', async () => {
  const socket = await Socket.open(root);
  for (const [i, [sql, expected]] of cases.entries()) {
    socket.subscribe(`q${i}`, sql, {});
    const [ack, batch] = (await socket.take(2, `q${i}`)) as [Ack, Batch];
    const order = ack.order ?? [];
    const written = order.map((o) => `${o.desc ? '-' : ''}${o.hidden ? `(${o.column})` : o.column}`).join(', ');
    assert.equal(written, expected, sql);
    if (order.length > 0) {
      const hidden = order.filter((o) => o.hidden).map((o) => o.column);
      assert.deepEqual(
        ack.schema
          .filter((c) => c.hidden)
          .map((c) => c.name)
          .sort(),
        hidden.toSorted(),
        sql,
      );
      const result = await root.ok(sql);
      const names = result.schema!.map((c) => c.name);
      const seen = ack.schema.map((c) => c.name).filter((name) => !hidden.includes(name) && names.includes(name));
      const values = (rows: Row[]) => rows.map((row) => seen.map((name) => row[name]));
      const selected = result.rows!.map((row) => Object.fromEntries(row.map((v, at) => [names[at], v])));
      assert.deepEqual(values(sort(batch.rows, order)), values(selected), sql);
    }
    socket.unsubscribe(`q${i}`);
  }
  await socket.close();
});

test('an update sends the new value of a hidden sort column', async () => {
  const socket = await Socket.open(root);
  socket.subscribe('s', 'SELECT id FROM o.t WHERE id = 5 ORDER BY score', {});
  await socket.take(2, 's');
  await root.ok('UPDATE o.t SET score = 8 WHERE id = 5');
  const change = (await socket.take(3, 's'))[2];
  assert.equal((change.rows as Row[])[0].score, 8);
  await socket.close();
});

test('a new row enters a result in the order of its collation', async () => {
  await root.all(`CREATE SHARED TABLE o.names (name TEXT PRIMARY KEY); INSERT INTO o.names VALUES ('anna'), ('Zoe')`);
  const socket = await Socket.open(root);
  const collated = 'name COLLATE "und-x-icu"';
  socket.subscribe('s', `SELECT name FROM o.names WHERE ${collated} > 'A' ORDER BY ${collated}`, {});
  const [ack] = (await socket.take(2, 's')) as [Ack, Batch];
  await root.ok("INSERT INTO o.names VALUES ('Émile'), ('a')");
  const rowsOf = (m: (typeof socket.messages)[number]) => (m.rows ?? []) as Row[];
  await socket.find((m) => rowsOf(m).some(({ name }) => name === 'Émile'));
  const latest = new Map(socket.messages.flatMap(rowsOf).map((row) => [row.name, row]));
  assert.deepEqual(
    sort([...latest.values()], ack.order!).map(({ name }) => name),
    ['anna', 'Émile', 'Zoe'],
  );
  await socket.close();
});

test('an ORDER BY position outside the select list, or one that * has shifted, is rejected', async () => {
  const socket = await Socket.open(root);
  for (const [sql, expected] of [
    ['SELECT id, name FROM o.t ORDER BY 3', /ORDER BY position 3 is not in select list/],
    ['SELECT id FROM o.t ORDER BY score + 1, 2 LIMIT 1', /ORDER BY position 2 is not in select list/],
    ['SELECT *, score AS a, id AS b, id AS c FROM o.u ORDER BY 5 LIMIT 9', /cannot sort by a position after \*/],
  ] as const) {
    socket.subscribe(sql, sql, {});
    const error = await socket.find((m) => m.subscription_id === sql);
    assert.match(String(error.message), expected);
  }
  await socket.close();
});

test('the sort keys of a view or function, and the unselected ones of an allowed statement, are never sent', async (t) => {
  const listed = await Server.start({ config: { 'security.user_statements': 'listed' } });
  t.after(() => listed.stop());
  const queries = [
    'SELECT * FROM ranking',
    'SELECT * FROM best()',
    'SELECT name FROM staff ORDER BY salary DESC',
    'SELECT name FROM staff ORDER BY salary + 0 DESC LIMIT 5',
    'SELECT name FROM staff',
  ];
  await listed.root().all(`CREATE TABLE staff (badge TEXT PRIMARY KEY, name TEXT, salary INT);
    CREATE POLICY see ON staff USING (true);
    INSERT INTO staff VALUES ('secret-a', 'ann', 71717171), ('secret-b', 'bob', 61616161);
    CREATE VIEW ranking WITH (security_invoker) AS SELECT name FROM staff ORDER BY salary DESC;
    CREATE FUNCTION best() RETURNS TABLE (name TEXT) LANGUAGE sql STABLE AS 'SELECT name FROM staff ORDER BY salary DESC';
    ${queries.map((sql, i) => `ALLOW STATEMENT q${i} AS $$${sql}$$`).join(';')}`);

  // An administrator's cached plans must not serve the user, and the first two are secret even without the list.
  for (const [client, n] of [
    [listed.root(), 2],
    [await listed.createUser('eve'), queries.length],
  ] as const) {
    const socket = await Socket.open(client);
    queries.forEach((sql, i) => socket.subscribe(`q${i}`, sql, {}));
    for (const sql of ['SELECT 1', 'UPDATE staff SET salary = 132333332 - salary WHERE true']) {
      await listed.root().ok(sql);
      await socket.sync();
    }
    for (let i = 0; i < n; i++) {
      const text = JSON.stringify(socket.messages.filter((m) => m.subscription_id === `q${i}`));
      assert.match(text, /"change_type":"update"/, queries[i]);
      assert.doesNotMatch(text, /secret|\b[67]\d{7}\b/, queries[i]);
    }
    await socket.close();
  }
});
