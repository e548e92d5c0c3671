// Tests the individual messages of live queries: formats, options, errors, limits and expiry. live/oracle.test.ts
// compares subscribers' rows with SELECT results under random statements, live/resume.test.ts disconnects after every
// message, and live/control.test.ts covers schema changes and administrative actions.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { flush } from '../lib/cold.js';
import { Copy, canonical } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { Socket, type Ack, type Batch, type Change, type Message } from '../lib/ws.js';

const clock = adjustableClock();
let server: Server;
let root: Client;
let alice: Client;
let bob: Client;
before(async () => {
  server = await Server.start({ env: clock.env });
  root = server.root();
  await root.message('CREATE NAMESPACE l');
  await root.message("CREATE TABLE l.pool (id BIGINT PRIMARY KEY, b TEXT) WITH (TYPE='SHARED')");
  await root.message("CREATE TABLE l.gone (id BIGINT, a INT) WITH (TYPE='STREAM', TTL_SECONDS=3600)");
  alice = await server.createUser('alice', 'service');
  bob = await server.createUser('bob', 'service');
});
after(async () => {
  await server.stop();
});

test('a subscriber that stops reading catches up without losing changes', async () => {
  const socket = await Socket.open(alice, { path: '/v1/ws?compress=false' });
  const copy = new Copy(alice, 'slow', 'SELECT id, b FROM l.pool');
  await copy.connect(socket);
  socket.ws.pause();
  const text = 'z'.repeat(20_000);
  for (let i = 0; i < 30; i++) {
    await bob.ok(
      'INSERT INTO l.pool (id, b) VALUES ' +
        Array.from({ length: 20 }, (_, k) => `(${5_000_000 + i * 20 + k}, '${text}')`).join(', '),
    );
  }
  await bob.ok('DELETE FROM l.pool WHERE id BETWEEN 5000100 AND 5000199');
  await bob.ok("UPDATE l.pool SET b = 'short' WHERE id BETWEEN 5000200 AND 5000299");
  // The server automatically resumes a subscriber that falls behind, so the client-side copy must accept the same
  // messages as after a resume.
  copy.resumed = true;
  socket.ws.resume();
  await eventually(async () =>
    assert.deepEqual(copy.snapshot(), canonical(await alice.objects('SELECT id, b, _seq FROM l.pool'))),
  );
  await socket.close();
  await bob.ok('DELETE FROM l.pool WHERE id >= 5000000');
});

test('a range filter on a UUID, BYTES or INET column receives every matching row', async () => {
  await root.message("CREATE TABLE l.keys (id INT PRIMARY KEY, u UUID, b BYTES, ip INET) WITH (TYPE='SHARED')");
  const socket = await Socket.open(alice);
  const ranges = { u: "'80000000-0000-0000-0000-000000000000'", b: "X'80'", ip: "'128.0.0.0'" };
  const copies: Copy[] = [];
  for (const [column, least] of Object.entries(ranges)) {
    for (const sign of ['>=', '<']) {
      copies.push(new Copy(alice, column + sign, `SELECT id, ${column} FROM l.keys WHERE ${column} ${sign} ${least}`));
      await copies.at(-1)!.connect(socket);
    }
  }
  for (const [id, byte] of [0, 90, 127, 128, 200, 255].entries()) {
    const hex = byte.toString(16).padStart(2, '0');
    const uuid = `${hex}000000-0000-0000-0000-000000000000`;
    await root.ok(`INSERT INTO l.keys VALUES (${id}, '${uuid}', X'${hex}', '${byte}.0.0.1')`);
  }
  await eventually(() =>
    assert.deepEqual(
      copies.map((copy) => copy.snapshot().length),
      [3, 3, 3, 3, 3, 3],
    ),
  );
  await socket.close();
});

describe('messages', { concurrency: false }, () => {
  let socket: Socket;
  before(async () => {
    await root.message("CREATE TABLE l.m (id BIGINT PRIMARY KEY, body TEXT, n INT) WITH (TYPE='USER')");
    socket = await Socket.open(alice);
  });
  after(async () => {
    await socket.close();
  });
  const clear = async () => {
    await alice.ok('DELETE FROM l.m WHERE TRUE');
  };

  test('the ack, batch, insert, update and delete messages have the expected fields', async () => {
    await clear();
    await alice.ok("INSERT INTO l.m VALUES (1, 'hi', 5)");
    socket.subscribe('a', 'SELECT * FROM l.m', {});
    const [ack, batch] = (await socket.take(2, 'a')) as [Ack, Batch];
    assert.equal(ack.type, 'subscription_ack');
    assert.deepEqual(ack.schema, [
      { name: 'id', data_type: 'BigInt', index: 0, flags: ['pk', 'nn', 'uq'] },
      { name: 'body', data_type: 'Text', index: 1 },
      { name: 'n', data_type: 'Int', index: 2 },
      { name: '_seq', data_type: 'BigInt', index: 3, flags: ['nn', 'uq'] },
      { name: '_deleted', data_type: 'Boolean', index: 4, flags: ['nn'] },
    ]);
    const { last_seq_id: before, ...ackControl } = ack.batch_control;
    assert.deepEqual(
      [before, ackControl],
      [null, { batch_num: 0, has_more: false, status: 'ready' }],
      'the ack has the same batch_control as the batch, but no resume cursor',
    );
    assert.equal(typeof ack.total_rows, 'number');
    assert.equal(batch.type, 'initial_data_batch');
    const s1 = batch.rows[0]._seq as string;
    assert.match(s1, /^\d+$/);
    assert.deepEqual(batch.rows, [{ id: '1', body: 'hi', n: 5, _seq: s1, _deleted: false }]);
    const { last_seq_id: upTo, ...control } = batch.batch_control;
    assert.deepEqual(control, { batch_num: 0, has_more: false, status: 'ready' });
    assert.ok(BigInt(upTo!) >= BigInt(s1), 'the cursor covers the rows');
    const rawBatch = socket.raw.find((r) => r.text.includes('initial_data_batch') && r.text.includes('"a"'))!;
    assert.match(rawBatch.text, /"last_seq_id":"\d+"/, 'a string, because a JSON number would be rounded');

    await alice.ok("INSERT INTO l.m VALUES (2, 'x', NULL)");
    await alice.ok("UPDATE l.m SET body = 'y' WHERE id = 2");
    await alice.ok('UPDATE l.m SET body = NULL WHERE id = 2');
    await alice.ok('UPDATE l.m SET body = NULL WHERE id = 2'); // This update does not change the row.
    await alice.ok('DELETE FROM l.m WHERE id = 2');
    const [ins, upd, nul, del] = (await socket.take(6, 'a')).slice(2) as Change[];
    const seq = (m: Change) => (m.rows ?? m.old_values)![0]._seq as string;
    assert.deepEqual(ins, {
      type: 'change',
      subscription_id: 'a',
      change_type: 'insert',
      rows: [{ id: '2', body: 'x', n: null, _seq: seq(ins), _deleted: false }],
    });
    assert.equal(upd.change_type, 'update');
    const { _deleted: d1, ...updated } = upd.rows![0];
    assert.ok(d1 === undefined || d1 === false);
    assert.deepEqual(updated, { id: '2', body: 'y', n: null, _seq: seq(upd) });
    assert.deepEqual(upd.old_values, [{ id: '2', body: 'x', _seq: seq(ins) }]);
    assert.equal(nul.rows![0].body, null, 'an explicit null');
    assert.deepEqual(nul.old_values, [{ id: '2', body: 'y', _seq: seq(upd) }]);
    assert.equal(del.change_type, 'delete');
    assert.equal('rows' in del, false);
    assert.deepEqual(del.old_values, [{ id: '2', body: null, n: null, _seq: seq(del), _deleted: true }]);
    const seqs = [ins, upd, nul, del].map((m) => BigInt(seq(m)));
    assert.ok(
      seqs.every((s, i) => i === 0 || s > seqs[i - 1]),
      '_seq increases',
    );
    socket.unsubscribe('a');
  });

  test('a projection contains only the selected columns and system columns', async () => {
    await clear();
    socket.subscribe('p', 'SELECT body FROM l.m', {});
    await socket.take(2, 'p');
    await alice.ok("INSERT INTO l.m VALUES (3, 'x', 1)");
    await alice.ok('UPDATE l.m SET n = 2 WHERE id = 3');
    await alice.ok("UPDATE l.m SET body = 'y' WHERE id = 3");
    await alice.ok('DELETE FROM l.m WHERE id = 3');
    await socket.find((m) => m.subscription_id === 'p' && (m as Change).change_type === 'delete');
    for (const m of socket.messages.filter((x) => x.subscription_id === 'p' && x.type === 'change') as Change[]) {
      for (const row of [...(m.rows ?? []), ...(m.old_values ?? [])]) {
        assert.deepEqual(
          Object.keys(row).filter((k) => !['body', '_seq', '_prev_seq', '_deleted'].includes(k)),
          [],
        );
        assert.ok(row._seq);
      }
      if (m.change_type !== 'insert') {
        assert.match(m.old_values![0]._prev_seq as string, /^\d+$/, 'identifies the row without the key');
      }
    }
    socket.unsubscribe('p');
  });

  test('columns have the pk flag only if the whole primary key is selected', async () => {
    await root.message("CREATE TABLE l.pair (a INT, b INT, PRIMARY KEY (a, b)) WITH (TYPE='USER')");
    socket.subscribe('half', 'SELECT a FROM l.pair', {});
    socket.subscribe('both', 'SELECT b, a FROM l.pair', {});
    const flags = async (id: string) => ((await socket.take(1, id))[0] as Ack).schema.map((c) => c.flags?.join());
    assert.deepEqual(await flags('half'), ['nn', 'nn,uq'], 'rows are identified by _seq');
    assert.deepEqual(await flags('both'), ['pk,nn', 'pk,nn', 'nn,uq']);
  });

  test('a row that leaves the filter is sent as a delete, and one that enters it as an insert', async () => {
    await clear();
    socket.subscribe('f', 'SELECT * FROM l.m WHERE n > 10', {});
    await socket.take(2, 'f');
    await alice.ok("INSERT INTO l.m VALUES (4, 'x', 1)");
    await alice.ok('UPDATE l.m SET n = 11 WHERE id = 4');
    await alice.ok('UPDATE l.m SET n = 12 WHERE id = 4');
    await alice.ok('UPDATE l.m SET n = NULL WHERE id = 4');
    await alice.ok("UPDATE l.m SET body = 'q' WHERE id = 4");
    await alice.ok('UPDATE l.m SET n = 13 WHERE id = 4');
    const got = (await socket.take(6, 'f')).slice(2) as Change[];
    assert.deepEqual(
      got.map((m) => m.change_type),
      ['insert', 'update', 'delete', 'insert'],
    );
    assert.equal(got[0].rows![0].n, 11);
    assert.equal(got[0].rows![0].body, 'x', 'the whole row');
    assert.equal(got[2].old_values![0].id, '4');
    assert.equal(got[3].rows![0].body, 'q');
    socket.unsubscribe('f');
  });

  test('a subscription without options receives no initial rows', async () => {
    socket.subscribe('n', 'SELECT * FROM l.m');
    const [ack] = (await socket.take(1, 'n')) as [Ack];
    assert.equal(ack.batch_control.status, 'ready');
    assert.equal(ack.batch_control.has_more, false);
    await alice.ok("INSERT INTO l.m VALUES (5, 'live', 1)");
    const [, change] = await socket.take(2, 'n');
    assert.equal(change.type, 'change');
    socket.subscribe('n2', 'SELECT * FROM l.m', null);
    assert.equal(((await socket.take(1, 'n2'))[0] as Ack).batch_control.status, 'ready');
    socket.unsubscribe('n');
    socket.unsubscribe('n2');
  });

  test('a flush event is sent only to subscribers of the flushed partition that set flush_events', async () => {
    await clear();
    const sql = {
      basic: 'SELECT id, body FROM l.m',
      counts: 'SELECT count(*) AS n FROM l.m',
      other: 'SELECT id, b FROM l.pool',
      quiet: 'SELECT id, body FROM l.m WHERE id > 0',
    };
    const bobs = await Socket.open(bob);
    const from = socket.messages.length;
    bobs.subscribe('basic', sql.basic, { flush_events: true });
    Object.entries(sql).forEach(([id, text]) =>
      socket.subscribe(id, text, id === 'quiet' ? {} : { flush_events: true }),
    );
    const ready = (m: Message) => m.type === 'initial_data_batch' && !(m as Batch).batch_control.has_more;
    await Promise.all([
      ...Object.keys(sql).map((id) => socket.find((m) => ready(m) && m.subscription_id === id, from)),
      bobs.find(ready),
    ]);
    await alice.ok("INSERT INTO l.m (id, body) VALUES (71, 'x'), (72, 'y')");
    const highest = await alice.value('SELECT max(_seq) FROM l.m');
    await flush(root, 'l.m');
    const isFlush = (m: Message) => m.change_type === 'flush';
    const event = await socket.find((m) => isFlush(m) && m.subscription_id === 'basic', from);
    const { row_count, ...rest } = event;
    assert.deepEqual(rest, {
      type: 'change',
      subscription_id: 'basic',
      change_type: 'flush',
      table: 'l.m',
      _seq: highest,
    });
    assert.ok(Number(row_count) >= 2);
    await socket.find((m) => isFlush(m) && m.subscription_id === 'counts', from);
    // This change is delivered after any pending flush event, so its arrival shows that no more events are coming.
    await alice.ok("INSERT INTO l.m (id, body) VALUES (73, 'z')");
    await socket.find((m) => m.subscription_id === 'quiet' && JSON.stringify(m).includes('"73"'), from);
    assert.deepEqual(
      socket.messages
        .slice(from)
        .filter(isFlush)
        .map((m) => m.subscription_id)
        .sort(),
      ['basic', 'counts'],
    );
    assert.deepEqual(bobs.messages.filter(isFlush), []);
    Object.keys(sql).forEach((id) => socket.unsubscribe(id));
    await bobs.close();
    const count = socket.messages.length;
    await flush(root, 'l.m');
    await alice.ok('SELECT 1');
    assert.deepEqual(socket.messages.slice(count).filter(isFlush), []);
    const refused = socket.messages.length;
    socket.subscribe('bad', sql.basic, { flush_events: 1 as unknown as boolean });
    assert.match(
      String((await socket.find((m) => m.type === 'error', refused)).message),
      /"flush_events" must be true or false/,
    );
  });

  test('the last_rows, batch_size and from options select the initial rows', async () => {
    await clear();
    await alice.ok(
      `INSERT INTO l.m VALUES ${Array.from({ length: 25 }, (_, i) => `(${100 + i}, 'r', ${i})`).join(', ')}`,
    );
    const rowsOf = async (id: string, options: object, sql = 'SELECT * FROM l.m') => {
      const from = socket.messages.length;
      socket.subscribe(id, sql, options);
      await socket.find(
        (m) => m.subscription_id === id && m.type === 'initial_data_batch' && !(m as Batch).batch_control.has_more,
        from,
      );
      socket.unsubscribe(id);
      return socket.messages
        .slice(from)
        .filter((m) => m.subscription_id === id && m.type === 'initial_data_batch') as Batch[];
    };
    const flat = (b: Batch[]) => b.flatMap((x) => x.rows.map((r) => r.n));
    const range = (a: number, b: number) => Array.from({ length: b - a + 1 }, (_, i) => a + i);
    assert.deepEqual(flat(await rowsOf('o1', { last_rows: 3 })), [22, 23, 24]);
    assert.deepEqual(
      flat(await rowsOf('o2', { last_rows: 2 }, 'SELECT * FROM l.m WHERE n < 10')),
      [8, 9],
      'the newest that match',
    );
    assert.deepEqual(flat(await rowsOf('o3', { last_rows: 100 })), range(0, 24));
    const batches = await rowsOf('o4', { batch_size: 10 });
    assert.deepEqual(
      batches.map((b) => b.rows.length),
      [10, 10, 5],
    );
    assert.deepEqual(
      batches.map((b) => [b.batch_control.batch_num, b.batch_control.has_more, b.batch_control.status]),
      [
        [0, true, 'loading'],
        [1, true, 'loading_batch'],
        [2, false, 'ready'],
      ],
    );
    assert.deepEqual(flat(batches), range(0, 24), 'in the order of _seq');
    const tenth = String(batches[0].rows[9]._seq);
    const socket2 = await Socket.open(alice);
    for (const text of [`${tenth}`, `"${tenth}"`]) {
      const id = `r${text.length}`;
      socket2.send(
        `{"type":"subscribe","subscription":{"id":"${id}","sql":"SELECT * FROM l.m","options":{"from":` + `${text}}}}`,
      );
      await socket2.find((m) => m.subscription_id === id && m.type === 'initial_data_batch');
      assert.deepEqual(
        flat(
          socket2.messages.filter((m) => m.subscription_id === id && m.type === 'initial_data_batch') as Batch[],
        ).slice(-15),
        // Only the last rows are compared, because a cursor sent as a number may be rounded, which repeats some rows.
        range(10, 24),
        text,
      );
    }
    // The `from` option takes precedence over `last_rows`.
    socket2.send(
      `{"type":"subscribe","subscription":{"id":"both","sql":"SELECT * FROM l.m","options":{"from":"${tenth}` +
        '","last_rows":1}}}',
    );
    await socket2.find((m) => m.subscription_id === 'both' && m.type === 'initial_data_batch');
    assert.deepEqual(
      flat(socket2.messages.filter((m) => m.subscription_id === 'both' && m.type === 'initial_data_batch') as Batch[]),
      range(10, 24),
    );
    await socket2.close();
    const empty = await rowsOf('o5', {}, 'SELECT * FROM l.m WHERE n > 1000');
    assert.deepEqual(
      empty.map((b) => b.rows),
      [[]],
      'an empty batch is sent too',
    );
  });

  test('a resume reports deleted rows and rows that stopped matching the filter', async () => {
    await clear();
    await alice.ok("INSERT INTO l.m VALUES (1, 'stay', 1), (2, 'go', 1), (3, 'leave', 1)");
    const copy = new Copy(alice, 'res', 'SELECT * FROM l.m WHERE n = 1');
    await copy.connect();
    copy.disconnect();
    await alice.ok('DELETE FROM l.m WHERE id = 2');
    await alice.ok('UPDATE l.m SET n = 2 WHERE id = 3');
    await alice.ok("INSERT INTO l.m VALUES (4, 'new', 1)");
    await alice.ok("INSERT INTO l.m VALUES (5, 'short-lived', 1)");
    await alice.ok('DELETE FROM l.m WHERE id = 5');
    await alice.ok('DELETE FROM l.m WHERE id = 1');
    await alice.ok("INSERT INTO l.m VALUES (1, 'again', 1)");
    copy.keepHistory = true;
    await copy.connect();
    await eventually(() => assert.deepEqual([...copy.rows.values()].map((r) => r.body).sort(), ['again', 'new']));
    assert.equal(copy.resyncs, 0);
    assert.ok(!JSON.stringify(copy.history).includes('short-lived'), 'a row that the client never had is not sent');
    copy.disconnect();
  });

  test('quoted names, qualified columns and SUBSCRIBE TO are accepted', async () => {
    const good = [
      'select * from l.m;',
      'SELECT * FROM "l"."m"',
      'SELECT l.m.body FROM l.m WHERE l.m.n = 1',
      'SELECT * FROM l.m WHERE body = CURRENT_USER()',
      'SUBSCRIBE TO l.m WHERE n = 1',
    ];
    for (const [i, sql] of good.entries()) {
      socket.subscribe(`g${i}`, sql, {});
      const m = (await socket.take(1, `g${i}`))[0];
      assert.equal(m.type, 'subscription_ack', `${sql}: ${JSON.stringify(m)}`);
      socket.unsubscribe(`g${i}`);
    }
  });

  test('the changes of a transaction are sent in order after COMMIT, and never after a rollback', async () => {
    await clear();
    await alice.ok("INSERT INTO l.m VALUES (1, 'one', 1)");
    const copy = new Copy(alice, 'tx', 'SELECT * FROM l.m');
    copy.keepHistory = true;
    await copy.connect();
    const kinds = () =>
      copy.history
        .filter((m) => m.type === 'change')
        .flatMap((m) => {
          const c = m as unknown as { change_type: string; rows?: { id: number }[]; old_values?: { id: number }[] };
          return (c.rows ?? c.old_values ?? []).map((row) => `${c.change_type} ${row.id}`);
        });
    await alice.all("BEGIN; INSERT INTO l.m VALUES (9, 'never', 9); DELETE FROM l.m WHERE id = 1; ROLLBACK");
    assert.equal(
      (await alice.sql("BEGIN; INSERT INTO l.m VALUES (8, 'never', 8); INSERT INTO l.m VALUES (1, 'twice', 1); COMMIT"))
        .status,
      'error',
    );
    await alice.all(
      "BEGIN; INSERT INTO l.m VALUES (2, 'two', 2); UPDATE l.m SET n = 5 WHERE id = 1; " +
        "INSERT INTO l.m VALUES (2, 'x', 7) ON CONFLICT (id) DO UPDATE SET n = EXCLUDED.n; " +
        "INSERT INTO l.m VALUES (3, 'brief', 3); DELETE FROM l.m WHERE id = 3; COMMIT",
    );
    await eventually(() => assert.deepEqual(kinds(), ['insert 2', 'update 1', 'update 2', 'insert 3', 'delete 3']));
    await alice.ok('TRUNCATE l.m');
    await eventually(() => assert.deepEqual(kinds().slice(5).sort(), ['delete 1', 'delete 2']));
    assert.deepEqual(copy.anomalies, []);
    assert.equal(copy.rows.size, 0);
    copy.disconnect();
    await alice.fail(
      'INSERT INTO l.gone (id, a) VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET a = 2',
      undefined,
      /ON CONFLICT/,
    );
  });

  test('a materialized result sends complete old and new rows, and is sent again in full on resume', async () => {
    await clear();
    await alice.ok("INSERT INTO l.m VALUES (1, 'x', 1), (2, 'x', 1), (3, 'y', 2)");
    const queries: [sql: string, keys: string[]][] = [
      ['SELECT body, count(*) AS c, max(id) AS top FROM l.m GROUP BY body', []],
      ['SELECT id, body FROM l.m ORDER BY id DESC LIMIT 2', ['id']],
      ['SELECT DISTINCT n FROM l.m', []],
      ['SELECT x.id, x.body, y.id, y.body FROM l.m x JOIN l.m y ON y.n = x.n AND y.id > x.id', []],
      ['SELECT id, (SELECT count(*) FROM l.m y WHERE y.n = x.n) AS same FROM l.m x', ['id']],
    ];
    for (const [i, [sql, keys]] of queries.entries()) {
      const copy = new Copy(alice, `w${i}`, sql, 'auto');
      copy.keepHistory = true;
      await copy.connect();
      const { schema } = copy.history[0] as Ack;
      const names = schema.map((c) => c.name).sort();
      assert.deepEqual(
        schema.filter((c) => c.flags?.includes('pk')).map((c) => c.name),
        keys,
        sql,
      );
      const same = async () => {
        const expected = await alice.rows(sql);
        await eventually(() =>
          assert.deepEqual(
            [...copy.rows.values()].map((row) => JSON.stringify(schema.map((c) => row[c.name]))).sort(),
            expected.map((row) => JSON.stringify(row)).sort(),
            sql,
          ),
        );
      };
      await same();
      for (const change of [
        "INSERT INTO l.m VALUES (9, 'x', 1)",
        'UPDATE l.m SET n = 1 WHERE id = 3',
        'DELETE FROM l.m WHERE id = 9',
        'UPDATE l.m SET n = 2 WHERE id = 3',
      ]) {
        await alice.ok(change);
        await same();
      }
      const changes = copy.history.filter((m) => m.type === 'change') as Change[];
      assert.ok(changes.length > 0, sql);
      for (const row of changes.flatMap((m) => [...(m.rows ?? []), ...(m.old_values ?? [])])) {
        assert.deepEqual(Object.keys(row).sort(), names, `${sql}: ${JSON.stringify(row)}`);
      }
      copy.disconnect();
      await copy.connect();
      assert.equal(copy.resyncs, 1, 'a materialized result has no history to resume from');
      await same();
      assert.deepEqual(copy.anomalies, []);
      copy.disconnect();
    }
  });

  test('duplicate column names are made unique', async () => {
    for (const [i, sql] of [
      'SELECT body AS x, n AS x FROM l.m',
      'SELECT body AS x, n AS x FROM l.m LIMIT 3',
    ].entries()) {
      socket.subscribe(`c${i}`, sql, {});
      const names = ((await socket.take(1, `c${i}`))[0] as Ack).schema.map((c) => c.name);
      assert.equal(new Set(names).size, names.length, `${sql}: ${names}`);
      socket.unsubscribe(`c${i}`);
    }
  });

  test('invalid subscriptions are rejected with an error code', async () => {
    const bad: [string, string[]][] = [
      ['SELECT * FROM m', ['INVALID_SQL', 'NOT_FOUND']],
      ['SELECT * FROM l.none', ['NOT_FOUND']],
      ['SELECT nope FROM l.m', ['INVALID_SQL', 'SUBSCRIPTION_FAILED']],
      ['SELECT * FROM l.m WHERE nope = 1', ['INVALID_SQL', 'SUBSCRIPTION_FAILED']],
      ['SELEC', ['INVALID_SQL']],
      ['', ['INVALID_SQL']],
      ['DELETE FROM l.m WHERE TRUE', ['INVALID_SQL', 'UNSUPPORTED']],
      ['SELECT * FROM l.m; SELECT 1', ['INVALID_SQL', 'UNSUPPORTED', 'BATCH_PARSE_ERROR']],
      ['SELECT n, RANDOM() FROM l.m', ['UNSUPPORTED']],
      ['SELECT count(*) FROM l.m WHERE n < RANDOM()', ['UNSUPPORTED']],
      ['SELECT 1', ['UNSUPPORTED']],
      ['SELECT * FROM l.m JOIN system.users ON user_id = body', ['UNAUTHORIZED']],
      ['SELECT count(*) FROM l.m JOIN l.none USING (id)', ['NOT_FOUND']],
      ["SELECT * FROM read_csv('/etc/passwd')", ['UNSUPPORTED']],
      ['SELECT * FROM l.m WHERE n', ['INVALID_SQL', 'UNSUPPORTED', 'SUBSCRIPTION_FAILED']],
    ];
    for (const [i, [sql, codes]] of bad.entries()) {
      socket.subscribe(`b${i}`, sql, {});
      const m = (await socket.take(1, `b${i}`))[0];
      assert.equal(m.type, 'error', `${sql}: ${JSON.stringify(m)}`);
      assert.ok(codes.includes(m.code as string), `${sql}: ${JSON.stringify(m)}`);
      assert.ok(m.message);
    }
    const from = socket.messages.length;
    socket.subscribe(' ', 'SELECT * FROM l.m', {});
    const blank = await socket.find((m) => m.type === 'error', from);
    assert.equal(blank.code, 'INVALID_SUBSCRIPTION_ID');
    assert.equal(blank.subscription_id, 'invalid_subscription');
    assert.equal(socket.closed, undefined, 'the connection stays open');
  });

  test('subscribing requires access to a SHARED table, and an administrator role for a system table', async () => {
    await root.message("CREATE TABLE l.priv (id INT PRIMARY KEY) WITH (TYPE='SHARED')");
    await root.message("CREATE TABLE l.pub (id INT PRIMARY KEY) WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC')");
    const carol = await server.createUser('carol');
    const s = await Socket.open(carol);
    s.subscribe('p', 'SELECT * FROM l.priv', {});
    assert.equal((await s.take(1, 'p'))[0].code, 'UNAUTHORIZED');
    s.subscribe('q', 'SELECT * FROM l.pub', {});
    assert.equal((await s.take(1, 'q'))[0].type, 'subscription_ack');
    s.subscribe('u', 'SELECT * FROM system.users', {});
    const m = (await s.take(1, 'u'))[0];
    assert.equal(m.type, 'error');
    await s.close();
  });

  test('subscriptions are limited per connection and per user', async () => {
    const small = await Server.start({
      config: { 'websocket.max_subscriptions_per_connection': 3, 'rate_limit.max_subscriptions_per_user': 5 },
    });
    try {
      const r = small.root();
      await r.all("CREATE NAMESPACE x; CREATE TABLE x.t (id INT PRIMARY KEY) WITH (TYPE='USER')");
      const a = await Socket.open(r);
      const b = await Socket.open(r);
      const add = async (s: Socket, id: string) => {
        const from = s.messages.length;
        s.subscribe(id, 'SELECT * FROM x.t');
        const m = await s.find((x) => x.subscription_id === id, from);
        return m.type === 'error' ? m.code : m.type;
      };
      for (const id of ['1', '2', '3', '2', '3']) {
        assert.equal(await add(a, id), 'subscription_ack', 'a replacement does not count against the limit');
      }
      assert.equal(await add(a, '4'), 'SUBSCRIPTION_LIMIT_EXCEEDED');
      assert.equal(await add(b, '1'), 'subscription_ack');
      assert.equal(await add(b, '2'), 'subscription_ack');
      assert.equal(await add(b, '3'), 'SUBSCRIPTION_LIMIT_EXCEEDED');
      a.unsubscribe('1');
      await eventually(async () => assert.equal(await add(b, '3'), 'subscription_ack'));
      await a.close();
      const c = await Socket.open(r);
      await eventually(async () => assert.equal(await add(c, '1'), 'subscription_ack'));
      await c.close();
      await b.close();
    } finally {
      await small.stop();
    }
  });

  test('STREAM rows that expire or are evicted from a full buffer are sent as deletes', async () => {
    await root.message("CREATE TABLE l.ttl (id INT, v TEXT) WITH (TYPE='STREAM', TTL_SECONDS=600)");
    await root.message('CREATE STREAM TABLE l.ring (id INT) RETENTION 3600 MAX_BUFFER 5');
    const ttl = new Copy(alice, 'ttl', 'SELECT * FROM l.ttl', '_seq');
    const ring = new Copy(alice, 'ring', 'SELECT * FROM l.ring', '_seq');
    await ttl.connect();
    await ring.connect();
    await alice.ok("INSERT INTO l.ttl VALUES (1, 'a'), (2, 'b')");
    await clock.advance({ minutes: 7 }, server);
    await ttl.socket!.sync();
    assert.deepEqual(
      [...ttl.rows.values()].map((row) => row.id),
      [1, 2],
      'the rows expired early',
    );
    await clock.advance({ minutes: 3 }, server);
    await eventually(() => assert.equal(ttl.rows.size, 0));
    assert.equal(await alice.value('SELECT COUNT(*) FROM l.ttl'), '0');
    for (let i = 0; i < 8; i++) {
      await alice.ok(`INSERT INTO l.ring VALUES (${i})`);
    }
    assert.deepEqual(await alice.rows('SELECT id FROM l.ring ORDER BY id'), [[3], [4], [5], [6], [7]]);
    await eventually(() => assert.deepEqual([...ring.rows.values()].map((r) => r.id).sort(), [3, 4, 5, 6, 7]));
    assert.deepEqual([...ttl.anomalies, ...ring.anomalies], []);
    await alice.fail('UPDATE l.ring SET id = 1 WHERE id = 3', undefined, /UPDATE not supported for STREAM tables/);
    ttl.disconnect();
    ring.disconnect();
  });

  test('a filter on NOW() is reevaluated as time passes', async () => {
    await root.message("CREATE TABLE l.recent (id INT PRIMARY KEY, at TIMESTAMP DEFAULT NOW()) WITH (TYPE='USER')");
    const s = await Socket.open(alice);
    const recent = "SELECT id FROM l.recent WHERE at > NOW() - INTERVAL '5 minutes'";
    s.subscribe('recent', recent, {});
    s.subscribe('older', "SELECT count(*) AS n FROM l.recent WHERE at <= NOW() - INTERVAL '5 minutes'", {});
    await s.take(2, 'recent');
    await s.take(2, 'older');
    const changes = (id: string) =>
      s.messages.filter((m) => m.type === 'change' && m.subscription_id === id) as Change[];
    await alice.ok("INSERT INTO l.recent VALUES (1, NOW()), (2, NOW() - INTERVAL '1 hour')");
    await s.sync();
    await settle(server);
    clock.jump({ minutes: 5 });
    await settle(server);
    await eventually(() =>
      assert.deepEqual(
        changes('recent').map((m) => [m.change_type, m.rows?.[0].id, m.old_values?.[0].id]),
        [
          ['insert', 1, undefined],
          ['delete', undefined, 1],
        ],
      ),
    );
    assert.deepEqual(await alice.rows(recent), []);
    await eventually(() => assert.equal(changes('older').at(-1)?.rows?.[0].n, '2'));
    await s.close();
  });

  test('a STREAM row replaces the older row with the same key', async () => {
    await root.message("CREATE TABLE l.beats (id INT PRIMARY KEY, n INT) WITH (TYPE='STREAM', TTL_SECONDS=300)");
    const s = await Socket.open(alice);
    s.subscribe('beats', 'SELECT * FROM l.beats', {});
    await s.take(1, 'beats');
    for (let n = 0; n < 3; n++) {
      await alice.ok(`INSERT INTO l.beats VALUES (1, ${n})`);
    }
    await alice.ok('INSERT INTO l.beats VALUES (2, 7), (1, 3), (2, 8)');
    await clock.advance({ minutes: 5 }, server);
    const changes = () => s.messages.filter((m) => m.type === 'change') as Change[];
    await eventually(() => assert.equal(changes().length, 8));
    assert.deepEqual(
      changes().map((m) => [m.change_type, m.rows?.[0].n, m.old_values?.[0].n]),
      [
        // Each replacement of a row restarts its TTL.
        ['insert', 0, undefined],
        ['update', 1, 0],
        ['update', 2, 1],
        ['insert', 7, undefined],
        ['update', 3, 2],
        ['update', 8, 7],
        ['delete', undefined, 3],
        ['delete', undefined, 8],
      ],
    );
    await s.close();
  });

  test('ALTER TABLE updates or ends a subscription, and DROP TABLE ends it', async () => {
    await root.message("CREATE TABLE l.alt (id INT PRIMARY KEY, a TEXT, b TEXT) WITH (TYPE='USER')");
    const s = await Socket.open(alice);
    s.subscribe('all', 'SELECT * FROM l.alt', {});
    s.subscribe('b', "SELECT id, b FROM l.alt WHERE b = 'x'", {});
    await s.take(2, 'all');
    await s.take(2, 'b');
    await root.message("ALTER TABLE l.alt ALTER COLUMN a SET DEFAULT 'a'");
    await root.message('ALTER TABLE l.alt ADD COLUMN c INT DEFAULT 3');
    const ack = (await s.take(3, 'all'))[2] as Ack;
    assert.equal(ack.type, 'subscription_ack');
    assert.ok(ack.schema.some((c) => c.name === 'c'));
    await alice.ok("INSERT INTO l.alt (id, a, b) VALUES (1, 'a', 'x')");
    const change = (await s.find((m) => m.type === 'change' && m.subscription_id === 'all')) as Change;
    assert.equal(change.rows![0].c, 3);
    await root.message('ALTER TABLE l.alt DROP COLUMN b');
    const ended = await s.find((m) => m.type === 'error' && m.subscription_id === 'b');
    assert.equal(ended.code, 'SCHEMA_CHANGED');
    const acks = (id: string) => s.messages.filter((m) => m.type === 'subscription_ack' && m.subscription_id === id);
    assert.equal(acks('b').length, 1, 'changes to other columns cause no new ack');
    await alice.ok("INSERT INTO l.alt (id, a) VALUES (2, 'a')");
    await s.find((m) => m.type === 'change' && m.subscription_id === 'all' && (m as Change).rows![0].id === 2);
    await root.message('DROP TABLE l.alt');
    const dropped = await s.find((m) => m.type === 'error' && m.subscription_id === 'all');
    assert.equal(dropped.code, 'NOT_FOUND');
    await s.close();
  });

  test('system.live lists a subscription, and KILL LIVE QUERY ends it', async () => {
    const s = await Socket.open(bob);
    s.subscribe('watch-me', 'SELECT * FROM l.m', {});
    await s.take(2, 'watch-me');
    const rows = await eventually(async () => {
      const found = await root.objects(
        "SELECT * FROM system.live WHERE user_id = 'bob' AND subscription_id = 'watch-me'",
      );
      assert.equal(found.length, 1);
      return found;
    });
    assert.equal(rows[0].namespace_id, 'l');
    assert.equal(rows[0].table_name, 'm');
    assert.match(rows[0].live_id as string, /^bob-.*-watch-me$/);
    assert.match(await root.message(`KILL LIVE QUERY '${rows[0].live_id}'`), /^Live query killed: /);
    await s.find((m: Message) => m.type === 'error' && m.subscription_id === 'watch-me');
    assert.deepEqual(await root.rows("SELECT * FROM system.live WHERE subscription_id = 'watch-me'"), []);
    await root.fail("KILL LIVE QUERY 'bob-0-none'", undefined, /not found/i);
    await s.close();
    await eventually(async () =>
      assert.equal(await root.value("SELECT COUNT(*) FROM system.live WHERE user_id = 'bob'"), '0'),
    );
  });

  test('DROP USER sends an error to the user or closes the connection', async () => {
    const eve = await server.createUser('eve');
    const s = await Socket.open(eve);
    s.subscribe('x', 'SELECT * FROM l.m', {});
    await s.take(2, 'x');
    await root.message("DROP USER 'eve'");
    await eventually(() => assert.ok(s.closed || s.messages.some((m) => m.type === 'error'), 'error or close'));
    await s.close();
  });
});
