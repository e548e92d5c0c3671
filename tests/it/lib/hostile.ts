// A user who sends the statements of growth.ts over HTTP, the PostgreSQL protocol and MCP, and checks each response.
import assert from 'node:assert/strict';
import { Growth, growthRows, growthSetUp } from './growth.js';
import type { Client } from './http.js';
import { Agent } from './mcp.js';
import type { Random } from './random.js';
import { isSanitized, Server, type Config } from './server.js';
import { bind, describe, execute, fieldsOf, parse, PASSWORD, query, sync, Wire } from './wire.js';

/**
 * Starts a server with a memory limit of 1 GB, creates the tables of growth.ts and the user "hostile", and returns
 * both. Sanitizer builds run without the limit, because they reserve terabytes of address space.
 */
export async function startTarget(config: Config): Promise<{ server: Server; user: Client }> {
  const server = await Server.start({ config, wrapper: isSanitized ? [] : ['prlimit', `--data=${2 ** 30}`] });
  await server.root().all(['SET statement_timeout = 0', ...growthSetUp].join(';'));
  const user = await server.createUser('hostile');
  await user.all(growthRows.join(';'));
  return { server, user };
}

export const protocols = ['http', 'query', 'session', 'extended', 'mcp query', 'mcp write'] as const;
export type Protocol = (typeof protocols)[number];

export class Hostile {
  private readonly growth: Growth;
  private constructor(
    private readonly random: Random,
    maxBytes: number,
    private readonly user: Client,
    private readonly connectWire: () => Promise<Wire>,
    private wire: Wire,
    private readonly agent: Agent,
  ) {
    this.growth = new Growth(random, maxBytes);
  }

  static async connect(server: Server, user: Client, random: Random, maxBytes: number): Promise<Hostile> {
    const connectWire = () => Wire.connect(server, { user: user.user, password: PASSWORD });
    const agent = await Agent.create(user, `agent${random.int(1e9)}`);
    return new Hostile(random, maxBytes, user, connectWire, await connectWire(), agent);
  }

  next(): { protocol: Protocol; sql: string } {
    const { growth } = this;
    const protocol = this.random.pick(protocols);
    const sql = {
      http: () => growth.request(),
      query: () => growth.request(),
      session: () => growth.sessionStatement(),
      extended: () => (this.random.chance(0.7) ? growth.read() : growth.write()),
      'mcp query': () => growth.read(),
      'mcp write': () => growth.write(),
    }[protocol]();
    return { protocol, sql };
  }

  /** Returns the error message, or undefined on success. Throws on an internal error or a crash. */
  async send(protocol: Protocol, sql: string): Promise<string | undefined> {
    try {
      switch (protocol) {
        case 'http':
          return await this.overHttp(sql);
        case 'query':
        case 'session':
          return await this.overPostgres(query(sql));
        case 'extended':
          return await this.overPostgres(parse(sql), describe('S'), bind(), execute(), sync);
        case 'mcp query':
          return await this.overMcp('query', { sql });
        case 'mcp write':
          return await this.overMcp('write', { statements: [{ sql }], reason: 'a test' });
      }
    } catch (cause) {
      throw new Error(`${protocol}, ${sql.length} bytes: ${sql.slice(0, 2000)}`, { cause });
    }
  }

  private async overHttp(sql: string): Promise<string | undefined> {
    const reply = await this.user.post('/v1/api/sql', { sql });
    if (reply.ok) {
      return undefined;
    }
    const text = await reply.text();
    assert.notEqual(reply.status, 500, text.slice(0, 1000));
    return JSON.parse(text).error.message;
  }

  private async overPostgres(...messages: Buffer[]): Promise<string | undefined> {
    let error: Record<string, string> | undefined;
    this.wire.send(...messages);
    for (let m = await this.wire.next(); m?.letter !== 'Z'; m = await this.wire.nextAfterRows()) {
      if (m === undefined) {
        // The server closes the session if a message exceeds the user's memory limit.
        assert.equal(error?.C, '53200', `the connection was closed: ${error?.M}`);
        this.wire = await this.connectWire();
        return error.M;
      }
      error = m.letter === 'E' ? fieldsOf(m) : error;
    }
    await this.wire.exec('ROLLBACK');
    await this.wire.exec('DISCARD ALL');
    assert.ok(!error?.C.startsWith('XX'), error?.M);
    return error?.M;
  }

  private async overMcp(tool: string, args: Record<string, unknown>): Promise<string | undefined> {
    const { http, isError, text, structured } = await this.agent.call(tool, args);
    assert.ok(http !== 500 && structured.error !== 'INTERNAL_ERROR', text);
    return isError ? text : undefined;
  }

  close(): void {
    this.wire.close();
  }
}
