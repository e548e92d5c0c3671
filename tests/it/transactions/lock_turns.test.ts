// Tests that the backlog of some accounts does not keep another account from a lock.
//
// Options: { singleGroup: 'timing' }
import assert from 'node:assert/strict';
import { after, before, beforeEach } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const THREADS = 2;
let server: Server;
let root: Client, ann: Client;
let attackers: Client[];
let gate: Wire;

before(async () => {
  server = await Server.start({ config: { 'execution.query_threads': THREADS } });
  root = server.root();
  ann = await server.createUser('ann');
  attackers = await Promise.all(['eve', 'mallory', 'trudy'].map((name) => server.createUser(name)));
  await server.createUser('admin', 'dba');
  await root.all(`CREATE SHARED TABLE rooms (id INT PRIMARY KEY, n INT); CREATE POLICY everyone ON rooms USING (true)`);
  gate = await Wire.connect(server, { user: 'admin' });
});
beforeEach(() => root.all('DELETE FROM rooms WHERE TRUE; INSERT INTO rooms VALUES (1, 0)'));
after(async () => {
  gate.close();
  await server.stop();
});

/** The subquery makes this statement run in the query pool. It returns its position among the edits. */
const EDIT = 'UPDATE rooms SET n = n + (SELECT count(*) FROM generate_series(1, 1)) WHERE id = 1 RETURNING n';
const lockRoom = () => gate.rows('BEGIN; SELECT FROM rooms WHERE id = 1 FOR UPDATE');
const untilCount = (query: string, n: number) =>
  eventually(async () => assert.equal(Number(await root.value(query)), n));
const untilWaiters = (n: number) => untilCount('SELECT count(DISTINCT waiting_id) FROM system.lock_waits', n);

test('the holder of a contended lock passes the running and queued statements of its account', async () => {
  const SLEEP = 'SELECT pg_sleep(1000)';
  const sleeping = `FROM system.queries WHERE sql LIKE 'SELECT pg_sleep%'`;
  await lockRoom();
  const edits = attackers.map((attacker) => attacker.ok(EDIT));
  await untilWaiters(attackers.length);
  const backlog = attackers.flatMap((attacker) => Array.from({ length: THREADS + 2 }, () => attacker.sql(SLEEP)));
  await untilCount(`SELECT count(*) ${sleeping}`, backlog.length);

  // The first edit gets the lock, and is in the pool's queue before Ann begins to wait.
  await gate.rows('COMMIT');
  assert.equal(Number(await ann.value(EDIT)), attackers.length + 1);
  await Promise.all(edits);

  const ids = await root.rows(`SELECT query_id ${sleeping}`);
  assert.equal(ids.length, backlog.length);
  for (const [id] of ids) await root.ok(`KILL QUERY '${id}'`);
  await Promise.all(backlog);
});

test('a newcomer gets the lock in the first round, and a full queue rejects the account with the most', async () => {
  const WAITERS_MAX = 256;
  const counts = [WAITERS_MAX - 100, 50, 50];
  await lockRoom();
  const edits = attackers.map((attacker, i) => Array.from({ length: counts[i] }, () => attacker.sql(EDIT)));
  await untilWaiters(WAITERS_MAX);

  const position = ann.value(EDIT);
  const { error } = await Promise.race(edits[0]);
  assert.match(error!.message, /256 statements are already waiting/);
  assert.equal(error!.retryable, true);

  await gate.rows('COMMIT');
  assert.equal(Number(await position), attackers.length + 1);
  assert.equal((await Promise.all(edits.flat())).filter((reply) => reply.error).length, 1);
});

test('a backend has a turn for each user as whom it acts', async () => {
  const backend = await server.createUser('backend', 'service');
  await lockRoom();
  const edits = Array.from({ length: 10 }, () => backend.ok(`EXECUTE AS USER 'eve' (${EDIT})`));
  await untilWaiters(edits.length);
  const position = backend.value(`EXECUTE AS USER 'ann' (${EDIT})`);
  await untilWaiters(edits.length + 1);
  await gate.rows('COMMIT');
  assert.equal(Number(await position), 2);
  await Promise.all(edits);
});
