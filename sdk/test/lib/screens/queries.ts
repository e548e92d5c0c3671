// Generates the live queries of screens.test.ts over the schema of world.ts.
import type { Random } from '../../../../tests/it/lib/random.js';

export interface Query {
  sql: string;
  /** Returns the sort keys of each row of `sql`, in the same order. Absent if that order is total. */
  ties?: string;
  /** True if the query selects columns of `app.messages` with their key, and sorts them by columns. */
  isWritable?: boolean;
}

interface Table {
  name: string;
  /** The columns that determine the order of all rows, or of all distinguishable rows if there is no primary key. */
  key: string[];
  columns: string[];
  expressions: string[];
  conditions: string[];
}

const messages: Table = {
  name: 'app.messages',
  key: ['id'],
  columns: ['id', 'room', 'author', 'body', 'score', 'pinned', 'level', 'tags', 'at'],
  expressions: ['lower(body)', 'length(body)', 'coalesce(score, room)', 'room % 2', "score * INTERVAL '1 hour'"],
  conditions: ['room = 1', 'room IN (2, 3)', 'pinned', 'score > 2', 'body IS NOT NULL', "author = 'ann'"],
};
const tables: Table[] = [
  messages,
  messages,
  {
    name: 'app.rooms',
    key: ['id'],
    columns: ['id', 'title', 'created_at', 'last_at'],
    expressions: ['coalesce(last_at, created_at)', 'upper(title)', 'last_at IS NULL'],
    conditions: ['id > 1', 'last_at IS NULL'],
  },
  {
    name: 'app.reactions',
    key: ['room', 'emoji'],
    columns: ['room', 'emoji', 'n'],
    expressions: ['n - room', 'emoji || n'],
    conditions: ['n > 1', 'room = 2'],
  },
  {
    name: 'app.notes',
    key: ['room', 'body'],
    columns: ['room', 'body'],
    expressions: ['-room'],
    conditions: ['room < 3'],
  },
  // Equal keys of this table can have different texts, such as 1.0 and 1.00.
  { name: 'app.prices', key: ['amount'], columns: ['amount', 'n'], expressions: ['n % 3'], conditions: ['n < 4'] },
];

/** Names that the server uses for its own columns and fields. */
const RESERVED = ['_seq', '_prev_seq', '_deleted', '_position', '_order_1', '_row_seq', 'id_2'];

const sample = <T>(random: Random, items: readonly T[], max: number): T[] => [
  ...new Set(Array.from({ length: random.range(1, max) }, () => random.pick(items))),
];
const direction = (random: Random) => random.pick(['', '', ' DESC', ' DESC', ' NULLS FIRST', ' DESC NULLS LAST']);
const limit = (random: Random) => ` LIMIT ${random.range(1, 12)}${random.chance(0.2) ? ' OFFSET 2' : ''}`;

/** Returns a select list whose names are new, swapped, repeated or reserved. */
function selectList(random: Random, values: string[], table: Table): string {
  const aliases = [
    () => '',
    () => '',
    () => '"newName"',
    () => random.pick(table.columns),
    () => random.pick(RESERVED),
  ];
  return values
    .map((value, i) => {
      const alias = random.chance(0.4) ? '' : random.pick(aliases)();
      return alias === '' ? value : `${value} AS ${alias.replace('newName', `newName${i}`)}`;
    })
    .join(', ');
}

/** Completes a query with sort keys. With `unique` keys after them, the order is total and may have a limit. */
function sorted(random: Random, list: string, from: string, keys: string[], unique: string[]): Query {
  const isTotal = random.chance(0.6);
  const all = isTotal ? [...keys, ...unique] : keys;
  const order = all.length > 0 ? ` ORDER BY ${all.map((key) => key + direction(random)).join(', ')}` : '';
  const sql = `SELECT ${list} ${from}${order}`;
  if (isTotal) {
    return { sql: sql + (random.chance(0.4) ? limit(random) : '') };
  }
  const comparable = keys.map((key) => `dense_rank() OVER (ORDER BY ${key})`);
  return { sql, ties: `SELECT ${[...comparable, 0].join(', ')} ${from}${order}` };
}

function oneTable(random: Random): Query {
  const table = random.pick(tables);
  const qualify = (column: string) => `t.${column}`;
  const columns = table.columns.map(qualify);
  const expressions = table.expressions.map((text) =>
    text.replace(new RegExp(`\\b(${table.columns.join('|')})\\b`, 'g'), 't.$1'),
  );
  const values = sample(random, random.chance(0.2) ? [...columns, ...expressions] : columns, 4);
  const list = random.chance(0.15) ? '*' : selectList(random, values, table);
  const where = random.chance(0.5) ? ` WHERE ${sample(random, table.conditions, 2).join(' AND ')}` : '';
  const keys = random.chance(0.15) ? [] : sample(random, random.chance(0.4) ? expressions : columns, 2);
  return sorted(random, list, `FROM ${table.name} t${where}`, keys, table.key.map(qualify));
}

/** Returns a list of messages in which the position of a pending row can be predicted. */
function writable(random: Random): Query {
  const list = random.pick(['*', 'id, body', 'id, body AS text, room AS score', 'body, pinned, id']);
  const keys = sample(random, ['m.pinned', 'm.body', 'm.room'], 2).slice(random.int(2));
  const order = [...keys, random.pick(['m.id', 'm.at', 'm._seq']), 'm.id'].map((key) => key + direction(random));
  const where = random.pick(['', '', ' WHERE room > 0']);
  return { sql: `SELECT ${list} FROM app.messages m${where} ORDER BY ${order.join(', ')}`, isWritable: true };
}

function distinct(random: Random): Query {
  const [group, other] = [random.pick(['m.room', 'm.author', 'm.room % 2', 'm.level']), random.pick(messages.columns)];
  const list = selectList(random, sample(random, ['m.id', 'm.body', 'm.score', 'm.room'], 3), messages);
  return random.pick([
    {
      sql: `SELECT DISTINCT ON (${group}) ${list} FROM app.messages m
        ORDER BY ${group}${direction(random)}, m.${other}${direction(random)}, m.id`,
    },
    { sql: `SELECT DISTINCT body FROM app.messages m ORDER BY m.body${direction(random)}` },
    { sql: `SELECT DISTINCT lower(m.body) AS text FROM app.messages m ORDER BY lower(body)${direction(random)}` },
    { sql: `SELECT count(*) AS n FROM app.messages m GROUP BY ${group} ORDER BY max(m.id)${direction(random)}` },
    { sql: `SELECT ${group}, sum(room) AS id FROM app.messages m GROUP BY 1 ORDER BY 2${direction(random)}, 1` },
    { sql: `SELECT title FROM app.rooms UNION ALL SELECT body FROM app.notes ORDER BY 1${direction(random)}` },
  ]);
}

/** Returns a query that has only the order of a view, function or subquery, whose sort keys it cannot see. */
function inherited(random: Random): Query {
  const inner = `SELECT id, room, body FROM app.messages ORDER BY ${random.pick(messages.expressions)}, id DESC`;
  const source = random.pick([
    'app.ranked',
    'app.newest',
    'app.inbox()',
    'app.looped()',
    `(${inner})`,
    `(${inner} LIMIT 9)`,
  ]);
  const list = random.pick(['*', 'body', 'body AS id, id AS _position', 'room, upper(body)']);
  const where = random.pick(['', '', ' WHERE room <> 2']);
  return random.pick([
    { sql: `SELECT ${list} FROM ${source} s${where}` },
    { sql: `SELECT ${list} FROM ${source} s${where}${limit(random)}` },
    { sql: `WITH w AS (SELECT * FROM ${source} s) SELECT ${list} FROM w${where}` },
    { sql: `SELECT ${list} FROM ${source} s${where} ORDER BY ${random.pick(['s.id DESC', 's.*'])}` },
    {
      sql: `WITH v AS MATERIALIZED (SELECT * FROM ${source} s), w AS MATERIALIZED (SELECT * FROM v)
        SELECT ${list} FROM w${where}`,
    },
    { sql: `(${inner} LIMIT 3) UNION ALL (SELECT 0, id, title FROM app.rooms ORDER BY last_at, id)` },
    { sql: `SELECT unnest(tags) FROM (SELECT tags FROM app.messages ORDER BY id DESC LIMIT 1) m` },
  ]);
}

function joined(random: Random): Query {
  const isUnmuted = 'NOT EXISTS (SELECT FROM app.muted WHERE muted.room = r.id)';
  const correlated = [
    isUnmuted,
    isUnmuted,
    'EXISTS (SELECT FROM app.reactions x WHERE x.room = r.id AND x.n > 1)',
    'r.id NOT IN (SELECT room FROM app.muted)',
    'm.room >= (SELECT count(*) FROM app.notes n WHERE n.room = r.id)',
    'm.room IN (SELECT x.room FROM app.reactions x WHERE x.n <> r.id)',
  ];
  const scalars = [
    '(SELECT max(n) FROM app.reactions x WHERE x.room = r.id)',
    '(SELECT count(*) FROM app.muted WHERE muted.room = m.room)',
  ];
  const values = sample(random, ['m.id', 'm.body', 'm.room', 'r.id', 'r.title', ...scalars], 4);
  const [first, ...others] = random.chance(0.8) ? sample(random, correlated, 2) : ['TRUE'];
  const [on, where] = random.chance(0.3) ? [first, others] : ['TRUE', [first, ...others]];
  const from = `FROM app.messages m ${random.pick(['JOIN', 'JOIN', 'LEFT JOIN'])} app.rooms r ON r.id = m.room AND ${on}
    WHERE ${['TRUE', ...where].join(' AND ')}`;
  if (random.chance(0.4)) {
    // This reads the messages first, and may hash the rooms.
    return { sql: `SELECT m.id, r.title ${from} ORDER BY m.id DESC LIMIT 50` };
  }
  const keys = sample(random, ['r.title', 'm.score', 'coalesce(r.last_at, r.created_at)', 'm.id', scalars[0]], 2);
  return sorted(random, selectList(random, values, messages), from, keys.slice(random.int(2)), ['m.id']);
}

export function randomQuery(random: Random): Query {
  const kinds = [oneTable, oneTable, oneTable, oneTable, joined, joined, inherited, inherited, distinct, writable];
  const query = random.pick(kinds)(random);
  if (query.isWritable || random.chance(0.6)) {
    return query;
  }
  const [sql, ties] = [query.sql, query.ties].map((text) => text?.replace(/app\.(messages|rooms)/g, 'app.my_$1'));
  return { sql: sql!, ties };
}
