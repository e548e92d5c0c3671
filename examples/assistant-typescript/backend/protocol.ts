// Runs the steps of replies. You need not change this file to add a tool, or to change the prompt or the model.
//
// One message of the topic is one step, which calls either the model or one tool. A call is stored before it runs, and
// its writes commit with its result. `app.advance` rejects a step that is no longer current, so those writes happen
// once, and never after Stop. A stream is only a preview. The worker never reads it, because the user can append to it.
import { KalamError } from '@kalamdb/client';
import { writeStream } from '@kalamdb/client/streams';
import type { Change, RunContext } from '@kalamdb/consumer';
import { convertToModelMessages, type FilePart, jsonSchema, type ModelMessage, streamText, type UIMessage } from 'ai';
import { z } from 'zod';
import type { AppSteps } from '../web/src/kalam';
import { BACKEND_USER, type Call, isCall, isOpen, mayHaveRun, nameOf, type Part, parseParts } from '../web/src/parts';
import { charge, db, type Sql, url } from './database';
import { HISTORY, INSTRUCTIONS, MAX_OUTPUT_TOKENS, withContext } from './prompt';
import { configuredModel, explain, INCOMPLETE, isComplete } from './provider';
import { scriptedModel } from './scripted';

export interface Context {
  /** Runs a statement as the user. It commits with the call's result, unless the tool is external or read-only. */
  sql: Sql;
  user: string;
  /** The idempotency key for an external service. It is equal for every attempt at this call. */
  key: string;
  /** Aborts after 30 seconds, when the call fails. Pass it to `fetch`. */
  signal: AbortSignal;
}

export interface Tool<Input> {
  description: string;
  inputSchema: z.ZodType<Input>;
  /** Returns the result for the model. It runs again after a conflict or a crash. */
  run(input: Input, context: Context): Promise<unknown>;
  /** Returns what the request for approval shows besides the input, such as the rows to be deleted. */
  preview?(input: Input, context: Context): Promise<unknown>;
  /** The default is true, because a note can manipulate the model. */
  needsApproval?: boolean;
  /** Declares that the tool changes nothing. It runs outside the transaction, and its reply can be regenerated. */
  readOnly?: boolean;
  /** Declares an effect outside the database. The tool runs before the transaction, at least once. */
  external?: boolean;
}
export type Tools = Record<string, Tool<unknown>>;

/** Fails a call with a message that the model and the user receive. Other errors are only logged. */
export class ToolError extends Error {}
class ToolTimeout extends Error {}

/** Infers the type of a tool's input from its schema. */
export const tool = <Input>(definition: Tool<Input>): Tool<unknown> => definition;

const MAX_DELIVERIES = 3;
const MAX_STEPS = 40;
const MAX_RESULT_BYTES = 16_000;
const IMAGE_TOKENS = 3000;
const MODEL_TIMEOUT_MS = 120_000;
const TOOL_TIMEOUT_MS = 30_000;
const MAY_HAVE_RUN = 'The call has no result, but it may have run.';

/** The parts are read and written as text, so that only this program decides how numbers and surrogates convert. */
type Row = { id: string; prompt: string; conversation: string; parts: string; approved: boolean | null };
type Step = Omit<Row, 'parts'> & { job: RunContext; user: string; sql: Sql; number: number; parts: Part[] };
type Outcome = { parts: Part[]; status: 'running' | 'waiting' | 'done' | 'stopped' | 'failed'; error?: string };

/** Runs the step that a message names, unless it is no longer current. */
export async function runStep(job: RunContext, { data, user, message }: Change<AppSteps>, tools: Tools): Promise<void> {
  const { sql } = job.asUser(user);
  const [row] = await sql<Row>`SELECT id, prompt, conversation, parts::text AS parts, approved FROM app.replies
    WHERE id = ${data.reply} AND step = ${data.step} AND status = 'running'`;
  if (!row) {
    return;
  }

  const step = { ...row, job, user, sql, number: data.step, parts: parseParts(row.parts, row.approved) };
  const call = step.parts.filter(isCall).find(isOpen);
  if (message.delivery_count > MAX_DELIVERIES || step.number >= MAX_STEPS) {
    await isCurrent(fail(step, 'The assistant could not reply.'));
  } else {
    await isCurrent(call ? runTool(step, call, tools) : runModel(step, tools));
  }
}

function advance<T>(sql: (text: TemplateStringsArray, ...values: unknown[]) => T, step: Step, outcome: Outcome): T {
  const { parts, status, error = null } = outcome;
  return sql`SELECT app.advance(${step.id}, ${step.number}, ${toJson(parts)}::text::json, ${status}, ${error})`;
}

const fail = (step: Step, error: string) => advance(step.sql, step, { parts: step.parts, status: 'failed', error });

/** Waits for work that advances a reply. Returns false if the reply was stopped, deleted or already advanced. */
async function isCurrent(work: Promise<unknown>): Promise<boolean> {
  try {
    await work;
    return true;
  } catch (error) {
    if (error instanceof KalamError && error.sqlstate === 'KA001') {
      return false;
    }
    throw error;
  }
}

/** Encodes a value, and replaces unpaired surrogates, which are the only ones that JSON.stringify escapes. */
const toJson = (value: unknown, indent?: number) =>
  JSON.stringify(value ?? null, null, indent).replace(/(\\\\)|\\ud[89a-f]../g, (_, backslash) => backslash ?? '\ufffd');

/** Returns a tool's result, or the beginning of its JSON if it is too large. */
function truncate(output: unknown): unknown {
  const bytes = Buffer.from(toJson(output));
  return bytes.length > MAX_RESULT_BYTES ? `${bytes.subarray(0, MAX_RESULT_BYTES)} [truncated]` : (output ?? null);
}

/** Runs a tool's `run` or `preview`. Rejects at the timeout, even if the function ignores the signal. */
async function withTimeout(work: (signal: AbortSignal) => Promise<unknown>): Promise<unknown> {
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(new ToolTimeout('the tool timed out')), TOOL_TIMEOUT_MS);
  const expired = new Promise((_, reject) => (timeout.signal.onabort = () => reject(timeout.signal.reason)));
  try {
    return await Promise.race([expired, work(timeout.signal)]);
  } finally {
    clearTimeout(timer);
  }
}

/** Returns what the model learns about a tool's error. Rethrows the error if the step must be retried, or has ended. */
function describeError(error: unknown, call: Call, hasEffect = false): string {
  if (error instanceof ToolError) {
    return error.message;
  }
  if (error instanceof KalamError && !hasEffect) {
    if (error.retryable || /^(40|KA001)/.test(error.sqlstate ?? '')) {
      throw error;
    }
    // The model can react to an invalid value, a violated constraint, a RAISE or a quota.
    if (/^(22|23|P0)/.test(error.sqlstate ?? '') || error.code === 'QUOTA_EXCEEDED') {
      return error.message;
    }
  }
  console.error(`the tool ${nameOf(call)} failed:`, error); // The error can quote a secret.
  return hasEffect ? MAY_HAVE_RUN : error instanceof ToolTimeout ? 'The tool timed out.' : 'The tool failed.';
}

async function runTool(step: Step, call: Call, tools: Tools): Promise<unknown> {
  const index = step.parts.indexOf(call);
  const store = (change: Partial<Call>, status: Outcome['status'] = 'running', sql = step.sql) =>
    advance(sql, step, { parts: step.parts.with(index, { ...call, ...change }), status });
  const success = (output: unknown) => ({ state: 'output-available', output: truncate(output) }) as const;
  const failure = (text: string) => ({ state: 'output-error', errorText: text.slice(0, 4000) }) as const;

  if (step.approved === false) {
    return await store({ state: 'output-denied' });
  }
  if (!Object.hasOwn(tools, nameOf(call))) {
    return await store(failure('This tool does not exist.'));
  }
  const { inputSchema, run, preview, needsApproval = true, readOnly, external } = tools[nameOf(call)];
  const { data: input, error: invalid } = inputSchema.safeParse(call.input);
  if (invalid) {
    return await store(failure(`The input is invalid: ${z.prettifyError(invalid)}`));
  }

  const invoke = (work: typeof run, sql = step.sql) =>
    withTimeout((signal) => work(input, { sql, user: step.user, key: `${step.id}/${step.number}`, signal }));
  const mustWait = needsApproval && !step.approved;
  if (external && !mustWait) {
    const result = await invoke(run)
      .then(success)
      .catch((error) => failure(describeError(error, call, true)));
    // Stop cannot cancel the effect, so a stopped reply gets the result too.
    return (await isCurrent(store(result))) || (await store(result, 'stopped'));
  }

  try {
    if (mustWait) {
      const requestReason = preview && toJson(await invoke(preview), 2);
      const approval = { id: `${step.id}/${step.number + 1}`, requestReason };
      await store({ state: 'approval-requested', approval }, 'waiting');
    } else if (readOnly) {
      await store(success(await invoke(run)));
    } else {
      // An error or a timeout rolls back the transaction, which then rejects the tool's further statements.
      await db.transaction(
        async (tx) => {
          const { sql } = tx.asUser(step.user);
          await store(success(await invoke(run, sql)), 'running', sql);
        },
        { reason: `assistant:${step.id}/${index}` }, // The page finds the change by this reason, to undo it.
      );
    }
  } catch (error) {
    await store(failure(describeError(error, call)));
  }
}

/** Returns a call as the model receives it, which is always with a result. */
function report(call: Call, isUndone: boolean): Call {
  const { approval: _, ...rest } = call;
  if (isUndone) {
    return { ...rest, output: { result: call.output, note: 'The user has undone this call.' } };
  }
  if (call.approval?.approved === false) {
    return { ...rest, state: 'output-error', errorText: 'The user denied this call.' };
  }
  if (isOpen(call)) {
    return { ...rest, state: 'output-error', errorText: mayHaveRun(call) ? MAY_HAVE_RUN : 'The call was canceled.' };
  }
  return rest;
}

/** Returns the recent exchanges and the current one, or nothing if the current one was deleted or regenerated. */
async function loadMessages({ sql, id, conversation }: Step): Promise<ModelMessage[]> {
  // Only the text of a prompt is copied, because the user wrote its parts.
  const rows = await sql<Row & { text: string; status: string }>`
    SELECT r.id, p.parts -> 0 ->> 'text' AS text, r.parts::text AS parts, r.approved, r.status
    FROM app.replies r JOIN app.prompts p ON p.id = r.prompt
    WHERE r.conversation = ${conversation} AND r.id <= ${id} ORDER BY r.id DESC LIMIT ${HISTORY + 1}`;
  if (rows[0]?.id !== id) {
    return [];
  }
  const undone = await sql<{ reason: string }>`SELECT reason FROM system.changes
    WHERE actor = ${BACKEND_USER} AND undone_by IS NOT NULL`;
  const reasons = new Set(undone.map(({ reason }) => reason));

  const messages: { role: string; parts: Part[] }[] = [];
  for (const row of rows.reverse()) {
    const parts = parseParts(row.parts, row.approved).map((part, i) =>
      isCall(part) ? report(part, reasons.has(`assistant:${row.id}/${i}`)) : part,
    );
    if (row.id === id || parts.some((part) => isCall(part) || (part.type === 'text' && row.status !== 'failed'))) {
      const texts = row.id === id ? await withContext(sql, row.text) : [row.text];
      messages.push(
        { role: 'user', parts: texts.map((text) => ({ type: 'text', text })) },
        { role: 'assistant', parts },
      );
    }
  }
  return await convertToModelMessages(messages as UIMessage[]);
}

/** Downloads the image of the current prompt, if it has one. */
async function loadImage({ sql, prompt, user }: Step): Promise<FilePart | undefined> {
  const [row] = await sql<{ image: { sub: string; id: string; mime: string } }>`SELECT image FROM app.prompts
    WHERE id = ${prompt} AND image IS NOT NULL`;
  if (!row) {
    return undefined;
  }
  const { sub, id, mime } = row.image;
  const response = await fetch(new URL(`/v1/files/app/prompts/${sub}/${id}?user_id=${encodeURIComponent(user)}`, url), {
    headers: { authorization: `Bearer ${await db.accessToken()}` },
    signal: AbortSignal.timeout(60_000),
  });
  if (!response.ok) {
    throw new Error(`could not download the image of a prompt: HTTP ${response.status}`);
  }
  return { type: 'file', mediaType: mime, data: new Uint8Array(await response.arrayBuffer()) };
}

/** Restarts the step's stream. It is only a preview, so an error is logged and ends the writing, but not the step. */
async function openStream({ id, number, user }: Step) {
  let hasFailed = false;
  function logError(error: unknown): undefined {
    console.error(`the stream of reply ${id} failed: ${error}`);
    hasFailed = true;
  }
  // The stream expires, because a crash can leave it behind.
  const options = { user, restart: true, ttlSeconds: 3600 };
  const writer = await writeStream(db, `replies/${id}/${number}`, options).catch(logError);
  return {
    send: async (chunk: object) => hasFailed || (await writer?.write(`${JSON.stringify(chunk)}\n`).catch(logError)),
    delete: async () => await writer?.delete().catch(logError),
  };
}

async function runModel(step: Step, tools: Tools): Promise<unknown> {
  const [messages, image] = await Promise.all([loadMessages(step), loadImage(step)]);
  const prompt = messages.findLast((message) => message.role === 'user');
  if (!Array.isArray(prompt?.content)) {
    return; // The prompt was deleted or regenerated.
  }

  // A token has at least one byte, so rare characters cannot cost more than the reservation.
  const bytes = Buffer.byteLength(toJson([INSTRUCTIONS, messages, declare(tools)]));
  const reserved = bytes + (image ? IMAGE_TOKENS : 0) + MAX_OUTPUT_TOKENS;
  const day = await charge(step.sql, reserved);
  if (!day) {
    return await fail(step, 'You have used up your daily budget.');
  }
  if (image) {
    prompt.content.push(image);
  }

  const stream = await openStream(step);
  const ended = new AbortController();
  const current = `EXECUTE AS USER '${step.user.replaceAll("'", "''")}'
    (SELECT id FROM app.replies WHERE id = $1 AND step = $2 AND status = 'running')`;
  let watchError: unknown;
  const unwatch = db.watch(current, [step.id, step.number]).subscribe(({ status, rows, error }) => {
    if (status === 'error' || (status === 'live' && rows.length === 0)) {
      watchError = error;
      ended.abort();
    }
  });

  const draft: Draft = { text: '', calls: [] };
  try {
    await stream.send({ type: 'text-start', id: '0' });
    for await (const delta of generate(messages, tools, ended.signal, draft)) {
      await stream.send({ type: 'text-delta', id: '0', delta });
    }
  } finally {
    unwatch();
    ended.abort();
  }
  if (watchError && draft.error) {
    throw watchError; // The model has not failed, so the step is retried.
  }

  // An interrupted call reports no usage, so it keeps its reservation.
  const { text, calls, error, tokens = reserved } = draft;
  const commit = (outcome: Outcome) =>
    step.job.once((tx) => {
      const { sql } = tx.asUser(step.user);
      advance<void>(sql, step, outcome);
      sql`UPDATE app.usage SET tokens = tokens + ${tokens - reserved} WHERE day = ${day}`;
    });
  const parts: Part[] = [...step.parts, { type: 'step-start' }, ...(text ? [{ type: 'text' as const, text }] : [])];
  const complete: Outcome = { parts: [...parts, ...calls], status: calls.length > 0 ? 'running' : 'done' };
  if (!(await isCurrent(commit(error ? { parts, status: 'failed', error } : complete)))) {
    await isCurrent(commit({ parts, status: 'stopped' }));
  }
  await stream.delete();
}

/** Describes the tools without `execute`, so that the library cannot run them. */
const declare = (tools: Tools) =>
  Object.fromEntries(
    Object.entries(tools).map(([name, { description, inputSchema }]) => {
      const schema: object = z.toJSONSchema(inputSchema, { io: 'input', target: 'draft-7' });
      return [name, { description, inputSchema: jsonSchema(schema) }];
    }),
  );

type Draft = { text: string; calls: Call[]; tokens?: number; error?: string };

/** Calls the model, and yields the pieces of its text. Stores the result in `draft`, even if the call fails. */
async function* generate(messages: ModelMessage[], tools: Tools, signal: AbortSignal, draft: Draft) {
  const timeout = AbortSignal.timeout(MODEL_TIMEOUT_MS);
  const { stream } = streamText({
    model: configuredModel ?? scriptedModel,
    instructions: INSTRUCTIONS,
    messages,
    tools: declare(tools),
    maxOutputTokens: MAX_OUTPUT_TOKENS,
    maxRetries: 0, // Each attempt needs its own reservation.
    abortSignal: AbortSignal.any([signal, timeout]),
    onError() {}, // The stream has the error too.
  });

  draft.error = INCOMPLETE;
  try {
    for await (const event of stream) {
      if (event.type === 'text-delta') {
        draft.text += event.text;
        yield event.text;
      } else if (event.type === 'tool-call') {
        const { toolName, toolCallId, input, providerMetadata: callProviderMetadata } = event;
        const { external, readOnly } = tools[toolName] ?? {};
        const fields = { toolCallId, input, callProviderMetadata, external, readOnly };
        draft.calls.push({ type: `tool-${toolName}`, state: 'input-available', ...fields });
      } else if (event.type === 'finish') {
        draft.tokens = event.totalUsage.totalTokens || undefined;
        draft.error = isComplete(event.finishReason) ? undefined : INCOMPLETE;
      } else if (event.type === 'error') {
        throw event.error;
      }
    }
  } catch (error) {
    draft.error = explain(error);
  }
  if (draft.error && timeout.aborted) {
    draft.error = 'The model did not finish its reply in time.';
  }
}
