// Tests that unsupported statements that are common in PostgreSQL or Supabase fail with a hint that names the
// alternative.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from '../lib/server.js';

const policy = (rest: string) => `CREATE POLICY p ON b.cards ${rest}`;
const asAnn = (sql: string) => `EXECUTE AS USER 'ann' (${sql})`;
const mistakes: [sql: string, hint: RegExp][] = [
  ['CREATE TABLE b.t (tags TEXT[][])', /JSON column/],
  ['CREATE TYPE pair AS (a INT, b INT)', /JSON column/],
  ['GRANT SELECT ON b.cards TO ann', /CREATE POLICY/],
  ['SET ROLE authenticated', /EXECUTE AS USER/],
  ["SET LOCAL request.jwt.claims = '{}'", /EXECUTE AS USER/],
  ['SELECT * FROM auth.users', /profiles/],
  ['SELECT * FROM public.cards', /Perhaps you meant b\.cards\. Use the qualified name/],
  [policy('FOR SELECT, UPDATE USING (TRUE)'), /separate policy for each/],
  [policy('FOR INSERT USING (TRUE)'), /WITH CHECK applies to rows that are being written/],
  [policy('USING (is_member(id))'), /does not exist.*qualify a user-defined function/],
  [policy("USING (title <> auth.jwt() -> 'email')"), /->> to get text/],
  [policy("USING (id IN (SELECT id FROM cards WHERE title = auth.jwt() -> 'email'))"), /->> to get text/],
  ["EXECUTE AS USER 'ann@example.org' (SELECT 1)", /id, not the email address/],
  [asAnn('INSERT INTO b.cards (id) VALUES (1)'), /default of column "owner"/],
  [asAnn('INSERT INTO b.cards (id, owner) VALUES (1, NULL)'), /No policy FOR INSERT .* SHOW POLICIES ON b\.cards/],
  [asAnn("INSERT INTO b.here VALUES ('ann')"), /CREATE POLICY/],
  ["UPDATE b.here SET who = 'ben' WHERE TRUE", /INSERT the row again/],
];

let server: Server;
before(async () => {
  server = await Server.start();
  await server.root().all(`CREATE USER 'ann';
    CREATE TABLE b.cards (id INT PRIMARY KEY, owner UUID DEFAULT auth.uid(), title TEXT);
    CREATE POLICY own ON b.cards USING (owner::text = current_user_id());
    CREATE TABLE b.here (who TEXT PRIMARY KEY) WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 30)`);
});
after(() => server.stop());

test('SET kalam.as_user over HTTP names the protocol that supports it', async () => {
  const error = await server.root().fail("SET kalam.as_user = 'ann'");
  assert.match(error.message, /requires a PostgreSQL protocol connection/);
  assert.match(error.hint ?? '', /EXECUTE AS USER .* on behalf of a user/);
});

for (const [sql, hint] of mistakes) {
  test(`the error has a helpful hint: ${sql}`, async () => {
    const error = await server.root().fail(sql);
    assert.match(error.hint ?? '', hint, error.message);
  });
}

test('a policy compares JSON with JSON, and text with text', async () => {
  await server.root().ok(policy(`USING (auth.jwt() -> 'is_anonymous' = 'false' AND title = auth.jwt() ->> 'email')`));
});
