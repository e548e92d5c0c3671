// A program that uses the API of the client versions after 0.4, up to 0.8.
import {
  Auth,
  ChangeType,
  MessageType,
  VersionId,
  createClient,
  type LiveCheckpoint,
  type LiveEventsOptions,
  type LiveOptions,
  type RowData,
} from '@kalamdb/client';
import type { ProgramContext } from './lib.js';

export async function run({ url, token, show, until }: ProgramContext): Promise<void> {
  const client = createClient({ url, authProvider: async () => Auth.jwt(token), namespace: 'chat' });
  const checkpoints: LiveCheckpoint[] = [];
  const options: LiveOptions<RowData> = {
    lastRows: 200,
    batchSize: 50,
    getKey: 'id',
    onCheckpoint: (checkpoint) => void checkpoints.push(checkpoint),
  };
  const render = (rows: RowData[]) => show(rows.map((row) => `${row.body}`).join());
  const stop = await client.live('SELECT id, body FROM chat.inbox', render, options);
  const events: LiveEventsOptions = { lastRows: 0 };
  const stopEvents = await client.liveEvents(
    'SELECT * FROM chat.inbox',
    (event) => {
      if (event.type === MessageType.Change && event.change_type === ChangeType.Insert) {
        show(`new: ${event.rows?.[0]?.body}`);
      }
    },
    events,
  );
  await client.query('INSERT INTO inbox (id, body) VALUES ($1, $2)', [1, 'Need help']);
  await until((shown) => shown === 'Need help');
  await until((shown) => shown === 'new: Need help');
  await stop();
  await stopEvents();

  const { lastSeqId, lastVersionId, subscriptionId } = checkpoints.at(-1)!;
  show([lastSeqId.equals(lastVersionId), lastVersionId instanceof VersionId, typeof subscriptionId]);
  await until((shown) => String(shown) === 'true,true,string');
  await client.query("INSERT INTO inbox (id, body) VALUES (2, 'b'), (10, 'c')");
  const stopTable = await client.liveTable('chat.inbox', (rows) => show(rows.map((row) => row.id!.asInt())), {
    from: lastVersionId,
    getKey: (row) => row.id!.asString(),
  });
  await until((shown) => String(shown) === '2,10');
  await stopTable();
  await client.disconnect();
}
