// Tests the template team-chat. If SCREENSHOTS names a directory, the slow test saves pictures of the pages there.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import { Auth, type Client, createClient, type KalamError } from '@kalamdb/client';
import { createConsumerClient } from '@kalamdb/consumer';
import { MARK_READ, MARK_READ_MS } from '../../examples/team-chat/web/src/queries.js';
import { findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { runJob } from '../../tests/it/lib/jobs.js';
import { test } from '../../tests/it/lib/test.js';
import { openBrowser } from './lib/browser.js';
import { blocks } from './lib/documents.js';
import { startModel } from './lib/openai.js';
import { createChat, password, signUp } from './lib/team_chat.js';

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

test('the guide has the SQL of the template, and the versions are those of the other templates', () => {
  const lines = (sql: string) => sql.split('\n').filter((line) => line && !line.startsWith('--'));
  const migration = read('examples/team-chat/migrations/0001_start.sql');
  assert.deepEqual(lines(blocks('docs/guides/group-chat.md', 'sql')), lines(migration));
  for (const pin of read('examples/team-chat/web/package.json').match(/".*": "\d.*"/g)!) {
    assert.ok(read('examples/assistant-python/web/package.json').includes(pin), pin);
  }
});

test('the examples of the guide work in the order in which they appear', async (t) => {
  const server = await Server.start({ config: { ...config, 'security.user_statements': 'any' } });
  t.after(() => server.stop());
  const examples = [...read('docs/guides/group-chat.md').matchAll(/^```(sql|ts)\n([^]*?)^```/gm)];
  const steps = examples.map(([, kind, code]) => (kind === 'ts' ? code : `await root.query(${JSON.stringify(code)});`));
  const script = `import { Auth, createClient as connect } from '@kalamdb/client';
    const root = connect({ url: '${server.url}', auth: Auth.jwt('${server.rootToken()}') });
    ${steps.join('\n').replace('http://127.0.0.1:8080', server.url)}
    process.exit(0);`;
  const file = join(repository, `build/group-chat-${process.pid}.mts`); // Imports are resolved from the repository.
  writeFileSync(file, script);
  t.after(() => rmSync(file));
  const printed = execFileSync(join(repository, 'node_modules/.bin/tsx'), [file], { cwd: repository, timeout: 60_000 });
  assert.match(String(printed), /^55$[^]*^Tram 28$[^]*^1$[^]*^404$/m);
});

test('the generated types are current, and the project passes the type check', async (t) => {
  const { chat } = await start(t);
  assert.equal(chat.kalam('types', '--format', 'ts'), read('examples/team-chat/web/src/kalam.ts'));
  symlinkSync(join(repository, 'node_modules'), join(chat.dir, 'node_modules'));
  writeFileSync(join(chat.dir, 'vite.d.ts'), 'interface ImportMeta { env: Record<string, string> }');
  const tsconfig = {
    extends: join(repository, 'tsconfig.json'),
    compilerOptions: { module: 'preserve', moduleResolution: 'bundler', incremental: false },
    include: ['web/src', 'backend', 'vite.d.ts'],
  };
  writeFileSync(join(chat.dir, 'tsconfig.json'), JSON.stringify(tsconfig));
  execFileSync(join(repository, 'node_modules/.bin/tsc'), ['-p', chat.dir], { stdio: ['ignore', 2, 2] });
});

test('the policies resist a hostile member, a removed member and an outsider', async (t) => {
  const { server } = await start(t, { 'security.user_statements': 'any' });
  const [ada, ben, eve] = await Promise.all(
    ['ada', 'ben', 'eve'].map(async (name) => {
      await server.createUser(name);
      const client = createClient({ url: server.url, auth: Auth.basic(name, password) });
      await assert.rejects(client.insert('team.people', { name: 'Assistant ' }), { sqlstate: '23514' });
      await client.insert('team.people', { name });
      return client;
    }),
  );
  const room = await ada.call('team.create_room', { title: 'Private' });
  const other = await eve.call('team.create_room', { title: 'Other' });
  const [{ code }] = await ada.sql`SELECT invitation AS code FROM team.rooms`;
  assert.equal(await ben.call('team.join_room', { code }), room);
  assert.equal(await ben.call('team.join_room', { code }), room);
  const [{ id }] = await ada.sql`INSERT INTO team.messages (room, body) VALUES (${room}, 'Secret') RETURNING id`;
  await ada.insert('team.reactions', { room, message: id, emoji: '👍' });
  await ben.insert('team.reactions', { room, message: id, emoji: '🎉' });
  await ada.insert('team.marks', { room, seen: 1 });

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
  async function isOutside(client: Client) {
    await ada.insert('team.typing', { room });
    await expect(
      client,
      0,
      ...['typing', 'members', 'messages', 'reactions', 'marks', 'latest'].map(
        (name) => `SELECT 1 FROM team.${name} WHERE room = ${room}`,
      ),
      `SELECT * FROM team.rooms WHERE id = ${room}`,
      "SELECT * FROM team.people WHERE id = 'ada'",
      'DELETE FROM team.reactions WHERE TRUE',
      MARK_READ.replaceAll('$1', `${room}`).replaceAll('$2', `${id}`),
    );
    await expect(
      client,
      '42501',
      `INSERT INTO team.members (room) VALUES (${room})`,
      `INSERT INTO team.rooms (id, name) VALUES (${room}, 'x')`,
      `INSERT INTO team.messages (room, body) VALUES (${room}, 'x')`,
      `INSERT INTO team.reactions VALUES (${room}, ${id}, '👀')`,
      `INSERT INTO team.typing (room) VALUES (${room})`,
    );
  }

  await expect(
    ben,
    '42501',
    ...Object.entries({ sender: 'backend', sent_at: '2020-01-01', id: 1, number: 9 }).map(
      ([column, value]) => `INSERT INTO team.messages (room, body, ${column}) VALUES (${room}, 'x', '${value}')`,
    ),
    `INSERT INTO team.typing (room, sender) VALUES (${room}, 'ada')`,
    `INSERT INTO team.typing (room, typed_at) VALUES (${room}, '2100-01-01')`,
    `INSERT INTO team.typing (room, draft) VALUES (${room}, 'x')`,
    `INSERT INTO team.reactions VALUES (${room}, ${id}, '👀', 'ada')`,
    "UPDATE team.reactions SET sender = 'ada' WHERE TRUE",
    `INSERT INTO team.members (room, user_id) VALUES (${room}, 'eve')`,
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
    "UPDATE team.messages SET body = 'x' WHERE TRUE",
    "UPDATE team.rooms SET invitation = 'x' WHERE TRUE",
    "UPDATE team.members SET since = 0, name = 'ada' WHERE TRUE",
    "UPDATE team.latest SET preview = 'Forged' WHERE TRUE",
    "DELETE FROM team.reactions WHERE sender = 'ada'",
    ...['people', 'rooms', 'members', 'messages', 'latest'].map((name) => `DELETE FROM team.${name} WHERE TRUE`),
  );
  await expect(ben, '23514', `INSERT INTO team.reactions VALUES (${room}, ${id}, 'spam')`);
  await expect(ben, '53400', `INSERT INTO team.messages (room, body) SELECT ${room}, 'x' FROM generate_series(1, 61)`);
  await expect(eve, '53400', "SELECT team.create_room('x') FROM generate_series(1, 101)");
  await expect(eve, '23503', `INSERT INTO team.reactions VALUES (${other}, ${id}, '👀')`);
  for (const guess of [null, '', '%', room]) {
    assert.equal(await eve.call('team.join_room', { code: guess }), null);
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
    [[1, 1, 'Secret']],
  );

  const remove = (client: Client, member: string | null) =>
    client.call('team.remove_member', { room_id: room, member });
  await Promise.all([remove(ben, 'ada'), remove(ben, null), remove(eve, 'ben'), remove(eve, 'eve')]);
  await expect(ada, 2, `SELECT 1 FROM team.members, team.rooms WHERE invitation = '${code}'`);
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
  assert.match(calls[3].body.messages.at(-1)!.content, /from ada/);

  calls.forEach((call) => call.end('A reply'));
  await eventually(async () => assert.equal(await busy(), 27 + 49));
  await ask('eve', '1', 1);
  (await model.next()).end('A reply');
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
  await ada.shows('article b', 'Ben', 'Assistant');
  await ada.act('Hello @assistant', '👍');
  await ben.shows('.reaction', '👍 1');
  await ada.shows('.unread');
  assert.deepEqual([...ada.errors, ...ben.errors], []);

  const root = nodes[0].root();
  if (nodes.length === 1) {
    const lists = await root.rows("SELECT shared, unshared_reason FROM system.live WHERE query LIKE '%team.messages%'");
    assert.deepEqual(lists, Array(2).fill([true, null]));
  }

  // Ada's marks are throttled, and the last one is sent when the room closes.
  const marks: number[] = [];
  ada.page.on('request', (request) => request.postData()?.includes('team.marks') && marks.push(Date.now()));
  const began = Date.now();
  for (const text of ['One', 'Two', 'Three', 'Four']) {
    await ben.send(text);
    await ada.reads(text);
    await ada.shows('nav .list small', text);
    await ada.shows('.unread');
  }
  assert.ok(marks.length <= 1 + (Date.now() - began) / MARK_READ_MS, `${marks.length} marks`);
  await ada.page.getByRole('link', { name: 'Settings' }).click();
  for (const [id] of await root.rows('SELECT id FROM team.people')) {
    const seen = `EXECUTE AS USER '${id}' (SELECT seen::int FROM team.marks)`;
    await eventually(async () => assert.deepEqual(await root.rows(seen), [[6]]));
  }
  return nodes[0].log().slice(logged);
}

test('two users chat in Chromium without a failed request', { singleGroup: 'server internals' }, async (t) => {
  assert.doesNotMatch(await chatBriefly(t, [await Server.start({ config })]), /warn/i);
});

test('a sent message is marked before it is shown, and a logout sends the delayed marks', async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t);
  const root = server.root();
  const { page, button, field, enter, send, shows } = await signUp(browser, await chat.serve(), 'Ada');
  await enter('New room', 'Lisbon');
  await field('Message').waitFor();
  const id = await root.value('SELECT id FROM team.people');
  const seen = () => root.rows(`EXECUTE AS USER '${id}' (SELECT seen::int FROM team.marks)`);
  const post = (body: string) =>
    root.ok("INSERT INTO team.messages (room, sender, body) SELECT id, 'gone', $1 FROM team.rooms", [body]);
  await post('Hello');
  await shows('article b', 'Former member');
  await eventually(async () => assert.deepEqual(await seen(), [[1]]));

  // This page receives no changes, so only an insert's response can cause a mark.
  let isFrozen = false;
  await page.routeWebSocket(/./, (socket) => {
    const upstream = socket.connectToServer();
    upstream.onMessage((data) => isFrozen || socket.send(data));
  });
  await page.reload();
  await shows('article p', 'Hello');
  isFrozen = true;
  await send('One');
  await eventually(async () => assert.deepEqual(await seen(), [[2]]));
  await send('Two');
  await shows('[aria-busy=false] p', 'Hello', 'One', 'Two');
  await button('Log out').click();
  await field('Email').waitFor();
  assert.deepEqual(await seen(), [[3]]);
});

test('a message that the queue does not retain keeps its text, also through a new login', {
  tier: 'slow',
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

test('two users chat on different nodes of a cluster', { tier: 'long' }, async (t) => {
  const nodes = await startCluster({ config });
  await findLeader(nodes);
  await chatBriefly(t, nodes);
});

test('an invitation survives the confirmation email, and each write is one request', { tier: 'slow' }, async (t) => {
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

  const statements: string[] = [];
  page.on('request', (request) => request.url().endsWith('/sql') && statements.push(request.postDataJSON().sql));
  await enter('Your name', 'Ben');
  await button('Join the room').click();
  await send('Hello');
  await reads('Hello');
  const targets = () => statements.map((sql) => /team\W+(\w+)/.exec(sql)?.[1] ?? sql).sort();
  await eventually(() => assert.deepEqual(targets(), ['join_room', 'marks', 'messages', 'people', 'typing']));
});

test('scrolling stops at the limit on the size of a result', { tier: 'slow' }, async (t) => {
  const browser = await startBrowser(t);
  const { server, chat } = await start(t, { 'live.max_result_bytes': 300_000 });
  const ada = await signUp(browser, await chat.serve(), 'Ada');
  await ada.enter('New room', 'Lisbon');
  await ada.shows('main h2', 'Lisbon');
  await server.root().ok(`INSERT INTO team.messages (room, body)
    SELECT id, repeat('x', CASE WHEN i < 60 THEN 8000 ELSE 1 END) FROM team.rooms, generate_series(1, 110) i`);
  await ada.page.locator('.older').evaluate((element) => element.scrollIntoView());
  await ada.button('Try again').waitFor();
  await ada.send('Still live');
  await ada.reads('Still live');
  await ada.shows('.older');
  assert.equal(ada.received.match(/SUBSCRIPTION_FAILED/g)!.length, 1);
});

const slow = { tier: 'slow', singleGroup: 'server internals' } as const;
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
        const shown = await user.texts('article p');
        const stored = await server.root().rows(`SELECT body FROM team.messages WHERE room = ${room}
          ORDER BY id DESC LIMIT ${Math.max(shown.length, user === ben ? 100 : 50)}`);
        assert.deepEqual(shown, stored.flat().reverse());
      }, 40_000);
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
    server.root().rows(`SELECT live_id, maintenance, fallback_reason, complete_runs FROM system.live
      WHERE query LIKE '%team.messages%' AND user_id IN (SELECT id FROM team.people WHERE name <> 'Ada') ORDER BY 1`);
  const before = await maintenance();
  const question = 'Who wants to see the castle on Friday?';

  await step('typing indicators, replies and reactions', async () => {
    await eventually(async () => {
      await ada.field('Message').press('x');
      assert.deepEqual(await ben.texts('.typing'), ['Ada is typing…']);
    }, 40_000);
    await ada.send(question);
    await cleo.act(question, 'Reply');
    await cleo.send('Count me in!');
    await ben.shows('article blockquote', question);
    for (const user of users) {
      await user.act('Count me in!', '🎉');
    }
    await cleo.button('🎉 3').click();
    await ada.shows('.reaction', '🎉 2');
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
  await step('a photo keeps its link, and the messages are maintained incrementally', async () => {
    await ben.field('Attach a file').setInputFiles(join(repository, 'docs/pictures/live.png'));
    await ben.button('Send').click();
    const link = await photoAt(cleo);
    await ada.send('Nice <img src=x> picture');
    await allRead('', 'Nice <img src=x> picture');
    assert.equal(await photoAt(cleo), link);
    assert.deepEqual(
      before.map((row) => row.slice(1, 3)),
      Array(2).fill(['join', null]),
    );
    assert.deepEqual(await maintenance(), before);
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
    for (let pages = 1; pages <= 2; pages++) {
      const shown = await ben.texts('article p');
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
      join(chat.dir, 'migrations/0003_pins.sql'),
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
    await cleo.button('Join the room').click();
    await cleo.page.getByText('no longer valid').waitFor();
    assert.doesNotMatch(cleo.received, /secret|icons/);
  });
  assert.deepEqual([...ada.errors, ...ben.errors, ...cleo.errors], []);
  assert.deepEqual(await server.root().rows('SELECT sql FROM system.unlisted_statements'), []);
});
