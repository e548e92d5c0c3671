// Tests statements whose text is hard to scan, or whose expressions do far more work than their length suggests.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server, user: Client, wire: Wire;
before(async () => {
  server = await Server.start();
  await server.root().ok("CREATE TABLE events (b TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60)");
  user = await server.createUser('eve');
  wire = await Wire.connect(server, { user: 'eve' });
});
after(() => server.stop());

async function assertRejected(sql: string, message: RegExp): Promise<void> {
  await user.fail(sql, 'INVALID_SQL', message);
  await assert.rejects(wire.rows(sql), message);
}

describe('scanning', () => {
  const deep = '+1'.repeat(200_000);

  test('tricky quoting does not bypass the limit on expression depth', async () => {
    const tag = `$${'a'.repeat(300)}$`;
    await assertRejected(`SELECT E'a'\n'\\''${deep}--'\n, 1`, /nested too deeply/);
    await assertRejected(`SELECT ${tag}'${tag}${deep}--'\n, 1`, /syntax error/);
  });

  test('operators after a bracket add to its depth', { list: 'test-long' }, async () => {
    const chain = '+1'.repeat(3900);
    for (const [open, close] of [
      ['(', ')'],
      ['coalesce(', ', 1)'],
      ['(ARRAY[', '])[1]'],
      ['CASE WHEN true THEN ', ' ELSE 1 END'],
      ['(SELECT ', ' WHERE true)'],
    ]) {
      for (const n of [2, 100]) {
        await assertRejected(`SELECT ${open.repeat(n)}1${(chain + close).repeat(n)}`, /at most 4096 levels/);
      }
    }
    assert.equal(Number(await user.value(`SELECT (1${chain}) + (1${chain})`)), 7802);
  });

  test('a statement cannot be both very deep and very long', async () => {
    await assertRejected(`SELECT (a IN (${'a,'.repeat(100_000)}a))${'+a'.repeat(3900)}`, /too deeply for its length/);
  });

  test('the conditions of an exception handler are limited', async () => {
    const sql = `DO $$BEGIN NULL; EXCEPTION WHEN ${'others OR '.repeat(25_000)}others THEN NULL; END$$`;
    await user.fail(sql, undefined, /at most 2000 conditions/);
  });

  test('a backslash escapes a quote in the continuation of an escape string', async () => {
    assert.deepEqual(await user.rows("SELECT E'a'\n'\\';', 'b'"), [["a';", 'b']]);
  });

  // Each of the following statements would take minutes if any stage of its processing took quadratic time.
  test('adjacent operators and comments take linear time', async () => {
    await assertRejected(`SELECT 1 ${'+-'.repeat(200_000)}1`, /nested too deeply/);
    await assertRejected(`SELECT ${'/**/'.repeat(100_000)} c FROM events`, /adjacent operators or comments/);
    assert.equal(Number(await user.value('SELECT 3*+-+2 -+-1')), -5);
  });

  test('the position of a syntax error is found in linear time', async () => {
    const { position } = await user.fail(`SELECT /*${'é'.repeat(400_000)}*/ FROM FROM`, 'INVALID_SQL');
    assert.ok(position! > 400_000);
  });
});

// A write to a STREAM table always runs on the writer thread, so it fails exactly if its expressions exceed that
// thread's limit on work per statement.
describe("the writer's budget counts the work of", () => {
  const times = (n: number, item: string, separator: string) => Array(n).fill(item).join(separator);
  const expressions = {
    casts: times(100, 'b::JSON IS NULL', ' OR '),
    'a cast to tsvector': "('a:1' || repeat(',2,1', length(b)))::TSVECTOR",
    'casts that may fail': times(100, 'TRY_CAST(b AS JSONB) IS NULL', ' OR '),
    'the arguments that format repeats': "format(repeat('%1$s', 100000), b)",
    'replacements that produce nothing': "regexp_replace(left(b, 2000), '(x)?', repeat('\\1', 10000), 'g')",
    'the matches that a replacement repeats': "regexp_replace(left(b, 2000), '.*', repeat('\\&', 40000))",
    'the marks of a headline':
      "ts_headline(replace(left(b, 2000), '1,', 'ab '), to_tsquery('ab'), 'StartSel=' || repeat('x', 32000))",
    'each key that is searched in JSON': `b::JSON ?| ARRAY[${times(60, "'z'", ', ')}]`,
  };
  for (const [name, expression] of Object.entries(expressions)) {
    test(name, async () => {
      const insert = `INSERT INTO events VALUES ('[' || repeat('1,', 20000) || '1]') RETURNING (${expression}) IS NULL`;
      await user.fail(insert, undefined, /write to a STREAM table is too expensive/);
    });
  }
});
