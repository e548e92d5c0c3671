// Tests the conversion of JSON parameter values to other column types, with both executors, in INSERT, UPDATE, DELETE
// and WHERE.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

for (const executors of ['auto', 'duckdb']) {
  describe(`parameters (${executors})`, () => {
    let server: Server;
    let root: Client;
    before(async () => {
      server = await Server.start({ config: { 'execution.executor': executors } });
      root = server.root();
      await root.message('CREATE NAMESPACE pa');
      await root.message(
        'CREATE TABLE pa.t (id BIGINT PRIMARY KEY, s SMALLINT, i INT, f REAL, d DOUBLE, m DECIMAL(10,2), ' +
          'b BOOLEAN, x TEXT, ts TIMESTAMP, dt DATETIME, da DATE, ti TIME, u UUID, j JSON, y BYTES, ' +
          "e EMBEDDING(3)) WITH (TYPE = 'SHARED')",
      );
    });
    after(async () => {
      await server.stop();
    });

    const stored = async (column: string, value: unknown): Promise<unknown> => {
      await root.message('DELETE FROM pa.t WHERE id = $1', [7]);
      await root.message(`INSERT INTO pa.t (id, ${column}) VALUES ($1, $2)`, ['7', value]);
      const inserted = await root.value(`SELECT ${column} FROM pa.t WHERE id = '7'`);
      await root.message(`UPDATE pa.t SET ${column} = NULL WHERE id = $1`, ['7']);
      await root.message(`UPDATE pa.t SET ${column} = $2 WHERE id = $1`, ['7', value]);
      const updated = await root.value(`SELECT ${column} FROM pa.t WHERE id = $1`, [7]);
      assert.deepEqual(updated, inserted);
      return inserted;
    };

    const us = Date.UTC(2026, 0, 2, 10, 0, 0) * 1000;
    const cases: [column: string, value: unknown, is: unknown][] = [
      ['s', '12', 12],
      ['i', '42', 42],
      ['i', ' 42 ', 42],
      ['f', '1.5', 1.5],
      ['d', '1.25', 1.25],
      ['d', 3, 3],
      ['m', '12.345', '12.35'],
      ['m', 7, '7.00'],
      ['m', 1.5, '1.50'],
      ['i', 2.0, 2],
      ['b', 'true', true],
      ['b', 'f', false],
      ['b', true, true],
      ['x', 5, '5'],
      ['x', 1.5, '1.5'],
      ['x', true, 'true'],
      ['x', 'a', 'a'],
      ['x', { a: [1, 2] }, '{"a":[1,2]}'],
      ['x', [1, 'b'], '[1,"b"]'],
      ['j', { a: 1 }, '{"a":1}'],
      ['j', [1, 2], '[1,2]'],
      ['j', '{"a":1}', '{"a":1}'],
      ['y', [222, 173], [222, 173]],
      ['y', { 0: 222, 1: 173 }, [222, 173]],
      ['y', { type: 'Buffer', data: [222, 173] }, [222, 173]],
      ['y', '\\xdead', [222, 173]],
      ['e', [1, 0.5, 2], [1, 0.5, 2]],
      ['e', '[1,0.5,2]', [1, 0.5, 2]],
      ['ts', '2026-01-02 10:00:00', us],
      ['ts', '2026-01-02T10:00:00', us],
      ['ts', '2026-01-02T10:00:00Z', us],
      ['ts', '2026-01-02T10:00:00.000Z', us],
      ['dt', '2026-01-02T10:00:00Z', us],
      ['dt', '2026-01-02T12:00:00+02:00', us],
      ['dt', '2026-01-02T10:00:00.000Z', us],
      ['da', '2026-01-02', 20455],
      ['da', '2026-01-02T10:00:00Z', 20455],
      ['ti', '10:00:00', 36000000000],
      ['u', '00000000-0000-0000-0000-000000000001', '00000000-0000-0000-0000-000000000001'],
      ['i', null, null],
      ['e', null, null],
      ['j', null, null],
    ];
    for (const [column, value, expected] of cases) {
      test(`${column} accepts ${JSON.stringify(value)}`, async () => {
        assert.deepEqual(await stored(column, value), expected);
      });
    }

    test('WHERE compares columns with parameters that are sent as strings, numbers or booleans', async () => {
      await root.message('DELETE FROM pa.t WHERE TRUE');
      await root.message(
        "INSERT INTO pa.t (id, i, d, m, b, x, ts, dt, da, u, j, y) VALUES (42, 7, 1.5, 2.50, TRUE, '9', " +
          "'2026-01-02 10:00:00', '2026-01-02 10:00:00+00', '2026-01-02', " +
          "'00000000-0000-0000-0000-000000000001', '{\"a\":1}', '\\xdead')",
      );
      const found = async (where: string, ...params: unknown[]) => {
        const n = (await root.rows(`SELECT id FROM pa.t WHERE ${where}`, params)).length;
        const grouped = (await root.rows(`SELECT count(*) AS n FROM pa.t WHERE ${where} GROUP BY id`, params)).length;
        assert.equal(n, grouped, where);
        return n;
      };
      assert.equal(await found("id = '42'"), 1);
      for (const [where, ...params] of [
        ['id = $1', '42'],
        ['id = $1', 42],
        ['$1 = id', '42'],
        ['id IN ($1, $2)', '1', '42'],
        ['id BETWEEN $1 AND $2', '40', '50'],
        ['id = ANY($1)', [1, 42]],
        ['id = ANY($1)', '{42,43}'],
        ['id = ANY($1::bigint[])', ['42', null]],
        ['id <> ALL($1)', [1, 2, 3]],
        ['i = $1', '7'],
        ['d = $1', '1.5'],
        ['m = $1', '2.5'],
        ['m = $1', 2.5],
        ['b = $1', 'true'],
        ['b = $1', true],
        ['x = $1', '9'],
        ['x = $1', 9],
        ['ts = $1', '2026-01-02T10:00:00Z'],
        ['ts >= $1', '2026-01-02'],
        ['dt = $1', '2026-01-02T12:00:00+02:00'],
        ['dt < $1', '2026-01-02T10:00:00.001Z'],
        ['da = $1', '2026-01-02'],
        ['u = $1', '00000000-0000-0000-0000-000000000001'],
        ["j ->> 'a' = $1", '1'],
        ['x LIKE $1', '9%'],
        ['coalesce(i, $1) = $2', '3', '7'],
        ['i + $1 = 9', 2],
        ['y = $1', '\\xdead'],
      ] as [string, ...unknown[]][]) {
        assert.equal(await found(where, ...params), 1, `${where} ${JSON.stringify(params)}`);
      }
      assert.equal(await found('id = $1', '43'), 0);
      assert.equal(await found('id = $1', null), 0);
    });

    test('with json_strings a string for a JSON column is a JSON string', async () => {
      const saved = async (json_strings: boolean | undefined, sql: string, params: unknown[]) => {
        await root.message('DELETE FROM pa.t WHERE id >= 70');
        await root.message('INSERT INTO pa.t (id) VALUES (70)');
        const response = await root.post('/v1/api/sql', { json_strings, sql, params });
        return response.ok ? (await root.rows('SELECT j FROM pa.t WHERE id >= 70 ORDER BY id DESC'))[0]![0] : 'refused';
      };
      const statements = [
        'INSERT INTO pa.t (j, id) VALUES ($1, 71)',
        'UPDATE pa.t SET j = $1 WHERE id = 70',
        'INSERT INTO pa.t (j, id) VALUES (NULL, 70) ON CONFLICT (id) DO UPDATE SET j = $1',
        'INSERT INTO pa.t (j, id) VALUES (NULL, 71), ($1, 72)',
        'BEGIN; UPDATE pa.t SET j = $1 WHERE id = 70; COMMIT',
      ];
      for (const [value, isString, isText] of [
        ['1.10', '"1.10"', '1.10'],
        ['true', '"true"', 'true'],
        ['say "hi"\n', '"say \\"hi\\"\\n"', 'refused'],
        ['{"a":1}', '"{\\"a\\":1}"', '{"a":1}'],
        [1.5, '1.5', '1.5'],
        [7, '7', '7'],
        [false, 'false', 'false'],
        [null, null, null],
        [['1'], '["1"]', '["1"]'],
        [{ a: { b: [null, '1'] } }, '{"a":{"b":[null,"1"]}}', '{"a":{"b":[null,"1"]}}'],
      ]) {
        for (const sql of statements.slice(0, value === '1.10' ? 5 : 2)) {
          assert.equal(await saved(true, sql, [value]), isString, `${sql} with ${value}`);
          assert.equal(await saved(undefined, sql, [value]), isText, `${sql} with ${value}, by default`);
        }
      }
      const all = 'INSERT INTO pa.t (id, i, ts, x, j) VALUES ($1, $2, $3, $4, $5::JSON)';
      assert.equal(await saved(true, all, ['72', '5', '2026-01-02', 'a', '1.10']), '1.10', 'a cast parses it');
      const own = { json_strings: true, statements: [{ sql: 'UPDATE pa.t SET j = $1 WHERE id = 72', params: ['1'] }] };
      assert.ok((await root.post('/v1/api/sql', own)).ok);
      assert.equal(await root.value('SELECT j FROM pa.t WHERE id = 72'), '"1"');
    });

    test('the error for an invalid or missing parameter identifies it', async () => {
      for (const [where, param] of [
        ['id = $1', 'abc'],
        ['i = $1', '1.5'],
        ['ts = $1', 'soon'],
        ['b = $1', 'maybe'],
        ['u = $1', 'x'],
      ]) {
        const reply = await root.sql(`SELECT id FROM pa.t WHERE ${where}`, [param]);
        assert.equal(reply.http, 400, `${where} ${param}: ${JSON.stringify(reply)}`);
        assert.match(reply.error!.message, new RegExp(`"${param}"`));
      }
      const reply = await root.sql('SELECT id FROM pa.t WHERE id = $2', ['1']);
      assert.equal(reply.http, 400);
      assert.match(reply.error!.message, /\$2/);
    });

    test('a number of milliseconds is rejected wherever a timestamp is written', async () => {
      await root.all(`CREATE SHARED TABLE pa.times (id INT PRIMARY KEY, at TIMESTAMPTZ, list TIMESTAMP[]);
        INSERT INTO pa.times (id) VALUES (1)`);
      const ms = us / 1000;
      const cases: [string, unknown[]][] = [
        ['INSERT INTO pa.times VALUES (2, $1)', [ms]],
        ['INSERT INTO pa.times VALUES (2, $1), (3, $2)', [us, ms / 1000]],
        ['INSERT INTO pa.times SELECT 2, $1', [ms]],
        ['INSERT INTO pa.times VALUES (1) ON CONFLICT (id) DO UPDATE SET at = $1', [-1]],
        ['UPDATE pa.times SET at = $1 WHERE id = 1', [1e13 - 1]],
        ['UPDATE pa.times SET list = $1 WHERE id = 1', [[[us], [ms]]]],
        ['UPDATE pa.times SET list[1] = $1 WHERE id = 1', [ms]],
        [`UPDATE pa.times SET list = '[${ms}]' WHERE id = 1`, []],
        ['SELECT id FROM pa.times WHERE at = ANY($1)', [[ms]]],
        ['SELECT * FROM json_populate_record(NULL::pa.times, $1)', [{ list: [ms] }]],
      ];
      for (const [sql, params] of cases) {
        const { error } = await root.sql(sql, params);
        assert.match(String(error?.message), /too small for a timestamp/, sql);
        assert.match(error!.hint!, /ISO 8601/, sql);
      }
      for (const [value, stored] of [
        [0, 0],
        [1e13, 1e13],
        ['1970-01-01T00:00:01Z', 1e6],
      ]) {
        await root.ok('UPDATE pa.times SET at = $1, list = $2 WHERE id = 1', [value, [value]]);
        assert.deepEqual(await root.rows('SELECT at, list FROM pa.times WHERE at = $1', [value]), [[stored, [stored]]]);
      }
    });

    test('a time that the server has returned can be compared, but one in milliseconds is rejected', async () => {
      await root.ok('DELETE FROM pa.t WHERE true');
      await root.ok('INSERT INTO pa.t (id, ts, dt) VALUES (1, $1, $2)', [us + 1, us + 1]);
      const conditions = ['# = $1', '$1 >= #', '# BETWEEN $1 AND $1', '# IN ($1, now())', '# = $1::timestamptz'];
      for (const where of ['ts', 'dt'].flatMap((column) => conditions.map((one) => one.replace('#', column)))) {
        const count = async (value: number) => (await root.rows(`SELECT id FROM pa.t WHERE ${where}`, [value])).length;
        assert.deepEqual([await count(us + 1), await count(us), await count(0)], [1, 0, 0], where);
        for (const value of [us / 1000, us / 1e6 + 0.5, 1, 1 - 1e13]) {
          const { error } = await root.sql(`SELECT id FROM pa.t WHERE ${where}`, [value]);
          assert.match(error!.message, /too small for a timestamp in microseconds/, `${where} ${value}`);
        }
      }
    });
  });
}
