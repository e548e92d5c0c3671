// Tests copies of FILE values between tables and partitions.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, checkData, flush } from '../lib/cold.js';
import { masterKey } from '../lib/encryption.js';
import { download, filesBelow, type Reference, sha256, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { type Config, isSanitized, makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';

const MISSING = /file that is not stored/;
const TABLES = ['u1', 'u2', 's1', 's2', 'trash'];
const ENCRYPTED = { 'encryption.master_key': masterKey('a') };
const isShared = (table: string) => table.startsWith('s');

/** Returns the definition of a table. In a SHARED table, a row is visible to its reader only. */
function define(table: string): string {
  const create = `CREATE ${isShared(table) ? 'SHARED' : 'USER'} TABLE ${table} (id INT PRIMARY KEY, reader TEXT, f FILE)
    WITH (DELETED_RETENTION_HOURS = 1)`;
  const security = `; ALTER TABLE ${table} ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON ${table} USING (reader = current_user) WITH CHECK (true)`;
  const trigger = `; CREATE TRIGGER keep AFTER DELETE ON ${table} FOR EACH ROW EXECUTE FUNCTION keep()`;
  return create + (isShared(table) ? security : '') + (table.endsWith('2') ? trigger : '');
}

async function start(t: TestContext, config: Config = {}, env = {}) {
  const server = await Server.start({ config, env });
  t.after(() => server.kill());
  const root = server.root();
  await root.ok(`CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO trash VALUES (OLD.id, OLD.reader, OLD.f) ON CONFLICT DO NOTHING; RETURN NULL; END $$`);
  await root.all(TABLES.map(define).join(';'));
  const stored = () => filesBelow(join(server.dataDir, 'storage')).filter((path) => /\/(f\d{4}|files)\//.test(path));
  return {
    server,
    root,
    ann: await server.createUser('ann'),
    bob: await server.createUser('bob'),
    untilStored: (n: number) => eventually(() => assert.equal(stored().length, n, stored().join('\n'))),
  };
}

async function read(client: Client, table: string, value: unknown): Promise<string | number> {
  const { sub, id } = JSON.parse(value as string) as Reference;
  const reply = await download(client, client.url, `public.${table}`, { sub, at: id });
  const text = await reply.text();
  return reply.ok ? text : reply.status;
}

async function add(client: Client, table: string, id: number, content: string): Promise<string> {
  await uploadOk(client, `INSERT INTO ${table} VALUES (${id}, current_user, FILE('f'))`, { f: content });
  return (await client.value(`SELECT f FROM ${table} WHERE id = ${id}`)) as string;
}

async function run(root: Client, sql: string): Promise<void> {
  const job = await awaitJob(root, /\b[A-Z]{2}-\w+/.exec(await root.message(sql))![0]);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

test('a migration moves files, and a copy that is impossible fails', async (t) => {
  const { root, ann, bob, untilStored } = await start(t);
  const content = 'large '.repeat(1_000_000);
  const file = await add(root, 's1', 1, content);
  await root.all('BEGIN; CREATE SHARED TABLE moved AS SELECT id, f FROM s1; DROP TABLE s1; COMMIT');
  await root.all('BEGIN; CREATE SHARED TABLE brief AS SELECT f FROM moved; DROP TABLE brief; COMMIT');
  await untilStored(1);
  assert.equal(await read(root, 'moved', file), content);
  await root.fail(`ALTER TABLE u1 ADD COLUMN g FILE DEFAULT '${file}'`, undefined, /with a default/);

  const own = await add(ann, 'u1', 1, '');
  await root.ok('EXECUTE AS ALL USERS (INSERT INTO u2 SELECT id, reader, f FROM u1)');
  assert.equal(await read(ann, 'u2', own), '');
  const give = "EXECUTE AS USER 'bob' (INSERT INTO u1 VALUES (1, '', $1))";
  await root.fail(give, undefined, MISSING, [own]);
  await root.ok(give, [own.replace('}', ',"detached":true}')]);
  assert.equal(await read(bob, 'u1', own), 404);

  await root.all(`CREATE FUNCTION take(TEXT) RETURNS void LANGUAGE sql SECURITY DEFINER
      AS $$ INSERT INTO u2 VALUES (2, '', $1::FILE) $$;
    GRANT EXECUTE ON FUNCTION take TO authenticated;
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
      AS $$ BEGIN INSERT INTO moved VALUES (NEW.id, NEW.f); RETURN NEW; END $$;
    CREATE TRIGGER audit BEFORE INSERT ON s2 FOR EACH ROW EXECUTE FUNCTION audit()`);
  await bob.fail('SELECT take($1)', undefined, MISSING, [file]);
  assert.equal(await read(root, 'moved', await add(bob, 's2', 2, 'audited')), 'audited');
});

test('an uncommitted copy survives a sweep, but no rollback or crash', { list: 'test-long' }, async (t) => {
  const { server, ann, untilStored } = await start(t);
  const file = await add(ann, 'u1', 1, 'text');
  const copy = (table: string) => `INSERT INTO ${table} SELECT id, reader, f FROM u1`;
  const wire = await Wire.connect(server, { user: 'ann', password: PASSWORD });
  t.after(() => wire.close());
  await wire.rows(`BEGIN; SAVEPOINT a; ${copy('u2')}; ${copy('s1')}; ROLLBACK TO a; ${copy('u2')}`);
  await ann.all(`BEGIN; ${copy('s2')}; ROLLBACK`);
  await untilStored(3);
  await wire.rows('COMMIT');
  await untilStored(2);
  await wire.rows(`BEGIN; ${copy('s1')}`);
  await untilStored(3);
  await server.kill();
  assert.match(checkData(server.dataDir), /no problems found/);
  await server.start();
  await untilStored(2);
  assert.equal(await read(ann, 'u2', file), 'text');
});

test('copies count toward quotas, once for each partition', async (t) => {
  const { server, root, ann, untilStored } = await start(t, { 'files.user_bytes': 250_000 });
  const file = await add(ann, 'u1', 1, 'x'.repeat(100_000));
  await root.ok("ALTER TABLE trash SET (USER_BYTES = '50 kB')");
  await ann.fail("INSERT INTO trash VALUES (1, 'ann', $1)", 'QUOTA_EXCEEDED', undefined, [file]);
  await Promise.all([1, 2, 3, 4].map((id) => ann.ok(`INSERT INTO s1 VALUES (${id}, 'ann', $1)`, [file])));
  await ann.fail("INSERT INTO u2 VALUES (1, 'ann', $1)", undefined, /files.user_bytes/, [file]);
  await untilStored(2);
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found/);
});

test('an encrypted copy survives the erasure of its first owner, and a restore', { list: 'test-long' }, async (t) => {
  const dir = makeTempDir();
  const { root, ann, bob, untilStored } = await start(t, ENCRYPTED);
  await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/keys'`);
  await root.ok("ALTER TABLE s1 SET (OWNER_COLUMN = 'reader')");
  const file = await add(ann, 'u1', 1, 'text');
  await ann.all("INSERT INTO s1 SELECT 1, 'ann', f FROM u1; INSERT INTO s2 SELECT 1, 'bob', f FROM u1");
  await bob.ok('INSERT INTO u1 SELECT id, reader, f FROM s2');
  await run(root, "DROP USER 'ann' IMMEDIATELY");
  await untilStored(2);
  assert.equal(await read(bob, 's2', file), 'text');

  await run(root, `BACKUP DATABASE TO '${dir}/backup'`);
  await root.all('DROP TABLE s2; DROP TABLE u1');
  await untilStored(0);
  await run(root, `RESTORE TABLE u1 FROM '${dir}/backup'`);
  assert.equal(await read(bob, 'u1', file), 'text');
});

const skip = isSanitized && 'moving the clock needs LD_PRELOAD';
for (const [name, config] of Object.entries({ plaintext: {}, encrypted: ENCRYPTED })) {
  test(`random copies, moves and deletions of ${name} files`, { list: 'test-long', skip }, async (t) => {
    const random = seeded(`copies of ${name} files`);
    const clock = adjustableClock();
    const { server, root, untilStored } = await start(t, config, clock.env);
    const keys = config === ENCRYPTED ? { KALAMDB_MASTER_KEY: masterKey('a') } : undefined;
    const names = ['ann', 'bob'];
    const clients: Record<string, Client> = {};
    /** The files that each user has ever been able to read. */
    const known: Record<string, Set<string>> = { ann: new Set(), bob: new Set() };
    const filesIn = async (user: string, table: string) =>
      new Set((await clients[user].rows(`SELECT f FROM ${table} WHERE f IS NOT NULL`)).flat() as string[]);
    let last = 0;

    async function step(): Promise<void> {
      const [user, reader, from, to] = [names, names, TABLES, TABLES].map((list) => random.pick(list));
      const client = clients[user];
      const rows = await client.rows(`SELECT id, f FROM ${from} WHERE f IS NOT NULL ORDER BY id`);
      if (rows.length === 0 || random.chance(0.1)) {
        known[user].add(await add(client, from, ++last, `content ${last}`));
        return;
      }
      const [id, file] = random.pick(rows) as [number, string];
      const value = random.pick(['f', 'f::text::FILE', 'f::jsonb::FILE']);
      const insert = `INSERT INTO ${to} SELECT ${++last}, '${reader}'`;
      const source = `FROM ${from} WHERE id = ${id}`;
      const copy = async (sql: string) => {
        await client.all(sql);
        const recipient = isShared(to) ? reader : user;
        known[recipient].add(file);
        assert.equal(await clients[recipient].value(`SELECT f FROM ${to} WHERE id = ${last}`), file);
      };
      const definitions = [
        `TRUNCATE ${to}`,
        `ALTER TABLE ${to} DISMISS BACKFILL; DROP TABLE ${to}; ${define(to)}`,
        `ALTER TABLE ${to} DISMISS BACKFILL; ALTER TABLE ${to} DROP COLUMN f; ALTER TABLE ${to} ADD COLUMN f FILE`,
        `CREATE SHARED TABLE old AS SELECT id, reader, f FROM s1; DROP TABLE s1; ${define('s1')};
          INSERT INTO s1 SELECT id, reader, f FROM old; DROP TABLE old`,
      ];
      await random.pick<() => Promise<unknown>>([
        () => copy(`${insert}, ${value} ${source}`),
        () => copy(`INSERT INTO ${to} VALUES (${last}, '${reader}', '${file}')`),
        () => copy(`BEGIN; ${insert}, ${value} ${source}; DELETE ${source}; COMMIT`),
        () =>
          from === to
            ? flush(root, `public.${to}`)
            : copy(`WITH d AS (DELETE ${source} RETURNING f) ${insert}, f FROM d`),
        () => client.ok(`UPDATE ${to} SET f = (SELECT ${value} ${source}) WHERE id % 3 = 0`),
        () => client.all(`BEGIN; ${insert}, ${value} ${source}; ROLLBACK`),
        () => client.ok(`DELETE ${source}`),
        () => flush(root, `public.${from}`),
        () => root.all(random.pick(definitions)),
        async () => {
          for (const secret of [...known[reader]].filter((other) => !known[user].has(other))) {
            await client.fail(`${insert}, $1::FILE`, undefined, MISSING, [secret]);
          }
        },
      ])();
    }

    /** Asserts that users can download exactly the files of their rows. Returns the number of necessary copies. */
    async function compare(): Promise<number> {
      const copies = new Set<string>();
      for (const user of names) {
        for (const table of TABLES) {
          const visible = await filesIn(user, table);
          for (const file of new Set([...known.ann, ...known.bob])) {
            const content = await read(clients[user], table, file);
            if (visible.has(file)) {
              assert.equal(sha256(String(content)), JSON.parse(file).sha256, `${user} ${table} ${content}`);
              copies.add(`${table} ${isShared(table) ? '' : user} ${file}`);
            } else {
              assert.equal(content, 404, `${user} ${table} ${file}`);
            }
          }
        }
      }
      return copies.size;
    }

    for (let round = 1; round <= scaled(2); round++) {
      for (const user of names) clients[user] = await server.login(user);
      for (let i = 0; i < 120; i++) await step();
      const needed = await eventually(compare); // a background task releases the files of dropped columns
      await (random.chance(0.5) ? server.kill() : server.stop());
      assert.match(checkData(server.dataDir, keys), /no problems found/);
      clock.set(2 * round);
      await server.start();
      await untilStored(needed);
      for (const user of names) clients[user] = await server.login(user);
      assert.equal(await compare(), needed);
    }
  });
}
