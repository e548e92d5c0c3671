// Nothing that a statement says ends the server, makes it fail for a reason of its own, or lets others wait.
//
// An administrator and an ordinary user send random statements (lib/statements.ts) over several connections, beside
// another user whose INSERTs are timed. What goes wrong is tried again on a new server, with as few statements as it
// takes, and these are printed. The statements are sent in rounds, each with a new server.
//
// Runs alone: it times statements, and fills the machine.
import assert from 'node:assert/strict';
import { readFileSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import type { Client } from './lib/http.js';
import { long, scaled, seeded, sleep, type Random } from './lib/random.js';
import { isSanitized, Server } from './lib/server.js';
import { shortest } from './lib/shortest.js';
import { Statements, type Statement } from './lib/statements.js';
import { Socket, type Message } from './lib/ws.js';

const slow = isSanitized ? 10 : 1; // multiplies the time that answers may take
const ROUNDS = scaled(1);
const ROUND_STATEMENTS = long ? 10_000 : 1000;
const CONNECTIONS = 4;
const STATEMENT_MS = 3000;
const LATE_MS = 30_000 * slow; // for the answer of a statement that has STATEMENT_MS; the machine may be busy
const SHRINK_MS = 60_000 * slow;
const KEPT = 2000; // statements, to try again
const LIVE = 20; // subscriptions at a time

interface Fault {
  what: string; // without what differs from one time to the next
  text: string;
}
interface Answer {
  text: string;
  ok: boolean;
  broken: boolean; // the server has failed for a reason of its own
}

// What the log says of an end: the line that names it, and what follows.
function reason(server: Server): { line: string; text: string } {
  const log = readFileSync(server.logFile, 'utf8');
  const found = /(panic:|runtime error:|ERROR: )([^\n]*)[^]*/.exec(log);
  return { line: (found?.[2] ?? '').replace(/0x\w+|\d+/g, ''), text: (found?.[0] ?? log.slice(-3000)).slice(0, 5000) };
}

// A server on which statements are sent by an administrator and by a user.
class Target {
  private readonly followed: Socket[] = [];
  private readonly changes = { dba: ['1'], user: ['1'] }; // the last few of each
  private constructor(
    readonly server: Server,
    private readonly clients: Record<Statement['as'], Client>,
  ) {}

  static async start({ setUp, rows }: Statements): Promise<Target> {
    const server = await Server.start({
      config: {
        'execution.statement_timeout_ms': STATEMENT_MS,
        'storage.credentials_secret': 'x'.repeat(40),
        'logging.slow_statement_ms': 0, // the log is for reports
      },
    });
    const dba = server.root();
    const user = await server.createUser('hostile');
    await dba.all(['SET statement_timeout = 0', ...setUp, ...rows].join(';'));
    for (const sql of rows) {
      await user.sql(sql); // refused for SHARED tables
    }
    return new Target(server, { dba, user });
  }

  private async ask(client: Client, body: unknown): Promise<Answer> {
    const reply = await fetch(`${client.url}/v1/api/sql`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', authorization: `Bearer ${client.token}` },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(LATE_MS),
    });
    const text = await reply.text();
    return { text, ok: reply.ok, broken: reply.status === 500 };
  }

  // The first message of a live query, which stays until there are LIVE newer ones.
  private async follow(client: Client, sql: string): Promise<Answer> {
    const socket = await Socket.open(client, { keep: false });
    const first = await new Promise<Message>((done, fail) => {
      const late = AbortSignal.timeout(LATE_MS);
      late.addEventListener('abort', () => fail(late.reason));
      socket.ws.once('close', (code, why) => fail(new Error(`the socket was closed: ${code} ${why}`)));
      socket.onMessage = done;
      socket.subscribe('live', sql);
    });
    this.followed.push(socket);
    this.followed.splice(0, this.followed.length - LIVE).forEach((old) => old.drop());
    return { text: JSON.stringify(first), ok: first.type !== 'error', broken: first.code === 'INTERNAL_ERROR' };
  }

  /** Whether it succeeded, or what must not happen. */
  async send({ sql, params, as, live }: Statement): Promise<boolean | Fault> {
    const own = sql.replaceAll("'/tmp/", `'${this.server.dir}/`)
      .replace('SOME_CHANGE', () => this.changes[as].shift() ?? '1');
    const client = this.clients[as];
    try {
      const { text, ok, broken } = await (live ? this.follow(client, own) : this.ask(client, { sql: own, params }));
      const change = /"change_id":"(\d+)"/.exec(text);
      this.changes[as] = change ? [...this.changes[as].slice(-4), change[1]] : this.changes[as];
      return broken ? this.logged(text) : ok;
    } catch (e) {
      if ((e as Error).name === 'TimeoutError') {
        return { what: 'late', text: `no answer after ${LATE_MS} ms` };
      }
      if (/^upgrade refused: (?!500)/.test((e as Error).message)) {
        return false; // as a status of HTTP: the user has no rights any more, or too many connections
      }
      return (await this.ended(5000)) ?? { what: 'cut off', text: String((e as Error).cause ?? e) };
    }
  }

  // An ordinary user is told no more than the id of the request: what went wrong is in the log.
  private logged(answer: string): Fault {
    const id = /request id (\w+)/.exec(answer)?.[1] ?? 'no id';
    const lines = readFileSync(this.server.logFile, 'utf8').split('\n').filter((line) => line.includes(id));
    const text = [answer, ...lines].join('\n');
    return { what: text.replaceAll(id, '').replace(/[\d.]+/g, ''), text };
  }

  /** An hour makes many servers, whose data is not wanted any more. */
  async remove(): Promise<void> {
    this.followed.forEach((socket) => socket.drop());
    await this.server.kill().catch(() => undefined); // what its log reports is known
    if (!process.env.KL_IT_KEEP) {
      rmSync(this.server.dir, { recursive: true, force: true });
    }
  }

  /** The reason why the server has ended, or does within so many milliseconds. */
  async ended(ms: number): Promise<Fault | undefined> {
    await Promise.race([this.server.wait(), sleep(ms)]);
    if (this.server.alive()) {
      return undefined;
    }
    const { line, text } = reason(this.server);
    return { what: `ended ${line}`, text: `the server ended:\n${text}` };
  }
}

// What the statements do to a new server, one after the other.
async function again(statements: readonly Statement[], what: string, source: Statements): Promise<boolean> {
  const target = await Target.start(source);
  try {
    for (const statement of statements) {
      const answer = await target.send(statement);
      if (typeof answer === 'object' && answer.what === what) {
        return true;
      }
    }
    return what.startsWith('ended') && (await target.ended(1000))?.what === what; // in a job, or a timer
  } finally {
    await target.remove();
  }
}

const printed = (statements: readonly Statement[]) => statements.map(({ as, live, sql, params }) =>
  `  ${as}${live ? ', live' : ''}: ${JSON.stringify(params ? [sql, params] : sql).slice(0, 5000)}`).join('\n');

// `of`: the statement that was answered so; `before`: all that were sent, in their order; `beside`: those under way.
async function describe(
  { what, text }: Fault, of: Statement, before: Statement[], beside: Statement[], source: Statements,
): Promise<string> {
  const fails = (list: readonly Statement[]) => again(list, what, source);
  const end = Date.now() + SHRINK_MS;
  for (const list of [[of], ...beside.map((s) => [s]), before.slice(-30), before.slice(-300), before]) {
    if (Date.now() < end && (await fails(list))) {
      return `${text}\nagain on a new server:\n${printed(await shortest(list, fails, end))}`;
    }
  }
  return `${text}\nnot again on a new server; it was the answer to\n${printed([of])}\nafter\n` +
    printed(before.slice(-20));
}

// One whose INSERTs must not wait. Gives the longest of them, in ms.
async function timed(client: Client, first: number, going: () => boolean): Promise<number> {
  let longest = 0;
  for (let id = first; going(); id++) {
    const start = performance.now();
    await client.ok(`INSERT INTO timed.t VALUES (${id}, 'short')`);
    longest = Math.max(longest, performance.now() - start);
    await sleep(20); // one who writes now and then
  }
  return longest;
}

async function round(random: Random): Promise<string[]> {
  const statements = new Statements(random);
  const target = await Target.start(statements);
  const { server } = target;
  await server.root().all("CREATE NAMESPACE timed; CREATE TABLE timed.t (id BIGINT, v TEXT) WITH (TYPE = 'USER')");
  const neighbour = await server.createUser('neighbour');
  const quietUntil = Date.now() + 500;
  const quiet = await timed(neighbour, 0, () => Date.now() < quietUntil);

  const found = new Map<string, { fault: Fault; of: Statement; before: Statement[]; beside: Statement[] }>();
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
        const answer = await target.send(statement);
        count++;
        if (typeof answer === 'object' && !found.has(answer.what)) {
          found.set(answer.what, { fault: answer, of: statement, before: [...sent], beside: [...open] });
        }
        open.delete(statement);
        succeeded += answer === true ? 1 : 0;
        if (!going()) {
          break;
        }
      }
    }
  });
  const [longest] = await Promise.all([
    timed(neighbour, 1_000_000, going).catch((e: Error) => e), ...connections
  ]);
  console.log(`${count} statements, ${succeeded} of them without an error; the neighbour's INSERTs took up to ` +
    `${longest} ms, ${quiet} ms before`);

  const faults: string[] = [];
  if (server.alive()) {
    await server.stop(20_000 * slow).catch((e: Error) => faults.push(e.message));
    if (typeof longest !== 'number') {
      faults.push(`an INSERT of the neighbour failed: ${longest.message}`);
    } else if (long && longest > (3000 + 20 * quiet) * slow) {
      faults.push(`an INSERT of the neighbour took ${longest} ms, and ${quiet} ms before`);
    }
  }
  await target.remove();
  for (const { fault, of, before, beside } of found.values()) {
    faults.push(await describe(fault, of, before, beside, statements));
  }
  return faults;
}

test('no statement ends the server, or lets others wait', { timeout: ROUNDS * 1_200_000 * slow }, async () => {
  const random = seeded('soak');
  const faults: string[] = [];
  for (let i = 0; i < ROUNDS; i++) {
    const more = await round(random);
    more.forEach((fault) => console.log(`FAULT ${fault}`));
    faults.push(...more);
  }
  assert.equal(faults.length, 0, faults.join('\n\n'));
});
