// Tests storage quotas: every kind of stored data is counted and limited, deletion always works, and usage is durable.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import { CLOSE, Streams } from '../lib/durable.js';
import { uploadFails, upload, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { bearer, clientOf, authOk } from '../lib/signup.js';
import { test } from '../lib/test.js';

const config = { 'auth.allow_signup': true, 'auth.allow_anonymous': true, 'auth.confirm_email': false };
const [QUOTA, password] = ['QUOTA_EXCEEDED', 'Long-Enough-7!'];
const table = (name: string, options = "TYPE = 'USER'") =>
  `CREATE TABLE ${name} (id INT PRIMARY KEY, body TEXT) WITH (${options});`;
const BOARD = `${table('board', "TYPE = 'SHARED'")} CREATE POLICY open ON board USING (true);`;
/**
 * Returns an INSERT of one row of about `kb` thousand bytes. The users in these tests have a limit of 100,000 bytes.
 */
const insert = (into: string, id: number, kb: number) => `INSERT INTO ${into} VALUES (${id}, repeat('x', ${kb}000))`;

const clock = adjustableClock();
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ config: { ...config, 'execution.writers': 4 }, env: clock.env });
  root = server.root();
  await root.all(`${table('notes')} ${table('drafts', "TYPE = 'USER', HISTORY = '1 day'")}
    ${BOARD}
    CREATE TABLE docs (id INT PRIMARY KEY, f FILE) WITH (TYPE = 'USER');
    CREATE TABLE gallery (id INT PRIMARY KEY, f FILE) WITH (TYPE = 'SHARED');
    CREATE POLICY open ON gallery USING (true)`);
});
after(() => server.stop());

async function createLimitedUser(name: string): Promise<Client> {
  const client = await server.createUser(name);
  await root.ok(`ALTER USER ${name} SET STORAGE LIMIT 100000`);
  return client;
}
const bytes = async (client: Client, column = 'used_bytes') =>
  Number(await client.value(`SELECT ${column} FROM system.quotas WHERE table_name IS NULL`));
const kb = async (...of: Parameters<typeof bytes>) => Math.floor((await bytes(...of)) / 1000);
async function runJob(sql: string): Promise<void> {
  assert.equal((await awaitJob(root, jobOf(await root.message(sql))!)).status, 'completed');
}

test('only self-registered accounts have a default limit, and only administrators can change it', async () => {
  const guest = await authOk(server, 'anonymous');
  const client = clientOf(server, guest);
  assert.equal(await bytes(client, 'limit_bytes'), 64 << 20);
  await authOk(server, 'signup', { email: 'guest@example.org', password }, bearer(guest.access_token));
  assert.equal(await bytes(client, 'limit_bytes'), 1 << 30);
  await client.fail(
    'ALTER USER CURRENT_USER SET STORAGE LIMIT NONE PASSWORD $1 OLD PASSWORD $1',
    'PERMISSION_DENIED',
    /./,
    [password],
  );
  for (const [limit, rows] of [
    ["'2 MB'", [['2097152']]],
    ['NONE', []],
    ['DEFAULT', [['1073741824']]],
  ] as const) {
    await root.ok(`ALTER USER $1 SET STORAGE LIMIT ${limit}`, [guest.user.id]);
    assert.deepEqual(await root.rows('SELECT limit_bytes FROM system.quotas'), rows);
  }
  for (const limit of ['0', "'1.5 GB'", "'2 PB'", "'9999999 TB'"]) {
    await root.fail(`ALTER USER $1 SET STORAGE LIMIT ${limit}`, 'INVALID_INPUT', /invalid storage limit/, ['nobody']);
  }
  assert.deepEqual(await (await server.createUser('plain')).rows('SELECT * FROM system.quotas'), []);
});

test('every kind of write is limited, and a rejected one writes nothing', {
  singleGroup: 'wide transaction',
}, async () => {
  const ann = await createLimitedUser('ann');
  await ann.ok(insert('notes', 1, 60));
  const writes = [
    insert('notes', 2, 60),
    "INSERT INTO notes SELECT i, repeat('x', 100) FROM generate_series(2, 1000) i",
    'UPDATE notes SET body = body || body WHERE id = 1',
    "INSERT INTO notes VALUES (1, '') ON CONFLICT (id) DO UPDATE SET body = notes.body || notes.body",
    `BEGIN; ${insert('notes', 2, 30)}; ${insert('board', 1, 30)}; COMMIT`,
    insert('board', 1, 60),
    insert('drafts', 1, 30),
  ];
  for (const sql of writes) {
    await ann.fail(sql, QUOTA);
  }
  await root.fail(`EXECUTE AS USER 'ann' (${insert('notes', 2, 60)})`, QUOTA);
  const copied = await fetch(`${server.url}/v1/api/copy?sql=COPY notes FROM STDIN`, {
    method: 'POST',
    headers: bearer(ann.token),
    body: `2\t${'x'.repeat(60_000)}\n`,
  });
  assert.match(await copied.text(), /QUOTA_EXCEEDED/);
  for (const into of ['docs', 'gallery']) {
    await uploadFails(QUOTA, /quota/, ann, `INSERT INTO ${into} VALUES (1, FILE("f"))`, { f: Buffer.alloc(60_000) });
  }
  await new Streams(server, ann.token).expect(413, 'PUT', 'log', 'x'.repeat(60_000));
  assert.deepEqual([await kb(ann), await ann.value('SELECT count(*) FROM notes')], [60, '1']);

  await ann.all(`BEGIN; SAVEPOINT s; ${insert('notes', 2, 60)}; ROLLBACK TO s; ${insert('notes', 3, 10)}; COMMIT`);
  await ann.all(`BEGIN; ${insert('notes', 2, 80)}; DELETE FROM notes WHERE id = 1; COMMIT`);
  assert.equal(await kb(ann), 90);
});

test('history is charged for the net change of a transaction', async () => {
  const client = await createLimitedUser('editor');
  const edit = (letter: string) => `UPDATE drafts SET body = repeat('${letter}', 10000) WHERE id = 1;`;
  const edits = [...'abcde'].map(edit).join(' ');
  await client.ok(insert('drafts', 1, 10));
  await client.all(`BEGIN; ${edits} ${insert('drafts', 2, 5)}; DELETE FROM drafts WHERE id = 2; COMMIT`);
  assert.equal(await kb(client, 'history_bytes'), 30);
  // The query makes this transaction run optimistically.
  await client.all(`BEGIN; INSERT INTO drafts SELECT 2, body FROM drafts; SAVEPOINT s; ${edit('z')} ROLLBACK TO s;
    ${edits} DELETE FROM drafts WHERE TRUE; COMMIT`);
  assert.equal(await kb(client, 'history_bytes'), 40);
});

test('an agent has the quota of its user, and its history counts', async () => {
  const amy = await createLimitedUser('amy');
  const agent = await Agent.create(amy);
  const write = (id: number) => ({ statements: [{ sql: insert('notes', id, 30) }], reason: 'test' });
  await agent.ok('write', write(1));
  const { structured } = await agent.call('write', write(2));
  assert.deepEqual([structured.error, await kb(amy, 'history_bytes')], [QUOTA, 30]);
});

test('UNDO may exceed the limit, but a loop of DELETE and UNDO is bounded', async () => {
  const bea = await createLimitedUser('bea');
  const agent = await Agent.create(bea);
  const remove = async () => (await agent.write('DELETE FROM notes WHERE id = 1', 'test')).change_id;
  await bea.ok(insert('notes', 1, 90));
  for (let round = 1; round <= 3; round++) {
    await bea.ok(`UNDO ${await remove()}`);
    assert.deepEqual([await kb(bea, 'row_bytes'), await kb(bea, 'history_bytes')], [90, 180 * round]);
  }
  await bea.fail(insert('notes', 2, 1), QUOTA);
  await bea.fail(`UNDO ${await remove()}`, QUOTA);
});

test('concurrent writes cannot exceed the limit together', async () => {
  const ben = await createLimitedUser('ben');
  const replies = await Promise.all(
    Array.from({ length: 24 }, (_, i) =>
      ben.sql(i % 3 ? insert('notes', i, 19) : `INSERT INTO notes SELECT ${i}, repeat('x', 19000)`),
    ),
  );
  assert.deepEqual(replies.map(({ error }) => error?.code ?? 'OK').sort(), [
    ...Array(5).fill('OK'),
    ...Array(19).fill(QUOTA),
  ]);
});

test('existing rows count once a limit is set, archived ones too, and deleting releases them', async () => {
  const cem = await server.createUser('cem');
  await cem.all([1, 2, 3].map((id) => insert('notes', id, 70)).join(';'));
  await flush(root, 'default.notes');
  await cem.ok(insert('notes', 4, 70));
  await root.ok('ALTER USER cem SET STORAGE LIMIT 100000');
  assert.equal(await kb(cem), 280);
  await cem.fail(insert('notes', 5, 1), QUOTA);
  await cem.ok("UPDATE notes SET body = 'short' WHERE id = 1");
  await cem.ok('DELETE FROM notes WHERE id = 2');
  assert.equal(await kb(cem), 140);
  await cem.ok('DELETE FROM notes WHERE TRUE');
  assert.equal(await bytes(cem), 0);
  await cem.ok(insert('notes', 5, 90));
});

test('a dropped column stops counting after a rejected write', async () => {
  const dana = await createLimitedUser('dana');
  await root.ok("CREATE TABLE wide (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER')");
  await dana.ok(insert('wide', 1, 90));
  await root.ok('ALTER TABLE wide DROP COLUMN body');
  await flush(root, 'default.wide');
  await dana.ok('DELETE FROM wide WHERE TRUE');
  await dana.fail(insert('notes', 1, 50), QUOTA);
  await dana.ok(insert('notes', 1, 50));
  assert.equal(await kb(dana), 50);
});

test('inserting and deleting in a loop retains a bounded amount', async () => {
  const dora = await createLimitedUser('dora');
  for (let id = 0; id < 5; id++) {
    await dora.all(`${insert('notes', id, 90)}; DELETE FROM notes WHERE id = ${id}`);
  }
  await flush(root, 'default.notes');
  assert.deepEqual([await bytes(dora), await kb(dora, 'deleted_bytes')], [0, 90]);
  const length = 'SELECT length(body) FROM notes WHERE _deleted = true AND id = $1';
  assert.equal(await dora.value(length, [0]), 90_000);
  await dora.fail(length, undefined, /"body" was not retained/, [1]);
});

test('a resumed subscription loses deleted rows whose policy reads a value that was not retained', async () => {
  const [dirk, reader] = [await createLimitedUser('dirk'), await server.createUser('reader')];
  await root.all(`CREATE SHARED TABLE grants (id INT PRIMARY KEY, readers TEXT);
    CREATE POLICY writer ON grants USING (current_user_id() = 'dirk');
    CREATE POLICY named ON grants FOR SELECT USING (readers LIKE current_user_id() || ' %');
    CREATE SHARED TABLE granted (id INT PRIMARY KEY);
    CREATE POLICY named ON granted USING (id IN (SELECT id FROM grants));
    CREATE SHARED TABLE tasks (id INT PRIMARY KEY, assignee TEXT);
    CREATE POLICY assigned ON tasks USING (assignee = current_user_id());
    INSERT INTO grants VALUES (1, 'reader ' || repeat('x', 200000)), (2, 'reader ');
    INSERT INTO granted VALUES (1), (2); INSERT INTO tasks VALUES (1, NULL), (2, 'reader')`);
  const copies = ['grants', 'granted', 'tasks'].map((name) => new Copy(reader, name, `SELECT id FROM ${name}`));
  for (const copy of copies) {
    copy.hasPolicy = true;
    await copy.connect();
    copy.disconnect();
  }
  await dirk.ok('DELETE FROM grants WHERE id = 1');
  await root.ok('DELETE FROM tasks WHERE id = 1');
  for (const copy of copies) {
    await copy.connect();
    await eventually(() => assert.equal([...copy.rows.values()].map(({ id }) => id).join(), '2', copy.id));
    copy.disconnect();
  }
  assert.equal(copies[2]!.resyncs, 0, 'an ordinary NULL causes no resync');
});

test('deleted rows count although an UNDO has exceeded the limit', async () => {
  const undine = await createLimitedUser('undine');
  await undine.all(`${insert('drafts', 1, 1)}; DELETE FROM drafts WHERE id = 1`);
  const change = await undine.value('SELECT max(change_id) FROM system.changes');
  await undine.ok(insert('notes', 1, 97));
  await undine.ok(`UNDO ${change}`);
  assert.ok((await bytes(undine)) > 100_000);
  await undine.ok('DELETE FROM notes WHERE TRUE');
  assert.ok((await kb(undine, 'deleted_bytes')) > 90);
});

test('streams and files share the limit with rows', async () => {
  const eve = await createLimitedUser('eve');
  const streams = new Streams(server, eve.token);
  await streams.create('log', 'x'.repeat(40_000));
  await uploadOk(eve, 'INSERT INTO docs VALUES (1, FILE("f"))', { f: Buffer.alloc(20_000) });
  await uploadOk(eve, 'INSERT INTO gallery VALUES (1, FILE("f"))', { f: Buffer.alloc(20_000) });
  for (const into of ['docs', 'gallery']) {
    // each INSERT fails with a duplicate key, so its uploaded file is removed
    const reply = await upload(eve, `INSERT INTO ${into} VALUES (1, FILE("f"))`, { f: Buffer.alloc(10_000, 1) });
    assert.match(reply.error!.message, /duplicate key/);
  }
  await eventually(async () =>
    assert.deepEqual([await kb(eve, 'stream_bytes'), await kb(eve, 'file_bytes')], [40, 41]),
  );
  await eve.fail(insert('notes', 1, 30), QUOTA);
  await streams.expect(413, 'POST', 'log', 'x'.repeat(30_000));
  await streams.append('log', undefined, CLOSE);
  await streams.expect(204, 'DELETE', 'log');
  await eve.ok(insert('notes', 1, 30));
});

test('usage is updated by DROP TABLE, a restore and an erasure', async () => {
  const finn = await createLimitedUser('finn');
  await root.all(`CREATE NAMESPACE app; ${table('app.a')} ${table('app.b')}`);
  await finn.all(`${insert('app.a', 1, 30)}; ${insert('app.b', 1, 40)}; ${insert('board', 2, 10)}`);
  await runJob("BACKUP DATABASE app TO 'backups/app'");
  await root.ok('DROP TABLE app.b');
  assert.equal(await kb(finn), 40);
  await runJob("RESTORE DATABASE app FROM 'backups/app'");
  await finn.fail(insert('notes', 1, 30), QUOTA);
  assert.equal(await kb(finn), 80);
  await runJob('DROP USER finn IMMEDIATELY');
  const successor = await server.recreateUser('finn');
  await root.ok('ALTER USER finn SET STORAGE LIMIT 100000');
  assert.equal(await bytes(successor), 0);
});

test('restored rows, history and streams count, even if the user had nothing left in the tables', async () => {
  const fay = await createLimitedUser('fay');
  const streams = new Streams(server, fay.token);
  const usage = () => fay.rows('SELECT row_bytes, history_bytes, stream_bytes FROM system.quotas');
  await root.all(`CREATE NAMESPACE kept; ${table('kept.a', "TYPE = 'USER', HISTORY = '1 day'")}`);
  await fay.ok(insert('kept.a', 1, 30));
  await streams.create('log', 'x'.repeat(20_000));
  const expected = await usage();
  await runJob("BACKUP USER 'fay' TO 'backups/fay'");
  for (const restore of ['TABLE kept.a', "USER 'fay'"]) {
    await root.ok('DROP TABLE kept.a');
    await fay.all(`${insert('notes', 1, 1)}; DELETE FROM notes WHERE id = 1`);
    if (restore.startsWith('USER')) {
      await streams.expect(204, 'DELETE', 'log');
    }
    await runJob(`RESTORE ${restore} FROM 'backups/fay'`);
    await fay.fail(insert('notes', 1, 30), QUOTA);
    assert.deepEqual(await usage(), expected);
  }
});

test('history and SHARED rows count until they expire', { singleGroup: 'clock jump' }, async () => {
  const gus = await createLimitedUser('gus');
  await gus.all(`${insert('drafts', 1, 30)}; ${insert('board', 3, 10)}; DELETE FROM drafts WHERE id = 1`);
  assert.deepEqual([await kb(gus, 'history_bytes'), await kb(gus, 'shared_bytes')], [60, 10]);
  const usedAfter = async (hours: number) => {
    clock.set(hours);
    return await kb(await server.login('gus'));
  };
  assert.deepEqual([await usedAfter(23), await usedAfter(25), await usedAfter(31 * 24)], [70, 10, 0]);
});

test('usage survives a crash, and limits.user_storage_bytes applies to existing accounts', async () => {
  const [hal, ida] = [await createLimitedUser('hal'), await server.createUser('ida')];
  await hal.ok(insert('board', 4, 60));
  await ida.ok(insert('notes', 1, 60));
  await server.kill();
  server.configure({ ...config, 'limits.user_storage_bytes': 100_000 });
  await server.start();
  for (const client of [hal, ida]) {
    await client.fail(insert('notes', 2, 60), QUOTA);
  }
  await root.ok(insert('notes', 1, 200));
});

test('a new leader enforces the usage that the old one counted', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster({ config: { ...config, 'limits.anonymous_storage_bytes': 100_000 } });
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const others = nodes.filter((node) => node !== leader);
  await leader.root().all(`${table('notes')} ${BOARD}
    ${table('rated', "TYPE = 'USER', USER_WRITES = '4 per day'")}`);
  const session = await authOk(leader, 'anonymous');
  const replies = await Promise.all(
    Array.from({ length: 12 }, (_, i) => clientOf(nodes[i % 3], session).sql(insert('rated', i, 0))),
  );
  assert.equal(replies.filter((reply) => reply.error?.code === QUOTA).length, 8);
  const guest = clientOf(others[0], await authOk(leader, 'anonymous'));
  await guest.all(`${insert('notes', 1, 30)}; ${insert('board', 1, 30)}`);
  await leader.kill();
  await findLeader(others);
  await eventually(() => guest.fail(insert('notes', 2, 60), QUOTA));
  assert.equal(await kb(guest), 60);
  await clientOf(others[1], session).fail(insert('rated', 12, 0), QUOTA, /4 are used/);
});
