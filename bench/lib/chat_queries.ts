// Measures the live queries of a chat under the policies of the group chat guide.
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { CHAT_OUTPUT, type ChatResults, saturatedRates } from '../../scripts/docs/benchmark_chat.js';
import { chatWithAssistant } from '../../tests/it/lib/chat_schema.js';
import type { Client } from '../../tests/it/lib/http.js';
import { scrape } from '../../tests/it/lib/metrics.js';
import { Random, sleep } from '../../tests/it/lib/random.js';
import { releaseBinary, Server } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { recordCost, recordRate } from './metrics.js';

const ROOMS_PER_USER = 30;
const UNREAD = 20;
const P99_MS = 200;
const STEP_SECONDS = 5;
const SAMPLES = 201;
const POST = 'INSERT INTO team.messages (room, body) VALUES ($1, $2)';

const newest = (room: number) =>
  `SELECT id, sender, body FROM team.messages WHERE room = ${room} ORDER BY id DESC LIMIT 50`;
const inbox = `SELECT r.id, r.name, last.body,
    (SELECT count(*) FROM team.messages WHERE room = r.id AND id > m.seen) AS unread
  FROM team.members m JOIN team.rooms r ON r.id = m.room
  LEFT JOIN LATERAL (SELECT id, body FROM team.messages WHERE room = r.id ORDER BY id DESC LIMIT 1) last ON TRUE
  WHERE m.user_id = CURRENT_USER() ORDER BY last.id DESC NULLS LAST LIMIT 20`;
const plainFilter = 'SELECT id, sender, body FROM team.messages WHERE room = 0';
const queries = {
  'plain filter': plainFilter,
  'with reactions': [plainFilter, 'SELECT * FROM team.likes WHERE message = 1000'],
  'newest 50': newest(0),
  'newest 50 with senders': `SELECT m.id, p.name, m.body FROM team.messages m JOIN team.people p ON p.id = m.sender
    WHERE m.room = 0 ORDER BY m.id DESC LIMIT 50`,
  'unread counts': `SELECT m.room, count(*) AS unread FROM team.members m
    JOIN team.messages x ON x.room = m.room AND x.id > m.seen WHERE m.user_id = CURRENT_USER() GROUP BY m.room`,
  inbox,
};

/** Starts a server on which the rooms of user u are those from u * ROOMS_PER_USER on, modulo `rooms`. */
async function startChat(size: { users: number; online: number; rooms: number; messagesPerRoom: number }) {
  const { users, online, rooms, messagesPerRoom } = size;
  const server = await Server.start({ binary: releaseBinary });
  const root = server.root();
  await root.all(`${chatWithAssistant}
    ALTER TABLE team.members ADD COLUMN seen BIGINT;
    DROP INDEX team.messages_by_room;
    CREATE INDEX ON team.messages (room, id);
    CREATE TABLE team.likes (message BIGINT, user_id TEXT, PRIMARY KEY (message, user_id));
    CREATE POLICY see ON team.likes USING (EXISTS (SELECT FROM team.messages m WHERE m.id = message));
    INSERT INTO team.people SELECT 'u' || u, 'User ' || u FROM generate_series(0, ${users - 1}) u;
    INSERT INTO team.rooms SELECT r, 'Room ' || r, 'root' FROM generate_series(0, ${rooms - 1}) r;
    INSERT INTO team.members SELECT i % ${rooms}, 'u' || i / ${ROOMS_PER_USER}, ${(messagesPerRoom - UNREAD) * rooms}
      FROM generate_series(0, ${users * ROOMS_PER_USER - 1}) i;
    INSERT INTO team.messages (id, room, sender, body) SELECT i, i % ${rooms}, 'u' || i / 7 % 99, repeat('word ', 20)
      FROM generate_series(1, ${rooms * messagesPerRoom}) i`);
  const clients: Client[] = [];
  for (let u = 0; u < online; u++) clients.push(await server.createUser(`u${u}`));
  return { server, root, clients };
}

/** Subscribes to the queries, and then passes the text of each message to `receive` without parsing it. */
async function listen(client: Client, sqls: string[], receive: (text: string) => void): Promise<Socket> {
  const socket = await Socket.open(client, { path: '/v1/ws' });
  sqls.forEach((sql, i) => socket.subscribe(`q${i}`, sql));
  await socket.sync();
  assert.equal(
    socket.messages.find(({ type }) => type === 'error'),
    undefined,
  );
  socket.messages.length = 0;
  socket.ws.removeAllListeners('message').on('message', (data: Buffer) => receive(data.toString('latin1')));
  return socket;
}

/** Returns the median of the server's CPU time for `work`, in milliseconds. */
async function medianCpuMs(server: Server, work: (i: number) => Promise<unknown>): Promise<number> {
  const costs: number[] = [];
  for (let i = 0; i < SAMPLES; i++) {
    const before = server.threadCpuNs();
    await work(i);
    costs.push((server.threadCpuNs() - before) / 1e6);
  }
  return costs.sort((a, b) => a - b)[SAMPLES >> 1];
}

/** Prints the server's CPU time for a message in a room with 100 subscribers, who all watch one kind of query. */
export async function measureQueries(): Promise<void> {
  const { server, root, clients } = await startChat({ users: 500, online: 100, rooms: 1000, messagesPerRoom: 100 });
  await root.ok(`INSERT INTO team.members SELECT 0, 'u' || u, 0 FROM generate_series(0, 99) u ON CONFLICT DO NOTHING`);
  console.log('CPU time for a message with 100 subscribers, and relative to the first row');
  let plain = 0;
  for (const [label, sql] of Object.entries(queries)) {
    await root.ok(`UPDATE team.members SET seen =
      (SELECT id FROM team.messages WHERE room = 0 ORDER BY id DESC OFFSET ${UNREAD} LIMIT 1) WHERE room = 0`);
    let waiting = 0;
    let delivered = () => {};
    const receive = (text: string) => void (!text.includes('"has_more":true') && --waiting === 0 && delivered());
    const sockets = await Promise.all(clients.map((client) => listen(client, [sql].flat(), receive)));
    const median = await medianCpuMs(server, (i) => {
      waiting = sockets.length;
      const delivery = new Promise<void>((done) => (delivered = done));
      return Promise.all([delivery, clients[i % clients.length].ok(POST, [0, `${i}`.padEnd(100)])]);
    });
    recordCost(`a message with 100 subscribers, ${label}: CPU time, ms`, median);
    plain ||= median;
    console.log(`  ${label.padEnd(24)}${median.toFixed(1).padStart(6)} ms${(median / plain).toFixed(1).padStart(7)}`);
    await Promise.all(sockets.map((socket) => socket.close()));
  }
  await server.stop();
}

/** Prints what writes cost if they concern none of 500 subscribers, and what a streamed answer costs. */
export async function measureSideEffects(): Promise<void> {
  const { server, root, clients } = await startChat({ users: 500, online: 500, rooms: 1000, messagesPerRoom: 100 });
  await root.ok("INSERT INTO team.rooms VALUES (-1, 'Unwatched', 'root')");
  const metric = async (name: string) => (await scrape(server.url)).get(name);
  const rename = (i: number) => root.ok('UPDATE team.rooms SET name = $1 WHERE id = -1', [`Name ${i}`]);
  const alone = await medianCpuMs(server, rename);
  const sockets: Socket[] = [];
  for (const client of clients) sockets.push(await listen(client, ['SELECT * FROM team.rooms', inbox], () => {}));
  const watched = await medianCpuMs(server, rename);
  recordCost('renaming a room with 500 unconcerned subscribers: CPU time, ms', watched);
  console.log(`Renaming a room: ${alone.toFixed(2)} ms, and ${watched.toFixed(2)} ms with 500 unconcerned subscribers`);

  const runs = await metric('live_runs_total');
  await root.ok("INSERT INTO team.messages (room, body) SELECT -1, 'bulk' FROM generate_series(1, 35000)");
  await sleep(P99_MS);
  console.log(`35,000 rows in that room: ${(await metric('live_runs_total')) - runs} runs of inboxes`);
  sockets.forEach((socket) => socket.drop());

  await root.all(`CREATE TABLE team.answers (id INT PRIMARY KEY, body TEXT);
    INSERT INTO team.answers SELECT i, 'hello' FROM generate_series(1, 5000) i`);
  const socket = await Socket.open(root, { path: '/v1/ws' });
  socket.subscribe('answer', 'SELECT * FROM team.answers WHERE id = 1', { deltas: true });
  await socket.sync();
  let largest = 0;
  socket.ws.removeAllListeners('message').on('message', (data: Buffer) => (largest = Math.max(largest, data.length)));
  const cached: number[] = [];
  for (let i = 0; i < 10_000; i++) {
    await root.ok('UPDATE team.answers SET body = body || $1 WHERE id = 1', ['four']);
    if (i % 20 > 0) continue;
    await root.ok("SELECT count(*) FROM team.answers WHERE body LIKE 'h%'");
    cached.push(await metric('resident_bytes'));
  }
  const growth = ((Math.max(...cached) - cached[0]) / 2 ** 20).toFixed(1);
  console.log(`10,000 appends to a row: the cache grows by ${growth} MB, and the largest event has ${largest} bytes`);
  await server.stop();
}

/** Raises the rate of messages until their delivery to 2,000 users, with 15 in each room, becomes too slow. */
export async function measureSustained(): Promise<void> {
  const [users, rooms] = [2000, 4000];
  const { server, clients } = await startChat({ users, online: users, rooms, messagesPerRoom: 50 });
  const roomOf = (user: number, i: number) => (user * ROOMS_PER_USER + i) % rooms;
  const members = (users * ROOMS_PER_USER) / rooms;

  // An inbox shows only a room's last message, whose arrival therefore also delivers the earlier ones.
  const sent = Array.from({ length: rooms }, (): number[] => []);
  let delays: number[] = [];
  const sockets: Socket[] = [];
  for (const [u, client] of clients.entries()) {
    const received = new Map<number, number>();
    const receive = (text: string) => {
      const found = /"q0".*?"rows":.*?"@(\d+):(\d+)/.exec(text);
      const [room, count] = [Number(found?.[1]), Number(found?.[2])];
      for (let i = received.get(room) ?? 0; i < count; i++) {
        delays.push(performance.now() - sent[room][i]);
        received.set(room, i + 1);
      }
    };
    sockets.push(await listen(client, [inbox, newest(roomOf(u, u % ROOMS_PER_USER))], receive));
  }

  console.log(
    `${users} users with an inbox and one room: messages per second, p99 delivery time, CPU time per message`,
  );
  const random = new Random(1);
  const steps: ChatResults['steps'] = [];
  for (let rate = 100; ; rate = Math.round(rate * 1.25)) {
    const [began, cpuMs, total] = [performance.now(), server.cpuMs(), rate * STEP_SECONDS];
    const writes: Promise<unknown>[] = [];
    delays = [];
    for (let i = 0; i < total; i++) {
      const [due, user] = [began + (i * 1000) / rate, random.int(users)];
      const room = roomOf(user, random.int(ROOMS_PER_USER));
      if (due > performance.now()) await sleep(due - performance.now());
      writes.push(clients[user].ok(POST, [room, `@${room}:${sent[room].push(due)}`.padEnd(100)]));
    }
    await Promise.all(writes);
    await sleep(P99_MS); // anything that arrives later has missed the target
    const p99 = delays.sort((a, b) => a - b)[Math.floor(0.99 * total * members)] ?? Infinity;
    const cpu = (server.cpuMs() - cpuMs) / total;
    console.log(`${String(rate).padStart(8)}${p99.toFixed(0).padStart(10)} ms${cpu.toFixed(2).padStart(8)} ms`);
    steps.push({ rate, p99_ms: Number.isFinite(p99) ? p99 : null, cpu_ms: cpu });
    if (p99 >= P99_MS) break;
  }
  const sustained = recordRate('sustained: messages per second', steps.at(-2)?.rate ?? 0);
  console.log(`  sustained: ${sustained} messages per second`);
  console.log(`  saturated rates: ${saturatedRates(steps).join(', ') || 'none'}`);
  const results: ChatResults = {
    users,
    rooms_per_user: ROOMS_PER_USER,
    members,
    seconds: STEP_SECONDS,
    limit_ms: P99_MS,
    steps,
  };
  mkdirSync(dirname(CHAT_OUTPUT), { recursive: true });
  writeFileSync(CHAT_OUTPUT, `${JSON.stringify(results, null, 2)}\n`);
  sockets.forEach((socket) => socket.drop());
  await server.stop();
}
