// Tests upgrades from a real earlier version, which scripts/build-previous.sh builds: opening its data directory,
// restoring its backup, and upgrading a whole cluster. The earlier version writes the data and defines the
// expected values.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { assertSameData, makeLeader, SECRET, startCluster, untilHealthy } from '../it/lib/cluster.js';
import { checkData, awaitJob, flush, jobOf } from '../it/lib/cold.js';
import { reference, storedName, uploadOk } from '../it/lib/files.js';
import type { Client } from '../it/lib/http.js';
import { Agent } from '../it/lib/mcp.js';
import { eventually, sleep } from '../it/lib/random.js';
import { makeStorageDir, Server, serverBinary } from '../it/lib/server.js';
import { Wire } from '../it/lib/wire.js';

const previous = execFileSync('scripts/build-previous.sh', { encoding: 'utf8', stdio: ['ignore', 'pipe', 2] }).trim();
const config = { 'auth.jwt_secret': SECRET };
const USERS = ['ann', 'bob'];

const SCHEMA = `CREATE NAMESPACE app;
  CREATE TYPE app.mood AS ENUM ('sad', 'glad');
  CREATE TABLE app.types (id INT PRIMARY KEY, a BOOLEAN, b SMALLINT, c BIGINT, d FLOAT, e DOUBLE, f TEXT, g TIMESTAMP,
    h DATE, i TIME, j UUID, k JSON, l BYTES, m DECIMAL(38, 4), n EMBEDDING(3), o NUMERIC, p app.mood)
    WITH (TYPE = 'USER');
  CREATE TABLE app.notes (id SERIAL PRIMARY KEY, body TEXT, code INT UNIQUE CHECK (code > 0))
    WITH (TYPE = 'USER', HISTORY = '7 days');
  CREATE INDEX notes_body ON app.notes (body);
  CREATE TABLE app.files (id INT PRIMARY KEY, f FILE) WITH (TYPE = 'USER');
  CREATE TABLE app.rooms (id INT PRIMARY KEY, owner TEXT) WITH (TYPE = 'SHARED', OWNER_COLUMN = 'owner');
  CREATE TABLE app.posts (id INT PRIMARY KEY, room INT REFERENCES app.rooms ON DELETE CASCADE) WITH (TYPE = 'SHARED');
  CREATE POLICY mine ON app.rooms USING (owner = CURRENT_USER());
  CREATE POLICY visible ON app.posts USING (room IN (SELECT id FROM app.rooms WHERE owner = CURRENT_USER()));
  CREATE TABLE app.typing (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600);
  CREATE TABLE app.load (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');
  CREATE VIEW app.counts AS SELECT code % 3 AS k, count(*) AS n FROM app.notes GROUP BY 1;
  CREATE TOPIC app.events;
  ALTER TOPIC app.events ADD SOURCE app.posts ON INSERT`;

const QUERIES = [
  ...['types', 'notes', 'files', 'rooms', 'posts'].map((table) => `SELECT * FROM app.${table} ORDER BY id`),
  'SELECT * FROM app.counts ORDER BY k',
  "SELECT id FROM app.notes WHERE body = 'changed' ORDER BY id",
];

/** Creates the schema and the users, with archived, changed and deleted rows. */
async function fill(server: Server): Promise<void> {
  const root = server.root();
  await root.all(SCHEMA);
  const users = await Promise.all(USERS.map((name) => server.createUser(name)));
  for (const [i, user] of users.entries()) {
    await user.all(`INSERT INTO app.types VALUES (1, TRUE, -32768, 9007199254740993, 1.5, 0.1, 'ä''中😀',
        '2026-01-02 03:04:05.123456', '1969-12-31', '23:59:59.999999', '3f0c9b5e-0000-4000-8000-0123456789ab',
        '{"a":[1,null]}', '\\x00ff', 9999999999999999999999999999999999.9999, '[1,0.5,-2]', 1.25, 'glad');
      INSERT INTO app.types (id) VALUES (2);
      INSERT INTO app.notes (body, code) SELECT '${user.user} ' || g, g FROM generate_series(1, 500) AS s(g);
      INSERT INTO app.rooms VALUES (${i}, '${user.user}'); INSERT INTO app.posts VALUES (${i}, ${i})`);
    await uploadOk(user, 'INSERT INTO app.files VALUES (1, FILE("f"))', { f: `a file of ${user.user}` });
  }
  await flush(root, 'app.types');
  await flush(root, 'app.notes');
  for (const user of users) {
    await user.all(`UPDATE app.notes SET body = 'changed' WHERE id < 10; DELETE FROM app.notes WHERE id > 490;
      INSERT INTO app.types SELECT id + 2, a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p FROM app.types`);
  }
}

/** Returns everything that each user can read. */
async function contents(server: Server): Promise<unknown[]> {
  return await Promise.all(
    USERS.map(async (name) => {
      const user = await server.login(name);
      const file = await reference(user, 'SELECT f FROM app.files');
      const reply = await fetch(`${server.url}/v1/files/app/files/${file.sub}/${storedName(file)}`, {
        headers: { authorization: `Bearer ${user.token}` },
      });
      assert.equal(await reply.text(), `a file of ${name}`);
      return await Promise.all(QUERIES.map((sql) => user.rows(sql)));
    }),
  );
}

async function assertConstraintsHold(server: Server): Promise<void> {
  const ann = await server.login('ann');
  assert.equal((await ann.fail("INSERT INTO app.notes (body, code) VALUES ('x', 20)")).sqlstate, '23505');
  assert.ok(Number(await ann.value("INSERT INTO app.notes (body, code) VALUES ('x', 900) RETURNING id")) > 500);
  assert.equal((await ann.fail("INSERT INTO app.rooms VALUES (9, 'bob')")).sqlstate, '42501');
}

async function runJob(root: Client, sql: string): Promise<void> {
  const job = await awaitJob(root, jobOf(await root.message(sql))!);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

for (const end of ['stop', 'kill'] as const) {
  test(`an earlier version's data directory opens with the same values after ${end}`, async () => {
    const server = await Server.start({ binary: previous, config });
    await fill(server);
    const root = server.root(),
      ann = await server.login('ann');
    const token = String((await ann.rows("CREATE TOKEN 'agent' WITH (SCOPE = 'read, write')"))[0].at(-1));
    const timestamp = await root.value('SELECT NOW()::TEXT');
    const expected = await contents(server);
    await new Agent(() => server.url, token).write('DELETE FROM app.notes WHERE id = 20');
    const change = await ann.value('SELECT change_id FROM system.changes ORDER BY change_id DESC LIMIT 1');
    await server[end]();
    server.binary = serverBinary;
    await server.start();

    assert.equal(await ann.value(`SELECT count(*) FROM app.notes AS OF '${timestamp}'`), '490');
    await ann.ok(`UNDO ${change}`);
    const withoutSeq = (all: unknown[]) => JSON.stringify(all).replace(/"\d{18,}"/g, '');
    assert.equal(withoutSeq(await contents(server)), withoutSeq(expected));
    await new Agent(() => server.url, token).ok('query', { sql: 'SELECT count(*) FROM app.notes' });
    assert.equal((await root.rows("CONSUME FROM app.events GROUP 'g' FROM EARLIEST")).length, 2);
    (await Wire.connect(server, { user: 'ann' })).close();
    await assertConstraintsHold(server);
    await server.stop();
    assert.match(checkData(server.dataDir), /: no problems found$/);
  });
}

test("an earlier version's backup is restored with the same values", async () => {
  const old = await Server.start({ binary: previous, config }),
    backup = join(makeStorageDir(), 'backup');
  await fill(old);
  const expected = await contents(old);
  await runJob(old.root(), `BACKUP DATABASE TO '${backup}'`);
  await old.stop();
  const server = await Server.start({ config });
  await runJob(server.root(), `RESTORE DATABASE FROM '${backup}'`);
  assert.deepEqual(await contents(server), expected);
  await assertConstraintsHold(server);
  await server.stop();
});

test('a cluster is upgraded and downgraded by restarting all nodes, and a mixed cluster is reported', async (t) => {
  const nodes = await startCluster({ binary: previous });
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  await untilHealthy(nodes);
  await makeLeader(nodes[0]);
  await fill(nodes[0]);
  const expected = await contents(nodes[0]),
    acknowledged: number[] = [];
  let done = false,
    erased = 0;
  t.after(() => (done = true));
  const writer = (async () => {
    for (let id = 0; !done; id++, await sleep(10)) {
      // the pause leaves CPU time for the restarting nodes
      if (
        (
          await nodes[id % 3]
            .root()
            .sql(`INSERT INTO app.load VALUES (${id})`)
            .catch(() => null)
        )?.http === 200
      ) {
        acknowledged.push(id);
      }
    }
  })();

  // Makes a node the leader, and runs a sign-in and a cascading erasure, which together write most kinds of stored
  // records.
  async function exercise(leader: Server): Promise<void> {
    await makeLeader(leader);
    const name = `leaver${++erased}`,
      id = 100 + erased;
    const user = await eventually(() => leader.createUser(name));
    await user.all(`INSERT INTO app.rooms VALUES (${id}, '${name}'); INSERT INTO app.posts VALUES (${id}, ${id});
      INSERT INTO app.notes (body) VALUES ('x'); INSERT INTO app.typing VALUES (2); DELETE FROM app.typing WHERE TRUE`);
    await leader.root().ok(`DROP USER '${name}' IMMEDIATELY`);
    await eventually(
      async () => assert.equal(await leader.root().value('SELECT count(done_at) FROM system.erasures'), String(erased)),
      60_000,
    );
    await assertSameData(nodes);
    for (const node of nodes) {
      assert.deepEqual(await eventually(() => contents(node)), expected);
      assert.deepEqual(await eventually(() => node.root().rows('SELECT id FROM app.typing')), [[1]], `round ${erased}`);
    }
  }

  await nodes[2].stop();
  nodes[2].binary = serverBinary;
  await nodes[2].start();
  await eventually(() => assert.match(nodes[2].log(), /uses cluster protocol version 1, .* upgrade the older node/));

  for (const [i, binary] of [serverBinary, previous, serverBinary].entries()) {
    await Promise.all(nodes.map((node) => node.stop()));
    nodes.forEach((node) => (node.binary = binary));
    await Promise.all(nodes.map((node) => node.start()));
    await untilHealthy(nodes);
    await nodes[0].root().ok('INSERT INTO app.typing VALUES (1)'); // STREAM rows do not survive a full restart
    // The earlier version transfers leadership without waiting for a restarted node to receive the STREAM rows, so wait
    // for them here.
    await eventually(async () => {
      const body = { sql: 'SELECT id FROM app.typing', max_staleness_ms: -1 };
      const local = await nodes[i].root().post('/v1/api/sql', body);
      assert.deepEqual((await local.json()).results[0].rows, [[1]]);
    });
    await exercise(nodes[i]);
    await exercise(nodes[(i + 1) % 3]);
  }
  await eventually(async () => assert.match(await nodes[0].root().message('CLUSTER UPGRADE'), /upgraded from/));
  await exercise(nodes[1]);

  done = true;
  await writer;
  const stored = new Set((await nodes[2].root().rows('SELECT id FROM app.load LIMIT 1000000')).flat());
  assert.deepEqual(
    acknowledged.filter((id) => !stored.has(id)),
    [],
  );
  await assertConstraintsHold(nodes[2]);
});
