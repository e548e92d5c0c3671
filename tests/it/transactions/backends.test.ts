// Tests the advisory locks and channels that administrators, service accounts without FOR and stored code share.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const ROLES = { admin: 'dba', api: 'service', worker: 'service', tenant: 'service', ann: 'user', bob: 'user' } as const;
let server: Server;
let wires: Wire[], admin: Wire, api: Wire, worker: Wire, tenant: Wire, ann: Wire, bob: Wire;

const connectAll = () => Promise.all(Object.keys(ROLES).map((user) => Wire.connect(server, { user })));

before(async () => {
  server = await Server.start();
  await Promise.all(Object.entries(ROLES).map(([user, role]) => server.createUser(user, role)));
  await server.root().ok("ALTER USER tenant FOR 'a%'");
  wires = await connectAll();
  [admin, api, worker, tenant, ann, bob] = wires;
});
after(() => server.stop());

test('backends share one key space, and other accounts have their own', async () => {
  const granted = [];
  for (const wire of wires) granted.push(await wire.value('SELECT pg_try_advisory_lock(-1)'));
  assert.deepEqual(granted, ['t', 'f', 'f', 't', 't', 't']);
});

test('a notification reaches the backends that may read its rows', { pausesMoves: true }, async () => {
  await admin.rows(`CREATE TABLE notes (body TEXT) WITH (TYPE = 'USER');
    CREATE FUNCTION wake() RETURNS trigger LANGUAGE plpgsql AS
      $$ BEGIN PERFORM pg_notify('c', NEW.body); RETURN NEW; END $$;
    CREATE TRIGGER wake AFTER INSERT OR UPDATE ON notes FOR EACH ROW EXECUTE FUNCTION wake();
    CREATE FUNCTION ring(t TEXT) RETURNS TEXT LANGUAGE sql SECURITY DEFINER AS $$ SELECT pg_notify('c', t)::text $$;
    GRANT EXECUTE ON FUNCTION ring TO PUBLIC`);
  const listeners = await connectAll();
  await Promise.all(listeners.map((wire) => wire.rows('LISTEN c')));

  await ann.rows("INSERT INTO notes VALUES ('ann'); NOTIFY c, 'own'");
  await admin.rows("EXECUTE AS ALL USERS (UPDATE notes SET body = 'all')");
  await bob.rows("SELECT ring('definer' || pg_notify('c', 'argument')::text)");
  await api.rows("INSERT INTO notes VALUES ('api')");
  await api.rows("SELECT pg_notify('c', 'read') FROM notes");
  await admin.rows("INSERT INTO notes VALUES ('admin')");
  await server.root().ok("INSERT INTO notes VALUES ('root')");
  for (const wire of [tenant, ann, bob, worker]) await wire.rows("NOTIFY c, 'end'");

  const received = listeners.map(async (wire) => {
    const payloads = [];
    while (payloads.at(-1) !== 'end') payloads.push((await wire.next())!.body.toString('utf8', 4).split('\0')[1]);
    return payloads.slice(0, -1).sort().join();
  });
  assert.deepEqual(await Promise.all(received), [
    'admin,all,ann,api,definer,read',
    'all,ann,api,definer,read',
    'all,ann,definer',
    '',
    'own',
    'argument',
  ]);
});

describe('advisory locks in stored code', () => {
  const errorOf = async (wire: Wire, sql: string) => (await wire.exec(sql)).find((message) => message.startsWith('E'));
  const untilWaiting = () =>
    eventually(async () => assert.equal(await admin.value('SELECT count(*) FROM system.lock_waits'), '1'));

  before(() =>
    admin.rows(`CREATE TABLE seats (room INT); CREATE POLICY anyone ON seats USING (true);
      CREATE TABLE requests (room INT); CREATE POLICY anyone ON requests USING (true);
      CREATE FUNCTION book(r INT) RETURNS BOOLEAN LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock(r);
        IF EXISTS (SELECT 1 FROM seats WHERE room = r) THEN RETURN false; END IF;
        INSERT INTO seats VALUES (r); RETURN true; END $$;
      CREATE FUNCTION on_request() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock(NEW.room); PERFORM book(NEW.room); RETURN NEW; END $$;
      CREATE TRIGGER on_request BEFORE INSERT ON requests FOR EACH ROW EXECUTE FUNCTION on_request();
      CREATE FUNCTION try_shared(k INT) RETURNS BOOLEAN LANGUAGE sql AS 'SELECT pg_try_advisory_xact_lock_shared(k, -k)'`),
  );

  const callers: ((room: number) => Promise<unknown>)[] = [
    (room) => bob.rows(`SELECT book(${room})`),
    (room) => tenant.rows(`INSERT INTO requests VALUES (${room})`),
    (room) => api.rows(`BEGIN; INSERT INTO requests VALUES (${room}); COMMIT`),
    (room) => worker.rows(`SELECT NOT book(${room})`),
    (room) => server.root().ok(`SELECT book(${room})`),
    (room) => server.root().ok(`INSERT INTO requests VALUES (${room})`),
  ];

  test("every kind of call waits, and then sees the holder's commit", async () => {
    for (const [room, call] of callers.entries()) {
      await ann.rows(`BEGIN; SELECT book(${room})`);
      await Promise.all([call(room), untilWaiting().then(() => ann.rows('COMMIT'))]);
    }
    for (let room = callers.length; room < 40; room++) await Promise.all(callers.map((call) => call(room)));
    assert.deepEqual(await admin.rows('SELECT count(*), count(DISTINCT room) FROM seats'), [['40', '40']]);
  });

  test("they conflict with a backend's session-level locks, except on the same connection", async () => {
    await api.rows('SELECT pg_advisory_lock(1, -1)');
    assert.deepEqual(await ann.rows('SELECT try_shared(1), try_shared(2), try_shared(NULL)'), [['f', 't', null]]);
    assert.equal(await server.root().value('SELECT pg_try_advisory_xact_lock(1, -1)'), false);
    assert.equal(await api.value('SELECT try_shared(1)'), 't');

    await ann.rows('BEGIN READ ONLY; SAVEPOINT s; SELECT try_shared(2)');
    assert.equal(await bob.value('SELECT try_shared(2)'), 't');
    assert.equal(await api.value('SELECT pg_try_advisory_xact_lock(2, -2)'), 'f');
    await ann.rows('ROLLBACK TO s');
    assert.equal(await api.value('SELECT pg_try_advisory_xact_lock(2, -2)'), 't');
    await ann.rows('ROLLBACK');
  });

  test('only the rows of the result are locked', async () => {
    await admin.rows(`CREATE TABLE jobs (id INT PRIMARY KEY); INSERT INTO jobs SELECT generate_series(1, 5);
      CREATE FUNCTION take() RETURNS INT LANGUAGE plpgsql AS $$ DECLARE job INT; BEGIN
        SELECT id INTO job FROM jobs WHERE pg_try_advisory_xact_lock(id, -id) AND id % 5 = 0; RETURN job; END $$`);
    assert.equal(await api.value('BEGIN; SELECT take()'), '5');
    assert.deepEqual(await ann.rows('SELECT try_shared(4), try_shared(5)'), [['t', 'f']]);
    assert.equal(await errorOf(api, 'DECLARE c CURSOR FOR SELECT try_shared(id) FROM jobs'), 'E 0A000');
    await api.rows('ROLLBACK');
  });

  test('a deadlock is detected', async () => {
    await ann.rows('BEGIN; SELECT book(1)');
    const waiting = bob.rows('BEGIN; SELECT book(2); SELECT book(1); ROLLBACK');
    await untilWaiting();
    assert.equal(await errorOf(ann, 'SELECT book(2)'), 'E 40P01');
    await Promise.all([ann.rows('ROLLBACK'), waiting]);
  });

  test("a user's own statement cannot take a backend's lock", async () => {
    for (const sql of [
      'DO $$ BEGIN PERFORM pg_advisory_xact_lock(1); END $$',
      'DO $$ BEGIN PERFORM NOT book(pg_try_advisory_xact_lock(1)::int); END $$',
      'INSERT INTO requests VALUES (pg_try_advisory_xact_lock(1)::int)',
    ]) {
      assert.equal(await errorOf(ann, sql), 'E 42501', sql);
    }
  });
});
