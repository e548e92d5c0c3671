// Tests that the limit on deleted keys only moves a statement to the query pool, and never fails it.
import assert from 'node:assert/strict';
import { after, before, beforeEach, test } from 'node:test';
import { fewDeletedKeys, Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let wire: Wire;

before(async () => {
  server = await Server.start({ env: fewDeletedKeys });
  await server.createUser('admin', 'dba');
  wire = await Wire.connect(server, { user: 'admin' });
});
beforeEach(async () => {
  for (const sql of [
    'DROP SCHEMA public CASCADE',
    'CREATE TABLE rooms (id INT PRIMARY KEY)',
    'CREATE TABLE messages (id INT PRIMARY KEY, room INT REFERENCES rooms ON DELETE CASCADE, rank INT)',
    'INSERT INTO rooms SELECT generate_series(1, 30)',
    'INSERT INTO messages SELECT id, id FROM rooms',
    'UPDATE messages SET rank = id',
    'DELETE FROM messages WHERE id <= 10 OR id > 20',
  ]) {
    await wire.rows(sql);
  }
});
after(async () => {
  wire.close();
  await server.stop();
});

const statements: [sql: string, sumOfRanks: number][] = [
  ['ALTER TABLE messages ALTER rank SET NOT NULL', 155],
  ['ALTER TABLE messages ADD CHECK (rank > 10)', 155],
  ['ALTER TABLE messages ADD FOREIGN KEY (rank) REFERENCES rooms', 155],
  ['ALTER TABLE messages ALTER rank TYPE BIGINT', 155],
  ['CREATE UNIQUE INDEX ON messages (rank)', 155],
  ['SELECT * FROM messages ORDER BY id LIMIT 1 FOR UPDATE', 155],
  ['SELECT * FROM messages JOIN rooms USING (id)', 155],
  ['INSERT INTO messages VALUES (40, 1, 5)', 160],
  ['UPDATE messages SET rank = 0 WHERE rank = 15', 140],
  ['DELETE FROM rooms WHERE id = 15', 140],
  ['TRUNCATE messages', 0],
];
for (const [sql, sumOfRanks] of statements) {
  const scripts = {
    alone: [sql],
    'in a transaction of one request': [`BEGIN; ${sql}; COMMIT`],
    'in an open transaction that has written': ['BEGIN', 'UPDATE messages SET room = 1 WHERE id = 11', sql, 'COMMIT'],
  };
  for (const [name, requests] of Object.entries(scripts)) {
    test(`${sql}, ${name}`, async () => {
      for (const request of requests) {
        await wire.rows(request);
      }
      assert.equal(await wire.value('SELECT coalesce(sum(rank), 0) FROM messages'), String(sumOfRanks));
    });
  }
}
