// Runs the live queries of the template team-chat for a slow phone and a fast viewer, while stalled sockets fill the
// budget of the phone's user.
import assert from 'node:assert/strict';
import { randomBytes, randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import * as page from '../../../examples/team-chat/web/src/queries.js';
import { parseStatements } from '../../../tests/it/lib/chat_load.js';
import { Raw } from '../../../tests/it/lib/frames.js';
import type { Client } from '../../../tests/it/lib/http.js';
import { eventually, jitter, PATIENCE_MS, seeded } from '../../../tests/it/lib/random.js';
import { Server } from '../../../tests/it/lib/server.js';
import { Throttle } from '../../../tests/it/lib/throttle.js';
import { createChat } from './team_chat.js';

/** A viewer that waited for the other user's sockets would need at least five seconds. */
export const MAX_DELIVERY_MS = 4000;
export const [SMALL, LARGE] = ['1', '2']; // the rooms
export const shortText = () => `See you at ${randomBytes(40).toString('hex')}`;
/** Returns the largest legal message, which compresses badly. */
export const longText = () =>
  Array.from({ length: 8000 }, () => String.fromCodePoint(randomInt(0x20000, 0x30000))).join('');

/** Opens the live queries of a page that shows a room. */
function openPage({ url, token }: Client, room: string) {
  const failures: unknown[] = [];
  const onDisconnect = (reason: unknown) => failures.push(reason);
  const client = createClient({ url, auth: Auth.jwt(token!), logLevel: LogLevel.None, onDisconnect });
  const watches = [
    { sql: page.MESSAGES, params: [room, page.PAGE] },
    ...[page.MEMBERS, page.TYPING, page.PRESENCE].map((sql) => ({ sql, params: [room] })),
    ...[page.PROFILE, page.ROOMS, page.INBOX, page.MARKS, page.MENTIONS].map((sql) => ({ sql, params: [] })),
  ].map((query) => ({ ...query, live: client.watch<Record<string, unknown>>(query.sql as string, query.params) }));
  const stops = watches.map(({ live }) =>
    live.subscribe(() => void (live.getSnapshot().error && failures.push(live.getSnapshot().error))),
  );
  const toText = (rows: readonly object[]) => rows.map((row) => JSON.stringify({ ...row, _seq: undefined })).sort();
  return {
    failures,
    isLive: () => watches.every(({ live }) => live.getSnapshot().status === 'live'),
    shows: (body: string) => watches[0].live.getSnapshot().rows.some((row) => row.body === body),
    async assertCurrent() {
      for (const { sql, params, live } of watches) {
        const expected = toText(await client.sql(sql as string, params));
        assert.ok(`${toText(live.getSnapshot().rows)}` === `${expected}`, `the live result differs: ${sql}`);
      }
    },
    close() {
      stops.forEach((stop) => stop());
      return client.disconnect();
    },
  };
}

interface Scene {
  proxy: Throttle;
  write(text: () => string, maxPauseMs: number, isDone: () => boolean): Promise<void>;
  stall(sockets: number): Promise<void>;
  countEvictions(): number;
}

interface Options {
  /** Waits until the fast viewer has received a message, which `probe` asserts. */
  awaitDelivery?(probe: () => void): Promise<void>;
  /** Runs when the phone has loaded the room. */
  afterLoading?(scene: Scene): Promise<void>;
}

/** Verifies that both viewers load the room, stay connected, and end with current results. */
export async function runSlowPhone(t: TestContext, room: string, options: Options = {}): Promise<void> {
  const { awaitDelivery = eventually, afterLoading } = options;
  const random = seeded('pauses between messages');
  const server = await Server.start({ config: { 'limits.user_memory_bytes': 32 << 20, 'logging.level': 'info' } });
  const root = server.root();
  const cleanups: (() => unknown)[] = [() => server.stop()];
  t.after(async () => {
    for (const cleanup of cleanups.reverse()) await cleanup();
  });
  const statements = parseStatements((await createChat(t, server)).read('migrations/allowed.sql'));
  const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
  const send = (to: string, body: string) => bob.ok(statements.send_message, [null, body, null, to]);
  await root.all(`ALTER TABLE team.messages SET (USER_WRITES = 'off');
    INSERT INTO team.people VALUES ('ann', 'Ann'), ('bob', 'Bob');
    INSERT INTO team.rooms (id, name) VALUES (${SMALL}, 'Small'), (${LARGE}, 'Large');
    INSERT INTO team.members (user_id, room) SELECT p.id, r.id FROM team.people p, team.rooms r;
    INSERT INTO team.messages (room, sender, body)
      SELECT ${room}, 'bob', repeat(md5(i::text), 4) FROM generate_series(1, ${room === LARGE ? 5000 : 300}) i`);
  for (let i = 0; i < 50; i++) await send(LARGE, longText());

  /** Opens sockets of the phone's user that request much more than its budget, and read nothing. */
  async function stall(sockets: number): Promise<void> {
    const subscription = { sql: statements.messages, params: [LARGE, 50], options: {} };
    const subscriptions = Array.from({ length: 6 }, (_, i) => ({ id: `${i}`, ...subscription }));
    for (let i = 0; i < sockets; i++) {
      const socket = await Raw.signedIn(server.port, ann.token!);
      cleanups.push(() => socket.tcp.destroy());
      socket.tcp.removeAllListeners('data').pause();
      socket.json({ type: 'subscribe', subscriptions });
    }
  }
  const countEvictions = () => readFileSync(server.logFile, 'utf8').split('not reading the response').length - 1;

  const proxy = await Throttle.start(ann, 50_000, 1 << 20);
  cleanups.push(() => proxy.stop());
  const fast = openPage(bob, room);
  cleanups.push(fast.close);
  if (room === SMALL) {
    await stall(20);
    const waiting = "SELECT count(*) FROM system.live WHERE status = 'catching_up'";
    await eventually(async () => assert.ok(Number(await root.value(waiting)) > 0));
  }
  const phone = openPage(proxy.client(ann), room);
  cleanups.push(phone.close);

  /** Writes until `isDone` returns true. The fast viewer must receive each message before the next one is sent. */
  async function write(text: () => string, maxPauseMs: number, isDone: () => boolean): Promise<void> {
    for (const patience = AbortSignal.timeout(PATIENCE_MS); !isDone(); await jitter(random, maxPauseMs)) {
      const body = text();
      await Promise.all([bob.ok(statements.start_typing, [room]), bob.ok(statements.heartbeat), send(room, body)]);
      await awaitDelivery(() => assert.ok(fast.shows(body), 'the fast viewer is delayed'));
      assert.deepEqual([...phone.failures, ...fast.failures], []);
      assert.ok(!patience.aborted, `timed out after ${proxy.passed} bytes and ${countEvictions()} evictions`);
    }
  }
  await eventually(() => assert.ok(fast.isLive()));
  await write(
    () => `@Ann ${shortText()}`,
    600,
    () => phone.isLive() && (room === LARGE || countEvictions() > 0),
  );

  await afterLoading?.({ write, stall, countEvictions, proxy });

  const last = shortText();
  await send(room, last);
  for (const viewer of [fast, phone]) {
    await eventually(() => assert.ok(viewer.shows(last)));
    await eventually(viewer.assertCurrent);
    assert.deepEqual(viewer.failures, []);
  }
}
