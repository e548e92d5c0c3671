// Tests vector search. The nearest rows for each operator and function are compared with distances that the test
// computes, for hot and archived rows, with filters, and for each user.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { flushAll } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

const random = seeded('vectors');
const [dim, n] = [19, 600]; // neither is a multiple of the SIMD width
type Vector = number[];
interface Note {
  id: number;
  topic: number;
  v: Vector | null;
}
const vector = (): Vector => Array.from({ length: dim }, () => Math.fround(random.next() * 2 - 1));
const dot = (a: Vector, b: Vector) => a.reduce((sum, x, i) => sum + x * b[i]!, 0);
const distances: Record<string, (a: Vector, b: Vector) => number> = {
  '<=>': (a, b) => 1 - dot(a, b) / Math.sqrt(dot(a, a) * dot(b, b)),
  '<->': (a, b) => Math.sqrt(a.reduce((sum, x, i) => sum + (x - b[i]!) ** 2, 0)),
  '<#>': (a, b) => -dot(a, b),
};

let server: Server;
const people: { client: Client; notes: Note[] }[] = [];
before(async () => {
  server = await Server.start();
  const root = server.root();
  await root.all(`CREATE NAMESPACE m; CREATE TABLE m.notes (id BIGINT PRIMARY KEY, topic INT, e EMBEDDING(${dim}))
    WITH (TYPE = 'USER')`);
  for (const name of ['ann', 'bob']) {
    const client = await server.createUser(name);
    const notes = Array.from(
      { length: n },
      (_, id): Note => ({ id, topic: id % 7, v: id % 50 === 49 ? null : vector() }),
    );
    const values = notes.map((x) => `(${x.id}, ${x.topic}, ${x.v ? `'[${x.v}]'` : 'NULL'})`);
    await client.ok(`INSERT INTO m.notes VALUES ${values}`);
    people.push({ client, notes });
  }
});
after(() => server.stop());

const nearest = (notes: Note[], op: string, q: Vector, k: number) =>
  notes
    .filter((x) => x.v)
    .map((x) => ({ id: x.id, d: distances[op]!(x.v!, q) }))
    .sort((a, b) => a.d - b.d)
    .slice(0, k);

async function check(where: string, matches: (x: Note) => boolean): Promise<void> {
  for (const { client, notes } of people) {
    for (const op of Object.keys(distances)) {
      const q = vector();
      const want = nearest(notes.filter(matches), op, q, 10);
      for (const param of [q, JSON.stringify(q)]) {
        const got = await client.rows(`SELECT id, e ${op} $1 AS d FROM m.notes ${where} ORDER BY e ${op} $1 LIMIT 10`, [
          param,
        ]);
        assert.deepEqual(
          got.map((r) => Number(r[0])),
          want.map((x) => x.id),
          `${op} ${where}`,
        );
        got.forEach((r, i) => assert.ok(Math.abs(Number(r[1]) - want[i]!.d) < 1e-5, `${r[1]} is ${want[i]!.d}`));
      }
    }
  }
}

for (const tier of ['in memory', 'archived', 'both']) {
  test(`finds the nearest rows of each user (${tier})`, async () => {
    if (tier === 'archived') {
      await flushAll(server.root(), ['m.notes']);
    } else if (tier === 'both') {
      for (const { client, notes } of people) {
        notes[3]!.v = vector();
        await client.ok(`UPDATE m.notes SET e = '[${notes[3]!.v}]' WHERE id = 3`);
        await client.ok('DELETE FROM m.notes WHERE id < 3');
        notes.splice(0, 3);
      }
    }
    await check('', () => true);
    await check('WHERE topic = 3 AND id > 20', (x) => x.topic === 3 && x.id > 20);
  });
}

test('distance functions and operators agree, with and without a join', async () => {
  const { client } = people[0]!;
  const pairs = [
    ['cosine_distance', '<=>', 1],
    ['l2_distance', '<->', 1],
    ['inner_product', '<#>', -1],
    ['dot_product', '<#>', -1],
  ] as const;
  const q = vector();
  for (const [call, op, sign] of pairs) {
    const columns = `${call}(e, $1), (e ${op} $1)::real`;
    const [alone] = await client.rows(`SELECT ${columns} FROM m.notes WHERE id = 9`, [q]);
    const [joined] = await client.rows(
      `SELECT ${columns} FROM m.notes JOIN (SELECT 1 AS one) x ON one = 1 WHERE id = 9`,
      [q],
    );
    assert.equal(alone![0], sign * Number(alone![1]));
    assert.deepEqual(joined, alone);
  }
  await client.fail('SELECT id FROM m.notes ORDER BY e <=> $1 LIMIT 1', undefined, /dimension mismatch/i, [[1, 2]]);
});

test('distances are correct for elements whose squares overflow or underflow a float', async () => {
  const { client } = people[0]!;
  const one = (sql: string) => client.value(`SELECT ${sql}`);
  assert.equal(await one(`'[1e25, 0]'::embedding(2) <=> '[0, 1e25]'`), 1);
  assert.equal(await one(`'[1e-30, 0]'::embedding(2) <=> '[-1e-30, 0]'`), 2);
  assert.equal(await one(`('[3e-30, 0]'::embedding(2) <-> '[0, 4e-30]')::real`), 5e-30);
  assert.equal(await one(`'[0, 0]'::embedding(2) <=> '[0, 1]'`), 1);
});

test('a live query tracks the nearest rows', async () => {
  const { client } = people[1]!;
  const q = vector();
  const socket = await Socket.open(client);
  socket.subscribe('near', `SELECT id FROM m.notes ORDER BY e <=> '[${q}]' LIMIT 3`);
  await socket.find((m) => m.type === 'subscription_ack');
  const from = socket.messages.length;
  await client.ok(`INSERT INTO m.notes VALUES (123456, 1, '[${q}]')`);
  await socket.find((m) => m.type === 'change' && JSON.stringify(m).includes('123456'), from);
  await socket.close();
});
