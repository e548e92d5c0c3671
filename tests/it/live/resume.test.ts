// Tests that a client can disconnect after any message and resume from the highest _seq or last_seq_id that it has
// seen, without losing or repeating a change.
//
// The client's state is cloned after each message of a subscription, and each clone resumes. The resumed clients are
// cloned and resumed again in the same manner. Every clone must end up with the rows that a SELECT returns.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Copy, canonical, type KeyMode } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { Socket, type Message, type SubscribeOptions } from '../lib/ws.js';

let server: Server;
before(async () => {
  server = await Server.start();
});
after(async () => {
  await server.stop();
});

interface Case {
  name: string;
  type?: 'USER' | 'SHARED';
  key: string; // primary key columns: '(id)', '(id, k)', or '' for none
  query: string; // query on r.t (id INT, k INT, a INT, v INT)
  mode: KeyMode;
  options?: SubscribeOptions | null;
  rounds?: boolean; // true if the client stores the cursor as a JavaScript number, which rounds it
}

const first =
  'INSERT INTO r.t VALUES (1, 1, 1, 1), (2, 1, 1, 1), (3, 1, 1, 1), (4, 1, 2, 1), (5, 1, 1, 1), (6, 1, 1, 1)';
// These statements update rows, move them into and out of the filter a = 1, delete and reinsert them on both sides of
// the filter, and create rows that exist only between two messages.
const later = [
  'UPDATE r.t SET v = 2 WHERE id = 1',
  'DELETE FROM r.t WHERE id = 2',
  'UPDATE r.t SET v = 3 WHERE id = 1',
  'INSERT INTO r.t VALUES (7, 1, 1, 1)',
  'UPDATE r.t SET a = 2 WHERE id = 3',
  'INSERT INTO r.t VALUES (2, 1, 2, 1)',
  'UPDATE r.t SET a = 1 WHERE id = 4',
  'DELETE FROM r.t WHERE id = 5',
  'INSERT INTO r.t VALUES (5, 1, 1, 9)',
  'INSERT INTO r.t VALUES (8, 1, 1, 1)',
  'DELETE FROM r.t WHERE id = 8',
  'DELETE FROM r.t WHERE id = 6',
  'INSERT INTO r.t VALUES (6, 1, 1, 7)',
  'DELETE FROM r.t WHERE id = 6',
  'UPDATE r.t SET a = 2 WHERE id = 7',
  'DELETE FROM r.t WHERE id = 7',
  'UPDATE r.t SET v = 4 WHERE id = 4',
  'INSERT INTO r.t VALUES (9, 1, 1, 1)',
];

interface Point {
  copy: Copy;
  log: string[]; // messages that the client received before it disconnected
}

class Points {
  readonly all: Point[] = [];
  constructor(
    private readonly socket: Socket,
    private readonly prefix: string,
  ) {}
  // Saves the client's rows and cursor after each message that it receives, so that a clone can resume from there.
  watch(copy: Copy, log: string[]): void {
    const take = copy.take.bind(copy);
    copy.take = (m: Message) => {
      take(m);
      log = [...log, JSON.stringify(m).replace(/"schema":.*]/, '"schema":…')];
      this.all.push({ copy: copy.clone(`${this.prefix}${this.all.length}`), log });
    };
  }
  async resume(watcher?: Points): Promise<void> {
    for (const p of this.all) {
      watcher?.watch(p.copy, [...p.log, `disconnected, resumed from ${p.copy.cursor}`]);
      await p.copy.connect(this.socket);
    }
  }
}

// Runs one test case, resuming after every message, and returns a failure report for each client that ended up with
// incorrect rows.
async function resumeFromEveryMessage(client: Client, c: Case): Promise<string[]> {
  await client.all('CREATE NAMESPACE IF NOT EXISTS r; DROP TABLE IF EXISTS r.t');
  await client.message(
    `CREATE TABLE r.t (id INT, k INT, a INT, v INT${c.key && `, PRIMARY KEY ${c.key}`}) WITH (TYPE = ` +
      `'${c.type ?? 'USER'}')`,
  );
  await client.ok(first);
  const socket = await Socket.open(client);
  try {
    const [once, twice] = [new Points(socket, 'a'), new Points(socket, 'b')];
    const live = new Copy(client, 'live', c.query, c.mode, c.options === undefined ? {} : c.options);
    live.roundsCursor = c.rounds ?? false;
    once.watch(live, []);
    await live.connect(socket);
    for (const sql of later) {
      await client.ok(sql);
    }
    await check(client, c, [{ copy: live, log: [] }]);
    await once.resume(twice);
    await twice.resume();
    return await check(client, c, [...once.all, ...twice.all]);
  } finally {
    await socket.close();
  }
}

async function check(client: Client, c: Case, points: Point[]): Promise<string[]> {
  const plain = c.mode === 'pk' || c.mode === '_seq';
  const selected = canonical(
    await client.objects(plain && !c.query.includes('*') ? c.query.replace(' FROM', ', _seq FROM') : c.query),
  );
  const wanted = (copy: Copy) =>
    selected.filter((text) => copy.floor === 0n || BigInt(JSON.parse(text)._seq) > copy.floor);
  const wrong = points.filter((p) => p.copy.anomalies.length > 0 || p.copy.snapshot().join() !== wanted(p.copy).join());
  await points[0].copy.socket!.sync(); // All points share one socket.
  return wrong.map((p) =>
    [
      `one of ${points.length} clients has ${p.copy.snapshot().join(' ')}`,
      `not ${wanted(p.copy).join(' ')}`,
      ...p.copy.anomalies,
      'received:',
      ...p.log,
    ].join('\n'),
  );
}

const cases: Case[] = [
  { name: 'primary key', key: '(id)', query: 'SELECT * FROM r.t WHERE a = 1', mode: 'pk' },
  {
    name: 'primary key, small batches',
    key: '(id)',
    query: 'SELECT * FROM r.t WHERE a = 1',
    mode: 'pk',
    options: { batch_size: 2 },
  },
  {
    name: 'every row, small batches',
    key: '(id)',
    query: 'SELECT id, v FROM r.t',
    mode: 'pk',
    options: { batch_size: 1 },
  },
  { name: 'composite key', key: '(id, k)', type: 'SHARED', query: 'SELECT id, k, v FROM r.t WHERE a = 1', mode: 'pk' },
  {
    name: 'partial key',
    key: '(id, k)',
    query: 'SELECT id, v FROM r.t WHERE a = 1',
    mode: '_seq',
    options: { batch_size: 2 },
  },
  { name: 'key not selected', key: '(id)', type: 'SHARED', query: 'SELECT v FROM r.t WHERE a = 1', mode: '_seq' },
  { name: 'no key', key: '', query: 'SELECT * FROM r.t WHERE a = 1', mode: '_seq', options: { batch_size: 2 } },
  {
    name: 'rounded cursors',
    key: '(id)',
    query: 'SELECT * FROM r.t WHERE a = 1',
    mode: 'pk',
    options: { batch_size: 2 },
    rounds: true,
  },
  { name: 'rounded, no key', key: '', query: 'SELECT * FROM r.t WHERE a = 1', mode: '_seq', rounds: true },
  {
    name: 'last_rows',
    key: '(id)',
    query: 'SELECT * FROM r.t WHERE a = 1',
    mode: 'pk',
    options: { last_rows: 2 },
  },
  { name: 'changes only', key: '(id)', query: 'SELECT * FROM r.t WHERE a = 1', mode: 'pk', options: null },
  { name: 'LIMIT', key: '(id)', query: 'SELECT id, v FROM r.t WHERE a = 1 ORDER BY v DESC, id LIMIT 2', mode: 'auto' },
  { name: 'groups', key: '(id)', query: 'SELECT a, count(*) AS n, sum(v) AS total FROM r.t GROUP BY a', mode: 'auto' },
  { name: 'single aggregate', key: '', query: 'SELECT count(*) AS n FROM r.t WHERE a = 1', mode: 'auto' },
  {
    name: 'duplicate rows',
    key: '(id)',
    query: 'SELECT x.a, y.v FROM r.t x JOIN r.t y ON y.a = x.a AND y.id < 4',
    mode: 'auto',
  },
];
for (const c of cases) {
  test(`a subscription resumes after any message: ${c.name}`, async () => {
    const faults = await resumeFromEveryMessage(server.root(), c);
    assert.equal(
      faults.length,
      0,
      `${faults.length} clients have incorrect rows; the shortest report ` +
        `follows:\n${faults.sort((a, b) => a.length - b.length)[0]}`,
    );
  });
}
