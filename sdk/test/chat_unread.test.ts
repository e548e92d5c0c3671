// Compares the unread counts and mentions of the template team-chat with a simple model. Ada has two devices in
// Chromium, on which she reads, writes, reloads and loses the connection, while Ben writes and messages are deleted.
import assert from 'node:assert/strict';
import { findMentions, fold, mentionPattern } from '../../examples/team-chat/web/src/findMentions.js';
import { combineInbox } from '../../examples/team-chat/web/src/queries.js';
import { eventually, long, Random, scaled, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { openBrowser } from './lib/browser.js';
import { createChat, openDevice, password, READ_CACHE } from './lib/team_chat.js';

const SEEDS = Number(process.env.KL_IT_CHAT_SEEDS ?? (long ? 200 : 2));
const STEPS = 12;
const FLOOD = 'receive 250, and delete most of them'; // exceeds the 200 messages that a page counts
const PHONE = { viewport: { width: 390, height: 800 }, isMobile: true, hasTouch: true };
const MENTIONING = ['@Ada', '_@ada_', '请问@Adaさん', '@Ada Smith and @Ada'];
const OTHER = ['Hello', '@Ada Smith', '`see @Ada`', 'help@ada.io', '```\n@Ada\n```'];

test('unread counts and mentions equal those of a model', async (t) => {
  const [browser, server] = await Promise.all([
    openBrowser(),
    Server.start({ config: { 'security.user_statements': 'listed' } }),
  ]);
  t.after(() => browser.close().then(() => server.stop()));
  const [chat, root] = [await createChat(t, server), server.root()];
  await root.all(`CREATE USER 'ada' PASSWORD '${password}' EMAIL 'ada@example.org';
    ALTER TABLE team.messages SET (USER_WRITES = 'off');
    INSERT INTO team.people VALUES ('ada', 'Ada'), ('ben', 'Ben'), ('smith', 'Ada Smith')`);
  const devices = await Promise.all(
    [{}, PHONE].map((options) => openDevice(t, { browser, server, chat }, 'ada@example.org', options)),
  );
  type Device = (typeof devices)[number];
  const findOnline = () => devices.filter(({ network }) => network.isOnline);

  async function run(seed: number, room: number) {
    const random = new Random(seed);
    await root.all(`DELETE FROM team.members WHERE TRUE;
      INSERT INTO team.rooms (id, name) VALUES (${room}, 'Room ${room}');
      INSERT INTO team.members (room, user_id) SELECT ${room}, id FROM team.people`);

    // The model. A device knows the messages that any device has reported as read, and those that it has read itself.
    let messages: { body: string; isOwn: boolean; mentions: boolean; readOn: Set<Device> }[] = [];
    const queued = new Map(devices.map((device) => [device, [] as string[]]));
    let count = 0;
    const add = (body: string, isOwn: boolean, mentions = false) =>
      messages.push({ body, isOwn, mentions, readOn: new Set() });

    function shareMarks() {
      for (const { readOn } of messages.filter((one) => findOnline().some((device) => one.readOn.has(device)))) {
        devices.forEach((device) => readOn.add(device));
      }
    }
    async function receive() {
      const mentions = random.chance(0.4);
      const body = `${++count}\n${random.pick(mentions ? MENTIONING : OTHER)}`;
      await root.ok("INSERT INTO team.messages (room, sender, body) VALUES ($1, 'ben', $2)", [room, body]);
      add(body, false, mentions);
    }
    async function check(device: Device) {
      const unread = messages.filter(({ isOwn, readOn }) => !isOwn && !readOn.has(device)).length;
      const mentions = messages.filter((one) => one.mentions && one.readOn.size === 0).map(({ body }) => body);
      const stored = `SELECT body FROM team.mentions n JOIN team.messages m ON m.id = n.message
        WHERE user_id = 'ada' ORDER BY id`;
      const badges = [
        ...(mentions.length > 0 ? ['@'] : []),
        ...(unread > 0 ? [unread > 99 ? '99+' : `${unread}`] : []),
      ];
      const preview = messages.at(-1)?.body ?? 'No messages yet';
      await device.shows('nav .list :is(b, small, .mention, .unread)', `Room ${room}`, preview, ...badges);
      await eventually(async () => assert.deepEqual((await root.rows(stored)).flat(), mentions));
    }
    /** Waits until a connected device, whose room is open, has read everything. */
    async function readAll(device: Device) {
      messages.forEach(({ readOn }) => readOn.add(device));
      await eventually(async () => {
        assert.equal(await device.page.locator('article').count(), messages.length);
        await device.page.locator('.thread').evaluate((thread) => thread.scrollTo({ top: 0 }));
        assert.deepEqual(await device.texts('nav .unread, nav .mention'), []);
      });
      await device.shows(
        'article mark.me',
        ...messages.flatMap(({ body, mentions }) => (mentions ? body.match(/@ada(?! S)/i)! : [])),
      );
      await check(device);
    }
    async function visitRoom(device: Device, act: () => Promise<unknown> = async () => {}) {
      await device.page.evaluate(`location.hash = 'room=${room}'`);
      await device.field('Message').waitFor();
      if (device.network.isOnline) await readAll(device);
      await act();
      await device.page.evaluate("location.hash = ''");
      await device.field('Message').waitFor({ state: 'detached' });
    }

    async function reload({ page }: Device) {
      await page.reload();
      await page.locator('nav').waitFor({ state: 'attached' });
    }
    async function disconnect({ page, network }: Device) {
      const parts = [
        `"Room ${room}"`,
        ...['people', 'latest', 'marks', 'sent', 'remaining'].map((one) => `team.${one}`),
      ];
      await eventually(async () => {
        const cache = await page.evaluate<string>(READ_CACHE);
        for (const part of parts) assert.ok(cache.includes(part), part);
      });
      await network.setOnline(false);
    }

    const actions: Record<string, (device: Device) => Promise<unknown>> = {
      receive,
      'receive two': () => receive().then(receive),
      read: async (device) => device.network.isOnline && visitRoom(device),
      write: (device) =>
        visitRoom(device, async () => {
          const body = `Mine ${++count}`;
          await device.send(body);
          if (device.network.isOnline) add(body, true);
          else queued.get(device)!.push(body);
          await (device.network.isOnline ? device.reads(body) : device.message(body).waitFor());
        }),
      async delete() {
        const message = random.pick(messages);
        await root.ok('DELETE FROM team.messages WHERE room = $1 AND body = $2', [room, message?.body ?? '']);
        messages = messages.filter((one) => one !== message);
      },
      async [FLOOD]() {
        const first = ++count;
        await root.ok(`INSERT INTO team.messages (room, sender, body)
          SELECT ${room}, 'ben', '${first} of ' || i FROM generate_series(1, 250) i`);
        const bodies = Array.from({ length: 250 }, (_, i) => `${first} of ${i + 1}`);
        bodies.forEach((body) => add(body, false));
        for (const size of [random.range(90, 210), 2]) {
          await Promise.all(findOnline().map(check));
          const deleted = Array.from(
            { length: bodies.length - size },
            () => bodies.splice(random.int(bodies.length), 1)[0],
          );
          await root.ok('DELETE FROM team.messages WHERE room = $1 AND body = ANY ($2::text[])', [room, deleted]);
          messages = messages.filter(({ body }) => !deleted.includes(body));
        }
      },
      'repeat an import': () =>
        root.ok(`INSERT INTO team.messages (id, room, sender, body)
          SELECT id, room, sender, body FROM team.messages WHERE room = ${room} ON CONFLICT DO NOTHING`),
      reload,
      async 'lose or regain the connection'(device) {
        await (device.network.isOnline ? disconnect(device) : device.network.setOnline(true));
        for (const body of queued.get(device)!.splice(0)) add(body, true);
      },
      'close the page offline, with a delayed mark': async (device) =>
        device.network.isOnline &&
        visitRoom(device, async () => {
          await device.page.evaluate("document.dispatchEvent(new Event('visibilitychange'))"); // sends the mark
          await device.page.waitForFunction("!Object.keys(localStorage).some((key) => key.includes(' mark '))");
          shareMarks();
          await receive();
          await readAll(device);
          await disconnect(device);
          await reload(device);
          await device.field('Message').waitFor();
        }),
    };

    async function step(name: string, device: Device) {
      await actions[name](device);
      shareMarks();
      await Promise.all(findOnline().map(check));
    }
    const history: string[] = [];
    try {
      await Promise.all(devices.map(check));
      for (let i = 0; i < STEPS; i++) {
        const [name, device] = [i === STEPS / 2 ? FLOOD : random.pick(Object.keys(actions)), random.int(2)];
        history.push(`${name} (${device})`);
        await step(name, devices[device]);
      }
      for (const device of devices.filter(({ network }) => !network.isOnline)) {
        await step('lose or regain the connection', device);
      }
    } catch (cause) {
      throw new Error(
        `KL_IT_SEED=${seed} failed after: ${history.join(', ')}\n${devices.flatMap(({ errors }) => errors)}`,
        { cause },
      );
    }
  }

  const first = seeded('unread').seed;
  for (let i = 0; i < SEEDS; i++) {
    await run(first + i, i + 1);
    if (i % 10 === 9) console.log(`${i + 1} seeds have passed`);
  }
  assert.deepEqual(
    devices.flatMap(({ errors }) => errors),
    [],
  );
});

test('a room has no unread messages without its newest one, which a removal can hide first', () => {
  const [room, kept] = [
    { id: '1', start: '0', since: '1' },
    { room: '1', total: '3', numbers: [3, 1] },
  ];
  const [{ last, unread }] = combineInbox([room as never], [], [], [], [kept as never]);
  assert.deepEqual([last, unread], [undefined, 0]);
});

test('the page and the trigger find the same mentions', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await createChat(t, server);
  const root = server.root();
  const names = [
    'Ben',
    'Ben Smith',
    '田中',
    '小明',
    'a@b',
    'İrem',
    'ΟΔΟΣ',
    'Zoë (.*) [K.\\',
    '민수',
    'Assistant Bo',
    '🙂',
    "O'Brien",
  ];
  await root.ok('INSERT INTO team.people SELECT name, name FROM unnest($1::text[]) name', [names]);
  await root.all(`INSERT INTO team.rooms (id, name) VALUES (1, 'Room');
    INSERT INTO team.members (room, user_id) SELECT 1, id FROM team.people`);
  const pattern = mentionPattern([...names, 'assistant']);
  const highlighted = (body: string) => [...new Set(findMentions(body, pattern).map(({ name }) => name))].sort();

  const examples = [
    ['@Ben Smith', 'ben smith'],
    ['@Ben Smithers', 'ben'],
    ['_@Ben_', 'ben'],
    ['@田中さん、请问@小明', '小明', '田中'],
    ['@민수님 @irem', 'irem', '민수'],
    ['@assistant, hi', 'assistant'],
    ['@Assistant Bo', 'assistant bo'],
    ['help@assistant.io josé@ben.com @ben_2 @assistants'],
    ['`ask @Ben` ``a ` @Ben`` https://example.org/?to=@Ben'],
    ['张三@assistant.io user+@assistant.io help_@assistant.io our domain is @assistant.io npm i @assistant/core'],
    ['www.x.org/?u=@Ben src/@Ben [x](mailto:@Ben) [x](https://a.b "@Ben")'],
    ...['``` js \n@Ben\n```', '```\nfoo @Ben```', '  ```\n@Ben\n  ```', 'see:```\n@Ben\n``` done'].map((one) => [one]),
    ['@Ben/@小明 @assistant.', 'assistant', 'ben', '小明'],
    ['@Ben\u00a0Smith @O’Brien', 'ben smith', "o'brien"],
    ['＠田中', '田中'],
    ['```js\nsay(`@Ben`)\n@Ben\n```\n@小明', '小明'],
  ];
  for (const [body, ...expected] of examples) assert.deepEqual(highlighted(body), expected, body);

  highlighted('```a\n'.repeat(500_000)); // would not finish if the time were quadratic in the number of fences

  const random = seeded('mentions');
  const pieces = [...'@@ \n\n_-/*aé中😀', '`', '``', '```', '\n```\n', '://', '@assistant'];
  pieces.push(...'.)＠’\u00a0', '](http:');
  pieces.push(...names.flatMap((name) => [`@${name}`, `@${name.toLowerCase()}`]));
  const bodies = Array.from({ length: scaled(1000) }, () =>
    Array.from({ length: random.range(1, 12) }, () => random.pick(pieces)).join(''),
  ).concat(examples.map(([body]) => body));
  for (let i = 0; i < bodies.length; i += 100) {
    // A member has at most 100 unread mentions.
    await root.ok('INSERT INTO team.messages (room, body) SELECT 1, unnest($1::text[])', [bodies.slice(i, i + 100)]);
    const rows =
      await root.rows(`SELECT body, ARRAY(SELECT user_id FROM team.mentions WHERE room = 1 AND message = m.id),
      'assistant' = ANY (team.find_mentions(1, body)) FROM team.messages m`);
    for (const [body, users, asks] of rows as [string, string[], boolean][]) {
      assert.deepEqual([body, [...users.map(fold), ...(asks ? ['assistant'] : [])].sort()], [body, highlighted(body)]);
    }
    await root.ok('DELETE FROM team.messages WHERE TRUE');
  }
});
