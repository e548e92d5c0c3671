// Repeatedly kills the server, at random times and at fault points, while writers and consumers use a topic. It checks
// that:
//
// - applying the messages in offset order gives exactly the rows of the tables;
// - offsets have no gaps;
// - an acknowledged message is never delivered again;
// - a message whose reply is written in the transaction that acknowledges it gets exactly one reply.
//
// Options: { singleGroup: 'topic order' }
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { eventually, jitter, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';

const kills = scaled(6);
const partitions = 3;
const random = seeded('topic crash');
// Fault points: after a commit but before its response, before a commit, and between advancing the start of a topic's
// log and deleting its old messages.
const points = ['store.committed', 'store.commit', 'topic.trim'];

const clock = adjustableClock();
const env = { ...clock.env };
const expireLeases = () => clock.advance({ minutes: 11 }, server);
let server: Server;
let root: Client;
let users: Client[];
before(async () => {
  server = await Server.start({ env });
  root = server.root();
  await root.all(`CREATE NAMESPACE c;
    CREATE TABLE c.own (id BIGINT PRIMARY KEY, v INT NOT NULL) WITH (TYPE = 'USER');
    CREATE TABLE c.answers (part INT, place BIGINT) WITH (TYPE = 'USER');
    CREATE TOPIC c.log PARTITIONS ${partitions} WITH (visibility_timeout_seconds = 600);
    CREATE TOPIC c.short;
    ALTER TOPIC c.log ADD SOURCE c.own ON INSERT; ALTER TOPIC c.log ADD SOURCE c.own ON UPDATE;
    ALTER TOPIC c.log ADD SOURCE c.own ON DELETE; ALTER TOPIC c.short ADD SOURCE c.own ON INSERT`);
  users = [];
  for (let i = 0; i < 4; i++) {
    users.push(await server.createUser(`t${i}`, 'service'));
  }
});
after(async () => {
  await server.stop();
});

// the last row id that was assigned
let lastId = 0;
/** Runs random writes, one at a time, until the server dies. */
async function write(user: Client): Promise<void> {
  const ids: number[] = [];
  for (;;) {
    const dice = random.next();
    const id = ids.length > 0 ? random.pick(ids) : 0;
    const newIds = Array.from({ length: random.range(1, 5) }, () => ++lastId);
    let sql: string;
    if (id === 0 || dice < 0.4) {
      sql = `INSERT INTO c.own VALUES ${newIds.map((n) => `(${n}, 0)`).join(', ')}`;
    } else if (dice < 0.8) {
      sql = `UPDATE c.own SET v = v + 1 WHERE id = ${id}`;
    } else {
      sql = `DELETE FROM c.own WHERE id = ${id}`;
    }
    const reply = await user.sql(sql).catch(() => undefined);
    if (reply?.status !== 'success') {
      assert.ok(reply === undefined || reply.http >= 500, `${sql}: ${JSON.stringify(reply?.error)}`);
      return;
    }
    ids.push(...(sql.startsWith('INSERT') ? newIds : []));
  }
}
async function clear(): Promise<void> {
  while ((await root.sql('CLEAR TOPIC c.short').catch(() => undefined))?.status === 'success') {
    await jitter(random, 100); // lets some messages accumulate
  }
}

interface Message {
  partition_id: number;
  offset: number;
}
const position = (m: Message) => `${m.partition_id}:${m.offset}`;
const acknowledged = new Map<string, Set<string>>([
  ['one by one', new Set()],
  ['up to', new Set()],
]);

async function acknowledge(group: string, consumer_id: string, messages: Message[]): Promise<void> {
  const done = acknowledged.get(group)!;
  if (group === 'up to') {
    for (let p = 0; p < partitions; p++) {
      const mine = messages.filter((m) => m.partition_id === p);
      const upto_offset = mine.at(-1)?.offset;
      const body = { topic_id: 'c.log', group_id: group, consumer_id, partition_id: p, upto_offset };
      if (mine.length > 0 && (await root.post('/v1/api/topics/ack', body)).ok) {
        mine.forEach((m) => done.add(position(m)));
      }
    }
    return;
  }
  for (const m of messages) {
    const reply = await root.sql(`BEGIN; INSERT INTO c.answers VALUES (${m.partition_id}, ${m.offset});
      ACK c.log GROUP '${group}' CONSUMER '${consumer_id}' PARTITION ${m.partition_id} OFFSET ${m.offset}; COMMIT`);
    if (reply.status === 'success') {
      done.add(position(m));
    }
  }
}

// Consumes and acknowledges messages until the server dies or, with `drain`, until none are left.
async function consume(group: string, consumer_id: string, drain = false): Promise<void> {
  for (;;) {
    const before = new Set(acknowledged.get(group));
    const [limit, timeout_seconds] = [random.range(1, 40), drain ? 0 : 20];
    const wanted = { topic_id: 'c.log', group_id: group, consumer_id, start: 'Earliest', limit, timeout_seconds };
    const reply = await root.post('/v1/api/topics/consume', wanted);
    const { messages } = (await reply.json()) as { messages?: Message[] };
    if (messages === undefined || (drain && messages.length === 0)) {
      return;
    }
    const redelivered = messages.map(position).filter((p) => before.has(p));
    assert.deepEqual(redelivered, [], `${group}: delivered after its acknowledgement`);
    await acknowledge(group, consumer_id, messages);
  }
}

// The table's contents according to the messages. Maps "<user> <id>" to the column v.
const replayed = new Map<string, number>();
const next = new Array<number>(partitions).fill(0);
async function read(): Promise<void> {
  for (let p = 0; p < partitions; p++) {
    for (let rows: Record<string, unknown>[]; ;) {
      rows = await root.objects(`CONSUME FROM c.log PARTITION ${p} FROM ${next[p]} LIMIT 1000`);
      if (rows.length === 0) {
        break;
      }
      for (const m of rows) {
        assert.equal(Number(m.offset), next[p]++, 'offsets without a gap');
        const row = JSON.parse(m.payload as string) as { id: string; v: number };
        const key = `${m.user_id} ${row.id}`;
        const v = replayed.get(key);
        const context = `${m.op} ${m.payload as string} after ${v}`;
        assert.ok(m.op === 'insert' ? v === undefined : v !== undefined, context);
        if (m.op === 'insert') {
          assert.equal(row.v, 0, context);
        } else {
          assert.equal(row.v, m.op === 'update' ? v! + 1 : v, context);
        }
        m.op === 'delete' ? replayed.delete(key) : replayed.set(key, row.v);
      }
    }
  }
}
async function check(): Promise<void> {
  await read();
  const rows = new Map<string, number>();
  for (const user of users) {
    (await user.rows('SELECT id, v FROM c.own')).forEach(([id, v]) => rows.set(`${user.user} ${id}`, v as number));
  }
  assert.deepEqual([...replayed].sort(), [...rows].sort(), 'replaying the messages gives the rows of the tables');
  const short = await root.objects('CONSUME FROM c.short FROM EARLIEST LIMIT 1000');
  short.forEach((m, i) => assert.equal(Number(m.offset), Number(short[0].offset) + i, 'CLEAR leaves no gap'));
}

test(`topic messages stay consistent across ${kills} crashes`, async () => {
  // A kill can come before any write has committed, so the required number of messages may need more rounds.
  const tooFew = () => next.reduce((a, b) => a + b) <= 20 * kills;
  for (let kill = 1; kill <= kills || (tooFew() && kill <= kills + 20); kill++) {
    const work = [
      clear(),
      ...users.flatMap((u) => [write(u), write(u)]),
      ...['a', 'b'].flatMap((c) =>
        [...acknowledged.keys()].map((group) =>
          consume(group, c).catch((e) => {
            if (e instanceof assert.AssertionError) {
              throw e;
            }
          }),
        ),
      ),
    ];
    const all = Promise.all(work);
    if (env.KALAMDB_FAULT === undefined) {
      await Promise.race([all, jitter(random, 450)]);
      await server.kill();
    }
    await all;
    await server.wait();
    delete env.KALAMDB_FAULT;
    await server.start();
    await check();
    if (kill % 2 === 0) {
      await expireLeases(); // in the other rounds, they outlast the restart
    }
    if (points.length > 0 && kill < kills) {
      const point = random.pick(points);
      env.KALAMDB_FAULT = `${point}:${random.range(1, point === 'topic.trim' ? 5 : 200)}!`;
      await server.restart();
    }
  }
  await expireLeases();
  for (const group of acknowledged.keys()) {
    await eventually(async () => {
      await consume(group, 'a', true);
      assert.equal(await countUnacknowledged(group), 0, group);
    });
  }
  const answers = (await root.rows('SELECT part, place FROM c.answers')).map(([p, o]) => `${p}:${o}`);
  const messages = next.reduce((a, b) => a + b);
  assert.equal(new Set(answers).size, answers.length, 'no message has two replies');
  assert.equal(answers.length, messages, 'each message has a reply');
  console.log(`${messages} messages, ${kills} kills`);
  assert.ok(messages > 20 * kills);
});

// Returns the number of messages that the group has not acknowledged.
async function countUnacknowledged(group: string): Promise<number> {
  let n = 0;
  for (let p = 0; p < partitions; p++) {
    const [at] = await root.objects(`ACK c.log GROUP '${group}' PARTITION ${p} UPTO OFFSET 0`);
    n += next[p] - Number(at.committed_offset) - 1;
  }
  return n;
}
