// Tests the Kysely dialect against a real server.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Auth, createClient, type Client } from '@kalamdb/client';
import { kalamDialect } from '@kalamdb/kysely';
import { Kysely, sql, type Generated } from 'kysely';
import { Migrator, type Migration } from 'kysely/migration';
import { Server } from '../../tests/it/lib/server.js';

interface Database {
  'shop.orders': { id: Generated<string>; item: string; data: unknown; at: Generated<Date> };
}

let server: Server;
let client: Client;
let db: Kysely<Database>;
before(async () => {
  server = await Server.start();
  client = createClient({ url: server.url, authProvider: () => Auth.jwt(server.rootToken()) });
  db = new Kysely<Database>({ dialect: kalamDialect(client) });
  await client.query(`CREATE NAMESPACE shop;
    CREATE TABLE shop.orders (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), item TEXT, data JSON,
      at TIMESTAMP DEFAULT NOW())`);
});
after(async () => {
  await db.destroy();
  await client.disconnect();
  await server.stop();
});

test('Kysely inserts, upserts, updates and selects rows', async () => {
  const tea = await db
    .insertInto('shop.orders')
    .values({ item: 'tea', data: JSON.stringify({ cups: 2 }) })
    .returningAll()
    .executeTakeFirstOrThrow();
  assert.match(tea.id, /^\d{18}$/);
  assert.deepEqual(tea.data, { cups: 2 });
  assert.ok(tea.at instanceof Date);
  const [{ numInsertedOrUpdatedRows }] = await db
    .insertInto('shop.orders')
    .values([
      { item: 'jam', data: null },
      { item: 'ham', data: null },
    ])
    .onConflict((on) => on.column('id').doUpdateSet({ item: (e) => e.ref('excluded.item') }))
    .execute();
  assert.equal(numInsertedOrUpdatedRows, 2n);
  const { numUpdatedRows } = await db
    .updateTable('shop.orders')
    .set({ item: 'Jam' })
    .where('item', '=', 'jam')
    .executeTakeFirst();
  assert.equal(numUpdatedRows, 1n);
  const rows = await db
    .selectFrom('shop.orders as o')
    .innerJoin('shop.orders as p', 'p.id', 'o.id')
    .select(['o.item', (e) => e.fn.count<string>('p.id').as('n')])
    .groupBy('o.item')
    .orderBy('o.item')
    .limit(2)
    .execute();
  assert.deepEqual(rows, [
    { item: 'Jam', n: '1' },
    { item: 'ham', n: '1' },
  ]);
  assert.deepEqual((await sql`SELECT 1::int AS one`.execute(db)).rows, [{ one: 1 }]);
});

test('introspection lists tables, and the migrator applies each migration once', async () => {
  const orders = (await db.introspection.getTables()).filter(({ schema }) => schema === 'shop');
  assert.deepEqual(
    orders.map(({ name, isView, columns }) => [name, isView, columns.map((c) => c.name)]),
    [['orders', false, ['id', 'item', 'data', 'at']]],
  );
  assert.deepEqual(orders[0]!.columns[0], {
    name: 'id',
    dataType: 'int8',
    isNullable: false,
    hasDefaultValue: true,
    isAutoIncrementing: true,
  });
  const add = (table: string): Migration => ({
    up: (it: Kysely<any>) =>
      it.schema
        .createTable(table)
        .addColumn('id', 'bigint', (c) => c.primaryKey())
        .execute(),
  });
  const migrate = async (migrations: Record<string, Migration>) => {
    const { error, results } = await new Migrator({
      db,
      provider: { getMigrations: async () => migrations },
    }).migrateToLatest();
    assert.ifError(error);
    return results!.map(({ migrationName, status }) => `${migrationName} ${status}`);
  };
  assert.deepEqual(await migrate({ 1: add('shop.one') }), ['1 Success']);
  assert.deepEqual(await migrate({ 1: add('shop.one'), 2: add('shop.two') }), ['2 Success']);
  assert.deepEqual(await migrate({ 1: add('shop.one'), 2: add('shop.two') }), []);
  assert.equal((await db.introspection.getTables()).filter(({ schema }) => schema === 'public').length, 0);
});

test('Kysely transactions and streaming are rejected, but client.transaction() works', async () => {
  await assert.rejects(
    db.transaction().execute(async () => undefined),
    /client\.transaction/,
  );
  const count = db.selectFrom('shop.orders').select((e) => e.fn.countAll<string>().as('n'));
  const before = await count.execute();
  const add = (item: string, id?: string) => db.insertInto('shop.orders').values({ id, item, data: null }).compile();
  await assert.rejects(client.transaction([add('cup', '1'), add('cup', '1')]), { sqlstate: '23505' });
  assert.deepEqual(await count.execute(), before);
  await client.transaction([add('cup', '1'), add('cup', '2')]);
  assert.equal((await count.execute())[0]!.n, String(Number(before[0]!.n) + 2));
  await assert.rejects(db.selectFrom('shop.orders').selectAll().stream().next(), /live query/);
  await client.transaction(async (tx) => {
    const inside = new Kysely<Database>({ dialect: kalamDialect(tx) });
    await inside.deleteFrom('shop.orders').where('item', '=', 'cup').execute();
    assert.deepEqual(await inside.selectFrom('shop.orders').select('id').where('item', '=', 'cup').execute(), []);
  });
  assert.deepEqual(await count.execute(), before);
});

// This function is only type-checked, never run.
export async function typed(): Promise<void> {
  // @ts-expect-error: no such column
  await db.selectFrom('shop.orders').select('itm').execute();
}
