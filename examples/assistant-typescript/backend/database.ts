// The connection to the database, and the users' daily budgets.
import type { Sql } from '@kalamdb/ai/worker';
import { Auth } from '@kalamdb/client';
import { createConsumerClient } from '@kalamdb/consumer';

const { KALAMDB_URL, KALAMDB_USER, KALAMDB_PASSWORD } = process.env;
if (!KALAMDB_URL || !KALAMDB_USER || !KALAMDB_PASSWORD) {
  throw new Error('set KALAMDB_URL, KALAMDB_USER and KALAMDB_PASSWORD');
}
export const DAILY_TOKENS = Number(process.env.DAILY_TOKENS || 1_000_000);

export const url = KALAMDB_URL;
export const db = createConsumerClient({ url, auth: Auth.basic(KALAMDB_USER, KALAMDB_PASSWORD) });

/** Reserves the cost of a paid call. Returns the day that was charged, or null if the user's budget is too low. */
export async function charge(sql: Sql, tokens: number): Promise<string | null> {
  const [{ day }] = await sql<{ day: string | null }>`SELECT app.charge(${tokens}, ${DAILY_TOKENS})::text AS day`;
  return day;
}
