// Tests that UNDO reverts a whole transaction, or fails.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client, Reply } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { makeTempDir, previousFormat, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { runJob } from '../lib/jobs.js';

const clock = adjustableClock();
let server: Server, root: Client, ann: Client;
before(async () => {
  server = await Server.start({ env: clock.env });
  root = server.root();
  ann = await server.createUser('ann');
});
after(() => server.stop());

async function change(client: Client, sql: string) {
  const reply: Reply & { change_id?: string } = await client.sql(sql);
  assert.ok(reply.change_id, JSON.stringify(reply.error));
  return reply.change_id;
}
const createNotes = (db: Client, ns: string) =>
  db.all(`CREATE USER TABLE ${ns}.inbox (id INT PRIMARY KEY);
    CREATE USER TABLE ${ns}.archive (id INT PRIMARY KEY) WITH (HISTORY = '7 days')`);
const notes = (db: Client, ns: string) =>
  db.rows(`SELECT 'inbox', id FROM ${ns}.inbox UNION ALL SELECT 'archive', id FROM ${ns}.archive`);
const move = (ns: string) =>
  `BEGIN; DELETE FROM ${ns}.inbox WHERE id = 1; INSERT INTO ${ns}.archive VALUES (1); COMMIT`;

for (const [i, sql] of [
  move('$'),
  'BEGIN; INSERT INTO $.archive SELECT id FROM $.inbox; DELETE FROM $.inbox WHERE id = 1; COMMIT',
  'WITH moved AS (DELETE FROM $.inbox WHERE id = 1 RETURNING id) INSERT INTO $.archive SELECT id FROM moved',
  'BEGIN; TRUNCATE $.inbox; INSERT INTO $.archive VALUES (1); COMMIT',
].entries()) {
  test(`the undo fails after ${sql}`, async () => {
    const ns = `moved${i}`;
    await createNotes(root, ns);
    await ann.ok(`INSERT INTO ${ns}.inbox VALUES (1)`);
    const id = await change(ann, sql.replaceAll('$', ns));
    const error = await ann.fail(`UNDO ${id}`, undefined, new RegExp(`also wrote table ${ns}.inbox`));
    assert.match(JSON.stringify(error), /HISTORY = 'ignore'/);
    assert.deepEqual(await notes(ann, ns), [['archive', 1]]);
    assert.deepEqual((await ann.rows(`SHOW CHANGE ${id}`)).at(-1), [`${ns}.inbox`, null, 'unknown', null, null]);
  });
}

test("HISTORY = 'ignore' exempts the log that a trigger writes, also for earlier changes", async () => {
  await createNotes(root, 'logged');
  await root.all(`CREATE USER TABLE logged.log (event TEXT);
    CREATE FUNCTION logged.record() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN INSERT INTO logged.log VALUES (TG_OP); RETURN NULL; END $$;
    CREATE TRIGGER record AFTER INSERT ON logged.archive FOR EACH ROW EXECUTE FUNCTION logged.record()`);
  const first = await change(ann, 'INSERT INTO logged.archive VALUES (1)');
  await ann.fail(`UNDO ${first}`, undefined, /also wrote table logged.log/);

  await root.ok("ALTER TABLE logged.log SET (HISTORY = 'ignore')");
  await ann.ok(`UNDO ${await change(ann, 'INSERT INTO logged.archive VALUES (2)')}`);
  await ann.ok(`UNDO ${first}`);
  assert.deepEqual(await notes(ann, 'logged'), []);
  assert.deepEqual(await ann.rows('SELECT event FROM logged.log'), [['INSERT'], ['INSERT']]);
  assert.match(String(await root.rows('SHOW CREATE TABLE logged.log')), /HISTORY = 'ignore'/);

  const agent = await Agent.create(ann);
  await ann.ok(`UNDO ${(await agent.write('DELETE FROM logged.log WHERE TRUE')).change_id}`);
  assert.equal((await ann.rows('SELECT event FROM logged.log')).length, 2);
  await root.ok("ALTER TABLE logged.log SET (HISTORY = 'off')");
  await ann.fail(`UNDO ${await change(ann, 'INSERT INTO logged.archive VALUES (3)')}`, undefined, /also wrote/);
});

test('scheduled jobs, which cannot have the option, are exempt', { singleGroup: 'wide transaction' }, async () => {
  await createNotes(root, 'scheduled');
  await root.ok('CREATE EXTENSION pg_cron');
  const sql = "BEGIN; INSERT INTO scheduled.archive VALUES (1); SELECT cron.schedule('0 0 1 1 *', 'SELECT 1'); COMMIT";
  await root.ok(`UNDO ${await change(root, sql)}`);
  assert.deepEqual(await notes(root, 'scheduled'), []);
});

test('rows that a savepoint has rolled back do not prevent the undo', async () => {
  await createNotes(root, 'saved');
  const sql =
    'BEGIN; SAVEPOINT s; INSERT INTO saved.inbox VALUES (1); ROLLBACK TO s; INSERT INTO saved.archive VALUES (1); COMMIT';
  await ann.ok(`UNDO ${await change(ann, sql)}`);
  assert.deepEqual(await notes(ann, 'saved'), []);
});

test('the undo reports the rows of a dropped table as skipped', async () => {
  await createNotes(root, 'dropped');
  await ann.ok('INSERT INTO dropped.inbox VALUES (1)');
  const id = await change(ann, move('dropped'));
  await root.ok('DROP TABLE dropped.inbox');
  assert.deepEqual((await ann.rows(`UNDO ${id}`)).at(-1), [null, null, 'skipped', '1 row(s): the table was dropped']);
});

test('a restored change is not split either', { singleGroup: 'server internals' }, async () => {
  await createNotes(root, 'restored');
  await ann.ok('INSERT INTO restored.inbox VALUES (1)');
  const id = await change(ann, move('restored'));
  const path = `${makeTempDir(server.dir)}/backup`;
  await runJob(root, `BACKUP DATABASE restored TO '${path}'`);
  await root.ok('DROP NAMESPACE restored CASCADE');
  await runJob(root, `RESTORE DATABASE restored FROM '${path}'`);
  await ann.fail(`UNDO ${id}`, undefined, /also wrote table restored.inbox/);
});

test('a change of a USER and a SHARED table expires as a whole', { singleGroup: 'wide transaction' }, async () => {
  await root.all(`CREATE USER TABLE both_scopes.drafts (id INT PRIMARY KEY) WITH (HISTORY = '1 hour');
    CREATE SHARED TABLE both_scopes.posts (id INT PRIMARY KEY) WITH (HISTORY = '7 days');
    CREATE POLICY everyone ON both_scopes.posts USING (true)`);
  await ann.ok('INSERT INTO both_scopes.drafts VALUES (1)');
  const publish =
    'BEGIN; DELETE FROM both_scopes.drafts WHERE id = 1; INSERT INTO both_scopes.posts VALUES (1); COMMIT';
  assert.equal((await ann.rows(`UNDO ${await change(ann, publish)}`)).length, 2);
  const id = await change(ann, publish);
  await clock.advance({ hours: 2 }, server);
  await ann.fail(`UNDO ${id}`, undefined, /not found/);
  assert.deepEqual(await ann.rows('SELECT id FROM both_scopes.posts'), [[1]]);
});

test('a change in the format of version 0.3 is undone without its tables that lack history', {
  singleGroup: 'server internals',
}, async () => {
  await using old = await Server.start(previousFormat);
  const db = old.root();
  await createNotes(db, 'old');
  await db.ok('INSERT INTO old.inbox VALUES (1)');
  await db.ok(`UNDO ${await change(db, move('old'))}`);
  assert.deepEqual(await notes(db, 'old'), []);
});
