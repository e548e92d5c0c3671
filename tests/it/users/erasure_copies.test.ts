// Passes a marker in SHARED rows through everything that stores copies. Once the receipt is complete, no query,
// delivery, file or new backup may contain it, while another user's rows and messages must be unchanged.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { adjustableClock } from '../lib/clock.js';
import { checkData, flush, flushAll } from '../lib/cold.js';
import { erase, preview, untilErased } from '../lib/erasure.js';
import { filesBelow, filesWith, uploadOk } from '../lib/files.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { eventually, sleep } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { runJob } from '../lib/jobs.js';
import { test } from '../lib/test.js';

const [ann, ben] = [randomUUID(), randomUUID()];
const newWord = () => [...randomBytes(24)].map((byte) => 'bcdfghjklmnpqrtvwxz'[byte % 19]).join('');
// Compression can hide a word, so rows also have random bytes, and a vector whose graph is not compressed.
const [marker, control, noise] = [newWord(), newWord(), randomBytes(4096)];
const vector = Array.from({ length: 4 }, () => Math.fround(Math.random()));
const needles = [marker.slice(4), noise.subarray(2000, 2016), Buffer.from(new Float32Array(vector).buffer)];
const filesWithMarker = (dirs: string[]) =>
  dirs.flatMap((dir) => filesWith(dir, (content) => needles.some((needle) => content.includes(needle))));
const tables = ['c.posts', 'c.links', 'c.rooms'];
const topics = ['c.log', 'c.dead'];

async function messages(root: Client, topic: string) {
  const rows = await root.objects(`CONSUME FROM ${topic} FROM EARLIEST LIMIT 1000`);
  return rows.map(({ op, payload }) => `${op} ${Buffer.from(payload as number[])}`);
}

async function readEverything(root: Client): Promise<Record<string, string>> {
  const results: Record<string, string> = { history: '' };
  for (const table of tables) {
    const all = await root.all(`SELECT body FROM ${table}; SELECT body FROM ${table} WHERE _deleted = TRUE`);
    results[table] = JSON.stringify(all);
  }
  for (const topic of topics) {
    results[topic] = String(await messages(root, topic));
  }
  for (const [id] of await root.rows('SELECT change_id FROM system.changes')) {
    results.history += JSON.stringify(await root.sql(`SHOW CHANGE ${id}`));
  }
  return results;
}

/** Writes five posts with a link each: deleted before and after a flush, edited, moved to another key, and hot. */
async function plant(root: Client): Promise<void> {
  const sources = tables.flatMap((table) =>
    ['INSERT', 'UPDATE', 'DELETE'].map(
      (op) => `ALTER TOPIC c.log ADD SOURCE ${table} ON ${op} WITH (payload = 'both')`,
    ),
  );
  await root.all(`CREATE USER '${ann}'; CREATE USER '${ben}'; CREATE NAMESPACE c;
    CREATE TABLE c.rooms (id UUID PRIMARY KEY, body TEXT) WITH (HISTORY = '1 day');
    CREATE TABLE c.posts (id INT PRIMARY KEY, author UUID REFERENCES auth.users ON DELETE CASCADE, body TEXT, raw BYTEA,
      doc FILE, v VECTOR(4), spare INT) WITH (HISTORY = '1 day');
    CREATE TABLE c.links (post INT REFERENCES c.posts ON DELETE CASCADE ON UPDATE CASCADE, body TEXT)
      WITH (HISTORY = '1 day');
    INSERT INTO c.posts (id, body, v) SELECT -i, 'filler', ('[1,2,3,' || i || ']')::vector(4) FROM generate_series(1, 3000) i;
    INSERT INTO c.rooms VALUES ('${ann}', '${marker}'), ('${ben}', '${control}');
    CREATE FUNCTION c.preview() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE c.rooms r
      SET body = coalesce((SELECT max(p.body || p.id) FROM c.posts p WHERE author = r.id AND p.body <> 'edited'), 'none')
      WHERE id = OLD.author; RETURN NULL; END $$;
    CREATE TRIGGER preview AFTER DELETE ON c.posts FOR EACH ROW EXECUTE FUNCTION c.preview();
    CREATE INDEX ON c.posts (body);
    CREATE TOPIC c.dead; CREATE TOPIC c.log WITH (MAX_DELIVERIES = 1, DEAD_LETTER = 'c.dead'); ${sources.join(';')}`);
  const write = async (n: number) => {
    for (const [id, author, body, more] of [
      [n, ann, marker, `X'${noise.toString('hex')}', '[${vector}]'`],
      [n + 10, ben, control, 'NULL, NULL'],
    ]) {
      const sql = `INSERT INTO c.posts (id, author, body, raw, v, doc) VALUES (${id}, '${author}', '${body}', ${more}, FILE("f"))`;
      await uploadOk(root, sql, { f: new File([`${body} ${id}`], 'f.txt') });
      await root.ok(`INSERT INTO c.links VALUES (${id}, '${body}')`);
    }
  };
  for (const n of [1, 2, 3, 4]) {
    await write(n);
  }
  await root.all(`CREATE INDEX ON c.posts USING text (body); CREATE INDEX ON c.posts USING hnsw (v vector_l2_ops);
    ALTER TABLE c.posts DROP COLUMN spare; DELETE FROM c.posts WHERE id IN (1, 11)`);
  await flushAll(root, tables);
  await root.all(`DELETE FROM c.posts WHERE id IN (2, 12); UPDATE c.posts SET body = 'edited', doc = NULL WHERE id IN (3, 13);
    UPDATE c.posts SET id = id + 100 WHERE id IN (4, 14)`);
  await write(5);

  for (const m of await root.objects("CONSUME FROM c.log GROUP 'failing' FROM EARLIEST LIMIT 4")) {
    await root.ok(`NACK c.log GROUP 'failing' PARTITION ${m.partition_id} OFFSET ${m.offset}`);
  }
  await eventually(async () => {
    await root.ok("CONSUME FROM c.log GROUP 'failing' LIMIT 1");
    assert.equal((await messages(root, 'c.dead')).length, 4);
  });
}

/** Plants the marker, calls `run` to erase its user, and checks the result. */
async function checkErasure(server: Server, dirs: string[], run: () => Promise<unknown>): Promise<void> {
  await plant(server.root());
  const before = await readEverything(server.root());
  assert.deepEqual(
    Object.keys(before).filter((place) => !before[place].includes(marker)),
    [],
  );
  for (const dir of dirs) {
    assert.notDeepEqual(filesWithMarker([dir]), []);
  }

  await run();
  assert.deepEqual(filesWithMarker(dirs), []);
  const root = server.root();
  for (const [place, text] of Object.entries(await readEverything(root))) {
    assert.ok(!text.includes(marker), `${place} has the marker`);
    assert.equal(text.split(control).length, before[place].split(control).length, `the other user's rows in ${place}`);
  }
  for (const id of [1, 5]) {
    const deletion = `delete {"id":${id},"_seq":"\\d+","_deleted":true,"_table":"c:posts"}`;
    assert.match(String(await messages(root, 'c.log')), new RegExp(deletion));
  }
  assert.deepEqual(await root.rows(`SELECT id FROM c.posts WHERE body @@ '${control}' ORDER BY 1`), [[15], [114]]);

  const backup = `${makeTempDir()}/backup`;
  await runJob(root, `BACKUP DATABASE TO '${backup}'`);
  assert.deepEqual(filesWithMarker([backup]), []);
}

test('no copy of an erased row remains', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await checkErasure(server, [server.dataDir], () => erase(server.root(), ann));
  await server.stop();
  checkData(server.dataDir);
});

test("an erasure keeps SHARED files in a directory that has the user's name", {
  list: 'test-long',
}, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [root, dir] = [server.root(), makeTempDir()];
  await root.all(`CREATE USER 'shared'; CREATE NAMESPACE c;
    CREATE STORAGE far TYPE filesystem BASE_DIRECTORY '${dir}' USER_TABLES_TEMPLATE '{userId}/{namespace}/{tableName}';
    CREATE USER TABLE c.notes (id INT) WITH (STORAGE_ID = 'far');
    CREATE SHARED TABLE c.posts (id INT) WITH (STORAGE_ID = 'far'); INSERT INTO c.posts VALUES (1)`);
  await flush(root, 'c.posts');
  await erase(root, 'shared');
  assert.equal(filesBelow(dir).filter((path) => path.endsWith('.parquet')).length, 1);
});

test('a trigger that never ends fails only the erasure of its user', { list: 'test-long' }, async (t) => {
  const server = await Server.start({ config: { 'execution.statement_timeout_ms': 1000 } });
  t.after(() => server.stop());
  const root = server.root();
  const stuck = ['before', 'after'];
  await root.all(`CREATE USER 'ben'; CREATE TABLE posts (author TEXT) WITH (OWNER_COLUMN = 'author');
    INSERT INTO posts VALUES ('before'), ('after'), ('ben');
    CREATE FUNCTION spin() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN LOOP NULL; END LOOP; END $$`);
  for (const user of stuck) {
    await root.all(`CREATE USER '${user}'; CREATE TRIGGER spin_${user} ${user} DELETE ON posts
      FOR EACH ROW WHEN (OLD.author = '${user}') EXECUTE FUNCTION spin(); DROP USER '${user}' IMMEDIATELY`);
  }
  assert.deepEqual(await erase(root, 'ben'), { rows: 1, kept: [] });
  for (const user of stuck) {
    await eventually(() => assert.rejects(untilErased(root, user, 1), /a trigger did not finish/));
  }
  await root.all("CREATE USER 'cy'; DROP USER 'cy' IMMEDIATELY");
  await untilErased(root, 'cy');
});

test('an erasure deletes replaced files, and those that its triggers copy', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE USER '${ann}';
    CREATE TABLE posts (id INT PRIMARY KEY, author UUID REFERENCES auth.users ON DELETE CASCADE, doc FILE);
    CREATE TABLE audit (author UUID, doc FILE) WITH (OWNER_COLUMN = 'author');
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN INSERT INTO audit VALUES (OLD.author, OLD.doc); RETURN NULL; END $$;
    CREATE TRIGGER record AFTER DELETE ON posts FOR EACH ROW EXECUTE FUNCTION record()`);
  for (const sql of [
    `INSERT INTO posts VALUES (1, '${ann}', FILE("f"))`,
    'UPDATE posts SET doc = FILE("f") WHERE id = 1',
  ]) {
    await uploadOk(root, sql, { f: new File([marker, sql], 'f.txt') });
  }
  assert.notDeepEqual(filesWithMarker([server.dataDir]), []);
  assert.deepEqual((await erase(root, ann)).kept, []);
  assert.deepEqual(filesWithMarker([server.dataDir]), []);
});

test('an erasure deletes the files of dropped columns, and the vectors of expired rows', {
  list: 'test-long',
}, async (t) => {
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE USER '${ann}'; CREATE NAMESPACE c;
    CREATE TABLE c.posts (author UUID, doc FILE) WITH (OWNER_COLUMN = 'author', HISTORY = '1 day');
    CREATE TABLE c.notes (author UUID, v VECTOR(4)) WITH (OWNER_COLUMN = 'author', DELETED_RETENTION_HOURS = 1);
    INSERT INTO c.notes VALUES ('${ann}', '[${vector}]');
    INSERT INTO c.notes (v) SELECT ('[1,2,3,' || i || ']')::vector(4) FROM generate_series(1, 3000) i`);
  await uploadOk(root, `INSERT INTO c.posts VALUES ('${ann}', FILE("f"))`, { f: new File([marker], 'f.txt') });
  await root.all(`CREATE INDEX ON c.notes USING hnsw (v vector_l2_ops); DELETE FROM c.notes WHERE author IS NOT NULL;
    ALTER TABLE c.posts DROP COLUMN doc`);
  clock.set(2);
  await eventually(async () => assert.deepEqual(await root.rows('SELECT 1 FROM c.notes WHERE _deleted = TRUE'), []));
  await erase(root, ann);
  assert.deepEqual(filesWithMarker([server.dataDir]), []);
});

test('an erasure purges the messages of expired rows that it would have deleted', async () => {
  const clock = adjustableClock();
  await using server = await Server.start({ env: clock.env });
  const root = server.root();
  const sources = ['chats', 'replies'].map((table) => `ALTER TOPIC c.log ADD SOURCE c.${table} ON INSERT`);
  await root.all(`CREATE USER 'ann'; CREATE NAMESPACE c; CREATE TOPIC c.log;
    CREATE TABLE c.chats (id INT PRIMARY KEY, visitor TEXT) WITH (OWNER_COLUMN = 'visitor', DELETED_RETENTION_HOURS = 1);
    CREATE TABLE c.replies (id INT PRIMARY KEY, chat INT REFERENCES c.chats ON DELETE CASCADE, author TEXT, body TEXT)
      WITH (OWNER_COLUMN = 'author', DELETED_RETENTION_HOURS = 1);
    ${sources.map((source) => `${source} WITH (payload = 'full')`).join(';')};
    INSERT INTO c.chats VALUES (1, 'ann'), (2, 'ben');
    INSERT INTO c.replies VALUES (1, 1, 'sam', '${marker}'), (2, 2, 'sam', '${control}')`);
  await root.ok('DELETE FROM c.chats WHERE true');
  await clock.advanceTo(2, server);
  for (const table of ['c.chats', 'c.replies']) {
    const tombstones = () => root.rows(`SELECT id FROM ${table} WHERE _deleted = TRUE`);
    await eventually(async () => assert.deepEqual(await tombstones(), []));
  }
  const words = async () => String(await messages(root, 'c.log')).match(new RegExp(`${marker}|${control}`, 'g'));
  assert.deepEqual((await words())?.sort(), [marker, control].sort());
  await erase(root, 'ann');
  assert.deepEqual(await words(), [control]);
});

test('an erasure stays incomplete while messages of a dropped table remain', {
  list: 'test-long',
}, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const table = "CREATE TABLE posts (id INT PRIMARY KEY, author UUID, body TEXT) WITH (OWNER_COLUMN = 'author')";
  await server.root().all(`CREATE USER '${ann}'; ${table}; CREATE TOPIC default.dead;
    CREATE TOPIC default.log WITH (max_deliveries = 1, dead_letter = 'default.dead');
    ALTER TOPIC default.log ADD SOURCE posts ON INSERT; INSERT INTO posts VALUES (1, '${ann}', '${marker}')`);
  const [m] = await server.root().objects("CONSUME FROM default.log GROUP 'g' FROM EARLIEST");
  await server.root().ok(`NACK default.log GROUP 'g' PARTITION ${m.partition_id} OFFSET ${m.offset}`);
  await eventually(async () => {
    await server.root().ok("CONSUME FROM default.log GROUP 'g'");
    assert.equal((await messages(server.root(), 'default.dead')).length, 1);
  });
  await server.root().all(`DROP TABLE posts CASCADE; ${table}; DROP USER '${ann}' IMMEDIATELY`);
  await eventually(() => assert.rejects(untilErased(server.root(), ann, 1), /topic default.dead .* run CLEAR TOPIC/));
  await server.root().ok('CLEAR TOPIC default.dead');
  await server.restart();
  await untilErased(server.root(), ann);
  assert.deepEqual(filesWithMarker([server.dataDir]), []);
});

for (const point of ['erasure.rows', 'erasure.copies', 'compact.marks', 'erasure.scrub', 'erasure.finish']) {
  test(`no copy remains after a crash at ${point}`, { list: 'test-long' }, async (t) => {
    const env = { KALAMDB_FAULT: `${point}:1!` };
    const server = await Server.start({ env });
    t.after(() => server.stop());
    await checkErasure(server, [server.dataDir], async () => {
      await server.root().ok(`DROP USER '${ann}' IMMEDIATELY`);
      await server.wait();
      env.KALAMDB_FAULT = '';
      await server.start();
      const { rows, kept } = await untilErased(server.root(), ann);
      assert.equal(rows, 8);
      assert.deepEqual(
        kept.map(({ table, rows }) => [table, rows]),
        [['c.rooms', 1]], // the trigger finds this row by the user's id
      );
    });
  });
}

test('no copy remains on any node of two groups', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([3, 1]);
  t.after(() => stopGroups(cluster));
  const nodes = cluster.groups.flat();
  const dirs = [...nodes.map((node) => node.dataDir), String(cluster.config['storage.local_url'])];
  await checkErasure(nodes[0], dirs, async () => {
    for (const node of nodes) {
      await node.root().all("SELECT * FROM c.posts; SELECT id FROM c.posts ORDER BY v <-> '[0,0,0,0]' LIMIT 1");
      assert.deepEqual((await preview(node.root(), ann))['c.posts'], [3, 0, 0]);
    }
    await erase(nodes[0].root(), ann);
  });
});

test('100 erasures within a minute rewrite an archived file at most twice', {
  list: 'qualify',
}, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  const users = Array.from({ length: 100 }, (_, i) => `u${i}`);
  await root.all(`${users.map((user) => `CREATE USER '${user}'`).join(';')}; CREATE NAMESPACE c;
    CREATE TABLE c.posts (id INT PRIMARY KEY, author TEXT) WITH (OWNER_COLUMN = 'author');
    INSERT INTO c.posts SELECT i, 'u' || i % 101 FROM generate_series(1, 10100) i`);
  await flush(root, 'c.posts');
  const files = new Set<string>();
  const list = () =>
    filesBelow(`${server.dataDir}/storage`).forEach((path) => path.endsWith('.parquet') && files.add(path));

  // The pauses end each burst, so that every five users get their own pass.
  for (const [i, user] of users.entries()) {
    list();
    await root.ok(`DROP USER '${user}' IMMEDIATELY`);
    await sleep(i % 5 === 4 ? 2000 : 0);
  }
  await eventually(async () => assert.equal(await root.value('SELECT count(*)::int FROM c.posts'), 100));
  assert.equal(await root.value("SELECT outstanding FROM system.erasures WHERE user_id = 'u99'"), 'table c.posts');
  assert.equal((await untilErased(root, 'u99')).rows, 100);
  list();
  assert.equal(files.size, 3);
});

test('an erasure removes the rows and archived files of a dropped table', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE USER 'ann'; CREATE USER 'ben'; CREATE NAMESPACE c;
    CREATE SHARED TABLE c.posts (author TEXT, body BYTEA) WITH (OWNER_COLUMN = 'author');
    CREATE SHARED TABLE c.other (body TEXT); INSERT INTO c.other SELECT md5(i::text) FROM generate_series(1, 9000) i`);
  const body = Buffer.concat([noise, randomBytes(40_000)]); // fills a block, which therefore cannot be compressed
  const insert = `INSERT INTO c.posts VALUES ('ann', decode('${body.toString('hex')}', 'hex'))`;
  await root.ok(insert);
  await flush(root, 'c.posts');
  await root.ok(insert);
  await erase(root, 'ben'); // writes the second row to the store's files
  assert.match(filesWithMarker([server.dataDir]).join(), /\.(sst|blob)/);

  await root.ok('DROP TABLE c.posts');
  await erase(root, 'ann');
  assert.deepEqual(filesWithMarker([server.dataDir]), []);
});

test('an erasure removes the rows of a table that was dropped while the job queue was full', {
  list: 'test-long',
}, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all("CREATE USER 'ann'; CREATE NAMESPACE c");

  // Each table and each index has a cleanup job, so the last table is beyond the limit of 4,096.
  const columns = Array.from({ length: 15 }, (_, i) => `c${i} INT UNIQUE`);
  for (let i = 0; i < 260; i++) await root.ok(`CREATE SHARED TABLE c.a${i} (${columns})`);
  await root.all(`CREATE SHARED TABLE c.posts (author TEXT, body BYTEA) WITH (OWNER_COLUMN = 'author');
    INSERT INTO c.posts VALUES ('ann', decode('${noise.toString('hex')}', 'hex'))`);
  await root.ok('DROP NAMESPACE c CASCADE');

  const unfinished = 'SELECT count(*)::int FROM system.jobs WHERE finished_at IS NULL';
  await eventually(async () => assert.equal(await root.value(unfinished), 0));
  await erase(root, 'ann');
  assert.deepEqual(filesWithMarker([server.dataDir]), []);
});
