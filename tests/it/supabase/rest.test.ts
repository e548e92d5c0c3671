// Tests /rest/v1 through supabase-js: callers, values, writes, functions and rejections. rest_random.test.ts compares
// filters and embedded tables with PostgreSQL.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { SupabaseClient } from '@supabase/supabase-js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { connect, dataOf, failureOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';

let server: Server;
let root: Client;
let adaSql: Client;
let ada: SupabaseClient, ben: SupabaseClient, anon: SupabaseClient, backend: SupabaseClient;
const config = {
  ...supabaseConfig,
  'supabase.public_access': true,
  'supabase.schemas': ['public', 'other'],
  'supabase.max_rows': 5,
};

async function define(table: string, columns: string, options = ''): Promise<void> {
  await root.all(`CREATE SHARED TABLE ${table} (${columns}) ${options}; CREATE POLICY open ON ${table} USING (true)`);
}

/** Sends a request that the client cannot express, and returns its status and its body or error code. */
async function send(path: string, headers: object = {}, method = 'GET', body?: string): Promise<[number, string]> {
  const response = await fetch(`${server.url}/rest/v1/${path}`, {
    method,
    body,
    headers: { apikey: publishableKey, 'content-type': 'application/json', ...headers },
  });
  const text = await response.text();
  return [response.status, response.ok ? text : JSON.parse(text).code];
}

before(async () => {
  server = await Server.start({ config });
  root = server.root();
  adaSql = await server.createUser('ada');
  ada = connect(server, publishableKey, adaSql.token);
  ben = connect(server, publishableKey, (await server.createUser('ben')).token);
  [anon, backend] = [connect(server), connect(server, secretKey)];
  await define('rooms', 'id INT PRIMARY KEY, name TEXT, parent INT REFERENCES rooms');
  await root.all(`
    INSERT INTO rooms SELECT i, 'room ' || i, nullif(i / 2, 0) FROM generate_series(1, 8) i;
    CREATE VIEW names WITH (security_invoker) AS SELECT name FROM rooms WHERE id = 1;
    CREATE FUNCTION me() RETURNS text LANGUAGE sql STABLE
      AS $$SELECT concat_ws(' ', auth.role(), CASE auth.role() WHEN 'authenticated' THEN current_user_id()
        ELSE auth.uid()::text END)$$`);
});
after(() => server.stop());

test('the bearer token determines the caller, and never falls back to the key', async () => {
  const bearer = (token: string) => ({ authorization: `Bearer ${token}` });
  assert.equal(await dataOf(anon.rpc('me')), 'anon');
  assert.equal(await dataOf(backend.rpc('me')), 'service_role');
  assert.equal(await dataOf(connect(server, secretKey, adaSql.token).rpc('me')), 'authenticated ada');
  assert.deepEqual(await send('rpc/me', { cookie: `kalamdb_auth=${adaSql.token}` }), [200, '"anon"']);
  assert.deepEqual(await send('rpc/me', { apikey: 'wrong', ...bearer(adaSql.token) }), [401, 'PGRST302']);
  assert.deepEqual(await send('rpc/me', { apikey: secretKey, ...bearer('wrong') }), [401, 'PGRST301']);
  assert.deepEqual(await send('rpc/me', bearer(root.token)), [401, 'PGRST301']);
  assert.deepEqual(await send('rpc/me', { authorization: `Basic ${btoa('ada:Long-Enough-7!')}` }), [401, 'PGRST301']);

  const headers = { apikey: secretKey, ...bearer(secretKey), 'content-type': 'application/json' };
  const native = await fetch(`${server.url}/v1/api/sql`, { method: 'POST', headers, body: '{"sql": "SELECT 1"}' });
  assert.equal(native.status, 401);
  await adaSql.fail('SELECT 1', 'PERMISSION_DENIED', /supabase\.user_sql/);
});

test('a filter on a column with the name of a parameter is applied or rejected', async () => {
  const names = ['apikey', 'select', 'order', 'limit', 'offset', 'columns', 'on_conflict', 'and', 'or', 'not'];
  await define('reserved', `id INT PRIMARY KEY, ${names.map((name) => `"${name}" TEXT DEFAULT 'k'`)}`);
  await root.ok('INSERT INTO reserved (id) VALUES (1)');
  for (const name of names) {
    for (const filter of [
      'eq.wrong',
      'eq.asc',
      'eq.1',
      'is.null',
      'in.(a,b)',
      'not.eq.k',
      'like.x*',
      'fts(english).x',
    ]) {
      for (const method of ['GET', 'PATCH', 'DELETE']) {
        const path = `reserved?id=gt.0&${name}=${filter}`;
        const [status, body] = await send(path, {}, method, method === 'PATCH' ? '{"id": 2}' : undefined);
        assert.ok(status === 400 || ['', '[]'].includes(body), `${method} ${path}: ${status} ${body}`);
        assert.deepEqual(await root.rows('SELECT id FROM reserved'), [[1]], `${method} ${path}`);
      }
    }
  }

  // The key can also be in the URL.
  const path = `reserved?select=id&apikey=${publishableKey}`;
  assert.deepEqual(await send(`${path}&apikey=eq.k`), [200, '[{"id":1}]']);
  assert.equal(await (await fetch(`${server.url}/rest/v1/${path}&apikey=eq.wrong`)).text(), '[]');
});

/** Sends a request to a native endpoint, and returns its status and its body without the duration. */
async function sendNative(user: Client, method: string, path: string, body?: object): Promise<[number, string]> {
  const headers = { authorization: `Bearer ${user.token}`, 'content-type': body ? 'application/json' : 'text/plain' };
  const response = await fetch(server.url + path, { method, headers, body: JSON.stringify(body) });
  return [response.status, (await response.text()).replace(/"took":[\d.]+,/, '')];
}
const deleteAccount = (user: Client) => sendNative(user, 'POST', '/v1/api/auth/delete', { password: 'Long-Enough-7!' });

test('native endpoints neither delete an account nor reveal a schema that is not exposed', async () => {
  assert.match(String(await deleteAccount(adaSql)), /^403,.*supabase\.self_deletion/);

  await root.ok('CREATE NAMESPACE billing');
  for (const table of ['billing.pages', 'pages']) {
    await define(table, 'id INT PRIMARY KEY, body TEXT, doc DOCUMENT, file FILE');
    await root.ok(`INSERT INTO ${table} (id) VALUES (1)`);
  }
  for (const [method, path] of [
    ['PUT', '/v1/streams/into/$.pages/body/1'],
    ['PUT', '/v1/streams/into/$.pages/missing/1'],
    ['GET', '/v1/streams/into/$.pages/body/1?writer=ben'],
    ['PUT', '/v1/streams/_documents/$.pages/doc/1'],
    ['GET', '/v1/streams/_documents/$.pages/doc/1'],
    ['GET', '/v1/files/$/pages/f0001/1'],
  ]) {
    const request = (schema: string, user = adaSql) => sendNative(user, method, path.replace('$', schema));
    assert.match(String(await request('billing')), /^403,.*supabase\.schemas/, path);
    assert.deepEqual(await request('billing'), await request('missing'), path);
    assert.doesNotMatch(String([await request('public'), await request('billing', root)]), /supabase\.schemas/, path);
  }
});

test('users have their partitions, and keys have none', async () => {
  await root.all(`
    CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE VIEW all_notes WITH (security_invoker) AS SELECT id FROM notes;
    CREATE FUNCTION add_note() RETURNS void LANGUAGE sql SECURITY DEFINER AS $$INSERT INTO notes VALUES (9, '')$$;
    GRANT EXECUTE ON FUNCTION add_note TO PUBLIC`);
  await dataOf(ada.from('notes').insert({ id: 1, body: 'private' }));
  assert.deepEqual(await dataOf(ada.from('notes').select()), [{ id: 1, body: 'private' }]);
  assert.deepEqual(await dataOf(ben.from('notes').select()), []);
  for (const [client, status] of [
    [anon, 401],
    [backend, 403],
  ] as const) {
    const notes = () => client.from('notes');
    for (const request of [
      notes().select(),
      notes().insert({ id: 2 }),
      client.from('all_notes').select(),
      client.rpc('add_note'),
    ]) {
      assert.deepEqual(await failureOf(request), [status, '42501']);
    }
  }
});

test('a REVOKE from service_role applies to the secret key', async () => {
  await server.root().all(`CREATE SHARED TABLE public.receipts (id INT PRIMARY KEY);
    REVOKE ALL ON public.receipts FROM PUBLIC; REVOKE DELETE ON public.receipts FROM service_role`);
  await dataOf(backend.from('receipts').insert({ id: 1 }));
  assert.deepEqual(await failureOf(backend.from('receipts').delete().eq('id', 1)), [403, '42501']);
});

test('the secret key bypasses forced policies, and shares no plan with a service account', async () => {
  await root.all(`
    CREATE USER TABLE drafts (body TEXT);
    CREATE FUNCTION add_draft() RETURNS void LANGUAGE sql AS $$INSERT INTO drafts VALUES ('')$$;
    CREATE SHARED TABLE forced (id INT); INSERT INTO forced VALUES (1);
    CREATE POLICY nobody ON forced USING (false); ALTER TABLE forced FORCE ROW LEVEL SECURITY;
    CREATE FUNCTION n_forced() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM forced); END'`);
  const worker = await server.createUser('worker', 'service');
  // Each thread has its own cache.
  for (let i = 0; i < 8; i++) {
    await worker.ok('SELECT add_draft()');
    assert.deepEqual(await failureOf(backend.rpc('add_draft')), [403, '42501']);
  }
  for (let i = 0; i < 8; i++) {
    assert.equal(await dataOf(backend.rpc('n_forced')), 1);
    assert.equal(await worker.value('SELECT n_forced()'), 0);
  }
  assert.deepEqual(await dataOf(backend.from('forced').delete().eq('id', 1).select()), [{ id: 1 }]);
});

test('a key cannot sign a link, which no account could open', async () => {
  await root.all(`CREATE VIEW links AS SELECT file_url('{"id": "1", "name": "a", "size": 1}', 60) AS link`);
  assert.match((await dataOf(ada.from('links').select().single())).link, /^\/v1\/files/);
  assert.deepEqual(await failureOf(anon.from('links').select()), [401, '42501']);
  assert.deepEqual(await failureOf(backend.from('links').select()), [403, '42501']);
});

test('only exposed schemas, granted functions and tables with policies are accessible', async () => {
  await root.all(`
    CREATE NAMESPACE other; CREATE NAMESPACE hidden; CREATE SHARED TABLE closed (id INT);
    CREATE FUNCTION privileged() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT 1'`);
  await define('other.things', 'id INT');
  await define('hidden.secrets', 'room INT REFERENCES public.rooms');
  assert.deepEqual(await dataOf(ada.schema('other').from('things').insert({ id: 1 }).select()), [{ id: 1 }]);
  assert.deepEqual(await dataOf(anon.from('names').select()), [{ name: 'room 1' }]);
  assert.deepEqual(await dataOf(backend.from('closed').select()), []);

  assert.deepEqual(await failureOf(backend.schema('hidden').from('secrets').select()), [406, 'PGRST106']);
  assert.deepEqual(await failureOf(ada.from('rooms').select('secrets(*)')), [400, 'PGRST200']);
  assert.deepEqual(await failureOf(ada.from('hidden.secrets').select()), [404, 'PGRST205']);
  assert.deepEqual(await failureOf(ada.from('pg_class').select()), [404, 'PGRST205']);
  assert.deepEqual(await failureOf(ada.rpc('version')), [404, 'PGRST202']);
  assert.match((await ada.from('closed').select()).error!.hint, /CREATE POLICY/);
  assert.match((await ada.rpc('privileged')).error!.hint, /GRANT EXECUTE/);
});

test('values keep their digits, and have the form of to_json', async () => {
  await root.ok("CREATE TYPE mood AS ENUM ('sad', 'glad')");
  await define(
    'typed',
    `id BIGINT PRIMARY KEY, price NUMERIC, at TIMESTAMPTZ, doc JSONB, tags TEXT[], raw BYTEA, mood mood, v vector(2),
     "Odd name" BOOLEAN, room INT REFERENCES rooms`,
  );
  const row = String.raw`{"id":9007199254740993,"price":0.12345678901234567890,"at":"2026-01-02T03:04:05.123456+00:00",
    "doc":"text","tags":["a,b",null,"\""],"raw":"\\x00ff","mood":"glad","v":"[1,0.5]","Odd name":true,"room":1}`.replace(
    /\n */,
    '',
  );
  assert.deepEqual(await send('typed', { prefer: 'return=representation' }, 'POST', row), [201, `[${row}]`]);
  assert.deepEqual(await send('typed?id=eq.9007199254740993&mood=gt.sad&mood=in.(glad)'), [200, `[${row}]`]);
  assert.deepEqual(await send('rooms?select=typed(*)&id=eq.1'), [200, `[{"typed":[${row}]}]`]);
  assert.deepEqual(await send('typed?select=id::text,tags->>0'), [200, '[{"id":"9007199254740993","tags":"a,b"}]']);
  assert.deepEqual(await send('typed', {}, 'POST', '{"id": 1.5}'), [400, '22P02']);
  assert.deepEqual(
    await dataOf(
      ada
        .from('typed')
        .insert({ id: 2, v: [1, 2] })
        .select('v'),
    ),
    [{ v: '[1,2]' }],
  );
});

test('a string remains a string in an array or a domain of JSON', async () => {
  await define('documents', 'parts JSONB[]');
  await root.all(`
    CREATE DOMAIN payload AS jsonb; CREATE DOMAIN other."Parts" AS json[];
    CREATE FUNCTION wrap(a payload, b jsonb[], c other."Parts") RETURNS json LANGUAGE sql
      AS 'SELECT json_build_array(a, b, c)'`);
  for (const parts of [['1', '{}'], ['a "b" \\', { a: [1] }, null, 'NULL', 2], []]) {
    assert.deepEqual(await dataOf(ada.from('documents').insert({ parts }).select()), [{ parts }]);
    assert.deepEqual(await dataOf(ada.rpc('wrap', { a: '12', b: parts, c: parts })), ['12', parts, parts]);
  }
});

test('an embedded table can be wide, or the table itself', async () => {
  const columns = Array.from({ length: 120 }, (_, i) => `c${i}`);
  await define('wide', `room INT PRIMARY KEY REFERENCES rooms, ${columns.map((c, i) => `${c} INT DEFAULT ${i}`)}`);
  const wide = await dataOf(ada.from('wide').insert({ room: 2 }).select().single());
  assert.deepEqual(await dataOf(ada.from('rooms').select('wide(*), parent(id), rooms(id)').eq('id', 2)), [
    { wide, parent: { id: 1 }, rooms: [{ id: 4 }, { id: 5 }] },
  ]);
});

test('pages respect max_rows and Range, and counts are exact', async () => {
  const page = await ada.from('rooms').select('id', { count: 'planned' }).range(1, 100);
  assert.deepEqual([page.status, page.count, page.data!.map((row) => row.id)], [206, 8, [2, 3, 4, 5, 6]]);
  const head = await ada.from('rooms').select('*', { count: 'exact', head: true }).gt('id', 6);
  assert.deepEqual([head.status, head.count, head.data], [200, 2, null]);
  assert.deepEqual(await failureOf(ada.from('rooms').select('id', { count: 'exact' }).range(9, 9)), [416, 'PGRST103']);
  assert.deepEqual(await send('rooms?select=id&limit=3', { range: '2-6' }), [200, '[{"id":3}]']);
  assert.deepEqual(await send('rooms?select=id', { range: '7-' }), [200, '[{"id":8}]']);
  // The Python client repeats both parameters for each further page.
  assert.deepEqual(await send('rooms?select=id&offset=0&limit=3&offset=3&limit=1'), [200, '[{"id":4}]']);
  assert.deepEqual(await send('rooms?select=id&id=eq.3&limit=undefined&offset=NaN'), [200, '[{"id":3}]']);
  assert.equal((await send(`rooms?select=id&offset=${'9'.repeat(20)}`))[0], 400);
});

test('rows without an order appear as they were written', async () => {
  await define('lines', 'id UUID PRIMARY KEY DEFAULT gen_random_uuid(), n INT');
  const rows = [1, 2, 3, 4, 5].map((n) => ({ n }));
  await dataOf(ada.from('lines').insert(rows));
  assert.deepEqual(await dataOf(ada.from('lines').select('n')), rows);
});

test('the string now() is the current time, as in PostgreSQL', async () => {
  await define('visits', 'at TIMESTAMPTZ');
  const started = Date.now();
  await dataOf(ada.from('visits').insert({ at: 'now()' }));
  const { at } = await dataOf(ada.from('visits').select().lte('at', 'NOW()').single());
  assert.ok(Date.parse(at) >= started);
});

test('an empty row needs the privilege on any column', async () => {
  await define('chats', 'id SERIAL PRIMARY KEY, title TEXT');
  await root.all('REVOKE INSERT ON chats FROM anon, authenticated; GRANT INSERT (title) ON chats TO authenticated');
  assert.deepEqual(await dataOf(ada.from('chats').insert({}).select('id')), [{ id: 1 }]);
  assert.deepEqual(await dataOf(ada.from('chats').upsert([{}]).select('id')), [{ id: 2 }]);
  assert.deepEqual(await failureOf(anon.from('chats').insert({})), [401, '42501']);
  assert.deepEqual(await send('chats', {}, 'POST', '[1]'), [400, 'PGRST102']);
});

test('inserts and upserts apply their options', async () => {
  await define('tags', "id SERIAL PRIMARY KEY, name TEXT UNIQUE, color TEXT DEFAULT 'red'");
  const tags = () => ada.from('tags');
  const colors = (rows: { color: unknown }[]) => rows.map((row) => row.color);
  assert.deepEqual(
    colors(
      await dataOf(
        tags()
          .insert([{ name: 'a' }, { color: 'blue' }])
          .select(),
      ),
    ),
    [null, 'blue'],
  );
  const withDefaults = tags().insert([{ name: 'b' }, { color: null }], { defaultToNull: false });
  assert.deepEqual(colors(await dataOf(withDefaults.select().order('id', { ascending: false }))), [null, 'red']);
  assert.deepEqual(colors(await dataOf(tags().insert([{}, {}]).select())), ['red', 'red']);
  assert.deepEqual(await dataOf(tags().insert([]).select()), []);
  assert.deepEqual(await dataOf(tags().update({}).eq('id', 1).select()), []);

  assert.deepEqual(await failureOf(tags().insert({ name: 'a' })), [409, '23505']);
  assert.equal((await tags().upsert({ name: 'a', color: 'green' }, { onConflict: 'name' })).status, 200);
  assert.equal((await tags().upsert({ id: 100 })).status, 201);
  assert.deepEqual(await dataOf(tags().upsert({ id: 1, color: '' }, { ignoreDuplicates: true }).select()), []);
  assert.deepEqual(await dataOf(tags().upsert({ id: 1 }).select()), [{ id: 1, name: 'a', color: 'green' }]);

  const many = Array.from({ length: 10_000 }, (_, i) => ({ id: 1000 + i, name: `tag ${i}` }));
  assert.equal((await tags().insert(many, { count: 'exact' })).count, 10_000);
});

test('visitors can write without a SELECT policy, within one shared quota', async () => {
  await root.all(`
    CREATE SHARED TABLE feedback (id SERIAL PRIMARY KEY, body TEXT) WITH (USER_WRITES = '2 per day');
    CREATE POLICY submit ON feedback FOR INSERT TO anon WITH CHECK (true)`);
  assert.deepEqual(await failureOf(anon.from('feedback').insert({ body: 'a' }).select()), [401, '42501']);
  assert.deepEqual(await failureOf(ada.from('feedback').insert({ body: 'a' })), [403, '42501']);
  await dataOf(anon.from('feedback').insert([{ body: 'a' }, { body: 'b' }]));
  assert.equal((await anon.from('feedback').insert({ body: 'c' })).error?.code, '53400');
});

test('single() rolls back unless there is exactly one row, and GET cannot write', async () => {
  await define('counters', 'id INT PRIMARY KEY, n INT');
  await root.all(`
    INSERT INTO counters VALUES (1, 0), (2, 0);
    CREATE FUNCTION bump() RETURNS SETOF counters LANGUAGE sql AS 'UPDATE counters SET n = n + 1 WHERE true RETURNING *';
    CREATE FUNCTION bump_one() RETURNS int LANGUAGE plpgsql
      AS 'BEGIN UPDATE counters SET n = n + 1 WHERE true; RETURN 1; END';
    CREATE FUNCTION divert() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM bump_one(); RETURN NULL; END';
    CREATE TRIGGER divert BEFORE INSERT ON counters FOR EACH ROW WHEN (new.id = 9) EXECUTE FUNCTION divert()`);
  const counters = () => ada.from('counters');
  for (const [rows, request] of [
    [0, counters().select().eq('id', 3)],
    [2, counters().update({ n: 1 }).gt('id', 0)],
    [2, counters().update({ n: 1 }).gt('id', 0).select().order('id')],
    [2, counters().delete().gt('id', 0).select()],
    [
      2,
      counters()
        .insert([{ id: 3 }, { id: 4 }])
        .select(),
    ],
    [0, counters().insert({ id: 9 }).select()],
    [0, counters().insert({ id: 3 }).select().eq('id', 4)],
    [2, ada.rpc('bump')],
    [0, ada.rpc('bump_one').limit(0)],
  ] as const) {
    const { status, error } = await request.single();
    assert.deepEqual([status, error?.code, error?.details], [406, 'PGRST116', `The result contains ${rows} rows`]);
  }
  for (const name of ['bump', 'bump_one']) {
    assert.deepEqual(await failureOf(ada.rpc(name, {}, { get: true })), [405, '25006']);
  }
  assert.deepEqual(await root.rows('SELECT id, n FROM counters'), [
    [1, 0],
    [2, 0],
  ]);

  assert.equal(await dataOf(ada.rpc('bump_one').single()), 1);
  const { data, count } = await ada.rpc('bump', {}, { count: 'exact' }).order('id').limit(1).single();
  assert.deepEqual([data, count], [{ id: 1, n: 2 }, 2]);
});

test('concurrent writes wait for each other instead of failing', async () => {
  await define('totals', 'id INT PRIMARY KEY, n INT');
  await define('events', 'id SERIAL PRIMARY KEY, is_read BOOLEAN DEFAULT false');
  await root.all(`
    INSERT INTO totals VALUES (1, 0);
    CREATE FUNCTION read_all() RETURNS int LANGUAGE plpgsql AS $$BEGIN
      UPDATE totals SET n = n + 1 WHERE id = 1; UPDATE events SET is_read = true WHERE NOT is_read; RETURN 1; END$$;
    CREATE FUNCTION read_all_rows() RETURNS SETOF int LANGUAGE plpgsql
      AS 'BEGIN PERFORM read_all(); RETURN NEXT 1; END'`);
  const requests = () => [
    ada.rpc('read_all'),
    ada.rpc('read_all').single(),
    ada.rpc('read_all_rows').single(),
    ben.from('events').insert({}),
    ben.from('totals').update({ id: 1 }).eq('id', 1).select().single(),
  ];
  await Promise.all(
    Array.from({ length: 3 }, async () => {
      for (let i = 0; i < 10; i++) {
        await Promise.all(requests().map((request) => dataOf<unknown>(request)));
      }
    }),
  );
  assert.equal(await root.value('SELECT n FROM totals'), 90);
});

test('a check of a request header fails instead of passing on NULL', async () => {
  await root.all(`
    CREATE FUNCTION has_code() RETURNS boolean LANGUAGE plpgsql STABLE AS $$BEGIN
      IF current_setting('request.headers', true)::json ->> 'x-client-info' <> 'secret' THEN RETURN false; END IF;
      RETURN true; END$$;
    CREATE SHARED TABLE invites (id INT); INSERT INTO invites VALUES (1);
    CREATE POLICY with_code ON invites USING (has_code())`);
  for (const client of [ada, anon]) {
    assert.deepEqual(await failureOf(client.rpc('has_code')), [400, '0A000']);
    assert.deepEqual(await failureOf(client.from('invites').select()), [400, '0A000']);
  }
  assert.equal(await root.value("SELECT current_setting('request.headers', true)"), null);
});

test('functions take named arguments, and return scalars, rows and sets', async () => {
  await root.all(`
    CREATE FUNCTION f(a int, b int DEFAULT 10) RETURNS int LANGUAGE sql AS 'SELECT a + b';
    CREATE FUNCTION f(doc jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT doc';
    CREATE FUNCTION f(ids int[]) RETURNS SETOF rooms LANGUAGE sql AS 'SELECT * FROM rooms WHERE id = ANY (ids)';
    CREATE FUNCTION f(n bigint, OUT half int, OUT rest int) LANGUAGE sql AS 'SELECT (n / 2)::int, (n % 2)::int';
    CREATE FUNCTION evens() RETURNS SETOF int LANGUAGE sql AS 'VALUES (2), (4)';
    CREATE FUNCTION odds() RETURNS TABLE (n int) LANGUAGE sql AS 'VALUES (1), (3)';
    CREATE FUNCTION whole(json) RETURNS text LANGUAGE sql AS $$SELECT $1 ->> 'a'$$;
    CREATE FUNCTION total(VARIADIC list int[]) RETURNS int LANGUAGE sql AS 'SELECT cardinality(list)';
    CREATE FUNCTION echo(v vector) RETURNS vector LANGUAGE sql AS 'SELECT v';
    CREATE FUNCTION nothing() RETURNS void LANGUAGE sql AS '';
    CREATE FUNCTION pay() RETURNS void LANGUAGE plpgsql AS $$BEGIN RAISE SQLSTATE 'PT402' USING HINT = 'Pay.'; END$$`);
  assert.equal(await dataOf(ada.rpc('f', { a: 1 })), 11);
  assert.equal(await dataOf(ada.rpc('f', { b: 2, a: 1 }, { get: true })), 3);
  assert.equal(await dataOf(ada.rpc('f', { a: null })), null);
  assert.deepEqual(await dataOf(ada.rpc('f', { doc: { a: [1] } })), { a: [1] });
  assert.deepEqual(await dataOf(ada.rpc('f', { n: 7 })), { half: 3, rest: 1 });
  for (const get of [false, true]) {
    const rooms = ada
      .rpc('f', { ids: [1, 4] }, { get })
      .select('id, parent(name)')
      .gt('id', 1);
    assert.deepEqual(await dataOf(rooms), [{ id: 4, parent: { name: 'room 2' } }]);
  }
  assert.deepEqual(await dataOf(ada.rpc('evens')), [2, 4]);
  assert.deepEqual(await dataOf(ada.rpc('odds').neq('n', 1)), [{ n: 3 }]);
  assert.equal(await dataOf(ada.rpc('whole', { a: 'b' })), 'b');
  assert.equal(await dataOf(ada.rpc('total', { list: [5, 6] })), 2);
  assert.equal(await dataOf(ada.rpc('echo', { v: [1, 2] })), '[1,2]');
  assert.equal((await ada.rpc('nothing')).status, 204);
  assert.deepEqual(await send('rpc/evens', {}, 'POST', 'null'), [200, '[2,4]']);
  assert.deepEqual(await send('rpc/total', {}, 'POST', 'null'), [404, 'PGRST202']);
  assert.deepEqual(await failureOf(ada.rpc('pay')), [402, 'PT402']);
  assert.deepEqual(await failureOf(ada.rpc('f', { a: 1, c: 2 })), [404, 'PGRST202']);
  assert.deepEqual(await failureOf(ada.rpc('evens').eq('n', 2)), [400, '42703']);
});

test('a caller cannot roll back a function depending on its result', async () => {
  await root.all(`CREATE SHARED TABLE attempts (id SERIAL PRIMARY KEY);
    CREATE FUNCTION guess(code int) RETURNS TABLE (verdict text) LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
      IF code <> 7 THEN INSERT INTO attempts DEFAULT VALUES; END IF;
      RETURN QUERY SELECT (code = 7)::text; END $$;
    GRANT EXECUTE ON FUNCTION guess TO authenticated;
    CREATE FUNCTION reads() RETURNS SETOF rooms LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT * FROM rooms; END $$`);
  for (const code of [1, 7]) {
    const guess = (get = false) => ada.rpc('guess', { code }, { get });
    for (const probe of [guess(true), guess().select('verdict::int'), guess().eq('verdict', 'true').single()]) {
      assert.deepEqual(await failureOf(probe), [405, '25006']);
    }
    assert.deepEqual(await dataOf(guess().select('verdict').single()), { verdict: `${code === 7}` });
  }
  assert.deepEqual(await dataOf(ada.rpc('reads').select('id').eq('id', 1)), [{ id: 1 }]);
});

test('a volatile function has a second page only if nothing that it reaches can write', async () => {
  await root.all(`CREATE SHARED TABLE tries (id SERIAL PRIMARY KEY); CREATE SEQUENCE tickets;
    CREATE FUNCTION other.try() RETURNS int LANGUAGE sql AS 'INSERT INTO public.tries DEFAULT VALUES RETURNING id';
    CREATE FUNCTION pretends() RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN RETURN other.try(); END';
    CREATE FUNCTION with_default(n int DEFAULT other.try()) RETURNS int LANGUAGE sql AS 'SELECT n';
    CREATE FUNCTION depth(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
      IF n = 0 THEN RETURN (SELECT count(*) FROM rooms); END IF; RETURN depth(n - 1); END $$;
    CREATE VIEW trying AS SELECT other.try() AS n; CREATE VIEW reading AS SELECT depth(1) AS n`);
  const secondPage = (runs: boolean, get = false) => ada.rpc('paged', { runs }, { get }).range(1, 1);
  const defineWith = (statement: string) =>
    root.all(`CREATE OR REPLACE FUNCTION paged(runs boolean) RETURNS TABLE (n int) LANGUAGE plpgsql SECURITY DEFINER
      AS $$ DECLARE r record; BEGIN IF runs THEN ${statement}; END IF; RETURN QUERY VALUES (1), (2), (3); END $$;
      GRANT EXECUTE ON FUNCTION paged TO authenticated`);

  for (const statement of [
    'PERFORM depth(2), random(), auth.role()',
    'FOR r IN SELECT * FROM rooms LOOP PERFORM lower(r.name) FROM generate_series(1, r.id); END LOOP',
    'PERFORM FROM reading',
  ]) {
    await defineWith(statement);
    for (const get of [false, true]) {
      assert.deepEqual(await dataOf(secondPage(true, get)), [{ n: 2 }], statement);
    }
  }
  for (const statement of [
    'DELETE FROM tries',
    'WITH d AS (DELETE FROM tries RETURNING id) SELECT * INTO r FROM d',
    'PERFORM FROM tries FOR UPDATE',
    'TRUNCATE tries',
    "EXECUTE 'SELECT 1'",
    "FOR r IN EXECUTE 'SELECT 1' LOOP NULL; END LOOP",
    "PERFORM nextval('tickets')",
    'NOTIFY guessed',
    "RAISE NOTICE '%', other.try()",
    'DECLARE k int := other.try(); BEGIN NULL; END',
    'BEGIN PERFORM 1; EXCEPTION WHEN OTHERS THEN PERFORM other.try(); END',
    'PERFORM pretends()',
    'PERFORM with_default()',
    'PERFORM FROM trying',
    'PERFORM created_later()',
  ]) {
    await defineWith(statement);
    assert.deepEqual(await failureOf(secondPage(false)), [405, '25006'], statement);
  }
});

test('invalid and unsupported requests are rejected, and change nothing', async () => {
  const nested = (open: string, inner: string, n: number) => open.repeat(n) + inner + ')'.repeat(n);
  const rejected: [number, string, ...Parameters<typeof send>][] = [
    [400, '21000', 'rooms', {}, 'DELETE'],
    [400, '21000', 'rooms?select=rooms!inner()&rooms.id=eq.2', {}, 'PATCH', '{"name": ""}'],
    [400, '0A000', 'rooms?id=gt.0&limit=1', {}, 'DELETE'],
    [400, 'PGRST100', 'rooms?id=gt.0&limit=undefined', {}, 'DELETE'],
    [400, '0A000', 'rooms?id=eq.8', { prefer: 'tx=rollback' }, 'DELETE'],
    [400, '0A000', 'rooms?id=gt.6', { prefer: 'handling=strict, max-affected=1' }, 'DELETE'],
    [400, '0A000', 'names', {}, 'POST', '{}'],
    [400, '0A000', 'rooms?select=id.sum()'],
    [400, '0A000', 'rooms?select=...parent(id)'],
    [400, '0A000', 'rooms?select=name::regclass'],
    [400, '0A000', 'rooms?name=match.a'],
    [400, '42703', 'rooms?"id\\" OR true --"=eq.1'],
    [400, '22P02', 'rooms?id=eq.1 OR true'],
    [400, '22P05', 'rooms', {}, 'POST', '{"id": 20, "name": "a\\u0000"}'],
    [400, 'PGRST100', 'rooms?id=1'],
    [400, 'PGRST100', 'rooms?name=eq.%00'],
    [400, 'PGRST100', 'rooms?or=(id.eq.1),id.eq.2'],
    [400, 'PGRST100', 'rooms?order=id&order=name'],
    [400, 'PGRST100', `rooms?or=(${nested('and(', 'id.eq.1', 16)})`],
    [400, 'PGRST100', `rooms?select=${nested('rooms(', 'id', 17)}`],
    [400, 'PGRST108', 'rooms?parent.id=eq.1'],
    [400, 'PGRST102', 'rooms', {}, 'POST', '[{"id": 20}, {"id": 21, "name": ""}]'],
    [400, 'PGRST102', 'rooms', {}, 'POST', '{"id": 20'],
    [400, 'PGRST204', 'rooms', {}, 'POST', '{"id": 20, "Name": ""}'],
    [406, 'PGRST107', 'rooms', { accept: 'text/csv' }],
    [404, 'PGRST125', ''],
  ];
  for (const [status, code, ...request] of rejected) {
    assert.deepEqual([request, await send(...request)], [request, [status, code]]);
  }
  assert.equal(await root.value("SELECT count(*)::int FROM rooms WHERE name LIKE 'room %'"), 8);
  assert.equal((await send(`rooms?select=${nested('rooms(', 'id', 16)}`))[0], 200);
});

test('a preflight allows every requested header', async () => {
  const headers = { origin: 'https://example.org', 'access-control-request-headers': 'apikey, x-client-info' };
  const response = await fetch(`${server.url}/rest/v1/rooms`, { method: 'OPTIONS', headers });
  assert.equal(response.headers.get('access-control-allow-headers'), 'apikey, x-client-info');
  assert.match(response.headers.get('access-control-expose-headers')!, /Content-Range/);
});

test('settings disable visitors and the API, and allow SQL', { singleGroup: 'server internals' }, async () => {
  server.configure({
    ...config,
    'supabase.public_access': false,
    'supabase.user_sql': true,
    'supabase.self_deletion': true,
  });
  await server.restart();
  assert.deepEqual(await send('rooms'), [401, '42501']);
  await adaSql.ok('SELECT 1');
  assert.equal((await deleteAccount(await server.createUser('leaver')))[0], 200);
  server.configure({ ...config, 'supabase.enabled': false });
  await server.restart();
  assert.equal((await send('rooms', { apikey: secretKey }))[0], 404);
});
