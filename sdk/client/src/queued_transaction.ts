// Sends a queued write that cannot have an idempotency key, for example because its response is too large to store.
//
// The write runs in an interactive transaction, and the client stores the response before it commits. An attempt
// replaces the stored one only after that has rolled back, so all tabs report the response of the same transaction.
//
// The COMMIT has the write's own key, which also excludes a plain request from another tab. With sharding, the rejected
// request may have closed that key, so that no request can commit with it. A second key is then used.
import type { Core } from './core.js';
import { KalamError } from './errors.js';
import type { PostOptions } from './http.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import { Superseded, type Stored } from './outbox.js';
import { inTransaction } from './transaction.js';

/** Returns true if the transaction has ended without a commit, so that a new one may succeed. */
const isRolledBack = ({ sqlstate = '' }: KalamError) => ['25P01', '25P03', '40001'].includes(sqlstate);

/** Rethrows the error of BEGIN, with an explanation if the server restricts users to allowed statements. */
function failToBegin(cause: KalamError): never {
  if (cause.sqlstate !== '42501') {
    throw cause;
  }
  throw new KalamError('UNSUPPORTED', 'the queued write was not applied, because the user cannot open a transaction', {
    cause,
    status: cause.status,
    hint: 'With allowed statements, a queued write cannot return over 64 KiB or read a system table.',
  });
}

type Save = (attempt: Stored['attempt']) => Promise<void>;

/** Runs the write, or completes its earlier attempt. `save` must store its argument as `write.attempt`. */
export async function sendInTransaction(write: Stored, send: Core['request'], save: Save): Promise<SqlResponse> {
  const key = write.attempt?.key ?? write.key;
  try {
    return await commitWithKey(write, key, send, save);
  } catch (error) {
    if ((error as KalamError).code !== 'IDEMPOTENCY_KEY_REUSED' || key !== write.key) {
      throw error;
    }
  }
  // A plain request has committed, and its response is stored, or it has only closed the key.
  return send<SqlResponse>('/v1/api/sql', write.request, { idempotencyKey: key }).catch((error) =>
    error.key_rejected
      ? commitWithKey({ ...write, attempt: undefined }, `${key}:commit`, send, save)
      : Promise.reject(error),
  );
}

async function commitWithKey(write: Stored, key: string, send: Core['request'], save: Save): Promise<SqlResponse> {
  let answer = write.attempt?.answer;
  let changeId: string | undefined;
  const rollBack = (path: string, body: unknown) =>
    send(path, { ...(body as SqlRequest), sql: 'ROLLBACK' }).catch(() => undefined);

  async function commit(path: string, body: unknown): Promise<SqlResponse> {
    try {
      const response = await send<SqlResponse>(path, body, { idempotencyKey: key });
      changeId = response.change_id;
      return response;
    } catch (error) {
      if ((error as KalamError).code === 'IDEMPOTENCY_KEY_REUSED') {
        await rollBack(path, body);
      }
      throw error;
    }
  }

  async function request<T>(path: string, body: unknown, more?: PostOptions): Promise<T> {
    if ((body as SqlRequest).sql === 'BEGIN') {
      return send<T>(path, body, more).catch(failToBegin);
    }
    if ((body as SqlRequest).sql !== 'COMMIT') {
      return send<T>(path, body, more);
    }
    await save({ path, body: body as SqlRequest, key, answer: answer! }).catch(async (cause) => {
      await rollBack(path, body);
      if (cause instanceof Superseded) {
        throw cause;
      }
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
