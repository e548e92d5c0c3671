// Tests which live queries users share under policies, and that each still receives exactly the rows of its own SELECT.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { MESSAGES } from '../../../examples/team-chat/web/src/queries.js';
import type { Client } from '../lib/http.js';
import { scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';

const NAMES = ['amy', 'ben', 'cat'];
let server: Server;
let root: Client;
let users: Client[];
before(async () => {
  server = await Server.start({
    config: {
      'live.reevaluate_min_interval_ms': 1,
      'rate_limit.max_subscriptions_per_user': 0,
      'rate_limit.max_queries_per_sec': 0,
      'server.workers': 4,
    },
  });
  root = server.root();
  users = await Promise.all(NAMES.map((name) => server.createUser(name)));
});
after(() => server.stop());

const MEMBER = 'room IN (SELECT room FROM s.members WHERE user_id = CURRENT_USER())';
const OWN = 'sender = CURRENT_USER()';

/** Everyone is in room 1. Each user is also in a room that the others cannot see, and only Amy sees the room NULL. */
async function createChat(): Promise<void> {
  await root.ok('DROP NAMESPACE IF EXISTS s CASCADE');
  await root.all(`CREATE NAMESPACE s;
    CREATE TABLE s.members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
    CREATE TABLE s.messages (id INT PRIMARY KEY, room INT, sender TEXT, other INT);
    CREATE TABLE s.notes (id INT PRIMARY KEY, room BIGINT, sender TEXT, other INT);
    CREATE INDEX ON s.messages (room, id); CREATE INDEX ON s.notes (room, other);
    CREATE POLICY see ON s.members FOR SELECT USING (user_id = CURRENT_USER());
    CREATE POLICY see ON s.messages FOR SELECT USING (${MEMBER} OR (room IS NULL AND CURRENT_USER() = 'amy'));
    CREATE POLICY see ON s.notes FOR SELECT USING (${MEMBER} OR (room IS NULL AND CURRENT_USER() = 'amy'));
    INSERT INTO s.members VALUES ('amy', 1), ('ben', 1), ('cat', 1), ('amy', 0), ('ben', 2), ('cat', 3);
    INSERT INTO s.messages SELECT i, nullif(i % 5, 4), (ARRAY['amy', 'ben', 'cat'])[i % 3 + 1], nullif(i % 7, 6)
      FROM generate_series(0, 39) i;
    INSERT INTO s.notes SELECT * FROM s.messages`);
}

const watch = (queries: string[]) => Promise.all(users.map((user) => Watcher.open(user, queries)));
const checkAll = (watchers: Watcher[], since: string) => Promise.all(watchers.map((w) => w.check(since)));
const closeAll = (watchers: Watcher[]) => Promise.all(watchers.map(({ socket }) => socket.close()));

/** Returns the unshared_reason of each query of each watcher. */
async function reasonsOf(watchers: Watcher[]): Promise<(string | null)[][]> {
  const rows = await root.rows('SELECT subscription_id, unshared_reason, shared FROM system.live');
  for (const [, reason, shared] of rows) assert.equal(shared, reason === null);
  const reasons = new Map(rows.map(([id, reason]) => [id, reason as string | null]));
  return watchers.map(({ copies }) => copies.map(({ id }) => reasons.get(id)!));
}

/** Subscribes as all users, and asserts the rows and the first obstacle of each query. */
async function expectReasons(expected: Record<string, string | null>): Promise<void> {
  const queries = Object.keys(expected);
  const watchers = await watch(queries);
  await checkAll(watchers, 'subscribing');
  for (const reasons of await reasonsOf(watchers)) {
    assert.deepEqual(Object.fromEntries(queries.map((sql, i) => [sql, reasons[i]])), expected);
  }
  await closeAll(watchers);
}

const unfixed = (table: string, column = 'room', policy = 'see') =>
  `does not fix column "${column}" of table s.${table}, which policy "${policy}" reads`;

test('a column that equals a fixed column is fixed, but an outer join fixes only its right side', async () => {
  await createChat();
  const pairs = (from: string, where = 'm.room = 1') => `SELECT m.id, n.id AS note FROM ${from} WHERE ${where}`;
  const count = (room: string) => `(SELECT count(*) FROM s.notes WHERE room = ${room})`;
  const newest = (where: string) => `(SELECT * FROM s.messages WHERE ${where} ORDER BY id DESC LIMIT 3)`;
  await expectReasons({
    [pairs('s.messages m LEFT JOIN s.notes n ON n.room = m.room')]: null,
    [pairs('s.notes n RIGHT JOIN s.messages m ON m.room = n.room')]: null,
    [pairs(
      's.messages m LEFT JOIN s.notes k ON k.room = m.room AND k.id = m.other LEFT JOIN s.notes n ON n.room = k.room',
    )]: null,
    [pairs(`${newest('room = 1')} m LEFT JOIN s.notes n ON n.room = m.room`, 'TRUE ORDER BY m.id')]: null,
    [`SELECT id, ${count('m.room')} AS n FROM s.messages m WHERE room = 1`]: null,
    [`SELECT id, (SELECT ${count('m.room')}) AS n FROM s.messages m WHERE room = 1`]: null,
    [pairs('s.messages m LEFT JOIN s.notes n ON n.room = m.room AND m.room = 1', 'TRUE')]: unfixed('messages'),
    [pairs('s.messages m LEFT JOIN s.notes n ON n.room = 1 AND n.room = m.room', 'TRUE')]: unfixed('messages'),
    [pairs('s.notes n LEFT JOIN s.messages m ON m.room = 1 AND n.room = m.room', 'TRUE')]: unfixed('notes'),
    [pairs(`${newest('room = 1')} m FULL JOIN s.notes n ON n.room = m.room`, 'TRUE')]: unfixed('notes'),
    [pairs('s.messages m LEFT JOIN s.notes n ON n.room = m.other')]: unfixed('notes'),
    [pairs('s.messages m LEFT JOIN s.notes n ON n.room = m.room OR n.id = m.id + 1')]: unfixed('notes'),
    [pairs('s.messages m LEFT JOIN s.notes n ON n.room / 2 = m.room')]: unfixed('notes'),
    [pairs('s.messages m LEFT JOIN s.notes n ON n.room = m.room + m.other')]: unfixed('notes'),
    [pairs(`s.messages m LEFT JOIN s.notes k ON k.room = m.room AND k.id = m.other
      LEFT JOIN s.notes n ON n.room IS NOT DISTINCT FROM k.room`)]: unfixed('notes'),
    [pairs(`(${newest('room = 1')} UNION ALL SELECT 0, 2, '', 0) m LEFT JOIN s.notes n ON n.room = m.room`, 'TRUE')]:
      unfixed('notes'),
    // The planner copies the subquery into both operands, where its argument differs.
    [`SELECT id FROM (SELECT id, room FROM s.messages WHERE room = 1 UNION ALL
      SELECT id, other FROM s.messages WHERE room = 1) m WHERE ${count('m.room')} > 0`]: unfixed('notes'),
  });
});

test('an inexact comparison fixes no column', async () => {
  await createChat();
  // The values of each pair are equal, but the policy can distinguish them.
  const cases = [
    ['DECIMAL', 'INT', '1', '1.00'],
    ['DECIMAL', 'DECIMAL', '1', '1.00'],
    ['DOUBLE PRECISION', 'DOUBLE PRECISION', '0', '-0'],
    ['BIGINT', 'DOUBLE PRECISION', '9007199254740992', '9007199254740993'],
    ['BPCHAR', 'BPCHAR', 'a', 'a '],
    ['TEXT', 'TEXT', 'ab', 'abc', 'n.k::varchar(2)'],
    ['TEXT', 'TEXT', 'a', 'A', 'lower(n.k)'],
    ['TIMESTAMP', 'DATE', '2020-01-01 00:00', '2020-01-01 12:00', 'n.k::date'],
  ];
  const expected: Record<string, string> = {};
  for (const [i, [type, keyType, visible, hidden, key = 'n.k']] of cases.entries()) {
    await root.all(`CREATE TABLE s.a${i} (id INT PRIMARY KEY, k ${keyType});
      CREATE TABLE s.b${i} (id INT PRIMARY KEY, k ${type});
      INSERT INTO s.a${i} VALUES (1, '${visible}'); INSERT INTO s.b${i} VALUES (1, '${visible}'), (2, '${hidden}');
      CREATE POLICY see ON s.a${i} USING (TRUE);
      CREATE POLICY see ON s.b${i} USING (concat(k, '.') = concat('${visible}'::${type}, '.') OR CURRENT_USER() = 'amy')`);
    const sql = `SELECT n.id FROM s.a${i} m LEFT JOIN s.b${i} n ON ${key} = m.k WHERE m.k = '${visible}'`;
    expected[sql] = unfixed(`b${i}`, 'k');
  }
  await expectReasons(expected);
});

test('one permissive policy suffices if every restrictive one admits the fixed rows too', async () => {
  await createChat();
  const room = (n: number) => `SELECT id FROM s.notes WHERE room = ${n} ORDER BY id LIMIT 20`;
  await root.ok(`CREATE POLICY own ON s.notes USING (${OWN})`);
  const watchers = await watch([room(1), room(2)]);
  await checkAll(watchers, 'subscribing');
  const left = 'is excluded from the shared result';
  assert.deepEqual(await reasonsOf(watchers), [
    [null, left],
    [null, null],
    [null, left],
  ]);

  await root.all(`BEGIN; DELETE FROM s.members WHERE user_id = 'cat';
    INSERT INTO s.notes VALUES (77077, 1, 'amy', 0), (78, 1, 'cat', 0); COMMIT`);
  await checkAll(watchers, 'a removal');
  assert.doesNotMatch(JSON.stringify(watchers[2].socket.messages), /"id":"?77077\b/);
  await root.ok('DROP POLICY see ON s.notes');
  await checkAll(watchers, 'dropping the policy that admitted them');
  await closeAll(watchers);

  await expectReasons({ [room(1)]: unfixed('notes', 'sender', 'own') });
  await root.all(`CREATE POLICY see ON s.notes USING (${MEMBER} OR room = 1);
    CREATE POLICY mine ON s.notes AS RESTRICTIVE USING (other > 2 OR CURRENT_USER() = 'amy')`);
  await expectReasons({
    [room(1)]: unfixed('notes', 'other', 'mine'),
    [room(1).replace('ORDER', 'AND other = 4 ORDER')]: null,
  });
  const restricted = await watch([room(1).replace('ORDER', 'AND other = 1 ORDER')]);
  await checkAll(restricted, 'subscribing');
  assert.deepEqual(await reasonsOf(restricted), [[null], [left], [left]]);
  await closeAll(restricted);
});

test('system.live names the other obstacles to sharing', async () => {
  await createChat();
  await root.all(`CREATE USER TABLE s.marks (room INT PRIMARY KEY); ALTER TABLE s.messages ADD file FILE`);
  const newest = (output: string) => `SELECT id, ${output} AS x FROM s.messages WHERE room = 1 ORDER BY id LIMIT 3`;
  await expectReasons({
    [newest('FILE_URL(file, 60)')]: 'calls FILE_URL',
    [newest('CURRENT_USER()')]: 'calls a function that depends on the user',
    [newest('(SELECT max(room) FROM s.marks)')]: 'reads table s.marks, whose rows belong to the user',
    [newest("now() > '2000-01-01'")]: 'reads the clock',
    'SELECT id, _seq FROM s.messages WHERE room = 1': 'is a filter that depends on the user',
  });
});

test('the viewers of a room share the message list of the template team-chat', async () => {
  await root.all(
    readFileSync(new URL('../../../examples/team-chat/migrations/0001_start.sql', import.meta.url), 'utf8'),
  );
  for (const [i, user] of users.entries()) await user.ok('INSERT INTO team.people (name) VALUES ($1)', [NAMES[i]]);
  const [[room]] = await users[0].rows("SELECT team.create_room('all')");
  const [[code]] = await users[0].rows('SELECT invitation FROM team.rooms');
  for (const user of users) await user.ok('SELECT team.join_room($1)', [code]);

  const watchers = await watch([MESSAGES.replace('$1', String(room)).replace('$2', '50')]);
  const [[id]] = await users[0].rows(`INSERT INTO team.messages (room, body) VALUES (${room}, 'hi') RETURNING id`);
  await users[1].all(`INSERT INTO team.messages (room, body, reply_to) VALUES (${room}, 'hello', ${id});
    INSERT INTO team.reactions (room, message, emoji) VALUES (${room}, ${id}, '👍')`);
  await checkAll(watchers, 'a reply and a reaction');
  assert.deepEqual(await reasonsOf(watchers), [[null], [null], [null]]);
  const status = await root.rows("SELECT DISTINCT maintenance FROM system.live WHERE namespace_id = 'team'");
  assert.deepEqual(status, [['rows']]);
  await closeAll(watchers);
});

// ---- random queries and policies ----

/** Returns a query for each way to reach a second table. The key names the way if only an equality fixes its room. */
function randomQueries(r: Random): [kind: string | null, sql: string][] {
  const table = () => r.pick(['s.notes', 's.notes', 's.messages']);
  const forms: Record<string, (where: string, link: string) => string> = {
    'left join': (where, link) =>
      `SELECT m.id, n.id AS x FROM s.messages m LEFT JOIN ${table()} n ON ${link} WHERE ${where}`,
    chain: (where, link) =>
      `SELECT m.id, n.id AS x FROM s.messages k LEFT JOIN s.notes m ON m.room = k.room AND m.id = k.id + ${r.pick([0, 5])}
        LEFT JOIN ${table()} n ON ${link} WHERE ${where.replaceAll('m.', 'k.')}`,
    subquery: (where, link) =>
      `SELECT m.id, (SELECT ${r.pick(['count(*)', 'max(n.id)', 'sum(n.other)'])} FROM ${table()} n WHERE ${link}) AS x
        FROM s.messages m WHERE ${where} ORDER BY m.id DESC LIMIT ${2 + r.int(6)}`,
    exists: (where, link) =>
      `SELECT m.id FROM s.messages m WHERE ${where} AND ${r.pick(['', 'NOT'])} EXISTS
        (SELECT FROM ${table()} n WHERE ${link} AND n.id > m.id)`,
    lateral: (where, link) =>
      `SELECT m.id, x.id AS x FROM s.messages m LEFT JOIN LATERAL
        (SELECT n.id FROM ${table()} n WHERE ${link} ORDER BY n.id DESC LIMIT 2) x ON TRUE WHERE ${where}`,
    'derived table': (where, link) =>
      `SELECT m.id, n.id AS x FROM (SELECT * FROM s.messages m WHERE ${where} ORDER BY id DESC LIMIT 4) m
        LEFT JOIN ${table()} n ON ${link} ORDER BY m.id`,
  };
  const rest = () => r.pick(['', ' AND n.other = m.other', ' AND n.sender <> m.sender']);
  return Object.entries(forms).flatMap(([kind, form]): [string | null, string][] => {
    const where = r.pick([
      'm.room = 1',
      'm.room = 1',
      `m.room = ${r.int(4)}`,
      'm.room IS NULL',
      'm.room IN (1, 2)',
      'TRUE',
    ]);
    const link = r.pick([
      'n.room = m.room',
      'n.room = m.other',
      'n.other = m.room',
      'n.room >= m.room',
      'n.room IS NOT DISTINCT FROM m.room',
      'n.room = coalesce(m.other, m.room)',
      '(n.room = m.room OR n.id = m.other)',
      "n.room = m.room AND n.sender = 'ben'",
      'n.room = m.room AND m.room = 1',
      'n.room = 1 AND n.room = m.room',
    ]);
    return [
      [kind, form('m.room = 1', r.pick(['n.room = m.room', 'm.room = n.room']) + rest())],
      [null, form(where, link + rest())],
    ];
  });
}

test('a new viewer never joins the result of an outsider that was bound again after a migration', async () => {
  await createChat();
  // A viewer finds only the results in one bucket of a hash table, and an outsider's bucket depends on the name.
  const queries = ['SELECT id FROM s.messages WHERE room = 1 ORDER BY id LIMIT 5'];
  for (let round = 0; round < 24; round++) {
    const watchers = [await Watcher.open(await server.createUser(`outsider${round}`), queries)];
    await root.ok(`ALTER TABLE s.messages ADD COLUMN added${round} INT`);
    await checkAll(watchers, 'the migration');
    watchers.push(await Watcher.open(users[0], queries));
    await checkAll(watchers, 'a member has subscribed');
    await closeAll(watchers);
  }
});

/** Returns statements that replace the policies of a table. `reads` is added to them as a permissive policy. */
function randomPolicies(r: Random, table: string, reads?: string): string {
  const policies = {
    see: r.pick([MEMBER, `${MEMBER} OR room IS NULL`, `room <> 3 AND ${MEMBER}`]),
    own: reads ?? r.pick(['', OWN, `${OWN} AND ${MEMBER}`, "other = 2 AND CURRENT_USER() = 'ben'", 'other > 3']),
    bar: r.pick([
      '',
      '',
      '',
      "room <> 1 OR CURRENT_USER() <> 'cat'",
      MEMBER,
      ...(reads ? [] : [`other < 4 OR ${OWN}`]),
    ]),
  };
  if (!reads && r.chance(0.15)) policies.see = '';
  return Object.entries(policies)
    .flatMap(([name, using]) => [
      `DROP POLICY IF EXISTS ${name} ON ${table}`,
      ...(using
        ? [`CREATE POLICY ${name} ON ${table} ${name === 'bar' ? 'AS RESTRICTIVE' : ''} USING (${using})`]
        : []),
    ])
    .join(';\n');
}

function randomWrite(r: Random): string {
  const [table, name] = [r.pick(['s.messages', 's.notes']), `'${r.pick(NAMES)}'`];
  const [room, other] = [r.pick([1, 1, r.int(4), 'NULL']), r.pick([r.int(6), r.int(6), 'NULL'])];
  if (r.chance(0.1)) {
    return r.pick([
      `DELETE FROM s.members WHERE user_id = ${name} AND room = ${r.int(4)}`,
      `INSERT INTO s.members VALUES (${name}, ${r.int(4)}) ON CONFLICT DO NOTHING`,
    ]);
  }
  return r.pick([
    `INSERT INTO ${table} VALUES (${r.int(60)}, ${room}, ${name}, ${other}) ON CONFLICT DO NOTHING`,
    `UPDATE ${table} SET ${r.pick([`room = ${room}`, `sender = ${name}`, `other = ${other}`])} WHERE id = ${r.int(60)}`,
    `DELETE FROM ${table} WHERE id = ${r.int(60)}`,
  ]);
}

test('each user receives the rows of its own SELECT under random queries, policies and memberships', async (t) => {
  const r = seeded('shared results');
  const reached = new Map<string, number>();
  const count = (event: string) => reached.set(event, (reached.get(event) ?? 0) + 1);
  let kinds: string[] = [];
  for (let world = 0; world < scaled(1) * 6; world++) {
    await createChat();
    const hasOwn = world % 2 === 0; // the queries do not fix `sender`, so only the other permissive policy can admit
    for (const table of ['s.messages', 's.notes']) await root.all(randomPolicies(r, table, hasOwn ? OWN : undefined));
    const queries = randomQueries(r);
    kinds = queries.flatMap(([kind]) => kind ?? []);
    const watchers = await watch(queries.map(([, sql]) => sql));

    let previous: number[] = [];
    for (let round = 0; round < 12; round++) {
      // The last rounds end the sharing. Each round of writes is one commit, so the check sees every delivered state.
      const writes = Array.from({ length: 6 }, () => randomWrite(r));
      if (round === 7) writes.push(`DELETE FROM s.members WHERE user_id = '${r.pick(NAMES)}' AND room = 1`);
      const changesPolicies = round > 7 && round % 2 === 1;
      const script = changesPolicies
        ? randomPolicies(r, r.pick(['s.messages', 's.notes']))
        : `BEGIN; ${writes.join(';\n')}; COMMIT`;
      if (round > 0) await root.all(script);
      await checkAll(watchers, script);
      if (changesPolicies) {
        const newcomers = await watch(queries.map(([, sql]) => sql));
        await checkAll([...watchers, ...newcomers], `${script}, and new subscriptions`);
        await closeAll(newcomers);
      }

      const reasons = await reasonsOf(watchers);
      const sharers = queries.map((_, i) => reasons.filter((list) => list[i] === null).length);
      for (const [i, [kind]] of queries.entries()) {
        if (kind && sharers[i] > 1) count(kind);
        if (kind && sharers[i] > 1 && hasOwn && round < 9) count('one of several permissive policies');
        if (kind && sharers[i] < previous[i]) count(changesPolicies ? 'ended by a policy' : 'ended by a removal');
        if (reasons[0][i]?.startsWith('does not fix')) count('an unfixed column');
      }
      previous = sharers;
    }
    await closeAll(watchers);
  }
  t.diagnostic(JSON.stringify(Object.fromEntries(reached)));
  const events = ['one of several permissive policies', 'ended by a policy', 'ended by a removal', 'an unfixed column'];
  assert.deepEqual(
    [...kinds, ...events].filter((event) => !reached.has(event)),
    [],
    'the generator has not reached these cases',
  );
});
