// Limits queries on the system tables that have a row for each partition, so that they finish with any number of users.
import { signal as observable } from '@preact/signals';
import { client } from '../app/server.js';
import { isAdmin } from '../app/session.js';
import { count } from '../data/format.js';

const MANY_USERS = 2000;
const PARTITIONS_MAX = 5000;
const USERS = "SELECT metric_value AS n FROM system.stats WHERE metric_name = 'total_users'";
export const isLimited = observable(false);

/** Runs a query. If there are many users, it reads only the first rows of `system.user_stats` or `system.manifest`. */
export async function readPartitions<T>(sql: string, params: string[], signal: AbortSignal): Promise<T[]> {
  isLimited.value = isAdmin() && Number((await client.sql<{ n: string }>(USERS, [], { signal }))[0]?.n) > MANY_USERS;
  const limited = sql.replace(/system\.(user_stats|manifest)/, `(SELECT * FROM $& LIMIT ${PARTITIONS_MAX}) AS part`);
  return await client.sql<T>(isLimited.value ? limited : sql, params, { signal });
}

/** Warns that the result of readPartitions may be incomplete. */
export const LimitNote = () =>
  !isLimited.value ? null : (
    <p class="quiet">Users may be missing: at most {count(PARTITIONS_MAX)} partitions are examined.</p>
  );
