// Runs the shell commands of docs/guides/from-supabase.md, with PostgreSQL in place of a Supabase project.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { Postgres, pgBin } from '../lib/pg.js';
import { build, cleanEnv, makeTempDir, Server } from '../lib/server.js';
import { connect, dataOf, supabaseConfig } from '../lib/supabase.js';

const guide = readFileSync(new URL('../../../docs/guides/from-supabase.md', import.meta.url), 'utf8');
const blocks = (kind: string) =>
  [...guide.matchAll(new RegExp(`^\`\`\`${kind}\n([^]*?)^\`\`\``, 'gm'))].map((m) => m[1]);

test('the guide copies the accounts and rows of a project', { skip: Postgres.missing() }, async (t) => {
  const [server, postgres] = await Promise.all([Server.start({ config: supabaseConfig }), Postgres.start()]);
  t.after(() => Promise.all([server.stop(), postgres.stop()]));
  const [schema] = blocks('sql');
  const id = '00000000-0000-4000-8000-000000000001';
  const source = await postgres.connect();
  await source.ok(`CREATE ROLE authenticated;
    CREATE SCHEMA auth;
    CREATE TABLE auth.users (
      id uuid PRIMARY KEY, email text, email_confirmed_at timestamptz, raw_user_meta_data jsonb, raw_app_meta_data jsonb);
    CREATE FUNCTION auth.uid() RETURNS uuid LANGUAGE sql AS 'SELECT NULL::uuid';
    ${schema}
    INSERT INTO auth.users VALUES ('${id}', 'cy@example.org', now(), '{"full_name": "Cy O''Neil"}', '{"plan": "pro"}'),
      (gen_random_uuid(), 'unconfirmed@example.org', NULL, NULL, NULL), (gen_random_uuid(), NULL, NULL, '{}', '{}');
    INSERT INTO todos (user_id, task) SELECT id, 'old' FROM auth.users`);

  const cwd = makeTempDir();
  mkdirSync(join(cwd, 'migrations'));
  writeFileSync(join(cwd, 'migrations/20240101120000_init.sql'), schema);
  const [connections, accounts, rows] = blocks('sh');
  const input = [
    connections.replace(':8080', `:${server.port}`),
    `SUPABASE='host=${postgres.dir} user=postgres'`,
    accounts,
    'kalam migrate',
    rows,
  ].join('\n');
  const env = cleanEnv(server.dir, { PATH: `${build}:${pgBin}:${process.env.PATH}`, KALAMDB_URL: server.url });
  execFileSync('bash', ['-eo', 'pipefail', '-c', input], { cwd, env, stdio: 'pipe' });
  assert.deepEqual(await server.root().rows('SELECT count(*), count(email) FROM auth.users'), [['3', '1']]);

  const credentials = { email: 'cy@example.org', password: 'a long password' };
  await server.root().ok(`ALTER USER '${id}' PASSWORD '${credentials.password}'`);
  const client = connect(server);
  const { user } = (await client.auth.signInWithPassword(credentials)).data;
  assert.deepEqual([user?.id, user?.user_metadata.full_name, user?.app_metadata.plan], [id, "Cy O'Neil", 'pro']);
  await dataOf(client.from('todos').insert({ task: 'new' }));
  assert.deepEqual(await dataOf(client.from('todos').select('id, task').order('id')), [
    { id: 1, task: 'old' },
    { id: 4, task: 'new' },
  ]);
});
