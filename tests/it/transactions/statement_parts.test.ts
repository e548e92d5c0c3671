// Tests that the steps of a data-modifying WITH in stored code, and the batches of a COPY, form one statement.
//
// Options: { singleGroup: 'routing' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { bind, copyData, copyDone, execute, parse, query, sync, Wire } from '../lib/wire.js';
import { workOf } from '../lib/work.js';

let server: Server, postgres: Postgres;
let here: Wire, there: Wire;

const outcome = async (wire: Wire, step: string | Buffer) => (await wire.exec(step)).filter((m) => /^[CDEZ]/.test(m));

/** Runs the steps on both servers, compares their outcomes, and returns the SQLSTATEs of their errors. */
async function compare(...steps: (string | Buffer)[]): Promise<string[]> {
  const errors: string[] = [];
  for (const step of steps) {
    const expected = await outcome(there, step);
    const label = String(step).slice(0, 80);
    assert.deepEqual([label, await outcome(here, step)], [label, expected]);
    errors.push(...expected.filter((m) => m[0] === 'E').map((m) => m.slice(2)));
  }
  return errors;
}

/** Builds a COPY of n messages, the first of which replies to `parent`. */
function copy(n: number, parent = n, tail = ''): Buffer {
  const lines = Array.from({ length: n }, (_, i) => `${i + 1}\t${i === 0 ? parent : '\\N'}\ttext ${i}\n`);
  return Buffer.concat([query('COPY messages FROM STDIN'), copyData(lines.join('') + tail), copyDone]);
}

const LOG = 'SELECT kind, n FROM log ORDER BY kind, n';
const RESET = 'TRUNCATE messages, log';

before(async () => {
  [server, postgres] = await Promise.all([Server.start(), Postgres.start()]);
  await server.createUser('admin', 'dba');
  here = await Wire.connect(server, { user: 'admin' });
  there = await Wire.connect(postgres.socket, { user: 'postgres' });
  const errors = await compare(`CREATE TABLE messages (id INT PRIMARY KEY, parent INT REFERENCES messages, body TEXT);
    CREATE TABLE log (kind TEXT, n BIGINT); CREATE TABLE requests (id INT PRIMARY KEY);
    CREATE FUNCTION log_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      INSERT INTO log SELECT NEW.body, count(*) FROM messages; RETURN NULL; END $$;
    CREATE FUNCTION log_all() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      INSERT INTO log SELECT 'all', count(*) FROM added; RETURN NULL; END $$;
    CREATE TRIGGER a AFTER INSERT ON messages FOR EACH ROW WHEN (NEW.id % 2000 = 1) EXECUTE FUNCTION log_row();
    CREATE TRIGGER b AFTER INSERT ON messages REFERENCING NEW TABLE AS added EXECUTE FUNCTION log_all();
    CREATE FUNCTION thread(k INT, step INT) RETURNS BIGINT LANGUAGE plpgsql AS $$ DECLARE total BIGINT; BEGIN
      WITH reply AS (INSERT INTO messages VALUES (k, k + 1, 'reply') RETURNING id),
        root AS (INSERT INTO messages SELECT id + step, NULL, 'root' FROM reply RETURNING id)
      SELECT id + 1000 * (SELECT count(*) FROM messages) INTO total FROM root;
      RETURN total; EXCEPTION WHEN foreign_key_violation THEN RETURN -1; END $$;
    CREATE FUNCTION ambiguous(id INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
      WITH gone AS (DELETE FROM messages WHERE id = id RETURNING 1) INSERT INTO log SELECT 'gone', 1 FROM gone;
      RETURN 1; END $$;
    CREATE FUNCTION archive() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      WITH gone AS (DELETE FROM messages WHERE id = NEW.id RETURNING body) INSERT INTO log SELECT body, NEW.id FROM gone;
      IF NOT FOUND THEN INSERT INTO log VALUES (TG_WHEN, NEW.id); END IF; RETURN NEW; END $$;
    CREATE TRIGGER a BEFORE INSERT ON requests FOR EACH ROW WHEN (NEW.id > 1) EXECUTE FUNCTION archive();
    CREATE TRIGGER b AFTER INSERT ON requests FOR EACH ROW EXECUTE FUNCTION archive()`);
  assert.deepEqual(errors, []);
});
after(async () => {
  here.close();
  there.close();
  await Promise.all([server.stop(), postgres.stop()]);
});

test('functions and triggers run a data-modifying WITH with variables', async () => {
  const errors = await compare(
    'SELECT thread(1, 1)',
    'SELECT thread(5, 2)',
    'SELECT thread(10 * g, 1 + g % 2) FROM generate_series(1, 4) g',
    'WITH a AS (INSERT INTO messages VALUES (50, 51) RETURNING id) INSERT INTO log ' +
      "SELECT 'outer', thread(id + 10, 1) + thread(id + 1, 1) FROM a",
    'SELECT ambiguous(1)',
    'SELECT ambiguous(1) + 1',
    'INSERT INTO requests VALUES (1)',
    'BEGIN; INSERT INTO requests VALUES (20), (99); COMMIT',
    'SELECT id, parent FROM messages ORDER BY id',
    LOG,
  );
  assert.deepEqual(errors, ['42702', '42702']);
});

test('such a function accepts an Idempotency-Key', async () => {
  await here.rows(RESET);
  const send = () => server.root().post('/v1/api/sql', { sql: 'SELECT thread(7776, 1)' }, { 'idempotency-key': 'k' });
  assert.match(await (await send()).text(), /\[\["?7777"?\]\]/);
  assert.match(await (await send()).text(), /\[\["?7777"?\]\]/);
});

test('COPY checks foreign keys and fires triggers after its last row', async () => {
  for (const n of [2000, 2001, 4000, 4001]) {
    assert.deepEqual(await compare(RESET, copy(n), LOG), []);
  }
});

test('a failed COPY leaves no trigger events', async () => {
  const failures = [copy(2500, 9999), copy(2500, 1, 'x\t1\tx\n'), copy(2500, 1, '1\t1\tx\n')];
  const steps = failures.flatMap((failure) => [failure, 'ROLLBACK TO s']);
  const errors = await compare(RESET, 'BEGIN; SAVEPOINT s', ...steps, copy(3), 'COMMIT', LOG);
  assert.deepEqual(errors, ['23503', '22P02', '23505']);
});

test('a batch that waits for a lock queues its events once', async () => {
  await compare(RESET);
  const other = await Wire.connect(server, { user: 'admin' });
  await other.rows('BEGIN; INSERT INTO messages VALUES (2400)');
  const copying = compare(copy(4100), LOG);
  await eventually(async () => {
    const waiting = "SELECT count(*) FROM system.queries WHERE state = 'waiting' AND age_ms > 50";
    assert.equal(Number(await server.root().value(waiting)), 1);
  });
  other.close();
  assert.deepEqual(await copying, []);
});

test('a client cannot skip triggers by imitating a batch', async () => {
  await here.rows(RESET);
  for (const next of ['COMMIT', 'SAVEPOINT s', 'INSERT INTO requests VALUES (7)', 'DELETE FROM messages']) {
    await here.rows('BEGIN; INSERT /* continues COPY */ INTO messages VALUES (1)');
    await assert.rejects(here.rows(next), /unfinished COPY/);
    await here.exec('COMMIT');
    assert.equal(await here.value('SELECT count(*) FROM messages'), '0');
  }
});

test('a loop that calls a function and rolls back some rows has linear cost', async () => {
  await here.rows(`CREATE TABLE tags (name TEXT UNIQUE); CREATE TABLE posts (id INT PRIMARY KEY, tag TEXT, body TEXT);
    CREATE FUNCTION tag(k INT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN
      PERFORM FROM tags WHERE name = 't' || k % 20; IF NOT FOUND THEN INSERT INTO tags VALUES ('t' || k % 20); END IF;
      RETURN 't' || k % 20; END $$`);
  const cost = async (n: number) => {
    const sql = `DO $$ BEGIN FOR i IN ${n} + 1..2 * ${n} LOOP BEGIN
      INSERT INTO posts SELECT g, tag(g), repeat('x', 4000) FROM generate_series(i, i) g;
      IF i % 2 = 0 THEN RAISE 'undo'; END IF; EXCEPTION WHEN raise_exception THEN NULL; END; END LOOP; END $$`;
    return (await workOf(server, () => here.rows(sql))).steps;
  };
  const [small, large] = [await cost(1000), await cost(4000)];
  assert.equal(await here.value('SELECT count(*) FROM posts'), '2500');
  assert.ok(large < 6 * small, `${small} steps, and ${large} for four times the rows`);
});

test('a function writes only for rows that pass all other conditions, and never in a cursor', async () => {
  await compare(`CREATE TABLE plans (id INT PRIMARY KEY, state TEXT); INSERT INTO plans VALUES (1, 'Due'), (2, 'Paid');
    CREATE FUNCTION charge(k INT) RETURNS BOOLEAN LANGUAGE plpgsql AS $$ BEGIN
      INSERT INTO log VALUES ('charge', k); RETURN true; EXCEPTION WHEN OTHERS THEN RETURN false; END $$`);
  for (const statement of [
    "SELECT id FROM plans WHERE charge(id) AND lower(state) = 'due'",
    "UPDATE plans SET id = id WHERE id > 0 AND (charge(id) AND id + 1 > 0) AND lower(state) = 'due'",
    "SELECT a.id FROM plans a JOIN plans b ON a.id = b.id AND charge(a.id * b.id) WHERE lower(b.state) = 'due'",
    'SELECT id FROM plans WHERE charge(id) AND id + 0 = (SELECT min(id) FROM plans)',
  ]) {
    assert.deepEqual(await compare(RESET, statement, LOG), []);
  }
  for (const cursor of ['SELECT charge(id) FROM plans', 'SELECT charge(1)']) {
    assert.ok((await here.exec(`BEGIN; DECLARE c CURSOR FOR ${cursor}`)).includes('E 0A000'), cursor);
    await here.rows('ROLLBACK');
  }
});

test('a COPY with _user checks keys and fires triggers after its last row, for each user', async () => {
  const users = [await server.createUser('u0'), await server.createUser('u1')];
  await here.rows(`CREATE USER TABLE notes (id INT PRIMARY KEY, parent INT REFERENCES notes);
    CREATE USER TABLE totals (kind TEXT, added INT, stored INT);
    CREATE FUNCTION total() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      INSERT INTO totals SELECT TG_LEVEL, count(*), (SELECT count(*) FROM notes) FROM fresh; RETURN NULL; END $$;
    CREATE TRIGGER a AFTER INSERT ON notes REFERENCING NEW TABLE AS fresh EXECUTE FUNCTION total();
    CREATE TRIGGER b AFTER INSERT ON notes REFERENCING NEW TABLE AS fresh
      FOR EACH ROW WHEN (NEW.id < 2) EXECUTE FUNCTION total()`);
  const load = (parent: number) => {
    const lines = Array.from({ length: 4001 }, (_, i) => `u${i % 2}\t${i}\t${i === 1 ? parent : i}\n`).join('');
    return outcome(
      here,
      Buffer.concat([query('COPY notes (_user, id, parent) FROM STDIN'), copyData(lines), copyDone]),
    );
  };
  await here.rows("SET kalam.users = 'all'");
  assert.equal((await load(4000))[0], 'E 23503');
  assert.equal((await load(3999))[0], 'C COPY 4001');
  await here.rows('RESET kalam.users');
  for (const [i, user] of users.entries()) {
    const expected = ['ROW', 'STATEMENT'].map((kind) => [kind, 2001 - i, 2001 - i]);
    assert.deepEqual((await user.ok('SELECT kind, added, stored FROM totals ORDER BY kind')).rows, expected);
  }
});

test("a function never writes for rows beyond a driver's row limit", async () => {
  await here.rows(`CREATE TABLE steps (id INT PRIMARY KEY); INSERT INTO steps VALUES (1), (2), (3);
    CREATE FUNCTION charge_all() RETURNS SETOF plans LANGUAGE plpgsql AS $$ BEGIN
    PERFORM charge(id) FROM plans; RETURN QUERY SELECT * FROM plans; END $$`);
  for (const [sql, limit, writes] of [
    ['SELECT charge(id) FROM plans', 1, 0],
    ['SELECT charge(id) FROM plans ORDER BY state', 1, 0],
    ['SELECT charge(g) FROM generate_series(1, 2) g', 1, 0],
    ['SELECT g FROM generate_series(1, 2) g WHERE charge(g) = (g = 1)', 1, 0],
    ['SELECT id FROM steps WHERE charge(id) = (id = 2)', 1, 0],
    ['SELECT id FROM steps WHERE charge(id) = (id = 2) ORDER BY id', 1, 0],
    ['SELECT id FROM steps WHERE charge(id) LIMIT 1', 1, 1],
    ['SELECT id FROM steps WHERE charge(id) AND id = 2', 1, 1],
    ['SELECT charge(1) UNION ALL SELECT charge(2)', 1, 0],
    ["SELECT pg_notify('c', state) FROM plans", 1, 0],
    ['SELECT charge(id) FROM plans', 2, 2],
    ['SELECT charge(id) FROM plans LIMIT 1', 1, 1],
    ['SELECT charge(1)', 1, 1],
    ['SELECT * FROM charge_all()', 1, 2],
    ['UPDATE plans SET id = id RETURNING charge(id)', 1, 2],
  ] as const) {
    await here.rows(RESET);
    const messages = await here.exec(parse(sql), bind(), execute('', limit), sync);
    assert.equal(messages.at(-2), writes === 0 ? 'E 0A000' : 's', sql);
    assert.equal(await here.value('SELECT count(*) FROM log'), `${writes}`, sql);
  }
});

test('SKIP LOCKED does not lock rows that the client may never fetch', async () => {
  await here.rows(RESET);
  const sql = 'SELECT id FROM plans FOR UPDATE SKIP LOCKED';
  for (const [text, limit, expected] of [
    [sql, 1, 'E 0A000'],
    [sql, 2, 's'],
    [`${sql} LIMIT 1`, 1, 's'],
    [`${sql} LIMIT 3`, 1, 's'],
    [`WITH claimed AS (${sql} LIMIT 3) SELECT * FROM claimed`, 1, 's'],
    [`${sql} LIMIT ALL`, 1, 'E 0A000'],
    [`DECLARE c CURSOR FOR ${sql}`, 0, 'E 0A000'],
    ['SELECT id FROM plans FOR UPDATE', 1, 's'],
  ] as const) {
    await here.rows('BEGIN');
    assert.equal((await here.exec(parse(text), bind(), execute('', limit), sync)).at(-2), expected, text);
    await here.rows('ROLLBACK');
  }
  assert.equal((await here.exec(parse(sql), bind(), execute('', 1), sync)).at(-2), 's');
});

test('a variable becomes ambiguous when a table gains a column of its name', async () => {
  const root = server.root();
  await root.all(`CREATE TABLE shelves (id INT);
    CREATE FUNCTION count_from(low INT) RETURNS BIGINT LANGUAGE plpgsql AS $$
    BEGIN INSERT INTO shelves VALUES (1); RETURN (SELECT count(*) FROM shelves WHERE id >= low); END $$`);
  for (const expected of ['1', '2']) assert.equal(await root.value('SELECT count_from(1)'), expected);
  await root.ok('ALTER TABLE shelves ADD COLUMN low INT');
  for (let i = 0; i < 2; i++) assert.equal((await root.sql('SELECT count_from(1)')).error?.sqlstate, '42702');
});
