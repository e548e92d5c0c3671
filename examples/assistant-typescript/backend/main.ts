// The backend: workers that reply to questions and index notes, and a route that searches memories.
import { createServer, type IncomingMessage } from 'node:http';
import { Auth, createClient, KalamError } from '@kalamdb/client';
import { type Change, createConsumerClient, type RunContext, runConsumer } from '@kalamdb/consumer';
import type { AppMemories, AppNotes, AppQuestions, AppSearchNotesRow } from '../web/src/kalam';
import { complete, EMBEDDING_MODEL, embed, ModelError, type Prompt } from './llm';
import { restartStream } from './stream';

const INSTRUCTIONS = 'You are a helpful assistant. Reply concisely, in Markdown. Name the notes that you use.';
const UNANSWERED = `SELECT q.id FROM app.questions q LEFT JOIN app.replies r ON r.question = q.id
  WHERE q.id = $1 AND r.question IS NULL`;
// About 800 characters that end with a paragraph if possible, or else with a word.
const PASSAGE = /\S.{0,799}(?:\n\r?\n|$)|\S.{0,799}(?=\s)|\S{1,800}/gsu;

const { KALAMDB_URL: url, KALAMDB_USER, KALAMDB_PASSWORD, BACKEND_PORT = 8000 } = process.env;
if (!url || !KALAMDB_USER || !KALAMDB_PASSWORD) {
  throw new Error('set KALAMDB_URL, KALAMDB_USER and KALAMDB_PASSWORD');
}
const db = createConsumerClient({ url, auth: Auth.basic(KALAMDB_USER, KALAMDB_PASSWORD) });

/** Runs a statement as one user. */
type Sql = <T extends object>(text: TemplateStringsArray, ...values: unknown[]) => Promise<T[]>;

async function reply(job: RunContext, { data: question, user, message }: Change<AppQuestions>): Promise<void> {
  const { sql } = job.asUser(user);
  /** Commits the reply together with the acknowledgment. Stores nothing if the question was deleted. */
  const store = (body: string, error: string | null) =>
    job.once(
      (tx) => tx.asUser(user).sql`INSERT INTO app.replies (question, body, error)
        SELECT id, ${body}, ${error} FROM app.questions WHERE id = ${question.id}
        ON CONFLICT (question) DO UPDATE SET body = excluded.body WHERE replies.stopped`,
    );

  const unanswered = await sql(UNANSWERED, [question.id]).catch(ignoreDeletedAccount);
  if (!unanswered?.results[0].rows?.length) {
    return;
  }
  // This limits the cost of a question that fails repeatedly.
  if (message.delivery_count > 3) {
    return await store('', 'The assistant could not reply.');
  }

  const prompt = await buildPrompt(sql, question);
  const stream = await restartStream(db, user, `replies/${question.id}`);
  const stopped = new AbortController();
  const unwatch = watchForStop(user, question.id, () => stopped.abort());
  let text = '';
  let error: string | null = null;
  try {
    for await (const piece of complete(prompt, stopped.signal)) {
      text += piece;
      await stream.write(piece);
    }
  } catch (failure) {
    if (!(failure instanceof ModelError)) {
      throw failure;
    }
    error = failure.message;
  } finally {
    unwatch();
  }
  await store(text, error);
  await stream.delete();
}

/** Rethrows the error, unless the account was deleted after it wrote the message. */
function ignoreDeletedAccount(error: unknown): undefined {
  if (!(error instanceof KalamError && error.sqlstate === '42704')) {
    throw error;
  }
}

/** Calls `stop` when the user stops the reply or deletes the conversation. Returns a function that ends the watch. */
function watchForStop(user: string, question: string, stop: () => void): () => void {
  const watch = db.watch(`EXECUTE AS USER '${user.replaceAll("'", "''")}' (${UNANSWERED})`, [question]);
  return watch.subscribe(({ status, rows }) => {
    if (status === 'live' && rows.length === 0) {
      stop();
    }
  });
}

/** Splits a note into passages, and stores them with their embeddings. */
async function index(job: RunContext, { data: { id }, user }: Change<Pick<AppNotes, 'id'>>): Promise<void> {
  const { sql } = job.asUser(user);
  const notes = await sql<AppNotes>`SELECT * FROM app.notes WHERE id = ${id}`.catch(ignoreDeletedAccount);
  if (!notes?.length) {
    return;
  }

  const passages = Array.from(notes[0].body.matchAll(PASSAGE), ([passage]) => passage.trim());
  const vectors = await embed(passages);
  await job.once((tx) => {
    for (const [i, passage] of passages.entries()) {
      tx.asUser(user).sql`INSERT INTO app.passages (note, body, model, embedding)
        VALUES (${id}, ${passage}, ${vectors && EMBEDDING_MODEL}, ${vectors && vectors[i]}::vector)`;
    }
  });
}

/** Removes punctuation, because quotes and minus signs would be search operators. */
const words = (text: string) => text.match(/[\p{L}\p{N}]+/gu)?.join(' ') ?? '';

/** Returns the memories that share the most words with the text. */
const recall = (sql: Sql, text: string) => sql<AppMemories>`SELECT * FROM app.memories
  WHERE body @@ question_to_tsquery('english', ${words(text)}) ORDER BY RANK() DESC LIMIT 20`;

/** Returns the passages that match the text. The embedding model is called only if the user has embeddings. */
async function searchNotes(sql: Sql, text: string): Promise<string[]> {
  const embedded = await sql`SELECT id FROM app.passages WHERE model = ${EMBEDDING_MODEL} LIMIT 1`;
  const vectors = embedded.length > 0 ? await embed([[...text].slice(0, 800).join('')]) : null;
  const rows = await sql<AppSearchNotesRow>`SELECT * FROM
    app.search_notes(${words(text)}, ${vectors && EMBEDDING_MODEL}, ${vectors && vectors[0]}::vector)`;
  return rows.map(({ name, body }) => `From the note "${name}": ${body}`);
}

/** Combines the matching and the newest memories, the matching passages, the last 20 exchanges, and the question. */
async function buildPrompt(sql: Sql, question: AppQuestions): Promise<Prompt> {
  const newest = await sql<AppMemories>`SELECT * FROM app.memories ORDER BY id DESC LIMIT 5`;
  const memories = [...newest, ...(await recall(sql, question.body))];
  const facts = [...new Set(memories.map(({ body }) => `The user has noted: ${body}`))].sort();
  const passages = await searchNotes(sql, question.body);
  const history = await sql<{ question: string; reply: string }>`SELECT q.body AS question, r.body AS reply
    FROM app.questions q JOIN app.replies r ON r.question = q.id
    WHERE q.conversation = ${question.conversation} AND q.id < ${question.id} AND r.error IS NULL AND r.body <> ''
    ORDER BY q.id DESC LIMIT 20`;

  const prompt: Prompt = [{ role: 'system', content: [INSTRUCTIONS, ...facts, ...passages].join('\n') }];
  for (const row of history.reverse()) {
    prompt.push({ role: 'user', content: row.question }, { role: 'assistant', content: row.reply });
  }
  return [...prompt, { role: 'user', content: question.body }];
}

/** Serves GET /api/memories?q=WORDS with the caller's own token. Returns the status and the body. */
async function route(request: IncomingMessage): Promise<[number, unknown]> {
  const { pathname, searchParams } = new URL(request.url!, 'http://backend');
  const token = /^Bearer (.+)/i.exec(request.headers.authorization ?? '')?.[1];
  if (pathname !== '/api/memories') {
    return [404, { detail: 'Not found' }];
  }
  if (!token) {
    return [401, { detail: 'Not authenticated' }];
  }
  const caller = createClient({ url: url!, auth: Auth.jwt(token) });
  const memories = await recall(caller.sql, searchParams.get('q') ?? '');
  return [200, memories.map(({ id, body }) => ({ id, body }))];
}

const http = createServer(async (request, response) => {
  const [status, body] = await route(request).catch((error): [number, unknown] => {
    if (error instanceof KalamError && error.status === 401) {
      return [401, { detail: 'Not authenticated' }];
    }
    console.error('a request failed:', error);
    return [500, { detail: 'The request failed' }];
  });
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
});
http.listen(Number(BACKEND_PORT), '127.0.0.1');

// After SIGTERM, replies in progress get 30 seconds to finish. If a worker cannot start, the process fails.
const shutdown = new AbortController();
process.once('SIGTERM', () => {
  shutdown.abort();
  setTimeout(() => process.exit(), 30_000);
});
const common = { client: db, name: 'backend', start: 'earliest', stopSignal: shutdown.signal } as const;
Promise.all([
  runConsumer({
    ...common,
    topic: 'app.unanswered',
    groupId: 'replies',
    concurrency: 20,
    retry: { maxAttempts: 1 },
    onChange: reply,
  }),
  runConsumer({ ...common, topic: 'app.unindexed', groupId: 'passages', concurrency: 4, onChange: index }),
]).then(() => process.exit());
