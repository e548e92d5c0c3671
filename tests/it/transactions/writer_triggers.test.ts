// Tests triggers that run on a writer thread, and the attempts that it abandons.
//
// Options: { singleGroup: 'routing' }
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client, Reply } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { Postgres } from '../lib/pg.js';
import { eventually, jitter, quick, type Random, scaled, seeded } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire, type WireError } from '../lib/wire.js';

let server: Server;
let root: Client, eve: Client;

before(async () => {
  server = await Server.start({ config: { 'server.workers': 1 } });
  root = server.root();
  eve = await server.createUser('eve');
  await server.createUser('postgres', 'dba');
});
after(() => server.stop());

async function withKey(client: Client, sql: string, params?: unknown[]): Promise<Reply> {
  const response = await client.post('/v1/api/sql', { sql, params }, { 'idempotency-key': randomUUID() });
  return JSON.parse(await response.text());
}
const SENDERS = { 'with a key': withKey, 'without a key': (client: Client, sql: string) => client.sql(sql) };

/** Returns the number of attempts that writer threads abandon during `count` successful requests. */
async function countAbandoned(count: number, request: (i: number) => Promise<Reply>): Promise<number> {
  const total = async () =>
    (await scrape(server.url, { authorization: `Bearer ${root.token}` })).get('write_attempts_abandoned_total');
  const earlier = await total();
  for (let i = 0; i < count; i++) assert.equal((await request(i)).error ?? undefined, undefined);
  return (await total()) - earlier;
}

/** Asserts that 40 requests, which outlast any backoff, stay on the writer. A busy machine can spoil a round. */
async function assertOnWriter(request: (i: number) => Promise<Reply>): Promise<void> {
  for (let round = 0; (await countAbandoned(40, request)) > 0 && !isSanitized; round++) {
    assert.ok(round < 100, 'every round had an abandoned attempt');
  }
}

const trigger = (ns: string, name: string, event: string, body: string, options = '') =>
  `CREATE FUNCTION ${ns}.${name}() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = ${ns} ${options}
     AS $$ DECLARE x BIGINT := 0; k INT := coalesce(NEW.id, OLD.id) % 3; BEGIN ${body}
       IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; RETURN NEW; END $$;
   CREATE TRIGGER ${name} ${event} FOR EACH ROW EXECUTE FUNCTION ${ns}.${name}();`;

let schemas = 0;
/** Creates a schema whose table `t` has a BEFORE trigger, and returns its name. */
async function createSchema(body: string, options = ''): Promise<string> {
  const ns = `s${schemas++}`;
  await root.all(`CREATE NAMESPACE ${ns};
    CREATE SHARED TABLE ${ns}.rooms (id INT PRIMARY KEY, n INT); INSERT INTO ${ns}.rooms VALUES (1, 0);
    CREATE SHARED TABLE ${ns}.t (id SERIAL PRIMARY KEY, v INT); CREATE POLICY p ON ${ns}.t USING (true);
    ${trigger(ns, 'first', `BEFORE INSERT OR UPDATE OR DELETE ON ${ns}.t`, body, options)}`);
  return ns;
}
const COUNT = 'UPDATE rooms SET n = n + 1 WHERE id = 1;';
const JOIN = 'PERFORM FROM rooms a JOIN rooms b USING (id);';

test('a message of the template team-chat stays on the writer thread', async () => {
  for (const name of [
    '0001_start.sql',
    '0002_push.sql',
    '0003_unread_and_search.sql',
    '0004_retention.sql',
    '0005_search.sql',
    '0006_sending.sql',
  ]) {
    const schema = new URL(`../../../examples/team-chat/migrations/${name}`, import.meta.url);
    await root.all(readFileSync(schema, 'utf8').replace('60 per minute, 2000 per day', '100000 per minute'));
  }
  await eve.ok("INSERT INTO team.people (name) VALUES ('Eve')");
  const room = await eve.value("SELECT team.create_room('all')");
  const sql = 'INSERT INTO team.messages (attachment, body, reply_to, room) VALUES ($1, $2, $3, $4) RETURNING *';
  await assertOnWriter(() => withKey(eve, sql, [null, 'Hello', null, room]));
  assert.deepEqual(
    await eve.rows('SELECT number, message FROM team.latest'),
    await eve.rows('SELECT count(DISTINCT number), max(id) FROM team.messages'),
  );

  // So does a direct message, which adds a job for each device of its recipient.
  await server.createUser('bob');
  await root.all(`INSERT INTO team.people VALUES ('bob', 'Bob');
    UPDATE team.members SET peer = 'bob' WHERE user_id = 'eve';
    INSERT INTO team.registrations VALUES ('bob');
    INSERT INTO team.devices VALUES ('bob', 'phone', repeat('a', 87), repeat('a', 22), 'session')`);
  await assertOnWriter(() => withKey(eve, sql, [null, 'Hello', null, room]));
  assert.equal(
    await root.value('SELECT message FROM team.devices'),
    await eve.value('SELECT message FROM team.latest'),
  );
});

for (const [how, send] of Object.entries(SENDERS)) {
  test(`BEFORE triggers of writes by key stay on the writer thread, ${how}`, async () => {
    const ns = await createSchema(`PERFORM FROM rooms WHERE id = 1 FOR UPDATE; ${COUNT}`);
    const upsert = `INSERT INTO ${ns}.t VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET v = 2`;
    const writes = [upsert, upsert, `UPDATE ${ns}.t SET v = 1 WHERE id = 1`, `DELETE FROM ${ns}.t WHERE id = 1`];
    await assertOnWriter((i) => send(eve, writes[i % writes.length]));
  });

  test(`a costly trigger is rarely attempted, ${how}`, async () => {
    const ns = await createSchema(COUNT + JOIN);
    assert.equal(await countAbandoned(60, () => send(eve, `INSERT INTO ${ns}.t (v) VALUES (0)`)), 5);
    assert.deepEqual(await root.rows(`SELECT max(id), (SELECT n FROM ${ns}.rooms) FROM ${ns}.t`), [[60, 60]]);
  });

  test(`an abandoned attempt leaves no row, notice, quota charge or topic message, ${how}`, async () => {
    const ns = await createSchema(`RAISE NOTICE 'counted'; ${COUNT} IF NEW.v = 1 THEN ${JOIN} END IF;`);
    await root.all(`ALTER TABLE ${ns}.t SET (USER_WRITES = '3 per day');
      CREATE TOPIC ${ns}.counts; ALTER TOPIC ${ns}.counts ADD SOURCE ${ns}.rooms ON UPDATE`);
    const abandoned = await countAbandoned(1, async () => {
      const reply = await send(eve, `INSERT INTO ${ns}.t (v) VALUES (0), (1)`);
      assert.equal(JSON.stringify(reply).match(/counted/g)?.length, 2);
      return reply;
    });
    assert.equal(abandoned, 1);
    assert.equal(await eve.value(`INSERT INTO ${ns}.t (v) VALUES (0) RETURNING id`), 3);
    assert.equal(await root.value(`SELECT n FROM ${ns}.rooms`), 3);
    assert.equal((await root.rows(`CONSUME FROM ${ns}.counts FROM EARLIEST`)).length, 3);
  });

  for (const tier of ['hot', 'archived']) {
    test(`a trigger waits for an open transaction's lock on a row that is ${tier}, ${how}`, async (t) => {
      const ns = await createSchema('SELECT n INTO NEW.v FROM rooms WHERE id = 1 FOR UPDATE;');
      if (tier === 'archived') await flush(root, `${ns}.rooms`);
      const holder = await Wire.connect(server, { user: 'postgres' });
      t.after(() => holder.close());
      await holder.rows(`BEGIN; SELECT FROM ${ns}.rooms WHERE id = 1 FOR KEY SHARE`);
      const insert = send(eve, `INSERT INTO ${ns}.t (v) VALUES (0) RETURNING v`);
      const waiting = "SELECT count(*) FROM system.queries WHERE state = 'waiting'";
      await eventually(async () => assert.equal(await root.value(waiting), '1'));
      await holder.rows(`UPDATE ${ns}.rooms SET n = 7 WHERE id = 1; COMMIT`);
      assert.deepEqual((await insert).results[0].rows, [[7]]);
    });
  }
}

test('a transaction whose later statement is costly is rarely attempted', async () => {
  const ns = await createSchema(`${COUNT} IF NEW.v = 1 THEN ${JOIN} END IF;`);
  const sql = `INSERT INTO ${ns}.t (v) VALUES (0); INSERT INTO ${ns}.t (v) VALUES (1)`;
  assert.equal(await countAbandoned(60, () => withKey(eve, sql)), 5);
});

test('a trigger obeys NOWAIT and SKIP LOCKED', async (t) => {
  const ns = await createSchema(`IF NEW.v = 0 THEN PERFORM FROM rooms WHERE id = 1 FOR UPDATE NOWAIT; END IF;
    SELECT n INTO NEW.v FROM rooms WHERE id = 1 FOR UPDATE SKIP LOCKED;`);
  const holder = await Wire.connect(server, { user: 'postgres' });
  t.after(() => holder.close());
  await holder.rows(`BEGIN; SELECT FROM ${ns}.rooms WHERE id = 1 FOR SHARE`);
  assert.equal((await eve.sql(`INSERT INTO ${ns}.t (v) VALUES (0)`)).error?.sqlstate, '55P03');
  assert.equal(await eve.value(`INSERT INTO ${ns}.t (v) VALUES (1) RETURNING v`), null);
});

for (const lock of ['PERFORM FROM rooms WHERE id = 1 FOR UPDATE', 'UPDATE rooms SET n = n WHERE id = 1']) {
  test(`a trigger in the query pool reads the commits of those on the writer after ${lock}`, async (t) => {
    const ns = await createSchema(
      `${lock}; SELECT v INTO x FROM t ORDER BY v DESC LIMIT 1; NEW.v := coalesce(x, 0) + 1;`,
    );
    await root.ok(`CREATE INDEX ON ${ns}.t (v)`);
    const random = seeded('lock holders');
    async function runClient(source: string): Promise<void> {
      const wire = await Wire.connect(server, { user: 'postgres' });
      t.after(() => wire.close());
      for (let i = 0; i < (quick ? 200 : scaled(1500)); i++) {
        await wire.rows(`INSERT INTO ${ns}.t (v) ${source}`);
        if (random.chance(0.5)) await jitter(random, 2); // lets the writer begin batches without locks
      }
    }
    await Promise.all([`SELECT 0 FROM ${ns}.rooms`, ...Array(6).fill('VALUES (0)')].map(runClient));
    assert.equal(await root.value(`SELECT count(*) - count(DISTINCT v) FROM ${ns}.t`), '0');
  });
}

test('only a VOLATILE trigger sees the earlier rows of its statement', async () => {
  for (const [volatility, seen] of Object.entries({ VOLATILE: 1, STABLE: null })) {
    const ns = await createSchema('SELECT id INTO NEW.v FROM t WHERE id = 1;', volatility);
    assert.deepEqual(await eve.rows(`INSERT INTO ${ns}.t (id) VALUES (1), (2) RETURNING v`), [[null], [seen]]);
  }
});

test('the statements of a BEFORE trigger share one budget', async () => {
  // Each statement takes tens of microseconds. One fits the budget, and 1,500 exceed it even on a fast machine.
  const count = `UPDATE rooms SET n = n + length(md5(n::text || '${'x'.repeat(20_000)}')) / 32 WHERE id = 1;`;
  const once = await createSchema(count);
  await assertOnWriter(() => eve.sql(`INSERT INTO ${once}.t (v) VALUES (0)`));
  const ns = await createSchema(`FOR i IN 1..1500 LOOP ${count} END LOOP;`);
  assert.equal(await countAbandoned(1, () => eve.sql(`INSERT INTO ${ns}.t (v) VALUES (0)`)), 1);
  assert.equal(await root.value(`SELECT n FROM ${ns}.rooms`), 1500);
});

// ---- random triggers ----

const READS = [
  'SELECT count(*) + x INTO x FROM t;',
  'SELECT n + x INTO x FROM counters WHERE id = k;',
  'SELECT v INTO x FROM t WHERE id = k;',
  'x := x + counted(k);',
];
const ACTIONS = [
  ...READS,
  'SELECT n INTO x FROM counters WHERE id = k FOR UPDATE;',
  'INSERT INTO counters VALUES (k, 1) ON CONFLICT (id) DO UPDATE SET n = counters.n + 1 RETURNING n INTO x;',
  'UPDATE counters SET n = n + 1 WHERE id = k;',
  'x := advance(k) + counted(k);',
  'INSERT INTO log VALUES (k, x);',
  'IF x % 4 = 3 THEN RETURN NULL; END IF;',
  "IF x % 7 = 6 THEN RAISE 'rejected'; END IF;",
  // These change the table that the policy reads, the last one through a foreign key.
  'UPDATE members SET is_active = NOT is_active WHERE id = k;',
  'INSERT INTO members VALUES (k, NULL, true) ON CONFLICT DO NOTHING;',
  'DELETE FROM rooms WHERE id = k;',
];

/** Returns the definitions of the schema `ns`, with random triggers. */
function randomSchema(random: Random): string {
  const body = (from: string[]) => Array.from({ length: random.range(1, 3) }, () => random.pick(from)).join(' ');
  const triggers = ['BEFORE', 'BEFORE', 'AFTER'].map((when, i) => {
    const isStable = random.chance(0.3) && when === 'BEFORE';
    const store = "IF TG_OP <> 'DELETE' THEN NEW.v := (NEW.v * 3 + coalesce(x, 5)) % 1000; END IF;";
    const event = `${when} ${random.pick(['INSERT', 'UPDATE OR DELETE', 'INSERT OR UPDATE OR DELETE'])} ON ns.t`;
    return trigger('ns', `f${i}`, event, body(isStable ? READS : ACTIONS) + store, isStable ? 'STABLE' : '');
  });
  const isMember = 'EXISTS (SELECT FROM ns.members m WHERE m.id = t.room AND m.is_active)';
  return `CREATE SCHEMA ns;
    CREATE TABLE ns.rooms (id INT PRIMARY KEY); INSERT INTO ns.rooms VALUES (0), (1);
    CREATE TABLE ns.members (id INT PRIMARY KEY, room INT REFERENCES ns.rooms ON DELETE CASCADE, is_active BOOL);
    INSERT INTO ns.members VALUES (0, 0, true), (1, 1, true);
    CREATE TABLE ns.counters (id INT PRIMARY KEY, n INT); INSERT INTO ns.counters VALUES (0, 0), (1, 0);
    CREATE TABLE ns.log (id INT, seen BIGINT);
    CREATE TABLE ns.t (id INT PRIMARY KEY, room INT, v INT); INSERT INTO ns.t VALUES (0, 0, 0), (1, 1, 0), (2, 2, 0);
    CREATE FUNCTION ns.counted(a INT) RETURNS INT LANGUAGE plpgsql STABLE
      AS 'DECLARE r INT; BEGIN SELECT n INTO r FROM ns.counters WHERE id = a; RETURN r; END';
    CREATE FUNCTION ns.advance(a INT) RETURNS INT LANGUAGE plpgsql
      AS 'BEGIN UPDATE ns.counters SET n = n + 1 WHERE id = a; RETURN 1; END';
    ALTER TABLE ns.t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON ns.members USING (true);
    CREATE POLICY p ON ns.t USING (${random.pick([isMember, isMember, `NOT ${isMember}`, 'true'])});
    GRANT USAGE ON SCHEMA ns TO PUBLIC; GRANT ALL ON ns.t, ns.members TO PUBLIC;
    ${triggers.join('')}
    ${trigger('ns', 'nested', 'BEFORE INSERT ON ns.log', body(ACTIONS.filter((sql) => !sql.includes('log'))))}`;
}

function randomWrite(random: Random): string {
  const id = random.int(8);
  const rows = [id, id + 3, id + 4].slice(0, random.range(1, 3)).map((n) => `(${n}, ${n % 3}, 1)`);
  const write = random.pick([
    `INSERT INTO ns.t VALUES ${rows}`,
    `INSERT INTO ns.t VALUES ${rows} ON CONFLICT DO NOTHING`,
    `INSERT INTO ns.t VALUES ${rows} ON CONFLICT (id) DO UPDATE SET v = t.v + excluded.v`,
    `UPDATE ns.t SET v = v + 1 WHERE id = ${id % 4}`,
    `DELETE FROM ns.t WHERE id = ${id % 4}`,
  ]);
  return `${write} RETURNING id, v`;
}

test("random triggers have PostgreSQL's results on the writer thread and in the query pool", async (t) => {
  const random = seeded('writer triggers');
  const postgres = await Postgres.start();
  t.after(() => postgres.stop());
  const [pgAdmin, pgUser, admin] = await Promise.all(
    [postgres.socket, postgres.socket, server].map((to) => Wire.connect(to, { user: 'postgres' })),
  );
  const user = await Wire.connect(server, { user: 'eve' });
  t.after(() => [pgAdmin, pgUser, admin, user].forEach((wire) => wire.close()));
  await pgUser.rows('CREATE ROLE eve; SET ROLE eve');

  const outcome = (wire: Wire, sql: string) => wire.rows(sql).then(String, (error: WireError) => error.fields.C);
  const paths: Record<string, (sql: string) => Promise<string>> = {
    postgres: (sql) => outcome(pgUser, sql),
    writer: (sql) => outcome(user, sql),
    keyed: (sql) => withKey(eve, sql).then((reply) => reply.error?.sqlstate ?? String(reply.results[0].rows)),
    pool: (sql) => outcome(user, `BEGIN; ${sql}`).finally(() => user.rows('COMMIT')),
  };
  const contents = ['t', 'members', 'counters', 'log'].map((table) => `SELECT * FROM ns.${table} ORDER BY 1, 2`);
  for (let round = 0; round < (quick ? 10 : scaled(60)); round++) {
    const schema = randomSchema(random);
    const writes = Array.from({ length: 10 }, () => randomWrite(random));
    let expected: string[] | undefined;
    for (const [name, run] of Object.entries(paths)) {
      const owner = name === 'postgres' ? pgAdmin : admin;
      await owner.rows(schema);
      const results = [];
      for (const sql of writes) results.push(`${sql}: ${await run(sql)}`);
      results.push(String(await owner.rows(contents.join(';'))));
      await owner.rows('DROP SCHEMA ns CASCADE');
      expected ??= results;
      for (const [i, result] of results.entries()) {
        assert.equal(result, expected[i], `${name}: ${result}\nPostgreSQL: ${expected[i]}\n${schema}`);
      }
    }
  }
});
