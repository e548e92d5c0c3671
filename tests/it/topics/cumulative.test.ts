// Tests which messages ACK UPTO covers, while the consumer holds those of several partitions or batches.
//
// Options: { singleGroup: 'topic order' }
import assert from 'node:assert/strict';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

for (const isSharded of [false, true]) {
  test(`UPTO covers one batch, and needs its partition ${isSharded ? 'with' : 'without'} sharding`, async (t) => {
    const server = await Server.start();
    t.after(() => server.stop());
    const root = server.root();
    if (isSharded) {
      await root.ok('CLUSTER ENABLE SHARDING');
    }
    await root.all(`CREATE NAMESPACE app; CREATE TOPIC app.jobs PARTITIONS 8;
      CREATE USER TABLE app.asks (id INT PRIMARY KEY); ALTER TOPIC app.jobs ADD SOURCE app.asks ON INSERT`);
    for (const user of [root, await server.createUser('ann'), await server.createUser('bob')]) {
      await user.ok('INSERT INTO app.asks VALUES (1)');
    }
    const lag = async () => Number(await root.value('SELECT sum(lag) FROM system.topic_groups'));
    const ack = "ACK app.jobs GROUP 'g' UPTO OFFSET";

    await root.ok("CONSUME FROM app.jobs GROUP 'g' FROM EARLIEST");
    for (const sql of [`${ack} 0`, `BEGIN; ${ack} 0; COMMIT`]) {
      await root.fail(sql, undefined, /must specify the message's partition/);
    }
    assert.equal(await lag(), 3);

    await root.ok('INSERT INTO app.asks VALUES (2)');
    await root.ok(`${ack} 1000`);
    assert.equal(await lag(), 1);

    const [last] = await root.objects("CONSUME FROM app.jobs GROUP 'g'");
    await root.ok(`${ack} ${last.offset}`);
    assert.equal(await lag(), 0);

    // A retry is harmless until the consumer holds that offset of another partition.
    await root.ok(`${ack} ${last.offset}`);
    await root.all(`EXECUTE AS USER 'ann' (INSERT INTO app.asks VALUES (2)); CONSUME FROM app.jobs GROUP 'g'`);
    await root.fail(`${ack} ${last.offset}`, undefined, /must specify the message's partition/);
    assert.equal(await lag(), 1);

    // The response to the first poll of each group is lost.
    for (const fair of [false, true]) {
      const topic_id = `app.lost_${fair}`;
      await root.all(
        `CREATE TOPIC ${topic_id} WITH (fair = ${fair}); ${`PUBLISH TO ${topic_id} VALUE 'v';`.repeat(5)}`,
      );
      const open = async (group: string) =>
        Number(
          await root.value(
            `SELECT sum(lag) FROM system.topic_groups WHERE topic_id = '${topic_id}' AND group_id = '${group}'`,
          ),
        );
      const post = async (route: string, body: object) =>
        (await root.post(`/v1/api/topics/${route}`, { topic_id, group_id: 'http', ...body })).text();
      for (let i = 0; i < 2; i++) {
        await post('consume', { start: 'Earliest', limit: 3, timeout_seconds: 0 });
        await root.ok(`CONSUME FROM ${topic_id} GROUP 'sql' FROM EARLIEST LIMIT 3`);
      }
      for (let i = 0; i < 2; i++) {
        await post('ack', { partition_id: 0, upto_offset: 4 });
        await root.ok(`ACK ${topic_id} GROUP 'sql' PARTITION 0 UPTO OFFSET 1000`);
        assert.deepEqual([await open('http'), await open('sql')], [3, 3]);
      }
      await post('ack', { partition_id: 0, upto_offset: 2 });
      assert.equal(await open('http'), 0, 'an offset in an earlier batch proves that it has arrived');
    }
  });
}
