// Runs a statement over the PostgreSQL protocol on both KalamDB and PostgreSQL 15, and collects everything that a
// driver would receive.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { Postgres } from './pg.js';
import { Server } from './server.js';
import { Wire, bind, describe, execute, fieldsOf, parse, query, rowOf, sync, type Message } from './wire.js';

export type Value = string | Buffer | null; // A Buffer is sent in binary format.
export interface PgRequest {
  sql: string;
  values?: Value[];
  oids?: number[]; // parameter type OIDs; if omitted, the server infers the types
  binary?: boolean; // true to request the results in binary format
  simple?: boolean; // true to send a simple Query instead of using the extended protocol
}
export interface Column {
  name: string;
  oid: number;
  length: number;
  modifier: number;
}
export interface PgResult {
  params?: number[];
  columns?: Column[];
  rows: (Buffer | null)[][];
  tags: string[];
  error?: Record<string, string>; // fields of the ErrorResponse, keyed by their type letters
  state: string; // transaction status from ReadyForQuery
}

function columnsOf({ body }: Message): Column[] {
  const columns = [];
  for (let n = body.readInt16BE(0), at = 2; n > 0; n--) {
    const end = body.indexOf(0, at);
    const [oid, length, modifier] = [body.readInt32BE(end + 7), body.readInt16BE(end + 11), body.readInt32BE(end + 13)];
    columns.push({ name: body.toString('utf8', at, end), oid, length, modifier });
    at = end + 19;
  }
  return columns;
}

// Runs a statement and collects its responses. With the extended protocol, the columns come from describing the
// statement before its parameters are bound.
export async function runQuery(wire: Wire, a: PgRequest): Promise<PgResult> {
  if (a.simple) {
    wire.send(query(a.sql));
  } else {
    wire.send(parse(a.sql, '', a.oids), describe('S'), bind(a.values, '', '', [a.binary ? 1 : 0]), execute(), sync);
  }
  const all = await wire.until();
  const of = (letter: string) => all.filter((m) => m.letter === letter);
  const [types] = of('t');
  if (all.at(-1)?.letter !== 'Z') {
    throw new Error(`the connection closed during: ${a.sql}`);
  }
  return {
    params: types && Array.from({ length: types.body.readUInt16BE(0) }, (_, i) => types.body.readInt32BE(2 + 4 * i)),
    columns: of('T').map(columnsOf).at(-1),
    rows: of('D').map(rowOf),
    tags: of('C').map((m) => m.body.toString().slice(0, -1)),
    error: of('E').map(fieldsOf)[0],
    state: all.at(-1)!.body.toString(),
  };
}

// A pair of connections: `here` to KalamDB and `there` to PostgreSQL.
export class Pair {
  constructor(
    readonly here: Wire,
    readonly there: Wire,
  ) {}
  runQuery(a: PgRequest): Promise<[here: PgResult, there: PgResult]> {
    return Promise.all([runQuery(this.here, a), runQuery(this.there, a)]);
  }
  async ok(sql: string): Promise<void> {
    await Promise.all([this.here.rows(sql), this.there.rows(sql)]);
  }
}

/** Asserts that both servers return the same rows, command tags and SQLSTATE, and returns the SQLSTATE. */
export async function same(pair: Pair, sql: string): Promise<string | undefined> {
  const results = await pair.runQuery({ sql, simple: true });
  const [here, there] = results.map((r) => r.error?.C ?? [r.tags, r.rows.map((row) => row.map((v) => v?.toString()))]);
  assert.deepEqual(
    { sql, result: here, message: here === there ? undefined : results[0].error?.M },
    { sql, result: there, message: undefined },
  );
  return results[1].error?.C;
}

/** A KalamDB server and a PostgreSQL instance that are started and stopped together. */
export class ServerPair {
  private readonly wires: Wire[] = [];
  private constructor(
    readonly server: Server,
    private readonly postgres: Postgres,
  ) {}
  static async start(env: Record<string, string> = {}): Promise<ServerPair> {
    const [server, postgres] = await Promise.all([Server.start({ env }), Postgres.start()]);
    await server.createUser('ada', 'dba');
    return new ServerPair(server, postgres);
  }
  async connectAs(here: string, there: string): Promise<Pair> {
    const pair = new Pair(
      await Wire.connect(this.server, { user: here }),
      await Wire.connect(join(this.postgres.dir, '.s.PGSQL.5432'), {
        user: there,
        parameters: { database: 'postgres' },
      }),
    );
    this.wires.push(pair.here, pair.there);
    return pair;
  }
  // Connects to both servers, creates `schema` on each, and makes it the search path.
  async connect(schema: string): Promise<Pair> {
    const pair = await this.connectAs('ada', 'postgres');
    await pair.ok(`CREATE SCHEMA ${schema}`);
    await pair.ok(`SET search_path = ${schema}`);
    return pair;
  }
  async stop(): Promise<void> {
    this.wires.forEach((w) => w.close());
    await Promise.all([this.server.stop(), this.postgres.stop()]);
  }
}
