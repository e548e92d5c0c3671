// Tests ACK UPTO without a partition, while the consumer holds messages of several partitions.
//
// Options: { singleGroup: 'topic order' }
import assert from 'node:assert/strict';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

for (const isSharded of [false, true]) {
  test(`the offset of a message needs its partition ${isSharded ? 'with' : 'without'} sharding`, async (t) => {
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
  });
}
