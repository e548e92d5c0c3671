// Tests that a request with an Idempotency-Key runs only once. A retry gets the original response, even if both
// requests run concurrently or the server was killed in between.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { filesBelow } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  ann = await server.createUser('ann');
  await server.createUser('ben');
  await root.all(`CREATE NAMESPACE i;
    CREATE TABLE i.mine (id INT, text TEXT) WITH (TYPE = 'USER');
    CREATE TABLE i.keyed (id INT PRIMARY KEY, text TEXT) WITH (TYPE = 'USER');
    CREATE TABLE i.ours (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), text TEXT)
      WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
    CREATE TABLE i.passing (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600)`);
});
after(async () => {
  await server.stop();
});

interface KeyedReply {
  http: number;
  replayed: boolean;
  results: unknown;
  error?: { code: string; message: string; hint?: string };
}
async function send(client: Client, key: string, request: string | object): Promise<KeyedReply> {
  const reply = await client.post('/v1/api/sql', typeof request === 'string' ? { sql: request } : request, {
    'idempotency-key': key,
  });
  const { results, error } = (await reply.json()) as KeyedReply;
  return { http: reply.status, replayed: reply.headers.get('idempotent-replayed') === 'true', results, error };
}
const count = async (client: Client, table: string, where = 'TRUE') =>
  Number(await client.value(`SELECT count(*) FROM ${table} WHERE ${where}`));

test('skip_streams never skips a write to another table that only uses a STREAM table', async () => {
  await server.root().all(`CREATE TABLE ticks (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600);
    CREATE USER TABLE copies (n INT); CREATE USER TABLE announced (n INT);
    CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO ticks (nope) VALUES (1); END';
    CREATE TRIGGER announce AFTER INSERT ON announced FOR EACH ROW EXECUTE FUNCTION announce()`);
  for (const [i, sql] of ['INSERT INTO copies SELECT n FROM ticks', 'INSERT INTO announced VALUES (1)'].entries()) {
    const reply = await fetch(`${server.url}/v1/api/sql`, {
      method: 'POST',
      headers: { Authorization: `Bearer ${ann.token}`, 'Idempotency-Key': `uses-stream-${i}` },
      body: JSON.stringify({ sql, skip_streams: true }),
    });
    const { error } = (await reply.json()) as { error?: { key_unsupported?: boolean } };
    assert.deepEqual([reply.status, error?.key_unsupported], [400, undefined], sql);
  }
});

test('key_optional ignores only a key that a STREAM table would reject', async () => {
  await root.all(`CREATE USER TABLE i.stored (id INT);
    CREATE TABLE i.events (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600)`);
  for (const [table, key, isIgnored, rows] of [
    ['i.stored', 'optional-1', false, 1],
    ['i.stored', 'optional-1', false, 1],
    ['i.stored', '', false, 2],
    ['i.events', 'optional-2', true, 1],
    ['i.events', 'optional-2', true, 2],
    ['i.events', '', false, 3],
  ] as const) {
    const request = { sql: `INSERT INTO ${table} VALUES (1)`, key_optional: true };
    const reply = await ann.post('/v1/api/sql', request, key ? { 'idempotency-key': key } : {});
    const { key_ignored = false } = (await reply.json()) as { key_ignored?: boolean };
    assert.deepEqual([reply.status, key_ignored, await count(ann, table)], [200, isIgnored, rows]);
  }
});

test('a retry with the same key gets the original response and changes nothing', async () => {
  const insert = { sql: 'INSERT INTO i.ours (text) VALUES ($1) RETURNING id, text', params: ['once'] };
  const first = await send(root, 'k1', insert);
  assert.deepEqual([first.http, first.replayed], [200, false]);
  const again = await send(root, 'k1', insert);
  assert.deepEqual(again, { ...first, replayed: true });
  assert.equal(await count(root, 'i.ours'), 1);

  const several = {
    transaction: true,
    statements: [
      { sql: 'INSERT INTO i.mine VALUES ($1, $2)', params: [1, 'a'] },
      { sql: 'UPDATE i.mine SET id = id + 1 WHERE TRUE' },
      { sql: 'SELECT * FROM i.mine' },
    ],
  };
  assert.deepEqual(await send(ann, 'k1', several), { ...(await send(ann, 'k1', several)), replayed: false });
  assert.deepEqual(await ann.rows('SELECT id, text FROM i.mine'), [[2, 'a']]);
});

test('reusing a key for a different request is rejected', { singleGroup: 'routing' }, async () => {
  const sql = "INSERT INTO i.keyed VALUES (1, 'a')";
  assert.equal((await send(ann, 'k2', sql)).http, 200);
  const namespaced = { sql, namespace_id: 'i' };
  for (const other of ["INSERT INTO i.keyed VALUES (2, 'a')", { sql, params: [1] }, namespaced]) {
    const reply = await send(ann, 'k2', other);
    assert.deepEqual([reply.http, reply.error?.code], [422, 'IDEMPOTENCY_KEY_REUSED'], JSON.stringify(other));
  }
  assert.equal(await count(ann, 'i.keyed'), 1);
  assert.equal((await send(root, 'k2', sql)).replayed, false, 'each user has separate keys');
});

test('reusing a key with EXECUTE AS for a different user is rejected', { singleGroup: 'routing' }, async () => {
  const as = (user: string, key: string) =>
    send(root, key, `EXECUTE AS USER '${user}' (INSERT INTO i.mine (text) VALUES ('for one'))`);
  const assertReused = (r: KeyedReply) => assert.deepEqual([r.http, r.error?.code], [422, 'IDEMPOTENCY_KEY_REUSED']);
  assert.equal((await as('ann', 'for one')).http, 200);
  assertReused(await as('ben', 'for one'));
  assertReused(await send(root, 'for one', "INSERT INTO i.mine (text) VALUES ('for one')"));
  assert.equal((await as('ann', 'for one')).replayed, true);

  await send(root, 'own', "INSERT INTO i.mine (text) VALUES ('for one')");
  assertReused(await as('ben', 'own'));

  const replies = await Promise.all(Array.from({ length: 10 }, (_, i) => as(i % 2 ? 'ann' : 'ben', 'at once')));
  assert.equal(replies.filter((r) => r.http === 200 && !r.replayed).length, 1, 'exactly one request ran');
  replies.filter((r) => r.http !== 200).forEach(assertReused);
  assert.equal(replies.filter((r) => r.http !== 200).length, 5);
});

test('a failed request does not use up its key and can run again', async () => {
  const sql = "INSERT INTO i.keyed VALUES (10, 'a'), (11, 'b')";
  await ann.ok("INSERT INTO i.keyed VALUES (11, 'in the way')");
  assert.match((await send(ann, 'k3', sql)).error!.message, /already exists/);
  await ann.ok('DELETE FROM i.keyed WHERE id = 11');
  assert.deepEqual([(await send(ann, 'k3', sql)).replayed, (await send(ann, 'k3', sql)).replayed], [false, true]);
});

test('a retry gets the original response after the table was dropped', async () => {
  await root.all("CREATE TABLE i.brief (id INT) WITH (TYPE = 'SHARED')");
  const first = await send(root, 'k4', 'INSERT INTO i.brief VALUES (1)');
  await root.all('DROP TABLE i.brief');
  assert.deepEqual(await send(root, 'k4', 'INSERT INTO i.brief VALUES (1)'), { ...first, replayed: true });
});

test('concurrent requests with the same key run once', async () => {
  const requests = [
    "INSERT INTO i.mine (text) VALUES ('same')", // runs on the writer thread
    "INSERT INTO i.mine (text) SELECT 'same' FROM i.ours LIMIT 1", // uses optimistic execution
    "INSERT INTO i.keyed VALUES (20, 'same') RETURNING *", // a second execution would fail with a duplicate key
    "INSERT INTO i.keyed SELECT 21, 'same' FROM i.ours LIMIT 1",
  ];
  for (let round = 0; round < scaled(2); round++) {
    await ann.all('DELETE FROM i.mine WHERE TRUE; DELETE FROM i.keyed WHERE TRUE');
    for (const [i, sql] of requests.entries()) {
      const replies = await Promise.all(Array.from({ length: 12 }, () => send(ann, `r${round}.${i}`, sql)));
      assert.deepEqual(
        replies.map((r) => r.http),
        replies.map(() => 200),
        JSON.stringify(replies[0]),
      );
      assert.equal(replies.filter((r) => !r.replayed).length, 1, 'exactly one request ran');
      replies.forEach((r) => assert.deepEqual(r.results, replies[0].results));
    }
    assert.deepEqual([await count(ann, 'i.mine'), await count(ann, 'i.keyed')], [2, 2]);
  }
});

test('each request runs exactly once across kill -9', async () => {
  let n = 0;
  for (let round = 0; round < scaled(2); round++) {
    const acked = new Map<number, unknown>();
    const sent = new Set<number>();
    const request = (id: number) => ({
      sql: 'INSERT INTO i.ours (text) VALUES ($1) RETURNING id',
      params: [`killed ${id}`],
    });
    let running = true;
    const writers = Array.from({ length: 8 }, async () => {
      while (running) {
        const id = n++;
        sent.add(id);
        await send(root, `killed ${id}`, request(id)).then(
          (r) => acked.set(id, r.results),
          () => (running = false),
        );
      }
    });
    await eventually(() => assert.ok(acked.size > 30));
    await server.kill();
    running = false;
    await Promise.all(writers);
    await server.start();
    for (const id of sent) {
      const reply = await send(root, `killed ${id}`, request(id));
      assert.equal(reply.http, 200);
      if (acked.has(id)) {
        assert.deepEqual([reply.replayed, reply.results], [true, acked.get(id)]);
      }
    }
    assert.equal(await count(root, 'i.ours', "text LIKE 'killed %'"), n, 'each row exists once');
  }
});

test('a large response is sent once, and a retry receives only the key of a single row', async () => {
  await root.ok('CREATE USER TABLE i.large (id SERIAL PRIMARY KEY, text TEXT)');
  const insert = 'INSERT INTO i.large (text) SELECT repeat($1, $2::int) FROM generate_series(1, $3::int) RETURNING';
  for (const [columns, bytes, n, stored] of [
    ['text, id, _seq', 1_000_000, 1, ['id', '_seq']],
    ['text, id', 70_000, 1, ['id']],
    ['text', 70_000, 1],
    ['text, id', 1000, 100],
    ['text, id', 100_000, 50],
  ] as [string, number, number, string[]?][]) {
    await ann.ok('TRUNCATE i.large');
    const request = { sql: `${insert} ${columns}`, params: ['x', bytes, n] };
    const post = () => ann.post('/v1/api/sql', request, { 'idempotency-key': `large ${columns} ${bytes}` });
    const first = await (await post()).json();
    const [{ rows }, ...others] = first.results;
    assert.deepEqual([rows.length, rows[n - 1][0].length, others, first.lost], [n, bytes, [], undefined]);

    const retry = await post();
    const { results, lost, error } = await retry.json();
    if (stored) {
      const names = results[0].schema.map(({ name }: { name: string }) => name);
      assert.deepEqual([retry.status, lost, names, results[0].rows], [200, true, stored, [rows[0].slice(1)]]);
      assert.deepEqual(await ann.rows(`SELECT ${stored} FROM i.large`), results[0].rows);
    } else {
      assert.deepEqual([retry.status, error.committed], [422, true]);
    }
    assert.equal(await count(ann, 'i.large'), n);
  }
});

test('invalid keys and unsupported requests are rejected, and reads ignore the key', async () => {
  const insert = "INSERT INTO i.mine (text) VALUES ('x')";
  const invalid: [string, string | object, RegExp][] = [
    ['', insert, /^Idempotency-Key must have 1 to 255 bytes$/],
    ['k'.repeat(256), insert, /^Idempotency-Key must have 1 to 255 bytes$/],
    ['k5', `BEGIN; ${insert}; COMMIT`, /runs as a single transaction and cannot contain BEGIN/],
    ['k5', `${insert}; EXECUTE AS USER 'ann' (${insert})`, /can run as only one user/],
    ['k5', 'CREATE TABLE i.no (id INT)', /is not allowed in this transaction/],
    ['k5', 'INSERT INTO i.passing VALUES (1)', /^a request for a STREAM table cannot use an Idempotency-Key/],
  ];
  const definition = await send(root, 'k5', 'CREATE TABLE i.no (id INT)');
  assert.match(definition.error!.hint ?? '', /Send it without the key/);
  const before = await count(root, 'i.mine');
  for (const [key, request, message] of invalid) {
    const reply = await send(root, key, request);
    assert.equal(reply.http, 400, JSON.stringify(reply));
    assert.match(reply.error!.message, message);
  }
  assert.equal(await count(root, 'i.mine'), before);
  assert.equal((await send(root, 'k'.repeat(255), insert)).http, 200);
  assert.equal((await send(root, 'k6', 'SELECT 1')).http, 200);
  assert.equal((await send(root, 'k6', 'SELECT 2')).replayed, false, 'a read-only request runs again');
  assert.equal((await send(root, 'k6', 'SHOW TABLES')).http, 200);
});

test('CORS allows the Idempotency-Key header', async () => {
  const reply = await fetch(`${server.url}/v1/api/sql`, {
    method: 'OPTIONS',
    headers: {
      origin: 'https://app.example',
      'access-control-request-method': 'POST',
      'access-control-request-headers': 'idempotency-key',
    },
  });
  assert.match(reply.headers.get('access-control-allow-headers')!.toLowerCase(), /\bidempotency-key\b/);
});

test("an erasure deletes the stored responses that contain the user's rows", {
  singleGroup: 'server internals',
}, async () => {
  const word = 'canary-7f31a9';
  const read = (name: string) => {
    try {
      return readFileSync(join(server.dataDir, name));
    } catch {
      return ''; // RocksDB deleted the file after it was listed
    }
  };
  const filesWithWord = () => filesBelow(server.dataDir).filter((name) => read(name).includes(word));
  const eve = await server.createUser('eve');
  await send(eve, 'e1', `INSERT INTO i.mine (text) VALUES ('${word}') RETURNING text`);
  await send(root, 'e1', `EXECUTE AS USER 'eve' (INSERT INTO i.mine (text) VALUES ('${word}') RETURNING text)`);
  assert.notDeepEqual(filesWithWord(), []);
  await root.ok("DROP USER 'eve' IMMEDIATELY");
  await eventually(async () =>
    assert.deepEqual(await root.rows("SELECT status FROM system.jobs WHERE job_type = 'user_cleanup'"), [
      ['completed'],
    ]),
  );
  assert.deepEqual(filesWithWord(), []);
});
