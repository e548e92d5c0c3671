// Tests primary keys of every supported type: uniqueness, lookups, updates, restarts, and the client-side copies that
// live queries maintain.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { Copy, canonical } from '../lib/copy.js';
import { uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.message('CREATE NAMESPACE k');
});
after(async () => {
  await server.stop();
});

// For each type: literals that are distinct keys, and pairs of literals that are two spellings of the same key.
const types: [sql: string, different: string[], same: [string, string][]][] = [
  [
    'SMALLINT',
    ['0', '-1', '1', '32767', '-32768'],
    [
      ['7', "'7'"],
      ['8', '8.0'],
    ],
  ],
  ['INT', ['0', '-1', '1', '2147483647', '-2147483648', '256', '-256'], [['7', "'7'"]]],
  ['BIGINT', ['0', '-1', '9223372036854775807', '-9223372036854775808', '4294967296'], [['7', "'7'"]]],
  [
    'TEXT',
    [
      "''",
      "'a'",
      "'A'",
      "'a '",
      "'ab'",
      "'b'",
      "'\u00e4'",
      "'a\u0308'",
      "E'a\\x01'",
      "E'a\\x01b'",
      "'\ud83d\ude00'",
      `'${'x'.repeat(500)}'`,
      `'${'x'.repeat(501)}'`,
    ],
    [["'q'", "E'\\x71'"]],
  ],
  ['BOOLEAN', ['TRUE', 'FALSE'], []],
  [
    'DOUBLE',
    ['1.5', '-1.5', '0.0', '1e300', '-1e300', '1e-300', '2'],
    [
      ['-0.0', '0'],
      ['3', '3.0'],
    ],
  ],
  ['DECIMAL(10,2)', ['0', '1.5', '-1.5', '-0.01', '99999999.99', '-99999999.99'], [['2.5', '2.50']]],
  ['DATE', ["'2026-01-01'", "'1969-12-31'", "'1970-01-01'"], [["'2026-02-03'", "DATE '2026-02-03'"]]],
  [
    'TIMESTAMP',
    ["'2026-01-01 00:00:00'", "'2026-01-01 00:00:00.000001'", "'1969-12-31 23:59:59.999999'"],
    [["'2026-02-03 04:05:06'", "'2026-02-03T04:05:06Z'"]],
  ],
  [
    'UUID',
    ["'00000000-0000-0000-0000-000000000000'", "'ffffffff-ffff-ffff-ffff-ffffffffffff'"],
    [["'ABCDEFAB-0000-0000-0000-000000000000'", "'abcdefab-0000-0000-0000-000000000000'"]],
  ],
  ['BYTES', ["'\\x'", "'\\x00'", "'\\x0000'", "'\\xff'", "'\\x00ff'", "'\\xff00'"], [["'\\xABCD'", "'\\xabcd'"]]],
];

describe('primary keys', { concurrency: false }, () => {
  types.forEach(([sql, different, same], n) => {
    for (const type of ['USER', 'SHARED']) {
      test(`a ${sql} key in a ${type} table is unique, can be looked up and survives a crash`, async (t) => {
        const table = `k.t${n}_${type.toLowerCase()}`;
        await root.ok(`CREATE TABLE ${table} (id ${sql} PRIMARY KEY, v INT) WITH (TYPE='${type}')`);
        const copy = new Copy(root, 'c', `SELECT * FROM ${table}`);
        await copy.connect();
        t.after(() => copy.disconnect());
        const all = [...different, ...same.map(([a]) => a).filter((a) => !(sql === 'DOUBLE' && a === '-0.0'))];
        for (const [i, lit] of all.entries()) {
          await root.ok(`INSERT INTO ${table} VALUES (${lit}, ${i})`);
        }
        for (const [i, lit] of all.entries()) {
          await root.fail(`INSERT INTO ${table} VALUES (${lit}, 0)`, 'SQL_EXECUTION_ERROR', /[Pp]rimary key violation/);
          assert.deepEqual(await root.rows(`SELECT v FROM ${table} WHERE id = ${lit}`), [[i]], lit);
          assert.deepEqual(await root.rows(`SELECT v FROM ${table} WHERE id IN (${lit}) AND v >= 0`), [[i]], lit);
        }
        for (const [a, b] of same) {
          await root.fail(`INSERT INTO ${table} VALUES (${b}, 0)`, 'SQL_EXECUTION_ERROR', /[Pp]rimary key violation/);
          await root.fail(
            `INSERT INTO ${table} VALUES (${a}, 0), (${b}, 0)`,
            'SQL_EXECUTION_ERROR',
            /[Pp]rimary key violation/,
          );
          assert.equal((await root.rows(`SELECT v FROM ${table} WHERE id = ${b}`)).length, 1, b);
        }
        for (const [i, lit] of all.entries()) {
          if (i % 3 === 0) {
            assert.equal(await root.message(`UPDATE ${table} SET v = v + 100 WHERE id = ${lit}`), 'Updated 1 row(s)');
          } else if (i % 3 === 1) {
            assert.equal(await root.message(`DELETE FROM ${table} WHERE id = ${lit}`), 'Deleted 1 row(s)');
            if (i % 2) {
              await root.ok(`INSERT INTO ${table} VALUES (${lit}, 1000)`);
            }
          }
        }
        const compare = async () =>
          await eventually(async () =>
            assert.deepEqual(copy.snapshot(), canonical(await root.objects(`SELECT * FROM ${table}`))),
          );
        await compare();
        assert.deepEqual(copy.anomalies, []);
        const before = canonical(await root.objects(`SELECT * FROM ${table}`));
        await server.kill();
        await server.start();
        assert.deepEqual(canonical(await root.objects(`SELECT * FROM ${table}`)), before);
        await copy.connect();
        await compare();
        await root.fail(
          `INSERT INTO ${table} VALUES (${all[0]}, 0)`,
          'SQL_EXECUTION_ERROR',
          /[Pp]rimary key violation/,
        );
      });
    }
  });

  test('a composite primary key is unique and works in lookups, updates and live queries', async () => {
    await root.ok("CREATE TABLE k.multi (a TEXT, b INT, v INT, PRIMARY KEY (a, b)) WITH (TYPE='USER')");
    await root.ok("INSERT INTO k.multi VALUES ('x', 1, 1), ('x', 2, 2), ('y', 1, 3), ('', 0, 4)");
    await root.fail("INSERT INTO k.multi VALUES ('x', 2, 9)", 'SQL_EXECUTION_ERROR', /[Pp]rimary key violation/);
    await root.fail(
      "INSERT INTO k.multi VALUES ('z', 2, 9), ('z', 2, 8)",
      'SQL_EXECUTION_ERROR',
      /[Pp]rimary key violation/,
    );
    assert.deepEqual(await root.rows("SELECT v FROM k.multi WHERE a = 'x' AND b = 2"), [[2]]);
    assert.deepEqual(await root.rows("SELECT v FROM k.multi WHERE a = 'x' ORDER BY v"), [[1], [2]]);
    assert.equal(await root.message("UPDATE k.multi SET v = 5 WHERE b = 1 AND a = 'y'"), 'Updated 1 row(s)');
    await root.fail("UPDATE k.multi SET a = 'x' WHERE a = 'y'", undefined, /primary key/i);
    assert.equal(await root.message("EXECUTE AS USER 'root' (DELETE FROM k.multi WHERE a = 'x')"), 'Deleted 2 row(s)');
    await root.ok("INSERT INTO k.multi VALUES ('x', 2, 6)");
    const copy = new Copy(root, 'm', 'SELECT * FROM k.multi');
    await copy.connect();
    await root.ok('UPDATE k.multi SET v = v + 1 WHERE TRUE');
    await eventually(async () =>
      assert.deepEqual(copy.snapshot(), canonical(await root.objects('SELECT * FROM k.multi'))),
    );
    assert.deepEqual(copy.anomalies, []);
    copy.disconnect();
  });

  test('a restart empties a STREAM table, and a resuming subscriber drops its old rows', async () => {
    await root.ok("CREATE TABLE k.stream (id INT, v TEXT) WITH (TYPE='STREAM', TTL_SECONDS=3600)");
    await root.ok("INSERT INTO k.stream VALUES (1, 'a'), (2, 'b')");
    const copy = new Copy(root, 's', 'SELECT * FROM k.stream', '_seq');
    await copy.connect();
    assert.equal(copy.rows.size, 2);
    await server.restart();
    copy.disconnect();
    await root.ok("INSERT INTO k.stream VALUES (3, 'c')");
    await copy.connect();
    await eventually(async () =>
      assert.deepEqual(copy.snapshot(), canonical(await root.objects('SELECT * FROM k.stream'))),
    );
    assert.equal(copy.rows.size, 1);
    copy.disconnect();
  });

  test('rows that expire while a subscriber is disconnected are removed when it resumes', async () => {
    const clock = adjustableClock();
    await using own = await Server.start({ env: clock.env });
    const root = own.root();
    await root.all('CREATE NAMESPACE k; CREATE STREAM TABLE k.away (id INT, v TEXT) WITH (TTL_SECONDS = 3600)');
    await root.ok("INSERT INTO k.away VALUES (1, 'a')");
    const copy = new Copy(root, 's', 'SELECT * FROM k.away', '_seq');
    await copy.connect();
    assert.equal(copy.rows.size, 1);
    copy.disconnect();
    await clock.advance({ minutes: 61 }, own);
    assert.equal(await root.value('SELECT COUNT(*) FROM k.away'), '0');
    await root.ok("INSERT INTO k.away VALUES (2, 'b')");
    await copy.connect();
    await eventually(() =>
      assert.deepEqual(
        [...copy.rows.values()].map((r) => r.id),
        [2],
      ),
    );
    copy.disconnect();
  });

  test('a subscriber that resumes from an arbitrary or future cursor still receives new rows', async () => {
    await root.ok("CREATE TABLE k.f (id INT PRIMARY KEY) WITH (TYPE='USER')");
    await root.ok('INSERT INTO k.f VALUES (1), (2)');
    for (const cursor of [0n, 1n, 2n ** 62n, 2n ** 63n - 1n]) {
      const copy = new Copy(root, 'f', 'SELECT * FROM k.f');
      copy.cursor = cursor;
      await copy.connect();
      await root.ok(`INSERT INTO k.f VALUES (${100 + Number(cursor % 1000n)})`);
      await eventually(() =>
        assert.ok(
          [...copy.rows.values()].some((r) => r.id === 100 + Number(cursor % 1000n)),
          `new rows arrive after resuming from ${cursor}`,
        ),
      );
      copy.disconnect();
    }
  });

  // A client may insert explicit ids that the server would generate in the near future, for example during an import or
  // if the client's clock is ahead. The server must not generate those ids again.
  for (const [type, columns, key] of [
    ['USER', 'id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), v INT', 'id'],
    ['SHARED', 'id BIGINT PRIMARY KEY AUTO_INCREMENT, v INT', 'id'],
    ['USER', 'part INT DEFAULT 1, id BIGINT DEFAULT SNOWFLAKE_ID(), v INT, PRIMARY KEY (part, id)', '(part, id)'],
  ]) {
    test(`generated keys do not collide with explicit future ids: ${type} ${key}`, async () => {
      const random = seeded('ids ahead');
      const table = `k.ahead_${type.toLowerCase()}_${key.length}`;
      const count = async () => BigInt((await root.value(`SELECT count(*) FROM ${table}`)) as string);
      const distinct = async () => BigInt((await root.value(`SELECT count(DISTINCT id) FROM ${table}`)) as string);
      await root.ok(`CREATE TABLE ${table} (${columns}) WITH (TYPE='${type}')`);
      let rows = 0n;
      for (let round = 0; round < 4; round++) {
        const now = BigInt((await root.value('SELECT SNOWFLAKE_ID()')) as string);
        const ahead = Array.from({ length: 400 }, (_, i) => now + (BigInt(i >> 2) << 22n) + BigInt(i & 3)).sort(
          () => random.next() - 0.5,
        );
        await root.ok(
          `INSERT INTO ${table} (id, v) VALUES ${ahead.map((id) => `(${id}, 1)`).join()} ON CONFLICT DO NOTHING`,
        );
        rows = await count();
        let last = 0n;
        while (last < now + (100n << 22n)) {
          const n = random.pick([1, 1, 3, 40]);
          const sql = random.pick([
            `INSERT INTO ${table} (v) VALUES ${Array(n).fill('(2)').join()}`,
            `INSERT INTO ${table} (id, v) VALUES ${Array(n).fill('(DEFAULT, 3)').join()}`,
            `INSERT INTO ${table} (v) VALUES ${Array(n).fill('(4)').join()} ON CONFLICT ` +
              `${key.startsWith('(') ? key : `(${key})`} DO UPDATE SET v = -1`,
            `INSERT INTO ${table} (v) SELECT 5 FROM ${table} LIMIT ${n}`,
          ]);
          const inserted = await root.rows(`${sql} RETURNING id`);
          assert.equal(inserted.length, n, sql);
          last = BigInt(inserted[n - 1][0] as string);
          rows += BigInt(n);
        }
        assert.equal(await count(), rows);
        assert.equal(await distinct(), rows);
        assert.equal(await root.value(`SELECT count(*) FROM ${table} WHERE v = -1`), '0');
        await (random.chance(0.5) ? server.restart() : root.ok(`STORAGE FLUSH TABLE ${table}`));
      }
    });
  }
});

describe('updates of primary keys', () => {
  test('ALTER TABLE does not convert the key of encrypted values', { singleGroup: 'rejected statement' }, async () => {
    await root.all('CREATE NAMESPACE sealed; CREATE USER TABLE sealed.t (id INT PRIMARY KEY, body ENCRYPTED)');
    await root.fail('ALTER TABLE sealed.t ALTER id TYPE BIGINT USING id + 100', undefined, /"body" are encrypted/);
    await root.ok('ALTER TABLE sealed.t ALTER id TYPE BIGINT');
  });

  test('a key above all bulk-inserted keys stays unique, and UNDO moves the row back', async () => {
    await root.ok("CREATE TABLE k.moved (id INT PRIMARY KEY, u INT UNIQUE) WITH (TYPE='USER', HISTORY='1 day')");
    await root.ok(`INSERT INTO k.moved VALUES ${Array.from({ length: 40 }, (_, i) => `(${i}, ${i})`).join()}`);
    assert.equal(await root.message('UPDATE k.moved SET id = 100 WHERE id = 1'), 'Updated 1 row(s)');
    await root.fail('INSERT INTO k.moved VALUES (100, 100)', 'SQL_EXECUTION_ERROR', /Primary key violation/);
    await root.ok(`UNDO ${String(await root.value('SELECT max(change_id) FROM system.changes'))}`);
    assert.deepEqual(await root.rows('SELECT id FROM k.moved WHERE u = 1 OR id = 100'), [[1]]);
  });

  test('a new key requires the right to insert the row', async () => {
    const ann = await server.createUser('ann');
    await root.all(`CREATE TABLE k.members (room INT, who TEXT, seen INT, PRIMARY KEY (who, room));
      INSERT INTO k.members VALUES (1, 'ann', 0);
      CREATE POLICY mark ON k.members FOR UPDATE USING (who = CURRENT_USER());
      CREATE POLICY enter ON k.members FOR INSERT WITH CHECK (room IN (2, 3))`);
    const move = async (room: number) =>
      (await ann.sql(`UPDATE k.members SET room = ${room}, seen = 1 WHERE TRUE`)).error?.sqlstate;
    assert.deepEqual([await move(1), await move(9), await move(2)], [undefined, '42501', undefined]);
    await root.ok('REVOKE INSERT ON k.members FROM PUBLIC');
    assert.deepEqual([await move(2), await move(3)], [undefined, '42501']);
    assert.deepEqual(await root.rows('SELECT room, seen FROM k.members'), [[2, 1]]);
  });

  test('the row keeps its file', async () => {
    await root.ok("CREATE TABLE k.filed (id INT PRIMARY KEY, f FILE) WITH (TYPE='USER')");
    await uploadOk(root, 'INSERT INTO k.filed VALUES (1, FILE("f"))', { f: 'content' });
    const file = await root.value('SELECT f FROM k.filed');
    await root.ok('UPDATE k.filed SET id = 2 WHERE id = 1');
    assert.deepEqual(await root.rows('SELECT id, f FROM k.filed'), [[2, file]]);
  });

  test('an encrypted value cannot move to another key', async () => {
    await root.all(`CREATE TABLE k.secret (id INT PRIMARY KEY, body ENCRYPTED) WITH (TYPE='USER');
      INSERT INTO k.secret VALUES (1, decode('01' || repeat('00', 108), 'hex'))`);
    await root.fail('UPDATE k.secret SET id = 2 WHERE id = 1', 'SQL_EXECUTION_ERROR', /for the old primary key/);
    await root.ok('UPDATE k.secret SET id = 2, body = NULL WHERE id = 1');
  });
});
