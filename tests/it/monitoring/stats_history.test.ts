// Tests the history that the server keeps in memory: the metrics of the last hour and the most recent log lines.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

let server: Server;
before(async () => void (server = await Server.start({ config: { 'logging.slow_statement_ms': 1 } })));
after(async () => server.stop());

interface Sample {
  sampled_at: number;
  writes_total: string;
  http_requests_total: string;
  commit_us_p50: number | null;
  commit_us_p99: number | null;
}

const samples = (n: number) =>
  eventually(async () => {
    const rows = await server.root().objects('SELECT * FROM system.stats_history');
    assert.ok(rows.length >= n, `${rows.length} samples`);
    return rows as unknown as Sample[];
  });

test('each sample has the current counters and the latencies since the previous sample', async () => {
  const root = server.root();
  const [first] = await samples(1);
  await root.all('CREATE NAMESPACE h; CREATE TABLE h.t (id INT PRIMARY KEY)');
  for (let i = 0; i < 20; i++) {
    await root.ok(`INSERT INTO h.t VALUES (${i})`);
  }
  const [, second] = await samples(2);
  assert.equal(Number(second!.writes_total) - Number(first!.writes_total), 20);
  assert.ok(Number(second!.http_requests_total) > Number(first!.http_requests_total));
  assert.ok(second!.sampled_at - first!.sampled_at >= 4_000_000);
  assert.ok(second!.commit_us_p50! > 0 && second!.commit_us_p50! <= second!.commit_us_p99!);
  const [, , third] = await samples(3);
  assert.equal(third!.commit_us_p99, null, 'nothing was committed since the previous sample');
  assert.equal(third!.writes_total, second!.writes_total);
});

test('recent log lines can be read without a log file', async () => {
  const root = server.root();
  await root.ok('SELECT count(*) AS counted FROM generate_series(1, 3000000) AS t(n) WHERE n % 7 = 3');
  const lines = await root.objects("SELECT level, message FROM system.server_logs WHERE target = 'slow'");
  assert.ok(
    lines.some(({ level, message }) => level === 'WARN' && /AS counted FROM generate_series/.test(String(message))),
  );
});

test('ordinary users cannot read system.stats_history', async () => {
  const bob = await server.createUser('bob', 'user');
  await bob.fail('SELECT * FROM system.stats_history', 'PERMISSION_DENIED');
});
