// Tests large operations sent through a follower: COPY, kalam import, large writes and restores. With KL_IT_SCALE=100
// the data exceeds 1 GB, which must not cause an election or high memory use.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request, type IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { after, before, describe, test, type TestContext } from 'node:test';
import { assertSameData, findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { jobOf } from '../lib/cold.js';
import { eventually, full, sleep } from '../lib/random.js';
import { cleanEnv, cliBinary, type Server } from '../lib/server.js';

const rows = (full ? 1100 : 12) * 1000; // each row has about 1,000 bytes
const batchRows = Math.min(rows / 2, 90_000); // number of rows that a single statement writes
const timeoutMs = full ? 1_800_000 : 120_000;

const noise = randomBytes(1 << 20).toString('base64'); // random data that the store cannot compress
function lines(from: number, to: number): string {
  let all = '';
  for (let id = from; id < to; id++) {
    const at = (id * 997) % (noise.length - 992);
    all += `${id},${noise.slice(at, at + 992)}\n`;
  }
  return all;
}
function* chunks(n: number): Generator<string> {
  for (let at = 0; at < n; at += 1000) {
    yield lines(at, Math.min(at + 1000, n));
  }
}

describe('large operations through a follower', { concurrency: false }, () => {
  let nodes: Server[]; // the first node is always a follower and stays up
  const root = () => nodes[0].root();
  const transferLeadership = (id: number) => makeLeader(nodes[id - 1], nodes[0]);
  const count = (table: string, at = nodes[0]) =>
    eventually(async () => Number(await at.root().value(`SELECT COUNT(*) FROM ${table}`)), timeoutMs);
  const term = async () => await root().value('SELECT current_term FROM system.cluster WHERE is_self');
  const peakMb = (n: Server) => Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${n.pid}/status`, 'utf8'))![1]) >> 10;
  const jobRow = async (id: string) => (await root().objects(`SELECT * FROM system.jobs WHERE job_id = '${id}'`))[0];
  async function completed(id: string): Promise<void> {
    const job = await eventually(async () => {
      await sleep(50); // polling interval
      const row = await jobRow(id);
      assert.ok(row.finished_at, JSON.stringify(row));
      return row;
    }, timeoutMs);
    assert.equal(job.status, 'completed', JSON.stringify(job));
  }
  const run = async (sql: string) => await completed(jobOf(await root().message(sql))!);
  // Runs `work` and checks that the nodes then have the same data. Elections and peak memory are checked only at full
  // scale, because a busy machine can cause spurious elections.
  async function assertStable(t: TestContext, maxMb: number, work: () => Promise<void>): Promise<void> {
    await transferLeadership(2);
    const termBefore = await term();
    await work();
    t.diagnostic(`terms ${termBefore} to ${await term()}; peak memory: ${nodes.map(peakMb).join(', ')} MB`);
    if (full) {
      assert.equal(await term(), termBefore, 'there was an election');
      assert.deepEqual(
        nodes.map(peakMb).filter((mb) => mb > maxMb),
        [],
      );
    }
    await assertSameData(nodes, timeoutMs);
  }

  before(async () => {
    nodes = await startCluster({
      config: {
        'cluster.election_timeout_ms': full ? 500 : 1000,
        'execution.statement_timeout_ms': timeoutMs,
        // The default cache size depends on the machine, and would dominate the peak memory.
        'storage.resident_bytes': 64 << 20,
      },
    });
    await transferLeadership(2);
    await root().all(
      'CREATE NAMESPACE l; ' +
        "CREATE TABLE l.copied (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC'); " +
        'CREATE SHARED TABLE l.imported (id BIGINT PRIMARY KEY, v TEXT); ' +
        "CREATE TABLE l.own (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')",
    );
    await nodes[0].createUser('ann');
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('a large COPY succeeds in one request', (t) =>
    assertStable(t, 500, async () => {
      const sql = encodeURIComponent('COPY l.copied FROM STDIN WITH (FORMAT csv)');
      const sent = request(`${nodes[0].url}/v1/api/copy?sql=${sql}`, {
        method: 'POST',
        headers: { authorization: `Bearer ${root().token}`, 'content-type': 'text/csv' },
      });
      Readable.from(chunks(rows)).pipe(sent);
      const [response] = (await once(sent, 'response')) as [IncomingMessage];
      assert.equal(response.statusCode, 200, await text(response));
      assert.equal(await count('l.copied'), rows);
    }));

  test('a large INSERT ... SELECT and UPDATE each commit at once', (t) =>
    assertStable(t, 1500, async () => {
      await root().ok(`EXECUTE AS USER 'ann' (INSERT INTO l.own SELECT id, v FROM l.copied WHERE id < ${batchRows})`);
      await root().ok(`UPDATE l.copied SET v = upper(v) WHERE id < ${batchRows}`);
      assert.equal(await count(`l.copied WHERE id < ${batchRows} AND v = upper(v)`, nodes[2]), batchRows);
    }));

  test('a different leader restores one user from a large backup', async (t) => {
    await transferLeadership(3);
    await run("BACKUP DATABASE TO 'all'");
    await root().ok("EXECUTE AS USER 'ann' (DELETE FROM l.own WHERE id > 0)");
    await assertStable(t, 1500, () => run("RESTORE USER 'ann' FROM 'all'"));
    assert.equal(await root().value("EXECUTE AS USER 'ann' (SELECT COUNT(*) FROM l.own)"), String(batchRows));
  });

  test('kalam import completes although one leader is restarted and the next is killed', async () => {
    const n = 2 * batchRows;
    const kalam = spawn(cliBinary, ['-p', String(nodes[0].port), 'import', '-', 'l.imported', '--format', 'csv'], {
      cwd: nodes[0].dir,
      env: cleanEnv(nodes[0].dir),
      stdio: ['pipe', 'ignore', 'pipe'],
    });
    const stderr = text(kalam.stderr),
      exit = once(kalam, 'exit');
    await transferLeadership(2);
    kalam.stdin.on('error', () => undefined).write(`id,v\n${lines(0, batchRows)}`);
    await eventually(async () => assert.ok((await count('l.imported')) > 0), timeoutMs);
    await nodes[1].restart();
    await transferLeadership(3);
    await nodes[2].pause(); // so that the leader is killed with a request in flight
    kalam.stdin.end(lines(batchRows, n));
    await findLeader(nodes.slice(0, 2));
    await nodes[2].kill();
    await nodes[2].start();
    assert.deepEqual(await exit, [0, null], await stderr);
    assert.equal(await count('l.imported'), n);
    await assertSameData(nodes, timeoutMs);
  });

  test('RESTORE DATABASE is atomic even if the leader is killed', async () => {
    await root().all('DROP TABLE l.copied; CREATE SHARED TABLE l.copied (id BIGINT PRIMARY KEY, v TEXT)');
    await transferLeadership(2);
    const imported = await count('l.imported'),
      seen = new Set<string>();
    const sampleCounts = async () =>
      void seen.add(
        String(
          await eventually(
            () => root().rows('SELECT (SELECT COUNT(*) FROM l.copied), (SELECT COUNT(*) FROM l.imported)'),
            timeoutMs,
          ),
        ),
      );
    const entries = async () => Number(await root().value('SELECT last_applied_log FROM system.cluster WHERE is_self'));
    const begun = await entries(),
      job = jobOf(await root().message("RESTORE DATABASE FROM 'all'"))!;
    while ((await entries()) < begun + 4 + rows / 6000) {
      // wait until a third of the rows are restored, assuming 2 MB per Raft log entry
      await sleep(5); // polling interval
    }
    await nodes[1].kill();
    await sampleCounts();
    await nodes[1].start();
    while (!(await eventually(() => jobRow(job), timeoutMs)).finished_at) {
      await sampleCounts();
      await sleep(50); // polling interval
    }
    await completed(job);
    await sampleCounts();
    assert.deepEqual(
      [...seen].filter((state) => state !== `0,${imported}`),
      [`${rows},0`],
    );
    const cleanups = "SELECT job_id FROM system.jobs WHERE job_type = 'cleanup' AND finished_at IS NULL";
    await eventually(
      async () => assert.deepEqual(await (await findLeader(nodes)).root().rows(cleanups), []),
      timeoutMs,
    );
    await assertSameData(nodes, timeoutMs);
  });
});
