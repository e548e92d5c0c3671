// Crosses each kind of position that a client keeps with each event that interrupts a server.
//
// Each kind writes "a" and "b", and keeps its position after "b". The event may lose "b". Then "c" and "d" are written,
// which have the same size, and the client continues from its position.
import assert from 'node:assert/strict';
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { findLeader, makeLeader, recover, startCluster } from '../../tests/it/lib/cluster.js';
import { Copy } from '../../tests/it/lib/copy.js';
import { Streams } from '../../tests/it/lib/durable.js';
import { addGroup, stopGroups, through } from '../../tests/it/lib/groups.js';
import type { Client } from '../../tests/it/lib/http.js';
import { shardOf, startEightShards } from '../../tests/it/lib/moves.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeStorageDir, makeTempDir, Server } from '../../tests/it/lib/server.js';
import { runJob } from '../../tests/it/lib/jobs.js';
import { test } from '../../tests/it/lib/test.js';
import { createItems } from './lib/native.js';

const ASYNC = { config: { 'storage.durability': 'async' } };
const DOCUMENT = '_documents/app.pages/content/1';

interface Outcome {
  /** The user's connection after the event. */
  ann: Client;
  isLost: boolean;
  /** True if the topic has kept "b" although the other data has lost it. */
  keepsTopic?: boolean;
}
/** Takes a position, and returns the function that continues from it. */
type Kind = (ann: Client) => Promise<(outcome: Outcome) => Promise<void>>;

const streamsOf = (ann: Client) => new Streams(ann, ann.token);
const expected = (isLost: boolean) => [...(isLost ? 'acd' : 'abcd')];

const liveCursor =
  (table: string): Kind =>
  async (before) => {
    const loaded = new Copy(before, 'rows', `SELECT * FROM ${table}`, 'auto');
    await loaded.connect();
    loaded.disconnect();
    return async ({ ann, isLost }) => {
      let copy = loaded;
      for (const resyncs of [Number(isLost), 0]) {
        copy = Object.assign(copy.clone('rows'), { client: ann });
        await copy.connect();
        copy.disconnect();
        assert.equal(copy.resyncs, resyncs, `resyncs of ${table}`);
        const ids = (await ann.rows(`SELECT id FROM ${table} ORDER BY id`)).flat();
        assert.deepEqual(
          copy
            .snapshot()
            .map((row) => JSON.parse(row).id)
            .sort(),
          ids,
        );
      }
    };
  };

const offlineCache: Kind = async (before) => {
  const items = new Map<string, string>();
  async function openDevice(ann: Client, ids: string[]): Promise<void> {
    const storage = await openAsyncStorage(createItems(items));
    const client = createClient({
      url: ann.url,
      auth: Auth.jwt(ann.token),
      queue: createQueue(),
      storage,
      logLevel: LogLevel.None,
    });
    let shown: unknown;
    client.watch('app.notes', { orderBy: 'id' }).subscribe(({ rows, status }) => {
      shown = [status, ...rows.map((row) => row.id)];
    });
    try {
      await eventually(() => assert.deepEqual(shown, ['live', ...ids]));
      await eventually(() => assert.match([...items.values()].join(), /cached/));
    } finally {
      await client.disconnect();
    }
  }
  await openDevice(before, ['a', 'b']);
  return ({ ann, isLost }) => openDevice(ann, expected(isLost));
};

const topicOffset =
  (topic: string): Kind =>
  async (before) => {
    const consume = (ann: Client, group: string) => ann.objects(`CONSUME FROM ${topic} GROUP '${group}' FROM EARLIEST`);
    const held = (await consume(before, 'workers')).at(-1)!;
    assert.equal(held.key, 'b');
    return async ({ ann, isLost, keepsTopic }) => {
      const isMissing = isLost && !keepsTopic;
      const ack = `ACK ${topic} GROUP 'workers' PARTITION ${held.partition_id} OFFSET ${held.offset}`;
      await (isMissing ? ann.fail(ack, undefined, /does not exist after a restore or recovery/) : ann.ok(ack));
      const delivered = (await consume(ann, 'workers')).filter((m) => m.key !== 'a');
      assert.deepEqual(
        delivered.map((m) => m.key),
        ['c', 'd'],
      );
      assert.equal(Number(delivered[0].offset) > Number(held.offset) + 1, isMissing, 'offsets skip only after a loss');
      assert.deepEqual((await consume(ann, 'new')).map((m) => m.key).sort(), expected(isMissing));
    };
  };

const endOf = async (ann: Client, path: string) =>
  (await streamsOf(ann).expect(200, 'HEAD', path)).headers.get('stream-next-offset');

const streamOffset: Kind = async (before) => {
  const offset = await endOf(before, 'events');
  return async ({ ann, isLost }) => {
    const page = await streamsOf(ann).expect(isLost ? 409 : 200, 'GET', `events?offset=${offset}`);
    assert.match(page.text, isLost ? /stream_restarted/ : /^cd$/);
    assert.deepEqual([...(await streamsOf(ann).read('events'))], expected(isLost));
  };
};

const documentOffset: Kind = async (before) => {
  const offset = await endOf(before, DOCUMENT);
  return async ({ ann, isLost }) => {
    const page = await streamsOf(ann).expect(200, 'GET', `${DOCUMENT}?offset=${offset}`);
    assert.equal(page.headers.get('document-restarted'), String(isLost));
    assert.equal(page.text.replace(/\W/g, ''), isLost ? 'acd' : 'cd');
    await streamsOf(ann).expect(isLost ? 409 : 204, 'PUT', `${DOCUMENT}?snapshot=${offset}`, 'ab');
  };
};

const KINDS = [
  liveCursor('app.notes'),
  liveCursor('app.rooms'),
  offlineCache,
  topicOffset('app.jobs'),
  topicOffset('app.fair'),
  streamOffset,
  documentOffset,
];

async function write(ann: Client, value: string): Promise<void> {
  for (const table of ['app.rooms', 'app.notes']) {
    await eventually(() => ann.ok(`INSERT INTO ${table} (id) VALUES ('${value}') ON CONFLICT DO NOTHING`));
  }
  await streamsOf(ann).append('events', value);
  await streamsOf(ann).append(DOCUMENT, value);
}

/** Creates the schema and the user, and writes "a". */
async function setUp(server: Server): Promise<Client> {
  const ann = await server.createUser('ann', 'dba');
  await ann.all(`CREATE NAMESPACE app; CREATE USER TABLE app.notes (id TEXT PRIMARY KEY, body TEXT DEFAULT 'cached');
    CREATE SHARED TABLE app.rooms (id TEXT PRIMARY KEY);
    CREATE USER TABLE app.pages (id INT PRIMARY KEY, content DOCUMENT); INSERT INTO app.pages (id) VALUES (1);
    CREATE TOPIC app.jobs; CREATE TOPIC app.fair WITH (fair = true)`);
  for (const topic of ['app.jobs', 'app.fair']) {
    await ann.all(`ALTER TOPIC ${topic} ADD SOURCE app.notes ON INSERT; CONSUME FROM ${topic} GROUP 'workers'`);
  }
  await streamsOf(ann).create('events');
  await write(ann, 'a');
  return ann;
}

/** Writes "b", takes all positions, and checks them after the event. */
async function cross(ann: Client, event: () => Promise<Outcome>): Promise<void> {
  await write(ann, 'b');
  const checks = await Promise.all(KINDS.map((kind) => kind(ann)));
  const outcome = await event();
  await write(outcome.ann, 'c');
  await write(outcome.ann, 'd');
  await Promise.all(checks.map((check) => check(outcome)));
}

/** Copies the data of a crashed server, and returns the function that kills it again and reverts to the copy. */
async function saveData(server: Server): Promise<() => Promise<void>> {
  const saved = join(makeTempDir(), 'data');
  await server.kill();
  cpSync(server.dataDir, saved, { recursive: true });
  await server.start();
  return async () => {
    await server.kill();
    rmSync(server.dataDir, { recursive: true });
    cpSync(saved, server.dataDir, { recursive: true });
  };
}

/** Checks that skipped offsets count neither as messages nor as lag. */
async function assertCounts(ann: Client, messages: number): Promise<void> {
  const total = async (sql: string) => Number(await ann.value(sql));
  assert.equal(await total('SELECT sum(messages) FROM system.topic_partitions'), 2 * messages);
  assert.equal(await total("SELECT sum(lag) FROM system.topic_groups WHERE group_id = 'new'"), 2 * messages);
}

const stopAll = (nodes: Server[]) => Promise.all(nodes.map((node) => node.alive() && node.stop()));

for (const isAsync of [false, true]) {
  test(`positions survive ${isAsync ? 'a clean restart with "async"' : 'a crash'}`, {
    list: 'test-long',
  }, async (t) => {
    const server = await Server.start(isAsync ? ASYNC : {});
    t.after(() => server.stop());
    const ann = await setUp(server);
    await cross(ann, async () => {
      await (isAsync ? server.stop() : server.kill());
      await server.start();
      return { ann, isLost: false };
    });
  });
}

test('positions survive a failover', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster();
  t.after(() => stopAll(nodes));
  const leader = await findLeader(nodes);
  const ann = await setUp(leader);
  await cross(ann, async () => {
    await leader.kill();
    return { ann: through(await findLeader(nodes), ann), isLost: false };
  });
});

test('positions reveal the commits that a crash with "async" has lost', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const ann = await setUp(server);
  await server.stop();
  server.configure(ASYNC.config);
  await server.start();
  const revert = await saveData(server);
  await cross(ann, async () => {
    await revert();
    rmSync(join(server.dataDir, 'copy-marker')); // the server must notice the crash, and not the copy
    await server.start();
    return { ann, isLost: true };
  });
  await assertCounts(ann, 3);
});

test('positions reveal that the data directory is an older copy', { list: 'test-long' }, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const ann = await setUp(server);
  const revert = await saveData(server);
  await cross(ann, async () => {
    await revert();
    await server.start();
    return { ann, isLost: true };
  });

  const resume = await liveCursor('app.notes')(ann);
  await server.restart();
  await resume({ ann, isLost: false });
});

for (const keepsTopic of [true, false]) {
  test(`positions reveal a restore on ${keepsTopic ? 'the same' : 'a new'} server`, {
    list: 'test-long',
  }, async (t) => {
    const server = await Server.start();
    t.after(() => server.stop());
    const directory = makeStorageDir();
    const backUp = (name: string) => runJob(server.root(), `BACKUP DATABASE TO '${directory}/${name}'`);
    async function restore(name: string): Promise<Client> {
      if (!keepsTopic) {
        await server.stop();
        rmSync(server.dataDir, { recursive: true });
        await server.start();
      }
      await runJob(server.root(), `RESTORE DATABASE FROM '${directory}/${name}'`);
      return await server.login('ann');
    }

    const before = await setUp(server);
    await backUp('first');
    await cross(before, async () => ({ ann: await restore('first'), isLost: true, keepsTopic }));

    // This backup contains skipped offsets, and the next message adds a second range.
    await backUp('second');
    const ann = await restore('second');
    await write(ann, 'e');
    await server.restart();
    await assertCounts(ann, keepsTopic ? 5 : 4);
    await ann.all('CLEAR TOPIC app.jobs; CLEAR TOPIC app.fair');
    await assertCounts(ann, 0);
  });
}

test('positions reveal the commits that --cluster-recover has lost', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster();
  t.after(() => stopAll(nodes));
  const [leader, survivor] = nodes;
  await makeLeader(leader);
  const before = await setUp(leader);
  const ann = through(survivor, before);
  await ann.ok('SELECT * FROM app.notes');
  await survivor.kill();
  await cross(before, async () => {
    await Promise.all(nodes.map((node) => node.alive() && node.kill()));
    assert.equal(recover(survivor).status, 0);
    await survivor.start();
    return { ann, isLost: true };
  });

  const resume = await liveCursor('app.notes')(ann);
  await survivor.restart();
  await write(ann, 'e');
  await resume({ ann, isLost: false });
});

for (const group of [0, 1]) {
  test(`positions reveal the recovery of group ${group} in a sharded cluster`, { list: 'qualify' }, async (t) => {
    const cluster = await startEightShards();
    t.after(() => stopGroups(cluster));
    const [first] = cluster.groups[0];
    const atFirst = await setUp(first);
    await addGroup(cluster);
    if (group !== 0) {
      await first.root().ok(`CLUSTER MOVE SHARD ${await shardOf(first.root(), 'ann')} TO GROUP ${group}`);
    }
    const [owner] = cluster.groups[group];
    const ann = through(owner, atFirst);
    const revert = await saveData(owner);
    await cross(ann, async () => {
      await revert();
      assert.equal(recover(owner).status, 0);
      await owner.start();
      return { ann, isLost: true };
    });
  });
}
