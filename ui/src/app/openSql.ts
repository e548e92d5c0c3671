// Lets any page open a statement in the SQL editor.
import { go, href } from './route.js';

/** Opens `sql` in its own editor tab. The statement runs immediately only if `params` is given. */
export async function openSql(sql: string, name?: string, params?: string[]): Promise<void> {
  const { open } = await import('../pages/sql/studio.js');
  open(sql, name, params !== undefined, params);
  go(href('sql'));
}
