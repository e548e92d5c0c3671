// Stores threads, messages and workflow snapshots with Mastra's PostgresStore.
import { PostgresStore } from '@mastra/pg';
import { pool, show } from './common.mjs';

await new PostgresStore({ id: 'first', pool }).init();
const store = new PostgresStore({ id: 'second', pool });
await store.init();
// Mastra ignores errors from CREATE INDEX.
show('indexes', (await pool.query("SELECT 1 FROM pg_indexes WHERE schemaname = 'public'")).rowCount);

const memory = await store.getStore('memory');
const resourceId = 'ann';
const day = (n) => new Date(Date.UTC(2030, 0, n));
const ids = (items) => items.map(({ id }) => id);
for (const id of ['cats', 'dogs']) {
  const thread = { id, resourceId, title: id, metadata: { topic: id }, createdAt: day(1), updatedAt: day(1) };
  await memory.saveThread({ thread });
  const message = {
    threadId: id,
    resourceId,
    role: 'user',
    content: { format: 2, parts: [{ type: 'text', text: id }] },
  };
  await memory.saveMessages({ messages: [1, 2, 3].map((n) => ({ ...message, id: id + n, createdAt: day(n) })) });
}
show('threads', ids((await memory.listThreads({ filter: { metadata: { topic: 'dogs' } } })).threads));
await memory.deleteMessages(['cats1']);
const include = [{ id: 'dogs2', threadId: 'dogs', withPreviousMessages: 1 }];
show('messages', ids((await memory.listMessages({ threadId: 'cats', include })).messages).sort());
await memory.updateResource({ resourceId, workingMemory: 'likes cats' });
show('working memory', (await memory.getResourceById({ resourceId })).workingMemory);
await memory.deleteThread({ threadId: 'dogs' });
show('after delete', ids((await memory.listThreads({ filter: { resourceId } })).threads));

const workflows = await store.getStore('workflows');
const run = { workflowName: 'feed', runId: '1' };
for (const status of ['running', 'success']) {
  await workflows.persistWorkflowSnapshot({ ...run, snapshot: { status } });
  show('snapshot', await workflows.loadWorkflowSnapshot(run));
  show('successful runs', (await workflows.listWorkflowRuns({ status: 'success' })).total);
}
