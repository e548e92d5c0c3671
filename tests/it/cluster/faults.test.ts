// Tests three nodes under load while the leader is repeatedly killed, paused, isolated, or runs out of disk space.
// Every result that a client received must remain valid (see lib/workloads.ts), and all nodes must have the same data
// at the end.
//
// Each fault is injected once, or only two of them in `make test`.
// With KL_IT_SCALE=100, there are 100 faults in total.
import assert from 'node:assert/strict';
import { assertSameData, findLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { adjustableClock } from '../lib/clock.js';
import { startOnSmallDisks, withoutSmallDisks, type SmallDisk } from '../lib/disks.js';
import { isLinearizable } from '../lib/linearizable.js';
import { Links } from '../lib/links.js';
import { eventually, full, jitter, quick, scaled, seeded } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { ledger, listAppends, registers, transfers, runWorkloads } from '../lib/workloads.js';

const random = seeded('troubles');

/** Injects a fault into the leader, and returns a function that ends the fault. */
type Fault = (leader: Server) => Promise<() => unknown>;

/** Starts three nodes, on small disks if the machine supports them. Returns the nodes and the available faults. */
async function start(options: Parameters<typeof startCluster>[0] = {}) {
  const links = new Links(),
    diskMib = full ? 1024 : 256;
  const { nodes, disks } = withoutSmallDisks()
    ? { nodes: await startCluster(options, undefined, links), disks: [] }
    : await startOnSmallDisks(diskMib, options, undefined, links);
  return { nodes, faults: faultsFor(nodes, links, disks) };
}

function faultsFor(nodes: Server[], links: Links, disks: SmallDisk[]): Record<string, Fault> {
  const filled: Fault = async (leader) => {
    const disk = disks[nodes.indexOf(leader)];
    await disk.fill();
    return () => disk.removeFiller();
  };
  return {
    ...(disks.length > 0 && { filled }),
    async killed(leader) {
      await leader.kill();
      return () => leader.start();
    },
    async stopped(leader) {
      await leader.pause();
      return () => process.kill(leader.pid, 'SIGCONT');
    },
    async 'cut off'(leader) {
      links.isolate(nodes.indexOf(leader) + 1, random.pick([{}, {}, { receives: true }, { sends: true }]));
      return () => links.heal();
    },
  };
}

async function runWithFaults(
  nodes: Server[],
  faults: Record<string, Fault>,
  rounds: number,
  mayLead = nodes,
): Promise<void> {
  const scene = { nodes, random, token: (await (await findLeader(nodes)).createUser('witness', 'dba')).token };
  await nodes[0].root().ok("CREATE TABLE default.probes (id BIGINT DEFAULT SNOWFLAKE_ID()) WITH (TYPE = 'SHARED')");
  const checkers = [await registers(scene), await ledger(scene), await transfers(scene), await listAppends(scene)];
  const written = (at: Server[]) =>
    eventually(() => random.pick(at).root().ok('INSERT INTO default.probes DEFAULT VALUES'));
  await runWorkloads(checkers, async (isOver) => {
    const names = Object.keys(faults);
    for (let round = 0; round < rounds && !isOver(); round++) {
      await jitter(random, 500); // start the fault at a random time
      const leader = await findLeader(nodes);
      assert.ok(mayLead.includes(leader), `node ${nodes.indexOf(leader) + 1} is the leader`);
      const end = await faults[names[round % names.length]](leader);
      try {
        // Usually wait until the other nodes accept writes again. Otherwise, the fault ends during the election.
        await (random.chance(0.8) && written(nodes.filter((node) => node !== leader)));
        await jitter(random, 700); // end the fault at a random time
      } finally {
        await end();
      }
      await untilHealthy(nodes);
    }
  });
  await assertSameData(nodes);
  await Promise.all(nodes.map((node) => node.kill())); // a graceful stop would wait to move clients to another node
}

test('the linearizability checker detects stale reads and lost writes', () => {
  const write = { start: 0, end: 1, wrote: 1 };
  assert.ok(
    isLinearizable(
      [
        { ...write, end: 9 },
        { start: 2, end: 3, found: 0 },
        { start: 4, end: 5, found: 1 },
      ],
      0,
    ),
  );
  assert.ok(
    isLinearizable(
      [
        { ...write, end: Infinity },
        { start: 2, end: 3, missed: 1 },
      ],
      0,
    ),
  );
  assert.ok(!isLinearizable([write, { start: 2, end: 3, found: 0 }], 0));
  assert.ok(!isLinearizable([write, { start: 2, end: 3, missed: 1 }], 0));
  assert.ok(
    !isLinearizable(
      [
        { ...write, end: 9 },
        { start: 2, end: 3, found: 1 },
        { start: 4, end: 5, found: 0 },
      ],
      0,
    ),
  );
  assert.ok(
    !isLinearizable(
      [
        { ...write, found: 0 },
        { ...write, found: 0, wrote: 2 },
      ],
      0,
    ),
  );
});

test('results that clients received remain valid under all leader faults', async () => {
  const { nodes, faults } = await start();
  const chosen = quick ? { killed: faults.killed, 'cut off': faults['cut off'] } : faults;
  await runWithFaults(nodes, chosen, full ? 100 : Object.keys(chosen).length);
});

const clocks = [
  ['ten seconds', 10 / 3600],
  ['a day', 24],
] as const;
for (const [ahead, hours] of clocks) {
  test(`results remain valid with a clock that is ${ahead} ahead`, {
    list: 'qualify',
    timeout: 3_600_000,
  }, async () => {
    const clock = adjustableClock();
    clock.set(hours);
    const { nodes, faults } = await start({ each: (id) => (id === 3 ? { env: clock.env } : {}) });
    await runWithFaults(nodes, faults, scaled(1), nodes.slice(0, 2));
  });
}
