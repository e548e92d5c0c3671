// A worker process that consumer.test.ts kills. It sends the offset of its first message to the parent, and then hangs.
import { Auth, createConsumerClient, runConsumer } from '@kalamdb/consumer';

const [, , url, token, topic, groupId] = process.argv;
await runConsumer({
  client: createConsumerClient({ url: url!, auth: Auth.jwt(token!) }),
  name: 'hanging',
  topic: topic!,
  groupId: groupId!,
  start: 'earliest',
  onChange: async (_, change) => {
    process.send!(change.offset);
    await new Promise(() => undefined);
  },
});
