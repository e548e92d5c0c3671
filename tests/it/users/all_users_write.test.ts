// Tests INSERT, UPDATE and DELETE over all users, inside transactions and as jobs.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { AdvisoryGate } from '../lib/advisory_gate.js';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client, Reply } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';
import { bind, execute, parse, sync, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

let server: Server,
  root: Client,
  tables = 0;
const users = Array.from({ length: 300 }, (_, i) => `u${100 + i}`); // more than one batch
const few = users.slice(0, 3),
  last = users.at(-1)!;
const all = (sql: string) => `EXECUTE AS ALL USERS (${sql})`;
const as = (user: string, sql: string) => `EXECUTE AS USER '${user}' (${sql})`;
const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
const count = async (from: string) => Number(await root.value(all(`SELECT count(*) FROM ${from}`)));
const latestJob = async () =>
  String(
    await root.value("SELECT job_id FROM system.jobs WHERE job_type = 'all_users' ORDER BY created_at DESC LIMIT 1"),
  );

/** Creates a table with two rows for each owner. Row 1 is archived for `few`, and so is row 2 of the first of them. */
async function notes(owners = few): Promise<string> {
  const t = `app.notes${tables++}`;
  const rows = [1, 2].flatMap((id) => owners.map((user) => `('${user}', ${id}, '${user}.${id}')`));
  const insert = (archived: boolean) =>
    root.ok(
      all(
        `INSERT INTO ${t} (_user, id, body) VALUES ${rows
          .filter((row) => /u10[012]\.1|u100/.test(row) === archived)
          .join()}`,
      ),
    );
  await root.ok(`CREATE USER TABLE ${t} (id INT PRIMARY KEY, body TEXT UNIQUE, n INT DEFAULT 0)
    WITH (HISTORY = '1 day')`);
  await insert(true);
  assert.equal((await awaitJob(root, jobOf(await root.message(`STORAGE FLUSH TABLE ${t}`))!)).status, 'completed');
  await insert(false);
  return t;
}

/** Locks a row of the last user, which blocks a job in its last batch. */
async function lockLast(t: string): Promise<Wire> {
  const wire = await connect();
  await wire.rows(`BEGIN; ${as(last, `UPDATE ${t} SET n = n + 100 WHERE id = 1`)}`);
  return wire;
}
const firstBatch = (t: string) => eventually(async () => assert.ok((await count(`${t} WHERE n = 1`)) > 0));

/** Runs a statement that must exceed a timeout. Repeats it if the timeout expired before `hasBegun` was true. */
async function timeOut(
  sql: string,
  timeoutMs: number,
  hasBegun: (error: NonNullable<Reply['error']>) => boolean,
): Promise<void> {
  const error = await eventually(async () => {
    const { error } = await root.sql(`SET statement_timeout = ${timeoutMs}; ${sql}`);
    assert.ok(error?.sqlstate !== '57014' || hasBegun(error), JSON.stringify(error));
    return error;
  });
  assert.ok(error && hasBegun(error), JSON.stringify(error));
}

async function useServer(next: Server): Promise<void> {
  server = next;
  root = server.root();
  await Promise.all(
    [0, 1, 2].map((i) =>
      root.all(
        users
          .slice(i * 100, i * 100 + 100)
          .map((user) => `CREATE USER '${user}'`)
          .join(';'),
      ),
    ),
  );
}

before(async () => useServer(await Server.start({ config: { 'execution.row_lock_idle_ms': 10_000 } })));
after(() => server.stop());

test('a write has the same effect as one statement for each user', { singleGroup: 'wide transaction' }, async () => {
  const [expected, job, atomic] = [await notes(), await notes(), await notes()];
  for (const sql of [
    "UPDATE # SET n = n + id WHERE _user <> 'u101'",
    'UPDATE # SET n = (SELECT sum(n) + count(*) FROM #) WHERE id = 1',
    'INSERT INTO # (id, body) SELECT max(id) + 1, _user FROM # GROUP BY _user',
    'INSERT INTO # SELECT id + 10, NULL, sum(n) FROM # GROUP BY ROLLUP (id) HAVING id = 1',
    "INSERT INTO # AS t (id) SELECT 1 WHERE _user = 'u102' ON CONFLICT (id) DO UPDATE SET n = t.n * 2",
    'UPDATE # SET n = n + 1 WHERE id = 3 AND _user IN (SELECT DISTINCT _user FROM #)',
    'DELETE FROM # a USING # b WHERE a._user = b._user AND a.id = b.n - 1',
  ]) {
    const own = sql.replaceAll('#', expected).replace(/(\w\.)?_user/g, 'current_user');
    await root.all(few.map((user) => as(user, own)).join(';'));
    await root.ok(all(sql.replaceAll('#', job)));
    await root.all(`BEGIN; ${all(sql.replaceAll('#', atomic))}; COMMIT`);
    const rows = (t: string) => root.rows(all(`SELECT _user, id, body, n FROM ${t} ORDER BY 1, 2`));
    for (const t of [job, atomic]) assert.deepEqual(await rows(t), await rows(expected), sql);
  }
  assert.equal(await root.message(all(`INSERT INTO ${job} (id) SELECT $1`), [50]), 'Inserted 301 row(s)');
  assert.deepEqual(await root.objects(all(`DELETE FROM ${job} WHERE id = 50 AND _user < 'u101' RETURNING _user`)), [
    { _user: 'root' },
    { _user: 'u100' },
  ]);
});

test('VALUES writes the named partitions, and a SHARED target is written once', {
  singleGroup: 'wide transaction',
}, async () => {
  const t = await notes(),
    insert = (rows: string) => all(`INSERT INTO ${t} (id, _user) VALUES ${rows}`);
  await root.ok(insert("(2 + 1, $1), (3, 'u200'::text), (4, $1)"), ['u201']);
  await root.ok(all(`INSERT INTO ${t} (id) VALUES (5)`));
  await root.fail(insert("(6, 'u200'), (1, 'u100')"), undefined, /for user "u100"/);
  await root.fail(insert("(6, 'u200'), (6, 'unknown')"), undefined, /does not exist/);
  await root.fail(insert('(6, NULL)'), undefined, /_user/);
  await root.fail(insert('(6, current_user)'), undefined, /literal or a parameter/);
  await root.all(`CREATE SHARED TABLE app.totals (owner TEXT, n INT);
    ${all(`INSERT INTO app.totals SELECT _user, sum(id) FROM ${t} WHERE id > 2 GROUP BY 1`)};
    ${all('UPDATE app.totals SET n = n + 1 WHERE TRUE')}`);
  assert.equal((await root.rows('SELECT owner, n FROM app.totals ORDER BY 1')).join(' '), 'root,6 u200,4 u201,8');

  for (const sql of [
    `UPDATE ${t} SET _user = 'u100' WHERE TRUE`,
    `INSERT INTO ${t} (_user, id) SELECT owner, 9 FROM app.totals`,
    `DELETE FROM ${t} t USING app.totals s WHERE s._user = t._user`,
    `DELETE FROM ${t} WHERE _user IN (SELECT _user FROM app.totals s(_user))`,
    `DELETE FROM ${t} WHERE EXISTS (SELECT FROM app.totals LEFT JOIN ${t} b ON FALSE WHERE b._user IS NOT NULL)`,
    `DELETE FROM ${t} WHERE _user IN (SELECT _user FROM ${t} GROUP BY 1 ORDER BY count(*) DESC LIMIT 1)`,
    `DELETE FROM ${t} WHERE _user IN (SELECT _user FROM ${t} OFFSET 1)`,
    `DELETE FROM ${t} WHERE _user IN (SELECT DISTINCT ON (id) _user FROM ${t})`,
    `DELETE FROM ${t} WHERE (_user, 1) IN (SELECT _user, row_number() OVER (ORDER BY id) FROM ${t})`,
  ]) {
    await root.fail(all(sql), undefined, /_user/);
  }
});

test('_user can be part of a conflict target, and can be qualified with a namespace', {
  singleGroup: 'wide transaction',
}, async () => {
  const t = await notes(),
    insert = `INSERT INTO ${t} (_user, id) VALUES ('u100', 1)`;
  await root.ok(all(`${insert} ON CONFLICT (_user, id) DO UPDATE SET n = 7`));
  await root.fail(all(`${insert} ON CONFLICT (_user) DO NOTHING`));
  await root.fail(all(`DELETE FROM ${t} WHERE other${t}._user = 'u100'`));
  assert.equal(await root.message(all(`DELETE FROM ${t} WHERE ${t}._user = 'u100' AND n = 7`)), 'Deleted 1 row(s)');
});

test('triggers, indexes, history, topics and live queries see the writes, but USER_WRITES does not', {
  singleGroup: 'wide transaction',
}, async () => {
  const ann = await server.createUser('ann'),
    t = await notes([...few, 'ann']);
  await root.all(`CREATE SHARED TABLE app.log (line TEXT);
    CREATE FUNCTION app.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = app AS
      $$ BEGIN INSERT INTO app.log VALUES (current_user || ' ' || OLD.body); RETURN NEW; END $$;
    CREATE TRIGGER note AFTER UPDATE ON ${t} FOR EACH ROW EXECUTE FUNCTION app.note();
    CREATE POLICY frozen ON ${t} AS RESTRICTIVE FOR UPDATE USING (FALSE);
    ALTER TABLE ${t} SET (USER_WRITES = '1 per day');
    CREATE TOPIC app.fills; ALTER TOPIC app.fills ADD SOURCE ${t} ON UPDATE WITH (causes = 'migration');
    CREATE TOPIC app.edits; ALTER TOPIC app.edits ADD SOURCE ${t} ON UPDATE WITH (causes = 'write');
    CREATE TOPIC app.plain; ALTER TOPIC app.plain ADD SOURCE ${t} ON UPDATE`);
  const socket = await Socket.open(ann);
  socket.subscribe('s', `SELECT * FROM ${t}`);
  await socket.take(1, 's');
  const earlier = await root.value('SELECT clock_timestamp()::TEXT');
  assert.equal(await root.message(all(`UPDATE ${t} audited SET body = upper(body) WHERE TRUE`)), 'Updated 8 row(s)');

  await socket.find((message) => JSON.stringify(message).includes('ANN.2'));
  await socket.close();
  assert.equal(await count("app.log WHERE line ~ '^(ann ann|u100 u100)'"), 4);
  assert.equal(await root.value(as('u100', `SELECT id FROM ${t} WHERE body = 'U100.2'`)), 2);
  assert.equal(await ann.value(`SELECT body FROM ${t} WHERE id = 1 AS OF '${earlier}'`), 'ann.1');
  assert.equal((await root.rows('CONSUME FROM app.fills FROM EARLIEST')).length, 8);
  assert.equal((await root.rows('CONSUME FROM app.edits FROM EARLIEST')).length, 0);
  assert.deepEqual(
    (await root.objects('CONSUME FROM app.plain FROM EARLIEST')).map((m) => m.cause),
    Array(8).fill('all_users'),
  );
  await eventually(async () =>
    assert.equal(await root.value("SELECT count(*) FROM system.audit_log WHERE details LIKE '%audited%'"), '1'),
  );
});

test('triggers have the rights of the user', { singleGroup: 'wide transaction' }, async () => {
  const t = await notes(),
    update = `UPDATE ${t} SET n = n + 1 WHERE id = 1`;
  const define = (name: string, body: string) =>
    `CREATE OR REPLACE FUNCTION app.${name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${body}; RETURN NEW; END $$`;
  await root.all(`CREATE SHARED TABLE app.secrets (owner TEXT PRIMARY KEY);
    CREATE POLICY own ON app.secrets USING (owner = current_user); INSERT INTO app.secrets VALUES ('u100'), ('u101');
    CREATE USER TABLE app.copies (owner TEXT, note INT DEFAULT 1 REFERENCES ${t} ON DELETE CASCADE);
    CREATE FUNCTION app.secret() RETURNS TEXT LANGUAGE sql AS $$ SELECT 'secret' $$;
    REVOKE EXECUTE ON FUNCTION app.secret FROM PUBLIC;
    ${define('stamp', 'NEW.body = auth.role()')};
    ${define('fetch_own', 'INSERT INTO app.copies (owner) SELECT owner FROM app.secrets')};
    CREATE TRIGGER a BEFORE UPDATE ON ${t} FOR EACH ROW EXECUTE FUNCTION app.stamp();
    CREATE TRIGGER b AFTER UPDATE ON ${t} FOR EACH ROW WHEN (auth.role() = 'authenticated')
      EXECUTE FUNCTION app.fetch_own()`);
  await root.all(`${all(update)}; BEGIN; ${all(update)}; COMMIT`);
  assert.deepEqual([await count('app.copies'), await count('app.copies WHERE owner = _user')], [4, 4]);
  assert.equal(await count(`${t} WHERE body = 'authenticated'`), 3);

  await root.all(`${define('stamp', "IF app.secret() = '' THEN RETURN NULL; END IF")};
    CREATE TRIGGER a BEFORE DELETE ON app.copies FOR EACH ROW EXECUTE FUNCTION app.stamp()`);
  for (const sql of [update, `DELETE FROM ${t} WHERE id = 1`]) {
    await root.fail(as('u100', sql), undefined, /permission denied/);
    await root.fail(all(sql), undefined, /permission denied/);
  }
});

test('serial columns, views and foreign keys stay within each partition', {
  singleGroup: 'wide transaction',
}, async () => {
  const t = await notes();
  await root.all(`CREATE VIEW app.pairs AS SELECT a.id FROM ${t} a JOIN ${t} b USING (id);
    CREATE USER TABLE app.tags (id SERIAL PRIMARY KEY,
      note INT REFERENCES ${t} ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
    ${all('INSERT INTO app.tags (note) SELECT id FROM app.pairs ORDER BY id')};
    ${all(`DELETE FROM ${t} WHERE id = 1 AND _user = 'u101'`)}`);
  assert.equal(await count('app.tags WHERE id = note'), 5);
  await root.fail(all('UPDATE app.tags SET note = 1 WHERE TRUE'), undefined, /"u101".*foreign key/);
});

test('a service account needs the permission, and is limited by its pattern, its role and policies', {
  singleGroup: 'wide transaction',
}, async () => {
  await server.createUser('loader', 'service');
  const t = await notes([...few, 'root']),
    update = all(`UPDATE ${t} SET n = n + 1 WHERE TRUE`);
  await root.all(`CREATE POLICY first ON ${t} AS RESTRICTIVE FOR UPDATE USING (id = 1);
    ALTER TABLE ${t} SET (USER_WRITES = '1 per day'); ALTER USER loader ALL USERS READ`);
  let loader = await server.login('loader');
  await loader.fail(update, undefined, /may not write/);
  await root.ok('ALTER USER loader ALL USERS WRITE');
  assert.match(await loader.message(update), /^Updated 6 row.*administrators.*skipped/);
  await root.ok("ALTER USER loader FOR '%1'");
  loader = await server.login('loader');
  for (let i = 0; i < 2; i++) assert.equal(await loader.message(update), 'Updated 1 row(s)');
  await loader.fail(all(`INSERT INTO ${t} (_user, id) VALUES ('u100', 9)`), undefined, /not authorized/);
  await loader.fail(all(`INSERT INTO ${t} (_user, id) VALUES ('u101', 8), ('u101', 9)`), undefined, /USER_WRITES/);
});

test('a migration in a transaction keeps the rows of every account, or fails', {
  list: 'test-long',
  singleGroup: 'wide transaction',
}, async () => {
  const dba = await server.createUser('admin', 'dba');
  await root.ok("CREATE USER 'gone'");
  const t = await notes([...few, 'root', 'gone']);
  await root.ok("DROP USER 'gone'");
  await dba.fail(all(`DELETE FROM ${t} WHERE TRUE RETURNING body`), undefined, /"root": permission denied/);
  await dba.fail(all(`UPDATE ${t} SET n = body::INT WHERE _user = 'root'`), undefined, /only the role system/);
  await root.ok(`ALTER TABLE ${t} DISMISS BACKFILL`);

  const add = `BEGIN; ALTER TABLE ${t} ADD COLUMN parts JSON`,
    drop = `ALTER TABLE ${t} DROP COLUMN body; COMMIT`;
  const fill = `UPDATE ${t} SET parts = json_build_array(body) WHERE parts IS NULL`;
  assert.match((await root.fail(`${add}; ${fill}; ${drop}`)).hint ?? '', /EXECUTE AS ALL USERS/);
  const wire = await connect();
  await wire.rows(`${add}; ${all(fill)}`);
  await root.ok(as('u300', `INSERT INTO ${t} VALUES (1, 'u300.1')`)); // a partition that the fill has not seen
  await assert.rejects(wire.rows(drop), /could not serialize/);

  await dba.all(`${add}; ${as('u301', `INSERT INTO ${t} VALUES (1, 'u301.1')`)}; ${all(fill)}; ${drop}`);
  await root.ok("RESTORE USER 'gone'");
  assert.equal(await count(`${t} WHERE parts ->> 0 = _user || '.' || id`), 12);
});

test("a serializable write conflicts with a user's first row", { singleGroup: 'wide transaction' }, async () => {
  const [t, wire] = [await notes(), await connect()];
  await wire.rows('BEGIN ISOLATION LEVEL SERIALIZABLE');
  await wire.rows(all(`UPDATE ${t} SET n = 1 WHERE n = 0`));
  await root.ok(as(last, `INSERT INTO ${t} (id) VALUES (1)`));
  await assert.rejects(wire.rows('COMMIT'), /40001/);
  wire.close();
});

test("a serializable write in one request does not miss a user's first row", {
  singleGroup: 'wide transaction',
}, async () => {
  const t = await notes();
  using gate = await AdvisoryGate.close(server);
  const write = root.all(`BEGIN; ${all(`UPDATE ${t} SET n = 1 WHERE n = 0`)}; SELECT ${AdvisoryGate.WAIT}; COMMIT`);
  await gate.reached();
  await root.ok(as(last, `INSERT INTO ${t} (id) VALUES (1)`));
  await gate.open();
  await write;
  const newest = await root.value(all(`SELECT max(_seq) FROM ${t} WHERE n = 1`));
  assert.equal(await count(`${t} WHERE n = 0 AND _seq < ${newest}`), 0);
});

test('a copy into a SHARED table omits dropped users, so its source cannot be dropped', {
  singleGroup: 'wide transaction',
}, async () => {
  await root.all(`CREATE USER 'left'; CREATE USER TABLE app.source (id INT PRIMARY KEY, body TEXT);
    ${as('left', "INSERT INTO app.source VALUES (1, 'a')")}; CREATE SHARED TABLE app.merged (body TEXT)`);
  await root.ok("DROP USER 'left'");
  const copy = all('INSERT INTO app.merged SELECT body FROM app.source');
  await root.fail(`BEGIN; ${copy}; ALTER TABLE app.source DROP COLUMN body; COMMIT`, undefined, /cannot combine/);
  await root.fail(`${copy}; DROP TABLE app.source`, undefined, /cannot combine/);
});

test('an error names the user, and rolls back a transaction but not the earlier batches of a job', {
  singleGroup: 'wide transaction',
}, async () => {
  const t = await notes(users);
  const update = all(`UPDATE ${t} SET n = 1 / (CASE _user WHEN '${last}' THEN 0 ELSE 1 END) WHERE TRUE`);
  await root.fail(`BEGIN; ${update}; COMMIT`, undefined, /for user "u399": division by zero/i);
  assert.equal(await count(`${t} WHERE n = 1`), 0);
  const error = await root.fail(update, undefined, /for user "u399": division by zero/i);
  const [, committed, rest] = /^(\d+) row.*(_user > '\w+')/.exec(error.hint!)!;
  assert.equal(await count(`${t} WHERE n = 1`), Number(committed));
  assert.equal(await count(`${t} WHERE n = 0 AND ${rest}`), 600 - Number(committed));

  const slow = 'md5(repeat(body, 1000000))';
  for (const sql of [
    all(`UPDATE ${t} SET body = ${slow} WHERE TRUE RETURNING id`),
    `ALTER TABLE ${t} ALTER COLUMN body TYPE TEXT USING ${slow} DISCARD HISTORY`,
  ]) {
    await timeOut(sql, 50, ({ hint }) => /in batches/.test(hint ?? ''));
    await root.ok(`ALTER TABLE ${t} DISMISS BACKFILL`);
  }
  await root.ok(`DROP TABLE ${t}`);
});

test('a restore cannot undo the batches of a running job', { singleGroup: 'wide transaction' }, async () => {
  const t = await notes(users),
    restore = `RESTORE TABLE ${t} FOR USER 'u100' FROM 'backups/unfilled'`;
  const run = async (sql: string) => awaitJob(root, jobOf(await root.message(sql))!);
  assert.equal((await run("BACKUP DATABASE TO 'backups/unfilled'")).status, 'completed');
  const lock = await lockLast(t),
    fill = root.ok(all(`UPDATE ${t} SET n = 1 WHERE TRUE`));
  await firstBatch(t);
  for (const sql of [restore, "RESTORE USER 'u100' FROM 'backups/unfilled'"]) {
    assert.match(JSON.stringify(await run(sql)), /cannot restore table .* unfinished write over all users/);
  }
  await lock.rows('ROLLBACK');
  await fill;
  assert.equal(await count(`${t} WHERE n = 1`), 600);
  assert.equal((await run(restore)).status, 'completed');
});

test('KILL JOB stops a job, but a statement timeout only ends the wait', {
  singleGroup: 'wide transaction',
}, async () => {
  const t = await notes(users),
    lock = await lockLast(t),
    update = all(`UPDATE ${t} SET n = n + 1 WHERE TRUE`);
  const killed = root.fail(update, undefined, /was stopped/);
  await firstBatch(t);
  await root.ok(`KILL JOB '${await latestJob()}'`);
  await killed;

  await timeOut(update, 500, ({ message }) => /job AU-\w+ continues/.test(message));
  await lock.rows('COMMIT');
  assert.equal((await awaitJob(root, await latestJob())).status, 'completed');
  assert.equal(await count(`${t} WHERE n = 101`), 1);
});

for (const end of ['kill', 'stop'] as const) {
  test(`a fill blocks DDL, and resumes after a ${end} of the server without repeating a user`, {
    list: longIf(end === 'stop'),
    singleGroup: 'wide transaction',
  }, async () => {
    const t = await notes(users),
      drop = `ALTER TABLE ${t} DROP COLUMN body`;
    await root.all(`ALTER TABLE ${t} ADD COLUMN copy TEXT; ALTER TABLE ${t} ADD COLUMN at TIMESTAMP`);
    // The fill waits in another table, because DDL would wait for a transaction that has locked a row of this one.
    const gate = await notes([users[0], last]);
    await root.all(`CREATE FUNCTION ${t}_wait() RETURNS trigger LANGUAGE plpgsql AS
      $$ BEGIN UPDATE ${gate} SET n = n + 1 WHERE id = 1; RETURN NULL; END $$;
      CREATE TRIGGER wait AFTER UPDATE ON ${t} FOR EACH ROW EXECUTE FUNCTION ${t}_wait()`);
    await lockLast(gate);
    const wire = await connect();
    await wire.rows("SET kalam.users = 'all'; SET search_path = app; SET my.mark = '?'");
    const fill = wire
      .exec(
        parse(`UPDATE ${t.slice(4)}
      SET n = n + $1, copy = body || $2 || current_setting('my.mark'), at = now()`),
        bind(['1', '!']),
        execute(),
        sync,
      )
      .catch(() => {});
    await firstBatch(t);
    for (const sql of [drop, `BEGIN; ${drop}; COMMIT`, `DROP TABLE ${t}`, `ALTER TABLE ${t} RENAME body TO other`]) {
      await root.fail(sql, undefined, /unfinished write over all users/);
    }

    await server[end]();
    await fill;
    await server.start();
    root = server.root();
    await eventually(() => root.ok(drop));
    assert.equal(await count(`${t} WHERE n = 1 AND copy = _user || '.' || id || '!?'`), 600);
    assert.equal(await count(`(SELECT DISTINCT at FROM ${t}) times`), 1);
  });
}

test('a job that a follower has forwarded resumes on a new leader', { list: 'test-long' }, async (context) => {
  await server.stop();
  const nodes = await startCluster();
  await useServer(await findLeader(nodes));
  const others = nodes.filter((node) => node !== server);
  context.after(() => Promise.all(others.map((node) => node.stop())));
  await root.all(`CREATE USER TABLE app.t (id INT PRIMARY KEY, n INT); ${all('INSERT INTO app.t SELECT 1, 0')}`);
  await lockLast('app.t');
  const reply = others[0].root().sql(all('UPDATE app.t SET n = n + 1 WHERE TRUE'));
  await firstBatch('app.t');
  await makeLeader(others[1]);
  assert.match((await reply).error?.message ?? '', /continues|leader/);
  assert.equal((await awaitJob(root, await latestJob())).status, 'completed');
  assert.equal(await count('app.t WHERE n = 1'), 301);
});

test('a transaction replaces the rows of all users that are archived before its commit', async () => {
  const owners = users.slice(0, 12);
  for (const next of ['', 'SELECT 1;', `SAVEPOINT s; ${all('DELETE FROM T WHERE id = 2')}; ROLLBACK TO s;`]) {
    const t = await notes(owners);
    const wire = await connect();
    const update = (id: number) => all(`UPDATE ${t} SET n = 1 WHERE id = ${id}`);
    await wire.rows(`BEGIN; ${update(1)}; ${update(2)}`);
    assert.equal((await awaitJob(root, jobOf(await root.message(`STORAGE FLUSH TABLE ${t}`))!)).status, 'completed');
    await wire.rows(`${next.replace('FROM T', `FROM ${t}`)} COMMIT`);
    wire.close();
    assert.deepEqual([await count(t), await count(`${t} WHERE n = 1`)], [24, 24]);
  }
});
