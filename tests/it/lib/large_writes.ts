// Each kind of large write, and a server with little memory to run them on.
import assert from 'node:assert/strict';
import type { Client } from './http.js';
import { Agent } from './mcp.js';
import { withMemory } from './memory_limit.js';
import { Server } from './server.js';
import { copyData, copyDone, fieldsOf, PASSWORD, query, Wire } from './wire.js';

const STEP = 2000; // rows that every server can write in one statement
const VALUES_MAX = 70_000; // rows that fit into the longest statement
const BODY = 'repeat(md5(g::TEXT), 5)';
const COLUMNS = '(id INT PRIMARY KEY, room INT, body TEXT)';
export const USERS = ['u0', 'u1', 'u2', 'u3'];

export type Failure = { message: string; hint?: string } | null | undefined;
export interface Target {
  server: Server;
  root: Client;
  table: string;
  rows: number;
}
export interface Write {
  /** Creates the table. By default, it is a SHARED table with all rows. */
  create?(target: Target): Promise<unknown>;
  run(target: Target): Promise<Failure>;
  /** A query whose result changes if the write succeeds. */
  state?(table: string): string;
}

async function fill(client: Client, table: string, rows: number, room = 'g % 100'): Promise<void> {
  for (let at = 0; at < rows; at += STEP) {
    await client.ok(`INSERT INTO ${table} SELECT g, ${room}, ${BODY} FROM generate_series($1::INT + 1, $2::INT) g`, [
      at,
      at + STEP,
    ]);
  }
}
export const empty = ({ root, table }: Target, options = '') =>
  root.all(`CREATE TABLE ${table} ${COLUMNS} ${options}; CREATE INDEX ON ${table} (room, id)`);
export async function filled(target: Target, options = ''): Promise<void> {
  await empty(target, options);
  await fill(target.root, target.table, target.rows);
}
async function ofUsers({ server, root, table, rows }: Target): Promise<void> {
  await root.ok(`CREATE USER TABLE ${table} ${COLUMNS}`);
  for (const user of USERS) await fill(await server.login(user), table, rows / USERS.length);
}
const sql = (text: (table: string, rows: number) => string) => async (target: Target) =>
  (await target.root.sql(text(target.table, target.rows))).error;
const update = sql((t) => `UPDATE ${t} SET room = room + 1 WHERE TRUE`);
const schema = (t: string) => `SELECT (SELECT count(*) FROM pg_attribute WHERE attrelid = '${t}'::regclass),
  (SELECT count(*) FROM pg_index WHERE indrelid = '${t}'::regclass)`;
const allUsers = (t: string) => `EXECUTE AS ALL USERS (SELECT count(*), sum(room) FROM ${t})`;

/** Sends the requests over the PostgreSQL protocol, and returns the first error. */
async function overWire({ server }: Target, requests: Buffer[][]): Promise<Failure> {
  const wire = await Wire.connect(server, { user: 'admin1', password: PASSWORD });
  try {
    for (const messages of requests) {
      wire.send(...messages);
      const responses = await wire.until();
      assert.equal(responses.at(-1)?.letter, 'Z');
      const error = responses.find((m) => m.letter === 'E');
      if (error) return { message: fieldsOf(error).M, hint: fieldsOf(error).H };
    }
    return undefined;
  } finally {
    wire.close();
  }
}
const steps = (rows: number) => Array.from({ length: rows / STEP }, (_, i) => i * STEP);
const insertStep = (table: string, at: number) =>
  `INSERT INTO ${table} SELECT g, 1, ${BODY} FROM generate_series(${at + 1}, ${at + STEP}) g`;
export const numbers = (from: number, n: number) => Array.from({ length: n }, (_, i) => from + i + 1);

export const writes: Record<string, Write> = {
  'INSERT ... SELECT': {
    create: empty,
    run: sql((t, rows) => `INSERT INTO ${t} SELECT g, 1, ${BODY} FROM generate_series(1, ${rows}) g`),
  },
  'INSERT of wide rows': {
    create: empty,
    run: sql(
      (t, rows) => `INSERT INTO ${t} SELECT g, 1, repeat('x', 1000000) FROM generate_series(1, ${rows / 1000}) g`,
    ),
  },
  VALUES: {
    create: empty,
    run: sql(
      (t, rows) => `INSERT INTO ${t} VALUES ${numbers(0, Math.min(rows, VALUES_MAX)).map((id) => `(${id},1,'x')`)}`,
    ),
  },
  UPDATE: { run: update },
  DELETE: { run: sql((t) => `DELETE FROM ${t} WHERE TRUE`) },
  MERGE: {
    run: sql(
      (t, rows) => `MERGE INTO ${t} USING generate_series(${rows / 2}, ${rows * 1.5}) g ON id = g
        WHEN MATCHED THEN UPDATE SET room = -1 WHEN NOT MATCHED THEN INSERT VALUES (g, 1, ${BODY})`,
    ),
  },
  COPY: {
    create: empty,
    run: (target) => {
      const lines = (at: number) => numbers(at, STEP).map((id) => `${id},1,${'x'.repeat(160)}\n`);
      const data = steps(target.rows).map((at) => copyData(lines(at).join('')));
      return overWire(target, [[query(`COPY ${target.table} FROM STDIN (FORMAT csv)`), ...data, copyDone]]);
    },
  },
  TRUNCATE: { run: sql((t) => `TRUNCATE ${t}`) },
  'a cascade': {
    async create({ root, table, rows }) {
      await root.all(`CREATE TABLE ${table}_rooms (id INT PRIMARY KEY); INSERT INTO ${table}_rooms VALUES (1);
        CREATE TABLE ${table} (id INT PRIMARY KEY, room INT REFERENCES ${table}_rooms ON DELETE CASCADE, body TEXT)`);
      await fill(root, table, rows, '1');
    },
    run: sql((t) => `DELETE FROM ${t}_rooms WHERE id = 1`),
  },
  'ADD COLUMN': { run: sql((t) => `ALTER TABLE ${t} ADD token UUID DEFAULT gen_random_uuid()`), state: schema },
  'EXECUTE AS ALL USERS': {
    create: ofUsers,
    run: sql((t) => `BEGIN; EXECUTE AS ALL USERS (UPDATE ${t} SET room = room + 1 WHERE TRUE); COMMIT`),
    state: allUsers,
  },
  'an open transaction': {
    create: empty,
    run: (target) => {
      const inserts = steps(target.rows).map((at) => insertStep(target.table, at));
      return overWire(
        target,
        ['BEGIN', ...inserts, 'COMMIT'].map((text) => [query(text)]),
      );
    },
  },
  'CREATE INDEX': { run: sql((t) => `CREATE INDEX ON ${t} (body, room)`), state: schema },
  'CREATE INDEX in a transaction': {
    run: sql((t) => `BEGIN; CREATE UNIQUE INDEX ON ${t} (body, room); COMMIT`),
    state: schema,
  },
  HISTORY: { create: (target) => filled(target, "WITH (HISTORY = '1 day')"), run: update },
  'a topic': {
    async create(target) {
      await filled(target);
      await target.root.all(`CREATE TOPIC default.${target.table}_events;
        ALTER TOPIC default.${target.table}_events ADD SOURCE ${target.table} ON UPDATE WITH (payload = 'full')`);
    },
    run: update,
  },
  UNDO: {
    async create({ root, table, rows }) {
      await root.ok(`CREATE USER TABLE ${table} ${COLUMNS} WITH (HISTORY = '1 day')`);
      const agent = await Agent.create(root, table, `SCOPE = 'read, write', MAX_WRITES = NULL`);
      for (const at of steps(rows)) {
        await agent.write(insertStep(table, at));
      }
    },
    run: sql((t) => `UNDO ALL BY TOKEN '${t}'`),
  },
};

export async function start(mib: number): Promise<Server> {
  const server = await Server.start({
    config: {
      'server.workers': 2,
      'execution.query_threads': 4,
      'execution.writers': 1,
    },
    wrapper: withMemory(mib),
  });
  await server.root().ok('CREATE USER TABLE notes (id INT PRIMARY KEY)');
  await server.createUser('admin1', 'dba');
  for (const user of USERS) await server.createUser(user);
  return server;
}
