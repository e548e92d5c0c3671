// Tests the limit on the responses that an untrusted account stores under idempotency keys.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const LIMIT = 64 << 10; // 1/1024 of the default
const HOUR_S = 3600;
const LARGE = "INSERT INTO notes (body) VALUES ('large') RETURNING repeat('x', 20000)";

const clock = adjustableClock();
let server: Server;
before(async () => {
  server = await Server.start({
    env: clock.env,
    config: { 'limits.user_idempotency_bytes': LIMIT, 'auth.jwt_expiry_hours': 100, 'storage.durability': 'async' },
  });
  await server.root().all(`CREATE USER TABLE notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT);
    CREATE FUNCTION add_note() RETURNS INT LANGUAGE sql AS $$ INSERT INTO notes (body) VALUES ('call') RETURNING 1 $$`);
});
after(() => server.stop());

async function send(client: Client, key: string, request: string | object) {
  const body = typeof request === 'string' ? { sql: request } : request;
  const reply = await client.post('/v1/api/sql', body, { 'idempotency-key': key });
  const { error } = (await reply.json()) as { error?: { code: string } };
  const outcome = error?.code ?? (reply.headers.get('idempotent-replayed') === 'true' ? 'replayed' : 'ran');
  return { outcome, waitS: Number(reply.headers.get('retry-after')) };
}
const outcomeOf = async (...args: Parameters<typeof send>) => (await send(...args)).outcome;
const count = async (client: Client) => Number(await client.value('SELECT count(*) FROM notes'));

/** Stores responses under the keys `large0` to `large3`, the last of which exceeds the limit. */
async function fill(client: Client, sql = LARGE): Promise<void> {
  for (let i = 0; i < 4; i++) {
    assert.equal(await outcomeOf(client, `large${i}`, sql), 'ran');
  }
}

test('at the limit, a stored key is answered, and no request with a new one runs', async () => {
  for (const name of ['eve', 'mallory']) {
    const user = await server.createUser(name);
    assert.equal(await outcomeOf(user, 'call', 'SELECT add_note()'), 'ran');
    await fill(user);

    assert.equal(await outcomeOf(user, 'large0', LARGE), 'replayed');
    assert.equal(await outcomeOf(user, 'call', 'SELECT add_note()'), 'replayed');
    assert.equal(await outcomeOf(user, 'new', LARGE), 'RATE_LIMIT_EXCEEDED');
    assert.equal(await outcomeOf(user, 'new', 'SELECT add_note()'), 'RATE_LIMIT_EXCEEDED');

    const begun = await user.post('/v1/api/sql', { sql: `BEGIN; ${LARGE}`, keep_transaction: true });
    const { transaction_id } = (await begun.json()) as { transaction_id: string };
    assert.equal(await outcomeOf(user, 'new', { sql: 'COMMIT', transaction_id }), 'RATE_LIMIT_EXCEEDED');

    const copy = await fetch(`${user.url}/v1/api/copy?sql=${encodeURIComponent('COPY notes (body) FROM STDIN')}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${user.token}`, 'idempotency-key': 'new' },
      body: 'imported\n',
    });
    assert.match(await copy.text(), /RATE_LIMIT_EXCEEDED/);

    assert.equal(await count(user), 5);
    assert.equal(await outcomeOf(user, 'read', 'SELECT 1'), 'ran');
    await user.ok(LARGE);
  }
});

test('the limit allows ordinary writes, and does not apply to a backend that acts as the user', async () => {
  const ann = await server.createUser('ann');
  await fill(server.root(), `EXECUTE AS USER 'ann' (${LARGE})`);
  assert.equal(await outcomeOf(server.root(), 'more', `EXECUTE AS USER 'ann' (${LARGE})`), 'ran');
  for (let i = 0; i < 100; i++) {
    const sql = "INSERT INTO notes (body) VALUES (repeat('x', 100)) RETURNING *";
    assert.equal(await outcomeOf(ann, `small${i}`, sql), 'ran');
  }
});

test('Retry-After names the time at which enough responses have expired', async () => {
  const ben = await server.createUser('ben');
  await fill(ben);
  const { waitS } = await send(ben, 'new', LARGE);
  assert.ok(waitS > 23.9 * HOUR_S && waitS <= 25 * HOUR_S, `${waitS}`);

  await clock.advanceTo(waitS / HOUR_S - 0.5, server);
  assert.equal(await outcomeOf(ben, 'new', LARGE), 'RATE_LIMIT_EXCEEDED');
  await clock.advanceTo(waitS / HOUR_S + 0.01, server);
  assert.equal(await outcomeOf(ben, 'new', LARGE), 'ran');
});

test('a retry with key_age_s does not run again after its stored response has expired', async () => {
  const cara = await server.createUser('cara');
  async function insert(key: string, ageS: number) {
    const body = { sql: "INSERT INTO notes (body) VALUES ('once')" };
    const reply = await cara.post(`/v1/api/sql?key_age_s=${ageS}`, body, { 'idempotency-key': key });
    return (await reply.json()).error?.sqlstate ?? reply.status;
  }
  assert.equal(await insert('applied', 0), 200);
  await clock.advanceTo(51, server);
  assert.equal(await insert('applied', 25 * HOUR_S), '25006');
  assert.equal(await insert('delayed', 23 * HOUR_S), 200);
  assert.equal(await count(cara), 2);
});
