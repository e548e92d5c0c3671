// The step that calls the model: it loads the input, reserves its cost, previews the response, and stores it.
import { setTimeout as sleep } from 'node:timers/promises';
import { core } from '@kalamdb/client';
import { writeStream } from '@kalamdb/client/streams';
import type { FilePart, ModelMessage } from 'ai';
import { isCall, type Part, streamOf } from '../parts.js';
import { declareTools, generate, type Request, type Response } from './generate.js';
import { newestWithin, type StoredExchange, toModelMessages } from './input.js';
import { advance, abandon, isCurrent, type Outcome, type Step, select, toJson } from './step.js';

const IMAGE_TOKENS = 3000;
const IMAGE_TIMEOUT_MS = 60_000;
const STREAM_TTL_SECONDS = 3600;
const STOPPED_POLLS = 20;
const STOPPED_POLL_MS = 100;

type Input = Pick<Request, 'earlier' | 'messages'> & {
  /** Returns an upper bound for the tokens of `messages(count)`. */
  maxTokens(count: number): Promise<number>;
};

/** Calls the model, and advances the reply in the transaction that settles the cost and acknowledges the step. */
export async function runModel(step: Step): Promise<unknown> {
  const { namespace } = step.assistant;
  const input = await loadInput(step);
  if (!input) {
    return;
  }

  const reservation = await reserve(step, input);
  if (!reservation) {
    return await abandon(step, 'You have used up your daily budget.');
  }

  const { earlier, reserved, day } = reservation;
  const stream = await openStream(step);
  const response = await whileCurrent(step, (signal) =>
    generate(step.assistant, { earlier, messages: input.messages, preview: stream.send, signal }),
  );

  // An interrupted call reports no usage, so it keeps its reservation.
  const { error, tokens = reserved } = response;
  const commit = (outcome: Outcome) =>
    step.job.once((tx) => {
      const { sql } = tx.asUser(step.user);
      advance<void>(sql, step, outcome);
      sql(`UPDATE ${namespace}.usage SET tokens = tokens + $1 WHERE day = $2`, [tokens - reserved, day]);
    });
  const withResponse = (parts: Part[]): Part[] => [...step.parts, { type: 'step-start' }, ...parts];
  if (!(await isCurrent(commit({ parts: withResponse(response.parts), status: statusAfter(response), error })))) {
    const texts = response.parts.filter((part) => !isCall(part));
    await isCurrent(commit({ parts: withResponse(texts), status: 'stopped' }));
  }
  await stream.delete();
}

/** Reserves the cost of a call. Omits earlier exchanges if they exceed the budget, and returns undefined if none fit. */
async function reserve({ assistant: { namespace, dailyTokens, maxOutputTokens }, sql }: Step, input: Input) {
  const charge = `SELECT ${namespace}.charge($1, $2)::text AS day`;
  for (let { earlier } = input; ; earlier = Math.floor(earlier / 2)) {
    const reserved = (await input.maxTokens(earlier)) + maxOutputTokens;
    const [{ day }] = await select<{ day: string | null }>(sql, charge, [reserved, dailyTokens]);
    if (day) {
      return { earlier, reserved, day };
    }
    if (earlier === 0) {
      return undefined;
    }
  }
}

function statusAfter({ error, parts }: Response): Outcome['status'] {
  if (error) {
    return 'failed';
  }
  return parts.some(isCall) ? 'running' : 'done';
}

/** Returns the model's input, or undefined if the prompt was deleted or regenerated meanwhile. */
async function loadInput(step: Step): Promise<Input | undefined> {
  const { assistant, sql, user, conversation } = step;
  const [branch, image] = await Promise.all([loadSettledBranch(step), loadImage(step)]);
  const current = branch.at(-1);
  if (current?.id !== step.id) {
    return undefined;
  }

  const changes = await sql<{ reason: string }>`SELECT reason FROM system.changes
    WHERE actor = ${assistant.account} AND undone_by IS NOT NULL`;
  const undone = new Set(changes.map(({ reason }) => reason));
  const prompt = (await assistant.withContext?.(current.text, { sql, user, conversation })) ?? [current.text];
  const exchanges = newestWithin(branch, assistant.maxHistoryBytes);
  const earlier = exchanges.length - 1;
  const textMessages = (count: number) => toModelMessages(exchanges.slice(-count - 1), { prompt, undone });

  // A token has at least one byte, so rare characters cannot cost more than the reservation.
  async function maxTokens(count: number) {
    const request = [assistant.instructions, await textMessages(count), declareTools(assistant.tools)];
    return Buffer.byteLength(toJson(request)) + (image ? IMAGE_TOKENS : 0);
  }
  return { earlier, maxTokens, messages: async (count) => withImage(await textMessages(count), image) };
}

/**
 * Works like `loadBranch`, but first lets the previous reply store its text, if it was stopped a moment ago. Its worker
 * deletes the stream afterward. A crash leaves that stream behind, so the wait is short.
 */
async function loadSettledBranch(step: Step): Promise<StoredExchange[]> {
  const branch = await loadBranch(step);
  const previous = branch.at(-2);
  if (step.number > 0 || previous?.status !== 'stopped') {
    return branch;
  }
  for (let poll = 0; poll < STOPPED_POLLS; poll++) {
    const streams =
      await step.sql`SELECT path FROM system.streams WHERE path = ${streamOf(previous.id, previous.step)}`;
    if (streams.length === 0) {
      break;
    }
    await sleep(STOPPED_POLL_MS);
  }
  return await loadBranch(step);
}

/** Returns the newest ancestors of the step's prompt and that prompt, each with its reply, oldest first. */
function loadBranch({ assistant: { namespace, maxExchanges }, sql, prompt }: Step) {
  // Only the text of a prompt is copied, because the user wrote its parts.
  const text = `WITH RECURSIVE branch AS (
      SELECT id, parent, parts -> 0 ->> 'text' AS text, 0 AS age FROM ${namespace}.prompts WHERE id = $1
      UNION ALL
      SELECT p.id, p.parent, p.parts -> 0 ->> 'text', b.age + 1
      FROM branch b JOIN ${namespace}.prompts p ON p.id = b.parent WHERE b.age < $2)
    SELECT r.id, b.text, r.parts::text AS parts, r.status, r.step, r.approved
    FROM branch b JOIN ${namespace}.replies r ON r.prompt = b.id ORDER BY b.age DESC`;
  return select<StoredExchange>(sql, text, [prompt, maxExchanges]);
}

/** Downloads the image of the current prompt, if it has one. */
async function loadImage({ assistant: { client, namespace }, sql, prompt, user }: Step): Promise<FilePart | undefined> {
  const text = `SELECT image FROM ${namespace}.prompts WHERE id = $1 AND image IS NOT NULL`;
  const [row] = await select<{ image: { sub: string; id: string; mime: string } }>(sql, text, [prompt]);
  if (!row) {
    return undefined;
  }

  const { sub, id, mime } = row.image;
  const path = `/v1/files/${namespace}/prompts/${sub}/${id}?user_id=${encodeURIComponent(user)}`;
  const response = await fetch(client[core].servers.url + path, {
    headers: { authorization: `Bearer ${await client.accessToken()}` },
    signal: AbortSignal.timeout(IMAGE_TIMEOUT_MS),
  });
  if (!response.ok) {
    throw new Error(`could not download the image of a prompt: HTTP ${response.status}`);
  }
  return { type: 'file', mediaType: mime, data: new Uint8Array(await response.arrayBuffer()) };
}

/** Appends the image to the current prompt. */
function withImage(messages: ModelMessage[], image: FilePart | undefined): ModelMessage[] {
  const prompt = messages.findLast((message) => message.role === 'user');
  if (image && Array.isArray(prompt?.content)) {
    prompt.content.push(image);
  }
  return messages;
}

/** Restarts the step's stream. It is only a preview, so an error is logged and ends the writing, but not the step. */
async function openStream({ assistant, id, number, user }: Step) {
  let hasFailed = false;
  function logError(error: unknown): undefined {
    console.error(`the stream of reply ${id} failed: ${error}`);
    hasFailed = true;
  }
  // The stream expires, because a crash can leave it behind.
  const options = { user, restart: true, ttlSeconds: STREAM_TTL_SECONDS };
  const writer = await writeStream(assistant.client, streamOf(id, number), options).catch(logError);
  return {
    send: async (chunk: object) => hasFailed || (await writer?.write(`${JSON.stringify(chunk)}\n`).catch(logError)),
    delete: async () => await writer?.delete().catch(logError),
  };
}

/**
 * Runs `work` with a signal that aborts when the step is no longer current. If the live query that detects this fails,
 * and interrupts the model, its error is thrown, so that the step is retried.
 */
async function whileCurrent(step: Step, work: (signal: AbortSignal) => Promise<Response>): Promise<Response> {
  const { client, namespace } = step.assistant;
  const current = `EXECUTE AS USER '${step.user.replaceAll("'", "''")}'
    (SELECT id FROM ${namespace}.replies WHERE id = $1 AND step = $2 AND status = 'running')`;
  const ended = new AbortController();
  let watchError: unknown;
  const unwatch = client.watch(current, [step.id, step.number]).subscribe(({ status, rows, error }) => {
    if (status === 'error' || (status === 'live' && rows.length === 0)) {
      watchError = error;
      ended.abort();
    }
  });

  const response = await work(ended.signal).finally(unwatch);
  if (watchError && response.error) {
    throw watchError;
  }
  return response;
}
