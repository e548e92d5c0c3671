// What HISTORY costs: the same statements on two tables of 100,000 rows of about 120 bytes, of which one has the
// option. Medians of rounds that take turns.
//
//   make bench-history    KL_BENCH_SECONDS=2 is how long each load lasts, KL_BENCH_ROUNDS=5, KL_BENCH_ROWS=100000
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Server, build, makeTempDir } from '../tests/it/lib/server.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 2);
const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 5);
const rows = Number(process.env.KL_BENCH_ROWS ?? 100_000);
const median = (values: number[]) => values.toSorted((a, b) => a - b)[values.length >> 1]!;

const server = await Server.start();
const root = server.root();
const tokens = join(makeTempDir(), 'tokens');
writeFileSync(tokens, `${root.token}\n`);

/** Microseconds a statement. */
async function load(connections: number, sql: string, expect: string, firstId = 1): Promise<number> {
  const { stdout } = await promisify(execFile)(join(build, 'bench', 'kl_load'), ['--port', String(server.port),
    '--mode', 'sql', '--tokens', tokens, '--connections', String(connections), '--duration-ms', String(seconds * 1000),
    '--sql', sql, '--expect', expect, '--first-id', String(firstId), '--stride', '1000000']);
  return 1e6 / Number(/throughput=([\d.]+)/.exec(stdout)![1]);
}

async function time(sql: string): Promise<number> {
  const begun = performance.now();
  await root.ok(sql);
  return (performance.now() - begun) * 1000;
}

async function compare(what: string, measure: (second: boolean, round: number) => Promise<number>): Promise<void> {
  const [first, second]: number[][] = [[], []];
  for (let round = 1; round <= rounds; round++) {
    first!.push(await measure(false, round));
    second!.push(await measure(true, round));
  }
  const [a, b] = [median(first!), median(second!)];
  console.log(`${what.padEnd(40)} ${a.toFixed(1).padStart(10)} ${b.toFixed(1).padStart(10)}  ${(b / a).toFixed(2)}`);
}

const table = (kept: boolean) => (kept ? 'h.kept' : 'h.plain');
const anyId = `{r:7:1:${rows}}`;
await root.ok('CREATE NAMESPACE h');
for (const kept of [false, true]) {
  await root.all(`CREATE TABLE ${table(kept)} (id BIGINT PRIMARY KEY, n BIGINT, body TEXT)
      WITH (TYPE = 'USER'${kept ? ", HISTORY = '7 days'" : ''});
    INSERT INTO ${table(kept)} SELECT i, 0, repeat('some words ', 9) || i FROM generate_series(1, ${rows}) AS g(i)`);
}

console.log(`${'microseconds'.padEnd(40)}        now      AS OF  (1,000 rows were changed since)`);
const moment = await root.value('SELECT max(changed_at)::TEXT FROM system.changes');
const asOf = (past: boolean) => (past ? ` AS OF '${moment}'` : '');
await root.ok('UPDATE h.kept SET n = 1 WHERE id <= 1000');
await compare('a row by its key', (past) => load(1, `SELECT n FROM h.kept WHERE id = ${anyId}${asOf(past)}`, 'rows'));
await compare('a sum over all rows', (past) => time(`SELECT sum(n) FROM h.kept${asOf(past)}`));

console.log(`${'microseconds'.padEnd(40)}    without    HISTORY`);
for (const connections of [1, 64]) {
  await compare(`UPDATE of a row, ${connections} connection(s)`,
    (kept) => load(connections, `UPDATE ${table(kept)} SET n = n + 1 WHERE id = ${anyId}`, 'Updated 1'));
}
await compare('UPDATE of all rows', (kept) => time(`UPDATE ${table(kept)} SET n = n + 1 WHERE TRUE`));
await compare('INSERT of a row, 64 connections', (kept, round) =>
  load(64, `INSERT INTO ${table(kept)} VALUES ({n:12}, 0, '${'some words '.repeat(9)}')`, 'Inserted 1', round * 1e8));
await server.stop();
