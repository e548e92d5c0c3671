// A program that uses the API of client version 0.4.
import {
  Auth,
  type KalamDBClient,
  SeqId,
  createClient,
  type AuthProvider,
  type LiveRowsOptions,
  type RowData,
} from '@kalamdb/client';
import type { ProgramContext } from './lib.js';

interface Note {
  id: string;
  body: string;
}

export async function run({ url, token, show, until }: ProgramContext): Promise<void> {
  const authProvider: AuthProvider = async () => Auth.jwt(token);
  const client: KalamDBClient = createClient({ url, authProvider, wsLazyConnect: true });

  const toNote = (row: RowData): Note => ({ id: row.id!.asString()!, body: row.body!.asString()! });
  const options: LiveRowsOptions<Note> = {
    mapRow: toNote,
    keyColumns: ['id'],
    limit: 2,
    subscriptionOptions: { last_rows: 200 },
    onError: (event) => show(event.code),
  };
  const render = (notes: Note[]) => show(notes.map((note) => note.body).join());
  const stop = await client.liveTable<Note>('chat.notes', render, options);
  const stopChanges = await client.subscribe(
    'chat.notes',
    ({ change_type, rows, old_values }) => {
      show(`${change_type} ${rows?.map((row) => row.body)} ${old_values?.map((row) => row.body!.asString())}`);
    },
    { last_rows: 0 },
  );

  for (const [id, body] of [
    ['1', 'one'],
    ['2', 'two'],
    ['3', 'three'],
  ]) {
    await client.insert('chat.notes', { id, body });
  }
  await until((shown) => shown === 'two,three');
  await client.update('chat.notes', '2', { body: "it's two" });
  await until((shown) => shown === "it's two,three");
  await until((shown) => shown === "update it's two two");

  const one = await client.queryOne('SELECT * FROM chat.notes WHERE id = $1', ['2']);
  const all = await client.queryAll('SELECT id, body FROM chat.notes ORDER BY id');
  const rows = await client.queryRows<{ id: string; body: string }>('SELECT * FROM chat.notes', 'chat.notes');
  show([one?.body?.asString(), all.length, rows.length, rows[0]?.file('body')]);
  await until((shown) => JSON.stringify(shown) === `["it's two",3,3,null]`);

  // Resume a subscription from a saved sequence ID.
  const last = client.getSubscriptions()[0]!.lastSeqId!;
  await stop();
  await stopChanges();
  await client.delete('chat.notes', '1');
  const again = await client.subscribeWithSql(
    'SELECT id FROM chat.notes',
    (event) => {
      show(event.type === 'error' ? event.message : `since: ${event.old_values?.map((row) => row.id)}`);
    },
    { from: SeqId.from(last.toString()) },
  );
  await until((shown) => shown === 'since: 1');
  await again();
  await client.unsubscribeAll();
  await client.shutdown();
}
