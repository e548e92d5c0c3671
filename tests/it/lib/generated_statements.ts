// Runs generated statements (chat_statements.ts) as a user under the policies of the group chat guide, over every
// protocol, on hot and archived rows. A statement may fail, but it must not crash the server, cause an internal error,
// return invalid output or a hidden row, or stall an event loop.
//
// KL_IT_SEED reproduces a run. KL_IT_SCALE=100 runs 200,000 statements. KL_IT_ALL continues after a finding.
import assert from 'node:assert/strict';
import { isUtf8 } from 'node:buffer';
import { chatRows, chatSchema, ChatStatements, HIDDEN, storedTables } from './chat_statements.js';
import { flushAll } from './cold.js';
import { Client, type Reply } from './http.js';
import { Random, scaled, seeded } from './random.js';
import { Server } from './server.js';
import * as pg from './wire.js';
import { type Ack, type Message, Socket } from './ws.js';

const ROUNDS = scaled(8);
const PER_ROUND = 250;
const JSON_TYPES = /:(114|3802)$/;

/** The error of a statement, or undefined if it has succeeded. */
type Outcome = { sqlstate: string; message: string } | undefined;

/** The connections of the user. Each method runs a statement, and throws if its output is invalid. */
class Connections {
  private subscriptions = 0;
  private constructor(
    private readonly client: Client,
    private readonly wire: pg.Wire,
    private readonly socket: Socket,
  ) {}

  static async open(server: Server): Promise<Connections> {
    const client = await server.login('ann');
    const wire = await pg.Wire.connect(server, { user: 'ann', password: pg.PASSWORD });
    return new Connections(client, wire, await Socket.open(client));
  }

  close(): void {
    this.wire.close();
    this.socket.drop();
  }

  async http(sql: string): Promise<Outcome> {
    const reply = await this.client.sql(sql); // validates the JSON against the API's description
    assert.ok(reply.http < 500, JSON.stringify(reply.error));
    assert.ok(!JSON.stringify(reply).includes(HIDDEN), 'the response contains a hidden row');
    for (const { rows = [], schema = [] } of reply.results) {
      rows.forEach((row) => assert.equal(row.length, schema.length));
    }
    return reply.error ?? undefined;
  }

  async postgres(...request: Buffer[]): Promise<Outcome> {
    this.wire.send(...request);
    const response = await this.wire.until();
    assert.equal(response.at(-1)?.letter, 'Z', 'the connection was closed');

    let columns: string[] | undefined;
    let outcome: Outcome;
    for (const message of response) {
      assert.ok(!message.body.includes(HIDDEN), 'the response contains a hidden row');
      if (message.letter === 'T') {
        columns = pg.columnsOf(message);
      } else if (message.letter === 'D') {
        checkRow(message, columns);
      } else if (message.letter === 'E') {
        assert.ok(isUtf8(message.body), 'the error is not valid UTF-8');
        outcome = { sqlstate: pg.fieldsOf(message).C, message: pg.fieldsOf(message).M };
      }
    }
    return outcome;
  }

  /** Runs the statement after uncommitted writes, which it must read through the transaction's own changes. */
  async inTransaction(sql: string, end: string): Promise<Outcome> {
    const writes = `BEGIN; UPDATE team.marks SET seen = 1 WHERE room = 1;
      INSERT INTO team.members VALUES (1, 'ben') ON CONFLICT DO NOTHING`;
    const timeout = await this.postgres(pg.query(writes)); // a user cannot raise the statement timeout
    assert.ok(timeout === undefined || timeout.sqlstate === '57014', timeout?.message);
    const outcome = timeout ?? (await this.postgres(pg.query(sql)));
    return (await this.postgres(pg.query(end))) ?? outcome;
  }

  /** Replaces the previous subscription, so that each one also receives the changes of a few statements. */
  async subscribe(sql: string): Promise<Outcome> {
    this.socket.unsubscribe(`q${this.subscriptions}`);
    const id = `q${++this.subscriptions}`;
    this.socket.subscribe(id, sql, {});
    const isLast = (m: Message) => m.type === 'error' || (m as Ack).batch_control?.status === 'ready';
    const last = await this.socket.find((m) => m.subscription_id === id && isLast(m));
    const received = JSON.stringify(this.socket.messages.splice(0));
    assert.doesNotMatch(received, new RegExp(`${HIDDEN}|INTERNAL_ERROR|XX000`));
    return last.type === 'error' ? { sqlstate: String(last.code), message: String(last.message) } : undefined;
  }
}

function checkRow(message: pg.Message, columns: string[] | undefined): void {
  const row = pg.rowOf(message);
  assert.equal(row.length, columns?.length, 'the row does not match its description');
  assert.equal(
    row.reduce((bytes, value) => bytes + 4 + (value?.length ?? 0), 2),
    message.body.length,
  );
  row.forEach((value, i) => {
    if (value !== null && !columns![i].endsWith('b')) {
      assert.ok(isUtf8(value) && !value.includes(0), `invalid text in column ${columns![i]}`);
      assert.doesNotThrow(() => JSON_TYPES.test(columns![i]) && JSON.parse(value.toString()));
    }
  });
}

/** Generates a statement, and chooses how to send it. */
function nextRequest(random: Random, user: Connections): { label: string; send: () => Promise<Outcome> } {
  const generator = new ChatStatements(random);
  const [format, end] = [random.int(2), random.pick(['COMMIT', 'ROLLBACK'])];
  const anyStatement = {
    http: (sql: string) => user.http(sql),
    simple: (sql: string) => user.postgres(pg.query(sql)),
    extended: (sql: string) =>
      user.postgres(pg.parse(sql), pg.bind([], '', '', [format]), pg.describe('P'), pg.execute(), pg.sync),
    transaction: (sql: string) => user.inTransaction(sql, end),
    batch: (sql: string) => user.http(`BEGIN; ${sql}; ${end}`),
  };
  const onlyQueries = {
    live: (sql: string) => user.subscribe(sql),
    copy: (sql: string) => user.postgres(pg.query(`COPY (${sql}) TO STDOUT`)),
    cursor: (sql: string) => user.inTransaction(`DECLARE c CURSOR FOR ${sql}; FETCH 2 c; FETCH ALL c`, end),
  };
  const isQuery = random.chance(0.12);
  const [protocol, send] = random.pick(Object.entries(isQuery ? onlyQueries : anyStatement));
  const sql = isQuery ? generator.select() : generator.statement();
  return { label: `/* ${protocol} */ ${sql}`, send: () => send(sql) };
}

/** An administrator's client whose statements are exempt from the server's statement timeout. */
class ClientWithoutTimeout extends Client {
  override async sql(sql: string, params?: unknown[], namespace?: string): Promise<Reply> {
    const reply = await super.sql(`SET statement_timeout = 0; ${sql}`, params, namespace);
    return { ...reply, results: reply.results.slice(1) };
  }
}

/** Runs the statements. `assertNoStall` must call `send` at least once, and throw if the statement stalls the server. */
export async function checkGeneratedStatements(
  assertNoStall: (server: Server, send: () => Promise<void>) => Promise<void>,
): Promise<void> {
  const seeds = seeded('statements');
  await using server = await Server.start({
    config: { 'storage.durability': 'async', 'logging.slow_statement_ms': 0 },
  });
  await server.createUser('ann');

  // The timeout ends generated statements that would run for long. Only a setting also applies to subscriptions.
  server.configure({ 'execution.statement_timeout_ms': 2000 });
  await server.restart();
  const root = new ClientWithoutTimeout(
    () => server.url,
    () => server.rootToken(),
    'root',
  );
  const outcomes: Record<string, number> = {};
  let findings = 0;

  for (let round = 0; round < ROUNDS && (findings === 0 || process.env.KL_IT_ALL); round++) {
    const random = new Random(seeds.int(2 ** 31));
    await root.all(`DROP NAMESPACE IF EXISTS team CASCADE; ${chatSchema}`);
    const user = await Connections.open(server);
    let label = '';
    try {
      for (let i = 0; i < PER_ROUND; i++) {
        if (i % 25 === 0) {
          await root.all(chatRows);
        }
        if (i === 0 && round % 2 === 1) {
          await flushAll(
            root,
            storedTables.map((table) => table.name),
          );
        }
        const request = nextRequest(random, user);
        label = request.label;
        let state = '';
        await assertNoStall(server, async () => {
          const outcome = await request.send();
          state = outcome?.sqlstate ?? 'success';
          assert.doesNotMatch(state, /^(XX|58|08)/, `internal error: ${outcome?.message}`);
          assert.notEqual(outcome?.message, '', 'the error has no message');
        });
        outcomes[state] = (outcomes[state] ?? 0) + 1;
      }
    } catch (error) {
      findings++;
      console.log(`finding in round ${round}: ${error}\n${label}`);
      await server.kill().catch((report) => console.log(report.message));
      await server.start();
    }
    user.close();
  }

  console.log(JSON.stringify(outcomes));
  assert.equal(findings, 0);
  assert.ok(outcomes.success >= (ROUNDS * PER_ROUND) / 3, 'too few statements succeeded');
}
