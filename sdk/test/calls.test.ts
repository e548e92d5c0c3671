// Tests the client methods other than plain and live queries: transactions, event iterators, files and disconnect.
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, before, test } from 'node:test';
import { Auth, createClient, sql, type Client, type FileRef, type LiveSource } from '@kalamdb/client';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { createIterators } from '../client/src/iterate.js';
import { insert } from './lib/events.js';

let server: Server;
let client: Client;
before(async () => {
  server = await Server.start();
  client = createClient({ url: server.url, authProvider: () => Auth.jwt(server.rootToken()), logLevel: 5 });
  await client.query('CREATE NAMESPACE sdk; CREATE TABLE sdk.t (id INT PRIMARY KEY, at TIMESTAMP, body TEXT)');
});
after(async () => {
  await client.disconnect();
  await server.stop();
});

test('a transaction applies all of its statements or none', async () => {
  const results = await client.transaction([
    sql`INSERT INTO sdk.t (id, body) VALUES (${1}, ${"it's"})`,
    { sql: 'SELECT body FROM sdk.t WHERE id = $1', parameters: [1] },
  ]);
  assert.deepEqual(results[1]!.named_rows, [{ body: "it's" }]);
  const wrong = [sql`DELETE FROM sdk.t WHERE id = 1`, sql`INSERT INTO sdk.t (nope) VALUES (1)`];
  await assert.rejects(client.transaction(wrong), { sqlstate: '42703' });
  assert.deepEqual(await client.sql`SELECT id FROM sdk.t`, [{ id: 1 }]);
});

test('a transaction of strings takes one list of parameters for each, and then its options', async () => {
  await client.query('CREATE TABLE sdk.moves (id INT PRIMARY KEY)');
  const MOVE = ['INSERT INTO sdk.moves VALUES ($1)', 'DELETE FROM sdk.moves WHERE id = $1 RETURNING id'] as const;
  const options = { idempotencyKey: 'move' };
  await client.transaction(MOVE, [[1], [0]]);
  for (const attempt of ['first', 'repeated']) {
    assert.deepEqual((await client.transaction(MOVE, [[2], [1]], options))[1]!.named_rows, [{ id: 1 }], attempt);
  }
  await assert.rejects(client.transaction(MOVE, [[3], ['not a number']]), { name: 'KalamError' });
  await assert.rejects(client.transaction(MOVE, [[3]] as never), /parameter/i);
  await assert.rejects(client.transaction(MOVE as never), /parameter/i);
  assert.deepEqual(await client.sql`SELECT id FROM sdk.moves`, [{ id: 2 }]);
});

test("call() passes a string for a JSON argument as a JSON string, and SQL's parameters stay JSON text", async () => {
  await client.query(`CREATE FUNCTION sdk.kind(doc JSONB) RETURNS TEXT LANGUAGE sql AS 'SELECT jsonb_typeof(doc)';
    CREATE FUNCTION sdk.echo(doc JSON) RETURNS JSON LANGUAGE plpgsql AS 'BEGIN RETURN doc; END'`);
  for (const doc of ['1.10', 'say "hi"', '{"a":1}', '', 1.5, true, ['1'], { a: '1' }, null]) {
    assert.deepEqual(await client.call('sdk.echo', { doc }), doc);
  }
  assert.equal(await client.call('sdk.kind', { doc: '1' }), 'string');
  assert.deepEqual(await client.sql`SELECT sdk.kind(${'1'}) AS kind`, [{ kind: 'number' }]);
});

test('CREATE TABLE AS reports that it does not support parameters', async () => {
  await assert.rejects(client.sql`CREATE TABLE sdk.copy AS SELECT ${1} AS n`, { sqlstate: '0A000', hint: /INSERT/ });
  await client.query("CREATE TABLE sdk.copy AS SELECT '$1' AS s; INSERT INTO sdk.copy VALUES ($1)", ['a']);
});

test('DDL and DML commit together, in both the array and the callback form of transaction()', async () => {
  await client.transaction([
    sql`CREATE TABLE sdk.migrations (name TEXT PRIMARY KEY) WITH (TYPE = 'SHARED')`,
    sql`INSERT INTO sdk.migrations VALUES ('1')`,
  ]);
  const second = async (fails: boolean) =>
    await client.transaction(async (tx) => {
      await tx.sql`CREATE TABLE sdk.tags (id INT PRIMARY KEY, label TEXT) WITH (TYPE = 'SHARED')`;
      await tx.sql`CREATE UNIQUE INDEX ON sdk.tags (label)`;
      await tx.sql`INSERT INTO sdk.tags VALUES (1, 'new')`;
      await tx.sql`INSERT INTO sdk.migrations VALUES (${fails ? '1' : '2'})`;
      return (await tx.sql`SELECT label FROM sdk.tags`)[0];
    });
  await assert.rejects(second(true), { sqlstate: '23505' });
  await assert.rejects(client.query('SELECT * FROM sdk.tags'), { sqlstate: '42P01' });
  assert.deepEqual(await second(false), { label: 'new' });
  assert.deepEqual(await client.sql`SELECT name FROM sdk.migrations ORDER BY name`, [{ name: '1' }, { name: '2' }]);
});

test('a transaction callback commits, rolls back on an error, and is retried after a conflict', async () => {
  await client.query("CREATE TABLE sdk.stock (id INT PRIMARY KEY, n INT) WITH (TYPE = 'SHARED')");
  await client.insert('sdk.stock', { id: 1, n: 0 });
  const count = async () => (await client.sql<{ n: number }>`SELECT n FROM sdk.stock WHERE id = 1`)[0]!.n;
  let runs = 0;
  const add = () =>
    client.transaction(async (tx) => {
      runs++;
      const [{ n }] = (await tx.sql<{ n: number }>`SELECT n FROM sdk.stock WHERE id = ${1}`) as [{ n: number }];
      await tx.update('sdk.stock', 1, { n: n + 1 });
      return n + 1;
    });
  assert.equal(await add(), 1);
  assert.equal(runs, 1);
  // Force one conflict with a concurrent write, so that the transaction runs twice.
  let others = 0;
  const slow = await client.transaction(async (tx) => {
    const [row] = await tx.queryAll('SELECT n FROM sdk.stock WHERE id = 1');
    if (others++ === 0) {
      await add();
    }
    // the transaction is retried even if the callback catches the conflict
    await tx.update('sdk.stock', 1, { n: row!.n!.asInt()! + 1 }).catch(() => undefined);
    return others;
  });
  assert.equal(slow, 2);
  assert.equal(await count(), 3);

  // A user may have 32 open transactions, so some of these 40 must wait.
  let begun = 0;
  let allAreOpen!: () => void;
  const full = new Promise<void>((done) => (allAreOpen = done));
  await Promise.all(
    Array.from({ length: 40 }, (_, i) =>
      client.transaction(async (tx) => {
        await tx.insert('sdk.stock', { id: 100 + i, n: 0 });
        if (++begun === 32) {
          allAreOpen();
        }
        await full;
      }),
    ),
  );
  assert.deepEqual(await client.sql`SELECT count(*) AS n FROM sdk.stock WHERE id >= 100`, [{ n: '40' }]);

  let late: (() => Promise<unknown>) | undefined;
  await assert.rejects(
    client.transaction(async (tx) => {
      late = () => tx.query('SELECT 1');
      await Promise.all([tx.delete('sdk.stock', 1), tx.insert('sdk.stock', { id: 2 }), tx.query('SELECT 1')]);
      throw new RangeError('changed my mind');
    }),
    RangeError,
  );
  await assert.rejects(late!(), /has ended/);
  assert.equal(await count(), 3);
  await assert.rejects(
    client.transaction(async (tx) => {
      await tx.query('SELECT nope FROM sdk.stock').catch(() => undefined);
    }),
    { sqlstate: '25P02' },
  );
  // The transaction object has no transaction() method, because transactions cannot be nested.
  await client.transaction((tx) => assert.equal('transaction' in tx, false));
  const open = await client.sql`SELECT state FROM system.transactions WHERE origin = 'Session'`;
  assert.deepEqual(open, []);
});

test('parameter values are stored unchanged, or rejected before the request is sent', async () => {
  await client.query(`CREATE TABLE sdk.values (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '2026-01-31', secret BYTES,
    ratio DOUBLE, more JSON)`);
  const bytes = new Uint8Array([0, 1, 2, 3]);
  const same = [
    bytes,
    bytes.buffer,
    new DataView(bytes.buffer),
    Buffer.from(bytes),
    new Blob([bytes]),
    new File([bytes], 'a.bin'),
  ];
  for (const [id, secret] of same.entries()) {
    await client.insert('sdk.values', { id, secret, at: undefined });
  }
  const rows = await client.sql<{ secret: Uint8Array; at: Date }>`SELECT secret, at FROM sdk.values`;
  assert.deepEqual(
    rows,
    same.map(() => ({ secret: bytes, at: new Date('2026-01-31') })),
  );
  await client.update('sdk.values', 0, { secret: new DataView(bytes.buffer, 1, 2), at: undefined, ratio: -Infinity });
  const [row] = await client.sql`SELECT at, secret, ratio FROM sdk.values WHERE id = 0`;
  assert.deepEqual(row, { at: new Date('2026-01-31'), secret: bytes.slice(1, 3), ratio: -Infinity });

  const bad = [
    undefined,
    new Date('31.12.2026'),
    () => 1,
    Symbol('x'),
    new Map([[1, 2]]),
    new Set([1]),
    { price: NaN },
    { at: new Date(NaN) },
    [Promise.resolve(1)],
  ];
  for (const value of bad) {
    await assert.rejects(client.sql`UPDATE sdk.values SET more = ${value} WHERE id = 0`, { code: 'INVALID_INPUT' });
    await assert.rejects(client.transaction([sql`UPDATE sdk.values SET more = ${value}`]), { code: 'INVALID_INPUT' });
  }
  for (const value of [{}, Object.create(null), [], { a: undefined }, { b: new Date(0) }]) {
    await client.update('sdk.values', 0, { more: value });
  }
});

test('events() yields typed rows until the signal aborts the loop', async () => {
  const controller = new AbortController();
  const seen: string[] = [];
  for await (const event of client.events<{ id: number; at: Date }>('SELECT id, at FROM sdk.t WHERE id > $1', {
    params: [1],
    signal: controller.signal,
  })) {
    if (event.type === 'initial_data_batch') {
      await client.query("INSERT INTO sdk.t (id, at) VALUES (2, '2026-01-31T10:00:00Z')");
    } else if (event.type === 'change' && event.change_type === 'insert') {
      seen.push(...event.rows.map(({ id, at }) => `${id} ${at.toISOString()}`));
      controller.abort();
    }
  }
  assert.deepEqual(seen, ['2 2026-01-31T10:00:00.000Z']);
  await eventually(async () => assert.equal((await server.root().rows('SELECT live_id FROM system.live')).length, 0));
  await assert.rejects(client.events('SELECT * FROM sdk.nowhere').next(), { code: 'NOT_FOUND' });
  await client.disconnect();
});

test('a slow events() loop receives every change, and its buffer stays bounded', async () => {
  let highest = 0;
  let maxBuffered = 0;
  const source: LiveSource = {
    subscribe({ from = '0' }, listener) {
      let lastSeq = from;
      let isStopped = false;
      void Promise.resolve().then(() => {
        // emit all events in one burst
        for (let seq = Number(from) + 1; seq <= 5000 && !isStopped; seq++) {
          lastSeq = String(seq);
          maxBuffered = Math.max(maxBuffered, seq - highest);
          listener(insert({ _seq: lastSeq }));
        }
      });
      return {
        id: 's',
        schema: [],
        ready: Promise.resolve(),
        get lastSeq() {
          return lastSeq;
        },
        stop: () => void (isStopped = true),
      };
    },
    sync: async () => undefined,
  };
  for await (const event of createIterators(source, {}).events<{ _seq: string }>('SELECT')) {
    assert.ok(event.type === 'change' && event.change_type === 'insert');
    assert.equal(Number(event.rows[0]!._seq), ++highest);
    if (highest === 5000) {
      break;
    }
  }
  assert.ok(maxBuffered <= 1000, `${maxBuffered} events were buffered`);
});

test('disconnect() ends all subscriptions, and the next call reconnects', async (t) => {
  const notifications: string[] = [];
  const events: string[] = [];
  const onConnect = () => notifications.push('connected');
  const client = createClient({ url: server.url, auth: Auth.jwt(server.rootToken()), onConnect });
  t.after(() => client.disconnect());
  assert.equal(client.isConnected(), false);
  await client.connect();
  assert.equal(client.isConnected(), true);
  await client.liveEvents('SELECT id FROM sdk.t WHERE id = 1', (event) => events.push(event.type));
  await client.disconnect();
  await client.disconnect();
  assert.equal(client.isConnected(), false);
  assert.deepEqual(client.getSubscriptions(), []);
  await client.live('SELECT id FROM sdk.t WHERE id = 1', () => undefined);
  assert.equal(client.getSubscriptionCount(), 1);
  assert.deepEqual(notifications, ['connected', 'connected']);
  assert.ok(!events.includes('error'));
});

test('uploaded files are returned as references with working download URLs', async () => {
  await client.query("CREATE TABLE sdk.docs (id INT PRIMARY KEY, scan FILE) WITH (TYPE = 'USER')");
  const content = new Uint8Array(2_000_000).map((_, i) => i % 251);
  const scan = new File([content], 'Übersicht "1".bin');
  await client.queryWithFiles("INSERT INTO sdk.docs VALUES ($1, FILE('scan'))", { scan }, [1]);
  const [row] = await client.sql<{ scan: FileRef; url: string }>`SELECT scan, FILE_URL(scan, 60) AS url FROM sdk.docs`;
  assert.deepEqual([row!.scan.name, row!.scan.size], ['Übersicht "1".bin', content.length]);
  const headers = { authorization: `Bearer ${server.rootToken()}` };
  for (const [url, init] of [
    [row!.scan.getDownloadUrl(server.url, 'sdk', 'docs'), { headers }],
    [server.url + row!.url, {}],
  ] as const) {
    const reply = await fetch(url, init);
    assert.equal(reply.status, 200, url);
    assert.deepEqual(new Uint8Array(await reply.arrayBuffer()), content);
  }
  const wrong = client.queryWithFiles("INSERT INTO sdk.docs VALUES (2, FILE('other'))", { scan });
  await assert.rejects(wrong, { code: 'MISSING_FILE' });
});

test('files are sent as multipart form fields, named as in the statement', async () => {
  let form: Promise<FormData> | undefined;
  const listener = createServer((request, response) => {
    const chunks: Buffer[] = [];
    request
      .on('data', (chunk: Buffer) => chunks.push(chunk))
      .on('end', () => {
        const headers = { 'content-type': request.headers['content-type']! };
        form = new Response(Buffer.concat(chunks), { headers }).formData();
        response.end('{"status":"success","results":[],"took":1}');
      });
  });
  await new Promise<void>((done) => listener.listen(0, '127.0.0.1', done));
  const url = `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
  const files = createClient({ url, auth: Auth.jwt('t'), namespace: 'app' });
  const text = "INSERT INTO docs (id, scan) VALUES ($1, FILE('scan'))";
  await files.queryWithFiles(text, { scan: Buffer.from('abc') }, [7n]); // a Buffer, as readFile() returns
  const sent = await form!;
  assert.deepEqual([sent.get('sql'), sent.get('params'), sent.get('namespace_id')], [text, '["7"]', 'app']);
  const file = sent.get('file:scan') as File;
  assert.deepEqual([file.name, await file.text()], ['scan', 'abc']);
  listener.close();
});

test('embeddings and nearest-neighbor queries accept both arrays and typed arrays', async () => {
  await client.query("CREATE TABLE sdk.meanings (id INT PRIMARY KEY, raw BYTES, e VECTOR(2)) WITH (TYPE = 'USER')");
  const near = Float32Array.of(1, 0.5);
  await client.sql`INSERT INTO sdk.meanings VALUES (1, ${Uint8Array.of(97, 98)}, ${near}), (2, NULL, ${[-1, 0]})`;
  for (const to of [near, [...near]]) {
    const [first] = await client.sql`SELECT id, raw, e FROM sdk.meanings ORDER BY e <=> ${to} LIMIT 1`;
    assert.deepEqual({ ...first }, { id: 1, raw: new Uint8Array([97, 98]), e: [1, 0.5] });
  }
});

test('a function accepts an array for an array or vector argument', async () => {
  await client.query(`CREATE FUNCTION sdk.picked(names TEXT[], v VECTOR(2)) RETURNS TABLE (name TEXT, distance FLOAT8)
      LANGUAGE sql AS $$ SELECT n, v <-> '[0, 0]'::vector(2) FROM unnest(names) n $$;
    CREATE FUNCTION sdk.size(x INT[]) RETURNS INT LANGUAGE plpgsql AS 'BEGIN RETURN cardinality(x); END';
    CREATE FUNCTION sdk.size(x BOOLEAN) RETURNS INT RETURN -1`);
  for (const v of [[3, 4], Float32Array.of(3, 4)]) {
    assert.deepEqual(await client.callRows('sdk.picked', { names: ['a,"b"', null], v }), [
      { name: 'a,"b"', distance: 5 },
      { name: null, distance: 5 },
    ]);
  }
  assert.deepEqual(await client.callRows('sdk.picked', { names: [], v: [1, 1] }), []);
  assert.equal(await client.call('sdk.size', { x: [7, 8] }), 2);
  await assert.rejects(client.call('sdk.size', { x: ['seven'] }), { sqlstate: '22P02' });
  await assert.rejects(client.call('sdk.size', { x: { a: 1 } }), { sqlstate: '22P02' });
  await assert.rejects(client.query('SELECT sdk.size(to_jsonb(n)) FROM generate_series(1, 2) n'), {
    sqlstate: '42883',
  });
});

test('a function accepts a fraction for a REAL or NUMERIC argument', async () => {
  await client.query(`CREATE FUNCTION sdk.joined(r REAL, n NUMERIC) RETURNS TEXT RETURN r || ' ' || n;
    CREATE FUNCTION sdk.listed(r REAL, n NUMERIC) RETURNS TABLE (t TEXT) LANGUAGE sql
      AS $$ SELECT r || ' ' || n FROM generate_series(1, 1) $$`);
  assert.equal(await client.call('sdk.joined', { r: 0.1, n: -19.99 }), '0.1 -19.99');
  assert.deepEqual(await client.callRows('sdk.listed', { r: 0.1, n: 0.125 }), [{ t: '0.1 0.125' }]);
  assert.deepEqual(await client.sql`SELECT sdk.joined(0.5, -2.25) AS t`, [{ t: '0.5 -2.25' }]);
  await assert.rejects(client.query('SELECT sdk.joined(1, random())'), { sqlstate: '42883' });
});

test('in a query with LIMIT, a new row and the row that it displaces change in one snapshot', async () => {
  await client.query(`CREATE TABLE sdk.scores (id INT PRIMARY KEY, n INT) WITH (TYPE = 'USER');
    INSERT INTO sdk.scores VALUES (1, 10), (2, 20), (3, 30)`);
  const best = client.watch<{ id: number }>('SELECT id FROM sdk.scores ORDER BY n DESC LIMIT 2');
  const seen: number[][] = [];
  await new Promise<void>((done) => {
    const stop = best.subscribe(({ status, rows }) => {
      if (status === 'live') {
        seen.push(rows.map(({ id }) => id));
        if (seen.length === 1) {
          void client.sql`INSERT INTO sdk.scores VALUES (4, 40), (5, 50)`;
        } else if (rows[0]?.id === 5 && rows.length === 2) {
          done();
          queueMicrotask(stop);
        }
      }
    });
  });
  assert.deepEqual(seen, [
    [3, 2],
    [5, 4],
  ]);
});

test('a timestamp that is passed back unchanged is exact', async () => {
  for (const text of ['2026-01-31 12:00:00.123006', '1969-12-31 23:59:59.999999', '9000-01-01 00:00:00.000001']) {
    const [{ at }] = await client.sql<{ at: Date }>`SELECT ${text}::timestamp AS at`;
    const echo = async () => (await client.sql`SELECT ${at}::timestamp::text AS text`)[0].text;
    assert.equal(await echo(), text);
    at.setTime(0);
    assert.equal(await echo(), '1970-01-01 00:00:00');
  }
});
