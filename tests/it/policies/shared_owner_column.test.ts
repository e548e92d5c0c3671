// Tests OWNER_COLUMN, which lets EXPORT USER DATA and DROP USER find a user's rows in SHARED tables.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { preview, untilErased } from '../lib/erasure.js';
import { checkData, awaitJob, flush } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import { filesBelow, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

let server: Server;
let root: Client, bob: Client;

const jobs = async () =>
  JSON.stringify(
    await root.rows("SELECT status, message, exception_trace FROM system.jobs WHERE job_type = 'user_cleanup'"),
  );
const erased = (id: string) =>
  eventually(async () =>
    assert.deepEqual(
      await root.rows('SELECT done_at IS NOT NULL FROM system.erasures WHERE user_id = $1', [id]),
      [[true]],
      await jobs(),
    ),
  );
async function erase(id: string): Promise<void> {
  await root.ok(`DROP USER '${id}' IMMEDIATELY`);
  await erased(id);
}
const stored = () =>
  filesBelow(join(server.dataDir, 'storage'))
    .flatMap((path) => /-(\w+)\.bin$/.exec(path)?.[1] ?? [])
    .sort();

describe("a user's rows in SHARED tables", () => {
  before(async () => {
    server = await Server.start();
    root = server.root();
    bob = await server.createUser('bob');
    await root.all(`CREATE TABLE l.posts (id INT PRIMARY KEY, sender TEXT DEFAULT CURRENT_USER(), body TEXT, photo FILE)
        WITH (OWNER_COLUMN = 'sender');
      CREATE POLICY open ON l.posts USING (TRUE)`);
  });
  after(() => server.stop());

  test('OWNER_COLUMN is validated, survives a restart, and follows a renamed column', async () => {
    for (const [options, message] of [
      ["OWNER_COLUMN = 'missing'", /does not exist/],
      ["OWNER_COLUMN = 'n'", /TEXT or UUID/],
      ["ON_ERASE = 'KEEP'", /requires an OWNER_COLUMN/],
      ["OWNER_COLUMN = 'a', ON_ERASE = 'BURN'", /invalid ON_ERASE/],
      ["OWNER_COLUMN = 'id', ON_ERASE = 'SET NULL'", /requires a nullable column/],
      ["TYPE = 'USER', OWNER_COLUMN = 'a'", /SHARED tables/],
    ] as const) {
      await root.fail(`CREATE TABLE l.t (id TEXT PRIMARY KEY, a TEXT, n INT) WITH (${options})`, undefined, message);
    }
    await root.all(`CREATE TABLE l.t (id TEXT PRIMARY KEY, a TEXT);
      ALTER TABLE l.t SET (OWNER_COLUMN = 'a'); ALTER TABLE l.t SET (ON_ERASE = 'SET NULL');
      ALTER TABLE l.t RENAME COLUMN a TO b`);
    await root.fail('ALTER TABLE l.t DROP COLUMN b', undefined, /is the OWNER_COLUMN/);
    await root.fail('ALTER TABLE l.t ALTER b TYPE INT USING b::INT', undefined, /is the OWNER_COLUMN/);
    await root.fail('ALTER TABLE l.t ALTER COLUMN b SET NOT NULL', undefined, /SET NULL/);
    await server.restart();
    assert.match(String(await root.rows('SHOW CREATE TABLE l.t')), /OWNER_COLUMN = 'b', ON_ERASE = 'SET NULL'/);
    await root.all('ALTER TABLE l.t SET (OWNER_COLUMN = NULL); ALTER TABLE l.t DROP COLUMN b');
  });

  test('an export includes the rows and their files, and an erasure removes them for all readers', async () => {
    const ann = await server.createUser('ann');
    const post = (client: Client, id: number, name: string, sender = 'DEFAULT') =>
      uploadOk(client, `INSERT INTO l.posts VALUES (${id}, ${sender}, NULL, FILE('p'))`, {
        p: new File([name], `${name}.bin`),
      });
    await ann.ok("INSERT INTO l.posts (id, body) SELECT i, 'archived' FROM generate_series(100, 549) AS g(i)");
    await post(ann, 1, 'hers');
    await post(ann, 2, 'forwarded');
    await post(root, 3, 'given', "'ann'");
    await post(bob, 4, 'his');
    await flush(root, 'l.posts');
    await post(ann, 5, 'regretted');
    await ann.all("DELETE FROM l.posts WHERE id = 5; INSERT INTO l.posts (id, body) VALUES (6, 'hot')");
    await bob.ok('INSERT INTO l.posts (id, photo) SELECT 7, photo FROM l.posts WHERE id = 2');

    await awaitJob(root, /UE-\w+/.exec(await ann.message('EXPORT USER DATA'))![0]);
    const [{ download_url }] = await ann.objects('SHOW EXPORT');
    const reply = await fetch(String(download_url), { headers: { authorization: `Bearer ${ann.token}` } });
    const zip = unzip(Buffer.from(await reply.arrayBuffer()));
    const rows = zip
      .get('l.posts.jsonl')!
      .toString()
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line));
    assert.deepEqual([rows.length, [...new Set(rows.map((r) => r.sender))]], [454, ['ann']]);
    assert.deepEqual(
      [...zip]
        .filter(([name]) => name.startsWith('files/'))
        .map(([, bytes]) => String(bytes))
        .sort(),
      ['forwarded', 'given', 'hers'],
    );

    const copies = [root, bob, root, bob].map((client) => new Copy(client, 'c', 'SELECT * FROM l.posts'));
    const [watching, offline] = [copies.slice(0, 2), copies.slice(2)];
    await Promise.all(copies.map((c) => c.connect()));
    offline.forEach((c) => c.disconnect());
    await erase('ann');
    await Promise.all(offline.map((c) => c.connect()));
    for (const copy of [...watching, ...offline]) {
      await eventually(() => assert.deepEqual([...copy.rows.values()].map((r) => r.id).sort(), [4, 7]));
      copy.disconnect();
    }
    assert.deepEqual(await bob.rows('SELECT id FROM l.posts ORDER BY id'), [[4], [7]]);
    assert.deepEqual(await root.rows('SELECT id FROM l.posts WHERE _deleted = TRUE'), []);
    assert.deepEqual(stored(), ['forwarded', 'his']);
  });

  test('ON_ERASE with SET NULL and KEEP works on a UUID column, and respects NOT VALID constraints', {
    singleGroup: 'timing',
  }, async () => {
    const id = randomUUID(),
      other = randomUUID();
    await server.createUser(id);
    for (const [table, onErase] of [
      ['nulled', 'SET NULL'],
      ['kept', 'KEEP'],
    ]) {
      await root.all(`CREATE TABLE l.${table} (id INT PRIMARY KEY, author UUID)
          WITH (OWNER_COLUMN = 'author', ON_ERASE = '${onErase}');
        INSERT INTO l.${table} VALUES (1, '${id}'), (2, '${other}'), (3, NULL)`);
    }
    await root.all(`ALTER TABLE l.nulled ADD CHECK (id > 1) NOT VALID;
      CREATE TABLE l.asked (id INT PRIMARY KEY, author UUID) WITH (OWNER_COLUMN = 'author');
      CREATE TABLE l.replied (id INT PRIMARY KEY, question INT REFERENCES l.asked ON DELETE SET NULL);
      INSERT INTO l.asked VALUES (1, '${id}'); INSERT INTO l.replied VALUES (1, 1);
      ALTER TABLE l.replied ADD CHECK (id > 1) NOT VALID`);
    await flush(root, 'l.nulled');
    const expected = { 'l.asked': [0, 0, 1], 'l.kept': [0, 0, 1], 'l.nulled': [0, 0, 1] };
    assert.deepEqual(await preview(root, id), expected);
    await erase(id);
    assert.equal((await untilErased(root, id)).kept.length, 2);
    await root.all(`ALTER TABLE l.nulled DROP CONSTRAINT nulled_id_check; ALTER TABLE l.replied DROP CONSTRAINT replied_id_check;
      DROP USER '${id}' IMMEDIATELY`);
    await untilErased(root, id);
    assert.deepEqual((await root.rows('SELECT author FROM l.nulled ORDER BY id')).flat(), [null, other, null]);
    assert.deepEqual((await root.rows('SELECT author FROM l.kept ORDER BY id')).flat(), [id, other, null]);
    assert.deepEqual(await root.rows('SELECT question FROM l.replied'), [[null]]);
  });

  test("SHOW CREATE TABLE quotes the column's name", async () => {
    await root.ok(`CREATE TABLE l.quoted (id INT PRIMARY KEY, "it's" TEXT) WITH (OWNER_COLUMN = 'it''s')`);
    assert.match(JSON.stringify(await root.rows('SHOW CREATE TABLE l.quoted')), /OWNER_COLUMN = 'it''s'/);
    await root.ok('DROP TABLE l.quoted');
  });

  test('an erasure keeps the rows that a check protects, and its repetition survives a crash', {
    singleGroup: 'timing',
  }, async () => {
    const cy = await server.createUser('cy');
    await root.all(`CREATE TABLE l.half (id INT PRIMARY KEY, author TEXT,
        CONSTRAINT named CHECK (id < 300 OR author IS NOT NULL))
        WITH (OWNER_COLUMN = 'author', ON_ERASE = 'SET NULL');
      INSERT INTO l.half SELECT i, 'cy' FROM generate_series(1, 500) AS g(i) ORDER BY i`);
    await cy.ok('INSERT INTO l.posts (id) VALUES (8)');
    await root.ok("DROP USER 'cy' IMMEDIATELY");
    assert.match(JSON.stringify(await untilErased(root, 'cy')), /l\.half.*named/);
    assert.deepEqual(await root.rows('SELECT count(author) FROM l.half'), [['201']]);
    assert.deepEqual(await root.rows('SELECT id FROM l.posts WHERE id = 8'), []);
    await root.all("ALTER TABLE l.half DROP CONSTRAINT named; DROP USER 'cy' IMMEDIATELY");
    await server.kill();
    await server.start();
    await untilErased(root, 'cy');
    assert.deepEqual(await root.rows('SELECT count(*), count(author) FROM l.half'), [['500', '0']]);
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems found$/);
    await server.start();
  });
});
