// Tests individual cases of UNDO and SHOW CHANGE. history/model.test.ts covers random histories.
// Also in test-long: models
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { startOneOrThree } from '../lib/cluster.js';
import { flush } from '../lib/cold.js';
import { Copy, canonical } from '../lib/copy.js';
import { uploadOk } from '../lib/files.js';
import type { Client, Reply } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { runQuery } from '../lib/pgpair.js';
import { eventually } from '../lib/random.js';
import { baselineFormat, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { fieldsOf, PASSWORD, query, Wire } from '../lib/wire.js';
import { Socket, type Change } from '../lib/ws.js';

let servers: Server[];
let root: Client, ann: Client, bob: Client;
before(async () => {
  servers = await startOneOrThree(); // in a cluster, the first server is a follower
  root = servers[0].root();
  [ann, bob] = [await servers[0].createUser('ann'), await servers[0].createUser('bob')];
  await root.ok('CREATE NAMESPACE u');
});
after(async () => await Promise.all(servers.map((s) => s.stop())));

const notFound = ['SQL_EXECUTION_ERROR', /change \d+ not found/] as const;
let lastId = 0;
async function table(columns = 'id INT PRIMARY KEY, v TEXT', options = "TYPE = 'USER', HISTORY = '1 day'") {
  const name = `u.t${++lastId}`;
  await root.ok(`CREATE TABLE ${name} (${columns}) WITH (${options})`);
  return name;
}
/** Runs the statements in one transaction and returns its change id. */
async function change(client: Client, ...statements: string[]): Promise<string> {
  const reply = await client.sql(statements.length > 1 ? `BEGIN; ${statements.join('; ')}; COMMIT` : statements[0]);
  const { change_id } = reply as Reply & { change_id?: string };
  assert.ok(change_id, `${statements}: ${JSON.stringify(reply.error)}`);
  return change_id;
}
const agentOf = (client: Client, options?: string) => Agent.create(client, `agent${++lastId}`, options);
const write = async (agent: Agent, ...statements: string[]) => (await agent.write(statements)).change_id!;
/** Runs UNDO and returns one string per row, such as "1 restored" or "2 skipped: <reason>". */
const undo = async (client: Client, target: string) =>
  (await client.rows(`UNDO ${target}`)).map(
    ([, key, outcome, detail]) =>
      `${key === null ? '-' : Object.values(JSON.parse(key as string))} ${outcome}${detail ? `: ${detail}` : ''}`,
  );
const rows = async (client: Client, t: string, columns = 'id, v') =>
  (await client.rows(`SELECT ${columns} FROM ${t} ORDER BY ${columns}`)).map((r) => r.join(' ')).join(', ');

describe('undoing an update of a primary key', () => {
  for (const [later, expected] of [
    ["INSERT INTO % VALUES (1, 'other')", '1 other, 5 b, 11 a'],
    ["UPDATE % SET v = 'edited' WHERE id = 11", '5 b, 11 edited'],
    ['DELETE FROM % WHERE id = 11', '5 b'],
    ['ALTER TABLE % ADD CHECK (id > 1)', '5 b, 11 a'],
  ]) {
    test(`both keys are skipped after ${later}`, async () => {
      for (const steps of [[10], [20, 0, -10]]) {
        const t = await table();
        await root.ok(`INSERT INTO ${t} VALUES (1, 'a'), (5, 'b')`);
        const id = await change(root, ...steps.map((step) => `UPDATE ${t} SET id = id + ${step} WHERE TRUE`));
        await root.ok(later.replace('%', t));
        const outcomes = (await undo(root, id)).map((line) => line.split(':')[0]);
        assert.deepEqual(outcomes.sort(), ['1 skipped', '11 skipped', '15 removed', '5 returned']);
        assert.equal(await rows(root, t), expected);
      }
    });
  }

  test('the undo is itself reverted as a whole', async () => {
    const t = await table();
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a')`);
    const undone = await change(ann, `UNDO ${await change(ann, `UPDATE ${t} SET id = 2 WHERE id = 1`)}`);
    await ann.ok(`INSERT INTO ${t} VALUES (2, 'other')`);
    await undo(ann, undone);
    assert.equal(await rows(ann, t), '1 a, 2 other');
  });

  test("a user's edit between an agent's changes keeps the row", async () => {
    const [t, agent] = [await table(), await Agent.create(ann, 'mover')];
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a')`);
    await write(agent, `UPDATE ${t} SET id = 2 WHERE id = 1`);
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'other')`);
    await write(agent, `UPDATE ${t} SET v = 'x' WHERE id = 1`);
    await undo(ann, "ALL BY TOKEN 'mover'");
    assert.equal(await rows(ann, t), '1 x, 2 a');
  });
});

describe('undoing one change', () => {
  test('a change can be shown, undone with notifications to subscribers, and redone', async () => {
    const t = await table('id BIGINT PRIMARY KEY, v TEXT, j JSON');
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a', '{"k":[1]}'), (2, 'b', NULL)`);
    const id = await change(
      ann,
      `UPDATE ${t} SET v = 'x' WHERE id = 1`,
      `DELETE FROM ${t} WHERE id = 2`,
      `INSERT INTO ${t} (id, v) VALUES (3, 'c')`,
    );
    assert.deepEqual(await ann.rows('SHOW CHANGE $1', [id]), [
      [t, '{"id":"1"}', 'update', '{"id":"1","v":"a","j":{"k":[1]}}', '{"id":"1","v":"x","j":{"k":[1]}}'],
      [t, '{"id":"2"}', 'delete', '{"id":"2","v":"b","j":null}', null],
      [t, '{"id":"3"}', 'insert', null, '{"id":"3","v":"c","j":null}'],
    ]);
    const socket = await Socket.open(ann);
    socket.subscribe('s', `SELECT * FROM ${t}`, {});
    await socket.find((m) => m.type === 'initial_data_batch');
    const undone = await change(ann, `UNDO ${id}`);
    assert.equal(await rows(ann, t), '1 a, 2 b');
    await socket.find((m) => (m as Change).change_type === 'insert');
    assert.deepEqual(
      socket.messages.flatMap((m) => (m as Change).change_type ?? []),
      ['delete', 'update', 'insert'],
    );
    await socket.close();
    const undoneBy = () => ann.value('SELECT undone_by FROM system.changes WHERE change_id = $1', [id]);
    assert.equal(await undoneBy(), undone);
    assert.deepEqual(
      await undo(ann, id),
      [1, 2, 3].map((n) => `${n} skipped: the row already has its earlier values`),
    );
    assert.deepEqual(await undo(ann, undone), ['3 returned', '1 restored', '2 removed']);
    assert.deepEqual([await rows(ann, t), await undoneBy()], ['1 x, 3 c', null]);
  });

  test('skips rows that were changed since, even in a table without HISTORY', async () => {
    const [t, agent] = [await table(undefined, "TYPE = 'USER'"), await agentOf(ann)];
    const id = await write(agent, `INSERT INTO ${t} VALUES (1, 'a'), (2, 'a'), (3, 'a')`);
    await ann.all(`UPDATE ${t} SET v = 'mine' WHERE id = 1; DELETE FROM ${t} WHERE id = 2`);
    assert.deepEqual(await undo(ann, id), [
      '1 skipped: the row has since been changed',
      '2 skipped: the row already has its earlier values',
      '3 removed',
    ]);
    assert.equal(await rows(ann, t), '1 mine');
  });

  for (const key of ['PRIMARY KEY', '']) {
    test(`changes of archived rows are undone newest first: id INT ${key}`, async () => {
      const t = await table(`id INT ${key}, v TEXT`);
      const ids = [
        await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`, `UPDATE ${t} SET v = 'b' WHERE TRUE`),
        await change(ann, `UPDATE ${t} SET v = 'c' WHERE TRUE`),
        await change(ann, `DELETE FROM ${t} WHERE TRUE`),
      ];
      for (const expected of ['1 c', '1 b', '']) {
        const id = ids.pop()!;
        await flush(root, t);
        await undo(ann, id);
        assert.match((await undo(ann, id)).join(), /^. skipped: the row already has its earlier values$/);
        assert.equal(await rows(ann, t), expected);
      }
    });
  }

  test('eight concurrent UNDOs restore a row without a key only once', async () => {
    const t = await table('id INT, v TEXT');
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a'), (1, 'a')`);
    const id = await change(ann, `DELETE FROM ${t} WHERE TRUE`);
    const outcomes = await Promise.all(Array.from({ length: 8 }, () => undo(ann, id)));
    assert.equal(outcomes.flat().filter((o) => o === '- returned').length, 2);
    assert.equal(await rows(ann, t), '1 a, 1 a');
  });

  test('a reconnecting subscriber receives a restored row without a key as a new row', async () => {
    const t = await table('id INT, v TEXT');
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a'), (2, 'b')`);
    const id = await change(ann, `DELETE FROM ${t} WHERE id = 1`);
    const copy = new Copy(ann, 'c', `SELECT * FROM ${t}`, '_seq');
    await copy.connect();
    copy.disconnect();
    await undo(ann, id);
    copy.keepHistory = true;
    await copy.connect();
    const expected = canonical(await ann.objects(copy.sql));
    await eventually(() => assert.deepEqual(copy.snapshot(), expected));
    assert.deepEqual([copy.resyncs, copy.history.filter((m) => (m as Change).change_type === 'update')], [0, []]);
    copy.disconnect();
  });

  test('undoes more rows than the writer thread handles in one step', { list: 'test-long' }, async () => {
    const t = await table('id INT PRIMARY KEY, v TEXT UNIQUE');
    await ann.ok(`INSERT INTO ${t} SELECT i, 'v' || i FROM generate_series(1, 8000) AS g(i)`);
    const id = await change(ann, `UPDATE ${t} SET v = 'w' || id WHERE TRUE`);
    assert.equal((await ann.rows(`UNDO ${await change(ann, `UNDO ${id}`)}`)).length, 8000);
    await undo(ann, id);
    assert.equal(await ann.value(`SELECT count(*) FROM ${t} WHERE v = 'v' || id`), '8000');
  });

  test('restores a file', async () => {
    const t = await table('id INT PRIMARY KEY, f FILE');
    await uploadOk(ann, `INSERT INTO ${t} VALUES (1, FILE("f"))`, { f: 'content' });
    const reference = await rows(ann, t, 'id, CAST(f AS TEXT)');
    assert.deepEqual(await undo(ann, await change(ann, `DELETE FROM ${t} WHERE TRUE`)), ['1 returned']);
    assert.equal(await rows(ann, t, 'id, CAST(f AS TEXT)'), reference);
  });

  test("restores another user's file, but gives no access to other files", async () => {
    const t = await table(
      'id INT PRIMARY KEY, is_open BOOLEAN, f FILE',
      "TYPE = 'SHARED', HISTORY = '1 day', SHARE_HISTORY = true",
    );
    await root.ok(`CREATE POLICY p ON ${t} USING (is_open OR current_user = 'ann')`);
    await uploadOk(ann, `INSERT INTO ${t} VALUES (1, TRUE, FILE("f"))`, { f: 'minutes' });
    await uploadOk(ann, `INSERT INTO ${t} VALUES (2, FALSE, FILE("f"))`, { f: 'secret' });
    const [[open], [secret]] = await ann.rows(`SELECT CAST(f AS TEXT) FROM ${t} ORDER BY id`);
    const remove = () => change(bob, `DELETE FROM ${t} WHERE id = 1`);
    assert.deepEqual(await undo(bob, await remove()), ['1 returned']);
    assert.deepEqual(await undo(bob, await change(bob, `UPDATE ${t} SET f = NULL WHERE id = 1`)), ['1 restored']);
    assert.equal(await bob.value(`SELECT CAST(f AS TEXT) FROM ${t}`), open);

    const id = await remove();
    await bob.fail(`INSERT INTO ${t} VALUES (3, TRUE, '${open}')`, undefined, /references a file that is not stored/);
    await root.all(`CREATE FUNCTION ${t}_swap() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN NEW.f := '${secret}'; RETURN NEW; END $$;
      CREATE TRIGGER swap BEFORE INSERT ON ${t} FOR EACH ROW EXECUTE FUNCTION ${t}_swap()`);
    assert.match((await undo(bob, id)).join(), /^1 skipped: .*references a file that is not stored/);
  });

  test('publishes messages to topics', async () => {
    const t = await table();
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a')`);
    const id = await change(ann, `UPDATE ${t} SET v = 'b' WHERE TRUE`);
    await root.all(`CREATE TOPIC u.edits; ALTER TOPIC u.edits ADD SOURCE ${t} ON UPDATE WITH (causes = 'undo')`);
    await undo(ann, id);
    const messages = await root.objects('CONSUME FROM u.edits FROM EARLIEST');
    assert.deepEqual(
      messages.map((m) => JSON.parse(m.payload as string).v),
      ['a'],
    );
  });
});

describe('constraints', () => {
  test('swaps unique values back, and skips rows whose value has since been taken', async () => {
    const t = await table('id INT PRIMARY KEY, v TEXT UNIQUE');
    const set = (id: number, v: string) => `UPDATE ${t} SET v = '${v}' WHERE id = ${id}`;
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')`);
    const id = await change(ann, set(1, '?'), set(2, 'a'), set(1, 'b'), set(3, 'e'), set(4, 'c'));
    await ann.ok(`INSERT INTO ${t} VALUES (5, 'd')`);
    assert.match((await undo(ann, id)).join(), /^2 restored,1 restored,3 skipped: .*\(v\)=\(c\).*,4 skipped: .*\(d\)/);
    assert.equal(await rows(ann, t), '1 a, 2 b, 3 e, 4 c, 5 d');
    assert.equal(await ann.value(`SELECT id FROM ${t} WHERE v = 'a'`), 1);
  });

  test('restores a cascaded delete, and never triggers a cascade', async () => {
    const lists = await table();
    const items = await table(`id INT PRIMARY KEY, v INT REFERENCES ${lists} ON DELETE CASCADE`);
    const inserted = await change(
      ann,
      `INSERT INTO ${lists} VALUES (1, 'a'), (2, 'b')`,
      `INSERT INTO ${items} VALUES (10, 1), (20, 2)`,
    );
    assert.deepEqual(await undo(ann, await change(ann, `DELETE FROM ${lists} WHERE id = 1`)), [
      '1 returned',
      '10 returned',
    ]);
    await ann.ok(`INSERT INTO ${items} VALUES (21, 2)`);
    assert.match(
      (await undo(ann, inserted)).join(),
      /^1 removed,2 skipped: rows of u.t\d+ still reference this row .*,10 removed,20 removed$/,
    );
    const deleted = await change(ann, `DELETE FROM ${items} WHERE TRUE`);
    await ann.ok(`DELETE FROM ${lists} WHERE TRUE`);
    assert.match((await undo(ann, deleted)).join(), /^21 skipped: the referenced row of u.t\d+ no longer exists/);
  });

  for (const action of ['CASCADE', 'SET NULL', 'SET DEFAULT']) {
    test(`fails if ${action} has changed a table without history`, async () => {
      const lists = await table();
      const key = `REFERENCES ${lists} ON DELETE ${action} ON UPDATE ${action}`;
      const items = await table(`id INT PRIMARY KEY, v INT ${key}`, "TYPE = 'USER'");
      await ann.all(
        `INSERT INTO ${lists} VALUES (1), (2), (3), (4); INSERT INTO ${items} VALUES (1, 1), (2, 2), (4, 4)`,
      );
      const deleted = await change(ann, `DELETE FROM ${lists} WHERE id = 1`);
      const moved = await change(ann, `UPDATE ${lists} SET id = 5 WHERE id = 2`);
      const error = new RegExp(`also wrote table ${items}, and has no history of it`);
      await ann.fail(`UNDO ${deleted}`, undefined, error);
      await ann.fail(`UNDO ${moved}`, undefined, error);
      assert.equal(await rows(ann, lists, 'id'), '3, 4, 5');
      assert.deepEqual((await ann.rows(`SHOW CHANGE ${deleted}`)).slice(1), [[items, null, 'unknown', null, null]]);

      const childless = await change(ann, `DELETE FROM ${lists} WHERE id = 3`);
      assert.equal((await ann.rows(`SHOW CHANGE ${childless}`)).length, 1);
      assert.deepEqual(await undo(ann, childless), ['3 returned']);
      await undo(ann, await write(await agentOf(ann), `DELETE FROM ${lists} WHERE id = 4`));
      assert.equal(await ann.value(`SELECT v FROM ${items} WHERE id = 4`), 4);
      await root.ok(`ALTER TABLE ${items} SET (HISTORY = '1 day')`);
      await ann.fail(`UNDO ${deleted}`, undefined, error);
      await root.ok(`ALTER TABLE ${items} SET (HISTORY = 'ignore')`);
      assert.deepEqual(await undo(ann, deleted), ['1 returned']);
    });

    test(`fails if ${action} has changed rows that the user may not write`, async () => {
      const options = "TYPE = 'SHARED', HISTORY = '1 day'";
      const rooms = await table(undefined, options);
      const posts = await table(`id INT PRIMARY KEY, v INT REFERENCES ${rooms} ON DELETE ${action}, by TEXT`, options);
      await root.all(`CREATE POLICY p ON ${rooms} USING (true); CREATE POLICY p ON ${posts} USING (by = current_user);
        INSERT INTO ${rooms} VALUES (1), (2); INSERT INTO ${posts} VALUES (1, 1, 'ann'), (2, 1, 'bob'), (3, 2, 'bob')`);
      const deleted = await change(ann, `DELETE FROM ${rooms} WHERE id = 1`);
      const reason = `its cascade to table ${posts} cannot be reverted, because a policy, privilege or trigger rejects some of the rows`;
      await ann.fail(`UNDO ${deleted}`, undefined, new RegExp(`cannot undo change ${deleted}: ${reason}$`, 'm'));
      assert.equal(await rows(root, rooms, 'id'), '2');
      await undo(root, deleted);
      assert.equal(await rows(root, posts), '1 1, 2 1, 3 2');
    });
  }

  test('a change in the format of version 0.1.0 is undone only if its child tables had history', {
    singleGroup: 'server internals',
  }, async (t) => {
    const old = await Server.start(baselineFormat);
    t.after(() => old.stop());
    const db = old.root();
    for (const [name, history] of [
      ['known', '1 day'],
      ['unknown', 'off'],
    ]) {
      await db.all(`CREATE SHARED TABLE ${name} (id INT PRIMARY KEY) WITH (HISTORY = '1 day');
        CREATE SHARED TABLE ${name}_items (id INT REFERENCES ${name} ON DELETE CASCADE) WITH (HISTORY = '${history}');
        INSERT INTO ${name} VALUES (1)`);
    }
    assert.deepEqual(await undo(db, await change(db, 'DELETE FROM known WHERE id = 1')), ['1 returned']);
    const deleted = await change(db, 'DELETE FROM unknown WHERE id = 1');
    await db.fail(`UNDO ${deleted}`, undefined, /the change has no history of that table/);
  });

  test('UNDO ALL keeps only the changes whose cascades it cannot revert', async () => {
    const lists = await table(undefined, "TYPE = 'USER'");
    const items = await table(`id INT PRIMARY KEY, v INT REFERENCES ${lists} ON DELETE CASCADE`, "TYPE = 'USER'");
    await ann.all(`INSERT INTO ${lists} VALUES (1, 'a'), (2, 'b'); INSERT INTO ${items} VALUES (1, 1)`);
    await root.ok(`REVOKE INSERT ON ${items} FROM authenticated`);
    const agent = await Agent.create(ann, 'cascading');
    const deleted = await write(agent, `DELETE FROM ${lists} WHERE id = 1`);
    await write(agent, `UPDATE ${lists} SET v = 'edited' WHERE id = 2`);
    await ann.fail(`UNDO ${deleted}`, undefined, /cascade to table/);
    assert.match(
      (await undo(ann, "ALL BY TOKEN 'cascading'")).join(),
      new RegExp(`^2 restored,- skipped: change ${deleted}: its cascade to table ${items} cannot be reverted`),
    );
    assert.equal(await rows(ann, lists), '2 b');

    await root.ok(`GRANT INSERT ON ${items} TO authenticated`);
    assert.deepEqual(await undo(ann, deleted), ['1 returned', '1 returned']);
  });

  test('restores a cascade whose policies depend on its own rows', async () => {
    const options = "TYPE = 'SHARED', HISTORY = '1 day'";
    const rooms = await table(undefined, options);
    const members = await table(`id TEXT PRIMARY KEY, v INT REFERENCES ${rooms} ON DELETE CASCADE`, options);
    const posts = await table(`id INT PRIMARY KEY, v INT REFERENCES ${rooms} ON DELETE CASCADE`, options);
    await root.all(`CREATE POLICY p ON ${rooms} USING (v = current_user);
      CREATE POLICY p ON ${members} USING (v IN (SELECT id FROM ${rooms} WHERE v = current_user));
      CREATE POLICY p ON ${posts} USING (v IN (SELECT v FROM ${members} WHERE id = current_user));
      INSERT INTO ${rooms} VALUES (1, 'ann'); INSERT INTO ${members} VALUES ('ann', 1); INSERT INTO ${posts} VALUES (7, 1)`);
    const deleted = await change(ann, `DELETE FROM ${rooms} WHERE id = 1`);
    assert.deepEqual(await undo(ann, deleted), ['1 returned', 'ann returned', '7 returned']);
    assert.equal(await rows(ann, posts), '7 1');
  });

  test('applies the current constraints and columns', async () => {
    const t = await table('id INT PRIMARY KEY, v TEXT, old TEXT');
    await ann.ok(`INSERT INTO ${t} VALUES (1, '1', 'x'), (2, 'two', 'x'), (3, NULL, 'x'), (4, '-4', 'x')`);
    const id = await change(ann, `UPDATE ${t} SET v = '7' WHERE TRUE`);
    for (const alter of [
      'DROP COLUMN old',
      "ADD COLUMN new TEXT DEFAULT 'n'",
      'ALTER COLUMN v TYPE INT USING v::INT',
      'ALTER COLUMN v SET NOT NULL',
      'ADD CHECK (v > 0)',
    ]) {
      await root.ok(`ALTER TABLE ${t} ${alter}`);
    }
    const shown = await ann.sql(`SHOW CHANGE ${id}`);
    assert.deepEqual(
      shown.results[0].rows!.slice(0, 2).map((r) => r[3]),
      ['{"id":1,"v":1,"new":"n"}', null],
    );
    assert.match(
      (await undo(ann, id)).join(),
      /^1 restored,2 skipped: .*new type,3 skipped: NOT NULL.*,4 skipped: .*check constraint/,
    );
    assert.equal(await rows(ann, t, 'id, v, new'), '1 1 n, 2 7 n, 3 7 n, 4 7 n');
  });

  test('does not restore a row from before an ALTER TABLE that converted its values', {
    singleGroup: 'rejected statement',
  }, async () => {
    const [t, agent] = [await table('id INT PRIMARY KEY, v INT', "TYPE = 'USER'"), await agentOf(ann)];
    await ann.ok(`INSERT INTO ${t} VALUES (1, 5), (2, 7)`);
    await write(agent, `DELETE FROM ${t} WHERE id = 1`);
    const convert = `ALTER TABLE ${t} ALTER COLUMN v TYPE BIGINT USING v * 10`;
    await root.fail(convert, undefined, /would discard the history .* UNDO can still revert/);
    await root.ok(`${convert} DISCARD HISTORY`);
    await root.ok(convert); // nothing is left to lose
    await write(agent, `DELETE FROM ${t} WHERE id = 2`);
    assert.deepEqual(await undo(ann, `ALL BY TOKEN '${agent.id}'`), [
      '2 returned',
      '- skipped: 1 row(s): ALTER TABLE has since rewritten all rows',
    ]);
    assert.equal(await rows(ann, t), '2 700');
  });

  test('reverts changes that predate columns with a value for each row', {
    singleGroup: 'rejected statement',
  }, async () => {
    for (const options of ["TYPE = 'USER'", "TYPE = 'USER', HISTORY = '1 day'"]) {
      const [t, agent] = [await table('id INT PRIMARY KEY, v TEXT', options), await agentOf(ann)];
      await ann.ok(`INSERT INTO ${t} VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')`);
      await write(agent, `UPDATE ${t} SET v = 'x' WHERE id > 1`, `DELETE FROM ${t} WHERE id = 1`);
      await write(agent, `INSERT INTO ${t} VALUES (5, 'e')`);
      await root.ok(`ALTER TABLE ${t} ADD slug UUID NOT NULL DEFAULT gen_random_uuid(), ADD n SERIAL,
        ADD loud TEXT GENERATED ALWAYS AS (upper(v)) STORED`);
      const filled = () => ann.rows(`SELECT slug, n FROM ${t} WHERE id IN (2, 3, 4) ORDER BY id`);
      const before = await filled();
      await write(agent, `DELETE FROM ${t} WHERE id = 3`, `UPDATE ${t} SET n = 99 WHERE id = 4`);
      assert.deepEqual((await undo(ann, `ALL BY TOKEN '${agent.id}'`)).sort(), [
        '1 returned',
        '2 restored',
        '3 returned',
        '4 restored',
        '5 removed',
      ]);
      assert.equal(await rows(ann, t, 'id, v, loud'), '1 a A, 2 b B, 3 c C, 4 d D');
      assert.deepEqual(await filled(), before);
    }
  });

  test('reports that a table was dropped', async () => {
    const [t, dropped] = [await table(), await table()];
    const id = await change(
      ann,
      `INSERT INTO ${t} VALUES (1, 'a')`,
      `INSERT INTO ${dropped} VALUES (1, 'a'), (2, 'b')`,
    );
    await root.ok(`DROP TABLE ${dropped}`);
    assert.deepEqual(await undo(ann, id), ['1 removed', '- skipped: 2 row(s): the table was dropped']);
    await root.ok(`DROP TABLE ${t}`);
    await ann.fail(`UNDO ${id}`, ...notFound);
  });
});

describe('permissions', () => {
  test("users cannot access each other's changes; an administrator uses EXECUTE AS USER", async () => {
    const t = await table();
    const id = await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`);
    for (const client of [bob, root]) {
      await client.fail(`UNDO ${id}`, ...notFound);
      await client.fail(`SHOW CHANGE ${id}`, ...notFound);
    }
    assert.equal((await root.rows("EXECUTE AS USER 'ann' (SHOW CHANGE $1)", [id])).length, 1);
    assert.deepEqual(await root.rows("EXECUTE AS USER 'ann' (UNDO $1)", [id]), [[t, '{"id":1}', 'removed', null]]);
  });

  test('the author or an administrator can undo a change of a SHARED table, under the current policies', {
    singleGroup: 'wide transaction',
  }, async () => {
    const [own, t] = [await table(), await table(undefined, "TYPE = 'SHARED', HISTORY = '1 day'")];
    const rooms = await table('id INT PRIMARY KEY', "TYPE = 'SHARED'");
    await root.all(`INSERT INTO ${rooms} VALUES (1), (2), (3);
      CREATE POLICY reads ON ${t} FOR SELECT USING (id IN (SELECT id FROM ${rooms}));
      CREATE POLICY adds ON ${t} FOR INSERT WITH CHECK (TRUE);
      CREATE POLICY removes ON ${t} FOR DELETE USING (id <> 2)`);
    const id = await change(
      ann,
      `INSERT INTO ${own} VALUES (9, 'a')`,
      `INSERT INTO ${t} VALUES (1, 'a'), (2, 'b'), (3, 'secret')`,
    );
    await root.ok(`DELETE FROM ${rooms} WHERE id = 3`);
    await bob.fail(`UNDO ${id}`, ...notFound);
    assert.deepEqual(
      (await ann.rows(`SHOW CHANGE ${id}`)).map((r) => r[1]),
      ['{"id":9}', '{"id":1}', '{"id":2}'],
    );
    assert.deepEqual(await undo(ann, id), [
      '9 removed',
      '1 removed',
      "2 skipped: the table's policies do not allow this DELETE",
      "- skipped: the row is not visible under the table's row-level security policies",
    ]);
    assert.deepEqual(await undo(root, id), [
      '1 skipped: the row already has its earlier values',
      '2 removed',
      '3 removed',
    ]);
  });

  test('a table that users can no longer access reveals nothing', async () => {
    const t = await table(undefined, "TYPE = 'SHARED', HISTORY = '1 day'");
    await root.ok(`CREATE POLICY open ON ${t} USING (TRUE)`);
    const id = await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`);
    await root.ok(`DROP POLICY open ON ${t}`);
    assert.deepEqual(await ann.rows(`SHOW CHANGE ${id}`), []);
    assert.match((await undo(ann, id)).join(), /^- skipped: /);
    assert.equal(await rows(root, t), '1 a');
  });

  test('an agent can undo only the changes of its own token, within its budget', async () => {
    const [t, other] = [await table(), await agentOf(ann)];
    const agent = await agentOf(ann, 'MAX_WRITES = 3');
    const foreign = [
      await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`),
      await write(other, `INSERT INTO ${t} VALUES (2, 'a')`),
    ];
    for (const change_id of foreign) {
      assert.match(await agent.fails('undo', { change_id }), /was not made by this token/);
    }
    await agent.ok('undo', { change_id: await write(agent, `INSERT INTO ${t} VALUES (3, 'a')`) });
    const last = await write(agent, `INSERT INTO ${t} VALUES (4, 'a')`);
    assert.match(await agent.fails('undo', { change_id: last }), /budget|MAX_WRITES/i);
    assert.equal(await rows(ann, t), '1 a, 2 a, 4 a');
  });
});

describe('UNDO ALL BY TOKEN', () => {
  test("reverts each row to the user's last edit, even after the token is dropped", async () => {
    const [t, agent] = [await table(undefined, "TYPE = 'USER'"), await Agent.create(ann, 'tidy')];
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a'), (2, 'a'), (3, 'a')`);
    await write(agent, `UPDATE ${t} SET v = 'b' WHERE TRUE`, `INSERT INTO ${t} VALUES (4, 'b')`);
    await ann.ok(`UPDATE ${t} SET v = 'between' WHERE id = 2`);
    await write(agent, `UPDATE ${t} SET v = 'c' WHERE TRUE`, `DELETE FROM ${t} WHERE id = 4`);
    await ann.all(`UPDATE ${t} SET v = 'later' WHERE id = 3; DROP TOKEN 'tidy'`);
    await bob.fail(`UNDO ALL BY TOKEN '${agent.id}'`, undefined, /user "bob" has no token/);
    assert.deepEqual(await undo(ann, "ALL BY TOKEN 'tidy'"), [
      '1 restored',
      '2 restored: reverted only to an intervening edit; earlier changes are kept',
      '3 skipped: the row has since been changed',
    ]);
    assert.equal(await rows(ann, t), '1 a, 2 between, 3 later');
    await ann.ok(`UPDATE ${t} SET v = 'c' WHERE id = 1`);
    assert.deepEqual(await undo(ann, `ALL BY TOKEN '${agent.id}'`), []);
  });

  test('SINCE keeps earlier changes, even one that the agent has undone meanwhile', async () => {
    const [t, agent] = [await table(), await agentOf(ann)];
    const change_id = await write(agent, `INSERT INTO ${t} VALUES (1, 'kept')`);
    const since = await ann.value('SELECT CAST(now() AS TEXT)');
    await agent.ok('undo', { change_id });
    await write(agent, `INSERT INTO ${t} VALUES (2, 'new')`);
    await ann.ok('UNDO ALL BY TOKEN $1 SINCE $2', [agent.id, since]);
    assert.equal(await rows(ann, t), '1 kept');
    assert.deepEqual(await undo(ann, `ALL BY TOKEN '${agent.id}' SINCE '10 minutes ago'`), ['1 removed']);
  });
});

describe('the UNDO statement', () => {
  test('HISTORY requires a unit', async () => {
    const t = await table();
    for (const length of ["'7'", '7', 'true']) {
      assert.match((await root.fail(`ALTER TABLE ${t} SET (HISTORY = ${length})`, 'INVALID_SQL')).hint!, /\d days'/);
    }
  });

  test('reports invalid arguments', async () => {
    assert.match((await ann.fail('UNDO', 'INVALID_SQL')).hint!, /UNDO change_id, or UNDO ALL BY TOKEN/);
    await ann.fail('UNDO 0', 'INVALID_SQL', /change_id must be a number/);
    await ann.ok("CREATE TOKEN 'idle'");
    assert.deepEqual(await undo(ann, "ALL BY TOKEN 'idle'"), []);
    await ann.fail("UNDO ALL BY TOKEN 'idel'", undefined, /has no token "idel"/);
    assert.match((await root.fail("UNDO ALL BY TOKEN 'idle'", undefined, /has no token/)).hint!, /EXECUTE AS USER/);
    await ann.fail("UNDO ALL BY TOKEN ''", 'INVALID_INPUT', /cannot be empty/);
    assert.match((await ann.fail('UNDO 5', ...notFound)).hint!, /system\.changes/);
  });

  test('cannot run inside a transaction', async () => {
    const t = await table();
    const id = await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`);
    for (const sql of [`BEGIN; UNDO ${id}; COMMIT`, `BEGIN; SAVEPOINT s; UNDO ${id}; COMMIT`]) {
      await ann.fail(sql, undefined, /UNDO is not allowed in a transaction/);
    }
    for (const first of ['SELECT 1', 'SAVEPOINT s', `DELETE FROM ${t} WHERE FALSE`]) {
      assert.equal((await ann.all(`BEGIN; ${first}; SHOW CHANGE ${id}; COMMIT`))[2].row_count, 1);
    }
  });

  test('returns its first response when repeated with an Idempotency-Key', async () => {
    const t = await table();
    const sql = `UNDO ${await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`)}`;
    const send = async () => {
      const { results, change_id } = await (await ann.post('/v1/api/sql', { sql }, { 'idempotency-key': 'k' })).json();
      return { rows: results[0].rows, change_id };
    };
    const first = await send();
    assert.deepEqual(first.rows, [[t, '{"id":1}', 'removed', null]]);
    assert.deepEqual(await send(), first);
  });

  test("works over PostgreSQL's protocol", async () => {
    const t = await table();
    const id = await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`);
    const wire = await Wire.connect(servers[0], { user: 'ann', password: PASSWORD });
    const brief = async (sql: string, simple = false) => {
      const a = await runQuery(wire, { sql, values: simple ? [] : [id], simple });
      return a.error?.M ?? `${a.columns?.map((c) => c.name)} | ${a.rows.map((r) => r[2])} | ${a.tags}`;
    };
    assert.equal(await brief('SHOW CHANGE $1'), 'table_name,key,operation,before,after | insert | SHOW');
    assert.match(await brief(`BEGIN; UNDO ${id}`, true), /UNDO is not allowed in a transaction/);
    await brief('ROLLBACK', true);
    assert.equal(await brief('UNDO $1'), 'table_name,key,outcome,detail | removed | UNDO');
    assert.equal(await brief(`UNDO ${id}`, true), 'table_name,key,outcome,detail | skipped | UNDO');
    const described = await runQuery(wire, {
      sql: 'UNDO ALL BY TOKEN $1 SINCE $2',
      values: [(await agentOf(ann)).id, '1 hour ago'],
    });
    assert.deepEqual([described.error, described.columns?.length], [undefined, 4]);
    wire.close();
  });

  test('does not find a change that is older than the HISTORY period', { singleGroup: 'clock jump' }, async () => {
    const clock = adjustableClock();
    const server = await Server.start({ env: clock.env });
    await server.root().ok("CREATE TABLE t (id INT PRIMARY KEY) WITH (TYPE = 'USER', HISTORY = '1 hour')");
    const id = await change(server.root(), 'INSERT INTO t VALUES (1)');
    clock.set(2);
    await server.root().fail(`UNDO ${id}`, ...notFound);
    await server.stop();
  });
});

describe('triggers', () => {
  async function trigger(event: string, t: string, body: string, security = 'INVOKER') {
    const name = `f${++lastId}`;
    await root.all(`CREATE FUNCTION u.${name}() RETURNS trigger SECURITY ${security} LANGUAGE plpgsql AS $$
        BEGIN ${body}; RETURN NEW; END $$;
      CREATE TRIGGER ${name} ${event} ON ${t} FOR EACH ROW EXECUTE FUNCTION u.${name}()`);
  }
  const SIGN = "CASE TG_OP WHEN 'INSERT' THEN 1 ELSE -1 END";

  test('an order that returns is charged again', async () => {
    const [wallet, orders] = [await table('id INT PRIMARY KEY, v INT CHECK (v >= 0)'), await table()];
    await ann.ok(`INSERT INTO ${wallet} VALUES (1, 10)`);
    await root.ok(`REVOKE INSERT, UPDATE, DELETE ON ${wallet} FROM authenticated`);
    await trigger('AFTER INSERT OR DELETE', orders, `UPDATE ${wallet} SET v = v - 10 * ${SIGN} WHERE true`, 'DEFINER');
    await ann.ok(`INSERT INTO ${orders} VALUES (1, 'a')`);
    const cancel = () => change(ann, `DELETE FROM ${orders} WHERE id = 1`);
    const state = async () => [await rows(ann, wallet), await rows(ann, orders)];
    await undo(ann, await cancel());
    assert.deepEqual(await state(), ['1 0', '1 a']);
    await root.ok(`EXECUTE AS USER 'ann' (UNDO ${await cancel()})`);
    assert.deepEqual(await state(), ['1 0', '1 a']);

    const canceled = await cancel();
    await ann.ok(`INSERT INTO ${orders} VALUES (2, 'b')`);
    await ann.fail(`UNDO ${canceled}`, undefined, /check constraint/);
    assert.deepEqual(await state(), ['1 0', '2 b']);
  });

  test('a column that a trigger maintains needs no privilege, and does not block older changes', async () => {
    const t = await table('id INT PRIMARY KEY, v TEXT, at TIMESTAMPTZ, n INT, g INT GENERATED ALWAYS AS (-n) STORED');
    await trigger('BEFORE UPDATE', t, 'NEW.at := now(); NEW.n := OLD.n + 1; NEW.v := lower(NEW.v)');
    await root.all(`REVOKE UPDATE ON ${t} FROM authenticated; GRANT UPDATE (v) ON ${t} TO authenticated`);
    const inserted = await change(ann, `INSERT INTO ${t} (id, v, n) VALUES (1, 'a', 0)`);
    const set = (v: string) => change(ann, `UPDATE ${t} SET v = '${v}' WHERE id = 1`);
    const [first, second] = [await set('B'), await set('C')];
    for (const older of [inserted, first]) {
      assert.deepEqual(await undo(ann, older), ['1 skipped: the row has since been changed']);
    }
    assert.deepEqual([await undo(ann, second), await undo(ann, first)], [['1 restored'], ['1 restored']]);
    assert.match(String(await undo(ann, first)), /skipped/);
    assert.equal(await rows(ann, t, 'v, n, g'), 'a 4 -4');

    const last = await set('d');
    await root.ok(`REVOKE UPDATE (v) ON ${t} FROM authenticated`);
    assert.match(String(await undo(ann, last)), /skipped.*privilege/);
    await root.ok(`EXECUTE AS USER 'ann' (UNDO ${last})`);
    assert.deepEqual(await undo(ann, inserted), ['1 removed']);
  });

  test('policies and keys apply to the values that a trigger returns', async () => {
    const t = await table();
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a'), (2, 'b'), (3, 'c')`);
    const deleted = await change(ann, `DELETE FROM ${t} WHERE true`);
    await trigger('BEFORE INSERT', t, 'NEW.v := upper(NEW.v); NEW.id := NEW.id % 3');
    await root.ok(`CREATE POLICY p ON ${t} AS RESTRICTIVE FOR INSERT WITH CHECK (v <> 'B')`);
    assert.match(
      String(await undo(ann, deleted)),
      /1 returned: a trigger has modified.*,2 skipped: policy.*3 skipped: .*another primary key/,
    );
    assert.equal(await rows(ann, t), '1 A');
  });

  for (const type of ['USER', 'SHARED']) {
    test(`counters in ${type} tables are reverted exactly once`, async () => {
      const options = `TYPE = '${type}', HISTORY = '1 day'`;
      const members = await table('id TEXT PRIMARY KEY', "TYPE = 'SHARED'");
      const total = await table('v INT', options);
      const chats = await table('id INT PRIMARY KEY, v INT', options);
      const messages = await table(`id INT PRIMARY KEY, v INT REFERENCES ${chats} ON DELETE CASCADE, n INT`, options);
      await root.ok(`INSERT INTO ${members} VALUES ('ann')`);
      for (const t of [total, chats, messages]) {
        await root.ok(`CREATE POLICY p ON ${t} ${type === 'USER' ? 'AS RESTRICTIVE FOR UPDATE' : ''}
          USING (EXISTS (SELECT 1 FROM ${members} WHERE id = current_user))`);
      }
      await trigger('AFTER INSERT OR DELETE', messages, `UPDATE ${chats} SET v = v + ${SIGN} WHERE id = 1`);
      await ann.all(`INSERT INTO ${total} VALUES (1); INSERT INTO ${chats} VALUES (1, 0)`);
      const send = () => change(ann, `INSERT INTO ${messages} VALUES (1, 1), (2, 1)`);
      assert.deepEqual(await undo(ann, await send()), ['1 removed', '2 removed', '1 restored']);
      assert.equal(await rows(ann, chats), '1 0');

      const sent = await send();
      await ann.ok(`UPDATE ${messages} SET n = 1 WHERE id = 2`);
      await undo(ann, sent);
      assert.equal(await rows(ann, chats), '1 1');

      const sum = `UPDATE ${total} SET v = v + coalesce(NEW.v, 0) - coalesce(OLD.v, 0) WHERE true`;
      await trigger('AFTER INSERT OR UPDATE OR DELETE', chats, sum);
      const state = async () => [await rows(ann, total, 'v'), await rows(ann, chats), await rows(ann, messages)];
      const undone = await change(ann, `UNDO ${await change(ann, `DELETE FROM ${chats} WHERE true`)}`);
      assert.deepEqual(await state(), ['1', '1 1', '2 1']);
      await undo(ann, undone);
      assert.deepEqual(await state(), ['0', '', '']);
    });
  }

  test('a row that a trigger creates again gets its earlier values', async () => {
    const t = await table();
    const settings = await table(`id INT PRIMARY KEY REFERENCES ${t} ON DELETE CASCADE, v TEXT`);
    await trigger('AFTER INSERT', t, `INSERT INTO ${settings} VALUES (NEW.id, 'default')`);
    await ann.all(`INSERT INTO ${t} VALUES (1); UPDATE ${settings} SET v = 'custom' WHERE true`);
    await undo(ann, await change(ann, `DELETE FROM ${t} WHERE true`));
    assert.equal(await rows(ann, settings), '1 custom');
  });

  test('a row that a trigger creates again under another key is replaced by the earlier one', async () => {
    const t = await table();
    const profiles = await table(`id SERIAL PRIMARY KEY, owner INT UNIQUE REFERENCES ${t} ON DELETE CASCADE, v TEXT`);
    await trigger('AFTER INSERT', t, `INSERT INTO ${profiles} (owner) VALUES (NEW.id)`);
    await ann.all(`INSERT INTO ${t} VALUES (1); UPDATE ${profiles} SET v = 'custom' WHERE true`);
    await undo(ann, await change(ann, `DELETE FROM ${t} WHERE true`));
    assert.equal(await rows(ann, profiles), '1 custom');
  });

  for (const key of ['SERIAL PRIMARY KEY', 'INT']) {
    test(`a ledger with the id ${key} stays balanced`, async () => {
      const [orders, ledger] = [await table(), await table(`id ${key}, v INT`)];
      await trigger('AFTER INSERT OR DELETE', orders, `INSERT INTO ${ledger} (v) VALUES (${SIGN})`, 'DEFINER');
      const order = () => change(ann, `INSERT INTO ${orders} VALUES (1), (2)`);
      await undo(ann, await order());
      assert.equal(await rows(ann, ledger), '');

      const ordered = await order();
      await ann.ok(`UPDATE ${orders} SET v = 'edited' WHERE id = 2`);
      await ann.fail(`UNDO ${ordered}`, undefined, /cannot undo only some rows/);
      await root.ok(`REVOKE DELETE ON ${ledger} FROM authenticated`);
      await undo(ann, ordered);
      assert.deepEqual([await rows(ann, orders), await rows(ann, ledger, 'v')], ['2 edited', '-1, 1, 1']);
    });
  }

  test("an administrator's UNDO keeps the author of a deleted row", async () => {
    const t = await table(undefined, "TYPE = 'SHARED', HISTORY = '1 day'");
    await root.ok(`CREATE POLICY p ON ${t} USING (v = current_user)`);
    await trigger('BEFORE INSERT', t, 'NEW.v := current_user');
    await ann.ok(`INSERT INTO ${t} VALUES (1)`);
    await undo(root, await change(root, `DELETE FROM ${t} WHERE true`));
    assert.equal(await rows(ann, t), '1 ann');
  });

  test('a counter with its own trigger is decremented once', async () => {
    const [t, counter] = [await table(), await table('id INT PRIMARY KEY, v INT CHECK (v >= 0)')];
    await ann.ok(`INSERT INTO ${counter} VALUES (1, 0)`);
    await trigger('AFTER INSERT OR DELETE', t, `UPDATE ${counter} SET v = v + ${SIGN} WHERE true`);
    await trigger('AFTER UPDATE', counter, 'NULL');
    await undo(ann, await change(ann, `INSERT INTO ${t} VALUES (1)`));
    assert.equal(await rows(ann, counter), '1 0');
  });

  test('a later edit that a trigger has decorated is kept', async () => {
    const t = await table();
    await trigger('BEFORE UPDATE', t, "NEW.v := NEW.v || ' (edited)'");
    const inserted = await change(ann, `INSERT INTO ${t} VALUES (1, 'a')`);
    await ann.ok(`UPDATE ${t} SET v = 'b' WHERE true`);
    assert.deepEqual(await undo(ann, inserted), ['1 skipped: the row has since been changed']);
  });

  test('UNDO fails if a trigger always changes the reverted row', async () => {
    const t = await table();
    await ann.ok(`INSERT INTO ${t} VALUES (1, 'a')`);
    const updated = await change(ann, `UPDATE ${t} SET v = 'b' WHERE true`);
    await trigger('AFTER UPDATE', t, `UPDATE ${t} SET v = 'c' WHERE v = 'a'`);
    await ann.fail(`UNDO ${updated}`, undefined, /triggers still change/);
    assert.equal(await rows(ann, t), '1 b');
  });
});

test('kalam.discard_history allows the type change of a tool that cannot write DISCARD HISTORY', {
  singleGroup: 'wide transaction',
}, async () => {
  for (const options of ["TYPE = 'USER'", "TYPE = 'USER', HISTORY = '1 day'"]) {
    const t = await table(undefined, options);
    await write(await agentOf(ann), `INSERT INTO ${t} VALUES (1, '7')`);
    const alter = `ALTER TABLE ${t} ALTER v TYPE INT USING v::int * 2`;
    const login = { user: 'token', password: servers[0].rootToken() };
    const plain = await Wire.connect(servers[0], login);
    plain.send(query(alter));
    assert.match(fieldsOf((await plain.until())[0]).H, /-c kalam.discard_history=on/);
    const tool = await Wire.connect(servers[0], { ...login, parameters: { options: '-c kalam.discard_history=on' } });
    await tool.rows(alter);
    assert.deepEqual(await ann.rows(`SELECT v FROM ${t}`), [[14]]);
  }
});
