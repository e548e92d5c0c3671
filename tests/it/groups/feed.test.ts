// Tests how groups join a sharded cluster, receive its global data, and reject the data of other groups.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { createHmac, randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { assertSameData, findLeader, SECRET } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { addGroup, launchGroup, type Sharded, startGroups, stopGroups, untilActive } from '../lib/groups.js';
import { Client } from '../lib/http.js';
import { backOff, eventually, PATIENCE_MS } from '../lib/random.js';
import { makeStorageDir, type Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { describe, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const SCHEMA = `CREATE NAMESPACE a; CREATE SHARED TABLE a.s (id INT PRIMARY KEY, body TEXT);
  CREATE USER TABLE a.u (id INT PRIMARY KEY); INSERT INTO a.u VALUES (1)`;
const contents = (node: Server) => node.root().rows('SELECT id, length(body), _seq FROM a.s ORDER BY id');
const shortWaits = { 'cluster.replication_timeout_ms': 3000 }; // for the tests in which a group never responds
const untilLogged = (node: Server, text: RegExp) => eventually(() => assert.match(node.log(), text));

describe('groups of one node', { concurrency: false }, () => {
  let cluster: Sharded, first: Server, second: Server;
  before(async () => {
    cluster = await startGroups([1], { 'cluster.replication_timeout_ms': PATIENCE_MS });
    [first] = cluster.groups[0];
    await first.root().all(SCHEMA);
    for (let id = 1; id <= 6; id++) {
      await first.root().ok(`INSERT INTO a.s VALUES (-${id}, repeat('x', 900000))`);
    }
  });
  after(() => stopGroups(cluster));

  test('a group joins during writes, and starts again after a failed copy', async () => {
    let done = false;
    const writer = (async () => {
      for (let id = 1000; !done; id++) {
        await first.root().all(`INSERT INTO a.s VALUES (${id}, ''); DELETE FROM a.s WHERE id = ${id - 5}`);
        await backOff(); // also in the long lists, so that the copy can catch up
      }
    })();
    try {
      [second] = await addGroup(cluster, 1, { env: { KALAMDB_FAULT: 'groups.copy:2,groups.feed:3' } });
    } finally {
      done = true;
      await writer;
    }
    assert.match(second.log(), /fault point groups.copy/);
    assert.deepEqual(await contents(second), await contents(first));
    for (const node of [first, second]) {
      assert.deepEqual(await node.root().rows('SELECT group_id, shards FROM system.raft_groups'), [
        [0, 256],
        [1, 0],
      ]);
      assert.deepEqual(await node.root().rows('SELECT node_id, group_id FROM system.cluster ORDER BY 1'), [
        ['1', 0],
        ['5', 1],
      ]);
    }
  });

  test('reads of SHARED tables are current, also after a large commit and a flush', async () => {
    for (let id = 1; id <= 20; id++) {
      await first.root().ok(`INSERT INTO a.s VALUES (${id}, 'new')`);
      assert.deepEqual(await second.root().rows(`SELECT body FROM a.s WHERE id = ${id}`), [['new']]);
    }
    await first.root().ok("UPDATE a.s SET body = body || 'y' WHERE id < 0");
    assert.deepEqual(await contents(second), await contents(first));
    await awaitJob(first.root(), jobOf(await first.root().message('STORAGE FLUSH TABLE a.s'))!);
    assert.deepEqual(await contents(second), await contents(first));
  });

  test('live queries receive the feed', async () => {
    const socket = await Socket.open(second.root());
    socket.subscribe('s', 'SELECT id, body FROM a.s WHERE id = 50');
    await socket.take(1, 's');
    await first.root().ok("INSERT INTO a.s VALUES (50, 'through the feed')");
    await socket.find((m) => m.type === 'change' && JSON.stringify(m).includes('through the feed'));
    await socket.close();
  });

  test('a group neither reads nor writes the data of another', async () => {
    /** Sends a request as root, as another node would. The receiver must redirect it to group 0. */
    const expectRedirect = async (method: string, path: string, body?: string) => {
      const key = createHmac('sha256', SECRET).update('kalamdb requests between members\0').digest();
      const claim = `${Math.floor(Date.now() / 1000)} -lr 127.0.0.1`;
      const signature = createHmac('sha256', key).update(`${claim}\n${method} ${path}\n\n`).digest('hex');
      const headers = { 'content-type': 'application/json', 'x-kalam-forwarded': `${claim} ${signature}` };
      const response = await fetch(second.url + path, { method, headers, body });
      assert.match(`${response.status} ${response.headers.get('x-kalam-route')}`, /^503 0 /, body);
    };
    for (const sql of [
      'SELECT * FROM a.u',
      'SELECT * FROM system.streams',
      'SELECT * FROM system.sessions',
      'SELECT * FROM a.u WHERE id = 1',
      'SELECT count(*) FROM a.u JOIN a.s USING (id)',
      'INSERT INTO a.u VALUES (2)',
      'BEGIN; DELETE FROM a.u WHERE TRUE; COMMIT',
      "INSERT INTO a.s VALUES (99, '')",
      'CREATE NAMESPACE b',
      "CREATE USER 'eve' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'",
    ]) {
      await expectRedirect('POST', '/v1/api/sql', JSON.stringify({ sql }));
    }
    assert.equal(await second.root().value('EXECUTE AS ALL USERS (SELECT count(*) FROM a.u)'), '1');
    await expectRedirect('GET', '/v1/streams/notes');
    assert.doesNotMatch(second.log(), /belongs to group/, 'background work must skip the data of other groups');
  });

  test('DDL and a logout have reached all groups when they return', async () => {
    await first.root().ok('CREATE NAMESPACE c');
    assert.equal(await second.root().value("SELECT count(*) FROM system.namespaces WHERE namespace_id = 'c'"), '1');
    const ann = await first.createUser('ann');
    const remote = new Client(
      () => second.url,
      () => ann.token,
      'ann',
    );
    await remote.ok('SELECT 1');
    assert.equal((await ann.post('/v1/api/auth/logout', {})).status, 200);
    assert.equal((await remote.post('/v1/api/sql', { sql: 'SELECT 1' })).status, 401);
  });

  test('a change of auth.users has reached all groups when it returns', async () => {
    const root = first.root();
    const LEVEL = "SELECT raw_app_meta_data ->> 'level' FROM auth.users";
    const set = (level: unknown) =>
      `UPDATE auth.users SET raw_app_meta_data = jsonb_build_object('level', ${level}) WHERE true`;
    await root.all(`CREATE SHARED TABLE c.levels (n INT);
      CREATE FUNCTION c.promote() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${set('NEW.n')}; RETURN NEW; END $$;
      CREATE TRIGGER promote AFTER INSERT ON c.levels FOR EACH ROW EXECUTE FUNCTION c.promote();
      CREATE SHARED TABLE c.profiles (id UUID REFERENCES auth.users)`);
    await eventually(() => root.ok('SELECT * FROM auth.users'));
    await first.createUser(randomUUID());
    assert.equal(await root.value('SELECT count(*) FROM auth.users'), '1');

    const wire = await Wire.connect(first, { user: 'root', password: first.rootToken() });
    const changes = [
      () => root.ok(set(0)),
      () => root.all(`BEGIN; ${set(1)}; COMMIT`),
      () => root.ok(`DO $$ BEGIN ${set(2)}; END $$`),
      () => root.ok('INSERT INTO c.levels VALUES (3)'),
      () => root.post('/v1/api/copy?sql=COPY c.levels FROM STDIN', '4\n').then((response) => response.text()),
      () => wire.rows(`BEGIN; ${set(5)}`).then(() => wire.rows('COMMIT')),
    ];
    for (const [level, change] of changes.entries()) {
      await second.pause();
      let hasReturned = false;
      const changing = change().finally(() => (hasReturned = true));
      try {
        await eventually(async () => assert.equal(await root.value(LEVEL), String(level)));
        await settle(first);
        await root.ok('SELECT 1');
        assert.ok(!hasReturned, String(change));
      } finally {
        process.kill(second.pid, 'SIGCONT');
      }
      await changing;
    }
    wire.close();
  });

  test('an offline group is reported, cannot be replaced by an empty one, and catches up', {
    list: 'test-long',
  }, async () => {
    await second.kill();
    first.configure(shortWaits);
    await first.restart();
    const [empty] = await launchGroup(cluster, 1, 1);
    assert.match(await first.root().message('ALTER TABLE a.s ADD COLUMN n INT'), /Warning: group 1 has not applied/);
    await first.root().ok("INSERT INTO a.s VALUES (60, '', 7)");
    await untilLogged(empty, /group 1 already exists/);
    await empty.root().fail5xx('SELECT 1', /still joining/);
    await empty.stop();
    await eventually(async () => {
      assert.equal(await first.root().value('SELECT status FROM system.raft_groups WHERE group_id = 1'), 'offline');
    });
    await second.start();
    await eventually(async () => assert.equal(await second.root().value('SELECT n FROM a.s WHERE id = 60'), 7));
  });

  test('a group with its own storage does not become active, and cannot change its number', async () => {
    const [node] = await launchGroup(cluster, 2, 1, { config: { 'storage.local_url': makeStorageDir() } });
    await untilLogged(node, /do not share the location of storage .*local/);
    // The group is offline until its first report arrives, which can follow the log's line.
    const status = () => first.root().value('SELECT status FROM system.raft_groups WHERE group_id = 2');
    await eventually(async () => assert.notEqual(await status(), 'offline'));
    assert.equal(await status(), 'joining');
    await node.stop();
    node.configure({ 'cluster.group_id': 0 });
    await assert.rejects(node.start(), /belongs to group 2/);
  });

  test('without group 0, only stale reads of SHARED tables succeed', async () => {
    second.configure(shortWaits);
    await second.restart();
    await eventually(() => contents(second));
    await first.stop();
    await second.root().ok('SELECT 1');
    await second.root().fail5xx('SELECT id FROM a.s', /from group 0/);
    const stale = await second.root().post('/v1/api/sql', { sql: 'SELECT id FROM a.s', max_staleness_ms: 600_000 });
    assert.equal(stale.status, 200);
  });
});

test('the feed continues after both leaders are killed', { list: 'test-long' }, async () => {
  const cluster = await startGroups([3, 3]);
  const [writers, readers] = cluster.groups;
  await writers[0].root().all(`${SCHEMA}; INSERT INTO a.s VALUES (1, 'before')`);
  for (const nodes of cluster.groups) {
    await assertSameData(nodes);
    await (await findLeader(nodes)).kill();
  }
  const leader = await findLeader(writers);
  await eventually(() => leader.root().ok("INSERT INTO a.s VALUES (2, 'after') ON CONFLICT DO NOTHING"));
  for (const node of readers.filter((n) => n.alive())) {
    assert.deepEqual(await eventually(() => contents(node)), await contents(leader));
  }
  await untilActive([leader], 1);
  await stopGroups(cluster);
});
