// Tests that a watch reads its parameters as the same SELECT does, also after a migration has bound it again.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '@kalamdb/client';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';

const filter = (condition: string, ...params: unknown[]): [string, unknown[]] => [
  `SELECT id FROM m WHERE ${condition} ORDER BY id`,
  params,
];
const output = (value: string, ...params: unknown[]): [string, unknown[]] => [
  `SELECT id, ${value} AS value FROM m ORDER BY id`,
  params,
];
const numbers = (n: number) => Array.from({ length: n }, (_, i) => 2 * i + 1);

/** These are evaluated for each changed row, without running the query again. */
const INCREMENTAL = [
  filter("meta->'pinned' = $1", true),
  filter('room = $1', 7),
  filter('id-$1 > 3', -2),
  filter('id = $2 OR id = $1 + $2', 2, 1),
  filter("room='7'AND id>$1", 0),
  filter('id = ANY($1)', [1, 3, 9]),
  filter('id = ANY($1::int[]) AND room <> ALL($2)', [1, 2, 3], ['8']),
  filter('id = ANY($1)', []),
  filter('id = ANY($1)', numbers(1500)),
  filter('room = ANY($1)', ['7', null]),
  filter('tags && $1', ['a', "it's"]),
  filter('meta @> $1', { pinned: true }),
  filter('at < $1', new Date('2026-01-02T00:00:00+05:00')),
  filter('price = $1', 0.1),
  filter('room IS NOT DISTINCT FROM $1', null),
];
const RERUN = [
  output('meta - $1', ['prompt']),
  output('price * $1', 1.1),
  output('coalesce(room, $1)', 'none'),
  output('to_jsonb($1)', { a: [1] }),
  output('$1', true),
  ['SELECT room, count(*) + $1 AS value FROM m GROUP BY room ORDER BY room LIMIT $2', [1, 2]] as [string, unknown[]],
];

test('a watch has the rows and values of its SELECT', async (t) => {
  const server = await Server.start();
  const root = server.root();
  await root.ok(
    'CREATE USER TABLE m (id INT PRIMARY KEY, room TEXT, meta JSONB, tags TEXT[], at TIMESTAMP, price NUMERIC(6, 2))',
  );
  const ann = await server.createUser('ann');
  const client = createClient({ url: server.url, auth: { type: 'jwt', token: ann.token } });
  t.after(async () => {
    await client.disconnect();
    await server.stop();
  });
  const insert = (id: number) =>
    ann.ok(`INSERT INTO m (id, room, meta, tags, at, price) VALUES
      (${id}, '7', '{"pinned": true, "prompt": "long"}', '{a}', '2026-01-01 18:00', 0.1),
      (${id + 1}, '8', '{"pinned": false}', '{b}', '2026-01-01 20:00', 0.2), (${id + 20}, NULL, NULL, NULL, NULL, NULL)`);
  await insert(1);

  const watches = [...INCREMENTAL, ...RERUN].map(([sql, params]) => ({
    sql,
    params,
    watch: client.watch(sql, params),
  }));
  watches.forEach(({ watch }) => t.after(watch.subscribe(() => undefined)));
  const cells = (rows: readonly object[]) => rows.map(({ id, room, value }: any) => [id, room, value]);
  const compare = async () => {
    for (const { sql, params, watch } of watches) {
      const selected = cells(await client.sql(sql, params));
      await eventually(() => {
        const { status, rows, error } = watch.getSnapshot();
        assert.deepEqual([status, cells(rows)], ['live', selected], `${sql}: ${error}`);
      });
    }
  };

  await compare();
  await insert(3);
  await compare();
  await root.ok('ALTER TABLE m ADD added INT');
  await insert(9);
  await compare();
  assert.equal(Number(await root.value('SELECT count(*) FROM system.live WHERE runs > 0')), RERUN.length);
});
