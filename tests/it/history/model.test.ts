// Checks random histories against a model that keeps every version (lib/historymodel.ts). In each history, a user and
// two agents write a few rows in five tables, undo single changes and all changes of a token, and run AS OF queries.
// Users run concurrently while rows are archived and compacted. Between rounds, with histories in progress, a server is
// stopped or killed. Subscribers maintain copies of the tables, and some of them stay disconnected for a round.
//
// KL_IT_SCALE=700 runs the full size. KL_IT_NODES=3 runs on a cluster and sends requests to all of its nodes.
//
// Options: { list: 'test-long', singleGroup: 'wide transaction' }
// Also in test-long: models
import assert from 'node:assert/strict';
import http from 'node:http';
import { after, test } from 'node:test';
import { assertSameData, findLeader, startOneOrThree, untilHealthy } from '../lib/cluster.js';
import { checkData, compactAll, flushAll } from '../lib/cold.js';
import { Copy, canonical } from '../lib/copy.js';
import { Draft, Model, cellsOf, schema, tables, undoneBy, type Outcome, type State } from '../lib/historymodel.js';
import type { Client, Reply, Result } from '../lib/http.js';
import { Agent, REVISION, type Structured } from '../lib/mcp.js';
import { eventually, Random, scaled, seeded } from '../lib/random.js';
import type { Server } from '../lib/server.js';

const HISTORIES = scaled(80);
const USERS = HISTORIES > 2000 ? 32 : 8;
const ROUNDS = Math.min(20, 4 + Math.floor(HISTORIES / 5000));
const STEPS = 12; // number of steps in one history
const JOB_MS = 240_000; // a long timeout, because background jobs get only the CPU time that the clients leave unused
const TOKENS = ['first', 'second'];

const counts: Record<string, number> = {};
const count = (key: string) => (counts[key] = (counts[key] ?? 0) + 1);
let nodes: Server[];
let histories = 0;
let hasFailed = false;

// Requests use node:http, which is several times faster than fetch(). fetch() would dominate the run time.
let sockets = new http.Agent({ keepAlive: true });
function post<T>(url: string, bearer: string, body: object, more: Record<string, string> = {}): Promise<T> {
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${bearer}`, ...more };
  return new Promise((done, fail) =>
    http
      .request(url, { method: 'POST', agent: sockets, headers }, (reply) => {
        let text = '';
        reply
          .setEncoding('utf8')
          .on('data', (part: string) => (text += part))
          .on('end', () => done(JSON.parse(text)));
      })
      .on('error', fail)
      .end(JSON.stringify(body)),
  );
}

interface RequestResult {
  error?: string;
  id?: string; // id of the change that the request recorded
  results: Pick<Result, 'rows'>[];
}
interface Snapshot {
  at: string;
  h: number;
  state: State;
  changes: number; // number of changes before this snapshot
}

class User {
  private readonly model = new Model();
  private readonly snapshots: Snapshot[] = [];
  private readonly log: string[] = [];
  private h = 0;
  private stepsLeft = 0;
  constructor(
    readonly client: Client,
    private readonly agents: Map<string, Agent>,
    private readonly random: Random,
  ) {}

  async run(steps: number): Promise<void> {
    try {
      while (steps-- > 0 && !hasFailed) {
        await this.step();
      }
    } catch (e) {
      hasFailed = true;
      console.log(`the last requests of ${this.client.user}:\n${this.log.slice(-40).join('\n')}`);
      throw e;
    }
  }

  private async step(): Promise<void> {
    if (this.stepsLeft-- === 0) {
      [this.h, this.stepsLeft] = [++histories, STEPS - 1];
      this.log.splice(0, this.log.length - 100);
      await this.compare(this.h);
    }
    const { random } = this;
    const kind = this.stepsLeft >= STEPS - 4 || this.model.changes.length === 0 ? 0 : random.int(10);
    if (kind < 4) {
      await this.write(random.pick(['', '', 'first', 'first', 'second']));
    } else if (kind < 6) {
      await this.undoOne();
    } else if (kind < 8) {
      await this.undoAll();
    } else if (kind < 9) {
      await this.checkAsOf();
    } else {
      await this.compare(this.h);
    }
  }

  /** Picks a random item, almost always one of the `last` newest. */
  private recent<T>(list: T[], last: number): T {
    return list.at(-1 - this.random.int(this.random.chance(0.01) ? list.length : Math.min(list.length, last)))!;
  }

  private note(actor: string, request: unknown, result: RequestResult): RequestResult {
    this.log.push(
      `${actor}: ${JSON.stringify(request)}\n    ${
        result.error ?? JSON.stringify(result.results.flatMap((r) => (r.rows ? [r.rows] : [])))
      } ${result.id ?? ''}`,
    );
    return result;
  }

  private async sql(sql: string): Promise<RequestResult> {
    const { error, change_id, results } = await post<Reply & { change_id?: string }>(
      `${this.random.pick(nodes).url}/v1/api/sql`,
      this.client.token,
      { sql },
    );
    return this.note('person', sql, { error: error?.message, id: change_id, results });
  }

  private async rows(sql: string): Promise<unknown[][][]> {
    const { error, results } = await this.sql(sql);
    assert.equal(error, undefined);
    return results.map((r) => r.rows!);
  }

  private async agent(token: string, texts: string[]): Promise<RequestResult> {
    const [name, args] = ['write', { statements: texts.map((sql) => ({ sql })), reason: 'a test' }];
    const _meta = {
      'io.modelcontextprotocol/protocolVersion': REVISION,
      'io.modelcontextprotocol/clientCapabilities': {},
    };
    const reply = await post<{
      result?: { isError?: boolean; content: [{ text: string }]; structuredContent: Structured };
    }>(
      `${this.random.pick(nodes).url}/mcp`,
      this.agents.get(token)!.secret,
      { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: args, _meta } },
      { 'mcp-protocol-version': REVISION, 'mcp-method': 'tools/call', 'mcp-name': name },
    );
    assert.ok(reply.result, JSON.stringify(reply));
    const {
      isError,
      content,
      structuredContent: { change_id, returning },
    } = reply.result;
    return this.note(token, texts, {
      error: isError ? content[0].text : undefined,
      id: change_id ?? undefined,
      results: returning ?? [],
    });
  }

  private async write(by: string): Promise<void> {
    const draft = new Draft(this.h, this.model.state(this.h), this.random);
    const texts: string[] = [];
    for (let n = this.random.range(1, 3); n > 0 && !draft.failed; n--) {
      const restore = by === '' && this.random.chance(0.15) ? draft.savepoint() : undefined;
      const generated = draft.statements();
      texts.push(...(restore ? ['SAVEPOINT s', ...generated, 'ROLLBACK TO s'] : generated));
      if (!draft.failed) {
        restore?.();
      }
    }
    let result: RequestResult;
    do {
      // The server does not retry a transaction with savepoints if its rows are archived concurrently.
      if (by !== '') {
        result = await this.agent(by, texts);
      } else {
        result = await this.sql(texts.length > 1 ? `BEGIN; ${texts.join('; ')}; COMMIT` : texts[0]);
      }
    } while (result.error?.includes('could not serialize access'));
    assert.match(result.error ?? 'done', draft.failed ? /violat/ : /^done$/);
    if (!draft.failed) {
      this.model.commit(draft, by, result.id);
    }
  }

  private async followUndo(changes: Model['changes'], by: string, result: RequestResult): Promise<void> {
    assert.equal(result.error, undefined);
    const outcomes = (result.results[0].rows as Outcome[]).map(
      ([table, key, ...rest]): Outcome => [
        table,
        typeof key === 'string' || key === null ? key : JSON.stringify(key),
        ...rest,
      ],
    );
    outcomes.forEach(([, , outcome, detail]) => count(`${outcome}${detail ? `: ${detail.slice(0, 24)}` : ''}`));
    for (const h of this.model.undo(changes, by, outcomes, result.id).slice(0, 3)) {
      await this.compare(h);
    }
  }

  private async undoOne(): Promise<void> {
    const { id, by } = this.recent(this.model.changes, 4);
    const requester = this.random.chance(0.4) ? by : '';
    await this.followUndo(
      this.model.changes.filter((c) => c.id === id),
      requester,
      await (requester === '' ? this.sql(`UNDO ${id}`) : this.agent(requester, [`UNDO ${id}`])),
    );
  }

  private async undoAll(): Promise<void> {
    const token = this.random.pick(['first', 'first', 'second']);
    const since = this.snapshots[Math.max(0, this.snapshots.length - 1 - this.random.int(8))];
    const name = this.random.chance(0.5) ? token : this.agents.get(token)!.id;
    await this.followUndo(
      this.model.byToken(token, since.changes),
      '',
      await this.sql(`UNDO ALL BY TOKEN '${name}' SINCE TIMESTAMP '${since.at}'`),
    );
  }

  private async assertRows(
    h: number,
    state: State,
    of: readonly (typeof tables)[number][],
    ending: string,
    ...more: string[]
  ): Promise<unknown[][][]> {
    const results = await this.rows(
      [...of.map((t) => `SELECT id, v, n FROM m.${t} WHERE h = ${h}${ending}`), ...more].join('; '),
    );
    of.forEach((t, i) => assert.deepEqual(results[i].map((r) => JSON.stringify(r)).sort(), cellsOf(state, t), t));
    return results.slice(of.length);
  }

  /** Compares the current rows of history `h` with the model, and records them as a snapshot for later AS OF checks. */
  private async compare(h: number): Promise<void> {
    const state = this.model.state(h);
    const [[[at]]] = await this.assertRows(h, state, tables, '', 'SELECT CAST(now() AS TEXT)');
    this.snapshots.push({ at: at as string, h, state, changes: this.model.changes.length });
  }

  private async checkAsOf(): Promise<void> {
    const { at, h, state } = this.recent(this.snapshots, 6);
    await this.assertRows(
      h,
      state,
      tables.filter((t) => t !== 'plain'),
      ` AS OF TIMESTAMP '${at}'`,
    );
    count('AS OF');
  }

  async compareChanges(): Promise<void> {
    const own = this.model.changes.filter((c) => !c.shared).slice(-200);
    const shared = new Set(this.model.changes.filter((c) => c.shared).map((c) => c.id));
    const listed = new Map(
      (
        await this.client.rows(`SELECT change_id, token_name, undone_by FROM system.changes
      WHERE change_id >= ${own[0].id}`)
      ).map(([id, ...rest]) => [id, rest]),
    );
    for (const c of own.filter(({ id }) => !shared.has(id))) {
      assert.deepEqual(listed.get(c.id), [c.by || null, undoneBy(c)?.id ?? null], `change ${c.id}`);
    }
  }
}

/** Kills or stops one node and restarts it. Successive rounds pick each node in turn, including the leader. */
async function interrupt(round: number): Promise<void> {
  const node = nodes[round % nodes.length];
  sockets.destroy();
  await (round % 2 === 0 ? node.kill() : node.stop());
  await node.start();
  sockets = new http.Agent({ keepAlive: true });
  if (nodes.length > 1) {
    await untilHealthy(nodes);
    await findLeader(nodes);
  }
}

async function stopAll(): Promise<void> {
  sockets.destroy();
  await Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop()));
}
after(stopAll);

test(`${HISTORIES} random histories match the model`, async () => {
  const random = seeded('history_model', 34);
  nodes = await startOneOrThree();
  const root = nodes[0].root();
  const names = tables.map((t) => `m.${t}`);
  await root.all(schema);
  const users = await Promise.all(
    Array.from({ length: USERS }, async (_, i) => {
      const own = new Random(random.int(2 ** 31));
      const client = await nodes[0].createUser(`u${i}`);
      const agents = await Promise.all(
        TOKENS.map(
          async (name) =>
            [name, await Agent.create(client, name, "SCOPE = 'read, write:shared', MAX_WRITES = NULL")] as const,
        ),
      );
      return new User(client, new Map(agents), own);
    }),
  );
  const copies = users
    .slice(0, 4)
    .flatMap(({ client }) =>
      tables.map((t) => new Copy(client, t, `SELECT * FROM m.${t}`, t === 'tags' ? '_seq' : 'pk', {}, { keep: false })),
    );
  const assertCopies = async (these: Copy[]) => {
    for (const copy of these) {
      const rows = canonical(await copy.client.objects(copy.sql));
      await eventually(() => assert.deepEqual(copy.snapshot(), rows, `${copy.client.user}: ${copy.sql}`));
      assert.deepEqual(copy.anomalies, []);
      copy.disconnect();
    }
  };

  for (let round = 0; round < ROUNDS; round++) {
    const present = copies.filter(() => round === 0 || random.chance(0.6));
    await Promise.all(present.map((copy) => copy.connect()));
    const steps = Math.ceil((HISTORIES * STEPS) / USERS / ROUNDS / 2) | 1;
    await Promise.all(users.map((user) => user.run(steps)));
    const archive = async () => {
      await flushAll(root, names, JOB_MS);
      await (round % 2 === 1 ? compactAll(root, names, JOB_MS) : undefined);
    };
    await Promise.all([archive(), ...users.map((user) => user.run(steps))]);
    await assertCopies(present);
    console.log(`round ${round + 1} of ${ROUNDS}: ${histories} histories, ${process.uptime().toFixed(0)} s`);
    await (round + 1 < ROUNDS ? interrupt(round) : undefined);
  }

  // Concurrent users make the outcomes of UNDO vary between runs, so more steps may be needed until the rare ones
  // occur.
  const missing = () =>
    ['AS OF', 'restored: reverted only', 'removed', 'returned', 'skipped: duplicate', 'skipped: rows of'].filter(
      (outcome) => !Object.keys(counts).some((key) => key.startsWith(outcome)),
    );
  for (let extra = 0; extra < 30 && missing().length > 0; extra++) {
    await Promise.all(users.map((user) => user.run(2 * STEPS)));
  }

  await Promise.all(copies.map((copy) => copy.connect()));
  await assertCopies(copies);
  await Promise.all(users.map((user) => user.compareChanges()));
  console.log(`${histories} histories`, counts);
  assert.deepEqual(missing(), [], 'no history had these outcomes');
  await (nodes.length > 1 ? assertSameData(nodes) : undefined);
  await stopAll();
  assert.match(checkData(nodes[0].dataDir), /no problems found/);
});
