// Runs the complete Durable Streams conformance suite against a single server and against a follower in a cluster.
// Runs alone: the suite's expiry tests have a margin of only half a second.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findLeader, startCluster } from '../../it/lib/cluster.js';
import { Server } from '../../it/lib/server.js';
import { runConformance, SET } from '../conformance.js';
import { missing } from '../example.js';

const config = { 'durable_streams.long_poll_seconds': 1 };

for (const where of ['one server', 'a follower']) {
  test(`the conformance suite passes on ${where}, except optional webhooks`, { skip: missing(SET) }, async (t) => {
    const nodes = where === 'a follower' ? await startCluster({ config }) : [await Server.start({ config })];
    const leader = nodes.length > 1 ? await findLeader(nodes) : nodes[0];
    const { token } = await leader.createUser('alice');
    const { url } = nodes.find((node) => node !== leader) ?? leader;
    const { passed, skipped } = await runConformance(t, `${url}/v1/streams`, token);
    assert.equal(passed.length, 332);
    assert.deepEqual(
      skipped.filter((name) => !name.includes('Reserved subscription APIs')),
      [],
    );
    await Promise.all(nodes.map((node) => node.stop()));
  });
}
