// Tests the agent call log (system.calls) and the read and write budgets of agent tokens.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import '../lib/assert.js';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { awaitJob } from '../lib/cold.js';
import type { Client, Row } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { SignIn } from '../lib/oauth.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

const TABLES = `CREATE TABLE notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
  CREATE TABLE tags (id INT PRIMARY KEY, note INT REFERENCES notes (id) ON DELETE CASCADE) WITH (TYPE = 'USER')`;

/** Calls a tool. Returns its error text, or undefined on success. */
async function call(at: Server, token: string, name: string, args: Row): Promise<string | undefined> {
  const { isError, text, structured } = await new Agent(() => at.url, token).call(name, args);
  assert.doesNotMatch(isError ? text + JSON.stringify(structured) : '', /secret/, 'an error must not contain rows');
  return isError ? text : undefined;
}
const query = (at: Server, token: string, sql: string) => call(at, token, 'query', { sql });
const write = (at: Server, token: string, ...sql: string[]) =>
  call(at, token, 'write', { statements: sql.map((s) => ({ sql: s })), reason: 'a test' });
const insert = (from: number, n: number) =>
  `INSERT INTO notes VALUES ${Array.from({ length: n }, (_, i) => `(${from + i}, 'secret')`).join(', ')}`;
const tokenOf = async (user: Client, options = "SCOPE = 'read, write'", name = 'bot') =>
  (await Agent.create(user, name, options)).secret;
const count = async (user: Client, from: string) => Number(await user.value(`SELECT count(*) FROM ${from}`));

describe('one server', () => {
  const clock = adjustableClock();
  let server: Server;
  let root: Client;
  before(async () => {
    server = await Server.start({
      env: clock.env,
      config: { 'user_management.deletion_grace_period_days': 0, 'flush.check_interval_seconds': 1 },
    });
    root = server.root();
    await root.all(TABLES);
  });
  after(() => server.stop());

  test('each call is logged for its owner only, survives a crash, and is included in an export', async () => {
    const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
    const token = await tokenOf(ann);
    assert.equal(await write(server, token, insert(1, 3)), undefined);
    assert.equal(await query(server, token, 'SELECT * FROM notes WHERE id < 3'), undefined);
    assert.ok(await query(server, token, `SELECT nothing FROM notes -- ${'é'.repeat(140_000)}`));
    assert.ok(await call(server, token, 'define', { sql: 'CREATE TABLE t (a INT)' }));
    await server.kill();
    await server.start();
    const rows = await ann.objects('SELECT * FROM system.calls ORDER BY call_id');
    assert.deepEqual(
      rows.map((r) => [r.token_name, r.tool, r.reason, r.rows_read, r.rows_written, r.error !== null]),
      [
        ['bot', 'write', 'a test', '0', '3', false],
        ['bot', 'query', null, '2', '0', false],
        ['bot', 'query', null, '0', '0', true],
        ['bot', 'define', null, '0', '0', true],
      ],
    );
    assert.equal(rows[0]!.change_id, await ann.value('SELECT change_id FROM system.changes'));
    assert.deepEqual(JSON.parse(String(rows[1]!.arguments)), { sql: 'SELECT * FROM notes WHERE id < 3' });
    assert.match(String(rows[2]!.arguments), /^\{"sql":"SELECT nothing .*é \.\.\. and \d+ bytes more$/);
    assert.deepEqual([await count(bob, 'system.calls'), await count(root, 'system.calls')], [0, 0]);
    assert.equal(await root.value("EXECUTE AS USER 'ann' (SELECT count(*) FROM system.calls)"), '4');

    await awaitJob(root, /UE-\w+/.exec(await ann.message('EXPORT USER DATA'))![0]);
    const [{ download_url }] = (await ann.objects('SHOW EXPORT')) as [{ download_url: string }];
    const zip = await fetch(new URL(download_url, server.url), { headers: { authorization: `Bearer ${ann.token}` } });
    const lines = unzip(Buffer.from(await zip.arrayBuffer()))
      .get('system.calls.jsonl')!
      .toString()
      .trim()
      .split('\n');
    assert.deepEqual(
      lines.map((l) => JSON.parse(l).tool),
      rows.map((r) => r.tool),
    );
  });

  test('a call is logged before it runs, and the log is erased with its user', async () => {
    const cat = await server.createUser('cat');
    const token = await tokenOf(cat);
    const sql = 'SELECT * FROM notes';
    const { cursor: since } = await new Agent(() => server.url, token).ok('watch', { sql, seconds: 0 });
    const waiting = call(server, token, 'watch', { sql, since, seconds: 50 });
    await eventually(async () => assert.equal(await count(cat, "system.calls WHERE error = 'Not finished'"), 1));
    await root.ok("DROP USER 'cat'");
    assert.ok(await waiting);
    const again = await eventually(() => server.recreateUser('cat'));
    assert.equal(await count(again, 'system.calls'), 0);
  });

  test('a write that exceeds the budget, cascades included, fails atomically with advice', async () => {
    const dan = await server.createUser('dan');
    const token = await tokenOf(dan, 'MAX_WRITES = 10');
    await dan.all(`${insert(100, 1)}; INSERT INTO tags SELECT n, 100 FROM generate_series(1, 10) AS g (n)`);
    assert.match((await write(server, token, 'DELETE FROM notes WHERE id = 100'))!, /needs 11 or more/);
    assert.ok(await write(server, token, insert(1, 4), insert(1, 1)), 'a failed write is not charged');
    assert.equal(await write(server, token, insert(1, 4), insert(5, 2)), undefined);
    await server.restart();
    assert.match((await write(server, token, 'INSERT INTO notes SELECT id + 200, body FROM notes'))!, /4 are left/);
    assert.ok(await write(server, token, `${insert(10, 3)}; ${insert(20, 2)}`), 'two statements in one string');
    const rejection = (await write(server, token, insert(10, 3), insert(20, 2)))!;
    assert.match(rejection, /may write 10 rows per hour, and 4 are left.*Nothing was written.*resets in (59|60) min/);
    assert.deepEqual([await count(dan, 'notes'), await count(dan, 'tags')], [7, 10]);
    await dan.ok(/ALTER TOKEN .*\)/.exec(rejection)![0]);
    assert.equal(await write(server, token, insert(10, 3), insert(20, 2)), undefined);
    const change_id = await dan.value('SELECT max(change_id) FROM system.calls');
    assert.equal(await call(server, token, 'undo', { change_id }), undefined);
    const redo = { change_id: await dan.value('SELECT max(change_id) FROM system.calls') };
    assert.match((await call(server, token, 'undo', redo))!, /may write 20 rows per hour, and 4 are left/);
    assert.equal(await count(dan, 'notes'), 7);
    await root.ok("CREATE TABLE typing (id INT, body TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600)");
    assert.match((await write(server, token, insert(1, 5).replace('notes', 'typing')))!, /4 are left/);
    assert.equal(await count(dan, 'typing'), 0);
    await dan.ok(insert(1, 5).replace('notes', 'typing'));
    assert.match((await write(server, token, 'DELETE FROM typing WHERE TRUE')) ?? '', /4 are left/);
    assert.equal(await write(server, token, 'DELETE FROM typing WHERE id > 2'), undefined);
    assert.match((await write(server, token, 'TRUNCATE typing')) ?? '', /1 are left/);
    assert.equal(await count(dan, 'typing'), 2);
  });

  test('concurrent calls can use up the budgets exactly, but cannot exceed them', {
    singleGroup: 'clock jump',
  }, async () => {
    const eve = await server.createUser('eve');
    const token = await tokenOf(eve, 'MAX_WRITES = 30, MAX_READS = 50');
    const many = async (one: (i: number) => Promise<string | undefined>) =>
      (await Promise.all(Array.from({ length: 24 }, (_, i) => one(i)))).filter((error) => !error).length;
    assert.equal(await many((i) => write(server, token, insert(3 * i, 3))), 10);
    assert.equal(await count(eve, 'notes'), 30);
    assert.equal(await many(() => query(server, token, 'SELECT * FROM notes LIMIT 10')), 5);
    assert.match(
      (await query(server, token, 'SELECT 1'))!,
      /may read 50 rows per hour, and 0 are left.*MAX_READS = 100/,
    );
    const round = await new Agent(() => server.url, token).write('SELECT * FROM notes');
    assert.doesNotMatch(JSON.stringify(round), /secret/);
    assert.deepEqual(await eve.rows('SELECT count(*), sum(rows_read)::INT, sum(rows_written)::INT FROM system.calls'), [
      ['50', 50, 30],
    ]);
    assert.equal(await query(server, await tokenOf(eve, 'MAX_READS = 1', 'other'), 'SELECT 1'), undefined);
    clock.set(1.01);
    assert.equal(await write(server, token, insert(1000, 30)), undefined);
    assert.equal(await query(server, token, 'SELECT * FROM notes LIMIT 50'), undefined);
  });

  test('a full log rejects calls for a day, then drops its oldest; calls expire after 30 days', {
    list: 'test-long',
    singleGroup: 'clock jump',
  }, async () => {
    const fay = await server.createUser('fay');
    const token = await tokenOf(fay);
    const flood = () => query(server, token, `SELECT 1 -- ${'x'.repeat(8000)}`);
    const asFay = async (sql: string) => await root.rows(`EXECUTE AS USER 'fay' (${sql})`);
    await query(server, token, "SELECT 'the evidence'");
    const rejections = await Promise.all(
      Array.from({ length: 32 }, async () => {
        let rejection;
        while (!(rejection = await flood()));
        return rejection;
      }),
    );
    assert.match(rejections[0]!, /daily limit of the call log \(16 MiB\).*try again in 14\d\d min/);
    const logged = await count(fay, 'system.calls');
    assert.equal(await count(fay, "system.calls WHERE arguments LIKE '%the evidence%'"), 1);
    clock.set(26);
    for (let i = 0; i < 40; i++) {
      assert.equal(await flood(), undefined);
    }
    const [[tool, error]] = (await asFay('SELECT tool, error FROM system.calls ORDER BY call_id LIMIT 1')) as [
      string[],
    ];
    const [[left]] = (await asFay("SELECT count(*) FROM system.calls WHERE tool = 'query'")) as [string[]];
    assert.equal(tool, '(dropped)');
    assert.equal(Number(/was full: (\d+) calls/.exec(error!)![1]) + Number(left), logged + 40);

    clock.set(30 * 24 + 2);
    assert.deepEqual(await asFay('SELECT count(*) FROM system.calls'), [['40']]);
    await eventually(async () => {
      clock.set(27); // rows that were only hidden, not deleted, would reappear now
      const remaining = await asFay('SELECT count(*) FROM system.calls');
      clock.set(30 * 24 + 2); // the cleanup runs between two attempts
      assert.deepEqual(remaining, [['40']]);
    });
  });
});

test('all nodes share one call log and one budget, and an authorization code is single-use', {
  list: 'test-long',
}, async () => {
  const nodes = await startCluster();
  const leader = await findLeader(nodes);
  const [one, two] = nodes.filter((n) => n !== leader) as [Server, Server];
  await leader.root().all(TABLES);
  const ann = await leader.createUser('ann');
  const s = await eventually(async () => {
    const begun = await SignIn.begin(one.url);
    await begun.allow('ann');
    return begun;
  });
  const token = (await s.exchange({ resource: `${one.url}/mcp` }, two.url)).access_token!;
  const id = await ann.value('SELECT token_id FROM system.tokens');
  await ann.ok(`ALTER TOKEN '${id}' SET (MAX_READS = 8, MAX_WRITES = 6)`);
  const everywhere = async (each: (at: Server, i: number) => Promise<string | undefined>) =>
    (await Promise.all([...nodes, ...nodes].map(each))).filter((error) => !error).length;
  assert.equal(await everywhere((at, i) => write(at, token, insert(2 * i, 2))), 3);
  assert.equal(await everywhere((at) => query(at, token, 'SELECT * FROM notes LIMIT 2')), 4);
  await makeLeader(one, two);
  assert.match((await write(two, token, insert(50, 1)))!, /0 are left/);
  assert.match((await query(two, token, 'SELECT 1'))!, /0 are left/);
  assert.equal(await count(await two.login('ann'), "system.calls WHERE error IS DISTINCT FROM 'Not finished'"), 14);
  assert.match((await s.exchange({}, two.url)).error_description!, /already used/);
  await Promise.all(nodes.map((n) => n.stop()));
});
