// Nodes whose data directory is an old copy or is corrupt, and failures while a follower forwards a request.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { createCertificate } from '../lib/certificate.js';
import { findLeader, recover, startCluster, untilHealthy } from '../lib/cluster.js';
import { listen } from '../lib/ports.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';

let nodes: Server[];
const ids = async (at: Server) => (await at.root().rows('SELECT id FROM t ORDER BY id')).flat();
const insert = (at: Server, id: number) =>
  eventually(() => at.root().ok(`INSERT INTO t VALUES (${id}) ON CONFLICT DO NOTHING`));

/** Copies the data directory of a stopped node, and returns a function that puts the copy back. */
function snapshot(node: Server): () => void {
  const copy = join(makeTempDir(), 'data');
  cpSync(node.dataDir, copy, { recursive: true });
  return () => {
    rmSync(node.dataDir, { recursive: true });
    cpSync(copy, node.dataDir, { recursive: true });
  };
}

/** Starts the node, and checks that it exits with this explanation and then cannot be started again. */
async function assertRetires(node: Server, explanation: RegExp): Promise<void> {
  await node.start().catch(() => undefined); // the node may exit before it is ready
  await eventually(() => assert.ok(!node.alive()));
  assert.equal((await node.wait()).code, 1, node.log());
  assert.match(node.log(), explanation);
  assert.match(readFileSync(join(node.dataDir, 'raft/retired'), 'utf8'), explanation);
  await assert.rejects(node.start(), /ended before it was ready/);
}

/** Bodies of 503 responses that replace the leader's responses to the next forwarded requests. */
const injected: object[] = [];
const { cert, key } = createCertificate();

async function startProxy(port: number): Promise<string> {
  const proxy = createServer({ cert: readFileSync(cert), key: readFileSync(key) }, (from, to) => {
    const body = injected.shift();
    if (body) {
      to.writeHead(503, { 'content-type': 'application/json' });
      from.resume().on('end', () => to.end(JSON.stringify(body)));
      return;
    }
    const options = { host: '127.0.0.1', port, method: from.method, path: from.url, headers: from.headers };
    from.pipe(
      request(options, (reply) => reply.pipe(to.writeHead(reply.statusCode!, reply.headers))).on('error', () =>
        to.destroy(),
      ),
    );
  });
  return `https://localhost:${await listen(proxy)}`;
}

before(async () => {
  // The long election timeout keeps the leader in place on a loaded machine.
  const config = { 'cluster.replace_after_ms': 1000, 'cluster.election_timeout_ms': 1500 };
  nodes = await startCluster({ config, env: { KALAMDB_FAULT: 'net.lookup:1', SSL_CERT_FILE: cert } }, startProxy);
  await (await findLeader(nodes)).root().ok("CREATE TABLE t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
  await untilHealthy(nodes);
});
after(() => Promise.all(nodes.map((node) => node.alive() && node.kill())));

async function roles(): Promise<Server[]> {
  const leader = await findLeader(nodes);
  return [leader, ...nodes.filter((node) => node !== leader)];
}

test('a follower retries a forwarded request if the name lookup cannot start', async () => {
  const [, follower] = await roles();
  await follower.root().ok('INSERT INTO t VALUES (1)');
  assert.equal(await follower.root().value('SELECT count(*) FROM system.nodes'), '3');
});

test('a follower decides whether to retry by the error code, not by data in the response', async () => {
  const [, follower] = await roles();
  const failure = (code: string) => ({
    status: 'error',
    results: [{ rows: [['NOT_LEADER', 'COMMIT_UNKNOWN']] }],
    error: { code, message: 'x' },
  });
  const status = async () => (await follower.root().post('/v1/api/sql', { sql: 'DELETE FROM t WHERE id = 0' })).status;
  for (const [code, expected] of [
    ['COMMIT_UNKNOWN', 503],
    ['OVERLOADED', 503],
    ['NOT_LEADER', 200],
  ] as const) {
    injected.push(failure(code));
    assert.equal(await status(), expected, code);
    assert.equal(injected.length, 0);
  }
});

test('a corrupt Raft log stops the node with instructions', async () => {
  const [, follower] = await roles();
  await follower.stop();
  const directory = join(follower.dataDir, 'raft');
  const file = join(
    directory,
    readdirSync(directory)
      .filter((name) => /^log-[0-9a-f]+$/.test(name))
      .sort()[0],
  );
  writeFileSync(file, 'garbage', { flag: 'r+' });
  await assert.rejects(
    follower.start(),
    /log-\w+ is corrupt[^]*HINT: .*start the node with an empty one.*recovery\.md/,
  );
  rmSync(follower.dataDir, { recursive: true });
  await follower.start();
  await untilHealthy(nodes);
  assert.deepEqual(await ids(follower), [1]);
});

test('a follower that has lost acknowledged entries stops, and rejoins when it is empty', async () => {
  const [leader, follower, other] = await roles();
  await follower.kill();
  const restore = snapshot(follower);
  await follower.start();
  await untilHealthy(nodes);
  // Stop the third node, so that the next commit needs the follower. The leader is then certain to have the follower's
  // acknowledgment.
  await other.kill();
  await insert(leader, 2);
  await other.start();
  await untilHealthy(nodes);
  await follower.kill();
  restore();
  await assertRetires(follower, /has lost log entries that it acknowledged.*old copy.*start it with an empty one/);
  assert.match(leader.log(), /node \d has lost log entries that it acknowledged/);
  rmSync(follower.dataDir, { recursive: true });
  await follower.start();
  await untilHealthy(nodes);
  assert.deepEqual(
    [await ids(follower), await ids(other)],
    [
      [1, 2],
      [1, 2],
    ],
  );
});

test('a crashed node with rows that the new leader lacks stops and preserves those rows', async () => {
  const [leader, restored, behind] = await roles();
  await restored.kill();
  const restore = snapshot(restored);
  await restored.start();
  await untilHealthy(nodes);
  await behind.kill();
  // Insert several rows, because the Raft log records that an entry is committed only when a later entry is appended.
  for (const id of [3, 4, 5]) {
    await insert(leader, id);
  }
  await Promise.all([leader.kill(), restored.kill()]);
  restore();
  await Promise.all([restored.start(), behind.start()]);
  await insert(behind, 6);
  await assertRetires(leader, /conflicts with that of node \d: the leader of term \d+ lacks the committed entry.*Keep/);
  assert.deepEqual(await ids(behind), [1, 2, 6]);

  await Promise.all([restored.kill(), behind.kill()]);
  rmSync(join(leader.dataDir, 'raft/retired'));
  assert.equal(recover(leader).status, 0);
  await leader.start();
  await eventually(async () => assert.deepEqual(await ids(leader), [1, 2, 3, 4, 5]));
});
