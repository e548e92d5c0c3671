// A help desk's tickets, and joins that filter many tables of which only one is selective.
const LOOKUPS = ['org', 'agent', 'channel', 'team', 'product', 'plan', 'region', 'topic', 'queue'];

/** Returns the statements that create and fill the tables. */
export const helpDeskTables = (tickets: number, contacts: number) => [
  ...LOOKUPS.flatMap((name) => [
    `CREATE TABLE ${name}s (id INT PRIMARY KEY, state TEXT)`,
    `CREATE INDEX ON ${name}s (state)`,
    `INSERT INTO ${name}s SELECT i, 'active' FROM generate_series(0, 99) i`,
  ]),
  `CREATE TABLE contacts (id INT PRIMARY KEY, name TEXT, email TEXT, phone TEXT, login TEXT, company INT, joined INT,
     is_deleted BOOLEAN, is_vip BOOLEAN)`,
  'CREATE UNIQUE INDEX ON contacts (lower(email))',
  'CREATE UNIQUE INDEX ON contacts (phone) WHERE NOT is_deleted',
  'CREATE UNIQUE INDEX ON contacts (login)',
  'CREATE INDEX ON contacts (company)',
  'CREATE INDEX ON contacts (joined)',
  'CREATE INDEX ON contacts (name) WHERE is_vip',
  `INSERT INTO contacts SELECT i, 'n' || i, 'E' || i, 'p' || i, 'l' || i, i / 2, i, false, i = 500
     FROM generate_series(0, ${contacts - 1}) i`,
  'CREATE TABLE labels (id INT PRIMARY KEY, name TEXT)',
  "INSERT INTO labels SELECT i, 'n' || i FROM generate_series(0, 299) i",
  'CREATE TABLE pinned (id INT PRIMARY KEY)',
  'INSERT INTO pinned VALUES (7), (8)',
  `CREATE TABLE tickets (id INT PRIMARY KEY, contact INT, label INT, ${LOOKUPS.map((name) => `${name} INT`)})`,
  `INSERT INTO tickets SELECT i, i % ${contacts}, i % 300, ${LOOKUPS.map((_, i) => `i % ${97 - i}`)}
     FROM generate_series(1, ${tickets}) i`,
  ...['contact', 'label', ...LOOKUPS].map((name) => `CREATE INDEX ON tickets (${name})`),
];

type Filter = [column: string, condition: string, table?: string];

/** Conditions on the table `x` that one or two rows satisfy, with the column of tickets that references that table. */
export const SELECTIVE_FILTERS: Record<string, (n: number) => Filter> = {
  'unique index': (n) => ['contact', `x.login = 'l${n}'`],
  'expression index': (n) => ['contact', `lower(x.email) = 'e${n}'`],
  'partial index': (n) => ['contact', `x.phone = 'p${n}' AND NOT x.is_deleted`],
  'index predicate': () => ['contact', 'x.is_vip'],
  'non-unique index': (n) => ['contact', `x.company = ${n}`],
  range: (n) => ['contact', `x.joined BETWEEN ${n} AND ${n + 1}`],
  OR: (n) => ['contact', `(x.login = 'l${n}' OR x.joined = ${n + 1})`],
  'unique key elsewhere': (n) => ['contact', `x.company = ${n} AND orgs.id = ${2 * n}`],
  'no condition': () => ['contact', 'true', 'pinned'],
  'no index': (n) => ['label', `x.name = 'n${n}'`],
};

/** Returns a join of tickets with `others` tables whose rows all pass, and with the filter's table at `position`. */
export function ticketsWhere(
  [column, condition, table = `${column}s`]: Filter,
  others: number,
  position: number,
): string {
  const joins = LOOKUPS.slice(0, others)
    .map((name) => `JOIN ${name}s ON ${name}s.id = t.${name} AND ${name}s.state = 'active'`)
    .toSpliced(position, 0, `JOIN ${table} x ON x.id = t.${column}`);
  return `SELECT t.id FROM tickets t ${joins.join(' ')} WHERE ${condition}`;
}
