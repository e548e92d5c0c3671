// Tests writes to STREAM tables, which cannot be rolled back, on a server whose commits fail.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const MEMBER = 'room IN (SELECT room FROM members WHERE who = CURRENT_USER())';

describe('after every commit has begun to fail', { singleGroup: 'server internals' }, () => {
  let server: Server;
  let root: Client, eve: Client;

  before(async () => {
    server = await Server.start({ env: { KALAMDB_FAULT: 'store.commit:80+' } });
    root = server.root();
    eve = await server.createUser('eve');
    await root.all(`CREATE TABLE members (who TEXT, room INT, PRIMARY KEY (who, room));
      INSERT INTO members VALUES ('eve', 0);
      CREATE STREAM TABLE typing (room INT) WITH (SCOPE = 'SHARED', TTL_SECONDS = 600);
      CREATE POLICY member ON typing USING (${MEMBER});
      CREATE STREAM TABLE events (n INT) WITH (TTL_SECONDS = 600);
      CREATE TOPIC default.log;
      ALTER TOPIC default.log ADD SOURCE events ON INSERT WHERE n > 0;
      ALTER TOPIC default.log ADD SOURCE events ON DELETE`);
    for (let i = 0; !(await root.sql(`INSERT INTO members VALUES ('ann', ${i})`)).error; i++) {
      assert.ok(i < 80);
    }
  });
  after(() => server.kill());

  test('the policies of a STREAM write ignore the uncommitted rows of its batch', async () => {
    await root.ok('INSERT INTO typing VALUES (1)');
    const grant = `INSERT INTO members VALUES ${Array.from({ length: 100 }, (_, i) => `('eve', ${i + 1})`)}`;
    const race = () => [
      root.fail5xx(grant, /./),
      eve.fail('INSERT INTO typing VALUES (2)', 'PERMISSION_DENIED'),
      eve.ok('DELETE FROM typing WHERE room = 1'),
    ];
    for (let round = 0; round < 10; round++) {
      await Promise.all(Array.from({ length: 8 }, race).flat());
    }
    await eve.ok('INSERT INTO typing VALUES (0)');
    assert.deepEqual(await root.rows('SELECT room FROM typing ORDER BY room'), [[0], [1]]);
  });

  test('a STREAM write reports the loss of its topic messages', async () => {
    await root.ok('INSERT INTO events VALUES (0)');
    await root.ok('DELETE FROM events WHERE n = 9');
    for (const sql of [
      'INSERT INTO events VALUES (1)',
      'INSERT INTO events SELECT 2',
      'DELETE FROM events WHERE n = 0',
    ]) {
      assert.equal((await root.sql(sql)).error?.code, 'COMMIT_UNKNOWN', sql);
    }
    assert.deepEqual(await root.rows('SELECT n FROM events ORDER BY n'), [[1], [2]]);
  });
});

for (const [event, seconds] of [
  ['expires', 1],
  ['is evicted', 600],
] as const) {
  test(`a row that ${event} during a failed commit has one message`, async (t) => {
    const own = await Server.start({
      env: { KALAMDB_FAULT: 'stream.publish:1' },
      config: { 'stream.max_memory_bytes': 1 << 20 },
    });
    t.after(() => own.kill());
    const [admin, ann] = [own.root(), await own.createUser('ann')];
    await admin.all(`CREATE STREAM TABLE s (body TEXT) WITH (TTL_SECONDS = ${seconds});
      CREATE TOPIC default.gone; ALTER TOPIC default.gone ADD SOURCE s ON DELETE`);
    const insert = (n: number) => `INSERT INTO s SELECT repeat('x', 10000) FROM generate_series(1, ${n})`;
    const total = event === 'expires' ? 3 : 103;
    await admin.ok(insert(total));
    await ann.ok(insert(4));

    let written = total + 4;
    const count = async (client: Client) => Number(await client.value('SELECT count(*) FROM s'));
    await eventually(async () => {
      if (event === 'is evicted') {
        await ann.ok("INSERT INTO s VALUES ('')");
        written++;
      }
      const messages = Number(await admin.value('SELECT sum(next_offset) FROM system.topic_partitions'));
      assert.ok(messages > 0);
      assert.equal(messages + (await count(admin)) + (await count(ann)), written);
    });
  });
}

test('the next leader publishes the expiry that a leader could not commit', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const first = nodes[0]!;
  first.arm('stream.publish:1+');
  await first.restart();
  await makeLeader(first);
  await first.root().all(`CREATE STREAM TABLE s (n INT) WITH (TTL_SECONDS = 1);
    CREATE TOPIC default.gone; ALTER TOPIC default.gone ADD SOURCE s ON DELETE; INSERT INTO s VALUES (1), (2)`);
  await eventually(async () => assert.deepEqual(await first.root().rows('SELECT n FROM s'), []));
  await first.kill();
  const next = (await findLeader(nodes.slice(1))).root();
  await eventually(async () =>
    assert.equal(Number(await next.value('SELECT sum(next_offset) FROM system.topic_partitions')), 2),
  );
});
