// Runs random mixes of triggers, functions, cascades and row locks on a few rows. No client holds a transaction open.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, type TestContext } from 'node:test';
import { startOneOrThree } from './cluster.js';
import type { Client } from './http.js';
import { quick, Random, scaled, seeded } from './random.js';
import type { Server } from './server.js';
import { test } from './test.js';
import { Wire } from './wire.js';

const CLIENTS = 12;
const STATEMENTS = 30;
const MEMBERS = 5;

function shuffled<T>(random: Random, items: T[]): T[] {
  const left = [...items];
  return items.map(() => left.splice(random.int(left.length), 1)[0]);
}

const lockClause = (random: Random) => `FOR ${random.pick(['UPDATE', 'NO KEY UPDATE', 'SHARE', 'KEY SHARE'])}`;

/** Returns a PL/pgSQL statement that locks rows of a room, and changes no counter. */
function lockingStep(random: Random, ns: string, room: string): string {
  const member = `room = ${room} AND id = ${random.range(1, MEMBERS)}`;
  return random.pick([
    `PERFORM 1 FROM ${ns}.rooms WHERE id = ${room} ${lockClause(random)}`,
    `PERFORM 1 FROM ${ns}.members WHERE ${member} ${lockClause(random)}`,
    `PERFORM 1 FROM ${ns}.members WHERE room = ${room} ORDER BY id DESC ${lockClause(random)}`,
    `UPDATE ${ns}.members SET seen = seen WHERE ${member}`,
    `BEGIN UPDATE ${ns}.members SET unread = -1 WHERE ${member}; RAISE 'undo';
       EXCEPTION WHEN raise_exception THEN NULL; END`,
  ]);
}

/** Returns a schema whose routines maintain the counters in a random order, between random locks. */
function schema(random: Random, ns: string, rooms: number): string {
  const maxLocks = random.int(3);
  const body = (room: string, steps: string[]) => {
    const locks = Array.from({ length: random.range(0, maxLocks) }, () => lockingStep(random, ns, room));
    return shuffled(random, [...steps, ...locks]).join('; ');
  };
  const triggers = (table: string, steps: (row: string, sign: string) => string[]) =>
    [
      ['INSERT', 'NEW', '+'],
      ['DELETE', 'OLD', '-'],
    ].map(
      ([event, row, sign]) => `
      CREATE FUNCTION ${ns}.${table}_${event}() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
        BEGIN ${body(`${row}.room`, steps(row, sign))}; RETURN ${row}; END $$;
      CREATE TRIGGER on_${event} ${random.pick(['BEFORE', 'AFTER', 'AFTER'])} ${event} ON ${ns}.${table}
        FOR EACH ROW EXECUTE FUNCTION ${ns}.${table}_${event}()`,
    );
  const markRead = `UPDATE ${ns}.members SET seen = seen + unread, unread = 0 WHERE room = r AND id = m`;

  return [
    `CREATE NAMESPACE ${ns};
    CREATE TABLE ${ns}.rooms (id INT PRIMARY KEY, messages INT DEFAULT 0, reactions INT DEFAULT 0, visits INT DEFAULT 0);
    CREATE TABLE ${ns}.members (room INT, id INT, unread INT DEFAULT 0, seen INT DEFAULT 0, PRIMARY KEY (room, id));
    CREATE TABLE ${ns}.messages (id INT PRIMARY KEY, room INT REFERENCES ${ns}.rooms, sender INT);
    CREATE TABLE ${ns}.reactions (id SERIAL PRIMARY KEY, room INT, message INT REFERENCES ${ns}.messages ON DELETE CASCADE);
    CREATE INDEX ON ${ns}.reactions (message);
    INSERT INTO ${ns}.rooms (id) SELECT generate_series(1, ${rooms});
    INSERT INTO ${ns}.members (room, id) SELECT id, m FROM ${ns}.rooms, generate_series(1, ${MEMBERS}) m;
    CREATE FUNCTION ${ns}.mark_read(r INT, m INT) RETURNS INT LANGUAGE plpgsql AS $$
      BEGIN ${body('r', [markRead])}; RETURN 1; END $$`,
    ...['rooms', 'members', 'messages', 'reactions'].map((t) => `CREATE POLICY everyone ON ${ns}.${t} USING (true)`),
    ...triggers('messages', (row, sign) => [
      `UPDATE ${ns}.rooms SET messages = messages ${sign} 1 WHERE id = ${row}.room`,
      `UPDATE ${ns}.members SET unread = unread ${sign} 1 WHERE room = ${row}.room AND id <> ${row}.sender`,
    ]),
    ...triggers('reactions', (row, sign) => [
      `UPDATE ${ns}.rooms SET reactions = reactions ${sign} 1 WHERE id = ${row}.room`,
    ]),
  ].join(';');
}

const KINDS = ['send', 'call', 'nested call', 'react', 'delete', 'visit', 'lock', 'transaction'] as const;

/** Generates statements, and records the effects that they must have. */
class Workload {
  readonly messages = new Set<number>();
  visits = 0;
  private lastId = 0;
  constructor(
    private readonly ns: string,
    private readonly rooms: number,
  ) {}

  /** `own` lists the client's messages. Only their sender deletes them, so the final set is known. */
  next(random: Random, kind: (typeof KINDS)[number], own: number[]): string {
    const { ns } = this;
    const [room, member] = [random.range(1, this.rooms), random.range(1, MEMBERS)];
    switch (kind) {
      case 'send':
        own.push(++this.lastId);
        this.messages.add(this.lastId);
        return `INSERT INTO ${ns}.messages VALUES (${this.lastId}, ${room}, ${member})`;
      case 'call':
        return `SELECT ${ns}.mark_read(${room}, ${member})`;
      case 'nested call':
        return `SELECT ${ns}.mark_read(${room}, ${member}) + ${ns}.mark_read(1, ${random.range(1, MEMBERS)})`;
      case 'react':
        return `INSERT INTO ${ns}.reactions (room, message)
          SELECT room, id FROM ${ns}.messages WHERE id = ${this.lastId - random.int(CLIENTS)} FOR KEY SHARE`;
      case 'delete': {
        const id = own.pop() ?? 0;
        this.messages.delete(id);
        return `DELETE FROM ${ns}.messages WHERE id = ${id}`;
      }
      case 'visit':
        this.visits++;
        return `UPDATE ${ns}.rooms SET visits = visits + 1 WHERE id = ${room}`;
      case 'lock':
        return `SELECT 1 FROM ${ns}.members ORDER BY (id + ${member}) % ${MEMBERS} ${lockClause(random)}`;
      case 'transaction':
        return `BEGIN; ${this.next(random, 'visit', own)}; ${this.next(random, 'send', own)}; COMMIT`;
    }
  }
}

async function sendOverHttp(client: Client, sql: string, hasKey: boolean): Promise<void> {
  const body = { sql: hasKey ? sql.replace(/^BEGIN; |; COMMIT$/g, '') : sql }; // a key implies a transaction
  const response = await client.post('/v1/api/sql', body, hasKey ? { 'Idempotency-Key': randomUUID() } : {});
  assert.equal(response.status, 200, `${sql}: ${await response.text()}`);
}

/** As in PostgreSQL, a transaction or a plain call can deadlock. The victim, which may lose a lock, runs again. */
async function sendOverWire(wire: Wire, sql: string, mayDeadlock: boolean): Promise<void> {
  for (;;) {
    try {
      await wire.rows(sql);
      return;
    } catch (error) {
      assert.ok(mayDeadlock && /40P01|was granted to another one/.test(String(error)), `${sql}: ${error}`);
    }
    await wire.exec('ROLLBACK');
  }
}

async function assertCounters(admin: Client, ns: string, workload: Workload): Promise<void> {
  assert.deepEqual((await admin.rows(`SELECT id FROM ${ns}.messages ORDER BY id`)).flat(), [...workload.messages]);
  assert.equal(await admin.value(`SELECT sum(visits)::INT FROM ${ns}.rooms`), workload.visits);
  const wrongRooms = `SELECT * FROM ${ns}.rooms r WHERE messages <> (SELECT count(*) FROM ${ns}.messages WHERE room = r.id)
    OR reactions <> (SELECT count(*) FROM ${ns}.reactions WHERE room = r.id)`;
  assert.deepEqual(await admin.rows(wrongRooms), []);
  const wrongMembers = `SELECT * FROM ${ns}.members m
    WHERE unread + seen <> (SELECT count(*) FROM ${ns}.messages WHERE room = m.room AND sender <> m.id)`;
  assert.deepEqual(await admin.rows(wrongMembers), []);
}

interface Observer {
  onStatementFinished(): void;
  onMixFinished(): void;
}

/** Declares a test for each mix. `watch` is called as a mix starts, and returns its observer. */
export function testMixes(watch?: (t: TestContext) => Observer): void {
  const seeds = seeded('progress');
  let nodes: Server[];
  const accounts: Record<string, Client> = {};

  before(async () => {
    nodes = await startOneOrThree({ config: { 'postgres.max_connections_per_user': 0 } });
    accounts.alice = await nodes[0].createUser('alice');
    accounts.admin = await nodes[0].createUser('admin', 'dba');
  });
  after(() => Promise.all(nodes.map((node) => node.stop())));

  for (let mix = 0; mix < scaled(quick ? 4 : 8); mix++) {
    const random = new Random(seeds.int(2 ** 31));
    test(`every statement of mix ${mix} finishes, and the counters equal their tables`, async (t) => {
      const ns = `mix${mix}`;
      const rooms = random.range(1, 2);
      await accounts.admin.all(schema(random, ns, rooms));
      const workload = new Workload(ns, rooms);
      const kinds = ['send', 'send', 'call', ...KINDS.filter(() => random.chance(0.6))] as const;
      const wireShare = random.pick([0, 0.3, 0.7]);
      const observer = watch?.(t);

      async function runClient(random: Random): Promise<void> {
        const user = random.pick(['alice', 'alice', 'admin']);
        const wire = await Wire.connect(random.pick(nodes), { user });
        t.after(() => wire.close());
        const own: number[] = [];
        for (let i = 0; i < STATEMENTS; i++) {
          const kind = random.pick(kinds);
          const sql = workload.next(random, kind, own);
          if (random.chance(wireShare)) {
            await sendOverWire(wire, sql, kind === 'call' || kind === 'transaction');
          } else {
            await sendOverHttp(accounts[user], sql, random.chance(0.4));
          }
          observer?.onStatementFinished();
        }
      }
      await Promise.all(Array.from({ length: CLIENTS }, () => runClient(new Random(random.int(2 ** 31)))));

      await assertCounters(accounts.admin, ns, workload);
      observer?.onMixFinished();
    });
  }
}
