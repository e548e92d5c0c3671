// Tests the account commands of kalam, email addresses in place of user IDs, and foreign keys in \d.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { after, before, test } from 'node:test';
import type { Row } from '../lib/http.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';

const ID = '0192f3a4-5b6c-7d8e-9f01-23456789abcd';
const PASSWORD = 'Long-Enough-7!';

let server: Server;
before(async () => {
  server = await Server.start();
  await server.root().all(`CREATE NAMESPACE app;
    CREATE USER '${ID}' WITH PASSWORD '${PASSWORD}' EMAIL 'ann@example.org'; CREATE USER bob EMAIL 'bob@example.org';
    CREATE USER TABLE app.lists (id INT PRIMARY KEY);
    CREATE USER TABLE app.items (id INT PRIMARY KEY, list INT REFERENCES app.lists ON DELETE CASCADE);
    CREATE TOPIC app.events; ALTER TOPIC app.events ADD SOURCE app.lists ON INSERT;
    EXECUTE AS USER '${ID}' (INSERT INTO app.lists VALUES (1), (2))`);
});
after(() => server.stop());

const run = (args: string[], binary = cliBinary) =>
  spawnSync(binary, ['-p', String(server.port), ...args], { env: cleanEnv(server.dir), encoding: 'utf8' });
function kalam(...args: string[]): string {
  const { status, stdout, stderr } = run(args);
  assert.equal(status, 0, stderr);
  return stdout;
}
const rows = (...args: string[]) => JSON.parse(kalam(...args, '--json')) as Row[];
const asAnn = ['--user', 'Ann@example.org', '--password', PASSWORD];

test('kalamdb is an alias of kalam', () => {
  assert.equal(run(['query', 'SELECT 7 AS n', '--csv'], `${cliBinary}db`).stdout, 'n\n7\n');
});

test('show-users and show-storage report row counts per user and table', () => {
  const ann = rows('show-users').find((row) => row.user_id === ID)!;
  assert.deepEqual([ann.email, ann.role, ann.rows], ['ann@example.org', 'user', '2']);
  const tables = (...user: string[]) =>
    rows('show-storage', ...user)
      .filter((row) => row.rows !== '0')
      .filter((row) => row.namespace === 'app')
      .map((row) => [row.table, row.rows]);
  assert.deepEqual([tables(), tables('ann@example.org'), tables('bob')], [[['lists', '2']], [['lists', '2']], []]);
  assert.equal(run([...asAnn, 'show-users']).status, 1);
  assert.match(run(['show-storage', 'missing@example.org']).stderr, /user "missing@example.org" does not exist/);
  for (const wrong of ['delete-user', 'delete-user a b', 'show-users a', 'show-users --immediately']) {
    assert.equal(run(wrong.split(' ')).status, 2, wrong);
  }
});

test('kalam waits for BACKUP USER, and fails if the backup fails', () => {
  assert.match(kalam('-c', `BACKUP USER 'b%' TO '${server.dir}/tenant'`), /^Backed up /m);
  const { status, stdout, stderr } = run(['-c', `BACKUP USER 'x%' TO '${server.dir}/empty'`]);
  assert.equal(status, 1);
  assert.match(stdout + stderr, /no user matches "x%"/);
});

test('an email address is accepted in place of a user ID', () => {
  assert.deepEqual(rows('-c', '\\as ANN@example.org SELECT current_user() AS id'), [{ id: ID }]);
  assert.equal(kalam('export', 'app.lists', '-', '--format', 'csv', '--as', 'ann@example.org'), 'id\n1\n2\n');
  assert.equal(rows('token', 'create', 'a', '--for', 'ann@example.org')[0]!.user_id, ID);
  assert.equal(rows(...asAnn, 'token', 'list', '--for', 'ann@example.org').length, 1);
});

test('table output shows the email address in place of a generated ID, and JSON keeps the ID', () => {
  const commands = [
    ['token', 'list'],
    ['-c', '\\sessions'],
    [...asAnn, '-c', '\\info'],
    ['--consume', 'app.events', '--from', 'earliest', '--consume-limit', '1'],
  ];
  for (const command of commands) {
    const shown = kalam(...command);
    assert.ok(shown.includes('ann@example.org') && !shown.includes(ID), shown);
  }
  assert.equal(rows('token', 'list')[0]!.user_id, ID);
});

test('\\d shows the foreign keys of a table and those that reference it', () => {
  const definition = /items_list_fkey.*FOREIGN KEY \(list\) REFERENCES app\.lists\(id\) ON DELETE CASCADE/;
  assert.match(kalam('-c', '\\d app.items'), definition);
  assert.match(kalam('-c', '\\d app.lists'), /referenced by[^]*app\.items.*items_list_fkey/);
});

test('delete-user drops an account, and rejects an ambiguous email address', async () => {
  const root = server.root();
  kalam('delete-user', 'bob@example.org');
  assert.equal(await root.value("SELECT deleted_at IS NOT NULL FROM system.users WHERE user_id = 'bob'"), true);
  await root.ok("CREATE USER bobby EMAIL 'bob@example.org'");
  assert.match(run(['delete-user', 'bob@example.org', '--immediately']).stderr, /2 accounts have the email address/);
  kalam('delete-user', 'bobby', '--immediately');
  assert.deepEqual(await root.rows('SELECT user_id FROM system.erasures'), [['bobby']]);
  assert.equal(run(['delete-user', 'carol@example.org']).status, 1);
});
