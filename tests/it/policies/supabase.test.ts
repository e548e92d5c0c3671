// Runs the policies from Supabase's guides unchanged, for users whose tokens have the claims that Supabase issues. The
// tables are defined here, because the tables in the guides refer to auth.users.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { FakeProvider, tokenClient } from '../lib/providers.js';
import { Server } from '../lib/server.js';

const [ANN, BOB, GUEST] = [1, 2, 3].map((n) => `0191d1f0-0000-7000-8000-00000000000${n}`);
let server: Server, ann: Client, bob: Client, guest: Client;

before(async () => {
  const provider = await FakeProvider.start('/auth/v1');
  server = await Server.start({ config: provider.settings('supabase') });
  const person = (sub: string, claims: object) =>
    tokenClient(server, provider.token(sub, { role: 'authenticated', is_anonymous: false, aal: 'aal1', ...claims }));
  ann = person(ANN, {
    email: 'ann@acme.example',
    aal: 'aal2',
    amr: [{ method: 'sso/saml', provider: 'acme' }],
    app_metadata: { teams: [1, 3], tenants: [BOB], provider: 'sso:acme' },
  });
  bob = person(BOB, { email: 'bob@other.example', app_metadata: { teams: [] } });
  guest = person(GUEST, { is_anonymous: true });
  await server.root().ok('CREATE NAMESPACE public');
  await define(`create table team_user (team_id int, user_id uuid, primary key (user_id, team_id));
    insert into team_user values (1, '${ANN}'), (2, '${BOB}'), (3, '${ANN}');
    create table roles_table (user_id uuid, role text);
    insert into roles_table values ('${ANN}', 'good_role'), ('${BOB}', 'other_role')`);
});
after(() => server.stop());

const define = (script: string) => server.root().all(script, undefined, 'public');
const run = (client: Client, sql: string) => client.sql(sql, undefined, 'public');
const countChanged = async (client: Client, sql: string) => (await client.ok(sql, undefined, 'public')).row_count;
const assertDenied = async (client: Client, sql: string) =>
  assert.equal((await run(client, sql)).error?.sqlstate, '42501', sql);

const table = (name: string) => `drop table if exists ${name};
  create table public.${name} (id int primary key, user_id uuid default auth.uid(), team_id int, email text,
    provider text, inserted_at timestamptz default now());
  insert into ${name} values (1, '${ANN}', 1, 'ann@acme.example', 'acme', now()),
    (2, '${BOB}', 2, 'bob@other.example', 'other', now()), (3, '${BOB}', 3, null, null, now() - interval '2 days');
  alter table "${name}" enable row level security;`;

// Asserts which ids ann, bob and the guest can read, in that order, with a plain query and with a grouped query.
async function assertVisible(name: string, ...ids: string[]): Promise<void> {
  for (const rest of ['order by id', 'group by id order by id']) {
    const seen = [ann, bob, guest].map((client) => client.rows(`select id from ${name} ${rest}`, undefined, 'public'));
    assert.deepEqual((await Promise.all(seen)).map(String), ids);
  }
}
/** Defines a test that creates a table with the given policies and checks the ids that each user can read. */
function testRead(title: string, policies: string, ...ids: string[]): void {
  test(title, async () => {
    const name = / on (?:public\.)?(\w+)/.exec(policies)![1];
    await define(table(name) + policies);
    await assertVisible(name, ...ids);
  });
}

testRead(
  'SELECT policy for all users',
  `create policy "Profiles are viewable by everyone" on profiles for select
  to authenticated, anon using ( true );`,
  '1,2,3',
  '1,2,3',
  '1,2,3',
);
testRead(
  'policy for role anon only',
  `create policy "Public profiles are visible to everyone." on profiles for select
  to anon -- the role
  using ( true ); -- the condition`,
  '',
  '',
  '',
);
testRead(
  'SELECT policy for the owner',
  `create policy "Individuals can view their own todos." on todos for select
  to authenticated using ( (select auth.uid()) = user_id );`,
  '1',
  '2,3',
  '',
);
testRead(
  'policy that requires a logged-in owner',
  `create policy "own" on public.todos
  USING (auth.uid() IS NOT NULL AND auth.uid() = user_id)`,
  '1',
  '2,3',
  '',
);
testRead(
  'role policy',
  `create policy "logged in" on profiles for select using ( auth.role() = 'authenticated' );`,
  '1,2,3',
  '1,2,3',
  '1,2,3',
);
testRead(
  'policy on the email claim',
  `create policy "by email" on profiles for select using ( (select auth.jwt()) ->> 'email' = email );`,
  '1',
  '2',
  '',
);
testRead(
  'policy on the domain of the email claim',
  `create policy "staff" on leaderboard for select to authenticated
  using ( right(auth.jwt() ->> 'email', 13) = '@acme.example' );`,
  '1,2,3',
  '',
  '',
);
testRead(
  'policy that hides rows older than one day',
  `create policy "Stories are live for a day" on stories for select
  using ( inserted_at > (current_timestamp - interval '1 day') );`,
  '1,2',
  '1,2',
  '1,2',
);
testRead(
  'policy that reads a table of roles',
  `create policy "rls_test_select" on test_table to authenticated
  using ( exists ( select 1 from roles_table where (select auth.uid()) = user_id and role = 'good_role' ) );`,
  '1,2,3',
  '',
  '',
);
testRead(
  'team policy with an uncorrelated subquery',
  `create policy "rls_test_select" on test_table to authenticated
  using ( team_id in ( select team_id from team_user where user_id = (select auth.uid()) -- no join
  ) );`,
  '1,3',
  '2',
  '',
);
testRead(
  'team policy with a correlated subquery',
  `create policy "rls_test_select" on test_table to authenticated
  using ( (select auth.uid()) in ( select user_id from team_user where team_user.team_id = test_table.team_id ) );`,
  '1,3',
  '2',
  '',
);
testRead(
  'team policy with ANY over an array',
  `create policy "rls_test_select" on test_table to authenticated
  using ( team_id = any(array(select team_id from team_user where user_id = auth.uid())) );`,
  '1,3',
  '2',
  '',
);
// The guide uses `team_id in (select auth.jwt() -> 'app_metadata' -> 'teams')`, which PostgreSQL rejects for a numeric
// column.
testRead(
  'policy on a list of teams in the claims',
  `create policy "User is in team" on my_table to authenticated
  using ( team_id in (select jsonb_array_elements_text(auth.jwt() -> 'app_metadata' -> 'teams')::int) );`,
  '1,3',
  '',
  '',
);
testRead(
  'policy on a list of UUIDs in the claims',
  `create policy "not theirs" on my_table
  using ( user_id not in (select jsonb_array_elements_text(auth.jwt() #> '{app_metadata,tenants}')::uuid) );`,
  '1',
  '1,2,3',
  '1,2,3',
);
testRead(
  'policy with JSON containment',
  `create policy "User is in team" on my_table
  using ( auth.jwt() -> 'app_metadata' -> 'teams' @> to_jsonb(team_id) );`,
  '1,3',
  '',
  '',
);
testRead(
  'policy on the SSO provider',
  `create policy "View organization settings." on organization_settings
  as restrictive using ( provider = (select auth.jwt()#>>'{amr,0,provider}') );
  create policy "all" on organization_settings using (true)`,
  '1',
  '',
  '',
);
testRead(
  'policy on the setting request.jwt.claims',
  `create policy "own" on todos
  using ( user_id = (nullif(current_setting('request.jwt.claims', true), '')::jsonb ->> 'sub')::uuid );`,
  '1',
  '2,3',
  '',
);

test('users can write only their own rows', async () => {
  await define(`${table('profiles')}
    create policy "User can see their own profile only." on profiles for select
      to authenticated using ( (select auth.uid()) = user_id );
    create policy "Users can create a profile." on profiles for insert
      to authenticated with check ( (select auth.uid()) = user_id );
    create policy "Users can update their own profile." on profiles for update
      to authenticated using ( (select auth.uid()) = user_id ) with check ( (select auth.uid()) = user_id );
    create policy "Users can delete a profile." on profiles for delete
      to authenticated using ( (select auth.uid()) = user_id );`);
  assert.equal(await countChanged(ann, 'insert into profiles (id) values (4)'), 1);
  await assertDenied(ann, `insert into profiles (id, user_id) values (5, '${BOB}')`);
  assert.equal(await countChanged(ann, 'update profiles set team_id = 9 where id > 0'), 2);
  await assertDenied(ann, `update profiles set user_id = '${BOB}' where id = 1`);
  assert.equal(await countChanged(bob, 'delete from profiles where id > 2'), 1);
  await assertVisible('profiles', '1,4', '2', '');

  await define(`create policy "Restrict updates." on profiles as restrictive for update
    to authenticated using ( (select auth.jwt()->>'aal') = 'aal2' );`);
  assert.equal(await countChanged(ann, 'update profiles set team_id = 8 where id > 0'), 2);
  assert.equal(await countChanged(bob, 'update profiles set team_id = 8 where id > 0'), 0);
});

test('anonymous users can only read, and permanent users can also write', async () => {
  await define(`${table('news_feed')}
    create policy "Only permanent users can post to the news feed" on news_feed as restrictive for insert
      to authenticated with check ((select (auth.jwt()->>'is_anonymous')::boolean) is false );
    create policy "Anonymous and permanent users can view the news feed" on news_feed for all
      to authenticated using ( true );`);
  await assertDenied(guest, 'insert into news_feed (id) values (4)');
  assert.equal(await countChanged(bob, 'insert into news_feed (id) values (4)'), 1);
  await assertVisible('news_feed', '1,2,3,4', '1,2,3,4', '1,2,3,4');
});
