// Generates an application schema from a seed: people, parents, their children, details of the children, and links
// between parents and people. Names, types, skew, NULLs and indexes are random. Each value is a function of its row
// number, so statements can use existing values without keeping the rows in memory.
import { Random } from '../random.js';

export type Value = string | number | boolean;
export type Role =
  'key' | 'ref' | 'category' | 'time' | 'gone' | 'flag' | 'amount' | 'price' | 'label' | 'body' | 'doc';
export interface Column {
  name: string;
  role: Role;
  type: string;
  nullable: boolean;
  unique: boolean;
  to?: Table; // table that a reference column points to
  value(row: number): Value | null;
}
export interface Table {
  name: string;
  rows: number;
  columns: Column[];
  key: Column[];
  indexes: Column[][];
}
/** A one-to-many relation, in which the column `ref` of `child` references `parent`. */
export interface Relation {
  parent: Table;
  child: Table;
  ref: Column;
}
export interface Schema {
  tables: Table[];
  people: Table;
  parents: Table;
  children: Table;
  details: Table;
  links: Table;
  relations: Relation[];
}

const themes = [
  ['author', 'conversation', 'message', 'reaction', 'member'],
  ['customer', 'purchase', 'item', 'refund', 'follower'],
  ['worker', 'project', 'task', 'remark', 'assignment'],
  ['owner', 'device', 'reading', 'alert', 'permit'],
  ['reader', 'board', 'post', 'vote', 'moderator'],
  ['agent', 'account', 'ticket', 'answer', 'contact'],
];
const names = {
  category: ['status', 'kind', 'stage', 'channel'],
  time: ['created_at', 'sent_at', 'happened_at'],
  gone: ['deleted_at', 'closed_at', 'seen_at'],
  flag: ['pinned', 'is_read', 'active'],
  amount: ['score', 'quantity', 'priority'],
  price: ['price', 'total', 'weight'],
  label: ['slug', 'handle', 'code'],
  body: ['body', 'title', 'note'],
  doc: ['meta', 'payload', 'settings'],
};
export const categories = ['open', 'done', 'new', 'held', 'sent', 'failed', 'draft', 'late', 'spam', 'lost', 'void'];
const syllables = 'ka lo mi ren tu vas ne dor pi sha gu bel fo Zy ö qua'.split(' ');
const words = Array.from({ length: 4096 }, (_, i) => syllables[i & 15] + syllables[(i >> 4) & 15] + syllables[i >> 8]);
const YEAR_MS = 365 * 86_400_000;
const timestamp = (ms: number) => new Date(Date.UTC(2024, 0, 1) + ms).toISOString().replace('T', ' ').slice(0, 23);

/** Hashes a row number. For a fixed salt, different rows have different hashes. */
function hash(salt: number, row: number): number {
  let h = Math.imul(row ^ salt, 0x9e3779b1);
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}
const hex = (n: number) => n.toString(16).padStart(8, '0');

/** Returns a function that maps each row to a number in [0, 1). A larger `skew` moves more of the numbers toward 0. */
function fractions(r: Random, skew = 1): (row: number) => number {
  const salt = r.int(2 ** 31);
  return (row) => (hash(salt, row) / 2 ** 32) ** skew;
}

function column(r: Random, name: string, role: Role, type: string, nulls: number, value: Column['value']): Column {
  const chance = fractions(r);
  return {
    name,
    role,
    type,
    nullable: nulls > 0,
    unique: role === 'key' || role === 'label',
    value: nulls > 0 ? (row) => (chance(row) < nulls ? null : value(row)) : value,
  };
}

function keyColumn(r: Random): Column {
  const salt = r.int(2 ** 31);
  const [type, value] = r.pick<[string, Column['value']]>([
    ['BIGINT', (row) => row + 1],
    ['BIGINT', (row) => 7_000_000_000 + row * 4096 + (hash(salt, row) & 4095)],
    ['INT', (row) => row + 1],
    ['UUID', (row) => `${hex(hash(salt, row))}-0000-4000-8000-0000${hex(row)}`],
    ['TEXT', (row) => `c${hex(row)}${hex(hash(salt, row))}`],
  ]);
  return column(r, 'id', 'key', type, 0, value);
}

function refColumn(r: Random, to: Table, rows: number, nulls: number, name = `${to.name.slice(0, -1)}_id`): Column {
  const spread = fractions(r, r.pick([1, 1, 2, 4]));
  // If true, the children of one parent are in nearby rows, as if written at about the same time.
  const inBursts = r.chance(0.3);
  const target = (row: number) => (inBursts ? ((0.98 * row) / (rows + 1) + 0.02 * spread(row)) % 1 : spread(row));
  const value = (row: number) => to.key[0].value(Math.floor(target(row) * to.rows));
  return { ...column(r, name, 'ref', to.key[0].type, nulls, value), to };
}

function plainColumns(r: Random, rows: number, nulls: () => number): Column[] {
  const make = (role: keyof typeof names, type: string, share: number, value: Column['value']) =>
    column(r, r.pick(names[role]), role, type, share, value);
  const [even, other, third] = [fractions(r), fractions(r), fractions(r)];
  const [skewed, word] = [fractions(r, r.pick([1, 3, 8])), fractions(r, 3)];
  const [kinds, amounts, length] = [r.range(2, categories.length), r.pick([5, 100, 100_000]), r.range(2, 12)];
  const [flagged, salt, timeType] = [r.pick([0.01, 0.2, 0.9]), r.int(2 ** 31), r.pick(['TIMESTAMP', 'TIMESTAMPTZ'])];
  const [ties, step] = [r.pick([1, 1, 3, 20]), Math.floor(YEAR_MS / (rows + 1))];
  const rising = r.chance(0.75);
  const at = (row: number) => Math.floor((rising ? row : other(row) * rows) / ties) * ties * step;
  const text = (row: number) => Array.from({ length }, (_, i) => words[Math.floor(word(row * 16 + i) * 4096)]);
  return [
    make('category', r.pick(['TEXT', 'VARCHAR(20)']), nulls(), (row) => categories[Math.floor(skewed(row) * kinds)]),
    { ...make('time', timeType, 0, (row) => timestamp(at(row))), unique: rising && ties === 1 },
    make('gone', timeType, r.pick([0.3, 0.9, 0.99]), (row) => timestamp(at(row) + Math.floor(even(row) * 1e9))),
    make('flag', 'BOOLEAN', nulls(), (row) => third(row) < flagged),
    make('amount', r.pick(['INT', 'BIGINT']), nulls(), (row) => Math.floor(even(row) * amounts)),
    make('price', 'NUMERIC(10,2)', nulls(), (row) => (hash(salt, row) % 100_000) / 100),
    make('label', 'TEXT', 0, (row) => `${words[hash(salt, row) & 4095]}-${row}`),
    make('body', 'TEXT', nulls(), (row) => text(row).join(' ')),
    make('doc', 'JSONB', nulls(), (row) => `{"n": ${hash(salt, row) % 100}, "tag": "${categories[row % kinds]}"}`),
  ];
}

export const columnOf = (t: Table, role: Role) => t.columns.find((c) => c.role === role)!;
export const refTo = (t: Table, to: Table) => t.columns.find((c) => c.to === to)!.name;
export const refsOf = (t: Table) => t.columns.filter((c) => c.role === 'ref');

/**
 * Returns most of the indexes that a careful developer would create, a few less useful ones, and `extra` random ones.
 */
function drawIndexes(r: Random, t: Table, extra: number): Column[][] {
  const [time, category, amount] = [columnOf(t, 'time'), columnOf(t, 'category'), columnOf(t, 'amount')];
  const plain = t.columns.filter((c) => c.role !== 'doc' && c.role !== 'body');
  const some = (p: number, ...forms: Column[][]) => (r.chance(p) ? [r.pick(forms)] : []);
  const all = [
    ...refsOf(t)
      .filter((ref) => ref !== t.key[0])
      .flatMap((ref) =>
        some(
          0.9,
          [ref],
          [ref],
          [ref, time],
          [ref, time],
          [ref, ...t.key],
          [ref, time, ...t.key],
          [ref, category, time],
        ),
      ),
    ...some(0.6, [time], [time, ...t.key]),
    ...some(0.5, [category], [category, time], [category, amount]),
    ...some(0.4, [columnOf(t, 'label')]),
    ...some(0.3, [amount], [columnOf(t, 'price')], [columnOf(t, 'gone')], [columnOf(t, 'flag'), time]),
    ...Array.from({ length: extra }, () => Array.from({ length: r.range(1, 3) }, () => r.pick(plain))),
  ].map((columns) => [...new Set(columns)]);
  return [...new Map(all.map((columns) => [columns.map((c) => c.name).join(), columns])).values()];
}

/**
 * Generates a schema whose largest table has `rows` rows. A seed produces the same tables at every size. `odd` is for
 * correctness tests: it adds more NULLs and indexes on arbitrary columns, and allows empty tables.
 */
export function drawSchema(seed: number, rows: number, odd = false): Schema {
  const r = new Random(seed);
  const theme = r.pick(themes);
  const nulls = () => r.pick(odd ? [0, 0.1, 0.5] : [0, 0, 0, 0.05]);
  const share = (...divisors: number[]) =>
    Math.max(odd ? r.pick([0, 6, 6, 6]) : 10, Math.round(rows / r.pick(divisors)));
  const table = (name: string, size: number, key: Column[], refs: Column[]): Table => {
    const t: Table = { name: `${name}s`, rows: size, key, columns: [], indexes: [] };
    t.columns = [...key, ...refs, ...plainColumns(r, size, nulls)];
    t.indexes = drawIndexes(r, t, odd ? r.int(3) : 0);
    return t;
  };
  const entity = (name: string, size: number, ...to: Table[]) =>
    table(
      name,
      size,
      [keyColumn(r)],
      to.map((parent) => refColumn(r, parent, size, nulls())),
    );
  const people = entity(theme[0], share(20, 100, 1000));
  const parents = entity(theme[1], share(5, 20, 100, 250), people);
  const children = entity(theme[2], rows, parents, people);
  const details = entity(theme[3], share(2, 5, 20), children);
  const thread = refColumn(r, children, rows, 0.8, 'follows_id');
  children.columns.push(thread);
  children.indexes.push(...(r.chance(0.7) ? [[thread]] : []));

  const [each, first] = [r.range(2, 5), fractions(r, r.pick([1, 2]))];
  const parentOf = (row: number) => Math.floor(row / each);
  const personOf = (row: number) =>
    (Math.floor(first(parentOf(row)) * people.rows) + (row % each)) % Math.max(people.rows, each);
  const pair = [
    { ...refColumn(r, parents, 0, 0), value: (row: number) => parents.key[0].value(parentOf(row)) },
    { ...refColumn(r, people, 0, 0), value: (row: number) => people.key[0].value(personOf(row)) },
  ];
  const links = table(theme[4], parents.rows * each, r.chance(0.5) ? pair : pair.toReversed(), []);

  const tables = [people, parents, children, details, links];
  const relations = tables.flatMap((child) => refsOf(child).map((ref) => ({ parent: ref.to!, child, ref })));
  return { tables, people, parents, children, details, links, relations };
}

const list = (columns: Column[]) => columns.map((c) => c.name).join(', ');

export const createTable = (t: Table) =>
  `CREATE TABLE ${t.name} (` +
  `${t.columns.map((c) => `${c.name} ${c.type}${c.nullable ? '' : ' NOT NULL'}`).join(', ')}, ` +
  `PRIMARY KEY (${list(t.key)}))`;

export const createIndexes = (t: Table) =>
  t.indexes.map(
    (columns, i) =>
      `CREATE ${list(columns) === columnOf(t, 'label').name ? 'UNIQUE ' : ''}INDEX ${t.name}_${i} ON ${t.name} ` +
      `(${list(columns)})`,
  );

/**
 * Returns the statements that create two views: `live` contains the children that are not soft-deleted, and `summary`
 * contains the parents with aggregates of their children.
 */
export function createViews({ parents, children }: Schema): string[] {
  const own = `FROM ${children.name} c WHERE c.${refTo(children, parents)} = p.id`;
  return [
    `live AS SELECT ${list(children.columns)} FROM ${children.name} WHERE ${columnOf(children, 'gone').name} IS NULL`,
    `summary AS SELECT ${list(parents.columns)}, (SELECT count(*) ${own}) AS n,
      (SELECT max(c.${columnOf(children, 'time').name}) ${own}) AS latest FROM ${parents.name} p`,
  ].map((view) => `CREATE VIEW ${view.replace(' ', ' WITH (security_invoker = true) ')}`);
}

/** Returns rows `from` to `to` - 1 in the text format of COPY. */
export function copyText(t: Table, from: number, to: number): string {
  let text = '';
  for (let row = from; row < to; row++) {
    text += `${t.columns.map((c) => c.value(row) ?? '\\N').join('\t')}\n`;
  }
  return text;
}
