// Sends random requests to /rest/v1 as a visitor and as two users, and compares each response with equivalent SQL that
// PostgreSQL runs under the same policies. That SQL uses lateral joins, unlike the server's translation.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { type PgClient, Postgres } from '../lib/pg.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { connect, dataOf, failureOf, publishableKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';

const random = seeded('rest');
const config = { ...supabaseConfig, 'supabase.public_access': true };

// No caller can read room 4 or its messages, whose texts contain "canary".
const SCHEMA = `
  CREATE TABLE people (id int PRIMARY KEY, n int, body text, tags int[], doc jsonb);
  CREATE TABLE rooms (id int PRIMARY KEY, n int, body text, tags int[], doc jsonb);
  CREATE TABLE members (room int REFERENCES rooms, person int REFERENCES people, login text, PRIMARY KEY (room, person));
  CREATE TABLE messages (id int PRIMARY KEY, n int CHECK (n < 4), body text, tags int[], doc jsonb,
    room int REFERENCES rooms, sender int REFERENCES people, editor int REFERENCES people);
  CREATE INDEX ON messages (room);
  INSERT INTO people SELECT i, nullif(i % 4, 3), (ARRAY['red cats', 'Red, (dog)', '7', '"\\'])[i % 5],
    ARRAY[i % 2, i % 3], jsonb_build_object('a', i % 3) FROM generate_series(1, 6) i;
  INSERT INTO rooms SELECT id, n, CASE id WHEN 4 THEN 'canary' ELSE body END, tags, doc FROM people;
  INSERT INTO members VALUES (1, 1, 'ada'), (2, 1, 'ada'), (2, 2, 'ben'), (3, 2, 'ben'), (4, 3, 'eve'), (5, 1, 'ada');
  INSERT INTO messages SELECT 6 * r.id + p.id, p.n, CASE r.id WHEN 4 THEN 'canary' ELSE p.body END, p.tags, r.doc,
    r.id, p.id, nullif(p.id / 2, 0) FROM rooms r, people p WHERE r.id < 5;
  ${['people', 'rooms', 'members', 'messages'].map((t) => `ALTER TABLE ${t} ENABLE ROW LEVEL SECURITY;`).join('')}
  CREATE POLICY p ON people FOR SELECT USING (id < 3 OR current_user_id() IN ('ada', 'ben'));
  CREATE POLICY p ON members FOR SELECT USING (login = current_user_id());
  CREATE POLICY p ON rooms FOR SELECT USING (id = 1 OR id IN (SELECT room FROM members));
  CREATE POLICY visitors ON messages FOR SELECT TO anon USING (room = 1 AND n > 0);
  CREATE POLICY users ON messages TO authenticated USING (room IN (SELECT room FROM members))`;

/** For each table: the name in `select`, the embedded table, its join with the parent P, and whether it has one row. */
const EMBEDDED: Record<string, [string, string, string, boolean][]> = {
  messages: [
    ['rooms', 'rooms', 'id = P.room', true],
    ['people!sender', 'people', 'id = P.sender', true],
    ['editor', 'people', 'id = P.editor', true],
  ],
  rooms: [
    ['messages', 'messages', 'room = P.id', false],
    ['people', 'people', 'id IN (SELECT person FROM members WHERE room = P.id)', false],
  ],
  people: [
    ['messages!messages_editor_fkey', 'messages', 'editor = P.id', false],
    ['rooms!members', 'rooms', 'id IN (SELECT room FROM members WHERE person = P.id)', false],
  ],
};

/** Returns the name and the value of a parameter, and its SQL. In a group, they are joined, and strings are quoted. */
function condition(depth = 0): [string, string, string] {
  const not = random.chance(0.3) ? 'not.' : '';
  const negate = (sql: string) => `${not && 'NOT '}(${sql})`;
  if (depth < 2 && random.chance(0.25)) {
    const word = random.pick(['and', 'or']);
    const parts = [condition(depth + 1), condition(depth + 1)];
    const list = parts.map(([name, value]) => name + (value[0] === '(' ? '' : '.') + value);
    return [not + word, `(${list})`, negate(parts.map((part) => part[2]).join(` ${word} `))];
  }

  const n = random.int(4);
  const text = random.pick(['red cats', 'Red, (dog)', '"\\', '', 'null']);
  const [op, sign] = random.pick(Object.entries({ eq: '=', neq: '<>', gt: '>', gte: '>=', lt: '<', lte: '<=' }));
  const [setOp, setSign] = random.pick(Object.entries({ cs: '@>', cd: '<@', ov: '&&' }));
  const [search, parser] = random.pick(
    Object.entries({ fts: '', plfts: 'plain', phfts: 'phrase', wfts: 'websearch_' }),
  );
  const like = random.pick(['like', 'ilike']);
  const [name, value, sql] = random.pick([
    ['n', `${op}.${n}`, `n ${sign} ${n}`],
    ['id', `${op}.${n * 7}`, `id ${sign} ${n * 7}`],
    ['n', 'is.null', 'n IS NULL'],
    ['n', 'in.()', 'false'],
    ['id', `in.(${n},2,14,27)`, `id IN (${n}, 2, 14, 27)`],
    ['body', `in.(7,${JSON.stringify(text)})`, `body IN ('7', '${text}')`],
    ['body', `eq.${depth > 0 ? JSON.stringify(text) : text}`, `body = '${text}'`],
    ['body', `${like}.red*`, `body ${like} 'red%'`],
    ['body', `${search}(english).cat`, `to_tsvector('english', body) @@ ${parser}to_tsquery('english', 'cat')`],
    ['tags', `${setOp}.{1,${n}}`, `tags ${setSign} '{1,${n}}'`],
    ['doc->>a', `${op}.${n}`, `doc ->> 'a' ${sign} '${n}'`],
    ['doc->a', `eq.${n}`, `doc -> 'a' = '${n}'`],
    ['doc', `cs.{"a":${n}}`, `doc @> '{"a":${n}}'`],
  ]);
  return [name, not + value, negate(sql)];
}

function filters(n: number, prefix: string, params: URLSearchParams): string {
  const conditions = Array.from({ length: n }, () => condition());
  for (const [name, value] of conditions) {
    params.append(prefix + name, value);
  }
  return conditions.map((c) => ` AND ${c[2]}`).join('');
}

function page(prefix: string, params: URLSearchParams): string {
  if (random.chance(0.6)) {
    return '';
  }
  const [limit, offset] = [random.int(5), prefix ? random.int(2) : 0];
  params.set(`${prefix}limit`, `${limit}`);
  params.set(`${prefix}offset`, `${offset}`);
  return ` LIMIT ${limit} OFFSET ${offset}`;
}

/** Returns a value of `select`, and the query of `source` with the same result. Adds the other parameters. */
function query(
  table: string,
  source: string,
  where: string,
  prefix: string,
  params: URLSearchParams,
): [string, string] {
  const alias = `t${prefix.length}`;
  const items = [
    random.pick([
      ['*', `${alias}.*`],
      ['id,body', 'id, body'],
      ['x:n::text,doc->a', "n::text AS x, doc -> 'a' AS a"],
    ]),
  ];
  let joins = '';
  for (const key of ['e', 'f'].filter(() => prefix.length < 5 && random.chance(0.35))) {
    const [name, child, join, isOne] = random.pick(EMBEDDED[table]);
    const path = `${prefix}${key}.`;
    const rows = join.replace('P', alias) + filters(random.int(2), path, params);
    const isCount = random.chance(0.15);
    const [select, sql] = isCount
      ? ['count', `SELECT count(*) FROM ${child} WHERE ${rows}`]
      : query(child, child, rows, path, params);
    const tests = source === table ? ['is.null', 'not.is.null'] : []; // A write's filters name only its columns.
    const mode = isCount ? '' : random.pick(['', '', '', '!inner', ...tests]);
    joins += ` LEFT JOIN LATERAL (SELECT ${isOne ? 'to_json' : 'json_agg'}(q) AS j
      FROM (${sql}${page(path, params)}) q) ${key} ON true`;
    where += mode && ` AND ${key}.j IS ${mode === 'is.null' ? '' : 'NOT '}NULL`;
    if (mode.endsWith('null')) {
      params.append(prefix + key, mode);
    }
    items.push([
      `${key}:${name}${mode === '!inner' ? mode : ''}(${select})`,
      `${isOne ? `${key}.j` : `coalesce(${key}.j, '[]')`} AS ${key}`,
    ]);
  }
  const order = random.pick(['id', 'id.desc', 'n.desc,id', 'n.nullsfirst,id', 'n.desc.nullslast,id.asc']);
  params.set(`${prefix}order`, order);
  const orderBy = order.replaceAll('.', ' ').replace('nulls', 'nulls ');
  return [
    items.map((item) => item[0]).join(),
    `SELECT ${items.map((item) => item[1])} FROM ${source} ${alias}${joins} WHERE ${where} ORDER BY ${orderBy}`,
  ];
}

/** Returns a random request, and SQL that returns its rows and its count. */
function request() {
  const params = new URLSearchParams();
  const method = random.pick(['GET', 'GET', 'GET', 'GET', 'POST', 'POST', 'PATCH', 'DELETE']);
  const table = method === 'GET' ? random.pick(Object.keys(EMBEDDED)) : 'messages';
  const [id, n, room] = [random.range(7, 36), random.int(5), random.range(1, 4)];
  let write = '';
  let body: object | undefined;
  if (method === 'POST') {
    body = { id, n: n % 4, room, sender: n + 1, body: 'red cats' };
    write = `INSERT INTO messages (id, n, room, sender, body) VALUES (${id}, ${n % 4}, ${room}, ${n + 1}, 'red cats')
      ON CONFLICT (id) DO UPDATE SET n = ${n % 4}, room = ${room}, sender = ${n + 1}, body = 'red cats'`;
  } else if (method === 'PATCH') {
    body = { n, tags: [n] };
    write = `UPDATE messages SET n = ${n}, tags = '{${n}}' WHERE true ${filters(2, '', params)}`;
  } else if (method === 'DELETE') {
    params.set('id', `eq.${id}`);
    write = `DELETE FROM messages WHERE id = ${id} ${filters(1, '', params)}`;
  }

  const where = write ? 'true' : `true${filters(random.int(3), '', params)}`;
  const [select, rows] = query(table, write ? 'written' : table, where, '', params);
  params.set('select', select);
  const sql = `${write && `WITH written AS (${write} RETURNING *)`}
    SELECT coalesce(json_agg(q), '[]'), (SELECT count(*) FROM (${rows}) q) FROM (${rows}${write ? '' : page('', params)}) q`;
  return { method, path: `${table}?${params}`, body, sql };
}

let postgres: Postgres;
let pg: PgClient;
before(async () => {
  postgres = await Postgres.start(['jit=off']);
  pg = await postgres.connect();
  await pg.ok(`CREATE ROLE anon; CREATE ROLE authenticated;
    CREATE FUNCTION current_user_id() RETURNS text LANGUAGE sql AS $$SELECT nullif(current_setting('app.uid'), '')$$`);
});
after(async () => {
  pg.close();
  await postgres.stop();
});

async function compare(server: Server, rounds: number): Promise<void> {
  await pg.ok(`DROP TABLE IF EXISTS people, rooms, members, messages CASCADE; ${SCHEMA};
    GRANT ALL ON ALL TABLES IN SCHEMA public TO anon, authenticated`);
  await server.root().all(SCHEMA);
  const callers = [{ user: '', token: publishableKey }, await server.createUser('ada'), await server.createUser('ben')];

  for (let i = 0; i < rounds; i++) {
    const { user, token } = random.pick(callers);
    const { method, path, body, sql } = request();
    const response = await fetch(`${server.url}/rest/v1/${path}`, {
      method,
      body: JSON.stringify(body),
      headers: {
        apikey: publishableKey,
        authorization: `Bearer ${token}`,
        'content-type': 'application/json',
        prefer: 'count=exact, return=representation, resolution=merge-duplicates',
      },
    });
    const text = await response.text();
    const { error, rows } = await pg.query(
      `SET LOCAL ROLE ${user ? 'authenticated' : 'anon'}; SET LOCAL app.uid = '${user}'; ${sql}`,
    );

    const context = `${user} ${method} ${decodeURIComponent(path)} ${JSON.stringify(body)}: ${text} ${error?.message}`;
    const count = response.headers.get('content-range')?.split('/')[1];
    assert.deepEqual(
      { context, result: response.ok ? [JSON.parse(text), count] : JSON.parse(text).code },
      { context, result: error?.code ?? [JSON.parse(rows[0][0]!), rows[0][1]] },
    );
    assert.doesNotMatch(text, /canary/, context);
  }
}

/** Writes a USER table through the node, with a long body, a function and a rollback. */
async function usePartition(node: Server): Promise<void> {
  await node.root().all(`DROP TABLE IF EXISTS notes; CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE OR REPLACE FUNCTION trim_notes() RETURNS void LANGUAGE sql AS 'DELETE FROM notes WHERE id > 1'`);
  const ada = connect(node, publishableKey, (await node.login('ada')).token);
  await dataOf(ada.from('notes').insert([0, 1, 2].map((id) => ({ id, body: 'x'.repeat(50_000) }))));
  await dataOf(
    ada
      .from('messages')
      .update({ body: 'x'.repeat(100_000) })
      .eq('id', 7),
  );
  await dataOf(ada.rpc('trim_notes'));
  assert.deepEqual(await failureOf(ada.from('notes').delete().gte('id', 0).single()), [406, 'PGRST116']);
  for (const head of [false, true]) {
    assert.equal((await ada.from('notes').select('*', { count: 'exact', head })).count, 2);
  }
}

test('random requests have the results of PostgreSQL', async () => {
  const server = await Server.start({ config });
  await compare(server, scaled(500));
  await server.stop();
});

test('a follower serves them', { list: 'test-long' }, async () => {
  const nodes = await startCluster({ config });
  const leader = await findLeader(nodes);
  const follower = nodes.find((node) => node !== leader)!;
  await compare(follower, 150);
  await usePartition(follower);
  await Promise.all(nodes.map((node) => node.stop()));
});

test('each of two groups serves them', { list: 'test-long' }, async () => {
  const cluster = await startGroups([1, 1], config);
  const [[first], [second]] = cluster.groups;
  await compare(second, 150);
  const shard = await shardOf(first.root(), 'ada');
  await eventually(() => first.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`));
  await usePartition(first);
  await usePartition(second);
  await stopGroups(cluster);
});
