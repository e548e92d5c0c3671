// Tests the helpers that applications written for older clients import. These tests need no server.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  Auth,
  KalamCellValue,
  LiveQueryController,
  LiveQueryDescriptorError,
  SYSTEM_TABLES_ORDER,
  UserId,
  buildAuthHeader,
  createLiveQueryDescriptor,
  createRawSqlLiveDescriptor,
  encodeBasicAuth,
  isAuthenticated,
  isBasicAuth,
  isJwtAuth,
  normalizeLiveSql,
  normalizeQueryResponse,
  parseLiveOrderBy,
  projectLiveRows,
  sortColumns,
  type Column,
  type LiveOptions,
  type QueryResponse,
} from '@kalamdb/client';
import init, { KalamClient } from '@kalamdb/client/wasm';

test('credential helpers build Authorization headers and identify the kind of credentials', () => {
  assert.equal(encodeBasicAuth('alice', 'päss:word'), Buffer.from('alice:päss:word').toString('base64'));
  assert.equal(buildAuthHeader(Auth.jwt('t')), 'Bearer t');
  assert.equal(buildAuthHeader(null), undefined);
  assert.throws(() => buildAuthHeader(Auth.basic('a', 'b')), /login/);
  const credentials = [Auth.jwt('t'), Auth.basic('a', 'b'), null];
  const kinds = credentials.map((auth) => [isJwtAuth(auth), isBasicAuth(auth), isAuthenticated(auth)]);
  assert.deepEqual(kinds, [
    [true, false, true],
    [false, true, true],
    [false, false, false],
  ]);
  assert.equal(UserId('u'), 'u');
});

test('sortColumns and normalizeQueryResponse reorder columns', () => {
  const names = sortColumns(['x', 'table_name', 'y', 'table_id'], SYSTEM_TABLES_ORDER);
  assert.deepEqual(names, ['table_id', 'table_name', 'x', 'y']);
  const schema = ['v', 'table_name', 'table_id'].map((name, index): Column => ({ name, index, data_type: 'Text' }));
  const response = (rows: unknown[]) =>
    ({ status: 'success', took: 1, results: [{ schema, rows, row_count: 2, as_user: 'root' }] }) as QueryResponse;
  const rows = [['1', 'users', 't1'], { table_id: 't2', v: '2' }];
  const [result] = normalizeQueryResponse(response(rows), SYSTEM_TABLES_ORDER).results;
  assert.deepEqual(
    result!.schema!.map(({ index, name }) => index + name),
    ['0table_id', '1table_name', '2v'],
  );
  assert.deepEqual(result!.rows, [
    ['t1', 'users', '1'],
    ['t2', null, '2'],
  ]);
  const results = [{ row_count: 1, message: 'Inserted 1 row(s)', as_user: 'root' }];
  assert.deepEqual(normalizeQueryResponse({ status: 'success', took: 1, results }, []).results, results);
});

test('live query descriptors parse a SELECT and reject other statements', () => {
  const sql = 'SELECT * FROM "chat".messages WHERE room = 1 ORDER BY m.created_at DESC, "id" LIMIT 5';
  const found = normalizeLiveSql(` ${sql}; `, 3);
  assert.equal(found.subscriptionSql, sql);
  assert.equal(found.tableName, 'chat.messages');
  assert.deepEqual(found.projection, { limit: 3 });
  assert.throws(() => normalizeLiveSql('DELETE FROM t'), LiveQueryDescriptorError);
  assert.throws(() => createLiveQueryDescriptor({ mode: 'sql', sourceSql: ' ' }), LiveQueryDescriptorError);
  assert.throws(() => parseLiveOrderBy('lower(a)'), LiveQueryDescriptorError);
  assert.deepEqual(createRawSqlLiveDescriptor('SELECT count(*) FROM t', { limit: 1 }).projection, { limit: 1 });
});

test('projectLiveRows sorts rows in SQL order', () => {
  const cell = KalamCellValue.from;
  const rows = [{ n: cell('10', 'BigInt') }, { n: cell(null) }, { n: cell('9', 'BigInt') }];
  const sorted = (direction: 'asc' | 'desc', limit?: number) =>
    projectLiveRows(rows, { orderBy: [{ column: 'n', direction }], limit }).map((row) => row.n.toString());
  assert.deepEqual(sorted('asc'), ['9', '10', 'NULL']);
  assert.deepEqual(sorted('desc', 2), ['NULL', '10']);
  const texts = ['9', '10'].map((t) => ({ t: cell(t, 'Text') }));
  const sortedTexts = projectLiveRows(texts, { orderBy: parseLiveOrderBy('t') });
  assert.deepEqual(
    sortedTexts.map((row) => row.t.asString()),
    ['10', '9'],
  );
});

test('LiveQueryController reports the state of its query, and ignores an aborted subscription', async () => {
  interface Row {
    at: number;
  }
  const started: { callback: (rows: Row[]) => void; options: LiveOptions<Row> }[] = [];
  const client = {
    live: async (_sql: string, callback: (rows: Row[]) => void, options: LiveOptions<Row>) => {
      started.push({ callback: (rows) => options.signal!.aborted || callback(rows), options });
    },
  };
  const descriptor = createLiveQueryDescriptor<Row>({
    mode: 'sql',
    sourceSql: 'SELECT at FROM t',
    projection: { orderBy: [{ column: 'at', direction: 'desc' }], limit: 1 },
  });
  const controller = new LiveQueryController(client as never, descriptor);
  const shown: unknown[] = [];
  controller.subscribe(({ status, rows, loading, error }) =>
    shown.push([status, rows.map((r) => r.at), loading, error?.message]),
  );
  await controller.start();
  started[0]!.callback([{ at: 1 }, { at: 2 }]);
  await controller.refetch();
  started[0]!.callback([{ at: 3 }]);
  started[1]!.options.onError!({ type: 'error', subscription_id: 's', code: 'NOT_FOUND', message: 'gone' });
  await controller.dispose();
  assert.deepEqual(shown, [
    ['loading', [], true, undefined],
    ['live', [2], false, undefined],
    ['reconnecting', [2], true, undefined],
    ['error', [2], false, 'gone'],
    ['disposed', [2], false, undefined],
  ]);
  assert.deepEqual(
    started.map(({ options }) => options.signal!.aborted),
    [true, true],
  );
});

test('the WebAssembly module loads, and its errors refer to createClient', async () => {
  await init();
  assert.throws(() => new KalamClient(), /createClient/);
  assert.throws(() => KalamClient.withJwt(), /createClient/);
});
