// Tests the storage of DOCUMENT columns through HTTP. sdk/test/yjs.test.ts tests concurrent editing.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { untilPending } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { hasMovingShards, type Options, test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

let server: Server;
let ada: Client;
let ben: Client;
const root = (sql: string) => server.root().all(sql);
const lastChange = async (user: Client) => (await user.rows('SELECT max(change_id) FROM system.changes'))[0][0];

// With several groups, a user cannot choose the id of a document if SHARED and USER tables both have some.
const choosesIds: Options = { singleGroup: 'rejected statement' };

function frames(page: Buffer): string[] {
  const end = page.length > 0 ? 4 + page.readUInt32BE() : 0;
  return end > 0 ? [page.toString('utf8', 4, end), ...frames(page.subarray(end))] : [];
}

function open(user: Client, table: string, key = 1) {
  const send = (method: string, query = '', body?: string) =>
    fetch(`${server.url}/v1/streams/_documents/${table}/content/${key}?${query}`, {
      method,
      body,
      headers: { authorization: `Bearer ${user.token}` },
    });
  async function write(method: string, query: string, body: string): Promise<string> {
    const response = await send(method, query, body);
    assert.equal(response.status, 204, await response.text());
    return response.headers.get('stream-next-offset')!;
  }
  return {
    status: async (method: string, query?: string, body?: string) => (await send(method, query, body)).status,
    epoch: async () => (await send('HEAD')).headers.get('document-epoch'),
    append: (update: string) => write('POST', '', update),
    compact: (offset: string, snapshot: string) => write('PUT', `snapshot=${offset}`, snapshot),
    /** Returns the updates after the offset, or the status of an error. */
    async read(offset = '-1'): Promise<string[] | number> {
      const response = await send('GET', `offset=${offset}&live=long-poll`);
      return response.ok ? frames(Buffer.from(await response.arrayBuffer())) : response.status;
    },
  };
}

async function runJob(sql: string): Promise<void> {
  await root(sql);
  await eventually(async () =>
    assert.deepEqual(await server.root().rows("SELECT * FROM system.jobs WHERE lower(status) <> 'completed'"), []),
  );
}

before(async () => {
  server = await Server.start();
  [ada, ben] = await Promise.all([server.createUser('ada'), server.createUser('ben')]);
  await root(`CREATE TABLE d.own (id INT PRIMARY KEY, content DOCUMENT, plain TEXT, secret ENCRYPTED)
      WITH (TYPE = 'USER', HISTORY = '1 day');
    CREATE TABLE d.team (id INT PRIMARY KEY, owner TEXT, reader TEXT, content DOCUMENT) WITH (OWNER_COLUMN = 'owner');
    CREATE POLICY own ON d.team USING (owner = CURRENT_USER());
    CREATE POLICY see ON d.team FOR SELECT USING (reader = CURRENT_USER())`);
});
after(() => server.stop());

test('a statement that would copy a row without its document fails', { singleGroup: 'routing' }, async () => {
  await root(`CREATE USER TABLE moving.pages (id INT PRIMARY KEY, content DOCUMENT);
    CREATE USER TABLE moving.archive (id INT PRIMARY KEY, content DOCUMENT);
    CREATE FUNCTION moving.keep() RETURNS trigger LANGUAGE plpgsql AS
      'BEGIN INSERT INTO moving.archive VALUES (OLD.id, OLD.content); RETURN OLD; END'`);
  await ada.ok('INSERT INTO moving.pages VALUES (1, NULL), (2, NULL)');
  await open(ada, 'moving.pages').append('novel');
  const id = await ada.value('SELECT content FROM moving.pages WHERE id = 1');
  const fails = (sql: string) => assert.rejects(ada.all(sql), /another document/);

  await fails(`WITH moved AS (DELETE FROM moving.pages WHERE id = 1 RETURNING id, content)
    INSERT INTO moving.archive SELECT * FROM moved`);
  await fails(`INSERT INTO d.team VALUES (9, 'ada', NULL, '${id}')`);
  await fails(`INSERT INTO moving.archive SELECT g, '${id}' FROM generate_series(1, 1) g`);
  await fails(`BEGIN; INSERT INTO moving.archive VALUES (1, '${id}'); COMMIT`);
  await root('CREATE TRIGGER keep AFTER DELETE ON moving.pages FOR EACH ROW EXECUTE FUNCTION moving.keep()');
  await fails('DELETE FROM moving.pages WHERE id = 1');
  // The id is unused for root, like one in a dump.
  await root(`CREATE TABLE moving.loaded (id INT PRIMARY KEY, content DOCUMENT);
    INSERT INTO moving.loaded VALUES (1, '${id}')`);
  await assert.rejects(root('CREATE TABLE moving.copied AS SELECT id, content FROM moving.loaded'), /another document/);
  const union = `SELECT 1, '${2n ** 62n}'::DOCUMENT UNION ALL SELECT 2, content FROM moving.loaded`;
  await assert.rejects(root(`INSERT INTO moving.archive ${union}`), /another document/);

  await ada.ok('INSERT INTO moving.archive SELECT id, content FROM moving.pages WHERE id = 2');
  assert.deepEqual(await open(ada, 'moving.pages').read(), ['novel']);
  await root('DROP NAMESPACE moving CASCADE');
});

test('triggers see an edit as a change of the column, and can discard it', async () => {
  await root(`CREATE USER TABLE guarded.pages (id INT PRIMARY KEY, content DOCUMENT, locked BOOL, edits INT DEFAULT 0);
    CREATE FUNCTION guarded.keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      IF NEW.content IS DISTINCT FROM OLD.content THEN NEW.edits := OLD.edits + 1; END IF;
      IF OLD.locked THEN NEW.content := OLD.content; END IF;
      RETURN NEW; END $$;
    CREATE TRIGGER keep BEFORE UPDATE ON guarded.pages FOR EACH ROW EXECUTE FUNCTION guarded.keep()`);
  await ada.ok('INSERT INTO guarded.pages (id) VALUES (1)');
  const page = open(ada, 'guarded.pages');
  await page.append('a');
  const offset = await page.append('b');
  await ada.ok('UPDATE guarded.pages SET locked = true WHERE id = 1');
  assert.equal(await page.status('POST', '', 'forged'), 403);
  assert.equal(await page.status('PUT', `snapshot=${offset}`, 'forged'), 403);
  assert.equal(await page.status('PUT'), 204);
  assert.deepEqual(await page.read(), ['a', 'b']);
  assert.equal(await ada.value('SELECT edits FROM guarded.pages'), 2);
  await root('DROP NAMESPACE guarded CASCADE');
});

test('a snapshot replaces earlier updates, keeps later ones, and can be undone', async () => {
  const doc = open(ada, 'd.own');
  assert.equal(await doc.status('POST', '', 'a'), 404);
  await ada.ok('INSERT INTO d.own (id) VALUES (1)');
  assert.equal(await doc.read(), 409);
  const a = await doc.append('a');
  const row = await ada.rows('SELECT content, _seq FROM d.own');
  const [b, c] = [await doc.append('b'), await doc.append('c')];
  assert.deepEqual(await ada.rows('SELECT content, _seq FROM d.own'), row);
  assert.equal(await open(ben, 'd.own').read(), 404);

  const waiting = doc.read(c);
  assert.equal(await doc.status('PUT', `snapshot=${b}&text_column=plain&text_bytes=4`, 'ABtext'), 204);
  assert.equal(await doc.status('PUT', `snapshot=${a}&text_column=plain&text_bytes=3`, 'Aold'), 409);
  assert.deepEqual(await ada.rows('SELECT plain FROM d.own'), [['text']]);
  assert.deepEqual([await doc.read(), await doc.read(a), await doc.read(b)], [['AB', 'c'], ['AB', 'c'], ['c']]);
  await doc.append('d');
  assert.deepEqual(await waiting, ['d']);

  await assert.rejects(ada.ok(`UPDATE d.own SET content = '${5n * 10n ** 18n}' WHERE id = 1`), /another document/);
  const [[change]] = await ada.rows("SELECT change_id FROM system.changes WHERE reason = 'A document was compacted'");
  await ada.ok(`UNDO ${change}`);
  assert.deepEqual(await doc.read(), ['a', 'b', 'c']);
});

test('policies and privileges of the row protect its document', async () => {
  await ada.ok("INSERT INTO d.team VALUES (1, 'ada', 'ben', NULL)");
  const [mine, theirs] = [open(ada, 'd.team'), open(ben, 'd.team')];
  const offset = await mine.append('a');
  assert.deepEqual(await theirs.read(), ['a']);
  assert.equal(await theirs.status('POST', '', 'x'), 403);
  assert.equal(await theirs.status('PUT', `snapshot=${offset}`, 'x'), 403);
  const [[id]] = await ben.rows('SELECT content FROM d.team');
  const copy = () => assert.rejects(ben.ok(`INSERT INTO d.team VALUES (2, 'ben', NULL, '${id}')`), /another document/);
  await copy();

  const waiting = theirs.read(offset);
  await untilPending(server, 1);
  await ada.ok('UPDATE d.team SET reader = NULL WHERE id = 1');
  await mine.append('b');
  assert.equal(await waiting, 404);

  await root('REVOKE UPDATE ON d.team FROM authenticated; GRANT UPDATE (reader) ON d.team TO authenticated');
  assert.equal(await mine.status('POST', '', 'x'), 403);
  await root('GRANT UPDATE ON d.team TO authenticated');
  await ada.ok('DELETE FROM d.team WHERE id = 1');
  await copy();
  await ben.ok("INSERT INTO d.team VALUES (1, 'ben', NULL, NULL)");
  assert.equal(await theirs.read(), 409);
});

test('no acknowledged update is lost to a concurrent snapshot or a schema change', async () => {
  await root("CREATE TABLE d.busy (id INT PRIMARY KEY, content DOCUMENT, n INT) WITH (TYPE = 'USER')");
  await ben.ok('INSERT INTO d.busy VALUES (1, NULL, 1)');
  const doc = open(ben, 'd.busy');
  const offsets = (await Promise.all([...'abcd'].map(doc.append))).sort();
  const updates = [...'efghijklmnopqrstuvwxyz'];
  await Promise.all(
    updates.flatMap((update, i) => [
      doc.append(update),
      i % 6 === 0 && doc.status('PUT', `snapshot=${offsets[i / 6]}`, 'A'),
    ]),
  );
  await root('ALTER TABLE d.busy ALTER COLUMN n TYPE TEXT; ALTER TABLE d.busy RENAME TO renamed');
  assert.deepEqual(((await open(ben, 'd.renamed').read()) as string[]).sort(), ['A', ...updates]);
});

test('a client cannot choose an id, even with UNDO or an upload', { singleGroup: 'rejected statement' }, async () => {
  await root(
    "CREATE TABLE d.ids (id INT PRIMARY KEY, content DOCUMENT, f FILE) WITH (TYPE = 'USER', HISTORY = '1 day')",
  );
  const chosen = String(5n * 10n ** 18n);
  await ada.ok(`INSERT INTO d.ids (id, content) VALUES (1, '${chosen}'), (2, NULL)`);
  const [[first]] = await ada.rows('DELETE FROM d.ids WHERE id = 1 RETURNING content');
  const deletion = await lastChange(ada);
  await ada.ok(`UPDATE d.ids SET content = '${first}' WHERE id = 2`);
  await open(ada, 'd.ids', 2).append('secret');
  await ada.ok(`UNDO ${deletion}`);
  assert.equal(new Set([chosen, ...(await ada.rows('SELECT content FROM d.ids')).flat()]).size, 3);
  assert.equal(await open(ada, 'd.ids', 1).read(), 409);

  const body = new FormData();
  body.set('sql', `UPDATE d.ids SET f = FILE('f'), content = '${chosen}' WHERE id = 2`);
  body.set('file:f', new Blob(['x']), 'f.txt');
  const headers = { authorization: `Bearer ${ada.token}` };
  const response = await fetch(`${server.url}/v1/api/sql`, { method: 'POST', headers, body });
  assert.match(await response.text(), /another document/);
  assert.deepEqual(await open(ada, 'd.ids', 2).read(), ['secret']);
});

test('UNDO removes a document only if it is empty', async () => {
  await ada.ok('INSERT INTO d.own (id) VALUES (7)');
  const doc = open(ada, 'd.own', 7);
  assert.equal(await doc.status('PUT'), 204);
  await ada.ok(`UNDO ${await lastChange(ada)}`);
  assert.equal(await doc.read(), 409);
  assert.equal(await doc.status('PUT'), 204);
  const creation = await lastChange(ada);
  await doc.append('work');
  assert.match(String(await ada.rows(`UNDO ${creation}`)), /skipped.*has been edited/);
  assert.deepEqual(await doc.read(), ['work']);
});

test('erasure removes the documents that their owner had deleted, and no others', choosesIds, async () => {
  const lee = await server.createUser('lee');
  await root("INSERT INTO d.team (id, owner) VALUES (10, 'lee'), (11, 'lee'), (12, 'ada')");
  await Promise.all([lee, lee, ada].map((user, i) => open(user, 'd.team', 10 + i).append('a')));
  const ids = (await server.root().rows('SELECT content FROM d.team WHERE id >= 10 ORDER BY id')).flat();
  await root('DELETE FROM d.team WHERE id IN (10, 12); UPDATE d.team SET content = NULL WHERE id = 11');
  await lee.ok(`INSERT INTO d.team VALUES (13, 'lee', NULL, '${BigInt(ids[2] as string) ^ 1n}')`);
  await runJob("DROP USER 'lee' IMMEDIATELY");
  // An id is rejected as long as its content exists.
  const insert = (i: number) => ben.ok(`INSERT INTO d.team VALUES (${20 + i}, 'ben', NULL, '${ids[i]}')`);
  await eventually(() => insert(0));
  await insert(1);
  await assert.rejects(insert(2), /another document/);
});

test('documents count toward quotas', async () => {
  await root("CREATE TABLE d.small (id INT PRIMARY KEY, content DOCUMENT) WITH (TYPE = 'USER', USER_BYTES = '10 kB')");
  const cy = await server.createUser('cy');
  await root("ALTER USER 'cy' SET STORAGE LIMIT '100 kB'");
  await cy.all("INSERT INTO d.small VALUES (1, NULL); INSERT INTO d.team VALUES (3, 'cy', NULL, NULL)");
  for (const [doc, bytes] of [
    [open(cy, 'd.small'), 6000],
    [open(cy, 'd.team', 3), 60_000],
  ] as const) {
    await doc.append('x'.repeat(bytes));
    assert.equal(await doc.status('POST', '', 'y'.repeat(bytes)), 413);
    assert.deepEqual(await doc.read(), ['x'.repeat(bytes)]);
  }
});

test('archiving, crashes, backups, exports and erasure cover documents', async () => {
  const cell = `\\x01${'ab'.repeat(76)}`;
  const kim = await server.createUser('kim');
  await kim.all(`INSERT INTO d.own (id, secret) VALUES (1, '${cell}');
    INSERT INTO d.team VALUES (4, 'kim', NULL, NULL)`);
  const docs = [open(kim, 'd.own'), open(kim, 'd.team', 4)];
  const ids: unknown[] = [];
  const recordId = async () => ids.push((await kim.rows('SELECT content FROM d.team'))[0][0]);
  const offsets = await Promise.all(docs.map((doc) => doc.append('a')));
  await recordId();
  await Promise.all(docs.map((doc, i) => doc.compact(offsets[i], 'A')));
  await recordId();
  await runJob('STORAGE FLUSH ALL IN d');
  await Promise.all(docs.map((doc) => doc.append('b')));
  await server.kill();
  await server.start();

  await runJob("BACKUP DATABASE d TO 'backups/documents'");
  const [lost] = await Promise.all(docs.map((doc) => doc.append('lost')));
  const epoch = await docs[0].epoch();
  await runJob("RESTORE TABLE d.own FOR USER 'kim' FROM 'backups/documents'");
  assert.deepEqual(await docs[0].read(), ['A', 'b']);
  assert.equal(await docs[0].status('POST', `epoch=${epoch}`, 'x'), 409);
  assert.notEqual(await docs[0].append('same'), lost);
  assert.deepEqual(await docs[0].read(lost), ['A', 'b', 'same']);
  assert.deepEqual(await docs[0].read(`${lost}&epoch=${epoch}`), ['A', 'b', 'same']);
  await runJob("DROP NAMESPACE d CASCADE; RESTORE DATABASE d FROM 'backups/documents'");
  assert.deepEqual(await Promise.all(docs.map((doc) => doc.read())), [
    ['A', 'b'],
    ['A', 'b'],
  ]);
  assert.deepEqual(await kim.rows('SELECT secret FROM d.own'), [[cell]]);

  await kim.ok('EXPORT USER DATA');
  const url = await eventually(async () => {
    const [job] = await kim.objects('SHOW EXPORT');
    assert.equal(job.status, 'completed');
    return new URL(job.download_url as string, server.url);
  });
  const zip = await fetch(url, { headers: { authorization: `Bearer ${kim.token}` } });
  const exported = [...unzip(Buffer.from(await zip.arrayBuffer()))].filter(([name]) => name.startsWith('documents/'));
  assert.deepEqual(
    exported.map(([, content]) => frames(content)),
    [
      ['A', 'b'],
      ['A', 'b'],
    ],
  );

  if (hasMovingShards) {
    return; // The rest chooses the ids of documents.
  }
  // An id is accepted in a new row only if its content no longer exists.
  const [[ownId]] = await kim.rows('SELECT content FROM d.own');
  await runJob("DROP USER 'kim' IMMEDIATELY");
  const next = await eventually(() => server.recreateUser('kim'));
  await next.all(`INSERT INTO d.own (id, content) VALUES (1, '${ownId}');
    INSERT INTO d.team VALUES (4, 'kim', NULL, '${ids[0]}'), (5, 'kim', NULL, '${ids[1]}')`);
  for (const doc of [open(next, 'd.own'), open(next, 'd.team', 4), open(next, 'd.team', 5)]) {
    assert.equal(await doc.read(), 409);
  }
});
