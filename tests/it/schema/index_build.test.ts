// Tests CREATE INDEX during concurrent writes. A finished index must match the table, and a unique index must contain
// no duplicates. A build that fails, or whose table is dropped, must leave nothing behind.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually, pace, scaled, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';

const random = seeded('index build');
const rows = scaled(8_000);
let server: Server;
let root: Client;
let aborted = false; // stops all writers after a failure
before(async () => {
  server = await Server.start({ config: { 'execution.writers': 3 } });
  root = server.root();
  await root.message('CREATE NAMESPACE b');
});
after(async () => {
  aborted = true;
  await server.stop();
});

async function fill(table: string, n: number, client = root): Promise<void> {
  for (let from = 0; from < n; from += 1000) {
    const ids = Array.from({ length: Math.min(1000, n - from) }, (_, i) => from + i);
    await client.message(`INSERT INTO ${table} VALUES ${ids.map((i) => `(${i}, ${i}, 'k${i % 50}')`).join(', ')}`);
  }
}
const plan = async (sql: string) => JSON.stringify(await root.rows(`EXPLAIN ${sql}`));
const indexNames = async (table: string) =>
  (await root.rows(`SELECT index_name FROM system.indexes WHERE table_name = '${table.split('.')[1]}' ORDER BY 1`)).map(
    (r) => String(r[0]),
  );

// Asserts that range scans and lookups through the index return the same rows as a full scan.
async function checkIndex(table: string, index: string, column: string, client = root): Promise<void> {
  const all = new Map<unknown, unknown[]>();
  for (const [id, v] of await client.rows(`SELECT id, ${column} FROM ${table}`)) {
    all.set(v, [...(all.get(v) ?? []), id]);
  }
  const text = typeof [...all.keys()][0] === 'string' && column === 'k';
  const sql = `SELECT id, ${column} FROM ${table} WHERE ${column} > ${text ? "''" : -1000}`;
  const through = `${sql} ORDER BY ${column} LIMIT 1000000`;
  assert.match(await plan(through), new RegExp(`index ${index}`));
  const found = await client.rows(through);
  const want = [...all].filter(([v]) => v !== null).flatMap(([v, ids]) => ids.map((id) => `${v}:${id}`));
  assert.deepEqual(found.map(([id, v]) => `${v}:${id}`).sort(), want.sort());
  for (const v of [...all.keys()].filter((x) => x !== null).slice(0, 200)) {
    const some = await client.rows(`SELECT id FROM ${table} WHERE ${column} = ${text ? `'${v}'` : v}`);
    assert.deepEqual(some.map((r) => r[0]).sort(), all.get(v)!.sort(), `${column} = ${v}`);
  }
}

for (const type of ['USER', 'SHARED']) {
  test(`${type}: indexes built during writes by 16 clients match the table`, {
    list: longIf(type === 'SHARED'),
  }, async () => {
    const table = `b.busy_${type.toLowerCase()}`;
    await root.message(`CREATE TABLE ${table} (id BIGINT PRIMARY KEY, u BIGINT, k TEXT) WITH (TYPE='${type}')`);
    await fill(table, rows);
    let stop = false;
    let next = rows;
    let writes = 0;
    let rejected = 0;
    const writers = Array.from({ length: 16 }, async () => {
      while (!stop && !aborted) {
        const id = random.int(next);
        const newId = next++;
        const u = random.chance(0.5) ? newId : random.int(rows);
        const sql = random.pick([
          `INSERT INTO ${table} VALUES (${newId}, ${u}, 'k${random.int(50)}')`,
          `UPDATE ${table} SET k = 'k${random.int(50)}' WHERE id = ${id}`,
          `UPDATE ${table} SET u = ${newId} WHERE id = ${id}`,
          `DELETE FROM ${table} WHERE id = ${id}`,
          `INSERT INTO ${table} VALUES (${id}, ${newId}, 'x') ON CONFLICT (id) DO UPDATE SET u = EXCLUDED.u, k = 'y'`,
          `BEGIN; DELETE FROM ${table} WHERE id = ${id}; INSERT INTO ${table} VALUES (${id}, ${newId}, 'z'); ` +
            `${random.pick(['COMMIT', 'ROLLBACK'])}`,
        ]);
        const reply = await root.sql(sql);
        writes++;
        if (reply.status === 'error') {
          assert.match(reply.error!.message, /violates unique constraint/, sql);
          rejected++;
        }
      }
    });
    let unique = 0;
    const [a, b] = await Promise.all([
      root.sql(`CREATE INDEX ${type}_k ON ${table} (k)`),
      root.sql(`CREATE INDEX ${type}_kid ON ${table} (k, id)`),
    ]);
    assert.equal(a.status, 'success', JSON.stringify(a.error));
    assert.equal(b.status, 'success', JSON.stringify(b.error));
    const writesDuringBuild = writes;
    await eventually(() => assert.ok(writes > writesDuringBuild + 100));
    stop = true;
    await Promise.all(writers);
    console.log(`${type}: ${writesDuringBuild} writes during the build; ${rejected} rejected`);
    await checkIndex(table, `${type}_k`.toLowerCase(), 'k');

    // Build unique indexes while writers create and remove duplicates.
    await root.message(`UPDATE ${table} SET u = id WHERE TRUE`);
    for (let round = 0; round < 5; round++) {
      stop = false;
      const duplicators = Array.from({ length: 8 }, async (_, w) => {
        for (let n = 0; !stop && !aborted; n++) {
          const old = rows - 1 - ((n * 8 + w) % 2000);
          const dupId = next++;
          // Inserts a duplicate of a row that the build may not have reached yet. In the first three rounds, the same
          // transaction removes the duplicate value again. In later rounds, it is committed.
          const removal = random.pick([
            `DELETE FROM ${table} WHERE id = ${old}`,
            `UPDATE ${table} SET u = ${next++} WHERE id = ${old}`,
          ]);
          const sql =
            `INSERT INTO ${table} VALUES (${dupId}, ${old}, 't'); ` +
            (round < 3 ? removal : `UPDATE ${table} SET k = 'q' WHERE id = ${old}`);
          const reply = await root.sql(`BEGIN; ${sql}; COMMIT`);
          assert.ok(reply.status === 'success' || reply.error!.sqlstate === '23505', JSON.stringify(reply.error));
        }
      });
      const reply = await root.sql(`CREATE UNIQUE INDEX ${type}_u${round} ON ${table} (u)`);
      stop = true;
      await Promise.all(duplicators);
      if (reply.status === 'success') {
        unique++;
        await checkIndex(table, `${type}_u${round}`.toLowerCase(), 'u');
        assert.equal(await root.value(`SELECT COUNT(*) - COUNT(DISTINCT u) FROM ${table}`), '0');
        await root.message(`DROP INDEX b.${type}_u${round}`);
      } else {
        assert.match(reply.error!.message, /could not create unique index/);
        assert.ok(!(await indexNames(table)).includes(`${type}_u${round}`.toLowerCase()));
      }
      await root.message(`UPDATE ${table} SET u = id WHERE TRUE`);
    }
    assert.ok(unique >= 3, `${unique} unique indexes were created`);
  });
}

test('a unique index build that finds duplicates leaves no index behind', async () => {
  await root.message("CREATE TABLE b.dup (id BIGINT PRIMARY KEY, u BIGINT, k TEXT) WITH (TYPE='SHARED')");
  await fill('b.dup', 3000);
  await root.message('UPDATE b.dup SET u = 7 WHERE id = 2999');
  for (let i = 0; i < 3; i++) {
    await root.fail('CREATE UNIQUE INDEX dup_u ON b.dup (u)', undefined, /could not create unique index "dup_u"/);
    assert.ok(!(await indexNames('b.dup')).includes('dup_u'));
    await root.message(`INSERT INTO b.dup VALUES (${-1 - i}, 8, 'free')`);
  }
  await root.message('UPDATE b.dup SET u = id WHERE TRUE');
  await root.message('CREATE UNIQUE INDEX dup_u ON b.dup (u)');
  await root.fail("INSERT INTO b.dup VALUES (5000, 7, 'no')", undefined, /violates unique constraint/);
  await checkIndex('b.dup', 'dup_u', 'u');
});

test('a column keeps its type, and an index is never lost, while builds cannot finish', {
  singleGroup: 'rejected statement',
}, async (t) => {
  const stalled = await Server.start({ env: { KALAMDB_FAULT: 'index.fill:1+' } });
  t.after(() => stalled.stop());
  const admin = stalled.root();
  await admin.all(`CREATE NAMESPACE b; CREATE USER TABLE b.t (id INT PRIMARY KEY, k TEXT, s TEXT, n INT);
    INSERT INTO b.t VALUES (1, 'x', 'x', 1)`);
  await admin.all('BEGIN; CREATE INDEX by_k ON b.t (k); COMMIT');
  await admin.fail('ALTER TABLE b.t ALTER k TYPE BYTES USING k::BYTES', undefined, /while index "by_k" is being built/);

  // The transaction's own index is not being built yet.
  await admin.all('BEGIN; CREATE INDEX by_s ON b.t (s, n); ALTER TABLE b.t ALTER n TYPE BIGINT; COMMIT');
  await admin.all('BEGIN; CREATE INDEX by_n ON b.t ((100 / n)); COMMIT');
  await admin.fail('ALTER TABLE b.t ALTER s TYPE TEXT USING repeat(s, 3000)', undefined, /by_s/);
  await admin.fail('ALTER TABLE b.t ALTER n TYPE INT USING n - 1', undefined, /by_n/);
  for (const definition of ['(id) WHERE s::int > 0', '((s::int))']) {
    await admin.fail(`BEGIN; CREATE INDEX by_cast ON b.t ${definition}; COMMIT`, undefined, /by_cast/);
  }
  const states = await admin.rows(
    "SELECT index_name, state FROM system.indexes WHERE index_name LIKE 'by%' ORDER BY 1",
  );
  assert.deepEqual(states.map(String), ['by_k,building', 'by_n,ready', 'by_s,ready']);
});

test('an index build handles concurrent ALTER, DROP and client disconnect', {
  list: 'test-long',
  timeout: 180_000,
}, async () => {
  const users = await Promise.all(['p1', 'p2', 'p3'].map((u) => server.createUser(u, 'service')));
  let column = 0;
  for (let round = 0; round < scaled(3); round++) {
    const table = `b.alter_${round}`;
    await root.message(`CREATE TABLE ${table} (id BIGINT PRIMARY KEY, u BIGINT, k TEXT, spare INT) WITH (TYPE='USER')`);
    const some = (from: number) =>
      Array.from({ length: 500 }, (_, i) => `(${from + i}, ${from + i}, 'k${i % 50}', 1)`).join(', ');
    await Promise.all(
      users.flatMap((client) =>
        Array.from({ length: 6 }, (_, i) => client.message(`INSERT INTO ${table} VALUES ${some(i * 500)}`)),
      ),
    );
    let stop = false;
    const writers = users.map(async (client, w) => {
      for (let n = 10_000; !stop && !aborted; n++) {
        const sql = random.pick([
          `INSERT INTO ${table} (id, u, k) VALUES (${n}, ${n}, 'new')`,
          `UPDATE ${table} SET k = 'u${w}' WHERE id = ${random.int(n)}`,
          `DELETE FROM ${table} WHERE id = ${random.int(3000)}`,
        ]);
        const reply = await client.sql(sql);
        if (reply.status === 'error') {
          assert.ok(
            reply.http < 500 && /not found|does not exist|keeps changing/.test(reply.error!.message),
            JSON.stringify(reply.error),
          );
        }
      }
    });
    const action = ['alter', 'drop table', 'drop column', 'drop index', 'disconnect'][round % 5];
    const abort = new AbortController();
    const build = fetch(`${server.url}/v1/api/sql`, {
      method: 'POST',
      signal: abort.signal,
      headers: { 'content-type': 'application/json', authorization: `Bearer ${root.token}` },
      body: JSON.stringify({ sql: `CREATE INDEX k_${round} ON ${table} (k)` }),
    }).then(
      async (r) =>
        (await r.json()) as {
          status: string;
          error?: { message: string };
        },
      () => undefined,
    );
    await eventually(async () => assert.ok((await indexNames(table)).includes(`k_${round}`)));
    if (action === 'alter') {
      for (let i = 0; i < 5; i++) {
        await root.message(`ALTER TABLE ${table} ADD COLUMN c${column++} INT DEFAULT 5`);
        await sleep(random.int(10));
      }
      await root.message(`ALTER TABLE ${table} DROP COLUMN spare`);
    } else if (action === 'drop column') {
      // also drops the column's index
      await root.message(`ALTER TABLE ${table} DROP COLUMN k`);
    } else if (action === 'drop table') {
      await root.message(`DROP TABLE ${table}`);
    } else if (action === 'drop index') {
      await root.message(`DROP INDEX b.k_${round}`);
    } else {
      abort.abort();
    }
    const reply = await build;
    await sleep(50); // lets some writes run after the build
    stop = true;
    await Promise.all(writers);
    console.log(`${action}: ${reply?.error?.message ?? reply?.status ?? 'gone'}`);
    const left = await eventually(async () => {
      const states = await root.rows(
        `SELECT index_name, state FROM system.indexes WHERE table_name = 'alter_${round}'`,
      );
      assert.ok(
        states.every((r) => r[1] === 'ready'),
        JSON.stringify(states),
      );
      return states.map((r) => r[0]);
    });
    if (action === 'alter') {
      assert.equal(reply?.status, 'success', JSON.stringify(reply));
    }
    if (action === 'drop table' || action === 'drop column') {
      assert.deepEqual(left, action === 'drop table' ? [] : [`alter_${round}_pkey`]);
      continue;
    }
    if (!left.includes(`k_${round}`)) {
      await root.message(`CREATE INDEX k_${round} ON ${table} (k)`);
    }
    for (const client of users) {
      await checkIndex(table, `k_${round}`, 'k', client);
    }
  }
});
test('joins and transactions are correct while their index is created and dropped', {
  list: 'test-long',
  timeout: 60_000,
}, async () => {
  await root.message("CREATE TABLE b.going (id INT PRIMARY KEY, v INT, k TEXT) WITH (TYPE = 'SHARED')");
  await fill('b.going', 100);
  let done = false;
  const join = async () =>
    assert.equal(
      Number(await root.value('SELECT count(*) FROM b.going x JOIN b.going y ON x.id = y.id WHERE x.v = 7')),
      1,
    );
  const select = 'SELECT id FROM b.going WHERE v = 7';
  const transaction = async () =>
    assert.deepEqual(
      (await root.all(`BEGIN; ${select}; ${select}; ${select}; COMMIT`)).map((r) => r.rows),
      [undefined, [[7]], [[7]], [[7]], undefined],
    );
  const readers = [join, join, transaction, transaction].map(async (read) => {
    while (!done) {
      await pace();
      await read();
    }
  });
  const change = async () => {
    for (let n = scaled(100); n > 0; n--) {
      await root.all('CREATE INDEX going_v ON b.going (v); DROP INDEX b.going_v');
    }
  };
  await Promise.all([...readers, change().finally(() => (done = true))]);
});
