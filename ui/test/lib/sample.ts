// Realistic sample data for screenshots, and for tests that need data to display.
import assert from 'node:assert/strict';
import type { Server } from '../../../tests/it/lib/server.js';

const talk: [string, string][] = [
  ['user', 'Can you check my invoice from March?'],
  ['assistant', 'Of course. Which number does it have?'],
  ['user', '2026-0317'],
  ['tool', 'invoices.lookup(2026-0317) → paid, 2026-03-29'],
  ['assistant', 'It was paid on 29 March. Shall I send you the receipt?'],
  ['user', 'Yes, please, to my new address'],
];

/** Returns an SQL expression that cycles through the strings `all`, indexed by the SQL expression `by`. */
const cycle = (by: string, ...all: string[]) =>
  `(ARRAY[${all.map((one) => `'${one.replaceAll("'", "''")}'`).join(', ')}])[1 + (${by}) % ${all.length}]`;

const first = cycle('n', 'Ada', 'Benoît', 'Chiara', 'Dmitri', 'Emeka', 'Freya', 'Guadalupe');
const last = cycle('n / 7', 'Okafor', 'Lindqvist', "O'Brien", 'Nakamura', 'Moreau', 'Haddad', 'Silva', 'Novák');
const city = cycle('n / 3', 'Lagos', 'Lyon', 'Osaka', 'Porto', 'Brno');
const questions = cycle(
  'n / 2',
  'Where is my parcel?',
  'Can I change the size of order 1184?',
  'The blue one is sold out. When will you have it again?',
  'I never got the receipt.',
  'Is it true that the sale ends on Sunday?',
  'How do I send something back?',
  'Thank you, that was quick.',
);
const answers = cycle(
  'n / 2',
  'It left Rotterdam this morning and should be with you on Thursday.',
  'Done: it is a medium now.',
  'On 4 May. Shall I tell you when it is here?',
  'I have sent it again, to ada@example.org.',
  'It does, at midnight.',
  'With the label in the box. If it is lost, I can send you a new one.',
  'Glad to hear it. Have a good day!',
);

/** Creates the sample tables with 2,000 orders and 3,006 messages, of which six belong to conversation 42. */
export async function loadSampleData(server: Server): Promise<void> {
  const root = server.root();
  const { error } = await root.sql(`
    CREATE NAMESPACE chat; CREATE NAMESPACE shop;
    CREATE TABLE chat.messages (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), conversation_id BIGINT NOT NULL,
      role TEXT NOT NULL, content TEXT NOT NULL, created_at TIMESTAMP DEFAULT NOW(), meta JSON);
    CREATE TABLE chat.unread (conversation_id BIGINT PRIMARY KEY, n INT NOT NULL) WITH (TYPE = 'USER');
    CREATE TABLE chat.typing (id BIGINT PRIMARY KEY, who TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60);
    CREATE INDEX messages_by_conversation ON chat.messages (conversation_id, created_at);
    INSERT INTO chat.messages SELECT 393541207715840000 + n::bigint * 1048576, 100 + n / 2 % 400,
        CASE WHEN n % 2 = 0 THEN 'user' ELSE 'assistant' END, CASE WHEN n % 2 = 0 THEN ${questions} ELSE ${answers} END,
        TIMESTAMP '2026-12-21 08:00:00' + n * INTERVAL '17.318 seconds',
        CASE WHEN n % 2 = 0 THEN '{"lang":"en"}' ELSE '{"model":"m3","tokens":' || (9 + n % 23) || '}' END
      FROM generate_series(1, 3000) AS g(n);
    CREATE TABLE shop.orders (id BIGINT PRIMARY KEY, customer TEXT NOT NULL, total DECIMAL(12, 2) NOT NULL,
      placed DATE NOT NULL, paid BOOLEAN NOT NULL, address JSON, note TEXT);
    INSERT INTO shop.orders SELECT n, ${first} || ' ' || ${last}, (n * 3701 % 90000) / 100.0,
      DATE '2026-03-01' + (n / 7), n % 9 > 0,
      '{"city":"' || ${city} || '","zip":"' || (10000 + n * 37) || '"}',
      CASE WHEN n % 5 = 0 THEN ${cycle(
        'n / 5',
        'Leave at reception',
        'A present: no receipt, please',
        'Ring twice',
      )} END
      FROM generate_series(1, 2000) AS g(n)`);
  assert.equal(error, undefined);
  for (const [role, content] of talk) {
    await root.ok('INSERT INTO chat.messages (conversation_id, role, content, meta) VALUES (42, $1, $2, $3)', [
      role,
      content,
      JSON.stringify(role === 'user' ? { lang: 'en' } : { model: 'm3', tokens: content.length >> 2 }),
    ]);
  }
}
