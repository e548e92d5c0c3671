// Tests that a join starts at its only selective table: with and without caches, and under a policy.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { helpDeskTables, SELECTIVE_FILTERS, ticketsWhere } from '../lib/help_desk.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

let servers: Server[];
let cached: Wire;
let uncached: Wire;
before(async () => {
  servers = await Promise.all([Server.start(), Server.start({ config: { 'storage.resident_bytes': 64 << 10 } })]);
  [cached, uncached] = await Promise.all(
    servers.map(async (server) => {
      await server.createUser('admin', 'dba');
      const db = await Wire.connect(server, { user: 'admin' });
      for (const sql of helpDeskTables(12_000, 3000)) await db.rows(sql);
      return db;
    }),
  );
});
after(() => {
  cached.close();
  uncached.close();
  return Promise.all(servers.map((server) => server.stop()));
});

/** Checks the first table and the number of rows read. Retries while the caches are being loaded. */
const startsAt = (db: Wire, alias: string, maxRows: number, sql: string, user?: string) =>
  eventually(async () => {
    const explain = `EXPLAIN ANALYZE ${sql}`;
    const plan = (await db.rows(user ? `EXECUTE AS USER '${user}' (${explain})` : explain)).join('\n');
    assert.match(plan, new RegExp(`Step 1: \\S+ AS ${alias} `), `${sql}\n${plan}`);
    assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) <= maxRows, `${sql}\n${plan}`);
  });

for (const [name, filter] of Object.entries(SELECTIVE_FILTERS)) {
  test(`a join starts at the selective table in any position: ${name}`, async () => {
    for (const db of [cached, uncached]) {
      for (const others of [3, 9]) {
        for (let position = 0; position <= others; position++) {
          await startsAt(db, 'x', 2000, ticketsWhere(filter(7), others, position));
        }
      }
    }
  });
}

test('a join in a correlated subquery starts at the selective table', async () => {
  const inner = ticketsWhere(['contact', 'x.company = l.id'], 4, 4);
  const sql = `SELECT cardinality(ARRAY(${inner})) FROM labels l WHERE l.id = 7`;
  await startsAt(cached, 'x', 200, sql);
  assert.equal(await cached.value(sql), '8');
});

test('a range of several hundred uncached rows is joined by key', () =>
  startsAt(uncached, 'c', 900, 'SELECT max(t.org) FROM contacts c JOIN tickets t ON t.id = c.id WHERE c.id < 400'));

test('an OR supplies the join condition and restricts each table', async () => {
  const sql = `SELECT t.id FROM tickets t, contacts c WHERE (t.contact = c.id AND c.company = 1 AND t.org = 2)
    OR (t.contact = c.id AND c.company = 5 AND t.org = 11) ORDER BY 1`;
  await startsAt(cached, 'c', 100, sql);
  assert.deepEqual(await cached.rows(sql), [['2'], ['11']]);
  const guarded = `SELECT count(*) FROM orgs a JOIN agents b USING (id)
    WHERE (b.id + 0 > 0 AND 10 / a.id = 5) OR (b.id + 0 > 1 AND 10 / a.id = 3)`;
  assert.equal(await cached.value(guarded), '2');
});

test('an OR is analyzed in any clause, and with swapped or computed operands', async () => {
  const or = (zero: number) => `(t.contact = c.id AND c.company = 1 AND t.org = 2)
    OR (c.id = t.contact AND ${zero} <> 0 AND c.company = 10 / ${zero} AND t.org = 11)`;
  const inner = (zero: number) => `SELECT t.id FROM tickets t, contacts c WHERE ${or(zero)} ORDER BY 1`;
  await startsAt(cached, 'c', 3100, inner(2));
  assert.deepEqual(await cached.rows(inner(2)), [['2'], ['11']]);
  assert.deepEqual(await cached.rows(inner(0)), [['2']]);

  // The test of the other table protects a cast that restricts nothing.
  await cached.exec("SET app.word = 'q'");
  const cast = `SELECT count(*) FROM labels l JOIN contacts c
    ON (l.name = 'none' AND current_setting('app.word')::int > 0 AND c.name = 'none')
    OR (l.name <> 'none' AND c.name = '')`;
  assert.equal(await cached.value(cast), '0');

  // Neither column has an index, so only a hash join avoids comparing all pairs.
  const on = '(l.name = c.name AND l.id < 5) OR (c.name = l.name AND l.id > 297 AND c.company > 0)';
  const left = `SELECT count(*), count(l.id) FROM contacts c LEFT JOIN labels l ON ${on}`;
  const exists = `SELECT sum((EXISTS (SELECT FROM labels l WHERE ${on}))::int) FROM contacts c`;
  assert.deepEqual(await cached.rows(left), [['3000', '7']]);
  assert.equal(await cached.value(exists), '7');
  for (const sql of [left, exists]) {
    assert.match((await cached.rows(`EXPLAIN ${sql}`)).join('\n'), /AND \(l\.name = c\.name\) AND/);
  }
});

test('a cycle of joins is closed by a key instead of a many-to-many join', async () => {
  // Like query 5 of TPC-H: the assignee of a ticket must belong to the company of its contact.
  await cached.rows(`CREATE TABLE staff (id INT PRIMARY KEY, company INT); CREATE INDEX ON staff (company);
    INSERT INTO staff SELECT i, i % 2 FROM generate_series(0, 99) i`);
  const sql = `SELECT count(*) FROM contacts c, staff s, tickets t
    WHERE c.joined < 4 AND s.company = c.company AND t.contact = c.id AND t.agent = s.id`;
  await startsAt(cached, 'c', 50, sql);
  assert.equal(await cached.value(sql), await cached.value(sql.replace('s.company', 's.company + 0')));
});

test('a hash join runs the subqueries of its table only for matching rows', () =>
  eventually(async () => {
    const rows = await cached.rows(`EXPLAIN ANALYZE SELECT count(*) FROM labels l LEFT JOIN tickets t
      ON t.label + 0 = l.id AND NOT EXISTS (SELECT FROM tickets u WHERE u.contact = t.contact AND u.id > t.id)
      WHERE l.id < 10`);
    assert.match(rows.join('\n'), /AS u \(.* 400 loops/);
  }));

test('a partial unique index does not remove a join that can match rows outside it', async () => {
  await cached.rows("INSERT INTO contacts (id, phone, is_deleted) VALUES (-1, 'p7', true)");
  const join = "SELECT count(*) FROM pinned p LEFT JOIN contacts c ON c.phone = 'p' || p.id";
  assert.equal(await cached.value(join), '3');
  assert.equal(await cached.value(`${join} AND NOT c.is_deleted`), '2');
  assert.equal(await cached.value(`${join} AND (NOT c.is_deleted OR p.id = 7)`), '3');
  assert.equal(await cached.value("SELECT count(*) FROM pinned WHERE 'p' || id IN (SELECT phone FROM contacts)"), '2');
});

test('a join under a policy starts at the selective table', async () => {
  await servers[0].createUser('ann');
  for (const table of ['orgs', 'agents', 'channels', 'contacts', 'labels', 'tickets']) {
    await cached.rows(`CREATE POLICY visible ON ${table} USING (${table === 'labels' ? 'true' : 'id % 50 <> 49'})`);
  }
  const ann = await Wire.connect(servers[0], { user: 'ann' });
  for (const name of ['expression index', 'partial index', 'index predicate', 'non-unique index', 'range', 'OR']) {
    await startsAt(cached, 'x', 3000, ticketsWhere(SELECTIVE_FILTERS[name](7), 3, 3), 'ann');
  }
  // Every trial of this query exceeds its budget.
  const all = ticketsWhere(['contact', 'x.joined >= 0'], 3, 3);
  const visible = ['t', 'x', 'orgs', 'agents', 'channels'].map((table) => ` AND ${table}.id % 50 <> 49`).join('');
  assert.deepEqual((await ann.rows(all)).sort(), (await cached.rows(all + visible)).sort());

  const few = ticketsWhere(SELECTIVE_FILTERS['non-unique index'](7), 3, 3);
  for (const nest of [
    (sql: string) => `SELECT count(*) FROM (${sql} LIMIT 100000) s`,
    (sql: string) => `WITH s AS MATERIALIZED (${sql}) SELECT count(*) FROM s`,
    (sql: string) => `SELECT cardinality(ARRAY(${sql}))`,
    (sql: string) => `SELECT count(*) FROM tickets WHERE id IN (${sql})`,
  ]) {
    await startsAt(cached, 'x', 3000, nest(few), 'ann');
    for (const sql of [few, all]) assert.equal(await ann.value(nest(sql)), await cached.value(nest(sql + visible)));
  }
  const correlated = (filter: string) => `SELECT sum(cardinality(ARRAY(
    ${ticketsWhere(['contact', 'x.company = l.id'], 3, 3)}${filter}))) FROM labels l`;
  await startsAt(cached, 'x', 20_000, correlated(''), 'ann');
  assert.equal(await ann.value(correlated('')), await cached.value(correlated(visible)));
  ann.close();
});
