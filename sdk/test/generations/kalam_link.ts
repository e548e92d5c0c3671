// A program that uses the API of the kalam-link package.
import KalamDBClient, {
  Auth,
  ChangeType,
  MessageType,
  SeqId,
  UserId,
  createClient,
  type RowData,
  type ServerMessage,
  type SubscriptionOptions,
  type Unsubscribe,
} from 'kalam-link';
import type { ProgramContext } from './lib.js';

export async function run({ url, token, show, until }: ProgramContext): Promise<void> {
  const renderRows = (rows: RowData[]) => show(rows.map((row) => row.content!.asString()).join());
  const client = createClient({ url, authProvider: async () => Auth.jwt(token) });
  const stop = await client.live(
    `SELECT id, room, role, content, created_at FROM chat.messages`,
    (rows) => renderRows(rows),
    { subscriptionOptions: { last_rows: 200, from: SeqId.from('7262216745594062848') } },
  );
  await client.query('INSERT INTO chat.messages (room, role, content) VALUES ($1, $2, $3)', ['main', 'user', 'hello']);
  await until((shown) => shown === 'hello');

  const c2 = createClient({ url, auth: Auth.basic('admin', 'Admin-Pass-1') });
  await c2.connect();
  const unsubMessages = await c2.subscribeWithSql(
    'SELECT * FROM chat.messages WHERE conversation_id = 1 ORDER BY created_at DESC',
    (event) => {
      if (event.type === 'change') {
        show(event.rows);
      }
    },
    { batch_size: 50 },
  );
  const unsubTyping = await c2.subscribe('chat.typing_events', (event) => show([event.change_type, event.rows]));
  show(c2.getSubscriptionCount());
  await until((shown) => shown === 2);
  await c2.insert('chat.typing_events', { id: 1, who: 'ann' });
  await until((shown) => JSON.stringify(shown).startsWith('["insert",[{"id":1,"who":"ann"'));
  await unsubMessages();
  await unsubTyping();
  await c2.disconnect();

  // Use the client class, the exported constants and the list of subscriptions.
  const c3: KalamDBClient = new KalamDBClient({ url, auth: Auth.jwt(token) });
  const options: SubscriptionOptions = { last_rows: 10 };
  const onEvent = (event: ServerMessage): void => {
    if (event.type === MessageType.Change && event.change_type === ChangeType.Delete) {
      show(`${event.old_values?.[0]?.who} is gone`);
    }
  };
  const end: Unsubscribe = await c3.subscribe('chat.typing_events', onEvent, options);
  await c3.delete('chat.typing_events', 1);
  await until((shown) => shown === 'ann is gone');
  const [subscription] = c3.getSubscriptions();
  show(subscription!.tableName === 'SELECT * FROM chat.typing_events' && subscription!.lastSeqId instanceof SeqId);
  await until((shown) => shown === true);
  await end();
  await c3.executeAsUser('INSERT INTO chat.letters (id, body) VALUES ($1, $2);', UserId('admin'), ['n1', "admin's"]);
  const letter = await c3.executeAsUser('SELECT body FROM chat.letters', 'admin');
  show(letter.results[0]!.named_rows);
  await until((shown) => JSON.stringify(shown) === `[{"body":"admin's"}]`);
  await c3.disconnect();
  await stop();
  await client.disconnect();
}
