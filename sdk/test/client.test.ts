import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { after, before, test } from 'node:test';
import { Auth, createClient, type Client, type LiveCheckpoint, type RowData } from '@kalamdb/client';
import { createClient as createSmallClient } from '@kalamdb/client/small';
import { Server } from '../../tests/it/lib/server.js';

let server: Server;
let client: Client;
before(async () => {
  server = await Server.start();
  client = createClient({ url: server.url, authProvider: async () => Auth.jwt(server.rootToken()) });
  await client.query('CREATE NAMESPACE sdk');
});
after(async () => {
  await client.disconnect();
  await server.stop();
});

/** Returns a list whose `until` method waits for an item that matches a predicate. */
function collect<T>(): { items: T[]; add(item: T): void; until(match: (item: T) => boolean): Promise<T> } {
  const items: T[] = [];
  const waiting = new Set<() => void>();
  return {
    items,
    add(item) {
      items.push(item);
      waiting.forEach((check) => check());
    },
    until: (match) =>
      new Promise((done) => {
        const check = () => {
          const found = items.find(match);
          if (found !== undefined) {
            waiting.delete(check);
            done(found);
          }
        };
        waiting.add(check);
        check();
      }),
  };
}

test('live() reflects inserts, updates and deletes', async () => {
  await client.query('CREATE TABLE sdk.notes (id INT PRIMARY KEY, body TEXT)');
  await client.query('INSERT INTO sdk.notes VALUES ($1, $2)', [1, 'one']);
  const seen = collect<string>();
  const stop = await client.live('SELECT id, body FROM sdk.notes', (rows) =>
    seen.add(rows.map((row) => `${row.id}${row.body}`).join()),
  );
  await seen.until((rows) => rows === '1one');
  await client.query(`INSERT INTO sdk.notes VALUES (2, 'two')`);
  await seen.until((rows) => rows === '1one,2two');
  await client.query(`UPDATE sdk.notes SET body = 'uno' WHERE id = 1`);
  await seen.until((rows) => rows === '1uno,2two');
  await client.query('DELETE FROM sdk.notes WHERE id = 1');
  await seen.until((rows) => rows === '2two');
  assert.deepEqual(seen.items, ['1one', '1one,2two', '1uno,2two', '2two']);
  await stop();
});

test('rejected queries and subscriptions throw errors with a code', async () => {
  await assert.rejects(client.query('SELECT * FROM sdk.nowhere'), { name: 'KalamError', sqlstate: '42P01' });
  await assert.rejects(client.query('SELECT 1; SELECT * FROM sdk.nowhere'), { statement: 2 });
  await assert.rejects(
    client.liveEvents('SELECT * FROM sdk.nowhere', () => undefined),
    { code: 'NOT_FOUND', message: /^Subscription failed \(NOT_FOUND\): / },
  );
});

test('live() applies ORDER BY and the limit, also for a later subscriber', async () => {
  await client.query('CREATE TABLE sdk.scores (id INT PRIMARY KEY, n INT)');
  await client.query('INSERT INTO sdk.scores VALUES (1, 10), (2, 30), (3, 20)');
  const [first, second] = [collect<string>(), collect<string>()];
  const render = (to: typeof first) => (rows: RowData[]) => to.add(rows.map((row) => `${row.n}`).join());
  const sql = 'SELECT id, n FROM sdk.scores ORDER BY n DESC';
  await client.live(sql, render(first), { limit: 2 });
  await first.until((rows) => rows === '30,20');
  await client.live(sql, render(second), { limit: 2 });
  await second.until((rows) => rows === '30,20');
  await client.query('UPDATE sdk.scores SET n = 40 WHERE id = 1');
  await first.until((rows) => rows === '40,30');
  await second.until((rows) => rows === '40,30');
  await client.unsubscribeAll();
});

test('a row keeps its object identity until it changes', async () => {
  await client.query('CREATE TABLE sdk.same (id INT PRIMARY KEY, n INT)');
  await client.query('INSERT INTO sdk.same VALUES (1, 1), (2, 2)');
  const shown = collect<{ n: number | null }[]>();
  const options = { mapRow: (row: RowData) => ({ n: row.n!.asInt() }) };
  const stop = await client.live('SELECT id, n FROM sdk.same', shown.add, options);
  const [one, two] = await shown.until((rows) => rows.length === 2);
  await client.query('UPDATE sdk.same SET n = 3 WHERE id = 2');
  const after = await shown.until((rows) => rows[1]?.n === 3);
  assert.equal(after[0], one);
  assert.notEqual(after[1], two);
  await stop();
});

test('sql returns plain rows with BIGINT as a string or bigint, and insert() accepts all types', async () => {
  await client.query('CREATE TABLE sdk.things (id BIGINT PRIMARY KEY DEFAULT 7, at TIMESTAMP, tags JSON, raw BYTES)');
  const at = new Date('2026-01-31T10:11:12.123Z');
  await client.insert('sdk.things', { id: 9007199254740993n, at, tags: { a: [1] }, raw: new Uint8Array([1, 2]) });
  await client.insert('sdk.things', {});
  const id = '9007199254740993';
  const [row] = await client.sql<{ id: string; at: Date }>`SELECT * FROM sdk.things WHERE id = ${id} AND at = ${at}`;
  const { _seq, ...others } = row as unknown as Record<string, unknown>;
  assert.deepEqual(others, { id, at, tags: { a: [1] }, raw: new Uint8Array([1, 2]), _deleted: false });
  assert.equal(typeof _seq, 'string');
  const exact = createClient({ url: server.url, auth: Auth.jwt(server.rootToken()), bigint: 'bigint' });
  assert.deepEqual(await exact.sql('SELECT id FROM sdk.things ORDER BY id'), [{ id: 7n }, { id: 9007199254740993n }]);
  const { results } = await client.query('SELECT id FROM sdk.things; DELETE FROM sdk.things WHERE id = 7');
  assert.deepEqual(results[0]!.named_rows!.length, 2);
  assert.equal(results[1]!.named_rows, undefined);
  await assert.rejects(client.insert('sdk.things; DROP TABLE sdk.things', { id: 1 }), /invalid table name/);
});

test('onCheckpoint is called only after all earlier rows have been delivered', async () => {
  await client.query('CREATE TABLE sdk.many (id INT PRIMARY KEY)');
  await client.query('INSERT INTO sdk.many SELECT i FROM generate_series(1, 100) AS s(i)');
  const calls = collect<string>();
  const onCheckpoint = ({ lastSeqId }: LiveCheckpoint) => calls.add(`seq ${lastSeqId}`);
  const sql = 'SELECT id FROM sdk.many';
  await client.live(sql, (rows) => calls.add(`${rows.length} rows`), { batchSize: 10, onCheckpoint });
  const last = await calls.until((text) => text.startsWith('seq'));
  assert.deepEqual(calls.items, ['100 rows', last]);
  await client.query('INSERT INTO sdk.many VALUES (101)');
  const since = collect<string>();
  await client.live(sql, (rows) => since.add(rows.map((row) => `${row.id}`).join()), { from: last.slice(4) });
  await since.until((ids) => ids === '101');
  await client.unsubscribeAll();
});

test('an abort signal ends a subscription, even before it has started', async () => {
  const sql = 'SELECT id FROM sdk.many';
  await assert.rejects(
    client.live(sql, () => undefined, { signal: AbortSignal.abort() }),
    { code: 'ABORTED' },
  );
  const abort = new AbortController();
  const started = client.live(sql, () => undefined, { signal: abort.signal });
  abort.abort();
  await assert.rejects(started, { code: 'ABORTED' });
  const later = new AbortController();
  await client.live(sql, () => undefined, { signal: later.signal });
  assert.equal(client.getSubscriptionCount(), 1);
  later.abort();
  assert.equal(client.getSubscriptionCount(), 0);

  const long = new AbortController();
  const stop = await client.live(sql, () => undefined, { signal: long.signal });
  await stop();
  assert.equal(getEventListeners(long.signal, 'abort').length, 0, 'the abort listener was not removed');
});

test('the small client delivers plain objects initially and after every change', async () => {
  const small = createSmallClient({ url: server.url, auth: Auth.jwt(server.rootToken()) });
  await small.query('CREATE TABLE sdk.small (id INT PRIMARY KEY, at TIMESTAMP)');
  const seen = collect<string>();
  const stop = await small.live<{ id: number; at: Date }>(
    'SELECT id, at FROM sdk.small WHERE id > $1',
    (rows) => seen.add(rows.map(({ id, at }) => `${id} ${at.toISOString()}`).join()),
    { params: [1] },
  );
  await seen.until((rows) => rows === '');
  await small.query("INSERT INTO sdk.small VALUES (1, NOW()), (2, '2026-01-31T10:00:00Z')");
  await seen.until((rows) => rows === '2 2026-01-31T10:00:00.000Z');
  stop();
  await assert.rejects(
    small.live('SELECT * FROM sdk.nowhere', () => undefined),
    { code: 'NOT_FOUND' },
  );
  small.disconnect();
});
