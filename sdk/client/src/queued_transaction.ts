// Sends a queued write that cannot have an idempotency key, for example because its response is too large to store.
//
// The write runs in an interactive transaction, and the client stores the response before it commits. Every attempt
// uses the same key for its COMMIT, so the server commits at most one of them.
import type { Core } from './core.js';
import { KalamError } from './errors.js';
import type { PostOptions } from './http.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import type { Stored } from './outbox.js';
import { inTransaction } from './transaction.js';

/** Returns true if the transaction has ended without a commit, so that a new one may succeed. */
const isRolledBack = ({ sqlstate = '' }: KalamError) => ['25P01', '25P03', '40001'].includes(sqlstate);

/** Runs the write, or completes its earlier attempt. `save` must store its argument as `write.attempt`. */
export async function sendInTransaction(
  write: Stored,
  send: Core['request'],
  save: (attempt: Stored['attempt']) => Promise<void>,
): Promise<SqlResponse> {
  let answer = write.attempt?.answer;
  let changeId: string | undefined;

  async function commit(path: string, body: unknown): Promise<SqlResponse> {
    try {
      // The key differs from the write's own, which the rejected request may have reserved.
      const response = await send<SqlResponse>(path, body, { idempotencyKey: `${write.key}:commit` });
      changeId = response.change_id;
      return response;
    } catch (error) {
      if ((error as KalamError).code !== 'IDEMPOTENCY_KEY_REUSED') {
        throw error;
      }
      await send(path, { ...(body as SqlRequest), sql: 'ROLLBACK' }).catch(() => undefined);
      return answer!; // another tab has committed the write
    }
  }

  async function request<T>(path: string, body: unknown, more?: PostOptions): Promise<T> {
    if ((body as SqlRequest).sql !== 'COMMIT') {
      return send<T>(path, body, more);
    }
    await save({ path, body, answer: answer! }).catch(async (cause) => {
      await send(path, { ...(body as SqlRequest), sql: 'ROLLBACK' }).catch(() => undefined);
      throw new KalamError('NOT_STORED', 'the response of the queued write cannot be stored', { cause, status: 413 });
    });
    return (await commit(path, body)) as T;
  }

  const hasCommitted =
    write.attempt &&
    (await commit(write.attempt.path, write.attempt.body).catch((e) => !isRolledBack(e) && Promise.reject(e)));
  if (!hasCommitted) {
    const server = { namespace: write.request.namespace_id, request, keys: undefined };
    await inTransaction(server, async (run) => (answer = await run(write.request))).catch((error: KalamError) => {
      throw isRolledBack(error) ? new KalamError(error.code, error.message, { retryable: true }) : error;
    });
  }
  const { transaction_id: _, ...response } = answer!;
  return { ...response, change_id: changeId };
}
