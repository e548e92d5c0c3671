// Replies to messages that start with "@assistant". The reply appears as a draft in the typing indicator, at most four
// times per second, and is then stored as one message.
import { setTimeout } from 'node:timers/promises';
import { Auth, createConsumerClient, runConsumer } from '@kalamdb/consumer';

// Call your language model here. This placeholder works offline.
async function* think(question: string) {
  for (const word of `You asked "${question}". I am a stand-in: a model would know.`.split(/(?= )/)) {
    yield await setTimeout(80, word);
  }
}

const client = createConsumerClient({ url: process.env.KALAMDB_URL!, auth: Auth.basic('assistant', 'Change-Me-7!') });
await runConsumer<{ room: string; body: string }>({
  client, name: 'assistant', topic: 'team.questions', groupId: 'assistant', start: 'earliest', concurrency: 10,
  async onChange(ctx, { data: { room, body } }) {
    let draft = '', sentAt = 0;
    for await (const word of think(body.replace('@assistant ', ''))) {
      draft += word;
      if (Date.now() - sentAt < 250) continue;
      sentAt = Date.now();
      await client.sql`INSERT INTO team.typing (room, draft) VALUES (${room}, ${draft})`;
    }
    await ctx.once((tx) => tx.sql`INSERT INTO team.messages (room, body) VALUES (${room}, ${draft})`);
  },
});
