// Tests the space that expired rows take, and that idle users cause no work. The servers archive as they do by default.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { adjustableClock } from '../lib/clock.js';
import { flush } from '../lib/cold.js';
import { filesBelow } from '../lib/files.js';
import { storeWorkOf } from '../lib/population.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const config = { 'flush.default_row_limit': 10_000, 'flush.default_time_interval': 3600 };
const [LIVE_DAYS, RETENTION_DAYS] = [30, 7];

/** Returns the total size of the files below a directory whose names have this ending. */
const bytesBelow = (dir: string, ending: string): number =>
  filesBelow(dir)
    .filter((path) => path.endsWith(ending))
    .reduce((sum, path) => sum + (statSync(join(dir, path), { throwIfNoEntry: false })?.size ?? 0), 0);

for (const [days, rowsPerDay, list] of [
  [90, 400, 'test-long'],
  [730, 400, 'qualify'], // enough to be archived daily
  [730, 40, 'qualify'],
] as const) {
  const name = `a month of ${rowsPerDay} daily events takes at most twice its space for ${days} days`;
  test(name, { list }, async () => {
    const clock = adjustableClock();
    await using server = await Server.start({ config, env: clock.env });
    const root = server.root();
    const archived = (table: string) => bytesBelow(join(server.dataDir, 'storage/shared/default', table), '.parquet');
    const create = (table: string) =>
      root.ok(`CREATE SHARED TABLE ${table} (id BIGINT PRIMARY KEY, at TIMESTAMPTZ, kind TEXT, payload TEXT)`);
    const insert = (table: string, day: number, count: number) =>
      root.ok(`INSERT INTO ${table} SELECT g, now(), 'kind ' || g % 7, encode(gen_random_bytes(400), 'hex')
        FROM generate_series(${day * rowsPerDay}, ${(day + count) * rowsPerDay - 1}) g`);

    // All days have rows of the same size, so one new segment serves as the measure for every day.
    const freshBytes = async (table: string, count: number) => {
      await create(table);
      await root.ok(`ALTER TABLE ${table} SET (FLUSH_POLICY = 'rows:999999')`);
      await insert(table, 0, count);
      await flush(root, `default.${table}`);
      return archived(table);
    };
    const [live, retained] = [
      await freshBytes('live', LIVE_DAYS),
      await freshBytes('retained', LIVE_DAYS + RETENTION_DAYS),
    ];

    await create('events');
    const most = { archived: 0, files: 0, hot: 0, store: 0 };
    await root.all('DROP TABLE live; DROP TABLE retained');
    for (let day = 0; day < days; day++) {
      await insert('events', day, 1);
      await root.ok(`DELETE FROM events WHERE at < now() - INTERVAL '${LIVE_DAYS * 24 - 1} hours'`);
      await clock.advance({ days: 1 }, server);
      const [[cold, hot]] = await root.rows(
        "SELECT cold_bytes, hot_bytes FROM system.table_stats WHERE table_name = 'events'",
      );
      most.archived = Math.max(most.archived, Number(cold));
      most.files = Math.max(most.files, archived('events')); // includes replaced files that await their deletion
      most.hot = Math.max(most.hot, Number(hot));
      most.store = Math.max(most.store, bytesBelow(join(server.dataDir, 'rocksdb'), '.sst'));
    }

    assert.equal(await root.value('SELECT count(*)::int FROM events'), LIVE_DAYS * rowsPerDay);
    console.log(`${name}: ${JSON.stringify({ live, retained, most })}`);
    assert.ok(most.archived >= live / 2, 'the rows were not archived');
    assert.ok(most.archived <= 2 * retained, `${most.archived} bytes are archived for ${retained} bytes of rows`);
  });
}

for (const [users, list] of [
  [1000, undefined],
  [100_000, 'qualify'],
] as const) {
  test(`${users} idle users cause no rewrite, scrub or job in a week`, { list }, async () => {
    const clock = adjustableClock();
    await using server = await Server.start({ config, env: clock.env });
    const root = server.root();
    const addUsers = async (from: number, to: number) => {
      const statements = (i: number) =>
        `CREATE USER 'u${i}'; EXECUTE AS USER 'u${i}' (INSERT INTO notes VALUES (1, 'first'), (2, 'second'))`;
      const lanes = Array.from({ length: 10 }, async (_, lane) => {
        for (let i = from + lane; i < to; i += 10) await root.all(statements(i));
      });
      await Promise.all(lanes);
    };
    await root.ok('CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT)');
    await addUsers(0, users / 50);
    await flush(root, 'default.notes', 600_000);
    await addUsers(users / 50, users);
    await clock.advance({ hours: 2 }, server); // An hour after a write, the server decides whether to archive it.

    const files = () => filesBelow(join(server.dataDir, 'storage')).filter((path) => path.endsWith('.parquet'));
    const jobs = async () => (await root.rows('SELECT job_id FROM system.jobs')).flat();
    const [segments, earlierJobs] = [files(), await jobs()];
    assert.equal(segments.length, users / 50);
    // The sweep of the audit log counts its entries, which the setup has written.
    const auditEntries = Math.min(2 * users, 100_000);
    for (let day = 1; day <= 8; day++) {
      const work = await storeWorkOf(server, () => clock.advance({ days: 1 }, server));
      assert.ok(work.keys < auditEntries + 800 && work.commits < 20, `day ${day}: ${JSON.stringify(work)}`);
      assert.deepEqual(
        (await jobs()).filter((id) => !earlierJobs.includes(id)),
        [],
      ); // Only a job scrubs.
    }
    assert.deepEqual(files(), segments);
  });
}
