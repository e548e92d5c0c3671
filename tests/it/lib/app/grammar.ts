// Templates for the kinds of SELECT that applications write by hand. Each has exactly one correct result, because a
// LIMIT always follows an order without ties. If a statement turns out to be slow, add its general pattern here, never
// the statement itself.
import { type Draw, likePattern, numbered, param, type Condition, type SortKey, type Statement } from './draw.js';
import { categories, columnOf, refTo, type Column, type Relation, type Role, type Table } from './schema.js';

const where = (...parts: (string | string[])[]) =>
  parts.flat().length > 0 ? `WHERE ${parts.flat().join(' AND ')}` : '';
const names = (alias: string, columns: Column[]) => columns.map((c) => `${alias}.${c.name}`).join(', ');
const keysOf = (alias: string, keys: SortKey[]) =>
  keys.map((k) => `${alias}.${k.column.name}${k.desc ? ' DESC' : ''}`).join(', ');

/** A table with an alias, which generates SQL fragments that refer to it. */
class From {
  constructor(
    private readonly d: Draw,
    readonly table: Table,
    readonly alias: string,
  ) {}
  toString(): string {
    return `${this.table.name} ${this.alias}`;
  }
  col(...roles: Role[]): string {
    return `${this.alias}.${this.d.column(this.table, ...roles).name}`;
  }
  get key(): string {
    return names(this.alias, this.table.key);
  }
  list(): string {
    return this.d.r.chance(0.25) ? `${this.alias}.*` : names(this.alias, this.d.columns(this.table));
  }
  render(c: Condition): string {
    const r = this.d.r;
    const [x, [a, b]] = [`${this.alias}.${c.column.name}`, c.values.map(param)];
    switch (c.op) {
      case 'between':
        return r.pick([`${x} BETWEEN ${a} AND ${b}`, `${x} >= ${a} AND ${x} < ${b}`]);
      case 'in':
        return r.pick([`${x} IN (${c.values.map(param).join(', ')})`, `${x} = ANY(${param(c.values)})`]);
      case 'null':
      case 'not null':
        return `${x} IS ${c.op.toUpperCase()}`;
      case 'begins':
      case 'contains':
        return `${x} LIKE ${param(likePattern(c))}`;
      case 'contains any case':
        return r.pick([`${x} ILIKE ${param(likePattern(c))}`, `lower(${x}) LIKE lower(${param(likePattern(c))})`]);
      case '=':
        if (c.column.role === 'flag') {
          return r.pick([x, `NOT ${x}`, `${x} = ${a}`, `${x} IS NOT TRUE`]);
        }
        return r.chance(0.1) ? `${a} = ${x}` : `${x} = ${a}`;
      case '<>':
        return r.pick([`${x} <> ${a}`, `${x} NOT IN (${a}, 'spam')`, `${x} IS DISTINCT FROM ${a}`]);
      default:
        return `${x} ${r.pick(c.op === '<' ? ['<', '<='] : ['>', '>='])} ${a}`;
    }
  }
  anchor(): string {
    return this.render(this.d.anchor(this.table));
  }
  filter(): string {
    return this.render(this.d.filter(this.table));
  }
  filters(most = 1): string[] {
    return this.d.filters(this.table, most).map((c) => this.render(c));
  }
  conditions(): string[] {
    return this.d.conditions(this.table).map((c) => this.render(c));
  }
  /** Returns a condition that selects one existing row by its full key. */
  one(): string {
    const row = this.d.row(this.table);
    return this.table.key.map((c) => `${this.alias}.${c.name} = ${param(c.value(row))}`).join(' AND ');
  }
  order(): string {
    return keysOf(this.alias, this.d.order(this.table));
  }
  newest(): string {
    return keysOf(this.alias, this.d.newest(this.table));
  }
  page(): string {
    return `ORDER BY ${this.order()} ${limit(this.d)}`;
  }
  aggregates(): string {
    const [amount, price, time] = [this.col('amount'), this.col('price'), this.col('time')];
    return Array.from(
      { length: this.d.r.range(1, 3) },
      (_, i) =>
        `${this.d.r.pick([
          'count(*)',
          'count(*)',
          `count(${this.col('gone')})`,
          `sum(${amount})`,
          `sum(${price})`,
          `avg(${amount})`,
          `max(${time})`,
          `min(${price})`,
          `count(*) FILTER (WHERE ${this.filter()})`,
          `bool_or(${this.col('flag')})`,
          `sum(CASE WHEN ${this.filter()} THEN 1 ELSE 0 END)`,
          `count(DISTINCT ${this.col('ref', 'category')})`,
          `coalesce(sum(${price} * ${amount}), 0)`,
          `round(avg(${price}), 2)`,
        ])} AS a${i}`,
    ).join(', ');
  }
}

function limit(d: Draw): string {
  const n = d.limit();
  return d.r.pick([`LIMIT ${n}`, `LIMIT ${n}`, `LIMIT ${n}`, `LIMIT ${param(n)}`, `FETCH FIRST ${n} ROWS ONLY`]);
}
const single = (d: Draw, table = d.table()) => new From(d, table, 't');
/** Returns a parent table, its child table, their join condition, and the child's reference column. */
function related(d: Draw, x: Relation = d.relation()): [p: From, c: From, on: string, ref: string] {
  const [ref, key] = [`c.${x.ref.name}`, 'p.id'];
  return [new From(d, x.parent, 'p'), new From(d, x.child, 'c'), d.r.pick([`${ref} = ${key}`, `${key} = ${ref}`]), ref];
}
/** Returns the clauses after FROM that select one parent, a few parents, or a page of them. */
const shown = (d: Draw, p: From) =>
  d.r.pick([`WHERE ${p.one()}`, `WHERE ${p.anchor()} ${p.page()}`, `${where(p.filters())} ${p.page()}`]);

const oneTable: Record<string, (d: Draw, t: From) => string> = {
  'by key': (d, t) => `SELECT ${t.list()} FROM ${t} ${where(d.r.chance(0.6) ? t.one() : t.anchor(), t.filters())}`,
  page: (_d, t) => `SELECT ${t.list()} FROM ${t} ${where(t.conditions())} ${t.page()}`,
  'newest of a kind': (d, t) => `SELECT ${t.list()} FROM ${t} WHERE ${t.filter()} ORDER BY ${t.newest()} ${limit(d)}`,
  'page by offset': (d, t) => `SELECT ${t.list()} FROM ${t} ${where(t.conditions())} ORDER BY ${t.order()}
    LIMIT ${param(d.limit())} OFFSET ${param(d.r.pick([0, 20, 100, 1000, 5000]))}`,
  'page by rows': (d, t) => {
    const columns = [...new Set([d.column(t.table, 'time', 'time', 'amount', 'category', 'ref'), ...t.table.key])];
    const [row, desc] = [d.row(t.table), d.r.chance(0.6)];
    const [x, v] = [columns.map((c) => `t.${c.name}`), columns.map((c) => param(d.valueAt(c, row)))];
    const op = desc ? '<' : '>';
    const spelled = (i: number): string =>
      `(${x[i]} ${op} ${v[i]}${i + 1 < x.length ? ` OR ${x[i]} = ${v[i]} AND ${spelled(i + 1)}` : ''})`;
    const after = d.r.chance(0.7) ? `(${x.join(', ')}) ${op}${d.r.pick(['', '', '='])} (${v.join(', ')})` : spelled(0);
    return `SELECT ${t.list()} FROM ${t} ${where(t.conditions(), after)}
      ORDER BY ${keysOf(
        't',
        columns.map((column) => ({ column, desc })),
      )} ${limit(d)}`;
  },
  'odd order': (d, t) =>
    `SELECT ${t.list()} FROM ${t} ${where(t.conditions())} ORDER BY ${d.r.pick([
      `${t.col('gone', 'amount')} ${d.r.pick(['DESC NULLS LAST', 'NULLS FIRST'])}`,
      `${t.col('flag')} DESC`,
      `coalesce(${t.col('gone')}, ${t.col('time')}) DESC`,
      `lower(${t.col('label')})`,
      `CASE ${t.col('category')} WHEN 'open' THEN 0 WHEN 'new' THEN 1 ELSE 2 END`,
    ])}, ${t.newest()} ${limit(d)}`,
  range: (d, t) => {
    const range = t.render(d.range(t.table, d.column(t.table, 'time', 'time', 'key', 'amount', 'price')));
    return d.r.chance(0.5)
      ? `SELECT ${t.aggregates()} FROM ${t} ${where(range, t.filters())}`
      : `SELECT ${t.list()} FROM ${t} ${where(range, t.filters())} ${t.page()}`;
  },
  'many values': (d, t) => {
    const column = d.column(t.table, 'ref', 'ref', 'ref', 'key', 'label');
    const among = t.render({ column, op: 'in', values: d.values(t.table, column, d.r.pick([3, 20, 50, 200])) });
    const pairs = Array.from({ length: 5 }, () => d.row(t.table)).map(
      (row) => `(${param(d.valueAt(column, row))}, ${param(columnOf(t.table, 'time').value(row))})`,
    );
    const rows = `(t.${column.name}, ${t.col('time')}) IN (${pairs.join(', ')})`;
    return `SELECT ${t.list()} FROM ${t} ${where(d.r.chance(0.85) ? among : rows, t.filters())}
      ORDER BY ${t.newest()} ${limit(d)}`;
  },
  or: (d, t) => {
    const arm = () => d.r.pick([t.anchor(), t.anchor(), `${t.anchor()} AND ${t.filter()}`, t.filter()]);
    const arms = Array.from({ length: d.r.range(2, 3) }, arm).join(' OR ');
    return d.r.chance(0.3)
      ? `SELECT count(*) FROM ${t} WHERE ${arms}`
      : `SELECT ${t.list()} FROM ${t} ${where(`(${arms})`, t.filters())} ${t.page()}`;
  },
  like: (d, t) => {
    const search = () => t.render(d.search(t.table));
    const all = where(
      d.r.chance(0.8) ? search() : `(${search()} OR ${search()})`,
      d.r.chance(0.3) ? t.conditions() : [],
    );
    return d.r.chance(0.3) ? `SELECT count(*) FROM ${t} ${all}` : `SELECT ${t.list()} FROM ${t} ${all} ${t.page()}`;
  },
  'json filter': (d, t) => {
    const [doc, tag] = [t.col('doc'), d.r.pick(categories)];
    const test = d.r.pick([
      `${doc} ->> 'tag' = ${param(tag)}`,
      `(${doc} ->> 'n')::int > ${param(d.r.int(100))}`,
      `${doc} @> ${param(`{"tag": "${tag}"}`)}`,
      `${doc} ? 'tag'`,
    ]);
    return `SELECT ${t.key}, ${doc} ->> 'n' AS n FROM ${t} ${where(test, t.conditions())} ${t.page()}`;
  },
  'computed filter': (d, t) => {
    const value = (role: Role) => d.value(t.table, columnOf(t.table, role));
    const [time, category] = [param(value('time')), param(value('category'))];
    const type = columnOf(t.table, 'time').type;
    return `SELECT ${t.list()} FROM ${t} ${where(
      d.r.pick([
        `lower(${t.col('label')}) = lower(${param(value('label'))})`,
        `${t.col('time')}::date = ${param(String(value('time')).slice(0, 10))}`,
        `${t.col('time')} BETWEEN ${time}::${type} - INTERVAL '7 days' AND ${time}`,
        `${t.col('time')} > now() - INTERVAL '100 years'`,
        `coalesce(${t.col('category')}, 'new') = ${category}`,
        `(${category}::text IS NULL OR ${t.col('category')} = ${category})`,
        `(${t.col('gone')} IS NULL OR ${t.col('gone')} > ${time})`,
        `${t.col('amount')} % 10 = 3`,
      ]),
      t.conditions(),
    )} ${t.page()}`;
  },
  'min, max': (d, t) => {
    const x = t.col('key', 'time', 'time', 'amount', 'price');
    const known = (x === 't.id' && t.table.key[0].type !== 'UUID') || !t.key.includes(x) ? x : t.col('time');
    return `SELECT ${d.r.pick([`max(${known})`, `min(${known})`, `min(${known}), max(${known})`])} FROM ${t}
      ${where(d.r.pick([[], [t.anchor()], t.conditions()]))}`;
  },
  count: (d, t) =>
    d.r.pick([
      `SELECT count(*) FROM ${t}`,
      `SELECT count(*) FROM ${t} ${where(t.conditions())}`,
      `SELECT count(${d.r.pick(['*', '1', t.col('key')])}) FROM ${t} ${where(t.anchor(), t.filters())}`,
      `SELECT count(*) FROM (SELECT 1 AS one FROM ${t} ${where(t.conditions())} LIMIT 1000) AS capped`,
      `SELECT EXISTS (SELECT 1 FROM ${t} ${where(t.conditions())})`,
      `SELECT 1 AS one FROM ${t} ${where(t.conditions())} LIMIT 1`,
    ]),
  totals: (_d, t) => `SELECT ${t.aggregates()} FROM ${t} ${where(t.conditions())}`,
  groups: (d, t) => {
    const by = d.r.pick([t.col('category'), t.col('ref'), `${t.col('category')}, ${t.col('flag')}`]);
    const having = d.r.chance(0.25) ? `HAVING count(*) > ${param(d.r.pick([1, 5, 50]))}` : '';
    const rest = d.r.pick([`ORDER BY count(*) DESC, ${by} ${limit(d)}`, `ORDER BY ${by} ${limit(d)}`]);
    return `SELECT ${by}, ${t.aggregates()} FROM ${t} ${where(t.conditions())} GROUP BY ${by} ${having} ${rest}`;
  },
  'groups by time': (d, t) =>
    `SELECT ${d.r.pick([
      `date_trunc('${d.r.pick(['day', 'week', 'month'])}', ${t.col('time')})`,
      `${t.col('time')}::date`,
      `to_char(${t.col('time')}, 'YYYY-MM')`,
      `extract(hour FROM ${t.col('time')})`,
    ])} AS period, ${t.aggregates()} FROM ${t} ${where(t.conditions())} GROUP BY 1 ORDER BY 1`,
  distinct: (d, t) => {
    const x = t.col('category', 'ref');
    return `SELECT DISTINCT ${x} FROM ${t} ${where(t.conditions())} ORDER BY ${x} ${limit(d)}`;
  },
  'distinct on': (d, t) => {
    const x = t.col('ref', 'ref', 'category');
    return `SELECT DISTINCT ON (${x}) ${t.list()} FROM ${t} ${where(t.conditions())} ORDER BY ${x}, ${t.newest()}
      ${limit(d)}`;
  },
  window: (d, t) => {
    const order = t.newest();
    return d.r.pick([
      `SELECT ${t.list()}, count(*) OVER () AS n FROM ${t} ${where(t.conditions())} ${t.page()}`,
      `SELECT ${t.key}, ${d.r.pick(['row_number()', `sum(${t.col('price')})`, `lag(${t.col('time')})`, 'rank()'])}
        OVER (ORDER BY ${order}) AS w FROM ${t} ${where(t.conditions())} ORDER BY ${order} ${limit(d)}`,
      `SELECT * FROM (SELECT ${t.list()}, row_number() OVER (PARTITION BY ${t.col('ref', 'category')} ORDER BY ${order})
        AS n FROM ${t} ${where(t.anchor(), t.filters())}) AS ranked WHERE n <= ${d.r.pick([1, 3])}`,
    ]);
  },
  union: (d, t) => {
    const columns = [...new Set([columnOf(t.table, 'time'), ...t.table.key])];
    const arm = (rest = '') => `SELECT ${names('t', columns)} FROM ${t} ${where(t.anchor(), t.filters())} ${rest}`;
    const page = `ORDER BY ${columns.map((c) => `${c.name} DESC`).join(', ')} ${limit(d)}`;
    return d.r.chance(0.3)
      ? `(${arm(page)}) UNION ALL (${arm(page)}) ${page}`
      : `${arm()} ${d.r.pick(['UNION', 'UNION', 'UNION ALL', 'UNION ALL', 'EXCEPT', 'INTERSECT'])} ${arm()} ${page}`;
  },
  'compared with a subquery': (d, t) => {
    const [u, time] = [new From(d, t.table, 'u'), columnOf(t.table, 'time').name];
    return `SELECT ${t.list()} FROM ${t} ${where(
      d.r.pick([
        `t.${time} ${d.r.pick(['<', '>'])} (SELECT u.${time} FROM ${u} WHERE ${u.one()})`,
        `t.${time} = (SELECT max(u.${time}) FROM ${u} ${where(u.conditions())})`,
        `${t.col('price')} > (SELECT avg(${u.col('price')}) FROM ${u} WHERE ${u.anchor()})`,
      ]),
      t.conditions(),
    )} ORDER BY ${t.newest()} ${limit(d)}`;
  },
};

const twoTables: Record<string, (d: Draw, p: From, c: From, on: string, ref: string) => string> = {
  'join from one row': (d, p, c, on) =>
    `SELECT ${c.list()}, ${p.col('label')} AS parent FROM ${d.r.pick([
      `${p} JOIN ${c} ON ${on} WHERE`,
      `${c} JOIN ${p} ON ${on} WHERE`,
      `${c}, ${p} WHERE ${on} AND`,
    ])} ${[d.r.pick([p.one(), p.anchor(), c.one()]), ...c.filters()].join(' AND ')} ${c.page()}`,
  'page with parents': (d, p, c, on) => `SELECT ${c.list()}, ${p.col('label')} AS parent FROM ${c}
    ${d.r.pick(['JOIN', 'LEFT JOIN'])} ${p} ON ${on} ${where(c.conditions(), p.filters())} ${c.page()}`,
  'join, then groups': (d, p, c, on) =>
    d.r.pick([
      `SELECT p.id, ${p.col('label')}, count(${c.col('key')}) AS n, max(${c.col('time')}) AS latest FROM ${p}
      LEFT JOIN ${c} ON ${[on, ...c.filters()].join(' AND ')} ${where(p.conditions())}
      GROUP BY p.id${d.r.pick(['', `, ${p.col('label')}`])} ORDER BY ${d.r.pick(['', 'n DESC, '])}p.id ${limit(d)}`,
      `SELECT ${p.col('category')}, ${c.aggregates()} FROM ${c} JOIN ${p} ON ${on}
      ${where(d.r.pick([p, c]).conditions())} GROUP BY 1 ORDER BY 1`,
      `SELECT count(*) FROM ${c} JOIN ${p} ON ${on} ${where(p.conditions(), c.filters())}`,
    ]),
  'subquery for each row': (d, p, c, on) => {
    const from = () => `FROM ${c} ${where(on, c.filters())}`;
    const each = Array.from(
      { length: d.r.range(1, 2) },
      (_, i) =>
        `(${d.r.pick([
          `SELECT count(*) ${from()}`,
          `SELECT max(${c.col('time')}) ${from()}`,
          `SELECT ${c.col('body')} ${from()} ORDER BY ${c.newest()} LIMIT 1`,
          `EXISTS (SELECT 1 ${from()})`,
          `SELECT coalesce(sum(${c.col('price')}), 0) ${from()}`,
        ])}) AS s${i}`,
    );
    return `SELECT ${p.list()}, ${each.join(', ')} FROM ${p} ${
      d.r.chance(0.8) ? shown(d, p) : `WHERE ${p.anchor()} ORDER BY s0 DESC NULLS LAST, p.id ${limit(d)}`
    }`;
  },
  lateral: (d, p, c, on) => {
    const n = d.r.pick([1, 1, 3]);
    const inner = `(SELECT ${c.col('label')} AS child, ${c.col('time')} AS at FROM ${c} ${where(on, c.filters())}
      ORDER BY ${c.newest()} LIMIT ${n}) AS l`;
    const join = d.r.pick([`LEFT JOIN LATERAL ${inner} ON TRUE`, `CROSS JOIN LATERAL ${inner}`, `, LATERAL ${inner}`]);
    return `SELECT ${p.list()}, l.child, l.at FROM ${p} ${join} ${where(p.conditions())}
      ORDER BY ${d.r.pick([p.order(), 'l.at DESC NULLS LAST, p.id'])}, l.child ${limit(d)}`;
  },
  'last child without lateral': (d, p, c, on, ref) => {
    const [time, u] = [columnOf(c.table, 'time').name, new From(d, c.table, 'u')];
    const same = `${ref.replace('c.', 'u.')} = ${ref}`;
    const [join, ...more] = d.r.pick([
      [`JOIN ${c} ON ${on}`, `c.${time} = (SELECT max(u.${time}) FROM ${u} WHERE ${same})`],
      [`JOIN ${c} ON ${on}`, `NOT EXISTS (SELECT 1 FROM ${u} WHERE ${same} AND u.${time} > c.${time})`],
      [
        `JOIN (SELECT ${ref} AS id, max(c.${time}) AS at FROM ${c} GROUP BY 1) AS m ON m.id = p.id
        JOIN ${c} ON ${on} AND c.${time} = m.at`,
      ],
      [
        `LEFT JOIN ${c} ON ${c.col('label')} = (SELECT ${u.col('label')} FROM ${u}
        WHERE ${ref.replace('c.', 'u.')} = p.id ORDER BY ${u.newest()} LIMIT 1) AND ${on}`,
      ],
    ]);
    return `SELECT p.id, ${c.col('body')} FROM ${p} ${join} ${where(p.anchor(), more)}
      ORDER BY p.id, ${c.key} ${limit(d)}`;
  },
  'children as one value': (d, p, c, on) => {
    const order = `ORDER BY ${c.newest()}`;
    const all = d.r.pick([
      `json_agg(json_build_object('label', ${c.col('label')}, 'n', ${c.col('amount')}) ${order})`,
      `array_agg(${c.col('label')} ${order})`,
      `string_agg(${c.col('category')}, ',' ${order})`,
    ]);
    return d.r.pick([
      `SELECT p.id, (SELECT ${all} FROM ${c} WHERE ${on}) AS children FROM ${p} ${shown(d, p)}`,
      `SELECT p.id, ARRAY(SELECT ${c.col('label')} FROM ${c} WHERE ${on} ${order} LIMIT 5) FROM ${p} ${shown(d, p)}`,
      `SELECT p.id, ${all} FROM ${p} JOIN ${c} ON ${on} WHERE ${p.anchor()} GROUP BY p.id ORDER BY p.id ${limit(d)}`,
    ]);
  },
  'semi join': (d, p, c, on, ref) =>
    d.r.pick([
      `SELECT ${p.list()} FROM ${p} ${where(`EXISTS (SELECT 1 FROM ${c} ${where(on, c.conditions())})`, p.filters())}
      ${p.page()}`,
      `SELECT ${p.list()} FROM ${p} WHERE p.id IN (SELECT ${ref} FROM ${c} ${where(c.conditions())}) ${p.page()}`,
      `SELECT ${c.list()} FROM ${c} WHERE ${ref} IN (SELECT p.id FROM ${p} ${where(p.conditions())}) ${c.page()}`,
      `SELECT count(*) FROM ${c} ${where(`EXISTS (SELECT 1 FROM ${p} ${where(on, p.conditions())})`, c.filters())}`,
      `SELECT DISTINCT p.id, ${p.col('label')} FROM ${p} JOIN ${c} ON ${on} ${where(c.conditions())}
      ORDER BY 2 ${limit(d)}`,
    ]),
  'anti join': (d, p, c, on, ref) => {
    const none = d.r.pick([
      where(`NOT EXISTS (SELECT 1 FROM ${c} ${where(on, c.filters())})`, p.conditions()),
      where(`p.id NOT IN (SELECT ${ref} FROM ${c} ${where(c.anchor(), c.filters())})`, p.conditions()),
      `LEFT JOIN ${c} ON ${[on, ...c.filters()].join(' AND ')} ${where(`${c.col('key')} IS NULL`, p.conditions())}`,
    ]);
    return d.r.chance(0.25) ? `SELECT count(*) FROM ${p} ${none}` : `SELECT ${p.list()} FROM ${p} ${none} ${p.page()}`;
  },
  'with, derived': (d, p, c, on, ref) => {
    const sums = `SELECT ${ref} AS id, ${c.aggregates()} FROM ${c} ${where(c.conditions())} GROUP BY ${ref}`;
    const page = `SELECT p.* FROM ${p} ${where(p.conditions())} ${p.page()}`;
    return d.r.pick([
      `WITH s AS (${sums}) SELECT ${p.col('label')}, s.a0 FROM ${p} JOIN s ON s.id = p.id ${shown(d, p)}`,
      `SELECT ${p.col('label')}, s.a0 FROM ${p} LEFT JOIN (${sums}) AS s ON s.id = p.id ${shown(d, p)}`,
      `WITH p AS (${page}) SELECT p.id, count(${c.col('key')}) FROM p LEFT JOIN ${c} ON ${on} GROUP BY p.id`,
      `SELECT p.id, ${c.col('label')} FROM (${page}) AS p JOIN ${c} ON ${on} ${where(c.filters())} ${c.page()}`,
      `WITH c AS (SELECT * FROM ${c} WHERE ${c.anchor()}) SELECT ${c.list()}, (SELECT count(*) FROM c) AS n FROM c
        ${c.page()}`,
      `WITH c AS (SELECT * FROM ${c} ${where(c.filters())}) SELECT ${c.list()} FROM c WHERE ${c.anchor()} ${c.page()}`,
    ]);
  },
  'join with a list': (d, p, c, on) => {
    const [ids, { type }] = [d.values(p.table, p.table.key[0]), p.table.key[0]];
    const list = d.r.pick([`unnest(${param(ids)}::${type}[])`, `(VALUES ${ids.map((v) => `(${param(v)}::${type})`)})`]);
    return `SELECT ${c.list()} FROM ${list} AS p(id) JOIN ${c} ON ${on} ${where(c.filters())} ${c.page()}`;
  },
};

/** Returns all tables with aliases, and helpers that build the conditions to join them. */
function allTables(d: Draw) {
  const { people, parents, children, details, links } = d.schema;
  const [u, p, c, e, m] = [people, parents, children, details, links].map((t, i) => new From(d, t, 'upcem'[i]));
  const [parent, person] = [
    (f: From) => `${f.alias}.${refTo(f.table, parents)}`,
    (f: From) => `${f.alias}.${refTo(f.table, people)}`,
  ];
  const [child, me] = [`e.${refTo(details, children)}`, param(d.value(people, people.key[0]))];
  return { u, p, c, e, m, parent, person, child, me };
}

const manyTables: Record<string, (d: Draw, all: ReturnType<typeof allTables>) => string> = {
  'three tables or more': (d, { u, p, c, e, parent, person, child }) => {
    const [join, start] = [() => d.r.pick(['JOIN', 'JOIN', 'LEFT JOIN']), d.r.pick([u, p, c])];
    const narrow = where(d.r.pick([[start.one()], [start.anchor()], start.filters()]), d.r.pick([u, p, c]).filters());
    const up = `${join()} ${p} ON p.id = ${parent(c)} ${join()} ${u} ON u.id = ${person(d.r.pick([p, c]))}`;
    const list = `${p.col('label')} AS parent, ${u.col('label')} AS person`;
    return d.r.pick([
      `SELECT ${c.list()}, ${list} FROM ${c} ${up} ${narrow} ${c.page()}`,
      `SELECT ${e.list()}, ${list} FROM ${e} JOIN ${c} ON c.id = ${child} ${up} ${narrow} ${e.page()}`,
      `SELECT ${u.col('category')}, ${c.aggregates()} FROM ${c} ${up} ${narrow} GROUP BY 1`,
    ]);
  },
  'through memberships': (d, { u, p, c, m, parent, person, me }) => {
    const mine = `SELECT ${parent(m)} FROM ${m} WHERE ${person(m)} = ${me}`;
    const feed = `ORDER BY ${c.newest()} ${limit(d)}`;
    return d.r.pick([
      `SELECT ${c.list()} FROM ${c} ${where(`${parent(c)} IN (${mine})`, c.filters())} ${feed}`,
      `SELECT ${c.list()} FROM ${c} JOIN ${m} ON ${parent(m)} = ${parent(c)} WHERE ${person(m)} = ${me} ${feed}`,
      `SELECT ${p.list()} FROM ${p} WHERE ${person(p)} = ${me} OR EXISTS (${mine} AND ${parent(m)} = p.id) ${p.page()}`,
      `SELECT ${u.list()} FROM ${u} JOIN ${m} ON ${person(m)} = u.id WHERE ${parent(m)} IN (${mine})
        ORDER BY ${u.order()} ${limit(d)}`,
      `SELECT ${parent(m)}, count(c.id) AS unread FROM ${m} LEFT JOIN ${c} ON ${parent(c)} = ${parent(m)}
        AND ${c.col('time')} > ${m.col('time')} WHERE ${person(m)} = ${me} GROUP BY 1`,
    ]);
  },
  'several counts': (_d, { p, c, m, person, me }) =>
    `SELECT ${[p, c, m]
      .map((f, i) => `(SELECT count(*) FROM ${f} ${where(`${person(f)} = ${me}`, f.filters())}) AS n${i}`)
      .join(', ')}`,
  views: (d, { p, c, parent }) => {
    const [live, summary] = [
      { ...c.table, name: 'live' },
      { ...p.table, name: 'summary' },
    ];
    return d.r.pick([
      () => oneTable[d.r.pick(['page', 'page by rows', 'count', 'groups'])](d, single(d, live)),
      () => `SELECT p.id, p.n, p.latest FROM summary p ${shown(d, p)}`,
      () => `SELECT p.id FROM summary p WHERE ${p.anchor()} AND p.n > 0 ORDER BY p.latest DESC, p.id ${limit(d)}`,
      () => oneTable['by key'](d, single(d, summary)),
      () => `SELECT ${c.list()} FROM live c JOIN ${p} ON p.id = ${parent(c)} WHERE ${p.anchor()} ${c.page()}`,
    ])();
  },
  reports: (d, { c, parent }) => {
    const [category, time] = [c.col('category'), c.col('time')];
    const from = `FROM ${c} ${where(c.conditions())}`;
    return d.r.pick([
      `SELECT ${category}, ${c.col('flag')}, count(*) ${from} GROUP BY ROLLUP (1, 2)`,
      `SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY ${c.col('amount')}) ${from}`,
      `SELECT max(n), avg(n) FROM (SELECT count(*) AS n ${from} GROUP BY ${parent(c)}) AS each_parent`,
      `SELECT ${category}, 100.0 * count(*) / sum(count(*)) OVER () AS share ${from} GROUP BY 1`,
      `SELECT g.day::date, count(c.id) FROM generate_series(TIMESTAMP '2024-03-01', TIMESTAMP '2024-03-14', '1 day')
        AS g(day) LEFT JOIN ${c} ON ${time} >= g.day AND ${time} < g.day + INTERVAL '1 day' AND ${c.anchor()}
        GROUP BY 1 ORDER BY 1`,
    ]);
  },
  recursive: (d, { c }) => `WITH RECURSIVE thread AS (SELECT c.id, c.follows_id, 1 AS depth FROM ${c} WHERE ${c.one()}
    UNION ALL SELECT c.id, c.follows_id, thread.depth + 1 FROM ${c} JOIN thread
    ON ${d.r.pick(['c.id = thread.follows_id', 'c.follows_id = thread.id'])} WHERE thread.depth < 4)
    SELECT * FROM thread`,
};

/** Unusual joins and subqueries that an executor can easily get wrong. Use them only on small tables. */
export const oddKinds: Record<string, (d: Draw) => Statement> = {
  'odd join': (d) => {
    const [p, c, on, ref] = related(d);
    const [amountP, amountC] = [p.col('amount'), c.col('amount')];
    const tie = d.r.pick([
      on,
      on,
      `${on} AND ${amountP} < ${amountC}`,
      `${ref} IS NOT DISTINCT FROM p.id`,
      `${amountP} = ${amountC}`,
      `(${on} OR ${p.col('label')} = ${c.col('label')})`,
      `${ref} > p.id AND ${c.anchor()}`,
    ]);
    const more = () => d.r.pick([[], p.filters(), c.filters(), [`(${p.filter()} OR ${c.filter()})`], [c.anchor()]]);
    const right = d.r.pick([`${c}`, `${c}`, `(SELECT *, 1 AS one FROM ${c} ${where(c.filters())}) AS c`]);
    return numbered(
      'odd join',
      `SELECT p.id, ${c.key}, coalesce(${amountC}, -1) FROM ${p}
      ${d.r.pick(['JOIN', 'LEFT JOIN', 'LEFT JOIN', 'RIGHT JOIN', tie === on ? 'FULL JOIN' : 'JOIN'])} ${right}
      ON ${[tie, ...more()].join(' AND ')} ${where(d.r.chance(0.7) ? [p.anchor()] : [], more())}
      ORDER BY ${d.r.pick([`${p.order()}, ${c.order()}`, `${c.order()}, p.id`])} ${limit(d)}`,
    );
  },
  'odd subquery': (d) => {
    const [p, c, on] = related(d);
    const role = d.r.pick<Role>(['amount', 'category', 'price', 'gone']);
    const rest = `FROM ${c} ${where(d.r.pick([on, on, c.anchor()]), d.r.pick([c, c, p]).filters())}`;
    const [x, op, values] = [p.col(role), d.r.pick(['=', '<>', '<', '>=']), `SELECT ${c.col(role)} ${rest}`];
    const test = d.r.pick([
      `${x} IN (${values})`,
      `${x} NOT IN (${values})`,
      `${x} ${op} ANY (${values})`,
      `${x} ${op} ALL (${values})`,
      `${x} ${op} (${values} ORDER BY ${c.order()} LIMIT 1 OFFSET ${d.r.int(3)})`,
      `(SELECT count(*) ${rest}) ${op} ${d.r.int(3)}`,
      `EXISTS (SELECT max(${c.col(role)}) ${rest})`,
      `EXISTS (SELECT 1 ${rest} GROUP BY ${c.col(role)} HAVING count(*) > 1)`,
    ]);
    return numbered(
      'odd subquery',
      d.r.pick([
        `SELECT p.id, ${test} AS answer FROM ${p} ${shown(d, p)}`,
        `SELECT p.id FROM ${p} WHERE ${d.r.pick([test, `NOT (${test})`, `${test} OR ${p.anchor()}`])} ${p.page()}`,
      ]),
    );
  },
};

/**
 * Returns a write that moves rows into and out of indexes. `unused` returns a row number that the table has never had.
 */
export function drawWrite(d: Draw, unused: (t: Table) => number): Statement {
  const [p, c, on] = related(d);
  const t = c.table;
  const row = (n: number) => `(${t.columns.map((column) => param(column.value(n))).join(', ')})`;
  const column = d.r.pick(t.columns.filter((x) => !x.unique && !t.key.includes(x)));
  const some = () =>
    where(d.r.pick([c.one(), c.anchor(), `EXISTS (SELECT 1 FROM ${p} ${where(on, p.anchor())})`]), c.filters(2));
  const amount = columnOf(t, 'amount').name;
  return numbered(
    'write',
    d.r.pick([
      () => `INSERT INTO ${t.name} VALUES ${Array.from({ length: d.r.pick([1, 3, 100]) }, () => row(unused(t)))}`,
      () => `INSERT INTO ${t.name} VALUES ${row(t.rows > 0 ? d.row(t) : unused(t))}
      ON CONFLICT (${t.key.map((x) => x.name)}) DO UPDATE SET ${column.name} = excluded.${column.name}`,
      () => `UPDATE ${c} SET ${column.name} = ${param(column.value(d.row(t)))} ${some()}`,
      () => `UPDATE ${c} SET ${amount} = ${amount} + 1 WHERE ${c.filter()}`,
      () => `DELETE FROM ${c} ${some()} AND ${c.filter()}`,
    ])(),
  );
}

function kinds<F>(forms: Record<string, F>, text: (form: F, d: Draw) => string) {
  return Object.entries(forms).map(([kind, form]) => [kind, (d: Draw) => numbered(kind, text(form, d))] as const);
}
export const sqlKinds: Record<string, (d: Draw) => Statement> = Object.fromEntries([
  ...kinds(oneTable, (form, d) => form(d, single(d))),
  ...kinds(twoTables, (form, d) => form(d, ...related(d))),
  ...kinds(manyTables, (form, d) => form(d, allTables(d))),
]);
