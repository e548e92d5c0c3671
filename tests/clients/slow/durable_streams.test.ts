// All of Durable Streams' conformance suite, against one server and against a follower of three.
// Runs alone: the suite's lifetimes leave half a second.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findLeader, startCluster } from '../../it/lib/cluster.js';
import { Server } from '../../it/lib/server.js';
import { runConformance, SET } from '../conformance.js';
import { missing } from '../example.js';

const config = { 'durable_streams.long_poll_seconds': 1 };

for (const where of ['one server', 'a follower']) {
  test(`the conformance suite passes at ${where}, but for its optional webhooks`, { skip: missing(SET) }, async (t) => {
    const nodes = where === 'a follower' ? await startCluster({ config }) : [await Server.start({ config })];
    const leader = nodes.length > 1 ? await findLeader(nodes) : nodes[0];
    const { token } = await leader.createUser('alice');
    const { url } = nodes.find((node) => node !== leader) ?? leader;
    const { passed, skipped } = await runConformance(t, `${url}/v1/streams`, token);
    assert.equal(passed.length, 332);
    assert.deepEqual(skipped.filter((name) => !name.includes('Reserved subscription APIs')), []);
    await Promise.all(nodes.map((node) => node.stop()));
  });
}
