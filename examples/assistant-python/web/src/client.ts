import { createClient } from '@kalamdb/client';

/**
 * The page connects directly to the database, as the user who is logged in. `kalam dev` sets KALAMDB_URL. In production,
 * the database has the page's own origin, because deploy/Caddyfile forwards its paths.
 */
export const client = createClient({ url: import.meta.env.KALAMDB_URL || location.origin });

/** Calls a route of the backend as the same user. Rejects unless the status is 2xx. */
export async function backend<T>(path: string): Promise<T> {
  const response = await fetch(path, { headers: { authorization: `Bearer ${await client.accessToken()}` } });
  if (!response.ok) {
    throw new Error(`The request to the backend failed (HTTP ${response.status}).`);
  }
  return response.json();
}
