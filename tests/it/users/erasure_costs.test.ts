// Tests what an erasure costs other users, and when it waits for its pass.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { flush } from '../lib/cold.js';
import { erase, untilErased } from '../lib/erasure.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { connect, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';

const POSTS = "CREATE SHARED TABLE posts (author TEXT, body TEXT) WITH (OWNER_COLUMN = 'author')";

test('the scans of an erasure do not fill the cache of archived rows', async (t) => {
  const server = await Server.start({ config: { 'storage.resident_bytes': 0 } });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE USER 'ann'; ${POSTS};
    INSERT INTO posts SELECT 'bob', md5(i::text) FROM generate_series(1, 20000) i`);
  await flush(root, 'public.posts');
  const cachedBytes = async () =>
    (await scrape(server.url)).families
      .find(({ name }) => name === 'kalamdb_memory_bytes')!
      .samples.find(({ labels }) => labels.part === 'cold_cache')!.value;

  const before = await cachedBytes();
  await erase(root, 'ann');
  assert.equal(await cachedBytes(), before);
});

test("only an administrator's IMMEDIATELY ends the pause after an expensive pass", { list: 'test-long' }, async (t) => {
  const server = await Server.start({ config: { ...supabaseConfig, 'user_management.deletion_grace_period_days': 0 } });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE USER 'ann'; CREATE USER 'bob'; CREATE USER 'cat'; ${POSTS};
    CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(2.5); RETURN NULL; END $$;
    CREATE TRIGGER linger AFTER DELETE ON posts FOR EACH ROW EXECUTE FUNCTION linger();
    INSERT INTO posts VALUES ('ann', 'Hello')`);
  const { admin } = connect(server, secretKey).auth;
  const { user } = (await admin.createUser({ email: 'eve@example.org', email_confirm: true })).data;
  const backend = await server.createUser('backend', 'service');
  await root.all("ALTER USER 'backend' CREATEROLE; CREATE USER 'dan'");
  await erase(root, 'ann'); // causes a pause of at least 50 seconds

  await root.ok("DROP USER 'bob'");
  await backend.ok("DROP USER 'dan' IMMEDIATELY");
  assert.ifError((await admin.deleteUser(user!.id)).error);
  const state = `SELECT message, now() - requested_at > '2 seconds' FROM system.erasures JOIN system.jobs USING (job_id)
    WHERE user_id IN ('bob', 'dan', '${user!.id}')`;
  await eventually(async () =>
    assert.deepEqual(await root.rows(state), Array(3).fill(['Waiting for the next scrub of the store', true])),
  );

  await root.ok("DROP USER 'cat' IMMEDIATELY");
  await untilErased(root, 'cat');
  await untilErased(root, 'bob', 10_000);
});
