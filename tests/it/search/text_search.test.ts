// Tests text search. Random strings and queries must give the same results as in PostgreSQL 15 on both executors. Also
// covers live queries with @@, and the timeout of an expensive search.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { Postgres, type PgClient } from '../lib/pg.js';
import { scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const words = `invoice invoices invoiced draft the of a sending sent sends universal universities running ran happily
  happiness pay paid payment 30 2024 x2y Café ÉTÉ naïve don't and or not dogs dog's generously`.split(/\s+/);

const text = (r: Random) =>
  Array.from({ length: r.int(12) }, () => r.pick(words) + r.pick([' ', ' ', ', ', '! ', ' (', '\n'])).join('');
function search(r: Random): string {
  const one = () => r.pick(['', '', '', '-']) + (r.chance(0.3) ? `"${text(r)}"` : r.pick(words));
  const all = Array.from({ length: r.range(1, 4) }, one).join(r.pick([' ', ' ', ' or ']));
  return all.replace(/-(?=\d)/g, ''); // signed numbers differ; see docs/reference/differences.md
}
function formula(r: Random, depth = 0): string {
  if (depth > 3 || r.chance(0.35)) {
    return `'${r.pick(words).replace(/'/g, "''")}'${r.chance(0.2) ? ':*' : ''}`;
  }
  const op = r.pick(['&', '&', '|', '|', '<->', '<2>']);
  const not = () => r.pick(['', '', '', '!']);
  return `${not()}(${formula(r, depth + 1)}) ${op} ${not()}(${formula(r, depth + 1)})`;
}
/** Returns a query over so few distinct words that most of its phrases occur, or nearly occur, in a short string. */
function densePhrase(r: Random, depth = 0): string {
  if (depth > 3 || r.chance(0.25)) {
    return r.pick([...'bcdex']);
  }
  const operand = () => `${r.pick(['', '', '!'])}(${densePhrase(r, depth + 1)})`;
  return `${operand()} ${r.pick(['&', '|', '<->', '<->', '<2>', '<0>'])} ${operand()}`;
}
const quoted = (s: string) => `'${s.replace(/'/g, "''")}'`;

function expressions(r: Random): string[] {
  const lang = r.pick(['english', 'english', 'simple', 'simple']);
  const vector = `to_tsvector('${lang}', ${quoted(text(r))})`;
  const query = r.chance(0.5)
    ? `to_tsquery('${lang}', ${quoted(formula(r))})`
    : `${r.pick(['websearch_', 'plain', 'phrase'])}to_tsquery('${lang}', ${quoted(search(r))})`;
  return [
    `(${vector})::text`,
    `(${query})::text`,
    `${vector} @@ ${query}`,
    `length(${vector} || ${vector})`,
    ...(query.includes(':*') ? [] : [`round(ts_rank(${vector}, ${query}, ${r.int(64) & ~4})::numeric, 4)`]),
  ];
}

describe('text search matches PostgreSQL', { skip: Postgres.missing() }, () => {
  let pg: Postgres;
  let reference: PgClient;
  let servers: Server[] = [];
  before(async () => {
    pg = await Postgres.start();
    reference = await pg.connect();
    servers = await Promise.all(['auto', 'duckdb'].map((e) => Server.start({ config: { 'execution.executor': e } })));
  });
  after(async () => {
    await Promise.all([pg.stop(), ...servers.map((s) => s.stop())]);
  });

  test('separators in web searches', async () => {
    const searches = [...':&|!()<'].flatMap((c) =>
      ['cat#dog', '#cat# dog#', 'cat or#dog', 'cat#or dog', 'cat -#dog', '"cat#dog"'].map((s) => s.replaceAll('#', c)),
    );
    searches.push('"cat"or"dog"', '(cat)or(dog)', 'cat or,dog', 'cat or ()', 'cat orb', 'cat or');
    for (const words of searches) {
      const sql = `SELECT websearch_to_tsquery('simple', ${quoted(words)})::text`;
      assert.deepEqual([words, await servers[0]!.root().rows(sql)], [words, (await reference.ok(sql)).rows]);
    }
  });

  test('vectors, queries, matches and ranks', async () => {
    const r = seeded('text search');
    for (let i = 0; i < scaled(80); i++) {
      const list = expressions(r);
      const sql = `SELECT ${list.join(', ')}`;
      const wanted = (await reference.ok(sql)).rows[0]!;
      for (const server of servers) {
        const got = (await server.root().ok(sql)).rows![0]!;
        list.forEach((e, at) => {
          let value = got[at];
          if (typeof value === 'boolean') {
            value = value ? 't' : 'f';
          }
          const numeric = e.startsWith('round(') && Math.abs(Number(value) - Number(wanted[at])) < 0.0002;
          assert.ok(numeric || String(value) === wanted[at], `${e}\n  is ${value}\n not ${wanted[at]}`);
        });
      }
    }
  });

  test('phrases that contain alternatives and negations', async () => {
    const r = seeded('phrases');
    const words = () => Array.from({ length: r.int(8) }, () => r.pick([...'bcde'])).join(' ');
    for (let i = 0; i < scaled(30); i++) {
      const list = Array.from(
        { length: 100 },
        () => `to_tsvector('simple', '${words()}') @@ to_tsquery('simple', '${densePhrase(r)}')`,
      );
      const wanted = (await reference.ok(`SELECT ${list}`)).rows[0]!;
      const got = (await servers[0]!.root().ok(`SELECT ${list}`)).rows![0]!;
      assert.deepEqual(
        list.filter((_, at) => got[at] !== (wanted[at] === 't')),
        [],
      );
    }
  });
});

describe('text search in live queries and under a timeout', () => {
  let server: Server;
  let root: Client;
  before(async () => {
    server = await Server.start();
    root = server.root();
    await root.all(`CREATE NAMESPACE s;
      CREATE TABLE s.m (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'SHARED');
      INSERT INTO s.m VALUES (1, 'An invoice'), (2, 'A draft of an invoice'), (3, 'Lunch')`);
  });
  after(async () => {
    await server.stop();
  });

  test('a live query with @@ reports rows that start or stop matching', async () => {
    const socket = await Socket.open(root);
    socket.subscribe('q', `SELECT id, body FROM s.m WHERE body @@ 'invoice -draft'`, {});
    const [, batch] = await socket.take(2, 'q');
    assert.deepEqual(
      (batch.rows as { id: number }[]).map((row) => row.id),
      [1],
    );
    await root.ok(`UPDATE s.m SET body = 'Invoices for lunch' WHERE id = 3`);
    await root.ok(`UPDATE s.m SET body = 'Now a draft invoice' WHERE id = 1`);
    const changes = (await socket.take(4, 'q')).slice(2);
    assert.deepEqual(
      changes.map((c) => [c.change_type, ((c.rows ?? c.old_values) as { id: number }[])[0]!.id]),
      [
        ['insert', 3],
        ['delete', 1],
      ],
    );
    await socket.close();
  });

  test('a search through long strings is canceled by the statement timeout', { list: 'test-long' }, async () => {
    await root.ok(`INSERT INTO s.m SELECT i, repeat('lorem ipsum dolor ', 20000) FROM generate_series(10, 200) s(i)`);
    const search = `SELECT count(*) FROM s.m WHERE body @@ '"ipsum lorem"'`;
    const reply = await root.sql(`SET statement_timeout = '50ms'; ${search}`);
    assert.equal(reply.status, 'error');
    assert.match(reply.error!.message, /timeout/);
  });
});
