// Every feature that has state or a timer, for ../backup/every_feature.test.ts.
//
// A feature is a generator that yields each of the PHASES in order, and continues after that event. It should write
// both before and after the base backup, and then check its behavior, not only its definitions. The features share one
// database, and take turns in the order of this file.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { flush, objectsIn } from './cold.js';
import { awaitRuns, deactivate, schedule } from './cron.js';
import { Streams } from './durable.js';
import { filesBelow, uploadOk } from './files.js';
import type { Client } from './http.js';
import { MockKafka } from './kafka.js';
import { Agent } from './mcp.js';
import { PASSWORD, SignIn } from './oauth.js';
import { createSamplesOf, readSamples, SAMPLES } from './objects.js';
import { createChat, enter } from './private_channels.js';
import { eventually, seeded } from './random.js';
import type { Recovery } from './recovery.js';
import { authOk, bearer, callAuth, clientOf } from './signup.js';
import { received } from './smtp.js';
import { connect, dataOf } from './supabase.js';
import { ok, refreshInSupabase } from './supabase_auth.js';
import { newMarker, tracesOf } from './traces.js';
import { makeSecret, Receiver, untilConnector } from './webhooks.js';
import { unzip } from './zip.js';

export const PHASES = {
  backup: 'the base backup',
  recovery: 'the recovery',
  hours: 'three hours',
  months: '112 days',
} as const;
export type Phase = (typeof PHASES)[keyof typeof PHASES];
const { backup, recovery, hours, months } = PHASES;

interface Feature {
  /** The modules of src/engine/modules.c and the kinds of src/storage/writer/due/due.h that it exercises. */
  covers: string[];
  run(db: Recovery): AsyncGenerator<Phase, void>;
}

/** The modules and the kinds of due work without a feature, each with the reason. */
export const WITHOUT_STATE: Record<string, string> = {
  replica: 'Its records are positions in the Raft log, which a new server starts again.',
  sharding: 'It is idle on a single server. ../groups/backup.test.ts restores several groups.',
};

const random = seeded('recovered features');
const column = async (client: Client, sql: string) => (await client.rows(sql)).flat();
const count = async (client: Client, from: string) => Number(await client.value(`SELECT count(*) FROM ${from}`));
const usedBytes = (user: Client, kind: string) =>
  user.value(`SELECT ${kind}_bytes::int FROM system.quotas WHERE table_name IS NULL`);
const countAll = async (root: Client, from: string) =>
  (await root.rows(`EXECUTE AS ALL USERS (SELECT 1 FROM ${from})`)).length;

export const FEATURES: Record<string, Feature> = {
  encryption: {
    covers: ['encryption', 'keys'],
    async *run(db) {
      const state = () => db.root.rows('SELECT state, pages_not_copied::int, last_error FROM system.encryption');
      const expected = [db.hasSecrets ? ['on', 0, null] : ['off', null, null]];
      if (db.hasSecrets) await db.root.ok(`ALTER ENCRYPTION SET KEYRING TO '${db.offsite}/keys'`);
      yield backup;
      const secret = newMarker(random);
      await db.root.ok('CREATE USER TABLE secrets (body TEXT)');
      const user = await db.createUser('has-late-key');
      await user.ok('INSERT INTO secrets VALUES ($1)', [secret]);
      yield recovery;
      assert.equal(await user.value('SELECT body FROM secrets'), secret);
      assert.equal(secret in tracesOf([secret], db.offsite), !db.hasSecrets);
      if (db.hasSecrets) await db.run('ALTER ENCRYPTION ROTATE');
      yield hours;
      await eventually(async () => assert.deepEqual(await state(), expected));
      yield months;
      assert.equal(await user.value('SELECT body FROM secrets'), secret);
    },
  },

  'each kind of object, including documents': {
    covers: ['catalog', 'ddl', 'durable'],
    async *run(db) {
      // The omitted samples list objects that the features below create and change.
      const omitted = ['connector', 'scheduled_job', 'backup_schedule'];
      const kinds = Object.keys(SAMPLES).filter((kind) => !omitted.includes(kind));
      const stable = kinds.filter(
        (kind) => !['user', 'namespace', 'topic', 'topic_options', 'allowed_statement'].includes(kind),
      );
      await createSamplesOf(db.server, kinds);
      yield backup;
      const before = await readSamples(db.server, stable);
      yield recovery;
      // The other features add objects later, so the lists may have grown.
      for (const [kind, rows] of Object.entries(await readSamples(db.server, stable))) {
        assert.deepEqual(
          before[kind].filter((row) => !rows.includes(row)),
          [],
          kind,
        );
      }
      const pages = new Streams(db.server, (await db.server.login('ann')).token);
      await pages.expect(204, 'POST', '_documents/o.pages/content/1', ', continued');
      await db.completeStep('o.aged', /RESUME RETENTION/, 'RESUME RETENTION ON o.aged');
      await db.completeStep('g', /DROP GROUP/, "ALTER TOPIC o.failed DROP GROUP 'g'"); // the sample has no worker
      yield hours;
      yield months;
      await db.completeStep('o.failed', /CLEAR TOPIC/, 'CLEAR TOPIC o.failed'); // its messages have expired unread
      assert.match((await readSamples(db.server, ['document'])).document[0], /written by ann.*continued/s);
    },
  },

  'accounts and sessions': {
    covers: ['users', 'DUE_SESSION'],
    async *run(db) {
      const logIn = (user: string, password = PASSWORD) => callAuth(db.server, 'login', { user, password });
      const refresh = async ({ refresh_token }: { refresh_token: string }) =>
        (await callAuth(db.server, 'refresh', undefined, bearer(refresh_token))).http;
      const sessions = () => count(db.root, "system.sessions WHERE user_id = 'stays'");
      await db.root.all(['stays', 'changes', 'barred'].map((u) => `CREATE USER ${u} PASSWORD '${PASSWORD}'`).join(';'));
      const [kept, outdated] = [await logIn('stays'), await logIn('changes')];
      const ended = [await logIn('stays'), await logIn('stays')];
      await authOk(db.server, 'logout', {}, bearer(ended[0].access_token));
      yield backup;
      await authOk(db.server, 'logout', {}, bearer(ended[1].access_token));
      await db.root.all("ALTER USER changes SET PASSWORD 'Another-One-8!'; ALTER USER barred NOLOGIN");
      yield recovery;
      assert.deepEqual([await refresh(kept), await refresh(outdated)], [db.hasSecrets ? 200 : 401, 401]);
      for (const session of ended) {
        assert.deepEqual(
          [(await clientOf(db.server, session).sql('SELECT 1')).http, await refresh(session)],
          [401, 401],
        );
      }
      assert.equal((await logIn('changes')).http, 401);
      assert.equal((await logIn('changes', 'Another-One-8!')).http, 200);
      assert.notEqual((await logIn('barred')).http, 200);
      const session = await logIn('stays');
      yield hours;
      assert.equal(await refresh(session), 200);
      assert.ok((await sessions()) > 0);
      yield months;
      assert.equal(await sessions(), 0);
    },
  },

  'sign-ups and their emails': {
    covers: ['mailer'],
    async *run(db) {
      async function requestMail(route: string, email: string): Promise<string> {
        const known = received.length;
        await authOk(db.server, route, { email });
        const mail = await eventually(() => received.slice(known).find(({ to }) => to === email) ?? assert.fail(email));
        return /#\w+=(\w+)/.exec(mail.text)![1];
      }
      const signUp = async (email: string) =>
        authOk(db.server, 'confirm', { token: await requestMail('signup', email), password: PASSWORD });
      const { user } = await signUp('early@example.org');
      yield backup;
      await requestMail('signup', 'pending@example.org');
      yield recovery;
      const login = await authOk(db.server, 'login', { user: 'early@example.org', password: PASSWORD });
      assert.equal(login.user.id, user.id);
      await signUp('pending@example.org'); // backups omit the tokens of emails
      yield hours;
      yield months;
    },
  },

  'the Supabase API': {
    covers: ['account_rows', 'bucket_tables', 'channel_tables'],
    async *run(db) {
      const login = { email: 'supabase@example.org', password: PASSWORD };
      const id = randomUUID();
      const bucket = async () => {
        const { session } = await ok(connect(db.server).auth.signInWithPassword(login));
        return { session, files: connect(db.server, undefined, session.access_token).storage.from('files') };
      };
      await createChat(db.server);
      await db.root.all(`CREATE USER '${id}' PASSWORD '${PASSWORD}' EMAIL '${login.email}';
        INSERT INTO members VALUES ('${id}', 'room'); INSERT INTO storage.buckets (id, name) VALUES ('files', 'files');
        CREATE POLICY own ON storage.objects USING (owner = auth.uid())`);
      const old = await bucket();
      await dataOf(old.files.upload('early.txt', 'early'));
      yield backup;
      await dataOf(old.files.upload('late.txt', 'late'));
      yield recovery;
      assert.equal((await refreshInSupabase(db.server, old.session)).status === 200, db.hasSecrets);
      const { session, files } = await bucket();
      await dataOf(files.upload('new.txt', 'new'));
      for (const name of ['early', 'late', 'new']) {
        const { signedUrl } = await dataOf(files.createSignedUrl(`${name}.txt`, 600));
        assert.equal(await (await fetch(signedUrl)).text(), name);
      }

      const member = clientOf(db.server, { ...session, user: { id, role: 'user', email: login.email } });
      const channel = await enter(db.server, member, 'room', { broadcast: { ack: true, self: true } });
      await channel.broadcast('hello');
      await eventually(() => assert.deepEqual(channel.received(), ['hello']));
      channel.socket.ws.terminate();

      const added = randomUUID();
      await db.root.ok(`CREATE USER '${added}'`);
      assert.equal(await count(db.root, `auth.users WHERE id IN ('${id}', '${added}')`), 2);
      yield hours;
      yield months;
      assert.equal(await (await dataOf((await bucket()).files.download('late.txt'))).text(), 'late');
    },
  },

  'agent tokens, their budgets and their calls': {
    covers: ['agents', 'DUE_AGENT_TOKENS', 'DUE_CALLS'],
    async *run(db) {
      const insert = (n: number) => ({ statements: [{ sql: `INSERT INTO tasks VALUES (${n})` }], reason: 'a test' });
      await db.root.ok('CREATE USER TABLE tasks (id INT PRIMARY KEY)');
      const user = await db.createUser('has-agents');
      const [limited, revoked] = [await Agent.create(user, 'limited', 'MAX_WRITES = 3'), await Agent.create(user, 'x')];
      await limited.ok('write', insert(1));
      yield backup;
      await limited.ok('write', insert(2));
      await user.ok("DROP TOKEN 'x'");
      const late = await Agent.create(user, 'late');
      yield recovery;
      assert.equal(await count(user, "system.calls WHERE tool = 'write'"), 2);
      assert.equal((await revoked.call('query', { sql: 'SELECT 1' })).http, 401);
      assert.equal((await late.rows('SELECT id FROM tasks')).length, 2);
      await limited.ok('write', insert(3));
      assert.match(await limited.fails('write', insert(4)), /MAX_WRITES/);
      yield hours;
      await limited.ok('write', insert(4));
      yield months;
      assert.deepEqual([await count(user, 'system.tokens'), await count(user, 'system.calls')], [0, 0]);
    },
  },

  'OAuth grants': {
    covers: ['DUE_USED_TOKEN'],
    async *run(db) {
      async function grant() {
        const signIn = await SignIn.begin(db.server.url);
        await signIn.allow('grants');
        return { signIn, agent: new Agent(() => db.server.url, (await signIn.exchange()).access_token!) };
      }
      await db.createUser('grants');
      const grants = [await grant()];
      yield backup;
      grants.push(await grant());
      yield recovery;
      grants.push(await grant());
      for (const { agent } of grants) {
        assert.deepEqual(await agent.rows('SELECT CURRENT_USER'), [['grants']]);
      }
      for (const { signIn } of grants) {
        assert.ok((await signIn.exchange()).error);
      }
      yield hours;
      yield months;
      assert.ok((await grants[2].signIn.exchange()).error);
      await (await grant()).agent.rows('SELECT 1');
    },
  },

  'sequences and idempotency keys': {
    covers: ['housekeeping', 'idempotency', 'DUE_IDEMPOTENCY'],
    async *run(db) {
      await db.root.ok('CREATE SEQUENCE invoices');
      await db.root.ok(
        "CREATE USER TABLE orders (id SERIAL PRIMARY KEY, invoice BIGINT UNIQUE DEFAULT nextval('invoices'))",
      );
      await db.root.ok('GRANT USAGE ON SEQUENCE invoices TO authenticated');
      const user = await db.createUser('orders');
      // Only a retry states an age. An age of 0 is rounded down, so it may precede a restore that has just finished.
      async function order(key: string, query = '') {
        const body = { sql: 'INSERT INTO orders DEFAULT VALUES' };
        const reply = await user.post(`/v1/api/sql${query}`, body, { 'idempotency-key': key });
        return (await reply.json()).error?.sqlstate ?? reply.status;
      }
      assert.equal(await order('early'), 200);
      yield backup;
      assert.equal(await order('late'), 200);
      yield recovery;
      assert.equal(await order('late', '?key_age_s=660'), '25006');
      assert.deepEqual([await order('new'), await order('new', '?key_age_s=0')], [200, 200]);
      assert.equal(await count(user, 'orders'), 3);
      yield hours;
      yield months;
      assert.equal(await order('new', '?key_age_s=0'), 200);
      assert.equal(await count(user, 'orders'), 4);
    },
  },

  quotas: {
    covers: ['quotas'],
    async *run(db) {
      const insert = (bytes: number) => `INSERT INTO bounded VALUES (repeat('x', ${bytes}))`;
      await db.root.all(`CREATE USER TABLE bounded (body TEXT) WITH (USER_BYTES = '100 KB');
        CREATE USER TABLE paced (n INT) WITH (USER_WRITES = '2 per hour')`);
      const user = await db.createUser('has-quotas');
      await user.ok(insert(40_000));
      yield backup;
      await user.ok(insert(40_000));
      yield recovery;
      await user.fail(insert(40_000), 'QUOTA_EXCEEDED');
      await user.ok(insert(10));
      await user.fail('INSERT INTO paced VALUES (1), (2), (3)', undefined, /USER_WRITES|limit|quota/);
      await user.ok('INSERT INTO paced VALUES (1), (2)');
      yield hours;
      await user.ok('INSERT INTO paced VALUES (3), (4)');
      yield months;
    },
  },

  'history and UNDO': {
    covers: ['history', 'DUE_HISTORY'],
    async *run(db) {
      await db.root.ok("CREATE USER TABLE drafts (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '3 days')");
      const user = await db.createUser('has-history');
      await db.root.ok("ALTER USER 'has-history' SET STORAGE LIMIT '1 MB'");
      await user.ok("INSERT INTO drafts VALUES (1, 'first')");
      await user.ok("UPDATE drafts SET body = 'second' WHERE id = 1");
      yield backup;
      await user.ok("UPDATE drafts SET body = 'third' WHERE id = 1");
      yield recovery;
      const changes = await column(user, 'SELECT change_id FROM system.changes ORDER BY 1 DESC');
      for (const [i, body] of ['second', 'first'].entries()) {
        await user.ok(`UNDO ${changes[i]}`);
        assert.equal(await user.value('SELECT body FROM drafts'), body);
      }
      yield hours;
      yield months;
      assert.equal(await usedBytes(user, 'history'), 0);
      assert.equal(await count(user, 'system.changes'), 0);
    },
  },

  'files and signed links': {
    covers: ['files', 'DUE_FILES', 'DUE_FILE_COLUMNS'],
    async *run(db) {
      const dir = `${db.offsite}/uploads`;
      const own = () => filesBelow(dir).filter((path) => /^restored\.\..*\/(files|f\d+)\//.test(path));
      await db.root.all(`CREATE STORAGE uploads TYPE filesystem BASE_DIRECTORY '${dir}';
        CREATE USER TABLE scans (id INT PRIMARY KEY, f FILE, dropped FILE) WITH (STORAGE_ID = 'uploads')`);
      const user = await db.createUser('has-files');
      const add = (id: number, name = 'f') =>
        uploadOk(user, `INSERT INTO scans (id, ${name}) VALUES (${id}, FILE("f"))`, { f: `scan ${id}` });
      const link = (id: number) => user.value(`SELECT file_url(f, 3600) FROM scans WHERE id = ${id}`);
      const open = (path: unknown) => fetch(`${db.server.url}${path}`);
      for (const id of [1, 2]) await add(id);
      await add(3, 'dropped');
      const old = await link(1);
      yield backup;
      await add(4);
      await user.ok('DELETE FROM scans WHERE id = 2');
      await db.root.ok('ALTER TABLE scans DROP dropped');
      yield recovery;
      assert.equal((await open(old)).ok, db.hasSecrets);
      await add(5);
      yield hours;
      yield months;
      for (const id of [1, 4, 5]) {
        assert.equal(await (await open(await link(id))).text(), `scan ${id}`);
      }
      assert.equal(own().length, 3, String(own()));
    },
  },

  'durable streams and STREAM tables': {
    covers: ['durable', 'DUE_STREAMS'],
    async *run(db) {
      await db.root.ok("CREATE TABLE typing (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600)");
      const user = await db.createUser('has-streams');
      const streams = () => new Streams(db.server, user.token);
      await db.root.ok("ALTER USER 'has-streams' SET STORAGE LIMIT '1 MB'");
      await streams().create('early', 'a', { 'stream-ttl': '86400' });
      yield backup;
      await streams().append('early', 'b');
      await streams().create('late', 'c', { 'stream-ttl': '86400' });
      await user.ok('INSERT INTO typing VALUES (1)');
      yield recovery;
      await streams().append('early', 'd');
      assert.equal(await streams().read('early'), 'abd');
      assert.ok(await usedBytes(user, 'stream'));
      await user.ok('INSERT INTO typing VALUES (2)');
      assert.deepEqual(await column(user, 'SELECT n FROM typing'), [2]);
      yield hours;
      assert.equal(await count(user, 'typing'), 0);
      assert.equal(await streams().read('late'), 'c');
      yield months;
      assert.equal(await usedBytes(user, 'stream'), 0);
    },
  },

  'text and vector indexes': {
    covers: ['search'],
    async *run(db) {
      const insert = (from: number, to: number) =>
        db.root.ok(`INSERT INTO articles SELECT n, 'about topic' || n, ('[' || n || ',1]')::VECTOR
          FROM generate_series(${from}, ${to}) n`);
      await db.root.all(`CREATE TABLE articles (id INT PRIMARY KEY, body TEXT, v EMBEDDING(2));
        CREATE INDEX ON articles USING text (body)`);
      await insert(1, 200);
      await flush(db.root, 'default.articles');
      yield backup;
      await insert(201, 400);
      await db.root.ok('CREATE INDEX nearest ON articles USING hnsw (v vector_l2_ops)');
      yield recovery;
      await insert(401, 402);
      for (const n of [5, 300, 402]) {
        assert.equal(await db.root.value(`SELECT id FROM articles WHERE body @@ 'topic${n}'`), n);
        assert.equal(await db.root.value(`SELECT id FROM articles ORDER BY v <-> '[${n},1]' LIMIT 1`), n);
      }
      const plan = async (rest: string) =>
        String(await db.root.rows(`EXPLAIN ANALYZE SELECT id FROM articles ${rest}`));
      await eventually(async () => assert.match(await plan("WHERE body @@ 'topic300'"), /Rows read: \d\b/));
      assert.match(await plan("ORDER BY v <-> '[7,1]' LIMIT 1"), /nearest/);
      yield hours;
      yield months;
    },
  },

  'archived rows and flush policies': {
    covers: ['archive', 'jobs', 'DUE_FLUSH'],
    async *run(db) {
      const user = await db.createUser('has-logs');
      const coldRows = async (client: Client) =>
        Number((await client.objects('SHOW STATS FOR TABLE logs'))[0].cold_rows);
      const archived = () => Promise.all([db.root, user].map(coldRows));
      await db.root.all(`CREATE STORAGE cold TYPE filesystem BASE_DIRECTORY '${db.offsite}/cold';
        CREATE USER TABLE logs (id INT PRIMARY KEY) WITH (STORAGE_ID = 'cold', FLUSH_POLICY = 'interval:3600');
        INSERT INTO logs VALUES (1)`);
      await flush(db.root, 'default.logs');
      await db.root.ok('INSERT INTO logs VALUES (2)');
      yield backup;
      await user.ok('INSERT INTO logs VALUES (3)');
      yield recovery;
      assert.deepEqual(await archived(), [1, 0]);
      yield hours;
      assert.deepEqual(await archived(), [2, 1]);
      yield months;
      assert.equal(await countAll(db.root, 'logs'), 3);
    },
  },

  'the removal of deleted values': {
    covers: ['purge', 'purge_table', 'DUE_TOMBSTONES', 'DUE_SCRUB', 'DUE_SEGMENTS', 'DUE_POSTINGS'],
    async *run(db) {
      const values = Array.from({ length: 6 }, () => newMarker(random));
      const traces = () => Object.keys(tracesOf(values, db.server.dataDir)).sort();
      await db.root.all(`CREATE TABLE notes (id INT PRIMARY KEY, body TEXT); CREATE INDEX ON notes USING text (body);
        INSERT INTO notes SELECT n, 'filler' FROM generate_series(100, 500) n; CREATE TABLE purged (id INT PRIMARY KEY)`);
      for (const [id, value] of values.entries()) {
        await db.root.ok('INSERT INTO notes VALUES ($1, $2)', [id, value]);
        if (id === 1) await flush(db.root, 'default.notes');
      }
      await db.root.all('DELETE FROM notes WHERE id IN (0, 2); INSERT INTO purged VALUES (1)');
      yield backup;
      await db.root.all(`DELETE FROM notes WHERE id IN (1, 3); UPDATE notes SET body = 'new' WHERE id = 4;
        DELETE FROM purged WHERE id = 1`);
      yield recovery;
      assert.equal(await db.root.value(`SELECT id FROM notes WHERE body @@ '${values[5]}'`), 5);
      const deleted = (table: string) => count(db.root, `${table} WHERE _deleted = TRUE`);
      assert.deepEqual([await deleted('notes'), await deleted('purged')], [4, 1]);
      await db.run('PURGE TABLE purged');
      assert.deepEqual([await deleted('notes'), await deleted('purged')], [4, 0]);
      yield hours;
      yield months;
      assert.deepEqual(traces(), db.hasSecrets ? [] : [values[5]]);
    },
  },

  RETAIN: {
    covers: ['old_rows', 'pauses', 'DUE_OLD_ROWS'],
    async *run(db) {
      const create = (name: string) =>
        db.root.all(`CREATE USER TABLE ${name} (at TIMESTAMPTZ PRIMARY KEY) WITH (RETAIN = '10 days', RETAIN_BY = 'at');
          INSERT INTO ${name} VALUES (now()), (now() + INTERVAL '1 year')`);
      await create('early_events');
      yield backup;
      await create('late_events');
      yield recovery;
      for (const table of ['default.early_events', 'default.late_events']) {
        await db.completeStep(table, /RESUME RETENTION/, `RESUME RETENTION ON ${table}`);
      }
      const counts = async () => [await count(db.root, 'early_events'), await count(db.root, 'late_events')];
      yield hours;
      assert.deepEqual(await counts(), [2, 2]);
      yield months;
      assert.deepEqual(await counts(), [1, 1]);
    },
  },

  guests: {
    covers: ['guests'],
    async *run(db) {
      const active = () => count(db.root, "system.users WHERE auth_type = 'anonymous' AND deleted_at IS NULL");
      const guests = [await authOk(db.server, 'anonymous')];
      yield backup;
      guests.push(await authOk(db.server, 'anonymous'), await authOk(db.server, 'anonymous'));
      yield recovery;
      for (const { user, refresh_token } of guests.slice(0, 2)) {
        const renewed = await authOk(db.server, 'refresh', undefined, bearer(refresh_token));
        assert.equal(await clientOf(db.server, renewed).value('SELECT CURRENT_USER'), user.id);
      }
      await db.completeStep('guests', /RESUME RETENTION/, 'RESUME RETENTION');
      yield hours;
      assert.equal(await active(), 3);
      yield months;
      assert.equal(await active(), 0);
    },
  },

  'dropped users and erasures': {
    covers: ['users', 'DUE_DROPPED_USER'],
    async *run(db) {
      const users = ['erased', 'unfinished', 'early', 'late', 'returns'].map((name) => `leaver-${name}`);
      const dir = `${db.offsite}/leavers`;
      const receipts = () =>
        column(
          db.root,
          "SELECT user_id FROM system.erasures WHERE user_id LIKE 'leaver-%' AND done_at IS NOT NULL ORDER BY 1",
        );
      const authors = () => column(db.root, 'SELECT author FROM comments ORDER BY 1');
      await db.root.all(`CREATE STORAGE leavers TYPE filesystem BASE_DIRECTORY '${dir}';
        CREATE USER TABLE diaries (n INT) WITH (STORAGE_ID = 'leavers');
        CREATE TABLE comments (author TEXT PRIMARY KEY) WITH (OWNER_COLUMN = 'author')`);
      for (const user of users) {
        await db.root.all(`CREATE USER '${user}'; INSERT INTO comments VALUES ('${user}');
          EXECUTE AS USER '${user}' (INSERT INTO diaries VALUES (1))`);
      }
      await flush(db.root, 'default.diaries');
      await db.root.ok("DROP USER 'leaver-early'");
      yield backup;
      await db.run("DROP USER 'leaver-erased' IMMEDIATELY");
      await db.root.all(
        "DROP USER 'leaver-late'; DROP USER 'leaver-returns'; DROP USER 'leaver-unfinished' IMMEDIATELY",
      );
      yield recovery;
      await db.root.ok("RESTORE USER 'leaver-returns'");
      yield hours;
      // The receipts would name the users in plaintext, so encrypted backups have none.
      const restored = [...(db.hasSecrets ? [] : ['leaver-erased']), 'leaver-unfinished'];
      assert.deepEqual(await receipts(), restored);
      assert.deepEqual(await authors(), ['leaver-early', 'leaver-late', 'leaver-returns']);
      for (const user of users.slice(0, 2)) await db.root.fail(`CREATE USER '${user}'`, undefined, /erased user/);
      yield months;
      assert.deepEqual(await receipts(), [...restored, 'leaver-early', 'leaver-late'].sort());
      assert.deepEqual([await authors(), await countAll(db.root, 'diaries')], [['leaver-returns'], 1]);
      assert.equal(objectsIn(dir).filter((name) => name.endsWith('.parquet')).length, 2); // the original's and the copy
    },
  },

  exports: {
    covers: ['users'],
    async *run(db) {
      await db.root.ok('CREATE USER TABLE exported (body TEXT)');
      const user = await db.createUser('exports');
      async function exportRows() {
        await user.ok('EXPORT USER DATA');
        const path = await eventually(async () => (await user.objects('SHOW EXPORT'))[0].download_url || assert.fail());
        return () => fetch(new URL(String(path), db.server.url), { headers: bearer(user.token) });
      }
      await user.ok("INSERT INTO exported VALUES ('early')");
      yield backup;
      await user.ok("INSERT INTO exported VALUES ('late')");
      await exportRows();
      yield recovery;
      const download = await exportRows(); // the lost export does not count as that of the day
      const files = unzip(Buffer.from(await (await download()).arrayBuffer()));
      assert.match(String(files.get('default.exported.jsonl')), /early.*late/s);
      yield hours;
      yield months;
      assert.equal((await download()).status, 404);
    },
  },

  'topics, with their groups, dead letters and retention': {
    covers: ['topics'],
    async *run(db) {
      const consume = async (from: string) => (await db.root.objects(`CONSUME FROM ${from}`)).map((m) => m.payload);
      await db.root.all(`CREATE NAMESPACE q; CREATE TOPIC q.dead WITH (retention_seconds = 86400);
        CREATE TOPIC q.jobs WITH (max_deliveries = 1, dead_letter = 'q.dead', visibility_timeout_seconds = 600);
        PUBLISH TO q.jobs VALUE 'done'; PUBLISH TO q.jobs VALUE 'early'`);
      yield backup;
      await db.root.all(`CONSUME FROM q.jobs GROUP 'w' FROM EARLIEST LIMIT 1; ACK q.jobs GROUP 'w' OFFSET 0;
        PUBLISH TO q.jobs VALUE 'late'`);
      yield recovery;
      assert.deepEqual(await consume("q.jobs GROUP 'w'"), ['early', 'late']);
      await db.root.all("ACK q.jobs GROUP 'w' OFFSET 1; NACK q.jobs GROUP 'w' OFFSET 2");
      await eventually(async () => assert.match(String(await consume('q.dead FROM EARLIEST')), /late/));
      await db.root.ok("PUBLISH TO q.jobs VALUE 'abandoned'");
      assert.deepEqual(await consume("q.jobs GROUP 'w'"), ['abandoned']);
      yield hours;
      assert.match(String(await consume('q.dead FROM EARLIEST')), /abandoned/);
      yield months;
      assert.deepEqual([await consume('q.jobs FROM EARLIEST'), await consume('q.dead FROM EARLIEST')], [[], []]);
    },
  },

  webhooks: {
    covers: ['connectors'],
    async *run(db) {
      const [receiver, secret] = [await Receiver.start(db.t), makeSecret('a')];
      const create = (name: string) =>
        db.root.ok(`CREATE CONNECTOR hooks.${name} FROM TABLE hooks.t TO WEBHOOK '${receiver.url}/${name}'
          WITH (private = true, secret = '${secret}', paused = ${name === 'paused'})`);
      await db.root.all('CREATE NAMESPACE hooks; CREATE TABLE hooks.t (id INT PRIMARY KEY)');
      for (const name of ['active', 'paused']) await create(name);
      await db.root.ok('INSERT INTO hooks.t VALUES (1)');
      await untilConnector(db.root, 'hooks.active', { done: 1 });
      const lost = db.server;
      receiver.respond = () => (db.server === lost ? 429 : 200);
      await db.root.ok('INSERT INTO hooks.t VALUES (2)');
      yield backup;
      await db.root.ok('INSERT INTO hooks.t VALUES (3)');
      yield recovery;
      if (!db.hasSecrets) {
        const sql = `ALTER CONNECTOR hooks.active SET (secret = '${secret}'); ALTER CONNECTOR hooks.active RESUME`;
        await eventually(() => db.completeStep('hooks.active', /decrypt/, sql));
      }
      await db.root.ok('INSERT INTO hooks.t VALUES (4)');
      const requests = await receiver.until(4);
      assert.deepEqual(
        requests.map(({ url, data }) => `${url} ${data.row.id}`).sort(),
        [1, 2, 3, 4].map((id) => `/active ${id}`),
      );
      await untilConnector(db.root, 'hooks.paused', { state: 'paused', lag: 4 });
      await db.root.ok('DROP CONNECTOR hooks.paused');
      yield hours;
      yield months;
    },
  },

  'Kafka connectors': {
    covers: ['connectors'],
    async *run(db) {
      const kafka = await MockKafka.start();
      db.t.after(() => kafka.stop());
      for (const topic of ['in', 'out']) await kafka.call('topic_create', topic, 1, 1);
      // Messages pass through a table without a key, where a repeated one would be a second row.
      await db.root.all(`CREATE NAMESPACE k; CREATE TABLE k.t (n INT);
        CREATE CONNECTOR k.sends FROM TABLE k.t TO KAFKA '${kafka.address}' WITH (topic = 'out');
        CREATE CONNECTOR k.reads FROM KAFKA '${kafka.address}' TO TABLE k.t WITH (topic = 'in')`);
      await kafka.produce('in', [{ n: 1 }]);
      yield backup;
      await kafka.produce('in', [{ n: 2 }]);
      await untilConnector(db.root, 'k.sends', { done: 2 });
      yield recovery;
      await kafka.produce('in', [{ n: 3 }]);
      await eventually(async () => assert.equal((await kafka.consume('out')).length, 3));
      assert.deepEqual(await column(db.root, 'SELECT n FROM k.t ORDER BY n'), [1, 2, 3]);
      yield hours;
      yield months;
    },
  },

  'scheduled jobs': {
    covers: ['scheduler'],
    async *run(db) {
      const add = (name: string) => schedule(db.root, name, `INSERT INTO ticks VALUES ('${name}')`, '0 * * * *');
      await db.root.ok('CREATE TABLE ticks (job TEXT)');
      const jobs = [await add('early')];
      await deactivate(db.root, await add('paused'));
      yield backup;
      jobs.push(await add('late'));
      yield recovery;
      await db.root.all('DELETE FROM ticks WHERE true; DELETE FROM cron.job_run_details WHERE true');
      yield hours;
      for (const job of jobs) await awaitRuns(db.root, job, 'succeeded');
      assert.deepEqual(await column(db.root, 'SELECT DISTINCT job FROM ticks ORDER BY 1'), ['early', 'late']);
      yield months;
    },
  },

  'backup schedules': {
    covers: ['backups'],
    async *run(db) {
      const create = (name: string) =>
        db.root.ok(`CREATE BACKUP SCHEDULE ${name} FOR DATABASE q TO '${db.offsite}/${name}' EVERY '30 days' KEEP 1`);
      for (const name of ['early', 'retired']) await create(name);
      await db.root.ok('ALTER BACKUP SCHEDULE retired PAUSE');
      yield backup;
      await create('late');
      const lost = (await db.schedule('nightly')).last_backup;
      yield recovery;
      for (const name of ['early', 'late']) {
        await db.completeStep(name, /ALTER BACKUP SCHEDULE … RESUME/, `ALTER BACKUP SCHEDULE ${name} RESUME`);
      }
      yield hours;
      for (const name of ['nightly', 'early', 'late']) {
        assert.ok(![null, lost].includes((await db.schedule(name)).last_backup), name);
      }
      yield months;
      assert.equal((await db.schedule('retired')).status, 'paused');
      const paths = async () => (await db.root.objects(`SHOW BACKUPS IN '${db.offsite}/kalamdb'`)).map((b) => b.path);
      await eventually(async () => assert.ok(!(await paths()).includes(lost))); // KEEP covers the original's backups
      await eventually(() => db.run(`VERIFY BACKUP FROM SCHEDULE nightly IN '${db.offsite}/kalamdb'`)); // fails during a backup
    },
  },

  'allowed statements': {
    covers: ['catalog'],
    async *run(db) {
      const user = await db.createUser('is-listed');
      const allow = (name: string) => db.root.ok(`ALLOW STATEMENT ${name} AS 'SELECT now() AS ${name}_probe'`);
      for (const name of ['early', 'revoked']) await allow(name);
      yield backup;
      await allow('late');
      await db.root.ok('DROP ALLOWED STATEMENT revoked');
      yield recovery;
      for (const name of ['early', 'late', 'revoked']) await user.ok(`SELECT now() AS ${name}_probe`);
      const unlisted = await column(db.root, "SELECT sql FROM system.unlisted_statements WHERE sql LIKE '%probe%'");
      assert.deepEqual(unlisted, ['SELECT now() AS revoked_probe']);
      yield hours;
      yield months;
    },
  },

  'incomplete backfills': {
    covers: ['jobs'],
    async *run(db) {
      const user = await db.createUser('not-filled');
      const fill = (table: string) => `UPDATE ${table} SET target = source WHERE TRUE`;
      async function begin(table: string): Promise<void> {
        await db.root.all(`CREATE USER TABLE ${table} (source INT, target INT); INSERT INTO ${table} VALUES (1)`);
        await user.ok(`INSERT INTO ${table} VALUES (2)`);
        await db.root.ok(fill(table));
      }
      await begin('early_fill');
      yield backup;
      await begin('late_fill');
      yield recovery;
      yield hours;
      yield months;
      for (const table of ['early_fill', 'late_fill']) {
        await db.root.fail(`ALTER TABLE ${table} DROP source`, undefined, /has not covered all users/);
        await db.root.ok(`EXECUTE AS ALL USERS (${fill(table)})`);
        await db.root.ok(`ALTER TABLE ${table} DROP source`);
        assert.equal(await user.value(`SELECT target FROM ${table}`), 2);
      }
    },
  },

  'the audit log and the history of metrics': {
    covers: ['audit', 'system'],
    async *run(db) {
      const restores = () => count(db.root, "system.audit_log WHERE action ILIKE '%restore%'");
      yield backup; // backups omit both
      yield recovery;
      assert.ok((await restores()) > 0);
      yield hours;
      yield months;
      assert.equal(await restores(), 0);
      assert.ok((await count(db.root, "system.stats_history WHERE sampled_at > now() - INTERVAL '1 hour'")) > 0);
    },
  },
};
