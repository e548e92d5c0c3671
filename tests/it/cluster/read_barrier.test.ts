// Tests that a read on a follower completes its read barrier without waiting for the leader's next heartbeat.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { Links } from '../lib/links.js';
import type { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { run, sync, Wire } from '../lib/wire.js';

// The heartbeat interval is the longest possible. A read that waited for a heartbeat would exceed its timeout.
const config = {
  'cluster.heartbeat_interval_ms': 10_000,
  'cluster.replication_timeout_ms': 9000,
  'cluster.election_timeout_ms': 60_000,
};
const links = new Links();
let nodes: Server[];

async function roles(): Promise<{ leader: Server; others: Server[] }> {
  const leader = await findLeader(nodes);
  return { leader, others: nodes.filter((n) => n !== leader) };
}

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
