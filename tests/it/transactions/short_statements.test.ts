// Tests the statements that start on an event loop or a writer thread, and move to the query pool if they are costly.
import assert from 'node:assert/strict';
import { after, before, beforeEach, test } from 'node:test';
import { flush } from '../lib/cold.js';
import { isSanitized, Server } from '../lib/server.js';
import { query, Wire } from '../lib/wire.js';

let server: Server;
let db: Wire;
const connect = () => Wire.connect(server, { user: 'admin' });
const setTrigger = (body: string) =>
  db.rows(`CREATE OR REPLACE FUNCTION on_message() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    UPDATE rooms SET n = n + 1 WHERE id = NEW.room; ${body} RETURN NULL; END $$`);
const SEND = 'INSERT INTO messages (room) VALUES (1) RETURNING id';

/** Returns the share of the server's CPU time during `work` that the threads with this name have used. */
async function shareOf(thread: string, work: () => Promise<unknown>): Promise<number> {
  const [own, all] = [server.threadCpuNs(thread), server.threadCpuNs()];
  await work();
  return (server.threadCpuNs(thread) - own) / (server.threadCpuNs() - all);
}

before(async () => {
  server = await Server.start({ config: { 'execution.writers': 8, 'storage.resident_bytes': 0 } });
  await server.createUser('admin', 'dba');
  db = await connect();
  await db.rows(`CREATE TABLE many AS SELECT i AS id, 0 AS n FROM generate_series(1, 3000) i;
    CREATE USER TABLE notes (id SERIAL PRIMARY KEY)`);
});
beforeEach(async () => {
  await setTrigger('');
  await db.rows(`DROP TABLE IF EXISTS messages, rooms;
    CREATE TABLE rooms (id INT PRIMARY KEY, n INT);
    CREATE TABLE messages (id SERIAL PRIMARY KEY, room INT REFERENCES rooms);
    CREATE TRIGGER on_message AFTER INSERT ON messages FOR EACH ROW EXECUTE FUNCTION on_message();
    INSERT INTO rooms VALUES (1, 0)`);
});
after(() => server.stop());

for (const [name, wrap] of [
  ['in a transaction', (sql: string) => `BEGIN; ${sql}; COMMIT`],
  ['without a transaction', (sql: string) => sql],
] as const) {
  test(`concurrent short triggers on one row do not need the query pool, ${name}`, async () => {
    const wires = await Promise.all(Array.from({ length: 8 }, connect));
    const share = await shareOf('query', () =>
      Promise.all(
        wires.map(async (wire) => {
          for (let i = 0; i < 40; i++) await wire.rows(wrap(SEND));
        }),
      ),
    );
    assert.equal(await db.value('SELECT n FROM rooms'), '320');
    assert.ok(isSanitized || share < 0.2, `the pool has used ${share} of the CPU time`);
    wires.forEach((wire) => wire.close());
  });

  for (const [reason, body] of [
    ['many rows', 'UPDATE many SET n = n + 1;'],
    ['many rows, under a handler', 'BEGIN UPDATE many SET n = n + 1; EXCEPTION WHEN OTHERS THEN RAISE $e$no$e$; END;'],
    ['a slow expression', "PERFORM md5(repeat('x', 5000000 + NEW.id));"],
    ['another partition', 'INSERT INTO notes DEFAULT VALUES;'],
    ['an archived row', ''],
  ]) {
    test(`a trigger that needs ${reason} takes effect once and leaves no gap in the ids, ${name}`, async () => {
      await setTrigger(body!);
      if (!body) await flush(server.root(), 'public.rooms');
      for (let i = 0; i < 2; i++) await db.rows(wrap(SEND));
      assert.deepEqual(await db.rows('SELECT id FROM messages ORDER BY id'), [['1'], ['2']]);
      assert.equal(await db.value('SELECT n FROM rooms'), '2');
    });
  }

  test(`expensive statements spend their time in the query pool, ${name}`, async () => {
    await db.rows(`CREATE OR REPLACE FUNCTION spread() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.n < 12 THEN UPDATE rooms SET n = NEW.n + 1 WHERE id = 1; UPDATE rooms SET n = NEW.n + 1 WHERE id = 1; END IF;
        RETURN NULL; END $$;
      CREATE TRIGGER spread AFTER UPDATE ON rooms FOR EACH ROW EXECUTE FUNCTION spread()`);
    for (const sql of [
      'UPDATE rooms SET n = 0 WHERE id = 1',
      "DELETE FROM many WHERE md5(repeat('x', 20000 + id)) = ''",
      'INSERT INTO rooms SELECT 2, count(*) FROM many a, many b WHERE a.id + b.id * a.id = 7',
    ]) {
      const share = await shareOf('loop', () => db.rows(wrap(sql)));
      assert.ok(share < 0.4, `the event loops have used ${share} of the CPU time for ${sql}`);
    }
  });
}

test('a failing trigger on a writer thread rolls back only its own statement', async () => {
  await setTrigger("IF NEW.id % 2 = 0 THEN RAISE 'even'; END IF;");
  await Promise.all(Array.from({ length: 40 }, () => server.root().sql(SEND)));
  const [[n, count, even]] = await db.rows(
    'SELECT (SELECT n FROM rooms), count(*), count(*) FILTER (WHERE id % 2 = 0) FROM messages',
  );
  assert.deepEqual([n, even], [count, '0']);
  assert.notEqual(count, '0');
});

test('transactions that span writer threads share their syncs', async () => {
  const syncs = async () => {
    const response = await fetch(`${server.url}/metrics`, {
      headers: { authorization: `Bearer ${server.root().token}` },
    });
    const counts = [...(await response.text()).matchAll(/commit_commands_count\S* (\d+)/g)];
    return counts.reduce((sum, [, n]) => sum + Number(n), 0);
  };
  const wires = await Promise.all(
    Array.from({ length: 24 }, async (_, i) => {
      await server.createUser(`s${i}`, 'service');
      const wire = await Wire.connect(server, { user: `s${i}` });
      await wire.rows(`BEGIN; INSERT INTO notes DEFAULT VALUES; INSERT INTO rooms VALUES (${i + 2})`);
      return wire;
    }),
  );
  const before = await syncs();
  process.kill(server.pid, 'SIGSTOP'); // so that the requests arrive together
  wires.forEach((wire) => wire.send(query('COMMIT')));
  process.kill(server.pid, 'SIGCONT');
  await Promise.all(wires.map((wire) => wire.until()));
  const used = (await syncs()) - before;
  assert.ok(used > 0 && used < wires.length, `${used} syncs`);
  assert.equal(await db.value('SELECT count(*) FROM rooms'), '25');
});
