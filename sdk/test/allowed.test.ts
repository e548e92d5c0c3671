// Tests `kalam allow`, and that the SDK's rare paths send the statements that one ordinary run records.
import assert from 'node:assert/strict';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { Auth, createClient, sql } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { freePort } from '../../tests/it/lib/ports.js';
import { createProject } from '../../tests/it/lib/project.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { blocks } from './lib/documents.js';
import { createItems } from './lib/native.js';

const GUIDE = 'docs/guides/allowed-statements.md';
const files = {
  'kalam.toml': '[server.auth]\nbcrypt_cost = 4\nallow_anonymous = true',
  'migrations/1_start.sql': `CREATE USER TABLE app.notes (id SERIAL PRIMARY KEY, body TEXT, n INT, scan FILE);
    CREATE FUNCTION app.add(word TEXT, times INT) RETURNS TEXT LANGUAGE sql AS $$
      INSERT INTO app.notes (body) VALUES (word) RETURNING repeat(body, times) $$`,
};

test('adding a query takes one run under kalam dev and one command', async (t) => {
  const allow = blocks(GUIDE, 'sh').trim();
  const p = createProject(t, files);
  const port = await freePort();
  const dev = p.start(`exec kalam dev -p ${port}`);
  await dev.prints(/1_start/);
  const client = createClient({ url: `http://127.0.0.1:${port}` });
  await client.loginAnonymously();
  await client.loginAnonymously(); // validates the session
  assert.match(await p.run(allow), /no new statements/);

  async function useApplication(n: number) {
    await client.sql`SELECT body FROM app.notes WHERE id = ${n}`;
    await client.call('app.add', { word: 'a', times: n });
    await client.transaction([sql`DELETE FROM app.notes WHERE n = ${n}`, sql`SELECT count(*) FROM app.notes`]);
    await client.sql("SELECT 1 FROM app.notes WHERE body = '\x1b[2J\u202e\r\n$$;\\ '' :''HOME'''");
  }
  await useApplication(1);
  await client.transaction((tx) => tx.sql`SELECT 2`);
  const preview = await p.run(`${allow} --dry-run`);
  const output = await p.run(allow);
  const migration = p.read('migrations/0002_allow.sql');
  assert.ok(preview.endsWith(migration));
  const names = migration.match(/\w+(?=_[\da-f]{12})/g)!;
  assert.deepEqual(names.sort(), ['add_select', 'notes_delete', 'notes_select', 'notes_select']);
  assert.equal(output.match(/^warning .*matches only the value/gm)!.length, 1);
  assert.match(output, /^skipped +request_\w+: BEGIN/m);
  assert.match(output + migration, /^[ -~\n]*$/);
  assert.match(await p.run(allow), /no new statements/);

  await p.run('kalam allow dismiss all'); // the interactive transaction

  await dev.stop();
  p.write('kalam.toml', `${files['kalam.toml']}\n${/\[server\.[^]*/.exec(blocks(GUIDE, 'toml'))}`);
  await p.start(`exec kalam dev -p ${port}`).prints(/0002_allow/);
  await useApplication(2);
  await assert.rejects(client.sql`SELECT * FROM app.notes`, { sqlstate: '42501' });
  assert.match(await p.run(allow, 1), /does not record statements/);

  p.write('migrations/3_drop.sql', `DROP ALLOWED STATEMENT ${/add_select\w+/.exec(migration)}`);
  assert.match(await p.run('kalam migrate --check', 1), /^breaking .*add_select/m);
});

const QUERIES = `${files['kalam.toml']}
[types]
ts = "src/kalam.ts"
[queries]
browser = ["src/**/*.ts"]
backend = ["./src/*.server.ts"]
`;

async function startDev(p: ReturnType<typeof createProject>) {
  const port = await freePort();
  const dev = p.start(`exec kalam dev -p ${port}`);
  await dev.prints(/^types/m);
  const client = createClient({ url: `http://127.0.0.1:${port}` });
  await client.loginAnonymously();
  return { dev, client };
}

test('the record survives a restart, and an experiment can be dismissed', async (t) => {
  const OLD = 'SELECT n FROM app.notes';
  const p = createProject(t, { ...files, 'kalam.toml': QUERIES, 'src/a.ts': `const NOTES = '${OLD}';` });
  const first = await startDev(p);
  const experiment = 'SELECT count(*) FROM app.notes';
  for (const text of [OLD, experiment, experiment]) {
    await first.client.sql(text);
  }
  const [, name] = await first.dev.prints(/^unlisted (\w+): SELECT count/m);
  p.write('src/a.ts', 'const NOTES = "SELECT nonsense FROM app.notes";');
  await first.dev.prints(/src\/a.ts:1: .*column "nonsense" does not exist/);
  await first.client.sql(experiment);
  await first.client.insert('app.notes', { body: 'just before the end' });
  assert.equal(await first.dev.stop(), 130);
  assert.equal(first.dev.output.match(/^unlisted .*SELECT (count|n )/gm)!.length, 2);

  // An invalid query does not prevent a start. The earlier text of an edited query is not in the record.
  const { dev, client } = await startDev(p);
  await dev.prints(/does not exist[^]*does not exist/);
  p.write('src/a.ts', 'const NOTES = "SELECT id FROM app.notes";');
  await eventually(() => assert.match(p.read('src/kalam.ts'), /'SELECT id FROM app.notes'/));
  const unlisted = async () => (await p.run('kalam migrate --check', 1)).match(/(?<=^unlisted \S+ )\w+ \w+/gm)!.sort();
  assert.deepEqual(await unlisted(), ['INSERT INTO', 'SELECT count', 'SELECT id']);

  await client.sql(experiment);
  await p.run(`kalam allow dismiss ${name}`);
  assert.doesNotMatch(await p.run('kalam allow --dry-run'), /count/);
  await client.sql(experiment);
  assert.match(await p.run('kalam allow --dry-run'), /count/);
  assert.match(await p.run('kalam allow dismiss notes', 1), /no recorded statement is named "notes"/);

  await dev.stop('SIGKILL');
  await eventually(() => p.run(`kalam allow dismiss ${name}`));
  assert.match(await p.run('kalam allow'), /^allow +notes \(src\/a.ts:1\)\nallow +notes_insert_\w+\nmigrations/);
  await p.run('kalam migrate --check');
});

test('an entry without REPEAT does not hide a longer list', async (t) => {
  const entry = 'ALLOW STATEMENT one AS $$SELECT n FROM app.notes WHERE id IN ($1)$$';
  const p = createProject(t, { ...files, 'kalam.toml': QUERIES, 'src/a.ts': '', 'migrations/2_allow.sql': entry });
  const { client } = await startDev(p);
  await client.sql('SELECT n FROM app.notes WHERE id IN ($1, $2)', [1, 2]);
  assert.match(await p.run('kalam allow && cat migrations/0003*'), /WITH \(REPEAT\)/);
  assert.match(await p.run('kalam allow'), /no new statements/);
});

test('a query is never missed silently, and that of a backend is never listed', async (t) => {
  const NOTES = 'SELECT id FROM app.notes ORDER BY id LIMIT 5';
  const backend = { 'src/b.server.ts': "const SECRET = 'SELECT body FROM app.notes';" };
  const p = createProject(t, { ...files, ...backend, 'kalam.toml': QUERIES, 'src/a.ts': `const NOTES = '${NOTES}';` });
  const { client } = await startDev(p);
  await eventually(() => assert.match(p.read('src/kalam.ts'), /'SELECT body FROM app.notes'/));
  const listed = async () => (await p.run('kalam allow --dry-run')).match(/(?<=\$\$)SELECT[^$]*/g);
  assert.deepEqual(await listed(), [NOTES, NOTES.slice(0, -1)]); // A wrapper may watch the constant.

  // The query is recorded once the source no longer shows it.
  await client.sql(NOTES);
  await listed();
  p.write('src/a.ts', `const QUERIES = { notes: '${NOTES}' };`);
  await client.sql(NOTES);
  assert.deepEqual(await listed(), [NOTES]);

  await p.run("kalam -c 'ALLOW STATEMENT by_hand AS $$SELECT 1$$'");
  assert.match(await p.run('kalam migrate --check', 1), /^warning .*default.by_hand, which is in no migration/m);
  for (const pattern of ['src/*.{ts,tsx}', 'src', 'src/*.js']) {
    p.write('kalam.toml', QUERIES.replace('src/**/*.ts', pattern));
    assert.match(await p.run('kalam allow --dry-run', 1), /has braces, or is a directory|no file matches/);
  }
});

test('a query that never ran fails the release, works after kalam allow, and has types', async (t) => {
  const repository = join(import.meta.dirname, '../..');
  const p = createProject(t);
  await p.run('kalam init --template assistant-typescript && sed -i s/example.com/example.org/ deploy/*');
  const NEWEST = 'SELECT id, body FROM app.memories WHERE length(body) > $1 ORDER BY id DESC LIMIT 5';
  const page = `import { sql } from '@kalamdb/client';
    import { client } from './client';
    export const NEWEST_MEMORIES = '${NEWEST}';
    export const body: string = client.watch(NEWEST_MEMORIES, [1]).getSnapshot().rows[0].body;
    client.transaction([sql\`DELETE FROM app.memories WHERE id > \${1}\`, sql\`SELECT 1\`]);
    client.sql(\`SELECT 2 FROM \${body}\`);`;
  p.write('web/src/new.ts', page);
  p.write('web/src/new.test.ts', "export const SECRET = 'SELECT 3';");
  p.write('backend/new.ts', "export const SECRET = 'SELECT 4';");
  const release = await p.run('sh deploy/release.sh', 1);
  assert.deepEqual(release.match(/^(unlisted|warning) +\S+/gm), [
    'warning  web/src/new.ts:6:',
    'unlisted web/src/new.ts:3:',
    'unlisted web/src/new.ts:5:',
  ]);
  await p.run('kalam allow && kalam migrate --check');
  assert.deepEqual(p.read('migrations/0003_allow.sql').match(/(?<=default\.)\w+/g), [
    'newest_memories',
    'memories_delete',
  ]);

  const config = { 'security.user_statements': 'listed', 'auth.allow_anonymous': true };
  const server = await Server.start({ config });
  t.after(() => server.stop());
  await server.createUser('backend', 'service');
  const kalam = `KALAMDB_URL=${server.url} KALAMDB_TOKEN=${server.rootToken()} kalam`;
  await p.run(`${kalam} migrate`);
  const client = createClient({ url: server.url });
  t.after(() => client.disconnect());
  await client.loginAnonymously();
  await client.watch(NEWEST, [1]).ready();
  await client.transaction([sql`DELETE FROM app.memories WHERE id > ${1}`, sql`SELECT 1`]);
  await assert.rejects(client.sql`DELETE FROM app.memories WHERE id > ${1}`, { sqlstate: '42501' });

  symlinkSync(join(repository, 'node_modules'), join(p.dir, 'node_modules'));
  p.write('vite.d.ts', 'interface ImportMeta { env: Record<string, string> }');
  const compilerOptions = { module: 'preserve', moduleResolution: 'bundler', incremental: false };
  const include = ['web/src/new.ts', 'web/src/wrong.ts', 'web/src/kalam.ts', 'vite.d.ts'];
  p.write('tsconfig.json', JSON.stringify({ extends: join(repository, 'tsconfig.json'), compilerOptions, include }));
  const types = `${kalam} types -o web/src/kalam.ts --queries 'web/src/*.ts'`;
  const errors = async () => [...new Set((await p.run('! node_modules/.bin/tsc')).match(/^\S+\(\d+/gm))];
  p.write('web/src/wrong.ts', `import { client } from './client';\nclient.sql('${NEWEST}', ['one']);`);
  await p.run(`${types} && rm -f web/src/new.test.ts`);
  assert.deepEqual(await errors(), ['web/src/wrong.ts(2']);

  p.write('migrations/4_rename.sql', '-- kalam: allow-breaking\nALTER TABLE app.memories RENAME COLUMN id TO n');
  assert.match(await p.run('kalam migrate --check', 1), /web\/src\/new.ts:3: .*column "id" does not exist/);
  await p.run(`${kalam} migrate && ! ${types}`);
  assert.deepEqual(await errors(), ['web/src/new.ts(4', 'web/src/wrong.ts(2']);
});

async function openDevice(t: TestContext, url: string, token: string, disk = new Map<string, string>()) {
  const queue = createQueue();
  const storage = await openAsyncStorage(createItems(disk));
  const client = createClient({ url, auth: Auth.jwt(token), storage, queue });
  t.after(() => client.disconnect());
  return { client, queue, disk };
}

test('other values, key orders, pages and a reloaded queue match the recorded statements', async (t) => {
  const server = await Server.start({ config: { 'security.user_statements': 'log' } });
  t.after(() => server.stop());
  const p = createProject(t, files, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  await p.run('kalam migrate');
  const token = (await server.createUser('ann')).token!;
  const first = await openDevice(t, server.url, token);
  const recorded = first.client.watch('app.notes', { where: { body: 'a', n: 1 }, orderBy: 'id', limit: 5 });
  await recorded.ready();
  await recorded.update(await recorded.insert({ body: 'a', n: 1 }), { body: 'b', n: 1 });
  await first.client.insert('app.notes', { body: 'a', n: 1, scan: new File(['a'], 'a.txt') });
  await first.client.call('app.add', { word: 'a', times: 1 });
  await p.run('kalam allow && kalam migrate');

  await server.kill();
  const writes = [
    recorded.insert({ n: 1, body: 'a' }),
    first.client.insert('app.notes', { scan: new File(['bc'], 'b.txt'), n: 2, body: 'c' }),
    first.client.call('app.add', { times: 2, word: 'offline' }),
  ];
  const pending = await eventually(() => recorded.getSnapshot().rows.find((row) => row.$pending) ?? assert.fail());
  void Promise.allSettled([...writes, recorded.update(pending, { n: 2, body: 'c' })]);
  await eventually(() => assert.equal(first.queue.pending, 4));
  const disk = new Map(first.disk);
  await first.client.logout().catch(() => undefined); // discards this copy of the queue
  server.configure({ 'security.user_statements': 'listed' });
  await server.start();

  const { client, queue } = await openDevice(t, server.url, token, disk);
  await client.call('app.add', { times: 1, word: 'last' });
  const notes = client.watch<{ n: number; body: string; scan: { name: string } | null }>('app.notes', {
    limit: 1,
    orderBy: 'id',
    where: { n: 2, body: 'c' },
  });
  await notes.loadMore();
  assert.deepEqual(
    notes.getSnapshot().rows.map(({ scan }) => scan?.name),
    [undefined, 'b.txt'],
  );
  assert.equal(queue.refused.length, 0);
  assert.deepEqual(await server.root().rows('SELECT sql FROM system.unlisted_statements'), []);

  // A large result needs no further entry. A write that cannot run has no effect, and remains on the device.
  const count = (body: string) =>
    server.root().value(`EXECUTE AS USER 'ann' (SELECT count(*)::int FROM app.notes WHERE body = '${body}')`);
  assert.equal(await client.call('app.add', { word: 'large', times: 20_000 }), 'large'.repeat(20_000));
  await assert.rejects(client.insert('app.notes', { body: 'new' }), { sqlstate: '42501' });
  assert.deepEqual([await count('offline'), await count('large'), queue.refused.length], [1, 1, 1]);
  await server.root().ok(`ALLOW STATEMENT added AS '${queue.refused[0].request.sql}'`);
  await queue.retry(queue.refused[0]);
  await eventually(async () => assert.equal(await count('new'), 1));
});

test('system.problems warns while several accounts are rejected for one statement', async (t) => {
  const server = await Server.start({ config: { 'security.user_statements': 'listed' } });
  t.after(() => server.stop());
  const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
  const problems = () =>
    server.root().rows("SELECT severity FROM system.problems WHERE problem = 'statement_rejected'");
  await assert.rejects(ann.rows('SELECT 1'));
  await assert.rejects(ann.rows('SELECT 1'));
  await assert.rejects(bob.rows('SELECT 2'));
  assert.deepEqual(await problems(), []);
  await assert.rejects(bob.rows('SELECT 1'));
  assert.deepEqual(await problems(), [['warning']]);
  await server.root().ok("ALLOW STATEMENT one AS 'SELECT 1'");
  assert.deepEqual(await problems(), []);
});
