// The assistant, which replies to messages that mention it. Its service account bypasses the policies, so each query
// must name the room of the question.
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { explainModelError } from '@kalamdb/ai/worker';
import { Auth, type Change, createConsumerClient, type RunContext, runConsumer } from '@kalamdb/consumer';
import { streamText } from 'ai';
import type { TeamMessages } from '../web/src/kalam';
import { configuredModel } from './provider';
import { sendPushes } from './push';

const INSTRUCTIONS = 'You are the assistant in a team chat. Reply to the last message concisely, in plain text.';
const MAX_WAITING = 3; // questions of one user
const BUSY = 'The assistant is busy with your earlier questions. Ask again after its replies.';

const { KALAMDB_URL: url, KALAMDB_USER, KALAMDB_PASSWORD } = process.env;
const { BACKEND_HOST = '127.0.0.1', BACKEND_PORT = 8000 } = process.env;
if (!url || !KALAMDB_USER || !KALAMDB_PASSWORD) {
  throw new Error('set KALAMDB_URL, KALAMDB_USER and KALAMDB_PASSWORD');
}
const db = createConsumerClient({ url, auth: Auth.basic(KALAMDB_USER, KALAMDB_PASSWORD) });

/** Returns the model's reply or error message. Meanwhile, sends the draft to the room up to four times per second. */
async function generate({ id, room }: TeamMessages): Promise<string> {
  if (!configuredModel) {
    return 'No language model is configured yet. Copy .env.example to .env, fill it in, and restart the backend.';
  }
  const history = await db.sql<{ role: 'user' | 'assistant'; content: string }>`
    SELECT CASE WHEN m.sender = CURRENT_USER() THEN 'assistant' ELSE 'user' END AS role,
      concat(p.name || ': ', m.body) AS content
    FROM team.messages m LEFT JOIN team.people p ON p.id = m.sender AND p.id <> CURRENT_USER()
    WHERE m.room = ${room} AND m.id <= ${id} ORDER BY m.id DESC LIMIT 20`;
  const timeout = AbortSignal.timeout(120_000);
  const { stream } = streamText({
    model: configuredModel,
    instructions: INSTRUCTIONS,
    messages: history.reverse(),
    maxRetries: 0,
    abortSignal: timeout,
    onError() {}, // The stream has the error too.
  });

  let draft = '';
  let isDone = false;
  // A row of team.typing expires, so the draft is also sent while the model pauses.
  async function sendDrafts() {
    while (!isDone) {
      await db.sql`INSERT INTO team.typing (room, draft) VALUES (${room}, ${draft})`.catch(console.warn);
      await sleep(250);
    }
  }
  let sending: Promise<void> | undefined;
  try {
    for await (const event of stream) {
      if (event.type === 'text-delta') {
        draft += event.text;
        sending ??= sendDrafts();
      } else if (event.type === 'error') {
        throw event.error;
      } else if (event.type === 'finish' && ['length', 'content-filter', 'error'].includes(event.finishReason)) {
        return 'The model stopped before the end of its reply.';
      }
    }
  } catch (error) {
    return explainModelError(error);
  } finally {
    isDone = true;
    await sending; // The page would show a draft that is newer than the reply.
  }
  return timeout.aborted ? 'The model did not finish its reply in time.' : draft;
}

/** The questions that were accepted in the last minutes, by id. `endedAt` is Infinity until the reply is complete. */
const accepted = new Map<string, { sender: string; endedAt: number }>();

/** Works like `generate`, unless the sender had too many waiting questions, which would delay the other users. */
async function generateWithinLimit(question: TeamMessages, askedAt: number): Promise<string> {
  const { id, sender } = question;
  accepted.delete(id); // an earlier attempt
  const waiting = [...accepted.values()].filter((other) => other.sender === sender && other.endedAt > askedAt);
  if (waiting.length >= MAX_WAITING) {
    return BUSY;
  }

  const entry = { sender, endedAt: Infinity };
  accepted.set(id, entry);
  try {
    return await generate(question);
  } finally {
    entry.endedAt = Date.now();
    setTimeout(() => accepted.delete(id), 600_000).unref();
  }
}

/** Stores the reply in the transaction that acknowledges the question, so each question gets exactly one. */
async function reply(job: RunContext, { data: question, message }: Change<TeamMessages>): Promise<void> {
  // The topic also delivers texts such as help@assistant.io, which are not mentions.
  const [{ asks }] =
    await db.sql`SELECT 'assistant' = ANY (team.find_mentions(${question.room}, ${question.body})) AS asks`;
  if (!asks) {
    return;
  }
  const body =
    message.delivery_count > 3
      ? 'The assistant could not reply.'
      : await generateWithinLimit(question, message.timestamp_ms);
  // The table rejects control characters.
  await job.once(
    (tx) => tx.sql`INSERT INTO team.messages (room, reply_to, body)
      SELECT room, id, left(${body.replace(/[^\P{Cc}\t\n]/gu, '')}, 8000) FROM team.messages WHERE id = ${question.id}`,
  );
}

// deploy/activate.sh waits for this port. Requests to /api/ arrive here too, if you need routes of your own.
createServer((_, response) => response.writeHead(404).end()).listen(Number(BACKEND_PORT), BACKEND_HOST);

const shutdown = new AbortController();
process.once('SIGTERM', () => shutdown.abort());
const replies = runConsumer({
  client: db,
  name: 'backend',
  topic: 'team.questions',
  groupId: 'replies',
  start: 'earliest',
  concurrency: 20,
  orderBy: ({ payload }) => payload.room, // A room has one draft at a time.
  stopSignal: shutdown.signal,
  onChange: reply,
});
Promise.all([replies, sendPushes(db, shutdown.signal)]).then(() => process.exit());
