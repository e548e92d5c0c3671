// Builds the database of the benchmark `growth`: each user has 1.4 KB of text in three USER tables.
import assert from 'node:assert/strict';
import { hash, randomBytes } from 'node:crypto';
import { Client, postText } from '../../tests/it/lib/http.js';
import { eventually } from '../../tests/it/lib/random.js';
import type { Server } from '../../tests/it/lib/server.js';

const BATCH_USERS = 250;
const GUEST_SHARE = 10; // One user in ten signs up and writes through the API, which also stores a response.

const SCHEMA = `CREATE NAMESPACE app;
  CREATE USER TABLE app.conversations (id INT PRIMARY KEY, title TEXT);
  CREATE USER TABLE app.messages (id INT PRIMARY KEY, conversation INT, body TEXT, sent_at TIMESTAMP DEFAULT now());
  CREATE INDEX ON app.messages (conversation, id);
  CREATE USER TABLE app.notes (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '7 days');
  CREATE TABLE app.plans (id INT PRIMARY KEY, name TEXT);
  INSERT INTO app.plans SELECT g, md5(g::text) FROM generate_series(1, 100) g`;

/** Returns the id of a user who is not a guest. Ids do not ascend, as in an application. */
export const userId = (index: number): string => hash('md5', String(index));

const text = (length: number): string => `'${randomBytes(length / 2).toString('hex')}'`;

const TABLES: { name: string; columns: string; rows: number; values: (id: number) => string }[] = [
  { name: 'conversations', columns: 'id, title', rows: 2, values: (id) => `${id}, ${text(32)}` },
  { name: 'messages', columns: 'id, conversation, body', rows: 9, values: (id) => `${id}, ${id % 2}, ${text(128)}` },
  { name: 'notes', columns: 'id, body', rows: 1, values: (id) => `${id}, ${text(192)}` },
];

/** Returns one user's rows for a VALUES clause. Each starts with `first`. */
const rowsOf = ({ rows, values }: (typeof TABLES)[number], first = ''): string =>
  Array.from({ length: rows }, (_, id) => `(${first}${values(id)})`).join();

async function addUsers(root: Client, ids: string[]): Promise<void> {
  await root.all(ids.map((id) => `CREATE USER '${id}'`).join(';'));
  for (const table of TABLES) {
    const rows = ids.map((id) => rowsOf(table, `'${id}', `));
    await root.ok(`EXECUTE AS ALL USERS (INSERT INTO app.${table.name} (_user, ${table.columns}) VALUES ${rows})`);
  }
}

async function addGuest(server: Server): Promise<void> {
  const signUp = await postText(`${server.url}/v1/api/auth/anonymous`, {}, '');
  const { user, access_token } = (await signUp.json()) as { user: { id: string }; access_token: string };
  const guest = new Client(
    () => server.url,
    () => access_token,
    user.id,
  );
  const sql = TABLES.map((t) => `INSERT INTO app.${t.name} (${t.columns}) VALUES ${rowsOf(t)} RETURNING id`).join(';');
  // A busy machine can make the server cancel the request, which its key makes safe to repeat.
  await eventually(async () => {
    const response = await guest.post('/v1/api/sql', { sql }, { 'idempotency-key': 'first' });
    assert.ok(response.ok, await response.text());
  });
}

/** Creates the tables and about `users` users with their rows. The server must allow anonymous users. */
export async function load(server: Server, users: number): Promise<void> {
  const root = server.root();
  const guests = BATCH_USERS / GUEST_SHARE;
  await root.all(SCHEMA);
  for (let batch = 0; batch < users / BATCH_USERS; batch++) {
    const named = BATCH_USERS - guests;
    await addUsers(
      root,
      Array.from({ length: named }, (_, i) => userId(batch * named + i)),
    );
    await Promise.all(Array.from({ length: guests }, () => addGuest(server)));
  }
}
