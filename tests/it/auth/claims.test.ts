// Tests the claims that auth.jwt() returns on a follower, for every method of submitting a statement.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { bearer, clientOf, authOk } from '../lib/signup.js';
import { Socket, type Ack, type Batch } from '../lib/ws.js';

const password = 'Long-Enough-7!';
const email = 'ann@example.org';
const EMAIL = "auth.jwt() ->> 'email'";
let nodes: Server[];
let server: Server;
let ann: Client;
let bot: Client;
before(async () => {
  nodes = await startCluster({
    config: { 'auth.allow_signup': true, 'auth.allow_anonymous': true, 'auth.confirm_email': false },
  });
  const leader = await findLeader(nodes);
  server = nodes.find((node) => node !== leader)!;
  await eventually(() => leader.root().ok('CREATE NAMESPACE IF NOT EXISTS c'));
  await leader.root().all(`
    CREATE USER ann WITH PASSWORD '${password}' EMAIL '${email}';
    CREATE USER bot WITH PASSWORD '${password}' ROLE service EMAIL 'bot@example.org';
    CREATE TABLE c.signed (id INT PRIMARY KEY, email TEXT, scan FILE) WITH (TYPE = 'SHARED');
    CREATE POLICY own ON c.signed USING (email = ${EMAIL});
    CREATE TABLE c.kinds (anonymous TEXT PRIMARY KEY) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO c.kinds VALUES ('true'), ('false')`);
  [ann, bot] = [await server.login('ann'), await server.login('bot')];
});
after(() => Promise.all(nodes.map((node) => node.stop())));

const claimsOf = async (client: Client, sql = 'SELECT auth.jwt()::TEXT') => JSON.parse(String(await client.value(sql)));
const common = { aud: 'authenticated', app_metadata: {}, user_metadata: {}, is_anonymous: false };
const annClaims = { sub: 'ann', role: 'authenticated', email, ...common };

test('a token, a password and EXECUTE AS USER have the same claims', async () => {
  // the second call is served from a cache
  assert.deepEqual([await claimsOf(ann), await claimsOf(ann)], [annClaims, annClaims]);
  assert.equal((await claimsOf(bot)).role, 'service_role');
  assert.deepEqual(await claimsOf(server.root()), { sub: 'root', role: 'service_role', ...common });
  assert.deepEqual(await claimsOf(bot, 'EXECUTE AS USER ann (SELECT auth.jwt()::TEXT)'), annClaims);
  const leader = await findLeader(nodes);
  for (const node of [server, leader, leader]) {
    const reply = await node
      .root()
      .post('/v1/api/sql', { sql: `SELECT ${EMAIL}` }, { authorization: `Basic ${btoa(`ann:${password}`)}` });
    assert.match(await reply.text(), /ann@example.org/);
  }
});

test('policies see the claims in writes, open transactions, COPY and uploads', async () => {
  const insert = (id: number) => `INSERT INTO c.signed (id, email) VALUES (${id}, '${email}')`;
  await ann.ok(insert(1));
  await ann.fail("INSERT INTO c.signed (id, email) VALUES (9, 'bot@example.org')", undefined, /polic/);
  const { transaction_id } = await (await ann.post('/v1/api/sql', { sql: 'BEGIN', keep_transaction: true })).json();
  assert.equal((await ann.post('/v1/api/sql', { sql: `${insert(2)}; COMMIT`, transaction_id })).status, 200);
  const copy = encodeURIComponent('COPY c.signed (id, email) FROM STDIN WITH (FORMAT csv)');
  assert.equal((await ann.post(`/v1/api/copy?sql=${copy}`, `3,${email}\n`)).status, 200);
  await uploadOk(ann, `INSERT INTO c.signed VALUES (4, '${email}', FILE('scan'))`, { scan: Buffer.from('a scan') });
  assert.deepEqual(await ann.rows('SELECT id FROM c.signed ORDER BY id'), [[1], [2], [3], [4]]);
});

test('live queries see the claims, and are resynchronized when the account changes', async () => {
  const where = "FROM c.kinds WHERE anonymous = auth.jwt() ->> 'is_anonymous'";
  const queries = { matched: `SELECT anonymous ${where}`, rerun: `SELECT max(anonymous) AS anonymous ${where}` };
  const rowsOf = async (socket: Socket, id: string, from = 0) => {
    const [ack, batch] = (await socket.take(2, id, from)) as [Ack, Batch];
    return [ack.resync ?? false, batch.rows.map((row) => row.anonymous)];
  };
  const guest = await authOk(server, 'anonymous');
  const [own, idle] = [await Socket.open(clientOf(server, guest)), await Socket.open(clientOf(server, guest))];
  idle.subscribe('matched', queries.matched, {});
  await rowsOf(idle, 'matched');
  for (const [id, sql] of Object.entries(queries)) {
    own.subscribe(id, sql, {});
    assert.deepEqual(await rowsOf(own, id), [false, ['true']]);
  }
  const leaderSocket = await Socket.open(await (await findLeader(nodes)).login('bot'));
  leaderSocket.subscribe('as', `EXECUTE AS USER '${guest.user.id}' (${queries.matched})`, {});
  assert.deepEqual(await rowsOf(leaderSocket, 'as'), [false, ['true']]);
  assert.equal((await claimsOf(clientOf(server, guest))).is_anonymous, true);

  const [from, idleFrom] = [own.messages.length, idle.messages.length];
  const account = { email: 'ben@example.org', password };
  const { session } = await authOk(server, 'signup', account, bearer(guest.access_token));
  assert.equal((await claimsOf(clientOf(server, guest))).is_anonymous, false);
  own.send({ type: 'authenticate', token: session!.access_token });
  for (const id of Object.keys(queries)) {
    assert.deepEqual(await rowsOf(own, id, from), [true, ['false']]);
  }
  // The idle socket sees the new claims too, although it has not sent a new token.
  assert.deepEqual(await rowsOf(idle, 'matched', idleFrom), [true, ['false']]);
  [own, idle, leaderSocket].forEach((socket) => socket.drop());
});

test('new metadata replaces the cached claims', async () => {
  const root = (await findLeader(nodes)).root();
  await root.ok('GRANT SELECT ON auth.users TO service_role');
  const guest = clientOf(server, await authOk(server, 'anonymous'));
  await guest.post('/v1/api/auth/metadata', { data: { name: 'Cy' } });
  assert.deepEqual((await claimsOf(guest)).user_metadata, { name: 'Cy' });
  await root.ok(`UPDATE auth.users SET raw_app_meta_data = '{"suspended": true}' WHERE true`);
  await eventually(async () => assert.deepEqual((await claimsOf(guest)).app_metadata, { suspended: true }));
});

test('a statement has the claims that the follower applies during its read barrier', async () => {
  const account = await authOk(server, 'anonymous');
  const [onLeader, onFollower] = [clientOf(await findLeader(nodes), account), clientOf(server, account)];
  for (let n = 0; n < 20; n++) {
    assert.equal((await onLeader.post('/v1/api/auth/metadata', { data: { n } })).status, 200);
    assert.deepEqual((await claimsOf(onFollower)).user_metadata, { n });
  }
});

test('a former leader renews the claims of a cached password', async () => {
  const claimsAt = async (node: Server) =>
    (
      await node
        .root()
        .post('/v1/api/sql', { sql: `SELECT ${EMAIL}` }, { authorization: `Basic ${btoa(`bot:${password}`)}` })
    ).text();
  for (let n = 0; n < 3; n++) {
    const former = await findLeader(nodes);
    const next = nodes.find((node) => node !== former)!;
    await claimsAt(former);
    await makeLeader(next);
    await next.root().ok(`ALTER USER bot SET EMAIL 'bot${n}@example.org'`);
    assert.match(await claimsAt(former), new RegExp(`bot${n}@`));
  }
});
