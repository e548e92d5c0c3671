// Tests that a connector stops before a Debezium key change loses a row or a value, even without headers.
//
// Options: { singleGroup: 'rejected statement' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { MockKafka } from '../lib/kafka.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { untilConnector } from '../lib/webhooks.js';

const LONG = 'x'.repeat(21);
const NEW_KEY = ['-H', '__debezium.newkey={"id":2}'];
const CONTEXT = ['-H', '__debezium.context.connectorName=postgresql'];

/** Returns an envelope from PostgreSQL. The messages of a key change have the same LSN. */
function envelope(op: string, id: number, v: unknown) {
  return { op, [op === 'd' ? 'before' : 'after']: { id, v }, source: { connector: 'postgresql', lsn: 7 } };
}

const deletion = (v: unknown = null) => [envelope('d', 1, v), '{"id":1}|'];
const keyChange = (before: unknown, after: unknown) => [...deletion(before), envelope('c', 2, after)];

// The name, the column's type, its stored value, the messages, the remaining ids or 'stops', and the headers.
const cases: [string, string, string, (object | string)[], number[] | 'stops', string[]?][] = [
  ['a deletion whose insertion may lack a string', 'TEXT', LONG, deletion(), 'stops'],
  ['a tombstone whose insertion may lack a string', 'TEXT', LONG, ['{"id":1}|'], 'stops'],
  ['a deletion whose insertion may lack short JSON', 'JSONB', '[1, 2, 3]', deletion(), 'stops'],
  ['a deletion whose insertion may lack a short vector', 'VECTOR', '[1,2]', deletion(), 'stops'],
  ['a key change without its short vector', 'VECTOR', '[1,2]', keyChange(null, null), 'stops'],
  ['a key change without its short array', 'REAL[]', '{1}', keyChange(null, null), 'stops'],
  ['a key change with fillers for its array', 'REAL[] NOT NULL', '{1}', keyChange([], []), 'stops', NEW_KEY],
  ['a key change with a placeholder', 'TEXT', LONG, keyChange(null, '__debezium_unavailable_value'), 'stops'],
  ['a key change with its string', 'TEXT', LONG, keyChange(null, LONG), [2]],
  ['a key change with the old vector', 'VECTOR', '[1,2]', keyChange([1, 2], [1, 2]), [2]],
  ['a deletion with the old string', 'TEXT', LONG, deletion(LONG), []],
  ['a deletion of a string that is never omitted', 'TEXT', 'short', deletion(), []],
  ['a deletion that is not a key change', 'VECTOR', '[1,2]', deletion(), [], CONTEXT],
];

describe('Debezium key changes', { concurrency: true }, () => {
  let kafka: MockKafka, server: Server;
  before(async () => {
    [kafka, server] = await Promise.all([MockKafka.start(), Server.start()]);
    await server.root().all('CREATE NAMESPACE k; CREATE TOPIC k.dead');
    for (const i of cases.keys()) await kafka.call('topic_create', `t${i}`, 1, 1);
  });
  after(() => server.stop().finally(() => kafka.stop()));

  for (const [i, [name, type, stored, messages, expected, headers = []]] of cases.entries()) {
    test(`${name} ${expected === 'stops' ? 'stops the connector' : 'is applied'}`, async () => {
      const root = server.root();
      await kafka.produce(`t${i}`, messages, '-X', 'linger.ms=100', ...headers);
      await root.all(`CREATE SHARED TABLE k.t${i} (id INT PRIMARY KEY, v ${type});
        INSERT INTO k.t${i} VALUES (1, '${stored}')`);
      await root.ok(`CREATE CONNECTOR k.c${i} FROM KAFKA '${kafka.address}' TO TABLE k.t${i}
        WITH (topic = 't${i}', format = 'debezium', dead_letter = 'k.dead')`);
      const stopped = { state: 'failed', done: 0, last_error: /offset 0 .*change of the key.*REPLICA IDENTITY FULL/ };
      await untilConnector(root, `k.c${i}`, expected === 'stops' ? stopped : { done: messages.length });
      assert.deepEqual(
        await root.rows(`SELECT id, v::text FROM k.t${i}`),
        (expected === 'stops' ? [1] : expected).map((id) => [id, stored]),
      );
    });
  }
});
