// A program that subscribes with callbacks, and imports the client under its second name.
import { Auth, createClient, type LiveCheckpoint, type RowData, SeqId } from 'kalam-link';
import type { ProgramContext } from './lib/program_context.js';

export async function run(context: ProgramContext): Promise<void> {
  await chat(context);
  await resume(context);
}

async function chat({ url, token, show, until }: ProgramContext): Promise<void> {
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

  const c3 = createClient({ url, auth: Auth.jwt(token) });
  const end = await c3.subscribe(
    'chat.typing_events',
    (event) => event.change_type === 'delete' && show(`${event.old_values?.[0]?.who} is gone`),
    { last_rows: 10 },
  );
  await c3.delete('chat.typing_events', 1);
  await until((shown) => shown === 'ann is gone');
  const [subscription] = c3.getSubscriptions();
  show(subscription!.tableName === 'SELECT * FROM chat.typing_events' && subscription!.lastSeqId instanceof SeqId);
  await until((shown) => shown === true);
  await end();
  await c3.executeAsUser('INSERT INTO chat.letters (id, body) VALUES ($1, $2);', 'admin', ['n1', "admin's"]);
  const letter = await c3.executeAsUser('SELECT body FROM chat.letters', 'admin');
  show(letter.results[0]!.named_rows);
  await until((shown) => JSON.stringify(shown) === `[{"body":"admin's"}]`);
  await c3.disconnect();
  await stop();
  await client.disconnect();
}

async function resume({ url, token, show, until }: ProgramContext): Promise<void> {
  const client = createClient({ url, auth: Auth.jwt(token), namespace: 'chat' });
  const checkpoints: LiveCheckpoint[] = [];
  await client.live<string | null>('SELECT id, body FROM chat.notes', (bodies) => show(bodies.join()), {
    mapRow: (row) => row.body!.asString(),
    getKey: 'id',
    limit: 2,
    lastRows: 200,
    batchSize: 50,
    onCheckpoint: (checkpoint) => void checkpoints.push(checkpoint),
  });
  await client.liveEvents(
    'SELECT * FROM chat.notes',
    ({ change_type, rows, old_values }) => show(`${change_type} ${rows?.[0]?.body} ${old_values?.[0]?.body}`),
    { lastRows: 0 },
  );
  for (const [i, body] of ['one', 'two', 'three'].entries()) {
    await client.insert('notes', { id: `${i + 1}`, body });
  }
  await until((shown) => shown === 'two,three');
  await client.update('notes', '2', { body: "it's two" });
  await until((shown) => shown === "it's two,three");
  await until((shown) => shown === "update it's two two");
  await client.unsubscribeAll();
  show(`${client.getSubscriptionCount()} subscriptions`);
  await until((shown) => shown === '0 subscriptions');

  const from = checkpoints.at(-1)!.lastSeqId;
  await client.query("INSERT INTO notes VALUES ('4', 'new'), ('5', 'new')");
  await client.live('SELECT id, body FROM chat.notes', (rows) => show(`rows: ${rows.map((row) => row.id)}`), {
    from,
    getKey: (row) => row.body!.asString(),
  });
  await until((shown) => shown === 'rows: 5');
  await client.delete('notes', '1');
  await client.subscribeWithSql(
    'SELECT id FROM chat.notes',
    (event) => show(`deleted: ${event.old_values?.map((row) => row.id)}`),
    { from: SeqId.from(from.toString()) },
  );
  await until((shown) => shown === 'deleted: 1');
  await client.disconnect();
}
