// Builds random requests on a generated schema with Drizzle, Kysely and Prisma, and returns the SQL that they produce.
import { execFile } from 'node:child_process';
import { symlinkSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as dz from 'drizzle-orm';
import { customType, pgTable } from 'drizzle-orm/pg-core';
import { drizzle } from 'drizzle-orm/pg-proxy';
import * as ky from 'kysely';
import { jsonArrayFrom, jsonObjectFrom } from 'kysely/helpers/postgres';
import { installed } from '../../../clients/example.js';
import { makeTempDir } from '../server.js';
import { likePattern, type Condition, type Draw, type Parameter, type SortKey, type Statement } from './draw.js';
import { columnOf, type Column, type Relation, type Schema, type Table, type Value } from './schema.js';

export type Kinds = Record<string, (d: Draw) => Statement | Promise<Statement>>;
type Loose = any; // untyped, because the tables are generated at run time

// These functions return the field names at the two ends of a relation.
const toParent = (x: Relation) => x.ref.name.replace(/_id$/, '');
const toChildren = (x: Relation) => `${x.child.name}_by_${toParent(x)}`;
const byName = <T>(columns: Column[], value: (c: Column) => T) =>
  Object.fromEntries(columns.map((c) => [c.name, value(c)]));

/** A request for rows of a table, with their related rows nested inside them. */
interface Request {
  table: Table;
  columns: Column[];
  conditions: Condition[];
  order: SortKey[];
  limit?: number;
  parents: [Relation, Request][];
  children: [Relation, Request][];
}

function nested(d: Draw, table: Table, depth: number, list: Partial<Request>, from?: Relation): Request {
  const near = d.schema.relations.filter((x) => x !== from && (x.child === table || x.parent === table));
  const chosen = new Set(Array.from({ length: near.length > 0 ? depth : 0 }, () => d.r.pick(near)));
  const request: Request = { table, columns: d.columns(table), conditions: [], order: [], parents: [], children: [] };
  for (const x of chosen) {
    const below = d.r.int(depth);
    if (x.child === table) {
      request.parents.push([x, nested(d, x.parent, below, {}, x)]);
    } else {
      const limit = d.r.pick([1, 3, 10, x.child === d.schema.children ? 20 : undefined]);
      const own = { conditions: d.filters(x.child, 1), order: d.newest(x.child), limit };
      request.children.push([x, nested(d, x.child, below, own, x)]);
    }
  }
  return { ...request, ...list };
}

function drawRequest(d: Draw, depth: number): Request {
  const table = depth > 0 ? d.r.pick([d.relation().parent, d.table()]) : d.table();
  const row = d.row(table);
  const one = table.key.map((column): Condition => ({ column, op: '=', values: [column.value(row)!] }));
  const search = d.r.chance(0.1) ? [d.search(table)] : [];
  return nested(
    d,
    table,
    depth,
    d.r.chance(0.3)
      ? { conditions: one, limit: 1 }
      : { conditions: [...d.conditions(table), ...search], order: d.order(table), limit: Math.min(d.limit(), 50) },
  );
}

export function drizzleKinds(schema: Schema): Kinds {
  const tables: Loose = Object.fromEntries(
    schema.tables.map((t) => [
      t.name,
      pgTable(
        t.name,
        byName(t.columns, (c) => customType({ dataType: () => c.type })(c.name)),
      ),
    ]),
  );
  const relations = schema.tables.map((t) => [
    `${t.name}_relations`,
    dz.relations(tables[t.name], ({ one, many }) =>
      Object.fromEntries(
        schema.relations.flatMap((x) => {
          const [parent, child, relationName] = [tables[x.parent.name], tables[x.child.name], toChildren(x)];
          const up = () => one(parent, { fields: [child[x.ref.name]], references: [parent.id], relationName });
          return [
            ...(x.child === t ? [[toParent(x), up()]] : []),
            ...(x.parent === t ? [[relationName, many(child, { relationName })]] : []),
          ];
        }),
      ),
    ),
  ]);
  const db: Loose = drizzle(async () => ({ rows: [] }), { schema: { ...tables, ...Object.fromEntries(relations) } });

  const test = (t: Loose, c: Condition) => {
    const [x, [a, b]] = [t[c.column.name], c.values];
    return {
      '=': () => dz.eq(x, a),
      '<>': () => dz.ne(x, a),
      '<': () => dz.lt(x, a),
      '>=': () => dz.gte(x, a),
      between: () => dz.between(x, a, b),
      in: () => dz.inArray(x, c.values),
      null: () => dz.isNull(x),
      'not null': () => dz.isNotNull(x),
      begins: () => dz.like(x, likePattern(c)),
      contains: () => dz.like(x, likePattern(c)),
      'contains any case': () => dz.ilike(x, likePattern(c)),
    }[c.op]();
  };
  const all = (t: Loose, conditions: Condition[], ...more: Loose[]) =>
    dz.and(...more, ...conditions.map((c) => test(t, c)));
  const sorted = (t: Loose, keys: SortKey[]) => keys.map((k) => (k.desc ? dz.desc : dz.asc)(t[k.column.name]));
  const config = (q: Request): Loose => ({
    columns: byName(q.columns, () => true),
    limit: q.limit,
    where: (t: Loose) => all(t, q.conditions),
    orderBy: (t: Loose) => sorted(t, q.order),
    with: Object.fromEntries([
      ...q.parents.map(([x, inner]) => [toParent(x), config(inner)]),
      ...q.children.map(([x, inner]) => [toChildren(x), config(inner)]),
    ]),
  });
  const statement = (kind: string, query: Loose): Statement => ({
    kind,
    sql: query.toSQL().sql,
    values: query.toSQL().params,
  });
  return {
    'drizzle relations': (d) => {
      const q = drawRequest(d, d.r.range(1, 2));
      return statement('drizzle relations', db.query[q.table.name].findMany(config(q)));
    },
    'drizzle select': (d) => {
      const x = d.r.pick(schema.relations.filter((x) => x.parent !== x.child));
      const [p, c] = [tables[x.parent.name], tables[x.child.name]];
      const on = dz.eq(c[x.ref.name], p.id);
      const page = (query: Loose, t: Table, ...more: Loose[]) =>
        query
          .where(all(tables[t.name], d.conditions(t), ...more))
          .orderBy(...sorted(tables[t.name], d.order(t)))
          .limit(d.limit())
          .offset(d.r.pick([0, 0, 40]));
      const some = () =>
        db
          .select()
          .from(c)
          .where(all(c, d.filters(x.child), on));
      return statement(
        'drizzle select',
        d.r.pick([
          () => page(db.select().from(c), x.child),
          () => page(db.select().from(c)[d.r.pick(['leftJoin', 'innerJoin'])](p, on), x.child),
          () => page(db.select().from(p), x.parent, d.r.pick([dz.exists, dz.notExists])(some())),
          () => page(db.select({ id: p.id, n: db.$count(c, on) }).from(p), x.parent),
          () =>
            page(
              db
                .select({ id: p.id, n: dz.count(c[x.ref.name]) })
                .from(p)
                .leftJoin(c, on)
                .groupBy(p.id),
              x.parent,
            ),
          () =>
            db
              .select({ n: dz.count() })
              .from(c)
              .where(all(c, d.conditions(x.child))),
        ])(),
      );
    },
  };
}

export function kyselyKinds(): Kinds {
  const db: Loose = new ky.Kysely({
    dialect: {
      createAdapter: () => new ky.PostgresAdapter(),
      createDriver: () => new ky.DummyDriver(),
      createIntrospector: (of) => new ky.PostgresIntrospector(of),
      createQueryCompiler: () => new ky.PostgresQueryCompiler(),
    },
  });
  const test = (eb: Loose, alias: string, c: Condition) => {
    const x = `${alias}.${c.column.name}`;
    switch (c.op) {
      case 'between':
        return eb.between(x, ...c.values);
      case 'in':
        return eb(x, 'in', c.values);
      case 'null':
      case 'not null':
        return eb(x, c.op === 'null' ? 'is' : 'is not', null);
      case 'begins':
      case 'contains':
        return eb(x, 'like', likePattern(c));
      case 'contains any case':
        return eb(x, 'ilike', likePattern(c));
      default:
        return eb(x, c.op, c.values[0]);
    }
  };
  const narrowed = (query: Loose, alias: string, conditions: Condition[]) =>
    conditions.reduce((q, c) => q.where((eb: Loose) => test(eb, alias, c)), query);
  const select = (from: Loose, q: Request, depth: number): Loose => {
    const [t, inner] = [`t${depth}`, `t${depth + 1}`];
    let query = from.selectFrom(`${q.table.name} as ${t}`).select(q.columns.map((c) => `${t}.${c.name}`));
    query = query.select((eb: Loose) => [
      ...q.parents.map(([x, of]) =>
        jsonObjectFrom(select(eb, of, depth + 1).whereRef(`${inner}.id`, '=', `${t}.${x.ref.name}`)).as(toParent(x)),
      ),
      ...q.children.map(([x, of]) =>
        jsonArrayFrom(select(eb, of, depth + 1).whereRef(`${inner}.${x.ref.name}`, '=', `${t}.id`)).as(toChildren(x)),
      ),
    ]);
    query = q.order.reduce((sorted, k) => sorted.orderBy(`${t}.${k.column.name}`, k.desc ? 'desc' : 'asc'), query);
    return narrowed(q.limit ? query.limit(q.limit) : query, t, q.conditions);
  };
  const statement = (kind: string, query: Loose): Statement => ({
    kind,
    sql: query.compile().sql,
    values: query.compile().parameters,
  });
  return {
    'kysely relations': (d) => statement('kysely relations', select(db, drawRequest(d, d.r.range(1, 2)), 0)),
    'kysely select': (d) => {
      const x = d.relation();
      const list = (t: Table) =>
        select(db, nested(d, t, 0, { conditions: d.conditions(t), order: d.order(t), limit: d.limit() }), 0);
      const children = (eb: Loose) =>
        narrowed(eb.selectFrom(`${x.child.name} as c`), 'c', d.filters(x.child, 1)).whereRef(
          `c.${x.ref.name}`,
          '=',
          't0.id',
        );
      const time = `c.${columnOf(x.child, 'time').name}`;
      return statement(
        'kysely select',
        d.r.pick([
          () =>
            list(x.child)
              .innerJoin(`${x.parent.name} as p`, 'p.id', `t0.${x.ref.name}`)
              .select(`p.${columnOf(x.parent, 'label').name} as parent`),
          () => list(x.parent).where((eb: Loose) => eb.exists(children(eb).select(time))),
          () => list(x.parent).select((eb: Loose) => children(eb).select(eb.fn.countAll().as('n')).as('n')),
          () =>
            list(x.parent)
              .select('latest.at')
              .leftJoinLateral(
                (eb: Loose) => children(eb).select(`${time} as at`).orderBy(time, 'desc').limit(1).as('latest'),
                (on: Loose) => on.onTrue(),
              ),
        ])(),
      );
    },
  };
}

function prismaModels(schema: Schema): string {
  const types: Record<string, string> = {
    BIGINT: 'BigInt',
    INT: 'Int',
    UUID: 'String @db.Uuid',
    TEXT: 'String',
    'VARCHAR(20)': 'String',
    TIMESTAMP: 'DateTime',
    TIMESTAMPTZ: 'DateTime @db.Timestamptz',
    BOOLEAN: 'Boolean',
    JSONB: 'Json',
    'NUMERIC(10,2)': 'Decimal @db.Decimal(10, 2)',
  };
  const optional = (c: Column) => (c.nullable ? '?' : '');
  const models = schema.tables.map((t) => [
    `model ${t.name} {`,
    ...t.columns.map((c) => `${c.name} ${types[c.type].replace(/\w+/, `$&${optional(c)}`)}`),
    ...schema.relations
      .filter((x) => x.child === t)
      .map(
        (x) =>
          `${toParent(x)} ${x.parent.name}${optional(x.ref)} ` +
          `@relation("${toChildren(x)}", fields: [${x.ref.name}], references: [id])`,
      ),
    ...schema.relations
      .filter((x) => x.parent === t)
      .map((x) => `${toChildren(x)} ${x.child.name}[] @relation("${toChildren(x)}")`),
    `@@id([${t.key.map((c) => c.name)}])`,
    '}',
  ]);
  return [
    'generator client {',
    'provider = "prisma-client-js"',
    'output = "generated"',
    'previewFeatures = ["relationJoins"]',
    '}',
    'datasource db {',
    'provider = "postgresql"',
    '}',
    ...models.flat(),
    '',
  ].join('\n');
}

/**
 * Returns the statement generators for Prisma. Prisma builds later statements of a request from the results of earlier
 * ones, so it runs against the PostgreSQL instance in `connection`, whose tables must be populated. Each generator
 * returns the last statement that Prisma sent.
 */
export async function prismaKinds(
  schema: Schema,
  namespace: string,
  connection: object,
): Promise<{ kinds: Kinds; close(): Promise<void> }> {
  const dir = makeTempDir();
  symlinkSync(installed('prisma', 'node_modules'), join(dir, 'node_modules'));
  writeFileSync(join(dir, 'schema.prisma'), prismaModels(schema));
  await promisify(execFile)('node_modules/.bin/prisma', ['generate'], {
    cwd: dir, // The `env` option disables Prisma's downloads and telemetry.
    env: { PATH: process.env.PATH, HOME: dir, PRISMA_SCHEMA_ENGINE_BINARY: '/bin/false', CHECKPOINT_DISABLE: '1' },
  });
  const load = createRequire(join(dir, 'index.js'));
  const pool = new (load('pg').Pool)({ ...connection, max: 1 });
  const send = pool.query.bind(pool);
  let sent: { text: string; values: Parameter[] }[] = [];
  pool.query = (query: Loose, ...rest: Loose[]) => (sent.push(query), send(query, ...rest));
  const adapter = new (load('@prisma/adapter-pg').PrismaPg)(pool, { schema: namespace });
  const db = new (load('./generated').PrismaClient)({ adapter });

  const typed = (c: Column, v: Value) => (c.type.startsWith('TIMESTAMP') ? new Date(`${v}Z`) : v);
  const test = (c: Condition) => {
    const values = c.values.map((v) => typed(c.column, v));
    const [a, b] = values;
    return {
      [c.column.name]: {
        '=': { equals: a },
        '<>': { not: a },
        '<': { lt: a },
        '>=': { gte: a },
        between: { gte: a, lte: b },
        in: { in: values },
        null: null,
        'not null': { not: null },
        begins: { startsWith: a },
        contains: { contains: a },
        'contains any case': { contains: a, mode: 'insensitive' },
      }[c.op],
    };
  };
  const all = (conditions: Condition[], ...more: object[]) => ({ AND: [...conditions.map(test), ...more] });
  const sorted = (keys: SortKey[]) => keys.map((k) => ({ [k.column.name]: k.desc ? 'desc' : 'asc' }));
  const fields = (q: Request): Loose => ({
    ...byName(q.columns, () => true),
    ...Object.fromEntries(q.parents.map(([x, inner]) => [toParent(x), { select: fields(inner) }])),
    ...Object.fromEntries(q.children.map(([x, inner]) => [toChildren(x), list(inner)])),
  });
  const list = (q: Request) => ({
    select: fields(q),
    where: all(q.conditions),
    orderBy: sorted(q.order),
    take: q.limit,
  });
  const statement = async (kind: string, request: () => Promise<unknown>): Promise<Statement> => {
    sent = [];
    // Ignore an error after a statement was sent, because it may be a timeout.
    await request().catch((e) => (sent.length > 0 ? undefined : Promise.reject(e)));
    const { text, values } = sent.at(-1)!;
    return { kind, sql: text, values: values.map((v) => (typeof v === 'bigint' ? Number(v) : v)) };
  };
  const kinds: Kinds = {
    'prisma relations': (d) => {
      const [q, relationLoadStrategy] = [drawRequest(d, d.r.range(1, 2)), d.r.pick(['join', 'query'])];
      return statement('prisma relations', () => db[q.table.name].findMany({ ...list(q), relationLoadStrategy }));
    },
    'prisma select': (d) => {
      const x = d.relation();
      const [parents, children] = [db[x.parent.name], db[x.child.name]];
      const page = (t: Table, ...more: object[]) => ({
        where: all(d.conditions(t), ...more),
        orderBy: sorted(d.order(t)),
        take: d.limit(),
      });
      const [category, amount] = [columnOf(x.child, 'category').name, columnOf(x.child, 'amount').name];
      const quantifier = d.r.pick(['some', 'some', 'none', 'every']);
      return statement(
        'prisma select',
        d.r.pick([
          () => parents.findMany(page(x.parent, { [toChildren(x)]: { [quantifier]: all([d.filter(x.child)]) } })),
          () => children.findMany(page(x.child, { [toParent(x)]: all([d.anchor(x.parent)]) })),
          () => parents.findMany({ ...page(x.parent), include: { _count: { select: { [toChildren(x)]: true } } } }),
          () =>
            parents.findMany({ ...page(x.parent), orderBy: [{ [toChildren(x)]: { _count: 'desc' } }, { id: 'asc' }] }),
          () =>
            db[schema.children.name].findMany({
              ...page(schema.children),
              orderBy: sorted(d.newest(schema.children)),
              skip: 1,
              cursor: { id: d.value(schema.children, schema.children.key[0]) },
            }),
          () => children.count({ where: all(d.conditions(x.child)) }),
          () => children.aggregate({ where: all(d.conditions(x.child)), _sum: { [amount]: true }, _count: true }),
          () => children.groupBy({ by: [category], where: all(d.conditions(x.child)), _count: true }),
        ]),
      );
    },
  };
  return { kinds, close: () => pool.end() };
}
