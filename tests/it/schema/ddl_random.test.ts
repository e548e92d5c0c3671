// Several clients concurrently run random transactions that mix DDL and DML. Whatever errors they get, the tables must
// reflect the committed transactions, and the stored data must be consistent.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { post } from '../lib/transaction.js';
import { scaled, seeded } from '../lib/random.js';
import { Server, serverBinary } from '../lib/server.js';

const random = seeded('random definitions');
const tables = ['a', 'b', 'c'];

test('random concurrent transactions with DDL and DML leave the database consistent', async () => {
  const server = await Server.start({ config: { 'execution.writers': 3 } });
  const root = server.root();
  await root.all('CREATE NAMESPACE r; CREATE TABLE r.log (n INT PRIMARY KEY, sql TEXT)');
  // Most transactions fail while a table is missing, so random ones might never create the first.
  await root.all(tables.map((t) => `CREATE TABLE r.${t} (id INT PRIMARY KEY, v INT, w TEXT)`).join('; '));
  let next = 1;
  const outcomes = new Map<string, number>();

  function statements(): string[] {
    const t = `r.${random.pick(tables)}`;
    const column = `c${random.int(4)}`;
    const id = random.int(40);
    const one = [
      () => `CREATE TABLE ${t} (id INT PRIMARY KEY, v INT, w TEXT)`,
      () => `CREATE TABLE IF NOT EXISTS ${t} (id INT PRIMARY KEY, v INT, w TEXT)`,
      () => `DROP TABLE ${t}`,
      () => `ALTER TABLE ${t} ADD COLUMN ${column} INT DEFAULT ${random.int(9)}`,
      () => `ALTER TABLE ${t} ADD COLUMN ${column} INT`,
      () => `ALTER TABLE ${t} ADD COLUMN ${column} INT GENERATED ALWAYS AS (v + id) STORED`,
      () => `ALTER TABLE ${t} DROP COLUMN ${column}`,
      () => `ALTER TABLE ${t} ALTER COLUMN v SET NOT NULL`,
      () => `ALTER TABLE ${t} RENAME TO ${random.pick(tables)}`,
      () => `CREATE INDEX i${random.int(3)} ON ${t} (v)`,
      () => `CREATE UNIQUE INDEX u${random.int(3)} ON ${t} (w)`,
      () => `CREATE INDEX i${random.int(3)} ON ${t} (v, (id % 3)) WHERE v IN (1, 2, 3)`,
      () => `CREATE UNIQUE INDEX u${random.int(3)} ON ${t} (upper(w)) WHERE ${column} IS NULL`,
      () => `DROP INDEX r.${random.pick(['i', 'u'])}${random.int(3)}`,
      () => `INSERT INTO ${t} (id, v, w) VALUES (${id}, ${random.int(5)}, 'w${random.int(200)}')`,
      () => `INSERT INTO ${t} (id, v) SELECT n, n % 7 FROM generate_series(${id}, ${id + 30}) g(n)`,
      () => `UPDATE ${t} SET v = v + 1, w = 'u' || id WHERE id > ${id}`,
      () => `DELETE FROM ${t} WHERE id < ${id}`,
      () => 'SAVEPOINT s',
      () => 'ROLLBACK TO s',
      () => `SELECT count(*), sum(v) FROM ${t} WHERE v > 1`,
    ];
    return Array.from({ length: 1 + random.int(6) }, () => random.pick(one)());
  }

  async function client(): Promise<void> {
    for (let i = 0; i < scaled(60); i++) {
      const all = statements();
      let sql = all.slice(0, 1); // a single statement in autocommit mode
      if (!random.chance(0.2)) {
        const log = `INSERT INTO r.log VALUES (${next++}, '')`;
        sql = ['BEGIN', ...all, log, random.chance(0.9) ? 'COMMIT' : 'ROLLBACK'];
      }
      const reply = await post(root, { sql: sql.join('; ') });
      const outcome = reply.error?.sqlstate ?? 'ok';
      assert.ok(reply.http < 500 || reply.error?.retryable === true, `${sql.join('; ')}: ${JSON.stringify(reply)}`);
      outcomes.set(outcome, (outcomes.get(outcome) ?? 0) + 1);
    }
  }
  await Promise.all([1, 2, 3, 4].map(client));
  console.log(outcomes);
  assert.ok((outcomes.get('ok') ?? 0) > 20);

  const names = "SELECT table_name FROM system.tables WHERE namespace_id = 'r'";
  const state = async () =>
    await Promise.all(
      (await root.rows(names)).map(async ([t]) => [t, await root.rows(`SELECT * FROM r.${String(t)} ORDER BY 1`)]),
    );
  const before = await state();
  const count = async (t: unknown, where: string) =>
    Number(await root.value(`SELECT count(*) FROM r.${String(t)} ${where}`));
  for (const [t] of before.filter(([name]) => name !== 'log')) {
    // index lookups must agree with a scan
    let found = await count(t, 'WHERE v IS NULL');
    for (let v = 0; v < 30; v++) {
      found += await count(t, `WHERE v = ${v}`);
    }
    assert.equal(found + (await count(t, 'WHERE v >= 30')), await count(t, ''));
  }
  await server.restart();
  assert.deepEqual(await state(), before);
  await server.stop();
  execFileSync(serverBinary, ['--check', '--data', server.dataDir], { stdio: 'pipe' });
});
