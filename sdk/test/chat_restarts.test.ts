// Runs team-chat while its server is stopped and killed at random times. The assistant and the clients are never
// restarted. Afterward, every message must exist exactly once, every question must have one reply, and all watches must
// be correct, including those of a user who was repeatedly invited and removed.
//
// Options: { list: 'test-long' }
// Also in test-long and qualify: features
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { Auth, createClient, LogLevel, type KalamError } from '@kalamdb/client';
import { eventually, scaled, seeded, sleep, type Random } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { createChat } from './lib/team_chat.js';

const restarts = scaled(1);

/** Simulates a user who has the chat page open. */
function createPerson(url: string, name: string, random: Random) {
  const client = createClient({ url, auth: Auth.basic(name, 'Long-Enough-7!'), logLevel: LogLevel.None });
  const sent: string[] = [];
  const watches = {
    all: client.watch<{ id: string }>('team.messages', { where: { room: 1 }, orderBy: '_seq' }),
    last: client.watch<{ id: string }>('team.messages', { where: { room: 1 }, last: 5 }),
    typing: client.watch('team.typing', { where: { room: 1 } }),
  };
  const errors: unknown[] = [];
  const stops = Object.values(watches).map((watch) => watch.subscribe(({ error }) => error && errors.push(error)));

  /** Runs a statement with an idempotency key, and repeats it after every retryable error, as a user would. */
  async function runWithRetries(sql: string, ...params: unknown[]): Promise<void> {
    const idempotencyKey = randomUUID();
    for (;;) {
      try {
        await client.query(sql, params, { idempotencyKey });
        return;
      } catch (error) {
        assert.ok((error as KalamError).retryable, `${name} received a permanent error: ${error}`);
        await sleep(20); // simulates the user's delay before retrying
      }
    }
  }

  return {
    name,
    client,
    sent,
    runWithRetries,
    errors,
    watches,
    async write() {
      const body = `${sent.length % 4 ? 'I am' : '@assistant'} ${name} ${sent.length}`;
      await client.insert('team.typing', { room: 1 }).catch(() => undefined);
      await runWithRetries('INSERT INTO team.messages (room, body) VALUES (1, $1)', body);
      sent.push(body);
      await sleep(random.int(400)); // simulates the user's pause between messages
    },
    async leave() {
      stops.forEach((stop) => stop());
      await client.disconnect();
    },
  };
}

test('the chat loses and duplicates no messages across server restarts', { timeout: 900_000 }, async (t) => {
  const random = seeded('chat');
  const server = await Server.start();
  const root = server.root();
  const backend = await (await createChat(t, server)).startBackend();
  const names = ['ada', 'ben', 'cleo'];
  await Promise.all(names.map((name) => server.createUser(name)));
  await root.all(`INSERT INTO team.rooms VALUES (1, 'Lisbon');
    INSERT INTO team.people VALUES ('ada', 'Ada'), ('ben', 'Ben'), ('cleo', 'Cleo');
    ALTER TABLE team.messages SET (USER_WRITES = 'off');
    ALTER TABLE team.members SET (USER_WRITES = 'off');
    INSERT INTO team.members (room, user_id) VALUES (1, 'ada'), (1, 'ben')`);
  const people = names.map((name) => createPerson(server.url, name, random));
  const [ada, ben, cleo] = people;
  let isDone = false;
  let isInvited = false;
  async function inviteOrRemove(): Promise<void> {
    isInvited = !isInvited;
    if (isInvited) {
      const [{ code }] = await eventually(() => ada.client.sql`SELECT invitation AS code FROM team.rooms`);
      await cleo.runWithRetries('SELECT team.join_room($1)', code);
    } else {
      await ada.runWithRetries("SELECT team.remove_member(1, 'cleo')");
    }
    await sleep(random.int(600)); // simulates the user's pause between actions
  }
  try {
    const chats = Promise.all(
      [ada.write, ben.write, inviteOrRemove].map(async (step) => {
        while (!isDone) {
          await step();
        }
      }),
    );
    chats.catch(() => undefined); // a failure is reported by the await below
    const stopMethods = Array.from({ length: restarts }, () => ['stop', 'kill'] as const).flat();
    while (stopMethods.length > 0) {
      const [method] = stopMethods.splice(random.int(stopMethods.length), 1);
      await sleep(random.int(1500)); // stop the server at a random time
      await server[method!]();
      await sleep(random.int(700)); // random downtime
      await server.start();
    }
    isDone = true;
    await chats;
    await ben.write();
    assert.equal(backend.exitCode, null, 'the assistant has exited');

    const sent = people.flatMap((person) => person.sent);
    const bodies = `SELECT coalesce('Re ' || q.body, m.body)
      FROM team.messages m LEFT JOIN team.messages q ON q.id = m.reply_to`;
    const answers = sent.filter((body) => body.startsWith('@')).map((body) => `Re ${body}`);
    await eventually(
      async () =>
        assert.deepEqual(
          (await root.rows(bodies)).flat().sort(),
          // Allow five minutes, because the assistant has a backlog and the machine may be busy.
          [...sent, ...answers].sort(),
        ),
      300_000,
    );
    const ids = (await root.rows('SELECT id FROM team.messages ORDER BY _seq')).flat();
    for (const { name, watches, errors } of people) {
      const all = name !== 'cleo' || isInvited ? ids : [];
      await eventually(() => {
        assert.deepEqual(
          watches.all.getSnapshot().rows.map(({ id }) => id),
          all,
          name,
        );
        assert.deepEqual(
          watches.last.getSnapshot().rows.map(({ id }) => id),
          all.slice(-5),
          name,
        );
        assert.deepEqual(watches.typing.getSnapshot().rows, [], `${name}: typing indicators have not expired`);
      });
      assert.deepEqual(errors, [], name);
    }
    console.log(`${ids.length} messages`);
  } finally {
    isDone = true;
    backend.kill();
    await Promise.all(people.map((person) => person.leave()));
  }
  await server.stop();
});
