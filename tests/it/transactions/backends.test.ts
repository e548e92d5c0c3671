// Tests the advisory locks and channels that administrators, service accounts without FOR and stored code share.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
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

test('a notification reaches the backends that may read its rows', async () => {
  await admin.rows(`CREATE TABLE notes (body TEXT) WITH (TYPE = 'USER');
    CREATE FUNCTION wake() RETURNS trigger LANGUAGE plpgsql AS
      $$ BEGIN PERFORM pg_notify('c', NEW.body); RETURN NEW; END $$;
    CREATE TRIGGER wake AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION wake();
    CREATE FUNCTION ring(t TEXT) RETURNS TEXT LANGUAGE sql SECURITY DEFINER AS $$ SELECT pg_notify('c', t)::text $$;
    GRANT EXECUTE ON FUNCTION ring TO PUBLIC`);
  const listeners = await connectAll();
  await Promise.all(listeners.map((wire) => wire.rows('LISTEN c')));

  await ann.rows("INSERT INTO notes VALUES ('ann'); NOTIFY c, 'own'");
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
    'admin,ann,api,definer,read',
    'ann,api,definer,read',
    'ann,definer',
    '',
    'own',
    'argument',
  ]);
});
