// Tests the inbox, the panels and the settings of the template team-chat, on the screen and in the database. If
// SCREENSHOTS names a directory, the tests save pictures of the pages there.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { Auth, type Client, createClient, LogLevel } from '@kalamdb/client';
import type { TeamSent } from '../../examples/team-chat/web/src/kalam.js';
import * as page from '../../examples/team-chat/web/src/queries.js';
import { parseStatements } from '../../tests/it/lib/chat_load.js';
import { flushAll } from '../../tests/it/lib/cold.js';
import { erase } from '../../tests/it/lib/erasure.js';
import { eventually } from '../../tests/it/lib/random.js';
import { cleanEnv, cliBinary, makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { openBrowser } from './lib/browser.js';
import { startModel } from './lib/openai.js';
import { createChat, openDevice, password, visit } from './lib/team_chat.js';
import { settle } from '../../tests/it/lib/settle.js';
import { workOf } from '../../tests/it/lib/work.js';

const long = { list: 'test-long', timeout: 600_000 } as const;
const SCREENS = {
  desktop: {},
  phone: { viewport: { width: 390, height: 800 }, isMobile: true, hasTouch: true },
};

/** Starts a chat with the room General, whose admin is Ben, and a direct conversation between Ada and Ben. */
async function start(t: TestContext, config = {}) {
  const server = await Server.start({ config: { 'security.user_statements': 'listed', ...config } });
  t.after(() => server.stop());
  const [chat, root] = [await createChat(t, server), server.root()];
  for (const id of ['ben', 'ada', 'cem']) {
    await root.all(`CREATE USER '${id}' PASSWORD '${password}' EMAIL '${id}@example.org';
      INSERT INTO team.people VALUES ('${id}', initcap('${id}'))`);
  }
  await root.all(`INSERT INTO team.rooms (id, name) VALUES (1, 'General');
    INSERT INTO team.rooms (id, invitation) VALUES (2, NULL);
    INSERT INTO team.members (room, user_id, peer)
      VALUES (1, 'ben', NULL), (1, 'ada', NULL), (1, 'cem', NULL), (2, 'ada', 'ben'), (2, 'ben', 'ada')`);
  const post = (body: string, room = 1) =>
    root.ok("INSERT INTO team.messages (room, sender, body) VALUES ($1, 'ben', $2)", [room, body]);
  const connect = (id: string) =>
    createClient({ url: server.url, auth: Auth.basic(id, password), logLevel: LogLevel.None });
  const invitation = () => root.value('SELECT invitation FROM team.rooms WHERE id = 1');
  return { server, chat, root, post, connect, invitation };
}

/** Returns the inbox row of the room with the newest message. */
async function readNewestRoom(client: Client) {
  const queries: string[] = [page.ROOMS, page.INBOX, page.MARKS, page.SENT, page.REMAINING];
  const results = await Promise.all(queries.map((sql) => client.sql(sql)));
  return page.combineInbox(...(results as unknown as Parameters<typeof page.combineInbox>))[0];
}
const countUnread = async (client: Client) => (await readNewestRoom(client)).unread;

async function startBrowser(t: TestContext) {
  const browser = await openBrowser();
  t.after(() => browser.close());
  return browser;
}

for (const [screen, options] of Object.entries(SCREENS)) {
  test(`the inbox, the search, the settings and a removal work on a ${screen}`, long, async (t) => {
    const [browser, team] = await Promise.all([startBrowser(t), start(t)]);
    const { root, post, connect, invitation } = team;
    const ada = await openDevice(t, { browser, ...team }, 'ada@example.org', options);
    const goTo = (hash: string) => ada.page.evaluate(`location.hash = '${hash}'`);
    const becomes = (sql: string, value: unknown) => eventually(async () => assert.equal(await root.value(sql), value));
    const questions: string[] = [];
    ada.page.on('dialog', (dialog) => questions.push(dialog.message()));
    async function screenshot(name: string) {
      for (const colorScheme of process.env.SCREENSHOTS ? (['light', 'dark'] as const) : []) {
        await ada.page.emulateMedia({ colorScheme });
        await ada.page.screenshot({ path: join(process.env.SCREENSHOTS!, `${screen}-${name}-${colorScheme}.png`) });
      }
    }

    // Messages that arrive one by one can be read offline.
    for (const [i, body] of ['One', 'Two', 'Three'].entries()) {
      await post(body);
      await ada.shows('nav .unread', `${i + 1}`);
      await eventually(() => assert.ok(ada.received.includes(`"body":"${body}"`)));
    }
    await ada.network.setOnline(false);
    await ada.open('General');
    await ada.reads('One', 'Two', 'Three');
    await ada.button('Search').click();
    await ada.enter('Search this room', 'One');
    assert.doesNotMatch(await ada.page.locator('aside [role=alert]').innerText(), /fetch/i);
    await ada.page.goBack();
    await ada.shows('main h2, aside', 'General');
    await ada.network.setOnline(true);

    // The search finds prefixes and file names, and continues after 50 results.
    await root.ok(
      "INSERT INTO team.messages (room, sender, body) SELECT 1, 'ben', 'Kubernetes ' || i FROM generate_series(1, 60) i",
    );
    await connect('ben').insert('team.messages', {
      room: 1,
      body: 'Here',
      attachment: new File(['x'], 'Q3_budget.pdf'),
    });
    await ada.button('Search').click();
    await ada.enter('Search this room', 'budget');
    await ada.shows('.result p', 'Q3_budget.pdf');
    await ada.enter('Search this room', 'kube');
    await ada.button('Show older results').scrollIntoViewIfNeeded();
    await screenshot('search');
    await ada.button('Show older results').click();
    await ada.shows('.result p, aside .list form', ...Array.from({ length: 60 }, (_, i) => `Kubernetes ${60 - i}`));
    await ada.enter('Search this room', 'budget');
    await ada.shows('.result p', 'Q3_budget.pdf');
    await ada.button('Close').click();
    await ada.shows('aside');
    await ada.button('Search').click();
    await ada.shows('.result p', 'Q3_budget.pdf');
    await ada.button('Close').click();
    await ada.shows('aside');

    // A muted room is marked, and does not count in the title.
    await ada.button('Mute').click();
    await becomes('SELECT room::int FROM team.mutes', 1);
    await goTo('');
    await ada.shows('main');
    await Promise.all([post('Noise'), post('Lunch?', 2)]);
    await ada.shows('nav .row:has([title=Muted]):has(.unread) b', 'General');
    await ada.shows('title', '(1) Team Chat');
    await screenshot('inbox');

    // The headless browser has no notifications, so a stub records them.
    await ada.page.addInitScript(`window.shown = [];
      window.Notification = { permission: 'granted', requestPermission: async () => 'granted' };
      navigator.serviceWorker.getRegistration = async () => ({ active: { postMessage: (one) => shown.push(one.body) } })`);
    await goTo('settings');
    await ada.page.reload();
    await ada.enter('Your name', 'Assistant');
    await ada.shows('[role=alert]', 'Enter a name other than "Assistant".');
    await ada.enter('Your name', 'Maria Fernanda de los Angeles Rodriguez Garcia');
    await ada.shows('[role=alert]', 'A name can have 40 characters.');
    await ada.enter('Your name', '\u200b');
    await ada.shows('[role=alert]', 'Enter a name for yourself.');
    await ada.enter('Your name', 'Ada \u00a0L');
    await ada.shows('nav footer b', 'Ada L');
    await becomes("SELECT count(*)::int FROM team.members WHERE name = 'Ada L'", 2);
    await eventually(async () => assert.equal(await ada.field('Your name').inputValue(), 'Ada L'));
    await ada.button('Turn off').click();
    await ada.button('Turn on').waitFor();
    await screenshot('settings');
    await ada.page.reload();
    await ada.shows(
      'nav .list small',
      ...(await root.rows('SELECT preview FROM team.latest ORDER BY message DESC')).flat().map(String),
    );
    await post('Off @Ada L', 2);
    await ada.shows('nav .row:has(.mention) b', 'Ben');
    await ada.button('Turn on').click();
    await ada.button('Turn off').waitFor();
    await post('On @Ada L', 2);
    await eventually(async () => assert.deepEqual(await ada.page.evaluate('shown'), ['On @Ada L']));

    // Leaving keeps the invitation. A removal replaces it, and the inbox reports the message that was waiting.
    const code = await invitation();
    await goTo('room=1');
    await ada.button('Members').click();
    await ada.shows('aside .row:has(small) b', 'Ben');
    assert.equal(await ada.button('Replace link').count(), 0);
    await ada.button('Leave').click();
    await ada.shows('nav .list b', 'Ben');
    assert.deepEqual([questions, await invitation()], [['Leave General? You need a link to return.'], code]);
    await goTo(`join=${code}`);
    await ada.button('Join the room').click();
    await ada.reads('Noise');
    await ada.network.setOnline(false);
    await ada.send('Too late');
    await ada.message('Too late').waitFor();
    await connect('ben').call('team.remove_member', { room_id: 1, member: 'ada' });
    assert.notEqual(await invitation(), code);
    await ada.network.setOnline(true);
    await ada.page.getByText('Not sent to General').waitFor();
    await screenshot('removed');
    await ada.open('Ben');
    await ada.shows('nav .refused blockquote', 'Too late');
    await ada.shows('main .refused');

    // A message to an account that was deleted meanwhile is rejected, and the conversation closes.
    await ada.reads('On @Ada L');
    await root.ok("DROP USER 'ben'");
    await ada.send('Still there?');
    await ada.shows('main .refused :is([role=alert], blockquote)', 'This account has been deleted.', 'Still there?');
    await ada.shows('.closed', 'This conversation is closed, because the other account has been deleted.');
    await becomes("SELECT count(*)::int FROM team.messages WHERE sender = 'ada'", 0);
    await becomes("SELECT count(*)::int FROM team.members WHERE status = 'closed'", 2);
    await screenshot('deleted');

    // The admin replaces the link.
    await goTo('');
    await ada.enter('New room', 'Mine');
    await ada.shows('main h2', 'Mine');
    await ada.button('Members').click();
    const link = await ada.field('Invitation link').inputValue();
    await ada.button('Replace link').click();
    await eventually(async () => {
      const shown = await ada.field('Invitation link').inputValue();
      assert.ok(
        shown !== link &&
          shown.endsWith(String(await root.value("SELECT invitation FROM team.rooms WHERE name = 'Mine'"))),
      );
    });
    await screenshot('members');
    assert.deepEqual([ada.errors, await root.rows('SELECT sql FROM system.unlisted_statements')], [[], []]);
  });
}

test("the next user of a browser is not offered the previous one's invitation", long, async (t) => {
  const [browser, { chat, invitation }] = await Promise.all([startBrowser(t), start(t, { 'auth.allow_signup': true })]);
  const site = await chat.serve();
  const user = await visit(browser, `${site}#join=${await invitation()}`);
  await user.button('Create an account').click();
  await user.field('Email').fill('new@example.org');
  await user.enter('Password', password);
  await user.page.getByText('Check your inbox').waitFor();
  await user.page.goto(`${site}?next`);
  await user.field('Email').fill('cem@example.org');
  await user.enter('Password', password);
  await user.shows('nav .list b', 'General');
  assert.equal(new URL(user.page.url()).hash, '');

  // A declined invitation leaves the history, and a saved one expires.
  await user.page.evaluate(`location.hash = 'join=${await invitation()}'`);
  await user.button('Not now').click();
  await user.shows('nav .list b', 'General');
  await user.page.goBack();
  assert.equal(new URL(user.page.url()).hash, '');
  assert.match(await user.page.evaluate<string>('JSON.stringify(localStorage)'), /new@example/);
  await user.page.clock.setSystemTime(Date.now() + 25 * 3_600_000);
  await user.page.reload();
  await user.page.waitForFunction("!JSON.stringify(localStorage).includes('new@example')");
});

test('a page follows one unread room at a time, and shows the draft of a room that it has lost', long, async (t) => {
  const [browser, team] = await Promise.all([startBrowser(t), start(t)]);
  const { root, post, connect } = team;
  const ada = await openDevice(t, { browser, ...team }, 'ada@example.org');
  const receives = (body: string) => eventually(() => assert.ok(ada.received.includes(`"body":"${body}"`)));
  const followed = "SELECT count(*)::int FROM system.live WHERE query LIKE '%number FROM team.messages%'";
  await post('First').then(() => receives('First'));
  await post('Second', 2).then(() => receives('Second'));
  await eventually(async () => assert.equal(await root.value(followed), 1));
  await post('Next turn').then(() => receives('Next turn'));

  await ada.open('General');
  await ada.field('Message').fill('Half a thought');
  await connect('ben').call('team.remove_member', { room_id: 1, member: 'ada' });
  await ada.shows('nav > [role=status]', 'You are no longer a member of General.');
  await ada.shows('nav .refused :is(strong, blockquote)', 'Not sent to General', 'Half a thought');
  await ada.button('Discard').click();
  await ada.open('Ben');
  await ada.shows('.refused');
  await ada.field('Message').fill('Wait');
  await connect('ben').call('team.block_person', { other: 'ada' });
  await ada.shows('main .refused blockquote', 'Wait');
  assert.deepEqual(ada.errors, []);
});

test('a user with many rooms can change the name, and own messages are not unread', async (t) => {
  const { server, root, post, connect } = await start(t);
  const ada = connect('ada');
  await root.all(`INSERT INTO team.rooms (id, name) SELECT i, 'Room' FROM generate_series(3, 150) i;
    INSERT INTO team.members (room, user_id) SELECT i, 'ada' FROM generate_series(3, 150) i`);
  for (const new_name of ['Ada K', 'Ada L']) await ada.call('team.set_name', { new_name });
  await ada.call('team.block_person', { other: 'ben' });

  const send = (sender: string, count: number) =>
    root.ok(
      `INSERT INTO team.messages (room, sender, body) SELECT 1, '${sender}', 'x' FROM generate_series(1, ${count})`,
    );
  await post('Unread');
  await send('ada', 150);
  assert.equal(await countUnread(ada), 1);
  await send('ben', 250);
  await root.ok('DELETE FROM team.messages WHERE number > 151 AND number <= 398');
  assert.equal(await countUnread(ada), 4);

  // A large statement sends the sender's pages no change for the messages that they do not count.
  const socket = await Socket.open(await server.login('ada'), { path: '/v1/ws', keep: false });
  t.after(() => socket.drop());
  const newest: number[] = [];
  socket.onMessage = ({ rows = [] }) => newest.push(...(rows as TeamSent[]).map(({ numbers }) => numbers[0]!));
  socket.send({ type: 'subscribe', subscription: { id: 'sent', sql: page.SENT } });
  await eventually(async () => assert.equal(await root.value('SELECT count(*)::int FROM system.live'), 1));
  await send('ada', 1000);
  await eventually(() => assert.equal(newest.at(-1), 1401));
  assert.ok(newest.length <= 201, `${newest.length} changes`);
  assert.equal(await countUnread(ada), 0);
});

test('a page removes the own messages up to the mark from team.sent, and the counts stay right', async (t) => {
  const [browser, team] = await Promise.all([startBrowser(t), start(t)]);
  const { root, post, connect } = team;
  const [ada, ben] = ['ada', 'ben'].map(connect);
  await root.ok("INSERT INTO team.messages (room, sender, body) SELECT 1, 'ada', 'x' FROM generate_series(1, 20)");
  await post('Read').then(() => post('Unread'));
  await ada.insert('team.messages', { room: 1, body: 'Own' });
  await post('Unread too');
  const stored = () => root.rows('SELECT user_id, numbers FROM team.sent ORDER BY 1');
  const device = await openDevice(t, { browser, ...team }, 'ada@example.org');
  await device.shows('.unread', '3');
  await ada.sql(page.MARK_READ as string, [1, 21]);
  const expected = [
    ['ada', [23]],
    ['ben', [24, 22, 21]],
  ];
  await eventually(async () => assert.deepEqual(await stored(), expected));
  await device.shows('.unread', '2');
  assert.equal(await countUnread(ada), 2);

  // A call changes only the caller's row.
  await ben.sql(page.TRIM_SENT as string, [1, null]);
  assert.deepEqual(await stored(), expected);
  await ben.sql(page.TRIM_SENT as string, [1, 100]);
  assert.deepEqual(await stored(), [expected[0], ['ben', []]]);
  await ben.insert('team.messages', { room: 1, body: 'Again' });
  assert.deepEqual(await stored(), [expected[0], ['ben', [25]]]);
});

test("a sender's own insert maintains the inbox, unless it is rejected or skipped", async (t) => {
  const { root, connect } = await start(t);
  const ada = connect('ada');
  const inbox = () =>
    root.rows('SELECT total::int, number::int, preview FROM team.counters JOIN team.latest USING (room)');
  await ada.insert('team.messages', { room: 1, body: '', attachment: new File(['x'], 'plan.txt') });
  await assert.rejects(ada.insert('team.messages', { room: 1, body: 'Rejected\x01' }), { sqlstate: '23514' });
  await assert.rejects(connect('cem').insert('team.messages', { room: 2, body: 'Outsider' }), { sqlstate: '42501' });
  await root.ok(`INSERT INTO team.messages (id, room, body) SELECT id, room, 'Skipped' FROM team.messages
    ON CONFLICT DO NOTHING`);
  assert.deepEqual(await inbox(), [[1, 1, 'plan.txt']]);
  await root.ok("INSERT INTO team.messages (id, room, body) VALUES (1, 1, 'Older')");
  assert.deepEqual(await inbox(), [[2, 2, 'plan.txt']]);
  await root.ok('DELETE FROM team.messages WHERE TRUE');
  await ada.insert('team.messages', { room: 1, body: 'Again' });
  assert.deepEqual(await inbox(), [[3, 3, 'Again']]);
  assert.deepEqual(await root.rows('SELECT user_id, numbers FROM team.sent ORDER BY 1'), [
    ['ada', [3, 1]],
    ['root', [2]],
  ]);
});

test('only members can search, and only the admin can replace the invitation', async (t) => {
  const { root, post, connect, invitation } = await start(t);
  const [ada, ben, cem] = ['ada', 'ben', 'cem'].map(connect);
  await ben.insert('team.messages', { room: 2, body: '', attachment: new File(['x'], 'kubeconfig.yaml') });
  await Promise.all([post('Kubernetes', 2), post('Kubernetes elsewhere')]);
  await Promise.all([post('Will is here, with v1.2.3 🎉', 2), post('Will #2 kube')]);
  await root.ok("INSERT INTO team.messages (room, body) SELECT 2, 'Note ' || i FROM generate_series(1, 1020) i");
  await post('Newest kubelet', 2);
  const search = async (client: typeof ada, words: string) =>
    (await client.sql<{ html: string }>(page.SEARCH as string, [2, words, null])).map(({ html }) =>
      html.replace(/<.*?>/g, ''),
    );
  assert.deepEqual(await search(ada, 'kube'), ['Newest kubelet', 'Kubernetes', 'kubeconfig.yaml']);
  for (const words of ['Will', '"is here"', '1.2.3', '🎉', '-note -kube']) {
    assert.deepEqual(await search(ada, words), ['Will is here, with v1.2.3 🎉'], words);
  }
  assert.deepEqual([await search(cem, 'kube'), await search(ada, ' '), await search(ada, '"(*')], [[], [], []]);

  const code = await invitation();
  await Promise.all([1, 2].map((room_id) => ada.call('team.replace_invitation', { room_id })));
  await ben.call('team.replace_invitation', { room_id: 2 });
  await cem.call('team.remove_member', { room_id: 1, member: 'cem' });
  assert.deepEqual(await root.rows('SELECT invitation FROM team.rooms ORDER BY id'), [[code], [null]]);
  await ben.call('team.replace_invitation', { room_id: 1 });
  const second = await invitation();
  assert.notEqual(second, code);
  await ada.call('team.remove_member', { room_id: 1, member: 'ada' });
  await ben.call('team.remove_member', { room_id: 1, member: 'ben' });
  assert.notEqual(await invitation(), second, 'the link of an empty room must stop working');

  // Only the other member learns that an account no longer exists.
  const close = async (client: typeof ada) => (await client.sql(page.CLOSE_IF_DELETED as string, [2]))[0].deleted;
  assert.equal(await close(ada), false);
  await erase(root, 'ben');
  await assert.rejects(ada.insert('team.messages', { room: 2, body: 'Queued' }), /row-level security/);
  assert.deepEqual([await close(cem), await close(ada)], [false, true]);
});

test('a search finds the same messages whatever their age', async (t) => {
  const { root, post, connect } = await start(t);
  const ada = connect('ada');
  const [jose, invoice, deployment, korean] = [
    'José in Málaga',
    'The invoice is paid',
    'Deployment done',
    '회의는 내일',
  ];
  for (const body of [jose, invoice, deployment, korean]) await post(body);
  await post(jose, 2);
  await ada.insert('team.messages', { room: 1, body: 'Draft', attachment: new File(['x'], 'Résumé.pdf') });
  const expected: Record<string, string[]> = {
    jose: [jose],
    'malaga jos': [jose],
    invoices: [invoice],
    deploym: [deployment],
    'deploym done': [],
    '"invoice is paid': [invoice],
    '"invoice is pai': [],
    'invoice -pai': [],
    'paid -invoices': [],
    'paid -jose': [invoice],
    'invoices or deploym': [deployment, invoice],
    회의: [korean],
    'draft resum': ['Draft'],
    'draft -resume': [],
  };
  for (const age of ['new', 'old']) {
    for (const [words, bodies] of Object.entries(expected)) {
      const rows = await ada.sql<{ html: string }>(page.SEARCH as string, [1, words, null]);
      assert.deepEqual(
        rows.map(({ html }) => html.replace(/<.*?>/g, '')),
        bodies,
        `${age}: ${words}`,
      );
    }
    await root.all(`INSERT INTO team.messages (room, body) SELECT 1, 'ok' FROM generate_series(1, 1020);
      REINDEX TABLE team.messages`);
  }
});

test('the assistant receives only the messages that mention it', long, async (t) => {
  const [{ chat, root, post }, model] = await Promise.all([start(t), startModel()]);
  t.after(model.stop);
  await chat.startBackend({ OPENAI_BASE_URL: model.url, OPENAI_MODEL: 'model' });
  for (const body of ['help@assistant.io', '张三@assistant.io', 'Type `@assistant`', '_＠Assistant_ hello'])
    await post(body);
  const call = await model.next();
  assert.equal(call.body.messages.at(-1)!.content, 'Ben: _＠Assistant_ hello');
  call.end('Hi');
  const replies = "SELECT body FROM team.messages WHERE sender = 'backend'";
  await eventually(async () => assert.deepEqual(await root.rows(replies), [['Hi']]));
});

test('a database of the released template keeps its messages, marks and files', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [dir, root] = [makeTempDir(), server.root()];
  const env = cleanEnv(dir, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  execFileSync('tar', ['xzf', join(import.meta.dirname, 'lib/chat_of_0_1_0.tar.gz'), '-C', dir, './migrations']);
  const template = (file: string) => join(import.meta.dirname, '../../examples/team-chat/migrations', file);
  function migrate(...files: string[]) {
    files.forEach((file) => copyFileSync(template(file), join(dir, 'migrations', file)));
    execFileSync(cliBinary, ['migrate'], { cwd: dir, env });
  }
  migrate('0002_push.sql'); // The archive lacks this file.
  await Promise.all(['ada', 'ben'].map((id) => server.createUser(id)));
  const ada = createClient({ url: server.url, auth: Auth.basic('ada', password), logLevel: LogLevel.None });
  await root.all(`INSERT INTO team.people VALUES ('ada', 'Ada'), ('ben', 'Ben');
    INSERT INTO team.rooms (id, name) VALUES (1, 'General');
    INSERT INTO team.members (room, user_id) VALUES (1, 'ada'), (1, 'ben')`);
  await ada.insert('team.messages', { room: 1, body: '', attachment: new File(['Tram 28'], 'tickets.txt') });
  await root.all(`INSERT INTO team.messages (room, sender, body)
      VALUES (1, 'ben', 'Read'), (1, 'ben', 'Unread @Ada'), (1, 'ben', 'Deleted'), (1, 'ben', 'Unread'), (1, 'ada', 'Own');
    DELETE FROM team.messages WHERE body = 'Deleted';
    INSERT INTO team.messages (id, room, body) SELECT id, room, body FROM team.messages ON CONFLICT DO NOTHING`);
  await ada.sql(page.MARK_READ as string, [1, 2]);
  await flushAll(root, ['team.messages', 'team.marks']);
  const contents = () =>
    Promise.all(['messages', 'marks', 'mentions'].map((name) => ada.sql(`SELECT * FROM team.${name} ORDER BY 1`)));
  await root.all(`INSERT INTO team.rooms (id, name) VALUES (2, 'No deletions');
    INSERT INTO team.messages (room, body) VALUES (2, 'Kept')`);
  const before = await contents();

  // The pages that are open during the release keep working.
  const released = parseStatements(readFileSync(join(dir, 'migrations/allowed.sql'), 'utf8'));
  const muted = 'SELECT user_id, room FROM team.mutes WHERE user_id = CURRENT_USER() AND room = $1';
  await root.ok(`ALLOW STATEMENT "default".auto_muted_852041ac680a AS $$${muted}$$`);
  const runReleasedQueries = () =>
    Promise.all([
      ada.sql(released.messages, [1, 50]),
      ada.sql(released.context, [1, before[0][2].id, 50]),
      ada.sql(released.search, [1, 'unread']),
      ada.sql(muted, [1]),
    ]);
  const shown = await runReleasedQueries();
  assert.deepEqual(
    shown.map(({ length }) => length),
    [5, 3, 2, 0],
  );

  migrate('0003_unread_and_search.sql'); // This is the schema of version 0.3.0.
  const findUnread = () => ada.sql(page.SEARCH as string, [1, 'unread', null]);
  const found = await findUnread();
  migrate('0004_retention.sql', '0005_search.sql', '0006_sending.sql', 'allowed.sql');
  assert.deepEqual([found.length, await findUnread()], [2, found]);
  assert.deepEqual(await contents(), before);
  server.configure({ 'security.user_statements': 'listed' });
  await server.restart();
  assert.equal(await countUnread(ada), 2);
  assert.deepEqual(await root.rows('SELECT room::int FROM team.remaining'), [[1]]);
  assert.deepEqual(await runReleasedQueries(), shown);
  const [{ id }] = await ada.sql(page.SEARCH as string, [1, 'tick', null]);
  const [{ link }] = await ada.sql(page.LINK as string, [id]);
  assert.equal(await (await fetch(server.url + link)).text(), 'Tram 28');
  await ada.sql(page.TRIM_SENT as string, [1, 2]);
  assert.deepEqual(await root.rows("SELECT numbers FROM team.sent WHERE user_id = 'ada'"), [[[6]]]);
  assert.equal(await countUnread(ada), 2);

  // Sending continues the numbers, and does not mark the room as read.
  const total = Number(await root.value('SELECT total FROM team.counters WHERE room = 1'));
  await ada.insert('team.messages', { room: 1, body: 'New' });
  const now = await readNewestRoom(ada);
  assert.deepEqual([now.last!.preview, +now.last!.number, now.seen, now.unread], ['New', total + 1, 2, 2]);
});

test('a search for a rare word does not grow with the room', { ...long, singleGroup: 'timing' }, async (t) => {
  const { server, root, post, connect } = await start(t);
  const ada = connect('ada');
  await post('Kubernetes');
  let size = 0;
  async function measure(messages: number) {
    for (; size < messages; size += 5000) {
      await root.ok(`INSERT INTO team.messages (room, sender, body)
        SELECT 1, 'ben', 'Note ' || i || ' about topic' || i % 97 FROM generate_series(${size + 1}, ${size + 5000}) i`);
    }
    const rounds: number[] = []; // The first searches update the index.
    for (let round = 0; round < 6; round++) {
      await settle(server);
      const search = async () => assert.equal((await ada.sql(page.SEARCH as string, [1, 'kube', null])).length, 1);
      rounds.push((await workOf(server, search)).steps);
    }
    t.diagnostic(`${messages} messages: ${rounds} steps for each search`);
    return rounds.sort((a, b) => a - b)[2];
  }
  const [small, large] = [await measure(10_000), await measure(100_000)];
  assert.ok(large <= 2 * small, `${small} and ${large} steps`);
});

test('a search does not read the messages of other rooms', { ...long, singleGroup: 'timing' }, async (t) => {
  const { server, root, connect } = await start(t);
  const ada = connect('ada');
  const fill = (room: number, text: string, count: number) =>
    root.ok(
      `INSERT INTO team.messages (room, body) SELECT ${room}, '${text} ' || i FROM generate_series(1, ${count}) i`,
    );
  async function measure() {
    const costs: number[] = [];
    for (const words of ['-note', 'zzz or -note', 'kube', 'k', 'the']) {
      const rounds: number[] = []; // The first searches update the index.
      for (let round = 0; round < 5; round++) {
        await settle(server);
        const search = async () => assert.equal((await ada.sql(page.SEARCH as string, [1, words, null])).length, 0);
        rounds.push((await workOf(server, search)).steps);
      }
      costs.push(Math.min(...rounds));
    }
    return costs;
  }
  await fill(1, 'Note', 1500);
  const alone = await measure();
  for (let i = 0; i < 6; i++) await fill(2, 'The Kubernetes #1', 5000);
  const shared = await measure();
  t.diagnostic(`${alone} steps, then ${shared}`);
  shared.forEach((steps, i) => assert.ok(steps <= 2 * alone[i] + 1e6, `${alone[i]} and ${steps} steps`));
});
