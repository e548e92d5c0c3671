// Soak test: no statement may crash the server, cause an internal error, or delay other users.
//
// An administrator and an ordinary user send random statements (lib/statements.ts) over several connections, while the
// test times the INSERTs of a third user. Each failure is reproduced on a new server, shrunk to as few statements as
// possible, and printed. The statements are sent in rounds, each on a new server.
//
// Runs alone: it times statements, and uses all processors.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { readFileSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import type { Client } from '../lib/http.js';
import { long, scaled, seeded, sleep, type Random } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { shortest } from '../lib/shortest.js';
import { Statements, type Statement } from '../lib/statements.js';
import { Socket, type Message } from '../lib/ws.js';

const slow = isSanitized ? 10 : 1; // multiplies all timeouts
const ROUNDS = scaled(1);
const ROUND_STATEMENTS = long ? 10_000 : 1000;
const CONNECTIONS = 4;
const STATEMENT_MS = 3000;
// Time allowed for a response. It is well above STATEMENT_MS, because the machine may be busy.
const LATE_MS = 30_000 * slow;
const SHRINK_MS = 60_000 * slow;
const KEPT = 2000; // number of recent statements that are kept to reproduce a failure
const LIVE = 20; // maximum number of open subscriptions

interface Fault {
  what: string; // identifies the failure; excludes details that vary between occurrences
  text: string;
}
interface Outcome {
  text: string;
  ok: boolean;
  internalError: boolean; // true if the server reported an internal error
}

// Finds the cause of a crash in the log. `line` is the error without its numbers, and `text` is the log from there on.
function reason(server: Server): { line: string; text: string } {
  const log = readFileSync(server.logFile, 'utf8');
  const found = /(panic:|runtime error:|ERROR: )([^\n]*)[^]*/.exec(log);
  return { line: (found?.[2] ?? '').replace(/0x\w+|\d+/g, ''), text: (found?.[0] ?? log.slice(-3000)).slice(0, 5000) };
}

// A server under test, with clients for an administrator and an ordinary user.
class Target {
  private readonly followed: Socket[] = [];
  private readonly changes = { dba: ['1'], user: ['1'] }; // the most recent change ids of each client
  private constructor(
    readonly server: Server,
    private readonly clients: Record<Statement['as'], Client>,
  ) {}

  static async start({ setUp, rows }: Statements): Promise<Target> {
    const server = await Server.start({
      config: {
        'execution.statement_timeout_ms': STATEMENT_MS,
        'storage.credentials_secret': 'x'.repeat(40),
        // disables slow statement warnings, which would clutter the log in failure reports
        'logging.slow_statement_ms': 0,
      },
    });
    const dba = server.root();
    const user = await server.createUser('hostile');
    await dba.all(['SET statement_timeout = 0', ...setUp, ...rows].join(';'));
    for (const sql of rows) {
      await user.sql(sql); // the result is ignored, because the user may not write to SHARED tables
    }
    return new Target(server, { dba, user });
  }

  private async execute(client: Client, body: unknown): Promise<Outcome> {
    const reply = await fetch(`${client.url}/v1/api/sql`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', authorization: `Bearer ${client.token}` },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(LATE_MS),
    });
    const text = await reply.text();
    return { text, ok: reply.ok, internalError: reply.status === 500 };
  }

  // Subscribes to a live query and returns its first message. The subscription stays open until there are LIVE newer
  // ones.
  private async follow(client: Client, sql: string): Promise<Outcome> {
    const socket = await Socket.open(client, { keep: false });
    const first = await new Promise<Message>((done, fail) => {
      const late = AbortSignal.timeout(LATE_MS);
      late.addEventListener('abort', () => fail(late.reason));
      socket.ws.once('close', (code, closeReason) => fail(new Error(`the socket was closed: ${code} ${closeReason}`)));
      socket.onMessage = done;
      socket.subscribe('live', sql);
    });
    this.followed.push(socket);
    this.followed.splice(0, this.followed.length - LIVE).forEach((old) => old.drop());
    return { text: JSON.stringify(first), ok: first.type !== 'error', internalError: first.code === 'INTERNAL_ERROR' };
  }

  /** Sends a statement. Returns whether it succeeded, or a Fault if the server misbehaved. */
  async send({ sql, params, as, live }: Statement): Promise<boolean | Fault> {
    const own = sql
      .replaceAll("'/tmp/", `'${this.server.dir}/`)
      .replace('SOME_CHANGE', () => this.changes[as].shift() ?? '1');
    const client = this.clients[as];
    try {
      const { text, ok, internalError } = await (live
        ? this.follow(client, own)
        : this.execute(client, { sql: own, params }));
      const change = /"change_id":"(\d+)"/.exec(text);
      this.changes[as] = change ? [...this.changes[as].slice(-4), change[1]] : this.changes[as];
      return internalError ? this.logged(text) : ok;
    } catch (e) {
      if ((e as Error).name === 'TimeoutError') {
        return { what: 'late', text: `no response after ${LATE_MS} ms` };
      }
      if (/^upgrade refused: (?!500)/.test((e as Error).message)) {
        return false; // the WebSocket upgrade was rejected: the user has lost access, or has too many connections
      }
      return (await this.ended(5000)) ?? { what: 'cut off', text: String((e as Error).cause ?? e) };
    }
  }

  // Builds a Fault from an internal error. An ordinary user receives only the request id, so the details are read from
  // the log.
  private logged(outcome: string): Fault {
    const id = /request id (\w+)/.exec(outcome)?.[1] ?? 'no id';
    const lines = readFileSync(this.server.logFile, 'utf8')
      .split('\n')
      .filter((line) => line.includes(id));
    const text = [outcome, ...lines].join('\n');
    return { what: text.replaceAll(id, '').replace(/[\d.]+/g, ''), text };
  }

  /** Kills the server and deletes its data, because a long run creates many servers. */
  async remove(): Promise<void> {
    this.followed.forEach((socket) => socket.drop());
    await this.server.kill().catch(() => undefined); // errors in its log have already been reported
    if (!process.env.KL_IT_KEEP) {
      rmSync(this.server.dir, { recursive: true, force: true });
    }
  }

  /** Waits up to `ms` for the server to exit. Returns the cause as a Fault, or undefined if it is still running. */
  async ended(ms: number): Promise<Fault | undefined> {
    await Promise.race([this.server.wait(), sleep(ms)]);
    if (this.server.alive()) {
      return undefined;
    }
    const { line, text } = reason(this.server);
    return { what: `ended ${line}`, text: `the server exited:\n${text}` };
  }
}

// Runs the statements in order on a new server. Returns true if they reproduce the failure `what`.
async function reproduces(statements: readonly Statement[], what: string, source: Statements): Promise<boolean> {
  const target = await Target.start(source);
  try {
    for (const statement of statements) {
      const outcome = await target.send(statement);
      if (typeof outcome === 'object' && outcome.what === what) {
        return true;
      }
    }
    // A job or a timer may crash the server slightly later.
    return what.startsWith('ended') && (await target.ended(1000))?.what === what;
  } finally {
    await target.remove();
  }
}

const printed = (statements: readonly Statement[]) =>
  statements
    .map(
      ({ as, live, sql, params }) =>
        `  ${as}${live ? ', live' : ''}: ${JSON.stringify(params ? [sql, params] : sql).slice(0, 5000)}`,
    )
    .join('\n');

// Reproduces and shrinks a failure, and returns a report. `of` is the statement that failed, `before` lists the
// statements sent so far in order, and `concurrent` lists those that were running.
async function describe(
  { what, text }: Fault,
  of: Statement,
  before: Statement[],
  concurrent: Statement[],
  source: Statements,
): Promise<string> {
  const fails = (list: readonly Statement[]) => reproduces(list, what, source);
  const end = Date.now() + SHRINK_MS;
  for (const list of [[of], ...concurrent.map((s) => [s]), before.slice(-30), before.slice(-300), before]) {
    if (Date.now() < end && (await fails(list))) {
      return `${text}\nreproduced on a new server:\n${printed(await shortest(list, fails, end))}`;
    }
  }
  return (
    `${text}\nnot reproduced on a new server; it was the response to\n${printed([of])}\nafter\n` +
    printed(before.slice(-20))
  );
}

// Runs INSERTs while `going` returns true, and returns the longest duration in milliseconds.
async function timed(client: Client, first: number, going: () => boolean): Promise<number> {
  let longest = 0;
  for (let id = first; going(); id++) {
    const start = performance.now();
    await client.ok(`INSERT INTO timed.t VALUES (${id}, 'short')`);
    longest = Math.max(longest, performance.now() - start);
    await sleep(20); // simulates an occasional writer
  }
  return longest;
}

async function round(random: Random): Promise<string[]> {
  const statements = new Statements(random);
  const target = await Target.start(statements);
  const { server } = target;
  await server.root().all("CREATE NAMESPACE timed; CREATE TABLE timed.t (id BIGINT, v TEXT) WITH (TYPE = 'USER')");
  const neighbor = await server.createUser('neighbour');
  const quietUntil = Date.now() + 500;
  const quiet = await timed(neighbor, 0, () => Date.now() < quietUntil);

  const found = new Map<string, { fault: Fault; of: Statement; before: Statement[]; concurrent: Statement[] }>();
  const sent: Statement[] = [];
  const open = new Set<Statement>();
  let [count, succeeded] = [0, 0];
  const going = () => count < ROUND_STATEMENTS && server.alive();
  const connections = Array.from({ length: CONNECTIONS }, async () => {
    while (going()) {
      for (const statement of statements.episode()) {
        sent.push(statement);
        sent.splice(0, sent.length - KEPT);
        open.add(statement);
        const outcome = await target.send(statement);
        count++;
        if (typeof outcome === 'object' && !found.has(outcome.what)) {
          found.set(outcome.what, { fault: outcome, of: statement, before: [...sent], concurrent: [...open] });
        }
        open.delete(statement);
        succeeded += outcome === true ? 1 : 0;
        if (!going()) {
          break;
        }
      }
    }
  });
  const [longest] = await Promise.all([timed(neighbor, 1_000_000, going).catch((e: Error) => e), ...connections]);
  console.log(
    `${count} statements, ${succeeded} of them without an error; the neighbor's INSERTs took up to ` +
      `${longest} ms, ${quiet} ms before`,
  );

  const faults: string[] = [];
  if (server.alive()) {
    await server.stop().catch((e: Error) => faults.push(e.message));
    if (typeof longest !== 'number') {
      faults.push(`an INSERT of the neighbor failed: ${longest.message}`);
    } else if (long && longest > (3000 + 20 * quiet) * slow) {
      faults.push(`an INSERT of the neighbor took ${longest} ms, and ${quiet} ms before`);
    }
  }
  await target.remove();
  for (const { fault, of, before, concurrent } of found.values()) {
    faults.push(await describe(fault, of, before, concurrent, statements));
  }
  return faults;
}

test('no statement crashes the server or delays other users', { timeout: ROUNDS * 1_200_000 * slow }, async () => {
  const random = seeded('soak');
  const faults: string[] = [];
  for (let i = 0; i < ROUNDS; i++) {
    const more = await round(random);
    more.forEach((fault) => console.log(`FAULT ${fault}`));
    faults.push(...more);
  }
  assert.equal(faults.length, 0, faults.join('\n\n'));
});
