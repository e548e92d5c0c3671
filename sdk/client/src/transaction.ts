// Interactive transactions, which span several requests and are retried after a conflict.
import type { Core } from './core.js';
import { notify, type KalamError } from './errors.js';
import { isUnavailable, pause, withParams, type PostOptions, type RequestOptions } from './http.js';
import type { SqlRequest, SqlResponse, SqlStatement } from './messages.js';

type Run = Core['run'];
type Server = Pick<Core, 'namespace' | 'request' | 'keys' | 'device'>;

export interface TransactionOptions extends RequestOptions {
  /**
   * Called after the commit with the change id that `UNDO` accepts, or with undefined if the commit recorded no
   * history.
   */
  onCommit?: (changeId?: string) => void;
}

const ATTEMPTS = 5;

/** Thrown to end an attempt that committed nothing and can be retried. */
class Retry {
  constructor(readonly error: KalamError) {}
}

/**
 * Runs one attempt of a transaction. Statements are sent one at a time in the order of the calls to `run`, followed by
 * COMMIT or ROLLBACK.
 */
async function attempt<T>(
  server: Server,
  path: string,
  work: (run: Run) => T,
  options?: TransactionOptions,
): Promise<Awaited<T>> {
  let id: string | undefined;
  let last: Promise<unknown> | undefined;
  // Set if a statement fails with a retryable error. It is recorded separately, because `work` may catch that error.
  let retry: Retry | undefined;
  let ended = false;
  // The statements that may contain encrypted values. Their key can be replaced at any time before the commit.
  const sent: SqlStatement[] = [];

  const run = (statements: SqlRequest, more?: PostOptions) => {
    const before = last;
    const response = (async () => {
      if (ended) {
        throw new TypeError('the transaction has ended: await its statements');
      }
      await before;
      const { row: _, ...rest } = { ...options, ...more };
      const request = await withParams(statements);
      if (server.keys) {
        sent.push(request as SqlStatement);
      }
      return server.request<SqlResponse>(
        path,
        {
          namespace_id: server.namespace,
          ...request,
          reason: rest.reason,
          keep_transaction: true,
          transaction_id: id,
        },
        rest,
      );
    })();
    last = response.catch((error: KalamError) => {
      retry ??= error.sqlstate === '40001' || (!ended && isUnavailable(error)) ? new Retry(error) : undefined;
    });
    return response;
  };
  const end = (sql: string, more?: PostOptions) => {
    const response = run({ sql }, more);
    ended = true;
    return response;
  };

  // BEGIN is retried, because the server may temporarily have too many open transactions.
  id = (await run({ sql: 'BEGIN' }, { repeatable: true })).transaction_id;
  try {
    // After a failure, the whole transaction is retried instead of one statement.
    const result = await work((statements, more) => run(statements, { ...more, repeatable: undefined }));
    await last;
    if (retry) {
      throw retry;
    }
    await server.keys?.verify({ statements: sent });
    notify(options?.onCommit, (await end('COMMIT', { idempotencyKey: id, repeatable: true })).change_id);
    await server.keys?.confirm({ statements: sent });
    return result;
  } catch (error) {
    if (!ended) {
      // roll back now instead of waiting for the server's timeout
      await end('ROLLBACK', { signal: undefined, repeatable: true }).catch(() => undefined);
    }
    throw retry ?? error;
  }
}

export async function inTransaction<T>(server: Server, work: (run: Run) => T, options?: TransactionOptions) {
  await server.device?.drain(options?.signal);
  let path = '/v1/api/sql';
  for (let n = 1; ; n++) {
    try {
      return await attempt(server, path, work, options);
    } catch (error) {
      if (!(error instanceof Retry) || n === ATTEMPTS) {
        throw error instanceof Retry ? error.error : error;
      }
      const { group } = error.error;
      if (group !== undefined) {
        path = `/g/${group}/v1/api/sql`; // another group of a sharded cluster has the transaction's data
      }
      await pause(Math.random() * 10 * 2 ** n, options?.signal);
    }
  }
}
