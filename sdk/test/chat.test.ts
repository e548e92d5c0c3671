// Tests the template team-chat. If SCREENSHOTS names a directory, the slow test saves pictures of the pages there.
// Also in test-long and qualify: features
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { appendFileSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import { Auth, type Client, createClient, type KalamError, LogLevel } from '@kalamdb/client';
import { createConsumerClient } from '@kalamdb/consumer';
import {
  CONTEXT,
  HEARTBEAT,
  loadOlder,
  MARK_READ,
  MARK_READ_MS,
  MESSAGES,
  type MessageRow,
  PAGE,
  ROOMS,
  UNBLOCK,
} from '../../examples/team-chat/web/src/queries.js';
import { findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { eventually } from '../../tests/it/lib/random.js';
import { cleanEnv, cliBinary, Server } from '../../tests/it/lib/server.js';
import { runJob } from '../../tests/it/lib/jobs.js';
import { settle } from '../../tests/it/lib/settle.js';
import { test } from '../../tests/it/lib/test.js';
import { openBrowser } from './lib/browser.js';
import { blocks, read as readSection } from './lib/documents.js';
import { startModel } from './lib/openai.js';
import { createChat, password, signUp, visit } from './lib/team_chat.js';

const repository = resolve(import.meta.dirname, '../..');
const read = (path: string) => readFileSync(join(repository, path), 'utf8');
const config = {
  'auth.allow_signup': true,
  'auth.confirm_email': false,
  'logging.requests': 'failed',
  'security.user_statements': 'listed',
};
const PHONE = { viewport: { width: 375, height: 700 }, isMobile: true, hasTouch: true, colorScheme: 'dark' } as const;

async function start(t: TestContext, more = {}) {
  const server = await Server.start({ config: { ...config, ...more } });
  t.after(() => server.stop());
  return { server, chat: await createChat(t, server) };
}

async function startBrowser(t: TestContext) {
  const browser = await openBrowser();
  t.after(() => browser.close());
  return browser;
}

function checkTypes(dir: string) {
  symlinkSync(join(repository, 'node_modules'), join(dir, 'node_modules'));
  mkdirSync(join(dir, 'backend/node_modules/@types'), { recursive: true });
  const sets = { ai: 'assistant-web', '@ai-sdk': 'assistant-web', '@types/web-push': 'web-push' };
  for (const [name, set] of Object.entries(sets)) {
    const installed = join(repository, 'build/deps/clients', set, 'node_modules', name);
    symlinkSync(installed, join(dir, 'backend/node_modules', name));
  }
  mkdirSync(join(dir, 'web/node_modules'), { recursive: true });
  for (const name of ['workbox-precaching', 'workbox-routing', 'workbox-strategies']) {
    const installed = join(repository, 'build/deps/clients/team-chat-web/node_modules', name);
    symlinkSync(installed, join(dir, 'web/node_modules', name));
  }
  writeFileSync(join(dir, 'vite.d.ts'), 'interface ImportMeta { env: Record<string, string> }');
  const tsconfig = {
    extends: join(repository, 'tsconfig.json'),
    compilerOptions: { module: 'preserve', moduleResolution: 'bundler', incremental: false },
    include: ['web/src', 'backend', 'vite.d.ts'],
    exclude: [],
  };
  writeFileSync(join(dir, 'tsconfig.json'), JSON.stringify(tsconfig));
  execFileSync(join(repository, 'node_modules/.bin/tsc'), ['-p', dir], { stdio: ['ignore', 2, 2] });
}

test('the guide has the SQL of the template, and the versions are those of the other templates', () => {
  const lines = (sql: string) => sql.split('\n').filter((line) => line && !line.startsWith('--'));
  const migration = read('examples/team-chat/migrations/0001_start.sql');
  for (const [, sql] of read('docs/guides/group-chat.md').matchAll(/^```sql\n([^]*?)^```/gm)) {
    assert.ok(lines(migration).join('\n').includes(lines(sql).join('\n')), sql);
  }
  for (const pin of read('examples/team-chat/web/package.json').match(/".*": "\d.*"/g)!) {
    // The versions of the packages that no other template has must be those that the tests use.
    const isOwn = /markdown-it|pwa|workbox/.test(pin);
    assert.ok(isOwn || read('examples/common/assistant/web/package.json').includes(pin), pin);
    assert.ok(!pin.includes('markdown-it') || read('package.json').includes(pin), pin);
    assert.ok(pin.includes('typescript') || read('tests/clients/pins/team-chat-web/package.json').includes(pin), pin);
  }
  const backend = read('examples/team-chat/backend/package.json');
  assert.equal(backend.replace(/.*web-push.*\n/g, ''), read('examples/assistant-typescript/backend/package.json'));
  for (const pin of backend.match(/".*web-push": ".*"/g)!) {
    assert.ok(read('tests/clients/pins/web-push/package.json').includes(pin), pin);
  }
});

test('the project passes the type check', async (t) => {
  const { chat } = await start(t);
  checkTypes(chat.dir);
});

const THREADS = 'docs/guides/chat-recipes.md#add-threads';

test('the recipe for threads leads from a migration to a project that can be released', async (t) => {
  const { server, chat } = await start(t);
  const write = (path: string, text: string) => writeFileSync(join(chat.dir, path), text);
  const env = cleanEnv(chat.dir, {
    KALAMDB_URL: server.url,
    KALAMDB_TOKEN: server.rootToken(),
    PATH: `${dirname(cliBinary)}:${process.env.PATH}`,
  });
  const shell = (command: string) => String(execFileSync('sh', ['-ec', command], { cwd: chat.dir, env }));
  shell(`mkdir -p web/node_modules/@kalamdb/client
    tar xzf vendor/client.tgz --strip-components 1 -C web/node_modules/@kalamdb/client`);

  // Follow the guide. A block begins with the name of its file, and a diff belongs to the file that its text matches.
  let output = '';
  for (const [, kind, text] of readSection(THREADS).matchAll(/^```(\w+)\n([^]*?)^```/gm)) {
    if (kind === 'diff') {
      const [before, after] = [/^\+.*\n|^[- ]/gm, /^-.*\n|^[+ ]/gm].map((marks) => text.replace(marks, ''));
      const path = ['queries.ts', 'Room.tsx', 'Message.tsx']
        .map((name) => `web/src/${name}`)
        .find((one) => chat.read(one).includes(before));
      assert.ok(path, text);
      write(
        path,
        chat.read(path).replaceAll(before, () => after),
      );
    } else if (kind !== 'sh') {
      const name = text.slice(3, text.indexOf('\n'));
      const path = name.startsWith('migrations/') ? /^migrations\/\d{14}_threads.sql$/m.exec(output)![0] : name;
      appendFileSync(join(chat.dir, path), text);
    } else if (!text.includes('release.sh')) {
      output += shell(text); // The release needs a network, and tests/long/deploy.test.ts covers it.
    }
  }
  checkTypes(chat.dir);

  // The server runs only listed statements, as in production.
  const [browser, site] = await Promise.all([startBrowser(t), chat.serve()]);
  const ada = await signUp(browser, site, 'Ada');
  await ada.enter('New room', 'Lisbon');
  await ada.send('Lunch?');
  await ada.page.getByText('Replies: 0').click();
  await ada.enter('Reply in thread', 'At noon');
  await ada.shows('summary', 'Replies: 1');
  await ada.shows('article p', 'Lunch?', 'Ada: At noon');

  // The text of a rejected statement outlasts its form and the page.
  await server.root().ok("ALTER TABLE team.messages ADD CONSTRAINT early CHECK (body <> 'At three')");
  await ada.enter('Reply in thread', 'At three');
  await ada.shows('.refused blockquote', 'At three');
  await ada.page.reload();
  await ada.shows('.refused blockquote', 'At three');
  await server.root().ok('ALTER TABLE team.messages DROP CONSTRAINT early');
  await ada.button('Retry').click();
  await ada.shows('summary', 'Replies: 2');

  // A reply counts as unread until the room is opened, although the list hides it.
  await ada.page.goto(`${site}#`);
  await server.root().ok(`INSERT INTO team.messages (room, sender, thread, body)
    SELECT room, 'ben', id, 'Sure, @Ada' FROM team.messages WHERE thread IS NULL`);
  await ada.shows('.mention, .unread', '@', '1');
  await ada.open('Lisbon');
  await ada.shows('summary', 'Replies: 3');
  await ada.shows('.mention, .unread');

  await ada.act('Lunch?', 'Delete');
  await ada.shows('article p', 'At noon', 'At three', 'Sure, @Ada');
  assert.deepEqual(ada.errors, []);
});

test("the guide's threads keep the replies of others when their first message is deleted or erased", async (t) => {
  const { server, clients } = await startUnlisted(t, 'ada', 'ben', 'eve');
  const [ada, ben, eve] = clients;
  const root = server.root();
  await root.all(blocks(THREADS, 'sql'));
  const room = await ada.call('team.create_room', { title: 'Lisbon' });
  await root.ok(`INSERT INTO team.members (user_id, room, name) VALUES ('ben', ${room}, 'ben')`);
  for (const body of ['deleted', 'erased']) {
    const [{ id }] = await ada.sql`INSERT INTO team.messages (room, body) VALUES (${room}, ${body}) RETURNING id`;
    await ben.sql`INSERT INTO team.messages (room, thread, body) VALUES (${room}, ${id}, 'reply')`;
    const forged = eve.sql`INSERT INTO team.messages (room, thread, body) VALUES (${room}, ${id}, 'forged')`;
    await assert.rejects(forged, { sqlstate: '42501' });
  }

  await expect(ada, 1, "DELETE FROM team.messages WHERE body = 'deleted'");
  await root.ok("DROP USER 'ada' IMMEDIATELY");
  const reply = ['reply', null, false];
  await eventually(async () =>
    assert.deepEqual((await ben.query('SELECT body, thread, edited FROM team.messages')).results[0]!.rows, [
      reply,
      reply,
    ]),
  );
});

/** Starts a server on which users can run any SQL, and creates users with these names. */
async function startUnlisted(t: TestContext, ...names: string[]) {
  const { server } = await start(t, { 'security.user_statements': 'any' });
  const clients = await Promise.all(
    names.map(async (name) => {
      await server.createUser(name);
      const client = createClient({ url: server.url, auth: Auth.basic(name, password), logLevel: LogLevel.None });
      await assert.rejects(client.insert('team.people', { name: 'Assistant ' }), { sqlstate: '23514' });
      await client.insert('team.people', { name });
      return client;
    }),
  );
  return { server, clients };
}

/** Expects an SQLSTATE or a number of rows from each statement. */
async function expect(client: Client, expected: string | number, ...statements: string[]) {
  for (const sql of statements) {
    const outcome = await client.query(sql).then(
      ({ results }) => results[0]!.row_count,
      (error: KalamError) => error.sqlstate,
    );
    assert.equal(outcome, expected, sql);
  }
}

test('the policies resist a hostile member, a removed member and an outsider', async (t) => {
  const { server, clients } = await startUnlisted(t, 'ada', 'ben', 'eve');
  const [ada, ben, eve] = clients;
  const room = await ada.call('team.create_room', { title: 'Private' });
  const other = await eve.call('team.create_room', { title: 'Other' });
  const [{ code }] = await ada.sql`SELECT invitation AS code FROM team.rooms`;
  assert.equal(await ben.call('team.join_room', { code }), room);
  assert.equal(await ben.call('team.join_room', { code }), room);
  await ada.insert('team.messages', { room, body: 'Deleted' });
  await expect(ada, 1, 'DELETE FROM team.messages WHERE TRUE');
  const [{ id }] = await ada.sql`INSERT INTO team.messages (room, body) VALUES (${room}, 'Secret') RETURNING id`;
  await ada.insert('team.reactions', { room, message: id, emoji: '👍' });
  await ben.insert('team.reactions', { room, message: id, emoji: '🎉' });
  // A mark never moves backward, and changes only its user's row.
  for (const seen of [1, 0]) await ada.sql(MARK_READ, [String(room), seen]);
  await ben.sql(MARK_READ, [String(room), 2]);
  assert.deepEqual([...(await ada.sql`SELECT seen::int FROM team.marks`)], [{ seen: 1 }]);
  await ben.sql`DELETE FROM team.marks WHERE room = ${room}`;

  async function isOutside(client: Client) {
    await ada.insert('team.typing', { room });
    await ada.sql(HEARTBEAT);
    await expect(ada, 1, 'SELECT * FROM team.remaining');
    await expect(
      client,
      0,
      ...['typing', 'members', 'messages', 'reactions', 'marks', 'latest', 'remaining', 'presence', 'mentions'].map(
        (name) => `SELECT 1 FROM team.${name} WHERE room = ${room}`,
      ),
      `SELECT * FROM team.rooms WHERE id = ${room}`,
      "SELECT * FROM team.people WHERE id = 'ada'",
      'DELETE FROM team.reactions WHERE TRUE',
      'DELETE FROM team.messages WHERE TRUE',
      "UPDATE team.messages SET body = 'x' WHERE TRUE",
    );
    await expect(
      client,
      '42501',
      `INSERT INTO team.members (room) VALUES (${room})`,
      `INSERT INTO team.rooms (id, name) VALUES (${room}, 'x')`,
      `INSERT INTO team.messages (room, body) VALUES (${room}, 'x')`,
      `INSERT INTO team.reactions VALUES (${room}, ${id}, '👀')`,
      `INSERT INTO team.typing (room) VALUES (${room})`,
      `INSERT INTO team.presence (room) VALUES (${room})`,
    );
  }

  await expect(
    ben,
    '42501',
    ...Object.entries({ sender: 'backend', sent_at: '2020-01-01', id: 1, number: 9, edited: false }).flatMap(
      ([column, value]) => [
        `INSERT INTO team.messages (room, body, ${column}) VALUES (${room}, 'x', '${value}')`,
        `UPDATE team.messages SET ${column} = '${value}' WHERE TRUE`,
      ],
    ),
    ...['room', 'reply_to', 'attachment'].map((column) => `UPDATE team.messages SET ${column} = NULL WHERE TRUE`),
    'TRUNCATE team.messages',
    `INSERT INTO team.presence VALUES (${room}, 'ada')`,
    `INSERT INTO team.mentions VALUES (${room}, ${id}, 'ada')`,
    `INSERT INTO team.typing (room, sender) VALUES (${room}, 'ada')`,
    `INSERT INTO team.typing (room, typed_at) VALUES (${room}, '2100-01-01')`,
    `INSERT INTO team.typing (room, draft) VALUES (${room}, 'x')`,
    `INSERT INTO team.reactions VALUES (${room}, ${id}, '👀', 'ada')`,
    "UPDATE team.reactions SET sender = 'ada' WHERE TRUE",
    `INSERT INTO team.members (room, user_id) VALUES (${room}, 'eve')`,
    `INSERT INTO team.sent VALUES ('ada', ${room}, '{1}')`,
    `INSERT INTO team.remaining VALUES (${room}, 9, '{}')`,
    'SELECT * FROM team.counters',
    'INSERT INTO team.counters VALUES (1, 1)',
    'UPDATE team.counters SET total = 0 WHERE TRUE',
    `INSERT INTO team.latest VALUES (${room}, 9, 9, 'ada', 'Forged') ON CONFLICT (room) DO UPDATE SET number = 9`,
    "INSERT INTO team.people VALUES ('somebody', 'Else')",
    'CONSUME FROM team.questions FROM EARLIEST LIMIT 1',
  );
  await expect(
    ben,
    0,
    "UPDATE team.people SET name = 'x' WHERE TRUE",
    'SELECT * FROM team.sent',
    "UPDATE team.messages SET body = 'x' WHERE TRUE",
    "UPDATE team.rooms SET invitation = 'x' WHERE TRUE",
    "UPDATE team.members SET since = 0, name = 'ada' WHERE TRUE",
    "UPDATE team.latest SET preview = 'Forged' WHERE TRUE",
    "DELETE FROM team.reactions WHERE sender = 'ada'",
    ...['people', 'rooms', 'members', 'messages', 'latest'].map((name) => `DELETE FROM team.${name} WHERE TRUE`),
    "UPDATE team.members SET peer = 'ada' WHERE TRUE",
  );
  await expect(ben, '23514', `INSERT INTO team.reactions VALUES (${room}, ${id}, 'spam')`);
  await expect(ben, '53400', `INSERT INTO team.messages (room, body) SELECT ${room}, 'x' FROM generate_series(1, 61)`);
  await expect(eve, '53400', "SELECT team.create_room('x') FROM generate_series(1, 101)");
  await expect(eve, '23503', `INSERT INTO team.reactions VALUES (${other}, ${id}, '👀')`);
  for (const guess of [null, '', '%', room]) {
    assert.equal(await eve.call('team.join_room', { code: guess }), null);
    assert.equal(await eve.call('team.find_room', { code: guess }), null);
  }
  await isOutside(eve);

  // The trigger runs before the policy and the constraints, so a rejected or skipped row must undo its writes.
  for (const [name, body] of [
    ['eve', 'Forged'],
    ['ben', 'x'.repeat(8001)],
  ]) {
    const sql = 'COPY team.messages (room, body) FROM STDIN WITH (FORMAT csv, ON_ERROR ignore)';
    const response = await (await server.login(name)).post(
      `/v1/api/copy?sql=${encodeURIComponent(sql)}`,
      `${room},${body}\n`,
      { 'content-type': 'text/csv' },
    );
    assert.match(await response.text(), /row-level security|messages_body_check/);
  }
  assert.deepEqual(
    await server
      .root()
      .rows('SELECT total::int, number::int, preview FROM team.counters JOIN team.latest USING (room)'),
    [[2, 2, 'Secret']],
  );

  const remove = (client: Client, member: string | null) =>
    client.call('team.remove_member', { room_id: room, member });
  await Promise.all([remove(ben, 'ada'), remove(ben, null), remove(eve, 'ben'), remove(eve, 'eve')]);
  await expect(ada, 2, `SELECT 1 FROM team.members, team.rooms WHERE invitation = '${code}'`);
  // A removed member loses their mentions, and can no longer change their own messages.
  await ben.insert('team.messages', { room, body: 'Mine' });
  await ada.insert('team.messages', { room, body: 'Goodbye @ben' });
  await expect(ben, 1, 'SELECT * FROM team.mentions', "UPDATE team.messages SET body = 'Still mine' WHERE TRUE");
  await expect(ada, 0, 'SELECT * FROM team.mentions', 'DELETE FROM team.mentions WHERE TRUE');
  await expect(ada, 0, "DELETE FROM team.messages WHERE sender = 'ben'");
  await remove(ada, 'ben');
  assert.equal(await ben.call('team.join_room', { code }), null);
  await isOutside(ben);

  // A deleted account is a member until its erasure, but no longer the admin.
  const [{ invitation }] = await ada.sql`SELECT invitation FROM team.rooms WHERE id = ${room}`;
  const findAdmin = (client: Client) => client.call('team.find_admin', { room_id: room });
  assert.deepEqual([await findAdmin(ada), await findAdmin(ben)], ['ada', null]);
  await expect(ben, '42501', "SELECT kalam_user_exists('ada')");
  for (const client of [ben, eve]) {
    await client.call('team.join_room', { code: invitation });
  }
  await server.root().ok("DROP USER 'ada'");
  assert.deepEqual(await server.root().rows("SELECT kalam_user_exists(id) FROM unnest('{ada,ben,x}'::text[]) id"), [
    [false],
    [true],
    [false],
  ]);
  await remove(eve, 'ben');
  assert.equal(await findAdmin(ben), 'ben');
  await expect(eve, 1, `SELECT 1 FROM team.rooms WHERE id = ${room}`);
  await remove(ben, 'eve');
  await expect(eve, 0, `SELECT 1 FROM team.rooms WHERE id = ${room}`);
});

test('a direct conversation is invisible to others, and its members never change', async (t) => {
  const { server, clients } = await startUnlisted(t, 'ada', 'ben', 'eve', 'outsider');
  const [ada, ben, eve, outsider] = clients;
  const room = await ada.call('team.create_room', { title: 'All' });
  const [{ code }] = await ada.sql`SELECT invitation AS code FROM team.rooms`;
  for (const client of [ben, eve]) await client.call('team.join_room', { code });
  const open = (client: Client, person: string | null) => client.call('team.open_direct', { person });
  for (const person of ['ada', 'outsider', 'nobody', null]) assert.equal(await open(outsider, person), null);
  assert.equal(await open(ada, 'ada'), null);

  const tables = ['people', 'rooms', 'members', 'messages', 'latest', 'reactions', 'mentions', 'presence', 'typing'];
  const select = (name: string) => `SELECT ${name === 'presence' ? 'room, user_id' : '*'} FROM team.${name}`; // no _seq
  const viewOfEve = () => Promise.all(tables.map((name) => eve.sql(`${select(name)} ORDER BY 1, 2`)));
  await ada.sql(HEARTBEAT);
  const before = await viewOfEve();
  const [direct, ...others] = await Promise.all([open(ada, 'ben'), open(ben, 'ada'), open(ada, 'ben')]);
  assert.deepEqual(others, [direct, direct]);
  const [{ id }] = await ada.sql`INSERT INTO team.messages (room, body) VALUES (${direct}, '@ben @eve') RETURNING id`;
  await ben.insert('team.reactions', { room: direct, message: id, emoji: '👍' });
  await ada.sql(HEARTBEAT);
  await ada.insert('team.typing', { room: direct });
  assert.deepEqual(await viewOfEve(), before);
  assert.deepEqual(await server.root().rows('SELECT user_id FROM team.mentions'), [['ben']]);

  // An error must not distinguish the conversation from a room that does not exist.
  for (const probe of [
    (n: unknown) => `INSERT INTO team.members (room) VALUES (${n})`,
    (n: unknown) => `INSERT INTO team.rooms (id, name) VALUES (${n}, 'x') ON CONFLICT DO NOTHING`,
    (n: unknown) => `INSERT INTO team.messages (room, body) VALUES (${n}, 'x')`,
    (n: unknown) => `INSERT INTO team.reactions VALUES (${n}, ${id}, '👍', 'ben')`,
    (n: unknown) => `INSERT INTO team.mentions VALUES (${n}, ${id}, 'ben') ON CONFLICT DO NOTHING`,
    (n: unknown) => `INSERT INTO team.presence VALUES (${n}, 'ada')`,
    (n: unknown) => `INSERT INTO team.members (room, user_id, peer) VALUES (1, 'ada', '${n === 1 ? 'eve' : 'ben'}')`,
  ]) {
    await expect(eve, '42501', probe(direct));
    const [first, second] = await Promise.all([direct, 1].map((n) => eve.sql(probe(n)).catch((error) => error)));
    assert.deepEqual([first.message, first.detail], [second.message, second.detail]);
  }
  await expect(eve, 0, "SELECT 1 FROM team.members WHERE peer = 'ben' AND 1 / (room - room) = 0");
  assert.equal(await eve.call('team.find_admin', { room_id: direct }), null);
  assert.equal(await eve.call('team.join_room', { code: null }), null);
  await expect(eve, '23514', 'SELECT team.create_room(NULL)');

  // A removal would give the room an invitation.
  for (const client of [ada, ben, eve]) {
    for (const member of ['ada', 'ben']) await client.call('team.remove_member', { room_id: direct, member });
  }
  await expect(ada, 0, `UPDATE team.rooms SET name = 'x', invitation = 'x' WHERE id = ${direct}`);
  await expect(ada, '42501', `INSERT INTO team.members (room, user_id) VALUES (${direct}, 'eve')`);
  await expect(ada, 2, `SELECT 1 FROM team.members JOIN team.rooms ON id = room WHERE invitation IS NULL`);

  // The inbox names the other member, but it does not depend on the members of any other room.
  const rooms = ben.watch<{ name: string }>(ROOMS);
  t.after(rooms.subscribe(() => {}));
  t.after(() => ben.disconnect());
  const shows = (...names: string[]) =>
    eventually(() =>
      assert.deepEqual(
        rooms
          .getSnapshot()
          .rows.map(({ name }) => name)
          .sort(),
        names,
      ),
    );
  await shows('All', 'ada');
  const runs = async () => Number(await server.root().value('SELECT runs FROM system.live'));
  const runsBefore = await runs();
  await outsider.call('team.join_room', { code });
  await ada.insert('team.messages', { room, body: 'Welcome' });
  await settle(server); // A needless evaluation would be combined with the next one.
  await server.root().ok("UPDATE team.people SET name = 'Ada' WHERE id = 'ada'");
  await shows('Ada', 'All');
  assert.equal(await runs(), runsBefore + 1);
});

test('leaving and blocking close every path of writing to a direct conversation', async (t) => {
  const { server, clients } = await startUnlisted(t, 'ada', 'ben', 'eve', 'outsider');
  const [ada, ben, eve, outsider] = clients;
  const root = server.root();
  const room = await ada.call('team.create_room', { title: 'All' });
  await root.ok(`INSERT INTO team.members (room, user_id) VALUES (${room}, 'ben'), (${room}, 'eve')`);
  const open = (client: Client, person: string) => client.call('team.open_direct', { person });
  const block = (client: Client, other: string | null) => client.call('team.block_person', { other });
  const leave = (client: Client, room_id: unknown) => client.call('team.leave_direct', { room_id });

  await block(ada, 'eve');
  assert.deepEqual([await open(eve, 'ada'), await open(ada, 'eve')], [null, null]);
  await ada.sql(UNBLOCK, ['eve']);
  const direct = await open(eve, 'ada');
  const [{ id }] = await eve.sql`INSERT INTO team.messages (room, body) VALUES (${direct}, 'Hi') RETURNING id`;
  const writes = [
    `INSERT INTO team.messages (room, body) VALUES (${direct}, 'x')`,
    `UPDATE team.messages SET body = 'x' WHERE id = ${id}`,
    `INSERT INTO team.reactions VALUES (${direct}, ${id}, '👍')`,
    `UPDATE team.reactions SET emoji = '👀' WHERE room = ${direct}`,
    `INSERT INTO team.typing (room) VALUES (${direct})`,
    `INSERT INTO team.presence (room) VALUES (${direct})`,
  ];
  async function isClosed() {
    await expect(eve, '42501', ...writes);
    await expect(ada, '42501', writes[0]);
    const upload = eve.insert('team.messages', { room: direct, body: '', attachment: new File(['x'], 'x.txt') });
    await assert.rejects(upload, { sqlstate: '42501' });
    await expect(eve, 0, "UPDATE team.members SET status = 'open' WHERE TRUE");
    await expect(eve, 1, HEARTBEAT, `SELECT 1 FROM team.messages WHERE id = ${id}`);
  }

  // Only its members can close a conversation, and no user can close a room.
  await Promise.all([leave(ben, direct), leave(ada, room), leave(ada, null), block(ada, 'ada')]);
  for (const other of ['ada', 'nobody', null]) await block(outsider, other);
  assert.deepEqual(
    await root.rows("SELECT 1 FROM team.blocks UNION SELECT 2 FROM team.members WHERE status <> 'open'"),
    [],
  );
  await expect(eve, 1, ...writes);

  await leave(ada, direct);
  await isClosed();
  await Promise.all([expect(ada, 1, ROOMS), expect(eve, 2, ROOMS)]);
  assert.equal(await open(eve, 'ada'), direct);
  await expect(ada, 2, ROOMS);

  // The blocked person can neither see nor lift the block, and cannot obtain an invitation.
  await block(ada, 'eve');
  await isClosed();
  await expect(eve, 0, 'SELECT * FROM team.blocks', 'DELETE FROM team.blocks WHERE TRUE');
  await expect(ben, 0, "SELECT 1 WHERE team.has_blocked('ada', 'eve')");
  await expect(eve, '42501', "INSERT INTO team.blocks VALUES ('ada', 'ben')");
  await block(eve, 'ada');
  await eve.sql(UNBLOCK, ['ada']);
  await leave(eve, direct);
  await eve.call('team.remove_member', { room_id: direct, member: 'eve' });
  await expect(eve, 1, `SELECT 1 FROM team.rooms WHERE id = ${direct} AND invitation IS NULL`);
  assert.equal(await open(eve, 'ada'), null);
  await isClosed();

  // In a shared room, neither a message, an edit nor the assistant's reply mentions the blocker.
  await eve.sql`INSERT INTO team.messages (room, body) VALUES (${room}, '@ada @ben'), (${room}, 'Later')`;
  await eve.sql`UPDATE team.messages SET body = '@ada @ben' WHERE body = 'Later'`;
  await root.ok(`INSERT INTO team.messages (room, sender, reply_to, body)
    SELECT room, 'backend', id, body FROM team.messages WHERE room = ${room}`);
  assert.deepEqual(await root.rows('SELECT user_id, count(*)::int FROM team.mentions GROUP BY 1'), [['ben', 4]]);

  // A block wins against a concurrent reopening.
  for (let i = 0; i < 10; i++) {
    await ada.sql(UNBLOCK, ['eve']);
    await Promise.all([open(eve, 'ada'), block(ada, 'eve'), open(eve, 'ada')]);
    await expect(eve, '42501', writes[0]);
  }
  await expect(eve, 1, 'DELETE FROM team.reactions WHERE TRUE', `DELETE FROM team.messages WHERE id = ${id}`);

  await block(eve, 'ben');
  await runJob(root, "DROP USER 'eve' IMMEDIATELY");
  assert.deepEqual(await root.rows('SELECT * FROM team.blocks'), []);
  await leave(ada, direct);
  await expect(ada, 1, ROOMS);
});

test('mentions match whole names, and follow edits and deletions', async (t) => {
  const { server, clients } = await startUnlisted(t, 'ada', 'ann', 'anna');
  const [ada, ann] = clients;
  const root = server.root();
  const room = await ada.call('team.create_room', { title: 'All' });
  await root.all(`INSERT INTO team.people VALUES ('odd', 'Zoë (.*) K.');
    INSERT INTO team.members (room, user_id) VALUES (${room}, 'ann'), (${room}, 'anna'), (${room}, 'odd')`);
  const mentioned = async () => (await root.rows('SELECT user_id FROM team.mentions ORDER BY 1')).flat();
  for (const [body, ...expected] of [
    ['@Anna, and @ada herself', 'anna'],
    ['@annabel or **@ANN**', 'ann'],
    ['me@ann.example X'],
    ['https://example.org/@ann/post, `@ann` and @ann-marie'],
    ['Hello\n@ZOË (.*) K. and @ann', 'ann', 'odd'],
    ['@Zoë (x) K.'],
    ['@ann@anna', 'ann'],
    ['@@anna,@Zoë (.*) K.@ann', 'ann', 'anna', 'odd'],
  ]) {
    await ada.insert('team.messages', { room, body });
    assert.deepEqual(await mentioned(), expected, body);
    await expect(ada, 1, 'DELETE FROM team.messages WHERE TRUE');
  }

  const edit = (body: string) => ada.sql`UPDATE team.messages SET body = ${body} WHERE TRUE`;
  await ada.insert('team.messages', { room, body: '@ann' });
  await expect(ann, 1, 'DELETE FROM team.mentions WHERE TRUE');
  await edit('@ann @anna');
  assert.deepEqual(await mentioned(), ['anna']);
  await edit('Nobody');
  assert.deepEqual(await mentioned(), []);
  await root.ok(`INSERT INTO team.messages (room, body) SELECT ${room}, '@ann' FROM generate_series(1, 120)`);
  await expect(ann, 100, 'SELECT * FROM team.mentions');
  await assert.rejects(root.ok("INSERT INTO team.people VALUES ('at', 'Ann @work')"), /mentionable/);
});

test('messages that a quota, a check or a policy rejects are not searched for mentions', async (t) => {
  const { server, clients } = await startUnlisted(t, 'ada', 'ben', 'eve', 'outsider');
  const [ada, ben, eve, outsider] = clients;
  const room = await ada.call('team.create_room', { title: 'All' });
  await server.root().all(`INSERT INTO team.members (room, user_id) VALUES (${room}, 'ben'), (${room}, 'eve');
    ALTER TABLE team.messages SET (USER_WRITES = '5 per day');
    CREATE OR REPLACE FUNCTION team.store_mentions() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$`);
  const send = (body: string) => `INSERT INTO team.messages (room, body) VALUES (${room}, '${body}')`;
  await expect(eve, 1, ...Array(5).fill(send('Hello')));
  await expect(ben, 'P0001', send('@ada'));

  await Promise.all([
    expect(eve, '53400', ...Array(10).fill(send('@ada'))),
    expect(ben, '23514', ...Array(10).fill(send('@ada '.repeat(2000)))),
    expect(outsider, '42501', ...Array(10).fill(send('@ada'))),
    expect(ada, 1, ...Array(5).fill(send('Hello'))),
  ]);
  assert.equal(await server.root().value('SELECT total::int FROM team.counters'), 10);
});

test('control characters are rejected, and paging passes the largest messages', async (t) => {
  const { server, clients } = await startUnlisted(t, 'ada');
  const [ada] = clients;
  t.after(() => ada.disconnect());
  const room = String(await ada.call('team.create_room', { title: 'All' }));
  await ada.insert('team.messages', { room, body: 'a\tb\r\nc' });
  for (const body of ['\x01', 'a\x08', '\v', '\f', '\x1b[0m', '\x1f']) {
    await assert.rejects(ada.insert('team.messages', { room, body }), { sqlstate: '23514' });
    await assert.rejects(ada.sql`UPDATE team.messages SET body = ${body} WHERE TRUE`, { sqlstate: '23514' });
  }
  await server.root().ok(`INSERT INTO team.messages (room, body)
    SELECT ${room}, repeat('😀', 8000) FROM generate_series(1, 200)`);

  const seen = new Set<string>();
  let list = ada.watch<MessageRow>(MESSAGES, [room, PAGE]);
  let stop = list.subscribe(() => {});
  let contexts = 0;
  for (let hasMore = true; hasMore;) {
    await list.ready();
    const snapshot = list.getSnapshot();
    snapshot.rows.forEach(({ id }) => seen.add(id));
    hasMore = snapshot.hasMore;
    const context = await loadOlder(ada, { rows: snapshot.rows, loadMore: list.loadMore });
    if (context) {
      stop();
      list = ada.watch<MessageRow>(CONTEXT, [room, context.end, PAGE]);
      stop = list.subscribe(() => {});
      assert.ok(++contexts < 10);
    }
  }
  stop();
  assert.equal(seen.size, 201);
  assert.ok(contexts > 0);
});

test("one user's questions do not occupy the assistant", async (t) => {
  const { server, chat } = await start(t);
  const root = server.root();
  const model = await startModel();
  t.after(model.stop);
  await chat.startBackend({ OPENAI_BASE_URL: model.url, OPENAI_MODEL: 'model', OPENAI_API_KEY: 'key' });
  const ask = (sender: string, room: string, n: number) =>
    root.ok(`INSERT INTO team.messages (room, sender, body)
      SELECT ${room}, '${sender}', '@assistant from ${sender}' FROM generate_series(1, ${n}) n`);
  const busy = () => root.value("SELECT count(*)::int FROM team.messages WHERE body LIKE 'The assistant is busy%'");
  await root.ok("INSERT INTO team.rooms (id, name) SELECT n, 'Room' FROM generate_series(0, 30) n");

  // Eve has a backlog in one room, and a question in more rooms than the assistant has handlers.
  await ask('eve', '1', 50);
  const calls = [await model.next()];
  await ask('eve', 'n + 1', 29);
  calls.push(await model.next(), await model.next());
  await eventually(async () => assert.equal(await busy(), 27));
  await ask('ada', '0', 1);
  calls.push(await model.next());
  assert.match(String(calls[3].body.messages.at(-1)!.content), /from ada/);

  calls.forEach((call) => call.end('A reply'));
  await eventually(async () => assert.equal(await busy(), 27 + 49));
  await ask('eve', '1', 1);
  (await model.next()).end('A reply');
});

test('an unfinished reply stays while the model pauses', { list: 'test-long' }, async (t) => {
  const [browser, { server, chat }, model] = await Promise.all([startBrowser(t), start(t), startModel()]);
  t.after(model.stop);
  await chat.startBackend({ OPENAI_BASE_URL: model.url, OPENAI_MODEL: 'model' });
  const ada = await signUp(browser, await chat.serve(), 'Ada');
  await ada.enter('New room', 'Lisbon');
  await ada.send('@assistant Hello');
  const call = await model.next();
  call.write('Let me think.');
  const draft = ada.page.getByText('Let me think.', { exact: true });
  await draft.waitFor();

  // When a newer row has expired, so has the first version of the draft.
  const root = server.root();
  await root.ok("INSERT INTO team.typing (room, sender) VALUES (0, 'clock')");
  await eventually(async () => assert.deepEqual(await root.rows('SELECT 1 FROM team.typing WHERE room = 0'), []));
  await eventually(async () => assert.equal(await root.value('SELECT max(draft) FROM team.typing'), 'Let me think.'));
  await draft.waitFor();

  call.end(' Done.');
  await ada.reads('Let me think. Done.');
  await draft.waitFor({ state: 'detached' });
});

/** Two users chat, each on their own node if there are several. */
async function chatBriefly(t: TestContext, nodes: Server[]) {
  const browser = await startBrowser(t);
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const chat = await createChat(t, nodes[0]);
  const logged = nodes[0].log().length;
  await chat.startBackend();
  const ada = await signUp(browser, await chat.serve(), 'Ada');
  await ada.enter('New room', 'Lisbon');
  const ben = await signUp(browser, (await chat.serve(nodes.at(-1))) + (await ada.invite()), 'Ben', PHONE);
  await ben.button('Join the room').click();
  await ben.send('Hello @assistant');
  await ada.shows('article b', 'Ben', 'Assistant', 'Ben'); // The reply quotes its question.
  await ada.act('Hello @assistant', '👍');
  await ben.shows('.reaction', '👍 1');
  await ada.shows('.unread');
  assert.deepEqual([...ada.errors, ...ben.errors], []);

  const root = nodes[0].root();
  if (nodes.length === 1) {
    const lists = await root.rows(`SELECT shared, unshared_reason FROM system.live
      WHERE query LIKE '%team.messages%' AND query NOT LIKE '%id <=%'`); // A quotation can load before its message.
    assert.deepEqual(lists, Array(2).fill([true, null]));
  }

  // Ada's marks are throttled, and the last one is sent when the room closes.
  await ada.page.evaluate(HOLD_MARKS); // The timer of an earlier message can still fire.
  let nMarks = 0;
  ada.page.on('request', (request) => request.postData()?.includes('team.marks') && nMarks++);
  for (const text of ['One', 'Two', 'Three', 'Four']) {
    await ben.send(text);
    await ada.reads(text);
    await ada.shows('nav .list small', text);
    await ada.shows('.unread');
  }
  assert.ok(nMarks <= 1, `${nMarks} marks`);
  const filters = "SELECT DISTINCT runs::int FROM system.live WHERE query LIKE '%team.messages%id >= coalesce%'";
  await eventually(async () => assert.deepEqual(await root.rows(filters), [[0]]));
  await ada.page.getByRole('link', { name: 'Settings' }).click();
  await ben.button('Back').click();
  for (const [id] of await root.rows('SELECT id FROM team.people')) {
    const seen = `EXECUTE AS USER '${id}' (SELECT seen::int FROM team.marks)`;
    await eventually(async () => assert.deepEqual(await root.rows(seen), [[6]]));
  }
  return nodes[0].log().slice(logged);
}

test('two users chat in Chromium without a failed request', { singleGroup: 'server internals' }, async (t) => {
  assert.doesNotMatch(await chatBriefly(t, [await Server.start({ config })]), /warn/i);
});

const HOSTILE = [
  '<script>window.ran = 1</script> <img src=x onerror="window.ran = 1"> <iframe src="//evil.test"></iframe>',
  '<style>@import "//evil.test";</style> <svg onload="window.ran = 1"> <meta http-equiv=refresh content=0>',
  '![pixel](https://evil.test/a.png) ![](data:image/svg+xml,x) ![by name][a]\n\n[a]: https://evil.test/b.png',
  '[a](javascript:window.ran=1) [b](JaVa&#x53;cript:alert(1)) <javascript:alert(1)> [c](data:text/html,x) [d](#settings)',
  '[e](https://evil.test/"onmouseover="window.ran=1 "a\\" onfocus=\\"window.ran=1") [f](//evil.test)',
  '```"><img src=//evil.test>\n</code><img src=//evil.test>\n```',
  '>>>>>>>>>>a\n\n'.repeat(615),
  `${'>'.repeat(3000)} deep\n\n${'[*'.repeat(2000)}`,
];

/** Three users try each feature of a conversation. Ada has the screen `first`, and Cleo has the other kind. */
async function converse(t: TestContext, first: 'desktop' | 'phone') {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const root = server.root();
  const site = await chat.serve();
  const ada = await signUp(browser, site, 'Ada', first === 'phone' ? PHONE : {});
  await ada.enter('New room', '  ');
  await ada.shows('nav [role=alert]', 'Enter a name for the room.');
  await ada.enter('New room', 'Lisbon');
  const invitation = site + (await ada.invite());
  const [ben, cleo] = await Promise.all([
    signUp(browser, invitation, 'Ben'),
    signUp(browser, invitation, 'Cleo', first === 'phone' ? {} : PHONE).then(async (user) => {
      await user.shows('h1', 'You are invited to Lisbon');
      await user.screenshot(`${first}-invitation`);
      return user;
    }),
  ]);
  const users = [ada, ben, cleo];
  const foreign: string[] = [];
  for (const { page, button } of users) {
    page.on('request', (request) => request.url().startsWith('http://127.0.0.1:') || foreign.push(request.url()));
    if (page !== ada.page) await button('Join the room').click();
  }
  const screenshots = (name: string) =>
    Promise.all([ada.screenshot(`${first}-${name}-ada`), cleo.screenshot(`${first}-${name}-cleo`)]);

  // Markdown
  await root.ok('INSERT INTO team.messages (room, body) SELECT id, unnest($1::text[]) FROM team.rooms', [HOSTILE]);
  await ada.send('**Plan**, see https://example.org/plan\n- `tram 28`\n- [the castle](https://example.org/castle)');
  await cleo.shows(
    'article:last-of-type :is(strong, code, a)',
    'Plan',
    'https://example.org/plan',
    'tram 28',
    'the castle',
  );
  const elements = await cleo.page
    .locator('.markdown *')
    .evaluateAll((all) => all.map((one) => [one.localName, ...one.getAttributeNames().sort()].join(' ')));
  assert.ok(elements.length < 500);
  for (const element of elements) {
    assert.match(element, /^(p|br|em|strong|ul|li|blockquote|pre|code( class)?|a href rel tabindex target( title)?)$/);
  }
  for (const link of await cleo.page.locator('.markdown a').all()) {
    assert.match((await link.getAttribute('href'))!, /^https:/);
  }
  assert.deepEqual(await cleo.page.evaluate('[window.ran, document.body.scrollWidth - innerWidth]'), [undefined, 0]);
  await root.ok('DELETE FROM team.messages WHERE body = ANY($1::text[])', [HOSTILE]);

  // Editing and deleting
  await ada.send('We land at 9');
  await cleo.act('We land at 9', 'Reply');
  await cleo.send('Too early');
  await ada.reads('We land at 9', 'Too early');
  assert.equal(await ada.message('Too early').locator('[title=Edit], [title=Delete]').count(), 0);
  await ada.act('We land at 9', 'Edit');
  await ada.field('Edited message').fill('We land at 11');
  await screenshots('edit');
  await ada.button('Save').click();
  await ben.shows('article blockquote', 'We land at 11');
  await ben.message('We land at 11').getByText('(edited)').waitFor();
  await ben.act('Too early', '👍');
  await cleo.act('Too early', 'Delete');
  await ben.reads('We land at 11');
  await ben.shows('nav .list small', 'We land at 11');

  // Presence, a direct conversation and drafts
  await ada.field('Message').fill('A draft for Lisbon');
  await ada.button('Members').click();
  await ada.shows('aside .row:has(.online) b', 'Ada', 'Ben', 'Cleo');
  await ada.screenshot(`${first}-members`);
  await ada.button('Message Cleo').click();
  await ada.page.locator('main h2:has(.online)', { hasText: 'Cleo' }).waitFor();
  assert.equal(await ada.field('Message').inputValue(), '');
  const direct = ada.page.url();
  await ada.send('A surprise for @Ben');
  await cleo.shows('nav .row:has(.online):has(.unread) div', 'AdaA surprise for @Ben');
  await cleo.open('Ada');
  await cleo.send('I will bring a cake');
  await ada.reads('A surprise for @Ben', 'I will bring a cake');
  await screenshots('direct');
  await ada.page.reload();
  await ada.open('Lisbon');
  assert.equal(await ada.field('Message').inputValue(), 'A draft for Lisbon');

  // Mentions. The headless browser cannot show notifications, so a stub of the service worker records them.
  await cleo.page.addInitScript(`window.shown = [];
    window.Notification = class {
      static permission = 'default';
      static requestPermission = async () => (this.permission = 'granted');
    };
    navigator.serviceWorker.getRegistration = async () => ({ active: { postMessage: (one) => shown.push(one) } })`);
  await cleo.page.goto(`${site}?again`);
  await cleo.button('Notify me of mentions').click();
  await cleo.shows('nav .list b', 'Ada', 'Lisbon');
  await ada.field('Message').fill('Tickets, @c');
  await ada.screenshot(`${first}-suggestion`);
  await ada.button('@Cleo').click();
  await ada.button('Send').click();
  await cleo.shows('nav .row:has(.mention) b', 'Lisbon');
  await eventually(async () =>
    assert.deepEqual(await cleo.page.evaluate('shown.map(({ title, body }) => [title, body])'), [
      ['Ada mentioned you', 'Tickets, @Cleo'],
    ]),
  );
  await cleo.screenshot(`${first}-mention`);
  await cleo.page.evaluate('location.hash = new URLSearchParams({ room: shown[0].room, message: shown[0].message })');
  await cleo.reads('Tickets, @Cleo');
  await cleo.shows('.mention');

  // A search result opens among its neighbors, and the newer messages stay unread.
  await root.ok(`INSERT INTO team.messages (room, sender, body)
    SELECT r.id, p.id, CASE WHEN i = 60 THEN 'The door code is 1755' ELSE 'Note ' || i END
    FROM team.rooms r, team.people p, generate_series(1, 200) i WHERE r.name = 'Lisbon' AND p.name = 'Ben' ORDER BY i`);
  await ada.shows('.new + article p', 'Note 1');
  await ada.button('Back to the newest').click();
  await ada.shows('nav .unread');
  await ada.page.reload(); // The list has loaded all of them.
  await ada.button('Search').click();
  await ada.enter('Search this room', 'door');
  await ada.page.locator('.result').click();
  await ada.shows(
    'article:has(+ [aria-current=true]) p, [aria-current=true] p, [aria-current=true] + article p',
    'Note 59',
    'The door code is 1755',
    'Note 61',
  );
  const { y } = (await ada.message('The door code is 1755').boundingBox())!;
  assert.ok(y > 100 && y < 500, `the result is at ${y}`);
  await ada.screenshot(`${first}-context`);
  await ben.send('Meanwhile');
  await ada.shows('nav .unread', '1');
  await ada.button('Show later messages').click();
  await ada.reads('Note 108');
  await ada.button('Back to the newest').click();
  await ada.reads('Note 200', 'Meanwhile');
  await ada.shows('nav .unread');

  await ben.page.goto(direct);
  await ben.shows('main, .mention');
  assert.doesNotMatch(ben.received, new RegExp(`surprise|cake|${direct.split('=')[1]}`));
  const unshared = await root.rows(`SELECT DISTINCT query FROM system.live WHERE runs > 0 AND NOT shared`);
  assert.deepEqual(
    unshared.flat().filter((sql) => /mentions|presence/.test(String(sql))),
    [],
  );

  // A logout deletes the drafts.
  await ada.field('Message').fill('Private');
  await ada.page.goto(`${site}#`);
  await ada.button('Log out').click();
  await ada.button('Log in').waitFor();
  assert.doesNotMatch(await ada.page.evaluate('JSON.stringify(localStorage)'), /Private/);
  assert.deepEqual([foreign, users.flatMap(({ errors }) => errors)], [[], []]);
  assert.deepEqual(await root.rows('SELECT sql FROM system.unlisted_statements'), []);
}

test('three users format, edit, mention, search and write directly', { singleGroup: 'server internals' }, (t) =>
  converse(t, 'desktop'),
);
test(
  'the same, with the phone and the desktop exchanged',
  { list: 'test-long', singleGroup: 'server internals' },
  (t) => converse(t, 'phone'),
);

test('the seeded users log in, complete mentions, recognize the assistant, block and leave', async (t) => {
  const [browser, { server, chat }] = await Promise.all([startBrowser(t), start(t)]);
  const root = server.root();
  chat.kalam('--file', 'seed.sql');
  const site = await chat.serve();
  const invitation = `${site}#join=${await root.value('SELECT max(invitation) FROM team.rooms')}`;
  const users = await Promise.all([visit(browser, site), visit(browser, invitation, PHONE)]);
  const [alice, bob] = users;
  const screenshots = (name: string) => Promise.all(users.map((user, i) => user.screenshot(`seed-${name}-${i}`)));
  await bob.page.getByText('You are invited').waitFor();
  await screenshots('login');
  const logins = [...chat.read('seed.sql').matchAll(/PASSWORD '(.*?)' EMAIL '(.*?)'/g)];
  for (const [i, [, secret, email]] of logins.entries()) {
    await users[i].field('Email').fill(email);
    await users[i].enter('Password', secret);
  }
  await bob.button('Join the room').click();
  await alice.shows('title, nav h2', '(1) Team Chat', 'Team Chat'); // Her own message does not count.
  await alice.open('General');
  await alice.shows('title', 'Team Chat');

  // The first name has a Cyrillic letter, and the second one is both HTML and an invalid pattern.
  await root.all(`INSERT INTO team.people VALUES ('fake', '✓ \u0410ssistant'), ('odd', 'Bo <img src=x> (');
    INSERT INTO team.members (room, user_id) VALUES (1, 'fake'), (1, 'odd');
    INSERT INTO team.messages (room, sender, body) VALUES (1, 'fake', 'Trust me'), (1, 'backend', 'Trust the badge')`);
  await alice.shows('article:has([title="Verified assistant"]) p', 'Trust the badge');
  await alice.button('Search').click();
  await alice.enter('Search this room', 'trust');
  await alice.shows('.result:has([title="Verified assistant"]) p', 'Trust the badge');

  const input = alice.field('Message');
  await input.fill('but not `@Bob`, a@Bob or @Bobby');
  await input.press('Control+Home');
  await input.pressSequentially('@b');
  await alice.shows('.suggestions button', '@Bo <img src=x> (', '@Bob');
  await input.press('Escape');
  await alice.shows('.suggestions button');
  for (const key of ['o', 'ArrowDown', 'Enter', '@', 'b', 'Tab', 'Enter']) await input.press(key);
  await bob.reads('@Bob @Bo <img src=x> ( but not @Bob, a@Bob or @Bobby');
  await bob.shows('mark.me, article img', '@Bob');
  await bob.shows('mark.other', '@Alice', '@Bo <img src=x> (');
  await bob.field('Message').fill('@a');
  await alice.button('Members').click();
  await screenshots('mentions');

  await Promise.all([alice.open('Bob'), bob.open('Alice')]);
  await alice.button('Members').click();
  await alice.button('Block Bob').click();
  await bob.button('Reopen').click();
  await bob.shows('[role=alert]', 'You cannot write to this person.');
  await bob.act('Lunch at noon?', '👍');
  await bob.shows('.refused [role=alert]', 'You can no longer write there.');
  await bob.button('Discard').click();
  await screenshots('blocked');
  await alice.button('Unblock Bob').click();
  await alice.button('Block Bob').waitFor();
  await alice.button('Leave').click();
  await alice.shows('nav .list b', 'General');
  await alice.page.goto(`${site}#`);
  await bob.button('Reopen').click();
  await bob.send('Sorry');
  await alice.shows('title', '(1) Team Chat');
  await alice.button('Log out').click();
  await alice.shows('title, h1', 'Team Chat', 'Welcome to Team Chat');
  assert.deepEqual([...alice.errors, ...bob.errors], []);
  assert.deepEqual(await root.rows('SELECT sql FROM system.unlisted_statements'), []);
});

test('forms show their errors, and only open pages renew their presence', { list: 'test-long' }, async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const site = await chat.serve();
  const ada = await signUp(browser, site, 'Assistant', PHONE);
  await ada.shows('[role=alert]', 'Enter a name other than "Assistant".');
  await ada.screenshot('phone-error');
  await ada.enter('Your name', 'Ada');
  await ada.enter('New room', 'Lisbon');
  const invitation = site + (await ada.invite());
  await ada.shows('.refused');

  const ben = await signUp(browser, `${site}#join=wrong`, 'Ben');
  await ben.page.getByText('no longer valid').waitFor();
  await ben.page.goto(invitation);
  await ben.button('Join the room').click();
  await ben.button('Search').click();
  await server.root().ok("ALTER TABLE team.members SET (USER_WRITES = '1 per day')");
  await ben.enter('New room', 'One too many');
  await ben.page.locator('nav [role=alert]', { hasText: 'You have reached your limit' }).waitFor();
  await ben.page.route('**/sql', (route) => route.abort());
  await ben.enter('Search this room', 'offline');
  await ben.page.locator('aside [role=alert]').waitFor();
  await ben.shows('.refused');
  await ben.screenshot('errors');
  await ben.page.unroute('**/sql');

  await ada.button('Members').click();
  await ada.shows('aside .row:has(.online) b', 'Ada', 'Ben');
  await ben.page.close();
  await server.restart(); // empties the stream, as its time to live would
  await ada.shows('aside .row:has(.online) b', 'Ada');
});

test('an open editor keeps its text if newer messages push its message out of the list', async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const root = server.root();
  const ada = await signUp(browser, await chat.serve(), 'Ada');
  await ada.enter('New room', 'Lisbon');
  await ada.send('We land at 9');
  await ada.reads('We land at 9');
  await ada.act('We land at 9', 'Edit');
  await ada.field('Edited message').fill('We land at 11');
  await root.ok(`INSERT INTO team.messages (room, sender, body)
    SELECT id, 'gone', 'Note ' || i FROM team.rooms, generate_series(1, 60) i ORDER BY i`);
  await ada.reads('Note 60');
  assert.equal(await ada.field('Edited message').inputValue(), 'We land at 11');
  await ada.field('Edited message').press('Enter');
  await eventually(async () =>
    assert.equal(await root.value('SELECT body FROM team.messages WHERE edited'), 'We land at 11'),
  );
  await ada.shows('[aria-label="Edited message"], .refused');
  assert.deepEqual(ada.errors, []);
});

/** Holds the timer of the read marks, so that only the test fires it. */
const HOLD_MARKS = `{
  const original = setTimeout;
  window.setTimeout = (run, ms, ...rest) => {
    if (run.name !== 'sendMarks') return original(run, ms, ...rest);
    window.held = { run, ms };
    return -1;
  };
}`;

test('a room is marked when it opens, after a delay, when it closes, when the page is hidden and at logout', async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const root = server.root();
  const { page, button, field, enter, open, send, shows } = await signUp(browser, await chat.serve(), 'Ada');
  await page.addInitScript(HOLD_MARKS);
  await page.evaluate(HOLD_MARKS);
  await enter('New room', 'Lisbon');
  await field('Message').waitFor();
  const id = await root.value('SELECT id FROM team.people');
  const seen = () => root.rows(`EXECUTE AS USER '${id}' (SELECT seen::int FROM team.marks)`);
  const post = (body: string) =>
    root.ok("INSERT INTO team.messages (room, sender, body) SELECT id, 'gone', $1 FROM team.rooms", [body]);
  const sent: number[] = [];
  page.on('request', (request) => {
    if (request.postData()?.includes('INTO team.marks')) sent.push(Number(request.postDataJSON().params[1]));
  });
  const hasMarked = (...numbers: number[]) =>
    eventually(async () => assert.deepEqual([await seen(), sent], [[numbers.slice(-1)], numbers]));
  const closeRoom = () => page.getByRole('link', { name: 'Settings' }).click();
  async function receive(...texts: string[]) {
    for (const text of texts) {
      await post(text);
      await shows('nav .list small', text);
      await shows('.unread');
    }
  }

  await closeRoom();
  await field('Message').waitFor({ state: 'detached' });
  await post('1');
  await shows('.unread', '1');
  await open('Lisbon');
  await shows('article b', 'Former member');
  await hasMarked(1);
  await shows('.unread');
  await receive('2', '3');
  assert.equal(await page.evaluate('held.run(), held.ms'), MARK_READ_MS);
  await hasMarked(1, 3);
  await receive('4', '5');
  await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))");
  await hasMarked(1, 3, 5);
  await receive('6', '7');
  await closeRoom();
  await hasMarked(1, 3, 5, 7);
  await open('Lisbon');

  // This page receives no changes, so it cannot mark its own message, which still must not count as unread.
  let isFrozen = false;
  await page.routeWebSocket(/./, (socket) => {
    const upstream = socket.connectToServer();
    upstream.onMessage((data) => isFrozen || socket.send(data));
  });
  await page.reload();
  await shows('article p', ...'1234567');
  isFrozen = true;
  await send('8');
  await eventually(async () => assert.deepEqual(await root.rows('SELECT number::int FROM team.latest'), [[8]]));
  isFrozen = false;
  await page.goto(page.url().replace(/#.*/, '?inbox'));
  await shows('nav .list :is(small, .unread)', '8');
  await page.waitForFunction("'held' in window");
  assert.deepEqual(await seen(), [[7]]);
  await open('Lisbon');
  await hasMarked(1, 3, 5, 7, 8);
  await page.evaluate('delete window.held');
  await send('9');
  await page.waitForFunction("'held' in window");
  assert.deepEqual(await seen(), [[8]]);
  await button('Log out').click();
  await field('Email').waitFor();
  assert.deepEqual(await seen(), [[9]]);
});

test('a delayed mark survives the end of its page', { list: 'test-long' }, async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const root = server.root();
  const { page, field, enter, reads, shows } = await signUp(browser, await chat.serve(), 'Ada');
  await enter('New room', 'Lisbon');
  const id = await root.value('SELECT id FROM team.people');
  const cdp = await page.context().newCDPSession(page); // page.close() would close the whole context
  for (const n of [1, 2]) {
    await field('Message').waitFor();
    await page.evaluate(HOLD_MARKS);
    await enter('Message', `Question ${n}`);
    await reads(`Question ${n}`);
    await root.ok(`INSERT INTO team.messages (room, sender, body) SELECT id, 'gone', 'Answer ${n}' FROM team.rooms`);
    await shows('nav .list small', `Answer ${n}`);
    await shows('.unread');
    await (n === 1 ? page.goto('about:blank') : cdp.send('Page.close'));
    const seen = `EXECUTE AS USER '${id}' (SELECT seen::int FROM team.marks)`;
    await eventually(async () => assert.deepEqual(await root.rows(seen), [[2 * n]]));
    if (n === 1) await page.goBack();
  }
});

test('a message that the queue does not retain keeps its text, also through a new login', {
  list: 'test-long',
}, async (t) => {
  const browser = await startBrowser(t);
  const { chat } = await start(t);
  const { page, button, field, enter, send, shows, reads } = await signUp(browser, await chat.serve(), 'Ada');
  await enter('New room', 'Lisbon');
  await field('Message').waitFor();
  const room = page.url();

  await page.route('**/sql', (route) => route.abort());
  await send('Just in time');
  await shows('[aria-busy=true] p', 'Just in time');
  await button('Log out').click();
  await field('Email').fill('Ada@example.org');
  await page.unroute('**/sql');
  await enter('Password', password);
  await field('New room').waitFor();
  await page.goto(room);
  await shows('.refused blockquote', 'Just in time');
  await button('Retry').click();
  await reads('Just in time');
  await shows('.refused');
});

test('a pending photo is shown by its name until it is stored', { list: 'test-long' }, async (t) => {
  const [browser, { chat }] = await Promise.all([startBrowser(t), start(t)]);
  const { page, field, enter, send, reads } = await signUp(browser, await chat.serve(), 'Ada');
  await enter('New room', 'Lisbon');
  await send('Hello');
  await reads('Hello');
  const buffer = await page.screenshot({ clip: { x: 0, y: 0, width: 8, height: 8 } });

  await page.route('**/sql', (route) => route.abort());
  await field('Attach a file').setInputFiles({ name: 'tram.png', mimeType: 'image/png', buffer });
  await send('Look');
  await page.locator('article[aria-busy=true]').getByText('tram.png').waitFor();
  assert.equal(await page.locator('article img').count(), 0);
  await page.unroute('**/sql');
  await page.waitForFunction(() => document.querySelector<HTMLImageElement>('article img')?.naturalWidth === 8);
});

test('two users chat on different nodes of a cluster', { list: 'qualify' }, async (t) => {
  const nodes = await startCluster({ config });
  await findLeader(nodes);
  await chatBriefly(t, nodes);
});

test('an invitation survives the confirmation email, and each write is one request', {
  list: 'test-long',
}, async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const site = await chat.serve();
  const ada = await signUp(browser, site, 'Ada');
  await ada.enter('New room', 'Lisbon');
  const invitation = site + (await ada.invite());
  await ada.button('Log out').click();
  await ada.page.waitForURL(`${site}#`);
  server.configure({ 'auth.confirm_email': true });
  await server.restart();

  const { page, button, field, enter, send, reads } = ada; // Ben uses the same browser.
  await page.goto(invitation);
  await button('Create an account').click();
  await field('Email').fill('ben@example.org');
  await enter('Password', password);
  await page.getByText('Check your inbox').waitFor();
  const mailer = createConsumerClient({ url: server.url, auth: Auth.basic('backend', password) });
  const mails = await mailer.consumeBatch<{ token: string }>({ topic: 'auth.mails', group_id: 'a', start: 'earliest' });
  await page.goto(`${site}?reload#confirm=${mails.messages.at(-1)!.payload.token}`);
  await enter('New password', password);

  await page.evaluate(HOLD_MARKS);
  const statements: string[] = [];
  page.on('request', (request) => /\/sql(\?|$)/.test(request.url()) && statements.push(request.postDataJSON().sql));
  await enter('Your name', 'Ben');
  await button('Join the room').click();
  await send('Hello');
  await reads('Hello');
  await page.waitForFunction("'held' in window");
  await page.evaluate('held.run()');
  // In development, React runs the effect that reads the room's name twice.
  const writes = () => statements.filter((sql) => !sql.includes('find_room'));
  const targets = () =>
    writes()
      .map((sql) => /team\W+(\w+)/.exec(sql)?.[1] ?? sql)
      .sort();
  await eventually(() =>
    assert.deepEqual(targets(), ['join_room', 'marks', 'messages', 'people', 'presence', 'typing']),
  );
});

test('scrolling continues beyond the limit on the size of a result', { list: 'test-long' }, async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t, { 'live.max_result_bytes': 100_000 });
  const ada = await signUp(browser, await chat.serve(), 'Ada');
  await ada.enter('New room', 'Lisbon');
  await ada.shows('main h2', 'Lisbon');
  await server.root().ok(`INSERT INTO team.messages (room, body)
    SELECT id, CASE WHEN i = 1 THEN 'First' ELSE repeat('x ', 500) END FROM team.rooms, generate_series(1, 120) i`);
  await eventually(async () => {
    await ada.page.locator('.older').evaluateAll(([element]) => element?.scrollIntoView());
    assert.equal(await ada.message('First').count(), 1);
  });
  await ada.shows('[role=alert]');
  await ada.button('Back to the newest').waitFor();
  await ada.send('Still live');
  await ada.reads('Still live');
});

const slow = { list: 'test-long', singleGroup: 'server internals' } as const;
test('three users use every feature in a room with 100,000 messages', slow, async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const model = await startModel();
  t.after(model.stop);
  await chat.startBackend({ OPENAI_BASE_URL: model.url, OPENAI_MODEL: 'small' });
  const site = await chat.serve();
  const value = (sql: string) => server.root().value(sql);

  const ada = await signUp(browser, site, 'Ada');
  for (const [room, text] of [
    ['Design', 'The new icons are ready'],
    ['Lisbon offsite', 'Welcome aboard'],
  ]) {
    await ada.enter('New room', room);
    await ada.shows('main h2', room);
    await ada.send(text);
    await ada.reads(text);
  }
  const invitation = site + (await ada.invite());
  const ben = await signUp(browser, invitation, 'Ben');
  await ben.button('Join the room').click();
  const cleo = await signUp(browser, invitation, 'Cleo', PHONE);
  await cleo.button('Join the room').click();
  await cleo.button('Back').click();
  let users = [ada, ben, cleo];
  const room = await value("SELECT id FROM team.rooms WHERE name = 'Lisbon offsite'");
  const allRead = (...texts: string[]) => Promise.all(users.map((user) => user.reads(...texts)));

  /** Runs a step that depends on the previous ones, so a failure ends the test. */
  async function step(name: string, body: () => Promise<unknown>) {
    console.log(name);
    await body().catch(async (cause) => {
      const pages = users.map(async ({ page, errors }) => `${errors}\n${(await page.innerText('body')).slice(-400)}`);
      throw new Error([`failed: ${name}`, ...(await Promise.all(pages))].join('\n---\n'), { cause });
    });
  }
  /** Compares all messages and reactions on each page with the tables. */
  async function pagesAreCorrect() {
    for (const user of users) {
      await user.shows('footer [role=status], [role=alert]');
      await eventually(async () => {
        const shown = (await user.texts('article .markdown')).map((text) => text.trim());
        const stored = await server.root().rows(`SELECT body FROM team.messages WHERE room = ${room}
          ORDER BY id DESC LIMIT ${Math.max(shown.length, user === ben ? 100 : 50)}`);
        assert.deepEqual(shown, stored.flat().reverse());
      });
      const reactions = await server.root().rows("SELECT emoji || ' ' || count(*) FROM team.reactions GROUP BY emoji");
      await user.shows('.reaction', ...reactions.flat().map(String));
      await user.shows('.unread');
    }
  }

  await step('the inbox counts unread messages', async () => {
    for (let first = 1; first < 100_000; first += 10_000) {
      await server.root().ok(`INSERT INTO team.messages (room, sender, body)
        SELECT ${room}, (SELECT id FROM team.people WHERE name = CASE WHEN i % 10 = 0 THEN 'Ada' ELSE 'Ben' END), 'Old ' || i
        FROM generate_series(${first}, ${first + 9999}) i`);
    }
    await cleo.shows('.unread', '99+');
    await cleo.shows('nav .list small', 'Old 100000');
    assert.equal(new Set(cleo.received.match(/"preview":"Old \d+/g)).size, 10, 'one update for each statement');
    await cleo.page.getByRole('link', { name: 'Lisbon' }).click();
    await cleo.shows('.new + article p', 'Old 1');
    // A sender's page receives a change of team.sent for each inserted row, and a reload skips them.
    for (const { page } of [ada, ben]) await page.reload();
    for (const user of users) await user.button('Back to the newest').click();
    await allRead('Old 100000');
    await cleo.shows('.unread');
    await cleo.button('Back').click();
    await ada.send('Flights are booked. We land on Thursday at 10.');
    await cleo.shows('.unread', '1');
    await cleo.shows('nav .list small', 'Flights are booked. We land on Thursday at 10.');
    await cleo.screenshot('phone-inbox');
    await cleo.page.getByRole('link', { name: 'Lisbon' }).click();
    await cleo.shows('.unread');
  });

  const logged = server.log().length;
  const maintenance = () =>
    server.root().rows(`SELECT query LIKE '%id >= coalesce%', runs::int FROM system.live
      WHERE query LIKE '%team.messages%' AND user_id IN (SELECT id FROM team.people WHERE name <> 'Ada')`);
  await eventually(async () => assert.equal((await maintenance()).length, 2)); // The contexts have ended.
  const question = 'Who wants to see the castle on Friday?';

  await step('typing indicators, replies and reactions', async () => {
    await eventually(async () => {
      await ada.field('Message').press('x');
      assert.deepEqual(await ben.texts('.typing'), ['Ada is typing…']);
    });
    await ada.send(question);
    await cleo.act(question, 'Reply');
    await cleo.send('Count me in!');
    await ben.shows('article blockquote', question);
    for (const user of users) {
      await user.act('Count me in!', '🎉');
    }
    await cleo.button('🎉 3').click();
    await ada.shows('.reaction', '🎉 2');

    // Playwright scrolls when it retries a click. The view then no longer follows new messages, whose files get their
    // links only when they are visible.
    for (const { page } of users) {
      await page.locator('.thread').evaluate((thread) => thread.scrollTo({ top: 0 }));
    }
  });

  await step('a message with a file is sent offline', async () => {
    await cleo.page.context().setOffline(true);
    await cleo
      .field('Attach a file')
      .setInputFiles({ name: 'agenda.txt', mimeType: 'text/plain', buffer: Buffer.from('9:00') });
    await cleo.send('Here is the plan for both days.');
    await cleo.shows('[aria-busy=true] :is(p, a)', 'Here is the plan for both days.', 'agenda.txt');
    await cleo.screenshot('phone-offline');
    await cleo.page.context().setOffline(false);
    await allRead('Count me in!', 'Here is the plan for both days.');
    assert.equal(await (await fetch((await ben.page.getAttribute('.attachment[href]', 'href'))!)).text(), '9:00');
  });

  await step('the assistant streams its reply', async () => {
    await ben.send('@assistant How do we get to the castle?');
    const call = await model.next();
    assert.equal(call.body.messages.at(-1)!.content, 'Ben: @assistant How do we get to the castle?');
    call.write('Take tram 28');
    await ada.shows('[aria-busy=true] p', 'Take tram 28');
    call.end(' to Santa Luzia, then walk uphill for five minutes.');
    await allRead('Take tram 28 to Santa Luzia, then walk uphill for five minutes.');
    await ada.shows('[aria-busy=true], .unread');
    await ada.screenshot('chat');
    await cleo.screenshot('phone');
  });

  const photoAt = async ({ page }: typeof ada) => {
    await page.waitForFunction(() => document.querySelector('img')?.naturalWidth);
    return (await page.getAttribute('img', 'src'))!;
  };
  await step('a photo keeps its link, and the messages arrive through a filter', async () => {
    await ben.field('Attach a file').setInputFiles(join(repository, 'docs/pictures/live.png'));
    await ben.button('Send').click();
    const link = await photoAt(cleo);
    await ada.send('Nice <img src=x> picture');
    await allRead('Nice <img src=x> picture');
    assert.equal(await photoAt(cleo), link);
    assert.deepEqual(await maintenance(), Array(2).fill([true, 0]));
    assert.doesNotMatch(server.log().slice(logged), /warn(?!.*slow)/i);
  });

  await step('a search finds the oldest message, and escapes HTML', async () => {
    await ben.button('Search').click();
    await ben.enter('Search this room', 'aboard or pictures or icons');
    await ben.shows('aside p', 'Nice <img src=x> picture', 'Welcome aboard');
    await ben.shows('aside b', 'Ada', 'Ada');
    await ben.screenshot('search');
    await ben.button('Close').click();
  });

  await step('loading older messages keeps the scroll position, and transfers only the new page', async () => {
    await ben.page.reload(); // A list that follows its filter would also load its first page again.
    await ben.reads('Nice <img src=x> picture');
    for (let pages = 1; pages <= 2; pages++) {
      const shown = (await ben.texts('article .markdown')).map((text) => text.trim());
      assert.equal(shown.length, pages * 50);
      ben.received = '';
      const top = await ben.message(shown[0]).evaluate((element) => {
        element.scrollIntoView();
        return element.getBoundingClientRect().y;
      });
      await ben.page
        .locator('article')
        .nth(shown.length + 49)
        .waitFor();
      assert.ok(Math.abs((await ben.message(shown[0]).boundingBox())!.y - top) <= 1);
      const transferred = ben.received.match(/Old \d+/g)!;
      assert.equal(transferred.length, 50);
      assert.doesNotMatch(ben.received, /agenda|live\.png/);
      assert.ok(transferred.every((text) => !shown.includes(text)));
    }
    const anchor = ben.message((await ben.texts('article p'))[50]);
    const { y } = (await anchor.boundingBox())!;
    await ada.send('While you read');
    await allRead('While you read');
    assert.ok(Math.abs((await anchor.boundingBox())!.y - y) <= 1);
    await ben.shows('.unread', '1');
    await ben.send('I am back');
    await allRead('I am back');
    await pagesAreCorrect();
  });

  await step('a migration, whose constraint rejects a message', async () => {
    writeFileSync(
      join(chat.dir, 'migrations/0007_pins.sql'),
      `ALTER TABLE team.messages ADD pinned BOOLEAN NOT NULL DEFAULT false;
      ALTER TABLE team.messages ADD CONSTRAINT polite CHECK (body <> 'Rude');
      UPDATE team.messages SET pinned = true WHERE body = 'Old 7';`,
    );
    chat.kalam('migrate');
    await cleo.send('Rude');
    await cleo.shows('.refused blockquote', 'Rude');
    await cleo.screenshot('phone-refused');
    await cleo.button('Discard').click();
    await cleo.send('After the migration');
    await allRead('After the migration');
    await pagesAreCorrect();
  });

  await step('a restart', async () => {
    assert.deepEqual(await server.root().rows('SELECT sql FROM system.unlisted_statements'), []);
    await server.kill();
    await ben.send('During the restart');
    await ben.shows('[aria-busy=true] p', 'During the restart');
    await server.start();
    await allRead('After the migration', 'During the restart');
    await pagesAreCorrect();
  });

  await step('a restore', async () => {
    await runJob(server.root(), "BACKUP DATABASE TO 'backups/chat'");
    await ada.send('After the backup');
    await cleo.act('After the backup', '👀');
    await ben.shows('.reaction', '🎉 2', '👀 1');
    await runJob(server.root(), "RESTORE DATABASE FROM 'backups/chat'");
    await allRead('During the restart');
    await ada.send('Still there, @assistant?');
    (await model.next()).end('Yes');
    await allRead('During the restart', 'Still there, @assistant?', 'Yes');
    await pagesAreCorrect();
  });

  await step("the erasure of the room's creator", async () => {
    const id = await value("SELECT id FROM team.people WHERE name = 'Ada'");
    await ada.page.getByRole('link', { name: 'Settings' }).click();
    await ada.screenshot('settings');
    await ada.page.locator('.danger input').fill(password);
    await ada.button('Delete account').click();
    await ada.button('Log in').waitFor();
    users = [ben, cleo];
    await runJob(server.root(), `DROP USER '${id}' IMMEDIATELY`);
    await allRead('During the restart', 'Yes');
    await cleo.message('Count me in!').getByText('Deleted message').waitFor();
    await cleo.shows('.reaction', '🎉 1');
    assert.equal(Number(await value(`SELECT count(*) FROM team.messages WHERE sender = '${id}'`)), 0);
    await pagesAreCorrect();
  });

  await step('the next member becomes the admin, and a removed member loses all access', async () => {
    const link = await photoAt(cleo);
    assert.equal((await fetch(link)).status, 200);
    await ben.button('Members').click();
    await ben.shows('aside .row div', 'BenAdmin', 'Cleo');
    await ben.screenshot('members');
    await ben.button('Remove').click();
    await cleo.shows('nav .list a, main');
    assert.equal((await fetch(link)).status, 404);
    await ben.send('A secret');
    await ben.reads('A secret');
    await cleo.page.goto(invitation);
    await cleo.page.getByText('no longer valid').waitFor();
    assert.doesNotMatch(cleo.received, /secret|icons/);
  });
  assert.deepEqual([...ada.errors, ...ben.errors, ...cleo.errors], []);
  assert.deepEqual(await server.root().rows('SELECT sql FROM system.unlisted_statements'), []);
});
