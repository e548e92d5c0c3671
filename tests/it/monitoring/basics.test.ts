// Tests consumer lag in system.problems, the histogram of flush durations, system.nodes, and the logging of internal
// errors.
import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { Server } from '../lib/server.js';
import { Wire, parse, query, run, sync } from '../lib/wire.js';

let server: Server;
let root: Client;
let wire: Wire;
before(async () => {
  server = await Server.start();
  root = server.root();
  await server.createUser('admin', 'dba');
  wire = await Wire.connect(server, { user: 'admin' });
});
after(() => (wire.close(), server.stop()));

test('system.nodes is an alias of system.cluster', async () => {
  const columns = 'cluster_id, node_id, role, status, api_addr';
  const expected = await root.rows(`SELECT ${columns} FROM system.cluster`);
  assert.deepEqual(await root.rows(`SELECT ${columns} FROM system.nodes`), expected);
  assert.equal(await wire.value('SELECT nodes.role FROM system.nodes WHERE system.nodes.is_self'), 'leader');
  assert.equal(await wire.value('SELECT count(nodes.role) FROM system.nodes GROUP BY ROLLUP (nodes.status)'), '1');
  assert.equal(await wire.value('SELECT count(*) FROM system.nodes n JOIN system.cluster c USING (node_id)'), '1');
  await (await server.createUser('ann')).fail('SELECT * FROM system.nodes', 'PERMISSION_DENIED');
});

test('a consumer group with a large lag is a problem while its worker is active', async () => {
  const problems = () => root.objects('SELECT * FROM system.problems');
  await root.all(`CREATE NAMESPACE m; CREATE SHARED TABLE m.t (id INT PRIMARY KEY); CREATE TOPIC m.events PARTITIONS 2;
    ALTER TOPIC m.events ADD SOURCE m.t ON INSERT`);
  await root.ok('INSERT INTO m.t SELECT i FROM generate_series(1, 9999) g(i)');
  await root.ok("CONSUME FROM m.events GROUP 'mailer' FROM EARLIEST LIMIT 1");
  assert.deepEqual(await problems(), []);
  await root.ok('INSERT INTO m.t VALUES (10000)');
  const [found] = await problems();
  assert.deepEqual(
    [found?.problem, found?.severity, found?.message, found?.page],
    ['group_behind', 'warning', 'Group mailer is 10000 messages behind on m.events', 'topics/m.events/groups/mailer'],
  );
  assert.ok(found.since);
  assert.equal((await scrape(server.url)).get('problems{problem="group_behind",severity="warning"}'), 1);
  await root.ok('CLEAR TOPIC m.events');
  assert.deepEqual(await root.rows('SELECT problem FROM system.problems'), [['group_lost']]);
  await root.ok("ALTER TOPIC m.events DROP GROUP 'mailer'");
  assert.deepEqual(await problems(), []);
});

test('a flush that archives rows is recorded in a histogram', async () => {
  const flushes = async () => (await scrape(server.url)).get('flush_duration_seconds_count');
  await root.all('CREATE SHARED TABLE archived (id INT PRIMARY KEY, v TEXT)');
  await flush(root, 'default.archived');
  assert.equal(await flushes(), 0);
  await root.ok("INSERT INTO archived VALUES (1, 'a')");
  await flush(root, 'default.archived');
  assert.equal(await flushes(), 1);
  assert.ok((await scrape(server.url)).get('flush_duration_seconds_sum') > 0);
});

test('internal errors over the PostgreSQL protocol are logged, and errors of the client are not', async () => {
  const logged = () => server.log().match(new RegExp(`ERROR.*connection ${wire.id}: \\w+: .`, 'g'))?.length ?? 0;
  wire.close();
  await server.stop();
  const directory = join(server.dataDir, 'storage');
  for (const file of readdirSync(directory, { recursive: true })
    .map(String)
    .filter((f) => f.endsWith('.parquet'))) {
    rmSync(join(directory, file));
  }
  await server.start();
  wire = await Wire.connect(server, { user: 'admin' });
  assert.deepEqual(await wire.exec(query('SELECT 1 / 0')), ['E 22012', 'Z I']);
  assert.equal(logged(), 0);
  for (const [i, messages] of [
    [query('SELECT v FROM archived')],
    [run('SELECT v FROM archived'), sync],
    [query('COPY archived TO STDOUT')],
  ].entries()) {
    assert.match((await wire.exec(...messages)).join(), /E (XX00\d|58030)/);
    assert.equal(logged(), i + 1, server.log());
  }
});

test('Parse reports a syntax error in a command that has parameters', async () => {
  assert.deepEqual(await wire.exec(parse('ALTER USER $1 SET SET'), sync), ['E 42601', 'Z I']);
});
