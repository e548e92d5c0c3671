// Checks the database when a worker starts, so that a missing migration fails a release instead of its users' replies.
import { setTimeout as sleep } from 'node:timers/promises';
import { KalamError } from '@kalamdb/client';
import type { Assistant } from './options.js';

const RETRY_MS = 1000;
const INSUFFICIENT_PRIVILEGE = '42501';

/** The objects that the worker and the page use. `_schema.py` of the Python module has the same lists. */
const TABLES = {
  prompts: 'id, position, conversation, parent, edit_of, parts, image',
  replies: 'id, prompt, conversation, parts, status, step, approved, error',
  steps: 'reply, step',
  usage: 'day, tokens',
};
const FUNCTIONS = {
  advance: 'NULL::bigint, NULL::int, NULL::json, NULL::text, NULL::text',
  charge: 'NULL::bigint, NULL::bigint',
  stop: 'prompt_id => NULL::text',
  expire: 'NULL::text',
  decide: 'reply_id => NULL::bigint, at_step => NULL::int, allow => NULL::boolean',
  regenerate: 'prompt_id => NULL::text, new_id => NULL::text',
};

async function check({ client, namespace, account }: Assistant): Promise<void> {
  const [{ name }] = await client.sql<{ name: string }>`SELECT CURRENT_USER() AS name`;
  if (name !== account) {
    throw new Error(
      `the worker is logged in as "${name}", but Undo finds only the changes of "${account}"; ` +
        'log in as that user, or pass the same option `account` to the worker and the page',
    );
  }

  // The server binds these statements, but reads no row and calls no function.
  const statements = [
    ...Object.entries(TABLES).map(([table, columns]) => `SELECT ${columns} FROM ${namespace}.${table} WHERE false`),
    ...Object.entries(FUNCTIONS).map(([call, values]) => `SELECT ${namespace}.${call}(${values}) WHERE false`),
  ];
  for (const statement of statements) {
    await client.query(statement).catch((cause) => {
      const sqlstate = (cause instanceof KalamError && cause.sqlstate) || '';
      if (sqlstate === INSUFFICIENT_PRIVILEGE) {
        return; // The object exists. Only users may call some of the functions.
      }
      if (/^(42|3F)/.test(sqlstate)) {
        const advice = 'apply the migrations that the reference of @kalamdb/ai describes';
        throw new Error(`namespace "${namespace}" does not fit the assistant: ${cause.message}; ${advice}`, { cause });
      }
      throw cause;
    });
  }
}

/** Rejects if the worker's account or the schema is wrong. Waits while the server is unavailable, until `stopSignal`. */
export async function checkDatabase(assistant: Assistant): Promise<void> {
  const { stopSignal: signal } = assistant;
  while (!signal?.aborted) {
    try {
      return await check(assistant);
    } catch (error) {
      const isTransient = error instanceof KalamError && (error.retryable || (error.status ?? 0) >= 500);
      if (!isTransient) {
        throw error;
      }
      console.warn(`assistant: ${error}; reconnecting`);
    }
    await sleep(RETRY_MS, undefined, { signal }).catch(() => {});
  }
}
