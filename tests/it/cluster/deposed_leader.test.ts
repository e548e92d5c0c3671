// Tests the writes that reach a leader which does not know yet that it was replaced. They start without a read barrier,
// so they run on outdated rows, tables, policies and accounts. No client may receive anything from that attempt.
import assert from 'node:assert/strict';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import type { Client, Reply } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { scrape } from '../lib/metrics.js';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { test } from '../lib/test.js';
import { bind, execute, parse, sync, Wire } from '../lib/wire.js';

const SCHEMA = `CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t SELECT generate_series(1, 9), 0;
  CREATE TABLE keyed (id INT PRIMARY KEY);
  CREATE TABLE guarded (id INT PRIMARY KEY); CREATE POLICY allowed ON guarded USING (id < 0);
  CREATE STREAM TABLE pings (id INT) WITH (SCOPE = 'SHARED', TTL_SECONDS = 600);
  CREATE POLICY allowed ON pings USING (true);
  CREATE TABLE skipped (id INT PRIMARY KEY);
  CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN RAISE NOTICE 'outdated'; PERFORM pg_notify('news', 'outdated'); RETURN NULL; END $$;
  CREATE TRIGGER announce BEFORE INSERT ON skipped FOR EACH ROW EXECUTE FUNCTION announce()`;

const CHANGES = `INSERT INTO t SELECT generate_series(11, 19), 0; DELETE FROM t WHERE id <= 4;
  UPDATE t SET v = 1 WHERE id IN (5, 6);
  CREATE TABLE late (id INT PRIMARY KEY); ALTER POLICY allowed ON guarded USING (id > 0);
  DROP POLICY allowed ON pings; DROP TRIGGER announce ON skipped; DROP USER dropped`;

/** Returns the SQLSTATE of an error, or the rows or the row count of a success. */
async function outcome(pending: Promise<Reply>): Promise<unknown> {
  const { error, results } = await pending;
  return error ? error.sqlstate : (results[0].rows ?? results[0].row_count);
}

async function statusWithKey(client: Client, sql: string): Promise<number> {
  return (await client.post('/v1/api/sql', { sql }, { 'idempotency-key': sql })).status;
}

test('a deposed leader answers no write from its outdated data', async (t) => {
  // Node 3 keeps its role while it is isolated, and its barriers wait until the partition heals.
  const links = new Links();
  const nodes = await startCluster(
    {
      config: { 'cluster.replication_timeout_ms': 2 * PATIENCE_MS },
      each: (id) => (id === 3 ? { config: { 'cluster.election_timeout_ms': 60_000 } } : {}),
    },
    undefined,
    links,
  );
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const deposed = nodes[2];
  await makeLeader(deposed);
  const root = deposed.root();
  const [user, dropped] = await Promise.all([
    deposed.createUser('ann'),
    deposed.createUser('dropped', 'dba'),
    deposed.createUser('admin', 'dba'),
    root.all(SCHEMA),
  ]);
  const keyed = 'INSERT INTO keyed VALUES (1) RETURNING id';
  assert.equal(await statusWithKey(dropped, keyed), 200);

  const overHttp: [() => Promise<unknown>, unknown][] = [
    [() => outcome(root.sql('UPDATE t SET v = 1 WHERE id = 11')), 1],
    [() => outcome(root.sql('DELETE FROM t WHERE id = 12')), 1],
    [() => outcome(root.sql('DELETE FROM t WHERE id IN (SELECT 13 + count(*) FROM guarded WHERE id = 0)')), 1],
    [() => outcome(root.sql('INSERT INTO t VALUES (1, 1)')), 1],
    [() => outcome(root.sql('INSERT INTO t VALUES (2, 1) ON CONFLICT DO NOTHING')), 1],
    [() => outcome(root.sql('UPDATE t SET v = v WHERE id = 5 RETURNING v')), [[1]]],
    [() => outcome(user.sql('INSERT INTO guarded VALUES (1)')), 1],
    [() => statusWithKey(root, 'INSERT INTO t VALUES (3, 1)'), 200],
    [async () => (await dropped.sql('INSERT INTO t VALUES (9, 1)')).http, 401],
  ];
  // These wait before they start a statement.
  const unstarted: typeof overHttp = [
    [() => statusWithKey(dropped, keyed), 401],
    [() => outcome(root.sql('INSERT INTO late VALUES (1)')), 1],
    [() => outcome(user.sql('INSERT INTO pings VALUES (1)')), '42501'],
    [() => outcome(root.sql('DELETE FROM t WHERE id = 14; SELECT 1')), 1],
  ];
  const overWire: [(string | Buffer)[], string[]][] = [
    [['DELETE FROM t WHERE id = 15'], ['C DELETE 1']],
    [['UPDATE t SET v = v WHERE id = 6 RETURNING v'], ['T v:23', 'D 1', 'C UPDATE 1']],
    [['INSERT INTO skipped VALUES (1)'], ['C INSERT 0 1']],
    [
      [bind([], 'prepared'), execute(), sync],
      ['2', 'C INSERT 0 1'],
    ],
  ];
  const [listener, ...wires] = await Promise.all([0, ...overWire].map(() => Wire.connect(deposed, { user: 'admin' })));
  t.after(() => [listener, ...wires].forEach((wire) => wire.close()));
  await listener.rows('LISTEN news');
  await wires.at(-1)!.exec(parse('INSERT INTO t VALUES (4, 1)', 'prepared'), sync);

  links.isolate(3);
  await (await findLeader(nodes.slice(0, 2))).root().all(CHANGES);
  const before = (await scrape(deposed.url)).get('statements_total');
  const requests = [...overHttp, ...unstarted];
  let hasResponded = false;
  const responses = Promise.all(requests.map(([send]) => send().finally(() => (hasResponded = true))));
  const messages = Promise.all(overWire.map(([sent], i) => wires[i].exec(...sent)));
  await eventually(async () => {
    if (hasResponded) return; // the assertions below show the outdated response
    const metrics = await scrape(deposed.url);
    assert.ok(metrics.get('statements_total') >= before + overHttp.length + overWire.length, 'the writes have run');
    assert.ok(metrics.get('http_requests_in_progress') > requests.length, 'all requests have arrived');
  });
  links.heal();

  assert.deepEqual(
    await responses,
    requests.map(([, expected]) => expected),
  );
  assert.deepEqual(
    await messages,
    overWire.map(([, expected]) => [...expected, 'Z I']),
  );
  assert.ok(!(await listener.exec('SELECT 1')).includes('A news outdated'));
});
