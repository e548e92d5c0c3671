// Sends random requests to /storage/v1 as a visitor and as two users, and compares each result with equivalent SQL that
// PostgreSQL runs under the same policies.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { type PgClient, Postgres } from '../lib/pg.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { connect, dataOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';

const random = seeded('storage');
const config = { ...supabaseConfig, 'supabase.public_access': true };
const FOLDERS = ['one', 'two', 'open', 'drop'];

// No caller can read the folder "drop", and files named "b" cannot be replaced.
const SCHEMA = `
  CREATE TABLE members (login text, room text, PRIMARY KEY (login, room));
  ALTER TABLE members ENABLE ROW LEVEL SECURITY;
  CREATE POLICY own ON members USING (login = current_user_id());
  CREATE POLICY rooms ON storage.objects TO authenticated
    USING (EXISTS (SELECT 1 FROM members WHERE room = (storage.foldername(name))[1] AND login = current_user_id()));
  CREATE POLICY reads ON storage.objects FOR SELECT USING (name LIKE 'open/%');
  CREATE POLICY adds ON storage.objects FOR INSERT WITH CHECK ((storage.foldername(name))[1] IN ('open', 'drop'));
  CREATE POLICY edits ON storage.objects FOR UPDATE USING (owner_id = current_user_id());
  CREATE POLICY removes ON storage.objects FOR DELETE TO anon USING (owner_id IS NULL);
  CREATE POLICY frozen ON storage.objects AS RESTRICTIVE FOR UPDATE USING (name NOT LIKE '%/b')`;

let postgres: Postgres;
let pg: PgClient;
before(async () => {
  postgres = await Postgres.start(['jit=off']);
  pg = await postgres.connect();
  await pg.ok(`CREATE ROLE anon; CREATE ROLE authenticated; CREATE SCHEMA storage;
    CREATE FUNCTION current_user_id() RETURNS text LANGUAGE sql AS $$SELECT nullif(current_setting('app.uid'), '')$$;
    CREATE FUNCTION storage.foldername(text) RETURNS text[] RETURN trim_array(string_to_array($1, '/'), 1);
    CREATE TABLE storage.objects (name text COLLATE "C" PRIMARY KEY, content text,
      owner_id text DEFAULT current_user_id());
    ALTER TABLE storage.objects ENABLE ROW LEVEL SECURITY; ${SCHEMA};
    GRANT USAGE ON SCHEMA storage TO PUBLIC; GRANT ALL ON storage.objects, members TO PUBLIC`);
});
after(async () => {
  pg.close();
  await postgres.stop();
});

type Bucket = ReturnType<ReturnType<typeof connect>['storage']['from']>;
interface Caller {
  user: string;
  bucket: Bucket;
  links: Map<string, string>; // signed URLs by name
}

/** Returns the values that `read` finds in a response, none for a missing object, or the SQLSTATE of its error. */
async function outcome<T>(
  request: PromiseLike<{ data: T | null; error: { statusCode?: string; message: string } | null }>,
  read: (data: T) => unknown = () => [],
) {
  const { data, error } = await request;
  assert.doesNotMatch(JSON.stringify([data, error]), /canary/);
  return error ? ({ 403: '42501', 404: [], 409: '23505' }[error.statusCode!] ?? error.message) : read(data!);
}

/** Starts a random request. Returns the equivalent SQL and the outcome. */
function request({ bucket, links }: Caller): [string, Promise<unknown>] {
  const pickName = () => `${random.pick(FOLDERS)}/${random.pick(['a', 'b', 'Ab', 'a/a', 'c/b'])}`;
  const [name, other] = [pickName(), pickName()];
  const content = `${random.int(1000)} `.repeat(random.chance(0.15) ? 40_000 : 1);
  const body = random.chance(0.5) ? content : new Blob([content]);
  const upsert = random.chance(0.5);
  const insert = `INSERT INTO storage.objects VALUES ('${name}', '${content}')
    ${upsert ? `ON CONFLICT (name) DO UPDATE SET content = excluded.content, owner_id = current_user_id()` : ''}`;
  const both = `FROM storage.objects WHERE name IN ('${name}', '${other}')`;
  const select = (wanted: string) => `SELECT content FROM storage.objects WHERE name = '${wanted}'`;

  switch (random.int(links.size > 0 ? 8 : 7)) {
    case 0:
    case 1:
      return [insert, outcome(bucket.upload(name, body, { upsert }))];
    case 2: {
      const signed = bucket.createSignedUploadUrl(name, { upsert });
      const send = async ({ token }: { token: string }) =>
        (await bucket.uploadToSignedUrl(name, token, body)).error ?? [];
      return [insert, outcome(signed, send)];
    }
    case 3:
      return [select(name), outcome<Blob>(bucket.download(name), async (file) => [await file.text()])];
    case 4:
      return [
        `WITH removed AS (DELETE ${both} RETURNING name) SELECT name FROM removed ORDER BY 1`,
        outcome(bucket.remove([name, other]), (list) => list.map((o) => o.name).sort()),
      ];
    case 5: {
      const folder = random.pick(['', 'OPEN/a/', ...FOLDERS.map((f) => `${f}/`)]);
      const [search, order] = [random.pick(['', '', 'a', 'o']), random.pick(['asc', 'desc'])];
      const [limit, offset] = [random.range(1, 6), random.int(2)];
      const page = bucket.list(folder.slice(0, -1), { search, limit, offset, sortBy: { order } });
      return [
        `SELECT e FROM (SELECT DISTINCT substring(substr(name, ${folder.length + 1}) FROM '[^/]*/?') e
          FROM storage.objects WHERE name ILIKE '${folder}${search}%') q
          ORDER BY e NOT LIKE '%/', e ${order} LIMIT ${limit} OFFSET ${offset}`,
        outcome(page, (list) => list.map((o) => o.name + (o.id ? '' : '/'))),
      ];
    }
    case 6:
      return [
        `SELECT name ${both} ORDER BY 1`,
        outcome(bucket.createSignedUrls([...new Set([name, other])].sort(), 3600), (list) => {
          const signed = list.filter((entry) => entry.signedUrl);
          signed.forEach((entry) => links.set(entry.path!, entry.signedUrl!));
          return signed.map((entry) => entry.path);
        }),
      ];
    default: {
      const [linked, url] = random.pick([...links]);
      const text = fetch(url).then((response) => response.text());
      return [select(linked), text.then((got) => (got.includes('"statusCode":"404"') ? [] : [got]))];
    }
  }
}

async function compare(server: Server, rounds: number, afterSetup = async () => {}): Promise<void> {
  const backend = connect(server, secretKey).storage;
  await eventually(() => dataOf(backend.createBucket('files'))); // A new leader creates the tables.
  await dataOf(backend.from('files').upload('drop/canary', 'canary'));
  await pg.ok('TRUNCATE members, storage.objects');
  await server.root().all(SCHEMA);
  const logins = [{ user: '', token: publishableKey }, await server.createUser('ada'), await server.createUser('ben')];
  const callers = logins.map(
    ({ user, token }): Caller => ({
      user,
      bucket: connect(server, publishableKey, token).storage.from('files'),
      links: new Map(),
    }),
  );
  await afterSetup();

  for (let i = 0; i < rounds; i++) {
    if (i % 25 === 0) {
      const [room, login] = [random.pick(['one', 'two']), random.pick(['ada', 'ben'])];
      const change = `INSERT INTO members VALUES ('ada', 'one'), ('ada', 'two'), ('ben', 'one'), ('ben', 'two')
        ON CONFLICT DO NOTHING; DELETE FROM members WHERE room = '${room}' AND login = '${login}'`;
      await Promise.all([pg.ok(change), server.root().all(change)]);
    }
    const caller = random.pick(callers);
    const [sql, pending] = request(caller);
    const result = await pending;
    const { error, rows } = await pg.query(
      `SET LOCAL ROLE ${caller.user ? 'authenticated' : 'anon'}; SET LOCAL app.uid = '${caller.user}'; ${sql}`,
    );
    const context = `${caller.user}: ${sql.slice(0, 300)}`;
    assert.deepEqual({ context, result }, { context, result: error?.code ?? rows.flat() });
  }
}

test('random requests have the results of PostgreSQL', async () => {
  const server = await Server.start({ config });
  await compare(server, scaled(400));
  await server.stop();
});

test('a follower serves them', { list: 'test-long' }, async () => {
  const nodes = await startCluster({ config });
  const leader = await findLeader(nodes);
  await compare(nodes.find((node) => node !== leader)!, 300);
  await Promise.all(nodes.map((node) => node.stop()));
});

test('a second group serves them', { list: 'test-long' }, async () => {
  const cluster = await startGroups([1, 1], config);
  const [[first], [second]] = cluster.groups;
  await compare(second, 300, async () => {
    const shard = await shardOf(first.root(), 'ada');
    await eventually(() => first.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`));
  });
  await stopGroups(cluster);
});
