// Tests that servers that differ only in hidden rows return the same unsorted rows, errors and channel messages to a
// user, and that the usual queries of a chat still read few rows.
//
// KL_IT_SEED reproduces a run, and KL_IT_SCALE multiplies the number of statements.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { chatRows, chatSchema, ChatStatements } from '../lib/chat_statements.js';
import { flushAll } from '../lib/cold.js';
import { eventually, type Random, scaled, seeded } from '../lib/random.js';
import { openSocket } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { supabaseConfig } from '../lib/supabase.js';
import * as pg from '../lib/wire.js';

// The visible posts have even ids, and each index orders them differently.
const posts = (from: number, to: number, id: string, room: string) => `INSERT INTO team.posts
  SELECT ${id}, ${room}, nullif(n * 7 % 40, 3), n * 13 % 100, 'w' || n * 31 % 500, 'tram stop' || n % 9
  FROM generate_series(${from}, ${to}) n`;
const schema = `${chatSchema};
  CREATE TABLE team.posts (id INT PRIMARY KEY, room BIGINT, a INT, b INT, tag TEXT, body TEXT);
  ${[
    '(room, id)',
    '(a, b)',
    '(tag)',
    '(upper(tag))',
    '(b) WHERE a > 30',
    'USING text (body)',
    'USING gin (body gin_trgm_ops)',
  ]
    .map((index) => `CREATE INDEX ON team.posts ${index};`)
    .join('')}
  CREATE POLICY edit ON team.posts USING (room IN (SELECT room FROM team.members WHERE user_id = CURRENT_USER()))`;
const hiddenChatRows = `
  INSERT INTO team.rooms SELECT n, 'room ' || n, 'ben' FROM generate_series(1000, 1300) n;
  INSERT INTO team.members SELECT n, 'ben' FROM generate_series(1000, 1300) n;
  INSERT INTO team.messages (id, room, sender, body) SELECT n, 4, 'ben', 'hello 1' FROM generate_series(1000, 1700) n;
  INSERT INTO team.notes (id, room) SELECT -n, n FROM generate_series(1000, 1300) n`;

// The first server has almost no hidden rows. The last one has no partition cache, as if hidden rows had displaced it.
let servers: Server[];
let users: pg.Wire[];

async function addPosts(part: number): Promise<void> {
  for (const [i, server] of servers.entries()) {
    await server.root().ok(posts(part * 100, part * 100 + 99, `2 * (${part * 100} + n * 37 % 100)`, '1 + n % 3'));
    if (i > 0) {
      await server.root().ok(posts(part * 900, part * 900 + 899, '1 + 2 * (n * 7 % 3600)', `${i === 1 ? 4 : 0}`));
    }
  }
}

before(async () => {
  servers = await Promise.all([Server.start(), Server.start(), Server.start({ config: { 'storage.cache_bytes': 0 } })]);
  for (const [i, server] of servers.entries()) {
    await server.createUser('ann');
    for (const sql of ['CREATE EXTENSION pg_trgm', schema, chatRows, ...(i > 0 ? [hiddenChatRows] : [])]) {
      await server.root().all(sql);
    }
  }
  await addPosts(0);
  await addPosts(1);
  users = await Promise.all(servers.map((server) => pg.Wire.connect(server, { user: 'ann', password: pg.PASSWORD })));
});
after(() => {
  users.forEach((user) => user.close());
  return Promise.all(servers.map((server) => server.stop()));
});

/** Returns a condition on the posts named `t` that several indexes can serve. */
function condition(r: Random, t: string): string {
  const indexed = () => {
    const [id, a] = [r.int(700), r.int(40)];
    return r.pick([
      `${t}.id BETWEEN ${id} AND ${id + r.int(300)}`,
      `${t}.id ${r.pick(['<', '>='])} ${id}`,
      `${t}.room ${r.pick(['=', '>=', '<'])} ${r.int(5)}`,
      `${t}.a ${r.pick(['=', '<=', '>'])} ${a}`,
      `${t}.a IN (${a}, ${r.int(40)}, 7)`,
      `${t}.a ${r.pick(['IS NULL', '> 30', 'IN (SELECT seen FROM team.marks)'])}`,
      `${t}.b ${r.pick(['=', '<'])} ${r.int(100)}`,
      `(${t}.a, ${t}.b) > (${a}, 50)`,
      `${t}.tag LIKE '${r.pick(['w', 'w', '%'])}${r.int(6)}%'`,
      `upper(${t}.tag) > 'W${r.int(9)}'`,
      `${t}.body ${r.pick([`@@ 'stop${r.int(10)}'`, `LIKE '%top${r.int(10)}%'`])}`,
    ]);
  };
  const part = () => (r.chance(0.25) ? `(${indexed()} OR ${indexed()})` : indexed());
  return Array.from({ length: r.range(1, 3) }, part).join(' AND ');
}

/** Returns a statement whose rows or error show the order in which it reads the posts. */
function probe(r: Random): string {
  const failing = (t: string) => `(CASE WHEN ${t}.b % 25 = ${r.int(25)} THEN 'x' ELSE '' END || ${t}.id)::int`;
  const where = (t: string) => (r.chance(0.3) ? `${failing(t)} >= 0 AND ` : '') + condition(r, t);
  const from = `FROM team.posts p WHERE ${where('p')}`;
  const column = () => r.pick(['id', 'a', 'b', 'tag']);
  const order = `ORDER BY p.${column()} ${r.pick(['', 'DESC', 'NULLS FIRST'])} LIMIT ${r.pick([1, 5, 90])}`;
  const key = column();
  const on = `q.${key} = p.${key} AND ${where('q')}`;
  const join = `FROM team.posts p JOIN team.posts q ON ${on} JOIN team.posts s ON s.a = q.a AND ${where('s')}
    JOIN team.posts u ON u.id = s.id AND ${where('u')} WHERE ${where('p')}`;
  return r.pick([
    `SELECT array_agg(id) ${from}`,
    `SELECT ${failing('p')} ${from} OFFSET 20`,
    `SELECT id ${from} ${order}`,
    `SELECT id ${from} ${order}`,
    `SELECT min(${column()}), max(id) ${from}`,
    `SELECT ${column()}, array_agg(id) ${from} GROUP BY 1`,
    `SELECT p.id, q.id FROM team.posts p JOIN team.posts q ON ${on} WHERE ${where('p')} ${r.pick(['', order])}`,
    `SELECT p.id, q.id ${join} LIMIT 200`,
    `SELECT ARRAY(SELECT p.id + s.id ${join} LIMIT 200)`,
    `SELECT (SELECT array_agg(s.id) ${join} AND u.b = n) FROM generate_series(1, 9) n`,
    `SELECT (SELECT q.id FROM team.posts q WHERE ${on} LIMIT 1) ${from} LIMIT 10`,
    `SELECT p.id FROM team.${r.pick(['marks', 'members'])} k JOIN team.posts p USING (room) WHERE ${where('p')}`,
    `UPDATE team.posts p SET b = 0 WHERE ${where('p')} RETURNING id`,
  ]);
}

/** Returns a statement of the general generator whose result does not depend on the clock. */
function chatStatement(r: Random): string {
  for (;;) {
    const sql = new ChatStatements(r).statement();
    if (!/\._seq|team\.typing|sent_at|now\(\)/.test(sql)) {
      return sql;
    }
  }
}

/** Returns the error or the rows of a statement, without generated ids and timestamps. Rolls back any write. */
async function outcome(user: pg.Wire, sql: string): Promise<string> {
  const writes = /INSERT|UPDATE|DELETE|MERGE|team\.mark\(/.test(sql);
  user.send(pg.query(writes ? `BEGIN; ${sql}` : sql));
  const messages = await user.until();
  if (writes) {
    await user.rows('ROLLBACK');
  }
  const error = messages.find((m) => m.letter === 'E');
  const lines = (error ? [error] : messages).map((m) => `${m.letter} ${m.letter === 'D' ? pg.rowOf(m) : m.body}`);
  return lines.join('\n').replace(/\d{17,}|\d{4}-\d\d-\d\d[ T][\d:.]+/g, '?');
}

async function compare(r: Random, n: number, generate: (r: Random) => string): Promise<void> {
  const differences = [];
  let succeeded = 0;
  for (let i = 0; i < n; i++) {
    const sql = generate(r);
    const outcomes = await Promise.all(users.map((user) => outcome(user, sql)));
    succeeded += Number(!outcomes[0].startsWith('E'));
    if (new Set(outcomes).size > 1) {
      differences.push([sql, ...outcomes.map((text) => JSON.stringify(text.slice(0, 300)))].join('\n'));
    }
  }
  const shortest = differences.sort((a, b) => a.length - b.length).slice(0, 3);
  assert.ok(differences.length === 0, `${differences.length} of ${n} statements differ:\n${shortest.join('\n\n')}`);
  assert.ok(succeeded > n / 2, `only ${succeeded} of ${n} statements succeeded`);
}

test('the usual queries of a chat read few rows', async () => {
  for (const [sql, most] of [
    ['SELECT * FROM team.posts WHERE id = 2', 1],
    ['SELECT * FROM team.posts WHERE room = 1 ORDER BY id DESC LIMIT 5', 5],
    ['SELECT * FROM team.posts ORDER BY id DESC LIMIT 5', 5],
    ['SELECT p.id, r.name FROM team.rooms r JOIN team.posts p ON p.room = r.id WHERE p.id IN (2, 4)', 4],
    ['SELECT p.id FROM team.posts p JOIN team.rooms r ON p.room = r.id WHERE p.room = 1 ORDER BY 1 DESC LIMIT 5', 10],
    [
      `SELECT k.room, count(*) FROM team.posts p
      JOIN team.marks k ON p.room = k.room AND p.id > k.seen + 380 GROUP BY k.room`,
      20,
    ],
    [
      `SELECT r.name, p.id FROM team.rooms r JOIN team.members m ON m.room = r.id AND m.user_id = current_user,
      LATERAL (SELECT id FROM team.posts WHERE room = r.id ORDER BY id DESC LIMIT 1) p`,
      12,
    ],
    ["SELECT id FROM team.posts WHERE body @@ 'stop1'", 200],
    ["SELECT id FROM team.posts WHERE body LIKE '%top1%'", 200],
  ] as const) {
    const plan = (await servers[1].root().rows(`EXECUTE AS USER 'ann' (EXPLAIN ANALYZE ${sql})`)).join('\n');
    assert.ok(Number(/^Rows read: (\d+)/m.exec(plan)![1]) <= most, `${sql}\n${plan}`);
    assert.doesNotMatch(plan, /shared\s+Access: rows by _seq|(text|GIN) index/, `${sql}\n${plan}`);
  }
});

test('a policy that reads no column permits a search index', async () => {
  const root = servers[0].root();
  await root.all(`CREATE TABLE team.help (id INT PRIMARY KEY, body TEXT);
    INSERT INTO team.help SELECT n, 'page' || n FROM generate_series(1, 2000) n;
    CREATE INDEX ON team.help USING text (body);
    CREATE POLICY see ON team.help USING (EXISTS (SELECT FROM team.members WHERE user_id = current_user))`);
  const sql = "SELECT id FROM team.help WHERE body @@ 'page7'";
  assert.match((await root.rows(`EXECUTE AS USER 'ann' (EXPLAIN ${sql})`)).join('\n'), /text index/);
  assert.deepEqual(await users[0].rows(sql), [['7']]);
  assert.deepEqual(await (await servers[0].createUser('eve')).rows(sql), []);
});

test('hidden rows do not affect generated statements', () => compare(seeded('statements'), scaled(60), chatStatement));

test('hidden rows do not affect scans and joins', () => compare(seeded('hot rows'), scaled(150), probe));

test('hidden rows do not affect scans and joins of archived rows', async () => {
  for (const part of [2, 3]) {
    await Promise.all(servers.map((server) => flushAll(server.root(), ['team.posts'])));
    await addPosts(part);
  }
  await compare(seeded('archived rows'), scaled(100), probe);
});

test('a deterministic scan omits no matching row', async () => {
  const r = seeded('matching rows');
  for (let i = 0; i < scaled(60); i++) {
    const where = condition(r, 'p');
    const order = `${r.pick(['', 'a NULLS FIRST, b,', 'tag DESC,', 'b,'])} id LIMIT ${r.pick(['5', '90', 'ALL'])}`;
    const query = (test: string) => `SELECT id FROM team.posts p WHERE ${test} ORDER BY ${order}`;
    const expected = await users[0].rows(query(`(${where}) IS TRUE`));
    assert.equal(String(await r.pick(users).rows(query(where))), String(expected), query(where));
  }
});

// Each policy shows a user's own rows. The writer thread can test only the first two.
const channelPolicies = {
  plain: 'owner = current_user_id()',
  member: 'owner IN (SELECT name FROM public.people WHERE name = current_user_id())',
  clock: "owner = current_user_id() AND now() > '2020-01-01'",
  interpreted: 'public.owns(owner)',
};
const channelFilters = [undefined, 'body=like.*merger*', 'body=like.*holiday*', 'body=gte.m', 'owner=in.(ann,ben)'];

/** Returns the messages of each of Ann's channels, on a new server on which Ben writes `hidden` between her rows. */
async function channelMessages(hidden: (table: string) => string[]): Promise<Record<string, string[]>> {
  const server = await Server.start({ config: supabaseConfig });
  try {
    const root = server.root();
    const access_token = (await server.createUser('ann')).token;
    const socket = await openSocket(server);
    await root.all(`CREATE SHARED TABLE public.people (name TEXT PRIMARY KEY); INSERT INTO public.people VALUES ('ann');
      CREATE FUNCTION public.owns(name TEXT) RETURNS boolean LANGUAGE plpgsql STABLE AS
        'BEGIN FOR i IN 1..1 LOOP RETURN name = current_user_id(); END LOOP; END'`);

    const result: Record<string, string[]> = {};
    for (const [table, policy] of Object.entries(channelPolicies)) {
      await root.all(`CREATE SHARED TABLE public.${table} (id INT PRIMARY KEY, owner TEXT, body TEXT);
        CREATE POLICY own ON public.${table} USING (${policy})`);
      for (const filter of channelFilters) {
        const config = { postgres_changes: [{ event: '*', schema: 'public', table, filter }] };
        const reply = await socket.find('ref', socket.send('phx_join', { access_token, config }, `${table} ${filter}`));
        assert.equal(reply.status, 'ok', JSON.stringify(reply));
      }

      // Ann's rows precede and follow the hidden ones in each transaction.
      for (const [i, sql] of hidden(`public.${table}`).entries()) {
        await root.all(`BEGIN; INSERT INTO public.${table} VALUES (${-10 - i}, 'ann', 'merger'); ${sql};
          UPDATE public.${table} SET id = id - 10, body = 'holiday' WHERE id = ${-10 - i};
          UPDATE public.${table} SET id = id - 10 WHERE id = ${-19 - i};
          DELETE FROM public.${table} WHERE id = ${-28 - i}; COMMIT`);
      }
      await root.ok(`INSERT INTO public.${table} VALUES (0, 'ann', 'merger holiday, the end')`);
    }

    await eventually(() => {
      const last = socket.messages.filter((m) => m.event === 'phx_error' || m.payload.data?.record?.id === 0);
      assert.equal(last.length, Object.keys(channelPolicies).length * channelFilters.length);
    });
    for (const m of socket.messages) {
      (result[m.topic] ??= []).push(JSON.stringify(m, (key, value) => (key === 'commit_timestamp' ? '' : value)));
    }
    socket.ws.close();
    return result;
  } finally {
    await server.stop();
  }
}

test('hidden rows do not affect the messages of channels', async () => {
  const hidden = (table: string) => [
    `INSERT INTO ${table} SELECT n, 'ben', 'merger' || repeat('x', 100000) FROM generate_series(1, 50) n`,
    `INSERT INTO ${table} SELECT n, 'ben', 'merger' FROM generate_series(100, 30000) n`,
    `UPDATE ${table} SET body = 'merger!' WHERE id BETWEEN 1 AND 2000`,
    `DELETE FROM ${table} WHERE id BETWEEN 1 AND 2000`,
  ];
  const [without, withHidden] = await Promise.all([
    channelMessages((table) => hidden(table).map(() => 'SELECT 1')),
    channelMessages(hidden),
  ]);
  assert.deepEqual(withHidden, without);
  for (const table of Object.keys(channelPolicies)) {
    const types = without[`realtime:${table} undefined`].map((text) => JSON.parse(text).payload.data?.type);
    assert.deepEqual(new Set(types), new Set([undefined, 'INSERT', 'UPDATE', 'DELETE']));
  }
});

test("a user's large writes do not end the channels of others", async (t) => {
  const server = await Server.start({ config: { ...supabaseConfig, 'supabase.user_sql': true } });
  t.after(() => server.stop());
  const [ann, ben] = [await server.createUser('ann'), await server.createUser('ben')];
  await server.root().all(`CREATE SHARED TABLE public.posts (id INT PRIMARY KEY, owner TEXT, body TEXT);
    CREATE POLICY own ON public.posts USING (${channelPolicies.clock});
    CREATE TABLE public.typing (id INT PRIMARY KEY, owner TEXT)
      WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 600, MAX_BUFFER = 5000);
    CREATE POLICY own ON public.typing FOR SELECT USING (${channelPolicies.plain});
    CREATE POLICY add ON public.typing FOR INSERT WITH CHECK (true);
    CREATE POLICY remove ON public.typing FOR DELETE USING (true)`);
  const socket = await openSocket(server);
  t.after(() => socket.ws.close());
  for (const table of ['posts', 'typing']) {
    const config = { postgres_changes: [{ event: '*', schema: 'public', table }] };
    const reply = await socket.find('ref', socket.send('phx_join', { access_token: ann.token, config }, table));
    assert.equal(reply.status, 'ok', JSON.stringify(reply));
  }

  await ben.ok("INSERT INTO public.posts SELECT n, 'ben', repeat('x', 100000) FROM generate_series(1, 360) n");
  await ben.ok("UPDATE public.posts SET body = body || '!' WHERE true"); // The two versions of the rows have 72 MB.
  await ben.ok("INSERT INTO public.typing SELECT n, 'ben' FROM generate_series(1, 3000) n");
  await ben.ok('DELETE FROM public.typing WHERE true');
  await ann.all("INSERT INTO public.posts VALUES (0, 'ann', ''); INSERT INTO public.typing VALUES (0, 'ann')");

  const events = () => socket.messages.filter((m) => m.event === 'phx_error' || m.event === 'postgres_changes');
  await eventually(() => assert.equal(events().length, 2));
  assert.deepEqual(
    events().map((m) => m.payload.data?.record.owner ?? m.topic),
    ['ann', 'ann'],
  );
});
