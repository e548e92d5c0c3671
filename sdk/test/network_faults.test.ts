// Runs live queries over an unreliable network during random writes. Every snapshot must be a possible state of the
// table, and the final snapshot must equal the result of a new SELECT.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Auth, createClient, LogLevel, type Client, type Row } from '@kalamdb/client';
import { eventually, scaled, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { Chaos, faultKinds } from './lib/chaos.js';

const breaks = scaled(15);
const random = seeded('breaks');
let server: Server;
let chaos: Chaos;
let client: Client;
before(async () => {
  server = await Server.start();
  chaos = await Chaos.start(server.port, random);
});
after(async () => {
  await client.disconnect();
  chaos.stop();
  await server.stop();
});

// The column n is the row's version number. The ID of a deleted row is never reused.
const queries = {
  all: 'SELECT id, n, room FROM sdk.items',
  some: 'SELECT id, n FROM sdk.items WHERE room = 1',
  newest: 'SELECT id, n FROM sdk.items ORDER BY id DESC LIMIT 10',
  counted: 'SELECT room, count(*) AS items, sum(n) AS n FROM sdk.items GROUP BY room',
};

/** Checks each snapshot of a live query against the earlier snapshots. */
class SnapshotChecker {
  rows: readonly Row[] = [];
  snapshots = 0;
  private readonly versions = new Map<string, number>();
  private readonly deleted = new Set<string>();
  constructor(private readonly name: keyof typeof queries) {}

  check(rows: readonly Row[]): void {
    const key = this.name === 'counted' ? 'room' : 'id';
    const now = new Map(rows.map((row) => [String(row[key]), Number(row.n)]));
    assert.equal(now.size, rows.length, `${this.name}: duplicate row`);
    if (this.name === 'all' || this.name === 'some') {
      now.forEach((n, id) => {
        assert.ok(!this.deleted.has(id), `${this.name}: deleted row ${id} reappeared`);
        assert.ok(n >= (this.versions.get(id) ?? 0), `${this.name}: ${id} has an older version than before`);
      });
      this.versions.forEach((_, id) => now.has(id) || this.deleted.add(id));
      now.forEach((n, id) => this.versions.set(id, n));
    }
    this.rows = rows;
    this.snapshots++;
  }

  async matchesSelect(): Promise<void> {
    const text = (rows: readonly Row[]) => rows.map((row) => JSON.stringify({ ...row, _seq: undefined })).sort();
    const selected = await server.root().objects(queries[this.name]);
    assert.deepEqual(text(this.rows), text(selected), this.name);
  }
}

let nextId = 1;
async function write(): Promise<void> {
  const id = random.range(Math.max(1, nextId - 100), nextId);
  if (random.chance(0.3) || nextId < 50) {
    const pad = 'x'.repeat(random.int(500));
    await server.root().ok('INSERT INTO sdk.items VALUES ($1, 1, $2, $3)', [nextId++, random.int(3), pad]);
  } else if (random.chance(0.2)) {
    await server.root().ok('DELETE FROM sdk.items WHERE id = $1', [id]);
  } else {
    await server.root().ok('UPDATE sdk.items SET n = n + 1 WHERE id = $1', [id]);
  }
}

test(`live queries have every row exactly once after ${breaks} network faults`, async () => {
  await server.root().ok('CREATE NAMESPACE sdk');
  await server.root().ok('CREATE TABLE sdk.items (id INT PRIMARY KEY, n INT, room INT, pad TEXT)');
  let disconnects = 0;
  client = createClient({
    url: chaos.url,
    authProvider: async () => Auth.jwt(server.rootToken()),
    pingIntervalMs: 100,
    logLevel: LogLevel.None,
    onDisconnect: () => disconnects++,
    reconnectDelayMs: 10,
    maxReconnectDelayMs: 50,
  });
  const checkers: SnapshotChecker[] = [];
  const faults: unknown[] = [];
  const check = (checker: SnapshotChecker) => (rows: readonly object[]) => {
    try {
      checker.check(rows as readonly Row[]);
    } catch (fault) {
      faults.push(fault);
    }
  };
  for (const name of Object.keys(queries) as (keyof typeof queries)[]) {
    const [called, watching] = [new SnapshotChecker(name), new SnapshotChecker(name)];
    checkers.push(called, watching);
    await client.live(queries[name], check(called), { batchSize: 20 });
    client.watch(queries[name]).subscribe(({ rows, status }) => {
      if (status !== 'loading') {
        check(watching)(rows);
      }
    });
  }
  chaos.delayMs = 2;
  for (let done = 0; done < breaks;) {
    for (let n = random.int(8); n > 0; n--) {
      await write();
    }
    const hitsAttempt = random.chance(0.2);
    await eventually(() => assert.ok(hitsAttempt || client.isConnected()));
    const [wasUp, before] = [client.isConnected(), disconnects];
    // A connection attempt takes 15 seconds to time out, so the only fault injected during one is a reset.
    const kind = wasUp ? random.pick(faultKinds) : 'cut';
    const hit = chaos.injectFault(kind);
    done += Math.sign(hit);
    if (wasUp && hit > 0) {
      await eventually(() => assert.ok(disconnects > before, `the client did not detect ${kind}`));
    }
    if (hit > 0 && done % 20 === 0) {
      await eventually(() => Promise.all(checkers.map((w) => w.matchesSelect())));
    }
    assert.deepEqual(faults, []);
  }
  await eventually(() => Promise.all(checkers.map((w) => w.matchesSelect())));
  assert.deepEqual(faults, []);
  console.log(`${nextId} rows, snapshots: ${checkers.map((w) => w.snapshots).join(', ')}`);
});
