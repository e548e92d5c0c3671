// Tests that the types of a project with listed statements accept only the SQL that its query files declare.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '@kalamdb/client';
import { createClient as createSmallClient } from '@kalamdb/client/small';
import * as react from '@kalamdb/react';
import { Server } from '../../tests/it/lib/server.js';
import { WITHOUT_SQL } from './lib/client_methods.js';
import { assertErrors, createTypedProject } from './lib/typed_project.js';

const CONFIG = '[types]\nts = "kalam.ts"\n[queries]\nallowed = ["queries.ts"]\n';
const QUERIES = `
export const NOTE = 'SELECT id, body FROM app.notes WHERE id = $1';
export const NEXT = 'SELECT id, body FROM app.notes WHERE id > $1';
export const MOVE = ['DELETE FROM app.notes WHERE id = $1', 'INSERT INTO app.notes (body) VALUES ($1)'] as const;`;
const HEAD = `
import { createClient, sql, type Client, type RowOf } from '@kalamdb/client';
import { createClient as createSmallClient } from '@kalamdb/client/small';
import { kalamDialect } from '@kalamdb/kysely';
import { drizzle, executeAsUser, kalamDriver, liveTable, subscribeTable } from '@kalamdb/orm';
import { useKalamClient, useLiveQuery } from '@kalamdb/react';
import type { BackendSchema, Schema } from './kalam';
import { MOVE, NEXT, NOTE } from './queries';
const client = createClient<Schema>({ url: '' });
const small = createSmallClient<Schema>({ url: '' });
const backend = createClient<BackendSchema>({ url: '' });
const plain: Client = client;
type Row = { id: number };
declare const text: string, flag: boolean, column: 'id' | 'body', table: never, ignore: () => void;
const LOCAL = 'SELECT body FROM app.notes WHERE id = $1';
`;
const QUERY = 'export the query as a constant from a file of queries.allowed';
const TRANSACTION = 'export the statements as an array, as const, from a file of queries.allowed';

/** Each use of a method or hook that takes one query, which replaces the `?`. */
const CALLS = [
  ...[
    'query',
    'queryAll',
    'queryOne',
    'preload',
    'sql',
    'sql<Row>',
    'watch',
    'watch<Row>',
    'watch<any>',
    'sql<any>',
  ].map((name) => `client.${name}(?, [1])`),
  ...['live', 'live<Row>', 'liveEvents', 'subscribeWithSql'].map((name) => `client.${name}(?, ignore)`),
  'client.queryWithFiles(?, {})',
  "client.executeAsUser(?, 'ann')",
  'client.events(?)',
  'client.events<Row>(?)',
  'small.query(?)',
  'small.live(?, ignore)',
  'small.live<Row>(?, ignore)',
  'useLiveQuery(?, [1])',
  'useLiveQuery<Row>(?, [1])',
  'useLiveQuery<any>(?, [1])',
  'useLiveQuery(flag ? ? : null, [1])',
  'useKalamClient().sql(?, [1])',
];
const DECLARED = ['NOTE', '(flag ? NOTE : NEXT)'];
const UNDECLARED = [
  "'SELECT id FROM app.notes WHERE id < $1'",
  'LOCAL',
  'text',
  "NOTE + ' LIMIT 1'",
  '`SELECT ${column} FROM app.notes WHERE id = $1`',
  '`SELECT ${text} FROM app.notes`',
  '(flag ? NOTE : LOCAL)',
  'MOVE[0]',
];
const withQuery = (call: string, query: string) => call.replace(/\?(?=[,)]| :)/, () => query);

const OTHERS = `
client.sql\`SELECT id, body FROM app.notes WHERE id = \${1}\`; // ${QUERY}
client.sql<Row>\`SELECT 1\`; // ${QUERY}
client.sql<Row, typeof LOCAL>(LOCAL, [1]); // ${QUERY}
client.watch<Row, string>(text); // ${QUERY}
useLiveQuery<Record<string, unknown>>(text); // ${QUERY}
useLiveQuery<any>('app.notes');
client.watch<any>('app.notes');
const { query: detached } = client;
detached(LOCAL); // ${QUERY}
[LOCAL].map((one) => client['query'](one)); // ${QUERY}
const html = (_: TemplateStringsArray, listener: () => unknown) => listener;
html\`<button @click=\${() => client.query(LOCAL, [1])}>\`; // ${QUERY}
const body: string | null = (await client.sql(flag ? NOTE : NEXT, [1]))[0].body;
const id: number = client.watch(NOTE, [1]).getSnapshot().rows[0].id;
const row: RowOf<typeof NOTE> = useLiveQuery(NOTE, [1]).rows[0];
client.sql(NOTE, [true]); // boolean

client.transaction(MOVE, [[1], ['a']], { reason: 'move' });
client.transaction(MOVE, [[1]]); // requires 2
client.transaction(MOVE, [[1], [true]]); // Type 'true' is not assignable
client.transaction([MOVE[1], MOVE[0]], [['a'], [1]]); // ${TRANSACTION}
client.transaction([MOVE[0]], [[1]]); // ${TRANSACTION}
client.transaction([NOTE], [[1]]); // ${TRANSACTION}
client.transaction([text], [[]]); // ${TRANSACTION}
client.transaction([sql\`SELECT 1\`]); // ${TRANSACTION}
client.transaction([{ sql: NOTE, params: [1] }]); // ${TRANSACTION}
client.transaction(async () => 1); // ${TRANSACTION}
client.transaction<number>(() => 1); // ${TRANSACTION}

kalamDialect(client); // ${QUERY}
drizzle(client); // ${TRANSACTION}
kalamDriver(client); // ${QUERY}
executeAsUser(client, NOTE, 'ann'); // ${QUERY}
liveTable(client, table, ignore); // ${QUERY}
subscribeTable(client, table, ignore); // ${QUERY}
`;
/** The forms that only a backend, a plain `Client` and a project in the mode `any` can use. */
const unrestricted = (name: string) => `
${CALLS.filter((call) => call.startsWith('client.'))
  .flatMap((call) => ['text', 'LOCAL'].map((query) => `${withQuery(call.replace('client', name), query)};`))
  .join('\n')}
${name}.sql<Row>\`SELECT 1\`;
${name}.transaction([sql\`SELECT 1\`]);
${name}.transaction([text, LOCAL], [[], [1]]);
(await ${name}.transaction((tx) => tx.sql<Row>(text)))[0].id.toFixed();
kalamDialect(${name});
drizzle(${name});
liveTable(${name}, table, ignore);
subscribeTable(${name}, table, ignore);
`;

test('every method and hook that takes SQL is among the tested calls', () => {
  const TABLES = 'call callRows delete insert subscribe update';
  const exempt = {
    'client.': `${WITHOUT_SQL} ${TABLES}`,
    'small.': 'disconnect',
    '': 'KalamProvider useRefusedWrites useUser WhenVisible',
  };
  const options = { url: 'http://localhost', auth: { type: 'jwt', token: '' } } as const;
  const members = { 'client.': createClient(options), 'small.': createSmallClient(options), '': react };
  const tested = [...CALLS, ...OTHERS.split('\n')].map((call) => call.split(/[<(`]/)[0]);
  for (const prefix of ['client.', 'small.', ''] as const) {
    const untested = Object.keys(members[prefix]).filter((name) => !tested.includes(prefix + name));
    assert.deepEqual(untested.sort(), exempt[prefix].split(/\s+/).sort());
  }
});

test('a page can send only the declared queries and transactions', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const uses = CALLS.flatMap((call) => [
    ...DECLARED.map((query) => `${withQuery(call, query)};`),
    ...UNDECLARED.map((query) => `${withQuery(call, query)}; // ${QUERY}`),
  ]);
  const page = HEAD + uses.join('\n') + OTHERS + unrestricted('backend') + unrestricted('plain');
  const p = createTypedProject(
    t,
    {
      'kalam.toml': CONFIG,
      'migrations/1_start.sql':
        'CREATE USER TABLE app.notes (id SERIAL PRIMARY KEY, body TEXT); ALLOW SELECT ON app.notes',
      'queries.ts': QUERIES,
      'page.ts': page,
    },
    { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() },
  );
  const generate = 'kalam types --queries queries.ts -o kalam.ts';
  await p.run(`kalam migrate && ${generate}`);
  assertErrors(page, p.compile());

  p.write('kalam.toml', '');
  p.write(
    'page.ts',
    `${HEAD.replaceAll('BackendSchema, ', '').replace('BackendSchema', 'Schema')}
    ${unrestricted('client')} small.query(text); useLiveQuery(text); useLiveQuery<Row>(LOCAL);`,
  );
  await p.run(generate);
  assert.deepEqual(p.compile(), []);
});
