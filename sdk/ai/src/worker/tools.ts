// The step that runs one call of a tool, or requests the user's approval for it.
import { KalamError } from '@kalamdb/client';
import { z } from 'zod/v4';
import { type Call, nameOf, reasonOf } from '../parts.js';
import { MAY_HAVE_RUN } from './input.js';
import { advance, isCurrent, NOT_CURRENT, type Outcome, type Sql, type Step, toJson } from './step.js';

const MAX_RESULT_BYTES = 16_000;
const MAX_ERROR_LENGTH = 4000;
const TIMEOUT_MS = 30_000;

export interface ToolContext {
  /** Runs a statement as the user. It commits with the call's result, unless the tool is external or read-only. */
  sql: Sql;
  user: string;
  /** The UUID of the conversation. */
  conversation: string;
  /** The idempotency key for an external service. It is equal for every attempt at this call. */
  key: string;
  /** Aborts after 30 seconds, when the call fails. Pass it to `fetch`. */
  signal: AbortSignal;
}

export interface Tool<Input> {
  description: string;
  inputSchema: z.ZodType<Input>;
  /** Returns the result for the model. It runs again after a conflict or a crash. */
  run(input: Input, context: ToolContext): Promise<unknown>;
  /** Returns what the request for approval shows besides the input, such as the rows to be deleted. */
  preview?(input: Input, context: ToolContext): Promise<unknown>;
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

/** Returns the tool with a name that the model has chosen, which may be `constructor`. */
export const findTool = (tools: Tools, name: string) => (Object.hasOwn(tools, name) ? tools[name] : undefined);

/** Returns the fields of a call with this result, or with the beginning of its JSON if it is too large. */
function success(output: unknown): Partial<Call> {
  const bytes = Buffer.from(toJson(output));
  const isTooLarge = bytes.length > MAX_RESULT_BYTES;
  return {
    state: 'output-available',
    output: isTooLarge ? `${bytes.subarray(0, MAX_RESULT_BYTES)} [truncated]` : (output ?? null),
  };
}

const withoutOutput = (text: string): Partial<Call> => ({
  state: 'output-error',
  errorText: text.slice(0, MAX_ERROR_LENGTH),
});

/** Runs a tool's `run` or `preview`. Rejects at the timeout, even if the function ignores the signal. */
async function withTimeout(work: (signal: AbortSignal) => Promise<unknown>): Promise<unknown> {
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(new ToolTimeout('the tool timed out')), TIMEOUT_MS);
  const expired = new Promise((_, reject) => (timeout.signal.onabort = () => reject(timeout.signal.reason)));
  try {
    return await Promise.race([expired, work(timeout.signal)]);
  } finally {
    clearTimeout(timer);
  }
}

/** Returns the message for the model about a tool's error. Rethrows the error if the step must be retried, or has ended. */
function describeError(error: unknown, call: Call, hasEffect = false): string {
  if (error instanceof ToolError) {
    return error.message;
  }
  if (error instanceof KalamError && !hasEffect) {
    const { sqlstate = '' } = error;
    if (error.retryable || sqlstate.startsWith('40') || sqlstate === NOT_CURRENT) {
      throw error;
    }
    // The model can react to an invalid value, a violated constraint, a RAISE or a quota.
    if (/^(22|23|P0)/.test(sqlstate) || error.code === 'QUOTA_EXCEEDED') {
      return error.message;
    }
  }

  console.error(`the tool ${nameOf(call)} failed:`, error); // The error can quote a secret.
  if (hasEffect) {
    return MAY_HAVE_RUN;
  }
  return error instanceof ToolTimeout ? 'The tool timed out.' : 'The tool failed.';
}

/** Runs the reply's first call without a result, or requests its approval, and advances the reply. */
export async function runTool(step: Step, call: Call): Promise<unknown> {
  const index = step.parts.indexOf(call);
  type Run = (text: string, params: unknown[]) => Promise<unknown>;
  const store = (change: Partial<Call>, status: Outcome['status'] = 'running', sql: Run = step.sql) =>
    advance(sql, step, { parts: step.parts.with(index, { ...call, ...change }), status });

  if (step.approved === false) {
    return await store({ state: 'output-denied' });
  }
  const definition = findTool(step.assistant.tools, nameOf(call));
  if (!definition) {
    return await store(withoutOutput('This tool does not exist.'));
  }
  const { inputSchema, run, preview, needsApproval = true, readOnly, external } = definition;
  const { data: input, error: invalid } = inputSchema.safeParse(call.input);
  if (invalid) {
    return await store(withoutOutput(`The input is invalid: ${z.prettifyError(invalid)}`));
  }

  const context = { user: step.user, conversation: step.conversation, key: `${step.id}/${step.number}` };
  const invoke = (work: typeof run, sql: Sql = step.sql) =>
    withTimeout((signal) => work(input, { ...context, sql, signal }));
  const mustWait = needsApproval && !step.approved;
  if (external && !mustWait) {
    const result = await invoke(run)
      .then(success)
      .catch((error) => withoutOutput(describeError(error, call, true)));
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
      await step.assistant.client.transaction(
        async (tx) => {
          const { sql, query } = tx.asUser(step.user);
          await store(success(await invoke(run, sql)), 'running', query);
        },
        { reason: reasonOf(step.id, index) },
      );
    }
  } catch (error) {
    await store(withoutOutput(describeError(error, call)));
  }
}
