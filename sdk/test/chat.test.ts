// Tests examples/chat with three users in a browser, on a single server and with each user on a different cluster node.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { after, before } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { createClient, type KalamError } from '@kalamdb/client';
import type { Browser } from 'playwright-core';
import { findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { openBrowser } from './lib/browser.js';
import { blocks } from './lib/documents.js';
import { startExample } from './lib/example.js';

const dir = resolve(import.meta.dirname, '../../examples/chat');
const picture = resolve(import.meta.dirname, '../../docs/pictures/live.png');
const config = { 'auth.allow_signup': true, 'auth.confirm_email': false };

let browser: Browser;
before(async () => void (browser = await openBrowser()));
after(() => browser.close());

test('the chat example stays short, and its documentation page has the same SQL', () => {
  const all = (ending: RegExp) =>
    readdirSync(dir)
      .filter((name) => ending.test(name))
      .map((name) => readFileSync(join(dir, name), 'utf8'))
      .join('');
  const lines = (text: string) => text.trimEnd().split('\n');
  assert.ok(lines(all(/\.sql$/)).length < 60);
  assert.ok(lines(all(/\.tsx?$/)).length < 150);
  const statements = (sql: string) => lines(sql).filter((line) => line && !line.startsWith('--'));
  assert.deepEqual(statements(blocks('docs/guides/group-chat.md', 'sql')), statements(all(/\.sql$/)));
});

test('the users in the README can log in to a server with the default settings', async (t) => {
  const server = await Server.start();
  const example = await startExample('chat', server);
  t.after(async () => {
    example.stop();
    await server.stop();
  });
  for (const email of ['maya@example.org', 'theo@example.org']) {
    const { user } = await createClient({ url: server.url }).login({ email, password: 'Change-Me-7!' });
    assert.equal(user.role, 'user');
  }
});

/**
 * Signs up a user in a new page. The page's script contains the URL of the server `named`, which is rewritten so that
 * the page connects to `node`.
 */
async function signUp(name: string, site: string, named: Server, node: Server) {
  const account = { email: `${name}@example.org`, password: 'a long password' };
  const page = await (await browser.newContext()).newPage();
  const pageErrors: string[] = [];
  let received = ''; // all WebSocket messages that the page has received
  page.on('pageerror', (error) => pageErrors.push(String(error)));
  page.on('websocket', (socket) =>
    socket.on(
      'framereceived',
      ({ payload }) => (received += typeof payload === 'string' ? payload : gunzipSync(payload)),
    ),
  );
  await page.route('**/page.js', async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, body: (await response.text()).replaceAll(named.url, node.url) });
  });
  const enter = async (label: string, text: string) => {
    await page.getByPlaceholder(label).fill(text);
    await page.getByPlaceholder(label).press('Enter');
  };
  await page.goto(site);
  await page.getByPlaceholder('Email').fill(account.email);
  await page.getByPlaceholder('Password').fill(account.password);
  await page.getByText('Sign up').click();
  await enter('Your name', name);

  /** A client for the same user that bypasses the page. */
  const client = createClient({ url: node.url });
  const {
    user: { id },
  } = await client.login(account);
  const shows = (selector: string, ...texts: string[]) =>
    eventually(async () => assert.deepEqual(await page.locator(selector).allTextContents(), texts, name), 20_000);
  await eventually(async () => assert.equal((await client.sql`SELECT 1 FROM team.people WHERE id = ${id}`).length, 1));
  return {
    id,
    page,
    client,
    pageErrors,
    enter,
    shows,
    received: () => received,
    send: (text: string) => enter('Message', text),
    reads: (...texts: string[]) => shows('li[aria-busy=false] p', ...texts),
    open: () => page.locator('nav > button').click(),
    /** Resolves to the URL of the photo after the browser has loaded the image. */
    photo: async () =>
      (
        await page.waitForFunction(() => {
          const image = document.querySelector('img');
          return image?.naturalWidth && image.src;
        })
      ).jsonValue() as Promise<string>,
  };
}
type Person = Awaited<ReturnType<typeof signUp>>;

/**
 * Checks that the policies block unauthorized statements. `owner` and `member` are in the room, and `outsider` is not.
 */
async function checkPolicies(owner: Person, member: Person, outsider: Person): Promise<void> {
  const [{ id: room }] = await owner.client.sql<{ id: string }>`SELECT id FROM team.rooms`;
  const outcome = ({ client }: Person, sql: string) =>
    client.query(sql).then(
      ({ results }) => results[0]!.row_count,
      (error: KalamError) => error.sqlstate,
    );
  const attempts: [Person, string, string | number][] = [
    [member, `INSERT INTO team.messages (room, sender, body) VALUES (${room}, '${owner.id}', 'x')`, '42501'],
    [member, `INSERT INTO team.messages (room, sender, body) VALUES (${room}, 'assistant', 'x')`, '42501'],
    [member, `INSERT INTO team.typing (room, sender) VALUES (${room}, '${owner.id}')`, '42501'],
    [member, `INSERT INTO team.people VALUES ('somebody', 'Else')`, '42501'],
    [member, `INSERT INTO team.rooms (name, owner) VALUES ('x', '${owner.id}')`, '42501'],
    [member, `UPDATE team.people SET name = 'x' WHERE id = '${owner.id}'`, 0],

    [member, `INSERT INTO team.messages (room, sent_at, body) VALUES (${room}, '2020-01-01', 'x')`, '42501'],
    [member, `UPDATE team.messages SET body = 'x' WHERE TRUE`, 0],
    [owner, 'DELETE FROM team.messages WHERE TRUE', 0],
    [
      owner,
      `INSERT INTO team.messages (id, room) SELECT id, room FROM team.messages
      ON CONFLICT (id) DO UPDATE SET body = 'x'`,
      '42501',
    ],

    [outsider, `INSERT INTO team.members (room, user_id) VALUES (${room}, '${outsider.id}')`, '42501'],
    [member, `INSERT INTO team.members (room, user_id) VALUES (${room}, '${outsider.id}')`, '42501'],
    [member, 'DELETE FROM team.members WHERE TRUE', 0],
    [member, `UPDATE team.members SET room = 0 WHERE TRUE`, 0],
    [member, `UPDATE team.rooms SET owner = '${member.id}' WHERE TRUE`, 0],
    [outsider, `INSERT INTO team.rooms (id, name) VALUES (${room}, 'x')`, '23505'],
    [outsider, `INSERT INTO team.messages (room, body) VALUES (${room}, 'x')`, '42501'],
    [outsider, `INSERT INTO team.typing (room) VALUES (${room})`, '42501'],
    ...['rooms', 'members', 'messages', 'marks', 'typing'].map((table): [Person, string, number] => [
      outsider,
      `SELECT * FROM team.${table}`,
      0,
    ]),
  ];
  for (const [user, sql, expected] of attempts) {
    assert.equal(await outcome(user, sql), expected, sql);
  }
}

async function chat(nodes: Server[], site: string): Promise<void> {
  const people = await Promise.all(
    ['Ada', 'Ben', 'Cleo'].map((name, i) => signUp(name, site, nodes[0]!, nodes[i % nodes.length]!)),
  );
  const [ada, ben, cleo] = people as [Person, Person, Person];

  // Ada creates a room and invites Ben, whose page counts the unread messages.
  await ada.enter('New room', 'Lisbon');
  await ada.enter('Invite', 'Ben');
  await ada.shows('header button:enabled', 'Ben');
  await ada.send('Are you coming?');
  await ada.reads('Are you coming?');
  await ada.page.setInputFiles('input[type=file]', picture);
  await ben.shows('nav mark', '2');
  await ben.open();
  const link = await ben.photo();
  await ben.send('Yes');
  const history = ['Are you coming?', '', 'Yes'];
  await Promise.all([ada.reads(...history), ben.reads(...history)]);
  for (const { client } of [ada, ben]) {
    await eventually(async () => {
      const marks = await client.sql`SELECT seen = (SELECT max(_seq) FROM team.messages) AS is_read FROM team.marks`;
      assert.deepEqual(marks, [{ is_read: true }]);
    });
  }
  await ben.page.reload();
  await ben.shows('nav > button', 'Lisbon');
  await ada.send('Good');
  history.push('Good');
  await ben.shows('nav mark', '1');
  await ben.open();

  await eventually(async () => {
    await ada.page.getByPlaceholder('Message').press('x');
    assert.deepEqual(await ben.page.locator('.typing b').allTextContents(), ['Ada']);
  });
  await checkPolicies(ada, ben, cleo);
  assert.doesNotMatch(cleo.received(), /Lisbon|coming/);

  // Cleo joins and can read the history. Ben is removed and loses access to all rows and files of the room.
  await ada.enter('Invite', 'Cleo');
  await cleo.open();
  await cleo.reads(...history);
  assert.equal((await fetch(link)).status, 200);
  const [{ room }] = await ben.client.sql<{ room: string }>`SELECT room FROM team.members`;
  const watches = ['messages', 'typing', 'members'].map((table) => ben.client.watch(`team.${table}`));
  let shown = '';
  watches.forEach((watch) => watch.subscribe(({ rows }) => (shown += JSON.stringify(rows))));
  await Promise.all(watches.map((watch) => watch.ready()));
  await ada.page.locator('header button', { hasText: 'Ben' }).click();
  await ben.shows('nav > button, main');
  assert.equal((await fetch(link)).status, 404);
  assert.equal((await fetch(await cleo.photo())).status, 200);
  await assert.rejects(ben.client.insert('team.messages', { room, body: 'Wait' }), { sqlstate: '42501' });

  // The assistant's reply is streamed as a draft, and is then stored as a message.
  const answer = 'You asked "a secret". I am a stand-in: a model would know.';
  await cleo.send('@assistant a secret');
  history.push('@assistant a secret', answer);
  await Promise.all([ada.reads(...history), cleo.reads(...history)]);
  assert.ok(new Set(ada.received().match(/"draft":"You(\\.|[^"])*/g)).size > 2);
  await ada.shows('.typing');
  assert.deepEqual(
    watches.map((watch) => watch.getSnapshot().rows),
    [[], [], []],
  );
  assert.doesNotMatch(ben.received() + shown, /secret|You asked/);

  await cleo.page.context().setOffline(true);
  await cleo.send('From the tunnel');
  await cleo.shows('li[aria-busy=true] p', 'From the tunnel');
  await cleo.page.context().setOffline(false);
  history.push('From the tunnel');
  await Promise.all([ada.reads(...history), cleo.reads(...history)]);

  assert.equal(Number(await nodes[0]!.root().value('SELECT count(*) FROM team.messages')), history.length);
  assert.deepEqual(
    people.flatMap(({ pageErrors }) => pageErrors),
    [],
  );
  await Promise.all(people.flatMap(({ page, client }) => [page.context().close(), client.disconnect()]));
}

for (const [where, tier] of [
  ['one server', 'slow'],
  ['a cluster', 'long'],
] as const) {
  test(`three users chat on ${where}`, { tier }, async () => {
    const nodes = where === 'a cluster' ? await startCluster({ config }) : [await Server.start({ config })];
    await (nodes.length > 1 && findLeader(nodes));
    const example = await startExample('chat', nodes[0]!);
    try {
      await chat(nodes, example.url);
    } finally {
      example.stop();
      await Promise.all(nodes.map((node) => node.stop()));
    }
  });
}
