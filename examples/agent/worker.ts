// Replies to chat messages. Each user message is published to the topic agent.questions. The reply is written in the
// transaction that acknowledges the topic message, so each message gets exactly one reply, even after a failure.
import { Auth, createConsumerClient, runConsumer } from '@kalamdb/consumer';

const { KALAMDB_URL: url = 'http://127.0.0.1:8080', KALAMDB_USER: user = 'agent' } = process.env;
const client = createConsumerClient({ url, auth: Auth.basic(user, process.env.KALAMDB_PASSWORD ?? 'Change-Me-7!') });
const stop = new AbortController();
process.once('SIGINT', () => stop.abort());

interface Message {
  id: string;
  conversation_id: string;
  role_id: 'user' | 'assistant';
  content: string;
}

// Call your language model here. This placeholder works offline.
async function think(conversation: Pick<Message, 'role_id' | 'content'>[]): Promise<string> {
  const question = conversation.at(-1)!.content;
  return `You wrote "${question}", ${question.split(/\s+/).length} word(s). I am a stand-in: a model would answer.`;
}

console.log(`connecting to ${url}; press Ctrl+C to stop`);
await runConsumer<Message>({
  client,
  name: 'agent',
  topic: 'agent.questions',
  groupId: 'agent',
  start: 'earliest',
  concurrency: 10, // ten conversations in parallel; the messages of each stay in order
  orderBy: ({ user, payload }) => `${payload.conversation_id} of ${user}`,
  stopSignal: stop.signal,
  async onChange(context, { user, data: { id, conversation_id } }) {
    const conversation = await context.asUser(user).sql<Message>`SELECT role_id, content FROM agent.messages
      WHERE conversation_id = ${conversation_id} AND id <= ${id} ORDER BY id`;
    const answer = await think(conversation);
    await context.once(
      (tx) => tx.asUser(user).sql`INSERT INTO agent.messages (conversation_id, role_id, content)
      VALUES (${conversation_id}, 'assistant', ${answer})`,
    );
  },
});
