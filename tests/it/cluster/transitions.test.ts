// Holds a leadership transfer at each of its asynchronous steps, and crosses it with each action, while one user writes
// and subscribes at every node. Each cell has its own namespace and users.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, afterEach, before } from 'node:test';
import { assertSameData, findLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { canonical, Copy } from '../lib/copy.js';
import { armRunning, hold, pointsOf, replaceableFaults } from '../lib/faults.js';
import { addGroup, groupOf, type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import { type Client, isNetworkError, type Reply } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { shardOf } from '../lib/moves.js';
import { backOff, eventually, PATIENCE_MS } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { publishableKey, supabaseConfig } from '../lib/supabase.js';
import { describe, type Options, test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';
import { Socket } from '../lib/ws.js';

const config = { ...supabaseConfig, 'supabase.user_sql': true, 'cluster.replication_timeout_ms': PATIENCE_MS };

type Role = 'leader' | 'target';
interface Step {
  point: string;
  mode: '=' | '+';
  at: Role;
  acceptsWrites?: boolean;
  /** True if the point also stays armed at the bystander, which could otherwise win an election meanwhile. */
  holdsBystander?: boolean;
}

const steps: Record<string, Step> = {
  'the wait for the copies': { point: 'transfer.copies', mode: '=', at: 'leader', acceptsWrites: true },
  'the request to Raft': { point: 'transfer.request', mode: '+', at: 'leader', acceptsWrites: true },
  'the offer to the target': { point: 'transfer.offer', mode: '+', at: 'leader' },
  'the election': { point: 'transfer.campaign', mode: '+', at: 'target', holdsBystander: true },
  "the leader's demotion": { point: 'transfer.role', mode: '=', at: 'leader' },
  "the target's wait for the last rows": { point: 'transfer.role', mode: '=', at: 'target' },
  "the target's first commits": { point: 'election.won', mode: '=', at: 'target' },
};

let nodes: Server[]; // the group whose leader changes
let allNodes: Server[];
let cells = 0;

/** Returns true if a request succeeded. Asserts that a change of leader explains its error otherwise. */
function isAcknowledged({ error }: Reply): boolean {
  assert.ok(!error || error.retryable || error.sqlstate === '40003', JSON.stringify(error));
  return !error;
}

/** Sends a request once, to a node that may have been killed. Returns true if it was acknowledged. */
const attempt = (client: Client, sql: string) =>
  client.sql(sql).then(isAcknowledged, (error) => (isNetworkError(error) ? false : Promise.reject(error)));

const idOf = (node: Server) => node.root().value('SELECT node_id FROM system.cluster WHERE is_self');
const termOf = async (node: Server) =>
  Number(await node.root().value('SELECT current_term FROM system.cluster WHERE is_self'));

/** The users, tables and clients of one test. */
class Cell {
  readonly ns = `c${++cells}`;
  leader!: Server;
  target!: Server;
  bystander!: Server;
  user!: Client;
  /** The ids of the acknowledged rows. */
  readonly written = { notes: [] as number[], typing: [] as number[] };
  /** The number of the first STREAM rows that every node is known to have. */
  copied = 0;
  private readonly copies: Copy[] = [];
  private writers: Promise<unknown> = Promise.resolve();
  private isWriting = true;
  private nextId = 0;
  private isPaused = false;
  /** The node of each unanswered request of the writers and the transfer. */
  private readonly background = new Map<Promise<unknown>, Server>();
  private firstOfAction?: { node: Server; isAnswered: boolean };

  async open(): Promise<void> {
    const { ns } = this;
    this.leader = await findLeader(nodes);
    [this.target, this.bystander] = nodes.filter((node) => node !== this.leader);
    await eventually(() => this.leader.root().ok(`CREATE NAMESPACE IF NOT EXISTS ${ns}`));
    await this.leader.root().all(`CREATE USER TABLE ${ns}.notes (id INT PRIMARY KEY);
      CREATE TABLE ${ns}.typing (id INT PRIMARY KEY) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600, MAX_BUFFER = 100000);
      CREATE SHARED TABLE ${ns}.teams (id TEXT PRIMARY KEY); INSERT INTO ${ns}.teams VALUES ('old'), ('new');
      CREATE POLICY own ON ${ns}.teams USING (id = coalesce(auth.jwt() -> 'app_metadata' ->> 'team', 'old'))`);
    this.user = await this.leader.createUser(randomUUID());
    await this.write(this.leader);
    this.copied = this.written.typing.length;
    for (const node of nodes) {
      const client = through(node, this.user);
      await eventually(() => client.rows(`SELECT * FROM ${ns}.typing`));
      const socket = await Socket.open(client);
      for (const table of ['notes', 'typing', 'teams']) {
        const copy = new Copy(client, table, `SELECT * FROM ${ns}.${table}`);
        this.copies.push(Object.assign(copy, { stream: table === 'typing', hasPolicy: table === 'teams' }));
        await copy.connect(socket);
      }
      await socket.sync();
    }
  }

  /** Tries to add a row to the USER table and to the STREAM table. */
  async write(node: Server): Promise<void> {
    const id = this.nextId++;
    const insert = async ([table, ids]: [string, number[]]) =>
      (await this.inBackground(
        node,
        attempt(through(node, this.user), `INSERT INTO ${this.ns}.${table} (id) VALUES (${id})`),
      )) && ids.push(id);
    await Promise.all(Object.entries(this.written).map(insert));
  }

  startWriters(): void {
    const keepWriting = async (node: Server) => {
      while (this.isWriting) {
        if (!this.isPaused) {
          await this.write(node);
        }
        await backOff(); // also in the long lists, because a killed node rejects requests at once
      }
    };
    this.writers = Promise.all(nodes.map(keepWriting));
    this.writers.catch(() => undefined); // verify() reports it
  }

  private inBackground<T>(node: Server, request: Promise<T>): Promise<T> {
    this.background.set(request, node);
    return request.finally(() => this.background.delete(request));
  }

  /** Records a request that an action has sent to `node`, and returns its result. */
  track<T>(node: Server, request: Promise<T>): Promise<T> {
    const first = (this.firstOfAction ??= { node, isAnswered: false });
    return request.finally(() => (first.isAnswered = true));
  }

  /** Starts an action, and waits until its first request has been answered, or is in progress at its node. */
  async begin(crossing: Crossing): Promise<{ crossed: Promise<unknown> }> {
    this.firstOfAction = undefined;
    const crossed = crossing.cross();
    crossed.catch(() => undefined); // the caller reports it
    this.isPaused = true; // a new write could be mistaken for the action's request
    await eventually(async () => {
      const { node, isAnswered } = this.firstOfAction ?? assert.fail('the action has sent no request');
      const others = 1 + [...this.background.values()].filter((at) => at === node).length; // with the scrape
      assert.ok(isAnswered || (await scrape(node.url)).get('http_requests_in_progress') > others);
    });
    this.isPaused = false;
    return { crossed };
  }

  /** Runs an idempotent statement through the bystander, and repeats it until it is acknowledged. */
  async run(sql: string): Promise<void> {
    const patience = AbortSignal.timeout(PATIENCE_MS);
    while (!(await this.track(this.bystander, attempt(this.bystander.root(), sql)))) {
      assert.ok(!patience.aborted, `${sql} keeps failing`);
      await backOff();
    }
  }

  /** Sends the transfer, and returns its error, if any. */
  async transfer(): Promise<string | undefined> {
    const sql = `CLUSTER TRANSFER LEADER ${await idOf(this.target)}`;
    return this.inBackground(this.leader, this.leader.root().sql(sql)).then(({ error }) => error?.message, String);
  }

  /** Checks that every node has the acknowledged rows, and that every subscriber has the rows of a SELECT. */
  async verify(mayLoseRecentRows = false): Promise<void> {
    this.isWriting = false;
    await this.writers;
    const { notes, typing } = this.written;
    const kept = { notes, typing: mayLoseRecentRows ? typing.slice(0, this.copied) : typing };
    for (const [table, ids] of Object.entries(kept)) {
      for (const node of allNodes) {
        const select = () => through(node, this.user).rows(`SELECT id FROM ${this.ns}.${table}`);
        const found = new Set((await eventually(select, PATIENCE_MS)).flat());
        const lost = ids.filter((id) => !found.has(id));
        assert.deepEqual(lost, [], `acknowledged rows of ${table} are lost, of ${ids.length}`);
      }
    }

    for (const copy of this.copies) {
      await eventually(async () => {
        if (copy.socket!.closed || copy.error?.code === 'WRONG_GROUP') {
          await copy.connect(); // its node was killed, or its shard has moved
        }
        assert.deepEqual(copy.snapshot(), canonical(await copy.client.objects(copy.sql)), JSON.stringify(copy.error));
      });
      assert.deepEqual([copy.error, copy.anomalies], [undefined, []], copy.sql);
    }
    await assertSameData(nodes);
  }

  close(): void {
    this.isWriting = false;
    this.copies.forEach((copy) => copy.disconnect());
  }
}

/** What an action does while the transfer is held, and what it checks once the transfer has ended. */
interface Crossing {
  cross(): Promise<unknown>;
  check(): Promise<unknown>;
}
interface Action {
  prepare(cell: Cell): Promise<Crossing> | Crossing;
  /** See "STREAM tables" in docs/operating/cluster-behavior.md. */
  mayLoseRecentRows?: boolean;
  kills?: boolean;
}

const atEachNode = async (client: Client, check: (client: Client) => Promise<unknown>) => {
  await Promise.all(nodes.map((node) => eventually(() => check(through(node, client)))));
};

const addColumn = (cell: Cell, table: string): Crossing => ({
  cross: () => cell.run(`ALTER TABLE ${cell.ns}.${table} ADD COLUMN IF NOT EXISTS more INT`),
  check: () => atEachNode(cell.user, (user) => user.rows(`SELECT more FROM ${cell.ns}.${table}`)),
});

const killNode = (cell: Cell, role: Role): Crossing => ({
  cross: () => cell[role].kill(),
  async check() {
    await cell.run(`DELETE FROM ${cell.ns}.teams WHERE id = 'new'`);
    await cell[role].start();
    await untilHealthy(nodes);
  },
});

/** Ends a login that has a WebSocket at each node. */
const endSession = (end: (cell: Cell, login: Client) => Promise<unknown>): Action => ({
  async prepare(cell) {
    const login = await cell.leader.login(cell.user.user);
    const sockets = await Promise.all(nodes.map((node) => eventually(() => Socket.open(through(node, login)))));
    return {
      cross: () => end(cell, login),
      async check() {
        await atEachNode(login, async (user) => assert.equal((await user.sql('SELECT 1')).http, 401));
        await Promise.all(sockets.map((socket) => socket.waitClosed()));
      },
    };
  },
});

const actions: Record<string, Action> = {
  'new claims': {
    prepare: (cell) => ({
      cross: () =>
        cell.run(`UPDATE auth.users SET raw_app_meta_data = '{"team": "new"}' WHERE id = '${cell.user.user}'`),
      check: () =>
        atEachNode(cell.user, async (user) => assert.equal(await user.value(`SELECT id FROM ${cell.ns}.teams`), 'new')),
    }),
  },
  'DDL on a USER table': { prepare: (cell) => addColumn(cell, 'notes') },
  'DDL on a STREAM table': { prepare: (cell) => addColumn(cell, 'typing'), mayLoseRecentRows: true },
  'an erasure': {
    mayLoseRecentRows: true,
    async prepare(cell) {
      const [{ ns }, id] = [cell, `${cell.ns}_erased`];
      const erased = await cell.leader.createUser(id);
      await erased.all(`INSERT INTO ${ns}.notes VALUES (-1)`);
      await erased.all(`INSERT INTO ${ns}.typing VALUES (-1)`);
      const isEmpty = async (user: Client) =>
        assert.deepEqual(await user.rows(`SELECT id FROM ${ns}.notes UNION SELECT id FROM ${ns}.typing`), []);
      return {
        cross: () => cell.run(`DROP USER IF EXISTS '${id}' IMMEDIATELY`),
        check: async () => atEachNode(await eventually(() => cell.bystander.recreateUser(id), PATIENCE_MS), isEmpty),
      };
    },
  },
  'KILL SESSION': endSession(async (cell, login) => {
    const { sid } = JSON.parse(Buffer.from(login.token.split('.')[1], 'base64url').toString());
    const kill = `KILL SESSION '${sid}'`;
    if (!(await cell.track(cell.bystander, attempt(cell.bystander.root(), kill)))) {
      await cell.run(kill).catch((error) => assert.match(String(error), /not found/)); // it may have committed
    }
  }),
  'a logout': endSession((cell, login) =>
    eventually(async () => {
      const logout = through(cell.bystander, login).post('/v1/api/auth/logout', '');
      assert.equal((await cell.track(cell.bystander, logout)).status, 200);
    }, PATIENCE_MS),
  ),
  'KILL TRANSACTION': {
    async prepare(cell) {
      const insert = `INSERT INTO ${cell.ns}.notes VALUES (-1)`;
      const open = await OpenTransaction.begin(cell.user, `BEGIN ISOLATION LEVEL READ COMMITTED; ${insert}`);
      return {
        async cross() {
          const reply = await cell.track(cell.bystander, cell.bystander.root().sql(`KILL TRANSACTION '${open.id}'`));
          return reply.error?.sqlstate === '42704' || isAcknowledged(reply); // the demotion may have ended it
        },
        async check() {
          assert.ok((await open.send('COMMIT')).error);
          await cell.run(`EXECUTE AS USER '${cell.user.user}' (${insert})`); // neither the row nor its lock remains
        },
      };
    },
  },
  'a crash of the leader': { prepare: (cell) => killNode(cell, 'leader'), kills: true, mayLoseRecentRows: true },
  'a crash of the target': { prepare: (cell) => killNode(cell, 'target'), kills: true },
  'signOut()': endSession((cell, login) =>
    eventually(async () => {
      const headers = { apikey: publishableKey, authorization: `Bearer ${login.token}` };
      const logout = fetch(`${cell.leader.url}/auth/v1/logout?scope=local`, { method: 'POST', headers });
      const response = await cell.track(cell.leader, logout);
      assert.ok(response.status < 500, await response.text()); // like the client, accepts that the session has ended
    }, PATIENCE_MS),
  ),
};

/** Moves the user's shard to the other group. With `returns`, that is the group whose leader changes. */
const moveShard = (returns: boolean): Action => ({
  async prepare(cell) {
    const root = cell.bystander.root();
    const shard = await shardOf(root, cell.user.user);
    const moveTo = (group: number) => cell.run(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`);
    const destination = returns ? 0 : 1;
    if (returns) {
      await moveTo(1);
    }
    return {
      cross: () => moveTo(destination),
      async check() {
        assert.equal(await eventually(() => groupOf(root, cell.user.user)), destination);
        if (!returns) {
          await moveTo(0); // a later user may have the same shard
        }
      },
    };
  },
});

/** The cells that `make test` runs. */
const SAMPLE = [
  'the offer to the target, KILL SESSION',
  'the offer to the target, a logout',
  'the offer to the target, signOut()',
  "the leader's demotion, new claims",
];

async function cross(cell: Cell, step: Step, action: Action): Promise<void> {
  await cell.open();
  const crossing = await action.prepare(cell);
  await armRunning([cell.bystander], step.holdsBystander ? [`${step.point}:1${step.mode}`] : []);
  const held = await hold([cell[step.at]], step.point, step.mode);
  cell.startWriters();
  const transfer = cell.transfer();
  await held.reached();

  const mayWait = !step.acceptsWrites && !action.kills;
  const { crossed } = mayWait ? await cell.begin(crossing) : { crossed: await crossing.cross() };
  await held.release();
  if (action.kills) {
    await armRunning([cell.bystander], []); // it may be the only node that can win
  }
  await crossed;
  const error = await transfer;
  if (!action.kills) {
    assert.equal(error, undefined);
    assert.equal(await findLeader(nodes), cell.target);
  }

  await crossing.check();
  await cell.verify(action.mayLoseRecentRows);
}

function testCell(name: string, list: Options['list'], body: (cell: Cell) => Promise<void>): void {
  test(name, { list }, async (t) => {
    const cell = new Cell();
    t.after(() => cell.close());
    await body(cell);
  });
}

test('the table has every fault point of a transfer', () => {
  const held = Object.values(steps).map(({ point }) => point);
  assert.deepEqual(
    pointsOf('transfer').filter((point) => !held.includes(point)),
    [],
  );
});

describe('a leadership transfer', () => {
  before(async () => {
    allNodes = nodes = await startCluster({ config, env: replaceableFaults });
    await untilHealthy(nodes);
    await nodes[0].root().ok('CREATE SHARED TABLE profiles (id UUID REFERENCES auth.users)'); // creates auth.users
    await eventually(() => nodes[0].root().ok('SELECT * FROM auth.users'));
  });
  afterEach(() => armRunning(nodes, []));
  after(() => Promise.all(nodes.map((node) => node.stop())));

  testCell('keeps the STREAM rows if its target loses the election', undefined, async (cell) => {
    await cell.open();
    const { leader, target, bystander } = cell;
    const term = await termOf(leader);

    // The target begins a term, but only the old leader's requests for votes arrive.
    await armRunning([bystander], ['transfer.campaign:1+']);
    const election = await hold([target], 'transfer.campaign', '+');
    const transfer = cell.transfer();
    await election.reached();

    // The target has confirmed its copy, and receives no more rows. The transfer is not repeated yet.
    await armRunning([leader], ['transfer.request:1+']);
    await armRunning([target], ['transfer.campaign:1+', 'relay.receive:1+']);
    await eventually(async () => {
      assert.equal(await findLeader([leader]), leader);
      assert.ok((await termOf(leader)) > term);
    });
    let hasReturned = false;
    const write = cell.write(leader).finally(() => (hasReturned = true));
    const isWaiting = `SELECT count(*) > 0 FROM system.queries WHERE sql LIKE 'INSERT INTO ${cell.ns}.typing %'`;
    await eventually(async () => assert.ok(hasReturned || (await leader.root().value(isWaiting))));
    await findLeader([leader]); // a round trip, in which a write that does not wait can return

    await armRunning([target], ['relay.receive:1+']);
    await armRunning([leader], []);
    assert.equal(await transfer, undefined);
    await armRunning(nodes, []);
    await write;
    await cell.verify();
  });

  for (const role of ['leader', 'target'] as const) {
    const name = `keeps the STREAM rows if the ${role} restarts and wins the next election`;
    testCell(name, role === 'leader' ? undefined : 'test-long', async (cell) => {
      await cell.open();
      const { leader, bystander } = cell;
      const restarted = cell[role];
      const term = await termOf(leader);

      // Only the requests for votes of the restarted node arrive, and it has had no chance to copy the rows.
      await armRunning(nodes, ['transfer.campaign:1+']);
      await Promise.all([...new Set([leader, restarted])].map((node) => node.kill()));
      await armRunning([restarted], []);
      await restarted.start();
      await eventually(async () => assert.ok((await termOf(bystander)) > term));

      await armRunning(nodes, []);
      await cell.run(`DELETE FROM ${cell.ns}.teams WHERE id = 'new'`);
      if (!leader.alive()) {
        await leader.start();
      }
      await untilHealthy(nodes);
      await cell.verify();
    });
  }

  // Besides SAMPLE, `make test-long` crosses each action with one step.
  for (const [a, [actionName, action]] of Object.entries(actions).entries()) {
    for (const [s, [stepName, step]] of Object.entries(steps).entries()) {
      const name = `${stepName}, ${actionName}`;
      const list = s === (a + 4) % Object.keys(steps).length ? 'test-long' : 'qualify';
      testCell(name, SAMPLE.includes(name) ? undefined : list, (cell) => cross(cell, step, action));
    }
  }
});

describe('a leadership transfer in one of two groups', { list: 'test-long' }, () => {
  let cluster: Sharded;
  before(async () => {
    cluster = await startGroups([3], config, { env: replaceableFaults });
    await addGroup(cluster);
    [nodes, allNodes] = [cluster.groups[0], cluster.groups.flat()];
  });
  afterEach(() => armRunning(nodes, []));
  after(() => stopGroups(cluster));

  for (const [a, direction] of ['out of', 'into'].entries()) {
    for (const [s, [stepName, step]] of Object.entries(steps).entries()) {
      testCell(`${stepName}, a shard move ${direction} the group`, s === a + 2 ? 'test-long' : 'qualify', (cell) =>
        cross(cell, step, moveShard(direction === 'into')),
      );
    }
  }
});
