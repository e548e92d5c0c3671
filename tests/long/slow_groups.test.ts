// Tests that a distant group keeps up with the global data, and that a slow, silent or absent group delays only the
// work that needs it. Two groups run a chat with 100 logins per second, and each message between them takes 80 ms.
// KL_IT_FAULTS='silent group 0' selects faults with a regular expression.
//
// Runs alone: it measures the lag of the feed, and how long users wait.
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test, type TestContext } from 'node:test';
import { firingAlerts, type Scrape, scrapeAll } from '../it/lib/alerts.js';
import { awaitJob, jobOf } from '../it/lib/cold.js';
import { runJob } from '../it/lib/group_recovery.js';
import { addGroup, nodeId, type Sharded, stopGroups, through, untilActive } from '../it/lib/groups.js';
import { SECRET } from '../it/lib/cluster.js';
import { type Client, isNetworkError } from '../it/lib/http.js';
import { Links } from '../it/lib/links.js';
import { shardOf } from '../it/lib/moves.js';
import { preload } from '../it/lib/preload.js';
import { eventually, sleep } from '../it/lib/random.js';
import { makeStorageDir, makeTempDir, type Server } from '../it/lib/server.js';
import { Wire } from '../it/lib/wire.js';
import { Socket } from '../it/lib/ws.js';

const LINK_DELAY_MS = 80;
const LOGINS_PER_SEC = 100;
const LOGINS_IN_FLIGHT_MAX = 200;
const STEADY_MS = 30_000;
const FEED_LAG_MAX_MS = 1000;
const PAUSE_MAX_MS = 8000;
const FAULT_MS = 13_000; // long enough for a wait that lasts until the end of the fault to exceed PAUSE_MAX_MS
const FIRST_WAIT_MS = 3500;
const SLOW_SYNC_MS = 2000;
const TABLES = ['messages', 'marks'];

const SCHEMA = `
  CREATE USER TABLE messages (id BIGINT PRIMARY KEY, n INT DEFAULT 1, body TEXT);
  CREATE USER TABLE marks (id BIGINT PRIMARY KEY, n INT DEFAULT 1, body TEXT);
  CREATE SHARED TABLE news (id BIGINT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC')`;

const syncDir = makeTempDir();
const syncFile = (kind: 'block' | 'delay', group: number) => join(syncDir, `${kind}${group}`);
let cluster: Sharded, nodes: Server[], root: Client;
/** The users who stay in each group, and one whose shard moves. */
let residents: Client[], traveler: Client;
/** The rows that the server has acknowledged, by user and table. */
const acknowledged = new Map<string, number[]>();
let nextId = 0;

interface Fault {
  name: string;
  problem: string;
  /** True if the affected server reports the problem itself. Otherwise, the other group does. */
  isResponding: boolean;
  start(group: number): unknown;
  end(group: number): unknown;
}
const FAULTS: Fault[] = [
  {
    name: 'slow',
    problem: 'disk_slow',
    isResponding: true,
    start: (group) => writeFileSync(syncFile('delay', group), String(SLOW_SYNC_MS)),
    end: (group) => rmSync(syncFile('delay', group)),
  },
  {
    name: 'stalled',
    problem: 'disk_stalled',
    isResponding: true,
    start: (group) => writeFileSync(syncFile('block', group), ''),
    end: (group) => rmSync(syncFile('block', group)),
  },
  {
    name: 'silent',
    problem: 'server_away: group',
    isResponding: false,
    start: (group) => process.kill(nodes[group].pid, 'SIGSTOP'),
    end: (group) => process.kill(nodes[group].pid, 'SIGCONT'),
  },
  {
    name: 'absent',
    problem: 'server_away: group',
    isResponding: false,
    start: (group) => nodes[group].kill(),
    end: (group) => nodes[group].start(),
  },
];
const SILENT = FAULTS.find(({ name }) => name === 'silent')!;

/** Runs `action` while each of the loops repeats. A loop's last iteration may outlast the action. */
async function during(loops: (() => Promise<unknown>)[], action: () => Promise<unknown>): Promise<void> {
  let isDone = false;
  const repeat = async (step: () => Promise<unknown>) => {
    while (!isDone) {
      await step();
    }
  };
  const outcomes = await Promise.allSettled([action().finally(() => (isDone = true)), ...loops.map(repeat)]);
  for (const outcome of outcomes) {
    assert.ifError(outcome.status === 'rejected' ? outcome.reason : null);
  }
}

/** Runs a statement that a fault may interrupt, and returns the result of its last part if it succeeded. */
async function attempt(client: Client, sql: string) {
  const reply = await client.sql(sql).catch((error) => assert.ok(isNetworkError(error), error));
  assert.ok(!reply?.error || reply.http >= 500 || reply.error.sqlstate === '40001', JSON.stringify(reply));
  return reply?.error ? undefined : reply?.results.at(-1);
}

/** A user who writes to each table and reads the row again. No request may fail, except for a conflict. */
class Chatter {
  longestMs = 0;
  constructor(private readonly client: Client) {}

  loops = () => TABLES.map((table) => () => this.write(table));

  private async write(table: string): Promise<void> {
    const [id, since, key] = [nextId++, performance.now(), `${this.client.user} ${table}`];
    const insert = () => this.client.sql(`INSERT INTO ${table} (id, body) VALUES (${id}, 'hello')`);
    let reply = await insert();
    while (reply.error?.sqlstate === '40001') {
      reply = await insert();
    }
    assert.ifError(reply.error && JSON.stringify(reply.error));
    acknowledged.set(key, [...(acknowledged.get(key) ?? []), id]);
    assert.equal(await this.client.value(`SELECT body FROM ${table} WHERE id = $1`, [id]), 'hello');
    this.longestMs = Math.max(this.longestMs, performance.now() - since);
    await sleep(100); // keeps the load light
  }
}

/** Logs in at a fixed rate, regardless of the responses. */
class Logins {
  completed = 0;
  private started = 0;
  private inFlight = 0;
  private readonly since = performance.now();

  loop = async () => {
    for (; this.started < ((performance.now() - this.since) / 1000) * LOGINS_PER_SEC; this.started++) {
      if (this.inFlight < LOGINS_IN_FLIGHT_MAX) {
        void this.logIn(`visitor${this.started % LOGINS_PER_SEC}`);
      }
    }
    await sleep(1000 / LOGINS_PER_SEC);
  };

  perSecond = () => (1000 * this.completed) / (performance.now() - this.since);

  private async logIn(user: string): Promise<void> {
    this.inFlight++;
    const client = await nodes[0].login(user).catch(() => undefined); // fails while group 0 does
    this.completed += client ? 1 : 0;
    this.inFlight--;
  }
}

/** Returns a migration whose first table stays locked while it locks the second one, and while both are checked. */
function migration(): string[] {
  const id = nextId++;
  return [
    'BEGIN',
    `ALTER TABLE messages ADD extra${id} INT`,
    `ALTER TABLE marks ADD CONSTRAINT positive${id} CHECK (n > 0)`,
    `ALTER TABLE messages ADD CONSTRAINT positive${id} CHECK (n > 0)`,
    'COMMIT',
  ];
}

const connectRoot = () => Wire.connect(nodes[0], { user: 'root', password: nodes[0].rootToken() });
const problemsOf = async (node: Server) =>
  (await node.root().rows("SELECT concat_ws(': ', problem, subject) FROM system.problems")).flat() as string[];

/** Waits until both groups respond, and accept a migration. */
async function untilRecovered(): Promise<void> {
  await untilActive(nodes, 0);
  await untilActive(nodes, 1);
  await eventually(() => root.all(migration().join(';')));
}

describe('two distant groups', { concurrency: false }, () => {
  before(async () => {
    const config = { 'auth.jwt_secret': SECRET, 'storage.local_url': makeStorageDir() };
    cluster = { groups: [], config, links: new Links(LINK_DELAY_MS) };
    const slowSync = preload('slow_sync.c');
    const start = (group: number) =>
      addGroup(cluster, 1, {
        env: { ...slowSync, KL_BLOCK_SYNC: syncFile('block', group), KL_DELAY_SYNC: syncFile('delay', group) },
      });
    root = (await start(0))[0].root();
    await eventually(() => root.ok('CLUSTER ENABLE SHARDING'));
    await root.all(SCHEMA);
    for (let i = 0; i < LOGINS_PER_SEC; i++) {
      await cluster.groups[0][0].createUser(`visitor${i}`);
    }
    await start(1);
    nodes = cluster.groups.flat();
    const [bob, ann] = [await nodes[0].createUser('bob'), await nodes[0].createUser('ann')];
    [residents, traveler] = [[bob, through(nodes[1], ann)], await nodes[0].createUser('eve')];
    await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
  });
  after(() => stopGroups(cluster));

  test('keep the feed less than a second behind during logins, migrations and moves', async (t) => {
    // The lag is the time from the acknowledgement of a shared row in group 0 until a subscriber in group 1 has it.
    const socket = await Socket.open(residents[1]);
    socket.subscribe('s', 'SELECT id FROM news');
    await socket.take(1, 's');
    const [arrived, sent] = [new Map<number, number>(), new Map<number, number>()];
    socket.handlers.set('s', (m) => {
      for (const { id } of (m.rows ?? []) as { id: string }[]) {
        arrived.set(Number(id), performance.now());
      }
    });
    const publish = async () => {
      const id = nextId++;
      await root.ok('INSERT INTO news VALUES ($1)', [id]);
      sent.set(id, performance.now());
      await sleep(100); // the sampling interval
    };

    const [shard, counts] = [await shardOf(root, 'eve'), { migrations: 0, moves: 0 }];
    const migrate = async () => {
      counts.migrations += (await attempt(root, migration().join(';'))) ? 1 : 0;
      await sleep(3000); // lets a move finish, which the next migration would abort
    };
    const move = () => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${++counts.moves % 2}`);
    const [chatters, logins] = [[...residents, traveler].map((client) => new Chatter(client)), new Logins()];
    let loginsPerSec = 0;
    await during([...chatters.flatMap((chatter) => chatter.loops()), logins.loop, publish, migrate, move], async () => {
      await sleep(STEADY_MS);
      loginsPerSec = logins.perSecond();
    });

    await eventually(() => assert.equal(arrived.size, sent.size));
    await socket.close();
    const lagMs = Math.max(...[...sent].map(([id, ms]) => arrived.get(id)! - ms));
    const longestMs = Math.max(...chatters.map((chatter) => chatter.longestMs));
    t.diagnostic(JSON.stringify({ ...counts, loginsPerSec, samples: sent.size, lagMs, longestMs }));
    assert.ok(loginsPerSec >= 0.95 * LOGINS_PER_SEC && counts.migrations >= 3 && counts.moves >= 3);
    assert.ok(lagMs < FEED_LAG_MAX_MS, `the feed was ${lagMs} ms behind`);
    assert.ok(longestMs < PAUSE_MAX_MS, `a user waited ${longestMs} ms`);
  });

  /** Runs `action` while a user of the other group chats, and checks that this user never waits long. */
  async function assertIsolated(group: number, action: () => Promise<unknown>): Promise<number> {
    const chatter = new Chatter(residents[1 - group]);
    await during([...chatter.loops(), new Logins().loop], action);
    assert.ok(chatter.longestMs < PAUSE_MAX_MS, `a user of group ${1 - group} waited ${chatter.longestMs} ms`);
    return Math.round(chatter.longestMs);
  }

  const selected = new RegExp(process.env.KL_IT_FAULTS ?? '');
  for (const [group, fault] of [1, 0].flatMap((group) => FAULTS.map((fault) => [group, fault] as const))) {
    const name = `${fault.name} group ${group}`;
    if (!selected.test(name)) {
      continue;
    }
    test(`isolate the ${name} during migrations, a flush and a backup`, async (t) => {
      await untilRecovered();
      const jobs = ['STORAGE FLUSH TABLE public.messages', `BACKUP DATABASE TO '${makeStorageDir()}/backup'`];
      const reporter = nodes[fault.isResponding ? group : 1 - group];
      const [jobIds, scrapes] = [[] as string[], [] as Scrape[]];
      const submit = async (sql: string) => jobOf(await root.message(sql))!;

      const longestMs = await assertIsolated(group, async () => {
        // The fault begins while this transaction has locked its first table in both groups.
        const [wire, statements] = [await connectRoot(), migration()];
        t.after(() => wire.close());
        jobIds.push(...(await Promise.all(jobs.map(submit))));
        await wire.rows(statements.slice(0, 2).join(';'));
        await fault.start(group);
        const transaction = wire.rows(statements.slice(2).join(';')).catch(() => wire.close());
        const migrate = async () => {
          await attempt(root, migration().join(';'));
          await attempt(root, `ALTER TABLE marks ADD other${nextId++} INT`);
          await sleep(200); // limits the rate of attempts that fail at once
        };
        await during([migrate], async () => {
          try {
            await sleep(FAULT_MS);
            const problems = await problemsOf(reporter);
            assert.ok(
              problems.some((problem) => problem.startsWith(fault.problem)),
              `the problems are ${problems}`,
            );
            scrapes.push(await scrapeAll(nodes.map((node) => node.url)));
          } finally {
            await fault.end(group);
          }
        });
        await transaction;
      });

      await untilRecovered();
      for (const [i, id] of jobIds.entries()) {
        let job = await awaitJob(root, id, 60_000);
        if (fault.name === 'absent' && /changed during the backup/.test(String(job.exception_trace))) {
          job = await runJob(root, jobs[i]); // the killed server has lost its snapshot
        }
        assert.match(String(job.status), /completed|skipped/, JSON.stringify(job));
      }
      const alerts = firingAlerts(scrapes);
      t.diagnostic(JSON.stringify({ longestMs, alerts }));
      assert.notDeepEqual(alerts, []);
      if (name === 'stalled group 1') {
        assert.ok(alerts.includes('KalamDBFeedBehind'), `the alerts are ${alerts}`);
      }
    });
  }

  /** Has group 1 use up most of a transaction's time for waits, and then calls `commit` with the last constraint. */
  async function afterFirstWait(t: TestContext, commit: (wire: Wire, constraint: string) => Promise<unknown>) {
    await untilRecovered();
    const [wire, statements] = [await connectRoot(), migration()];
    t.after(() => wire.close());
    const longestMs = await assertIsolated(1, async () => {
      await wire.rows(statements.slice(0, 2).join(';'));
      SILENT.start(1);
      await Promise.all([wire.rows(statements.slice(2, -1).join(';')), sleep(FIRST_WAIT_MS).then(() => SILENT.end(1))]);
      await sleep(1000); // lets the group catch up and report its status
      await commit(wire, /positive\d+/.exec(statements[2])![0]);
    });
    t.diagnostic(JSON.stringify({ longestMs }));
  }

  test('share one limit among the waits of a transaction', (t) =>
    afterFirstWait(t, async (wire) => {
      SILENT.start(1);
      await assert.rejects(wire.rows('COMMIT'), /group 1 is unavailable/).finally(() => SILENT.end(1));
    }));

  test('keep that limit if a group fails right after it has checked its rows', (t) =>
    afterFirstWait(t, async (wire, constraint) => {
      // The transaction commits as soon as group 1 has reported, and then needs another round trip to end its task.
      const hasCommitted = 'SELECT count(*) > 0 FROM pg_constraint WHERE conname = $1';
      const disconnect = async () => {
        await eventually(async () => assert.ok(await root.value(hasCommitted, [constraint])));
        cluster.links!.separate([nodeId(0, 0)], [nodeId(1, 0)]);
      };
      await Promise.all([wire.rows('COMMIT'), disconnect()]).finally(() => cluster.links!.heal());
    }));

  test('report a migration that blocks a table', async (t) => {
    await untilRecovered();
    const wire = await connectRoot();
    t.after(() => wire.close());
    await wire.rows(migration().slice(0, 2).join(';'));
    const update = residents[1].ok("UPDATE messages SET body = 'hello' WHERE true");
    await eventually(async () => assert.ok((await problemsOf(nodes[1])).includes('table_locked')));
    await sleep(500); // the alert needs a wait of more than five seconds
    const scrape = await scrapeAll(nodes.map((node) => node.url));
    await wire.rows('ROLLBACK');
    await update;
    assert.ok(firingAlerts([scrape]).includes('KalamDBTableLocked'));
  });

  test('end with every acknowledged row, one schema and no remaining problem of the faults', async () => {
    await untilRecovered();
    for (const client of [...residents, traveler]) {
      for (const table of TABLES) {
        const ids = (await client.rows(`SELECT id FROM ${table} ORDER BY id`)).flat().map(Number);
        assert.deepEqual(ids, acknowledged.get(`${client.user} ${table}`) ?? []);
      }
    }
    for (const table of TABLES) {
      const columnsOf = async (client: Client) =>
        Object.keys((await client.objects(`SELECT * FROM ${table} LIMIT 1`))[0]);
      assert.deepEqual(await columnsOf(residents[0]), await columnsOf(residents[1]));
    }
    await eventually(async () => {
      const problems = (await Promise.all(nodes.map(problemsOf))).flat();
      assert.doesNotMatch(problems.join(), /disk_s|server_away|feed_behind|table_locked/);
    });
  });
});
