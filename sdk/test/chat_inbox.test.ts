// Tests the copies that the template team-chat stores: previews, names, mentions and message numbers. After each
// random action, every page must show what the base tables imply. To test another action, add it to `actions`.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Auth, createClient, LogLevel, type Watch } from '@kalamdb/client';
import type {
  TeamLatest,
  TeamMarks,
  TeamMentions,
  TeamRemaining,
  TeamSent,
} from '../../examples/team-chat/web/src/kalam.js';
import * as page from '../../examples/team-chat/web/src/queries.js';
import { flushAll } from '../../tests/it/lib/cold.js';
import { erase } from '../../tests/it/lib/erasure.js';
import { filesBelow, filesWith } from '../../tests/it/lib/files.js';
import { Agent } from '../../tests/it/lib/mcp.js';
import { parquet } from '../../tests/it/lib/parquet.js';
import { eventually, scaled, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { type Change, Socket } from '../../tests/it/lib/ws.js';
import { createChat, password } from './lib/team_chat.js';

const USERS = 4;
const ROOMS = 2;
const TABLES = ['people', 'members', 'messages', 'counters', 'latest', 'rooms', 'mentions', 'sent', 'remaining'].map(
  (name) => `team.${name}`,
);

/** Creates a user with an open page. Their name and all of their texts contain `secret`. */
async function openPage(server: Server, id: string, rooms: string[]) {
  await server.createUser(id);
  const client = createClient({ url: server.url, auth: Auth.basic(id, password), logLevel: LogLevel.None });
  const secret = randomBytes(8).toString('hex');
  await client.insert('team.people', { name: secret });
  const stops: (() => void)[] = [];
  function watch<T>(sql: string, ...params: unknown[]) {
    const live: Watch<T> = client.watch<T>(sql, params);
    stops.push(live.subscribe(() => {}));
    return () => live.getSnapshot().rows;
  }
  const [mine, marks] = [watch<page.RoomRow>(page.ROOMS), watch<TeamMarks>(page.MARKS)];
  const latest = watch<TeamLatest>(page.INBOX);
  const [own, remaining] = [watch<TeamSent>(page.SENT), watch<TeamRemaining>(page.REMAINING)];
  return {
    id,
    client,
    secret,
    /** The id of the last message that the user has read in each room, which may have been deleted. */
    read: new Map<string, bigint>(),
    members: new Map(rooms.map((room) => [room, watch<page.MemberRow>(page.MEMBERS, room)])),
    mentions: watch<TeamMentions>(page.MENTIONS),
    inbox: () => page.combineInbox(mine(), latest(), marks(), own(), remaining()),
    close() {
      stops.forEach((stop) => stop());
      return client.disconnect();
    },
  };
}
type User = Awaited<ReturnType<typeof openPage>>;

test('the stored inbox equals the computed one, and an erasure leaves no copy', async (t) => {
  const random = seeded('inbox');
  const server = await Server.start();
  const root = server.root();
  const users: User[] = [];
  t.after(async () => {
    await Promise.all(users.map((user) => user.close()));
    await server.stop();
  });
  await createChat(t, server);
  await root.all(`ALTER TABLE team.messages SET (USER_WRITES = 'off');
    ALTER TABLE team.members SET (USER_WRITES = 'off');
    INSERT INTO team.rooms (id, name) SELECT i, 'Room' FROM generate_series(1, ${ROOMS}) i`);
  const rooms = (await root.rows('SELECT id FROM team.rooms')).flat().map(String);
  /** The ids of each room's messages, including the deleted ones, which have used a number. */
  const sent = new Map(rooms.map((room) => [room, [] as bigint[]]));
  let accounts = 0;

  async function enter(user: User, room: string) {
    const code = await root.value('SELECT invitation FROM team.rooms WHERE id = $1', [room]);
    await user.client.call('team.join_room', { code });
  }
  async function addUser() {
    users.push(await openPage(server, `user${accounts++}`, rooms));
    for (const room of rooms) await enter(users.at(-1)!, room);
  }
  async function send(user: User, room: string, hasFile = random.chance(0.15)) {
    const text = `${user.secret} ${sent.get(room)!.length}`.padEnd(random.int(120), 'é');
    const content = hasFile ? { body: '', attachment: new File(['x'], `${user.secret}.txt`) } : { body: text };
    const { id } = await user.client.watch('team.messages').insert({ room, ...content });
    sent.get(room)!.push(BigInt(String(id)));
  }
  /** Returns the id of the newest remaining message, or of one shortly before it. */
  const pickMessage = async (room: string, offset = random.pick([0, 0, 1, 2])) =>
    (
      await root.rows(`SELECT id FROM team.messages WHERE room = ${room} ORDER BY id DESC OFFSET ${offset} LIMIT 1`)
    )[0]?.[0] as string | undefined;
  async function markRead(user: User, room: string, offset: number) {
    const id = await pickMessage(room, offset);
    if (id || offset === 0) {
      const source = offset === 0 ? `team.latest WHERE room = ${room}` : `team.messages WHERE id = ${id}`;
      const number = await root.value(`SELECT coalesce(max(number), 0) FROM ${source}`);
      await user.client.sql(page.MARK_READ, [room, String(number)]);
      const ids = offset === 0 ? sent.get(room)! : [BigInt(id!)];
      user.read.set(
        room,
        ids.reduce((a, b) => (a > b ? a : b), user.read.get(room) ?? 0n),
      );
    }
  }
  const remove = (id?: string) => root.ok('DELETE FROM team.messages WHERE id = $1', [id ?? null]);
  /** Runs a statement as the sender of a message, and as the administrator if the sender has left the room. */
  async function runAsSender(room: string, sql: string) {
    const id = await pickMessage(room);
    const sender = id && (await root.value('SELECT sender FROM team.messages WHERE id = $1', [id]));
    const user = users.find((one) => one.id === sender && isMember(one, room));
    if (user) assert.equal((await user.client.sql(`${sql} WHERE id = $1 RETURNING id`, [id])).length, 1);
    else await root.ok(`${sql} WHERE id = $1`, [id ?? null]);
  }

  /** Erases a user whose text is in an archived preview. Every other time, it is also in a current one. */
  async function eraseUser(user: User, room: string) {
    const isCurrent = accounts % 2 === 0;
    const other = users.find((one) => one !== user)!;
    await enter(other, room);
    // The user also has a direct conversation, whose only message is edited and has an unread mention.
    const mention = `${user.secret} @${await root.value('SELECT name FROM team.people WHERE id = $1', [other.id])}`;
    const direct = await user.client.call('team.open_direct', { person: other.id });
    await user.client.insert('team.messages', { room: direct, body: mention });
    await eventually(() => assert.equal(other.mentions().length, 1));
    await send(user, room, false);
    await flushAll(root, TABLES);
    await user.client.sql("UPDATE team.messages SET body = body || ' edited' WHERE room = $1", [direct]);
    for (const each of rooms) {
      await enter(other, each);
      await send(other, each);
    }
    for (let i = 0; isCurrent && i < 2; i++) await send(user, room);
    assert.notDeepEqual(await findCopies(user), []);
    users.splice(users.indexOf(user), 1);
    await user.close();
    if (accounts > USERS) await server.restart(); // Otherwise, the archived files are rewritten only once per minute.
    const socket = await Socket.open(root);
    socket.subscribe('inbox', `${page.INBOX} WHERE room <> ${direct}`);
    await socket.sync();
    assert.deepEqual((await erase(root, user.id)).kept, []);
    await socket.sync();
    await socket.close();
    assert.deepEqual(await findCopies(user), []);
    await eventually(() => {
      const { name, peer, last } = other.inbox().find(({ id }) => id === direct)!;
      assert.deepEqual([name, peer, last!.preview, other.mentions()], ['Former member', null, null, []]);
    });
    if (isCurrent) {
      // The commit that deletes the preview also inserts an empty one, with the same number.
      const [first] = (socket.messages as Change[]).filter(({ type, rows }) => type === 'change' && rows);
      const { sender, preview, number } = first.rows![0];
      assert.deepEqual([sender, preview, Number(number)], [null, null, sent.get(room)!.length]);
    }
    await addUser();
  }
  /** Returns the tables and files that contain a user's name or text. Archived files are decompressed. */
  async function findCopies({ secret }: User) {
    const found = filesWith(server.dataDir, (content) => content.includes(secret));
    for (const table of TABLES) {
      if (JSON.stringify(await root.rows(`SELECT * FROM ${table}`)).includes(secret)) found.push(table);
    }
    for (const path of filesBelow(server.dataDir).filter((name) => name.endsWith('.parquet'))) {
      if ((await parquet(readFileSync(join(server.dataDir, path)))).join().includes(secret)) found.push(path);
    }
    return found;
  }
  const isMember = (user: User, room: string) => user.inbox().some(({ id }) => id === room);

  /** Each action has a weight, and is run by a member of the room. */
  const actions: Record<string, [number, (user: User, room: string) => Promise<unknown>]> = {
    send: [8, send],
    read: [4, (user, room) => markRead(user, room, random.pick([0, 0, 1, 3]))],
    delete: [4, (_, room) => runAsSender(room, 'DELETE FROM team.messages')],
    'delete all': [1, (_, room) => root.ok('DELETE FROM team.messages WHERE room = $1', [room])],
    edit: [3, (_, room) => runAsSender(room, "UPDATE team.messages SET body = '!' || body")],
    'remove a caption': [1, (_, room) => runAsSender(room, "UPDATE team.messages SET body = ''")],
    rename: [
      1,
      ({ id, secret }) =>
        root.ok('UPDATE team.people SET name = $1 WHERE id = $2', [`${secret} ${random.int(99)}`, id]),
    ],
    leave: [1, ({ client, id }, room) => client.call('team.remove_member', { room_id: room, member: id })],
    remove: [
      2,
      ({ client }, room) => client.call('team.remove_member', { room_id: room, member: random.pick(users).id }),
    ],
    import: [
      1,
      async ({ id, secret }, room) => {
        const rows = await root.rows(`INSERT INTO team.messages (room, sender, body)
        SELECT ${room}, '${id}', '${secret} ' || i FROM generate_series(1, 5) i RETURNING id`);
        sent.get(room)!.push(...rows.map(([message]) => BigInt(String(message))));
      },
    ],
    archive: [1, () => flushAll(root, TABLES)],
    'delete concurrently': [
      2,
      async (_, room) => Promise.all((await Promise.all([0, 1, 2].map((n) => pickMessage(room, n)))).map(remove)),
    ],
    'send concurrently': [
      2,
      async (user, room) => {
        await Promise.all(users.filter((one) => isMember(one, room)).map((one) => send(one, room)));
        await send(user, room); // A mark between concurrent messages is exact only if their ids are in commit order.
      },
    ],
  };
  const weighted = Object.entries(actions).flatMap(([name, [weight]]) => Array<string>(weight).fill(name));

  /** Waits until the user's page equals the base tables. Then marks the rooms as the page would. */
  async function check(user: User, context: string) {
    const members = await root.objects(`SELECT m.room, m.user_id, m.since, p.name
      FROM team.members m JOIN team.people p ON p.id = m.user_id ORDER BY m.since`);
    const expected: object[] = [];
    const computed = await root.objects(
      `SELECT me.room, me.since, left(CASE WHEN body = '' THEN attachment ->> 'name' ELSE body END, 80) AS preview
      FROM team.members me LEFT JOIN team.messages m ON m.id = (SELECT max(id) FROM team.messages WHERE room = me.room)
      WHERE me.user_id = $1 AND me.room <= ${ROOMS} ORDER BY coalesce(m.id, me.since) DESC`,
      [user.id],
    );
    for (const { room, since, preview } of computed as Record<string, string>[]) {
      const unread = await root.value(
        'SELECT count(*)::int FROM team.messages WHERE room = $1 AND id > $2 AND id > $3 AND sender <> $4',
        [room, since, String(user.read.get(room) ?? 0n), user.id],
      );
      const names = members.filter((one) => one.room === room).map(({ name }) => name);
      expected.push({ room, preview, unread, total: sent.get(room)!.length, names });
    }
    await eventually(() => {
      const shown = user
        .inbox()
        .filter(({ invitation }) => invitation)
        .map(({ id, last, unread }) => ({
          room: id,
          preview: last?.preview ?? null,
          unread,
          total: Number(last?.number ?? 0),
          names: user.members.get(id)!().map(({ name }) => name),
        }));
      assert.deepEqual({ context, user: user.id, rooms: shown }, { context, user: user.id, rooms: expected });
    });
    for (const { id, last, unmarked, unread } of user.inbox()) {
      if (unmarked > 0 && unread === 0 && last!.sender === user.id) await markRead(user, id, 0);
    }
  }

  while (users.length < USERS) await addUser();
  await Promise.all(users.map((user) => check(user, 'start')));
  for (let step = 1; step <= scaled(100); step++) {
    const [user, room] = [random.pick(users), random.pick(rooms)];
    const name = step % 50 === 40 ? 'erase' : random.pick(weighted);
    const isJoining = !isMember(user, room);
    if (isJoining) await enter(user, room);
    if (!isJoining || name === 'erase') await (name === 'erase' ? eraseUser : actions[name][1])(user, room);
    await Promise.all(users.map((one) => check(one, `step ${step}: ${isJoining ? 'join' : name} by ${user.id}`)));
  }
});

test("an UNDO of an agent's message neither lowers the total nor restores a deleted preview", async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await createChat(t, server);
  const [root, ann] = [server.root(), await server.createUser('ann')];
  await ann.ok("INSERT INTO team.people (name) VALUES ('Ann')");
  const room = await ann.value("SELECT team.create_room('Room')");
  const insert = (body: string) => `INSERT INTO team.messages (room, body) VALUES (${room}, '${body}')`;
  const agent = await Agent.create(ann, 'agent', "SCOPE = 'read, write, write:shared'");
  async function sendAsAgent() {
    await agent.call('write', { statements: [{ sql: insert('Agent') }], reason: 'test' });
    return ann.value('SELECT max(change_id) FROM system.changes');
  }
  const inbox = () => root.rows('SELECT total::int, number::int, preview FROM team.counters, team.latest');

  await root.ok(`UNDO ${await sendAsAgent()}`); // This change has also created the room's counter.
  await ann.all(`${insert('Kept')}; ${insert('Deleted')}`);
  assert.deepEqual(await inbox(), [[3, 3, 'Deleted']]);
  const change = await sendAsAgent();
  await root.ok("DELETE FROM team.messages WHERE body = 'Deleted'");
  await root.ok(`UNDO ${change}`);
  assert.deepEqual(await inbox(), [[4, 4, 'Kept']]);

  // A statement that empties the room looks up the newest message once. Each lookup is followed by an upsert.
  await root.all(`INSERT INTO team.messages (room, body) SELECT ${room}, 'Many' FROM generate_series(1, 20);
    CREATE TABLE team.updates (preview TEXT);
    CREATE FUNCTION team.log() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN INSERT INTO team.updates VALUES (NEW.preview); RETURN NEW; END $$;
    CREATE TRIGGER log BEFORE INSERT ON team.latest FOR EACH ROW EXECUTE FUNCTION team.log();
    DELETE FROM team.messages WHERE id IN (SELECT id FROM team.messages ORDER BY id DESC)`);
  assert.deepEqual(await root.rows('SELECT preview FROM team.updates'), [[null]]);
  assert.deepEqual(await inbox(), [[24, 24, null]]);
});
