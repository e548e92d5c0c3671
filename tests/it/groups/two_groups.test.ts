// Tests the operations that involve both group 0 and a user's group, also while one of them is unavailable. Ann's shard
// is in group 1.
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { CLOSE, Streams } from '../lib/durable.js';
import { download, reference, upload, uploadOk } from '../lib/files.js';
import { type Sharded, startGroups, stopGroups, through, untilActive } from '../lib/groups.js';
import type { Client, Reply } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { scrape } from '../lib/metrics.js';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { build, makeStorageDir, type Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { PASSWORD, query, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const SCHEMA = `CREATE NAMESPACE a;
  CREATE USER TABLE a.u (id SERIAL PRIMARY KEY, body TEXT, f FILE);
  CREATE SHARED TABLE a.s (id SERIAL PRIMARY KEY, body TEXT, f FILE) WITH (ACCESS_LEVEL = 'PUBLIC');
  CREATE FUNCTION a.store(n INT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN
    IF EXISTS (SELECT 1 FROM a.s WHERE id = n) THEN INSERT INTO a.u (id) VALUES (n); RETURN 'own'; END IF;
    INSERT INTO a.s (id) VALUES (n); RETURN 'shared'; END $$;
  CREATE USER TABLE a.parent (id INT PRIMARY KEY);
  CREATE USER TABLE a.child (id INT PRIMARY KEY REFERENCES a.parent ON DELETE CASCADE);
  CREATE FUNCTION a.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF OLD.id > 1 THEN PERFORM count(*) FROM a.s; END IF; INSERT INTO a.u (id) VALUES (-OLD.id); RETURN NULL; END $$;
  CREATE TRIGGER note AFTER DELETE ON a.child FOR EACH ROW EXECUTE FUNCTION a.note()`;

async function store(client: Client, n: number) {
  const response = await client.post('/v1/api/sql', { sql: `SELECT a.store(${n})` }, { 'idempotency-key': `${n}` });
  const reply = (await response.json()) as Reply;
  return reply.error?.code ?? reply.results[0].rows?.[0][0];
}

describe('two groups', { concurrency: false }, () => {
  let cluster: Sharded, zero: Server, one: Server, ann: Client, shard: unknown;
  const zeroEnv: Record<string, string> = {};
  const untilReady = async () => {
    await untilActive([zero], 1);
    await untilActive([one], 0);
    await eventually(() => ann.ok('SELECT id FROM a.s'));
  };
  before(async () => {
    cluster = await startGroups([1, 1], { 'cluster.replication_timeout_ms': PATIENCE_MS }, { env: zeroEnv });
    [[zero], [one]] = cluster.groups;
    await zero.root().all(SCHEMA);
    ann = await one.createUser('ann', 'service');
    shard = await zero.root().value("SELECT shard_id FROM system.users WHERE user_id = 'ann'");
    await zero.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  });
  after(() => stopGroups(cluster));

  test('a retry finds its response after the table was replaced by one of the other type', async () => {
    await zero.root().all(`CREATE USER TABLE a.posts (body TEXT);
      CREATE SHARED TABLE a.spare (body TEXT) WITH (ACCESS_LEVEL = 'PUBLIC')`);
    async function post(key: string) {
      const body = { sql: 'INSERT INTO a.posts VALUES ($1) RETURNING body', params: [key] };
      const response = await ann.post('/v1/api/sql', body, { 'idempotency-key': key });
      return [response.headers.get('idempotent-replayed'), ((await response.json()) as Reply).results[0].rows];
    }
    for (const key of ['user', 'shared', 'user again']) {
      assert.deepEqual(await post(key), [null, [[key]]]);
      await zero.root().all(`BEGIN; ALTER TABLE a.posts RENAME TO old; ALTER TABLE a.spare RENAME TO posts;
        ALTER TABLE a.old RENAME TO spare; COMMIT`);
      assert.deepEqual(await post(key), ['true', [[key]]]);
      assert.deepEqual(await ann.rows('SELECT body FROM a.posts WHERE body = $1', [key]), []);
    }
    await zero.root().ok('DROP TABLE a.posts, a.spare');
  });

  test('lastval() and currval() follow a request', async () => {
    const results = await through(zero, ann).all(`SELECT setval('a.s_id_seq', 7); INSERT INTO a.s (body) VALUES ('');
      INSERT INTO a.u (body) VALUES (currval('a.s_id_seq')::text) RETURNING body;
      INSERT INTO a.s (id) VALUES (lastval() + 50) RETURNING id`);
    assert.deepEqual([results[2].rows, results[3].rows], [[['8']], [[51]]]);
  });

  test('a backfill that sharding rejects prevents the drop of its source', async () => {
    const root = zero.root();
    const fill = 'UPDATE a.b SET fresh = old WHERE true';
    await root.all(`CREATE USER TABLE a.b (old TEXT, fresh TEXT);
      CREATE FUNCTION a.fill() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN ${fill}; RETURN 1; END $$`);
    await ann.ok("INSERT INTO a.b VALUES ('text')");
    for (const sql of [
      `EXECUTE AS ALL USERS (${fill} RETURNING fresh)`,
      `BEGIN; ALTER TABLE a.b ADD c TEXT; ${fill}; COMMIT`,
      'BEGIN; ALTER TABLE a.b ADD c TEXT; SELECT a.fill() + 1; COMMIT',
      `BEGIN; DELETE FROM a.s WHERE id = 0; ${fill}; COMMIT`,
      `DO $$ BEGIN ALTER TABLE a.b ADD c TEXT; ${fill}; END $$`,
      `DO $$ BEGIN ALTER TABLE a.b ADD c TEXT; IF EXISTS (SELECT FROM a.b) THEN ${fill}; END IF; END $$`,
    ]) {
      await root.fail(sql, 'CROSS_SHARD');
      await root.fail(`ALTER TABLE a.b DROP old -- after ${sql}`, undefined, /has not covered all users/);
      await root.ok('ALTER TABLE a.b DISMISS BACKFILL');
    }
  });

  test('a group does not write below the mount point of a storage that it has never used', async () => {
    const disk = join(makeStorageDir(), 'disk');
    await zero.root().all(`CREATE STORAGE disk TYPE filesystem BASE_DIRECTORY '${disk}';
      CREATE USER TABLE a.far (f FILE) WITH (STORAGE_ID = 'disk')`);
    const insert = () => upload(ann, "INSERT INTO a.far VALUES (FILE('f'))", { f: 'content' });
    renameSync(disk, `${disk}.away`);
    mkdirSync(disk);
    assert.equal((await insert()).status, 'error');
    assert.deepEqual(readdirSync(disk), []);
    renameSync(`${disk}.away`, disk);
    await eventually(async () => assert.equal((await insert()).status, 'success'));
  });

  test('a repeated function call does not commit again in the other group', async () => {
    const clients = [ann, through(zero, ann)];
    for (const client of [...clients, ...clients]) {
      assert.equal(await store(client, 100), 'shared');
    }
    await ann.ok('INSERT INTO a.u (id) VALUES (100)');
    assert.equal(await store(ann, 100), 'shared', 'an attempt that fails also returns the stored response');

    await ann.ok('INSERT INTO a.s (id) VALUES (101)');
    for (const client of clients) {
      assert.equal(await store(client, 101), 'own');
      assert.equal((await ann.ok('DELETE FROM a.s WHERE id = 101')).row_count, client === ann ? 1 : 0);
    }

    const concurrent = await Promise.all([...clients, ...clients].map((client) => store(client, 102)));
    assert.deepEqual(concurrent, Array(4).fill('shared'));
    assert.deepEqual(await ann.rows('SELECT id FROM a.u WHERE id = 102'), []);
  });

  test('a stream closes into a SHARED row, and UNDO ALL covers both groups', async () => {
    await zero
      .root()
      .all(`CREATE SHARED TABLE a.posts (id INT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL = 'PUBLIC', HISTORY = '1 day');
      CREATE POLICY small ON a.posts USING (true) WITH CHECK (id < 10); INSERT INTO a.posts VALUES (1, 'old')`);
    const posts = async () => (await ann.rows('SELECT body FROM a.posts ORDER BY id')).flat();
    const agent = await Agent.create(ann, 'writer', "SCOPE = 'read, write, write:shared', MAX_WRITES = 3");
    const streams = new Streams(one, agent.secret);
    const stream = async (id: number) => {
      await streams.create(`into/a.posts/body/${id}`, 'post ');
      await streams.append(`into/a.posts/body/${id}`, `${id}`, CLOSE);
    };
    await agent.write('INSERT INTO a.u (id) VALUES (150)');
    await assert.rejects(stream(10), /policy/);
    await stream(1);
    await stream(2);
    await assert.rejects(stream(3), /0 are left/);
    assert.deepEqual(await posts(), ['post 1', 'post 2']);

    const undone = await through(zero, ann).rows("UNDO ALL BY TOKEN 'writer'");
    assert.deepEqual(
      undone.map((row) => row[0]),
      ['a.u', 'a.posts', 'a.posts'],
    );
    assert.deepEqual([await posts(), await ann.rows('SELECT id FROM a.u WHERE id = 150')], [['old'], []]);

    await ann.ok("ALTER TOKEN 'writer' SET (MAX_WRITES = 10)");
    await stream(4);
    assert.equal((await one.root().rows("EXECUTE AS USER 'ann' (UNDO ALL BY TOKEN 'writer')")).length, 1);
    assert.deepEqual(await posts(), ['old']);
  });

  test("a backend closes a user's stream into a SHARED row as that user", async () => {
    await zero.root().ok('ALTER TABLE a.posts ADD COLUMN author TEXT DEFAULT CURRENT_USER()');
    const streams = new Streams(one, one.rootToken());
    await streams.create('into/a.posts/body/5?user_id=ann', 'post ');
    await streams.append('into/a.posts/body/5?user_id=ann', '5', CLOSE);
    assert.deepEqual(await ann.rows('SELECT body, author FROM a.posts WHERE id = 5'), [['post 5', 'ann']]);
  });

  test('metrics count the requests and connections for other groups', async () => {
    const metric = async (name: string) =>
      (await scrape(zero.url, { authorization: `Bearer ${zero.rootToken()}` })).get(`cluster_${name}`)!;
    const forwarded = 'forwarded_total{result="answered",to="group"}';
    const earlier = await metric(forwarded);
    await through(zero, ann).ok('SELECT id FROM a.u');
    assert.equal(await metric(forwarded), earlier + 1);
    const socket = await Socket.open(through(zero, ann));
    const wire = await Wire.connect(zero, { user: 'ann', password: PASSWORD });
    await eventually(async () => assert.equal(await metric('piped_connections'), 2));
    await socket.close();
    wire.close();
    await eventually(async () => assert.equal(await metric('piped_connections'), 0));
  });

  test('a file can be copied from a SHARED table to another group, but not back', async () => {
    await uploadOk(ann, 'INSERT INTO a.s (id, f) VALUES (190, FILE("f"))', { f: 'shared' });
    await ann.ok('INSERT INTO a.u (id, f) SELECT id, f FROM a.s WHERE id = 190');
    await ann.ok('DELETE FROM a.s WHERE id = 190');
    const { sub, id } = await reference(ann, 'SELECT f FROM a.u WHERE id = 190');
    assert.equal(await (await download(ann, one.url, 'a.u', { sub, at: id })).text(), 'shared');

    await uploadOk(ann, 'UPDATE a.u SET f = FILE("f") WHERE id = 190', { f: 'own' });
    const own = await ann.value('DELETE FROM a.u WHERE id = 190 RETURNING f');
    for (const client of [ann, zero.root()]) {
      await client.fail('INSERT INTO a.s (id, f) VALUES (190, $1)', undefined, /file that is not stored/, [own]);
    }
  });

  test('without group 0, triggers and downloads fail only if they need SHARED rows', async () => {
    await ann.all('INSERT INTO a.parent VALUES (1), (2); INSERT INTO a.child VALUES (1), (2)');
    const downloads: (() => Promise<Response>)[] = [];
    for (const table of ['a.u', 'a.s']) {
      await uploadOk(ann, `INSERT INTO ${table} (id, f) VALUES (200, FILE("f"))`, { f: 'text' });
      const { sub, id } = await reference(ann, `SELECT f FROM ${table} WHERE id = 200`);
      const link = new URL(
        (await ann.value(`SELECT FILE_URL(f, 600) FROM ${table} WHERE id = 200`)) as string,
        one.url,
      );
      downloads.push(
        () => download(ann, one.url, table, { sub, at: id }),
        () => fetch(one.url + link.pathname + link.search),
      );
    }
    const statuses = () => Promise.all(downloads.map(async (get) => (await get()).status));

    const shared = await ann.value('SELECT f FROM a.s WHERE id = 200');
    // From here on, the tests wait for a group that never responds.
    for (const node of [zero, one]) {
      node.configure({ 'cluster.replication_timeout_ms': 3000 });
    }
    await one.restart();
    await untilReady();
    await zero.stop();
    assert.deepEqual(await statuses(), [200, 200, 503, 503]);
    await ann.fail5xx(`INSERT INTO a.u (id, f) VALUES (201, '${shared}')`, /group 0/);
    await ann.ok('DELETE FROM a.child WHERE id = 1');
    await ann.fail5xx('DELETE FROM a.parent WHERE id = 2', /from group 0/);
    await zero.start();
    await untilReady();
    assert.deepEqual(await statuses(), [200, 200, 200, 200]);
    await ann.ok('DELETE FROM a.parent WHERE id = 2');
    assert.deepEqual(await ann.rows('SELECT id FROM a.u WHERE id < 0 ORDER BY id'), [[-2], [-1]]);
  });

  test('an existing consumer group receives messages without group 0', { list: 'qualify' }, async () => {
    await zero.root().all('CREATE TOPIC a.t; ALTER TOPIC a.t ADD SOURCE a.parent ON INSERT');
    await one.root().ok("CONSUME FROM a.t GROUP 'g'");
    await zero.stop();
    let id = 10;
    await eventually(async () => {
      await ann.ok(`INSERT INTO a.parent VALUES (${id++})`);
      const start = performance.now();
      assert.equal((await one.root().rows("CONSUME FROM a.t GROUP 'g' LIMIT 100")).length, 1);
      assert.ok(performance.now() - start < 2000, 'the poll must not wait for group 0');
    });
    await zero.start();
    await untilReady();
  });

  test('a revocation warns about a group that has not confirmed it', { list: 'qualify' }, async () => {
    const root = zero.root();
    const bob = await zero.createUser('bob');
    await zero.createUser('eve');
    await root.ok("CREATE TOKEN 'old' FOR USER 'bob'");
    const wire = await Wire.connect(zero, { user: 'root', password: zero.rootToken() });
    await one.stop();
    const warns = async (result: Promise<unknown>) =>
      assert.match(JSON.stringify(await result), /Warning: group 1 has not applied/);
    await Promise.all([
      warns(bob.post('/v1/api/auth/logout', {}).then((response) => response.json())),
      warns(root.all("DROP TOKEN 'old' FOR USER 'bob'")),
      warns(root.all("DROP USER 'eve'")),
      warns(root.all('REVOKE UPDATE ON a.parent, a.child FROM PUBLIC')),
    ]);
    await warns(root.all('BEGIN; REVOKE DELETE ON a.child FROM PUBLIC; COMMIT'));
    wire.send(query('REVOKE INSERT ON a.child FROM PUBLIC'));
    assert.ok((await wire.until()).some((m) => m.body.includes('Warning: group 1')));
    await one.start();
    await untilReady();
  });

  test('CLUSTER UPGRADE requires and upgrades all groups', { list: 'qualify' }, async () => {
    for (const node of [zero, one]) {
      node.binary = join(build, 'tests/kalamdb-server-next');
      node.configure({ 'logging.level': 'info' });
      await node.restart();
      await untilReady();
      if (node === zero) {
        await one.root().fail('CLUSTER UPGRADE', undefined, /node 5 runs an older version/);
      }
    }
    const [, format] = /upgraded from format \d+ to (\d+)/.exec(await one.root().message('CLUSTER UPGRADE'))!;
    await eventually(() => assert.ok(one.log().includes(`now uses format ${format}`)));
    await ann.all('INSERT INTO a.s (id) VALUES (300); INSERT INTO a.u (id) SELECT id FROM a.s WHERE id = 300');
    assert.equal(await ann.value('SELECT id FROM a.u WHERE id = 300'), 300);
  });

  test("neither a user nor a backend can copy a document's id to a table in another group", async () => {
    await zero.root().all(`CREATE USER TABLE a.pages (id INT PRIMARY KEY, content DOCUMENT);
      CREATE SHARED TABLE a.wiki (id INT PRIMARY KEY, content DOCUMENT); CREATE POLICY anyone ON a.wiki USING (true)`);
    const insert = (table: string, id: number) => `INSERT INTO a.${table} VALUES (${id}, '${2n ** 62n}')`;
    const ben = await one.createUser('ben');
    const own = await zero.root().value("SELECT shard_id FROM system.users WHERE user_id = 'ben'");
    await zero.root().sql(`CLUSTER MOVE SHARD ${own} TO GROUP 1`);
    await ben.fail(insert('wiki', 1), undefined, /another document/);
    await ben.fail(insert('pages', 1), undefined, /another document/);
    await ann.ok(insert('wiki', 2));
    await zero.root().ok(`EXECUTE AS USER 'ben' (${insert('pages', 2)})`);

    const asBen = (sql: string) => `EXECUTE AS USER 'ben' (${sql})`;
    const shared = await zero.root().value('SELECT content FROM a.wiki');
    const personal = await ben.value('SELECT content FROM a.pages');
    await zero.root().fail(asBen(`INSERT INTO a.pages VALUES (3, '${shared}')`), undefined, /another document/);
    await zero.root().fail(asBen(`INSERT INTO a.wiki VALUES (3, '${personal}')`), undefined, /another document/);
    if (own !== shard) await zero.root().ok(`CLUSTER MOVE SHARD ${own} TO GROUP 0`);
  });

  test('a stream that is created closed writes its SHARED row once, although the response is lost', async () => {
    await zero.root().all(`CREATE SHARED TABLE a.answers (id INT PRIMARY KEY, body TEXT, writes INT DEFAULT 0);
      CREATE FUNCTION a.count() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN NEW.writes = NEW.writes + 1; RETURN NEW; END $$;
      CREATE TRIGGER count BEFORE INSERT OR UPDATE ON a.answers FOR EACH ROW EXECUTE FUNCTION a.count()`);
    zeroEnv.KALAMDB_FAULT = 'shared_write.respond:1';
    await zero.restart();
    await untilReady();
    await new Streams(one, ann.token!).create('into/a.answers/body/1', 'text', CLOSE);
    assert.deepEqual(await ann.rows('SELECT body, writes FROM a.answers'), [['text', 1]]);
  });

  test('the node that receives a login hashes its password', async () => {
    const login = async (node: Server, password: string) =>
      (await through(node, ann).post('/v1/api/auth/login', { user: 'ann', password })).status;
    assert.equal(await login(one, 'wrong'), 401);
    zeroEnv.KALAMDB_FAULT = 'login.hash:1+';
    await zero.restart();
    await untilReady();
    assert.deepEqual([await login(zero, PASSWORD), await login(one, PASSWORD)], [401, 200]);
  });

  test('the audit log of a removed group is kept', async () => {
    const entries = () =>
      zero.root().rows("SELECT * FROM system.audit_log WHERE action = 'EXECUTE_AS_USER' AND details ILIKE '%select%'");
    await one.root().ok("EXECUTE AS USER 'ann' (SELECT id FROM a.u)");
    await eventually(async () => assert.equal((await entries()).length, 1));
    const earlier = await entries();
    await zero.root().all(`CLUSTER MOVE SHARD ${shard} TO GROUP 0; CLUSTER REMOVE GROUP 1`);
    assert.deepEqual(await entries(), earlier);
    await one.wait();
  });
});
