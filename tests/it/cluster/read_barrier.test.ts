// Tests which requests need a read barrier, and that a follower's barrier does not wait for the next heartbeat.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { Links } from '../lib/links.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { bind, execute, parse, run, sync, Wire } from '../lib/wire.js';

// The heartbeat interval is the longest possible. A read that waited for a heartbeat would exceed its timeout.
const config = {
  'cluster.heartbeat_interval_ms': 10_000,
  'cluster.replication_timeout_ms': 9000,
  'cluster.election_timeout_ms': 60_000,
  'server.workers': 1,
};
const links = new Links();
let nodes: Server[];

async function roles(): Promise<{ leader: Server; others: Server[] }> {
  const leader = await findLeader(nodes);
  return { leader, others: nodes.filter((n) => n !== leader) };
}

const barriers = async (node: Server) => (await scrape(node.url)).get('cluster_read_wait_seconds_count');

describe('the read barrier', { concurrency: false }, () => {
  before(async () => {
    // Node 1 starts with the default timers, so that the first election is quick.
    nodes = await startCluster({ each: (id) => (id === 1 ? {} : { config }) }, undefined, links);
    await makeLeader(nodes[1]);
    nodes[0].configure(config);
    await nodes[0].kill();
    await nodes[0].start();
    await settle(nodes);
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.kill())); // a graceful stop can take an election timeout
  });

  test('a follower reads a row that was just written without waiting for a heartbeat', async () => {
    const { leader, others } = await roles();
    await leader.root().ok("CREATE TABLE default.fresh (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    for (let id = 0; id < 150; id++) {
      await leader.root().ok(`INSERT INTO default.fresh VALUES (${id})`);
      assert.deepEqual(await others[id % 2].root().rows(`SELECT id FROM default.fresh WHERE id = ${id}`), [[id]]);
    }
  });

  test('a write needs a barrier only if it commits nothing', async () => {
    const { leader, others } = await roles();
    const root = leader.root();
    await leader.createUser('writer', 'dba');
    await root.all(`CREATE TABLE notes (id SERIAL PRIMARY KEY, n INT UNIQUE); CREATE TABLE copies (n INT);
      CREATE FUNCTION copy_note() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN INSERT INTO copies VALUES (NEW.n); PERFORM pg_notify('notes', 'changed'); RETURN NULL; END $$;
      CREATE TRIGGER copy_note AFTER UPDATE ON notes FOR EACH ROW EXECUTE FUNCTION copy_note()`);
    const [wire, relayed] = await Promise.all([leader, others[0]].map((at) => Wire.connect(at, { user: 'writer' })));
    const insert = (n: number) => `INSERT INTO notes (n) VALUES (${n})`;
    const withKey = (sql: string) => root.post('/v1/api/sql', { sql }, { 'idempotency-key': sql });
    const counted = async (send: () => Promise<unknown>) => {
      const before = await barriers(leader);
      await send();
      return (await barriers(leader)) - before;
    };

    await wire.exec(parse(insert(5), 'prepared'), sync); // describing a statement needs a barrier
    const commits = [
      () => root.ok(insert(1)),
      () => withKey(insert(2)),
      () => others[0].root().ok(insert(3)),
      () => wire.rows(insert(4)),
      () => wire.exec(bind([], 'prepared'), execute(), sync),
      () => relayed.rows(insert(6)),
      () => root.ok('INSERT INTO notes (n) SELECT max(n) + 1 FROM notes'),
      () => root.ok('UPDATE notes SET n = 8 WHERE n = 7'),
      () => root.ok('DELETE FROM notes WHERE n = 8'),
      () => withKey('DELETE FROM notes WHERE n = 8'), // commits its response
    ];
    for (const send of commits) assert.equal(await counted(send), 0, String(send));

    const noCommits = [
      () => root.ok('DELETE FROM notes WHERE n = 8'),
      () => root.fail(insert(1)),
      () => root.fail('INSERT INTO missing VALUES (1)'),
      () => withKey(insert(2)),
    ];
    for (const send of noCommits) assert.equal(await counted(send), 1, String(send));
    assert.deepEqual((await root.rows('SELECT n FROM notes ORDER BY n')).flat(), [1, 2, 3, 4, 5, 6]);

    // A notification without a row has no log entry, so its statement runs again after the barrier.
    await root.all(`CREATE FUNCTION skip_copy() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN RAISE NOTICE 'skipped'; PERFORM pg_notify('copies', 'skipped'); RETURN NULL; END $$;
      CREATE TRIGGER skip_copy BEFORE INSERT ON copies FOR EACH ROW EXECUTE FUNCTION skip_copy()`);
    await wire.rows('LISTEN copies');
    const messages: string[] = [];
    assert.equal(await counted(async () => messages.push(...(await wire.exec('INSERT INTO copies VALUES (1)')))), 1);
    messages.push(...(await wire.exec('SELECT 1')));
    assert.deepEqual(messages.filter((m) => /^(A|N|C INSERT)/.test(m)).toSorted(), [
      'A copies skipped',
      'C INSERT 0 0',
      'N 00000',
    ]);
    for (const each of [wire, relayed]) each.close();
  });

  test('concurrent reads share a barrier, but not one that was sent before they arrived', async () => {
    const { leader, others } = await roles();
    const [follower] = others;
    const untilWaiting = (count: number) =>
      eventually(async () => assert.equal((await scrape(follower.url)).get('http_requests_in_progress'), count + 1));
    const read = () => follower.root().value('SELECT n FROM counter');
    await leader.root().all('CREATE TABLE counter (n INT); INSERT INTO counter VALUES (0)');
    await read();
    const before = await barriers(follower);

    // The leader responds to the first barrier before the update, but the follower receives that only afterward.
    links.block([nodes.indexOf(leader) + 1], [nodes.indexOf(follower) + 1]);
    const first = read();
    await untilWaiting(1);
    await leader.root().ok('UPDATE counter SET n = 1 WHERE true');
    const later = Array.from({ length: 20 }, read);
    await untilWaiting(21);
    links.heal();

    assert.deepEqual(new Set(await Promise.all(later)), new Set([1]));
    await first;
    assert.equal((await barriers(follower)) - before, 2);
  });

  test('set_config() needs no barrier, unless a commit could affect it', async () => {
    const { leader, others } = await roles();
    await leader.createUser('admin', 'dba');
    const body = "RETURNS text LANGUAGE sql AS $$ SELECT 'late' $$";
    // If this function could hide the built-in one, the query would depend on the catalog.
    await leader.root().ok(`CREATE FUNCTION set_config(a text, b text, c boolean) ${body}`);
    const dependent = [
      "SELECT set_config('ROLE', 'late', true)",
      "SELECT set_config('ro' || 'le', 'late', true)",
      "SELECT set_config('ro'\n'le', 'late', true)",
      "SELECT set_config('app.user', answer(), true)",
      "SELECT set_config('app.user', 'late', true) FROM late",
    ];
    const [wire, ...wires] = await Promise.all(
      ['', ...dependent].map(() => Wire.connect(others[0], { user: 'admin' })),
    );

    links.isolate(nodes.indexOf(others[0]) + 1);
    await leader.root().all(`CREATE USER late; CREATE FUNCTION answer() ${body};
      CREATE TABLE late (id INT PRIMARY KEY); INSERT INTO late VALUES (1)`);
    const waiting = Promise.all(dependent.map((sql, i) => wires[i].value(sql)));
    assert.equal(await wire.value("BEGIN; SELECT pg_catalog.set_config('app.a', 'u' || 1::text, true) AS a"), 'u1');
    await wire.exec(run('SELECT set_config($1, $2, true)', 'app.b', 'u2'), sync);
    links.heal();

    assert.deepEqual(new Set(await waiting), new Set(['late']));
    assert.equal(await wire.value("SELECT current_setting('app.a') || current_setting('app.b') FROM late"), 'u1u2');
    for (const each of [wire, ...wires]) each.close();
  });
});
