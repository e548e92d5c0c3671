// A page that shows the table `notes` and the state of its queue. It also runs on version 0.1.0 of the SDK.
import { createClient } from '@kalamdb/client';
import { createQueue } from '@kalamdb/client/offline';
import { tabs } from '@kalamdb/client/tabs';

const queue = createQueue();
const client = createClient({ url: location.origin, queue, share: tabs });
const notes = client.watch<{ body: string }>('notes', { orderBy: 'id' });

function render(): void {
  const rows = notes.getSnapshot().rows.map(({ body, $pending }) => ($pending ? `${body} (pending)` : body));
  const status = `${client.currentUser()?.id}: ${queue.pending} waiting, ${queue.refused.length} refused`;
  document.body.textContent = [status, ...rows].join('\n');
}
client.onUser((user) => user && notes.subscribe(render));
queue.subscribe(render);
Object.assign(window, { client, notes });
