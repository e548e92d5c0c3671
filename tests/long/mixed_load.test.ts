// Runs the team chat's schema under users, programs and an operator who all act at once, and then checks its invariants.
// KL_IT_TOPOLOGY selects `server`, `cluster` or `groups`. Each runs for KL_IT_MIXED_SECONDS, which is 300 by default.
// The seed fixes the choices of the clients, but not their timing.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertSameData, startCluster, untilHealthy } from '../it/lib/cluster.js';
import { canonical } from '../it/lib/copy.js';
import { startGroups } from '../it/lib/groups.js';
import { eventually, seeded, sleep } from '../it/lib/random.js';
import { type Config, Server } from '../it/lib/server.js';
import {
  type Actor,
  COMPARE_TOTALS,
  Messages,
  NOTE_TAKERS,
  operatorActors,
  pageActors,
  programActors,
} from './mixed/actors.js';
import { Chat } from './mixed/chat.js';

const SECONDS = Number(process.env.KL_IT_MIXED_SECONDS ?? 300);
const SETTLE_MS = 90_000;

// Small buffers and caches make flushes and evictions frequent. The long timeouts suit a busy machine.
const config: Config = {
  'storage.write_buffer_bytes': 8_000_000,
  'storage.row_cache_bytes': 200_000,
  'limits.user_memory_bytes': 32 << 20,
  'execution.statement_timeout_ms': 60_000,
  'execution.transaction_timeout_ms': 60_000,
};
const clusterConfig: Config = { ...config, 'cluster.election_timeout_ms': 3000 };

interface Topology {
  start(): Promise<Server[]>;
  actors?(chat: Chat): Record<string, Actor>;
}

async function moveShard(chat: Chat): Promise<void> {
  const { user } = chat.random.pick(chat.members.slice(0, NOTE_TAKERS + 1));
  const placement = `SELECT shard_id, group_id FROM system.users JOIN system.shards USING (shard_id)
    WHERE user_id = '${user}'`;
  const [[shard, group]] = await chat.repeat(chat.root, placement);
  const move = `SET statement_timeout = 5000; CLUSTER MOVE SHARD ${shard} TO GROUP ${1 - Number(group)}`;
  const { error } = await chat.root.sql(move);
  if (!error) {
    chat.ledger.count('completed move');
  } else if (!/statement timeout|was aborted \d+ times/.test(error.message)) {
    // Those two errors are expected, because erasures, flushes and index builds postpone or abort a move.
    chat.ledger.operatorFailed('move', error);
  }
}

const TOPOLOGIES: Record<string, Topology> = {
  server: { start: async () => [await Server.start({ config })] },
  cluster: {
    async start() {
      const nodes = await startCluster({ config: clusterConfig });
      await untilHealthy(nodes);
      return nodes;
    },
    actors: (chat) => ({
      transfer: {
        pauseMs: 5000,
        step: () => chat.request(chat.root, `CLUSTER TRANSFER LEADER ${chat.random.range(1, 3)}`),
      },
    }),
  },
  groups: {
    start: async () => (await startGroups([1, 1], clusterConfig)).groups.flat(),
    actors: (chat) => ({ move: { pauseMs: 1500, step: () => moveShard(chat) } }),
  },
};

// Each query returns the rows that violate an invariant. It may do so until the background work has ended.
const VIOLATIONS = {
  'unfinished or failed jobs': `SELECT job_id, job_type, status, exception_trace FROM system.jobs
    WHERE status IN ('queued', 'running', 'failed')`,
  'repeated numbers': 'SELECT room, number FROM team.messages GROUP BY 1, 2 HAVING count(*) > 1',
  'outdated previews': `SELECT * FROM team.counters c LEFT JOIN team.latest l USING (room)
    WHERE l.number IS DISTINCT FROM c.total
      OR l.message IS DISTINCT FROM (SELECT max(id) FROM team.messages WHERE room = c.room)
      OR l.preview IS DISTINCT FROM (SELECT left(body, 80) FROM team.messages WHERE id = l.message)`,
  orphans: `SELECT message FROM (SELECT message FROM team.reactions UNION ALL SELECT message FROM team.mentions) x
    WHERE message NOT IN (SELECT id FROM team.messages)`,
  'messages of erased users': "SELECT id, sender FROM team.messages WHERE sender LIKE 'guest%'",
  'open transactions': 'SELECT * FROM system.transactions',
  'lock waits': 'SELECT * FROM system.lock_waits',
};

/** Runs all clients of the actors for SECONDS, or until the first problem. */
async function act({ ledger, random }: Chat, actors: Record<string, Actor>): Promise<void> {
  const end = performance.now() + SECONDS * 1000;
  const run = async (name: string, { pauseMs, step }: Actor) => {
    while (performance.now() < end && ledger.problems.length === 0) {
      await sleep(random.int(2 * pauseMs));
      await step().catch((error) => ledger.problems.push(`${name}: ${error.stack}`));
      ledger.count(name);
    }
  };
  await Promise.all(
    Object.entries(actors).flatMap(([name, actor]) =>
      Array.from({ length: actor.clients ?? 1 }, () => run(name, actor)),
    ),
  );
}

async function checkTables({ root, members }: Chat, { kept, deleted }: Messages): Promise<void> {
  for (const [name, sql] of Object.entries(VIOLATIONS)) {
    await eventually(async () => assert.deepEqual({ [name]: await root.rows(sql) }, { [name]: [] }), SETTLE_MS);
  }
  const stored = new Set((await root.rows('SELECT id FROM team.messages')).map(String));
  const lost = [...kept].filter((id) => !stored.has(id));
  const restored = [...deleted].filter((id) => stored.has(id));
  assert.deepEqual({ lost, restored }, { lost: [], restored: [] });
  assert.ok(kept.size > SECONDS && deleted.size > 0, `the load has made little progress: ${kept.size} messages`);

  for (const member of members.slice(0, NOTE_TAKERS)) {
    const [[actual, recorded]] = await member.rows(COMPARE_TOTALS);
    assert.equal(actual, recorded);
  }
}

/** Checks that each live query has reached the result of a new SELECT, without a message that contradicts an earlier one. */
async function checkPages(chat: Chat): Promise<void> {
  for (const copy of chat.pages.flatMap(({ copies }) => copies)) {
    const name = `${copy.id} of ${copy.client.user}`;
    await eventually(async () => {
      await chat.repairPages();
      assert.ok(copy.ready, `${name} is not ready`);
      const shown = canonical(copy.snapshot().map((row) => ({ ...JSON.parse(row), _seq: undefined })));
      const selected = canonical(await copy.client.objects(copy.sql, copy.params));
      assert.deepEqual({ [name]: shown }, { [name]: selected });
    }, SETTLE_MS);
    assert.deepEqual({ [name]: copy.anomalies }, { [name]: [] });
  }
}

for (const name of process.env.KL_IT_TOPOLOGY?.split(',') ?? Object.keys(TOPOLOGIES)) {
  test(`the mixed load keeps the chat's invariants, and causes no unexplained error: ${name}`, async (t) => {
    const nodes = await TOPOLOGIES[name].start();
    // The pages' sockets are still open, which must not prevent a clean shutdown.
    t.after(() => Promise.all(nodes.map((node) => node.stop())));
    const chat = await Chat.start(t, nodes, seeded('mixed load'));
    const messages = new Messages(chat);

    await act(chat, {
      ...pageActors(chat, messages),
      ...programActors(chat),
      ...operatorActors(chat, messages),
      ...TOPOLOGIES[name].actors?.(chat),
    });
    chat.closeSessions();
    console.log(chat.ledger.summary());
    assert.deepEqual(chat.ledger.problems, []);

    await checkTables(chat, messages);
    await checkPages(chat);
    assert.deepEqual(chat.ledger.problems, []);
    if (name === 'cluster') {
      await assertSameData(nodes);
    }
    if (name === 'groups') {
      assert.ok(chat.ledger.countOf('completed move') >= SECONDS / 100, 'too few shards have moved');
    }
  });
}
